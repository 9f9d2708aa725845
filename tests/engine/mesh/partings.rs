//! Tests of how a pair ends: by the loss of either lane, or by an orderly close on one lane after records on
//! the other.

use std::cell::Cell;
use std::ops::Range;

use wakeful::{Endpoint, Event, Lanes, LostReason, NodeEndpoint, Outbox, OwnedEvent, Pressure};
use wakeful_testkit::mesh::{count, listening, mesh, plain};
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::raw::{
    ADMIT, APPLICATION, COMPLETION, LAST_PROBE, RawNode, STOPPED, UPDATE, ack, head, node_send, probe,
};
use wakeful_testkit::steps::{is_lost, losses};
use wakeful_testkit::{Node, arrive, ms, rid, s, settle, spend, until, until_lost, until_ready, wait_until};

use super::cables::{Talker, come_to_rest};
use super::replacement::{dialled, second, served};

#[test]
fn the_loss_of_either_lane_ends_the_pair_once_and_leaves_nothing() {
    for first_is in [served, dialled] {
        for leg in [APPLICATION, COMPLETION] {
            let (mut node, at, mut first) = first_is();
            first.lane(leg).kill();
            until(&mut [&mut node], "readiness is withdrawn", |nodes| nodes[0].ready_peers() == 0);
            assert!(node.outbox().send((&mesh(), &rid("peer")), &[b"?"]).is_err());
            until(&mut [&mut node], "the lost event", |nodes| !nodes[0].inbox.events.is_empty());
            settle(&mut [&mut node]);
            assert_eq!(losses(&mut node), [LostReason::Transport], "lane {leg}");
            let mut next = second(&at, &first, 1);
            next.open(&mut node);
            assert_eq!(node.peers(), ["peer"]);
            first.kill();
            until(&mut [&mut node], "nothing is left of the first pair", |nodes| {
                nodes[0].engine.snapshot().fenced_open == 0
            });
            assert_eq!(node.peers(), ["peer"]);
        }
    }
}

#[test]
fn both_ends_report_a_transport_loss_when_a_pair_loses_one_lane() {
    for leg in 0..2 {
        for dialler in 0..2 {
            let cables = [Proxy::new(), Proxy::new()];
            let [application, completion] = cables.each_ref().map(|cable| cable.endpoint.clone());
            let names = [["a", "b"], ["b", "a"]][dialler];
            let (mut there, bound) = Talker::join(
                listening(names[1]).advertised(Lanes { application: application.clone(), completion }),
            );
            let bound = bound.unwrap();
            cables[0].leads_to(&Endpoint::try_from(&bound.application).unwrap());
            cables[1].leads_to(&Endpoint::try_from(&bound.completion).unwrap());
            let (mut here, _) = Talker::join(listening(names[0]));
            here.dials(&[(&application, None)]);
            let case = format!("lane {leg}, dialled by {}", names[0]);
            come_to_rest(&mut [(names[0], &mut here), (names[1], &mut there)], 1, &case);
            cables[leg].tear();
            until_told(&mut [&mut here, &mut there], &case);
            come_to_rest(&mut [(names[0], &mut here), (names[1], &mut there)], 1, &case);
            for node in [&here, &there] {
                assert_eq!(node.lost(), [LostReason::Transport], "{case}\n{}", node.story());
            }
        }
    }
}

/// Turns both nodes until each has lost the other.
fn until_told(nodes: &mut [&mut Talker; 2], case: &str) {
    for _ in 0..2_000 {
        if nodes.iter().all(|node| !node.lost().is_empty()) {
            return;
        }
        for node in nodes.iter_mut() {
            let _ = node.step(ms(0));
        }
    }
    panic!("{case}: no lost event at one of the nodes\n{}\n{}", nodes[0].story(), nodes[1].story());
}

/// Returns the numbers in the messages that a node got before its last event, and the reason of that loss.
fn numbers_and_end(node: &mut Node) -> (Vec<u32>, LostReason) {
    let events = node.events();
    let Some((&OwnedEvent::Lost { reason, .. }, before)) = events.split_last() else {
        panic!("{:?}", events.last());
    };
    let number = |event: &OwnedEvent| match event {
        OwnedEvent::Message { parts, .. } => u32::from_be_bytes(parts[0][..].try_into().unwrap()),
        event => panic!("{event:?}"),
    };
    (before.iter().map(number).collect(), reason)
}

fn send_numbers(peer: &RawNode, numbers: Range<u32>) {
    for number in numbers {
        peer.send(APPLICATION, &node_send(), &[&number.to_be_bytes()]);
    }
}

#[test]
fn records_before_an_orderly_close_on_the_other_lane_are_delivered() {
    for first_is in [served, dialled] {
        let (mut node, _, mut first) = first_is();
        send_numbers(&first, 0..1_000);
        first.stop(&mut node);
        until_lost(&mut [&mut node]);
        first.kill();
        assert_eq!(numbers_and_end(&mut node), ((0..1_000).collect(), LostReason::Orderly));
        until(&mut [&mut node], "nothing is left", |nodes| nodes[0].engine.snapshot().fenced_open == 0);
    }
}

/// Lets that time pass on both clocks of a node.
fn pass_100_ms(node: &mut Node) {
    spend(ms(100));
    let _ = node.pass(ms(100));
    arrive();
}

fn pass_a_second(node: &mut Node) {
    (0..10).for_each(|_| pass_100_ms(node));
}

/// A lost packet or a starved thread can delay one lane by seconds. The late ACK of an earlier probe proves nothing, and
/// neither does a close that leaves the last probe unanswered: it may be a reset.
#[test]
fn records_that_arrive_long_after_an_orderly_close_on_the_other_lane_are_delivered() {
    type End = (fn(&mut RawNode, &mut Node), LostReason);
    const ENDS: [End; 2] = [
        (RawNode::answer_last_probe, LostReason::Orderly),
        (|peer, _| peer.lane(APPLICATION).close(), LostReason::Transport),
    ];
    for first_is in [served, dialled] {
        for (end, reason) in ENDS {
            let (mut node, _, mut first) = first_is();
            first.update(STOPPED);
            until(&mut [&mut node], "the orderly close", |nodes| nodes[0].ready_peers() == 0);
            for second in 0..10 {
                pass_a_second(&mut node);
                send_numbers(&first, 10 * second..10 * (second + 1));
                first.send(APPLICATION, &ack(1), &[]);
            }
            end(&mut first, &mut node);
            until_lost(&mut [&mut node]);
            assert_eq!(numbers_and_end(&mut node), ((0..100).collect(), reason));
        }
    }
}

/// Input at a closed socket resets the connection, and the peer's kernel then discards the records that it still holds. Here
/// the application lane stays open, as it seems to while those records are delayed.
#[test]
fn a_node_that_stops_and_closes_200_ms_later_gets_no_probe() {
    for first_is in [served, dialled] {
        let (mut node, _, mut first) = first_is();
        first.update(STOPPED);
        until(&mut [&mut node], "the orderly close", |nodes| nodes[0].ready_peers() == 0);
        (0..3).for_each(|_| pass_100_ms(&mut node));
        first.lane(COMPLETION).close();
        arrive();
        (0..3).for_each(|_| pass_a_second(&mut node));
        assert_eq!(first.probes(), [0; 0]);
        send_numbers(&first, 0..20);
        first.lane(APPLICATION).close();
        until_lost(&mut [&mut node]);
        assert_eq!(numbers_and_end(&mut node), ((0..20).collect(), LostReason::Orderly));
    }
}

/// On libzmq, the listener cannot close the lanes of one peer while another has not confirmed its messages.
#[test]
fn a_node_that_waits_for_a_slow_peer_answers_the_last_probe_of_another() {
    let (mut leaving, at) = Node::listens(listening("leaving"));
    let (mut slow, _) = Node::join(plain("slow").peer(at.clone()));
    let mut other = Node::without_credit();
    other.engine.join(plain("other").peer(at)).unwrap();
    until(&mut [&mut leaving, &mut slow, &mut other], "both peers", |nodes| nodes[0].ready_peers() == 2);
    slow.engine.set_pressure(Pressure::Paused);
    leaving.engine.send((&mesh(), &rid("slow")), &[b"unconfirmed"]).unwrap();
    leaving.engine.drain(leaving.now + s(60)).unwrap();
    settle(&mut [&mut leaving, &mut slow, &mut other]);
    for _ in 0..20 {
        let _ = leaving.pass(ms(100));
        arrive();
        pass_100_ms(&mut other);
    }
    assert_eq!(losses(&mut other), [LostReason::Orderly]);
}

/// Its last records may be missing, so the host must not hear of a graceful close.
#[test]
fn a_node_that_stops_and_then_neither_closes_nor_answers_is_lost_as_a_transport_failure() {
    for first_is in [served, dialled] {
        let (mut node, _, mut first) = first_is();
        first.update(STOPPED);
        until(&mut [&mut node], "the orderly close", |nodes| nodes[0].ready_peers() == 0);
        (0..14).for_each(|_| pass_a_second(&mut node));
        assert_eq!(node.events(), []);
        pass_a_second(&mut node);
        until_lost(&mut [&mut node]);
        assert_eq!(losses(&mut node), [LostReason::Transport]);
        assert_eq!(first.probes(), [LAST_PROBE]);
    }
}

/// The host needs half a second for the last records of a peer, and still gets all of them.
#[test]
fn a_slow_host_gets_every_record_that_came_before_a_transport_loss() {
    for first_is in [served, dialled] {
        for (records, takes) in [(100, ms(5)), (3, ms(250))] {
            let (mut node, _, mut first) = first_is();
            for _ in 0..records {
                first.send(APPLICATION, &node_send(), &[b"last"]);
            }
            arrive();
            first.kill();
            let (heard, lost) = (Cell::new(0), Cell::new(None));
            let mut host = |event: Event<'_>, _: &mut Outbox<'_>| match event {
                Event::Message { .. } => {
                    heard.set(heard.get() + 1);
                    spend(takes);
                }
                Event::Lost { reason, .. } => lost.set(Some(reason)),
                _ => {}
            };
            for _ in 0..5_000 {
                let _ = node.engine.turn_at(node.now, &mut host);
                if lost.get().is_some() {
                    break;
                }
                node.pause();
            }
            assert_eq!((heard.get(), lost.get()), (records, Some(LostReason::Transport)));
        }
    }
}

/// The last record arrives while the host handles another peer's record for longer than the engine waits for last
/// records. The engine has not polled in that time.
#[test]
fn a_slow_record_of_another_peer_does_not_shorten_the_wait_for_last_records() {
    let (mut node, at, mut leaving) = dialled();
    let other = RawNode::enter("other", &at, &mut node);
    node.events();
    leaving.lane(COMPLETION).kill();
    until(&mut [&mut node], "the loss of one lane", |nodes| nodes[0].ready_peers() == 1);
    // The other lane is quiet, but not yet for 200 ms.
    for _ in 0..5 {
        spend(ms(10));
        let _ = node.turn();
    }
    other.send(APPLICATION, &node_send(), &[b"slow"]);
    let (mut heard, lost) = (Vec::new(), Cell::new(None));
    let mut host = |event: Event<'_>, _: &mut Outbox<'_>| match event {
        Event::Message { peer, .. } => {
            heard.push(peer.rid().to_string());
            if peer.rid() == &rid("other") {
                leaving.send(APPLICATION, &node_send(), &[b"last"]);
                arrive();
                spend(ms(250));
            }
        }
        Event::Lost { reason, .. } => lost.set(Some(reason)),
        _ => {}
    };
    wait_until("the end", || {
        let _ = node.engine.turn_at(node.now, &mut host);
        lost.get().is_some()
    });
    assert_eq!((heard, lost.get()), (vec!["other".into(), "peer".into()], Some(LostReason::Transport)));
}

#[test]
fn a_peer_receives_every_record_that_an_engine_sent_before_it_stopped() {
    for (stops, stays) in [("a", "b"), ("b", "a")] {
        for dials in [true, false] {
            let (mut one, at_one) = Node::listens(listening(stops));
            let (mut other, at_other) = Node::listens(listening(stays));
            let (dialler, to) = if dials { (&mut one, at_other) } else { (&mut other, at_one) };
            let to = NodeEndpoint { endpoint: to, rid: None };
            dialler.outbox().set_node_endpoints(&mesh(), 0, &[to]).unwrap();
            until_ready(&mut [&mut one, &mut other], 1);
            settle(&mut [&mut one, &mut other]);
            other.events();
            let mut sent = 0;
            while sent < 500 && one.outbox().send((&mesh(), &rid(stays)), &[b"last words"]).is_ok() {
                sent += 1;
            }
            one.engine.stop(&mut one.inbox);
            until(&mut [&mut other], "the end", |nodes| {
                count(&nodes[0].inbox.events, |event| matches!(event, OwnedEvent::Lost { .. })) == 1
            });
            let events = other.events();
            assert!(matches!(events.last(), Some(OwnedEvent::Lost { reason: LostReason::Orderly, .. })));
            assert_eq!(
                events.len(),
                sent + 1,
                "{stops} stops, {dials}: every record before the close arrives"
            );
            assert_eq!(sent, 500);
        }
    }
}

/// A dialler closes in order during the opening or right after it. Its transport ends before the acceptor
/// reads its last records. These records must not count as protocol errors.
#[test]
fn an_orderly_close_read_after_the_transport_ended_is_not_a_protocol_error() {
    for opened in [false, true] {
        let (mut node, at) = Node::listens(listening("node"));
        let mut peer = RawNode::dialling("peer", &at);
        peer.open_application(&mut node);
        peer.open_completion();
        peer.wait(&mut node, COMPLETION, ADMIT);
        node.events();
        if opened {
            peer.send(APPLICATION, &probe(1), &[]);
            peer.send(APPLICATION, &node_send(), &[b"last words"]);
            peer.update(STOPPED);
        } else {
            peer.admission.revision += 1;
            peer.admission.state = STOPPED;
            peer.send(APPLICATION, &head(UPDATE, &peer.body(APPLICATION)), &[]);
        }
        // The records and the transport's end both wait for the engine's next turn.
        arrive();
        peer.kill();
        until(&mut [&mut node], "the end", |nodes| {
            !nodes[0].inbox.events.is_empty() && nodes[0].peers().is_empty()
        });
        until(&mut [&mut node], "the lost event", |nodes| count(&nodes[0].inbox.events, is_lost) == 1);
        let events = node.events();
        assert_eq!(node.engine.snapshot().counters.protocol_errors, 0, "{events:?}");
        let messages = count(&events, |event| matches!(event, OwnedEvent::Message { .. }));
        assert_eq!(messages, usize::from(opened), "the last words: {events:?}");
        assert!(matches!(
            events.last(),
            Some(OwnedEvent::Lost { reason: LostReason::Orderly | LostReason::Transport, .. })
        ));
    }
}
