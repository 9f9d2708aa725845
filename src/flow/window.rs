//! The receiver's side of credit-based flow control: the receive window and its auto-tuning. `credit.rs` is the
//! sender's side.
//!
//! The window is what the receiver promises to buffer. It is counted in *cost*: bytes, plus fixed charges for each
//! frame and record. A frame is *received* when it is read, and its records are *consumed* when they are handled or
//! discarded. Each *grant* raises the sender's limit to `consumed + size`. The limit never falls, so a window shrinks
//! only as its credit is used or given back. `consumed <= received <= limit` holds unless the peer is closing, and
//! whatever is promised beyond the smallest window is reserved in the engine's [`Budget`].
//!
//! # Auto-tuning
//!
//! A small window limits throughput. A large one endangers the connection, because a probe (heartbeat) can wait behind
//! a whole window of data. So the window follows the rate of consumption, whether the link or the handler sets that
//! rate, and holds roughly a second of traffic besides what the round trip needs. It measures how long three quarters
//! of its size take to be consumed, not counting one round trip:
//!
//! | time | new size |
//! |---|---|
//! | up to 375 ms | double, up to the ceiling |
//! | up to 1.5 s | unchanged |
//! | longer | half, down to 64 KiB |
//!
//! At 400 KB/s on a short link, that time is about 120 ms for a window of 64 KiB, 250 ms for 128 KiB, and 490 ms for
//! 256 KiB, where the window stays.
//!
//! The budget overrides this table. It caps each size, and halves the window while the engine is *overcommitted*: its
//! peers may send more than the turns can read under a strict turn budget.
//!
//! # Reclaiming
//!
//! An idle sender uses no credit, so it would keep its part of the budget for ever. The receiver therefore asks for the
//! credit ([`Window::begin_reclaim_if_idle`]), and counts what the sender releases as consumed ([`Window::take_back`]).
//! A sender without the extension for this keeps the smallest window, which reserves nothing, so it is never asked.

use std::time::Duration;

use super::budget::Budget;
use super::ceiling::{CeilingWatch, Totals};
use crate::clock::{ClockTime, Moment, WATCH_STEP};
use crate::wire::credit::{CLOSING_ALLOWANCE, FRAME_CHARGE, WINDOW_MIN};

const SIZE_MIN: u64 = WINDOW_MIN as u64;
/// A window doubles if the measured rate would consume all of it within this time. A larger value puts more data ahead
/// of each probe. A smaller one lets shorter delays of a grant stop the growth.
const GROW_WITHIN: Duration = Duration::from_millis(500);
/// A window halves if a measurement takes longer than this. A larger value lets probes wait longer on a link that has
/// slowed down. A value near [`GROW_WITHIN`] would halve a window that has just doubled.
const SHRINK_AFTER: Duration = Duration::from_millis(1_500);
/// The longest round trip that a measurement allows for. With more, the window of a long, slow link could grow until
/// probes come too late. With less, windows would not grow on long links.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);

/// Why a window refuses a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Overrun {
    /// The peer has exceeded its credit, which is a protocol error.
    Limit,
    /// A closing peer exceeds its limit, as it may, but the budget has no memory left. This frame and all later ones
    /// are dropped, so they stay unconfirmed.
    Budget,
}

/// The value of one of a window's running totals at some time.
#[derive(Debug, Clone, Copy)]
struct Sample {
    at: ClockTime,
    total: u64,
}

/// The receive window of one connection. Its totals are costs since the start of the connection.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(crate) struct Window {
    /// How far a grant sets the limit ahead of `consumed`.
    size: u64,
    /// The largest size (`window_bytes_max`).
    pub(crate) ceiling: u32,
    /// Whether the sender gives unused credit back when it is asked. If not, the window never grows.
    pub(crate) has_reclaim: bool,
    /// The shortest round trip to the peer: the delay of the link without a queue.
    round_trip: Option<Duration>,
    /// The total that the peer may send.
    limit: u64,
    /// The total that was read.
    received: u64,
    /// The total that was handled or discarded.
    consumed: u64,
    /// The value of `consumed` in the last grant.
    reported: u64,
    /// The value of `consumed` at which the next grant is due; `u64::MAX` while a due grant waits to be written.
    grant_due_at: u64,
    /// The part of the [`Budget`] that this window has.
    reserved: u64,
    /// `consumed` at the start of the running measurement.
    measured_from: Sample,
    /// `received` when the sender was last found busy, or answered a reclaim.
    last_busy: Sample,
    /// Whether the peer was asked for its unused credit, and has not answered.
    is_reclaiming: bool,
    /// Whether the peer has said that it closes.
    pub(crate) is_closing: bool,
    /// Whether a frame was dropped for [`Overrun::Budget`]. No later frame may pass, because confirmations are counts
    /// and cannot express a gap.
    is_cut_off: bool,
    /// The part of `consumed` that belongs to no record: frame charges and released credit. Both are consumed on
    /// arrival, ahead of any held records.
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
            has_reclaim: false,
            round_trip: None,
            limit: 0,
            received: 0,
            consumed: 0,
            reported: 0,
            grant_due_at: SIZE_MIN / 4,
            reserved: 0,
            measured_from: Sample { at: ClockTime::START, total: 0 },
            last_busy: Sample { at: ClockTime::START, total: 0 },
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
        self.limit = limit.into();
        self.measured_from = Sample { at: now, total: 0 };
        self.last_busy = Sample { at: now, total: 0 };
    }

    /// Returns when the window was opened, or its size was last reviewed.
    pub(crate) fn sized_at(&self) -> ClockTime {
        self.measured_from.at
    }

    /// Notes a measured round trip. Only the shortest counts: a slower probe may have waited in the queue of a shared
    /// link, which looks like a longer path. A window that grew for it would lengthen that queue, until healthy peers
    /// miss their deadline.
    pub(crate) fn note_round_trip(&mut self, trip: Duration) {
        self.round_trip = Some(trip.min(self.round_trip.unwrap_or(ROUND_TRIP_MAX)));
    }

    /// Counts a frame that was read. `cost` includes the frame charge, which the caller must [consume](Self::consume)
    /// at once.
    #[inline]
    pub(crate) fn receive(&mut self, cost: u64, budget: &mut Budget) -> Result<(), Overrun> {
        let received = self.received + cost;
        if received > self.limit || self.is_cut_off {
            self.reserve_excess(received, budget)?;
        }
        self.received = received;
        self.overhead += FRAME_CHARGE;
        Ok(())
    }

    /// Reserves memory for input beyond the limit, up to the total `received`. Only a closing peer may send that.
    #[inline]
    fn reserve_excess(&mut self, received: u64, budget: &mut Budget) -> Result<(), Overrun> {
        if !self.is_closing || received > self.limit + CLOSING_ALLOWANCE {
            return Err(Overrun::Limit);
        }
        let held = received - self.consumed;
        self.is_cut_off |= held > SIZE_MIN + self.reserved + budget.free();
        if self.is_cut_off {
            return Err(Overrun::Budget);
        }
        self.reserve(held.max(self.size), budget);
        Ok(())
    }

    /// Counts what was handled or discarded. Returns whether a grant has become due.
    #[inline]
    pub(crate) fn consume(&mut self, cost: u64) -> bool {
        // Records that were read before credit was agreed were never charged, so `cost` can exceed what is held.
        self.consumed = self.received.min(self.consumed + cost);
        // A closing peer waits for the confirmation of its last record, so that grant is due at once.
        let is_due = self.consumed >= self.grant_due_at || self.is_closing && self.consumed == self.received;
        if is_due {
            self.grant_due_at = u64::MAX;
        }
        is_due
    }

    /// Tunes the size and raises the limit. Returns the `(limit, consumed)` of the grant to send.
    pub(crate) fn grant(&mut self, moment: &Moment, budget: &mut Budget) -> (u64, u64) {
        self.resize(moment, budget);
        self.limit = self.limit.max(self.consumed + self.size);
        self.grant_same_limit(budget)
    }

    /// Returns the `(limit, consumed)` of a grant that reports progress but adds no credit, as during a pause.
    pub(crate) fn grant_same_limit(&mut self, budget: &mut Budget) -> (u64, u64) {
        self.reserve_promised(budget);
        (self.reported, self.grant_due_at) = (self.consumed, self.consumed + self.grant_interval());
        (self.limit, self.consumed)
    }

    /// Returns how much is consumed before the next grant. WIRE.md allows at most a quarter of the window. The sender
    /// cannot use what is consumed but not granted yet, which leaves a long link partly idle. So a large window grants
    /// after a smaller fraction, an eighth at 1 MiB. While half of the window is held, it waits for the whole quarter: the
    /// handler is the limit then, and each grant takes time from it.
    fn grant_interval(&self) -> u64 {
        let quarter = self.size / 4;
        if self.held() >= self.size / 2 { quarter } else { quarter.min(self.size / 16 + SIZE_MIN) }
    }

    /// If the running measurement is complete, tunes the size by it and begins the next one.
    fn resize(&mut self, moment: &Moment, budget: &Budget) {
        // The sender's wait for its credit says nothing about the rate. If it counted, no window would grow on a long
        // link or for a host that turns rarely. This host reads an ACK only in a turn, so a measured round trip
        // includes its gap between turns, and only the longer of the two is subtracted. The gap counts only up to
        // `WATCH_STEP` (1 s), or a stalled host would look fast.
        let credit_delay = moment.gap().min(WATCH_STEP).max(self.round_trip.unwrap_or_default());
        let took = moment.now.since(self.measured_from.at).saturating_sub(credit_delay);
        let is_too_slow = took > SHRINK_AFTER;
        let is_mostly_consumed = self.consumed - self.measured_from.total >= self.size * 3 / 4;
        if !is_too_slow && !is_mostly_consumed {
            return;
        }
        let wanted = if is_too_slow || budget.is_overcommitted() {
            SIZE_MIN.max(self.size / 2)
        } else if took <= GROW_WITHIN * 3 / 4 && self.has_reclaim {
            (2 * self.size).min(self.ceiling.into())
        } else {
            self.size
        };
        self.size = wanted.min(SIZE_MIN + budget.reservation_max(self.reserved));
        self.measured_from = Sample { at: moment.now, total: self.consumed };
    }

    /// Feeds the detector of `ceiling.rs` after a grant. `host_frames` counts the iterations of a host that turns at a
    /// fixed rate, such as a game, and `records` the records read. Returns true only once, when it finds that the
    /// ceiling limits the connection.
    pub(crate) fn watch_ceiling(&mut self, now: ClockTime, host_frames: u64, records: u64) -> bool {
        if self.is_limited || self.size < self.ceiling.into() {
            self.at_ceiling = None;
            return false;
        }
        // Released credit inflates `frames`. But only differences count, and a release shrinks the window, which
        // restarts the watch.
        let totals =
            Totals { cost: self.consumed, frames: self.overhead / FRAME_CHARGE, records, host_frames };
        let watch = self.at_ceiling.get_or_insert_with(|| CeilingWatch::new(now, totals));
        self.is_limited = watch.note(now, totals, self.size, self.round_trip.unwrap_or_default());
        self.is_limited
    }

    /// Returns whether the window would shrink if an idle sender were asked for its credit. A closing sender is not
    /// worth asking, because its whole window is about to be released.
    pub(crate) fn is_reclaimable(&self) -> bool {
        (self.has_spare_credit() || self.has_empty_reservation()) && !(self.is_reclaiming || self.is_closing)
    }

    /// Returns whether the window reserves memory, but holds nothing in it.
    fn has_empty_reservation(&self) -> bool {
        self.reserved > 0 && self.held() == 0
    }

    /// Returns whether the sender has more unused credit than the smallest window.
    fn has_spare_credit(&self) -> bool {
        self.limit > self.received + SIZE_MIN
    }

    /// Begins a reclaim if the sender has used less than half of the smallest window in `idle_time`. So a trickle does
    /// not keep a large window. Returns whether the caller must send the `reclaim` record.
    ///
    /// Call this only if the window [is reclaimable](Self::is_reclaimable), or it may forget a running reclaim.
    pub(crate) fn begin_reclaim_if_idle(&mut self, now: ClockTime, idle_time: Duration) -> bool {
        if self.received - self.last_busy.total >= SIZE_MIN / 2 {
            self.last_busy = Sample { at: now, total: self.received };
        }
        self.is_reclaiming = now.since(self.last_busy.at) >= idle_time;
        self.is_reclaiming
    }

    /// Takes back credit that the sender has released. Returns false if the sender was not asked, or releases more than
    /// it has. The caller must send a grant next, which adapts `grant_due_at` to the new size.
    pub(crate) fn take_back(&mut self, cost: u64, now: ClockTime, budget: &mut Budget) -> bool {
        let was_asked = std::mem::take(&mut self.is_reclaiming);
        if !was_asked || cost > self.limit.saturating_sub(self.received) {
            return false;
        }
        // The limit must not fall, so both ends count the released credit as used.
        self.received += cost;
        self.consumed += cost;
        self.overhead += cost;
        self.last_busy = Sample { at: now, total: self.received };
        // A sender that has records waiting again releases nothing. Spare credit alone does not show that, because a
        // grant may have crossed the release. Nor does a zero, because an idle sender may have had nothing to spare.
        let is_busy_again = cost == 0 && self.has_spare_credit();
        if !is_busy_again {
            self.size = SIZE_MIN;
            self.measured_from = Sample { at: now, total: self.consumed };
            self.reserve_promised(budget);
        }
        true
    }

    /// Gives the window's reservation back to the budget, at the end of the connection.
    pub(crate) fn release(&mut self, budget: &mut Budget) {
        self.size = SIZE_MIN;
        self.reserve(SIZE_MIN, budget);
    }

    /// Updates the reservation. After a window has shrunk, earlier grants can still promise more than its size.
    fn reserve_promised(&mut self, budget: &mut Budget) {
        self.reserve(self.size.max(self.promised()), budget);
    }

    /// Returns the cost of what is held, and of what the sender may still send.
    pub(crate) fn promised(&self) -> u64 {
        self.limit.max(self.received) - self.consumed
    }

    /// Sets the reservation so that the window can hold `bytes`, which must be at least [`SIZE_MIN`].
    fn reserve(&mut self, bytes: u64, budget: &mut Budget) {
        let before = std::mem::replace(&mut self.reserved, bytes - SIZE_MIN);
        budget.change_reservation(before, self.reserved);
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Returns the cost of what was read and is not handled yet.
    pub(crate) fn held(&self) -> u64 {
        self.received - self.consumed
    }

    /// Returns whether a grant is due, or anything was consumed since the last one.
    pub(crate) fn has_unreported_progress(&self) -> bool {
        self.grant_due_at == u64::MAX || self.consumed != self.reported
    }

    pub(crate) fn consumed(&self) -> u64 {
        self.consumed
    }

    /// Returns how far the host has come in the peer's stream of records, as the cost of the consumed records alone.
    pub(crate) fn position(&self) -> u64 {
        // Saturating is defensive: `overhead` can be ahead only between `receive` and the `consume` that follows it.
        self.consumed.saturating_sub(self.overhead)
    }
}
