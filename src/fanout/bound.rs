//! The size of a publisher's queues on the direct transport. The *weight* of a message is the memory that it takes there.

use crate::wire::numbered::TOPICS_MAX;

/// What a message costs besides its bytes: its entries in the store and in a queue, and the allocator's overhead. With less,
/// a queue of tiny messages would take more memory than its bound. With more, 50,000 records of 1 KiB would not fit 64 MiB.
const OVERHEAD_BYTES: usize = 256;
/// The default bound. Less would drop smaller bursts. More would let a slow subscriber fall further behind, and tie up
/// more memory.
const QUEUE_BYTES_DEFAULT: u64 = 64 << 20;
/// The default bound under `keep_latest`. A queue then has one record of each topic, and one that does not fit stays
/// stale, so this is generous.
pub(crate) const LATEST_BYTES_DEFAULT: u64 = 1 << 30;
/// The most messages of a queue under `keep_latest`: all numbered topics, and some beacons.
pub(crate) const LATEST_MESSAGES_MAX: u32 = TOPICS_MAX as u32 + 2_000;

/// Returns the weight of several messages that have `bytes` together.
#[inline]
pub(crate) const fn weigh(messages: usize, bytes: usize) -> usize {
    messages * OVERHEAD_BYTES + bytes
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::struct_field_names, reason = "a name ends in its qualifier")]
pub(crate) struct Bound {
    /// The weight at which a queue is full.
    pub(super) weight_max: usize,
    /// The weight of control messages at which a queue takes no more of those.
    pub(super) controls_max: usize,
    /// The number of messages at which a queue is full.
    pub(super) messages_max: usize,
}

impl Bound {
    /// Control messages may take a quarter of the bytes, so they cannot keep a queue from getting half empty.
    pub(crate) fn of(bytes_max: Option<u64>) -> Self {
        // Sums of weights must not overflow.
        let weight_max = bytes_max.unwrap_or(QUEUE_BYTES_DEFAULT).min(usize::MAX as u64 / 4) as usize;
        Self { weight_max, controls_max: weight_max / 4, messages_max: usize::MAX }
    }

    /// Returns the bound under `keep_latest`. Control messages are never replaced, so they get none of its larger default.
    pub(crate) fn for_latest(bytes_max: Option<u64>) -> Self {
        let Self { weight_max, .. } = Self::of(bytes_max.or(Some(LATEST_BYTES_DEFAULT)));
        Self { weight_max, messages_max: LATEST_MESSAGES_MAX as usize, ..Self::of(bytes_max) }
    }

    /// The bound of a closing publisher, whose queues take every message.
    pub(crate) const LIFTED: Self =
        Self { weight_max: usize::MAX, controls_max: usize::MAX, messages_max: usize::MAX };

    pub(crate) fn weight_max(self) -> usize {
        self.weight_max
    }
}
