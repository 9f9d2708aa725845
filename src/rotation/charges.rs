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
        let needs_clock = self.needs_clock.take().unwrap_or_else(|| self.meter.step());
        // A socket's service ends with a clock reading, so that no peer is charged for another socket.
        if needs_clock || !self.is_serving() && self.needs_final_clock_reading() {
            self.note_time(now());
        }
    }

    /// Notes that the record being handled has needed no work, so that it shares a reading of the clock with the next.
    pub(crate) fn note_trivial(&mut self) {
        self.needs_clock = None;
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

    /// Returns whether the rotation had time left at that reading.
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

    /// Charges records. `step` gets their peer's stride, and tells the meter.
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

    /// Takes a reading of the clock: after some steps, or because the caller has done other work.
    pub(crate) fn note_time(&mut self, now: RealTime) {
        if self.meter.has_earlier_payers() {
            self.charge_earlier_payers(now);
        }
        let (payer, measured) = (self.meter.payer(), self.meter.measure(now));
        // Only a record for the host shows how fast the handler is.
        if payer.1 > 0 {
            self.meter.stride_limit =
                if measured.stride == 1 { 1 } else { (self.meter.stride_limit * 2).min(STRIDE_MAX) };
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
        // If only the last step was measured, the others count as fast. The next record of each is measured to check that.
        let measured = if measured.last_pays_all {
            Measured { nanos_per_step: 0, stride: 1, ..measured }
        } else {
            measured
        };
        while let Some(payer) = self.meter.take_earlier_payer() {
            self.pay(payer, measured);
        }
    }

    #[inline]
    fn pay(&mut self, (key, steps): (AccountKey, u8), measured: Measured) {
        let Some(peer) = peer_mut(&mut self.peers, key) else { return };
        peer.stride = measured.stride;
        let time = Cost::Time { nanos: measured.nanos_per_step * u64::from(steps), cap_nanos: self.nanos.0 };
        if let Some(cap) = peer.charge(self.number, &self.caps, time) {
            self.stop_if_only_sender(key.index(), cap);
        }
    }

    /// Returns whether a record has not been measured, or another socket waits to be served or read.
    #[inline]
    fn needs_final_clock_reading(&self) -> bool {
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
            self.stop_if_only_sender(key.index(), cap);
        }
    }
}
