//! Liveness checks: which records count as evidence, which do not, and what follows without evidence.

use wakeful::{
    CHECK_INTERVAL, Counters, LostReason, NoRoute, OwnedEvent, PEER_DEADLINE, RejectReason, RouteState,
    SECOND_LOOK, SendError, Silence, Unanswered,
};
use wakeful_testkit::proxy::{Proxy, Way};
use wakeful_testkit::raw::{PROBE, Raw, ack, probe};
use wakeful_testkit::steps::*;
use wakeful_testkit::*;

/// A transfer without credit outlasts the deadline. In each second of virtual time, the cable passes a twentieth
/// of 1 MB. This stands for 200 MB at 10 MB/s. Contract §3 requires a verdict here, because traffic never
/// refreshes a deadline. A host avoids such transfers with `message_bytes_max`, as the documentation of that
/// setting says. Reported in zeromq/libzmq#2709 and grpc/grpc#22963.
#[test]
fn a_transfer_longer_than_the_deadline_causes_a_verdict_and_its_request_ends_once() {
    const BYTES: usize = 1 << 20;
    let (mut server, endpoint) = Node::server("server");
    let cable = Proxy::to(&endpoint);
    let mut client = Node::without_credit().dialling("client", &cable.endpoint);
    meet(&mut server, &mut client);

    cable.throttle();
    let large = vec![7; BYTES];
    let request = client.engine.outbox().request(&channel(), &[&large], s(60)).unwrap();
    let began = server.now;
    for _ in 0..20 {
        cable.allow(BYTES / 20);
        let _ = server.pass(s(1));
        let _ = client.pass(s(1));
        settle(&mut [&mut server, &mut client]);
        if !lost(&server.inbox.events).is_empty() {
            break;
        }
    }
    let took = server.now - began;
    assert!(took >= PEER_DEADLINE && took <= s(17), "the verdict came after {took:?}, while bytes arrived");
    assert_eq!(lost(&server.events()), [("client".to_owned(), LostReason::Silence(Silence::NoAnswer))]);

    until(&mut [&mut server, &mut client], "the client knows", |nodes| {
        !lost(&nodes[1].inbox.events).is_empty()
    });
    settle(&mut [&mut server, &mut client]);
    let events = client.events();
    let [(_, reason)] = &lost(&events)[..] else { panic!("{events:?}") };
    let silence = LostReason::Silence(Silence::NoAnswer);
    assert!([silence, LostReason::Rejected(RejectReason::NotAdmitted)].contains(reason), "{reason:?}");
    assert_eq!(ends(events), [OwnedEvent::Unanswered { request, why: Unanswered::RouteLost }]);

    // The engine still works, and so does the link for smaller records.
    cable.allow(4 * BYTES);
    let _ = client.pass(ms(300));
    until(&mut [&mut server, &mut client], "ready again", |nodes| {
        let _ = nodes[1].pass(ms(1));
        nodes.iter().all(|node| node.ready_peers() == 1)
    });
}

/// Reported in zeromq/libzmq#2709 and grpc/grpc#22963.
#[test]
fn the_same_bytes_in_small_requests_end_no_connection() {
    const PIECE: usize = (1 << 20) / 20;
    let (mut server, endpoint) = Node::server("server");
    server.inbox.echo = true;
    let cable = Proxy::to(&endpoint);
    let mut client = Node::client("client", &cable.endpoint);
    meet(&mut server, &mut client);

    cable.throttle();
    for _ in 0..20 {
        client.engine.outbox().request(&channel(), &[&vec![7; PIECE]], s(60)).unwrap();
        // The rate is the same as above, with a little more for heads and ACKs.
        cable.allow(PIECE + 1024);
        until(&mut [&mut server, &mut client], "a piece", |nodes| {
            nodes[1].inbox.events.iter().filter(is_end).count() == 1
        });
        assert!(matches!(ends(client.events())[..], [OwnedEvent::Replied { .. }]));
        let _ = server.pass(s(1));
        let _ = client.pass(s(1));
    }
    assert_eq!((lost(&server.events()), lost(&client.events())), (vec![], vec![]));
    assert_eq!((server.ready_peers(), client.ready_peers()), (1, 1));
}

/// Returns the events that end a request.
fn ends(events: Vec<OwnedEvent>) -> Vec<OwnedEvent> {
    events.into_iter().filter(|event| is_end(&event)).collect()
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "`filter` passes a reference")]
fn is_end(event: &&OwnedEvent) -> bool {
    matches!(event, OwnedEvent::Replied { .. } | OwnedEvent::Declined { .. } | OwnedEvent::Unanswered { .. })
}

/// This test covers ClientServer. `tests/engine/mesh/pairs.rs` covers a minute of probes in a mesh.
/// Reported in zeromq/libzmq#3060.
#[test]
fn ten_minutes_of_probes_alone_end_no_connection_and_cause_no_event() {
    let (mut server, mut client) = pair();
    let count = |node: &Node| node.engine.snapshot().connections[0].received.records;
    until(&mut [&mut server, &mut client], "the first answers", |nodes| {
        count(nodes[0]) == 3 && count(nodes[1]) == 3
    });
    for round in 1..=120 {
        for _ in 0..5 {
            let _ = server.pass(s(1));
            let _ = client.pass(s(1));
        }
        // Each side gets one probe and one ACK in five seconds, and nothing else.
        until(&mut [&mut server, &mut client], "a probe and an ACK for each side", |nodes| {
            nodes.iter().all(|node| count(node) >= 3 + 2 * round)
        });
    }
    settle(&mut [&mut server, &mut client]);
    for node in [&mut server, &mut client] {
        assert_eq!(node.events(), [], "probes cause no event");
        assert_eq!(count(node), 3 + 2 * 120);
        let snapshot = node.engine.snapshot();
        assert_eq!(snapshot.counters, Counters::default());
        assert_eq!((snapshot.stalls, snapshot.requests, snapshot.replies), (0, 0, 0));
        assert_eq!(node.ready_peers(), 1);
    }
}

/// Reported in eclipse-zenoh/zenoh-pico#1275, #1013.
#[test]
fn a_peer_with_other_intervals_is_judged_by_our_interval_without_reconnects() {
    let (mut server, endpoint) = Node::server("server");
    let [eager, mut lazy] = ["eager", "lazy"].map(|name| Raw::join(name, &endpoint, &mut server));
    let (mut asked_lazy, mut id) = (0, 1);
    server.events();
    // The lazy peer probes only once, and answers late, after up to 9 s. The eager peer probes every second
    // and answers nothing.
    let mut judged = None;
    let began = server.now;
    for second in 1..=60 {
        let _ = server.pass(s(1));
        id += 1;
        eager.send(&probe(id), &[]);
        settle(&mut [&mut server]);
        if second % 9 == 0 {
            let before = served(&server, "lazy");
            until(&mut [&mut server], "the lazy peer's answer", |nodes| {
                asked_lazy += lazy.answer();
                served(nodes[0], "lazy") > before
            });
        }
        if judged.is_none() && !lost(&server.inbox.events).is_empty() {
            judged = Some(server.now - began);
        }
    }
    assert_eq!(lost(&server.events()), [("eager".to_owned(), LostReason::Silence(Silence::NoAnswer))]);
    assert!(judged.is_some_and(|after| after >= PEER_DEADLINE && after <= s(17)), "{judged:?}");
    assert_eq!(server.ready_peers(), 1, "the lazy peer stays connected");
    assert!((6..=13).contains(&asked_lazy), "probed at our interval, not at its own: {asked_lazy}");
}

/// Reported in eclipse-zenoh/zenoh-pico#369.
#[test]
fn after_total_packet_loss_a_verdict_closes_the_socket_and_the_next_send_fails() {
    let (mut server, endpoint) = Node::server("server");
    let cable = Proxy::to(&endpoint);
    let mut client = Node::client("client", &cable.endpoint);
    meet(&mut server, &mut client);

    cable.cut();
    let began = client.now;
    follow(
        &mut client,
        s(20),
        |client| settle(&mut [client]),
        |client| !lost(&client.inbox.events).is_empty(),
    );
    let took = client.now - began;
    assert!(took <= PEER_DEADLINE + SECOND_LOOK, "judged after {took:?}");
    assert_eq!(lost(&client.events()), [("server".to_owned(), LostReason::Silence(Silence::NoAnswer))]);
    let sent = client.engine.outbox().send(&channel(), &[b"into nothing"]);
    assert_eq!(sent, Err(SendError::RouteNotConnected(NoRoute::Unavailable)));
    assert_eq!(client.engine.snapshot().intents[0].state, RouteState::Reconnecting);
    wait_until("the socket is closed", || cable.closed() == 1);
}

/// One end still receives everything that the other sends. That end must notice the failure, too: the answers
/// to its own probes are missing. Reported in eclipse-zenoh/zenoh-pico#369.
#[test]
fn when_only_one_direction_fails_both_ends_pass_a_verdict_and_reconnect() {
    for way in [Way::ToListener, Way::ToDialler] {
        let (mut server, endpoint) = Node::server("server");
        let cable = Proxy::to(&endpoint);
        let mut client = Node::client("client", &cable.endpoint);
        meet(&mut server, &mut client);

        cable.cut_one_way(way);
        pass_all(&mut [&mut server, &mut client], s(14), s(1));
        assert_eq!((lost(&server.inbox.events), lost(&client.inbox.events)), (vec![], vec![]), "{way:?}");
        // Two probes arrived in the direction that works, and nothing in the other.
        let heard = [served(&server, "client"), served(&client, "server")];
        assert_eq!(heard, if way == Way::ToListener { [3, 5] } else { [5, 3] }, "{way:?}");
        // The end that cannot be heard judges first. So neither end hears of the other's verdict.
        let ends =
            if way == Way::ToListener { [&mut client, &mut server] } else { [&mut server, &mut client] };
        for end in ends {
            pass_all(&mut [end], s(2), s(1));
        }
        let silence = LostReason::Silence(Silence::NoAnswer);
        assert_eq!(lost(&server.events()), [("client".to_owned(), silence)], "{way:?}");
        assert_eq!(lost(&client.events()), [("server".to_owned(), silence)], "{way:?}");
        until(&mut [&mut server, &mut client], "ready again", |nodes| {
            let _ = nodes[1].pass(ms(1));
            nodes.iter().all(|node| node.ready_peers() == 1)
        });
    }
}

/// Reported in booksbyus/zguide#91.
#[test]
fn two_dead_peers_around_a_live_one_are_judged_in_the_same_turn() {
    let (mut server, endpoint) = Node::server("server");
    let mut nodes = ["p1", "p2", "p3"].map(|name| Node::client(name, &endpoint));
    let [p1, p2, p3] = &mut nodes;
    until(&mut [&mut server, p1, p2, p3], "answers", |nodes| all_served(nodes[0], 3, 3));
    server.events();

    let (alive, began) = (&mut nodes[1], server.now);
    follow(
        &mut server,
        s(20),
        |server| {
            let asked = (server.now - began).as_secs() / CHECK_INTERVAL.as_secs();
            until(&mut [server, alive], "p2 answers", |nodes| served(nodes[0], "p2") >= 3 + asked);
        },
        |server| !lost(&server.inbox.events).is_empty(),
    );
    // `follow` checks after every turn, so both losses come from the same turn.
    let silence = LostReason::Silence(Silence::NoAnswer);
    let mut judged = lost(&server.events());
    judged.sort_by(|one, other| one.0.cmp(&other.0));
    assert_eq!(judged, [("p1".to_owned(), silence), ("p3".to_owned(), silence)]);
    assert_eq!(server.ready_peers(), 1);
}

/// Reported in zeromq/libzmq#1890.
#[test]
fn a_lost_ack_repeats_the_probe_id_and_a_new_connection_has_a_new_id() {
    let mut server = Raw::server("server");
    let mut client = Node::client("client", &server.endpoint);
    server.hello(&mut client);
    server.admit(&mut client);
    let mut asked = Vec::new();
    for _ in 0..3 {
        let before = asked.len();
        until(&mut [&mut client], "a probe", |_| {
            server.poll();
            asked.extend(server.probes());
            asked.len() > before
        });
        for _ in 0..5 {
            let _ = client.pass(s(1));
        }
    }
    let old = asked[0];
    assert_eq!(asked, [old; 3], "an unanswered probe keeps its id");
    // The verdict needs a second look.
    let _ = client.pass(SECOND_LOOK);
    let _ = client.pass(SECOND_LOOK);
    assert_eq!(lost(&client.events()), [("server".to_owned(), LostReason::Silence(Silence::NoAnswer))]);

    let _ = client.pass(ms(300));
    server.hello(&mut client);
    server.admit(&mut client);
    let route = server.route.clone();
    let new = server.wait_for(&mut client, "a probe on the new connection", |seen| {
        seen.command() == PROBE && seen.route == route
    });
    assert_ne!(new.number(), old);
    // An ACK with the old id refreshes nothing. After three such ACKs, the new connection still gets its
    // verdict.
    for _ in 0..3 {
        server.send(&ack(old), &[]);
        for _ in 0..5 {
            let _ = client.pass(CHECK_INTERVAL / 5);
        }
        settle(&mut [&mut client]);
    }
    let _ = client.pass(SECOND_LOOK);
    let _ = client.pass(SECOND_LOOK);
    assert_eq!(lost(&client.events()), [("server".to_owned(), LostReason::Silence(Silence::NoAnswer))]);
}
