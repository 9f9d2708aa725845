//! A host that only queues messages, and confirms each when it has dealt with it.

use wakeful::internal::OfferFlowControl;
use wakeful::{Confirmation, ConnectionId, DueReason, Event, LostReason, Outbox, OwnedEvent, host_fn};
use wakeful_testkit::mesh::{listening, mesh, weight};
use wakeful_testkit::stream::{End, TCP, Way, pass, pass_seconds, ready, run};
use wakeful_testkit::{Node, channel, ms, s, transport};

/// Returns a receiver, its sender, and the confirmations of the messages that the receiver has got.
fn with_deferred<const N: usize>(way: Way) -> ([End; 2], [Confirmation; N]) {
    let mut ends = way.pair();
    // The real clock decides no deadline of theirs.
    pass(&mut ends, s(3_600));
    let deferred = send_and_defer(&mut ends, 0);
    (ends, deferred)
}

fn send_and_defer<const N: usize>(ends: &mut [End; 2], receiver: usize) -> [Confirmation; N] {
    ends[receiver].host.deferred = Some(Vec::new());
    ends[1 - receiver].burst(N as u64);
    run(ends, |ends| ends[receiver].host.messages == N as u64);
    ends[receiver].host.deferred.take().unwrap().try_into().unwrap()
}

/// Returns the confirmation of a message from a server to its client.
fn push_and_defer(ends: &mut [End; 2]) -> Confirmation {
    ends[1].host.deferred = Some(Vec::new());
    let client = ends[0].status().peer.connection();
    ends[0].engine.send(wakeful::Target::Peer(client), &[&[0; 8]]).unwrap();
    run(ends, |[_, client]| client.host.messages == 1);
    ends[1].host.deferred.take().unwrap().remove(0)
}

fn is_drained(end: &End) -> bool {
    end.host.others.iter().any(|it| matches!(it, OwnedEvent::Drained { .. }))
}

/// Returns how many of the sender's messages are pending and discarded, behind the answer to a later probe.
fn fates(ends: &mut [End; 2]) -> (u64, u64) {
    pass_seconds(ends, 7);
    let delivery = ends[1].engine.delivery();
    (delivery.pending, delivery.discarded)
}

#[test]
fn a_sender_learns_the_fates_up_to_the_first_message_that_is_still_deferred() {
    for way in TCP {
        let (mut ends, [first, second, third]) = with_deferred(way);
        ends[1].burst(1);
        assert_eq!((fates(&mut ends), ends[0].host.messages), ((4, 0), 4));
        ends[0].engine.confirm_discarded(second);
        assert_eq!(fates(&mut ends), (4, 0));
        ends[0].engine.confirm(first);
        assert_eq!(fates(&mut ends), (2, 1));
        ends[0].engine.confirm(third);
        let due = ends[0].engine.next_due().unwrap();
        assert!(due.at <= ends[0].now + ms(50) && due.reason <= DueReason::Confirmation, "{due:?}");
        assert_eq!(fates(&mut ends), (0, 1));
    }
}

#[test]
fn the_deferred_messages_of_a_host_that_ends_are_unconfirmed() {
    for way in TCP {
        let (mut ends, [first, second, _third]) = with_deferred(way);
        ends[0].engine.confirm(first);
        let deadline = ends[0].now + s(1);
        ends[0].engine.drain(deadline).unwrap();
        pass(&mut ends, s(2));
        run(&mut ends, |[receiver, sender]| receiver.host.has_stopped && !sender.host.lost.is_empty());
        ends[0].engine.confirm(second);
        assert_eq!((ends[1].host.lost[0].1.pending, ends[1].host.lost[0].1.discarded), (2, 0));
    }
}

#[test]
fn a_drain_of_either_end_waits_for_a_deferred_confirmation() {
    for (way, receiver, leaver) in TCP.into_iter().flat_map(|way| (0..4).map(move |it| (way, it / 2, it % 2)))
    {
        // A node that serves no channel gets no message.
        if way.is_mesh && receiver == 1 {
            continue;
        }
        let mut ends = way.pair();
        pass(&mut ends, s(3_600));
        let message = if receiver == 0 {
            let [message] = send_and_defer(&mut ends, 0);
            message
        } else {
            push_and_defer(&mut ends)
        };
        let deadline = ends[leaver].now + s(600);
        ends[leaver].engine.drain(deadline).unwrap();
        pass_seconds(&mut ends, 20);
        assert!(ends.iter().all(|end| end.host.lost.is_empty() && !end.host.has_stopped));

        ends[receiver].engine.confirm(message);
        pass(&mut ends, ms(50));
        run(&mut ends, |ends| ends[leaver].host.has_stopped && !ends[1 - leaver].host.lost.is_empty());
        assert_eq!(ends[1 - leaver].host.lost[0].0, LostReason::Orderly);
        assert!(ends[1 - receiver].host.lost[0].1.is_confirmed(), "{way:?}, {receiver}, {leaver}");
    }
}

#[test]
fn the_drain_of_a_registration_waits_for_a_deferred_confirmation() {
    for way in TCP {
        let (mut ends, [message]) = with_deferred(way);
        ends[0].engine.drain_registration(&way.registration(), None).unwrap();
        pass_seconds(&mut ends, 20);
        assert!(!is_drained(&ends[0]));
        ends[0].engine.confirm(message);
        run(&mut ends, |[receiver, _]| is_drained(receiver));
    }
}

#[test]
fn no_drain_waits_for_the_confirmations_of_a_connection_that_has_ended() {
    for (way, closer) in TCP.into_iter().flat_map(|way| [(way, 0), (way, 1)]) {
        let (mut ends, [first, _second]) = with_deferred(way);
        ends[0].engine.drain_registration(&way.registration(), None).unwrap();
        let connection = ends[closer].status().peer.connection();
        ends[closer].engine.outbox().close(connection);
        run(&mut ends, |[receiver, _]| !receiver.host.lost.is_empty());
        ends[0].engine.confirm(first);
        pass(&mut ends, s(1));
        run(&mut ends[..1], |ends| is_drained(&ends[0]));
    }
}

#[test]
fn a_client_that_has_given_a_message_up_still_waits_for_the_last_call_of_its_server() {
    let mut ends = TCP[0].pair();
    pass(&mut ends, s(3_600));
    let message = push_and_defer(&mut ends);
    let [_, client] = &mut ends;
    client.engine.confirm_discarded(message);
    client.engine.drain(client.now + s(600)).unwrap();
    for _ in 0..2 {
        client.now += s(1);
        client.turn();
    }
    assert!(!client.host.has_stopped);
    run(&mut ends, |[_, client]| client.host.has_stopped);
}

/// Returns a node that has got a message from itself, and what the handler of that message has returned.
fn after_own_message<T>(handler: impl Fn(ConnectionId, &mut Outbox<'_>) -> T) -> (Node, T) {
    let (mut node, _) = Node::join(listening("a").serve(channel(), weight(100)));
    node.engine.send((&mesh(), &channel()), &[b"!"]).unwrap();
    let mut result = None;
    // A turn that is preempted may end before its first record.
    for _ in 0..1_000 {
        let _ = node.engine.turn(&mut host_fn(|event, outbox| {
            if let Event::Message { peer, .. } = event {
                result = Some(handler(peer.connection(), outbox));
            }
        }));
        if let Some(result) = result {
            return (node, result);
        }
    }
    panic!("the message never comes");
}

#[test]
fn a_node_defers_its_messages_to_itself() {
    let (mut node, [first, again]) =
        after_own_message(|own, outbox| [outbox.defer_confirmation(own), outbox.defer_confirmation(own)]);
    assert_eq!((again, node.engine.delivery().pending), (None, 1));
    node.engine.confirm(first.unwrap());
    assert!(node.engine.delivery().is_confirmed());
}

#[test]
fn a_node_cannot_take_back_the_confirmation_of_its_own_message() {
    let (mut node, own) = after_own_message(|own, _| own);
    assert!(node.engine.delivery().is_confirmed());
    assert_eq!(node.engine.outbox().defer_confirmation(own), None);
}

#[test]
fn a_peer_without_flow_control_leaves_nothing_to_defer() {
    let (mut receiver, at) = TCP[0].receiver();
    receiver.host.deferred = Some(Vec::new());
    let engine = transport::builder(wakeful_testkit::seeded()).flow_control(false).build().unwrap();
    let mut ends = ready([receiver, TCP[0].end(engine).dialling(&[at])]);
    ends[1].burst(1);
    run(&mut ends, |[receiver, _]| receiver.host.messages == 1);
    assert_eq!(ends[0].host.deferred, Some(Vec::new()));
}

#[test]
fn a_client_keeps_a_retired_server_until_it_has_confirmed_its_message() {
    let mut ends = TCP[0].pair();
    pass(&mut ends, s(3_600));
    let message = push_and_defer(&mut ends);
    let (_listener, other) = wakeful_testkit::mute();
    ends[1].set_list(&[other]);
    pass_seconds(&mut ends, 10);
    assert!(ends.iter().all(|end| end.host.lost.is_empty()));
    ends[1].engine.confirm(message);
    pass(&mut ends, ms(50));
    run(&mut ends, |ends| ends.iter().all(|end| !end.host.lost.is_empty()));
    assert_eq!(ends[1].host.lost[0].0, LostReason::Retired);
    assert!(ends[0].host.lost[0].1.is_confirmed());
}
