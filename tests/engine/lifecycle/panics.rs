//! A handler that panics loses only the event that it was handling, and its sender learns that.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use wakeful::{
    DeclineReason, Endpoint, Event, OwnedEvent, Packet, Pressure, Publisher, SessionDialler, SessionEvent,
    SessionListener, Subscriber, host_fn,
};
use wakeful_testkit::mesh::{listening, mesh};
use wakeful_testkit::{
    Node, any, arrive, channel, ms, pair, pair_with, pass_all, rid, s, settle, until, until_lost, wait_until,
};

const COUNT: u8 = 200;

/// Panics without a line on standard error.
fn fail() -> ! {
    resume_unwind(Box::new("the handler has failed"))
}

/// Returns the first byte of a record.
fn number_of(event: &Event<'_>) -> Option<u8> {
    match event {
        Event::Message { parts, .. } | Event::Request { parts, .. } | Event::Published { parts, .. } => {
            Some(parts.get(0)?[0])
        }
        Event::Session(SessionEvent::Message { packet, .. }) => Some(packet.payload()[0]),
        _ => None,
    }
}

/// Turns until the handler has got the records from 1 to `last`, each once and in order. It panics at each event without a
/// record, and at the records for which `fails` is true.
fn handle_up_to(node: &mut Node, last: u8, fails: impl Fn(u8) -> bool) {
    let mut got = Vec::new();
    wait_until("all records", || {
        let mut has_failed = false;
        let mut later_calls = 0;
        let mut host = host_fn(|event, _| {
            later_calls += u32::from(has_failed);
            got.extend(number_of(&event));
            if number_of(&event).is_none_or(&fails) {
                has_failed = true;
                fail();
            }
        });
        let result = catch_unwind(AssertUnwindSafe(|| node.engine.turn_at(node.now, &mut host)));
        let text = result.err().map(|payload| *payload.downcast::<&str>().unwrap());
        assert_eq!((text, later_calls), (has_failed.then_some("the handler has failed"), 0));
        got.last() >= Some(&last)
    });
    assert_eq!(got, (1..=last).collect::<Vec<_>>());
}

/// Sends messages that share frames.
fn send_all(client: &mut Node) {
    let mut outbox = client.engine.outbox();
    for number in 1..=COUNT {
        // Without flow control, each message takes a slot of its own.
        wait_until("room", || outbox.send(&channel(), &[&[number]]).inspect_err(|_| outbox.flush()).is_ok());
    }
    drop(outbox);
    client.flush();
}

#[test]
fn the_sender_sees_only_the_earlier_messages_confirmed_if_the_panic_ends_the_engine() {
    for failing in [1, 2, 50, 64, 65, COUNT] {
        for is_dropped_by_unwinding in [false, true] {
            let (mut server, mut client) = pair();
            send_all(&mut client);
            handle_up_to(&mut server, failing, |number| number == failing);
            let engine = server.into_engine();
            let _ = catch_unwind(AssertUnwindSafe(move || {
                let _dropped = engine;
                if is_dropped_by_unwinding {
                    fail();
                }
            }));
            until_lost(&mut [&mut client]);
            let Some(OwnedEvent::Lost { peer, .. }) = client.events().pop() else { panic!("no loss") };
            let confirmed = peer.confirmed().unwrap();
            assert_eq!(confirmed.count(), u64::from(failing) - 1);
            assert!((1..failing).all(|number| confirmed.is_handled(number.into())));
        }
    }
}

#[test]
fn a_host_that_goes_on_gets_the_rest_and_the_sender_learns_which_message_has_failed() {
    let (mut server, mut client) = pair();
    let connection = client.engine.snapshot().connections[0].peer.connection();
    send_all(&mut client);
    handle_up_to(&mut server, COUNT, |number| number == 50);
    pass_all(&mut [&mut server, &mut client], ms(100), ms(100));
    let confirmed = client.engine.confirmed(connection).unwrap();
    let unhandled: Vec<_> = (1..=COUNT).filter(|number| !confirmed.is_handled((*number).into())).collect();
    assert_eq!(unhandled, [50]);
    assert_eq!((client.engine.delivery().pending, client.engine.delivery().discarded), (0, 1));
}

#[test]
fn a_grant_that_leaves_during_a_handler_does_not_confirm_its_message() {
    let (mut server, mut client) = pair();
    // This takes over a quarter of the window, so a grant is due. The handler's large message takes it along.
    client.engine.send(&channel(), &[&vec![1; 20_000]]).unwrap();
    client.flush();
    let mut pending = None;
    wait_until("the message", || {
        let mut host = host_fn(|event, outbox| {
            if let Event::Message { peer, .. } = event {
                outbox.send(peer, &[&vec![1; 30_000]]).unwrap();
                outbox.flush();
                settle(&mut [&mut client]);
                pending = Some(client.engine.delivery().pending);
            }
        });
        let _ = server.engine.turn_at(server.now, &mut host);
        pending.is_some()
    });
    assert_eq!(pending, Some(1));
    pass_all(&mut [&mut server, &mut client], ms(100), ms(100));
    assert!(client.engine.delivery().is_confirmed());
}

#[test]
fn held_messages_and_those_without_flow_control_survive_repeated_panics() {
    for is_held in [false, true] {
        for client in [Node::new(), Node::without_credit()] {
            let (mut server, mut client) = pair_with(client);
            send_all(&mut client);
            if is_held {
                server.engine.set_pressure(Pressure::Paused);
                settle(&mut [&mut server, &mut client]);
                server.engine.set_pressure(Pressure::Running);
            }
            handle_up_to(&mut server, COUNT, |number| number % 7 < 2);
        }
    }
}

#[test]
fn the_messages_of_a_node_to_itself_survive() {
    let (mut node, _) = Node::join(listening("a"));
    for number in 1..=20 {
        node.engine.send((&mesh(), &rid("a")), &[&[number]]).unwrap();
    }
    handle_up_to(&mut node, 20, |number| number == 5);
    assert_eq!((node.engine.delivery().pending, node.engine.delivery().discarded), (0, 1));
}

#[test]
fn a_request_whose_handler_panics_is_declined() {
    let (mut server, mut client) = pair();
    let request = client.engine.request(&channel(), &[&[1]], s(30)).unwrap();
    client.flush();
    handle_up_to(&mut server, 1, |_| true);
    until(&mut [&mut client, &mut server], "the answer", |nodes| !nodes[0].inbox.events.is_empty());
    assert_eq!(client.events(), [OwnedEvent::Declined { request, reason: DeclineReason::InternalFailure }]);
}

/// Returns a publisher, and a subscriber to which it has sent one batch.
fn with_published_batch() -> (Node, Node) {
    let mut source = Node::new();
    let at = source.engine.bind_publisher(Publisher::new(channel(), any()).numbered()).unwrap();
    let subscriber = Subscriber::new(channel()).numbered().filter(b"");
    let mut sink = Node::new();
    sink.engine.subscribe(subscriber.publisher(Endpoint::try_from(&at).unwrap())).unwrap();
    until(&mut [&mut sink, &mut source], "ready", |nodes| {
        nodes[1].now += ms(10);
        !nodes[0].inbox.events.is_empty()
    });
    let mut outbox = source.engine.outbox();
    for number in 1..=COUNT {
        outbox.publish(&channel(), b"t", &[&[number]]).unwrap();
    }
    drop(outbox);
    source.flush();
    (source, sink)
}

#[test]
fn the_rest_of_a_published_batch_survives() {
    let (_source, mut sink) = with_published_batch();
    handle_up_to(&mut sink, COUNT, |number| number % 7 < 2);
}

#[test]
fn a_panic_at_a_published_record_makes_a_drain_incomplete() {
    let (mut source, mut sink) = with_published_batch();
    sink.engine.drain(sink.now + s(60)).unwrap();
    handle_up_to(&mut sink, COUNT, |number| number % 7 < 2);
    until(&mut [&mut sink, &mut source], "the stop", |nodes| {
        nodes[0].now += ms(10);
        matches!(nodes[0].inbox.events.last(), Some(OwnedEvent::Stopped { .. }))
    });
    assert!(!sink.engine.is_drain_complete());
}

#[test]
fn the_packets_of_a_session_survive_even_a_panic_at_its_opening() {
    let mut server = Node::new();
    let at = server.engine.listen_sessions(SessionListener::new(channel(), any())).unwrap();
    let mut client = Node::new();
    client.engine.dial_session(SessionDialler::new(channel(), Endpoint::try_from(&at).unwrap())).unwrap();
    until(&mut [&mut client], "the session", |nodes| !nodes[0].inbox.events.is_empty());
    let session = client.engine.snapshot().sessions[0].session.id();
    for number in 1..=COUNT {
        client.engine.push(session, Packet::new("m", &[number])).unwrap();
    }
    client.flush();
    arrive();
    handle_up_to(&mut server, COUNT, |number| number % 7 < 2);
}

#[test]
fn a_panic_during_a_stop_leaves_the_last_events_to_the_next_call() {
    let (mut server, _client) = pair();
    assert!(catch_unwind(AssertUnwindSafe(|| server.engine.stop(&mut host_fn(|_, _| fail())))).is_err());
    server.engine.stop(&mut server.inbox);
    assert!(matches!(server.events()[..], [OwnedEvent::Stopped { .. }]));
}
