//! The retained topics that a subscriber is *owed*, because its full queue has dropped their newest message. Without a
//! second attempt, the subscriber would keep an old value of a topic that never changes again.
//!
//! This is a FIFO set of topics, with the version of each topic's last dropped message. Entries are invalidated lazily.
//! If a version is stale when `replay.rs` takes it, then a newer message was not dropped, or the topic was forgotten,
//! and nothing is owed. So messages that get through never touch this set.

use std::collections::VecDeque;

use crate::fanout::{ByTopic, Version};

/// An empty set keeps its memory if that is at most this many pages. With fewer, a subscriber that often falls behind
/// would allocate each time. With more, one burst would leave more memory with each subscriber.
const KEPT_PAGES: usize = 16;
/// The serial of a topic that is not in the set. Real serials begin at 1.
const ABSENT: u64 = 0;
/// The serial of a topic that is still in the set, but whose message was sent early. It matches no message.
const ALREADY_SENT: u64 = u64::MAX;

#[derive(Default)]
pub(super) struct OwedTopics {
    /// The slots of the topics, the longest wait first. A further drop does not move a topic, so none starves.
    slots: VecDeque<u32>,
    /// The serial of the dropped message, by the slot of its topic.
    serials: ByTopic<u64>,
    /// How many of the first `slots` must be sent before the next marker.
    before_marker: usize,
}

impl OwedTopics {
    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(super) fn add(&mut self, Version { slot, serial }: Version) {
        if std::mem::replace(self.serials.entry(slot), serial) == ABSENT {
            self.slots.push_back(slot);
        }
    }

    /// Removes the topic that has waited longest. Its version may be stale.
    pub(super) fn take(&mut self) -> Option<Version> {
        let slot = self.slots.pop_front()?;
        self.before_marker = self.before_marker.saturating_sub(1);
        let serial = std::mem::replace(self.serials.entry(slot), ABSENT);
        if self.slots.is_empty() && self.serials.page_count() > KEPT_PAGES {
            *self = Self::default();
        }
        Some(Version { slot, serial })
    }

    /// Returns whether this version is owed, in which case the caller must send it. The entry is only made stale,
    /// because removing it would need a search.
    pub(super) fn take_early(&mut self, Version { slot, serial }: Version) -> bool {
        let is_owed = self.serials.get(slot) == Some(&serial);
        if is_owed {
            *self.serials.entry(slot) = ALREADY_SENT;
        }
        is_owed
    }

    /// Makes the next marker wait for the topics that are owed now.
    pub(super) fn put_before_marker(&mut self) {
        self.before_marker = self.slots.len();
    }

    pub(super) fn holds_up_marker(&self) -> bool {
        self.before_marker > 0
    }
}
