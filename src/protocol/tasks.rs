//! The table of all that a turn does: for each task, when it has a step to take, when that makes a turn due, and the step.
//! A turn and the next due time are both read off this table, so a new timer is one more row. A row without work costs the
//! test of a field.
//!
//! The usual flow of records concerns only a few rows. The others are *chores*, and what a look has found of them is kept until
//! [`Schedule::note_change`](crate::state::schedule::Schedule::note_change). Builds with debug assertions check that in each turn.

use std::time::Duration;

use super::closing::{confirmed_close, drain, half_close, host_state, scan, teardown};
use super::fanout::publishing;
use super::handshake::authentication;
use super::receiving::intake;
use super::time_outs::Asked;
use super::transfer::{confirmation, reclaim, writable};
use super::{certificates, deadlines, flushing, session, timers};
use crate::clock::ClockTime;
use crate::io::{Owner, TlsStep};
use crate::liveness::{SECOND_LOOK, Why};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::host::Handlers;
use crate::state::schedule::{Chores, Due, DueReason};
use crate::wire::HostState;

/// A look at the table holds for at most this long. Work that makes no turn due may wait so much longer.
const IDLE_TIME_MAX: Duration = Duration::from_millis(10);

/// What a task may do in a turn whose budget is not strict, although that budget is spent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pace {
    /// A few steps. A host that turns rarely gets many more.
    Usual,
    /// Enough steps to end a topology with a few peers.
    Ending,
    /// Four steps, however rarely the host turns.
    Dials,
    /// One step, and as many as `tls_time_max` allows.
    Tls,
    /// All its steps, because hosts count on what leaves with the next turn.
    Writes,
}

/// A reader of the table.
pub(crate) trait Visit {
    /// A task in full. `step` runs for as long as the task `is_ready`.
    fn task(
        &mut self,
        pace: Pace,
        is_ready: impl Fn(&Core) -> bool,
        due: impl FnOnce(&mut Core) -> Due,
        step: impl Fn(&mut Core),
    );

    /// A task that looks at a list again and again. `begin` starts a pass in each turn in which it `has_entries`, unless
    /// that turn only completes earlier passes.
    #[inline(always)]
    fn pass(
        &mut self,
        pace: Pace,
        (has_entries, _begin): (impl Fn(&Core) -> bool, impl FnOnce(&mut Core)),
        is_ready: impl Fn(&Core) -> bool,
        due: impl FnOnce(&mut Core) -> Due,
        step: impl Fn(&mut Core),
    ) {
        self.task(pace, |core| has_entries(core) || is_ready(core), due, step);
    }

    /// Rows that are no chores.
    #[inline(always)]
    fn of_records(&mut self, rows: impl FnOnce(&mut Self)) {
        rows(self);
    }

    /// The events that wait for the host.
    fn events(&mut self);

    /// A rotation, and then reading ahead.
    fn receiving(&mut self);

    /// Work that is due as soon as it `waits`.
    #[inline(always)]
    fn work(&mut self, pace: Pace, waits: impl Fn(&Core) -> bool, step: impl Fn(&mut Core)) {
        self.task(pace, &waits, |core| at_once(core, waits(core)), step);
    }

    /// Work that is due at a time.
    #[inline(always)]
    fn timer(
        &mut self,
        reason: DueReason,
        at: impl Fn(&Core) -> Option<ClockTime>,
        step: impl Fn(&mut Core),
    ) {
        let is_ready = |core: &Core| at(core).is_some_and(|at| at <= now(core));
        self.task(Pace::Usual, is_ready, |core| because(reason, at(core)), step);
    }
}

#[inline(always)]
fn now(core: &Core) -> ClockTime {
    core.watch.moment().now
}

#[inline(always)]
fn at_once(core: &Core, waits: bool) -> Due {
    waits.then(|| (now(core), DueReason::WorkLeft))
}

#[inline(always)]
fn because(reason: DueReason, at: Option<ClockTime>) -> Due {
    at.map(|at| (at, reason))
}

/// Returns a step that also takes what it has found in `io`.
#[inline(always)]
fn with_input(step: impl Fn(&mut Core)) -> impl Fn(&mut Core) {
    move |core| {
        step(core);
        intake::take_input(core);
    }
}

/// Visits all tasks, in the order of a turn.
#[inline(always)]
pub(crate) fn visit(tasks: &mut impl Visit) {
    opening(tasks);
    tasks.receiving();
    // A client that has closed and dials again must find its place free.
    tasks.timer(DueReason::Watch, |core| core.io.shared.acceptors.due_at(now(core)), with_input(accept));
    tasks.work(Pace::Tls, |core| core.io.shared.acceptors.has_handshakes(), with_input(step_tls));
    let is_looking = |core: &Core| core.ends.half_closed.is_in_pass();
    let looks_at = |core: &mut Core| at_once(core, is_looking(core)).or_else(|| half_close::due_at(core));
    let begin = (|core: &Core| !core.ends.half_closed.is_empty(), half_close::begin_pass);
    tasks.pass(Pace::Usual, begin, is_looking, looks_at, half_close::step);
    timed(tasks);
    sessions(tasks);
    ending(tasks);
}

/// What comes before receiving: the poll, the writes that have waited for it, and handshakes.
#[inline(always)]
fn opening(tasks: &mut impl Visit) {
    tasks.of_records(
        #[inline(always)]
        |tasks| {
            tasks.work(Pace::Usual, |core| core.schedule.polls_since.is_some(), intake::poll_on);
            tasks.work(Pace::Writes, flushing::has_waiting, with_input(flushing::flush_waiting));
        },
    );
    tasks.work(Pace::Usual, |core| core.io.has_steps(), with_input(|core| core.io.step()));
    // After `Event::Stopped` no timer is left (contract §7). The last sockets then end in a wait, or when the engine is dropped.
    let has_timers = |core: &Core| is_running(core) || core.host.undone.is_some();
    tasks.task(
        Pace::Usual,
        |core| core.io.closes_at().is_some_and(|at| at <= core.schedule.polled_at),
        |core| because(DueReason::Closing, teardown::socket_closes_at(core).filter(|_| has_timers(core))),
        with_input(|core| core.io.end_overdue()),
    );
    tasks.timer(
        DueReason::Session,
        |core| core.sessions.wakes.first().map(|((at, _), _)| at),
        session::timers::wake,
    );

    tasks.pass(
        Pace::Usual,
        (|core: &Core| core.io.has_scheduled(), |core: &mut Core| core.io.begin_tending()),
        |core| core.io.has_tending(),
        |core| because(DueReason::Watch, core.io.watch_at()),
        with_input(|core| core.io.tend()),
    );
    tasks.work(Pace::Usual, |core| core.io.has_requests(), with_input(authentication::answer_request));
    tasks.task(
        Pace::Usual,
        |core| core.file_descriptors.may_look(now(core)) && is_running(core),
        |core| because(DueReason::Descriptors, core.file_descriptors.look_at().filter(|_| is_running(core))),
        timers::check_file_descriptors,
    );
    let is_scanning = |core: &Core| core.ends.scan.is_under_way();
    let scans_at =
        |core: &mut Core| at_once(core, is_scanning(core) || core.host.handlers == Handlers::JustPrepared);
    tasks.task(Pace::Writes, is_scanning, scans_at, scan::step);
    tasks.events();
    let begin = (|core: &Core| !core.sending.full.is_empty(), flushing::begin_retries);
    let is_retrying = |core: &Core| core.sending.full.is_in_pass();
    let retries_at = |core: &mut Core| because(DueReason::QueueFull, flushing::retry_at(core));
    tasks.pass(Pace::Writes, begin, is_retrying, retries_at, flushing::retry_full);
}

/// Probes come before verdicts, and this host's own time-outs last.
#[inline(always)]
fn timed(tasks: &mut impl Visit) {
    tasks.task(Pace::Usual, |core| core.liveness.has_due(now(core)), liveness_at, timers::probe);
    let is_looking = |core: &Core| core.liveness.is_looking();
    tasks.pass(
        Pace::Usual,
        (|core: &Core| core.liveness.may_look(&core.watch.moment()), timers::begin_looks),
        is_looking,
        |core| at_once(core, is_looking(core)),
        timers::judge,
    );
    time_outs(tasks, Asked::Peers, DueReason::TimeOut);
    tasks.work(Pace::Writes, |core| !core.sending.cancelling.is_empty(), deadlines::send_cancels);
    tasks.timer(DueReason::Probe, publishing::settles_at, publishing::settle);
    late_handshakes(tasks);
    tasks.task(Pace::Usual, |core| core.timers.has_reminder(now(core)), |_| None, timers::remind);
    let needs_review = |core: &Core| core.timers.review_at.is_some_and(|at| at <= now(core));
    tasks.task(Pace::Usual, needs_review, |_| None, certificates::review_all);
    tasks.task(
        Pace::Dials,
        |core| core.timers.retry_at().is_some_and(|at| at <= now(core)),
        |core| because(DueReason::Retry, core.timers.retry_at()),
        timers::dial,
    );
    let is_due = |core: &Core| confirmation::due_at(core).is_some_and(|at| at <= now(core));
    let due_at = |core: &mut Core| because(DueReason::Confirmation, confirmation::due_at(core));
    tasks.of_records(
        #[inline(always)]
        |tasks| tasks.task(Pace::Writes, is_due, due_at, confirmation::send_due),
    );
    tasks.timer(DueReason::Reclaim, reclaim::credit_due_at, reclaim::ask_idle_senders);
    tasks.of_records(
        #[inline(always)]
        |tasks| tasks.timer(DueReason::Reclaim, reclaim::buffers_due_at, reclaim::free_buffers),
    );
}

#[inline(always)]
fn late_handshakes(tasks: &mut impl Visit) {
    let has_overdue = |core: &Core| !core.timers.overdue.is_empty();
    let is_looking = |core: &Core| core.timers.overdue.is_in_pass();
    // The input that a look waits for makes turns due by itself.
    let looks_at = |core: &mut Core| {
        let again = has_overdue(core).then(|| now(core).plus(SECOND_LOOK));
        at_once(core, is_looking(core)).or(because(DueReason::Look, again))
    };
    let begin = (has_overdue, |core: &mut Core| core.timers.overdue.begin_pass());
    tasks.pass(Pace::Usual, begin, is_looking, looks_at, timers::look_on);
    let is_late = |core: &Core| core.timers.has_late_handshake(core.watch.moment().watched);
    tasks.task(Pace::Usual, is_late, handshakes_at, timers::end_handshake);
}

#[inline(always)]
fn time_outs(tasks: &mut impl Visit, asked: Asked, reason: DueReason) {
    let is_expired =
        |core: &Core| asked.requests(core).earliest().is_some_and(|at| at <= core.schedule.read_at);
    let expires_at = |core: &mut Core| because(reason, asked.requests(core).earliest());
    tasks.of_records(
        #[inline(always)]
        |tasks| tasks.task(Pace::Usual, is_expired, expires_at, |core| asked.expire(core)),
    );
    let has_overdue = |core: &Core| !asked.requests(core).overdue.owners.is_empty();
    tasks.pass(
        Pace::Usual,
        (has_overdue, |core: &mut Core| asked.requests_mut(core).overdue.owners.begin_pass()),
        |core| asked.requests(core).overdue.owners.is_in_pass(),
        |core| at_once(core, has_overdue(core)),
        |core| asked.look(core),
    );
}

#[inline(always)]
fn sessions(tasks: &mut impl Visit) {
    use session::{draining, timers};
    tasks.timer(DueReason::Session, timers::pings_at, timers::beat);
    tasks.timer(
        DueReason::Session,
        |core| core.sessions.limits.first().map(|((at, _), _)| at),
        timers::check_limit,
    );
    time_outs(tasks, Asked::Sessions, DueReason::Session);
    tasks.work(Pace::Writes, |core| core.sessions.scan.is_under_way(), session::scan::step);
    tasks.work(Pace::Writes, |core| !core.sessions.draining.is_empty(), draining::end_listed);
    tasks.timer(DueReason::Session, draining::due_at, draining::report);
    tasks.task(Pace::Usual, |_| false, |core| because(DueReason::Session, timers::watch_at(core)), |_| {});
}

/// What the turn has queued leaves, and then connections, drains and the engine end.
#[inline(always)]
fn ending(tasks: &mut impl Visit) {
    // As a chore, this also makes a look count as stale if writes were waiting.
    tasks.task(Pace::Writes, flushing::has_waiting, |_| None, flushing::flush_waiting);
    tasks.pass(
        Pace::Usual,
        (|core: &Core| !core.ends.touched.is_empty(), |core: &mut Core| core.ends.touched.begin_pass()),
        |core| confirmed_close::has_work(core, now(core)),
        |core| because(DueReason::Closing, confirmed_close::due_at(core)),
        |core| confirmed_close::advance(core, now(core)),
    );
    tasks.events();
    tasks.work(Pace::Usual, |core| !core.ends.closing.is_empty(), teardown::sweep);
    tasks.timer(DueReason::Leaving, drain::due_at, drain::report);
    let begin = (|core: &Core| !core.sending.refused.is_empty(), writable::emit_channels);
    tasks.pass(Pace::Usual, begin, |_| false, |_| None, |_| {});
    tasks.events();
    tasks.task(
        Pace::Ending,
        |core| host_state::next_step(core, now(core)).is_some(),
        host_state::due_at,
        with_input(|core| host_state::step(core, now(core))),
    );
    tasks.events();
}

#[inline(always)]
fn is_running(core: &Core) -> bool {
    core.host.state != HostState::Stopped
}

#[inline(always)]
fn liveness_at(core: &mut Core) -> Due {
    core.liveness.wanted(&core.watch.moment()).map(|(at, why)| match why {
        Why::Probe => (at, DueReason::Probe),
        Why::Look => (at, DueReason::Look),
        Why::Watch => (at, DueReason::Watch),
    })
}

#[inline(always)]
fn handshakes_at(Core { timers, table, watch, .. }: &mut Core) -> Due {
    let is_opening = |id| table.find(id).is_some_and(Connection::is_opening);
    because(DueReason::Watch, timers.handshake_at(&watch.moment(), is_opening))
}

fn accept(core: &mut Core) {
    if let Some(owner) = core.io.shared.acceptors.next(now(core)) {
        accept_for(core, owner);
    }
}

fn accept_for(core: &mut Core, owner: Owner) {
    match owner {
        Owner::Sockets(listener) => core.io.accept(listener),
        Owner::Sessions(group) => session::accepting::step(core, group),
    }
}

fn step_tls(core: &mut Core) {
    match core.io.shared.acceptors.next_handshake() {
        None => {}
        Some(TlsStep::Link(link)) => core.io.step_tls(link),
        Some(TlsStep::Session(link)) => session::securing::step(core, link),
        Some(TlsStep::Accept(socket)) => {
            core.io.shared.acceptors.begin(socket).into_iter().for_each(|owner| accept_for(core, owner));
        }
    }
}

/// What a look at the table has found.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Survey {
    /// When the next turn is due at the latest, and why.
    pub(crate) due: Due,
    /// No task but receiving has a step to take before this time.
    pub(crate) idle_until: ClockTime,
}

/// Reads the chores or the other rows, and takes no step.
struct Reader<'a> {
    core: &'a mut Core,
    /// Whether the present row is read, and whether its due time is.
    reads: bool,
    wants_due: bool,
    earliest: (ClockTime, DueReason),
    is_any_ready: bool,
    tasks: u8,
}

impl<'a> Reader<'a> {
    #[inline(always)]
    fn new(core: &'a mut Core, reads_chores: bool, due: Due) -> Self {
        let earliest = due.unwrap_or((ClockTime::END, DueReason::Reclaim));
        Self { core, reads: reads_chores, wants_due: true, earliest, is_any_ready: false, tasks: 0 }
    }

    #[inline(always)]
    fn note(&mut self, due: Due) {
        if let Some(due) = due.filter(|due| due.0 <= self.earliest.0) {
            rarely();
            self.earliest = due.min(self.earliest);
        }
    }

    #[inline(always)]
    fn due(&self) -> Due {
        (self.earliest.0 < ClockTime::END).then_some(self.earliest)
    }
}

impl Visit for Reader<'_> {
    #[inline(always)]
    fn task(
        &mut self,
        _: Pace,
        is_ready: impl Fn(&Core) -> bool,
        due: impl FnOnce(&mut Core) -> Due,
        _: impl Fn(&mut Core),
    ) {
        self.tasks += 1;
        if self.reads && is_ready(self.core) {
            rarely();
            self.is_any_ready = true;
        }
        if self.reads && self.wants_due {
            let due = due(self.core);
            self.note(due);
        }
    }

    #[inline(always)]
    fn work(&mut self, _: Pace, waits: impl Fn(&Core) -> bool, _: impl Fn(&mut Core)) {
        self.tasks += 1;
        if self.reads && waits(self.core) {
            rarely();
            self.is_any_ready = true;
            self.note(at_once(self.core, true));
        }
    }

    #[inline(always)]
    fn of_records(&mut self, rows: impl FnOnce(&mut Self)) {
        self.reads = !self.reads;
        rows(self);
        self.reads = !self.reads;
    }

    #[inline(always)]
    fn events(&mut self) {
        self.of_records(
            #[inline(always)]
            |tasks| tasks.work(Pace::Usual, |core| !core.events.is_empty(), |_| {}),
        );
    }

    #[inline(always)]
    fn receiving(&mut self) {}
}

/// Tells the compiler that a branch is seldom taken.
#[cold]
#[inline(always)]
const fn rarely() {}

/// Returns the number of tasks before receiving, if none of them could take a step.
#[inline(always)]
pub(crate) fn pass_opening(core: &mut Core) -> Option<u8> {
    let is_idle = are_chores_idle(core) || survey_chores(core);
    let mut reader = Reader { wants_due: false, ..Reader::new(core, false, None) };
    opening(&mut reader);
    (is_idle && !reader.is_any_ready).then_some(reader.tasks)
}

#[inline(always)]
fn are_chores_idle(core: &Core) -> bool {
    let Chores { idle_until, changes, .. } = core.schedule.chores;
    changes == core.schedule.changes && now(core) < idle_until
}

/// Looks at the chores. Returns whether none has a step to take.
#[inline(never)]
fn survey_chores(core: &mut Core) -> bool {
    let mut reader = Reader::new(core, true, None);
    visit(&mut reader);
    let (due, is_idle) = (reader.due(), !reader.is_any_ready);
    // Any record may be the last that an end waits for. After a stop, closing sockets have no due time.
    let is_ending = core.host.leaving.is_some()
        || !is_running(core)
        || core.ends.has_any()
        || !core.sessions.drains.is_empty();
    let until = due.map_or(ClockTime::END, |(at, _)| at).min(now(core).plus(IDLE_TIME_MAX));
    let idle_until = if is_idle && !is_ending { until } else { ClockTime::START };
    core.schedule.chores = Chores { due, idle_until, changes: core.schedule.changes };
    is_idle && !is_ending
}

/// Looks at the table, and checks the sockets for input. That check can consume the signal of ZeroMQ's edge-triggered
/// file descriptor, which then does not report that input again. So if the check finds input, the next turn is due now.
#[inline(always)]
pub(crate) fn survey(core: &mut Core) -> Survey {
    if are_chores_idle(core) {
        debug_assert_eq!(unnoted_due(core), None, "a change was not noted");
    } else {
        survey_chores(core);
    }
    let Chores { due, idle_until, .. } = core.schedule.chores;
    let mut reader = Reader::new(core, false, due);
    visit(&mut reader);
    let (due, is_any_ready, work_left) =
        (reader.due(), reader.is_any_ready, (now(core), DueReason::WorkLeft));
    let has_work = due.is_none_or(|(at, _)| at >= work_left.0) && (has_input(core) || core.io.has_work());
    Survey {
        due: if has_work { Some(work_left) } else { due },
        idle_until: if is_any_ready { ClockTime::START } else { idle_until },
    }
}

/// Returns whether the rotation has work.
#[inline(always)]
pub(crate) fn has_input(core: &Core) -> bool {
    core.rotation.work_left() || core.loopback.has_work()
}

/// Returns a chore that is due before the time that is kept.
fn unnoted_due(core: &mut Core) -> Due {
    let mut reader = Reader::new(core, true, None);
    visit(&mut reader);
    let (due, kept) = (reader.due(), core.schedule.chores.due.map_or(ClockTime::END, |(at, _)| at));
    // The time of a closing link is real, and the host's may stand still.
    due.filter(|(at, _)| *at < kept && core.io.closes_at().is_none())
}
