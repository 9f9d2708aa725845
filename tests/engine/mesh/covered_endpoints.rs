//! Listed endpoints whose peer is connected in another way, and when they are dialled again.

use wakeful::{NoRoute, NodeEndpoint, OwnedEvent, RouteState, SendError};
use wakeful_testkit::mesh::{count, listening, mesh, named, plain, weight};
use wakeful_testkit::raw::{APPLICATION, HELLO, PROBE, REJECT, RawNode, ack, head, reject};
use wakeful_testkit::steps::is_lost;
use wakeful_testkit::{Node, arrive, ms, rid, settle, until, until_ready};

use super::cables::described_as;
use super::replacement::second;

#[test]
fn a_stopped_engine_has_no_retry_due_for_a_covered_endpoint() {
    let (mut b, at) = Node::listens(listening("b"));
    let (mut a, at_a) = Node::listens(listening("a"));
    b.outbox().set_node_endpoints(&mesh(), 0, &[NodeEndpoint { endpoint: at_a, rid: None }]).unwrap();
    until_ready(&mut [&mut a, &mut b], 1);
    settle(&mut [&mut a, &mut b]);
    a.outbox().set_node_endpoints(&mesh(), 0, &[NodeEndpoint { endpoint: at, rid: Some(rid("b")) }]).unwrap();
    until(&mut [&mut a, &mut b], "the other connection covers the endpoint", |nodes| {
        nodes[0].engine.snapshot().intents[0].state == RouteState::Ready
    });
    a.engine.stop(&mut a.inbox);
    assert_eq!(a.engine.next_due().filter(|due| due.reason != wakeful::DueReason::WorkLeft), None);
}

/// The peer dials in, and its connection covers this node's endpoint. After its end, this node begins afresh, as
/// after a connection that it had dialled itself.
#[test]
fn an_endpoint_is_retried_as_in_a_new_outage_after_the_loss_of_a_peer_that_had_dialled_in() {
    let (mut b, at) = Node::listens(listening("b"));
    b.engine.stop(&mut b.inbox);
    drop(b);
    let (mut a, at_a) = Node::listens(listening("a"));
    let there = NodeEndpoint { endpoint: at, rid: Some(rid("b")) };
    a.outbox().set_node_endpoints(&mesh(), 0, &[there]).unwrap();
    let failures =
        |node: &mut Node| count(&node.events(), |event| matches!(event, OwnedEvent::Failed { .. }));
    let fail = |node: &mut Node, attempts: u32| {
        until(&mut [node], "the attempts fail", |nodes| {
            nodes[0].now += ms(20);
            nodes[0].engine.snapshot().intents[0].attempts_failed >= attempts
        });
    };
    fail(&mut a, 3);
    assert_eq!(failures(&mut a), 1);
    let (mut b, _) = Node::join(listening("b").peer(at_a));
    until_ready(&mut [&mut a, &mut b], 1);
    until(&mut [&mut a, &mut b], "the connection covers the endpoint", |nodes| {
        nodes[0].now += ms(20);
        let intent = nodes[0].engine.snapshot().intents[0].clone();
        intent.state == RouteState::Ready && (intent.attempts_failed, intent.failing_for) == (0, None)
    });
    b.engine.stop(&mut b.inbox);
    drop(b);
    until(&mut [&mut a], "the loss", |nodes| count(&nodes[0].inbox.events, is_lost) == 1);
    let next = a.engine.snapshot().intents[0].next_attempt;
    assert!(next.is_none_or(|next| next <= ms(200)), "{next:?}");
    a.events();
    fail(&mut a, 2);
    assert_eq!(failures(&mut a), 1, "the host is notified of the new outage");
}

/// Two nodes advertise the same endpoint, and only one of them listens there. After that one has gone, its next run
/// may be at the endpoint. The other node's connection must not stop the dial.
#[test]
fn an_endpoint_is_dialled_again_after_its_owner_has_gone_although_another_node_advertises_it() {
    let (mut node, at) = Node::listens(listening("node"));
    let mut there = RawNode::listening("owner");
    let [_other, mut owner] = ["other", "owner"].map(|name| {
        let mut peer = RawNode::dialling(name, &at);
        peer.admission.endpoint.clone_from(&there.admission.endpoint);
        peer.admission.completion.clone_from(&there.admission.completion);
        peer.open(&mut node);
        peer
    });
    node.outbox()
        .set_node_endpoints(&mesh(), 0, &[NodeEndpoint { endpoint: there.at(), rid: None }])
        .unwrap();
    there.hello(&mut node, APPLICATION);
    there.send(APPLICATION, &reject(10), &[]);
    until(&mut [&mut node], "a connection covers the endpoint", |nodes| {
        nodes[0].now += ms(1);
        nodes[0].engine.snapshot().intents[0].state == RouteState::Ready
    });
    owner.kill();
    until(&mut [&mut node], "the endpoint is dialled again", |nodes| {
        nodes[0].now += ms(1);
        there.lane(APPLICATION).take(|seen| seen.command() == HELLO).is_some()
    });
    assert_eq!(node.peers(), ["other"]);
}

/// A peer that dials a second address of this node gets a refusal each time. Its connection stays, so this node needs
/// no dial of its own.
#[test]
fn a_covered_endpoint_stays_covered_while_its_peer_dials_a_second_address() {
    let (mut node, at) = Node::listens(listening("node"));
    let mut there = RawNode::listening("peer");
    let mut first = RawNode::dialling("peer", &at);
    first.admission = there.admission.clone();
    first.open(&mut node);
    node.outbox()
        .set_node_endpoints(&mesh(), 0, &[NodeEndpoint { endpoint: there.at(), rid: None }])
        .unwrap();
    there.hello(&mut node, APPLICATION);
    there.send(APPLICATION, &reject(10), &[]);
    let is_covered = |node: &Node| node.engine.snapshot().intents[0].state == RouteState::Ready;
    until(&mut [&mut node], "the peer's connection covers the endpoint", |nodes| {
        nodes[0].now += ms(1);
        is_covered(nodes[0])
    });
    first.probes();
    let mut again = second(&at, &first, 1);
    again.send(APPLICATION, &head(HELLO, &again.body(APPLICATION)), &[]);
    let asked = first.wait(&mut node, APPLICATION, PROBE).number();
    first.send(APPLICATION, &ack(asked), &[]);
    assert_eq!(again.wait(&mut node, APPLICATION, REJECT).reason(), 10);
    assert!(is_covered(&node), "{:?}", node.engine.snapshot().intents);
}

#[test]
fn a_lost_peer_that_the_endpoint_list_names_stays_known() {
    let (mut a, at_a) = Node::listens(listening("a"));
    let (mut b, at_b) = Node::listens(listening("b").serve(named("work"), weight(1)).peer(at_a));
    until_ready(&mut [&mut a, &mut b], 1);
    let options = [NodeEndpoint { endpoint: at_b, rid: Some(rid("b")) }];
    a.outbox().set_node_endpoints(&mesh(), 0, &options).unwrap();
    settle(&mut [&mut a, &mut b]);
    drop(b);
    until(&mut [&mut a], "the lost event", |nodes| count(&nodes[0].inbox.events, is_lost) == 1);
    let unavailable = Err(SendError::RouteNotConnected(NoRoute::Unavailable));
    assert_eq!(a.outbox().send((&mesh(), &named("work")), &[b"?"]), unavailable);
    assert_eq!(a.outbox().send((&mesh(), &rid("b")), &[b"?"]), unavailable);
    a.outbox().set_node_endpoints(&mesh(), 1, &[]).unwrap();
    let not_found = Err(SendError::RouteNotConnected(NoRoute::NotFound));
    assert_eq!(a.outbox().send((&mesh(), &named("work")), &[b"?"]), not_found);
}

/// Contract §5: an endpoint is dialled again only after its earlier connection is physically closed, even if
/// another list names it.
#[test]
fn an_endpoint_that_moves_from_the_list_to_a_descriptor_never_has_two_connections() {
    let (mut b, at) = Node::listens(listening("b"));
    let (mut a, _) = Node::join(plain("a").peer(at.clone()));
    until_ready(&mut [&mut a, &mut b], 1);
    let generation = a.engine.snapshot().connections[0].peer.generation();
    let described = wakeful::NodeDescriptor { generation, ..described_as("b", 1, &at) };
    a.outbox().set_node_endpoints(&mesh(), 1, &[]).unwrap();
    a.outbox().set_node_descriptors(&mesh(), &[described]).unwrap();
    // The new attempt is due in this turn, but the old connection is not closed yet.
    let _ = a.turn();
    let intents = a.engine.snapshot().intents;
    assert!(
        intents.len() == 1 && intents[0].state == wakeful::RouteState::Reconnecting,
        "the attempt must wait: {intents:?}"
    );
    for _ in 0..2_000 {
        let _ = a.turn();
        let _ = b.turn();
        let seen = b.engine.snapshot();
        assert!(seen.connections.len() + seen.unadmitted <= 1, "{seen:?}");
        if b.ready_peers() == 1 && count(&b.inbox.events, is_lost) == 1 {
            break;
        }
        arrive();
        a.now += ms(1);
        b.now += ms(1);
    }
    assert_eq!((a.ready_peers(), b.ready_peers()), (1, 1));
}
