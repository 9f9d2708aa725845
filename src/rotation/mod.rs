//! Decides which socket is read next, and how much each peer may bring in one turn (contract §4). This module owns
//! the ready set, the three caps and the holds. A hold is the queue of one peer's records that were read but
//! must wait. This module knows no socket, no record and no clock. Its caller reads and handles the records,
//! and passes the time as an argument.
//!
//! The [ready set](ready) has two rings of the sockets with unread input or held records. Each turn goes round them
//! once. This round is called a rotation. Each ring starts right after the socket where the last rotation
//! stopped. A rotation serves each socket at most once:
//!
//! * A dedicated socket has one peer. It is served until that peer has had its share: 64 records, a byte cap
//!   and a time cap.
//! * A shared socket has many peers, and each has its own share. The socket is served until it is empty or a hold
//!   is full.
//!
//! On a shared socket, the engine keeps reading after one peer has had its share. Further records of that peer
//! go into its hold, in order. The next rotation serves them first. So one peer's volume does not affect when
//! the others are served. If only one peer has input, the socket stops when that peer has had its share.
//!
//! A frame can contain many records (a batch). If the peer's share ends within a batch, the rest of it waits in the hold as
//! one entry.
//!
//! A peer with credit can send only what the engine has promised to hold. So its hold is never full, and after
//! the rotation the caller [reads ahead](ahead) on its socket. So it does before a deadline, up to a [watermark](watermark).
//!
//! The caller runs the loop, because a handler needs the whole engine: it may add, pause and remove any socket or peer,
//! including those being served. So nothing here can stay borrowed while a record is handled. Tokens keep the order instead:
//!
//! | token | from | allows | used up by |
//! |---|---|---|---|
//! | [`Running`](serve::Running) | `begin_until` | `next_socket` | |
//! | [`ServedSocket`] | `next_socket` | `next_holder`, `next_held` | `leave` |
//! | [`Loan`](serve::Loan) | `next_held` | `may_go_on` | `finish` or `give_back` |
//! | [`Offered`] | `offer` or `offer_more` | `extend_hold` | `hold` or `drop_offered`, unless `extend_hold` has taken all its records |
//! | [`Pass`](ahead::Pass) | `begin_ahead` | `next_ahead` | |
//!
//! Two rules are left to the caller. It must use up each `Loan` and `Offered`: the compiler cannot tell if one is dropped. And it
//! ends each read and each record with `done`, so that the caps see the time.

mod ahead;
mod caps;
mod charges;
mod meter;
mod peer;
mod ready;
mod report;
mod ring;
mod serve;
mod socket;
#[cfg(test)]
mod tests;
mod watermark;

pub(crate) use self::{
    caps::{
        BYTES_DEFAULT, BYTES_MAX, BYTES_MIN, COUNT_CAP, Caps, HoldLimits, Load, TIME_DEFAULT, TIME_MAX,
        TIME_MIN, TURN_TIME_DEFAULT, TURN_TIME_MAX, TURN_TIME_MIN,
    },
    peer::AccountCounters,
    report::RotationEnd,
    serve::{Held, Offer, Offered, ServedSocket},
    watermark::Watermark,
};
#[cfg(test)]
pub(crate) use self::{meter::STRIDE_MAX, peer::Cap, serve::Loan, socket::Stop};

use self::meter::Meter;
use self::peer::{Hold, PeerAccount};
use self::ready::Ready;
use self::report::RotationReport;
use self::ring::Ring;
use self::serve::Serving;
use self::socket::{Holding, Kind, SocketAccount};
use crate::clock::{ClockTime, RealTime, nanos};
use crate::collections::slots::{Key, Slots};

/// How many emptied holds keep their storage for the next peer. Reuse means that a peer that is capped in
/// every rotation allocates nothing per record.
const SPARES_MAX: usize = 64;
/// The largest capacity of an emptied hold whose storage is kept. The storage of a larger hold is freed.
const SPARE_ENTRIES_MAX: usize = 2 * COUNT_CAP as usize;

/// A socket's key. It is invalid after the socket is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct SocketKey(Key);

/// A peer's key. It is invalid after the peer is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct AccountKey(Key);

impl SocketKey {
    const fn index(self) -> u32 {
        self.0.index()
    }
}

impl AccountKey {
    const fn index(self) -> u32 {
        self.0.index()
    }

    /// The key of no peer. Work that belongs to no peer is charged to it.
    pub(crate) const NONE: Self = Self(Key::NOTHING);
}

/// The ready set, the accounts of the running rotation, and all held records. See the [module](self).
#[derive(Debug)]
pub(crate) struct Rotation<R> {
    caps: Caps,
    /// The caps of time of a share and of a turn, in nanoseconds.
    nanos: (u64, u64),
    sockets: Slots<SocketAccount>,
    peers: Slots<PeerAccount<R>>,
    ready: Ready,
    /// The number of the running rotation. An account with an older number counts as empty, so none needs
    /// clearing.
    number: u64,
    turn_end: RealTime,
    meter: Meter,
    serving: Option<Serving>,
    /// Whether the clock must be read after the record being handled. `None` while no record is handled.
    needs_clock: Option<bool>,
    #[expect(clippy::vec_box, reason = "the boxes go back and forth between here and the peers")]
    spares: Vec<Box<Hold<R>>>,
    report: RotationReport,
    /// The sockets to read ahead, the longest wait first, and the number of the pass over them.
    unread: Ring<1>,
    pass_number: u64,
    /// Since when the input that is noted now may have waited for a turn's budget.
    polled_at: ClockTime,
    /// Whether sockets may have input that is not noted yet.
    is_poll_incomplete: bool,
}

impl<R> Rotation<R> {
    pub(crate) fn new(caps: Caps) -> Self {
        Self {
            caps,
            nanos: (nanos(caps.time), nanos(caps.turn_time)),
            sockets: Slots::new(),
            peers: Slots::new(),
            ready: Ready::EMPTY,
            number: 0,
            turn_end: RealTime::START,
            meter: Meter::new(&caps),
            serving: None,
            needs_clock: None,
            spares: Vec::new(),
            report: RotationReport::default(),
            unread: Ring::EMPTY,
            pass_number: 0,
            polled_at: ClockTime::START,
            is_poll_incomplete: false,
        }
    }

    /// Removes all caps, so that a test can show why they are needed.
    #[cfg(test)]
    pub(crate) fn lift_caps(&mut self) {
        self.caps = Caps::LIFTED;
        self.nanos = (nanos(self.caps.time), nanos(self.caps.turn_time));
        self.meter = Meter::new(&self.caps);
    }

    /// Adds a dialled socket and the one peer behind it. The two are removed together. The caller chooses the
    /// owner numbers. Each [`ServedSocket`] contains the number of its socket, and each [`Held`] the number of
    /// its peer.
    pub(crate) fn add_dedicated(&mut self, socket_owner: u32, peer_owner: u32) -> (SocketKey, AccountKey) {
        let peer = self.peers.next_key().index();
        let socket = self.add_socket(socket_owner, Kind::Dedicated(peer));
        (socket, self.insert_peer(socket.index(), peer_owner))
    }

    /// Adds a bound socket that has no peers yet.
    pub(crate) fn add_shared(&mut self, owner: u32) -> SocketKey {
        self.add_socket(owner, Kind::Shared)
    }

    /// Adds a peer behind a shared socket. Returns `None` and changes nothing if the socket is gone or dedicated.
    pub(crate) fn add_peer(&mut self, socket: SocketKey, owner: u32) -> Option<AccountKey> {
        self.socket(socket).filter(|socket| socket.kind == Kind::Shared)?;
        Some(self.insert_peer(socket.index(), owner))
    }

    /// Returns whether this socket has its share now.
    pub(crate) fn serves(&self, key: SocketKey) -> bool {
        self.serving.as_ref().is_some_and(|serving| serving.socket == key.index())
    }

    /// Removes a socket, its peers and their held records. Returns how many records were dropped, or `None` if
    /// the socket was gone. For a shared socket this visits every peer of the engine, but it happens only when a
    /// listener closes.
    pub(crate) fn remove_socket(&mut self, key: SocketKey) -> Option<u32> {
        let dropped = self.socket(key)?.load.records;
        if self.serves(key) {
            self.serving = None;
        }
        if self.sockets[key.index()].neighbours.is_in() {
            self.ready.ring(self.sockets[key.index()].is_awaited).remove(&mut self.sockets, key.index());
        }
        if self.sockets[key.index()].unread.is_in() {
            self.unread.remove(&mut self.sockets, key.index());
        }
        let socket = self.sockets.remove(key.0)?;
        match socket.kind {
            Kind::Dedicated(peer) => drop(self.peers.remove_at(peer)),
            Kind::Shared => self.peers.retain(|peer| peer.socket != key.index()),
        }
        Some(dropped)
    }

    /// Removes a peer and its held records. If the socket is dedicated, this method removes the socket, too.
    /// Returns how many records were dropped, or `None` if the peer was gone.
    pub(crate) fn remove_peer(&mut self, key: AccountKey) -> Option<u32> {
        let index = self.peer(key)?.socket;
        if self.sockets[index].is_dedicated() {
            return self.sockets.key_at(index).and_then(|key| self.remove_socket(SocketKey(key)));
        }
        let dropped = self.drop_held(key);
        self.set_credit(key, false);
        self.peers.remove(key.0);
        dropped
    }

    /// Drops a peer's held records. Returns how many, or `None` if the peer is gone.
    pub(crate) fn drop_held(&mut self, key: AccountKey) -> Option<u32> {
        let peer = self.peers.get_mut(key.0)?;
        let (index, load, limited) = (peer.socket, peer.load(), peer.limited_load());
        let Some(hold) = peer.hold.take() else { return Some(0) };
        let socket = &mut self.sockets[index];
        if !std::mem::take(&mut peer.waits_for_room) {
            socket.holders.remove(&mut self.peers, key.index());
        }
        socket.update_load(limited, Load::default());
        self.recycle(hold);
        self.relink(index);
        Some(load.records)
    }

    /// Takes the first held entry of a peer that has ended.
    pub(crate) fn take_held(&mut self, key: AccountKey) -> Option<R> {
        let (entry, _) = self.peers.get_mut(key.0)?.hold.as_mut()?.lend()?;
        self.finish(serve::Loan(key));
        Some(entry)
    }

    /// Serves the hold of a peer again, if it has had to [wait](Self::await_room).
    pub(crate) fn note_room(&mut self, key: AccountKey) {
        let Some(peer) = self.peers.get_mut(key.0).filter(|peer| peer.waits_for_room) else { return };
        peer.waits_for_room = false;
        let index = peer.socket;
        self.sockets[index].holders.push(&mut self.peers, key.index());
        self.relink(index);
    }

    /// Notes that the socket may have unread input. A socket that was not ready joins the end of the
    /// ready set.
    #[inline(always)]
    pub(crate) fn note_readable(&mut self, socket: SocketKey) {
        if self.sockets.contains(socket.0) {
            self.update_socket(socket.index(), |socket| socket.readable = true);
        }
    }

    /// Notes a poll, before its sockets are noted as readable. If it completes an earlier one, they have waited since that one.
    #[inline]
    pub(crate) fn begin_poll(&mut self, now: ClockTime) {
        if !self.is_poll_incomplete {
            self.polled_at = now;
        }
    }

    /// Returns whether the last poll is not complete.
    pub(crate) fn is_poll_incomplete(&self) -> bool {
        self.is_poll_incomplete
    }

    /// Notes the number of an event that the host must get before the next record of this peer.
    pub(crate) fn await_event(&mut self, key: AccountKey, number: u64) {
        if let Some(peer) = self.peers.get_mut(key.0) {
            peer.awaited_event = number;
        }
    }

    pub(crate) fn awaited_event(&self, key: AccountKey) -> u64 {
        self.peer(key).map_or(0, |peer| peer.awaited_event)
    }

    /// Notes whether the poll has found all sockets with input.
    pub(crate) fn polled(&mut self, is_complete: bool) {
        self.is_poll_incomplete = !is_complete;
    }

    pub(crate) fn reserve(&mut self, count: usize) {
        self.sockets.reserve(count);
        self.peers.reserve(count);
    }

    /// Pauses a socket, because the host is paused. Held records stay held. The socket is still read until all
    /// its holds together reach `limits`. The caller decides which records may be handled despite the pause.
    pub(crate) fn pause(&mut self, socket: SocketKey, limits: HoldLimits) {
        self.set_holding(socket, Holding::Pause(limits));
    }

    /// Ends the socket's pause. Each peer's held records are served in order, before any record that is read
    /// from this peer later.
    ///
    /// The socket goes first if it has waited longer than the next one. A host may pause in every turn, after its first
    /// records. Otherwise these would always come from the same socket.
    pub(crate) fn resume(&mut self, key: SocketKey) {
        let Some(Holding::Pause(limits)) = self.socket(key).map(|socket| socket.holding) else { return };
        self.set_holding(key, Holding::Backlog(limits));
        // First come the sockets that this rotation has not served, and among them the one whose records have waited longest.
        let rank = |index: u32| {
            (
                self.sockets[index].last_rotation == self.number,
                self.sockets[index].last_unpaused_rotation,
                index,
            )
        };
        let (socket, heads) =
            (&self.sockets[key.index()], [self.ready.work.head(), self.ready.answers.head()]);
        if socket.neighbours.is_in()
            && heads.into_iter().flatten().all(|head| rank(key.index()) <= rank(head))
        {
            self.ready.start_with(key.index(), socket.is_awaited);
        }
    }

    /// Returns the cap of time of a share, in nanoseconds.
    pub(crate) fn share_nanos(&self) -> u64 {
        self.nanos.0
    }

    /// Returns the same for a turn.
    pub(crate) fn turn_nanos(&self) -> u64 {
        self.nanos.1
    }

    /// Returns whether another rotation would have work.
    pub(crate) fn work_left(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Returns whether the hold of a peer without credit is full, so that no more is read.
    pub(crate) fn is_full(&self, peer: AccountKey) -> bool {
        self.peer(peer).is_some_and(|peer| self.sockets[peer.socket].limits.reached(peer.limited_load()))
    }

    /// Returns whether a pause, or a lack of room for a reply, keeps this peer's records from the host.
    pub(crate) fn is_stopped(&self, peer: AccountKey) -> bool {
        self.peer(peer).is_some_and(|peer| self.sockets[peer.socket].is_paused() || peer.waits_for_room)
    }

    /// Returns how many entries of this peer are held.
    pub(crate) fn held_entries(&self, peer: AccountKey) -> usize {
        self.peer(peer).and_then(|peer| peer.hold.as_ref()).map_or(0, |hold| hold.len())
    }

    /// Returns whether records of this peer are held.
    pub(crate) fn has_held(&self, peer: AccountKey) -> bool {
        self.peer(peer).is_some_and(|peer| peer.hold.is_some())
    }

    /// Returns the first held entry of this peer.
    pub(crate) fn first_held(&self, peer: AccountKey) -> Option<&R> {
        self.peer(peer)?.hold.as_ref()?.first()
    }

    /// Returns whether a cap has ended this peer's share of the last rotation, and its socket has more input.
    pub(crate) fn is_capped(&self, peer: AccountKey) -> bool {
        self.peer(peer)
            .is_some_and(|peer| peer.share.spent(self.number).is_some() && self.sockets[peer.socket].readable)
    }

    /// Returns whether the host's pause delays this peer's records: some are held, or the socket is not read
    /// any more.
    pub(crate) fn is_held_back(&self, peer: AccountKey) -> bool {
        self.peer(peer).is_some_and(|peer| {
            let socket = &self.sockets[peer.socket];
            socket.is_paused() && (peer.hold.is_some() || socket.is_pause_full())
        })
    }

    /// Returns whether the host's pause may hide an ACK of this peer. The ACK of a peer with credit passes its
    /// held records.
    pub(crate) fn hides_answers(&self, key: AccountKey) -> bool {
        self.is_held_back(key)
            && self
                .peer(key)
                .is_some_and(|peer| !peer.has_credit || self.sockets[peer.socket].is_pause_full())
    }

    /// Returns why the socket's last service ended. `None` before the first service and during each service.
    #[cfg(test)]
    pub(crate) fn stopped(&self, socket: SocketKey) -> Option<Stop> {
        self.socket(socket)?.stop
    }

    pub(crate) fn counters(&self, peer: AccountKey) -> Option<AccountCounters> {
        Some(self.peer(peer)?.counters)
    }

    /// Returns what is held for a peer.
    #[cfg(test)]
    pub(crate) fn holding(&self, peer: AccountKey) -> Option<Load> {
        Some(self.peer(peer)?.load())
    }

    /// Returns what is held for all peers behind a socket.
    #[cfg(test)]
    pub(crate) fn socket_holding(&self, socket: SocketKey) -> Option<Load> {
        Some(self.socket(socket)?.load)
    }

    fn add_socket(&mut self, owner: u32, kind: Kind) -> SocketKey {
        SocketKey(self.sockets.insert(SocketAccount::new(owner, kind, HoldLimits::of_share(&self.caps))))
    }

    fn insert_peer(&mut self, socket: u32, owner: u32) -> AccountKey {
        AccountKey(self.peers.insert(PeerAccount::new(owner, socket)))
    }

    fn socket(&self, key: SocketKey) -> Option<&SocketAccount> {
        self.sockets.get(key.0)
    }

    fn peer(&self, key: AccountKey) -> Option<&PeerAccount<R>> {
        self.peers.get(key.0)
    }

    fn set_holding(&mut self, key: SocketKey, holding: Holding) {
        if self.socket(key).is_some() {
            self.update_socket(key.index(), |socket| socket.holding = holding);
        }
    }

    /// Adds the socket to the ready set and to the sockets to read ahead, or removes it, according to its current state.
    #[inline(never)]
    fn relink(&mut self, index: u32) {
        self.update_socket(index, |_| {});
    }

    /// Changes a socket, and settles it.
    #[inline(always)]
    fn update_socket(&mut self, index: u32, change: impl FnOnce(&mut SocketAccount)) {
        let socket = &mut self.sockets[index];
        change(socket);
        let (is_ready, is_unread) = (socket.wants_service(), socket.wants_reading_ahead());
        if is_unread && !socket.unread.is_in() {
            (socket.unread_since, socket.ahead_clock_readings) = (self.polled_at, 0);
        }
        // A socket that is alone in a ring needs no second look-up. Only the others take `set_membership`.
        let ring = self.ready.ring(socket.is_awaited);
        let is_done = ring.try_set_membership(&mut socket.neighbours, index, is_ready);
        if !self.unread.try_set_membership(&mut socket.unread, index, is_unread) {
            self.unread.set_membership(&mut self.sockets, index, is_unread);
        }
        if !is_done {
            ring.set_membership(&mut self.sockets, index, is_ready);
        }
    }

    /// Keeps the storage of an emptied or dropped hold, within bounds.
    fn recycle(&mut self, mut hold: Box<Hold<R>>) {
        if self.spares.len() < SPARES_MAX && hold.capacity() <= SPARE_ENTRIES_MAX {
            hold.clear();
            self.spares.push(hold);
        }
    }
}
