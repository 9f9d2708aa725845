//! Decides whether a request or an answer leaves at once in spite of `deferred_flush`.
//!
//! Deferring a write to the driver's next turn pays only if further calls join it, and otherwise lengthens a round trip by
//! a fifth. Nagle's algorithm would always write the first call at once. But then each `join!` of some requests would take
//! two writes, and a third more time. So the first call after a turn leaves at once only while calls have come singly.
//!
//! A wrong prediction costs one write, or the wait for one turn.

/// How many calls must stay alone after a burst. With fewer, a program that mixes both would more often pay for a second
/// write. With more, lone calls would be deferred for longer.
const LONE_CALLS_MIN: u8 = 8;

#[derive(Default)]
pub(crate) struct Bursts {
    has_call_since_turn: bool,
    lone_calls_missing: u8,
}

impl Bursts {
    pub(crate) fn expects_lone_call(&self) -> bool {
        !self.has_call_since_turn && self.lone_calls_missing == 0
    }

    #[inline]
    pub(crate) fn note_call(&mut self) {
        let is_burst = std::mem::replace(&mut self.has_call_since_turn, true);
        self.lone_calls_missing =
            if is_burst { LONE_CALLS_MIN } else { self.lone_calls_missing.saturating_sub(1) };
    }

    pub(crate) fn note_turn(&mut self) {
        self.has_call_since_turn = false;
    }
}
