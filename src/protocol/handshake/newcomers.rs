//! Accepted connections that have sent no valid record yet. Each gets a place in the table. The engine also
//! stores the file descriptor by which the monitor will report the connection's end. If the table is full,
//! the peer gets a reject.

use super::monitor;
use crate::config::Config;
use crate::endpoint::BindEndpoint;
use crate::io::{Arrival, Inbound, Linger, Reading, Received};
use crate::protocol::lifecycle;
use crate::protocol::lifecycle::REJECT_INTERVAL;
use crate::protocol::transfer::egress;
use crate::state::Core;
use crate::state::connection::phase::{HalfClosed, Phase};
use crate::state::connection::{Connection, Route, Side};
use crate::state::ids::{ConnectionIx, LaneIx};
use crate::state::table::Table;
use crate::state::table::{Attached, LaneEntry, Traffic};
use crate::wire::{PairLane, Record, RejectReason, pack};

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
    let (key, pair_lane) = (entry.key, pair_lane_of(entry.traffic));
    if is_full(&core.config, &core.table) {
        return None;
    }
    let id = core.table.next_id();
    let account = core.rotation.add_peer(key, id.index().number())?;
    let side = Side::Accepted { route: Route::from_slice(route), fd: None };
    let mut connection = Connection::new(id, topology, lane, side, Phase::AwaitingHello, account);
    connection.pair_lane = pair_lane;
    Some(core.add_connection(connection))
}

fn pair_lane_of(traffic: Traffic) -> PairLane {
    if traffic == Traffic::Completion { PairLane::Completion } else { PairLane::Application }
}

/// Adds the accepted connections that come with lanes of their own.
#[inline]
pub(crate) fn take_arrivals(core: &mut Core) {
    while let Some(arrival) = core.io.next_arrival() {
        if adopt(core, arrival).is_none() {
            turn_away(core, arrival);
        }
    }
}

/// Adds a connection and its lane. Returns `None` if the table is full.
fn adopt(core: &mut Core, arrival: Arrival) -> Option<ConnectionIx> {
    let listener = LaneIx::of_number(arrival.listener);
    let (topology, traffic) = (core.table.listener(listener)?.topology, core.table.lane(listener)?.traffic);
    if is_full(&core.config, &core.table) {
        return None;
    }
    let (lane, id) = (core.table.next_lane(), core.table.next_id());
    let (key, account) = core.rotation.add_dedicated(lane.number(), id.index().number());
    core.rotation.expect_greeting(key);
    let attached = Attached::Accepted { connection: id.index(), listener };
    core.add_lane(LaneEntry { id: arrival.lane, key, attached, traffic }, Some(topology));
    core.io.adopt(arrival.lane, lane.number());
    let side = Side::Accepted { route: Route::new(), fd: None };
    let mut connection = Connection::new(id, topology, lane, side, Phase::AwaitingHello, account);
    (connection.pair_lane, connection.remote) = (pair_lane_of(traffic), arrival.remote);
    connection.is_ipc = arrival.remote.is_none();
    Some(core.add_connection(connection))
}

/// Closes a connection that finds no place, after a reject to its hello.
#[cold]
fn turn_away(core: &mut Core, Arrival { lane, listener, .. }: Arrival) {
    let mut records = core.receiving.records.take().unwrap_or_default();
    // A first record that is too large to be there yet is taken for a hello.
    let is_whole = core.io.receive(lane, &mut records.inbound) == Reading::Record;
    let is_hello = !is_whole || is_hello(&records.inbound.look());
    core.receiving.records = Some(records);
    core.stats.counters.unadmitted += 1;
    let reason = refuse_without_place(core, LaneIx::of_number(listener), is_hello);
    if let Some(reason) = reason {
        egress::send_reject_on(core, lane, None, reason);
    }
    core.io.close_as(lane, if reason.is_some() { Linger::Refusal } else { Linger::None }, true);
}

/// Rejects the hello of a peer that has no place in the table: the table is full, or the peer has taken over
/// the route of another connection. Without a place there is no memory of earlier rejects, so all such peers
/// share one limit.
pub(crate) fn reject_without_place(core: &mut Core, lane: LaneIx, route: &[u8], received: &Received<'_>) {
    core.stats.counters.unadmitted += u64::from(pack::records_in(received.head));
    let reason = refuse_without_place(core, lane, is_hello(received));
    if let Some((reason, id)) = reason.zip(core.table.lane(lane).map(|entry| entry.id)) {
        egress::send_reject_on(core, id, Some(route), reason);
    }
}

fn is_hello(received: &Received<'_>) -> bool {
    matches!(Record::parse(received.head, received.parts.len()), Ok(Record::Hello(_)))
}

/// Counts a hello without a place. Returns the reason to send, if its peer gets a reject.
fn refuse_without_place(core: &mut Core, lane: LaneIx, is_hello: bool) -> Option<RejectReason> {
    if !is_hello {
        return None;
    }
    let reason = if is_full(&core.config, &core.table) {
        RejectReason::ResourceLimit
    } else {
        RejectReason::NotAdmitted
    };
    core.stats.counters.refused += 1;
    if let Some(listener) = core.table.listener(lane) {
        core.topologies.get_mut(listener.topology).totals.refused.count(reason.name());
    }
    let now = core.watch.moment().now;
    let (since, told) = &mut core.receiving.unplaced_rejects;
    if now.since(*since) >= REJECT_INTERVAL {
        (*since, *told) = (now, 0);
    }
    if *told >= TURNED_AWAY_MAX {
        return None;
    }
    *told += 1;
    Some(reason)
}

fn is_full(config: &Config, table: &Table) -> bool {
    table.len() >= config.connections_max as usize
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
pub(crate) fn is_taken_over(table: &mut Table, index: ConnectionIx, inbound: &mut Inbound) -> bool {
    let Some(connection) = table.get_mut(index).filter(|connection| connection.transport_is_lost) else {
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
