//! Spare buffers that all connections share, so that an idle connection keeps none.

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
