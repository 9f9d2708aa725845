//! Gives a table slot to an accepted connection whose peer has not identified itself yet, or turns it away if the table
//! has `connections_max` entries.
//!
//! A peer that is turned away gets a reject to its hello, or it could wait for its whole handshake time-out without
//! learning why. The engine keeps no state for such peers, so all of them share one fixed-window rate limit.

use crate::config::Config;
use crate::io::{Arrival, Linger, Reading, Received};
use crate::protocol::lifecycle::REJECT_INTERVAL;
use crate::protocol::transfer::egress;
use crate::state::Core;
use crate::state::connection::phase::Phase;
use crate::state::connection::{Connection, Side};
use crate::state::ids::{SocketIx, TopologyIx};
use crate::state::table::{Attached, SocketEntry, Table, Traffic};
use crate::wire::{Lane, Record, RejectReason, batch};

/// The most rejects per `REJECT_INTERVAL` to all peers without a slot. With more, a flood of hellos would cost more
/// sends. With fewer, more real peers would fail without a reason.
const REJECTS_WITHOUT_SLOT_MAX: u32 = 100;

/// Returns what a new connection of this listener belongs to, or `None` if the table is full.
pub(super) fn slot_at(core: &Core, listener: SocketIx) -> Option<(TopologyIx, Lane)> {
    if is_full(&core.config, &core.table) {
        return None;
    }
    let topology = core.table.listening_for(listener)?;
    let is_completion = core.table.socket(listener)?.traffic == Traffic::Completion;
    Some((topology, if is_completion { Lane::Completion } else { Lane::Application }))
}

/// Adds the connections that the direct transport has accepted. Each has a socket of its own.
pub(crate) fn take_arrivals(core: &mut Core) {
    while let Some(arrival) = core.io.next_arrival() {
        match slot_at(core, SocketIx::of_number(arrival.listener)) {
            Some((topology, lane)) => adopt(core, arrival, topology, lane),
            None => turn_away(core, arrival),
        }
    }
}

/// Adds a connection and its socket.
fn adopt(core: &mut Core, arrival: Arrival, topology: TopologyIx, lane: Lane) {
    let listener = SocketIx::of_number(arrival.listener);
    let remote = arrival.remote;
    let traffic = if lane == Lane::Completion { Traffic::Completion } else { Traffic::Application };
    let socket = core.table.next_socket();
    let id = core.table.next_id();
    let (key, account) = core.rotation.add_dedicated(socket.number(), id.index().number());
    core.rotation.expect_handshake(key);
    let attached = Attached::Accepted { connection: id.index(), listener };
    core.add_socket(SocketEntry { id: arrival.socket, key, attached, traffic }, Some(topology));
    core.io.adopt(arrival, socket.number());
    let side = Side::Accepted { route: None };
    let mut connection = Connection::new(id, topology, socket, side, Phase::AwaitingHello, account);
    connection.lane = lane;
    connection.remote = remote;
    connection.is_ipc = remote.is_none();
    core.add_connection(connection);
}

/// Closes a connection that finds no slot, after a reject to its hello.
#[cold]
fn turn_away(core: &mut Core, Arrival { socket, listener, .. }: Arrival) {
    let mut records = core.receiving.records.take().unwrap_or_default();
    // A large first record may not have arrived in full. Assume that it is a hello.
    let is_whole = core.io.receive(socket, &mut records.inbound) == Reading::Record;
    let is_hello = !is_whole || is_hello(&records.inbound.content());
    core.receiving.records = Some(records);
    core.stats.counters.unadmitted += 1;
    let reason = if is_hello { count_refusal(core, SocketIx::of_number(listener)) } else { None };
    if let Some(reason) = reason {
        egress::send_reject_on(core, socket, None, reason);
    }
    let linger = if reason.is_some() { Linger::Refusal } else { Linger::None };
    // No call was sent on this connection, so none can be unconfirmed.
    let is_confirmed = true;
    core.io.close_as(socket, linger, is_confirmed);
}

/// Handles a record whose sender has no table slot, for example because the table is full or `routes` does not accept
/// its route. Only a hello is answered.
pub(crate) fn reject_without_slot(
    core: &mut Core,
    socket: SocketIx,
    route: Option<&[u8]>,
    received: &Received<'_>,
) {
    core.stats.counters.unadmitted += u64::from(batch::records_in(received.head));
    if !is_hello(received) {
        return;
    }
    let Some(reason) = count_refusal(core, socket) else { return };
    if let Some(id) = core.table.socket(socket).map(|entry| entry.id) {
        egress::send_reject_on(core, id, route, reason);
    }
}

fn is_hello(received: &Received<'_>) -> bool {
    matches!(Record::parse(received.head, received.parts.len()), Ok(Record::Hello(_)))
}

/// Counts a hello that is refused without a slot. Returns the reason to send, unless the rate limit forbids a reject.
fn count_refusal(core: &mut Core, socket: SocketIx) -> Option<RejectReason> {
    let reason = if is_full(&core.config, &core.table) {
        RejectReason::ResourceLimit
    } else {
        RejectReason::NotAdmitted
    };
    core.stats.counters.refused += 1;
    if let Some(topology) = core.table.listening_for(socket) {
        core.topologies.get_mut(topology).totals.refused.count(reason.name());
    }
    let now = core.watch.moment().now;
    let (window_start, sent) = &mut core.receiving.table_full_rejects;
    if now.since(*window_start) >= REJECT_INTERVAL {
        *window_start = now;
        *sent = 0;
    }
    if *sent >= REJECTS_WITHOUT_SLOT_MAX {
        return None;
    }
    *sent += 1;
    Some(reason)
}

fn is_full(config: &Config, table: &Table) -> bool {
    table.len() >= config.connections_max as usize
}
