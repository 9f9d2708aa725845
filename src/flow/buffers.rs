//! Spare buffers that all connections share, so that an idle connection keeps none, and an idle engine few.

/// The most buffers of each class that are kept.
const SPARES_MAX: usize = 1024;
/// The largest capacity of a small buffer. The largest pack fits it.
const SMALL_BYTES_MAX: usize = 256 << 10;
/// The most capacity that is kept of small buffers, and of large ones.
const BYTES_MAX: [usize; 2] = [16 << 20, 64 << 20];
/// This much stays even if it is not used.
const IDLE_BYTES: usize = 1 << 20;

/// Empty buffers for reuse. Large ones are kept apart, so that a pack occupies none of them.
#[derive(Debug, Default)]
pub(crate) struct Buffers([Spares; 2]);

#[derive(Debug, Default)]
struct Spares {
    /// The last one is taken next.
    stack: Vec<Vec<u8>>,
    bytes: usize,
    /// How many buffers at the bottom of the stack were not taken since the last trim.
    unused: usize,
}

impl Buffers {
    pub(crate) fn take(&mut self) -> Vec<u8> {
        self.take_for(0)
    }

    /// Returns a buffer that is likely to have room for this many bytes. Allocates nothing.
    pub(crate) fn take_for(&mut self, bytes: usize) -> Vec<u8> {
        let spares = &mut self.0[usize::from(bytes > SMALL_BYTES_MAX)];
        let buffer = spares.stack.pop().unwrap_or_default();
        spares.bytes -= buffer.capacity();
        spares.unused = spares.unused.min(spares.stack.len());
        buffer
    }

    pub(crate) fn give_back(&mut self, mut buffer: Vec<u8>) {
        let class = usize::from(buffer.capacity() > SMALL_BYTES_MAX);
        let spares = &mut self.0[class];
        buffer.clear();
        if spares.stack.len() < SPARES_MAX && spares.bytes + buffer.capacity() <= BYTES_MAX[class] {
            spares.bytes += buffer.capacity();
            spares.stack.push(buffer);
        } else {
            free(buffer);
        }
    }

    /// Returns whether more is kept than an idle engine needs.
    #[inline]
    pub(crate) fn has_excess(&self) -> bool {
        self.0[0].bytes > IDLE_BYTES || self.0[1].bytes > 0
    }

    /// Frees the buffers that were not needed since the last call.
    pub(crate) fn trim(&mut self) {
        for spares in &mut self.0 {
            for buffer in spares.stack.drain(..spares.unused) {
                spares.bytes -= buffer.capacity();
                free(buffer);
            }
            spares.unused = spares.stack.len();
        }
    }
}

/// Frees an empty buffer. After glibc has freed a large block, it keeps blocks up to that size for the whole
/// process. So the block shrinks first.
fn free(mut buffer: Vec<u8>) {
    if buffer.capacity() > SMALL_BYTES_MAX {
        buffer.shrink_to(1);
    }
    drop(std::hint::black_box(buffer));
}
