//! The scheduler's dispatch table. For each [`Task`], a row has a function that says when the task must run, and a
//! function that takes one step of it. `task.rs` describes the tasks, and `turn/scheduler.rs` runs them.
//!
//! A row must keep three rules:
//!
//! * Its [`Need`] depends only on `Tracked` state of its task, or else asks to be rechecked. Otherwise the host may
//!   sleep past its work.
//! * Its step is short: about one system call, or a few cheap items. The budget is checked only between steps.
//! * A step that can make `io` find input or a disconnect ends with `intake::take_input`, which passes that on to the
//!   rotation.

use std::time::Duration;

use super::closing::{confirmed_close, drain, half_close, host_state, scan, teardown};
use super::fanout::{self, publishing};
use super::handshake::authentication;
use super::receiving::{ahead, intake};
use super::session::draining;
use super::time_outs::Callees;
use super::transfer::{confirmation, places, reclaim, writable};
use super::{accepting, certificates, deadlines, flushing, retransmission, session, timers};
use crate::clock::ClockTime;
use crate::io::retries::WRITE_RETRY_INTERVAL;
use crate::io::{Io, TlsStep};
use crate::protocol::fanout::settling;
use crate::state::Core;
use crate::state::events::{BACKLOG_MAX, Source};
use crate::state::host::Handlers;
use crate::state::schedule::{Due, DueReason, Need};
use crate::task::{Task, Tasks};
use crate::wire::HostState;

/// The tasks that ignore the budget unless it is strict, because hosts expect their output to leave with the next turn.
pub(crate) const WRITES: Tasks = Tasks::of(&[
    Task::Writes,
    Task::Scan,
    Task::FullQueues,
    Task::Cancels,
    Task::Confirmations,
    Task::SessionScan,
    Task::LeavingSessions,
]);
/// The tasks that keep connections alive or end dead ones. When late, they overrun even a strict budget. Polling and
/// reading ahead belong here, because a probe must be read before it can be answered.
pub(crate) const LIVENESS: Tasks =
    Tasks::of(&[Task::Polling, Task::ReadingAhead, Task::Probes, Task::Beacons, Task::Verdicts, Task::Pings]);
/// The tasks that open and close connections. When late, they overrun the budget unless it is strict.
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
    /// `None` if the scheduler runs the task itself, because the task needs the host or a time limit.
    pub(crate) step: Option<fn(&mut Core)>,
}

const fn row(task: Task, need: fn(&Core) -> Need, step: fn(&mut Core)) -> Row {
    Row { task, need, step: Some(step) }
}

const fn built_in(task: Task, need: fn(&Core) -> Need) -> Row {
    Row { task, need, step: None }
}

pub(crate) static TABLE: [Row; Task::COUNT] = [
    row(
        Task::Polling,
        |core| Need::work(core.io.has_news() || core.rotation.is_poll_incomplete()),
        intake::continue_poll,
    ),
    row(Task::WriteRetries, write_retries, retry_writes),
    row(Task::Writes, |core| Need::work(flushing::has_waiting(core)), write),
    row(Task::Links, links, |core| in_io(core, Io::step)),
    row(Task::ClosedLinks, closed_links, |core| in_io(core, Io::end_overdue)),
    row(Task::Ports, ports, session::timers::wake),
    row(Task::Publishers, publishers, |core| in_io(core, Io::step_publisher)),
    row(Task::Openings, accepting::need, time_out_pending),
    row(Task::Authentication, |core| Need::work(core.io.has_requests()), authenticate),
    row(Task::Descriptors, descriptors, timers::check_file_descriptors),
    row(Task::Scan, scan, scan::step),
    built_in(Task::Events, |core| Need::work(!core.events.is_empty())),
    row(Task::FullQueues, flushing::need_of_full, flushing::retry_full),
    built_in(Task::OwnCalls, |core| Need::work(core.loopback.has_work())),
    built_in(Task::Receiving, |core| Need::work(core.rotation.work_left())),
    built_in(Task::ReadingAhead, ahead::need),
    // A client that has closed and dials again must find its slot free, so accepts follow receiving, which sees the
    // close.
    row(Task::Accepts, accepts, accept),
    row(Task::Tls, tls, step_tls),
    row(Task::HalfClosed, half_close::need, half_close::step),
    // Probes come before verdicts and time-outs: a late probe can cost a healthy peer, and a late time-out cannot.
    row(Task::Probes, |core| Need::timer(DueReason::Probe, core.liveness.probes_at()), timers::probe),
    row(Task::Beacons, |core| Need::work(core.sending.beacon.is_some()), publishing::write_beacon),
    row(Task::Verdicts, timers::need_of_verdicts, timers::judge),
    row(
        Task::LateReplies,
        |core| Callees::Peers.need_of_overdue(core),
        |core| Callees::Peers.end_overdue(core),
    ),
    row(Task::TimeOuts, |core| Callees::Peers.need(core), |core| Callees::Peers.expire(core)),
    row(Task::Cancels, |core| Need::work(!core.sending.cancelling.is_empty()), deadlines::send_cancels),
    row(Task::Places, places::need, places::expire),
    row(Task::Subscribers, subscribers, settling::settle),
    row(Task::Handshakes, timers::need_of_handshakes, timers::end_handshake),
    row(Task::Reminders, |core| Need::without_wakeup(core.timers.reminder_at()), timers::remind),
    row(Task::Certificates, |core| Need::without_wakeup(core.timers.review_at), certificates::review_all),
    row(Task::Dials, dials, timers::dial),
    row(Task::Confirmations, confirmation::need, confirmation::send_due),
    row(Task::Credit, reclaim::need_of_credit, reclaim::ask_idle_senders),
    row(Task::Buffers, reclaim::need_of_buffers, reclaim::free_buffers),
    row(Task::RetransmissionCaps, retransmission::need, retransmission::step),
    row(Task::Pings, session::timers::need_of_pings, session::timers::heartbeat),
    row(Task::SessionLimits, session::timers::need_of_limits, session::timers::check_link_timer),
    row(
        Task::SessionLateReplies,
        |core| Callees::Sessions.need_of_overdue(core),
        |core| Callees::Sessions.end_overdue(core),
    ),
    row(Task::SessionTimeOuts, |core| Callees::Sessions.need(core), |core| Callees::Sessions.expire(core)),
    row(Task::SessionScan, |core| Need::work(core.sessions.scan.is_under_way()), session::scan::step),
    row(
        Task::LeavingSessions,
        |core| Need::work(!core.sessions.draining.is_empty()),
        draining::notify_listed,
    ),
    row(Task::SessionDrains, draining::need, draining::report),
    row(Task::SubscriberDrains, fanout::draining::need, fanout::draining::step),
    row(Task::Closes, confirmed_close::need, confirmed_close::step),
    row(Task::Sweep, |core| Need::work(!core.ends.closing.is_empty()), teardown::sweep),
    row(Task::Drains, drain::need, drain::report),
    row(Task::Refusals, writable::need, writable::review_refused),
    row(Task::Stop, host_state::need, stop),
];

/// Returns the tasks that may have work. The rotation's state is cheap to test and is written for each record, so it is
/// not `Tracked`.
#[inline]
pub(crate) fn pending(Core { rotation, schedule, .. }: &Core) -> Tasks {
    (schedule.pending_set.tasks())
        .plus_if(Task::Polling, rotation.is_poll_incomplete())
        .plus_if(Task::Receiving, rotation.work_left())
        .plus_if(Task::ReadingAhead, rotation.has_unread())
}

/// Returns whether no task is pending. This is cheaper than building the set.
#[inline]
pub(crate) fn is_idle(Core { rotation, schedule, .. }: &Core) -> bool {
    schedule.pending_set.tasks().is_empty()
        && !(rotation.is_poll_incomplete() || rotation.work_left() || rotation.has_unread())
}

/// Returns whether no task but `Receiving` has a step to take in this turn.
#[inline]
pub(crate) fn is_only_receiving(core: &Core) -> bool {
    pending(core).without(Tasks::of_number(Task::Receiving as usize)).all(|number| {
        let need = (TABLE[number].need)(core);
        need.at > now(core) && !need.is_polling()
    })
}

/// Asks a task what it needs, and caches the answer.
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

/// Returns when the next turn is due, from the cached needs and the sockets' input. No cached need may be out of date.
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

/// After `Event::Stopped` no timer is left (contract §7). The last sockets then end in a wait, or when the engine is
/// dropped.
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

/// Takes a step in `io`, and passes on the input and events that the step has found.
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
    // The interval is in real time, because the time of the turns stands still in `Engine::stop`.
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
    // Each turn checks whether libzmq has finished closing the discarded sockets.
    let need = if core.io.has_discarded() { Need::NONE.polling() } else { Need::NONE };
    need.or_work(core.io.has_steps())
}

/// A link lingers in real time, but the host may supply the time of its turns. So each turn converts the deadline anew.
fn closed_links(core: &Core) -> Need {
    let at = core.io.closes_at().map(|at| now(core).plus(at.since(core.schedule.polled_at)));
    Need::timer(DueReason::Closing, at).rechecked_if(at.is_some())
}

fn ports(core: &Core) -> Need {
    let at = core.sessions.wakes.first().map(|((at, _), _)| at);
    Need::timer(DueReason::Session, at).blocked_if(core.events.holds_back(Source::Dials))
}

fn publishers(core: &Core) -> Need {
    core.io.publisher_deadlines().map_or(Need::NONE, |queue| {
        Need::deadlines(DueReason::Watch, queue, Duration::ZERO, &core.watch.moment())
    })
}

fn authenticate(core: &mut Core) {
    authentication::answer_request(core);
    intake::take_input(core);
}

fn descriptors(core: &Core) -> Need {
    let at = is_running(core).then_some(core.file_descriptors.check_at());
    Need::timer(DueReason::Descriptors, at).wakes_only_if(core.file_descriptors.is_in_doubt(now(core)))
}

fn scan(core: &Core) -> Need {
    Need::work(core.ends.scan.is_under_way() || core.host.handlers == Handlers::JustPrepared)
}

/// Returns whether accepts must wait until the host has taken their events. Without that, clients that connect and
/// leave in a loop would grow the event queue without bound. Each open connection raises the limit by one, because a
/// crowd that stays is bounded anyway, and a client that is not accepted gets no ping and gives up.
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

/// A TLS listener accepts within this task, so the backlog of accepts blocks it too.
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
    Need::timer(DueReason::Probe, settling::settles_at(core)).rechecked_if(!core.sending.changed.is_empty())
}

/// Each failed dial queues an event, so dials wait while the host is behind with those.
fn dials(core: &Core) -> Need {
    let at = core.timers.retry_at().map(|at| at.max(now(core)));
    Need::timer(DueReason::Retry, at).blocked_if(core.events.holds_back(Source::Dials))
}

fn stop(core: &mut Core) {
    host_state::step(core, now(core));
    intake::take_input(core);
}
