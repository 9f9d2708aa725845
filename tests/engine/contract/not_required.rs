//! Contract §10, "Reconnect and termination": two Object Clients that serve no channel need no pair.

use wakeful::{
    Dialler, Endpoint, Failure, NodeDescriptor, NodeEndpoint, ObjectRole, OwnedEvent, RejectReason,
    RouteState, SecurityId,
};
use wakeful_testkit::mesh::{listening, mesh, named, plain, weight};
use wakeful_testkit::raw::{ADMIT, APPLICATION, RawNode, head, reject};
use wakeful_testkit::{Node, generation, rid, s, settle, until};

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
/// another role or serves a channel. (Reconnect 2)
#[test]
fn descriptors_leave_out_a_pair_of_object_clients() {
    let mut raw = RawNode::listening("raw");
    let (mut node, _) = Node::join(plain("node").role(ObjectRole::Client));
    let described = client("raw", Some(raw.at()));
    node.outbox().set_node_descriptors(&mesh(), std::slice::from_ref(&described)).unwrap();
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
        node.outbox().set_node_descriptors(&mesh(), &[needed]).unwrap();
        raw.hello(&mut node, APPLICATION);
        let snapshot = node.engine.snapshot();
        assert_eq!(snapshot.meshes[0].nodes[0].dialler, Some(Dialler::Here));
    }
}

/// A descriptor says that a pair is needed. Another process may still answer at the node's endpoint, and say that
/// the pair is not required. The engine dials again. (Reconnect 2; contract §3)
#[test]
fn a_needed_node_is_dialled_again_after_another_process_said_not_required() {
    let mut raw = RawNode::listening("raw");
    let (mut node, _) = Node::join(plain("node").role(ObjectRole::Client));
    let needed = NodeDescriptor { serves: vec![(named("work"), weight(1))], ..client("raw", Some(raw.at())) };
    node.outbox().set_node_descriptors(&mesh(), &[needed]).unwrap();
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
/// `NotRequired`. (Reconnect 2)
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
/// (Reconnect 2; contract §3)
#[test]
fn only_a_changed_intent_retries_a_pair_that_was_not_required() {
    let mut raw = RawNode::listening("raw");
    let (mut node, _) = Node::join(plain("node").role(ObjectRole::Client).peer(raw.at()));
    let options = |node: &mut Node, configuration: u64, endpoint: &Endpoint, expected: Option<&str>| {
        let options = NodeEndpoint { endpoint: endpoint.clone(), rid: expected.map(rid) };
        node.outbox().set_node_endpoints(&mesh(), configuration, &[options]).unwrap();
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
