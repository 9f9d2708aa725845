//! What a node shows besides its events: refused strangers, and metrics.

use std::error::Error;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use wakeful::{Counters, Engine};

use crate::hosting::flags::CommonFlags;
use crate::hosting::pace::Pace;
use crate::lines::Line;
use crate::node::host::Node;
use crate::output::say;

pub struct Monitor {
    pace: Pace,
    /// The numbers of refused keys, secrets and handshakes of TLS that were last printed.
    denied: (u64, u64, u64),
    metrics: Option<PathBuf>,
    has_failed: bool,
}

impl Monitor {
    pub fn new(flags: &CommonFlags, engine: &Engine, node: &Node) -> Result<Self, Box<dyn Error>> {
        let metrics = flags.metrics_file.clone();
        if let Some(file) =
            metrics.as_ref().filter(|file| file.symlink_metadata().is_ok_and(|it| !it.is_file()))
        {
            return Err(format!("{}: the metrics replace only a regular file", file.display()).into());
        }
        let monitor = Self {
            pace: Pace::new(node.lines.began, Duration::from_secs(1)),
            denied: (0, 0, 0),
            metrics,
            has_failed: false,
        };
        monitor.write_metrics(engine, node)?;
        Ok(monitor)
    }

    /// Looks once a second. So strangers cannot fill the log.
    pub fn keep_up(&mut self, engine: &Engine, node: &mut Node, now: Instant) {
        if !self.pace.is_due(now) {
            return;
        }
        let snapshot = engine.snapshot();
        let Counters { keys_refused, secrets_refused, tls_failures, .. } = snapshot.counters;
        let denied = (keys_refused, secrets_refused, tls_failures);
        if std::mem::replace(&mut self.denied, denied) != denied {
            node.lines.print(Line::Denied { keys_refused, secrets_refused, tls_failures });
        }
        if let Some(counts) = node.bridge.as_mut().and_then(|bridge| bridge.news(&snapshot)) {
            node.lines.print(Line::Bridged(counts));
        }
        self.report(engine, node);
    }

    /// Writes the metrics. A failure is reported once.
    pub fn report(&mut self, engine: &Engine, node: &Node) {
        let written = self.write_metrics(engine, node);
        if let (false, Err(error)) = (std::mem::replace(&mut self.has_failed, written.is_err()), written) {
            say!("{error}");
        }
    }

    /// Replaces the file by a rename, so that no collector reads half of it.
    fn write_metrics(&self, engine: &Engine, node: &Node) -> Result<(), String> {
        let Some(file) = &self.metrics else { return Ok(()) };
        let mut next = file.clone().into_os_string();
        next.push(".next");
        let mut metrics = engine.metrics().prometheus().to_string();
        metrics.extend(node.bridge.as_ref().map(|bridge| bridge.counts().metrics()));
        let node = file.file_stem().unwrap_or_default().to_string_lossy();
        fs::write(&next, labelled(&metrics, &node))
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
