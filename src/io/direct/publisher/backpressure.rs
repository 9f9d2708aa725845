//! Backpressure for `try_publish`: refuses a message that a queue might drop, and tells when to try again.
//!
//! A queue counts as full at half of its bound, because the staging buffer may hold as many messages again. It stays
//! full until it has shrunk to a quarter (hysteresis), so that a slow subscriber does not wake the host for each
//! message. With a bound of 2,000, calls are refused from 1,000 queued messages on, and accepted again at 500.
//!
//! A refused host waits for `Event::Writable`. So everything that can end a refusal must set `has_new_room`: the queue
//! shrinks, the subscriber departs, or it removes a filter.

use super::Publisher;

/// Whether the queue of a subscriber has room for messages that must not be dropped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Room {
    Free,
    Full,
    /// The full queue has made a call fail, so the host waits to hear of room.
    FullAndAwaited,
}

impl Publisher {
    /// Returns whether all subscribers of a topic have room. Notes for each full queue that the host waits for it.
    #[inline]
    pub(in crate::io::direct) fn check_room(&mut self, topic: &[u8]) -> bool {
        let mut has_room = true;
        if self.full_queues > 0 {
            self.filters.find(topic, |slot| {
                let room = &mut self.subscribers[slot as usize].room;
                if *room != Room::Free {
                    *room = Room::FullAndAwaited;
                    has_room = false;
                }
            });
        }
        has_room
    }

    /// Updates a subscriber's [`Room`] after its queue has changed.
    pub(super) fn update_room(&mut self, slot: u32) {
        let subscriber = &mut self.subscribers[slot as usize];
        // Replayed messages do not count, or a long replay would keep a short queue full until its end.
        let queued = subscriber.queue.len().saturating_sub(subscriber.replay.round.messages);
        if subscriber.room == Room::Free && queued >= self.queue_max / 2 {
            subscriber.room = Room::Full;
            self.full_queues += 1;
        } else if subscriber.room != Room::Free && queued <= self.queue_max / 4 {
            self.has_new_room |= subscriber.room == Room::FullAndAwaited;
            subscriber.room = Room::Free;
            self.full_queues -= 1;
        }
    }

    /// Lets the host try again after a subscriber has removed a filter, which may have been the one that matched.
    pub(super) fn invite_retry(&mut self, slot: u32) {
        let room = &mut self.subscribers[slot as usize].room;
        if *room == Room::FullAndAwaited {
            *room = Room::Full;
            self.has_new_room = true;
        }
    }
}
