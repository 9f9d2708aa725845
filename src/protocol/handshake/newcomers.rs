//! Accepted connections that have sent no valid record yet. Each gets a place in the table. If the table is full, the peer
//! gets a reject.

use crate::config::Config;
use crate::io::{Arrival, Linger, Reading, Received};
use crate::protocol::lifecycle::REJECT_INTERVAL;
use crate::protocol::transfer::egress;
use crate::state::Core;
use crate::state::connection::phase::Phase;
use crate::state::connection::{Connection, Side};
use crate::state::ids::{LaneIx, TopologyIx};
use crate::state::table::{Attached, LaneEntry, Table, Traffic};
use crate::wire::{PairLane, Record, RejectReason, pack};

/// The most rejects sent in one `REJECT_INTERVAL` to peers without a place. Any further peer waits until its
/// own handshake times out.
const TURNED_AWAY_MAX: u32 = 100;

/// Returns what a new connection of this listener belongs to, or `None` if the table is full.
pub(super) fn place_at(core: &Core, listener: LaneIx) -> Option<(TopologyIx, PairLane)> {
    let topology = core.table.listening_for(listener).filter(|_| !is_full(&core.config, &core.table))?;
    let is_completion = core.table.lane(listener)?.traffic == Traffic::Completion;
    Some((topology, if is_completion { PairLane::Completion } else { PairLane::Application }))
}

/// Adds the accepted connections that come with lanes of their own.
#[inline]
pub(crate) fn take_arrivals(core: &mut Core) {
    while let Some(arrival) = core.io.next_arrival() {
        match place_at(core, LaneIx::of_number(arrival.listener)) {
            Some((topology, pair_lane)) => adopt(core, arrival, topology, pair_lane),
            None => turn_away(core, arrival),
        }
    }
}

/// Adds a connection and its lane.
fn adopt(core: &mut Core, arrival: Arrival, topology: TopologyIx, pair_lane: PairLane) {
    let (listener, remote) = (LaneIx::of_number(arrival.listener), arrival.remote);
    let traffic = if pair_lane == PairLane::Completion { Traffic::Completion } else { Traffic::Application };
    let (lane, id) = (core.table.next_lane(), core.table.next_id());
    let (key, account) = core.rotation.add_dedicated(lane.number(), id.index().number());
    core.rotation.expect_greeting(key);
    let attached = Attached::Accepted { connection: id.index(), listener };
    core.add_lane(LaneEntry { id: arrival.lane, key, attached, traffic }, Some(topology));
    core.io.adopt(arrival, lane.number());
    let side = Side::Accepted { route: None };
    let mut connection = Connection::new(id, topology, lane, side, Phase::AwaitingHello, account);
    (connection.pair_lane, connection.remote) = (pair_lane, remote);
    connection.is_ipc = remote.is_none();
    core.add_connection(connection);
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
pub(crate) fn reject_without_place(
    core: &mut Core,
    lane: LaneIx,
    route: Option<&[u8]>,
    received: &Received<'_>,
) {
    core.stats.counters.unadmitted += u64::from(pack::records_in(received.head));
    let reason = refuse_without_place(core, lane, is_hello(received));
    if let Some((reason, id)) = reason.zip(core.table.lane(lane).map(|entry| entry.id)) {
        egress::send_reject_on(core, id, route, reason);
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
    if let Some(topology) = core.table.listening_for(lane) {
        core.topologies.get_mut(topology).totals.refused.count(reason.name());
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
