//! Moves published messages from the staging buffer to the sockets.
//!
//! On the fast path, a subscriber's queue is empty, and its socket takes all its staged messages in one write. Any
//! other message is offered to the subscriber's queue, which may drop it.
//!
//! * Staged messages never overtake queued ones.
//! * Only a full socket makes a queue overflow. If a queue has filled merely because the turn budget deferred its
//!   writes, the queue is written first, beyond the budget.
//! * A queue is written with each flush, and not only when a turn finds room in its socket. Without `keep_latest` it is so
//!   long that a fast subscriber would otherwise stay far behind a host that publishes more in a turn than a socket holds.

use std::mem;

use super::Publisher;
use crate::fanout::{Contents, Fate, emit_losses, weigh};
use crate::io::direct::link::Links;
use crate::io::shared::{Quota, Shared};
use crate::logs::anonymous;
use crate::wire::agreement::Format;

/// The estimated cost of queueing one message, in written bytes. With less, a step that queues for many subscribers
/// would overrun a strict budget. With more, it would end early and leave writes to later steps.
const QUEUEING_BYTES: usize = 64;

/// How many bytes of a subscriber's staged messages were written. TLS holds those that the link has taken and its
/// socket has not.
#[derive(Clone, Copy, Default)]
struct Taken {
    by_link: usize,
    by_socket: usize,
}

impl Publisher {
    /// Writes the staging buffer to its subscribers, as far as `quota` allows. Clears the buffer once all are served.
    pub(in crate::io::direct) fn flush(&mut self, shared: &mut Shared, links: &mut Links, quota: Quota) {
        while shared.allows(quota) {
            let Some(slot) = self.unserved.pop_front() else { break };
            self.write_staged(shared, links, slot);
        }
        if self.unserved.is_empty() {
            self.clear_staging(shared);
        }
    }

    /// Empties a full staging buffer, so that publishing can go on. Writes for one step, and queues the rest.
    pub(in crate::io::direct) fn empty_staging(&mut self, shared: &mut Shared, links: &mut Links) {
        let quota = shared.quota();
        while let Some(slot) = self.unserved.pop_front() {
            self.serve(shared, links, slot, shared.allows(quota));
        }
        self.clear_staging(shared);
    }

    /// Writes a subscriber's staged messages, and queues those that cannot be written now.
    #[inline]
    pub(in crate::io::direct) fn write_staged(&mut self, shared: &mut Shared, links: &mut Links, slot: u32) {
        self.serve(shared, links, slot, true);
    }

    /// Moves a subscriber's staged messages to its queue, for a later step to write.
    pub(super) fn queue_staged(&mut self, shared: &mut Shared, links: &mut Links, slot: u32) {
        self.serve(shared, links, slot, false);
    }

    /// Takes a subscriber's messages out of the staging buffer. Without `may_write`, writes only to avoid a drop.
    fn serve(&mut self, shared: &mut Shared, links: &mut Links, slot: u32, may_write: bool) {
        let Some(subscriber) = self.subscribers.get(slot as usize).filter(|it| !it.staged.is_empty()) else {
            return;
        };
        let Some(link) = subscriber.link else { return };
        // A full socket may have gained room since the last poll, so it is tried again before a drop. Beyond the budget
        // it is not, or one `publish` would make a system call for every stalled subscriber.
        let would_overflow = subscriber.would_overflow(&self.stagings, &self.store);
        if would_overflow && (may_write || !links.all[link].is_full()) {
            self.make_room(shared, links, slot);
        }
        self.stagings[self.subscribers[slot as usize].form()].close_envelope();
        let reveals_drops = self.take_drops_that_counts_reveal(slot);
        self.limit_unsent_for_latest(links, slot, link);

        let writes_directly = may_write && self.may_bypass_queue(links, slot, link);
        let taken = if writes_directly {
            self.write_directly(shared, links, slot, link)
        } else {
            Some(Taken::default())
        };
        let Some(taken) = taken else { return };
        self.check_ring(shared, &links.all[link], slot);
        self.enqueue(shared, slot, taken, reveals_drops);
        if writes_directly {
            return links.set_wants_room(shared, link, true);
        }
        if may_write && !would_overflow && !self.keeps_latest {
            self.write_step(shared, links, slot);
        }
        if !links.all[link].wants_room() {
            // No poll will report this link, so a later step must write its queue.
            links.list_writer(link);
        }
    }

    /// Returns whether nothing must reach a subscriber before its staged messages.
    #[inline]
    fn may_bypass_queue(&self, links: &Links, slot: u32, link: u32) -> bool {
        !self.has_queue(slot) && !links.all[link].has_buffered_output() && !self.must_defer_stop(slot)
    }

    /// Writes a subscriber's staged messages in one call. Returns how far that has come, or `None` if no message is left.
    #[inline]
    fn write_directly(
        &mut self,
        shared: &mut Shared,
        links: &mut Links,
        slot: u32,
        link: u32,
    ) -> Option<Taken> {
        let subscriber = &self.subscribers[slot as usize];
        let staging = &self.stagings[subscriber.form()];
        let slices = subscriber.staged.iter().map(|range| staging.bytes_of(range));
        let Some(by_link) = links.write(shared, link, slices.clone()) else {
            self.drop_staged(slot);
            return None;
        };
        if by_link == slices.map(<[u8]>::len).sum::<usize>() {
            self.subscribers[slot as usize].staged.clear();
            return None;
        }
        Some(Taken { by_link, by_socket: by_link.saturating_sub(links.all[link].unsent()) })
    }

    /// Writes a subscriber's queue, whatever the budget, until its staged messages fit or its socket is full.
    #[cold]
    fn make_room(&mut self, shared: &mut Shared, links: &mut Links, slot: u32) {
        self.lift_limit_of_replay(links, slot);
        loop {
            let before = self.subscribers[slot as usize].queue.position();
            let is_drained = self.write_step(shared, links, slot);
            let subscriber = &self.subscribers[slot as usize];
            let is_stuck = subscriber.queue.position() == before;
            if is_drained || !subscriber.would_overflow(&self.stagings, &self.store) || is_stuck {
                return;
            }
        }
    }

    /// Queues a subscriber's staged messages that its socket lacks, and drops those that find no room. `reveals_drops`
    /// says that earlier drops rely on the counts among these messages.
    #[cold]
    fn enqueue(
        &mut self,
        shared: &mut Shared,
        slot: u32,
        Taken { by_link: mut taken, by_socket: mut sent }: Taken,
        reveals_drops: bool,
    ) {
        let subscriber = &mut self.subscribers[slot as usize];
        let (staging, mut staged) =
            (&mut self.stagings[subscriber.form()], mem::take(&mut subscriber.staged));
        let (mut appended, mut dropped, mut has_overflowed) = (0, 0, false);
        for index in staged.drain(..).flatten() {
            shared.count_work(QUEUEING_BYTES);
            let bytes = staging.message_bytes(index).len();
            let written = taken.min(bytes);
            taken -= written;
            let is_sent = sent >= bytes;
            sent = sent.saturating_sub(bytes);
            if is_sent {
                continue;
            }
            let offer = staging.offer(index, written);
            let contents @ Contents { records, is_stop, .. } = offer.contents;
            if is_stop && subscriber.is_owed_anything() {
                // A subscriber reads nothing after the stop notice, so what it is owed goes first (`closing.rs`).
                subscriber.is_stop_owed = true;
                continue;
            }
            let mut loss = None;
            match subscriber.queue.offer(offer, &mut self.store, &mut shared.pool) {
                Fate::Appended => appended += weigh(1, bytes),
                Fate::Replaced(old) => {
                    let contents = self.store.contents(old);
                    dropped += u64::from(contents.records);
                    shared.replaced += u64::from(contents.records);
                    // A numbered subscriber has the counts of all topics instead.
                    if subscriber.format == Format::Agreed {
                        loss = subscriber.loss_of(self.store.get(old), contents, &self.filters);
                    }
                    self.store.release(old, &mut shared.pool);
                }
                Fate::Dropped if records == 0 => subscriber.markers.has_dropped |= reveals_drops,
                Fate::Dropped => {
                    dropped += u64::from(records);
                    has_overflowed = true;
                    loss = subscriber.note_drop(
                        staging.message_bytes(index),
                        contents,
                        staging.version(index),
                        &self.filters,
                    );
                    // A cut would free little, and leave topics stale.
                    if !self.keeps_latest {
                        staging.note_drop(slot, index);
                    }
                }
            }
            if let Some(loss) = loss {
                subscriber.queue.push_loss(loss, &mut self.store, &mut shared.pool);
            }
        }
        // The list is empty now, but keeps its allocation.
        subscriber.staged = staged;
        subscriber.dropped += dropped;
        self.dropped += dropped;
        // Subscribers that come and go must not abandon messages faster than a small budget frees them.
        self.store.free_abandoned(2 * appended, &mut shared.pool);
        if has_overflowed {
            self.note_overflow();
        }
    }

    fn note_overflow(&self) {
        self.overflow_hint.give(anonymous!(
            "Fanout {}: records are dropped, because the queue to a subscriber is full; raise `queue_bytes_max` for bursts, or wait \
             for room with `try_publish` (`publish_wait` in tokio and Python)",
            self.channel
        ));
    }

    /// Begins to write a queue that has just got messages, unless its socket is waiting for room.
    pub(super) fn write_queue(&mut self, shared: &mut Shared, links: &mut Links, slot: u32, link: u32) {
        if !links.all[link].wants_room() {
            let is_drained = self.write_step(shared, links, slot);
            links.set_wants_room(shared, link, !is_drained);
        }
    }

    /// Writes a subscriber's queue for one step, or until its socket is full. Returns whether nothing is left.
    pub(in crate::io::direct) fn write_step(
        &mut self,
        shared: &mut Shared,
        links: &mut Links,
        slot: u32,
    ) -> bool {
        let Some(link) = self.subscribers[slot as usize].link else { return true };
        // The link's own output, such as a PONG, is older than the queue.
        if !links.flush(shared, link) {
            return false;
        }
        let quota = shared.quota();
        self.encode_losses(shared, slot);
        loop {
            if !self.write_some(shared, links, slot, link) {
                self.drop_queue(slot, &mut shared.pool);
                return true;
            }
            if !self.encode_losses(shared, slot) {
                break;
            }
            if !shared.allows(quota) {
                // The socket is not full, so no wake-up would continue this write.
                links.list_writer(link);
                break;
            }
        }
        let is_drained = self.subscribers[slot as usize].queue.is_empty();

        if !self.is_closing {
            if is_drained {
                self.subscribers[slot as usize].recount.begin();
            }
            self.list_replay(slot);
        } else if is_drained && self.refill_closing_queue(shared, slot) {
            links.list_writer(link);
            return false;
        }
        is_drained
    }

    /// Writes a queue for one step, up to its next list of losses. Returns false if the socket is broken.
    #[inline]
    fn write_some(&mut self, shared: &mut Shared, links: &mut Links, slot: u32, link: u32) -> bool {
        let queue = &mut self.subscribers[slot as usize].queue;
        // Only a complete message is a sign of life. So while a beacon waits for the budget, the step is extended to
        // the end of the first message. Otherwise a large one could take so many turns that the subscriber gives up.
        let first = shared.has_beacon.then(|| queue.unwritten(&self.store).next()).flatten();
        let slices = queue.unwritten(&self.store);
        let written =
            shared.with_steps_of(first.map_or(0, <[u8]>::len), |shared| links.write(shared, link, slices));
        let Some(written) = written else { return false };
        queue.advance(written, links.all[link].unsent(), &mut self.store, &mut shared.pool);
        if !queue.is_empty() && links.all[link].is_full() {
            queue.note_full_socket(shared.watched);
        }
        true
    }

    /// Makes the losses writable that are next in a subscriber's queue. Returns whether there were any.
    #[inline]
    fn encode_losses(&mut self, shared: &mut Shared, slot: u32) -> bool {
        self.subscribers[slot as usize].queue.encode_losses(
            &mut self.store,
            &mut shared.pool,
            |list, pool| {
                let (mut envelope, mut message) = (pool.take(), pool.take());
                emit_losses(list, &self.topics, &mut envelope, &mut message);
                pool.give_back(envelope);
                message
            },
        )
    }
}
