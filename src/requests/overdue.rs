//! Requests whose time is over. Their replies may be among the input of their connection, so each waits until its watermark is
//! read, and then for the replies that this has brought. This module sees only the positions of these replies.

use std::collections::VecDeque;

use super::outgoing::Position;
use super::pending::Pending;
use crate::clock::{ClockTime, WatchTime};
use crate::collections::deadline_queue::DeadlineQueue;
use crate::collections::slots::Key;
use crate::rotation::Watermark;
use crate::task::Tracked;

/// A connection without overdue requests keeps room for so many.
const KEPT: usize = 64;

/// How far the host has come in the input of a connection, and where the last reply ends that was read in time for its request.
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
    /// Some may have ended since. Each has its watermark, and once that is read, the last reply of that moment.
    requests: VecDeque<(Key, Watermark, u64)>,
    /// The watermarks of so many are read.
    read: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Overdue {
    /// By the number of the connection.
    queues: Vec<Queue>,
    /// The connections that have overdue requests.
    pub(crate) owners: Tracked<DeadlineQueue>,
}

impl Overdue {
    pub(super) const fn new(owners: Tracked<DeadlineQueue>) -> Self {
        Self { queues: Vec::new(), owners }
    }

    pub(super) fn add(&mut self, owner: u32, key: Key, watermark: Watermark, now: WatchTime) {
        if self.queues.len() <= owner as usize {
            self.queues.resize_with(owner as usize + 1, Queue::default);
        }
        self.queues[owner as usize].requests.push_back((key, watermark, u64::MAX));
        self.owners.set(owner, now);
    }

    /// Returns the next request of a connection that waits no longer. One that has ended waits for nothing.
    pub(super) fn next(
        &mut self,
        owner: u32,
        replies: Replies,
        is_read: impl Fn(Watermark) -> bool,
        pending: &mut Pending<(Position, ClockTime)>,
    ) -> Option<Key> {
        let queue = &mut self.queues[owner as usize];
        let read = queue
            .requests
            .partition_point(|&(_, watermark, last_reply)| last_reply < u64::MAX || is_read(watermark));
        for (key, _, last_reply) in queue.requests.range_mut(queue.read..read) {
            *last_reply = replies.last;
            pending.get_mut(*key).into_iter().for_each(|(position, _)| position.is_late = true);
        }
        let waits = queue.requests.front().is_some_and(|&(first, _, last_reply)| {
            pending.get(first).is_some() && (read == 0 || replies.taken < last_reply.min(replies.last))
        });
        let first = if waits { None } else { queue.requests.pop_front() };
        queue.read = read.saturating_sub(first.is_some().into());
        if queue.requests.is_empty() {
            queue.requests.shrink_to(KEPT);
            self.owners.remove(owner);
        }
        first.map(|(key, ..)| key)
    }
}
