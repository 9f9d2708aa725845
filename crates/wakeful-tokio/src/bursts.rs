//! Decides whether a record leaves at once in spite of `deferred_flush`.
//!
//! Deferring a write to the driver's next turn pays only if further calls join it, and otherwise lengthens a round trip by
//! a fifth. Nagle's algorithm would always write the first call at once. But then each `join!` of some requests would take
//! two writes, and a third more time. So the first call after a turn leaves at once only while calls have come singly.
//!
//! A wrong prediction costs one write, or the wait for one turn. That turn may come only after the calling task's next job, because
//! tokio lets no idle worker thread poll for input while the one that did so last is busy. A task often computes after a *one-way call*,
//! which is a message or a published record. So time that passes after such a call stands in for the turn that did not come.

use std::mem;

/// How many calls must stay alone after a burst. With fewer, a program that mixes both would more often pay for a second
/// write. With more, lone calls would be deferred for longer.
const LONE_CALLS_MIN: u8 = 8;

/// So much time after a one-way call counts as a turn. On Linux this means that the coarse clock has ticked.
const TURN_NANOS: i64 = 500_000;

#[derive(Default)]
pub(crate) struct Bursts {
    has_call_since_turn: bool,
    lone_calls_missing: u8,
    /// When the last one-way call ended, in the nanoseconds of the coarse clock.
    pub(crate) sent_at: i64,
    /// Whether that was the last call of all.
    was_one_way: bool,
}

impl Bursts {
    #[inline]
    pub(crate) fn expects_lone_call(&self) -> bool {
        !self.has_call_since_turn && self.lone_calls_missing == 0
    }

    /// Returns whether a one-way call has followed another call since the last turn.
    #[inline]
    pub(crate) fn is_one_way(&self) -> bool {
        self.has_call_since_turn && self.was_one_way && self.lone_calls_missing == LONE_CALLS_MIN
    }

    /// Returns whether a one-way burst goes on: the clock has not ticked since its last call.
    #[inline]
    pub(crate) fn is_under_way(&self, now: i64) -> bool {
        now - self.sent_at < TURN_NANOS && self.is_one_way()
    }

    /// Notes a request or an answer.
    #[inline]
    pub(crate) fn note_call(&mut self, now: impl FnOnce() -> i64) {
        if mem::take(&mut self.was_one_way) {
            self.note_time(now());
        }
        self.count_call();
    }

    /// Notes a one-way call, and returns whether its record should leave at once.
    #[inline]
    pub(crate) fn note_one_way_call(&mut self, now: i64) -> bool {
        self.note_time(now);
        (self.sent_at, self.was_one_way) = (now, true);
        let is_lone = self.expects_lone_call();
        self.count_call();
        is_lone
    }

    #[inline]
    fn count_call(&mut self) {
        let is_burst = mem::replace(&mut self.has_call_since_turn, true);
        self.lone_calls_missing =
            if is_burst { LONE_CALLS_MIN } else { self.lone_calls_missing.saturating_sub(1) };
    }

    #[inline]
    fn note_time(&mut self, now: i64) {
        if now - self.sent_at >= TURN_NANOS {
            self.note_turn();
        }
    }

    pub(crate) fn note_turn(&mut self) {
        self.has_call_since_turn = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: i64 = 1_000_000;

    /// Returns which calls leave at once, if they come at these milliseconds and no turn comes between them.
    fn lone(times: impl IntoIterator<Item = i64>) -> Vec<bool> {
        let mut bursts = Bursts::default();
        times.into_iter().map(|at| bursts.note_one_way_call((1_000 + at) * MILLISECOND)).collect()
    }

    #[test]
    fn a_task_that_computes_between_its_calls_writes_each_at_once() {
        assert_eq!(lone([0, 4, 20, 24]), [true; 4]);
    }

    #[test]
    fn of_a_burst_in_each_frame_only_the_very_first_record_is_written_alone() {
        for period in [16, 100, 5_000] {
            let written = lone((0..100).flat_map(|frame| [frame * period; 3]));
            assert!(written[0] && !written[1..].contains(&true));
        }
    }

    #[test]
    fn a_reply_after_a_job_makes_no_burst_with_the_record_before_the_job() {
        let mut bursts = Bursts::default();
        for start in (1..20).map(|job| job * 20 * MILLISECOND) {
            assert!(bursts.note_one_way_call(start));
            bursts.note_call(|| start + 20 * MILLISECOND);
        }
    }

    #[test]
    fn a_burst_is_over_after_eight_lone_calls() {
        let written = lone([0, 0].into_iter().chain((1..=9).map(|call| call * 10)));
        assert_eq!(written.iter().skip(2).position(|is_lone| *is_lone), Some(8));
    }
}
