//! A priority queue with at most one time for each index of a slab. An entry can be changed or removed where it is. So
//! none goes stale, and no call has to clear out many at once.

const ABSENT: u32 = u32::MAX;

/// A binary heap that knows where each index is. Equal times come in the order of their indexes.
#[derive(Debug, Default)]
pub(crate) struct TimerHeap<T> {
    heap: Vec<(T, u32)>,
    /// The place of each index in `heap`.
    places: Vec<u32>,
}

impl<T: Copy + Ord> TimerHeap<T> {
    pub(crate) const fn new() -> Self {
        Self { heap: Vec::new(), places: Vec::new() }
    }

    /// Makes room for so many indexes in all.
    pub(crate) fn reserve(&mut self, count: usize) {
        self.heap.reserve(count.saturating_sub(self.heap.len()));
        self.places.reserve(count.saturating_sub(self.places.len()));
    }

    #[cfg(test)]
    pub(super) fn capacity(&self) -> (usize, usize) {
        (self.heap.capacity(), self.places.capacity())
    }

    pub(crate) fn clear(&mut self) {
        self.heap.clear();
        self.places.clear();
    }

    /// Returns the earliest time, and its index.
    #[inline]
    pub(crate) fn first(&self) -> Option<(T, u32)> {
        self.heap.first().copied()
    }

    /// Returns the earliest time but one.
    pub(crate) fn second(&self) -> Option<T> {
        self.heap.iter().skip(1).take(2).map(|(at, _)| *at).min()
    }

    pub(crate) fn get(&self, index: u32) -> Option<T> {
        self.heap.get(*self.places.get(index as usize)? as usize).map(|(at, _)| *at)
    }

    /// Removes the first entry if its time has come, and returns its index.
    pub(crate) fn pop_due(&mut self, now: T) -> Option<u32> {
        let (_, index) = self.first().filter(|(at, _)| *at <= now)?;
        self.remove(index);
        Some(index)
    }

    /// Sets the time of an index, in place of any earlier one.
    #[inline]
    pub(crate) fn set(&mut self, index: u32, at: T) {
        if index as usize >= self.places.len() {
            self.places.resize(index as usize + 1, ABSENT);
        }
        let place = match self.places[index as usize] {
            ABSENT => {
                let place = self.heap.len();
                self.heap.push((at, index));
                self.places[index as usize] = place as u32;
                // Most times are later than all before them.
                if place == 0 || self.heap[(place - 1) / 2] <= (at, index) {
                    return;
                }
                place
            }
            place => place as usize,
        };
        self.sift(place, (at, index));
    }

    #[inline]
    pub(crate) fn remove(&mut self, index: u32) {
        let Some(place) = self.places.get_mut(index as usize).filter(|place| **place != ABSENT) else {
            return;
        };
        let place = std::mem::replace(place, ABSENT) as usize;
        if let Some(last) = self.heap.pop().filter(|_| place < self.heap.len()) {
            self.sift(place, last);
        }
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.heap.len()
    }

    /// Puts `entry` where it belongs, beginning at the free `place`. Most entries belong at the bottom. So the free place first sinks all the
    /// way, which takes one comparison for each level instead of two.
    fn sift(&mut self, mut place: usize, entry: (T, u32)) {
        let (heap, places) = (&mut self.heap[..], &mut self.places[..]);
        let mut put = |heap: &mut [(T, u32)], place: usize, entry: (T, u32)| {
            heap[place] = entry;
            places[entry.1 as usize] = place as u32;
        };
        while let Some(left) = heap.get(2 * place + 1) {
            let child = 2 * place + 1 + usize::from(heap.get(2 * place + 2).is_some_and(|it| it < left));
            put(heap, place, heap[child]);
            place = child;
        }
        while place > 0 && entry < heap[(place - 1) / 2] {
            put(heap, place, heap[(place - 1) / 2]);
            place = (place - 1) / 2;
        }
        put(heap, place, entry);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::TimerHeap;

    proptest! {
        #[test]
        fn the_first_entry_is_that_of_a_plain_map(
            calls in prop::collection::vec((0..4_u8, 0..40_u32, 0..30_u8), 0..300),
        ) {
            let (mut heap, mut map) = (TimerHeap::new(), BTreeMap::new());
            let first = |map: &BTreeMap<u32, u8>| map.iter().map(|(index, at)| (*at, *index)).min();
            for (call, index, at) in calls {
                match call {
                    0 => {
                        heap.remove(index);
                        map.remove(&index);
                    }
                    1 => {
                        let due = first(&map).filter(|first| first.0 <= at).map(|first| first.1);
                        prop_assert_eq!(heap.pop_due(at), due);
                        due.map(|index| map.remove(&index));
                    }
                    _ => {
                        heap.set(index, at);
                        map.insert(index, at);
                    }
                }
                prop_assert_eq!((heap.first(), heap.len()), (first(&map), map.len()));
            }
        }
    }
}
