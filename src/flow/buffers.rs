//! Spare buffers that all connections share, so that an idle connection keeps none.

use std::sync::Once;

/// The most buffers that are kept, and their capacity together.
const SPARES_MAX: usize = 1024;
const BYTES_MAX: usize = 16 << 20;

/// Empty buffers for reuse.
#[derive(Debug, Default)]
pub(crate) struct Buffers {
    spares: Vec<Vec<u8>>,
    bytes: usize,
}

impl Buffers {
    pub(crate) fn take(&mut self) -> Vec<u8> {
        let buffer = self.spares.pop().unwrap_or_default();
        self.bytes -= buffer.capacity();
        buffer
    }

    pub(crate) fn give_back(&mut self, mut buffer: Vec<u8>) {
        if self.spares.len() < SPARES_MAX && self.bytes + buffer.capacity() <= BYTES_MAX {
            buffer.clear();
            self.bytes += buffer.capacity();
            self.spares.push(buffer);
        }
    }
}

/// Keeps glibc from returning the memory of each burst of frames to the system, and faulting it in again for the
/// next. glibc raises its threshold for that to twice the largest mapped block that was freed. The block is never
/// touched, and other allocators ignore it.
#[cold]
pub(super) fn raise_trim_threshold() {
    static DONE: Once = Once::new();
    DONE.call_once(|| drop(std::hint::black_box(Vec::<u8>::with_capacity(BYTES_MAX / 2))));
}

/// A window of this size shows bulk traffic.
pub(super) const BULK_WINDOW: u64 = 1 << 20;
