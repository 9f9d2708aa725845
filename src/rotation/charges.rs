//! Charges the records and the time of a rotation to their peers, and reads the clock when the meter asks for that.

use super::meter::{Measured, Meter, STRIDE_MAX};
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
        let wants_reading = self.metered.take().unwrap_or_else(|| self.meter.step());
        // A socket's service ends with a clock reading, so that no peer is charged for another socket.
        if wants_reading || !self.is_serving() && self.has_unmeasured() {
            self.note_time(now());
        }
    }

    /// Notes that the record being handled has needed no work, so that it shares a reading of the clock with the next.
    pub(crate) fn note_trivial(&mut self) {
        self.metered = None;
    }

    /// Ends the service of a socket. If steps are left without a clock reading, reads the clock now, so that no
    /// peer of the next socket is charged for them.
    #[inline]
    pub(crate) fn leave(&mut self, _: ServedSocket, now: impl FnOnce() -> RealTime) {
        if self.meter.has_steps() && self.has_unmeasured() {
            self.note_time(now());
        }
    }

    /// Returns the last reading of the clock.
    pub(crate) fn now(&self) -> RealTime {
        self.meter.now()
    }

    /// Returns whether the rotation had time left at that reading.
    pub(crate) fn has_time(&self) -> bool {
        self.meter.now() < self.turn_end
    }

    /// Ends a peer's share of this rotation, so that its further records wait.
    pub(crate) fn end_share(&mut self, key: AccountKey) {
        if let Some(peer) = peer_mut(&mut self.peers, key) {
            peer.share.end(self.number);
            self.stop_spent(key.index(), Cap::Time);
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

    /// Charges records. `step` gets their peer's stride, and tells the meter.
    #[inline(always)]
    pub(super) fn charge(&mut self, key: AccountKey, load: Load, step: impl FnOnce(&mut Meter, u8) -> bool) {
        let Some(peer) = peer_mut(&mut self.peers, key) else { return };
        self.metered = Some(step(&mut self.meter, peer.stride));
        self.report.records += load.records;
        self.report.bytes += load.bytes;
        peer.counters.served += u64::from(load.records);
        peer.counters.bytes += load.bytes;
        if let Some(cap) = peer.charge(self.number, &self.caps, Cost::Records(load)) {
            self.stop_spent(key.index(), cap);
        }
    }

    /// Takes a reading of the clock: after some steps, or because the caller has done other work.
    pub(crate) fn note_time(&mut self, now: RealTime) {
        if self.meter.has_earlier_payers() {
            self.charge_earlier_payers(now);
        }
        let (payer, reading) = (self.meter.payer(), self.meter.measure(now));
        // Only a record for the host shows how fast the handler is.
        if payer.1 > 0 {
            self.meter.limit = if reading.stride == 1 { 1 } else { (self.meter.limit * 2).min(STRIDE_MAX) };
        }
        self.meter.begin(now);
        self.pay(payer, reading);
        if self.meter.now() >= self.turn_end {
            self.stop(Stop::TurnTime);
        }
        if let Some(serving) = self.serving.as_ref().filter(|serving| serving.is_ahead) {
            self.note_reading_ahead(serving.socket);
        }
    }

    #[inline(never)]
    fn charge_earlier_payers(&mut self, now: RealTime) {
        let reading = self.meter.measure(now);
        // If only the last step was measured, the others count as fast. The next record of each is measured to check that.
        let reading = if reading.is_of_last { Measured { each: 0, stride: 1, ..reading } } else { reading };
        while let Some(payer) = self.meter.take_earlier_payer() {
            self.pay(payer, reading);
        }
    }

    #[inline]
    fn pay(&mut self, (key, steps): (AccountKey, u8), reading: Measured) {
        let Some(peer) = peer_mut(&mut self.peers, key) else { return };
        peer.stride = reading.stride;
        let time = Cost::Time { nanos: reading.each * u64::from(steps), most: self.nanos.0 };
        if let Some(cap) = peer.charge(self.number, &self.caps, time) {
            self.stop_spent(key.index(), cap);
        }
    }

    /// Returns whether a record has not been measured, or another socket waits to be served or read.
    #[inline]
    fn has_unmeasured(&self) -> bool {
        self.meter.payer().1 > 0 || !self.ready.is_empty()
    }

    /// Counts records that came through no socket, and charges the time until `now` to no peer.
    pub(crate) fn charge_nobody(&mut self, load: Load, now: RealTime) {
        (self.report.records, self.report.bytes) =
            (self.report.records + load.records, self.report.bytes + load.bytes);
        self.meter.begin(now);
    }

    #[inline]
    pub(crate) fn charge_run(&mut self, key: AccountKey, run: Load) {
        self.charge(key, run, |meter, stride| meter.step_run(key, run.records as u8, stride));
    }

    /// Charges a record that was put together from entries, so that the byte cap bounds what the host gets.
    pub(crate) fn charge_assembled(&mut self, key: AccountKey, bytes: u64) {
        let spent = peer_mut(&mut self.peers, key)
            .and_then(|peer| peer.charge(self.number, &self.caps, Cost::Records(Load::of_one(bytes))));
        if let Some(cap) = spent {
            self.stop_spent(key.index(), cap);
        }
    }
}
