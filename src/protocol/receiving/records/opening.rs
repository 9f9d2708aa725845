//! The records that are allowed before a connection is ready. The handshake has three: the dialler's hello, the
//! acceptor's admit, and the dialler's first probe, the *opening probe*. A mesh pair exchanges a hello and an admit on
//! each of its two lanes before that probe.
//!
//! This file checks their order. `protocol/handshake` decides whether a peer is admitted.

use super::{ForHost, Handled, Violation, handle_established, handle_update, topology_kind};
use crate::protocol::handshake::{client_server, mesh, replacement};
use crate::protocol::lifecycle;
use crate::protocol::transfer::credit;
use crate::state::Core;
use crate::state::connection::PeerHandlers;
use crate::state::ids::ConnectionIx;
use crate::state::peer::{Failure, LostReason};
use crate::wire::{HostState, Lane, Record, TopologyKind};

/// Handles a record on a connection that is admitted but not ready. Until its opening probe, a dialler may only end the
/// connection, by a reject or by an update that says `stopped`.
pub(super) fn handle_opening<'a>(core: &mut Core, index: ConnectionIx, record: &Record<'a>) -> Handled<'a> {
    let Some(connection) = core.table.get(index) else { return Ok(ForHost::Nothing) };
    match record {
        Record::LivenessProbe(_) if connection.awaits_readiness() => {
            if connection.is_accepted() && !connection.has_opened() {
                note_opening_probe(core, index);
            }
            let is_ready = lifecycle::opened(core, index);
            if is_ready {
                mesh::became_ready(core, index);
            } else {
                // This host still prepares, and sends no probes. So the peer's probe stands in for an ACK.
                lifecycle::probed_early(core, index);
                replacement::refuse_waiting(core, index);
            }
            handle_established(core, index, record)
        }
        // The peer has done its part, but this host still prepares its handlers.
        _ if connection.waits_for_host() => handle_established(core, index, record),
        Record::Update(admission) if admission.state() == HostState::Stopped => {
            handle_update(core, index, admission)
        }
        Record::Reject(_) => handle_established(core, index, record),
        _ => Err(Violation),
    }
}

/// Draws two conclusions from a dialler's first probe: its state, and the round trip.
fn note_opening_probe(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get_mut(index) else { return };
    // A dialler sends this probe only when its handlers are prepared, ahead of the update that says so. But a dialler
    // that has reported serving before may really be preparing again, so only its update counts.
    if connection.peer_state == HostState::Preparing && connection.handlers == PeerHandlers::Unprepared {
        connection.peer_state = HostState::Serving;
    }
    // The probe answers our last admit, and no payload precedes it. If the dialler floods from now on, every ACK waits
    // behind payload, and the window would take that delay for the length of the link.
    let last_admitted = connection.partner.unwrap_or(index);
    if let Some(lane) = core.table.get(last_admitted) {
        credit::note_round_trip(core, index, core.watch.moment().now.since(lane.window.sized_at()));
    }
}

/// Handles the first record of an accepted connection. Only a hello is allowed.
pub(super) fn handle_hello<'a>(core: &mut Core, index: ConnectionIx, record: &Record<'_>) -> Handled<'a> {
    let Record::Hello(hello) = record else { return Err(Violation) };
    let Some(connection) = core.table.get(index) else { return Ok(ForHost::Nothing) };
    let decision = match (topology_kind(&core.topologies, connection), connection.lane) {
        (TopologyKind::ClientServer, _) => client_server::judge_hello(core, index, hello),
        (TopologyKind::RouteMesh, Lane::Application) => mesh::judge_hello(core, index, hello),
        (TopologyKind::RouteMesh, Lane::Completion) => {
            mesh::completion_hello(core, index, hello);
            return Ok(ForHost::Nothing);
        }
    };
    match decision {
        Ok(existing) => {
            lifecycle::identify(core, index, hello);
            replacement::accept_hello(core, index, existing);
        }
        Err(reason) => lifecycle::refuse_and_watch(core, index, reason),
    }
    Ok(ForHost::Nothing)
}

/// Handles the answer to our hello.
pub(super) fn handle_hello_answer<'a>(
    core: &mut Core,
    index: ConnectionIx,
    record: &Record<'_>,
) -> Handled<'a> {
    let Some(connection) = core.table.get(index) else { return Ok(ForHost::Nothing) };
    match record {
        Record::Admit(admit) => match (topology_kind(&core.topologies, connection), connection.lane) {
            (TopologyKind::ClientServer, _) => client_server::admitted(core, index, admit),
            (TopologyKind::RouteMesh, Lane::Application) => mesh::admitted(core, index, admit),
            (TopologyKind::RouteMesh, Lane::Completion) => mesh::completion_admit(core, index, admit),
        },
        Record::Reject(reason) => {
            let failure = Failure::Refused(*reason);
            lifecycle::end_as(core, index, LostReason::Rejected(*reason), failure);
        }
        _ => return Err(Violation),
    }
    Ok(ForHost::Nothing)
}
