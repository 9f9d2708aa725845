//! How a poll finds input in shared memory. Deadlines treat a link as empty unless a poll has reported it, so one rule must always hold:
//!
//! **A ring is armed, so that new input rings its doorbell, or it is on the *hot list*, which every poll scans.**
//!
//! A doorbell makes a ring hot. While it stays hot, its input needs no system call. All rings are armed before the host may sleep.

use mio::event::Event;

use super::Direct;
use super::input::Unread;
use crate::io::poller::Poller;

/// The most rings that stay hot. The bound keeps an idle turn short, however many connections were busy once.
const HOT_RINGS_MAX: usize = 16;

impl Direct {
    /// Handles a wake-up of a link with rings. A doorbell can mean input or room.
    #[inline(never)]
    pub(super) fn note_doorbell(&mut self, index: u32, event: &Event) {
        if !self.hot_rings.contains(&index) {
            self.hot_rings.push(index);
        }
        let has_ended = event.is_read_closed() || event.is_error();
        self.note_readiness(index, if has_ended { Unread::UntilEof } else { Unread::Maybe }, true);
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
        !self.scan_hot_rings() && !self.scan_and_arm(self.hot_rings.len())
    }

    /// Adds the input of hot rings to the result of a poll.
    #[inline(never)]
    pub(in crate::io) fn complete_poll(&mut self, poller: &mut Poller) {
        if poller.is_watched() {
            // A host with a poller of its own can sleep after any turn.
            self.scan_and_arm(self.hot_rings.len());
        } else {
            self.scan_and_arm(self.hot_rings.len().saturating_sub(HOT_RINGS_MAX));
            // This wake-up is only noted. A host that asks for the descriptor later turns once more, which arms the rings.
            poller.wake();
        }
    }

    /// Lists the hot rings that have new input, and arms the `oldest` ones. Returns whether any had new input.
    #[inline]
    fn scan_and_arm(&mut self, oldest: usize) -> bool {
        let mut has_input = false;
        for at in 0..self.hot_rings.len() {
            let index = self.hot_rings[at];
            let stream = self.links.all.at_mut(index).and_then(|link| link.stream_mut());
            if stream.is_some_and(|it| it.has_new_ring_input(at < oldest)) {
                self.note_readiness(index, Unread::Maybe, false);
                has_input = true;
            }
        }
        if oldest > 0 {
            self.hot_rings.drain(..oldest);
        }
        has_input
    }
}
