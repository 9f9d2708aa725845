//! Published records in the inbox: a newer one may replace a waiting one, and a dropped one becomes a gap.

use std::hash::BuildHasher;
use std::sync::Arc;

use smallvec::SmallVec;
use wakeful::internal::{Load, Source};
use wakeful::{self as w, Outbox};

use super::{CEILING, Counted, Inbox, Item, Kind, Numbered, Slowed};
use crate::content::Copied;
use crate::notices::Notice;

/// Replaces `CEILING` for the number of published records, unless the program has set a bound and wants every record.
/// Under the default bound, all topics of a publisher then fit.
const TOPICS_CEILING: usize = w::TOPICS_MAX / Inbox::RECORDS_MAX;
/// How many gaps can wait beyond the ceiling: one for each topic of a publisher, and one for its records without a number.
const GAPS_MAX: usize = w::TOPICS_MAX + 1;

impl Inbox {
    pub(super) fn published(
        &mut self,
        publisher: &w::PublisherInfo,
        topic: &[u8],
        (parts, sequence): (w::Parts<'_>, Option<w::Sequence>),
        outbox: &mut Outbox<'_>,
    ) {
        let may_hold_up = !(self.has_own_bound || publisher.keeps_latest() || self.pauses.patience.is_over());
        let slowed = if publisher.has_backpressure() {
            Source::of_published(outbox).map(|source| (Slowed::Paced, source))
        } else {
            Source::of_awaited(outbox).filter(|_| may_hold_up).map(|source| (Slowed::Awaited, source))
        };
        if let Some((slowed, source)) = slowed {
            let copied = Copied::of(parts);
            let kind = self.charge(slowed, source, topic.len() + copied.bytes(), outbox);
            return self.push_published(publisher, topic, (copied, sequence), kind);
        }
        if publisher.keeps_latest() && self.replace(publisher, topic, (parts, sequence), outbox) {
            return;
        }
        let kind = if publisher.keeps_latest() { Counted::Latest } else { Counted::Published };
        let Load { mut records, mut bytes } = self.loads[kind as usize];
        if self.pauses.patience.is_over() && !publisher.keeps_latest() {
            let awaited = self.pauses.total(Slowed::Awaited);
            (records, bytes) = (records + awaited.records, bytes + awaited.bytes);
        }
        self.shrunk_by.take_if(|_| self.loads[Counted::Published as usize].records == 0);
        if records >= self.published_max(publisher.keeps_latest()) || bytes >= self.ceiling_bytes() {
            if !publisher.keeps_latest() {
                self.shrunk_by.get_or_insert(0);
            }
            self.count_dropped(1, 0);
            if let Some(has_dropped) = self.draining.get_mut(publisher.channel()) {
                *has_dropped = true;
            }
            if publisher.reports_gaps() {
                // As in the engine, all records without a number share one gap, because their topics have no bound.
                self.merge_gap(publisher, if sequence.is_some() { topic } else { b"" }, 1);
            }
            return;
        }
        if publisher.keeps_latest() {
            self.index_next(publisher, topic, sequence);
        } else if let Some(records) = &mut self.shrunk_by {
            *records = records.saturating_add(1);
        }
        self.push_published(publisher, topic, (Copied::of(parts), sequence), Kind::Counted(kind));
    }

    #[inline]
    fn push_published(&mut self, publisher: &w::PublisherInfo, topic: &[u8], record: Numbered, kind: Kind) {
        let bytes = topic.len() + record.0.bytes();
        let item = Item::Published(self.share(publisher), SmallVec::from(topic), record, 0);
        self.push(item, kind, bytes);
    }

    /// Returns the most published records that may wait under the default bound.
    #[inline]
    pub(super) fn published_ceiling(&self) -> Load {
        Load { records: w::TOPICS_MAX, bytes: self.ceiling_bytes() }
    }

    fn ceiling_bytes(&self) -> usize {
        self.bound.bytes.saturating_mul(CEILING)
    }

    /// Returns how many published records may wait. The large ceiling is for bursts: for a program that is always too slow, it would
    /// only make the records older. So after a drop it shrinks by one with each record that is accepted.
    fn published_max(&self, keeps_latest: bool) -> usize {
        let [small, large] = [CEILING, TOPICS_CEILING].map(|times| self.bound.records.saturating_mul(times));
        match (keeps_latest, self.has_own_bound) {
            (true, _) => large,
            (false, true) => small,
            (false, false) => large.saturating_sub(self.shrunk_by.unwrap_or(0)).max(small),
        }
    }

    /// Adds missed records to the gap that waits for its topic, or queues one.
    #[cold]
    fn merge_gap(&mut self, publisher: &w::PublisherInfo, topic: &[u8], records: u64) {
        let key = self.key(publisher, topic);
        if let Some(missed) = self.gaps.get_mut(&key) {
            *missed = missed.saturating_add(records);
        } else if self.gaps.len() < GAPS_MAX {
            self.gaps.insert(key, records);
            let gap = Item::Gap(self.share(publisher), SmallVec::from(topic), 0);
            self.push(gap, Kind::Counted(Counted::Own), 0);
        } else {
            self.count_dropped(0, 1);
        }
    }

    /// Returns a copy of a publisher's description, which consecutive records share.
    #[inline]
    fn share(&mut self, publisher: &w::PublisherInfo) -> Arc<w::PublisherInfo> {
        let known = self.last_publisher.take().filter(|last| **last == *publisher);
        Arc::clone(self.last_publisher.insert(known.unwrap_or_else(|| Arc::new(publisher.clone()))))
    }

    pub(super) fn key(&self, publisher: &w::PublisherInfo, topic: &[u8]) -> u64 {
        self.latest.hasher().hash_one((publisher.channel().as_str(), publisher.endpoint().as_str(), topic))
    }

    fn key_in_run(&self, sequence: w::Sequence, topic: &[u8]) -> u64 {
        self.latest.hasher().hash_one((sequence.run, topic))
    }

    /// Returns whether the last record of a topic has come on this connection. A record must not overtake one of another connection.
    fn has_brought_last(&self, publisher: &w::PublisherInfo, topic: &[u8], sequence: w::Sequence) -> bool {
        self.latest.get(&self.key_in_run(sequence, topic)) == self.latest.get(&self.key(publisher, topic))
    }

    /// Returns the waiting record of a topic, the gap before it, and its size.
    fn waiting(
        &mut self,
        publisher: &w::PublisherInfo,
        topic: &[u8],
    ) -> Option<(&mut Numbered, &mut u64, &mut usize)> {
        let number = publisher.keeps_latest().then(|| self.latest.get(&self.key(publisher, topic)))??;
        match self.items.get_mut(usize::try_from(number.checked_sub(self.popped)?).ok()?)? {
            (Item::Published(from, name, copied, missed), _, bytes)
                if **from == *publisher && name[..] == *topic =>
            {
                Some((copied, missed, bytes))
            }
            _ => None,
        }
    }

    /// Returns whether the record has replaced another, or is waiting already.
    fn replace(
        &mut self,
        publisher: &w::PublisherInfo,
        topic: &[u8],
        (parts, sequence): (w::Parts<'_>, Option<w::Sequence>),
        outbox: &mut Outbox<'_>,
    ) -> bool {
        if sequence.is_some_and(|it| !self.has_brought_last(publisher, topic, it)) {
            return false;
        }
        let is_full = self.loads[Counted::Latest as usize].bytes >= self.ceiling_bytes();
        let Some((copied, _, bytes)) = self.waiting(publisher, topic) else { return false };
        // A retained record can come again, and then nothing is skipped.
        if sequence.is_some() && copied.1 == sequence {
            return true;
        }
        if is_full && topic.len() + parts.iter().map(<[u8]>::len).sum::<usize>() > *bytes {
            return false;
        }
        *copied = (Copied::of(parts), sequence);
        let (before, after) = (std::mem::replace(bytes, topic.len() + copied.0.bytes()), *bytes);
        let load = &mut self.loads[Counted::Latest as usize];
        load.bytes = load.bytes - before + after;
        outbox.note_skipped(publisher, topic, 1);
        true
    }

    /// Queues a gap that the engine has found. It keeps its place among the records while there is room for that.
    pub(super) fn gap(&mut self, publisher: &w::PublisherInfo, topic: &[u8], records: u64) {
        if let Some((_, missed, _)) = self.waiting(publisher, topic) {
            *missed = missed.saturating_add(records);
            return;
        }
        // The inbox does not count the bytes of a gap, and the topic of a skipped record can have any length.
        let topic = if topic.len() > w::TOPIC_BYTES_MAX { b"" } else { topic };
        if self.has_room_for_news(Counted::Gap) {
            self.push(Item::Notice(Notice::gap(publisher, topic, records)), Kind::Counted(Counted::Gap), 0);
        } else {
            self.merge_gap(publisher, topic, records);
        }
    }

    /// Notes that the next item is the record of this topic.
    fn index_next(&mut self, publisher: &w::PublisherInfo, topic: &[u8], sequence: Option<w::Sequence>) {
        if self.latest.len() > 4 * self.loads[Counted::Latest as usize].records + 16 {
            self.latest.retain(|_, number| *number >= self.popped);
        }
        self.latest.insert(self.key(publisher, topic), self.next_number());
        if let Some(sequence) = sequence {
            self.latest.insert(self.key_in_run(sequence, topic), self.next_number());
        }
    }
}
