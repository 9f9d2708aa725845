//! The record being read, and spare buffers for the records that are held.

use super::inbound::Inbound;
use crate::collections::pool::Pool;
use crate::wire::pack;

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

    /// Moves the first records that are left of the frame just read to a buffer for copies. That may have room for further ones.
    pub(crate) fn copy(&mut self, pool: &mut Pool) -> Inbound {
        let (mut copy, first) = (self.spares.pop().unwrap_or_default(), *self.inbound.walk().record());
        copy.begin_copies(pack::packed_bytes(first.bytes, first.parts.len()), pool);
        copy.append(&mut self.inbound, pool);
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
