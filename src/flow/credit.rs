//! The sender's side of credit: how much it may still send.

use crate::wire::HEAD_BYTES_MAX;
use crate::wire::credit::{CLOSING_ALLOWANCE, Grant, WINDOW_MIN};

/// The credit of one connection. All numbers are costs since the start of the connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Credit {
    sent: u64,
    limit: u64,
    consumed: u64,
    /// Whether the closing allowance is in use.
    pub(super) is_closing: bool,
}

impl Credit {
    pub(super) fn new(limit: u32) -> Self {
        Self { sent: 0, limit: limit.into(), consumed: 0, is_closing: false }
    }

    /// Applies a grant. Returns false if it takes something back, or confirms more than was sent.
    pub(super) fn apply(&mut self, grant: &Grant) -> bool {
        let is_valid = grant.limit >= self.limit && (self.consumed..=self.sent).contains(&grant.consumed);
        if is_valid {
            (self.limit, self.consumed) = (grant.limit, grant.consumed);
        }
        is_valid
    }

    #[inline]
    pub(super) fn available(&self) -> u64 {
        let allowance = if self.is_closing { CLOSING_ALLOWANCE } else { 0 };
        self.limit.saturating_add(allowance).saturating_sub(self.sent)
    }

    /// Returns the credit beyond the smallest window.
    pub(super) fn spare(&self) -> u64 {
        self.limit.saturating_sub(self.sent).saturating_sub(WINDOW_MIN.into())
    }

    /// Returns the most that the next frame may cost. A listener may bound frames by its window, so the closing
    /// allowance is not spent at once.
    #[inline]
    pub(super) fn frame_cost_max(&self) -> u64 {
        self.available().min(self.window().max(HEAD_BYTES_MAX as u64))
    }

    /// Returns whether the next frame may have this cost.
    #[inline]
    pub(super) fn covers_frame(&self, cost: u64) -> bool {
        cost <= HEAD_BYTES_MAX as u64 && self.sent + cost <= self.limit || cost <= self.frame_cost_max()
    }

    #[inline]
    pub(super) fn spend(&mut self, cost: u64) {
        debug_assert!(cost <= self.available());
        self.sent += cost;
    }

    /// Returns whether a frame that does not fit should wait whole. More than half of the window is in flight
    /// then, so the receiver owes a grant.
    pub(super) fn is_worth_waiting(&self, cost: u64) -> bool {
        cost <= self.window() / 2 && !self.is_closing
    }

    /// Returns the window of the last grant. A peer can name any limit, so the result has a bound.
    #[inline]
    pub(crate) fn window(&self) -> u64 {
        self.limit.saturating_sub(self.consumed).min(u32::MAX.into())
    }

    /// Returns the cost of what was sent and is not confirmed.
    pub(crate) fn in_flight(&self) -> u64 {
        self.sent - self.consumed
    }
}
