//! Faults of other projects that concern pairs of mesh nodes.

use std::net::{Ipv6Addr, TcpListener};

use wakeful::{Endpoint, Lanes, LostReason, NoRoute, NodeEndpoint, OwnedEvent, SendError, Silence};
use wakeful_testkit::mesh::{count, listening, mesh, plain};
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::{Node, Watchdog, generation, ms, pass_all, rid, s, until, until_ready};

use super::cables::{Talker, come_to_rest, described_as};

/// Both nodes bind and dial each other. In another project, half the messages were lost in this situation.
/// Reported in zeromq/libzmq#3846.
#[test]
fn ten_thousand_messages_each_way_after_ready_all_arrive() {
    let nodes = ["a", "b"].map(|name| Talker::listens(listening(name)));
    let [(mut a, at_a), (mut b, at_b)] = nodes;
    a.dials(&[(&at_b, None)]);
    b.dials(&[(&at_a, None)]);
    let watchdog = Watchdog::new();
    while [&a, &b].iter().any(|node| node.said_to_all() < 10_000) {
        assert!(watchdog.has_time(), "{} and {}", a.said_to_all(), b.said_to_all());
        for node in [&mut a, &mut b] {
            let _ = node.step(ms(1));
            while node.said_to_all() < 10_000 && node.say_to_all() {}
        }
    }
    come_to_rest(&mut [("a", &mut a), ("b", &mut b)], 1, "10,000 messages");
    for (node, peer) in [(&a, "b"), (&b, "a")] {
        assert_eq!((node.times_ready(peer), node.lost()), (1, vec![]), "{}", node.story());
    }
    let dialled = [&a, &b].map(|node| node.engine.snapshot().connections[0].is_dialled());
    assert_ne!(dialled[0], dialled[1], "both nodes keep the same connection");
}

/// A peer restarts at the same endpoint under another RID. Reported in zeromq/libzmq#1575.
#[test]
fn a_new_rid_at_an_endpoint_never_receives_messages_for_the_old_rid() {
    let not = |why| Err(SendError::RouteNotConnected(why));
    for (expected, described) in [(None, false), (Some("b"), false), (None, true)] {
        let cable = Proxy::new();
        let (mut b, at) = Talker::listens(listening("b").generation(generation(1)));
        cable.leads_to(&at);
        let (mut a, _) = Talker::join(plain("a"));
        if described {
            a.is_told_of(&[described_as("b", 1, &cable.endpoint)]);
        } else {
            a.dials(&[(&cable.endpoint, expected)]);
        }
        come_to_rest(&mut [("a", &mut a), ("b", &mut b)], 1, "b");
        let (mut c, at) = Talker::listens(listening("c").generation(generation(2)));
        cable.leads_to(&at);
        cable.tear();
        drop(b);
        let is_refused = expected.is_some() || described;
        while a.lost().is_empty()
            || (is_refused && a.count(|event| matches!(event, OwnedEvent::Failed { .. })) == 0)
        {
            for node in [&mut a, &mut c] {
                let _ = node.step(ms(20));
            }
        }
        if is_refused {
            assert!(c.ready().is_empty() && a.ready().is_empty());
            assert_eq!(a.engine.outbox().send((&mesh(), &rid("b")), &[b"?"]), not(NoRoute::Unavailable));
            if described {
                a.is_told_of(&[described_as("c", 2, &cable.endpoint)]);
            } else {
                a.dials(&[(&cable.endpoint, Some("c"))]);
            }
        }
        come_to_rest(&mut [("a", &mut a), ("c", &mut c)], 1, "c");
        assert_eq!(a.engine.outbox().send((&mesh(), &rid("b")), &[b"?"]), not(NoRoute::NotFound));
    }
}

/// Returns a ready pair and the next run of its second node. The second node is never turned again, but its
/// transport stands.
fn half_open(frozen: &'static str) -> (Node, Endpoint, Node, Node, Endpoint) {
    let (mut a, at_a) = Node::listens(listening("m").generation(generation(1)));
    let run = |run| Node::listens(listening(frozen).generation(generation(run)));
    let (mut old, at_old) = run(1);
    a.outbox().set_node_descriptors(&mesh(), &[described_as(frozen, 1, &at_old)]).unwrap();
    old.outbox().set_node_descriptors(&mesh(), &[described_as("m", 1, &at_a)]).unwrap();
    until_ready(&mut [&mut a, &mut old], 1);
    pass_all(&mut [&mut a, &mut old], s(5), s(1));
    // The frozen node has been silent for three seconds.
    for _ in 0..3 {
        let _ = a.pass(s(1));
    }
    a.events();
    let (new, at_new) = run(2);
    (a, at_a, old, new, at_new)
}

/// A device reboots while its old connection is half-open. The new run's descriptor ends the old connection
/// at once, without its deadline. Reported in zeromq/libzmq#4340.
#[test]
fn a_descriptor_of_the_new_run_replaces_the_old_connection_at_once() {
    for frozen in ["b", "z"] {
        let (mut a, at_a, _old, mut new, at_new) = half_open(frozen);
        let m_dials = frozen == "z";
        a.outbox().set_node_descriptors(&mesh(), &[described_as(frozen, 2, &at_new)]).unwrap();
        new.outbox().set_node_descriptors(&mesh(), &[described_as("m", 1, &at_a)]).unwrap();
        if m_dials {
            // The next attempt waits for its back-off, 250 ms at most.
            let _ = a.pass(ms(1));
            let _ = a.pass(ms(250));
        }
        // Apart from this back-off, no virtual time passes: one round trip is enough.
        until_ready(&mut [&mut a, &mut new], 1);
        let events = a.events();
        let [
            OwnedEvent::Lost { peer: lost, reason: LostReason::Unverified },
            OwnedEvent::Admitted { .. },
            OwnedEvent::Ready { peer },
        ] = &events[..]
        else {
            panic!("{events:?}");
        };
        assert_eq!([lost.generation(), peer.generation()], [generation(1), generation(2)]);
    }
}

/// Without a descriptor, the new run waits until the old connection has ended. Reported in zeromq/libzmq#4340.
#[test]
fn without_a_descriptor_a_new_run_is_admitted_after_the_old_runs_verdict() {
    for frozen in ["b", "z"] {
        let (mut a, at_a, _old, mut new, _) = half_open(frozen);
        a.outbox().set_node_descriptors(&mesh(), &[]).unwrap();
        let _ = a.turn();
        // A retired node has 2 s to name its last call.
        for _ in 0..if frozen == "z" { 2 } else { 0 } {
            let _ = a.pass(s(1));
        }
        let retired = count(&a.events(), |event| matches!(event, OwnedEvent::Lost { .. }));
        // Without the peer's descriptor, `m` drops a connection that `m` dialled. A connection that the peer
        // dialled stays until the verdict on the peer.
        assert_eq!(retired, usize::from(frozen == "z"));
        let dial = NodeEndpoint { endpoint: at_a, rid: None };
        new.outbox().set_node_endpoints(&mesh(), 0, &[dial]).unwrap();
        if frozen == "b" {
            // The frozen node's last ACK came 5 s after the pair was ready, or on a busy machine 1 s after.
            // The node's deadline is 15 s after that ACK.
            let mut waited = 3;
            while a.peers() == ["b"] {
                until(&mut [&mut a, &mut new], "a moment", |_| true);
                assert!(new.peers().is_empty() && waited < 16, "{waited} s");
                let _ = a.pass(s(1));
                let _ = a.pass(ms(50));
                waited += 1;
            }
            assert!(waited >= 10, "the old connection keeps its full 15 s: {waited}");
        }
        until_ready(&mut [&mut a, &mut new], 1);
        let events = a.events();
        let lost = |event: &OwnedEvent| {
            matches!(event, OwnedEvent::Lost { reason: LostReason::Silence(Silence::NoAnswer), .. })
        };
        assert_eq!(count(&events, lost), usize::from(frozen == "b"), "{events:?}");
        assert_eq!(count(&events, |event| matches!(event, OwnedEvent::Ready { .. })), 1);
    }
}

/// The host's address changes from IPv4 to IPv6. Reported in zeromq/zyre#614.
#[test]
#[ignore = "needs IPv6 on loopback"]
fn a_move_from_ipv4_to_ipv6_closes_the_old_connection_before_the_new_one_opens() {
    assert!(TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok(), "this test needs IPv6 on loopback");
    let (mut b, at) = Talker::listens(listening("b").generation(generation(1)));
    let (mut a, _) = Talker::join(listening("a"));
    let cables = [Proxy::new(), Proxy::at("[::1]:0")];
    for cable in &cables {
        cable.leads_to(&at);
    }
    a.is_told_of(&[described_as("b", 1, &cables[0].endpoint)]);
    come_to_rest(&mut [("a", &mut a), ("b", &mut b)], 1, "IPv4");
    a.is_told_of(&[described_as("b", 1, &cables[1].endpoint)]);
    for _ in 0..500 {
        for node in [&mut a, &mut b] {
            let _ = node.step(ms(5));
            assert!(node.engine.snapshot().connections.len() <= 1 && node.lanes() <= 3, "{}", node.story());
        }
        if a.times_ready("b") == 2 && b.times_ready("a") == 2 {
            break;
        }
    }
    come_to_rest(&mut [("a", &mut a), ("b", &mut b)], 1, "IPv6");
    let dialled = a.engine.snapshot().connections[0].peer.endpoint().cloned();
    assert_eq!(dialled.as_ref(), Some(&cables[1].endpoint));
    assert_eq!((a.lost(), b.lost()), (vec![LostReason::Retired], vec![LostReason::Transport]));
    assert_eq!((a.times_ready("b"), b.times_ready("a")), (2, 2));
}

/// In another project, each restart of one node added a connection at the others. Reported in zeromq/zyre#168.
#[test]
fn each_of_twenty_restarts_gives_one_connection_and_one_ready_event() {
    let cables = [Proxy::new(), Proxy::new()];
    let [application, completion] = cables.each_ref().map(|cable| cable.endpoint.clone());
    let (mut a, at_a) = Talker::listens(listening("a"));
    a.dials(&[(&application, None)]);
    let mut last = None;
    for run in 1..=20 {
        let b = listening("b")
            .advertised(Lanes { application: application.clone(), completion: completion.clone() });
        let (mut b, bound) = Talker::join(b.generation(generation(run)));
        let bound = bound.unwrap();
        cables[0].leads_to(&Endpoint::try_from(&bound.application).unwrap());
        cables[1].leads_to(&Endpoint::try_from(&bound.completion).unwrap());
        if run % 3 == 0 {
            for cable in &cables {
                cable.tear();
            }
        }
        b.dials(&[(&at_a, (run % 2 == 0).then_some("a"))]);
        drop(last.take());
        come_to_rest(&mut [("a", &mut a), ("b", &mut b)], 1, &format!("run {run}"));
        assert_eq!((a.times_ready("b"), b.times_ready("a")), (run as usize, 1), "run {run}\n{}", a.story());
        last = Some(b);
    }
    assert_eq!(a.lost().len(), 19);
}
