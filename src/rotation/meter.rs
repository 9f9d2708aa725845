//! Decides when the clock is read while records are handled, and which peers are charged for the time between
//! two readings.
//!
//! Reading the clock takes a fifth of the time that a record takes. So fast peers share one reading for
//! several records. A slow peer gets a reading for each record, so it is charged exactly. This module never
//! reads the clock. It says when a reading is needed, and gets it as an argument.

use super::{AccountKey, Caps};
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
pub(crate) const STRIDE_MAX: u8 = 16;

/// The clock may stay unread for a sixteenth of a peer's time cap or of the turn's time, whichever is
/// shorter. If the records between two readings would take longer than this, the clock is read after each
/// record. A record larger than a sixteenth of the byte cap is measured at once.
const UNMETERED_DIVISOR: u64 = 16;
/// Holding a record runs no handler, but reading and copying it takes time. So the clock is also read after this many held bytes.
const HELD_BYTES_MAX: u64 = 32 << 10;

#[derive(Debug)]
pub(super) struct Meter {
    now: RealTime,
    /// The peer of the last record since the last reading, with its number of records in a row, and the peers before it.
    payer: (AccountKey, u8),
    earlier: Vec<(AccountKey, u8)>,
    steps: u8,
    /// How many of these steps handled a record. The other steps are cheap and do not show what a record
    /// costs.
    handled: u8,
    /// The held bytes towards [`HELD_BYTES_MAX`].
    held_bytes: u64,
    /// The clock is read after this many handled records: the shortest stride of the peers to be charged.
    stride: u8,
    /// No stride is longer for now. A handler that has become slow for one peer is likely to be so for all.
    pub(super) stride_limit: u8,
    /// Nanoseconds that may pass without a reading.
    unmetered_nanos_max: u64,
    large_record_bytes: u64,
}

/// How the time between two readings is charged.
#[derive(Debug, Clone, Copy)]
pub(super) struct Measured {
    /// Nanoseconds for each step that is charged.
    pub(super) nanos_per_step: u64,
    /// The new stride of the charged peers: the next reading comes after this many records.
    pub(super) stride: u8,
    /// Whether the last record had to be measured alone, so that its peer pays for all the time.
    pub(super) last_pays_all: bool,
}

impl Meter {
    pub(super) fn new(caps: &Caps) -> Self {
        Self {
            now: RealTime::START,
            payer: (AccountKey::NONE, 0),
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

    /// Begins a rotation. Time before `now` is charged to no peer.
    #[inline]
    pub(super) fn begin(&mut self, now: RealTime) {
        self.now = now.max(self.now);
        (self.payer.1, self.steps, self.handled, self.stride) = (0, 0, 0, self.stride_limit);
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

    /// Returns how many records of a peer with this stride may come before the next reading, and their bytes.
    #[inline]
    pub(super) fn room(&self, stride: u8) -> (u8, u64) {
        (
            self.stride.min(stride).saturating_sub(self.handled).min(STRIDE_MAX - self.steps),
            self.large_record_bytes,
        )
    }

    /// Counts records that had [room](Self::room). Returns whether the clock must be read now.
    #[inline]
    pub(super) fn step_run(&mut self, payer: AccountKey, records: u8, stride: u8) -> bool {
        if self.payer.1 > 0 && self.payer.0 != payer {
            self.earlier.push(std::mem::replace(&mut self.payer, (payer, 0)));
        }
        self.payer = (payer, self.payer.1 + records);
        (self.steps, self.handled, self.stride) =
            (self.steps + records, self.handled + records, self.stride.min(stride));
        self.steps >= STRIDE_MAX || self.handled >= self.stride
    }

    /// Returns the peer to charge for the last records, and their number.
    #[inline]
    pub(super) fn payer(&self) -> (AccountKey, u8) {
        if self.payer.1 > 0 { self.payer } else { (AccountKey::NONE, 0) }
    }

    pub(super) fn has_earlier_payers(&self) -> bool {
        !self.earlier.is_empty()
    }

    pub(super) fn take_earlier_payer(&mut self) -> Option<(AccountKey, u8)> {
        self.earlier.pop()
    }

    /// Divides the time since the last reading equally among all steps. If the last step had to be measured alone, its peer
    /// is charged with all of the time: the earlier steps are assumed to be cheap.
    #[inline]
    pub(super) fn measure(&self, now: RealTime) -> Measured {
        // No record is worth more than four seconds, and so nothing overflows.
        let (elapsed, last_pays_all) = (now.nanos_since(self.now).min(u32::MAX.into()), self.stride == 1);
        let handled = self.handled.min(self.stride).max(1);
        // At this speed, a whole stride would leave the clock unread for too long.
        let is_slow = elapsed * u64::from(self.stride) > self.unmetered_nanos_max * u64::from(handled);
        Measured {
            nanos_per_step: elapsed / u64::from(if last_pays_all { self.payer.1 } else { self.steps }).max(1),
            stride: if is_slow { 1 } else { (self.stride * 2).min(STRIDE_MAX) },
            last_pays_all,
        }
    }
}
