//! A first-in, first-out byte buffer for a session's input or output. It borrows its memory from the engine's pool and
//! returns it when the last byte is consumed, so an idle session holds none.

use std::ops::Range;

use crate::collections::pool::{MAPPED_BYTES, Pool};

#[derive(Debug, Default)]
pub(crate) struct Backlog {
    buffer: Vec<u8>,
    /// The offset of the first byte that is not consumed yet.
    start: usize,
}

/// How a buffer is sized for its bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fit {
    /// For more than 4 KiB, the buffer is large enough for the allocator to map it separately. Only its used pages are
    /// then resident, and freeing it returns them to the system.
    Mapped,
    /// The next power of two, and at least 1 KiB. For memory that a budget limits.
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
            // Compacting only when most bytes are consumed keeps the amortised cost of a byte constant.
            self.buffer.drain(..std::mem::take(&mut self.start));
        }
        &mut self.buffer
    }

    /// Appends input. It may wait for long, so its buffer is sized as [`Fit::Mapped`].
    pub(crate) fn append(&mut self, new: &[u8], pool: &mut Pool) {
        self.append_as(Fit::Mapped, new, pool);
    }

    pub(super) fn append_as(&mut self, fit: Fit, new: &[u8], pool: &mut Pool) {
        if new.is_empty() {
            return;
        }
        // A buffer that is already mapped grows by reallocation instead.
        if self.capacity() < MAPPED_BYTES && self.buffer.len() + new.len() > self.capacity() {
            self.move_to(fit.size_for(self.len() + new.len()), pool);
        }
        self.tail(pool).extend_from_slice(new);
    }

    /// Moves the bytes to a smaller buffer if the present one is more than twice as large as `fit` asks for.
    pub(crate) fn shrink(&mut self, fit: Fit, pool: &mut Pool) {
        if !self.is_empty() && self.capacity() > 2 * fit.size_for(self.len()) {
            self.move_to(fit.size_for(self.len()), pool);
        }
    }

    /// Moves the bytes to a new buffer with room for `size` bytes.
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

    /// Removes a `range` of [`Self::bytes`]. Some bytes must remain, because only `consume` returns the buffer.
    pub(crate) fn cut_out(&mut self, range: Range<usize>) {
        self.buffer.drain(self.start + range.start..self.start + range.end);
    }
}
