//! Records from a shared socket: what a read returns, and in which order.

use zmq::{Context, DONTWAIT, Message, SocketEvent, SocketType};

use crate::kit::{Watched, acquaint, await_record, bind, recv, send, socket};

/// Closes `dealer` and waits until all its records are in the receiver's pipe. The listener's DISCONNECTED
/// shows that, because it comes after the last record.
fn leave(dealer: zmq::Socket, listener: &Watched) {
    dealer.set_linger(-1).unwrap();
    drop(dealer);
    listener.await_event(SocketEvent::DISCONNECTED);
}

// This is why the rotation reads ZMQ_EVENTS before each socket: otherwise a quiet peer would be served late.
#[test]
fn reading_zmq_events_adds_a_newly_filled_pipe_to_the_fair_queue() {
    let context = Context::new();
    let (router, endpoint) = Watched::listen(&context, SocketType::ROUTER);
    let loud = socket(&context, SocketType::DEALER);
    loud.connect(&endpoint).unwrap();
    acquaint(&loud, &router);
    let quiet = socket(&context, SocketType::DEALER);
    quiet.connect(&endpoint).unwrap();
    acquaint(&quiet, &router);
    for _ in 0..500 {
        send(&loud, &[b"loud"]).unwrap();
    }
    for _ in 0..20 {
        await_record(&router);
    }
    send(&quiet, &[b"quiet"]).unwrap();
    leave(quiet, &router);
    router.get_events().unwrap();
    let first = await_record(&router);
    let second = await_record(&router);
    assert!([&first, &second].iter().any(|record| record[1] == b"quiet"), "read {first:?}, {second:?}");
    assert_eq!(await_record(&router)[1], b"loud", "the loud peer still has records");
}

// The share of each peer behind a shared ROUTER relies on this (rotation, holds).
#[test]
fn a_router_reads_its_peers_in_turn() {
    let context = Context::new();
    let (router, endpoint) = Watched::listen(&context, SocketType::ROUTER);
    let dealers = [(); 3].map(|()| socket(&context, SocketType::DEALER));
    for dealer in &dealers {
        dealer.connect(&endpoint).unwrap();
        acquaint(dealer, &router);
    }
    for dealer in dealers {
        for _ in 0..100 {
            send(&dealer, &[b"record"]).unwrap();
        }
        leave(dealer, &router);
    }
    router.get_events().unwrap();
    let order: Vec<_> = (0..300).map(|_| recv(&router).unwrap().swap_remove(0)).collect();
    for round in order.chunks(3) {
        assert_eq!(round, &order[..3], "each round serves the three in the same order");
    }
    assert!(order[0] != order[1] && order[1] != order[2] && order[0] != order[2]);
}

// The receive path relies on this: it reads every frame of every record into the same messages.
#[test]
fn a_reused_message_holds_only_the_last_frame() {
    let context = Context::new();
    let router = socket(&context, SocketType::ROUTER);
    let dealer = socket(&context, SocketType::DEALER);
    dealer.connect(&bind(&router)).unwrap();
    let id = acquaint(&dealer, &router);
    let sizes = [0, 1, 29, 33, 34, 8193, 100_000, 3, 0, 64, 8192, 5];
    for (n, size) in sizes.into_iter().enumerate() {
        send(&dealer, &[&vec![n as u8; size], &[n as u8]]).unwrap();
    }
    let mut message = Message::new();
    let mut next = || {
        crate::kit::until("a frame arrives", || router.recv(&mut message, DONTWAIT).ok());
        (message.to_vec(), message.get_more())
    };
    for (n, size) in sizes.into_iter().enumerate() {
        assert_eq!(next(), (id.clone(), true));
        assert_eq!(next(), (vec![n as u8; size], true));
        assert_eq!(next(), (vec![n as u8], false));
    }
}

// The receive path relies on this: it takes nothing from a message after a refused read.
#[test]
fn a_read_without_input_returns_eagain_and_empties_the_message() {
    let context = Context::new();
    let router = socket(&context, SocketType::ROUTER);
    bind(&router);
    let mut message = Message::from(&b"former"[..]);
    assert_eq!(router.recv(&mut message, DONTWAIT), Err(zmq::Error::EAGAIN));
    assert!(message.is_empty());
}

// The engine relies on this: once it has begun a record, it can read the rest without waiting.
#[test]
fn a_record_of_many_frames_arrives_whole() {
    let context = Context::new();
    let router = socket(&context, SocketType::ROUTER);
    let dealer = socket(&context, SocketType::DEALER);
    dealer.connect(&bind(&router)).unwrap();
    let part = vec![7; 10_000];
    let parts: Vec<&[u8]> = (0..256).map(|_| &part[..]).collect();
    send(&dealer, &parts).unwrap();
    // `recv` of the kit panics if a later frame is not there yet.
    assert_eq!(await_record(&router).len(), 257);
}
