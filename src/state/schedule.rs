//! What one turn leaves to the next: when that is due, where it goes on, and how long urgent work has waited.

use std::time::Duration;

use crate::clock::{ClockTime, RealTime, WATCH_STEP};

/// One step takes so many items that need no system call, such as requests that end.
pub(crate) const ITEMS_PER_STEP: usize = 16;
/// If more events than this wait, they go before all other work.
const EVENTS_AHEAD_MAX: usize = 16;

/// Why a turn is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum DueReason {
    /// Some work is left to do.
    WorkLeft,
    /// A probe or a beacon is due.
    Probe,
    /// It is time to check the lane of a silent peer for unread records.
    Look,
    /// A deadline or a handshake runs in watched time. One turn adds at most 1 s of watched time,
    /// so the next turn must come before 1 s has passed.
    Watch,
    /// The last records of an ended connection may still arrive.
    HalfClosed,
    /// Records for a peer wait for room in its full queue.
    QueueFull,
    /// A request times out.
    TimeOut,
    /// A connection attempt is due.
    Retry,
    /// The process may have free file descriptors again, or may have used up the last ones.
    Descriptors,
    /// The host is relocating or draining, and its time to stop has come. Or the drain of one registration is done.
    Leaving,
    /// A peer must be told that its messages were handled.
    Confirmation,
    /// A connection that this host ends in order has run out of time, or is done.
    Closing,
    /// A ping, a dial or a time limit of a STREAM session is due.
    Session,
    /// It is time to look for credit and buffers that a burst has left unused.
    Reclaim,
}

#[derive(Debug, Default)]
pub(crate) struct Schedule {
    /// The due time of the next turn, as last reported to the host.
    pub(crate) reported: Option<ClockTime>,
    /// The engine expects the next turn by this time. Only a much later turn can be a stall.
    pub(crate) wanted_at: Option<ClockTime>,
    /// The number of the task with which the next turn begins.
    pub(crate) cursor: u8,
    /// Whether the budget has ended the last turn.
    pub(crate) was_cut: bool,
    /// Whether it has, although that turn did nothing but passes over lists.
    pub(crate) has_only_passes: bool,
    /// How long the host leaves work waiting between two turns, and the last gap.
    pub(crate) pace: Duration,
    last_gap: Duration,
    /// How many of the waiting events the host gets before any further record.
    pub(crate) events_owed: usize,
    /// The time of the last turn that has read. Only requests that were due by then time out.
    pub(crate) read_at: ClockTime,
    /// A time before the poll of the present turn.
    pub(crate) polled_at: RealTime,
    /// When the poll began that is not complete yet, and the pass of looks at silent peers.
    pub(crate) polls_since: Option<ClockTime>,
    pub(crate) looks_since: ClockTime,
    /// When a beacon began to wait for its writes, and the count of writes that completes them.
    pub(crate) beacon: Option<(ClockTime, u64)>,
}

impl Schedule {
    /// Takes the gap before a turn. An idle host sleeps for long, and a busy one may be late once. So only a host that
    /// leaves work waiting after a long gap, for another long gap, has a slow pace.
    #[inline]
    pub(crate) fn note_gap(&mut self, gap: Duration) {
        let bound = if self.was_cut { self.last_gap } else { self.pace };
        (self.pace, self.last_gap) = (gap.min(bound).min(WATCH_STEP), gap);
    }

    /// Call this after work that may have caused many events. Returns whether it has.
    #[inline]
    pub(crate) fn note_events(&mut self, waiting: usize) -> bool {
        let is_many = waiting > EVENTS_AHEAD_MAX;
        if is_many {
            self.events_owed = waiting;
        }
        is_many
    }
}
