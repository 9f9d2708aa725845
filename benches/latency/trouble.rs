//! How many requests are answered in time when a server hangs, or gets more than it can handle?

use std::thread;
use std::time::{Duration, Instant};

use wakeful::{Balancing, Client, Completion, Engine, Event, Server};
use wakeful_benchkit::engine::{PATIENCE, any_port, await_ready, channel, engine, offer, rid, step};
use wakeful_benchkit::job::announce;
use wakeful_benchkit::options::full_or;
use wakeful_benchkit::process::{Child, end_with_parent};
use wakeful_benchkit::system::spin;
use wakeful_benchkit::table::{figure, row, table, whole};

/// The time that a handler needs for a request, and how many that makes in a second.
const COST: Duration = Duration::from_millis(1);
const CAPACITY: u32 = 1_000;

/// Plays a server, if that is the role. Any message makes it hang.
pub fn play(role: &[&str]) {
    let &["trouble", setting] = role else { return };
    end_with_parent();
    let server = Server::new(channel(), rid(&std::process::id().to_string()), any_port());
    let server = match setting {
        "skip" => server.skip_expired_requests(),
        "both" => server.skip_expired_requests().request_wait_max(Duration::from_millis(50)),
        _ => server,
    };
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

pub fn print() {
    table("hung", &["one of three servers hangs", "requests", "failed", "% failed"], || {
        let ways = [("default", Balancing::RoundRobin), ("`FewestPending`", Balancing::FewestPending)];
        for (label, run) in ways.map(|(label, balancing)| (label, thread::spawn(move || hang(balancing)))) {
            let Tally { due, answered, .. } = run.join().unwrap();
            let failed = due - answered;
            row(label, [whole(due), whole(failed), figure(100.0 * f64::from(failed) / f64::from(due))]);
        }
    });
    let head = [
        "twice the capacity",
        "answered in time",
        "declined",
        "timed out",
        "`WouldBlock`",
        "answered / capacity",
    ];
    table("overload", &head, || {
        for (setting, label) in [
            ("", "default"),
            ("skip", "`skip_expired_requests`"),
            ("both", "and `request_wait_max` of 50 ms"),
        ] {
            let (mut engine, _server) = connect(1, setting, Balancing::RoundRobin);
            let begin = Instant::now();
            let tally = ask(&mut engine, full_or(10_000, 20), 2 * CAPACITY, Duration::from_millis(200));
            let share = f64::from(tally.answered) / begin.elapsed().div_duration_f64(COST);
            let counts = [tally.answered, tally.declined, tally.unanswered, tally.refused].map(whole);
            row(label, counts.into_iter().chain([figure(share)]));
        }
    });
}

fn hang(balancing: Balancing) -> Tally {
    let (mut engine, _servers) = connect(3, "", balancing);
    engine.send(&channel(), &[b"hang"]).unwrap();
    ask(&mut engine, full_or(1_500, 6), 100, Duration::from_millis(full_or(1_000, 50)))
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
}

/// Makes `rate` requests a second, whatever becomes of them, and waits until all have ended.
fn ask(engine: &mut Engine, count: u32, rate: u32, timeout: Duration) -> Tally {
    let (begin, channel, mut tally) = (Instant::now(), channel(), Tally::default());
    while tally.refused + tally.answered + tally.declined + tally.unanswered < count {
        while tally.due < count && begin.elapsed() >= Duration::from_secs(tally.due.into()) / rate {
            tally.due += 1;
            tally.refused += u32::from(offer(1, || engine.request(&channel, &[&[7; 64]], timeout)) == 0);
        }
        step(engine, Duration::from_millis(1), |event, _| match event {
            Event::Completed { outcome: Completion::Reply(_), .. } => tally.answered += 1,
            Event::Completed { outcome: Completion::Declined(_), .. } => tally.declined += 1,
            Event::Completed { .. } => tally.unanswered += 1,
            _ => {}
        });
        assert!(begin.elapsed() < PATIENCE, "some requests did not end");
    }
    tally
}
