//! The records of a numbered fanout channel (WIRE.md). Each has two frames: the topic, and an envelope.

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
/// The most topics of one run of a numbered publisher.
pub const TOPICS_MAX: usize = 1 << 18;
/// The longest topic of a numbered channel, in bytes.
pub const TOPIC_BYTES_MAX: usize = 255;
/// The largest envelope with more than one record.
pub(crate) const ENVELOPE_BYTES_MAX: usize = 32 << 10;
/// The position of the first record in an envelope.
pub(crate) const RECORDS_AT: usize = 27;
/// How many counts a publisher puts into each envelope but the last.
pub(crate) const COUNTS_MAX: usize = (ENVELOPE_BYTES_MAX - RECORDS_AT) / 8;
/// How many dropped topics fit into an envelope, however long their names are.
pub(crate) const DROPPED_MAX: usize = (ENVELOPE_BYTES_MAX - RECORDS_AT) / (13 + TOPIC_BYTES_MAX);

/// An envelope's records begin below this number, so that no sum overflows.
const FIRST_END: u64 = 1 << 63;

const MAGIC: [u8; 2] = [0x5A, 0x4E];
const RECORDS: u8 = 1;
const COUNTS: u8 = 2;
const STOPPED: u8 = 3;
const DROPPED: u8 = 4;

/// The channel and the run of a publisher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Source {
    pub channel: u32,
    pub run: u64,
}

/// The place of a record in its topic, on a numbered channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Sequence {
    /// Stands for one registration of a publisher, and is random. Only numbers of the same run can be compared.
    pub run: u64,
    /// How many records the topic has had, up to and including this one.
    pub number: u64,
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
}

/// An envelope that the subscriber's queue has dropped, without its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dropped<'a> {
    pub(crate) topic: u32,
    /// How many records were published on the topic before.
    pub(crate) first: u64,
    pub(crate) name: &'a [u8],
}

impl Dropped<'_> {
    /// Adds it to an envelope that [`Source::begin_dropped`] has begun.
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

    /// Never returns the first number again, whose marker cannot report a loss.
    pub(crate) fn next(self) -> Self {
        let next = Self(self.0.saturating_add(1));
        if next == Self::REPEAT { Self::FIRST.next() } else { next }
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
    /// Acknowledges the first change, and asks a [joining](JOINING_FILTER) subscriber for its confirmation.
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
        let content = match (kind, topic == STATUS_TOPIC) {
            (RECORDS, false) if topic.len() <= TOPIC_BYTES_MAX => {
                let first =
                    Some(u64::from_be_bytes(*rest.first_chunk()?)).filter(|first| *first < FIRST_END)?;
                let (mut at, mut count) = (RECORDS_AT, 0);
                while at < envelope.len() || count == 0 {
                    let fits = |record: &batch::Batched<'_>| {
                        record.head.is_empty()
                            && (bytes_max == 0 || topic.len() + record.parts.len() <= bytes_max)
                            && (count == 0 || envelope.len() <= ENVELOPE_BYTES_MAX)
                    };
                    (at, count) = (batch::cut(envelope, at).filter(fits)?.end, count + 1);
                }
                Content::Records { topic: index, first, count }
            }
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

/// Returns the topic index of our own envelope of records, and how many records that topic had before.
#[inline]
pub(crate) fn position_of(envelope: &[u8]) -> Option<(u32, u64)> {
    let (rest, first) = envelope.get(..RECORDS_AT)?.split_last_chunk()?;
    Some((u32::from_be_bytes(*rest.last_chunk()?), u64::from_be_bytes(*first)))
}

/// The content of an envelope with one record.
pub(crate) struct Single<'a> {
    pub(crate) topic: u32,
    /// How many records were published on the topic before.
    pub(crate) first: u64,
    pub(crate) record: batch::Batched<'a>,
}

impl Source {
    /// A shortcut of [`parse`] for an envelope of this source with one record, and at most [`ENVELOPE_BYTES_MAX`]. Returns
    /// `None` for all else. The caller must check the topic with its index, and the size of the record.
    #[inline(always)]
    pub(crate) fn parse_single(self, envelope: &[u8]) -> Option<Single<'_>> {
        let (&[m0, m1, kind, channel @ ..], rest) = envelope.split_first_chunk::<7>()?;
        let (run, rest) = rest.split_first_chunk()?;
        let (topic, rest) = rest.split_first_chunk()?;
        let first = u64::from_be_bytes(*rest.first_chunk()?);
        let record = batch::cut(envelope, RECORDS_AT)?;
        let is_own = [m0, m1] == MAGIC
            && kind == RECORDS
            && channel == self.channel.to_be_bytes()
            && *run == self.run.to_be_bytes();
        let is_single =
            record.head.is_empty() && record.end == envelope.len() && record.end <= ENVELOPE_BYTES_MAX;
        (is_own && is_single && first < FIRST_END).then_some(Single {
            topic: u32::from_be_bytes(*topic),
            first,
            record,
        })
    }

    /// Begins an envelope. [`batch::put`] with an empty head adds each record.
    #[inline]
    pub fn begin_records(self, topic: u32, first: u64, out: &mut Vec<u8>) {
        self.begin(RECORDS, topic, out);
        out.extend_from_slice(&first.to_be_bytes());
    }

    pub fn emit_counts(self, topic: u32, counts: &[u64], out: &mut Vec<u8>) {
        self.begin(COUNTS, topic, out);
        out.extend(counts.iter().flat_map(|count| count.to_be_bytes()));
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

    #[inline]
    fn begin(self, kind: u8, topic: u32, out: &mut Vec<u8>) {
        out.extend_from_slice(&[MAGIC[0], MAGIC[1], kind]);
        out.extend_from_slice(&self.channel.to_be_bytes());
        out.extend_from_slice(&self.run.to_be_bytes());
        out.extend_from_slice(&topic.to_be_bytes());
    }
}
