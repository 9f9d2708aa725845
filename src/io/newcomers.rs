//! Newcomers: the links of the direct transport and of sessions that have a handshake to complete. This module knows their
//! places at a listener, who gives way, and whose time is over. It must not know a handshake.

use std::time::Duration;

use super::acceptor::Acceptors;
use crate::clock::{LATENESS_ALLOWED, Moment, WATCH_STEP, WatchTime};
use crate::collections::slots::Key;
use crate::collections::timer_heap::TimerHeap;

/// The places of a listener. One of sessions also has those of its sessions that are free. Further connections wait in the kernel.
pub(crate) const PLACES: usize = 1024;
/// A dialler that has left its next step undone for this time gives way to a connection that waits. So strangers cannot
/// keep peers out, and a crowd of peers does not push out its own members, however slowly the host turns.
const SAFE_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Newcomer {
    Link(Key),
    Session(Key),
}

impl Newcomer {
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
    pub(crate) who: Newcomer,
    /// The position in its input up to which it is read before it ends.
    pub(crate) watermark: Option<u64>,
    acceptor: Key,
}

/// The newcomers of one listener.
pub(super) struct Places {
    taken: usize,
    /// Since when each has waited for its dialler's next step.
    awaited: TimerHeap<(WatchTime, Newcomer)>,
    /// Whether the listener rests until one of them has left or can give way.
    is_full: bool,
}

impl Places {
    pub(super) const FREE: Self = Self { taken: 0, awaited: TimerHeap::new(), is_full: false };
}

impl Acceptors {
    /// Returns whether a listener with so many places may accept, and who gives way then. Otherwise it rests.
    pub(crate) fn find_place(&mut self, key: Key, most: usize, moment: &Moment) -> (bool, Option<Newcomer>) {
        let Some(places) = self.places(key).filter(|places| places.taken >= most) else {
            return (true, None);
        };
        let idlest = places.awaited.first().map(|(idlest, _)| idlest);
        let safe_until = idlest.map_or(moment.watched, |(since, _)| since).plus(SAFE_TIME);
        if safe_until <= moment.watched {
            return (true, idlest.map(|(_, who)| who));
        }
        places.is_full = true;
        self.rest(key, moment.watches(safe_until));
        (false, None)
    }

    /// Starts the time of a newcomer, or sets it anew. A link that was dialled has no `acceptor`.
    pub(crate) fn set_time(&mut self, who: Newcomer, acceptor: Option<Key>, until: WatchTime) {
        let known = self.newcomer(who);
        let acceptor = known.map(|it| it.acceptor).or(acceptor).unwrap_or(Key::NOTHING);
        self.newcomers.set(who.index(), Entry { until, who, watermark: None, acceptor });
        if let Some(places) = self.places(acceptor) {
            places.taken += usize::from(known.is_none());
        }
    }

    pub(crate) fn newcomer(&self, who: Newcomer) -> Option<Entry> {
        self.newcomers.get(who.index()).filter(|it| it.who == who)
    }

    /// Returns the newcomer whose time is over first.
    pub(crate) fn first_newcomer(&self) -> Option<Entry> {
        self.newcomers.first().map(|(first, _)| first)
    }

    pub(crate) fn set_watermark(&mut self, who: Newcomer, watermark: Option<u64>) {
        if let Some(entry) = self.newcomer(who) {
            self.newcomers.set(who.index(), Entry { watermark, ..entry });
        }
    }

    /// Notes that the next step is the other end's, in a turn that has `used` so much time. Bytes that complete no step do not count.
    pub(crate) fn await_step(&mut self, who: Newcomer, moment: &Moment, used: Duration) {
        let Some(Entry { until, acceptor, .. }) = self.newcomer(who) else { return };
        // The time of a turn is its beginning. What a slow handler has taken since then was not the other end's.
        let since =
            moment.watched.plus(if used > LATENESS_ALLOWED { used.min(WATCH_STEP) } else { Duration::ZERO });
        // Nor was the gap before this turn, in which its last step may have waited until the time was over.
        self.set_time(
            who,
            None,
            if until <= since { since.plus(moment.gap().min(WATCH_STEP)) } else { until },
        );
        if let Some(places) = self.places(acceptor) {
            places.awaited.set(who.index(), (since, who));
        }
    }

    /// Notes that the next step is this engine's.
    pub(crate) fn await_nobody(&mut self, who: Newcomer) {
        if let Some(places) = self.newcomer(who).and_then(|it| self.places(it.acceptor)) {
            places.awaited.remove(who.index());
        }
    }

    /// Frees the place of a link, if it has one.
    pub(crate) fn leave(&mut self, who: Newcomer) {
        let Some(Entry { acceptor, .. }) = self.newcomer(who) else { return };
        self.await_nobody(who);
        self.newcomers.remove(who.index());
        let Some(places) = self.places(acceptor) else { return };
        places.taken -= 1;
        if std::mem::take(&mut places.is_full) {
            self.wake(acceptor);
        }
    }
}
