//! The lock around the state. A user's closure runs under it, and may drop things that need it. That work is deferred
//! until the closure has returned.
//!
//! The host's logger may need the lock too. So every log line under it must go through `logger: Deferrable`.

use std::mem;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::thread::{self, ThreadId};

use wakeful::internal::Deferral;

use crate::state::State;

type Job = Box<dyn FnOnce(&mut State) + Send>;

pub(crate) struct Lock {
    state: Mutex<State>,
    /// Set by each thread that finds the lock taken.
    is_awaited: AtomicBool,
    /// The thread that runs a user's closure under the lock, and what it has deferred.
    loan: Mutex<Option<(ThreadId, Vec<Job>)>>,
}

/// A panic in a user's closure comes between two calls of the engine, so the state is whole.
fn whole<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Lock {
    pub(crate) fn new(state: State) -> Self {
        Self { state: Mutex::new(state), is_awaited: AtomicBool::new(false), loan: Mutex::new(None) }
    }

    /// Takes the lock. Returns `None` within a user's closure, which has it already.
    #[inline]
    pub(crate) fn lock_unless_lent(&self) -> Option<Locked<'_>> {
        let state = self.state.try_lock().ok().or_else(|| self.wait_unless_lent())?;
        Some(Locked { state: Some(state), _log_lines: Deferral::begin() })
    }

    #[cold]
    fn wait_unless_lent(&self) -> Option<MutexGuard<'_, State>> {
        let is_lent =
            whole(&self.loan).as_ref().is_some_and(|(borrower, _)| *borrower == thread::current().id());
        self.is_awaited.fetch_or(!is_lent, Relaxed);
        (!is_lent).then(|| whole(&self.state))
    }

    /// Returns whether a thread has begun to wait for the lock since the last call of this.
    pub(crate) fn take_awaited(&self) -> bool {
        self.is_awaited.swap(false, Relaxed)
    }

    #[inline]
    pub(crate) fn lock(&self) -> Locked<'_> {
        self.lock_unless_lent()
            .expect("within `Handle::with` or a handler of sessions, use its argument for calls; a logger may call a handle only for the lines of wakeful")
    }

    /// Runs a job now, or after the user's closure that this thread is in.
    pub(crate) fn run_soon(&self, job: impl FnOnce(&mut State) + Send + 'static) {
        if let Some(mut state) = self.lock_unless_lent() {
            job(&mut state);
        } else if let Some((_, jobs)) = &mut *whole(&self.loan) {
            jobs.push(Box::new(job));
        }
    }

    /// Takes the lock for a call that runs a user's closure.
    pub(crate) fn lend<R>(&self, call: impl FnOnce(&mut State) -> R) -> R {
        let mut lent = Lent { lock: self, state: self.lock() };
        *whole(&self.loan) = Some((thread::current().id(), Vec::new()));
        call(&mut lent.state)
    }
}

/// Ends a loan, also after a panic.
struct Lent<'a> {
    lock: &'a Lock,
    state: Locked<'a>,
}

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        let loan = whole(&self.lock.loan).take();
        for job in loan.into_iter().flat_map(|(_, jobs)| jobs) {
            job(&mut self.state);
        }
    }
}

/// The locked state. It wakes tasks and calls the logger only after it has freed the lock, so that neither runs into it.
pub(crate) struct Locked<'a> {
    state: Option<MutexGuard<'a, State>>,
    /// Fields drop in order, so this one must come last.
    _log_lines: Deferral,
}

const IS_HELD: &str = "only the drop frees the lock";

impl Deref for Locked<'_> {
    type Target = State;

    #[inline]
    fn deref(&self) -> &State {
        self.state.as_ref().expect(IS_HELD)
    }
}

impl DerefMut for Locked<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut State {
        self.state.as_mut().expect(IS_HELD)
    }
}

impl Drop for Locked<'_> {
    #[inline]
    fn drop(&mut self) {
        if let Some(state) = self.state.take_if(|state| !state.host.wakeups.is_empty()) {
            free_and_wake(state);
        }
    }
}

fn free_and_wake(mut state: MutexGuard<'_, State>) {
    let wakeups = mem::take(&mut state.host.wakeups);
    drop(state);
    wakeups.into_iter().for_each(Waker::wake);
}
