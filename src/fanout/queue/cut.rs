//! Cuts a queue: drops its backlog from the front, in steps. `total.rs` decides when.
//!
//! A cut drops only records of `publish` that the link has not begun. Control messages, names, records of `try_publish` and
//! replayed messages stay. So does all that precedes a marker, which has promised it. The queue drops new records until the
//! cut has reached its end, so the subscriber misses one stretch of the feed.

use super::{BACKLOG_DIVISOR, Queue};
use crate::collections::pool::Pool;
use crate::fanout::names::Name;
use crate::fanout::store::{Kind, Store};

/// A subscriber has *read* when its queue empties, or its socket takes bytes after it was full. But one that has stalled must
/// take the bound divided by this. With less, the few segments that its kernel still takes would pass for reading. With more,
/// faster subscribers would stay stalled.
const READ_DIVISOR: usize = 64;

/// What a queue keeps for cuts.
#[derive(Default)]
pub(super) struct Cut {
    /// Whether the socket was full since the queue was last empty. Until then, a write shows only that the kernel had room.
    was_socket_full: bool,
    /// How many bytes it has taken since then, or since the subscriber last read.
    taken: usize,
    /// The weight of the records that the queue has taken in that time.
    pub(super) unread: usize,
    /// The weight of the records that it has dropped in that time, and that another stalled queue holds.
    hole: usize,
    /// How many entries at the front are known to stay.
    pub(super) kept: usize,
    pub(super) is_under_way: bool,
}

impl Queue {
    #[inline]
    pub(crate) fn note_full_socket(&mut self) {
        self.cut.was_socket_full = true;
    }

    #[inline]
    pub(super) fn note_written(&mut self, bytes: usize, store: &Store) {
        if !self.cut.was_socket_full {
            return;
        }
        let needed = if self.has_stalled(store) { store.bound.weight_max / READ_DIVISOR } else { 1 };
        self.cut.taken = self.cut.taken.saturating_add(bytes);
        if self.cut.taken >= needed {
            (self.cut.taken, self.cut.unread, self.cut.hole) = (0, 0, 0);
        }
    }

    /// Returns whether the queue has taken a whole backlog since its subscriber last read.
    #[inline]
    pub(crate) fn has_stalled(&self, store: &Store) -> bool {
        self.cut.unread >= store.bound.weight_max / BACKLOG_DIVISOR
    }

    /// Notes that another queue, which has stalled, has taken records of this weight that this one has dropped.
    pub(crate) fn widen_hole(&mut self, weight: usize) {
        if self.is_dropping {
            self.cut.hole = self.cut.hole.saturating_add(weight);
        }
    }

    pub(in crate::fanout) fn hole(&self) -> usize {
        self.cut.hole
    }

    /// Returns the key of the first message that a cut would drop.
    pub(in crate::fanout) fn first_to_cut(&mut self, store: &Store) -> Option<u32> {
        self.cut.kept = self.cut.kept.max(self.marker_ahead).max(self.begun(store).count());
        loop {
            let key = *self.entries.get(self.cut.kept)?;
            if store.kind(key) == Kind::Droppable {
                return Some(key);
            }
            self.cut.kept += 1;
        }
    }

    pub(crate) fn begin_cut(&mut self) {
        self.cut.is_under_way = true;
    }

    pub(crate) fn is_being_cut(&self) -> bool {
        self.cut.is_under_way
    }

    /// Continues the cut until it has dropped the weight in `allowance`, which it lowers. `note_drop` gets the key of each
    /// dropped message, and returns the name that must take its place. [`Queue::review_room`] must follow.
    pub(crate) fn cut_some(
        &mut self,
        allowance: &mut usize,
        store: &mut Store,
        pool: &mut Pool,
        mut note_drop: impl FnMut(u32, &Store) -> Option<Name>,
    ) {
        if self.first_to_cut(store).is_none() {
            return self.end_cut();
        }
        // The entries that stay move to the front, and those between `cut.kept` and `next` are removed at the end.
        let (round_end, mut next) = (self.round.ahead, self.cut.kept);
        while let Some(&key) = self.entries.get(next).filter(|_| *allowance > 0) {
            *allowance = allowance.saturating_sub(store.weight(key));
            let stays = if store.kind(key) == Kind::Droppable {
                let name = note_drop(key, store);
                self.sums.remove(key, store);
                store.release(key, pool);
                let list = name.and_then(|name| self.list_name(name, self.cut.kept, store, pool));
                list.inspect(|list| self.sums.add(*list, store))
            } else {
                Some(key)
            };
            if let Some(key) = stays {
                self.entries[self.cut.kept] = key;
                self.cut.kept += 1;
            } else if next < round_end {
                self.round.ahead -= 1;
            }
            next += 1;
        }
        self.entries.drain(self.cut.kept..next);
        if self.cut.kept == self.entries.len() {
            self.end_cut();
        }
    }

    pub(super) fn end_cut(&mut self) {
        (self.cut.hole, self.cut.is_under_way) = (0, false);
    }
}
