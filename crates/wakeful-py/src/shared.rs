//! Who may use an engine now: the lock, the checks for a close, a fork and a second thread, and the engine's own thread.
//!
//! No Python code runs while the lock is held. So a signal handler, a finalizer or a handler of `logging` may make calls.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, TryLockError, Weak};
use std::thread::{self, Thread, ThreadId};
use std::time::Duration;

use pyo3::exceptions::PySystemExit;
use pyo3::prelude::*;
use wakeful as w;

use crate::state::{self, REST, State};
use crate::{errors, logs};

/// The engine's own thread takes over when the program has made no call for so long.
const HANDOVER: Duration = Duration::from_millis(1);
/// A signal that comes just before a wait, or goes to another thread, does not end it. So waits are cut into slices.
const SLICE: Duration = Duration::from_millis(250);
const LEVELS_APART: Duration = Duration::from_secs(1);

const IDLE: u8 = 0;
const CALLING: u8 = 1;
const WAITING: u8 = 2;

/// The number of forks that lie between the first process and this one.
static FORKS: AtomicU32 = AtomicU32::new(0);
/// It is locked only under the GIL, so no fork can copy it while it is locked.
static ENGINES: Mutex<Vec<Weak<Shared>>> = Mutex::new(Vec::new());
/// The thread that ends the interpreter.
static EXITING: OnceLock<ThreadId> = OnceLock::new();

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[pyfunction]
pub(crate) fn note_fork() {
    FORKS.fetch_add(1, Relaxed);
}

/// Ends the connections of all engines in order, when the interpreter exits.
#[pyfunction]
pub(crate) fn close_all(py: Python<'_>) -> PyResult<()> {
    let _ = EXITING.set(thread::current().id());
    let engines = std::mem::take(&mut *lock(&ENGINES));
    engines.iter().filter_map(Weak::upgrade).try_for_each(|shared| shared.close(py))
}

pub(crate) struct Shared {
    state: Mutex<Option<Box<State>>>,
    waker: w::Waker,
    abandoned: Sender<w::ReplyToken>,
    forks: u32,
    /// What the program does with the engine.
    usage: AtomicU8,
    calls: AtomicU32,
    is_closed: AtomicBool,
    pub(crate) is_woken: AtomicBool,
    thread: OnceLock<Thread>,
    is_parked: AtomicBool,
}

/// The program's use of the engine. It ends when this is dropped.
struct Use<'a>(&'a Shared);

impl Drop for Use<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.usage.store(IDLE, SeqCst);
        if self.0.is_parked.load(SeqCst) {
            self.0.unpark();
        }
    }
}

impl Shared {
    pub(crate) fn new(
        state: State,
        abandoned: Sender<w::ReplyToken>,
        has_thread: bool,
    ) -> PyResult<Arc<Self>> {
        let shared = Arc::new(Self {
            waker: state.engine.waker(),
            state: Mutex::new(Some(Box::new(state))),
            abandoned,
            forks: FORKS.load(Relaxed),
            usage: AtomicU8::new(IDLE),
            calls: AtomicU32::new(0),
            is_closed: AtomicBool::new(false),
            is_woken: AtomicBool::new(false),
            thread: OnceLock::new(),
            is_parked: AtomicBool::new(false),
        });
        if has_thread {
            let own = Arc::clone(&shared);
            let thread = thread::Builder::new().name("wakeful".into()).spawn(move || own.stand_in());
            let _ = shared.thread.set(thread.map_err(errors::io)?.thread().clone());
        }
        let mut engines = lock(&ENGINES);
        engines.retain(|engine| engine.strong_count() > 0);
        engines.push(Arc::downgrade(&shared));
        Ok(shared)
    }

    #[inline]
    pub(crate) fn is_forked(&self) -> bool {
        self.forks != FORKS.load(Relaxed)
    }

    /// Returns whether this process has closed the engine.
    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(SeqCst) && !self.is_forked()
    }

    #[inline]
    pub(crate) fn check(&self) -> PyResult<()> {
        if self.is_forked() {
            Err(errors::ForkedError::new_err("the engine belongs to the parent process: make a new one"))
        } else if self.is_closed() {
            Err(closed())
        } else {
            Ok(())
        }
    }

    #[inline]
    fn begin(&self, usage: u8) -> PyResult<Use<'_>> {
        self.check()?;
        if self.usage.compare_exchange(IDLE, usage, SeqCst, SeqCst).is_err() {
            return Err(errors::in_use());
        }
        self.calls.store(self.calls.load(Relaxed).wrapping_add(1), Relaxed);
        Ok(Use(self))
    }

    /// Takes the lock. Whoever has it needs no GIL, and lets go when it is woken.
    #[inline]
    fn take_over(&self) -> MutexGuard<'_, Option<Box<State>>> {
        match self.state.try_lock() {
            Ok(state) => state,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => {
                self.waker.wake();
                lock(&self.state)
            }
        }
    }

    /// Does something that never waits.
    #[inline]
    pub(crate) fn with<T>(&self, work: impl FnOnce(&mut State) -> T) -> PyResult<T> {
        let _use = self.begin(CALLING)?;
        self.take_over().as_deref_mut().map(work).ok_or_else(closed)
    }

    /// Does the same as `with`, for a call that is rare and may log.
    pub(crate) fn manage<T>(
        &self,
        py: Python<'_>,
        work: impl FnOnce(&mut State) -> PyResult<T>,
    ) -> PyResult<T> {
        logs::follow_level(py)?;
        let result = self.with(|state| {
            state.may_have_logged = true;
            work(state)
        })?;
        self.log(py)?;
        result
    }

    /// Waits without the GIL until there is work, and does it. Returns at once if `is_done`, which closes the gap in
    /// which the engine's own thread may have done that work. Then runs Python's signal handlers.
    pub(crate) fn step(
        &self,
        py: Python<'_>,
        timeout: Option<Duration>,
        is_done: impl FnOnce(&State) -> bool + Send,
    ) -> PyResult<()> {
        let timeout = timeout.map_or(SLICE, |timeout| timeout.min(SLICE));
        let usage = self.begin(WAITING)?;
        let stepped = py.detach(|| match self.take_over().as_deref_mut() {
            Some(state) if !is_done(state) && !self.is_closed() => state.step(Some(timeout)),
            _ => Ok(()),
        });
        drop(usage);
        stepped.map_err(errors::io)?;
        self.log(py)?;
        py.check_signals()
    }

    /// Hands the waiting lines to `logging`.
    pub(crate) fn log(&self, py: Python<'_>) -> PyResult<()> {
        // If the engine is closed or in use, its lines are another call's.
        let Ok((lines, is_level_old)) = self.with(|state| {
            logs::collect(&mut state.lines);
            state.may_have_logged = false;
            let is_level_old = state.turned_at.saturating_duration_since(state.levelled_at) >= LEVELS_APART;
            if is_level_old {
                state.levelled_at = state.turned_at;
            }
            (std::mem::take(&mut state.lines), is_level_old)
        }) else {
            return Ok(());
        };
        if !lines.is_empty() {
            logs::emit(py, lines)?;
        }
        if is_level_old { logs::follow_level(py) } else { Ok(()) }
    }

    pub(crate) fn wake(&self) -> PyResult<()> {
        self.check()?;
        self.is_woken.store(true, SeqCst);
        self.waker.wake();
        Ok(())
    }

    /// Has a request declined. A finalizer calls this, on any thread and at any time.
    pub(crate) fn abandon(&self, token: w::ReplyToken) {
        if !self.is_forked() && self.abandoned.send(token).is_ok() {
            self.waker.wake();
        }
    }

    fn unpark(&self) {
        self.thread.get().inspect(|thread| thread.unpark());
    }

    /// Refuses all further calls.
    pub(crate) fn begin_close(&self) {
        self.is_closed.store(true, SeqCst);
        self.unpark();
    }

    /// Stops the engine, and frees all that it holds. Any thread may call this.
    pub(crate) fn close(self: &Arc<Self>, py: Python<'_>) -> PyResult<()> {
        if self.is_forked() {
            // The fork may have copied the engine in the middle of a turn, so not even its destructor may run.
            std::mem::forget(Arc::clone(self));
            return Ok(());
        }
        self.begin_close();
        let mut lines = Vec::new();
        py.detach(|| {
            // Whoever else gets the lock from now on sees the close, and does not wait. A second close waits here
            // until the sockets are gone.
            let mut guard = self.take_over();
            if let Some(mut state) = guard.take() {
                state.settle();
                lines = std::mem::take(&mut state.lines);
            }
        });
        logs::collect(&mut lines);
        if lines.is_empty() { Ok(()) } else { logs::emit(py, lines) }
    }

    /// The engine's own thread. It runs the loop whenever the program does not, so a busy program pays for no handover.
    fn stand_in(&self) {
        while !self.is_closed() {
            let calls = self.calls.load(Relaxed);
            thread::sleep(HANDOVER);
            if self.calls.load(Relaxed) != calls {
                continue;
            }
            self.is_parked.store(true, SeqCst);
            if self.usage.load(SeqCst) == WAITING && !self.is_closed() {
                thread::park();
            }
            self.is_parked.store(false, SeqCst);
            if self.calls.load(Relaxed) == calls {
                self.run_while_idle();
            }
        }
    }

    fn run_while_idle(&self) {
        let Ok(mut guard) = self.state.try_lock() else { return };
        let Some(state) = guard.as_deref_mut() else { return };
        while self.usage.load(SeqCst) == IDLE && !self.is_closed() {
            let is_resting = state.inbox.wants_rest();
            if is_resting && state::now().saturating_duration_since(state.turned_at) < REST {
                state.engine.flush();
                return;
            }
            if state.step(None).is_err() {
                return;
            }
            // This thread keeps the due times itself.
            if state.has_news() {
                state.ring();
            }
        }
    }
}

fn closed() -> PyErr {
    // A daemon thread that outlives the engines ends without a traceback.
    if EXITING.get().is_some_and(|exiting| *exiting != thread::current().id()) {
        return PySystemExit::new_err(());
    }
    errors::ClosedError::new_err("the engine is closed")
}
