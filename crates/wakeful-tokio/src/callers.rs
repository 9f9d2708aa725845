//! Tells whether the task that makes a call has an order among other tasks.
//!
//! Tasks on the workers of a multi-threaded runtime have none. But such a runtime can also run a `LocalSet`, whose tasks do, and tokio does
//! not tell the two apart. So only a thread on which a driver has run counts as a worker. All others keep the order of all calls.

use std::cell::Cell;
use std::hash::BuildHasher;

use rustc_hash::FxBuildHasher;
use wakeful::internal::Caller;

thread_local! {
    static IS_ONE_OF_SEVERAL_WORKERS: Cell<bool> = const { Cell::new(false) };
}

/// Notes that this thread is a worker of a runtime with so many.
pub(crate) fn note_worker(workers: usize) {
    IS_ONE_OF_SEVERAL_WORKERS.set(workers > 1);
}

pub(crate) fn present() -> Caller {
    let task = FxBuildHasher.hash_one(tokio::task::try_id());
    if IS_ONE_OF_SEVERAL_WORKERS.get() { Caller::Parallel(task) } else { Caller::Serial(task) }
}
