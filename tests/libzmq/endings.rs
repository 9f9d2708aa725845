//! The end of a connection: which of its records survive, and that libzmq does not reconnect.

use zmq::SocketEvent::{ACCEPTED, CONNECT_RETRIED, DISCONNECTED, HANDSHAKE_SUCCEEDED, LISTENING};
use zmq::{Context, SocketType};

use crate::kit::{
    Watched, acquaint, await_record, bind, fill_the_way, narrow, never, recv, send, socket, until,
};

/// Returns a dialler with this reconnect interval, whose listener has ended, and a new listener at the same
/// endpoint.
fn orphan(context: &Context, interval: i32) -> (Watched, Watched) {
    let (router, endpoint) = Watched::listen(context, SocketType::ROUTER);
    let dealer = Watched::new(context, SocketType::DEALER);
    dealer.set_reconnect_ivl(interval).unwrap();
    dealer.connect(&endpoint).unwrap();
    dealer.await_event(HANDSHAKE_SUCCEEDED);
    router.close();
    dealer.await_event(DISCONNECTED);
    let again = Watched::new(context, SocketType::ROUTER);
    until("the port is free", || again.bind(&endpoint).ok());
    (dealer, again)
}

// The engine relies on this: it reconnects by itself, so that no record reaches a process that it was not
// meant for. The announced retry is why the engine's monitor leaves out CONNECT_RETRIED.
#[test]
fn with_the_longest_reconnect_interval_libzmq_reconnects_only_days_later() {
    let context = Context::new();
    let (dealer, again) = orphan(&context, i32::MAX);
    let millis = dealer.await_event(CONNECT_RETRIED).pop().unwrap().value;
    assert!(millis > 86_400_000, "{millis}");
    assert!(never(&context, || again.seen_but(LISTENING)));
}

// This shows that the test above would see a reconnect.
#[test]
fn with_a_reconnect_interval_of_1_ms_libzmq_reconnects() {
    let context = Context::new();
    let (_dealer, again) = orphan(&context, 1);
    again.await_event(ACCEPTED);
}

/// Sends 100 records to a dialler that reads none, then ends the connection. Returns how many can still be
/// read.
fn survivors(interval: i32, immediate: bool) -> usize {
    let context = Context::new();
    let (router, endpoint) = Watched::listen(&context, SocketType::ROUTER);
    let dealer = Watched::new(&context, SocketType::DEALER);
    dealer.set_reconnect_ivl(interval).unwrap();
    dealer.set_immediate(immediate).unwrap();
    dealer.connect(&endpoint).unwrap();
    dealer.await_event(HANDSHAKE_SUCCEEDED);
    dealer.get_events().unwrap();
    let id = acquaint(&dealer, &router);
    router.set_linger(-1).unwrap();
    for _ in 0..100 {
        send(&router, &[&id, b"record"]).unwrap();
    }
    router.close();
    dealer.await_event(DISCONNECTED);
    // If the end of the connection destroys records, they are gone by now. The socket notices that only when
    // it reads its events.
    assert!(never(&context, || dealer.seen_but(CONNECT_RETRIED)));
    dealer.get_events().unwrap();
    std::iter::from_fn(|| recv(&dealer)).count()
}

// The engine relies on this to drain a dialled socket after its end.
#[test]
fn with_the_longest_reconnect_interval_unread_records_survive_the_end() {
    assert_eq!(survivors(i32::MAX, false), 100);
}

// This is why the engine sets the longest interval instead of -1.
#[test]
fn with_a_reconnect_interval_of_minus_1_unread_records_are_destroyed() {
    assert_eq!(survivors(-1, false), 0);
}

// This is why the engine does not set ZMQ_IMMEDIATE, though the option would refuse sends before the
// handshake.
#[test]
fn with_immediate_unread_records_are_destroyed() {
    assert_eq!(survivors(i32::MAX, true), 0);
}

// The orderly close relies on this: its last record is `stopped`.
#[test]
fn a_linger_of_200_ms_delivers_the_last_record() {
    let context = Context::new();
    let router = socket(&context, SocketType::ROUTER);
    let endpoint = bind(&router);
    for _ in 0..50 {
        let dealer = socket(&context, SocketType::DEALER);
        dealer.connect(&endpoint).unwrap();
        acquaint(&dealer, &router);
        dealer.set_linger(200).unwrap();
        send(&dealer, &[b"stopped"]).unwrap();
        drop(dealer);
        assert_eq!(await_record(&router)[1], b"stopped");
    }
}

// The engine relies on this: a close never blocks a turn, even if records linger.
#[test]
fn a_close_returns_while_records_linger_without_a_limit() {
    let context = Context::new();
    let (dealer, router) = narrow(&context, 10);
    let taken = fill_the_way(&context, &dealer, &[&[0; 30_000]]);
    dealer.set_linger(-1).unwrap();
    drop(dealer);
    for _ in 0..taken {
        await_record(&router);
    }
}
