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

/// The failure of one connection leaves the other ready and probed, without a warning. A server still receives from
/// its other clients, and a client still calls its other servers. No failure of a peer changes the host's state, not
/// even the failure of the last peer. (Failure isolation 1)
#[test]
fn one_peers_failure_leaves_the_other_connections_alone() {
    for failing in FAILINGS {
        let mut scenes = Scene::at_either_end(2).map(|scene| one_of_two_fails(scene, failing));
        for scene in &scenes {
            assert_eq!(scene.lost().len(), 1, "{:?}", scene.lost());
            assert!(scene.is_ready(1) && !scene.is_ready(0));
            assert_eq!(scene.probes[1].len() as u64, 1 + scene.elapsed().as_secs() / 5);
            assert!(scene.missed().iter().all(|(_, peer, _)| *peer == name(0)));
        }

        let [server, client] = &mut scenes;
        server.raws[1].send(&channel_send(CHANNEL), &[b"on we go"]);
        server.hear();
        let came = |event: &OwnedEvent| matches!(event, OwnedEvent::Message { peer, .. } if peer.rid().to_string() == name(1));
        assert!(server.events.iter().any(|(_, event)| came(event)));
        for _ in 0..3 {
            let asked = client.node.engine.outbox().request(&channel(), &[b"on we go"], s(5)).unwrap();
            let request = client.raws[1].wait(&mut client.node, raw::CHANNEL_REQUEST);
            client.raws[1].send(&reply(request.number(), 0), &[b"so we do"]);
            client.hear();
            let replied = |event: &OwnedEvent| matches!(event, OwnedEvent::Replied { request, .. } if *request == asked);
            assert!(client.events.iter().any(|(_, event)| replied(event)));
        }

        for mut scene in scenes {
            assert_eq!(scene.node.engine.snapshot().host, HostState::Serving);
            scene.raws[1].kill();
            scene.until_lost(2);
            assert_eq!(scene.node.engine.snapshot().host, HostState::Serving);
        }
    }
}

/// A call without a ready peer fails: with `Unavailable` if a peer is known, with `NotFound` if none serves.
/// (Failure isolation 1; contract §5)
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
