//! More connections than file descriptors, which any client can cause (zeromq/pyzmq#1642).
//!
//! The host gets one event when the descriptors run out and one when they are free again. A failed accept
//! costs the host nothing. Connected peers notice nothing.

use std::io::{Read, stdin};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use wakeful::{Client, Config, Endpoint, Event, LastFailure, Outbox, Server};
use wakeful_testkit::raw::{ACK, ADMIT, HELLO, Raw, head, probe};
use wakeful_testkit::{channel, ms, rid, s, transport};

use crate::child;

const LIMIT: u64 = 64;
const STRANGERS: usize = 120;
/// How long the foreign connections stay open.
const SPAN: Duration = Duration::from_secs(4);

#[test]
#[ignore = "takes long in real time"]
fn case_61_running_out_of_file_descriptors_causes_only_two_events_and_two_log_lines() {
    let mut scene = child::start(&["serve", &LIMIT.to_string()]);
    let endpoint: Endpoint = scene.said("listening").parse().unwrap();
    let mut peer = Raw::client("peer", &endpoint);
    shake_hands(&mut peer);
    let alone = round_trips(&mut peer, 200);

    let at = endpoint.to_string().replace("tcp://", "");
    let strangers: Vec<TcpStream> = (0..STRANGERS).map(|_| TcpStream::connect(&at).unwrap()).collect();
    scene.said("exhausted");
    assert_eq!(scene.said("stands"), "degraded: no file descriptors");
    let begin = Instant::now();
    let mut crowded = Vec::new();
    while begin.elapsed() < SPAN {
        crowded.extend(round_trips(&mut peer, 20));
        thread::sleep(ms(20));
    }
    let median = |trips: &mut Vec<Duration>| {
        trips.sort_unstable();
        trips[trips.len() / 2]
    };
    let (alone, crowded) = (median(&mut alone.clone()), median(&mut crowded));
    // ZeroMQ's I/O thread keeps one processor busy meanwhile. So the peers on the same machine get less
    // processor time.
    assert!(
        crowded < alone * 4 + ms(20),
        "round trips took {alone:?} before and {crowded:?} without free descriptors"
    );

    drop(strangers);
    let begin = Instant::now();
    let mut newcomer = Raw::client("newcomer", &endpoint);
    shake_hands(&mut newcomer);
    assert!(begin.elapsed() < s(2), "a new client was accepted after {:?}", begin.elapsed());
    scene.said("free");
    assert_eq!(round_trips(&mut peer, 5).len(), 5, "the first client stays connected");

    scene.stdin = None;
    assert_eq!(scene.said("events"), "1 1");
    assert_eq!(scene.said("logged"), "2");
    let busy: f64 = scene.said("busy").parse().unwrap();
    assert!(busy < 0.1, "the host's thread was busy for {busy} of the time");
    let longest: f64 = scene.said("longest turn in ms").parse().unwrap();
    assert!(longest < 50.0, "a turn took {longest} ms");
}

#[test]
fn sixty_endpoints_with_too_few_file_descriptors_fail_with_at_most_one_event_each() {
    // The listener never accepts and never answers. So each dial keeps its descriptors.
    let mute = TcpListener::bind("0.0.0.0:0").unwrap();
    let port = mute.local_addr().unwrap().port().to_string();
    let mut scene = child::start(&["dial", &LIMIT.to_string(), &port]);
    let attempts: u32 = scene.said("attempts").parse().unwrap();
    assert!(attempts > 150, "only {attempts} attempts failed");
    let failed: u32 = scene.said("failed").parse().unwrap();
    assert!(failed <= 60, "60 endpoints caused {failed} failure events");
    assert_eq!(scene.said("exhausted"), "1");
    assert_eq!(scene.said("last failure"), "noSocket");
    assert_eq!(scene.said("logged"), "1");
}

/// Runs a client of 60 servers that never answer, under this limit of file descriptors.
pub fn dial(limit: u64, port: u16) {
    let mut engine = transport::engine(Config { retry_wait_max: ms(200), ..Config::default() });
    // A dial of the direct transport takes one file descriptor, not seven.
    child::limit(if engine.transport() == wakeful::Transport::Direct { limit / 4 } else { limit });
    let client = Client::new(channel(), rid("client"));
    let client = (1..=60)
        .fold(client, |client, host| client.server(format!("tcp://127.0.0.{host}:{port}").parse().unwrap()));
    engine.connect(client).unwrap();
    let (mut failed, mut exhausted) = (0, 0);
    let begin = Instant::now();
    while begin.elapsed() < s(2) {
        engine.wait(Some(ms(20))).unwrap();
        let _ = engine.turn(&mut |event: Event<'_>, _: &mut Outbox<'_>| match event {
            Event::Failed { .. } => failed += 1,
            Event::DescriptorsExhausted => exhausted += 1,
            _ => {}
        });
    }
    let attempts: u32 = engine.snapshot().intents.iter().map(|intent| intent.attempts_failed).sum();
    println!("attempts: {attempts}");
    println!("failed: {failed}");
    println!("exhausted: {exhausted}");
    let failures = engine.snapshot().intents.iter().filter_map(|intent| intent.last_failure).next_back();
    if let Some(LastFailure::Failed(failure)) = failures {
        println!("last failure: {}", failure.name());
    }
    println!("logged: {}", child::logged("wakeful"));
}

/// Runs a server under this limit of file descriptors, until standard input closes.
pub fn serve(limit: u64) {
    child::limit(limit);
    let mut engine = transport::engine(Config::default());
    let bound =
        engine.serve(Server::new(channel(), rid("server"), "tcp://127.0.0.1:0".parse().unwrap())).unwrap();
    println!("listening: {}", Endpoint::try_from(&bound).unwrap());
    let is_over = Arc::new(AtomicBool::new(false));
    let over = is_over.clone();
    thread::spawn(move || {
        let _ = stdin().read(&mut [0]);
        over.store(true, Ordering::Relaxed);
    });
    let (mut exhausted, mut free, mut longest, mut is_told) = (0, 0, Duration::ZERO, false);
    let (begin, ran) = (Instant::now(), cpu());
    while !is_over.load(Ordering::Relaxed) {
        engine.wait(Some(ms(100))).unwrap();
        let turn = Instant::now();
        let _ = engine.turn(&mut |event: Event<'_>, _: &mut Outbox<'_>| match event {
            Event::DescriptorsExhausted => {
                exhausted += 1;
                println!("exhausted: now");
            }
            Event::DescriptorsFree { lasted } => {
                free += 1;
                println!("free: {lasted:?}");
            }
            _ => {}
        });
        longest = longest.max(turn.elapsed());
        if exhausted == 1 && !is_told {
            println!("stands: {}", engine.snapshot().topologies[0].state);
            is_told = true;
        }
    }
    println!("events: {exhausted} {free}");
    println!("logged: {}", child::logged("wakeful"));
    println!("busy: {}", (cpu() - ran).as_secs_f64() / begin.elapsed().as_secs_f64());
    println!("longest turn in ms: {}", longest.as_secs_f64() * 1e3);
}

/// Returns how long this thread has run on a processor.
fn cpu() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}

pub fn shake_hands(raw: &mut Raw) {
    raw.send(&head(HELLO, &raw.admission.bytes()), &[]);
    wait(raw, ADMIT);
    raw.send(&probe(7), &[]);
    wait(raw, ACK);
}

/// Sends probes one after another. Returns the time from each probe to its ACK.
pub fn round_trips(raw: &mut Raw, count: u64) -> Vec<Duration> {
    let trip = |id| {
        let begin = Instant::now();
        raw.send(&probe(id), &[]);
        wait(raw, ACK);
        begin.elapsed()
    };
    (1..=count).map(trip).collect()
}

fn wait(raw: &mut Raw, command: u8) {
    let begin = Instant::now();
    loop {
        raw.poll();
        let probes = raw.probes();
        for id in probes {
            raw.send(&wakeful_testkit::raw::ack(id), &[]);
        }
        if let Some(at) = raw.seen.iter().position(|seen| seen.command() == command) {
            raw.seen.remove(at);
            return;
        }
        assert!(begin.elapsed() < s(10), "command {command} did not arrive in 10 s");
        thread::yield_now();
    }
}
