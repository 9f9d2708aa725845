//! Tells a subscriber of the drops that no sequence number would reveal. Each leaves a [`Loss`] in its place in the queue:
//!
//! * **The first envelope of a topic.** Only records carry a topic's name, so the subscriber could otherwise report no
//!   gap for a topic of which it gets nothing. To the subscriber, the *name* is like the envelope without its records:
//!   it learns the topic, and from which number on it misses records. Later numbers and counts then reveal the drops,
//!   as for any topic.
//! * **Records without a number.** Their topics are unbounded, so they are only counted.
//!
//! A loss keeps its place, so it also precedes a marker and the stop notice.
//!
//! A frozen subscriber can be owed the name of every topic. So a queue holds losses in *lists*, where a name takes 2 to
//! 6 bytes: the difference to the index of the name before it, and the number of earlier records, both as varints. A
//! list becomes a message only when the link has taken all before it.

use super::topic_table::TopicTable;
use crate::wire::numbered::{Dropped, ENVELOPE_BYTES_MAX, Place, RECORDS_AT, STATUS_TOPIC};
use crate::wire::zmtp;

/// Stands for a dropped envelope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    Name { place: Place, name_bytes: usize },
    Unnumbered { records: u32 },
}

/// The beginning of a list.
#[derive(Default)]
struct Head {
    unnumbered: u64,
    last_topic: u32,
    /// The size of its names on the wire.
    wire_bytes: u16,
    names: u16,
}

const HEAD_BYTES: usize = 16;
/// A list without any loss.
pub(super) const EMPTY_LIST: [u8; HEAD_BYTES] = [0; HEAD_BYTES];

impl Head {
    fn read(list: &[u8]) -> Self {
        let word = list.first_chunk().map_or(0, |head| u128::from_le_bytes(*head));
        Self {
            unnumbered: word as u64,
            last_topic: (word >> 64) as u32,
            wire_bytes: (word >> 96) as u16,
            names: (word >> 112) as u16,
        }
    }

    fn write(&self, list: &mut [u8]) {
        let word = u128::from(self.unnumbered)
            | u128::from(self.last_topic) << 64
            | u128::from(self.wire_bytes) << 96
            | u128::from(self.names) << 112;
        list[..HEAD_BYTES].copy_from_slice(&word.to_le_bytes());
    }
}

/// Adds a loss to a list. Returns false if its names would no longer fit one envelope.
pub(super) fn add(list: &mut Vec<u8>, loss: Loss) -> bool {
    let mut head = Head::read(list);
    match loss {
        Loss::Unnumbered { records } => head.unnumbered += u64::from(records),
        Loss::Name { place: Place { topic, first }, name_bytes } => {
            let wire_bytes = usize::from(head.wire_bytes) + Dropped::HEAD_BYTES + name_bytes;
            if RECORDS_AT + wire_bytes > ENVELOPE_BYTES_MAX {
                return false;
            }
            let step = topic.wrapping_sub(head.last_topic).cast_signed();
            put_varint(list, ((step << 1) ^ (step >> 31)).cast_unsigned().into());
            put_varint(list, first);
            head = Head { last_topic: topic, wire_bytes: wire_bytes as u16, names: head.names + 1, ..head };
        }
    }
    head.write(list);
    true
}

/// Returns how many names a list has.
pub(super) fn names_in(list: &[u8]) -> usize {
    Head::read(list).names.into()
}

/// Writes the one or two messages for a list. `envelope` is scratch space.
pub(crate) fn emit_losses(list: &[u8], topics: &TopicTable, envelope: &mut Vec<u8>, messages: &mut Vec<u8>) {
    let Head { unnumbered, names, .. } = Head::read(list);
    if names > 0 {
        topics.source.begin_dropped(envelope);
        let (mut rest, mut topic) = (&list[HEAD_BYTES..], 0_u32);
        for _ in 0..names {
            let step = take_varint(&mut rest) as u32;
            topic = topic.wrapping_add((step >> 1) ^ (step & 1).wrapping_neg());
            Dropped { topic, first: take_varint(&mut rest), name: topics.name(topic) }.emit(envelope);
        }
        zmtp::put_message(messages, &STATUS_TOPIC, &[envelope]);
        envelope.clear();
    }
    if unnumbered > 0 {
        topics.source.emit_missed(unnumbered, envelope);
        zmtp::put_message(messages, &STATUS_TOPIC, &[envelope]);
    }
}

fn put_varint(list: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        list.push(value as u8 | 0x80);
        value >>= 7;
    }
    list.push(value as u8);
}

fn take_varint(list: &mut &[u8]) -> u64 {
    let (digits, rest) = list.split_at(1 + list.iter().take_while(|byte| **byte >= 0x80).count());
    *list = rest;
    digits.iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7F))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::with_seeds;
    use crate::wire::numbered::{self, Content, Source};

    #[test]
    fn a_full_list_becomes_valid_envelopes_with_all_its_losses() {
        with_seeds(20, |dice, _| {
            let mut topics = TopicTable::new(Source { channel: 1, run: 2 });
            for index in 0..3_000_u16 {
                let bytes = dice.size(&[4, 253]).min(253);
                topics.index_of(&[&index.to_be_bytes(), dice.text(bytes)].concat());
            }
            let (mut list, mut places, mut unnumbered) = (EMPTY_LIST.to_vec(), Vec::new(), 0);
            loop {
                let first = (dice.below(1 << 20) as u64) << dice.below(40);
                let place = Place { topic: dice.below(3_000) as u32, first };
                if !add(&mut list, Loss::Name { place, name_bytes: topics.name(place.topic).len() }) {
                    break;
                }
                places.push((place.topic, first, topics.name(place.topic)));
                assert!(add(&mut list, Loss::Unnumbered { records: 3 }));
                unnumbered += 3;
            }
            assert_eq!(names_in(&list), places.len());
            let mut messages = Vec::new();
            emit_losses(&list, &topics, &mut Vec::new(), &mut messages);
            let (names, rest) = zmtp::split_pair(&messages).unwrap();
            let (missed, rest) = zmtp::split_pair(rest).unwrap();
            let [names, missed] = [names, missed].map(|[topic, it]| numbered::parse(topic, it, 0).unwrap().1);
            let Content::Dropped(names) = names else { panic!("{names:?}") };
            assert!(names.map(|it| (it.topic, it.first, it.name)).eq(places) && rest.is_empty());
            assert_eq!(missed, Content::Missed(unnumbered));
        });
    }
}
