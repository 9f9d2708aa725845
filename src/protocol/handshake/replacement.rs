//! Replacement of a connection by a newer one of the same peer (contract §5).
//!
//! A hello can name an RID (node id) that already has a connection. Either the peer has restarted and the old
//! connection is half-open, or a second process uses the same RID. Always refusing would delay the restarted peer, and
//! always admitting would let two processes evict each other for ever. So the engine *holds* the hello without an
//! answer, and probes the old connection at once, much like TCP's challenge ACK:
//!
//! * If the old connection answers, it stays, and the hello is refused as a duplicate.
//! * If the old connection ends, by a reset or a verdict, the sweep admits the hello. If we had dialled that
//!   connection, the hello also waits until its sockets are physically closed, at most for `CLOSE_TIMEOUT`.
//!
//! So an RID has at most one admitted connection, and no record of the old one follows a record of the new one. Each
//! connection holds at most one hello, which is the newest.
//!
//! Two mesh nodes can also dial each other. Then the node with the larger RID ends its own dial and admits the other
//! node's hello, unless its own pair is already complete.

use std::time::Duration;

use crate::flow::Control;
use crate::name::Rid;
use crate::protocol::lifecycle;
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::ending::End;
use crate::state::connection::phase::Phase;
use crate::state::dial::intents::{CLOSE_TIMEOUT, Intent, IntentPhase};
use crate::state::ids::{ConnectionIx, IntentIx, TopologyIx};
use crate::state::peer::ConnectionId;
use crate::state::table::Table;
use crate::state::topology::Topologies;
use crate::wire::{Admission, KeptAdmission, RejectReason, RevisionOrder};

/// The least clock time between two unanswered extra probes, which are those outside the regular interval of 5 s. With
/// less, a flood of hellos could fill the queue to a slow peer with probes. With more, a held hello would more often
/// have to wait for a regular probe.
const EXTRA_PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the existing connection of the RID that a hello names, if there is one. The hello has to wait for
/// the end of that connection. An error is the reason to refuse the hello.
pub(crate) fn existing_connection(
    table: &Table,
    topology: TopologyIx,
    hello: &Admission<'_>,
) -> Result<Option<ConnectionIx>, RejectReason> {
    let rid = Rid::new(hello.rid()).map_err(|_| RejectReason::InvalidDescriptor)?;
    let Some(existing) = table.by_rid(topology, &rid) else { return Ok(None) };
    judge_successor(table, existing, hello)?;
    Ok(Some(existing))
}

/// Checks that a hello may replace the existing connection of its RID.
fn judge_successor(table: &Table, existing: ConnectionIx, hello: &Admission<'_>) -> Result<(), RejectReason> {
    let existing = table.get(existing).and_then(|existing| existing.admission.as_ref());
    let Some(earlier) = existing.map(KeptAdmission::read) else { return Ok(()) };
    if earlier.security() != hello.security() {
        return Err(RejectReason::SecurityIdentityMismatch);
    }
    // Revisions can be compared only within one run of the peer.
    if earlier.generation() == hello.generation() {
        match hello.revision_order(&earlier) {
            RevisionOrder::Older => return Err(RejectReason::DescriptorRevisionStale),
            RevisionOrder::Conflicting => return Err(RejectReason::InvalidDescriptor),
            RevisionOrder::Same | RevisionOrder::Newer => {}
        }
    }
    Ok(())
}

/// Admits a valid hello, or holds it until the `existing` connection of the same peer, or its last sockets, are gone.
pub(crate) fn accept_hello(core: &mut Core, index: ConnectionIx, existing: Option<ConnectionIx>) {
    if let Some(existing) = existing {
        return wait_for_end(core, index, existing);
    }
    if let Some((topology, rid)) = mesh_identity(&core.table, &core.topologies, index) {
        // Only the node with the larger RID gives up its own dials. If both did, no connection would be left.
        if core.topologies.get(topology).is_above(rid.as_bytes()) {
            end_dials(core, index);
        }
        if let Some(intent) = closing_intent(core, topology, &rid)
            && let Some(held) = hold_hello(core, index)
        {
            return wait_for_close(core, intent, held);
        }
    }
    lifecycle::send_control(core, index, Control::Greeting);
}

/// Admits a held hello. The connection or the sockets that it waited for have ended. If another connection now
/// has the RID, the hello waits again.
pub(crate) fn accept_waiting_hello(core: &mut Core, held: Option<ConnectionId>) {
    let held =
        held.and_then(|held| core.table.find(held)).filter(|held| held.phase() == Phase::AwaitingReplacement);
    let Some(Connection { id, topology, peer: Some(peer), .. }) = held else { return };
    let index = id.index();
    let existing = core.table.by_rid(*topology, peer.rid());
    // The host may have begun to drain while the hello was held.
    if core.state_in(*topology).admits() {
        accept_hello(core, index, existing);
    } else {
        lifecycle::refuse_and_watch(core, index, RejectReason::RuntimeNotServing);
    }
}

/// Returns an intent whose earlier dial to `rid` has sockets that are still closing, unless that has taken too long.
/// The intent may belong to an earlier registration of the same mesh.
fn closing_intent(core: &Core, topology: TopologyIx, rid: &Rid) -> Option<IntentIx> {
    let now = core.watch.moment().now;
    let is_closing = |entry: &Intent| {
        core.topologies.share_name(entry.topology, topology)
            && entry.expected.rid.as_ref() == Some(rid)
            && matches!(entry.phase, IntentPhase::Waiting { .. } | IntentPhase::Retired)
            && entry.may_hold_hello(now)
            && entry.closed_sockets > 0
    };
    core.table.intents().find(|(_, entry)| is_closing(entry)).map(|(intent, _)| intent)
}

/// Holds the hello of a connection, and makes sure that the engine learns if its transport ends meanwhile.
fn hold_hello(core: &mut Core, index: ConnectionIx) -> Option<ConnectionId> {
    let newer = core.table.get_mut(index)?;
    lifecycle::await_replacement(newer);
    let id = newer.id;
    if let Some(gone) = core.table.routes_of(index).and_then(|routes| routes.bind_if_free(index)) {
        lifecycle::transport_lost(core, gone);
    }
    Some(id)
}

/// Holds a hello until the existing connection of the same RID has ended, and probes that connection at once.
/// If another hello was already held, the engine refuses that one.
fn wait_for_end(core: &mut Core, index: ConnectionIx, existing: ConnectionIx) {
    let Some(id) = hold_hello(core, index) else { return };
    let Some(connection) = core.table.get_mut(existing) else { return };
    let displaced = connection.waiting_hello.replace(id);
    refuse_held(core, displaced);
    probe_again(core, existing);
}

/// Sends a connection an extra probe at once, because another connection claims the same RID. Anyone can
/// claim a RID again and again. So until the connection answers, this happens at most once in
/// [`EXTRA_PROBE_INTERVAL`].
pub(crate) fn probe_again(core: &mut Core, index: ConnectionIx) {
    let now = core.watch.moment().now;
    let Some(connection) = core.table.get_mut(index) else { return };
    if connection.probed_again.is_some_and(|last| now < last.plus(EXTRA_PROBE_INTERVAL)) {
        return;
    }
    connection.probed_again = Some(now);
    if let Some(id) = connection.check.and_then(|key| core.liveness.probe_now(key)) {
        lifecycle::send_extra_probe(core, index, id);
    }
}

/// Holds a hello until the sockets of an intent to the same peer are physically closed. If another hello was
/// already held, the engine refuses that one.
pub(crate) fn wait_for_close(core: &mut Core, intent: IntentIx, held: ConnectionId) {
    let displaced = core.table.intent_mut(intent).waiting_hello.replace(held);
    refuse_held(core, displaced);
    // The last event of those sockets may never come. So the wait has a limit.
    core.timers.retry(core.watch.moment().now.plus(CLOSE_TIMEOUT), intent);
}

/// Refuses the hello that waits for the end of this connection, if there is one.
pub(crate) fn refuse_waiting(core: &mut Core, index: ConnectionIx) {
    let held = core.table.get_mut(index).and_then(|connection| connection.waiting_hello.take());
    refuse_held(core, held);
}

/// Returns whether a held hello shows that this connection is dead. This stands in for the probe while the connection
/// is not ready, and so cannot be probed.
pub(crate) fn is_superseded(table: &Table, index: ConnectionIx) -> bool {
    let Some(connection) = table.get(index) else { return false };
    let Some(held) = connection.waiting_hello.and_then(|held| table.find(held)) else { return false };
    let generation = |connection: &Connection| connection.peer.as_ref().map(|peer| peer.generation());
    let is_another_run = generation(held) != generation(connection);
    // A second hello of the same run proves nothing by itself: the peer may have dialled two addresses of this host.
    // But a peer that serves would have sent its first probe here.
    let is_probe_missing = connection.waits_for_peer() && held.peer_state.takes_work();
    held.phase() == Phase::AwaitingReplacement && (is_another_run || is_probe_missing)
}

/// Refuses a held hello, because the older connection has answered or a newer hello has arrived.
pub(crate) fn refuse_held(core: &mut Core, held: Option<ConnectionId>) {
    let Some(held) = held.and_then(|held| core.table.find(held)) else { return };
    if held.phase() == Phase::AwaitingReplacement {
        let index = held.id.index();
        lifecycle::refuse(core, index, RejectReason::DuplicateConnection);
    }
}

/// Ends every other unfinished dial to the peer of this connection.
pub(crate) fn end_dials(core: &mut Core, index: ConnectionIx) {
    let Some((topology, rid)) = mesh_identity(&core.table, &core.topologies, index) else { return };
    let rival = |entry: &Intent| {
        let IntentPhase::Connected { connection } = entry.phase else { return None };
        let dial = core.table.get(connection).filter(|dial| dial.id.index() != index)?;
        let is_under_way =
            matches!(dial.phase(), Phase::Dialling | Phase::HelloSent | Phase::AwaitingCompletion);
        let leads_to = dial.peer.as_ref().map(|peer| peer.rid()).or(entry.expected.rid.as_ref());
        (entry.topology == topology && is_under_way && leads_to == Some(&rid)).then_some(connection)
    };
    let rivals: Vec<ConnectionIx> = core.table.intents().filter_map(|(_, entry)| rival(entry)).collect();
    for rival in rivals {
        lifecycle::end(core, rival, End::Unadmitted);
    }
}

/// Returns the mesh and the RID of a connection. Returns `None` outside a mesh, and while the peer is
/// unknown.
pub(crate) fn mesh_identity(
    table: &Table,
    topologies: &Topologies,
    index: ConnectionIx,
) -> Option<(TopologyIx, Rid)> {
    let connection = table.get(index)?;
    let peer = connection.peer.as_ref()?;
    topologies.get(connection.topology).is_mesh().then(|| (connection.topology, peer.rid().clone()))
}
