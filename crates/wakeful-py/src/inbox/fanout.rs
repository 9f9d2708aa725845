//! Published records in the inbox: a newer one may replace a waiting one, and a dropped one becomes a gap.

use std::hash::BuildHasher;
use std::sync::Arc;

use smallvec::SmallVec;
use wakeful::{self as w, Outbox};

use super::{CEILING, Inbox, Item, Kind, Load, Numbered};
use crate::events::Copied;

/// Replaces `CEILING` for the number of published records, unless the program has set a bound and wants every record.
/// Under the default bound, all topics of a publisher then fit.
const TOPICS_CEILING: usize = w::TOPICS_MAX / Inbox::RECORDS_MAX;

impl Inbox {
    pub(super) fn published(
        &mut self,
        publisher: &w::PublisherInfo,
        topic: &[u8],
        parts: w::Parts<'_>,
        outbox: &mut Outbox<'_>,
    ) {
        if self.replace(publisher, topic, parts, outbox) {
            return;
        }
        let kind = if publisher.keeps_latest() { Kind::Latest } else { Kind::Published };
        let Load { records, bytes } = self.loads[kind as usize];
        let takes_all_topics = publisher.keeps_latest() || !self.has_own_bound;
        let ceiling = if takes_all_topics { TOPICS_CEILING } else { CEILING };
        if records >= self.bound.records.saturating_mul(ceiling) || bytes >= self.ceiling_bytes() {
            self.count_dropped(1, 0);
            if outbox.sequence().is_some() {
                self.report_gap(publisher, topic);
            }
            return;
        }
        if publisher.keeps_latest() {
            self.index_next(publisher, topic);
        }
        let copied = Copied::of(parts);
        let bytes = topic.len() + copied.bytes();
        let item = Item::Published(
            self.share(publisher),
            SmallVec::from_slice(topic),
            (copied, outbox.sequence()),
            0,
        );
        self.push(item, kind, bytes);
    }

    /// Adds a dropped record to the gap that waits for its topic, or queues one.
    #[cold]
    fn report_gap(&mut self, publisher: &w::PublisherInfo, topic: &[u8]) {
        let key = self.key(publisher, topic);
        if let Some(missed) = self.gaps.get_mut(&key) {
            *missed += 1;
        } else if self.gaps.len() < w::TOPICS_MAX {
            self.gaps.insert(key, 1);
            let gap = Item::Gap(self.share(publisher), SmallVec::from_slice(topic), 0);
            self.push(gap, Kind::Own, 0);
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

    /// Returns whether the record has replaced another.
    fn replace(
        &mut self,
        publisher: &w::PublisherInfo,
        topic: &[u8],
        parts: w::Parts<'_>,
        outbox: &mut Outbox<'_>,
    ) -> bool {
        let is_full = self.loads[Kind::Latest as usize].bytes >= self.ceiling_bytes();
        let Some((copied, _, bytes)) = self.waiting(publisher, topic) else { return false };
        if is_full && topic.len() + parts.iter().map(<[u8]>::len).sum::<usize>() > *bytes {
            return false;
        }
        *copied = (Copied::of(parts), outbox.sequence());
        let (before, after) = (std::mem::replace(bytes, topic.len() + copied.0.bytes()), *bytes);
        let load = &mut self.loads[Kind::Latest as usize];
        load.bytes = load.bytes - before + after;
        outbox.note_skipped(publisher, topic, 1);
        true
    }

    /// Returns whether a gap has joined the one before a waiting record.
    pub(super) fn join_gap(&mut self, publisher: &w::PublisherInfo, topic: &[u8], records: u64) -> bool {
        self.waiting(publisher, topic)
            .map(|(_, missed, _)| *missed = missed.saturating_add(records))
            .is_some()
    }

    /// Notes that the next item is the record of this topic.
    fn index_next(&mut self, publisher: &w::PublisherInfo, topic: &[u8]) {
        if self.latest.len() > 2 * self.loads[Kind::Latest as usize].records + 16 {
            self.latest.retain(|_, number| *number >= self.popped);
        }
        self.latest.insert(self.key(publisher, topic), self.end());
    }
}
