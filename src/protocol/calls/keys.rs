//! What a call by key adds to the send path. [`keep_key_order`] runs once its owner is picked. The call is then noted as accepted or as
//! refused.

use super::LOST;
use crate::error::SendError;
use crate::name::ChannelName;
use crate::protocol::transfer::writable;
use crate::requests::RequestId;
use crate::rng::fnv1a;
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::sending::Obstacle;
use crate::state::ids::ConnectionIx;
use crate::state::topology::handover::{Awaited, Handover};
use crate::state::topology::routing::Target;
use crate::state::topology::{Topology, selection};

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
    let handover = handovers.entry(channel.clone()).or_insert_with(|| Handover::new(topology, channel));
    let serving = || selection::serving(end, table, channel);
    let Some(awaited) = handover.check((table, &requests.held), serving, fnv1a(key), owner) else {
        return Ok(());
    };
    let members = selection::digest(end, table, channel);
    let obstacle = match awaited {
        Awaited::Messages(messages) => Obstacle::Unconfirmed { messages, members },
        Awaited::Requests(..) => Obstacle::Held { releases: requests.held.releases(), members },
    };
    writable::note_refused(core, topology, channel, obstacle);
    Err(SendError::WouldBlock)
}

/// Remembers a message that this connection has just accepted, if it has a key whose order must be kept.
#[inline]
pub(super) fn note_keyed_message(core: &mut Core, to: Target<'_>, index: ConnectionIx) {
    if let Some((channel, _)) = to.keyed()
        && let Some(owner) = core.table.get(index)
        && let Some(handover) = core.topologies.get_mut(owner.topology).handovers.get_mut(channel)
    {
        handover.note_message(owner);
    }
}

/// Lets a request that this connection has just accepted hold its key, if the order of that key must be kept.
#[inline]
pub(super) fn note_keyed_request(core: &mut Core, to: Target<'_>, index: ConnectionIx, request: RequestId) {
    if let Some((channel, key)) = to.keyed()
        && let Some(owner) = core.table.get(index)
        && let Some(handover) = core.topologies.get(owner.topology).handovers.get(channel)
    {
        core.requests.hold(request, handover.key(fnv1a(key)), index.number());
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
