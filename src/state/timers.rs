//! Timers other than liveness: attempts to connect and reminders in clock time, and time limits of handshakes
//! in watched time. An entry can outlive its intent or connection, so the caller checks whether a due entry
//! still applies.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use super::ids::{ConnectionIx, IntentIx};
use super::peer::ConnectionId;
use crate::clock::{ClockTime, Moment};
use crate::collections::deadline_queue::DeadlineQueue;
use crate::io::HANDSHAKE_TIMEOUT;

/// The periodic scan that sets and lifts the cap on TCP's retransmission time-out.
#[derive(Debug, Default)]
pub(crate) struct CapScan {
    /// When the next scan is due, or the present one was.
    pub(crate) at: ClockTime,
    /// The index of the next link.
    pub(crate) next: u32,
    /// Whether the host has ever registered sessions that the cap helps.
    pub(crate) has_sessions: bool,
}

/// All timers of one engine.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    retries: BinaryHeap<Reverse<(ClockTime, IntentIx)>>,
    /// By the number of the connection.
    pub(crate) handshakes: DeadlineQueue,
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

    /// Makes the dial of an intent's completion lane due before all retries, because the time limit of its handshake runs already.
    pub(crate) fn complete(&mut self, intent: IntentIx) {
        self.retry(ClockTime::START, intent);
    }

    /// Drops the attempts of all intents for which `is_over` is true.
    pub(crate) fn forget_retries(&mut self, is_over: impl Fn(IntentIx) -> bool) {
        self.retries.retain(|&Reverse((_, intent))| !is_over(intent));
    }

    /// Starts the time limit of a handshake.
    pub(crate) fn handshake(&mut self, moment: &Moment, connection: ConnectionIx) {
        self.handshakes.set(connection.number(), moment.watched.plus(HANDSHAKE_TIMEOUT));
    }

    /// Removes and returns the next intent whose attempt is due.
    pub(crate) fn next_retry(&mut self, now: ClockTime) -> Option<IntentIx> {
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
        self.retries.peek().map(|&Reverse((at, _))| at)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_completion_lane_is_dialled_before_all_overdue_retries() {
        let now = ClockTime::START.plus(Duration::from_secs(10));
        let mut timers = Timers::default();
        timers.retry(ClockTime::START.plus_nanos(1), IntentIx::at(1));
        timers.complete(IntentIx::at(2));
        assert_eq!(
            [(); 3].map(|()| timers.next_retry(now)),
            [Some(IntentIx::at(2)), Some(IntentIx::at(1)), None]
        );
        timers.complete(IntentIx::at(2));
        timers.forget_retries(|_| true);
        assert_eq!(timers.retry_at(), None);
    }
}
