//! A cooperative round-robin scheduler, which runs the tasks of one turn within the turn budget.
//!
//! The host's loop must get its thread back in time, however much work there is. So a task works in short *steps*, and
//! the scheduler checks the clock between them. One *scheduler pass* has three phases:
//!
//! 1. Each pending task runs, in the order of `protocol/tasks.rs`, until it is finished or the budget is spent.
//! 2. The writes and events that the first phase has caused run, so that they need no further turn.
//! 3. If work is left, late tasks may overrun the budget, by an amount that `state/schedule.rs` computes.
//!
//! Invariant: no task starves, even with a budget of zero. A turn with work takes at least one step, and the next turn
//! resumes at the first task that ran out of time. A task that had the whole budget to itself is passed over for that.
//! For example, if a flood lets `Receiving` use up a turn, the next turn begins with the waiting `Accepts` and
//! `Probes`.
//!
//! By default, each task also gets one step in every turn, and writes ignore the budget. `strict_budget` removes both
//! guarantees. Events have an overrun budget, too, which they may use in the first two phases.
//!
//! A *polling* task waits for something that wakes nobody, and so goes through its list once in every turn, due or not.
//! `Recheck::InPass` means that it is partway through that list.

use super::budget::TurnBudget;
use super::events::{self, AnyHost};
use super::receive;
use crate::clock::{ClockTime, RealTime};
use crate::protocol::closing::host_state;
use crate::protocol::receiving::{ahead, intake};
use crate::protocol::tasks::{self, CHURN, LIVENESS, Row, TABLE, WRITES};
use crate::rotation::{PassScope, RotationEnd};
use crate::state::Core;
use crate::state::schedule::{COMPLETE_FROM, Recheck, Schedule};
use crate::task::{Task, Tasks};

/// The second phase of a pass. A write can cause a `Writable` event, and the handler of an event can cause further
/// writes.
const FOLLOW_UP: [Tasks; 3] =
    [Tasks::of(&[Task::Writes, Task::Refusals]), Tasks::of(&[Task::Events]), Tasks::of(&[Task::Writes])];

#[derive(Clone, Copy, Default)]
pub(super) struct PassResult {
    /// Why receiving ended.
    pub(super) receiving_end: RotationEnd,
    has_work_left: bool,
    /// Whether liveness work, or a stop at its deadline, has overrun the budget.
    pub(super) was_overdue: bool,
    /// The last clock reading, unless a step has run since. Reusing it saves readings.
    pub(super) cached_time: Option<RealTime>,
}

/// Whether a task has done all that it should do in this turn.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Unfinished,
    Finished,
}

struct SchedulerPass<'a> {
    core: &'a mut Core,
    host: &'a mut dyn AnyHost,
    budget: &'a TurnBudget,
    /// The time of the turn, which decides what is due. It stands still during the turn.
    now: ClockTime,
    /// When the budget is spent. The extra time of events and TLS handshakes moves it.
    end: RealTime,
    /// The nanoseconds that events have taken from their overrun budget.
    event_nanos: u64,
    /// The tasks that get their next step even after `end`.
    guaranteed: Tasks,
    has_stepped: bool,
    /// True in the third phase.
    is_beyond_budget: bool,
    /// The task at which the next turn resumes. With `None`, it begins at the top of the table.
    resume_at: Option<Task>,
    result: PassResult,
}

#[inline]
pub(super) fn run(core: &mut Core, budget: &TurnBudget, host: &mut dyn AnyHost) -> PassResult {
    match host_state::deadline(core).filter(|deadline| is_final_turn(core, *deadline)) {
        None => run_pass(core, budget, host),
        // `unbudgeted` lifts the limit on the bytes of one write.
        Some(deadline) => core.unbudgeted(|core| run_final_turn(core, budget, deadline, host)),
    }
}

/// Returns whether this turn must complete the stop of a draining host. A strict budget spreads the stop over further
/// turns, as long as the next one is expected within [`COMPLETE_FROM`] of the drain's deadline.
#[cold]
fn is_final_turn(core: &Core, deadline: ClockTime) -> bool {
    let now = core.watch.moment().now;
    let next_turn = now.plus_nanos(core.schedule.calls.expected_interval);
    let may_wait = core.config.strict_budget && next_turn < deadline.plus(COMPLETE_FROM);
    deadline <= now && !may_wait
}

/// Runs a pass, and then completes the stop up to its last event, whatever the budget. The host's process may be killed
/// soon after the deadline, and the host must have learned by then what was lost.
#[cold]
fn run_final_turn(
    core: &mut Core,
    budget: &TurnBudget,
    deadline: ClockTime,
    host: &mut dyn AnyHost,
) -> PassResult {
    let result = run_pass(core, budget, host);
    // A pass without work left has completed the stop itself. And a handler may have cancelled the drain.
    if !result.has_work_left || host_state::deadline(core) != Some(deadline) {
        return result;
    }
    host_state::stop(core, deadline);
    host_state::finish_stops(core, core.watch.moment().now);
    intake::take_input(core);
    events::deliver_all(core, host);
    PassResult { was_overdue: true, cached_time: None, ..result }
}

fn run_pass(core: &mut Core, budget: &TurnBudget, host: &mut dyn AnyHost) -> PassResult {
    let now = core.watch.moment().now;
    let leading = core.schedule.leading_tasks;
    let end = budget.end.unwrap_or_else(|| budget.begun.plus_nanos(core.rotation.turn_nanos()));
    let mut pass = SchedulerPass {
        core,
        host,
        budget,
        now,
        end,
        event_nanos: 0,
        guaranteed: Tasks::ALL,
        has_stepped: false,
        is_beyond_budget: false,
        resume_at: None,
        result: PassResult { cached_time: budget.is_fresh.then_some(budget.begun), ..PassResult::default() },
    };
    let mut pending = tasks::pending(pass.core);
    // The pass begins where the last one ran out of time, and wraps around.
    for mut unvisited in [leading, Tasks::ALL.without(leading), FOLLOW_UP[0], FOLLOW_UP[1], FOLLOW_UP[2]] {
        while let Some(number) = (pending & unvisited).next() {
            unvisited = unvisited & Tasks::starting_at(number + 1);
            if pass.visit(&TABLE[number]) {
                // A step can give work to other tasks.
                pending = tasks::pending(pass.core);
            } else {
                pending = pending.without(Tasks::of_number(number));
            }
        }
        if pending.is_empty() {
            break;
        }
    }
    pass.core.schedule.leading_tasks = Tasks::ALL;
    if pass.result.has_work_left {
        // With a small budget, one round over all tasks takes many turns, and an event such as `Lost` must not wait
        // that long. So events lead in at least every other turn. If they led in every turn, they could starve the
        // other tasks.
        let resumed = Tasks::starting_at(pass.resume_at.unwrap_or_default() as usize);
        pass.core.schedule.leading_tasks = resumed.plus_if(Task::Events, !leading.contains(Task::Events));
        pass.overrun();
    }
    pass.result
}

impl SchedulerPass<'_> {
    /// Runs a task as far as the budget allows. Returns false if the task had nothing to do.
    fn visit(&mut self, row: &Row) -> bool {
        let need = (row.need)(self.core);
        if need.is_polling() {
            // Set the timer now, because a task may forget its due time while it is partway through its list. If the
            // budget cuts it short there, this timer still brings the next turn.
            self.core.schedule.note(row.task, need, self.now);
        } else if need.at > self.now {
            self.core.schedule.note(row.task, need, self.now);
            return false;
        }
        let has_whole_budget = !self.has_stepped;
        let progress = match row.task {
            // After a panic, the handler is not called again until the panic has reached the host at the end of the
            // turn.
            Task::Events | Task::OwnCalls | Task::Receiving if self.core.handler.has_panicked() => {
                Progress::Unfinished
            }
            Task::Events => self.deliver_events(),
            Task::OwnCalls | Task::Receiving => self.receive(row.task),
            Task::Tls => {
                let end = self.grant_tls_time();
                self.take_steps(row, end)
            }
            _ => self.take_steps(row, self.end),
        };
        self.reschedule(row, progress);
        if progress == Progress::Unfinished {
            self.result.has_work_left = true;
            // TLS handshakes can stop at their own limit before `end`. They have had their time then, and must not
            // lead.
            let was_crowded_out = !has_whole_budget && self.time() >= self.end;
            if was_crowded_out && self.resume_at.is_none() {
                self.resume_at = Some(row.task);
            }
        }
        true
    }

    /// Returns when the steps of TLS handshakes must end. Their time is added to the budget, unless the caller has set
    /// its end.
    fn grant_tls_time(&mut self) -> RealTime {
        let time = self.core.config.tls_time_max;
        self.end = self.budget.end.unwrap_or(self.end.plus(time));
        self.end.min(self.time().plus(time))
    }

    /// Caches what a task needs after its steps. The timer of a polling task moves on only through `after_pass`, once
    /// its list is done.
    #[inline(always)]
    fn reschedule(&mut self, row: &Row, progress: Progress) {
        let need = (row.need)(self.core);
        let is_finished = progress == Progress::Finished;
        self.core.schedule.note(row.task, if is_finished { need.after_pass() } else { need }, self.now);
        if !is_finished {
            self.core.schedule.defer(row.task, self.now);
        }
    }

    /// Takes the steps of a task that calls no handler, until `end`.
    fn take_steps(&mut self, row: &Row, end: RealTime) -> Progress {
        // Of the tasks without a step function, only `ReadingAhead` comes here.
        let Some(step) = row.step else { return self.read_ahead(end) };
        self.repeat(row.task, end, |pass| {
            step(pass.core);
            let need = (row.need)(pass.core);
            // A polling task gets one pass over its list, even if it is still due. More would only spin.
            need.recheck == Recheck::InPass || need.at <= pass.now && !need.is_polling()
        })
    }

    /// Repeats `step`, which returns whether it has more to do, for as long as there is time.
    #[inline]
    fn repeat(&mut self, task: Task, end: RealTime, mut step: impl FnMut(&mut Self) -> bool) -> Progress {
        while self.try_begin_step(task, end) {
            self.result.cached_time = None;
            if !step(self) {
                return Progress::Finished;
            }
        }
        Progress::Unfinished
    }

    /// Delivers the waiting events. Unless the host has chosen a budget, their time comes out of their overrun budget
    /// first, so that slow event handlers leave the turn budget to the other tasks.
    fn deliver_events(&mut self) -> Progress {
        let config = &self.core.config;
        if self.budget.end.is_some() || config.receiving_time_max.is_some() || config.strict_budget {
            return self.deliver_events_until(self.end);
        }
        let overrun_budget = self.core.schedule.event_overrun_budget() - self.event_nanos;
        let begun = self.time();
        let progress = self.deliver_events_until(self.end.max(begun).plus_nanos(overrun_budget));
        let used = self.time().nanos_since(begun).min(overrun_budget);
        self.event_nanos += used;
        self.end = self.end.plus_nanos(used);
        progress
    }

    /// Delivers only the events that are queued now. Otherwise a handler that causes an event each time would use up
    /// the turn.
    fn deliver_events_until(&mut self, end: RealTime) -> Progress {
        let last = self.core.events.last();
        self.repeat(Task::Events, end, |pass| {
            events::deliver_next(pass.core, pass.host);
            !pass.core.events.is_delivered(last) && !pass.core.handler.has_panicked()
        })
    }

    /// Serves the readable sockets, or a node's calls to itself. A rotation checks the clock itself.
    fn receive(&mut self, task: Task) -> Progress {
        let mut ended = RotationEnd::TurnTime;
        if self.try_begin_step(task, self.end) {
            let times = (self.time(), self.end);
            ended = match task {
                Task::OwnCalls => receive::own_calls(self.core, times, self.host),
                _ => receive::run(self.core, self.budget, times, self.host),
            };
            self.result.cached_time = Some(self.core.rotation.now());
        }
        self.result.receiving_end = self.result.receiving_end.max(ended);
        if ended == RotationEnd::TurnTime { Progress::Unfinished } else { Progress::Finished }
    }

    fn read_ahead(&mut self, end: RealTime) -> Progress {
        if !self.try_begin_step(Task::ReadingAhead, end) {
            return Progress::Unfinished;
        }
        // Beyond the budget, reading only serves to keep peers alive.
        let scope = if self.is_beyond_budget { PassScope::SkipEnded } else { PassScope::All };
        let now = self.time();
        ahead::run_pass(self.core, now, end, scope);
        self.result.cached_time = Some(self.core.rotation.now());
        // If time is left, each socket was read once. A flood always leaves more, which must not count as deferred
        // work.
        let ran_out_of_time = self.core.rotation.has_unread() && self.core.rotation.now() >= end;
        if ran_out_of_time { Progress::Unfinished } else { Progress::Finished }
    }

    /// Returns whether a task may take a step now. If so, the step uses up the task's guarantee.
    #[inline]
    fn try_begin_step(&mut self, task: Task, end: RealTime) -> bool {
        if !self.guaranteed.contains(task) && self.time() >= end {
            return false;
        }
        self.has_stepped = true;
        // A strict budget guarantees one step per turn. Otherwise each task gets one step, and a task that writes gets
        // all.
        if self.core.config.strict_budget {
            self.guaranteed = Tasks::NONE;
        } else if !WRITES.contains(task) {
            self.guaranteed.set(task, false);
        }
        true
    }

    /// Returns the present time. The clock is read at most once between two steps.
    #[inline]
    fn time(&mut self) -> RealTime {
        *self.result.cached_time.get_or_insert_with(|| self.core.clock.now())
    }

    /// The third phase: lets late tasks use their overrun budgets.
    #[cold]
    fn overrun(&mut self) {
        let is_stop_due = host_state::deadline(self.core).is_some_and(|deadline| deadline <= self.now);
        let urgent = LIVENESS.plus_if(Task::Stop, is_stop_due);
        let begun = self.time();
        self.guaranteed = Tasks::NONE;
        self.is_beyond_budget = true;
        self.result.was_overdue = self.run_overdue(urgent, begun, Schedule::liveness_overrun_budget);
        if !self.core.config.strict_budget {
            // A long job in a handler keeps new connections waiting just as an absence of the host does.
            let handler_overrun = begun.nanos_since(self.end);
            self.run_overdue(CHURN, begun, |schedule, task, now| {
                schedule.churn_overrun_budget(task, now, handler_overrun)
            });
        }
    }

    /// Runs those of `tasks` that are due. Returns whether any took a step.
    ///
    /// All overrun budgets count from `begun`, so the turn grows by the largest of them, and not by their sum.
    fn run_overdue(
        &mut self,
        tasks: Tasks,
        begun: RealTime,
        overrun_budget_of: impl Fn(&Schedule, Task, ClockTime) -> u64,
    ) -> bool {
        self.has_stepped = false;
        for row in tasks.map(|number| &TABLE[number]) {
            let overrun_budget = overrun_budget_of(&self.core.schedule, row.task, self.now);
            // This check only saves asking the task.
            if overrun_budget > 0 {
                tasks::ask(self.core, row);
                if self.core.schedule.is_due(row.task, self.now) {
                    let progress = self.take_steps(row, begun.plus_nanos(overrun_budget));
                    self.reschedule(row, progress);
                }
            }
        }
        self.has_stepped
    }
}
