//! Counts the lines that the engines log, and reports an engine that exceeds its limit.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::simulated;

use log::{LevelFilter, Log, Metadata, Record};

use crate::node::SECOND;

/// The most lines of one target in any span of one second. The engine's limit is 10 lines in each interval of
/// one second, and a span can overlap two intervals.
const LINES_MAX: usize = 20;

std::thread_local! {
    static NODE: Cell<usize> = const { Cell::new(0) };
    /// The times of the lines in the last second, by node and target.
    static LINES: RefCell<BTreeMap<(usize, String), VecDeque<u64>>> = const { RefCell::new(BTreeMap::new()) };
    /// The first line above the limit.
    static FLOOD: RefCell<Option<String>> = const { RefCell::new(None) };
}

struct Counter;

impl Log for Counter {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &Record<'_>) {
        let (now, node) = (simulated::now(), NODE.get());
        LINES.with_borrow_mut(|lines| {
            let times = lines.entry((node, record.target().to_owned())).or_default();
            while times.front().is_some_and(|time| time + SECOND <= now) {
                times.pop_front();
            }
            times.push_back(now);
            if times.len() > LINES_MAX {
                let flood = format!(
                    "node {node} logged more than {LINES_MAX} lines in a second to {}, the last: {}",
                    record.target(),
                    record.args()
                );
                FLOOD.with_borrow_mut(|told| told.get_or_insert(flood).len());
            }
        });
    }

    fn flush(&self) {}
}

pub fn install() {
    log::set_logger(&Counter).expect("no other logger is installed");
    log::set_max_level(LevelFilter::Debug);
}

/// Clears all counts before a run.
pub fn begin() {
    LINES.with_borrow_mut(BTreeMap::clear);
    FLOOD.take();
}

/// Clears the counts of a node that starts again, or whose host's clock jumps. The limit follows one engine's time.
pub fn restart(node: usize) {
    LINES.with_borrow_mut(|lines| lines.retain(|(of, _), _| *of != node));
}

/// Attributes all further lines to this node.
pub fn enter(node: usize) {
    NODE.set(node);
}

/// Returns the first line above the limit since the last call, if there was one.
pub fn flood() -> Option<String> {
    FLOOD.take()
}
