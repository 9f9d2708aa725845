//! Notices that the ceiling of a window sets the rate of its lane, and not the link, the handler or the sender.
//!
//! Such a lane carries about one window in each cycle. A cycle is a round trip on the idle link, or the step of a
//! host that turns at a fixed rate, which shows as a rest between two grants.

use std::time::Duration;

use crate::clock::ClockTime;

const PERIOD: Duration = Duration::from_secs(1);
/// The ceiling must limit the lane in this many periods in a row.
const PERIODS: u8 = 2;
/// The shortest rest between two grants that ends a cycle.
const REST: Duration = Duration::from_millis(2);
/// Fewer cycles in a period are single bursts of the sender.
const CYCLES_MIN: u32 = 8;

/// Watches the grants of a window that has reached its ceiling.
#[derive(Debug)]
pub(super) struct CeilingWatch {
    /// When the period began, and how much was consumed then.
    began: (ClockTime, u64),
    granted_at: ClockTime,
    rests: u32,
    periods: u8,
}

impl CeilingWatch {
    pub(super) fn new(now: ClockTime, consumed: u64) -> Self {
        Self { began: (now, consumed), granted_at: now, rests: 0, periods: 0 }
    }

    /// Notes a grant. `round_trip` is the shortest one of the connection. Returns whether the ceiling has limited
    /// the lane for long enough.
    pub(super) fn note(&mut self, now: ClockTime, consumed: u64, size: u64, round_trip: Duration) -> bool {
        self.rests += u32::from(now.since(std::mem::replace(&mut self.granted_at, now)) >= REST);
        let (took, carried) = (now.since(self.began.0), consumed - self.began.1);
        if took < PERIOD {
            return false;
        }
        let trips = took.as_nanos().checked_div(round_trip.as_nanos()).unwrap_or(0) as u64;
        let carries_a_window = |cycles: u64| {
            cycles >= CYCLES_MIN.into() && (size * 2 / 3..size * 4).contains(&(carried / cycles))
        };
        let is_limited = carries_a_window(self.rests.into()) || carries_a_window(trips);
        *self = Self { periods: if is_limited { self.periods + 1 } else { 0 }, ..Self::new(now, consumed) };
        self.periods >= PERIODS
    }
}
