//! The settings of both engines, which two bytes of the input choose.

use std::time::Duration;

use wakeful::internal::OfferFlowControl;
use wakeful::internal::parsers::agreement::Numbering::{self, Always, ByAgreement, Off};
use wakeful::{EngineBuilder, Publisher, Subscriber};

use crate::rings;

/// The settings of a publisher and its subscriber. Records get sequence numbers with those of the second row.
const ENDS: [[(Numbering, Numbering); 4]; 2] = [
    [(ByAgreement, Off), (Off, ByAgreement), (Off, Off), (ByAgreement, Off)],
    [(ByAgreement, ByAgreement), (Always, Always), (ByAgreement, Always), (Always, ByAgreement)],
];

#[derive(Clone, Copy)]
pub struct Settings {
    pub is_fanout: bool,
    ends: (Numbering, Numbering),
    /// The topic of all records. A long one gets no numbers.
    pub topic: &'static [u8],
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
        let (has_short_queue, doublings) = (queue & 1 == 1, (queue >> 1 & 7) % 6);
        let ends = ENDS[usize::from(has(3))][usize::from(queue >> 6)];
        Self {
            is_fanout: has(0),
            ends,
            topic: if queue & 32 != 0 && ends.0 != Always { &[b't'; 256] } else { b"t" },
            is_bulk: has(4),
            has_rings: has(5),
            has_flow_control: has(1),
            defers_flush: has(2),
            share_bytes_max: [4 << 10, 256 << 10, 256 << 10, 16 << 20][usize::from(flags >> 6)],
            queue_bytes: has_short_queue.then_some((16 << 10) << doublings),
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
        let publisher = self.queue_bytes.into_iter().fold(publisher, Publisher::queue_bytes_max);
        match self.ends.0 {
            Off => publisher.classic(),
            ByAgreement => publisher,
            Always => publisher.numbered(),
        }
    }

    pub fn subscriber(self, subscriber: Subscriber) -> Subscriber {
        match self.ends.1 {
            Off => subscriber.classic(),
            ByAgreement => subscriber,
            Always => subscriber.numbered(),
        }
    }

    /// Returns whether the records of a run can overflow a publisher's queue.
    pub fn may_drop(self) -> bool {
        self.is_fanout && self.queue_bytes.is_some()
    }

    /// Returns whether the ends agree on numbering. Each drop is then reported without waiting for a beacon.
    pub fn is_agreed(self) -> bool {
        self.is_fanout && self.ends.0 == ByAgreement && self.ends.1 != Off
    }
}
