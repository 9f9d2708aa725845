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
    /// It is time to check the socket of a silent peer for unread records.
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

pub(crate) type Due = Option<(ClockTime, DueReason)>;

/// When the first of the tasks is due that records do not concern.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Chores {
    pub(crate) due: Due,
    /// None of them has a step to take before this time, unless the count of changes rises.
    pub(crate) idle_until: ClockTime,
    pub(crate) changes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Schedule {
    /// When the next turn is due, as last reported to the host.
    pub(crate) reported: Due,
    /// `None` if a call of the host or a wake-up may have changed that since. Otherwise a turn before this time has nothing to do.
    pub(crate) idle_until: Option<ClockTime>,
    /// Counts the changes beyond the usual flow of records. Those can give any task work.
    pub(crate) changes: u64,
    /// The last look at the tasks to which that flow gives none.
    pub(crate) chores: Chores,
    /// The engine expects the next turn by this time. Only a much later turn can be a stall.
    pub(crate) wanted_at: Option<ClockTime>,
    /// The number of the task with which the next turn begins.
    pub(crate) cursor: u8,
    /// Whether the budget has ended the last turn.
    pub(crate) was_cut: bool,
    /// Whether it has, although that turn did nothing but passes over lists.
    pub(crate) has_only_passes: bool,
    /// How long the host leaves work waiting between two turns, and the last gap, in nanoseconds.
    pace: u64,
    last_gap: u64,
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
    /// Call this on every path that may give a chore work, or make one due sooner.
    #[inline]
    pub(crate) fn note_change(&mut self) {
        self.changes += 1;
    }
    /// Takes the gap before a turn. An idle host sleeps for long, and a busy one may be late once. So only a host that
    /// leaves work waiting after a long gap, for another long gap, has a slow pace.
    #[inline]
    pub(crate) fn note_gap(&mut self, gap: u64) {
        let last_gap = std::mem::replace(&mut self.last_gap, gap);
        self.pace = gap.min(if self.was_cut { last_gap } else { self.pace });
    }

    pub(crate) fn pace(&self) -> Duration {
        Duration::from_nanos(self.pace).min(WATCH_STEP)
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
