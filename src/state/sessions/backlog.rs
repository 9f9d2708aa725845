//! Bytes that wait, in a buffer that is borrowed only meanwhile.

use std::ops::Range;

use crate::collections::pool::{MAPPED_BYTES, Pool};

#[derive(Debug, Default)]
pub(crate) struct Backlog {
    buffer: Vec<u8>,
    start: usize,
}

/// How a buffer is sized for its bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fit {
    /// Any but a small one is mapped by itself, so that the system gets its memory back. Only the pages that were used take any.
    Mapped,
    /// It has less than twice their size, because a budget counts it.
    Tight,
}

impl Fit {
    pub(super) fn size_for(self, bytes: usize) -> usize {
        match self {
            Self::Mapped if bytes > 4 << 10 => bytes.max(MAPPED_BYTES),
            _ => bytes.next_power_of_two().max(1 << 10),
        }
    }
}

impl Backlog {
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.buffer[self.start..]
    }

    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.buffer[self.start..]
    }

    pub(crate) fn len(&self) -> usize {
        self.buffer.len() - self.start
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    pub(super) fn capacity(&self) -> usize {
        self.buffer.capacity()
    }

    /// Returns the buffer to append output to.
    #[inline]
    pub(super) fn tail(&mut self, pool: &mut Pool) -> &mut Vec<u8> {
        if self.buffer.capacity() == 0 {
            self.buffer = pool.take();
        } else if self.start > self.buffer.len() / 2 {
            self.buffer.drain(..std::mem::take(&mut self.start));
        }
        &mut self.buffer
    }

    /// Appends input, which may wait for long.
    pub(crate) fn append(&mut self, new: &[u8], pool: &mut Pool) {
        self.append_as(Fit::Mapped, new, pool);
    }

    pub(super) fn append_as(&mut self, fit: Fit, new: &[u8], pool: &mut Pool) {
        if new.is_empty() {
            return;
        }
        if self.capacity() < MAPPED_BYTES && self.buffer.len() + new.len() > self.capacity() {
            self.move_to(fit.size_for(self.len() + new.len()), pool);
        }
        self.tail(pool).extend_from_slice(new);
    }

    /// Gives up a buffer that is far too large for its bytes.
    pub(crate) fn shrink(&mut self, fit: Fit, pool: &mut Pool) {
        if !self.is_empty() && self.capacity() > 2 * fit.size_for(self.len()) {
            self.move_to(fit.size_for(self.len()), pool);
        }
    }

    pub(super) fn move_to(&mut self, size: usize, pool: &mut Pool) {
        let mut buffer = pool.take_exact(size);
        buffer.extend_from_slice(self.bytes());
        pool.give_back(std::mem::replace(self, Self { buffer, start: 0 }).buffer);
    }

    #[inline]
    pub(crate) fn consume(&mut self, bytes: usize, pool: &mut Pool) {
        self.start += bytes;
        if bytes > 0 && self.start == self.buffer.len() {
            pool.give_back(std::mem::take(self).buffer);
        }
    }

    pub(crate) fn clear(&mut self, pool: &mut Pool) {
        self.consume(self.len(), pool);
    }

    /// Removes bytes that are not the first.
    pub(crate) fn cut_out(&mut self, range: Range<usize>) {
        self.buffer.drain(self.start + range.start..self.start + range.end);
    }
}
