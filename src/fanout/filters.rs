//! The filters of one subscriber: a set of prefixes, checked once for each received record. This module knows
//! bytes, but no socket and no publisher.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use crate::collections::bytes::starts_with;

/// Up to this many prefixes are compared one by one, which costs less than a search.
const FEW: usize = 4;

/// A sorted set of prefixes, each with the stamp of its addition.
#[derive(Debug)]
pub(crate) struct Filters(BTreeMap<Vec<u8>, u64>);

impl Filters {
    /// Makes a set of these prefixes, without duplicates. ZeroMQ counts how often a filter is set, and would need as many removals.
    pub(super) fn new(prefixes: Vec<Vec<u8>>) -> Self {
        Self(prefixes.into_iter().map(|prefix| (prefix, 0)).collect())
    }

    /// Adds a prefix. Returns whether it is new.
    pub(super) fn add(&mut self, prefix: &[u8], stamp: u64) -> bool {
        !self.0.contains_key(prefix) && self.0.insert(prefix.to_vec(), stamp).is_none()
    }

    /// Removes a prefix. Returns its stamp, if it was there.
    pub(super) fn remove(&mut self, prefix: &[u8]) -> Option<u64> {
        self.0.remove(prefix)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns every prefix once.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.0.keys().map(Vec::as_slice)
    }

    /// Returns the stamp and the length of the oldest prefix with which a topic begins.
    pub(super) fn oldest_match(&self, topic: &[u8]) -> Option<(u64, usize)> {
        if self.0.len() <= FEW {
            let matching = self.0.iter().filter(|(prefix, _)| starts_with(topic, prefix));
            return matching.map(|(prefix, added)| (*added, prefix.len())).min();
        }
        (0..=topic.len()).filter_map(|length| Some((*self.0.get(&topic[..length])?, length))).min()
    }

    /// Returns whether a topic begins with one of the prefixes.
    #[inline]
    pub(crate) fn fit(&self, mut topic: &[u8]) -> bool {
        if self.0.len() <= FEW {
            return self.iter().any(|prefix| starts_with(topic, prefix));
        }
        loop {
            // In sorted order, a prefix of the topic stands before the topic, and everything between the two
            // begins with that prefix. So if any entry is a prefix of the topic, the nearest entry before the
            // topic begins with that prefix, too. If the nearest entry itself is no prefix of the topic, the
            // next round searches with the beginning that the topic and this entry share.
            let Some((nearest, _)) = self.0.range::<[u8], _>((Unbounded, Included(topic))).next_back() else {
                return false;
            };
            if topic.starts_with(nearest) {
                return true;
            }
            let common = topic.iter().zip(nearest).take_while(|(one, other)| one == other).count();
            topic = &topic[..common];
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Makes texts of few letters, so that many of them begin alike.
    fn text() -> impl Strategy<Value = Vec<u8>> {
        vec(0..3_u8, 0..6)
    }

    proptest! {
        #[test]
        fn a_topic_matches_if_it_begins_with_any_filter(prefixes in vec(text(), 0..12), topic in text()) {
            let expected = prefixes.iter().any(|prefix| topic.starts_with(prefix));
            let filters = Filters::new(prefixes);
            prop_assert_eq!((filters.fit(&topic), filters.oldest_match(&topic).is_some()), (expected, expected));
        }

        #[test]
        fn filters_agree_with_a_plain_set_after_any_changes(
            steps in vec((any::<bool>(), text()), 0..40)
        ) {
            let mut left = std::collections::BTreeSet::new();
            let mut filters = Filters::new(Vec::new());
            for (added, prefix) in steps {
                if added {
                    prop_assert_eq!(filters.add(&prefix, 0), left.insert(prefix));
                } else {
                    prop_assert_eq!(filters.remove(&prefix).is_some(), left.remove(&prefix));
                }
            }
            prop_assert!(filters.iter().eq(left.iter().map(Vec::as_slice)));
        }
    }
}
