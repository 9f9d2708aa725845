//! Chooses the connection for a call: tells the selector of its channel how each member stands, and looks its pick up in the table.

use super::members::Nodes;
use super::routing::{Balancing, Destination, Fitness, Selection, Target};
use super::selector::{self, FULL, Loads, Reliefs, Selector, mix};
use super::{Topologies, Topology, TopologyEnd};
use crate::error::{NoRoute, SendError};
use crate::name::{ChannelName, Generation, MeshName, Rid};
use crate::requests::outgoing::Requests;
use crate::rng::fnv1a;
use crate::state::connection::Connection;
use crate::state::dial::intents::IntentPhase;
use crate::state::ids::{ConnectionIx, IntentIx, MemberIx};
use crate::state::peer::{ConnectionId, Evidence};
use crate::state::table::Table;

/// What is added to the load of a member that takes a request only as a trial, so that all free places go first.
const TRIAL: u64 = 1 << 62;

/// Returns where a call goes, or an error if this engine has no such client or node. A call by channel passes
/// over the members for which `has_room` is false, and a request over those without a place.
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
    if let Some(owner) = to.keyed().and_then(|(_, key)| owner(&topology.end, table, channel, fnv1a(key))) {
        return Ok(Destination::Connection(owner.id.index()));
    }
    let counts = topology.policy.balancing == Balancing::FewestPending;
    let by_load = counts || is_request && topology.policy.requests_per_member_max.is_some();
    let pick = |topology: &mut Topology, by_load: bool, may_have_missed: bool| {
        let is_fit = |member: &Connection| (may_have_missed || !member.calls.has_missed) && has_room(member);
        let load = |member: &Connection| load(member, requests, is_request, counts);
        balance(topology, table, (channel, is_request), is_fit, by_load.then_some(load))
    };
    if let first @ Destination::Connection(_) = pick(topology, by_load, false) {
        return Ok(first);
    }
    let Some(healthiest) = healthiest(&topology.end, table, channel) else {
        // The turns find out why no member takes calls.
        return Ok(pick(topology, false, true));
    };
    Ok(match healthiest.calls.has_missed.then(|| pick(topology, by_load, true)) {
        Some(second @ Destination::Connection(_)) => second,
        _ => Destination::Full(healthiest.id.index()),
    })
}

/// Returns a member that takes calls, and if possible has missed no probe.
fn healthiest<'t>(end: &TopologyEnd, table: &'t Table, channel: &ChannelName) -> Option<&'t Connection> {
    let members = || serving(end, table, channel);
    members().find(|each| !each.calls.has_missed).or_else(|| members().next())
}

/// Returns the load by which a member is chosen. Its pending calls are part of that if the host `counts` them.
#[inline]
fn load(member: &Connection, requests: &Requests, is_request: bool, counts: bool) -> u64 {
    let pending = if counts { pending(member, requests, is_request) } else { 0 };
    if !is_request || member.has_free_place(requests) {
        pending
    } else if member.has_place(requests) {
        TRIAL + pending
    } else {
        FULL
    }
}

/// The members of a channel, as its selector knows them: a client's servers, or the nodes of a mesh.
trait Roster: Copy {
    type Number: Copy + Ord;

    /// Returns the connection of a member, or else its fitness.
    fn connection(self, table: &Table, number: Self::Number) -> Result<ConnectionIx, Fitness>;

    fn number_of(self, connection: &Connection) -> Option<Self::Number>;

    /// Returns what orders the members in the same way in each run.
    fn rank(self, number: Self::Number) -> impl Ord;

    /// Returns the connection of a member that takes calls.
    #[inline]
    fn serving(self, table: &Table, number: Self::Number) -> Option<&Connection> {
        table.get(self.connection(table, number).ok()?).filter(|each| takes_work(table, each))
    }

    /// Returns the connections of those among them that may have a place for a request.
    fn maybe_free<'t>(
        self,
        selector: &Selector<Self::Number>,
        table: &'t Table,
        reliefs: &Reliefs,
    ) -> impl Iterator<Item = &'t Connection> {
        let numbers = selector.maybe_free(reliefs, move |index| self.number_of(table.get(index)?));
        numbers.filter_map(move |number| self.serving(table, number))
    }
}

#[derive(Clone, Copy)]
struct Servers;

impl Roster for Servers {
    type Number = IntentIx;

    #[inline]
    fn connection(self, table: &Table, intent: IntentIx) -> Result<ConnectionIx, Fitness> {
        match table.intent(intent).phase {
            IntentPhase::NotRequired | IntentPhase::Retired | IntentPhase::Off => Err(Fitness::NotServing),
            IntentPhase::Waiting { .. } | IntentPhase::Covered { .. } => Err(Fitness::NotReady),
            IntentPhase::Connected { connection } => Ok(connection),
        }
    }

    fn number_of(self, connection: &Connection) -> Option<IntentIx> {
        connection.intent()
    }

    fn rank(self, intent: IntentIx) -> impl Ord {
        intent
    }
}

impl Roster for Nodes<'_> {
    type Number = MemberIx;

    #[inline]
    fn connection(self, _: &Table, number: MemberIx) -> Result<ConnectionIx, Fitness> {
        self.connection(number).ok_or(Fitness::NotReady)
    }

    fn number_of(self, connection: &Connection) -> Option<MemberIx> {
        self.number(connection.peer.as_ref()?.rid())
    }

    fn rank(self, number: MemberIx) -> impl Ord {
        self.rid(number)
    }
}

/// One call by channel, as a selector needs to know it.
struct Call<'a, R, F, L> {
    roster: R,
    table: &'a Table,
    reliefs: &'a Reliefs,
    /// A mesh node's connection to itself, which confirms its messages without a grant.
    loopback: Option<ConnectionIx>,
    is_request: bool,
    is_fit: F,
    /// `None` if the members take turns.
    load: Option<L>,
}

impl<R: Roster, F: Fn(&Connection) -> bool, L: Fn(&Connection) -> u64> Loads<R::Number>
    for Call<'_, R, F, L>
{
    fn kind(&self) -> usize {
        self.is_request.into()
    }

    #[inline]
    fn of(&self, number: R::Number) -> Option<u64> {
        let member = self.roster.serving(self.table, number).filter(|it| (self.is_fit)(it))?;
        self.load.as_ref().map(|load| load(member))
    }

    fn reliefs(&self) -> &Reliefs {
        self.reliefs
    }

    fn without_reliefs(&self) -> Option<R::Number> {
        self.member_on(self.loopback?)
    }

    fn member_on(&self, connection: ConnectionIx) -> Option<R::Number> {
        self.roster.number_of(self.table.get(connection)?)
    }
}

impl<R: Roster, F: Fn(&Connection) -> bool, L: Fn(&Connection) -> u64> Call<'_, R, F, L> {
    #[inline]
    fn pick(&self, selector: &mut Selector<R::Number>) -> Destination {
        let rank = |number| self.roster.rank(number);
        let selection = if self.load.is_some() {
            let fewest = selector.pick_fewest(self, rank);
            let least = || selector.members().filter_map(|it| self.of(it)).filter(|load| *load < FULL).min();
            debug_assert_eq!(fewest.and_then(|it| self.of(it)), least());
            fewest.map_or(Selection::Unavailable, Selection::Member)
        } else {
            selector.pick_ranked(|it| self.fitness(it), rank)
        };
        match selection {
            Selection::Member(number) => self
                .roster
                .connection(self.table, number)
                .map_or(Destination::Unavailable, Destination::Connection),
            Selection::Unavailable => Destination::Unavailable,
            Selection::NotFound => Destination::NotFound,
        }
    }

    #[inline]
    fn fitness(&self, number: R::Number) -> Fitness {
        let connection = match self.roster.connection(self.table, number) {
            Ok(index) => self.table.get(index),
            Err(fitness) => return fitness,
        };
        match Fitness::of(connection) {
            Fitness::Ready if connection.is_none_or(|it| self.table.is_retired(it) || !(self.is_fit)(it)) => {
                Fitness::NotReady
            }
            fitness => fitness,
        }
    }
}

/// Picks among the members that take calls and are fit: by their `load`, or without one in turn.
#[inline]
fn balance(
    Topology { end, reliefs, .. }: &mut Topology,
    table: &Table,
    (channel, is_request): (&ChannelName, bool),
    is_fit: impl Fn(&Connection) -> bool,
    load: Option<impl Fn(&Connection) -> u64>,
) -> Destination {
    match end {
        TopologyEnd::Client { selector } => {
            Call { roster: Servers, table, reliefs, loopback: None, is_request, is_fit, load }.pick(selector)
        }
        TopologyEnd::Mesh(mesh) => {
            let loopback = Some(mesh.loopback);
            let Some((selector, roster)) = mesh.members.of_channel_mut(channel) else {
                return Destination::NotFound;
            };
            Call { roster, table, reliefs, loopback, is_request, is_fit, load }.pick(selector)
        }
        _ => Destination::NotFound,
    }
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
    let owner = match end {
        TopologyEnd::Client { selector } => selector.owner(key, |it| Servers.serving(table, it)),
        TopologyEnd::Mesh(mesh) => {
            let (selector, nodes) = mesh.members.of_channel(channel)?;
            selector.owner(key, |it| nodes.serving(table, it))
        }
        _ => None,
    };
    let of_all = || serving(end, table, channel).max_by_key(|each| selector::score(key, rid_hash(each)));
    debug_assert_eq!(owner.map(|it| it.id), of_all().map(|it| it.id));
    owner
}

pub(crate) fn rid_hash(member: &Connection) -> u64 {
    member.peer.as_ref().map_or(0, |peer| selector::rid_hash(peer.rid().as_bytes()))
}

/// Returns a number that changes with the members of a channel that take calls.
pub(crate) fn digest(end: &TopologyEnd, table: &Table, channel: &ChannelName) -> u64 {
    serving(end, table, channel).fold(0, |digest, member| digest ^ mix(member.id.to_u64()))
}

/// Returns the members of a channel that take calls.
pub(crate) fn serving<'t>(
    end: &TopologyEnd,
    table: &'t Table,
    channel: &ChannelName,
) -> impl Iterator<Item = &'t Connection> {
    let (servers, nodes) = match end {
        TopologyEnd::Client { selector } => (Some(selector), None),
        TopologyEnd::Mesh(mesh) => (None, mesh.members.of_channel(channel)),
        _ => (None, None),
    };
    let servers = servers.into_iter().flat_map(Selector::members).filter_map(|it| Servers.serving(table, it));
    servers.chain(
        nodes
            .into_iter()
            .flat_map(move |(all, nodes)| all.members().filter_map(move |it| nodes.serving(table, it))),
    )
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
    Servers.connection(table, selector.only()?).ok()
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

/// Does what [`are_all`] does, for an `is_busy` that is true of each member without a place for a request.
pub(crate) fn are_all_busy(
    Topology { end, reliefs, .. }: &Topology,
    table: &Table,
    channel: &ChannelName,
    is_busy: impl Fn(&Connection) -> bool,
) -> bool {
    let Some(healthiest) = healthiest(end, table, channel) else { return false };
    let is_free =
        |member: &Connection| member.calls.has_missed == healthiest.calls.has_missed && !is_busy(member);
    let has_free = match end {
        TopologyEnd::Client { selector } => Servers.maybe_free(selector, table, reliefs).any(is_free),
        TopologyEnd::Mesh(mesh) => {
            let members = mesh.members.of_channel(channel);
            members.is_some_and(|(selector, nodes)| nodes.maybe_free(selector, table, reliefs).any(is_free))
        }
        _ => false,
    };
    debug_assert_eq!(!has_free, are_all(end, table, channel, &is_busy));
    !has_free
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
    let mut servers = selector.named(rid).filter_map(|intent| Servers.serving(table, intent));
    let named = servers.find(|it| it.peer.as_ref().is_some_and(|peer| peer.rid() == rid));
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
