//! The retained topics that a subscriber is owed, because its full queue has dropped their message.
//!
//! The list remembers the version of each topic's last dropped message. If that version is stale when its turn comes, a newer message
//! has reached the subscriber's queue, and nothing is owed. So only drops need to touch this list.

use std::collections::{HashMap, VecDeque};

use super::retained::Version;
use crate::collections::route_hash::RouteHashes;

/// An empty list keeps its memory for this many topics.
const KEPT_TOPICS: usize = 1_024;

#[derive(Default)]
pub(super) struct OwedTopics {
    /// The slots of the topics, the longest wait first. A further drop does not move a topic, so none starves.
    slots: VecDeque<u32>,
    serials: HashMap<u32, u64, RouteHashes>,
    /// How many topics have left the list.
    taken: u64,
}

impl OwedTopics {
    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(super) fn add(&mut self, Version { slot, serial }: Version) {
        if self.serials.insert(slot, serial).is_none() {
            self.slots.push_back(slot);
        }
    }

    pub(super) fn take(&mut self) -> Option<Version> {
        let slot = self.slots.pop_front()?;
        let serial = self.serials.remove(&slot)?;
        self.taken += 1;
        if self.slots.is_empty() {
            self.slots.shrink_to(KEPT_TOPICS);
            self.serials.shrink_to(KEPT_TOPICS);
        }
        Some(Version { slot, serial })
    }

    /// Returns the position behind the topics that are owed now.
    pub(super) fn end(&self) -> u64 {
        self.taken + self.slots.len() as u64
    }

    /// Returns whether all topics before a position have been taken.
    pub(super) fn has_reached(&self, position: u64) -> bool {
        self.taken >= position
    }
}
