//! Measures for how long a subscriber has hardly read, for `total.rs`. A frozen process cannot say so, and a plain SUB socket
//! never does. The only evidence is its socket: once that has been full, each byte that it takes is one that the subscriber has read.
//!
//! There are two leaky buckets. Published records fill them, up to the queue's bound, and each byte that the subscriber reads
//! drains [`READ_FACTOR`] bytes. So they stay empty for a subscriber that reads a 64th of its feed. An empty queue resets them.
//!
//! A quick burst fills the buckets of any reader. So a queue is stale only if its socket has also taken nothing for a second.

use std::time::Duration;

use super::{BACKLOG_DIVISOR, Queue};
use crate::clock::WatchTime;
use crate::fanout::store::Store;

/// With more, the few segments that the kernel of a frozen subscriber still takes would put off its cut. With less, faster
/// subscribers would count as stalled.
const READ_FACTOR: usize = 64;
/// With less, a slow reader could be cut while TCP keeps its window closed. With more, subscribers that freeze soon after each other
/// would take more memory.
const SILENCE_MIN: Duration = Duration::from_secs(1);

/// For how long a full socket has taken nothing.
#[derive(Default, Clone, Copy)]
enum Silence {
    #[default]
    None,
    /// It has begun after the turn at this time. That turn can be long ago, so counting begins with a later one.
    After(WatchTime),
    Since(WatchTime),
}

#[derive(Default)]
pub(super) struct Stall {
    /// Whether the socket has been full. Until then, a write shows only that the kernel had room.
    was_socket_full: bool,
    silence: Silence,
    /// Filled by the records that the queue takes.
    unread: usize,
    /// Filled by the records that the queue drops while another stalled queue takes them.
    hole: usize,
}

impl Stall {
    #[inline]
    pub(super) fn note_queued(&mut self, weight: usize, store: &Store) {
        self.unread = self.unread.saturating_add(weight).min(store.bound.weight_max);
    }

    #[inline]
    pub(super) fn note_written(&mut self, bytes: usize) {
        let drained = if self.was_socket_full { bytes.saturating_mul(READ_FACTOR) } else { 0 };
        self.unread = self.unread.saturating_sub(drained);
        self.hole = self.hole.saturating_sub(drained);
        if bytes > 0 {
            self.silence = Silence::None;
        }
    }

    pub(super) fn close_hole(&mut self) {
        self.hole = 0;
    }
}

impl Queue {
    /// `turn` is the time of the latest turn.
    #[inline]
    pub(crate) fn note_full_socket(&mut self, turn: WatchTime) {
        self.stall.was_socket_full = true;
        self.stall.silence = match self.stall.silence {
            Silence::None => Silence::After(turn),
            Silence::After(earlier) if earlier < turn => Silence::Since(turn),
            unchanged => unchanged,
        };
    }

    /// Returns whether the queue has taken a whole backlog while its subscriber has hardly read.
    #[inline]
    pub(super) fn has_stalled(&self, store: &Store) -> bool {
        self.stall.unread >= store.bound.weight_max / BACKLOG_DIVISOR
    }

    /// Notes that another queue, which has stalled, has taken records of this weight that this one has dropped.
    pub(crate) fn widen_hole(&mut self, weight: usize, store: &Store) {
        if self.is_dropping {
            self.stall.hole = self.stall.hole.saturating_add(weight).min(store.bound.weight_max);
        }
    }

    /// Returns whether the queue has dropped three quarters of a bound that stalled queues hold, and its own subscriber has stopped
    /// reading.
    pub(in crate::fanout) fn is_stale(&self, store: &Store, now: WatchTime) -> bool {
        let bound = store.bound.weight_max;
        self.stall.hole >= bound - bound / 4
            && matches!(self.stall.silence, Silence::Since(at) if now.since(at) >= SILENCE_MIN)
    }
}
