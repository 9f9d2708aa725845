//! Output that does not leave with a send: the batches of publishers, filters, and what a socket could not take at once.

use super::link::{Link, Stage};
use super::publisher::Publisher;
use super::{Direct, key_of_listener};
use crate::collections::slots::Key;
use crate::io::error::SendRefused;
use crate::io::shared::{Quota, Shared};
use crate::io::socket::{Contents, SocketId};

impl Direct {
    /// Returns whether the batch is full.
    #[inline]
    pub(in crate::io) fn publish(
        &mut self,
        shared: &mut Shared,
        socket: SocketId,
        topic: &[u8],
        parts: &[&[u8]],
        contents: Contents,
    ) -> Result<bool, SendRefused> {
        let key = key_of_listener(socket);
        let listener = self.listeners.get_mut(key).filter(|listener| listener.acceptor().is_some());
        let publisher =
            listener.and_then(|listener| listener.publisher.as_mut()).ok_or(SendRefused::NoSocket)?;
        let is_full = publisher.publish(&mut shared.pool, topic, parts, contents)?;
        if publisher.readers() > 0 && !std::mem::replace(&mut publisher.is_listed, true) {
            self.unflushed.push(key);
        }
        Ok(is_full)
    }

    #[inline]
    pub(in crate::io) fn check_room(&mut self, socket: SocketId, topic: &[u8]) -> bool {
        self.publisher_mut(socket).is_none_or(|publisher| publisher.check_room(topic))
    }

    pub(in crate::io) fn forget_retained(
        &mut self,
        shared: &mut Shared,
        socket: SocketId,
        topic: &[u8],
    ) -> bool {
        self.publisher_mut(socket).is_some_and(|publisher| publisher.forget(topic, &mut shared.pool))
    }

    pub(in crate::io) fn empty_batch(&mut self, shared: &mut Shared, socket: SocketId) {
        if let Some(publisher) =
            self.listeners.get_mut(key_of_listener(socket)).and_then(|it| it.publisher.as_mut())
        {
            publisher.empty_batch(shared, &mut self.links);
            if publisher.needs_step() {
                self.schedule(key_of_listener(socket));
            }
        }
    }

    pub(in crate::io) fn hurry(&mut self, shared: &mut Shared, SocketId(key): SocketId) {
        if self.links.all.get(key).is_some_and(|link| link.has_rest() && !link.is_full()) {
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

    /// Writes the new output as far as `quota` allows. The rest joins the output that waits.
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

    /// Writes the output that has waited longest, as far as `quota` allows.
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

    /// Returns how many subscribers and links have had their step, and how many wait for one.
    pub(in crate::io) fn progress(&self) -> (u64, u64) {
        let publishers = self.unflushed.iter().filter_map(|key| self.listeners.get(*key)?.publisher.as_ref());
        (self.served, (publishers.map(Publisher::readers).sum::<usize>() + self.links.writers.len()) as u64)
    }

    fn write_staged(&mut self, shared: &mut Shared, key: Key, quota: Quota) {
        let Some(publisher) = self.listeners.get_mut(key).and_then(|it| it.publisher.as_mut()) else {
            return;
        };
        let before = publisher.readers();
        publisher.flush(shared, &mut self.links, quota);
        self.served += (before - publisher.readers()) as u64;
        publisher.is_listed = publisher.readers() > 0;
        if publisher.is_listed {
            self.unflushed.push(key);
        }
        if publisher.needs_step() {
            self.schedule(key);
        }
    }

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
            Stage::Handshaking(_) | Stage::AwaitingFirstRecord(_) | Stage::Ended => {
                self.links.schedule(index)
            }
        }
    }

    /// Writes what is queued on a link. Returns whether nothing is left.
    pub(super) fn write_queued(&mut self, shared: &mut Shared, index: u32) -> bool {
        let Link { listener, subscriber, .. } = self.links.all[index];
        let publisher = listener.and_then(|key| self.listeners.get_mut(key)?.publisher.as_mut());
        let is_drained = match publisher.zip(subscriber) {
            Some((publisher, number)) => {
                let is_drained = publisher.drain(shared, &mut self.links, number);
                if let Some(listener) = listener.filter(|_| publisher.needs_step()) {
                    self.schedule(listener);
                }
                is_drained
            }
            None => self.links.flush(shared, index),
        };
        self.links.want_room(shared, index, !is_drained);
        is_drained
    }
}
