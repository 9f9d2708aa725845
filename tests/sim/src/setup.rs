//! The settings of a run's engines.

use std::time::Duration;

use wakeful::{EngineBuilder, Publisher, Subscriber, Transport};

use crate::run::draws::{below, between, one_in};

/// The budget of a turn, unless one is set.
pub const RECEIVING_TIME: Duration = Duration::from_millis(2);
/// The default bound of a send queue.
pub const SEND_QUEUE_BYTES: u64 = 8 << 20;
/// Even in overload, a request may wait for its time-out divided by this.
pub const WAIT_DIVISOR: u64 = 4;
/// The least that a message counts in a queue of bytes, besides its own bytes.
pub const OVERHEAD_BYTES: u64 = 256;
/// The largest frame in which a publisher batches the records of a topic.
pub const BATCH_BYTES: u64 = 32 << 10;
/// The lowest bound in bytes that a feed's queue takes.
pub const QUEUE_BYTES_MIN: u64 = 16 << 10;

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

/// The setting of one end of a feed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Numbering {
    /// Nothing is set.
    #[default]
    Unset,
    Numbered,
    Classic,
}

impl Numbering {
    pub fn publisher(self, publisher: Publisher) -> Publisher {
        match self {
            Self::Unset => publisher,
            Self::Numbered => publisher.numbered(),
            Self::Classic => publisher.classic(),
        }
    }

    pub fn subscriber(self, subscriber: Subscriber) -> Subscriber {
        match self {
            Self::Unset => subscriber,
            Self::Numbered => subscriber.numbered(),
            Self::Classic => subscriber.classic(),
        }
    }
}

/// The settings of both ends of a feed.
#[derive(Debug, Clone, Copy, Default)]
pub struct Ends {
    pub publisher: Numbering,
    pub subscriber: Numbering,
}

impl Ends {
    /// Draws settings with which records get sequence numbers, or with which they get none. Mostly it sets as little as
    /// it can.
    pub fn draw(transport: Transport, has_numbers: bool) -> Self {
        use Numbering::{Classic, Numbered, Unset};
        let (publisher, subscriber) = match (transport, has_numbers, below(10)) {
            (Transport::Direct, true, 0..7) => (Unset, Unset),
            (Transport::Direct, true, 7) => (Unset, Numbered),
            (Transport::Direct, true, 8) => (Numbered, Unset),
            (_, true, _) => (Numbered, Numbered),
            (Transport::Direct, false, 0..4) => (Unset, Classic),
            (Transport::Direct, false, 4..8) => (Classic, Unset),
            (_, false, 8..) => (Classic, Classic),
            (_, false, _) => (Unset, Unset),
        };
        Self { publisher, subscriber }
    }
}

/// The bound of a publisher's queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// The default, which holds a thousand records at least.
    Default,
    /// Only libzmq counts records.
    Records(u32),
    Bytes(u64),
}

impl Bound {
    /// Draws a bound for the direct transport that bursts overflow.
    pub fn draw_short() -> Self {
        Self::Bytes(if one_in(3) {
            QUEUE_BYTES_MIN
        } else {
            between(QUEUE_BYTES_MIN, QUEUE_BYTES_MIN << between(1, 4))
        })
    }

    /// Returns how many empty messages a bound in bytes holds.
    pub fn length(self) -> usize {
        let Self::Bytes(bytes_max) = self else { unreachable!("only the direct transport shows its queues") };
        (bytes_max / OVERHEAD_BYTES) as usize
    }

    pub fn apply(self, publisher: Publisher) -> Publisher {
        match self {
            Self::Default => publisher,
            Self::Records(records) => publisher.queue_records_max(records),
            Self::Bytes(bytes_max) => publisher.queue_bytes_max(bytes_max),
        }
    }
}
