//! What the host has said of itself: its state, whether its handlers are prepared, and its pressure. Also the call of its
//! handler that is under way.

use std::any::Any;
use std::sync::Mutex;

use super::events::{Pressure, Unfinished};
use super::ids::ConnectionIx;
use super::outcome::{Losses, Outcome};
use super::peer::Confirmation;
use crate::clock::ClockTime;
use crate::error::RegisterError;
use crate::wire::HostState;

#[derive(Debug)]
pub(crate) struct HostStatus {
    pub(crate) state: HostState,
    pub(crate) handlers: Handlers,
    /// Set while the host relocates or drains with a deadline.
    pub(crate) leaving: Option<Leaving>,
    /// Whether the engine is being dropped.
    pub(crate) is_dropped: bool,
    pub(crate) pressure: Pressure,
    /// Whether a helper turns the engine in place of a host that may hang, so that it must give no sign of life, and read no feed.
    pub(crate) is_absent: bool,
    /// Whether a beacon has been withheld meanwhile.
    pub(crate) owes_beacons: bool,
    /// What the host had left undone at its stop, until it gets `Event::Stopped`.
    pub(crate) undone: Option<Unfinished>,
    /// The deadline of the drain that has ended in the stop. The last events may still wait for the host.
    pub(crate) left_by: Option<ClockTime>,
    pub(crate) outcome: Outcome,
    /// What the engine had counted as lost when the last drain or relocation began.
    pub(crate) lost_before_drain: Losses,
}

impl HostStatus {
    pub(super) const SERVING: Self = Self {
        state: HostState::Serving,
        handlers: Handlers::Prepared,
        leaving: None,
        is_dropped: false,
        pressure: Pressure::Running,
        is_absent: false,
        owes_beacons: false,
        undone: None,
        left_by: None,
        outcome: Outcome::Open,
        lost_before_drain: Losses::NONE,
    };

    /// Refuses a change of registrations after the stop.
    pub(crate) fn check_running(&self) -> Result<(), RegisterError> {
        if self.state == HostState::Stopped { Err(RegisterError::ShuttingDown) } else { Ok(()) }
    }
}

/// A host that relocates or drains with a deadline.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Leaving {
    /// The latest time at which the host stops.
    pub(crate) until: ClockTime,
    /// When the host last had to refuse new work, or began to leave.
    pub(crate) quiet_since: ClockTime,
}

/// Whether the host has prepared its handlers. No connection becomes ready before that, whatever state the
/// host enters meanwhile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Handlers {
    /// The host has called `prepare`, and not `resume` since then.
    Unprepared,
    /// The host has called `resume` since the last turn. The next turn makes the connections ready that
    /// waited for that call.
    JustPrepared,
    Prepared,
}

/// The present call of the host's handler, and what a panic in it leaves behind. `turn/panics.rs` has the rules.
#[derive(Debug, Default)]
pub(crate) struct HandlerCall {
    /// The connection whose one-way message is in the handler. No grant confirms that message yet.
    pub(crate) message_from: Option<ConnectionIx>,
    /// The connection of the last reply or decline that the handler has got.
    pub(crate) last_answer_from: Option<ConnectionIx>,
    /// The payload of a panic in this turn. The mutex is never locked: it keeps the engine's auto traits, such as `UnwindSafe`.
    pub(crate) panic: Option<Mutex<Box<dyn Any + Send>>>,
    /// The message whose handler has panicked, until the next turn.
    pub(crate) failed_message: Option<Confirmation>,
}

impl HandlerCall {
    /// Returns whether the handler has panicked in this turn, and must not be called again.
    #[inline]
    pub(crate) fn has_panicked(&self) -> bool {
        self.panic.is_some()
    }
}
