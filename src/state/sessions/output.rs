//! A session's send queue: encoded frames that wait for the socket, in one contiguous buffer. This module must not know
//! a socket.
//!
//! The queue keeps no list of frames. It remembers a few *positions*, which are byte offsets from the start of the
//! stream:
//!
//! * The last ping, so that pings can be spread through a long download.
//! * The end of the last large payload, so that small packets still find room behind a download.
//! * Each push that `push_latest` may replace ([`Latest`]). A frame is never changed once its first byte is written.

use super::backlog::{Backlog, Fit};
use super::latest::{Latest, QueuedPush};
use crate::collections::pool::Pool;

/// After this many bytes without a ping, one is inserted before the next frame. So a client that reads sends pongs,
/// however long its backlog is. A larger distance delays the detection of a frozen client, which is allowed the time to
/// read this much (8 s by default). A smaller one costs more pings and pongs.
pub(super) const PING_DISTANCE: u64 = 256 << 10;
/// A larger payload is *bulk*, which must not keep small packets out of the queue. Downloads are often sent in packets
/// of exactly 4 KiB, so a higher limit would miss them. With a lower one, fewer packets find room behind a download.
const SMALL_BYTES_MAX: usize = (4 << 10) - 1;

#[derive(Debug, Default)]
pub(crate) struct Output {
    backlog: Backlog,
    /// The position of the first byte that waits.
    written: u64,
    /// Allocated when the first replaceable push is queued.
    latest: Option<Box<Latest>>,
    /// By how much the pending replacements will change the length of `backlog`. A copy of `Latest::growth`, so that
    /// `len` need not follow a pointer.
    growth: isize,
    /// The position just after the first byte of the last ping, or 0 if there was none.
    ping_position: u64,
    /// The most bytes that have ever been between two pings.
    distance_max: u64,
    /// The position where the last bulk frame ends. It is approximate: its header and later replacements are ignored.
    bulk_end: u64,
}

impl Output {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.backlog.len().wrapping_add_signed(self.growth)
    }

    /// Returns how many queued bytes count against a new payload: all for bulk, and for a small payload only those
    /// behind the last bulk frame.
    pub(crate) fn len_for(&self, payload_bytes: usize) -> usize {
        let from = if payload_bytes > SMALL_BYTES_MAX { 0 } else { self.bulk_end };
        self.end().saturating_sub(from.max(self.written)) as usize
    }

    /// Notes that a frame with a payload of this size is appended next.
    #[inline]
    pub(crate) fn note_payload(&mut self, bytes: usize) {
        if bytes > SMALL_BYTES_MAX {
            self.bulk_end = self.end() + bytes as u64;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.backlog.is_empty()
    }

    /// Returns the bytes to write next.
    #[inline]
    pub(crate) fn front(&mut self, pool: &mut Pool) -> &[u8] {
        if self.latest.is_some() { self.front_with_replacements(pool) } else { self.backlog.bytes() }
    }

    /// Returns the bytes before the first outdated push. If that push is next, applies the pending replacements first.
    #[inline(never)]
    fn front_with_replacements(&mut self, pool: &mut Pool) -> &[u8] {
        let Some(latest) = &mut self.latest else { return self.backlog.bytes() };
        if latest.first_stale == Some(self.written) {
            latest.rebuild(&mut self.backlog, self.written, pool);
            self.growth = 0;
        }
        let bytes = self.backlog.bytes();
        latest.first_stale.map_or(bytes, |stale| &bytes[..(stale - self.written) as usize])
    }

    /// Returns the buffer to append frames to.
    #[inline(always)]
    pub(crate) fn tail(&mut self, pool: &mut Pool) -> &mut Vec<u8> {
        self.backlog.tail(pool)
    }

    /// Returns the allocated memory, which is what the queue budget counts.
    pub(crate) fn memory(&self) -> usize {
        self.backlog.capacity() + self.latest.as_ref().map_or(0, |latest| latest.memory())
    }

    /// Returns whether the socket has taken nothing yet.
    pub(crate) fn has_written_nothing(&self) -> bool {
        self.written == 0
    }

    /// Returns whether the socket has never taken anything, and exactly `bytes` are queued.
    pub(crate) fn is_unwritten_with_len(&self, bytes: usize) -> bool {
        self.written == 0 && self.len() == bytes
    }

    /// Returns the position after the last queued byte.
    pub(super) fn end(&self) -> u64 {
        self.written + self.len() as u64
    }

    /// Advances the position by `bytes` that were written straight to the socket. The queue must be empty, or they
    /// would have overtaken it.
    #[inline]
    pub(crate) fn bypass(&mut self, bytes: usize) {
        debug_assert!(bytes == 0 || self.is_empty());
        self.written += bytes as u64;
    }

    /// Notes that the socket has taken the first bytes of the [front](Self::front).
    #[inline(always)]
    pub(crate) fn consume(&mut self, bytes: usize, pool: &mut Pool) {
        self.written += bytes as u64;
        self.backlog.consume(bytes, pool);
        if let Some(latest) = &mut self.latest {
            latest.forget_before(self.written);
        }
    }

    pub(crate) fn shrink(&mut self, pool: &mut Pool) {
        self.backlog.shrink(Fit::Tight, pool);
    }

    /// Drops all that waits.
    pub(crate) fn clear(&mut self, pool: &mut Pool) {
        self.written = self.end();
        self.growth = 0;
        if let Some(mut latest) = self.latest.take() {
            latest.replacements.clear(pool);
        }
        self.backlog.clear(pool);
    }

    /// Makes the first queued frame irreplaceable. TLS may already have encrypted its first byte, although it reports
    /// that byte as unwritten.
    pub(crate) fn pin_first(&mut self) {
        if let Some(latest) = &mut self.latest {
            latest.forget_before(self.written + 1);
        }
    }

    /// Appends a push that a later one of its name may replace.
    pub(crate) fn append_latest(&mut self, name: &str, frame: &[u8], pool: &mut Pool) {
        let position = self.written + self.backlog.len() as u64;
        self.latest.get_or_insert_default().add(name, position, frame.len());
        self.tail(pool).extend_from_slice(frame);
    }

    /// Returns the queued push of this name, if it can still be replaced.
    pub(crate) fn find_latest(&self, name: &str) -> Option<QueuedPush> {
        self.latest.as_ref()?.find(name)
    }

    /// Replaces the push at `index` by `frame`, in the same position. If each new version went to the end of the queue,
    /// a frequently updated push might never be sent.
    pub(crate) fn replace_latest(&mut self, index: usize, frame: &[u8], pool: &mut Pool) {
        let Some(latest) = &mut self.latest else { return };
        let ping_shift = latest.replace(index, frame, &mut self.backlog, self.written, pool);
        self.ping_position = self.ping_position.saturating_add_signed(ping_shift as i64);
        self.growth = latest.growth;
    }

    fn since_ping(&self) -> u64 {
        self.end() - self.ping_position
    }

    /// Returns whether a ping must come before the next frame.
    pub(crate) fn wants_ping(&self) -> bool {
        self.since_ping() >= PING_DISTANCE
    }

    /// Notes that a ping is appended next.
    pub(crate) fn note_ping(&mut self) {
        self.distance_max = self.ping_distance();
        self.ping_position = self.end() + 1;
        if let Some(latest) = &mut self.latest {
            latest.note_ping();
        }
    }

    /// Returns whether the queue has a ping of which nothing is written yet.
    pub(crate) fn has_queued_ping(&self) -> bool {
        self.ping_position > self.written
    }

    /// Returns the most bytes that the peer may have to read before it reaches a ping or the end of the output.
    pub(super) fn ping_distance(&self) -> u64 {
        self.distance_max.max(self.since_ping())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// The model is a list of frames, each with its name if it can be replaced. The name of a ping is empty.
        #[test]
        fn replacing_keeps_places_and_never_touches_a_frame_that_has_begun_to_leave(
            names in 1..12_usize,
            steps in proptest::collection::vec((0..7_u8, 0..12_usize, 1..40_usize), 0..300),
        ) {
            let (mut output, mut pool) = (Output::default(), Pool::default());
            let mut model: VecDeque<(Option<String>, Vec<u8>)> = VecDeque::new();
            let last = std::iter::repeat_n((2, 0, usize::MAX), 30);
            for (number, (kind, name, length)) in steps.into_iter().chain(last).enumerate() {
                let (name, frame) = ((name % names).to_string(), vec![number as u8; length % 40]);
                if kind < 2 {
                    if kind == 1 {
                        output.note_ping();
                    }
                    output.tail(&mut pool).extend_from_slice(&frame);
                    model.push_back(((kind == 1).then(String::new), frame));
                } else if kind == 2 {
                    let front = output.front(&mut pool).to_vec();
                    prop_assert_eq!(front.is_empty(), model.is_empty());
                    for byte in &front[..length.min(front.len())] {
                        model[0].0 = None;
                        prop_assert_eq!(*byte, model[0].1.remove(0));
                        model.retain(|each| !each.1.is_empty());
                    }
                    output.consume(length.min(front.len()), &mut pool);
                } else if let Some(QueuedPush { index, bytes }) = output.find_latest(&name) {
                    output.replace_latest(index, &frame, &mut pool);
                    let old = &mut model.iter_mut().find(|each| each.0.as_ref() == Some(&name)).unwrap().1;
                    prop_assert_eq!(std::mem::replace(old, frame).len(), bytes);
                } else {
                    prop_assert!(model.iter().all(|each| each.0.as_ref() != Some(&name)));
                    output.append_latest(&name, &frame, &mut pool);
                    model.push_back((Some(name), frame));
                }
                let bytes_from = |first| model.range(first..).map(|each| each.1.len()).sum::<usize>();
                let ping = model.iter().rposition(|each| each.0.as_deref() == Some(""));
                prop_assert_eq!((output.len(), output.has_queued_ping()), (bytes_from(0), ping.is_some()));
                prop_assert!(ping.is_none_or(|ping| output.since_ping() + 1 == bytes_from(ping) as u64));
            }
            prop_assert!(model.is_empty());
        }
    }
}
