//! The slots and deadlines of *pending connections*: links of the direct transport and of sessions whose handshake is
//! incomplete. This module knows no handshake protocol. `protocol::accepting` reads and closes the connections.
//!
//! Anyone can open a connection, so each listener has a limited number of slots. A limit alone would let 1,024 silent
//! connections lock out all real peers until the handshake time-out (a slowloris attack). So a full listener evicts the
//! connection that has been idle longest, once that has been idle for [`IDLE_BEFORE_EVICTION`]. Until then, new
//! connections wait in the kernel's accept queue.
//!
//! A connection is *idle* only while the next handshake message must come from its peer, and idle time is watched time.
//! So a crowd of real peers does not evict its own members, however slowly the host turns.

use std::time::Duration;

use super::acceptor::Acceptors;
use crate::clock::{LATENESS_ALLOWED, Moment, WATCH_STEP, WatchTime};
use crate::collections::slots::Key;
use crate::collections::timer_heap::TimerHeap;

/// The number of pending connections per listener. A session listener can also use its free session slots. With more,
/// unauthenticated peers could tie up more file descriptors and memory. With fewer, a crowd would connect more slowly,
/// and fewer silent connections would fill the listener.
pub(crate) const PENDING_MAX: usize = 1024;
/// How long a pending connection must be idle before a full listener may evict it. With less, real peers with a long
/// round trip would be evicted. With more, silent connections would keep real peers waiting longer.
const IDLE_BEFORE_EVICTION: Duration = Duration::from_secs(1);

/// Identifies a pending connection: a link of the direct transport, or that of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PendingConnection {
    Link(Key),
    Session(Key),
}

impl PendingConnection {
    /// Returns the index in the timer heaps. The two kinds have separate key spaces, so their indexes are interleaved.
    fn index(self) -> u32 {
        match self {
            Self::Link(key) => 2 * key.index(),
            Self::Session(key) => 2 * key.index() + 1,
        }
    }
}

/// The state of one pending connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    /// The handshake deadline. It must be the first field, because the timer heap uses the derived order.
    pub(crate) until: WatchTime,
    pub(crate) who: PendingConnection,
    /// While a final read is under way, the input position at which that read ends.
    pub(crate) watermark: Option<u64>,
    /// The listener whose slot the connection takes, or `Key::NOTHING` if this engine has dialled.
    acceptor: Key,
}

/// Whether a listener has a slot for another connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Vacancy {
    Free,
    /// All slots are taken, but this connection has been idle long enough to be evicted.
    Evictable(PendingConnection),
    Full,
}

impl Vacancy {
    pub(crate) fn has_slot(self) -> bool {
        self != Self::Full
    }

    pub(crate) fn evictable(self) -> Option<PendingConnection> {
        if let Self::Evictable(who) = self { Some(who) } else { None }
    }
}

/// The pending connections of one listener.
pub(super) struct PendingSlots {
    taken: usize,
    /// The idle connections, by the time since which each has waited for its peer.
    awaited: TimerHeap<(WatchTime, PendingConnection)>,
    /// Whether the listener has stopped accepting for lack of a slot, and must be woken when one is freed.
    is_full: bool,
}

impl PendingSlots {
    pub(super) const FREE: Self = Self { taken: 0, awaited: TimerHeap::new(), is_full: false };
}

impl Acceptors {
    /// Finds a slot at a listener that has `slots_max` of them. If the listener is full, this suspends it until an
    /// eviction can be possible, or a slot is freed.
    pub(crate) fn find_slot(&mut self, key: Key, slots_max: usize, moment: &Moment) -> Vacancy {
        let Some(slots) = self.slots(key).filter(|slots| slots.taken >= slots_max) else {
            return Vacancy::Free;
        };
        let idlest = slots.awaited.first().map(|(idlest, _)| idlest);
        // If no connection is idle, one may become so right now.
        let evictable_at = idlest.map_or(moment.watched, |(since, _)| since).plus(IDLE_BEFORE_EVICTION);
        match idlest {
            Some((_, who)) if evictable_at <= moment.watched => Vacancy::Evictable(who),
            _ => {
                slots.is_full = true;
                self.rest(key, moment.watches(evictable_at));
                Vacancy::Full
            }
        }
    }

    /// Sets the deadline of a pending connection, and cancels its final read. The first call adds the connection, and
    /// takes a slot of `acceptor`, which is `None` for a dialled link. Later calls ignore `acceptor`.
    pub(crate) fn set_deadline(&mut self, who: PendingConnection, acceptor: Option<Key>, until: WatchTime) {
        let known = self.pending_connection(who);
        let acceptor = known.map(|it| it.acceptor).or(acceptor).unwrap_or(Key::NOTHING);
        self.pending.set(who.index(), Entry { until, who, watermark: None, acceptor });
        if let Some(slots) = self.slots(acceptor) {
            slots.taken += usize::from(known.is_none());
        }
    }

    /// Returns the entry of a connection that is still pending. A stale key finds nothing, even if its index is reused.
    pub(crate) fn pending_connection(&self, who: PendingConnection) -> Option<Entry> {
        self.pending.get(who.index()).filter(|it| it.who == who)
    }

    /// Returns the pending connection with the earliest deadline.
    pub(crate) fn first_pending(&self) -> Option<Entry> {
        self.pending.first().map(|(first, _)| first)
    }

    /// Stores the watermark of an unfinished final read, or clears it.
    pub(crate) fn set_watermark(&mut self, who: PendingConnection, watermark: Option<u64>) {
        if let Some(entry) = self.pending_connection(who) {
            self.pending.set(who.index(), Entry { watermark, ..entry });
        }
    }

    /// Restarts the idle time of a connection, because the next handshake message must come from its peer. `used` is
    /// the time that the current turn has taken so far.
    ///
    /// Do not call this for a partial message, or a peer could avoid eviction by trickling bytes.
    pub(crate) fn await_peer(&mut self, who: PendingConnection, moment: &Moment, used: Duration) {
        let Some(Entry { until, acceptor, .. }) = self.pending_connection(who) else { return };
        // `moment` is the start of the turn. The time that a slow handler has taken since must not count against the
        // peer. One turn adds at most `WATCH_STEP` of watched time.
        let own_delay = if used > LATENESS_ALLOWED { used.min(WATCH_STEP) } else { Duration::ZERO };
        let since = moment.watched.plus(own_delay);
        // The deadline may have passed while the peer's last message waited for this turn. Give the peer that gap back.
        let until = if until <= since { since.plus(moment.gap().min(WATCH_STEP)) } else { until };
        self.set_deadline(who, None, until);
        if let Some(slots) = self.slots(acceptor) {
            slots.awaited.set(who.index(), (since, who));
        }
    }

    /// Notes that this engine must act next in a handshake. The connection is not idle, and cannot be evicted.
    pub(crate) fn await_engine(&mut self, who: PendingConnection) {
        if let Some(slots) = self.pending_connection(who).and_then(|it| self.slots(it.acceptor)) {
            slots.awaited.remove(who.index());
        }
    }

    /// Removes a connection whose handshake has completed or failed, and frees its slot.
    pub(crate) fn leave(&mut self, who: PendingConnection) {
        let Some(Entry { acceptor, .. }) = self.pending_connection(who) else { return };
        self.await_engine(who);
        self.pending.remove(who.index());
        let Some(slots) = self.slots(acceptor) else { return };
        slots.taken -= 1;
        if std::mem::take(&mut slots.is_full) {
            self.wake(acceptor);
        }
    }
}
