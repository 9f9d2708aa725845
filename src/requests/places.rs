//! The limit on the requests that one member has from this host, like the prefetch count of AMQP.
//!
//! Each pending request takes one of the member's *places*. A request that was cancelled or has timed out is *abandoned*: its caller
//! has the outcome, but the member may still be working on it. So it keeps its place until the member answers it, or until
//! [`ABANDONED_TIME_MAX`] has passed.

use std::collections::VecDeque;
use std::time::Duration;

use crate::clock::ClockTime;

/// How long an abandoned request keeps its place without an answer, which a server may never send. With less, a long job would more
/// often get another one queued behind it. With more, a worker that has dropped a request would stay idle for longer.
pub(crate) const ABANDONED_TIME_MAX: Duration = Duration::from_secs(15);

/// The places of one member.
#[derive(Debug)]
pub(crate) struct Places {
    limit: u32,
    /// The correlation of each abandoned request, and when its place returns, the earliest first. `limit` bounds their number.
    abandoned: VecDeque<(u64, ClockTime)>,
    /// Whether a request to this one member was refused, so that the host waits for `Event::Writable`.
    pub(crate) is_wanted: bool,
}

impl Places {
    pub(crate) fn new(limit: u32) -> Self {
        Self { limit, abandoned: VecDeque::new(), is_wanted: false }
    }

    /// Returns whether a member with this many `pending` requests may get another.
    pub(crate) fn has_free(&self, pending: u32) -> bool {
        pending + self.abandoned() < self.limit
    }

    pub(crate) fn abandoned(&self) -> u32 {
        self.abandoned.len() as u32
    }

    /// Lets a request that the caller has given up `now` keep its place.
    pub(crate) fn abandon(&mut self, correlation: u64, now: ClockTime) {
        self.abandoned.push_back((correlation, now.plus(ABANDONED_TIME_MAX)));
    }

    /// Frees the place of an abandoned request at its late answer. Returns false if no such request has one.
    pub(crate) fn answer(&mut self, correlation: u64) -> bool {
        let at = self.abandoned.iter().position(|(each, _)| *each == correlation);
        at.and_then(|at| self.abandoned.remove(at)).is_some()
    }

    /// Frees the places whose time is over. Returns whether there were any.
    pub(crate) fn expire(&mut self, now: ClockTime) -> bool {
        let expired = self.abandoned.partition_point(|(_, until)| *until <= now);
        self.abandoned.drain(..expired);
        expired > 0
    }

    /// Returns when [`Self::expire`] frees the next place.
    pub(crate) fn expires_at(&self) -> Option<ClockTime> {
        self.abandoned.front().map(|(_, until)| *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> ClockTime {
        ClockTime::START.plus(Duration::from_secs(seconds))
    }

    #[test]
    fn only_its_own_answer_frees_the_place_of_an_abandoned_request() {
        let mut places = Places::new(3);
        places.abandon(7, at(0));
        places.abandon(8, at(0));
        assert_eq!([0, 1].map(|pending| places.has_free(pending)), [true, false]);
        assert_eq!([9, 8, 8].map(|correlation| places.answer(correlation)), [false, true, false]);
        assert_eq!([1, 2].map(|pending| places.has_free(pending)), [true, false]);
    }

    #[test]
    fn each_place_returns_15_s_after_its_request_was_given_up() {
        let mut places = Places::new(3);
        for (correlation, seconds) in [(1, 0), (2, 4), (3, 4)] {
            places.abandon(correlation, at(seconds));
        }
        assert_eq!((places.expires_at(), places.expire(at(14))), (Some(at(15)), false));
        assert_eq!((places.expire(at(15)), places.abandoned(), places.expires_at()), (true, 2, Some(at(19))));
        assert_eq!((places.expire(at(19)), places.abandoned(), places.expires_at()), (true, 0, None));
    }
}
