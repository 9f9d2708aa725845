//! The direct transport: the engine speaks ZMTP on its own sockets, without a thread. A *link* is a dialled or accepted
//! stream with its buffers. This module must not know libzmq.
//!
//! The caller reads the records of open links. All other work happens in small steps that the caller takes as its budget
//! allows: accepting, handshakes, filters, writes that had to wait, and the ends of closed links.

mod accepting;
mod closing;
mod filters;
#[doc(hidden)]
pub mod handshake;
mod hot_rings;
mod input;
mod latest;
mod link;
mod listener;
mod opening;

mod publisher;
mod securing;
mod store;
#[cfg(test)]
mod tests;
mod transfer;
mod writing;

use std::collections::VecDeque;
use std::mem;

use super::socket::CLOSE_LINGER;
use crate::collections::timer_heap::TimerHeap;
use crate::collections::worklist::{Scan, Worklist};
use crate::io::shared::Shared;
use mio::event::Event;

use self::input::Unread;
use self::link::{Links, Listing, Stage};
use self::listener::{Listener, Port};
use super::socket::{Arrival, FULL_BYTES, Limits, SocketEvent, SocketId, SubscriberCounts};
use super::stream::Stream;
use crate::clock::{Clock, Moment, RealTime, nanos};
use crate::collections::deadline_queue::DeadlineQueue;
use crate::collections::slots::{Key, Slots};
use crate::liveness::PEER_DEADLINE;
use crate::task::{PendingSet, Task, Tracked};

/// The size of the buffer for a link that brings no records.
const SMALL_READ_BYTES: usize = 8 << 10;

/// This bit of its index tells the id of a listener from the id of a link.
const LISTENER_BIT: u64 = 1 << 31;

fn id_of_listener(key: Key) -> SocketId {
    SocketId(Key::from_u64(key.to_u64() | LISTENER_BIT).unwrap_or(Key::NOTHING))
}

fn key_of_listener(SocketId(key): SocketId) -> Key {
    Key::from_u64(key.to_u64() ^ LISTENER_BIT).unwrap_or(Key::NOTHING)
}

/// The sockets of one engine.
pub(super) struct Direct {
    links: Links,
    listeners: Slots<Listener>,
    limits: Limits,
    clock: Clock,
    /// The time of the last turn, which may be the host's, and when that turn really began.
    moment: Moment,
    turn_begun: RealTime,
    /// How many long gaps there were between turns. It may wrap.
    long_gaps: u16,
    /// Publishers that have work now or at a set time.
    pub(super) scheduled: Tracked<DeadlineQueue>,
    /// The scan over all links that follows the close of a listener.
    close_scan: Tracked<Scan>,
    /// What the caller has not taken yet.
    events: Tracked<VecDeque<(SocketId, SocketEvent)>>,
    arrivals: Tracked<VecDeque<Arrival>>,
    /// Links that wait for the decision about their password.
    auth_requests: Tracked<VecDeque<Key>>,
    /// When each closing link ends at the latest.
    linger_deadlines: Tracked<TimerHeap<RealTime>>,
    /// How many of them wait for a refused peer to close first.
    lingering_refusals: usize,
    /// How many records the publishers have dropped that are gone.
    dropped: u64,
    /// Publishers with a batch.
    unflushed: Tracked<Worklist<Key>>,
    /// How many subscribers and writers have had their step.
    served: u64,
    /// A link has written its rest, so it takes messages again.
    pub(super) has_new_room: bool,
    /// The last poll failed.
    pub(super) has_poll_failed: bool,
    /// The links whose rings may not be armed, the oldest first. An index may be out of date.
    hot_rings: Vec<u32>,
}

impl Direct {
    pub(super) fn new(limits: Limits, clock: Clock, moment: Moment, pending_set: &PendingSet) -> Self {
        Self {
            links: Links::new(pending_set),
            listeners: Slots::new(),
            limits,
            clock,
            moment,
            turn_begun: RealTime::START,
            long_gaps: 0,
            scheduled: pending_set.list(&[Task::Publishers]),
            close_scan: pending_set.list(&[Task::Stop]),
            events: pending_set.list(&[Task::Polling]),
            arrivals: pending_set.list(&[Task::Polling]),
            auth_requests: pending_set.list(&[Task::Authentication]),
            linger_deadlines: pending_set.track(&[Task::ClosedLinks], TimerHeap::new()),
            lingering_refusals: 0,
            dropped: 0,
            unflushed: pending_set.list(&[Task::Writes]),
            served: 0,
            has_new_room: false,
            has_poll_failed: false,
            hot_rings: Vec::new(),
        }
    }

    pub(super) fn reserve(&mut self, count: usize) {
        self.links.all.reserve(count);
        self.linger_deadlines.reserve(count);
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
    pub(super) fn woken(&mut self, event: &Event) {
        let (index, Links { all, readable, .. }) = (event.token().0 as u32, &mut self.links);
        if let Some(stream) = all.at_mut(index).and_then(link::Link::stream_mut) {
            stream.woken(event.is_readable(), event.is_writable());
            if stream.answer_doorbell(event) {
                return self.note_doorbell(index, event);
            }
        }
        let is_input =
            event.is_readable() && !(event.is_read_closed() || event.is_error() || event.is_writable());
        match all.at_mut(index).filter(|link| is_input && matches!(link.stage, Stage::Open(_))) {
            Some(link) => {
                link.input.unread = link.input.unread.max(Unread::Maybe);
                link.list(readable, index);
            }
            None => self.woken_slow(index, event),
        }
    }

    #[inline(never)]
    fn woken_slow(&mut self, index: u32, event: &Event) {
        let Some(link) = self.links.all.at_mut(index) else { return };
        if event.is_error() {
            link.stream_mut().map(Stream::note_reset);
        }
        let unread = match (event.is_read_closed() || event.is_error(), event.is_readable()) {
            (true, _) => Unread::UntilEof,
            (false, true) => Unread::Maybe,
            (false, false) => Unread::Nothing,
        };
        self.note_readiness(index, unread, event.is_writable());
    }

    #[inline]
    fn note_readiness(&mut self, index: u32, unread: Unread, has_room: bool) {
        let input = &mut self.links.all[index].input;
        input.unread = input.unread.max(unread);
        self.wake_link(index, has_room);
        if unread != Unread::Nothing {
            self.links.schedule(index);
        }
        if unread == Unread::UntilEof {
            self.report_ending(index);
        }
    }

    /// Lets a handshake or a close take its next step, and an open link write if it `has_room`.
    pub(super) fn wake_link(&mut self, index: u32, has_room: bool) {
        let Some(link) = self.links.all.at_mut(index) else { return };
        if !matches!(link.stage, Stage::Open(_) | Stage::Poisoned(_) | Stage::Subscribed) {
            self.links.schedule(index);
        } else if has_room && link.wants_room() {
            self.links.list_writer(index);
        }
    }

    /// Tells the caller once that the unread input of an open link is the last. Its turn to be read may be far away.
    #[cold]
    fn report_ending(&mut self, index: u32) {
        let (key, link) = (self.links.all.key_at(index), &mut self.links.all[index]);
        if matches!(link.stage, Stage::Open(_))
            && !link.is_pending
            && !mem::replace(&mut link.is_ending_reported, true)
        {
            self.events.extend(key.map(|key| (SocketId(key), SocketEvent::Ending)));
        }
    }

    /// Takes the time of a turn.
    #[inline]
    pub(super) fn begin_turn(&mut self, moment: &Moment, begun: RealTime) {
        (self.moment, self.turn_begun) = (*moment, begun);
        self.long_gaps = self.long_gaps.wrapping_add((moment.gap_nanos >= nanos(CLOSE_LINGER)).into());
    }

    pub(super) fn has_steps(&self) -> bool {
        !self.links.step_queue.is_empty()
    }

    /// Takes the step of the link that has waited longest.
    pub(super) fn next_step(&mut self, shared: &mut Shared) {
        let Some(index) = self.links.step_queue.pop_front() else { return };
        if self.links.all.at_mut(index).is_some_and(|link| mem::take(&mut link.is_busy)) {
            self.step(shared, index);
        }
    }

    /// Takes the next step of a link that is not open.
    fn step(&mut self, shared: &mut Shared, index: u32) {
        if self.links.all[index].is_securing() {
            return self.queue_tls(shared, index);
        }
        self.links.switch_reader(shared, index);
        if let Stage::Handshaking(_) = self.links.all[index].stage {
            self.step_handshake(shared, index);
        }
        match self.links.all.at(index).map(|link| &link.stage) {
            Some(Stage::AwaitingFirstRecord(_)) => self.await_first_record(shared, index),
            Some(Stage::Subscribed) => self.serve_subscriber(shared, index),
            Some(Stage::Closing { .. }) => self.step_close(shared, index),
            _ => {}
        }
    }

    fn schedule(&mut self, key: Key) {
        self.scheduled.set(key.index(), self.moment.watched);
    }

    /// Does a part of one publisher's work.
    pub(super) fn tend(&mut self, shared: &mut Shared) {
        let now = self.moment.watched;
        let Some((index, _)) = self.scheduled.next(now) else { return };
        let Some((key, Listener { port: Port::Open(_), publisher: Some(publisher), .. })) =
            self.listeners.entry_at(index)
        else {
            return self.scheduled.remove(index);
        };
        let is_replaying = publisher.replay(shared, &mut self.links);
        match (publisher.tidy(&self.links, now) || is_replaying, publisher.counts_at) {
            (true, _) => self.scheduled.set(index, now),
            (false, None) => self.scheduled.remove(index),
            (false, Some(at)) if at > now => self.scheduled.set(index, at),
            // A subscriber has unread filters.
            (false, Some(_)) => {}
        }
        if mem::take(&mut publisher.has_new_room) {
            self.events.push_back((id_of_listener(key), SocketEvent::Writable));
        }
        let changes = publisher.changes.drain(..);
        self.events.extend(changes.map(|count| (id_of_listener(key), SocketEvent::Subscribers(count))));
    }

    pub(super) fn stream(&self, link: Key) -> Option<&Stream> {
        self.links.all.get(link)?.stream()
    }

    pub(super) fn ring_connections(&self) -> usize {
        self.links.all.iter().filter(|(_, link)| link.has_rings()).count()
    }

    pub(super) fn links_end(&self) -> u32 {
        self.links.all.end()
    }

    pub(super) fn note_judged(&mut self, socket: SocketId) {
        if let Some(link) = self.links.all.get_mut(socket.0) {
            link.has_peer_deadline = true;
        }
    }

    pub(super) fn review_cap(&mut self, index: u32) -> bool {
        // A dial has a time limit of its own in TCP, which the cap would replace.
        let Some(link) = self.links.all.at_mut(index).filter(|it| it.awaited().is_none()) else {
            return false;
        };
        if !link.stream().is_some_and(Stream::may_await_answer) {
            return false;
        }
        // Under the cap TCP gives a subscriber up sooner. One that watches no beacons would never learn of that.
        let publisher = link.listener.and_then(|key| self.listeners.get(key)?.publisher.as_ref());
        if publisher.zip(link.subscriber).is_some_and(|(it, number)| !it.wants_beacons(number)) {
            return false;
        }
        let deadline = link.has_peer_deadline.then_some(PEER_DEADLINE);
        if let Some(stream) = link.stream_mut() {
            stream.review_cap(PEER_DEADLINE, deadline);
        }
        true
    }

    pub(super) fn has_requests(&self) -> bool {
        !self.auth_requests.is_empty()
    }

    #[inline]
    pub(super) fn has_news(&self) -> bool {
        !(self.events.is_empty() && self.arrivals.is_empty())
    }

    /// Returns whether a socket is listed.
    #[inline]
    pub(super) fn has_listed(&self) -> bool {
        let is_listed =
            |index: &u32| self.links.all.at(*index).is_some_and(|link| link.listing == Listing::Listed);
        self.links.readable.iter().any(is_listed)
    }

    #[inline]
    pub(super) fn take_readable(&mut self, mut found: impl FnMut(u32)) {
        for &index in &self.links.readable {
            if let Some(link) = self.links.all.at_mut(index).filter(|link| link.listing == Listing::Listed) {
                link.listing = Listing::Taken;
                link.owner.map(&mut found);
            }
        }
        self.links.readable.clear();
    }

    pub(super) fn next_event(&mut self) -> Option<(SocketId, SocketEvent)> {
        self.events.pop_front()
    }

    #[inline]
    pub(super) fn next_arrival(&mut self) -> Option<Arrival> {
        // A link can give way to a newer one before it is adopted.
        std::iter::from_fn(|| self.arrivals.pop_front())
            .find(|arrival| self.links.all.contains(arrival.socket.0))
    }

    pub(super) fn adopt(&mut self, SocketId(key): SocketId, owner: u32) {
        if let Some(link) = self.links.all.get_mut(key) {
            link.owner = Some(owner);
            self.links.schedule(key.index());
        }
    }

    #[inline]
    pub(super) fn owner(&self, socket: SocketId) -> Option<u32> {
        match self.links.all.get(socket.0) {
            Some(link) => link.owner,
            None => self.listeners.get(key_of_listener(socket)).map(|listener| listener.owner),
        }
    }

    /// The poll may not have reported the input yet.
    pub(super) fn set_watermark(&mut self, socket: SocketId) {
        let Some(link) = self.links.all.get_mut(socket.0).filter(|it| matches!(it.stage, Stage::Open(_)))
        else {
            return;
        };
        link.input.unread = link.input.unread.max(Unread::Maybe);
        let (is_after_gap, prefetch_bytes) =
            (link.long_gaps_seen != self.long_gaps, link.prefetch_bytes as usize);
        let Some(stream) = link.stream_mut() else { return };
        // The watermark must not cut a prefetch short.
        let will_prefetch = is_after_gap && stream.watermark() - stream.position() >= FULL_BYTES as u64;
        stream.set_watermark(if will_prefetch { transfer::PREFETCH_BYTES } else { prefetch_bytes });
    }

    #[cold]
    pub(super) fn clear_watermark(&mut self, socket: SocketId) {
        self.links.all.get_mut(socket.0).and_then(link::Link::stream_mut).map(Stream::clear_watermark);
    }

    pub(super) fn is_full(&self, socket: SocketId) -> bool {
        self.links.all.get(socket.0).is_some_and(link::Link::has_rest)
    }

    pub(super) fn has_ended(&self, socket: SocketId) -> bool {
        self.links.all.get(socket.0).is_some_and(|link| matches!(link.stage, Stage::Ended))
    }

    pub(super) fn has_input_left(&self, socket: SocketId) -> bool {
        let link = self.links.all.get(socket.0);
        link.is_some_and(|link| matches!(link.stage, Stage::Open(_)) && !link.input.is_exhausted())
    }

    pub(super) fn is_within_record(&self, socket: SocketId) -> bool {
        let link = self.links.all.get(socket.0);
        link.is_some_and(|link| matches!(link.stage, Stage::Open(_)) && !link.input.is_empty())
    }

    pub(super) fn sockets(&self) -> usize {
        self.links.all.len() + self.listeners.len()
    }

    pub(super) fn silent(&self) -> usize {
        let routers = self.listeners.iter().filter(|(_, listener)| listener.publisher.is_none());
        routers.map(|(_, listener)| listener.pending_links).sum()
    }

    pub(super) fn subscribers(
        &self,
        socket: SocketId,
    ) -> Option<(u64, impl Iterator<Item = SubscriberCounts>)> {
        let publisher = self.listeners.get(key_of_listener(socket))?.publisher.as_ref()?;
        Some((publisher.dropped, publisher.counts(&self.links)))
    }

    pub(super) fn reach(&self, socket: SocketId, topic: &[u8]) -> Option<(usize, usize)> {
        Some(self.listeners.get(key_of_listener(socket))?.publisher.as_ref()?.reach(topic))
    }

    /// Closes this process's copies of the sockets, and does nothing else to them: another process may use them.
    pub(super) fn abandon(&mut self, pending_set: &PendingSet) {
        let keys: Vec<Key> = self.listeners.iter().map(|(key, _)| key).collect();
        for key in keys {
            mem::forget(self.listeners[key.index()].path.take());
        }
        *self = Self::new(self.limits, self.clock, self.moment, pending_set);
    }
}
