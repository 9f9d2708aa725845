//! The topics that a subscriber knows of one run, with a value for each. This module knows names and filters, but no
//! sequence number.
//!
//! A feed may have a new topic for each record, and a subscriber may match few of its publisher's topics. So the topics
//! lie densely, and a new one allocates nothing of its own. Each is listed under one filter that matches it, or else
//! under the one that has matched it last. So a change of filters visits only the topics that it may concern.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use super::by_topic::ByTopic;

/// Stands for a known topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Slot(u32);

#[derive(Debug)]
struct Entry<T> {
    value: T,
    name_at: u32,
    name_bytes: u8,
}

impl<T> Entry<T> {
    #[inline]
    fn name<'a>(&self, names: &'a [u8]) -> &'a [u8] {
        &names[self.name_at as usize..][..self.name_bytes.into()]
    }
}

/// Topics that begin with the same prefix.
#[derive(Debug, Default)]
struct List {
    slots: Vec<Slot>,
    /// Whether they are in the order of their names. Only a search needs that.
    is_sorted: bool,
}

type Lists = BTreeMap<Box<[u8]>, List>;

fn extend(lists: &mut Lists, prefix: &[u8], slots: &[Slot]) {
    match lists.get_mut(prefix) {
        Some(list) => {
            list.slots.extend_from_slice(slots);
            list.is_sorted = false;
        }
        None if slots.is_empty() => {}
        None => _ = lists.insert(prefix.into(), List { slots: slots.into(), is_sorted: false }),
    }
}

#[derive(Debug)]
pub(super) struct Known<T> {
    /// The slot of each topic plus one, or 0, by the index that its publisher has given it.
    slots: ByTopic<u32>,
    entries: Vec<Entry<T>>,
    /// The names, back to back.
    names: Vec<u8>,
    /// The names that an event has needed, by slot.
    shared: ByTopic<Option<Arc<[u8]>>>,
    by_filter: Lists,
    /// The topics that no filter matches. One that never had a filter is listed under its name.
    unwanted: Lists,
}

impl<T> Default for Known<T> {
    fn default() -> Self {
        Self {
            slots: ByTopic::default(),
            entries: Vec::new(),
            names: Vec::new(),
            shared: ByTopic::default(),
            by_filter: BTreeMap::new(),
            unwanted: BTreeMap::new(),
        }
    }
}

impl<T> Known<T> {
    /// Returns about how much memory it takes.
    pub(super) fn bytes(&self) -> usize {
        /// What a list takes with its map entry and its two allocations.
        const LIST_BYTES: usize = 110;
        let lists = self.by_filter.len() + self.unwanted.len();
        self.slots.bytes()
            + self.entries.len() * size_of::<Entry<T>>()
            + self.names.len()
            + lists * LIST_BYTES
    }

    #[inline]
    pub(super) fn slot(&self, index: u32) -> Option<Slot> {
        self.slots.get(index)?.checked_sub(1).map(Slot)
    }

    pub(super) fn get(&self, Slot(slot): Slot) -> &T {
        &self.entries[slot as usize].value
    }

    #[inline]
    pub(super) fn value(&mut self, Slot(slot): Slot) -> &mut T {
        &mut self.entries[slot as usize].value
    }

    pub(super) fn values(&mut self) -> impl Iterator<Item = &mut T> {
        self.entries.iter_mut().map(|entry| &mut entry.value)
    }

    #[inline]
    pub(super) fn name(&self, Slot(slot): Slot) -> &[u8] {
        self.entries[slot as usize].name(&self.names)
    }

    /// Returns a name for an event. That allocates once for each topic.
    pub(super) fn shared_name(&mut self, slot: Slot) -> Arc<[u8]> {
        if let Some(Some(name)) = self.shared.get(slot.0) {
            return name.clone();
        }
        let name = self.name(slot).into();
        self.shared.entry(slot.0).insert(name).clone()
    }

    /// Adds a topic, whose name has at most 255 bytes. A filter of `filter_bytes` matches it, if any does.
    pub(super) fn add(&mut self, index: u32, name: &[u8], filter_bytes: Option<usize>, value: T) {
        let slot = Slot(self.entries.len() as u32);
        self.entries.push(Entry { value, name_at: self.names.len() as u32, name_bytes: name.len() as u8 });
        self.names.extend_from_slice(name);
        *self.slots.entry(index) = slot.0 + 1;
        let lists = if filter_bytes.is_some() { &mut self.by_filter } else { &mut self.unwanted };
        extend(lists, &name[..filter_bytes.unwrap_or(name.len())], &[slot]);
    }

    /// Follows a new filter, and calls `change` for each topic that no other matches.
    pub(super) fn add_filter(&mut self, prefix: &[u8], mut change: impl FnMut(&mut T)) {
        if self.unwanted.is_empty() || prefix.len() > u8::MAX.into() {
            return;
        }
        let name = |slot: &Slot| self.entries[slot.0 as usize].name(&self.names);
        let mut found = Vec::new();
        for shorter in (0..prefix.len()).map(|bytes| &prefix[..bytes]) {
            let Some(List { slots, is_sorted }) = self.unwanted.get_mut(shorter) else { continue };
            if !std::mem::replace(is_sorted, true) {
                slots.sort_by_key(name);
            }
            let start = slots.partition_point(|slot| name(slot) < prefix);
            let end = start + slots[start..].partition_point(|slot| name(slot).starts_with(prefix));
            found.extend(slots.drain(start..end));
            if slots.is_empty() {
                self.unwanted.remove(shorter);
            }
        }
        while let Some((longer, _)) = self.unwanted.range::<[u8], _>((Included(prefix), Unbounded)).next()
            && longer.starts_with(prefix)
        {
            found.extend(self.unwanted.remove(&longer.clone()).unwrap_or_default().slots);
        }
        extend(&mut self.by_filter, prefix, &found);
        for slot in found {
            change(self.value(slot));
        }
    }

    /// Follows the removal of a filter, and calls `change` for each topic that is left without any. `other` returns the
    /// length of another filter that matches a topic.
    pub(super) fn remove_filter(
        &mut self,
        prefix: &[u8],
        other: impl Fn(&[u8]) -> Option<usize>,
        mut change: impl FnMut(&mut T),
    ) {
        let mut slots = self.by_filter.remove(prefix).unwrap_or_default().slots;
        slots.retain(|&slot| {
            let entry = &mut self.entries[slot.0 as usize];
            let name = entry.name(&self.names);
            let filter_bytes = other(name);
            match filter_bytes {
                Some(bytes) => extend(&mut self.by_filter, &name[..bytes], &[slot]),
                None => change(&mut entry.value),
            }
            filter_bytes.is_none()
        });
        extend(&mut self.unwanted, prefix, &slots);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::model::with_seeds;

    #[test]
    fn a_topic_changes_exactly_when_it_gets_its_first_filter_or_loses_its_last() {
        with_seeds(50, |dice, _| {
            let (mut known, mut filters, mut names) =
                (Known::<bool>::default(), BTreeSet::<Vec<u8>>::new(), Vec::new());
            let toggle = |is_wanted: &mut bool| *is_wanted = !*is_wanted;
            let matching = |filters: &BTreeSet<Vec<u8>>, name: &[u8]| {
                filters.iter().find(|it| name.starts_with(it)).map(Vec::len)
            };
            for _ in 0..200 {
                let text: Vec<u8> = (0..dice.below(4)).map(|_| dice.below(2) as u8).collect();
                if dice.below(3) == 0 {
                    let filter_bytes = matching(&filters, &text);
                    known.add(700 * names.len() as u32, &text, filter_bytes, filter_bytes.is_some());
                    names.push(text);
                } else if filters.remove(&text) {
                    known.remove_filter(&text, |name| matching(&filters, name), toggle);
                } else {
                    known.add_filter(&text, toggle);
                    filters.insert(text);
                }
                for (index, name) in (0..).step_by(700).zip(&names) {
                    let slot = known.slot(index).unwrap();
                    assert_eq!((&*known.shared_name(slot), known.slot(index + 1)), (&name[..], None));
                    assert_eq!(*known.value(slot), matching(&filters, name).is_some());
                }
            }
        });
    }
}
