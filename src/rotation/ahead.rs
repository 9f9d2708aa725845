//! Chooses the sockets to read ahead. `protocol/receiving/ahead.rs` does the reading.
//!
//! Probes, ACKs and credit grants travel in the same stream as the records for the host, so a slow handler would block
//! them (head-of-line blocking), and a healthy peer would look dead. A *read-ahead pass* therefore reads without
//! running a handler: control records take effect, and records for the host go into their peers' holds.
//!
//! A readable socket waits in the read-ahead queue (`Rotation::unread`) if it has a peer with credit, a handshake, a
//! draining subscription or a [watermark](super::watermark). The queue is first in, first out, except that a new
//! watermark moves its socket to the head. The head is read until it is empty, over several passes if necessary,
//! because the probe may be its last record. So the age of the head tells the scheduler how long a probe may have
//! waited.
//!
//! Control records cost no credit, so a peer could keep its socket at the head for ever. A quota prevents that. It
//! counts clock readings, which the [meter](super::meter) takes at least every 16 steps or 32 KiB of held records. It
//! does not count time, because then a preempted thread would look like a flood.

use super::serve::Serving;
use super::socket::{SocketAccount, Stop};
use super::stall::Recovery;
use super::{AccountKey, HoldLimits, Rotation, SocketKey};
use crate::clock::{ClockTime, RealTime};

/// The base of a socket's quota, in clock readings. It is meant to cover a whole receive window. With less, an honest
/// backlog would lose its position before the probe behind it is read. With more, a flood of control records would
/// delay the other sockets for longer.
const QUOTA_BASE: u32 = 256;
/// What each peer with credit adds to its socket's quota, because a shared socket has the input of all its peers. The
/// trade-off is that of [`QUOTA_BASE`].
const QUOTA_PER_PEER: u32 = 4;
/// By how much the quota grows after a [stall](super::stall). With less, the cancellations behind a large window would stay unread. With
/// more, a flood of control records would delay its socket's requests for longer, once for each stall.
const RECOVERY_FACTOR: u32 = 32;
/// After a mass disconnect, a pass may skip thousands of sockets. With more of them between two clock readings, it would overshoot
/// its time by more. With fewer, the readings would take longer than the skipping.
const SKIPS_PER_CLOCK_READING: u32 = 128;

/// Which sockets of the queue a pass reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PassScope {
    All,
    /// Skips the connections that have ended. No peer there waits for an ACK, so they justify no budget overrun.
    SkipEnded,
}

/// A read-ahead pass that has begun. It visits each socket at most once.
#[derive(Debug)]
pub(crate) struct Pass {
    number: u64,
    end: RealTime,
    scope: PassScope,
}

impl Pass {
    #[inline]
    fn should_read(&self, socket: &SocketAccount) -> bool {
        // A watermark must be set even if a full hold forbids reading. Later shares then read up to it.
        let has_work = socket.reason_not_to_read().is_none() || socket.watermarks.needs_setting();
        let is_skipped = self.scope == PassScope::SkipEnded && socket.is_ending;
        has_work && !is_skipped
    }
}

impl SocketAccount {
    /// Returns whether the socket must give way to the others. No quota applies while a watermark bounds the input,
    /// because a deadline waits for that input and the peer cannot extend it.
    fn has_used_read_ahead_quota(&self) -> bool {
        let factor = if self.recovery == Recovery::Reading { RECOVERY_FACTOR } else { 1 };
        self.ahead_clock_readings >= factor * (QUOTA_BASE + QUOTA_PER_PEER * self.credited)
            && !self.watermarks.bounds_reading()
    }
}

impl<R> Rotation<R> {
    /// Sets whether credit bounds the hold of this peer.
    pub(crate) fn set_credit(&mut self, key: AccountKey, has_credit: bool) {
        let Some(peer) = self.peers.get_mut(key.0) else { return };
        let socket = &mut self.sockets[peer.socket];
        let before = peer.limited_load();
        socket.credited = socket.credited + u32::from(has_credit) - u32::from(peer.has_credit);
        peer.has_credit = has_credit;
        // The handshake is over, so it is no longer a reason to read ahead.
        socket.is_read_ahead = false;
        socket.update_load(before, peer.limited_load());
        let index = peer.socket;
        self.relink(index);
    }

    /// Lets a new dedicated socket be read ahead until [`set_credit`](Self::set_credit), so that slow handlers do not
    /// delay its handshake.
    pub(crate) fn expect_handshake(&mut self, socket: SocketKey) {
        self.sockets[socket.index()].is_read_ahead = true;
    }

    /// Sets the hold limits of a new socket to a publisher. A drain reads its backlog ahead, which is far more than a
    /// share.
    pub(crate) fn expect_publisher(&mut self, socket: SocketKey, limits: HoldLimits) {
        self.sockets[socket.index()].limits = limits;
    }

    /// Sets whether the socket of a publisher is read ahead whenever it has input.
    pub(crate) fn set_read_ahead(&mut self, peer: AccountKey, is_read_ahead: bool) {
        if let Some(socket) = self.peer(peer).map(|peer| peer.socket) {
            self.update_socket(socket, |socket| socket.is_read_ahead = is_read_ahead);
        }
    }

    /// Notes that this peer's connection has ended, although input is still unread. A shared socket is unaffected,
    /// because its other peers may be alive.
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

    /// Returns since when the head of the read-ahead queue has waited.
    pub(crate) fn unread_since(&self) -> Option<ClockTime> {
        self.unread.head().map(|index| self.sockets[index].unread_since)
    }

    /// Returns the owner of the socket at the head of the read-ahead queue.
    pub(crate) fn first_unread(&self) -> Option<u32> {
        self.unread.head().map(|index| self.sockets[index].owner)
    }

    /// Begins a pass that lasts from `now` until `end`. Even if `end` has passed, it has time for one read.
    pub(crate) fn begin_ahead(&mut self, now: RealTime, end: RealTime, scope: PassScope) -> Pass {
        self.meter.begin(now);
        self.pass_number += 1;
        self.serving = None;
        Pass { number: self.pass_number, end: end.max(self.now().plus_nanos(1)), scope }
    }

    /// Returns the owner of the next socket, which the caller reads while [`may_read`](Self::may_read) allows it.
    /// Returns `None` when the time is over or every queued socket was visited. `now` reads the clock.
    pub(crate) fn next_ahead(&mut self, pass: &Pass, now: impl Fn() -> RealTime) -> Option<u32> {
        self.leave_ahead(pass);
        let mut skipped = 0_u32;
        while let Some(index) = self.unread.head().filter(|_| self.now() < pass.end) {
            let socket = &mut self.sockets[index];
            if socket.last_pass == pass.number {
                return None;
            }
            socket.last_pass = pass.number;
            if pass.should_read(socket) {
                // The socket is read now, so its next service need not skip the holds for that.
                socket.holds_used_up_turn = false;
                self.turn_end = pass.end;
                self.serving = Some(Serving::ahead(index, socket));
                return Some(socket.owner);
            }
            self.requeue_unread(index);
            skipped += 1;
            if skipped.is_multiple_of(SKIPS_PER_CLOCK_READING) {
                self.meter.begin(now());
            }
        }
        None
    }

    /// Leaves the socket that the pass has just read. If only the end of the pass has stopped it, it stays at the head,
    /// and the next pass continues there.
    #[inline]
    fn leave_ahead(&mut self, pass: &Pass) {
        let Some(Serving { socket: index, is_ahead: true, .. }) = self.serving.take() else { return };
        if self.unread.head() != Some(index) {
            if !self.sockets[index].unread.is_in() {
                self.sockets[index].note_emptied();
            }
            return;
        }
        // With time left, the socket has stopped for a reason of its own, such as a full hold.
        let has_time_left = self.now() < pass.end;
        if has_time_left || self.sockets[index].has_used_read_ahead_quota() {
            self.requeue_unread(index);
        }
    }

    /// Counts a clock reading against the quota of the socket that is being read ahead.
    pub(super) fn count_clock_reading_ahead(&mut self, index: u32) {
        self.sockets[index].ahead_clock_readings += 1;
        if self.sockets[index].has_used_read_ahead_quota() {
            self.stop(Stop::TurnTime);
        }
    }

    /// Moves a queued socket to the head, and keeps the order of the others. It inherits the old head's waiting time,
    /// because the scheduler sees only the head and must still see the longest wait.
    pub(super) fn read_first(&mut self, index: u32) {
        let Some(since) = self.unread_since() else { return };
        if !self.sockets[index].unread.is_in() {
            return;
        }
        self.unread.remove(&mut self.sockets, index);
        self.unread.push(&mut self.sockets, index);
        self.unread.start_with(index);
        self.sockets[index].unread_since = since;
    }

    /// Moves the head to the tail, although it still has input. Its wait restarts, or a socket that cannot be emptied
    /// would make every turn overrun its budget.
    fn requeue_unread(&mut self, index: u32) {
        self.sockets[index].note_backlog_read();
        self.sockets[index].begin_read_ahead_wait(self.polled_at);
        self.unread.start_after(&mut self.sockets, index);
    }
}
