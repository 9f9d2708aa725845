//! Decides which requests a server declines under `shed_load`. A server that keeps up declines none, and an overloaded one spends
//! its time on answers that still come in time.
//!
//! A request's *time-out* here is the time that it had left when it arrived.
//!
//! | a request that has waited for | is |
//! |---|---|
//! | up to a quarter of its time-out | handled |
//! | up to three quarters | declined while the server *sheds*, and otherwise handled |
//! | longer | declined, and is *evidence* of overload |
//!
//! A request of the second row is evidence too if its caller times out before the answer arrives, because the time on the way is
//! unknown. Evidence makes the server shed, until it has declined nothing for two time-outs. One limit alone would not do: a quarter
//! declines the bursts of a healthy server, and with three quarters a slow handler gives only late answers.
//!
//! A caller can also be less patient than its time-out says, and cancel or leave. But callers do that for many reasons, so it is evidence
//! only in a [`Backlog`] that outlasts any healthy burst, and in which they give up over a quarter of the requests.
//!
//! A request that has waited long for its own caller to make room for an answer is declined like any other, but is no evidence.
//!
//! Shedding concerns the longest time-out among the evidence, and shorter ones. So a hasty caller cannot get the requests of a
//! patient one declined.

use crate::clock::ClockTime;

/// Shedding ends after this many time-outs without a decline. With fewer, an overload that comes in bursts would begin with long
/// waits each time. With more, a server that has recovered would decline bursts for longer.
const QUIET_TIMEOUTS: u64 = 2;
/// Shedding also ends after this many time-outs in all. Otherwise one stall would make a server shed for ever, if a caller replaces
/// each declined request at once. With fewer, a lasting overload would more often pass through a time of long waits.
const SHEDDING_TIMEOUTS_MAX: u64 = 16;
/// Callers must cancel more than one in so many requests of a backlog. With more, a busy server would shed for the occasional cancellation.
/// With fewer, it would waste more of its time on answers that nobody waits for.
const CANCELLED_DIVISOR: u32 = 4;

/// The wait of one request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wait {
    pub(crate) arrived: ClockTime,
    /// In nanoseconds, like `timeout`.
    pub(crate) waited: u64,
    pub(crate) timeout: u64,
    pub(crate) caller: Caller,
    /// Whether an earlier check has found it [long](Self::is_long).
    pub(crate) was_long: bool,
}

/// Whether the caller of a request still waits for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caller {
    Waits,
    TimedOut,
    /// It has cancelled the request, or is gone.
    Cancelled,
}

impl Wait {
    #[inline]
    pub(crate) fn is_long(self) -> bool {
        self.waited > self.timeout / 4
    }

    #[inline]
    fn is_too_long(self) -> bool {
        self.waited > three_quarters(self.timeout)
    }
}

/// An unbroken series of long waits: each request had arrived when the one before it was checked.
#[derive(Debug, Default)]
struct Backlog {
    /// The checks of its first and its latest request.
    since: ClockTime,
    last: ClockTime,
    /// The longest time-out among its requests, in nanoseconds.
    timeout: u64,
    /// Its requests, and those of them that were cancelled. Both are halved in each half of that time-out, so that they follow the present.
    requests: u32,
    cancelled: u32,
    halved_at: ClockTime,
}

impl Backlog {
    fn note_long_wait(&mut self, wait: Wait, now: ClockTime) {
        if wait.arrived > self.last {
            *self = Self { since: now, halved_at: now, ..Self::default() };
        }
        (self.last, self.timeout) = (now, self.timeout.max(wait.timeout));
        if now.nanos_since(self.halved_at) > self.timeout / 2 {
            (self.requests, self.cancelled, self.halved_at) = (self.requests / 2, self.cancelled / 2, now);
        }
        self.requests = self.requests.saturating_add((!wait.was_long).into());
    }

    /// Notes that one of its requests was cancelled. Returns whether that is evidence of overload.
    fn note_cancelled(&mut self, timeout: u64, now: ClockTime) -> bool {
        self.cancelled = self.cancelled.saturating_add(1);
        // The long waits of a healthy burst lie between one and three quarters of its time-out.
        let is_lasting =
            self.last.nanos_since(self.since) > timeout / 2 && now.nanos_since(self.last) < timeout;
        is_lasting && self.cancelled > self.requests / CANCELLED_DIVISOR
    }
}

/// The latest period of shedding of one server or mesh node.
#[derive(Debug, Default)]
pub(crate) struct Overload {
    since: ClockTime,
    /// When it was last prolonged.
    last: ClockTime,
    /// The longest time-out among its evidence, in nanoseconds.
    timeout: u64,
    backlog: Backlog,
}

impl Overload {
    /// Returns whether to decline a request, and learns from it.
    #[inline]
    pub(crate) fn sheds(&mut self, wait: Wait, now: ClockTime) -> bool {
        if !wait.is_long() {
            return false;
        }
        self.backlog.note_long_wait(wait, now);
        if wait.is_too_long() || wait.caller == Caller::TimedOut {
            self.note_evidence(wait.timeout, now);
            return true;
        }
        // A request that was let through is counted at its end.
        if !wait.was_long {
            self.note_end(wait.caller, wait.timeout, now);
        }
        let is_shed = self.concerns(wait, now);
        if is_shed {
            self.prolong(wait.timeout, now);
        }
        is_shed
    }

    /// Returns whether to decline a request whose wait says nothing about the load.
    pub(crate) fn would_shed(&self, wait: Wait, now: ClockTime) -> bool {
        wait.is_too_long() || wait.is_long() && self.concerns(wait, now)
    }

    fn concerns(&self, wait: Wait, now: ClockTime) -> bool {
        self.is_shedding(now) && is_about_at_most(wait.timeout, self.timeout)
    }

    /// Notes whether the caller of a request with a long wait has waited for its end.
    pub(crate) fn note_end(&mut self, caller: Caller, timeout: u64, now: ClockTime) {
        let is_evidence = match caller {
            Caller::Waits => false,
            Caller::TimedOut => true,
            Caller::Cancelled => self.backlog.note_cancelled(timeout, now),
        };
        if is_evidence {
            self.note_evidence(timeout, now);
        }
    }

    /// Notes that a request with this time-out has waited too long to be answered in time.
    fn note_evidence(&mut self, timeout: u64, now: ClockTime) {
        if !self.is_shedding(now) {
            (self.since, self.last, self.timeout) = (now, now, timeout);
        }
        self.timeout = self.timeout.max(timeout);
        self.prolong(timeout, now);
    }

    /// A much shorter time-out prolongs nothing. It would keep the server shedding the requests of a patient caller.
    fn prolong(&mut self, timeout: u64, now: ClockTime) {
        if is_about_at_most(self.timeout, timeout) {
            self.last = now;
        }
    }

    fn is_shedding(&self, now: ClockTime) -> bool {
        now.nanos_since(self.last) < self.timeout.saturating_mul(QUIET_TIMEOUTS)
            && now.nanos_since(self.since) < self.timeout.saturating_mul(SHEDDING_TIMEOUTS_MAX)
    }
}

/// Compares two time-outs with some tolerance, because the requests of one caller arrive with different times left.
fn is_about_at_most(timeout: u64, other: u64) -> bool {
    three_quarters(timeout) <= other
}

fn three_quarters(nanos: u64) -> u64 {
    nanos - nanos / 4
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::model::{Dice, with_seeds};

    const SECOND: u64 = 1_000_000_000;

    fn at(nanos: u64) -> ClockTime {
        ClockTime::START.plus_nanos(nanos)
    }

    fn sheds(overload: &mut Overload, now: u64, waited: u64, timeout: u64) -> bool {
        overload.sheds(wait(now, waited, timeout, Caller::Waits), at(now))
    }

    fn wait(now: u64, waited: u64, timeout: u64, caller: Caller) -> Wait {
        Wait { arrived: at(now).minus_nanos(waited), waited, timeout, caller, was_long: false }
    }

    /// The declines of the latest period, from which each rule is worked out.
    #[derive(Default)]
    struct Model(Vec<Decline>);

    struct Decline {
        at: u64,
        timeout: u64,
        is_evidence: bool,
    }

    impl Model {
        fn longest(declines: &[Decline]) -> u64 {
            declines.iter().filter(|it| it.is_evidence).map(|it| it.timeout).max().unwrap_or(0)
        }

        fn is_shedding(&self, now: u64) -> bool {
            let longest = Self::longest(&self.0);
            let prolongs = |at: usize| 4 * self.0[at].timeout >= 3 * Self::longest(&self.0[..=at]);
            (0..self.0.len()).any(|at| prolongs(at) && now < self.0[at].at + 2 * longest)
                && now < self.0[0].at + 16 * longest
        }

        fn sheds(&mut self, Wait { waited, timeout, caller, .. }: Wait, now: u64) -> bool {
            if !self.is_shedding(now) {
                self.0.clear();
            }
            let is_evidence = 4 * waited > 3 * timeout || caller == Caller::TimedOut;
            let is_shed = 4 * waited > timeout && (is_evidence || 3 * timeout <= 4 * Self::longest(&self.0));
            self.0.extend(is_shed.then_some(Decline { at: now, timeout, is_evidence }));
            is_shed
        }
    }

    #[test]
    fn the_rule_agrees_with_a_list_of_all_declines() {
        with_seeds(100, |dice, _| {
            let (mut overload, mut model, mut now) = (Overload::default(), Model::default(), 0);
            let (step_max, rarity) = (dice.pick(&[10, 100, 1_000]), dice.pick(&[2, 20, 200]));
            for _ in 0..300 {
                now += dice.below(step_max) as u64;
                let timeout = dice.pick(&[0, 40, 96, 100, 128, 400]);
                let waited_max = if dice.below(rarity) == 0 { 2 * timeout } else { 3 * timeout / 4 };
                let (waited, timeout) = (dice.below(waited_max + 1) as u64, timeout as u64);
                let caller = if dice.below(5 * rarity) == 0 { Caller::TimedOut } else { Caller::Waits };
                let wait = wait(now, waited, timeout, caller);
                assert_eq!(overload.sheds(wait, at(now)), model.sheds(wait, now), "{wait:?} at {now}");
            }
        });
    }

    /// Plays a server with some workers for 200 time-outs of a second. `load` is in percent of its capacity. Returns the timely
    /// answers in percent of that capacity.
    fn goodput(dice: &mut Dice, workers: usize, handler: u64, load: u64) -> u64 {
        const END: u64 = 200 * SECOND;
        let (mut overload, mut arrivals, mut now) = (Overload::default(), VecDeque::new(), 0);
        let mean_gap = handler * 100 / load / workers as u64;
        while now < END {
            now += mean_gap / 2 + dice.below(mean_gap as usize) as u64;
            arrivals.push_back(now);
        }
        // When each worker is free, and whether its answer is then late.
        let (mut workers, mut timely) = (VecDeque::from(vec![(0, false); workers]), 0);
        while let Some(arrived) = arrivals.pop_front() {
            let now = workers[0].0.max(arrived);
            if std::mem::take(&mut workers[0].1) {
                overload.note_evidence(SECOND, at(now));
            }
            if !sheds(&mut overload, now, now - arrived, SECOND) {
                let is_late = now + handler > arrived + SECOND;
                timely += u64::from(!is_late);
                workers.pop_front();
                workers.push_back((now + handler, is_late));
            }
        }
        100 * timely * handler / (END * workers.len() as u64)
    }

    #[test]
    fn an_overloaded_server_answers_nine_tenths_of_its_capacity_in_time() {
        with_seeds(40, |dice, _| {
            let (workers, handler) = (dice.pick(&[1, 4, 16]), SECOND / 100 * (2 + dice.below(49) as u64));
            let load = dice.pick(&[200, 400]);
            let goodput = goodput(dice, workers, handler, load);
            assert!(goodput >= 90, "{goodput} % at {load} % load, with {workers} workers of {handler} ns");
        });
    }

    #[test]
    fn no_cancellations_get_a_request_of_a_healthy_burst_declined() {
        with_seeds(200, |dice, _| {
            let (mut overload, requests, rarity) =
                (Overload::default(), 1 + dice.below(300), 1 + dice.below(4));
            for start in [1, 2, 3].map(|burst| burst * SECOND) {
                for waited in (0..requests as u64).map(|at| at * three_quarters(SECOND) / requests as u64) {
                    let caller = if dice.below(rarity) == 0 { Caller::Cancelled } else { Caller::Waits };
                    assert!(
                        !overload.sheds(wait(start + waited, waited, SECOND, caller), at(start + waited))
                    );
                }
            }
        });
    }

    #[test]
    fn a_hasty_caller_makes_no_healthy_burst_a_lasting_backlog() {
        let mut overload = Overload::default();
        for now in (0..700).map(|step| step * SECOND / 1_000) {
            let caller = if now > SECOND / 2 { Caller::Cancelled } else { Caller::Waits };
            assert!(!overload.sheds(wait(now, now, SECOND, caller), at(now)));
            assert!(!sheds(&mut overload, now, now.min(SECOND / 200), SECOND / 100));
        }
    }

    #[test]
    fn a_lasting_backlog_is_shed_only_if_its_callers_cancel_much_of_it() {
        // Of each 100 requests in a time-out, so many in a row are cancelled.
        for (cancelled, is_overload) in [(1, false), (10, false), (60, true)] {
            let mut overload = Overload::default();
            let is_shed = (100..1_000).any(|number| {
                let caller = if number % 100 < cancelled { Caller::Cancelled } else { Caller::Waits };
                let now = number * SECOND / 100;
                overload.sheds(wait(now, SECOND / 2, SECOND, caller), at(now))
            });
            assert_eq!(is_shed, is_overload, "{cancelled}");
        }
    }

    #[test]
    fn a_hasty_caller_gets_no_request_of_a_patient_one_declined() {
        let mut overload = Overload::default();
        let patient = 2 * SECOND;
        assert!(sheds(&mut overload, 0, patient, patient));
        for now in (0..20).map(|step| step * SECOND / 2) {
            assert!(sheds(&mut overload, now, SECOND, SECOND));
        }
        assert!(!sheds(&mut overload, 10 * SECOND, patient * 3 / 4, patient));
        assert!(sheds(&mut overload, 10 * SECOND, SECOND / 2, SECOND));
    }
}
