//! A record that the direct transport has read. It stays in the read buffer, in the bytes of the wire. This module
//! must not know a socket.

use std::sync::Arc;

use super::parts::{Frames, Parts};
use crate::collections::pool::{Pool, ReadBuffer};
use crate::wire::credit::BATCH_BYTES_MAX;
use crate::wire::zmtp::{self, Message};

/// Bytes that fill less than this part of a buffer are copied before they wait, so that they keep no large buffer
/// alive. So is every frame up to the size of a batch, so that a window bounds its memory closely.
pub(super) const BUFFER_PARTS: usize = 4;

/// Fewer bytes are always copied, because that costs less than another buffer for the next read.
const KEPT_BYTES_MIN: usize = 8 << 10;

#[derive(Debug, Default)]
pub(super) struct Framed {
    /// The read buffer, in which the record begins at `at`. Without one, the record is in `own`.
    buffer: Option<ReadBuffer>,
    at: usize,
    own: Vec<u8>,
    pub(super) message: Message,
    /// Whether its link has no further input.
    pub(super) is_last: bool,
}

impl Framed {
    /// Makes the message at this place the record.
    #[inline(always)]
    pub(super) fn share(&mut self, buffer: &ReadBuffer, at: usize, message: Message, pool: &mut Pool) {
        if !self.buffer.as_ref().is_some_and(|shared| Arc::ptr_eq(shared, buffer)) {
            self.clear(pool);
            self.buffer = Some(buffer.clone());
        }
        (self.at, self.message) = (at, message);
    }

    /// Points to the last message of a buffer, and takes that buffer over.
    #[inline]
    pub(super) fn take(&mut self, buffer: ReadBuffer, at: usize, message: Message, pool: &mut Pool) {
        (self.at, self.message) = (at, message);
        if let Some(before) = self.buffer.replace(buffer) {
            pool.give_back_read(before);
        }
    }

    #[inline]
    fn bytes(&self) -> &[u8] {
        &self.buffer.as_ref().map_or(&self.own, |buffer| buffer)[self.at..][..self.message.encoded]
    }

    /// Returns the whole read buffer, unless the record was copied out of it.
    #[inline]
    pub(super) fn buffer(&self) -> Option<&ReadBuffer> {
        self.buffer.as_ref()
    }

    /// Returns the head and the parts.
    #[inline]
    pub(super) fn split(&self) -> (&[u8], Parts<'_>) {
        let (head, frames) = zmtp::next_frame(self.bytes()).unwrap_or_default();
        let first = zmtp::next_frame(frames).unwrap_or_default().0;
        (head, Parts { first, count: self.message.parts.into(), frames: Frames::Encoded(frames) })
    }

    #[inline]
    pub(super) fn head(&self) -> &[u8] {
        zmtp::next_frame(self.bytes()).unwrap_or_default().0
    }

    /// Returns the last frame.
    #[inline]
    pub(super) fn last(&self) -> &[u8] {
        &self.bytes()[self.message.encoded - self.message.last..]
    }

    /// Returns whether the record is small, or may stay in its read buffer.
    pub(super) fn waits_cheaply(&self, pool: &mut Pool) -> bool {
        self.message.encoded < KEPT_BYTES_MIN || self.buffer.as_ref().is_some_and(|it| pool.lets_wait(it))
    }

    /// Copies the record out of the read buffer, unless it fills a good part of it.
    pub(super) fn set_aside(&mut self, pool: &mut Pool) {
        let Self { buffer, at, own, message, .. } = self;
        if let Some(buffer) = buffer.take_if(|buffer| {
            message.encoded < (buffer.len() / BUFFER_PARTS).max(BATCH_BYTES_MAX as usize)
                && !(message.encoded >= KEPT_BYTES_MIN && pool.lets_wait(buffer))
        }) {
            *own = pool.take_exact(message.encoded);
            own.extend_from_slice(&buffer[std::mem::take(at)..][..message.encoded]);
            pool.give_back_read(buffer);
        }
    }

    /// Makes a copy of an encoded message of two frames the record. Reuses the buffer of an earlier copy of about that size.
    #[inline]
    pub(super) fn copy_pair(&mut self, encoded: &[u8], [first, last]: [&[u8]; 2], pool: &mut Pool) {
        if self.buffer.is_some()
            || !(encoded.len()..=2 * encoded.len().max(64)).contains(&self.own.capacity())
        {
            self.clear(pool);
            self.own = pool.take_exact(encoded.len());
        }
        self.own.clear();
        self.own.extend_from_slice(encoded);
        let (bytes, last) = (first.len() + last.len(), last.len());
        self.message = Message { encoded: encoded.len(), bytes, last, parts: 1, is_truncated: false };
    }

    #[inline]
    pub(super) fn clear(&mut self, pool: &mut Pool) {
        (self.at, self.message) = (0, Message::default());
        if let Some(buffer) = self.buffer.take() {
            pool.give_back_read(buffer);
        }
        if self.own.capacity() > 0 {
            pool.give_back(std::mem::take(&mut self.own));
        }
    }
}
