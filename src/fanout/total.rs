//! The total of a publisher's queues: decides which queue to cut, so that stalled subscribers share their memory.
//!
//! Queues share a message only if they hold the same stretch of the feed. If ten subscribers stall one after another, each
//! keeps the stretch that came when it stalled, and together they take ten bounds. A queue that is cut fills again with the
//! records that another is storing anyway.
//!
//! A queue is cut only if all of these hold:
//!
//! * The queues together exceed [`TOTAL_BOUNDS`] bounds. That includes their lists of losses.
//! * The queue is [stale](Queue::is_stale): its socket has taken nothing for a second, and it has dropped three quarters of a bound
//!   that other stalled queues hold. So a queue whose topics no other has is never cut, because it would only fill with new memory.
//! * Its oldest message is held only by stale queues, so that cutting those frees it. A link that has begun the message does
//!   not count, because it pins only that one.
//!
//! So the total is no hard bound. Queues of different topics add up.

use super::queue::Queue;
use super::store::Store;
use crate::clock::WatchTime;

/// With a lower total, a second subscriber that stalls would already cost the first its backlog. With a higher one, stalled
/// subscribers would take more memory.
const TOTAL_BOUNDS: usize = 2;

#[derive(Default)]
pub(crate) struct Total {
    /// The first message to cut of each stale queue with the slot of that queue, and each begun message. The list is kept only
    /// for its allocation.
    holders: Vec<(u32, Option<usize>)>,
}

impl Total {
    /// Returns the slot of a queue that must be cut. The store must hold no message for the staging buffer.
    pub(crate) fn choose<'a>(
        &mut self,
        queues: impl Iterator<Item = (usize, &'a mut Queue)>,
        store: &Store,
        now: WatchTime,
    ) -> Option<usize> {
        // Abandoned messages are about to be freed, which may be enough.
        if store.queued_weight() / TOTAL_BOUNDS <= store.bound.weight_max || store.has_abandoned() {
            return None;
        }
        self.holders.clear();
        for (slot, queue) in queues {
            self.holders.extend(queue.begun(store).map(|key| (key, None)));
            if queue.is_stale(store, now) {
                self.holders.extend(queue.first_to_cut(store).map(|key| (key, Some(slot))));
            }
        }
        self.holders.sort_unstable();
        let by_message = self.holders.chunk_by(|one, other| one.0 == other.0);
        by_message
            .filter(|holders| holders.len() == store.references(holders[0].0))
            .find_map(|holders| holders.last()?.1)
    }
}
