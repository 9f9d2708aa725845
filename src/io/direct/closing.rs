//! How links and listeners end.
//!
//! Input at a closed socket resets the connection, and that can destroy the last records on their way. So a link
//! that closes in order writes its rest, shuts down its writing, and discards input until the peer closes, too, or
//! its time is over.

use std::cmp::Reverse;
use std::time::Duration;

use mio::Registry;

use super::handshake::{Awaited, Handshake};
use super::input::{Filled, Unread};
use super::link::{Link, Listing, Stage, Writing};
use super::listener::{Backlog, OPENINGS_MAX};
use super::publisher::Publisher;
use super::{Direct, id_of_listener, key_of_listener};
use crate::clock::RealTime;
use crate::collections::slots::Key;
use crate::io::lane::{Handshake as Failure, LaneEvent, LaneId, Linger};
use crate::io::stream::Stream;
use crate::tls::TlsFailure;

/// The most input that one step of a closing link discards.
const DISCARDED_BYTES_MAX: usize = 64 << 10;
/// The most closing links that one turn ends because their time is over.
const OVERDUE_MAX: usize = 256;

impl Direct {
    /// Ends a link that the caller has not closed, and reports that to whom it concerns. `failure` counts only
    /// during ZeroMQ's handshake.
    #[cold]
    pub(super) fn end(&mut self, registry: &Registry, index: u32, failure: Failure) {
        let Some(key) = self.links.all.key_at(index) else { return };
        let link @ Link { stage, owner, listener, .. } = &self.links.all[index];
        let of_tls =
            link.stream().and_then(Stream::failure).or(link.is_securing().then_some(TlsFailure::CutOff));
        let failure = of_tls.map_or(failure, Failure::Tls);
        let event = match stage {
            Stage::Shaking(Handshake { awaited: Awaited::Connection, .. }) => LaneEvent::Unreachable,
            Stage::Shaking(_) => LaneEvent::HandshakeFailed(failure),
            _ => LaneEvent::Disconnected { fd: -1 },
        };
        if owner.is_some() {
            self.opened(index);
            self.links.disconnect(registry, index);
            return self.heard.push_back((LaneId(key), event));
        }
        if let (Some(listener), LaneEvent::HandshakeFailed(_)) = (listener, event) {
            self.heard.push_back((id_of_listener(*listener), event));
        }
        self.remove(registry, index);
    }

    /// Frees a link. The caller gets the last event of a dialled one.
    pub(super) fn remove(&mut self, registry: &Registry, index: u32) {
        self.opened(index);
        if let Stage::Closing { writing: Writing::Waiting, .. } = self.links.all[index].stage {
            self.refused -= 1;
        }
        self.links.disconnect(registry, index);
        let Some((key, link)) = self.links.all.key_at(index).zip(self.links.all.remove_at(index)) else {
            return;
        };
        let Some(listener) = link.listener else {
            return self.heard.push_back((LaneId(key), LaneEvent::Stopped));
        };
        let publisher = self.listeners.get_mut(listener).and_then(|listener| listener.publisher.as_mut());
        if let Some((publisher, number)) = publisher.zip(link.subscriber) {
            publisher.remove(number);
            self.attend(listener);
            self.remove_if_done(listener);
        }
    }

    /// Frees a closed listener that has no subscribers left.
    fn remove_if_done(&mut self, key: Key) {
        let is_done = self.listeners.get(key).is_some_and(|listener| {
            listener.socket.is_none()
                && listener.publisher.as_ref().is_none_or(|publisher| !publisher.has_links())
        });
        if is_done {
            if let Some(publisher) = self.listeners.remove(key).and_then(|listener| listener.publisher) {
                self.dropped += publisher.dropped;
                self.heard.push_back((id_of_listener(key), LaneEvent::Dropped(publisher.dropped)));
            }
            self.heard.push_back((id_of_listener(key), LaneEvent::Stopped));
        }
    }

    pub(in crate::io) fn allow_last(&mut self, lane: LaneId) {
        if let Some(link) = self.links.all.get_mut(lane.0) {
            link.allow_last(self.limits.hwm);
        } else if let Some(publisher) = self.publisher_mut(lane) {
            publisher.allow_last();
        }
    }

    pub(in crate::io) fn give_up(&mut self, registry: &Registry, lane: LaneId) {
        let links: Vec<u32> = self.publisher_mut(lane).iter().flat_map(|it| it.links()).collect();
        for index in links {
            self.cut_off(registry, index);
        }
    }

    fn publisher_mut(&mut self, lane: LaneId) -> Option<&mut Publisher> {
        self.listeners.get_mut(key_of_listener(lane))?.publisher.as_mut()
    }

    pub(in crate::io) fn close(
        &mut self,
        registry: &Registry,
        lane: LaneId,
        linger: Linger,
        is_confirmed: bool,
    ) {
        self.flush(registry);
        if self.links.all.contains(lane.0) {
            return self.close_link(registry, lane.0, linger, is_confirmed);
        }
        let key = key_of_listener(lane);
        let Some(listener) = self.listeners.get_mut(key) else { return };
        let Some(socket) = listener.socket.take() else { return };
        socket.close(registry);
        (listener.path, listener.backlog) = (None, Backlog::Empty);
        listener.awaited.clear();
        let subscribers: Vec<u32> = listener.publisher.iter().flat_map(Publisher::links).collect();
        for (_, link) in std::mem::take(&mut listener.openings) {
            if self.links.all.get(link).is_some_and(|link| link.is_opening && link.owner.is_none()) {
                self.remove(registry, link.index());
            }
        }
        for index in subscribers {
            if let Some(link) = self.links.all.key_at(index) {
                self.close_link(registry, link, linger, false);
            }
        }
        self.remove_if_done(key);
    }

    fn close_link(&mut self, registry: &Registry, key: Key, linger: Linger, is_confirmed: bool) {
        let index = key.index();
        self.opened(index);
        let link = &mut self.links.all[index];
        match link.stage {
            Stage::Closing { .. } => return,
            // Strangers can be refused without end, so only a bounded number of them keeps a file descriptor.
            _ if linger == Linger::Refusal && self.refused >= OPENINGS_MAX => {
                return self.remove(registry, index);
            }
            Stage::Open(_) | Stage::Spoiled(_) | Stage::Subscribed if linger != Linger::None => {}
            _ => return self.remove(registry, index),
        }
        let writing = if linger == Linger::Refusal { Writing::Waiting } else { Writing::Finishing };
        self.refused += usize::from(writing == Writing::Waiting);
        (link.stage, link.listing) = (Stage::Closing { writing, is_confirmed }, Listing::Quiet);
        link.owner = link.owner.filter(|_| link.listener.is_none());
        link.input.unread = link.input.unread.max(Unread::Maybe);
        self.closing.push(Reverse((self.clock.now().plus(linger.time()), key)));
        self.go_on_closing(registry, index);
    }

    pub(super) fn go_on_closing(&mut self, registry: &Registry, index: u32) {
        let is_drained = self.drain(registry, index);
        let link = &mut self.links.all[index];
        if let (Stage::Closing { writing: writing @ Writing::Finishing, .. }, true) =
            (&mut link.stage, is_drained)
        {
            *writing = Writing::Shut;
            link.stream_mut().map(Stream::end_writing);
        }
        match self.discard_input(index) {
            Filled::Bytes(_) if self.links.all[index].may_have_input() => self.links.attend(index),
            Filled::Bytes(_) | Filled::Empty => {}
            Filled::Ended => self.remove(registry, index),
        }
    }

    fn discard_input(&mut self, index: u32) -> Filled {
        self.links.all[index].input.discard(&mut self.links.pool);
        let filled = self.links.read(index, 1, DISCARDED_BYTES_MAX);
        self.links.all[index].input.discard(&mut self.links.pool);
        filled
    }

    /// Returns when the time of the first closing link is over.
    #[inline]
    pub(in crate::io) fn closes_at(&mut self) -> Option<RealTime> {
        while !self.links.all.contains(self.closing.peek()?.0.1) {
            self.closing.pop();
        }
        self.closing.peek().map(|Reverse((at, _))| *at)
    }

    /// Ends a closing link whose time is over. It gets a last step, because the host may have stood still.
    fn cut_off(&mut self, registry: &Registry, index: u32) {
        self.go_on_closing(registry, index);
        if self.links.all.at(index).is_some() {
            self.remove(registry, index);
        }
    }

    pub(super) fn end_overdue(&mut self, registry: &Registry) {
        for _ in 0..OVERDUE_MAX {
            if self.closes_at().is_none_or(|at| at > self.clock.now()) {
                return;
            }
            let Some(Reverse((_, key))) = self.closing.pop() else { return };
            self.cut_off(registry, key.index());
        }
    }

    /// Continues the closing links of an engine that is being dropped. Those whose peers have confirmed everything
    /// need not wait. Returns how long a poll may wait for the others.
    pub(in crate::io) fn wind_down(&mut self, registry: &Registry) -> Duration {
        self.work(registry);
        let is_done = |link: &Link| {
            matches!(
                link.stage,
                Stage::Closing { writing: Writing::Shut | Writing::Waiting, is_confirmed: true }
            ) && !link.is_busy
        };
        let done: Vec<Key> =
            self.links.all.iter().filter(|(_, link)| is_done(link)).map(|(key, _)| key).collect();
        for key in done {
            self.remove(registry, key.index());
        }
        self.closes_at().map_or(Duration::ZERO, |at| at.since(self.clock.now()))
    }
}
