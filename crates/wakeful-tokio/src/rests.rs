//! Keeps the driver out of the way of a task that sends a long burst from another thread.
//!
//! Each deferred record calls for a turn, and a turn holds the lock while it writes. An idle driver would so write every few records, and
//! the sender would spend most of its time waiting for the lock. So the driver rests between turns that have only held up such a sender.

use std::time::{Duration, Instant};

/// With less, more of a sender's time would go to writes. With more, its records and any new input would wait longer.
const REST_MAX: Duration = Duration::from_micros(100);

#[derive(Default)]
pub(crate) struct Rests {
    /// While one turn after another only holds up a burst: when the first of them ended, and when the latest did.
    span: Option<(Instant, Instant)>,
}

impl Rests {
    pub(crate) fn note_turn(&mut self, has_held_up_burst: bool, now: impl FnOnce() -> Instant) {
        self.span = has_held_up_burst.then(now).map(|now| (self.span.map_or(now, |(first, _)| first), now));
    }

    /// A rest takes at most half as long as the burst has lasted, so a short burst is hardly delayed.
    pub(crate) fn is_resting(&self, now: impl FnOnce() -> Instant) -> bool {
        self.span.is_some_and(|(first, last)| now() < last + ((last - first) / 2).min(REST_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the microseconds of the rest after each turn, of which each takes 20.
    fn rests(turns: &[bool]) -> Vec<u32> {
        let (mut rests, mut now, micro) = (Rests::default(), crate::clock::now(), Duration::from_micros(1));
        let rest_after = |has_held_up_burst: &bool| {
            now += 20 * micro;
            rests.note_turn(*has_held_up_burst, || now);
            let rest = (0..1_000).find(|micros| !rests.is_resting(|| now + *micros * micro)).unwrap();
            now += rest * micro;
            rest
        };
        turns.iter().map(rest_after).collect()
    }

    #[test]
    fn the_rests_grow_with_a_burst_up_to_their_limit() {
        assert_eq!(rests(&[true; 7]), [0, 10, 25, 48, 82, 100, 100]);
    }

    #[test]
    fn any_other_turn_ends_them() {
        assert_eq!(rests(&[true, true, true, false, true, true]), [0, 10, 25, 0, 0, 10]);
    }
}
