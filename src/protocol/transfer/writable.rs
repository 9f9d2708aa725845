//! Whether a queue takes a call, and the event for a host whose call was refused.
//!
//! A call to one peer waits on its connection (`wants_room`). A call to a channel depends on all members, so its
//! obstacle is listed, and checked whenever the next turn is planned.

use super::egress;
use crate::config::Config;
use crate::name::ChannelName;
use crate::state::Core;
use crate::state::connection::loopback::Loopback;
use crate::state::connection::sending::Obstacle;
use crate::state::connection::{Connection, Side};
use crate::state::events::HostEvent;
use crate::state::ids::TopologyIx;
use crate::state::schedule::Need;
use crate::state::topology::{handover, selection};

/// How many messages and requests a mesh node may queue to itself for each frame that `queue_frames_max`
/// allows. These records are never packed, so each needs a place of its own.
const LOOPBACK_FRAMES: usize = 8;

#[inline]
pub(crate) fn has_room(connection: &Connection, packed: usize, loopback: &Loopback, config: &Config) -> bool {
    match connection.side {
        Side::Loopback => loopback.calls(connection.id.index()) < own_calls_max(config),
        Side::Dialled { .. } | Side::Accepted { .. } => connection.queue.has_room(packed),
    }
}

fn is_writable(config: &Config, loopback: &Loopback, connection: &Connection) -> bool {
    match connection.side {
        Side::Loopback => 2 * loopback.calls(connection.id.index()) < own_calls_max(config),
        Side::Dialled { .. } | Side::Accepted { .. } => connection.queue.is_writable(),
    }
}

fn own_calls_max(config: &Config) -> usize {
    LOOPBACK_FRAMES * usize::from(config.queue_frames_max)
}

/// Lists a refused call to a channel. `obstacle` gets the digest of its members.
pub(crate) fn note_refused(
    core: &mut Core,
    topology: TopologyIx,
    channel: &ChannelName,
    obstacle: impl FnOnce(u64) -> Obstacle,
) {
    let obstacle = obstacle(selection::digest(&core.topologies.get(topology).end, &core.table, channel));
    if !core.sending.refused.iter().any(|it| it.0 == topology && it.2 == obstacle && it.1 == *channel) {
        core.sending.refused.push((topology, channel.clone(), obstacle));
    }
}

/// Returns whether a refused call to a channel could have another result now.
pub(crate) fn need(core: &Core) -> Need {
    let refused = &core.sending.refused;
    let is_free = refused
        .iter()
        .any(|(topology, channel, obstacle)| !still_stands(core, *topology, channel, *obstacle));
    Need::work(is_free).watching(!refused.is_empty())
}

/// Notifies the host of each such channel.
pub(crate) fn review_refused(core: &mut Core) {
    let mut at = 0;
    while let Some((topology, channel, obstacle)) = core.sending.refused.get(at) {
        if still_stands(core, *topology, channel, *obstacle) {
            at += 1;
            continue;
        }
        match core.sending.refused.remove(at) {
            // The owner's own queue may have reported its room already.
            (.., Obstacle::OwnerFull { owner, .. }) if core.table.find(owner).is_some() => {
                egress::emit_writable(core, owner.index());
            }
            (.., Obstacle::OwnerFull { .. }) => {}
            (topology, channel, _) => {
                core.emit(HostEvent::ChannelWritable(core.topologies.get(topology).name.clone(), channel));
            }
        }
    }
}

fn still_stands(core: &Core, topology: TopologyIx, channel: &ChannelName, obstacle: Obstacle) -> bool {
    let (end, table) = (&core.topologies.get(topology).end, &core.table);
    match obstacle {
        _ if !core.host.state.admits() => false,
        Obstacle::AllFull => selection::are_all(end, table, channel, |member| {
            !is_writable(&core.config, &core.loopback, member)
        }),
        Obstacle::OwnerFull { owner, members } => {
            table.find(owner).is_some_and(|it| it.wants_room)
                && selection::digest(end, table, channel) == members
        }
        Obstacle::Moved { from, members } => {
            !handover::is_finished(table, &core.requests, from)
                && selection::digest(end, table, channel) == members
        }
    }
}

/// Notifies the host if a mesh node waits for room in the queue to itself, and room has come.
pub(crate) fn emit_loopbacks(core: &mut Core) {
    let waiting = |core: &Core| {
        let mut own =
            core.topologies.iter().filter_map(|(index, _)| Some(core.topologies.node(index)?.loopback));
        own.find(|&own| {
            core.table
                .get(own)
                .is_some_and(|own| own.wants_room && is_writable(&core.config, &core.loopback, own))
        })
    };
    while let Some(own) = waiting(core) {
        egress::emit_writable(core, own);
    }
}
