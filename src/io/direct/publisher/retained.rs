//! The last-value cache behind `retain_latest`: the newest record of each topic. This module must not know a
//! subscriber.
//!
//! Topics are sorted, so those of one filter are adjacent, and a replay can resume at any topic. A full cache refuses a
//! record and evicts nothing, because an eviction would silently leave late subscribers without a topic.
//!
//! A record is stored in one [`Form`]. A replay that needs the other converts it, and keeps both only while both are in use.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use slab::Slab;
use smallvec::SmallVec;

use super::staging::{Form, Record};
use crate::collections::pool::Pool;
use crate::fanout::{Store, Version};
use crate::wire::numbered::{Place, RECORDS_AT, Source};
use crate::wire::{batch, zmtp};

/// The estimated overhead of a topic, besides its name and its plain message. With less, many tiny topics would take more
/// memory than the host's bound. With more, they would be refused early.
const ENTRY_BYTES: usize = 128;

#[derive(Clone, Copy)]
struct Entry {
    /// The store key of the record's message in each form. At least one is set.
    stored: [Option<u32>; 2],
    place: Option<Place>,
    /// Messages and filters take their serials from one counter, so serials tell which came first.
    serial: u64,
    /// What it takes of the bound.
    cost: u64,
}

impl Entry {
    fn release(&mut self, store: &mut Store, pool: &mut Pool) {
        self.stored.iter_mut().filter_map(Option::take).for_each(|key| store.release(key, pool));
    }
}

/// The slot of each topic.
pub(super) struct Topics(BTreeMap<Box<[u8]>, u32>);

impl Topics {
    /// Returns the topics from `first` on, in sorted order, each with its slot.
    pub(super) fn from<'a>(&'a self, first: &[u8]) -> impl Iterator<Item = (&'a [u8], u32)> + use<'a> {
        self.0.range::<[u8], _>((Included(first), Unbounded)).map(|(topic, slot)| (&topic[..], *slot))
    }
}

/// The records, by the slots of their topics.
pub(super) struct Records {
    entries: Slab<Entry>,
    source: Source,
}

impl Records {
    pub(super) fn version(&self, slot: u32) -> Version {
        Version { slot, serial: self.entries[slot as usize].serial }
    }

    /// Returns the topic of a record, unless its version is stale. Serials are unique, so a slot that another topic has reused does
    /// not match.
    pub(super) fn topic<'a>(&self, version: Version, store: &'a Store) -> Option<&'a [u8]> {
        let entry = self.entries.get(version.slot as usize).filter(|it| it.serial == version.serial)?;
        entry.stored.iter().flatten().next().map(|key| zmtp::head_of(store.get(*key)))
    }

    /// Returns the store key of a record's message in this form. After a conversion, the other form stays only if it `is_mixed`.
    pub(super) fn message(
        &mut self,
        slot: u32,
        form: Form,
        is_mixed: bool,
        store: &mut Store,
        pool: &mut Pool,
    ) -> u32 {
        let entry = &mut self.entries[slot as usize];
        if let Some(key) = entry.stored[form as usize] {
            return key;
        }
        let other = entry.stored.iter().flatten().next().map_or(&[][..], |key| store.get(*key));
        let mut frames = std::iter::successors(zmtp::next_frame(other), |(_, rest)| zmtp::next_frame(rest))
            .map(|(frame, _)| frame);
        let topic = frames.next().unwrap_or_default();
        let parts: SmallVec<&[u8], 8> = match form {
            Form::Enveloped => frames.collect(),
            Form::Plain => frames
                .filter_map(|it| batch::cut(it, RECORDS_AT))
                .flat_map(batch::Batched::each_part)
                .collect(),
        };
        let message = encode(Record::new(topic, &parts), form, (self.source, entry.place), pool);
        drop(parts);
        if !is_mixed {
            entry.release(store, pool);
        }
        *entry.stored[form as usize].insert(store.retain(message))
    }
}

fn encode(
    record: Record<'_>,
    form: Form,
    (source, place): (Source, Option<Place>),
    pool: &mut Pool,
) -> Vec<u8> {
    let mut message = pool.take_exact(record.message_bytes(form));
    match form {
        Form::Plain => zmtp::put_message(&mut message, record.topic, record.parts),
        Form::Enveloped => record.put_enveloped(source, place, &mut message),
    }
    message
}

pub(super) struct Retained {
    pub(super) topics: Topics,
    pub(super) records: Records,
    bytes_free: u64,
}

impl Retained {
    pub(super) fn new(bytes_max: u64, source: Source) -> Self {
        Self {
            topics: Topics(BTreeMap::new()),
            records: Records { entries: Slab::new(), source },
            bytes_free: bytes_max,
        }
    }

    /// Makes a record the newest of its topic. Returns `None`, and changes nothing, if it has no room.
    #[inline(never)]
    pub(super) fn put(
        &mut self,
        record: Record<'_>,
        (form, place, serial): (Form, Option<Place>, u64),
        store: &mut Store,
        pool: &mut Pool,
    ) -> Option<Version> {
        let Records { entries, source } = &mut self.records;
        let cost = (ENTRY_BYTES + record.topic.len() + record.message_bytes(Form::Plain)) as u64;
        let known = self.topics.0.get(record.topic).copied();
        let freed = known.map_or(0, |slot| entries[slot as usize].cost);
        self.bytes_free = (self.bytes_free + freed).checked_sub(cost)?;
        let mut entry = Entry { stored: [None; 2], place, serial, cost };
        let slot = known.unwrap_or_else(|| {
            let slot = entries.insert(entry) as u32;
            self.topics.0.insert(record.topic.into(), slot);
            slot
        });
        entries[slot as usize].release(store, pool);
        entry.stored[form as usize] = Some(store.retain(encode(record, form, (*source, place), pool)));
        entries[slot as usize] = entry;
        Some(Version { slot, serial })
    }

    /// Drops the record of a topic. Returns whether there was one.
    pub(super) fn forget(&mut self, topic: &[u8], store: &mut Store, pool: &mut Pool) -> bool {
        let Some(slot) = self.topics.0.remove(topic) else { return false };
        let mut entry = self.records.entries.remove(slot as usize);
        self.bytes_free += entry.cost;
        entry.release(store, pool);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fanout::Bound;

    const SOURCE: Source = Source { channel: 1, run: 2 };
    const PLACE: Option<Place> = Some(Place { topic: 3, first: 4 });

    #[test]
    fn a_record_has_the_same_bytes_whichever_form_was_stored_and_its_last_copy_is_freed() {
        let (mut store, mut pool) = (Store::new(Bound::of(None)), Pool::default());
        let all: [&[&[u8]]; 3] = [&[], &[b""], &[b"one", &[2; 300], b""]];
        for (parts, stored, is_mixed) in all.into_iter().flat_map(|parts| {
            Form::ALL.into_iter().flat_map(move |form| [(parts, form, false), (parts, form, true)])
        }) {
            let (mut retained, record) = (Retained::new(4_096, SOURCE), Record::new(b"EUR", parts));
            let version = retained.put(record, (stored, PLACE, 1), &mut store, &mut pool).unwrap();
            for form in [Form::Plain, Form::Enveloped, Form::Plain] {
                let key = retained.records.message(version.slot, form, is_mixed, &mut store, &mut pool);
                assert_eq!(store.get(key), encode(record, form, (SOURCE, PLACE), &mut pool));
            }
            let copies = retained.records.entries[0].stored.iter().flatten().count();
            assert_eq!(copies, 1 + usize::from(is_mixed));
            assert!(retained.forget(b"EUR", &mut store, &mut pool) && store.is_empty());
            assert_eq!(retained.bytes_free, 4_096);
        }
    }

    #[test]
    fn a_record_without_room_leaves_the_older_one_whose_version_a_newer_one_makes_stale() {
        let (mut store, mut pool) = (Store::new(Bound::of(None)), Pool::default());
        let mut retained = Retained::new(4_096, SOURCE);
        let mut put = |retained: &mut Retained, store: &mut Store, bytes, serial| {
            retained.put(
                Record::new(b"EUR", &[&vec![0; bytes]]),
                (Form::Plain, None, serial),
                store,
                &mut pool,
            )
        };
        let first = put(&mut retained, &mut store, 3_000, 1).unwrap();
        assert!(put(&mut retained, &mut store, 4_000, 2).is_none());
        assert_eq!(retained.records.topic(first, &store), Some(&b"EUR"[..]));
        assert!(put(&mut retained, &mut store, 3_900, 3).is_some());
        assert_eq!(retained.records.topic(first, &store), None);
    }
}
