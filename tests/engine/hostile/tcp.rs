//! Telnet, port scans, half-open connections and garbage at a server's port.

use std::collections::VecDeque;
use std::io::Write;
use std::net::{Shutdown, SocketAddr, TcpStream};

use wakeful::OwnedEvent;
use wakeful_testkit::steps::Neighbours;
use wakeful_testkit::zmtp::{
    connect, curve_greeting, greeting, ready, record, shake_hands, shake_hands_with,
};
use wakeful_testkit::{Dice, WATCHDOG, ms, transport};

use super::raw;
use super::server::ExposedServer;

const CONNECTIONS: usize = 10_000;
const OPEN_AT_ONCE: usize = 200;
/// Ways to break off a connection, one after the other.
const KINDS: usize = 14;

/// Returns the bytes that connection number `at` sends before it closes or falls silent.
fn words(at: usize) -> Vec<u8> {
    let random = |length: usize| {
        let mut dice = Dice(at as u64 + 1);
        (0..length).map(|_| dice.roll(256) as u8).collect::<Vec<u8>>()
    };
    match at % KINDS {
        0 => Vec::new(),
        1 => random(1 + at % 300),
        2 => b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n".to_vec(),
        3 => greeting()[..=at % 63].to_vec(),
        4 => greeting(),
        5 => [greeting(), random(40)].concat(),
        6 => [greeting(), ready("DEALER", b"")[..at % 30].to_vec()].concat(),
        // After the complete handshake: a frame of 2^63 bytes, half a record, or a useless record.
        7 => vec![2, 0x80, 0, 0, 0, 0, 0, 0, 0],
        8 => vec![1, 5, 0x5A, 0x4D],
        9 => [vec![0, 5], b"hello".to_vec()].concat(),
        10 => vec![0, 0],
        // CURVE: a greeting and silence, then a first command that is cut off.
        11 => curve_greeting(),
        12 => [curve_greeting(), vec![4, 200], b"\x05HELLO\x01\x00".to_vec(), random(at % 180)].concat(),
        // The first bytes of a TLS hello, and many more bytes than a greeting has.
        _ => [vec![0x16, 3, 1], random(2_000)].concat(),
    }
}

/// Counts this process's sockets that belong to connections to the port. The server has accepted these and
/// not closed them.
fn accepted_here(port: u16) -> Option<usize> {
    let table = std::fs::read_to_string("/proc/self/net/tcp").ok()?;
    let local = format!(":{port:04X}");
    let inodes: Vec<String> = table
        .lines()
        .skip(1)
        .map(|line| line.split_whitespace().collect::<Vec<_>>())
        .filter(|fields| fields[1].ends_with(&local) && fields[3] != "0A")
        .map(|fields| format!("socket:[{}]", fields[9]))
        .collect();
    let open = std::fs::read_dir("/proc/self/fd").ok()?;
    let links = open.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
    Some(links.filter(|link| inodes.iter().any(|inode| link.as_os_str() == inode.as_str())).count())
}

/// Reported in zeromq/libzmq#769, #209, #147.
#[test]
#[ignore = "takes long in real time"]
fn ten_thousand_scans_and_half_open_connections_leave_the_server_as_it_was() {
    let mut scene = ExposedServer::new();
    let address: SocketAddr = scene.endpoint.as_str().strip_prefix("tcp://").unwrap().parse().unwrap();
    scene.neighbour_is_served();
    let before = accepted_here(address.port());
    let has_keys = scene.endpoint.key().is_some();
    let mut open = VecDeque::with_capacity(OPEN_AT_ONCE);
    let mut most = 0;
    for at in 0..CONNECTIONS {
        let mut stream = TcpStream::connect_timeout(&address, WATCHDOG).unwrap();
        if (7..=10).contains(&(at % KINDS)) {
            let shaken = shake_hands_with(&mut scene.server, &mut stream, "DEALER", b"");
            assert_eq!(shaken.is_err(), has_keys, "a server with keys accepts no plain handshake");
        }
        // The server may have hung up already.
        let _ = stream.write_all(&words(at));
        if at % 7 == 0 {
            let _ = stream.shutdown(if at % 2 == 0 { Shutdown::Write } else { Shutdown::Read });
        }
        open.push_back(stream);
        if open.len() > OPEN_AT_ONCE {
            open.pop_front();
        }
        if at % 20 == 0 {
            scene.server.now += ms(20);
            scene.neighbour.now += ms(20);
            scene.neighbour_is_served_soon();
            scene.server.events();
        }
        let now = scene.snapshot();
        most = most.max(now.fenced_open + now.unadmitted);
        assert_eq!(now.connections.len(), 1);
    }
    // If the server has keys, no connection without the server's key reaches the table.
    let expected = if has_keys {
        0..=0
    } else if scene.server.is_direct() {
        0..=OPEN_AT_ONCE
    } else {
        1..=OPEN_AT_ONCE + 100
    };
    assert!(expected.contains(&most), "{most} foreign connections in the table");
    drop(open);
    scene.pass(2);
    scene.all_gone();
    scene.until("every descriptor is closed", |_| accepted_here(address.port()) == before);
    let counters = scene.snapshot().counters;
    assert!(
        has_keys || counters.protocol_errors as usize >= CONNECTIONS / 8,
        "connections that sent a record must count: {counters:?}"
    );
    scene.neighbour_is_served();
}

/// libzmq copies a peer's routing id into each record. A long id would make each small record a large one,
/// and no limit of the engine would count it.
#[test]
fn a_peer_with_a_routing_id_above_255_bytes_gets_no_place() {
    transport::only_libzmq("it takes the routing id that a peer claims");
    let mut scene = ExposedServer::without_keys();
    for (length, places) in [(255, 1), (256, 0), (1 << 20, 0)] {
        let mut stream = connect(&scene.endpoint);
        shake_hands(&mut stream, "DEALER", &vec![b'x'; length]).unwrap();
        let hello = raw::hello(&format!("peer-{length}")).hello();
        stream.write_all(&record(&[&hello[0]])).unwrap();
        let unadmitted = scene.snapshot().counters.unadmitted;
        let admitted = |scene: &ExposedServer| {
            let is_admitted = |event: &&OwnedEvent| matches!(event, OwnedEvent::Admitted { .. });
            scene.server.inbox.events.iter().filter(is_admitted).count()
        };
        let before = admitted(&scene);
        scene.until("the hello was read", |scene| {
            admitted(scene) > before || scene.snapshot().counters.unadmitted > unadmitted
        });
        assert_eq!(admitted(&scene) - before, places, "{length} bytes");
    }
}
