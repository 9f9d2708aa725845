//! The calls that wait for one destination, and which of them may go before which.

use std::collections::BTreeSet;

use super::{Obstacle, Ticket};
use crate::error::SendError;
use crate::layer::goal::Route;

/// Who makes a call. This decides which earlier calls of its line it must follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    /// It makes one call at a time, as a thread or a coroutine does. It follows no call that has a grant.
    Single,
    /// A task that runs beside others, in no order. It follows its own calls.
    Parallel(u64),
    /// A task that may share one thread with others, and so have an order among them. It follows all calls.
    Serial(u64),
}

impl Caller {
    fn task(self) -> Option<u64> {
        match self {
            Self::Single => None,
            Self::Parallel(task) | Self::Serial(task) => Some(task),
        }
    }
}

pub(super) struct Line {
    pub(super) route: Route,
    /// Its waiters without a grant, and those with one. Outside a pool, the oldest have the grants.
    pub(super) waiting: BTreeSet<Ticket>,
    pub(super) granted: BTreeSet<Ticket>,
    /// All of them, by their tasks.
    by_task: BTreeSet<(u64, Ticket)>,
    /// How many may have a grant. For any member of a pool, only the free places limit that, unless a call has tried too early.
    window: usize,
    /// Outside a pool, whether a call was accepted since the last look.
    pub(super) has_moved: bool,
    /// Whether a call has given up since the last was accepted, although the line was not blocked. Calls with short time limits can all
    /// be gone at each look.
    pub(super) has_cancellation: bool,
    /// The engine's last refusal.
    pub(super) error: SendError,
    pub(super) obstacle: Option<Obstacle>,
}

impl Line {
    pub(super) fn new(route: Route) -> Self {
        let (waiting, granted, by_task, has_moved, obstacle) = Default::default();
        let window = if route.any_of.is_some() { usize::MAX } else { 1 };
        Self {
            route,
            waiting,
            granted,
            by_task,
            window,
            has_moved,
            has_cancellation: false,
            error: SendError::WouldBlock,
            obstacle,
        }
    }

    pub(super) fn add(&mut self, ticket: Ticket, caller: Caller) {
        self.waiting.insert(ticket);
        self.by_task.extend(caller.task().map(|task| (task, ticket)));
        // A call that comes back, or moves with its key, can be older than some that have grants. The youngest gives way.
        if self.route.pool.is_none() && self.granted.last() > Some(&ticket) {
            self.waiting.extend(self.granted.pop_last());
        }
    }

    /// Removes a waiter, and returns whether it was first or had a grant.
    pub(super) fn remove(&mut self, ticket: Ticket, caller: Caller) -> bool {
        let was_first = self.granted.remove(&ticket) || self.waiting.first() == Some(&ticket);
        self.waiting.remove(&ticket);
        caller.task().inspect(|task| _ = self.by_task.remove(&(*task, ticket)));
        if self.route.any_of.is_some() {
            self.window = usize::MAX;
        }
        was_first
    }

    /// Notes that the engine has accepted the call of a waiter.
    pub(super) fn note_accepted(&mut self) {
        // The others have a route now, and wait only for their turn.
        if matches!(self.error, SendError::RouteNotConnected(_)) {
            self.error = SendError::WouldBlock;
        }
        if self.route.pool.is_none() {
            (self.window, self.has_moved, self.has_cancellation) =
                (self.window.saturating_add(1), true, false);
        }
    }

    /// Takes back the grants from a ticket on, and gives no further one until a call has left.
    pub(super) fn shrink_window(&mut self, from: Ticket) {
        self.waiting.extend(self.granted.extract_if(from.., |_| true));
        self.window = self.granted.len().max(1);
    }

    /// Returns whether a further call may get a grant. In a pool, it also needs a place.
    pub(super) fn has_grant_left(&self) -> bool {
        self.obstacle.is_none() && self.granted.len() < self.window
    }

    /// Returns whether a call with a grant must still follow an earlier one.
    pub(super) fn is_too_early(&self, ticket: Ticket, caller: Caller) -> bool {
        match caller {
            Caller::Single => false,
            Caller::Serial(_) => self.granted.first().is_some_and(|first| *first < ticket),
            Caller::Parallel(task) => self.by_task.range((task, Ticket(0))..(task, ticket)).next().is_some(),
        }
    }

    /// Returns whether its woken calls may keep another call waiting. In a pool, that can be one of any line.
    pub(super) fn is_held_up(&self) -> bool {
        let is_wanted = self.has_cancellation || !self.waiting.is_empty();
        self.route.pool.is_some() || (self.obstacle.is_none() && !self.has_moved && is_wanted)
    }

    /// Returns whether a new call would get a grant and could try at once.
    pub(super) fn lets_pass(&self, caller: Caller) -> bool {
        self.waiting.is_empty() && self.has_grant_left() && !self.is_too_early(Ticket(u64::MAX), caller)
    }
}
