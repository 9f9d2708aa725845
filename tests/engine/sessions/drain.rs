//! Sessions while the host prepares, drains, unregisters or stops.

use std::io::Write;
use std::net::Shutdown;

use wakeful::{
    CloseReason, Event, HostState, OwnedEvent, OwnedSessionEvent, RegisterError, SendError, SessionEnd,
    SessionEvent, host_fn,
};
use wakeful_testkit::Config;
use wakeful_testkit::{Node, arrive, channel, fill_by, ms, s, seeded, spend, transport, wait_until};

use super::client::*;
use super::kit::*;

const REFUSED: &str = "the server takes no new sessions";

/// Returns how many answers a stopped host has left undone.
fn stopped(rig: &Rig) -> Option<usize> {
    match rig.node.inbox.events.last() {
        Some(OwnedEvent::Stopped { unfinished, .. }) => Some(unfinished.replies),
        _ => None,
    }
}

#[test]
fn a_drain_refuses_new_sessions_closes_idle_ones_and_finishes_accepted_requests() {
    let mut rig = Rig::new();
    let ((idle, idle_id), (busy, busy_id)) = (rig.open(), rig.open());
    let token = rig.asked(&busy, 1);
    rig.node.engine.drain(rig.node.now + s(60)).unwrap();
    rig.ends_with(&idle, &closing(4, ""));
    drop(idle);
    assert_eq!(rig.closed(), (idle_id, SessionEnd::Drained));
    rig.ends_with(&rig.connect(), &closing(4, REFUSED));

    rig.pass(s(2));
    rig.write(&busy, &[request(2, b""), message(b"still")].concat());
    rig.sends(&busy, &[PING.repeat(2), error(2, "ShuttingDown", "ShuttingDown")].concat());
    assert_eq!((rig.payload(), stopped(&rig)), (b"still".to_vec(), None));

    rig.outbox().session_reply(token, HI).unwrap();
    rig.ends_with(&busy, &[response(1, b"hi"), closing(4, "")].concat());
    drop(busy);
    assert_eq!(rig.closed(), (busy_id, SessionEnd::Drained));
    rig.until("the stop", |rig| stopped(rig) == Some(0));
    assert_eq!(rig.node.engine.next_due(), None);
    assert!(rig.node.engine.is_drain_complete());
}

#[test]
fn a_drain_keeps_the_socket_of_a_closed_session_for_a_client_that_reads_late() {
    let mut rig = Rig::new();
    let (client, id) = rig.open();
    rig.outbox().close_session(id, CloseReason::Idle, "");
    rig.node.engine.drain(rig.node.now + s(600)).unwrap();
    rig.pass(s(30));
    assert_eq!(stopped(&rig), None);
    rig.ends_with(&client, &closing(2, ""));
    drop(client);
    rig.until("the stop", |rig| stopped(rig) == Some(0));
}

#[test]
fn a_drain_sees_the_close_of_a_client_behind_all_that_it_has_sent_since_its_session_ended() {
    for unregisters in [false, true] {
        let mut rig = Rig::new();
        let ((mut client, id), flood, mut at) = (rig.open(), message(LARGEST), 0);
        rig.outbox().close_session(id, CloseReason::Idle, "");
        fill_by(|| {
            let _ = rig.node.turn();
            let written = unless_blocked(client.write(&flood[at..])).unwrap_or(0);
            at = (at + written) % flood.len();
            written
        });
        client.shutdown(Shutdown::Write).unwrap();
        if unregisters {
            rig.node.engine.unregister_sessions(&channel()).unwrap();
            rig.pass(ms(100));
        }
        rig.node.engine.drain(rig.node.now + s(600)).unwrap();
        rig.pass(s(1));
        rig.until("the stop", |rig| stopped(rig) == Some(0));
    }
}

#[test]
fn a_client_that_resets_its_connection_makes_the_drain_incomplete() {
    let mut rig = Rig::new();
    let (client, _) = rig.open();
    rig.node.engine.drain(rig.node.now + s(60)).unwrap();
    rig.pass(ms(300));
    // A close with unread input is a reset.
    drop(client);
    rig.until("the stop", |rig| stopped(rig) == Some(0));
    assert!(!rig.node.engine.is_drain_complete());
}

#[test]
fn the_deadline_ends_a_session_with_an_open_request() {
    let mut rig = Rig::new();
    let (client, id) = rig.open();
    let _token = rig.asked(&client, 1);
    let deadline = rig.node.now + ms(500);
    rig.node.engine.drain(deadline).unwrap();
    rig.pass(ms(500));
    assert_eq!((stopped(&rig), rig.closed()), (Some(1), (id, SessionEnd::Stopped)));
    rig.ends_with(&client, &closing(4, ""));
}

#[test]
fn a_drain_hands_over_the_messages_that_wait_and_then_sends_its_notice_at_once() {
    let mut rig = Rig::new();
    let (client, id) = rig.open();
    rig.write(&client, &message(b"x").repeat(500));
    rig.node.engine.drain(None).unwrap();
    assert!((0..500).all(|_| rig.payload() == b"x"));
    rig.ends_with(&client, &closing(4, ""));
    drop(client);
    assert_eq!(rig.closed(), (id, SessionEnd::Drained));
}

#[test]
fn a_flood_does_not_hold_up_a_drain() {
    let mut rig = Rig::new();
    let (client, id) = rig.open();
    rig.write(&client, &PONG.repeat(1_000));
    rig.node.engine.relocate(None).unwrap();
    // The notice leaves with the next ping, and the client has 2 s to close.
    rig.pass(ms(3_100));
    assert!(rig.node.engine.snapshot().sessions.is_empty());
    assert_eq!(rig.closed(), (id, SessionEnd::Drained));
}

#[test]
fn a_preparing_host_keeps_its_sessions_and_takes_no_work_until_it_resumes() {
    let mut rig = Rig::new();
    let (client, _) = rig.open();
    rig.node.engine.prepare().unwrap();
    rig.ends_with(&rig.connect(), &closing(4, REFUSED));
    rig.write(&client, &[message(b"dropped"), request(1, b"")].concat());
    rig.sends(&client, &error(1, "Unavailable", "Unavailable"));
    assert_eq!(rig.node.engine.snapshot().counters.work_refused, 2);
    rig.node.engine.resume().unwrap();
    let _token = rig.asked(&client, 2);
    rig.open();
}

#[test]
fn unregistering_closes_the_sessions_and_frees_the_name() {
    let mut rig = Rig::new();
    let (client, id) = rig.open();
    rig.node.engine.unregister_sessions(&channel()).unwrap();
    let mut rig = Rig::on(rig.node, listener());
    assert_eq!(rig.closed(), (id, SessionEnd::Stopped));
    rig.ends_with(&client, &closing(4, ""));
    rig.open();
}

#[test]
fn unregistering_a_listener_leaves_the_dialler_of_its_name() {
    let (mut rig, (_port, elsewhere)) = (Rig::new(), wakeful_testkit::mute());
    let dialler = wakeful::SessionDialler::new(channel(), elsewhere);
    rig.node.engine.dial_session(dialler.clone()).unwrap();
    let engine = &mut rig.node.engine;
    engine.unregister_sessions(&channel()).unwrap();
    assert!(engine.drain_sessions(&channel(), None).is_err(), "the listener is gone");
    assert_eq!(
        engine.dial_session(dialler),
        Err(wakeful::RegisterError::SecondClient { channel: channel() })
    );
    engine.unregister_sessions(&channel()).unwrap();
    assert_eq!(
        engine.unregister_sessions(&channel()),
        Err(wakeful::RegisterError::UnknownChannel { channel: channel() })
    );
}

#[test]
fn a_stop_ends_although_a_client_does_not_read() {
    let mut rig = Rig::new();
    let (_client, id) = rig.open();
    rig.fill(id);
    rig.node.engine.stop(&mut rig.node.inbox);
    assert_eq!((stopped(&rig), rig.closed()), (Some(0), (id, SessionEnd::Stopped)));
    assert_eq!(rig.node.engine.next_due(), None);
    assert_eq!(rig.node.engine.listen_sessions(listener()), Err(RegisterError::ShuttingDown));
}

#[test]
fn one_listener_drains_while_its_host_serves_on() {
    for is_complete in [true, false] {
        let mut rig = Rig::new();
        let ((idle, idle_id), (busy, busy_id)) = (rig.open(), rig.open());
        let token = rig.asked(&busy, 1);
        rig.node.engine.drain_sessions(&channel(), rig.node.now + ms(500)).unwrap();
        rig.ends_with(&idle, &closing(4, ""));
        drop(idle);
        assert_eq!(rig.closed(), (idle_id, SessionEnd::Drained));
        rig.ends_with(&rig.connect(), &closing(4, REFUSED));
        assert_eq!(rig.node.events(), []);
        if is_complete {
            rig.outbox().session_reply(token, HI).unwrap();
            rig.ends_with(&busy, &[response(1, b"hi"), closing(4, "")].concat());
            drop(busy);
            assert_eq!(rig.closed(), (busy_id, SessionEnd::Drained));
        } else {
            rig.pass(ms(500));
        }
        rig.until("the report", |rig| !rig.node.inbox.events.is_empty());
        let events = rig.node.events();
        let [OwnedEvent::Session(OwnedSessionEvent::Drained { is_complete: told, .. })] = events[..] else {
            panic!("{events:?}")
        };
        assert_eq!((told, rig.node.engine.snapshot().host), (is_complete, HostState::Serving));
    }
}

#[test]
fn the_messages_that_cross_the_closing_notice_are_delivered() {
    for (wire, is_whole_host) in WIRES.into_iter().flat_map(|wire| [(wire, false), (wire, true)]) {
        let mut rig = Rig::with(wire.listener());
        let (mut clients, ids): (Vec<_>, Vec<_>) = (0..20).map(|_| rig.join(wire)).unzip();
        if is_whole_host {
            rig.node.engine.drain(rig.node.now + s(60)).unwrap();
        } else {
            rig.node.engine.drain_sessions(&channel(), None).unwrap();
        }
        // The notice takes a second to reach these clients.
        for _ in 0..60 {
            let _ = rig.node.pass(ms(16));
            for client in &mut clients {
                client.send(&message(b"move"));
            }
        }
        assert_eq!(rig.outbox().push(ids[0], HI), Err(SendError::WouldBlock));
        for mut client in clients {
            assert_eq!(rig.frame_for(&mut client), closing(4, ""));
        }
        let (mut moves, mut ended) = (0, Vec::new());
        while ended.len() < ids.len() {
            match rig.next() {
                Told::Message { session, .. } if !ended.contains(&session.id()) => moves += 1,
                Told::Closed { session, end: SessionEnd::Drained, .. } => ended.push(session.id()),
                other => panic!("{other:?}"),
            }
        }
        assert_eq!((moves, rig.node.engine.snapshot().counters.unhandled), (20 * 60, 0));
    }
}

#[test]
fn a_client_that_ignores_the_notice_of_a_drain_has_2_s() {
    for wire in WIRES {
        let mut rig = Rig::with(wire.listener());
        let (mut client, id) = rig.join(wire);
        rig.node.engine.drain(rig.node.now + s(60)).unwrap();
        assert_eq!(rig.frame_for(&mut client), closing(4, ""));
        rig.pass(ms(1_900));
        assert_eq!((rig.told(), stopped(&rig)), (None, None));
        // A browser would drop what its page sends after the close of WebSocket.
        assert_eq!(client.read(usize::MAX), 0);
        rig.pass(ms(100));
        rig.ends_with(&client.socket, if wire == Wire::Tcp { b"" } else { CLOSE });
        assert_eq!(rig.closed(), (id, SessionEnd::Drained));
        rig.until("the stop", |rig| stopped(rig) == Some(0));
        assert!(!rig.node.engine.is_drain_complete());
    }
}

/// The last few bytes of a full socket can hold back all that follows. No read is large here.
#[test]
fn a_drain_reads_on_until_two_marks_in_a_row_have_brought_little() {
    for wire in WIRES {
        let mut rig = Rig::with(wire.listener());
        let (mut client, id) = rig.join(wire);
        let mut send = |rig: &mut Rig, messages| {
            for _ in 0..messages {
                client.send(&message(&LARGEST[..4_000]));
                assert_eq!(rig.payload().len(), 4_000);
            }
        };
        rig.node.engine.drain_sessions(&channel(), None).unwrap();
        rig.pass(ms(100));
        send(&mut rig, 10);
        // These bytes have until 3.3 s at the least rate. Then the marks are 1 s apart, and the second brings nothing.
        rig.pass(ms(4_900));
        send(&mut rig, 10);
        rig.pass(ms(2_600));
        assert!(rig.node.engine.snapshot().sessions.is_empty());
        assert_eq!(rig.closed(), (id, SessionEnd::Drained));
    }
}

#[test]
fn a_client_that_ignores_the_notice_does_not_hold_an_overloaded_host_until_the_deadline() {
    for wire in WIRES {
        let mut rig = Rig::with(wire.listener());
        let (mut client, _) = rig.join(wire);
        rig.node.engine.drain(rig.node.now + s(60)).unwrap();
        assert_eq!(rig.frame_for(&mut client), closing(4, ""));
        let began = rig.node.now;
        // A turn handles only a share of 64 messages.
        while !rig.node.engine.snapshot().sessions.is_empty() {
            client.send(&message(b"x").repeat(80));
            arrive();
            let _ = rig.node.pass(s(1));
        }
        assert!(rig.node.now - began < s(10));
    }
}

#[test]
fn input_before_the_notice_of_a_drain_gives_a_client_no_more_time() {
    let mut rig = Rig::new();
    let (mut client, id) = rig.join(Wire::Tcp);
    client.send(&message(LARGEST));
    assert_eq!(rig.payload(), LARGEST);
    rig.pass(ms(100));
    rig.node.engine.drain_sessions(&channel(), None).unwrap();
    rig.pass(ms(2_200));
    assert!(rig.node.engine.snapshot().sessions.is_empty());
    assert_eq!(rig.closed(), (id, SessionEnd::Drained));
}

#[test]
fn a_drain_waits_for_a_backlog_that_arrives_slowly_or_is_handled_slowly() {
    for (wire, is_link_slow) in WIRES.into_iter().flat_map(|wire| [(wire, false), (wire, true)]) {
        let mut rig = Rig::with(wire.listener());
        let (mut client, id) = rig.join(wire);
        rig.node.engine.drain_sessions(&channel(), None).unwrap();
        assert_eq!(rig.frame_for(&mut client), closing(4, ""));
        let (count, bytes) = if is_link_slow { (100, 20_000) } else { (2_000, 1) };
        for _ in 0..count {
            client.send(&message(&LARGEST[..bytes]));
            if is_link_slow {
                arrive();
                rig.pass(ms(100));
            }
        }
        arrive();
        if wire == Wire::Tcp {
            drop(client);
        } else {
            rig.write(&client.socket, &masked(0x88, b""));
        }
        // A share of 64 messages takes the slow host a second.
        for _ in 0..40 {
            let _ = rig.node.pass(s(1));
        }
        assert!((0..count).all(|_| rig.payload().len() == bytes));
        assert_eq!(rig.closed(), (id, SessionEnd::Drained));
    }
}

#[test]
fn the_messages_that_the_deadline_cuts_off_are_counted() {
    for wire in WIRES {
        let mut rig = Rig::with(wire.listener());
        let (mut client, _) = rig.join(wire);
        (0..1_000).for_each(|_| client.send(&message(b"x")));
        arrive();
        let deadline = rig.node.now + ms(300);
        rig.node.engine.drain(deadline).unwrap();
        rig.pass(ms(300));
        let handled =
            std::iter::from_fn(|| rig.told()).filter(|it| matches!(it, Told::Message { .. })).count();
        let unhandled = rig.node.engine.snapshot().counters.unhandled;
        assert!(unhandled > 0 && handled as u64 + unhandled == 1_000, "{handled} {unhandled}");
    }
}

#[test]
fn the_messages_of_a_client_that_a_draining_listener_gives_up_are_counted() {
    let mut rig = Rig::new();
    let (mut client, _) = rig.join(Wire::Tcp);
    rig.node.engine.drain_sessions(&channel(), None).unwrap();
    assert_eq!(rig.frame_for(&mut client), closing(4, ""));
    // A drain waits for 16 MiB of a client's backlog.
    for _ in 0..850 {
        rig.write(&client.socket, &message(&LARGEST[..20_000]));
        assert_eq!(rig.payload().len(), 20_000);
    }
    client.send(&message(b"x").repeat(1_000));
    arrive();
    for _ in 0..5 {
        let _ = rig.node.pass(s(1));
    }
    let handled = std::iter::from_fn(|| rig.told()).filter(|it| matches!(it, Told::Message { .. })).count();
    let unhandled = rig.node.engine.snapshot().counters.unhandled;
    assert!(unhandled > 0 && handled as u64 + unhandled == 1_000, "{handled} {unhandled}");
}

#[test]
fn the_messages_that_resets_cut_off_in_a_drain_are_counted() {
    for (wire, is_strict, is_in_handler) in
        WIRES.into_iter().flat_map(|wire| [(wire, false, true), (wire, true, true), (wire, true, false)])
    {
        let engine = transport::builder(seeded()).strict_budget(is_strict).build().unwrap();
        let mut rig = Rig::on(Node::of(engine), wire.listener());
        let (mut client, id) = rig.join(wire);
        client.send(&message(&[7; 1_000]).repeat(90));
        arrive();
        let Node { engine, now, .. } = &mut rig.node;
        engine.drain_sessions(&channel(), None).unwrap();
        if !is_in_handler {
            assert!(engine.reset_session(id));
            engine.reset_session(id);
        }
        let (mut handled, mut closed) = (0, 0);
        let mut host = host_fn(|event, outbox| match event {
            Event::Session(SessionEvent::Message { .. }) => {
                handled += 1;
                assert!(outbox.reset_session(id));
                outbox.reset_session(id);
            }
            Event::Session(SessionEvent::Closed { .. }) => closed += 1,
            _ => {}
        });
        wait_until("the socket is closed", || {
            !engine.turn_at(*now, &mut host).work_left && engine.snapshot().sessions.is_empty()
        });
        assert_eq!((handled + engine.snapshot().counters.unhandled, closed), (90, 1), "{wire:?} {is_strict}");
    }
}

/// Each turn handles one message, so the notices leave with the pings, and the wait for the close ends before the backlog.
#[test]
fn busy_sessions_lose_nothing_that_they_have_sent_before_the_notice() {
    for (listener, bytes) in [(listener(), 10), (listener().input_budget_bytes(256 << 10), 3_000)] {
        let mut rig = Rig::on(Node::with(Config::default()), listener);
        let mut clients: Vec<_> = (0..40).map(|_| rig.open().0).collect();
        let mut send = || {
            for client in &mut clients {
                client.write_all(&message(&vec![7; bytes]).repeat(4)).unwrap();
            }
        };
        send();
        rig.node.engine.drain(rig.node.now + s(120)).unwrap();
        let (mut got, mut has_stopped) = (0, false);
        for turn in 0..5_000 {
            if turn == 10 {
                send();
            }
            rig.node.now += ms(20);
            let mut slow = host_fn(|event, _| {
                has_stopped |= matches!(event, Event::Stopped { .. });
                if let Event::Session(SessionEvent::Message { .. }) = event {
                    got += 1;
                    spend(ms(3));
                }
            });
            let _ = rig.node.engine.turn_at(rig.node.now, &mut slow);
            if has_stopped {
                break;
            }
        }
        assert_eq!((got, has_stopped), (320, true), "messages of {bytes} bytes");
    }
}
