//! The direct transport: the engine speaks ZMTP, ZeroMQ's wire protocol, on its own non-blocking sockets, without a
//! thread. This module must not know libzmq.
//!
//! A *link* is a dialled or accepted stream with its buffers. *The caller* is the engine above `io`. It receives the
//! records of open links. All other work is split into short steps, which the scheduler runs within the turn budget.
//!
//! This file holds the state, and turns the poller's wake-ups into queued work. The poller is edge-triggered and
//! reports input only once. So each wake-up is remembered in the link's [`Unread`] state and in a work list, until a
//! read finds the socket empty.
//!
//! | file | job |
//! |---|---|
//! | `link.rs`, `input.rs`, `listener.rs` | the sockets, their buffers and the work lists |
//! | `opening.rs`, `handshake.rs`, `securing.rs` | dialling, listening, and the ZMTP and TLS handshakes |
//! | `accepting.rs` | the slots and time limits of pending connections |
//! | `transfer.rs`, `writing.rs` | receiving, sending, and deferred writes |
//! | `hot_rings.rs` | finding input in shared memory |
//! | `publisher.rs`, `filters.rs` | the subscribers of a publisher, and their queues |
//! | `closing.rs` | lingering close |

mod accepting;
mod closing;
mod filters;
#[doc(hidden)]
pub mod handshake;
mod hot_rings;
mod input;
mod link;
mod listener;
mod opening;
mod publisher;
mod securing;
#[cfg(test)]
mod tests;
mod transfer;
mod writing;

use std::collections::VecDeque;
use std::ops::Range;

use super::socket::CLOSE_LINGER;
use crate::collections::timer_heap::TimerHeap;
use crate::collections::worklist::{Scan, Worklist};
use crate::io::shared::Shared;
use mio::event::Event;

use self::input::Unread;
use self::link::{Links, Listing, Stage};
use self::listener::{Listener, Port};
pub(crate) use self::publisher::Record;
use super::socket::{Arrival, Limits, SocketEvent, SocketId, SubscriberCounts};
use super::stream::Stream;
use crate::clock::{Clock, Moment, RealTime, nanos};
use crate::collections::deadline_queue::DeadlineQueue;
use crate::collections::slots::{Key, Slots};
use crate::fanout::TopicTable;
use crate::liveness::PEER_DEADLINE;
use crate::task::{PendingSet, Task, Tracked};
use crate::wire::agreement::Terms;
use crate::wire::zmtp;

/// The size of the read buffer for a handshake, a first record or a subscriber's filters. It must hold the largest ZMTP
/// command, of 4 KiB. With more, each unauthenticated peer could occupy more memory.
const SMALL_READ_BYTES: usize = 8 << 10;

/// Links and listeners have separate tables but one type of id. This bit of the index is set in a listener's id, so a
/// look-up in the wrong table finds nothing.
const LISTENER_BIT: u64 = 1 << 31;

fn id_of_listener(key: Key) -> SocketId {
    SocketId(Key::from_u64(key.to_u64() | LISTENER_BIT).unwrap_or(Key::NOTHING))
}

fn key_of_listener(SocketId(key): SocketId) -> Key {
    Key::from_u64(key.to_u64() ^ LISTENER_BIT).unwrap_or(Key::NOTHING)
}

/// What a wake-up says about a link.
#[derive(Clone, Copy)]
struct Readiness {
    unread: Unread,
    /// Whether the link may be writable.
    has_room: bool,
}

/// The sockets of one engine.
pub(super) struct Direct {
    links: Links,
    listeners: Slots<Listener>,
    limits: Limits,
    clock: Clock,
    /// The time of the latest turn, which the host may have supplied.
    moment: Moment,
    /// When the latest turn began by the real clock.
    turn_begun: RealTime,
    /// Counts the gaps of at least [`CLOSE_LINGER`] between turns, and wraps around. Each link compares this with its
    /// own copy to decide about a [prefetch](transfer), so a gap needs no scan over the links.
    long_gaps: u16,
    /// Publishers that have work now or at a set time.
    pub(super) scheduled: Tracked<DeadlineQueue>,
    /// The scan over all links that follows the close of a listener.
    close_scan: Tracked<Scan>,
    /// Events that the caller has not taken yet.
    events: Tracked<VecDeque<(SocketId, SocketEvent)>>,
    /// Accepted links whose first record has begun to arrive, for the caller to adopt or close.
    arrivals: Tracked<VecDeque<Arrival>>,
    /// Links that wait for the decision about their password.
    auth_requests: Tracked<VecDeque<Key>>,
    /// When each closing link stops waiting for its peer.
    linger_deadlines: Tracked<TimerHeap<RealTime>>,
    /// How many closing links wait for a refused peer to close first.
    lingering_refusals: usize,
    /// The records dropped by publishers that have since been freed.
    dropped: u64,
    /// How many links to subscribers have ended without a sign that all their output was read.
    cut_subscribers: u64,
    /// Publishers with staged messages to write.
    unflushed: Tracked<Worklist<Key>>,
    /// Counts the deferred writes to subscribers and links, as a measure of progress.
    served: u64,
    /// Whether a full link has written its buffered output, so that refused sends are worth a retry. The caller clears
    /// this.
    pub(super) has_new_room: bool,
    /// Whether the last poll failed, so that input may go unreported.
    pub(super) has_poll_failed: bool,
    /// The links whose shared-memory rings every poll must [scan](hot_rings), oldest first. An index may be stale.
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
            cut_subscribers: 0,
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

    /// Returns how many connections to subscribers were reset.
    pub(super) fn resets(&self) -> u64 {
        self.links.resets
    }

    pub(super) fn cut_subscribers(&self) -> u64 {
        self.cut_subscribers
    }

    /// Returns how many records all publishers have dropped, including those that are gone.
    pub(super) fn dropped(&self) -> u64 {
        let publishers = self.listeners.iter().filter_map(|(_, listener)| listener.publisher.as_ref());
        self.dropped + publishers.map(|publisher| publisher.dropped).sum::<u64>()
    }

    /// Handles one wake-up from the poller. The fast path covers plain input on an open link.
    #[inline]
    pub(super) fn woken(&mut self, event: &Event) {
        let index = event.token().0 as u32;
        let Links { all, readable, .. } = &mut self.links;
        if let Some(stream) = all.at_mut(index).and_then(link::Link::stream_mut) {
            stream.woken(event.is_readable(), event.is_writable());
            if stream.answer_doorbell(event) {
                return self.note_doorbell(index);
            }
        }
        let is_only_input =
            event.is_readable() && !(event.is_read_closed() || event.is_error() || event.is_writable());
        match all.at_mut(index) {
            Some(link) if is_only_input && matches!(link.stage, Stage::Open(_)) => {
                link.input.unread = link.input.unread.max(Unread::Maybe);
                link.list(readable, index);
            }
            _ => self.woken_slow(index, event),
        }
    }

    /// Handles a wake-up that reports room, a close or an error, or whose link is not open.
    #[inline(never)]
    fn woken_slow(&mut self, index: u32, event: &Event) {
        let Some(link) = self.links.all.at_mut(index) else { return };
        if event.is_error()
            && let Some(stream) = link.stream_mut()
        {
            stream.note_reset();
        }
        let unread = if event.is_read_closed() || event.is_error() {
            Unread::UntilEof
        } else if event.is_readable() {
            Unread::Maybe
        } else {
            Unread::Nothing
        };
        self.note_readiness(index, Readiness { unread, has_room: event.is_writable() });
    }

    /// Remembers a wake-up in the link, and puts the link on the work lists that it concerns.
    #[inline]
    fn note_readiness(&mut self, index: u32, Readiness { unread, has_room }: Readiness) {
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

    /// Repeats a write or a doorbell for which the kernel had no buffers.
    pub(super) fn retry_write(&mut self, index: u32) {
        if let Some(stream) = self.links.all.at(index).and_then(link::Link::stream) {
            stream.repeat_doorbell();
        }
        self.wake_link(index, true);
    }

    /// Queues the next step of a handshake or a close. Lists an established link as a writer if it has waited for room
    /// and now `has_room`.
    fn wake_link(&mut self, index: u32, has_room: bool) {
        let Some(link) = self.links.all.at_mut(index) else { return };
        if !matches!(link.stage, Stage::Open(_) | Stage::Poisoned(_) | Stage::Subscribed) {
            self.links.schedule(index);
        } else if has_room && link.wants_room() {
            self.links.list_writer(index);
        }
    }

    /// Reports once that the peer of an open link has closed, ahead of the unread records. Reading a backlog can take
    /// long, and the engine would meanwhile probe the closed peer and declare it dead with records unread.
    #[cold]
    fn report_ending(&mut self, index: u32) {
        let link = &mut self.links.all[index];
        // The caller may not know a pending connection yet. Its close is reported with its first record.
        if !matches!(link.stage, Stage::Open(_)) || link.is_pending || link.is_ending_reported {
            return;
        }
        link.is_ending_reported = true;
        if let Some(key) = self.links.all.key_at(index) {
            self.events.push_back((SocketId(key), SocketEvent::Ending));
        }
    }

    /// Stores the time of a new turn, and counts a gap in which a closing peer may have stopped lingering.
    #[inline]
    pub(super) fn begin_turn(&mut self, moment: &Moment, begun: RealTime) {
        self.moment = *moment;
        self.turn_begun = begun;
        let is_long_gap = moment.gap_nanos >= nanos(CLOSE_LINGER);
        self.long_gaps = self.long_gaps.wrapping_add(is_long_gap.into());
    }

    pub(super) fn has_steps(&self) -> bool {
        !self.links.step_queue.is_empty()
    }

    /// Takes the step of the link that has waited longest.
    pub(super) fn next_step(&mut self, shared: &mut Shared) {
        let Some(index) = self.links.step_queue.pop_front() else { return };
        let Some(link) = self.links.all.at_mut(index) else { return };
        // Without the flag, the entry was left by an earlier link with this index.
        if link.is_step_queued {
            link.is_step_queued = false;
            self.step(shared, index);
        }
    }

    /// Takes the next step of a link that is not open.
    fn step(&mut self, shared: &mut Shared, index: u32) {
        // TLS handshakes are expensive, so they have their own queue and time limit.
        if self.links.all[index].is_securing() {
            return self.queue_tls(shared, index);
        }
        self.links.switch_reader(shared, index);
        if let Stage::Handshaking(_) = self.links.all[index].stage {
            self.step_handshake(shared, index);
        }
        // The handshake may have freed the link. Or it may have completed with further input already buffered, which no
        // wake-up would report.
        match self.links.all.at(index).map(|link| &link.stage) {
            Some(Stage::AwaitingFirstRecord(_)) => self.await_first_record(shared, index),
            Some(Stage::Subscribed) => self.serve_subscriber(shared, index),
            Some(Stage::Closing { .. }) => self.step_close(shared, index),
            _ => {}
        }
    }

    /// Makes the background work of the publisher with this key due now.
    fn schedule(&mut self, key: Key) {
        self.scheduled.set(key.index(), self.moment.watched);
    }

    /// Takes one step of a publisher's background work: replaying retained messages, counting new subscribers, and
    /// removing the filters of those that have left.
    pub(super) fn step_publisher(&mut self, shared: &mut Shared) {
        let now = self.moment.watched;
        let Some((index, _)) = self.scheduled.next(now) else { return };
        let Some((key, Listener { port: Port::Open, publisher: Some(publisher), .. })) =
            self.listeners.entry_at(index)
        else {
            return self.scheduled.remove(index);
        };
        let is_replaying = publisher.replay(shared, &mut self.links);
        let has_cleanup = publisher.step_upkeep(&self.links, &mut shared.pool, now);
        if is_replaying || has_cleanup {
            self.scheduled.set(index, now);
        } else {
            match publisher.counts_at {
                None => self.scheduled.remove(index),
                Some(at) if at > now => self.scheduled.set(index, at),
                // A subscriber is due to be counted, but has unread filters. The entry stays for the queue's next pass.
                Some(_) => {}
            }
        }
        if publisher.take_new_room() {
            self.events.push_back((id_of_listener(key), SocketEvent::Writable));
        }
        let changes = publisher.changes.drain(..);
        self.events.extend(changes.map(|count| (id_of_listener(key), SocketEvent::Subscribers(count))));
    }

    pub(super) fn stream(&self, link: Key) -> Option<&Stream> {
        self.links.all.get(link)?.stream()
    }

    /// Returns the stream positions of the input in a link's buffer and socket. Under TLS, the start is slightly too high.
    /// Returns `None` for TCP, which keeps most of a backlog in the sender's kernel.
    pub(super) fn unread(&self, socket: SocketId) -> Option<Range<u64>> {
        let link = self.links.all.get(socket.0)?;
        let stream = link.stream().filter(|stream| stream.is_unix())?;
        Some(stream.position().saturating_sub(link.input.bytes().len() as u64)..stream.watermark())
    }

    /// Counts the links that use shared memory.
    pub(super) fn ring_connections(&self) -> usize {
        self.links.all.iter().filter(|(_, link)| link.has_rings()).count()
    }

    /// Returns an exclusive upper bound on the indexes of links.
    pub(super) fn links_end(&self) -> u32 {
        self.links.all.end()
    }

    /// Notes that the engine has its own deadline for the peer of a link, which TCP must outlast.
    pub(super) fn note_peer_deadline(&mut self, socket: SocketId) {
        if let Some(link) = self.links.all.get_mut(socket.0) {
            link.has_peer_deadline = true;
        }
    }

    /// [Sets or lifts](Stream::review_cap) the cap on a link's TCP retransmission time-out. Without a cap, exponential
    /// backoff can keep a healthy peer silent long after an outage. Returns whether this took a system call.
    pub(super) fn review_cap(&mut self, index: u32) -> bool {
        // A dial has a time limit of its own in TCP, which the cap would replace.
        let Some(link) = self.links.all.at_mut(index).filter(|it| it.awaited().is_none()) else {
            return false;
        };
        if !link.stream().is_some_and(Stream::may_await_answer) {
            return false;
        }
        // Under the cap, TCP gives up on the connection sooner. A subscriber that watches no beacons would never
        // notice.
        let publisher = link.listener.and_then(|key| self.listeners.get(key)?.publisher.as_ref());
        if publisher.zip(link.subscriber).is_some_and(|(publisher, number)| !publisher.wants_beacons(number))
        {
            return false;
        }
        let deadline = link.has_peer_deadline.then_some(PEER_DEADLINE);
        if let Some(stream) = link.stream_mut() {
            stream.review_cap(PEER_DEADLINE, deadline);
        }
        true
    }

    /// Returns whether a link waits for the decision about its password.
    pub(super) fn has_requests(&self) -> bool {
        !self.auth_requests.is_empty()
    }

    /// Returns whether an event or an arrival waits for the caller.
    #[inline]
    pub(super) fn has_news(&self) -> bool {
        !(self.events.is_empty() && self.arrivals.is_empty())
    }

    /// Returns whether a link is listed as readable. Stale entries do not count.
    #[inline]
    pub(super) fn has_listed(&self) -> bool {
        let is_listed =
            |index: &u32| self.links.all.at(*index).is_some_and(|link| link.listing == Listing::Listed);
        self.links.readable.iter().any(is_listed)
    }

    /// Passes the owner of each readable link to `found`. The link is not listed again until the caller has found it
    /// empty.
    #[inline]
    pub(super) fn take_readable(&mut self, mut found: impl FnMut(u32)) {
        for &index in &self.links.readable {
            if let Some(link) = self.links.all.at_mut(index).filter(|link| link.listing == Listing::Listed) {
                link.listing = Listing::Taken;
                if let Some(owner) = link.owner {
                    found(owner);
                }
            }
        }
        self.links.readable.clear();
    }

    pub(super) fn next_event(&mut self) -> Option<(SocketId, SocketEvent)> {
        self.events.pop_front()
    }

    #[inline]
    pub(super) fn next_arrival(&mut self) -> Option<Arrival> {
        // The link may have been freed while its arrival waited.
        std::iter::from_fn(|| self.arrivals.pop_front())
            .find(|arrival| self.links.all.contains(arrival.socket.0))
    }

    /// Gives an accepted link its owner, and lists it as readable. Bytes of its first record are already buffered, and
    /// no wake-up would report them.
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

    /// Makes an open link seem empty behind the bytes that have arrived. A deadline can then read all of those, and a
    /// flood cannot postpone it.
    pub(super) fn set_watermark(&mut self, socket: SocketId) {
        let Some(link) = self.links.all.get_mut(socket.0).filter(|it| matches!(it.stage, Stage::Open(_)))
        else {
            return;
        };
        // The poll may not have reported the input yet.
        link.input.unread = link.input.unread.max(Unread::Maybe);
        if let Some(stream) = link.stream_mut() {
            stream.set_watermark();
        }
    }

    #[cold]
    pub(super) fn clear_watermark(&mut self, socket: SocketId) {
        if let Some(stream) = self.links.all.get_mut(socket.0).and_then(link::Link::stream_mut) {
            stream.clear_watermark();
        }
    }

    /// Returns whether a link must write buffered output before it accepts another message.
    pub(super) fn is_full(&self, socket: SocketId) -> bool {
        self.links.all.get(socket.0).is_some_and(link::Link::has_buffered_output)
    }

    pub(super) fn has_xpub_peer(&self, socket: SocketId) -> bool {
        self.links
            .all
            .get(socket.0)
            .is_some_and(|link| matches!(link.stage, Stage::Open(peer) if peer.is_xpub))
    }

    pub(super) fn peer_terms(&self, socket: SocketId) -> Terms {
        self.links.all.get(socket.0).map_or(Terms::NONE, |link| link.peer_terms)
    }

    pub(super) fn topics(&self, socket: SocketId) -> Option<&TopicTable> {
        self.listeners.get(key_of_listener(socket))?.publisher.as_ref()?.topics()
    }

    pub(super) fn has_ended(&self, socket: SocketId) -> bool {
        self.links.all.get(socket.0).is_some_and(|link| matches!(link.stage, Stage::Ended))
    }

    /// Returns whether an open link has buffered input, or may have input in its socket.
    pub(super) fn has_input_left(&self, socket: SocketId) -> bool {
        let link = self.links.all.get(socket.0);
        link.is_some_and(|link| matches!(link.stage, Stage::Open(_)) && !link.input.is_exhausted())
    }

    /// Returns whether an open link has buffered bytes of a further record.
    pub(super) fn is_within_record(&self, socket: SocketId) -> bool {
        let link = self.links.all.get(socket.0);
        link.is_some_and(|link| matches!(link.stage, Stage::Open(_)) && !link.input.is_empty())
    }

    /// Returns how many bytes an open link has buffered, unless they begin with a command.
    pub(super) fn record_bytes(&self, socket: SocketId) -> usize {
        let link = self.links.all.get(socket.0).filter(|link| matches!(link.stage, Stage::Open(_)));
        let bytes = link.map_or(&[][..], |link| link.input.bytes());
        if bytes.first().is_some_and(|flags| zmtp::is_command(*flags)) { 0 } else { bytes.len() }
    }

    pub(super) fn sockets(&self) -> usize {
        self.links.all.len() + self.listeners.len()
    }

    /// Counts the pending connections of all listeners but publishers.
    pub(super) fn silent(&self) -> usize {
        let routers = self.listeners.iter().filter(|(_, listener)| listener.publisher.is_none());
        routers.map(|(_, listener)| listener.pending_links).sum()
    }

    /// Returns how many records a publisher has dropped, and the counts of each subscriber.
    pub(super) fn subscribers(
        &self,
        socket: SocketId,
    ) -> Option<(u64, impl Iterator<Item = SubscriberCounts>)> {
        let publisher = self.listeners.get(key_of_listener(socket))?.publisher.as_ref()?;
        Some((publisher.dropped, publisher.counts(&self.links)))
    }

    /// Returns how many subscribers want a topic, and the length of their longest queue.
    pub(super) fn reach(&self, socket: SocketId, topic: &[u8]) -> Option<(usize, usize)> {
        Some(self.listeners.get(key_of_listener(socket))?.publisher.as_ref()?.reach(topic))
    }

    /// Returns the length of the longest filter of any subscriber that matches a topic.
    pub(super) fn longest_filter(&self, socket: SocketId, topic: &[u8]) -> Option<usize> {
        self.listeners.get(key_of_listener(socket))?.publisher.as_ref()?.longest_filter(topic)
    }

    /// Closes this process's copies of the sockets, and does nothing else to them: another process may use them.
    pub(super) fn abandon(&mut self, pending_set: &PendingSet) {
        *self = Self::new(self.limits, self.clock, self.moment, pending_set);
    }
}
