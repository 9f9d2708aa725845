//! What a node shows besides its events: refused strangers, metrics, and the engine's log.

use std::error::Error;
use std::fs;
use std::path::PathBuf;
use std::time::Instant;

use wakeful::{Counters, Engine};

use crate::lines::{Line, Lines};
use crate::node::flags::CommonFlags;
use crate::node::pace::Pace;
use crate::output::say;

pub struct Monitor {
    pace: Pace,
    /// The numbers of refused keys, secrets and handshakes of TLS that were last printed.
    denied: (u64, u64, u64),
    metrics: Option<PathBuf>,
    has_failed: bool,
}

impl Monitor {
    pub fn new(flags: &CommonFlags, engine: &Engine, now: Instant) -> Result<Self, Box<dyn Error>> {
        if flags.verbose && log::set_logger(&StandardError).is_ok() {
            log::set_max_level(log::LevelFilter::Debug);
        }
        let metrics = flags.metrics_file.clone();
        if let Some(file) =
            metrics.as_ref().filter(|file| file.symlink_metadata().is_ok_and(|it| !it.is_file()))
        {
            return Err(format!("{}: the metrics replace only a regular file", file.display()).into());
        }
        let monitor = Self { pace: Pace::new(now, 1_000), denied: (0, 0, 0), metrics, has_failed: false };
        monitor.write_metrics(engine)?;
        Ok(monitor)
    }

    /// Looks once a second. So strangers cannot fill the log.
    pub fn keep_up(&mut self, engine: &Engine, lines: &mut Lines, now: Instant) {
        if !self.pace.is_due(now) {
            return;
        }
        let Counters { keys_refused, secrets_refused, tls_failures, .. } = engine.snapshot().counters;
        let denied = (keys_refused, secrets_refused, tls_failures);
        if std::mem::replace(&mut self.denied, denied) != denied {
            lines.print(Line::Denied { keys_refused, secrets_refused, tls_failures });
        }
        self.report(engine);
    }

    /// Writes the metrics. A failure is reported once.
    pub fn report(&mut self, engine: &Engine) {
        let written = self.write_metrics(engine);
        if let (false, Err(error)) = (std::mem::replace(&mut self.has_failed, written.is_err()), written) {
            say!("{error}");
        }
    }

    /// Replaces the file by a rename, so that no collector reads half of it.
    fn write_metrics(&self, engine: &Engine) -> Result<(), String> {
        let Some(file) = &self.metrics else { return Ok(()) };
        let mut next = file.clone().into_os_string();
        next.push(".next");
        let node = file.file_stem().unwrap_or_default().to_string_lossy();
        fs::write(&next, labelled(&engine.metrics().prometheus().to_string(), &node))
            .and_then(|()| fs::rename(next, file))
            .map_err(|error| format!("{}: {error}", file.display()))
    }
}

/// Gives every series the name of its node. A collector that joins several files refuses a series that it has twice.
fn labelled(metrics: &str, node: &str) -> String {
    let node = node.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    let line = |line: &str| match line.find(['{', ' ']).map(|at| line.split_at(at)) {
        None | Some(("#", _)) => format!("{line}\n"),
        Some((name, rest)) => match rest.strip_prefix('{') {
            Some(labels) => format!("{name}{{wakeful_node=\"{node}\",{labels}\n"),
            None => format!("{name}{{wakeful_node=\"{node}\"}}{rest}\n"),
        },
    };
    metrics.lines().map(line).collect()
}

struct StandardError;

impl log::Log for StandardError {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        metadata.target().starts_with("wakeful")
    }

    fn log(&self, record: &log::Record<'_>) {
        if self.enabled(record.metadata()) {
            say!("{} {}", record.level(), record.args());
        }
    }

    fn flush(&self) {}
}
