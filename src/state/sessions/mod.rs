//! The data of all sessions of one engine, with their listeners, diallers and timers. `protocol/session` acts on
//! it.
//!
//! A *group* is one listener or dialler. A *link* is one TCP connection of a group, and is a *session* while its stage
//! is [`Stage::Open`]. A group stays in its table until its last session has closed, but a closing link can outlive its
//! group. Buffers are borrowed from the engine's pool, so an idle session holds none.

mod backlog;
mod group;
mod latest;
mod link;
mod output;
mod progress;
mod round_trip;

use std::collections::BTreeSet;

pub(crate) use self::backlog::{Backlog, Fit};
pub(crate) use self::group::{Claim, Group, Limits, Port, Role, SessionTotals, network_of};
pub(crate) use self::link::{
    Arrival, Awaited, InputEnd, Linger, Open, Purpose, Reading, SessionLink, Stage, Unsent, Writing,
};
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

/// The rotation identifies a link by its index plus this offset. Lower numbers belong to the engine's other sockets.
pub(crate) const FIRST_OWNER: u32 = 1 << 31;
/// The size of one read. Smaller reads need more system calls. Larger ones leave more to copy when a share ends, and
/// need more headroom in the input budget.
pub(crate) const READ_BYTES: usize = 16 << 10;
/// How many closing links may wait for their peer's close, besides those that use a free session slot. With a larger
/// limit, clients that are refused again and again hold more file descriptors. With a smaller one, more sockets close
/// at once, and their peers may miss the last frames.
const LINGERING_MAX: usize = 1_024;

#[derive(Debug)]
pub(crate) struct Sessions {
    pub(crate) groups: Slots<Group>,
    pub(crate) links: Slots<SessionLink>,
    /// How many of the links are closing.
    pub(crate) closing: usize,
    /// How many links were accepted so far.
    pub(crate) accepted: u64,
    /// Tells the frames of the host apart. A turn, a `wait` and a `flush` each end one. It wraps around.
    pub(crate) frame: u32,
    /// Tags the ids and tokens of sessions. It differs from the number that tags those of service peers, so the two
    /// kinds are never confused.
    pub(crate) engine: EngineNumber,
    /// The requests that the host has sent, by link index.
    pub(crate) requests: Tracked<Requests>,
    /// The requests that the host has yet to answer, by link index.
    pub(crate) replies: Replies,
    /// The next heartbeat of each open session, which also checks the session's time limits.
    pub(crate) pings: Tracked<TimerHeap<(ClockTime, Key)>>,
    /// The next check of each link that is connecting or waits for its peer's close.
    pub(crate) link_timers: Tracked<TimerHeap<(ClockTime, Key)>>,
    /// When each dialler dials, and each listener opens or closes its port.
    pub(crate) wakes: Tracked<TimerHeap<(ClockTime, Key)>>,
    /// The deadline by which all sockets close. Set when the engine begins to stop.
    pub(crate) closes_at: Option<ClockTime>,
    /// The scan that brings each link up to date with its listener or dialler, and with the host.
    pub(crate) scan: Tracked<Scan>,
    /// The flush list: links whose output waits for a write.
    pub(crate) unflushed: Tracked<Worklist<Key>>,
    /// Draining sessions that may have become ready for their closing notice.
    pub(crate) draining: Tracked<BTreeSet<Key>>,
    /// The listeners that the host drains one by one, each with its deadline, until `Drained` is reported.
    pub(crate) drains: Tracked<Vec<(Key, Option<ClockTime>)>>,

    /// Whether the host has ever drained a listener. Until then, `is_leaving` needs no look-up in a serving host.
    pub(crate) has_drained: bool,

    /// The read buffer that all links share. Allocated on first use.
    pub(crate) scratch: Option<Box<[u8; READ_BYTES]>>,
}

impl Sessions {
    /// Lets each session's next broadcast leave at once.
    #[inline]
    pub(crate) fn end_frame(&mut self) {
        self.frame = self.frame.wrapping_add(1);
    }

    pub(crate) fn new(config: &Config, pending_set: &PendingSet) -> Self {
        let engine = EngineNumber::next();
        Self {
            groups: Slots::new(),
            links: Slots::new(),
            closing: 0,
            accepted: 0,
            frame: 0,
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

    /// Returns the link key in `id`. For an id of another engine, returns a key that matches no link.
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

    /// Returns whether a drain still owes this session its closing notice. That applies to the accepted sessions of a
    /// host or listener that drains or relocates.
    #[inline]
    pub(crate) fn is_leaving(&self, key: Key, host: HostState) -> bool {
        if host.admits() && !self.has_drained {
            return false;
        }
        let link = self.links.get(key).filter(|link| link.takes_frames());
        let group = link.and_then(|link| self.groups.get(link.group));
        group.is_some_and(|group| group.is_listener() && group.state(host).is_leaving())
    }

    /// Returns whether any listener has an open session.
    pub(crate) fn has_accepted(&self) -> bool {
        self.groups.iter().any(|(_, group)| group.is_listener() && group.open > 0)
    }

    /// Changes a link's stage, keeps `closing` up to date, and cancels the timer that the new stage does not use.
    pub(crate) fn set_stage(&mut self, key: Key, stage: Stage) {
        let Some(link) = self.links.get_mut(key) else { return };
        self.closing -= usize::from(link.is_closing());
        link.stage = stage;
        self.closing += usize::from(link.is_closing());
        if link.is_closing() { self.pings.remove(key.index()) } else { self.link_timers.remove(key.index()) }
    }

    /// Moves a link that has queued its last frame to [`Stage::Closing`]. Returns whether the limits on file
    /// descriptors let its socket wait for the peer's close.
    pub(crate) fn begin_closing(&mut self, key: Key, linger: Linger) -> bool {
        let Some(link) = self.links.get_mut(key) else { return false };
        let mut closing_max = LINGERING_MAX;
        let mut is_within_address_limit = true;
        if let Some(group) = self.groups.get_mut(link.group) {
            // A former session may also wait in a free slot of its listener. So the host can close thousands of
            // sessions at once without losing their last frames.
            if link.open().is_some() {
                closing_max += group.free_slots();
            }
            // Release the address's admitted slot now, so that the client can reconnect.
            if let (Some(Claim::Admitted), Some(port), Some(max)) =
                (link.claim, group.port(), link.limits.sessions_per_address_max)
            {
                link.claim = port.addresses.claim(link.remote.ip(), max, &[Claim::Closing]);
                port.addresses.release(link.remote.ip(), Claim::Admitted);
                is_within_address_limit = link.claim.is_some();
            }
        }
        self.set_stage(key, Stage::Closing(linger));
        self.closing <= closing_max && is_within_address_limit
    }

    /// Removes a link, and releases its timers, its queue memory and its address claim. A session must have been closed
    /// first, because that updates `Group::open`.
    pub(crate) fn remove(&mut self, key: Key) -> Option<SessionLink> {
        // Whatever its stage was, the link now counts in `closing` and has no heartbeat.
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

    /// Schedules the next check of a link that is connecting or waits for its peer's close. While the engine stops, the
    /// check comes no later than `closes_at`.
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
