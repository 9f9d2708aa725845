//! The record being read, and spare buffers for the records that are held.

use super::inbound::Inbound;

/// The most record buffers kept for reuse. With 256 frames and copies they take 6 MiB, plus the data that they
/// still hold.
const SPARES_MAX: usize = 256;
/// A spare buffer larger than this drops its data. A smaller one keeps it, because receiving into used
/// messages costs less.
const SPARE_BYTES_MAX: usize = 1024;
/// This much memory for copies of the direct transport stays even if it is not used.
const IDLE_BYTES: usize = 1 << 20;

/// Each held record needs its own buffer. Without spares, a peer that is capped in every turn would cause
/// allocations in every turn.
#[derive(Debug, Default)]
pub(crate) struct Records {
    pub(crate) inbound: Inbound,
    spares: Vec<Inbound>,
    /// The sum of their [`Inbound::own_bytes`].
    own_bytes: usize,
    /// How many spares at the bottom were not taken since the last trim.
    unused: usize,
}

impl Records {
    /// Takes the record that was just read, so that it can be held.
    pub(crate) fn take(&mut self) -> Inbound {
        self.inbound.set_aside(SPARE_BYTES_MAX);
        let spare = self.spare();
        std::mem::replace(&mut self.inbound, spare)
    }

    /// Returns a copy of the record that was just read, with room for further small records.
    pub(crate) fn copy(&mut self) -> Inbound {
        let mut copy = self.spare();
        copy.copy_from(&self.inbound);
        copy
    }

    /// Takes back the buffer of a handled record.
    pub(crate) fn give_back(&mut self, mut record: Inbound) {
        if self.spares.len() < SPARES_MAX {
            record.recycle(SPARE_BYTES_MAX);
            self.own_bytes += record.own_bytes();
            self.spares.push(record);
        }
    }

    #[inline]
    fn spare(&mut self) -> Inbound {
        let spare = self.spares.pop().unwrap_or_default();
        self.own_bytes -= spare.own_bytes();
        self.unused = self.unused.min(self.spares.len());
        spare
    }

    /// Returns whether more is kept than an idle engine needs.
    #[inline]
    pub(crate) fn has_excess(&self) -> bool {
        self.own_bytes > IDLE_BYTES
    }

    /// Frees the spares that were not needed since the last call, if too much is kept.
    pub(crate) fn trim(&mut self) {
        if self.has_excess() {
            self.own_bytes -= self.spares.drain(..self.unused).map(|spare| spare.own_bytes()).sum::<usize>();
        }
        self.unused = self.spares.len();
    }
}
