//! The waits of all tests. Each ends with an event, or with the evidence that nothing is on its way. A watchdog
//! ends a wait that hangs.

use std::cell::{Cell, OnceCell};
use std::sync::Mutex;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use wakeful::internal::{flush_at_drop, has_deferred};
use wakeful::{DueReason, Engine, EngineBuilder};

use crate::{Node, clock, ms, s, tcp, threads};

/// How long a wait may last before it counts as a hang.
pub const WATCHDOG: Duration = s(60);

/// What the [clock] counts for a [`pause`] in which nothing happens. So a loop needs 200 rounds for a wait of 200 ms.
const IDLE_ROUND: Duration = ms(1);
/// What it counts for [`arrive`]. Within 20 µs, an engine would rely on its last poll.
const ARRIVAL: Duration = Duration::from_micros(100);

/// Fails a test whose wait hangs. A thread that a busy machine starves does not hang, so a long wait goes by a
/// [`Stopwatch`].
pub struct Watchdog(Instant, OnceCell<Stopwatch>);

impl Watchdog {
    pub fn new() -> Self {
        Self(Instant::now(), OnceCell::new())
    }

    pub fn has_time(&self) -> bool {
        const SHORT: Duration = s(10);
        self.0.elapsed() < SHORT || SHORT + self.1.get_or_init(Stopwatch::start).elapsed() < WATCHDOG
    }

    #[track_caller]
    pub fn check(&self, what: impl std::fmt::Display) {
        assert!(self.has_time(), "not in {WATCHDOG:?}: {what}");
    }

    /// Checks, and leaves the processor to other threads.
    #[track_caller]
    pub fn nap(&self, what: impl std::fmt::Display) {
        self.check(what);
        nap(self.0);
    }
}

/// The longer a wait has lasted, the more seldom it looks. Only the longest naps can count for the [clock], because finding
/// out whether the other threads sleep would slow down the many short waits.
fn nap(begin: Instant) {
    const LONGEST: Duration = ms(1);
    let time = (begin.elapsed() / 8).clamp(Duration::from_micros(10), LONGEST);
    if time == LONGEST && clock::counts_sleeps() && threads::rest().is_some() {
        clock::count_idle(time);
    }
    std::thread::sleep(time);
}

/// Measures real time, less the time that this thread waited for a processor. So the load of the machine does not count.
pub struct Stopwatch(Instant, Duration);

impl Stopwatch {
    pub fn start() -> Self {
        let waited = threads::waited();
        Self(Instant::now(), waited)
    }

    pub fn elapsed(&self) -> Duration {
        self.0.elapsed().saturating_sub(threads::waited().saturating_sub(self.1))
    }
}

/// Returns the processor time that `work` takes on this thread.
pub fn processor_time(work: impl FnOnce()) -> Duration {
    let read = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap();
    let before = read();
    work();
    read() - before
}

/// Counts the calls that put this thread to sleep. Unlike their durations, that does not depend on the machine's speed.
#[derive(Default)]
pub struct Sleeps {
    calls: usize,
    slept: usize,
}

impl Sleeps {
    pub fn watch<T>(&mut self, call: impl FnOnce() -> T) -> T {
        let (before, result) = (threads::sleeps(), call());
        self.slept += usize::from(threads::sleeps() != before);
        self.calls += 1;
        result
    }

    /// Checks that the calls do not wait. A few may sleep all the same, at a lock that another thread holds.
    #[track_caller]
    pub fn assert_seldom(&self) {
        assert!(
            self.calls >= 100 && self.slept * 10 < self.calls,
            "{} of {} calls slept",
            self.slept,
            self.calls
        );
    }
}

/// Looks for input, and returns why the engine wants its next turn.
fn due(engine: &mut Engine) -> Option<DueReason> {
    engine.wait(Some(Duration::ZERO)).unwrap();
    engine.next_due().map(|due| due.reason)
}

/// Waits between two rounds of a loop that has its own end: until an engine has work, or nothing is on its way.
pub fn pause<'e>(engines: impl IntoIterator<Item = &'e mut Engine>) {
    thread_local!(static IDLE: Cell<u32> = const { Cell::new(0) });
    // A look at TCP is dear. So virtual time may run ahead of its timers, but only by a few rounds.
    let is_sending = || {
        let is_sending = IDLE.get() % 8 == 7 && tcp::is_sending();
        IDLE.set(IDLE.get() + u32::from(!is_sending));
        is_sending
    };
    let (mut engines, begin) = (Vec::from_iter(engines), Instant::now());
    while engines.iter_mut().all(|engine| due(engine) != Some(DueReason::WorkLeft)) {
        nap(begin);
        if threads::rest().is_some() && !is_sending() {
            return clock::count_idle(IDLE_ROUND);
        }
        // A thread that floods never sleeps.
        if begin.elapsed() > ms(20) {
            return;
        }
    }
}

/// Writes what `deferred_flush` has held back, as the calls would have without that setting. A test needs this if it waits for
/// a record and does not turn its sender. Unlike `Engine::flush`, it changes nothing for an engine without the setting.
pub fn flush_deferred(engine: &mut Engine) {
    if has_deferred(engine) {
        flush_at_drop(&mut engine.outbox());
    }
}

/// Waits until `done`.
#[track_caller]
pub fn wait_until(what: &str, mut done: impl FnMut() -> bool) {
    let watchdog = Watchdog::new();
    while !done() {
        watchdog.nap(what);
    }
}

/// Turns all nodes until `done`. No virtual time passes.
#[track_caller]
pub fn until(nodes: &mut [&mut Node], what: &str, mut done: impl FnMut(&mut [&mut Node]) -> bool) {
    let watchdog = Watchdog::new();
    while !round(nodes, &watchdog, what, &reborrow, &mut done) {}
}

fn reborrow<'a>(nodes: &'a mut [&mut Node]) -> Vec<&'a mut Node> {
    nodes.iter_mut().map(|node| &mut **node).collect()
}

/// Turns the nodes of a scene once, and returns whether it is `done`. If not, waits for more input.
///
/// With generic closures, this would be compiled for each of the tests' many hundred waits.
#[track_caller]
pub(crate) fn round<S: ?Sized>(
    scene: &mut S,
    watchdog: &Watchdog,
    what: &str,
    nodes: &dyn Fn(&mut S) -> Vec<&mut Node>,
    done: &mut dyn FnMut(&mut S) -> bool,
) -> bool {
    let (times, reports): (Vec<_>, Vec<_>) =
        nodes(scene).into_iter().map(|node| (node.now, node.turn())).unzip();
    if done(scene) {
        return true;
    }
    watchdog.check(what);
    if nodes(scene).iter().map(|node| node.now).ne(times) {
        // Virtual time must not run ahead of the threads.
        pause(nodes(scene).into_iter().map(|node| &mut node.engine));
    } else if reports.iter().all(|report| report.records == 0 && !report.work_left) {
        watchdog.nap(what);
    }
    false
}

#[track_caller]
fn rest() -> threads::Rest {
    let mut rest = None;
    wait_until("all threads of the test sleep", || {
        rest = threads::rest();
        rest.is_some()
    });
    rest.unwrap()
}

/// Waits until all that was sent has come as far as it can without a turn.
#[track_caller]
pub fn arrive() {
    let mut last = rest();
    wait_until("nothing is on its way", || {
        await_tcp();
        std::mem::replace(&mut last, rest()) == last
    });
    clock::count_idle(ARRIVAL);
}

/// Waits until TCP has sent what it can. A look lists all sockets, and an ACK can be 40 ms late, so the naps grow quickly.
#[track_caller]
fn await_tcp() {
    let (watchdog, mut nap) = (Watchdog::new(), Duration::from_micros(100));
    while tcp::is_sending() {
        watchdog.check("TCP has sent what it can");
        std::thread::sleep(nap);
        nap = (2 * nap).min(ms(5));
    }
}

/// Repeats `round` until nothing is left to do or on its way. A round turns engines, and returns whether one of them
/// [is busy](is_busy) after the last of these turns.
#[track_caller]
pub fn settle_by(mut round: impl FnMut() -> bool) {
    let (watchdog, mut last, mut was_busy) = (Watchdog::new(), rest(), true);
    loop {
        if !was_busy {
            await_tcp();
        }
        let is_busy = round();
        let has_moved = std::mem::replace(&mut last, rest()) != last;
        // The second idle round shows that the first has freed no slot, for which no engine reports work.
        if !(is_busy || has_moved || was_busy) {
            return;
        }
        was_busy = is_busy || has_moved;
        watchdog.check("nothing is on its way");
    }
}

/// Returns whether the engine has input or work, or waits for the last records of a connection.
pub fn is_busy(engine: &mut Engine) -> bool {
    match due(engine) {
        Some(DueReason::HalfClosed) => engine.wait(Some(ms(1))).is_ok(),
        reason => reason == Some(DueReason::WorkLeft),
    }
}

/// Turns all nodes until nothing is left to do or on its way. No virtual time passes.
#[track_caller]
pub fn settle(nodes: &mut [&mut Node]) {
    settle_by(|| {
        // An overdue timer is the reason of the next turn even if work is left, so `is_busy` alone can miss that work.
        let reports = nodes.iter_mut().map(|node| node.turn());
        reports.filter(|report| report.records > 0 || report.work_left).count() > 0
            || nodes.iter_mut().any(|node| is_busy(&mut node.engine))
    });
}

/// Lets virtual time pass for all nodes in steps of `step`. They [`settle`] after each step.
#[track_caller]
pub fn pass_all(nodes: &mut [&mut Node], span: Duration, step: Duration) {
    let mut left = span;
    while !left.is_zero() {
        let step = step.min(left);
        left -= step;
        for node in nodes.iter_mut() {
            let _ = node.pass(step);
        }
        settle(nodes);
    }
}

/// Sends to a peer that does not read, until its queues and the kernel's buffers are full. `round` sends until
/// `WouldBlock`, turns the engine and returns how many records were accepted. Returns their sum.
///
/// Only over [a path](crate::any_path) do the buffers stay full. TCP's timers may make more room later.
#[track_caller]
pub fn fill_by(mut round: impl FnMut() -> usize) -> usize {
    let mut sum = 0;
    settle_by(|| {
        let sent = round();
        sum += sent;
        sent > 0
    });
    sum
}

/// Returns an engine without registrations, which takes the place of one that is moved out.
pub(crate) fn stand_in() -> Option<Engine> {
    EngineBuilder::new().build().ok()
}

/// Drops an engine, and returns when its last records are out. It then waits 200 ms for peers that the test does not
/// turn, but on another thread. A panic before that wait fails this test. A later one fails the next test that comes here.
pub fn drop_without_the_wait(engine: &mut Engine) {
    static DROPS: Mutex<Vec<(String, JoinHandle<()>)>> = Mutex::new(Vec::new());
    if std::thread::panicking() {
        return;
    }
    let snapshot = engine.snapshot();
    let has_peers = !(snapshot.connections.is_empty() && snapshot.sessions.is_empty());
    let Some(stand_in) = has_peers.then(stand_in).flatten() else { return };
    let engine = std::mem::replace(engine, stand_in);
    let test = std::thread::current().name().unwrap_or_default().to_owned();
    let dropping = std::thread::spawn(move || drop(engine));
    wait_until("the engine stops", || dropping.is_finished() || threads::rest().is_some());
    let mut drops = DROPS.lock().unwrap();
    let (finished, waiting): (Vec<_>, _) =
        drops.drain(..).chain([(test, dropping)]).partition(|(_, thread)| thread.is_finished());
    *drops = waiting;
    drop(drops);
    for (test, thread) in finished {
        assert!(thread.join().is_ok(), "the drop of an engine has panicked in {test}");
    }
}
