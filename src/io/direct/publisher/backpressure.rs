//! Backpressure for `try_publish`: refuses a *lossless* message that a queue might drop, and tells when to try again.
//!
//! A queue counts as full at half of its bound, because the staging buffer may hold as many messages again. It stays
//! full until it has shrunk to a quarter (hysteresis), so that a slow subscriber does not wake the host for each
//! message. With a bound of 2,000, calls are refused from 1,000 queued messages on, and accepted again at 500.
//!
//! `publish` is never refused, so a flood of it would keep a queue full for ever. Therefore a queue that
//! `try_publish` has once found full keeps a *reserve*: an eighth of its bound, which only lossless messages may take. In
//! the example, a flood then fills 1,750 slots, and up to 250 lossless messages can wait among its messages. A queue that
//! `try_publish` has filled by itself has more of those already, so there the reserve changes nothing. The reserve lasts
//! as long as the connection, because a socket can take a whole queue at once, and a flood can refill that before the host
//! tries again.
//!
//! A refused host waits for `Event::Writable`. So everything that can end a refusal must set `has_new_room`: the queue
//! shrinks, the subscriber departs, or it removes a filter.

use super::{Publisher, Staging, Subscriber};
use crate::io::direct::store::Unit;

/// The reserve is the bound of a queue divided by this. With a smaller reserve, fewer lossless messages would pass in
/// the time that the queue takes to empty. With a larger one, `publish` would drop sooner. It must be at least 4, so
/// that a queue of lossless messages has no free reserve while it counts as full.
const RESERVE_DIVISOR: usize = 8;

/// Whether the queue of a subscriber has room for lossless messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Room {
    Free,
    Full,
    /// The full queue has made a call fail, so the host waits to hear of room.
    FullAndAwaited,
}

fn reserve_of(queue_max: usize) -> usize {
    (queue_max / RESERVE_DIVISOR).max(1)
}

impl Subscriber {
    /// Returns how much of the queue other messages must leave free for lossless ones.
    pub(super) fn reserved(&self, queue_max: usize) -> usize {
        if self.has_reserve { reserve_of(queue_max).saturating_sub(self.lossless) } else { 0 }
    }

    /// Returns how much of the reserve is free. A new reserve is still taken by earlier messages. But if the queue counts
    /// bytes, a flood of large messages keeps it beyond its bound for much of the time, so there the reserve is free at once.
    fn free_reserve(&self, unit: Unit, queue_max: usize) -> usize {
        match unit {
            Unit::Messages => self.reserved(queue_max).min(queue_max.saturating_sub(self.weight)),
            Unit::Bytes => self.reserved(queue_max),
        }
    }

    /// Returns the weight of the subscriber's lossless messages in the staging buffer.
    fn staged_lossless(&self, staging: &Staging, unit: Unit) -> usize {
        let staged = self.staged.iter().cloned().flatten();
        let lossless = staged.filter(|index| staging.messages[*index as usize].contents.is_lossless);
        lossless.map(|index| staging.weight_of(&(index..index + 1), unit)).sum()
    }
}

impl Publisher {
    /// Returns whether a lossless message can be published: enough subscribers want its topic, and all of them have
    /// room. Otherwise notes what the host waits for. The caller may have accepted a lossless message of `unstaged_bytes`
    /// that it has not published yet.
    #[inline]
    pub(in crate::io::direct) fn check_room(&mut self, topic: &[u8], unstaged_bytes: Option<usize>) -> bool {
        self.check_quorum(topic) && (self.full_queues == 0 || self.check_reserves(topic, unstaged_bytes))
    }

    /// Returns whether each full queue for a topic has some of its reserve left. It then takes a message of any weight.
    fn check_reserves(&mut self, topic: &[u8], unstaged_bytes: Option<usize>) -> bool {
        let unit = self.store.unit;
        let unstaged = unstaged_bytes.map_or(0, |bytes| unit.weigh(1, bytes));
        let mut has_room = true;
        self.filters.find(topic, |slot| {
            let subscriber = &mut self.subscribers[slot as usize];
            if subscriber.room == Room::Free {
                return;
            }
            subscriber.has_reserve = true;
            let free = subscriber.free_reserve(unit, self.queue_max).saturating_sub(unstaged);
            if free == 0 || free <= subscriber.staged_lossless(&self.staging, unit) {
                subscriber.room = Room::FullAndAwaited;
                has_room = false;
            }
        });
        has_room
    }

    /// Updates a subscriber's [`Room`], and whether it drops, after its queue has changed.
    pub(super) fn update_room(&mut self, slot: u32) {
        let subscriber = &mut self.subscribers[slot as usize];
        if subscriber.is_dropping {
            subscriber.is_dropping = subscriber.load(&self.store, self.queue_max) > self.queue_max / 2;
        }
        // Replayed messages do not count, or a long replay would keep a short queue full until its end.
        let queued = subscriber.weight.saturating_sub(subscriber.replay.round.weight(self.store.unit));
        if subscriber.room == Room::Free {
            if queued >= self.queue_max / 2 {
                subscriber.room = Room::Full;
                self.full_queues += 1;
            }
        } else if queued <= self.queue_max / 4 {
            self.has_new_room |= subscriber.room == Room::FullAndAwaited;
            subscriber.room = Room::Free;
            self.full_queues -= 1;
        } else if subscriber.room == Room::FullAndAwaited {
            // The messages that have made the call fail may still be staged, and will take their part of the reserve.
            let staged = subscriber.staged_lossless(&self.staging, self.store.unit);
            let free = subscriber.free_reserve(self.store.unit, self.queue_max).saturating_sub(staged);
            if 2 * free >= reserve_of(self.queue_max) {
                self.invite_retry(slot);
            }
        }
    }

    /// Lets the host try again if this subscriber has made a call fail.
    pub(super) fn invite_retry(&mut self, slot: u32) {
        let room = &mut self.subscribers[slot as usize].room;
        if *room == Room::FullAndAwaited {
            *room = Room::Full;
            self.has_new_room = true;
        }
    }
}
