//! A node that a person or a program can drive. It takes flags, writes one JSON object per line, and reads
//! commands from standard input. Flags, lines and commands are a contract, which docs/cli.md states.

mod commands;
mod ending;
mod files;
mod host;
mod monitor;
mod once;
pub mod roles;
mod sessions;

use std::error::Error;
use std::sync::mpsc::{self, Receiver};
use std::time::Instant;

use wakeful::{Counters, Engine};

use crate::bridge::Bridge;
use crate::hosting::flags::{CommonFlags, Role};
use crate::hosting::pace::Pace;
use crate::input::{self, Command};
use crate::lines::Line;
use crate::logger::{CERTIFICATES, HINTS, Logger, PLAIN_PEERS, STRANGERS};
use crate::{output, signals};
use files::Files;
pub use host::RESPONSE_MAX;
use host::{Node, Sends};
use monitor::Monitor;

pub fn run(role: Role, mut bridge: Option<Bridge>) -> Result<(), Box<dyn Error>> {
    signals::catch_after_drain(role.common().drain)?;
    if role.common().verbose {
        &Logger::Verbose
    } else {
        &Logger::Warnings(&[CERTIFICATES, HINTS, PLAIN_PEERS, STRANGERS])
    }
    .install();
    let files = Files::of(&role)?;
    let is_source = matches!(role, Role::Subscriber(_)) && bridge.is_none();
    let mut engine = role.common().connection.builder()?.build()?;
    if bridge.as_ref().is_some_and(|bridge| bridge.awaits_peer) {
        engine.prepare()?;
    }
    let (mut node, common) = roles::begin(&mut engine, role, bridge.is_some())?;
    if let Some(endpoint) = bridge.as_mut().and_then(|bridge| bridge.bound.take()) {
        node.lines.print(Line::PlainListening { endpoint });
    }
    (node.files, node.bridge) = (files, bridge);
    let mut monitor = Monitor::new(&common, &engine, &node)?;
    // A subscriber that ends by itself may run in a shell's loop, whose input it must leave alone.
    let ends_by_itself = node.once.is_some() || node.records_left.is_some();
    let commands = if ends_by_itself { mpsc::channel().1 } else { commands::read() };
    let served = serve(&mut engine, &mut node, &mut monitor, &common, &commands, is_source);
    node.end_turn(&mut engine.outbox());
    if let Some(bridge) = &mut node.bridge {
        bridge.prepare_stop(&mut engine);
    }
    engine.stop(&mut node);
    node.lines.flush();
    monitor.report(&engine, &node);
    let (at_end, stop) = (engine.snapshot().counters, node.stop.filter(|_| node.bridge.is_none()));
    // The last records leave before the entry in the registry goes, at which peers hang up.
    drop(engine);
    let is_stop = |line: Vec<u8>| matches!(input::command(&line), Ok(Some(Command::Stop)));
    let must_stop = || signals::caught().is_some() || commands.try_recv().is_ok_and(is_stop);
    node.bridge.take().map(|bridge| bridge.close(must_stop)).transpose()?;
    let at_signal = served?;
    node.lines.failure.map_or(Ok(()), Err)?;
    Ok(stop.zip(at_signal).map_or(Ok(()), |(stop, at_signal)| stop.check(&at_signal, &at_end))?)
}

/// Runs the node until it must stop. If a signal is the cause, returns the counters at that time. A node that `is_source` exists only
/// for its output, so it ends with its reader.
fn serve(
    engine: &mut Engine,
    node: &mut Node,
    monitor: &mut Monitor,
    common: &CommonFlags,
    commands: &Receiver<Vec<u8>>,
    is_source: bool,
) -> Result<Option<Counters>, Box<dyn Error>> {
    let began = node.lines.began;
    let (mut end, mut is_draining) = (common.seconds.map(|time| began + time), false);
    let mut report = common.report.map(|every| Pace::new(began, every));
    let (mut reader_checks, mut at_signal) = (Pace::new(began, RESPONSE_MAX), None);
    while signals::caught().is_none() && node.lines.failure.is_none() && !node.is_done {
        for line in commands.try_iter().take(commands::WAITING_MAX) {
            for line in line.split(|byte| *byte == b'\r') {
                commands::obey(line, engine, node);
            }
        }
        let now = Instant::now();
        if node.once.as_mut().map_or(Ok(false), |once| once.is_complete(engine, node.names.as_ref(), now))? {
            return Ok(None);
        }
        if is_source && reader_checks.is_due(now) {
            node.lines.failure = node.lines.failure.take().or(output::check_reader().err());
        }
        let timed_drain = end.filter(|end| now >= *end).map(|_| common.drain.unwrap_or_default());
        if let Some(time) = signals::wanted_drain().or(timed_drain).filter(|_| !is_draining) {
            if time.is_zero() {
                break;
            }
            (end, is_draining) = (None, true);
            at_signal = signals::wanted_drain().map(|_| engine.snapshot().counters);
            node.drain(engine, time);
        }
        node.files.keep_up(engine, &mut node.lines, now);
        if report.as_mut().is_some_and(|pace| pace.is_due(now)) {
            node.report(engine);
        }
        for notice in node.names.as_mut().map_or_default(|names| names.apply(engine)) {
            node.lines.print(Line::Names { notice: notice.name(), text: notice.to_string() });
        }
        for (notice, text) in node.registry.apply(engine) {
            node.lines.print(Line::Registry { notice, text });
        }
        monitor.keep_up(engine, node, now);
        node.send(&mut engine.outbox(), now);

        let timers = [end, report.as_ref().map(|pace| pace.next)].into_iter().flatten();
        let next = timers
            .chain(node.sends.iter().filter_map(Sends::next))
            .min()
            .map_or(RESPONSE_MAX, |at| at.duration_since(now));
        let sleep = next.min(node.sleep_max());
        match &mut node.bridge {
            Some(bridge) => bridge.step(engine, &mut node.lines, sleep),
            None => engine.wait(Some(sleep))?,
        }
        let _ = engine.turn(node);
        node.end_turn(&mut engine.outbox());
    }
    if node.once.is_some() && node.lines.failure.is_none() {
        return Err("the state is incomplete: the subscriber was stopped".into());
    }
    if let (Some(left @ 1..), None) = (node.records_left, &node.lines.failure) {
        return Err(format!("the subscriber was stopped, and --count wanted {left} more").into());
    }
    Ok(at_signal.or_else(|| signals::caught().map(|_| engine.snapshot().counters)))
}
