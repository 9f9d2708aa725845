//! Gap detection: follows the sequence numbers of each topic in one *run* (lifetime) of a publisher. This
//! module must not know a connection.
//!
//! A topic's numbers *jump* when a record or a count lies beyond the number that is expected next. That means either
//! that records were lost, which is a *gap*, or that the publisher had no matching filter meanwhile. The topic's
//! [`Interest`] tells which:
//!
//! | state | a jump is | the next state |
//! |---|---|---|
//! | `Continuous` | a gap | `Removed` when the last matching filter is removed; `Unchecked` when a drain is taken back |
//! | `Unchecked` | a gap | `Continuous` at the next record or count; `Removed` as above |
//! | `Removed` | expected | `Returning` when a matching filter is added |
//! | `Returning` | expected, once for each removal | `Continuous` when no such jump can follow; `Removed` as above |
//!
//! For example, the host removes its filter after record 7, and adds it again. Record 8 may have been on its way, and
//! record 20 is the first that the publisher sends with the new filter. The jump to 20 is expected, and ends
//! `Returning`. A later jump from 20 to 25 is a gap of four.
//!
//! If nothing was published while the filter was gone, no jump comes, and `Returning` must end in another way. A
//! publisher with markers confirms the new filter, so the first record or count behind that marker is exact. With any
//! other publisher, [`COUNTS_IN_DOUBT`] counts must pass.

use std::ops::Range;
use std::sync::Arc;

use super::filters::Filters;
use super::known::{Known, Slot};
use crate::collections::bytes::are_equal;
use crate::wire::numbered::COUNTS_MAX;

/// A publisher that confirms no filter has a new one by its second count afterwards, at least 5 s later. The first count
/// may have crossed the filter, so with fewer, the expected jump could be reported as a gap. With more, a real gap could
/// pass for that jump for longer.
const COUNTS_IN_DOUBT: u8 = 2;

/// Records of a topic that never arrived.
pub(crate) type Gap = (Arc<[u8]>, u64);

/// What the records of an envelope are to the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Novelty {
    New,
    /// The retained copy of the topic's last record, which the host lacks. That record was delivered, counted in a gap or
    /// excused by a removed filter, so no gap may count the copy.
    Copy,
    Duplicate,
}

/// Whether the publisher has had a filter for a topic since the last record or count that we have seen of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Interest {
    /// A filter has matched all along.
    Continuous,
    /// The host has wanted the topic all along, but a drain had cancelled its filters for a while. Nothing has shown yet
    /// whether records were published meanwhile.
    Unchecked,
    /// No filter matches. Each removal may still cause one of these `jumps`.
    Removed { jumps: u32 },
    /// A filter matches again, but what arrives may be from before the publisher got it.
    Returning {
        jumps: u32,
        /// The stamp of that filter, which a marker will confirm.
        filter: u64,
        counts_left: u8,
    },
}

/// What a record or a count shows of a topic.
#[derive(Clone, Copy)]
enum Sighting {
    Record {
        has_jumped: bool,
    },
    /// A count that comes with each beacon.
    Count,
    /// A count of an agreed connection, which comes at no fixed time.
    ChangedCount,
}

/// What follows from a [`Sighting`] beyond the expected number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Jump {
    Gap,
    Expected,
    /// The publisher may still lack the filter, so the jump can grow. The count is ignored.
    Unfinished,
}

impl Interest {
    /// Returns the state of a topic whose first record has just arrived. `filter` is the stamp of the oldest filter that
    /// matches, and `removals` is how often the topic has lately been left without any.
    pub(super) fn at_first_record(filter: Option<u64>, removals: u32) -> Self {
        match (filter, removals) {
            (Some(_), 0) => Self::Continuous,
            (Some(filter), jumps) => Self::Removed { jumps }.after_addition(filter),
            (None, jumps) => Self::Removed { jumps: jumps.max(1) },
        }
    }

    /// The host has removed the last filter that matches.
    fn after_removal(self) -> Self {
        match self {
            Self::Continuous | Self::Unchecked => Self::Removed { jumps: 1 },
            Self::Removed { jumps } | Self::Returning { jumps, .. } => {
                Self::Removed { jumps: jumps.saturating_add(1) }
            }
        }
    }

    /// The host has added a filter that matches.
    fn after_addition(self, filter: u64) -> Self {
        match self {
            Self::Removed { jumps } => Self::Returning { jumps, filter, counts_left: COUNTS_IN_DOUBT },
            Self::Continuous | Self::Unchecked | Self::Returning { .. } => self,
        }
    }

    /// Returns the next state, and what a jump in this sighting means. The publisher has `confirmed` the filters up to
    /// that stamp.
    #[inline]
    fn after(self, sighting: Sighting, confirmed: u64) -> (Self, Jump) {
        match (self, sighting) {
            (Self::Continuous | Self::Unchecked, _) => (Self::Continuous, Jump::Gap),
            (Self::Removed { .. }, Sighting::Record { .. }) => (self, Jump::Expected),
            (Self::Returning { filter, .. }, _) if filter <= confirmed => (Self::Continuous, Jump::Expected),
            (Self::Removed { .. }, _) | (Self::Returning { .. }, Sighting::ChangedCount) => {
                (self, Jump::Unfinished)
            }
            (Self::Returning { jumps: 1, .. }, Sighting::Record { has_jumped: true })
            | (Self::Returning { counts_left: 1, .. }, Sighting::Count) => (Self::Continuous, Jump::Expected),
            (Self::Returning { jumps, filter, counts_left }, Sighting::Record { has_jumped }) => (
                Self::Returning { jumps: jumps - u32::from(has_jumped), filter, counts_left },
                Jump::Expected,
            ),
            (Self::Returning { jumps, filter, counts_left }, Sighting::Count) => {
                (Self::Returning { jumps, filter, counts_left: counts_left - 1 }, Jump::Unfinished)
            }
        }
    }
}

#[derive(Debug)]
struct Topic {
    /// How many records the topic has had, as far as they were delivered, reported or not wanted.
    seen: u64,
    /// Those that were passed over before the first record, or before the first behind the marker of a filter that has
    /// come back.
    excused: Range<u64>,
    interest: Interest,
    /// Whether the host has missed the last of them, or has removed its filter since. It then wants a retained copy.
    lacks_last: bool,
}

impl Topic {
    /// Advances to a sighting which shows that the topic has had `count` records. Returns how many of those are a gap.
    #[inline(always)]
    fn advance(&mut self, sighting: Sighting, count: u64, confirmed: u64) -> u64 {
        let missed = count.saturating_sub(self.seen);
        let (interest, jump) = self.interest.after(sighting, confirmed);
        if missed > 0 && matches!(self.interest, Interest::Returning { filter, .. } if filter <= confirmed) {
            self.excused = self.seen..count;
        }
        self.interest = interest;
        if jump != Jump::Unfinished {
            self.seen += missed;
        }
        if jump == Jump::Gap { missed } else { 0 }
    }
}

/// The topics of one run, by the indexes that its publisher has given them.
#[derive(Debug, Default)]
pub(crate) struct Topics {
    /// A topic is known from its first record on, or from when its publisher names it in place of a dropped one.
    known: Known<Topic>,
    /// The first count of each topic, or `u64::MAX`. It shows whether records were lost before the first that arrives.
    first_counts: Vec<u64>,
    /// The index from which on all topics have begun since the first counts.
    new_from: Option<usize>,
    /// The stamp up to which the publisher has confirmed the filters.
    confirmed: u64,
}

impl Topics {
    /// Returns about how much memory they take.
    pub(super) fn bytes(&self) -> usize {
        self.known.bytes() + size_of_val(&self.first_counts[..])
    }

    #[inline]
    pub(super) fn knows(&self, index: u32) -> bool {
        self.known.slot(index).is_some()
    }

    pub(super) fn has_reached(&self, index: u32, count: u64) -> bool {
        self.known.slot(index).is_some_and(|slot| self.known.get(slot).seen >= count)
    }

    /// Adds a topic whose first record has arrived, behind `before` that have not. Those are a gap only if the topic
    /// `was_always_wanted`, and as far as they have followed its first count. A filter of `filter_bytes` matches it, if
    /// any does.
    pub(super) fn learn(
        &mut self,
        (index, name): (u32, &[u8]),
        before: u64,
        (filter_bytes, interest): (Option<usize>, Interest),
        was_always_wanted: bool,
    ) {
        let at = index as usize;
        let first_count =
            self.first_counts.get(at).copied().or(self.new_from.filter(|new| at >= *new).map(|_| 0));
        let seen = first_count.filter(|_| was_always_wanted).map_or(before, |count| count.min(before));
        self.known.add(
            index,
            name,
            filter_bytes,
            Topic { seen, excused: 0..seen, interest, lacks_last: true },
        );
    }

    /// Returns the topic of a record that follows `before` others, if a filter matches it and it expects that record.
    /// [`Self::note_records`] would then find the record new, and find no gap.
    #[inline(always)]
    pub(crate) fn expecting(&mut self, index: u32, name: &[u8], before: u64) -> Option<Expecting<'_>> {
        let slot = self.known.slot(index)?;
        let has_name = are_equal(self.known.name(slot), name);
        let topic = self.known.value(slot);
        (has_name && topic.seen == before && matches!(topic.interest, Interest::Continuous))
            .then_some(Expecting(topic))
    }

    #[inline(always)]
    fn gap(&mut self, slot: Slot, missed: u64) -> Option<Gap> {
        (missed > 0).then(|| (self.known.shared_name(slot), missed))
    }

    /// Notes the records of one envelope of a known topic. Returns what they are, and the gap before them.
    #[inline(always)]
    pub(crate) fn note_records(&mut self, index: u32, numbers: Range<u64>) -> (Novelty, Option<Gap>) {
        let Some(slot) = self.known.slot(index) else { return (Novelty::Duplicate, None) };
        let topic = self.known.value(slot);
        let novelty = if numbers.start >= topic.seen {
            Novelty::New
        } else if topic.lacks_last && numbers == (topic.seen - 1..topic.seen) {
            Novelty::Copy
        } else {
            return (Novelty::Duplicate, None);
        };
        let sighting = Sighting::Record { has_jumped: numbers.start > topic.seen };
        let missed = topic.advance(sighting, numbers.start, self.confirmed);
        topic.seen = numbers.end;
        topic.lacks_last = matches!(topic.interest, Interest::Removed { .. });
        (novelty, self.gap(slot, missed))
    }

    /// Notes that the publisher has dropped the envelope of a known topic that follows `before` records, and returns the gap in
    /// front of it. The envelope counts as a sighting, so a jump that is expected ends there, and the next sighting shows the drop.
    pub(super) fn note_dropped_envelope(&mut self, index: u32, before: u64) -> Option<Gap> {
        let slot = self.known.slot(index)?;
        let topic = self.known.value(slot);
        let wanted_from = before.max(topic.excused.start);
        let missed = if wanted_from < topic.excused.end && topic.interest == Interest::Continuous {
            // Under `keep_latest`, the record that has replaced this envelope has come ahead of its name, and has
            // excused too much.
            std::mem::replace(&mut topic.excused.end, wanted_from) - wanted_from
        } else {
            let has_jumped = before > topic.seen;
            topic.lacks_last |= has_jumped;
            topic.advance(Sighting::Record { has_jumped }, before, self.confirmed)
        };
        self.gap(slot, missed)
    }

    /// Notes how many records were published on each topic from the index `first` on, and reports the gaps that this
    /// shows.
    pub(super) fn note_counts(
        &mut self,
        first: usize,
        counts: impl ExactSizeIterator<Item = u64>,
        mut report: impl FnMut(Gap),
    ) {
        if self.new_from.is_none() {
            self.first_counts.resize(self.first_counts.len().max(first + counts.len()), u64::MAX);
            // Only the last envelope of counts is not full.
            self.new_from = (1..COUNTS_MAX).contains(&counts.len()).then_some(self.first_counts.len());
        }
        for (index, count) in (first..).zip(counts) {
            if let Some(first_count) = self.first_counts.get_mut(index) {
                *first_count = count.min(*first_count);
            }
            self.note_count(index as u32, count, Sighting::Count).into_iter().for_each(&mut report);
        }
    }

    /// Notes the announcement of an agreed connection: the topics from this index on have had no record yet.
    pub(super) fn note_announcement(&mut self, unused: usize) {
        self.new_from.get_or_insert(unused);
    }

    /// Notes a count of an agreed connection, and returns the gap that it shows.
    pub(super) fn note_changed(&mut self, index: u32, count: u64) -> Option<Gap> {
        self.note_count(index, count, Sighting::ChangedCount)
    }

    #[inline]
    fn note_count(&mut self, index: u32, count: u64, sighting: Sighting) -> Option<Gap> {
        let slot = self.known.slot(index)?;
        let topic = self.known.value(slot);
        topic.lacks_last |= count > topic.seen;
        let missed = topic.advance(sighting, count, self.confirmed);
        self.gap(slot, missed)
    }

    /// Notes that the last records of a topic were read, and did not reach the host.
    pub(super) fn note_dropped(&mut self, index: u32) {
        if let Some(slot) = self.known.slot(index) {
            self.known.value(slot).lacks_last = true;
        }
    }

    /// Lets the retained copy of each topic's last record reach the host once more.
    pub(super) fn want_all_copies(&mut self) {
        self.known.values().for_each(|topic| topic.lacks_last = true);
    }

    /// Returns the shared name of a known topic.
    pub(super) fn name(&mut self, index: u32) -> Option<Arc<[u8]>> {
        self.known.slot(index).map(|slot| self.known.shared_name(slot))
    }

    /// Notes that the host has added the filter `prefix`, with this stamp.
    pub(super) fn note_addition(&mut self, prefix: &[u8], stamp: u64) {
        self.known.add_filter(prefix, |topic| topic.interest = topic.interest.after_addition(stamp));
    }

    /// Notes that the host has removed the filter `prefix`, and has the `others` left.
    pub(super) fn note_removal(&mut self, prefix: &[u8], others: &Filters) {
        let other =
            |name: &[u8]| others.fit(name).then(|| others.oldest_match(name))?.map(|(_, bytes)| bytes);
        self.known.remove_filter(prefix, other, |topic| {
            topic.interest = topic.interest.after_removal();
            topic.lacks_last = true;
        });
    }

    pub(super) fn confirmed(&self) -> u64 {
        self.confirmed
    }

    /// Notes that all further records and counts are from after the publisher got the filters up to this stamp.
    pub(super) fn note_confirmed(&mut self, stamp: u64) {
        self.confirmed = self.confirmed.max(stamp);
    }

    /// Notes that the publisher has the filters back that a drain had cancelled.
    pub(super) fn note_resumed(&mut self) {
        for topic in self.known.values().filter(|it| it.interest == Interest::Continuous) {
            topic.interest = Interest::Unchecked;
        }
    }

    /// Returns whether a topic may have a gap from an earlier drain that nothing has shown yet.
    pub(super) fn has_unchecked(&mut self) -> bool {
        self.known.values().any(|topic| topic.interest == Interest::Unchecked)
    }
}

/// A topic that [expects](Topics::expecting) a record.
pub(crate) struct Expecting<'a>(&'a mut Topic);

impl Expecting<'_> {
    #[inline(always)]
    pub(crate) fn note_record(self) {
        (self.0.seen, self.0.lacks_last) = (self.0.seen + 1, false);
    }
}

#[cfg(test)]
mod tests {
    use super::Interest::{Continuous, Removed, Returning, Unchecked};
    use super::*;

    const fn returning(jumps: u32, counts_left: u8) -> Interest {
        Returning { jumps, filter: 5, counts_left }
    }

    #[test]
    fn each_state_treats_a_record_and_a_count_as_the_table_says() {
        const NEXT: Sighting = Sighting::Record { has_jumped: false };
        const JUMP: Sighting = Sighting::Record { has_jumped: true };
        let cases = [
            (Continuous, JUMP, 0, Continuous, Jump::Gap),
            (Unchecked, NEXT, 0, Continuous, Jump::Gap),
            (Unchecked, Sighting::Count, 0, Continuous, Jump::Gap),
            (Removed { jumps: 1 }, JUMP, 9, Removed { jumps: 1 }, Jump::Expected),
            (Removed { jumps: 1 }, Sighting::Count, 9, Removed { jumps: 1 }, Jump::Unfinished),
            (returning(1, 2), NEXT, 4, returning(1, 2), Jump::Expected),
            (returning(2, 2), JUMP, 4, returning(1, 2), Jump::Expected),
            (returning(1, 2), JUMP, 4, Continuous, Jump::Expected),
            (returning(2, 2), Sighting::Count, 4, returning(2, 1), Jump::Unfinished),
            (returning(2, 1), Sighting::Count, 4, Continuous, Jump::Expected),
            (returning(2, 1), Sighting::ChangedCount, 4, returning(2, 1), Jump::Unfinished),
            (returning(2, 2), Sighting::ChangedCount, 5, Continuous, Jump::Expected),
            (returning(2, 2), NEXT, 5, Continuous, Jump::Expected),
            (returning(2, 2), Sighting::Count, 5, Continuous, Jump::Expected),
        ];
        for (at, (before, sighting, confirmed, after, jump)) in cases.into_iter().enumerate() {
            assert_eq!(before.after(sighting, confirmed), (after, jump), "case {at}");
        }
    }

    #[test]
    fn a_record_that_is_replaced_behind_the_marker_of_a_returned_filter_is_a_gap() {
        let mut topics = Topics::default();
        topics.learn((0, b"t"), 0, (Some(1), Continuous), true);
        topics.note_records(0, 0..2);
        topics.note_removal(b"t", &Filters::new(Vec::new()));
        topics.note_addition(b"t", 5);
        topics.note_confirmed(5);
        // Records 3 and 4 were not wanted. Record 6 has replaced record 5, whose name follows.
        assert_eq!(topics.note_records(0, 5..6), (Novelty::New, None));
        assert_eq!(topics.note_dropped_envelope(0, 4), Some((b"t"[..].into(), 1)));
        assert_eq!(topics.note_dropped_envelope(0, 4), None);
    }
}
