//! Stalls, suspends and clocks: time that the engine did not watch counts against no peer.

use std::cell::Cell;
use std::time::Duration;

use wakeful::{
    CHECK_INTERVAL, DueReason, Endpoint, Event, LostReason, Outbox, OwnedEvent, PEER_DEADLINE, SECOND_LOOK,
    Server, Silence,
};
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::raw::{Raw, ack};
use wakeful_testkit::steps::*;
use wakeful_testkit::*;

/// Reported in zeromq/netmq#984.
#[test]
fn a_peer_that_reconnects_during_a_server_stall_is_admitted_within_two_turns() {
    let (mut server, endpoint) = Node::server("server");
    let mut bystander = Raw::join("bystander", &endpoint, &mut server);
    let mut dealer = Raw::join("dealer", &endpoint, &mut server);
    dealer.answer();
    bystander.answer();
    settle(&mut [&mut server]);
    server.events();

    dealer.message("old");
    dealer.leave();
    let mut dealer = Raw::client("dealer", &endpoint);
    dealer.introduce();
    arrive();

    server.now += s(20);
    // The count begins with the turn that could read the hello. The engine is not responsible for TCP's delay
    // before that turn.
    let is_admitted =
        |node: &Node| node.inbox.events.iter().any(|event| matches!(event, OwnedEvent::Admitted { .. }));
    until(&mut [&mut server], "the hello", |nodes| {
        bystander.answer();
        nodes[0].engine.snapshot().unadmitted > 0 || is_admitted(nodes[0])
    });
    if !is_admitted(&server) {
        // The old connection is half-closed. The engine wants one more turn, to see whether its socket is still
        // quiet.
        assert_eq!(server.engine.next_due().unwrap().reason, DueReason::HalfClosed);
        arrive();
        let _ = server.turn();
    }
    assert!(is_admitted(&server), "admitted in the turn that read the hello, or in the next");
    dealer.complete(&mut server);
    dealer.message("new");
    until(&mut [&mut server], "the new message", |nodes| texts(&nodes[0].inbox.events).len() == 2);

    let events = server.events();
    assert_eq!(
        lost(&events),
        [("dealer".to_owned(), LostReason::Transport)],
        "the bystander stays connected"
    );
    assert_eq!(texts(&events), ["old", "new"]);
    let gone = position(&events, |event| matches!(event, OwnedEvent::Lost { .. }));
    assert!(position(&events, |event| matches!(event, OwnedEvent::Message { .. })) < gone);
    assert!(gone < position(&events, |event| matches!(event, OwnedEvent::Admitted { .. })));
    assert_eq!(server.ready_peers(), 2);
}

/// Reported in grpc/grpc#27772.
#[test]
fn three_hours_asleep_cause_no_verdict_and_the_next_deadline_is_again_15_s() {
    let (mut server, endpoint) = Node::server("server");
    let mut healthy = Node::client("healthy", &endpoint);
    let mut gone = Node::client("gone", &endpoint);
    let answered = |nodes: &[&mut Node], records| all_served(nodes[0], 2, records);
    until(&mut [&mut server, &mut healthy, &mut gone], "answers", |nodes| answered(nodes, 3));
    server.events();

    let _ = server.pass(s(3 * 3600));
    until(&mut [&mut server, &mut healthy, &mut gone], "answers", |nodes| answered(nodes, 4));
    assert_eq!(server.events(), [OwnedEvent::Stalled { unwatched: s(3 * 3600 - 1) }]);
    assert_eq!(server.ready_peers(), 2);

    // Both peers have answered the probe that was due after the sleep. So both have their whole deadline from
    // here on.
    let proved = server.now;
    follow(
        &mut server,
        s(20),
        |server| {
            // Three hours are a multiple of the check interval, so the grid continues from here.
            let asked = (server.now - proved).as_secs() / CHECK_INTERVAL.as_secs();
            until(&mut [server, &mut healthy], "an answer", |nodes| served(nodes[0], "healthy") >= 4 + asked);
        },
        |server| !lost(&server.inbox.events).is_empty(),
    );
    assert_eq!(lost(&server.events()), [("gone".to_owned(), LostReason::Silence(Silence::NoAnswer))]);
    let took = server.now - proved;
    assert!(PEER_DEADLINE <= took && took <= PEER_DEADLINE + SECOND_LOOK, "judged after {took:?}");
}

/// Reported in jmcorgan/fips#78.
#[test]
fn two_hundred_peers_survive_a_ten_minute_jump_with_at_most_one_probe_each() {
    const PEERS: usize = 200;
    let (mut server, endpoint) = Node::server("server");
    let mut peers: Vec<_> =
        (0..PEERS).map(|at| Raw::unmonitored(&format!("peer-{at}"), &endpoint, |_| ())).collect();
    for peer in &mut peers {
        peer.greet(&mut server);
    }
    let answer = |server: &mut Node, peers: &mut [Raw], records| {
        until(&mut [server], "all answer", |nodes| {
            for peer in &mut *peers {
                peer.answer();
            }
            all_served(nodes[0], PEERS, records)
        });
    };
    answer(&mut server, &mut peers, 3);
    let _ = server.pass(s(1));
    server.events();

    let _ = server.pass(s(600));
    arrive();
    let mut probes: Vec<_> = peers.iter_mut().map(Raw::answer).collect();
    assert_eq!(probes, vec![1; PEERS]);
    until(&mut [&mut server], "all answers", |nodes| {
        peers.iter_mut().zip(&mut probes).for_each(|(peer, count)| *count += peer.answer());
        all_served(nodes[0], PEERS, 4)
    });
    assert_eq!(probes, vec![1; PEERS], "no second probe follows");

    for round in 1..=4 {
        for _ in 0..5 {
            let _ = server.pass(s(1));
        }
        answer(&mut server, &mut peers, 4 + round);
    }
    assert_eq!(server.events(), [OwnedEvent::Stalled { unwatched: s(599) }], "no verdict, no reconnect");
    assert_eq!(server.ready_peers(), PEERS);
}

/// Reported in mars-project/mars#470.
#[test]
fn a_host_that_turns_only_every_four_seconds_loses_no_healthy_peer() {
    const EACH_TIME: usize = 10_000;
    const ROUNDS: usize = 8;
    let mut server = Node::at_present(transport::engine(Config { queue_frames_max: 10_000, ..seeded() }));
    let bound =
        server.engine.serve(Server::new(channel(), rid("server"), "tcp://127.0.0.1:0".parse().unwrap()));
    let endpoint = Endpoint::try_from(&bound.unwrap()).unwrap();
    let mut busy = Raw::join("busy", &endpoint, &mut server);
    let mut quiet = Raw::join("quiet", &endpoint, &mut server);

    let (messages, blamed) = (Cell::new(0), Cell::new(0));
    let mut host = |event: Event<'_>, _: &mut Outbox<'_>| match event {
        Event::Message { .. } => messages.set(messages.get() + 1),
        Event::Lost { .. } | Event::Missed { .. } => blamed.set(blamed.get() + 1),
        _ => {}
    };
    for round in 1..=ROUNDS {
        // Each peer answers the probes of the previous round before the new flood. So the answers are in
        // time.
        busy.answer();
        quiet.answer();
        arrive();
        for _ in 0..EACH_TIME {
            busy.message("x");
        }
        server.now += s(4);
        let watchdog = Watchdog::new();
        // This host keeps its contract: it turns again at once while work is left. TCP delivers the rest
        // during the wait.
        while messages.get() < round * EACH_TIME {
            let report = server.engine.turn_at(server.now, &mut host);
            if !report.work_left {
                server.engine.wait(Some(ms(10))).unwrap();
            }
            assert!(watchdog.has_time(), "{} of {} came", messages.get(), round * EACH_TIME);
        }
    }
    assert_eq!(
        (messages.get(), blamed.get()),
        (ROUNDS * EACH_TIME, 0),
        "32 s with healthy peers must cause no loss and no warning"
    );
    assert_eq!(server.ready_peers(), 2);
    let snapshot = server.engine.snapshot();
    assert_eq!(
        (snapshot.stalls, snapshot.longest_gap),
        (ROUNDS as u64, s(4)),
        "the snapshot shows the stalls"
    );
    assert_eq!(snapshot.unwatched, s(3) * ROUNDS as u32);
}

/// One ACK waits unread in the server's socket when a stall of 40 s ends. Another arrives only after the turn
/// that finds the deadline passed. Both count. A test from outside cannot make a turn run its timers first
/// and read the socket afterwards. `liveness::tests` forces that order. Reported in dabblewriter/tab-election#13.
#[test]
fn an_ack_that_arrives_before_the_second_look_prevents_the_verdict() {
    let (mut server, endpoint) = Node::server("server");
    let [mut in_time, mut unseen, _silent] =
        ["in-time", "unseen", "silent"].map(|name| Raw::join(name, &endpoint, &mut server));
    let ids = [&mut in_time, &mut unseen].map(|peer| {
        let mut asked = Vec::new();
        until(&mut [&mut server], "a probe", |_| {
            asked.extend(peer.probes());
            !asked.is_empty()
        });
        asked[0]
    });
    follow(&mut server, s(14) + ms(900), |_| (), |_| false);
    assert_eq!(lost(&server.events()), []);

    // The first ACK arrives during the stall. No turn reads it before the stall ends.
    let has_input = |server: &mut Node| {
        server.pause();
        server.engine.next_due().is_some_and(|due| due.reason == DueReason::WorkLeft)
    };
    assert!(!has_input(&mut server), "nothing but the ACK may wait in the socket");
    in_time.send(&ack(ids[0]), &[]);
    wait_until("the first ACK at the socket", || has_input(&mut server));
    assert_eq!(served(&server, "in-time"), 2, "the ACK is still unread");
    let _ = server.pass(s(40));
    assert_eq!(served(&server, "in-time"), 3, "the first turn after the stall reads the ACK");
    assert_eq!(lost(&server.events()), [], "the deadline has passed, but a verdict needs a second look");
    unseen.send(&ack(ids[1]), &[]);
    until(&mut [&mut server], "the second ACK has come", |nodes| served(nodes[0], "unseen") == 3);
    let _ = server.pass(SECOND_LOOK);
    assert_eq!(lost(&server.events()), [("silent".to_owned(), LostReason::Silence(Silence::NoAnswer))]);
    let _ = server.pass(s(1));
    assert_eq!(server.ready_peers(), 2);
}

/// The report had a wall clock that was set back by one hour. A test cannot do that here. So this test checks
/// two other things. First, no source file names the wall clock; `tests/source_rules/main.rs` and the lints check that,
/// too. Second, probes keep their grid on the monotonic clock. Reported in zeromq/jeromq#511.
#[test]
fn no_source_file_names_the_wall_clock_and_probes_go_out_every_5_s() {
    for file in sources(std::path::Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/src"))) {
        let text = std::fs::read_to_string(&file).unwrap();
        for clock in ["SystemTime", "UNIX_EPOCH", "clock_gettime", "gettimeofday", "chrono"] {
            assert!(!text.contains(clock), "{} names {clock}", file.display());
        }
    }

    let (mut server, endpoint) = Node::server("server");
    let mut peer = Raw::join("peer", &endpoint, &mut server);
    let began = server.now;
    until(&mut [&mut server], "the first probe", |_| peer.answer() == 1);
    let mut asked = vec![Duration::ZERO];
    for _ in 0..6 {
        // The grid follows the clock: each probe goes out when `next_due` said so.
        let last = asked.len();
        while asked.len() == last {
            let due = server.engine.next_due().unwrap();
            server.now = due.at;
            let _ = server.turn();
            if due.reason == DueReason::Probe {
                asked.push(server.now - began);
                wait_until("the probe", || peer.answer() == 1);
            }
            settle(&mut [&mut server]);
        }
    }
    for pair in asked.windows(2) {
        let apart = pair[1] - pair[0];
        assert!(apart >= s(5) - ms(100) && apart <= s(5) + ms(100), "{asked:?}");
    }
}

fn sources(folder: &std::path::Path) -> Vec<std::path::PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { files.extend(sources(&path)) } else { files.push(path) }
    }
    files
}

/// Reported in freenet/freenet-core#2976.
#[test]
fn a_connection_lost_while_the_clock_stood_still_gets_its_verdict_after_15_s() {
    let (mut server, endpoint) = Node::server("server");
    let cable = Proxy::to(&endpoint);
    let mut client = Node::client("client", &cable.endpoint);
    meet(&mut server, &mut client);

    // The machine sleeps for ten minutes while its clock stands still, so no time passes for the engine. The
    // peer closes meanwhile, and the close is lost.
    cable.cut();
    drop(server);
    let resumed = client.now;
    follow(
        &mut client,
        s(20),
        |client| settle(&mut [client]),
        |client| !lost(&client.inbox.events).is_empty(),
    );
    assert_eq!(lost(&client.events()), [("server".to_owned(), LostReason::Silence(Silence::NoAnswer))]);
    let took = client.now - resumed;
    assert!(took <= PEER_DEADLINE + SECOND_LOOK, "judged after {took:?}");
    assert_eq!(client.engine.snapshot().stalls, 0, "a clock that stands still shows no stall");

    wakeful_testkit::settle(&mut [&mut client]);
    let retry = client.engine.next_due().unwrap();
    assert_eq!(retry.reason, DueReason::Retry);
    let wait = retry.at - client.now;
    assert!(wait >= ms(100) && wait < ms(250), "the first wait is 100 to 250 ms, not {wait:?}");
}
