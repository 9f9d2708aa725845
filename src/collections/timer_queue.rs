//! A priority queue for times that mostly come in order, such as the deadlines of requests with the same time-out.
//!
//! A time that is not before the last one of a linked list joins that list, where adding and removing take constant time.
//! An earlier time first moves that last one out. What still does not fit goes to a [`TimerHeap`].

use super::timer_heap::TimerHeap;

const NONE: u32 = u32::MAX;

/// At most one time for each index of a slab. Equal times come in the order of their indexes.
#[derive(Debug)]
pub(crate) struct TimerQueue<T> {
    /// The entry of each index that is in the list.
    listed: Vec<Option<Listed<T>>>,
    first: u32,
    last: u32,
    others: TimerHeap<T>,
}

#[derive(Debug, Clone, Copy)]
struct Listed<T> {
    at: T,
    earlier: u32,
    later: u32,
}

impl<T: Copy + Ord> TimerQueue<T> {
    pub(crate) const fn new() -> Self {
        Self { listed: Vec::new(), first: NONE, last: NONE, others: TimerHeap::new() }
    }

    pub(crate) fn reserve(&mut self, count: usize) {
        self.listed.reserve(count);
        self.others.reserve(count);
    }

    /// Returns the earliest time, and its index.
    #[inline]
    pub(crate) fn first(&self) -> Option<(T, u32)> {
        let listed = self.listed.get(self.first as usize).and_then(|it| Some((it.as_ref()?.at, self.first)));
        match (listed, self.others.first()) {
            (Some(listed), Some(other)) => Some(listed.min(other)),
            (listed, other) => listed.or(other),
        }
    }

    /// Adds the time of an index that has none.
    #[inline(always)]
    pub(crate) fn add(&mut self, index: u32, at: T) {
        if index as usize >= self.listed.len() {
            self.grow(index as usize + 1);
        }
        // A single late time, such as that of a long poll, would keep all others out of the list.
        let last = self.last;
        if let Some(late) = self.entry(last).map(|it| it.at).filter(|late| at < *late) {
            self.change(last, late);
        }
        let earlier = self.last;
        match self.entry(earlier) {
            Some(last) if (at, index) < (last.at, earlier) => return self.others.set(index, at),
            Some(last) => last.later = index,
            None => self.first = index,
        }
        self.listed[index as usize] = Some(Listed { at, earlier, later: NONE });
        self.last = index;
    }

    /// Makes room for so many indexes in both parts, so that a change in the order of the times allocates nothing.
    #[cold]
    fn grow(&mut self, indexes: usize) {
        self.listed.resize(indexes, None);
        self.others.reserve(indexes);
    }

    /// Changes the time of an index. It leaves the list, where a late time would keep all others out.
    pub(crate) fn change(&mut self, index: u32, at: T) {
        self.remove(index);
        self.others.set(index, at);
    }

    #[inline]
    pub(crate) fn remove(&mut self, index: u32) {
        let Some(Listed { earlier, later, .. }) = self.listed.get_mut(index as usize).and_then(Option::take)
        else {
            return self.others.remove(index);
        };
        match self.entry(earlier) {
            Some(entry) => entry.later = later,
            None => self.first = later,
        }
        match self.entry(later) {
            Some(entry) => entry.earlier = earlier,
            None => self.last = earlier,
        }
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.listed.iter().flatten().count() + self.others.len()
    }

    #[inline]
    fn entry(&mut self, index: u32) -> Option<&mut Listed<T>> {
        self.listed.get_mut(index as usize)?.as_mut()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::TimerQueue;

    #[test]
    fn times_in_order_need_no_heap() {
        let mut queue = TimerQueue::new();
        (0..100).for_each(|index| queue.add(99 - index, index));
        assert_eq!((queue.first(), queue.len(), queue.others.len()), (Some((0, 99)), 100, 0));
    }

    #[test]
    fn one_late_time_does_not_send_the_others_to_the_heap() {
        let mut queue = TimerQueue::new();
        queue.add(0, 1_000);
        (1..100).for_each(|index| queue.add(index, index));
        assert_eq!((queue.first(), queue.len(), queue.others.len()), (Some((1, 1)), 100, 1));
    }

    #[test]
    fn nothing_grows_within_a_reservation() {
        let mut queue = TimerQueue::new();
        queue.reserve(100);
        let reserved = (queue.listed.capacity(), queue.others.capacity());
        (0..100).for_each(|index| queue.add(index, 100 - index));
        assert_eq!((queue.listed.capacity(), queue.others.capacity()), reserved);
    }

    proptest! {
        #[test]
        fn the_first_entry_is_that_of_a_plain_map(
            calls in prop::collection::vec((0..6_u8, 0..40_u32, 0..30_usize), 0..300),
            pace in 0..20_usize,
        ) {
            let (mut queue, mut map) = (TimerQueue::new(), BTreeMap::new());
            let first = |map: &BTreeMap<u32, usize>| map.iter().map(|(index, at)| (*at, *index)).min();
            for (number, (call, index, jitter)) in calls.into_iter().enumerate() {
                let at = number * pace + jitter;
                if call < 2 {
                    let index = first(&map).filter(|_| call == 0).map_or(index, |first| first.1);
                    queue.remove(index);
                    map.remove(&index);
                } else if map.insert(index, at).is_some() {
                    queue.change(index, at);
                } else {
                    queue.add(index, at);
                }
                prop_assert_eq!((queue.first(), queue.len()), (first(&map), map.len()));
            }
        }
    }
}
