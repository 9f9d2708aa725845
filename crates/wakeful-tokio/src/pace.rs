//! Makes tasks yield whose calls and streams never have to wait.
//!
//! tokio lets a task make 128 steps before it yields. If each step computes for 100 ms, a driver on the same thread
//! would not turn for 13 s, and the peers would judge this host. So time uses up the task's budget, too.

use std::task::{Context, Poll};

use tokio::task::coop::{self, RestoreOnPending};

use crate::clock;

const SLICE_NANOS: i64 = 10_000_000;
/// The whole budget of a task. An unconstrained task has no end of it.
const STEPS_MAX: usize = 128;
/// Of the small calls of a burst, one in so many is charged. With fewer, a task would yield before its batch has a useful size. With more,
/// other tasks would wait longer.
const CALLS_PER_STEP: u8 = 8;
const SMALL_BYTES_MAX: usize = 1 << 10;

pub(crate) struct Pace {
    slice_end: i64,
    calls: u8,
}

impl Pace {
    pub(crate) fn new() -> Self {
        Self { slice_end: clock::coarse_nanos() + SLICE_NANOS, calls: 0 }
    }

    /// Returns whether a call of a burst goes without a charge.
    #[inline]
    pub(crate) fn skips_step(&mut self, parts: &[&[u8]]) -> bool {
        self.calls = self.calls.wrapping_add(1);
        !self.calls.is_multiple_of(CALLS_PER_STEP) && matches!(parts, [only] if only.len() <= SMALL_BYTES_MAX)
    }

    /// Charges the task for one step. After the end of a slice, the task yields at its next step. Returns the coarse time.
    #[inline]
    pub(crate) fn charge(&mut self, step: &RestoreOnPending, context: &mut Context<'_>) -> i64 {
        step.made_progress();
        let now = clock::coarse_nanos();
        if now >= self.slice_end {
            self.end_slice(now, context);
        }
        now
    }

    #[cold]
    fn end_slice(&mut self, now: i64, context: &mut Context<'_>) {
        self.slice_end = now + SLICE_NANOS;
        for _ in (0..STEPS_MAX).take_while(|_| coop::has_budget_remaining()) {
            if let Poll::Ready(step) = coop::poll_proceed(context) {
                step.made_progress();
            }
        }
    }
}
