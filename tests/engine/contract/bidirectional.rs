//! Contract §10, "Bidirectional check", for ClientServer and RouteMesh. Most tests run in both, with the engine
//! at either end. [`super::mesh`] has the tests of a pair's two lanes.

use std::time::Duration;

use wakeful::{
    CHECK_INTERVAL, LastFailure, LostReason, NoRoute, OwnedEvent, PEER_DEADLINE, RouteState, SendError,
    Silence,
};
use wakeful_testkit::peer::{KINDS, Kind, Peer};
use wakeful_testkit::raw::{self, Raw, channel_request, channel_send, probe, reply};
use wakeful_testkit::scene::{Scene, judged_at, name};
use wakeful_testkit::{CHANNEL, Config, Node, channel, ms, rid, s, until};

// ---- A probe every 5 s, without application traffic ----

/// The first probe goes out when the connection becomes ready. Another follows every 5 s. (Bidirectional check 1)
#[test]
fn a_probe_goes_out_every_5_s_without_any_traffic() {
    for mut scene in Scene::everywhere(1) {
        scene.answers = vec![true];
        scene.hear();
        let first = scene.asked(0);
        scene.ack(0, first);
        scene.follow(s(31));
        let times: Vec<Duration> = scene.probes[0].iter().map(|(at, _)| *at).collect();
        assert_eq!(times, [0, 5, 10, 15, 20, 25, 30].map(s));
        let mut ids: Vec<u64> = scene.probes[0].iter().map(|(_, id)| *id).collect();
        ids.dedup();
        assert_eq!(ids.len(), 7, "the probe after an ACK has a new id");
        assert!(ids.iter().all(|id| (1..1 << 63).contains(id)), "{ids:?}");
        assert_eq!(scene.lost(), []);
    }
}

/// The probe goes out in the turn at 5.0, 10.0 and 15.0 s. None goes out 10 ms earlier. (Bidirectional check 1)
#[test]
fn a_probe_goes_out_in_the_turn_at_its_grid_point() {
    for mut scene in Scene::everywhere(1) {
        for point in [s(5), s(10), s(15)] {
            let asked = scene.probes[0].len();
            scene.follow(point - ms(10));
            assert_eq!(scene.probes[0].len(), asked, "no probe before {point:?}");
            if point == s(10) {
                scene.ack(0, scene.asked(0));
            }
            let rest = ms(10);
            let _ = scene.node.pass(rest);
            scene.hear();
            assert_eq!(scene.probes[0].len(), asked + 1, "one probe in the turn at {point:?}");
        }
    }
}

/// A connection has one pending id. Until its ACK arrives, the engine sends only this id again.
/// (Bidirectional check 1)
#[test]
fn only_the_pending_id_is_sent_again_before_an_ack() {
    for mut scene in Scene::everywhere(1) {
        scene.follow(s(12));
        let id = scene.asked(0);
        assert_eq!(scene.probes[0], [s(0), s(5), s(10)].map(|at| (at, id)));
        scene.ack(0, id);
        scene.follow(s(21));
        let next = scene.asked(0);
        assert_ne!(next, id, "an acknowledged id is not used again");
        assert_eq!(scene.probes[0][3..], [s(15), s(20)].map(|at| (at, next)));
    }
}

// ---- Only the first matching ACK moves the deadline ----

/// The first ACK with the pending id moves the deadline to 15 s from then. The id may have been sent once,
/// twice or three times. (Bidirectional check 2)
#[test]
fn the_first_matching_ack_moves_the_deadline() {
    for answered_after in [s(3), s(12), ms(14_970)] {
        for mut scene in Scene::everywhere(1) {
            scene.follow(answered_after);
            scene.ack(0, scene.asked(0));
            judged_at(&mut scene, answered_after + s(15));
        }
    }
}

/// A second ACK with the same id changes nothing. (Bidirectional check 2)
#[test]
fn a_duplicate_ack_changes_nothing() {
    for mut scene in Scene::everywhere(1) {
        scene.follow(s(3));
        let id = scene.asked(0);
        scene.ack(0, id);
        scene.follow(s(4));
        scene.ack(0, id);
        judged_at(&mut scene, s(18));
    }
}

/// An ACK with an earlier id changes nothing while a later id is pending. (Bidirectional check 2)
#[test]
fn an_ack_with_a_previous_id_changes_nothing() {
    for mut scene in Scene::everywhere(1) {
        scene.follow(s(3));
        let previous = scene.asked(0);
        scene.ack(0, previous);
        for later in [s(7), s(12), ms(17_970)] {
            scene.follow(later);
            assert_ne!(scene.asked(0), previous);
            scene.ack(0, previous);
        }
        judged_at(&mut scene, s(18));
    }
}

/// An ACK with another connection's id extends neither connection's deadline. (Bidirectional check 2)
#[test]
fn an_ack_from_another_connection_changes_nothing() {
    for mut scene in Scene::everywhere(2) {
        scene.follow(s(7));
        let ids = [scene.asked(0), scene.asked(1)];
        assert_ne!(ids[0], ids[1]);
        scene.ack(1, ids[0]);
        scene.follow(s(8));
        scene.ack(0, ids[1]);
        scene.follow(s(18));
        let silent = LostReason::Silence(Silence::NoAnswer);
        let mut lost = scene.lost();
        lost.sort_by(|one, other| one.1.cmp(&other.1));
        assert_eq!(lost, [(s(15), name(0), silent), (s(15), name(1), silent)]);
    }
}

/// An ACK with an id that was never sent changes nothing. (Bidirectional check 2)
#[test]
fn an_ack_with_an_id_never_sent_changes_nothing() {
    for mut scene in Scene::everywhere(1) {
        scene.follow(s(7));
        let id = scene.asked(0);
        for other in [id + 1, id - 1, 1, (1 << 63) - 1] {
            scene.ack(0, other);
        }
        judged_at(&mut scene, s(15));
    }
}

// ---- Half-open, closed, disconnected ----

/// A half-open connection is lost after 15 s of watched time. The host gets early warnings at 5 and 10 s.
/// (Bidirectional check 3)
#[test]
fn a_half_open_connection_is_lost_at_exactly_15_s() {
    for mut scene in Scene::everywhere(1) {
        scene.follow(ms(14_999));
        assert!(scene.is_ready(0));
        assert_eq!(scene.missed(), [(s(5), name(0), 1), (s(10), name(0), 2)]);
        scene.follow(s(15));
        assert!(!scene.is_ready(0));
        assert_eq!(scene.lost(), [(s(15), name(0), LostReason::Silence(Silence::NoAnswer))]);
        judged_at(&mut scene, s(15));
    }
}

/// A client closes the transport of a half-open connection. A server sends reject 14, and closes the transport or, on
/// libzmq, fences the connection. (Bidirectional check 3; contract §3)
#[test]
fn a_half_open_connection_is_closed_when_it_is_lost() {
    let mut at_client = Scene::at_client(1);
    at_client.follow(s(15));
    let raw = &mut at_client.raws[0];
    until(&mut [&mut at_client.node], "the transport ends", |_| {
        raw.poll();
        raw.disconnected == 1
    });

    let mut at_server = Scene::at_server(1);
    at_server.follow(s(15));
    let told = at_server.raws[0].wait(&mut at_server.node, raw::REJECT);
    assert_eq!(told.reason(), 14);
    assert!(at_server.node.fences(1));
    let raw = &mut at_server.raws[0];
    until(&mut [&mut at_server.node], "the close", |nodes| {
        raw.poll();
        raw.disconnected == usize::from(nodes[0].is_direct())
    });
    at_server.raws[0].kill();
    until(&mut [&mut at_server.node], "the transport ends", |nodes| {
        nodes[0].engine.snapshot().fenced_open == 0
    });
}

/// An orderly close ends the connection at once, with the reason `Orderly`. (Bidirectional check 3)
#[test]
fn an_orderly_close_takes_effect_at_once() {
    for mut scene in Scene::everywhere(1) {
        scene.follow(s(1));
        scene.raws[0].stop(&mut scene.node);
        scene.until_lost(1);
        assert_eq!(scene.lost(), [(s(1), name(0), LostReason::Orderly)]);
        assert!(!scene.is_ready(0));
    }
}

/// A transport loss ends the connection at once, with the reason `Transport`. (Bidirectional check 3)
#[test]
fn a_transport_loss_takes_effect_at_once() {
    for mut scene in Scene::everywhere(1) {
        scene.follow(s(1));
        scene.raws[0].kill();
        scene.until_lost(1);
        assert_eq!(scene.lost(), [(s(1), name(0), LostReason::Transport)]);
        assert!(!scene.is_ready(0));
    }
}

/// After silence, an orderly close and a transport loss, the snapshot shows three different reasons.
/// (Bidirectional check 3; contract §9)
#[test]
fn the_snapshot_shows_why_a_connection_ended() {
    type Ending = (fn(&mut Scene<Peer>), LostReason);
    let endings: [Ending; 3] = [
        (|scene| scene.follow(s(15)), LostReason::Silence(Silence::NoAnswer)),
        (|scene| scene.raws[0].stop(&mut scene.node), LostReason::Orderly),
        (|scene| scene.raws[0].kill(), LostReason::Transport),
    ];
    for (end, reason) in endings {
        for kind in KINDS {
            let mut scene = Scene::dialler(kind, 1);
            assert_eq!(scene.node.engine.snapshot().intents[0].last_failure, None);
            end(&mut scene);
            scene.until_lost(1);
            let snapshot = scene.node.engine.snapshot();
            let intent = &snapshot.intents[0];
            assert_eq!(intent.last_failure, Some(LastFailure::Lost(reason)));
            assert_eq!(intent.state, RouteState::Reconnecting);
            if kind == Kind::Mesh {
                let [node] = &snapshot.meshes[0].nodes[..] else { panic!("{snapshot:?}") };
                assert_eq!((&node.rid, node.is_ready), (&rid(&name(0)), false));
            }
        }
    }
}

/// After the loss of the only peer, a call fails at once with `RouteNotConnected`. (Bidirectional check 3)
#[test]
fn a_call_without_a_ready_peer_fails_at_once() {
    let mut scene = Scene::at_client(1);
    scene.node.send("before");
    scene.follow(s(15));
    let unavailable = Err(SendError::RouteNotConnected(NoRoute::Unavailable));
    assert_eq!(scene.node.engine.outbox().send(&channel(), &[b"after"]), unavailable);
    let request = scene.node.engine.outbox().request(&channel(), &[b"after"], s(1));
    assert_eq!(request.map(drop), unavailable);
}

// ---- Probes reach no handler, and application records are no evidence ----

/// The host gets no event for a probe or an ACK, whatever its id. (Bidirectional check 4)
#[test]
fn probes_and_acks_reach_no_handler() {
    for mut scene in Scene::everywhere(1) {
        scene.events.clear();
        scene.answers = vec![true];
        scene.ack(0, scene.asked(0));
        for second in 1..40 {
            scene.follow(s(second));
            scene.raws[0].send(&probe(second), &[]);
            scene.ack(0, second);
        }
        assert_eq!(scene.events, []);
        assert!(scene.is_ready(0));
    }
}

/// A peer that sends application records but never answers a probe is judged at 15 s. (Bidirectional check 4)
#[test]
fn application_records_do_not_extend_the_deadline() {
    let mut at_server = Scene::at_server(1);
    for tick in 1..150 {
        at_server.raws[0].send(&channel_send(CHANNEL), &[b"still here"]);
        at_server.raws[0].send(&channel_request(tick, CHANNEL), &[b"and you?"]);
        at_server.follow(ms(tick * 100));
    }
    let snapshot = at_server.node.engine.snapshot();
    assert_eq!(snapshot.connections[0].last_received, Some(Duration::ZERO));
    judged_at(&mut at_server, s(15));
    let messages =
        at_server.events.iter().filter(|(_, event)| matches!(event, OwnedEvent::Message { .. })).count();
    let requests =
        at_server.events.iter().filter(|(_, event)| matches!(event, OwnedEvent::Request { .. })).count();
    assert_eq!((messages, requests), (149, 149));

    let mut at_client = Scene::at_client(1);
    for tick in 1..150 {
        at_client.node.engine.outbox().request(&channel(), &[b"well?"], s(60)).unwrap();
        let request = at_client.raws[0].wait(&mut at_client.node, raw::CHANNEL_REQUEST);
        at_client.raws[0].send(&reply(request.number(), 0), &[b"very well"]);
        at_client.follow(ms(tick * 100));
    }
    judged_at(&mut at_client, s(15));
    let replies =
        at_client.events.iter().filter(|(_, event)| matches!(event, OwnedEvent::Replied { .. })).count();
    assert_eq!(replies, 149);
}

/// The peer's own probes and updates do not extend the deadline either. (Bidirectional check 4)
#[test]
fn other_service_records_do_not_extend_the_deadline() {
    for mut scene in Scene::everywhere(1) {
        for second in 1..15 {
            scene.raws[0].send(&probe(second), &[]);
            scene.raws[0].update(raw::SERVING);
            scene.follow(s(second));
        }
        judged_at(&mut scene, s(15));
    }
}

// ---- One lane ----

/// A client and a server use a single physical DEALER-ROUTER connection for everything. (Bidirectional check 5)
#[test]
fn one_physical_connection_carries_everything() {
    let mut scene = Scene::at_client(1);
    scene.node.send("message");
    scene.node.engine.outbox().request(&channel(), &[b"request"], s(5)).unwrap();
    let (raw, node) = (&mut scene.raws[0], &mut scene.node);
    let request = raw.wait(node, raw::CHANNEL_REQUEST);
    let message = raw.wait(node, raw::CHANNEL_SEND);
    raw.send(&reply(request.number(), 0), &[b"reply"]);
    scene.follow(s(6));
    let replied = |event: &OwnedEvent| matches!(event, OwnedEvent::Replied { parts, .. } if parts == &[b"reply".to_vec()]);
    assert!(scene.events.iter().any(|(_, event)| replied(event)));
    assert_eq!(scene.probes[0].len(), 2);
    let raw = &mut scene.raws[0];
    raw.poll();
    assert_eq!((raw.accepted, raw.disconnected), (1, 0));
    assert!([request, message].iter().all(|seen| seen.route == raw.route));
}

/// Probes and ACKs use the same lane as application records, with the bytes that WIRE.md gives.
/// (Bidirectional check 5)
#[test]
fn probes_and_acks_use_the_lane_of_the_application_records() {
    for (mut raw, mut node) in [Raw::ready_client("raw"), Raw::ready_server("raw")] {
        let asked = raw.wait(&mut node, raw::PROBE);
        let id = asked.number();
        assert_eq!(asked.frames, [[&[0x5A, 0x4D, 1, 5, 0][..], &id.to_be_bytes()].concat()]);
        assert_eq!(asked.route, raw.route);
        raw.send(&[0x5A, 0x4D, 1, 5, 0, 1, 2, 3, 4, 5, 6, 7, 8], &[]);
        let answered = raw.wait(&mut node, raw::ACK);
        assert_eq!(answered.frames, [[0x5A, 0x4D, 1, 6, 0, 1, 2, 3, 4, 5, 6, 7, 8]]);
        assert_eq!(answered.route, raw.route);
    }
}

// ---- Fixed times ----

/// The two times are 5 s and 15 s. No setting changes them, at its lower or its upper bound.
/// (Bidirectional check 1; contract §2)
#[test]
fn no_setting_changes_the_check_interval_or_the_peer_deadline() {
    assert_eq!((CHECK_INTERVAL, PEER_DEADLINE), (s(5), s(15)));
    let least = Config {
        share_bytes_max: 4 << 10,
        share_time_max: Duration::from_micros(50),
        receiving_time_max: Duration::from_micros(100),
        queue_frames_max: 2,
        connections_max: 1,
        requests_max: 1,
        replies_max: 1,
        seed: Some(0),
        ..Config::default()
    };
    let most = Config {
        share_bytes_max: 16 << 20,
        share_time_max: ms(10),
        receiving_time_max: ms(100),
        queue_frames_max: 10_000,
        connections_max: 1_000_000,
        requests_max: 1 << 24,
        replies_max: 1 << 24,
        seed: Some(u64::MAX),
        ..Config::default()
    };
    for config in [least, most] {
        let (mut node, endpoint) = Node::server_with(config, "server");
        let raw = Raw::join(&name(0), &endpoint, &mut node);
        let mut scene = Scene::begin(node, vec![raw]);
        judged_at(&mut scene, s(15));
        let times: Vec<Duration> = scene.probes[0].iter().map(|(at, _)| *at).collect();
        assert_eq!(times, [0, 5, 10].map(s));
    }
    let settings = format!("{:?}", Config::default());
    for word in ["interval", "deadline", "probe", "ask", "beacon", "liveness", "watch", "patience"] {
        assert!(!settings.contains(word), "there must be no setting for {word}: {settings}");
    }
}
