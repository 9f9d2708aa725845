//! Runs a rotation: one round-robin pass over the sockets that have input or held records. Decides which socket is
//! next, whether a record is handled or held, and when to stop.
//!
//! A peer's *share* is what it may deliver in one rotation. Its *hold* queues the records that were read but must wait,
//! in entries of one record or several. One visit to a socket is a *service*, and has two phases:
//!
//! 1. **Holds.** Each peer's held records are handled, up to its share (`next_holder`, `next_held`).
//! 2. **Reading.** While `may_read` allows it, the caller reads a record and `offer`s it. The record is handled at once
//!    if its peer has some share left and no hold. Otherwise it is held. [`Stop`] lists what ends this phase.
//!
//! The calls must come in this order, as they do in `turn/receive.rs`:
//!
//! ```text
//! begin_until
//! while next_socket
//!     while next_holder:  next_held, handle the entry, finish its loan or give it back, done
//!     while may_read:     read a record, offer it, handle it or hold_entry, done
//!     leave
//! end
//! ```
//!
//! The rules below keep three invariants:
//!
//! * **Order.** A record never overtakes a held record of its peer. Only `offer_control` makes an exception.
//! * **Bounded memory.** Credit (flow control) bounds a peer's hold. Without credit, the hold counts against its
//!   socket's limits (`limited_load`), and a full hold stops the reading.
//! * **Neither phase starves the other.** On a socket that many peers share, one peer's slow backlog must not keep the
//!   others' heartbeats unread. So if 2 ms are left, the holds get 1 ms. If a held record takes the whole 2 ms anyway,
//!   the next service skips the holds.
//!
//! A [read-ahead](super::ahead) pass uses the same code, with only the second phase. The [meter](super::meter) decides
//! when the clock is read: after a *stride* of up to 16 records of a fast peer, and after each record of a slow one.

mod holding;

use super::peer::{Cap, PeerAccount};
use super::ring::NONE;
use super::socket::{Holding, SocketAccount, Stop};
use super::{AccountKey, Load, Rotation, SocketKey};
use crate::clock::RealTime;
use crate::collections::slots::Slots;

/// A service ends after this many steps in a row that have read only part of a record. No share is charged for them.
/// Under a strict budget a step reads about 64 KiB, so this allows about 1 MiB. With more, one huge record would delay
/// the other sockets for longer. With less, it would need more turns.
const PARTIAL_READS_MAX: u8 = 16;

/// Proof that a rotation has begun.
#[derive(Debug)]
pub(crate) struct Running(());

/// A socket whose service has begun.
#[derive(Debug)]
#[must_use = "the time of its last records is charged only when the caller leaves it"]
pub(crate) struct ServedSocket {
    /// The socket.
    pub(crate) socket: SocketKey,
    /// The number that the caller gave the socket.
    pub(crate) owner: u32,
}

/// A held entry that the caller has taken out to handle it. It still counts as held, so the peer's later records stay
/// behind it, whatever the handler does.
#[derive(Debug)]
#[must_use = "the entry blocks its hold until it is finished or given back"]
pub(crate) struct Loan(pub(super) AccountKey);

/// A held entry that is served now. Its first record is already charged.
#[derive(Debug)]
pub(crate) struct Held<R> {
    pub(crate) loan: Loan,
    /// The number that the caller gave the peer.
    pub(crate) owner: u32,
    /// The content of the entry: a record, or the rest of a batch.
    pub(crate) record: R,
}

/// What the caller must do with a record that it has just read.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Offer {
    /// Handle it now. It is already charged to its peer.
    Deliver,
    /// It must wait. Its peer has had its share or has earlier records held, or the host cannot take it now.
    Hold(Offered),
    /// Drop it: its peer was removed.
    Gone,
}

/// The state of one socket's service. Peers are plain indexes here. If a peer is removed during the service and another
/// reuses its index, the new peer is mistaken for the old one. That costs the new peer at most its position in one
/// round.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(super) struct Serving {
    pub(super) socket: u32,
    is_shared: bool,
    /// Why the service has ended. `None` while it lasts.
    stop: Option<Stop>,
    /// Whether the holds phase is over and the reading phase has begun.
    is_reading: bool,
    /// Held records are served until this time. The rest of the socket's time is for reading.
    holds_end: RealTime,
    /// The peer whose held records are being served.
    held_peer: Option<u32>,
    /// Not every peer with a hold has had its share, because the holds phase ended early or was skipped. [`holding`]
    /// then leaves the order of the holds alone, so that those peers are first next time.
    holds_cut_short: bool,
    /// Once a hold is full, the service ends at the next record of this peer. See [`holding`].
    round_ends_with: Option<u32>,
    /// The peer of the first record that was read.
    first_sender: u32,
    /// The peer whose record was read just before the newest one.
    previous_sender: u32,
    /// How many frames were read. Like the senders, this is tracked only on a shared socket.
    reads: u32,
    /// Whether records of more than one peer were read.
    has_several_senders: bool,
    /// Whether the socket is read ahead: records for the host are only held.
    pub(super) is_ahead: bool,
    /// The steps in a row that count towards [`PARTIAL_READS_MAX`].
    partial_reads: u8,
}

impl Serving {
    #[inline]
    fn new(index: u32, socket: &SocketAccount, holds_end: RealTime) -> Self {
        Self {
            socket: index,
            is_shared: !socket.is_dedicated(),
            stop: None,
            is_reading: false,
            holds_end,
            held_peer: None,
            holds_cut_short: false,
            round_ends_with: None,
            first_sender: NONE,
            previous_sender: NONE,
            reads: 0,
            has_several_senders: false,
            is_ahead: false,
            partial_reads: 0,
        }
    }

    /// Begins the service of a read-ahead pass, which skips the holds.
    pub(super) fn ahead(index: u32, socket: &SocketAccount) -> Self {
        Self {
            is_reading: true,
            is_ahead: true,
            holds_cut_short: true,
            stop: socket.reason_not_to_read(),
            ..Self::new(index, socket, RealTime::START)
        }
    }

    /// Begins to read the socket after its holds were served, unless there is a reason to stop.
    #[inline]
    fn begin_reading(&mut self, socket: &mut SocketAccount) {
        self.is_reading = true;
        // A pause lets holds grow far beyond a share, and its larger limits stay until no hold is full. Under `Shares`,
        // one such hold would keep the socket unread, with the other peers' probes, until it had shrunk.
        if socket.full_holds == 0 && !socket.is_paused() {
            socket.holding = Holding::Shares;
        }
        self.stop = self.stop.or(socket.reason_not_to_read());
        socket.holds_used_up_turn = self.is_shared && self.stop == Some(Stop::TurnTime);
        #[cfg(test)]
        (socket.stop = self.stop);
    }

    fn note_sender(&mut self, index: u32) {
        if self.reads == 0 {
            self.first_sender = index;
        }
        self.reads += 1;
        self.has_several_senders |= index != self.first_sender;
    }

    /// Returns whether this peer alone has input behind the socket: this service has read at least two records, and all
    /// were from this peer. libzmq's fair queue would have put another peer's input between them, unless it had just
    /// found a connection empty (see `Watermarks::note_read`). The other peers may then wait for the next rotation.
    fn is_only_sender(&self, index: u32) -> bool {
        self.first_sender == index && self.reads >= 2 && !self.has_several_senders
    }
}

/// Returns when the holds phase of a service that begins `now` must end.
///
/// A shared socket keeps half of the time for reading. That is needless if it has a peer with credit and was read ahead
/// until it was empty. Without such a peer, even an empty socket keeps the half, which then goes to the next sockets. A
/// dedicated socket has no other peer to read for.
#[inline]
fn holds_end(socket: &SocketAccount, now: RealTime, turn_end: RealTime) -> RealTime {
    let keeps_time_for_reading = !socket.is_dedicated() && (socket.credited == 0 || socket.readable);
    if keeps_time_for_reading {
        // Rounding up lets even the shortest rotation serve one held record.
        now.plus_nanos(turn_end.nanos_since(now).div_ceil(2))
    } else {
        turn_end
    }
}

/// A record that was read and must wait.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "the record is lost without a count unless it is held or dropped"]
pub(crate) struct Offered {
    peer: AccountKey,
    bytes: u64,
    /// The peer of the record read before this one. If this record fills its hold, reading goes on for one round, which
    /// ends with that peer. If both peers are the same, as on a dedicated socket, reading ends at once.
    ///
    /// For example, libzmq takes the peers A, B and C in turn, and a record of B fills B's hold. Stopping there would give C
    /// one record less than the others in each rotation. So the engine still reads one record of C and one of A.
    previous_sender: u32,
}

impl<R> Rotation<R> {
    /// Begins a rotation, which gives each peer a new share. It lasts from `now` until `end` at the latest.
    #[inline]
    pub(crate) fn begin_until(&mut self, now: RealTime, end: RealTime) -> Running {
        self.number += 1;
        self.meter.begin(now);
        self.end_at(end);
        self.serving = None;
        self.needs_clock = None;
        Running(())
    }

    /// Sets when the rotation ends. Call this again after a read-ahead pass, which overwrites that time.
    ///
    /// The rotation gets at most its time cap. It gets at least 1 ns, so that it serves one socket even if other work
    /// has used up the turn.
    #[inline]
    pub(crate) fn end_at(&mut self, end: RealTime) {
        let now = self.meter.now();
        self.turn_end = now.plus_nanos(end.nanos_since(now).min(self.turn_nanos).max(1));
    }

    /// Ends the rotation as if its time were over, because a handler has panicked. The rest of the current batch is
    /// held.
    pub(crate) fn interrupt(&mut self) {
        self.turn_end = RealTime::START;
        self.stop(Stop::TurnTime);
        if let Some(serving) = &mut self.serving {
            serving.holds_end = RealTime::START;
        }
    }

    /// Begins a rotation that has the whole time of a turn.
    pub(crate) fn begin(&mut self, now: RealTime) -> Running {
        self.begin_until(now, now.plus_nanos(u64::MAX))
    }

    /// Returns the next socket to serve. Returns `None` when every ready socket was served or the turn's time is
    /// used up.
    ///
    /// The socket moves to the tail of the ready set before it is served. So the next rotation starts right
    /// after it, whatever happens meanwhile.
    #[inline]
    pub(crate) fn next_socket(&mut self, _: &Running) -> Option<ServedSocket> {
        self.serving = None;
        let index = self.next_ready()?;
        let now = self.meter.now();
        let (key, socket) = self.sockets.entry_at(index)?;
        if socket.last_rotation == self.number || now >= self.turn_end {
            return None;
        }
        self.ready.begin(socket);
        // If the socket cannot be read, skipping the holds would only waste the service.
        let skips_holds = socket.holds_used_up_turn && socket.reason_not_to_read().is_none();
        socket.last_rotation = self.number;
        // After a pause, `resume` prefers the socket that has had no chance to deliver for longest.
        if !socket.is_paused() {
            socket.last_unpaused_rotation = self.number;
        }
        let mut serving = Serving::new(index, socket, holds_end(socket, now, self.turn_end));
        serving.holds_cut_short = skips_holds;
        #[cfg(test)]
        (self.report.sockets += 1);
        if skips_holds || socket.holders.head().is_none() {
            serving.begin_reading(socket);
        }
        self.serving = Some(serving);
        Some(ServedSocket { socket: SocketKey(key), owner: socket.owner })
    }

    /// Returns the key and the owner number of the peer whose held records are next. If the holds phase is over, begins
    /// the reading phase and returns `None`. Repeated calls return the same peer while it may go on.
    #[inline]
    pub(crate) fn next_holder(&mut self, _: &ServedSocket) -> Option<(AccountKey, u32)> {
        if self.serving.as_ref()?.is_reading {
            return None;
        }
        let Some(index) = self.next_held_peer() else {
            let serving = self.serving.as_mut()?;
            serving.begin_reading(&mut self.sockets[serving.socket]);
            return None;
        };
        Some((AccountKey(self.peers.key_at(index)?), self.peers[index].owner))
    }

    /// Lends the first held entry of the [next holder](Self::next_holder), and charges its first record.
    pub(crate) fn next_held(&mut self, socket: &ServedSocket) -> Option<Held<R>> {
        let (key, owner) = self.next_holder(socket)?;
        let (record, bytes) = self.peers[key.index()].hold.as_mut()?.lend()?;
        self.charge_record(key, bytes);
        Some(Held { loan: Loan(key), owner, record })
    }

    /// Skips the hold of the [next holder](Self::next_holder) until [`note_room`](Self::note_room), because a reply to
    /// it would not fit into the send queue. The peer must have credit, or its hold could fill and stop the reading of
    /// its socket.
    pub(crate) fn await_room(&mut self, key: AccountKey) {
        let peer = &mut self.peers[key.index()];
        peer.waits_for_room = true;
        let socket = peer.socket;
        self.sockets[socket].holders.remove(&mut self.peers, key.index());
        self.relink(socket);
    }

    /// Returns whether the next record of the held entry may be handled now. If it may, charges the record.
    /// `bytes` is the record's size.
    #[inline]
    pub(crate) fn may_go_on(&mut self, loan: &Loan, bytes: u64) -> bool {
        let may = self.peer_if_may_go_on(loan.0).is_some();
        if may {
            self.charge_record(loan.0, bytes);
        }
        may
    }

    /// Returns how much more of this peer's current batch may be handled in one run, before the caps or the clock must
    /// be checked again. The caller then [charges](Self::charge_run) what it has handled.
    #[inline]
    pub(crate) fn run_max(&self, key: AccountKey) -> Load {
        let Some(peer) = self.peer_if_may_go_on(key) else { return Load::default() };
        let until_clock_reading = self.meter.room(peer.stride);
        let share = peer.share.left(&self.caps);
        Load {
            records: share.records.min(until_clock_reading.records),
            bytes: share.bytes.min(until_clock_reading.bytes),
        }
    }

    /// Returns the peer's account if more of its current batch may be handled now. The last handler may have used up
    /// the time, paused the host or removed the peer.
    #[inline]
    fn peer_if_may_go_on(&self, key: AccountKey) -> Option<&PeerAccount<R>> {
        let serving = self.serving.as_ref()?;
        let is_phase_over =
            if serving.is_reading { serving.stop.is_some() } else { self.meter.now() >= serving.holds_end };
        if is_phase_over || self.sockets[serving.socket].is_paused() {
            return None;
        }
        self.peer(key).filter(|peer| peer.share.spent(self.number).is_none())
    }

    /// Puts the rest of a held entry back into its hold. `left` is the size of the rest, and `bytes` the size
    /// of its next record. If the peer is gone, returns the entry as an error.
    pub(crate) fn give_back(&mut self, Loan(key): Loan, record: R, bytes: u64, left: Load) -> Result<(), R> {
        let Some(peer) = peer_mut(&mut self.peers, key) else { return Err(record) };
        let index = peer.socket;
        let before = peer.limited_load();
        let Some(hold) = &mut peer.hold else { return Err(record) };
        hold.take_back(record, bytes, left);
        self.sockets[index].update_load(before, peer.limited_load());
        // A paused socket is read only until its holds reach a limit. The host may have paused this socket while
        // it handled these records. They still counted as held then, so the socket may have left the ready set.
        // Now the holds may be below the limit again.
        self.relink(index);
        Ok(())
    }

    /// Returns whether one more record may be read from the socket being served. Each attempt ends with
    /// [`done`](Self::done).
    #[inline]
    pub(crate) fn may_read(&self) -> bool {
        self.serving.as_ref().is_some_and(|serving| serving.is_reading && serving.stop.is_none())
    }

    /// Ends the service, because the socket was found empty. Returns whether the caller must clear the transport's
    /// watermark.
    #[inline(always)]
    pub(crate) fn emptied(&mut self) -> bool {
        let mut has_watermarks = false;
        if let Some(Serving { socket: index, .. }) = self.serving {
            self.stop(Stop::Empty);
            self.update_socket(index, |socket| {
                has_watermarks = socket.watermarks.reach();
                // At a watermark the socket only seems empty, so it must be read again.
                socket.readable = has_watermarks;
            });
        }
        has_watermarks
    }

    /// Decides what to do with a record of `bytes`, just read for this peer from the socket being served.
    ///
    /// `can_take` is false if the record is for the host, which cannot take it now: in a pause, while reading ahead, or
    /// without room for a reply. It stays true for a record that the engine handles itself, such as a probe. The caller
    /// must know this before the call, because [`Offer::Deliver`] charges the record at once.
    #[inline(always)]
    pub(crate) fn offer(&mut self, key: AccountKey, bytes: u64, can_take: bool) -> Offer {
        // A dedicated socket takes the fast path: it has no order of senders to track.
        if self.serving.as_ref().is_none_or(|serving| serving.is_shared) {
            let is_known = self.note_read(key);
            if !is_known {
                return Offer::Gone;
            }
        }
        self.offer_read(key, bytes, can_take)
    }

    /// Charges a record that the caller handles without an [`offer`](Self::offer). This is only for a dedicated socket
    /// that no pause applies to. Such a socket is read only while its peer's share lasts, so the record need not wait.
    #[inline(always)]
    pub(crate) fn charge_read(&mut self, key: AccountKey, bytes: u64) {
        if let Some(serving) = &mut self.serving {
            serving.partial_reads = 0;
            self.charge_record(key, bytes);
        }
    }

    /// Charges an ACK, or any control record of a peer with credit. The caller handles it at once, ahead of any held
    /// records. An ACK needs that even without credit, because a liveness verdict does not wait for held records.
    ///
    /// If the peer's share is spent and no other peer has input, the service ends.
    pub(crate) fn offer_control(&mut self, key: AccountKey, bytes: u64) {
        if self.note_read(key) {
            // A control record runs no handler, so the meter must not conclude from it that this peer is fast.
            self.charge(key, Load::of_one(bytes), |meter, _| meter.step());
            if let Some(cap) = self.peers[key.index()].share.spent(self.number) {
                self.stop_if_only_sender(key.index(), cap);
            }
        }
    }

    /// Tracks the order of senders on a shared socket, from which libzmq's rounds are inferred. Returns false if the
    /// peer or the socket is gone.
    #[inline(never)]
    fn note_read(&mut self, key: AccountKey) -> bool {
        let Some(serving) = &mut self.serving else { return false };
        let Some(peer) = peer_mut(&mut self.peers, key) else {
            self.note_uncharged_step();
            return false;
        };
        serving.partial_reads = 0;
        if serving.is_shared {
            serving.note_sender(key.index());
            let socket = &mut self.sockets[serving.socket];
            socket.watermarks.note_read(Some(&mut peer.reads));
            serving.previous_sender = std::mem::replace(&mut socket.last_sender, key.index());
            // Since a hold became full, each other peer with input has now had one more read.
            if serving.round_ends_with == Some(key.index()) {
                self.stop(Stop::HoldFull);
            }
        }
        true
    }

    /// Decides what to do with a further record of the batch that was read last. If the service has ended meanwhile,
    /// the record is held. It does not count as a read, because libzmq's rounds take the whole batch as one message.
    #[inline(always)]
    pub(crate) fn offer_more(&mut self, key: AccountKey, bytes: u64, can_take: bool) -> Offer {
        let can_take = can_take && self.is_serving();
        self.offer_read(key, bytes, can_take)
    }

    /// Delivers a record if the host can take it, it overtakes no held record, and its peer has some share left.
    #[inline(always)]
    fn offer_read(&mut self, key: AccountKey, bytes: u64, can_take: bool) -> Offer {
        let Some(serving) = &mut self.serving else { return Offer::Gone };
        let Some(peer) = self.peers.get(key.0) else { return Offer::Gone };
        serving.partial_reads = 0;
        if can_take && peer.hold.is_none() {
            match peer.share.spent(self.number) {
                None => {
                    self.charge_record(key, bytes);
                    return Offer::Deliver;
                }
                // A record that can be taken in a pause is not for the host: a probe, say. A hold would delay it until
                // the pause ends. So it is handled beyond the share, and the service ends to bound such records.
                Some(cap) if self.sockets[serving.socket].is_paused() => {
                    self.charge_record(key, bytes);
                    self.stop(Stop::Capped(cap));
                    return Offer::Deliver;
                }
                Some(_) => {}
            }
        }
        let previous_sender = if serving.is_shared { serving.previous_sender } else { key.index() };
        Offer::Hold(Offered { peer: key, bytes, previous_sender })
    }

    /// Notes a step that is charged to no share, such as a record from an unknown sender.
    #[inline(never)]
    pub(crate) fn note_uncharged_step(&mut self) {
        if let Some(serving) = &self.serving {
            self.sockets[serving.socket].watermarks.note_read(None);
            self.meter_uncharged_step();
        }
    }

    /// Counts a step that no peer pays for. Nothing predicts its duration, so a stride of 1 forces a clock reading.
    #[inline]
    fn meter_uncharged_step(&mut self) {
        self.needs_clock = Some(self.meter.step_handled(AccountKey::NONE, 0, 1));
    }

    /// Ends the service of a socket that has yielded no record although it may have more input (see
    /// [`Stop::PassedOver`]). No share is charged for such input, so it could otherwise take the whole rotation.
    ///
    /// Reading ahead continues if a watermark bounds the input, because a deadline waits for it.
    pub(crate) fn passed_over(&mut self) {
        let ends_at_watermark = self.serving.as_ref().is_some_and(|serving| {
            serving.is_ahead && self.sockets[serving.socket].watermarks.bounds_reading()
        });
        if ends_at_watermark {
            self.meter_uncharged_step();
        } else {
            self.stop(Stop::PassedOver);
        }
    }

    /// Notes a step that has read only a part of a large record. The clock is read after it.
    pub(crate) fn note_partial_read(&mut self) {
        let Some(serving) = &mut self.serving else { return };
        serving.partial_reads = serving.partial_reads.saturating_add(1);
        let is_at_limit = serving.partial_reads >= PARTIAL_READS_MAX;
        self.meter_uncharged_step();
        if is_at_limit {
            self.passed_over();
        }
    }

    /// Returns whether a service has begun and has no reason to stop yet.
    #[inline]
    pub(super) fn is_serving(&self) -> bool {
        self.serving.as_ref().is_some_and(|serving| serving.stop.is_none())
    }

    /// Ends the service of the socket being served. The first reason stays.
    #[inline]
    pub(super) fn stop(&mut self, stop: Stop) {
        if let Some(serving) = &mut self.serving {
            serving.stop.get_or_insert(stop);
            #[cfg(test)]
            (self.sockets[serving.socket].stop = serving.stop);
        }
    }

    /// Ends the service if the peer at `index`, whose share is spent, is the only one with input on the socket. If
    /// others have input, reading must go on, because libzmq offers no way to skip one peer. Shares do not limit
    /// reading ahead.
    #[cold]
    pub(super) fn stop_if_only_sender(&mut self, index: u32, cap: Cap) {
        let socket = self.peers[index].socket;
        // Comparing the sockets is defensive: time is charged late, but before the next socket's service begins.
        let Some(serving) = self.serving.as_ref().filter(|serving| serving.socket == socket) else { return };
        if !serving.is_ahead && (self.sockets[socket].is_dedicated() || serving.is_only_sender(index)) {
            self.stop(Stop::Capped(cap));
        }
    }

    /// Returns the next peer whose held records are served. Each peer is served up to its share, until all
    /// were served or the time for holds is over. The next rotation starts this socket's holds with the peer
    /// after the one that was served last. But if all held peers were served and reading then fills a hold, [`holding`]
    /// puts that flooder last.
    fn next_held_peer(&mut self) -> Option<u32> {
        let serving = self.serving.as_mut()?;
        let socket = &mut self.sockets[serving.socket];
        let is_over = socket.is_paused() || self.meter.now() >= serving.holds_end;
        let is_spent =
            |peers: &Slots<PeerAccount<R>>, index: u32| peers[index].share.spent(self.number).is_some();
        let head = socket.holders.head()?;
        // The head moves to the tail only if it was served. A peer that got nothing stays first.
        if serving.held_peer == Some(head) && (is_over || is_spent(&self.peers, head)) {
            socket.holders.start_after(&mut self.peers, head);
            serving.held_peer = None;
        }
        let head = socket.holders.head()?;
        // Peers that have had their share go to the tail. So if one is at the head, all have.
        if is_spent(&self.peers, head) {
            return None;
        }
        if is_over {
            serving.holds_cut_short = true;
            return None;
        }
        serving.held_peer = Some(head);
        Some(head)
    }

    /// Removes a lent entry whose records were all handled.
    #[inline(never)]
    pub(crate) fn finish(&mut self, Loan(key): Loan) {
        let index = key.index();
        let Some(peer) = peer_mut(&mut self.peers, key) else { return };
        let socket_index = peer.socket;
        let socket = &mut self.sockets[socket_index];
        let before = peer.limited_load();
        let Some(hold) = &mut peer.hold else { return };
        hold.pop();
        let is_empty = hold.load().records == 0;
        socket.update_load(before, peer.limited_load());
        if is_empty {
            let emptied = peer.hold.take();
            socket.holders.remove(&mut self.peers, index);
            if let Some(storage) = emptied {
                self.recycle(storage);
            }
        }
        // A paused socket is read only until its holds reach a limit. The host may have paused this socket while
        // it handled this entry, and the entry still counted as held. Now the holds may be below the limit
        // again.
        self.relink(socket_index);
    }
}

/// Looks up a peer, and borrows only `peers`, so that the other fields of the rotation stay usable.
pub(super) fn peer_mut<R>(peers: &mut Slots<PeerAccount<R>>, key: AccountKey) -> Option<&mut PeerAccount<R>> {
    peers.get_mut(key.0)
}
