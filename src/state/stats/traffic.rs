//! The records sent on a connection, and the round trips of its probes. Snapshots, metrics and the log read
//! this. The engine itself only sizes its windows by the round trips.

use std::time::Duration;

use crate::clock::ClockTime;

/// The records sent on one connection.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Sent {
    /// Application records that the engine accepted for sending.
    pub(crate) records: u64,
    /// The size of these records in bytes, heads included.
    pub(crate) bytes: u64,
    /// How often a record was refused because the queue was full.
    pub(crate) queue_full: u64,
    /// How long accepted records have waited for credit or a slot, without the running wait.
    pub(crate) blocked: Duration,
    pub(crate) blocked_since: Option<ClockTime>,
}

impl Sent {
    /// Counts a record that was accepted for sending.
    #[inline]
    pub(crate) fn count(&mut self, bytes: usize) {
        self.records += 1;
        self.bytes += bytes as u64;
    }

    /// Notes whether accepted records are left after a flush. Asks for the time only if that has changed.
    pub(crate) fn note_blocked(&mut self, is_blocked: bool, now: impl FnOnce() -> ClockTime) {
        match (self.blocked_since, is_blocked) {
            (None, true) => self.blocked_since = Some(now()),
            (Some(_), false) => (self.blocked, self.blocked_since) = (self.blocked_until(now()), None),
            _ => {}
        }
    }

    /// Returns how long accepted records have waited in all.
    pub(crate) fn blocked_until(&self, now: ClockTime) -> Duration {
        self.blocked + self.blocked_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Adds the counts of another lane.
    pub(crate) fn add(&mut self, other: &Self, now: ClockTime) {
        self.blocked += other.blocked_until(now);
        self.records += other.records;
        self.bytes += other.bytes;
        self.queue_full += other.queue_full;
    }
}

/// The round trips of a connection's probes. Each begins when the probe is first sent.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RoundTrips {
    /// The unanswered probe, and when it was first sent.
    asked: Option<(u64, ClockTime)>,
    /// `None` before the first answer.
    pub(crate) measured: Option<Measured>,
}

/// The round trips so far.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Measured {
    pub(crate) last: Duration,
    /// A moving average. Each new round trip moves it by an eighth of the difference (as in TCP, RFC 6298).
    pub(crate) smoothed: Duration,
    pub(crate) worst: Duration,
}

impl RoundTrips {
    /// Notes that a probe was sent. A probe that is sent again keeps its first time.
    pub(crate) fn asked(&mut self, id: u64, now: ClockTime) {
        if self.asked.is_none_or(|(asked, _)| asked != id) {
            self.asked = Some((id, now));
        }
    }

    /// Notes that a probe was answered. Returns its round trip, or `None` if this probe was not waiting for
    /// an answer.
    pub(crate) fn answered(&mut self, id: u64, now: ClockTime) -> Option<Duration> {
        let (_, at) = self.asked.filter(|(asked, _)| *asked == id)?;
        self.asked = None;
        let trip = now.since(at);
        self.measured = Some(match self.measured {
            None => Measured { last: trip, smoothed: trip, worst: trip },
            Some(Measured { smoothed, worst, .. }) => {
                Measured { last: trip, smoothed: (smoothed * 7 + trip) / 8, worst: worst.max(trip) }
            }
        });
        Some(trip)
    }

    /// Returns when the unanswered probe was first sent.
    pub(crate) fn asked_at(&self) -> Option<ClockTime> {
        self.asked.map(|(_, at)| at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> ClockTime {
        ClockTime::START.plus(Duration::from_millis(millis))
    }

    #[test]
    fn a_round_trip_begins_at_the_first_send_and_ends_with_its_own_answer() {
        let mut trips = RoundTrips::default();
        trips.asked(1, at(0));
        trips.asked(1, at(5_000));
        trips.answered(2, at(5_010));
        assert_eq!((trips.asked_at(), trips.measured.is_some()), (Some(at(0)), false));
        trips.answered(1, at(5_010));
        trips.answered(1, at(5_020));
        assert_eq!(trips.asked_at(), None);
        assert_eq!(trips.measured.unwrap().last, Duration::from_millis(5_010));
    }

    #[test]
    fn the_smoothed_round_trip_moves_by_an_eighth_and_the_worst_stays() {
        let mut trips = RoundTrips::default();
        for (id, millis) in [(1, 80), (2, 0), (3, 8)] {
            trips.asked(id, at(0));
            trips.answered(id, at(millis));
        }
        let Measured { last, smoothed, worst } = trips.measured.unwrap();
        assert_eq!([last, smoothed, worst].map(|span| span.as_micros()), [8_000, 62_250, 80_000]);
    }
}
