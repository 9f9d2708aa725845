//! The records of a fanout connection that is numbered, by a setting or by agreement (WIRE.md). Each has two frames:
//! the topic, and an envelope.

use std::num::NonZeroU16;

use super::batch;
use super::beacon::RESERVED_TOPIC;
use crate::name::ChannelName;
use crate::rng::fnv1a;

/// The topic of a publisher's own records. The filter for the beacon matches it.
pub const STATUS_TOPIC: [u8; 6] = {
    let [a, b, c, d, last] = RESERVED_TOPIC;
    [a, b, c, d, last, 0x4E]
};
/// A subscriber sets and cancels this filter before its own. It thereby offers to confirm, by one more change, that it has
/// heard from the publisher.
pub(crate) const JOINING_FILTER: [u8; 8] = {
    let [a, b, c, d, e, last] = STATUS_TOPIC;
    [a, b, c, d, e, last, 0, 0]
};
/// The most topics that one run of a publisher numbers.
pub const TOPICS_MAX: usize = 1 << 18;
/// The longest topic that a publisher numbers, in bytes.
pub const TOPIC_BYTES_MAX: usize = 255;
/// The largest envelope with more than one record.
pub(crate) const ENVELOPE_BYTES_MAX: usize = 32 << 10;
/// The size of the head that all kinds of envelope share.
const CONTENT_AT: usize = 19;
/// The position of the first record in an envelope.
pub(crate) const RECORDS_AT: usize = 27;
/// How many counts a publisher puts into each envelope but the last.
pub(crate) const COUNTS_MAX: usize = (ENVELOPE_BYTES_MAX - RECORDS_AT) / 8;

/// An envelope's records begin below this number, so that no sum overflows.
const FIRST_END: u64 = 1 << 63;

const MAGIC: [u8; 2] = [0x5A, 0x4E];
const RECORDS: u8 = 1;
const COUNTS: u8 = 2;
const STOPPED: u8 = 3;
const DROPPED: u8 = 4;
const UNNUMBERED: u8 = 5;
const CHANGED: u8 = 6;
const MISSED: u8 = 7;
/// Added to the kind of records if their publisher waits for its subscribers. Only an agreed connection has it.
const AWAITED: u8 = 0x80;

/// The channel and the run of a publisher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Source {
    pub channel: u32,
    pub run: u64,
}

/// The place of a record in its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Sequence {
    /// Stands for one registration of a publisher, and is random. Only numbers of the same run can be compared.
    pub run: u64,
    /// How many records the topic has had, up to and including this one.
    pub number: u64,
}

/// Where the records of an envelope belong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// The index of their topic.
    pub topic: u32,
    /// How many records the topic had before.
    pub first: u64,
}

/// Returns the filters that a subscriber sets (`true`) and cancels before its own, if it expects envelopes.
///
/// The first offers to confirm that the publisher was heard. The first change then finds out whether the publisher has
/// markers. If so, one comes before all records. A publisher that knows neither takes them for filters, which cannot
/// exceed its `filters_max` while no other is set.
pub(crate) fn joining_filters() -> impl Iterator<Item = ([u8; 8], bool)> {
    [JOINING_FILTER, ChangeId::FIRST.filter()]
        .into_iter()
        .flat_map(|filter| [(filter, true), (filter, false)])
}

/// Returns the number that stands for a channel.
pub(crate) fn channel_id(channel: &ChannelName) -> u32 {
    fnv1a(channel.as_str().as_bytes()) as u32
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content<'a> {
    /// Records of the topic with this index. `first` records were published on it before.
    Records {
        topic: u32,
        first: u64,
        count: u32,
    },
    /// How many records were published on each topic from this index on, in eight bytes each.
    Counts {
        topic: u32,
        counts: &'a [u8],
    },
    Stopped,
    Marker(Marker),
    Dropped(DroppedList<'a>),
    /// Records of a topic that has no numbers.
    Unnumbered {
        count: u32,
    },
    /// The counts of some topics. Each entry's `first` is how many records its topic has had.
    Changed(DroppedList<'a>),
    /// The subscriber's queue has dropped this many records without a number.
    Missed(u64),
}

impl Content<'_> {
    /// Returns whether only an agreed connection may carry it under this topic.
    pub(crate) fn needs_agreement(self, topic: &[u8]) -> bool {
        match self {
            Self::Records { .. } => topic == STATUS_TOPIC,
            Self::Unnumbered { .. } | Self::Changed(_) | Self::Missed(_) => true,
            Self::Counts { .. } | Self::Stopped | Self::Marker(_) | Self::Dropped(_) => false,
        }
    }
}

/// An envelope that the subscriber's queue has dropped, without its records. A count has the same form, with the number
/// that the topic's next envelope will have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dropped<'a> {
    pub(crate) topic: u32,
    /// How many records were published on the topic before.
    pub(crate) first: u64,
    pub(crate) name: &'a [u8],
}

impl Dropped<'_> {
    /// Its size without the name.
    pub(crate) const HEAD_BYTES: usize = 13;

    /// Adds it to an envelope that [`Source::begin_dropped`] or [`Source::begin_changed`] has begun.
    pub fn emit(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.topic.to_be_bytes());
        out.extend_from_slice(&self.first.to_be_bytes());
        out.push(self.name.len() as u8);
        out.extend_from_slice(self.name);
    }
}

/// The content of an envelope that names dropped topics. It ends in front of the first invalid entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DroppedList<'a>(&'a [u8]);

impl DroppedList<'_> {
    pub(crate) const EMPTY: Self = Self(&[]);

    fn is_valid(mut self) -> bool {
        let count = self.by_ref().count();
        count > 0 && self.0.is_empty()
    }
}

#[expect(clippy::copy_iterator, reason = "`Content` is `Copy`")]
impl<'a> Iterator for DroppedList<'a> {
    type Item = Dropped<'a>;

    fn next(&mut self) -> Option<Dropped<'a>> {
        let (topic, rest) = self.0.split_first_chunk()?;
        let (first, rest) = rest.split_first_chunk()?;
        let (&length, rest) = rest.split_first()?;
        let (name, rest) = rest.split_at_checked(length.into())?;
        let topic = Some(u32::from_be_bytes(*topic)).filter(|index| (*index as usize) < TOPICS_MAX)?;
        let first = Some(u64::from_be_bytes(*first)).filter(|first| *first < FIRST_END)?;
        self.0 = rest;
        Some(Dropped { topic, first, name })
    }
}

/// The number that a subscriber gives to a change of its filters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChangeId(NonZeroU16);

impl ChangeId {
    pub(crate) const FIRST: Self = Self(NonZeroU16::MIN);
    /// Stands for no change, but asks for the retained records of all filters again. It gets no marker.
    pub(crate) const REPEAT: Self = Self(NonZeroU16::MAX);
    /// Stands for no change on an agreed connection, but asks for the counts of all topics that match. It gets no marker.
    pub(crate) const RECOUNT: Self = Self(NonZeroU16::new(u16::MAX - 1).unwrap());

    /// Never returns the first number again, whose marker cannot report a loss.
    pub(crate) fn next(self) -> Self {
        let next = Self(self.0.saturating_add(1));
        if next == Self::RECOUNT { Self::FIRST.next() } else { next }
    }

    /// Returns the filter that a subscriber sets before this change, and cancels after it. The beacon's filter covers it, so
    /// it has no effect on a publisher without markers.
    pub(crate) fn filter(self) -> [u8; 8] {
        let mut filter = [0; 8];
        let (topic, number) = filter.split_at_mut(STATUS_TOPIC.len());
        topic.copy_from_slice(&STATUS_TOPIC);
        number.copy_from_slice(&self.0.get().to_be_bytes());
        filter
    }

    pub(crate) fn of_filter(filter: &[u8]) -> Option<Self> {
        let number = filter.strip_prefix(&STATUS_TOPIC)?.try_into().ok()?;
        NonZeroU16::new(u16::from_be_bytes(number)).map(Self)
    }
}

/// A publisher's acknowledgement of a change of filters. It follows all that the subscriber was owed at that moment.
///
/// Its form is an empty list of counts, which subscribers without markers ignore. A new kind of envelope would disconnect
/// them if a ZeroMQ proxy passed on another subscriber's marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Marker {
    /// Acknowledges the first change, and asks a joining subscriber for its confirmation.
    PleaseConfirm,
    Change {
        change: ChangeId,
        /// Whether records are missing before the marker that no gap may report.
        has_loss: bool,
    },
}

impl Marker {
    /// Nothing can be lost before the first marker, so its flag has another meaning.
    const PLEASE_CONFIRM_INDEX: u32 = 3;

    fn to_index(self) -> u32 {
        match self {
            Self::PleaseConfirm => Self::PLEASE_CONFIRM_INDEX,
            Self::Change { change, has_loss } => 2 * u32::from(change.0.get()) + u32::from(has_loss),
        }
    }

    fn of_index(index: u32) -> Option<Self> {
        if index == Self::PLEASE_CONFIRM_INDEX {
            return Some(Self::PleaseConfirm);
        }
        let change = ChangeId(NonZeroU16::new((index / 2).try_into().ok()?)?);
        Some(Self::Change { change, has_loss: index % 2 == 1 })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EnvelopeError {
    NotNumbered,
    Malformed,
}

/// Checks a whole envelope. `bytes_max` limits each record with its topic (0: no limit).
#[inline]
pub fn parse<'a>(
    topic: &[u8],
    envelope: &'a [u8],
    bytes_max: usize,
) -> Result<(Source, Content<'a>), EnvelopeError> {
    let rest = envelope.strip_prefix(&MAGIC).ok_or(EnvelopeError::NotNumbered)?;
    let read = || {
        let (&[kind, channel @ ..], rest) = rest.split_first_chunk::<5>()?;
        let (run, rest) = rest.split_first_chunk()?;
        let (index, rest) = rest.split_first_chunk()?;
        let index = Some(u32::from_be_bytes(*index)).filter(|index| (*index as usize) < TOPICS_MAX)?;
        let kind = if has_records(kind & !AWAITED) { kind & !AWAITED } else { kind };
        let content = match (kind, topic == STATUS_TOPIC) {
            (RECORDS, _) if topic.len() <= TOPIC_BYTES_MAX => {
                let first =
                    Some(u64::from_be_bytes(*rest.first_chunk()?)).filter(|first| *first < FIRST_END)?;
                Content::Records { topic: index, first, count: count_records(topic, envelope, bytes_max)? }
            }
            (UNNUMBERED, _) => Content::Unnumbered { count: count_records(topic, envelope, bytes_max)? },
            (CHANGED, true) if envelope.len() <= ENVELOPE_BYTES_MAX && DroppedList(rest).is_valid() => {
                Content::Changed(DroppedList(rest))
            }
            (MISSED, true) => Content::Missed(u64::from_be_bytes(rest.try_into().ok()?)),
            (COUNTS, true) if rest.len() % 8 == 0 && envelope.len() <= ENVELOPE_BYTES_MAX => {
                match Marker::of_index(index) {
                    Some(marker) if rest.is_empty() => Content::Marker(marker),
                    _ => Content::Counts { topic: index, counts: rest },
                }
            }
            (STOPPED, true) if rest.is_empty() => Content::Stopped,
            (DROPPED, true) if envelope.len() <= ENVELOPE_BYTES_MAX && DroppedList(rest).is_valid() => {
                Content::Dropped(DroppedList(rest))
            }
            _ => return None,
        };
        Some((Source { channel: u32::from_be_bytes(channel), run: u64::from_be_bytes(*run) }, content))
    };
    read().ok_or(EnvelopeError::Malformed)
}

/// Checks the records of an envelope, and returns how many there are.
#[inline]
fn count_records(topic: &[u8], envelope: &[u8], bytes_max: usize) -> Option<u32> {
    let (mut rest, mut count, mut largest) = (envelope.get(RECORDS_AT..)?, 0, 0);
    while !rest.is_empty() || count == 0 {
        let (record, next) = batch::Shape::SINGLE.cut(rest).or_else(|| {
            let record = batch::cut(rest, 0).filter(|record| record.head.is_empty())?;
            Some((record, &rest[record.end..]))
        })?;
        (rest, count, largest) = (next, count + 1, record.parts.len().max(largest));
    }
    let fits = (bytes_max == 0 || topic.len() + largest <= bytes_max)
        && (count == 1 || envelope.len() <= ENVELOPE_BYTES_MAX);
    fits.then_some(count)
}

/// Returns the place of our own envelope of records, unless they have no numbers.
#[inline]
pub(crate) fn place_of(envelope: &[u8]) -> Option<Place> {
    let (rest, first) =
        envelope.get(..RECORDS_AT).filter(|it| it[MAGIC.len()] & !AWAITED == RECORDS)?.split_last_chunk()?;
    Some(Place { topic: u32::from_be_bytes(*rest.last_chunk()?), first: u64::from_be_bytes(*first) })
}

#[inline]
fn has_records(kind: u8) -> bool {
    kind == RECORDS || kind == UNNUMBERED
}

/// Notes in an envelope of records that its publisher waits for its subscribers.
#[inline]
pub(crate) fn mark_awaited(envelope: &mut [u8]) {
    envelope[MAGIC.len()] |= AWAITED;
}

/// Returns whether a valid envelope of records has that mark.
#[inline]
pub(crate) fn is_awaited(envelope: &[u8]) -> bool {
    envelope[MAGIC.len()] & AWAITED != 0
}

/// The content of an envelope with one record.
pub(crate) struct Single<'a> {
    /// `None` if the record has no number.
    pub(crate) place: Option<Place>,
    pub(crate) record: batch::Batched<'a>,
}

impl Source {
    /// A shortcut of [`parse`] for an envelope of this source with one record, and at most [`ENVELOPE_BYTES_MAX`]. Returns
    /// `None` for all else, also unless `is_awaited` is right. The caller must check the topic with its index, and the size of the record.
    #[inline(always)]
    pub(crate) fn parse_single(self, envelope: &[u8], is_awaited: bool) -> Option<Single<'_>> {
        let (&[m0, m1, kind, channel @ ..], rest) = envelope.split_first_chunk::<7>()?;
        let (run, rest) = rest.split_first_chunk()?;
        let (topic, rest) = rest.split_first_chunk()?;
        let first = u64::from_be_bytes(*rest.first_chunk()?);
        let record = batch::cut(envelope, RECORDS_AT)?;
        let kind = kind ^ if is_awaited { AWAITED } else { 0 };
        let is_own = [m0, m1] == MAGIC
            && has_records(kind)
            && channel == self.channel.to_be_bytes()
            && *run == self.run.to_be_bytes();
        let is_single =
            record.head.is_empty() && record.end == envelope.len() && record.end <= ENVELOPE_BYTES_MAX;
        let place = Place { topic: u32::from_be_bytes(*topic), first };
        let is_in_range = first < FIRST_END && (place.topic as usize) < TOPICS_MAX;
        (is_own && is_single && is_in_range)
            .then_some(Single { place: (kind == RECORDS).then_some(place), record })
    }

    /// Begins an envelope of records, which have no numbers without a `place`. [`batch::put`] with an empty head adds
    /// each record.
    #[inline(always)]
    pub fn begin_at(self, place: Option<Place>, out: &mut Vec<u8>) {
        let Place { topic, first } = place.unwrap_or(Place { topic: 0, first: 0 });
        let mut head = [0; RECORDS_AT];
        head[..CONTENT_AT]
            .copy_from_slice(&self.head(if place.is_some() { RECORDS } else { UNNUMBERED }, topic));
        head[CONTENT_AT..].copy_from_slice(&first.to_be_bytes());
        out.extend_from_slice(&head);
    }

    #[inline]
    pub fn begin_records(self, topic: u32, first: u64, out: &mut Vec<u8>) {
        self.begin_at(Some(Place { topic, first }), out);
    }

    pub fn emit_counts<'a>(self, topic: u32, counts: impl IntoIterator<Item = &'a u64>, out: &mut Vec<u8>) {
        self.begin(COUNTS, topic, out);
        out.extend(counts.into_iter().flat_map(|count| count.to_be_bytes()));
    }

    /// Begins an envelope. [`Dropped::emit`] adds each entry.
    pub fn begin_changed(self, out: &mut Vec<u8>) {
        self.begin(CHANGED, 0, out);
    }

    pub fn emit_missed(self, records: u64, out: &mut Vec<u8>) {
        self.begin(MISSED, 0, out);
        out.extend_from_slice(&records.to_be_bytes());
    }

    pub fn emit_marker(self, marker: Marker, out: &mut Vec<u8>) {
        self.begin(COUNTS, marker.to_index(), out);
    }

    /// Begins an envelope. [`Dropped::emit`] adds each entry.
    pub fn begin_dropped(self, out: &mut Vec<u8>) {
        self.begin(DROPPED, 0, out);
    }

    pub fn emit_stopped(self, out: &mut Vec<u8>) {
        self.begin(STOPPED, 0, out);
    }

    fn begin(self, kind: u8, topic: u32, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.head(kind, topic));
    }

    #[inline]
    fn head(self, kind: u8, topic: u32) -> [u8; CONTENT_AT] {
        let mut head = [0; CONTENT_AT];
        head[..3].copy_from_slice(&[MAGIC[0], MAGIC[1], kind]);
        head[3..7].copy_from_slice(&self.channel.to_be_bytes());
        head[7..15].copy_from_slice(&self.run.to_be_bytes());
        head[15..].copy_from_slice(&topic.to_be_bytes());
        head
    }
}
