//! Tells a program that has neglected its engine from a process that stood still, as after SIGSTOP. Nothing but another thread can see
//! the difference, so the engines of a process share one that only notes when it runs.

use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::{Duration, Instant};

use wakeful::internal::forks;

use crate::clock::now;
use crate::sync::lock;

/// How long the thread sleeps. Twice this must be less than the shortest stall that is worth explaining.
const TICK: Duration = Duration::from_secs(5);

pub(crate) struct Witness {
    forks: u32,
    /// Since when the thread has run regularly, and when it last did.
    seen: Mutex<(Instant, Instant)>,
}

impl Witness {
    /// Returns the witness of this process. Its thread ends after the last reference.
    pub(crate) fn shared() -> Arc<Self> {
        static SHARED: Mutex<Weak<Witness>> = Mutex::new(Weak::new());
        let mut shared = lock(&SHARED);
        shared.upgrade().filter(|it| it.forks == forks()).unwrap_or_else(|| {
            let new = Arc::new(Self { forks: forks(), seen: Mutex::new((now(), now())) });
            *shared = Arc::downgrade(&new);
            let weak = shared.clone();
            // Without the thread, the process seems to stand still.
            let _ = thread::Builder::new().name("wakeful-witness".into()).spawn(move || {
                while weak.upgrade().map(|it| it.running_since()).is_some() {
                    thread::sleep(TICK);
                }
            });
            new
        })
    }

    /// Returns since when the process has not stood still.
    pub(crate) fn running_since(&self) -> Instant {
        let (since, last) = &mut *lock(&self.seen);
        if std::mem::replace(last, now()) + 2 * TICK < *last {
            *since = *last;
        }
        *since
    }
}
