//! The time that a turn may use.

use crate::clock::RealTime;

/// The real time that a turn may use.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TurnBudget {
    pub(crate) begun: RealTime,
    /// The end that the caller has set, as `turn_for` does. `None` means `receiving_time_max` after `begun`.
    pub(crate) end: Option<RealTime>,
    /// True until the turn's first system call. Until then, `begun` is recent enough to stand in for a clock reading.
    pub(crate) is_fresh: bool,
    /// True for all turns of one `turn_for` but the first.
    pub(crate) is_repeated: bool,
    /// Until this time, the turn may begin further rotations. It is at most 20 µs after the last poll, because no poll comes between
    /// them, and a quiet peer's input would stay unseen.
    pub(crate) rotations_end: RealTime,
}

impl TurnBudget {
    /// Returns the budget of the first turn of a call.
    pub(crate) const fn of_call(begun: RealTime, end: Option<RealTime>) -> Self {
        Self { begun, end, is_fresh: false, is_repeated: false, rotations_end: RealTime::START }
    }
}
