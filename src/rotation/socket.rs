//! A socket's account: whether it has work, what it holds, and why its last service ended. A hold is the queue
//! of one peer's records that were read but must wait.

use std::num::NonZeroU32;

use super::peer::Cap;
use super::ring::{Linked, NONE, Neighbours, Ring};
use super::{HoldLimits, Load};
use crate::clock::ClockTime;

/// Why the engine stopped serving a socket in a rotation. Each turn makes one rotation: one pass over the sockets
/// that have work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    /// Nothing was left to read.
    Empty,
    /// A peer has had its share, and no other peer behind the socket has input. On a paused socket, the engine
    /// stops even if others have input.
    Capped(Cap),
    /// A hold became full. The engine then read once more from every other peer behind the socket that had
    /// input. Or the engine dropped a record that it could not hold.
    HoldFull,
    /// A hold was still full after the holds were served, so the socket was not read.
    StillFull,
    /// The engine is discarding a record with too many parts. The socket delivers no other record before the
    /// end of the discarded record.
    PassedOver,
    /// The host is paused, and the socket holds as much as its pause allows.
    PauseFull,
    /// The turn's time for receiving was used up.
    TurnTime,
}

/// The state of a look at a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Looked {
    /// The engine may not have read yet from every peer that had input when the look began. Pass this mark to
    /// the next call.
    Begun(LookMark),
    /// The socket had nothing to read, or was read until empty.
    Empty,
    /// Every peer behind the socket had its chance. More records may be unread or held.
    Unread,
}

/// What waits of one peer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Input {
    pub(crate) held: u32,
    /// Whether its socket may have more, and the last rotation that has served that socket.
    pub(crate) is_readable: bool,
    pub(crate) served: u64,
    /// How often that socket was found empty.
    pub(crate) emptied: u64,
}

/// Identifies a look that has begun: the socket's read count at that time, modulo 2^31. The count is shifted
/// left by one, and the lowest bit is always set.
pub(crate) type LookMark = NonZeroU32;

/// A look at a shared socket is complete after this many records at the latest. Few sockets have more
/// connections than that. The bound matters only in two cases: tens of thousands of connections have input at
/// the same time, or every record comes from connections that found no place in the connection table.
pub(super) const LOOK_RECORDS_MAX: u64 = 1 << 17;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A dialled socket. The value is the index of its one peer.
    Dedicated(u32),
    /// A bound socket with any number of peers.
    Shared,
}

/// How much the holds behind a socket may grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Holding {
    /// The socket is read while no hold is full.
    Shares,
    /// The host is paused. The socket is read until all holds together reach these limits.
    Pause(HoldLimits),
    /// The host was paused, and a hold is still full. These are the limits of the pause. They still limit all
    /// holds together.
    Backlog(HoldLimits),
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(super) struct SocketAccount {
    pub(super) owner: u32,
    pub(super) kind: Kind,
    /// The socket may have unread input.
    pub(super) readable: bool,
    /// Links the sockets that have work, in the ring of answers if this one `is_awaited`.
    pub(super) neighbours: Neighbours,
    pub(super) is_awaited: bool,
    /// Links the sockets that are read ahead, since when this one has waited for that, and the last pass that took it.
    pub(super) unread: Neighbours,
    pub(super) unread_since: ClockTime,
    pub(super) ahead: u64,
    /// How often the clock was read since then, while it was read ahead.
    pub(super) ahead_readings: u32,
    /// Whether its one peer has not said yet whether it has credit.
    pub(super) is_opening: bool,
    /// Whether its unread input is the last.
    pub(super) is_ending: bool,
    /// The last rotation that served it.
    pub(super) served: u64,
    /// Whether that service says nothing of its input: it was empty then or since, or the time ended within a record.
    pub(super) has_unseen: bool,
    /// How often it was found empty in all.
    pub(super) emptied: u64,
    /// How often a dedicated socket has brought input that was no record.
    pub(super) passed_over: u64,
    /// The last rotation that served it while the host was not paused.
    pub(super) unpaused: u64,
    /// Why its last service ended.
    #[cfg(test)]
    pub(super) stop: Option<Stop>,
    pub(super) holding: Holding,
    /// In its last service, the holds used up the turn's time, so the shared socket was not read. The next
    /// service then leaves out the holds.
    pub(super) was_too_late: bool,
    /// The peers that have a hold. The head is served next.
    pub(super) held: Ring,
    /// What is held for peers without credit.
    pub(super) load: Load,
    /// How many of its peers have credit.
    pub(super) credited: u32,
    /// How many of the holds are full.
    pub(super) full: u32,
    /// The peer whose record was read last.
    pub(super) last_read: u32,
    /// Records read from the socket. Finding the socket empty counts as one more.
    pub(super) reads: u64,
    /// Every look that began before this read count is complete.
    pub(super) complete: u64,
}

impl SocketAccount {
    pub(super) fn new(owner: u32, kind: Kind) -> Self {
        Self {
            owner,
            kind,
            readable: false,
            neighbours: Neighbours::OUT,
            is_awaited: false,
            unread: Neighbours::OUT,
            unread_since: ClockTime::START,
            ahead: 0,
            ahead_readings: 0,
            is_opening: false,
            is_ending: false,
            served: 0,
            has_unseen: false,
            emptied: 0,
            passed_over: 0,
            unpaused: 0,
            #[cfg(test)]
            stop: None,
            holding: Holding::Shares,
            was_too_late: false,
            held: Ring::EMPTY,
            load: Load::default(),
            credited: 0,
            full: 0,
            last_read: NONE,
            reads: 0,
            complete: 0,
        }
    }

    /// Notes that a record was read. `reads_of_peer` has the read numbers of its peer's last two records,
    /// older first. It is `None` if the record comes from no known peer.
    ///
    /// libzmq's fair queue serves all connections with input in turn. So between two reads of one peer, every
    /// other peer with input is served. There are two exceptions:
    ///
    /// * libzmq may have taken the first record of a look out of its connection's queue before the look
    ///   began.
    /// * If libzmq finds a connection empty, it puts another connection at that position in its order of
    ///   service. That connection is then served once before its turn, so two of its records can be read with
    ///   no other connection in between.
    ///
    /// Because of the first exception, the first record that is read from the socket after the look began does
    /// not count, whichever peer sent it. Because of the second, two further records of one peer are not
    /// enough: the look is complete after three.
    #[inline]
    pub(super) fn note_read(&mut self, reads_of_peer: Option<&mut [u64; 2]>) {
        self.reads += 1;
        if let Some(reads) = reads_of_peer {
            self.complete = self.complete.max(reads[0].saturating_sub(1));
            *reads = [reads[1], self.reads];
        }
        self.complete = self.complete.max(self.reads.saturating_sub(LOOK_RECORDS_MAX));
    }

    /// Notes that the socket was empty. This completes every look that has begun.
    #[inline]
    pub(super) fn note_empty(&mut self) {
        (self.emptied, self.has_unseen) = (self.emptied + 1, true);
        self.complete_looks();
    }

    pub(super) fn complete_looks(&mut self) {
        self.reads += 1;
        self.complete = self.reads;
    }

    /// Notes that the limited load of one hold has changed.
    pub(super) fn rebook(&mut self, before: Load, after: Load, limits: HoldLimits) {
        self.load.take(before);
        self.load.add(after);
        self.full = self.full + u32::from(limits.reached(after)) - u32::from(limits.reached(before));
    }

    /// Returns whether a rotation has work for this socket.
    #[inline]
    pub(super) fn wants_service(&self) -> bool {
        if self.is_paused() {
            self.readable && !self.is_pause_full()
        } else {
            self.readable || self.held.head().is_some()
        }
    }

    /// Returns whether reading ahead may find control records here.
    #[inline]
    pub(super) fn wants_reading_ahead(&self) -> bool {
        self.readable && (self.credited > 0 || self.is_opening) && !self.is_pause_full()
    }

    /// Returns why the socket must not be read now, if there is a reason.
    ///
    /// A socket is not read while a hold is full. But during a pause, holds grow far above the limits of a
    /// share. If the socket stayed unread after the pause until the holds have shrunk, the other peers behind
    /// the socket would get no ACK for seconds. So after a pause, each rotation reads the socket until it gets a
    /// record from a peer whose hold is full.
    #[inline]
    pub(super) fn must_not_read(&self) -> Option<Stop> {
        if !self.readable {
            return Some(Stop::Empty);
        }
        match self.holding {
            Holding::Shares => (self.full > 0).then_some(Stop::StillFull),
            Holding::Pause(limits) => limits.reached(self.load).then_some(Stop::PauseFull),
            Holding::Backlog(limits) => limits.reached(self.load).then_some(Stop::StillFull),
        }
    }

    #[inline]
    pub(super) fn is_paused(&self) -> bool {
        matches!(self.holding, Holding::Pause(_))
    }

    #[inline]
    pub(super) fn is_pause_full(&self) -> bool {
        matches!(self.holding, Holding::Pause(limits) if limits.reached(self.load))
    }

    #[inline]
    pub(super) fn is_dedicated(&self) -> bool {
        matches!(self.kind, Kind::Dedicated(_))
    }

    /// Returns the state of a look in this rotation. Without `begun`, the look begins now.
    pub(super) fn looked(&self, rotation: u64, begun: Option<LookMark>) -> Looked {
        let is_served = self.served == rotation;
        if !self.readable {
            return Looked::Empty;
        }
        if self.is_dedicated() && is_served && !self.has_unseen && !self.wants_reading_ahead() {
            return Looked::Unread;
        }
        let mark = begun.unwrap_or_else(|| self.begin_look());
        // Records read since the look began: always less than 2^31.
        let age = u64::from((self.reads as u32).wrapping_sub(mark.get() >> 1) << 1 >> 1);
        if self.reads.saturating_sub(age) < self.complete { Looked::Unread } else { Looked::Begun(mark) }
    }

    /// Returns the mark of a look that begins now.
    pub(super) fn begin_look(&self) -> LookMark {
        NonZeroU32::MIN | (self.reads as u32) << 1
    }
}

impl Linked for SocketAccount {
    fn neighbours(&mut self) -> &mut Neighbours {
        &mut self.neighbours
    }
}

impl Linked<1> for SocketAccount {
    fn neighbours(&mut self) -> &mut Neighbours {
        &mut self.unread
    }
}
