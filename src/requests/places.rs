//! The limit on the requests that one member has from this host, like the prefetch count of AMQP.
//!
//! Each pending request takes one of the member's *places*. A request that was cancelled or has timed out is *abandoned*: its caller
//! has the outcome, but the member may still be working on it. So it keeps its place until the member answers it.
//!
//! That answer may never come: the worker hangs, or it has dropped the request and is idle. Only another request can tell which. So
//! after [`ABANDONED_TIME_MAX`] the request is *overdue*, and its place may take a *trial*: a request for which no other place is free.
//! If the member handles that or any other request, all overdue places are free. Otherwise the next trial waits for that time again.
//! A member that sheds a request meanwhile has shown that it is stuck, so all its places take only trials.

use std::collections::VecDeque;
use std::time::Duration;

use crate::clock::ClockTime;

/// How long the place of an abandoned request takes no other. With less, more jobs would fail behind a long or hung one. With more, a
/// worker that has dropped a request would stay idle for longer.
pub(crate) const ABANDONED_TIME_MAX: Duration = Duration::from_secs(15);

/// The places of one member. Requests are known by their correlations.
#[derive(Debug)]
pub(crate) struct Places {
    limit: u32,
    /// The abandoned requests, and when each will be overdue, the earliest first. `limit` bounds their number.
    abandoned: VecDeque<(u64, ClockTime)>,
    /// The last `limit` overdue requests.
    overdue: VecDeque<u64>,
    /// Whether it has shed a request since it has had overdue ones.
    is_stuck: bool,
    /// Set while the latest trial is too recent for another.
    next_trial_at: Option<ClockTime>,
    /// Whether a request to this one member was refused, so that the host waits for `Event::Writable`.
    pub(crate) is_wanted: bool,
}

impl Places {
    pub(crate) fn new(limit: u32) -> Self {
        let (abandoned, overdue) = Default::default();
        Self { limit, abandoned, overdue, is_stuck: false, next_trial_at: None, is_wanted: false }
    }

    /// Returns whether a member with this many `pending` requests is known to have room for another.
    pub(crate) fn has_free(&self, pending: u32) -> bool {
        self.free(pending) > 0
    }

    /// Returns for how many.
    pub(crate) fn free(&self, pending: u32) -> u32 {
        if self.is_stuck { 0 } else { self.limit.saturating_sub(pending + self.given_up()) }
    }

    /// Returns whether such a member may get a request, if only as a trial.
    pub(crate) fn takes_request(&self, pending: u32) -> bool {
        self.has_free(pending)
            || self.next_trial_at.is_none() && pending + (self.abandoned.len() as u32) < self.limit
    }

    /// Returns how many requests are abandoned or overdue.
    pub(crate) fn given_up(&self) -> u32 {
        (self.abandoned.len() + self.overdue.len()) as u32
    }

    /// Notes that a request has taken an overdue place.
    pub(crate) fn begin_trial(&mut self, now: ClockTime) {
        self.next_trial_at = Some(now.plus(ABANDONED_TIME_MAX));
    }

    /// Notes that the member has answered a request, and not shed it.
    pub(crate) fn note_handled(&mut self) {
        self.overdue.clear();
        (self.is_stuck, self.next_trial_at) = (false, None);
    }

    /// Notes that the member has shed a pending request, as its engine does while the handler hangs.
    pub(crate) fn note_shed(&mut self) {
        self.is_stuck = !self.overdue.is_empty();
    }

    /// Lets a request that the caller has given up `now` keep its place.
    pub(crate) fn abandon(&mut self, correlation: u64, now: ClockTime) {
        self.abandoned.push_back((correlation, now.plus(ABANDONED_TIME_MAX)));
    }

    /// Frees the place of an abandoned or overdue request at its late answer. Returns false if no such request has one.
    pub(crate) fn answer(&mut self, correlation: u64) -> bool {
        let before = self.given_up();
        self.abandoned.retain(|(each, _)| *each != correlation);
        self.overdue.retain(|each| *each != correlation);
        self.is_stuck &= !self.overdue.is_empty();
        self.given_up() < before
    }

    /// Lets the time pass. Returns whether that may allow a trial.
    pub(crate) fn expire(&mut self, now: ClockTime) -> bool {
        let expired = self.abandoned.partition_point(|(_, until)| *until <= now);
        self.overdue.extend(self.abandoned.drain(..expired).map(|(correlation, _)| correlation));
        self.overdue.drain(..self.overdue.len().saturating_sub(self.limit as usize));
        self.next_trial_at.take_if(|at| *at <= now);
        self.next_trial_at.is_none() && !self.overdue.is_empty()
    }

    /// Returns when [`Self::expire`] has work.
    pub(crate) fn expires_at(&self) -> Option<ClockTime> {
        self.abandoned.front().map(|(_, until)| *until).into_iter().chain(self.next_trial_at).min()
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

    /// Returns the places of a member whose only one is overdue.
    fn overdue() -> Places {
        let mut places = Places::new(1);
        places.abandon(1, at(0));
        assert_eq!((places.expires_at(), places.expire(at(14))), (Some(at(15)), false));
        assert!(!places.takes_request(0) && places.expire(at(15)));
        places
    }

    #[test]
    fn an_overdue_place_takes_one_trial_in_15_s() {
        let mut places = overdue();
        assert!(places.takes_request(0) && !places.has_free(0));
        places.begin_trial(at(20));
        assert_eq!((places.takes_request(0), places.expires_at()), (false, Some(at(35))));
        assert!(places.expire(at(35)) && places.takes_request(0) && !places.has_free(0));
    }

    #[test]
    fn it_is_free_after_its_own_answer_or_a_trial_that_was_handled() {
        let (mut answered, mut tried) = (overdue(), overdue());
        assert!(answered.answer(1) && answered.has_free(0));
        tried.begin_trial(at(20));
        tried.note_shed();
        assert!(!tried.has_free(0));
        tried.note_handled();
        assert_eq!((tried.has_free(0), tried.expires_at()), (true, None));
    }

    #[test]
    fn a_member_that_sheds_beside_an_overdue_place_takes_only_trials() {
        let mut places = Places::new(2);
        places.abandon(1, at(0));
        places.note_shed();
        assert!(places.expire(at(15)) && places.has_free(0));
        places.note_shed();
        assert!(!places.has_free(0) && places.takes_request(0));
        places.begin_trial(at(16));
        assert!(!places.takes_request(0));
        assert!(places.answer(1) && places.has_free(1));
    }

    #[test]
    fn unanswered_trials_take_no_more_places_than_the_limit() {
        let mut places = overdue();
        for trial in 2..10 {
            places.begin_trial(at(100 * trial));
            places.abandon(trial, at(100 * trial + 1));
            assert!(places.expire(at(100 * trial + 16)) && places.given_up() == 1);
        }
    }
}
