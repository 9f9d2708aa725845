//! Cuts a queue: drops its backlog from the front, in steps. `total.rs` decides when.
//!
//! A cut drops only records of `publish` that the link has not begun. Control messages, names, records of `try_publish` and
//! replayed messages stay. So does all that precedes a marker, which has promised it. The queue drops new records until the
//! cut has reached its end, so the subscriber misses one stretch of the feed.

use super::Queue;
use crate::collections::pool::Pool;
use crate::fanout::names::Name;
use crate::fanout::store::{Kind, Store};

/// The progress of a cut.
#[derive(Default)]
pub(super) struct Cut {
    /// How many entries at the front are known to stay.
    pub(super) kept: usize,
    pub(super) is_under_way: bool,
}

impl Queue {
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
        self.cut.is_under_way = false;
        self.stall.close_hole();
    }
}
