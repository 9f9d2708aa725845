//! Connections that carry nothing but handshakes and probes.

use std::hint::black_box;
use std::time::{Duration, Instant};

use wakeful::{CHECK_INTERVAL, Client, Event, Metrics, SessionDialler, SessionEvent, Snapshot, host_fn};
use wakeful_benchkit::engine::{PATIENCE, await_events, channel, engine, engine_of, listen, rid, step};
use wakeful_benchkit::options::{full_or, rounds};
use wakeful_benchkit::process::Child;
use wakeful_benchkit::session;
use wakeful_benchkit::system::{processor_time, resident_kib};
use wakeful_benchkit::table::median;

/// Returns a row of the table `idle`. Clients share one ROUTER, and each server has a socket of its own.
pub fn rest(count: usize, kind: &str) -> [f64; 5] {
    let mut engine = if kind.starts_with("sessions") { engine() } else { engine_of(kind) };
    let empty = resident_kib("self");
    let _crowd = if kind.starts_with("servers") {
        let mut crowd = Child::start(&["servers", &count.to_string(), ""]);
        let endpoints = (0..count).map(|_| crowd.line("listening").parse().unwrap());
        engine.connect(endpoints.fold(Client::new(channel(), rid("host")), Client::server)).unwrap();
        crowd
    } else if kind.starts_with("sessions") {
        let scheme = if kind.ends_with("WebSocket") { "ws" } else { "tcp" };
        Child::start(&["sessions", &count.to_string(), &session::listen(&mut engine, scheme)])
    } else {
        Child::start(&["clients", &count.to_string(), &listen(&mut engine)])
    };
    await_events(&mut engine, count, |event| {
        matches!(event, Event::Ready { .. } | Event::Session(SessionEvent::Opened { .. }))
    });

    let mut host =
        host_fn(|event, _| assert!(!matches!(event, Event::Lost { .. } | Event::Session(_)), "{event:?}"));
    let percent = percent_of_a_core(|left| _ = step(&mut engine, left, host));
    let memory = resident_kib("self").saturating_sub(empty) as f64 / count as f64;

    // The time of these turns stands still, so that nothing becomes due.
    let now = Instant::now();
    let turn = seconds(full_or(50_000, 10), || _ = black_box(engine.turn_at(now, &mut host)));
    let (mut snapshot, mut metrics) = (Snapshot::default(), Metrics::default());
    let snapshot = seconds(10, || engine.snapshot_into(black_box(&mut snapshot)));
    let metrics = seconds(10, || engine.metrics_into(black_box(&mut metrics)));
    [turn * 1e9, percent, memory, snapshot * 1e6, metrics * 1e6]
}

/// Repeats a step, which gets the time that is left, for one interval of probes. Returns the processor time of the process.
pub fn percent_of_a_core(mut step: impl FnMut(Duration)) -> f64 {
    let (begin, ran) = (Instant::now(), processor_time());
    while let Some(left) = full_or(CHECK_INTERVAL, Duration::from_millis(10)).checked_sub(begin.elapsed()) {
        step(left);
    }
    100.0 * (processor_time() - ran).div_duration_f64(begin.elapsed())
}

/// Returns the time of one call, in the median round.
fn seconds(calls: u32, mut call: impl FnMut()) -> f64 {
    let round = |_| {
        let begin = Instant::now();
        (0..calls).for_each(|_| call());
        begin.elapsed().as_secs_f64() / f64::from(calls)
    };
    median(&(0..rounds(9)).map(round).collect::<Vec<_>>())
}

/// Opens so many sessions, which only answer the listener's pings.
pub fn dial_sessions(count: usize, endpoint: &str) -> ! {
    const HOUR: Duration = Duration::from_secs(3_600);
    let mut engine = engine();
    for number in 0..count {
        let dialler =
            SessionDialler::new(format!("player-{number}").parse().unwrap(), endpoint.parse().unwrap());
        engine.dial_session(dialler.heartbeat(HOUR, 2 * HOUR)).unwrap();
        session::await_opened(&mut engine, 1);
    }
    loop {
        step(&mut engine, PATIENCE, |_, _| {});
    }
}
