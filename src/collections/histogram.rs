//! A histogram of time spans.

use std::time::Duration;

/// The upper bounds of the buckets, inclusive. Longer spans have one more bucket. The bounds reach from 1 µs,
/// the length of an idle turn, to 10 s, with two bounds in each power of ten.
pub(crate) const BOUNDS: [Duration; 15] = {
    let micros = [
        1, 3, 10, 30, 100, 300, 1_000, 3_000, 10_000, 30_000, 100_000, 300_000, 1_000_000, 3_000_000,
        10_000_000,
    ];
    let mut bounds = [Duration::ZERO; 15];
    let mut at = 0;
    while at < bounds.len() {
        bounds[at] = Duration::from_micros(micros[at]);
        at += 1;
    }
    bounds
};

/// How many spans fell into each bucket, and their sum.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Histogram {
    /// The last count is for spans above every bound.
    counts: [u64; BOUNDS.len() + 1],
    sum_nanos: u128,
}

impl Histogram {
    #[inline]
    pub(crate) fn add(&mut self, nanos: u64) {
        let bucket = BOUNDS.iter().take_while(|bound| (bound.as_nanos() as u64) < nanos).count();
        self.counts[bucket] += 1;
        self.sum_nanos += u128::from(nanos);
    }

    /// Returns the number of spans.
    pub(crate) fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Returns the sum of all spans.
    pub(crate) fn sum(&self) -> Duration {
        Duration::new((self.sum_nanos / 1_000_000_000) as u64, (self.sum_nanos % 1_000_000_000) as u32)
    }

    /// Returns each bound, and how many spans were not longer.
    pub(crate) fn cumulated(&self) -> [(Duration, u64); BOUNDS.len()] {
        let mut count = 0;
        std::array::from_fn(|bucket| {
            count += self.counts[bucket];
            (BOUNDS[bucket], count)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_counts_in_every_bucket_whose_bound_it_does_not_exceed() {
        let mut histogram = Histogram::default();
        for nanos in [0, 1_000, 1_001, 3_000, 10_000_000_000, 10_000_000_001] {
            histogram.add(nanos);
        }
        let cumulated = histogram.cumulated();
        assert_eq!(cumulated[0], (Duration::from_micros(1), 2));
        assert_eq!(cumulated[1], (Duration::from_micros(3), 4));
        assert_eq!(cumulated[BOUNDS.len() - 2].1, 4);
        assert_eq!(cumulated[BOUNDS.len() - 1], (Duration::from_secs(10), 5));
        assert_eq!((histogram.count(), histogram.sum()), (6, Duration::from_nanos(20_000_005_002)));
    }
}
