//! The state of this host: announces each change to the peers, and ends one topology or the whole engine.

use super::{confirmed_close, drain, half_close, last_call, teardown};
use crate::clock::ClockTime;
use crate::error::StateError;
use crate::flow::Buffers;
use crate::io::ORDERLY;
use crate::logs::{About, Level, anonymous};
use crate::protocol::fanout::publishing;
use crate::protocol::handshake::mesh;
use crate::protocol::session::{accepting, closing, draining};
use crate::protocol::transfer::{confirmation, writable};
use crate::protocol::{deadlines, flushing, lifecycle};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::sending::Sending;
use crate::state::dial::intents::IntentPhase;
use crate::state::events::{HostEvent, Unanswered, Unfinished};
use crate::state::host::{Handlers, Leaving};
use crate::state::ids::{ConnectionIx, LaneIx, TopologyIx};
use crate::state::peer::LostReason;
use crate::state::sessions::Sessions;
use crate::state::topology::{Topology, TopologyEnd};
use crate::wire::HostState;

/// Stops an engine whose sockets belong to another process. Notifies neither the peers nor the host, and
/// touches no socket.
pub(crate) fn abandon(core: &mut Core) {
    core.io.abandon();
    // Dropping closes only this process's copies of the descriptors.
    for (_, link) in std::mem::replace(&mut core.sessions, Sessions::new(&core.config)).links.iter() {
        core.rotation.remove_lane(link.lane);
    }
    let lanes: Vec<_> = core.table.lanes().map(|(_, entry)| entry.key).collect();
    for lane in lanes {
        core.rotation.remove_lane(lane);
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
    core.events.clear();
    stop(core, ClockTime::START);
    core.ends.publishers.clear();
    finish_stops(core);
    core.events.clear();
}

/// Begins to stop the engine in order: ends the requests, and closes each connection when its peer has taken
/// everything, or at `until`. [`finish_stops`] does the rest. A second call can only shorten the time.
pub(crate) fn stop(core: &mut Core, until: ClockTime) {
    if core.host.state != HostState::Stopped {
        flushing::flush_open(core);
        flushing::flush_stuck(core);
        core.host.state = HostState::Stopped;
        core.stats.counters.unhandled += core.loopback.forget(|_| true);
        core.host.handlers = Handlers::Prepared;
        core.host.undone = Some(core.unfinished());
        for index in core.table.iter().map(|(index, _)| index).collect::<Vec<_>>() {
            deadlines::end_all(core, index, Unanswered::Shutdown);
        }
        for (_, intent) in core.table.intents_mut().filter(|(_, intent)| intent.phase != IntentPhase::Retired)
        {
            intent.phase = IntentPhase::Off;
        }
        let all: Vec<TopologyIx> = core.topologies.iter().map(|(index, _)| index).collect();
        let last = last_records_until(core, until);
        for index in all {
            mark_stopped(core, index, last);
        }
        // A publisher that was unregistered may have the deadline of an earlier drain.
        for (_, own) in &mut core.ends.publishers {
            *own = last.min(*own);
        }
    }
    part(core, |_| true, LostReason::Stopped, until);
    closing::stop(core, until);
}

/// Returns `until`, or the deadline of a host that leaves if that is later.
fn last_records_until(core: &Core, until: ClockTime) -> ClockTime {
    core.host.leaving.map_or(until, |leaving| leaving.until.max(until))
}

/// Notes that a topology has stopped. Each peer learns it behind the last record of its connection.
fn mark_stopped(core: &mut Core, index: TopologyIx, until: ClockTime) {
    publishing::stop(core, index, until);
    core.ends.draining.retain(|each| *each != index);
    let topology = core.topologies.get_mut(index);
    if let Some(body) = &mut topology.body {
        body.set_state(HostState::Stopped);
    }
    if let TopologyEnd::Publisher { check, .. } = topology.end {
        core.liveness.end(check);
    }
    core.ends.stopping.push((index, topology.end.listening()));
}

/// Ends the requests of the chosen connections, and begins to close them.
fn part(core: &mut Core, is_chosen: impl Fn(&Connection) -> bool, reason: LostReason, until: ClockTime) {
    let chosen = core
        .table
        .iter()
        .filter(|(index, each)| is_chosen(each) && core.table.application_lane_of(*index) == *index);
    for index in chosen.map(|(index, _)| index).collect::<Vec<_>>() {
        teardown::end_requests(core, index);
        confirmed_close::begin(core, index, reason, until);
    }
}

/// Closes the lanes of each stopped topology whose last connection has ended. Returns whether this has completed
/// the stop of the engine.
pub(crate) fn finish_stops(core: &mut Core) -> bool {
    let is_confirming = |core: &Core, topology| core.ends.confirming.of(topology).next().is_some();
    while let Some(at) = core.ends.stopping.iter().position(|&(topology, _)| !is_confirming(core, topology)) {
        let (_, lanes) = core.ends.stopping.remove(at);
        while !core.ends.closing.is_empty() {
            teardown::sweep(core);
        }
        for lane in lanes.into_iter().flatten() {
            close_listening(core, lane);
        }
    }
    publishing::finish(core, core.watch.moment().now);
    let is_done = core.ends.stopping.is_empty() && core.ends.publishers.is_empty();
    let Some(unfinished) = core.host.undone.take_if(|_| is_done && core.sessions.is_unused()) else {
        return false;
    };
    // Clear the timers only now, because the sweep adds reminders and retries.
    core.timers.clear();
    core.sending = Sending::default();
    core.sessions.buffers = Buffers::default();
    core.ends.forget_all();
    core.schedule.verdicts_left = false;
    core.file_descriptors.stop();
    core.host.leaving = None;
    core.emit(HostEvent::Stopped(unfinished));
    true
}

/// Closes a lane that listens or publishes, and removes its accepted connections.
fn close_listening(core: &mut Core, lane: LaneIx) {
    let accepted: Vec<ConnectionIx> = core.table.accepted_on(lane).collect();
    for index in accepted {
        teardown::close_own_lane(core, index);
        teardown::keep_counts(core, index);
    }
    let Some((id, key)) = core.table.close_listener(lane) else { return };
    core.io.close(id, core.orderly_linger());
    core.rotation.remove_lane(key);
}

/// Unregisters one topology: notifies its peers, ends its requests and connections, closes its lanes, and
/// frees its names.
pub(crate) fn unregister(core: &mut Core, topology: TopologyIx) {
    flushing::flush_stuck(core);
    let until = last_records_until(core, core.clock_now().plus(ORDERLY));
    mark_stopped(core, topology, until);
    let own = core.topologies.node(topology).map(|node| node.loopback);
    core.stats.counters.unhandled += core.loopback.forget(|node| Some(node) == own);
    part(core, |connection| connection.topology == topology, LostReason::Unregistered, until);
    for (_, intent) in core.table.intents_mut().filter(|(_, intent)| intent.topology == topology) {
        (intent.phase, intent.waiting_hello) = (IntentPhase::Retired, None);
    }
    let Core { timers, table, .. } = core;
    timers.forget_retries(|intent| table.intent(intent).topology == topology);
    while !core.ends.closing.is_empty() {
        teardown::sweep(core);
    }
    finish_stops(core);
    let Topology { name, end, .. } = core.topologies.get(topology);
    let now = core.watch.moment().now;
    core.logs.line(now, About::Topology, Level::Info, anonymous!("{}: {} unregistered", name, end.name()));
    core.topologies.remove(topology);
}

/// Changes the state of this host to any state but `Stopped`, and notifies all peers. `until` is the deadline
/// of a host that leaves. A host that leaves already may get another deadline. The peers do not learn it.
pub(crate) fn enter(core: &mut Core, state: HostState, until: Option<ClockTime>) -> Result<(), StateError> {
    if core.host.state == HostState::Stopped {
        return Err(StateError::Stopped);
    }
    let (now, before) = (core.clock_now(), core.host.state);
    if before == state && until.is_none() && core.host.leaving.is_none() {
        return Err(StateError::Already { state });
    }
    if until.is_some_and(|until| until <= now) {
        return Err(StateError::DeadlinePassed);
    }
    if before != state {
        core.host.state = state;
        for index in core.topologies.iter().map(|(index, _)| index).collect::<Vec<_>>() {
            drain::show_state(core, index);
        }
        accepting::wake_listeners(core);
        if state.is_leaving() {
            draining::begin(&mut core.sessions);
        }
        if !state.admits() {
            writable::emit_all(core);
        }
        core.log(About::Host, Level::Info, anonymous!("state: {}, was {}", state, before));
    }
    core.host.leaving = until.map(|until| Leaving { until, quiet_since: now });
    core.host.handlers = match (state, core.host.handlers) {
        (HostState::Preparing, _) => Handlers::Unprepared,
        (HostState::Serving, Handlers::Unprepared) => Handlers::JustPrepared,
        (_, handlers) => handlers,
    };
    Ok(())
}

/// Makes the connections ready that waited until this host had prepared its handlers. Only a turn may do
/// this, because the deadline and the first probe of a connection start at the turn's time.
pub(crate) fn open_prepared(core: &mut Core) {
    if core.host.handlers != Handlers::JustPrepared {
        return;
    }
    core.host.handlers = Handlers::Prepared;
    let waiting: Vec<ConnectionIx> = core
        .table
        .iter()
        .filter(|(_, connection)| connection.waits_for_host())
        .map(|(index, _)| index)
        .collect();
    for index in waiting {
        if lifecycle::opened(core, index) {
            mesh::became_ready(core, index);
        }
    }
}

/// Stops a leaving host if its accepted work is finished and no new work arrives, or if its deadline has
/// passed. Returns whether the host has stopped.
pub(crate) fn stop_if_done(core: &mut Core) -> bool {
    let now = core.watch.moment().now;
    if let Some(Leaving { until, .. }) =
        core.host.leaving.filter(|_| leaves_at(core).is_some_and(|at| at <= now))
    {
        stop(core, until);
        confirmed_close::advance(core, now);
    }
    finish_stops(core)
}

/// Returns when a leaving host stops, as things stand now.
pub(crate) fn leaves_at(core: &Core) -> Option<ClockTime> {
    let Leaving { until, quiet_since } =
        core.host.leaving.filter(|_| core.host.state != HostState::Stopped)?;
    let is_finished = core.unfinished() == Unfinished::default()
        && core.events.is_empty()
        && !core.sessions.has_accepted()
        && !core.loopback.has_work()
        && !core.topologies.iter().any(|(index, _)| last_call::awaits_any(core, index))
        && !core.topologies.iter().any(|(index, _)| confirmation::is_deferred_in(core, index))
        && !core.table.iter().any(|(_, it)| it.source.is_some() && half_close::has_backlog(core, it));
    Some(if is_finished { until.min(quiet_since.plus(drain::QUIET)) } else { until })
}
