//! The settings of both engines, which two bytes of the input choose.

use std::time::Duration;

use wakeful::internal::OfferFlowControl;
use wakeful::{EngineBuilder, Publisher};

use crate::rings;

/// What a record has besides its payload: its topic, and the lengths of its parts.
const RECORD_OVERHEAD_MAX: usize = 2 << 10;

#[derive(Clone, Copy)]
pub struct Settings {
    pub is_fanout: bool,
    pub is_numbered: bool,
    /// Whether most records are large and in one frame.
    pub is_bulk: bool,
    pub has_rings: bool,
    has_flow_control: bool,
    defers_flush: bool,
    share_bytes_max: u64,
    /// The bound of the sender's queue, in place of the default.
    pub queue_bytes: Option<u64>,
}

impl Settings {
    pub fn new(flags: u8, queue: u8) -> Self {
        let has = |bit: u8| flags >> bit & 1 == 1;
        let (has_short_queue, doublings) = (queue & 1 == 1, (queue >> 1) % 6);
        let is_numbered = has(3);
        // A publisher takes no lower bound.
        let queue_bytes_min = if has(0) && is_numbered { 128 << 10 } else { 16 << 10 };
        Self {
            is_fanout: has(0),
            is_numbered,
            is_bulk: has(4),
            has_rings: has(5),
            has_flow_control: has(1),
            defers_flush: has(2),
            share_bytes_max: [4 << 10, 256 << 10, 256 << 10, 16 << 20][usize::from(flags >> 6)],
            queue_bytes: has_short_queue.then_some(queue_bytes_min << doublings),
        }
    }

    pub fn builder(self) -> EngineBuilder {
        EngineBuilder::new()
            .seed(1)
            .share_time_max(Duration::from_millis(10))
            .receiving_time_max(Duration::from_millis(100))
            .share_bytes_max(self.share_bytes_max)
            .shared_memory_bytes_max(1 << 20)
            .ring_bytes(rings::RING_BYTES)
            .flow_control(self.has_flow_control)
            .deferred_flush(self.defers_flush)
    }

    pub fn publisher(self, publisher: Publisher) -> Publisher {
        let publisher = if self.is_numbered { publisher.numbered() } else { publisher };
        match self.queue_bytes {
            Some(bytes) => publisher.queue_bytes_max(bytes, (bytes / 4) as u32),
            None => publisher,
        }
    }

    /// Returns whether the records of a run can overflow a publisher's queue.
    pub fn may_drop(self) -> bool {
        self.is_fanout && self.queue_bytes.is_some()
    }

    /// Returns the largest payload that the sender takes. A publisher's queue must have room for four records.
    pub fn payload_bytes_max(self) -> usize {
        let bound = self.queue_bytes.filter(|_| self.is_fanout);
        bound.map_or(usize::MAX, |bytes| bytes as usize / 4 - RECORD_OVERHEAD_MAX)
    }
}
