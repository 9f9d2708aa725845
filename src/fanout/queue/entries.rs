//! The list of a queue's messages, with their sums and the progress of the link. It applies no rule.

use std::collections::VecDeque;
use std::mem;
use std::ops::Range;

use crate::collections::pool::Pool;
use crate::fanout::store::{EntryKind, Store};

/// A place between two entries. It counts all entries that came before, so it stays valid while the link takes messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position(u64);

/// The sums over the messages of a queue.
#[derive(Default)]
pub(super) struct Sums {
    pub(super) weight: usize,
    /// The weight of the control messages.
    pub(super) controls: usize,
    /// The weight of the messages of `try_publish`.
    pub(super) lossless: usize,
    /// How many of the host's records the messages carry.
    pub(super) records: u64,
    /// How many of those records share a message with an earlier one.
    pub(super) joined: usize,
    /// How many entries are losses.
    pub(super) losses: usize,
}

impl Sums {
    #[inline]
    fn of(key: u32, store: &Store) -> Self {
        let weight = store.weight(key);
        let records = store.records(key);
        let sums = Self {
            weight,
            records: records.into(),
            joined: records.saturating_sub(1) as usize,
            ..Self::default()
        };
        match store.kind(key) {
            EntryKind::Droppable | EntryKind::Retained => sums,
            EntryKind::Lossless => Self { lossless: weight, ..sums },
            EntryKind::Control => Self { controls: weight, ..sums },
            EntryKind::LossList | EntryKind::Losses => Self { losses: 1, ..Self::default() },
        }
    }

    #[inline]
    fn add(&mut self, key: u32, store: &Store) {
        let Self { weight, controls, lossless, records, joined, losses } = Self::of(key, store);
        self.weight += weight;
        self.controls += controls;
        self.lossless += lossless;
        self.records += records;
        self.joined += joined;
        self.losses += losses;
    }

    #[inline]
    fn remove(&mut self, key: u32, store: &Store) {
        let Self { weight, controls, lossless, records, joined, losses } = Self::of(key, store);
        self.weight -= weight;
        self.controls -= controls;
        self.lossless -= lossless;
        self.records -= records;
        self.joined -= joined;
        self.losses -= losses;
    }
}

#[derive(Default)]
pub(super) struct Entries {
    /// The store keys of the messages. Each holds a reference.
    keys: VecDeque<u32>,
    /// The position before the first of them.
    front: Position,
    sums: Sums,
    /// How many bytes at the front the link has taken. Under TLS they can span several messages.
    written: usize,
}

impl Entries {
    #[inline]
    pub(super) fn keys(&self) -> &VecDeque<u32> {
        &self.keys
    }

    #[inline]
    pub(super) fn sums(&self) -> &Sums {
        &self.sums
    }

    #[inline]
    pub(super) fn written(&self) -> usize {
        self.written
    }

    /// Returns the position before the entry at `index`.
    pub(super) fn position_at(&self, index: usize) -> Position {
        Position(self.front.0 + index as u64)
    }

    #[inline]
    pub(super) fn end(&self) -> Position {
        self.position_at(self.keys.len())
    }

    /// Returns how many entries must still leave until `position` is reached.
    #[inline]
    pub(super) fn ahead_of(&self, position: Position) -> usize {
        position.0.saturating_sub(self.front.0) as usize
    }

    /// Appends a message, and takes over one reference. The link has taken `written` of its bytes.
    #[inline]
    pub(super) fn push(&mut self, key: u32, written: usize, store: &Store) {
        self.sums.add(key, store);
        self.keys.push_back(key);
        self.written += written;
    }

    /// Puts a message in the place of another, and returns the key of that one. The references change hands.
    pub(super) fn replace(&mut self, index: usize, key: u32, store: &Store) -> u32 {
        let old = mem::replace(&mut self.keys[index], key);
        self.sums.add(key, store);
        self.sums.remove(old, store);
        old
    }

    /// Lets `rewrite` decide on the entries from `from` on, for as long as `goes_on`. It gets each with the entry
    /// before it, and returns the key that takes its place, if any. Returns the indexes that the removal has freed,
    /// counted as before it.
    ///
    /// Each position beyond `from` moves, so the caller must pass the one that it keeps as `kept`.
    pub(super) fn rewrite(
        &mut self,
        from: usize,
        kept: &mut Position,
        (store, pool): (&mut Store, &mut Pool),
        mut goes_on: impl FnMut(u32, &Store) -> bool,
        mut rewrite: impl FnMut(u32, Option<u32>, &mut Store, &mut Pool) -> Option<u32>,
    ) -> Range<usize> {
        let (mut free, kept_index) = (from..from, self.ahead_of(*kept));
        while let Some(&old) = self.keys.get(free.end).filter(|key| goes_on(**key, store)) {
            let new = rewrite(old, free.start.checked_sub(1).map(|at| self.keys[at]), store, pool);
            if new != Some(old) {
                self.sums.remove(old, store);
                store.release(old, pool);
                if let Some(key) = new {
                    self.sums.add(key, store);
                }
            }
            if let Some(key) = new {
                self.keys[free.start] = key;
                free.start += 1;
            } else if free.end < kept_index {
                kept.0 -= 1;
            }
            free.end += 1;
        }
        self.keys.drain(free.clone());
        free
    }

    /// Returns the entries that the link has taken, in whole or in part.
    pub(super) fn begun<'a>(&'a self, store: &'a Store) -> impl Iterator<Item = u32> + 'a {
        let mut offset = 0;
        self.keys.iter().copied().take_while(move |key| {
            let begins_at = offset;
            offset += store.bytes(*key);
            begins_at < self.written
        })
    }

    /// Notes that the link has taken `written` more bytes, and removes the messages that its socket has in full. The
    /// socket lacks the last `held_by_tls` bytes. Those are lost if the link ends, so their messages stay, and can still be
    /// counted as dropped.
    #[inline]
    pub(super) fn advance(&mut self, written: usize, held_by_tls: usize, store: &mut Store, pool: &mut Pool) {
        self.written += written;
        while let Some(&first) = self.keys.front() {
            let bytes = store.bytes(first);
            if self.written < bytes + held_by_tls {
                return;
            }
            self.written -= bytes;
            self.sums.remove(first, store);
            self.keys.pop_front();
            self.front.0 += 1;
            store.release(first, pool);
        }
        self.written = 0;
    }

    /// Leaves all messages to the store, which frees them later. Returns how many records they have.
    pub(super) fn abandon(self, store: &mut Store) -> u64 {
        store.abandon(self.keys);
        self.sums.records
    }
}
