//! All STREAM sessions of one engine, with their listeners and diallers. An idle session holds no buffer.

mod backlog;
mod group;
mod latest;
mod link;
mod output;
mod progress;
mod round_trip;

use std::collections::BTreeSet;

pub(crate) use self::backlog::{Backlog, Fit};
pub(crate) use self::group::{Claim, Group, Limits, Port, Role, SessionTotals};
pub(crate) use self::link::{Awaited, InputEnd, Linger, Open, Reading, SessionLink, Stage, Unsent, Writing};
pub(crate) use self::output::Output;
pub(crate) use self::progress::{IN_FLIGHT_BYTES_MAX, Progress};
use super::session_view::SessionId;
use crate::clock::ClockTime;
use crate::collections::slots::{EngineNumber, Key, Slots};
use crate::collections::timer_heap::TimerHeap;
use crate::collections::worklist::{Scan, Worklist};
use crate::config::Config;

use crate::requests::incoming::Replies;
use crate::requests::outgoing::Requests;
use crate::task::{PendingSet, Task, Tracked};
use crate::wire::HostState;

/// The rotation knows a session by its index plus this number, and a socket of the table by a lower one.
pub(crate) const FIRST_OWNER: u32 = 1 << 31;
/// The most bytes of one read.
pub(crate) const READ_BYTES: usize = 16 << 10;
/// The most sockets that wait for the other end's close without the place of a session. Clients that are refused
/// again and again must not use up the file descriptors.
const LINGERING_MAX: usize = 1_024;

#[derive(Debug)]
pub(crate) struct Sessions {
    pub(crate) groups: Slots<Group>,
    pub(crate) links: Slots<SessionLink>,
    /// How many of the links are closing.
    pub(crate) closing: usize,
    /// Sessions have a number of their own, so their requests and tokens are never taken for those of peers.
    pub(crate) engine: EngineNumber,
    pub(crate) requests: Tracked<Requests>,
    pub(crate) replies: Replies,
    /// The next ping of each open session.
    pub(crate) pings: Tracked<TimerHeap<(ClockTime, Key)>>,
    /// The time limit of each link that dials, or waits for the other end's close.
    pub(crate) link_timers: Tracked<TimerHeap<(ClockTime, Key)>>,
    /// When each dialler dials, and each listener opens or closes its port.
    pub(crate) wakes: Tracked<TimerHeap<(ClockTime, Key)>>,
    /// Once the engine stops: when all sockets close.
    pub(crate) closes_at: Option<ClockTime>,
    /// The scan that brings each link up to date with its listener or dialler, and with the host.
    pub(crate) scan: Tracked<Scan>,
    /// Sessions whose output will be written soon.
    pub(crate) unflushed: Tracked<Worklist<Key>>,
    /// Sessions that a leaving host closes now, unless they have an open request or unread input.
    pub(crate) draining: Tracked<BTreeSet<Key>>,
    /// Listeners that the host drains, with their deadlines, until it has heard that they are done.
    pub(crate) drains: Tracked<Vec<(Key, Option<ClockTime>)>>,

    /// Whether the host has ever drained a listener.
    pub(crate) has_drained: bool,

    /// Every socket is read into this buffer.
    pub(crate) scratch: Option<Box<[u8; READ_BYTES]>>,
}

impl Sessions {
    pub(crate) fn new(config: &Config, pending_set: &PendingSet) -> Self {
        let engine = EngineNumber::next();
        Self {
            groups: Slots::new(),
            links: Slots::new(),
            closing: 0,
            engine,
            requests: pending_set.track(
                &[Task::SessionTimeOuts],
                Requests::new(config.requests_max, engine, pending_set.list(&[Task::SessionLateReplies])),
            ),
            replies: Replies::new(config.replies_max, engine),
            pings: pending_set.track(&[Task::Pings], TimerHeap::new()),
            link_timers: pending_set.track(&[Task::Pings, Task::SessionLimits], TimerHeap::new()),
            wakes: pending_set.track(&[Task::Ports], TimerHeap::new()),
            closes_at: None,
            scan: pending_set.list(&[Task::SessionScan]),
            unflushed: pending_set.list(&[Task::Writes]),
            draining: pending_set.list(&[Task::LeavingSessions]),
            drains: pending_set.list(&[Task::SessionDrains]),
            has_drained: false,

            scratch: None,
        }
    }

    #[inline]
    pub(crate) fn is_unused(&self) -> bool {
        self.groups.len() + self.links.len() == 0
    }

    pub(crate) fn reserve(&mut self, count: usize) {
        self.links.reserve(count);
        self.pings.reserve(count);
        self.link_timers.reserve(count);
        self.unflushed.reserve(count);
    }

    /// Returns the listeners and diallers that the host has not removed.
    pub(crate) fn registered(&self) -> impl Iterator<Item = (Key, &Group)> {
        self.groups.iter().filter(|(_, group)| !group.is_removed)
    }

    pub(crate) fn begin_scan(&mut self) {
        self.scan.begin(self.links.end());
    }

    /// Returns the key of a session of this engine.
    #[inline]
    pub(crate) fn key(&self, id: SessionId) -> Key {
        if id.engine == self.engine { id.key } else { Key::NOTHING }
    }

    /// Returns an open session, with its listener or dialler.
    #[inline]
    pub(crate) fn open(&mut self, key: Key) -> Option<(&mut SessionLink, &mut Group)> {
        let link = self.links.get_mut(key).filter(|link| link.open().is_some())?;
        // A group outlives its open sessions.
        let group = self.groups.at_mut(link.group.index())?;
        Some((link, group))
    }

    /// Returns whether a session was accepted, its host or its listener leaves, and it has no closing notice yet.
    #[inline]
    pub(crate) fn is_leaving(&self, key: Key, host: HostState) -> bool {
        if host.admits() && !self.has_drained {
            return false;
        }
        let link = self.links.get(key).filter(|link| link.takes_frames());
        let group = link.and_then(|link| self.groups.get(link.group));
        group.is_some_and(|it| it.is_listener() && it.state(host).is_leaving())
    }

    /// Returns whether any listener has an open session.
    pub(crate) fn has_accepted(&self) -> bool {
        self.groups.iter().any(|(_, group)| group.is_listener() && group.open > 0)
    }

    /// Moves a link on, and keeps the counts by stage.
    pub(crate) fn set_stage(&mut self, key: Key, stage: Stage) {
        let Some(link) = self.links.get_mut(key) else { return };
        self.closing -= usize::from(link.is_closing());
        link.stage = stage;
        self.closing += usize::from(link.is_closing());
        if link.is_closing() { self.pings.remove(key.index()) } else { self.link_timers.remove(key.index()) }
    }

    /// Frees the place of a link that has queued its last frame. Returns whether its socket may wait for the other
    /// end's close. A session may do so in a free place of its listener, so a whole match can end at once.
    pub(crate) fn begin_closing(&mut self, key: Key, linger: Linger) -> bool {
        let Some(link) = self.links.get_mut(key) else { return false };
        let (mut places, mut is_within_address) = (LINGERING_MAX, true);
        if let Some(group) = self.groups.get_mut(link.group) {
            if link.open().is_some() {
                places += group.free_slots();
            }
            let max = link.limits.sessions_per_address_max.filter(|_| link.claim == Some(Claim::Admitted));
            if let Some((port, max)) = group.port().zip(max) {
                link.claim = port.addresses.claim(link.remote.ip(), max, &[Claim::Closing]);
                port.addresses.release(link.remote.ip(), Claim::Admitted);
                is_within_address = link.claim.is_some();
            }
        }
        self.set_stage(key, Stage::Closing(linger));
        self.closing <= places && is_within_address
    }

    /// Takes a link that is not open out of every count.
    pub(crate) fn remove(&mut self, key: Key) -> Option<SessionLink> {
        self.set_stage(key, Stage::Counting(0));
        let mut link = self.links.remove(key)?;
        self.closing -= 1;
        self.link_timers.remove(key.index());
        if let Some(group) = self.groups.get_mut(link.group) {
            link.charge(group, 0);

            if let Some((port, claim)) = group.port().zip(link.claim) {
                port.addresses.release(link.remote.ip(), claim);
            }
        }
        Some(link)
    }

    /// Sets when a link that is not open, or has its closing notice, must be checked next.
    pub(crate) fn set_link_timer(&mut self, key: Key, at: ClockTime) {
        self.link_timers.set(key.index(), (self.closes_at.map_or(at, |latest| at.min(latest)), key));
    }

    /// Lets a dialler dial, or a listener open or close its port, at this time, unless a time is set already.
    pub(crate) fn wake_group(&mut self, key: Key, at: ClockTime) {
        if self.groups.get(key).is_some_and(|group| !group.is_removed)
            && self.wakes.get(key.index()).is_none()
        {
            self.wakes.set(key.index(), (at, key));
        }
    }
}
