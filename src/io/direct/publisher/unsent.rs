//! Limits how many unsent bytes the kernel holds for a subscriber. A message in the kernel can be neither replaced nor
//! overtaken, so `keep_latest` and replays want little there.

use super::Publisher;
use crate::fanout::ROUND_BYTES_MAX;
use crate::io::direct::link::Links;

/// The argument of [`limit_unsent`](crate::io::stream::Stream::limit_unsent) that removes the limit.
const NO_UNSENT_LIMIT: u32 = 0;
/// The lowest limit on unsent bytes in the kernel under `keep_latest`. With more, a slow subscriber would get more
/// stale messages. With less, the kernel would run dry sooner between two turns.
const LATEST_UNSENT_BYTES_MIN: usize = 16 << 10;
/// The largest power of two that fits the `int` of the socket option.
const LATEST_UNSENT_BYTES_MAX: usize = 1 << 30;

impl Publisher {
    /// Under `keep_latest`, lets the kernel hold only about one staging buffer unsent, because a message in the kernel
    /// can no longer be replaced. The limit only grows, in powers of two, so it costs few system calls.
    #[inline]
    pub(super) fn limit_unsent_for_latest(&mut self, links: &Links, slot: u32, link: u32) {
        if !self.keeps_latest {
            return;
        }
        let subscriber = &mut self.subscribers[slot as usize];
        let Some(stream) = links.all[link].stream() else { return };
        let bytes = self.stagings[subscriber.form()]
            .bytes
            .len()
            .clamp(LATEST_UNSENT_BYTES_MIN, LATEST_UNSENT_BYTES_MAX);
        let limit = bytes.next_power_of_two() as u32;
        if limit > subscriber.unsent_max {
            stream.limit_unsent(limit);
            subscriber.unsent_max = limit;
        }
    }

    /// Limits the kernel's unsent bytes to one round during a replay, and lifts the limit afterwards. Otherwise the
    /// kernel would take round after round, and new messages would wait behind megabytes.
    pub(super) fn limit_kernel_queue(&self, links: &Links, slot: u32) {
        // `keep_latest` has a permanent limit of its own.
        if self.keeps_latest {
            return;
        }
        let subscriber = &self.subscribers[slot as usize];
        let Some(stream) = subscriber.stream(links) else { return };
        // A closing publisher has no new messages, and must hand over all that it can before its deadline.
        let is_paced = !subscriber.replay.is_over() && !self.is_closing;
        stream.limit_unsent(if is_paced { ROUND_BYTES_MAX as u32 } else { NO_UNSENT_LIMIT });
    }

    /// Lifts the limit of a replay, which serves only latency, and must not cost a message that the kernel could take.
    /// The limit of `keep_latest` stays, because there the host prefers fresh messages.
    pub(super) fn lift_limit_of_replay(&self, links: &Links, slot: u32) {
        if self.retained.is_some()
            && !self.keeps_latest
            && let Some(stream) = self.subscribers[slot as usize].stream(links)
        {
            stream.limit_unsent(NO_UNSENT_LIMIT);
        }
    }
}
