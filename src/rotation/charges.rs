//! Charges records, bytes and time to the peers' shares, and ends a socket's service when a cap is reached.
//!
//! A record and its bytes are charged at once. Its time is known only at the next clock reading, and the
//! [meter](super::meter) lets several fast records share one. Each reading divides the elapsed time among the *payers*:
//! the peers whose records were handled since the reading before. A socket's service ends with a reading, so no peer
//! pays for another socket's records.

use super::meter::{Measured, Meter, Payer};
use super::peer::{Cap, Cost};
use super::serve::{ServedSocket, peer_mut};
use super::socket::Stop;
use super::{AccountKey, Load, Rotation};
use crate::clock::RealTime;

impl<R> Rotation<R> {
    /// Ends one step: a record was handled or held, or the socket was empty. If the clock must be read, calls
    /// `now` and charges the time since the last clock reading to the peers served in that time. Otherwise
    /// charges no time yet.
    #[inline]
    pub(crate) fn done(&mut self, now: impl FnOnce() -> RealTime) {
        let needs_clock = self.needs_clock.take().unwrap_or_else(|| self.meter.step());
        // A socket's service ends with a clock reading, so that no peer is charged for another socket.
        if needs_clock || (!self.is_serving() && self.needs_final_clock_reading()) {
            self.note_time(now());
        }
    }

    /// Notes that the current record needed no work, so it does not force a clock reading. Otherwise each redundant ACK
    /// could use up a whole small budget, and delay the awaited ACK behind it.
    pub(crate) fn note_trivial(&mut self) {
        self.needs_clock = None;
    }

    /// Makes the current step end with a clock reading, whatever the stride.
    #[inline]
    pub(crate) fn read_clock_next(&mut self) {
        self.needs_clock = Some(true);
    }

    /// Notes that the current record was shed, and so says nothing about the speed of the handler. Otherwise a few shed
    /// requests would lengthen the stride, and an overloaded host would then handle 16 slow ones without a clock reading.
    pub(crate) fn note_shed(&mut self) {
        self.meter.retract_handled();
    }

    /// Ends the service of a socket. If steps are left without a clock reading, reads the clock now, so that no
    /// peer of the next socket is charged for them.
    #[inline]
    pub(crate) fn leave(&mut self, _: ServedSocket, now: impl FnOnce() -> RealTime) {
        if self.meter.has_steps() && self.needs_final_clock_reading() {
            self.note_time(now());
        }
    }

    /// Returns the last reading of the clock.
    pub(crate) fn now(&self) -> RealTime {
        self.meter.now()
    }

    /// Returns whether the rotation had time left at the last clock reading.
    pub(crate) fn has_time(&self) -> bool {
        self.meter.now() < self.turn_end
    }

    /// Ends a peer's share of this rotation, so that its further records wait.
    pub(crate) fn end_share(&mut self, key: AccountKey) {
        if let Some(peer) = peer_mut(&mut self.peers, key) {
            peer.share.end(self.number);
            self.stop_if_only_sender(key.index(), Cap::Time);
        }
    }

    /// Charges a record that is about to be handled.
    #[inline]
    pub(super) fn charge_record(&mut self, key: AccountKey, bytes: u64) {
        self.charge(
            key,
            Load::of_one(bytes),
            #[inline]
            |meter, stride| meter.step_handled(key, bytes, stride),
        );
    }

    /// Charges `load` to a peer's share and counters. `step` counts it in the meter, given the peer's stride, and
    /// returns whether the clock must be read afterwards.
    #[inline(always)]
    pub(super) fn charge(&mut self, key: AccountKey, load: Load, step: impl FnOnce(&mut Meter, u8) -> bool) {
        let Some(peer) = peer_mut(&mut self.peers, key) else { return };
        self.needs_clock = Some(step(&mut self.meter, peer.stride));
        self.report.records += load.records;
        self.report.bytes += load.bytes;
        peer.counters.served += u64::from(load.records);
        peer.counters.bytes += load.bytes;
        if let Some(cap) = peer.charge(self.number, &self.caps, Cost::Records(load)) {
            self.stop_if_only_sender(key.index(), cap);
        }
    }

    /// Takes a clock reading: charges the elapsed time to the payers, and ends the service if the time is over. The
    /// caller also uses this after work that the meter does not count, such as a flush.
    pub(crate) fn note_time(&mut self, now: RealTime) {
        if self.meter.has_earlier_payers() {
            self.charge_earlier_payers(now);
        }
        let payer = self.meter.payer();
        let measured = self.meter.measure(now);
        // An interval without a handled record says nothing about the handler's speed.
        if payer.records > 0 {
            self.meter.adapt_stride_limit(measured);
        }
        self.meter.begin(now);
        self.pay(payer, measured);
        if self.meter.now() >= self.turn_end {
            self.stop(Stop::TurnTime);
        }
        if let Some(serving) = self.serving.as_ref().filter(|serving| serving.is_ahead) {
            self.count_clock_reading_ahead(serving.socket);
        }
    }

    #[inline(never)]
    fn charge_earlier_payers(&mut self, now: RealTime) {
        let measured = self.meter.measure(now);
        // If the last peer pays for everything, the others are presumed fast. A stride of 1 checks that on their next
        // record, or a peer that has become slow could hide behind one that is known to be slow.
        let measured = if measured.last_pays_all {
            Measured { nanos_per_step: 0, stride: 1, ..measured }
        } else {
            measured
        };
        while let Some(payer) = self.meter.take_earlier_payer() {
            self.pay(payer, measured);
        }
    }

    /// Charges a payer for the time of its records, and sets its next stride.
    #[inline]
    fn pay(&mut self, Payer { key, records }: Payer, measured: Measured) {
        let Some(peer) = peer_mut(&mut self.peers, key) else { return };
        peer.stride = measured.stride;
        let time =
            Cost::Time { nanos: measured.nanos_per_step * u64::from(records), cap_nanos: self.share_nanos };
        if let Some(cap) = peer.charge(self.number, &self.caps, time) {
            self.stop_if_only_sender(key.index(), cap);
        }
    }

    /// Returns whether the end of a service needs a clock reading: a record's time is still uncharged, or a ready
    /// socket would pay for the last steps. Otherwise the reading is saved, as when the only socket is found empty.
    #[inline]
    fn needs_final_clock_reading(&self) -> bool {
        self.meter.payer().records > 0 || !self.ready.is_empty()
    }

    /// Counts records that came through no socket, and charges the time until `now` to no peer.
    pub(crate) fn charge_nobody(&mut self, load: Load, now: RealTime) {
        self.report.records += load.records;
        self.report.bytes += load.bytes;
        self.meter.begin(now);
    }

    /// Charges a run of records that the caller has handled within [`run_max`](Self::run_max).
    #[inline(always)]
    pub(crate) fn charge_run(&mut self, key: AccountKey, run: Load) {
        self.charge(key, run, |meter, stride| meter.step_run(key, run.records as u8, stride));
    }

    /// Charges a large record that was reassembled from fragments, so that the byte cap bounds what the host gets in
    /// one turn. The counters stay as they are, because they already include the fragments.
    pub(crate) fn charge_assembled(&mut self, key: AccountKey, bytes: u64) {
        let Some(peer) = peer_mut(&mut self.peers, key) else { return };
        if let Some(cap) = peer.charge(self.number, &self.caps, Cost::Records(Load::of_one(bytes))) {
            self.stop_if_only_sender(key.index(), cap);
        }
    }
}
