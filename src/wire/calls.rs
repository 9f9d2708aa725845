//! The extension for calls (WIRE.md): requests that carry their time left, cancellations, and messages from a
//! server to its client.

use std::time::Duration;

/// The id of the admission extension. It has no content, and counts only together with credit.
pub(crate) const CALLS_EXTENSION: u8 = 3;
/// The most entries of one cancel record. They fit the smallest limit on records.
pub(crate) const CANCELS_MAX: usize = 256;

/// Encodes the time for which a caller still waits: milliseconds, rounded up.
pub(crate) fn millis(time: Duration) -> u32 {
    u32::try_from(time.saturating_add(Duration::from_nanos(999_999)).as_millis()).unwrap_or(u32::MAX)
}

/// Decodes it. The largest number stands for any longer time, too.
pub(crate) fn time_left(millis: u32) -> Option<Duration> {
    (millis != u32::MAX).then(|| Duration::from_millis(millis.into()))
}

/// Says that a caller has given up the request that was this record of its lane, counted from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GivenUp(u64);

impl GivenUp {
    pub(crate) fn new(record: u64, has_timed_out: bool) -> Self {
        Self(record << 1 | u64::from(has_timed_out))
    }

    pub(crate) fn record(self) -> u64 {
        self.0 >> 1
    }

    pub(crate) fn has_timed_out(self) -> bool {
        self.0 & 1 == 1
    }

    pub(crate) fn to_bytes(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }

    /// Reads the body of a cancel record.
    pub(crate) fn each(body: &[u8]) -> impl Iterator<Item = Self> {
        body.chunks_exact(8).filter_map(|bytes| Some(Self(u64::from_be_bytes(bytes.try_into().ok()?))))
    }
}
