//! A dialler against a plain socket.

use std::io::Read;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;

use wakeful::{
    CloseReason, Failure, OwnedPacket, RequestId, SessionEnd, SessionId, SessionOutcome, Unanswered,
};
use wakeful_testkit::{fill_by, ms, mute, s};

use super::kit::*;

fn dialled() -> (Rig, TcpListener, TcpStream, SessionId) {
    let (server, _) = mute();
    let mut rig = Rig::dialling(server.local_addr().unwrap());
    let (socket, id) = rig.accepted_by(&server);
    (rig, server, socket, id)
}

/// Sends a request, and returns it with its sequence number.
fn ask(rig: &mut Rig, socket: &TcpStream, id: SessionId, timeout: Duration) -> (RequestId, u64) {
    let asked = rig.outbox().session_request(id, HI, timeout).unwrap();
    let bytes = rig.read(socket, request(1, b"hi").len());
    let sequence = u64::from_be_bytes(bytes[10..18].try_into().unwrap());
    assert_eq!(bytes, request(sequence, b"hi"));
    (asked, sequence)
}

#[track_caller]
fn outcome(rig: &mut Rig, of: RequestId) -> SessionOutcome<OwnedPacket> {
    match rig.next() {
        Told::Completed { request, outcome, .. } if request == of => outcome,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_request_ends_once_by_response_error_cancel_time_out_or_loss() {
    let (mut rig, server, socket, id) = dialled();
    let [answered, failed, cancelled, late] = [(); 4].map(|()| ask(&mut rig, &socket, id, ms(500)));
    let (lost, _) = ask(&mut rig, &socket, id, Duration::MAX);
    rig.write(&socket, &[error(failed.1, "No", ""), response(answered.1, b"yes")].concat());
    assert!(matches!(outcome(&mut rig, failed.0), SessionOutcome::Error(_)));
    assert!(
        matches!(outcome(&mut rig, answered.0), SessionOutcome::Response(it) if it.as_packet().payload() == b"yes")
    );
    assert!(rig.outbox().cancel(cancelled.0));
    assert_eq!(outcome(&mut rig, cancelled.0), SessionOutcome::Unanswered(Unanswered::Cancelled));
    rig.pass(ms(400));
    rig.is_quiet();
    rig.pass(ms(100));
    assert_eq!(outcome(&mut rig, late.0), SessionOutcome::Unanswered(Unanswered::TimedOut));

    for (request, sequence) in [answered, failed, cancelled, late] {
        rig.write(&socket, &response(sequence, b"again"));
        assert!(!rig.outbox().cancel(request));
    }
    drop(socket);
    assert_eq!(outcome(&mut rig, lost), SessionOutcome::Unanswered(Unanswered::RouteLost));
    assert_eq!(rig.closed(), (id, SessionEnd::Disconnected));
    assert_eq!(rig.node.engine.snapshot().counters.late_replies, 4);

    rig.pass(ms(200));
    let (socket, _) = rig.accepted_by(&server);
    rig.answers_ping(&socket);
    rig.is_quiet();
}

#[test]
fn a_late_turn_takes_the_responses_that_have_arrived_before_any_time_out() {
    let (mut rig, _server, socket, id) = dialled();
    let asked: Vec<_> = (0..200).map(|_| ask(&mut rig, &socket, id, s(2))).collect();
    rig.write(
        &socket,
        &asked[1..].iter().flat_map(|(_, sequence)| response(*sequence, b"")).collect::<Vec<_>>(),
    );
    rig.node.now += s(3);
    for (request, _) in &asked[1..] {
        assert!(matches!(outcome(&mut rig, *request), SessionOutcome::Response(_)));
    }
    assert_eq!(outcome(&mut rig, asked[0].0), SessionOutcome::Unanswered(Unanswered::TimedOut));
}

#[test]
fn a_server_whose_socket_takes_nothing_stays_while_it_answers() {
    let (mut rig, _server, socket, id) = dialled();
    let asked: Vec<_> = (0..5).map(|_| ask(&mut rig, &socket, id, s(60))).collect();
    fill_by(|| rig.fill(id));
    for (request, sequence) in asked {
        rig.pass(s(4));
        rig.write(&socket, &response(sequence, b""));
        while !matches!(rig.next(), Told::Completed { request: ended, outcome: SessionOutcome::Response(_), .. } if ended == request)
        {
        }
    }
    assert_eq!(rig.node.engine.snapshot().sessions.len(), 1);
}

#[test]
fn a_time_out_waits_for_no_frame_that_has_come_after_it() {
    let (mut rig, _server, socket, id) = dialled();
    let (lost, _) = ask(&mut rig, &socket, id, s(1));
    rig.node.now += s(1);
    let has_ended = |rig: &mut Rig| {
        std::iter::from_fn(|| rig.told())
            .any(|it| matches!(it, Told::Completed { request, .. } if request == lost))
    };
    // Each turn finds more frames than its share.
    let turns = (0..20).position(|_| {
        rig.write(&socket, &message(b"").repeat(70));
        wakeful_testkit::arrive();
        let _ = rig.node.pass(ms(1));
        has_ended(&mut rig)
    });
    assert!(turns.is_some_and(|turns| turns < 5), "{turns:?}");
}

#[test]
fn a_stop_ends_the_requests_and_then_the_session() {
    let (mut rig, _server, socket, id) = dialled();
    let (request, _) = ask(&mut rig, &socket, id, s(60));
    rig.node.engine.stop(&mut rig.node.inbox);
    assert_eq!(outcome(&mut rig, request), SessionOutcome::Unanswered(Unanswered::Shutdown));
    assert_eq!(rig.closed(), (id, SessionEnd::Stopped));
    rig.ends_with(&socket, &closing(1, ""));
    assert_eq!(rig.node.engine.next_due(), None);
}

#[test]
fn pushes_errors_and_the_closing_notice_become_events() {
    let (mut rig, _server, socket, _) = dialled();
    rig.write(&socket, &[message(b"news"), frame(&[b"\xF2\x04\x01\0\0"], b"{}"), closing(2, "bye")].concat());
    assert_eq!(rig.payload(), b"news");
    assert!(matches!(rig.next(), Told::Error { session, .. } if session.is_dialled()));
    assert!(
        matches!(rig.next(), Told::Closed { end: SessionEnd::PeerClosed(CloseReason::Idle), text, .. } if text == "bye")
    );
    rig.ends_with(&socket, b"");
}

#[test]
fn the_waits_double_while_sessions_are_short_and_begin_anew_after_a_long_one() {
    let (mut rig, server, mut socket, mut id) = dialled();
    for least in [100, 200, 400, 800] {
        drop(socket);
        rig.closed();
        let _ = rig.node.pass(ms(least - 1));
        rig.is_quiet();
        let _ = rig.node.pass(ms(least + 1));
        (socket, id) = rig.accepted_by(&server);
    }
    rig.pass(s(5));
    assert_eq!(rig.closed(), (id, SessionEnd::Silent));
    rig.pass(ms(200));
    rig.opened();
}

#[test]
fn an_outage_is_reported_once_and_the_attempts_go_on() {
    // The port of a connected socket refuses connections, and no other test can listen there.
    let (server, _) = mute();
    let holder = TcpStream::connect(server.local_addr().unwrap()).unwrap();
    let mut rig = Rig::dialling(holder.local_addr().unwrap());
    assert!(matches!(rig.next(), Told::Failed { failure: Failure::Unreachable, .. }));
    rig.pass(s(60));
    rig.is_quiet();
    let attempts = rig.node.engine.snapshot().session_groups[0].failed;
    assert!((60..=70).contains(&attempts), "{attempts}");
}

#[test]
fn a_drain_delivers_all_that_the_server_has_pushed_before_its_close() {
    for has_server_closed in [true, false] {
        let (mut rig, _server, socket, id) = dialled();
        rig.node.engine.drain(rig.node.now + s(5)).unwrap();
        rig.pass(ms(300));
        rig.ends_with(&socket, &closing(1, ""));
        rig.write(&socket, &message(b"x").repeat(500));
        let _open = (!has_server_closed).then_some(socket);
        assert!((0..500).all(|_| rig.payload() == b"x"));
        rig.pass(s(5));
        assert_eq!(rig.closed(), (id, SessionEnd::Stopped));
        rig.until("the stop", |rig| rig.node.engine.next_due().is_none());
        assert_eq!(rig.node.engine.is_drain_complete(), has_server_closed);
    }
}

#[test]
fn the_deadline_or_a_stop_ends_the_wait_for_the_server() {
    for is_stopped in [true, false] {
        let (mut rig, _server, _socket, id) = dialled();
        rig.node.engine.drain(rig.node.now + s(1)).unwrap();
        rig.pass(ms(300));
        rig.is_quiet();
        if is_stopped {
            rig.node.engine.stop(&mut rig.node.inbox);
        } else {
            rig.pass(ms(700));
        }
        assert_eq!(rig.closed(), (id, SessionEnd::Stopped));
        rig.until("the stop", |rig| rig.node.engine.next_due().is_none());
        assert!(!rig.node.engine.is_drain_complete());
    }
}

#[test]
#[ignore = "takes long in real time"]
fn the_last_packets_wait_in_the_kernel_for_a_draining_server_or_client_that_reads_late() {
    let payload = [7; 4_000];
    let (dialler, _server, to_server, dialled_id) = dialled();
    let mut listener = Rig::new();
    let (to_client, accepted_id) = listener.open();
    for (mut rig, socket, id) in [(dialler, &to_server, dialled_id), (listener, &to_client, accepted_id)] {
        for _ in 0..200 {
            rig.outbox().push(id, wakeful::Packet::new(HI.name(), &payload)).unwrap();
        }
        rig.write(socket, &closing(4, ""));
        socket.shutdown(Shutdown::Write).unwrap();
        assert_eq!(rig.closed(), (id, SessionEnd::PeerClosed(CloseReason::Drain)));
        rig.pass(ms(100));
    }
    // Only the kernel's own timer could discard them, after the default `write_time_max` of 10 s.
    std::thread::sleep(s(14));
    for mut socket in [to_server, to_client] {
        socket.set_nonblocking(false).unwrap();
        socket.set_read_timeout(Some(s(30))).unwrap();
        let mut bytes = Vec::new();
        socket.read_to_end(&mut bytes).unwrap();
        assert_eq!(bytes.split(|byte| *byte != 7).filter(|run| *run == payload).count(), 200);
    }
}

#[test]
fn a_reset_before_the_notice_makes_the_drain_incomplete() {
    let (mut rig, server, socket, id) = dialled();
    rig.outbox().push(id, HI).unwrap();
    rig.pass(ms(100));
    rig.node.engine.drain(rig.node.now + s(1)).unwrap();
    // A close with unread input is a reset.
    drop(socket);
    drop(server);
    assert_eq!(rig.closed(), (id, SessionEnd::Disconnected));
    rig.pass(ms(500));
    rig.until("the stop", |rig| rig.node.engine.next_due().is_none());
    assert!(!rig.node.engine.is_drain_complete());
}
