//! The record being read, and spare buffers for the records that are held.

use super::inbound::Inbound;
use crate::collections::pool::Pool;

/// This many spares stay while they are unused, each with the messages of libzmq that it had. Further ones are empty.
const IDLE_SPARES: usize = 256;
/// One step frees this many spares.
const FREED_MAX: usize = 64;
/// A spare buffer larger than this drops its data. A smaller one keeps it, because receiving into used
/// messages costs less.
const SPARE_BYTES_MAX: usize = 1024;

/// Each held record needs its own buffer. Without spares, a peer that is capped in every turn would cause
/// allocations in every turn.
#[derive(Debug, Default)]
pub(crate) struct Records {
    pub(crate) inbound: Inbound,
    spares: Vec<Inbound>,
    /// The least number of spares since the last trim, and how many that trim has left to free.
    unused: usize,
    surplus: usize,
}

impl Records {
    /// Takes the record that was just read, so that it can be held.
    pub(crate) fn take(&mut self, pool: &mut Pool) -> Inbound {
        self.inbound.set_aside(SPARE_BYTES_MAX, pool);
        let spare = self.take_spare();
        std::mem::replace(&mut self.inbound, spare)
    }

    /// Puts the record that was just read in the place of another, whose buffer takes the next one.
    pub(crate) fn exchange(&mut self, place: &mut Inbound, pool: &mut Pool) {
        self.inbound.set_aside(SPARE_BYTES_MAX, pool);
        place.recycle(SPARE_BYTES_MAX, pool);
        std::mem::swap(&mut self.inbound, place);
    }

    /// Moves the first records that are left of the frame just read to a buffer for copies. That may have room for further ones.
    pub(crate) fn copy(&mut self, pool: &mut Pool) -> Inbound {
        let (mut copy, first) = (self.take_spare(), *self.inbound.walk().record());
        copy.begin_copies(first.batched_bytes(), pool);
        copy.append(&mut self.inbound, pool);
        copy
    }

    /// Takes back the buffer of a handled record.
    pub(crate) fn give_back(&mut self, mut record: Inbound, pool: &mut Pool) {
        record.recycle(SPARE_BYTES_MAX, pool);
        if self.spares.len() >= IDLE_SPARES {
            // A small message of libzmq keeps its whole read buffer alive.
            record.clear();
        }
        self.spares.push(record);
    }

    /// Returns an empty buffer for a record.
    pub(crate) fn take_spare(&mut self) -> Inbound {
        let spare = self.spares.pop().unwrap_or_default();
        self.unused = self.unused.min(self.spares.len());
        spare
    }

    /// Returns whether there are more spares than an idle engine needs.
    pub(crate) fn has_excess(&self) -> bool {
        self.spares.len() > IDLE_SPARES
    }

    /// Marks the spares that were not needed since the last call as surplus.
    pub(crate) fn trim(&mut self) {
        self.surplus = self.unused.saturating_sub(IDLE_SPARES);
        self.unused = self.spares.len() - self.surplus;
    }

    pub(crate) fn has_surplus(&self) -> bool {
        self.surplus > 0
    }

    /// Frees a part of the surplus.
    pub(crate) fn free_some(&mut self) {
        let count = self.surplus.min(FREED_MAX);
        (0..count).for_each(|_| drop(self.take_spare()));
        self.surplus -= count;
        if count > 0 && self.surplus == 0 {
            self.spares.shrink_to_fit();
        }
    }
}
