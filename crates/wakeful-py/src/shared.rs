//! Who may use an engine now: the lock, the checks for a close and a fork, and the threads that wait. `helper.rs` is the engine's own thread.
//!
//! No Python code runs while the lock is held. So a signal handler, a finalizer or a handler of `logging` may make calls.

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, TryLockError, Weak};
use std::thread::{self, Thread, ThreadId};
use std::time::{Duration, Instant};

use pyo3::exceptions::PySystemExit;
use pyo3::prelude::*;
use wakeful as w;
use wakeful::internal::forks;

use crate::clock::now;
use crate::closing::{self, Linger, Step};
use crate::state::{self, State};
use crate::sync::lock;
use crate::waiters::Want;
use crate::{errors, logs};

mod helper;

/// A signal that comes just before a wait, or goes to another thread, does not end it. So waits are cut into slices.
const SLICE: Duration = Duration::from_millis(250);
/// Only the main thread runs signal handlers, so the others sleep for longer. Each wake-up interrupts the leader.
const SLEEP_MAX: Duration = Duration::from_secs(60);
const LEVELS_APART: Duration = Duration::from_secs(1);

/// The parts of `Shared::usage`: any number of calls, and the wait of the leader.
const CALLING: u32 = 1;
const WAITING: u32 = 1 << 31;

/// It is locked only while its thread is attached to the interpreter, so `os.fork` cannot copy it while it is locked.
static ENGINES: Mutex<Vec<Weak<Shared>>> = Mutex::new(Vec::new());
/// The thread that ends the interpreter.
static EXITING: OnceLock<ThreadId> = OnceLock::new();

/// Returns whether this process has an engine that is open.
#[pyfunction]
pub(crate) fn has_engines() -> bool {
    engines().iter().any(|it| it.check().is_ok())
}

/// Ends the connections of all engines in order, when the interpreter exits.
#[pyfunction]
pub(crate) fn close_all(py: Python<'_>) -> PyResult<()> {
    let _ = EXITING.set(thread::current().id());
    // After Ctrl-C the other engines close too, but without waiting for their backlogs.
    let mut result = Ok(());
    for shared in engines() {
        let closed = shared.close(py, result.is_err().then_some(Duration::ZERO));
        result = result.and(closed.map(drop));
    }
    result
}

fn is_main_thread(py: Python<'_>) -> PyResult<bool> {
    thread_local! {
        /// The answer, and the number of forks before it. The thread that forks becomes the child's main thread.
        static KNOWN: Cell<Option<(bool, u32)>> = const { Cell::new(None) };
    }
    if let Some((is_main, _)) = KNOWN.get().filter(|(_, known_at)| *known_at == forks()) {
        return Ok(is_main);
    }
    let threading = py.import("threading")?;
    let is_main =
        threading.call_method0("main_thread")?.getattr("ident")?.eq(threading.call_method0("get_ident")?)?;
    KNOWN.set(Some((is_main, forks())));
    Ok(is_main)
}

fn engines() -> Vec<Arc<Shared>> {
    lock(&ENGINES).iter().filter_map(Weak::upgrade).collect()
}

pub(crate) struct Shared {
    state: Mutex<Option<Box<State>>>,
    waker: w::Waker,
    abandoned: Sender<w::ReplyToken>,
    forks: u32,
    /// What the program does with the engine.
    usage: AtomicU32,
    calls: AtomicU32,
    is_closed: AtomicBool,
    /// The result of every close.
    unconfirmed: OnceLock<u64>,
    /// Whether the program has not taken the log for long, because it never waits, or a hint is waiting.
    is_log_overdue: AtomicBool,
    pub(crate) is_woken: AtomicBool,
    /// When a close must give up, whatever its time-out.
    closes_by: Mutex<Option<Instant>>,
    /// The threads that sleep beside the leader.
    sleepers: Mutex<HashMap<ThreadId, Thread>>,
    this: Weak<Self>,
    thread: OnceLock<Thread>,
    /// Whether the thread always stands in. Otherwise it does only while `may_have_backlog`.
    has_thread: bool,
    may_have_backlog: AtomicBool,
    /// Whether an event loop has left the end of a burst for the next flush.
    has_deferred: AtomicBool,
    is_parked: AtomicBool,
}

/// The program's use of the engine. It ends when this is dropped.
struct Use<'a>(&'a Shared, u32);

impl Drop for Use<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.usage.fetch_sub(self.1, SeqCst);
        if self.0.is_parked.load(SeqCst) {
            self.0.unpark();
        }
    }
}

impl Shared {
    pub(crate) fn new(
        mut state: State,
        abandoned: Sender<w::ReplyToken>,
        has_thread: bool,
    ) -> PyResult<Arc<Self>> {
        state.inbox.may_suggest_thread = !has_thread;
        let shared = Arc::new_cyclic(|this| Self {
            waker: state.engine.waker(),
            state: Mutex::new(Some(Box::new(state))),
            abandoned,
            forks: forks(),
            usage: AtomicU32::new(0),
            calls: AtomicU32::new(0),
            is_closed: AtomicBool::new(false),
            unconfirmed: OnceLock::new(),
            is_log_overdue: AtomicBool::new(false),
            is_woken: AtomicBool::new(false),
            closes_by: Mutex::default(),
            sleepers: Mutex::default(),
            this: Weak::clone(this),
            thread: OnceLock::new(),
            has_thread,
            may_have_backlog: AtomicBool::new(false),
            has_deferred: AtomicBool::new(false),
            is_parked: AtomicBool::new(false),
        });
        if has_thread {
            shared.start_thread(Self::stand_in).map_err(errors::io)?;
        }
        let mut engines = lock(&ENGINES);
        engines.retain(|engine| engine.strong_count() > 0);
        engines.push(Arc::downgrade(&shared));
        Ok(shared)
    }

    #[inline]
    pub(crate) fn is_forked(&self) -> bool {
        self.forks != forks()
    }

    /// Returns whether this process has closed the engine.
    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(SeqCst) && !self.is_forked()
    }

    #[inline]
    pub(crate) fn check(&self) -> PyResult<()> {
        if self.is_forked() {
            Err(errors::ForkedError::new_err(
                "the engine belongs to the parent process: make a new one after the fork (under uWSGI, set `lazy-apps`)",
            ))
        } else if self.is_closed() {
            Err(closed())
        } else {
            Ok(())
        }
    }

    #[inline]
    fn has_leader(&self) -> bool {
        self.usage.load(SeqCst) & WAITING != 0
    }

    #[inline]
    fn begin_call(&self) -> PyResult<Use<'_>> {
        self.check()?;
        self.usage.fetch_add(CALLING, SeqCst);
        Ok(self.count_use(CALLING))
    }

    /// Makes this thread the leader, unless another one is.
    #[inline]
    fn begin_wait(&self) -> PyResult<Option<Use<'_>>> {
        self.check()?;
        Ok((self.usage.fetch_or(WAITING, SeqCst) & WAITING == 0).then(|| self.count_use(WAITING)))
    }

    /// The helper only looks whether the count changes, so two threads may count as one.
    #[inline]
    fn count_use(&self, usage: u32) -> Use<'_> {
        self.calls.store(self.calls.load(Relaxed).wrapping_add(1), Relaxed);
        Use(self, usage)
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
        let _use = self.begin_call()?;
        let mut guard = self.take_over();
        let state = guard.as_deref_mut().ok_or_else(closed)?;
        let result = work(state);
        self.review_log(state);
        if std::mem::take(&mut state.may_have_backlog) && !self.has_thread {
            self.call_helper(state);
        }
        Ok(result)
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
            let result = work(state);
            state.note_change();
            result
        })?;
        self.log(py)?;
        result
    }

    /// Waits without the GIL until there is work, and does it, unless another thread does. Returns at once if the wish is met,
    /// which closes the gap in which another thread may have done that work. Then runs Python's signal handlers.
    pub(crate) fn step(&self, py: Python<'_>, timeout: Option<Duration>, want: Want) -> PyResult<()> {
        let at_most = |limit| timeout.map_or(limit, |timeout| timeout.min(limit));
        // This can release the GIL, so it comes before the decision.
        let slice = if self.has_leader() && !is_main_thread(py)? { SLEEP_MAX } else { SLICE };
        let stepped = self.begin_wait().and_then(|leading| match leading {
            Some(_use) => self.lead(py, at_most(SLICE), want),
            None => self.follow(py, at_most(slice), want),
        });
        if !self.has_leader() {
            lock(&self.sleepers).values().take(1).for_each(Thread::unpark);
        }
        stepped?;
        self.log(py)?;
        py.check_signals()
    }

    fn is_woken_for(&self, want: Want) -> bool {
        self.is_closed() || matches!(want, Want::EventOrWake) && self.is_woken.load(SeqCst)
    }

    #[inline]
    fn lead(&self, py: Python<'_>, timeout: Duration, want: Want) -> PyResult<()> {
        let stepped = py.detach(|| {
            let mut guard = self.take_over();
            let Some(state) = guard.as_deref_mut() else { return Ok(()) };
            state.accepts_until = None;
            // The call of another thread goes first: it is attached to the interpreter while it waits for the lock.
            let may_step =
                !want.is_met(&state.inbox) && !self.is_woken_for(want) && self.usage.load(SeqCst) == WAITING;
            if may_step { state.step(Some(timeout)) } else { Ok(()) }
        });
        stepped.map_err(errors::io)
    }

    /// Sleeps beside the leader. Each use of the lock would end the leader's wait, so this takes it only once.
    #[cold]
    fn follow(&self, py: Python<'_>, timeout: Duration, want: Want) -> PyResult<()> {
        let add = |state: &mut State| (!want.is_met(&state.inbox)).then(|| state.followers.add(want));
        let (Some(follower), end) = (self.with(add)?, now() + timeout) else { return Ok(()) };
        lock(&self.sleepers).insert(follower.thread.id(), follower.thread.clone());
        while self.has_leader() && !follower.is_met.load(SeqCst) && !self.is_woken_for(want) {
            let Some(left) = end.checked_duration_since(now()) else { break };
            py.detach(|| thread::park_timeout(left));
        }
        lock(&self.sleepers).remove(&follower.thread.id());
        Ok(())
    }

    /// Hands the waiting lines to `logging`.
    pub(crate) fn log(&self, py: Python<'_>) -> PyResult<()> {
        self.log_by(py, logs::emit)
    }

    fn log_by(&self, py: Python<'_>, emit: fn(Python<'_>, Vec<logs::Line>) -> PyResult<()>) -> PyResult<()> {
        // If the engine is closed, its lines are those of the close.
        let Ok((lines, is_level_old)) = self.with(|state| {
            logs::collect(&mut state.lines);
            state.may_have_logged = false;
            state.has_hint = false;
            let is_level_old = state.turned_at.saturating_duration_since(state.levelled_at) >= LEVELS_APART;
            if is_level_old {
                state.levelled_at = state.turned_at;
            }
            (std::mem::take(&mut state.lines), is_level_old)
        }) else {
            return Ok(());
        };
        if !lines.is_empty() {
            emit(py, lines)?;
        }
        if is_level_old { logs::follow_level(py) } else { Ok(()) }
    }

    #[inline]
    fn review_log(&self, state: &mut State) {
        // A call or a flush can give a hint outside any turn, on a thread that never turns.
        state.has_hint |= logs::are_waiting() && logs::collect(&mut state.lines);
        let is_old = self.has_thread && state.turned_at >= state.levelled_at + 2 * LEVELS_APART;
        self.is_log_overdue.store(is_old || state.has_hint, Relaxed);
    }

    /// Hands overdue lines over before a call that sends. Its caller may hold a lock that a handler needs.
    #[inline]
    pub(crate) fn log_earlier(&self, py: Python<'_>) -> PyResult<()> {
        if self.is_log_overdue.load(Relaxed) { self.log_aside(py) } else { Ok(()) }
    }

    #[cold]
    fn log_aside(&self, py: Python<'_>) -> PyResult<()> {
        // A handler may work only on the program's own thread. So a hint goes alone, and the other lines keep their usual way.
        match self
            .with(|state| std::mem::take(&mut state.has_hint).then(|| logs::take_hints(&mut state.lines)))
        {
            Ok(Some(hints)) => logs::emit_aside(py, hints),
            _ if self.has_thread => self.log_by(py, logs::emit_aside),
            _ => Ok(()),
        }
    }

    pub(crate) fn wake(&self) -> PyResult<()> {
        self.check()?;
        self.is_woken.store(true, SeqCst);
        self.waker.wake();
        lock(&self.sleepers).values().for_each(Thread::unpark);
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
        lock(&self.sleepers).values().for_each(Thread::unpark);
    }

    /// Lets the present or next close wait for at most this long from now. Any thread may call this.
    pub(crate) fn limit_close(&self, time: Duration) {
        if !self.is_forked() {
            let (end, mut closes_by) = (now() + time, lock(&self.closes_by));
            *closes_by = Some(closes_by.map_or(end, |earlier| earlier.min(end)));
        }
    }

    /// Refuses all further calls, and waits for the backlog. Fails if a signal handler raises.
    pub(crate) fn linger(
        &self,
        py: Python<'_>,
        timeout: Option<Duration>,
        is_interrupted: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<Step> {
        self.begin_close();
        // Whoever else gets the lock from now on sees the close, and does not wait. Only a second close waits for it.
        self.waker.wake();
        let linger = Linger::new(timeout);
        let engines = engines();
        loop {
            let step = py.detach(|| {
                let end = *lock(&self.closes_by);
                let step =
                    lock(&self.state).as_deref_mut().map_or(Step::Done, |state| linger.step(state, end));
                for other in engines.iter().filter(|_| step == Step::Waiting) {
                    other.help_out();
                }
                step
            });
            if step != Step::Waiting {
                return Ok(step);
            }
            py.check_signals()?;
            if let Some(is_interrupted) = is_interrupted
                && is_interrupted.call0()?.is_truthy()?
            {
                self.limit_close(Duration::ZERO);
            }
        }
    }

    /// Waits for the backlog, stops the engine, and frees all that it holds. Any thread may call this. Returns the
    /// number of messages that were never confirmed.
    pub(crate) fn close(self: &Arc<Self>, py: Python<'_>, timeout: Option<Duration>) -> PyResult<u64> {
        self.close_unless(py, timeout, None)
    }

    /// Closes, but waits no longer once `is_interrupted()` is true.
    pub(crate) fn close_unless(
        self: &Arc<Self>,
        py: Python<'_>,
        timeout: Option<Duration>,
        is_interrupted: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<u64> {
        if self.is_forked() {
            // The fork may have copied the engine in the middle of a turn, so not even its destructor may run.
            std::mem::forget(Arc::clone(self));
            return Ok(0);
        }
        let signalled = self.linger(py, timeout, is_interrupted);
        let (unconfirmed, lines) = py.detach(|| {
            let mut guard = lock(&self.state);
            let (unconfirmed, lines) = guard.take().map_or_default(|state| closing::finish(*state));
            (*self.unconfirmed.get_or_init(|| unconfirmed), lines)
        });
        let logged = if lines.is_empty() { Ok(()) } else { logs::emit(py, lines) };
        signalled.and(logged).map(|()| unconfirmed)
    }

    /// Turns an engine that nobody runs. The thread that closes its peer may be the one that it waits for.
    fn help_out(&self) {
        if self.is_forked() || self.is_closed() || self.has_thread || self.usage.load(SeqCst) != 0 {
            return;
        }
        if let Some(state) = self.state.try_lock().as_deref_mut().ok().and_then(Option::as_deref_mut) {
            if state.inbox.is_crowded() {
                return state.keep_alive(now());
            }
            // Its next wait reports a failed poller.
            let _ = state.turn(Some(state::BUDGET));
            state.ring();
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
