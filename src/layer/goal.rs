//! What a waiting call wants, and the line that follows from that.
//!
//! The calls of one line keep their order, so it must hold all that could depend on each other, and none that could leave while its first
//! cannot. Calls by key therefore share a line for each owner. Messages do not wait behind requests, which have limits of their own. Outside a
//! pool, small records do not wait behind large ones, because send queues have separate room for them.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use super::source::Source;
use crate::clock::nanos;
use crate::error::{NoRoute, SendError};
use crate::flow::SMALL_BYTES_MAX;
use crate::host::Outbox;
use crate::name::{ChannelName, MeshName};
use crate::protocol::hints;
use crate::requests::RequestId;
use crate::rng::fnv1a;
use crate::state::Core;
use crate::state::ids::TopologyIx;
use crate::state::peer::ConnectionId;
use crate::state::session_view::SessionId;
use crate::state::topology::handover::Awaited;
use crate::state::topology::routing::Target;
use crate::state::topology::{Topology, selection};

/// What a call waits for.
#[derive(Debug, Clone, Copy)]
pub enum Goal<'a> {
    /// That the engine takes a message or a request.
    Call {
        /// Its target.
        to: Target<'a>,
        /// Its payload.
        parts: &'a [&'a [u8]],
        /// Whether it is a request.
        is_request: bool,
        /// How long it may wait, if that is limited.
        timeout: Option<Duration>,
    },
    /// That all subscribers of a channel's topic have room.
    Topic(&'a ChannelName, &'a [u8]),
    /// That a session takes a packet, which may be a request.
    Session(SessionId, bool),
    /// Any change of the engine. Such a waiter is alone in its line, and is no call.
    Change,
}

impl Goal<'_> {
    /// Returns whether a later attempt could succeed after this error.
    #[inline]
    pub fn outlasts(self, error: SendError) -> bool {
        match (self, error) {
            (Self::Call { to: Target::Peer(_), .. }, SendError::RouteNotConnected(why)) => {
                why == NoRoute::Unavailable
            }
            (Self::Session(..), SendError::RouteNotConnected(_)) => false,
            (_, SendError::WouldBlock | SendError::TooManyRequests | SendError::RouteNotConnected(_)) => true,
            _ => false,
        }
    }
}

/// Names a line by a hash, so that it needs no copy of a target. The hash has a secret key, so nobody can aim at the line of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct LineId(pub(super) u64);

/// What the calls of a line need.
#[derive(Debug, Clone)]
pub(super) struct Route {
    pub(super) line: LineId,
    /// For requests, their registration if it limits them for each member.
    pub(super) pool: Option<TopologyIx>,
    /// The one member or session whose room they need.
    pub(super) member: Option<Source>,
    /// The members, if a place at any of them will do.
    pub(super) any_of: Option<Members>,
}

impl Route {
    pub(super) fn need(&self) -> Need {
        Need { pool: self.pool, member: self.member }
    }
}

/// The place that a call needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Need {
    pub(super) pool: Option<TopologyIx>,
    member: Option<Source>,
}

impl Need {
    /// Returns whether two requests could take the same place.
    pub(super) fn competes_with(self, other: Self) -> bool {
        self.pool.is_some()
            && self.pool == other.pool
            && self.member.zip(other.member).is_none_or(|(own, other)| own == other)
    }
}

/// The members of a channel. They are known by names, because their registration can end while calls wait.
#[derive(Debug, Clone)]
pub(super) struct Members {
    mesh: Option<MeshName>,
    channel: ChannelName,
}

impl Members {
    fn of(to: Target<'_>) -> Option<Self> {
        let (mesh, channel) = match to {
            Target::Channel(channel) | Target::Keyed(channel, _) => (None, channel),
            Target::MeshChannel(mesh, channel) | Target::MeshKeyed(mesh, channel, _) => (Some(mesh), channel),
            _ => return None,
        };
        Some(Self { mesh: mesh.cloned(), channel: channel.clone() })
    }

    fn topology<'c>(&self, core: &'c Core) -> Option<&'c Topology> {
        let index = self
            .mesh
            .as_ref()
            .map_or_else(|| core.topologies.client(&self.channel), |it| core.topologies.mesh(it));
        index.map(|index| core.topologies.get(index))
    }

    /// Returns a number that changes with the members that take calls.
    pub(super) fn digest(&self, core: &Core) -> u64 {
        self.topology(core).map_or(0, |it| selection::digest(&it.end, &core.table, &self.channel))
    }

    /// Returns each of them with the hash of its RID.
    pub(super) fn hashes(&self, core: &Core) -> Vec<(u64, ConnectionId)> {
        let members = self
            .topology(core)
            .into_iter()
            .flat_map(|it| selection::serving(&it.end, &core.table, &self.channel));
        members.map(|it| (selection::rid_hash(it), it.id)).collect()
    }

    /// Returns how many places are known to be free at them.
    pub(super) fn free_places(&self, core: &Core) -> usize {
        let members = self
            .topology(core)
            .into_iter()
            .flat_map(|it| selection::serving(&it.end, &core.table, &self.channel));
        let free = members.filter_map(|it| {
            Some(it.calls.places.as_ref()?.free(core.requests.count(it.id.index().number())))
        });
        free.map(|it| it as usize).sum()
    }
}

/// The calls by key that differ only in their keys. They move between lines as the owners change.
#[derive(Debug, Clone)]
pub(super) struct KeyedClass {
    pub(super) id: u64,
    pub(super) members: Members,
    pool: Option<TopologyIx>,
}

impl KeyedClass {
    pub(super) fn owner(&self, core: &Core, key: u64) -> Option<ConnectionId> {
        selection::owner(&self.members.topology(core)?.end, &core.table, &self.members.channel, key)
            .map(|it| it.id)
    }

    /// Returns the route for the hash of a key. Under `keep_key_order`, also returns the calls that an earlier owner must finish first.
    pub(super) fn route(
        &self,
        core: &Core,
        hasher: &RandomState,
        key: u64,
        owner: Option<ConnectionId>,
    ) -> (Route, Option<Awaited>) {
        let (topology, channel) = (self.members.topology(core), &self.members.channel);
        let state = (&core.table, &core.requests.held);
        let handovers = topology.and_then(|it| it.handovers.get(channel));
        let awaited = owner.zip(handovers).and_then(|(owner, it)| it.awaited(state, key, owner));
        let line = LineId(hasher.hash_one((self.id, owner, awaited.is_some())));
        let member = owner.filter(|_| awaited.is_none()).map(Source::Connection);
        (Route { line, pool: self.pool, member, any_of: None }, awaited)
    }
}

/// Where a call belongs.
pub(super) enum Filing {
    Fixed(Route),
    /// With the hash of its key.
    Keyed(KeyedClass, u64),
}

impl Filing {
    /// `unique` must differ for each call.
    pub(super) fn of(core: &Core, hasher: &RandomState, goal: Goal<'_>, unique: u64) -> Self {
        let fixed =
            |line, member| Self::Fixed(Route { line: LineId(line), pool: None, member, any_of: None });
        let (to, parts, is_request) = match goal {
            Goal::Call { to, parts, is_request, .. } => (to, parts, is_request),
            Goal::Topic(channel, topic) => return fixed(hasher.hash_one((channel, topic)), None),
            Goal::Session(id, is_request) => {
                return fixed(hasher.hash_one((id, is_request)), Some(Source::Session(id)));
            }
            Goal::Change => return fixed(hasher.hash_one(unique), None),
        };
        let pool = pool_of(core, to).filter(|_| is_request);
        let bytes = parts.iter().map(|part| part.len()).fold(0, usize::saturating_add);
        let (mesh, rid, peer) = match to {
            Target::MeshChannel(mesh, _) | Target::MeshKeyed(mesh, ..) => (Some(mesh), None, None),
            Target::Node(mesh, rid) => (Some(mesh), Some(rid), None),
            Target::Server(_, rid) => (None, Some(rid), None),
            Target::Peer(id) => (None, None, Some(id)),
            Target::Channel(_) | Target::Keyed(..) => (None, None, None),
        };
        let class =
            (is_request, to.keyed().is_some(), pool.is_some(), pool.is_none() && bytes <= SMALL_BYTES_MAX);
        let id = hasher.hash_one((mesh, to.channel(), rid, peer, class));
        if let Some(((_, key), members)) = to.keyed().and_then(|keyed| Some((keyed, Members::of(to)?))) {
            return Self::Keyed(KeyedClass { id, members, pool }, fnv1a(key));
        }
        let named = || selection::named(&core.topologies, &core.table, to);
        let member = peer.or_else(named).map(Source::Connection);
        Self::Fixed(Route { line: LineId(id), pool, member, any_of: pool.and_then(|_| Members::of(to)) })
    }
}

/// Returns the client or mesh node that a call goes through.
pub(super) fn topology_of(core: &Core, to: Target<'_>) -> Option<TopologyIx> {
    match to {
        Target::Channel(channel) | Target::Keyed(channel, _) | Target::Server(channel, _) => {
            core.topologies.client(channel)
        }
        Target::MeshChannel(mesh, _) | Target::MeshKeyed(mesh, ..) | Target::Node(mesh, _) => {
            core.topologies.mesh(mesh)
        }
        Target::Peer(id) => core.table.find(id).map(|it| it.topology),
    }
}

/// Returns that registration if it is a *pool*, which limits the requests for each member.
fn pool_of(core: &Core, to: Target<'_>) -> Option<TopologyIx> {
    topology_of(core, to).filter(|index| core.topologies.get(*index).policy.requests_per_member_max.is_some())
}

/// Returns how long a request may wait for a place: half of its time-out. Without this cut, every request of an overloaded pool would
/// reach its worker nearly expired.
pub fn place_wait_max(timeout: Duration) -> Duration {
    timeout / 2
}

/// Counts a request that has waited too long for a place, and so fails unsent, as declined.
pub fn count_unsent(outbox: &mut Outbox<'_>, to: Target<'_>, waited: Duration) {
    if let Some(pool) = pool_of(&outbox.core, to) {
        outbox.core.topologies.get_mut(pool).totals.count_answered(true, nanos(waited));
        hints::note_busy_pool(outbox.core.topologies.get(pool));
    }
}

/// Adds the time for which a caller has `waited` before its request was accepted to the request's duration in the metrics.
pub fn note_wait(outbox: &mut Outbox<'_>, request: RequestId, waited: Duration) {
    outbox.core.requests.note_wait(request, waited);
}
