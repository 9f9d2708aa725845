//! More connections than file descriptors, which any client can cause (zeromq/pyzmq#1642).
//!
//! The host gets one event when the descriptors run out and one when they are free again. A failed accept
//! costs the host nothing. Connected peers notice nothing.

use std::io::{Read, stdin};
use std::net::TcpListener;
use std::thread;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use wakeful::{Client, Endpoint, Event, LastFailure, Outbox, Server};
use wakeful_testkit::raw::{ACK, ADMIT, HELLO, Raw, head, probe};
use wakeful_testkit::{Config, Node, channel, ms, rid, transport, until_ready, wait_until, zmtp};

use crate::child;

const LIMIT: u64 = 64;
const STRANGERS: usize = 120;
/// How long the foreign connections stay open. The host's share of a processor is measured meanwhile.
const SPAN: Duration = Duration::from_secs(1);

#[test]
fn running_out_of_file_descriptors_causes_only_two_events_and_two_log_lines() {
    let mut scene = child::start(&["serve", &LIMIT.to_string()]);
    let endpoint: Endpoint = scene.said("listening").parse().unwrap();
    let mut peer = Raw::client("peer", &endpoint);
    shake_hands(&mut peer);

    let strangers: Vec<_> = (0..STRANGERS).map(|_| zmtp::connect(&endpoint)).collect();
    assert_eq!(scene.said("exhausted"), "degraded: no file descriptors");
    let mut newcomer = Node::client("newcomer", &endpoint);
    thread::sleep(SPAN);
    for _ in 0..20 {
        let _ = newcomer.turn();
        round_trips(&mut peer, 1);
    }
    assert_eq!(newcomer.ready_peers(), 0, "the client got a descriptor, but none should be left");

    drop(strangers);
    until_ready(&mut [&mut newcomer], 1);
    let busy: f64 = scene.said("free").parse().unwrap();
    assert!(busy < 0.1, "the host's thread was busy for {busy} of the time");
    round_trips(&mut peer, 5);
    scene.stdin = None;
    assert_eq!(scene.said("events"), "1 1");
    assert_eq!(scene.said("logged"), "2");
    let longest: f64 = scene.said("longest turn in ms").parse().unwrap();
    assert!(longest < 50.0, "a turn computed for {longest} ms");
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
    for step in 0..100 {
        let _ =
            engine.turn_at(begin + ms(20) * step, &mut |event: Event<'_>, _: &mut Outbox<'_>| match event {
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
    let input = thread::spawn(|| stdin().read(&mut [0]));
    let (mut exhausted, mut free, mut longest, mut since) = (0, 0, Duration::ZERO, None::<Duration>);
    while !input.is_finished() {
        engine.wait(Some(ms(50))).unwrap();
        let turn = cpu();
        let _ = engine.turn(&mut |event: Event<'_>, _: &mut Outbox<'_>| match event {
            Event::DescriptorsExhausted => exhausted += 1,
            Event::DescriptorsFree { lasted } => {
                free += 1;
                println!("free: {}", (cpu() - since.unwrap()).div_duration_f64(lasted));
            }
            _ => {}
        });
        longest = longest.max(cpu() - turn);
        if exhausted == 1 && since.is_none() {
            println!("exhausted: {}", engine.snapshot().topologies[0].state);
            since = Some(cpu());
        }
    }
    println!("events: {exhausted} {free}");
    // libzmq cannot tell the strangers that hang up from plain sockets of another type.
    let of_strangers = usize::from(engine.transport() == wakeful::Transport::Libzmq);
    assert_eq!(child::logged("wakeful::plain"), of_strangers);
    println!("logged: {}", child::logged("wakeful") - of_strangers);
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

/// Sends probes one after another, and waits for the ACK of each.
pub fn round_trips(raw: &mut Raw, count: u64) {
    for id in 1..=count {
        raw.send(&probe(id), &[]);
        wait(raw, ACK);
    }
}

fn wait(raw: &mut Raw, command: u8) {
    wait_until("the answer", || {
        raw.poll();
        for id in raw.probes() {
            raw.send(&wakeful_testkit::raw::ack(id), &[]);
        }
        raw.seen.iter().position(|seen| seen.command() == command).map(|at| raw.seen.remove(at)).is_some()
    });
}
