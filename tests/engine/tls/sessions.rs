//! Sessions over `tls://` and `wss://`.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use rcgen::BasicConstraints::Unconstrained;
use rcgen::KeyUsagePurpose::DigitalSignature;
use rustls::{ClientConnection, StreamOwned};
use wakeful::{
    Endpoint, Failure, OwnedEvent, OwnedSessionEvent as Told, Packet, RegisterError, Session, SessionDialler,
    SessionEnd, SessionListener, Tls, TlsFailure,
};
use wakeful_testkit::tls::{Authority, address, expired, named};
use wakeful_testkit::{Node, arrive, channel, ms, mute, pass_all, s, seeded, settle, transport, until};

use super::authorities::{authority, descend};
use super::fairness::{answered, first_flight, hello};
use super::{builder, metric, names};
use crate::sessions::client::UPGRADE;

const SCHEMES: [(&str, &str); 2] = [("tls", "tcp"), ("wss", "ws")];
const MESSAGE: &[u8] = b"\0\x06\0\0\0\x02\xF2\x01\0\0\x01mhi";
const FAILURES: &str = "wakeful_session_tls_failures_total";

fn listener(scheme: &str) -> SessionListener {
    SessionListener::new(channel(), format!("{scheme}://127.0.0.1:0").parse().unwrap())
}

/// Sessions have TLS on the default transport, too.
fn listening(listener: SessionListener) -> (Node, Endpoint) {
    let mut node = Node::of(transport::builder_on(wakeful::Transport::Libzmq, seeded()).build().unwrap());
    let bound = node.engine.listen_sessions(listener).unwrap();
    (node, Endpoint::try_from(&bound).unwrap())
}

fn dialling(at: &Endpoint, tls: Option<Tls>) -> Node {
    let mut node = Node::of(transport::builder_on(wakeful::Transport::Libzmq, seeded()).build().unwrap());
    let dialler = tls.into_iter().fold(SessionDialler::new(channel(), at.clone()), SessionDialler::tls);
    node.engine.dial_session(dialler).unwrap();
    node
}

/// Turns all nodes until the first has an event, and takes it.
fn next(nodes: &mut [&mut Node]) -> Told {
    until(nodes, "an event", |nodes| !nodes[0].inbox.events.is_empty());
    let OwnedEvent::Session(told) = nodes[0].inbox.events.remove(0) else { panic!("no event of a session") };
    told
}

#[track_caller]
fn opened(nodes: &mut [&mut Node]) -> Session {
    match next(nodes) {
        Told::Opened { session, .. } => Session::clone(&session),
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn payload(nodes: &mut [&mut Node]) -> Vec<u8> {
    match next(nodes) {
        Told::Message { packet, .. } => packet.as_packet().payload().to_vec(),
        other => panic!("{other:?}"),
    }
}

/// Completes a handshake as a bare client, behind `header`. `first` leaves together with its last flight.
fn bare(
    node: &mut Node,
    at: &Endpoint,
    ours: &Authority,
    [header, first]: [&[u8]; 2],
) -> StreamOwned<ClientConnection, TcpStream> {
    let mut socket = TcpStream::connect(address(at)).unwrap();
    socket
        .write_all(header)
        .and_then(|()| socket.set_nodelay(true))
        .and_then(|()| socket.set_nonblocking(true))
        .unwrap();
    let mut connection =
        ClientConnection::new(ours.dialler(&ours.issue(&["bare"])), address(at).ip().into()).unwrap();
    connection.writer().write_all(first).unwrap();
    until(&mut [node], "a handshake", |_| {
        let _ = connection.complete_io(&mut socket);
        !connection.is_handshaking() && !connection.wants_write()
    });
    StreamOwned::new(connection, socket)
}

#[test]
fn packets_pass_both_ways_and_both_hosts_see_the_verified_names() {
    let ours = Authority::new("ours");
    for ((scheme, _), is_mutual) in SCHEMES.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let own = ours.issue(&["game.example"]);
        let (mut server, at) =
            listening(listener(scheme).tls(if is_mutual { own.trusting(&ours) } else { own.shown() }));
        let mut client = dialling(&at.with_host_name("game.example"), Some(ours.member("player")));
        let (near, far) = (opened(&mut [&mut client, &mut server]), opened(&mut [&mut server, &mut client]));
        assert_eq!(names(near.certificate()), ["game.example"]);
        assert_eq!(far.certificate().and_then(|it| it.common_name()), is_mutual.then_some("player"));
        for bytes in [0, 16_372, 16_373, 40_000, 65_536] {
            let sent = vec![bytes as u8; bytes];
            client.engine.outbox().push(near.id(), Packet::new("m", &sent)).unwrap();
            server.engine.outbox().push(far.id(), Packet::new("m", &sent)).unwrap();
            assert!(
                payload(&mut [&mut server, &mut client]) == sent
                    && payload(&mut [&mut client, &mut server]) == sent
            );
        }
    }
}

#[test]
fn a_failed_handshake_opens_no_session_and_both_ends_say_why() {
    use TlsFailure::{
        Expired, NoCertificate, OwnExpired, OwnRefused, OwnUntrusted, UnknownAuthority, WrongName,
    };
    let (ours, other) = (Authority::new("ours"), Authority::new("other"));
    let (service, forged) = descend(&[authority("service", &[DigitalSignature], Unconstrained)]);
    let trusts_service = || ours.issue(&["127.0.0.1"]).shown().authorities(&service.chain).unwrap();
    for (scheme, _) in SCHEMES {
        for (of_listener, of_dialler, at_dialler, at_listener) in [
            (ours.sign(&expired(named(&["127.0.0.1"]))).shown(), ours.trusted(), Expired, OwnExpired),
            (other.member("server"), ours.trusted(), UnknownAuthority, OwnUntrusted),
            (ours.issue(&["elsewhere"]).shown(), ours.trusted(), WrongName, OwnRefused),
            (ours.member("server"), ours.trusted(), NoCertificate, NoCertificate),
            (ours.member("server"), other.issue(&["x"]).trusting(&ours), OwnUntrusted, UnknownAuthority),
            (trusts_service(), forged.trusting(&ours), OwnUntrusted, UnknownAuthority),
            (forged.shown(), trusts_service(), UnknownAuthority, OwnUntrusted),
        ] {
            let (mut server, at) = listening(listener(scheme).tls(of_listener));
            let mut client = dialling(&at, Some(of_dialler));
            let told = next(&mut [&mut client, &mut server]);
            assert!(
                matches!(told, Told::Failed { failure, .. } if failure == Failure::Tls(at_dialler)),
                "{told:?}"
            );
            until(&mut [&mut server], "a count", |nodes| {
                nodes[0].engine.snapshot().counters.tls_failures == 1
            });
            assert_eq!((metric(&server, FAILURES, at_listener.name()), server.events()), (1, vec![]));
            assert_eq!(metric(&client, FAILURES, at_dialler.name()), 1);
        }
    }
}

#[test]
fn tls_and_plain_text_do_not_meet_and_both_ends_say_why() {
    let (ours, failures) = (Authority::new("ours"), [TlsFailure::TlsWanted, TlsFailure::NoTls]);
    for (secured, open) in SCHEMES {
        for (listener, scheme, tls, at_dialler, at_listener) in [
            (listener(secured).tls(ours.member("server")), open, None, failures[0], failures[1]),
            (listener(open), secured, Some(ours.trusted()), failures[1], failures[0]),
        ] {
            let (mut server, at) = listening(listener);
            let mut client = dialling(&format!("{scheme}://{}", address(&at)).parse().unwrap(), tls);
            let mut told = next(&mut [&mut client, &mut server]);
            // A session over plain TCP is open at once, and speaks first with its ping.
            if scheme == "tcp" {
                let _ = client.pass(s(1));
                told = next(&mut [&mut client, &mut server]);
            }
            assert!(
                matches!(told, Told::Failed { failure, .. } if failure == Failure::Tls(at_dialler)),
                "{told:?}"
            );
            assert_eq!(metric(&server, FAILURES, at_listener.name()), 1);
        }
    }
}

#[test]
fn a_scheme_and_its_settings_must_agree() {
    let (tls, mut engine) = (Authority::new("ours").member("any"), seeded().builder().build().unwrap());
    for (secured, open) in SCHEMES {
        let dialler =
            |scheme| SessionDialler::new(channel(), format!("{scheme}://127.0.0.1:1").parse().unwrap());
        assert_eq!(engine.listen_sessions(listener(secured)), Err(RegisterError::TlsCertificateMissing));
        assert_eq!(engine.dial_session(dialler(secured)), Err(RegisterError::TlsAuthoritiesMissing));
        assert_eq!(
            engine.listen_sessions(listener(open).tls(tls.clone())),
            Err(RegisterError::SchemeWithoutTls)
        );
        assert_eq!(engine.dial_session(dialler(open).tls(tls.clone())), Err(RegisterError::SchemeWithoutTls));
    }
    engine.listen_sessions(listener("tcp")).unwrap();
    assert_eq!(engine.set_session_tls(&channel(), tls), Err(RegisterError::WithoutTls));
}

#[test]
fn a_session_outlasts_a_new_certificate_until_the_host_closes_the_untrusted() {
    let (old, new) = (Authority::new("old"), Authority::new("new"));
    for (scheme, _) in SCHEMES {
        let (mut server, at) = listening(listener(scheme).tls(old.member("first")));
        let mut early = dialling(&at, Some(old.member("early")));
        let near = opened(&mut [&mut early, &mut server]);
        opened(&mut [&mut server]);
        server.engine.set_session_tls(&channel(), new.member("second")).unwrap();
        let mut late = dialling(&at, Some(new.member("late")));
        assert_eq!(names(opened(&mut [&mut late, &mut server]).certificate())[0], "second");
        opened(&mut [&mut server]);
        early.engine.outbox().push(near.id(), Packet::new("m", b"still here")).unwrap();
        early.flush();
        assert_eq!(payload(&mut [&mut server]), b"still here");

        early.engine.outbox().push(near.id(), Packet::new("m", b"too late")).unwrap();
        early.flush();
        assert_eq!(server.engine.close_untrusted(), 1);
        assert!(matches!(next(&mut [&mut server]), Told::Closed { end: SessionEnd::Untrusted, .. }));
        let told = next(&mut [&mut early, &mut server]);
        assert!(matches!(&told, Told::Closed { text, .. } if text.contains("no longer trusted")), "{told:?}");
        assert_eq!((server.events(), server.engine.snapshot().sessions.len()), (vec![], 1));
    }
}

#[test]
fn tls_begins_behind_a_proxy_header_and_health_checks_leave_no_trace() {
    let ours = Authority::new("ours");
    let (mut server, at) = listening(listener("tls").tls(ours.member("server")).proxy_protocol(true));
    TcpStream::connect(address(&at)).unwrap().write_all(b"PROXY UNKNOWN\r\n").unwrap();
    let mut check = bare(&mut server, &at, &ours, [b"PROXY UNKNOWN\r\n", b""]);
    check.conn.send_close_notify();
    check.flush().unwrap();
    let _client = bare(&mut server, &at, &ours, [b"PROXY TCP4 192.0.2.7 192.0.2.1 4000 443\r\n", MESSAGE]);
    assert_eq!(opened(&mut [&mut server]).remote_address(), "192.0.2.7:4000".parse().unwrap());
    assert_eq!(payload(&mut [&mut server]), b"hi");
    let group = &server.engine.snapshot().session_groups[0];
    assert_eq!((group.opened, group.failed), (1, 0));
}

#[test]
fn all_that_tls_has_buffered_is_handled_without_further_input() {
    let ours = Authority::new("ours");
    let (mut server, at) = listening(listener("tls").tls(ours.member("server")).tcp_health_checks(true));
    let mut client = bare(&mut server, &at, &ours, [b"", MESSAGE]);
    opened(&mut [&mut server]);
    assert_eq!(payload(&mut [&mut server]), b"hi");
    // One record for each byte, and then records that end within a read.
    for (count, piece) in [(120, 1), (1500, 9000)] {
        for bytes in MESSAGE.repeat(count).chunks(piece) {
            client.conn.writer().write_all(bytes).unwrap();
        }
        client.flush().unwrap();
        until(&mut [&mut server], "all messages", |nodes| nodes[0].inbox.events.len() == count);
        server.events();
    }
}

#[test]
fn a_client_that_reads_late_gets_whole_pushes_the_newest_state_and_an_orderly_end() {
    let ours = Authority::new("ours");
    let (mut server, at) = listening(listener("tls").tls(ours.member("server")).unsent_bytes_max(1 << 10));
    let mut client = bare(&mut server, &at, &ours, [b"", b""]);
    let id = opened(&mut [&mut server]).id();
    let mut last = 0_u32;
    while server.engine.snapshot().session_groups[0].replaced < 100 {
        last += 1;
        server.engine.outbox().push_latest(id, Packet::new("m", &last.to_be_bytes().repeat(5000))).unwrap();
    }
    server.engine.unregister_sessions(&channel()).unwrap();
    let mut all = Vec::new();
    until(&mut [&mut server], "a close_notify", |_| client.read_to_end(&mut all).is_ok());
    let (pushes, rest) = all.as_chunks::<{ 12 + 20_000 }>();
    assert!(rest.windows(15).any(|name| name == b"session-closing"));
    let numbers: Vec<_> = pushes
        .iter()
        .inspect(|push| assert!(push[12..] == push[12..16].repeat(5000)))
        .map(|push| &push[12..16])
        .collect();
    assert!(numbers.is_sorted() && numbers.last() == Some(&&last.to_be_bytes()[..]));
}

#[test]
fn crowds_at_a_server_and_at_a_session_listener_share_the_time_of_each_turn() {
    let ours = Authority::new("ours");
    let engine = builder(seeded()).tls(ours.member("server")).tls_time_max(Duration::from_micros(100));
    let (mut node, at) = super::serving(Node::of(engine.build().unwrap()));
    let bound = node.engine.listen_sessions(listener("wss").tls(ours.member("game"))).unwrap();
    let crowds =
        [at, (&bound).try_into().unwrap()].map(|at| (0..60).map(|_| hello(&ours, &at)).collect::<Vec<_>>());
    let mut done = [0, 0];
    while done != [60, 60] {
        let report = node.turn();
        let before = std::mem::replace(&mut done, [answered(&crowds[0]), answered(&crowds[1])]);
        assert!(done[0] + done[1] - before[0] - before[1] < 6 && (report.work_left || done == [60, 60]));
        assert!(done[0].abs_diff(done[1]) < 40, "{done:?}");
    }
}

#[test]
fn a_handshake_that_stands_still_ends_at_both_ends_after_its_watched_time() {
    let ours = Authority::new("ours");
    let (mut server, at) = listening(listener("tls").tls(ours.member("server")));
    let stranger = [hello(&ours, &at)];
    until(&mut [&mut server], "an answer", |_| answered(&stranger) == 1);
    let (_mute, at) = mute();
    let mut client = dialling(&format!("tls://{}", address(&at)).parse().unwrap(), Some(ours.trusted()));
    for node in [&mut server, &mut client] {
        for _ in 0..9 {
            while node.pass(ms(500)).work_left {
                node.now -= ms(500);
            }
        }
        assert_eq!(node.engine.snapshot().session_groups[0].failed, 0);
        let _ = (node.pass(s(1)), node.pass(s(1)));
    }
    assert_eq!(metric(&server, FAILURES, "tlsCutOff"), 1);
    assert!(matches!(next(&mut [&mut client]), Told::Failed { failure: Failure::TimedOut, .. }));
}

#[test]
#[ignore = "needs 2,100 file descriptors"]
fn a_client_whose_flight_waits_for_its_step_does_not_give_way() {
    let (mut node, at) =
        listening(listener("tls").sessions_max(1).tls(Authority::new("own").member("127.0.0.1")));
    let connect = || TcpStream::connect(address(&at)).unwrap();
    let mut clients: Vec<_> = (0..1_025).map(|_| connect()).collect();
    settle(&mut [&mut node]);
    // The listener wakes first, so the oldest client's step queues behind the accept.
    let _newcomer = connect();
    arrive();
    clients[0].write_all(b"no TLS").unwrap();
    arrive();
    settle(&mut [&mut node]);
    let counters = node.engine.snapshot().counters;
    assert_eq!((counters.evictions, counters.tls_failures), (0, 1));
}

/// One late turn adds more watched time than twice the limit, and has time for only a few steps of TLS.
#[test]
fn a_last_flight_that_waits_for_its_step_prevents_a_short_time_out() {
    let own = Authority::new("own");
    let (mut node, at) = listening(listener("tls").handshake_time_max(ms(500)).tls(own.member("127.0.0.1")));
    wakeful_testkit::claim(at.as_str());
    let config = own.dialler(&own.issue(&["client"]));
    let mut clients: Vec<_> = (0..100).map(|_| first_flight(config.clone(), &at)).collect();
    settle(&mut [&mut node]);
    for (connection, stream) in &mut clients {
        connection.complete_io(stream).unwrap();
    }
    arrive();
    node.now += s(1);
    while node.turn().work_left {}
    let group = &node.engine.snapshot().session_groups[0];
    assert_eq!((group.opened, group.failed), (100, 0));
}

/// Completes the handshake of a bare client, whose last flight waits for a turn that comes 1 s late.
fn delayed(node: &mut Node, at: &Endpoint, own: &Authority) -> StreamOwned<ClientConnection, TcpStream> {
    wakeful_testkit::claim(at.as_str());
    let (mut connection, mut stream) = first_flight(own.dialler(&own.issue(&["client"])), at);
    stream.set_nodelay(true).unwrap();
    settle(&mut [&mut *node]);
    connection.complete_io(&mut stream).unwrap();
    arrive();
    node.now += s(1);
    settle(&mut [node]);
    StreamOwned::new(connection, stream)
}

#[test]
fn a_health_check_whose_handshake_a_late_turn_has_delayed_is_no_session() {
    let own = Authority::new("own");
    let (mut node, at) = listening(listener("tls").tcp_health_checks(true).tls(own.member("127.0.0.1")));
    drop(delayed(&mut node, &at, &own));
    settle(&mut [&mut node]);
    assert_eq!(node.engine.snapshot().session_groups[0].opened, 0);
}

/// Under TLS 1.2, a client cannot send its request before the listener has ended the handshake.
#[test]
fn an_upgrade_may_follow_a_handshake_that_a_late_turn_has_delayed() {
    let own = Authority::new("own");
    let (mut node, at) = listening(listener("wss").handshake_time_max(ms(500)).tls(own.member("127.0.0.1")));
    let mut client = delayed(&mut node, &at, &own);
    let _ = client.write_all(UPGRADE.as_bytes());
    settle(&mut [&mut node]);
    let group = &node.engine.snapshot().session_groups[0];
    assert_eq!((group.opened, group.failed), (1, 0));
}

/// A listener asks for a second hello if the first has no key for the group that it prefers.
#[test]
fn a_handshake_between_two_engines_takes_one_round_trip() {
    let own = Authority::new("own");
    let (mut server, at) = listening(listener("tls").tls(own.member("127.0.0.1")));
    let mut client = Node::of(transport::builder_on(wakeful::Transport::Libzmq, seeded()).build().unwrap());
    client.engine.dial_session(SessionDialler::new(channel(), at).tls(own.member("client"))).unwrap();
    for _ in 0..2 {
        assert!(server.events().is_empty());
        settle(&mut [&mut client]);
        settle(&mut [&mut server]);
    }
    assert!(matches!(server.events()[..], [OwnedEvent::Session(Told::Opened { .. }), ..]));
}

/// A dialler that has shown a certificate waits for the first bytes of the listener.
#[test]
fn the_listener_may_answer_a_handshake_that_a_late_turn_of_the_dialler_has_delayed() {
    let own = Authority::new("own");
    let (mut server, at) = listening(listener("tls").tls(own.member("127.0.0.1")));
    let mut client = Node::of(transport::builder_on(wakeful::Transport::Libzmq, seeded()).build().unwrap());
    let dialler = SessionDialler::new(channel(), at).handshake_time_max(ms(500));
    client.engine.dial_session(dialler.tls(own.member("client"))).unwrap();
    settle(&mut [&mut client]);
    settle(&mut [&mut server]);
    assert!(server.events().is_empty());
    client.now += s(1);
    settle(&mut [&mut client]);
    pass_all(&mut [&mut client], ms(100), ms(100));
    opened(&mut [&mut client, &mut server]);
}

/// The turns have time for only a few steps of TLS, so most strangers wait for one whenever their time is checked.
#[test]
fn a_trickle_of_bytes_keeps_a_handshake_for_about_twice_its_time_at_most() {
    let engine = builder(seeded()).strict_budget(true).tls_time_max(Duration::from_micros(100));
    let mut node = Node::of(engine.build().unwrap());
    let options = listener("tls").handshake_time_max(s(1)).tls(Authority::new("own").member("127.0.0.1"));
    let at = Endpoint::try_from(&node.engine.listen_sessions(options).unwrap()).unwrap();
    let mut strangers: Vec<_> = (0..200).map(|_| TcpStream::connect(address(&at)).unwrap()).collect();
    for stranger in &mut strangers {
        stranger.set_nodelay(true).unwrap();
        stranger.write_all(&[0x16, 3, 1, 0x20, 0]).unwrap();
    }
    settle(&mut [&mut node]);
    let trickle = |node: &mut Node, strangers: &mut [TcpStream], gap| {
        for stranger in strangers {
            let _ = stranger.write(&[0]);
        }
        let _ = node.pass(gap);
    };
    for _ in 0..20 {
        trickle(&mut node, &mut strangers, ms(100));
    }
    // No time passes, so only its step can end a handshake now.
    let cut_off = |node: &Node| node.engine.snapshot().counters.tls_failures;
    for _ in 0..5_000 {
        if cut_off(&node) < 200 {
            trickle(&mut node, &mut strangers, ms(0));
        }
    }
    assert_eq!(metric(&node, FAILURES, "tlsCutOff"), 200);
}

#[test]
fn a_flight_that_has_waited_for_a_stalled_host_gets_time_for_the_next() {
    for (scheme, _) in SCHEMES {
        let own = Authority::new("own");
        let (mut server, at) =
            listening(listener(scheme).handshake_time_max(ms(300)).tls(own.member("127.0.0.1")));
        let mut client = dialling(&at, Some(own.member("client")));
        for _ in 0..3 {
            arrive();
            let _ = (server.turn(), arrive(), client.turn());
            server.now += s(2);
        }
        server.now -= s(2);
        until(&mut [&mut server, &mut client], "the session", |nodes| {
            nodes[0].engine.snapshot().session_groups[0].opened == 1
        });
        assert_eq!(server.engine.snapshot().session_groups[0].failed, 0);
    }
}

#[test]
fn a_trickle_gets_only_the_time_for_the_handshake() {
    let proxied = b"PROXY TCP4 10.0.0.1 10.0.0.2 1000 2000\r\n";
    let beginnings: [(&str, bool, &[u8]); 3] = [
        ("ws", true, b"PROXY TCP4 "),
        ("ws", true, &[proxied, &b"GET /"[..]].concat()),
        ("wss", false, &[0x16, 3, 3, 0x20, 0]),
    ];
    for (scheme, has_header, beginning) in beginnings {
        let options = listener(scheme).handshake_time_max(ms(400)).proxy_protocol(has_header);
        let secured = (scheme == "wss").then(|| Authority::new("own").member("127.0.0.1"));
        let (mut node, at) = listening(secured.into_iter().fold(options, SessionListener::tls));
        let mut stranger = TcpStream::connect(address(&at)).unwrap();
        stranger.set_nodelay(true).unwrap();
        stranger.write_all(beginning).unwrap();
        settle(&mut [&mut node]);
        let turns = (1..=40).find(|_| {
            stranger.write_all(b"1").unwrap();
            arrive();
            let _ = node.pass(ms(20));
            node.engine.snapshot().session_groups[0].failed == 1
        });
        assert_eq!(turns, Some(20), "{beginning:?}");
    }
}
