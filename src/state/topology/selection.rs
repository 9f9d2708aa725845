//! Chooses the connection for a call: finds the suitable members in the table, and picks the next one by
//! weight.

use super::routing::{Balancing, Destination, Fitness, Selection, Target};
use super::{Topologies, TopologyEnd};
use crate::error::{NoRoute, SendError};
use crate::name::{ChannelName, Generation, MeshName, Rid};
use crate::requests::outgoing::Requests;
use crate::rng::{Draws, fnv1a};
use crate::state::connection::Connection;
use crate::state::dial::intents::IntentPhase;
use crate::state::ids::{ConnectionIx, IntentIx};
use crate::state::peer::{ConnectionId, Evidence};
use crate::state::table::Table;

/// Returns where a call goes, or an error if this engine has no such client or node. A call by channel passes
/// over the members for which `has_room` is false.
pub(crate) fn select(
    topologies: &mut Topologies,
    table: &Table,
    requests: &Requests,
    (to, is_request): (Target<'_>, bool),
    has_room: impl Fn(&Connection) -> bool,
) -> Result<Destination, SendError> {
    let (topology, channel) = match to {
        Target::Channel(channel) | Target::Keyed(channel, _) => {
            (topologies.called(channel).ok_or(SendError::UnknownChannel)?, channel)
        }
        Target::MeshChannel(mesh, channel) | Target::MeshKeyed(mesh, channel, _) => {
            (topologies.get_mut(topologies.mesh(mesh).ok_or(SendError::UnknownMesh)?), channel)
        }
        Target::Node(mesh, rid) => return node(topologies, table, mesh, rid).ok_or(SendError::UnknownMesh),
        Target::Server(channel, rid) => {
            return server(topologies, table, channel, rid).ok_or(SendError::UnknownChannel);
        }
        Target::Peer(id) => {
            let connection = table
                .find(id)
                .filter(|each| !each.has_ended())
                .ok_or(SendError::RouteNotConnected(NoRoute::Lost))?;
            return Ok(if takes_work(table, connection) {
                Destination::Connection(id.index())
            } else {
                Destination::Unavailable
            });
        }
    };
    let (end, mut picked) = (&mut topology.end, None);
    if let Target::Keyed(_, key) | Target::MeshKeyed(_, _, key) = to {
        if let Some(owner) = owner(end, table, channel, fnv1a(key)) {
            return Ok(Destination::Connection(owner.id.index()));
        }
    } else if topology.policy.balancing == Balancing::RoundRobin {
        // Asking only the member whose turn it is costs less than asking all, and that member is nearly always fit.
        // One that was not is asked until it is, because each wasted pick distorts the shares of the others.
        let is_fit = |member: &Connection| !member.calls.has_missed && has_room(member);
        if let Destination::Connection(index) =
            in_turn(end, table, channel, |member, was_fit| was_fit || is_fit(member))
        {
            picked = table.get(index);
            if picked.is_none_or(is_fit) {
                return Ok(Destination::Connection(index));
            }
        }
    }
    let Some(healthiest) = serving(end, table, channel).min_by_key(|each| each.calls.has_missed) else {
        return Ok(in_turn(end, table, channel, |_, _| true));
    };
    let is_fit =
        |member: &Connection| member.calls.has_missed == healthiest.calls.has_missed && has_room(member);
    if let Some(member) = picked.filter(|member| is_fit(member)) {
        return Ok(Destination::Connection(member.id.index()));
    }
    let counts = topology.policy.balancing == Balancing::FewestPending;
    let load = |member: &Connection| if counts { pending(member, requests, is_request) } else { 0 };
    Ok(match serving(end, table, channel).filter(|each| is_fit(each)).map(load).min() {
        Some(least) => in_turn(end, table, channel, |member, _| is_fit(member) && load(member) == least),
        None => Destination::Full(healthiest.id.index()),
    })
}

/// Returns how many calls of this host a member is known not to have finished. Handled messages are confirmed late, so
/// they make a healthy member seem busy. For a request, which has a deadline, they therefore do not count.
fn pending(member: &Connection, requests: &Requests, is_request: bool) -> u64 {
    let messages = if member.confirms() && !is_request { member.ledger.delivery().pending } else { 0 };
    let given_up = member.calls.places.as_ref().map_or(member.calls.given_up, |places| places.given_up());
    u64::from(requests.count(member.id.index().number()) + given_up) + messages
}

/// Returns the member of a channel that owns the key with this hash.
pub(crate) fn owner<'t>(
    end: &TopologyEnd,
    table: &'t Table,
    channel: &ChannelName,
    key: u64,
) -> Option<&'t Connection> {
    serving(end, table, channel).max_by_key(|each| score(key, rid_hash(each)))
}

/// Returns how much a member wants a key, from the hashes of both. The highest score owns the key.
#[inline]
pub(crate) fn score(key: u64, rid_hash: u64) -> u64 {
    mix(key ^ rid_hash)
}

pub(crate) fn rid_hash(member: &Connection) -> u64 {
    member.peer.as_ref().map_or(0, |peer| mix(fnv1a(peer.rid().as_bytes())))
}

#[inline]
fn mix(number: u64) -> u64 {
    Draws::new(number).next()
}

/// Returns a number that changes with the members of a channel that take calls.
pub(crate) fn digest(end: &TopologyEnd, table: &Table, channel: &ChannelName) -> u64 {
    serving(end, table, channel).fold(0, |digest, member| digest ^ mix(member.id.to_u64()))
}

/// Picks by weight among the members that take calls and are fit. `is_fit` learns whether a member was at the last pick.
fn in_turn(
    end: &mut TopologyEnd,
    table: &Table,
    channel: &ChannelName,
    is_fit: impl Fn(&Connection, bool) -> bool,
) -> Destination {
    let fitness = |index: ConnectionIx, was_fit| {
        let connection = table.get(index);
        match Fitness::of(connection) {
            Fitness::Ready if connection.is_some_and(|it| table.is_retired(it)) => Fitness::NotReady,
            Fitness::Ready if !connection.is_some_and(|it| is_fit(it, was_fit)) => Fitness::NotReady,
            fitness => fitness,
        }
    };
    let selector = match end {
        TopologyEnd::Client { selector } => selector,
        TopologyEnd::Mesh(mesh) => return mesh.members.route_to_channel(channel, fitness),
        _ => return Destination::NotFound,
    };
    let fitness = |intent, was_fit| match table.intent(intent).phase {
        IntentPhase::NotRequired | IntentPhase::Retired | IntentPhase::Off => Fitness::NotServing,
        IntentPhase::Waiting { .. } | IntentPhase::Covered { .. } => Fitness::NotReady,
        IntentPhase::Connected { connection } => fitness(connection, was_fit),
    };
    match selector.pick_ranked(fitness, |intent| intent) {
        Selection::Member(intent) => {
            connected(table, intent).map_or(Destination::Unavailable, Destination::Connection)
        }
        Selection::Unavailable => Destination::Unavailable,
        Selection::NotFound => Destination::NotFound,
    }
}

/// Returns the members of a channel that take calls.
pub(crate) fn serving<'t>(
    end: &TopologyEnd,
    table: &'t Table,
    channel: &ChannelName,
) -> impl Iterator<Item = &'t Connection> {
    let (servers, nodes) = match end {
        TopologyEnd::Client { selector } => (Some(selector.members()), None),
        TopologyEnd::Mesh(mesh) => (None, Some(mesh.members.connections_of(channel))),
        _ => (None, None),
    };
    let servers = servers.into_iter().flatten().filter_map(|intent| connected(table, intent));
    servers
        .chain(nodes.into_iter().flatten())
        .filter_map(|index| table.get(index))
        .filter(|each| takes_work(table, each))
}

/// Returns whether a connection is among them.
pub(crate) fn takes_calls(
    topologies: &Topologies,
    table: &Table,
    id: ConnectionId,
    channel: &ChannelName,
) -> bool {
    let Some(index) = table.find(id).map(|it| it.topology) else { return false };
    (topologies.node(index).is_some() || topologies.client(channel) == Some(index))
        && serving(&topologies.get(index).end, table, channel).any(|it| it.id == id)
}

#[inline]
fn takes_work(table: &Table, connection: &Connection) -> bool {
    connection.takes_work() && !table.is_retired(connection)
}

/// Returns the connection for a call of a client with one server. This costs much less than [`select`].
#[inline]
pub(crate) fn only_server(
    topologies: &mut Topologies,
    table: &Table,
    channel: &ChannelName,
) -> Option<ConnectionIx> {
    let TopologyEnd::Client { selector } = &topologies.called(channel)?.end else { return None };
    connected(table, selector.only()?)
}

/// Returns whether a channel has members that take calls, and `is_full` is true of all that a call may pick.
pub(crate) fn are_all(
    end: &TopologyEnd,
    table: &Table,
    channel: &ChannelName,
    is_full: impl Fn(&Connection) -> bool,
) -> bool {
    serving(end, table, channel)
        .map(|each| (each.calls.has_missed, is_full(each)))
        .min()
        .is_some_and(|(_, is_full)| is_full)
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
        peer.is_some_and(|peer| peer.generation() == generation)
    };
    let node = topologies.mesh(mesh).and_then(|index| topologies.node(index));
    match node.map(|node| node.members.route_to_node(rid, is_that_run)) {
        Some(Destination::Connection(_)) => Evidence::Ready,
        _ => Evidence::NotReady,
    }
}

/// Returns the connection of the server or node that a target names by its RID, if that takes calls.
pub(crate) fn named(topologies: &Topologies, table: &Table, to: Target<'_>) -> Option<ConnectionId> {
    let destination = match to {
        Target::Node(mesh, rid) => node(topologies, table, mesh, rid),
        Target::Server(channel, rid) => server(topologies, table, channel, rid),
        _ => None,
    };
    let Some(Destination::Connection(index)) = destination else { return None };
    table.get(index).map(|it| it.id)
}

/// Returns the connection to one server of a channel; `None` if this engine is no client of that channel.
fn server(topologies: &Topologies, table: &Table, channel: &ChannelName, rid: &Rid) -> Option<Destination> {
    let TopologyEnd::Client { selector } = &topologies.get(topologies.client(channel)?).end else {
        return None;
    };
    let mut servers = selector.all().filter_map(|intent| table.get(connected(table, intent)?));
    let named =
        servers.find(|it| it.peer.as_ref().is_some_and(|peer| peer.rid() == rid) && takes_work(table, it));
    Some(named.map_or(Destination::Unavailable, |it| Destination::Connection(it.id.index())))
}

/// Returns the connection to one node of a mesh; `None` if this engine has no node of that mesh.
fn node(topologies: &Topologies, table: &Table, mesh: &MeshName, rid: &Rid) -> Option<Destination> {
    let members = &topologies.node(topologies.mesh(mesh)?)?.members;
    Some(
        members
            .route_to_node(rid, |connection| table.get(connection).is_some_and(|it| takes_work(table, it))),
    )
}
