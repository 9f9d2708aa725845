//! How many requests are answered in time when a server hangs, or gets more than it can handle?

use std::collections::HashMap;
use std::thread;
use std::time::{Duration, Instant};

use wakeful::{
    Balancing, Client, Completion, DeclineReason, Engine, Event, Packet, Server, SessionDialler,
    SessionEvent, SessionId, SessionListener, SessionOutcome,
};
use wakeful_benchkit::engine::{PATIENCE, any_port, await_ready, channel, engine, offer, rid, step};
use wakeful_benchkit::job::announce;
use wakeful_benchkit::options::{full_or, rounds};
use wakeful_benchkit::process::{Child, end_with_parent};
use wakeful_benchkit::system::spin;
use wakeful_benchkit::table::{figure, row, table, whole};

/// The time that a handler needs for a request, and how many that makes in a second.
const COST: Duration = Duration::from_millis(1);
const CAPACITY: u32 = 1_000;
/// The usual time-out of a request under overload.
const TIMEOUT: Duration = Duration::from_millis(200);
const SESSIONS: usize = 100;
/// The setting of a server that sheds no load.
const UNPROTECTED: &str = "unprotected";

/// The size and the time-out of each request.
#[derive(Clone, Copy)]
struct Requests {
    bytes: usize,
    timeout: Duration,
}

const USUAL: Requests = Requests { bytes: 64, timeout: TIMEOUT };

/// Plays a server or a gateway, if that is the role. Any message makes a server hang.
pub fn play(role: &[&str]) {
    if let &["gateway", back_end] = role {
        forward(back_end);
    }
    let &["trouble", setting] = role else { return };
    end_with_parent();
    let server = Server::new(channel(), rid(&std::process::id().to_string()), any_port());
    let server = if setting == UNPROTECTED { server.shed_load(false) } else { server };
    let mut engine = engine();
    announce([engine.serve(server).unwrap().to_string()]);
    loop {
        step(&mut engine, PATIENCE, |event, outbox| match event {
            Event::Message { .. } => thread::sleep(PATIENCE),
            Event::Request { token, .. } => {
                spin(COST);
                // The client counts a reply that fails as unanswered.
                let _ = outbox.reply(token, &[&[7; 64]]);
            }
            _ => {}
        });
    }
}

/// Forwards the requests of sessions.
fn forward(back_end: &str) {
    end_with_parent();
    let (mut engine, channel, mut open) = (engine(), channel(), HashMap::new());
    engine.connect(Client::new(channel.clone(), rid("gateway")).server(back_end.parse().unwrap())).unwrap();
    await_ready(&mut engine, 1);
    announce([engine
        .listen_sessions(SessionListener::new(channel.clone(), any_port()))
        .unwrap()
        .to_string()]);
    loop {
        step(&mut engine, PATIENCE, |event, outbox| match event {
            Event::Session(SessionEvent::Request { packet, token, .. }) => {
                match outbox.request(&channel, &[packet.payload()], TIMEOUT) {
                    Ok(request) => drop(open.insert(request, token.claim())),
                    Err(_) => drop(outbox.decline(token, DeclineReason::CapacityExceeded)),
                }
            }
            // The client has given up a request that has timed out here.
            Event::Completed { request, outcome } => match (open.remove(&request), outcome) {
                (Some(token), Completion::Reply(_)) => drop(outbox.reply(token, &[&[7; 64]])),
                (Some(token), Completion::Declined(reason)) => drop(outbox.decline(token, reason)),
                (Some(token), _) => drop(outbox.forget(token)),
                (None, _) => {}
            },
            _ => {}
        });
    }
}

pub fn print() {
    table("hung", &["one of three servers hangs", "requests", "failed", "% failed"], || {
        let ways = [
            ("round robin, the default", Balancing::RoundRobin),
            ("`FewestPending`", Balancing::FewestPending),
        ];
        for (label, run) in ways.map(|(label, balancing)| (label, thread::spawn(move || hang(balancing)))) {
            let Tally { due, answered, .. } = run.join().unwrap();
            let failed = due - answered;
            row(label, [whole(due), whole(failed), figure(100.0 * f64::from(failed) / f64::from(due))]);
        }
    });
    let head = [
        "requests at twice the capacity",
        "answered in time",
        "declined",
        "timed out",
        "refused with `WouldBlock`",
        "answered ÷ capacity",
    ];
    table("overload", &head, || {
        let (large, patient) = (Requests { bytes: 4_096, ..USUAL }, Duration::from_secs(10));
        for (label, setting, requests) in [
            ("64 B, 200 ms", "", USUAL),
            ("4 KiB, 200 ms", "", large),
            ("256 B, 10 s", "", Requests { bytes: 256, timeout: patient }),
            ("4 KiB, 10 s", "", Requests { timeout: patient, ..large }),
            ("64 B, 200 ms, without `shed_load`", UNPROTECTED, USUAL),
        ] {
            print_median(label, || {
                overload(&mut connect(1, setting, Balancing::RoundRobin).0, &[], requests)
            });
        }
        print_median("64 B, 200 ms, through a gateway", || {
            let mut server = Child::start(&["trouble", ""]);
            let mut gateway = Child::start(&["gateway", &server.line("listening")]);
            let (mut engine, sessions) = dial(&gateway.line("listening"));
            overload(&mut engine, &sessions, USUAL)
        });
        print_median("no overload: one burst that takes 70 % of its time-out of 2 s", || {
            let requests = Requests { timeout: Duration::from_secs(2), ..USUAL };
            ask(
                &mut connect(1, "", Balancing::RoundRobin).0,
                &[],
                full_or(2 * CAPACITY * 7 / 10, 20),
                u32::MAX,
                requests,
            )
        });
    });
}

/// Prints the round whose answers are the median part of the capacity.
fn print_median(label: &str, round: impl Fn() -> Tally) {
    let share = |tally: &Tally| f64::from(tally.answered) / tally.time.div_duration_f64(COST);
    let mut tallies: Vec<_> = (0..rounds(5)).map(|_| round()).collect();
    tallies.sort_by(|one, other| share(one).total_cmp(&share(other)));
    let tally = &tallies[tallies.len() / 2];
    let counts = [tally.answered, tally.declined, tally.unanswered, tally.refused].map(whole);
    row(label, counts.into_iter().chain([figure(share(tally))]));
}

/// Offers twice the capacity for 5 s, or for three time-outs if that is longer.
fn overload(engine: &mut Engine, sessions: &[SessionId], requests: Requests) -> Tally {
    let seconds = u32::try_from((3 * requests.timeout).as_secs()).unwrap().max(5);
    ask(engine, sessions, full_or(2 * CAPACITY * seconds, 20), 2 * CAPACITY, requests)
}

fn dial(gateway: &str) -> (Engine, Vec<SessionId>) {
    let (mut engine, mut sessions, begin) = (engine(), Vec::new(), Instant::now());
    for number in 0..SESSIONS {
        engine
            .dial_session(SessionDialler::new(number.to_string().parse().unwrap(), gateway.parse().unwrap()))
            .unwrap();
    }
    while sessions.len() < SESSIONS {
        step(&mut engine, COST, |event, _| {
            if let Event::Session(SessionEvent::Opened { session, .. }) = event {
                sessions.push(session.id());
            }
        });
        assert!(begin.elapsed() < PATIENCE, "some sessions did not open");
    }
    (engine, sessions)
}

fn hang(balancing: Balancing) -> Tally {
    let (mut engine, _servers) = connect(3, "", balancing);
    engine.send(&channel(), &[b"hang"]).unwrap();
    ask(
        &mut engine,
        &[],
        full_or(1_500, 6),
        100,
        Requests { timeout: Duration::from_millis(full_or(1_000, 50)), ..USUAL },
    )
}

fn connect(count: usize, setting: &str, balancing: Balancing) -> (Engine, Vec<Child>) {
    let mut servers: Vec<_> = (0..count).map(|_| Child::start(&["trouble", setting])).collect();
    let endpoints = servers.iter_mut().map(|server| server.line("listening").parse().unwrap());
    let (mut engine, client) = (engine(), Client::new(channel(), rid("client")).balancing(balancing));
    engine.connect(endpoints.fold(client, Client::server)).unwrap();
    await_ready(&mut engine, count);
    (engine, servers)
}

#[derive(Default)]
struct Tally {
    due: u32,
    refused: u32,
    answered: u32,
    declined: u32,
    unanswered: u32,
    /// From the first request to the end of the last.
    time: Duration,
}

/// Makes `rate` requests a second, whatever becomes of them, and waits until all have ended. They go through the `sessions` in turn, if there are any.
fn ask(engine: &mut Engine, sessions: &[SessionId], count: u32, rate: u32, requests: Requests) -> Tally {
    let (payload, timeout) = (vec![7; requests.bytes], requests.timeout);
    let (begin, channel, mut tally) = (Instant::now(), channel(), Tally::default());
    while tally.refused + tally.answered + tally.declined + tally.unanswered < count {
        while tally.due < count && begin.elapsed() >= Duration::from_secs(tally.due.into()) / rate {
            tally.due += 1;
            let ask = || match sessions.get(tally.due as usize % SESSIONS) {
                Some(session) => engine.session_request(*session, Packet::new("ask", &payload), timeout),
                None => engine.request(&channel, &[&payload], timeout),
            };
            tally.refused += u32::from(offer(1, ask) == 0);
        }
        step(engine, Duration::from_millis(1), |event, _| match event {
            Event::Completed { outcome: Completion::Reply(_), .. } => tally.answered += 1,
            Event::Completed { outcome: Completion::Declined(_), .. } => tally.declined += 1,
            Event::Completed { .. } => tally.unanswered += 1,
            Event::Session(SessionEvent::Completed { outcome, .. }) => match outcome {
                SessionOutcome::Response(_) => tally.answered += 1,
                SessionOutcome::Error(_) => tally.declined += 1,
                _ => tally.unanswered += 1,
            },
            _ => {}
        });
        assert!(begin.elapsed() < PATIENCE, "some requests did not end");
    }
    Tally { time: begin.elapsed(), ..tally }
}
