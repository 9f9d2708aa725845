//! The bytes that were read from one socket and are not used yet. Messages are handed out where they lie. This module
//! must not know what a message means.

use std::sync::Arc;

use crate::collections::pool::{Pool, ReadBuffer};
use crate::io::framed::{BUFFER_PARTS, Framed};
use crate::io::stream::Stream;
use crate::wire::zmtp::{Decoded, Decoder, Fault, Message};

/// So few bytes move to the front of their buffer before each read.
const COMPACT_BYTES_MAX: usize = 4 << 10;
/// A read of messages of this size ends just behind one, so that little is left to move.
const LARGE_MESSAGE_BYTES: usize = 16 << 10;
const NEXT_HEADERS_BYTES: usize = 256;
/// One step moves at most so many bytes of a message that has outgrown its buffer.
const GROWTH_STEP_BYTES: usize = 128 << 10;

/// The result of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Filled {
    /// Bytes have come. The number is what the read has cost, which under TLS can be more than their count.
    Bytes(usize),
    Empty,
    /// No more input will come, or there is no memory for it.
    Ended,
}

/// What is known of the input in the socket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Unread {
    /// There is none, and the poller reports any new input.
    #[default]
    Nothing,
    Maybe,
    /// The connection has ended, and the poller will not say so again.
    UntilEof,
}

#[derive(Default)]
pub(super) struct Input {
    /// `None` while no byte is unused.
    buffer: Option<ReadBuffer>,
    at: usize,
    end: usize,
    /// The larger buffer that a large message is moving to, and how much has moved.
    growth: Option<Box<(ReadBuffer, usize)>>,
    decoder: Decoder,
    /// The size of the last message.
    largest_message: usize,
    pub(super) unread: Unread,
}

impl Input {
    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        self.buffer.as_ref().map_or(&[], |buffer| &buffer[self.at..self.end])
    }

    pub(super) fn is_empty(&self) -> bool {
        self.buffer.is_none()
    }

    /// Returns whether nothing is left here or in the socket.
    pub(super) fn is_exhausted(&self) -> bool {
        self.buffer.is_none() && self.unread == Unread::Nothing
    }

    #[inline]
    pub(super) fn decode(&mut self, frame_bytes_max: u32) -> Result<Decoded, Fault> {
        match &self.buffer {
            None => Ok(Decoded::Needs(1)),
            Some(buffer) => self.decoder.next(&buffer[self.at..self.end], frame_bytes_max),
        }
    }

    /// Passes on the next message if it is a single frame that has come whole, as a batch is. Returns whether it has.
    #[inline]
    pub(super) fn hand_over_single_frame(
        &mut self,
        frame_bytes_max: u32,
        to: &mut Framed,
        pool: &mut Pool,
    ) -> bool {
        let message = self.decoder.single(self.bytes(), frame_bytes_max);
        message.map(|message| self.hand_over(message, to, pool)).is_some()
    }

    /// Passes on the message that was just decoded.
    #[inline(always)]
    pub(super) fn hand_over(&mut self, message: Message, to: &mut Framed, pool: &mut Pool) {
        let at = self.at;
        (self.at, self.largest_message) = (at + message.encoded, self.largest_message.max(message.encoded));
        if self.at < self.end {
            if let Some(buffer) = &self.buffer {
                to.share(buffer, at, message, pool);
            }
        } else if let Some(buffer) = self.buffer.take() {
            to.take(buffer, at, message, pool);
            self.replace(None, 0, pool);
        }
    }

    #[inline]
    pub(super) fn consume(&mut self, bytes: usize, pool: &mut Pool) {
        self.at += bytes;
        if self.at == self.end {
            self.replace(None, 0, pool);
        }
    }

    /// Drops all unused bytes.
    pub(super) fn discard(&mut self, pool: &mut Pool) {
        self.decoder = Decoder::default();
        self.replace(None, 0, pool);
    }

    /// Reads once, at most `most` bytes, into a buffer of at least `size_min`. The next message has at least `needed` bytes, which may have
    /// come already.
    #[inline(always)]
    pub(super) fn read(
        &mut self,
        stream: &mut Stream,
        needed: usize,
        (size_min, most): (usize, usize),
        pool: &mut Pool,
    ) -> Filled {
        let buffered = self.end - self.at;
        if needed > buffered
            && buffered > GROWTH_STEP_BYTES
            && self.buffer.as_ref().is_some_and(|it| it.len() == buffered)
        {
            return self.grow_in_steps(needed, pool).map_or(Filled::Ended, Filled::Bytes);
        }
        let stride =
            if needed >= LARGE_MESSAGE_BYTES { needed } else { std::mem::take(&mut self.largest_message) };
        let Some(room) = self.make_room(needed.max(buffered + 1), size_min, pool) else {
            return Filled::Ended;
        };
        let read_len = aligned_read_len(buffered, room.len().min(most), stride);
        let read = stream.read(&mut room[..read_len]);
        self.end += read.unwrap_or(0);
        // A short read has emptied the socket. That saves the read which would only say so. But the rest of a message may have
        // waited for the receive window that this read has opened.
        let is_short = read
            .is_none_or(|bytes| bytes == 0 || (needed.saturating_sub(buffered)..read_len).contains(&bytes));
        let is_cut_short = is_short && stream.holds_input();
        if is_short && !is_cut_short && self.unread == Unread::Maybe {
            self.unread = Unread::Nothing;
        }
        self.consume(0, pool);
        match read {
            Some(0) if self.unread == Unread::Nothing || stream.has_watermark() => Filled::Empty,
            None | Some(0) => Filled::Ended,
            Some(_) if is_cut_short => Filled::Bytes(size_min.min(most)),
            Some(bytes) => Filled::Bytes(bytes),
        }
    }

    /// Returns the room behind the unused bytes, which is never empty, or `None` if there is no memory. `wanted` is more
    /// than their number. The buffer grows only when it is full, so memory follows the bytes that have come and not the
    /// length that was announced.
    #[inline(always)]
    fn make_room(&mut self, wanted: usize, size_min: usize, pool: &mut Pool) -> Option<&mut [u8]> {
        if self.buffer.is_none() {
            self.buffer = Some(pool.take_read(size_min)?);
            return Some(Arc::get_mut(self.buffer.as_mut()?)?);
        }
        let buffered = self.end - self.at;
        let size_min = size_min.max(buffered + 1);
        let is_usable = |buffer: &ReadBuffer| buffer.len() >= size_min && Arc::strong_count(buffer) == 1;
        if !self.buffer.as_ref().is_some_and(is_usable) {
            self.move_to(wanted.min(buffered.saturating_mul(BUFFER_PARTS)).max(size_min), pool)?;
        }
        let buffer = Arc::get_mut(self.buffer.as_mut()?)?;
        if self.at > 0 && (buffered <= COMPACT_BYTES_MAX || wanted > buffer.len() - self.at) {
            buffer.copy_within(self.at..self.end, 0);
            (self.at, self.end) = (0, buffered);
        }
        Some(&mut buffer[self.end..])
    }

    /// Moves a part of a message that fills its buffer to a larger one. Returns how many bytes, or `None` if there is no
    /// memory.
    #[cold]
    fn grow_in_steps(&mut self, needed: usize, pool: &mut Pool) -> Option<usize> {
        let mut growth = match self.growth.take() {
            Some(growth) => growth,
            None => Box::new((pool.take_read(needed.min(self.end.saturating_mul(BUFFER_PARTS)))?, 0)),
        };
        let (larger, moved) = &mut *growth;
        let part = *moved..self.end.min(*moved + GROWTH_STEP_BYTES);
        Arc::get_mut(larger)?[part.clone()].copy_from_slice(&self.bytes()[part.clone()]);
        *moved = part.end;
        if part.end < self.end {
            self.growth = Some(growth);
        } else {
            self.replace(Some(growth.0), self.end, pool);
        }
        Some(GROWTH_STEP_BYTES)
    }

    /// Moves the unused bytes to a smaller buffer, unless they fill a good part of theirs.
    pub(super) fn shrink(&mut self, pool: &mut Pool) {
        let buffered = self.end - self.at;
        if self
            .buffer
            .as_ref()
            .is_some_and(|buffer| buffered.max(1 << 10) < buffer.len() / (BUFFER_PARTS + 1))
        {
            self.move_to(buffered, pool);
        }
    }

    /// Moves the unused bytes to another buffer of at least this size. Returns `None` if there is no memory.
    #[inline(never)]
    fn move_to(&mut self, size: usize, pool: &mut Pool) -> Option<()> {
        let mut other = pool.take_read(size)?;
        let bytes = self.bytes();
        if !bytes.is_empty() {
            Arc::get_mut(&mut other)?[..bytes.len()].copy_from_slice(bytes);
        }
        self.replace(Some(other), bytes.len(), pool);
        Some(())
    }

    #[inline]
    fn replace(&mut self, buffer: Option<ReadBuffer>, end: usize, pool: &mut Pool) {
        if let Some(before) = std::mem::replace(&mut self.buffer, buffer) {
            pool.give_back_read(before);
        }
        if let Some(growth) = self.growth.take() {
            pool.give_back_read(growth.0);
        }
        (self.at, self.end) = (0, end);
    }
}

/// Returns how much of the `room` behind `have` unused bytes a read may fill, if messages have `stride` bytes. That is
/// at least one byte of it.
#[inline]
fn aligned_read_len(buffered: usize, room: usize, stride: usize) -> usize {
    if stride < LARGE_MESSAGE_BYTES {
        return room;
    }
    let behind_last_message = (buffered + room) % stride;
    if behind_last_message < room {
        room - behind_last_message.saturating_sub(NEXT_HEADERS_BYTES)
    } else {
        room
    }
}
