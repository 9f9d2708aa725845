//! The base round trip of a connection: the delay of its path without any queue. A window must cover that delay, but it must not
//! grow for a queue that its own data has built.
//!
//! The shortest round trip of any probe gives the base, until the path becomes longer. A slow probe does not show that, because its
//! ACK may just have waited behind a full window. So the receiver measures again, as BBR does in its `ProbeRTT` phase: it withholds
//! credit for one round trip before a probe, which empties the queue, and grants again when the ACK comes.

use std::time::Duration;

use crate::clock::ClockTime;

/// A longer round trip counts as this one, so that a probe still passes the window in time.
const BASE_MAX: Duration = Duration::from_secs(2);
/// A probe is slow if it exceeds the base by this much. A smaller error keeps no window from growing.
const TOLERANCE: Duration = Duration::from_millis(200);
/// A measurement can idle the link for a round trip, so it needs this many slow probes in a row. It needs more of them if the last one
/// has found only a queue, or a full link would lose some percent of its rate.
const SLOW_PROBES: u8 = 6;
const SLOW_PROBES_ON_FULL_LINK: u8 = 36;

#[derive(Debug, Default)]
pub(super) struct BaseTrip {
    base: Option<Duration>,
    /// How many probes in a row were slow, and the quickest of them. The base cannot be longer than that one.
    slow_probes: u8,
    quickest: Duration,
    /// Whether a measurement has found only a queue, and all probes since then were slow.
    is_link_full: bool,
    measurement: Option<Measurement>,
}

#[derive(Debug, Clone, Copy)]
struct Measurement {
    withholds_from: ClockTime,
    probe_at: ClockTime,
}

impl BaseTrip {
    pub(super) fn get(&self) -> Duration {
        self.base.unwrap_or_default()
    }

    /// Takes a round trip that has ended `now`. The time of the `next_probe` is given only while a measurement makes sense.
    pub(super) fn note(&mut self, trip: Duration, now: ClockTime, next_probe: Option<ClockTime>) {
        let measurement = self.measurement.take();
        let sample = trip.min(BASE_MAX);
        let base = self.base.map_or(sample, |base| base.min(sample));
        self.base = Some(base);
        let Some(probe_at) = next_probe.filter(|_| sample > base + TOLERANCE) else {
            self.slow_probes = 0;
            self.is_link_full = measurement.is_some() && next_probe.is_some();
            return;
        };
        self.quickest = if self.slow_probes == 0 { sample } else { self.quickest.min(sample) };
        self.slow_probes = self.slow_probes.saturating_add(1);
        let needed = if self.is_link_full { SLOW_PROBES_ON_FULL_LINK } else { SLOW_PROBES };
        // An extra probe may have left before the queue was empty.
        if measurement.is_some_and(|it| it.probe_at.plus(trip) <= now) {
            self.base = Some(self.quickest);
            self.slow_probes = 0;
        } else if self.slow_probes >= needed {
            let lead = probe_at.since(now).checked_sub(trip);
            self.measurement = lead.map(|lead| Measurement { withholds_from: now.plus(lead), probe_at });
        }
    }

    /// Returns whether a grant must leave the limit where it is.
    pub(super) fn withholds(&self, now: ClockTime) -> bool {
        self.measurement.is_some_and(|it| it.withholds_from <= now)
    }

    pub(super) fn cancel_measurement(&mut self) {
        self.measurement = None;
    }
}
