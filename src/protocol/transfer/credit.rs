//! Applies credit-based flow control to a connection: negotiates it in the handshake, charges incoming frames to the
//! receive window, and queues grants. The arithmetic is in `flow/window.rs` and `flow/credit.rs`.
//!
//! Each charge must be refunded exactly once, or the sender runs out of credit for good. For example, a frame with one
//! record of cost 46 is [charged](charge) 558 when it is read. The frame's own 512 are [refunded](refund) at once, and
//! the 46 when the record is handled or discarded. When enough is refunded, a grant returns it to the sender.

use std::time::Duration;

use super::egress;
use crate::config::{Config, Transport};
use crate::flow::{Budget, Control, FrameLimits, Overrun};
use crate::io::STEP_BYTES;
use crate::state::Core;
use crate::state::connection::sending::Sending;
use crate::state::connection::{CallState, Connection, PendingControl};
use crate::state::ids::ConnectionIx;
use crate::state::topology::{Topology, TopologyEnd};
use crate::wire::batch::SHORT_RECORDS_EXTENSION;
use crate::wire::calls::CALLS_EXTENSION;
use crate::wire::credit::{
    CREDIT_EXTENSION, FRAME_CHARGE, Grant, RECLAIM_EXTENSION, SMALL_FRAMES_EXTENSION, Terms,
    WATCHED_LANE_EXTENSION, WINDOW_MIN,
};
use crate::wire::streams::STREAMS_EXTENSION;
use crate::wire::{Admission, Lane, RejectReason, limit};

/// The limits on a completion lane (the lane for a mesh's replies) whose receiver uses libzmq, and so sees only whole
/// frames. Each frame must arrive before the lane's deadline, even at 16 KB/s, or a healthy pair is lost. An uncut
/// record may have only 10 s left for that. A fragment has all 15 s, because the tiny first fragment restarts the
/// deadline. Smaller fragments would slow down a host that turns at a fixed rate: 64 KiB halve the rate at 60 Hz.
const SMALL_FRAMES: FrameLimits = FrameLimits { whole_bytes: 150 << 10, fragment_bytes: 224 << 10 };
/// The limits under a strict turn budget, where one frame should take about one step to write. Larger frames would
/// overrun the budget, and smaller ones need more writes.
const STRICT_FRAMES: FrameLimits =
    FrameLimits { whole_bytes: 2 * STEP_BYTES as u32, fragment_bytes: STEP_BYTES as u32 };
// `agree` applies only the strict limits if both kinds are wanted.
const _: () = assert!(STRICT_FRAMES.whole_bytes <= SMALL_FRAMES.whole_bytes);

/// Returns the extensions of this node's admission, by ascending id. `bytes_max` is the topology's limit on records.
pub(crate) fn extensions(config: &Config, bytes_max: u32, is_mesh: bool) -> Vec<(u8, Box<[u8]>)> {
    let mut extensions = Vec::new();
    if config.flow_control {
        extensions.push((CREDIT_EXTENSION, Terms::own(WINDOW_MIN, bytes_max).to_bytes().into()));
        extensions.extend(
            [CALLS_EXTENSION, RECLAIM_EXTENSION, STREAMS_EXTENSION, SHORT_RECORDS_EXTENSION]
                .map(|id| (id, Box::default())),
        );
        if is_mesh {
            extensions.push((WATCHED_LANE_EXTENSION, Box::default()));
        }
        if is_mesh && config.transport == Transport::Libzmq {
            extensions.push((SMALL_FRAMES_EXTENSION, Box::default()));
        }
    }
    if is_mesh {
        extensions.extend(limit::announce(bytes_max));
    }
    extensions.sort_unstable();
    extensions
}

/// Refuses a hello without credit, if the listener requires it.
pub(crate) fn judge_hello(topology: &Topology, hello: &Admission<'_>) -> Result<(), RejectReason> {
    if topology.policy.requires_credit && Terms::announced(hello.extensions()).is_none() {
        return Err(RejectReason::CapabilityMismatch);
    }
    Ok(())
}

/// Turns on credit, and the extensions that require it, if both this engine and the peer's greeting offer them.
///
/// Each extension is agreed on its own. A dialler has made its offer before it sees the acceptor's, so it cannot
/// fall back to the base protocol if the acceptor offers credit without the others.
pub(crate) fn agree(core: &mut Core, index: ConnectionIx, greeting: &Admission<'_>) {
    let terms = if core.config.flow_control { Terms::announced(greeting.extensions()) } else { None };
    let Some(connection) = core.table.get_mut(index) else { return };
    core.rotation.set_credit(connection.account, terms.is_some());
    let Some(terms) = terms else { return };
    let Topology { end, policy, .. } = core.topologies.get(connection.topology);
    let carries_replies = connection.lane == Lane::Completion || matches!(end, TopologyEnd::Server { .. });
    connection.queue.use_credit(terms, core.config.queue_frames_max);
    if carries_replies {
        connection.queue.widen_for_replies();
    }
    if let Some(bytes_max) = policy.queue_bound() {
        connection.queue.bound(bytes_max);
    }
    let peer_offers = |wanted| greeting.extensions().any(|(id, content)| id == wanted && content.is_empty());
    connection.calls.is_extended = peer_offers(CALLS_EXTENSION);
    connection.calls.has_streams = connection.calls.is_extended && peer_offers(STREAMS_EXTENSION);
    connection.calls.has_short_records = peer_offers(SHORT_RECORDS_EXTENSION);
    connection.is_watched_lane = connection.lane == Lane::Completion && peer_offers(WATCHED_LANE_EXTENSION);
    if core.config.strict_budget {
        connection.queue.limit_frames(STRICT_FRAMES);
    } else if connection.lane == Lane::Completion && peer_offers(SMALL_FRAMES_EXTENSION) {
        connection.queue.limit_frames(SMALL_FRAMES);
    }
    connection.window.has_reclaim = peer_offers(RECLAIM_EXTENSION);
    connection.window.ceiling = core.config.window_ceiling(policy.window_bytes_max, connection.is_ipc);

    // A dialler that was paused has granted nothing in its hello. If the pause has ended since, that has cleared
    // `owed_credit` without a grant, because credit was not agreed yet. Without this grant, the peer could never send.
    if connection.intent().is_some() && connection.window.promised() == 0 && !connection.listed.owed_credit {
        grant_soon(&mut core.sending, connection);
    }
}

/// Charges a frame whose records have this cost. The frame's own charge pays for reading it, so that part is refunded
/// at once.
#[inline]
pub(crate) fn charge(
    sending: &mut Sending,
    budget: &mut Budget,
    connection: &mut Connection,
    cost: u64,
) -> Result<(), Overrun> {
    connection.window.receive(cost + FRAME_CHARGE, budget)?;
    refund(sending, connection, FRAME_CHARGE);
    Ok(())
}

/// Returns the credit of a record that is handled or discarded.
#[inline]
pub(crate) fn refund(sending: &mut Sending, connection: &mut Connection, cost: u64) {
    if connection.window.consume(cost) {
        grant_soon(sending, connection);
    }
}

/// Queues a grant for the next flush, if the connection has credit. Its numbers are computed when it is sent.
#[cold]
pub(crate) fn grant_soon(sending: &mut Sending, connection: &mut Connection) {
    if connection.has_credit() {
        connection.queue.controls.insert(Control::Grant);
        egress::flush_soon(sending, connection);
    }
}

/// Passes a measured round trip to the window of a connection, and in a mesh to that of the other lane too.
pub(crate) fn note_round_trip(core: &mut Core, index: ConnectionIx, trip: Duration) {
    for lane in core.table.pair(index) {
        if let Some(connection) = core.table.get_mut(lane) {
            connection.window.note_round_trip(trip);
        }
    }
}

/// Takes back the credit that a peer has released, and answers with a grant. Returns false for a protocol error.
pub(crate) fn take_back(core: &mut Core, index: ConnectionIx, cost: u64) -> bool {
    let Some(connection) = core.table.get_mut(index) else { return true };
    grant_soon(&mut core.sending, connection);
    connection.window.take_back(cost, core.watch.moment().now, &mut core.receiving.budget)
}

/// Applies the credit and the confirmations in a peer's grant. Returns false for a protocol error.
pub(crate) fn apply(core: &mut Core, index: ConnectionIx, grant: &Grant) -> bool {
    let Some(connection) = core.table.get_mut(index) else { return true };
    if connection.queue.has_payload() {
        egress::flush_soon(&mut core.sending, connection);
    }
    core.topologies.get_mut(connection.topology).note_relief(index);
    connection.queue.apply(grant) && connection.ledger.apply(grant)
}

/// Frees the window and the buffers of an ended connection. A fenced connection stays in the table until its peer
/// closes, and must not keep them that long.
pub(crate) fn release(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get_mut(index) else { return };
    connection.window.release(&mut core.receiving.budget);
    if let Some(bytes) = connection.assembly.take().map(|assembly| assembly.into_bytes(core.io.pool())) {
        core.io.pool().give_back(bytes);
    }
    connection.calls = CallState::default();
    connection.control = PendingControl::default();
    connection.sent.note_blocked(false, || core.watch.moment().now);
    connection.listed.owed_credit = false;
    core.rotation.set_credit(connection.account, false);
}
