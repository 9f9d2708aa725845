//! Deadlines that may not take effect at once, because they wait for a watermark or for the host.

use std::time::Duration;

use super::timer_heap::TimerHeap;
use crate::clock::WatchTime;

/// At most one deadline for each index of a slab. One that is over stays until it is set anew or removed, and each *pass* takes it
/// once. A pass can stop anywhere, and go on in a later turn.
#[derive(Debug, Default)]
pub(crate) struct DeadlineQueue {
    /// With the number of the last pass that has taken the entry, or zero.
    heap: TimerHeap<(WatchTime, u64)>,
    pass: u64,
}

impl DeadlineQueue {
    pub(crate) fn reserve(&mut self, count: usize) {
        self.heap.reserve(count);
    }

    pub(crate) fn set(&mut self, index: u32, until: WatchTime) {
        self.heap.set(index, (until, 0));
    }

    pub(crate) fn remove(&mut self, index: u32) {
        self.heap.remove(index);
    }

    /// Returns the index with the earliest deadline, and whether that is over.
    pub(crate) fn first(&self, now: WatchTime) -> Option<(u32, bool)> {
        self.heap.first().map(|((until, _), index)| (index, until <= now))
    }

    /// Returns when a turn must come for it. If a pass has just taken it, that is after the time `again`.
    pub(crate) fn due_at(&self, now: WatchTime, again: Duration) -> Option<WatchTime> {
        let ((until, _), _) = self.heap.first()?;
        Some(if until > now || self.is_in_pass(now) { until } else { now.plus(again) })
    }

    /// Returns whether a deadline is over that this pass has not taken.
    pub(crate) fn is_in_pass(&self, now: WatchTime) -> bool {
        self.heap.first().is_some_and(|((until, pass), _)| until <= now && pass < self.pass.max(1))
    }

    /// Takes the next deadline that is over, and returns whether an earlier pass has taken it, too. If no pass is under way, one begins.
    pub(crate) fn next(&mut self, now: WatchTime) -> Option<(u32, bool)> {
        let ((_, pass), index) = self.heap.first().filter(|((until, _), _)| *until <= now)?;
        self.pass = self.pass.max(pass + 1);
        self.heap.set(index, (now, self.pass));
        Some((index, pass > 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl DeadlineQueue {
        pub(crate) fn len(&self) -> usize {
            self.heap.len()
        }
    }

    #[test]
    fn each_pass_takes_each_deadline_that_is_over_once() {
        let at = |seconds| WatchTime::START.plus(Duration::from_secs(seconds));
        let mut queue = DeadlineQueue::default();
        for (index, seconds) in [(0, 3), (1, 1), (2, 2), (3, 9)] {
            queue.set(index, at(seconds));
        }
        assert_eq!((queue.next(at(0)), queue.is_in_pass(at(0))), (None, false));
        assert_eq!(queue.next(at(3)), Some((1, false)));
        // The pass goes on in a later turn.
        assert_eq!([(); 2].map(|()| queue.next(at(4))), [Some((2, false)), Some((0, false))]);
        assert!(!queue.is_in_pass(at(4)));
        assert_eq!(queue.due_at(at(4), Duration::from_secs(2)), Some(at(6)));
        queue.remove(2);
        queue.set(0, at(5));
        assert_eq!((queue.next(at(4)), queue.is_in_pass(at(4))), (Some((1, true)), false));
        assert_eq!([(); 2].map(|()| queue.next(at(5))), [Some((1, true)), Some((0, false))]);
        assert!(!queue.is_in_pass(at(5)));
    }
}
