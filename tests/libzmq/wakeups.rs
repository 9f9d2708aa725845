//! `ZMQ_FD` only wakes a poller. It does not show whether a socket has input.

use std::time::Duration;

use zmq::{Context, POLLIN, Socket, SocketType};

use crate::kit::{Look, PATIENCE, acquaint, await_record, bind, recv, send, socket, until};

/// Creates a connected ROUTER and DEALER. The ROUTER was read until EAGAIN. Also returns the DEALER's routing
/// id.
fn pair(context: &Context) -> (Socket, Socket, Vec<u8>) {
    let router = socket(context, SocketType::ROUTER);
    let dealer = socket(context, SocketType::DEALER);
    dealer.connect(&bind(&router)).unwrap();
    let id = acquaint(&dealer, &router);
    assert_eq!(recv(&router), None);
    (router, dealer, id)
}

// This is why the poller treats a new socket, and a socket that reached its cap, as readable without an edge.
#[test]
fn the_file_descriptor_falls_silent_while_records_are_still_unread() {
    let context = Context::new();
    let (router, dealer, _) = pair(&context);
    let mut look = Look::at(&router);
    for _ in 0..900 {
        send(&dealer, &[b"record"]).unwrap();
    }
    assert!(look.fires(PATIENCE), "the records signal the file descriptor");
    for _ in 0..64 {
        await_record(&router);
    }
    look.falls_silent(&context);
    for _ in 64..900 {
        await_record(&router);
    }
    assert_eq!(recv(&router), None);
}

// This is why the engine reads ZMQ_EVENTS after any operation on a socket, before it sleeps.
#[test]
fn reading_zmq_events_consumes_the_edge_and_shows_the_true_state() {
    let context = Context::new();
    let (router, dealer, _) = pair(&context);
    let mut other = Look::at(&router);
    let mut look = Look::at(&router);
    look.falls_silent(&context);
    other.falls_silent(&context);
    assert!(!router.get_events().unwrap().contains(POLLIN));
    send(&dealer, &[b"record"]).unwrap();
    assert!(other.fires(PATIENCE), "there is an edge");
    assert!(router.get_events().unwrap().contains(POLLIN), "ZMQ_EVENTS shows the record");
    assert!(look.is_silent(&context), "the edge is gone, though the record waits");
    assert!(router.get_events().unwrap().contains(POLLIN), "ZMQ_EVENTS still shows the record");
    assert_eq!(await_record(&router)[1], b"record");
    assert!(!router.get_events().unwrap().contains(POLLIN), "nothing is left");
}

// This is why the engine never counts records to learn that a socket is empty. It relies on EAGAIN or on
// ZMQ_EVENTS.
#[test]
fn a_reader_that_stops_at_the_last_record_gets_no_edge_for_the_next() {
    let context = Context::new();
    let (router, dealer, _) = pair(&context);
    let mut look = Look::at(&router);
    send(&dealer, &[b"last"]).unwrap();
    await_record(&router);
    look.falls_silent(&context);
    send(&dealer, &[b"next"]).unwrap();
    assert!(look.is_silent(&context));
    assert_eq!(await_record(&router)[1], b"next");
}

// This is why a send outside a turn fires the engine's waker.
#[test]
fn a_send_consumes_the_edge_while_input_waits() {
    let context = Context::new();
    let (router, dealer, id) = pair(&context);
    let mut other = Look::at(&router);
    let mut look = Look::at(&router);
    look.falls_silent(&context);
    other.falls_silent(&context);
    send(&dealer, &[b"record"]).unwrap();
    assert!(other.fires(PATIENCE), "there is an edge");
    // A send processes commands only if about 3 million processor ticks have passed since a send last
    // processed them.
    std::thread::sleep(Duration::from_millis(20));
    send(&router, &[&id, b"answer"]).unwrap();
    assert!(look.is_silent(&context), "the edge is gone, though the record waits");
    assert!(router.get_events().unwrap().contains(POLLIN));
    assert_eq!(await_record(&router)[1], b"record");
}

// The poller relies on this: after EAGAIN it may ignore a socket until the socket's file descriptor signals.
#[test]
fn after_a_read_until_eagain_every_later_record_signals_the_file_descriptor() {
    let context = Context::new();
    let (router, dealer, _) = pair(&context);
    let mut look = Look::at(&router);
    for _ in 0..200 {
        while recv(&router).is_some() {}
        send(&dealer, &[b"record"]).unwrap();
        // The edge may belong to an earlier command. The test needs only that no record waits without an
        // edge.
        until("the record arrives with an edge", || look.fires(PATIENCE).then(|| recv(&router)).unwrap());
    }
}
