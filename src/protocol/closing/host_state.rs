//! The state of this host: announces each change to the peers, and ends one topology or the whole engine.

use super::scan;
use super::{confirmed_close, drain, teardown};
use crate::clock::ClockTime;

use crate::error::StateError;
use crate::io::SocketId;
use crate::protocol::last_call;
use crate::protocol::session::scan as sessions;
use crate::state::ends::Stopping;
use crate::state::schedule::{DueReason, Need};

use crate::io::CLOSE_LINGER;
use crate::logs::{About, Level, anonymous};
use crate::protocol::fanout::{draining, publishing};
use crate::protocol::flushing;
use crate::protocol::session::accepting;
use crate::protocol::transfer::confirmation;
use crate::state::Core;
use crate::state::connection::sending::Sending;
use crate::state::dial::intents::IntentPhase;
use crate::state::events::{HostEvent, Unfinished};
use crate::state::host::{Handlers, Leaving};
use crate::state::ids::{ConnectionIx, SocketIx, TopologyIx};
use crate::state::peer::LostReason;
use crate::state::sessions::Sessions;
use crate::state::timers::Timers;
use crate::state::topology::{Topology, TopologyEnd};
use crate::wire::HostState;

/// Stops an engine whose sockets belong to another process. Notifies neither the peers nor the host, and
/// touches no socket.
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
    core.ends.forget_all();
    stop(core, ClockTime::START);
    core.ends.publishers.clear();
    finish_stops(core, ClockTime::START);
    while core.events.pop().is_some() {}
}

/// Begins to stop the engine in order: ends the requests, and closes each connection when its peer has taken
/// everything, or at `until`. The steps of [`next_step`] do the work. A second call can only shorten the time.
pub(crate) fn stop(core: &mut Core, until: ClockTime) {
    if core.host.state != HostState::Stopped {
        flushing::flush_open(core);
        flushing::flush_full(core);
        core.host.state = HostState::Stopped;
        core.stats.counters.unhandled += core.loopback.forget(|_| true);
        core.host.handlers = Handlers::Prepared;
        core.host.undone = Some(core.unfinished());

        for (_, intent) in core.table.intents_mut().filter(|(_, intent)| intent.phase != IntentPhase::Retired)
        {
            intent.phase = IntentPhase::Off;
        }
        let all: Vec<TopologyIx> = core.topologies.iter().map(|(index, _)| index).collect();
        let last = last_records_until(core, until);
        for index in all {
            note_stopped(core, index, LostReason::Stopped, last);
        }
        // A publisher that was unregistered may have the deadline of an earlier drain.
        for (_, own) in core.ends.publishers.iter_mut() {
            *own = own.map(|own| own.min(last));
        }
    }
    for stopping in core.ends.stopping.iter_mut() {
        (stopping.reason, stopping.until) = (LostReason::Stopped, stopping.until.min(until));
    }
    core.ends.stops_scanned = core.ends.scan.begin(core.table.end());
    sessions::stop(core, until);
}

/// Returns `until`, or the deadline of a host that leaves if that is later.
fn last_records_until(core: &Core, until: ClockTime) -> ClockTime {
    core.host.leaving.map_or(until, |leaving| leaving.until.max(until))
}

/// Notes that a topology has stopped. Each peer learns it behind the last record of its connection.
fn note_stopped(core: &mut Core, index: TopologyIx, reason: LostReason, until: ClockTime) {
    publishing::stop(core, index, until);
    core.ends.draining.retain(|each| *each != index);
    let topology = core.topologies.get_mut(index);
    if let Some(body) = &mut topology.body {
        body.set_state(HostState::Stopped);
    }
    if let TopologyEnd::Publisher { check, socket, .. } = topology.end {
        core.liveness.end(check);
        // It has no connection to wait for, and subscribers that dial again must not find it.
        return close_listening(core, socket);
    }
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

/// A step towards the end of a topology or of the engine.
#[derive(Debug, Clone, Copy)]
enum Step {
    /// A host that leaves has finished its work, or its deadline has passed.
    Stop(ClockTime),
    /// A host that leaves has finished its calls, so it needs no further published records.
    DrainSubscribers,
    Scan,
    ScanSessions,
    Close,
    Sweep,
    /// The stopped topology at this place has no connection left to wait for.
    CloseListeners(usize),
    CloseLinks,
    /// The publisher at this place has ended, or its time is over.
    EndPublisher(usize),
    Finish,
}

fn is_ending(Core { host, ends, .. }: &Core) -> bool {
    host.leaving.is_some()
        || host.undone.is_some()
        || !ends.stopping.is_empty()
        || !ends.publishers.is_empty()
}

/// Returns the next such step that can be taken at `now`.
fn next_step(core: &Core, now: ClockTime) -> Option<Step> {
    let (ends, host) = (&core.ends, &core.host);
    let is_confirmed = |it: &Stopping| ends.confirming.of(it.topology).next().is_none();
    let is_over = |&(socket, until): &(SocketId, Option<ClockTime>)| {
        until.is_some_and(|until| until <= now) || core.io.owner(socket).is_none()
    };
    let is_stopping = host.undone.is_some() || !ends.stopping.is_empty();
    Some(match host.leaving {
        Some(Leaving { until, .. }) if stops_at(core).is_some_and(|at| at <= now) => Step::Stop(until),
        _ if may_drain_subscribers(core) => Step::DrainSubscribers,
        _ if is_stopping && !ends.scan.has_reached(ends.stops_scanned) => Step::Scan,
        _ if is_stopping && core.sessions.scan.is_under_way() => Step::ScanSessions,
        _ if is_stopping && confirmed_close::has_work(core, now) => Step::Close,
        _ if is_stopping && !ends.closing.is_empty() => Step::Sweep,
        _ if core.io.is_closing_listeners() => Step::CloseLinks,
        _ => {
            let is_done = host.undone.is_some()
                && ends.stopping.is_empty()
                && ends.publishers.is_empty()
                && core.sessions.is_unused();
            let listeners = ends.stopping.iter().position(is_confirmed).map(Step::CloseListeners);
            listeners
                .or_else(|| ends.publishers.iter().position(is_over).map(Step::EndPublisher))
                .or(is_done.then_some(Step::Finish))?
        }
    })
}

/// Takes that step.
pub(crate) fn step(core: &mut Core, now: ClockTime) {
    if let Some(step) = next_step(core, now) {
        take_step(core, step, now);
    }
}

/// Returns when there is such a step, and why.
pub(crate) fn need(core: &Core) -> Need {
    let has_step =
        next_step(core, core.watch.moment().now).is_some_and(|step| !matches!(step, Step::Stop(_)));
    let publishers = publishing::ends_at(core).map(|at| (at, DueReason::Closing));
    let due = stops_at(core).map(|at| (at, DueReason::Leaving)).into_iter().chain(publishers).min();
    Need::due(due).or_work(has_step).rechecked_if(is_ending(core))
}

/// Returns the deadline of a host that leaves, until it has got its last event.
pub(crate) fn deadline(core: &Core) -> Option<ClockTime> {
    core.host.leaving.map(|leaving| leaving.until).or(core.host.left_by.filter(|_| !core.events.is_empty()))
}

fn take_step(core: &mut Core, step: Step, now: ClockTime) {
    match step {
        Step::Stop(until) => stop(core, until),
        Step::DrainSubscribers => draining::begin(core),
        Step::Scan => {
            scan::step(core);
            core.ends.touched.begin_pass();
        }
        Step::ScanSessions => sessions::step(core),
        Step::Close => confirmed_close::review_next(core, now),
        Step::Sweep => teardown::sweep(core),
        // One more scan removes the accepted connections in steps, so that closing the listener finds none.
        Step::CloseListeners(at) if !core.ends.stopping[at].is_confirmed => {
            core.ends.stopping[at].is_confirmed = true;
            core.ends.stops_scanned = core.ends.scan.begin(core.table.end());
        }
        Step::CloseListeners(at) => {
            let Stopping { topology, sockets, .. } = core.ends.stopping.remove(at);
            core.topologies.get_mut(topology).last_subscribing = None;
            sockets.into_iter().flatten().for_each(|socket| close_listening(core, socket));
        }
        Step::CloseLinks => core.io.close_some(),
        Step::EndPublisher(at) => publishing::end(core, at),
        Step::Finish => finish(core),
    }
}

/// Takes all steps that can be taken at `now`.
pub(crate) fn finish_stops(core: &mut Core, now: ClockTime) {
    scan::after_call(core);
    core.ends.touched.begin_pass();
    while let Some(step) = next_step(core, now).filter(|step| !matches!(step, Step::Stop(_))) {
        take_step(core, step, now);
    }
}

/// Completes the stop of the engine.
fn finish(core: &mut Core) {
    // Clear the timers only now, because the sweep adds reminders and retries.
    *core.timers = Timers::default();
    core.sending = Sending::new(&core.schedule.pending_set);
    core.io.shared.free_spares();
    core.receiving.records = None;
    core.ends.forget_all();
    core.file_descriptors.stop();
    let is_late = core.host.leaving.is_some_and(|leaving| leaving.until <= core.watch.moment().now);
    if is_late || lost_records(core) > core.host.lost_before_drain {
        core.note_cut();
    }
    core.host.left_by = core.host.leaving.take().map(|leaving| leaving.until);
    if let Some(unfinished) = core.host.undone.take() {
        core.emit(HostEvent::Stopped(unfinished));
    }
}

/// Returns how many records have arrived but not reached the host, or were published and dropped. A replaced one is not lost.
fn lost_records(core: &Core) -> u64 {
    core.stats.counters.unhandled + core.io.dropped().saturating_sub(core.io.shared.replaced)
}

/// Closes a socket that listens or publishes, and removes its accepted connections.
fn close_listening(core: &mut Core, socket: SocketIx) {
    let accepted: Vec<ConnectionIx> = core.table.accepted_on(socket).collect();
    for index in accepted {
        teardown::remove_accepted(core, index);
    }
    let Some((id, key)) = core.table.close_socket(socket, None) else { return };
    core.io.close(id, core.orderly_linger());
    core.rotation.remove_socket(key);
}

/// Unregisters one topology: notifies its peers, ends its requests and connections, closes its sockets, and
/// frees its names.
pub(crate) fn unregister(core: &mut Core, topology: TopologyIx) {
    flushing::flush_full(core);
    let until = last_records_until(core, core.clock_now().plus(CLOSE_LINGER));
    note_stopped(core, topology, LostReason::Unregistered, until);
    let own = core.topologies.node(topology).map(|node| node.loopback);
    core.stats.counters.unhandled += core.loopback.forget(|node| Some(node) == own);

    for (_, intent) in core.table.intents_mut().filter(|(_, intent)| intent.topology == topology) {
        (intent.phase, intent.waiting_hello) = (IntentPhase::Retired, None);
    }
    let Core { timers, table, .. } = core;
    timers.forget_retries(|intent| table.intent(intent).topology == topology);
    scan::after_call(core);
    if !core.io.shared.is_strict() {
        finish_stops(core, core.watch.moment().now);
    }
    let Topology { name, end, .. } = core.topologies.get(topology);
    let now = core.watch.moment().now;
    core.logs.line(now, About::Topology, Level::Info, anonymous!("{}: {} unregistered", name, end.name()));
    // Connections that end in later steps still need the subscriber's state, to report their gaps.
    if let (TopologyEnd::Subscriber(state), Some(_)) =
        (core.topologies.remove(topology), core.ends.stopping(topology))
    {
        core.topologies.get_mut(topology).last_subscribing = Some(Box::new(state));
    }
}

/// Changes the state of this host to any state but `Stopped`, and notifies all peers. `until` is the deadline
/// of a host that leaves. A host that leaves already may get another deadline. The peers do not learn it.
pub(crate) fn enter(core: &mut Core, state: HostState, until: Option<ClockTime>) -> Result<(), StateError> {
    if core.host.state == HostState::Stopped {
        return Err(StateError::Stopped);
    }
    let (now, before) = (core.clock_now(), core.host.state);
    let changes_deadline = until.is_some() || core.host.leaving.is_some();
    if before == state && !changes_deadline {
        return Err(StateError::Already { state });
    }
    if until.is_some_and(|until| until <= now) {
        return Err(StateError::DeadlinePassed);
    }
    core.host.state = state;
    if !before.is_leaving() {
        core.host.is_drain_cut = false;
        core.host.lost_before_drain = lost_records(core);
    }
    for index in core.topologies.iter().map(|(index, _)| index).collect::<Vec<_>>() {
        drain::announce_state(core, index);
        if until.is_none() {
            draining::take_back(core, index);
        }
    }
    if before != state {
        accepting::wake_listeners(core);
        if state.is_leaving() {
            core.sessions.begin_scan();
        }

        core.log(About::Host, Level::Info, anonymous!("state: {}, was {}", state, before));
    }
    core.host.leaving = until.map(|until| Leaving { until, quiet_since: now });
    core.host.handlers = match (state, core.host.handlers) {
        (HostState::Preparing, _) => Handlers::Unprepared,
        (HostState::Serving, Handlers::Unprepared) => Handlers::JustPrepared,
        (_, handlers) => handlers,
    };
    scan::after_call(core);
    if may_drain_subscribers(core) {
        draining::begin(core);
        scan::after_call(core);
    }
    Ok(())
}

/// Returns whether a drain can go on to its subscribers. They come last, because an answer may depend on published records.
fn may_drain_subscribers(core: &Core) -> bool {
    core.host.leaving.is_some()
        && core.host.state != HostState::Stopped
        && draining::undrained(core).next().is_some()
        && has_finished_calls(core)
        && !core.topologies.iter().any(|(index, _)| last_call::awaits_any(core, index))
}

/// Returns whether the host has finished the calls that it has got or made, and its accepted sessions have closed.
fn has_finished_calls(core: &Core) -> bool {
    core.unfinished() == Unfinished::default()
        && !core.sessions.has_accepted()
        && !core.loopback.has_work()
        && !core.topologies.iter().any(|(index, _)| confirmation::is_deferred_in(core, index))
}

/// Returns when a leaving host stops, as things stand now.
fn stops_at(core: &Core) -> Option<ClockTime> {
    let Leaving { until, quiet_since } =
        core.host.leaving.filter(|_| core.host.state != HostState::Stopped)?;
    let is_finished = core.events.is_empty() && has_finished_calls(core);
    // This visits many connections, so it is left for the end.
    let has_input = || {
        core.topologies
            .iter()
            .any(|(index, _)| last_call::awaits_any(core, index) || draining::awaits_any(core, index))
    };
    let quiet_at = quiet_since.plus(last_call::QUIET);
    // Before the quiet time is over, this only plans a turn, which then looks for input.
    let may_stop_early = is_finished && (quiet_at > core.watch.moment().now || !has_input());
    Some(if may_stop_early { until.min(quiet_at) } else { until })
}
