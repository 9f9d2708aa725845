//! All STREAM sessions of one engine, with their listeners and diallers. An idle session holds no buffer.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::dial::backoff::Backoff;
use super::session_view::{Session, SessionEnd, SessionId};
use super::stats::totals::Tally;
use super::stats::traffic::Sent;
use crate::clock::{ClockTime, WatchTime};
use crate::collections::slots::{EngineNumber, Key, Slots};
use crate::config::Config;
use crate::flow::Buffers;
use crate::io::tcp::{Listener, Stream};
use crate::name::ChannelName;
use crate::requests::incoming::Replies;
use crate::requests::outgoing::Requests;
use crate::rotation::{AccountKey, LaneKey};
use crate::wire::HostState;

/// The rotation knows a session by its index plus this number, and a ZeroMQ lane by a lower one.
pub(crate) const FIRST_OWNER: u32 = 1 << 31;

/// The settings of a listener or dialler. Its builder documents them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) payload_bytes_max: u32,
    pub(crate) queue_bytes_max: u32,
    pub(crate) sessions_max: u32,
    pub(crate) ping_interval: Duration,
    pub(crate) silence_time_max: Duration,
    pub(crate) frame_time_max: Duration,
    pub(crate) write_time_max: Duration,
}

/// A listener or a dialler.
#[derive(Debug)]
pub(crate) struct Origin {
    pub(crate) channel: ChannelName,
    /// The address that it listens at, or dials.
    pub(crate) address: SocketAddr,
    pub(crate) role: Role,
    pub(crate) limits: Limits,
    /// Its sessions that are open.
    pub(crate) open: u32,
    /// Whether a [`Timer::Origin`] is set for it.
    pub(crate) is_due: bool,
    pub(crate) totals: SessionTotals,
    /// Whether the host drains this listener alone.
    pub(crate) is_draining: bool,
}

impl Origin {
    /// Returns the state that its sessions meet, if the host is in this one.
    #[inline]
    pub(crate) fn state(&self, host: HostState) -> HostState {
        if self.is_draining && host.admits() { HostState::Draining } else { host }
    }
}

#[derive(Debug)]
pub(crate) enum Role {
    Listener(Listener),
    /// `has_failed` says whether the host knows of the present outage.
    Dialler {
        backoff: Backoff,
        has_failed: bool,
    },
}

/// The counts of a listener or dialler since it was registered.
#[derive(Debug, Clone)]
pub(crate) struct SessionTotals {
    pub(crate) opened: u64,
    /// Connections that a listener refused, or attempts of a dialler that failed.
    pub(crate) failed: u64,
    pub(crate) closed: Tally<9>,
    pub(crate) received: Sent,
    pub(crate) sent: Sent,
}

impl Default for SessionTotals {
    fn default() -> Self {
        Self {
            opened: 0,
            failed: 0,
            closed: Tally::of(SessionEnd::NAMES),
            received: Sent::default(),
            sent: Sent::default(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Dialled or accepted. The host does not know it.
    Connecting,
    Open,
    /// The host has got its end. The last frames leave, and input is discarded: closing a socket with unread
    /// input resets the connection, which can destroy these frames.
    Closing,
}

/// What is known of the end of a socket's input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum InputEnd {
    Unknown,
    Reported,
    Read,
}

/// Bytes that wait, in a buffer that is borrowed only meanwhile.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    buffer: Vec<u8>,
    at: usize,
}

impl Backlog {
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.buffer[self.at..]
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Returns the buffer to append to.
    pub(crate) fn tail(&mut self, buffers: &mut Buffers) -> &mut Vec<u8> {
        if self.buffer.capacity() == 0 {
            self.buffer = buffers.take();
        } else if self.at > self.buffer.len() / 2 {
            self.buffer.drain(..std::mem::take(&mut self.at));
        }
        &mut self.buffer
    }

    pub(crate) fn consume(&mut self, bytes: usize, buffers: &mut Buffers) {
        self.at += bytes;
        if bytes > 0 && self.at == self.buffer.len() {
            buffers.give_back(std::mem::take(self).buffer);
        }
    }
}

/// The TCP connection of a session.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) session: Arc<Session>,
    pub(crate) origin: Key,
    pub(crate) stream: Stream,
    pub(crate) stage: Stage,
    pub(crate) lane: LaneKey,
    pub(crate) account: AccountKey,
    pub(crate) input: Backlog,
    pub(crate) output: Backlog,
    pub(crate) input_end: InputEnd,
    pub(crate) opened_at: ClockTime,
    /// When bytes last arrived, and how many pings were sent since.
    pub(crate) heard_at: WatchTime,
    pub(crate) pings: u32,
    /// Since when the first frame of `input` waits for its end.
    pub(crate) unfinished_since: Option<WatchTime>,
    /// Since when the socket has taken nothing of `output`.
    pub(crate) stuck_since: Option<WatchTime>,
    /// Whether a call was refused, and the host waits for room.
    pub(crate) wants_room: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The next ping of a session.
    Beat(Key),
    /// The time limit of an attempt to connect.
    Dial(Key),
    /// The time limit of a closing session.
    Close(Key),
    /// A listener accepts, or a dialler dials.
    Origin(Key),
}

#[derive(Debug)]
pub(crate) struct Sessions {
    pub(crate) origins: Slots<Origin>,
    pub(crate) links: Slots<Link>,
    /// How many of the links are closing.
    pub(crate) closing: usize,
    /// Sessions have a number of their own, so their requests and tokens are never taken for those of peers.
    pub(crate) engine: EngineNumber,
    pub(crate) requests: Requests,
    pub(crate) replies: Replies,
    /// An entry can outlive its session.
    pub(crate) timers: BinaryHeap<Reverse<(ClockTime, Timer)>>,
    /// Sessions whose output will be written soon.
    pub(crate) unflushed: Vec<Key>,
    /// Sessions that a leaving host closes now, unless they have an open request or unread input.
    pub(crate) draining: BTreeSet<Key>,
    /// Listeners that the host drains, with their deadlines, until it has heard that they are done.
    pub(crate) drains: Vec<(Key, Option<ClockTime>)>,
    pub(crate) buffers: Buffers,
    /// Every socket is read into this buffer.
    pub(crate) scratch: Vec<u8>,
}

impl Sessions {
    pub(crate) fn new(config: &Config) -> Self {
        let engine = EngineNumber::next();
        Self {
            origins: Slots::new(),
            links: Slots::new(),
            closing: 0,
            engine,
            requests: Requests::new(config.requests_max, engine),
            replies: Replies::new(config.replies_max, engine),
            timers: BinaryHeap::new(),
            unflushed: Vec::new(),
            draining: BTreeSet::new(),
            drains: Vec::new(),
            buffers: Buffers::default(),
            scratch: Vec::new(),
        }
    }

    #[inline]
    pub(crate) fn is_unused(&self) -> bool {
        self.origins.len() + self.links.len() == 0
    }

    /// Returns the key of a session of this engine.
    pub(crate) fn key(&self, id: SessionId) -> Key {
        if id.engine == self.engine { id.key } else { Key::NOTHING }
    }

    /// Returns an open session, with its listener or dialler.
    #[inline]
    pub(crate) fn open(&mut self, key: Key) -> Option<(&mut Link, &mut Origin)> {
        let link = self.links.get_mut(key).filter(|link| link.stage == Stage::Open)?;
        let origin = self.origins.get_mut(link.origin)?;
        Some((link, origin))
    }

    /// Returns whether a session was accepted, and its host or its listener leaves.
    pub(crate) fn is_leaving(&self, key: Key, host: HostState) -> bool {
        let origin = self.links.get(key).and_then(|link| self.origins.get(link.origin));
        origin.is_some_and(|it| matches!(it.role, Role::Listener(_)) && it.state(host).is_leaving())
    }

    pub(crate) fn set_timer(&mut self, at: ClockTime, timer: Timer) {
        // A link has only a few entries. Clients that come and go must not pile up theirs until they are due.
        if self.timers.len() >= 8 * (self.links.len() + self.origins.len()) {
            self.timers.retain(|Reverse((_, timer))| match *timer {
                Timer::Beat(key) | Timer::Dial(key) | Timer::Close(key) => self.links.get(key).is_some(),
                Timer::Origin(key) => self.origins.get(key).is_some(),
            });
        }
        self.timers.push(Reverse((at, timer)));
    }

    /// Lets a listener accept or a dialler dial at this time, unless a time is set already.
    pub(crate) fn wake_origin(&mut self, key: Key, at: ClockTime) {
        if self.origins.get_mut(key).is_some_and(|origin| !std::mem::replace(&mut origin.is_due, true)) {
            self.set_timer(at, Timer::Origin(key));
        }
    }
}
