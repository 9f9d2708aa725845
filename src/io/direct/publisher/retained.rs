//! The last-value cache behind `retain_latest`: the newest message of each topic. This module must not know a
//! subscriber.
//!
//! Topics are sorted, so those of one filter are adjacent, and a replay can resume at any topic. A full cache refuses a
//! message and evicts nothing, because an eviction would silently leave late subscribers without a topic.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use slab::Slab;

use crate::collections::pool::Pool;
use crate::fanout::{Store, Version};
use crate::wire::zmtp;

/// The estimated overhead of a topic, besides its name and its message. With less, many tiny topics would take more
/// memory than the host's bound. With more, they would be refused early.
const ENTRY_BYTES: usize = 128;

#[derive(Clone, Copy)]
struct Entry {
    /// The key of the message in the store.
    stored: u32,
    /// Messages and filters take their serials from one counter, so serials tell which came first.
    serial: u64,
}

pub(super) struct Retained {
    /// The slot of each topic in `entries`.
    slots: BTreeMap<Box<[u8]>, u32>,
    entries: Slab<Entry>,
    bytes_free: u64,
}

fn cost(topic: &[u8], message_bytes: usize) -> u64 {
    (ENTRY_BYTES + topic.len() + message_bytes) as u64
}

impl Retained {
    pub(super) fn new(bytes_max: u64) -> Self {
        Self { slots: BTreeMap::new(), entries: Slab::new(), bytes_free: bytes_max }
    }

    /// Makes a message of one record the newest of its topic. Returns `None`, and changes nothing, if it has no room.
    #[inline(never)]
    pub(super) fn put(
        &mut self,
        topic: &[u8],
        parts: &[&[u8]],
        serial: u64,
        store: &mut Store,
        pool: &mut Pool,
    ) -> Option<Version> {
        let bytes = parts.iter().chain([&topic]).map(|it| zmtp::header_bytes(it.len()) + it.len()).sum();
        let slot = self.slots.get(topic).copied();
        let old = slot.map(|slot| self.entries[slot as usize].stored);
        let freed = old.map_or(0, |old| cost(topic, store.get(old).len()));
        self.bytes_free = (self.bytes_free + freed).checked_sub(cost(topic, bytes))?;
        if let Some(old) = old {
            store.release(old, pool);
        }
        let mut message = pool.take_exact(bytes);
        zmtp::put_message(&mut message, topic, parts);
        let entry = Entry { stored: store.retain(message), serial };
        if let Some(slot) = slot {
            self.entries[slot as usize] = entry;
            return Some(Version { slot, serial });
        }
        let slot = self.entries.insert(entry) as u32;
        self.slots.insert(topic.into(), slot);
        Some(Version { slot, serial })
    }

    /// Drops the message of a topic. Returns whether there was one.
    pub(super) fn forget(&mut self, topic: &[u8], store: &mut Store, pool: &mut Pool) -> bool {
        let Some(slot) = self.slots.remove(topic) else { return false };
        let Entry { stored, .. } = self.entries.remove(slot as usize);
        self.bytes_free += cost(topic, store.get(stored).len());
        store.release(stored, pool);
        true
    }

    /// Returns the store key of a message, unless its version is stale. Serials are unique, so a slot that another
    /// topic has reused does not match.
    pub(super) fn get(&self, version: Version) -> Option<u32> {
        let entry = self.entries.get(version.slot as usize)?;
        (entry.serial == version.serial).then_some(entry.stored)
    }

    /// Returns the topics from `first` on, in sorted order, each with its version and its store key.
    pub(super) fn topics_from<'a>(
        &'a self,
        first: &[u8],
    ) -> impl Iterator<Item = (&'a [u8], Version, u32)> + use<'a> {
        let slots = self.slots.range::<[u8], _>((Included(first), Unbounded));
        slots.map(|(topic, &slot)| {
            let Entry { stored, serial } = self.entries[slot as usize];
            (&topic[..], Version { slot, serial }, stored)
        })
    }
}
