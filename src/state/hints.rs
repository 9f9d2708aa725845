//! The evidence from which `protocol/hints.rs` recognises a mistake of the host.

use std::time::Duration;

use crate::clock::ClockTime;
use crate::logs::Hint;

#[derive(Debug, Default)]
pub(crate) struct RegistrationHints {
    pub(crate) greeting: Hint,
    pub(crate) shedding: Hint,
    pub(crate) busy_pool: Hint,
    pub(crate) no_memory: Hint,
    pub(crate) overload: Hint,
    /// Rises with each late reply, and falls with each timely one.
    pub(crate) overload_score: u64,
    /// When `overload_score` last rose from zero.
    pub(crate) late_since: ClockTime,
    pub(crate) strangers: StrangerLines,
}

#[derive(Debug, Default)]
pub(crate) struct LoopHints {
    pub(crate) single_turns: Hint,
    /// The time of the last single turn that left records unhandled. A `wait` that may sleep clears it.
    pub(crate) records_left_at: Option<ClockTime>,
    /// The sum of the gaps between consecutive turns that have left records.
    pub(crate) time_away: Duration,
    /// True if a binding runs the loop, so that its user cannot choose how to turn.
    pub(crate) is_run_by_binding: bool,
}

/// When a listener may next log each kind of a stranger's misconduct (`protocol/strangers.rs`).
#[derive(Debug, Default)]
pub(crate) struct StrangerLines {
    pub(crate) garbage: ClockTime,
    pub(crate) stall: ClockTime,
    pub(crate) tls: ClockTime,
}
