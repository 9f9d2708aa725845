//! The state of this host, and the graceful shutdown of the engine or of one topology.
//!
//! A shutdown first stops the sources of work, then finishes what was accepted, and closes the sockets last:
//!
//! 1. **Leaving.** [`enter`] announces `Draining` or `Relocating`, so peers stop calling. With a deadline,
//!    `host.leaving` is set, and the engine will stop by itself.
//! 2. **Draining the subscribers,** once all calls are finished.
//! 3. **Stopping.** [`stop`] runs when nothing is left and no call has come for `last_call::QUIET`, or at the deadline.
//!    The state is `Stopped` from here on. Each connection closes gracefully, and then the listeners close.
//!    `Engine::stop` begins here, and [`unregister`] does this for one topology.
//! 4. **Finished.** [`finish`] queues `Event::Stopped`, behind the ends of all requests and connections.
//!
//! For example, a drain with a deadline of 5 s whose last call arrives at 0.3 s and is handled at once begins to stop
//! at 0.5 s. Its peers then have the remaining 4.5 s to read our last records.
//!
//! [`next_step`] derives the next [`Step`] from the present state, so the turn budget can interrupt a shutdown
//! anywhere. `state/outcome.rs` decides whether the drain was complete.

use super::scan;
use super::{confirmed_close, drain, teardown};
use crate::clock::ClockTime;
use crate::deadline::Deadline;
use crate::error::StateError;
use crate::io::{CLOSE_LINGER, Linger, SocketId};
use crate::logs::{About, Level, anonymous};
use crate::protocol::closing::last_call;
use crate::protocol::fanout::{draining, publishing};
use crate::protocol::flushing;
use crate::protocol::session::accepting;
use crate::protocol::session::scan as sessions;
use crate::requests::followed::Followed;
use crate::state::Core;
use crate::state::connection::sending::Sending;
use crate::state::dial::intents::IntentPhase;
use crate::state::ends::Stopping;
use crate::state::events::HostEvent;
use crate::state::host::{Handlers, HostStatus, Leaving};
use crate::state::ids::{ConnectionIx, SocketIx, TopologyIx};
use crate::state::outcome::{Losses, Outcome, WaitEnd};
use crate::state::peer::LostReason;
use crate::state::schedule::{DueReason, Need};
use crate::state::sessions::Sessions;
use crate::state::timers::Timers;
use crate::state::topology::{Topology, TopologyEnd};
use crate::wire::HostState;

/// Stops an engine in the child of a `fork`, where its sockets still belong to the parent. Notifies neither the peers
/// nor the host, and touches no socket.
pub(crate) fn abandon(core: &mut Core) {
    core.io.abandon();
    // Dropping closes only this process's copies of the descriptors.
    let sessions =
        std::mem::replace(&mut core.sessions, Sessions::new(&core.config, &core.schedule.pending_set));
    for (_, link) in sessions.links.iter() {
        core.rotation.remove_socket(link.socket);
    }
    let sockets: Vec<_> = core.table.sockets().map(|(_, entry)| entry.key).collect();
    for socket in sockets {
        core.rotation.remove_socket(socket);
    }
    let all: Vec<ConnectionIx> = core.table.iter().map(|(index, _)| index).collect();
    for index in all {
        if let Some(key) = core.table.get_mut(index).and_then(|connection| connection.check.take()) {
            core.liveness.end(key);
        }
        core.replies.forget(index.number());
        core.table.remove(index);
    }
    while core.requests.next().is_some() {}
    core.followed = Followed::default();
    core.ends.forget_all();
    // No connection is left, so the ordinary stop completes at once and sends nothing.
    stop(core, ClockTime::START);
    core.ends.publishers.clear();
    finish_stops(core, ClockTime::START);
    while core.events.pop().is_some() {}
}

/// Begins to stop the engine gracefully. Later [steps](Step) end the requests, and close each connection when its peer
/// has read everything, or at `until`. A second call can only shorten the time.
pub(crate) fn stop(core: &mut Core, until: ClockTime) {
    if core.host.state != HostState::Stopped {
        enter_stopped(core, until);
    }
    // This includes the topologies that were unregistered earlier and are still closing.
    for stopping in core.ends.stopping.iter_mut() {
        stopping.reason = LostReason::Stopped;
        stopping.until = stopping.until.min(until);
    }
    core.ends.stops_scanned = core.ends.scan.begin(core.table.end());
    sessions::stop(core, until);
}

/// Does the part of [`stop`] that happens only once: changes the state, ends all dialling and stops each topology.
fn enter_stopped(core: &mut Core, until: ClockTime) {
    // Write the newly queued records, and retry those that a full socket has refused.
    flushing::flush_open(core);
    flushing::flush_full(core);
    core.host.state = HostState::Stopped;
    core.stats.counters.unhandled += core.loopback.forget(|_| true);
    // No connection will become ready any more, so none is left to wait for the handlers.
    core.host.handlers = Handlers::Prepared;
    // Count the unfinished requests for `Event::Stopped` before the closes end them.
    core.host.undone = Some(core.unfinished());

    // Neither phase dials. A retired intent stays so, or snapshots would again list a peer that the host has removed.
    for (_, intent) in core.table.intents_mut().filter(|(_, intent)| intent.phase != IntentPhase::Retired) {
        intent.phase = IntentPhase::Off;
    }
    let all: Vec<TopologyIx> = core.topologies.iter().map(|(index, _)| index).collect();
    // These differ if `Engine::stop` interrupts a drain. Only publishers keep the drain's later deadline, and go on
    // sending in later turns. For all other topologies, `stop` shortens it to `until`.
    let latest = last_records_until(core, until);
    for index in all {
        note_stopped(core, index, LostReason::Stopped, latest);
    }
    // A publisher that was unregistered during an earlier drain may have a still later deadline. One without a deadline
    // has been cut off already, and stays listed only while its drops are counted.
    for (_, deadline) in core.ends.publishers.iter_mut() {
        *deadline = deadline.map(|deadline| deadline.min(latest));
    }
}

/// Brings the deadline of the host's drain forward to `until`, also for the publishers that have begun to close.
pub(crate) fn shorten_drain(core: &mut Core, until: ClockTime) {
    let of_publishers = core.ends.publishers.iter_mut().filter_map(|(_, deadline)| deadline.as_mut());
    for deadline in of_publishers.chain(core.host.leaving.as_mut().map(|leaving| &mut leaving.until)) {
        *deadline = until.min(*deadline);
    }
}

/// Returns the deadline for a topology's last records: `until`, or the deadline of the host's drain if that is later.
fn last_records_until(core: &Core, until: ClockTime) -> ClockTime {
    core.host.leaving.map_or(until, |leaving| leaving.until.max(until))
}

/// Stops one topology, and starts the scan that closes its connections. Each peer learns of the stop behind the last
/// record of its connection.
fn note_stopped(core: &mut Core, index: TopologyIx, reason: LostReason, until: ClockTime) {
    publishing::stop(core, index, until);
    core.ends.draining.retain(|each| *each != index);
    let topology = core.topologies.get_mut(index);
    if let Some(body) = &mut topology.body {
        body.set_state(HostState::Stopped);
    }
    if let TopologyEnd::Publisher { check, socket, .. } = topology.end {
        core.liveness.end(check);
        // A publisher has no connections in the table to wait for, and subscribers that dial again must not find it.
        // `Ends::publishers` tracks its last records.
        return close_listening(core, socket, Linger::For(until.since(core.clock_now())));
    }
    // The direct transport refuses new peers from now on. The listeners close later, because that removes their
    // accepted connections.
    for socket in
        topology.end.listening().into_iter().flatten().filter_map(|socket| core.table.socket(socket))
    {
        core.io.shut_port(socket.id);
    }
    core.ends.stopping.push(Stopping {
        topology: index,
        reason,
        until,
        sockets: topology.end.listening(),
        is_confirmed: false,
    });
    core.ends.stops_scanned = core.ends.scan.begin(core.table.end());
}

/// One step of a shutdown. If several are possible, the first in this order is taken.
#[derive(Debug, Clone, Copy)]
enum Step {
    /// Calls [`stop`] with the deadline of a leaving host, which has finished its work or run out of time.
    Stop(ClockTime),
    /// Begins to drain the subscribers. The host has finished its calls, so it needs no further published records.
    DrainSubscribers,
    /// Advances the scan that begins the close of each connection.
    Scan,
    /// Advances the scan that begins the close of each session.
    ScanSessions,
    /// Reviews one closing connection, which waits for its peer to confirm our last records.
    Close,
    /// Frees one ended connection.
    Sweep,
    /// Lets `io` close some of the links that a closed listener has left.
    CloseLinks,
    /// Closes the listeners of the topology at this index of `Ends::stopping`, which waits for no peer any more.
    CloseListeners(usize),
    /// Stops waiting for the publisher at this index of `Ends::publishers`, which has ended or run out of time.
    EndPublisher(usize),
    /// Completes the stop of the engine.
    Finish,
}

/// Returns whether the engine is between [`stop`] and [`finish`]. Only then does it keep the counts for
/// `Event::Stopped`.
fn is_engine_stopping(host: &HostStatus) -> bool {
    host.undone.is_some()
}

/// Returns whether any shutdown is under way.
fn is_ending(Core { host, ends, .. }: &Core) -> bool {
    host.leaving.is_some()
        || is_engine_stopping(host)
        || !ends.stopping.is_empty()
        || !ends.publishers.is_empty()
}

/// Returns the next step of a shutdown, or `None` if there is nothing to do at `now` but wait.
///
/// The order matters. Before the scan has visited all connections, a topology would seem to have no close to wait for.
/// And closing a listener before the sweep would remove its connections without `Event::Lost`.
fn next_step(core: &Core, now: ClockTime) -> Option<Step> {
    if let Some(Leaving { until, .. }) = core.host.leaving
        && stops_at(core).is_some_and(|at| at <= now)
    {
        return Some(Step::Stop(until));
    }
    if may_drain_subscribers(core) {
        return Some(Step::DrainSubscribers);
    }
    next_connection_step(core, now)
        .or_else(|| next_socket_step(core, now))
        .or_else(|| may_finish(core).then_some(Step::Finish))
}

/// Returns the next step that closes connections or sessions during a stop. Each is also a task of its own, but
/// [`finish_stops`] must work without the scheduler.
fn next_connection_step(core: &Core, now: ClockTime) -> Option<Step> {
    let ends = &core.ends;
    let is_stopping = is_engine_stopping(&core.host) || !ends.stopping.is_empty();
    if !is_stopping {
        None
    } else if !ends.scan.has_reached(ends.stops_scanned) {
        Some(Step::Scan)
    } else if core.sessions.scan.is_under_way() {
        Some(Step::ScanSessions)
    } else if confirmed_close::has_work(core, now) {
        Some(Step::Close)
    } else if !ends.closing.is_empty() {
        Some(Step::Sweep)
    } else {
        None
    }
}

/// Returns the next step that closes a listener or a publisher.
fn next_socket_step(core: &Core, now: ClockTime) -> Option<Step> {
    if core.io.is_closing_listeners() {
        return Some(Step::CloseLinks);
    }
    let has_no_closes = |stopping: &Stopping| core.ends.confirming.of(stopping.topology).next().is_none();
    if let Some(position) = core.ends.stopping.iter().position(has_no_closes) {
        return Some(Step::CloseListeners(position));
    }
    let is_overdue_or_gone = |&(socket, until): &(SocketId, Option<ClockTime>)| {
        until.is_some_and(|until| until <= now) || core.io.owner(socket).is_none()
    };
    core.ends.publishers.iter().position(is_overdue_or_gone).map(Step::EndPublisher)
}

/// Returns whether the engine is stopping, and all topologies and sessions have closed.
fn may_finish(Core { host, ends, sessions, .. }: &Core) -> bool {
    is_engine_stopping(host) && ends.stopping.is_empty() && ends.publishers.is_empty() && sessions.is_unused()
}

/// Takes one step of `Task::Stop`, if one is possible at `now`.
pub(crate) fn step(core: &mut Core, now: ClockTime) {
    if let Some(step) = next_step(core, now) {
        take_step(core, step, now);
    }
}

/// Returns when [`step`] has work, and why. A shutdown depends on state whose changes do not wake this task, so each
/// turn checks again while one is under way.
pub(crate) fn need(core: &Core) -> Need {
    // `Step::Stop` is reported as a timer below, so that the host sees `DueReason::Leaving`.
    let has_step =
        next_step(core, core.watch.moment().now).is_some_and(|step| !matches!(step, Step::Stop(_)));
    let publishers = publishing::ends_at(core).map(|at| (at, DueReason::Closing));
    let due = stops_at(core).map(|at| (at, DueReason::Leaving)).into_iter().chain(publishers).min();
    Need::due(due).or_work(has_step).rechecked_if(is_ending(core))
}

/// Returns the deadline of a leaving host, from which the scheduler completes the stop regardless of the budget. That
/// includes delivering the last events, so the deadline still applies while any are queued.
pub(crate) fn deadline(core: &Core) -> Option<ClockTime> {
    match core.host.leaving {
        Some(leaving) => Some(leaving.until),
        None if core.events.is_empty() => None,
        None => core.host.left_by,
    }
}

fn take_step(core: &mut Core, step: Step, now: ClockTime) {
    match step {
        Step::Stop(until) => stop(core, until),
        Step::DrainSubscribers => draining::begin(core),
        Step::Scan => {
            scan::step(core);
            // A close that this has begun is listed in `touched` for a review. `Step::Close` sees only the current
            // pass.
            core.ends.touched.begin_pass();
        }
        Step::ScanSessions => sessions::step(core),
        Step::Close => confirmed_close::review_next(core, now),
        Step::Sweep => teardown::sweep(core),
        // The first time, one more scan removes the accepted connections in steps, so that closing the listener finds
        // none. `is_confirmed` tells that scan that the closes are over.
        Step::CloseListeners(at) if !core.ends.stopping[at].is_confirmed => {
            core.ends.stopping[at].is_confirmed = true;
            core.ends.stops_scanned = core.ends.scan.begin(core.table.end());
        }
        Step::CloseListeners(at) => {
            let Stopping { topology, sockets, .. } = core.ends.stopping.remove(at);
            core.topologies.get_mut(topology).unregistered_subscriber = None;
            for socket in sockets.into_iter().flatten() {
                close_listening(core, socket, core.orderly_linger());
            }
        }
        Step::CloseLinks => core.io.close_next_link(),
        Step::EndPublisher(at) => publishing::end(core, at),
        Step::Finish => finish(core),
    }
}

/// Takes all steps that are possible at `now`, regardless of the turn budget. It leaves `Step::Stop` to a turn, or
/// [`unregister`] could stop the whole engine of a leaving host.
pub(crate) fn finish_stops(core: &mut Core, now: ClockTime) {
    scan::after_call(core);
    core.ends.touched.begin_pass();
    while let Some(step) = next_step(core, now).filter(|step| !matches!(step, Step::Stop(_))) {
        take_step(core, step, now);
    }
}

/// Completes the stop of the engine: frees its buffers, ends the last wait of a drain, and tells the host.
fn finish(core: &mut Core) {
    // Clear the timers only now, because the sweep adds reminders and retries.
    *core.timers = Timers::default();
    core.sending = Sending::new(&core.schedule.pending_set);
    core.io.shared.free_spares();
    core.receiving.records = None;
    core.ends.forget_all();
    core.file_descriptors.stop();
    if let Some(Leaving { until, .. }) = core.host.leaving {
        let lost = losses(core).since(core.host.lost_before_drain);
        core.end_wait(WaitEnd::Stop { is_late: until <= core.watch.moment().now, lost });
    }
    core.host.left_by = core.host.leaving.take().map(|leaving| leaving.until);
    if let Some(unfinished) = core.host.undone.take() {
        core.emit(HostEvent::Stopped { unfinished, is_complete: core.host.outcome == Outcome::Complete });
    }
}

/// Returns the engine's counts of losses. A record that `keep_latest` has replaced by a newer one does not count.
fn losses(core: &Core) -> Losses {
    Losses {
        records: core.stats.counters.unhandled + core.io.dropped().saturating_sub(core.io.shared.replaced),
        subscribers: core.io.cut_subscribers(),
    }
}

/// Closes a socket that listens or publishes, and removes its accepted connections.
fn close_listening(core: &mut Core, socket: SocketIx, linger: Linger) {
    let accepted: Vec<ConnectionIx> = core.table.accepted_on(socket).collect();
    for index in accepted {
        teardown::remove_accepted(core, index);
    }
    let Some((id, key)) = core.table.close_socket(socket, None) else { return };
    core.io.close(id, linger);
    core.rotation.remove_socket(key);
}

/// Unregisters one topology: notifies its peers, ends its requests and connections, closes its sockets, and
/// frees its names.
pub(crate) fn unregister(core: &mut Core, topology: TopologyIx) {
    // Retry what full sockets have refused. Other queued records leave with the close, or with the next flush.
    flushing::flush_full(core);
    let until = last_records_until(core, core.clock_now().plus(CLOSE_LINGER));
    note_stopped(core, topology, LostReason::Unregistered, until);
    let own = core.topologies.node(topology).map(|node| node.loopback);
    core.stats.counters.unhandled += core.loopback.forget(|node| Some(node) == own);

    for (_, intent) in core.table.intents_mut().filter(|(_, intent)| intent.topology == topology) {
        intent.phase = IntentPhase::Retired;
        intent.waiting_hello = None;
    }
    let Core { timers, table, .. } = core;
    timers.forget_retries(|intent| table.intent(intent).topology == topology);
    // By default, the call itself scans all connections and closes what it can. Under `strict_budget` it must stay
    // short, so it takes a few steps of the scan and leaves the rest to turns.
    scan::after_call(core);
    if !core.io.shared.is_strict() {
        finish_stops(core, core.watch.moment().now);
    }
    let Topology { name, end, .. } = core.topologies.get(topology);
    let now = core.watch.moment().now;
    core.logs.line(now, About::Topology, Level::Info, anonymous!("{}: {} unregistered", name, end.name()));
    if let TopologyEnd::Subscriber(state) = core.topologies.remove(topology) {
        // `remove` frees the names, but keeps the topology's slot. Connections that end in later steps still need the
        // subscriber's state there, to report their gaps.
        if core.ends.stopping(topology).is_some() {
            core.topologies.get_mut(topology).unregistered_subscriber = Some(Box::new(state));
        }
    }
}

/// Changes the state of this host to any state but `Stopped`, and notifies all peers. Only a leaving host has a
/// deadline, which the peers do not learn. Entering the same state again can change or remove the deadline.
pub(crate) fn enter(core: &mut Core, state: HostState, deadline: Deadline) -> Result<(), StateError> {
    if core.host.state == HostState::Stopped {
        return Err(StateError::Stopped);
    }
    let now = core.clock_now();
    let until = deadline.on(&core.clock, now);
    let before = core.host.state;
    let changes_deadline = until.is_some() || core.host.leaving.is_some();
    if before == state && !changes_deadline {
        return Err(StateError::Already { state });
    }
    if matches!(deadline, Deadline::At(_)) && until.is_some_and(|until| until <= now) {
        return Err(StateError::DeadlinePassed);
    }
    core.host.state = state;
    // Losses count from the start of a drain. A new deadline, or a change from relocating to draining, must not hide
    // them.
    if !before.is_leaving() {
        core.host.outcome = Outcome::Open;
        core.host.lost_before_drain = losses(core);
    }
    for index in core.topologies.iter().map(|(index, _)| index).collect::<Vec<_>>() {
        drain::announce_state(core, index);
        // Without a deadline the engine will not stop, so its subscribers need their filters back.
        if until.is_none() {
            draining::take_back(core, index);
        }
    }
    if before != state {
        // A session listener with TCP health checks keeps its port open only while the host takes work.
        accepting::wake_listeners(core);
        if state.is_leaving() {
            core.sessions.begin_scan();
        }

        core.log(About::Host, Level::Info, anonymous!("state: {}, was {}", state, before));
    }
    core.host.leaving = until.map(|until| Leaving { until, quiet_since: now });
    // After `Preparing`, no connection becomes ready until the host serves, whatever states come between.
    // `JustPrepared` makes the next turn open those that have waited.
    core.host.handlers = match (state, core.host.handlers) {
        (HostState::Preparing, _) => Handlers::Unprepared,
        (HostState::Serving, Handlers::Unprepared) => Handlers::JustPrepared,
        (_, handlers) => handlers,
    };
    scan::after_call(core);
    // `Step::DrainSubscribers` would do this too, but only in a later step.
    if may_drain_subscribers(core) {
        draining::begin(core);
        scan::after_call(core);
    }
    Ok(())
}

/// Returns whether a drain can go on to its subscribers. They come last, because an answer may depend on published
/// records.
fn may_drain_subscribers(core: &Core) -> bool {
    core.host.leaving.is_some()
        && core.host.state != HostState::Stopped
        && draining::undrained(core).next().is_some()
        && last_call::has_finished_calls(core)
        && !core.topologies.iter().any(|(index, _)| last_call::awaits_any(core, index))
}

/// Returns when a leaving host stops unless something changes: after the quiet time if its work is done, and otherwise
/// at its deadline.
fn stops_at(core: &Core) -> Option<ClockTime> {
    let Leaving { until, quiet_since } = core.host.leaving?;
    if core.host.state == HostState::Stopped {
        return None;
    }
    // The handler of a queued event may still cause work.
    let is_finished = core.events.is_empty() && last_call::has_finished_calls(core);
    let quiet_at = quiet_since.plus(last_call::QUIET);
    // A time in the future only schedules a turn, which asks again. So the costly check for input can wait until then.
    let may_stop_early = is_finished && (quiet_at > core.watch.moment().now || !awaits_input(core));
    Some(if may_stop_early { until.min(quiet_at) } else { until })
}

/// Returns whether the last records of any peer or publisher are outstanding. This can visit many connections.
fn awaits_input(core: &Core) -> bool {
    core.topologies
        .iter()
        .any(|(index, _)| last_call::awaits_any(core, index) || draining::awaits_any(core, index))
}
