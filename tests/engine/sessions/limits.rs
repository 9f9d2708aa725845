//! What one client can cost on an open port.

use std::io::Write;

use wakeful::{CloseReason, Event, Packet, SendError, SessionEnd, SessionEvent, host_fn};
use wakeful_testkit::Config;
use wakeful_testkit::{Node, arrive, fill_by, ms, s, seeded, settle, wait_until};

use super::kit::*;

#[test]
fn bad_bytes_close_that_session_alone_with_a_reason() {
    let mut rig = Rig::new();
    let (healthy, _) = rig.open();
    for (bytes, text) in [
        (b"GET / HTTP/1.1\r\n\r\n".to_vec(), "the bytes are no frame"),
        (b"\x16\x03\x01\x02\0\x01\0".to_vec(), "the bytes are no frame"),
        (b"\0\x06\0\x01\0\x01".to_vec(), "the payload is too large"),
        (request(0, b""), "the header is not valid"),
        (frame(&[&PING[6..]], b"x"), "a heartbeat has a payload"),
        (closing(7, ""), "the closing notice is not valid"),
    ] {
        let (client, id) = rig.open();
        rig.write(&client, &[message(b"before"), bytes].concat());
        assert_eq!((rig.payload(), rig.closed()), (b"before".to_vec(), (id, SessionEnd::Protocol)));
        rig.write(&client, &message(b"after"));
        rig.ends_with(&client, &closing(5, text));
        rig.answers_ping(&healthy);
    }
    rig.is_quiet();
    assert_eq!(rig.node.engine.snapshot().counters.protocol_errors, 6);
}

#[test]
fn a_payload_at_the_limit_passes_both_ways_even_above_the_queues_limit() {
    let (mut rig, payload) = (Rig::with(listener().payload_bytes_max(8 << 20)), vec![1; 8 << 20]);
    let (client, id) = rig.open();
    rig.write(&client, &message(&payload));
    assert!(rig.payload() == payload);
    assert_eq!(rig.outbox().push_many([id], Packet::new("m", &payload)), Ok(1));
    rig.sends(&client, &message(&payload));
}

#[test]
fn a_client_beyond_the_limit_is_refused_until_another_leaves() {
    let mut rig = Rig::with(listener().sessions_max(2));
    let (first, _second) = (rig.open(), rig.open());
    rig.ends_with(&rig.connect(), &closing(4, "too many sessions"));
    drop(first);
    rig.closed();
    rig.open();
}

#[test]
fn a_full_queue_refuses_calls_until_writable_and_loses_nothing() {
    let mut rig = Rig::with(listener().payload_bytes_max(16 << 20).queue_bytes_max(4 << 10));
    let ((slow, id), (other, other_id)) = (rig.open(), rig.open());
    let token = rig.asked(&slow, 1);
    // This is far more than the kernel takes, so the queue stays full until the client reads.
    let payload = vec![1; 16 << 20];
    rig.outbox().push(id, Packet::new("m", &payload)).unwrap();
    rig.outbox().push(id, Packet::new("m", &payload[..4_095])).unwrap();
    let refused = rig.outbox().session_reply(token, HI).unwrap_err();
    assert_eq!(refused.error, SendError::WouldBlock);
    assert_eq!(rig.outbox().push_many([id, other_id], HI), Ok(1));
    rig.sends(&other, &message(b"hi"));
    rig.is_quiet();

    rig.sends(&slow, &[&message(&payload), PING, &message(&payload[..4_095])].concat());
    assert!(matches!(rig.next(), Told::Writable { session, .. } if session.id() == id));
    rig.outbox().session_reply(refused.token, HI).unwrap();
    rig.sends(&slow, &response(1, b"hi"));
    rig.is_quiet();
}

#[test]
fn a_client_that_pings_and_never_reads_is_closed() {
    let mut rig = Rig::new();
    let ((mut client, id), begun) = (rig.open(), rig.node.now);
    rig.until("the close", |rig| {
        rig.fill(id);
        let queued = rig.node.engine.snapshot().sessions[0].queued_bytes;
        assert!((256 << 10..(256 << 10) + message(LARGEST).len()).contains(&queued), "{queued}");
        rig.write(&client, PING);
        rig.pass(s(1));
        std::iter::from_fn(|| rig.told())
            .any(|it| matches!(it, Told::Closed { end: SessionEnd::NotReading, .. }))
    });
    assert!(rig.node.now - begun >= s(10));
    rig.until("the socket is closed", |_| client.write(PING).is_err());
}

#[test]
fn a_frame_that_trickles_in_runs_out_of_time() {
    let mut rig = Rig::with(listener().frame_time_max(s(7)));
    let (client, id) = rig.open();
    for byte in &message(b"slow")[..8] {
        rig.is_quiet();
        rig.write(&client, &[*byte]);
        rig.pass(s(1));
    }
    assert_eq!(rig.closed(), (id, SessionEnd::UnfinishedFrame));
    assert!(rig.read(&client, usize::MAX).ends_with(&closing(5, "a frame stayed unfinished")));
}

#[test]
fn each_frame_has_its_own_time() {
    let mut rig = Rig::new();
    let (client, _) = rig.open();
    rig.write(&client, &PONG[..9]);
    for _ in 0..30 {
        rig.pass(s(1));
        rig.write(&client, &[&PONG[9..], &PONG[..9]].concat());
    }
    rig.is_quiet();
}

#[test]
fn a_client_that_ignores_the_closing_notice_loses_its_socket_after_2_s() {
    let mut rig = Rig::new();
    let (mut client, id) = rig.open();
    rig.outbox().close_session(id, CloseReason::Idle, "");
    for _ in 0..20 {
        rig.write(&client, PING);
        rig.pass(ms(100));
    }
    rig.until("the socket is closed", |_| client.write(PING).is_err());
}

#[test]
fn a_closed_client_that_goes_on_sending_is_not_read_for_long() {
    let mut rig = Rig::new();
    let ((mut client, id), flood, mut at) = (rig.open(), message(LARGEST), 0);
    rig.fill(id);
    rig.outbox().close_session(id, CloseReason::Idle, "");
    let sent = fill_by(|| {
        let _ = rig.node.turn();
        let written = unless_blocked(client.write(&flood[at..])).unwrap_or(0);
        at = (at + written) % flood.len();
        written
    });
    assert!(sent > 4 << 20 && !rig.node.turn().work_left);
    assert!((60..=64).contains(&rig.node.engine.snapshot().counters.unhandled));
}

#[test]
fn a_host_resets_an_open_or_a_closed_session_at_once() {
    let mut rig = Rig::new();
    for end in [CloseReason::TransportError, CloseReason::Idle] {
        let (client, id) = rig.open();
        if end == CloseReason::Idle {
            rig.outbox().close_session(id, end, "");
        }
        assert!(rig.outbox().reset_session(id) && !rig.outbox().reset_session(id));
        wait_until("the reset", || client.take_error().unwrap().is_some());
        assert_eq!(rig.closed(), (id, SessionEnd::Closed(end)));
        rig.is_quiet();
    }
}

#[test]
fn a_reset_within_the_handler_counts_the_packets_that_were_read() {
    let mut rig = Rig::new();
    let (client, _) = rig.open();
    rig.write(&client, &message(b"x").repeat(50));
    wait_until("the count", || {
        let mut host = host_fn(|event, outbox| {
            if let Event::Session(SessionEvent::Message { session, .. }) = event {
                assert!(outbox.reset_session(session.id()));
            }
        });
        let _ = rig.node.engine.turn_at(rig.node.now, &mut host);
        rig.node.engine.snapshot().counters.unhandled == 49
    });
}

#[test]
fn one_client_cannot_take_all_places_for_requests() {
    let mut rig = Rig::on(Node::with(Config { replies_max: 64, ..seeded() }), listener());
    let ((greedy, _), (other, _)) = (rig.open(), rig.open());
    let _tokens: Vec<_> = (1..=16).map(|sequence| rig.asked(&greedy, sequence)).collect();
    rig.write(&greedy, &request(17, b""));
    rig.sends(&greedy, &error(17, "CapacityExceeded", "CapacityExceeded"));
    let _token = rig.asked(&other, 1);
}

/// The client stands for one whose window holds a share. Each late turn reads that, and the next finds nothing yet.
#[test]
fn a_large_frame_that_only_late_turns_hold_up_is_no_trickle() {
    const SHARE: usize = 16 << 10;
    let node = Node::with(Config { share_bytes_max: SHARE as u64, ..seeded() });
    let mut rig = Rig::on(node, listener().payload_bytes_max(1 << 20));
    let ((client, _), frame) = (rig.open(), message(&LARGEST.repeat(4)));
    rig.write(&client, &frame[..100]);
    settle(&mut [&mut rig.node]);
    for window in frame[100..].chunks(SHARE) {
        rig.is_quiet();
        rig.write(&client, window);
        arrive();
        rig.node.now += s(1);
        settle(&mut [&mut rig.node]);
    }
    assert_eq!(rig.payload().len(), 4 * LARGEST.len());
}
