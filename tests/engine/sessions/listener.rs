//! The events and calls of a listener.

use std::net::Shutdown;

use wakeful::{
    CloseReason, Codec, DeclineReason, Event, IoError, NoRoute, Packet, PacketError, RegisterError,
    SendError, SessionDialler, SessionEnd, SessionEvent, SessionListener, host_fn,
};
use wakeful_testkit::{Dice, Node, channel, ms, s, wait_until};

use super::kit::*;

#[test]
fn a_session_opens_with_its_remote_address_and_closes_once() {
    let mut rig = Rig::new();
    let client = rig.connect();
    let Told::Opened { session, .. } = rig.next() else { panic!() };
    assert_eq!(session.remote_address(), client.local_addr().unwrap());
    assert_eq!((session.channel(), session.is_dialled()), (&channel(), false));
    rig.write(&client, &message(b"last"));
    drop(client);
    assert_eq!(rig.payload(), b"last");
    assert_eq!(rig.closed(), (session.id(), SessionEnd::Disconnected));
    rig.pass(s(20));
    rig.is_quiet();
}

#[test]
fn every_field_reaches_the_host_and_an_echo_keeps_codec_mark_and_metadata() {
    let mut rig = Rig::new();
    let (client, _) = rig.open();
    let (sequence, metadata, flow) = (&[0xFF; 8], b"\0\x06\x01\x01k\0\x01v", "f".repeat(36));
    rig.write(
        &client,
        &frame(&[b"\xF2\x02\x03\x1F", sequence, b"\x03buy", metadata, b"\x01c", flow.as_bytes(), &[1]], b"x"),
    );
    let Told::Request { packet, token, .. } = rig.next() else { panic!() };
    let packet = packet.as_packet();
    assert_eq!((packet.name(), packet.codec(), packet.is_compressed()), ("buy", Codec::Protobuf, true));
    assert_eq!((packet.correlation(), packet.flow_id()), (Some(&b"c"[..]), Some(&*flow)));
    rig.outbox().session_reply(token, packet).unwrap();
    rig.sends(&client, &frame(&[b"\xF2\x03\x03\x07", sequence, b"\0", metadata], b"x"));
}

#[test]
fn frames_arrive_whole_and_in_order_however_the_stream_is_cut() {
    let (mut rig, mut dice) = (Rig::new(), Dice(1));
    let (client, id) = rig.open();
    let sizes = [0, 1, 5, 100, 16_372, 16_373, 65_536];
    let payloads: Vec<_> = (0..=255).map(|byte| vec![byte; dice.pick(&sizes).unwrap()]).collect();
    let stream: Vec<u8> = payloads.iter().flat_map(|payload| message(payload)).collect();
    let mut rest = &stream[..];
    while !rest.is_empty() {
        let piece;
        (piece, rest) = rest.split_at(dice.pick(&[1, 3, 7, 16_384, 50_000]).unwrap().min(rest.len()));
        rig.write(&client, piece);
        let _ = rig.node.turn();
    }
    drop(client);
    assert!(payloads.iter().all(|payload| rig.payload() == *payload));
    assert_eq!(rig.closed(), (id, SessionEnd::Disconnected));
}

#[test]
fn requests_are_answered_failed_or_forgotten_in_any_order() {
    let mut rig = Rig::new();
    let (client, _) = rig.open();
    let [first, second, third, fourth] = [1, 2, 3, 4].map(|sequence| rig.asked(&client, sequence));
    assert!(rig.outbox().forget(fourth));
    rig.outbox().session_fail(third, "Sold\"Out", "a \\ b").unwrap();
    rig.outbox().reply(first, &[b"a", b"b"]).unwrap();
    rig.outbox().decline(second, DeclineReason::NotFound).unwrap();
    rig.sends(
        &client,
        &[error(3, "Sold\"Out", "a \\ b"), response(1, b"ab"), error(2, "NotFound", "NotFound")].concat(),
    );
    rig.answers_ping(&client);
}

#[test]
fn an_error_without_a_text_gets_its_code_as_the_text() {
    let mut rig = Rig::new();
    let (client, _) = rig.open();
    for ([code, text], sent) in [(["Busy", ""], "Busy"), (["Busy", " "], "Busy"), (["", ""], "Error")] {
        let token = rig.asked(&client, 1);
        rig.outbox().session_fail(token, code, text).unwrap();
        rig.sends(&client, &error(1, sent, sent));
    }
}

#[test]
fn a_request_that_the_host_ignores_is_failed_even_after_a_half_close() {
    let mut rig = Rig::new();
    let (client, _) = rig.open();
    rig.write(&client, &request(9, b""));
    client.shutdown(Shutdown::Write).unwrap();
    wait_until("the request", || rig.node.engine.turn_at(rig.node.now, &mut host_fn(|_, _| {})).records > 0);
    rig.ends_with(&client, &error(9, "NotConfigured", "NotConfigured"));
}

#[test]
fn pushes_to_one_and_to_many_keep_their_order_and_pass_over_ended_sessions() {
    let mut rig = Rig::new();
    let (clients, ids): (Vec<_>, Vec<_>) = (0..4).map(|_| rig.open()).unzip();
    let mut outbox = rig.outbox();
    outbox.close_session(ids[2], CloseReason::Idle, "");
    outbox.push(ids[0], Packet::new("m", b"first")).unwrap();
    assert_eq!(outbox.push_many(ids[..3].iter().copied(), HI), Ok(2));
    drop(outbox);
    rig.sends(&clients[0], &[message(b"first"), message(b"hi")].concat());
    rig.sends(&clients[1], &message(b"hi"));
    rig.ends_with(&clients[2], &closing(2, ""));
    rig.answers_ping(&clients[3]);
}

#[test]
fn the_reason_of_a_close_arrives_behind_a_full_queue_although_the_client_still_sends() {
    let mut rig = Rig::new();
    let (client, id) = rig.open();
    let pushed = rig.fill(id);
    assert!(rig.outbox().close_session(id, CloseReason::Idle, "bye"));
    assert!(!rig.outbox().close_session(id, CloseReason::Drain, "again"));
    for number in 0..pushed {
        rig.write(&client, &message(b"late"));
        // A ping follows each 256 KiB.
        rig.sends(&client, if number % 4 == 0 && number > 0 { PING } else { b"" });
        rig.sends(&client, &message(LARGEST));
    }
    rig.ends_with(&client, &closing(2, "bye"));
    assert_eq!(rig.closed(), (id, SessionEnd::Closed(CloseReason::Idle)));
    rig.until("the count", |rig| rig.node.engine.snapshot().counters.unhandled == pushed as u64);
    rig.is_quiet();
}

#[test]
fn a_host_that_refuses_a_session_gets_none_of_its_frames() {
    let mut rig = Rig::new();
    let client = rig.connect();
    rig.write(&client, &request(1, b"early"));
    let mut has_closed = false;
    wait_until("the close", || {
        let mut host = host_fn(|event, outbox| match event {
            Event::Session(SessionEvent::Opened { session, .. }) => {
                outbox.close_session(session.id(), CloseReason::ClientClose, "banned");
            }
            Event::Session(SessionEvent::Closed { text: "banned", .. }) => has_closed = true,
            other => panic!("{other:?}"),
        });
        let _ = rig.node.engine.turn_at(rig.node.now, &mut host);
        has_closed
    });
    rig.ends_with(&client, &closing(1, "banned"));
    rig.is_quiet();
}

#[test]
fn the_handles_of_another_engine_mean_nothing() {
    let (mut rig, mut other) = (Rig::new(), Rig::new());
    let ((client, _), (other_client, other_id)) = (rig.open(), other.open());
    let (_own, token) = (rig.asked(&client, 1), other.asked(&other_client, 1));
    assert_eq!(rig.outbox().push(other_id, HI), Err(SendError::RouteNotConnected(NoRoute::Lost)));
    assert_eq!(rig.outbox().session_reply(token, HI).unwrap_err().error, SendError::RequestGone);
    rig.answers_ping(&client);
}

#[test]
fn a_call_that_is_not_valid_sends_nothing() {
    let mut rig = Rig::new();
    let (client, id) = rig.open();
    let (long, large) = ("n".repeat(256), vec![0; 65_537]);
    for (packet, refusal) in [
        (Packet::new("", b""), PacketError::Name.into()),
        (Packet::new(&long, b""), PacketError::Name.into()),
        (Packet::new("$zlink.x", b""), PacketError::ReservedName.into()),
        (HI.with_metadata(&[("k", b"1"), ("k", b"2")]), PacketError::Metadata.into()),
        (HI.with_metadata(&[("", b"")]), PacketError::Metadata.into()),
        (HI.with_metadata(&[("k", &[0; 4_092])]), PacketError::Metadata.into()),
        (Packet::new("m", &large), SendError::TooLarge { bytes: 65_537, bytes_max: 65_536 }),
    ] {
        assert_eq!(rig.outbox().push(id, packet), Err(refusal));
        assert_eq!(rig.outbox().push_many([id], packet), Err(refusal));
    }
    assert_eq!(rig.outbox().session_request(id, HI, s(1)), Err(SendError::Unsupported));
    let token = rig.asked(&client, 1);
    let refused = rig.outbox().session_reply(token, Packet::new("", &large)).unwrap_err();
    rig.outbox().session_reply(refused.token, HI).unwrap();
    rig.sends(&client, &response(1, b"hi"));
}

#[test]
fn a_registration_that_is_not_valid_is_refused() {
    let (mut rig, mut engine) = (Rig::new(), Node::new().into_engine());
    for (listener, name) in [
        (listener().sessions_max(0), "sessions_max"),
        (listener().payload_bytes_max(u32::MAX), "payload_bytes_max"),
        (listener().queue_bytes_max(0), "queue_bytes_max"),
        (listener().heartbeat(s(u64::MAX), s(5)), "ping_time_apart"),
        (listener().heartbeat(s(3), s(5)), "silence_time_max"),
        (listener().frame_time_max(ms(9)), "frame_time_max"),
        (listener().write_time_max(ms(0)), "write_time_max"),
        (listener().handshake_time_max(ms(0)), "handshake_time_max"),
        (listener().login_time_max(ms(0)), "login_time_max"),
        (listener().idle_time_max(s(u64::MAX)), "idle_time_max"),
        (listener().bytes_per_second_min(0), "bytes_per_second_min"),
        (listener().unsent_bytes_max(0), "unsent_bytes_max"),
        (listener().queue_budget_bytes(0), "queue_budget_bytes"),
        (listener().sessions_per_address_max(0), "sessions_per_address_max"),
    ] {
        assert!(
            matches!(engine.listen_sessions(listener), Err(RegisterError::Setting(it)) if it.setting == name)
        );
    }
    let at = |text: &str| SessionListener::new(channel(), text.parse().unwrap());
    assert_eq!(engine.listen_sessions(at("ipc://players")), Err(RegisterError::NotPlainTcp));
    let taken = engine.listen_sessions(at(&format!("tcp://{}", rig.address)));
    assert!(matches!(taken, Err(RegisterError::Io { error: IoError::AddressInUse, .. })), "{taken:?}");
    assert_eq!(
        engine.unregister_sessions(&channel()),
        Err(RegisterError::UnknownChannel { channel: channel() })
    );
    assert_eq!(
        rig.node.engine.listen_sessions(listener()),
        Err(RegisterError::SecondServer { channel: channel() })
    );
    let dialler = SessionDialler::new(channel(), endpoint(rig.address));
    engine.dial_session(dialler.clone()).unwrap();
    assert_eq!(engine.dial_session(dialler), Err(RegisterError::SecondClient { channel: channel() }));
}
