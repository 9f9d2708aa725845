//! Deferred writes: the messages that publishers have staged, filter changes, and output that a full socket or the turn
//! budget has held back.
//!
//! Two work lists hold this work: `unflushed` for publishers, and `writers` for links. An entry is *new* until a flush
//! leaves it behind, and *old* from then on (`begin_pass` makes all entries old). [`Direct::flush_new`] writes only new
//! output, so a call or handler does not pay for an earlier backlog. [`Direct::flush_old`] serves the backlog
//! round-robin. Both stop at a [`Quota`], the amount that one step may write. Only a strict budget limits it.

use super::link::{Link, Stage};
use super::publisher::Publisher;
use super::{Direct, key_of_listener};
use crate::collections::pool::Pool;
use crate::collections::slots::Key;
use crate::io::error::Unpublished;
use crate::io::shared::{Quota, Shared};
use crate::io::socket::SocketId;

impl Direct {
    /// Lets `stage` add messages to a publisher's staging buffers, so that several share one write to each subscriber.
    /// If a buffer is full then, writes for one step, and moves the remainder to the subscribers' queues.
    #[inline]
    pub(in crate::io) fn publish(
        &mut self,
        shared: &mut Shared,
        socket: SocketId,
        stage: impl FnOnce(&mut Publisher, &mut Pool) -> Result<(), Unpublished>,
    ) -> Result<(), Unpublished> {
        let key = key_of_listener(socket);
        let listener = self.listeners.get_mut(key).filter(|listener| listener.is_open());
        let publisher =
            listener.and_then(|listener| listener.publisher.as_mut()).ok_or(Unpublished::NoSocket)?;
        stage(publisher, &mut shared.pool)?;
        if !publisher.is_listed && publisher.unserved() > 0 {
            publisher.is_listed = true;
            self.unflushed.push(key);
        }
        if publisher.is_staging_full(shared) {
            publisher.empty_staging(shared, &mut self.links);
            if publisher.needs_step() {
                self.schedule(key);
            }
        }
        Ok(())
    }

    /// Drops the message that a publisher retains for `topic`. Returns whether there was one.
    pub(in crate::io) fn forget_retained(
        &mut self,
        shared: &mut Shared,
        socket: SocketId,
        topic: &[u8],
    ) -> bool {
        self.publisher_mut(socket).is_some_and(|publisher| publisher.forget(topic, &mut shared.pool))
    }

    /// Writes a link's buffered output whatever the budget, unless the socket is full. Otherwise a probe or ACK could
    /// wait many turns behind a large message, and a healthy connection would seem dead.
    pub(in crate::io) fn hurry(&mut self, shared: &mut Shared, SocketId(key): SocketId) {
        if self.links.all.get(key).is_some_and(|link| link.has_buffered_output() && !link.is_full()) {
            shared.with_steps_of(usize::MAX, |shared| self.links.flush(shared, key.index()));
        }
    }

    #[inline]
    pub(in crate::io) fn has_output(&self) -> bool {
        !(self.unflushed.is_empty() && self.links.writers.is_empty())
    }

    #[inline]
    pub(in crate::io) fn has_new_output(&self) -> bool {
        self.unflushed.has_new() || self.links.writers.has_new()
    }

    /// Writes new output as far as `quota` allows. What is left becomes old.
    #[inline]
    pub(in crate::io) fn flush_new(&mut self, shared: &mut Shared, quota: Quota) {
        while shared.allows(quota) {
            if let Some(key) = self.unflushed.pop_new() {
                self.write_staged(shared, key, quota);
            } else if let Some(index) = self.links.writers.pop_new() {
                self.write_link(shared, index);
            } else {
                return;
            }
        }
        self.unflushed.begin_pass();
        self.links.writers.begin_pass();
    }

    /// Writes the oldest output as far as `quota` allows. Links and publishers alternate, so neither starves the other.
    pub(in crate::io) fn flush_old(&mut self, shared: &mut Shared, quota: Quota) {
        while self.has_output() && shared.allows(quota) {
            self.links.writers.begin_pass();
            if let Some(index) = self.links.writers.pop() {
                self.write_link(shared, index);
            }
            self.unflushed.begin_pass();
            if let Some(key) = self.unflushed.pop() {
                self.write_staged(shared, key, quota);
            }
        }
        self.unflushed.begin_pass();
        self.links.writers.begin_pass();
    }

    /// Returns how many deferred writes to subscribers and links are done, and how many wait.
    pub(in crate::io) fn progress(&self) -> (u64, u64) {
        let publishers = self.unflushed.iter().filter_map(|key| self.listeners.get(*key)?.publisher.as_ref());
        (self.served, (publishers.map(Publisher::unserved).sum::<usize>() + self.links.writers.len()) as u64)
    }

    /// Writes a publisher's staged messages as far as `quota` allows, and lists it again if subscribers still wait.
    fn write_staged(&mut self, shared: &mut Shared, key: Key, quota: Quota) {
        let Some(publisher) = self.listeners.get_mut(key).and_then(|it| it.publisher.as_mut()) else {
            return;
        };
        let before = publisher.unserved();
        publisher.flush(shared, &mut self.links, quota);
        self.served += (before - publisher.unserved()) as u64;
        publisher.is_listed = publisher.unserved() > 0;
        if publisher.is_listed {
            self.unflushed.push(key);
        }
        if publisher.needs_step() {
            self.schedule(key);
        }
    }

    /// Continues the output of a link whose index was taken from the list of writers.
    fn write_link(&mut self, shared: &mut Shared, index: u32) {
        self.served += 1;
        if !self.links.unlist_writer(index) {
            return;
        }
        let link = &self.links.all[index];
        match link.stage {
            Stage::Open(_) | Stage::Poisoned(_) => {
                let was_full = link.wants_room();
                let has_room = self.write_queued(shared, index);
                self.has_new_room |= was_full && has_room;
            }
            Stage::Subscribed => _ = self.write_queued(shared, index),
            Stage::Closing { .. } => self.step_close(shared, index),
            // A link that is not established yet writes in its own steps.
            Stage::Handshaking(_) | Stage::AwaitingFirstRecord(_) | Stage::Ended => {
                self.links.schedule(index);
            }
        }
    }

    /// Writes a link's buffered output and its subscriber's queue, if it has one, for one step. Returns whether nothing
    /// is left, and otherwise asks the poller to report room.
    pub(super) fn write_queued(&mut self, shared: &mut Shared, index: u32) -> bool {
        let Link { listener, subscriber, .. } = self.links.all[index];
        let publisher = listener.and_then(|key| self.listeners.get_mut(key)?.publisher.as_mut());
        let is_drained = match publisher.zip(subscriber) {
            Some((publisher, number)) => {
                let is_drained = publisher.write_step(shared, &mut self.links, number);
                if let Some(listener) = listener
                    && publisher.needs_step()
                {
                    self.schedule(listener);
                }
                is_drained
            }
            None => self.links.flush(shared, index),
        };
        self.links.set_wants_room(shared, index, !is_drained);
        is_drained
    }
}
