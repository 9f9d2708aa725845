//! Published messages that wait for slow subscribers. All who wait for a message share one copy. This module must not
//! know a subscriber.

use slab::Slab;

use crate::io::block::Block;

/// Spare buffers have 2^6 to 2^20 bytes, and this many in all.
const CLASS_MIN: u32 = 6;
const CLASSES: usize = 15;
const SPARE_BYTES_MAX: usize = 1 << 20;

struct Stored {
    bytes: Block,
    /// How many of the host's records it carries.
    records: u32,
    /// How many subscribers wait for it.
    waiting: u32,
}

#[derive(Default)]
pub(super) struct Store {
    messages: Slab<Stored>,
    spares: [Vec<Block>; CLASSES],
    spare_bytes: usize,
}

fn class_of(bytes: usize) -> usize {
    (bytes.next_power_of_two().ilog2().saturating_sub(CLASS_MIN)) as usize
}

impl Store {
    /// Copies a message for which nobody waits yet, and returns its number.
    pub(super) fn insert(&mut self, message: &[u8], records: u32) -> u32 {
        let mut bytes = self.spares.get_mut(class_of(message.len())).and_then(Vec::pop).unwrap_or_default();
        self.spare_bytes -= bytes.capacity();
        // The bound on the bytes of a queue should hold for its memory, too. So a buffer grows no more than it must.
        bytes.reserve_exact(message.len().max(1 << CLASS_MIN));
        bytes.extend_from_slice(message);
        self.messages.insert(Stored { bytes, records, waiting: 0 }) as u32
    }

    pub(super) fn get(&self, number: u32) -> &[u8] {
        &self.messages[number as usize].bytes
    }

    pub(super) fn records(&self, number: u32) -> u32 {
        self.messages[number as usize].records
    }

    pub(super) fn retain(&mut self, number: u32) {
        self.messages[number as usize].waiting += 1;
    }

    pub(super) fn release(&mut self, number: u32) {
        let waiting = &mut self.messages[number as usize].waiting;
        *waiting -= 1;
        if *waiting > 0 {
            return;
        }
        let mut bytes = self.messages.remove(number as usize).bytes;
        let spares = self.spares.get_mut(class_of(bytes.capacity()));
        if let Some(spares) = spares.filter(|_| self.spare_bytes + bytes.capacity() <= SPARE_BYTES_MAX) {
            bytes.clear();
            self.spare_bytes += bytes.capacity();
            spares.push(bytes);
        }
    }
}
