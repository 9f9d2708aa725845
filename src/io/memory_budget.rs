//! The bound on the shared memory of one engine.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::config::SharedMemory;

/// All clones share one count. The count is atomic only so that an engine can move to another thread.
#[derive(Debug, Clone, Default)]
pub(crate) struct MemoryBudget {
    pub(crate) settings: SharedMemory,
    used_bytes: Arc<AtomicU64>,
}

/// A part of the budget, which returns when this is dropped.
#[derive(Debug)]
pub(super) struct Reservation {
    used_bytes: Arc<AtomicU64>,
    bytes: u64,
}

impl MemoryBudget {
    pub(crate) fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Relaxed)
    }

    pub(super) fn reserve(&self, bytes: usize) -> Option<Reservation> {
        let bytes = bytes as u64;
        (bytes <= self.settings.bytes_max - self.used_bytes()).then(|| {
            self.used_bytes.fetch_add(bytes, Relaxed);
            Reservation { used_bytes: Arc::clone(&self.used_bytes), bytes }
        })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.used_bytes.fetch_sub(self.bytes, Relaxed);
    }
}
