//! The sockets whose last write failed because the kernel lacked buffers (`ENOBUFS`), as it often does for a moment on macOS.
//!
//! Such a write counts like one to a full socket. But the socket is not full, so the poller will never report new room. A timer
//! stands in for that report.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mio::Token;

use crate::task::{PendingSet, Task, Tracked};

/// The time between two attempts.
pub(crate) const WRITE_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Each socket shares the list, because TLS writes to a socket without the rest of the engine at hand. Only the engine's thread uses
/// it, but with `Rc` and `RefCell` the engine would not be `Send`.
#[derive(Debug, Clone)]
pub(crate) struct WriteRetries(Arc<Mutex<Tracked<BTreeSet<Token>>>>);

impl WriteRetries {
    pub(super) fn new(pending_set: &PendingSet) -> Self {
        Self(Arc::new(Mutex::new(pending_set.list(&[Task::WriteRetries]))))
    }

    pub(super) fn add(&self, socket: Token) {
        self.list().insert(socket);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.list().is_empty()
    }

    /// Empties the list. A token may belong to a newer socket by now, which a needless wake-up does not harm.
    pub(super) fn take(&self) -> BTreeSet<Token> {
        std::mem::take(&mut **self.list())
    }

    fn list(&self) -> MutexGuard<'_, Tracked<BTreeSet<Token>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
