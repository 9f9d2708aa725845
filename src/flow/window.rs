//! The receiver's side of credit: how much it has promised to hold.
//!
//! A probe waits behind at most one window of data. So a window follows the rate at which it is consumed, and
//! holds about a second of traffic besides what its round trip needs, whether the link or the handler sets that rate.

use std::time::Duration;

use super::budget::{Budget, CreditKind};
use super::ceiling::{CeilingWatch, Totals};
use crate::clock::{ClockTime, Moment, WATCH_STEP};
use crate::wire::credit::{CLOSING_ALLOWANCE, FRAME_CHARGE, WINDOW_MIN};

const SIZE_MIN: u64 = WINDOW_MIN as u64;
/// A window doubles if all of it was consumed within this time. The wait for the sender to get its credit does not count.
const GROW_WITHIN: Duration = Duration::from_millis(500);
/// A window halves if consuming it took longer than this.
const SHRINK_AFTER: Duration = Duration::from_millis(1_500);
/// A longer round trip counts as this one, so that a probe still passes the window in time.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);

/// Why a frame is not held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Overrun {
    /// The peer has exceeded its credit.
    Limit,
    /// A closing peer uses its allowance, and the budget is spent. This frame and all later ones are dropped,
    /// so they stay unconfirmed.
    Budget,
}

/// The window of one connection. `limit`, `received`, `consumed` and `due` are costs since the start of the
/// connection.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(crate) struct Window {
    size: u64,
    pub(crate) ceiling: u32,
    pub(crate) credit_kind: CreditKind,
    /// The shortest round trip to the peer: the delay of the link without a queue.
    round_trip: Option<Duration>,
    limit: u64,
    received: u64,
    consumed: u64,
    /// The next grant is due when this much is consumed.
    grant_due_at: u64,
    /// The part of the [`Budget`] that this window has.
    reserved: u64,
    /// When the running measurement began, and how much was consumed then.
    epoch: (ClockTime, u64),
    /// When the sender last needed more than the smallest window, and how much was received then.
    used: (ClockTime, u64),
    /// Whether the peer was asked for its unused credit, and has not answered.
    is_reclaiming: bool,
    /// Whether the peer has said that it closes.
    pub(crate) is_closing: bool,
    is_cut_off: bool,
    /// The costs that return out of order: the charges of frames, and released credit.
    overhead: u64,
    at_ceiling: Option<CeilingWatch>,
    /// Whether the ceiling has limited the connection for seconds.
    pub(crate) is_limited: bool,
}

impl Window {
    /// Makes a window without credit.
    pub(crate) fn new() -> Self {
        Self {
            size: SIZE_MIN,
            ceiling: WINDOW_MIN,
            credit_kind: CreditKind::Permanent,
            round_trip: None,
            limit: 0,
            received: 0,
            consumed: 0,
            grant_due_at: Self::grant_interval(SIZE_MIN),
            reserved: 0,
            epoch: (ClockTime::START, 0),
            used: (ClockTime::START, 0),
            is_reclaiming: false,
            is_closing: false,
            is_cut_off: false,
            overhead: 0,
            at_ceiling: None,
            is_limited: false,
        }
    }

    /// Sets the first limit, which the admission announces.
    pub(crate) fn open(&mut self, limit: u32, now: ClockTime) {
        (self.limit, self.epoch, self.used) = (limit.into(), (now, 0), (now, 0));
    }

    /// Returns when the window was opened, or its size was last reviewed.
    pub(crate) fn sized_at(&self) -> ClockTime {
        self.epoch.0
    }

    /// Only the shortest round trip counts. A slower probe may have waited in the queue of a shared link, which looks like a longer
    /// path. A window that grew for it would lengthen that queue, until healthy peers miss their deadline.
    pub(crate) fn note_round_trip(&mut self, trip: Duration) {
        self.round_trip = Some(trip.min(self.round_trip.unwrap_or(ROUND_TRIP_MAX)));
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
            self.is_cut_off |= held > SIZE_MIN + self.reserved + budget.free();
            if self.is_cut_off {
                return Err(Overrun::Budget);
            }
            self.reserve(held.max(self.size), budget);
        }
        (self.received, self.overhead) = (received, self.overhead + FRAME_CHARGE);
        Ok(())
    }

    /// Counts what was handled or discarded. Returns whether a grant has become due.
    #[inline]
    pub(crate) fn consume(&mut self, cost: u64) -> bool {
        // Records that a peer sends ahead of its admission are never charged.
        self.consumed = self.received.min(self.consumed + cost);
        let is_due = self.consumed >= self.grant_due_at || self.is_closing && self.consumed == self.received;
        if is_due {
            self.grant_due_at = u64::MAX;
        }
        is_due
    }

    /// Returns the limit and the consumed cost for a grant. A pause keeps the limit where it is.
    pub(crate) fn grant(&mut self, moment: &Moment, is_paused: bool, budget: &mut Budget) -> (u64, u64) {
        if !is_paused {
            self.resize(moment, budget);
            self.limit = self.limit.max(self.consumed + self.size);
        }
        self.reserve_promised(budget);
        self.grant_due_at = self.consumed + Self::grant_interval(self.size);
        (self.limit, self.consumed)
    }

    /// Returns how much is consumed between two grants. Credit that waits here is missing on a long link, so a
    /// large window returns it in smaller shares.
    fn grant_interval(size: u64) -> u64 {
        (size / 4).min(size / 16 + SIZE_MIN)
    }

    fn resize(&mut self, moment: &Moment, budget: &Budget) {
        let (began, consumed) = self.epoch;
        // A round trip includes a gap between turns, so only the longer of the two is taken off.
        let idle = moment.gap().min(WATCH_STEP).max(self.round_trip.unwrap_or_default());
        let took = moment.now.since(began).saturating_sub(idle);
        let wanted = if took > SHRINK_AFTER {
            SIZE_MIN.max(self.size / 2)
        } else if self.consumed - consumed < self.size * 3 / 4 {
            return;
        } else if budget.is_overcommitted() {
            SIZE_MIN.max(self.size / 2)
        } else if took <= GROW_WITHIN * 3 / 4 {
            (2 * self.size).min(self.ceiling.into())
        } else {
            self.size
        };
        self.size = wanted.min(SIZE_MIN + budget.reservation_max(self.reserved, self.credit_kind));
        self.epoch = (moment.now, self.consumed);
    }

    /// Notes that a grant has left. Returns true once, when the ceiling has limited the connection for seconds.
    pub(crate) fn watch_ceiling(&mut self, now: ClockTime, (host_frames, records): (u64, u64)) -> bool {
        if self.is_limited || self.size < self.ceiling.into() {
            self.at_ceiling = None;
            return false;
        }
        let totals =
            Totals { cost: self.consumed, frames: self.overhead / FRAME_CHARGE, records, host_frames };
        let watch = self.at_ceiling.get_or_insert_with(|| CeilingWatch::new(now, totals));
        self.is_limited = watch.note(now, totals, self.size, self.round_trip.unwrap_or_default());
        self.is_limited
    }

    /// Returns whether the window would shrink if an idle sender were asked for its credit.
    pub(crate) fn is_reclaimable(&self) -> bool {
        self.credit_kind == CreditKind::Returnable
            && (self.has_spare_credit() || self.reserved > 0 && self.held() == 0)
            && !(self.is_reclaiming || self.is_closing)
    }

    fn has_spare_credit(&self) -> bool {
        self.limit > self.received + SIZE_MIN
    }

    /// Returns whether to ask for the unused credit now: the smallest window has been ample for `idle_time`.
    pub(crate) fn begin_reclaim_if_idle(&mut self, now: ClockTime, idle_time: Duration) -> bool {
        if self.received - self.used.1 >= SIZE_MIN / 2 {
            self.used = (now, self.received);
        }
        self.is_reclaiming = now.since(self.used.0) >= idle_time;
        self.is_reclaiming
    }

    /// Takes back credit that the sender has released. Returns false if it was not asked, or does not have it.
    pub(crate) fn take_back(&mut self, cost: u64, now: ClockTime, budget: &mut Budget) -> bool {
        if !std::mem::take(&mut self.is_reclaiming) || cost > self.limit.saturating_sub(self.received) {
            return false;
        }
        self.received += cost;
        self.consumed += cost;
        self.overhead += cost;
        self.used = (now, self.received);
        if cost > 0 || !self.has_spare_credit() {
            (self.size, self.epoch) = (SIZE_MIN, (now, self.consumed));
            self.reserve_promised(budget);
        }
        true
    }

    /// Returns the window's part of the budget, at the end of the connection.
    pub(crate) fn release(&mut self, budget: &mut Budget) {
        self.size = SIZE_MIN;
        self.reserve(SIZE_MIN, budget);
    }

    fn reserve_promised(&mut self, budget: &mut Budget) {
        self.reserve(self.size.max(self.promised()), budget);
    }

    /// Returns the cost of what is held, and of what the sender may still send.
    pub(crate) fn promised(&self) -> u64 {
        self.limit.max(self.received) - self.consumed
    }

    fn reserve(&mut self, bytes: u64, budget: &mut Budget) {
        let before = std::mem::replace(&mut self.reserved, bytes - SIZE_MIN);
        budget.change_reservation(before, self.reserved, self.credit_kind);
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Returns the cost of what was read and is not handled yet.
    pub(crate) fn held(&self) -> u64 {
        self.received - self.consumed
    }

    /// Returns whether anything was consumed since the last grant.
    pub(crate) fn has_unreported_progress(&self) -> bool {
        self.grant_due_at != self.consumed + Self::grant_interval(self.size)
    }

    pub(crate) fn consumed(&self) -> u64 {
        self.consumed
    }

    /// Returns the cost of the records that were consumed, which is a place in their stream.
    pub(crate) fn position(&self) -> u64 {
        self.consumed.saturating_sub(self.overhead)
    }
}
