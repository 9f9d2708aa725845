//! Detects a window-limited connection: one whose rate is set by the ceiling of its receive window
//! (`window_bytes_max`), and not by the link, the handler or the sender. The result is only a diagnosis, for a warning
//! in the log and for `FlowStatus::limited_by`.
//!
//! The receiver cannot see that a sender waits for credit. But such a connection carries about one window per *cycle*,
//! the time that credit needs to come back. A cycle is either a round trip on the idle link, or a *host frame*: one
//! iteration of a host that turns at a fixed rate, such as a game. The detector tries both.
//!
//! For example, a round trip of 50 ms gives 20 cycles per second. With a window of 896 KiB, 18 MB/s are one window per
//! cycle, so the ceiling is the limit. At 5 MB/s, something else is.

use std::time::Duration;

use crate::clock::{ClockTime, FIXED_RATE_GAP, nanos};

/// The shortest period of measurement. A shorter one would mistake a burst for a steady rate, and a longer one would
/// delay the warning.
const PERIOD: Duration = Duration::from_secs(1);
/// The connection must be window-limited in this many consecutive periods. With fewer, one busy second would cause a
/// warning. With more, shorter transfers would get none.
const PERIODS: u8 = 2;
/// The fewest cycles from which a period is judged. Fewer could be single bursts of the sender. A larger value would
/// overlook hosts with a low frame rate.
const CYCLES_MIN: u32 = 8;

/// Counts host frames: the gaps between turns that the host has spent on its own work, and not in waiting for input.
#[derive(Debug, Default)]
pub(crate) struct HostFrames {
    pub(crate) count: u64,
    /// How many nanoseconds the last wait for input took.
    pub(crate) waited: u64,
}

impl HostFrames {
    /// Notes the gap since the last turn. A host with its own poller may have waited for input without the engine's
    /// knowledge, so its gaps never count.
    #[inline]
    pub(crate) fn note(&mut self, gap_nanos: u64, has_own_poller: impl FnOnce() -> bool) {
        if gap_nanos >= nanos(FIXED_RATE_GAP) {
            let away = gap_nanos.saturating_sub(std::mem::take(&mut self.waited));
            self.count += u64::from(away >= nanos(FIXED_RATE_GAP) && !has_own_poller());
        }
    }
}

/// Running totals. The difference between two samples describes a period.
#[derive(Debug, Clone, Copy)]
pub(super) struct Totals {
    /// The credit that was consumed.
    pub(super) cost: u64,
    /// The wire frames that were received.
    pub(super) frames: u64,
    pub(super) records: u64,
    pub(super) host_frames: u64,
}

impl Totals {
    fn since(self, earlier: Self) -> Self {
        Self {
            cost: self.cost - earlier.cost,
            frames: self.frames - earlier.frames,
            records: self.records - earlier.records,
            host_frames: self.host_frames - earlier.host_frames,
        }
    }

    /// Returns whether the traffic of a period with this number of `cycles` looks limited by a window of `size`.
    fn is_window_limited(self, cycles: u64, size: u64) -> bool {
        if cycles < CYCLES_MIN.into() {
            return false;
        }
        // A sender of one frame or one record per cycle sets its own pace, even if each is as large as the window.
        let has_several_frames_per_cycle = 2 * self.frames >= 3 * cycles;
        let has_one_record_per_cycle = (cycles * 2 / 3..cycles * 3 / 2).contains(&self.records);
        // With less, the window has room. With much more, credit comes back faster than this kind of cycle.
        let has_one_window_per_cycle = (size * 2 / 3..size * 4).contains(&(self.cost / cycles));
        has_several_frames_per_cycle && !has_one_record_per_cycle && has_one_window_per_cycle
    }
}

/// Watches the grants of a window that has reached its ceiling.
#[derive(Debug)]
pub(super) struct CeilingWatch {
    period_began: ClockTime,
    /// The totals at `period_began`.
    before: Totals,
    /// The consecutive periods in which the connection was window-limited.
    limited_periods: u8,
}

impl CeilingWatch {
    pub(super) fn new(now: ClockTime, totals: Totals) -> Self {
        Self { period_began: now, before: totals, limited_periods: 0 }
    }

    /// Takes a sample at a grant. `size` is the window, and `round_trip` the connection's shortest round trip, or zero
    /// if none is known. Returns whether the ceiling has been the limit for [`PERIODS`] periods.
    pub(super) fn note(&mut self, now: ClockTime, totals: Totals, size: u64, round_trip: Duration) -> bool {
        let took = now.since(self.period_began);
        if took < PERIOD.max(round_trip * CYCLES_MIN) {
            return false;
        }
        let period = totals.since(self.before);
        let round_trips = took.as_nanos().checked_div(round_trip.as_nanos()).unwrap_or(0) as u64;
        let is_limited =
            period.is_window_limited(period.host_frames, size) || period.is_window_limited(round_trips, size);
        self.limited_periods = if is_limited { self.limited_periods + 1 } else { 0 };
        self.period_began = now;
        self.before = totals;
        self.limited_periods >= PERIODS
    }
}
