//! Requests whose time is over while their connection has input. Their replies may be among it, so they wait for a *look*: until
//! the engine has handled what had arrived. This module sees only counts of that input.

use std::collections::VecDeque;

use crate::clock::ClockTime;
use crate::collections::slots::Key;
use crate::collections::worklist::Worklist;
use crate::rotation::EMPTIED_MIN;
use crate::task::Tracked;

/// Nothing tells how much a socket holds. So a look reads at most one record for each pending request, and so many more.
const FURTHER_RECORDS_MAX: u64 = 1_024;
/// A chance of the connection that brings no record counts as so many.
const MISS_RECORDS: u64 = 64;
/// A connection without overdue requests keeps room for so many.
const KEPT: usize = 64;

/// The input of a connection that has some.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Backlog {
    /// How many of its records were handled, and how many are read and wait.
    pub(crate) handled: u64,
    pub(crate) waiting: u64,
    /// Whether its socket may have more, and the number of its last chance to bring that.
    pub(crate) has_more: bool,
    pub(crate) chance: u64,
    /// How often its socket was found empty.
    pub(crate) emptied: u64,
    /// All that had arrived by this time is known to be handled.
    pub(crate) caught_up_at: ClockTime,
}

/// The overdue requests of one connection.
#[derive(Debug, Default)]
pub(super) struct Look {
    /// Some may have ended since.
    requests: VecDeque<Key>,
    /// The look is for so many of the first. The others became overdue after it had `begun`, and get the next one.
    covered: usize,
    begun: ClockTime,
    /// It is complete when so many records are handled.
    until: u64,
    /// How often the socket had been found empty when it began.
    emptied: u64,
    /// The records that were handled at the last time, and the chance then.
    seen: (u64, u64),
    is_listed: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Overdue {
    /// By the number of the connection.
    looks: Vec<Look>,
    /// The connections that have overdue requests.
    pub(crate) owners: Tracked<Worklist<u32>>,
}

impl Overdue {
    pub(super) const fn new(owners: Tracked<Worklist<u32>>) -> Self {
        Self { looks: Vec::new(), owners }
    }

    pub(super) fn add(&mut self, owner: u32, key: Key, now: ClockTime) {
        if self.looks.len() <= owner as usize {
            self.looks.resize_with(owner as usize + 1, Look::default);
        }
        let look = &mut self.looks[owner as usize];
        look.covered += usize::from(look.covered > 0 && look.begun == now);
        look.requests.push_back(key);
        if !std::mem::replace(&mut look.is_listed, true) {
            self.owners.push(owner);
        }
    }

    /// Goes on with the look at a connection that has so many `pending` requests. Returns the next request that has had its
    /// look. One that `has_ended` needs none.
    pub(super) fn next(
        &mut self,
        (owner, pending): (u32, u32),
        backlog: Option<Backlog>,
        now: ClockTime,
        has_ended: impl FnOnce(Key) -> bool,
    ) -> Option<Key> {
        let look = &mut self.looks[owner as usize];
        let first = *look.requests.front()?;
        if !has_ended(first) && backlog.is_some_and(|backlog| look.goes_on(backlog, pending, now)) {
            return None;
        }
        look.covered = look.covered.saturating_sub(1);
        look.requests.pop_front()
    }

    /// Takes a connection that has left the list. If it has overdue requests, it joins the next pass, or this one unless it
    /// `is_done` for now.
    pub(crate) fn put_back(&mut self, owner: u32, is_done: bool) {
        let look = &mut self.looks[owner as usize];
        look.is_listed = !look.requests.is_empty();
        match (look.is_listed, is_done) {
            (false, _) => look.requests.shrink_to(KEPT),
            (true, true) => self.owners.push(owner),
            (true, false) => self.owners.push_into_pass(owner),
        }
    }
}

impl Look {
    fn goes_on(&mut self, backlog: Backlog, pending: u32, now: ClockTime) -> bool {
        let read = backlog.handled + backlog.waiting;
        if self.covered == 0 {
            (self.covered, self.begun, self.emptied) = (self.requests.len(), now, backlog.emptied);
            self.until = read + u64::from(pending) + FURTHER_RECORDS_MAX;
        } else if backlog.waiting == 0 && self.seen.0 == backlog.handled && self.seen.1 != backlog.chance {
            self.until = self.until.saturating_sub(MISS_RECORDS);
        }
        if !backlog.has_more || backlog.emptied >= self.emptied + EMPTIED_MIN {
            self.until = self.until.min(read);
        }
        self.seen = (backlog.handled, backlog.chance);
        backlog.handled < self.until && backlog.caught_up_at < self.begun
    }
}
