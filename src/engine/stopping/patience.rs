//! Decides how long a dropped engine waits for its last records. This module must not know a socket or a clock.

use std::time::Duration;

use crate::clock::RealTime;
use crate::io::{Backlog, CLOSE_LINGER};

/// The most time that the last records get while an engine is dropped. With less, a slow peer would miss more of a burst.
/// With more, a peer that trickles would hold up the end of a program for longer.
pub(super) const DROP_TIME_MAX: Duration = Duration::from_secs(5);
/// A dropped engine gives up its last records when none has moved for this long. With less, a peer with a slow handler
/// would seem frozen. With more, a frozen one would hold up the end of a program for longer.
const STALL_TIME_MAX: Duration = Duration::from_secs(2);
/// How often the backlog is measured, which takes a system call for each connection. No event tells that TCP has had its
/// acknowledgement, so with more the drop would return later.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(25);

/// The wait of one drop.
pub(super) struct Patience {
    begun: RealTime,
    time_max: Duration,
    /// The backlog at the last sample, and since when it has been that.
    last: Option<(Backlog, RealTime)>,
}

impl Patience {
    pub(super) fn begin(now: RealTime, time_max: Duration) -> Self {
        Self { begun: now, time_max, last: None }
    }

    /// Returns a time just before the end of the linger time, for which the peers may confirm even if nothing is left to send.
    pub(super) fn first_sample(&self) -> RealTime {
        self.begun.plus(CLOSE_LINGER - SAMPLE_INTERVAL)
    }

    /// Notes the backlog at `now`. Returns when the next sample is due, or `None` if the wait is over.
    pub(super) fn next_sample(&mut self, now: RealTime, backlog: Backlog) -> Option<RealTime> {
        let unchanged_since = self.last.filter(|(last, _)| *last == backlog).map(|(_, since)| since);
        let since = unchanged_since.unwrap_or(now);
        self.last = Some((backlog, since));
        // It takes two samples, because libzmq's thread may be about to refill a socket that the peer has just emptied.
        let has_left = backlog.is_empty() && unchanged_since.is_some();
        let end = since.plus(STALL_TIME_MAX).min(self.begun.plus(self.time_max));
        (!has_left && now < end).then(|| now.plus(SAMPLE_INTERVAL).min(end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many milliseconds a drop waits, if `bytes_at` gives its backlog at each time.
    fn wait(bytes_at: impl Fn(u64) -> u64) -> u64 {
        let millis = |time: RealTime| time.since(RealTime::START).as_millis() as u64;
        let mut patience = Patience::begin(RealTime::START, DROP_TIME_MAX);
        let mut now = patience.first_sample();
        while let Some(next) = patience.next_sample(now, Backlog::of_bytes(bytes_at(millis(now)))) {
            now = next;
        }
        millis(now)
    }

    #[test]
    fn without_a_backlog_the_wait_ends_with_the_linger_time() {
        assert_eq!(wait(|_| 0), 200);
    }

    #[test]
    fn the_wait_ends_when_the_backlog_has_left() {
        assert_eq!(wait(|at| 3_000_u64.saturating_sub(at)), 3_025);
    }

    #[test]
    fn a_backlog_that_stands_still_is_given_up_after_2_s() {
        assert_eq!(wait(|_| 1), 2_175);
        assert_eq!(wait(|at| 9_000 - at.min(1_000)), 3_000);
    }

    #[test]
    fn a_backlog_that_trickles_is_given_up_after_5_s() {
        assert_eq!(wait(|at| 9_000 - at / 1_900), 5_000);
    }
}
