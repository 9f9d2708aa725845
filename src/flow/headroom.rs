//! Room in a send queue that was computed once, for a series of small records.

/// How far records may fill a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FillLimit {
    Whole,
    Half,
}

/// What certainly fits the last batch of a queue. The queue itself may take a little more. Sizes are batched sizes.
#[derive(Debug)]
pub(crate) struct Headroom {
    records: u32,
    bytes: usize,
    record_bytes_max: usize,
}

impl Headroom {
    pub(super) fn new(records: u32, bytes: usize, record_bytes_max: usize) -> Self {
        Self { records, bytes, record_bytes_max }
    }

    /// Subtracts a record. Returns false, and changes nothing, if it does not fit.
    #[inline(always)]
    pub(crate) fn take(&mut self, batched: usize) -> bool {
        let fits = self.records > 0 && batched <= self.record_bytes_max && batched <= self.bytes;
        if fits {
            self.records -= 1;
            self.bytes -= batched;
        }
        fits
    }
}
