//! Lets a window grow on trial when probes have become slow.
//!
//! A window allows for the shortest round trip of its connection. If later probes take much longer, either the path has become longer
//! and the window is too small, or the link is full and the probes wait behind data. Doubling the window tells these apart: only on
//! a full link does the next probe take longer still. The window then returns to its size.
//!
//! For example, 64 KiB carry about 100 KB/s at a round trip of 600 ms. On a link of 300 KB/s, a probe still takes 600 ms with
//! 128 KiB, but 870 ms with 256 KiB. So the window stays at 128 KiB.

use std::time::Duration;

use crate::clock::ClockTime;

/// A probe is slow if it exceeds the shortest round trip by this much. A smaller error keeps no window from growing.
const TOLERANCE: Duration = Duration::from_millis(200);
/// A trial needs this many slow probes in a row.
const SLOW_PROBES: u8 = 3;
/// Before and after a trial, a whole window must be consumed within this time. Connections that share a link see each other's queue as a
/// longer path, and this keeps them from outbidding each other.
const WINDOW_TIME_MAX: Duration = Duration::from_secs(1);
/// A trial doubles the delay on a full link, so the next one waits this long.
const RETRY_AFTER: Duration = Duration::from_secs(180);

#[derive(Debug, Default)]
pub(super) struct Trial {
    /// How many probes in a row were slow, and the quickest of them.
    slow_probes: u8,
    quickest: Duration,
    /// When the last probe was answered, and how much had been consumed then.
    answered_at: ClockTime,
    consumed: u64,
    /// The window before the running trial.
    size_before: Option<u64>,
    not_before: ClockTime,
}

/// A window at the answer to a probe.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub(super) now: ClockTime,
    pub(super) trip: Duration,
    pub(super) shortest_trip: Duration,
    pub(super) size: u64,
    pub(super) ceiling: u64,
    pub(super) consumed: u64,
}

impl Trial {
    /// Returns the new size of the window, if a trial begins or has failed.
    pub(super) fn note(
        &mut self,
        Sample { now, trip, shortest_trip, size, ceiling, consumed }: Sample,
    ) -> Option<u64> {
        let elapsed = now.since(std::mem::replace(&mut self.answered_at, now));
        let carried = consumed - std::mem::replace(&mut self.consumed, consumed);
        let has_queued = trip > with_margin(self.quickest);
        let is_consumed_within =
            |time: Duration| u128::from(carried) * time.as_nanos() > u128::from(size) * elapsed.as_nanos();
        // The larger window takes effect only after a round trip, so its first interval gets a margin.
        let has_failed = has_queued || !is_consumed_within(with_margin(WINDOW_TIME_MAX));
        if let Some(before) = self.size_before.take().filter(|_| has_failed) {
            self.not_before = now.plus(RETRY_AFTER);
            return Some(before.min(size));
        }
        if trip <= shortest_trip + TOLERANCE || now < self.not_before {
            self.slow_probes = 0;
            return None;
        }
        // A probe that is much slower than those before begins a new series.
        if self.slow_probes == 0 || has_queued {
            self.slow_probes = 0;
            self.quickest = trip;
        }
        self.quickest = self.quickest.min(trip);
        self.slow_probes = self.slow_probes.saturating_add(1);
        let begins = self.slow_probes >= SLOW_PROBES && size < ceiling && is_consumed_within(WINDOW_TIME_MAX);
        self.size_before = begins.then_some(size);
        begins.then_some(ceiling.min(2 * size))
    }
}

fn with_margin(time: Duration) -> Duration {
    time + time / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_an_upload_at_the_ceiling_does_not_delay_the_next_trial() {
        let mut trial = Trial::default();
        let mut sample = Sample {
            now: ClockTime::START,
            trip: Duration::from_millis(600),
            shortest_trip: Duration::from_millis(40),
            size: 0,
            ceiling: 896 << 10,
            consumed: 0,
        };
        let mut probe = |size, windows_consumed| {
            sample.now = sample.now.plus(Duration::from_secs(5));
            sample.consumed += size * windows_consumed;
            trial.note(Sample { size, ..sample })
        };
        for windows_consumed in [8, 8, 8, 8, 0] {
            probe(896 << 10, windows_consumed);
        }
        assert_eq!(probe(64 << 10, 8), Some(128 << 10));
    }
}
