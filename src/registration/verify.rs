//! Checks connections again after the host has changed its rules for peers, and ends those that no longer
//! fit.

use crate::protocol::lifecycle;
use crate::state::Core;
use crate::state::connection::phase::Phase;
use crate::state::connection::{Connection, Side};
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::peer::{Failure, LostReason};
use crate::state::table::Table;
use crate::state::topology::Topologies;
use crate::wire::{Admission, RejectReason};

/// Checks the admission of every connection of a topology with `judge`, and ends the connections that it
/// refuses. Half-closed connections are checked only if keys were revoked. Otherwise the host still gets
/// their last records.
pub(super) fn end_unfit(
    core: &mut Core,
    topology: TopologyIx,
    lost: LostReason,
    judge: impl Fn(&Table, &Topologies, &Connection, &Admission<'_>) -> Result<(), RejectReason>,
) {
    let fault = |connection: &Connection| {
        let admission = connection.admission.as_ref()?.read();
        judge(&core.table, &core.topologies, connection, &admission).err()
    };
    let is_checked = |connection: &Connection| {
        let is_half_closed = connection.half_closed().is_some();
        !connection.has_ended() || is_half_closed && lost == LostReason::KeyRevoked
    };
    let unfit: Vec<(ConnectionIx, RejectReason)> = core
        .table
        .iter()
        .filter(|(_, connection)| connection.topology == topology && is_checked(connection))
        .filter(|(_, connection)| !matches!(connection.side, Side::Loopback))
        .filter_map(|(index, connection)| Some((index, fault(connection)?)))
        .collect();
    for (index, reason) in unfit {
        // A waiting hello is refused with the exact reason. The peer of an admitted connection gets
        // `NotAdmitted`, because its connection ends here (WIRE.md).
        let is_held =
            core.table.get(index).is_some_and(|connection| connection.phase() == Phase::AwaitingReplacement);
        lifecycle::reject(core, index, if is_held { reason } else { RejectReason::NotAdmitted });
        lifecycle::end_as(core, index, lost, Failure::Unexpected(reason));
    }
}
