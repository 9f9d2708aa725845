//! Reading ahead: a pass over the sockets that have a watermark, a handshake or peers with credit, and are still readable. It runs no
//! handler. Records for the host go into the holds, so that the probes, ACKs and grants behind them are reached
//! however slow the handlers are.

use super::serve::Serving;
use super::socket::{SocketAccount, Stop};
use super::{AccountKey, HoldLimits, Rotation, SocketKey};
use crate::clock::{ClockTime, RealTime};

/// A socket is read ahead until it is empty. A peer with credit could keep it from that with control records. So it goes behind
/// the others after so many readings of the clock: the first number for a whole window, and the second for each peer behind it.
const READINGS_MAX: (u32, u32) = (256, 4);

/// A pass that has begun. It takes each socket at most once.
#[derive(Debug)]
pub(crate) struct Pass {
    number: u64,
    end: RealTime,
    /// Whether it leaves out the connections that have ended. No peer waits for their reading.
    is_urgent: bool,
}

impl SocketAccount {
    fn has_used_read_ahead_quota(&self) -> bool {
        self.ahead_clock_readings >= READINGS_MAX.0 + READINGS_MAX.1 * self.credited
            && !self.watermarks.bounds_reading()
    }
}

impl<R> Rotation<R> {
    /// Sets whether credit bounds the hold of this peer.
    pub(crate) fn set_credit(&mut self, key: AccountKey, has_credit: bool) {
        let Some(peer) = self.peers.get_mut(key.0) else { return };
        let (socket, before) = (&mut self.sockets[peer.socket], peer.limited_load());
        socket.credited = socket.credited + u32::from(has_credit) - u32::from(peer.has_credit);
        (peer.has_credit, socket.is_read_ahead) = (has_credit, false);
        socket.update_load(before, peer.limited_load());
        let index = peer.socket;
        self.relink(index);
    }

    /// Lets a dedicated socket be read ahead until [`set_credit`](Self::set_credit). A handshake needs no handler.
    pub(crate) fn expect_greeting(&mut self, socket: SocketKey) {
        self.sockets[socket.index()].is_read_ahead = true;
    }

    /// Lets the socket of a publisher hold so much while it is read ahead.
    pub(crate) fn expect_publisher(&mut self, socket: SocketKey, limits: HoldLimits) {
        self.sockets[socket.index()].limits = limits;
    }

    /// Sets whether the socket of a publisher is read ahead whenever it has input.
    pub(crate) fn set_read_ahead(&mut self, peer: AccountKey, is_read_ahead: bool) {
        if let Some(socket) = self.peer(peer).map(|peer| peer.socket) {
            self.update_socket(socket, |socket| socket.is_read_ahead = is_read_ahead);
        }
    }

    /// Notes that the connection of this peer has ended behind its unread input.
    pub(crate) fn note_ending(&mut self, peer: AccountKey) {
        if let Some(socket) = self.peer(peer).map(|peer| peer.socket) {
            self.sockets[socket].is_ending = self.sockets[socket].is_dedicated();
        }
    }

    /// Returns whether a socket waits to be read ahead.
    #[inline]
    pub(crate) fn has_unread(&self) -> bool {
        self.unread.head().is_some()
    }

    pub(crate) fn is_reading_ahead(&self) -> bool {
        self.serving.as_ref().is_some_and(|serving| serving.is_ahead)
    }

    /// Returns since when the first of them has waited.
    pub(crate) fn unread_since(&self) -> Option<ClockTime> {
        self.unread.head().map(|index| self.sockets[index].unread_since)
    }

    /// Returns the owner of the socket that has waited longest to be read ahead.
    pub(crate) fn first_unread(&self) -> Option<u32> {
        self.unread.head().map(|index| self.sockets[index].owner)
    }

    /// Begins a pass at `now` that lasts until `end`. It reads at least once.
    pub(crate) fn begin_ahead(&mut self, now: RealTime, end: RealTime, is_urgent: bool) -> Pass {
        self.meter.begin(now);
        (self.pass_number, self.serving) = (self.pass_number + 1, None);
        Pass { number: self.pass_number, end: end.max(self.now().plus_nanos(1)), is_urgent }
    }

    /// Returns the owner of the next socket to read while [`may_read`](Self::may_read) allows it. If the time ends within a socket, the next
    /// pass goes on there.
    pub(crate) fn next_ahead(&mut self, pass: &Pass) -> Option<u32> {
        let now = self.now();
        let last = self.serving.take().filter(|serving| serving.is_ahead).map(|serving| serving.socket);
        // If time is left, the last socket has stopped for a reason of its own.
        let is_done = |index: &u32| now < pass.end || self.sockets[*index].has_used_read_ahead_quota();
        if let Some(index) = last.filter(|index| self.unread.head() == Some(*index)).filter(is_done) {
            self.requeue_unread(index);
        }
        while let Some(index) = self.unread.head().filter(|_| now < pass.end) {
            let socket = &mut self.sockets[index];
            let was_taken = std::mem::replace(&mut socket.last_pass, pass.number) == pass.number;
            if was_taken {
                return None;
            }
            let has_work = socket.reason_not_to_read().is_none() || socket.watermarks.needs_setting();
            if has_work && !(pass.is_urgent && socket.is_ending) {
                socket.holds_used_up_turn = false;
                self.turn_end = pass.end;
                self.serving = Some(Serving::ahead(index, socket));
                return Some(socket.owner);
            }
            self.requeue_unread(index);
        }
        None
    }

    /// Counts a reading of the clock for the socket that is read ahead.
    pub(super) fn count_clock_reading_ahead(&mut self, index: u32) {
        self.sockets[index].ahead_clock_readings += 1;
        if self.sockets[index].has_used_read_ahead_quota() {
            self.stop(Stop::TurnTime);
        }
    }

    /// Puts a socket before all others, with the wait of the first.
    pub(super) fn read_first(&mut self, index: u32) {
        let Some(since) = self.unread_since().filter(|_| self.sockets[index].unread.is_in()) else { return };
        self.unread.remove(&mut self.sockets, index);
        self.unread.push(&mut self.sockets, index);
        self.unread.start_with(index);
        self.sockets[index].unread_since = since;
    }

    /// Lets the first socket wait anew behind all others, although it still has input.
    fn requeue_unread(&mut self, index: u32) {
        (self.sockets[index].unread_since, self.sockets[index].ahead_clock_readings) = (self.polled_at, 0);
        self.unread.start_after(&mut self.sockets, index);
    }
}
