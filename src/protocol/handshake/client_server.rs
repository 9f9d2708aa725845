//! The ClientServer handshake: which clients a server admits, and which server a client accepts (contract §3, WIRE.md).
//!
//! The client dials and sends a hello, and the server answers with an admit or a reject. The client validates the
//! admit, too, because another process may have taken over the endpoint. The first check that fails gives the reason
//! that peers and hosts see, so the order of the checks is observable.

use super::{authentication, replacement};
use crate::protocol::lifecycle;
use crate::protocol::transfer::credit;
use crate::state::Core;
use crate::state::connection::Side;
use crate::state::connection::ending::End;
use crate::state::ids::ConnectionIx;
use crate::state::peer::Failure;
use crate::state::topology::selector::{WEIGHT_DEFAULT, rid_hash};
use crate::wire::{Admission, HostState, Lane, RejectReason, Sender, TopologyKind};

/// Checks the hello of a client. If the peer already has a connection, returns that connection. The hello
/// must wait until that connection has ended.
pub(crate) fn judge_hello(
    core: &Core,
    index: ConnectionIx,
    hello: &Admission<'_>,
) -> Result<Option<ConnectionIx>, RejectReason> {
    let Some(connection) = core.table.get(index) else { return Err(RejectReason::NotAdmitted) };
    let topology = core.topologies.get(connection.topology);
    if !hello.fits(TopologyKind::ClientServer, Lane::Application, Sender::Dialler) {
        return Err(RejectReason::TopologyMismatch);
    }
    if hello.name().as_bytes() != topology.name.as_str().as_bytes() {
        return Err(RejectReason::ChannelMismatch);
    }
    if topology.is_own(hello.rid()) {
        return Err(RejectReason::IdentityMismatch);
    }
    authentication::judge_key(&core.topologies, connection, hello)?;
    authentication::judge_certificate(core, connection, hello.rid())?;
    credit::judge_hello(topology, hello)?;
    if !core.state_in(connection.topology).admits() || hello.state() == HostState::Stopped {
        return Err(RejectReason::RuntimeNotServing);
    }
    replacement::existing_connection(&core.table, connection.topology, hello)
}

/// Handles the server's admit of our hello.
pub(crate) fn admitted(core: &mut Core, index: ConnectionIx, admit: &Admission<'_>) {
    match judge_admit(core, index, admit) {
        Ok(()) => {
            lifecycle::identify(core, index, admit);
            apply_weights(core, index, admit);
            lifecycle::opened(core, index);
        }
        Err(reason) => lifecycle::end(core, index, End::Failed(Failure::Unexpected(reason))),
    }
}

/// Checks that the server that admitted us is the one that the intent expects.
fn judge_admit(core: &Core, index: ConnectionIx, admit: &Admission<'_>) -> Result<(), RejectReason> {
    let Some(connection) = core.table.get(index) else { return Err(RejectReason::NotAdmitted) };
    let Side::Dialled { intent } = connection.side else { return Err(RejectReason::TopologyMismatch) };
    let topology = core.topologies.get(connection.topology);
    if !admit.fits(TopologyKind::ClientServer, Lane::Application, Sender::Acceptor) {
        return Err(RejectReason::TopologyMismatch);
    }
    if admit.name().as_bytes() != topology.name.as_str().as_bytes() {
        return Err(RejectReason::ChannelMismatch);
    }
    if topology.is_own(admit.rid()) {
        return Err(RejectReason::IdentityMismatch);
    }
    authentication::judge_certificate(core, connection, admit.rid())?;
    if admit.state() == HostState::Stopped {
        return Err(RejectReason::RuntimeNotServing);
    }
    core.table.intent(intent).expected.judge(admit)
}

/// Tells the load balancer the RID of a server, and the weight that it announces for itself.
pub(crate) fn apply_weights(core: &mut Core, index: ConnectionIx, admission: &Admission<'_>) {
    let Some(connection) = core.table.get(index) else { return };
    // If the host has removed this server, setting its weight would put it back into the selector.
    if connection.confirmed_close().is_some() || core.table.is_retired(connection) {
        return;
    }
    let Side::Dialled { intent } = connection.side else { return };
    let topology = connection.topology;
    let weight = admission.channels().find(|(name, _)| *name == admission.name()).map(|(_, weight)| weight);
    let Some(selector) = core.topologies.selector_mut(topology) else { return };
    if weight.is_some() || !selector.contains(intent) {
        selector.set(intent, weight.unwrap_or(WEIGHT_DEFAULT));
    }
    selector.identify(intent, rid_hash(admission.rid()));
}
