//! The extension for calls (WIRE.md): requests that carry their time left, cancellations, and messages from a
//! server to its client.

use std::time::Duration;

/// The id of the admission extension. It has no content, and counts only together with credit.
pub(crate) const CALLS_EXTENSION: u8 = 3;
/// The most entries of one cancel record. They fit the smallest limit on records.
pub(crate) const CANCELS_MAX: usize = 256;

/// What the time adds to the head of a request.
pub(crate) const TIME_BYTES: usize = size_of::<u32>();

/// Encodes the time for which a caller still waits: milliseconds, rounded up.
#[inline]
pub fn millis(time: Duration) -> u32 {
    u32::try_from(
        time.as_secs().min(u32::MAX.into()) * 1_000 + u64::from(time.subsec_nanos().div_ceil(1_000_000)),
    )
    .unwrap_or(u32::MAX)
}

/// Decodes it, as nanoseconds. The largest number stands for any longer time, too.
#[inline]
pub fn time_left(millis: u32) -> Option<u64> {
    (millis != u32::MAX).then(|| u64::from(millis) * 1_000_000)
}

/// Says that a caller has given up the request that was this record of its connection, counted from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GivenUp(u64);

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

    pub fn to_bytes(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }

    /// Reads the body of a cancel record.
    pub fn each(body: &[u8]) -> impl Iterator<Item = Self> {
        body.as_chunks::<8>().0.iter().map(|&bytes| Self(u64::from_be_bytes(bytes)))
    }
}
