//! Begins and ends the host's pause (contract §9), for the whole engine or for one registration (a topology).
//!
//! In a pause, the rotation holds the records of application lanes, and grants add no credit. A connection whose grant
//! or greeting has withheld credit is flagged `owed_credit`. It must get a grant after the pause: its sender may have
//! no credit left, and then no traffic would cause one.
//!
//! A subscriber has no credit to withhold. Only its own pressure pauses it, and its sockets are then not read at all, so
//! that TCP holds its publishers back. Their beacons stay unread too, so such a pause is no watched time.
//!
//! A layer pauses single connections instead. One with a socket of its own is paused like any other. Behind a listener of libzmq, the socket
//! goes on, and only that peer's records are held.
//!
//! There can be thousands of connections, so [`set`] only begins a scan, which calls [`follow`] for each in steps.

use smallvec::SmallVec;

use super::credit;
use crate::clock::WATCH_STEP;
use crate::fanout::Pause;
use crate::liveness::PEER_DEADLINE;
use crate::logs::About;
use crate::state::Core;
use crate::state::connection::{Connection, Side};
use crate::state::events::Pressure;
use crate::state::ids::{ConnectionIx, SocketIx, TopologyIx};
use crate::state::peer::ConnectionId;
use crate::state::table::{Attached, Traffic};
use crate::state::topology::TopologyEnd;

/// Sets the pressure of one topology, or with `None` that of the engine.
pub(crate) fn set(core: &mut Core, topology: Option<TopologyIx>, pressure: Pressure) {
    let setting =
        topology.map_or(&mut core.host.pressure, |index| &mut core.topologies.get_mut(index).pressure);
    if std::mem::replace(setting, pressure) == pressure {
        return;
    }
    core.log_detail(About::Host, format_args!("pressure: {pressure:?}"));
    follow_all(core);
}

/// Pauses or resumes one connection.
pub(crate) fn set_for_connection(core: &mut Core, id: ConnectionId, is_paused: bool) {
    let whole = core.topologies.iter().find(|(_, it)| it.paused_for == Some(id)).map(|(index, _)| index);
    if let Some(topology) = whole.filter(|_| !is_paused) {
        core.topologies.get_mut(topology).paused_for = None;
        return follow_all(core);
    }
    let is_alone = pauses_alone(core, id);
    let Some(connection) = core.table.find_mut(id) else { return };
    let (account, topology) = (connection.account, connection.topology);
    if is_paused && !is_alone {
        core.topologies.get_mut(topology).paused_for = Some(id);
        return follow_all(core);
    }
    connection.is_paused = is_paused;
    if matches!(connection.side, Side::Loopback) {
        let is_paused = is_paused || core.is_paused(topology);
        return core.loopback.set_paused(id.index(), is_paused);
    }
    core.rotation.set_peer_paused(account, is_paused);
    // This ends a run of records on the fast path.
    core.ends.scan.announce();
    follow(core, id.index());
}

/// Returns whether the pause of a connection lets the others go on. Only credit bounds the hold of one peer on a shared socket.
pub(crate) fn pauses_alone(core: &Core, id: ConnectionId) -> bool {
    core.table.find(id).is_none_or(|it| it.has_credit() || !has_shared_socket(core, it))
}

fn has_shared_socket(core: &Core, connection: &Connection) -> bool {
    core.table.socket(connection.socket).is_some_and(|it| matches!(it.attached, Attached::Listener { .. }))
}

fn follow_all(core: &mut Core) {
    for index in core.topologies.iter().map(|(index, _)| index).collect::<SmallVec<_, 8>>() {
        let end = &core.topologies.get(index).end;
        if let TopologyEnd::Mesh(node) = end {
            let is_paused =
                core.is_paused(index) || core.table.get(node.loopback).is_some_and(|it| it.is_paused);
            core.loopback.set_paused(node.loopback, is_paused);
        }
        // All peers of a libzmq listener share its socket. The scan would miss a socket that has no connection yet.
        for socket in end.listening().into_iter().flatten() {
            follow_socket(core, socket, core.is_paused(index));
        }
    }
    core.ends.scan.begin(core.table.end());
}

/// Pauses or resumes a connection, as its topology demands.
pub(crate) fn follow(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get(index) else { return };
    let Connection { socket, topology, is_paused: is_paused_alone, .. } = *connection;
    let is_paused = if core.topologies.subscribing(topology).is_some() {
        follow_subscriber(core, index)
    } else {
        let pauses_socket =
            core.is_paused(topology) || is_paused_alone && !has_shared_socket(core, connection);
        follow_socket(core, socket, pauses_socket);
        pauses_socket || is_paused_alone
    };
    if is_paused {
        return;
    }
    let Some(connection) = core.table.get_mut(index) else { return };
    if connection.half_closed().is_some() {
        // A pause suspends the periodic reviews that end a half-closed connection, so they must be restarted.
        core.ends.half_closed_at = Some(core.watch.moment().now);
    }
    if connection.listed.owed_credit {
        connection.listed.owed_credit = false;
        credit::grant_soon(&mut core.sending, connection);
    }
}

/// Stops or resumes reading from a publisher, as its subscriber demands. Returns whether the connection is paused.
fn follow_subscriber(core: &mut Core, index: ConnectionIx) -> bool {
    let Core { table, topologies, rotation, liveness, watch, host, .. } = core;
    let moment = watch.moment();
    let Some(key) = table.get(index).and_then(|it| table.socket(it.socket)).map(|it| it.key) else {
        return false;
    };
    let Some(Connection { feed: Some(feed), topology, check, is_paused, .. }) = table.get_mut(index) else {
        return false;
    };
    if *is_paused || feed.waits() || host.is_absent || topologies.get(*topology).pressure == Pressure::Paused
    {
        rotation.stop_reading(key);
        let time_left =
            check.and_then(|it| liveness.standing(it, &moment)).map_or(PEER_DEADLINE, |it| it.left);
        feed.begin_pause(Pause { since: moment.watched, time_left });
        return true;
    }
    let Some(pause) = topologies.subscribing(*topology).and_then(|it| feed.end_pause(it, moment.watched))
    else {
        return false;
    };
    rotation.resume(key);
    if let Some(check) = check.filter(|_| pause.is_unwatched(moment.watched)) {
        liveness.set_time_left(check, pause.time_left.saturating_sub(WATCH_STEP), &moment);
    }
    resume_standbys(core, index);
    false
}

/// Lets the standbys that wait for a connection look again. Call this whenever it has had a share, has resumed or has ended.
#[inline]
pub(crate) fn resume_standbys(core: &mut Core, active: ConnectionIx) {
    while let Some(key) = core.table.get_mut(active).and_then(|it| it.feed.as_mut()?.waiters().pop()) {
        let Some(index) = core.table.find_key(key).map(|it| it.id.index()) else { continue };
        if let Some(feed) = core.table.get_mut(index).and_then(|it| it.feed.as_mut()) {
            feed.set_waits(false);
            follow(core, index);
        }
    }
}

/// Pauses or resumes a socket in the rotation. Completion lanes are never paused.
fn follow_socket(core: &mut Core, socket: SocketIx, is_paused: bool) {
    let Some(socket) = core.table.socket(socket).filter(|it| it.traffic == Traffic::Application) else {
        return;
    };
    if is_paused {
        core.rotation.pause(socket.key, core.config.pause_limits());
    } else {
        core.rotation.resume(socket.key);
    }
}
