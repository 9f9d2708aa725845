//! A circular list threaded through the entries of a [`Slots`]. It keeps the order in which entries are
//! served.
//!
//! The head is the next entry. Advancing the head by one makes the served entry the tail, so the ring needs
//! no separate cursor. Any entry can be removed at any time. Every operation is O(1) and allocates nothing.

use crate::collections::slots::Slots;

/// The index of no entry.
pub(super) const NONE: u32 = u32::MAX;

/// An entry's place in a ring.
#[derive(Debug, Clone, Copy)]
pub(super) struct Link {
    prev: u32,
    next: u32,
}

impl Link {
    pub(super) const OUT: Self = Self { prev: NONE, next: NONE };

    #[inline]
    pub(super) fn is_in(self) -> bool {
        self.next != NONE
    }

    #[cfg(test)]
    pub(super) fn ends(self) -> (u32, u32) {
        (self.prev, self.next)
    }
}

/// An entry with a link for the rings of the kind `N`.
pub(super) trait Linked<const N: u8 = 0> {
    fn link(&mut self) -> &mut Link;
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
        debug_assert!(!link::<N, T>(entries, index).is_in());
        if self.head == NONE {
            self.head = index;
            *link::<N, T>(entries, index) = Link { prev: index, next: index };
            return;
        }
        let head = self.head;
        let tail = link::<N, T>(entries, head).prev;
        *link::<N, T>(entries, index) = Link { prev: tail, next: head };
        link::<N, T>(entries, tail).next = index;
        link::<N, T>(entries, head).prev = index;
    }

    /// Puts an entry into the ring or takes it out, if it is the only one. Returns whether it is where it belongs now.
    #[inline(always)]
    pub(super) fn settle_only(&mut self, link: &mut Link, index: u32, is_in: bool) -> bool {
        match (is_in, link.is_in()) {
            (true, false) if self.head == NONE => {
                (self.head, *link) = (index, Link { prev: index, next: index });
            }
            (false, true) if link.next == index => (self.head, *link) = (NONE, Link::OUT),
            (wanted, actual) => return wanted == actual,
        }
        true
    }

    #[inline(never)]
    pub(super) fn toggle<T: Linked<N>>(&mut self, entries: &mut Slots<T>, index: u32, is_in: bool) {
        if is_in { self.push(entries, index) } else { self.remove(entries, index) }
    }

    /// Removes an entry of this ring. If it was the head, its successor becomes the head.
    pub(super) fn remove<T: Linked<N>>(&mut self, entries: &mut Slots<T>, index: u32) {
        let Link { prev, next } = std::mem::replace(link::<N, T>(entries, index), Link::OUT);
        debug_assert!(next != NONE);
        if next == index {
            self.head = NONE;
            return;
        }
        link::<N, T>(entries, prev).next = next;
        link::<N, T>(entries, next).prev = prev;
        if self.head == index {
            self.head = next;
        }
    }

    /// Makes this entry the head. It must be in this ring.
    pub(super) fn start_with(&mut self, index: u32) {
        self.head = index;
    }

    /// Makes the entry with this link the tail and its successor the head.
    #[inline]
    pub(super) fn start_behind(&mut self, link: Link) {
        self.head = link.next;
    }

    /// Makes this entry the tail and its successor the head.
    pub(super) fn start_after<T: Linked<N>>(&mut self, entries: &mut Slots<T>, index: u32) {
        self.head = link::<N, T>(entries, index).next;
    }
}

fn link<const N: u8, T: Linked<N>>(entries: &mut Slots<T>, index: u32) -> &mut Link {
    entries[index].link()
}
