//! Accepted links while they are [pending connections](crate::io::pending): until their first complete record, or for a
//! subscriber, until the end of the ZMTP handshake.
//!
//! Anybody can connect and then stall. So a pending connection takes one of its listener's 1,024 slots, and has
//! [`HANDSHAKE_TIMEOUT`] to finish. If all slots are taken, a new connection evicts one that has made no progress for
//! 1 s. `protocol/accepting.rs` makes those decisions, and this file supplies the facts.
//!
//! This engine's own delay must not cost a dialler its connection, so:
//!
//! * Each link records whether it waits for the dialler or for this engine. Only a link that waits for its dialler can
//!   time out or be evicted.
//! * Before either happens, [`Direct::step_pending`] reads what has arrived, even if no poll has reported it.

use super::handshake::{Awaited, Handshake};
use super::input::Unread;
use super::link::{Link, Stage};
use super::securing::TLS_WRITE_BYTES_MAX;
use super::{Direct, SMALL_READ_BYTES, id_of_listener};
use crate::clock::WATCH_STEP;
use crate::collections::slots::Key;
use crate::io::acceptor::DESCRIPTORS_RESERVED;
use crate::io::pending::PendingConnection;
use crate::io::platform::has_descriptors;
use crate::io::shared::Shared;
use crate::io::socket::HANDSHAKE_TIMEOUT;
use crate::io::socket::{Handshake as Failure, KEEP_ALIVE, SocketEvent};
use crate::io::stream::{Stream, Unaccepted};
use crate::tls::Side;
use crate::wire::HEAD_BYTES_MAX;
use crate::wire::zmtp::Decoded;

/// The frame limit of a pending connection. Its first record must be a hello, which is only a head. The factor lets a
/// slightly oversized hello be rejected with a reason. With more, an unauthenticated peer could occupy more memory.
const PENDING_FRAME_BYTES_MAX: u32 = 2 * HEAD_BYTES_MAX as u32;

impl Direct {
    /// Accepts one connection at a listening socket of the listener `key`, and returns the index of the new link.
    pub(in crate::io) fn accept(&mut self, shared: &mut Shared, key: Key, acceptor: Key) -> Option<u32> {
        let has_descriptor = has_descriptors(shared.registry(), 1 + DESCRIPTORS_RESERVED);
        let accepted = shared.acceptors.accept(acceptor, has_descriptor, self.moment.now, &shared.network);
        if matches!(accepted, Err(Unaccepted::Exhausted)) {
            self.events.push_back((id_of_listener(key), SocketEvent::NoDescriptor));
        }
        let (stream, remote) = accepted.ok()?;
        let link = self.add_pending_link(shared, key, acceptor, stream)?;
        self.links.all[link].remote = remote.map(|remote| remote.ip().to_canonical());
        // The first byte has usually arrived by now. Waiting for the next poll would cost a fixed-rate host a whole
        // frame.
        if self.links.all[link].awaited() == Some(Awaited::FirstByte) {
            self.step_unpolled(shared, link);
        }
        Some(link)
    }

    /// Takes a link's next step, and reads even if no poll has reported input. Under a small budget, polling thousands
    /// of sockets takes several turns.
    fn step_unpolled(&mut self, shared: &mut Shared, index: u32) {
        let input = &mut self.links.all[index].input;
        input.unread = input.unread.max(Unread::Maybe);
        self.step(shared, index);
    }

    /// Creates the link for an accepted stream, and starts its handshake and its time limit. Returns the link's index,
    /// or `None` if TLS or the poller fails, which closes the stream.
    fn add_pending_link(
        &mut self,
        shared: &mut Shared,
        key: Key,
        acceptor: Key,
        mut stream: Stream,
    ) -> Option<u32> {
        let listener = &mut self.listeners[key.index()];
        let mut own = listener.own;
        // An offer of shared memory accompanies our READY, and must follow the dialler's.
        own.defers_ready |= stream.may_share(&shared.memory_budget);
        let mut handshake = Handshake::new(own, None);
        if let Some(publisher) = &listener.publisher {
            handshake.terms = publisher.terms();
        }
        if let Some(tls) = &listener.tls {
            stream.secure(tls, Side::Listener, TLS_WRITE_BYTES_MAX).ok()?;
            handshake.awaited = Awaited::Tls;
        } else {
            handshake.begin(&mut self.links.out);
        }
        let frame_bytes_max = listener.frame_bytes_max.min(PENDING_FRAME_BYTES_MAX);
        let mut link = Link::new(Stage::Handshaking(handshake), frame_bytes_max);
        link.listener = Some(key);
        link.is_pending = true;
        stream.set_options(KEEP_ALIVE);
        let Ok(link) = self.links.insert(shared, link, stream) else {
            // All links share `out`, so the greeting would otherwise go to another peer.
            self.links.out.clear();
            return None;
        };
        self.links.write_out(shared, link.index());
        listener.pending_links += 1;
        shared.acceptors.set_deadline(
            PendingConnection::Link(link),
            Some(acceptor),
            self.moment.watched.plus(HANDSHAKE_TIMEOUT),
        );
        if listener.tls.is_some() {
            self.queue_tls(shared, link.index());
        }
        self.await_dialler(shared, link.index());
        Some(link.index())
    }

    /// Takes a step with the input of a pending connection that is about to time out (`is_late`) or to be evicted.
    pub(in crate::io) fn step_pending(&mut self, shared: &mut Shared, key: Key, is_late: bool) {
        let index = key.index();
        let link = &self.links.all[index];
        // Answering a TLS ClientHello cannot complete the handshake in time, and costs a signature. Many time-outs at
        // once would compute dozens of signatures in one turn, outside the time limit for TLS.
        if is_late && link.stream().is_some_and(Stream::awaits_hello) {
            return;
        }
        if link.is_securing() {
            self.step_tls(shared, index);
        } else if matches!(link.stage, Stage::Open(_)) && link.awaits_dialler {
            self.read_large_record(shared, index);
        } else {
            self.step_unpolled(shared, index);
        }
    }

    /// Reads more of a large first record, whose link is already open, and lists the link as readable. Only the
    /// complete record counts as progress, or a trickle of bytes would prevent eviction.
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

    /// Ends a pending connection whose time is over. If it waits for this engine, it gets another [`WATCH_STEP`]
    /// instead.
    pub(in crate::io) fn time_out(&mut self, shared: &mut Shared, key: Key) {
        if self.links.all[key.index()].awaits_dialler {
            self.end_stalled(shared, key.index());
        } else {
            shared.acceptors.set_deadline(
                PendingConnection::Link(key),
                None,
                self.moment.watched.plus(WATCH_STEP),
            );
        }
    }

    /// Ends a pending connection whose dialler has stalled.
    pub(in crate::io) fn end_stalled(&mut self, shared: &mut Shared, index: u32) {
        let listener = self.links.all.at(index).and_then(|link| link.listener);
        self.events.extend(listener.map(|key| (id_of_listener(key), SocketEvent::Stalled)));
        self.end(shared, index, Failure::Stalled);
    }

    /// Notes that a pending connection has made progress and now waits for its dialler. This restarts the time after
    /// which it can be evicted. What the turn has used so far is passed along, so that a slow handler does not shorten
    /// that time.
    pub(super) fn await_dialler(&mut self, shared: &mut Shared, index: u32) {
        if let Some((key, link)) = self.links.all.entry_at(index).filter(|(_, link)| link.is_pending) {
            link.awaits_dialler = true;
            shared.acceptors.await_peer(
                PendingConnection::Link(key),
                &self.moment,
                self.clock.now().since(self.turn_begun),
            );
        }
    }

    /// Notes that a pending connection waits for this engine, which protects it from eviction and from its time-out.
    pub(super) fn await_engine(&mut self, shared: &mut Shared, index: u32) {
        if let Some((key, link)) = self.links.all.entry_at(index) {
            link.awaits_dialler = false;
            shared.acceptors.await_engine(PendingConnection::Link(key));
        }
    }

    /// Frees the slot and the timer of a link that is established or ends, and gives it the listener's full frame
    /// limit. Does nothing unless the link is pending.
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
