//! An undocumented property of libzmq: a received record names the file descriptor of its connection.

use zmq::SocketEvent::{ACCEPTED, DISCONNECTED};
use zmq::{Context, DONTWAIT, Message, Socket, SocketType};

use crate::kit::{Watched, endpoint_in, send, socket, until};

/// Returns the routing id and the body of the next record, and the file descriptor that both frames name.
fn read(listener: &Socket) -> (Vec<u8>, Vec<u8>, Option<u32>) {
    let mut message = Message::new();
    let named = |message: &mut Message| message.gets("__fd").map(|text| text.parse().unwrap());
    until("a routing id arrives", || listener.recv(&mut message, DONTWAIT).ok());
    let (id, at_id) = (message.to_vec(), named(&mut message));
    listener.recv(&mut message, DONTWAIT).unwrap();
    assert_eq!(at_id, named(&mut message));
    (id, message.to_vec(), at_id)
}

/// Lets three diallers connect, send and close. Compares the file descriptors in their records with those in
/// the monitor's events.
fn compare(listener: &Watched, endpoint: &str, context: &Context) {
    let mut dealers = [(); 3].map(|()| {
        let dealer = socket(context, SocketType::DEALER);
        dealer.connect(endpoint).unwrap();
        send(&dealer, &[b"hello"]).unwrap();
        let accepted = listener.await_event(ACCEPTED).pop().unwrap().value;
        assert_eq!(read(listener).2, Some(accepted), "the first record names the accepted file descriptor");
        (Some(dealer), accepted)
    });
    for (dealer, accepted) in &dealers {
        send(dealer.as_ref().unwrap(), &[b"later"]).unwrap();
        assert_eq!(read(listener).2, Some(*accepted), "every later record names it, too");
    }
    for (dealer, accepted) in &mut dealers {
        drop(dealer.take());
        assert_eq!(listener.await_event(DISCONNECTED).pop().unwrap().value, *accepted);
    }
}

// The listener's table relies on this: it binds a connection to its file descriptor at the hello.
#[test]
fn over_tcp_a_record_names_the_same_file_descriptor_as_the_monitor() {
    let context = Context::new();
    let (listener, endpoint) = Watched::listen(&context, SocketType::ROUTER);
    compare(&listener, &endpoint, &context);
}

// The listener's table relies on this, too.
#[test]
fn over_ipc_a_record_names_the_same_file_descriptor_as_the_monitor() {
    let context = Context::new();
    let directory = tempfile::tempdir().unwrap();
    let listener = Watched::new(&context, SocketType::ROUTER);
    listener.bind(&endpoint_in(&directory)).unwrap();
    compare(&listener, &endpoint_in(&directory), &context);
}

// The engine relies on this: if two connections claim one file descriptor, the connection whose admit fails
// with EHOSTUNREACH is dead.
#[test]
fn a_dead_connection_is_unreachable_though_a_live_one_reuses_its_file_descriptor() {
    let context = Context::new();
    let (listener, endpoint) = Watched::listen(&context, SocketType::ROUTER);
    // Other tests open file descriptors, too, so not every try reuses the number.
    until("a file descriptor is reused", || {
        let dead = socket(&context, SocketType::DEALER);
        dead.set_linger(-1).unwrap();
        dead.connect(&endpoint).unwrap();
        send(&dead, &[b"dead"]).unwrap();
        drop(dead);
        let gone = listener.await_event(DISCONNECTED).pop().unwrap().value;
        let live = socket(&context, SocketType::DEALER);
        live.connect(&endpoint).unwrap();
        send(&live, &[b"live"]).unwrap();
        let come = listener.await_event(ACCEPTED).pop().unwrap().value;
        // The two hellos may be read in either order.
        let (dead_hello, live_hello) = match (read(&listener), read(&listener)) {
            (first, second) if first.1 == b"dead" => (first, second),
            (first, second) => (second, first),
        };
        assert_eq!((&dead_hello.1[..], &live_hello.1[..]), (&b"dead"[..], &b"live"[..]));
        assert_eq!((dead_hello.2, live_hello.2), (Some(gone), Some(come)));
        listener.get_events().unwrap();
        assert_eq!(send(&listener, &[&dead_hello.0, b"admit"]), Err(zmq::Error::EHOSTUNREACH));
        assert_eq!(send(&listener, &[&live_hello.0, b"admit"]), Ok(()));
        drop(live);
        listener.await_event(DISCONNECTED);
        (gone == come).then_some(())
    });
}
