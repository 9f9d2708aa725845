//! Links under TLS: their handshakes within the time of a turn, and whether their peers are still trusted.
//!
//! Steps of handshakes wait in one queue, and so does a listener that wants to accept. So a listener takes new
//! connections only as fast as their handshakes get on. The rest of a crowd waits in the kernel, and none of it is
//! pushed out by those who came later.

use std::mem;
use std::sync::Arc;

use mio::Registry;

use super::handshake::Awaited;
use super::input::Unread;
use super::link::{Costly, Link, Stage};
use super::{ACCEPT_WORK, Direct, STEP_WORK, key_of_listener};
use crate::clock::RealTime;
use crate::collections::slots::Key;
use crate::io::lane::{Handshake as Failure, LaneId};
use crate::io::stream::Stream;
use crate::tls::{PeerCertificate, Side, Tls};

/// The most plain text that is encrypted for one call of the system.
pub(super) const BATCH_BYTES: usize = 128 << 10;
/// The most connections that a listener accepts before it queues again.
const ACCEPTS_MAX: usize = 16;

impl Direct {
    /// Puts a lane that was just dialled under TLS, or all further connections of a listener.
    pub(in crate::io) fn secure(&mut self, registry: &Registry, lane: LaneId, tls: &Tls, side: Side<'_>) {
        if let Some(listener) = self.listeners.get_mut(key_of_listener(lane)) {
            listener.tls = Some(tls.clone());
        }
        let Some(link) = self.links.all.get_mut(lane.0) else { return };
        if let Some(Err(failure)) = link.stream_mut().map(|stream| stream.secure(tls, side, BATCH_BYTES)) {
            await_tls(link);
            self.end(registry, lane.0.index(), Failure::Tls(failure));
        }
    }

    /// Lets a listener under TLS queue for its time to accept. Returns false for any other listener.
    pub(super) fn queue_accept(&mut self, key: Key) -> bool {
        let Some(listener) = self.listeners.get_mut(key).filter(|listener| listener.tls.is_some()) else {
            return false;
        };
        let now = self.moment.watched;
        let is_due = listener.accepts_at(&self.links, now).is_some_and(|at| at <= now);
        if is_due && !mem::replace(&mut listener.is_queued, true) {
            self.links.costly.push_back(Costly::Accept(key));
        }
        true
    }

    #[inline]
    pub(in crate::io) fn has_costly_work(&self) -> bool {
        !self.links.costly.is_empty()
    }

    /// Works on the handshakes of TLS until `end`, but takes at least one step.
    pub(in crate::io) fn shake_tls(&mut self, registry: &Registry, end: RealTime) {
        while let Some(work) = self.links.costly.pop_front() {
            match work {
                Costly::Step(index) => {
                    if self.links.all.at_mut(index).is_some_and(|link| mem::take(&mut link.is_busy)) {
                        self.step_tls(registry, index);
                    }
                }
                Costly::Accept(key) => {
                    let Some(listener) = self.listeners.get_mut(key) else { continue };
                    listener.is_queued = false;
                    self.accept(registry, key, &mut (ACCEPTS_MAX * ACCEPT_WORK));
                    self.queue_accept(key);
                    self.attend(key);
                }
            }
            if self.clock.now() >= end {
                return;
            }
        }
    }

    pub(super) fn step_tls(&mut self, registry: &Registry, index: u32) {
        let link = &mut self.links.all[index];
        if !link.is_securing() {
            return self.links.attend(index);
        }
        if link.awaited() == Some(Awaited::Connection) {
            match link.stream().and_then(Stream::is_connected) {
                Some(true) => await_tls(link),
                Some(false) => return self.end(registry, index, Failure::CutOff),
                None => return,
            }
        }
        let Some(stream) = link.stream_mut() else { return };
        let shaken = stream.shake();
        let (certificate, holds_input, has_output) =
            (stream.certificate(), stream.holds_input(), stream.has_output());
        // A handshake of TLS has few answers, and each follows a whole step of the dialler.
        if stream.take_written() || shaken == Ok(true) {
            self.await_dialler(index);
        }
        let link = &mut self.links.all[index];
        match (shaken, &mut link.stage) {
            (Err(failure), _) => self.end(registry, index, Failure::Tls(failure)),
            (Ok(true), Stage::Shaking(handshake)) => {
                handshake.begin(&mut self.links.out);
                (link.certificate, link.input.unread) = (certificate, link.input.unread.max(Unread::Maybe));
                self.step(registry, index, &mut { STEP_WORK });
            }
            (Ok(_), _) => {
                self.links.want_room(registry, index, has_output);
                if holds_input {
                    self.links.attend(index);
                }
            }
        }
    }

    pub(in crate::io) fn certificate(&self, lane: LaneId) -> Option<Arc<PeerCertificate>> {
        self.links.all.get(lane.0)?.certificate.clone()
    }

    pub(in crate::io) fn is_trusted(&self, lane: LaneId, tls: &Tls) -> bool {
        self.links.all.get(lane.0).is_none_or(|link| is_trusted(link, tls))
    }

    /// Closes each accepted link that the caller does not know, and whose peer its listener no longer trusts. Returns
    /// how many of them were subscribers.
    pub(in crate::io) fn close_untrusted(&mut self, registry: &Registry) -> usize {
        let is_untrusted = |link: &Link| {
            let tls = link.listener.and_then(|key| self.listeners.get(key)?.tls.as_ref());
            let is_unknown = link.owner.is_none() && !matches!(link.stage, Stage::Closing { .. });
            is_unknown && tls.is_some_and(|tls| !is_trusted(link, tls))
        };
        let untrusted = self.links.all.iter().filter(|(_, link)| is_untrusted(link));
        let untrusted: Vec<_> = untrusted.map(|(key, link)| (key, link.subscriber.is_some())).collect();
        for (key, _) in &untrusted {
            self.remove(registry, key.index());
        }
        untrusted.iter().filter(|(_, is_subscriber)| *is_subscriber).count()
    }
}

fn await_tls(link: &mut Link) {
    if let Stage::Shaking(handshake) = &mut link.stage {
        handshake.awaited = Awaited::Tls;
    }
}

fn is_trusted(link: &Link, tls: &Tls) -> bool {
    match link.stream() {
        Some(stream) => stream.is_trusted_by(tls),
        None => link.certificate.as_ref().is_none_or(|certificate| tls.trusts(certificate)),
    }
}
