//! Backpressure for `try_publish`: refuses a *lossless* message that a queue might drop, and tells when to try again.
//! `fanout/queue/room.rs` has the rules for one queue.
//!
//! A refused host waits for `Event::Writable`. So everything that can end a refusal must set `has_new_room`: the queue
//! shrinks, the subscriber departs, or it removes a filter.

use super::{Publisher, Recipient};

impl Publisher {
    /// Returns whether a lossless message can be published: enough subscribers want its topic, and all of them have
    /// room. Otherwise notes what the host waits for. The caller may have accepted a lossless message of `unstaged_bytes`
    /// that it has not published yet.
    #[inline]
    pub(in crate::io::direct) fn check_room(&mut self, topic: &[u8], unstaged_bytes: Option<usize>) -> bool {
        self.check_quorum(topic) && (!self.store.has_full_queue() || self.ask_queues(topic, unstaged_bytes))
    }

    /// Returns whether each queue for a topic has room.
    fn ask_queues(&mut self, topic: &[u8], unstaged_bytes: Option<usize>) -> bool {
        let unit = self.store.unit();
        let unstaged = unstaged_bytes.map_or(0, |bytes| unit.weigh(1, bytes));
        let mut has_room = true;
        self.filters.find(topic, |slot| {
            let Recipient { queue, staged, .. } = &mut self.subscribers[slot as usize];
            has_room &=
                queue.ask_for_room(&self.store, || unstaged + self.staging.lossless_weight(staged, unit));
        });
        has_room
    }

    /// Returns whether a refused message has become worth another attempt since the last call.
    pub(in crate::io::direct) fn take_new_room(&mut self) -> bool {
        std::mem::take(&mut self.store.has_new_room)
    }
}
