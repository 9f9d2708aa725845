//! What a rotation did, and why it ended.

use super::Rotation;

/// How a rotation ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum RotationEnd {
    /// No lane is left to serve. Paused lanes may still have input or held records that must wait.
    #[default]
    Empty,
    /// Every ready lane was served, and some have more input.
    Round,
    /// The turn's time for receiving was used up.
    TurnTime,
}

/// The results of a rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct RotationReport {
    /// Lanes served.
    pub(crate) lanes: u32,
    /// Records handled.
    pub(crate) records: u32,
    /// Bytes of the records handled.
    pub(crate) bytes: u64,
    /// Records put into holds.
    pub(crate) held: u32,
    /// Why the rotation ended.
    pub(crate) end: RotationEnd,
}

impl RotationReport {
    /// Adds the counts of another report.
    pub(crate) fn add(&mut self, other: Self) {
        self.lanes += other.lanes;
        self.records += other.records;
        self.bytes += other.bytes;
        self.held += other.held;
    }
}

impl<R> Rotation<R> {
    /// Returns what the rotation did and why it ended.
    pub(crate) fn report(&self) -> RotationReport {
        let end = if self.ready.head().is_none() {
            RotationEnd::Empty
        } else if self.meter.now() >= self.turn_end {
            RotationEnd::TurnTime
        } else {
            RotationEnd::Round
        };
        RotationReport { end, ..self.report }
    }

    /// Does the same, and begins to count anew.
    pub(crate) fn take_report(&mut self) -> RotationReport {
        let report = self.report();
        self.report = RotationReport::default();
        report
    }
}
