//! A node that a person or a program can drive. It takes flags, writes one JSON object per line, and reads
//! commands from standard input. Flags, lines and commands are a contract, which docs/cli.md states.

mod commands;
mod files;
mod host;
mod monitor;
mod once;
pub mod roles;
mod sessions;

use std::error::Error;
use std::sync::mpsc::Receiver;
use std::time::Instant;

use wakeful::Engine;

use crate::bridge::Bridge;
use crate::hosting::flags::{CommonFlags, Role};
use crate::hosting::pace::Pace;
use crate::input::{self, Command};
use crate::lines::Line;
use crate::logger::{CERTIFICATES, HINTS, Logger, PLAIN_PEERS, STRANGERS};
use crate::signals;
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
    let commands = commands::read();
    let served = serve(&mut engine, &mut node, &mut monitor, &common, &commands);
    if let Some(bridge) = &mut node.bridge {
        bridge.prepare_stop(&mut engine);
    }
    engine.stop(&mut node);
    monitor.report(&engine, &node);
    // The last records leave before the entry in the registry goes, at which peers hang up.
    drop(engine);
    let is_stop = |line: Vec<u8>| matches!(input::command(&line), Ok(Some(Command::Stop)));
    let must_stop = || signals::caught().is_some() || commands.try_recv().is_ok_and(is_stop);
    node.bridge.take().map(|bridge| bridge.close(must_stop)).transpose()?;
    served?;
    node.lines.failure.map_or(Ok(()), |failure| Err(failure.into()))
}

fn serve(
    engine: &mut Engine,
    node: &mut Node,
    monitor: &mut Monitor,
    common: &CommonFlags,
    commands: &Receiver<Vec<u8>>,
) -> Result<(), Box<dyn Error>> {
    let began = node.lines.began;
    let (mut end, mut is_draining) = (common.seconds.map(|time| began + time), false);
    let mut report = common.report.map(|every| Pace::new(began, every));
    while signals::caught().is_none() && node.lines.failure.is_none() && !node.is_done {
        for line in commands.try_iter().take(commands::WAITING_MAX) {
            for line in line.split(|byte| *byte == b'\r') {
                commands::obey(line, engine, node);
            }
        }
        let now = Instant::now();
        if node.once.as_mut().map_or(Ok(false), |once| once.is_complete(engine, node.names.as_ref(), now))? {
            return Ok(());
        }
        if !is_draining && (signals::wants_drain() || end.is_some_and(|end| now >= end)) {
            if common.drain.is_zero() {
                break;
            }
            (end, is_draining) = (None, true);
            node.drain(engine, common.drain);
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
    }
    if node.once.is_some() && node.lines.failure.is_none() {
        return Err("the state is incomplete: the subscriber was stopped".into());
    }
    Ok(())
}
