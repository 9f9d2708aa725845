//! Tests of monitor events, and of how a socket ends.

use std::iter;
use std::net::{TcpListener, TcpStream};

use super::*;

#[test]
fn a_dial_to_a_closed_port_fails() {
    let io = &mut io();
    let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    for endpoint in [format!("tcp://{free}"), Path::new("nobody").endpoint()] {
        let socket = io.dial(Dial::Dealer, &text(&endpoint), plain(0, 0)).unwrap();
        assert_eq!(event_of(io, socket), SocketEvent::Unreachable);
        io.close(socket, Linger::None);
        assert_eq!(event_of(io, socket), SocketEvent::Stopped);
    }
}

#[test]
fn a_failed_zeromq_handshake_does_not_affect_other_clients() {
    use std::io::Write;
    let io = &mut io();
    let (router, endpoint) = listen(io, b'A');
    let address = endpoint.as_str().strip_prefix("tcp://").unwrap();
    let mut stranger = TcpStream::connect(address).unwrap();
    stranger
        .write_all(b"GET / HTTP/1.1\r\n\r\nand so on, at some length, until the greeting would be over\r\n")
        .unwrap();
    let SocketEvent::Accepted { fd } = event_of(io, router) else { panic!() };
    drop(stranger);
    let mut last = event_of(io, router);
    if let SocketEvent::HandshakeFailed(_) = last {
        last = event_of(io, router);
    }
    assert_eq!(last, SocketEvent::Departed { fd });
    let dealer = io.dial(Dial::Dealer, &endpoint, plain(0, 0)).unwrap();
    assert_eq!(event_of(io, dealer), SocketEvent::Connected);
}

/// In this test, the end that closes has no unread input. With unread input, the kernel may reset the
/// connection, and a reset destroys records that the other end's kernel still holds.
#[test]
fn records_stay_readable_after_their_sender_has_disconnected() {
    let io = &mut io();
    let (router, dealer, peer) = pair(io);
    for _ in 0..100 {
        io.send(dealer, None, b"last words", &[]).unwrap();
    }
    record_of(io, router);
    io.close(dealer, Linger::For(TIMEOUT));
    await_disconnect(io, router);
    assert_eq!(unread(io, router), 99);
    wait(io, "the route to vanish", |io| {
        // libzmq frees the route when a read meets the end of its queue, which can be written after the monitor's event.
        assert_eq!(unread(io, router), 0);
        (io.send(router, Some(&peer), b"too late", &[]) == Err(SendRefused::NoRoute)).then_some(())
    });

    let (router, dealer, peer) = pair(io);
    for _ in 0..100 {
        io.send(router, Some(&peer), b"last words", &[]).unwrap();
    }
    record_of(io, dealer);
    io.close(router, Linger::For(TIMEOUT));
    await_disconnect(io, dealer);
    assert_eq!(unread(io, dealer), 99);
}

/// Waits until a socket reports a disconnect. Ignores the socket's earlier events: on a busy machine, `Accepted`
/// may not have been read yet.
fn await_disconnect(io: &mut Io, socket: SocketId) {
    while !matches!(event_of(io, socket), SocketEvent::Disconnected | SocketEvent::Departed { .. }) {}
}

/// Reads a socket until it is empty. Returns the number of records.
fn unread(io: &mut Io, socket: SocketId) -> usize {
    let mut record = Inbound::default();
    iter::repeat_with(|| io.receive(socket, &mut record)).take_while(|&read| read == Reading::Record).count()
}

#[test]
fn a_closed_socket_stops_once_and_its_endpoint_can_be_dialled_again() {
    let io = &mut io();
    let (router, dealer, _) = pair(io);
    let endpoint = Endpoint::try_from(&endpoint_of(io, router)).unwrap();
    let mut told = Vec::new();
    for _ in 0..3 {
        let socket = io.dial(Dial::Dealer, &endpoint, plain(7, 0)).unwrap();
        assert_eq!(event_of(io, socket), SocketEvent::Connected);
        io.close(socket, Linger::None);
        io.close(socket, Linger::Orderly);
        assert_eq!(io.send(socket, None, b"late", &[]), Err(SendRefused::NoSocket));
        assert_eq!(io.owner(socket), Some(7), "the owner stays known until the socket has stopped");
        assert_eq!(event_of(io, socket), SocketEvent::Stopped);
        assert_eq!(io.owner(socket), None);
        assert!(!told.contains(&socket), "the id of a closed socket was reused");
        told.push(socket);
    }
    io.look(Some(Duration::ZERO)).unwrap();
    while let Some((socket, _)) = io.next_event() {
        assert!(!told.contains(&socket), "an event came after Stopped");
    }
    io.send(dealer, None, b"still here", &[]).unwrap();
    assert_eq!(record_of(io, router).content().head, b"still here");
    assert_eq!(io.sockets(), 2);
}

#[test]
fn calls_with_the_id_of_a_closed_socket_change_nothing() {
    let io = &mut io();
    let (router, endpoint) = listen(io, b'A');
    let stale = io.dial(Dial::Dealer, &endpoint, plain(0, 0)).unwrap();
    assert_eq!(event_of(io, stale), SocketEvent::Connected);
    io.close(stale, Linger::None);
    assert_eq!(event_of(io, stale), SocketEvent::Stopped);
    let fresh = io.dial(Dial::Dealer, &endpoint, plain(0, 0)).unwrap();
    assert_eq!((fresh.0.index(), fresh == stale), (stale.0.index(), false));

    let mut record = Inbound::default();
    assert_eq!(io.send(stale, None, b"", &[]), Err(SendRefused::NoSocket));
    assert_eq!(io.receive(stale, &mut record), Reading::Nothing);
    assert!(!io.filter(stale, b"", true));
    assert_eq!(io.owner(stale), None);
    io.refresh(stale);
    io.drain_monitor(stale);
    io.close(stale, Linger::Orderly);
    io.woken(Token(usize::MAX >> 1));
    assert_eq!(event_of(io, fresh), SocketEvent::Connected);
    io.send(fresh, None, b"untouched", &[]).unwrap();
    assert_eq!(record_of(io, router).content().head, b"untouched");
}

#[test]
fn a_hello_carries_the_file_descriptor_that_the_monitor_reported() {
    let io = &mut io();
    let path = Path::new("described");
    for open in ["tcp://127.0.0.1:0", &path.endpoint()] {
        let (router, bound) = io.listen(Listen::Router { identity: b'A' }, &text(open), plain(0, 0)).unwrap();
        let dealer = io.dial(Dial::Dealer, &Endpoint::try_from(&bound).unwrap(), plain(0, 0)).unwrap();
        io.send(dealer, None, b"hello", &[b"part"]).unwrap();
        let mut hello = record_of(io, router);
        let fd = hello.fd().unwrap();
        assert_eq!(event_of(io, router), SocketEvent::Accepted { fd });
        io.close(dealer, Linger::None);
        assert_eq!(event_of(io, router), SocketEvent::Departed { fd });
    }
}

#[test]
fn drain_monitor_reads_events_without_a_poll() {
    let io = &mut io();
    let (router, endpoint) = listen(io, b'A');
    let dealer = io.dial(Dial::Dealer, &endpoint, plain(0, 0)).unwrap();
    io.send(dealer, None, b"hello", &[]).unwrap();
    let raw = io.socket(router).unwrap().raw.as_ref().unwrap();
    assert_eq!(raw.poll(zmq::POLLIN, 10_000), Ok(1));
    assert_eq!(io.next_event(), None, "no poll has read the monitor yet");
    io.drain_monitor(router);
    assert!(matches!(io.next_event(), Some((socket, SocketEvent::Accepted { .. })) if socket == router));
}

#[test]
fn an_unread_monitor_does_not_block_its_socket() {
    let io = &mut io();
    let (router, dealer, _) = pair(io);
    let address = endpoint_of(io, router).as_str().strip_prefix("tcp://").unwrap().to_owned();
    for _ in 0..3_000 {
        drop(TcpStream::connect(&address).unwrap());
    }
    io.send(dealer, None, b"through", &[]).unwrap();
    let raw = io.socket(router).unwrap().raw.as_ref().unwrap();
    assert_eq!(raw.poll(zmq::POLLIN, 10_000), Ok(1));
    assert_eq!(record_of(io, router).content().head, b"through");
    let mut gone = 0;
    wait(io, "3,000 ends", |io| {
        while let Some((_, event)) = io.next_event() {
            gone += u32::from(matches!(event, SocketEvent::Departed { .. }));
        }
        (gone == 3_000).then_some(())
    });
}

#[test]
fn dropping_io_amid_traffic_does_not_hang() {
    let mut one = io();
    let mut other = io();
    let (router, endpoint) = listen(&mut one, b'A');
    let dealers: Vec<SocketId> =
        (0..50).map(|_| other.dial(Dial::Dealer, &endpoint, plain(0, 0)).unwrap()).collect();
    let big = vec![0; 100_000];
    for &dealer in &dealers {
        other.send(dealer, None, b"hello", &[&big]).unwrap();
    }
    record_of(&mut one, router);
    let clock = Clock::start();
    let start = clock.now();
    drop(other);
    drop(one);
    assert!(clock.now().since(start) < Duration::from_secs(5));
}

#[test]
fn records_sent_before_an_orderly_close_arrive_even_if_io_is_dropped_at_once() {
    let one = &mut io();
    let (router, endpoint) = listen(one, b'A');
    for _ in 0..20 {
        let mut other = io();
        let dealer = other.dial(Dial::Dealer, &endpoint, plain(0, 0)).unwrap();
        assert_eq!(event_of(&mut other, dealer), SocketEvent::Connected);
        other.send(dealer, None, b"stopped", &[]).unwrap();
        other.close(dealer, Linger::Orderly);
        drop(other);
        assert_eq!(record_of(one, router).content().head, b"stopped");
    }
}

#[test]
fn one_step_reads_a_bounded_number_of_monitor_events() {
    const STRANGERS: usize = 1_200;
    let mut io = io();
    let (socket, bound) =
        io.listen(Listen::Router { identity: b'A' }, &text("tcp://127.0.0.1:0"), plain(0, 0)).unwrap();
    let at = bound.as_str().strip_prefix("tcp://").unwrap().to_owned();
    for _ in 0..STRANGERS {
        drop(std::net::TcpStream::connect(&at).unwrap());
    }
    let (mut accepted, mut gone, mut most, mut looks) = (0, 0, 0, 0);
    let clock = Clock::start();
    while accepted < STRANGERS || gone < STRANGERS {
        assert!(clock.now().since(crate::clock::RealTime::START) < TIMEOUT, "timed out");
        io.poll(Some(Duration::from_millis(200))).unwrap();
        io.step();
        let mut heard = 0;
        while let Some((_, event)) = io.next_event() {
            heard += 1;
            accepted += usize::from(matches!(event, SocketEvent::Accepted { .. }));
            gone += usize::from(matches!(event, SocketEvent::Departed { .. }));
        }
        most = most.max(heard);
        looks += usize::from(heard > 0);
        assert!(io.libzmq().unheard.len() <= 1, "a socket is on the list more than once");
    }
    assert_eq!((accepted, gone), (STRANGERS, STRANGERS));
    assert!(most <= 2 * MONITOR_EVENTS_PER_STEP, "one step read {most} events");
    assert!(looks > 1);
    assert!(io.drain_monitor(socket), "the monitor still has events");
}
