//! Runs the tasks of a turn: one lap within the budget, and then work for peers within the allowance.

use super::events::{self, AnyHost};
use super::receive;
use crate::clock::{ClockTime, RealTime};
use crate::protocol::closing::host_state;
use crate::protocol::receiving::{ahead, intake};
use crate::protocol::tasks::{self, CHURN, LIVENESS, Row, TABLE, WRITES};
use crate::rotation::RotationEnd;
use crate::state::Core;
use crate::state::schedule::{COMPLETE_FROM, Recheck, Schedule};
use crate::task::{Task, Tasks};

/// These run again after the lap, so that what a turn has caused needs no further turn.
const TAIL: [Tasks; 3] =
    [Tasks::of(&[Task::Writes, Task::Refusals]), Tasks::of(&[Task::Events]), Tasks::of(&[Task::Writes])];

/// The time of a turn.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TurnBudget {
    pub(crate) begun: RealTime,
    /// The end that the host has set, if it has.
    pub(crate) end: Option<RealTime>,
    /// Whether the turn has made no call of the system since it began.
    pub(crate) is_fresh: bool,
    /// Whether it follows another turn of the same call.
    pub(crate) is_repeated: bool,
}

impl TurnBudget {
    pub(crate) const fn of_call(begun: RealTime, end: Option<RealTime>) -> Self {
        Self { begun, end, is_fresh: false, is_repeated: false }
    }
}

/// What the tasks of a turn have done.
#[derive(Clone, Copy, Default)]
pub(super) struct PassResult {
    /// Why receiving ended.
    pub(super) end: RotationEnd,
    /// Whether a task was left with work.
    has_work_left: bool,
    pub(super) was_overdue: bool,
    /// The reading of the clock that followed their last step, if there was one.
    pub(super) at: Option<RealTime>,
}

struct SchedulerPass<'a> {
    core: &'a mut Core,
    host: &'a mut dyn AnyHost,
    budget: &'a TurnBudget,
    /// The time of the turn, and when its steps must end.
    now: ClockTime,
    end: RealTime,
    /// The nanoseconds that events have taken from their allowance.
    event_nanos: u64,
    /// The tasks that get their next step whatever the time.
    guaranteed: Tasks,
    has_stepped: bool,
    is_beyond_budget: bool,
    /// The first task that the time has cut short, unless that has taken the turn's first step.
    resume_at: Option<Task>,
    done: PassResult,
}

#[inline]
pub(super) fn run(core: &mut Core, budget: &TurnBudget, host: &mut dyn AnyHost) -> PassResult {
    match host_state::deadline(core).filter(|until| is_last_turn(core, *until)) {
        None => run_pass(core, budget, host),
        Some(until) => core.unbudgeted(|core| run_final_turn(core, budget, until, host)),
    }
}

/// Returns whether this turn must complete the stop of a host with this deadline. Only a strict budget may put that off.
#[cold]
fn is_last_turn(core: &Core, until: ClockTime) -> bool {
    let now = core.watch.moment().now;
    let next_turn = now.plus_nanos(core.schedule.calls.gap);
    let may_wait = core.tuning.strict_budget && next_turn < until.plus(COMPLETE_FROM);
    until <= now && !may_wait
}

/// Runs a lap, and completes the stop up to its last event: the host's process may be ended soon.
#[cold]
fn run_final_turn(
    core: &mut Core,
    budget: &TurnBudget,
    until: ClockTime,
    host: &mut dyn AnyHost,
) -> PassResult {
    let done = run_pass(core, budget, host);
    // A handler may have taken the drain back.
    if !done.has_work_left || host_state::deadline(core) != Some(until) {
        return done;
    }
    host_state::stop(core, until);
    host_state::finish_stops(core, core.watch.moment().now);
    intake::take_input(core);
    events::deliver_all(core, host);
    PassResult { was_overdue: true, at: None, ..done }
}

fn run_pass(core: &mut Core, budget: &TurnBudget, host: &mut dyn AnyHost) -> PassResult {
    let (now, first) = (core.watch.moment().now, core.schedule.leading_tasks);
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
        done: PassResult { at: budget.is_fresh.then_some(budget.begun), ..PassResult::default() },
    };
    let mut pending = tasks::pending(pass.core);
    // The lap begins where the last one was cut short, and wraps around.
    for mut rest in [first, Tasks::ALL.without(first), TAIL[0], TAIL[1], TAIL[2]] {
        while let Some(number) = (pending & rest).next() {
            rest = rest & Tasks::from_number(number + 1);
            // A step can give work to other tasks.
            if pass.visit(&TABLE[number]) {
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
    if pass.done.has_work_left {
        // A lap can take many turns, and the host must not learn of a verdict only at its end. So events go first in
        // every other turn.
        pass.core.schedule.leading_tasks = Tasks::from_number(pass.resume_at.unwrap_or_default() as usize)
            .with(Task::Events, !first.contains(Task::Events));
        pass.overrun();
    }
    pass.done
}

impl SchedulerPass<'_> {
    /// Asks a task, and gives it its part of the lap if it has a step to take. Returns whether it had.
    fn visit(&mut self, row: &Row) -> bool {
        let need = (row.need)(self.core);
        // The time of a pass must stand before the pass begins, because it may be cut short.
        if need.at > self.now || need.has_passes() {
            self.core.schedule.note(row.task, need, self.now);
            if !need.has_passes() {
                return false;
            }
        }
        let is_first = !self.has_stepped;
        let is_done = match row.task {
            Task::Events | Task::OwnCalls | Task::Receiving if self.core.handler.has_panicked() => false,
            Task::Events => self.deliver_events(),
            Task::OwnCalls | Task::Receiving => self.receive(row.task),
            Task::Tls => {
                let end = self.end_of_tls();
                self.take_steps(row, end)
            }
            _ => self.take_steps(row, self.end),
        };
        self.note(row, is_done);
        if !is_done {
            self.done.has_work_left = true;
            // Handshakes of TLS that have had all their own time do not go before the next turn's records.
            let was_short = !is_first && self.time() >= self.end;
            self.resume_at = self.resume_at.or(was_short.then_some(row.task));
        }
        true
    }

    /// Adds the time for handshakes of TLS to the budget, unless the host has set that. Returns when their steps must end.
    fn end_of_tls(&mut self) -> RealTime {
        let time = self.core.tuning.tls_time_max;
        self.end = self.budget.end.unwrap_or(self.end.plus(time));
        self.end.min(self.time().plus(time))
    }

    /// Notes what a task needs after its steps.
    #[inline(always)]
    fn note(&mut self, row: &Row, is_done: bool) {
        let need = (row.need)(self.core);
        self.core.schedule.note(row.task, if is_done { need.after_pass() } else { need }, self.now);
        if !is_done {
            self.core.schedule.defer(row.task, self.now);
        }
    }

    /// Takes the steps of a task that runs no handler, until `end`. Returns whether it is done for this turn.
    fn take_steps(&mut self, row: &Row, end: RealTime) -> bool {
        let Some(step) = row.step else { return self.read_ahead(end) };
        self.repeat(row.task, end, |pass| {
            step(pass.core);
            let need = (row.need)(pass.core);
            // A task with passes gets only one in a turn, even if it is still due.
            need.recheck == Recheck::InPass || need.at <= pass.now && !need.has_passes()
        })
    }

    /// Repeats a step for as long as it returns true, and there is time. Returns whether the step has ended that.
    #[inline]
    fn repeat(&mut self, task: Task, end: RealTime, mut step: impl FnMut(&mut Self) -> bool) -> bool {
        while self.may_step(task, end) {
            self.done.at = None;
            if !step(self) {
                return true;
            }
        }
        false
    }

    /// Delivers the waiting events. If the host has chosen no budget, their allowance pays first, and leaves the budget to the
    /// other tasks.
    fn deliver_events(&mut self) -> bool {
        if self.budget.end.is_some()
            || self.core.tuning.chosen_budget.is_some()
            || self.core.tuning.strict_budget
        {
            return self.deliver_events_until(self.end);
        }
        let overrun_budget = self.core.schedule.event_overrun_budget() - self.event_nanos;
        let begun = self.time();
        let is_done = self.deliver_events_until(self.end.max(begun).plus_nanos(overrun_budget));
        let used = self.time().nanos_since(begun).min(overrun_budget);
        self.event_nanos += used;
        self.end = self.end.plus_nanos(used);
        is_done
    }

    /// The events that the handlers cause meanwhile wait for the other tasks.
    fn deliver_events_until(&mut self, end: RealTime) -> bool {
        let last = self.core.events.last();
        self.repeat(Task::Events, end, |pass| {
            events::deliver_next(pass.core, pass.host);
            !pass.core.events.is_delivered(last) && !pass.core.handler.has_panicked()
        })
    }

    /// The rotation reads the clock itself.
    fn receive(&mut self, task: Task) -> bool {
        let mut ended = RotationEnd::TurnTime;
        if self.may_step(task, self.end) {
            let times = (self.time(), self.end);
            ended = match task {
                Task::OwnCalls => receive::own_calls(self.core, times, self.host),
                _ => receive::run(self.core, self.budget.begun, times, self.host),
            };
            self.done.at = Some(self.core.rotation.now());
        }
        self.done.end = self.done.end.max(ended);
        ended != RotationEnd::TurnTime
    }

    fn read_ahead(&mut self, end: RealTime) -> bool {
        self.may_step(Task::ReadingAhead, end) && {
            let times = (self.time(), end);
            ahead::read(self.core, times, self.is_beyond_budget);
            self.done.at = Some(self.core.rotation.now());
            // A pass that ends early has taken each socket once, whatever is still unread.
            !self.core.rotation.has_unread() || self.core.rotation.now() < end
        }
    }

    /// Returns whether a task may take a step now, and counts that step.
    #[inline]
    fn may_step(&mut self, task: Task, end: RealTime) -> bool {
        if !self.guaranteed.contains(task) && self.time() >= end {
            return false;
        }
        self.has_stepped = true;
        // A strict budget owes one step in all. Any other owes one to each task, and all steps to those that write.
        if self.core.tuning.strict_budget {
            self.guaranteed = Tasks::NONE;
        } else if !WRITES.contains(task) {
            self.guaranteed.set(task, false);
        }
        true
    }

    /// Returns the time after the last step.
    #[inline]
    fn time(&mut self) -> RealTime {
        *self.done.at.get_or_insert_with(|| self.core.clock.now())
    }

    /// Lets work for peers go beyond the budget, as far as its wait allows.
    #[cold]
    fn overrun(&mut self) {
        let is_late = host_state::deadline(self.core).is_some_and(|until| until <= self.now);
        let (urgent, begun) = (LIVENESS.with(Task::Stop, is_late), self.time());
        self.guaranteed = Tasks::NONE;
        self.is_beyond_budget = true;
        self.done.was_overdue = self.run_overdue(urgent, begun, Schedule::liveness_overrun_budget);
        if !self.core.tuning.strict_budget {
            let overrun = begun.nanos_since(self.end);
            self.run_overdue(CHURN, begun, |schedule, task, now| {
                schedule.churn_overrun_budget(task, now, overrun)
            });
        }
    }

    /// Runs those of `tasks` that are due, each until its `overrun_budget` is over, counted from `begun`. Returns whether any took a step.
    fn run_overdue(
        &mut self,
        tasks: Tasks,
        begun: RealTime,
        overrun_budget: impl Fn(&Schedule, Task, ClockTime) -> u64,
    ) -> bool {
        self.has_stepped = false;
        for row in tasks.map(|number| &TABLE[number]) {
            let overrun_budget = overrun_budget(&self.core.schedule, row.task, self.now);
            if overrun_budget > 0 {
                tasks::ask(self.core, row);
                if self.core.schedule.is_due(row.task, self.now) {
                    let is_done = self.take_steps(row, begun.plus_nanos(overrun_budget));
                    self.note(row, is_done);
                }
            }
        }
        self.has_stepped
    }
}
