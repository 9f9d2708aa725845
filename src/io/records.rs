//! The record being read, and spare buffers for the records that are held.

use super::inbound::Inbound;
use crate::collections::pool::Pool;

/// The most records that are kept for reuse, each with the messages of libzmq that it had. Their bytes are the pool's.
const SPARES_MAX: usize = 256;
/// A spare buffer larger than this drops its data. A smaller one keeps it, because receiving into used
/// messages costs less.
const SPARE_BYTES_MAX: usize = 1024;

/// Each held record needs its own buffer. Without spares, a peer that is capped in every turn would cause
/// allocations in every turn.
#[derive(Debug, Default)]
pub(crate) struct Records {
    pub(crate) inbound: Inbound,
    spares: Vec<Inbound>,
}

impl Records {
    /// Takes the record that was just read, so that it can be held.
    pub(crate) fn take(&mut self, pool: &mut Pool) -> Inbound {
        self.inbound.set_aside(SPARE_BYTES_MAX, pool);
        let spare = self.spares.pop().unwrap_or_default();
        std::mem::replace(&mut self.inbound, spare)
    }

    /// Puts the record that was just read in the place of another, whose buffer takes the next one.
    pub(crate) fn exchange(&mut self, place: &mut Inbound, pool: &mut Pool) {
        self.inbound.set_aside(SPARE_BYTES_MAX, pool);
        place.recycle(SPARE_BYTES_MAX, pool);
        std::mem::swap(&mut self.inbound, place);
    }

    /// Takes a record out of its place, and leaves an empty buffer there.
    pub(crate) fn take_from(&mut self, place: &mut Inbound) -> Inbound {
        std::mem::replace(place, self.spares.pop().unwrap_or_default())
    }

    /// Returns a copy of the record that was just read, with room for further small records.
    pub(crate) fn copy(&mut self, pool: &mut Pool) -> Inbound {
        let mut copy = self.spares.pop().unwrap_or_default();
        copy.copy_from(&self.inbound, pool);
        copy
    }

    /// Takes back the buffer of a handled record.
    pub(crate) fn give_back(&mut self, mut record: Inbound, pool: &mut Pool) {
        record.recycle(SPARE_BYTES_MAX, pool);
        if self.spares.len() < SPARES_MAX {
            self.spares.push(record);
        }
    }
}
