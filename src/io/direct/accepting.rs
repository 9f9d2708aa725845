//! Accepted links until their first record, while they are [pending connections](crate::io::pending).

use super::handshake::{Awaited, Handshake};
use super::input::Unread;
use super::link::{Link, Stage};
use super::securing::TLS_WRITE_BYTES_MAX;
use super::{Direct, SMALL_READ_BYTES, id_of_listener};
use crate::clock::WATCH_STEP;
use crate::collections::slots::Key;
use crate::io::pending::PendingConnection;
use crate::io::shared::Shared;
use crate::io::socket::HANDSHAKE_TIMEOUT;
use crate::io::socket::{Handshake as Failure, KEEP_ALIVE, SocketEvent};
use crate::io::stream::{Stream, Unaccepted};
use crate::tls::Side;
use crate::wire::HEAD_BYTES_MAX;
use crate::wire::zmtp::Decoded;

impl Direct {
    /// Accepts one connection, and returns its link.
    pub(in crate::io) fn accept(&mut self, shared: &mut Shared, key: Key) -> Option<u32> {
        let accepted =
            shared.acceptors.accept(self.listeners.get(key)?.acceptor()?, self.moment.now, &shared.network);
        if !matches!(accepted, Err(Unaccepted::Empty | Unaccepted::Gone)) {
            self.events.push_back((id_of_listener(key), SocketEvent::UsedDescriptors));
        }
        let (stream, remote) = accepted.ok()?;
        let link = self.add_pending_link(shared, key, stream)?;
        self.links.all[link].remote = remote.map(|remote| remote.ip().to_canonical());
        // The first byte has usually come by now, and waiting for the next poll would cost a fixed-step host a step.
        if self.links.all[link].awaited() == Some(Awaited::FirstByte) {
            self.step_unpolled(shared, link);
        }
        Some(link)
    }

    /// Takes a link's next step, also with input that no poll has reported yet. Polling a crowd can take many turns.
    fn step_unpolled(&mut self, shared: &mut Shared, index: u32) {
        let input = &mut self.links.all[index].input;
        input.unread = input.unread.max(Unread::Maybe);
        self.step(shared, index);
    }

    /// Makes a link of an accepted connection, and returns its index.
    fn add_pending_link(&mut self, shared: &mut Shared, key: Key, mut stream: Stream) -> Option<u32> {
        let listener = &mut self.listeners[key.index()];
        let mut handshake = Handshake::new(listener.own, None);
        if let Some(tls) = &listener.tls {
            stream.secure(tls, Side::Listener, TLS_WRITE_BYTES_MAX).ok()?;
            handshake.awaited = Awaited::Tls;
        } else {
            handshake.begin(&mut self.links.out);
        }
        // The first record must be a hello, which is only a head. One that is a little too large gets its reason.
        let mut link =
            Link::new(Stage::Handshaking(handshake), listener.frame_bytes_max.min(2 * HEAD_BYTES_MAX as u32));
        (link.listener, link.is_pending) = (Some(key), true);
        stream.set_options(KEEP_ALIVE);
        let link = self.links.insert(shared, link, stream).inspect_err(|_| self.links.out.clear()).ok()?;
        self.links.write_out(shared, link.index());
        listener.pending_links += 1;
        shared.acceptors.set_time(
            PendingConnection::Link(link),
            listener.acceptor(),
            self.moment.watched.plus(HANDSHAKE_TIMEOUT),
        );
        if listener.tls.is_some() {
            self.queue_tls(shared, link.index());
        }
        self.await_dialler(shared, link.index());
        Some(link.index())
    }

    pub(in crate::io) fn step_pending(&mut self, shared: &mut Shared, key: Key, is_late: bool) {
        let (index, link) = (key.index(), &self.links.all[key.index()]);
        match link.stage {
            // A first flight of TLS completes nothing, and its answer would cost a signature.
            _ if is_late && link.stream().is_some_and(Stream::awaits_hello) => {}
            _ if link.is_securing() => self.step_tls(shared, index),
            Stage::Open(_) if link.awaits_dialler => self.read_large_record(shared, index),
            _ => self.step_unpolled(shared, index),
        }
    }

    /// Reads on in a first record that the caller has begun. Only a whole one is the dialler's step.
    fn read_large_record(&mut self, shared: &mut Shared, index: u32) {
        self.links.switch_reader(shared, index);
        let link = &mut self.links.all[index];
        link.input.unread = link.input.unread.max(Unread::Maybe);
        if let Ok(Decoded::Needs(needed)) = link.input.decode(link.frame_bytes_max) {
            link.read(shared, needed, SMALL_READ_BYTES);
        }
        if let Ok(Decoded::Message(_)) = link.input.decode(link.frame_bytes_max) {
            self.await_engine(shared, index);
        }
        self.links.schedule(index);
    }

    pub(in crate::io) fn time_out(&mut self, shared: &mut Shared, key: Key) {
        if self.links.all[key.index()].awaits_dialler {
            self.end(shared, key.index(), Failure::CutOff);
        } else {
            shared.acceptors.set_time(
                PendingConnection::Link(key),
                None,
                self.moment.watched.plus(WATCH_STEP),
            );
        }
    }

    /// Notes that the next step of a link's handshake is its dialler's.
    pub(super) fn await_dialler(&mut self, shared: &mut Shared, index: u32) {
        if let Some((key, link)) = self.links.all.entry_at(index).filter(|(_, link)| link.is_pending) {
            link.awaits_dialler = true;
            shared.acceptors.await_step(
                PendingConnection::Link(key),
                &self.moment,
                self.clock.now().since(self.turn_begun),
            );
        }
    }

    /// Notes that the next step is this engine's.
    pub(super) fn await_engine(&mut self, shared: &mut Shared, index: u32) {
        if let Some((key, link)) = self.links.all.entry_at(index) {
            link.awaits_dialler = false;
            shared.acceptors.await_nobody(PendingConnection::Link(key));
        }
    }

    /// Frees the place of a link among the handshakes of its listener.
    pub(super) fn release_pending_slot(&mut self, shared: &mut Shared, index: u32) {
        let Some((key, link)) = self.links.all.entry_at(index).filter(|(_, link)| link.is_pending) else {
            return;
        };
        link.is_pending = false;
        shared.acceptors.leave(PendingConnection::Link(key));
        if let Some(listener) = link.listener.and_then(|key| self.listeners.get_mut(key)) {
            listener.pending_links -= 1;
            link.frame_bytes_max = listener.frame_bytes_max;
        }
    }
}
