//! Takes in the pieces of streamed replies. `records.rs` has checked each as it checks any application record.

use super::records::{is_allowed, protocol_error};
use crate::io::Received;
use crate::protocol::streams;
use crate::protocol::transfer::egress;
use crate::requests::RequestId;
use crate::state::Core;
use crate::state::ids::ConnectionIx;
use crate::wire::credit::cost;
use crate::wire::{Command, Correlation, Record, RejectReason};

/// Counts a piece. Returns its request, unless that has ended, is no stream, or has no room for it.
pub(crate) fn take_piece(
    core: &mut Core,
    index: ConnectionIx,
    correlation: Correlation,
    received: &Received<'_>,
) -> Option<RequestId> {
    let owner = core.table.application_lane_of(index);
    let Some(request) = core.requests.pending_on(correlation.get(), owner.number()) else {
        core.stats.counters.late_replies += 1;
        return None;
    };
    if streams::room(core, request) == 0 {
        protocol_error(core, index, Some(RejectReason::NotAdmitted));
        return None;
    }
    streams::count(core, request, cost(received.bytes, received.parts.len()));
    Some(request)
}

/// Returns the request of a piece for which `records::take_payload` and [`take_piece`] would only count. The caller checks the stream's room.
pub(crate) fn stream_of_fast_path(
    core: &Core,
    index: ConnectionIx,
    received: &Received<'_>,
) -> Option<RequestId> {
    let record =
        Record::parse_payload(Command::of_head(received.head)?, received.head, received.parts.len())?;
    let (connection, owner) = (core.table.get(index)?, core.table.application_lane_of(index));
    let is_valid = core.table.get(owner)?.is_live() && is_allowed(&core.topologies, connection, &record);
    let Record::Piece { correlation } = record else { return None };
    core.requests
        .pending_on(correlation.get(), owner.number())
        .filter(|_| is_valid && !egress::is_paused(core, connection))
}
