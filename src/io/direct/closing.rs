//! How links and listeners end. A link *ends* when its peer or the network breaks it off, and is *closed* by the
//! caller, which is the engine above `io`.
//!
//! # Lingering close
//!
//! If a socket is closed with unread input, or input arrives later, the kernel resets the connection and discards the
//! output that it has not delivered. One probe from the peer could thus destroy our last records. So a graceful close
//! lingers, in the states of [`Shutdown`]:
//!
//! 1. `AfterOutput`: write the remaining output, then shut down the sending side.
//! 2. `Done`: wait for the peer to close too, then free the link.
//!
//! A link to a refused peer stays in `LeftToPeer` instead, and does not shut down first. Input is discarded in all
//! three states. Every closing link has an entry in `linger_deadlines`, so no peer can keep it open for ever.
//!
//! # The turn budget must not cause loss
//!
//! With the setting `strict_budget`, writes wait for the turn budget, so output can miss its deadline although the
//! socket has room. So at the deadline a link writes all that its socket takes. And the peer gets at least
//! [`CLOSE_LINGER`] from the last write to read it. For example, a link with a deadline at 200 ms that writes its last
//! byte at 190 ms stays until 390 ms. If its socket still refuses output at 200 ms, the peer is too slow, and that
//! output is dropped.
//!
//! The extra time makes up only for the budget. Without that setting, and for a refusal, there is a last write too, but
//! the deadline never moves, even if the host was away.
//!
//! # Listeners
//!
//! The caller closes the links that it has *adopted*, which are those with an `owner`. That leaves a closed listener
//! with its subscribers, and with *pending* connections, which are accepted but not yet established. They may be
//! thousands, so a scan closes them, one per step. The listener is freed after the last of them.

use std::time::Duration;

use crate::collections::worklist::SCANNED_MAX;
use crate::io::shared::Shared;

use super::handshake::{Awaited, Handshake};
use super::input::{Filled, Unread};
use super::link::{Departure, Link, Listing, Shutdown, Stage};
use super::listener::Port;
use super::publisher::Publisher;
use super::{Direct, id_of_listener, key_of_listener};
use crate::clock::RealTime;
use crate::collections::slots::Key;
use crate::io::backlog::Backlog;
use crate::io::pending::PENDING_MAX;
use crate::io::socket::{CLOSE_LINGER, Handshake as Failure, Linger, SocketEvent, SocketId};
use crate::tls::TlsFailure;

/// About the most input that one step of a closing link discards. With more, a flooding peer would make steps longer.
/// With less, it would take more steps to find the peer's close behind its input.
const DISCARDED_BYTES_MAX: usize = 64 << 10;

/// How a link is to be closed.
#[derive(Clone, Copy)]
struct CloseTerms {
    linger: Linger,
    /// The linger deadline.
    until: RealTime,
    /// Whether the peer has confirmed all records, so that a dropped engine need not wait for the peer's close.
    is_confirmed: bool,
}

impl CloseTerms {
    /// Returns the terms for the link to a subscriber, which never confirms records.
    const fn for_subscriber(until: RealTime) -> Self {
        Self { linger: Linger::Orderly, until, is_confirmed: false }
    }
}

impl Direct {
    /// Ends a link that the caller has not closed. `failure` is reported only if the link is in its ZMTP handshake.
    #[cold]
    pub(in crate::io) fn end(&mut self, shared: &mut Shared, index: u32, failure: Failure) {
        let Some(key) = self.links.all.key_at(index) else { return };
        let link = &self.links.all[index];
        let event = end_event(link, failure);
        if link.owner.is_some() {
            // The caller holds the id, so the link stays in the table until the caller closes it.
            self.release_pending_slot(shared, index);
            self.links.disconnect(shared, index);
            self.events.push_back((SocketId(key), event));
            return;
        }
        // The caller does not know this link. Only a failed handshake is reported, as an event of the listener.
        if let (Some(listener), SocketEvent::HandshakeFailed(_)) = (link.listener, event) {
            self.events.push_back((id_of_listener(listener), event));
        }
        self.remove(shared, index);
    }

    /// Closes a link's socket at once and frees the link. Only a dialled link reports [`SocketEvent::Stopped`].
    pub(super) fn remove(&mut self, shared: &mut Shared, index: u32) {
        self.release_pending_slot(shared, index);
        if let Stage::Closing { shutdown: Shutdown::LeftToPeer, .. } = self.links.all[index].stage {
            self.lingering_refusals -= 1;
        }
        self.linger_deadlines.remove(index);
        self.links.disconnect(shared, index);
        self.unsubscribe(shared, index);
        let Some((key, link)) = self.links.all.key_at(index).zip(self.links.all.remove_at(index)) else {
            return;
        };
        match link.listener {
            Some(listener) => self.remove_if_done(listener),
            None => self.events.push_back((SocketId(key), SocketEvent::Stopped)),
        }
    }

    /// Removes a link from its publisher, which counts the queued records as dropped. Returns whether the link led to a
    /// subscriber.
    pub(super) fn unsubscribe(&mut self, shared: &mut Shared, index: u32) -> bool {
        let link = &mut self.links.all[index];
        let Some((listener, number)) = link.listener.zip(link.subscriber.take()) else { return false };
        if let Some(publisher) = self.listeners.get_mut(listener).and_then(|it| it.publisher.as_mut()) {
            self.cut_subscribers += u64::from(match link.departure {
                Departure::Abrupt => true,
                // Without filters, it has missed only beacons, or records that it has cancelled.
                Departure::AheadOfOutput => publisher.has_own_filters(number),
                Departure::AfterAllOutput => false,
            });
            publisher.remove(number, &mut shared.pool);
            self.schedule(listener);
        }
        true
    }

    /// Frees a closed listener once it has no pending connections and no subscribers. Only then is a publisher's count
    /// of dropped records final.
    fn remove_if_done(&mut self, key: Key) {
        let is_done = self.listeners.get(key).is_some_and(|listener| {
            !listener.is_open()
                && listener.pending_links == 0
                && listener.publisher.as_ref().is_none_or(|publisher| !publisher.has_links())
        });
        if is_done {
            if let Some(publisher) = self.listeners.remove(key).and_then(|listener| listener.publisher) {
                self.dropped += publisher.dropped;
                self.events.push_back((id_of_listener(key), SocketEvent::Dropped(publisher.dropped)));
            }
            self.events.push_back((id_of_listener(key), SocketEvent::Stopped));
        }
    }

    /// Lets a link or publisher that is about to close accept its last messages although its sockets are full. There
    /// will be no later chance to send them.
    pub(in crate::io) fn allow_last(&mut self, shared: &mut Shared, socket: SocketId) {
        if let Some(link) = self.links.all.get_mut(socket.0) {
            link.allow_last(self.limits.hwm);
        } else if let Some(publisher) =
            self.listeners.get_mut(key_of_listener(socket)).and_then(|it| it.publisher.as_mut())
        {
            publisher.allow_last(shared, &mut self.links);
        }
    }

    /// Stops waiting for the subscribers of a closed publisher: the scan visits them again and ends their linger.
    /// Returns false if the listener is still open or already freed.
    pub(in crate::io) fn give_up(&mut self, socket: SocketId) -> bool {
        let listener = self.listeners.get_mut(key_of_listener(socket)).filter(|it| !it.is_open());
        let Some(listener) = listener else { return false };
        listener.port = Port::GivenUp;
        self.close_scan.begin(self.links.all.end());
        true
    }

    pub(super) fn publisher_mut(&mut self, socket: SocketId) -> Option<&mut Publisher> {
        self.listeners.get_mut(key_of_listener(socket))?.publisher.as_mut()
    }

    /// Makes the kernel refuse new connections to a listener that is about to close.
    pub(in crate::io) fn shut_port(&self, shared: &mut Shared, socket: SocketId) {
        let Some(listener) = self.listeners.get(key_of_listener(socket)) else { return };
        for &acceptor in &listener.acceptors {
            shared.acceptors.shut(shared.poller.registry(), acceptor);
        }
    }

    /// Closes a link or a listener. [`CloseTerms`] explains `is_confirmed`. Closing twice changes nothing.
    pub(in crate::io) fn close(
        &mut self,
        shared: &mut Shared,
        socket: SocketId,
        linger: Linger,
        is_confirmed: bool,
    ) {
        let until = self.clock.now().plus(linger.time());
        if self.links.all.contains(socket.0) {
            self.close_link(shared, socket.0.index(), CloseTerms { linger, until, is_confirmed });
        } else {
            self.close_listener(shared, key_of_listener(socket), linger, until);
        }
    }

    /// Closes the listening sockets, and begins the scan if the listener has links left.
    fn close_listener(&mut self, shared: &mut Shared, key: Key, linger: Linger, until: RealTime) {
        let Some(listener) = self.listeners.get_mut(key).filter(|it| it.is_open()) else { return };
        for acceptor in listener.acceptors.drain(..) {
            shared.acceptors.close(shared.poller.registry(), acceptor);
        }
        listener.port = if linger == Linger::None { Port::Closed } else { Port::Lingering { until } };
        self.remove_if_done(key);
        if self.listeners.contains(key) {
            self.close_scan.begin(self.links.all.end());
        }
    }

    /// Frees a listener that was just opened and has no links yet. No event follows.
    pub(in crate::io) fn discard(&mut self, shared: &mut Shared, socket: SocketId) {
        let Some(listener) = self.listeners.remove(key_of_listener(socket)) else { return };
        for acceptor in listener.acceptors {
            shared.acceptors.close(shared.poller.registry(), acceptor);
        }
    }

    /// Returns whether a closed listener may have links that [`Direct::close_next_link`] has not visited yet.
    pub(in crate::io) fn is_closing_listeners(&self) -> bool {
        self.close_scan.is_under_way()
    }

    /// Takes one step of the scan: closes at most one subscriber or pending connection of a closed listener.
    pub(in crate::io) fn close_next_link(&mut self, shared: &mut Shared) {
        let Some((index, port)) = self.next_link_of_closed_listener() else { return };
        let link = &self.links.all[index];
        let publisher = link.listener.and_then(|key| self.listeners.get_mut(key)?.publisher.as_mut());
        match publisher.zip(link.subscriber) {
            // A closing link writes only the subscriber's queue, so staged messages must be written or queued first.
            Some((publisher, number)) => publisher.write_staged(shared, &mut self.links, number),
            // An adopted link is still pending until its first record is received. The caller will close it.
            None if link.owner.is_some() => return,
            None => return self.remove(shared, index),
        }
        match port {
            Port::Lingering { until } => self.close_link(shared, index, CloseTerms::for_subscriber(until)),
            Port::Closed => self.remove(shared, index),
            // The output may have waited only for the budget, so the subscriber still needs time to read it.
            Port::GivenUp if shared.is_strict() => self.shorten_linger(shared, index),
            Port::Open | Port::GivenUp => self.force_close(shared, index),
        }
    }

    /// Advances the scan by at most [`SCANNED_MAX`] links, to a subscriber or pending connection of a closed listener.
    /// Returns the link's index and its listener's state, which is never `Open`.
    fn next_link_of_closed_listener(&mut self) -> Option<(u32, Port)> {
        self.close_scan.by_ref().take(SCANNED_MAX).find_map(|index| {
            let link = self.links.all.at(index)?;
            if !link.is_pending && link.subscriber.is_none() {
                return None;
            }
            let listener = self.listeners.get(link.listener?)?;
            (!listener.is_open()).then_some((index, listener.port))
        })
    }

    /// Closes a subscriber's link if necessary, and brings its deadline forward. With output left, the deadline is now,
    /// so [`Direct::end_overdue`] makes the last write. Otherwise that write is past, and [`CLOSE_LINGER`] from now is
    /// enough.
    fn shorten_linger(&mut self, shared: &mut Shared, index: u32) {
        let now = self.clock.now();
        self.close_link(shared, index, CloseTerms::for_subscriber(now.plus(CLOSE_LINGER)));
        if let Some(until) = self.linger_deadlines.get(index) {
            let time = if has_output_left(&self.links.all[index]) { Duration::ZERO } else { CLOSE_LINGER };
            self.linger_deadlines.set(index, until.min(now.plus(time)));
        }
    }

    /// Begins a lingering close, or frees the link at once if it need not or may not linger.
    fn close_link(&mut self, shared: &mut Shared, index: u32, terms: CloseTerms) {
        let CloseTerms { linger, until, is_confirmed } = terms;
        self.release_pending_slot(shared, index);
        let link = &mut self.links.all[index];
        // A linger protects only records that we have sent. The caller can send on a poisoned link, but does not yet
        // know one that awaits its first record.
        let can_carry_records = match link.stage {
            Stage::Closing { .. } => return,
            Stage::Open(_) | Stage::Poisoned(_) | Stage::Subscribed => true,
            Stage::Handshaking(_) | Stage::AwaitingFirstRecord(_) | Stage::Ended => false,
        };
        let may_linger = match linger {
            Linger::None => false,
            // Unauthenticated peers can cause any number of refusals, which must not use up the file descriptors.
            Linger::Refusal => self.lingering_refusals < PENDING_MAX,
            Linger::Orderly | Linger::For(_) => true,
        };
        if !(can_carry_records && may_linger) {
            return self.remove(shared, index);
        }
        let shutdown = if linger == Linger::Refusal {
            // If we shut down first, a peer on libzmq would report the end and not read why it was refused.
            self.lingering_refusals += 1;
            Shutdown::LeftToPeer
        } else {
            Shutdown::AfterOutput
        };
        link.stage = Stage::Closing { shutdown, is_confirmed };
        // The caller receives no more, so the link must not be reported to it as readable.
        link.listing = Listing::Quiet;
        // The caller forgets an accepted link now, so no event that is still queued may reach its owner. The caller
        // keeps a dialled link until `Stopped`.
        if link.listener.is_some() {
            link.owner = None;
        }
        // All input must be discarded, also if no poll has reported it or a read watermark hides it.
        link.input.unread = link.input.unread.max(Unread::Maybe);
        if let Some(stream) = link.stream_mut() {
            stream.clear_watermark();
        }
        self.linger_deadlines.set(index, until);
        self.step_close(shared, index);
    }

    /// Takes one step of a lingering close: writes output, discards input, and frees the link if the peer has closed.
    pub(super) fn step_close(&mut self, shared: &mut Shared, index: u32) {
        let is_flushed = self.write_queued(shared, index);
        if is_flushed {
            self.shut_down_after_output(shared, index);
        }
        match self.discard_input(shared, index) {
            // The poller does not report the remaining input again.
            Filled::Bytes(_) if self.links.all[index].may_have_input() => self.links.schedule(index),
            Filled::Bytes(_) | Filled::Empty => {}
            Filled::Ended => {
                self.links.all[index].note_peer_close();
                self.remove(shared, index);
            }
        }
    }

    /// Shuts down the sending side of a link that has written all its output, if it was waiting for that.
    fn shut_down_after_output(&mut self, shared: &Shared, index: u32) {
        let link = &mut self.links.all[index];
        let Stage::Closing { shutdown: shutdown @ Shutdown::AfterOutput, .. } = &mut link.stage else {
            return;
        };
        *shutdown = Shutdown::Done;
        if let Some(stream) = link.stream_mut() {
            stream.end_writing();
        }
        // The budget may have delayed the last write until just before the deadline. The peer needs time to read it.
        if shared.is_strict()
            && let Some(until) = self.linger_deadlines.get(index)
        {
            self.linger_deadlines.set(index, until.max(self.clock.now().plus(CLOSE_LINGER)));
        }
    }

    /// Takes a step of the close that writes all that the socket takes, whatever the budget.
    fn step_close_unbudgeted(&mut self, shared: &mut Shared, index: u32) {
        shared.with_steps_of(usize::MAX, |shared| self.step_close(shared, index));
    }

    /// Drops the buffered input, reads once, and drops those bytes too.
    fn discard_input(&mut self, shared: &mut Shared, index: u32) -> Filled {
        self.links.all[index].input.discard(&mut shared.pool);
        let bytes_needed = 1;
        let filled = self.links.read(shared, index, bytes_needed, DISCARDED_BYTES_MAX);
        self.links.all[index].input.discard(&mut shared.pool);
        filled
    }

    /// Returns the earliest linger deadline.
    #[inline]
    pub(in crate::io) fn closes_at(&self) -> Option<RealTime> {
        self.linger_deadlines.first().map(|(at, _)| at)
    }

    /// Frees a link whose linger is over, or whose publisher has given up, perhaps before the link began to close. It
    /// gets a last write first, because the socket may have gained room while the host was away.
    fn force_close(&mut self, shared: &mut Shared, index: u32) {
        self.step_close_unbudgeted(shared, index);
        if self.links.all.at(index).is_some() {
            self.remove(shared, index);
        }
    }

    /// Handles the earliest linger deadline, which must have passed. Frees the link, unless its last output has waited
    /// only for the budget.
    pub(in crate::io) fn end_overdue(&mut self, shared: &mut Shared) {
        let Some((_, index)) = self.linger_deadlines.first() else { return };
        let may_have_waited_for_budget = shared.is_strict() && has_output_left(&self.links.all[index]);
        if !may_have_waited_for_budget {
            return self.force_close(shared, index);
        }
        self.step_close_unbudgeted(shared, index);
        match self.links.all.at(index) {
            // Even without the budget, the output has not all left.
            Some(link) if has_output_left(link) => self.remove(shared, index),
            // The peer gets time to read. This happens only once, because no output is left.
            Some(_) => self.linger_deadlines.set(index, self.clock.now().plus(CLOSE_LINGER)),
            // The peer has closed.
            None => {}
        }
    }

    /// Gives the subscribers of all closed publishers `time` from now to read their queues, in place of their linger time.
    /// The scan must have closed their links.
    pub(in crate::io) fn prolong_publishers(&mut self, time: Duration) {
        let later = self.clock.now().plus(time);
        for (key, _) in self.links.all.iter().filter(|(_, link)| link.subscriber.is_some()) {
            if self.linger_deadlines.get(key.index()).is_some() {
                self.linger_deadlines.set(key.index(), later);
            }
        }
    }

    /// Returns the output of all links and publishers that has not reached its peer's machine.
    pub(in crate::io) fn backlog(&self) -> Backlog {
        let of_links = self.links.all.iter().map(|(_, link)| link.undelivered() as u64).sum();
        let publishers = self.listeners.iter().filter_map(|(_, listener)| listener.publisher.as_ref());
        Backlog::of_bytes(of_links) + publishers.map(|publisher| publisher.backlog(&self.links)).sum()
    }

    /// Advances all closing links of an engine that is being dropped, and so gets no more turns. Returns the time until
    /// the next linger deadline, or zero if no link lingers.
    pub(in crate::io) fn wind_down(&mut self, shared: &mut Shared) -> Duration {
        while self.is_closing_listeners() {
            self.close_next_link(shared);
        }
        // Write the output that waits for a step, oldest first.
        self.flush_old(shared, shared.quota());
        // One step per link. A flooded link queues itself again, so the queue might never become empty.
        for _ in 0..self.links.step_queue.len() {
            self.next_step(shared);
        }
        while self.closes_at().is_some_and(|at| at <= self.clock.now()) {
            self.end_overdue(shared);
        }
        let done: Vec<Key> =
            self.links.all.iter().filter(|(_, link)| may_skip_linger(link)).map(|(key, _)| key).collect();
        for key in done {
            self.remove(shared, key.index());
        }
        self.closes_at().map_or(Duration::ZERO, |at| at.since(self.clock.now()))
    }
}

/// Returns whether a closing link still has output to write before its shutdown. A refusal has no shutdown, so this is
/// false for it.
fn has_output_left(link: &Link) -> bool {
    matches!(link.stage, Stage::Closing { shutdown: Shutdown::AfterOutput, .. })
}

/// Returns whether a dropped engine may free a link without waiting for the peer's close. A link that is queued for a
/// step may have unread input, so closing its socket now could reset the connection.
fn may_skip_linger(link: &Link) -> bool {
    let is_confirmed = matches!(link.stage, Stage::Closing { is_confirmed: true, .. });
    is_confirmed && !has_output_left(link) && !link.is_step_queued
}

/// Returns the event that reports the end of a link in its present stage.
fn end_event(link: &Link, failure: Failure) -> SocketEvent {
    match link.stage {
        Stage::Handshaking(Handshake { awaited: Awaited::Connection, .. }) => SocketEvent::Unreachable,
        Stage::Handshaking(_) => SocketEvent::HandshakeFailed(failure_below_zmtp(link).unwrap_or(failure)),
        // The caller does not know this link, so garbage or corrupt shared memory can be reported only as a failed handshake of
        // the listener. A plain close after a complete handshake is no failure.
        Stage::AwaitingFirstRecord(_) if link.is_corrupt() || failure == Failure::Broken => {
            SocketEvent::HandshakeFailed(Failure::Broken)
        }
        _ if link.is_corrupt() => SocketEvent::Corrupted,
        _ => SocketEvent::Disconnected,
    }
}

/// Returns what the TLS layer knows about a failed handshake. ZMTP sees any failure of TLS only as the end of input.
fn failure_below_zmtp(link: &Link) -> Option<Failure> {
    let stream = link.stream()?;
    let is_health_check = link.listener.is_some() && stream.has_ended_before_tls();
    if is_health_check {
        Some(Failure::NotBegun)
    } else if let Some(failure) = stream.failure() {
        Some(Failure::Tls(failure))
    } else {
        stream.is_handshaking().then_some(Failure::Tls(TlsFailure::CutOff))
    }
}
