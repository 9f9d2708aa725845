//! Adaptive clock sampling: decides when the clock is read during a rotation, and who pays for the time in between.
//!
//! The time caps need the clock, but a clock reading takes a fifth of the time of a fast record. So each peer has a
//! *stride*: the number of records that may share one reading. It starts at 1, doubles after each fast measurement up
//! to [`STRIDE_MAX`], and falls back to 1 after a slow one. So a fast peer costs few readings, and a slow peer gets one
//! after each record.
//!
//! The *time cap* here is that of a peer's share, or that of the whole rotation if it is shorter. With the default of
//! 250 µs, a stride is slow if it takes over 15.6 µs. A peer whose records take 0.5 µs is measured after 1, 2, 4, 8 and
//! then every 16 records. At 10 µs a record, its stride alternates between 1 and 2. At 20 µs, it stays 1.
//!
//! This module never reads the clock. It says when a reading is needed. `charges.rs` then calls `measure`,
//! `adapt_stride_limit` and `begin`, in that order.

use super::{AccountKey, Caps, Load};
use crate::clock::RealTime;

/// The most steps between two readings of the clock. A step is a record handled or held, or a socket found
/// empty.
///
/// A rotation notices the end of its time only at the next reading. So it can exceed that time:
///
/// * If each record takes more than a sixteenth of the time cap: by at most one record.
/// * If all records are faster than that and alike: by less than an eighth of the time cap.
/// * If a peer's records suddenly become slow: by at most this many steps.
///
/// The same three bounds limit by how much a peer exceeds its own time cap.
///
/// A larger value raises the last bound. A smaller one makes fast records pay for more clock readings.
pub(crate) const STRIDE_MAX: u8 = 16;

/// The fraction of a cap that may pass without a clock reading: a sixteenth. With a smaller divisor, shares and turns
/// would overshoot their time by more. With a larger one, more records would be measured singly.
const UNMETERED_DIVISOR: u64 = 16;
/// The clock is also read after this many held bytes, because reading and copying take time even without a handler.
/// With more, a stride of large records would overrun a strict budget. With less, holding would cost more clock
/// readings. A socket would also be [read ahead](super::ahead) less far, because that work is counted in readings.
const HELD_BYTES_MAX: u64 = 32 << 10;

/// Consecutive records of one peer whose time has not been charged yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Payer {
    pub(super) key: AccountKey,
    pub(super) records: u8,
}

impl Payer {
    const NONE: Self = Self { key: AccountKey::NONE, records: 0 };
}

/// Counts what has happened since the last clock reading.
#[derive(Debug)]
pub(super) struct Meter {
    /// The last clock reading.
    now: RealTime,
    /// The peer of the newest record. Its key is stale while it has no records.
    payer: Payer,
    /// The payers before `payer`. They are kept apart so that the common case of one peer touches no `Vec`.
    earlier: Vec<Payer>,
    /// All steps since the last reading.
    steps: u8,
    /// How many of these steps handled a record. The other steps are cheap and do not show what a record
    /// costs.
    handled: u8,
    /// All bytes ever held, modulo [`HELD_BYTES_MAX`]. A clock reading does not reset this, which at worst brings the
    /// next reading forward.
    held_bytes: u64,
    /// The clock is read after this many handled records: the shortest stride of the peers to be charged.
    stride: u8,
    /// Limits the strides of all peers. A handler that has become slow for one peer is likely to be slow for all.
    /// Without this limit, each peer would overrun the turn by a whole stride before it was found slow.
    stride_limit: u8,
    /// A stride that takes longer is slow.
    unmetered_nanos_max: u64,
    /// A record of at least this size is measured at once, because the speed of small records says nothing about it.
    large_record_bytes: u64,
}

/// How the time between two readings is charged.
#[derive(Debug, Clone, Copy)]
pub(super) struct Measured {
    /// Nanoseconds for each step that is charged.
    pub(super) nanos_per_step: u64,
    /// The new stride of the charged peers: the next reading comes after this many records.
    pub(super) stride: u8,
    /// Whether the last record had a stride of 1. Its peer then pays for the whole interval, even for others' steps.
    pub(super) last_pays_all: bool,
}

impl Meter {
    pub(super) fn new(caps: &Caps) -> Self {
        Self {
            now: RealTime::START,
            payer: Payer::NONE,
            earlier: Vec::with_capacity(STRIDE_MAX.into()),
            steps: 0,
            handled: 0,
            held_bytes: 0,
            stride: STRIDE_MAX,
            stride_limit: STRIDE_MAX,
            unmetered_nanos_max: caps.time.min(caps.turn_time).as_nanos() as u64 / UNMETERED_DIVISOR,
            large_record_bytes: caps.bytes / UNMETERED_DIVISOR,
        }
    }

    /// Returns the last reading.
    pub(super) fn now(&self) -> RealTime {
        self.now
    }

    /// Returns whether any step came after the last reading.
    pub(super) fn has_steps(&self) -> bool {
        self.steps > 0
    }

    /// Starts a new interval at the clock reading `now`. Earlier time that was not charged yet is charged to no peer.
    #[inline]
    pub(super) fn begin(&mut self, now: RealTime) {
        // The maximum is defensive: a stale reading would have some time charged twice.
        self.now = now.max(self.now);
        self.payer.records = 0;
        self.steps = 0;
        self.handled = 0;
        self.stride = self.stride_limit;
        self.earlier.clear();
    }

    /// Counts a step that handled no record and is charged to no peer. Returns whether the clock must be read
    /// now.
    #[inline]
    pub(super) fn step(&mut self) -> bool {
        self.steps += 1;
        self.steps >= STRIDE_MAX
    }

    /// Counts bytes that were held. Returns whether the clock must be read after this step.
    pub(super) fn hold(&mut self, bytes: u64) -> bool {
        let sum = self.held_bytes + bytes;
        self.held_bytes = sum % HELD_BYTES_MAX;
        sum >= HELD_BYTES_MAX
    }

    /// Counts a record handled for a peer with this stride. Returns whether the clock must be read now.
    #[inline]
    pub(super) fn step_handled(&mut self, payer: AccountKey, bytes: u64, stride: u8) -> bool {
        self.step_run(payer, 1, if bytes >= self.large_record_bytes { 1 } else { stride })
    }

    /// Returns how many records, and how many bytes in total, a peer with this stride may deliver in one *run*:
    /// consecutive records of a batch that are handled without a chance to read the clock.
    #[inline]
    pub(super) fn room(&self, stride: u8) -> Load {
        let records_left = self.stride.min(stride).saturating_sub(self.handled);
        let steps_left = STRIDE_MAX - self.steps;
        Load { records: records_left.min(steps_left).into(), bytes: self.large_record_bytes }
    }

    /// Counts a run of handled records, which must fit into [`room`](Self::room). Returns whether the clock must be
    /// read now.
    #[inline]
    pub(super) fn step_run(&mut self, payer: AccountKey, records: u8, stride: u8) -> bool {
        if self.payer.records > 0 && self.payer.key != payer {
            self.earlier.push(self.payer);
            self.payer.records = 0;
        }
        self.payer.key = payer;
        self.payer.records += records;
        self.steps += records;
        self.handled += records;
        self.stride = self.stride.min(stride);
        self.steps >= STRIDE_MAX || self.handled >= self.stride
    }

    /// Turns the last handled record into a step that handled none.
    pub(super) fn retract_handled(&mut self) {
        if self.payer.records > 0 {
            self.payer.records -= 1;
            self.handled -= 1;
        }
    }

    /// Returns the peer to charge for the last records, and their number. A stale key is left out, because a charge
    /// also overwrites the peer's stride.
    #[inline]
    pub(super) fn payer(&self) -> Payer {
        if self.payer.records > 0 { self.payer } else { Payer::NONE }
    }

    pub(super) fn has_earlier_payers(&self) -> bool {
        !self.earlier.is_empty()
    }

    pub(super) fn take_earlier_payer(&mut self) -> Option<Payer> {
        self.earlier.pop()
    }

    /// Divides the time since the last reading equally among all steps, and chooses the next stride. If the last record
    /// had a stride of 1, its peer pays for all of the time, so that fast peers do not pay for a slow one.
    ///
    /// If no record was handled, the result means nothing, and the caller ignores it.
    #[inline]
    pub(super) fn measure(&self, now: RealTime) -> Measured {
        // Four seconds exceed every cap, and the limit keeps the products below from overflowing.
        let elapsed = now.nanos_since(self.now).min(u32::MAX.into());
        let last_pays_all = self.stride == 1;
        // Extrapolate from the handled records to a whole stride, so that a peer that sends single records is also
        // found slow. This is `elapsed / handled * stride > max`, without the division.
        let handled = self.handled.min(self.stride).max(1);
        let is_slow = elapsed * u64::from(self.stride) > self.unmetered_nanos_max * u64::from(handled);
        let paying_steps = if last_pays_all { self.payer.records } else { self.steps };
        Measured {
            nanos_per_step: elapsed / u64::from(paying_steps).max(1),
            stride: if is_slow { 1 } else { (self.stride * 2).min(STRIDE_MAX) },
            last_pays_all,
        }
    }

    /// Drops the limit on all strides to 1 after a slow measurement, and doubles it after a fast one.
    #[inline]
    pub(super) fn adapt_stride_limit(&mut self, measured: Measured) {
        let was_slow = measured.stride == 1;
        self.stride_limit = if was_slow { 1 } else { (self.stride_limit * 2).min(STRIDE_MAX) };
    }
}
