//! The window budget: the memory that all receive windows of an engine share (`window_budget_bytes`).
//!
//! A window is a promise to buffer, so many large windows could exhaust the host's memory. Each connection gets the
//! smallest window (64 KiB) for free, and must *reserve* anything beyond that here. The reservations and `free` always
//! add up to `total`.
//!
//! The budget is shared by a dynamic threshold, as in the packet buffer of a switch: a window may reserve only a
//! multiple of what is still available. Busy windows therefore converge on the same size without knowing of each other.
//! For example, 240 MiB of a budget of 256 MiB are open to growth. 31 busy windows settle at about 7.7 MiB each, which
//! is four times the 1.9 MiB that stay available. When a 32nd grows into those, the others must shrink.

use crate::task::{PendingSet, Task, Tracked};

/// One resize takes at most 1/16 of what is available. With a smaller divisor, the first connections would leave little
/// for later ones. With a larger one, a window would need more resizes to grow.
const GROWTH_DIVISOR: u64 = 16;
/// No window grows into the last 1/16 of the budget, which is kept for closing peers that exceed their credit. With a
/// smaller reserve, a busy engine would drop more of their last records. A larger one is missing from the windows.
const CLOSING_RESERVE_DIVISOR: u64 = 16;
/// A window reserves at most this multiple of what it leaves available. A larger value leaves a new connection less to
/// start with. A smaller one leaves more of the budget unused when few connections are busy.
const OWN_TO_AVAILABLE_MAX: u64 = 4;
/// When reading falls behind, windows shrink only until their reservations add up to this number of bytes. Less would
/// throttle an engine with just a few peers. More would leave more input ahead of the probes.
const KEPT_WHEN_BEHIND: u64 = 4 << 20;

/// The window budget of one engine, in bytes.
#[derive(Debug)]
pub(crate) struct Budget {
    total: u64,
    /// What no window has reserved. A change announces the task that reclaims credit, whose due time depends on
    /// [`Budget::is_low`].
    free: Tracked<u64>,
    /// Whether a strict turn budget has left input unread for too long. The caller sets this before each grant.
    pub(crate) is_reading_behind: bool,
}

impl Budget {
    pub(crate) fn new(bytes: u64, pending_set: &PendingSet) -> Self {
        Self { total: bytes, free: pending_set.track(&[Task::Credit], bytes), is_reading_behind: false }
    }

    pub(crate) fn free(&self) -> u64 {
        *self.free
    }

    /// Returns whether so little is free that idle senders should lose their credit after a much shorter time.
    pub(crate) fn is_low(&self) -> bool {
        *self.free < self.total / 4
    }

    /// Returns whether the windows let peers send more than the turns can read. Probes wait behind that input, so
    /// unless the windows shrink, the engine must soon overrun its turn budget to reach them.
    pub(super) fn is_overcommitted(&self) -> bool {
        self.is_reading_behind && self.total - *self.free > KEPT_WHEN_BEHIND
    }

    /// Returns the most that a window may reserve at its next resize. The result can be less than `own`, the window's
    /// present reservation.
    pub(super) fn reservation_max(&self, own: u64) -> u64 {
        let available = self.free.saturating_sub(self.total / CLOSING_RESERVE_DIVISOR);
        let growth_cap = own + available / GROWTH_DIVISOR;
        let fairness_cap = (own + available) * OWN_TO_AVAILABLE_MAX / (OWN_TO_AVAILABLE_MAX + 1);
        growth_cap.min(fairness_cap)
    }

    /// Changes the reservation of one window. The caller has checked that an increase fits.
    pub(super) fn change_reservation(&mut self, before: u64, after: u64) {
        *self.free = *self.free + before - after;
    }
}
