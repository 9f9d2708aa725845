//! A listening socket, and the bounds on its handshakes. This module must not know what a link carries.

use std::collections::VecDeque;
use std::time::Duration;

use super::handshake::Own;
use super::link::Links;
use super::publisher::Publisher;
use crate::clock::WatchTime;
use crate::collections::slots::Key;
use crate::io::ipc::TemporaryPath;
use crate::io::stream;
use crate::tls::Tls;

/// The watched time in which an accepted connection must complete ZeroMQ's handshake and, unless it leads to a
/// subscriber, bring its first record.
const OPENING_PATIENCE: Duration = Duration::from_secs(20);
/// The most handshakes of one listener. Further connections wait in the kernel.
pub(super) const OPENINGS_MAX: usize = 1024;
/// A dialler that has left its next step undone for this time gives way to a connection that waits. So strangers cannot
/// keep peers out, and a crowd of peers does not push out its own members, however slowly the host turns.
const OPENING_SAFE: Duration = Duration::from_secs(1);
/// How long a listener rests when it has found no file descriptor.
pub(super) const REST: Duration = Duration::from_millis(100);

/// Whether connections wait in the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Backlog {
    Empty,
    Maybe,
    RestsUntil(WatchTime),
}

pub(super) struct Listener {
    /// `None` once the lane is closed. A publisher stays until its subscribers have their last messages.
    pub(super) socket: Option<stream::Listener>,
    /// The place of a lane that listens at `ipc://*`.
    pub(super) path: Option<TemporaryPath>,
    pub(super) owner: u32,
    pub(super) own: Own,
    pub(super) frame_bytes_max: u32,
    pub(super) backlog: Backlog,
    /// When each link that is opening was accepted, the oldest first. Some have opened or ended since.
    pub(super) openings: VecDeque<(WatchTime, Key)>,
    /// Since when each of them has waited for its dialler, the longest wait first. Some entries are out of date.
    pub(super) awaited: VecDeque<(WatchTime, Key)>,
    /// How many are still opening.
    pub(super) opening: usize,
    pub(super) publisher: Option<Publisher>,
    /// Whether it is on the list of listeners that each turn looks at.
    pub(super) is_attended: bool,
    /// The settings for the next connections.
    pub(super) tls: Option<Tls>,
    /// Whether it waits among the handshakes of TLS for its time to accept.
    pub(super) is_queued: bool,
}

impl Listener {
    pub(super) fn note_opening(&mut self, links: &Links, link: Key, now: WatchTime) {
        if self.openings.len() >= 2 * OPENINGS_MAX {
            self.openings.retain(|(_, link)| is_opening(links, *link));
        }
        self.openings.push_back((now, link));
        self.opening += 1;
    }

    pub(super) fn note_awaited(&mut self, links: &Links, link: Key, now: WatchTime) {
        if self.awaited.len() >= 8 * OPENINGS_MAX {
            self.awaited.retain(|entry| is_awaited(links, *entry));
        }
        self.awaited.push_back((now, link));
    }

    /// Returns the link that has waited for its dialler for the longest time, and since when.
    pub(super) fn idlest(&mut self, links: &Links) -> Option<(WatchTime, Key)> {
        while !is_awaited(links, *self.awaited.front()?) {
            self.awaited.pop_front();
        }
        self.awaited.front().copied()
    }

    /// Returns the link that has been opening for the longest time, and since when.
    pub(super) fn oldest(&mut self, links: &Links) -> Option<(WatchTime, Key)> {
        while !is_opening(links, self.openings.front()?.1) {
            self.openings.pop_front();
        }
        self.openings.front().copied()
    }

    /// Returns a link whose time to open is over.
    pub(super) fn overdue(&mut self, links: &Links, now: WatchTime) -> Option<Key> {
        self.oldest(links).filter(|(since, _)| now.since(*since) >= OPENING_PATIENCE).map(|(_, link)| link)
    }

    /// Returns from when on it may accept, if connections may wait.
    pub(super) fn accepts_at(&mut self, links: &Links, now: WatchTime) -> Option<WatchTime> {
        let rested = match self.backlog {
            Backlog::Empty => return None,
            Backlog::Maybe => now,
            Backlog::RestsUntil(until) => until,
        };
        if self.opening < OPENINGS_MAX {
            return Some(rested);
        }
        self.idlest(links).map(|(since, _)| since.plus(OPENING_SAFE).max(rested))
    }

    /// Returns when it has work without a wake-up.
    pub(super) fn due_at(&mut self, links: &Links, now: WatchTime) -> Option<WatchTime> {
        let overdue = self.oldest(links).map(|(since, _)| since.plus(OPENING_PATIENCE));
        let publisher = self.publisher.as_ref().filter(|_| self.socket.is_some());
        let tidied = publisher.and_then(|it| if it.is_tidy() { it.counts_at } else { Some(now) });
        [self.accepts_at(links, now), overdue, tidied].into_iter().flatten().min()
    }
}

fn is_opening(links: &Links, link: Key) -> bool {
    links.all.get(link).is_some_and(|link| link.is_opening)
}

fn is_awaited(links: &Links, (since, link): (WatchTime, Key)) -> bool {
    links.all.get(link).is_some_and(|link| link.is_opening && link.awaited_since == Some(since))
}
