//! Tests of how a pair of mesh nodes opens and ends.

use wakeful::{LostReason, OwnedEvent};
use wakeful_testkit::mesh::{application, count, listening, mesh_pair, plain};
use wakeful_testkit::{Node, ms, pass_all, rid, s, settle, until};

#[test]
fn each_node_of_a_new_pair_gets_admitted_and_ready_once() {
    let (mut b, at) = Node::listens(listening("b"));
    let (mut a, _) = Node::join(plain("a").peer(at));
    until(&mut [&mut a, &mut b], "both ready", |nodes| nodes.iter().all(|node| node.ready_peers() == 1));
    settle(&mut [&mut a, &mut b]);
    for (node, peer) in [(&mut a, "b"), (&mut b, "a")] {
        let events = node.events();
        let [OwnedEvent::Admitted { peer: admitted }, OwnedEvent::Ready { peer: ready }] = &events[..] else {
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
fn two_nodes_that_dial_each_other_keep_one_connection() {
    for (first, second) in [("a", "b"), ("b", "a")] {
        let (mut one, at_one) = Node::listens(listening(first));
        let (mut other, bound) = Node::join(listening(second).peer(at_one));
        let at_other = application(&bound.unwrap());
        let dial = [wakeful::NodeEndpoint { endpoint: at_other, rid: None }];
        one.outbox().set_endpoints(&wakeful_testkit::mesh::mesh(), 0, &dial).unwrap();
        until(&mut [&mut one, &mut other], "ready", |nodes| nodes.iter().all(|node| node.ready_peers() == 1));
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
