//! A node that a person or a program can drive. It takes flags, writes one JSON object per line, and reads
//! commands from standard input. Flags, lines and commands are a contract, which docs/cli.md states.

mod commands;
pub mod flags;
mod hints;
mod host;
mod monitor;
pub mod names;
mod pace;
pub mod registry;
pub mod roles;
mod sessions;

use std::error::Error;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use wakeful::{Engine, Generation};

use crate::lines::{Line, objects::Snapshot};
use crate::signals;
use flags::{CommonFlags, Role};
pub use host::RESPONSE_MAX;
use host::{Node, Sends};
use monitor::Monitor;
use pace::Pace;

/// Draws a generation below 2^53, which no JSON tool rounds.
pub fn random_generation() -> Generation {
    Generation::new(RandomState::new().hash_one(()) >> 11 | 1).expect("an odd number is not zero")
}

pub fn run(role: Role) -> Result<(), Box<dyn Error>> {
    signals::catch()?;
    let mut engine = role.common().connection.engine()?;
    let (mut node, common) = roles::begin(&mut engine, role)?;
    let mut monitor = Monitor::new(&common, &engine, node.lines.began)?;
    let served = serve(&mut engine, &mut node, &mut monitor, &common);
    engine.stop(&mut node);
    monitor.report(&engine);
    // The last records leave before the entry in the registry goes, at which peers hang up.
    drop(engine);
    served?;
    node.lines.failure.map_or(Ok(()), |failure| Err(failure.into()))
}

fn serve(
    engine: &mut Engine,
    node: &mut Node,
    monitor: &mut Monitor,
    common: &CommonFlags,
) -> Result<(), Box<dyn Error>> {
    let (commands, began) = (commands::read(), node.lines.began);
    let end = common.seconds.map(|seconds| began + Duration::from_secs(seconds));
    let mut report = common.report.map(|every| Pace::new(began, every));
    while signals::caught().is_none() && node.lines.failure.is_none() && !node.is_done {
        for line in commands.try_iter().take(commands::WAITING_MAX) {
            for line in line.split(|byte| *byte == b'\r') {
                commands::obey(line, engine, node);
            }
        }
        let now = Instant::now();
        if end.is_some_and(|end| now >= end) {
            break;
        }
        if report.as_mut().is_some_and(|pace| pace.is_due(now)) {
            node.lines.print(Line::Snapshot(&Snapshot::of(&engine.snapshot())));
        }
        for notice in node.names.as_mut().map(|names| names.apply(engine)).unwrap_or_default() {
            node.lines.print(Line::Names { notice: notice.name(), text: notice.to_string() });
        }
        for (notice, text) in node.registry.apply(engine) {
            node.lines.print(Line::Registry { notice, text });
        }
        monitor.keep_up(engine, &mut node.lines, now);
        node.send(&mut engine.outbox(), now);

        let timers = [end, report.as_ref().map(|pace| pace.next)].into_iter().flatten();
        let next = timers
            .chain(node.sends.iter().filter_map(Sends::next))
            .min()
            .map_or(RESPONSE_MAX, |at| at.duration_since(now));
        engine.wait(Some(next.min(node.sleep_max())))?;
        let _ = engine.turn(node);
    }
    Ok(())
}
