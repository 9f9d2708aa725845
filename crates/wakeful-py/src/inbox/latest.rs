//! Lets a published record take the place of a waiting one of its publisher and topic.

use std::hash::BuildHasher;

use wakeful::{self as w, Outbox};

use super::{Inbox, Item, Kind, Numbered};
use crate::events::Copied;

impl Inbox {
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
    pub(super) fn replace(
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
    pub(super) fn index_next(&mut self, publisher: &w::PublisherInfo, topic: &[u8]) {
        if self.latest.len() > 2 * self.loads[Kind::Latest as usize].records + 16 {
            self.latest.retain(|_, number| *number >= self.popped);
        }
        self.latest.insert(self.key(publisher, topic), self.end());
    }
}
