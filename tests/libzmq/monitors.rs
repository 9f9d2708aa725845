//! Monitor events: their kinds, their order, and what happens if they are not read.

use std::net::TcpStream;

use zmq::SocketEvent::{
    ACCEPTED, CLOSED, CONNECT_DELAYED, CONNECT_RETRIED, CONNECTED, DISCONNECTED, HANDSHAKE_SUCCEEDED,
    LISTENING, MONITOR_STOPPED,
};
use zmq::{Context, Socket, SocketType};

use crate::kit::{
    PATIENCE, Watched, acquaint, address, await_event, await_record, bind, closed_port, endpoint_in, never,
    recv, send, socket, until, watch,
};

// The phases of a dial rely on this order.
#[test]
fn a_successful_dial_reports_delayed_connected_and_handshake_succeeded() {
    let context = Context::new();
    let router = socket(&context, SocketType::ROUTER);
    let dealer = Watched::dial(&context, SocketType::DEALER, &bind(&router));
    assert_eq!(dealer.story(HANDSHAKE_SUCCEEDED), [CONNECT_DELAYED, CONNECTED, HANDSHAKE_SUCCEEDED]);
}

// The phases of a dial rely on this, too: no phase waits for CONNECT_DELAYED.
#[test]
fn an_ipc_dial_reports_connected_and_handshake_succeeded_without_delayed() {
    let context = Context::new();
    let directory = tempfile::tempdir().unwrap();
    let router = socket(&context, SocketType::ROUTER);
    router.bind(&endpoint_in(&directory)).unwrap();
    let dealer = Watched::dial(&context, SocketType::DEALER, &endpoint_in(&directory));
    assert_eq!(dealer.story(HANDSHAKE_SUCCEEDED), [CONNECTED, HANDSHAKE_SUCCEEDED]);
    drop(router);
    assert_eq!(dealer.story(DISCONNECTED), [DISCONNECTED]);

    let nobody = format!("{}-nobody", endpoint_in(&directory));
    let dealer = Watched::dial(&context, SocketType::DEALER, &nobody);
    assert_eq!(dealer.story(CLOSED), [CLOSED]);
    assert!(never(&context, || dealer.seen_but(CONNECT_RETRIED)));
}

// The listener's table of accepted file descriptors relies on this.
#[test]
fn a_listener_reports_listening_accepted_handshake_succeeded_and_disconnected() {
    let context = Context::new();
    let (router, endpoint) = Watched::listen(&context, SocketType::ROUTER);
    let dealer = Watched::dial(&context, SocketType::DEALER, &endpoint);
    acquaint(&dealer, &router);
    drop(dealer);
    let story = router.await_event(DISCONNECTED);
    let kinds: Vec<_> = story.iter().map(|seen| seen.event).collect();
    assert_eq!(kinds, [LISTENING, ACCEPTED, HANDSHAKE_SUCCEEDED, DISCONNECTED]);
    assert!(
        story.iter().all(|seen| seen.endpoint == endpoint),
        "every event names the listener's endpoint: {story:?}"
    );
}

// The engine relies on this: a refused dial ends the attempt.
#[test]
fn a_dial_to_a_closed_port_reports_delayed_and_closed() {
    let context = Context::new();
    let (_kept, endpoint) = closed_port();
    let dealer = Watched::dial(&context, SocketType::DEALER, &endpoint);
    assert_eq!(dealer.story(CLOSED), [CONNECT_DELAYED, CLOSED]);
    // Only CONNECT_RETRIED may still come. It announces a retry in about 24 days.
    assert!(never(&context, || dealer.seen_but(CONNECT_RETRIED)));
}

// The dialler relies on this to notice a lost peer at once.
#[test]
fn a_dialler_reports_disconnected_when_its_peer_is_gone() {
    let context = Context::new();
    let (router, endpoint) = Watched::listen(&context, SocketType::ROUTER);
    let dealer = Watched::dial(&context, SocketType::DEALER, &endpoint);
    dealer.await_event(HANDSHAKE_SUCCEEDED);
    router.close();
    assert_eq!(dealer.story(DISCONNECTED), [DISCONNECTED]);
    assert!(never(&context, || dealer.seen_but(CONNECT_RETRIED)));
}

// The engine relies on this: only MONITOR_STOPPED shows that a closed socket's connection is gone.
#[test]
fn closing_a_dialled_socket_reports_only_monitor_stopped() {
    let context = Context::new();
    let (router, endpoint) = Watched::listen(&context, SocketType::ROUTER);
    let dealer = Watched::dial(&context, SocketType::DEALER, &endpoint);
    acquaint(&dealer, &router);
    dealer.await_event(HANDSHAKE_SUCCEEDED);
    assert_eq!(dealer.close(), [MONITOR_STOPPED]);
    router.await_event(DISCONNECTED);
}

// The engine relies on this: CLOSED from a listener is not the end of a dial.
#[test]
fn closing_a_listener_reports_closed_and_monitor_stopped_but_no_disconnected() {
    let context = Context::new();
    let (router, endpoint) = Watched::listen(&context, SocketType::ROUTER);
    let dealer = Watched::dial(&context, SocketType::DEALER, &endpoint);
    acquaint(&dealer, &router);
    router.await_event(HANDSHAKE_SUCCEEDED);
    assert_eq!(router.close(), [CLOSED, MONITOR_STOPPED]);
    dealer.await_event(DISCONNECTED);
}

// This is why the engine closes a socket and never disconnects it: it could not observe the end.
#[test]
fn a_disconnect_reports_nothing_and_waits_for_the_next_operation_on_its_socket() {
    let context = Context::new();
    let (router, endpoint) = Watched::listen(&context, SocketType::ROUTER);
    let dealer = Watched::dial(&context, SocketType::DEALER, &endpoint);
    acquaint(&dealer, &router);
    dealer.await_event(HANDSHAKE_SUCCEEDED);
    router.await_event(HANDSHAKE_SUCCEEDED);
    dealer.disconnect(&endpoint).unwrap();
    assert!(never(&context, || router.seen()), "the connection still stands");
    until("the connection is closed", || dealer.get_events().map(|_| router.seen()).unwrap());
    assert!(never(&context, || dealer.seen()));
}

// The engine relies on this to deliver the last records after a transport loss.
#[test]
fn records_are_readable_after_disconnected() {
    let context = Context::new();
    let (router, endpoint) = Watched::listen(&context, SocketType::ROUTER);
    for _ in 0..20 {
        let dealer = socket(&context, SocketType::DEALER);
        dealer.set_linger(-1).unwrap();
        dealer.connect(&endpoint).unwrap();
        for _ in 0..100 {
            send(&dealer, &[b"record"]).unwrap();
        }
        drop(dealer);
        router.await_event(DISCONNECTED);
        router.get_events().unwrap();
        for _ in 0..100 {
            assert!(recv(&router).is_some(), "all records are already readable");
        }
    }
}

// Because of this, the engine learns of the end of a connection behind a full socket only by reading the socket.
#[test]
fn with_a_full_receive_queue_disconnected_waits_until_the_backlog_is_read() {
    let context = Context::new();
    let router = Watched::new(&context, SocketType::ROUTER);
    router.set_rcvhwm(10).unwrap();
    let endpoint = bind(&router);
    let dealer = socket(&context, SocketType::DEALER);
    dealer.connect(&endpoint).unwrap();
    acquaint(&dealer, &router);
    router.await_event(HANDSHAKE_SUCCEEDED);
    dealer.set_linger(-1).unwrap();
    for _ in 0..500 {
        send(&dealer, &[&[0; 1000]]).unwrap();
    }
    drop(dealer);
    assert!(never(&context, || router.seen()));
    for _ in 0..500 {
        await_record(&router);
    }
    router.await_event(DISCONNECTED);
}

/// Binds with a backlog that holds all connections of [`stir`], even if the I/O thread accepts none.
fn bind_deeply(listener: &Socket) -> String {
    listener.set_backlog(1_000).unwrap();
    bind(listener)
}

/// Opens and closes 800 raw connections. For each connection the I/O thread sends three monitor events.
fn stir(endpoint: &str) {
    for _ in 0..800 {
        TcpStream::connect_timeout(&address(endpoint), PATIENCE).unwrap();
    }
}

/// Waits until no record passes the canary. A stopped thread passes no marker either, so the markers go through
/// another context, whose thread competes for the same processors.
fn await_stop((dealer, router): &(Socket, Socket)) {
    let witness = Context::new();
    until("the I/O thread stops", || {
        while recv(router).is_some() {}
        send(dealer, &[b"record"]).unwrap();
        (0..10).all(|_| never(&witness, || recv(router))).then_some(())
    });
}

/// Connects two sockets of `context`. A record between them shows that the context's I/O thread runs.
fn canary(context: &Context) -> (Socket, Socket) {
    let router = socket(context, SocketType::ROUTER);
    let dealer = socket(context, SocketType::DEALER);
    dealer.connect(&bind(&router)).unwrap();
    acquaint(&dealer, &router);
    (dealer, router)
}

// This is why the engine drains each monitor in every turn.
#[test]
fn an_unread_monitor_with_a_bounded_reader_stops_the_contexts_io_thread() {
    let context = Context::new();
    let canary = canary(&context);
    let (busy, reader) = (socket(&context, SocketType::ROUTER), context.socket(SocketType::PAIR).unwrap());
    // The monitor's sending side holds 1,000 events, whatever limit the reader has.
    reader.set_rcvhwm(1).unwrap();
    reader.connect(&watch(&busy)).unwrap();
    stir(&bind_deeply(&busy));
    await_stop(&canary);
    drop(busy);
    await_event(&reader, MONITOR_STOPPED);
    await_record(&canary.1);
}

// This is why each monitor reader has RCVHWM 0.
#[test]
fn an_unbounded_monitor_reader_holds_any_number_of_unread_events() {
    let context = Context::new();
    let (dealer, router) = canary(&context);
    let busy = Watched::new(&context, SocketType::ROUTER);
    stir(&bind_deeply(&busy));
    send(&dealer, &[b"record"]).unwrap();
    await_record(&router);
    for _ in 0..800 {
        busy.await_event(DISCONNECTED);
    }
}

// This is why the engine keeps a monitor reader until MONITOR_STOPPED, even if its events no longer matter.
#[test]
fn a_monitor_reader_dropped_before_its_socket_stops_the_io_thread_for_good() {
    let context = Context::new();
    let canary = canary(&context);
    let busy = socket(&context, SocketType::ROUTER);
    let reader = context.socket(SocketType::PAIR).unwrap();
    reader.connect(&watch(&busy)).unwrap();
    let endpoint = bind_deeply(&busy);
    drop(reader);
    stir(&endpoint);
    await_stop(&canary);
    drop(busy);
    assert!(never(&Context::new(), || recv(&canary.1)), "closing the socket does not free it");
    // This context can never end: its end would wait for the stopped thread.
    std::mem::forget(canary);
}
