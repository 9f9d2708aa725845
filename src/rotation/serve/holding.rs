//! Queues a record that was read but must wait in its peer's *hold*, and decides whether the socket may be read
//! further.
//!
//! Credit (flow control) bounds the hold of a peer that has it. For any other peer, the only backpressure is to end the
//! socket's service, which is its visit in this rotation. That happens in three cases:
//!
//! * The peer has used its share of the rotation, and no other peer on the socket has input.
//! * The host is paused, and all holds of the socket together have reached the pause's limits.
//! * The host is not paused, and the peer's hold is full. The other peers first get one more read each. If libzmq
//!   yields A, B, C in turn and B's record fills its hold, C and A are still read.

use super::{Offered, peer_mut};
use crate::rotation::peer::Cost;
use crate::rotation::socket::Stop;
use crate::rotation::{HoldLimits, Load, Rotation};

/// The state of a hold that has just got another entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fullness {
    HasRoom,
    JustFilled,
    AlreadyFull,
}

impl Fullness {
    #[inline]
    fn of(limits: HoldLimits, before: Load, after: Load) -> Self {
        if !limits.reached(after) {
            Self::HasRoom
        } else if limits.reached(before) {
            Self::AlreadyFull
        } else {
            Self::JustFilled
        }
    }
}

impl<R> Rotation<R> {
    /// Puts the record that was just offered into its peer's hold, until the peer's next share. Gives the
    /// record back if its peer is gone.
    pub(crate) fn hold(&mut self, offered: Offered, record: R) -> Result<(), R> {
        let load = Load::of_one(offered.bytes);
        self.hold_entry(offered, record, load)
    }

    /// Holds an entry of size `load` that begins with the record just offered, and ends the service if no more should
    /// be read. Gives the entry back if its peer is gone.
    pub(crate) fn hold_entry(
        &mut self,
        Offered { peer: key, bytes, previous_sender }: Offered,
        record: R,
        load: Load,
    ) -> Result<(), R> {
        self.meter_held(load);
        let Some(peer) = peer_mut(&mut self.peers, key) else { return Err(record) };
        let before = peer.limited_load();
        peer.hold.get_or_insert_with(|| self.spares.pop().unwrap_or_default()).push(record, bytes, load);
        peer.counters.held += u64::from(load.records);
        self.report.held += load.records;

        let index = peer.socket;
        let has_credit = peer.has_credit;
        let socket = &mut self.sockets[index];
        let fullness = Fullness::of(socket.limits, before, peer.limited_load());
        socket.update_load(before, peer.limited_load());
        if !peer.neighbours.is_in() && !peer.waits_for_room {
            socket.holders.push(&mut self.peers, key.index());
        }

        // The share need not limit holding if the peer's window or the time of a read-ahead pass does.
        if !has_credit && !self.is_reading_ahead() {
            self.limit_holding_by_share(key.index(), bytes);
        }
        if self.sockets[index].is_paused() {
            // In a pause, only the limit on all holds together applies. At that limit the socket leaves the ready set.
            self.relink(index);
            if self.sockets[index].is_pause_full() {
                self.stop(Stop::PauseFull);
            }
        } else if fullness != Fullness::HasRoom {
            self.stop_after_round(key.index(), fullness, previous_sender);
        }
        Ok(())
    }

    /// Ends the service if more reading would only fill the hold of a peer whose share is spent. The peer's record of
    /// `bytes` was just held.
    #[inline]
    fn limit_holding_by_share(&mut self, peer_index: u32, bytes: u64) {
        let peer = &mut self.peers[peer_index];
        let socket = &self.sockets[peer.socket];
        let spent = if socket.is_dedicated() {
            // Charge the held record, too. Otherwise one service of a paused socket could fill the hold up to the
            // pause's limits.
            peer.charge(self.number, &self.caps, Cost::Records(Load::of_one(bytes)))
        } else if socket.is_paused() {
            // A shared socket is read on up to the pause's limits, to reach the control records of all its peers.
            None
        } else {
            peer.share.spent(self.number)
        };
        if let Some(cap) = spent {
            self.stop_if_only_sender(peer_index, cap);
        }
    }

    /// Lets `append` move offered records into the last entry of the hold, and returns how many it moved. Each entry
    /// has a fixed cost in memory, so one entry for each small frame would take far more than the receive window.
    ///
    /// The peer must have credit, because the socket's load is not updated.
    pub(crate) fn extend_hold(&mut self, offered: &Offered, append: impl FnOnce(&mut R) -> Load) -> u32 {
        let Some(peer) = peer_mut(&mut self.peers, offered.peer) else { return 0 };
        let load = peer.hold.as_mut().and_then(|hold| hold.extend(append)).unwrap_or_default();
        peer.counters.held += u64::from(load.records);
        self.report.held += load.records;
        self.meter_held(load);
        load.records
    }

    /// Counts held bytes towards the next clock reading.
    fn meter_held(&mut self, load: Load) {
        if self.meter.hold(load.bytes) {
            self.needs_clock = Some(true);
        }
    }

    /// Drops the record just offered instead of holding it. The socket's service ends, as with a full hold.
    pub(crate) fn drop_offered(&mut self, _: Offered) {
        self.stop(Stop::HoldFull);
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
    fn stop_after_round(&mut self, index: u32, fullness: Fullness, previous_sender: u32) {
        let Some(serving) = &mut self.serving else { return };
        // The flooder's hold goes last next time, unless that would skip peers that are still owed their share.
        if !serving.holds_cut_short {
            self.sockets[serving.socket].holders.start_after(&mut self.peers, index);
        }
        let is_only_sender = previous_sender == index;
        if fullness == Fullness::AlreadyFull || is_only_sender {
            self.stop(Stop::HoldFull);
        } else {
            serving.round_ends_with.get_or_insert(previous_sender);
        }
    }
}
