//! Runs the tasks of a turn within its budget.
//!
//! The tasks form a cycle. Each takes steps until it is done or the budget is spent. The next turn then begins with the
//! first task that has not had its chance, so busy tasks take turns and none starves. Unless the budget is strict, each
//! task also takes a few steps whatever the time. So a turn with little to do completes it, also after a slow handler.

use std::time::Duration;

use super::{events, receive};
use crate::clock::{RealTime, WATCH_STEP};
use crate::host::Host;
use crate::protocol::flushing;
use crate::protocol::receiving::intake;
use crate::protocol::tasks::{self, Pace, Survey, Visit};
use crate::rotation::RotationEnd;
use crate::state::Core;
use crate::state::schedule::Due;

/// The steps that a task takes in any case, by its [`Pace`], and the events that the host gets.
const USUAL_STEPS: usize = 8;
const ENDING_STEPS: usize = 32;
const DIALS: usize = 4;
const EVENTS: usize = 32;
/// A host that leaves work waiting for this long turns rarely. With only its budget it would get to most of a crowd when
/// their time is over. So each task takes a further step for each [`RARE_STEP`] of that time.
const RARE: Duration = Duration::from_millis(90);
const RARE_STEP: Duration = Duration::from_micros(80);
/// For the same reason, handshakes of TLS get this part of the time for which they have waited.
const TLS_GAP_PARTS: u32 = 10;
/// Reading ahead may add this part of the time that the rotation took.
const AHEAD_PARTS: u64 = 8;

/// The time of a turn.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Budget {
    pub(crate) begun: RealTime,
    /// The end that the host has set, if it has.
    pub(crate) end: Option<RealTime>,
    /// Whether the turn has made no call of the system since it began.
    pub(crate) is_fresh: bool,
}

/// What the tasks of a turn have done.
#[derive(Clone, Copy, Default)]
pub(super) struct Done {
    /// Why receiving ended.
    pub(super) end: RotationEnd,
    pub(super) was_overdue: bool,
    /// The reading of the clock that followed their last work, if there was one.
    pub(super) at: Option<RealTime>,
}

#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
struct Run<'a, H: ?Sized> {
    core: &'a mut Core,
    host: &'a mut H,
    budget: Budget,
    end: RealTime,
    /// The last reading of the clock.
    now: RealTime,
    /// The number of the next task, and the numbers of those that this lap runs.
    task: u8,
    lap: std::ops::Range<u8>,
    has_stepped: bool,
    /// Whether any of these steps was more than a part of a pass.
    has_worked: bool,
    /// Whether the budget has cut a task short, and the first such task that has not had its chance.
    is_cut: bool,
    cursor: Option<u8>,
    are_events_cut: bool,
    /// Why the rotation ended, and how many nanoseconds it took.
    received: (RotationEnd, u64),
}

/// Runs each task once, as far as the budget allows. Also returns what is left, if receiving was all that there was to do.
#[inline(always)]
pub(super) fn run<H: Host + ?Sized>(core: &mut Core, budget: Budget, host: &mut H) -> (Done, Option<Survey>) {
    let first = core.schedule.cursor;
    let end = budget.end.unwrap_or_else(|| budget.begun.plus_nanos(core.rotation.turn_nanos()));
    let mut run = Run {
        core,
        host,
        budget,
        end,
        now: budget.begun,
        task: 0,
        lap: first..u8::MAX,
        has_stepped: false,
        has_worked: false,
        is_cut: false,
        cursor: None,
        are_events_cut: false,
        received: (RotationEnd::Empty, 0),
    };
    // Most turns only receive. One look at the table then shows that the other tasks have nothing to do.
    if let Some(task) = (first == 0).then(|| tasks::pass_opening(run.core)).flatten() {
        (run.task, run.lap.start) = (task + 1, task + 1);
        run.receive_if_ready();
        if !(run.is_cut || run.core.rotation.has_unread()) {
            let left = tasks::survey(run.core);
            if run.core.watch.moment().now < left.idle_until {
                (run.core.schedule.was_cut, run.core.schedule.has_only_passes) = (false, false);
                let at = run.has_stepped.then_some(run.now);
                return (Done { end: run.received.0, was_overdue: false, at }, Some(left));
            }
        }
    }
    (run.go_round(first), None)
}

impl<H: Host + ?Sized> Run<'_, H> {
    /// Runs the tasks of the lap, and then those before the `first`.
    #[inline(never)]
    fn go_round(mut self, first: u8) -> Done {
        if !self.has_stepped {
            self.deliver_owed();
        }
        for lap in [self.lap.clone(), 0..first].into_iter().filter(|lap| !lap.is_empty()) {
            (self.task, self.lap) = (0, lap);
            tasks::visit(&mut self);
        }
        let schedule = &mut self.core.schedule;
        (schedule.cursor, schedule.was_cut) = (self.cursor.unwrap_or(0), self.is_cut);
        schedule.has_only_passes = self.is_cut && !self.has_worked;
        Done { end: self.received.0, ..Done::default() }
    }
    /// Goes on to the next task. Returns whether this lap runs it.
    #[inline(always)]
    fn next(&mut self) -> bool {
        self.task += 1;
        self.lap.contains(&(self.task - 1))
    }

    /// Returns how many steps a task takes whatever the time. Under a strict budget that is one step in the whole turn.
    fn least(&self, steps: usize, grows: bool) -> usize {
        let pace = self.core.schedule.pace();
        match (self.core.tuning.strict_budget, grows && pace >= RARE) {
            (true, _) => usize::from(!self.has_stepped),
            (false, true) => steps + (pace.as_micros() / RARE_STEP.as_micros()) as usize,
            (false, false) => steps,
        }
    }

    /// Returns whether the budget allows a step before `end`, or the task has one of its `least` steps left.
    fn allows(&mut self, least: &mut usize, end: RealTime) -> bool {
        if *least == 0 && self.now < end {
            self.now = self.core.clock.now();
        }
        let allows = *least > 0 || self.now < end;
        (*least, self.has_stepped) = (least.saturating_sub(1), self.has_stepped || allows);
        allows
    }

    /// Returns whether a task that begins now has its chance in this turn, however soon it must stop.
    #[inline(always)]
    fn is_early(&self) -> bool {
        !self.has_stepped || self.now.nanos_since(self.budget.begun) < self.end.nanos_since(self.now)
    }

    /// Notes that the present task has work left.
    #[inline(always)]
    fn cut(&mut self, had_chance: bool) {
        self.is_cut = true;
        if !had_chance {
            self.cursor.get_or_insert(self.task - 1);
        }
    }

    /// Returns the least steps of a task, and the time at which it must stop.
    fn limits(&mut self, pace: Pace) -> (usize, RealTime) {
        let least = match pace {
            Pace::Usual => self.least(USUAL_STEPS, true),
            Pace::Ending => self.least(ENDING_STEPS, true),
            Pace::Dials => self.least(DIALS, false),
            Pace::Writes => self.least(usize::MAX, false),
            Pace::Tls => {
                let Core { tuning, schedule, watch, clock, .. } = &self.core;
                let waited = if schedule.was_cut && !tuning.strict_budget {
                    watch.moment().gap()
                } else {
                    Duration::ZERO
                };
                let time = tuning.tls_time_max.max(waited.min(WATCH_STEP) / TLS_GAP_PARTS);
                self.end = self.budget.end.unwrap_or(self.end.plus(time));
                self.now = clock.now();
                return (self.least(1, false), self.end.min(self.now.plus(time)));
            }
        };
        (least, self.end)
    }

    /// Returns whether the task has had a step.
    #[inline(never)]
    fn steps(&mut self, pace: Pace, is_ready: &dyn Fn(&Core) -> bool, step: &dyn Fn(&mut Core)) -> bool {
        let mut has_run = false;
        let (mut least, end) = self.limits(pace);
        let mut had_chance = (!self.has_stepped).then_some(true);
        loop {
            let reads_clock = least == 0;
            let allows = self.allows(&mut least, end);
            if reads_clock {
                had_chance.get_or_insert(self.is_early());
            }
            if !allows {
                self.cut(had_chance == Some(true));
                return has_run;
            }
            self.core.schedule.note_change();
            step(self.core);
            has_run = true;
            if self.core.schedule.note_events(self.core.events.len()) {
                self.deliver_owed();
            }
            if !is_ready(self.core) {
                return true;
            }
        }
    }

    /// Passes the events that are owed to the host, as far as the budget allows.
    #[inline(always)]
    fn deliver_owed(&mut self) {
        if self.core.schedule.events_owed > 0 {
            self.deliver();
        }
    }

    #[cold]
    fn deliver(&mut self) {
        self.has_worked = true;
        // Once the budget has cut the events short, the tasks behind them do not each get a few more.
        let mut least = if self.are_events_cut { 0 } else { self.least(EVENTS, true) };
        while self.core.schedule.events_owed > 0 && self.allows(&mut least, self.end) {
            events::deliver_next(self.core, self.host);
        }
        self.are_events_cut = self.core.schedule.events_owed > 0;
        self.is_cut |= self.are_events_cut;
        if !self.core.tuning.strict_budget || self.allows(&mut 0, self.end) {
            flushing::flush_open(self.core);
        }
    }

    /// Runs a rotation, if it has work.
    #[inline(always)]
    fn receive_if_ready(&mut self) {
        let (is_first, is_strict) = (!self.has_stepped, self.core.tuning.strict_budget);
        if !tasks::has_input(self.core) {
            self.core.schedule.read_at = self.core.watch.moment().now;
            return;
        }
        if !(is_first && self.budget.is_fresh) {
            self.now = self.core.clock.now();
        }
        // The host gets a record only after all earlier events.
        if self.core.schedule.events_owed > 0 || is_strict && !is_first && self.now >= self.end {
            self.received.0 = RotationEnd::TurnTime;
            return self.cut(false);
        }
        let (begun, had_chance, mut end) = (self.now, is_first || self.is_early(), self.end);
        if !is_strict && begun != self.budget.begun {
            let share = self.core.rotation.share_nanos().min(self.end.nanos_since(self.budget.begun));
            end = end.max(begun.plus_nanos(share));
        }
        (self.has_stepped, self.has_worked) = (true, true);
        self.core.schedule.read_at = self.core.watch.moment().now;
        let ended = receive::run(self.core, self.budget.begun, (begun, end), self.host);
        self.now = self.core.rotation.now();
        self.received = (ended, self.now.nanos_since(begun));
        if ended == RotationEnd::TurnTime {
            self.cut(had_chance);
        }
    }

    /// Reads ahead for the rest of the budget, and unless that is strict, for at least `least_time`.
    #[inline(never)]
    fn read_ahead(&mut self, least_time: Duration) {
        let (is_first, is_strict) = (!self.has_stepped, self.core.tuning.strict_budget);
        self.now = self.core.clock.now();
        let least_time = if is_strict { Duration::from_nanos(is_first.into()) } else { least_time };
        let had_chance = is_first || self.is_early();
        let end =
            self.end.min(self.now.plus(self.core.config.receiving_time_max)).max(self.now.plus(least_time));
        if self.now < end {
            (self.has_stepped, self.has_worked) = (true, true);
            intake::read_ahead(self.core, self.now, end);

            self.now = self.now.max(self.core.rotation.now());
            self.core.schedule.note_events(self.core.events.len());
        }
        if self.now >= end && self.core.rotation.has_unread() {
            self.cut(had_chance || !is_strict);
        }
    }
}

impl<H: Host + ?Sized> Visit for Run<'_, H> {
    #[inline(always)]
    fn task(
        &mut self,
        pace: Pace,
        is_ready: impl Fn(&Core) -> bool,
        _: impl FnOnce(&mut Core) -> Due,
        step: impl Fn(&mut Core),
    ) {
        if self.next() && is_ready(self.core) {
            self.has_worked |= self.steps(pace, &is_ready, &step);
        }
    }

    #[inline(always)]
    fn pass(
        &mut self,
        pace: Pace,
        (has_entries, begin): (impl Fn(&Core) -> bool, impl FnOnce(&mut Core)),
        is_ready: impl Fn(&Core) -> bool,
        _: impl FnOnce(&mut Core) -> Due,
        step: impl Fn(&mut Core),
    ) {
        if self.next() {
            // Otherwise two passes that exceed the budget together would begin each other for ever.
            if has_entries(self.core) && (self.has_worked || !self.core.schedule.has_only_passes) {
                self.core.schedule.note_change();
                begin(self.core);
            }
            if is_ready(self.core) {
                self.steps(pace, &is_ready, &step);
            }
        }
    }

    #[inline(always)]
    fn events(&mut self) {
        if !self.next() || self.core.events.is_empty() {
            return;
        }
        // Events that the host's own calls cause meanwhile wait for the next batch. So a batch ends. One that is owed goes
        // before all tasks, so it begins only if it has time.
        if self.core.schedule.events_owed == 0 {
            if !self.allows(&mut self.least(1, false), self.end) {
                return self.cut(false);
            }
            self.core.schedule.events_owed = self.core.events.len();
            events::deliver_next(self.core, self.host);
        }
        self.deliver();
    }

    #[inline(always)]
    fn receiving(&mut self) {
        if self.next() {
            self.receive_if_ready();
        }
        if self.next() && self.core.rotation.has_unread() {
            self.read_ahead(Duration::from_nanos(self.received.1 / AHEAD_PARTS));
        }
    }
}
