//! The sender's side of credit-based flow control. `window.rs` is the receiver's side.
//!
//! Each frame has a *cost*: its bytes, plus fixed charges for the frame and for each record (`wire/credit.rs`). The
//! receiver's *grants* set a limit on the total cost since the connection began, like `MAX_DATA` in QUIC. For example,
//! with `consumed` at 100 KiB, `sent` at 140 KiB and `limit` at 164 KiB, the window is 64 KiB. Of that, 40 KiB are in
//! flight and 24 KiB are available.
//!
//! No total ever falls, and `consumed <= sent <= limit`. The one exception is a sender that has announced a graceful
//! close: it may exceed the limit by [`CLOSING_ALLOWANCE`], to empty its queue without waiting for grants.

use crate::wire::HEAD_BYTES_MAX;
use crate::wire::credit::{CLOSING_ALLOWANCE, Grant, WINDOW_MIN};

/// The credit of one connection. All numbers are costs since the start of the connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Credit {
    /// What was sent, plus the credit that was given back unused.
    sent: u64,
    /// How far `sent` may rise.
    limit: u64,
    /// What the receiver had handled or discarded at its last grant.
    consumed: u64,
    /// Whether this end closes gracefully, and may therefore exceed `limit`.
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
            self.limit = grant.limit;
            self.consumed = grant.consumed;
        }
        is_valid
    }

    /// Returns the cost that may still be sent, in any number of frames.
    #[inline]
    pub(super) fn available(&self) -> u64 {
        let allowance = if self.is_closing { CLOSING_ALLOWANCE } else { 0 };
        self.limit.saturating_add(allowance).saturating_sub(self.sent)
    }

    /// Returns the credit that an idle sender gives back on request. It keeps the smallest window, so that its next
    /// records need not wait for a grant.
    pub(super) fn spare(&self) -> u64 {
        self.limit.saturating_sub(self.sent).saturating_sub(WINDOW_MIN.into())
    }

    /// Returns the most that the next frame may cost. No frame may exceed the window or 1 MiB, whichever is larger,
    /// because a listener may enforce that size (WIRE.md). So the closing allowance cannot be spent on one frame.
    #[inline]
    pub(super) fn frame_cost_max(&self) -> u64 {
        self.available().min(self.window().max(HEAD_BYTES_MAX as u64))
    }

    /// Returns whether the next frame may have this cost.
    #[inline]
    pub(super) fn covers_frame(&self, cost: u64) -> bool {
        // This is only a fast path: it implies the general test, and takes fewer instructions.
        let is_clearly_covered = cost <= HEAD_BYTES_MAX as u64 && self.sent + cost <= self.limit;
        is_clearly_covered || cost <= self.frame_cost_max()
    }

    #[inline]
    pub(super) fn spend(&mut self, cost: u64) {
        debug_assert!(cost <= self.available());
        self.sent += cost;
    }

    /// Returns whether a frame that exceeds the available credit can wait for a grant, instead of being split.
    ///
    /// If the frame costs at most half of the window, more than half is in flight, so the receiver owes a grant. For a
    /// larger frame it may owe none, and waiting could deadlock. A closing sender has no time to wait.
    pub(super) fn is_worth_waiting(&self, cost: u64) -> bool {
        cost <= self.window() / 2 && !self.is_closing
    }

    /// Returns the window of the last grant. It is capped, because a peer can name any limit.
    #[inline]
    pub(crate) fn window(&self) -> u64 {
        self.limit.saturating_sub(self.consumed).min(u32::MAX.into())
    }

    /// Returns the cost of what was sent, and is not yet reported as consumed.
    pub(crate) fn in_flight(&self) -> u64 {
        self.sent - self.consumed
    }
}
