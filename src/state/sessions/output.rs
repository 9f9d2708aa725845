//! The bytes that wait for a session's socket, and the pings among them. A *position* counts the bytes of the stream from its
//! beginning. This module must not know a socket.

use super::backlog::{Backlog, Fit};
use super::latest::Latest;
use crate::collections::pool::Pool;

/// A ping comes before the next frame after so many bytes. So a client that reads sends pongs, however much is ahead of it.
pub(super) const PING_DISTANCE: u64 = 256 << 10;
/// A larger payload is bulk, which must leave room for the others.
const SMALL_BYTES_MAX: usize = (4 << 10) - 1;

#[derive(Debug, Default)]
pub(crate) struct Output {
    backlog: Backlog,
    /// The position of the first byte that waits.
    written: u64,
    latest: Option<Box<Latest>>,
    /// How many bytes the pushes add that wait beside the backlog.
    growth: isize,
    /// The position behind the first byte of the last ping, and the most bytes that have been between two.
    ping_position: u64,
    distance_max: u64,
    /// About the position behind the last frame of bulk.
    bulk_end: u64,
}

impl Output {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.backlog.len().wrapping_add_signed(self.growth)
    }

    /// Returns how many of the waiting bytes count against a payload of this size: for a small one, only those behind all bulk.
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

    #[inline(never)]
    fn front_with_replacements(&mut self, pool: &mut Pool) -> &[u8] {
        let Some(latest) = &mut self.latest else { return self.backlog.bytes() };
        if latest.first_stale == Some(self.written) {
            latest.rebuild((&mut self.backlog, self.written), pool);
            self.growth = 0;
        }
        let bytes = self.backlog.bytes();
        latest.first_stale.map_or(bytes, |stale| &bytes[..(stale - self.written) as usize])
    }

    pub(crate) fn tail(&mut self, pool: &mut Pool) -> &mut Vec<u8> {
        self.backlog.tail(pool)
    }

    pub(crate) fn memory(&self) -> usize {
        self.backlog.capacity() + self.latest.as_ref().map_or(0, |latest| latest.memory())
    }

    /// Returns whether the socket has taken nothing yet.
    pub(crate) fn has_written_nothing(&self) -> bool {
        self.written == 0
    }

    /// Returns whether the stream so far has this length, and the socket has taken none of it.
    pub(crate) fn is_unwritten_with_len(&self, bytes: usize) -> bool {
        self.written == 0 && self.len() == bytes
    }

    pub(super) fn end(&self) -> u64 {
        self.written + self.len() as u64
    }

    /// Notes bytes that the socket has taken without their waiting here.
    #[inline]
    pub(crate) fn bypass(&mut self, bytes: usize) {
        debug_assert!(bytes == 0 || self.is_empty());
        self.written += bytes as u64;
    }

    /// Notes that the socket has taken the first bytes of the [front](Self::front).
    #[inline]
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
        (self.written, self.growth) = (self.end(), 0);
        if let Some(mut latest) = self.latest.take() {
            latest.replacements.clear(pool);
        }
        self.backlog.clear(pool);
    }

    /// Keeps the first byte of the front as it is, because it is encrypted already.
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

    /// Returns the index and the length of the replaceable push of this name.
    pub(crate) fn find_latest(&self, name: &str) -> Option<(usize, usize)> {
        self.latest.as_ref()?.find(name)
    }

    /// The new push keeps the place of the old one. At the end of the queue, it could be put back for ever.
    pub(crate) fn replace_latest(&mut self, index: usize, frame: &[u8], pool: &mut Pool) {
        let Some(latest) = &mut self.latest else { return };
        let growth = latest.replace(index, frame, (&mut self.backlog, self.written), pool);
        (self.ping_position, self.growth) =
            (self.ping_position.saturating_add_signed(growth as i64), latest.growth);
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
        (self.distance_max, self.ping_position) = (self.ping_distance(), self.end() + 1);
        if let Some(latest) = &mut self.latest {
            latest.note_ping();
        }
    }

    /// Returns whether a ping waits here.
    pub(crate) fn has_queued_ping(&self) -> bool {
        self.ping_position > self.written
    }

    /// Returns the most bytes that the other end may have to read before it meets a ping or the end.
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
                } else if let Some((index, bytes)) = output.find_latest(&name) {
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
