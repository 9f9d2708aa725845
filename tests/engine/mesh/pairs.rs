//! Tests of how a pair of mesh nodes opens and ends.

use wakeful::{LostReason, OwnedEvent, RouteState};
use wakeful_testkit::mesh::{application, count, listening, mesh_pair, plain};
use wakeful_testkit::raw::{ADMIT, APPLICATION, HELLO, REJECT, RawNode, STOPPED, head};
use wakeful_testkit::{Node, ms, pass_all, rid, s, settle, until, until_ready};

#[test]
fn each_node_of_a_new_pair_gets_admitted_and_ready_once() {
    let (mut b, at) = Node::listens(listening("b"));
    let (mut a, _) = Node::join(plain("a").peer(at));
    until_ready(&mut [&mut a, &mut b], 1);
    settle(&mut [&mut a, &mut b]);
    for (node, peer) in [(&mut a, "b"), (&mut b, "a")] {
        let events = node.events();
        let [OwnedEvent::Admitted { peer: admitted, .. }, OwnedEvent::Ready { peer: ready }] = &events[..]
        else {
            panic!("{events:?}");
        };
        assert_eq!((admitted, ready.rid().to_string().as_str()), (ready, peer));
    }
    pass_all(&mut [&mut a, &mut b], s(60), s(1));
    assert!(a.events().is_empty() && b.events().is_empty(), "a minute of probes causes no event");
}

#[test]
fn a_stopping_node_is_lost_as_orderly_at_once() {
    let (mut a, mut b) = mesh_pair();
    a.engine.stop(&mut a.inbox);
    until(&mut [&mut b], "the end", |nodes| nodes[0].ready_peers() == 0);
    until(&mut [&mut b], "the lost event", |nodes| !nodes[0].inbox.events.is_empty());
    let events = b.events();
    assert!(matches!(&events[..], [OwnedEvent::Lost { reason: LostReason::Orderly, .. }]), "{events:?}");
    assert_eq!(b.engine.snapshot().connections.len(), 0);
}

#[test]
fn a_stopping_node_gets_no_lost_event_for_itself() {
    let (mut a, mut b) = mesh_pair();
    b.engine.stop(&mut b.inbox);
    let events = b.events();
    let [OwnedEvent::Lost { peer, reason: LostReason::Stopped }, OwnedEvent::Stopped { .. }] = &events[..]
    else {
        panic!("{events:?}");
    };
    assert_eq!(peer.rid(), &rid("a"));
    a.engine.stop(&mut a.inbox);
}

#[test]
#[ignore = "takes long in real time"]
fn two_nodes_that_dial_each_other_keep_one_connection() {
    for (first, second) in [("a", "b"), ("b", "a")] {
        let (mut one, at_one) = Node::listens(listening(first));
        let (mut other, bound) = Node::join(listening(second).peer(at_one));
        let at_other = application(&bound.unwrap());
        let dial = [wakeful::NodeEndpoint { endpoint: at_other, rid: None }];
        one.outbox().set_node_endpoints(&wakeful_testkit::mesh::mesh(), 0, &dial).unwrap();
        until_ready(&mut [&mut one, &mut other], 1);
        pass_all(&mut [&mut one, &mut other], s(30), ms(500));
        assert_eq!((one.ready_peers(), other.ready_peers()), (1, 1));
        for node in [&mut one, &mut other] {
            let events = node.events();
            let ready = count(&events, |event| matches!(event, OwnedEvent::Ready { .. }));
            let lost = count(&events, |event| matches!(event, OwnedEvent::Lost { .. }));
            assert_eq!((ready, lost), (1, 0), "{events:?}");
            assert_eq!(node.engine.snapshot().connections.len(), 1);
        }
    }
}

#[test]
fn not_required_does_not_count_as_refused() {
    let (mut node, at) = Node::listens(listening("node").role(wakeful::ObjectRole::Client));
    let (mut other, _) = Node::join(plain("other").role(wakeful::ObjectRole::Client).peer(at));
    until(&mut [&mut node, &mut other], "the dialler knows that no connection is required", |nodes| {
        nodes[1].engine.snapshot().intents[0].state == RouteState::NotRequired
    });
    assert_eq!(node.engine.snapshot().counters.refused, 0);
}

#[test]
fn a_hello_or_an_admit_with_state_stopped_opens_no_connection() {
    let (mut node, at) = Node::listens(listening("node"));
    let mut peer = RawNode::dialling("peer", &at);
    peer.admission.state = STOPPED;
    peer.send(APPLICATION, &head(HELLO, &peer.body(APPLICATION)), &[]);
    assert_eq!(peer.wait(&mut node, APPLICATION, REJECT).reason(), 9);
    let mut acceptor = RawNode::listening("acceptor");
    acceptor.admission.state = STOPPED;
    let (mut dialler, _) = Node::join(plain("dialler").peer(acceptor.at()));
    acceptor.hello(&mut dialler, APPLICATION);
    acceptor.send(APPLICATION, &head(ADMIT, &acceptor.body(APPLICATION)), &[]);
    until(&mut [&mut dialler], "the failed attempt", |nodes| !nodes[0].inbox.events.is_empty());
    assert!(matches!(&dialler.events()[..], [OwnedEvent::Failed { .. }]));
}
