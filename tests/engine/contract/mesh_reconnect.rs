//! Contract §10, "Reconnect and termination", for RouteMesh: a new pair repeats the whole opening and takes over
//! nothing from the old one. Some pairs are not required at all. The tests of termination are in
//! [`super::mesh_termination`].

use wakeful::{
    Dialler, Endpoint, Failure, LostReason, NoRoute, NodeDescriptor, NodeEndpoint, ObjectRole, OwnedEvent,
    RejectReason, RouteState, SecurityId, SendError, Silence, Unanswered,
};
use wakeful_testkit::mesh::{listening, mesh, named, plain, weight};
use wakeful_testkit::raw::{
    self, ADMIT, Admission, HELLO, ack, channel_request, channel_send, head, probe, reject, reply,
};
use wakeful_testkit::raw_mesh::{APPLICATION, COMPLETION, RawLane, RawNode, host, node_request, node_send};
use wakeful_testkit::{Node, generation, ms, rid, s, settle, token_in, until};

use super::scene::{MeshScene, name};

/// Breaks a pair that the engine has dialled, by a protocol error.
pub fn lose(scene: &mut MeshScene) {
    let ends = scene.lost().len();
    scene.raws[0].send(APPLICATION, &head(7, &[]), &[]);
    scene.until_lost(ends + 1);
}

/// Lets the retry wait pass and waits for the hello of the next application lane.
pub fn next_hello(scene: &mut MeshScene) -> Admission {
    scene.follow(scene.elapsed() + s(1));
    scene.raws[0].hello(&mut scene.node, APPLICATION)
}

fn send(scene: &mut MeshScene) -> Result<(), SendError> {
    scene.node.outbox().send((&mesh(), &rid(&name(0))), &[b"anyone?"])
}

/// Begins another pair of peer 0, by a hello on a new application lane.
fn second_hello(scene: &mut MeshScene) -> RawNode {
    let raw = RawNode::dialling(&name(0), &scene.raws[0].lane(APPLICATION).endpoint.clone());
    raw.send(APPLICATION, &head(HELLO, &raw.body(APPLICATION)), &[]);
    raw
}

// ---- The new pair repeats the whole opening ----

/// A node that lost a pair opens two new physical connections. It sends a complete hello on each, with a new
/// pair number.
#[test]
fn a_lost_pair_redoes_both_handshakes_on_new_lanes() {
    let mut scene = MeshScene::dialling(1);
    for again in 1..=3 {
        let old = scene.raws[0].admission.pair;
        let routes = [APPLICATION, COMPLETION].map(|leg| scene.raws[0].lane(leg).route.clone());
        lose(&mut scene);
        let first = next_hello(&mut scene);
        assert_eq!((first.rid.as_str(), first.lane, first.channels.len()), ("node", 1, 1));
        assert_ne!(first.pair, old, "each attempt has a new pair number");
        let (raw, node) = (&mut scene.raws[0], &mut scene.node);
        raw.send(APPLICATION, &head(ADMIT, &raw.body(APPLICATION)), &[]);
        let second = raw.hello(node, COMPLETION);
        assert_eq!(second, Admission { lane: 2, ..first });
        assert_eq!(node.ready_peers(), 0, "a pair needs both lanes");
        raw.send(COMPLETION, &head(ADMIT, &raw.body(COMPLETION)), &[]);
        raw.sync(node);
        assert!(scene.is_ready(0));
        for (leg, route) in [APPLICATION, COMPLETION].into_iter().zip(routes) {
            let lane = scene.raws[0].lane(leg);
            lane.poll();
            assert_ne!(lane.route, route);
            assert_eq!((lane.accepted, lane.disconnected), (1 + again, again));
        }
    }
}

/// The dialler verifies its peer again, by the descriptor. It refuses another RID, generation, security
/// identity or mesh, and then accepts the right node.
#[test]
fn a_reconnect_of_a_pair_redoes_the_verification_of_identity() {
    type Change = (fn(&mut Admission), RejectReason);
    let changes: [Change; 5] = [
        (|admission| admission.rid = "someone-else".to_owned(), RejectReason::IdentityMismatch),
        (|admission| admission.generation = 4, RejectReason::LifecycleGenerationStale),
        (|admission| admission.generation = 6, RejectReason::LifecycleGenerationStale),
        (|admission| admission.security = "mallory".to_owned(), RejectReason::SecurityIdentityMismatch),
        (|admission| admission.name = "hall".to_owned(), RejectReason::TopologyMismatch),
    ];
    let mut raw = RawNode::listening(&name(0));
    raw.admission.generation = 5;
    raw.admission.security = "alice".to_owned();
    let (mut node, _) = Node::join(host("node"));
    let (endpoint, security) = (Some(raw.at()), SecurityId::new("alice").unwrap());
    let (role, serves) = (ObjectRole::None, Vec::new());
    let described =
        NodeDescriptor { rid: rid(&name(0)), generation: generation(5), security, role, serves, endpoint };
    node.outbox().set_descriptors(&mesh(), &[described]).unwrap();
    raw.admit(&mut node);
    let mut scene = MeshScene::begin(node, vec![raw]);
    for (change, reason) in changes {
        lose(&mut scene);
        next_hello(&mut scene);
        let right = scene.raws[0].admission.clone();
        change(&mut scene.raws[0].admission);
        scene.events.clear();
        scene.raws[0].send(APPLICATION, &head(ADMIT, &scene.raws[0].body(APPLICATION)), &[]);
        scene.until("the dialler refuses the node", |events| {
            events.iter().any(|(_, event)| matches!(event, OwnedEvent::Failed { .. }))
        });
        let [(_, OwnedEvent::Failed { failure, .. })] = &scene.events[..] else {
            panic!("{:?}", scene.events)
        };
        assert_eq!(*failure, Failure::Unexpected(reason));
        assert!(!scene.is_ready(0));

        scene.raws[0].admission = right;
        scene.follow(scene.elapsed() + s(1));
        scene.raws[0].admit(&mut scene.node);
        assert!(scene.is_ready(0));
    }
}

/// The listener verifies a returning node, too, although the same node was ready before.
#[test]
fn a_node_that_comes_back_is_verified_by_the_listener() {
    type Change = (fn(&mut Admission), u32);
    let changes: [Change; 4] = [
        (|hello| hello.name = "hall".to_owned(), 2),
        (|hello| hello.rid = "node".to_owned(), 3),
        (|hello| hello.security = "mallory".to_owned(), 4),
        (|hello| hello.generation = 2, 6),
    ];
    let mut scene = MeshScene::listening(1);
    let at = scene.raws[0].lane(APPLICATION).endpoint.clone();
    let (security, role, serves) = (SecurityId::default(), ObjectRole::None, Vec::new());
    let described = NodeDescriptor {
        rid: rid(&name(0)),
        generation: generation(1),
        security,
        role,
        serves,
        endpoint: None,
    };
    scene.node.outbox().set_descriptors(&mesh(), &[described]).unwrap();
    scene.raws[0].kill();
    scene.until_lost(1);
    for (change, reason) in changes {
        let mut raw = RawNode::dialling(&name(0), &at);
        change(&mut raw.admission);
        raw.send(APPLICATION, &head(HELLO, &raw.body(APPLICATION)), &[]);
        assert_eq!(raw.wait(&mut scene.node, APPLICATION, raw::REJECT).reason(), reason);
    }
    scene.raws[0] = RawNode::enter(&name(0), &at, &mut scene.node);
    assert!(scene.is_ready(0));
}

// ---- The new pair takes over nothing ----

/// After a loss there is no ready peer, and calls fail at once, until both lanes of the new pair are
/// admitted.
#[test]
fn the_ready_state_does_not_pass_to_the_next_pair() {
    let mut scene = MeshScene::dialling(1);
    lose(&mut scene);
    next_hello(&mut scene);
    assert_eq!(scene.node.engine.snapshot().intents[0].state, RouteState::Reconnecting);
    assert_eq!(send(&mut scene), Err(SendError::RouteNotConnected(NoRoute::Unavailable)));
    let (raw, node) = (&mut scene.raws[0], &mut scene.node);
    raw.send(APPLICATION, &head(ADMIT, &raw.body(APPLICATION)), &[]);
    raw.hello(node, COMPLETION);
    assert_eq!(send(&mut scene), Err(SendError::RouteNotConnected(NoRoute::Unavailable)));
    let (raw, node) = (&mut scene.raws[0], &mut scene.node);
    raw.send(COMPLETION, &head(ADMIT, &raw.body(COMPLETION)), &[]);
    raw.sync(node);
    assert_eq!(send(&mut scene), Ok(()));

    let mut scene = MeshScene::listening(1);
    let at = scene.raws[0].lane(APPLICATION).endpoint.clone();
    scene.raws[0].kill();
    scene.until_lost(1);
    let mut raw = RawNode::dialling(&name(0), &at);
    raw.open_application(&mut scene.node);
    raw.open_completion();
    raw.wait(&mut scene.node, COMPLETION, ADMIT);
    assert!(!scene.is_ready(0), "a node needs another first probe to be ready");
    raw.sync(&mut scene.node);
    assert!(scene.is_ready(0));
}

/// The new pair has a new deadline. An ACK with the old pair's id does not extend it.
#[test]
fn the_pending_probe_does_not_pass_to_the_next_pair() {
    let mut scene = MeshScene::dialling(1);
    let old = scene.asked(0);
    lose(&mut scene);
    scene.follow(s(1));
    let ready = scene.elapsed();
    scene.raws[0].admit(&mut scene.node);
    scene.hear();
    assert_ne!(scene.asked(0), old);
    scene.ack(0, old);
    scene.follow(ready + s(16));
    let silent = LostReason::Silence(Silence::NoAnswer);
    assert_eq!(scene.lost()[1..], [(ready + s(15), name(0), silent)]);
}

/// A pending request ends with its pair. A reply on the new pair is counted and dropped.
#[test]
fn a_pending_request_does_not_pass_to_the_next_pair() {
    let mut scene = MeshScene::dialling(1);
    let request = scene.node.outbox().request((&mesh(), &rid(&name(0))), &[b"?"], s(60)).unwrap();
    let asked = scene.raws[0].wait(&mut scene.node, APPLICATION, raw::NODE_REQUEST);
    lose(&mut scene);
    let ended = OwnedEvent::Unanswered { request, why: Unanswered::RouteLost };
    assert!(scene.events.iter().any(|(_, event)| *event == ended));
    scene.follow(s(1));
    scene.raws[0].admit(&mut scene.node);
    scene.hear();
    scene.events.clear();
    scene.raws[0].send(COMPLETION, &reply(asked.number(), 0), &[b"late"]);
    scene.raws[0].sync_completion(&mut scene.node);
    scene.hear();
    assert_eq!(scene.events, []);
    // The second late reply comes from `sync_completion`.
    assert_eq!(scene.node.engine.snapshot().counters.late_replies, 2);
}

/// A reply token is void once its request's pair has ended. The node's next pair gets no reply.
#[test]
fn a_reply_token_does_not_pass_to_the_next_pair() {
    let mut scene = MeshScene::listening(1);
    let at = scene.raws[0].lane(APPLICATION).endpoint.clone();
    scene.raws[0].send(APPLICATION, &node_request(77), &[b"?"]);
    scene.hear();
    let token = token_in(&mut scene.events);
    scene.raws[0].kill();
    scene.until_lost(1);
    scene.raws[0] = RawNode::enter(&name(0), &at, &mut scene.node);
    assert_eq!(scene.node.outbox().reply(token.unwrap(), &[b"!"]).unwrap_err().error, SendError::RequestGone);
    scene.raws[0].sync_completion(&mut scene.node);
    assert_eq!(scene.raws[0].lane(COMPLETION).taken(raw::REPLY), []);
}

/// ACKs, probes, messages, requests, replies and updates on either lane of a judged pair are dropped. They do
/// not affect the node's next pair.
#[test]
fn records_of_an_ended_pair_do_not_affect_its_successor() {
    let mut scene = MeshScene::listening(1);
    scene.follow(s(15));
    assert_eq!(scene.lost().len(), 1);
    let at = scene.raws[0].lane(APPLICATION).endpoint.clone();
    let new = RawNode::enter(&name(0), &at, &mut scene.node);
    let mut old = std::mem::replace(&mut scene.raws[0], new);
    scene.hear();
    scene.events.clear();
    let request = scene.node.outbox().request((&mesh(), &rid(&name(0))), &[b"?"], s(60)).unwrap();
    let asked = scene.raws[0].wait(&mut scene.node, APPLICATION, raw::NODE_REQUEST).number();
    let before = scene.node.engine.snapshot().counters.unadmitted;
    for record in [ack(scene.asked(0)), probe(1)] {
        old.send(APPLICATION, &record, &[]);
    }
    for record in [node_send(), node_request(1), channel_send("work"), channel_request(1, "work")] {
        old.send(APPLICATION, &record, &[b"a ghost"]);
    }
    old.send(COMPLETION, &reply(asked, 0), &[b"a ghost"]);
    old.update(raw::STOPPED);
    until(&mut [&mut scene.node], "all eight records are dropped", |nodes| {
        nodes[0].engine.snapshot().counters.unadmitted == before + 8
    });
    assert_eq!(scene.node.engine.snapshot().requests, 1);
    scene.follow(s(31));
    assert_eq!(scene.lost(), [(s(30), name(0), LostReason::Silence(Silence::NoAnswer))]);
    let ends: Vec<&OwnedEvent> = scene
        .events
        .iter()
        .map(|(_, event)| event)
        .filter(|event| !matches!(event, OwnedEvent::Missed { .. } | OwnedEvent::Lost { .. }))
        .collect();
    assert_eq!(ends, [&OwnedEvent::Unanswered { request, why: Unanswered::RouteLost }]);
}

/// A node's second pair waits for the end of the first. The engine probes the first at once, with its only
/// pending id. The second is admitted in the same turn in which the first ends.
#[test]
fn a_newer_pair_waits_for_the_end_of_the_older_one() {
    let mut scene = MeshScene::listening(1);
    scene.ack(0, scene.asked(0));
    scene.follow(s(2));
    let mut newer = second_hello(&mut scene);
    let asked = scene.raws[0].wait(&mut scene.node, APPLICATION, raw::PROBE).number();
    scene.follow(ms(14_999));
    assert!(scene.probes[0][1..].iter().all(|(_, id)| *id == asked));
    assert_eq!(newer.lane(APPLICATION).seen, []);
    scene.follow(s(15));
    assert_eq!(scene.lost(), [(s(15), name(0), LostReason::Silence(Silence::NoAnswer))]);
    let admit = newer.wait(&mut scene.node, APPLICATION, ADMIT).admission();
    newer.lanes[COMPLETION] = Some(RawLane::dial(COMPLETION, &admit.completion.parse().unwrap()));
    newer.open_completion();
    newer.wait(&mut scene.node, COMPLETION, ADMIT);
    newer.sync(&mut scene.node);
    assert!(scene.is_ready(0));
    assert_eq!(scene.elapsed(), s(15));
}

/// If the older pair answers, it stays, and the newer one is refused.
#[test]
fn an_older_pair_that_answers_stays() {
    const DUPLICATE: u32 = 10;
    let mut scene = MeshScene::listening(1);
    scene.ack(0, scene.asked(0));
    scene.follow(s(2));
    let mut newer = second_hello(&mut scene);
    let asked = scene.raws[0].wait(&mut scene.node, APPLICATION, raw::PROBE).number();
    scene.ack(0, asked);
    assert_eq!(newer.wait(&mut scene.node, APPLICATION, raw::REJECT).reason(), DUPLICATE);
    scene.follow(s(16));
    assert!(scene.is_ready(0) && scene.lost().is_empty());
}

// ---- Two Object Clients that serve no channel ----

fn client(name: &str, endpoint: Option<Endpoint>) -> NodeDescriptor {
    let (generation, security) = (generation(1), SecurityId::default());
    NodeDescriptor {
        rid: rid(name),
        generation,
        security,
        role: ObjectRole::Client,
        serves: Vec::new(),
        endpoint,
    }
}

/// If descriptors name two Object Clients that serve no channel, the engine dials nothing. There is no
/// intent, the snapshot shows `NotRequired`, and nothing is due. The engine does dial if the other node has
/// another role or serves a channel.
#[test]
fn descriptors_leave_out_a_pair_of_object_clients() {
    let mut raw = RawNode::listening("raw");
    let (mut node, _) = Node::join(plain("node").role(ObjectRole::Client));
    let described = client("raw", Some(raw.at()));
    node.outbox().set_descriptors(&mesh(), std::slice::from_ref(&described)).unwrap();
    nobody_dials(&mut node, &mut raw);
    let snapshot = node.engine.snapshot();
    let [known] = &snapshot.meshes[0].nodes[..] else { panic!("{snapshot:?}") };
    assert_eq!((known.is_ready, known.dialler), (false, Some(Dialler::NotRequired)));
    assert_eq!((snapshot.intents.len(), raw.lane(APPLICATION).accepted, node.events()), (0, 0, vec![]));

    for needed in [
        NodeDescriptor { role: ObjectRole::None, ..described.clone() },
        NodeDescriptor { role: ObjectRole::Server, ..described.clone() },
        NodeDescriptor { serves: vec![(named("work"), weight(0))], ..described },
    ] {
        let mut raw = RawNode::listening("raw");
        let needed = NodeDescriptor { endpoint: Some(raw.at()), ..needed };
        let (mut node, _) = Node::join(plain("node").role(ObjectRole::Client));
        node.outbox().set_descriptors(&mesh(), &[needed]).unwrap();
        raw.hello(&mut node, APPLICATION);
        let snapshot = node.engine.snapshot();
        assert_eq!(snapshot.meshes[0].nodes[0].dialler, Some(Dialler::Here));
    }
}

/// A descriptor says that a pair is needed. Another process may still answer at the node's endpoint, and say that
/// the pair is not required. The engine dials again.
#[test]
fn a_needed_node_is_dialled_again_after_another_process_said_not_required() {
    let mut raw = RawNode::listening("raw");
    let (mut node, _) = Node::join(plain("node").role(ObjectRole::Client));
    let needed = NodeDescriptor { serves: vec![(named("work"), weight(1))], ..client("raw", Some(raw.at())) };
    node.outbox().set_descriptors(&mesh(), &[needed]).unwrap();
    raw.hello(&mut node, APPLICATION);
    raw.send(APPLICATION, &reject(13), &[]);
    until(&mut [&mut node], "the refusal arrives", |nodes| {
        nodes[0].engine.snapshot().intents[0].attempts_failed == 1
    });
    assert_ne!(node.engine.snapshot().intents[0].state, RouteState::NotRequired);
    for _ in 0..3 {
        settle(&mut [&mut node]);
        let _ = node.pass(s(1));
    }
    raw.admit(&mut node);
    assert_eq!(node.peers(), ["raw"]);
}

/// Answers a dialler's hello as a raw Object Client. With `by_reject` the answer is reject 13. Otherwise it
/// is an admit, and the dialler itself must find out that the pair is not required.
fn not_required(raw: &mut RawNode, node: &mut Node, by_reject: bool) {
    raw.admission.role = 1;
    raw.hello(node, APPLICATION);
    let answer = if by_reject { reject(13) } else { head(ADMIT, &raw.body(APPLICATION)) };
    raw.send(APPLICATION, &answer, &[]);
    until(&mut [node], "not required", |nodes| {
        nodes[0].engine.snapshot().intents[0].state == RouteState::NotRequired
    });
}

/// Lets ten minutes of virtual time pass and asserts that the node has not dialled meanwhile.
#[track_caller]
fn nobody_dials(node: &mut Node, raw: &mut RawNode) {
    let before = raw.lane(APPLICATION).accepted;
    until(&mut [node], "nothing due", |nodes| nodes[0].engine.next_due().is_none());
    for _ in 0..600 {
        let _ = node.pass(s(1));
    }
    settle(&mut [node]);
    raw.poll();
    assert_eq!((raw.lane(APPLICATION).accepted, node.engine.next_due()), (before, None));
}

/// A manual dial between two Object Clients ends before admission, whichever end finds that the pair is not
/// required. No probe goes out and no deadline runs. The node does not dial again, and the snapshot shows
/// `NotRequired`.
#[test]
fn a_manual_pair_of_object_clients_ends_as_not_required_before_ready() {
    let told = [Failure::Refused(RejectReason::NotRequired), Failure::Unexpected(RejectReason::NotRequired)];
    for (by_reject, failure) in [true, false].into_iter().zip(told) {
        let mut raw = RawNode::listening("raw");
        let (mut node, _) = Node::join(plain("node").role(ObjectRole::Client).peer(raw.at()));
        not_required(&mut raw, &mut node, by_reject);
        nobody_dials(&mut node, &mut raw);
        let events = node.events();
        let [OwnedEvent::Failed { failure: heard, .. }] = &events[..] else { panic!("{events:?}") };
        assert_eq!(*heard, failure);
        assert_eq!((raw.probes(), raw.disconnected()), (vec![], 1));
        let snapshot = node.engine.snapshot();
        assert_eq!((snapshot.connections.len(), snapshot.counters.lost_silence), (0, 0));
    }
    // With two engines, one of them finds that the pair is not required. The only event is `Failed`, for the
    // dialler's host.
    let (mut one, at) = Node::listens(listening("one").role(ObjectRole::Client));
    let (mut other, _) = Node::join(plain("other").role(ObjectRole::Client).peer(at));
    until(&mut [&mut one, &mut other], "not required", |nodes| {
        nodes[1].engine.snapshot().intents[0].state == RouteState::NotRequired
    });
    until(&mut [&mut one, &mut other], "no connection left", |nodes| {
        let now = nodes[0].engine.snapshot();
        (now.connections.len(), now.unadmitted, now.fenced_open) == (0, 0, 0)
    });
    assert_eq!((one.events(), other.events().len()), (vec![], 1));
}

/// The node dials again only for another endpoint, another expected RID or another configuration generation.
#[test]
fn only_a_changed_intent_retries_a_pair_that_was_not_required() {
    let mut raw = RawNode::listening("raw");
    let (mut node, _) = Node::join(plain("node").role(ObjectRole::Client).peer(raw.at()));
    let options = |node: &mut Node, configuration: u64, endpoint: &Endpoint, expected: Option<&str>| {
        let options = NodeEndpoint { endpoint: endpoint.clone(), rid: expected.map(rid) };
        node.outbox().set_endpoints(&mesh(), configuration, &[options]).unwrap();
    };
    not_required(&mut raw, &mut node, true);
    let at = raw.at();
    options(&mut node, 0, &at, None);
    nobody_dials(&mut node, &mut raw);

    options(&mut node, 1, &at, None);
    not_required(&mut raw, &mut node, true);
    options(&mut node, 1, &at, None);
    nobody_dials(&mut node, &mut raw);

    options(&mut node, 1, &at, Some("raw"));
    not_required(&mut raw, &mut node, false);
    options(&mut node, 1, &at, Some("raw"));
    nobody_dials(&mut node, &mut raw);
    assert_eq!(raw.lane(APPLICATION).accepted, 3);

    let mut elsewhere = RawNode::listening("raw");
    options(&mut node, 1, &elsewhere.at(), Some("raw"));
    not_required(&mut elsewhere, &mut node, false);
    nobody_dials(&mut node, &mut elsewhere);
    // The other end's new role counts at the next attempt.
    options(&mut node, 2, &elsewhere.at(), Some("raw"));
    elsewhere.admission.role = 2;
    elsewhere.admit(&mut node);
    assert_eq!(node.peers(), ["raw"]);
}
