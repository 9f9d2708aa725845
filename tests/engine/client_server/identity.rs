//! Identity, replacement, half-open connections and reconnects: which connection counts for a peer, and since
//! when.

use std::time::Instant;

use wakeful::{
    Client, DueReason, Endpoint, Event, Host, LostReason, Outbox, OwnedEvent, Rid, Server, Silence,
};
use wakeful_testkit::raw::{REJECT, Raw, ack, probe};
use wakeful_testkit::steps::*;
use wakeful_testkit::transport;
use wakeful_testkit::*;

/// Reported in zeromq/libzmq#2019.
#[test]
fn a_client_back_after_a_crash_is_admitted_once_its_old_records_are_read() {
    // The server's kernel must take all of it: its probe resets the closed connection, which destroys what has not left the client.
    const BACKLOG: usize = 2_000;
    let mut server = Node::with(Config { queue_frames_max: 10_000, ..seeded() });
    let bound =
        server.engine.serve(Server::new(channel(), rid("server"), "tcp://127.0.0.1:0".parse().unwrap()));
    let endpoint = Endpoint::try_from(&bound.unwrap()).unwrap();
    let mut crashing = Raw::join("client", &endpoint, &mut server);
    crashing.answer();
    settle(&mut [&mut server]);
    server.events();
    for _ in 0..BACKLOG {
        crashing.message("old");
    }
    crashing.leave();
    arrive();
    let mut client = Raw::client("client", &endpoint);
    client.admission.generation = 2;
    client.introduce();

    let (mut rotations, mut held) = (0, 0);
    let watchdog = Watchdog::new();
    while !server.inbox.events.iter().any(|event| matches!(event, OwnedEvent::Admitted { .. })) {
        let report = server.turn();
        rotations += usize::from(report.records > 0);
        held = held.max(report.held);
        if !report.work_left {
            server.pause();
        }
        watchdog.check("not admitted");
    }
    assert!(rotations <= 2 * BACKLOG / 64, "admitted after {rotations} rotations");
    assert!(held <= 2 * 64, "a share bounds the held records, not the backlog: {held}");
    client.complete(&mut server);
    for _ in 0..10 {
        client.message("new");
    }
    until(&mut [&mut server], "the new messages", |nodes| {
        texts(&nodes[0].inbox.events).len() == BACKLOG + 10
    });

    let events = server.events();
    let texts = texts(&events);
    assert!(texts[..BACKLOG].iter().all(|text| text == "old"), "no old message is lost");
    assert!(texts[BACKLOG..].iter().all(|text| text == "new"), "no old message follows a new one");
    assert_eq!(lost(&events), [("client".to_owned(), LostReason::Transport)]);
    assert_eq!(server.ready_peers(), 1);
}

/// Reported in zeromq/zyre#200.
#[test]
fn late_records_of_a_replaced_connection_change_nothing() {
    transport::only_libzmq("a fenced connection exists only there");
    let (mut server, endpoint) = Node::server("server");
    let mut old = Raw::join("peer", &endpoint, &mut server);
    let mut old_ids = Vec::new();
    until(&mut [&mut server], "a probe", |_| {
        old_ids.extend(old.probes());
        !old_ids.is_empty()
    });
    server.events();
    // The peer reconnects. Its old connection answers no more probes, and the new connection waits for its
    // end.
    let mut new = Raw::client("peer", &endpoint);
    new.introduce();
    for _ in 0..17 {
        let _ = server.pass(s(1));
        settle(&mut [&mut server]);
    }
    let events = server.events();
    assert_eq!(lost(&events), [("peer".to_owned(), LostReason::Silence(Silence::NoAnswer))]);
    new.complete(&mut server);
    let mut new_ids = Vec::new();
    until(&mut [&mut server], "a probe on the new connection", |_| {
        new_ids.extend(new.probes());
        !new_ids.is_empty()
    });
    server.events();
    arrive();
    old.poll();
    old.seen.clear();

    let before = server.engine.snapshot();
    let id = old_ids[0];
    assert_ne!(new_ids[0], id);
    for record in [probe(2), ack(id), ack(new_ids[0])] {
        old.send(&record, &[]);
    }
    old.message("late");
    old.introduce();
    until(&mut [&mut server], "all records are read", |nodes| {
        nodes[0].engine.snapshot().counters.unadmitted >= before.counters.unadmitted + 5
    });
    let after = server.engine.snapshot();
    assert_eq!(server.events(), [], "the host gets no event");
    assert_eq!((after.connections.len(), after.fenced_open, after.unadmitted), (1, 1, 0));
    assert_eq!(after.connections[0].peer, before.connections[0].peer);
    arrive();
    old.poll();
    let answers: Vec<_> = old.seen.iter().map(|seen| (seen.command(), seen.reason())).collect();
    assert!(answers.len() <= 1 && answers.iter().all(|answer| *answer == (REJECT, 14)), "{answers:?}");

    // The ACK for the new connection's probe came on the old connection, so it did not count. Silence ends in
    // a verdict.
    for _ in 0..17 {
        let _ = server.pass(s(1));
    }
    assert_eq!(lost(&server.events()), [("peer".to_owned(), LostReason::Silence(Silence::NoAnswer))]);
}

/// The original case had 500 clients, each in its own process. This test has 100 engines. The simulation in
/// `src/state/dial/backoff.rs` has 400 clients. It shows that less than a third of them try in any second, once
/// the range of their waits is wide enough. Reported in saltstack/salt#11696, #6206.
#[test]
#[ignore = "takes long in real time"]
fn a_hundred_clients_spread_their_attempts_and_reconnect_within_the_longest_wait() {
    const CLIENTS: usize = 100;
    let (mut server, endpoint) = Node::server("server");
    let mut clients: Vec<Crowded> = (0..CLIENTS).map(|number| Crowded::new(number, &endpoint)).collect();
    let watchdog = Watchdog::new();
    while server.ready_peers() < CLIENTS || clients.iter().any(|client| !client.seen.ready) {
        let _ = server.turn();
        clients.iter_mut().for_each(Crowded::turn);
        watchdog.nap("all ready");
    }

    // All clients lose the server at the same moment of the same clock.
    let start = clients.iter().map(|client| client.now).max().unwrap();
    for client in &mut clients {
        (client.now, client.seen.came_back) = (start, false);
    }
    // This is no orderly end, after which the waits would stay short.
    for connection in server.engine.snapshot().connections {
        assert!(server.engine.close(connection.peer.connection()));
    }
    drop(server.into_engine());
    // A client that waits for its retry has also seen its old socket close.
    while clients.iter_mut().any(|client| client.seen.ready || client.is_under_way()) {
        clients.iter_mut().for_each(Crowded::turn);
        watchdog.nap("all wait for their retry");
    }
    let mut attempts = Vec::new();
    let mut restarted: Option<Node> = None;
    let mut back = Vec::new();
    for tenth in 0..300_u32 {
        let now = start + ms(100) * tenth;
        if now == start + s(20) {
            let mut node = Node::new();
            let at = endpoint.to_string().parse().unwrap();
            node.engine.serve(Server::new(channel(), rid("server"), at)).unwrap();
            restarted = Some(node);
        }
        for client in &mut clients {
            client.now = now;
            client.turn();
        }
        if let Some(server) = &mut restarted {
            server.now = now;
            let _ = server.turn();
        }
        // Every attempt that began in this tenth of a second ends before the next tenth.
        let watchdog = Watchdog::new();
        while clients.iter_mut().any(Crowded::is_under_way) {
            clients.iter_mut().filter(|client| client.seen.under_way).for_each(Crowded::turn);
            if let Some(server) = &mut restarted {
                let _ = server.turn();
            }
            watchdog.nap("each attempt ends");
        }
        for client in &mut clients {
            attempts.extend((0..client.failed()).map(|_| tenth));
            if std::mem::take(&mut client.seen.came_back) {
                attempts.push(tenth);
                back.push(tenth);
            }
        }
    }
    assert_eq!(back.len(), CLIENTS);
    assert!(back.iter().all(|tenth| *tenth <= 210), "all clients are ready 1 s after the restart");
    // At first the clients draw their waits from ranges shorter than a second, so many clients try together.
    // From 6.3 s on, at most two fifths of the clients may try in a fifth of a second. This bound is wider than for
    // 400 clients, because chance weighs more among 100.
    let busiest = (63..290)
        .map(|from| attempts.iter().filter(|tenth| (from..from + 2).contains(*tenth)).count())
        .max()
        .unwrap();
    assert!(busiest <= CLIENTS * 2 / 5, "{busiest} of {CLIENTS} tried in 200 ms");
    let earlier =
        |tenths: std::ops::Range<u32>| attempts.iter().filter(|tenth| tenths.contains(tenth)).count();
    // The first waits are 100 to 200 ms. So no client tries in the first two tenths of a second, and all try
    // in the third.
    assert_eq!((earlier(0..2), earlier(2..3)), (0, CLIENTS));
    // A stopping client waits until the server has taken its last record. So the clients are dropped before
    // the server.
    drop(clients);
}

/// A client with its own engine, and the state that this test needs.
struct Crowded {
    engine: wakeful::Engine,
    now: Instant,
    seen: Seen,
}

#[derive(Default)]
struct Seen {
    ready: bool,
    came_back: bool,
    under_way: bool,
    /// How many failed attempts were counted already.
    failed: u32,
}

impl Host for Seen {
    fn on_event(&mut self, event: Event<'_>, _: &mut Outbox<'_>) {
        match event {
            Event::Ready { .. } => (self.ready, self.came_back) = (true, true),
            Event::Lost { .. } => self.ready = false,
            _ => {}
        }
    }
}

impl Crowded {
    fn new(number: usize, server: &Endpoint) -> Self {
        let mut engine = transport::engine(Config { seed: Some(number as u64), ..Config::default() });
        let name = Rid::new(format!("client-{number}").as_str()).unwrap();
        engine.connect(Client::new(channel(), name).server(server.clone())).unwrap();
        Self { engine, now: clock::now(), seen: Seen::default() }
    }

    fn turn(&mut self) {
        let _ = self.engine.turn_at(self.now, &mut self.seen);
    }

    /// Returns how many attempts have failed since the last call.
    fn failed(&mut self) -> u32 {
        let failed = self.engine.snapshot().intents[0].attempts_failed;
        failed - std::mem::replace(&mut self.seen.failed, failed).min(failed)
    }

    /// Returns whether an attempt is under way: the client is neither ready nor waiting for a retry.
    fn is_under_way(&mut self) -> bool {
        let waits = self.engine.next_due().is_some_and(|due| due.reason == DueReason::Retry);
        self.seen.under_way = !waits && !self.seen.ready;
        self.seen.under_way
    }
}

/// Reported in zeromq/zyre#168.
#[test]
fn each_of_twenty_restarts_leaves_one_connection_and_one_ready_event() {
    // The server's view: its client crashes again and again.
    let (mut server, endpoint) = Node::server("server");
    for generation in 1..=20 {
        let mut peer = Raw::client("peer", &endpoint);
        peer.admission.generation = generation;
        peer.introduce();
        peer.complete(&mut server);
        peer.answer();
        settle(&mut [&mut server]);
        assert_eq!(generations(&server.events()), [generation]);
        assert_eq!(server.engine.snapshot().connections.len(), 1);
        drop(peer);
    }
    until(&mut [&mut server], "the last connection is gone", |nodes| {
        let snapshot = nodes[0].engine.snapshot();
        snapshot.connections.is_empty() && snapshot.fenced_open == 0 && snapshot.unadmitted == 0
    });

    // The client's view: its server stops and comes back again and again.
    let mut client = Node::client("client", &endpoint);
    drop(server);
    for number in 1..=20 {
        let mut server = Node::new();
        let at = endpoint.to_string().parse().unwrap();
        let registered = Server::new(channel(), rid("server"), at).generation(generation(number));
        // The earlier run closes its port on the thread of its drop.
        wait_until("the port is free", || server.engine.serve(registered.clone()).is_ok());
        until(&mut [&mut server, &mut client], "ready", |nodes| {
            let _ = nodes[1].pass(ms(20));
            nodes.iter().all(|node| node.ready_peers() == 1)
        });
        settle(&mut [&mut server, &mut client]);
        assert_eq!(generations(&client.events()), [number]);
        assert_eq!(client.engine.snapshot().connections.len(), 1);
        drop(server);
        until(&mut [&mut client], "the end", |nodes| !lost(&nodes[0].inbox.events).is_empty());
        assert_eq!(lost(&client.events()), [("server".to_owned(), LostReason::Orderly)]);
    }
}

/// Returns the generations of the peers that became ready, in order.
fn generations(events: &[OwnedEvent]) -> Vec<u64> {
    let ready = |event: &OwnedEvent| match event {
        OwnedEvent::Ready { peer } => Some(peer.generation().get()),
        _ => None,
    };
    events.iter().filter_map(ready).collect()
}
