//! Scenes that need something of the machine. A scene is repeated only if a measurement shows that it did not get that.
//! No helper here catches a panic.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use crate::threads::{self, TestName};
use crate::{Watchdog, ms};

/// The precondition that a scene has seen to fail.
#[derive(Debug)]
pub struct Unmet(&'static str);

/// Ends a scene without a verdict, unless its precondition holds.
pub fn require(holds: bool, precondition: &'static str) -> Result<(), Unmet> {
    holds.then_some(()).ok_or(Unmet(precondition))
}

/// Plays a scene until its preconditions hold.
#[track_caller]
pub fn until_met<T>(mut scene: impl FnMut() -> Result<T, Unmet>) -> T {
    let watchdog = Watchdog::new();
    loop {
        match scene() {
            Ok(result) => return result,
            Err(Unmet(precondition)) => {
                println!("repeated, because this did not hold: {precondition}");
                watchdog.check(precondition);
            }
        }
    }
}

/// Plays a scene that depends on a time in milliseconds. It fails at its first wrong result, unless it was
/// [starved](starvation) for half of that time. Then it gets the next of the times.
#[track_caller]
pub fn patiently(times: impl IntoIterator<Item = u64>, mut scene: impl FnMut(u64) -> Result<(), String>) {
    for millis in times {
        let (Err(wrong), starved) = starvation(|| scene(millis)) else { return };
        assert!(
            starved >= ms(millis / 2),
            "with {millis} ms, of which it was starved for {starved:?}: {wrong}"
        );
        println!("repeated, because it was starved for {starved:?} of {millis} ms: {wrong}");
    }
    panic!("the scene was starved each time");
}

/// Runs `work`, and also returns how long the threads of this test and of this thread's child processes waited for a
/// processor meanwhile, in sum. A thread that hangs asleep adds nothing.
pub fn starvation<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let mut waits = Waits { own: this_thread(), test: TestName::of_this_thread(), threads: HashMap::new() };
    waits.look();
    waits.threads.values_mut().for_each(|wait| wait.before = wait.total);
    let (is_working, end) = mpsc::channel::<()>();
    // A thread takes its figures with it when it ends, so they are read all along.
    let watcher = std::thread::spawn(move || {
        if waits.test.is_some() {
            threads::own();
        }
        while end.recv_timeout(ms(10)) == Err(RecvTimeoutError::Timeout) {
            waits.look();
        }
        waits.look();
        waits.threads.values().map(|wait| wait.total + wait.present - wait.before).sum()
    });
    let result = work();
    drop(is_working);
    (result, watcher.join().unwrap())
}

fn this_thread() -> PathBuf {
    Path::new("/proc").join(fs::read_link("/proc/thread-self").unwrap())
}

struct Waits {
    /// The folder in `/proc` of the thread that works.
    own: PathBuf,
    test: Option<TestName>,
    threads: HashMap<PathBuf, Wait>,
}

#[derive(Default)]
struct Wait {
    before: Duration,
    total: Duration,
    /// Linux adds a wait to the total only at its end.
    present: Duration,
    /// The line of `schedstat` with which the thread was first seen to be runnable.
    runnable: Option<(String, Instant)>,
}

impl Waits {
    fn look(&mut self) {
        let threads_of = |process: &str| {
            fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten().map(|it| it.path())
        };
        let watcher = this_thread();
        let is_watched = |thread: &PathBuf| {
            let is_of_test = || self.test.as_ref().and_then(|test| test.covers(thread)) == Some(true);
            *thread == self.own || *thread != watcher && is_of_test()
        };
        let children = fs::read_to_string(self.own.join("children")).unwrap_or_default();
        let all = threads_of(&std::process::id().to_string()).filter(is_watched);
        for thread in all.chain(children.split_whitespace().flat_map(threads_of)) {
            let [Ok(times), Ok(state)] =
                ["schedstat", "stat"].map(|file| fs::read_to_string(thread.join(file)))
            else {
                continue;
            };
            let wait = self.threads.entry(thread).or_default();
            wait.total = wait.total.max(threads::wait_in(&times));
            let since = wait.runnable.take().filter(|(last, _)| *last == times).map(|(_, since)| since);
            wait.runnable = state.contains(") R ").then(|| (times, since.unwrap_or_else(Instant::now)));
            wait.present = wait.runnable.as_ref().map_or(Duration::ZERO, |(_, since)| since.elapsed());
        }
    }
}
