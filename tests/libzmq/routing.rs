//! Routing ids behind a ROUTER, and the errors of a mandatory ROUTER for ids that it does not know.

use zmq::Error::{EAGAIN, EHOSTUNREACH};
use zmq::{Context, SocketEvent, SocketType};

use crate::kit::{
    Watched, acquaint, await_record, bind, connect_narrowly, fill_the_way, has_no_room, never, recv, send,
    socket, until,
};

// The connection table relies on this: behind a listener, this id is its key.
#[test]
fn a_listening_router_gives_each_connection_a_new_five_byte_id() {
    let context = Context::new();
    let router = socket(&context, SocketType::ROUTER);
    let endpoint = bind(&router);
    let mut ids = Vec::new();
    for kind in [SocketType::DEALER, SocketType::ROUTER].repeat(20) {
        let dialler = Watched::dial(&context, kind, &endpoint);
        if kind == SocketType::DEALER {
            ids.push(acquaint(&dialler, &router));
        }
    }
    // If the same dialler connects again, that is another connection with another id.
    let dealer = socket(&context, SocketType::DEALER);
    for _ in 0..5 {
        dealer.connect(&endpoint).unwrap();
        ids.push(acquaint(&dealer, &router));
        dealer.disconnect(&endpoint).unwrap();
    }
    assert!(ids.iter().all(|id| id.len() == 5 && id[0] == 0), "{ids:?}");
    ids.sort();
    ids.dedup();
    assert_eq!(ids.len(), 25);
}

// The mesh dial relies on this: after HANDSHAKE_SUCCEEDED it reads ZMQ_EVENTS, then sends its hello. Without
// ZMQ_EVENTS, a hello after an earlier operation on the socket failed with EHOSTUNREACH in 183 tries of 200.
// A send processes the I/O thread's commands only if about 3 million processor ticks have passed since a send
// last processed them.
#[test]
fn a_dialling_router_reaches_the_listener_by_its_set_id_after_handshake_and_zmq_events() {
    let context = Context::new();
    let acceptor = socket(&context, SocketType::ROUTER);
    acceptor.set_identity(b"A").unwrap();
    let endpoint = bind(&acceptor);
    for _ in 0..50 {
        let dialler = Watched::new(&context, SocketType::ROUTER);
        assert_eq!(send(&dialler, &[b"A", b"early"]), Err(EHOSTUNREACH));
        dialler.connect(&endpoint).unwrap();
        dialler.await_event(SocketEvent::HANDSHAKE_SUCCEEDED);
        dialler.get_events().unwrap();
        assert_eq!(send(&dialler, &[b"A", b"hello"]), Ok(()), "the first try succeeds");
        let hello = await_record(&acceptor);
        assert_eq!((hello[0].len(), &hello[1][..]), (5, &b"hello"[..]));
        send(&acceptor, &[&hello[0], b"admit"]).unwrap();
        assert_eq!(await_record(&dialler), [&b"A"[..], b"admit"]);
    }
}

// The engine relies on this: two dialled sockets in one process never meet, though their listeners share an id.
#[test]
fn diallers_reach_their_own_listeners_though_all_listeners_share_one_id() {
    let context = Context::new();
    let acceptors = [(); 3].map(|()| socket(&context, SocketType::ROUTER));
    let diallers = acceptors.each_ref().map(|acceptor| {
        acceptor.set_identity(b"A").unwrap();
        Watched::dial(&context, SocketType::ROUTER, &bind(acceptor))
    });
    for (n, dialler) in diallers.iter().enumerate() {
        dialler.await_event(SocketEvent::HANDSHAKE_SUCCEEDED);
        dialler.get_events().unwrap();
        send(dialler, &[b"A", &[n as u8]]).unwrap();
    }
    for (n, acceptor) in acceptors.iter().enumerate() {
        assert_eq!(await_record(acceptor)[1], [n as u8]);
    }
}

// The engine relies on this: a send without a route is a transport loss at once.
#[test]
fn a_mandatory_router_refuses_an_unknown_id_at_once() {
    let context = Context::new();
    let router = socket(&context, SocketType::ROUTER);
    bind(&router);
    assert_eq!(send(&router, &[b"\0none", b"record"]), Err(EHOSTUNREACH));
    // The refusal leaves no half-sent record. libzmq checks the next record by its own first frame.
    assert_eq!(send(&router, &[b"\0nine", b"record"]), Err(EHOSTUNREACH));
}

// This is why the engine sets ROUTER_MANDATORY on every ROUTER.
#[test]
fn without_mandatory_a_record_for_an_unknown_id_is_silently_dropped() {
    let context = Context::new();
    let router = socket(&context, SocketType::ROUTER);
    router.set_router_mandatory(false).unwrap();
    bind(&router);
    assert_eq!(send(&router, &[b"\0none", b"record"]), Ok(()));
}

// The engine relies on this: the first send after the end of an accepted connection reports that end.
#[test]
fn a_vanished_peer_is_unreachable() {
    let context = Context::new();
    let (router, endpoint) = Watched::listen(&context, SocketType::ROUTER);
    let dealer = Watched::dial(&context, SocketType::DEALER, &endpoint);
    let id = acquaint(&dealer, &router);
    send(&router, &[&id, b"record"]).unwrap();
    drop(dealer);
    router.await_event(SocketEvent::DISCONNECTED);
    // The pipe ends a moment after the event.
    let refusal = until("the route is gone", || send(&router, &[&id, b"record"]).err());
    assert_eq!(refusal, EHOSTUNREACH);
}

// Because of this, EAGAIN never proves that a route still exists.
#[test]
fn sends_to_a_vanished_peer_with_a_full_pipe_return_eagain_until_its_input_is_read() {
    let context = Context::new();
    let (dealer, router) = (socket(&context, SocketType::DEALER), Watched::new(&context, SocketType::ROUTER));
    let id = connect_narrowly(&dealer, &router, 10);
    fill_the_way(&context, &router, &[&id, &[0; 10_000]]);
    dealer.set_linger(-1).unwrap();
    send(&dealer, &[b"unread"]).unwrap();
    drop(dealer);
    router.await_event(SocketEvent::DISCONNECTED);
    assert!(has_no_room(&context, &router, &[&id, b"record"]));
    assert_eq!(recv(&router).unwrap()[1], b"unread");
    // libzmq notices the end only when it reads past the last record.
    assert_eq!(recv(&router), None);
    until("the route is gone", || (send(&router, &[&id, b"record"]) == Err(EHOSTUNREACH)).then_some(()));
}

// WouldBlock and queued control records rely on this: one full pipe says nothing about the other peers.
#[test]
fn a_mandatory_router_returns_eagain_only_for_the_peer_with_the_full_pipe() {
    let context = Context::new();
    let router = socket(&context, SocketType::ROUTER);
    let [slow, quick] = [(); 2].map(|()| socket(&context, SocketType::DEALER));
    let [slow_id, quick_id] = [&slow, &quick].map(|dealer| connect_narrowly(dealer, &router, 10));
    fill_the_way(&context, &router, &[&slow_id, &[0; 10_000]]);
    assert_eq!(send(&router, &[&slow_id, b"record"]), Err(EAGAIN));
    // The refusal leaves no half-sent record.
    send(&router, &[&quick_id, b"record"]).unwrap();
    assert_eq!(await_record(&quick), [b"record"]);
}

// The engine relies on this: a ROUTER returns EAGAIN at the id frame, so nothing of a refused record was
// sent.
#[test]
fn a_full_pipe_refuses_at_the_id_frame_and_accepted_records_arrive_whole() {
    let context = Context::new();
    let router = socket(&context, SocketType::ROUTER);
    let dealer = socket(&context, SocketType::DEALER);
    let id = connect_narrowly(&dealer, &router, 10);
    let parts: [&[u8]; 4] = [&id, b"one", &[2; 10_000], b"three"];
    let taken = fill_the_way(&context, &router, &parts);
    assert_eq!(router.send(&id[..], zmq::DONTWAIT | zmq::SNDMORE), Err(EAGAIN));
    for _ in 0..taken {
        assert_eq!(await_record(&dealer), parts[1..]);
    }
    assert!(never(&context, || recv(&dealer)), "no part of a refused record arrives");
}

// The admission of foreign diallers relies on this. The engine sets no routing id on a socket that dials.
#[test]
fn a_dialler_with_a_set_id_appears_under_that_id() {
    let context = Context::new();
    let router = socket(&context, SocketType::ROUTER);
    let dealer = socket(&context, SocketType::DEALER);
    dealer.set_identity(b"foreign").unwrap();
    dealer.connect(&bind(&router)).unwrap();
    assert_eq!(acquaint(&dealer, &router), b"foreign");
    send(&router, &[b"foreign", b"answer"]).unwrap();
    assert_eq!(await_record(&dealer), [b"answer"]);
}

// Because of this, a foreign dialler can silence another one that uses the same id. The listener stays
// intact.
#[test]
fn a_second_connection_with_a_used_id_is_ignored_without_a_refusal() {
    let context = Context::new();
    let (router, endpoint) = Watched::listen(&context, SocketType::ROUTER);
    let dial = || {
        let dealer = Watched::new(&context, SocketType::DEALER);
        dealer.set_identity(b"same").unwrap();
        dealer.connect(&endpoint).unwrap();
        dealer.await_event(SocketEvent::HANDSHAKE_SUCCEEDED);
        dealer
    };
    let first = dial();
    assert_eq!(acquaint(&first, &router), b"same");
    let second = dial();
    for body in [&b"one"[..], b"two", b"three"] {
        send(&second, &[body]).unwrap();
    }
    assert!(never(&context, || recv(&router)), "no record of the second arrives");
    send(&router, &[b"same", b"answer"]).unwrap();
    assert_eq!(await_record(&first), [b"answer"]);
    // The second connection stays silent even after the end of the first. No event reports it.
    drop(first);
    router.await_event(SocketEvent::DISCONNECTED);
    send(&second, &[b"four"]).unwrap();
    assert!(never(&context, || recv(&router).map(drop).or(second.seen().map(drop))));
    assert_eq!(send(&router, &[b"same", b"answer"]), Err(EHOSTUNREACH));
}
