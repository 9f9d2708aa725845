//! The last messages of a closing publisher. Its queues become unbounded, and each subscriber gets, in this order:
//!
//! 1. Its queue, and the rest of the replays for its filters. The replays are queued at once, because only queued
//!    records are counted as dropped if the deadline cuts the connection.
//! 2. If the publisher is always numbered, the counts of all topics. They go early, so that the subscriber learns of its gaps
//!    even if the time runs out.
//! 3. The retained topics that its queue has dropped (`owed.rs`), a few whenever the queue is empty. Their drops are
//!    counted already, so they need no long step that queues them all.
//! 4. On an agreed connection, the counts that it lacks, in the same way.
//! 5. Unless the connection is classic, the stop notice. It must be last, because a subscriber reads nothing after it.
//!
//! `protocol/fanout/publishing.rs` publishes the counts and the stop notice right after [`Publisher::allow_last`].

use super::{Publisher, Recipient};
use crate::fanout::{Bound, Pace};
use crate::io::backlog::Backlog;
use crate::io::direct::link::Links;
use crate::io::shared::Shared;
use crate::io::stream::Stream;

impl Recipient {
    pub(super) fn is_owed_anything(&self) -> bool {
        !self.replay.owed.is_empty() || self.recount.is_owed()
    }
}

impl Publisher {
    /// Begins the close. The host can publish no more, so the queues need no bound, and drop nothing from now on.
    pub(in crate::io::direct) fn allow_last(&mut self, shared: &mut Shared, links: &mut Links) {
        self.is_closing = true;
        self.store.bound = Bound::LIFTED;
        self.subscribers.iter_mut().for_each(|(_, subscriber)| subscriber.queue.stop_dropping());
        self.store.free_abandoned(usize::MAX, &mut shared.pool);
        self.finish_replays(shared, links);
    }

    /// Returns what the subscribers would miss if the process ended now, beyond what their links
    /// [have not delivered](Stream::undelivered).
    pub(in crate::io::direct) fn backlog(&self, links: &Links) -> Backlog {
        let of_subscriber = |subscriber: &Recipient| {
            let (queue, (_, written)) = (&subscriber.queue, subscriber.queue.position());
            // If its own queue is full, libzmq discards the content of a Unix socket whose other end has closed.
            let stream = subscriber.stream(links).filter(|_| !subscriber.is_direct);
            Backlog {
                bytes: stream.map_or(0, Stream::unread_in_unix_socket) as u64,
                published: queue.records().max(u64::from(!queue.is_empty())),
                published_written: written as u64,
                bytes_to_libzmq: stream.map_or(0, Stream::undelivered) as u64,
                bytes_of_diallers: 0,
            }
        };
        self.subscribers.iter().map(|(_, subscriber)| of_subscriber(subscriber)).sum()
    }

    /// Returns whether the stop notice, which may be staged, must wait for what a subscriber is owed.
    #[inline]
    pub(super) fn must_defer_stop(&self, slot: u32) -> bool {
        self.is_closing && self.subscribers[slot as usize].is_owed_anything()
    }

    /// Queues the rest of all replays of filters.
    fn finish_replays(&mut self, shared: &mut Shared, links: &mut Links) {
        let replaying = self.subscribers.iter().filter(|(_, it)| !it.replay.is_over());
        let slots: Vec<u32> = replaying.map(|(slot, _)| slot as u32).collect();
        for slot in slots {
            let Some(link) = self.subscribers[slot as usize].link else { continue };
            // A staged message may be older than the retained one of its topic, and must not follow that.
            self.queue_staged(shared, links, slot);
            self.queue_replays_at_once(slot, &mut shared.pool);
            self.limit_kernel_queue(links, slot);
            self.send_marker(shared, links, slot);
            links.list_writer(link);
        }
    }

    /// Refills a subscriber's empty queue with owed topics or counts, or at last with a deferred stop notice. Returns
    /// false when nothing is left, so that the link can close.
    #[cold]
    pub(super) fn refill_closing_queue(&mut self, shared: &mut Shared, slot: u32) -> bool {
        let subscriber = &mut self.subscribers[slot as usize];
        if !subscriber.replay.owed.is_empty() {
            self.queue_owed(slot, Pace::AtOnce, &mut shared.pool);
            return true;
        }
        if subscriber.recount.is_owed() {
            subscriber.recount.begin();
            self.queue_counts(slot, Pace::AtOnce, &mut shared.pool);
            return true;
        }
        let is_stop_owed = std::mem::take(&mut subscriber.is_stop_owed);
        if is_stop_owed {
            self.queue_status(shared, slot, |topics, envelope| topics.source.emit_stopped(envelope));
        }
        is_stop_owed
    }
}
