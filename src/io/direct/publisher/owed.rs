//! The retained topics that a subscriber is owed, because its full queue has dropped their message.
//!
//! The list remembers the version of each topic's last dropped message. If that version is stale when its turn comes, a newer message
//! has reached the subscriber's queue, and nothing is owed. So only drops need to touch this list.

use std::collections::VecDeque;

use super::retained::Version;

const PAGE_SLOTS: usize = 512;
/// An empty list keeps its memory if that is no more than this many pages.
const KEPT_PAGES: usize = 16;

#[derive(Default)]
pub(super) struct OwedTopics {
    /// The slots of the topics, the longest wait first. A further drop does not move a topic, so none starves.
    slots: VecDeque<u32>,
    /// The serial for each slot, or 0. Pages are allocated one by one, whereas growing a hash table would take a long step.
    pages: Vec<Vec<u64>>,
}

impl OwedTopics {
    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(super) fn add(&mut self, Version { slot, serial }: Version) {
        if std::mem::replace(self.serial_mut(slot), serial) == 0 {
            self.slots.push_back(slot);
        }
    }

    pub(super) fn take(&mut self) -> Option<Version> {
        let slot = self.slots.pop_front()?;
        let serial = std::mem::take(self.serial_mut(slot));
        if self.slots.is_empty() && self.pages.iter().filter(|page| !page.is_empty()).count() > KEPT_PAGES {
            *self = Self::default();
        }
        Some(Version { slot, serial })
    }

    /// Takes a message ahead of its turn, and leaves a stale version in the list. Returns whether it was owed.
    pub(super) fn take_early(&mut self, Version { slot, serial }: Version) -> bool {
        let page = self.pages.get(slot as usize / PAGE_SLOTS);
        let is_owed = page.and_then(|page| page.get(slot as usize % PAGE_SLOTS)) == Some(&serial);
        if is_owed {
            *self.serial_mut(slot) = u64::MAX;
        }
        is_owed
    }

    fn serial_mut(&mut self, slot: u32) -> &mut u64 {
        let page = slot as usize / PAGE_SLOTS;
        if page >= self.pages.len() {
            self.pages.resize_with(page + 1, Vec::new);
        }
        self.pages[page].resize(PAGE_SLOTS, 0);
        &mut self.pages[page][slot as usize % PAGE_SLOTS]
    }
}
