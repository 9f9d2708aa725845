//! The staging buffer, into which a publisher encodes each message once for all its subscribers. This module must not
//! know a subscriber, except by its slot.

use std::collections::VecDeque;
use std::mem;
use std::ops::Range;

use crate::collections::pool::Pool;
use crate::fanout::{Contents, Offer, Store, Unit, Version};

#[derive(Clone, Copy)]
pub(super) struct StagedMessage {
    /// Where the message begins in [`Staging::bytes`].
    pub(super) offset: usize,
    pub(super) contents: Contents,
    /// The key of its copy in the store, once a subscriber has had to queue it.
    pub(super) stored: Option<u32>,
}

/// The staging buffer: the messages that were published since all subscribers were last served.
#[derive(Default)]
pub(super) struct Staging {
    /// The messages in ZMTP's framing, back to back.
    pub(super) bytes: Vec<u8>,
    pub(super) messages: Vec<StagedMessage>,
    /// The retained version of each message, or `None` for a control message. Empty unless the publisher retains.
    pub(super) versions: Vec<Option<Version>>,
    /// Whether any message was offered to a queue. If none was, `clear` need not visit the messages.
    pub(super) has_offered: bool,
    /// The index of the last beacon.
    pub(super) beacon: Option<u32>,
    /// The slot of each queue in bytes that has dropped messages, with the range of their indexes.
    pub(super) drops: Vec<(u32, Range<u32>)>,
    /// The slots of the subscribers with staged messages, the longest wait first. An entry is stale if its subscriber
    /// has departed or was served out of turn.
    pub(super) unserved: VecDeque<u32>,
}

impl Staging {
    /// Returns the position behind the first `count` messages.
    #[inline]
    fn end_of(&self, count: u32) -> usize {
        self.messages.get(count as usize).map_or(self.bytes.len(), |next| next.offset)
    }

    pub(super) fn bytes_of(&self, range: &Range<u32>) -> &[u8] {
        &self.bytes[self.messages[range.start as usize].offset..self.end_of(range.end)]
    }

    #[inline]
    pub(super) fn weight_of(&self, range: &Range<u32>, unit: Unit) -> usize {
        unit.weigh(range.len(), self.bytes_of(range).len())
    }

    /// Returns the weight of the messages of `try_publish` in these ranges.
    pub(super) fn lossless_weight(&self, ranges: &[Range<u32>], unit: Unit) -> usize {
        let indexes = ranges.iter().cloned().flatten();
        let lossless = indexes.filter(|index| self.messages[*index as usize].contents.is_lossless);
        lossless.map(|index| self.weight_of(&(index..index + 1), unit)).sum()
    }

    #[inline]
    pub(super) fn message_bytes(&self, index: u32) -> &[u8] {
        self.bytes_of(&(index..index + 1))
    }

    /// Moves the buffer's content to a spare that has room for a large message too. If the buffer grew instead, it would
    /// return to the pool in a class from which nobody takes it, and such spares would pile up.
    #[cold]
    pub(super) fn make_room_for(&mut self, bytes: usize, pool: &mut Pool) {
        let mut larger = pool.take_exact(self.bytes.len() + bytes);
        larger.extend_from_slice(&self.bytes);
        pool.give_back(mem::replace(&mut self.bytes, larger));
    }

    /// Prepares a message for a queue. The link has taken `written` of its bytes.
    #[inline]
    pub(super) fn offer(&mut self, index: u32, written: usize) -> Offer<'_> {
        self.has_offered = true;
        let (end, version) = (self.end_of(index + 1), self.version(index));
        let StagedMessage { offset, contents, stored, .. } = &mut self.messages[index as usize];
        Offer { message: &self.bytes[*offset..end], contents: *contents, version, written, stored }
    }

    #[inline]
    pub(super) fn version(&self, index: u32) -> Option<Version> {
        self.versions.get(index as usize).copied().flatten()
    }

    /// Notes that the queue in `slot` has dropped a message.
    #[inline]
    pub(super) fn note_drop(&mut self, slot: u32, index: u32) {
        match self.drops.last_mut() {
            Some((last, range)) if *last == slot && range.end == index => range.end += 1,
            _ => self.drops.push((slot, index..index + 1)),
        }
    }

    /// Returns the slot of each of the `drops`, with the weight of its messages that a stalled queue has taken.
    pub(super) fn missed_weights(&self, store: &Store) -> impl Iterator<Item = (u32, usize)> {
        let weight = |message: &StagedMessage| message.stored.map_or(0, |key| store.pinned_weight(key));
        let drops = if self.messages.iter().any(|it| weight(it) > 0) { &self.drops[..] } else { &[] };
        drops.iter().map(move |(slot, range)| {
            (*slot, self.messages[range.start as usize..range.end as usize].iter().map(weight).sum())
        })
    }

    /// Empties the buffer. No subscriber may have staged messages left.
    #[inline]
    pub(super) fn clear(&mut self, store: &mut Store, pool: &mut Pool) {
        if mem::take(&mut self.has_offered) {
            for stored in self.messages.iter().filter_map(|message| message.stored) {
                store.release(stored, pool);
            }
        }
        self.messages.clear();
        self.versions.clear();
        self.drops.clear();
        self.beacon = None;
        pool.give_back(mem::take(&mut self.bytes));
    }
}
