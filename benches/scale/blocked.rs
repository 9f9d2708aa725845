//! The memory of a receiver whose senders are all blocked. It first keeps up, so that the windows grow, and then
//! pauses until nothing more arrives.

use std::thread;
use std::time::{Duration, Instant};

use wakeful::{Engine, EngineBuilder, Event, FlowStatus, Pressure, Transport};
use wakeful_benchkit::engine::{await_ready, channel, dial, listen, step, transport};
use wakeful_benchkit::options::full_or;
use wakeful_benchkit::process::Child;
use wakeful_benchkit::system::resident_kib;

/// Each sender is an engine, with its own threads and file descriptors.
const SENDERS_A_PROCESS: usize = 100;
/// What each lane may hold beside the budget.
const WINDOW_MIN: u64 = 64 << 10;

/// Returns a row of the table `blocked`.
pub fn receive(count: usize, budget_mib: u64, transport_name: &str) -> [f64; 4] {
    let builder = EngineBuilder::new().transport(transport(transport_name));
    let mut engine = builder.window_budget_bytes(budget_mib << 20).build().unwrap();
    // No record arrives until the memory of the idle connections is known.
    engine.set_pressure(Pressure::Paused);
    let (endpoint, each) = (listen(&mut engine), count.min(SENDERS_A_PROCESS));
    let _senders: Vec<_> =
        (0..count / each).map(|_| Child::start(&["senders", &each.to_string(), &endpoint])).collect();
    await_ready(&mut engine, count);
    let idle = (resident_kib("self") << 10).saturating_sub(sum(&engine, |flow| flow.unhandled));

    engine.set_pressure(Pressure::Running);
    run(&mut engine, full_or(3_000, 50));
    engine.set_pressure(Pressure::Paused);
    let mut unhandled = u64::MAX;
    while std::mem::replace(&mut unhandled, sum(&engine, |flow| flow.unhandled)) != unhandled {
        run(&mut engine, full_or(700, 30));
    }
    let ceiling = (budget_mib << 20) + count as u64 * WINDOW_MIN;
    assert!(unhandled <= ceiling, "{unhandled} bytes are held, and the ceiling is {ceiling}");
    let growth = (resident_kib("self") << 10).saturating_sub(idle);
    [ceiling, sum(&engine, |flow| flow.receive_window), unhandled, growth]
        .map(|bytes| bytes as f64 / f64::from(1 << 20))
}

fn sum(engine: &Engine, of: fn(FlowStatus) -> u64) -> u64 {
    engine.snapshot().connections.iter().map(|connection| of(connection.flow)).sum()
}

fn run(engine: &mut Engine, millis: u64) {
    let begin = Instant::now();
    while let Some(left) = Duration::from_millis(millis).checked_sub(begin.elapsed()) {
        step(engine, left, |event, _| assert!(!matches!(event, Event::Lost { .. }), "{event:?}"));
    }
}

/// Keeps the queues of `count` clients full of records of 1 KiB.
pub fn send(count: usize, endpoint: &str) {
    let client = |number| {
        // Short queues keep the memory of a thousand senders small.
        let builder = EngineBuilder::new().transport(Transport::Libzmq).deferred_flush(false);
        let mut engine = builder.queue_frames_max(16).build().unwrap();
        dial(&mut engine, &format!("sender-{}-{number}", std::process::id()), endpoint);
        engine
    };
    let (channel, mut engines): (_, Vec<Engine>) = (channel(), (0..count).map(client).collect());
    loop {
        for engine in &mut engines {
            step(engine, Duration::ZERO, |_, _| {});
            let mut outbox = engine.outbox();
            while outbox.send(&channel, &[&[7; 1 << 10]]).is_ok() {}
        }
        thread::sleep(Duration::from_millis(5));
    }
}
