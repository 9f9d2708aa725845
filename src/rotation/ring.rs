//! An intrusive, circular, doubly linked list over the entries of a [`Slots`]. It keeps a round-robin order.
//!
//! The head is the next entry. Advancing the head by one makes the served entry the tail, so the ring needs
//! no separate cursor. Any entry can be removed at any time. Every operation is O(1) and allocates nothing.

use crate::collections::slots::Slots;

/// The index of no entry.
pub(super) const NONE: u32 = u32::MAX;

/// An entry's links in a ring, as indexes. An entry that is alone links to itself.
#[derive(Debug, Clone, Copy)]
pub(super) struct Neighbours {
    prev: u32,
    next: u32,
}

impl Neighbours {
    /// The links of an entry that is in no ring.
    pub(super) const OUT: Self = Self { prev: NONE, next: NONE };

    pub(super) fn is_in(self) -> bool {
        self.next != NONE
    }

    #[cfg(test)]
    pub(super) fn ends(self) -> (u32, u32) {
        (self.prev, self.next)
    }
}

/// An entry that can be in a [`Ring<N>`]. `N` selects one of its sets of links, so it can be in several rings at once.
pub(super) trait Linked<const N: u8 = 0> {
    fn neighbours(&mut self) -> &mut Neighbours;
}

#[derive(Debug)]
pub(super) struct Ring<const N: u8 = 0> {
    head: u32,
}

impl<const N: u8> Ring<N> {
    pub(super) const EMPTY: Self = Self { head: NONE };

    /// Returns the next entry.
    #[inline]
    pub(super) fn head(&self) -> Option<u32> {
        (self.head != NONE).then_some(self.head)
    }

    /// Adds an entry at the tail. It must not be in a ring.
    pub(super) fn push<T: Linked<N>>(&mut self, entries: &mut Slots<T>, index: u32) {
        debug_assert!(!neighbours::<N, T>(entries, index).is_in());
        if self.head == NONE {
            self.head = index;
            *neighbours::<N, T>(entries, index) = Neighbours { prev: index, next: index };
            return;
        }
        let head = self.head;
        let tail = neighbours::<N, T>(entries, head).prev;
        *neighbours::<N, T>(entries, index) = Neighbours { prev: tail, next: head };
        neighbours::<N, T>(entries, tail).next = index;
        neighbours::<N, T>(entries, head).prev = index;
    }

    /// The fast path of [`set_membership`](Self::set_membership), for the cases that touch no other entry: nothing
    /// changes, the entry joins an empty ring, or it leaves as the only member. Otherwise returns false and changes
    /// nothing.
    #[inline]
    pub(super) fn try_set_membership(
        &mut self,
        neighbours: &mut Neighbours,
        index: u32,
        is_in: bool,
    ) -> bool {
        match (is_in, neighbours.is_in()) {
            (true, false) if self.head == NONE => {
                self.head = index;
                *neighbours = Neighbours { prev: index, next: index };
            }
            (false, true) if neighbours.next == index => {
                self.head = NONE;
                *neighbours = Neighbours::OUT;
            }
            (wanted, actual) => return wanted == actual,
        }
        true
    }

    /// Adds the entry if `is_in`, and otherwise removes it. The entry must be in the opposite state.
    #[inline(never)]
    pub(super) fn set_membership<T: Linked<N>>(&mut self, entries: &mut Slots<T>, index: u32, is_in: bool) {
        if is_in { self.push(entries, index) } else { self.remove(entries, index) }
    }

    /// Removes an entry of this ring. If it was the head, its successor becomes the head.
    pub(super) fn remove<T: Linked<N>>(&mut self, entries: &mut Slots<T>, index: u32) {
        let Neighbours { prev, next } =
            std::mem::replace(neighbours::<N, T>(entries, index), Neighbours::OUT);
        debug_assert!(next != NONE);
        if next == index {
            self.head = NONE;
            return;
        }
        neighbours::<N, T>(entries, prev).next = next;
        neighbours::<N, T>(entries, next).prev = prev;
        if self.head == index {
            self.head = next;
        }
    }

    /// Makes this entry the head. It must be in this ring.
    pub(super) fn start_with(&mut self, index: u32) {
        self.head = index;
    }

    /// Makes the entry with these neighbours the tail and its successor the head.
    pub(super) fn start_behind(&mut self, neighbours: Neighbours) {
        self.head = neighbours.next;
    }

    /// Makes this entry the tail and its successor the head.
    pub(super) fn start_after<T: Linked<N>>(&mut self, entries: &mut Slots<T>, index: u32) {
        self.head = neighbours::<N, T>(entries, index).next;
    }
}

fn neighbours<const N: u8, T: Linked<N>>(entries: &mut Slots<T>, index: u32) -> &mut Neighbours {
    entries[index].neighbours()
}
