//! The settings of a run's engines.

use std::time::Duration;

use wakeful::{EngineBuilder, Publisher, Transport};

use crate::run::draws::{between, one_in};

/// The budget of a turn, unless one is set.
pub const RECEIVING_TIME: Duration = Duration::from_millis(2);
/// The default bound of a send queue.
pub const SEND_QUEUE_BYTES: u64 = 8 << 20;
/// Even in overload, a request may wait for its time-out divided by this.
pub const WAIT_DIVISOR: u64 = 4;
/// The least that a message counts in a queue of bytes, besides its own bytes.
pub const OVERHEAD_BYTES: u64 = 256;
/// The largest frame in which a numbered channel batches records.
pub const BATCH_BYTES: u64 = 32 << 10;
/// The least size that a publisher can state for its largest record.
const RECORD_BYTES_MIN: u64 = 4 << 10;

/// The settings that runs vary, and that their checks need to know.
#[derive(Debug, Clone, Copy)]
pub struct Config {
    pub queue_frames_max: u16,
    pub receiving_time_max: Duration,
    pub share_bytes_max: u64,
    pub share_time_max: Duration,
    pub retry_wait_max: Duration,
    seed: u64,
}

impl Config {
    /// Returns the engine's defaults, with a seed of its own.
    pub fn draw_seed() -> Self {
        Self {
            queue_frames_max: 128,
            receiving_time_max: RECEIVING_TIME,
            share_bytes_max: 256 << 10,
            share_time_max: Duration::from_micros(250),
            retry_wait_max: Duration::from_secs(5),
            seed: std::simulated::draw(),
        }
    }

    pub fn builder(self) -> EngineBuilder {
        let builder = EngineBuilder::new()
            .queue_frames_max(self.queue_frames_max)
            .share_bytes_max(self.share_bytes_max)
            .share_time_max(self.share_time_max)
            .retry_wait_max(self.retry_wait_max)
            .seed(self.seed);
        // Only a budget that is not set lets events overrun it.
        if self.receiving_time_max == RECEIVING_TIME {
            builder
        } else {
            builder.receiving_time_max(self.receiving_time_max)
        }
    }
}

/// The bound of a publisher's queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// The default, which holds a thousand records at least.
    Default,
    Records(u32),
    Bytes {
        bytes_max: u64,
        record_bytes_max: u64,
    },
}

impl Bound {
    /// Draws a bound that bursts overflow. It is `records`, or on the direct transport mostly one in bytes.
    pub fn draw_short(transport: Transport, records: u32, record_bytes_max: u64, is_numbered: bool) -> Self {
        if transport != Transport::Direct || one_in(8) {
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
            Self::Default => unreachable!("the length depends on the transport"),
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
