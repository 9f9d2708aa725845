//! Who gets a session: rushes, refusals, addresses, logins, and load balancers in front.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, TcpStream};

use wakeful::{Event, SessionEnd, SessionEvent, SessionId, host_fn};
use wakeful_testkit::Config;
use wakeful_testkit::{Node, WATCHDOG, arrive, channel, ms, s, settle, spend};

use super::client::*;
use super::kit::*;

const OF_ONE_ADDRESS: &str = "too many sessions of this address";

fn counts(rig: &mut Rig) -> (u64, u64) {
    let group = &rig.node.engine.snapshot().session_groups[0];
    (group.opened, group.failed)
}

fn binary_header(command: u8, family: u8, rest: &[u8]) -> Vec<u8> {
    [&b"\r\n\r\n\0\r\nQUIT\n"[..], &[command, family], &(rest.len() as u16).to_be_bytes(), rest].concat()
}

/// Opens a session behind a PROXY header, and returns the address that the host sees.
fn proxied(rig: &mut Rig, wire: Wire, header: &[u8]) -> (TcpStream, SocketAddr) {
    let socket = rig.connect();
    let first = if wire == Wire::Tcp { message(b"first") } else { masked(0x82, &message(b"first")) };
    for piece in [header, wire.greeting(), &first].concat().chunks(header.len() - 1) {
        rig.write(&socket, piece);
        let _ = rig.node.turn();
    }
    let Told::Opened { session, .. } = rig.next() else { panic!() };
    assert_eq!(rig.payload(), b"first");
    (socket, session.remote_address())
}

#[test]
fn more_clients_than_a_usual_backlog_connect_between_two_turns() {
    for wire in WIRES {
        let mut rig = Rig::with(wire.listener());
        // Without a turn, a connection beyond the backlog would never be made.
        let connect = || TcpStream::connect_timeout(&rig.address, WATCHDOG).unwrap();
        let clients: Vec<_> = (0..140).map(|_| connect()).collect();
        for client in &clients {
            rig.write(client, wire.greeting());
        }
        rig.until("all sessions", |rig| counts(rig) == (140, 0));
    }
}

#[test]
fn clients_that_dial_again_at_once_are_refused_once_a_second() {
    for (listener, is_draining) in [
        (listener(), true),
        (listener().sessions_max(1), false),
        (listener().sessions_per_address_max(1), false),
    ] {
        let mut rig = Rig::with(listener.heartbeat(s(60), s(120)));
        let (first, _) = rig.open();
        let _token = rig.asked(&first, 1);
        if is_draining {
            rig.node.engine.drain(None).unwrap();
        }
        let mut clients: Vec<_> = (0..65).map(|_| Client::connect(rig.address, Wire::Tcp, None)).collect();
        for _ in 0..300 {
            let _ = rig.node.pass(ms(17));
            for client in &mut clients {
                if client.read(usize::MAX) > 0 {
                    *client = Client::connect(rig.address, Wire::Tcp, None);
                }
            }
        }
        let (opened, refused) = counts(&mut rig);
        assert!(opened == 1 && (3 * 65..=6 * 65).contains(&refused), "{opened} {refused} ");
    }
}

#[test]
fn a_client_that_waits_at_a_full_listener_takes_the_next_free_place() {
    let mut rig = Rig::with(listener().sessions_max(1));
    let (first, _) = rig.open();
    rig.refuses(Wire::Tcp, 503, "too many sessions");
    let waiting = rig.connect();
    rig.is_quiet();
    drop(first);
    rig.closed();
    rig.pass(ms(1_100));
    rig.opened();
    rig.answers_ping(&waiting);
}

#[test]
fn under_tcp_checks_the_port_is_open_only_while_the_host_serves_and_a_check_is_no_session() {
    for wire in WIRES {
        let mut rig = Rig::with(wire.listener().tcp_health_checks(true));
        let is_open = |rig: &mut Rig| {
            rig.pass(ms(100));
            TcpStream::connect(rig.address)
                .inspect_err(|it| assert_eq!(it.kind(), ErrorKind::ConnectionRefused))
                .is_ok()
        };
        assert!((0..5).all(|_| is_open(&mut rig)));
        let mut client = Client::connect(rig.address, wire, None);
        if wire == Wire::Tcp {
            client.send(PONG);
        }
        let (mut client, _) = rig.admit(client);

        rig.node.engine.prepare().unwrap();
        rig.until("the port is closed", |rig| !is_open(rig));
        let squatter = TcpListener::bind(rig.address).unwrap();
        rig.node.engine.resume().unwrap();
        rig.pass(ms(300));
        drop(squatter);
        rig.until("the port is open", is_open);

        client.send(&request(1, b""));
        let token = rig.token();
        rig.node.engine.drain_sessions(&channel(), None).unwrap();
        rig.until("the port is closed", |rig| !is_open(rig));
        rig.outbox().session_reply(token, HI).unwrap();
        assert_eq!(rig.frame_for(&mut client), response(1, b"hi"));
        assert_eq!(counts(&mut rig), (1, 0));
    }
}

#[test]
fn under_tcp_checks_a_client_that_waits_for_the_server_gets_its_session() {
    let mut rig = Rig::with(listener().tcp_health_checks(true));
    let client = rig.connect();
    rig.pass(ms(200));
    rig.is_quiet();
    rig.pass(ms(200));
    rig.opened();
    rig.answers_ping(&client);
}

#[test]
fn an_ipv4_client_of_an_ipv6_listener_has_an_ipv4_address() {
    for wire in WIRES {
        let mut rig = Rig::with(wire.listener_at("[::ffff:127.0.0.1]"));
        let client = Client::connect(([127, 0, 0, 1], rig.address.port()).into(), wire, None);
        let Told::Opened { session, .. } = rig.next() else { panic!() };
        assert_eq!(session.remote_address(), client.socket.local_addr().unwrap());
    }
}

#[test]
fn a_proxy_header_of_either_version_names_the_client() {
    let v6 = "2001:db8::7".parse::<std::net::Ipv6Addr>().unwrap().octets();
    for wire in WIRES {
        let mut rig = Rig::with(wire.listener().proxy_protocol(true));
        let mut sockets = Vec::new();
        for (header, client) in [
            (b"PROXY TCP4 192.0.2.7 192.0.2.1 4000 443\r\n".to_vec(), Some("192.0.2.7:4000")),
            (b"PROXY TCP6 2001:db8::7 ::1 4000 443\r\n".to_vec(), Some("[2001:db8::7]:4000")),
            (b"PROXY TCP6 ::ffff:192.0.2.7 ::1 4000 443\r\n".to_vec(), Some("192.0.2.7:4000")),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (
                binary_header(0x21, 0x11, b"\xC0\0\x02\x07\xC0\0\x02\x01\x0F\xA0\x01\xBB\x04\0\x01x"),
                Some("192.0.2.7:4000"),
            ),
            (
                binary_header(0x21, 0x21, &[&v6[..], &[0; 16], b"\x0F\xA0\x01\xBB"].concat()),
                Some("[2001:db8::7]:4000"),
            ),
            (binary_header(0x20, 0, b""), None),
        ] {
            let (socket, seen) = proxied(&mut rig, wire, &header);
            assert_eq!(seen, client.map_or(socket.local_addr().unwrap(), |it| it.parse().unwrap()));
            sockets.push(socket);
        }
    }
}

#[test]
fn a_connection_without_a_valid_proxy_header_is_closed_and_a_balancers_own_is_no_session() {
    let mut rig = Rig::with(listener().proxy_protocol(true));
    let check = rig.connect();
    rig.write(&check, &binary_header(0x20, 0, b""));
    drop((check, rig.connect()));
    let bad = [
        PING.to_vec(),
        b"PROXY TCP4 ::1 ::1 1 2\r\n".to_vec(),
        b"PROXY TCP4 192.0.2.7 192.0.2.1 65536 443\r\n".to_vec(),
        [&b"PROXY "[..], &[b' '; 101]].concat(),
        binary_header(0x11, 0x11, &[0; 12]),
        binary_header(0x21, 0x11, &[0; 11]),
        binary_header(0x21, 0x11, &[0; 4_096])[..16].to_vec(),
    ];
    for (count, bytes) in (1..).zip(&bad) {
        let socket = rig.connect();
        rig.write(&socket, bytes);
        rig.until("the refusal", |rig| counts(rig) == (0, count));
    }
    let unfinished = rig.connect();
    rig.write(&unfinished, b"PROXY TCP4");
    rig.pass(ms(5_200));
    assert_eq!(counts(&mut rig), (0, bad.len() as u64 + 1));
}

#[test]
fn one_address_or_ipv6_network_has_a_limit_that_others_do_not_feel() {
    let header = |ip: &str| format!("PROXY TCP6 {ip} ::1 1 2\r\n").into_bytes();
    for wire in WIRES {
        let mut rig = Rig::with(wire.listener().proxy_protocol(true).sessions_per_address_max(2));
        let mut sockets: Vec<_> = ["2001:db8:0:1::1", "2001:db8::1", "2001:db8::2"]
            .map(|ip| proxied(&mut rig, wire, &header(ip)))
            .into();
        let third = rig.connect();
        rig.write(&third, &[&header("2001:db8::3"), wire.greeting()].concat());
        rig.pass(ms(1_200));
        let answer = rig.read(&third, usize::MAX);
        assert!(
            answer == closing(4, OF_ONE_ADDRESS)
                || is_answer(&String::from_utf8_lossy(&answer), 429, OF_ONE_ADDRESS)
        );
        sockets.pop();
        rig.closed();
        proxied(&mut rig, wire, &header("2001:db8::3"));
    }
}

#[test]
fn connections_that_never_finish_their_request_count_for_their_address() {
    let mut rig = Rig::with(Wire::WebSocket.listener().sessions_per_address_max(2));
    let _mute = [rig.connect(), rig.connect()];
    rig.refuses(Wire::WebSocket, 429, OF_ONE_ADDRESS);
    rig.pass(s(5));
    rig.join(Wire::WebSocket);
}

/// Lets seconds pass, in which the clients answer pings. Returns the sessions that have ended.
fn play(rig: &mut Rig, clients: &mut [&mut Client], seconds: u32) -> Vec<(SessionId, SessionEnd)> {
    for _ in 0..seconds {
        for client in &mut *clients {
            client.send(PONG);
        }
        rig.pass(s(1));
    }
    let ends = std::iter::from_fn(|| rig.told()).filter_map(|told| match told {
        Told::Closed { session, end, .. } => Some((session.id(), end)),
        _ => None,
    });
    ends.collect()
}

#[test]
fn a_session_that_the_host_does_not_mark_as_logged_in_is_closed() {
    for wire in WIRES {
        let mut rig = Rig::with(wire.listener().login_time_max(s(8)));
        let ((mut known, known_id), (mut stranger, id)) = (rig.join(wire), rig.join(wire));
        assert_eq!(play(&mut rig, &mut [&mut known, &mut stranger], 7), []);
        assert!(rig.outbox().mark_logged_in(known_id));
        stranger.send(&message(b"no login"));
        assert_eq!(play(&mut rig, &mut [&mut known], 20), [(id, SessionEnd::NotLoggedIn)]);
        assert_eq!(rig.frame_for(&mut stranger), closing(2, "no login in time"));
        assert!(!rig.outbox().mark_logged_in(id));
    }
}

#[test]
fn a_login_that_waits_for_its_first_share_is_not_late() {
    let config = Config { receiving_time_max: ms(1), ..Config::default() };
    let mut rig = Rig::on(Node::with(config), listener().login_time_max(s(2)));
    let clients: Vec<_> = (0..12).map(|_| rig.open().0).collect();
    for client in &clients {
        rig.write(client, &message(b"login"));
    }
    // Each turn has time for one session.
    let mut logins = 0;
    while logins < clients.len() {
        rig.node.now += s(1);
        let mut slow = host_fn(|event, outbox| match event {
            Event::Session(SessionEvent::Message { session, .. }) => {
                logins += usize::from(outbox.mark_logged_in(session.id()));
                spend(ms(2));
            }
            Event::Session(SessionEvent::Closed { end, .. }) => assert_eq!(end, SessionEnd::Silent),
            _ => {}
        });
        let _ = rig.node.engine.turn_at(rig.node.now, &mut slow);
    }
}

#[test]
fn the_host_has_time_to_check_a_login_that_has_waited_for_its_first_share() {
    let limits = listener().login_time_max(s(3)).heartbeat(s(1), s(600));
    let mut rig = Rig::on(Node::with(Config::default()), limits);
    let clients: Vec<_> = (0..12).map(|_| rig.open().0).collect();
    for client in &clients {
        rig.write(client, &message(b"login"));
    }
    arrive();
    // Each turn has time for one session, and the check of a login takes three turns.
    let (mut checks, mut logins) = (Vec::new(), 0);
    for turn in 0..30 {
        rig.node.now += ms(500);
        let mut slow = host_fn(|event, _| {
            if let Event::Session(SessionEvent::Message { session, .. }) = event {
                checks.push((turn + 3, session.id()));
                spend(ms(3));
            }
        });
        let _ = rig.node.engine.turn_at(rig.node.now, &mut slow);
        logins += checks.iter().filter(|(at, id)| *at == turn && rig.outbox().mark_logged_in(*id)).count();
    }
    assert_eq!(logins, clients.len());
}

/// A client's heartbeat is often its first frame.
#[test]
fn a_login_behind_a_ping_that_waits_for_its_share_is_not_late() {
    let mut rig = Rig::on(Node::with(Config::default()), listener().login_time_max(s(2)));
    let clients: Vec<_> = (0..12).map(|_| rig.open().0).collect();
    for client in &clients {
        rig.answers_ping(client);
    }
    for client in &clients {
        rig.write(client, &message(b"login"));
    }
    arrive();
    // Each turn has time for one session.
    let (mut logins, mut late) = (0, 0);
    let mut slow = host_fn(|event, outbox| match event {
        Event::Session(SessionEvent::Message { session, .. }) => {
            logins += usize::from(outbox.mark_logged_in(session.id()));
            spend(ms(3));
        }
        Event::Session(SessionEvent::Closed { end: SessionEnd::NotLoggedIn, .. }) => late += 1,
        _ => {}
    });
    for _ in 0..20 {
        rig.node.now += s(1);
        let _ = rig.node.engine.turn_at(rig.node.now, &mut slow);
    }
    assert_eq!((logins, late), (clients.len(), 0));
}

/// One read brings all packets of a stranger, and its shares then take them from the engine's buffer.
#[test]
fn a_backlog_of_packets_does_not_put_the_time_for_the_login_off() {
    let mut rig = Rig::on(Node::with(Config::default()), listener().login_time_max(s(2)));
    let strangers: Vec<_> = (0..4).map(|_| rig.open().0).collect();
    for stranger in &strangers {
        rig.write(stranger, &message(b"no login").repeat(500));
    }
    arrive();
    // Each turn has time for one packet.
    let mut late = 0;
    let mut slow = host_fn(|event, _| match event {
        Event::Session(SessionEvent::Message { .. }) => spend(ms(3)),
        Event::Session(SessionEvent::Closed { end: SessionEnd::NotLoggedIn, .. }) => late += 1,
        _ => {}
    });
    for _ in 0..100 {
        rig.node.now += s(1);
        let _ = rig.node.engine.turn_at(rig.node.now, &mut slow);
    }
    assert_eq!(late, strangers.len());
}

/// The stranger has new input in each turn. It gets a share every few seconds, and its held requests stop that read.
#[test]
fn held_requests_do_not_put_the_time_for_the_login_off() {
    let limits = listener().unsent_bytes_max(16 << 10).login_time_max(s(2)).heartbeat(s(1), s(600));
    let mut rig = Rig::on(Node::with(Config::default()), limits);
    let crowd: Vec<_> = (0..30).map(|_| rig.open()).collect();
    let (mut stranger, id) = rig.join_slowly(Wire::Tcp);
    rig.fill(id);
    stranger.send(&(1..=700).flat_map(|sequence| request(sequence, &[7; 100])).collect::<Vec<_>>());
    settle(&mut [&mut rig.node]);
    for (client, id) in &crowd {
        assert!(rig.outbox().mark_logged_in(*id));
        rig.write(client, &message(b"move").repeat(500));
    }
    // Each turn has time for one packet.
    let mut ends = Vec::new();
    let mut slow = host_fn(|event, _| match event {
        Event::Session(SessionEvent::Message { .. }) => spend(ms(3)),
        Event::Session(SessionEvent::Closed { session, end, .. }) => ends.push((session.id(), end)),
        _ => {}
    });
    for sequence in 701..790 {
        stranger.send(&request(sequence, b""));
        rig.node.now += ms(100);
        let _ = rig.node.engine.turn_at(rig.node.now, &mut slow);
    }
    assert_eq!(ends, [(id, SessionEnd::NotLoggedIn)]);
}

#[test]
fn a_frame_that_goes_on_fast_does_not_put_the_time_for_the_login_off() {
    let limits = listener().payload_bytes_max(4 << 20).frame_time_max(s(1)).login_time_max(s(4));
    let mut rig = Rig::with(limits);
    let (stranger, id) = rig.open();
    for piece in message(&vec![7; 4 << 20]).chunks(5_000).take(60) {
        rig.write(&stranger, piece);
        arrive();
        rig.pass(ms(100));
    }
    assert!(rig.node.engine.snapshot().sessions.is_empty());
    assert_eq!(rig.closed(), (id, SessionEnd::NotLoggedIn));
}

/// A host that turns rarely accepts more connections in one turn than the listener has places for.
#[test]
#[ignore = "needs 3,500 file descriptors"]
fn a_request_that_no_poll_has_reported_yet_does_not_give_way() {
    let mut rig = Rig::on(Node::with(Config::default()), Wire::WebSocket.listener().sessions_max(500));
    let address = rig.address;
    let rush = |size| (0..size).map(|_| Client::connect(address, Wire::WebSocket, None)).collect::<Vec<_>>();
    // The first rush shows the engine the pace of its host.
    let _first = rush(100);
    while counts(&mut rig).0 < 100 {
        let _ = rig.node.pass(ms(200));
    }
    let _second = rush(1_600);
    arrive();
    let _ = rig.node.pass(ms(200));
    assert_eq!(rig.node.engine.snapshot().counters.evictions, 0);
}

#[test]
fn a_session_without_packets_and_open_requests_is_closed_as_idle() {
    for wire in WIRES {
        let mut rig = Rig::with(wire.listener().idle_time_max(s(8)));
        let (mut client, id) = rig.join(wire);
        assert_eq!(play(&mut rig, &mut [&mut client], 7), []);
        client.send(&request(1, b""));
        let token = rig.token();
        assert_eq!(play(&mut rig, &mut [&mut client], 20), []);
        rig.outbox().forget(token);
        assert_eq!(play(&mut rig, &mut [&mut client], 7), []);
        assert_eq!(play(&mut rig, &mut [&mut client], 1), [(id, SessionEnd::Idle)]);
        assert_eq!(rig.frame_for(&mut client), closing(2, ""));
    }
}
