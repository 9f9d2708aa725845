//! A socket's account in the rotation: whether it has work, how much is held for its peers, and whether it may be read.
//!
//! A hold is the queue of one peer's records that were read but must wait. Credit (flow control) bounds the hold of a
//! peer that has it. For any other peer, the only backpressure is to stop reading the socket, and [`Holding`] says
//! when.
//!
//! After changing a field that `wants_service` or `wants_reading_ahead` depends on, call `Rotation::relink`.

use super::peer::Cap;
use super::ready::Class;
use super::ring::{Linked, NONE, Neighbours, Ring};
use super::stall::Recovery;
use super::watermark::Watermarks;
use super::{HoldLimits, Load};
use crate::clock::ClockTime;

/// Selects a socket's links in the read-ahead queue. Its default links are those of the ready set.
pub(super) const READ_AHEAD: u8 = 1;

/// Why the engine stopped serving a socket in a rotation. A rotation is one pass over the sockets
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
    /// The socket has used its service without yielding a record: it brought only ZMTP commands, part of a large
    /// record, or frames that are discarded. A `keep_latest` subscriber also ends its service this way.
    PassedOver,
    /// The host is paused, and the socket holds as much as its pause allows.
    PauseFull,
    /// The time of the rotation or read-ahead pass is over, or the socket has used its read-ahead quota.
    TurnTime,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A socket with one connection. The value is the index of its peer.
    Dedicated(u32),
    /// A listener with any number of peers.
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
    /// The caller's number for this socket.
    pub(super) owner: u32,
    pub(super) kind: Kind,
    /// The socket may have unread input.
    pub(super) readable: bool,
    /// Its links in the ready set, in the ring of its `class`.
    pub(super) neighbours: Neighbours,
    pub(super) class: Class,
    /// Its links in the read-ahead queue.
    pub(super) unread: Neighbours,
    /// Since when it has waited in the read-ahead queue. The scheduler lets a long wait overrun the turn's budget.
    pub(super) unread_since: ClockTime,
    /// The last read-ahead pass that visited it.
    pub(super) last_pass: u64,
    /// The clock readings while it was read ahead, since it joined the tail of that queue. They count against its
    /// quota.
    pub(super) ahead_clock_readings: u32,
    /// Whether it is read ahead although its one peer has no credit: in a handshake, or in a subscriber's drain.
    pub(super) is_read_ahead: bool,
    /// Whether its connection has ended, so that nothing follows the unread input.
    pub(super) is_ending: bool,
    /// The last rotation that served it.
    pub(super) last_rotation: u64,
    /// The last rotation that served it while the host was not paused.
    pub(super) last_unpaused_rotation: u64,
    /// Why its last service ended.
    #[cfg(test)]
    pub(super) stop: Option<Stop>,
    pub(super) holding: Holding,
    /// In its last service, held records used up the rotation's time, so this shared socket was not read. The next
    /// service skips the holds, or one peer's slow backlog would keep all other peers unread.
    pub(super) holds_used_up_turn: bool,
    /// The peers that have a hold, except those that wait for room for a reply. The head is served next.
    pub(super) holders: Ring,
    /// The size at which one peer's hold is full.
    pub(super) limits: HoldLimits,
    /// What is held for peers without credit.
    pub(super) load: Load,
    /// How many of its peers have credit.
    pub(super) credited: u32,
    /// How many of the holds are full.
    pub(super) full_holds: u32,
    /// The peer whose record was read last.
    pub(super) last_sender: u32,
    pub(super) watermarks: Watermarks,
    /// How many stalls of the host it has recovered from, and how far it is with a later one.
    pub(super) stalls: u32,
    pub(super) recovery: Recovery,
}

impl SocketAccount {
    pub(super) fn new(owner: u32, kind: Kind, limits: HoldLimits) -> Self {
        Self {
            owner,
            kind,
            readable: false,
            neighbours: Neighbours::OUT,
            class: Class::Work,
            unread: Neighbours::OUT,
            unread_since: ClockTime::START,
            last_pass: 0,
            ahead_clock_readings: 0,
            is_read_ahead: false,
            is_ending: false,
            last_rotation: 0,
            last_unpaused_rotation: 0,
            #[cfg(test)]
            stop: None,
            holding: Holding::Shares,
            holds_used_up_turn: false,
            holders: Ring::EMPTY,
            limits,
            load: Load::default(),
            credited: 0,
            full_holds: 0,
            last_sender: NONE,
            watermarks: Watermarks::NONE,
            stalls: 0,
            recovery: Recovery::NotBegun,
        }
    }

    /// Updates the totals after one peer's `limited_load` has changed from `before` to `after`.
    pub(super) fn update_load(&mut self, before: Load, after: Load) {
        self.load.subtract(before);
        self.load.add(after);
        self.full_holds =
            self.full_holds + u32::from(self.limits.reached(after)) - u32::from(self.limits.reached(before));
    }

    /// Restarts the wait and the quota of a socket that joins the tail of the read-ahead queue.
    #[inline]
    pub(super) fn begin_read_ahead_wait(&mut self, since: ClockTime) {
        self.unread_since = since;
        self.ahead_clock_readings = 0;
    }

    /// Returns whether a rotation has work for this socket. During a pause, held records are not work: they cannot be
    /// delivered, and counting them would make the host's loop spin.
    #[inline]
    pub(super) fn wants_service(&self) -> bool {
        if self.is_paused() {
            self.readable && !self.is_pause_full()
        } else {
            self.readable || self.holders.head().is_some()
        }
    }

    /// Returns whether reading ahead may find control records or a watermark here.
    #[inline]
    pub(super) fn wants_reading_ahead(&self) -> bool {
        self.readable
            && (self.credited > 0 || self.is_read_ahead || self.watermarks.needs_pass)
            && !self.is_pause_full()
    }

    /// Returns why the socket must not be read now, if there is a reason.
    ///
    /// A socket is not read while a hold is full. But during a pause, holds grow far above the limits of a
    /// share. If the socket stayed unread after the pause until the holds have shrunk, the other peers behind
    /// the socket would get no ACK for seconds. So after a pause, each rotation reads the socket until it gets a
    /// record from a peer whose hold is full.
    #[inline]
    pub(super) fn reason_not_to_read(&self) -> Option<Stop> {
        if !self.readable {
            return Some(Stop::Empty);
        }
        match self.holding {
            Holding::Shares => (self.full_holds > 0).then_some(Stop::StillFull),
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
}

impl Linked for SocketAccount {
    fn neighbours(&mut self) -> &mut Neighbours {
        &mut self.neighbours
    }
}

impl Linked<READ_AHEAD> for SocketAccount {
    fn neighbours(&mut self) -> &mut Neighbours {
        &mut self.unread
    }
}
