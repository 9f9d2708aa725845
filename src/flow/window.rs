//! The receiver's side of credit: how much it has promised to hold.
//!
//! A probe waits behind at most one window of data. So a window follows the rate at which it is consumed, and
//! holds about a second of traffic at most, whether the link or the handler sets that rate.

use std::time::Duration;

use super::buffers::{BULK_WINDOW, raise_trim_threshold};
use crate::clock::{ClockTime, Moment, WATCH_STEP};
use crate::wire::credit::{CLOSING_ALLOWANCE, FRAME_CHARGE, WINDOW_MIN};

const SIZE_MIN: u64 = WINDOW_MIN as u64;
/// A window doubles if all of it was consumed within this time. The gap before the turn does not count.
const GROW_WITHIN: Duration = Duration::from_millis(500);
/// A window halves if consuming it took longer than this.
const SHRINK_AFTER: Duration = Duration::from_millis(1_500);
/// One step of growth takes at most this part of the free budget, so that later connections can grow, too.
const BUDGET_PARTS: u64 = 16;

/// The memory that all windows of an engine may promise beyond their smallest size.
#[derive(Debug)]
pub(crate) struct Budget {
    window_max: u64,
    free: u64,
}

impl Budget {
    pub(crate) fn new(window_max: u32, bytes: u64) -> Self {
        Self { window_max: window_max.into(), free: bytes }
    }

    #[cfg(test)]
    pub(super) fn free(&self) -> u64 {
        self.free
    }
}

/// Why a frame is not held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Overrun {
    /// The peer has exceeded its credit.
    Limit,
    /// A closing peer uses its allowance, and the budget is spent. This frame and all later ones are dropped,
    /// so they stay unconfirmed.
    Budget,
}

/// The window of one lane. `limit`, `received`, `consumed` and `due` are costs since the start of the
/// connection.
#[derive(Debug)]
pub(crate) struct Window {
    size: u64,
    limit: u64,
    received: u64,
    consumed: u64,
    /// The next grant is due when this much is consumed.
    due: u64,
    /// The part of the [`Budget`] that this window has.
    reserved: u64,
    /// When the running measurement began, and how much was consumed then.
    epoch: (ClockTime, u64),
    /// Whether the peer has said that it closes.
    pub(crate) is_closing: bool,
    is_cut_off: bool,
    /// The frames that were received. Their own charges return out of order.
    frames: u64,
}

impl Window {
    /// Makes the window that an admission with this first limit opens.
    pub(crate) fn new(limit: u32, now: ClockTime) -> Self {
        Self {
            size: SIZE_MIN,
            limit: limit.into(),
            received: 0,
            consumed: 0,
            due: Self::step(SIZE_MIN),
            reserved: 0,
            epoch: (now, 0),
            is_closing: false,
            is_cut_off: false,
            frames: 0,
        }
    }

    /// Counts a frame that was read.
    #[inline]
    pub(crate) fn receive(&mut self, cost: u64, budget: &mut Budget) -> Result<(), Overrun> {
        let received = self.received + cost;
        if received > self.limit || self.is_cut_off {
            if !self.is_closing || received > self.limit + CLOSING_ALLOWANCE {
                return Err(Overrun::Limit);
            }
            let held = received - self.consumed;
            self.is_cut_off |= held > SIZE_MIN + self.reserved + budget.free;
            if self.is_cut_off {
                return Err(Overrun::Budget);
            }
            self.reserve(held.max(self.size), budget);
        }
        (self.received, self.frames) = (received, self.frames + 1);
        Ok(())
    }

    /// Counts what was handled or discarded. Returns whether a grant has become due.
    #[inline]
    pub(crate) fn consume(&mut self, cost: u64) -> bool {
        // Records that a peer sends ahead of its admission are never charged.
        self.consumed = self.received.min(self.consumed + cost);
        let is_due = self.consumed >= self.due || self.is_closing && self.consumed == self.received;
        if is_due {
            self.due = u64::MAX;
        }
        is_due
    }

    /// Returns the limit and the consumed cost for a grant. A pause keeps the limit where it is.
    pub(crate) fn grant(&mut self, moment: &Moment, is_paused: bool, budget: &mut Budget) -> (u64, u64) {
        if !is_paused {
            self.resize(moment, budget);
            self.limit = self.limit.max(self.consumed + self.size);
        }
        self.reserve(self.size.max(self.limit.max(self.received) - self.consumed), budget);
        self.due = self.consumed + Self::step(self.size);
        (self.limit, self.consumed)
    }

    /// Returns how much is consumed between two grants. Credit that waits here is missing on a long link, so a
    /// large window returns it in smaller shares.
    fn step(size: u64) -> u64 {
        (size / 4).min(size / 16 + SIZE_MIN)
    }

    fn resize(&mut self, moment: &Moment, budget: &Budget) {
        let (began, consumed) = self.epoch;
        let took = moment.now.since(began).saturating_sub(moment.gap.min(WATCH_STEP));
        if took > SHRINK_AFTER {
            self.size = SIZE_MIN.max(self.size / 2);
        } else if self.consumed - consumed < self.size * 3 / 4 {
            return;
        } else if took <= GROW_WITHIN * 3 / 4 {
            self.size = budget.window_max.min(self.size + self.size.min(budget.free / BUDGET_PARTS));
        }
        self.epoch = (moment.now, self.consumed);
        if self.size >= BULK_WINDOW {
            raise_trim_threshold();
        }
    }

    /// Returns the window's part of the budget, at the end of the connection.
    pub(crate) fn release(&mut self, budget: &mut Budget) {
        self.reserve(SIZE_MIN, budget);
    }

    fn reserve(&mut self, bytes: u64, budget: &mut Budget) {
        let wanted = bytes - SIZE_MIN;
        budget.free = budget.free + self.reserved - wanted;
        self.reserved = wanted;
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Returns the cost of what was read and is not handled yet.
    pub(crate) fn held(&self) -> u64 {
        self.received - self.consumed
    }

    /// Returns whether anything was consumed since the last grant.
    pub(crate) fn has_news(&self) -> bool {
        self.due != self.consumed + Self::step(self.size)
    }

    pub(crate) fn consumed(&self) -> u64 {
        self.consumed
    }

    /// Returns the cost of the records that were consumed, which is a place in their stream.
    pub(crate) fn place(&self) -> u64 {
        self.consumed.saturating_sub(self.frames * FRAME_CHARGE)
    }
}
