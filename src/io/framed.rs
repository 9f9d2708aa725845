//! A record that the direct transport has read. It stays in the read buffer, in the bytes of the wire. This module
//! must not know a socket.

use std::sync::Arc;

use super::block::Block;
use super::parts::{Frames, Parts};
use crate::wire::zmtp::{self, Message};

/// Bytes that fill less than this part of a buffer are copied before they wait, so that they keep no large buffer
/// alive.
pub(super) const BUFFER_PARTS: usize = 4;
/// The most memory for a copy that stays allocated for the next one.
const OWN_BYTES_MAX: usize = 64 << 10;

/// Bytes that were read from a socket. The socket's lane writes to them only while no record shares them.
pub(super) type Buffer = Arc<Block>;

#[derive(Debug, Default)]
pub(super) struct Framed {
    /// The read buffer, in which the record begins at `at`. Without one, the record is in `own`.
    buffer: Option<Buffer>,
    at: usize,
    own: Block,
    pub(super) message: Message,
}

impl Framed {
    /// Makes the message at this place the record.
    #[inline]
    pub(super) fn share(&mut self, buffer: &Buffer, at: usize, message: Message) {
        if !self.buffer.as_ref().is_some_and(|shared| Arc::ptr_eq(shared, buffer)) {
            self.buffer = Some(buffer.clone());
        }
        (self.at, self.message) = (at, message);
    }

    #[inline]
    fn bytes(&self) -> &[u8] {
        &self.buffer.as_deref().unwrap_or(&self.own)[self.at..][..self.message.encoded]
    }

    /// Returns the head and the parts.
    #[inline]
    pub(super) fn split(&self) -> (&[u8], Parts<'_>) {
        let (head, frames) = zmtp::next_frame(self.bytes()).unwrap_or_default();
        let first = zmtp::next_frame(frames).unwrap_or_default().0;
        (head, Parts { first, frames: Frames::Encoded { frames, count: self.message.parts } })
    }

    /// Returns the last frame.
    #[inline]
    pub(super) fn last(&self) -> &[u8] {
        &self.bytes()[self.message.encoded - self.message.last..]
    }

    /// Copies the record out of the read buffer, unless it fills a good part of it.
    pub(super) fn set_aside(&mut self) {
        let Self { buffer, at, own, message } = self;
        if let Some(buffer) = buffer.take_if(|buffer| message.encoded < buffer.len() / BUFFER_PARTS) {
            own.clear();
            own.extend_from_slice(&buffer[std::mem::take(at)..][..message.encoded]);
        }
    }

    #[inline]
    pub(super) fn own_bytes(&self) -> usize {
        self.own.capacity()
    }

    #[inline]
    pub(super) fn clear(&mut self) {
        (self.buffer, self.at, self.message) = (None, 0, Message::default());
        if self.own.capacity() > 2 * OWN_BYTES_MAX {
            self.own = Block::default();
        }
    }
}
