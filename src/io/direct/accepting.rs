//! A listener's places for handshakes: who gets one, who gives way, and whose time is over.

use std::mem;
use std::time::Duration;

use super::handshake::{Awaited, Handshake};
use super::input::{Filled, Unread};
use super::link::{Link, Stage};
use super::listener::{OPENING_SAFE, OPENING_TIMEOUT, OPENINGS_MAX};
use super::securing::BATCH_BYTES;
use super::{Direct, SMALL_READ_BYTES, id_of_listener};
use crate::clock::{LATENESS_ALLOWED, WATCH_STEP, WatchTime};
use crate::collections::slots::Key;
use crate::io::shared::Shared;
use crate::io::socket::{Handshake as Failure, SocketEvent};
use crate::io::stream::{Stream, Unaccepted};
use crate::tls::Side;
use crate::wire::HEAD_BYTES_MAX;
use crate::wire::zmtp::Decoded;

impl Direct {
    /// Accepts one connection, if the listener has a place for it.
    pub(in crate::io) fn accept(&mut self, shared: &mut Shared, key: Key) {
        let now = self.moment.watched;
        let Some((acceptor, listener)) =
            self.listeners.get_mut(key).and_then(|it| Some((it.acceptor()?, it)))
        else {
            return;
        };
        let idlest =
            listener.awaited.first().map(|(idlest, _)| idlest).filter(|_| listener.opening >= OPENINGS_MAX);
        let safe_until = idlest.map_or(now, |(since, _)| since).plus(OPENING_SAFE);
        if listener.opening >= OPENINGS_MAX && safe_until > now {
            listener.is_full = true;
            return shared.acceptors.rest(acceptor, self.moment.watches(safe_until));
        }
        if idlest.is_some_and(|idlest| self.goes_on(shared, idlest)) {
            return shared.acceptors.wake(acceptor);
        }
        let accepted = shared.acceptors.accept(acceptor, self.moment.now);
        if !matches!(accepted, Err(Unaccepted::Empty | Unaccepted::Gone)) {
            self.heard.push_back((id_of_listener(key), SocketEvent::UsedDescriptors));
        }
        let Ok((stream, remote)) = accepted else { return };
        let Some(link) = self.begin_opening(shared, key, stream) else { return };
        self.links.all[link].remote = remote.map(|remote| remote.ip().to_canonical());
        if let Some((_, idlest)) = idlest {
            self.end(shared, idlest.index(), Failure::CutOff);
            self.heard.push_back((id_of_listener(key), SocketEvent::Evicted));
        }
        // The first byte has usually come by now, and waiting for the next poll would cost a fixed-step host a step.
        if self.links.all[link].awaited() == Some(Awaited::FirstByte) {
            self.step_unpolled(shared, link);
        }
    }

    /// Takes a link's next step, also with input that no poll has reported yet. Polling a crowd can take many turns.
    fn step_unpolled(&mut self, shared: &mut Shared, index: u32) {
        let input = &mut self.links.all[index].input;
        input.unread = input.unread.max(Unread::Maybe);
        self.step(shared, index);
    }

    /// Makes a link of an accepted connection, and returns its index.
    fn begin_opening(&mut self, shared: &mut Shared, key: Key, mut stream: Stream) -> Option<u32> {
        let listener = &mut self.listeners[key.index()];
        let mut handshake = Handshake::new(listener.own, None);
        if let Some(tls) = &listener.tls {
            stream.secure(tls, Side::Listener, BATCH_BYTES).ok()?;
            handshake.awaited = Awaited::Tls;
        } else {
            handshake.begin(&mut self.links.out);
        }
        // The first record must be a hello, which is only a head. One that is a little too large gets its reason.
        let mut link =
            Link::new(Stage::Handshaking(handshake), listener.frame_bytes_max.min(2 * HEAD_BYTES_MAX as u32));
        (link.listener, link.is_opening) = (Some(key), true);
        let link = self.links.insert(shared, link, stream).inspect_err(|_| self.links.out.clear()).ok()?;
        self.links.put(shared, link.index());
        listener.opening += 1;
        if listener.tls.is_some() {
            self.queue_tls(shared, link.index());
        }
        self.openings.set(link.index(), (self.moment.watched.plus(OPENING_TIMEOUT), link));
        self.await_dialler(link.index());
        Some(link.index())
    }

    /// Takes what has arrived on a link that is about to end. Returns whether more has arrived than one step takes. A
    /// handshake has a bounded size, so that is not so for long.
    fn take_arrived(&mut self, shared: &mut Shared, key: Key) -> bool {
        let link = &self.links.all[key.index()];
        if link.is_securing() {
            self.step_tls(shared, key.index());
            return self.links.all.get(key).and_then(Link::stream).is_some_and(Stream::holds_input);
        }
        if matches!(link.stage, Stage::Open(_)) && link.awaited_since.is_some() {
            return self.read_large_record(shared, key.index());
        }
        self.step_unpolled(shared, key.index());
        false
    }

    /// Reads on in a first record that the caller has begun. Only a whole one is the dialler's step. Returns whether the
    /// socket may have more of it.
    fn read_large_record(&mut self, shared: &mut Shared, index: u32) -> bool {
        self.links.turn_to(shared, index);
        let link = &mut self.links.all[index];
        link.input.unread = link.input.unread.max(Unread::Maybe);
        let (mut decoded, mut has_more) = (link.input.decode(link.frame_bytes_max), false);
        if let Ok(Decoded::Needs(needed)) = decoded {
            let filled = link.read(shared, needed, SMALL_READ_BYTES);
            has_more = matches!(filled, Filled::Bytes(_)) && link.input.unread != Unread::Nothing;
            decoded = link.input.decode(link.frame_bytes_max);
        }
        if let Ok(Decoded::Message(_)) = decoded {
            self.await_nobody(index);
        }
        self.links.schedule(index);
        has_more && matches!(decoded, Ok(Decoded::Needs(_)))
    }

    /// Returns whether a link that is about to give way has its dialler's next step.
    fn goes_on(&mut self, shared: &mut Shared, (since, key): (WatchTime, Key)) -> bool {
        self.take_arrived(shared, key)
            || self
                .links
                .all
                .get(key)
                .is_none_or(|link| !link.is_opening || link.awaited_since != Some(since))
    }

    /// Ends the oldest link that is opening, unless what has arrived completes its handshake.
    pub(in crate::io) fn end_overdue_opening(&mut self, shared: &mut Shared) {
        let Some(((_, key), index)) = self.openings.first() else { return };
        // A first flight of TLS completes nothing, and its answer would cost a signature.
        let is_unanswered = self.links.all[index].stream().is_some_and(Stream::awaits_hello);
        if !is_unanswered && self.take_arrived(shared, key) {
            return;
        }
        match self.links.all.get(key).filter(|link| link.is_opening) {
            Some(Link { stage: Stage::Open(_), awaited_since: None, .. }) => {
                // The caller has not read its first record yet.
                self.openings.set(index, (self.moment.watched.plus(WATCH_STEP), key));
            }
            Some(_) => self.end(shared, index, Failure::CutOff),
            None => {}
        }
    }

    /// Notes that the next step of a link's handshake is its dialler's. Bytes that complete no step do not count.
    pub(super) fn await_dialler(&mut self, index: u32) {
        let key = self.links.all.key_at(index);
        let link = &mut self.links.all[index];
        let listener = link.listener.filter(|_| link.is_opening).and_then(|key| self.listeners.get_mut(key));
        if let Some((listener, key)) = listener.zip(key) {
            // The time of a turn is its beginning. What a slow handler has taken since then was not the dialler's.
            let used = self.clock.now().since(self.turn_begun);
            let late = if used > LATENESS_ALLOWED { used.min(WATCH_STEP) } else { Duration::ZERO };
            let since = self.moment.watched.plus(late);
            link.awaited_since = Some(since);
            listener.awaited.set(index, (since, key));
        }
    }

    /// Notes that the next step is this engine's.
    pub(super) fn await_nobody(&mut self, index: u32) {
        let link = &mut self.links.all[index];
        link.awaited_since = None;
        if let Some(listener) = link.listener.and_then(|key| self.listeners.get_mut(key)) {
            listener.awaited.remove(index);
        }
    }

    /// Frees the place of a link among the handshakes of its listener.
    pub(super) fn opened(&mut self, shared: &mut Shared, index: u32) {
        let link = &mut self.links.all[index];
        if !mem::take(&mut link.is_opening) {
            return;
        }
        self.openings.remove(index);
        let Some(listener) = link.listener.and_then(|key| self.listeners.get_mut(key)) else { return };
        listener.opening -= 1;
        listener.awaited.remove(index);
        link.frame_bytes_max = listener.frame_bytes_max;
        if let Some(acceptor) = listener.acceptor().filter(|_| mem::take(&mut listener.is_full)) {
            shared.acceptors.wake(acceptor);
        }
    }
}
