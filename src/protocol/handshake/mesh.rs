//! The RouteMesh handshake: which nodes are admitted, and when their pair is ready (contract §3, §5, WIRE.md
//! "Opening").
//!
//! Two nodes are joined by a *pair* of connections: the application lane for calls, and the completion lane for
//! replies. The dialler opens one after the other:
//!
//! 1. Its hello on the application lane carries a random pair number ([`judge_hello`]).
//! 2. The admit repeats that number, and names the endpoint of the completion lane ([`admitted`]).
//! 3. Its hello on the completion lane shows the same number, which links the lanes ([`completion_hello`]).
//! 4. The second admit completes the pair ([`completion_admit`]), and the dialler's first probe tells the acceptor so.
//!
//! The host sees at most one pair for each RID (node id), and gets `Lost` for one before `Admitted` for the next.
//!
//! If two nodes dial each other (a simultaneous open), both must keep the same pair. So only the node with the larger
//! RID decides. If it receives the other's hello before its own pair is complete, it ends its own dial and admits the
//! hello; see `replacement`. Otherwise it keeps the pair that it dialled. The node with the smaller RID keeps its dial
//! and waits for that decision.

use super::{authentication, dialling, replacement};
use crate::config::SERVES_MAX;
use crate::endpoint::Endpoint;
use crate::flow::Control;
use crate::name::{ChannelName, Rid};
use crate::protocol::closing::last_call;
use crate::protocol::lifecycle;
use crate::protocol::transfer::credit;
use crate::state::Core;
use crate::state::connection::ending::{End, Ending, Sweep};
use crate::state::connection::phase::Phase;
use crate::state::connection::{Connection, Notice, Side};
use crate::state::dial::descriptor::{NodeDescriptor, Serves};
use crate::state::dial::intents::{Intent, IntentPhase};
use crate::state::ids::ConnectionIx;
use crate::state::peer::{Failure, LostReason};
use crate::state::table::Table;
use crate::state::topology::{Topologies, Topology};
use crate::wire::{
    Admission, AdmissionBody, AdmissionChange, HostState, Lane, RejectReason, Sender, TopologyKind,
    UpdateFault,
};

/// Checks the hello of an application lane. If the peer already has a connection, returns that connection.
/// The hello has to wait until that connection has ended.
pub(crate) fn judge_hello(
    core: &Core,
    index: ConnectionIx,
    hello: &Admission<'_>,
) -> Result<Option<ConnectionIx>, RejectReason> {
    let Some(connection) = core.table.get(index) else { return Err(RejectReason::NotAdmitted) };
    let topology = core.topologies.get(connection.topology);
    judge_node(core, connection, hello, Lane::Application, Sender::Dialler)?;
    if !core.state_in(connection.topology).admits() {
        return Err(RejectReason::RuntimeNotServing);
    }
    if needs_no_connection(topology, hello) {
        return Err(RejectReason::NotRequired);
    }
    replacement::existing_connection(&core.table, connection.topology, hello)
}

/// Checks that an admission comes from another node of this mesh, and that the node's key and descriptor
/// allow it. A descriptor applies to every connection of its node, whichever side dialled (contract §5).
fn judge_node(
    core: &Core,
    connection: &Connection,
    admission: &Admission<'_>,
    lane: Lane,
    sender: Sender,
) -> Result<(), RejectReason> {
    let own = core.topologies.get(connection.topology);
    let is_of_this_mesh = admission.name().as_bytes() == own.name.as_str().as_bytes();
    if !is_of_this_mesh || !admission.fits(TopologyKind::RouteMesh, lane, sender) {
        return Err(RejectReason::TopologyMismatch);
    }
    if own.is_own(admission.rid()) {
        return Err(RejectReason::IdentityMismatch);
    }
    if admission.state() == HostState::Stopped {
        return Err(RejectReason::RuntimeNotServing);
    }
    // The work that a peer causes in a turn grows with the number of its channels, so that number is limited.
    if admission.channels().nth(SERVES_MAX).is_some() {
        return Err(RejectReason::ResourceLimit);
    }
    authentication::judge_key(&core.topologies, connection, admission)?;
    authentication::judge_certificate(core, connection, admission.rid())?;
    if sender == Sender::Dialler {
        credit::judge_hello(own, admission)?;
    }
    judge_described(&core.topologies, connection, admission)?;
    judge_dialled_rid(&core.table, &core.topologies, connection, admission)
}

/// Checks a peer's key against the endpoints that the host has named for the peer's RID. If there are such
/// endpoints, one of them must have this key. If the peer's descriptor has a key, that key decides instead.
pub(crate) fn judge_dialled_rid(
    table: &Table,
    topologies: &Topologies,
    connection: &Connection,
    admission: &Admission<'_>,
) -> Result<(), RejectReason> {
    let has_keys = topologies.get(connection.topology).keys.is_some();
    let descriptor = descriptor(topologies, connection, admission);
    if !has_keys || descriptor.and_then(|descriptor| descriptor.endpoint.as_ref()?.key()).is_some() {
        return Ok(());
    }
    let is_named = |intent: &Intent| {
        let rid = intent.expected.rid.as_ref();
        intent.topology == connection.topology
            && intent.phase != IntentPhase::Retired
            && rid.is_some_and(|rid| rid.as_bytes() == admission.rid())
    };
    let mut named = table.intents().filter(|(_, intent)| is_named(intent)).peekable();
    let has_key = |intent: &Intent| intent.endpoint.key() == connection.key.as_ref();
    if named.peek().is_none() || named.any(|(_, intent)| has_key(intent)) {
        Ok(())
    } else {
        Err(RejectReason::IdentityMismatch)
    }
}

/// Returns the service registry's entry for the node that has sent an admission.
fn descriptor<'c>(
    topologies: &'c Topologies,
    connection: &Connection,
    admission: &Admission<'_>,
) -> Option<&'c NodeDescriptor> {
    topologies.node(connection.topology)?.members.descriptor(admission.rid())
}

/// Checks an admission against the descriptor of its node, if there is one.
pub(crate) fn judge_described(
    topologies: &Topologies,
    connection: &Connection,
    admission: &Admission<'_>,
) -> Result<(), RejectReason> {
    let Some(descriptor) = descriptor(topologies, connection, admission) else { return Ok(()) };
    let key = descriptor.endpoint.as_ref().and_then(Endpoint::key);
    let has_key = key.is_none_or(|key| connection.key == Some(*key));
    if !has_key || descriptor.security.as_str() != admission.security() {
        return Err(RejectReason::SecurityIdentityMismatch);
    }
    if descriptor.generation != admission.generation() {
        return Err(RejectReason::LifecycleGenerationStale);
    }
    Ok(())
}

/// Returns whether both nodes have the role `ObjectRole::Client` and serve no channel. Such nodes need no
/// connection (contract §1).
fn needs_no_connection(topology: &Topology, peer: &Admission<'_>) -> bool {
    peer.is_bare_client() && topology.body.as_ref().is_some_and(AdmissionBody::is_bare_client)
}

/// Handles the hello of a completion lane. The same node must have opened an application lane with the same
/// pair number.
pub(crate) fn completion_hello(core: &mut Core, index: ConnectionIx, hello: &Admission<'_>) {
    match judge_completion(core, index, hello) {
        Ok(application) => {
            if let Some(connection) = core.table.get_mut(index) {
                connection.pair = hello.pair();
                connection.set_peer_limit(hello.max_message());
            }
            credit::agree(core, index, hello);
            core.table.link_pair(application, index);
            remember_newer(core, application, hello);
            lifecycle::send_control(core, index, Control::Greeting);
        }
        Err(reason) => lifecycle::refuse_and_watch(core, index, reason),
    }
}

/// Checks the hello of a completion lane, and returns the application lane that it completes.
fn judge_completion(
    core: &Core,
    index: ConnectionIx,
    hello: &Admission<'_>,
) -> Result<ConnectionIx, RejectReason> {
    let Some(connection) = core.table.get(index) else { return Err(RejectReason::NotAdmitted) };
    judge_node(core, connection, hello, Lane::Completion, Sender::Dialler)?;
    let rid = Rid::new(hello.rid()).map_err(|_| RejectReason::InvalidDescriptor)?;
    let application = core.table.by_rid(connection.topology, &rid).ok_or(RejectReason::NotAdmitted)?;
    let Some(first) = core.table.get(application) else { return Err(RejectReason::NotAdmitted) };
    // An RID is no secret. The pair number and the key keep another node from attaching here and getting the replies.
    if !first.is_accepted() || first.pair != hello.pair() || first.key != connection.key {
        return Err(RejectReason::NotAdmitted);
    }
    if first.partner.is_some() || first.phase() != Phase::AwaitingCompletion {
        return Err(RejectReason::DuplicateConnection);
    }
    judge_same_peer(first, hello)?;
    Ok(application)
}

/// Checks that the admission of a completion lane equals the admission of its application lane, or is a newer
/// revision of it.
fn judge_same_peer(application: &Connection, admission: &Admission<'_>) -> Result<(), RejectReason> {
    let first = application.admission.as_ref().ok_or(RejectReason::NotAdmitted)?;
    match admission.updates(&first.read()) {
        Ok(_) => Ok(()),
        Err(UpdateFault::Identity { what: "security" }) => Err(RejectReason::SecurityIdentityMismatch),
        Err(UpdateFault::Identity { what: "generation" }) => Err(RejectReason::LifecycleGenerationStale),
        Err(UpdateFault::Identity { what: "rid" }) => Err(RejectReason::IdentityMismatch),
        Err(UpdateFault::Older { .. }) => Err(RejectReason::DescriptorRevisionStale),
        Err(UpdateFault::Identity { .. } | UpdateFault::Conflicting { .. }) => {
            Err(RejectReason::InvalidDescriptor)
        }
    }
}

/// Stores the admission of a completion lane if the peer has changed its state or weights since the first greeting.
fn remember_newer(core: &mut Core, application: ConnectionIx, admission: &Admission<'_>) {
    let Some(connection) = core.table.get_mut(application) else { return };
    let change = connection.admission.as_ref().map(|first| admission.updates(&first.read()));
    if let Some(Ok(AdmissionChange::Newer)) = change {
        lifecycle::remember(connection, admission);
        // The peer has begun to drain between the two greetings, and waits for our last call. Answer now, because its
        // update will have the same revision, and be ignored as a repetition.
        if admission.state().is_leaving() {
            last_call::answer(core, application, Notice::Update { revision: admission.revision().get() });
        }
    }
}

/// Handles the admit of an application lane that we dialled. The completion lane comes next, unless another
/// connection to the same peer stays.
pub(crate) fn admitted(core: &mut Core, index: ConnectionIx, admit: &Admission<'_>) {
    if let Err(reason) = judge_admit(core, index, admit) {
        return lifecycle::end(core, index, End::Failed(Failure::Unexpected(reason)));
    }
    lifecycle::identify(core, index, admit);
    let Some((topology, rid)) = replacement::mesh_identity(&core.table, &core.topologies, index) else {
        return;
    };
    if let Some(other) = core.table.by_rid(topology, &rid) {
        let is_smaller = !core.topologies.get(topology).is_above(rid.as_bytes());
        match core.table.get(other).map(Connection::phase) {
            // The peer has the larger RID, and its admit chose this connection.
            Some(Phase::AwaitingCompletion | Phase::Admitted { .. }) if is_smaller => replace(core, other),
            Some(
                Phase::AwaitingCompletion
                | Phase::Admitted { .. }
                | Phase::Ready
                | Phase::Ending(Ending::Confirming(_)),
            ) => {
                // The other connection stays. This admit suggests that it may be dead, so probe it now.
                replacement::probe_again(core, other);
                return dialling::cover(core, index, other);
            }
            // The other connection has ended. `dialling` delays our completion lane until the host knows that.
            _ => {}
        }
    }
    let Some(connection) = core.table.get_mut(index) else { return };
    lifecycle::await_completion(connection);
    if let Some(intent) = connection.intent() {
        core.timers.complete(intent);
    }
}

/// Ends a connection because another one of the same peer replaces it, and notifies the peer.
fn replace(core: &mut Core, index: ConnectionIx) {
    lifecycle::reject(core, index, RejectReason::DuplicateConnection);
    lifecycle::end_locally(core, index, LostReason::Replaced);
}

/// Checks that the node that admitted us is the one that the intent expects.
fn judge_admit(core: &Core, index: ConnectionIx, admit: &Admission<'_>) -> Result<(), RejectReason> {
    let Some(connection) = core.table.get(index) else { return Err(RejectReason::NotAdmitted) };
    let Side::Dialled { intent } = connection.side else { return Err(RejectReason::TopologyMismatch) };
    let topology = connection.topology;
    judge_node(core, connection, admit, Lane::Application, Sender::Acceptor)?;
    if needs_no_connection(core.topologies.get(topology), admit) {
        return Err(RejectReason::NotRequired);
    }
    let entry = core.table.intent(intent);
    entry.expected.judge(admit)?;
    // If the registry lists a node at this endpoint, no other node may answer there.
    let described_there = core.topologies.node(topology).and_then(|mesh| {
        mesh.members.descriptors().find(|each| each.endpoint.as_ref() == Some(&entry.endpoint))
    });
    if described_there.is_some_and(|descriptor| descriptor.rid.as_bytes() != admit.rid()) {
        return Err(RejectReason::IdentityMismatch);
    }
    // A second connection of an RID must not change its security identity.
    let rid = Rid::new(admit.rid()).map_err(|_| RejectReason::InvalidDescriptor)?;
    let another = core.table.by_rid(topology, &rid).and_then(|another| core.table.get(another));
    let before = another.and_then(|another| another.admission.as_ref());
    if before.is_some_and(|before| before.read().security() != admit.security()) {
        return Err(RejectReason::SecurityIdentityMismatch);
    }
    // The admit must repeat the pair number that we drew. It must also name a completion endpoint, because a
    // pair needs one.
    if admit.pair() != connection.pair || admit.completion().is_none() {
        return Err(RejectReason::InvalidDescriptor);
    }
    Ok(())
}

/// Handles the admit of a completion lane that we dialled. The pair is now complete.
pub(crate) fn completion_admit(core: &mut Core, index: ConnectionIx, admit: &Admission<'_>) {
    let application = core.table.application_lane_of(index);
    let Some((first, second)) = core.table.get(application).zip(core.table.get(index)) else { return };
    // The completion lane has had a TLS handshake of its own, so its certificate needs a check, too.
    let judged = judge_node(core, first, admit, Lane::Completion, Sender::Acceptor)
        .and_then(|()| authentication::judge_certificate(core, second, admit.rid()))
        .and_then(|()| judge_same_peer(first, admit));
    if let Err(reason) = judged {
        return lifecycle::end(core, index, End::Failed(Failure::Unexpected(reason)));
    }
    let topology = first.topology;
    let rid = first.peer.as_ref().map(|peer| peer.rid().clone());
    remember_newer(core, application, admit);
    credit::agree(core, index, admit);
    if let Some(connection) = core.table.get_mut(index) {
        connection.set_peer_limit(admit.max_message());
        lifecycle::admit_completion(connection);
    }
    // The peer may have kept both of two mutual dials. If the host knows the other connection, end this one,
    // because the host must get `Lost` for a connection before `Admitted` for the next one.
    if let Some(other) = rid.and_then(|rid| core.table.by_rid(topology, &rid)) {
        match core.table.get(other).map(Connection::phase) {
            Some(Phase::AwaitingCompletion) => replace(core, other),
            Some(Phase::Ending(Ending::AwaitingSweep(Sweep {
                end: End::Unadmitted | End::Failed(_),
                ..
            })))
            | None => {}
            Some(_) => return dialling::cover(core, application, other),
        }
    }
    if lifecycle::opened(core, application) {
        became_ready(core, application);
    }
    // An update may have waited for this lane to be admitted.
    lifecycle::flush(core, index);
}

/// Makes the peer of a ready pair a target of calls, and ends other dials to the same peer.
pub(crate) fn became_ready(core: &mut Core, index: ConnectionIx) {
    let Some((topology, rid)) = replacement::mesh_identity(&core.table, &core.topologies, index) else {
        return;
    };
    let Some(connection) = core.table.get(index) else { return };
    let intent = connection.intent();
    let serves = connection.admission.as_ref().map(|admission| serves(&admission.read()));
    if let (Some(mesh), Some(serves)) = (core.topologies.node_mut(topology), serves) {
        mesh.members.arrived(&rid, index, intent, serves);
    }
    replacement::end_dials(core, index);
}

/// Removes an ended connection as the way to its peer. Some intents needed no connection of their own,
/// because this connection led to the same peer. The engine now schedules a dial for each of them.
pub(crate) fn departed(core: &mut Core, index: ConnectionIx) {
    let Some((topology, rid)) = replacement::mesh_identity(&core.table, &core.topologies, index) else {
        return;
    };
    let is_covered = |entry: &Intent| entry.phase == (IntentPhase::Covered { connection: index });
    let covered = core.table.intents().find(|(_, entry)| is_covered(entry)).map(|(intent, _)| intent);
    if let Some(mesh) = core.topologies.node_mut(topology) {
        mesh.members.departed(&rid, index, covered);
    }
    dialling::forget_refusals(core, index);
    dialling::uncover(core, index);
    // A new pair to the same node has put off its completion lane until this end.
    if let Some(intent) = core.table.get(index).and_then(|ended| ended.remains().awaited_by) {
        core.timers.complete(intent);
    }
}

/// Applies the weights that a peer gives to its channels.
pub(crate) fn apply_weights(core: &mut Core, index: ConnectionIx, admission: &Admission<'_>) {
    let Some((topology, rid)) = replacement::mesh_identity(&core.table, &core.topologies, index) else {
        return;
    };
    // Before the pair is ready, `became_ready` will take the weights from the stored admission.
    if !core.table.get(index).is_some_and(Connection::is_live) {
        return;
    }
    if let Some(mesh) = core.topologies.node_mut(topology) {
        mesh.members.reweighed(&rid, serves(admission));
    }
}

/// Returns the channels of a node and their weights, from its admission.
fn serves(admission: &Admission<'_>) -> Serves {
    admission
        .channels()
        .filter_map(|(name, weight)| Some((ChannelName::new(name.as_str()).ok()?, weight)))
        .collect()
}
