//! The calls that wait for a ready peer or for room. Each destination has its own line, first come, first served. A
//! waiting call keeps its own bytes, and only the first of a line is woken to try again.
//!
//! A future may be woken and not polled, as in a `select!` whose other arm is busy. It then loses its place until its next poll.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::RangeInclusive;
use std::task::Waker;
use std::time::{Duration, Instant};

use smallvec::SmallVec;
use wakeful::{ChannelName, NoRoute, SendError, Target};

use crate::clock;
use crate::queue::Wakeups;

/// A woken future must be polled within so many looks, which lie at least this far apart. Time alone would not do: after a
/// thread was blocked, each task must get to run first.
pub(crate) const TIMEOUT: (u8, Duration) = (3, Duration::from_millis(10));

/// The engine's queues have separate room for records up to this size, so those do not wait behind larger ones.
const SMALL_BYTES_MAX: usize = 4096;

/// What a future waits for.
#[derive(Clone, Copy)]
pub(crate) enum Wait<'a> {
    /// That the engine takes a call. Requests have a limit of their own, so messages do not wait behind them.
    Call { to: Target<'a>, parts: &'a [&'a [u8]], is_request: bool },
    /// That all subscribers of a topic have room.
    Publish { channel: &'a ChannelName, topic: &'a [u8] },
    /// A state of the engine. Such a future is alone in its line.
    State,
}

impl Wait<'_> {
    /// Returns whether a later attempt could succeed after this error.
    pub(crate) fn outlasts(self, error: SendError) -> bool {
        match (self, error) {
            (Self::Call { to: Target::Peer(_), .. }, SendError::RouteNotConnected(why)) => {
                why == NoRoute::Unavailable
            }
            (_, SendError::WouldBlock | SendError::TooManyRequests | SendError::RouteNotConnected(_)) => true,
            _ => false,
        }
    }
}

/// A place in a line.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket {
    line: u64,
    number: u64,
}

struct Waiter {
    waker: Waker,
    /// What keeps it waiting.
    error: SendError,
    /// For how many looks it was woken and not polled.
    woken: Option<u8>,
}

impl Waiter {
    fn wake(&mut self, wakeups: &mut Wakeups) {
        self.woken.get_or_insert(0);
        wakeups.push(self.waker.clone());
    }
}

pub(crate) struct Lines {
    waiting: BTreeMap<Ticket, Waiter>,
    /// When to look for futures that are not polled.
    pub(crate) due_at: Option<Instant>,
    driver: wakeful::Waker,
    issued: u64,
    /// A line is known by a hash, so that it needs no copy of its target. The key is secret, so nobody can aim at the
    /// line of another.
    hasher: RandomState,
}

impl Lines {
    pub(crate) fn new(driver: wakeful::Waker) -> Self {
        Self { waiting: BTreeMap::new(), due_at: None, driver, issued: 0, hasher: RandomState::new() }
    }
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns a place at the end of a line.
    pub(crate) fn ticket(&mut self, wait: Wait<'_>) -> Ticket {
        self.issued += 1;
        if let Wait::Publish { channel, topic } = wait {
            return Ticket { line: self.hasher.hash_one((channel, topic)), number: self.issued };
        }
        let Wait::Call { to, parts, is_request } = wait else {
            return Ticket { line: self.hasher.hash_one(self.issued), number: self.issued };
        };
        let (mesh, channel, key, peer) = match to {
            Target::Channel(channel) => (None, Some(channel), None, None),
            Target::MeshChannel(mesh, channel) => (Some(mesh), Some(channel), None, None),
            Target::Node(mesh, rid) => (Some(mesh), None, Some(rid.as_bytes()), None),
            Target::Server(channel, rid) => (None, Some(channel), Some(rid.as_bytes()), None),
            Target::Keyed(channel, key) => (None, Some(channel), Some(key), None),
            Target::MeshKeyed(mesh, channel, key) => (Some(mesh), Some(channel), Some(key), None),
            Target::Peer(connection) => (None, None, None, Some(connection)),
            _ => return self.ticket(Wait::State),
        };
        let is_small = parts.iter().map(|part| part.len()).fold(0, usize::saturating_add) <= SMALL_BYTES_MAX;
        let line = self.hasher.hash_one((
            std::mem::discriminant(&to),
            mesh,
            channel,
            key,
            peer,
            is_request,
            is_small,
        ));
        Ticket { line, number: self.issued }
    }

    /// Returns what the first of the line waits for, unless this ticket is the first.
    pub(crate) fn ahead_of(&self, ticket: Ticket) -> Option<SendError> {
        self.waiting.range(Ticket { number: 0, ..ticket }..ticket).next().map(|(_, first)| first.error)
    }

    pub(crate) fn wait(&mut self, ticket: Ticket, waker: &Waker, error: SendError) {
        self.waiting.insert(ticket, Waiter { waker: waker.clone(), error, woken: None });
        self.watch(ticket.line);
    }

    /// Gives up a place. If it was the first, the next one may try.
    pub(crate) fn leave(&mut self, ticket: Ticket, wakeups: &mut Wakeups) {
        if self.waiting.remove(&ticket).is_some() && self.ahead_of(ticket).is_none() {
            self.waiting.range_mut(places(ticket.line)).take(1).for_each(|(_, next)| next.wake(wakeups));
            self.watch(ticket.line);
        }
    }

    /// Wakes the first of each line whose error may be over. Lines can compete for the same room, so the longest wait goes first.
    pub(crate) fn wake(&mut self, wakeups: &mut Wakeups, may_be_over: impl Fn(SendError) -> bool) {
        let mut firsts = SmallVec::<Ticket, 8>::new();
        let mut after = Unbounded;
        while let Some((&ticket, first)) = self.waiting.range((after, Unbounded)).next() {
            if may_be_over(first.error) {
                firsts.push(ticket);
            }
            after = Excluded(*places(ticket.line).end());
        }
        firsts.sort_unstable_by_key(|ticket| ticket.number);
        for ticket in firsts {
            self.waiting.entry(ticket).and_modify(|first| first.wake(wakeups));
            self.watch(ticket.line);
        }
    }

    /// Makes a look due if the first of a line is woken, and holds up another.
    fn watch(&mut self, line: u64) {
        if self.due_at.is_none() && self.holds_up(line) {
            self.due_at = Some(clock::now() + TIMEOUT.1);
            self.driver.wake();
        }
    }

    fn holds_up(&self, line: u64) -> bool {
        let mut waiters = self.waiting.range(places(line));
        waiters.next().is_some_and(|(_, first)| first.woken.is_some()) && waiters.next().is_some()
    }

    /// Takes a look. Behind a forgotten future all are woken, so that other forgotten ones lose their places together.
    pub(crate) fn drop_forgotten(&mut self, wakeups: &mut Wakeups) {
        let (mut broken, mut woken) = (None, SmallVec::<u64, 8>::new());
        self.waiting.retain(|&Ticket { line, .. }, waiter| {
            waiter.woken = waiter.woken.map(|looks| looks + 1);
            if waiter.woken >= Some(TIMEOUT.0) {
                broken = Some(line);
                return false;
            }
            if broken == Some(line) {
                waiter.wake(wakeups);
            }
            if waiter.woken.is_some() && woken.last() != Some(&line) {
                woken.push(line);
            }
            true
        });
        self.due_at = woken.into_iter().any(|line| self.holds_up(line)).then(|| clock::now() + TIMEOUT.1);
    }
}

fn places(line: u64) -> RangeInclusive<Ticket> {
    Ticket { line, number: 0 }..=Ticket { line, number: u64::MAX }
}
