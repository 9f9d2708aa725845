//! The input that a `keep_latest` subscriber finds after an absence of its host.
//!
//! A ring or a Unix socket can hold seconds of records, and a small turn budget needs many turns to read them. Delivering
//! meanwhile would give the host old records although newer ones have arrived. But a subscriber that cannot keep up must
//! deliver, or its host would get nothing.
//!
//! A *watermark*, the stream position at which the backlog ended, tells the two apart. Delivery waits while the subscriber
//! has read at least twice as many bytes as have arrived behind the watermark. That needs no timer: by the time it has read
//! twice the backlog, either its socket is empty or the condition has failed.
//!
//! Reading only up to the watermark would not do. The records there are as old as the reading has taken, and older still
//! if the ring was full.

use std::ops::Range;

/// How many bytes must be read for each one that arrives. With less, the host of a subscriber that barely gains would get
/// nothing for longer than it was away. With more, it would get old records where a short wait brings fresh ones.
const READ_PER_ARRIVED: u64 = 2;

#[derive(Debug)]
pub(super) struct Backlog {
    /// The stream positions of the backlog. Its end is the watermark.
    found: Range<u64>,
    /// Whether the subscriber was fast enough at the last review.
    pub(super) is_shrinking: bool,
}

impl Backlog {
    pub(super) fn of(unread: Range<u64>) -> Self {
        Self { found: unread, is_shrinking: false }
    }

    /// Compares the backlog with the input that is `unread` now. Returns `None` once it can no longer delay a delivery.
    pub(super) fn review(self, unread: Range<u64>) -> Option<Self> {
        let read = unread.start.saturating_sub(self.found.start);
        let arrived = unread.end.saturating_sub(self.found.end);
        let is_shrinking = read > 0 && read >= READ_PER_ARRIVED * arrived;
        (arrived < self.found.end - self.found.start).then_some(Self { is_shrinking, ..self })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fast_reader_waits_for_the_end_of_its_input_and_a_slow_one_never_waits() {
        for percent in 0..300 {
            let end_after = |read: u64| 10_000 + read * percent / 100;
            for read in (100..50_000).step_by(100).take_while(|&read| read < end_after(read)) {
                let backlog = Backlog::of(0..10_000).review(read..end_after(read));
                assert_eq!(backlog.is_some_and(|it| it.is_shrinking), percent <= 50, "{percent} % at {read}");
            }
        }
    }
}
