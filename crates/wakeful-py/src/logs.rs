//! Carries the engine's log to `logging`. A line waits on the thread that wrote it, because a turn may run without the
//! GIL, and a handler of `logging` may use the engine.

use std::cell::RefCell;

use log::{Level, LevelFilter, Log, Metadata, Record};
use pyo3::prelude::*;

/// The most lines that wait for Python. Later ones are left out, except for hints, which never repeat.
const LINES_MAX: usize = 1024;
const HINTS: &str = "wakeful.hint";

/// The name of the logger, Python's level, and the text.
pub(crate) type Line = (String, u8, String);

thread_local! {
    static LINES: RefCell<Vec<Line>> = const { RefCell::new(Vec::new()) };
}

struct Collector;

impl Log for Collector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("wakeful")
    }

    fn log(&self, record: &Record<'_>) {
        if self.enabled(record.metadata()) {
            let line =
                (record.target().replace("::", "."), number(record.level()), record.args().to_string());
            // The thread may be ending.
            let _ = LINES.try_with(|lines| keep(&mut lines.borrow_mut(), [line]));
        }
    }

    fn flush(&self) {}
}

fn number(level: Level) -> u8 {
    match level {
        Level::Error => 40,
        Level::Warn => 30,
        Level::Info => 20,
        Level::Debug | Level::Trace => 10,
    }
}

/// Returns a warning of the package itself. No bound leaves it out.
pub(crate) fn warning(text: String) -> Line {
    ("wakeful.host".into(), number(Level::Warn), text)
}

fn keep(kept: &mut Vec<Line>, lines: impl IntoIterator<Item = Line>) {
    for line in lines {
        if kept.len() < LINES_MAX || line.0 == HINTS {
            kept.push(line);
        }
    }
}

pub(crate) fn install() {
    // A second import finds the collector of the first.
    let _ = log::set_logger(&Collector);
}

/// Returns whether this thread has written lines that were not collected.
#[inline]
pub(crate) fn are_waiting() -> bool {
    LINES.try_with(|lines| !lines.borrow().is_empty()).unwrap_or(false)
}

/// Moves the lines of this thread to `kept`. Returns whether a hint is among them.
pub(crate) fn collect(kept: &mut Vec<Line>) -> bool {
    let before = kept.len();
    let _ = LINES.try_with(|lines| keep(kept, lines.take()));
    kept[before..].iter().any(|line| line.0 == HINTS)
}

pub(crate) fn take_hints(kept: &mut Vec<Line>) -> Vec<Line> {
    let (hints, others) = std::mem::take(kept).into_iter().partition(|line| line.0 == HINTS);
    *kept = others;
    hints
}

/// Makes the engine write only what `logging` wants. Other lines would use up its allowance of lines a second.
pub(crate) fn follow_level(py: Python<'_>) -> PyResult<()> {
    let least: i64 = py.import("wakeful._logs")?.call_method0("least_level")?.extract()?;
    let wanted = Level::iter().take(4).filter(|level| i64::from(number(*level)) >= least).last();
    log::set_max_level(wanted.map_or(LevelFilter::Off, |level| level.to_level_filter()));
    Ok(())
}

pub(crate) fn emit(py: Python<'_>, lines: Vec<Line>) -> PyResult<()> {
    py.import("wakeful._logs")?.call_method1("emit", (lines,)).map(drop)
}

/// Does the same on a thread of its own.
pub(crate) fn emit_aside(py: Python<'_>, lines: Vec<Line>) -> PyResult<()> {
    py.import("wakeful._logs")?.call_method1("emit_aside", (lines,)).map(drop)
}
