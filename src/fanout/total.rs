//! The total of a publisher's queues in bytes: decides which queue to cut, so that stalled subscribers share their memory.
//!
//! Queues share a message only if they hold the same stretch of the feed. If ten subscribers stall one after another, each
//! keeps the stretch that came when it stalled, and together they take ten bounds. A queue that is cut fills again with the
//! records that another is storing anyway.
//!
//! A queue is cut only if all of these hold:
//!
//! * The queues together exceed [`TOTAL_BOUNDS`] bounds.
//! * The queue is *stale*: in its present stretch of drops, other queues have put three quarters of a bound of those very
//!   records into their backlogs. A queue whose topics no other has is never stale, and would only fill with new memory.
//! * Its oldest message is held only by stale queues, so that cutting those frees it.
//!
//! So the total is no hard bound. Queues of different topics add up.

use super::queue::Queue;
use super::store::Store;

/// With a lower total, a second subscriber that stalls would already cost the first its backlog. With a higher one, stalled
/// subscribers would take more memory.
const TOTAL_BOUNDS: usize = 2;
/// A queue has a *backlog* from its bound divided by this. With a shorter one, the passing queue of a healthy subscriber would
/// make a slow one stale. With a longer one, a queue that fills up would not be enough to make another stale.
const BACKLOG_DIVISOR: usize = 8;

#[derive(Default)]
pub(crate) struct Total {
    /// The first message to cut of each stale queue, and the slot of that queue. It is kept only for its allocation.
    stale: Vec<(u32, usize)>,
}

impl Total {
    /// Returns whether a queue is so long that the records which it takes widen the hole of those that drop them.
    #[inline]
    pub(crate) fn has_backlog(queue: &Queue, store: &Store) -> bool {
        queue.weight() >= store.bound.weight_max / BACKLOG_DIVISOR
    }

    /// Returns the slot of a queue that must be cut. The store must hold no message for the staging buffer.
    pub(crate) fn choose<'a>(
        &mut self,
        queues: impl Iterator<Item = (usize, &'a mut Queue)>,
        store: &Store,
    ) -> Option<usize> {
        let bound = store.bound.weight_max;
        // Abandoned messages are about to be freed, which may be enough.
        if store.queued_weight() / TOTAL_BOUNDS <= bound || store.has_abandoned() {
            return None;
        }
        let stale = queues.filter(|(_, queue)| queue.hole() >= bound - bound / 4);
        self.stale.clear();
        self.stale.extend(stale.filter_map(|(slot, queue)| Some((queue.first_to_cut(store)?, slot))));
        self.stale.sort_unstable();
        let mut sharers = self.stale.chunk_by(|one, other| one.0 == other.0);
        sharers.find(|queues| queues.len() == store.references(queues[0].0)).map(|queues| queues[0].1)
    }
}
