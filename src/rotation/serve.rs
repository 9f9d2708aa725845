//! Runs a rotation: one pass over the sockets that have input or held records. Decides which socket is next,
//! which record is next, and when to stop.
//!
//! A hold is the queue of a peer's records that were read but must wait. Each entry is a entry: one record,
//! or the rest of a batch.

use super::peer::{Cap, Cost, PeerAccount};
use super::socket::{Holding, SocketAccount, Stop};

use super::ring::NONE;
use super::{AccountKey, Load, Rotation, SocketKey};
use crate::clock::RealTime;
use crate::collections::slots::Slots;

/// The service of a socket ends after so many steps without a whole record.
const PARTIAL_READS_MAX: u8 = 16;

/// A rotation that has begun.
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

/// A held entry that the caller has taken out. It still counts as held, so that a pause or a watermark in its handler finds the
/// peer's records in their order.
#[derive(Debug)]
#[must_use = "the piece blocks its hold until it is finished or given back"]
pub(crate) struct Loan(pub(super) AccountKey);

/// A held record that is served now.
#[derive(Debug)]
pub(crate) struct Held<R> {
    pub(crate) loan: Loan,
    /// The number that the caller gave the peer.
    pub(crate) owner: u32,
    /// The record.
    pub(crate) record: R,
}

/// The caller's next step with a record just read.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Offer {
    /// Handle it now. It is already charged to its peer.
    Deliver,
    /// It must wait. Its peer has had its share or has earlier records held, or the host is paused.
    Hold(Offered),
    /// Drop it: its peer was removed.
    Gone,
}

/// The socket being served. Peers are plain indexes here. If a peer is removed during the service and another
/// reuses its index, the new peer is mistaken for the old one. That costs the new peer at most its place in
/// one round.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(super) struct Serving {
    pub(super) socket: u32,
    is_shared: bool,
    /// Why the service ends.
    stop: Option<Stop>,
    /// The holds were served. Now the socket itself is read.
    is_reading: bool,
    /// Held records are served until this time. The rest of the socket's time is for reading.
    holds_end: RealTime,
    /// The peer whose held records are being served.
    held_peer: Option<u32>,
    /// Not every held peer has had its share, because the time for holds ended or the holds were left out.
    holds_cut_short: bool,
    /// The peer whose record was read just before the record that made a hold full. `None` until a hold
    /// becomes full. The socket's service ends when the engine reads the next record of this peer.
    round_ends_with: Option<u32>,
    /// The peer of the first record that was read.
    first_sender: u32,
    /// The peer whose record was read just before the newest one.
    previous_sender: u32,
    /// How many records were read.
    reads: u32,
    /// Whether records of more than one peer were read.
    has_several_senders: bool,
    /// Whether the socket is read ahead: records for the host are only held.
    pub(super) is_ahead: bool,
    /// How many steps in a row have brought only a part of a record.
    partial_reads: u8,
}

impl Serving {
    #[inline]
    fn new(socket: u32, is_shared: bool, holds_end: RealTime, holds_cut_short: bool) -> Self {
        Self {
            socket,
            is_shared,
            stop: None,
            is_reading: false,
            holds_end,
            held_peer: None,
            holds_cut_short,
            round_ends_with: None,
            first_sender: NONE,
            previous_sender: NONE,
            reads: 0,
            has_several_senders: false,
            is_ahead: false,
            partial_reads: 0,
        }
    }

    pub(super) fn ahead(index: u32, socket: &SocketAccount) -> Self {
        let new = Self::new(index, !socket.is_dedicated(), RealTime::START, true);
        Self { is_reading: true, is_ahead: true, stop: socket.reason_not_to_read(), ..new }
    }

    /// Begins to read the socket after its holds were served, unless there is a reason to stop.
    #[inline]
    fn begin_reading(&mut self, socket: &mut SocketAccount) {
        self.is_reading = true;
        // The backlog of a pause is over once no hold is full.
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

    /// Returns whether this peer alone has input behind the socket. libzmq's fair queue alternates between
    /// connections with input, so two records in a row show this. There is one exception: libzmq has just
    /// found a connection empty (see `Watermarks::note_read`). The other peers may then wait for the next
    /// rotation.
    fn is_only_sender(&self, index: u32) -> bool {
        self.first_sender == index && self.reads >= 2 && !self.has_several_senders
    }
}

/// A record that was read and must wait.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "the record is lost without a count unless it is held or dropped"]
pub(crate) struct Offered {
    peer: AccountKey,
    bytes: u64,
    /// The peer of the record read before this one.
    previous_sender: u32,
}

impl<R> Rotation<R> {
    /// Begins a rotation; a turn has one. Its time starts `now`, and ends at `end` at the latest. It serves at least one socket.
    #[inline]
    pub(crate) fn begin_until(&mut self, now: RealTime, end: RealTime) -> Running {
        self.number += 1;
        self.meter.begin(now);
        self.end_at(end);
        (self.serving, self.needs_clock) = (None, None);
        Running(())
    }

    /// Sets that end anew, after a pass has read ahead.
    #[inline]
    pub(crate) fn end_at(&mut self, end: RealTime) {
        let now = self.meter.now();
        self.turn_end = now.plus_nanos(end.nanos_since(now).min(self.nanos.1).max(1));
    }

    /// Ends the time of the running rotation now. Records that were read go into their holds, as at any end of that time.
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
        let (index, now) = (self.next_ready()?, self.meter.now());
        let (key, socket) = self.sockets.entry_at(index)?;
        if socket.last_rotation == self.number || now >= self.turn_end {
            return None;
        }
        self.ready.begin(socket);
        let skips_holds = socket.holds_used_up_turn && socket.reason_not_to_read().is_none();
        socket.last_rotation = self.number;
        if !socket.is_paused() {
            socket.last_unpaused_rotation = self.number;
        }
        // On a shared socket, held records get half of the remaining time. It is rounded up, so at least one
        // held record is served. They get all of it if the socket was read ahead to its end, which
        // takes a peer with credit.
        let is_shared = !socket.is_dedicated();
        let holds_end = if is_shared && (socket.credited == 0 || socket.readable) {
            now.plus_nanos(self.turn_end.nanos_since(now).div_ceil(2))
        } else {
            self.turn_end
        };
        let mut serving = Serving::new(index, is_shared, holds_end, skips_holds);
        #[cfg(test)]
        (self.report.sockets += 1);
        if skips_holds || socket.holders.head().is_none() {
            serving.begin_reading(socket);
        }
        self.serving = Some(serving);
        Some(ServedSocket { socket: SocketKey(key), owner: socket.owner })
    }

    /// Returns the peer whose held records are next on the socket being served, with its number, or `None` when reading may
    /// begin. Held records come first, because they are older than all that the socket has.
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

    /// Lends the first held entry of that peer, and charges its first record.
    pub(crate) fn next_held(&mut self, socket: &ServedSocket) -> Option<Held<R>> {
        let (key, owner) = self.next_holder(socket)?;
        let (record, bytes) = self.peers[key.index()].hold.as_mut()?.lend()?;
        self.charge_record(key, bytes);
        Some(Held { loan: Loan(key), owner, record })
    }

    /// Passes over the hold of that peer until [`note_room`](Self::note_room). Only a peer with credit may wait, because any other
    /// hold could stop the reading of its socket.
    pub(crate) fn await_room(&mut self, key: AccountKey) {
        let peer = &mut self.peers[key.index()];
        peer.waits_for_room = true;
        let socket = peer.socket;
        self.sockets[socket].holders.remove(&mut self.peers, key.index());
        self.relink(socket);
    }

    /// Returns whether the next record of the held entry may be handled now. If it may, charges the record.
    /// `bytes` is the record's size.
    pub(crate) fn may_go_on(&mut self, loan: &Loan, bytes: u64) -> bool {
        let may = self.peer_if_may_go_on(loan.0).is_some();
        if may {
            self.charge_record(loan.0, bytes);
        }
        may
    }

    /// Returns how much more of the held entry or the offered batch of this peer may be handled in one run, before the caps
    /// must be checked again. The caller then [charges](Self::charge_run) what it has handled.
    #[inline]
    pub(crate) fn run_max(&self, key: AccountKey) -> Load {
        let Some(peer) = self.peer_if_may_go_on(key) else { return Load::default() };
        let ((records, bytes), left) = (self.meter.room(peer.stride), peer.share.left(&self.caps));
        Load { records: left.records.min(records.into()), bytes: left.bytes.min(bytes) }
    }

    /// Returns the peer of the record that was just handled, if more of its entry or batch may be handled now.
    #[inline]
    fn peer_if_may_go_on(&self, key: AccountKey) -> Option<&PeerAccount<R>> {
        let serving = self.serving.as_ref()?;
        let is_over =
            if serving.is_reading { serving.stop.is_some() } else { self.meter.now() >= serving.holds_end };
        let is_over = is_over || self.sockets[serving.socket].is_paused();
        self.peer(key).filter(|peer| !is_over && peer.share.spent(self.number).is_none())
    }

    /// Puts the rest of a held entry back into its hold. `left` is the size of the rest, and `bytes` the size
    /// of its next record. If the peer is gone, returns the entry as an error.
    pub(crate) fn give_back(&mut self, Loan(key): Loan, record: R, bytes: u64, left: Load) -> Result<(), R> {
        let Some(peer) = peer_mut(&mut self.peers, key) else { return Err(record) };
        let (index, before) = (peer.socket, peer.limited_load());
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

    /// Notes that the socket being served has nothing more to read. Returns whether the caller must clear its watermark.
    #[inline(always)]
    pub(crate) fn emptied(&mut self) -> bool {
        let mut has_watermarks = false;
        if let Some(Serving { socket: index, .. }) = self.serving {
            self.stop(Stop::Empty);
            self.update_socket(index, |socket| {
                has_watermarks = socket.watermarks.reach();
                socket.readable = has_watermarks;
            });
        }
        has_watermarks
    }

    /// Decides what to do with a record of `bytes`, just read for this peer from the socket being served.
    ///
    /// Set `can_take` to false if the record must wait because the host is paused. The caller must know this
    /// before the call, because [`Offer::Deliver`] charges the record at once.
    #[inline(always)]
    pub(crate) fn offer(&mut self, key: AccountKey, bytes: u64, can_take: bool) -> Offer {
        if self.serving.as_ref().is_none_or(|serving| serving.is_shared) && !self.note_read(key) {
            return Offer::Gone;
        }
        self.offer_read(key, bytes, can_take)
    }

    /// Charges a record that the caller handles in any case. That suits a socket with one peer which no pause applies to: it is
    /// read only while its share lasts.
    #[inline(always)]
    pub(crate) fn charge_read(&mut self, key: AccountKey, bytes: u64) {
        if let Some(serving) = &mut self.serving {
            serving.partial_reads = 0;
            self.charge_record(key, bytes);
        }
    }

    /// Charges an ACK, or any control record of a peer with credit. The caller handles it at once, even behind held records.
    /// If it is beyond the peer's share and no other peer has input, the socket's service ends.
    pub(crate) fn offer_control(&mut self, key: AccountKey, bytes: u64) {
        if self.note_read(key) {
            // Its time says nothing of the handler's, so it must not lengthen the peer's stride.
            self.charge(key, Load::of_one(bytes), |meter, _| meter.step());
            if let Some(cap) = self.peers[key.index()].share.spent(self.number) {
                self.stop_if_only_sender(key.index(), cap);
            }
        }
    }

    /// Notes that a frame of this peer was read. Returns false if the peer is gone.
    #[inline(never)]
    fn note_read(&mut self, key: AccountKey) -> bool {
        let (Some(serving), Some(peer)) = (&mut self.serving, peer_mut(&mut self.peers, key)) else {
            self.note_unknown_sender();
            return false;
        };
        serving.partial_reads = 0;
        if serving.is_shared {
            serving.note_sender(key.index());
            let socket = &mut self.sockets[serving.socket];
            socket.watermarks.note_read(Some(&mut peer.reads));
            serving.previous_sender = std::mem::replace(&mut socket.last_sender, key.index());
            if serving.round_ends_with == Some(key.index()) {
                self.stop(Stop::HoldFull);
            }
        }
        true
    }

    /// Decides what to do with a further record of the batch that was read last. The whole batch counts as one
    /// read. So a further record does not advance a round of the socket.
    pub(crate) fn offer_more(&mut self, key: AccountKey, bytes: u64, can_take: bool) -> Offer {
        let can_take = can_take && self.is_serving();
        self.offer_read(key, bytes, can_take)
    }

    #[inline(always)]
    fn offer_read(&mut self, key: AccountKey, bytes: u64, can_take: bool) -> Offer {
        let (Some(serving), Some(peer)) = (&mut self.serving, self.peers.get(key.0)) else {
            return Offer::Gone;
        };
        serving.partial_reads = 0;
        if can_take && peer.hold.is_none() {
            match peer.share.spent(self.number) {
                None => {
                    self.charge_record(key, bytes);
                    return Offer::Deliver;
                }
                // The socket is paused, but this record need not wait for the host. A hold would delay it until
                // the pause ends. So it is handled beyond the peer's share, and then the socket's service ends.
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

    /// Notes a record that belongs to no known peer. The clock is read after it, because nobody pays for it,
    /// and it may be slow.
    #[inline(never)]
    pub(crate) fn note_unknown_sender(&mut self) {
        if let Some(serving) = &self.serving {
            self.sockets[serving.socket].watermarks.note_read(None);
            self.needs_clock = Some(self.meter.step_handled(AccountKey::NONE, 0, 1));
        }
    }

    /// Puts the record that was just offered into its peer's hold, until the peer's next share. Gives the
    /// record back if its peer is gone.
    pub(crate) fn hold(&mut self, offered: Offered, record: R) -> Result<(), R> {
        let load = Load::of_one(offered.bytes);
        self.hold_entry(offered, record, load)
    }

    /// Holds a entry that begins with the record just offered. Otherwise like [`hold`](Self::hold).
    pub(crate) fn hold_entry(
        &mut self,
        Offered { peer: key, bytes, previous_sender }: Offered,
        record: R,
        load: Load,
    ) -> Result<(), R> {
        self.meter_held(load);
        let Some(peer) = peer_mut(&mut self.peers, key) else { return Err(record) };
        let earlier = peer.limited_load();
        peer.hold.get_or_insert_with(|| self.spares.pop().unwrap_or_default()).push(record, bytes, load);
        peer.counters.held += u64::from(load.records);
        self.report.held += load.records;

        let socket = &mut self.sockets[peer.socket];
        let [was_full, is_full] = [earlier, peer.limited_load()].map(|load| socket.limits.reached(load));
        socket.update_load(earlier, peer.limited_load());
        let index = peer.socket;
        // Reading goes on if a window or the time of a pass bounds it.
        let spent = if peer.has_credit || self.serving.as_ref().is_some_and(|serving| serving.is_ahead) {
            None
        } else if socket.is_dedicated() {
            // Charge the held record, too. On a paused socket, this charge limits how much one rotation reads
            // into the hold. Without it, the rotation could fill the hold up to the pause's limits.
            peer.charge(self.number, &self.caps, Cost::Records(Load::of_one(bytes)))
        } else {
            // If the peer has had its share and no other peer has input, the socket's service ends below. More
            // reading would only fill this peer's hold.
            peer.share.spent(self.number).filter(|_| !socket.is_paused())
        };
        if !peer.neighbours.is_in() && !peer.waits_for_room {
            socket.holders.push(&mut self.peers, key.index());
        }
        if let Some(cap) = spent {
            self.stop_if_only_sender(key.index(), cap);
        }
        let socket = &self.sockets[index];
        if socket.is_paused() {
            self.relink(index);
            if self.sockets[index].is_pause_full() {
                self.stop(Stop::PauseFull);
            }
        } else if is_full {
            self.stop_after_round(key.index(), was_full, previous_sender);
        }
        Ok(())
    }

    /// Lets `append` add offered records to the last entry in the hold of a peer with credit, and returns how many. A entry costs the
    /// same memory however small it is, so many small frames would take far more than the window says.
    pub(crate) fn extend_hold(&mut self, offered: &Offered, append: impl FnOnce(&mut R) -> Load) -> u32 {
        let Some(peer) = peer_mut(&mut self.peers, offered.peer) else { return 0 };
        let load = peer.hold.as_mut().and_then(|hold| hold.extend(append)).unwrap_or_default();
        peer.counters.held += u64::from(load.records);
        self.report.held += load.records;
        self.meter_held(load);
        load.records
    }

    fn meter_held(&mut self, load: Load) {
        if self.meter.hold(load.bytes) {
            self.needs_clock = Some(true);
        }
    }

    /// Drops the record just offered instead of holding it. The socket's service ends, as with a full hold.
    pub(crate) fn drop_offered(&mut self, _: Offered) {
        self.stop(Stop::HoldFull);
    }

    /// Ends the socket's service, because the engine is discarding a record with too many frames, or has read only
    /// ZMTP commands. Reading ahead goes on if a watermark bounds it.
    pub(crate) fn passed_over(&mut self) {
        let ends_at_watermark =
            |it: &Serving| it.is_ahead && self.sockets[it.socket].watermarks.bounds_reading();
        if self.serving.as_ref().is_some_and(ends_at_watermark) {
            self.needs_clock = Some(self.meter.step_handled(AccountKey::NONE, 0, 1));
        } else {
            self.stop(Stop::PassedOver);
        }
    }

    /// Notes a step that has read only a part of a large record. The clock is read after it.
    pub(crate) fn note_part(&mut self) {
        let Some(serving) = &mut self.serving else { return };
        serving.partial_reads = serving.partial_reads.saturating_add(1);
        self.needs_clock = Some(self.meter.step_handled(AccountKey::NONE, 0, 1));
        if serving.partial_reads >= PARTIAL_READS_MAX {
            self.passed_over();
        }
    }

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

    /// Ends the socket's service if a peer that has had its share is the only one with input there. With others behind the
    /// socket, reading must go on, because libzmq offers no way to skip one peer.
    #[cold]
    pub(super) fn stop_if_only_sender(&mut self, index: u32, cap: Cap) {
        let socket = self.peers[index].socket;
        let Some(serving) = self.serving.as_ref().filter(|serving| serving.socket == socket) else { return };
        if !serving.is_ahead && (self.sockets[socket].is_dedicated() || serving.is_only_sender(index)) {
            self.stop(Stop::Capped(cap));
        }
    }

    /// Stops reading the socket because the hold of a flooder is full. Before that, reads one more record from
    /// every other peer with input.
    ///
    /// Without this extra round, a peer that comes after the flooder in libzmq's order would always get one
    /// record less than the flooder. libzmq serves the peers in turn. So the round ends with the peer that
    /// was read just before the flooder. If that peer has no more input, the round ends at the flooder's next
    /// record. The hold then exceeds its limit by that record.
    ///
    /// In two cases, a peer that comes after the flooder still gets one record less. That record is not lost.
    /// It is the first record that the next rotation reads from that peer.
    ///
    /// * The hold was already one record over its limit when the rotation began.
    /// * libzmq left its order, because it found a connection empty.
    ///
    /// The first case is unavoidable. libzmq may deliver one more record of the flooder before the next
    /// record of the other peer. To reach the other peer's record in the same rotation, the engine would
    /// first have to read that record of the flooder. The engine cannot read such an extra record in every
    /// rotation. If each rotation read 65 records of the flooder and handled 64, the hold would grow by one
    /// record each time.
    fn stop_after_round(&mut self, index: u32, was_full: bool, previous_sender: u32) {
        let Some(serving) = &mut self.serving else { return };
        if !serving.holds_cut_short {
            self.sockets[serving.socket].holders.start_after(&mut self.peers, index);
        }
        let is_only_sender = previous_sender == index;
        if was_full || is_only_sender {
            self.stop(Stop::HoldFull);
        } else {
            serving.round_ends_with.get_or_insert(previous_sender);
        }
    }

    /// Returns the next peer whose held records are served. Each peer is served up to its share, until all
    /// were served or the time for holds is over. The next rotation starts this socket's holds with the peer
    /// after the one that was served last. There is one exception. If all held peers were served and reading
    /// then fills a hold, the next rotation begins after the peer with the full hold.
    fn next_held_peer(&mut self) -> Option<u32> {
        let serving = self.serving.as_mut()?;
        let socket = &mut self.sockets[serving.socket];
        let is_over = socket.is_paused() || self.meter.now() >= serving.holds_end;
        let is_spent =
            |peers: &Slots<PeerAccount<R>>, index: u32| peers[index].share.spent(self.number).is_some();
        let head = socket.holders.head()?;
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

    /// Removes a held entry that is handled to its end.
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

pub(super) fn peer_mut<R>(peers: &mut Slots<PeerAccount<R>>, key: AccountKey) -> Option<&mut PeerAccount<R>> {
    peers.get_mut(key.0)
}
