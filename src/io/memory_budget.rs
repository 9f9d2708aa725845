//! The bound on the shared memory of one engine.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::config::SharedMemory;
use crate::logs::{Hint, anonymous};

/// All clones share one [`Usage`].
#[derive(Debug, Clone, Default)]
pub(crate) struct MemoryBudget {
    pub(crate) settings: SharedMemory,
    usage: Arc<Usage>,
}

/// The count is atomic only so that an engine can move to another thread.
#[derive(Debug, Default)]
struct Usage {
    bytes: AtomicU64,
    refusal: Hint,
}

/// A part of the budget, which returns when this is dropped.
#[derive(Debug)]
pub(super) struct Reservation {
    usage: Arc<Usage>,
    bytes: u64,
}

impl MemoryBudget {
    pub(crate) fn is_on(&self) -> bool {
        self.settings.bytes_max > 0
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.usage.bytes.load(Relaxed)
    }

    /// Takes the memory for one connection. The first refusal is logged.
    pub(super) fn reserve(&self, bytes: usize) -> Option<Reservation> {
        let bytes = bytes as u64;
        let free = self.settings.bytes_max - self.used_bytes();
        if bytes <= free {
            self.usage.bytes.fetch_add(bytes, Relaxed);
            return Some(Reservation { usage: Arc::clone(&self.usage), bytes });
        }
        self.usage.refusal.give(anonymous!(
            "a connection stays on its socket: it needs {} bytes of shared memory, and {} are left; \
             raise `shared_memory_bytes_max`",
            bytes,
            free
        ));
        None
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.usage.bytes.fetch_sub(self.bytes, Relaxed);
    }
}
