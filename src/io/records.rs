//! The record being read, and spare buffers for the records that are held.

use super::inbound::Inbound;

/// The most record buffers kept for reuse. With 256 frames and copies they take 6 MiB, plus the data that they
/// still hold.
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
    pub(crate) fn take(&mut self) -> Inbound {
        self.inbound.set_aside(SPARE_BYTES_MAX);
        std::mem::replace(&mut self.inbound, self.spares.pop().unwrap_or_default())
    }

    /// Returns a copy of the record that was just read, with room for further small records.
    pub(crate) fn copy(&mut self) -> Inbound {
        let mut copy = self.spares.pop().unwrap_or_default();
        copy.copy_from(&self.inbound);
        copy
    }

    /// Takes back the buffer of a handled record.
    pub(crate) fn give_back(&mut self, mut record: Inbound) {
        if self.spares.len() < SPARES_MAX {
            record.recycle(SPARE_BYTES_MAX);
            self.spares.push(record);
        }
    }
}
