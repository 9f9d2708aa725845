//! Cuts a queue: drops its backlog from the front, in steps. `total.rs` decides when.
//!
//! A cut drops only records of `publish` that the link has not begun. Control messages, losses, records of `try_publish` and
//! replayed messages stay. So does all that precedes a marker, which has promised it. The queue drops new records until the
//! cut has reached its end, so the subscriber misses one stretch of the feed.

use super::entries::Position;
use super::{Queue, list_loss};
use crate::collections::pool::Pool;
use crate::fanout::losses::Loss;
use crate::fanout::store::{EntryKind, Store};

/// The progress of a cut.
#[derive(Default)]
pub(super) struct Cut {
    /// The entries before this position are known to stay.
    kept_end: Position,
    pub(super) is_under_way: bool,
}

impl Queue {
    /// Returns the key of the first message that a cut would drop.
    pub(in crate::fanout) fn first_to_cut(&mut self, store: &Store) -> Option<u32> {
        let promised = self.entries.ahead_of(self.cut.kept_end.max(self.marker_end));
        let mut index = promised.max(self.begun(store).count());
        let keys = self.entries.keys();
        index += keys.range(index..).take_while(|key| store.kind(**key) != EntryKind::Droppable).count();
        self.cut.kept_end = self.entries.position_at(index);
        keys.get(index).copied()
    }

    pub(crate) fn begin_cut(&mut self) {
        self.cut.is_under_way = true;
    }

    pub(crate) fn is_being_cut(&self) -> bool {
        self.cut.is_under_way
    }

    /// Continues the cut until it has dropped the weight in `allowance`, which it lowers. `note_drop` gets the key of each
    /// dropped message, and returns the loss that must take its place.
    pub(crate) fn cut_some(
        &mut self,
        allowance: &mut usize,
        store: &mut Store,
        pool: &mut Pool,
        mut note_drop: impl FnMut(u32, &Store) -> Option<Loss>,
    ) {
        self.first_to_cut(store);
        let goes_on = |key, store: &Store| {
            let has_allowance = *allowance > 0;
            *allowance = allowance.saturating_sub(store.weight(key));
            has_allowance
        };
        let cut = |key, previous, store: &mut Store, pool: &mut Pool| match store.kind(key) {
            EntryKind::Droppable => list_loss(&mut self.names, note_drop(key, store)?, previous, store, pool),
            _ => Some(key),
        };
        let from = self.entries.ahead_of(self.cut.kept_end);
        let freed = self.entries.rewrite(from, &mut self.round.end, (store, pool), goes_on, cut);
        self.cut.kept_end = self.entries.position_at(freed.start);
        if self.cut.kept_end == self.entries.end() {
            self.end_cut();
        }
        self.review(store);
    }

    pub(super) fn end_cut(&mut self) {
        self.cut.is_under_way = false;
        self.stall.close_hole();
    }
}
