//! The memory that all receive windows of an engine may promise beyond their smallest size.

use crate::task::{PendingSet, Task, Tracked};

/// One step of growth takes at most this part of what is left, so that later connections can grow, too.
const GROWTH_DIVISOR: u64 = 16;
/// No window grows into this part of the budget. It stays for the last records of closing peers.
const CLOSING_RESERVE_DIVISOR: u64 = 16;
/// A window has at most this many times what it leaves to others. So busy windows shrink for a pending connection.
const OWN_TO_AVAILABLE_MAX: u64 = 4;
/// A lack of time for reading shrinks the windows only until they have this much together. So a few peers keep theirs.
const KEPT_WHEN_BEHIND: u64 = 4 << 20;

/// Whether the sender of a window gives unused credit back when it is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CreditKind {
    Returnable,
    /// Such windows together grow into at most half of the budget.
    Permanent,
}

#[derive(Debug)]
pub(crate) struct Budget {
    total: u64,
    /// Unused credit is due back sooner when this falls.
    free: Tracked<u64>,
    /// What the lasting windows have.
    permanent: u64,
    /// Whether a strict turn budget has left input unread for too long. The caller sets this before each grant.
    pub(crate) is_reading_behind: bool,
}

impl Budget {
    pub(crate) fn new(bytes: u64, pending_set: &PendingSet) -> Self {
        Self {
            total: bytes,
            free: pending_set.track(&[Task::Credit], bytes),
            permanent: 0,
            is_reading_behind: false,
        }
    }

    pub(crate) fn free(&self) -> u64 {
        *self.free
    }

    /// Returns whether so little is free that unused credit should come back at once.
    pub(crate) fn is_low(&self) -> bool {
        *self.free < self.total / 4
    }

    /// Returns whether the windows invite more than the turns can read. Probes lie behind that input, so the engine would soon have
    /// to overrun its turn budget for them.
    pub(super) fn is_overcommitted(&self) -> bool {
        self.is_reading_behind && self.total - *self.free > KEPT_WHEN_BEHIND
    }

    /// Returns the most that a window may have after its next step, if it has `own` now.
    pub(super) fn reservation_max(&self, own: u64, credit_kind: CreditKind) -> u64 {
        let mut available = self.free.saturating_sub(self.total / CLOSING_RESERVE_DIVISOR);
        if credit_kind == CreditKind::Permanent {
            available = available.min((self.total / 2).saturating_sub(self.permanent));
        }
        (own + available / GROWTH_DIVISOR)
            .min((own + available) * OWN_TO_AVAILABLE_MAX / (OWN_TO_AVAILABLE_MAX + 1))
    }

    /// Changes the part of one window.
    pub(super) fn change_reservation(&mut self, before: u64, after: u64, credit_kind: CreditKind) {
        *self.free = *self.free + before - after;
        if credit_kind == CreditKind::Permanent {
            self.permanent = self.permanent + after - before;
        }
    }
}
