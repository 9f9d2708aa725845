//! Reference-counted copies of the published messages that are queued or retained. Queues hold only keys, so all slow
//! subscribers share one copy of a message. This module must not know a subscriber.

use std::collections::VecDeque;

use slab::Slab;

use super::bound::{Bound, weigh};
use super::losses::{self, Loss};
use super::pages::{Pages, Place};
use crate::collections::pool::{MAPPED_BYTES, Pool};

/// Messages share pages once the queues hold this many bytes. With less, the half-empty pages of many sizes could take more
/// memory than a small bound allows. With more, the allocator would keep more memory after a backlog.
const PAGED_FROM: usize = 4 << 20;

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
    /// The publisher's serial at the previous message of its topic, or 0. It tells whether a subscriber knows the topic.
    pub(crate) previous: u64,
}

/// Names one retained message. It is stale once that message has been replaced or forgotten.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Version {
    /// The slot of its topic.
    pub(crate) slot: u32,
    /// It is at least 1.
    pub(crate) serial: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EntryKind {
    /// Records of `publish`. Only these can be cut.
    Droppable,
    /// Records of `try_publish`.
    Lossless,
    Control,
    /// The copy of a record that the publisher retains, and queues only for a replay.
    Retained,
    /// A list of [losses]. It is no message yet.
    LossList,
    /// The messages that a list of losses has become.
    Losses,
}

struct Stored {
    bytes: Place,
    kind: EntryKind,
    /// Whether a queue has taken it while its subscriber was stalled (`total.rs`).
    is_pinned: bool,
    /// How many of the host's records it carries.
    records: u32,
    /// See [`Contents::previous`].
    previous: u64,
    /// One for each entry of a queue, plus one while the message is staged or retained.
    references: u32,
    /// The [`Version`] of which it is a copy, or the serial 0. An `Option` would make each entry a third larger.
    slot: u32,
    serial: u64,
}

impl Stored {
    #[inline]
    fn queued_weight(&self) -> usize {
        let counts = matches!(self.kind, EntryKind::Droppable | EntryKind::Lossless | EntryKind::LossList);
        if counts { weigh(1, self.bytes.len()) } else { 0 }
    }
}

pub(crate) struct Store {
    messages: Slab<Stored>,
    pages: Pages,
    /// The bound of each queue.
    pub(crate) bound: Bound,
    /// The weight of the records that only queues hold, each counted once, and of the lists of losses.
    queued_weight: usize,
    /// The entries of queues whose link has ended. They wait to be freed in steps.
    abandoned: Vec<VecDeque<u32>>,
    /// How many queues [are full](super::Queue::is_full).
    pub(super) full_queues: usize,
    /// Whether a refused `try_publish` is worth another attempt. The publisher clears this and tells the host.
    pub(crate) has_new_room: bool,
}

impl Store {
    pub(crate) fn new(bound: Bound) -> Self {
        Self {
            messages: Slab::new(),
            pages: Pages::default(),
            bound,
            queued_weight: 0,
            abandoned: Vec::new(),
            full_queues: 0,
            has_new_room: false,
        }
    }

    #[inline]
    pub(crate) fn has_full_queue(&self) -> bool {
        self.full_queues > 0
    }

    pub(super) fn queued_weight(&self) -> usize {
        self.queued_weight
    }

    /// Stores a copy of a published message, and returns its key. The caller holds the first reference.
    pub(super) fn insert(
        &mut self,
        message: &[u8],
        contents: Contents,
        version: Option<Version>,
        pool: &mut Pool,
    ) -> u32 {
        let kind = match contents {
            Contents { records: 0, .. } => EntryKind::Control,
            Contents { is_lossless: true, .. } => EntryKind::Lossless,
            _ => EntryKind::Droppable,
        };
        // A control message may outlast a cut, and would pin its page.
        let paged = if kind == EntryKind::Control { None } else { self.put_in_page(message, pool) };
        let bytes = paged.unwrap_or_else(|| {
            // A much larger spare buffer would let a queue's memory exceed the host's `queue_bytes_max`.
            let mut bytes = pool.take_exact(message.len());
            bytes.extend_from_slice(message);
            Place::Own(bytes)
        });
        let Version { slot, serial } = version.unwrap_or(Version { slot: 0, serial: 0 });
        let Contents { records, previous, .. } = contents;
        self.add(Stored { bytes, kind, is_pinned: false, records, previous, references: 1, slot, serial })
    }

    fn put_in_page(&mut self, bytes: &[u8], pool: &mut Pool) -> Option<Place> {
        (self.queued_weight >= PAGED_FROM && bytes.len() < MAPPED_BYTES)
            .then(|| self.pages.put(bytes, pool))?
    }

    #[inline]
    fn add(&mut self, stored: Stored) -> u32 {
        self.queued_weight += stored.queued_weight();
        self.messages.insert(stored) as u32
    }

    /// Stores the message of a retained record without copying it, and returns its key. The caller holds the first reference.
    pub(crate) fn retain(&mut self, message: Vec<u8>) -> u32 {
        self.adopt(message, EntryKind::Retained)
    }

    /// Stores a retained record in another form, like [`Store::retain`].
    pub(crate) fn retain_converted(&mut self, message: Vec<u8>, Version { slot, serial }: Version) -> u32 {
        let key = self.retain(message);
        let stored = &mut self.messages[key as usize];
        (stored.slot, stored.serial) = (slot, serial);
        key
    }

    /// Returns whether a key, which may have been freed since, is still that of this version's converted copy.
    pub(crate) fn is_converted(&self, key: u32, version: Version) -> bool {
        self.messages
            .get(key as usize)
            .is_some_and(|it| it.kind == EntryKind::Retained && it.serial == version.serial)
    }

    pub(super) fn adopt(&mut self, bytes: Vec<u8>, kind: EntryKind) -> u32 {
        let (bytes, records) = (Place::Own(bytes), u32::from(kind == EntryKind::Retained));
        self.add(Stored {
            bytes,
            kind,
            is_pinned: false,
            records,
            previous: u64::MAX,
            references: 1,
            slot: 0,
            serial: 0,
        })
    }

    #[inline]
    pub(crate) fn get(&self, key: u32) -> &[u8] {
        self.pages.get(&self.messages[key as usize].bytes)
    }

    /// Adds a loss to the list at the key `previous`. If that is no list with room, returns the key of a new one.
    pub(super) fn list_loss(&mut self, loss: Loss, previous: Option<u32>, pool: &mut Pool) -> Option<u32> {
        if let Some(key) = previous
            && let Stored { kind: EntryKind::LossList, bytes: Place::Own(list), .. } =
                &mut self.messages[key as usize]
        {
            let before = list.len();
            if losses::add(list, loss) {
                self.queued_weight += list.len() - before;
                return None;
            }
            // A full list moves to a page, whose memory returns to the system.
            let list = std::mem::take(list);
            self.messages[key as usize].bytes = if let Some(paged) = self.put_in_page(&list, pool) {
                pool.give_back(list);
                paged
            } else {
                Place::Own(list)
            };
        }
        let mut list = pool.take_exact(losses::EMPTY_LIST.len());
        list.extend_from_slice(&losses::EMPTY_LIST);
        losses::add(&mut list, loss);
        Some(self.adopt(list, EntryKind::LossList))
    }

    #[inline]
    pub(super) fn bytes(&self, key: u32) -> usize {
        self.messages[key as usize].bytes.len()
    }

    #[inline]
    pub(super) fn kind(&self, key: u32) -> EntryKind {
        self.messages[key as usize].kind
    }

    #[inline]
    pub(crate) fn records(&self, key: u32) -> u32 {
        self.messages[key as usize].records
    }

    pub(crate) fn contents(&self, key: u32) -> Contents {
        let Stored { records, previous, .. } = self.messages[key as usize];
        Contents { records, previous, ..Contents::default() }
    }

    pub(crate) fn version(&self, key: u32) -> Option<Version> {
        let Stored { slot, serial, .. } = self.messages[key as usize];
        (serial > 0).then_some(Version { slot, serial })
    }

    #[inline]
    pub(super) fn weight(&self, key: u32) -> usize {
        weigh(1, self.bytes(key))
    }

    #[inline]
    pub(super) fn pin(&mut self, key: u32) {
        self.messages[key as usize].is_pinned = true;
    }

    /// Returns the weight of a message if a stalled queue has taken it, and otherwise 0.
    #[inline]
    pub(crate) fn pinned_weight(&self, key: u32) -> usize {
        if self.messages[key as usize].is_pinned { self.weight(key) } else { 0 }
    }

    pub(super) fn references(&self, key: u32) -> usize {
        self.messages[key as usize].references as usize
    }

    #[inline]
    pub(crate) fn add_reference(&mut self, key: u32) {
        self.messages[key as usize].references += 1;
    }

    /// Gives up one reference. The last one frees the message, and its key can then be reused.
    #[inline]
    pub(crate) fn release(&mut self, key: u32, pool: &mut Pool) {
        let references = &mut self.messages[key as usize].references;
        *references -= 1;
        if *references == 0 {
            let stored = self.messages.remove(key as usize);
            self.queued_weight -= stored.queued_weight();
            self.pages.free(stored.bytes, pool);
        }
    }

    /// Takes over the references of a queue, until [`Store::free_abandoned`].
    pub(super) fn abandon(&mut self, entries: VecDeque<u32>) {
        self.abandoned.push(entries);
    }

    #[inline]
    pub(crate) fn has_abandoned(&self) -> bool {
        !self.abandoned.is_empty()
    }

    /// Releases messages of abandoned queues, until they [weigh] `bytes`.
    #[inline]
    pub(crate) fn free_abandoned(&mut self, mut bytes: usize, pool: &mut Pool) {
        while let Some(entries) = self.abandoned.last_mut().filter(|_| bytes > 0) {
            if let Some(key) = entries.pop_front() {
                bytes = bytes.saturating_sub(weigh(1, self.bytes(key)));
                self.release(key, pool);
            } else {
                // Like a `Block`, it shrinks first. Otherwise glibc would keep the memory of all further lists of this size.
                entries.shrink_to(1);
                self.abandoned.pop();
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.queued_weight == 0
    }
}
