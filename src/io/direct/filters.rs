//! Finds the subscribers whose filters match a topic. This module must not know a socket.
//!
//! Filters are prefixes, and are kept by their lengths. A match costs one look-up for each distinct length of filter,
//! however many filters and subscribers there are. With the filters `EUR`, `USD` and `EUR/G`, the topic `EUR/USD` takes
//! two: `EUR` and `EUR/U`. A length often has only one filter, such as the beacon's or the empty one, which then needs
//! no hash.

use std::collections::HashMap;

use smallvec::SmallVec;

use crate::collections::bytes::are_equal;
use crate::collections::route_hash::RouteHashes;

pub(super) type Prefix = SmallVec<u8, 24>;

/// The slots of the subscribers that have one prefix. It is never empty.
type Slots = SmallVec<u32, 4>;

/// The prefixes of one length.
enum Prefixes {
    One(Prefix, Slots),
    Many(HashMap<Prefix, Slots, RouteHashes>),
}

impl Prefixes {
    #[inline(always)]
    fn get(&self, prefix: &[u8]) -> Option<&Slots> {
        match self {
            Self::One(only, slots) => (prefix.is_empty() || are_equal(only, prefix)).then_some(slots),
            Self::Many(all) => all.get(prefix),
        }
    }

    /// Returns the slots of a prefix, to which the caller must add one.
    fn entry(&mut self, prefix: &[u8]) -> &mut Slots {
        if let Self::One(only, slots) = self
            && **only != *prefix
        {
            *self = Self::Many([(std::mem::take(only), std::mem::take(slots))].into_iter().collect());
        }
        match self {
            Self::One(_, slots) => slots,
            Self::Many(all) => all.entry(prefix.into()).or_default(),
        }
    }

    /// Removes a subscriber's filter. Returns whether any filter is left.
    fn remove(&mut self, prefix: &[u8], subscriber: u32) -> bool {
        let has_others = |slots: &mut Slots| {
            if let Some(at) = slots.iter().position(|each| *each == subscriber) {
                slots.swap_remove(at);
            }
            !slots.is_empty()
        };
        match self {
            Self::One(only, slots) => **only != *prefix || has_others(slots),
            Self::Many(all) => {
                if all.get_mut(prefix).is_some_and(|slots| !has_others(slots)) {
                    all.remove(prefix);
                }
                !all.is_empty()
            }
        }
    }
}

/// The filters of all subscribers of one publisher.
#[derive(Default)]
pub(super) struct Filters {
    /// The lengths that have any filter, ascending.
    lengths: Vec<(usize, Prefixes)>,
}

impl Filters {
    /// Adds a filter that the subscriber does not have yet.
    pub(super) fn add(&mut self, prefix: &[u8], subscriber: u32) {
        let at = self.position(prefix).unwrap_or_else(|at| {
            self.lengths.insert(at, (prefix.len(), Prefixes::One(prefix.into(), Slots::new())));
            at
        });
        self.lengths[at].1.entry(prefix).push(subscriber);
    }

    pub(super) fn remove(&mut self, prefix: &[u8], subscriber: u32) {
        if let Ok(at) = self.position(prefix)
            && !self.lengths[at].1.remove(prefix, subscriber)
        {
            self.lengths.remove(at);
        }
    }

    fn position(&self, prefix: &[u8]) -> Result<usize, usize> {
        self.lengths.binary_search_by_key(&prefix.len(), |(length, _)| *length)
    }

    /// Returns the prefixes of a topic that are as long as some filter.
    #[inline]
    pub(super) fn prefixes_of<'t>(&self, topic: &'t [u8]) -> impl Iterator<Item = &'t [u8]> {
        self.lengths.iter().map_while(|(length, _)| topic.get(..*length))
    }

    /// Returns the length of the longest filter that matches a topic.
    pub(super) fn longest(&self, topic: &[u8]) -> Option<usize> {
        let matches = |(length, prefixes): &&(usize, Prefixes)| {
            topic.get(..*length).and_then(|it| prefixes.get(it)).is_some()
        };
        self.lengths.iter().rfind(matches).map(|(length, _)| *length)
    }

    /// Calls `found` with the subscriber of each filter that matches a topic. So one subscriber can be found
    /// repeatedly.
    #[inline(always)]
    pub(super) fn find(&self, topic: &[u8], mut found: impl FnMut(u32)) {
        for (length, prefixes) in &self.lengths {
            let Some(prefix) = topic.get(..*length) else { return };
            let Some(slots) = prefixes.get(prefix) else { continue };
            for &slot in slots {
                found(slot);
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
