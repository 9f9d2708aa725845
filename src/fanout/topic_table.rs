//! The topics of one run of a publisher, with the number of records that each has had.
//!
//! Every default publisher has this table, even one that puts a unique id into each topic. So the table is bounded, a
//! new topic allocates nothing of its own, and a topic that finds no room is only left without numbers. A topic takes
//! its name and 32 bytes.

use crate::collections::bytes::are_equal;
use crate::collections::route_hash::RouteHashes;
use crate::wire::numbered::{COUNTS_MAX, Sequence, Source, TOPIC_BYTES_MAX, TOPICS_MAX};

/// The bits of a slot that hold the index of a topic plus one. The others hold a part of its hash.
const INDEX_MASK: u32 = 2 * TOPICS_MAX as u32 - 1;
const EMPTY: u32 = 0;
const BUCKET_SLOTS: usize = 8;
/// How many topics the hash table takes that grows. With more, its last rehash would be a longer step. With fewer, more
/// publishers would need the large one.
const EARLY_TOPICS: usize = 4_096;

const _: () = assert!(TOPICS_MAX.is_power_of_two() && TOPICS_MAX * TOPIC_BYTES_MAX <= u32::MAX as usize);

/// Slots that are filled in order, and compared all at once. A search for a new topic nearly always ends in its first bucket,
/// so the processor predicts that, and works on while it fetches the bucket.
type Bucket = [u32; BUCKET_SLOTS];

#[derive(Debug)]
pub(crate) struct TopicEntry {
    /// How many records the topic has had.
    pub(crate) count: u64,
    /// The publisher's serial at the topic's last message, or 0. Only the direct transport has serials.
    pub(crate) serial: u64,
    name_at: u32,
    name_bytes: u8,
}

#[derive(Debug)]
pub(crate) struct TopicTable {
    pub(crate) source: Source,
    /// By index, which is the order of their first records.
    entries: Vec<TopicEntry>,
    /// The names, back to back.
    names: Vec<u8>,
    /// Two hash tables with linear probing of buckets, each at most half full. The standard one would own a copy of each name, and
    /// stop a call for milliseconds to grow. The first grows while it is small. The second is empty until that is full,
    /// and then has room for all further topics, in memory that the system provides only as it is used.
    early: Vec<Bucket>,
    later: Vec<Bucket>,
    hashes: RouteHashes,
}

impl TopicTable {
    pub(crate) fn new(source: Source) -> Self {
        let (early, hashes) = (table_for(BUCKET_SLOTS / 2), RouteHashes::default());
        Self { source, entries: Vec::new(), names: Vec::new(), early, later: Vec::new(), hashes }
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    #[inline]
    pub(crate) fn name(&self, index: u32) -> &[u8] {
        let TopicEntry { name_at, name_bytes, .. } = self.entries[index as usize];
        &self.names[name_at as usize..][..name_bytes.into()]
    }

    pub(crate) fn count(&self, index: u32) -> u64 {
        self.entries[index as usize].count
    }

    #[inline]
    pub(crate) fn entry(&mut self, index: u32) -> &mut TopicEntry {
        &mut self.entries[index as usize]
    }

    /// Returns the index of a topic, and adds the topic if it is new. Returns `None` if it is too long, or one too many.
    #[inline(always)]
    pub(crate) fn index_of(&mut self, topic: &[u8]) -> Option<u32> {
        let hash = self.hashes.of_bytes(topic);
        self.find(topic, hash).or_else(|| self.has_room_for(topic).then(|| self.add(topic, hash)))
    }

    /// Returns the sequence number of a topic's last record, or `None` if the topic gets no numbers.
    pub(crate) fn last_sequence(&self, topic: &[u8]) -> Option<Sequence> {
        let known = self.find(topic, self.hashes.of_bytes(topic)).map(|index| self.count(index));
        let number = known.or(self.has_room_for(topic).then_some(0))?;
        Some(Sequence { run: self.source.run, number })
    }

    fn has_room_for(&self, topic: &[u8]) -> bool {
        self.len() < TOPICS_MAX && topic.len() <= TOPIC_BYTES_MAX
    }

    #[inline(always)]
    fn find(&self, topic: &[u8], hash: u64) -> Option<u32> {
        match self.find_in(&self.early, topic, hash) {
            None if !self.later.is_empty() => self.find_in(&self.later, topic, hash),
            found => found,
        }
    }

    #[inline(always)]
    fn find_in(&self, buckets: &[Bucket], topic: &[u8], hash: u64) -> Option<u32> {
        let mut at = hash as usize;
        loop {
            let bucket = buckets.get(at & buckets.len().wrapping_sub(1))?;
            let mut candidates = mask_of(bucket, |slot| slot & !INDEX_MASK == tag_of(hash));
            while candidates != 0 {
                let index = (bucket[candidates.trailing_zeros() as usize % BUCKET_SLOTS] & INDEX_MASK)
                    .checked_sub(1)?;
                if are_equal(self.name(index), topic) {
                    return Some(index);
                }
                candidates &= candidates - 1;
            }
            if bucket[BUCKET_SLOTS - 1] == EMPTY {
                return None;
            }
            at = at.wrapping_add(1);
        }
    }

    #[inline(never)]
    fn add(&mut self, topic: &[u8], hash: u64) -> u32 {
        let index = self.len() as u32;
        if self.len() == EARLY_TOPICS {
            self.later = table_for(TOPICS_MAX);
        } else if 2 * self.len() == BUCKET_SLOTS * self.early.len() {
            self.grow();
        }
        let (name_at, name_bytes) = (self.names.len() as u32, topic.len() as u8);
        self.entries.push(TopicEntry { count: 0, serial: 0, name_at, name_bytes });
        self.names.extend_from_slice(topic);
        place(if self.later.is_empty() { &mut self.early } else { &mut self.later }, index, hash);
        index
    }

    #[cold]
    fn grow(&mut self) {
        self.early = table_for(4 * self.len());
        for index in 0..self.len() as u32 {
            let hash = self.hashes.of_bytes(self.name(index));
            place(&mut self.early, index, hash);
        }
    }

    /// Returns how many envelopes the counts of all topics take. Even without a topic there is one, because a numbered
    /// subscriber takes a beacon before any envelope for the sign of a classic publisher.
    pub(crate) fn count_envelopes(&self) -> usize {
        self.len().div_ceil(COUNTS_MAX).max(1)
    }

    /// Writes one of those envelopes.
    pub(crate) fn emit_counts(&self, part: usize, envelope: &mut Vec<u8>) {
        let first = part * COUNTS_MAX;
        let entries = &self.entries[first..self.len().min(first + COUNTS_MAX)];
        self.source.emit_counts(first as u32, entries.iter().map(|entry| &entry.count), envelope);
    }

    /// Writes the short envelope that makes the publisher ready at a new subscriber. It has only the count 0 of the
    /// next unused index, which tells the subscriber which topics it sees from their start.
    pub(crate) fn emit_announcement(&self, envelope: &mut Vec<u8>) {
        match self.len() {
            TOPICS_MAX => self.source.emit_counts(0, &[], envelope),
            next => self.source.emit_counts(next as u32, &[0], envelope),
        }
    }
}

fn table_for(topics: usize) -> Vec<Bucket> {
    vec![[EMPTY; BUCKET_SLOTS]; 2 * topics / BUCKET_SLOTS]
}

/// Returns a bit for each slot that `fits`.
#[inline(always)]
fn mask_of(bucket: &Bucket, fits: impl Fn(u32) -> bool) -> u8 {
    (0..BUCKET_SLOTS).fold(0, |mask, at| mask | u8::from(fits(bucket[at])) << at)
}

fn place(buckets: &mut [Bucket], index: u32, hash: u64) {
    let mut at = hash as usize;
    while buckets[at & (buckets.len() - 1)][BUCKET_SLOTS - 1] != EMPTY {
        at = at.wrapping_add(1);
    }
    let bucket = &mut buckets[at & (buckets.len() - 1)];
    let free = mask_of(bucket, |slot| slot == EMPTY).trailing_zeros() as usize;
    bucket[free % BUCKET_SLOTS] = tag_of(hash) | (index + 1);
}

#[inline]
fn tag_of(hash: u64) -> u32 {
    (hash >> 32) as u32 & !INDEX_MASK
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_topic_keeps_its_index_and_only_long_or_late_ones_get_none() {
        let mut table = TopicTable::new(Source { channel: 1, run: 2 });
        let name = |index: u32| index.to_string().repeat(1 + index as usize % 3).into_bytes();
        assert_eq!((table.index_of(&[7; TOPIC_BYTES_MAX + 1]), table.index_of(b"")), (None, Some(0)));
        assert_eq!(table.last_sequence(b"new").map(|it| it.number), Some(0));
        for index in (1..TOPICS_MAX as u32).chain(1..TOPICS_MAX as u32) {
            let topic = [&name(index)[..], &index.to_be_bytes()].concat();
            assert_eq!(table.index_of(&topic), Some(index));
            assert_eq!(table.name(index), topic);
        }
        table.entry(0).count = 5;
        assert_eq!((table.index_of(b"new"), table.last_sequence(b"new")), (None, None));
        assert_eq!(table.last_sequence(b""), Some(Sequence { run: 2, number: 5 }));
        assert_eq!(BUCKET_SLOTS * table.early.len(), 2 * EARLY_TOPICS);
    }
}
