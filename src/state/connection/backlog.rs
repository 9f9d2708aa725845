//! The input that a `keep_latest` subscriber finds after an absence of its host.
//!
//! A ring or a Unix socket can hold seconds of records, and a small turn budget needs many turns to read them. Delivering
//! meanwhile would give the host old records although newer ones have arrived. But a subscriber that cannot keep up must
//! deliver, or its host would get nothing.
//!
//! So **delivery waits while the subscriber is on course to catch up within the time that it was away.** It is on course
//! if it has read at least twice as many bytes as have arrived behind the *watermark*, where the backlog ended. The time
//! itself is the limit where bytes mislead: a full socket hides what arrives, and a backlog can be older than the absence.
//!
//! Reading only up to the watermark would not do. The records there are as old as the reading has taken, and older still
//! if the ring was full.

use std::ops::Range;

use crate::clock::RealTime;

#[derive(Debug)]
pub(super) struct Backlog {
    /// The stream positions of the backlog. Its end is the watermark.
    found: Range<u64>,
    /// When the host has been back for as long as it was away.
    pub(super) until: RealTime,
    /// Whether the subscriber was on course at the last review.
    pub(super) is_shrinking: bool,
}

impl Backlog {
    pub(super) fn new(unread: Range<u64>, until: RealTime) -> Self {
        Self { found: unread, until, is_shrinking: false }
    }

    /// Compares the backlog with the input that is `unread` now. Returns `None` once its time is over.
    pub(super) fn review(self, unread: Range<u64>, now: RealTime) -> Option<Self> {
        let read = unread.start.saturating_sub(self.found.start);
        let arrived = unread.end.saturating_sub(self.found.end);
        (now < self.until).then_some(Self { is_shrinking: read >= 2 * arrived, ..self })
    }
}
