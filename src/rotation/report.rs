//! What a rotation did, and why it ended.

use super::Rotation;

/// How a rotation ended. The order of the variants matters: the scheduler combines several ends with `max`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum RotationEnd {
    /// No socket is left to serve. Paused sockets may still have input or held records that must wait.
    #[default]
    Empty,
    /// Every ready socket was served, and some have more input.
    Round,
    /// The turn's time for receiving was used up.
    TurnTime,
}

/// What rotations and reading ahead have received.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct RotationReport {
    /// Sockets served.
    #[cfg(test)]
    pub(crate) sockets: u32,
    /// Records handled.
    pub(crate) records: u32,
    /// Bytes of the records handled.
    pub(crate) bytes: u64,
    /// Records put into holds.
    pub(crate) held: u32,
}

impl<R> Rotation<R> {
    /// Returns why the rotation ended.
    #[inline]
    pub(crate) fn end(&self) -> RotationEnd {
        if self.ready.is_empty() {
            RotationEnd::Empty
        } else if self.meter.now() >= self.turn_end {
            RotationEnd::TurnTime
        } else {
            RotationEnd::Round
        }
    }

    /// Returns what was received since the last call.
    pub(crate) fn take_report(&mut self) -> RotationReport {
        std::mem::take(&mut self.report)
    }
}
