//! What the host has said of itself: its state, whether its handlers are prepared, and its pressure.

use super::events::{Pressure, Unfinished};
use crate::clock::ClockTime;
use crate::error::RegisterError;
use crate::wire::HostState;

#[derive(Debug)]
pub(crate) struct HostStatus {
    pub(crate) state: HostState,
    pub(crate) handlers: Handlers,
    /// Set while the host relocates or drains with a deadline.
    pub(crate) leaving: Option<Leaving>,
    pub(crate) pressure: Pressure,
    /// What the host had left undone at its stop, until it gets `Event::Stopped`.
    pub(crate) undone: Option<Unfinished>,
    /// The deadline of the drain that has ended in the stop. The last events may still wait for the host.
    pub(crate) left_by: Option<ClockTime>,
}

impl HostStatus {
    pub(super) const SERVING: Self = Self {
        state: HostState::Serving,
        handlers: Handlers::Prepared,
        leaving: None,
        pressure: Pressure::Running,
        undone: None,
        left_by: None,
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
