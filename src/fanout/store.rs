//! Reference-counted copies of the published messages that are queued or retained. Queues hold only keys, so all slow
//! subscribers share one copy of a message. This module must not know a subscriber.

use std::collections::VecDeque;

use slab::Slab;

use super::bound::{Bound, Unit};
use crate::collections::pool::Pool;

/// What a published message carries.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Contents {
    /// The number of the host's records. It is 0 for the engine's own messages.
    pub(crate) records: u32,
    /// Whether no queue may drop it. The caller has checked for room.
    pub(crate) is_lossless: bool,
    /// Whether it says that the publisher has stopped. A subscriber reads nothing behind that.
    pub(crate) is_stop: bool,
    /// Whether it continues the message before it, so that a queue of the direct transport takes or drops both.
    pub(crate) is_continuation: bool,
}

struct Stored {
    bytes: Vec<u8>,
    /// How many of the host's records it carries.
    records: u32,
    /// Whether it comes from `try_publish`. A retained copy does not count.
    is_lossless: bool,
    /// One for each entry of a queue, plus one while the message is staged or retained.
    references: u32,
}

pub(crate) struct Store {
    messages: Slab<Stored>,
    /// The bound of each queue.
    pub(crate) bound: Bound,
    /// The entries of queues whose link has ended. They wait to be freed in steps.
    abandoned: Vec<VecDeque<u32>>,
}

impl Store {
    pub(crate) fn new(bound: Bound) -> Self {
        Self { messages: Slab::new(), bound, abandoned: Vec::new() }
    }

    #[inline]
    pub(crate) fn unit(&self) -> Unit {
        self.bound.unit
    }

    /// Stores a copy of a message, and returns its key. The caller holds the first reference.
    pub(super) fn insert(&mut self, message: &[u8], contents: Contents, pool: &mut Pool) -> u32 {
        // A much larger spare buffer would let a queue's memory exceed the host's `queue_bytes_max`.
        let mut bytes = pool.take_exact(message.len());
        bytes.extend_from_slice(message);
        let Contents { records, is_lossless, .. } = contents;
        self.messages.insert(Stored { bytes, records, is_lossless, references: 1 }) as u32
    }

    /// Stores a message without copying it, and returns its key. The caller holds the first reference.
    pub(crate) fn adopt(&mut self, bytes: Vec<u8>, records: u32) -> u32 {
        self.messages.insert(Stored { bytes, records, is_lossless: false, references: 1 }) as u32
    }

    pub(crate) fn get(&self, key: u32) -> &[u8] {
        &self.messages[key as usize].bytes
    }

    pub(super) fn records(&self, key: u32) -> u32 {
        self.messages[key as usize].records
    }

    pub(super) fn weight(&self, key: u32) -> usize {
        self.unit().weigh(1, self.get(key).len())
    }

    pub(super) fn is_lossless(&self, key: u32) -> bool {
        self.messages[key as usize].is_lossless
    }

    pub(super) fn add_reference(&mut self, key: u32) {
        self.messages[key as usize].references += 1;
    }

    /// Gives up one reference. The last one frees the message, and its key can then be reused.
    pub(crate) fn release(&mut self, key: u32, pool: &mut Pool) {
        let references = &mut self.messages[key as usize].references;
        *references -= 1;
        if *references == 0 {
            pool.give_back(self.messages.remove(key as usize).bytes);
        }
    }

    /// Takes over the references of a queue, until [`Store::free_abandoned`].
    pub(super) fn abandon(&mut self, entries: VecDeque<u32>) {
        self.abandoned.push(entries);
    }

    pub(crate) fn has_abandoned(&self) -> bool {
        !self.abandoned.is_empty()
    }

    /// Releases up to `most` messages of abandoned queues.
    pub(crate) fn free_abandoned(&mut self, most: usize, pool: &mut Pool) {
        for _ in 0..most {
            let Some(entries) = self.abandoned.last_mut() else { return };
            match entries.pop_front() {
                Some(key) => self.release(key, pool),
                None => _ = self.abandoned.pop(),
            }
        }
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }
}
