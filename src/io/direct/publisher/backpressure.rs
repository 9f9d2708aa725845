//! Backpressure for `try_publish`: refuses a *lossless* message that a queue might drop, and tells when to try again.
//! `fanout/queue/room.rs` has the rules for one queue.
//!
//! A refused host waits for `Event::Writable`. So everything that can end a refusal must set `has_new_room`: the queue
//! shrinks, the subscriber departs, or it removes a filter.

use super::Publisher;

impl Publisher {
    /// Returns whether a lossless message can be published: enough subscribers want its topic, and all of them have
    /// room. Otherwise notes what the host waits for.
    #[inline]
    pub(super) fn check_room(&mut self, topic: &[u8]) -> bool {
        self.check_quorum(topic) && (!self.store.has_full_queue() || self.ask_queues(topic))
    }

    /// Returns whether each queue for a topic has room.
    fn ask_queues(&mut self, topic: &[u8]) -> bool {
        let mut has_room = true;
        self.filters.find(topic, |slot| {
            let subscriber = &mut self.subscribers[slot as usize];
            let staging = &self.stagings[subscriber.form()];
            has_room &=
                subscriber.queue.ask_for_room(&self.store, || staging.lossless_weight(&subscriber.staged));
        });
        has_room
    }

    /// Returns whether a refused message has become worth another attempt since the last call.
    pub(in crate::io::direct) fn take_new_room(&mut self) -> bool {
        std::mem::take(&mut self.store.has_new_room)
    }
}
