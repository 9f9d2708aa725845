//! A crowd shakes hands at once, while a ready peer sends a request every millisecond. The parent is the server.

use std::time::{Duration, Instant};

use wakeful::{Completion, Event, SessionListener, host_fn};
use wakeful_benchkit::engine::{self, PATIENCE, await_ready, channel, step};
use wakeful_benchkit::options::{full_or, rounds};
use wakeful_benchkit::process::{Child, commands, say, say_numbers};
use wakeful_benchkit::system::{allow_many_descriptors, give_way};
use wakeful_benchkit::table::{figure, median, percentile, row, table, whole};
use wakeful_testkit::tls::{USUAL, anonymous_dialler};

use super::{Secured, connect, split, with_authority};

fn clients() -> usize {
    full_or(1_000, 20)
}

pub fn play(role: &[&str]) {
    match role {
        ["crowd", word] => shake_hands(word),
        ["ready", word] => ask(word),
        _ => {}
    }
}

/// Sends every first flight before the server begins to turn, and then completes the handshakes.
fn shake_hands(word: &str) {
    give_way();
    let (commands, (endpoint, authority)) = (commands(), split(word));
    let config = anonymous_dialler(&authority);
    let mut all: Vec<_> = (0..clients()).map(|_| connect(endpoint, &config)).collect();
    for (connection, socket) in &mut all {
        connection.write_tls(socket).unwrap();
    }
    say("waiting");
    for (connection, socket) in &mut all {
        connection.complete_io(socket).unwrap();
    }
    say("done");
    commands.iter().for_each(drop);
}

/// Times round trips from the first reply after a command on, until the next command.
fn ask(word: &str) {
    let (commands, mut engine, mut times) = (commands(), Secured(None).dial(word), Vec::new());
    let _ = commands.recv();
    while times.len() < 2 || commands.try_recv().is_err() {
        let (begin, mut is_answered) = (Instant::now(), false);
        engine.request(&channel(), &[b"?"], PATIENCE).unwrap();
        while !is_answered {
            step(&mut engine, PATIENCE, |event, _| {
                is_answered |= matches!(event, Event::Completed { outcome: Completion::Reply(_), .. });
            });
        }
        times.push(begin.elapsed().as_secs_f64() * 1e3);
        // Without a pause, this peer and the server would leave the crowd no processor.
        std::thread::sleep(Duration::from_millis(1));
    }
    say_numbers("times", &[50, 100].map(|percent| percentile(&times[1..], percent)));
    say("done");
    commands.iter().for_each(drop);
}

/// Returns the time for all, the longest turn, and the median and the longest round trip, in milliseconds.
fn measure(is_for_sessions: bool) -> [f64; 4] {
    let mut engine = Secured(None).engine(USUAL.1.shown());
    let server = engine::listen(&mut engine);
    let listener = SessionListener::new(channel(), "tls://127.0.0.1:0".parse().unwrap()).tls(USUAL.1.shown());
    let sessions = engine.listen_sessions(listener).unwrap().to_string();
    let mut ready = Child::start(&["ready", &with_authority(&server)]);
    await_ready(&mut engine, 1);
    let mut crowd =
        Child::start(&["crowd", &with_authority(if is_for_sessions { &sessions } else { &server })]);
    crowd.line("waiting");
    let mut echo = host_fn(|event, outbox| {
        if let Event::Request { token, .. } = event {
            outbox.reply(token, &[b"!"]).unwrap();
        }
    });
    let (begin, mut longest) = (Instant::now(), Duration::ZERO);
    let mut turn_until_done = |child: &mut Child| {
        while child.named("done").is_empty() {
            assert!(begin.elapsed() < PATIENCE, "the crowd is not done in time");
            engine.wait(Some(Duration::from_millis(1))).unwrap();
            let turn = Instant::now();
            let _ = engine.turn(&mut echo);
            longest = longest.max(turn.elapsed());
        }
    };
    ready.say("begin");
    turn_until_done(&mut crowd);
    let all = begin.elapsed();
    ready.say("end");
    turn_until_done(&mut ready);
    let trips: Vec<f64> = ready.named("times")[0].0.split(' ').map(|time| time.parse().unwrap()).collect();
    assert_eq!(engine.snapshot().counters.tls_failures, 0);
    [all.as_secs_f64() * 1e3, longest.as_secs_f64() * 1e3, trips[0], trips[1]]
}

pub fn print() {
    allow_many_descriptors();
    let unit = format!("{} handshakes at once", whole(clients()));
    let head = [&unit, "all done, ms", "longest turn, ms", "round trip p50, ms", "longest round trip, ms"];
    table("tls-crowd", &head, || {
        for (label, is_for_sessions) in [("server", false), ("session listener", true)] {
            let runs: Vec<_> = (0..rounds(5)).map(|_| measure(is_for_sessions)).collect();
            let column = |at: usize| figure(median(&runs.iter().map(|run| run[at]).collect::<Vec<_>>()));
            row(label, (0..4).map(column));
        }
    });
}
