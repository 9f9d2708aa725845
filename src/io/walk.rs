//! The content of a received record, and a cursor over the records of a batch that `wire/batch.rs` has checked.

use super::parts::{Frames, Parts};
use crate::collections::bytes::are_equal;
use crate::wire::batch::{self, Batched, Extent, Place, Shape, batched_bytes};
use crate::wire::{numbered, zmtp};

/// The content of a record. Each access to a frame costs two calls into ZeroMQ, so the head and the first
/// part are read once.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Received<'a> {
    /// Frame 0 of the record; empty if there is none.
    pub(crate) head: &'a [u8],
    /// The frames after the head.
    pub(crate) parts: Parts<'a>,
    /// The size of head and parts together, in bytes.
    pub(crate) bytes: usize,
    /// The record had more frames than allowed, which is a protocol error. The excess frames were discarded.
    pub(crate) is_truncated: bool,
}

impl<'a> Received<'a> {
    #[inline]
    pub(crate) fn batched(record: Batched<'a>) -> Self {
        let bytes = record.head.len() + record.parts.len();
        Self { head: record.head, parts: Parts::batched(&record), bytes, is_truncated: false }
    }

    /// Returns the message at the beginning of ZMTP's bytes and the bytes behind it, if it is whole and has two frames.
    #[inline(always)]
    pub(crate) fn of_pair(input: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let ([head, first], rest) = zmtp::split_pair(input)?;
        let parts = Parts {
            first,
            count: 1,
            frames: Frames::Encoded(zmtp::next_frame(&input[..input.len() - rest.len()])?.1),
        };
        Some((Self { head, parts, bytes: head.len() + first.len(), is_truncated: false }, rest))
    }

    /// Returns the size of the record in a batch, as a full record.
    #[inline]
    pub(crate) fn batched_bytes(&self) -> usize {
        batch::batched_bytes(self.bytes, self.parts.len())
    }

    /// Returns the index of its topic, if it is a publisher's envelope whose records have numbers.
    pub(crate) fn topic_index(&self) -> Option<u32> {
        numbered::place_of(self.parts.get(0)?).map(|place| place.topic)
    }

    /// Returns whether the record is larger than `bytes_max` (0: no limit), or has more frames than any
    /// record may have.
    pub(crate) fn exceeds(&self, bytes_max: usize) -> bool {
        self.is_truncated || (bytes_max != 0 && self.bytes > bytes_max)
    }
}

/// The remainder of a batch.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Rest {
    /// Where its first record lies.
    pub(super) place: Place,
    pub(crate) extent: Extent,
}

/// Walks through the records of a batch. A plain record counts as a batch of one record.
pub(crate) struct Walk<'a> {
    record: Received<'a>,
    /// The frame of the batch; empty for a plain record.
    batch: &'a [u8],
    /// Where the current record lies, and the byte at which it ends.
    place: Place,
    end: usize,
    /// How many records are left, including the current one.
    left: u32,
    /// The bytes of the heads that the short records behind the current one leave out.
    omitted: u64,
}

/// What [`Walk::take_run`] has passed on.
pub(crate) struct Taken {
    pub(crate) extent: Extent,
    /// The size of their heads and parts.
    pub(crate) bytes: u64,
    /// Whether the batch has records left.
    pub(crate) has_more: bool,
}

impl Taken {
    const NONE: Self = Self { extent: Extent { records: 0, bytes: 0 }, bytes: 0, has_more: true };
}

impl<'a> Walk<'a> {
    #[inline]
    pub(crate) fn of_one(record: Received<'a>) -> Self {
        Self { record, batch: &[], place: Place::default(), end: 0, left: 1, omitted: 0 }
    }

    /// Checks a frame that begins like a batch, and stands at its first record. Returns `None` unless it is valid.
    #[inline]
    pub(crate) fn of_batch(frame: &'a [u8], bytes_max: usize) -> Option<Self> {
        let (first, extent) = batch::open(frame, bytes_max).ok()?;
        Some(Self::at(frame, first, Rest { place: Place::of_full(batch::FIRST_AT), extent }))
    }

    /// Stands at the first record of a remainder, if it has any.
    #[inline]
    pub(super) fn of_rest(frame: &'a [u8], rest: Rest) -> Option<Self> {
        Some(Self::at(frame, rest.place.record(frame)?, rest))
    }

    #[inline(always)]
    fn at(batch: &'a [u8], first: Batched<'a>, Rest { place, extent }: Rest) -> Self {
        let record = Received::batched(first);
        let omitted = extent.bytes - (record.batched_bytes() + batch.len() - first.end) as u64;
        Self { record, batch, place, end: first.end, left: extent.records, omitted }
    }

    pub(crate) fn is_batch(&self) -> bool {
        !self.batch.is_empty()
    }

    /// Returns the current record.
    pub(crate) fn record(&self) -> &Received<'a> {
        &self.record
    }

    /// Returns how many records are left, including the current one.
    pub(crate) fn left(&self) -> u32 {
        self.left
    }

    /// Moves to the next record. Returns whether there is one.
    #[inline]
    pub(crate) fn go_on(&mut self) -> bool {
        if self.left <= 1 {
            return false;
        }
        let Some(mut next) = batch::cut(self.batch, self.end) else { return false };
        if next.head.is_empty() {
            next.head = self.record.head;
            self.omitted -= next.head.len() as u64;
        } else {
            self.place.full_at = self.end;
        }
        self.place.at = self.end;
        self.end = next.end;
        self.left -= 1;
        self.record = Received::batched(next);
        true
    }

    /// Passes the parts of a *run* to `take`, with their size, for as long as that takes them. A run is the current record, if it has this
    /// head and any part, and the next ones of its head and shape. It has no more records once it may have `most` records or bytes.
    #[inline(always)]
    pub(crate) fn take_run(
        &mut self,
        head: &[u8],
        most: (u32, u64),
        mut take: impl FnMut(Parts<'a>, usize) -> bool,
    ) -> Taken {
        if self.record.parts.is_empty() || !are_equal(self.record.head, head) {
            return Taken::NONE;
        }
        let before = self.rest().extent;
        let all = self.batch.get(self.place.at..).unwrap_or_default();
        let shape = Shape::of(all).unwrap_or(Shape::SINGLE);
        let omitted = (head.len() - shape.head_bytes()) as u64;
        let frame_bytes = most.1.saturating_sub(u64::from(most.0) * omitted).max(most.1.min(1));
        let least = (all.len() as u64).saturating_sub(frame_bytes) as usize;
        // Both arms do the same. The function is inlined, so the first becomes a faster loop for the most common run.
        let (records, rest) = match shape {
            Shape::SINGLE => run(all, (Shape::SINGLE, head), (most.0, least), &mut take),
            _ => run(all, (shape, head), (most.0, least), &mut take),
        };
        if records == 0 {
            return Taken::NONE;
        }
        let extent = Extent { records, bytes: (all.len() - rest) as u64 + u64::from(records) * omitted };
        let bytes = extent.bytes - u64::from(records) * batched_bytes(0, self.record.parts.len()) as u64;
        (self.end, self.left) = (self.batch.len() - rest, self.left - records + 1);
        self.omitted = before.bytes - extent.bytes - rest as u64;
        Taken { extent, bytes, has_more: self.go_on() }
    }

    /// Returns the remainder of the batch, including the current record.
    #[inline]
    pub(crate) fn rest(&self) -> Rest {
        let bytes = (self.record.batched_bytes() + self.batch.len() - self.end) as u64 + self.omitted;
        Rest { place: self.place, extent: Extent { records: self.left, bytes } }
    }
}

/// Passes on the parts of at most `allowed` records, while more than `least` bytes are left. Returns their number, and the bytes left.
#[inline(always)]
fn run<'a>(
    mut rest: &'a [u8],
    (shape, head): (Shape, &[u8]),
    (allowed, least): (u32, usize),
    take: &mut impl FnMut(Parts<'a>, usize) -> bool,
) -> (u32, usize) {
    let mut left = allowed;
    while left > 0
        && rest.len() > least
        && let Some((record, next)) = shape.cut(rest)
        && (record.head.is_empty() || are_equal(record.head, head))
        && take(Parts::batched(&record), record.parts.len())
    {
        (rest, left) = (next, left - 1);
    }
    (allowed - left, rest.len())
}
