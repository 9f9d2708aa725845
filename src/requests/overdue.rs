//! Requests whose time is over while their connection has input. Their replies may be among it, so each waits until its mark is
//! read, and then for the replies that this has brought. This module sees only the places of these replies.

use std::collections::VecDeque;

use crate::collections::slots::Key;
use crate::collections::worklist::Worklist;
use crate::rotation::Mark;
use crate::task::Tracked;

/// A connection without overdue requests keeps room for so many.
const KEPT: usize = 64;

/// How far the host has come in the input of a connection, and where the last reply ends that was read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Replies {
    pub(crate) taken: u64,
    pub(crate) last: u64,
}

impl Replies {
    pub(crate) fn are_taken(self) -> bool {
        self.taken >= self.last
    }
}

/// The overdue requests of one connection.
#[derive(Debug, Default)]
struct Queue {
    /// Some may have ended since.
    requests: VecDeque<(Key, Mark)>,
    /// The marks of so many are read, and this was the last reply then.
    read: usize,
    last_reply: u64,
    is_listed: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Overdue {
    /// By the number of the connection.
    queues: Vec<Queue>,
    /// The connections that have overdue requests.
    pub(crate) owners: Tracked<Worklist<u32>>,
}

impl Overdue {
    pub(super) const fn new(owners: Tracked<Worklist<u32>>) -> Self {
        Self { queues: Vec::new(), owners }
    }

    pub(super) fn add(&mut self, owner: u32, key: Key, mark: Mark) {
        if self.queues.len() <= owner as usize {
            self.queues.resize_with(owner as usize + 1, Queue::default);
        }
        let queue = &mut self.queues[owner as usize];
        queue.requests.push_back((key, mark));
        if !std::mem::replace(&mut queue.is_listed, true) {
            self.owners.push(owner);
        }
    }

    /// Returns the next request of a connection that waits no longer. One that `has_ended` waits for nothing.
    pub(super) fn next(
        &mut self,
        owner: u32,
        replies: Replies,
        is_read: impl Fn(Mark) -> bool,
        has_ended: impl FnOnce(Key) -> bool,
    ) -> Option<Key> {
        let queue = &mut self.queues[owner as usize];
        let (first, _) = *queue.requests.front()?;
        if !has_ended(first) {
            if queue.read == 0 {
                queue.read = queue.requests.partition_point(|(_, mark)| is_read(*mark));
                queue.last_reply = replies.last;
            }
            if queue.read == 0 || replies.taken < queue.last_reply.min(replies.last) {
                return None;
            }
        }
        queue.read = queue.read.saturating_sub(1);
        queue.requests.pop_front().map(|(key, _)| key)
    }

    /// Takes a connection that has left the list. If it has overdue requests, it joins the next pass, or this one unless it
    /// `is_done` for now.
    pub(crate) fn put_back(&mut self, owner: u32, is_done: bool) {
        let queue = &mut self.queues[owner as usize];
        queue.is_listed = !queue.requests.is_empty();
        match (queue.is_listed, is_done) {
            (false, _) => queue.requests.shrink_to(KEPT),
            (true, true) => self.owners.push(owner),
            (true, false) => self.owners.push_into_pass(owner),
        }
    }
}
