//! Chooses the connection for a call: finds the suitable members in the table, and picks the next one by
//! weight.

use super::routing::{Destination, Fitness, Selection, Target};
use super::{Topologies, TopologyEnd};
use crate::error::SendError;
use crate::name::{ChannelName, Generation, MeshName, Rid};
use crate::state::connection::Connection;
use crate::state::dial::intents::IntentPhase;
use crate::state::ids::{ConnectionIx, IntentIx};
use crate::state::peer::Evidence;
use crate::state::table::Table;

/// Returns where a call goes, or an error if this engine has no such client or node. A call by channel passes
/// over the ready members for which `has_room` is false.
pub(crate) fn select(
    topologies: &mut Topologies,
    table: &Table,
    to: Target<'_>,
    mut has_room: impl FnMut(&Connection) -> bool,
) -> Result<Destination, SendError> {
    let fitness = |index: ConnectionIx| {
        let connection = table.get(index);
        match Fitness::of(connection) {
            Fitness::Ready if !connection.is_some_and(&mut has_room) => Fitness::NotReady,
            fitness => fitness,
        }
    };
    match to {
        Target::Channel(channel) => {
            server(topologies, table, channel, fitness).ok_or(SendError::UnknownChannel)
        }
        Target::MeshChannel(mesh, channel) => {
            mesh_member(topologies, mesh, channel, fitness).ok_or(SendError::UnknownMesh)
        }
        Target::Node(mesh, rid) => node(topologies, table, mesh, rid).ok_or(SendError::UnknownMesh),
    }
}

/// Returns the connection for a call of a client with one server, if that server takes calls. This costs much
/// less than [`select`].
#[inline(always)]
pub(crate) fn only_server<'t>(
    topologies: &mut Topologies,
    table: &'t Table,
    to: Target<'_>,
) -> Option<&'t Connection> {
    let Target::Channel(channel) = to else { return None };
    table
        .get(connected(table, topologies.called(channel)?.only()?)?)
        .filter(|connection| connection.takes_work())
}

/// Returns the server for the next call on a channel; `None` if no client of the channel is registered here.
fn server(
    topologies: &mut Topologies,
    table: &Table,
    channel: &ChannelName,
    mut fitness: impl FnMut(ConnectionIx) -> Fitness,
) -> Option<Destination> {
    let selector = topologies.called(channel)?;
    let picked = selector.pick(|intent| match table.intent(intent).phase {
        IntentPhase::NotRequired | IntentPhase::Retired | IntentPhase::Off => Fitness::NotServing,
        IntentPhase::Waiting { .. } | IntentPhase::Covered { .. } => Fitness::NotReady,
        IntentPhase::Connected { connection } => fitness(connection),
    });
    Some(match picked {
        Selection::Member(intent) => {
            connected(table, intent).map_or(Destination::Unavailable, Destination::Connection)
        }
        Selection::Unavailable => Destination::Unavailable,
        Selection::NotFound => Destination::NotFound,
    })
}

/// Returns the node for the next call on a channel of a mesh; `None` if this engine has no node of that mesh.
fn mesh_member(
    topologies: &mut Topologies,
    mesh: &MeshName,
    channel: &ChannelName,
    fitness: impl FnMut(ConnectionIx) -> Fitness,
) -> Option<Destination> {
    let index = topologies.mesh(mesh)?;
    let members = &mut topologies.node_mut(index)?.members;
    Some(members.route_to_channel(channel, fitness))
}

/// Returns whether a channel has members that take calls, and `is_full` is true of all of them.
pub(crate) fn are_all(
    end: &TopologyEnd,
    table: &Table,
    channel: &ChannelName,
    is_full: impl Fn(&Connection) -> bool,
) -> bool {
    let all = |members: &mut dyn Iterator<Item = ConnectionIx>| {
        let mut ready =
            members.filter_map(|index| table.get(index)).filter(|each| each.takes_work()).peekable();
        ready.peek().is_some() && ready.all(&is_full)
    };
    match end {
        TopologyEnd::Client { selector } => {
            all(&mut selector.members().filter_map(|intent| connected(table, intent)))
        }
        TopologyEnd::Mesh(mesh) => all(&mut mesh.members.connections_of(channel)),
        _ => false,
    }
}

#[inline]
fn connected(table: &Table, intent: IntentIx) -> Option<ConnectionIx> {
    match table.intent(intent).phase {
        IntentPhase::Connected { connection } => Some(connection),
        _ => None,
    }
}

/// Returns whether one run of a mesh node is ready. That run can be this node itself.
pub(crate) fn evidence(
    topologies: &Topologies,
    table: &Table,
    mesh: &MeshName,
    rid: &Rid,
    generation: Generation,
) -> Evidence {
    let is_that_run = |connection: ConnectionIx| {
        let connection = table.get(connection).filter(|connection| connection.is_in_use());
        let peer = connection.and_then(|connection| connection.peer.as_ref());
        peer.is_some_and(|peer| peer.generation == generation)
    };
    let node = topologies.mesh(mesh).and_then(|index| topologies.node(index));
    match node.map(|node| node.members.route_to_node(rid, is_that_run)) {
        Some(Destination::Connection(_)) => Evidence::Ready,
        _ => Evidence::NotReady,
    }
}

/// Returns the connection to one node of a mesh; `None` if this engine has no node of that mesh.
fn node(topologies: &Topologies, table: &Table, mesh: &MeshName, rid: &Rid) -> Option<Destination> {
    let members = &topologies.node(topologies.mesh(mesh)?)?.members;
    let takes_work = |connection: ConnectionIx| table.get(connection).is_some_and(Connection::takes_work);
    Some(members.route_to_node(rid, takes_work))
}
