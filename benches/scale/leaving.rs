//! Work that must grow in proportion to its size: the drain of many clients, and the removal of many filters.

use std::time::{Duration, Instant};

use wakeful::{Event, Subscriber};
use wakeful_benchkit::engine::{PATIENCE, await_ready, channel, engine, listen, step};
use wakeful_benchkit::process::Child;

/// Returns the milliseconds that a server spends in its turns from the start of a drain to its stop. Its clients answer
/// the notice one by one, so that each answer can cost a turn.
pub fn drain(count: usize) -> [f64; 2] {
    let mut engine = engine();
    let _clients = Child::start(&["leavers", &count.to_string(), &listen(&mut engine)]);
    await_ready(&mut engine, count);
    let (begin, mut has_stopped, mut turns) = (Instant::now(), false, 0_u32);
    engine.drain(begin + PATIENCE).unwrap();
    let mut spent = begin.elapsed();
    while !has_stopped {
        engine.wait(None).unwrap();
        let turn = Instant::now();
        step(&mut engine, Duration::ZERO, |event, _| has_stopped |= matches!(event, Event::Stopped { .. }));
        (spent, turns) = (spent + turn.elapsed(), turns + 1);
    }
    [spent.as_secs_f64() * 1e3, turns.into()]
}

/// Returns the milliseconds that a numbered subscriber needs to add its filters, and to remove them.
pub fn filters(count: usize) -> [f64; 2] {
    let (mut engine, channel) = (engine(), channel());
    engine.subscribe(Subscriber::new(channel.clone()).numbered()).unwrap();
    let names: Vec<String> = (0..count).map(|number| format!("symbol-{number}.")).collect();
    [wakeful::Engine::add_filter, wakeful::Engine::remove_filter].map(|change| {
        let begin = Instant::now();
        assert!(names.iter().all(|name| change(&mut engine, &channel, name.as_bytes()).unwrap()));
        begin.elapsed().as_secs_f64() * 1e3
    })
}
