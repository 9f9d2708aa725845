//! Circular lists threaded through the slab of checks. A check is in at most one. Joining and leaving are O(1) and
//! allocate nothing. This module knows only the links of a check.

use slab::Slab;

use super::Check;

/// A check's neighbours in one ring.
#[derive(Debug, Clone, Copy)]
pub(super) struct Neighbours {
    previous: u32,
    next: u32,
}

impl Neighbours {
    /// The links of a check that is in no ring.
    pub(super) const LOOSE: Self = Self { previous: u32::MAX, next: u32::MAX };
}

/// A ring. Its tail is the check before the head.
#[derive(Debug)]
pub(super) struct CheckRing {
    head: Option<u32>,
}

impl CheckRing {
    pub(super) const EMPTY: Self = Self { head: None };

    pub(super) fn head(&self) -> Option<u32> {
        self.head
    }

    /// Returns the check after `index`, or `None` if that is the head.
    pub(super) fn after(&self, checks: &Slab<Check>, index: u32) -> Option<u32> {
        let next = checks[index as usize].links.next;
        (Some(next) != self.head).then_some(next)
    }

    /// Adds a check at the tail. It must not be in a ring.
    pub(super) fn join(&mut self, checks: &mut Slab<Check>, index: u32) {
        debug_assert_eq!(
            checks[index as usize].links.next,
            Neighbours::LOOSE.next,
            "a check that joins a ring must not be in another ring"
        );
        let Some(head) = self.head else {
            checks[index as usize].links = Neighbours { previous: index, next: index };
            self.head = Some(index);
            return;
        };
        let tail = checks[head as usize].links.previous;
        checks[index as usize].links = Neighbours { previous: tail, next: head };
        checks[tail as usize].links.next = index;
        checks[head as usize].links.previous = index;
    }
}

/// Removes a check from the one of these rings that contains it. Does nothing if the check is in no ring.
pub(super) fn leave<const N: usize>(rings: [&mut CheckRing; N], checks: &mut Slab<Check>, index: u32) {
    let Neighbours { previous, next } = checks[index as usize].links;
    if next == Neighbours::LOOSE.next {
        return;
    }
    checks[previous as usize].links.next = next;
    checks[next as usize].links.previous = previous;
    checks[index as usize].links = Neighbours::LOOSE;
    for ring in rings {
        if ring.head == Some(index) {
            ring.head = (next != index).then_some(next);
        }
    }
}
