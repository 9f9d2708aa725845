//! Cleans up after a subscriber whose link has ended: counts its records as dropped at once, and frees its queue and its
//! filters in steps.

use super::Publisher;
use super::markers::Markers;
use super::replay::Replay;
use crate::collections::pool::Pool;
use crate::fanout::Recount;

/// How many filters of departed subscribers one step removes. More would lengthen the step. With fewer, the filters
/// would take memory and be matched for more steps.
const REMOVALS_PER_STEP: usize = 64;
/// How much of a departed subscriber's queue one step frees, as a weight in bytes. More would lengthen the step. With less,
/// the messages would take memory for more steps.
const RELEASED_PER_STEP: usize = 256 << 10;

impl Publisher {
    /// Removes a subscriber whose link has ended. It may have thousands of filters and queued messages, so
    /// [`Publisher::step_upkeep`] removes those in steps, and then frees the slot.
    pub(in crate::io::direct) fn remove(&mut self, slot: u32, pool: &mut Pool) {
        let subscriber = &mut self.subscribers[slot as usize];
        subscriber.link = None;
        self.connected[subscriber.form()] -= 1;
        let was_counted = subscriber.filter_wait.take().is_none();
        if was_counted {
            self.count -= 1;
            self.changes.push(self.count);
        }
        self.drop_queue(slot, pool);
        self.drop_staged(slot);
        self.departed.push(slot);
    }

    /// Drops the queue, the replays and the marker of a subscriber whose link can carry nothing more.
    pub(super) fn drop_queue(&mut self, slot: u32, pool: &mut Pool) {
        let subscriber = &mut self.subscribers[slot as usize];
        subscriber.replay = Replay::default();
        subscriber.markers = Markers::default();
        subscriber.recount = Recount::default();
        let records = subscriber.queue.abandon(&mut self.store);
        subscriber.dropped += records;
        self.dropped += records;
        // A closing publisher gets no more upkeep.
        if self.is_closing {
            self.store.free_abandoned(usize::MAX, pool);
        }
    }

    /// Drops the staged messages of a subscriber whose link can carry nothing more.
    #[cold]
    pub(super) fn drop_staged(&mut self, slot: u32) {
        let subscriber = &mut self.subscribers[slot as usize];
        let staging = &self.stagings[subscriber.form()];
        let messages = subscriber.staged.drain(..).flatten().map(|index| staging.messages[index as usize]);
        let records: u64 = messages.map(|message| u64::from(message.contents.records)).sum();
        subscriber.dropped += records;
        self.dropped += records;
    }

    /// Takes one step of the clean-up. Returns whether more is left.
    pub(super) fn step_departures(&mut self, pool: &mut Pool) -> bool {
        self.clean_up_departed(REMOVALS_PER_STEP);
        self.store.free_abandoned(RELEASED_PER_STEP, pool);
        !self.departed.is_empty() || self.store.has_abandoned()
    }

    /// Removes up to `most` filters of departed subscribers. A slot is freed only after its last filter, or the next
    /// subscriber in that slot would inherit the rest.
    pub(super) fn clean_up_departed(&mut self, most: usize) {
        for _ in 0..most {
            let Some(&slot) = self.departed.last() else { return };
            if let Some((prefix, _)) = self.subscribers[slot as usize].filters.pop_first() {
                self.filters.remove(&prefix, slot);
            } else {
                self.subscribers.remove(slot as usize);
                self.departed.pop();
            }
        }
    }
}
