//! Foreign clients at a port: raw connections that send nothing, too little, or garbage.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};

use zmq::SocketEvent::{
    ACCEPTED, CONNECTED, DISCONNECTED, HANDSHAKE_FAILED_NO_DETAIL, HANDSHAKE_SUCCEEDED, LISTENING,
};
use zmq::{Context, DONTWAIT, Message, SocketType};

use crate::kit::{
    PATIENCE, Watched, acquaint, address, await_record, bind, never, recv, send, socket, until,
};

/// Opens a raw connection and sends `bytes`. The connection stays open.
fn raw(endpoint: &str, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect_timeout(&address(endpoint), PATIENCE).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    // The other side may close the connection before all bytes are written.
    let _ = stream.write_all(bytes);
    stream
}

/// Reads until the other side closes or resets the connection.
fn await_end(stream: &mut TcpStream) {
    let mut bytes = [0; 256];
    while let Ok(1..) = stream.read(&mut bytes).inspect_err(|error| {
        assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "the connection was not closed in time");
    }) {}
}

// The engine relies on this: libzmq disconnects such clients. The engine counts them, and keeps no entry
// before a hello.
#[test]
fn a_silent_connection_is_closed_after_the_handshake_interval() {
    let context = Context::new();
    let router = Watched::new(&context, SocketType::ROUTER);
    router.set_handshake_ivl(100).unwrap();
    let endpoint = bind(&router);
    for said in [&b""[..], b"\xff", b"\xff\0\0\0\0\0\0\0\x01\x7f", b"\xff\0\0\0\0\0\0\0\x01\x7f\x03\0NULL"] {
        let mut stream = raw(&endpoint, said);
        await_end(&mut stream);
        let story: Vec<_> = router.await_event(DISCONNECTED).into_iter().map(|seen| seen.event).collect();
        assert!(
            story.ends_with(&[ACCEPTED, HANDSHAKE_FAILED_NO_DETAIL, DISCONNECTED]),
            "{said:?}: {story:?}"
        );
    }
}

// The engine does not use this default. It sets a shorter handshake interval.
#[test]
fn the_default_handshake_interval_is_30_seconds() {
    let socket = socket(&Context::new(), SocketType::ROUTER);
    assert_eq!(socket.get_handshake_ivl(), Ok(30_000));
}

// The dialler does not rely on this: it ends such an attempt by its own time limit.
#[test]
fn a_dial_to_a_silent_listener_connects_and_then_fails_its_handshake() {
    let context = Context::new();
    let mute = TcpListener::bind("127.0.0.1:0").unwrap();
    let dealer = Watched::new(&context, SocketType::DEALER);
    dealer.set_handshake_ivl(100).unwrap();
    dealer.connect(&format!("tcp://{}", mute.local_addr().unwrap())).unwrap();
    dealer.await_event(CONNECTED);
    assert_eq!(dealer.story(DISCONNECTED), [HANDSHAKE_FAILED_NO_DETAIL, DISCONNECTED]);
}

// The engine relies on this: garbage ends only its own connection, and never the process. The engine counts
// an accepted connection from ACCEPTED to DISCONNECTED, because the events between these two are not
// reliable.
#[test]
fn garbage_ends_its_own_connection_only() {
    let context = Context::new();
    let (router, endpoint) = Watched::listen(&context, SocketType::ROUTER);
    let dealer = Watched::dial(&context, SocketType::DEALER, &endpoint);
    let id = acquaint(&dealer, &router);
    router.await_event(HANDSHAKE_SUCCEEDED);
    // A valid greeting, and the same greeting followed by the beginning of an invalid READY.
    let greeting = [&b"\xff\0\0\0\0\0\0\0\x01\x7f\x03\0NULL"[..], &[0; 48]].concat();
    let bad_ready = [&greeting[..], b"\x04\x05\x09READY"].concat();
    let http = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n";
    let tls = b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03";
    for said in [&http[..], tls, b"\0", &[0; 64], &[0xff; 10_000], &greeting, &bad_ready] {
        let mut stream = raw(&endpoint, said);
        // The router may already have closed the connection.
        let _ = stream.shutdown(Shutdown::Write);
        await_end(&mut stream);
        let story = router.story(DISCONNECTED);
        assert_eq!(story[0], ACCEPTED);
        assert!(!story.contains(&HANDSHAKE_SUCCEEDED), "{story:?}");
    }
    send(&dealer, &[b"record"]).unwrap();
    assert_eq!(await_record(&router), [&id[..], b"record"]);
    assert!(never(&context, || recv(&router)), "no raw connection delivered a record");
}

// Because of this, every listener of the engine has a ZAP domain. libzmq then refuses ZMTP 1.0.
#[test]
fn a_zmtp_1_peer_gets_records_through_without_a_handshake_event() {
    let context = Context::new();
    let (router, endpoint) = Watched::listen(&context, SocketType::ROUTER);
    // An empty identity, then one record of one frame.
    let stream = raw(&endpoint, b"\x01\0\x06\0hello");
    let mut message = Message::new();
    until("a routing id arrives", || router.recv(&mut message, DONTWAIT).ok());
    assert_eq!((message.len(), message[0]), (5, 0));
    router.recv(&mut message, DONTWAIT).unwrap();
    assert_eq!(&message[..], b"hello");
    assert_eq!(message.gets("__fd"), None);
    drop(stream);
    let story = router.story(DISCONNECTED);
    assert!(story.starts_with(&[LISTENING, ACCEPTED]) && !story.contains(&HANDSHAKE_SUCCEEDED), "{story:?}");
}

// The listener relies on these events to bound its table of accepted file descriptors.
#[test]
fn a_connection_closed_at_once_reports_accepted_handshake_failed_and_disconnected() {
    let context = Context::new();
    let (router, endpoint) = Watched::listen(&context, SocketType::ROUTER);
    drop(raw(&endpoint, b""));
    assert_eq!(router.story(DISCONNECTED), [LISTENING, ACCEPTED, HANDSHAKE_FAILED_NO_DETAIL, DISCONNECTED]);
    assert!(never(&context, || recv(&router)));
}

// Because of this, an authenticator cannot refuse the routing id that a peer claims. So `docs/libzmq.md`
// says that any peer that may connect can abort the process.
#[test]
fn an_authenticator_does_not_see_the_routing_id_that_a_peer_claims() {
    let context = Context::new();
    let authenticator = socket(&context, SocketType::REP);
    authenticator.bind("inproc://zeromq.zap.01").unwrap();
    let router = socket(&context, SocketType::ROUTER);
    router.set_zap_domain("door").unwrap();
    let endpoint = bind(&router);
    let peer = socket(&context, SocketType::DEALER);
    peer.set_identity(b"claimed").unwrap();
    peer.connect(&endpoint).unwrap();
    let asked = await_record(&authenticator);
    // The frames are: version, request id, domain, address, the peer's identity, mechanism.
    assert_eq!((&asked[0][..], &asked[2][..], &asked[5][..]), (&b"1.0"[..], &b"door"[..], &b"NULL"[..]));
    assert_eq!(asked[4], b"", "the identity is the listener's own");
    authenticator.send_multipart([&b"1.0"[..], &asked[1], b"200", b"", b"", b""], 0).unwrap();
    peer.send("x", 0).unwrap();
    assert_eq!(await_record(&router)[0], b"claimed");
}
