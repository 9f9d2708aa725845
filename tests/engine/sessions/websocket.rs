//! What only WebSocket has: the upgrade, health checks, and its frames.

use std::io::Write;

use wakeful::{
    CloseReason, Event, Failure, Packet, RegisterError, Server, SessionDialler, SessionEnd, SessionEvent,
    SessionOutcome, host_fn,
};
use wakeful_testkit::{Dice, Node, channel, ms, rid, s, seeded, transport, wait_until};

use super::client::*;
use super::kit::*;
use crate::heap::measure;

const WS: Wire = Wire::WebSocket;

#[test]
fn the_host_sees_path_query_and_origin_and_a_browsers_extras_are_declined() {
    let mut rig = Rig::with(WS.listener().allow_origin("https://example.org"));
    let request = UPGRADE
        .replace("GET / ", "GET /game/7?token=s%20ecret&b=? ")
        .replace("Connection: Upgrade", "connection: keep-alive, UPGRADE")
        .replace("Host: game", "Origin: https://example.org\r\nSec-WebSocket-Extensions: permessage-deflate");
    let socket = rig.connect();
    // The first frame comes in the same write as the last byte of the request.
    for piece in [request.as_bytes(), &masked(0x82, &message(b"early"))].concat().chunks(request.len() - 1) {
        rig.is_quiet();
        rig.write(&socket, piece);
    }
    let Told::Opened { session, .. } = rig.next() else { panic!() };
    assert_eq!((session.path(), session.query()), (Some("/game/7"), Some("token=s%20ecret&b=?")));
    assert_eq!(session.origin(), Some("https://example.org"));
    assert!(!format!("{session} {session:?}").contains("ecret"));
    assert_eq!(rig.payload(), b"early");
    rig.sends(&socket, ACCEPTANCE);
}

#[test]
fn a_listener_on_loopback_refuses_the_pages_of_public_sites() {
    let public = "Origin: https://game.example";
    let cases = [
        (WS.listener(), public.to_owned(), false),
        (WS.listener(), "Origin: http://localhost:3000".into(), true),
        (WS.listener(), "Origin: null".into(), true),
        (WS.listener(), format!("{public}\r\nX-Forwarded-For: 192.0.2.7"), true),
        (WS.listener(), format!("{public}\r\nForwarded: for=192.0.2.7"), true),
        (WS.listener().allow_origin("*"), public.into(), true),
        (WS.listener_at("0.0.0.0"), public.into(), true),
        (WS.listener_at("0.0.0.0").allow_origin("https://other.example"), public.into(), false),
        (WS.listener_at("0.0.0.0").allow_origin("https://other.example"), "Host: game".into(), true),
    ];
    for (listener, fields, is_admitted) in cases {
        let (mut rig, request) = (Rig::with(listener), UPGRADE.replace("Host: game", &fields));
        if is_admitted {
            let socket = rig.connect();
            rig.write(&socket, request.as_bytes());
            rig.opened();
        } else {
            let answer = rig.http(request.as_bytes());
            assert!(
                is_answer(&answer, 403, "this origin is not allowed; see allow_origin"),
                "{fields}: {answer}"
            );
            rig.is_quiet();
        }
    }
    let refused = Node::new().engine.listen_sessions(WS.listener().allow_origin("game.example"));
    assert_eq!(refused, Err(wakeful::RegisterError::Origin));
}

#[test]
fn a_client_gets_the_first_of_its_subprotocols_that_the_listener_accepts_or_none() {
    let mut rig = Rig::with(WS.listener().subprotocol("binary").subprotocol("game.v2"));
    let upgrade = |offers: &[&str]| {
        let fields: String =
            offers.iter().flat_map(|list| ["sec-websocket-protocol: ", list, "\r\n"]).collect();
        UPGRADE.replace("Host", &(fields + "Host"))
    };
    for (offers, chosen) in [
        (&["binary"][..], Some("binary")),
        (&["chat, game.v2 ,binary"], Some("game.v2")),
        (&["chat", "binary", "game.v2"], Some("binary")),
        (&["Binary, chat"], None),
        (&[], None),
    ] {
        let socket = rig.connect();
        rig.write(&socket, upgrade(offers).as_bytes());
        let session = std::iter::repeat_with(|| rig.next()).find_map(|told| match told {
            Told::Opened { session, .. } => Some(session),
            _ => None,
        });
        assert_eq!(session.unwrap().subprotocol(), chosen);
        let field = chosen.map_or_else(String::new, |name| format!("Sec-WebSocket-Protocol: {name}\r\n"));
        rig.sends(&socket, &[&ACCEPTANCE[..ACCEPTANCE.len() - 2], field.as_bytes(), b"\r\n"].concat());
    }

    let (socket, mut has_closed) = (rig.connect(), false);
    rig.write(&socket, upgrade(&["binary"]).as_bytes());
    wait_until("the refusal", || {
        let mut host = host_fn(|event, outbox| {
            if let Event::Session(SessionEvent::Opened { session, .. }) = event {
                has_closed = outbox.close_session(session.id(), CloseReason::ClientClose, "no");
            }
        });
        let _ = rig.node.engine.turn_at(rig.node.now, &mut host);
        has_closed
    });
    assert!(is_answer(&String::from_utf8(rig.read(&socket, usize::MAX)).unwrap(), 403, "no"));
    for name in ["", "a b", "a,b", "a\r\nb: c", "ä", &"a".repeat(129)] {
        assert_eq!(
            Node::new().engine.listen_sessions(WS.listener().subprotocol(name)),
            Err(RegisterError::Subprotocol)
        );
    }
}

#[test]
fn a_host_that_refuses_a_session_fails_its_upgrade() {
    for (reason, status) in [(CloseReason::ClientClose, 403), (CloseReason::Drain, 503)] {
        let mut rig = Rig::with(WS.listener());
        let (socket, mut has_closed) = (rig.connect(), false);
        rig.write(&socket, &[UPGRADE.as_bytes(), &masked(0x82, &request(1, b""))].concat());
        wait_until("the close", || {
            let mut host = host_fn(|event, outbox| match event {
                Event::Session(SessionEvent::Opened { session, .. }) => {
                    outbox.close_session(session.id(), reason, "<b>banned");
                }
                Event::Session(SessionEvent::Closed { .. }) => has_closed = true,
                other => panic!("{other:?}"),
            });
            let _ = rig.node.engine.turn_at(rig.node.now, &mut host);
            has_closed
        });
        let answer = String::from_utf8(rig.read(&socket, usize::MAX)).unwrap();
        assert!(is_answer(&answer, status, "<b>banned") && answer.contains("text/plain"), "{answer}");
    }
}

#[test]
fn an_upgrade_is_not_answered_before_the_host_has_heard_of_it() {
    let mut rig =
        Rig::on(Node::of(transport::builder(seeded()).strict_budget(true).build().unwrap()), WS.listener());
    let (socket, mut has_closed) = (rig.connect(), false);
    rig.write(&socket, UPGRADE.as_bytes());
    // Each turn takes one step, and writes come before events.
    wait_until("the close", || {
        let mut host = host_fn(|event, outbox| {
            if let Event::Session(SessionEvent::Opened { session, .. }) = event {
                has_closed = outbox.close_session(session.id(), CloseReason::ClientClose, "no");
            }
        });
        let _ = rig.node.engine.turn_for(std::time::Duration::ZERO, &mut host);
        has_closed
    });
    assert!(is_answer(&String::from_utf8(rig.read(&socket, usize::MAX)).unwrap(), 403, "no"));
}

#[test]
fn a_plain_get_says_whether_the_host_serves_and_is_no_session() {
    let mut rig = Rig::with(WS.listener());
    let check = |rig: &mut Rig, status, text| {
        for request in ["GET /health HTTP/1.1\r\nUpgrade: h2c\r\n\r\n", "OPTIONS / HTTP/1.0\r\n\r\n"] {
            let answer = rig.http(request.as_bytes());
            assert!(is_answer(&answer, status, text), "{answer}");
        }
        assert!(rig.http(b"HEAD / HTTP/1.1\r\n\r\n").ends_with("\r\n\r\n"));
    };
    check(&mut rig, 200, "serving");
    rig.node.engine.prepare().unwrap();
    check(&mut rig, 503, "not serving");
    rig.node.engine.resume().unwrap();
    check(&mut rig, 200, "serving");
    rig.is_quiet();
    rig.node.engine.drain_sessions(&channel(), None).unwrap();
    check(&mut rig, 503, "not serving");
    let group = &rig.node.engine.snapshot().session_groups[0];
    assert_eq!((group.opened, group.failed), (0, 0));
    rig.refuses(WS, 503, "the server takes no new sessions");
}

#[test]
fn a_health_check_allocates_nothing() {
    let mut rig = Rig::with(WS.listener());
    let mut check = || {
        let (mut socket, mut answer) = (rig.connect(), [0; 512]);
        socket.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
        rig.until("the answer", |_| unless_blocked(std::io::Read::read(&mut socket, &mut answer)) == Some(0));
    };
    let counts = [(); 6].map(|()| measure(|| (0..50).for_each(|_| check())).count_total);
    assert!(counts.contains(&0), "{counts:?}");
}

#[test]
fn a_bad_request_gets_its_status_and_is_counted() {
    let mut rig = Rig::with(WS.listener());
    let cases = [
        (String::from_utf8_lossy(PING).into_owned(), 400),
        ("POST / HTTP/1.1\r\n\r\n".into(), 405),
        (UPGRADE.replace("Version: 13", "Version: 8"), 426),
        (UPGRADE.replace("HTTP/1.1", "HTTP/1.0"), 400),
        (UPGRADE.replace("Upgrade: websocket\r\n", ""), 400),
        (UPGRADE.replace("dGhl", ""), 400),
        (UPGRADE.replace("Host: game", "Origin: a\r\nOrigin: b"), 400),
        (UPGRADE.replace("Host: game\r\n", &"A: b\r\n".repeat(100)), 400),
        (UPGRADE.replace("game", &"x".repeat(16 << 10)), 431),
    ];
    for (request, status) in &cases {
        let answer = rig.http(request.as_bytes());
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{request:.80}: {answer}");
    }
    rig.is_quiet();
    assert_eq!(rig.node.engine.snapshot().session_groups[0].failed, cases.len() as u64);
}

#[test]
fn a_request_that_trickles_in_runs_out_of_watched_time() {
    let mut rig = Rig::with(WS.listener());
    let (slow, mute, late) = (rig.connect(), rig.connect(), rig.connect());
    rig.join(WS);
    let _ = rig.node.pass(s(600));
    for byte in &UPGRADE.as_bytes()[..3] {
        rig.write(&slow, &[*byte]);
        rig.pass(s(1));
    }
    rig.write(&late, UPGRADE.as_bytes());
    rig.sends(&late, ACCEPTANCE);
    rig.pass(s(1));
    assert!(rig.read(&slow, usize::MAX).starts_with(b"HTTP/1.1 408 "));
    rig.ends_with(&mute, b"");
}

#[test]
fn frames_arrive_whole_and_in_order_however_messages_and_stream_are_cut() {
    let (mut rig, mut dice) = (Rig::with(WS.listener()), Dice(1));
    let (client, id) = rig.join(WS);
    let payloads: Vec<_> =
        (0..=99).map(|byte| vec![byte; dice.pick(&[0, 1, 113, 114, 65_536]).unwrap()]).collect();
    let mut stream = Vec::new();
    for pair in payloads.chunks(2) {
        let frames = [message(&pair[0]), message(&pair[1])].concat();
        let (first, rest) = frames.split_at(dice.index(frames.len()));
        let pieces = if dice.roll(2) == 0 { [0x82, 0x82] } else { [0x02, 0x80] };
        stream.extend([masked(pieces[0], first), masked(0x8A, b"pong"), masked(pieces[1], rest)].concat());
    }
    stream.extend(masked(0x88, b""));
    let mut rest = &stream[..];
    while !rest.is_empty() {
        let piece;
        (piece, rest) = rest.split_at(dice.pick(&[1, 3, 7, 16_384, 50_000]).unwrap().min(rest.len()));
        rig.write(&client.socket, piece);
        let _ = rig.node.turn();
    }
    assert!(payloads.iter().all(|payload| rig.payload() == *payload));
    assert_eq!(rig.closed(), (id, SessionEnd::Disconnected));
    rig.ends_with(&client.socket, CLOSE);
}

#[test]
fn a_ping_of_websocket_is_answered_and_keeps_no_session() {
    let mut rig = Rig::with(WS.listener());
    let (client, id) = rig.join(WS);
    rig.write(&client.socket, &masked(0x89, b"abc"));
    rig.sends(&client.socket, b"\x8A\x03abc");
    for _ in 0..5 {
        rig.write(&client.socket, &masked(0x89, b""));
        rig.pass(s(1));
    }
    assert_eq!(rig.closed(), (id, SessionEnd::Silent));
}

#[test]
fn a_bad_frame_closes_its_session_with_a_reason_behind_the_frames_before_it() {
    let mut rig = Rig::with(WS.listener());
    for (bytes, status, text) in [
        (masked(0x81, b"text"), 1003_u16, "a message must be binary, not text"),
        (b"\x82\x01x".to_vec(), 1002, "a client must mask its frames, and a server must not"),
        (masked(0xC2, b"deflated"), 1002, "the bytes are no WebSocket frame"),
        (masked(0x83, b""), 1002, "the bytes are no WebSocket frame"),
        (masked(0x80, b""), 1002, "the fragments of a message are out of order"),
        (masked(0x89, &[0; 126]), 1002, "a control frame of WebSocket is too long"),
        (masked(0x82, b"\0\x06\0\x01\0\x01"), 1009, "the payload is too large"),
        (masked(0x82, &request(0, b"")), 1002, "the header is not valid"),
    ] {
        let (mut client, id) = rig.join(WS);
        rig.write(&client.socket, &[masked(0x82, &message(b"before")).repeat(100), bytes].concat());
        assert!((0..100).all(|_| rig.payload() == b"before"));
        assert_eq!(rig.closed(), (id, SessionEnd::Protocol));
        assert_eq!(rig.frame_for(&mut client), closing(5, text));
        rig.until("the close", |_| client.read(4) == 0 && client.rest().len() == CLOSE.len());
        assert_eq!(client.rest(), [&CLOSE[..2], &status.to_be_bytes()].concat());
    }
    assert_eq!(rig.node.engine.snapshot().counters.protocol_errors, 8);
}

#[test]
fn the_answer_to_a_close_says_whether_that_was_valid() {
    let mut rig = Rig::with(WS.listener());
    for (payload, status) in [
        (&b""[..], 1000_u16),
        (b"\x0F\xA0bye", 1000),
        (b"\x03", 1002),
        (b"\x03\xED", 1002),
        (b"\x03\xE8\xFF", 1007),
    ] {
        let (client, id) = rig.join(WS);
        rig.write(&client.socket, &masked(0x88, payload));
        assert_eq!(rig.closed(), (id, SessionEnd::Disconnected));
        rig.ends_with(&client.socket, &[&CLOSE[..2], &status.to_be_bytes()].concat());
    }
}

#[test]
fn one_push_reaches_clients_of_both_kinds_as_one_message_each() {
    let mut rig = Rig::with(WS.listener());
    let plain = wakeful::SessionListener::new("plain".parse().unwrap(), wakeful_testkit::any());
    let plain = rig.node.engine.listen_sessions(plain).unwrap().socket_addr().unwrap();
    let mut clients = [rig.join(WS), rig.admit(Client::connect(plain, Wire::Tcp, None))];
    for bytes in [0, 113, 114, 65_523, 65_524, 65_536] {
        let (ids, packet) = (clients.each_ref().map(|(_, id)| *id), Packet::new("m", &LARGEST[..bytes]));
        assert_eq!(rig.outbox().push_many(ids, packet), Ok(2));
        for (client, id) in &mut clients {
            rig.outbox().push(*id, packet.with_metadata(&[("k", b"v")])).unwrap();
            assert!(rig.frame_for(client) == message(packet.payload()));
            assert!(rig.frame_for(client).ends_with(&[b"k\0\x01v", packet.payload()].concat()));
        }
    }
}

#[test]
fn a_dialler_speaks_websocket_and_learns_the_status_of_a_refusal() {
    let mut server = Rig::with(WS.listener().sessions_max(1));
    let dial = |server: &Rig| {
        Rig::dialling_with(
            SessionDialler::new(channel(), WS.endpoint(server.address)).path("/a?b"),
            server.address,
        )
    };
    let next = |rig: &mut Rig, other: &mut Rig| {
        rig.until("an event", |rig| {
            let _ = other.node.turn();
            !rig.node.inbox.events.is_empty()
        });
        rig.next()
    };
    let mut client = dial(&server);
    let Told::Opened { session: accepted, .. } = next(&mut server, &mut client) else { panic!() };
    assert_eq!((accepted.path(), accepted.query(), accepted.origin()), (Some("/a"), Some("b"), None));
    let id = client.opened();
    client.outbox().push_many([id], Packet::new("m", LARGEST)).unwrap();
    client.outbox().session_request(id, HI, s(9)).unwrap();
    assert!(
        matches!(next(&mut server, &mut client), Told::Message { packet, .. } if packet.as_packet().payload() == LARGEST)
    );
    let token = server.token();
    server.outbox().session_reply(token, HI).unwrap();
    server.node.flush();
    assert!(matches!(client.next(), Told::Completed { outcome: SessionOutcome::Response(_), .. }));

    let refused = next(&mut dial(&server), &mut server);
    assert!(matches!(refused, Told::Failed { failure: Failure::HttpStatus(503), .. }), "{refused:?}");
    server.node.engine.drain(None).unwrap();
    server.pass(ms(100));
    assert_eq!(client.closed(), (id, SessionEnd::PeerClosed(CloseReason::Drain)));
    assert_eq!(server.closed(), (accepted.id(), SessionEnd::Drained));
}

/// A server may ignore the notice of a client, but not its Close frame.
#[test]
fn a_dialler_that_drains_ends_its_websocket_before_it_waits_for_the_server() {
    let read_until = |rig: &mut Rig, mut socket: &std::net::TcpStream, is_over: fn(&[u8], bool) -> bool| {
        let mut bytes = Vec::new();
        rig.until("the bytes", |_| {
            let has_ended = std::io::Read::read_to_end(&mut socket, &mut bytes).is_ok();
            is_over(&bytes, has_ended)
        });
        bytes
    };
    let (plain, _) = wakeful_testkit::mute();
    let address = plain.local_addr().unwrap();
    let mut client = Rig::dialling_with(SessionDialler::new(channel(), WS.endpoint(address)), address);
    client.pass(ms(100));
    let socket = prepared(plain.accept().unwrap().0);
    // A listener computes the answer to the upgrade.
    let mut server = Rig::with(WS.listener());
    let relay = server.connect();
    server.write(&relay, &read_until(&mut client, &socket, |bytes, _| bytes.ends_with(b"\r\n\r\n")));
    client.write(&socket, &read_until(&mut server, &relay, |bytes, _| bytes.ends_with(b"\r\n\r\n")));
    let id = client.opened();

    client.node.engine.drain(client.node.now + s(60)).unwrap();
    client.pass(ms(300));
    let last = read_until(&mut client, &socket, |_, has_ended| has_ended);
    assert_eq!(last[last.len() - 8..][..2], [0x88, 0x82]);
    drop(socket);
    assert_eq!(client.closed(), (id, SessionEnd::Stopped));
    client.until("the stop", |rig| rig.node.engine.is_drain_complete());
}

#[test]
fn only_sessions_take_a_websocket_endpoint_and_only_that_takes_a_path() {
    let mut engine = Node::new().into_engine();
    let server = Server::new(channel(), rid("a"), "ws://127.0.0.1:0".parse().unwrap());
    assert_eq!(engine.serve(server), Err(RegisterError::SchemeOfSessions));
    for (scheme, path) in [("tcp", "/a"), ("ws", "a"), ("ws", "/a b"), ("ws", "/a\r\nHost: b")] {
        let dialler = SessionDialler::new(channel(), format!("{scheme}://127.0.0.1:1").parse().unwrap());
        assert_eq!(engine.dial_session(dialler.path(path)), Err(RegisterError::UrlPath));
    }
}
