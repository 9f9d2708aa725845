//! Reading ahead: a pass over the sockets that have peers with credit or a handshake, and are still readable. It runs no
//! handler. Records for the host go into the holds, so that the probes, ACKs and grants behind them are reached
//! however slow the handlers are.

use std::time::Duration;

use super::serve::{Running, Serving};
use super::{AccountKey, Rotation, SocketKey};
use crate::clock::{ClockTime, RealTime};

/// A pass that has begun, with its number. It takes each socket at most once.
#[derive(Debug)]
pub(crate) struct Pass(u64);

/// When the rotation ends whose time a pass has borrowed.
#[derive(Debug)]
#[must_use = "the rotation has no time left until it is resumed"]
pub(crate) struct RestOfRotation(RealTime);

impl<R> Rotation<R> {
    /// Sets whether credit bounds the hold of this peer.
    pub(crate) fn set_credit(&mut self, key: AccountKey, has_credit: bool) {
        let Some(peer) = self.peers.get_mut(key.0) else { return };
        let (socket, before) = (&mut self.sockets[peer.socket], peer.limited_load());
        socket.credited = socket.credited + u32::from(has_credit) - u32::from(peer.has_credit);
        (peer.has_credit, socket.is_opening) = (has_credit, false);
        socket.rebook(before, peer.limited_load(), self.hold_limits);
        let index = peer.socket;
        self.settle(index);
    }

    /// Begins a pass before the first socket of a rotation is served. It may take half of the time.
    pub(crate) fn begin_ahead_of(&mut self, _: &Running) -> (Pass, RestOfRotation) {
        let (now, end) = (self.now(), self.turn_end);
        (self.begin_ahead(now, now.plus(end.since(now) / 2)), RestOfRotation(end))
    }

    /// Gives the rotation the rest of its time. It serves at least one socket.
    pub(crate) fn resume_rotation(&mut self, RestOfRotation(end): RestOfRotation) {
        self.turn_end = end.max(self.now().plus(Duration::from_nanos(1)));
    }

    /// Lets a dedicated socket be read ahead until [`set_credit`](Self::set_credit). A handshake needs no handler.
    pub(crate) fn expect_greeting(&mut self, socket: SocketKey) {
        self.sockets[socket.index()].is_opening = true;
    }

    /// Notes that the connection of this peer has ended behind its unread input.
    pub(crate) fn note_ending(&mut self, peer: AccountKey) {
        if let Some(socket) = self.peer(peer).map(|peer| peer.socket) {
            self.sockets[socket].is_ending = self.sockets[socket].is_dedicated();
        }
    }

    /// Passes over the next socket of the pass if its connection has ended: no peer waits for its reading. Returns whether it has.
    pub(crate) fn skip_ending(&mut self, pass: &Pass) -> bool {
        let Some(index) = self.unread.head().filter(|index| self.sockets[*index].is_ending) else {
            return false;
        };
        self.sockets[index].ahead = pass.0;
        self.pass_over_ahead(pass);
        true
    }

    /// Returns whether a socket waits to be read ahead.
    #[inline]
    pub(crate) fn has_unread(&self) -> bool {
        self.unread.head().is_some()
    }

    /// Returns since when the next socket of the pass has waited, and how many peers with credit it has.
    pub(crate) fn next_unread(&self, pass: &Pass) -> Option<(ClockTime, u32)> {
        let socket =
            self.unread.head().map(|index| &self.sockets[index]).filter(|socket| socket.ahead != pass.0)?;
        Some((socket.unread_since, socket.credited))
    }

    /// Begins a pass at `now` that lasts until `end`.
    pub(crate) fn begin_ahead(&mut self, now: RealTime, end: RealTime) -> Pass {
        self.ahead += 1;
        let pass = Pass(self.ahead);
        self.extend_ahead(&pass, now, end, 0);
        pass
    }

    /// Lets the pass go on from `now` until `end`, and in its next socket for at least so many `reads`.
    pub(crate) fn extend_ahead(&mut self, _: &Pass, now: RealTime, end: RealTime, reads: u32) {
        self.meter.begin(now);
        (self.turn_end, self.reads_min) = (end, reads);
    }

    /// Lets the socket that was read last wait behind all others, although it still has input.
    pub(crate) fn pass_over_ahead(&mut self, pass: &Pass) {
        let Some(index) = self.unread.head().filter(|index| self.sockets[*index].ahead == pass.0) else {
            return;
        };
        self.sockets[index].unread_since = self.polled_at;
        self.unread.start_after(&mut self.sockets, index);
    }

    /// Returns the owner of the next socket to read while [`may_read`](Self::may_read) allows it. If the time ends within a socket, the next
    /// pass goes on there.
    pub(crate) fn next_ahead(&mut self, pass: &Pass) -> Option<u32> {
        self.serving = None;
        while self.meter.now() < self.turn_end {
            self.pass_over_ahead(pass);
            let index = self.unread.head()?;
            let socket = &mut self.sockets[index];
            if std::mem::replace(&mut socket.ahead, pass.0) == pass.0 {
                return None;
            }
            if socket.must_not_read().is_none() {
                socket.was_too_late = false;
                self.serving = Some(Serving::ahead(index, !socket.is_dedicated()));
                return Some(socket.owner);
            }
        }
        None
    }
}
