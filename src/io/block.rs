//! A buffer that may grow large, and leaves the allocator as it found it. This module must not know its content.

use std::ops::{Deref, DerefMut};

/// glibc maps a block of this size by itself.
const MAPPED_BYTES: usize = 128 << 10;

#[derive(Debug, Default)]
pub(super) struct Block(Vec<u8>);

impl Block {
    /// Returns this many zeros, or `None` if there is no memory. They take none until they are overwritten.
    pub(super) fn zeroed(bytes: usize) -> Option<Self> {
        // `vec!` cannot fail, so try first.
        Self::default().try_reserve_exact(bytes).ok()?;
        Some(Self(vec![0; bytes]))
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
