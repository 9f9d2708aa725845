//! The scheduler's state between turns: a timer table with one due time per task, and the overrun budgets of deferred
//! tasks.
//!
//! # Due times
//!
//! A task states its [`Need`], and [`Schedule::note`] caches that. A task that can wait leaves the pending set until
//! its time comes, or until a write to its state announces it again. The earliest time tells the host how long it may
//! sleep.
//!
//! Invariant: the cached time of a task outside the pending set is never later than its true need. Debug builds verify
//! this after each turn with [`Schedule::misses`].
//!
//! # Overrun budgets
//!
//! A small turn budget must not starve heartbeats, or healthy peers would disconnect. The remedy is aging. A due task
//! for which a turn has no time is *deferred*. The scheduler estimates how late the task will be by the host's next
//! call, and from 100 ms on lets it overrun the turn budget. For a host that calls every 16 ms:
//!
//! | lateness by the next call | overrun budget |
//! |---|---|
//! | up to 100 ms | none |
//! | 120 ms | 3.7 ms |
//! | 144 to 275 ms | 8 ms, half of the interval |
//! | 400 ms | 13.7 ms |
//! | from 450 ms | unlimited: the turn completes the task |
//!
//! The ramp spreads the extra work over many turns, where a single threshold would cause one very long turn. Events,
//! and opening and closing connections, have simpler overrun budgets: they are proportional to the time that the host
//! has just taken for itself.

use std::time::Duration;

use crate::clock::{ClockTime, Moment, RealTime, WATCH_AGAIN, WATCH_STEP, nanos};
use crate::collections::deadline_queue::DeadlineQueue;
use crate::task::{PendingSet, Task, Tasks};

/// The number of cheap items in one step, such as requests that time out. The clock is read after each step, so with
/// fewer items those readings would dominate. With more, a step would overshoot a small budget.
pub(crate) const ITEMS_PER_STEP: usize = 16;
/// The lateness from which a task may overrun the turn budget. With less, short bursts would break the budget for no
/// gain. With more, fewer turns would share the extra work, and each would be longer.
const OVERRUN_FROM: Duration = Duration::from_millis(100);
/// The lateness from which a turn completes a liveness task at any cost. The manual promises 500 ms, and completing
/// takes time, too, so more would break that promise. Less would bring the long turn sooner and more often.
pub(crate) const COMPLETE_FROM: Duration = Duration::from_millis(450);
/// The largest overrun budget for opening and closing connections. With less, a host that turns about once a second
/// would accept a crowd too slowly, and handshakes would time out. With more, a long absence would be followed by a
/// long turn.
const CHURN_TIME_MAX: Duration = Duration::from_millis(500);
/// The largest overrun budget for events. With less, slow event handlers would fall behind in an ordinary frame loop.
/// With more, a burst of events would block the host for several frames.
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
    /// A connection that this host closes gracefully has run out of time, or is done.
    Closing,
    /// A ping, a dial or a time limit of a session is due.
    Session,
    /// It is time to look for credit and buffers that a burst has left unused.
    Reclaim,
}

/// When the next turn is due, and why. `None` if only input can make a turn due.
pub(crate) type Due = Option<(ClockTime, DueReason)>;

/// A task's answer to the scheduler's question "when must you run next?".
#[derive(Debug, Clone, Copy)]
pub(crate) struct Need {
    /// The time from which the task has a step to take. `ClockTime::START` means at once, and `ClockTime::END` never.
    pub(crate) at: ClockTime,
    /// Why the host must wake at that time. `None` if the task can wait for a turn that comes anyway.
    reason: Option<DueReason>,
    pub(crate) recheck: Recheck,
}

/// When the scheduler asks a task for its [`Need`] again.
///
/// Some tasks wait for something that announces nothing, such as room in a queue of libzmq. They poll: each turn makes
/// one *pass* over the task's list, even before the task's due time. That time only bounds how long the host may sleep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Recheck {
    /// When the task is announced, or its time has come.
    Announced,
    /// Whenever the next turn is planned, because the task depends on state that is not tracked.
    Always,
    /// Like `Always`, and the next turn begins a pass over the task's list.
    BetweenPasses,
    /// Like `Always`, and a pass is unfinished, so the scheduler takes further steps while it has time. An unfinished
    /// pass does not wake the host. If it did, two tasks whose passes exceed the budget together would keep the host
    /// turning for ever.
    InPass,
}

impl Need {
    pub(crate) const NONE: Self = Self::without_wakeup(None);

    /// Asks for a turn at once, if there is work.
    pub(crate) const fn work(has_work: bool) -> Self {
        if has_work { Self::timer(DueReason::WorkLeft, Some(ClockTime::START)) } else { Self::NONE }
    }

    /// Asks for a turn at the time `at`, if there is one.
    pub(crate) const fn timer(reason: DueReason, at: Option<ClockTime>) -> Self {
        if at.is_some() { Self { reason: Some(reason), ..Self::without_wakeup(at) } } else { Self::NONE }
    }

    pub(crate) fn due(due: Due) -> Self {
        due.map_or(Self::NONE, |(at, reason)| Self::timer(reason, Some(at)))
    }

    /// Asks for a turn at the next deadline of a queue. An expired deadline may stay queued, for example until its
    /// socket is read. Each turn then makes a pass over the expired ones, and the host sleeps for at most
    /// `retry_interval`.
    pub(crate) fn deadlines(
        reason: DueReason,
        queue: &DeadlineQueue,
        retry_interval: Duration,
        moment: &Moment,
    ) -> Self {
        let Some(until) = queue.due_at(moment.watched, retry_interval) else { return Self::NONE };
        // Watched time advances only in turns, by at most `WATCH_STEP` (1 s) each. So for a distant deadline, `watches`
        // returns an intermediate turn after `WATCH_AGAIN` (900 ms).
        let reason = if until.since(moment.watched) > WATCH_AGAIN { DueReason::Watch } else { reason };
        let need = Self::timer(reason, Some(moment.watches(until)));
        let has_expired = queue.first(moment.watched).is_some_and(|(_, has_expired)| has_expired);
        if has_expired { need.polling().in_pass_if(queue.is_in_pass(moment.watched)) } else { need }
    }

    /// Runs in any turn from the time `at` on, but is not worth waking the host.
    pub(crate) const fn without_wakeup(at: Option<ClockTime>) -> Self {
        let at = if let Some(at) = at { at } else { ClockTime::END };
        Self { at, reason: None, recheck: Recheck::Announced }
    }

    pub(crate) const fn or_work(self, has_work: bool) -> Self {
        if has_work { Self::work(true) } else { self }
    }

    /// Keeps the time, but lets the host sleep past it unless the task calls it urgent.
    pub(crate) const fn wakes_only_if(self, is_urgent: bool) -> Self {
        if is_urgent { self } else { Self { reason: None, ..self } }
    }

    /// Suspends the task while it is blocked. Nothing announces the end of that, so the scheduler keeps asking.
    pub(crate) const fn blocked_if(self, is_blocked: bool) -> Self {
        if is_blocked { Self::NONE.rechecked_if(true) } else { self }
    }

    /// Keeps the task in the pending set while its need can change without an announcement.
    pub(crate) const fn rechecked_if(self, may_change: bool) -> Self {
        if may_change && !self.is_polling() { Self { recheck: Recheck::Always, ..self } } else { self }
    }

    /// Asks for one pass over the task's list in every turn.
    pub(crate) const fn polling(self) -> Self {
        Self { recheck: Recheck::BetweenPasses, ..self }
    }

    /// Says whether a polling task is in the middle of a pass.
    pub(crate) const fn in_pass_if(self, is_in_pass: bool) -> Self {
        if is_in_pass { Self { recheck: Recheck::InPass, ..self } } else { self }
    }

    /// Returns the need of a task that has just completed its pass. [`Schedule::arm`] refuses to postpone the timer of
    /// a polling need, so this returns one that is merely rechecked.
    pub(crate) const fn after_pass(self) -> Self {
        if self.is_polling() { Self { recheck: Recheck::Always, ..self } } else { self }
    }

    pub(crate) const fn is_polling(self) -> bool {
        matches!(self.recheck, Recheck::BetweenPasses | Recheck::InPass)
    }

    const fn as_timer(self) -> Timer {
        Timer { at: self.at, reason: self.reason }
    }
}

/// The cached part of a [`Need`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Timer {
    at: ClockTime,
    reason: Option<DueReason>,
}

#[derive(Debug)]
pub(crate) struct Schedule {
    pub(crate) pending_set: PendingSet,
    timers: [Timer; Task::COUNT],
    /// The tasks whose timer is set.
    armed: Tasks,
    /// The earliest of all timers.
    earliest: ClockTime,
    /// The earliest timer that wakes the host.
    pub(crate) first_due: Due,
    /// The due tasks that a turn had no time to finish.
    deferred: Tasks,
    /// For each deferred task, the time from which its lateness counts.
    deferred_since: [ClockTime; Task::COUNT],
    /// The tasks that the next turn runs before all others. This is the round-robin cursor.
    pub(crate) leading_tasks: Tasks,
    /// The engine expects the next turn by this time. Only a much later turn is reported as `Event::Stalled`.
    pub(crate) wanted_at: Option<ClockTime>,
    /// When the present turn began. Its poll came after that, or some microseconds before.
    pub(crate) polled_at: RealTime,
    pub(crate) calls: HostCalls,
}

/// The timing of the host's calls of `turn` or `turn_for`. All turns of one `turn_for` are one call. Spans are in
/// nanoseconds.
#[derive(Debug, Default)]
pub(crate) struct HostCalls {
    called_at: ClockTime,
    /// The time from the start of the previous call to the start of this one.
    last_interval: u64,
    /// The estimated time until the next call, which is how much later deferred work will become.
    pub(crate) expected_interval: u64,
    /// When the last turn ended, plus the time that the host has spent in `wait` since.
    pub(crate) returned_at: ClockTime,
    /// The time that the host spent outside the engine just before this call.
    absence: u64,
    /// The part of `absence` for which work is taken to have waited.
    absence_with_work: u64,
    /// The time of the last call that followed an interval above `WATCH_STEP`.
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
            timers: [Need::NONE.as_timer(); Task::COUNT],
            armed: Tasks::NONE,
            earliest: ClockTime::END,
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
        if self.earliest <= now {
            for number in self.armed.filter(|number| self.timers[*number].at <= now) {
                self.pending_set.announce(Tasks::of_number(number));
            }
        }
    }

    /// Caches the need of a task. The task stays in the pending set if it is due or must be rechecked.
    #[inline]
    pub(crate) fn note(&mut self, task: Task, need: Need, now: ClockTime) {
        let mut pending = self.pending_set.tasks();
        pending.set(task, need.at <= now || need.recheck != Recheck::Announced);
        self.pending_set.replace(pending);
        if self.timers[task as usize] != need.as_timer() {
            self.arm(task, need, now);
        }
    }

    #[inline(never)]
    fn arm(&mut self, task: Task, need: Need, now: ClockTime) {
        let old_time = self.timers[task as usize].at;
        // A polling task asks for "now plus an interval". If each answer moved its timer, a pass that the budget keeps
        // cutting short would never become due.
        if need.is_polling() && old_time < need.at {
            return;
        }
        self.timers[task as usize] = need.as_timer();
        self.armed.set(task, need.at < ClockTime::END);
        if self.deferred.contains(task) {
            self.deferred.set(task, need.at <= now);
            // Under steady load, a task may never run out of work. It is then only as late as its oldest remaining
            // item.
            self.deferred_since[task as usize] = self.deferred_since[task as usize].max(need.at);
        }
        let may_change_minimum = self.first_due.is_none_or(|(first, _)| old_time.min(need.at) <= first);
        if may_change_minimum {
            let timers = self.armed.map(|number| self.timers[number]);
            self.earliest = timers.clone().map(|timer| timer.at).min().unwrap_or(ClockTime::END);
            self.first_due = timers.filter_map(|timer| Some((timer.at, timer.reason?))).min();
        }
    }

    /// Returns whether a task has a step to take, according to its cached need.
    pub(crate) fn is_due(&self, task: Task, now: ClockTime) -> bool {
        self.timers[task as usize].at <= now
    }

    /// Returns whether a task with this true need would run too late, which means that an announcement is missing.
    pub(crate) fn misses(&self, task: Task, need: Need) -> bool {
        let cached = self.timers[task as usize];
        let lacks_wakeup = need.at < ClockTime::END && need.reason.is_some() && cached.reason.is_none();
        !self.pending_set.tasks().contains(task) && (need.is_polling() || need.at < cached.at || lacks_wakeup)
    }

    /// Notes that a turn had no time to finish a task. If the task is due, its lateness starts to count.
    pub(crate) fn defer(&mut self, task: Task, now: ClockTime) {
        if self.is_due(task, now) && !self.deferred.contains(task) {
            self.deferred.set(task, true);
            self.deferred_since[task as usize] = now;
        }
    }

    /// Updates the estimates of the host's timing, at the start of each of its calls.
    #[inline]
    pub(crate) fn note_call(&mut self, moment: &Moment) {
        let calls = &mut self.calls;
        let interval = moment.now.nanos_since(calls.called_at);
        calls.absence = moment.now.nanos_since(calls.returned_at);
        if self.deferred.is_empty() {
            // An idle host may sleep for long and still react at once, so this interval cannot raise the estimate.
            calls.expected_interval = interval.min(calls.expected_interval);
            // Work may have arrived meanwhile. Count no more than an ordinary interval, or one stall would earn a long
            // turn. For a host that has never had deferred work, that is zero: its first turn with a crowd keeps the
            // budget.
            calls.absence_with_work = calls.absence.min(calls.expected_interval);
        } else {
            // The host stayed away although work was due. It takes two long intervals in a row to tell a slow loop from
            // a hitch.
            calls.expected_interval = interval.min(calls.last_interval);
            calls.absence_with_work = calls.absence;
        }
        calls.called_at = moment.now;
        calls.last_interval = interval;
        // Timers pile up in any long interval, whether the host has spent it outside the engine, in `wait` or in a
        // handler.
        if interval > nanos(WATCH_STEP) {
            self.restart_lateness(moment.now);
        }
    }

    /// Restarts the lateness of deferred tasks after a stall. Everything falls due at once then, and without the ramp
    /// one very long turn would complete it all.
    #[cold]
    fn restart_lateness(&mut self, now: ClockTime) {
        let previous_stall = std::mem::replace(&mut self.calls.last_stall_at, now);
        for since in &mut self.deferred_since {
            // A task that has been deferred since the previous stall keeps its lateness, or repeated stalls would
            // starve it.
            if *since > previous_stall {
                *since = now;
            }
        }
    }

    /// Returns how long a task has been deferred.
    pub(crate) fn waited(&self, task: Task, now: ClockTime) -> Duration {
        if self.deferred.contains(task) {
            now.since(self.deferred_since[task as usize])
        } else {
            Duration::ZERO
        }
    }

    /// Returns whether reading ahead would soon overrun the turn budget. With `strict_budget`, the receive windows then
    /// shrink. A smaller window takes effect only after two more rounds of credit, so the warning comes at a quarter of
    /// [`OVERRUN_FROM`].
    pub(crate) fn is_reading_behind(&self, now: ClockTime) -> bool {
        self.waited(Task::ReadingAhead, now) > OVERRUN_FROM / 4
    }

    /// Returns the overrun budget of events, in nanoseconds: as long as the host was away. The default turn budget
    /// suits a loop that turns again at once, and would give a loop at 60 Hz only an eighth of its time for events.
    #[inline]
    pub(crate) fn event_overrun_budget(&self) -> u64 {
        self.calls.absence.min(nanos(EVENT_TIME_MAX))
    }

    /// Returns the overrun budget of a task that opens or closes connections, in nanoseconds.
    ///
    /// That is half of the time which the host has just taken for itself, between its calls or in a slow handler.
    /// `handler_overrun` is how far this turn has already run past its budget. Unused time is not saved up, or a host
    /// with frames of 1 ms would get one very long turn when a crowd arrives.
    pub(crate) fn churn_overrun_budget(&self, task: Task, now: ClockTime, handler_overrun: u64) -> u64 {
        let host_time = self.calls.absence_with_work.saturating_add(handler_overrun);
        let lateness = nanos(self.waited(task, now)).saturating_add(host_time);
        if lateness <= nanos(OVERRUN_FROM) {
            return 0;
        }
        (host_time / 2).min(nanos(CHURN_TIME_MAX))
    }

    /// Returns the overrun budget of a task that keeps peers alive, in nanoseconds. The module's doc has an example.
    pub(crate) fn liveness_overrun_budget(&self, task: Task, now: ClockTime) -> u64 {
        let interval = self.calls.expected_interval;
        let lateness = nanos(self.waited(task, now)).saturating_add(interval);
        if lateness >= nanos(COMPLETE_FROM) {
            return u64::MAX;
        }
        let ramp_length = nanos(COMPLETE_FROM) - nanos(OVERRUN_FROM);
        let linear = interval * lateness.saturating_sub(nanos(OVERRUN_FROM)) / ramp_length;
        // A linear ramp alone would leave most of the work to the last and longest turns. So the budget first rises four
        // times as fast, until the task gets half of the host's interval, and stays there until the ramp catches up. A
        // steeper start would lengthen the turns for work that is barely late. A higher plateau would leave the host less
        // than half of its time although the task is not urgent yet.
        let steep_start = (4 * linear).min(interval / 2);
        linear.max(steep_start)
    }
}
