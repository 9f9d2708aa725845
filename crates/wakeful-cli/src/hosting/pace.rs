//! Repeated points in time.

use std::time::{Duration, Instant};

/// A point in time that repeats at a fixed interval. Missed points are skipped.
pub struct Pace {
    pub next: Instant,
    every: Duration,
}

impl Pace {
    pub fn new(began: Instant, every: Duration) -> Self {
        Self { next: began + every, every }
    }

    pub fn is_due(&mut self, now: Instant) -> bool {
        if now < self.next {
            return false;
        }
        self.next += self.every;
        if self.next <= now {
            self.next = now + self.every;
        }
        true
    }
}
