//! Measures a session's round-trip time for the host, as the median of five samples. No time-out depends on it.
//!
//! One ping is timed at a time. Pongs have no id, so they are matched by count: if two pings are unanswered when the
//! timed one is sent, the third pong from then on answers it.

use std::time::Duration;

use crate::clock::ClockTime;

/// Samples of this length or more are dropped, because they show a stall or a backlog rather than the network's delay.
/// A smaller limit would leave distant clients without a measurement.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);

/// The ping whose round trip is being measured.
#[derive(Debug, Clone, Copy)]
struct TimedPing {
    sent_at: ClockTime,
    /// How many pongs for earlier pings come first.
    pongs_before: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Stopwatch {
    /// The pings whose pongs are still expected.
    unanswered: u32,
    timed: Option<TimedPing>,
    pongs_since_heartbeat: u32,
    /// The last samples in microseconds, newest first. 0 stands for no sample.
    samples: [u32; 5],
}

impl Stopwatch {
    /// Starts to time the next ping, unless one is being timed. Only the periodic pings are timed, because the others
    /// follow much data.
    pub(crate) fn note_heartbeat(&mut self, now: ClockTime) {
        // Some clients answer many pings with one pong, which leaves `unanswered` too high for ever. Such a client
        // seems to lag although it sends one pong for each heartbeat. The count then starts again.
        let keeps_pace = std::mem::take(&mut self.pongs_since_heartbeat) == 1;
        if keeps_pace && self.timed.is_some_and(|ping| now.since(ping.sent_at) >= ROUND_TRIP_MAX) {
            self.timed = None;
            self.unanswered = 0;
        }
        self.timed.get_or_insert(TimedPing { sent_at: now, pongs_before: self.unanswered });
    }

    pub(crate) fn note_ping(&mut self) {
        self.unanswered = self.unanswered.saturating_add(1);
    }

    /// Counts a pong. Returns a sample if it answers the timed ping within [`ROUND_TRIP_MAX`].
    pub(crate) fn note_pong(&mut self, now: ClockTime) -> Option<Duration> {
        self.unanswered = self.unanswered.saturating_sub(1);
        self.pongs_since_heartbeat = self.pongs_since_heartbeat.saturating_add(1);
        let ping = self.timed.as_mut()?;
        if ping.pongs_before > 0 {
            ping.pongs_before -= 1;
            return None;
        }
        let round_trip = now.since(ping.sent_at);
        self.timed = None;
        (round_trip < ROUND_TRIP_MAX).then_some(round_trip)
    }

    /// Adds a sample, and returns the median of the last ones in microseconds. One pause of the client would distort a
    /// moving average for many pings.
    pub(crate) fn median_with(&mut self, sample: Duration) -> u32 {
        self.samples.rotate_right(1);
        self.samples[0] = (sample.as_micros() as u32).max(1);
        let mut sorted = self.samples;
        sorted.sort_unstable();
        let taken = &sorted[sorted.partition_point(|it| *it == 0)..];
        taken[(taken.len() - 1) / 2]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays 20 s. `answer` gives the time of a ping's pong. Returns the samples.
    fn play(interval: u64, answer: impl Fn(u64) -> Option<u64>) -> Vec<u128> {
        let (mut stopwatch, mut pongs, mut samples) = (Stopwatch::default(), Vec::new(), Vec::new());
        for millis in 0..20_000 {
            let now = ClockTime::START.plus(Duration::from_millis(millis));
            if millis % interval == 0 {
                stopwatch.note_heartbeat(now);
                stopwatch.note_ping();
                pongs.extend(answer(millis));
            }
            samples.extend(pongs.iter().filter(|at| **at == millis).filter_map(|_| stopwatch.note_pong(now)));
        }
        samples.iter().map(Duration::as_millis).collect()
    }

    #[test]
    fn a_round_trip_may_be_longer_than_the_interval() {
        assert_eq!(play(100, |at| Some(at + 350)), [350; 50]);
    }

    #[test]
    fn a_stall_gives_no_sample_whether_it_ends_with_one_pong_or_with_all() {
        assert_eq!(play(1_000, |at| Some(at.max(9_500) + 40)), [40; 10]);
        assert_eq!(play(1_000, |at| (at >= 9_000).then_some(at.max(9_500) + 40)), [40; 9]);
    }
}
