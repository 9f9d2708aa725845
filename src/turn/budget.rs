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
use crate::protocol::tasks::{self, Due, Pace, Visit};
use crate::rotation::{RotationEnd, RotationReport};
use crate::state::Core;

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
const AHEAD_PARTS: u32 = 8;

/// The time of a turn.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Budget {
    pub(crate) begun: RealTime,
    /// The end that the host has set, if it has.
    pub(crate) end: Option<RealTime>,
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
    received: RotationReport,
}

/// Runs each task once, as far as the budget allows. Returns what was received.
pub(super) fn run<H: Host + ?Sized>(core: &mut Core, budget: Budget, host: &mut H) -> RotationReport {
    let (first, end) =
        (core.schedule.cursor, budget.end.unwrap_or(budget.begun.plus(core.config.receiving_time_max)));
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
        received: RotationReport::default(),
    };
    run.deliver_owed();
    loop {
        tasks::visit(&mut run);
        if run.lap.start == 0 {
            break;
        }
        (run.task, run.lap) = (0, 0..first);
    }
    (run.core.schedule.cursor, run.core.schedule.was_cut) = (run.cursor.unwrap_or(0), run.is_cut);
    run.core.schedule.has_only_passes = run.is_cut && !run.has_worked;
    run.received
}

impl<H: Host + ?Sized> Run<'_, H> {
    /// Goes on to the next task. Returns whether this lap runs it.
    #[inline(always)]
    fn next(&mut self) -> bool {
        self.task += 1;
        self.lap.contains(&(self.task - 1))
    }

    /// Returns how many steps a task takes whatever the time. Under a strict budget that is one step in the whole turn.
    fn least(&self, steps: usize, grows: bool) -> usize {
        let pace = self.core.schedule.pace;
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
    fn is_early(&self) -> bool {
        !self.has_stepped || self.now.since(self.budget.begun) < self.end.since(self.now)
    }

    /// Notes that the present task has work left.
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
                    watch.moment().gap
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

    /// Runs a rotation. Returns how long it took.
    fn receive(&mut self) -> Duration {
        let (is_first, least) = (!self.has_stepped, self.least(1, false));
        self.now = self.core.clock.now();
        // The host gets a record only after all earlier events.
        if self.core.schedule.events_owed > 0 || least == 0 && self.now >= self.end {
            self.received.end = RotationEnd::TurnTime;
            self.cut(false);
            return Duration::ZERO;
        }
        let (begun, had_chance) = (self.now, is_first || self.is_early());
        let share = self.core.config.share_time_max.min(self.end.since(self.budget.begun));
        let end = if self.core.tuning.strict_budget { self.end } else { self.end.max(begun.plus(share)) };
        (self.has_stepped, self.has_worked) = (true, true);
        self.core.schedule.read_at = self.core.watch.moment().now;
        let report = receive::run(self.core, self.budget.begun, (begun, end), self.host);
        self.received.add(report);
        self.received.end = report.end;
        self.now = self.now.max(self.core.rotation.now());
        if report.end == RotationEnd::TurnTime {
            self.cut(had_chance);
        }
        self.now.since(begun)
    }

    /// Reads ahead for the rest of the budget, and unless that is strict, for at least `least_time`.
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
            self.received.add(self.core.rotation.take_report());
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
        begin: impl FnOnce(&mut Core),
        is_ready: impl Fn(&Core) -> bool,
        _: impl FnOnce(&mut Core) -> Due,
        step: impl Fn(&mut Core),
    ) {
        if self.next() {
            // Otherwise two passes that exceed the budget together would begin each other for ever.
            if self.has_worked || !self.core.schedule.has_only_passes {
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
        let mut took = Duration::ZERO;
        if self.next() {
            if self.core.rotation.work_left() || self.core.loopback.has_work() {
                took = self.receive();
            } else {
                self.core.schedule.read_at = self.core.watch.moment().now;
            }
        }
        if self.next() && self.core.rotation.has_unread() {
            self.read_ahead(took / AHEAD_PARTS);
        }
    }
}
