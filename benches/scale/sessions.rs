//! Many STREAM sessions: a crowd that only answers pings, the cost of a push to all, and a rush of logins.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use wakeful::{Event, Packet, SessionDialler, SessionEvent, SessionListener, host_fn};
use wakeful_benchkit::engine::{PATIENCE, any_port, channel, engine, step};
use wakeful_benchkit::options::{full_or, rounds};
use wakeful_benchkit::session::{await_opened, listen};
use wakeful_benchkit::table::{alternate, figure, median, ratios, row, table, whole};

/// With this time between pings, none falls into a run.
const HOUR: Duration = Duration::from_secs(3_600);

pub fn dial(count: usize, endpoint: &str) -> ! {
    let mut engine = engine();
    for number in 0..count {
        let dialler =
            SessionDialler::new(format!("player-{number}").parse().unwrap(), endpoint.parse().unwrap());
        engine.dial_session(dialler.heartbeat(HOUR, 2 * HOUR)).unwrap();
        await_opened(&mut engine, 1);
    }
    loop {
        step(&mut engine, PATIENCE, |_, _| {});
    }
}

pub fn print_push() {
    let head =
        ["100 B to all; µs", "`push_many`", "bare writes", "`push` to each", "`push_many` / bare writes"];
    table("push", &head, || {
        let count = full_or(1_000, 3);
        let times = push(count);
        let cells = times.iter().map(|times| figure(median(times)));
        row(&format!("{} sessions", whole(count)), cells.chain([ratios(&times[0], &times[1])]));
    });
}

/// Returns the microseconds of each round, for each column. The clients read while the clock is stopped.
fn push(count: usize) -> [Vec<f64>; 3] {
    let mut engine = engine();
    let listener = SessionListener::new(channel(), any_port()).heartbeat(HOUR, 2 * HOUR);
    let endpoint = engine.listen_sessions(listener).unwrap().to_string();
    let bare = TcpListener::bind("127.0.0.1:0").unwrap();
    let (mut sessions, mut streams, mut clients) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..count {
        let addresses = [endpoint.trim_start_matches("tcp://").parse().unwrap(), bare.local_addr().unwrap()];
        clients.push(addresses.map(|address| TcpStream::connect(address).unwrap()));
        sessions.extend(await_opened(&mut engine, 1));
        streams.push(bare.accept().unwrap().0);
    }
    for stream in streams.iter().chain(clients.iter().flatten()) {
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
    }
    let packet = Packet::new("state", &[7; 100]);
    let mut once = |column| {
        let begin = Instant::now();
        match column {
            0 => assert_eq!(engine.outbox().push_many(sessions.iter().copied(), packet), Ok(count)),
            1 => streams.iter_mut().for_each(|stream| stream.write_all(packet.payload()).unwrap()),
            _ => {
                let mut outbox = engine.outbox();
                for &session in &sessions {
                    outbox.push(session, packet).unwrap();
                }
            }
        }
        let (time, mut frame) = (begin.elapsed(), [0; 256]);
        for pair in &mut clients {
            let bytes = pair[usize::from(column == 1)].read(&mut frame).unwrap();
            assert!(frame[..bytes].ends_with(packet.payload()));
        }
        time.as_secs_f64() * 1e6
    };
    alternate(rounds(9), |column| median(&[column; 11].map(&mut once)))
}

pub fn print_rush() {
    table("rush", &["clients at once; ms", "median wait", "longest wait", "longest turn"], || {
        let count = full_or(3_000, 3);
        for scheme in ["tcp", "ws"] {
            let runs: Vec<_> = (0..rounds(5)).map(|_| rush(count, scheme)).collect();
            let cells = (0..3).map(|at| figure(median(&runs.iter().map(|run| run[at]).collect::<Vec<_>>())));
            row(&format!("{}, `{scheme}://`", whole(count)), cells);
        }
    });
}

/// Another thread connects as fast as it can, to a host that turns once in each of its 60 steps a second.
fn rush(count: usize, scheme: &'static str) -> [f64; 3] {
    const UPGRADE: &str = "GET / HTTP/1.1\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
        Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\r\n";
    let mut engine = engine();
    let endpoint = listen(&mut engine, scheme);
    let crowd = thread::spawn(move || {
        let (begun, address) = (Instant::now(), endpoint.split_once("://").unwrap().1);
        let connect = |_| {
            let mut client = TcpStream::connect(address).unwrap();
            client.write_all(if scheme == "ws" { UPGRADE.as_bytes() } else { b"" }).unwrap();
            client
        };
        (begun, (0..count).map(connect).collect::<Vec<_>>())
    });
    let (mut opened, mut longest, mut next) = (Vec::new(), Duration::ZERO, Instant::now());
    while opened.len() < count {
        let begun = Instant::now();
        let mut host = host_fn(|event, _| match event {
            Event::Session(SessionEvent::Opened { .. }) => {
                opened.push(Instant::now());
            }
            other => panic!("{other:?}"),
        });
        engine.turn(&mut host).polled().unwrap();
        longest = longest.max(begun.elapsed());
        next += Duration::from_secs(1) / 60;
        thread::sleep(next.saturating_duration_since(Instant::now()));
    }
    let (begun, _clients) = crowd.join().unwrap();
    let waits: Vec<f64> = opened.iter().map(|at| (*at - begun).as_secs_f64() * 1e3).collect();
    [median(&waits), waits.iter().copied().fold(0.0, f64::max), longest.as_secs_f64() * 1e3]
}
