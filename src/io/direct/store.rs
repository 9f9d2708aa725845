//! Reference-counted copies of the published messages that are queued or retained. Queues hold only keys, so all slow
//! subscribers share one copy of a message. This module must not know a subscriber.

use slab::Slab;

use crate::collections::pool::Pool;
use crate::io::socket::Contents;

/// What a message costs besides its bytes: its entries here and in a queue, and the allocator's overhead. With less, a
/// queue of tiny messages would take more memory than its bound. With more, 50,000 records of 1 KiB would not fit 64 MiB.
const OVERHEAD_BYTES: usize = 256;

/// The unit in which a publisher's queues are bounded. The *weight* of a message is its size in that unit.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Unit {
    #[default]
    Messages,
    Bytes,
}

impl Unit {
    /// Returns the weight of several messages that have `bytes` together.
    #[inline]
    pub(super) fn weigh(self, messages: usize, bytes: usize) -> usize {
        match self {
            Self::Messages => messages,
            Self::Bytes => messages * OVERHEAD_BYTES + bytes,
        }
    }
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

#[derive(Default)]
pub(super) struct Store {
    messages: Slab<Stored>,
    pub(super) unit: Unit,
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

    pub(super) fn weight(&self, key: u32) -> usize {
        self.unit.weigh(1, self.get(key).len())
    }

    /// Returns the weight of a message without a record, and 0 for any other.
    pub(super) fn control_weight(&self, key: u32) -> usize {
        if self.records(key) == 0 { self.weight(key) } else { 0 }
    }

    /// Returns the weight of a message of `try_publish`, and 0 for any other.
    pub(super) fn lossless_weight(&self, key: u32) -> usize {
        if self.messages[key as usize].is_lossless { self.weight(key) } else { 0 }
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
