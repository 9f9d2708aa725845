//! The waits of all tests. Each ends with an event, or with the evidence that nothing is on its way. A watchdog
//! ends a wait that hangs.

use std::time::{Duration, Instant};

use wakeful::{DueReason, Engine};

use crate::{Node, ms, s, threads};

/// How long a wait may last before it counts as a hang.
pub const WATCHDOG: Duration = s(60);

/// Fails a test whose wait hangs.
pub struct Watchdog(Instant);

impl Watchdog {
    pub fn new() -> Self {
        Self(Instant::now())
    }

    #[track_caller]
    pub fn check(&self, what: impl std::fmt::Display) {
        assert!(self.0.elapsed() < WATCHDOG, "not in {WATCHDOG:?}: {what}");
    }
}

/// Leaves the processor to other threads.
fn nap() {
    std::thread::sleep(Duration::from_micros(30));
}

/// Looks for input, and returns why the engine wants its next turn.
fn due(engine: &mut Engine) -> Option<DueReason> {
    engine.wait(Some(Duration::ZERO)).unwrap();
    engine.next_due().map(|due| due.reason)
}

/// Waits between two rounds of a loop that has its own end: until an engine has work, or no thread carries anything.
pub fn pause<'e>(engines: impl IntoIterator<Item = &'e mut Engine>) {
    let (mut engines, begin) = (Vec::from_iter(engines), Instant::now());
    while engines.iter_mut().all(|engine| due(engine) != Some(DueReason::WorkLeft)) {
        nap();
        // A thread that floods never sleeps.
        if threads::rest().is_some() || begin.elapsed() > ms(20) {
            return;
        }
    }
}

/// Waits until `done`.
#[track_caller]
pub fn wait_until(what: &str, mut done: impl FnMut() -> bool) {
    let watchdog = Watchdog::new();
    while !done() {
        watchdog.check(what);
        nap();
    }
}

/// Turns all nodes until `done`. No virtual time passes.
#[track_caller]
pub fn until(nodes: &mut [&mut Node], what: &str, mut done: impl FnMut(&mut [&mut Node]) -> bool) {
    let watchdog = Watchdog::new();
    loop {
        for node in nodes.iter_mut() {
            let _ = node.turn();
        }
        if done(nodes) {
            return;
        }
        watchdog.check(what);
        pause(nodes.iter_mut().map(|node| &mut node.engine));
    }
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
    wait_until("all threads of the test stay asleep", || std::mem::replace(&mut last, rest()) == last);
}

/// Repeats `round` until nothing is left to do or on its way. A round turns engines, and returns whether one of them
/// [is busy](is_busy) after the last of these turns.
#[track_caller]
pub fn settle_by(mut round: impl FnMut() -> bool) {
    let (watchdog, mut last, mut was_busy) = (Watchdog::new(), rest(), true);
    loop {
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

/// Returns whether the engine has input or work, or waits in real time for the last records of a connection.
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
        let records: u32 = nodes.iter_mut().map(|node| node.turn().records).sum();
        records > 0 || nodes.iter_mut().any(|node| is_busy(&mut node.engine))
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
