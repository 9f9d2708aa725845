//! The memory that a server keeps after each of its clients has echoed one large record.

use std::thread;
use std::time::{Duration, Instant};

use wakeful::{Config, Engine, Event};
use wakeful_benchkit::engine::{builder, channel, dial, listen, step};
use wakeful_benchkit::options::full_or;
use wakeful_benchkit::process::Child;
use wakeful_benchkit::system::resident_kib;

const RECORD_BYTES: usize = 2 << 20;

/// Returns a row of the table `burst`.
pub fn serve(count: usize) -> [f64; 3] {
    let mut engine = builder(Config::default()).build().unwrap();
    let (endpoint, before) = (listen(&mut engine), resident_kib("self"));
    let _clients = Child::start(&["echoers", &count.to_string(), &endpoint]);
    let (mut done, mut peak) = (0, 0);
    while done < count {
        step(&mut engine, Duration::from_millis(10), |event, outbox| match event {
            Event::Request { token, parts, .. } => outbox.reply(token, &parts.slices()).unwrap(),
            Event::Message { .. } => done += 1,
            _ => {}
        });
        peak = peak.max(resident_kib("self"));
    }
    let begin = Instant::now();
    while let Some(left) = Duration::from_millis(full_or(3_000, 10)).checked_sub(begin.elapsed()) {
        step(&mut engine, left, |_, _| {});
    }
    [before, peak, resident_kib("self")].map(|kib| kib as f64 / 1024.0)
}

/// Lets `count` clients each make one request, and send a message when they have its reply.
pub fn echo(count: usize, endpoint: &str) {
    let client = |number| {
        let mut engine = builder(Config::default()).build().unwrap();
        dial(&mut engine, &format!("client-{number}"), endpoint);
        engine
    };
    let (channel, mut engines): (_, Vec<Engine>) = (channel(), (0..count).map(client).collect());
    let record = vec![7; RECORD_BYTES];
    loop {
        for engine in &mut engines {
            step(engine, Duration::ZERO, |event, outbox| match event {
                Event::Ready { .. } => drop(outbox.request(&channel, &[&record], Duration::MAX).unwrap()),
                Event::Completed { .. } => outbox.send(&channel, &[b"done"]).unwrap(),
                _ => {}
            });
        }
        thread::sleep(Duration::from_millis(1));
    }
}
