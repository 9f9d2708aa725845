//! What does a flood cost a quiet peer, and does the host get its loop back in time?
#![expect(
    clippy::disallowed_methods,
    clippy::cast_precision_loss,
    reason = "a bench measures time and divides it"
)]

use std::time::{Duration, Instant};

use wakeful::{Event, Publisher, Subscriber};
use wakeful_benchkit::contest::Show::{P99, Rate};
use wakeful_benchkit::contest::{Column, Contest, Row};
use wakeful_benchkit::engine::{PATIENCE, Wakeful, any_port, await_events, channel, engine, step};
use wakeful_benchkit::job::{Job, Traffic, announce};
use wakeful_benchkit::options::full_or;
use wakeful_benchkit::process::{Child, end_with_parent, play_role};
use wakeful_benchkit::raw::Raw;
use wakeful_benchkit::system::{allow_many_descriptors, spin};
use wakeful_benchkit::table::{figure, percentile, row, table};

const fn flood(sockets: usize, bytes: usize, micros: u64) -> Job {
    Job {
        cost: Duration::from_micros(micros),
        millis: 600,
        ..Job::new(Traffic::Flood { flooders: 3, sockets }, bytes)
    }
}

const QUIET: Contest = Contest {
    name: "flood",
    unit: "three flooders",
    rounds: 3,
    columns: &[
        Column("wakeful", "wakeful", &[&Wakeful::ClientServer]),
        Column("zmq", "raw zmq", &[&Raw::Plain]),
    ],
    rows: &[
        Row("small", "64 B, empty handler: quiet p99, µs", flood(1, 64, 0), P99),
        Row("small", "the same: thousand records a second", flood(1, 64, 0), Rate),
        Row("large", "64 KiB, empty handler: quiet p99, µs", flood(1, 64 << 10, 0), P99),
        Row("slow", "64 B, 100 µs handler: quiet p99, µs", flood(1, 64, 100), P99),
        Row("apart", "the same, quiet peer on its own socket", flood(2, 64, 100), P99),
    ],
};

fn main() {
    allow_many_descriptors();
    play_role(|role| match role {
        ["publishers"] => publish(),
        _ => QUIET.play(role),
    });
    QUIET.print();
    table(
        "turns",
        &["50 publishers flood", "turn p50, ms", "p99", "longest", "thousand records a second"],
        turns,
    );
}

fn publish() {
    end_with_parent();
    let channel = channel();
    let mut engines: Vec<_> = (0..full_or(50, 2)).map(|_| engine()).collect();
    let publisher = || Publisher::new(channel.clone(), any_port());
    announce(engines.iter_mut().map(|engine| engine.broadcast(publisher()).unwrap().to_string()));
    loop {
        for engine in &mut engines {
            step(engine, Duration::ZERO, |_, _| {});
            let mut outbox = engine.outbox();
            (0..256).for_each(|_| outbox.publish(&channel, b"topic", &[&[7; 64]]).unwrap());
        }
    }
}

fn turns() {
    let (mut publishers, mut engine) = (Child::start(&["publishers"]), engine());
    let endpoints: Vec<_> =
        publishers.line("listening").split(' ').map(|each| each.parse().unwrap()).collect();
    let count = endpoints.len();
    engine
        .subscribe(
            endpoints.into_iter().fold(Subscriber::new(channel()).filter(b"topic"), Subscriber::publisher),
        )
        .unwrap();
    await_events(&mut engine, count, |event| matches!(event, Event::PublisherReady { .. }));
    for micros in [1, 100, 2_000] {
        let (begin, mut records, mut turns) = (Instant::now(), 0_u64, Vec::new());
        while turns.is_empty() || begin.elapsed() < Duration::from_millis(full_or(2_000, 20)) {
            engine.wait(Some(PATIENCE)).unwrap();
            let turn = Instant::now();
            step(&mut engine, Duration::ZERO, |event, _| {
                assert!(!matches!(event, Event::PublisherLost { .. }), "{event:?}");
                spin(Duration::from_micros(micros));
                records += 1;
            });
            turns.push(turn.elapsed().as_secs_f64() * 1e3);
        }
        let rate = records as f64 / begin.elapsed().as_secs_f64() / 1e3;
        let [p50, p99, longest] = [50, 99, 100].map(|percent| percentile(&turns, percent));
        row(&format!("{micros} µs handler"), [p50, p99, longest, rate].map(figure));
    }
}
