//! The set-up of all engines of a run: the older defaults, or the recommended one.

use std::cell::Cell;

use wakeful::internal::recommended_with;
use wakeful::{Config, Engine, EngineBuilder, Publisher};

use crate::run::draws::{between, one_in};

/// The bound of a send queue in the recommended set-up.
pub const SEND_QUEUE_BYTES: u64 = 8 << 20;
/// Even in overload, a request may wait for its time-out divided by this.
pub const WAIT_DIVISOR: u64 = 4;
/// The least that a message counts in a queue of bytes, besides its own bytes.
pub const OVERHEAD_BYTES: u64 = 256;
/// The largest frame in which a numbered channel batches records.
pub const BATCH_BYTES: u64 = 32 << 10;
/// The least size that a publisher can state for its largest record.
const RECORD_BYTES_MIN: u64 = 4 << 10;

std::thread_local! {
    static IS_RECOMMENDED: Cell<bool> = const { Cell::new(false) };
}

/// Chooses the set-up of the run that begins.
pub fn begin(is_recommended: bool) {
    IS_RECOMMENDED.set(is_recommended);
}

pub fn is_recommended() -> bool {
    IS_RECOMMENDED.get()
}

pub fn builder(config: Config) -> EngineBuilder {
    if is_recommended() { recommended_with(config) } else { Engine::builder(config) }
}

/// The bound of a publisher's queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// That of the set-up, which holds a thousand records at least.
    Default,
    Records(u32),
    Bytes {
        bytes_max: u64,
        record_bytes_max: u64,
    },
}

impl Bound {
    /// Draws a bound that bursts overflow. It is `records`, or in the recommended set-up mostly one in bytes.
    pub fn draw_short(records: u32, record_bytes_max: u64, is_numbered: bool) -> Self {
        if !is_recommended() || one_in(8) {
            return Self::Records(records);
        }
        let least = Self::bytes_min(record_bytes_max, is_numbered);
        let bytes_max = if one_in(2) { least } else { between(least, 2 * least) };
        Self::Bytes { bytes_max, record_bytes_max }
    }

    /// Returns the lowest bound in bytes that a publisher takes.
    pub fn bytes_min(record_bytes_max: u64, is_numbered: bool) -> u64 {
        4 * record_bytes_max.max(if is_numbered { BATCH_BYTES } else { RECORD_BYTES_MIN })
    }

    pub fn counts_bytes(self) -> bool {
        matches!(self, Self::Bytes { .. })
    }

    /// Returns the stated length of a queue in messages. For a bound in bytes, those are empty ones.
    pub fn length(self) -> usize {
        match self {
            Self::Default => unreachable!("the length depends on the set-up"),
            Self::Records(records) => records as usize,
            Self::Bytes { bytes_max, .. } => (bytes_max / OVERHEAD_BYTES) as usize,
        }
    }

    pub fn apply(self, publisher: Publisher) -> Publisher {
        match self {
            Self::Default => publisher,
            Self::Records(records) => publisher.queue_records_max(records),
            Self::Bytes { bytes_max, record_bytes_max } => {
                publisher.queue_bytes_max(bytes_max, record_bytes_max.max(RECORD_BYTES_MIN) as u32)
            }
        }
    }
}
