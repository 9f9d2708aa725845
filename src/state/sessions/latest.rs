//! The replaceable pushes in a session's queue. A push of another size would move all bytes behind it. So it waits beside the
//! queue, and all such pushes take their places at once: when the first is to leave, or they are as large as the queue.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;

use smallvec::SmallVec;

use super::backlog::{Backlog, Fit};
use crate::collections::pool::Pool;

/// An empty queue keeps room for so many.
const SPARE_ENTRIES: usize = 4;

type Name = SmallVec<[u8; 32]>;

/// A replaceable push of which the socket has taken nothing.
#[derive(Debug)]
struct Entry {
    position: u64,
    bytes: usize,
    /// The place in `newer` of the push that replaces it.
    replacement: Option<Range<usize>>,
}

#[derive(Debug, Default)]
pub(super) struct Latest {
    /// In the order of their positions. They are numbered, and so many have left.
    entries: VecDeque<Entry>,
    first_number: u64,
    /// The number of the last entry of each name. It may have left.
    numbers: HashMap<Name, u64>,
    pub(super) replacements: Backlog,
    /// The position of the first entry that may have a newer push, and how many bytes all of those add to the queue.
    pub(super) first_stale: Option<u64>,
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
        if self.numbers.len() >= 2 * self.entries.len() + SPARE_ENTRIES {
            self.numbers.retain(|_, number| *number >= self.first_number);
        }
        self.numbers.insert(SmallVec::from_slice(name.as_bytes()), number);
    }

    /// Returns the index and the length of the push of this name.
    pub(super) fn find(&self, name: &str) -> Option<(usize, usize)> {
        let index = self.numbers.get(name.as_bytes())?.checked_sub(self.first_number)? as usize;
        let entry = &self.entries[index];
        Some((index, entry.replacement.as_ref().map_or(entry.bytes, Range::len)))
    }

    /// Forgets the pushes that begin before this position.
    pub(super) fn forget_before(&mut self, position: u64) {
        while self.entries.front().is_some_and(|first| first.position < position) {
            self.entries.pop_front();
            self.first_number += 1;
        }
        if self.entries.is_empty() && self.entries.capacity() > SPARE_ENTRIES {
            *self = Self::default();
        }
    }

    /// Replaces a push in `queue`, which begins at the position `start`. Returns how many bytes that adds ahead of the last ping.
    #[expect(clippy::cast_possible_wrap, reason = "no slice is longer than `isize::MAX`")]
    pub(super) fn replace(
        &mut self,
        index: usize,
        frame: &[u8],
        (queue, start): (&mut Backlog, u64),
        pool: &mut Pool,
    ) -> isize {
        let entry = &mut self.entries[index];
        let growth =
            frame.len() as isize - entry.replacement.as_ref().map_or(entry.bytes, Range::len) as isize;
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
        if self.replacements.len() > queue.len() {
            self.rebuild((queue, start), pool);
        }
        if self.first_number + (index as u64) < self.before_ping { growth } else { 0 }
    }

    /// Lets the newer pushes take their places.
    pub(super) fn rebuild(&mut self, (queue, start): (&mut Backlog, u64), pool: &mut Pool) {
        let (mut old, mut copied) = (std::mem::take(queue), 0);
        queue.move_to(Fit::Tight.size_for(old.len().saturating_add_signed(self.growth)), pool);
        let new = queue.tail(pool);
        for entry in &mut self.entries {
            let at = (entry.position - start) as usize;
            entry.position = start + (new.len() + at - copied) as u64;
            if let Some(range) = entry.replacement.take() {
                new.extend_from_slice(&old.bytes()[copied..at]);
                (copied, entry.bytes) = (at + entry.bytes, range.len());
                new.extend_from_slice(&self.replacements.bytes()[range]);
            }
        }
        new.extend_from_slice(&old.bytes()[copied..]);
        old.clear(pool);
        self.replacements.clear(pool);
        (self.first_stale, self.growth) = (None, 0);
    }
}
