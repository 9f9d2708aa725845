//! Decides whether a queue has room for a *lossless* message, which is one of `try_publish`, and when a refused one is worth
//! another attempt.
//!
//! A queue counts as full at half of its bound, because the publisher's staging buffer may hold as many messages again. It
//! stays full until it has shrunk to a quarter (hysteresis), so that a slow subscriber does not wake the host for each
//! message. With a bound of 2,000, calls are refused from 1,000 queued messages on, and accepted again at 500.
//!
//! `publish` is never refused, so a flood of it would keep a queue full for ever. Therefore a queue that
//! `try_publish` has once found full keeps a *reserve*: an eighth of its bound, which only lossless messages may take. In
//! the example, a flood then fills 1,750 slots, and up to 250 lossless messages can wait among its messages. A queue that
//! `try_publish` has filled by itself has more of those already, so there the reserve changes nothing. The reserve lasts
//! as long as the connection, because a socket can take a whole queue at once, and a flood can refill that before the host
//! tries again.
//!
//! Lossless messages that were accepted may not have been offered to the queue yet. The caller gives their weight as
//! `accepted`, in a closure, because it is costly to find and rarely needed.

use super::Queue;
use crate::fanout::bound::{Bound, Unit};
use crate::fanout::store::Store;

/// The reserve is the bound of a queue divided by this. With a smaller reserve, fewer lossless messages would pass in
/// the time that the queue takes to empty. With a larger one, `publish` would drop sooner. It must be at least 4, so
/// that a queue of lossless messages has no free reserve while it counts as full.
const RESERVE_DIVISOR: usize = 8;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Room {
    #[default]
    Free,
    Full,
    /// The full queue has made a call fail, so the host waits to hear of room.
    FullAndAwaited,
}

fn reserve_of(bound: Bound) -> usize {
    (bound.weight_max / RESERVE_DIVISOR).max(1)
}

impl Queue {
    /// Returns whether only the reserve is left for lossless messages.
    pub(crate) fn is_full(&self) -> bool {
        self.room != Room::Free
    }

    /// Returns how much of the queue other messages must leave free for lossless ones.
    #[inline]
    pub(super) fn reserved(&self, bound: Bound) -> usize {
        if self.has_reserve { reserve_of(bound).saturating_sub(self.sums.lossless) } else { 0 }
    }

    /// Returns how much of the reserve is free. A new reserve is still taken by earlier messages. But if the queue counts
    /// bytes, a flood of large messages keeps it beyond its bound for much of the time, so there the reserve is free at once.
    fn free_reserve(&self, bound: Bound, accepted: impl FnOnce() -> usize) -> usize {
        let free = match bound.unit {
            Unit::Messages => self.reserved(bound).min(bound.weight_max.saturating_sub(self.sums.weight)),
            Unit::Bytes => self.reserved(bound),
        };
        if free == 0 { 0 } else { free.saturating_sub(accepted()) }
    }

    /// Returns whether the queue has room for a lossless message of any weight. Otherwise notes that the host waits.
    pub(crate) fn ask_for_room(&mut self, store: &Store, accepted: impl FnOnce() -> usize) -> bool {
        if self.room == Room::Free {
            return true;
        }
        self.has_reserve = true;
        let has_room = self.free_reserve(store.bound, accepted) > 0;
        if !has_room {
            self.room = Room::FullAndAwaited;
            self.weight_after_round = 0;
        }
        has_room
    }

    /// Applies both hystereses after the queue has changed. Returns whether a host that waits should try again.
    #[inline]
    pub(crate) fn review_room(&mut self, store: &Store, accepted: impl FnOnce() -> usize) -> bool {
        self.review_dropping(store);
        let bound = store.bound;
        // Replayed messages do not count, or a long replay would keep a short queue full until its end.
        let weight = self.sums.weight.saturating_sub(self.round.weight(bound.unit));
        let was_awaited = self.room == Room::FullAndAwaited;
        self.room = match self.room {
            Room::Free if weight >= bound.weight_max / 2 => Room::Full,
            Room::Full | Room::FullAndAwaited if weight <= bound.weight_max / 4 => Room::Free,
            Room::FullAndAwaited if 2 * self.free_reserve(bound, accepted) >= reserve_of(bound) => Room::Full,
            unchanged => unchanged,
        };
        was_awaited && self.room != Room::FullAndAwaited
    }

    /// Returns whether the host waits for this queue, and ends that wait.
    pub(crate) fn end_wait(&mut self) -> bool {
        let is_awaited = self.room == Room::FullAndAwaited;
        if is_awaited {
            self.room = Room::Full;
        }
        is_awaited
    }
}
