//! The spare buffers of an engine. All connections and sessions share them, so an idle one keeps none, and an idle
//! engine few. This module must not know what a buffer is for.

use std::mem::MaybeUninit;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use super::memory::has_room_for;
use crate::task::{PendingSet, Task, Tracked};

/// glibc maps a block of this size by itself.
pub(crate) const MAPPED_BYTES: usize = 128 << 10;
/// Buffers are kept by the power of two of their size, up to 128 MiB.
const CLASSES: usize = 28;
/// The class of the largest batch. Larger buffers are kept apart, so that a batch occupies none of them.
const SMALL_CLASS_MAX: usize = 18;
const SMALL_CLASSES: u32 = (2 << SMALL_CLASS_MAX) - 1;
/// The most bytes that are kept in small buffers, in large ones, and in read buffers.
const SMALL_BYTES_MAX: usize = 32 << 20;
const LARGE_BYTES_MAX: usize = 128 << 20;
const READ_BYTES_MAX: usize = 16 << 20;
/// The most read buffers of one size.
const READ_SPARES_MAX: usize = 16;
/// This much stays even if it is not used.
const IDLE_BYTES: usize = 1 << 20;
/// One step frees so many bytes. A buffer counts as at least a thirty-second of that.
const FREED_BYTES_MAX: usize = 256 << 10;
/// If so many bytes wait for their step, further ones are freed at once.
const DISCARDED_BYTES_MAX: usize = 256 << 20;

/// A buffer that may grow large, and leaves the allocator as it found it.
#[derive(Debug, Default)]
pub(crate) struct Block(Vec<u8>);

/// A read buffer. Its length is fixed, and the records in it may share it.
pub(crate) type ReadBuffer = Arc<Block>;

/// Returns unused memory to the system.
type ReleasePages = fn(&mut [MaybeUninit<u8>]);

impl Block {
    /// Empties it, and returns its memory from the offset `from` on to the system, unless it is small.
    fn release(&mut self, from: usize, release_pages: Option<ReleasePages>) {
        self.clear();
        if let Some(release_pages) = release_pages.filter(|_| self.capacity() >= MAPPED_BYTES) {
            release_pages(&mut self.spare_capacity_mut()[from..]);
        }
    }

    /// Empties it, and lowers its capacity to `bytes`. Returns false if the allocator has moved it for that.
    fn shrink_in_place(&mut self, bytes: usize) -> bool {
        let address = self.as_ptr();
        self.clear();
        self.shrink_to(bytes);
        self.as_ptr() == address
    }
}

impl Deref for Block {
    type Target = Vec<u8>;

    #[inline]
    fn deref(&self) -> &Vec<u8> {
        &self.0
    }
}

impl DerefMut for Block {
    #[inline]
    fn deref_mut(&mut self) -> &mut Vec<u8> {
        &mut self.0
    }
}

impl Drop for Block {
    /// After glibc has freed a mapped block, it keeps blocks up to that size for the whole process. So the block
    /// shrinks first.
    #[inline]
    fn drop(&mut self) {
        if self.0.capacity() >= MAPPED_BYTES {
            self.0.clear();
            self.0.shrink_to(1);
            std::hint::black_box(&self.0);
        }
    }
}

/// The spares of one size. The last one is taken next, because it is the most likely to be in the processor's cache.
#[derive(Debug, Default)]
struct Stack<T> {
    spares: Vec<T>,
    /// How many at the bottom were not taken since the last trim.
    unused: usize,
}

impl<T> Stack<T> {
    #[inline]
    fn take(&mut self) -> Option<T> {
        let spare = self.spares.pop();
        self.unused = self.unused.min(self.spares.len());
        spare
    }

    fn trim(&mut self) -> impl Iterator<Item = T> {
        let unused = self.unused;
        self.unused = self.spares.len() - unused;
        self.spares.drain(..unused)
    }
}

#[derive(Debug, Default)]
#[doc(hidden)]
pub struct Pool {
    /// A small buffer that is handed out next. Most traffic needs no other, and no account is kept of this one.
    next: Block,
    /// Empty buffers, and a bit for each class that has some.
    empty: [Stack<Block>; CLASSES],
    stocked: u32,
    /// The capacity of the small ones and of the large ones.
    bytes: [usize; 2],
    read: [Stack<ReadBuffer>; CLASSES],
    read_bytes: usize,
    /// The one read buffer that may wait although little of it is used.
    waiting: Option<ReadBuffer>,
    /// What waits to be freed. Giving 64 MiB back to the system takes milliseconds.
    discarded: Tracked<Vec<Block>>,
    discarded_bytes: usize,
    release_pages: Option<ReleasePages>,
}

impl AsMut<Self> for Pool {
    fn as_mut(&mut self) -> &mut Self {
        self
    }
}

#[inline]
fn class_of(bytes: usize) -> usize {
    bytes.saturating_sub(1).bit_width() as usize
}

/// Returns the class and the size of the smallest read buffer for `bytes`. Sizes lie a little above the powers of two,
/// because payloads often are such a power, and have a head besides.
#[inline]
fn read_class_of(bytes: usize) -> Option<(usize, usize)> {
    let class = class_of(bytes - bytes / 65).max(10);
    let power = 1_usize.checked_shl(class as u32)?;
    Some((class, power + power / 64))
}

impl Pool {
    pub(crate) fn new(pending_set: &PendingSet, release_pages: ReleasePages) -> Self {
        Self {
            discarded: pending_set.list(&[Task::Buffers]),
            release_pages: Some(release_pages),
            ..Self::default()
        }
    }

    /// Returns an empty buffer for content of unknown size: the largest of the small ones.
    #[inline]
    pub(crate) fn take(&mut self) -> Vec<u8> {
        if self.next.capacity() > 0 {
            std::mem::take(&mut self.next.0)
        } else {
            self.take_from((self.stocked & SMALL_CLASSES).checked_ilog2())
        }
    }

    /// Returns an empty buffer that is likely to have room for this many bytes. Allocates nothing.
    #[inline]
    pub(crate) fn take_for(&mut self, bytes: usize) -> Vec<u8> {
        if bytes <= 1 << SMALL_CLASS_MAX {
            return self.take();
        }
        let fitting = self.stocked & u32::MAX << class_of(bytes).min(CLASSES);
        let largest = (self.stocked & !SMALL_CLASSES).checked_ilog2();
        self.take_from(if fitting == 0 { largest } else { Some(fitting.trailing_zeros()) })
    }

    /// Returns an empty buffer with room for this many bytes, and for less than twice as many.
    pub(crate) fn take_exact(&mut self, bytes: usize) -> Vec<u8> {
        self.stock_next();
        let bytes = bytes.max(64);
        let class = Some(class_of(bytes)).filter(|class| *class < CLASSES && self.stocked >> class & 1 == 1);
        let mut buffer = self.take_from(class.map(|class| class as u32));
        buffer.reserve_exact(bytes);
        buffer
    }

    #[inline(never)]
    fn take_from(&mut self, class: Option<u32>) -> Vec<u8> {
        let Some(class) = class.map(|class| class as usize) else { return Vec::new() };
        let stack = &mut self.empty[class];
        let buffer = std::mem::take(&mut stack.take().unwrap_or_default().0);
        self.stocked &= !(u32::from(stack.spares.is_empty()) << class);
        self.bytes[usize::from(class > SMALL_CLASS_MAX)] -= buffer.capacity();
        buffer
    }

    #[inline(always)]
    pub(crate) fn give_back(&mut self, mut buffer: Vec<u8>) {
        buffer.clear();
        let is_largest = || (self.stocked & SMALL_CLASSES) as usize / 4 < buffer.capacity();
        if self.next.capacity() == 0 && buffer.capacity() <= 1 << SMALL_CLASS_MAX && is_largest() {
            self.next.0 = buffer;
        } else {
            self.stock_next();
            self.stock(buffer);
        }
    }

    fn stock_next(&mut self) {
        let buffer = std::mem::take(&mut self.next.0);
        self.stock(buffer);
    }

    fn stock(&mut self, buffer: Vec<u8>) {
        let (size, class) = (buffer.capacity(), class_of(buffer.capacity()));
        let is_large = usize::from(class > SMALL_CLASS_MAX);
        if self.bytes[is_large] + size > [SMALL_BYTES_MAX, LARGE_BYTES_MAX][is_large] {
            self.discard(Block(buffer));
        } else if size > 0 {
            self.bytes[is_large] += size;
            self.stocked |= 1 << class;
            self.empty[class].spares.push(Block(buffer));
            self.discarded.announce();
        }
    }

    /// Returns a read buffer of at least `bytes` that nobody shares, or `None` if there is no memory. A new one takes
    /// none until it is written to.
    #[inline]
    pub(crate) fn take_read(&mut self, bytes: usize) -> Option<ReadBuffer> {
        let (class, size) = read_class_of(bytes)?;
        if let Some(spare) = self.read.get_mut(class).and_then(Stack::take) {
            self.read_bytes -= size;
            return Some(spare);
        }
        Self::new_read(size)
    }

    #[cold]
    fn new_read(size: usize) -> Option<ReadBuffer> {
        // `vec!` cannot fail, so try first.
        has_room_for(size, 1).then(|| Arc::new(Block(vec![0; size])))
    }

    /// Gives up a share of a read buffer. The last share brings the buffer back.
    #[inline]
    pub(crate) fn give_back_read(&mut self, buffer: ReadBuffer) {
        if Arc::strong_count(&buffer) > 1 {
            return;
        }
        let (class, size) = (buffer.len().checked_ilog2().unwrap_or(0) as usize, buffer.len());
        if size <= READ_BYTES_MAX
            && self.read[class].spares.len() < READ_SPARES_MAX
            && (self.read_bytes + size <= READ_BYTES_MAX || self.make_room(class, size))
        {
            self.read_bytes += size;
            self.read[class].spares.push(buffer);
            if self.has_excess() {
                self.discarded.announce();
            }
        } else {
            self.release(buffer);
        }
    }

    /// Returns whether records may wait in a read buffer that they hardly fill. One buffer of the usual size may, which saves a busy
    /// peer's records a copy.
    pub(crate) fn lets_wait(&mut self, buffer: &ReadBuffer) -> bool {
        self.end_waiting();
        buffer.len() <= IDLE_BYTES / 2
            && Arc::ptr_eq(self.waiting.get_or_insert_with(|| buffer.clone()), buffer)
    }

    fn end_waiting(&mut self) {
        if let Some(free) = self.waiting.take_if(|it| Arc::strong_count(it) == 1) {
            self.give_back_read(free);
        }
    }

    /// Discards read buffers of other sizes, because the traffic has changed. Returns whether `size` bytes fit now.
    #[cold]
    fn make_room(&mut self, class: usize, size: usize) -> bool {
        for other in (0..CLASSES).rev().filter(|other| *other != class) {
            while self.read_bytes + size > READ_BYTES_MAX {
                let Some(spare) = self.read[other].take() else { break };
                self.read_bytes -= spare.len();
                self.release(spare);
            }
        }
        self.read_bytes + size <= READ_BYTES_MAX
    }

    #[cold]
    fn release(&mut self, buffer: ReadBuffer) {
        if let Some(block) = Arc::into_inner(buffer) {
            self.discard(block);
        }
    }

    #[cold]
    fn discard(&mut self, mut block: Block) {
        if self.discarded_bytes < DISCARDED_BYTES_MAX && block.capacity() > FREED_BYTES_MAX * 2 {
            self.discarded_bytes += block.capacity();
            self.discarded.push(block);
        } else {
            block.release(0, self.release_pages);
        }
    }

    /// Returns whether more is kept than an idle engine needs.
    pub(crate) fn has_excess(&self) -> bool {
        self.bytes[0] + self.read_bytes > IDLE_BYTES || self.bytes[1] > 0
    }

    /// Discards the buffers that were not needed since the last call.
    pub(crate) fn trim(&mut self) {
        self.stock_next();
        self.end_waiting();

        for class in 0..CLASSES {
            let (bytes, read_bytes) =
                (&mut self.bytes[usize::from(class > SMALL_CLASS_MAX)], &mut self.read_bytes);
            let empty = self.empty[class].trim().inspect(|block| *bytes -= block.capacity());
            let read = self.read[class].trim().inspect(|buffer| *read_bytes -= buffer.len());
            let unused = empty.chain(read.filter_map(Arc::into_inner));
            self.discarded.extend(unused.inspect(|block| self.discarded_bytes += block.capacity()));
            self.stocked &= !(u32::from(self.empty[class].spares.is_empty()) << class);
        }
    }

    pub(crate) fn has_discarded(&self) -> bool {
        !self.discarded.is_empty()
    }

    /// Frees a part of what was discarded.
    pub(crate) fn free_some(&mut self) {
        self.free_some_by(Block::shrink_in_place);
    }

    fn free_some_by(&mut self, shrink_in_place: fn(&mut Block, usize) -> bool) {
        let mut left = FREED_BYTES_MAX;
        while let Some(block) = self.discarded.last_mut().filter(|_| left > 0) {
            let before = block.capacity();
            if before > 2 * FREED_BYTES_MAX {
                block.release(before - FREED_BYTES_MAX, self.release_pages);
                // An allocator that cannot shrink in place would copy the whole rest in each step.
                if !shrink_in_place(block, before - FREED_BYTES_MAX) {
                    block.release(0, self.release_pages);
                    *block = Block::default();
                }
                self.discarded_bytes -= before - block.capacity();
                return;
            }
            block.release(0, self.release_pages);
            self.discarded.pop();
            self.discarded_bytes -= before;
            left = left.saturating_sub(before.max(FREED_BYTES_MAX / 32));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Block, Pool};

    #[test]
    fn records_may_wait_in_one_read_buffer_at_a_time_and_never_in_a_large_one() {
        let mut pool = Pool::default();
        let [large, usual, other] =
            [9 << 20, 256 << 10, 256 << 10].map(|bytes| pool.take_read(bytes).unwrap());
        assert_eq!([&large, &usual, &other, &usual].map(|it| pool.lets_wait(it)), [false, true, false, true]);
        pool.give_back_read(usual);
        assert!(pool.lets_wait(&other));
    }

    #[test]
    fn buffers_that_were_not_needed_between_two_trims_are_freed() {
        let mut pool = Pool::default();
        for bytes in [100, 1 << 20, 2 << 20] {
            pool.give_back(Vec::with_capacity(bytes));
        }
        pool.trim();
        let needed = pool.take_for(2 << 20);
        pool.give_back(needed);
        pool.trim();
        assert!(pool.has_excess());
        assert_eq!([1 << 20, 1 << 20, 0].map(|bytes| pool.take_for(bytes).capacity()), [2 << 20, 0, 0]);
    }

    #[test]
    fn a_buffer_that_is_too_large_to_keep_is_freed_in_steps_once_nobody_shares_it() {
        let mut pool = Pool::default();
        let buffer = pool.take_read(16 << 20).unwrap();
        pool.give_back_read(buffer.clone());
        assert!(!pool.has_discarded() && !pool.has_excess());
        pool.give_back_read(buffer);
        let as_glibc = |block: &mut Block, bytes| {
            block.shrink_in_place(bytes);
            true
        };
        let steps = std::iter::from_fn(|| pool.has_discarded().then(|| pool.free_some_by(as_glibc))).count();
        assert_eq!((steps, pool.discarded_bytes), (64, 0));
    }

    /// The counting allocator of the tests is such an allocator.
    #[test]
    fn an_allocator_that_moves_a_buffer_to_shrink_it_copies_it_only_once() {
        let mut pool = Pool::default();
        let buffer = pool.take_read(16 << 20).unwrap();
        pool.give_back_read(buffer);
        let allocated = allocation_counter::measure(|| {
            while pool.has_discarded() {
                pool.free_some();
            }
        });
        assert!(allocated.bytes_total < 17 << 20 && pool.discarded_bytes == 0, "{allocated:?}");
    }

    #[test]
    fn a_batch_gets_no_large_buffer_and_a_queued_message_none_of_twice_its_size() {
        let mut pool = Pool::default();
        for bytes in [200, 4_000, 1 << 20] {
            pool.give_back(Vec::with_capacity(bytes));
        }
        assert_eq!([1_000, 150].map(|bytes| pool.take_exact(bytes).capacity()), [1_000, 200]);
        assert_eq!([(); 2].map(|()| pool.take().capacity()), [4_000, 0]);
    }
}
