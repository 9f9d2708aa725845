//! Whether the process has file descriptors left. Without any, ZeroMQ accepts no connection and reports this
//! without end, so the engine ignores these reports. This module decides when to check, at most twice a
//! second, and when to notify the host.

use std::time::Duration;

use crate::clock::ClockTime;

/// The shortest time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How many descriptors must be free again before an exhaustion ends. A new socket and its context take about
/// this number of descriptors, and it exceeds the reserve that listeners leave.
const FREE_AGAIN: usize = 20;
/// How many checks in a row must find [`FREE_AGAIN`] free descriptors before an exhaustion ends. If one check
/// were enough, the host would get many events while descriptors come and go.
const FREE_CHECKS: u8 = 2;

/// The supply of file descriptors, as of the last check.
#[derive(Debug)]
pub(crate) struct FileDescriptors {
    /// When the process ran out of descriptors; `None` while some are left.
    exhausted: Option<ClockTime>,
    checked_at: ClockTime,
    /// Whether a descriptor was taken since the last check.
    used: bool,
    /// Whether a socket could not be opened since the last check, because no descriptor was left.
    missed: bool,
    /// During an exhaustion: how many checks in a row have found enough free descriptors.
    free_checks: u8,
}

/// A change that the host is notified of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Supply {
    /// No descriptor is left.
    Exhausted,
    /// Descriptors are free again. `lasted` is how long there was none.
    Free { lasted: Duration },
}

impl FileDescriptors {
    pub(crate) fn new(now: ClockTime) -> Self {
        Self { exhausted: None, checked_at: now, used: false, missed: false, free_checks: 0 }
    }

    /// Notes that a descriptor was taken.
    pub(crate) fn note_use(&mut self) {
        self.used = true;
    }

    /// Notes that a socket could not be opened.
    pub(crate) fn note_missed(&mut self) {
        self.missed = true;
    }

    /// Ends the checks, because the host stops.
    pub(crate) fn stop(&mut self) {
        (self.exhausted, self.used, self.missed) = (None, false, false);
    }

    /// Returns when the process ran out of descriptors; `None` while some are left.
    pub(crate) fn exhausted_since(&self) -> Option<ClockTime> {
        self.exhausted
    }

    /// Returns when the next check may come.
    pub(crate) fn check_at(&self) -> ClockTime {
        self.checked_at.plus(CHECK_INTERVAL)
    }

    /// Returns whether that check makes a turn due: no descriptor is left, one was wanted since the last check, or the turn at `now`
    /// has had no time for it.
    pub(crate) fn is_in_doubt(&self, now: ClockTime) -> bool {
        self.exhausted.is_some() || self.used || self.missed || self.check_at() <= now
    }

    /// Checks the supply and returns a change. `has` says whether a given number of descriptors is free.
    pub(crate) fn check(&mut self, now: ClockTime, has: impl Fn(usize) -> bool) -> Option<Supply> {
        let is_missed = std::mem::take(&mut self.missed);
        (self.checked_at, self.used) = (now, false);
        match self.exhausted {
            None if is_missed || !has(1) => {
                self.exhausted = Some(now);
                return Some(Supply::Exhausted);
            }
            Some(_) if is_missed || !has(FREE_AGAIN) => self.free_checks = 0,
            Some(_) if self.free_checks + 1 < FREE_CHECKS => self.free_checks += 1,
            Some(since) => {
                (self.exhausted, self.free_checks) = (None, 0);
                return Some(Supply::Free { lasted: now.since(since) });
            }
            None => {}
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks every half second. `free` has the number of free descriptors at each check.
    fn checks<const N: usize>(free: [usize; N]) -> [Option<Supply>; N] {
        let start = ClockTime::START;
        let mut known = FileDescriptors::new(start);
        let mut step = 0;
        free.map(|free| {
            step += 1;
            known.check(start.plus(CHECK_INTERVAL * step), |wanted| free >= wanted)
        })
    }

    const END: Option<Supply> = Some(Supply::Exhausted);

    #[test]
    fn exhaustion_is_reported_once_and_ends_after_two_checks_with_enough_free() {
        let ended = Some(Supply::Free { lasted: CHECK_INTERVAL * 3 });
        assert_eq!(checks([1, 0, 0, 20, 20, 20]), [None, END, None, None, ended, None]);
    }

    #[test]
    fn file_descriptors_that_come_and_go_do_not_end_an_exhaustion() {
        assert_eq!(checks([0, 20, 19, 20, 0, 20, 1]), [END, None, None, None, None, None, None]);
    }

    #[test]
    fn a_socket_that_cannot_be_opened_counts_as_exhaustion() {
        let start = ClockTime::START;
        let mut known = FileDescriptors::new(start);
        assert!(!known.is_in_doubt(start) && known.is_in_doubt(start.plus(CHECK_INTERVAL)));
        known.note_missed();
        assert_eq!((known.is_in_doubt(start), known.check_at()), (true, start.plus(CHECK_INTERVAL)));
        assert_eq!(known.check(start.plus(CHECK_INTERVAL), |_| true), END);
        assert_eq!(known.exhausted_since(), Some(start.plus(CHECK_INTERVAL)));
    }
}
