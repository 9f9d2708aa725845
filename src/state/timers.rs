//! Timers other than liveness: attempts to connect and reminders in clock time, and time limits of handshakes
//! in watched time. An entry can outlive its intent or connection, so the caller checks whether a due entry
//! still applies.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::time::Duration;

use super::ids::IntentIx;
use super::peer::ConnectionId;
use crate::clock::{ClockTime, Moment, WatchTime};
use crate::collections::worklist::Worklist;

/// How long an attempt to connect may take until the connection is ready, in watched time.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);

/// All timers of one engine.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    retries: BinaryHeap<Reverse<(ClockTime, IntentIx)>>,
    /// Intents whose application lane is admitted and whose completion lane must be dialled. They come before
    /// all retries, because the time limit of their handshake runs already.
    completions: VecDeque<(ClockTime, IntentIx)>,
    /// In the order in which the handshakes began. They also run out of time in this order, because all have
    /// the same time limit.
    pub(crate) handshakes: VecDeque<(WatchTime, ConnectionId)>,
    /// Handshakes whose time is over, and that wait for their marks.
    pub(crate) overdue: Worklist<ConnectionId>,
    /// In the order in which the reminders fall due: all have the same interval.
    reminders: VecDeque<(ClockTime, ConnectionId)>,
    /// When one of the host's own certificates may need a warning.
    pub(crate) review_at: Option<ClockTime>,
}

impl Timers {
    /// Sets the next attempt of an intent.
    pub(crate) fn retry(&mut self, at: ClockTime, intent: IntentIx) {
        self.retries.push(Reverse((at, intent)));
    }

    /// Makes the dial of an intent's completion lane due now.
    pub(crate) fn complete(&mut self, now: ClockTime, intent: IntentIx) {
        self.completions.push_back((now, intent));
    }

    /// Drops the attempts of all intents for which `is_over` is true.
    pub(crate) fn forget_retries(&mut self, is_over: impl Fn(IntentIx) -> bool) {
        self.retries.retain(|&Reverse((_, intent))| !is_over(intent));
        self.completions.retain(|&(_, intent)| !is_over(intent));
    }

    /// Starts the time limit of a handshake.
    pub(crate) fn handshake(&mut self, moment: &Moment, connection: ConnectionId) {
        self.handshakes.push_back((moment.watched.plus(HANDSHAKE_TIMEOUT), connection));
    }

    /// Removes and returns the next intent whose attempt is due.
    pub(crate) fn next_retry(&mut self, now: ClockTime) -> Option<IntentIx> {
        if let Some((_, intent)) = self.completions.pop_front() {
            return Some(intent);
        }
        let &Reverse((at, intent)) = self.retries.peek()?;
        (at <= now).then(|| {
            self.retries.pop();
            intent
        })
    }

    /// Sets a reminder: the time at which the engine sends another reject to a fenced connection. A reminder
    /// makes no turn due, because removing such a connection is not urgent.
    pub(crate) fn remind(&mut self, at: ClockTime, connection: ConnectionId) {
        self.reminders.push_back((at, connection));
    }

    /// Removes and returns the next connection whose reminder is due.
    pub(crate) fn next_reminder(&mut self, now: ClockTime) -> Option<ConnectionId> {
        let &(at, connection) = self.reminders.front()?;
        (at <= now).then(|| {
            self.reminders.pop_front();
            connection
        })
    }

    pub(crate) fn reminder_at(&self) -> Option<ClockTime> {
        self.reminders.front().map(|&(at, _)| at)
    }

    pub(crate) fn reserve(&mut self, count: usize) {
        self.retries.reserve(count);
        self.handshakes.reserve(count);
    }

    /// Returns when the next attempt is due.
    pub(crate) fn retry_at(&self) -> Option<ClockTime> {
        let retry = self.retries.peek().map(|&Reverse((at, _))| at);
        let completion = self.completions.front().map(|&(at, _)| at);
        retry.into_iter().chain(completion).min()
    }

    /// Drops all timers.
    pub(crate) fn clear(&mut self) {
        self.retries.clear();
        self.completions.clear();
        self.handshakes.clear();
        self.overdue = Worklist::new();
        self.reminders.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_completion_lane_is_dialled_before_all_overdue_retries() {
        let now = ClockTime::START.plus(Duration::from_secs(10));
        let mut timers = Timers::default();
        timers.retry(ClockTime::START, IntentIx::at(1));
        timers.complete(now, IntentIx::at(2));
        assert_eq!(timers.retry_at(), Some(ClockTime::START));
        assert_eq!(
            [(); 3].map(|()| timers.next_retry(now)),
            [Some(IntentIx::at(2)), Some(IntentIx::at(1)), None]
        );
        timers.complete(now, IntentIx::at(2));
        assert_eq!(timers.retry_at(), Some(now));
        timers.forget_retries(|_| true);
        assert_eq!(timers.retry_at(), None);
        timers.complete(now, IntentIx::at(2));
        timers.clear();
        assert_eq!(timers.retry_at(), None);
    }
}
