//! Tests of messages and requests between mesh nodes.

use std::time::Duration;

use wakeful::{Event, NoRoute, Outbox, OwnedEvent, Pressure, SendError, StopReason};
use wakeful_testkit::mesh::{count, listening, mesh, mesh_pair, named, plain, weight};
use wakeful_testkit::{Config, Node, arrive, ms, pass_all, rid, s, spend, until, until_ready};

#[test]
fn a_message_event_names_the_channel_only_if_the_message_was_sent_to_one() {
    let (mut a, mut b) = mesh_pair();
    a.outbox().send((&mesh(), &rid("b")), &[b"to you"]).unwrap();
    a.outbox().send((&mesh(), &named("work")), &[b"to work"]).unwrap();
    until(&mut [&mut a, &mut b], "both", |nodes| nodes[1].inbox.events.len() == 2);
    let events = b.events();
    let [OwnedEvent::Message { channel: None, .. }, OwnedEvent::Message { channel: Some(channel), .. }] =
        &events[..]
    else {
        panic!("{events:?}");
    };
    assert_eq!(channel, "work");
}

#[test]
fn either_node_of_a_pair_can_answer_a_request() {
    let (mut a, mut b) = mesh_pair();
    a.inbox.echo = true;
    b.inbox.echo = true;
    a.outbox().request((&mesh(), &named("work")), &[b"one"], s(5)).unwrap();
    b.outbox().request((&mesh(), &rid("a")), &[b"two"], s(5)).unwrap();
    until(&mut [&mut a, &mut b], "answers", |nodes| {
        nodes
            .iter()
            .all(|node| node.inbox.events.iter().any(|event| matches!(event, OwnedEvent::Replied { .. })))
    });
}

#[test]
fn a_node_can_answer_its_own_channel_call() {
    let (mut a, _) = Node::join(listening("a").serve(named("work"), weight(1)));
    a.inbox.echo = true;
    a.outbox().request((&mesh(), &named("work")), &[b"mine"], s(5)).unwrap();
    let _ = a.turn();
    let _ = a.turn();
    let events = a.events();
    assert!(
        matches!(&events[..], [OwnedEvent::Replied { parts, .. }] if parts == &[b"mine".to_vec()]),
        "{events:?}"
    );
    let nobody = a.outbox().send((&mesh(), &named("other")), &[b"?"]);
    assert_eq!(nobody, Err(SendError::RouteNotConnected(NoRoute::NotFound)));
    assert_eq!(
        a.outbox().send((&mesh(), &rid("x")), &[b"?"]),
        Err(SendError::RouteNotConnected(NoRoute::NotFound))
    );
}

/// Contract §5: no host calls a node that does not serve. This rule covers a node's calls to itself, too.
#[test]
fn a_nodes_call_to_itself_fails_at_once_while_its_host_does_not_serve() {
    let unavailable = Err(SendError::RouteNotConnected(NoRoute::Unavailable));
    let mut a = Node::new();
    a.engine.prepare().unwrap();
    a.engine.join(listening("a").serve(named("work"), weight(1))).unwrap();
    assert_eq!(a.engine.send((&mesh(), &named("work")), &[b"?"]), unavailable);
    assert_eq!(a.engine.send((&mesh(), &rid("a")), &[b"?"]), unavailable);
    a.engine.resume().unwrap();
    a.engine.send((&mesh(), &named("work")), &[b"!"]).unwrap();
    let _ = a.turn();
    assert!(matches!(&a.events()[..], [OwnedEvent::Message { .. }]));
    a.engine.relocate(None).unwrap();
    assert_eq!(a.engine.send((&mesh(), &rid("a")), &[b"?"]), unavailable);
}

#[test]
fn all_channel_calls_of_a_preparing_node_go_to_the_nodes_that_serve() {
    let (mut b, at) = Node::listens(listening("b").serve(named("work"), weight(1)));
    let (mut a, _) = Node::join(plain("a").serve(named("work"), weight(1)).peer(at));
    until_ready(&mut [&mut a, &mut b], 1);
    b.events();
    a.engine.prepare().unwrap();
    for _ in 0..10 {
        a.engine.send((&mesh(), &named("work")), &[b"!"]).unwrap();
    }
    let _ = a.turn();
    assert_eq!(a.engine.snapshot().counters.work_refused, 0, "the node must not call itself");
    until(&mut [&mut b], "all ten messages", |nodes| {
        count(&nodes[0].inbox.events, |event| matches!(event, OwnedEvent::Message { .. })) == 10
    });
}

/// Contract §9: a pause holds back the application lanes. Replies come on the completion lane, so they still
/// arrive.
#[test]
fn a_paused_host_gets_replies_at_once_and_messages_after_the_pause() {
    let (mut a, mut b) = mesh_pair();
    b.inbox.echo = true;
    a.outbox().set_pressure(Pressure::Paused);
    b.outbox().send((&mesh(), &rid("a")), &[b"later"]).unwrap();
    a.outbox().request((&mesh(), &named("work")), &[b"now"], s(5)).unwrap();
    until(&mut [&mut a, &mut b], "the answer", |nodes| !nodes[0].inbox.events.is_empty());
    pass_all(&mut [&mut a, &mut b], s(2), s(1));
    let events = a.events();
    assert!(matches!(&events[..], [OwnedEvent::Replied { .. }]), "{events:?}");
    a.outbox().set_pressure(Pressure::Running);
    until(&mut [&mut a, &mut b], "the message", |nodes| !nodes[0].inbox.events.is_empty());
    assert!(matches!(&a.events()[..], [OwnedEvent::Message { .. }]));
}

#[test]
fn a_pause_also_holds_back_a_nodes_messages_to_itself() {
    let (mut a, _) = Node::join(listening("a"));
    a.outbox().set_pressure(Pressure::Paused);
    a.outbox().send((&mesh(), &rid("a")), &[b"later"]).unwrap();
    assert!(!a.turn().work_left && a.events().is_empty());
    a.outbox().set_pressure(Pressure::Running);
    let _ = a.turn();
    assert!(matches!(&a.events()[..], [OwnedEvent::Message { .. }]));
}

#[test]
fn a_node_queues_at_most_1024_records_to_itself_and_receives_64_a_turn() {
    let (mut a, _) = Node::join(listening("a"));
    let sent = (0..100_000).take_while(|_| a.outbox().send((&mesh(), &rid("a")), &[b"!"]).is_ok()).count();
    assert_eq!(sent, 1_024, "the bound of the loopback queue");
    assert_eq!(a.outbox().send((&mesh(), &rid("a")), &[b"!"]), Err(SendError::WouldBlock));
    let report = a.turn();
    assert!(report.records <= 64 && report.work_left, "{report:?}");
    assert_eq!(report.stopped, StopReason::Shares);
    while a.turn().work_left {}
    let events = a.events();
    assert_eq!(
        (events.len(), count(&events, |event| matches!(event, OwnedEvent::Writable { .. }))),
        (1_025, 1)
    );
}

/// The host pauses after each record, and ends the pause before the next turn.
#[test]
fn a_host_that_pauses_in_each_turn_gets_the_messages_of_other_nodes_too() {
    let (mut a, mut b) = mesh_pair();
    (0..50).for_each(|_| a.outbox().send((&mesh(), &rid("a")), &[b"own"]).unwrap());
    b.outbox().send((&mesh(), &rid("a")), &[b"other"]).unwrap();
    let _ = b.turn();
    let mut heard = Vec::new();
    for _ in 0..20 {
        arrive();
        a.engine.set_pressure(Pressure::Running);
        let _ = a.engine.turn_at(a.now, &mut |event: Event<'_>, outbox: &mut Outbox<'_>| {
            if let Event::Message { peer, .. } = event {
                heard.push(peer.rid().to_string());
                outbox.set_pressure(Pressure::Paused);
            }
        });
    }
    assert!(heard.len() >= 10 && heard.contains(&"b".to_owned()), "{heard:?}");
}

/// The time of a node's records to itself does not count against the shares of its peers.
#[test]
fn slow_records_of_a_node_to_itself_leave_its_peers_their_shares() {
    let (mut b, at) = Node::listens(listening("b"));
    let config = Config { share_time_max: ms(10), receiving_time_max: ms(100), ..Config::default() };
    let (mut a, _) = Node::join_with(config, plain("a").peer(at));
    until_ready(&mut [&mut a, &mut b], 1);
    (0..20).for_each(|_| b.outbox().send((&mesh(), &rid("a")), &[&[0; 5_000]]).unwrap());
    // A record of 5,000 bytes is never packed, so the records arrive one by one.
    for _ in 0..5 {
        a.outbox().send((&mesh(), &rid("a")), &[b"slow"]).unwrap();
        arrive();
        let _ = a.engine.turn_at(a.now, &mut |event: Event<'_>, _: &mut Outbox<'_>| {
            if let Event::Message { parts, .. } = event
                && parts.iter().map(<[u8]>::len).sum::<usize>() == 4
            {
                spend(ms(12));
            }
        });
    }
    assert_eq!(a.engine.snapshot().connections[0].capped.by_time, 0);
}

/// If the turn's time for receiving is shorter than the time of one share, it also limits the records that a
/// node sends to itself.
#[test]
fn slow_records_of_a_node_to_itself_end_with_the_turns_time() {
    let config = Config {
        receiving_time_max: Duration::from_micros(100),
        share_time_max: ms(10),
        ..Config::default()
    };
    let mut a = Node::with(config);
    a.engine.join(listening("a")).unwrap();
    for _ in 0..10 {
        a.outbox().send((&mesh(), &rid("a")), &[b"!"]).unwrap();
    }
    let mut handled = 0;
    let _ = a.engine.turn(&mut |_: Event<'_>, _: &mut Outbox<'_>| {
        spend(Duration::from_micros(60));
        handled += 1;
    });
    assert!((1..=2).contains(&handled), "{handled} records of 60 µs in 100 µs");
}
