//! Links under TLS: their TLS handshakes, and closing them when their peers are no longer trusted.
//!
//! The TLS handshake precedes the ZMTP handshake. One of its steps can take a millisecond, so these steps wait in a
//! separate queue, which is shared with sessions and gets a limited time in each turn. After the handshake, [`Stream`]
//! encrypts transparently.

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

/// The most plaintext that is encrypted for one system call. With less, a full batch would take several writes. With
/// more, each link would keep more ciphertext in memory while its socket is full.
pub(super) const TLS_WRITE_BYTES_MAX: usize = 128 << 10;

impl Direct {
    /// Enables TLS for a link that was just dialled, or for all further connections of a listener.
    pub(in crate::io) fn secure(&mut self, shared: &mut Shared, socket: SocketId, tls: &Tls, side: Side<'_>) {
        if let Some(listener) = self.listeners.get_mut(key_of_listener(socket)) {
            listener.tls = Some(tls.clone());
            for &acceptor in &listener.acceptors {
                shared.acceptors.secure(acceptor);
            }
        }
        let Some(link) = self.links.all.get_mut(socket.0) else { return };
        let Some(stream) = link.stream_mut() else { return };
        if let Err(failure) = stream.secure(tls, side, TLS_WRITE_BYTES_MAX) {
            // A link that still awaits its connection would be reported as unreachable, which hides the reason.
            await_tls(link);
            self.end(shared, socket.0.index(), Failure::Tls(failure));
        }
    }

    /// Queues the next step of a link's TLS handshake, unless the link already waits for a step.
    pub(super) fn queue_tls(&mut self, shared: &mut Shared, index: u32) {
        let Some((key, link)) = self.links.all.entry_at(index) else { return };
        if !link.is_step_queued {
            link.is_step_queued = true;
            shared.acceptors.queue_handshake(TlsStep::Link(key));
        }
    }

    /// Takes the step that [`Direct::queue_tls`] has queued, if the link still exists.
    pub(in crate::io) fn step_queued_tls(&mut self, shared: &mut Shared, key: Key) {
        let Some(link) = self.links.all.get_mut(key) else { return };
        if link.is_step_queued {
            link.is_step_queued = false;
            self.step_tls(shared, key.index());
        }
    }

    /// Takes one step of a TLS handshake. After the last one, begins the ZMTP handshake.
    pub(super) fn step_tls(&mut self, shared: &mut Shared, index: u32) {
        let link = &mut self.links.all[index];
        // The final read before a time-out or eviction may have completed the handshake while the link was queued.
        // Wake-ups since then have queued nothing, so the link needs an ordinary step.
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
        let certificate = stream.certificate();
        let holds_input = stream.holds_input();
        let has_output = stream.has_output();
        // TLS answers only a complete flight of the dialler, and only a few times. So a write shows real progress,
        // which protects from eviction. Mere input would not, because a dialler could trickle it.
        if stream.take_written() || stepped == Ok(true) {
            self.await_dialler(shared, index);
        }
        let link = &mut self.links.all[index];
        match (stepped, &mut link.stage) {
            (Err(failure), _) => self.end(shared, index, Failure::Tls(failure)),
            (Ok(true), Stage::Handshaking(handshake)) => {
                handshake.begin(&mut self.links.out);
                link.certificate = certificate;
                // The peer's greeting may have arrived with its last flight, and no further wake-up would report it.
                link.input.unread = link.input.unread.max(Unread::Maybe);
                self.step(shared, index);
            }
            (Ok(_), _) => {
                self.links.set_wants_room(shared, index, has_output);
                // A step reads a bounded amount, and the poller does not report the remainder again.
                if holds_input {
                    self.queue_tls(shared, index);
                }
            }
        }
    }

    pub(in crate::io) fn certificate(&self, socket: SocketId) -> Option<Arc<PeerCertificate>> {
        self.links.all.get(socket.0)?.certificate.clone()
    }

    /// Returns whether `tls`, which may be newer than the link, trusts the link's peer.
    pub(in crate::io) fn is_trusted(&self, socket: SocketId, tls: &Tls) -> bool {
        self.links.all.get(socket.0).is_none_or(|link| is_trusted(link, tls))
    }

    /// Closes each link without an owner whose peer its listener no longer trusts. The engine checks the links that it
    /// owns by itself. Returns how many subscribers were closed.
    pub(in crate::io) fn close_untrusted(&mut self, shared: &mut Shared) -> usize {
        let is_untrusted = |link: &Link| {
            let tls = link.listener.and_then(|key| self.listeners.get(key)?.tls.as_ref());
            let is_closing = matches!(link.stage, Stage::Closing { .. });
            link.owner.is_none() && !is_closing && tls.is_some_and(|tls| !is_trusted(link, tls))
        };
        let untrusted = self.links.all.iter().filter(|(_, link)| is_untrusted(link));
        let untrusted: Vec<_> = untrusted.map(|(key, _)| key.index()).collect();
        let mut subscribers = 0;
        for index in untrusted {
            if self.unsubscribe(shared, index) {
                subscribers += 1;
                // The subscriber gets no further record. A deadline in the past leaves closing its socket to a later
                // step, so that this call stays short with many subscribers.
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

/// Returns whether `tls` trusts the peer of a link. An ended link is judged by the certificate that it has kept.
fn is_trusted(link: &Link, tls: &Tls) -> bool {
    match link.stream() {
        Some(stream) => stream.is_trusted_by(tls),
        None => link.certificate.as_ref().is_none_or(|certificate| tls.trusts(certificate)),
    }
}
