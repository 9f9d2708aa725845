//! Accepted connections that have sent no valid record yet. Each gets a place in the table. The engine also
//! stores the file descriptor by which the monitor will report the connection's end. If the table is full,
//! the peer gets a reject.

use super::lifecycle::{self, REJECT_INTERVAL};
use super::{egress, monitor};
use crate::endpoint::BindEndpoint;
use crate::io::{Inbound, Received};
use crate::state::Core;
use crate::state::connection::phase::{HalfClosed, Phase};
use crate::state::connection::{Connection, Route, Side};
use crate::state::ids::{ConnectionIx, LaneIx};
use crate::state::table::Traffic;
use crate::wire::{PairLane, Record, RejectReason};

/// The most rejects sent in one `REJECT_INTERVAL` to peers without a place. Any further peer waits until its
/// own handshake times out.
const TURNED_AWAY_MAX: u32 = 100;

/// The longest ZeroMQ routing id of a client, in bytes. libzmq's own clients cannot choose a longer one. But
/// the server's libzmq accepts any length, and copies the id into each record.
pub(crate) const ROUTE_BYTES_MAX: usize = 255;

/// Adds a connection for an unknown route. Returns `None` if the table is full.
pub(crate) fn add_newcomer(core: &mut Core, lane: LaneIx, route: &[u8]) -> Option<ConnectionIx> {
    let topology = core.table.listener(lane)?.topology;
    let entry = core.table.lane(lane)?;
    let key = entry.key;
    let pair_lane =
        if entry.traffic == Traffic::Completion { PairLane::Completion } else { PairLane::Application };
    if is_full(core) {
        return None;
    }
    let id = core.table.next_id();
    let account = core.rotation.add_peer(key, id.index().number())?;
    let side = Side::Accepted { route: Route::from_slice(route), fd: None };
    let mut connection = Connection::new(id, topology, lane, side, Phase::AwaitingHello, account);
    connection.pair_lane = pair_lane;
    Some(core.table.insert(connection))
}

/// Rejects the hello of a peer that has no place in the table: the table is full, or the peer has taken over
/// the route of another connection. Without a place there is no memory of earlier rejects, so all such peers
/// share one limit.
pub(crate) fn reject_without_place(core: &mut Core, lane: LaneIx, route: &[u8], received: &Received<'_>) {
    core.counters.unadmitted += 1;
    if !matches!(Record::parse(received.head, received.parts.len()), Ok(Record::Hello(_))) {
        return;
    }
    let reason = if is_full(core) { RejectReason::ResourceLimit } else { RejectReason::NotAdmitted };
    core.counters.refused += 1;
    if let Some(listener) = core.table.listener(lane) {
        core.topologies.get_mut(listener.topology).totals.refused.count(reason.name());
    }
    let now = core.watch.moment().now;
    let (since, told) = &mut core.unplaced_rejects;
    if now.since(*since) >= REJECT_INTERVAL {
        (*since, *told) = (now, 0);
    }
    if *told >= TURNED_AWAY_MAX {
        return;
    }
    *told += 1;
    egress::send_reject_to_route(core, lane, route, reason);
}

fn is_full(core: &Core) -> bool {
    core.table.len() >= core.config.connections_max as usize
}

/// Stores the public key with which a new connection authenticated, if its topology uses keys.
pub(crate) fn note_key(core: &mut Core, index: ConnectionIx, inbound: &mut Inbound) {
    let Some(connection) = core.table.get_mut(index) else { return };
    if core.topologies.get(connection.topology).keys.is_some() {
        connection.key = inbound.key();
    }
}

/// Stores the address of a new connection. On a path, the peer could name any.
pub(crate) fn note_address(core: &mut Core, index: ConnectionIx, inbound: &mut Inbound) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let bound = core.topologies.get(connection.topology).end.bound(connection.pair_lane);
    connection.is_ipc = bound.and_then(BindEndpoint::socket_addr).is_none();
    connection.remote = if connection.is_ipc { None } else { inbound.address() };
}

/// Returns whether a frame on a known route comes from another client than before. Such a client can take
/// over the ZeroMQ routing id of a connection whose transport is lost. There are two proofs of another
/// client: the frame came with another key, or the engine has already read every frame that could still come
/// from the lost connection.
#[inline]
pub(crate) fn is_taken_over(core: &mut Core, index: ConnectionIx, inbound: &mut Inbound) -> bool {
    let Some(connection) = core.table.get_mut(index).filter(|connection| connection.transport_is_lost) else {
        return false;
    };
    let has_another_key = connection.key.is_some() && connection.key != inbound.key();
    let Some(HalfClosed { frames_left, .. }) = connection.half_closed_mut() else { return has_another_key };
    let is_used_up = *frames_left == 0;
    *frames_left = frames_left.saturating_sub(1);
    has_another_key || is_used_up
}

/// Stores the file descriptor by which the monitor will report the end of a new connection. The engine calls
/// this at the connection's first record, even if that record is invalid. If the monitor has reported that
/// end already, the connection is lost at once.
pub(crate) fn note_fd(core: &mut Core, index: ConnectionIx, fd: Option<i32>) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let Side::Accepted { fd: known, .. } = &mut connection.side else { return };
    *known = fd;
    // An earlier connection may have had the same file descriptor. The engine must know the end of that
    // connection before it uses the file descriptor, so read the monitor now.
    let index_of_lane = connection.lane;
    let Some(lane) = core.table.lane(index_of_lane).map(|entry| entry.id) else { return };
    let is_drained = core.io.drain_monitor(lane);
    // If the new connection is gone too, libzmq must notice that before the engine answers.
    core.io.refresh(lane);
    monitor::drain_events(core);
    let is_gone = |fd| core.table.listener(index_of_lane).is_some_and(|listener| listener.is_gone(fd));
    if !is_drained {
        // The unread monitor events may concern an earlier connection with the same file descriptor. So do
        // not keep it.
        if let Some(Connection { side: Side::Accepted { fd, .. }, .. }) = core.table.get_mut(index) {
            *fd = None;
        }
    } else if fd.is_some_and(is_gone) {
        lifecycle::transport_lost(core, index);
    }
}
