//! Conflation for `push_latest`: finds the queued push of a name, and replaces it in its position.
//!
//! The send queue is one contiguous buffer. A replacement of the same size overwrites the old frame. One of another
//! size would move all later bytes, so it is deferred: the new frame waits in a side buffer, and the old one is
//! *stale*. One rebuild of the queue then applies all replacements. It happens when the first stale frame is next to be
//! written, or when the side buffer outgrows the queue. The caller must never write beyond `first_stale`.
//!
//! For example, the queue has A, B and C of 100 bytes each, and B is replaced by 120 bytes. Now `first_stale` is 100
//! and `growth` is 20. Once A is written, the rebuild puts the new B at position 100 and C at 220.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;

use smallvec::SmallVec;

use super::backlog::{Backlog, Fit};
use crate::collections::pool::Pool;

/// Tables for up to this many entries are kept when the queue empties. With fewer, a session with a few names would
/// allocate again and again. With more, idle sessions would keep more memory.
const SPARE_ENTRIES: usize = 4;

type Name = SmallVec<u8, 32>;

/// A queued push that can still be replaced.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QueuedPush {
    /// Identifies the push until the next write.
    pub(crate) index: usize,
    /// The encoded length of its newest version.
    pub(crate) bytes: usize,
}

/// A replaceable push of which the socket has taken nothing.
#[derive(Debug)]
struct Entry {
    /// The frame's offset from the start of the stream, without the effect of pending replacements.
    position: u64,
    /// The length of the frame in the queue, which may be stale.
    bytes: usize,
    /// The range of `Latest::replacements` that holds the newest version, if the frame is stale.
    replacement: Option<Range<usize>>,
}

impl Entry {
    fn newest_len(&self) -> usize {
        self.replacement.as_ref().map_or(self.bytes, Range::len)
    }
}

#[derive(Debug, Default)]
pub(super) struct Latest {
    /// Ordered by position, and numbered consecutively.
    entries: VecDeque<Entry>,
    /// The number of `entries[0]`. Unlike an index, a number stays valid when earlier entries are written.
    first_number: u64,
    /// The number of each name's last entry. A number below `first_number` is obsolete.
    numbers: HashMap<Name, u64>,
    /// The side buffer, with the frames that wait for the next rebuild.
    pub(super) replacements: Backlog,
    /// The position of the first stale frame.
    pub(super) first_stale: Option<u64>,
    /// By how many bytes the next rebuild changes the length of the queue.
    pub(super) growth: isize,
    /// The entries below this number are ahead of the last ping.
    before_ping: u64,
}

impl Latest {
    pub(super) fn memory(&self) -> usize {
        self.replacements.capacity() + self.entries.len() * (size_of::<Entry>() + size_of::<(Name, u64)>())
    }

    fn next_number(&self) -> u64 {
        self.first_number + self.entries.len() as u64
    }

    pub(super) fn note_ping(&mut self) {
        self.before_ping = self.next_number();
    }

    pub(super) fn add(&mut self, name: &str, position: u64, bytes: usize) {
        let number = self.next_number();
        self.entries.push_back(Entry { position, bytes, replacement: None });
        if let Some(earlier) = self.numbers.get_mut(name.as_bytes()) {
            *earlier = number;
            return;
        }
        // Obsolete names are purged only when they are the majority, so the amortised cost of a push is constant.
        if self.numbers.len() >= 2 * self.entries.len() + SPARE_ENTRIES {
            self.numbers.retain(|_, number| *number >= self.first_number);
        }
        self.numbers.insert(SmallVec::from(name.as_bytes()), number);
    }

    /// Returns the queued push of this name, if it can still be replaced.
    pub(super) fn find(&self, name: &str) -> Option<QueuedPush> {
        let index = self.numbers.get(name.as_bytes())?.checked_sub(self.first_number)? as usize;
        let entry = &self.entries[index];
        Some(QueuedPush { index, bytes: entry.newest_len() })
    }

    /// Makes the pushes that begin before `position` irreplaceable, because their first bytes have been written.
    pub(super) fn forget_before(&mut self, position: u64) {
        while self.entries.front().is_some_and(|first| first.position < position) {
            self.entries.pop_front();
            self.first_number += 1;
        }
        if self.entries.is_empty() && self.entries.capacity() > SPARE_ENTRIES {
            *self = Self::default();
        }
    }

    /// Replaces a push in `queue`, whose first byte has the position `start`. Returns by how many bytes that moves the
    /// last ping.
    #[expect(clippy::cast_possible_wrap, reason = "no slice is longer than `isize::MAX`")]
    pub(super) fn replace(
        &mut self,
        index: usize,
        frame: &[u8],
        queue: &mut Backlog,
        start: u64,
        pool: &mut Pool,
    ) -> isize {
        let entry = &mut self.entries[index];
        let growth = frame.len() as isize - entry.newest_len() as isize;
        match entry.replacement.clone() {
            None if growth == 0 => {
                queue.bytes_mut()[(entry.position - start) as usize..][..frame.len()].copy_from_slice(frame);
            }
            Some(range) if growth == 0 => self.replacements.bytes_mut()[range].copy_from_slice(frame),
            _ => {
                entry.replacement = Some(self.replacements.len()..self.replacements.len() + frame.len());
                self.replacements.append_as(Fit::Tight, frame, pool);
                self.first_stale = Some(self.first_stale.map_or(entry.position, |it| it.min(entry.position)));
            }
        }
        self.growth += growth;
        // Superseded versions stay in the side buffer, which would grow without bound while the socket is full.
        if self.replacements.len() > queue.len() {
            self.rebuild(queue, start, pool);
        }
        let is_before_ping = self.first_number + (index as u64) < self.before_ping;
        if is_before_ping { growth } else { 0 }
    }

    /// Copies `queue`, whose first byte has the position `start`, to a new buffer with all replacements applied.
    pub(super) fn rebuild(&mut self, queue: &mut Backlog, start: u64, pool: &mut Pool) {
        let mut old = std::mem::take(queue);
        // The bytes of `old` before this offset have been copied or replaced.
        let mut copied = 0;
        queue.move_to(Fit::Tight.size_for(old.len().saturating_add_signed(self.growth)), pool);
        let new = queue.tail(pool);
        for entry in &mut self.entries {
            let at = (entry.position - start) as usize;
            entry.position = start + (new.len() + at - copied) as u64;
            if let Some(range) = entry.replacement.take() {
                new.extend_from_slice(&old.bytes()[copied..at]);
                copied = at + entry.bytes;
                entry.bytes = range.len();
                new.extend_from_slice(&self.replacements.bytes()[range]);
            }
        }
        new.extend_from_slice(&old.bytes()[copied..]);
        old.clear(pool);
        self.replacements.clear(pool);
        self.first_stale = None;
        self.growth = 0;
    }
}
