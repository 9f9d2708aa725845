//! The event loop, monitors, shutdown and foreign connections. A host gets every wake-up that it needs, and
//! an ended connection causes no more events.

use std::collections::VecDeque;
use std::io::Write;
use std::net::TcpStream;
use std::os::fd::AsRawFd;

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use wakeful::{
    Completion, ConnectionId, Event, Host, LostReason, Outbox, OwnedEvent, PEER_DEADLINE, ReplyToken,
    SECOND_LOOK, Silence,
};
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::raw::Raw;
use wakeful_testkit::steps::*;
use wakeful_testkit::zmtp::{beside, greeting, shake_hands};
use wakeful_testkit::*;

/// The records that the two hosts of case 53 got, and the tokens of requests without a reply yet.
#[derive(Default)]
struct Tally {
    requests: usize,
    replies: usize,
    messages: usize,
    owed: Vec<ReplyToken>,
}

impl Host for Tally {
    fn on_event(&mut self, event: Event<'_>, _: &mut Outbox<'_>) {
        match event {
            Event::Message { .. } => self.messages += 1,
            Event::Request { token, .. } => {
                self.requests += 1;
                self.owed.push(token.claim());
            }
            Event::Completed { outcome: Completion::Reply(_), .. } => self.replies += 1,
            _ => {}
        }
    }
}

/// A host's loop as a foreign program writes it: its own poller has both engines' descriptors,
/// edge-triggered.
struct Foreign {
    poll: Poll,
    events: Events,
    /// Marks the engines that must be turned at once, because their last report said that work is left.
    left: [bool; 2],
}

impl Foreign {
    fn around(nodes: [&Node; 2]) -> Self {
        let poll = Poll::new().unwrap();
        for (token, node) in nodes.iter().enumerate() {
            let descriptor = node.engine.as_raw_fd();
            poll.registry().register(&mut SourceFd(&descriptor), Token(token), Interest::READABLE).unwrap();
        }
        Self { poll, events: Events::with_capacity(8), left: [false; 2] }
    }

    /// Turns each engine that has work left or a readable descriptor, and no other. Returns false if no
    /// engine needed a turn until the watchdog ended the wait.
    fn run_once(&mut self, nodes: [&mut Node; 2], tallies: &mut [Tally; 2]) -> bool {
        let patience = if self.left.contains(&true) { ms(0) } else { WATCHDOG };
        self.poll.poll(&mut self.events, Some(patience)).unwrap();
        let mut wanted = self.left;
        for event in &self.events {
            wanted[event.token().0] = true;
        }
        for (at, node) in nodes.into_iter().enumerate() {
            if wanted[at] {
                self.left[at] = node.engine.turn_at(node.now, &mut tallies[at]).work_left;
            }
        }
        wanted.contains(&true)
    }
}

/// Virtual time stands still, so neither a probe nor another timer can rescue a stranded record.
/// Reported in zeromq/libzmq#3641, pyzmq#199, oxen-io/oxen-mq#88.
#[test]
#[ignore = "takes long in real time"]
fn no_order_of_sends_and_turns_strands_a_record() {
    for seed in 0..40 {
        let mut draw = Dice(seed);
        // If libzmq's thread is late, a round can fill the usual queue. A full one is tried again by a timer.
        let (mut server, mut client) = pair_with(Node::with(Config { queue_frames_max: 1_000, ..seeded() }));
        let mut tallies = [Tally::default(), Tally::default()];
        let mut foreign = Foreign::around([&server, &client]);
        let (mut sent, mut requested) = (0, 0);
        for _ in 0..10 {
            for _ in 0..draw.roll(200) {
                match draw.roll(7) {
                    0..=2 => {
                        client.send("one way");
                        sent += 1;
                    }
                    3 => {
                        client.engine.outbox().request(&channel(), &[b"?"], s(600)).unwrap();
                        requested += 1;
                    }
                    4 => {
                        if let Some(token) = tallies[0].owed.pop() {
                            server.engine.outbox().reply(token, &[b"!"]).unwrap();
                        }
                    }
                    5 => foreign.left[0] = server.engine.turn_at(server.now, &mut tallies[0]).work_left,
                    _ => foreign.left[1] = client.engine.turn_at(client.now, &mut tallies[1]).work_left,
                }
            }
            // From here on, only the descriptors cause turns.
            while tallies[0].messages < sent || tallies[0].requests < requested {
                assert!(foreign.run_once([&mut server, &mut client], &mut tallies), "stranded, seed {seed}");
            }
            for token in std::mem::take(&mut tallies[0].owed) {
                server.engine.outbox().reply(token, &[b"!"]).unwrap();
            }
            while tallies[1].replies < requested {
                assert!(foreign.run_once([&mut server, &mut client], &mut tallies), "stranded, seed {seed}");
            }
        }
        assert_eq!(
            (tallies[0].messages, tallies[0].requests, tallies[1].replies),
            (sent, requested, requested)
        );
    }
}

/// Reported in zeromq/libzmq#3641, pyzmq#199, oxen-io/oxen-mq#88.
#[test]
fn a_call_between_turns_keeps_the_file_descriptor_readable_while_a_record_waits() {
    let (mut server, mut client) = pair();
    for round in 0..50 {
        quieten(&mut server);
        client.send("waits");
        client.flush();
        // The next call consumes the edge of the message.
        arrive();
        assert!(is_readable(&server));
        let peer = peer_of(&server);
        assert!(server.engine.outbox().is_ready(peer));
        server.engine.outbox().set_weight(&channel(), wakeful::Weight::new(round + 1).unwrap());
        assert!(is_readable(&server), "a call between turns consumed the wake-up");
        let _ = server.turn();
        assert_eq!(texts(&server.events()), ["waits"], "one turn delivers the message");
        let _ = client.turn();
    }
}

/// Turns a node until no work is left and its descriptor is not readable.
fn quieten(node: &mut Node) {
    let watchdog = Watchdog::new();
    while node.turn().work_left || is_readable(node) {
        watchdog.check("the descriptor stays readable without any work");
    }
}

fn peer_of(node: &Node) -> ConnectionId {
    node.engine.snapshot().connections[0].peer.connection()
}

fn is_readable(node: &Node) -> bool {
    let mut poll = Poll::new().unwrap();
    let mut events = Events::with_capacity(1);
    poll.registry().register(&mut SourceFd(&node.engine.as_raw_fd()), Token(0), Interest::READABLE).unwrap();
    poll.poll(&mut events, Some(ms(0))).unwrap();
    !events.is_empty()
}

/// The cable is cut, so the server's monitor never reports the end of the old connection.
/// Reported in zeromq/libzmq#3998.
#[test]
fn a_held_hello_is_admitted_at_the_deadline_without_any_monitor_event() {
    let (mut server, endpoint) = Node::server("server");
    let cable = Proxy::to(&endpoint);
    let mut old = Raw::join("peer", &cable.endpoint, &mut server);
    until(&mut [&mut server], "the first ACK", |nodes| {
        old.answer();
        all_served(nodes[0], 1, 3)
    });
    server.events();
    cable.cut();
    drop(old);
    let mut new = Raw::client("peer", &endpoint);
    new.introduce();
    let began = server.now;
    follow(
        &mut server,
        s(20),
        |server| settle(&mut [server]),
        |server| server.inbox.events.iter().any(|event| matches!(event, OwnedEvent::Admitted { .. })),
    );
    let took = server.now - began;
    assert!(took <= PEER_DEADLINE + SECOND_LOOK, "admitted after {took:?}");
    assert_eq!(lost(&server.events()), [("peer".to_owned(), LostReason::Silence(Silence::NoAnswer))]);
    new.complete(&mut server);
    assert_eq!(server.ready_peers(), 1);
}

/// Reported in zeromq/libzmq#3998.
#[test]
fn a_missing_close_event_delays_neither_the_redial_nor_the_stop() {
    let (mut server, mut client) = pair();
    let connection = peer_of(&client);
    assert!(client.engine.outbox().close(connection));
    let _ = client.turn();
    assert_eq!(lost(&client.events()), [("server".to_owned(), LostReason::Closed)]);
    // Six seconds of virtual time pass in no real time. After that, the redial no longer waits for the
    // monitor's close event.
    for _ in 0..6 {
        let _ = client.pass(s(1));
    }
    until(&mut [&mut server, &mut client], "ready again", |nodes| {
        nodes.iter().all(|node| became_ready(&node.inbox.events) == 1)
    });

    // The client stops while a close is under way. Each end is reported once, and nothing is due afterwards.
    let connection = peer_of(&client);
    client.events();
    client.engine.outbox().close(connection);
    let watchdog = Watchdog::new();
    client.engine.stop(&mut client.inbox);
    assert_eq!(lost(&client.events()).len(), 1);
    assert_eq!(client.engine.next_due(), None);
    let _ = client.turn();
    assert_eq!(client.events(), []);
    drop(client);
    watchdog.check("the stop must not wait for a monitor event");
}

/// A host that closes `victim` when a message arrives, or the message's sender if `victim` is `None`.
struct Closer {
    told: Vec<OwnedEvent>,
    victim: Option<ConnectionId>,
}

impl Host for Closer {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        if let Event::Message { peer, .. } = event {
            let victim = *self.victim.get_or_insert(peer.connection());
            outbox.close(victim);
        }
        self.told.push(OwnedEvent::from(event));
    }
}

/// Reported in zeromq/czmq#1634.
#[test]
fn a_peer_that_a_handler_closes_delivers_nothing_more() {
    for other_speaks_first in [false, true] {
        let (mut server, endpoint) = Node::server("server");
        let [closed, other] = ["closed", "other"].map(|name| Raw::join(name, &endpoint, &mut server));
        settle(&mut [&mut server]);
        let snapshot = server.engine.snapshot();
        let victim = snapshot.connections.iter().find(|each| *each.peer.rid() == rid("closed")).unwrap();
        let mut host = Closer { told: Vec::new(), victim: Some(victim.peer.connection()) };
        if other_speaks_first {
            other.message("other");
        }
        for _ in 0..100 {
            closed.message("mine");
        }
        let watchdog = Watchdog::new();
        while !host.told.iter().any(|event| matches!(event, OwnedEvent::Lost { .. })) {
            let _ = server.engine.turn_at(server.now, &mut host);
            watchdog.check("no lost event");
        }
        // On a shared socket, the engine reads the closed peer's other records and drops them.
        while !server.is_direct() && server.engine.snapshot().counters.unadmitted < 99 {
            let _ = server.engine.turn_at(server.now, &mut host);
            watchdog.check("the closed peer's other records did not arrive");
        }
        assert_eq!(lost(&host.told), [("closed".to_owned(), LostReason::Closed)]);
        let end = position(&host.told, |event| matches!(event, OwnedEvent::Lost { .. }));
        let is_mine = |event: &OwnedEvent| matches!(event, OwnedEvent::Message { peer, .. } if *peer.rid() == rid("closed"));
        assert!(!host.told[end..].iter().any(is_mine), "no message after the lost event");
        let heard = host.told.iter().filter(|event| is_mine(event)).count();
        assert!(heard <= 1, "no second message in the turn that closed it");
    }
}

/// A timer and data are due in the same turn. The deadline passes, the peer's message is read, and its
/// handler closes the peer. There must be one end, and no event after it. Reported in zeromq/czmq#1634.
#[test]
fn a_peer_closed_in_the_turn_of_its_verdict_ends_once() {
    let (mut server, endpoint) = Node::server("server");
    let peer = Raw::join("peer", &endpoint, &mut server);
    settle(&mut [&mut server]);
    follow(&mut server, PEER_DEADLINE - SECOND_LOOK, |_| (), |_| false);
    assert_eq!(lost(&server.events()), []);
    peer.message("late");
    arrive();
    let mut host = Closer { told: Vec::new(), victim: None };
    server.now += SECOND_LOOK;
    let _ = server.engine.turn_at(server.now, &mut host);
    let _ = server.engine.turn_at(server.now + s(1), &mut host);
    assert!(
        matches!(
            host.told[..],
            [OwnedEvent::Message { .. }, OwnedEvent::Lost { reason: LostReason::Closed, .. }]
        ),
        "{:?}",
        host.told
    );
}

/// A small port scan. `tests/engine/hostile` has ten thousand connections of more kinds. Here, each connection that
/// speaks ZeroMQ waits for its refusal, and a healthy client's requests are answered meanwhile.
/// Reported in zeromq/libzmq#769, #209, #147.
#[test]
fn foreign_connections_on_the_port_do_not_disturb_a_healthy_client() {
    const STRANGERS: usize = 1_200;
    let (mut server, endpoint) = Node::server("server");
    server.inbox.echo = true;
    let mut client = Node::client("client", &endpoint);
    until_ready(&mut [&mut server, &mut client], 1);
    let mut draw = Dice(59);
    let (mut silent, mut speaking) = (VecDeque::new(), Vec::new());
    for number in 0..STRANGERS {
        let mut stranger = TcpStream::connect(endpoint.as_str().trim_start_matches("tcp://")).unwrap();
        let random: Vec<u8> = (0..draw.roll(300)).map(|_| draw.roll(256) as u8).collect();
        let said = match number % 6 {
            0 => random,
            1 => b"GET / HTTP/1.1\r\nHost: nobody\r\n\r\n".to_vec(),
            2 => greeting()[..draw.roll(64) as usize].to_vec(),
            3 => [greeting(), random].concat(),
            4 => Vec::new(),
            _ => {
                beside(&mut server, || speak(&mut stranger));
                speaking.push(stranger);
                continue;
            }
        };
        // The server may have hung up already.
        let _ = stranger.write_all(&said);
        silent.push_back(stranger);
        if silent.len() > 200 {
            silent.pop_front();
        }
        let _ = server.turn();
        if number % 60 == 0 {
            let request = client.engine.outbox().request(&channel(), &[b"still there?"], s(5)).unwrap();
            let answer = OwnedEvent::Replied { request, parts: vec![b"still there?".to_vec()] };
            until(&mut [&mut server, &mut client], "an answer", |nodes| {
                nodes[1].inbox.events.contains(&answer)
            });
            until(&mut [&mut server, &mut client], "refusals", |_| speaking.iter().all(is_answered));
            speaking.clear();
        }
    }
    assert!(
        server.engine.snapshot().counters.protocol_errors >= STRANGERS as u64 / 6 - 10,
        "protocol errors are counted"
    );
    drop((silent, speaking));
    until(&mut [&mut server, &mut client], "the end of the scan", |nodes| {
        // A connection without a known file descriptor is found by its route, once a second.
        let _ = nodes[0].pass(ms(10));
        let snapshot = nodes[0].engine.snapshot();
        snapshot.fenced_open + snapshot.unadmitted == 0
    });
    assert_eq!((lost(&server.events()), lost(&client.events())), (vec![], vec![]));
    assert_eq!((server.ready_peers(), client.ready_peers()), (1, 1));
}

/// Completes the handshake of a DEALER, then sends a malformed record.
fn speak(stranger: &mut TcpStream) {
    // A record before the server's READY would end the handshake instead.
    shake_hands(stranger, "DEALER", b"").unwrap();
    stranger.write_all(b"\x00\x05zmtp!").unwrap();
    stranger.set_nonblocking(true).unwrap();
}

fn is_answered(stranger: &TcpStream) -> bool {
    stranger.peek(&mut [0]).is_ok_and(|bytes| bytes > 0)
}
