//! The table of all that a turn does: for each task, when it has a step to take, when that makes a turn due, and the step.
//! A turn and the next due time are both read off this table, so a new timer is one more row. A row without work costs the
//! test of a field.

use super::closing::{confirmed_close, drain, half_close, host_state, scan, teardown};
use super::fanout::publishing;
use super::handshake::authentication;
use super::receiving::intake;
use super::transfer::{confirmation, reclaim, writable};
use super::{deadlines, flushing, session, timers};
use crate::clock::ClockTime;
use crate::io::{Owner, TlsStep};
use crate::liveness::Why;
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::host::Handlers;
use crate::state::schedule::DueReason;
use crate::wire::HostState;

pub(crate) type Due = Option<(ClockTime, DueReason)>;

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

    /// A task that looks at a list again and again. `begin` starts a pass over it in each turn, unless that turn only
    /// completes earlier passes.
    #[inline(always)]
    fn pass(
        &mut self,
        pace: Pace,
        _begin: impl FnOnce(&mut Core),
        is_ready: impl Fn(&Core) -> bool,
        due: impl FnOnce(&mut Core) -> Due,
        step: impl Fn(&mut Core),
    ) {
        self.task(pace, is_ready, due, step);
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
    tasks.events();
    let is_retrying = |core: &Core| core.sending.stuck.is_in_pass();
    let retries_at = |core: &mut Core| because(DueReason::QueueFull, flushing::retry_at(core));
    tasks.pass(Pace::Writes, flushing::begin_retries, is_retrying, retries_at, flushing::retry_stuck);
    tasks.receiving();
    // A client that has closed and dials again must find its place free.
    tasks.timer(DueReason::Watch, |core| core.io.shared.acceptors.due_at(now(core)), with_input(accept));
    tasks.work(Pace::Tls, |core| core.io.shared.acceptors.has_handshakes(), with_input(shake_tls));
    let is_looking = |core: &Core| core.ends.half_closed.is_in_pass();
    let looks_at = |core: &mut Core| at_once(core, is_looking(core)).or_else(|| half_close::due_at(core));
    tasks.pass(Pace::Usual, half_close::begin_pass, is_looking, looks_at, half_close::step);
    timed(tasks);
    sessions(tasks);
    ending(tasks);
}

/// What comes before receiving: the poll, the writes that have waited for it, and handshakes.
#[inline(always)]
fn opening(tasks: &mut impl Visit) {
    tasks.work(Pace::Usual, |core| core.schedule.polls_since.is_some(), intake::poll_on);
    tasks.work(Pace::Writes, flushing::has_waiting, with_input(flushing::flush_waiting));
    tasks.work(Pace::Usual, |core| core.io.has_steps(), with_input(|core| core.io.step()));
    // After a stop no timer is left (contract §7). The last lanes then end in a wait, or when the engine is dropped.
    tasks.task(
        Pace::Usual,
        |core| core.io.closes_at().is_some_and(|at| at <= core.schedule.polled_at),
        |core| because(DueReason::Closing, teardown::lane_closes_at(core).filter(|_| is_running(core))),
        with_input(|core| core.io.end_overdue()),
    );
    tasks.timer(
        DueReason::Session,
        |core| core.sessions.wakes.first().map(|((at, _), _)| at),
        session::timers::wake,
    );

    tasks.pass(
        Pace::Usual,
        |core| core.io.begin_tending(),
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
}

/// Probes come before verdicts, and this host's own time-outs last.
#[inline(always)]
fn timed(tasks: &mut impl Visit) {
    tasks.task(Pace::Usual, |core| core.liveness.has_due(now(core)), liveness_at, timers::probe);
    let is_looking = |core: &Core| core.liveness.is_looking();
    tasks.pass(
        Pace::Usual,
        timers::begin_looks,
        is_looking,
        |core| at_once(core, is_looking(core)),
        timers::judge,
    );
    tasks.task(
        Pace::Usual,
        |core| core.requests.expired(core.schedule.read_at).is_some(),
        |core| because(DueReason::TimeOut, core.requests.earliest()),
        timers::time_out,
    );
    tasks.work(Pace::Writes, |core| !core.sending.cancelling.is_empty(), deadlines::send_cancels);
    tasks.timer(DueReason::Probe, publishing::settles_at, publishing::settle);
    let is_late = |core: &Core| core.timers.has_late_handshake(core.watch.moment().watched);
    tasks.task(Pace::Usual, is_late, handshakes_at, timers::end_handshake);
    tasks.task(Pace::Usual, |core| core.timers.has_reminder(now(core)), |_| None, timers::remind);
    tasks.task(
        Pace::Dials,
        |core| core.timers.retry_at().is_some_and(|at| at <= now(core)),
        |core| because(DueReason::Retry, core.timers.retry_at()),
        timers::dial,
    );
    tasks.task(
        Pace::Writes,
        |core| confirmation::due_at(core).is_some_and(|at| at <= now(core)),
        |core| because(DueReason::Confirmation, confirmation::due_at(core)),
        confirmation::send_due,
    );
    tasks.timer(DueReason::Reclaim, reclaim::credit_due_at, reclaim::ask_idle_senders);
    tasks.timer(DueReason::Reclaim, reclaim::buffers_due_at, reclaim::free_buffers);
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
    tasks.task(
        Pace::Usual,
        |core| core.sessions.requests.expired(core.schedule.read_at).is_some(),
        |core| because(DueReason::Session, core.sessions.requests.earliest()),
        timers::time_out,
    );
    tasks.work(Pace::Writes, |core| core.sessions.scan.is_under_way(), session::scan::step);
    tasks.work(Pace::Writes, |core| !core.sessions.draining.is_empty(), draining::end_listed);
    tasks.timer(DueReason::Session, draining::due_at, draining::report);
    tasks.task(Pace::Usual, |_| false, |core| because(DueReason::Session, timers::watch_at(core)), |_| {});
}

/// What the turn has queued leaves, and then connections, drains and the engine end.
#[inline(always)]
fn ending(tasks: &mut impl Visit) {
    tasks.task(Pace::Writes, flushing::has_waiting, |_| None, flushing::flush_waiting);
    tasks.pass(
        Pace::Usual,
        |core| core.ends.touched.begin_pass(),
        |core| confirmed_close::has_work(core, now(core)),
        |core| because(DueReason::Closing, confirmed_close::due_at(core)),
        |core| confirmed_close::advance(core, now(core)),
    );
    tasks.events();
    tasks.work(Pace::Usual, |core| !core.ends.closing.is_empty(), teardown::sweep);
    tasks.timer(DueReason::Leaving, drain::due_at, drain::report);
    tasks.pass(Pace::Usual, writable::emit_channels, |_| false, |_| None, |_| {});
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
        Owner::Lanes(listener) => core.io.accept(listener),
        Owner::Sessions(origin) => session::accepting::step(core, origin),
    }
}

fn shake_tls(core: &mut Core) {
    match core.io.shared.acceptors.next_handshake() {
        None => {}
        Some(TlsStep::Link(link)) => core.io.shake_tls(link),
        Some(TlsStep::Session(link)) => session::securing::step(core, link),
        Some(TlsStep::Accept(socket)) => {
            core.io.shared.acceptors.begin(socket).into_iter().for_each(|owner| accept_for(core, owner));
        }
    }
}

/// Reads the earliest due time off the table.
struct Earliest<'a> {
    core: &'a mut Core,
    due: Due,
}

impl Earliest<'_> {
    #[inline(always)]
    fn note(&mut self, due: Due) {
        if due.is_some_and(|due| self.due.is_none_or(|earliest| due < earliest)) {
            self.due = due;
        }
    }
}

impl Visit for Earliest<'_> {
    #[inline(always)]
    fn task(
        &mut self,
        _: Pace,
        _: impl Fn(&Core) -> bool,
        due: impl FnOnce(&mut Core) -> Due,
        _: impl Fn(&mut Core),
    ) {
        let due = due(self.core);
        self.note(due);
    }

    #[inline(always)]
    fn events(&mut self) {
        self.note(at_once(self.core, !self.core.events.is_empty()));
    }

    #[inline(always)]
    fn receiving(&mut self) {
        self.note(at_once(self.core, self.core.rotation.work_left() || self.core.loopback.has_work()));
    }
}

/// Returns when the next turn is due at the latest, and why. This function also checks the sockets for input.
/// That check can consume the signal of ZeroMQ's edge-triggered file descriptor, which then does not report
/// that input again. So if the check finds input, the next turn is due now.
pub(crate) fn next_due(core: &mut Core) -> Due {
    let mut earliest = Earliest { core, due: None };
    visit(&mut earliest);
    let work_left = at_once(earliest.core, true);
    if earliest.due.is_none_or(|due| Some(due) > work_left) && earliest.core.io.has_work() {
        return work_left;
    }
    earliest.due
}
