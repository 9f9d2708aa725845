//! What lies beneath the sockets of both transports and beneath sessions: the poller, the listening sockets, the spare
//! buffers, and the size of a step.

use mio::Registry;

use super::acceptor::Acceptors;
use super::anchor::Anchors;
use super::error::IoError;
use super::memory_budget::MemoryBudget;
use super::poller::Poller;
use super::system;
use crate::clock::WatchTime;
use crate::collections::pool::Pool;
use crate::config::Network;
use crate::task::{PendingSet, Task, Tracked};

/// Under a strict budget, one step reads or writes about this much.
pub(crate) const STEP_BYTES: usize = 64 << 10;
/// A read or write takes about as long as so many more bytes in it.
pub(super) const CALL_BYTES: usize = 16 << 10;

/// So does a visit to a queue, if it then writes nothing.
pub(crate) const VISIT_BYTES: usize = 512;

/// The end of what one step may write.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Quota(u64);

impl Quota {
    pub(crate) const NONE: Self = Self(0);
}

pub(crate) struct Shared {
    pub(crate) poller: Poller,
    pub(crate) acceptors: Acceptors,
    pub(crate) network: Network,
    pub(crate) memory_budget: MemoryBudget,
    pub(crate) pending_set: PendingSet,
    pub(crate) pool: Pool,
    pub(crate) anchors: Tracked<Anchors>,
    /// [`STEP_BYTES`], or `usize::MAX` while writing is not under the budget.
    pub(crate) step_bytes: usize,
    /// The published records that newer ones have replaced in the queues of publishers.
    pub(crate) replaced: u64,
    /// Whether a beacon waits for its writes. A subscriber's step then completes a message, because only that shows that its
    /// publisher lives.
    pub(crate) has_beacon: bool,
    /// The watched time of the last turn.
    pub(crate) watched: WatchTime,
    /// The cost of all writes so far, in bytes.
    written: u64,
}

impl Shared {
    pub(super) fn new(is_strict: bool) -> Result<Self, IoError> {
        let pending_set = PendingSet::default();
        Ok(Self {
            poller: Poller::new(is_strict, &pending_set)?,
            acceptors: Acceptors::new(&pending_set),
            network: Network::default(),
            memory_budget: MemoryBudget::default(),
            pool: Pool::new(&pending_set, system::release_pages),
            anchors: pending_set.list(&[Task::Buffers]),
            pending_set,
            step_bytes: if is_strict { STEP_BYTES } else { usize::MAX },
            replaced: 0,
            has_beacon: false,
            watched: WatchTime::START,
            written: 0,
        })
    }

    pub(super) fn registry(&self) -> &Registry {
        self.poller.registry()
    }

    /// Returns whether more memory is kept than an idle engine needs.
    #[inline]
    pub(crate) fn has_excess(&self) -> bool {
        self.pool.has_excess() || self.anchors.has_any()
    }

    /// Lets go of the anchors, and of the buffers that were not needed since the last call.
    pub(crate) fn trim(&mut self) {
        *self.anchors = Anchors::default();
        self.pool.trim();
    }

    /// Frees all spare memory at once.
    pub(crate) fn free_spares(&mut self) {
        (self.pool, *self.anchors) =
            (Pool::new(&self.pending_set, system::release_pages), Anchors::default());
    }

    /// Returns whether writing is under the budget.
    pub(crate) fn is_strict(&self) -> bool {
        self.step_bytes != usize::MAX
    }

    /// Does `work` with steps of at least so many bytes.
    #[inline]
    pub(super) fn with_steps_of<T>(&mut self, bytes: usize, work: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.step_bytes;
        self.step_bytes = before.max(bytes);
        let result = work(self);
        self.step_bytes = before;
        result
    }

    /// Begins a step.
    #[inline]
    pub(crate) fn quota(&self) -> Quota {
        Quota(self.written.saturating_add(self.step_bytes as u64))
    }

    /// Returns whether a step may begin another write.
    pub(crate) fn allows(&self, quota: Quota) -> bool {
        self.written < quota.0
    }

    pub(crate) fn count_write(&mut self, bytes: usize) {
        self.count_work(CALL_BYTES + bytes);
    }

    /// Counts other work of a step, which takes as long as writing so many bytes.
    pub(crate) fn count_work(&mut self, bytes: usize) {
        self.written += bytes as u64;
    }
}
