//! Whether a queue takes a call, and the event for a host whose call was refused.
//!
//! A call to one peer waits on its connection (`wants_room`). A call to a channel depends on all members, so its
//! obstacle is listed, and checked whenever the next turn is planned.

use std::cell::OnceCell;

use smallvec::smallvec;

use super::egress;
use crate::config::Config;
use crate::name::ChannelName;
use crate::state::Core;
use crate::state::connection::loopback::Loopback;
use crate::state::connection::sending::{Obstacle, Refused};
use crate::state::connection::{Connection, Side};
use crate::state::events::HostEvent;
use crate::state::ids::TopologyIx;
use crate::state::schedule::Need;
use crate::state::topology::{handover, selection};

/// How many messages and requests a mesh node may queue to itself for each frame that `queue_frames_max`
/// allows. These records are never batched, so each needs a place of its own.
const LOOPBACK_CALLS_PER_FRAME: usize = 8;

#[inline]
pub(crate) fn has_room(
    connection: &Connection,
    batched: usize,
    loopback: &Loopback,
    config: &Config,
) -> bool {
    match connection.side {
        Side::Loopback => loopback.calls(connection.id.index()) < loopback_calls_max(config),
        Side::Dialled { .. } | Side::Accepted { .. } => connection.queue.has_room(batched),
    }
}

fn is_writable(config: &Config, loopback: &Loopback, connection: &Connection) -> bool {
    match connection.side {
        Side::Loopback => 2 * loopback.calls(connection.id.index()) < loopback_calls_max(config),
        Side::Dialled { .. } | Side::Accepted { .. } => connection.queue.is_writable(),
    }
}

fn loopback_calls_max(config: &Config) -> usize {
    LOOPBACK_CALLS_PER_FRAME * usize::from(config.queue_frames_max)
}

/// Lists a refused call to a channel. `obstacle` gets the digest of its members.
pub(crate) fn note_refused(
    core: &mut Core,
    topology: TopologyIx,
    channel: &ChannelName,
    obstacle: impl FnOnce(u64) -> Obstacle,
) {
    let obstacle = obstacle(selection::digest(&core.topologies.get(topology).end, &core.table, channel));
    let refused = &mut core.sending.refused;
    match refused.iter_mut().find(|it| it.topology == topology && it.channel == *channel) {
        Some(known) if known.obstacles.contains(&obstacle) => {}
        Some(known) => known.obstacles.push(obstacle),
        None => refused.push(Refused { topology, channel: channel.clone(), obstacles: smallvec![obstacle] }),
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

/// Notifies the host of each such channel.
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
        // The owner's own queue may have reported its room already.
        Obstacle::OwnerFull { owner, .. } if core.table.find(owner).is_some() => {
            egress::emit_writable(core, owner.index());
        }
        Obstacle::OwnerFull { .. } => {}
        Obstacle::AllFull | Obstacle::Moved { .. } => {
            core.emit(HostEvent::ChannelWritable(
                core.topologies.get(topology).name.clone(),
                channel.clone(),
            ));
        }
    }
}

/// The obstacles of one channel share its `digest`, because computing that visits every member.
fn still_blocks(
    core: &Core,
    topology: TopologyIx,
    channel: &ChannelName,
    digest: &OnceCell<u64>,
    obstacle: Obstacle,
) -> bool {
    let (end, table) = (&core.topologies.get(topology).end, &core.table);
    let digest = || *digest.get_or_init(|| selection::digest(end, table, channel));
    match obstacle {
        _ if !core.host.state.admits() => false,
        Obstacle::AllFull => selection::are_all(end, table, channel, |member| {
            !is_writable(&core.config, &core.loopback, member)
        }),
        Obstacle::OwnerFull { owner, members } => {
            table.find(owner).is_some_and(|it| it.wants_room) && digest() == members
        }
        Obstacle::Moved { from, members } => {
            !handover::is_finished(table, &core.requests, from) && digest() == members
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
