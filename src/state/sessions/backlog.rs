//! Bytes that wait, in a buffer that is borrowed only meanwhile.

use std::ops::Range;

use crate::collections::pool::{MAPPED_BYTES, Pool};

#[derive(Debug, Default)]
pub(crate) struct Backlog {
    buffer: Vec<u8>,
    at: usize,
}

/// Returns the size of a buffer for input. Any but a small one is mapped by itself, so that the system gets its memory back. Only
/// the pages that are used take any.
fn size_for(bytes: usize) -> usize {
    [1 << 10, 4 << 10].into_iter().find(|size| bytes <= *size).unwrap_or(bytes.max(MAPPED_BYTES))
}

impl Backlog {
    #[inline]
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.buffer[self.at..]
    }

    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.buffer[self.at..]
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.buffer.len() - self.at
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    pub(super) fn capacity(&self) -> usize {
        self.buffer.capacity()
    }

    /// Returns the buffer to append output to.
    #[inline(always)]
    pub(super) fn tail(&mut self, pool: &mut Pool) -> &mut Vec<u8> {
        if self.buffer.capacity() == 0 {
            self.buffer = pool.take();
        } else if self.at > self.buffer.len() / 2 {
            self.buffer.drain(..std::mem::take(&mut self.at));
        }
        &mut self.buffer
    }

    /// Appends input, which may wait for long.
    pub(crate) fn append(&mut self, new: &[u8], pool: &mut Pool) {
        if new.is_empty() {
            return;
        }
        if self.capacity() < MAPPED_BYTES && self.buffer.len() + new.len() > self.capacity() {
            self.move_to(size_for(self.len() + new.len()), pool);
        }
        self.tail(pool).extend_from_slice(new);
    }

    /// Gives up a buffer that is far too large for what is left of the input.
    pub(crate) fn shrink(&mut self, pool: &mut Pool) {
        if self.capacity() > 4 * size_for(self.len()) {
            self.move_to(size_for(self.len()), pool);
        }
    }

    fn move_to(&mut self, size: usize, pool: &mut Pool) {
        let mut buffer = pool.take_exact(size);
        buffer.extend_from_slice(self.bytes());
        pool.give_back(std::mem::replace(self, Self { buffer, at: 0 }).buffer);
    }

    #[inline]
    pub(crate) fn consume(&mut self, bytes: usize, pool: &mut Pool) {
        self.at += bytes;
        if bytes > 0 && self.at == self.buffer.len() {
            pool.give_back(std::mem::take(self).buffer);
        }
    }

    pub(crate) fn clear(&mut self, pool: &mut Pool) {
        self.consume(self.len(), pool);
    }

    /// Removes bytes that are not the first.
    pub(crate) fn cut_out(&mut self, place: Range<usize>) {
        self.buffer.drain(self.at + place.start..self.at + place.end);
    }
}
