//! How a poll finds input in shared memory.
//!
//! A link can carry its bytes in two ring buffers, which the poller cannot see. A reader that wants a wake-up *arms*
//! its ring. The writer's next write then disarms the ring and sends a *doorbell*, a byte on the link's socket. That
//! costs both ends system calls, so a busy ring stays unarmed and is scanned instead, as a network driver switches from
//! interrupts to polling.
//!
//! Deadlines treat a link as empty unless a poll has reported it, so one rule must always hold:
//!
//! **A ring is armed, or it is on the *hot list*, which every poll scans.**
//!
//! A doorbell makes a ring hot. All rings are armed before the host may sleep, because input in a hot ring wakes
//! nobody.

use super::input::Unread;
use super::{Direct, Readiness};
use crate::io::poller::Poller;
use crate::io::stream::Stream;

/// The most rings that stay hot after a poll. With more, an idle turn would scan more rings that were busy once. With
/// fewer, more busy connections would pay for doorbells.
const HOT_RINGS_MAX: usize = 16;

impl Direct {
    /// Handles a wake-up of a link with rings. A doorbell can mean input or room.
    #[inline(never)]
    pub(super) fn note_doorbell(&mut self, index: u32) {
        if !self.hot_rings.contains(&index) {
            self.hot_rings.push(index);
        }
        let has_ended = self.links.all[index].stream().is_some_and(Stream::has_ring_input_ended);
        let unread = if has_ended { Unread::UntilEof } else { Unread::Maybe };
        self.note_readiness(index, Readiness { unread, has_room: true });
    }

    #[inline]
    pub(in crate::io) fn has_hot_rings(&self) -> bool {
        !self.hot_rings.is_empty()
    }

    /// Lists the hot rings that have new input. Returns whether there were any.
    #[inline]
    pub(super) fn scan_hot_rings(&mut self) -> bool {
        self.scan_and_arm(0)
    }

    /// Arms all rings, unless one has new input. Returns whether the poll may sleep.
    #[inline(never)]
    pub(in crate::io) fn prepare_sleep(&mut self) -> bool {
        // With input there is no sleep, so arming would only cause needless doorbells.
        if self.scan_hot_rings() {
            return false;
        }
        // Input that arrives between that scan and the arming sends no doorbell, so arming checks again.
        !self.scan_and_arm(self.hot_rings.len())
    }

    /// Adds the input of hot rings to the result of a poll.
    #[inline(never)]
    pub(in crate::io) fn complete_poll(&mut self, poller: &mut Poller) {
        if poller.is_watched() {
            // A host with a poller of its own can sleep after any turn.
            self.scan_and_arm(self.hot_rings.len());
        } else {
            self.scan_and_arm(self.hot_rings.len().saturating_sub(HOT_RINGS_MAX));
            // The host may later ask for the engine's file descriptor and sleep on it. This call only sets a flag,
            // which then makes the descriptor readable. So the host turns once more, and that arms the rings.
            poller.wake();
        }
    }

    /// Lists the hot rings that have new input, and returns whether there were any. Also arms the `arm_count` oldest
    /// rings, which leave the hot list.
    #[inline]
    fn scan_and_arm(&mut self, arm_count: usize) -> bool {
        let mut has_input = false;
        for position in 0..self.hot_rings.len() {
            let index = self.hot_rings[position];
            let should_arm = position < arm_count;
            let stream = self.links.all.at_mut(index).and_then(|link| link.stream_mut());
            if stream.is_some_and(|stream| stream.has_new_ring_input(should_arm)) {
                self.note_readiness(index, Readiness { unread: Unread::Maybe, has_room: false });
                has_input = true;
            }
        }
        if arm_count > 0 {
            self.hot_rings.drain(..arm_count);
        }
        has_input
    }
}
