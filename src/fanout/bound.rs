//! The size of a publisher's queues. The *weight* of a message is its size in the [`Unit`] of that bound.

/// What a message costs besides its bytes: its entries in the store and in a queue, and the allocator's overhead. With less,
/// a queue of tiny messages would take more memory than its bound. With more, 50,000 records of 1 KiB would not fit 64 MiB.
const OVERHEAD_BYTES: usize = 256;

/// The unit in which a publisher's queues are bounded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    Messages,
    Bytes,
}

impl Unit {
    /// Returns the weight of several messages that have `bytes` together.
    #[inline]
    pub(crate) fn weigh(self, messages: usize, bytes: usize) -> usize {
        match self {
            Self::Messages => messages,
            Self::Bytes => messages * OVERHEAD_BYTES + bytes,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Bound {
    pub(super) unit: Unit,
    /// The weight at which a queue is full.
    pub(super) weight_max: usize,
    /// The weight of control messages at which a queue takes no more of those.
    pub(super) controls_max: usize,
}

impl Bound {
    pub(crate) fn messages(messages_max: u32) -> Self {
        Self { unit: Unit::Messages, weight_max: messages_max as usize, controls_max: messages_max as usize }
    }

    /// Control messages may take a quarter of the bytes, so they cannot keep a queue from getting half empty.
    pub(crate) fn bytes(bytes_max: u64) -> Self {
        // Sums of weights must not overflow.
        let weight_max = bytes_max.min(usize::MAX as u64 / 4) as usize;
        Self { unit: Unit::Bytes, weight_max, controls_max: weight_max / 4 }
    }

    /// Makes room for one message of each topic, for `keep_latest`. Control messages get none of that room. They are
    /// never replaced, so those for a stalled subscriber would take it all.
    pub(crate) fn for_topics(self, topics_max: u32) -> Self {
        Self { weight_max: topics_max as usize, ..self }
    }

    /// Returns the bound of a closing publisher, whose queues take every message.
    pub(crate) fn lifted(self) -> Self {
        Self { weight_max: usize::MAX, controls_max: usize::MAX, ..self }
    }

    pub(crate) fn weight_max(self) -> usize {
        self.weight_max
    }
}
