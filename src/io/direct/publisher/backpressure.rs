//! Lets a call refuse a message instead of dropping it, and tells when another attempt is worthwhile.
//!
//! A queue counts as full at half of its bound, because the batch may bring as many messages again. It stays full until half of that
//! has left, so that a slow subscriber does not wake the host for each message.

use super::Publisher;

/// Whether the queue of a subscriber has room for messages that must not be dropped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Room {
    Free,
    Full,
    /// It is full, and a call was refused for that.
    FullAndAwaited,
}

impl Publisher {
    /// Returns whether all subscribers of a topic have room. If not, `has_new_room` is set when one of the full ones has changed.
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

    /// Follows a change of a subscriber's queue. A replay does not count, or it would keep a short queue full until its end.
    pub(super) fn update_room(&mut self, slot: u32) {
        let subscriber = &mut self.subscribers[slot as usize];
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
