//! Fair queueing of input: decides which socket is read next, and how much each peer may deliver in one turn (contract
//! §4).
//!
//! One thread serves all peers. If it drained each socket, one flooding peer would delay the heartbeats of the others
//! until they were declared dead. So sockets are served round-robin, and each peer has a quantum. This module only does
//! the accounting. Its caller reads the sockets, handles the records and passes in the time.
//!
//! * A *rotation* is one pass over the [ready set](ready), the sockets with unread input or held records. It
//!   serves each socket at most once, and starts right after the socket where the last rotation stopped.
//! * A *share* is a peer's quantum. It ends at the first of three [caps]: 64 records, a byte cap or a time cap. Nothing
//!   carries over into the next rotation.
//! * A *hold* is the queue of one peer's records that were read but must wait. Each *entry* is one record, or several,
//!   such as the rest of a batch. The hold is served before the peer's newer records, which keeps them in order.
//!
//! # Dedicated and shared sockets
//!
//! A *dedicated* socket has one peer. When the share ends, further input simply stays in the socket.
//!
//! A *shared* socket is a libzmq listener. It interleaves the records of many peers and cannot skip one of them. So
//! reading continues after a peer's share, and that peer's excess goes into its hold. Reading stops when the socket is
//! empty, a hold is full, or no other peer has input. For example, A has 1,000 small records waiting and B has 10. The
//! rotation handles all of B's and 64 of A's, holds A's next 64, and leaves the rest in the socket.
//!
//! A peer with *credit* (flow control) can send only what the engine has promised to buffer, so its hold never counts
//! as full. The caller therefore [reads ahead](ahead) on its socket, to reach the heartbeats behind a backlog. It also
//! reads ahead before a deadline takes effect, up to a [watermark].
//!
//! # The caller's loop
//!
//! The caller (`turn/receive.rs`) runs the loop, because a handler needs the whole engine: it may add, pause and remove
//! any socket or peer, including those being served. So nothing here can stay borrowed while a record is handled, and a
//! key may be stale afterwards. Tokens enforce the order of calls instead:
//!
//! | token | from | allows | consumed by |
//! |---|---|---|---|
//! | [`Running`] | `begin_until` | `next_socket` | |
//! | [`ServedSocket`] | `next_socket` | `next_holder`, `next_held` | `leave` |
//! | [`Loan`](serve::Loan) | `next_held` | `may_go_on` | `finish` or `give_back` |
//! | [`Offered`] | `offer` or `offer_more` | `extend_hold` | `hold`, `hold_entry` or `drop_offered` |
//! | [`Pass`](ahead::Pass) | `begin_ahead` | `next_ahead` | |
//!
//! The compiler cannot check two rules. The caller must consume each `Loan`, and each `Offered` unless `extend_hold`
//! has taken all its records. And it must call `done` after each read and each record, or the time caps have no effect.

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
mod stall;
#[cfg(test)]
mod tests;
mod watermark;

pub(crate) use self::{
    ahead::PassScope,
    caps::{
        BYTES_DEFAULT, BYTES_MAX, BYTES_MIN, COUNT_CAP, Caps, HoldLimits, Load, TIME_DEFAULT, TIME_MAX,
        TIME_MIN, TURN_TIME_DEFAULT, TURN_TIME_MAX, TURN_TIME_MIN,
    },
    peer::AccountCounters,
    report::RotationEnd,
    serve::{Held, Offer, Offered, Running, ServedSocket},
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
use self::socket::{Holding, Kind, READ_AHEAD, SocketAccount};
use crate::clock::{ClockTime, RealTime, nanos};
use crate::collections::slots::{Key, Slots};

/// How many emptied holds are kept for reuse, so that a peer that is capped in every rotation causes no allocation.
/// With fewer, several such peers would allocate anew. With more, more memory would stay allocated after a burst.
const SPARES_MAX: usize = 64;
/// The largest capacity of a hold that is kept for reuse. A full hold can exceed [`COUNT_CAP`] by a record, which
/// doubles its capacity, so a smaller value would free the holds of flooders. A larger one would keep the memory of a
/// pause.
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

/// The ready set, the accounts of all sockets and peers, and the held entries of type `R`. See the [module](self).
#[derive(Debug)]
pub(crate) struct Rotation<R> {
    caps: Caps,
    /// `caps.time`, converted once for the hot path.
    share_nanos: u64,
    /// `caps.turn_time`, converted once for the hot path.
    turn_nanos: u64,
    sockets: Slots<SocketAccount>,
    peers: Slots<PeerAccount<R>>,
    ready: Ready,
    /// The number of the running or last rotation. A share with an older number counts as unused, so starting a
    /// rotation need not visit the peers.
    number: u64,
    /// When the running rotation or read-ahead pass must stop.
    turn_end: RealTime,
    meter: Meter,
    /// The socket that is being served or read ahead.
    serving: Option<Serving>,
    /// Whether [`done`](Self::done) must read the clock after the current step. `None` if the meter has yet to count
    /// the step and decide.
    needs_clock: Option<bool>,
    /// Emptied holds, kept for reuse.
    #[expect(clippy::vec_box, reason = "the boxes go back and forth between here and the peers")]
    spares: Vec<Box<Hold<R>>>,
    report: RotationReport,
    /// The read-ahead queue. Sockets join at the tail, but one with a new watermark moves to the head.
    unread: Ring<READ_AHEAD>,
    /// The number of the running or last read-ahead pass.
    pass_number: u64,
    /// When the latest poll began. A socket that joins the read-ahead queue counts as waiting since then.
    polled_at: ClockTime,
    /// How often the host has stalled, modulo 2^32. See [`stall`].
    stalls: u32,
    /// Whether the poll has more sockets to report. Until it has done so, no socket is known to be empty.
    is_poll_incomplete: bool,
}

impl<R> Rotation<R> {
    pub(crate) fn new(caps: Caps) -> Self {
        Self {
            caps,
            share_nanos: nanos(caps.time),
            turn_nanos: nanos(caps.turn_time),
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
            stalls: 0,
            is_poll_incomplete: false,
        }
    }

    /// Removes all caps, so that a test can show why they are needed.
    #[cfg(test)]
    pub(crate) fn lift_caps(&mut self) {
        self.caps = Caps::LIFTED;
        self.share_nanos = nanos(self.caps.time);
        self.turn_nanos = nanos(self.caps.turn_time);
        self.meter = Meter::new(&self.caps);
    }

    /// Adds a dedicated socket and its one peer, which are also removed together. The owner numbers are the caller's
    /// own indexes: [`ServedSocket`] returns `socket_owner`, and [`Held`] returns `peer_owner`.
    pub(crate) fn add_dedicated(&mut self, socket_owner: u32, peer_owner: u32) -> (SocketKey, AccountKey) {
        let peer = self.peers.next_key().index();
        let socket = self.add_socket(socket_owner, Kind::Dedicated(peer));
        (socket, self.insert_peer(socket.index(), peer_owner))
    }

    /// Adds a shared socket that has no peers yet.
    pub(crate) fn add_shared(&mut self, owner: u32) -> SocketKey {
        self.add_socket(owner, Kind::Shared)
    }

    /// Adds a peer behind a shared socket. Returns `None` and changes nothing if the socket is gone or dedicated.
    pub(crate) fn add_peer(&mut self, socket: SocketKey, owner: u32) -> Option<AccountKey> {
        if self.socket(socket)?.is_dedicated() {
            return None;
        }
        Some(self.insert_peer(socket.index(), owner))
    }

    /// Returns whether this socket is being served or read ahead.
    pub(crate) fn serves(&self, key: SocketKey) -> bool {
        self.serving.as_ref().is_some_and(|serving| serving.socket == key.index())
    }

    /// Removes a socket, its peers and their held records. Returns how many records of peers without credit were
    /// dropped, or `None` if the socket was gone. For a shared socket this visits every peer of the engine, but it
    /// happens only when a listener closes.
    pub(crate) fn remove_socket(&mut self, key: SocketKey) -> Option<u32> {
        let dropped = self.socket(key)?.load.records;
        if self.serves(key) {
            self.serving = None;
        }
        if self.sockets[key.index()].neighbours.is_in() {
            self.ready.ring(self.sockets[key.index()].class).remove(&mut self.sockets, key.index());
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

    /// Removes a peer and its held records. Returns how many records were dropped, or `None` if the peer was gone. For
    /// the peer of a dedicated socket, this is [`remove_socket`](Self::remove_socket).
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
        let index = peer.socket;
        let load = peer.load();
        let limited = peer.limited_load();
        let Some(hold) = peer.hold.take() else { return Some(0) };
        let socket = &mut self.sockets[index];
        // A peer that waits for room has already left the ring of holders.
        if !std::mem::take(&mut peer.waits_for_room) {
            socket.holders.remove(&mut self.peers, key.index());
        }
        socket.update_load(limited, Load::default());
        self.recycle(hold);
        self.relink(index);
        Some(load.records)
    }

    /// Removes the first held entry of a peer whose connection has ended, without charging a share.
    pub(crate) fn take_held(&mut self, key: AccountKey) -> Option<R> {
        let (entry, _) = self.peers.get_mut(key.0)?.hold.as_mut()?.lend()?;
        self.finish(serve::Loan(key));
        Some(entry)
    }

    /// Notes that the host has paused or resumed one peer of a shared socket. The caller holds its records, and
    /// [skips its hold](Self::await_room).
    pub(crate) fn set_peer_paused(&mut self, key: AccountKey, is_paused: bool) {
        if self.peers.get_mut(key.0).is_some_and(|peer| std::mem::replace(&mut peer.is_paused, is_paused)) {
            self.note_room(key);
        }
    }

    /// Notes that replies to this peer have room again. Undoes [`await_room`](Self::await_room).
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

    /// Notes the start of a poll. Call this before [`note_readable`](Self::note_readable). A poll that continues an
    /// incomplete one keeps the earlier time, because its sockets may have been readable since then.
    #[inline]
    pub(crate) fn begin_poll(&mut self, now: ClockTime) {
        if !self.is_poll_incomplete {
            self.polled_at = now;
        }
    }

    /// Returns whether the last poll has left readable sockets unreported.
    pub(crate) fn is_poll_incomplete(&self) -> bool {
        self.is_poll_incomplete
    }

    /// Notes the number of an event that the host must get before the next record of this peer.
    pub(crate) fn await_event(&mut self, key: AccountKey, number: u64) {
        if let Some(peer) = self.peers.get_mut(key.0) {
            peer.awaited_event = number;
        }
    }

    /// Returns the number last given to [`await_event`](Self::await_event), or zero.
    pub(crate) fn awaited_event(&self, key: AccountKey) -> u64 {
        self.peer(key).map_or(0, |peer| peer.awaited_event)
    }

    /// Notes whether the poll has found all sockets with input.
    pub(crate) fn end_poll(&mut self, is_complete: bool) {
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

    /// Pauses a socket, and stops reading it at once, even within its share.
    pub(crate) fn stop_reading(&mut self, socket: SocketKey) {
        self.pause(socket, HoldLimits { records: 0, bytes: 0 });
        if self.serves(socket) {
            self.stop(socket::Stop::PauseFull);
        }
    }

    /// Ends the socket's pause. Each peer's held records are served in order, before any record that is read
    /// from this peer later.
    ///
    /// The socket goes first if it has waited longer than the heads of the ready set. A paused socket is still read, so
    /// it moves through the ring without delivering anything. Without this rule, a host that pauses after the first
    /// records of every turn would always get them from the same socket.
    pub(crate) fn resume(&mut self, key: SocketKey) {
        let Some(Holding::Pause(limits)) = self.socket(key).map(|socket| socket.holding) else { return };
        self.set_holding(key, Holding::Backlog(limits));
        let socket = &self.sockets[key.index()];
        if socket.neighbours.is_in() && self.outranks_ready_heads(key.index()) {
            self.ready.start_with(key.index(), socket.class);
        }
    }

    /// Returns whether a resumed socket should go before the head of each ready ring.
    fn outranks_ready_heads(&self, index: u32) -> bool {
        // The lowest rank goes first. Sockets that this rotation has served rank last, because at the head they would
        // end the rotation early. The index only breaks ties.
        let rank = |index: u32| {
            let socket = &self.sockets[index];
            let was_served = socket.last_rotation == self.number;
            (was_served, socket.last_unpaused_rotation, index)
        };
        self.ready.heads().all(|head| rank(index) <= rank(head))
    }

    /// Returns the time cap of one share, in nanoseconds.
    pub(crate) fn share_nanos(&self) -> u64 {
        self.share_nanos
    }

    /// Returns the time cap of one rotation, in nanoseconds.
    pub(crate) fn turn_nanos(&self) -> u64 {
        self.turn_nanos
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

    /// Returns whether a dedicated socket may have unread input, or has held records.
    pub(crate) fn has_input(&self, peer: AccountKey) -> bool {
        self.peer(peer).is_some_and(|peer| self.sockets[peer.socket].readable || peer.hold.is_some())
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
                || peer.is_paused && peer.hold.is_some()
        })
    }

    /// Returns whether the host's pause may hide an ACK of this peer, so that its silence proves nothing. With credit,
    /// an ACK overtakes held records, so it is hidden only if the socket is not read at all.
    pub(crate) fn may_hide_acks(&self, key: AccountKey) -> bool {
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

    /// Puts the socket into the ready set and the read-ahead queue, or takes it out, as its state demands.
    #[inline(never)]
    fn relink(&mut self, index: u32) {
        self.update_socket(index, |_| {});
    }

    /// Applies `change` to a socket, and restores the invariant: a socket is in the ready set exactly while it
    /// `wants_service`, and in the read-ahead queue exactly while it `wants_reading_ahead`. Nothing scans the sockets,
    /// so a change that bypasses this can leave input unread.
    #[inline(always)]
    fn update_socket(&mut self, index: u32, change: impl FnOnce(&mut SocketAccount)) {
        let socket = &mut self.sockets[index];
        change(socket);
        let is_ready = socket.wants_service();
        let is_unread = socket.wants_reading_ahead();
        if is_unread && !socket.unread.is_in() {
            socket.begin_read_ahead_wait(self.polled_at);
        }
        // The fast path uses the `socket` that is already borrowed. The slow path must look up its neighbours.
        let ring = self.ready.ring(socket.class);
        let is_ready_set_updated = ring.try_set_membership(&mut socket.neighbours, index, is_ready);
        if !self.unread.try_set_membership(&mut socket.unread, index, is_unread) {
            self.unread.set_membership(&mut self.sockets, index, is_unread);
        }
        if !is_ready_set_updated {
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
