//! What one turn leaves to the next: when each task needs a turn, how long it has waited, and what that allows it.

use std::time::Duration;

use crate::clock::{ClockTime, Moment, RealTime, WATCH_AGAIN, WATCH_STEP, nanos};
use crate::collections::deadline_queue::DeadlineQueue;
use crate::task::{PendingSet, Task, Tasks};

/// One step takes so many items that need no system call, such as requests that end.
pub(crate) const ITEMS_PER_STEP: usize = 16;
/// Work for peers gets an allowance after the first wait, and is completed after the second. The promise is 500 ms, and
/// completing takes time, too.
const OVERRUN_FROM: Duration = Duration::from_millis(100);
pub(crate) const COMPLETE_FROM: Duration = Duration::from_millis(450);
/// The most that one turn adds to its budget for opening and closing connections, and for events.
const CHURN_TIME_MAX: Duration = Duration::from_millis(500);
const EVENT_TIME_MAX: Duration = Duration::from_millis(25);

/// Why a turn is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum DueReason {
    /// Some work is left to do.
    WorkLeft,
    /// A probe or a beacon is due.
    Probe,
    /// It is time to check the socket of a silent peer for unread records.
    Look,
    /// A deadline or a handshake runs in watched time. One turn adds at most 1 s of watched time,
    /// so the next turn must come before 1 s has passed.
    Watch,
    /// The last records of an ended connection may still arrive.
    HalfClosed,
    /// Records for a peer wait for room in its full queue.
    QueueFull,
    /// A request times out.
    TimeOut,
    /// A connection attempt is due.
    Retry,
    /// The process may have free file descriptors again, or may have used up the last ones.
    Descriptors,
    /// The host is relocating or draining, and its time to stop has come. Or the drain of one registration is done.
    Leaving,
    /// A peer must be told that its messages were handled.
    Confirmation,
    /// A connection that this host ends in order has run out of time, or is done.
    Closing,
    /// A ping, a dial or a time limit of a STREAM session is due.
    Session,
    /// It is time to look for credit and buffers that a burst has left unused.
    Reclaim,
}

pub(crate) type Due = Option<(ClockTime, DueReason)>;

/// What a task needs, as things stand.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Need {
    /// From when on it has a step to take.
    pub(crate) at: ClockTime,
    /// Why that makes a turn due. `None` if it waits for a turn that comes anyway.
    reason: Option<DueReason>,
    pub(crate) recheck: Recheck,
}

/// When the scheduler asks a task again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Recheck {
    /// When it is announced, or its time has come.
    Announced,
    /// Whenever the next turn is planned, because it depends on state that is not tracked.
    Always,
    /// The same, and each turn passes over its list. Only its time makes a turn due, and that stands until a pass is complete.
    /// Otherwise two passes that exceed the budget together would keep the host turning for ever.
    BetweenPasses,
    InPass,
}

impl Need {
    pub(crate) const NONE: Self = Self::without_wakeup(None);

    pub(crate) const fn work(has_work: bool) -> Self {
        if has_work { Self::timer(DueReason::WorkLeft, Some(ClockTime::START)) } else { Self::NONE }
    }

    pub(crate) const fn timer(reason: DueReason, at: Option<ClockTime>) -> Self {
        if at.is_some() { Self { reason: Some(reason), ..Self::without_wakeup(at) } } else { Self::NONE }
    }

    pub(crate) fn due(due: Due) -> Self {
        due.map_or(Self::NONE, |(at, reason)| Self::timer(reason, Some(at)))
    }

    /// The next deadline of a queue. Each turn passes over those that are over, and one is due for them after the time `again`.
    pub(crate) fn deadlines(
        reason: DueReason,
        queue: &DeadlineQueue,
        again: Duration,
        moment: &Moment,
    ) -> Self {
        let Some(until) = queue.due_at(moment.watched, again) else { return Self::NONE };
        let reason = if until.since(moment.watched) > WATCH_AGAIN { DueReason::Watch } else { reason };
        let is_over = queue.first(moment.watched).is_some_and(|(_, is_over)| is_over);
        Self::timer(reason, Some(moment.watches(until))).in_passes(is_over, queue.is_in_pass(moment.watched))
    }

    /// Work for any turn from this time on.
    pub(crate) const fn without_wakeup(at: Option<ClockTime>) -> Self {
        let at = if let Some(at) = at { at } else { ClockTime::END };
        Self { at, reason: None, recheck: Recheck::Announced }
    }

    pub(crate) const fn or_work(self, has_work: bool) -> Self {
        if has_work { Self::work(true) } else { self }
    }

    pub(crate) const fn wakes_only_if(self, is_due: bool) -> Self {
        if is_due { self } else { Self { reason: None, ..self } }
    }

    /// Lets the task wait, for as long as it `must`.
    pub(crate) const fn blocked_if(self, must: bool) -> Self {
        if must { Self::NONE.rechecked_if(true) } else { self }
    }

    pub(crate) const fn rechecked_if(self, has_entries: bool) -> Self {
        if has_entries && !self.has_passes() { Self { recheck: Recheck::Always, ..self } } else { self }
    }

    pub(crate) const fn in_passes(self, has_entries: bool, is_in_pass: bool) -> Self {
        match (has_entries, is_in_pass) {
            (_, true) => Self { recheck: Recheck::InPass, ..self },
            (true, false) => Self { recheck: Recheck::BetweenPasses, ..self },
            (false, false) => self,
        }
    }

    /// Returns the need of a task whose pass is complete. Its new time counts, also if it is later.
    pub(crate) const fn after_pass(self) -> Self {
        if self.has_passes() { Self { recheck: Recheck::Always, ..self } } else { self }
    }

    pub(crate) const fn has_passes(self) -> bool {
        matches!(self.recheck, Recheck::BetweenPasses | Recheck::InPass)
    }
}

#[derive(Debug)]
pub(crate) struct Schedule {
    pub(crate) pending_set: PendingSet,
    /// The tasks that have a time, and those times. That of work which is left lies in the past.
    armed: Tasks,
    times: [(ClockTime, Option<DueReason>); Task::COUNT],
    /// The earliest of these times, and the earliest that makes a turn due.
    first: ClockTime,
    pub(crate) first_due: Due,
    /// The tasks that a turn has left although they were due, and the time of the first such turn.
    deferred: Tasks,
    deferred_since: [ClockTime; Task::COUNT],
    /// The tasks with which the next turn begins.
    pub(crate) leading_tasks: Tasks,
    /// The engine expects the next turn by this time. Only a much later turn can be a stall.
    pub(crate) wanted_at: Option<ClockTime>,
    /// When the present turn began. Its poll came after that, or some microseconds before.
    pub(crate) polled_at: RealTime,
    pub(crate) calls: HostCalls,
}

/// How the host calls for turns. The turns of one `turn_for` are one call.
#[derive(Debug, Default)]
pub(crate) struct HostCalls {
    called_at: ClockTime,
    last_gap: u64,
    /// The expected time until the next call, in nanoseconds. Work with a deadline must not be left for that long.
    pub(crate) gap: u64,
    /// When the last turn ended, plus the time that the host has spent in `wait` since.
    pub(crate) returned_at: ClockTime,
    /// The nanoseconds that the host has spent outside the engine just before this call.
    absence: u64,
    /// The part of that absence in which work was waiting. A host that leaves work in every frame is taken to do so again.
    absence_with_work: u64,
    /// The time of the last call after a stall.
    last_stall_at: ClockTime,
}

impl HostCalls {
    /// Returns how long the host was outside the engine just before this call.
    pub(crate) fn absence(&self) -> Duration {
        Duration::from_nanos(self.absence)
    }
}

impl Schedule {
    pub(crate) fn new(pending_set: PendingSet) -> Self {
        Self {
            pending_set,
            armed: Tasks::NONE,
            times: [(ClockTime::END, None); Task::COUNT],
            first: ClockTime::END,
            first_due: None,
            deferred: Tasks::NONE,
            deferred_since: [ClockTime::START; Task::COUNT],
            leading_tasks: Tasks::ALL,
            wanted_at: None,
            polled_at: RealTime::START,
            calls: HostCalls::default(),
        }
    }

    /// Announces the tasks whose time has come.
    #[inline]
    pub(crate) fn expire(&self, now: ClockTime) {
        if self.first <= now {
            for number in self.armed.filter(|number| self.times[*number].0 <= now) {
                self.pending_set.announce(Tasks::of_number(number));
            }
        }
    }

    /// Takes the answer of a task. It stays on the agenda for as long as it must be asked again.
    #[inline]
    pub(crate) fn note(&mut self, task: Task, need: Need, now: ClockTime) {
        let mut pending_set = self.pending_set.tasks();
        pending_set.set(task, need.at <= now || need.recheck != Recheck::Announced);
        self.pending_set.replace(pending_set);
        if self.times[task as usize] != (need.at, need.reason) {
            self.arm(task, need, now);
        }
    }

    #[inline(never)]
    fn arm(&mut self, task: Task, need: Need, now: ClockTime) {
        let before = self.times[task as usize].0;
        if need.has_passes() && before < need.at {
            return;
        }
        self.times[task as usize] = (need.at, need.reason);
        self.armed.set(task, need.at < ClockTime::END);
        if self.deferred.contains(task) {
            self.deferred.set(task, need.at <= now);
            // A task that is never done has waited only as long as its oldest item.
            self.deferred_since[task as usize] = self.deferred_since[task as usize].max(need.at);
        }
        if self.first_due.is_none_or(|(first, _)| before.min(need.at) <= first) {
            let times = self.armed.map(|number| self.times[number]);
            self.first = times.clone().map(|(at, _)| at).min().unwrap_or(ClockTime::END);
            self.first_due = times.filter_map(|(at, reason)| Some((at, reason?))).min();
        }
    }

    /// Returns whether a task has a step to take, by its last answer.
    pub(crate) fn is_due(&self, task: Task, now: ClockTime) -> bool {
        self.times[task as usize].0 <= now
    }

    /// Returns whether the schedule would let a task with this need wait too long.
    pub(crate) fn misses(&self, task: Task, need: Need) -> bool {
        let (at, reason) = self.times[task as usize];
        !self.pending_set.tasks().contains(task)
            && (need.has_passes()
                || need.at < at
                || need.at < ClockTime::END && need.reason.is_some() && reason.is_none())
    }

    /// Notes that a turn has had no time for the rest of a task.
    pub(crate) fn defer(&mut self, task: Task, now: ClockTime) {
        if self.is_due(task, now) && !self.deferred.contains(task) {
            self.deferred.set(task, true);
            self.deferred_since[task as usize] = now;
        }
    }

    /// Takes the beginning of a call.
    ///
    /// An idle host sleeps for long, and a busy one may be late once. So a long gap counts only if the host has left work
    /// waiting after a long gap, for another long gap.
    #[inline]
    pub(crate) fn note_call(&mut self, moment: &Moment) {
        let calls = &mut self.calls;
        let gap = moment.now.nanos_since(std::mem::replace(&mut calls.called_at, moment.now));
        let last_gap = std::mem::replace(&mut calls.last_gap, gap);
        calls.gap = gap.min(if self.deferred.is_empty() { calls.gap } else { last_gap });
        calls.absence = moment.now.nanos_since(calls.returned_at);
        calls.absence_with_work =
            if self.deferred.is_empty() { calls.absence.min(calls.gap) } else { calls.absence };
        if gap > nanos(WATCH_STEP) {
            // The work of a stall falls due all at once, and needs its time. A wait that has had this excuse gets no second one.
            let last_stall_at = std::mem::replace(&mut calls.last_stall_at, moment.now);
            self.deferred_since
                .iter_mut()
                .filter(|since| **since > last_stall_at)
                .for_each(|since| *since = moment.now);
        }
    }

    /// Returns for how long the turns have left a task.
    pub(crate) fn waited(&self, task: Task, now: ClockTime) -> Duration {
        if self.deferred.contains(task) {
            now.since(self.deferred_since[task as usize])
        } else {
            Duration::ZERO
        }
    }

    /// Returns whether reading ahead would soon need an allowance. A smaller window takes effect only after two more rounds, so this
    /// must be true well before that.
    pub(crate) fn is_reading_behind(&self, now: ClockTime) -> bool {
        self.waited(Task::ReadingAhead, now) > OVERRUN_FROM / 4
    }

    /// Returns the nanoseconds that events may take on top of the default budget: as long as the host was away.
    #[inline]
    pub(crate) fn event_overrun_budget(&self) -> u64 {
        self.calls.absence.min(nanos(EVENT_TIME_MAX))
    }

    /// Returns the nanoseconds beyond the budget for a task that opens or closes connections.
    ///
    /// That is half of the time which the host has just taken for itself, between its calls or by the `overrun` of a slow handler.
    /// Unused time is not saved up, or a host with frames of 1 ms would get one very long turn when a crowd arrives.
    pub(crate) fn churn_overrun_budget(&self, task: Task, now: ClockTime, overrun: u64) -> u64 {
        let host_time = self.calls.absence_with_work.saturating_add(overrun);
        if nanos(self.waited(task, now)).saturating_add(host_time) <= nanos(OVERRUN_FROM) {
            return 0;
        }
        (host_time / 2).min(nanos(CHURN_TIME_MAX))
    }

    /// Returns the nanoseconds beyond the budget for a task that keeps peers alive. What it leaves waits for one more gap.
    pub(crate) fn liveness_overrun_budget(&self, task: Task, now: ClockTime) -> u64 {
        let wait = nanos(self.waited(task, now)).saturating_add(self.calls.gap);
        if wait >= nanos(COMPLETE_FROM) {
            return u64::MAX;
        }
        // Time that is not used early must be made up in longer turns. So the first half of a gap comes four times as fast.
        let part = self.calls.gap * wait.saturating_sub(nanos(OVERRUN_FROM))
            / (nanos(COMPLETE_FROM) - nanos(OVERRUN_FROM));
        part.max((4 * part).min(self.calls.gap / 2))
    }
}
