//! Published messages that wait for slow or late subscribers. All who wait for a message share one copy. This module must not
//! know a subscriber.

use slab::Slab;

use crate::collections::pool::Pool;

struct Stored {
    bytes: Vec<u8>,
    /// How many of the host's records it carries.
    records: u32,
    /// How many subscribers wait for it, and the batch or its retained topic.
    references: u32,
}

#[derive(Default)]
pub(super) struct Store {
    messages: Slab<Stored>,
}

impl Store {
    /// Copies a message of the batch, which waits for it until it is released, and returns its number.
    pub(super) fn insert(&mut self, message: &[u8], records: u32, pool: &mut Pool) -> u32 {
        // The bound on the bytes of a queue should hold for its memory, too.
        let mut bytes = pool.take_exact(message.len());
        bytes.extend_from_slice(message);
        self.adopt(bytes, records)
    }

    /// Does the same without a copy.
    pub(super) fn adopt(&mut self, bytes: Vec<u8>, records: u32) -> u32 {
        self.messages.insert(Stored { bytes, records, references: 1 }) as u32
    }

    pub(super) fn get(&self, key: u32) -> &[u8] {
        &self.messages[key as usize].bytes
    }

    pub(super) fn records(&self, key: u32) -> u32 {
        self.messages[key as usize].records
    }

    pub(super) fn add_reference(&mut self, key: u32) {
        self.messages[key as usize].references += 1;
    }

    pub(super) fn release(&mut self, key: u32, pool: &mut Pool) {
        let references = &mut self.messages[key as usize].references;
        *references -= 1;
        if *references == 0 {
            pool.give_back(self.messages.remove(key as usize).bytes);
        }
    }
}
