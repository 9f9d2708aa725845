//! Replacement of a connection by a newer one of the same peer (contract §5).
//!
//! A hello can arrive while an older connection of the same RID still stands. The engine then holds the hello
//! and probes the older connection at once. If the older connection answers with an ACK, the engine refuses
//! the hello. If the older connection ends, the engine admits the hello.
//!
//! Two mesh nodes can also dial each other. Then the node with the larger RID ends its own dial and admits
//! the other node's hello, unless its own pair is already complete.

use std::time::Duration;

use crate::flow::Control;
use crate::name::Rid;
use crate::protocol::lifecycle;
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::ending::End;
use crate::state::connection::phase::Phase;
use crate::state::dial::intents::CLOSE_TIMEOUT;
use crate::state::dial::intents::{Intent, IntentPhase};
use crate::state::ids::{ConnectionIx, IntentIx, TopologyIx};
use crate::state::peer::ConnectionId;
use crate::state::table::Table;
use crate::state::topology::Topologies;
use crate::wire::{Admission, KeptAdmission, RejectReason, RevisionOrder};

/// The least clock time between two unanswered extra probes. An extra probe is one outside the regular
/// interval of 5 s.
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
    if earlier.generation() == hello.generation() {
        match hello.revision_order(&earlier) {
            RevisionOrder::Older => return Err(RejectReason::DescriptorRevisionStale),
            RevisionOrder::Conflicting => return Err(RejectReason::InvalidDescriptor),
            RevisionOrder::Same | RevisionOrder::Newer => {}
        }
    }
    Ok(())
}

/// Admits a valid hello, or holds it until the existing connection of the same peer has ended.
pub(crate) fn accept_hello(core: &mut Core, index: ConnectionIx, existing: Option<ConnectionIx>) {
    match existing {
        Some(existing) => wait_for_end(core, index, existing),
        None if end_competing_dials(core, index) => lifecycle::send_control(core, index, Control::Greeting),
        None => {}
    }
}

/// Admits a held hello. The connection or the sockets that it waited for have ended. If another connection now
/// has the RID, the hello waits again.
pub(crate) fn accept_waiting_hello(core: &mut Core, held: Option<ConnectionId>) {
    let held =
        held.and_then(|held| core.table.find(held)).filter(|held| held.phase() == Phase::AwaitingReplacement);
    let Some(Connection { id, topology, peer: Some(peer), .. }) = held else { return };
    let (index, existing) = (id.index(), core.table.by_rid(*topology, peer.rid()));
    if core.state_in(*topology).admits() {
        accept_hello(core, index, existing);
    } else {
        lifecycle::refuse_and_watch(core, index, RejectReason::RuntimeNotServing);
    }
}

/// Clears the way for a hello: ends our own dials to the same peer if our RID is the larger one. Returns
/// whether the hello can be admitted now. Otherwise the hello is held.
fn end_competing_dials(core: &mut Core, index: ConnectionIx) -> bool {
    let Some((topology, rid)) = mesh_identity(&core.table, &core.topologies, index) else { return true };
    if core.topologies.get(topology).is_above(rid.as_bytes()) {
        end_dials(core, index);
    }
    // Sockets of an earlier dial to the same peer may still be closing. The hello waits for them, but only for
    // a limited time.
    let now = core.watch.moment().now;
    let is_closing = |intent: IntentIx, entry: &Intent| {
        core.topologies.share_name(entry.topology, topology)
            && entry.expected.rid.as_ref() == Some(&rid)
            && matches!(entry.phase, IntentPhase::Waiting { .. } | IntentPhase::Retired)
            && entry.may_hold_hello(now)
            && core.table.intent(intent).closed_sockets > 0
    };
    let closing = core.table.intents().find(|(intent, entry)| is_closing(*intent, entry));
    let Some((intent, _)) = closing else { return true };
    let Some(id) = hold_hello(core, index) else { return true };
    wait_for_close(core, intent, id);
    false
}

/// Holds a hello. Its connection still ends if its transport does.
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

/// Returns whether a held hello shows that this connection is dead. It does if it comes from another run of
/// the peer. It also does if it says that the peer serves, while this connection still waits for the peer's
/// first probe. A peer that still prepares may have dialled two addresses of this host.
pub(crate) fn is_superseded(table: &Table, index: ConnectionIx) -> bool {
    let Some(connection) = table.get(index) else { return false };
    let held = connection.waiting_hello.and_then(|held| table.find(held));
    let generation = |connection: &Connection| connection.peer.as_ref().map(|peer| peer.generation());
    held.is_some_and(|held| {
        held.phase() == Phase::AwaitingReplacement
            && (generation(held) != generation(connection)
                || connection.waits_for_peer() && held.peer_state.takes_work())
    })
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
