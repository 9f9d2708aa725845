//! A staging buffer, into which a publisher encodes each message once for all subscribers of one [`Form`]. This module
//! must not know a subscriber, except by its slot.

use std::mem;
use std::ops::Range;

use crate::collections::bytes::are_equal;
use crate::collections::pool::Pool;
use crate::fanout::{Contents, Offer, Store, Version, weigh};
use crate::wire::agreement::Format;
use crate::wire::numbered::{ENVELOPE_BYTES_MAX, Place, RECORDS_AT, Source};
use crate::wire::{batch, zmtp};

/// The size of a *segment* of a staging buffer. When one is full, the buffer is emptied without waiting for a flush, or gets another. With
/// less, a burst would take more system calls. With more, its first messages would wait longer, and one step of a strict budget could not
/// write it.
pub(super) const STAGING_BYTES_MAX: usize = 64 << 10;

/// The most segments of a staging buffer. With fewer, each of 1,000 subscribers with a topic of its own would get fewer records in a
/// write. With more, the buffer would not fit the processor's caches.
pub(super) const SEGMENTS_MAX: usize = 64;
/// A staging buffer gets no further segment once a subscriber has this much in it. With less, more time would go into system calls. With
/// more, records would wait longer for little gain.
pub(super) const WRITE_BYTES_MIN: usize = 4 << 10;

/// How a record is encoded. It is also the index of its staging buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// As a plain PUB socket sends it.
    Plain,
    Enveloped,
}

impl Form {
    pub(super) const ALL: [Self; 2] = [Self::Plain, Self::Enveloped];

    #[inline]
    pub(super) fn of(format: Format) -> Self {
        if format == Format::Classic { Self::Plain } else { Self::Enveloped }
    }
}

/// A record of the host, or a message of the engine.
#[derive(Clone, Copy)]
pub(crate) struct Record<'a> {
    pub(crate) topic: &'a [u8],
    pub(crate) parts: &'a [&'a [u8]],
    /// The size of the parts together.
    pub(crate) payload_bytes: usize,
}

impl<'a> Record<'a> {
    #[inline]
    pub(crate) fn new(topic: &'a [u8], parts: &'a [&'a [u8]]) -> Self {
        Self { topic, parts, payload_bytes: parts.iter().map(|part| part.len()).sum() }
    }

    /// Returns its size within an envelope.
    #[inline]
    fn batched_bytes(self) -> usize {
        batch::batched_bytes(self.payload_bytes, self.parts.len())
    }

    /// Returns the size of a message that has only this record.
    pub(super) fn message_bytes(self, form: Form) -> usize {
        let framed = |bytes| zmtp::header_bytes(bytes) + bytes;
        framed(self.topic.len())
            + match form {
                Form::Plain => self.parts.iter().map(|part| framed(part.len())).sum(),
                Form::Enveloped => framed(RECORDS_AT + self.batched_bytes()),
            }
    }

    /// Appends a message with an envelope that has only this record.
    #[inline]
    pub(super) fn put_enveloped(self, source: Source, place: Option<Place>, out: &mut Vec<u8>) {
        zmtp::put_frame_header(out, self.topic.len(), true);
        out.extend_from_slice(self.topic);
        zmtp::put_frame_header(out, RECORDS_AT + self.batched_bytes(), false);
        source.begin_at(place, out);
        batch::put_headless(out, self.parts);
    }
}

#[derive(Clone, Copy)]
pub(super) struct StagedMessage {
    /// Where the message begins in [`Staging::bytes`].
    offset: usize,
    pub(super) contents: Contents,
    /// The key of its copy in the store, once a subscriber has had to queue it.
    stored: Option<u32>,
}

/// The last message, while further records of its topic may join its envelope.
#[derive(Clone, Copy)]
struct Open {
    /// Where its topic lies. The frame of the envelope follows.
    topic_at: usize,
    topic_end: usize,
    envelope_bytes: usize,
    /// The index of the topic, if that has numbers.
    index: Option<u32>,
}

#[derive(Default)]
pub(super) struct Segment {
    /// How many segments precede it.
    pub(super) number: usize,
    /// The index of its first message, and where that begins in [`Staging::bytes`].
    pub(super) first: u32,
    pub(super) offset: usize,
}

/// The messages that were published since all subscribers were last served.
#[derive(Default)]
pub(super) struct Staging {
    /// The messages in ZMTP's framing, back to back.
    pub(super) bytes: Vec<u8>,
    pub(super) messages: Vec<StagedMessage>,
    /// The retained version of each message up to the last that has one.
    versions: Vec<Option<Version>>,
    open: Option<Open>,
    /// Whether any message was offered to a queue. If none was, `clear` need not visit the messages.
    has_offered: bool,
    /// The segment that is being filled.
    pub(super) segment: Segment,
    /// The index of the last beacon.
    pub(super) beacon: Option<u32>,
    /// The slot of each queue that has dropped messages, with the range of their indexes.
    pub(super) drops: Vec<(u32, Range<u32>)>,
}

impl Staging {
    /// Appends a message with the frames of a record.
    #[inline]
    pub(super) fn put_plain(&mut self, record: Record<'_>, contents: Contents, pool: &mut Pool) {
        self.begin(record, Form::Plain, contents, pool);
        zmtp::put_message(&mut self.bytes, record.topic, record.parts);
    }

    /// Appends a message with an envelope, which stays open for [`Staging::join`].
    #[inline]
    pub(super) fn put_enveloped(
        &mut self,
        record: Record<'_>,
        (source, place): (Source, Option<Place>),
        contents: Contents,
        pool: &mut Pool,
    ) {
        self.begin(record, Form::Enveloped, contents, pool);
        let topic_at = self.bytes.len() + zmtp::header_bytes(record.topic.len());
        record.put_enveloped(source, place, &mut self.bytes);
        self.open = Some(Open {
            topic_at,
            topic_end: topic_at + record.topic.len(),
            envelope_bytes: RECORDS_AT + record.batched_bytes(),
            index: place.map(|place| place.topic),
        });
    }

    #[inline(always)]
    fn begin(&mut self, record: Record<'_>, form: Form, contents: Contents, pool: &mut Pool) {
        if record.payload_bytes >= STAGING_BYTES_MAX {
            self.make_room_for(record.message_bytes(form), pool);
        } else if self.messages.is_empty() {
            self.bytes = pool.take();
        }
        self.messages.push(StagedMessage { offset: self.bytes.len(), contents, stored: None });
    }

    /// Moves the buffer's content to a spare that has room for so many more bytes. If the buffer grew instead, it would
    /// return to the pool in a class from which nobody takes it, and such spares would pile up.
    #[cold]
    fn make_room_for(&mut self, bytes: usize, pool: &mut Pool) {
        let mut larger = pool.take_exact(self.bytes.len() + bytes);
        larger.extend_from_slice(&self.bytes);
        pool.give_back(mem::replace(&mut self.bytes, larger));
    }

    /// Ends the last message, and makes room for a further segment.
    pub(super) fn begin_segment(&mut self, pool: &mut Pool) {
        self.close_envelope();
        let (first, offset) = (self.messages.len() as u32, self.bytes.len());
        self.segment = Segment { number: self.segment.number + 1, first, offset };
        // Its last message may exceed the limit, and a larger one makes its own room.
        let needed = offset + 2 * STAGING_BYTES_MAX;
        if self.bytes.capacity() < needed {
            self.make_room_for(needed.next_power_of_two() - offset, pool);
        }
    }

    /// Returns how many bytes of these ranges lie in the last segment.
    pub(super) fn bytes_in_segment(&self, ranges: &[Range<u32>]) -> usize {
        let first = self.segment.first;
        let within = ranges.iter().rev().take_while(|range| range.end > first);
        within.map(|range| self.bytes_of(&(range.start.max(first)..range.end)).len()).sum()
    }

    /// Marks the open envelope as awaited.
    #[inline]
    pub(super) fn mark_awaited(&mut self) {
        if let Some(open) = &self.open {
            let at = self.bytes.len() - open.envelope_bytes;
            crate::wire::numbered::mark_awaited(&mut self.bytes[at..]);
        }
    }

    /// Adds a record to the open envelope, if that has the same topic and room. Then returns the index of the topic, if
    /// it has one.
    #[inline]
    #[expect(clippy::option_option, reason = "the outer one says whether the record has joined")]
    pub(super) fn join(&mut self, record: Record<'_>, is_lossless: bool) -> Option<Option<u32>> {
        let open = self.open.as_mut()?;
        let envelope_bytes = open.envelope_bytes + record.batched_bytes();
        if envelope_bytes > ENVELOPE_BYTES_MAX
            || !are_equal(&self.bytes[open.topic_at..open.topic_end], record.topic)
        {
            return None;
        }
        let contents = &mut self.messages.last_mut()?.contents;
        contents.records += 1;
        contents.is_lossless |= is_lossless;
        open.envelope_bytes = envelope_bytes;
        zmtp::lengthen_last_frame(&mut self.bytes, open.topic_end, envelope_bytes);
        batch::put_headless(&mut self.bytes, record.parts);
        Some(open.index)
    }

    /// Lets no further record join the last message. That is due when another message follows, when a subscriber gets the
    /// message, and when a filter changes.
    #[inline]
    pub(super) fn close_envelope(&mut self) {
        self.open = None;
    }

    /// Notes the version of the last message, if that is retained. Each retained record needs a message of its own.
    #[inline]
    pub(super) fn note_retained(&mut self, version: Option<Version>) {
        if version.is_some() {
            self.close_envelope();
            self.versions.resize(self.messages.len() - 1, None);
            self.versions.push(version);
        }
    }

    /// Returns the position behind the first `count` messages.
    #[inline]
    fn end_of(&self, count: u32) -> usize {
        self.messages.get(count as usize).map_or(self.bytes.len(), |next| next.offset)
    }

    pub(super) fn bytes_of(&self, range: &Range<u32>) -> &[u8] {
        &self.bytes[self.messages[range.start as usize].offset..self.end_of(range.end)]
    }

    #[inline]
    pub(super) fn weight_of(&self, range: &Range<u32>) -> usize {
        weigh(range.len(), self.bytes_of(range).len())
    }

    /// Returns the weight of the messages of `try_publish` in these ranges.
    pub(super) fn lossless_weight(&self, ranges: &[Range<u32>]) -> usize {
        let indexes = ranges.iter().cloned().flatten();
        let lossless = indexes.filter(|index| self.messages[*index as usize].contents.is_lossless);
        lossless.map(|index| self.weight_of(&(index..index + 1))).sum()
    }

    #[inline]
    pub(super) fn message_bytes(&self, index: u32) -> &[u8] {
        self.bytes_of(&(index..index + 1))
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
        if self.messages.is_empty() {
            return;
        }
        if mem::take(&mut self.has_offered) {
            for stored in self.messages.iter().filter_map(|message| message.stored) {
                store.release(stored, pool);
            }
        }
        self.messages.clear();
        self.versions.clear();
        self.drops.clear();
        (self.beacon, self.open, self.segment) = (None, None, Segment::default());
        pool.give_back(mem::take(&mut self.bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::with_seeds;
    use crate::wire::numbered::{self, Content};

    const SOURCE: Source = Source { channel: 1, run: 2 };

    #[test]
    fn records_of_one_topic_share_valid_envelopes_until_those_are_full_or_closed() {
        with_seeds(40, |dice, _| {
            let (mut staging, mut pool, mut published) = (Staging::default(), Pool::default(), Vec::new());
            let mut was_closed = Vec::new();
            for number in 0..300 {
                let topic = dice.pick(&[&b"EUR"[..], b"EUR", b"EUR", b"EUR", b"", &[7; 300]]);
                let sizes = [0; 3].map(|_| dice.size(&[0, 20, 250, 9_000]));
                let parts: Vec<&[u8]> =
                    sizes[..dice.below(4)].iter().map(|bytes| dice.text(*bytes)).collect();
                let (record, place) = (Record::new(topic, &parts), Place { topic: 0, first: number });
                if staging.join(record, false).is_none() {
                    let (before, contents) =
                        (staging.bytes.len(), Contents { records: 1, ..Contents::default() });
                    staging.put_enveloped(
                        record,
                        (SOURCE, (topic.len() < 256).then_some(place)),
                        contents,
                        &mut pool,
                    );
                    assert_eq!(staging.bytes.len() - before, record.message_bytes(Form::Enveloped));
                } else {
                    assert_ne!(was_closed.last(), Some(&true));
                }
                was_closed.push(dice.below(10) == 0);
                if was_closed[number as usize] {
                    staging.close_envelope();
                }
                published.push((topic, parts));
            }
            let mut read = Vec::new();
            for index in 0..staging.messages.len() {
                let ([topic, envelope], rest) =
                    zmtp::split_pair(staging.message_bytes(index as u32)).unwrap();
                let count = match numbered::parse(topic, envelope, 0).unwrap().1 {
                    Content::Records { first, count, .. } if first == read.len() as u64 => count,
                    Content::Unnumbered { count } => count,
                    other => panic!("{other:?}"),
                };
                assert!(rest.is_empty() && count == staging.messages[index].contents.records);
                let mut at = RECORDS_AT;
                while let Some(record) = batch::cut(envelope, at) {
                    read.push((topic, record.each_part().collect::<Vec<_>>()));
                    at = record.end;
                }
            }
            assert!(read == published && staging.messages.len() < 250);
        });
    }
}
