//! Backpressure for `try_publish`: refuses a *lossless* message that a queue might drop, and tells when to try again.
//! `fanout/queue/room.rs` has the rules for one queue.
//!
//! A refused host waits for `Event::Writable`. So everything that can end a refusal must set `has_new_room`: the queue
//! shrinks, the subscriber departs, or it removes a filter.

use super::{Publisher, Subscriber};

impl Publisher {
    /// Returns whether a lossless message can be published: enough subscribers want its topic, and all of them have
    /// room. Otherwise notes what the host waits for. The caller may have accepted a lossless message of `unstaged_bytes`
    /// that it has not published yet.
    #[inline]
    pub(in crate::io::direct) fn check_room(&mut self, topic: &[u8], unstaged_bytes: Option<usize>) -> bool {
        self.check_quorum(topic) && (self.full_queues == 0 || self.ask_queues(topic, unstaged_bytes))
    }

    /// Returns whether each queue for a topic has room.
    fn ask_queues(&mut self, topic: &[u8], unstaged_bytes: Option<usize>) -> bool {
        let unit = self.store.unit();
        let unstaged = unstaged_bytes.map_or(0, |bytes| unit.weigh(1, bytes));
        let mut has_room = true;
        self.filters.find(topic, |slot| {
            let Subscriber { queue, staged, .. } = &mut self.subscribers[slot as usize];
            has_room &=
                queue.ask_for_room(&self.store, || unstaged + self.staging.lossless_weight(staged, unit));
        });
        has_room
    }

    /// Follows a change of a subscriber's queue.
    pub(super) fn update_room(&mut self, slot: u32) {
        let Subscriber { queue, staged, .. } = &mut self.subscribers[slot as usize];
        self.full_queues -= usize::from(queue.is_full());
        self.has_new_room |=
            queue.review_room(&self.store, || self.staging.lossless_weight(staged, self.store.unit()));
        self.full_queues += usize::from(queue.is_full());
    }
}
