//! Backpressure towards the host: whether a queue takes a call, and when to emit `Event::Writable` after a call has
//! returned `WouldBlock`.
//!
//! A host may wait for that event and nothing else. So it must come whenever a retry could have another result, even if
//! that result is an error.
//!
//! * A refused call to one peer sets `wants_room` on its connection. `egress.rs` emits the event once the queue is half
//!   empty. If the call was a request that has found no place, `places.rs` emits it once a place returns.
//! * A call to a channel depends on all members of the channel, and many changes can unblock it. So the reason of the
//!   refusal is stored as an [`Obstacle`], and polled whenever the next turn is planned.
//!
//! For example, a call by key is refused because server A, the key's owner, has a full queue. Then server B joins, and
//! may own the key now. The *digest*, a hash of the set of members, shows that change, so the host gets its event
//! although A is still full.

use std::cell::OnceCell;

use super::egress;
use crate::config::Config;
use crate::flow::SMALL_BYTES_MAX;
use crate::name::ChannelName;
use crate::state::Core;
use crate::state::connection::loopback::Loopback;
use crate::state::connection::sending::{Obstacle, Refused};
use crate::state::connection::{Connection, Side};
use crate::state::events::HostEvent;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::schedule::Need;
use crate::state::topology::{handover, selection};

/// How many calls a mesh node may queue to itself for each frame of `queue_frames_max`: 1,024 in all by default. The
/// factor stands in for batching, which these calls lack. Less refuses shorter bursts, and more takes more memory.
const LOOPBACK_CALLS_PER_FRAME: usize = 8;

/// Returns whether a connection takes a record whose size in a batch is `batched`.
#[inline]
pub(crate) fn has_room(
    connection: &Connection,
    batched: usize,
    loopback: &Loopback,
    config: &Config,
) -> bool {
    match connection.side {
        Side::Loopback => {
            let (bytes, bytes_max) = loopback.bytes(connection.id.index());
            let has_bytes = batched <= SMALL_BYTES_MAX || bytes < bytes_max;
            has_bytes && loopback.calls(connection.id.index()) < loopback_calls_max(config)
        }
        Side::Dialled { .. } | Side::Accepted { .. } => connection.queue.has_room(batched),
    }
}

/// Returns whether a queue is half empty, so that a refused host can send more than one record.
fn is_writable(config: &Config, loopback: &Loopback, connection: &Connection) -> bool {
    match connection.side {
        Side::Loopback => {
            let (bytes, bytes_max) = loopback.bytes(connection.id.index());
            bytes <= bytes_max / 2 && 2 * loopback.calls(connection.id.index()) < loopback_calls_max(config)
        }
        Side::Dialled { .. } | Side::Accepted { .. } => connection.queue.is_writable(),
    }
}

fn loopback_calls_max(config: &Config) -> usize {
    LOOPBACK_CALLS_PER_FRAME * usize::from(config.queue_frames_max)
}

/// Remembers why a call to a channel was refused.
pub(crate) fn note_refused(core: &mut Core, topology: TopologyIx, channel: &ChannelName, obstacle: Obstacle) {
    core.sending.refused_by =
        if let Obstacle::OwnerFull { owner, .. } = obstacle { Some(owner) } else { None };
    let refused = &mut core.sending.refused;
    match refused.iter_mut().find(|it| it.topology == topology && it.channel == *channel) {
        Some(known) if known.obstacles.iter().any(|it| it.covers(obstacle)) => {}
        Some(known) => known.obstacles.push(obstacle),
        None => refused.push(Refused { topology, channel: channel.clone(), obstacles: [obstacle].into() }),
    }
}

/// Returns whether a refused call to a channel could have another result now.
pub(crate) fn need(core: &Core) -> Need {
    let has_cleared = core.sending.refused.iter().any(|Refused { topology, channel, obstacles }| {
        let digest = OnceCell::new();
        obstacles.iter().any(|obstacle| !still_blocks(core, *topology, channel, &digest, *obstacle))
    });
    Need::work(has_cleared).rechecked_if(!core.sending.refused.is_empty())
}

/// Removes the obstacles that have cleared, and notifies the host of each.
pub(crate) fn review_refused(core: &mut Core) {
    let mut refused = std::mem::take(&mut *core.sending.refused);
    refused.retain_mut(|Refused { topology, channel, obstacles }| {
        let digest = OnceCell::new();
        obstacles.retain(|obstacle| {
            let blocks = still_blocks(core, *topology, channel, &digest, *obstacle);
            if !blocks {
                report_cleared(core, *topology, channel, *obstacle);
            }
            blocks
        });
        !obstacles.is_empty()
    });
    *core.sending.refused = refused;
}

fn report_cleared(core: &mut Core, topology: TopologyIx, channel: &ChannelName, obstacle: Obstacle) {
    match obstacle {
        // This emits nothing if the owner's queue has already reported its room.
        Obstacle::OwnerFull { owner, .. } if core.table.find(owner).is_some() => {
            egress::emit_writable(core, owner.index());
        }
        // The owner is gone, and its end has emitted the event.
        Obstacle::OwnerFull { .. } => {}
        Obstacle::AllFull | Obstacle::AllBusy | Obstacle::Unconfirmed { .. } | Obstacle::Held { .. } => {
            core.emit(HostEvent::ChannelWritable(
                core.topologies.get(topology).name.clone(),
                channel.clone(),
            ));
        }
    }
}

/// Returns whether a retry would meet the same obstacle. `digest` is a cache for all obstacles of the channel, because
/// computing it visits every member.
fn still_blocks(
    core: &Core,
    topology: TopologyIx,
    channel: &ChannelName,
    digest: &OnceCell<u64>,
    obstacle: Obstacle,
) -> bool {
    let (topology, table) = (core.topologies.get(topology), &core.table);
    let end = &topology.end;
    let digest = || *digest.get_or_init(|| selection::digest(end, table, channel));
    match obstacle {
        // A retry would now fail with `ShuttingDown`, which the host must find out.
        _ if !core.host.state.admits() => false,
        Obstacle::AllFull => selection::are_all(end, table, channel, |member| {
            !is_writable(&core.config, &core.loopback, member)
        }),
        Obstacle::AllBusy => selection::are_all_busy(topology, table, channel, |member| {
            !(member.has_place(&core.requests) && is_writable(&core.config, &core.loopback, member))
        }),
        Obstacle::OwnerFull { owner, members } => {
            table.find(owner).is_some_and(Connection::awaits_writable) && digest() == members
        }
        Obstacle::Unconfirmed { messages, members } => {
            !handover::are_finished(table, messages) && digest() == members
        }
        Obstacle::Held { releases, members } => {
            core.requests.held.releases() == releases && digest() == members
        }
    }
}

/// Notifies the host of each mesh node whose queue to itself has room again after a refusal.
pub(crate) fn emit_writable_loopbacks(core: &mut Core) {
    // The loop ends because each event clears `wants_room`.
    while let Some(index) = next_unblocked_loopback(core) {
        egress::emit_writable(core, index);
    }
}

#[inline]
fn next_unblocked_loopback(core: &Core) -> Option<ConnectionIx> {
    let is_unblocked = |own: &Connection| own.wants_room && is_writable(&core.config, &core.loopback, own);
    let mut loopbacks =
        core.topologies.iter().filter_map(|(index, _)| Some(core.topologies.node(index)?.loopback));
    loopbacks.find(|&index| core.table.get(index).is_some_and(is_unblocked))
}
