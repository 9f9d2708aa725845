//! Spare buffers that all links share, so that an idle link keeps none. This module must not know a socket.

use std::sync::Arc;

use crate::io::block::Block;
use crate::io::framed::Buffer;

/// The smallest read buffer has about 2^10 bytes.
const CLASS_MIN: u32 = 10;
const CLASSES: usize = 14;
/// The most spare read buffers of one size, and the most bytes in all of them.
const SPARES_MAX: usize = 64;
const BYTES_MAX: usize = 16 << 20;
/// The most spare buffers for output, and the most bytes in all of them.
const RESTS_MAX: usize = 64;
const REST_BYTES_MAX: usize = 16 << 20;
/// This much stays even if it is not used.
const IDLE_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Pool {
    /// Read buffers by size. A held record may still share one. It is free again when that record is handled.
    classes: [Vec<Buffer>; CLASSES],
    bytes: usize,
    rests: Vec<Block>,
    rest_bytes: usize,
    /// How many buffers at the bottom of each class, and of `rests`, were not taken since the last trim.
    unused: [usize; CLASSES],
    unused_rests: usize,
}

/// Returns the class and the size of the smallest buffer for `bytes`. Sizes lie a little above the powers of two,
/// because payloads often are such a power, and have a head besides.
pub(super) fn class_of(bytes: usize) -> Option<(usize, usize)> {
    let power = (bytes - bytes / 65).checked_next_power_of_two()?.max(1 << CLASS_MIN);
    Some(((power.ilog2() - CLASS_MIN) as usize, power + power / 64))
}

impl Pool {
    /// Returns a buffer of at least `bytes` that nobody shares, or `None` if there is no memory.
    #[inline]
    pub(super) fn take(&mut self, bytes: usize) -> Option<Buffer> {
        let (class, size) = class_of(bytes)?;
        if let Some(spares) = self.classes.get_mut(class) {
            // The buffer that was used last is the most likely to be in the processor's cache.
            if let Some(at) = spares.iter().rposition(|spare| Arc::strong_count(spare) == 1) {
                self.bytes -= size;
                self.unused[class] = self.unused[class].min(at);
                return Some(spares.remove(at));
            }
        }
        Block::zeroed(size).map(Arc::new)
    }

    #[inline]
    pub(super) fn give_back(&mut self, buffer: Buffer) {
        let Some((class, size)) = class_of(buffer.len()).filter(|(class, _)| *class < CLASSES) else {
            return;
        };
        if self.classes[class].len() < SPARES_MAX
            && (self.bytes + size <= BYTES_MAX || self.make_room(class, size))
        {
            self.bytes += size;
            self.classes[class].push(buffer);
        }
    }

    /// Frees spares of other sizes, because the traffic has changed. Returns whether `size` bytes fit now.
    #[cold]
    fn make_room(&mut self, class: usize, size: usize) -> bool {
        for other in (0..CLASSES).rev().filter(|other| *other != class) {
            while self.bytes + size > BYTES_MAX {
                let Some(spare) = self.classes[other].pop() else { break };
                self.bytes -= spare.len();
            }
        }
        self.bytes + size <= BYTES_MAX
    }

    /// Returns an empty buffer for output.
    #[inline]
    pub(super) fn take_rest(&mut self) -> Block {
        let rest = self.rests.pop().unwrap_or_default();
        self.rest_bytes -= rest.capacity();
        self.unused_rests = self.unused_rests.min(self.rests.len());
        rest
    }

    #[inline]
    pub(super) fn give_back_rest(&mut self, mut rest: Block) {
        if self.rests.len() < RESTS_MAX && (1..=REST_BYTES_MAX - self.rest_bytes).contains(&rest.capacity()) {
            rest.clear();
            self.rest_bytes += rest.capacity();
            self.rests.push(rest);
        }
    }

    #[inline]
    pub(super) fn has_excess(&self) -> bool {
        self.bytes + self.rest_bytes > IDLE_BYTES
    }

    /// Frees the buffers that were not needed since the last call.
    pub(super) fn trim(&mut self) {
        for (spares, unused) in self.classes.iter_mut().zip(&mut self.unused) {
            self.bytes -= spares.drain(..spares.len().min(*unused)).map(|spare| spare.len()).sum::<usize>();
            *unused = spares.len();
        }
        self.rest_bytes -= self.rests.drain(..self.unused_rests).map(|rest| rest.capacity()).sum::<usize>();
        self.unused_rests = self.rests.len();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_class_fits_its_bytes_and_a_buffer_returns_to_its_class(bytes in 0..1_usize << 30) {
            let (class, size) = class_of(bytes).unwrap();
            prop_assert!(size >= bytes && size <= (2 * bytes).max(1040));
            prop_assert_eq!(class_of(size), Some((class, size)));
            prop_assert_eq!(class_of(size + 1).unwrap().0, class + 1);
        }
    }

    #[test]
    fn a_buffer_is_reused_only_when_no_record_shares_it() {
        let mut pool = Pool::default();
        let held = pool.take(5000).unwrap();
        let place = Arc::as_ptr(&held);
        pool.give_back(held.clone());
        assert_ne!(Arc::as_ptr(&pool.take(5000).unwrap()), place);
        drop(held);
        assert_eq!(Arc::as_ptr(&pool.take(5000).unwrap()), place);
    }

    #[test]
    fn the_spares_stay_within_their_bound_and_follow_the_traffic() {
        let mut pool = Pool::default();
        for bytes in [1 << 20, 256 << 10] {
            let taken: Vec<_> = (0..100).map(|_| pool.take(bytes).unwrap()).collect();
            for buffer in taken {
                pool.give_back(buffer);
            }
            assert!(pool.classes[class_of(bytes).unwrap().0].len() * bytes > BYTES_MAX * 3 / 4);
            assert_eq!(pool.bytes, pool.classes.iter().flatten().map(|spare| spare.len()).sum::<usize>());
            assert!(pool.bytes <= BYTES_MAX);
        }
        pool.trim();
        let used = pool.take(256 << 10).unwrap();
        pool.give_back(used);
        pool.trim();
        assert_eq!((pool.classes.iter().flatten().count(), pool.has_excess()), (1, false));
    }
}
