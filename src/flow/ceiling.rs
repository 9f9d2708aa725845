//! Notices that the ceiling of a window sets the rate of its connection, and not the link, the handler or the sender.
//!
//! Such a connection carries about one window in each cycle. A cycle is a round trip on the idle link, or the step of a
//! host that turns at a fixed rate.

use std::time::Duration;

use crate::clock::{ClockTime, FIXED_RATE_GAP, nanos};

const PERIOD: Duration = Duration::from_secs(1);
/// The ceiling must limit the connection in this many periods in a row.
const PERIODS: u8 = 2;
/// Fewer cycles in a period are single bursts of the sender.
const CYCLES_MIN: u32 = 8;

/// Counts the steps of a host: its absences between two turns in which it did not wait for input.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    pub(crate) count: u64,
    /// How many nanoseconds the last wait for input took.
    pub(crate) waited: u64,
}

impl Steps {
    /// Notes the time since the last turn. The waits of a host with its own poller are unknown, so it has no steps.
    #[inline]
    pub(crate) fn note(&mut self, gap_nanos: u64, has_own_poller: impl FnOnce() -> bool) {
        if gap_nanos >= nanos(FIXED_RATE_GAP) {
            let away = gap_nanos.saturating_sub(std::mem::take(&mut self.waited));
            self.count += u64::from(away >= nanos(FIXED_RATE_GAP) && !has_own_poller());
        }
    }
}

/// What a connection has carried since its start, and the count of the host's steps.
#[derive(Debug, Clone, Copy)]
pub(super) struct Totals {
    pub(super) cost: u64,
    pub(super) frames: u64,
    pub(super) records: u64,
    pub(super) host_frames: u64,
}

/// Watches the grants of a window that has reached its ceiling.
#[derive(Debug)]
pub(super) struct CeilingWatch {
    /// When the period began, and how much had been carried then.
    began: (ClockTime, Totals),
    periods: u8,
}

impl CeilingWatch {
    pub(super) fn new(now: ClockTime, totals: Totals) -> Self {
        Self { began: (now, totals), periods: 0 }
    }

    /// Notes a grant. `round_trip` is the shortest one of the connection. Returns whether the ceiling has limited
    /// the connection for long enough.
    pub(super) fn note(&mut self, now: ClockTime, totals: Totals, size: u64, round_trip: Duration) -> bool {
        let (began, before) = self.began;
        let (took, cost) = (now.since(began), totals.cost - before.cost);
        let (frames, records) = (totals.frames - before.frames, totals.records - before.records);
        if took < PERIOD.max(round_trip * CYCLES_MIN) {
            return false;
        }
        let trips = took.as_nanos().checked_div(round_trip.as_nanos()).unwrap_or(0) as u64;
        // One frame or one record in each cycle has waited for no credit, however large it is.
        let carries_a_window = |cycles: u64| {
            cycles >= CYCLES_MIN.into()
                && 2 * frames >= 3 * cycles
                && !(cycles * 2 / 3..cycles * 3 / 2).contains(&records)
                && (size * 2 / 3..size * 4).contains(&(cost / cycles))
        };
        let is_limited = carries_a_window(totals.host_frames - before.host_frames) || carries_a_window(trips);
        *self = Self { periods: if is_limited { self.periods + 1 } else { 0 }, ..Self::new(now, totals) };
        self.periods >= PERIODS
    }
}
