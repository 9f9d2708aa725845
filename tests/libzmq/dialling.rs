//! Records of a dialled DEALER before its peer is there, without a peer, and after the peer is gone.

use std::net::TcpListener;

use zmq::Error::EAGAIN;
use zmq::SocketEvent::{ACCEPTED, CLOSED, CONNECTED, DISCONNECTED, HANDSHAKE_SUCCEEDED};
use zmq::{Context, POLLOUT, SocketType};

use crate::kit::{Watched, acquaint, await_record, bind, closed_port, has_no_room, send, socket, until};

/// Creates a DEALER with ZMQ_IMMEDIATE. This option attaches a pipe only to an established connection.
fn immediate(context: &Context) -> Watched {
    let dealer = Watched::new(context, SocketType::DEALER);
    dealer.set_immediate(true).unwrap();
    dealer
}

// This is why the engine sends nothing but a hello on a dialled socket before the socket is admitted.
#[test]
fn a_dealer_at_a_closed_port_accepts_records_and_loses_them() {
    let context = Context::new();
    let (_kept, endpoint) = closed_port();
    let dealer = Watched::dial(&context, SocketType::DEALER, &endpoint);
    assert_eq!(send(&dealer, &[b"before"]), Ok(()));
    dealer.await_event(CLOSED);
    assert_eq!(send(&dealer, &[b"after"]), Ok(()));
    assert!(dealer.get_events().unwrap().contains(POLLOUT), "ZMQ_EVENTS even reports room");
}

// The engine does not set ZMQ_IMMEDIATE. This test and the next one show the effect that the option would
// have.
#[test]
fn with_immediate_a_dealer_without_a_peer_returns_eagain() {
    let context = Context::new();
    let (_kept, endpoint) = closed_port();
    let dealer = immediate(&context);
    dealer.connect(&endpoint).unwrap();
    assert_eq!(send(&dealer, &[b"before"]), Err(EAGAIN));
    dealer.await_event(CLOSED);
    assert_eq!(send(&dealer, &[b"after"]), Err(EAGAIN));
    assert!(!dealer.get_events().unwrap().contains(POLLOUT));
}

// The engine does not set ZMQ_IMMEDIATE, as above.
#[test]
fn with_immediate_a_dealer_accepts_records_only_after_the_handshake() {
    let context = Context::new();
    let mute = TcpListener::bind("127.0.0.1:0").unwrap();
    let dealer = immediate(&context);
    dealer.connect(&format!("tcp://{}", mute.local_addr().unwrap())).unwrap();
    dealer.await_event(CONNECTED);
    assert!(has_no_room(&context, &dealer, &[b"record"]), "connected is not enough");

    let router = socket(&context, SocketType::ROUTER);
    let dealer = immediate(&context);
    dealer.connect(&bind(&router)).unwrap();
    dealer.await_event(HANDSHAKE_SUCCEEDED);
    dealer.get_events().unwrap();
    assert_eq!(send(&dealer, &[b"record"]), Ok(()));
    assert_eq!(await_record(&router)[1], b"record");
}

// The engine relies on this: it may send a hello right after the dial, and the hello waits for the handshake.
#[test]
fn without_immediate_a_record_sent_before_the_handshake_arrives_after_it() {
    let context = Context::new();
    let (router, endpoint) = Watched::listen(&context, SocketType::ROUTER);
    let dealer = socket(&context, SocketType::DEALER);
    dealer.connect(&endpoint).unwrap();
    assert_eq!(send(&dealer, &[b"hello"]), Ok(()));
    assert_eq!(await_record(&router)[1], b"hello");
    router.await_event(ACCEPTED);
}

// This is why the engine sends nothing on a socket after DISCONNECTED. libzmq would accept the records and lose
// them.
#[test]
fn without_immediate_a_dealer_whose_peer_is_gone_accepts_records_and_loses_them() {
    let context = Context::new();
    let (router, endpoint) = Watched::listen(&context, SocketType::ROUTER);
    let dealer = Watched::dial(&context, SocketType::DEALER, &endpoint);
    acquaint(&dealer, &router);
    drop(router);
    dealer.await_event(DISCONNECTED);
    assert!(!has_no_room(&context, &dealer, &[b"record"]));
}

// The engine does not set ZMQ_IMMEDIATE, as above. A test in `endings` shows the drawback of the option.
#[test]
fn with_immediate_a_dealer_whose_peer_is_gone_returns_eagain() {
    let context = Context::new();
    let (router, endpoint) = Watched::listen(&context, SocketType::ROUTER);
    let dealer = immediate(&context);
    dealer.connect(&endpoint).unwrap();
    dealer.await_event(HANDSHAKE_SUCCEEDED);
    drop(router);
    dealer.await_event(DISCONNECTED);
    assert_eq!(until("a send is refused", || send(&dealer, &[b"record"]).err()), EAGAIN);
}
