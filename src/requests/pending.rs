//! A bounded set of pending entries. Each connection has a list of its own entries, so cleaning up after a
//! lost connection costs no more than that list. This module does not know what the entries mean.

use super::Full;
use crate::collections::slots::{Key, Slots};

/// Pending entries, by key and by owner. An owner is the index of a connection. It is a small number, and is
/// used again only after all earlier entries of this owner were popped.
///
/// Memory grows with the largest number of pending entries and the highest owner so far. Adding an entry
/// allocates only if one of these two grows.
#[derive(Debug)]
pub(super) struct Pending<T> {
    slots: Slots<Entry<T>>,
    /// A list for each owner.
    chains: Vec<Chain>,
    most: u32,
    quota: Quota,
}

/// How many of the places one owner may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Quota {
    /// All places.
    All,
    /// A third of the free places, and at least one.
    ///
    /// Each place that an owner takes leaves fewer free places. So the first owner gets a quarter of all
    /// places if it frees none of its places. Each later owner gets a quarter of the places that are then
    /// left.
    ThirdOfFree,
}

#[derive(Debug)]
struct Entry<T> {
    owner: u32,
    older: Option<Key>,
    newer: Option<Key>,
    value: T,
}

/// The entries of one owner, from the oldest to the newest.
#[derive(Debug, Clone, Copy, Default)]
struct Chain {
    oldest: Option<Key>,
    newest: Option<Key>,
    len: u32,
}

impl<T> Pending<T> {
    /// Allows `most` entries at a time.
    pub(super) const fn new(most: u32, quota: Quota) -> Self {
        Self { slots: Slots::new(), chains: Vec::new(), most, quota }
    }

    /// Makes room for so many entries, and so many owners.
    pub(super) fn reserve(&mut self, entries: usize, owners: usize) {
        self.slots.reserve(entries);
        self.chains.reserve(owners);
    }

    /// Adds an entry as the newest of `owner`.
    #[inline(always)]
    pub(super) fn add(&mut self, owner: u32, value: T) -> Result<Key, Full> {
        let at = owner as usize;
        if at >= self.chains.len() {
            self.chains.resize(at + 1, Chain::default());
        }
        let free = self.most.saturating_sub(self.slots.len() as u32);
        if free == 0 {
            return Err(Full { most: self.most });
        }
        let most_each = match self.quota {
            Quota::All => self.most,
            Quota::ThirdOfFree => (free / 3).max(1),
        };
        let chain = &mut self.chains[at];
        if chain.len >= most_each {
            return Err(Full { most: most_each });
        }
        let key = self.slots.insert(Entry { owner, older: chain.newest, newer: None, value });
        chain.len += 1;
        match chain.newest.replace(key) {
            Some(older) => neighbour(&mut self.slots, older).newer = Some(key),
            None => chain.oldest = Some(key),
        }
        Ok(key)
    }

    /// Returns the owner and the value of an entry that is still pending.
    #[inline]
    pub(super) fn get(&self, key: Key) -> Option<(u32, &T)> {
        self.slots.get(key).map(|entry| (entry.owner, &entry.value))
    }

    pub(super) fn get_mut(&mut self, key: Key) -> Option<&mut T> {
        self.slots.get_mut(key).map(|entry| &mut entry.value)
    }

    #[inline]
    pub(super) fn count(&self, owner: u32) -> u32 {
        self.chains.get(owner as usize).map_or(0, |chain| chain.len)
    }

    /// Returns the entries of `owner`, from the oldest to the newest.
    pub(super) fn of(&self, owner: u32) -> impl Iterator<Item = &T> {
        let oldest = self.chains.get(owner as usize).and_then(|chain| self.slots.get(chain.oldest?));
        std::iter::successors(oldest, |entry| self.slots.get(entry.newer?)).map(|entry| &entry.value)
    }

    /// Returns the owner of each entry.
    pub(super) fn owners(&self) -> impl Iterator<Item = u32> {
        self.slots.iter().take(self.len()).map(|(_, entry)| entry.owner)
    }

    /// Visits the entries of `owner`, from the oldest to the newest.
    pub(super) fn visit(&mut self, owner: u32, mut visit: impl FnMut(&mut T)) {
        let mut next = self.chains.get(owner as usize).and_then(|chain| chain.oldest);
        while let Some(entry) = next.and_then(|key| self.slots.get_mut(key)) {
            visit(&mut entry.value);
            next = entry.newer;
        }
    }

    /// Removes an entry, if it is still pending.
    #[inline(always)]
    pub(super) fn remove(&mut self, key: Key) -> Option<(u32, T)> {
        let Entry { owner, older, newer, value } = self.slots.remove(key)?;
        let chain = &mut self.chains[owner as usize];
        chain.len -= 1;
        match older {
            Some(older) => neighbour(&mut self.slots, older).newer = newer,
            None => chain.oldest = newer,
        }
        match newer {
            Some(newer) => neighbour(&mut self.slots, newer).older = older,
            None => chain.newest = older,
        }
        Some((owner, value))
    }

    /// Removes the oldest entry of `owner`.
    pub(super) fn pop(&mut self, owner: u32) -> Option<(Key, T)> {
        let key = self.chains.get(owner as usize)?.oldest?;
        self.remove(key).map(|(_, value)| (key, value))
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.slots.len() >= self.most as usize
    }

    /// Checks that each entry is in its owner's list exactly once, and that the lists hold nothing else.
    #[cfg(test)]
    pub(super) fn verify(&self) {
        let mut walked = 0;
        for (owner, chain) in self.chains.iter().enumerate() {
            let (mut len, mut older, mut at) = (0, None, chain.oldest);
            while let Some(key) = at {
                let entry = self.slots.get(key).expect("a list holds only pending entries");
                assert_eq!((entry.owner as usize, entry.older), (owner, older));
                (len, older, at) = (len + 1, at, entry.newer);
            }
            assert_eq!((chain.len, chain.newest), (len, older));
            walked += len;
        }
        assert_eq!(walked as usize, self.len());
        assert!(walked <= self.most);
    }
}

fn neighbour<T>(slots: &mut Slots<Entry<T>>, key: Key) -> &mut Entry<T> {
    slots.get_mut(key).expect("the neighbours of a pending entry are pending")
}
