//! The evidence from which `protocol/hints.rs` recognises a mistake of the host.

use std::time::Duration;

use crate::clock::ClockTime;
use crate::logs::Hint;

#[derive(Debug, Default)]
pub(crate) struct RegistrationHints {
    pub(crate) numbered_publisher: Hint,
    pub(crate) overload: Hint,
    /// The replies that were sent after their caller had reported a time-out.
    pub(crate) late_replies: u64,
}

#[derive(Debug, Default)]
pub(crate) struct LoopHints {
    pub(crate) single_turns: Hint,
    /// The time of the last single turn that left records unhandled. A call of `wait` clears it.
    pub(crate) records_left_at: Option<ClockTime>,
    /// How long the host has been away between the latest unbroken series of such turns.
    pub(crate) time_away: Duration,
    /// True if a binding runs the loop, so that its user cannot choose how to turn.
    pub(crate) is_run_by_binding: bool,
}
