//! The calls that wait for a peer, for room or for a place. The queue holds no payload, and says only whose turn it is to try again.
//!
//! Each call waits in the [line](super::goal) of its destination. A line whose call the engine has refused is *blocked*, and filed under its
//! *obstacle*. An event unblocks only the lines whose obstacle it can have cleared, so a turn costs nothing for the others.
//!
//! A waiter of a line that is not blocked gets a *grant*, and is woken. Outside a pool, the oldest waiters have the grants, as many as the
//! line's *window*. It is one after a refusal, and grows by one with each accepted call. So scarce room goes to the oldest call, and plenty of
//! room soon goes to all. A call with a grant still follows some earlier ones: see [`Caller`].
//! If it tries too early, the window shrinks to the calls before it, and the others are woken again in their order.
//!
//! A line that can use any member of a pool has one grant for each free place, so all are filled at once. A pool's other lines have one.
//! Within a pool, the older request goes first: a grant is put off, or taken back, while an older request could need the same place.
//!
//! For example, request 1 waits for the owner of its key, A, and requests 2 and 3 for any member. Places return at A and B. Requests 1 and 2
//! get grants. A new request for B waits for them, because it is younger.
//!
//! A woken call may never try, as a future in a `select!` whose other arm is busy. If it holds up another for three looks, it is dropped
//! from its line. It joins again with its old ticket if it ever tries.

mod grants;
mod groups;
mod line;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::RandomState;
use std::time::{Duration, Instant};

use smallvec::SmallVec;

use self::groups::Group;
pub use self::line::Caller;
use self::line::Line;
use super::goal::{Filing, Goal, LineId, Need, Route};
use super::source::Source;
use super::start::Start;
use crate::clock::RealTime;
use crate::collections::route_hash::RouteHashes;
use crate::engine::Engine;
use crate::error::{NoRoute, SendError};
use crate::host::{Event, SessionEvent};
use crate::state::Core;
use crate::state::topology::handover::Awaited;

/// The position of a call in the order of all calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    /// The queue or the places of one member.
    Room(Source),
    /// The places of all members of a channel.
    AnyPlace,
    /// Full members or subscribers, or the earlier owner of a key. Any `Event::Writable` can end this wait.
    AnyRoom,
    RequestsMax,
    Route,
}

struct Waiter<W> {
    line: LineId,
    caller: Caller,
    waker: W,
    /// For a call by key, its class and the hash of its key.
    key: Option<(u64, u64)>,
    is_call: bool,
}

/// The waiting calls of one engine. `W` is what its layer needs to wake one.
pub struct WaitQueue<W> {
    look_interval: Duration,
    waiters: BTreeMap<Ticket, Waiter<W>>,
    lines: HashMap<LineId, Line, RouteHashes>,
    groups: HashMap<u64, Group, RouteHashes>,
    blocked: BTreeSet<(Obstacle, LineId)>,
    /// The lines that are not blocked, and may need a further grant.
    ready: BTreeSet<LineId>,
    /// The grants in pools.
    grants: BTreeMap<Ticket, Need>,
    /// The waiters that were woken and have not tried, each with the looks since.
    woken: BTreeMap<Ticket, u8>,
    /// Those of them that the layer has not been told.
    to_wake: Vec<Ticket>,
    look_at: Option<RealTime>,
    /// Whether a woken call may have begun to hold up another since the last look, or still does.
    needs_look: bool,
    start: Start,
    issued: u64,
    calls: usize,
    /// The engine's count of returned places when the lines were last unblocked for it.
    places_freed: u64,
    /// The engine's `reads_between_turns` at the end of the last turn.
    reads: u64,
    hasher: RandomState,
}

impl<W: Clone> WaitQueue<W> {
    /// Returns an empty queue. `look_interval` is the least time between two looks for woken calls that do not try.
    pub fn new(look_interval: Duration) -> Self {
        let (waiters, lines, groups, blocked, ready, grants, woken, to_wake, start) = Default::default();
        let (issued, calls, places_freed, hasher) = (0, 0, 0, RandomState::new());
        Self {
            look_interval,
            waiters,
            lines,
            groups,
            blocked,
            ready,
            grants,
            woken,
            to_wake,
            look_at: None,
            needs_look: false,
            start,
            issued,
            calls,
            places_freed,
            reads: 0,
            hasher,
        }
    }

    /// Returns whether a new call may try without asking [`holds_back`](Self::holds_back).
    #[inline]
    pub fn is_clear(&self, engine: &Engine) -> bool {
        self.waiters.is_empty() && self.start.is_over(engine.core_ref())
    }

    /// Returns whether a call waits for a pool.
    pub fn is_in_pool(&self, ticket: Ticket) -> bool {
        self.waiters.get(&ticket).is_some_and(|it| self.lines[&it.line].route.pool.is_some())
    }

    /// Returns whether a call has a reason to try again.
    pub fn is_woken(&self, ticket: Ticket) -> bool {
        self.woken.contains_key(&ticket) || !self.waiters.contains_key(&ticket)
    }

    // ---- Calls ----

    /// Returns what keeps a call waiting, or `None` if it must try now. That attempt must end in [`refuse`](Self::refuse), or, if the call
    /// has a `ticket` by then, in [`leave`](Self::leave).
    pub fn holds_back(
        &mut self,
        engine: &mut Engine,
        goal: Goal<'_>,
        ticket: &mut Option<Ticket>,
        (caller, waker): (Caller, &W),
    ) -> Option<SendError> {
        let core = engine.core_ref();
        self.follow_places(core);
        ticket.inspect(|ticket| _ = self.woken.remove(ticket));
        let mut was_granted = false;
        if let Some((ticket, waiter)) = ticket.and_then(|it| Some((it, self.waiters.get_mut(&it)?))) {
            waiter.waker.clone_from(waker);
            was_granted = self.lines[&waiter.line].granted.contains(&ticket);
        } else if !self.waiters.is_empty() {
            let filing = Filing::of(core, &self.hasher, goal, self.issued);
            let (route, awaited) = self.route(core, &filing);
            if ticket.is_some() || self.must_join(&route, caller) {
                self.join(core, ticket, (goal, filing, route, awaited), (caller, waker));
            }
        }
        self.settle(engine);
        // A hasty call shortens the start even while it waits behind others.
        let is_early =
            matches!(goal, Goal::Call { to, timeout, .. } if self.start.holds_back(engine, to, timeout));
        if let Some(error) = ticket.and_then(|ticket| self.use_grant(ticket, was_granted)) {
            self.settle(engine);
            return Some(error);
        }
        let error = SendError::RouteNotConnected(NoRoute::Unavailable);
        is_early.then(|| {
            self.refuse(engine, goal, ticket, (caller, waker), error);
            error
        })
    }

    /// Notes that the engine has refused a call with an error that its goal [outlasts](Goal::outlasts).
    pub fn refuse(
        &mut self,
        engine: &mut Engine,
        goal: Goal<'_>,
        ticket: &mut Option<Ticket>,
        (caller, waker): (Caller, &W),
        error: SendError,
    ) {
        let core = engine.core_ref();
        self.follow_places(core);
        // The attempt can have changed the route, so the call is filed anew.
        let filing = Filing::of(core, &self.hasher, goal, self.issued);
        let (route, awaited) = self.route(core, &filing);
        ticket.inspect(|ticket| _ = self.remove(*ticket));
        let id = route.line;
        let own = self.join(core, ticket, (goal, filing, route, awaited), (caller, waker));
        self.unblock_line(id);
        let (Some(line), Some(waiter)) = (self.lines.get_mut(&id), self.waiters.get(&own)) else {
            return;
        };
        let obstacle = match (error, &line.route) {
            (SendError::TooManyRequests, _) => Obstacle::RequestsMax,
            (SendError::RouteNotConnected(_), _) => Obstacle::Route,
            // A call by key waits for its owner only if that owner has refused it. A refusal polls, and so can move the key.
            // The `Event::Writable` that follows then does not name the new owner.
            (_, Route { member: Some(member), .. })
                if waiter.key.is_none()
                    || core.sending.refused_by.map(Source::Connection) == Some(*member) =>
            {
                Obstacle::Room(*member)
            }
            (_, Route { any_of: Some(_), .. }) => Obstacle::AnyPlace,
            _ => Obstacle::AnyRoom,
        };
        let had_route = !matches!(std::mem::replace(&mut line.error, error), SendError::RouteNotConnected(_));
        line.obstacle = Some(obstacle);
        if line.route.pool.is_none() {
            line.shrink_window(Ticket(0));
        }
        self.blocked.insert((obstacle, id));
        // The wait for a peer can have a limit of its own, which must begin for all.
        if had_route && obstacle == Obstacle::Route {
            self.wake_line(id);
            self.woken.remove(&own);
        }
        self.settle(engine);
    }

    /// Removes a call that `was_accepted`, or waits no longer.
    pub fn leave(&mut self, engine: &mut Engine, ticket: Ticket, was_accepted: bool) {
        let (core, id) = (engine.core_ref(), self.waiters.get(&ticket).map(|it| it.line));
        self.follow_places(core);
        if let Some(line) = id.and_then(|id| self.lines.get_mut(&id)) {
            line.has_cancellation |= !was_accepted && line.obstacle.is_none();
        }
        self.remove(ticket);
        if let Some(id) = id.filter(|_| was_accepted)
            && let Some(line) = self.lines.get_mut(&id)
        {
            line.note_accepted();
            // If it has taken its member's last place, the next request need not try to learn that.
            if let (Some(_), Some(member), None) = (line.route.pool, line.route.member, line.obstacle)
                && member.has_place(core) == Some(false)
            {
                (line.error, line.obstacle) = (SendError::WouldBlock, Some(Obstacle::Room(member)));
                self.blocked.insert((Obstacle::Room(member), id));
            }
        }
        self.settle(engine);
    }

    fn must_join(&self, route: &Route, caller: Caller) -> bool {
        let line = self.lines.get(&route.line);
        if route.pool.is_some() {
            line.is_some() || !self.ready.is_empty() || self.grants.values().any(|it| it.pool == route.pool)
        } else {
            line.is_some_and(|line| !line.lets_pass(caller))
        }
    }

    fn join(
        &mut self,
        core: &Core,
        ticket: &mut Option<Ticket>,
        (goal, filing, route, awaited): (Goal<'_>, Filing, Route, Option<Awaited>),
        (caller, waker): (Caller, &W),
    ) -> Ticket {
        self.issued += 1;
        let (ticket, mut key) = (*ticket.get_or_insert(Ticket(self.issued)), None);
        if let Filing::Keyed(class, hash) = filing {
            key = Some((class.id, hash));
            let group = self.groups.entry(class.id).or_insert_with(|| Group::new(core, class));
            group.add((hash, ticket), awaited);
        }
        let is_call = !matches!(goal, Goal::Change);
        self.calls += usize::from(is_call);
        self.insert(ticket, Waiter { line: route.line, caller, waker: waker.clone(), key, is_call }, route);
        ticket
    }

    fn insert(&mut self, ticket: Ticket, waiter: Waiter<W>, route: Route) {
        let id = route.line;
        let line = self.lines.entry(id).or_insert_with(|| Line::new(route.clone()));
        line.route = route;
        line.add(ticket, waiter.caller);
        self.needs_look = true;
        if line.obstacle.is_none() {
            self.ready.insert(id);
        }
        self.waiters.insert(ticket, Waiter { line: id, ..waiter });
    }

    fn remove(&mut self, ticket: Ticket) -> Option<()> {
        let waiter = self.take_from_line(ticket)?;
        self.woken.remove(&ticket);
        self.calls -= usize::from(waiter.is_call);
        let (class, key) = waiter.key?;
        if self.groups.get_mut(&class)?.remove((key, ticket)) {
            self.groups.remove(&class);
        }
        Some(())
    }

    fn take_from_line(&mut self, ticket: Ticket) -> Option<Waiter<W>> {
        let waiter = self.waiters.remove(&ticket)?;
        let line = self.lines.get_mut(&waiter.line)?;
        self.grants.remove(&ticket);
        let was_first = line.remove(ticket, waiter.caller);
        let is_empty = line.waiting.is_empty() && line.granted.is_empty();
        // The next call may be smaller, or have another key. Free places are counted again only after the last grant.
        if was_first && (line.granted.is_empty() || line.route.pool.is_none()) {
            self.unblock_line(waiter.line);
        }
        if is_empty {
            self.lines.remove(&waiter.line);
        }
        Some(waiter)
    }

    // ---- Changes of the engine ----

    /// Notes an event, unless it only brings a record for the program.
    pub fn note(&mut self, event: &Event<'_>) {
        match event {
            _ if self.blocked.is_empty() => {}
            Event::Completed { .. } | Event::Session(SessionEvent::Completed { .. }) => {
                self.unblock(Obstacle::RequestsMax);
            }
            Event::Writable { peer, .. } => {
                peer.inspect(|peer| self.unblock(Obstacle::Room(Source::Connection(peer.connection()))));
                self.unblock(Obstacle::AnyPlace);
                self.unblock(Obstacle::AnyRoom);
            }
            Event::Session(SessionEvent::Writable { session, .. } | SessionEvent::Closed { session, .. }) => {
                self.unblock(Obstacle::Room(Source::Session(session.id())));
            }
            Event::Session(_) | Event::Gap { .. } | Event::CaughtUp { .. } => {}
            _ => self.unblock_all(),
        }
    }

    /// Call this after each turn. A peer's weight can change without an event, but only if the turn `has_read` a record that brought none,
    /// or a blocked call has read one before it.
    #[inline]
    pub fn follow(&mut self, engine: &mut Engine, has_read: bool) {
        if !self.is_clear(engine) {
            self.follow_turn(engine, has_read);
        }
    }

    fn follow_turn(&mut self, engine: &mut Engine, has_read: bool) {
        let reads = engine.core_ref().sending.reads_between_turns;
        let has_read_before = std::mem::replace(&mut self.reads, reads) != reads;
        if self.start.follow(engine.core_ref()) || has_read || has_read_before {
            self.unblock(Obstacle::Route);
        }
        let core = engine.core_ref();
        self.follow_places(core);
        for class in self.groups.keys().copied().collect::<SmallVec<_, 4>>() {
            self.follow_owners(core, class);
            self.follow_handovers(core, class);
        }
        if self.look_at.take_if(|at| *at <= core.clock.now()).is_some() {
            self.look();
        }
        self.settle(engine);
    }

    /// Lets all lines try again, after a change of which no event tells.
    pub fn follow_change(&mut self, engine: &mut Engine) {
        self.unblock_all();
        self.follow(engine, false);
    }

    /// A returned place is known a turn before its `Event::Writable`.
    fn follow_places(&mut self, core: &Core) {
        if std::mem::replace(&mut self.places_freed, core.sending.places_freed) != self.places_freed {
            self.unblock(Obstacle::AnyPlace);
            let has_place = |(obstacle, line): &&(Obstacle, LineId)| {
                matches!(obstacle, Obstacle::Room(member) if member.has_place(core) == Some(true))
                    && self.lines[line].route.pool.is_some()
            };
            for (_, line) in self.blocked.iter().filter(has_place).copied().collect::<SmallVec<_, 8>>() {
                self.unblock_line(line);
            }
        }
    }

    fn unblock(&mut self, obstacle: Obstacle) {
        let lines = (obstacle, LineId(0))..=(obstacle, LineId(u64::MAX));
        while let Some(&(_, id)) = self.blocked.range(lines.clone()).next() {
            self.unblock_line(id);
        }
    }

    fn unblock_all(&mut self) {
        while let Some(&(_, id)) = self.blocked.first() {
            self.unblock_line(id);
        }
    }

    fn unblock_line(&mut self, id: LineId) {
        if let Some(obstacle) = self.lines.get_mut(&id).and_then(|line| line.obstacle.take()) {
            self.blocked.remove(&(obstacle, id));
        }
        self.ready.insert(id);
    }

    // ---- What the layer must do ----

    /// Returns whether [`take_woken`](Self::take_woken) may have any.
    #[inline]
    pub fn has_woken(&self) -> bool {
        !self.to_wake.is_empty()
    }

    /// Returns the calls to wake, in their order. Do that after each change of the queue.
    pub fn take_woken(&mut self) -> impl Iterator<Item = (Ticket, &W)> {
        let tickets = self.to_wake.drain(..).filter(|ticket| self.woken.contains_key(ticket));
        tickets.filter_map(|ticket| Some((ticket, &self.waiters.get(&ticket)?.waker)))
    }

    /// Returns when a turn must come at the latest.
    #[inline]
    pub fn due_at(&self, engine: &Engine) -> Option<Instant> {
        if self.waiters.is_empty() {
            return None;
        }
        let at = self.look_at.map(RealTime::as_clock).into_iter().chain(self.start.due_at()).min()?;
        Some(engine.core_ref().clock.instant(at))
    }
}
