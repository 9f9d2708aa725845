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
const UNMETERED: u64 = 16;

#[derive(Debug)]
pub(super) struct Meter {
    now: RealTime,
    /// The peer to charge for each step since the last reading. Only the first `steps` entries are valid.
    payers: [AccountKey; STRIDE_MAX as usize],
    steps: u8,
    /// How many of these steps handled a record. The other steps are cheap and do not show what a record
    /// costs.
    handled: u8,
    /// The clock is read after this many handled records: the shortest stride of the peers to be charged.
    stride: u8,
    /// Nanoseconds that may pass without a reading.
    slow: u64,
    large: u64,
}

/// How the time between two readings is charged.
#[derive(Debug)]
pub(super) struct Measured<'a> {
    /// Nanoseconds for each step that is charged.
    pub(super) each: u64,
    /// The new stride of the charged peers: the next reading comes after this many records.
    pub(super) stride: u8,
    pub(super) payers: &'a [AccountKey],
    /// If only the last step is charged: the peers of the other steps since the last reading. They are not
    /// charged, because they are assumed to be fast. The next record of each is measured to check this.
    pub(super) unproved: &'a [AccountKey],
}

impl Meter {
    pub(super) fn new(caps: &Caps) -> Self {
        Self {
            now: RealTime::START,
            payers: [AccountKey::NONE; STRIDE_MAX as usize],
            steps: 0,
            handled: 0,
            stride: STRIDE_MAX,
            slow: caps.time.min(caps.turn_time).as_nanos() as u64 / UNMETERED,
            large: caps.bytes / UNMETERED,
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
    pub(super) fn begin(&mut self, now: RealTime) {
        self.now = now.max(self.now);
        self.steps = 0;
        self.handled = 0;
        self.stride = STRIDE_MAX;
    }

    /// Counts a step that handled no record and is charged to no peer. Returns whether the clock must be read
    /// now.
    pub(super) fn step(&mut self) -> bool {
        self.add(AccountKey::NONE)
    }

    /// Counts a record handled for a peer with this stride. Returns whether the clock must be read now.
    #[inline]
    pub(super) fn step_handled(&mut self, payer: AccountKey, bytes: u64, stride: u8) -> bool {
        self.handled += 1;
        self.stride = if bytes >= self.large { 1 } else { self.stride.min(stride) };
        self.add(payer) || self.handled >= self.stride
    }

    /// Returns how many records of a peer with this stride may come before the next reading, and their bytes.
    #[inline]
    pub(super) fn room(&self, stride: u8) -> (u8, u64) {
        (self.stride.min(stride).saturating_sub(self.handled).min(STRIDE_MAX - self.steps), self.large)
    }

    /// Counts records that had [room](Self::room). Returns whether the clock must be read now.
    #[inline]
    pub(super) fn step_run(&mut self, payer: AccountKey, records: u8, stride: u8) -> bool {
        self.payers[usize::from(self.steps)..][..usize::from(records)].fill(payer);
        (self.steps, self.handled, self.stride) =
            (self.steps + records, self.handled + records, self.stride.min(stride));
        self.steps >= STRIDE_MAX || self.handled >= self.stride
    }

    fn add(&mut self, payer: AccountKey) -> bool {
        self.payers[usize::from(self.steps)] = payer;
        self.steps += 1;
        self.steps >= STRIDE_MAX
    }

    /// Takes a reading and divides the time since the last one equally among all steps. If the last step had
    /// to be measured alone, it is charged with all of the time: the earlier steps are assumed to be cheap.
    pub(super) fn read(&mut self, now: RealTime) -> Measured<'_> {
        let elapsed = now.since(self.now).as_nanos() as u64;
        self.now = now.max(self.now);
        let steps = std::mem::take(&mut self.steps);
        let handled = std::mem::take(&mut self.handled);
        let stride = std::mem::replace(&mut self.stride, STRIDE_MAX);
        let first = if stride == 1 { steps - 1 } else { 0 };
        let (unproved, payers) = self.payers[..usize::from(steps)].split_at(usize::from(first));
        let whole_stride = elapsed.saturating_mul(stride.into()) / u64::from(handled.clamp(1, stride));
        Measured {
            each: elapsed / u64::from(steps - first).max(1),
            stride: if whole_stride > self.slow { 1 } else { (stride * 2).min(STRIDE_MAX) },
            payers,
            unproved,
        }
    }
}
