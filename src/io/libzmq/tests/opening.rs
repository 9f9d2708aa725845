//! Tests of opening sockets: which endpoints work, and which errors the others cause.

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;

use super::*;

#[test]
fn four_hundred_sockets_share_two_contexts() {
    let io = &mut io();
    let (router, endpoint) = listen(io, b'A');
    let mut connecting: HashSet<SocketId> =
        (0..400).map(|_| io.dial(Dial::Dealer, &endpoint, plain(0, 0)).unwrap()).collect();
    let sockets: Vec<SocketId> = connecting.iter().copied().collect();
    assert_eq!(io.contexts(), 2);
    wait(io, "400 connections", |io| {
        while let Some((socket, event)) = io.next_event() {
            if event == SocketEvent::Connected {
                connecting.remove(&socket);
            }
        }
        connecting.is_empty().then_some(())
    });
    for &socket in &sockets {
        io.send(socket, None, b"hello", &[]).unwrap();
    }
    let mut peers = HashSet::new();
    let mut record = Inbound::default();
    wait(io, "400 hellos", |io| {
        while io.next_readable().is_some() {}
        while io.receive(router, &mut record) == Reading::Record {
            peers.insert(record.route().unwrap().to_vec());
        }
        (peers.len() == 400).then_some(())
    });
    for &socket in &sockets {
        io.close(socket, Linger::None);
    }
    wait(io, "all dialled sockets to stop", |io| {
        while io.next_event().is_some() {}
        (io.sockets() == 1).then_some(())
    });
    let again = io.dial(Dial::Dealer, &endpoint, plain(0, 0)).unwrap();
    assert_eq!(event_of(io, again), SocketEvent::Connected);
    assert_eq!(io.contexts(), 2);
}

#[test]
fn listen_fills_in_a_wildcard_port_or_path_and_the_result_can_be_dialled() {
    let io = &mut io();
    let path = Path::new("named");
    for open in ["tcp://127.0.0.1:0", "ipc://*", &path.endpoint(), "ipc://@wakeful-io"] {
        let (router, bound) = io.listen(Listen::Router { identity: b'A' }, &text(open), plain(0, 0)).unwrap();
        let dealer = io.dial(Dial::Dealer, &Endpoint::try_from(&bound).unwrap(), plain(0, 0)).unwrap();
        assert_eq!(event_of(io, dealer), SocketEvent::Connected, "{open}");
        io.send(dealer, None, b"hello", &[]).unwrap();
        assert_eq!(record_of(io, router).content().head, b"hello");
        if open == "ipc://*" {
            let directory = std::path::Path::new(&bound.as_str()["ipc://".len()..]).parent().unwrap();
            assert!(directory.is_absolute());
            assert_eq!(directory.metadata().unwrap().mode() & 0o777, 0o700);
            io.close(router, Linger::None);
            wait(io, "the directory to go", |_| (!directory.exists()).then_some(()));
        }
    }
    let (_, bound) = io.listen(publishing(), &text("tcp://*:0"), plain(0, 0)).unwrap();
    assert!(bound.is_wildcard() && bound.as_str() != "tcp://0.0.0.0:0");
}

#[test]
fn a_failed_listen_returns_a_typed_error_and_leaves_no_socket() {
    let io = &mut io();
    let kind = Listen::Router { identity: b'A' };
    let (tcp, bound) = io.listen(kind.clone(), &text("tcp://127.0.0.1:0"), plain(0, 0)).unwrap();
    let (used, file) = (Path::new("used"), Path::new("file"));
    let (ipc, _) = io.listen(kind.clone(), &text(&used.endpoint()), plain(0, 0)).unwrap();
    std::fs::write(&file.0, b"precious").unwrap();
    for (endpoint, error) in [
        (bound.as_str(), IoError::AddressInUse),
        (&used.endpoint(), IoError::AddressInUse),
        (&file.endpoint(), IoError::AddressInUse),
        (&format!("{}/below", file.endpoint()), IoError::NoSuchPath),
        ("ipc:///no/such/directory", IoError::NoSuchPath),
        ("tcp://192.0.2.1:0", IoError::AddressUnavailable),
    ] {
        assert_eq!(io.listen(kind.clone(), &text(endpoint), plain(0, 0)), Err(error), "{endpoint}");
    }
    assert_eq!(std::fs::read(&file.0).unwrap(), b"precious");

    wait(io, "the failed sockets to be removed", |io| {
        io.step();
        (io.sockets() == 2).then_some(())
    });
    while let Some((socket, _)) = io.next_event() {
        assert!(socket == tcp || socket == ipc, "an event came from a socket that failed to open");
    }
    let dealer = io.dial(Dial::Dealer, &text(&used.endpoint()), plain(0, 0)).unwrap();
    assert_eq!(event_of(io, dealer), SocketEvent::Connected, "the check of the path harmed the listener");
}

#[test]
fn a_path_left_behind_by_a_dead_process_is_taken_over() {
    let io = &mut io();
    let path = Path::new("left");
    drop(std::os::unix::net::UnixListener::bind(&path.0).unwrap());
    io.listen(publishing(), &text(&path.endpoint()), plain(0, 0)).unwrap();
}

#[test]
fn an_errno_that_the_binding_cannot_name_is_an_error_and_no_panic() {
    // ENOTDIR is such an errno. `listen` checks the path before libzmq sees it, so this test calls libzmq
    // directly.
    let context = zmq::Context::new();
    let socket = context.socket(zmq::PUB).unwrap();
    assert_eq!(
        crate::io::libzmq::calls::catch_panic(|| socket.bind("ipc:///dev/null/below")),
        Err(IoError::Unnamed)
    );
}
