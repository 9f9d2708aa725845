//! The direct transport: lanes that speak ZMTP on the engine's own sockets, without a thread. A dialled lane and each
//! accepted connection is a *link*, with one socket. This module must not know libzmq.
//!
//! The caller reads the records of open links. All other work happens in [`Direct::advance`], once in each turn and
//! within a bound: accepting, handshakes, filters and the ends of closed links. Handshakes of TLS cost far more, and
//! have a bound of their own in [`Direct::shake_tls`].

mod closing;
mod filters;
mod handshake;
mod input;
mod link;
mod listener;
mod opening;
mod pool;
mod publisher;
mod securing;
mod store;
#[cfg(test)]
mod tests;
mod transfer;

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::mem;
use std::time::Duration;

use mio::Registry;
use mio::event::Event;

use self::input::Unread;
use self::link::{Links, Listing, Stage};
use self::listener::{Backlog, Listener};
use super::lane::{Arrival, LaneEvent, LaneId, Limits, SubscriberCounts};
use super::stream::Stream;
use crate::clock::{Clock, ClockTime, Moment, RealTime, WATCH_STEP, WatchTime};
use crate::collections::slots::{Key, Slots};

/// The work of one turn, in units of about a quarter of a microsecond, and what each step takes of it. So a turn
/// accepts at most 64 connections, or takes 128 steps of handshakes, or 2,048 filters.
const WORK_MAX: usize = 4096;
/// A turn does as much again for each such time since the last turn, up to 1 s. With a fixed amount, a host that turns
/// seldom would get to most of a crowd only when their time is over.
const SLICE: Duration = Duration::from_millis(10);
const ACCEPT_WORK: usize = 64;
const STEP_WORK: usize = 32;
const FILTER_WORK: usize = 2;
/// The size of the buffer for a link that brings no records.
const SMALL_READ_BYTES: usize = 8 << 10;

/// This bit of its index tells the id of a listener from the id of a link.
const LISTENER_BIT: u64 = 1 << 31;

fn id_of_listener(key: Key) -> LaneId {
    LaneId(Key::from_u64(key.to_u64() | LISTENER_BIT).unwrap_or(Key::NOTHING))
}

fn key_of_listener(LaneId(key): LaneId) -> Key {
    Key::from_u64(key.to_u64() ^ LISTENER_BIT).unwrap_or(Key::NOTHING)
}

/// The sockets of one engine.
pub(super) struct Direct {
    links: Links,
    listeners: Slots<Listener>,
    limits: Limits,
    clock: Clock,
    /// The time of the last turn.
    moment: Moment,
    /// Listeners that have work now or at a set time.
    attended: Vec<Key>,
    /// What the caller has not taken yet.
    heard: VecDeque<(LaneId, LaneEvent)>,
    arrivals: VecDeque<Arrival>,
    /// Links that wait for the decision about their password.
    undecided: VecDeque<Key>,
    /// When each closing link ends at the latest.
    closing: BinaryHeap<Reverse<(RealTime, Key)>>,
    /// How many of them wait for a refused peer to close first.
    refused: usize,
    /// How many records the publishers have dropped that are gone.
    dropped: u64,
    /// Lanes with output that leaves at the next flush: publishers with a batch, and subscribers with filters.
    unflushed: Vec<LaneId>,
    /// A link has written its rest since the last turn, so it takes messages again.
    has_new_room: bool,
    /// The last poll failed.
    pub(super) is_blind: bool,
}

impl Direct {
    pub(super) fn new(limits: Limits, clock: Clock, moment: Moment) -> Self {
        Self {
            links: Links::new(),
            listeners: Slots::new(),
            limits,
            clock,
            moment,
            attended: Vec::new(),
            heard: VecDeque::new(),
            arrivals: VecDeque::new(),
            undecided: VecDeque::new(),
            closing: BinaryHeap::new(),
            refused: 0,
            dropped: 0,
            unflushed: Vec::new(),
            has_new_room: false,
            is_blind: false,
        }
    }

    pub(super) fn resets(&self) -> u64 {
        self.links.resets
    }

    pub(super) fn dropped(&self) -> u64 {
        let publishers = self.listeners.iter().filter_map(|(_, listener)| listener.publisher.as_ref());
        self.dropped + publishers.map(|publisher| publisher.dropped).sum::<u64>()
    }

    /// Handles one wake-up from the poller.
    #[inline]
    pub(super) fn woken(&mut self, registry: &Registry, event: &Event) {
        let (index, is_listener) = ((event.token().0 >> 1) as u32, event.token().0 & 1 == 1);
        if is_listener {
            if let Some(key) = self.listeners.key_at(index) {
                self.listeners[index].backlog = Backlog::Maybe;
                self.attend(key);
            }
            return;
        }
        let Some(link) = self.links.all.at_mut(index) else { return };
        if event.is_error() {
            link.stream_mut().map(Stream::note_reset);
        }
        let unread = match (event.is_read_closed() || event.is_error(), event.is_readable()) {
            (true, _) => Unread::ToTheEnd,
            (false, true) => Unread::Maybe,
            (false, false) => Unread::Nothing,
        };
        link.input.unread = link.input.unread.max(unread);
        let is_open = matches!(link.stage, Stage::Open(_) | Stage::Spoiled(_));
        if is_open && link.wants_room() && event.is_writable() && self.links.flush(registry, index) {
            self.links.want_room(registry, index, false);
            self.has_new_room = true;
        }
        if !is_open || unread != Unread::Nothing {
            self.links.attend(index);
        }
    }

    /// Does the work of a turn that is not the caller's.
    #[inline]
    pub(super) fn advance(&mut self, registry: &Registry, moment: &Moment) {
        (self.moment, self.has_new_room) = (*moment, false);
        self.flush(registry);
        if !(self.links.busy.is_empty() && self.attended.is_empty() && self.closing.is_empty()) {
            self.work(registry);
        }
    }

    fn work(&mut self, registry: &Registry) {
        // Links that have begun come first, but leave a part of the turn to the listeners.
        let whole =
            WORK_MAX * (1 + (self.moment.gap.min(WATCH_STEP).as_millis() / SLICE.as_millis()) as usize);
        let kept = if self.attended.is_empty() { 0 } else { whole / 4 };
        let mut left = whole - kept;
        for _ in 0..self.links.busy.len() {
            let Some(index) = self.links.busy.pop_front() else { break };
            if self.links.all.at_mut(index).is_some_and(|link| mem::take(&mut link.is_busy)) {
                self.step(registry, index, &mut left);
            }
            if left == 0 {
                break;
            }
        }
        self.end_overdue(registry);
        left = (left + kept).max(whole / 4);
        // Each turn begins with another listener, so that a flood at one does not starve the others.
        let first = usize::from(self.attended.len() > 1);
        self.attended.rotate_left(first);
        let mut at = 0;
        while let Some(&key) = self.attended.get(at) {
            self.tend(registry, key, &mut left);
            let now = self.moment.watched;
            let is_attended = self.listeners.get_mut(key).is_some_and(|listener| {
                listener.is_attended = listener.due_at(&self.links, now).is_some();
                listener.is_attended
            });
            if is_attended {
                at += 1;
            } else {
                self.attended.remove(at);
            }
        }
    }

    /// Takes the next step of a link that is not open.
    fn step(&mut self, registry: &Registry, index: u32, left: &mut usize) {
        *left = left.saturating_sub(STEP_WORK);
        if self.links.all[index].is_securing() {
            return self.links.attend(index);
        }
        self.links.turn_to(index);
        if let Stage::Shaking(_) = self.links.all[index].stage {
            self.shake(registry, index);
        }
        match self.links.all.at(index).map(|link| &link.stage) {
            Some(Stage::Silent(_)) => self.await_record(registry, index),
            Some(Stage::Subscribed) => self.serve_subscriber(registry, index, left),
            Some(Stage::Closing { .. }) => self.go_on_closing(registry, index),
            _ => {}
        }
    }

    fn attend(&mut self, key: Key) {
        if self.listeners.get_mut(key).is_some_and(|listener| !mem::replace(&mut listener.is_attended, true))
        {
            self.attended.push(key);
        }
    }

    /// Returns the earliest watched time at which a listener has work.
    #[inline]
    fn listeners_due_at(&mut self) -> Option<WatchTime> {
        if self.attended.is_empty() {
            return None;
        }
        let (links, now) = (&self.links, self.moment.watched);
        self.attended.iter().filter_map(|key| self.listeners.get_mut(*key)?.due_at(links, now)).min()
    }

    /// Returns when a time limit of a listener needs a turn.
    #[inline]
    pub(super) fn watch_at(&mut self) -> Option<ClockTime> {
        self.listeners_due_at().map(|at| self.moment.watches(at))
    }

    #[inline]
    pub(super) fn has_work(&mut self) -> bool {
        self.settle()
            || self.has_new_room
            || self.has_costly_work()
            || !(self.links.busy.is_empty() && self.heard.is_empty() && self.arrivals.is_empty())
            || !(self.undecided.is_empty() && self.unflushed.is_empty())
            || self.listeners_due_at().is_some_and(|at| at <= self.moment.watched)
    }

    /// Returns whether a lane is listed. It is then at the front of the list.
    #[inline]
    pub(super) fn settle(&mut self) -> bool {
        while let Some(&index) = self.links.listed.front() {
            if self.links.all.at(index).is_some_and(|link| link.listing == Listing::Listed) {
                return true;
            }
            self.links.listed.pop_front();
        }
        false
    }

    #[inline]
    pub(super) fn next_readable(&mut self) -> Option<LaneId> {
        let index = self.settle().then(|| self.links.listed.pop_front())??;
        self.links.all[index].listing = Listing::Taken;
        self.links.all.key_at(index).map(LaneId)
    }

    #[inline]
    pub(super) fn next_event(&mut self) -> Option<(LaneId, LaneEvent)> {
        self.heard.pop_front()
    }

    #[inline]
    pub(super) fn next_arrival(&mut self) -> Option<Arrival> {
        // A link can give way to a newer one before it is adopted.
        std::iter::from_fn(|| self.arrivals.pop_front())
            .find(|arrival| self.links.all.contains(arrival.lane.0))
    }

    pub(super) fn adopt(&mut self, LaneId(key): LaneId, owner: u32) {
        if let Some(link) = self.links.all.get_mut(key) {
            link.owner = Some(owner);
            self.links.attend(key.index());
        }
    }

    #[inline]
    pub(super) fn owner(&self, lane: LaneId) -> Option<u32> {
        match self.links.all.get(lane.0) {
            Some(link) => link.owner,
            None => self.listeners.get(key_of_listener(lane)).map(|listener| listener.owner),
        }
    }

    pub(super) fn refresh(&self, lane: LaneId) -> bool {
        self.links.all.get(lane.0).is_some_and(link::Link::may_have_input)
    }

    pub(super) fn has_ended(&self, lane: LaneId) -> bool {
        self.links.all.get(lane.0).is_some_and(|link| matches!(link.stage, Stage::Ended))
    }

    #[inline]
    pub(super) fn has_excess(&self) -> bool {
        self.links.pool.has_excess()
    }

    pub(super) fn trim(&mut self) {
        self.links.pool.trim();
    }

    pub(super) fn lanes(&self) -> usize {
        self.links.all.len() + self.listeners.len()
    }

    pub(super) fn silent(&self) -> usize {
        let routers = self.listeners.iter().filter(|(_, listener)| listener.publisher.is_none());
        routers.map(|(_, listener)| listener.opening).sum()
    }

    pub(super) fn subscribers(&self, lane: LaneId) -> Option<(u64, impl Iterator<Item = SubscriberCounts>)> {
        let publisher = self.listeners.get(key_of_listener(lane))?.publisher.as_ref()?;
        Some((publisher.dropped, publisher.counts(&self.links)))
    }

    pub(super) fn reach(&self, lane: LaneId, topic: &[u8]) -> Option<(usize, usize)> {
        Some(self.listeners.get(key_of_listener(lane))?.publisher.as_ref()?.reach(topic))
    }

    /// Closes this process's copies of the sockets, and does nothing else to them: another process may use them.
    pub(super) fn abandon(&mut self) {
        let keys: Vec<Key> = self.listeners.iter().map(|(key, _)| key).collect();
        for key in keys {
            mem::forget(self.listeners[key.index()].path.take());
        }
        *self = Self::new(self.limits, self.clock, self.moment);
    }
}
