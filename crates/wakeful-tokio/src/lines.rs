//! The calls that wait for a ready peer or for room. Each destination has its own line, first come, first served. A
//! waiting call keeps its own bytes, and only the first of a line is woken to try again.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::Bound::{Excluded, Unbounded};
use std::task::Waker;

use wakeful::{NoRoute, SendError, Target};

use crate::queue::Wakeups;

/// The engine's queues have separate room for records up to this size, so those do not wait behind larger ones.
const SMALL_BYTES_MAX: usize = 4096;

/// What a future waits for.
#[derive(Clone, Copy)]
pub(crate) enum Wait<'a> {
    /// That the engine takes a call. Requests have a limit of their own, so messages do not wait behind them.
    Call { to: Target<'a>, parts: &'a [&'a [u8]], is_request: bool },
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

#[derive(Default)]
pub(crate) struct Lines {
    /// Each future with the error that keeps it waiting.
    waiting: BTreeMap<Ticket, (Waker, SendError)>,
    issued: u64,
    /// A line is known by a hash, so that it needs no copy of its target. The key is secret, so nobody can aim at the
    /// line of another.
    hasher: RandomState,
}

impl Lines {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns a place at the end of a line.
    pub(crate) fn ticket(&mut self, wait: Wait<'_>) -> Ticket {
        self.issued += 1;
        let Wait::Call { to, parts, is_request } = wait else {
            return Ticket { line: self.hasher.hash_one(self.issued), number: self.issued };
        };
        let (mesh, channel, key, peer) = match to {
            Target::Channel(channel) => (None, Some(channel), None, None),
            Target::MeshChannel(mesh, channel) => (Some(mesh), Some(channel), None, None),
            Target::Node(mesh, rid) => (Some(mesh), None, Some(rid.as_bytes()), None),
            Target::Keyed(channel, key) => (None, Some(channel), Some(key), None),
            Target::MeshKeyed(mesh, channel, key) => (Some(mesh), Some(channel), Some(key), None),
            Target::Peer(connection) => (None, None, None, Some(connection)),
            _ => return self.ticket(Wait::State),
        };
        let is_small = parts.iter().map(|part| part.len()).sum::<usize>() <= SMALL_BYTES_MAX;
        let line = self.hasher.hash_one((mesh, channel, key, peer, is_request, is_small));
        Ticket { line, number: self.issued }
    }

    /// Returns what the first of the line waits for, unless this ticket is the first.
    pub(crate) fn ahead_of(&self, ticket: Ticket) -> Option<SendError> {
        self.waiting.range(Ticket { number: 0, ..ticket }..ticket).next().map(|(_, (_, error))| *error)
    }

    pub(crate) fn wait(&mut self, ticket: Ticket, waker: &Waker, error: SendError) {
        self.waiting.insert(ticket, (waker.clone(), error));
    }

    /// Gives up a place. If it was the first, the next one may try.
    pub(crate) fn leave(&mut self, ticket: Ticket, wakeups: &mut Wakeups) {
        if self.waiting.remove(&ticket).is_some() && self.ahead_of(ticket).is_none() {
            let next = self.waiting.range(ticket..=Ticket { number: u64::MAX, ..ticket }).next();
            wakeups.extend(next.map(|(_, (waker, _))| waker.clone()));
        }
    }

    /// Wakes the first of each line whose error may be over.
    pub(crate) fn wake(&self, wakeups: &mut Wakeups, may_be_over: impl Fn(SendError) -> bool) {
        let mut first = self.waiting.first_key_value();
        while let Some((ticket, (waker, error))) = first {
            if may_be_over(*error) {
                wakeups.push(waker.clone());
            }
            first = self.waiting.range((Excluded(Ticket { number: u64::MAX, ..*ticket }), Unbounded)).next();
        }
    }
}
