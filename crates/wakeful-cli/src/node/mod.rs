//! A node that a person or a program can drive. It takes flags, writes one JSON object per line, and reads
//! commands from standard input. Flags, lines and commands are a contract, which docs/cli.md states.

mod commands;
pub mod flags;
mod host;
mod lines;
mod monitor;
pub mod names;
mod pace;
pub mod registry;
mod roles;
mod sessions;

use std::error::Error;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;
use signal_hook::consts::{SIGINT, SIGTERM};
use wakeful::Generation;

use flags::Role;
pub use host::RESPONSE_MAX;
use host::Sends;
use monitor::Monitor;
use pace::Pace;

/// Draws a generation below 2^53, which no JSON tool rounds.
pub fn random_generation() -> Generation {
    Generation::new(RandomState::new().hash_one(()) >> 11 | 1).expect("an odd number is not zero")
}

pub fn run(role: Role) -> Result<(), Box<dyn Error>> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&stop))?;
    }
    let commands = commands::read();
    let mut engine = role.common().connection.engine()?;
    let (mut node, common) = roles::begin(&mut engine, role)?;
    let began = node.lines.began;
    let end = common.seconds.map(|seconds| began + Duration::from_secs(seconds));
    let mut report = common.report.map(|every| Pace::new(began, every));
    let mut monitor = Monitor::new(&common, &engine, began)?;

    while !stop.load(Ordering::Relaxed) && !node.lines.closed && !node.is_done {
        for line in commands.try_iter().take(commands::WAITING_MAX) {
            for line in line.split(|byte| *byte == b'\r') {
                commands::obey(line, &mut engine, &mut node);
            }
        }
        let now = Instant::now();
        if end.is_some_and(|end| now >= end) {
            break;
        }
        if report.as_mut().is_some_and(|pace| pace.is_due(now)) {
            node.lines.snapshot(&engine.snapshot());
        }
        for notice in node.names.as_mut().map(|names| names.apply(&mut engine)).unwrap_or_default() {
            node.lines.print("names", json!({ "notice": notice.name(), "text": notice.to_string() }));
        }
        for (notice, text) in node.registry.apply(&mut engine) {
            node.lines.print("registry", json!({ "notice": notice, "text": text }));
        }
        monitor.keep_up(&engine, &mut node.lines, now);
        node.send(&mut engine.outbox(), now);

        let timers = [end, report.as_ref().map(|pace| pace.next)].into_iter().flatten();
        let next = timers
            .chain(node.sends.iter().filter_map(Sends::next))
            .min()
            .map_or(RESPONSE_MAX, |at| at.duration_since(now));
        engine.wait(Some(next.min(node.sleep_max())))?;
        let _ = engine.turn(&mut node);
    }
    engine.stop(&mut node);
    // The last records leave before the entry in the registry goes, at which peers hang up.
    drop(engine);
    Ok(())
}
