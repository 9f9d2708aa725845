//! What a call by key adds to the send path. [`keep_key_order`] runs once its owner is picked. The call is then noted as accepted or as
//! refused.

use super::LOST;
use crate::error::SendError;
use crate::name::ChannelName;
use crate::protocol::transfer::writable;
use crate::rng::fnv1a;
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::sending::Obstacle;
use crate::state::ids::ConnectionIx;
use crate::state::topology::routing::Target;
use crate::state::topology::{Topology, handover, selection};

/// Refuses a call by key while an earlier owner of the key has unfinished calls, which this call could overtake.
/// Applies only if the host has asked for `keep_key_order`.
pub(super) fn keep_key_order(
    core: &mut Core,
    owner: ConnectionIx,
    channel: &ChannelName,
    key: &[u8],
) -> Result<(), SendError> {
    let Core { table, topologies, requests, .. } = core;
    let &Connection { topology, id: owner, .. } = table.get(owner).ok_or(LOST)?;
    let Topology { policy, end, handovers, .. } = topologies.get_mut(topology);
    if !policy.keeps_key_order {
        return Ok(());
    }
    let calls = handovers.entry(channel.clone()).or_default();
    calls.follow(|| selection::serving(end, table, channel));
    let Some(from) = calls.check(fnv1a(key), owner, |it| handover::is_finished(table, requests, it)) else {
        return Ok(());
    };
    let members = selection::digest(end, table, channel);
    writable::note_refused(core, topology, channel, Obstacle::Moved { from, members });
    Err(SendError::WouldBlock)
}

/// Remembers a call that this connection has just accepted, if it has a key whose order must be kept.
#[inline]
pub(super) fn note_keyed_call(core: &mut Core, to: Target<'_>, index: ConnectionIx) {
    if let Some((channel, _)) = to.keyed()
        && let Some(owner) = core.table.get(index)
        && let Some(calls) = core.topologies.get_mut(owner.topology).handovers.get_mut(channel)
    {
        calls.note(owner);
    }
}

/// Remembers a call by key that has found its owner's queue full. The host must also get `Event::Writable` if the key
/// moves to another owner before that queue has room.
#[cold]
pub(super) fn note_keyed_refusal(core: &mut Core, to: Target<'_>, index: ConnectionIx, error: SendError) {
    if !matches!(error, SendError::WouldBlock) {
        return;
    }
    let Some((channel, _)) = to.keyed() else { return };
    let Some(&Connection { topology, id: owner, .. }) = core.table.get(index) else { return };
    let members = selection::digest(&core.topologies.get(topology).end, &core.table, channel);
    writable::note_refused(core, topology, channel, Obstacle::OwnerFull { owner, members });
}
