//! Stands in for the library's shared memory. loom fails a run in which two threads race for a cell.

use std::rc::Rc;

use loom::cell::Cell;
pub use loom::sync::atomic::AtomicU64 as Word;

#[derive(Debug, Clone)]
pub struct Mapping {
    words: Rc<[Word]>,
    data: Rc<[Cell<u8>]>,
}

impl Mapping {
    pub fn new(data_bytes: usize) -> Self {
        Self {
            words: (0..6).map(|_| Word::new(0)).collect(),
            data: (0..data_bytes).map(|_| Cell::new(0)).collect(),
        }
    }

    pub fn word(&self, index: usize) -> &Word {
        &self.words[index]
    }

    pub fn copy_in(&mut self, offset: usize, from: &[u8]) {
        for (cell, byte) in self.data[offset..][..from.len()].iter().zip(from) {
            cell.set(*byte);
        }
    }

    pub fn copy_out(&self, offset: usize, into: &mut [u8]) {
        for (cell, byte) in self.data[offset..][..into.len()].iter().zip(into) {
            *byte = cell.get();
        }
    }
}
