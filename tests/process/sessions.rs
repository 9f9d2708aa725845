//! Tests of STREAM sessions that need a process of their own.

#[expect(dead_code, reason = "the tests of the engine use the rest")]
#[path = "../engine/sessions/kit.rs"]
mod kit;

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use log::Level;
use rustix::process::{Signal, WaitOptions};
use socket2::{Domain, Socket, Type};
use wakeful::{
    CloseReason, Failure, OwnedEvent, Packet, SessionDialler, SessionEnd, SessionId, SessionListener,
    Transport,
};
use wakeful_testkit::Config;
use wakeful_testkit::{Node, channel, example, ms, pass_all, s, seeded, transport, until, wait_until, zmtp};

use crate::child::{self, alone, alone_with};
use crate::node::call::Call;
use kit::{HI, Rig, Told, closing, endpoint, listener, message, response, unless_blocked};

fn take_all_descriptors() -> Vec<File> {
    std::iter::from_fn(|| File::open("/dev/null").ok()).collect()
}

#[test]
fn without_descriptors_a_listener_rests_and_accepts_later() {
    alone(|| {
        child::limit(64);
        let mut rig = Rig::with(listener().heartbeat(s(60), s(120)));
        let ((earlier, _), waiting) = (rig.open(), rig.connect());
        let taken = take_all_descriptors();
        let (end, mut turns) = (rig.node.now + s(2), 0);
        while rig.node.now < end {
            rig.node.now = rig.node.turn().next.unwrap().at;
            turns += 1;
            assert!(turns < 30, "the listener spins");
        }
        rig.answers_ping(&earlier);
        rig.is_quiet();
        assert!(rig.node.events().contains(&OwnedEvent::DescriptorsExhausted));
        drop(taken);
        rig.pass(ms(100));
        rig.opened();
        rig.answers_ping(&waiting);
    });
}

/// Connects from an address of loopback, whose last byte is `host`.
fn connect_from(host: u8, rig: &Rig) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, host], 0)).into()).unwrap();
    socket.connect(&rig.address.into()).unwrap();
    kit::prepared(socket.into())
}

/// Opens a session from each of these hosts, with the last descriptors beyond the host's reserve. Returns files whose
/// descriptors further clients can have.
fn fill(rig: &mut Rig, hosts: &[u8]) -> (Vec<(TcpStream, SessionId)>, Vec<File>) {
    let sessions = hosts.iter().map(|host| (connect_from(*host, rig), rig.opened())).collect();
    let mut files = take_all_descriptors();
    files.truncate(files.len() - 16);
    (sessions, files)
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs all addresses of 127/8")]
fn when_descriptors_run_out_a_new_address_displaces_the_newest_session_of_one_that_holds_over_half() {
    alone(|| {
        child::limit(64);
        let mut rig = Rig::new();
        let (sessions, mut files) = fill(&mut rig, &[1, 1, 1, 1, 2, 1]);
        assert!(rig.outbox().mark_logged_in(sessions[5].1));
        files.pop();
        let same = connect_from(1, &rig);
        rig.ends_with(&same, b"");
        let mut newcomers = Vec::new();
        for (host, victim) in [(3, 3), (4, 2)] {
            files.pop();
            newcomers.push(connect_from(host, &rig));
            assert_eq!(rig.closed(), (sessions[victim].1, SessionEnd::Displaced));
            rig.opened();
            rig.ends_with(&sessions[victim].0, &closing(2, "too many sessions of this address"));
        }
        // The first address now holds only half.
        files.pop();
        let _waiting = connect_from(5, &rig);
        rig.pass(ms(300));
        rig.is_quiet();
        assert_eq!(take_all_descriptors().len(), 16);
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs all addresses of 127/8")]
fn a_health_check_displaces_nobody() {
    alone(|| {
        child::limit(64);
        let mut rig = Rig::with(listener().tcp_health_checks(true));
        let players = [1; 3].map(|host| connect_from(host, &rig));
        for player in &players {
            rig.write(player, &message(b""));
            rig.opened();
            assert_eq!(rig.payload(), b"");
        }
        let (_, mut files) = fill(&mut rig, &[]);
        files.pop();
        let _check = connect_from(2, &rig);
        rig.pass(ms(300));
        rig.is_quiet();
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs all addresses of 127/8")]
fn at_sessions_max_nobody_is_displaced() {
    alone(|| {
        child::limit(64);
        let mut rig = Rig::with(listener().sessions_max(3));
        let (_sessions, mut files) = fill(&mut rig, &[1, 1, 1]);
        files.pop();
        let _waiting = connect_from(2, &rig);
        rig.pass(ms(300));
        rig.is_quiet();
    });
}

#[test]
fn a_server_leaves_its_host_a_reserve_of_descriptors() {
    alone(|| {
        transport::pin(Transport::Direct);
        child::limit(128);
        let (mut server, at) = Node::server("server");
        let _strangers: Vec<_> = (0..70).map(|_| zmtp::connect(&at)).collect();
        pass_all(&mut [&mut server], s(1), ms(100));
        assert_eq!(take_all_descriptors().len(), 16);
        assert_eq!(server.events(), [OwnedEvent::DescriptorsExhausted]);
    });
}

#[test]
fn without_descriptors_a_dialler_says_so_and_connects_later() {
    alone(|| {
        child::limit(64);
        let mut rig = Rig::new();
        let taken = take_all_descriptors();
        rig.node.engine.dial_session(SessionDialler::new(channel(), endpoint(rig.address))).unwrap();
        assert!(matches!(rig.next(), Told::Failed { failure: Failure::NoSocket, .. }));
        drop(taken);
        rig.pass(ms(200));
        assert_ne!(rig.opened(), rig.opened());
    });
}

#[test]
fn clients_that_ignore_their_refusal_hold_at_most_1024_descriptors_and_only_for_2_s() {
    alone(|| {
        child::limit(2_500);
        let mut rig = Rig::new();
        rig.node.engine.prepare().unwrap();
        let free = take_all_descriptors().len();
        let clients: Vec<_> = (0..1_100).map(|_| rig.connect()).collect();
        rig.until("all are accepted", |_| free - take_all_descriptors().len() == 2 * clients.len());
        rig.pass(s(1));
        for client in &clients {
            rig.ends_with(client, &closing(4, "the server takes no new sessions"));
        }
        let held = || free - clients.len() - take_all_descriptors().len();
        assert_eq!(held(), 1_024);
        rig.pass(s(2));
        rig.until("all are closed", |_| held() == 0);
    });
}

#[test]
fn a_client_whose_request_is_still_unread_does_not_give_way_and_a_silent_one_does() {
    alone(|| {
        child::limit(3_000);
        for (is_silent, time) in [(false, ms(100)), (true, s(60))] {
            // A turn accepts many more connections than it reads.
            let shortest = Duration::from_micros(100);
            let node =
                Node::with(Config { share_time_max: shortest, receiving_time_max: shortest, ..seeded() });
            let listener = SessionListener::new(channel(), "ws://127.0.0.1:0".parse().unwrap());
            let mut rig = Rig::on(node, listener.sessions_max(1).handshake_time_max(time));
            let mut clients: Vec<_> = (0..1_400).map(|_| rig.connect()).collect();
            for mut client in clients.iter().filter(|_| !is_silent) {
                client.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
            }
            let mut answered = 0;
            rig.until("only silent ones with a place are left", |rig| {
                let _ = rig.node.pass(ms(5));
                clients.retain_mut(|client| {
                    let read = unless_blocked(client.read(&mut [0; 512]));
                    answered += usize::from(read > Some(0));
                    read.is_none()
                });
                clients.len() == if is_silent { 1_025 } else { 0 }
            });
            let evictions = rig.node.engine.snapshot().counters.evictions;
            assert_eq!((answered, evictions), if is_silent { (0, 375) } else { (1_400, 0) });
        }
    });
}

#[test]
fn a_whole_crowd_that_the_host_closes_keeps_its_sockets_for_the_last_frames() {
    alone(|| {
        child::limit(2_500);
        let mut rig = Rig::with(listener().sessions_max(1_100).sessions_per_address_max(1_100));
        let clients: Vec<_> = (0..1_100).map(|_| rig.open()).collect();
        let free = take_all_descriptors().len();
        assert!(clients.iter().all(|(_, id)| rig.outbox().close_session(*id, CloseReason::Idle, "over")));
        assert_eq!(take_all_descriptors().len(), free);
    });
}

#[test]
fn one_address_cannot_pile_up_closing_sockets() {
    alone(|| {
        child::limit(300);
        let mut rig = Rig::with(listener().sessions_per_address_max(2));
        let (free, mut clients) = (take_all_descriptors().len(), Vec::new());
        for _ in 0..100 {
            let (client, id) = rig.open();
            rig.outbox().close_session(id, CloseReason::Idle, "");
            rig.closed();
            clients.push(client);
        }
        assert_eq!(free - clients.len() - take_all_descriptors().len(), 2 + 64);
    });
}

#[test]
fn a_crowd_gets_its_pushes_and_the_notice_of_a_drain() {
    alone(|| {
        child::limit(2_500);
        let mut rig = Rig::new();
        let clients: Vec<_> = (0..1_100).map(|_| rig.open()).collect();
        let mut outbox = rig.outbox();
        assert!(clients.iter().all(|(_, id)| outbox.push(*id, HI).is_ok()));
        assert_eq!(outbox.push_many(clients.iter().map(|(_, id)| *id), HI), Ok(clients.len()));
        outbox.drain(None).unwrap();
        drop(outbox);
        for (client, _) in &clients {
            rig.ends_with(client, &[message(b"hi").repeat(2), closing(4, "")].concat());
        }
    });
}

#[test]
#[ignore = "needs a C compiler"]
fn a_forked_child_leaves_the_sessions_of_its_parent_alone() {
    alone_with(
        |command| command.env("LD_PRELOAD", child::shim()),
        || {
            // A panic in the forked thread would end the child with 0.
            const INERT: i32 = 42;
            wakeful_testkit::in_real_time("an engine looks for a fork only if enough time has passed");
            let mut rig = Rig::new();
            let (client, id) = rig.open();
            let token = rig.asked(&client, 1);
            rig.write(&client, &message(b"unread"));
            // With the shim loaded, `parent_id` calls `fork`. It returns 0 in the child.
            if std::os::unix::process::parent_id() == 0 {
                assert!(rig.outbox().push(id, HI).is_err() && rig.outbox().session_reply(token, HI).is_err());
                rig.is_quiet();
                assert_eq!(rig.node.engine.next_due(), None);
                drop(rig);
                std::process::exit(INERT);
            }
            let (_, status) = rustix::process::wait(WaitOptions::empty()).unwrap().unwrap();
            assert_eq!(status.exit_status(), Some(INERT));
            assert_eq!(rig.payload(), b"unread");
            rig.outbox().session_reply(token, HI).unwrap();
            rig.sends(&client, &response(1, b"hi"));
            rig.answers_ping(&client);
            rig.open();
        },
    );
}

struct Lines(Mutex<Vec<(Level, String)>>);

impl log::Log for Lines {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        if record.target() == "wakeful::session" {
            self.0.lock().unwrap().push((record.level(), record.args().to_string()));
        }
    }

    fn flush(&self) {}
}

#[test]
fn clients_cause_few_log_lines_and_put_no_text_into_them() {
    alone(|| {
        static LINES: Lines = Lines(Mutex::new(Vec::new()));
        log::set_logger(&LINES).unwrap();
        log::set_max_level(log::LevelFilter::Debug);
        let (mut rig, mut expected) = (Rig::new(), Vec::new());
        for _ in 0..50 {
            let (client, _) = rig.open();
            rig.write(&client, &closing(1, "forged\nline"));
            rig.closed();
            let who = format!("{} of sessions {}", client.local_addr().unwrap(), channel());
            expected.extend(
                ["open", "closed by the other end: ClientClose"]
                    .map(|what| (Level::Debug, format!("{who}: {what}"))),
            );
        }
        let lines = std::mem::take(&mut *LINES.0.lock().unwrap());
        assert!((2..=10).contains(&lines.len()) && expected.starts_with(&lines), "{lines:?}");

        let holder = rig.connect();
        Rig::dialling(holder.local_addr().unwrap()).next();
        let warning = format!("sessions {}: {}", channel(), Failure::Unreachable);
        assert_eq!(*LINES.0.lock().unwrap(), [(Level::Warn, warning)]);
    });
}

/// Starts a program, and returns its first line, too.
fn start(command: &mut Command) -> (Call, String) {
    let mut program = Call::spawn(command.stdout(Stdio::piped()));
    let line = BufReader::new(program.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap();
    (program, line)
}

#[test]
#[ignore = "needs python3"]
fn a_python_client_plays_against_the_game_gateway() {
    let (gateway, line) = start(Command::new(example::build("game_gateway")).args(["--seconds", "60"]));
    let port = line.strip_prefix("listening tcp://127.0.0.1:").unwrap();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/foreign/player.py");
    // These two flags leave Python only its standard library.
    let (player, line) = start(Command::new("python3").args(["-I", "-S", script, port]));
    assert_eq!(line, "played");
    gateway.signal(Signal::TERM);
    assert!(player.end_unread().status.success() && gateway.end_unread().status.success());
}

const LAST_PUSHES: usize = 100;
const LAST_PAYLOAD: [u8; 4_000] = [7; 4_000];

/// Pushes more than the reader's socket holds, and ends the process without dropping the engine.
pub fn push_and_exit(address: &str, silent_seconds: u64) {
    let mut node = Node::new();
    let dialler = SessionDialler::new(channel(), endpoint(address.parse().unwrap()));
    node.engine.dial_session(dialler.heartbeat(s(1), s(silent_seconds))).unwrap();
    until(&mut [&mut node], "the session", |nodes| !nodes[0].inbox.events.is_empty());
    let session = node.engine.snapshot().sessions[0].session.id();
    for _ in 0..LAST_PUSHES {
        node.engine.push(session, Packet::new("last", &LAST_PAYLOAD)).unwrap();
    }
    // The engine reviews the cap in this time.
    pass_all(&mut [&mut node], s(2), s(1));
    std::process::exit(0);
}

/// Under a cap on the retransmission time-out, Linux discards that output after 4 s.
#[test]
#[ignore = "waits 9 s for the kernel"]
fn a_reader_that_stalls_gets_the_last_pushes_of_a_process_that_has_exited() {
    let readers = ["5", "10"].map(|silent_seconds| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut pusher = child::start(&["push", &listener.local_addr().unwrap().to_string(), silent_seconds]);
        wait_until("the exit", || !pusher.is_running());
        listener.accept().unwrap().0
    });
    std::thread::sleep(s(9));
    for mut reader in readers {
        let mut bytes = Vec::new();
        let end = reader.read_to_end(&mut bytes);
        let payloads = bytes.split(|byte| *byte != 7).filter(|run| *run == LAST_PAYLOAD).count();
        assert_eq!(payloads, LAST_PUSHES, "{end:?}");
    }
}
