//! Requests and messages: each request ends once, and nothing old is sent again.

use std::collections::HashSet;

use wakeful::{Endpoint, LostReason, NoRoute, OwnedEvent, RequestId, SendError, Unanswered};
use wakeful_testkit::mesh::mesh;
use wakeful_testkit::peer::{self, KINDS, Kind, Peer, dialling};
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::raw::{self, COMPLETION, Raw, RawNode, host, reply};
use wakeful_testkit::scene::Scene;
use wakeful_testkit::steps::{reasons, replied};
use wakeful_testkit::{
    Config, Node, Sleeps, channel, is_busy, ms, rid, s, seeded, settle, until, until_lost, wait_until,
};

/// Reported in zeromq/libzmq#1695.
#[test]
fn two_requests_with_swapped_and_repeated_replies_each_get_their_own_reply_once() {
    for kind in KINDS {
        let mut raw = Peer::listening(kind, "raw");
        let mut node = dialling(kind, seeded(), [raw.endpoint()]);
        let _ = node.turn();
        // Before a peer is ready, the call itself fails. So no request can wait and get another request's reply.
        for _ in 0..2 {
            let early = raw.ask(&mut node, b"early", s(5));
            assert_eq!(
                early,
                Err(SendError::RouteNotConnected(kind.choose(NoRoute::Unavailable, NoRoute::NotFound)))
            );
        }
        assert_eq!(node.engine.snapshot().requests, 0);
        raw.hello(&mut node);
        raw.introduce(raw::ADMIT);
        if let Peer::Mesh(raw) = &mut raw {
            raw.hello(&mut node, COMPLETION);
            let early = node.outbox().request((&mesh(), &rid("raw")), &[b"early"], s(5));
            assert!(early.is_err(), "a pair needs both lanes");
            raw.send(COMPLETION, &raw::head(raw::ADMIT, &raw.body(COMPLETION)), &[]);
        }
        raw.sync(&mut node);
        node.events();

        let first = raw.ask(&mut node, b"first", s(5)).unwrap();
        let second = raw.ask(&mut node, b"second", s(5)).unwrap();
        let correlations = [raw.asked(&mut node).number(), raw.asked(&mut node).number()];
        assert_ne!(correlations[0], correlations[1]);
        for _ in 0..2 {
            raw.send(&reply(correlations[1], 0), &[b"to the second"]);
            raw.send(&reply(correlations[0], 0), &[b"to the first"]);
        }
        until(&mut [&mut node], "the repeated replies", |nodes| {
            nodes[0].engine.snapshot().counters.late_replies == 2
        });
        assert_eq!(node.events(), [replied(second, b"to the second"), replied(first, b"to the first")]);
    }
}

/// Reported in zeromq/libzmq#4527.
#[test]
fn a_reply_after_the_time_out_is_counted_and_completes_nothing() {
    for mut scene in
        KINDS.map(|kind| Scene::dialler(kind, 1)).into_iter().chain([Scene::listener(Kind::Mesh, 1)])
    {
        let (mut raw, mut node) = (scene.raws.remove(0), scene.node);
        let slow = raw.ask(&mut node, b"slow", ms(500)).unwrap();
        let correlation = raw.asked(&mut node).number();
        let _ = node.pass(ms(500));
        assert_eq!(node.events(), [OwnedEvent::Unanswered { request: slow, why: Unanswered::TimedOut }]);
        let mut turns = Sleeps::default();
        for late in 1..=100 {
            raw.send(&reply(correlation, 0), &[b"late"]);
            while node.engine.snapshot().counters.late_replies < late {
                wait_until("the late reply", || is_busy(&mut node.engine));
                let _ = turns.watch(|| node.turn());
            }
        }
        turns.assert_seldom();
        assert_eq!((node.events(), node.engine.snapshot().requests), (vec![], 0));

        let next = raw.ask(&mut node, b"next", s(5)).unwrap();
        let correlation = raw.asked(&mut node).number();
        raw.send(&reply(correlation, 0), &[b"in time"]);
        until(&mut [&mut node], "the reply", |nodes| !nodes[0].inbox.events.is_empty());
        assert_eq!(node.events(), [replied(next, b"in time")]);
    }
}

/// Reported in zeromq/libzmq#4167.
#[test]
fn a_verdict_ends_1000_queued_requests_once_each_and_none_is_sent_later() {
    for kind in KINDS {
        const QUEUED: usize = 1_000;
        let mut raw = Peer::listening(kind, "raw");
        let cable = Proxy::to(&raw.endpoint());
        let mut node =
            dialling(kind, Config { queue_frames_max: 2_000, ..seeded() }, [cable.endpoint.clone()]);
        raw.accept(&mut node);
        node.events();

        cable.freeze();
        let mut requests = HashSet::new();
        // The requests are large, so that the transport's own buffers fill, too.
        let stale = b"stale".repeat(4_000);
        while requests.len() < QUEUED {
            requests.insert(raw.ask(&mut node, &stale, s(600)).unwrap());
        }
        for _ in 0..17 {
            let _ = node.pass(s(1));
            settle(&mut [&mut node]);
        }
        let events = node.events();
        assert!(matches!(reasons(&events)[..], [LostReason::Silence(_)]), "{:?}", reasons(&events));
        let ended: Vec<RequestId> = events
            .iter()
            .filter_map(|event| match event {
                OwnedEvent::Unanswered { request, why: Unanswered::RouteLost } => Some(*request),
                _ => None,
            })
            .collect();
        assert_eq!(ended.len(), QUEUED);
        assert_eq!(ended.into_iter().collect::<HashSet<_>>(), requests, "each ended once");
        assert_eq!(node.engine.snapshot().requests, 0);

        // Requests of the lost connection may have passed the cable before it froze.
        raw.requests();
        let _ = node.pass(ms(300));
        raw.accept(&mut node);
        let fresh = raw.ask(&mut node, b"fresh", s(5)).unwrap();
        let came = raw.asked(&mut node);
        assert_eq!(came.frames[1], b"fresh");
        raw.send(&reply(came.number(), 0), &[b"done"]);
        until(&mut [&mut node], "the reply", |nodes| {
            nodes[0].inbox.events.contains(&replied(fresh, b"done"))
        });
        raw.sync(&mut node);
        assert_eq!(raw.requests().len(), 0, "no stale request arrives");
    }
}

/// Freezes the cable, fills the queue with `call`, then kills the peer. Returns the first error other than
/// `WouldBlock`.
fn full_then_gone(
    node: &mut Node,
    cable: &Proxy,
    call: &mut dyn FnMut(&mut Node) -> Result<(), SendError>,
) -> SendError {
    cable.freeze();
    let [mut calls, mut refusals, mut turns] = [(); 3].map(|()| Sleeps::default());
    let mut fill = |node: &mut Node| {
        while calls.watch(|| call(node)).is_ok() {}
        std::iter::repeat_with(|| refusals.watch(|| call(node))).find_map(Result::err).unwrap()
    };
    for _ in 0..100 {
        assert_eq!(fill(node), SendError::WouldBlock);
        let _ = turns.watch(|| node.pass(ms(10)));
    }
    cable.tear();
    let mut gone = SendError::WouldBlock;
    wait_until("the node notices the loss", || {
        let _ = turns.watch(|| node.turn());
        gone = fill(node);
        gone != SendError::WouldBlock
    });
    until_lost(&mut [node]);
    [calls, refusals, turns].iter().for_each(Sleeps::assert_seldom);
    gone
}

/// The public report had one peer with a full queue. So has this test.
/// Reported in zeromq/libzmq#4665, #2831.
#[test]
fn a_send_to_a_killed_peer_with_a_full_queue_returns_at_once() {
    for kind in KINDS {
        let mut raw = Peer::listening(kind, "raw");
        let cable = Proxy::to(&raw.endpoint());
        let mut node = dialling(kind, seeded(), [cable.endpoint.clone()]);
        raw.accept(&mut node);
        let large = vec![7; 20_000];
        let gone = full_then_gone(&mut node, &cable, &mut |node| match kind {
            Kind::ClientServer => node.outbox().send(&channel(), &[&large]),
            Kind::Mesh => node.outbox().send((&mesh(), &rid("raw")), &[&large]),
        });
        assert!(matches!(gone, SendError::RouteNotConnected(_)), "{gone:?}");
    }
}

/// The public report had one peer with a full queue. So has this test.
/// Reported in zeromq/libzmq#4665, #2831.
#[test]
fn a_reply_to_a_killed_peer_with_a_full_queue_returns_at_once() {
    for kind in KINDS {
        let (mut node, raw, cable) = replies_by_a_cable(kind);
        node.events();
        for correlation in 1..=2_000 {
            raw.request(correlation);
        }
        until(&mut [&mut node], "the requests", |nodes| nodes[0].inbox.events.len() == 2_000);
        let mut tokens = node.events().into_iter().filter_map(|event| match event {
            OwnedEvent::Request { token, .. } => Some(token),
            _ => None,
        });
        let large = vec![7; 20_000];
        // A reply that fails returns its token, so the next call uses the same token again.
        let mut token = tokens.next();
        let gone = full_then_gone(&mut node, &cable, &mut |node| {
            match node.outbox().reply(token.take().unwrap(), &[&large]) {
                Ok(()) => token = tokens.next(),
                Err(refused) => {
                    token = Some(refused.token);
                    return Err(refused.error);
                }
            }
            Ok(())
        });
        assert!(matches!(gone, SendError::RouteNotConnected(_) | SendError::RequestGone), "{gone:?}");
    }
}

/// Creates a listening node and a ready peer. The node's replies pass through the proxy.
fn replies_by_a_cable(kind: Kind) -> (Node, Peer, Proxy) {
    if kind == Kind::ClientServer {
        let (mut node, at) = peer::listening(kind, seeded());
        let cable = Proxy::to(&at);
        let raw = Peer::join(kind, "raw", &cable.endpoint, &mut node);
        return (node, raw, cable);
    }
    let (mut node, bound) = Node::join(host("node"));
    let bound = bound.unwrap();
    let completion = Proxy::to(&Endpoint::try_from(&bound.completion).unwrap());
    let mut raw = RawNode::dialling("raw", &Endpoint::try_from(&bound.application).unwrap());
    raw.open_application(&mut node);
    raw.lanes[COMPLETION] = Some(Raw::lane(COMPLETION, &completion.endpoint));
    raw.open_completion();
    raw.wait(&mut node, COMPLETION, raw::ADMIT);
    raw.sync(&mut node);
    (node, Peer::Mesh(raw), completion)
}
