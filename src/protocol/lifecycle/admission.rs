//! Stores what a peer says about itself in an admission (a hello, an admit or an update): its identity, state and
//! limits. The caller must have validated the admission.

use crate::name::Rid;
use crate::protocol::transfer::credit;
use crate::state::Core;
use crate::state::connection::{Connection, PeerHandlers, Side};
use crate::state::ids::ConnectionIx;
use crate::state::peer::PeerFacts;
use crate::wire::{Admission, KeptAdmission};

/// Stores the peer's identity from its admission.
pub(crate) fn identify(core: &mut Core, index: ConnectionIx, admission: &Admission<'_>) {
    let Some(connection) = core.table.get(index) else { return };
    let Ok(rid) = Rid::new(admission.rid()) else { return };
    let endpoint = match connection.side {
        Side::Dialled { intent } => Some(core.table.intent(intent).endpoint.clone()),
        Side::Accepted { .. } | Side::Loopback => None,
    };
    let topology = core.topologies.get(connection.topology).name.clone();
    let peer = PeerFacts {
        connection: connection.id,
        topology,
        rid,
        generation: admission.generation(),
        endpoint,
        key: connection.key,
        certificate: core.certificate(connection),
        remote: connection.remote,
        account: None,
    }
    .into_peer();
    let Some(connection) = core.table.get_mut(index) else { return };
    connection.peer = Some(peer);
    // The dialler chooses the number that links the two lanes of a pair, and sends it in its hello. So only
    // an accepted connection takes the number from its peer.
    if connection.is_accepted() {
        connection.pair = admission.pair();
    }
    remember(connection, admission);
    credit::agree(core, index, admission);
}

/// Stores the peer's newest admission.
pub(crate) fn remember(connection: &mut Connection, admission: &Admission<'_>) {
    connection.set_peer_limit(admission.max_message());
    let has_waited = connection.waits_for_peer();
    connection.admission = Some(KeptAdmission::new(admission));
    connection.peer_state = admission.state();
    // `JustPrepared` restarts the handshake timer once more, because the peer's first probe is still to come.
    if admission.state().takes_work() {
        connection.handlers = match connection.handlers {
            _ if has_waited => PeerHandlers::JustPrepared,
            PeerHandlers::Unprepared => PeerHandlers::Prepared,
            before => before,
        };
    }
}
