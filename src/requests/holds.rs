//! Measures for how long a layer has held a peer's requests back, because the peer had no room for an answer.

use std::collections::VecDeque;
use std::time::Duration;

use crate::clock::ClockTime;

/// Closer marks are merged. With more, the result would be less exact. With less, the marks would cover less time.
const MARKS_APART: Duration = Duration::from_millis(100);
/// Older marks are forgotten. These cover at least 51 s, and take 8 KiB.
const MARKS_MAX: usize = 512;

/// The holds of one peer.
#[derive(Debug, Default)]
pub(crate) struct Holds {
    /// When a hold began or ended, and the nanoseconds of all holds until then.
    marks: VecDeque<(ClockTime, u64)>,
    is_held: bool,
}

impl Holds {
    pub(crate) fn set(&mut self, is_held: bool, now: ClockTime) {
        if is_held == self.is_held {
            return;
        }
        let (total, count) = (self.total_at(now), self.marks.len());
        if count >= 2 && self.marks[count - 1].0.since(self.marks[count - 2].0) < MARKS_APART {
            self.marks.pop_back();
        } else if count == MARKS_MAX {
            self.marks.pop_front();
        }
        self.marks.push_back((now, total));
        self.is_held = is_held;
    }

    /// Returns the nanoseconds for which the peer was held between two times.
    pub(crate) fn between(&self, from: ClockTime, to: ClockTime) -> u64 {
        self.total_at(to).saturating_sub(self.total_at(from))
    }

    fn total_at(&self, time: ClockTime) -> u64 {
        let next = self.marks.partition_point(|(at, _)| *at <= time);
        match (next.checked_sub(1).map(|last| self.marks[last]), self.marks.get(next)) {
            (Some((at, total)), Some(&(_, later))) => later.min(total + time.nanos_since(at)),
            (Some((at, total)), None) => total + if self.is_held { time.nanos_since(at) } else { 0 },
            (None, first) => first.map_or(0, |(_, total)| *total),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> ClockTime {
        ClockTime::START.plus(Duration::from_millis(millis))
    }

    fn of(spans: impl Iterator<Item = (u64, u64)>) -> Holds {
        let mut holds = Holds::default();
        for (from, to) in spans {
            holds.set(true, at(from));
            holds.set(false, at(to));
        }
        holds
    }

    #[test]
    fn a_long_hold_counts_from_the_arrival_and_outlasts_short_ones() {
        let mut holds = of([(1_000, 8_000), (8_200, 8_210), (8_220, 8_230)].into_iter());
        assert_eq!(holds.between(at(3_000), at(9_000)) / 1_000_000, 5_020);
        holds.set(true, at(9_000));
        assert_eq!(holds.between(at(8_500), at(9_400)) / 1_000_000, 400);
    }

    #[test]
    fn many_short_holds_add_up_in_bounded_memory() {
        let holds = of((0..20_000).map(|number| (number * 10, number * 10 + 9)));
        assert!((8_900..=9_100).contains(&(holds.between(at(190_000), at(200_000)) / 1_000_000)));
        assert_eq!(holds.marks.len(), MARKS_MAX);
    }
}
