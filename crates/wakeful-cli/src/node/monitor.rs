//! What a node shows besides its events: refused strangers, metrics, and the engine's log.

use std::error::Error;
use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Instant;

use serde_json::json;
use wakeful::Engine;

use crate::input::printable;
use crate::node::flags::CommonFlags;
use crate::node::lines::Lines;
use crate::node::pace::Pace;

pub struct Monitor {
    pace: Pace,
    /// The numbers of refused keys and secrets that were last printed.
    denied: (u64, u64),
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
        let monitor = Self { pace: Pace::new(now, 1_000), denied: (0, 0), metrics, has_failed: false };
        monitor.write_metrics(engine)?;
        Ok(monitor)
    }

    /// Looks once a second. So strangers cannot fill the log.
    pub fn keep_up(&mut self, engine: &Engine, lines: &mut Lines, now: Instant) {
        if !self.pace.is_due(now) {
            return;
        }
        let counters = engine.snapshot().counters;
        let denied = (counters.keys_refused, counters.secrets_refused);
        if std::mem::replace(&mut self.denied, denied) != denied {
            lines.print("denied", json!({ "keys_refused": denied.0, "secrets_refused": denied.1 }));
        }
        let written = self.write_metrics(engine);
        if let (false, Err(error)) = (std::mem::replace(&mut self.has_failed, written.is_err()), written) {
            eprintln!("{error}");
        }
    }

    /// Replaces the file by a rename, so that no collector reads half of it.
    fn write_metrics(&self, engine: &Engine) -> Result<(), String> {
        let Some(file) = &self.metrics else { return Ok(()) };
        let mut next = file.clone().into_os_string();
        next.push(".next");
        fs::write(&next, engine.metrics().prometheus().to_string())
            .and_then(|()| fs::rename(next, file))
            .map_err(|error| format!("{}: {error}", file.display()))
    }
}

struct StandardError;

impl log::Log for StandardError {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        metadata.target().starts_with("wakeful")
    }

    fn log(&self, record: &log::Record<'_>) {
        if self.enabled(record.metadata()) {
            let _ = writeln!(io::stderr(), "{} {}", record.level(), printable(&record.args().to_string()));
        }
    }

    fn flush(&self) {}
}
