//! How links and listeners end.
//!
//! Input at a closed socket resets the connection, and that can destroy the last records on their way. So a link
//! that closes in order writes its rest, shuts down its writing, and discards input until the peer closes, too, or
//! its time is over.

use std::time::Duration;

use crate::collections::worklist::SCANNED_MAX;
use crate::io::shared::Shared;

use super::handshake::{Awaited, Handshake};
use super::input::{Filled, Unread};
use super::link::{Link, Listing, Shutdown, Stage};
use super::listener::{Listener, Port};
use super::publisher::Publisher;
use super::{Direct, id_of_listener, key_of_listener};
use crate::clock::RealTime;
use crate::collections::slots::Key;
use crate::io::pending::PENDING_MAX;
use crate::io::socket::{CLOSE_LINGER, Handshake as Failure, Linger, SocketEvent, SocketId};
use crate::io::stream::Stream;
use crate::tls::TlsFailure;

/// The most input that one step of a closing link discards.
const DISCARDED_BYTES_MAX: usize = 64 << 10;

impl Direct {
    /// Ends a link that the caller has not closed, and reports that to whom it concerns. `failure` counts only
    /// during ZeroMQ's handshake.
    #[cold]
    pub(in crate::io) fn end(&mut self, shared: &mut Shared, index: u32, failure: Failure) {
        let Some(key) = self.links.all.key_at(index) else { return };
        let link @ Link { stage, owner, listener, .. } = &self.links.all[index];
        let of_tls =
            link.stream().and_then(Stream::failure).or(link.is_securing().then_some(TlsFailure::CutOff));
        let is_health_check = listener.is_some() && link.stream().is_some_and(Stream::has_ended_before_tls);
        let failure = if is_health_check { Failure::NotBegun } else { of_tls.map_or(failure, Failure::Tls) };
        let event = match stage {
            Stage::Handshaking(Handshake { awaited: Awaited::Connection, .. }) => SocketEvent::Unreachable,
            Stage::Handshaking(_) => SocketEvent::HandshakeFailed(failure),
            Stage::AwaitingFirstRecord(_) if link.is_corrupt() => {
                SocketEvent::HandshakeFailed(Failure::Broken)
            }
            _ if link.is_corrupt() => SocketEvent::Corrupted,
            _ => SocketEvent::Disconnected,
        };
        if owner.is_some() {
            self.release_pending_slot(shared, index);
            self.links.disconnect(shared, index);
            return self.events.push_back((SocketId(key), event));
        }
        if let (Some(listener), SocketEvent::HandshakeFailed(_)) = (listener, event) {
            self.events.push_back((id_of_listener(*listener), event));
        }
        self.remove(shared, index);
    }

    /// Frees a link. The caller gets the last event of a dialled one.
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
        let Some(listener) = link.listener else {
            return self.events.push_back((SocketId(key), SocketEvent::Stopped));
        };
        self.remove_if_done(listener);
    }

    /// Takes a link from its publisher. Returns whether it had one.
    pub(super) fn unsubscribe(&mut self, shared: &mut Shared, index: u32) -> bool {
        let link = &mut self.links.all[index];
        let Some((listener, number)) = link.listener.zip(link.subscriber.take()) else { return false };
        if let Some(publisher) = self.listeners.get_mut(listener).and_then(|it| it.publisher.as_mut()) {
            publisher.remove(number, &mut shared.pool);
            self.schedule(listener);
        }
        true
    }

    /// Frees a closed listener that has no handshakes and no subscribers left.
    fn remove_if_done(&mut self, key: Key) {
        let is_done = self.listeners.get(key).is_some_and(|listener| {
            listener.acceptor().is_none()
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

    pub(in crate::io) fn allow_last(&mut self, shared: &mut Shared, socket: SocketId) {
        if let Some(link) = self.links.all.get_mut(socket.0) {
            link.allow_last(self.limits.hwm);
        } else if let Some(publisher) =
            self.listeners.get_mut(key_of_listener(socket)).and_then(|it| it.publisher.as_mut())
        {
            publisher.allow_last(shared, &mut self.links);
        }
    }

    pub(in crate::io) fn give_up(&mut self, socket: SocketId) -> bool {
        let listener = self.listeners.get_mut(key_of_listener(socket)).filter(|it| it.acceptor().is_none());
        let Some(listener) = listener else { return false };
        listener.port = Port::GivenUp;
        self.close_scan.begin(self.links.all.end());
        true
    }

    pub(super) fn publisher_mut(&mut self, socket: SocketId) -> Option<&mut Publisher> {
        self.listeners.get_mut(key_of_listener(socket))?.publisher.as_mut()
    }

    pub(in crate::io) fn shut_port(&self, shared: &mut Shared, socket: SocketId) {
        if let Some(acceptor) = self.listeners.get(key_of_listener(socket)).and_then(Listener::acceptor) {
            shared.acceptors.shut(shared.poller.registry(), acceptor);
        }
    }

    pub(in crate::io) fn close(
        &mut self,
        shared: &mut Shared,
        socket: SocketId,
        linger: Linger,
        is_confirmed: bool,
    ) {
        let until = self.clock.now().plus(linger.time());
        if self.links.all.contains(socket.0) {
            return self.close_link(shared, socket.0.index(), linger, until, is_confirmed);
        }
        let key = key_of_listener(socket);
        let Some((acceptor, listener)) =
            self.listeners.get_mut(key).and_then(|it| Some((it.acceptor()?, it)))
        else {
            return;
        };
        shared.acceptors.close(shared.poller.registry(), acceptor);
        (listener.path, listener.port) = (None, Port::Closed((linger != Linger::None).then_some(until)));
        self.remove_if_done(key);
        if self.listeners.contains(key) {
            self.close_scan.begin(self.links.all.end());
        }
    }

    pub(in crate::io) fn discard(&mut self, shared: &mut Shared, socket: SocketId) {
        if let Some(acceptor) = self.listeners.remove(key_of_listener(socket)).and_then(|it| it.acceptor()) {
            shared.acceptors.close(shared.poller.registry(), acceptor);
        }
    }

    /// Returns whether a closed listener may have links that [`Direct::close_some`] has not come to.
    pub(in crate::io) fn is_closing_listeners(&self) -> bool {
        self.close_scan.is_under_way()
    }

    /// Closes the next link of a closed listener that the caller does not know.
    pub(in crate::io) fn close_some(&mut self, shared: &mut Shared) {
        let port_of = |link: &Link| {
            let listener = self
                .listeners
                .get(link.listener.filter(|_| link.is_pending || link.subscriber.is_some())?)?;
            Some(listener.port).filter(|_| listener.acceptor().is_none())
        };
        let mut indexes = self.close_scan.by_ref().take(SCANNED_MAX);
        let Some((index, port)) =
            indexes.find_map(|index| Some((index, port_of(self.links.all.at(index)?)?)))
        else {
            return;
        };
        let link = &self.links.all[index];
        let publisher = link.listener.and_then(|key| self.listeners.get_mut(key)?.publisher.as_mut());
        match publisher.zip(link.subscriber) {
            Some((publisher, number)) => publisher.serve(shared, &mut self.links, number, true),
            None if link.owner.is_some() => return,
            None => return self.remove(shared, index),
        }
        match port {
            Port::Closed(Some(until)) => self.close_link(shared, index, Linger::Orderly, until, false),
            Port::Closed(None) => self.remove(shared, index),
            Port::GivenUp if shared.is_strict() => self.shorten_linger(shared, index),
            Port::Open(_) | Port::GivenUp => self.force_close(shared, index),
        }
    }

    /// Leaves a link to [`Direct::end_overdue`]: at once, or after the time to read if its last bytes have left.
    fn shorten_linger(&mut self, shared: &mut Shared, index: u32) {
        let now = self.clock.now();
        self.close_link(shared, index, Linger::Orderly, now.plus(CLOSE_LINGER), false);
        if let Some(until) = self.linger_deadlines.get(index) {
            let time = if has_output_left(&self.links.all[index]) { Duration::ZERO } else { CLOSE_LINGER };
            self.linger_deadlines.set(index, until.min(now.plus(time)));
        }
    }

    fn close_link(
        &mut self,
        shared: &mut Shared,
        index: u32,
        linger: Linger,
        until: RealTime,
        is_confirmed: bool,
    ) {
        self.release_pending_slot(shared, index);
        let link = &mut self.links.all[index];
        match link.stage {
            Stage::Closing { .. } => return,
            // Unauthenticated peers can be refused without end, so only a bounded number of them keeps a file descriptor.
            _ if linger == Linger::Refusal && self.lingering_refusals >= PENDING_MAX => {
                return self.remove(shared, index);
            }
            Stage::Open(_) | Stage::Poisoned(_) | Stage::Subscribed if linger != Linger::None => {}
            _ => return self.remove(shared, index),
        }
        let shutdown = if linger == Linger::Refusal { Shutdown::LeftToPeer } else { Shutdown::AfterOutput };
        self.lingering_refusals += usize::from(shutdown == Shutdown::LeftToPeer);
        (link.stage, link.listing) = (Stage::Closing { shutdown, is_confirmed }, Listing::Quiet);
        link.owner = link.owner.filter(|_| link.listener.is_none());
        link.input.unread = link.input.unread.max(Unread::Maybe);
        link.stream_mut().map(Stream::clear_watermark);
        self.linger_deadlines.set(index, until);
        self.step_close(shared, index);
    }

    pub(super) fn step_close(&mut self, shared: &mut Shared, index: u32) {
        let is_drained = self.write_queued(shared, index);
        let link = &mut self.links.all[index];
        if let (Stage::Closing { shutdown: shutdown @ Shutdown::AfterOutput, .. }, true) =
            (&mut link.stage, is_drained)
        {
            *shutdown = Shutdown::Done;
            link.stream_mut().map(Stream::end_writing);
            // The last bytes may have waited only for the budget, and any input after the close would reset the connection.
            if let Some(until) = self.linger_deadlines.get(index).filter(|_| shared.is_strict()) {
                self.linger_deadlines.set(index, until.max(self.clock.now().plus(CLOSE_LINGER)));
            }
        }
        match self.discard_input(shared, index) {
            Filled::Bytes(_) if self.links.all[index].may_have_input() => self.links.schedule(index),
            Filled::Bytes(_) | Filled::Empty => {}
            Filled::Ended => self.remove(shared, index),
        }
    }

    fn discard_input(&mut self, shared: &mut Shared, index: u32) -> Filled {
        self.links.all[index].input.discard(&mut shared.pool);
        let filled = self.links.read(shared, index, 1, DISCARDED_BYTES_MAX);
        self.links.all[index].input.discard(&mut shared.pool);
        filled
    }

    /// Returns when the time of the first closing link is over.
    #[inline]
    pub(in crate::io) fn closes_at(&self) -> Option<RealTime> {
        self.linger_deadlines.first().map(|(at, _)| at)
    }

    /// Ends a closing link whose time is over. It gets a last step, because the host may have stood still, and writes all that
    /// its socket takes.
    fn force_close(&mut self, shared: &mut Shared, index: u32) {
        shared.with_steps_of(usize::MAX, |shared| self.step_close(shared, index));
        if self.links.all.at(index).is_some() {
            self.remove(shared, index);
        }
    }

    /// Ends the first closing link. If its last bytes have waited only for the budget, its peer gets the time to read them.
    pub(in crate::io) fn end_overdue(&mut self, shared: &mut Shared) {
        let Some((_, index)) = self.linger_deadlines.first() else { return };

        if shared.is_strict() && has_output_left(&self.links.all[index]) {
            shared.with_steps_of(usize::MAX, |shared| self.step_close(shared, index));
            match self.links.all.at(index) {
                Some(link) if has_output_left(link) => self.remove(shared, index),
                Some(_) => self.linger_deadlines.set(index, self.clock.now().plus(CLOSE_LINGER)),
                None => {}
            }
        } else {
            self.force_close(shared, index);
        }
    }

    /// Continues the closing links of an engine that is being dropped. Those whose peers have confirmed everything
    /// need not wait. Returns how long a poll may wait for the others.
    pub(in crate::io) fn wind_down(&mut self, shared: &mut Shared) -> Duration {
        while self.is_closing_listeners() {
            self.close_some(shared);
        }
        self.flush_old(shared, shared.quota());
        (0..self.links.step_queue.len()).for_each(|_| self.next_step(shared));
        while self.closes_at().is_some_and(|at| at <= self.clock.now()) {
            self.end_overdue(shared);
        }
        let is_done = |link: &Link| {
            matches!(
                link.stage,
                Stage::Closing { shutdown: Shutdown::Done | Shutdown::LeftToPeer, is_confirmed: true }
            ) && !link.is_busy
        };
        let done: Vec<Key> =
            self.links.all.iter().filter(|(_, link)| is_done(link)).map(|(key, _)| key).collect();
        for key in done {
            self.remove(shared, key.index());
        }
        self.closes_at().map_or(Duration::ZERO, |at| at.since(self.clock.now()))
    }
}

fn has_output_left(link: &Link) -> bool {
    matches!(link.stage, Stage::Closing { shutdown: Shutdown::AfterOutput, .. })
}
