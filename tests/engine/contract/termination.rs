//! Contract §10, "Reconnect and termination": each request ends once, and a host that stops
//! leaves nothing behind.

use std::collections::HashMap;
use std::time::Duration;

use wakeful::{
    Client, DueReason, Endpoint, HostState, LostReason, OwnedEvent, Registration, RequestId, Unanswered,
};
use wakeful_testkit::mesh::{application, listening, mesh, named};
use wakeful_testkit::peer::{KINDS, Kind, Peer};
use wakeful_testkit::raw::{
    self, ADMIT, APPLICATION, COMPLETION, Raw, RawNode, channel_request, head, host, node_request, reply,
};
use wakeful_testkit::scene::{MeshScene, Scene, name};
use wakeful_testkit::{CHANNEL, Dice, Node, channel, ms, rid, s, token_in, until};

/// Returns how a request ended, as a word that the race counts.
fn ending(event: &OwnedEvent) -> Option<(RequestId, &'static str)> {
    match event {
        OwnedEvent::Replied { request, .. } => Some((*request, "reply")),
        OwnedEvent::Declined { request, .. } => Some((*request, "refusal")),
        OwnedEvent::Unanswered { request, why } => Some((
            *request,
            match why {
                Unanswered::TimedOut => "time-out",
                Unanswered::Cancelled => "cancellation",
                Unanswered::RouteLost => "disconnect",
                Unanswered::Shutdown => "shutdown",
                _ => "something else",
            },
        )),
        _ => None,
    }
}

/// Runs one race. The client sends requests with short time-outs, cancels some, and stops in the end. The
/// server answers late, twice or never, and loses its connections. Returns how many requests ended in each
/// way.
fn race(kind: Kind, seed: u64) -> HashMap<&'static str, usize> {
    let mut dice = Dice(seed);
    let mut scene = Scene::dialler(kind, 1);
    let (mut begun, mut correlations): (Vec<RequestId>, Vec<u64>) = (Vec::new(), Vec::new());
    for _ in 0..60 {
        match dice.roll(16) {
            0..5 => {
                let timeout = ms(dice.roll(1_500));
                begun.extend(scene.raws[0].ask(&mut scene.node, b"?", timeout));
            }
            5..9 => {
                correlations.extend(scene.raws[0].requests());
                if let Some(correlation) = dice.pick(&correlations) {
                    let outcome = if dice.roll(3) == 0 { 6 } else { 0 };
                    scene.raws[0].try_send(&reply(correlation, outcome), &[]);
                }
            }
            9..11 => {
                if let Some(request) = dice.pick(&begun) {
                    scene.node.engine.outbox().cancel(request);
                }
            }
            11..13 => drop(scene.node.pass(ms(dice.roll(400)))),
            13 => scene.hear(),
            14 => drop(scene.node.turn()),
            _ => {
                correlations.extend(scene.raws[0].requests());
                scene.lose(kind == Kind::ClientServer && dice.roll(2) == 0);
                scene.raws[0].accept(&mut scene.node);
            }
        }
    }
    scene.hear();
    correlations.extend(scene.raws[0].requests());
    scene.node.engine.stop(&mut scene.node.inbox);
    scene.raws[0].try_send(&reply(dice.pick(&correlations).unwrap_or(1), 0), &[]);
    scene.follow(scene.elapsed() + s(5));

    let mut ends: HashMap<RequestId, usize> = HashMap::new();
    let mut ways = HashMap::new();
    for (request, way) in scene.events.iter().filter_map(|(_, event)| ending(event)) {
        *ends.entry(request).or_default() += 1;
        *ways.entry(way).or_default() += 1;
    }
    for request in &begun {
        assert_eq!(ends.remove(request), Some(1), "{kind:?}, seed {seed}: {request:?}");
    }
    assert!(ends.is_empty(), "{kind:?}, seed {seed}: a request ended that never began");
    let sent = correlations.len();
    correlations.sort_unstable();
    correlations.dedup();
    assert_eq!(correlations.len(), sent, "{kind:?}, seed {seed}: the server got a request twice");
    ways
}

/// Reply, refusal, time-out, cancellation, disconnect and shutdown race. Each request ends exactly once, and
/// the server gets it at most once. (Reconnect 3)
#[test]
fn each_request_ends_exactly_once_whatever_races() {
    for kind in KINDS {
        let mut ways: HashMap<&str, usize> = HashMap::new();
        for seed in 0..20 {
            for (way, count) in race(kind, seed) {
                *ways.entry(way).or_default() += count;
            }
        }
        for way in ["reply", "refusal", "time-out", "cancellation", "disconnect", "shutdown"] {
            assert!(
                ways.get(way).is_some_and(|count| *count >= 5),
                "each way must end 5 requests or more: {ways:?}"
            );
        }
        assert_eq!(ways.len(), 6, "{ways:?}");
    }
}

// ---- Nothing remains ----

/// Asserts that the engine is stopped and has nothing to do, now and in the next minute.
#[track_caller]
fn nothing_remains(node: &mut Node) {
    node.events();
    let _ = node.pass(s(2));
    assert_eq!(node.events(), [], "a late turn after the stop is no stall");
    assert_eq!(node.engine.next_due(), None);
    for _ in 0..120 {
        let report = node.pass(ms(500));
        assert_eq!((report.next, report.work_left, report.records), (None, false, 0));
        node.engine.wait(Some(Duration::ZERO)).unwrap();
    }
    assert_eq!(node.events(), []);
    let snapshot = node.engine.snapshot();
    assert_eq!(snapshot.host, HostState::Stopped);
    assert_eq!((snapshot.connections.len(), snapshot.unadmitted, snapshot.fenced_open), (0, 0, 0));
    assert_eq!((snapshot.requests, snapshot.replies), (0, 0));
}

/// A client stops with a ready server, a lost one, one that does not answer the hello, and one that does not
/// listen. A request is pending. No probe, retry, handshake or time-out remains. (Reconnect 4)
#[test]
fn a_client_that_stops_leaves_no_timer_behind() {
    let mut raws: Vec<Raw> = (0..3).map(|peer| Raw::server(&name(peer))).collect();
    let nobody: Endpoint = {
        let mut gone = Raw::server("gone");
        gone.kill();
        gone.endpoint.clone()
    };
    let client = Client::new(channel(), rid("client")).server(nobody);
    let client = raws.iter().fold(client, |client, raw| client.server(raw.endpoint.clone()));
    let mut node = Node::new();
    node.engine.connect(client).unwrap();
    for raw in &mut raws[..2] {
        raw.hello(&mut node);
        raw.admit(&mut node);
    }
    raws[2].hello(&mut node);
    raws[1].update(raw::STOPPED);
    until(&mut [&mut node], "one ready, one lost", |nodes| nodes[0].ready_peers() == 1);
    node.engine.outbox().request(&channel(), &[b"?"], s(60)).unwrap();
    assert!(node.engine.next_due().is_some());
    node.engine.stop(&mut node.inbox);
    nothing_remains(&mut node);
}

/// A server stops with a ready client, an admitted one, one that has sent nothing, and one that was judged. A
/// request is unanswered. No timer remains. (Reconnect 4)
#[test]
fn a_server_that_stops_leaves_no_timer_behind() {
    let mut scene = Scene::at_server(1);
    scene.follow(s(15));
    assert!(scene.node.fences(1));
    let endpoint = scene.raws[0].endpoint.clone();
    let ready = Raw::join("ready", &endpoint, &mut scene.node);
    ready.send(&channel_request(1, CHANNEL), &[b"?"]);
    let mut admitted = Raw::client("admitted", &endpoint);
    admitted.send(&head(raw::HELLO, &admitted.admission.bytes()), &[]);
    admitted.wait(&mut scene.node, raw::ADMIT);
    let _silent = Raw::client("silent", &endpoint);
    until(&mut [&mut scene.node], "the request", |nodes| nodes[0].engine.snapshot().replies == 1);
    let due = scene.node.engine.next_due().map(|due| due.reason);
    assert!(matches!(due, Some(DueReason::Watch | DueReason::Descriptors)), "{due:?}");
    scene.node.engine.stop(&mut scene.node.inbox);
    nothing_remains(&mut scene.node);
}

/// The peer gets an update with the state `stopped`. Then the transport closes, so the peer waits for no
/// deadline. (Reconnect 4)
#[test]
fn a_host_that_stops_notifies_its_peers_and_closes() {
    for mut scene in Scene::at_either_end(1) {
        scene.node.engine.stop(&mut scene.node.inbox);
        let told = scene.raws[0].wait(&mut scene.node, raw::UPDATE);
        assert_eq!(told.admission().state, raw::STOPPED);
        let raw = &mut scene.raws[0];
        until(&mut [&mut scene.node], "the transport ends", |_| {
            raw.poll();
            raw.disconnected == 1
        });
    }
}

/// The host first gets the end of each request, then the loss of each peer, and last `Stopped`. It gets no
/// loss of its own node. (Reconnect 4; contract §7)
#[test]
fn pending_requests_end_before_their_connections() {
    for kind in KINDS {
        let mut scene = Scene::dialler(kind, 2);
        let mut requests =
            [0, 1, 0, 1].map(|peer| scene.raws[peer].ask(&mut scene.node, b"?", s(60)).unwrap()).to_vec();
        if kind == Kind::Mesh {
            requests.push(scene.node.outbox().request((&mesh(), &named("work")), &[b"?"], s(60)).unwrap());
        }
        let count = requests.len();
        scene.hear();
        scene.events.clear();
        scene.node.engine.stop(&mut scene.node.inbox);
        scene.hear();
        let events: Vec<&OwnedEvent> = scene.events.iter().map(|(_, event)| event).collect();
        assert_eq!(events.len(), count + 3, "{events:?}");
        for event in &events[..count] {
            assert!(
                requests
                    .iter()
                    .any(|&request| **event == OwnedEvent::Unanswered { request, why: Unanswered::Shutdown })
            );
        }
        assert!(
            events[count..count + 2]
                .iter()
                .all(|event| matches!(event, OwnedEvent::Lost { reason: LostReason::Stopped, .. }))
        );
        assert!(matches!(events[count + 2], OwnedEvent::Stopped { .. }));
    }
}

/// A draining host refuses new clients. It keeps and probes its connections, and answers the requests that it
/// had accepted. (Reconnect 4; contract §7)
#[test]
fn a_draining_host_keeps_its_connections_for_accepted_work() {
    const NOT_SERVING: u32 = 9;
    for (kind, is_listening) in [(Kind::ClientServer, true), (Kind::Mesh, true), (Kind::Mesh, false)] {
        let mut scene = if is_listening { Scene::listener(kind, 1) } else { Scene::dialler(kind, 1) };
        scene.answers = vec![true];
        scene.ack(0, scene.asked(0));
        scene.raws[0].send(&channel_request(7, kind.choose(CHANNEL, "work")), &[b"?"]);
        scene.hear();
        scene.node.engine.drain(None).unwrap();
        let told = scene.raws[0].wait(&mut scene.node, raw::UPDATE);
        assert_eq!(told.admission().state, raw::DRAINING);
        scene.follow(s(31));
        assert!(scene.is_ready(0));
        assert_eq!(scene.probes[0].len(), 7);
        if is_listening {
            let mut late = Peer::greeting(kind, "late", &scene.raws[0].endpoint());
            assert_eq!(late.wait(&mut scene.node, raw::REJECT).reason(), NOT_SERVING);
        }
        let token = token_in(&mut scene.events);
        scene.node.engine.outbox().reply(token.unwrap(), &[b"!"]).unwrap();
        assert_eq!(scene.raws[0].wait(&mut scene.node, raw::REPLY).number(), 7);
    }
}

/// A server relocates with a request that it never answers, and a client with one that is never answered.
/// Each stops at its deadline and leaves nothing behind. (Reconnect 4)
#[test]
fn a_host_that_relocates_leaves_no_timer_behind() {
    for (mut scene, is_server) in Scene::at_either_end(1).into_iter().zip([true, false]) {
        if is_server {
            scene.raws[0].send(&channel_request(7, CHANNEL), &[b"?"]);
        } else {
            scene.node.engine.request(&channel(), &[b"?"], s(60)).unwrap();
        }
        scene.hear();
        let deadline = scene.node.now + s(3);
        scene.node.engine.relocate(deadline).unwrap();
        scene.follow(s(10));
        let stopped = |event: &OwnedEvent| match event {
            OwnedEvent::Stopped { unfinished, .. } => Some(unfinished.replies + unfinished.requests),
            _ => None,
        };
        assert_eq!(scene.events.iter().find_map(|(_, event)| stopped(event)), Some(1));
        nothing_remains(&mut scene.node);
    }
}

/// A node stops in the middle of everything. It has dialled one complete pair and one half-complete pair, and
/// accepted one of each. It also has a fenced peer, and an endpoint where no node listens. Requests are
/// pending in both directions and to itself. No probe, retry, handshake or time-out remains. (Reconnect 4)
#[test]
fn a_node_that_stops_leaves_no_timer_behind() {
    let mut raws: Vec<RawNode> = (0..3).map(|peer| RawNode::listening(&name(peer))).collect();
    let nobody: Endpoint = RawNode::listening("gone").at();
    let options = raws.iter().fold(host("node").peer(nobody), |options, raw| options.peer(raw.at()));
    let (mut node, bound) = Node::join(options);
    let at = application(&bound.unwrap());
    raws[0].admit(&mut node);
    raws[1].hello(&mut node, APPLICATION);
    raws[1].send(APPLICATION, &head(ADMIT, &raws[1].body(APPLICATION)), &[]);
    raws[1].hello(&mut node, COMPLETION);
    raws[2].hello(&mut node, APPLICATION);
    let ready = RawNode::enter("ready", &at, &mut node);
    ready.send(APPLICATION, &node_request(1), &[b"?"]);
    let mut half = RawNode::dialling("half", &at);
    half.open_application(&mut node);
    let mut fenced = RawNode::dialling("fenced", &at);
    fenced.send(APPLICATION, &head(7, &[]), &[]);
    fenced.wait(&mut node, APPLICATION, raw::REJECT);
    let silent = Raw::lane(APPLICATION, &at);
    node.outbox().request((&mesh(), &rid(&name(0))), &[b"?"], s(60)).unwrap();
    node.outbox().request((&mesh(), &rid("node")), &[b"?"], s(60)).unwrap();
    until(&mut [&mut node], "both requests arrive", |nodes| nodes[0].engine.snapshot().replies == 2);
    assert!(node.engine.next_due().is_some());
    node.engine.stop(&mut node.inbox);
    nothing_remains(&mut node);
    drop((raws, ready, half, fenced, silent));
}

/// The peer gets an update with the state `stopped` on the completion lane. Then both lanes close, so the
/// peer waits for no deadline. (Reconnect 4)
#[test]
fn a_node_that_stops_notifies_its_peers_and_closes_both_lanes() {
    for mut scene in MeshScene::either(1) {
        scene.node.engine.stop(&mut scene.node.inbox);
        let (raw, node) = (&mut scene.raws[0], &mut scene.node);
        let told = raw.wait(node, COMPLETION, raw::UPDATE).admission();
        assert_eq!((told.state, told.lane, told.revision), (raw::STOPPED, 2, 2));
        until(&mut [node], "both lanes end", |_| raw.disconnected() == 2);
        assert_eq!(raw.lane(APPLICATION).taken(raw::UPDATE), []);
    }
}

/// Before the completion lane stands, the update with the state `stopped` goes by the application lane. (Reconnect 4)
#[test]
fn a_node_that_ends_during_the_opening_notifies_its_peer_on_the_application_lane() {
    for unregisters in [false, true] {
        let (mut node, at) = Node::listens(host("node"));
        let mut dialler = RawNode::dialling("raw", &at);
        dialler.open_application(&mut node);
        let mut listener = RawNode::listening("raw");
        let (mut other, _) = Node::join(listening("node").peer(listener.at()));
        listener.hello(&mut other, APPLICATION);
        listener.send(APPLICATION, &head(ADMIT, &listener.body(APPLICATION)), &[]);
        listener.hello(&mut other, COMPLETION);
        for (raw, node) in [(&mut dialler, &mut node), (&mut listener, &mut other)] {
            if unregisters {
                node.engine.unregister(&Registration::MeshNode(mesh())).unwrap();
            } else {
                node.engine.stop(&mut node.inbox);
            }
            let told = raw.wait(node, APPLICATION, raw::UPDATE).admission();
            assert_eq!((told.state, told.lane), (raw::STOPPED, 1));
            assert!(!node.events().iter().any(|event| matches!(event, OwnedEvent::Lost { .. })));
        }
    }
}

/// A relocating node stops once its last request is answered, and leaves nothing behind. (Reconnect 4)
#[test]
fn a_node_that_relocates_leaves_no_timer_behind() {
    for mut scene in MeshScene::either(1) {
        scene.node.engine.relocate(scene.node.now + s(30)).unwrap();
        let moved = scene.node.outbox().request((&mesh(), &rid(&name(0))), &[b"?"], s(60)).unwrap();
        let asked = scene.raws[0].wait(&mut scene.node, APPLICATION, raw::NODE_REQUEST);
        scene.raws[0].send(COMPLETION, &reply(asked.number(), 0), &[b"taken over"]);
        scene.until("the reply", |events| {
            let is_its = |event: &OwnedEvent| matches!(event, OwnedEvent::Replied { request, .. } if *request == moved);
            events.iter().any(|(_, event)| is_its(event))
        });
        scene.follow(scene.elapsed() + s(5));
        assert!(scene.events.iter().any(|(_, event)| matches!(event, OwnedEvent::Stopped { .. })));
        nothing_remains(&mut scene.node);
    }
}
