//! Accepted connections that have sent no valid record yet. Each gets a slot in the table. If the table is full, the peer
//! gets a reject.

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

/// The most rejects sent in one `REJECT_INTERVAL` to peers without a slot. Any further peer waits until its
/// own handshake times out.
const REJECTS_WITHOUT_SLOT_MAX: u32 = 100;

/// Returns what a new connection of this listener belongs to, or `None` if the table is full.
pub(super) fn slot_at(core: &Core, listener: SocketIx) -> Option<(TopologyIx, Lane)> {
    let topology = core.table.listening_for(listener).filter(|_| !is_full(&core.config, &core.table))?;
    let is_completion = core.table.socket(listener)?.traffic == Traffic::Completion;
    Some((topology, if is_completion { Lane::Completion } else { Lane::Application }))
}

/// Adds the accepted connections that come with sockets of their own.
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
    let (listener, remote) = (SocketIx::of_number(arrival.listener), arrival.remote);
    let traffic = if lane == Lane::Completion { Traffic::Completion } else { Traffic::Application };
    let (socket, id) = (core.table.next_socket(), core.table.next_id());
    let (key, account) = core.rotation.add_dedicated(socket.number(), id.index().number());
    core.rotation.expect_greeting(key);
    let attached = Attached::Accepted { connection: id.index(), listener };
    core.add_socket(SocketEntry { id: arrival.socket, key, attached, traffic }, Some(topology));
    core.io.adopt(arrival, socket.number());
    let side = Side::Accepted { route: None };
    let mut connection = Connection::new(id, topology, socket, side, Phase::AwaitingHello, account);
    (connection.lane, connection.remote) = (lane, remote);
    connection.is_ipc = remote.is_none();
    core.add_connection(connection);
}

/// Closes a connection that finds no slot, after a reject to its hello.
#[cold]
fn turn_away(core: &mut Core, Arrival { socket, listener, .. }: Arrival) {
    let mut records = core.receiving.records.take().unwrap_or_default();
    // A first record that is too large to be there yet is taken for a hello.
    let is_whole = core.io.receive(socket, &mut records.inbound) == Reading::Record;
    let is_hello = !is_whole || is_hello(&records.inbound.content());
    core.receiving.records = Some(records);
    core.stats.counters.unadmitted += 1;
    let reason = refuse_without_slot(core, SocketIx::of_number(listener), is_hello);
    if let Some(reason) = reason {
        egress::send_reject_on(core, socket, None, reason);
    }
    core.io.close_as(socket, if reason.is_some() { Linger::Refusal } else { Linger::None }, true);
}

/// Rejects the hello of a peer that has no slot in the table: the table is full, or the peer has taken over
/// the route of another connection. Without a slot there is no memory of earlier rejects, so all such peers
/// share one limit.
pub(crate) fn reject_without_slot(
    core: &mut Core,
    socket: SocketIx,
    route: Option<&[u8]>,
    received: &Received<'_>,
) {
    core.stats.counters.unadmitted += u64::from(batch::records_in(received.head));
    let reason = refuse_without_slot(core, socket, is_hello(received));
    if let Some((reason, id)) = reason.zip(core.table.socket(socket).map(|entry| entry.id)) {
        egress::send_reject_on(core, id, route, reason);
    }
}

fn is_hello(received: &Received<'_>) -> bool {
    matches!(Record::parse(received.head, received.parts.len()), Ok(Record::Hello(_)))
}

/// Counts a hello without a slot. Returns the reason to send, if its peer gets a reject.
fn refuse_without_slot(core: &mut Core, socket: SocketIx, is_hello: bool) -> Option<RejectReason> {
    if !is_hello {
        return None;
    }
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
    let (since, told) = &mut core.receiving.table_full_rejects;
    if now.since(*since) >= REJECT_INTERVAL {
        (*since, *told) = (now, 0);
    }
    if *told >= REJECTS_WITHOUT_SLOT_MAX {
        return None;
    }
    *told += 1;
    Some(reason)
}

fn is_full(config: &Config, table: &Table) -> bool {
    table.len() >= config.connections_max as usize
}
