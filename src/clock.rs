//! Reads the clock and converts clock time into watched time. No other module reads a clock.
//!
//! The engine uses three kinds of time. Each has its own type, so they cannot be mixed up:
//!
//! * [`ClockTime`] is the monotonic clock, read once per turn or supplied by the host. Probes, beacons,
//!   retries and time-outs follow it.
//! * [`WatchTime`] is the time that this engine was awake and watching (contract §2). Only this time counts
//!   against a peer.
//! * [`RealTime`] is an extra reading of the monotonic clock. It measures how long a turn or libzmq takes.
//!
//! A turn adds at most one [`WATCH_STEP`] of watched time. The rest of a longer gap is unwatched time, and
//! never counts against a peer. So the engine needs no suspend detection and no second clock.
//!
//! # When the host was away
//!
//! Six rules react to the gap between two turns. Their thresholds differ, because each guards against another effect
//! of an absence, and because the more a reaction costs, the rarer it must be.
//!
//! | gap | constant | what the gap means | reaction |
//! |---|---|---|---|
//! | 2 ms | [`FIXED_RATE_GAP`] | The host may sleep between frames, so a connection carries one window per frame. | `flow/ceiling.rs` counts the frame. |
//! | 10 ms | [`READ_FIRST_GAP`] | Input has piled up, and later records may supersede earlier ones. | `turn/receive.rs` reads ahead before it calls a handler, except under `keep_latest`. |
//! | 100 ms | [`STALE_INPUT_GAP`] | Sockets may be full, so newer records wait at the publisher. | A conflating subscriber delays delivery to catch up. |
//! | 200 ms | `io::CLOSE_LINGER` | A peer may have closed with its last records still in its kernel, and a write of ours would reset them. | `io/direct/transfer.rs` reads up to 1 MiB from a full socket before it delivers a record. |
//! | 500 ms | [`STALL_GAP`] | Requests may have timed out in their sockets. | `rotation/stall.rs` delivers none before it has read their cancellations. |
//! | 1 s | [`WATCH_STEP`] | The process may have been stopped, so a peer's silence proves nothing. | The rest of the gap counts against no peer. |

use std::fmt::Debug;
use std::num::NonZeroU64;
use std::panic::RefUnwindSafe;
use std::time::{Duration, Instant};

/// With less, ordinary handler time would count as a frame. With more, a loop at 250 Hz would soon go unnoticed.
pub(crate) const FIXED_RATE_GAP: Duration = Duration::from_millis(2);
/// With less, a busy host would pay for holding records that it could handle in place. With much more, a loop at 60 Hz
/// would handle requests whose cancellation has already arrived.
pub(crate) const READ_FIRST_GAP: Duration = Duration::from_millis(10);
/// With less, ordinary frame loops would get their records late. With more, a host would get old records after a hitch.
pub(crate) const STALE_INPUT_GAP: Duration = Duration::from_millis(100);
/// With less, frame loops and slow handlers would wait for reading ahead more often. With more, requests with ordinary time-outs would be
/// handled after their callers have given up.
pub(crate) const STALL_GAP: Duration = Duration::from_millis(500);

/// The most watched time that one turn can add: 1 s. A longer gap between two turns adds no more than this.
pub const WATCH_STEP: Duration = Duration::from_secs(1);

/// The longest wait for the next turn while a deadline runs: 900 ms. This is shorter than a step, so a host
/// that wakes up slightly late causes no stall.
pub(crate) const WATCH_AGAIN: Duration = Duration::from_millis(900);
const _: () = assert!(WATCH_AGAIN.as_nanos() < WATCH_STEP.as_nanos());
/// How late a turn may be before it counts as late: 100 ms.
pub(crate) const LATENESS_ALLOWED: Duration = WATCH_STEP.saturating_sub(WATCH_AGAIN);

/// A reading of the monotonic clock, in nanoseconds since the engine was created. Never zero, so that an
/// `Option` of it needs no extra space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ClockTime(NonZeroU64);

impl Default for ClockTime {
    fn default() -> Self {
        Self::START
    }
}

impl ClockTime {
    /// The time at which the engine was created.
    pub(crate) const START: Self = Self(NonZeroU64::MIN);
    pub(crate) const END: Self = Self(NonZeroU64::MAX);

    /// Returns this time plus `span`. Saturates after five centuries.
    #[must_use]
    #[inline]
    pub(crate) const fn plus(self, span: Duration) -> Self {
        self.plus_nanos(nanos(span))
    }

    /// Returns this time minus `nanos`, but none before [`ClockTime::START`].
    #[must_use]
    #[inline]
    pub(crate) const fn minus_nanos(self, nanos: u64) -> Self {
        Self::START.plus_nanos(self.nanos_since(Self::START).saturating_sub(nanos))
    }

    /// Returns the time from `earlier` to this, or zero if `earlier` is not earlier.
    #[inline]
    pub(crate) const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.nanos_since(earlier))
    }

    /// Code that runs in every turn computes in nanoseconds, because a `Duration` costs a division.
    #[must_use]
    #[inline]
    pub(crate) const fn plus_nanos(self, nanos: u64) -> Self {
        Self(self.0.saturating_add(nanos))
    }

    #[inline]
    pub(crate) const fn nanos_since(self, earlier: Self) -> u64 {
        self.0.get().saturating_sub(earlier.0.get())
    }
}

/// A reading of the monotonic clock that the host cannot replace. It measures real durations, even if the
/// host supplies the time of its turns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct RealTime(ClockTime);

impl RealTime {
    /// The time at which the engine was created.
    pub(crate) const START: Self = Self(ClockTime::START);

    /// Returns this time plus `span`. Saturates after five centuries.
    #[must_use]
    pub(crate) const fn plus(self, span: Duration) -> Self {
        Self(self.0.plus(span))
    }

    /// Returns the time from `earlier` to this, or zero if `earlier` is not earlier.
    pub(crate) const fn since(self, earlier: Self) -> Duration {
        self.0.since(earlier.0)
    }

    #[must_use]
    #[inline]
    pub(crate) const fn plus_nanos(self, nanos: u64) -> Self {
        Self(self.0.plus_nanos(nanos))
    }

    pub(crate) const fn nanos_since(self, earlier: Self) -> u64 {
        self.0.nanos_since(earlier.0)
    }

    /// Returns whether this is `earlier`, or less than `span` later.
    #[inline]
    pub(crate) const fn is_within(self, span: Duration, earlier: Self) -> bool {
        self.0.0.get().wrapping_sub(earlier.0.0.get()) < nanos(span)
    }

    /// Returns this reading as the time of a turn, or of a call between turns.
    pub(crate) const fn as_clock(self) -> ClockTime {
        self.0
    }
}

/// Watched time in nanoseconds: the sum of what all turns so far have added.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct WatchTime(u64);

impl WatchTime {
    /// No time was watched yet.
    pub(crate) const START: Self = Self(0);

    /// Returns this time plus `span`. Saturates after five centuries.
    #[must_use]
    pub(crate) const fn plus(self, span: Duration) -> Self {
        Self(self.0.saturating_add(nanos(span)))
    }

    /// Returns the watched time from `earlier` to this, or zero if `earlier` is not earlier.
    pub(crate) const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.nanos_since(earlier))
    }

    pub(crate) const fn nanos_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// Converts a span to whole nanoseconds. Saturates after five centuries.
#[inline]
pub(crate) const fn nanos(span: Duration) -> u64 {
    if span.as_secs() >= u64::MAX / 1_000_000_000 { u64::MAX } else { span.as_nanos() as u64 }
}

/// Takes the place of the monotonic clock in this project's tests, so that budgets and waits do not depend on the load
/// of the machine.
pub trait TestClock: Debug + Sync + RefUnwindSafe {
    /// Reads the clock.
    fn now(&self) -> Instant;

    /// Announces that the engine is about to sleep in its poller, for at most `time_max`.
    fn before_sleep(&self, time_max: Duration);
}

/// The monotonic clock, counted from the creation of the engine.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    origin: Instant,
    /// What a test has put in place of the monotonic clock.
    test: Option<&'static dyn TestClock>,
    /// The last result of [`Clock::instant_again`].
    converted: (ClockTime, Instant),
}

impl Clock {
    /// Returns a clock that starts now.
    #[expect(clippy::disallowed_methods, reason = "only this module reads the clock")]
    pub(crate) fn start() -> Self {
        Self::at_origin(Instant::now())
    }

    /// Returns a clock that starts now, and takes all its readings from a test.
    pub(crate) fn of_test(clock: &'static dyn TestClock) -> Self {
        Self { test: Some(clock), ..Self::at_origin(clock.now()) }
    }

    fn at_origin(origin: Instant) -> Self {
        Self { origin, test: None, converted: (ClockTime::START, origin) }
    }

    /// Reads the clock.
    #[expect(clippy::disallowed_methods, reason = "only this module reads the clock")]
    #[inline]
    pub(crate) fn now(&self) -> RealTime {
        RealTime(self.at(self.test.map_or_else(Instant::now, TestClock::now)))
    }

    /// Call this before each poll. The clock of a test must know when the engine sleeps, because it hardly advances
    /// otherwise.
    #[inline]
    pub(crate) fn before_poll(&self, timeout: Option<Duration>) {
        if let Some(clock) = self.test.filter(|_| timeout != Some(Duration::ZERO)) {
            clock.before_sleep(timeout.unwrap_or(Duration::MAX));
        }
    }

    /// Returns the instant at which this clock shows `time`.
    pub(crate) fn instant(&self, time: ClockTime) -> Instant {
        self.origin + time.since(ClockTime::START)
    }

    /// Returns the instant of a time that is often the same as in the last call.
    #[inline]
    pub(crate) fn instant_again(&mut self, time: ClockTime) -> Instant {
        if self.converted.0 != time {
            self.converted = (time, self.instant(time));
        }
        self.converted.1
    }

    /// Returns what this clock showed at `instant`. An instant before the start counts as the start.
    pub(crate) fn at(&self, instant: Instant) -> ClockTime {
        ClockTime::START.plus(instant.saturating_duration_since(self.origin))
    }
}

/// A turn's view of time: one reading of the clock, and the watched time that results.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Moment {
    /// The clock time of this turn. Never earlier than that of the turn before.
    pub(crate) now: ClockTime,
    /// All watched time up to this turn.
    pub(crate) watched: WatchTime,
    /// The clock time since the turn before, in nanoseconds.
    pub(crate) gap_nanos: u64,
    /// The time of the last turn that came after a gap of more than one step. Without such a gap, the time of
    /// the start. All time from `watching_since` to `now` was watched.
    pub(crate) watching_since: ClockTime,
}

impl Moment {
    pub(crate) fn gap(&self) -> Duration {
        Duration::from_nanos(self.gap_nanos)
    }
    /// Returns when the next turn must come, so that the watched time reaches `until` without a gap.
    pub(crate) fn watches(&self, until: WatchTime) -> ClockTime {
        self.now.plus_nanos(until.nanos_since(self.watched).min(nanos(WATCH_AGAIN)))
    }
}

/// Counts watched time and stalls.
#[derive(Debug)]
pub(crate) struct Watch {
    moment: Moment,
    stalls: u64,
    unwatched: Duration,
    longest_gap_nanos: u64,
    /// The last stalls. The newest is at `stalls - 1`, modulo the length.
    recent_stalls: [Stall; STALLS_KEPT],
}

/// A turn that came too late.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stall {
    /// The time of the late turn.
    pub(crate) until: ClockTime,
    /// The unwatched part of the gap before the late turn.
    pub(crate) unwatched: Duration,
}

/// How many stalls are kept.
const STALLS_KEPT: usize = 16;

impl Watch {
    /// Returns a watch that starts at `now` with no watched time.
    pub(crate) fn start(now: ClockTime) -> Self {
        let moment = Moment { now, watched: WatchTime::START, gap_nanos: 0, watching_since: now };
        let recent_stalls = [Stall { until: now, unwatched: Duration::ZERO }; STALLS_KEPT];
        Self { moment, stalls: 0, unwatched: Duration::ZERO, longest_gap_nanos: 0, recent_stalls }
    }

    /// Takes a turn's clock reading. If the clock went back, no time has passed.
    #[inline]
    pub(crate) fn advance(&mut self, now: ClockTime) -> Moment {
        let moment = &mut self.moment;
        let gap = now.nanos_since(moment.now);
        if gap > nanos(WATCH_STEP) {
            moment.watching_since = now;
        }
        self.longest_gap_nanos = self.longest_gap_nanos.max(gap);
        (moment.now, moment.gap_nanos) = (now.max(moment.now), gap);
        moment.watched.0 += gap.min(nanos(WATCH_STEP));
        *moment
    }

    /// Counts this turn as a stall. The caller has checked that the turn came more than [`LATENESS_ALLOWED`]
    /// late, and more than one step after the last turn. Returns how much time was not watched.
    pub(crate) fn note_stall(&mut self) -> Duration {
        let unwatched = self.moment.gap().saturating_sub(WATCH_STEP);
        self.recent_stalls[self.stalls as usize % STALLS_KEPT] = Stall { until: self.moment.now, unwatched };
        self.stalls += 1;
        self.unwatched += unwatched;
        unwatched
    }

    /// Returns the last turn's moment.
    pub(crate) fn moment(&self) -> Moment {
        self.moment
    }

    /// Returns the last stalls, newest first.
    pub(crate) fn recent_stalls(&self) -> impl Iterator<Item = Stall> {
        let newest_first = (0..self.stalls).rev().take(STALLS_KEPT);
        newest_first.map(|number| self.recent_stalls[number as usize % STALLS_KEPT])
    }

    /// Returns how many turns came too late.
    pub(crate) fn stalls(&self) -> u64 {
        self.stalls
    }

    /// Returns the unwatched time of all stalls.
    pub(crate) fn unwatched(&self) -> Duration {
        self.unwatched
    }

    /// Returns the longest gap between two turns.
    pub(crate) fn longest_gap(&self) -> Duration {
        Duration::from_nanos(self.longest_gap_nanos)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: f64) -> ClockTime {
        ClockTime::START.plus(Duration::from_secs_f64(seconds))
    }

    #[test]
    fn a_turn_adds_at_most_one_step_of_watched_time() {
        let mut watch = Watch::start(at(0.0));
        assert_eq!(watch.advance(at(0.4)).watched, WatchTime::START.plus(Duration::from_millis(400)));
        let after_sleep = watch.advance(at(3.0 * 3600.0));
        assert_eq!(after_sleep.watched, WatchTime::START.plus(Duration::from_millis(1400)));
        assert_eq!(after_sleep.watching_since, after_sleep.now);
        assert_eq!((watch.stalls(), watch.note_stall()), (0, after_sleep.gap() - WATCH_STEP));
        assert_eq!(watch.stalls(), 1);
        assert_eq!(watch.longest_gap(), after_sleep.gap());
        assert_eq!(watch.unwatched(), after_sleep.gap() - WATCH_STEP);
    }

    #[test]
    fn a_gap_of_exactly_one_step_is_fully_watched() {
        let mut watch = Watch::start(at(0.0));
        let moment = watch.advance(at(1.0));
        assert_eq!(moment.watched, WatchTime::START.plus(WATCH_STEP));
        assert_eq!(moment.watching_since, at(0.0));
    }

    #[test]
    fn a_clock_reading_that_goes_back_adds_no_time() {
        let mut watch = Watch::start(at(5.0));
        watch.advance(at(6.0));
        let back = watch.advance(at(2.0));
        assert_eq!((back.now, back.gap()), (at(6.0), Duration::ZERO));
        assert_eq!(watch.moment(), back);
    }

    #[test]
    fn the_newest_16_stalls_are_kept_newest_first() {
        let mut watch = Watch::start(at(0.0));
        for late in 1..=20_u32 {
            watch.advance(watch.moment().now.plus(WATCH_STEP * (late + 1)));
            watch.note_stall();
            let unwatched: Vec<_> = watch.recent_stalls().map(|stall| stall.unwatched.as_secs()).collect();
            let expected: Vec<_> = (1..=u64::from(late)).rev().take(16).collect();
            assert_eq!(unwatched, expected);
            assert_eq!(watch.recent_stalls().next().unwrap().until, watch.moment().now);
        }
    }

    #[test]
    fn a_time_beyond_five_centuries_saturates() {
        let end = ClockTime::START.plus(Duration::MAX);
        assert_eq!(end.since(ClockTime::START), Duration::from_nanos(u64::MAX - 1));
        assert_eq!(end.plus(Duration::from_secs(1)), end);
        assert_eq!(ClockTime::START.plus(Duration::from_secs(1 << 40)), end);
    }

    #[test]
    fn a_clock_time_converts_to_an_instant_and_back() {
        let clock = Clock::start();
        let instant = clock.origin + Duration::from_millis(1_234);
        assert_eq!(clock.at(instant), ClockTime::START.plus(Duration::from_millis(1_234)));
        assert_eq!(clock.instant(clock.at(instant)), instant);
    }

    #[test]
    fn time_before_the_start_reads_as_the_start() {
        let early = Clock::start();
        let late = Clock::at_origin(early.origin + Duration::from_secs(9));
        assert_eq!(late.at(early.origin), ClockTime::START);
        assert!(early.now() >= RealTime::START);
    }
}
