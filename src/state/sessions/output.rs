//! The bytes that wait for a session's socket, which pushes among them can be replaced, and how far the other end
//! has read. A *position* counts the bytes of the stream from its beginning. This module must not know a socket.

use crate::collections::pool::Pool;
use std::collections::VecDeque;

use smallvec::SmallVec;

/// An empty queue keeps room for so many replaceable pushes.
const LATEST_KEPT: usize = 4;

/// Bytes that wait, in a buffer that is borrowed only meanwhile.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    buffer: Vec<u8>,
    at: usize,
}

impl Backlog {
    #[inline]
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.buffer[self.at..]
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Returns the buffer to append to.
    #[inline(always)]
    pub(crate) fn tail(&mut self, pool: &mut Pool) -> &mut Vec<u8> {
        if self.buffer.capacity() == 0 {
            self.buffer = pool.take();
        } else if self.at > self.buffer.len() / 2 {
            self.buffer.drain(..std::mem::take(&mut self.at));
        }
        &mut self.buffer
    }

    #[inline]
    pub(crate) fn consume(&mut self, bytes: usize, pool: &mut Pool) {
        self.at += bytes;
        if bytes > 0 && self.at == self.buffer.len() {
            pool.give_back(std::mem::take(self).buffer);
        }
    }

    /// Puts `new` in the place of `old` bytes at `offset`.
    fn splice(&mut self, offset: usize, old: usize, new: &[u8]) {
        if new.len() != old {
            // Nothing may be appended for long, so the bytes that have left must go here, too.
            if self.at > self.buffer.len() / 2 {
                self.buffer.drain(..std::mem::take(&mut self.at));
            }
            let (start, length) = (self.at + offset, self.buffer.len());
            self.buffer.resize(length.max(length - old + new.len()), 0);
            self.buffer.copy_within(start + old..length, start + new.len());
            self.buffer.truncate(length - old + new.len());
        }
        self.buffer[self.at + offset..][..new.len()].copy_from_slice(new);
    }
}

/// A replaceable push of which the socket has taken nothing.
#[derive(Debug)]
struct Latest {
    position: u64,
    bytes: usize,
    name: SmallVec<[u8; 32]>,
}

/// What pongs prove. Each answers the oldest unanswered ping, so the other end has read all that came before that.
/// Only one ping is followed at a time: when it is answered, the newest takes its place.
#[derive(Debug, Default)]
struct Receipts {
    /// The other end has read up to this position.
    confirmed: u64,
    /// The position of the followed ping, and the pongs that will have come with its own.
    followed: u64,
    pongs_left: u32,
    /// The same for the newest ping.
    newest: u64,
    unanswered: u32,
    /// The position of a ping that the other end, at its last input, had not reached. A client that has skipped a pong
    /// is further than the count says, so the followed ping does not serve here.
    awaited: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Output {
    backlog: Backlog,
    /// The position of the first byte that waits.
    written: u64,
    /// In the order of their positions.
    latest: VecDeque<Latest>,
    receipts: Receipts,
}

impl Output {
    #[inline]
    pub(crate) fn bytes(&self) -> &[u8] {
        self.backlog.bytes()
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.backlog.is_empty()
    }

    #[inline(always)]
    pub(crate) fn tail(&mut self, pool: &mut Pool) -> &mut Vec<u8> {
        self.backlog.tail(pool)
    }

    pub(crate) fn memory(&self) -> usize {
        self.backlog.buffer.capacity() + self.latest.len() * size_of::<Latest>()
    }

    /// Returns whether the stream so far has this length, and the socket has taken none of it.
    pub(crate) fn is_only(&self, bytes: usize) -> bool {
        self.written == 0 && self.bytes().len() == bytes
    }

    fn end(&self) -> u64 {
        self.written + self.bytes().len() as u64
    }

    /// Notes bytes that the socket has taken without their waiting here.
    #[inline]
    pub(crate) fn bypass(&mut self, bytes: usize) {
        debug_assert!(bytes == 0 || self.is_empty());
        self.written += bytes as u64;
    }

    /// Notes that the socket has taken the first bytes.
    #[inline(always)]
    pub(crate) fn consume(&mut self, bytes: usize, pool: &mut Pool) {
        self.written += bytes as u64;
        self.backlog.consume(bytes, pool);
        if self.latest.capacity() > 0 {
            self.forget_written();
        }
    }

    #[inline(never)]
    fn forget_written(&mut self) {
        while self.latest.front().is_some_and(|first| first.position < self.written) {
            self.latest.pop_front();
        }
        if self.latest.capacity() > LATEST_KEPT && self.backlog.is_empty() {
            self.latest = VecDeque::new();
        }
    }

    /// Keeps the first byte as it is, because it is encrypted already.
    pub(crate) fn pin_first(&mut self) {
        if self.latest.front().is_some_and(|first| first.position == self.written) {
            self.latest.pop_front();
        }
    }

    /// Appends a push that a later one of its name may replace.
    pub(crate) fn append_latest(&mut self, name: &str, frame: &[u8], pool: &mut Pool) {
        let name = SmallVec::from_slice(name.as_bytes());
        self.latest.push_back(Latest { position: self.end(), bytes: frame.len(), name });
        self.tail(pool).extend_from_slice(frame);
    }

    /// Returns the index and the length of the replaceable push of this name.
    pub(crate) fn find_latest(&self, name: &str) -> Option<(usize, usize)> {
        let index = self.latest.iter().position(|each| *each.name == *name.as_bytes())?;
        Some((index, self.latest[index].bytes))
    }

    /// The new push keeps the place of the old one. At the end of the queue, it could be put back for ever.
    pub(crate) fn replace_latest(&mut self, index: usize, frame: &[u8]) {
        let Latest { position, bytes: old, .. } = self.latest[index];
        self.backlog.splice((position - self.written) as usize, old, frame);
        self.latest[index].bytes = frame.len();
        if frame.len() != old {
            let Receipts { followed, newest, awaited, .. } = &mut self.receipts;
            let later = self.latest.range_mut(index + 1..).map(|each| &mut each.position);
            for each in later.chain([followed, newest, awaited]).filter(|each| **each > position) {
                *each = *each - old as u64 + frame.len() as u64;
            }
        }
    }

    /// Notes that a ping is appended next.
    pub(crate) fn note_ping(&mut self) {
        let (position, receipts) = (self.end(), &mut self.receipts);
        (receipts.newest, receipts.unanswered) = (position, receipts.unanswered.saturating_add(1));
        if receipts.pongs_left == 0 {
            (receipts.followed, receipts.pongs_left) = (position, receipts.unanswered);
        }
    }

    /// A pong for a ping that has not left proves nothing.
    pub(crate) fn note_pong(&mut self) {
        let receipts = &mut self.receipts;
        if receipts.pongs_left == 0 || receipts.pongs_left == 1 && receipts.followed >= self.written {
            return;
        }
        receipts.unanswered -= 1;
        receipts.pongs_left -= 1;
        if receipts.pongs_left == 0 {
            receipts.confirmed = receipts.followed;
            (receipts.followed, receipts.pongs_left) = (receipts.newest, receipts.unanswered);
        }
    }

    /// Returns whether a ping waits here.
    pub(crate) fn holds_ping(&self) -> bool {
        self.receipts.unanswered > 0 && self.receipts.newest >= self.written
    }

    /// Notes that the newest ping is the first that was due since the other end's last input.
    pub(crate) fn await_ping(&mut self) {
        self.receipts.awaited = self.receipts.newest;
    }

    /// Returns how many bytes the other end may have to read before it reaches the awaited ping.
    pub(crate) fn ahead_of_ping(&self) -> u64 {
        self.receipts.awaited.saturating_sub(self.receipts.confirmed)
    }

    /// Returns how many bytes the other end may not have read, here or beyond the socket.
    pub(crate) fn unconfirmed(&self) -> u64 {
        self.end() - self.receipts.confirmed
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// The model is a list of frames, each with its name if it can be replaced.
        #[test]
        fn replacing_keeps_places_and_never_touches_a_frame_that_has_begun_to_leave(
            steps in proptest::collection::vec((0..4_u8, 0..3_usize, 1..40_usize), 0..200),
        ) {
            let (mut output, mut pool) = (Output::default(), Pool::default());
            let mut model: VecDeque<(Option<&str>, Vec<u8>)> = VecDeque::new();
            for (number, (kind, name, length)) in steps.into_iter().enumerate() {
                let (name, frame) = (["a", "b", "c"][name], vec![number as u8; length]);
                if kind == 0 {
                    output.tail(&mut pool).extend_from_slice(&frame);
                    model.push_back((None, frame));
                } else if kind == 1 {
                    let mut left = length.min(output.bytes().len());
                    output.consume(left, &mut pool);
                    while left > 0 {
                        let (_, mut first) = model.pop_front().unwrap();
                        left -= first.drain(..left.min(first.len())).count();
                        model.extend((!first.is_empty()).then_some((None, first.clone())));
                        model.rotate_right(usize::from(!first.is_empty()));
                    }
                } else if let Some((index, _)) = output.find_latest(name) {
                    output.replace_latest(index, &frame);
                    model.iter_mut().find(|each| each.0 == Some(name)).unwrap().1 = frame;
                } else {
                    prop_assert!(model.iter().all(|each| each.0 != Some(name)));
                    output.append_latest(name, &frame, &mut pool);
                    model.push_back((Some(name), frame));
                }
                prop_assert_eq!(output.bytes(), model.iter().flat_map(|each| each.1.clone()).collect::<Vec<_>>());
            }
        }

        #[test]
        fn the_unread_bytes_are_never_underrated_even_if_pongs_are_skipped(
            steps in proptest::collection::vec((0..4_u8, 1..1_000_usize), 0..200),
        ) {
            let (mut output, mut pings, mut read, mut skipped) = (Output::default(), VecDeque::new(), 0, 0);
            for (kind, bytes) in steps {
                if kind == 0 {
                    output.bypass(bytes);
                } else if kind == 1 {
                    pings.push_back(output.end());
                    output.note_ping();
                    output.await_ping();
                    prop_assert!(output.ahead_of_ping() >= output.end() - read);
                    output.bypass(1);
                } else if let Some(ping) = pings.pop_front() {
                    read = ping;
                    if bytes % 16 == 0 { skipped += 1 } else { output.note_pong() }
                }
                prop_assert!(output.unconfirmed() >= output.end() - read);
                prop_assert!(!pings.is_empty() || skipped > 0 || output.unconfirmed() == output.end() - read);
            }
        }
    }
}
