//! Keeps the heap from shrinking between the windows of a stream on libzmq.
//!
//! libzmq allocates each frame anew. Flow control lets all frames of a window be free at one moment, and glibc then returns the
//! end of its heap to the system. Each page of the next window would cost a fault. So the frame at the highest address stays
//! allocated for a moment, as the frames in a full queue would.

use std::ops::RangeInclusive;

use super::frame::Frame;

/// Smaller frames do not fill a window, and larger ones are not worth their memory.
pub(super) const FRAME_BYTES_MIN: usize = 16 << 10;
const FRAME_BYTES: RangeInclusive<usize> = FRAME_BYTES_MIN..=2 << 20;
/// Frames that lie further apart are not in one heap.
const HEAP_BYTES: usize = 64 << 20;

/// The frame that stays, of those that one thread allocates.
#[derive(Debug, Default)]
pub(super) struct Anchor(Option<Frame>);

impl Anchor {
    /// Returns whether a frame of this size could serve.
    pub(super) fn may_take(bytes: usize) -> bool {
        FRAME_BYTES.contains(&bytes)
    }

    /// Takes a frame that is no longer needed, if it has a higher address in the heap. Returns whether it has.
    pub(super) fn offer(&mut self, frame: &mut Frame) -> bool {
        let at = frame.as_ptr().addr();
        // A frame that is mapped by itself lies far above the heap.
        let is_better = |kept: usize| if at.abs_diff(kept) < HEAP_BYTES { at > kept } else { at < kept };
        let takes =
            Self::may_take(frame.len()) && self.0.as_ref().is_none_or(|kept| is_better(kept.as_ptr().addr()));
        if takes {
            self.0 = Some(std::mem::replace(frame, Frame::new()));
        }
        takes
    }
}

/// The anchors of the frames that this thread sends, and of those that libzmq's thread has received.
#[derive(Debug, Default)]
pub(crate) struct Anchors {
    pub(super) sent: Anchor,
    pub(super) received: Anchor,
}

impl Anchors {
    #[inline]
    pub(crate) fn has_any(&self) -> bool {
        self.sent.0.is_some() || self.received.0.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::{Anchor, Frame};

    #[test]
    fn of_the_frames_of_one_heap_the_highest_stays_and_the_others_are_left_whole() {
        let mut frames: Vec<_> = (0..8).map(|_| Frame::from(&[7; 20_000][..])).collect();
        let (highest, mut anchor) = (frames.iter().map(|it| it.as_ptr()).max(), Anchor::default());
        for frame in &mut frames {
            let is_taken = anchor.offer(frame);
            assert_eq!(frame.len(), if is_taken { 0 } else { 20_000 });
        }
        assert_eq!(anchor.0.as_ref().map(|it| it.as_ptr()), highest);
    }

    #[test]
    fn a_small_frame_and_a_huge_one_do_not_stay() {
        let mut anchor = Anchor::default();
        for bytes in [0, (16 << 10) - 1, (2 << 20) + 1] {
            assert!(!anchor.offer(&mut Frame::from(&vec![0; bytes][..])) && anchor.0.is_none(), "{bytes}");
        }
    }
}
