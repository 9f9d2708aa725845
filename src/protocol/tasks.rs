//! The table of all that a turn does: for each task, what it needs, one step of it, and how much time it may take. The
//! scheduler asks a task only if something that it depends on was written, so a row without work costs nothing.

use std::time::Duration;

use super::closing::{confirmed_close, drain, half_close, host_state, scan, teardown};
use super::fanout::{self, publishing};
use super::handshake::authentication;
use super::receiving::{ahead, intake};
use super::session::draining;
use super::time_outs::Asked;
use super::transfer::{confirmation, reclaim, writable};
use super::{accepting, certificates, deadlines, flushing, retransmission, session, timers};
use crate::clock::ClockTime;
use crate::io::retries::WRITE_RETRY_INTERVAL;
use crate::io::{Io, TlsStep};
use crate::state::Core;
use crate::state::events::{BACKLOG_MAX, Source};
use crate::state::host::Handlers;
use crate::state::schedule::{Due, DueReason, Need};
use crate::task::{Task, Tasks};
use crate::wire::HostState;

/// Without a strict budget these take all their steps, because hosts count on what leaves with the next turn.
pub(crate) const WRITES: Tasks = Tasks::of(&[
    Task::Writes,
    Task::Scan,
    Task::FullQueues,
    Task::Cancels,
    Task::Confirmations,
    Task::SessionScan,
    Task::LeavingSessions,
]);
/// These keep connections alive, or end dead ones, and may use the allowance. The first two answer probes.
pub(crate) const LIVENESS: Tasks =
    Tasks::of(&[Task::Polling, Task::ReadingAhead, Task::Probes, Task::Beacons, Task::Verdicts, Task::Pings]);
/// These open and close connections. They may use the allowance unless the budget is strict.
pub(crate) const CHURN: Tasks = Tasks::of(&[
    Task::Links,
    Task::ClosedLinks,
    Task::Openings,
    Task::Authentication,
    Task::Accepts,
    Task::Tls,
    Task::HalfClosed,
    Task::SessionLimits,
    Task::SubscriberDrains,
    Task::Closes,
    Task::Sweep,
    Task::Stop,
]);

pub(crate) struct Row {
    pub(crate) task: Task,
    pub(crate) need: fn(&Core) -> Need,
    /// `None` if the turn itself runs the task, because it needs the host or a time limit.
    pub(crate) step: Option<fn(&mut Core)>,
}

const fn row(task: Task, need: fn(&Core) -> Need, step: fn(&mut Core)) -> Row {
    Row { task, need, step: Some(step) }
}

const fn of_turn(task: Task, need: fn(&Core) -> Need) -> Row {
    Row { task, need, step: None }
}

pub(crate) static TABLE: [Row; Task::COUNT] = [
    row(
        Task::Polling,
        |core| Need::work(core.io.has_news() || core.rotation.is_poll_incomplete()),
        intake::poll_on,
    ),
    row(Task::WriteRetries, write_retries, retry_writes),
    row(Task::Writes, |core| Need::work(flushing::has_waiting(core)), write),
    row(Task::Links, links, |core| in_io(core, Io::step)),
    row(Task::ClosedLinks, closed_links, |core| in_io(core, Io::end_overdue)),
    row(Task::Ports, ports, session::timers::wake),
    row(Task::Publishers, publishers, |core| in_io(core, Io::tend)),
    row(Task::Openings, accepting::need, time_out_pending),
    row(Task::Authentication, |core| Need::work(core.io.has_requests()), authenticate),
    row(Task::Descriptors, descriptors, timers::check_file_descriptors),
    row(Task::Scan, scan, scan::step),
    of_turn(Task::Events, |core| Need::work(!core.events.is_empty())),
    row(Task::FullQueues, flushing::need_of_full, flushing::retry_full),
    of_turn(Task::OwnCalls, |core| Need::work(core.loopback.has_work())),
    of_turn(Task::Receiving, |core| Need::work(core.rotation.work_left())),
    of_turn(Task::ReadingAhead, ahead::need),
    // A client that has closed and dials again must find its place free, so this follows receiving.
    row(Task::Accepts, accepts, accept),
    row(Task::Tls, tls, step_tls),
    row(Task::HalfClosed, half_close::need, half_close::step),
    // Probes come before verdicts, and this host's own time-outs last.
    row(Task::Probes, |core| Need::timer(DueReason::Probe, core.liveness.probes_at()), timers::probe),
    row(Task::Beacons, |core| Need::work(core.sending.beacon.is_some()), publishing::write_beacon),
    row(Task::Verdicts, timers::need_of_verdicts, timers::judge),
    row(Task::LateReplies, |core| Asked::Peers.need_of_late(core), |core| Asked::Peers.end_late(core)),
    row(Task::TimeOuts, |core| Asked::Peers.need(core), |core| Asked::Peers.expire(core)),
    row(Task::Cancels, |core| Need::work(!core.sending.cancelling.is_empty()), deadlines::send_cancels),
    row(Task::Subscribers, subscribers, publishing::settle),
    row(Task::Handshakes, timers::need_of_handshakes, timers::end_handshake),
    row(Task::Reminders, |core| Need::without_wakeup(core.timers.reminder_at()), timers::remind),
    row(Task::Certificates, |core| Need::without_wakeup(core.timers.review_at), certificates::review_all),
    row(Task::Dials, dials, timers::dial),
    row(Task::Confirmations, confirmation::need, confirmation::send_due),
    row(Task::Credit, reclaim::need_of_credit, reclaim::ask_idle_senders),
    row(Task::Buffers, reclaim::need_of_buffers, reclaim::free_buffers),
    row(Task::RetransmissionCaps, retransmission::need, retransmission::step),
    row(Task::Pings, session::timers::need_of_pings, session::timers::beat),
    row(Task::SessionLimits, session::timers::need_of_limits, session::timers::check_limit),
    row(
        Task::SessionLateReplies,
        |core| Asked::Sessions.need_of_late(core),
        |core| Asked::Sessions.end_late(core),
    ),
    row(Task::SessionTimeOuts, |core| Asked::Sessions.need(core), |core| Asked::Sessions.expire(core)),
    row(Task::SessionScan, |core| Need::work(core.sessions.scan.is_under_way()), session::scan::step),
    row(Task::LeavingSessions, |core| Need::work(!core.sessions.draining.is_empty()), draining::end_listed),
    row(Task::SessionDrains, draining::need, draining::report),
    row(Task::SubscriberDrains, fanout::draining::need, fanout::draining::step),
    row(Task::Closes, confirmed_close::need, confirmed_close::step),
    row(Task::Sweep, |core| Need::work(!core.ends.closing.is_empty()), teardown::sweep),
    row(Task::Drains, drain::need, drain::report),
    row(Task::Refusals, writable::need, writable::review_refused),
    row(Task::Stop, host_state::need, stop),
];

/// Returns the tasks that may have work. Those of the rotation need no announcement, because each has one word that tells.
#[inline]
pub(crate) fn pending(Core { rotation, schedule, .. }: &Core) -> Tasks {
    (schedule.pending_set.tasks())
        .with(Task::Polling, rotation.is_poll_incomplete())
        .with(Task::Receiving, rotation.work_left())
        .with(Task::ReadingAhead, rotation.has_unread())
}

/// Returns whether there is none. That costs less than the set.
#[inline]
pub(crate) fn is_idle(Core { rotation, schedule, .. }: &Core) -> bool {
    schedule.pending_set.tasks().is_empty()
        && !(rotation.is_poll_incomplete() || rotation.work_left() || rotation.has_unread())
}

/// Asks a task what it needs, and notes that.
#[inline]
pub(crate) fn ask(core: &mut Core, row: &Row) {
    debug_assert!(TABLE[row.task as usize].task == row.task, "the rows are in the order of their tasks");
    core.schedule.note(row.task, (row.need)(core), now(core));
}

/// Returns when the next turn is due at the latest, and why.
///
/// This checks the sockets for input, which can consume the signal of ZeroMQ's edge-triggered file descriptor. So if it
/// finds input, the next turn is due now.
#[inline(always)]
pub(crate) fn next_due(core: &mut Core) -> Due {
    if !is_idle(core) {
        ask_all(core);
    }
    first_due(core)
}

#[inline(never)]
fn ask_all(core: &mut Core) {
    for number in pending(core) {
        ask(core, &TABLE[number]);
    }
}

/// Does the same if no task is pending.
#[inline]
pub(crate) fn first_due(core: &mut Core) -> Due {
    debug_assert_eq!(
        TABLE.iter().find(|row| core.schedule.misses(row.task, (row.need)(core))).map(|it| it.task),
        None
    );
    match if is_running(core) { core.schedule.first_due } else { due_after_stop(core) } {
        Some((_, DueReason::WorkLeft)) => Some((now(core), DueReason::WorkLeft)),
        Some(due) if due.0 < now(core) => Some(due),
        _ if core.io.has_input() => Some((now(core), DueReason::WorkLeft)),
        due => due,
    }
}

/// After `Event::Stopped` no timer is left (contract §7). The last sockets then end in a wait, or when the engine is dropped.
#[cold]
#[inline(never)]
fn due_after_stop(core: &Core) -> Due {
    core.schedule.first_due.filter(|(_, reason)| core.host.undone.is_some() || *reason == DueReason::WorkLeft)
}

fn now(core: &Core) -> ClockTime {
    core.watch.moment().now
}

fn is_running(core: &Core) -> bool {
    core.host.state != HostState::Stopped
}

/// Takes a step in `io`, and then what it has found.
fn in_io(core: &mut Core, step: fn(&mut Io)) {
    step(&mut core.io);
    intake::take_input(core);
}

fn write(core: &mut Core) {
    flushing::flush_waiting(core);
    intake::take_input(core);
}

/// After `Event::Stopped` no timer is left, so the last writes are repeated in every turn.
fn write_retries(core: &Core) -> Need {
    if core.io.shared.poller.write_retries.is_empty() {
        return Need::NONE;
    }
    // The interval is real, because the time of the turns stands still in `Engine::stop`.
    let at =
        now(core).plus(core.sending.retried_at.plus(WRITE_RETRY_INTERVAL).since(core.schedule.polled_at));
    Need::timer(DueReason::QueueFull, Some(at))
        .or_work(!is_running(core) && core.host.undone.is_none())
        .rechecked_if(true)
}

fn retry_writes(core: &mut Core) {
    core.sending.retried_at = core.schedule.polled_at;
    in_io(core, Io::retry_writes);
}

fn links(core: &Core) -> Need {
    Need::NONE.in_passes(core.io.has_discarded(), false).or_work(core.io.has_steps())
}

/// The time of a closed link is real, so it is converted anew in each turn.
fn closed_links(core: &Core) -> Need {
    let at = core.io.closes_at().map(|at| now(core).plus(at.since(core.schedule.polled_at)));
    Need::timer(DueReason::Closing, at).rechecked_if(at.is_some())
}

fn ports(core: &Core) -> Need {
    let at = core.sessions.wakes.first().map(|((at, _), _)| at);
    Need::timer(DueReason::Session, at).blocked_if(core.events.holds_back(Source::Dials))
}

fn publishers(core: &Core) -> Need {
    core.io.tending().map_or(Need::NONE, |queue| {
        Need::deadlines(DueReason::Watch, queue, Duration::ZERO, &core.watch.moment())
    })
}

fn authenticate(core: &mut Core) {
    authentication::answer_request(core);
    intake::take_input(core);
}

fn descriptors(core: &Core) -> Need {
    let at = Some(core.file_descriptors.check_at()).filter(|_| is_running(core));
    Need::timer(DueReason::Descriptors, at).wakes_only_if(core.file_descriptors.is_in_doubt(now(core)))
}

fn scan(core: &Core) -> Need {
    Need::work(core.ends.scan.is_under_way() || core.host.handlers == Handlers::JustPrepared)
}

/// A client that is not accepted gets no ping, and gives up. So only the events of pending connections that are gone hold back accepts.
fn has_accept_backlog(core: &Core) -> bool {
    core.events.backlog(Source::Accepts) >= BACKLOG_MAX + core.sessions.links.len() + core.table.len()
}

fn accepts(core: &Core) -> Need {
    let acceptors = &core.io.shared.acceptors;
    Need::timer(DueReason::Watch, acceptors.rested_at())
        .or_work(acceptors.has_ready())
        .blocked_if(has_accept_backlog(core))
}

fn accept(core: &mut Core) {
    if let Some(acceptor) = core.io.shared.acceptors.next(now(core)) {
        accepting::accept(core, acceptor);
    }
    intake::take_input(core);
}

fn time_out_pending(core: &mut Core) {
    accepting::time_out(core);
    intake::take_input(core);
}

/// A listener under TLS accepts among these steps.
fn tls(core: &Core) -> Need {
    Need::work(core.io.shared.acceptors.has_handshakes()).blocked_if(has_accept_backlog(core))
}

fn step_tls(core: &mut Core) {
    match core.io.shared.acceptors.next_handshake() {
        None => {}
        Some(TlsStep::Link(link)) => core.io.step_tls(link),
        Some(TlsStep::Session(link)) => session::securing::step(core, link),
        Some(TlsStep::Accept(acceptor)) => accepting::accept(core, acceptor),
    }
    intake::take_input(core);
}

fn subscribers(core: &Core) -> Need {
    Need::timer(DueReason::Probe, publishing::settles_at(core)).rechecked_if(!core.sending.changed.is_empty())
}

fn dials(core: &Core) -> Need {
    let at = core.timers.retry_at().map(|at| at.max(now(core)));
    Need::timer(DueReason::Retry, at).blocked_if(core.events.holds_back(Source::Dials))
}

fn stop(core: &mut Core) {
    host_state::step(core, now(core));
    intake::take_input(core);
}
