//! The clock of a test's engines.
//!
//! `turn_at` sets the time of probes and deadlines. But an engine reads its own clock for budgets and for short waits, such as
//! the 200 ms of a stop. With the real clock, a busy machine would cut turns short, and would end a wait while the awaited
//! thread has not run yet. So the engines of the kit read this clock instead, which advances in three ways only:
//!
//! * Each reading takes a [tick](set_tick), which stands for the engine's own work.
//! * A slow handler calls [`spend`].
//! * A sleep of the test, in an engine or in a wait of the kit, counts if all other threads of the test were asleep, too.
//!   Time in which one of them then waits for a processor does not count. An engine waits up to 50 ms for those threads
//!   to fall asleep, and then its sleep counts anyway.
//!
//! Each thread that makes engines has its own clock. If an engine moves to another thread, real time passes for it there.

use std::cell::{Cell, OnceCell};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use wakeful::EngineBuilder;
use wakeful::internal::{TestClock, with_test_clock};

use crate::threads::{self, Rest};
use crate::{Stopwatch, ms};

/// How long a sleeping engine first waits for the test's other threads. After that its sleep counts anyway, or a thread that
/// floods would keep a stop waiting for ever.
const REST_TIME_MAX: Duration = ms(50);

#[derive(Debug)]
struct Clock {
    thread: ThreadId,
    origin: Instant,
    nanos: AtomicU64,
}

/// The sleep of an engine in its poller.
struct Sleep {
    others: Rest,
    /// How long the other threads had waited for a processor before it.
    waited_before: Duration,
    stopwatch: Stopwatch,
    time_max: Duration,
}

impl Sleep {
    /// Returns how long the sleep would have lasted on an idle machine.
    fn end(self) -> Duration {
        let slept = self.stopwatch.elapsed().min(self.time_max);
        slept.saturating_sub(self.others.waited().saturating_sub(self.waited_before))
    }
}

thread_local! {
    static IS_REAL: Cell<bool> = const { Cell::new(false) };
    static TICK: Cell<Duration> = const { Cell::new(Duration::from_micros(2)) };
    static COUNTS_SLEEPS: Cell<bool> = const { Cell::new(true) };
    static OWN: OnceCell<&'static Clock> = const { OnceCell::new() };
    /// The sleep that an engine has announced. The next reading ends it.
    static SLEEP: Cell<Option<Sleep>> = const { Cell::new(None) };
    /// When this thread first read the clock of another thread.
    static BORROWED_AT: OnceCell<Instant> = const { OnceCell::new() };
}

fn own() -> &'static Clock {
    let start = || Clock { thread: thread::current().id(), origin: Instant::now(), nanos: AtomicU64::new(0) };
    OWN.with(|own| *own.get_or_init(|| Box::leak(Box::new(start()))))
}

impl Clock {
    fn is_own(&self) -> bool {
        self.thread == thread::current().id()
    }

    fn advance(&self, time: Duration) {
        self.nanos.fetch_add(time.as_nanos().try_into().unwrap(), Relaxed);
    }

    fn shown(&self) -> Instant {
        self.origin + Duration::from_nanos(self.nanos.load(Relaxed))
    }
}

impl TestClock for Clock {
    fn now(&self) -> Instant {
        if !self.is_own() {
            return self.shown() + BORROWED_AT.with(|at| at.get_or_init(Instant::now).elapsed());
        }
        let slept = SLEEP.take().map_or(Duration::ZERO, Sleep::end);
        self.advance(TICK.get() + slept);
        self.shown()
    }

    fn before_sleep(&self, time_max: Duration) {
        if !self.is_own() || !counts_sleeps() {
            return;
        }
        let begin = Instant::now();
        let others = loop {
            match threads::rest() {
                Some(others) => break others,
                None if begin.elapsed() > REST_TIME_MAX => break Rest::default(),
                None => thread::sleep(Duration::from_micros(50)),
            }
        };
        let waited_before = others.waited();
        SLEEP.set(Some(Sleep { others, waited_before, stopwatch: Stopwatch::start(), time_max }));
    }
}

/// Gives all further engines of this thread the real clock. Use it if the test involves another process or a thread that keeps
/// real time. The result must then hold on a machine of any speed.
pub fn in_real_time(_why: &str) {
    IS_REAL.set(true);
}

pub(crate) fn is_real() -> bool {
    IS_REAL.get()
}

/// Sets the time of each further reading, for a test of what a turn does when its steps exceed its budget. An engine reads the
/// clock about once in each step. The default is 2 µs, so the default budget of a turn has 1,000 steps.
pub fn set_tick(time: Duration) {
    TICK.set(time);
}

/// Runs `work`, and counts none of its sleeps. Use this to count allocations, because looking at the other threads allocates.
pub fn without_sleeps<T>(work: impl FnOnce() -> T) -> T {
    COUNTS_SLEEPS.set(false);
    let result = work();
    COUNTS_SLEEPS.set(true);
    result
}

pub(crate) fn counts_sleeps() -> bool {
    COUNTS_SLEEPS.get() && OWN.with(|own| own.get().is_some())
}

/// Gives an engine the clock of this thread.
pub(crate) fn attach(builder: EngineBuilder) -> EngineBuilder {
    if is_real() { builder } else { with_test_clock(builder, own()) }
}

/// Reads the clock of this thread's engines.
pub fn now() -> Instant {
    if is_real() { Instant::now() } else { own().now() }
}

/// Lets time pass for this thread's engines, as a slow handler or a busy host does.
pub fn spend(time: Duration) {
    if is_real() { thread::sleep(time) } else { own().advance(time) }
}

/// Counts `time` that the test has slept, after all its other threads had gone to sleep.
pub(crate) fn count_idle(time: Duration) {
    if counts_sleeps() {
        own().advance(time);
    }
}
