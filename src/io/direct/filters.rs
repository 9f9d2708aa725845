//! Finds the subscribers whose filters match a topic. This module must not know a socket.
//!
//! Filters are prefixes, and lie in one hash table. A match costs one look-up for each distinct length of filter,
//! however many filters and subscribers there are. With the filters `EUR`, `USD` and `EUR/G`, the topic `EUR/USD` takes
//! two: `EUR` and `EUR/U`.

use std::collections::HashMap;

use smallvec::SmallVec;

use crate::collections::route_hash::RouteHashes;

pub(super) type Prefix = SmallVec<u8, 24>;

/// The filters of all subscribers of one publisher.
#[derive(Default)]
pub(super) struct Filters {
    /// The slots of the subscribers that have each prefix. No list is empty.
    subscribers: HashMap<Prefix, SmallVec<u32, 4>, RouteHashes>,
    /// The lengths of the prefixes, ascending, and how many prefixes have each.
    lengths: Vec<(usize, u32)>,
}

impl Filters {
    /// Adds a filter that the subscriber does not have yet.
    pub(super) fn add(&mut self, prefix: &[u8], subscriber: u32) {
        let subscribers = self.subscribers.entry(prefix.into()).or_default();
        subscribers.push(subscriber);
        if subscribers.len() == 1 {
            match self.lengths.binary_search_by_key(&prefix.len(), |(length, _)| *length) {
                Ok(at) => self.lengths[at].1 += 1,
                Err(at) => self.lengths.insert(at, (prefix.len(), 1)),
            }
        }
    }

    pub(super) fn remove(&mut self, prefix: &[u8], subscriber: u32) {
        let Some(subscribers) = self.subscribers.get_mut(prefix) else { return };
        if let Some(at) = subscribers.iter().position(|each| *each == subscriber) {
            subscribers.swap_remove(at);
        }
        if !subscribers.is_empty() {
            return;
        }
        self.subscribers.remove(prefix);
        if let Ok(at) = self.lengths.binary_search_by_key(&prefix.len(), |(length, _)| *length) {
            self.lengths[at].1 -= 1;
            if self.lengths[at].1 == 0 {
                self.lengths.remove(at);
            }
        }
    }

    /// Returns the prefixes of a topic that are as long as some filter.
    #[inline]
    pub(super) fn prefixes_of<'t>(&self, topic: &'t [u8]) -> impl Iterator<Item = &'t [u8]> {
        self.lengths.iter().map_while(|(length, _)| topic.get(..*length))
    }

    /// Returns the length of the longest filter that matches a topic.
    pub(super) fn longest(&self, topic: &[u8]) -> Option<usize> {
        self.prefixes_of(topic)
            .filter(|prefix| self.subscribers.contains_key(*prefix))
            .last()
            .map(<[u8]>::len)
    }

    /// Calls `found` with the subscriber of each filter that matches a topic. So one subscriber can be found
    /// repeatedly.
    #[inline]
    pub(super) fn find(&self, topic: &[u8], mut found: impl FnMut(u32)) {
        for prefix in self.prefixes_of(topic) {
            let Some(subscribers) = self.subscribers.get(prefix) else { continue };
            for &subscriber in subscribers {
                found(subscriber);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Each step adds a filter that is missing, or removes one that is there.
        #[test]
        fn the_index_finds_what_a_plain_list_finds(
            steps in prop::collection::vec((prop::collection::vec(0..2_u8, 0..4), 0..3_u32), 0..80),
            topic in prop::collection::vec(0..2_u8, 0..5),
        ) {
            let (mut filters, mut list) = (Filters::default(), BTreeSet::new());
            for (prefix, subscriber) in steps {
                if list.remove(&(subscriber, prefix.clone())) {
                    filters.remove(&prefix, subscriber);
                } else {
                    filters.add(&prefix, subscriber);
                    list.insert((subscriber, prefix));
                }
                let mut found = Vec::new();
                filters.find(&topic, |subscriber| found.push(subscriber));
                found.sort_unstable();
                let wanted: Vec<u32> = list.iter().filter(|each| topic.starts_with(&each.1)).map(|each| each.0).collect();
                prop_assert_eq!(found, wanted);
                let lengths = list.iter().filter(|each| topic.starts_with(&each.1)).map(|each| each.1.len());
                prop_assert_eq!(filters.longest(&topic), lengths.max());
                prop_assert_eq!(filters.lengths.is_empty(), list.is_empty());
            }
        }
    }
}
