//! Picks the member that a channel call goes to. Ready members share the picks in proportion to their
//! weights, and as evenly in time as whole picks allow. This module knows members by number only, and gets
//! their fitness from the caller.
//!
//! At each pick, every ready member earns its weight w as credit. The picked member then pays the price W:
//! the sum of what all ready members earned. So a credit of W means that a member is one whole pick behind
//! its share.
//!
//! Two rules keep the picks even:
//!
//! * Only a member with credit above 0 may be picked. So no member runs a whole pick ahead of its share.
//! * Among these, the pick goes to the member that would be the first to fall a whole pick behind. A member
//!   of weight w would fall a whole pick behind after (W - credit) / w more picks. So no member falls a whole
//!   pick behind.
//!
//! Both limits, less than one pick ahead and less than one pick behind, are known from scheduling one
//! processor. Each pick of a member is a job with a time window. The rule "earliest deadline first" finishes
//! every job within its window.

use crate::name::{ChannelName, MeshName, Rid, Weight};
use crate::state::connection::Connection;
use crate::state::ids::ConnectionIx;
use crate::state::peer::{ConnectionId, Peer};
use crate::wire::HostState;

/// The target of a message or request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Target<'a> {
    /// A server of this channel, picked by weight. This engine must be a client of the channel.
    Channel(&'a ChannelName),
    /// A node of this mesh that serves this channel, picked by weight.
    ///
    /// The picked node can be the calling node itself. That node has no `Ready` or `Lost` event and cannot be
    /// closed.
    MeshChannel(&'a MeshName, &'a ChannelName),
    /// The node of this mesh with this RID. It can be the calling node itself.
    Node(&'a MeshName, &'a Rid),
    /// The server that owns this key. All clients with the same ready servers pick the same one, by rendezvous hashing
    /// of the key and the RIDs. Only the keys of a server that leaves move. Weights above 0, a missed probe and a full
    /// queue move none.
    Keyed(&'a ChannelName, &'a [u8]),
    /// The node that owns this key, among those that serve the channel. See [`Target::Keyed`].
    MeshKeyed(&'a MeshName, &'a ChannelName, &'a [u8]),
    /// The peer of this connection: a server, a mesh node, or a client. A client takes only messages.
    Peer(ConnectionId),
    /// The server of this channel with this RID, whatever its weight. While it is not ready and serving, the call fails with
    /// [`NoRoute::Unavailable`](crate::NoRoute::Unavailable), and goes to no other server.
    Server(&'a ChannelName, &'a Rid),
}

/// How calls by channel are spread. Each way passes over members with a full queue, and over members with a missed
/// probe while another is healthy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[doc(alias = "load balancing")]
pub enum Balancing {
    /// In turn, by weight. Each engine begins at a random place.
    #[default]
    RoundRobin,
    /// To a member with the fewest pending requests and [pending](crate::Delivery::pending) messages of this host, and among
    /// equals in turn. Messages count only if the member confirms them, and only to place a message. A request that has timed
    /// out or was cancelled counts until the member's next reply or ACK, or under a
    /// [limit](crate::Client::requests_per_member_max) while it keeps its place. A slow or hung member so gets few calls.
    FewestPending,
}

impl From<ConnectionId> for Target<'_> {
    fn from(connection: ConnectionId) -> Self {
        Self::Peer(connection)
    }
}

impl From<&Peer> for Target<'_> {
    fn from(peer: &Peer) -> Self {
        Self::Peer(peer.connection())
    }
}

impl<'a> Target<'a> {
    #[inline]
    pub(crate) fn channel(self) -> Option<&'a ChannelName> {
        match self {
            Self::Channel(channel)
            | Self::Keyed(channel, _)
            | Self::Server(channel, _)
            | Self::MeshKeyed(_, channel, _)
            | Self::MeshChannel(_, channel) => Some(channel),
            Self::Node(..) | Self::Peer(_) => None,
        }
    }

    /// Returns the channel and the key of a call by key.
    #[inline]
    pub(crate) fn keyed(self) -> Option<(&'a ChannelName, &'a [u8])> {
        match self {
            Self::Keyed(channel, key) | Self::MeshKeyed(_, channel, key) => Some((channel, key)),
            _ => None,
        }
    }
}

impl<'a> From<&'a ChannelName> for Target<'a> {
    fn from(channel: &'a ChannelName) -> Self {
        Self::Channel(channel)
    }
}

impl<'a> From<(&'a MeshName, &'a ChannelName)> for Target<'a> {
    fn from((mesh, channel): (&'a MeshName, &'a ChannelName)) -> Self {
        Self::MeshChannel(mesh, channel)
    }
}

/// A server has no such short form: write [`Target::Server`]. A second pair with an RID would make this call ambiguous:
///
/// ```
/// # fn call(engine: &mut wakeful::Engine, rid: wakeful::Rid) -> Result<(), Box<dyn std::error::Error>> {
/// engine.send((&"lobby".parse()?, &rid), &[b"hello"])?;
/// # Ok(())
/// # }
/// ```
impl<'a> From<(&'a MeshName, &'a Rid)> for Target<'a> {
    fn from((mesh, rid): (&'a MeshName, &'a Rid)) -> Self {
        Self::Node(mesh, rid)
    }
}

/// The result of choosing a connection for a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Destination {
    /// The call goes to this connection.
    Connection(ConnectionIx),
    /// No member of the channel has room. This is one of them.
    Full(ConnectionIx),
    /// A suitable peer is known, but none is ready.
    Unavailable,
    /// No suitable peer is known.
    NotFound,
}

/// Whether a member can take a call now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fitness {
    /// Ready and serving.
    Ready,
    /// Not ready, or still preparing. As far as is known, the member serves or will serve.
    NotReady,
    /// Draining, or otherwise out of service. Such a member is never picked, whether its connection is ready
    /// or only admitted.
    NotServing,
}

impl Fitness {
    /// Returns the fitness of a connection's peer.
    pub(crate) fn of(connection: Option<&Connection>) -> Self {
        match connection {
            Some(connection) if connection.stands() => match connection.peer_state {
                HostState::Serving if connection.is_in_use() => Self::Ready,
                HostState::Serving | HostState::Preparing => Self::NotReady,
                _ => Self::NotServing,
            },
            // Before its admission and after its end, the peer's state is unknown.
            _ => Self::NotReady,
        }
    }
}

/// The result of picking a member for a channel call (contract §5).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Selection<K> {
    /// This member takes the call.
    Member(K),
    /// No member is ready, but at least one member of weight above 0 is in service.
    Unavailable,
    /// No member is known, or all members have weight 0 or are out of service.
    NotFound,
}

/// The members of one channel.
#[derive(Debug)]
pub(crate) struct Selector<K> {
    /// Sorted by number, so that the picks never depend on the order of arrival.
    members: Vec<Candidate<K>>,
    /// A random number that decides the first pick, until that is made.
    first_pick: Option<u64>,
    /// The place of the member that wins a tie. Under equal weights, that is the next in turn.
    start: usize,
    /// Whether all weights above 0 are equal. The members then take turns, which needs no credit.
    is_even: bool,
}

#[derive(Debug, Clone, Copy)]
struct Candidate<K> {
    number: K,
    weight: Weight,
    /// Whether the member is ready at the current pick.
    ready: bool,
    /// Credit that the member has earned and not spent. Normally it lies between minus the price of one pick
    /// and plus that price.
    credit: i64,
}

impl<K> Default for Selector<K> {
    fn default() -> Self {
        Self { members: Vec::new(), first_pick: None, start: 0, is_even: true }
    }
}

impl<K: Copy + Ord> Selector<K> {
    pub(crate) fn beginning_at(random: u64) -> Self {
        Self { first_pick: Some(random), ..Self::default() }
    }

    /// Adds a member, or changes the weight of a member. The next pick uses the new weight.
    pub(crate) fn set(&mut self, number: K, weight: Weight) {
        match self.find(number) {
            Ok(at) => {
                self.members[at].weight = weight;
                self.compare_weights();
            }
            Err(at) => {
                // One comparison is enough, so a long list of new members takes linear time.
                let first = self.members.iter().map(|member| member.weight).find(|first| first.get() > 0);
                self.is_even =
                    first.is_none_or(|first| self.is_even && (weight.get() == 0 || weight == first));
                self.members.insert(at, Candidate { number, weight, ready: false, credit: 0 });
                self.start += usize::from(at < self.start);
            }
        }
    }

    /// Removes a member. Returns false if there was none with this number.
    pub(crate) fn remove(&mut self, number: K) -> bool {
        let Ok(at) = self.find(number) else { return false };
        self.members.remove(at);
        self.start -= usize::from(at < self.start);
        self.compare_weights();
        true
    }

    /// Removes all members for which `is_kept` is false, in one pass.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(K) -> bool) {
        self.start -= self.members[..self.start].iter().filter(|member| !is_kept(member.number)).count();
        self.members.retain(|member| is_kept(member.number));
        self.compare_weights();
    }

    fn compare_weights(&mut self) {
        let mut weights = self.members.iter().map(Candidate::earns).filter(|weight| *weight > 0);
        self.is_even = weights.next().is_none_or(|first| weights.all(|weight| weight == first));
    }

    pub(crate) fn contains(&self, number: K) -> bool {
        self.find(number).is_ok()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = K> {
        self.members.iter().map(|member| member.number)
    }

    /// Returns the members that can be picked at all.
    pub(crate) fn members(&self) -> impl Iterator<Item = K> {
        self.members.iter().filter(|member| member.weight.get() > 0).map(|member| member.number)
    }

    #[inline]
    pub(crate) fn only(&self) -> Option<K> {
        match self.members[..] {
            [only] if only.weight.get() > 0 => Some(only.number),
            _ => None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Picks the member for one call: in O(1) under equal weights, and in O(members) otherwise.
    ///
    /// Calls `fitness` at most once for each member, and tells it whether the member is known to have been
    /// ready at the last pick. `rank` orders the members for the first pick, so that a seed repeats it.
    #[inline]
    pub(crate) fn pick_ranked<R: Ord>(
        &mut self,
        mut fitness: impl FnMut(K, bool) -> Fitness,
        rank: impl Fn(K) -> R,
    ) -> Selection<K> {
        if !self.is_even || self.first_pick.is_some() {
            return self.pick_one(fitness, rank);
        }
        let (mut at, mut none) = (self.start, Selection::NotFound);
        for _ in 0..self.members.len() {
            at = if at < self.members.len() { at } else { 0 };
            let Candidate { number, weight, .. } = self.members[at];
            at += 1;
            match if weight.get() == 0 { Fitness::NotServing } else { fitness(number, false) } {
                Fitness::Ready => {
                    self.start = at;
                    return Selection::Member(number);
                }
                Fitness::NotReady => none = Selection::Unavailable,
                Fitness::NotServing => {}
            }
        }
        none
    }

    #[cfg(test)]
    fn pick(&mut self, mut fitness: impl FnMut(K) -> Fitness) -> Selection<K> {
        self.pick_ranked(|number, _| fitness(number), |number| number)
    }

    #[inline(never)]
    fn pick_one<R: Ord>(
        &mut self,
        mut fitness: impl FnMut(K, bool) -> Fitness,
        rank: impl Fn(K) -> R,
    ) -> Selection<K> {
        let mut serving = false;
        let mut price = 0;
        for member in &mut self.members {
            let fitness = if member.weight.get() == 0 {
                Fitness::NotServing
            } else {
                fitness(member.number, member.ready)
            };
            serving |= fitness != Fitness::NotServing;
            member.ready = fitness == Fitness::Ready;
            if member.ready {
                price += member.earns();
            } else {
                // A member that was not ready starts again with a credit of 0.
                member.credit = 0;
            }
        }
        let is_first = price > 0 && self.draw_start(price, rank);
        if is_first && self.is_even {
            self.start += 1;
            return Selection::Member(self.members[self.start - 1].number);
        }
        let mut best: Option<&mut Candidate<K>> = None;
        let start = self.start.min(self.members.len());
        let (before, after) = self.members.split_at_mut(start);
        for member in after.iter_mut().chain(before).filter(|member| member.ready) {
            // The credit exceeds these bounds only after a change of the weights or of the ready members. The
            // clamp keeps such old credit from distorting the next picks.
            member.credit = member.credit.clamp(-price, price) + member.earns();
            if best.as_ref().is_none_or(|best| member.goes_before(best, price) && !is_first) {
                best = Some(member);
            }
        }
        match best {
            Some(member) => {
                member.credit -= price;
                Selection::Member(member.number)
            }
            None if serving => Selection::Unavailable,
            None => Selection::NotFound,
        }
    }

    /// Draws the first member by weight, so that many short-lived clients spread like one. Returns whether this is
    /// the first pick.
    fn draw_start<R: Ord>(&mut self, price: i64, rank: impl Fn(K) -> R) -> bool {
        let Some(random) = self.first_pick.take() else { return false };
        let mut left = i64::from(random as u32) % price;
        let mut ready: Vec<_> = self.members.iter().enumerate().filter(|(_, member)| member.ready).collect();
        ready.sort_by_key(|(_, member)| rank(member.number));
        let drawn = ready.into_iter().find(|(_, member)| {
            left -= member.earns();
            left < 0
        });
        self.start = drawn.map_or(0, |(at, _)| at);
        true
    }

    fn find(&self, number: K) -> Result<usize, usize> {
        self.members.binary_search_by_key(&number, |member| member.number)
    }
}

impl<K: Copy> Candidate<K> {
    fn earns(&self) -> i64 {
        i64::from(self.weight.get())
    }

    /// Returns whether this member is picked before the other. A member with credit goes before one without.
    /// Otherwise the member that would sooner fall a whole pick behind goes first.
    ///
    /// The products of a price and a weight stay far below the limit of an `i64`, even for 2^32 members.
    fn goes_before(&self, other: &Self, price: i64) -> bool {
        match (self.credit > 0, other.credit > 0) {
            (true, false) => true,
            (false, true) => false,
            _ => (price - self.credit) * other.earns() < (price - other.credit) * self.earns(),
        }
    }
}

#[cfg(test)]
mod tests;
