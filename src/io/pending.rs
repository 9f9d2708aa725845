//! Pending connections: the links of the direct transport and of sessions that have a handshake to complete. This module knows their
//! slots at a listener, who gives way, and whose time is over. It must not know a handshake.

use std::time::Duration;

use super::acceptor::Acceptors;
use crate::clock::{LATENESS_ALLOWED, Moment, WATCH_STEP, WatchTime};
use crate::collections::slots::Key;
use crate::collections::timer_heap::TimerHeap;

/// The slots of a listener. One of sessions also has those of its sessions that are free. Further connections wait in the kernel.
pub(crate) const PENDING_MAX: usize = 1024;
/// A dialler that has left its next step undone for this time gives way to a connection that waits. So unauthenticated peers cannot
/// keep peers out, and a crowd of peers does not push out its own members, however slowly the host turns.
const IDLE_BEFORE_EVICTION: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PendingConnection {
    Link(Key),
    Session(Key),
}

impl PendingConnection {
    fn index(self) -> u32 {
        match self {
            Self::Link(key) => 2 * key.index(),
            Self::Session(key) => 2 * key.index() + 1,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    pub(crate) until: WatchTime,
    pub(crate) who: PendingConnection,
    /// The position in its input up to which it is read before it ends.
    pub(crate) watermark: Option<u64>,
    acceptor: Key,
}

/// The pending connections of one listener.
pub(super) struct PendingSlots {
    taken: usize,
    /// Since when each has waited for its dialler's next step.
    awaited: TimerHeap<(WatchTime, PendingConnection)>,
    /// Whether the listener rests until one of them has left or can give way.
    is_full: bool,
}

impl PendingSlots {
    pub(super) const FREE: Self = Self { taken: 0, awaited: TimerHeap::new(), is_full: false };
}

impl Acceptors {
    /// Returns whether a listener with so many slots may accept, and who gives way then. Otherwise it rests.
    pub(crate) fn find_slot(
        &mut self,
        key: Key,
        most: usize,
        moment: &Moment,
    ) -> (bool, Option<PendingConnection>) {
        let Some(slots) = self.slots(key).filter(|slots| slots.taken >= most) else {
            return (true, None);
        };
        let idlest = slots.awaited.first().map(|(idlest, _)| idlest);
        let safe_until = idlest.map_or(moment.watched, |(since, _)| since).plus(IDLE_BEFORE_EVICTION);
        if safe_until <= moment.watched {
            return (true, idlest.map(|(_, who)| who));
        }
        slots.is_full = true;
        self.rest(key, moment.watches(safe_until));
        (false, None)
    }

    /// Starts the time of a pending connection, or sets it anew. A link that was dialled has no `acceptor`.
    pub(crate) fn set_time(&mut self, who: PendingConnection, acceptor: Option<Key>, until: WatchTime) {
        let known = self.pending_connection(who);
        let acceptor = known.map(|it| it.acceptor).or(acceptor).unwrap_or(Key::NOTHING);
        self.pending.set(who.index(), Entry { until, who, watermark: None, acceptor });
        if let Some(slots) = self.slots(acceptor) {
            slots.taken += usize::from(known.is_none());
        }
    }

    pub(crate) fn pending_connection(&self, who: PendingConnection) -> Option<Entry> {
        self.pending.get(who.index()).filter(|it| it.who == who)
    }

    /// Returns the pending connection whose time is over first.
    pub(crate) fn first_pending(&self) -> Option<Entry> {
        self.pending.first().map(|(first, _)| first)
    }

    pub(crate) fn set_watermark(&mut self, who: PendingConnection, watermark: Option<u64>) {
        if let Some(entry) = self.pending_connection(who) {
            self.pending.set(who.index(), Entry { watermark, ..entry });
        }
    }

    /// Notes that the next step is the other end's, in a turn that has `used` so much time. Bytes that complete no step do not count.
    pub(crate) fn await_step(&mut self, who: PendingConnection, moment: &Moment, used: Duration) {
        let Some(Entry { until, acceptor, .. }) = self.pending_connection(who) else { return };
        // The time of a turn is its beginning. What a slow handler has taken since then was not the other end's.
        let since =
            moment.watched.plus(if used > LATENESS_ALLOWED { used.min(WATCH_STEP) } else { Duration::ZERO });
        // Nor was the gap before this turn, in which its last step may have waited until the time was over.
        self.set_time(
            who,
            None,
            if until <= since { since.plus(moment.gap().min(WATCH_STEP)) } else { until },
        );
        if let Some(slots) = self.slots(acceptor) {
            slots.awaited.set(who.index(), (since, who));
        }
    }

    /// Notes that the next step is this engine's.
    pub(crate) fn await_nobody(&mut self, who: PendingConnection) {
        if let Some(slots) = self.pending_connection(who).and_then(|it| self.slots(it.acceptor)) {
            slots.awaited.remove(who.index());
        }
    }

    /// Frees the slot of a link, if it has one.
    pub(crate) fn leave(&mut self, who: PendingConnection) {
        let Some(Entry { acceptor, .. }) = self.pending_connection(who) else { return };
        self.await_nobody(who);
        self.pending.remove(who.index());
        let Some(slots) = self.slots(acceptor) else { return };
        slots.taken -= 1;
        if std::mem::take(&mut slots.is_full) {
            self.wake(acceptor);
        }
    }
}
