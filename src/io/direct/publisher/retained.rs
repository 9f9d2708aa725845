//! The last-value cache behind `retain_latest`: the newest record of each topic. This module must not know a
//! subscriber.
//!
//! Topics are sorted, so those of one filter are adjacent, and a replay can resume at any topic. A full cache refuses a
//! record and evicts nothing, because an eviction would silently leave late subscribers without a topic.
//!
//! A record is stored in one [`Form`]. A replay that needs the other gets a converted copy, which lasts only while
//! queues hold it.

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
    /// The store key of the record's message, and its form.
    stored: u32,
    form: Form,
    /// The key that its last converted copy had. This holds no reference, so the key may be another message's by now.
    converted: Option<u32>,
    place: Option<Place>,
    /// Messages and filters take their serials from one counter, so serials tell which came first.
    serial: u64,
    /// What it takes of the bound.
    cost: u64,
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

    /// Returns the topic of a record, unless its version is stale. Serials are unique, so a slot that another topic has
    /// reused does not match.
    pub(super) fn topic<'a>(&self, version: Version, store: &'a Store) -> Option<&'a [u8]> {
        let entry = self.entries.get(version.slot as usize).filter(|it| it.serial == version.serial)?;
        Some(zmtp::head_of(store.get(entry.stored)))
    }

    /// Returns the store key of a record's message in this form, with a reference for the caller.
    pub(super) fn message(&mut self, slot: u32, form: Form, store: &mut Store, pool: &mut Pool) -> u32 {
        let version = self.version(slot);
        let entry = &mut self.entries[slot as usize];
        let converted = entry.converted.filter(|key| store.is_converted(*key, version));
        if let Some(key) = if form == entry.form { Some(entry.stored) } else { converted } {
            store.add_reference(key);
            return key;
        }
        let other = store.get(entry.stored);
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
        *entry.converted.insert(store.retain_converted(message, version))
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
        if let Some(slot) = known {
            store.release(entries[slot as usize].stored, pool);
        }
        let stored = store.retain(encode(record, form, (*source, place), pool));
        let entry = Entry { stored, form, converted: None, place, serial, cost };
        if let Some(slot) = known {
            entries[slot as usize] = entry;
            return Some(Version { slot, serial });
        }
        let slot = entries.insert(entry) as u32;
        self.topics.0.insert(record.topic.into(), slot);
        Some(Version { slot, serial })
    }

    /// Drops the record of a topic. Returns whether there was one.
    pub(super) fn forget(&mut self, topic: &[u8], store: &mut Store, pool: &mut Pool) -> bool {
        let Some(slot) = self.topics.0.remove(topic) else { return false };
        let entry = self.records.entries.remove(slot as usize);
        self.bytes_free += entry.cost;
        store.release(entry.stored, pool);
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
    fn a_record_has_the_same_bytes_whichever_form_was_stored_and_a_copy_lasts_only_while_it_is_held() {
        let (mut store, mut pool) = (Store::new(Bound::of(None)), Pool::default());
        let all: [&[&[u8]]; 3] = [&[], &[b""], &[b"one", &[2; 300], b""]];
        for (parts, stored) in all.into_iter().flat_map(|parts| Form::ALL.map(|form| (parts, form))) {
            let (mut retained, record) = (Retained::new(4_096, SOURCE), Record::new(b"EUR", parts));
            let version = retained.put(record, (stored, PLACE, 1), &mut store, &mut pool).unwrap();
            for form in [Form::Plain, Form::Enveloped, Form::Plain, Form::Enveloped] {
                // It takes the key of the last copy.
                let other = store.retain(b"other".to_vec());
                let keys =
                    [(); 2].map(|()| retained.records.message(version.slot, form, &mut store, &mut pool));
                assert_eq!(keys[0], keys[1]);
                assert_eq!(store.get(keys[0]), encode(record, form, (SOURCE, PLACE), &mut pool));
                for key in [other, keys[0], keys[1]] {
                    store.release(key, &mut pool);
                }
            }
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
