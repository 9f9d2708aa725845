//! Decides whether a record leaves at once in spite of `deferred_flush`.
//!
//! Deferring a write to the driver's next turn pays only if further calls join it, and otherwise lengthens a round trip by
//! a fifth. Nagle's algorithm would always write the first call at once. But then each `join!` of some requests would take
//! two writes, and a third more time. So the first call after a turn leaves at once only while calls have come singly.
//!
//! A wrong prediction costs one write, or the wait for one turn. That turn may come only after the calling task's next job, because
//! tokio lets no idle worker thread poll for input while the one that did so last is busy. A task often computes after a message or
//! a published record, because it awaits no reply. So after a pause these leave at once, whatever was predicted.

/// How many calls must stay alone after a burst. With fewer, a program that mixes both would more often pay for a second
/// write. With more, lone calls would be deferred for longer.
const LONE_CALLS_MIN: u8 = 8;

/// A call is alone if it follows a one-way call by this time, even without a turn in between: nothing answers a published record. On Linux
/// this means that the coarse clock has ticked.
const BURST_GAP_NANOS: i64 = 500_000;

/// After a pause of this length, a one-way record leaves at once. With less, the write to a thousand subscribers would pass for a pause,
/// and each record of a burst would get one. With more, more lone records would wait.
const PAUSE_NANOS: i64 = 50_000_000;

#[derive(Default)]
pub(crate) struct Bursts {
    has_call_since_turn: bool,
    /// The time of the last call, in the nanoseconds of the coarse clock.
    called_at: i64,
    was_one_way: bool,
    lone_calls_missing: u8,
}

impl Bursts {
    #[inline]
    pub(crate) fn expects_lone_call(&self, now: impl FnOnce() -> i64) -> bool {
        self.lone_calls_missing == 0 && !self.is_burst(now())
    }

    #[inline]
    pub(crate) fn note_call(&mut self, now: i64, is_one_way: bool) {
        self.lone_calls_missing =
            if self.is_burst(now) { LONE_CALLS_MIN } else { self.lone_calls_missing.saturating_sub(1) };
        (self.has_call_since_turn, self.called_at, self.was_one_way) = (true, now, is_one_way);
    }

    #[inline]
    fn is_burst(&self, now: i64) -> bool {
        self.has_call_since_turn && !(self.was_one_way && now - self.called_at >= BURST_GAP_NANOS)
    }

    #[inline]
    pub(crate) fn has_paused(&self, now: i64) -> bool {
        now - self.called_at >= PAUSE_NANOS
    }

    pub(crate) fn note_turn(&mut self) {
        self.has_call_since_turn = false;
    }
}
