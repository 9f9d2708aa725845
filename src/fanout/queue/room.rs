//! Decides whether a queue has room for a *lossless* message, which is one of `try_publish`, and when a refused one is worth
//! another attempt.
//!
//! A queue counts as full at half of its bound, because the publisher's staging buffer may hold as many messages again. It
//! stays full until it has shrunk to a quarter (hysteresis), so that a slow subscriber does not wake the host for each
//! message. With a bound of 64 MiB, calls are refused from 32 MiB on, and accepted again at 16.
//!
//! `publish` is never refused, so a flood of it would keep a queue full for ever. Therefore a queue that
//! `try_publish` has once found full keeps a *reserve*: an eighth of its bound, which only lossless messages may take. In
//! the example, a flood then fills 56 MiB, and 8 MiB of lossless messages can wait among its messages. A queue that
//! `try_publish` has filled by itself has more of those already, so there the reserve changes nothing. The reserve lasts
//! as long as the connection, because a socket can take a whole queue at once, and a flood can refill that before the host
//! tries again.
//!
//! Lossless messages that were accepted may not have been offered to the queue yet. They take their part of the reserve too.

use super::Queue;
use crate::fanout::bound::{Bound, weigh};
use crate::fanout::store::{Contents, Store};

/// The reserve is the bound of a queue divided by this. With a smaller reserve, fewer lossless messages would pass in
/// the time that the queue takes to empty. With a larger one, `publish` would drop sooner. It must be at least 4, so
/// that a queue of lossless messages has no free reserve while it counts as full.
const RESERVE_DIVISOR: usize = 8;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Free,
    Full,
    /// The full queue has made a call fail, so the host waits to hear of room.
    FullAndAwaited,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Room {
    state: State,
    /// Whether the queue keeps some room for `try_publish`.
    has_reserve: bool,
    /// The weight of the lossless messages that were accepted before the last refusal, and are not offered yet.
    accepted: usize,
}

impl Room {
    #[inline]
    pub(super) fn note_offer(&mut self, contents: Contents, bytes: usize) {
        if contents.is_lossless {
            self.accepted = self.accepted.saturating_sub(weigh(1, bytes));
        }
    }
}

fn reserve_of(bound: Bound) -> usize {
    bound.weight_max / RESERVE_DIVISOR
}

impl Queue {
    /// Returns whether only the reserve is left for lossless messages.
    pub(crate) fn is_full(&self) -> bool {
        self.room.state != State::Free
    }

    /// Returns how much of the queue other messages must leave free for lossless ones.
    #[inline]
    pub(super) fn reserved(&self, bound: Bound) -> usize {
        if self.room.has_reserve { reserve_of(bound).saturating_sub(self.entries.sums().lossless) } else { 0 }
    }

    /// Returns how much of the reserve is free. A new reserve is free at once, because a flood of large messages keeps
    /// the queue beyond its bound for much of the time.
    fn free_reserve(&self, bound: Bound) -> usize {
        self.reserved(bound).saturating_sub(self.room.accepted)
    }

    /// Returns whether the queue has room for a lossless message of any weight. Otherwise notes that the host waits.
    /// `accepted` returns the weight of the lossless messages that are yet to be offered, which is costly to find.
    pub(crate) fn ask_for_room(&mut self, store: &Store, accepted: impl FnOnce() -> usize) -> bool {
        if self.room.state == State::Free {
            return true;
        }
        self.room.has_reserve = true;
        self.room.accepted = accepted();
        let has_room = self.free_reserve(store.bound) > 0;
        if !has_room {
            self.room.state = State::FullAndAwaited;
            self.round.note_lack_of_room();
        }
        has_room
    }

    #[inline]
    pub(super) fn review_room(&mut self, store: &mut Store) {
        let bound = store.bound;
        // Replayed messages do not count, or a long replay would keep a short queue full until its end.
        let weight = self.entries.sums().weight.saturating_sub(self.round.weight());
        let state = match self.room.state {
            State::Free if weight >= bound.weight_max / 2 => State::Full,
            State::Full | State::FullAndAwaited if weight <= bound.weight_max / 4 => State::Free,
            State::FullAndAwaited if 2 * self.free_reserve(bound) >= reserve_of(bound) => State::Full,
            _ => return,
        };
        self.leave_state_for(state, store);
    }

    /// Lets a host that waits for this queue try again.
    pub(crate) fn end_wait(&mut self, store: &mut Store) {
        if self.room.state == State::FullAndAwaited {
            self.leave_state_for(State::Full, store);
        }
    }

    /// Changes the state, and tells the store, which sums up those of all queues.
    fn leave_state_for(&mut self, state: State, store: &mut Store) {
        store.has_new_room |= self.room.state == State::FullAndAwaited;
        store.full_queues -= usize::from(self.is_full());
        self.room.state = state;
        store.full_queues += usize::from(self.is_full());
    }
}
