//! Reference-counted copies of the published messages that are queued or retained. Queues hold only keys, so all slow
//! subscribers share one copy of a message. This module must not know a subscriber.

use slab::Slab;

use crate::collections::pool::Pool;
use crate::io::socket::Contents;

struct Stored {
    bytes: Vec<u8>,
    /// How many of the host's records it carries.
    records: u32,
    /// Whether it comes from `try_publish`. A retained copy does not count.
    is_lossless: bool,
    /// One for each entry of a queue, plus one while the message is staged or retained.
    references: u32,
}

#[derive(Default)]
pub(super) struct Store {
    messages: Slab<Stored>,
}

impl Store {
    /// Stores a copy of a message, and returns its key. The caller holds the first reference.
    pub(super) fn insert(&mut self, message: &[u8], contents: Contents, pool: &mut Pool) -> u32 {
        // A much larger spare buffer would let a queue's memory exceed the host's `queue_bytes_max`.
        let mut bytes = pool.take_exact(message.len());
        bytes.extend_from_slice(message);
        let Contents { records, is_lossless, .. } = contents;
        self.messages.insert(Stored { bytes, records, is_lossless, references: 1 }) as u32
    }

    /// Stores a message without copying it, and returns its key. The caller holds the first reference.
    pub(super) fn adopt(&mut self, bytes: Vec<u8>, records: u32) -> u32 {
        self.messages.insert(Stored { bytes, records, is_lossless: false, references: 1 }) as u32
    }

    pub(super) fn get(&self, key: u32) -> &[u8] {
        &self.messages[key as usize].bytes
    }

    pub(super) fn records(&self, key: u32) -> u32 {
        self.messages[key as usize].records
    }

    pub(super) fn is_lossless(&self, key: u32) -> bool {
        self.messages[key as usize].is_lossless
    }

    pub(super) fn add_reference(&mut self, key: u32) {
        self.messages[key as usize].references += 1;
    }

    /// Gives up one reference. The last one frees the message, and its key can then be reused.
    pub(super) fn release(&mut self, key: u32, pool: &mut Pool) {
        let references = &mut self.messages[key as usize].references;
        *references -= 1;
        if *references == 0 {
            pool.give_back(self.messages.remove(key as usize).bytes);
        }
    }
}
