//! Tests of a mesh with descriptors (contract §1, §5): which node dials, which pairs end when the descriptors
//! change, and which node gets a channel call.

use wakeful::{
    Descriptors, Dialler, Endpoint, Failure, LostReason, NoRoute, NodeDescriptor, ObjectRole, OwnedEvent,
    RegisterError, RejectReason, SecurityId, SendError,
};
use wakeful_testkit::mesh::{count, listening, mesh, named, plain, weight};
use wakeful_testkit::raw::{ADMIT, APPLICATION, Admission, RawNode, head};
use wakeful_testkit::{Node, generation, ms, pass_all, rid, s, until, until_ready};

use super::cables::{Talker, come_to_rest, described_as};

/// Returns which node dials, as this node sees its only peer.
fn dialler(node: &Talker) -> Option<Dialler> {
    let meshes = node.engine.snapshot().meshes;
    let [other] = &meshes[0].nodes[..] else { panic!("{:?}", meshes[0].nodes) };
    other.dialler
}

fn silent(name: &str) -> NodeDescriptor {
    NodeDescriptor { endpoint: None, ..described_as(name, 1, &"tcp://127.0.0.1:9".parse().unwrap()) }
}

#[test]
fn the_smaller_rid_dials_unless_only_it_listens() {
    for (one, two) in [(true, true), (true, false), (false, true)] {
        let node = |name, listens| {
            let node = if listens { listening(name) } else { plain(name) };
            let (node, bound) = Talker::join(node.generation(generation(1)));
            let endpoint = bound.map(|bound| Endpoint::try_from(&bound.application).unwrap());
            (node, NodeDescriptor { endpoint, ..silent(name) })
        };
        let ((mut a, of_a), (mut b, of_b)) = (node("a", one), node("b", two));
        // A registry gives all nodes the same list, so each node finds itself in it.
        for each in [&mut a, &mut b] {
            each.is_told_of(&[of_a.clone(), of_b.clone()]);
        }
        let a_dials = two;
        let expected = if a_dials { Dialler::Here } else { Dialler::There };
        assert_eq!(dialler(&a), Some(expected));
        assert_ne!(dialler(&b), Some(expected));
        come_to_rest(&mut [("a", &mut a), ("b", &mut b)], 1, &format!("{one} {two}"));
        let dialled = [&a, &b].map(|node| node.engine.snapshot().connections[0].is_dialled());
        assert_eq!(dialled, [a_dials, !a_dials]);
        assert_eq!([&a, &b].map(|node| node.engine.snapshot().intents.len()), dialled.map(usize::from));
    }
}

#[test]
fn two_nodes_that_do_not_listen_stay_apart_and_the_snapshot_says_why() {
    let (mut a, _) = Talker::join(plain("a"));
    a.is_told_of(&[silent("b")]);
    for _ in 0..40 {
        let _ = a.step(ms(500));
    }
    assert_eq!(dialler(&a), Some(Dialler::Nobody));
    assert!(a.engine.snapshot().intents.is_empty() && a.host.events.is_empty());
    let unready = a.engine.outbox().send((&mesh(), &rid("b")), &[b"?"]);
    assert_eq!(unready, Err(SendError::RouteNotConnected(NoRoute::Unavailable)));
    a.is_told_of(&[]);
    assert!(a.engine.snapshot().meshes[0].nodes.is_empty());
}

#[test]
fn two_object_clients_connect_only_after_one_serves_a_channel() {
    let (b, at) = Talker::listens(listening("b").role(ObjectRole::Client).generation(generation(1)));
    let (mut a, _) = Talker::join(listening("a").role(ObjectRole::Client));
    let bare = NodeDescriptor { role: ObjectRole::Client, ..described_as("b", 1, &at) };
    a.is_told_of(std::slice::from_ref(&bare));
    for _ in 0..40 {
        let _ = a.step(ms(500));
    }
    assert_eq!(dialler(&a), Some(Dialler::NotRequired));
    assert!(a.engine.snapshot().intents.is_empty() && a.host.events.is_empty());
    drop(b);
    // The same RID, in a run that serves a channel.
    let serving =
        listening("b").role(ObjectRole::Client).generation(generation(2)).serve(named("work"), weight(1));
    let (mut b, at) = Talker::listens(serving);
    let serves = vec![(named("work"), weight(1))];
    a.is_told_of(&[NodeDescriptor { serves, role: ObjectRole::Client, ..described_as("b", 2, &at) }]);
    assert_eq!(dialler(&a), Some(Dialler::Here));
    come_to_rest(&mut [("a", &mut a), ("b", &mut b)], 1, "one serves");
}

/// The host names an endpoint without a RID, and a descriptor names the node there. The node must still show
/// what its descriptor says (contract §5).
#[test]
fn a_node_dialled_by_endpoint_alone_must_match_its_descriptor() {
    type Change = fn(&mut Admission);
    let changes: [(Change, RejectReason); 3] = [
        (|admit| admit.generation = 1, RejectReason::LifecycleGenerationStale),
        (|admit| admit.security = "mallory".to_owned(), RejectReason::SecurityIdentityMismatch),
        (|admit| admit.rid = "other".to_owned(), RejectReason::IdentityMismatch),
    ];
    let mut raw = RawNode::listening("peer");
    (raw.admission.generation, raw.admission.security) = (2, "alice".to_owned());
    // This node has the larger RID, so the descriptor does not make it dial. It dials because the host names
    // the endpoint.
    let (mut node, _) = Node::listens(listening("zebra").peer(raw.at()));
    let security = SecurityId::new("alice").unwrap();
    let described = NodeDescriptor { security, ..described_as("peer", 2, &raw.at()) };
    node.outbox().set_node_descriptors(&mesh(), &[described]).unwrap();
    for (change, reason) in changes {
        let right = raw.admission.clone();
        raw.hello(&mut node, APPLICATION);
        change(&mut raw.admission);
        raw.send(APPLICATION, &head(ADMIT, &raw.body(APPLICATION)), &[]);
        until(&mut [&mut node], "the attempt fails", |nodes| !nodes[0].inbox.events.is_empty());
        let events = node.events();
        let [OwnedEvent::Failed { failure, .. }] = &events[..] else { panic!("{events:?}") };
        assert_eq!(*failure, Failure::Unexpected(reason));
        raw.admission = right;
        let _ = node.pass(s(1));
    }
    raw.admit(&mut node);
    assert_eq!(node.peers(), ["peer"]);
}

#[test]
fn new_descriptors_under_load_disturb_only_the_peers_they_no_longer_name() {
    let (mut b, at_b) = Talker::listens(listening("b").generation(generation(1)));
    let (mut c, at_c) = Talker::listens(listening("c").generation(generation(1)));
    let (mut a, _) = Talker::join(listening("a"));
    let (of_b, of_c) = (described_as("b", 1, &at_b), described_as("c", 1, &at_c));
    a.is_told_of(&[of_b.clone(), of_c.clone()]);
    for round in 0..60 {
        // Every list names `b`. The other entries and the order change.
        match round % 6 {
            0 => a.is_told_of(&[of_c.clone(), of_b.clone()]),
            2 => a.is_told_of(std::slice::from_ref(&of_b)),
            4 => a.is_told_of(&[of_b.clone(), of_c.clone(), silent("d")]),
            _ => {}
        }
        for node in [&mut a, &mut b, &mut c] {
            let _ = node.step(ms(20));
            node.say_to_all();
            assert!(node.ready().len() <= 2 && node.lanes() <= 5, "{}", node.story());
        }
    }
    a.is_told_of(&[of_b, of_c]);
    while c.ready().is_empty() || a.ready().len() < 2 {
        for node in [&mut a, &mut b, &mut c] {
            let _ = node.step(ms(20));
        }
    }
    come_to_rest(&mut [("b", &mut b)], 1, "b stays");
    assert_eq!((a.times_ready("b"), b.times_ready("a")), (1, 1), "{}", a.story());
    assert!(a.lost().iter().all(|reason| *reason == LostReason::Retired), "{}", a.story());
    assert!(b.lost().is_empty());
    assert_eq!(c.times_ready("a"), c.lost().len() + 1);
}

/// Returns three connected nodes that all serve "work", with these weights.
fn workers(weights: [u32; 3]) -> [Node; 3] {
    let names = ["a", "b", "c"];
    let mut of_all = Vec::new();
    let mut nodes = [0, 1, 2].map(|at| {
        let serves = vec![(named("work"), weight(weights[at]))];
        let node = listening(names[at]).generation(generation(1)).serve(named("work"), weight(weights[at]));
        let (node, endpoint) = Node::listens(node);
        of_all.push(NodeDescriptor { serves, ..described_as(names[at], 1, &endpoint) });
        node
    });
    for node in &mut nodes {
        node.outbox().set_node_descriptors(&mesh(), &of_all).unwrap();
    }
    let [a, b, c] = &mut nodes;
    until_ready(&mut [a, b, c], 2);
    nodes
}

/// Sends this many messages to the channel. Returns how many each node received.
fn share(nodes: &mut [Node; 3], from: usize, messages: usize) -> [usize; 3] {
    let work = |event: &OwnedEvent| matches!(event, OwnedEvent::Message { channel: Some(channel), .. } if channel == "work");
    for node in nodes.iter_mut() {
        node.events();
    }
    for _ in 0..messages {
        nodes[from].outbox().send((&mesh(), &named("work")), &[b"do it"]).unwrap();
    }
    let [a, b, c] = nodes;
    until(&mut [a, b, c], "all arrive", |nodes| {
        nodes.iter().map(|node| count(&node.inbox.events, work)).sum::<usize>() == messages
    });
    nodes.each_ref().map(|node| count(&node.inbox.events, work))
}

fn settled(nodes: &mut [Node; 3]) {
    let [a, b, c] = nodes;
    pass_all(&mut [a, b, c], ms(40), ms(20));
}

#[test]
fn channel_calls_are_shared_by_weight_including_the_calling_node() {
    let mut nodes = workers([100, 200, 100]);
    for from in 0..3 {
        assert_eq!(share(&mut nodes, from, 40), [10, 20, 10], "from {from}");
    }
    // The new weights reach all nodes, and the connections stay.
    for node in &mut nodes {
        node.events();
    }
    assert!(nodes[1].outbox().set_weight(&named("work"), weight(0)));
    assert!(nodes[2].outbox().set_weight(&named("work"), weight(300)));
    settled(&mut nodes);
    for from in 0..3 {
        assert_eq!(share(&mut nodes, from, 40), [10, 0, 30], "from {from}");
        let told = |event: &OwnedEvent| matches!(event, OwnedEvent::Lost { .. } | OwnedEvent::Ready { .. });
        assert_eq!(count(&nodes[from].inbox.events, told), 0);
    }
    // Both connections still stand.
    let again = nodes[0].engine.snapshot();
    assert_eq!(again.connections.len(), 2);
}

#[test]
fn weight_zero_and_draining_end_selection_but_not_the_connection() {
    let not = |why| Err(SendError::RouteNotConnected(why));
    let mut nodes = workers([0, 100, 100]);
    nodes[1].engine.drain(None).unwrap();
    settled(&mut nodes);
    assert_eq!(share(&mut nodes, 0, 10), [0, 0, 10]);
    let by_name = nodes[0].outbox().send((&mesh(), &rid("b")), &[b"still there?"]);
    assert_eq!(by_name, not(NoRoute::Unavailable), "a draining node takes no new work");
    nodes[2].engine.drain(None).unwrap();
    settled(&mut nodes);
    let call = nodes[0].outbox().send((&mesh(), &named("work")), &[b"?"]);
    assert_eq!(call, not(NoRoute::NotFound), "one node has weight 0, and the others are draining");
    assert_eq!(nodes[0].ready_peers(), 2);
    nodes[1].engine.resume().unwrap();
    settled(&mut nodes);
    assert_eq!(share(&mut nodes, 0, 10), [0, 10, 0]);
    // A described node may come back, so the call fails as `Unavailable`. Without a descriptor the node is
    // unknown: `NotFound`.
    nodes[1].engine.stop(&mut nodes[1].inbox);
    until(&mut [&mut nodes[0]], "b is lost", |nodes| nodes[0].ready_peers() == 1);
    settled(&mut nodes);
    let call = nodes[0].outbox().send((&mesh(), &named("work")), &[b"?"]);
    assert_eq!(call, not(NoRoute::Unavailable));
    nodes[0].outbox().set_node_descriptors(&mesh(), &[]).unwrap();
    let _ = nodes[0].turn();
    let call = nodes[0].outbox().send((&mesh(), &named("work")), &[b"?"]);
    assert_eq!(call, not(NoRoute::NotFound));
}

#[test]
fn the_order_of_a_nodes_channels_does_not_matter_to_a_registry_revision() {
    let (mut node, at) = Node::listens(listening("node"));
    let mut other = described_as("other", 1, &at);
    other.endpoint = None;
    other.serves = vec![(named("work"), weight(1)), (named("play"), weight(2))];
    node.outbox().set_node_descriptors(&mesh(), Descriptors::at(7, std::slice::from_ref(&other))).unwrap();
    other.serves.reverse();
    node.outbox().set_node_descriptors(&mesh(), Descriptors::at(7, std::slice::from_ref(&other))).unwrap();
    other.serves.pop();
    let fewer = node.outbox().set_node_descriptors(&mesh(), Descriptors::at(7, &[other]));
    assert_eq!(fewer, Err(RegisterError::RevisionConflicting { revision: 7 }));
}
