//! A slab with keys that are safe to keep. Each key carries the generation of its insertion. So the key of a
//! removed value finds nothing, even if another value has taken its place. This module knows nothing of the
//! values.

use std::num::NonZeroU32;
use std::ops::{Index, IndexMut};
use std::sync::atomic::{AtomicU32, Ordering};

use slab::Slab;

/// The number of an engine in this process. It keeps one engine from accepting another engine's ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct EngineNumber(u32);

impl EngineNumber {
    /// Returns the number for a new engine. Numbers repeat after 2^32 engines.
    pub(crate) fn next() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// The name of one insertion into one [`Slots`].
///
/// Generations count insertions, and start again after 2^32 - 1 of them. A key repeats only if the same index
/// is filled again exactly 2^32 - 1 insertions later. At a million insertions a second, this takes more than
/// 71 minutes.
// With the generation first, keys sort in the order of insertion, until the generations start again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Key {
    generation: NonZeroU32,
    index: u32,
}

impl Key {
    /// A key that finds nothing in any slab with fewer than 2^32 values.
    pub(crate) const NOTHING: Self = Self { generation: NonZeroU32::MAX, index: u32::MAX };

    /// Returns the place in the slab. Places are dense and are used again.
    pub(crate) const fn index(self) -> u32 {
        self.index
    }

    /// Returns the whole key as one number, never zero.
    pub(crate) const fn to_u64(self) -> u64 {
        ((self.generation.get() as u64) << 32) | self.index as u64
    }

    /// Returns the key for a number from [`Key::to_u64`]; `None` if no key has this number.
    pub(crate) fn from_u64(number: u64) -> Option<Self> {
        let generation = NonZeroU32::new((number >> 32) as u32)?;
        Some(Self { generation, index: number as u32 })
    }
}

/// Values by [`Key`]. Inserting, finding and removing are O(1). An insertion allocates only if there are then
/// more values than ever before.
#[derive(Debug)]
pub(crate) struct Slots<T> {
    slab: Slab<(NonZeroU32, T)>,
    /// The generation of the next insertion.
    next: NonZeroU32,
    /// No index so far was this high.
    end: u32,
}

impl<T> Slots<T> {
    pub(crate) const fn new() -> Self {
        Self { slab: Slab::new(), next: NonZeroU32::MIN, end: 0 }
    }

    /// Adds a value. The caller must hold at most 2^32 values.
    #[inline(always)]
    pub(crate) fn insert(&mut self, value: T) -> Key {
        let generation = self.next;
        self.next = generation.checked_add(1).unwrap_or(NonZeroU32::MIN);
        let index = self.slab.insert((generation, value));
        self.end = self.end.max(to_index(index + 1));
        Key { generation, index: to_index(index) }
    }

    #[inline]
    pub(crate) fn get(&self, key: Key) -> Option<&T> {
        match self.slab.get(key.index as usize) {
            Some((generation, value)) if *generation == key.generation => Some(value),
            _ => None,
        }
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, key: Key) -> Option<&mut T> {
        match self.slab.get_mut(key.index as usize) {
            Some((generation, value)) if *generation == key.generation => Some(value),
            _ => None,
        }
    }

    #[inline]
    pub(crate) fn remove(&mut self, key: Key) -> Option<T> {
        self.contains(key).then(|| self.slab.remove(key.index as usize).1)
    }

    /// Returns the key that the next insertion will get.
    pub(crate) fn next_key(&self) -> Key {
        Key { generation: self.next, index: to_index(self.slab.vacant_key()) }
    }

    /// Keeps only the values for which `wanted` is true.
    pub(crate) fn retain(&mut self, mut wanted: impl FnMut(&T) -> bool) {
        self.slab.retain(|_, (_, value)| wanted(value));
    }

    #[inline]
    pub(crate) fn contains(&self, key: Key) -> bool {
        self.get(key).is_some()
    }

    /// Returns the value that is at `index` now, whatever its key is.
    #[inline]
    pub(crate) fn at(&self, index: u32) -> Option<&T> {
        self.slab.get(index as usize).map(|(_, value)| value)
    }

    #[inline]
    pub(crate) fn at_mut(&mut self, index: u32) -> Option<&mut T> {
        self.slab.get_mut(index as usize).map(|(_, value)| value)
    }

    /// Returns the value that is at `index` now, with its key.
    #[inline]
    pub(crate) fn entry_at(&mut self, index: u32) -> Option<(Key, &mut T)> {
        self.slab
            .get_mut(index as usize)
            .map(|(generation, value)| (Key { generation: *generation, index }, value))
    }

    /// Returns the key of the value that is at `index` now.
    #[inline]
    pub(crate) fn key_at(&self, index: u32) -> Option<Key> {
        self.slab.get(index as usize).map(|(generation, _)| Key { generation: *generation, index })
    }

    pub(crate) fn len(&self) -> usize {
        self.slab.len()
    }

    /// Returns a number above every index.
    pub(crate) fn end(&self) -> u32 {
        self.end
    }

    pub(crate) fn reserve(&mut self, count: usize) {
        self.slab.reserve(count);
    }

    /// Removes the value that is at `index` now.
    pub(crate) fn remove_at(&mut self, index: u32) -> Option<T> {
        self.slab.try_remove(index as usize).map(|(_, value)| value)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slab.is_empty()
    }

    /// Returns all values, by index.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Key, &T)> {
        self.slab
            .iter()
            .map(|(index, (generation, value))| (Key { generation: *generation, index: index as u32 }, value))
    }
}

/// Access by index, for entries that link to other entries of the same slab.
impl<T> Index<u32> for Slots<T> {
    type Output = T;

    fn index(&self, index: u32) -> &T {
        &self.slab[index as usize].1
    }
}

impl<T> IndexMut<u32> for Slots<T> {
    fn index_mut(&mut self, index: u32) -> &mut T {
        &mut self.slab[index as usize].1
    }
}

#[inline]
fn to_index(place: usize) -> u32 {
    u32::try_from(place).expect("the caller holds at most 2^32 values")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_key_of_a_removed_value_finds_nothing() {
        let mut slots = Slots::new();
        let gone = slots.insert('a');
        assert_eq!(slots.remove(gone), Some('a'));
        let there = slots.insert('b');
        assert_eq!(there.index(), gone.index());
        assert_eq!((slots.get(gone), slots.contains(gone)), (None, false));
        assert_eq!(slots.get_mut(gone), None);
        assert_eq!(slots.remove(gone), None);
        assert_eq!((slots.get(there), slots.key_at(there.index())), (Some(&'b'), Some(there)));
    }

    #[test]
    fn a_foreign_key_finds_nothing() {
        let slots = Slots::<()>::new();
        assert_eq!(Key::from_u64(7), None);
        let foreign = Key::from_u64(u64::MAX).unwrap();
        assert!(!slots.contains(foreign));
        assert_eq!(slots.key_at(u32::MAX), None);
    }

    #[test]
    fn next_key_predicts_the_key_of_the_next_insertion() {
        let mut slots = Slots::new();
        let gone = slots.insert('a');
        slots.insert('b');
        slots.remove_at(gone.index());
        let next = slots.next_key();
        assert_eq!((next.index(), slots.get(next), slots.at(next.index())), (gone.index(), None, None));
        assert_eq!((slots.insert('c'), slots[next.index()]), (next, 'c'));
        slots.retain(|value| *value != 'c');
        assert!(!slots.contains(next) && !slots.contains(Key::NOTHING));
    }

    #[test]
    fn generations_skip_zero_when_they_start_again() {
        let mut slots = Slots::new();
        slots.next = NonZeroU32::MAX;
        let last = slots.insert(());
        let first = slots.insert(());
        assert_eq!((last.generation, first.generation), (NonZeroU32::MAX, NonZeroU32::MIN));
    }

    proptest! {
        #[test]
        fn a_key_can_be_restored_from_its_number(number: u64) {
            match Key::from_u64(number) {
                Some(key) => prop_assert_eq!(key.to_u64(), number),
                None => prop_assert!(number >> 32 == 0),
            }
        }

        /// Each step inserts a value, or removes one by a key from any earlier step.
        #[test]
        fn slots_agree_with_a_plain_list(steps in prop::collection::vec((any::<bool>(), any::<prop::sample::Index>()), 0..200)) {
            let mut slots = Slots::new();
            let mut given: Vec<(Key, Option<usize>)> = Vec::new();
            for (step, (insert, which)) in steps.into_iter().enumerate() {
                if insert || given.is_empty() {
                    given.push((slots.insert(step), Some(step)));
                } else {
                    let (key, value) = which.get_mut(&mut given);
                    prop_assert_eq!(slots.remove(*key), value.take());
                }
                for (key, value) in &given {
                    prop_assert_eq!(slots.get(*key), value.as_ref());
                }
                let indices: Vec<u32> = slots.iter().map(|(key, _)| key.index()).collect();
                prop_assert!(indices.is_sorted());
                prop_assert_eq!(indices.len(), slots.len());
                prop_assert_eq!(slots.is_empty(), indices.is_empty());
            }
        }
    }
}
