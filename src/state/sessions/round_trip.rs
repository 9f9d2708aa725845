//! Times one ping of a session at a time. Pongs have no id, so they are matched to pings by their count.

use std::time::Duration;

use crate::clock::ClockTime;

/// A longer wait shows a stall or a backlog, and not the delay of the link.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Stopwatch {
    unanswered: u32,
    /// When the timed ping was sent, and how many pongs come before its own.
    timed: Option<(ClockTime, u32)>,
    pongs_since_heartbeat: u32,
    /// The last samples in microseconds, the newest first, or 0.
    samples: [u32; 5],
}

impl Stopwatch {
    /// Notes that the next ping is that of a heartbeat. The others lie behind much data.
    pub(crate) fn note_heartbeat(&mut self, now: ClockTime) {
        // Some clients answer many pings with one pong. They then seem to lag, although they answer each beat.
        if std::mem::take(&mut self.pongs_since_heartbeat) == 1
            && self.timed.take_if(|(at, _)| now.since(*at) >= ROUND_TRIP_MAX).is_some()
        {
            self.unanswered = 0;
        }
        self.timed.get_or_insert((now, self.unanswered));
    }

    pub(crate) fn note_ping(&mut self) {
        self.unanswered = self.unanswered.saturating_add(1);
    }

    /// Returns the round trip, if this pong shows one.
    pub(crate) fn note_pong(&mut self, now: ClockTime) -> Option<Duration> {
        self.unanswered = self.unanswered.saturating_sub(1);
        self.pongs_since_heartbeat = self.pongs_since_heartbeat.saturating_add(1);
        let (at, before) = self.timed?;
        self.timed = before.checked_sub(1).map(|before| (at, before));
        Some(now.since(at)).filter(|time| before == 0 && *time < ROUND_TRIP_MAX)
    }

    /// Adds a sample, and returns the median of the last ones in microseconds. An average would remember one pause for long.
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
