//! The retained topics that a subscriber is *owed*, because its full queue has dropped their newest message. Without a
//! second attempt, the subscriber would keep an old value of a topic that never changes again.
//!
//! This is a FIFO set of topics, with the version of each topic's last dropped message. Entries are invalidated lazily.
//! If a version is stale when `replay.rs` takes it, then a newer message was not dropped, or the topic was forgotten,
//! and nothing is owed. So messages that get through never touch this set.

use std::collections::VecDeque;

use super::retained::Version;

/// The topics of one page, which makes it 4 KiB. With more, a single drop would allocate more. With fewer, the list of
/// pages would be longer.
const PAGE_SLOTS: usize = 512;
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
    /// The serial of the dropped message, by the slot of its topic. Pages are allocated one by one, whereas growing a
    /// hash table would take one long step.
    pages: Vec<Vec<u64>>,
}

impl OwedTopics {
    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(super) fn add(&mut self, Version { slot, serial }: Version) {
        if std::mem::replace(self.serial_mut(slot), serial) == ABSENT {
            self.slots.push_back(slot);
        }
    }

    /// Removes the topic that has waited longest. Its version may be stale.
    pub(super) fn take(&mut self) -> Option<Version> {
        let slot = self.slots.pop_front()?;
        let serial = std::mem::replace(self.serial_mut(slot), ABSENT);
        if self.slots.is_empty() && self.pages.iter().filter(|page| !page.is_empty()).count() > KEPT_PAGES {
            *self = Self::default();
        }
        Some(Version { slot, serial })
    }

    /// Returns whether this version is owed, in which case the caller must send it. The entry is only made stale,
    /// because removing it would need a search.
    pub(super) fn take_early(&mut self, Version { slot, serial }: Version) -> bool {
        let page = self.pages.get(slot as usize / PAGE_SLOTS);
        let is_owed = page.and_then(|page| page.get(slot as usize % PAGE_SLOTS)) == Some(&serial);
        if is_owed {
            *self.serial_mut(slot) = ALREADY_SENT;
        }
        is_owed
    }

    fn serial_mut(&mut self, slot: u32) -> &mut u64 {
        let page = slot as usize / PAGE_SLOTS;
        if page >= self.pages.len() {
            self.pages.resize_with(page + 1, Vec::new);
        }
        self.pages[page].resize(PAGE_SLOTS, ABSENT);
        &mut self.pages[page][slot as usize % PAGE_SLOTS]
    }
}
