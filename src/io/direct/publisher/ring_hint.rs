//! Warns if a ring in shared memory is too small for the messages of a `keep_latest` publisher.
//!
//! A subscriber can skip to the newest message only if that is in its ring. If the ring holds just one or two camera
//! frames, the newest waits at the publisher, and the subscriber gets older ones although it reads all that has arrived.

use super::Publisher;
use crate::config::SharedMemory;
use crate::io::memory_budget::connection_bytes;
use crate::logs::anonymous;
use crate::wire::zmtp;

/// How many messages a ring should hold. With fewer, the advice would not serve a reader that takes every fifth frame and
/// is sometimes late. With more, a subscriber that has merely stalled would more often cause the hint.
const MESSAGES_PER_RING: usize = 8;

impl Publisher {
    /// Notes that a subscriber's ring is full. Gives the hint if a staged message is large for that ring, and the previous
    /// message of its topic has not left yet. A message that streams through before the next one does no harm.
    #[cold]
    pub(super) fn note_full_ring(&self, slot: u32, ring_size: usize) {
        let subscriber = &self.subscribers[slot as usize];
        let Some(latest) = &subscriber.latest else { return };
        for index in subscriber.staged.iter().cloned().flatten() {
            let message = self.staging.message_bytes(index);
            let advised = message
                .len()
                .saturating_mul(MESSAGES_PER_RING)
                .min(SharedMemory::RING_BYTES_MAX)
                .next_power_of_two();
            if advised > ring_size
                && latest.position_of(zmtp::head_of(message), subscriber.queue.len()).is_some()
            {
                self.ring_hint.give(anonymous!(
                    "Fanout {}: a subscriber gets old records, because its ring of {} bytes is too small for records of \
                     {} bytes; set `ring_bytes` to {} here, and allow {} for each connection in \
                     `shared_memory_bytes_max` at both ends",
                    self.channel,
                    ring_size,
                    message.len(),
                    advised,
                    connection_bytes(advised)
                ));
            }
        }
    }
}
