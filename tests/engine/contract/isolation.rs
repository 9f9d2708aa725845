//! Contract §10, "Failure isolation and authority", for ClientServer.

use wakeful::{HostState, LostReason, NoRoute, OwnedEvent, RejectReason, SendError, Silence};
use wakeful_testkit::raw::{self, channel_send, head, reject, reply};
use wakeful_testkit::scene::{Scene, name};
use wakeful_testkit::{CHANNEL, channel, s};

/// How peer 0 fails, and the reason that the host gets.
type Failing = (fn(&mut Scene), LostReason);

const FAILINGS: [Failing; 5] = [
    (|scene| scene.follow(s(15)), LostReason::Silence(Silence::NoAnswer)),
    (|scene| scene.raws[0].update(raw::STOPPED), LostReason::Orderly),
    (|scene| scene.raws[0].kill(), LostReason::Transport),
    (|scene| scene.raws[0].send(&head(7, &[]), &[]), LostReason::Protocol),
    (|scene| scene.raws[0].send(&reject(14), &[]), LostReason::Rejected(RejectReason::NotAdmitted)),
];

/// Peer 0 of two fails. Peer 1 answers every probe.
fn one_of_two_fails(mut scene: Scene, (fail, reason): Failing) -> Scene {
    scene.answers[1] = true;
    scene.ack(1, scene.asked(1));
    fail(&mut scene);
    scene.until_lost(1);
    assert_eq!(scene.lost().pop().map(|(_, peer, why)| (peer, why)), Some((name(0), reason)));
    scene.follow(scene.elapsed() + s(32));
    scene
}

/// The failure of one connection leaves the other ready and probed, without a warning.
#[test]
fn one_peers_failure_leaves_the_other_connections_alone() {
    for failing in FAILINGS {
        for scene in Scene::at_either_end(2) {
            let scene = one_of_two_fails(scene, failing);
            assert_eq!(scene.lost().len(), 1, "{:?}", scene.lost());
            assert!(scene.is_ready(1) && !scene.is_ready(0));
            assert_eq!(scene.probes[1].len() as u64, 1 + scene.elapsed().as_secs() / 5);
            assert!(scene.missed().iter().all(|(_, peer, _)| *peer == name(0)));
        }
    }
}

/// No failure of a peer changes the host's state, not even the failure of the last peer.
#[test]
fn one_peers_failure_does_not_change_the_hosts_state() {
    for failing in FAILINGS {
        for scene in Scene::at_either_end(2) {
            let mut scene = one_of_two_fails(scene, failing);
            assert_eq!(scene.node.engine.snapshot().host, HostState::Serving);
            scene.raws[1].kill();
            scene.until_lost(2);
            assert_eq!(scene.node.engine.snapshot().host, HostState::Serving);
        }
    }
}

/// After one peer has failed, a server still receives from its other clients, and a client still calls its
/// other servers.
#[test]
fn the_other_peers_are_served_after_one_has_failed() {
    for failing in FAILINGS {
        let mut scene = one_of_two_fails(Scene::at_server(2), failing);
        scene.raws[1].send(&channel_send(CHANNEL), &[b"on we go"]);
        scene.hear();
        let came = |event: &OwnedEvent| matches!(event, OwnedEvent::Message { peer, .. } if peer.rid().to_string() == name(1));
        assert!(scene.events.iter().any(|(_, event)| came(event)));

        let mut scene = one_of_two_fails(Scene::at_client(2), failing);
        for _ in 0..3 {
            let asked = scene.node.engine.outbox().request(&channel(), &[b"on we go"], s(5)).unwrap();
            let request = scene.raws[1].wait(&mut scene.node, raw::CHANNEL_REQUEST);
            scene.raws[1].send(&reply(request.number(), 0), &[b"so we do"]);
            scene.hear();
            let replied = |event: &OwnedEvent| matches!(event, OwnedEvent::Replied { request, .. } if *request == asked);
            assert!(scene.events.iter().any(|(_, event)| replied(event)));
        }
    }
}

/// A call without a ready peer fails: with `Unavailable` if a peer is known, with `NotFound` if none serves.
#[test]
fn a_failed_call_says_whether_a_peer_is_known() {
    let mut scene = Scene::at_client(1);
    let call = |scene: &mut Scene| scene.node.engine.outbox().send(&channel(), &[b"anyone?"]);
    scene.raws[0].update(raw::DRAINING);
    scene.hear();
    assert!(scene.is_ready(0), "the connection stays, only calls skip the draining server");
    assert_eq!(call(&mut scene), Err(SendError::RouteNotConnected(NoRoute::NotFound)));
    scene.raws[0].update(raw::SERVING);
    scene.hear();
    assert_eq!(call(&mut scene), Ok(()));
    scene.raws[0].kill();
    scene.until_lost(1);
    assert_eq!(call(&mut scene), Err(SendError::RouteNotConnected(NoRoute::Unavailable)));
}
