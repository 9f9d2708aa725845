//! Links under TLS: the steps of their handshakes, and whether their peers are still trusted.

use std::mem;
use std::sync::Arc;

use crate::io::acceptor::TlsStep;
use crate::io::shared::Shared;

use super::handshake::Awaited;
use super::input::Unread;
use super::link::{Link, Shutdown, Stage};
use super::{Direct, key_of_listener};
use crate::clock::RealTime;
use crate::collections::slots::Key;
use crate::io::socket::{Handshake as Failure, SocketId};
use crate::io::stream::Stream;
use crate::tls::{PeerCertificate, Side, Tls};

/// The most plain text that is encrypted for one call of the system.
pub(super) const TLS_WRITE_BYTES_MAX: usize = 128 << 10;

impl Direct {
    /// Puts a socket that was just dialled under TLS, or all further connections of a listener.
    pub(in crate::io) fn secure(&mut self, shared: &mut Shared, socket: SocketId, tls: &Tls, side: Side<'_>) {
        if let Some(listener) = self.listeners.get_mut(key_of_listener(socket)) {
            listener.tls = Some(tls.clone());
            listener.acceptor().into_iter().for_each(|acceptor| shared.acceptors.secure(acceptor));
        }
        let Some(link) = self.links.all.get_mut(socket.0) else { return };
        if let Some(Err(failure)) =
            link.stream_mut().map(|stream| stream.secure(tls, side, TLS_WRITE_BYTES_MAX))
        {
            await_tls(link);
            self.end(shared, socket.0.index(), Failure::Tls(failure));
        }
    }

    /// Lets a link wait among the handshakes of TLS.
    pub(super) fn queue_tls(&mut self, shared: &mut Shared, index: u32) {
        let key = self.links.all.key_at(index);
        if let Some(key) = key.filter(|_| !mem::replace(&mut self.links.all[index].is_busy, true)) {
            shared.acceptors.queue_handshake(TlsStep::Link(key));
        }
    }

    /// Takes the step for which a link has waited.
    pub(in crate::io) fn step_queued_tls(&mut self, shared: &mut Shared, key: Key) {
        if self.links.all.get_mut(key).is_some_and(|link| mem::take(&mut link.is_busy)) {
            self.step_tls(shared, key.index());
        }
    }

    pub(super) fn step_tls(&mut self, shared: &mut Shared, index: u32) {
        let link = &mut self.links.all[index];
        if !link.is_securing() {
            return self.links.schedule(index);
        }
        if link.awaited() == Some(Awaited::Connection) {
            match link.stream().and_then(Stream::is_connected) {
                Some(true) => await_tls(link),
                Some(false) => return self.end(shared, index, Failure::CutOff),
                None => return,
            }
        }
        let Some(stream) = link.stream_mut() else { return };
        let stepped = stream.step_handshake();
        let (certificate, holds_input, has_output) =
            (stream.certificate(), stream.holds_input(), stream.has_output());
        // A handshake of TLS has few answers, and each follows a whole step of the dialler.
        if stream.take_written() || stepped == Ok(true) {
            self.await_dialler(shared, index);
        }
        let link = &mut self.links.all[index];
        match (stepped, &mut link.stage) {
            (Err(failure), _) => self.end(shared, index, Failure::Tls(failure)),
            (Ok(true), Stage::Handshaking(handshake)) => {
                handshake.begin(&mut self.links.out);
                (link.certificate, link.input.unread) = (certificate, link.input.unread.max(Unread::Maybe));
                self.step(shared, index);
            }
            (Ok(_), _) => {
                self.links.want_room(shared, index, has_output);
                if holds_input {
                    self.queue_tls(shared, index);
                }
            }
        }
    }

    pub(in crate::io) fn certificate(&self, socket: SocketId) -> Option<Arc<PeerCertificate>> {
        self.links.all.get(socket.0)?.certificate.clone()
    }

    pub(in crate::io) fn is_trusted(&self, socket: SocketId, tls: &Tls) -> bool {
        self.links.all.get(socket.0).is_none_or(|link| is_trusted(link, tls))
    }

    /// Closes each accepted link that the caller does not know, and whose peer its listener no longer trusts. Returns
    /// how many of them were subscribers. Those get no further record, and a later step closes their sockets.
    pub(in crate::io) fn close_untrusted(&mut self, shared: &mut Shared) -> usize {
        let is_untrusted = |link: &Link| {
            let tls = link.listener.and_then(|key| self.listeners.get(key)?.tls.as_ref());
            let is_unknown = link.owner.is_none() && !matches!(link.stage, Stage::Closing { .. });
            is_unknown && tls.is_some_and(|tls| !is_trusted(link, tls))
        };
        let untrusted = self.links.all.iter().filter(|(_, link)| is_untrusted(link));
        let untrusted: Vec<_> = untrusted.map(|(key, _)| key.index()).collect();
        let mut subscribers = 0;
        for index in untrusted {
            if self.unsubscribe(shared, index) {
                subscribers += 1;
                self.links.all[index].stage = Stage::Closing { shutdown: Shutdown::Done, is_confirmed: true };
                self.linger_deadlines.set(index, RealTime::START);
            } else {
                self.remove(shared, index);
            }
        }
        subscribers
    }
}

fn await_tls(link: &mut Link) {
    if let Stage::Handshaking(handshake) = &mut link.stage {
        handshake.awaited = Awaited::Tls;
    }
}

fn is_trusted(link: &Link, tls: &Tls) -> bool {
    match link.stream() {
        Some(stream) => stream.is_trusted_by(tls),
        None => link.certificate.as_ref().is_none_or(|certificate| tls.trusts(certificate)),
    }
}
