//! The bound on the shared memory of one engine.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::medium::Fallback;
use super::system::HEADER_BYTES;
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
    no_room: Hint,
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

    pub(super) fn free_bytes(&self) -> u64 {
        self.settings.bytes_max - self.used_bytes()
    }

    /// Returns the memory of a connection that this engine accepts.
    pub(super) fn offered_bytes(&self) -> u64 {
        connection_bytes(self.settings.ring_size())
    }

    /// Takes the memory for one connection.
    pub(super) fn reserve(&self, bytes: u64) -> Result<Reservation, Fallback> {
        self.check_room(bytes)?;
        self.usage.bytes.fetch_add(bytes, Relaxed);
        Ok(Reservation { usage: Arc::clone(&self.usage), bytes })
    }

    /// Fails if the memory for one connection would exceed the bound. The first failure is logged.
    pub(super) fn check_room(&self, bytes: u64) -> Result<(), Fallback> {
        if bytes <= self.free_bytes() {
            return Ok(());
        }
        self.usage.no_room.give(anonymous!(
            "a connection stays on its socket: it needs {} bytes of shared memory, and {} are left; \
             raise `shared_memory_bytes_max`",
            bytes,
            self.free_bytes()
        ));
        Err(Fallback::NoRoom)
    }

    /// Notes that the system would not create, map or pass the memory. The first refusal is logged.
    pub(super) fn note_refusal(&self) -> Fallback {
        self.usage.refusal.give(anonymous!(
            "a connection stays on its socket: the system has refused its shared memory; that needs Linux with \
             `memfd_create`, and room under `ulimit -f`, `-n` and `-v`, and under `-l` after `mlockall`"
        ));
        Fallback::Refused
    }
}

/// Returns the memory of a connection whose two rings have this size.
pub(super) fn connection_bytes(ring_size: usize) -> u64 {
    (HEADER_BYTES + 2 * ring_size) as u64
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.usage.bytes.fetch_sub(self.bytes, Relaxed);
    }
}
