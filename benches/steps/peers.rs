//! The peers of the host: an engine for each on the direct transport, all on one thread of another process.

use std::cell::{Cell, RefCell};
use std::os::fd::AsRawFd;
use std::sync::mpsc::TryRecvError;
use std::time::{Duration, Instant};

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use wakeful::{
    Client, Engine, EngineBuilder, Event, Server, SessionDialler, SessionEvent, Subscriber, Tls, host_fn,
};
use wakeful_benchkit::engine::{any_port, channel, rid};
use wakeful_benchkit::options::full_or;
use wakeful_benchkit::process::{commands, say};

/// How often the peers look at their due times and at the commands.
const TICK: Duration = Duration::from_millis(5);

/// How many clients or sessions connect at a time under TLS. Within its budget, a slow host completes only about 200
/// handshakes a second, so the last of 5,000 would time out and dial again.
const TLS_HANDSHAKES_MAX: usize = 500;

pub fn large_bytes() -> usize {
    full_or(64 << 20, 1 << 20)
}

pub fn play(role: &[&str]) {
    let [role, count, endpoint, pems] = *role else { unreachable!() };
    let tls = pems.replace('~', "\n").split_once('#').map(|(authority, own)| {
        let (chain, key) = own.split_once('#').unwrap();
        Tls::new().authorities(authority).unwrap().certificate(chain, key).unwrap()
    });
    let endpoints = RefCell::new(Vec::new());
    let mut unstarted = (0..count.parse::<usize>().unwrap()).map(|number| {
        let builder = EngineBuilder::new();
        let mut engine = tls.iter().cloned().fold(builder, EngineBuilder::tls).build().unwrap();
        let name = format!("peer-{number}");
        match role {
            "servers" => {
                let bound = engine.serve(Server::new(channel(), rid(&name), any_port())).unwrap();
                endpoints.borrow_mut().push(bound.to_string());
            }
            "subscribers" => {
                let subscriber = Subscriber::new(channel()).publisher(endpoint.parse().unwrap());
                engine.subscribe(subscriber.filter(b"")).unwrap();
            }
            "sessions" => {
                let dialler = SessionDialler::new(channel(), endpoint.parse().unwrap());
                // They only answer the host's pings.
                let dialler = dialler.heartbeat(Duration::from_secs(3_600), Duration::from_secs(7_200));
                engine.dial_session(tls.iter().cloned().fold(dialler, SessionDialler::tls)).unwrap();
            }
            _ => {
                let client = Client::new(channel(), rid(&name)).server(endpoint.parse().unwrap());
                engine.connect(client.queue_bytes_max(1 << 20)).unwrap();
            }
        }
        engine
    });
    let is_paced = tls.is_some() && matches!(role, "clients" | "sessions");
    let engines = unstarted.by_ref().take(if is_paced { TLS_HANDSHAKES_MAX } else { usize::MAX }).collect();
    let payload = match role {
        "large" => vec![7; large_bytes()],
        _ => vec![7; role.strip_prefix("flooders:").map_or(0, |bytes| bytes.parse().unwrap())],
    };
    run(engines, unstarted, &endpoints.take().join(" "), &payload);
}

/// Turns each engine when it needs that. With a payload, each sends it as often as it can. A command is the number of
/// further events after which the process says so. For each engine that has connected, one of `unstarted` starts.
fn run(
    mut engines: Vec<Engine>,
    mut unstarted: impl Iterator<Item = Engine>,
    endpoints: &str,
    payload: &[u8],
) {
    let (commands, channel, mut poll) = (commands(), channel(), Poll::new().unwrap());
    let (mut events, mut awaited) = (Events::with_capacity(1_024), None);
    let newly_connected = Cell::new(0);
    let turn = |engine: &mut Engine, awaited: &mut Option<usize>| {
        let mut host = host_fn(|event, _| match event {
            // A request waits until this process is killed.
            Event::Request { token, .. } => {
                _ = token.claim();
                *awaited = awaited.map(|left| left.saturating_sub(1));
            }
            Event::Published { .. } | Event::Session(SessionEvent::Message { .. }) => {
                *awaited = awaited.map(|left| left.saturating_sub(1));
            }
            Event::Ready { .. } | Event::Session(SessionEvent::Opened { .. }) => {
                newly_connected.set(newly_connected.get() + 1);
            }
            _ => {}
        });
        engine.turn(&mut host).polled().unwrap();
        if !payload.is_empty() {
            let mut outbox = engine.outbox();
            (0..256).find(|_| outbox.send(&channel, &[payload]).is_err());
        }
        engine.next_due().map(|due| due.at)
    };
    let mut due = Vec::new();
    for (number, engine) in engines.iter_mut().enumerate() {
        watch(&poll, engine, number);
        due.push(turn(engine, &mut awaited));
    }
    say(&format!("started {endpoints}"));
    let mut tick = Instant::now();
    loop {
        // A stop by a signal interrupts it.
        let _ = poll.poll(&mut events, Some(if payload.is_empty() { TICK } else { Duration::ZERO }));
        for Token(number) in events.iter().map(mio::event::Event::token) {
            due[number] = turn(&mut engines[number], &mut awaited);
        }
        for mut engine in unstarted.by_ref().take(newly_connected.take()) {
            watch(&poll, &engine, engines.len());
            due.push(turn(&mut engine, &mut awaited));
            engines.push(engine);
        }
        let now = Instant::now();
        if now >= tick || !payload.is_empty() {
            tick = now + TICK;
            for (engine, due) in engines.iter_mut().zip(&mut due) {
                if !payload.is_empty() || due.is_some_and(|at| at <= now) {
                    *due = turn(engine, &mut awaited);
                }
            }
        }
        match commands.try_recv() {
            Ok(count) => {
                awaited = Some(count.parse().unwrap());
                say("counting");
            }
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => std::process::exit(0),
        }
        if awaited.take_if(|left| *left == 0).is_some() {
            say("seen");
        }
    }
}

fn watch(poll: &Poll, engine: &Engine, number: usize) {
    poll.registry().register(&mut SourceFd(&engine.as_raw_fd()), Token(number), Interest::READABLE).unwrap();
}
