//! The deadline of a drain, as a host gives it.

use std::time::{Duration, Instant};

use crate::clock::{Clock, ClockTime};

/// When a [drain](crate::Engine::drain) ends at the latest. The calls that take one also take what it converts from:
///
/// | argument | deadline |
/// |---|---|
/// | a [`Duration`] | that long after the call |
/// | an [`Instant`] | that instant |
/// | `None` | none |
///
/// ```
/// # let mut engine = wakeful::EngineBuilder::new().build()?;
/// engine.drain(std::time::Duration::from_secs(5))?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Deadline {
    /// This long after the call.
    After(Duration),
    /// At this instant.
    At(Instant),
    /// The drain goes on until the host ends it.
    Never,
}

impl From<Duration> for Deadline {
    fn from(time: Duration) -> Self {
        Self::After(time)
    }
}

impl From<Instant> for Deadline {
    fn from(instant: Instant) -> Self {
        Self::At(instant)
    }
}

// A second conversion from an `Option` would leave the type of a plain `None` ambiguous.
impl From<Option<Instant>> for Deadline {
    fn from(instant: Option<Instant>) -> Self {
        instant.map_or(Self::Never, Self::At)
    }
}

impl Deadline {
    /// Returns the deadline on the engine's clock, for a call at `now`.
    pub(crate) fn on(self, clock: &Clock, now: ClockTime) -> Option<ClockTime> {
        match self {
            Self::After(time) => Some(now.plus(time)),
            Self::At(instant) => Some(clock.at(instant)),
            Self::Never => None,
        }
    }
}
