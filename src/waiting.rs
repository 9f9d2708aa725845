//! The queue in which tokio and Python keep the requests that wait for a place in a *pool*: a client or mesh node with
//! `requests_per_member_max`. It holds no payload, and says only whose turn it is to try again.
//!
//! Requests get places in the order of their calls. One FIFO would not do, because a request for a busy member would hold up those that
//! an idle one could take. So there is a *line* for each destination. A line whose first request the engine has refused is *blocked*
//! until something changes. Only the oldest request of all other lines may try.
//!
//! For example, request 1 waits for the owner of its key, A, and request 2 for any member. A place returns at B, which unblocks both
//! lines. Request 1 tries, and is refused. Request 2 then takes the place. A new call cannot take it meanwhile, because it is younger.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use crate::clock::nanos;
use crate::engine::Engine;
use crate::error::SendError;
use crate::host::Outbox;
use crate::protocol::hints;
use crate::registration::Registration;
use crate::requests::RequestId;
use crate::rng::fnv1a;
use crate::state::Core;
use crate::state::connection::sending::CallsSoFar;
use crate::state::ids::TopologyIx;
use crate::state::peer::ConnectionId;
use crate::state::topology::routing::Target;
use crate::state::topology::{Topology, handover, selection};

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

/// Returns the registration that a request goes through, if that limits the requests for each member.
fn pool_of(core: &Core, to: Target<'_>) -> Option<TopologyIx> {
    let index = match to {
        Target::Channel(channel) | Target::Keyed(channel, _) | Target::Server(channel, _) => {
            core.topologies.client(channel)
        }
        Target::MeshChannel(mesh, _) | Target::MeshKeyed(mesh, ..) | Target::Node(mesh, _) => {
            core.topologies.mesh(mesh)
        }
        Target::Peer(id) => core.table.find(id).map(|it| it.topology),
    };
    index.filter(|index| core.topologies.get(*index).policy.requests_per_member_max.is_some())
}

/// The position of a request in the order of calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// What the requests of one line wait for. It must name all of that, or a request could stay in a blocked line although it may go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Destination {
    pool: TopologyIx,
    /// A hash of the target without its key.
    target: u64,
    /// For a call by key: the key's owner, and the digest of the members among which it was chosen.
    owner: Option<ConnectionId>,
    members: u64,
    /// Under `keep_key_order`: the calls that the key's earlier owner must finish first.
    awaited: Option<CallsSoFar>,
}

impl Destination {
    /// Returns whether another line may have been formed before a key has moved here. An older request with that key may then still be in
    /// it, and must try first.
    fn may_share_keys_with(self, other: Self) -> bool {
        other != self
            && other.target == self.target
            && (other.members != self.members || other.awaited.is_some())
    }
}

#[derive(Debug)]
struct Line<W> {
    destination: Destination,
    /// Never empty.
    waiters: BTreeMap<Ticket, W>,
    /// The engine's last refusal.
    error: SendError,
    is_blocked: bool,
}

/// The waiting requests of one engine. `W` is what its user needs to wake one.
#[derive(Debug)]
pub struct WaitQueue<W> {
    lines: Vec<Line<W>>,
    issued: u64,
    /// The engine's count of returned places when the lines were last unblocked.
    places_freed: u64,
    hasher: RandomState,
}

impl<W> Default for WaitQueue<W> {
    fn default() -> Self {
        Self { lines: Vec::new(), issued: 0, places_freed: 0, hasher: RandomState::new() }
    }
}

impl<W> WaitQueue<W> {
    /// Returns whether no request waits.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Returns how many requests wait.
    pub fn len(&self) -> usize {
        self.lines.iter().map(|line| line.waiters.len()).sum()
    }

    /// Returns whether a request waits for a place at this registration. A pause there could hold the late answer that returns one.
    pub fn waits_at(&self, outbox: &Outbox<'_>, end: &Registration) -> bool {
        let pool = match end {
            Registration::Client(channel) => outbox.core.topologies.client(channel),
            Registration::MeshNode(mesh) => outbox.core.topologies.mesh(mesh),
            _ => None,
        };
        self.lines
            .iter()
            .any(|line| Some(line.destination.pool) == pool && line.error == SendError::WouldBlock)
    }

    /// Puts a request into the line of its destination, with its earlier `ticket` or behind all others. Call this before each attempt,
    /// because a key can have moved. Returns `None` if the target is no pool, so that the request does not belong here.
    pub fn join(
        &mut self,
        engine: &Engine,
        to: Target<'_>,
        ticket: Option<Ticket>,
        waiter: W,
    ) -> Option<Ticket> {
        self.follow(engine);
        let destination = self.destination(engine.core_ref(), to);
        let is_new = ticket.and_then(|it| self.line_of(it)).map(|line| line.destination) != destination;
        if let Some(ticket) = ticket.filter(|_| is_new) {
            self.leave(ticket);
        }
        let destination = destination?;
        if is_new {
            for line in &mut self.lines {
                line.is_blocked &= !destination.may_share_keys_with(line.destination);
            }
        }
        let ticket = ticket.unwrap_or_else(|| {
            self.issued += 1;
            Ticket(self.issued)
        });
        if let Some(line) = self.lines.iter_mut().find(|line| line.destination == destination) {
            line.waiters.insert(ticket, waiter);
        } else {
            let waiters = BTreeMap::from([(ticket, waiter)]);
            self.lines.push(Line { destination, waiters, error: SendError::WouldBlock, is_blocked: false });
        }
        Some(ticket)
    }

    /// Returns what keeps a request waiting, or `None` if it may try.
    pub fn holds_back(&self, ticket: Ticket) -> Option<SendError> {
        self.line_of(ticket).filter(|_| self.next() != Some(ticket)).map(|line| line.error)
    }

    /// Notes that the engine has refused a request, which goes on waiting.
    pub fn block(&mut self, ticket: Ticket, error: SendError) {
        if let Some(line) = self.lines.iter_mut().find(|line| line.waiters.contains_key(&ticket)) {
            (line.error, line.is_blocked) = (error, true);
        }
    }

    /// Removes a request that was accepted, or waits no longer.
    pub fn leave(&mut self, ticket: Ticket) {
        self.lines.retain_mut(|line| {
            let was_first = line.waiters.keys().next() == Some(&ticket);
            // The next request may be smaller, or have another key.
            line.is_blocked &= !was_first;
            line.waiters.remove(&ticket);
            !line.waiters.is_empty()
        });
    }

    /// Removes the requests for which `is_kept` is false.
    pub fn retain(&mut self, mut is_kept: impl FnMut(&mut W) -> bool) {
        self.lines.retain_mut(|line| {
            let before = line.waiters.len();
            line.waiters.retain(|_, waiter| is_kept(waiter));
            line.is_blocked &= line.waiters.len() == before;
            !line.waiters.is_empty()
        });
    }

    /// Lets the lines try again whose refusal may be over. For `WouldBlock`, call this at `Event::Writable`.
    pub fn unblock(&mut self, may_be_over: impl Fn(SendError) -> bool) {
        self.lines.iter_mut().for_each(|line| line.is_blocked &= !may_be_over(line.error));
    }

    /// Lets all lines try again if a place has returned. That is known a turn before `Event::Writable`.
    #[inline]
    pub fn follow(&mut self, engine: &Engine) {
        let freed = engine.core_ref().sending.places_freed;
        if std::mem::replace(&mut self.places_freed, freed) != freed {
            self.unblock(|_| true);
        }
    }

    /// Returns the request that may try now. Wake it after each change of the queue.
    pub fn next(&self) -> Option<Ticket> {
        self.lines
            .iter()
            .filter(|line| !line.is_blocked)
            .filter_map(|line| line.waiters.keys().next().copied())
            .min()
    }

    /// Returns the waiter of a request.
    pub fn waiter(&mut self, ticket: Ticket) -> Option<&mut W> {
        self.lines.iter_mut().find_map(|line| line.waiters.get_mut(&ticket))
    }

    /// Returns the waiters of all requests.
    pub fn waiters(&mut self) -> impl Iterator<Item = &mut W> {
        self.lines.iter_mut().flat_map(|line| line.waiters.values_mut())
    }

    fn line_of(&self, ticket: Ticket) -> Option<&Line<W>> {
        self.lines.iter().find(|line| line.waiters.contains_key(&ticket))
    }

    fn destination(&self, core: &Core, to: Target<'_>) -> Option<Destination> {
        let pool = pool_of(core, to)?;
        let (rid, peer) = match to {
            Target::Server(_, rid) | Target::Node(_, rid) => (Some(rid), None),
            Target::Peer(id) => (None, Some(id)),
            _ => (None, None),
        };
        let target = self.hasher.hash_one((pool, to.channel(), to.keyed().is_some(), rid, peer));
        let Some((channel, key)) = to.keyed() else {
            return Some(Destination { pool, target, owner: None, members: 0, awaited: None });
        };
        let Topology { end, handovers, .. } = core.topologies.get(pool);
        let owner = selection::owner(end, &core.table, channel, key).map(|it| it.id);
        let is_finished = |calls| handover::is_finished(&core.table, &core.requests, calls);
        let awaited = owner
            .zip(handovers.get(channel))
            .and_then(|(owner, it)| it.awaited(fnv1a(key), owner, is_finished));
        Some(Destination {
            pool,
            target,
            owner,
            members: selection::digest(end, &core.table, channel),
            awaited,
        })
    }
}
