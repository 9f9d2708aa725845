//! Contract §10, "Bidirectional check" and "Failure isolation", for RouteMesh. Most tests run twice: with the
//! engine's node as the listener, and as the dialler. The peers are raw ROUTER lanes.

use wakeful::{Failure, HostState, LostReason, NoRoute, OwnedEvent, RejectReason, SendError, Silence};
use wakeful_testkit::mesh::{mesh, named, plain, weight};
use wakeful_testkit::raw::{
    self, ADMIT, APPLICATION, Admission, COMPLETION, RawNode, Seen, UPDATE, ack, channel_request,
    channel_send, head, host, node_request, node_send, probe, reject, reply,
};
use wakeful_testkit::scene::{MeshScene, judged_at, name};
use wakeful_testkit::{Node, rid, s, until};

fn send(scene: &mut MeshScene, peer: usize) -> Result<(), SendError> {
    scene.node.outbox().send((&mesh(), &rid(&name(peer))), &[b"anyone?"])
}

// ---- Half-open, closed, disconnected ----

/// A dialler closes both lanes of a half-open pair. A listener sends reject 14 and does the same. On libzmq it
/// fences both lanes, and drops later records. (Bidirectional check 3; contract §3)
#[test]
fn a_half_open_pair_is_closed_on_both_lanes_when_it_is_lost() {
    let mut dialling = MeshScene::dialling(1);
    dialling.follow(s(15));
    until(&mut [&mut dialling.node], "both lanes end", |_| dialling.raws[0].disconnected() == 2);

    let mut listening = MeshScene::listening(1);
    listening.follow(s(15));
    let (raw, node) = (&mut listening.raws[0], &mut listening.node);
    assert_eq!(raw.wait(node, APPLICATION, raw::REJECT).reason(), 14);
    assert!(node.fences(2));
    if node.is_direct() {
        return until(&mut [node], "both lanes end", |_| raw.disconnected() == 2);
    }
    let before = node.engine.snapshot().counters;
    raw.send(APPLICATION, &node_send(), &[b"a ghost"]);
    raw.send(COMPLETION, &reply(1, 0), &[]);
    until(&mut [node], "both dropped", |nodes| {
        nodes[0].engine.snapshot().counters.unadmitted == before.unadmitted + 2
    });
    raw.kill();
    until(&mut [node], "both lanes end", |nodes| nodes[0].engine.snapshot().fenced_open == 0);
    let told = |event: &OwnedEvent| matches!(event, OwnedEvent::Message { .. });
    assert!(!node.events().iter().any(told));
}

/// An orderly close during the opening ends the pair at once, too. Until the completion lane stands, the
/// update that announces the close comes on the application lane. A listening host gets `Lost` only if it got
/// `Admitted`. A dialling host gets `Failed`. (Bidirectional check 3)
#[test]
fn an_orderly_close_before_a_pair_is_ready_takes_effect_at_once() {
    for is_whole in [false, true] {
        let (mut node, at) = Node::listens(host("node"));
        let mut raw = RawNode::dialling("raw", &at);
        raw.open_application(&mut node);
        if is_whole {
            raw.open_completion();
            raw.wait(&mut node, COMPLETION, ADMIT);
            assert!(matches!(&node.events()[..], [OwnedEvent::Admitted { .. }]));
            raw.stop(&mut node);
        } else {
            let stopped = Admission { state: raw::STOPPED, revision: 2, ..raw.admission.clone() };
            raw.send(APPLICATION, &head(UPDATE, &stopped.bytes()), &[]);
        }
        until(&mut [&mut node], "the pair ends", |nodes| {
            let now = nodes[0].engine.snapshot();
            (now.connections.len(), now.unadmitted) == (0, 0)
        });
        let told = node.events();
        match &told[..] {
            [] => assert!(!is_whole),
            [OwnedEvent::Lost { reason: LostReason::Orderly, .. }] => assert!(is_whole),
            _ => panic!("{told:?}"),
        }
    }
    let mut raw = RawNode::listening("raw");
    let (mut node, _) = Node::join(plain("node").peer(raw.at()));
    raw.hello(&mut node, APPLICATION);
    raw.send(APPLICATION, &head(ADMIT, &raw.body(APPLICATION)), &[]);
    raw.hello(&mut node, COMPLETION);
    let stopped = Admission { state: raw::STOPPED, revision: 2, ..raw.admission.clone() };
    raw.send(APPLICATION, &head(UPDATE, &stopped.bytes()), &[]);
    until(&mut [&mut node], "both lanes end", |_| raw.disconnected() == 2);
    let told = node.events();
    assert!(matches!(&told[..], [OwnedEvent::Failed { failure: Failure::Unreachable, .. }]), "{told:?}");
}

/// The host gets all earlier records of both lanes first, and the end of the pair last.
/// (Bidirectional check 3; contract §6)
#[test]
fn records_sent_before_a_nodes_orderly_close_are_delivered_first() {
    for mut scene in MeshScene::either(1) {
        let request = scene.node.outbox().request((&mesh(), &rid(&name(0))), &[b"?"], s(60)).unwrap();
        let asked = scene.raws[0].wait(&mut scene.node, APPLICATION, raw::NODE_REQUEST);
        scene.events.clear();
        let raw = &mut scene.raws[0];
        (0..200).for_each(|_| raw.send(APPLICATION, &node_send(), &[b"last words"]));
        raw.send(COMPLETION, &reply(asked.number(), 0), &[b"!"]);
        raw.stop(&mut scene.node);
        scene.until_lost(1);
        let events: Vec<&OwnedEvent> = scene.events.iter().map(|(_, event)| event).collect();
        let messages = events.iter().filter(|event| matches!(event, OwnedEvent::Message { .. })).count();
        assert_eq!((events.len(), messages), (202, 200));
        let replied = OwnedEvent::Replied { request, parts: vec![b"!".to_vec()] };
        assert!(events[..201].contains(&&replied) && matches!(events[201], OwnedEvent::Lost { .. }));
    }
}

/// The transport loss of either lane ends the pair at once. The host gets one event. (Bidirectional check 3)
#[test]
fn the_loss_of_either_lane_ends_the_pair_at_once() {
    for leg in [APPLICATION, COMPLETION] {
        for mut scene in MeshScene::either(1) {
            scene.follow(s(1));
            scene.raws[0].lane(leg).kill();
            scene.until_lost(1);
            assert_eq!(scene.lost(), [(s(1), name(0), LostReason::Transport)]);
            assert!(!scene.is_ready(0));
            // The other lane ends too: a dialler closes it, a listener fences it.
            let other = scene.raws[0].lane(1 - leg);
            until(&mut [&mut scene.node], "the other lane ends", |nodes| {
                other.poll();
                other.disconnected == 1 || nodes[0].engine.snapshot().fenced_open == 1
            });
            scene.follow(s(20));
            assert_eq!(scene.lost().len(), 1);
        }
    }
}

/// A call to a lost node fails at once. A listener no longer knows the node: `NotFound`. A dialler still has
/// an intent for it: `Unavailable`. (Bidirectional check 3)
#[test]
fn a_call_to_a_lost_node_fails_at_once() {
    for (mut scene, why) in MeshScene::either(1).into_iter().zip([NoRoute::NotFound, NoRoute::Unavailable]) {
        assert_eq!(send(&mut scene, 0), Ok(()));
        scene.follow(s(15));
        let refused = Err(SendError::RouteNotConnected(why));
        assert_eq!(send(&mut scene, 0), refused);
        let request = scene.node.outbox().request((&mesh(), &rid(&name(0))), &[b"after"], s(1));
        assert_eq!(request.map(drop), refused);
        assert_eq!(scene.node.engine.snapshot().requests, 0);
    }
}

// ---- Other records are no evidence ----

/// No other record of a node extends its deadline: no message, request or reply, no probe of its own, and no
/// update. (Bidirectional check 4)
#[test]
fn only_an_ack_extends_the_deadline_of_a_pair() {
    for mut scene in MeshScene::either(1) {
        for second in 1..15 {
            let to = rid(&name(0));
            scene.node.outbox().request((&mesh(), &to), &[b"well?"], s(60)).unwrap();
            let raw = &mut scene.raws[0];
            let asked = raw.wait(&mut scene.node, APPLICATION, raw::NODE_REQUEST);
            raw.send(COMPLETION, &reply(asked.number(), 0), &[b"very well"]);
            raw.update(raw::SERVING);
            for record in
                [node_send(), channel_send("work"), node_request(second), channel_request(second, "work")]
            {
                raw.send(APPLICATION, &record, &[b"still here"]);
            }
            raw.send(APPLICATION, &probe(second), &[]);
            raw.sync_completion(&mut scene.node);
            scene.follow(s(second));
        }
        judged_at(&mut scene, s(15));
        let count = |is: fn(&OwnedEvent) -> bool| scene.events.iter().filter(|(_, event)| is(event)).count();
        assert_eq!(count(|event| matches!(event, OwnedEvent::Message { .. })), 28);
        assert_eq!(count(|event| matches!(event, OwnedEvent::Request { .. })), 28);
        assert_eq!(count(|event| matches!(event, OwnedEvent::Replied { .. })), 14);
    }
}

// ---- Two lanes ----

/// A pair has two physical ROUTER-ROUTER connections. Messages, requests, probes and ACKs use the application
/// lane. Replies and updates use the completion lane. (Bidirectional check 5)
#[test]
fn a_pair_has_two_physical_lanes_for_different_records() {
    for mut scene in MeshScene::either(1) {
        scene.answers = vec![true];
        scene.ack(0, scene.asked(0));
        send(&mut scene, 0).unwrap();
        scene.node.outbox().request((&mesh(), &rid(&name(0))), &[b"?"], s(60)).unwrap();
        let raw = &mut scene.raws[0];
        raw.send(APPLICATION, &channel_request(7, "nowhere"), &[b"?"]);
        raw.sync(&mut scene.node);
        scene.node.outbox().set_weight(&named("work"), weight(7));
        raw.sync_completion(&mut scene.node);
        raw.poll();
        let mut came = [APPLICATION, COMPLETION].map(|leg| {
            let seen: Vec<Seen> = std::mem::take(&mut raw.lane(leg).seen);
            assert!(seen.iter().all(|seen| seen.route == raw.lane(leg).route), "one connection a lane");
            let mut commands: Vec<u8> = seen.iter().map(Seen::command).collect();
            commands.sort_unstable();
            commands
        });
        came[0].retain(|command| *command != raw::PROBE && *command != raw::ACK);
        assert_eq!(came, [[raw::NODE_SEND, raw::NODE_REQUEST], [raw::UPDATE, raw::REPLY]]);
        let accepted = raw.lanes.iter().flatten().map(|lane| lane.accepted).collect::<Vec<_>>();
        assert!(accepted == [1, 1] || accepted == [0, 0], "{accepted:?}");
    }
}

/// Probes and ACKs travel on the application lane, with the bytes that WIRE.md gives. (Bidirectional check 5)
#[test]
fn probes_and_acks_of_a_mesh_use_the_application_lane() {
    for mut scene in MeshScene::either(1) {
        scene.follow(s(5));
        let (raw, node) = (&mut scene.raws[0], &mut scene.node);
        let asked = scene.probes[0][1].1;
        let _ = node.pass(s(5));
        let seen = raw.wait(node, APPLICATION, raw::PROBE);
        assert_eq!(seen.frames, [[&[0x5A, 0x4D, 1, 5, 0][..], &asked.to_be_bytes()].concat()]);
        raw.send(APPLICATION, &[0x5A, 0x4D, 1, 5, 0, 1, 2, 3, 4, 5, 6, 7, 8], &[]);
        let answered = raw.wait_for(node, APPLICATION, "the ACK", |seen| seen.command() == raw::ACK);
        assert_eq!(answered.frames, [[0x5A, 0x4D, 1, 6, 0, 1, 2, 3, 4, 5, 6, 7, 8]]);
        raw.sync_completion(node);
        let (completion, late) = (raw.lane(COMPLETION), [raw::PROBE, raw::ACK]);
        assert!(late.into_iter().all(|command| completion.taken(command).is_empty()));
    }
}

/// A probe or an ACK on the completion lane ends the pair as a protocol error. Such a record is no evidence.
/// (Bidirectional check 5)
#[test]
fn a_probe_or_ack_on_the_completion_lane_is_a_protocol_error() {
    for record in [probe, ack] {
        for mut scene in MeshScene::either(1) {
            let id = scene.asked(0);
            scene.raws[0].send(COMPLETION, &record(id), &[]);
            scene.until_lost(1);
            assert_eq!(scene.lost(), [(s(0), name(0), LostReason::Protocol)]);
        }
    }
}

// ---- Failure isolation ----

/// How node 0 fails, and the reason that the host gets.
type Failing = (fn(&mut MeshScene), LostReason);

const FAILINGS: [Failing; 8] = [
    (|scene| scene.follow(s(15)), LostReason::Silence(Silence::NoAnswer)),
    (|scene| scene.raws[0].stop(&mut scene.node), LostReason::Orderly),
    (|scene| scene.raws[0].kill(), LostReason::Transport),
    (|scene| scene.raws[0].lane(COMPLETION).kill(), LostReason::Transport),
    (|scene| scene.raws[0].send(APPLICATION, &head(7, &[]), &[]), LostReason::Protocol),
    (|scene| scene.raws[0].send(COMPLETION, &head(7, &[]), &[]), LostReason::Protocol),
    (
        |scene| scene.raws[0].send(APPLICATION, &reject(14), &[]),
        LostReason::Rejected(RejectReason::NotAdmitted),
    ),
    (
        |scene| scene.raws[0].send(COMPLETION, &reject(14), &[]),
        LostReason::Rejected(RejectReason::NotAdmitted),
    ),
];

/// The failure of one pair leaves the other pair ready, probed and served, without a warning. The host's
/// state does not change. (Failure isolation 1)
#[test]
#[ignore = "takes long in real time"]
fn one_nodes_failure_leaves_the_other_pairs_and_the_host_alone() {
    for (fail, reason) in FAILINGS {
        for mut scene in MeshScene::either(2) {
            scene.answers[1] = true;
            scene.ack(1, scene.asked(1));
            fail(&mut scene);
            scene.until_lost(1);
            assert_eq!(scene.lost().pop().map(|(_, peer, why)| (peer, why)), Some((name(0), reason)));
            scene.follow(scene.elapsed() + s(32));
            assert_eq!(scene.lost().len(), 1, "{:?}", scene.lost());
            assert!(scene.is_ready(1) && !scene.is_ready(0));
            assert_eq!(scene.probes[1].len() as u64, 1 + scene.elapsed().as_secs() / 5);
            assert!(scene.missed().iter().all(|(_, peer, _)| *peer == name(0)));
            assert_eq!(scene.node.engine.snapshot().host, HostState::Serving);
            let asked = scene.node.outbox().request((&mesh(), &rid(&name(1))), &[b"on we go"], s(5)).unwrap();
            let raw = &mut scene.raws[1];
            let request = raw.wait(&mut scene.node, APPLICATION, raw::NODE_REQUEST);
            raw.send(COMPLETION, &reply(request.number(), 0), &[b"so we do"]);
            raw.sync_completion(&mut scene.node);
            scene.hear();
            let replied = OwnedEvent::Replied { request: asked, parts: vec![b"so we do".to_vec()] };
            assert!(scene.events.iter().any(|(_, event)| *event == replied));
        }
    }
}

/// A channel call without a ready member fails: with `Unavailable` if a member is known, with `NotFound` if
/// none serves. (Failure isolation 1; contract §5)
#[test]
fn a_failed_channel_call_in_a_mesh_says_whether_a_member_is_known() {
    let mut raw = RawNode::listening("raw");
    raw.admission.channels = vec![("play".into(), 10)];
    let (mut node, _) = Node::join(plain("node").peer(raw.at()));
    let call = |node: &mut Node| node.outbox().send((&mesh(), &named("play")), &[b"anyone?"]);
    assert_eq!(call(&mut node), Err(SendError::RouteNotConnected(NoRoute::NotFound)));
    raw.admit(&mut node);
    assert_eq!(call(&mut node), Ok(()));
    for (state, weight) in [(raw::DRAINING, 10), (raw::SERVING, 0)] {
        raw.admission.channels[0].1 = weight;
        raw.update(state);
        raw.sync_completion(&mut node);
        assert_eq!(node.ready_peers(), 1, "the connection stays, only calls skip the node");
        assert_eq!(call(&mut node), Err(SendError::RouteNotConnected(NoRoute::NotFound)));
    }
    raw.admission.channels[0].1 = 10;
    raw.update(raw::SERVING);
    raw.sync_completion(&mut node);
    assert_eq!(call(&mut node), Ok(()));
    raw.kill();
    until(&mut [&mut node], "the pair ends", |nodes| nodes[0].ready_peers() == 0);
    assert_eq!(call(&mut node), Err(SendError::RouteNotConnected(NoRoute::Unavailable)));
}
