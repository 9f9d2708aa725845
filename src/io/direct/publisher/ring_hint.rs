//! Warns if a ring in shared memory is too small for the messages of a `keep_latest` publisher.
//!
//! A subscriber can skip to the newest message only if that is in its ring. If the ring holds just one or two camera
//! frames, the newest waits at the publisher, and the subscriber gets older ones although it reads all that has arrived.

use super::{Publisher, Recipient};
use crate::config::SharedMemory;
use crate::io::direct::link::Link;
use crate::io::memory_budget::connection_bytes;
use crate::io::shared::Shared;
use crate::logs::anonymous;
use crate::wire::zmtp;

/// How many messages of each topic a ring should hold. With fewer, the advice would not serve a reader that takes every
/// fifth frame and is sometimes late. With more, a subscriber that has merely stalled would more often cause the hint.
const MESSAGES_PER_TOPIC: usize = 8;
/// The average size is taken over this many topics. With more, publishing to a stalled subscriber would get slower.
const TOPICS_MAX: usize = 64;

impl Publisher {
    /// Looks at a subscriber's ring, before its staged messages are queued.
    #[inline]
    pub(super) fn check_ring(&self, shared: &Shared, link: &Link, slot: u32) {
        if self.keeps_latest && link.has_rings() && link.is_full() {
            self.note_full_ring(slot, shared.memory_budget.settings.ring_size());
        }
    }

    /// Notes that a subscriber's ring is full.
    ///
    /// A message that streams through before the next of its topic does no harm. So the hint waits until the topic at the
    /// head of the queue comes again. The queue then has one message of each topic that was published in between.
    #[cold]
    fn note_full_ring(&self, slot: u32, ring_size: usize) {
        let subscriber @ Recipient { queue, staged, .. } = &self.subscribers[slot as usize];
        let staging = &self.stagings[subscriber.form()];
        let Some(oldest_topic) = queue.messages(&self.store).next().map(zmtp::head_of) else { return };
        let mut topics =
            staged.iter().cloned().flatten().map(|index| zmtp::head_of(staging.message_bytes(index)));
        if !topics.any(|topic| topic == oldest_topic) || !queue.is_oldest_of_its_own(oldest_topic) {
            return;
        }
        let sampled: usize = queue.messages(&self.store).take(TOPICS_MAX).map(<[u8]>::len).sum();
        let bytes = (sampled / queue.len().min(TOPICS_MAX)).saturating_mul(queue.len());
        if bytes.saturating_mul(MESSAGES_PER_TOPIC) > ring_size {
            self.give_ring_hint(ring_size, bytes);
        }
    }

    /// Names a better size for a ring that is too small. One message of each topic takes `bytes` in all.
    fn give_ring_hint(&self, ring_size: usize, bytes: usize) {
        let advised =
            bytes.saturating_mul(MESSAGES_PER_TOPIC).min(SharedMemory::RING_BYTES_MAX).next_power_of_two();
        if advised > ring_size {
            self.ring_hint.give(anonymous!(
                "Fanout {}: a subscriber may get old records, because its ring of {} bytes is full, and one record of each \
                 topic takes about {}; if that subscriber has `keep_latest` too, set `ring_bytes` to {} here, and allow {} MiB \
                 for each connection in `shared_memory_bytes_max` at both ends",
                self.channel,
                ring_size,
                bytes,
                advised,
                connection_bytes(advised).div_ceil(1 << 20)
            ));
        } else {
            self.ring_hint.give(anonymous!(
                "Fanout {}: a subscriber may get old records, because its ring of {} bytes is full, and one record of each \
                 topic takes about {}; `ring_bytes` is at its maximum, so publish smaller records, or fewer topics on each \
                 channel",
                self.channel,
                ring_size,
                bytes
            ));
        }
    }
}
