//! Floods and fairness: quiet peers are served, unread records are not forgotten, and lost peers leave
//! nothing behind.

use std::cell::RefCell;

use wakeful::{Endpoint, Event, Outbox, Server, StopReason};
use wakeful_testkit::raw::{ADMIT, Raw, probe};
use wakeful_testkit::*;

/// Reported in tokio-rs/mio#45.
#[test]
fn a_burst_of_10000_messages_is_delivered_while_a_second_peer_is_served() {
    const FLOOD: usize = 10_000;
    let mut server = Node::with(Config { queue_frames_max: 10_000, ..seeded() });
    let bound =
        server.engine.serve(Server::new(channel(), rid("server"), "tcp://127.0.0.1:0".parse().unwrap()));
    let endpoint = Endpoint::try_from(&bound.unwrap()).unwrap();
    let flooder = Raw::join("flooder", &endpoint, &mut server);
    let second = Raw::join("second", &endpoint, &mut server);
    settle(&mut [&mut server]);

    for _ in 0..FLOOD / 2 {
        flooder.message("flood");
    }
    for _ in 0..20 {
        second.message("second");
    }
    for _ in 0..FLOOD / 2 {
        flooder.message("flood");
    }

    let came = RefCell::new(Vec::new());
    let mut host = |event: Event<'_>, _: &mut Outbox<'_>| {
        if let Event::Message { parts, .. } = event {
            came.borrow_mut().push(parts.get(0) == Some(b"flood"));
        }
    };
    // This host keeps its contract and does no more. It turns again at once while work is left, and otherwise
    // waits for the descriptor. Virtual time stands still, so no timer can rescue a stranded record.
    let (mut at_once, mut left) = (0, false);
    while came.borrow().len() < FLOOD + 20 {
        if left {
            at_once += 1;
        } else {
            assert!(wait_readable(&server), "stranded after {}", came.borrow().len());
        }
        let before = came.borrow().len();
        let report = server.engine.turn_at(server.now, &mut host);
        left = report.work_left;
        let shares = came.borrow()[before..].iter().filter(|from_flood| **from_flood).count();
        assert!(shares <= 64, "{shares} of one peer in one turn");
        assert!(
            left || report.stopped == StopReason::Empty,
            "a turn that leaves records must report work left"
        );
    }
    let came = came.into_inner();
    assert_eq!(came.iter().filter(|from_flood| **from_flood).count(), FLOOD);
    let last = came.iter().rposition(|from_flood| !from_flood).unwrap();
    assert!(last < FLOOD, "the second peer must be served before the flood ends, not at {last}");
    assert!(at_once > 0, "the engine must report work left");
}

/// The report had 60,000 clients. This test has 10 cycles of 50 clients.
/// Reported in zeromq/libzmq#2020.
#[test]
fn peers_that_come_and_go_leave_nothing_in_any_table() {
    const PEERS: usize = 50;
    let (mut server, endpoint) = Node::server("server");
    for cycle in 1..=10 {
        let mut clients: Vec<_> =
            (0..PEERS).map(|at| Raw::client(&format!("peer-{at}"), &endpoint)).collect();
        for client in &mut clients {
            client.admission.generation = cycle;
            client.introduce();
        }
        until(&mut [&mut server], "all ready", |nodes| {
            for client in &mut clients {
                if client.take(|seen| seen.command() == ADMIT).is_some() {
                    client.send(&probe(1), &[]);
                }
            }
            nodes[0].ready_peers() == PEERS
        });
        drop(clients);
        until(&mut [&mut server], "all gone", |nodes| {
            let now = nodes[0].engine.snapshot();
            now.connections.len() + now.fenced_open + now.unadmitted + now.requests + now.replies == 0
        });
        let counters = server.engine.snapshot().counters;
        assert_eq!(
            counters.lost_transport,
            PEERS as u64 * cycle,
            "each connection counts once, as a transport loss"
        );
        server.events();
    }
}

/// Waits for the descriptor as a host's own poller does. Returns false if the watchdog ends the wait.
fn wait_readable(node: &Node) -> bool {
    use std::os::fd::AsRawFd;
    let mut poll = mio::Poll::new().unwrap();
    let mut events = mio::Events::with_capacity(4);
    let descriptor = node.engine.as_raw_fd();
    let mut source = mio::unix::SourceFd(&descriptor);
    poll.registry().register(&mut source, mio::Token(0), mio::Interest::READABLE).unwrap();
    poll.poll(&mut events, Some(WATCHDOG)).unwrap();
    !events.is_empty()
}
