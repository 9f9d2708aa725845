//! The threads that carry a test's bytes: those of libzmq, of proxies and of terminators.
//!
//! On loopback, a write wakes its reader before it returns. So while all these threads sleep, only what [TCP holds
//! back](crate::tcp) is on its way. Linux shows their sleep in `/proc`, however busy the machine is.
//!
//! Several tests run in one process, and each must wait only for its own threads. A thread inherits the nice value of
//! its creator. So each test takes a nice value that no other running test has, and knows its threads by it.

use std::fs::{self, File};
use std::io::Read;
use std::sync::{Condvar, Mutex};

use rustix::process::{Pid, getpid, getpriority_process, setpriority_process};

const NICE_MAX: i32 = 19;

/// The threads that drive engines, with their nice values. No test waits for them.
static DRIVERS: Mutex<Vec<(Pid, i32)>> = Mutex::new(Vec::new());
static FREED: Condvar = Condvar::new();

thread_local! {
    static DRIVER: Option<Driver> = Driver::new();
}

struct Driver {
    thread: Pid,
    nice: i32,
}

impl Driver {
    fn new() -> Option<Self> {
        let thread = thread_at(&fs::read_link("/proc/thread-self").ok()?)?;
        let [mut nice, unmarked] = [thread, getpid()].map(|each| getpriority_process(Some(each)).unwrap());
        let mut drivers = DRIVERS.lock().unwrap();
        if nice == unmarked {
            // Tests that share a value wait for each other's threads, too, and those of many tests never all sleep. So a
            // test waits for a value of its own, if the run has any.
            let free = |drivers: &[(Pid, i32)]| {
                (unmarked + 1..=NICE_MAX).find(|nice| drivers.iter().all(|(_, taken)| taken != nice))
            };
            let must_wait = |drivers: &mut Vec<_>| unmarked < NICE_MAX && free(drivers).is_none();
            drivers = FREED.wait_timeout_while(drivers, crate::WATCHDOG, must_wait).unwrap().0;
            nice = free(&drivers).unwrap_or(NICE_MAX);
            setpriority_process(Some(thread), nice).unwrap();
        }
        drivers.push((thread, nice));
        Some(Self { thread, nice })
    }

    fn scan(&self) -> Option<Rest> {
        let (mut rest, mut buffer) = (Vec::new(), [0; 8192]);
        for entry in fs::read_dir("/proc/self/task").unwrap() {
            let path = entry.ok()?.path();
            let thread = thread_at(&path)?;
            // A thread that ends during a listing can hide another, so such a listing shows nothing.
            let nice = getpriority_process(Some(thread)).ok()?;
            if nice != self.nice || DRIVERS.lock().unwrap().contains(&(thread, nice)) {
                continue;
            }
            let bytes = File::open(path.join("status")).ok()?.read(&mut buffer).ok()?;
            let status = std::str::from_utf8(&buffer[..bytes]).ok()?;
            status.lines().find_map(|line| line.strip_prefix("State:\t"))?.strip_prefix('S')?;
            rest.push((thread, switches(status)));
        }
        Some(Rest(rest))
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        DRIVERS.lock().unwrap().retain(|(thread, _)| *thread != self.thread);
        FREED.notify_one();
    }
}

fn thread_at(path: &std::path::Path) -> Option<Pid> {
    Pid::from_raw(path.file_name()?.to_str()?.parse().ok()?)
}

/// Sleeping threads, and how often each has gone to sleep. If two are equal, no thread ran between them.
#[derive(Debug, PartialEq)]
pub(crate) struct Rest(Vec<(Pid, String)>);

/// Makes this test the owner of all threads that it starts from now on.
pub(crate) fn own() {
    DRIVER.with(|_| ());
}

/// Returns the other threads of this test, if each of them sleeps.
pub(crate) fn rest() -> Option<Rest> {
    DRIVER.with(|driver| driver.as_ref().expect("this test needs the /proc of Linux").scan())
}

/// Returns the nice value by which this thread's test knows its threads, if it has taken one.
pub(crate) fn mark() -> Option<i32> {
    let [own, unmarked] = [None, Some(getpid())].map(|each| getpriority_process(each).unwrap());
    (own != unmarked || unmarked == NICE_MAX).then_some(own)
}

/// Returns whether the thread with this folder in `/proc` belongs to the test with this mark.
pub(crate) fn serves(thread: &std::path::Path, mark: Option<i32>) -> bool {
    mark.is_some() && thread_at(thread).and_then(|thread| getpriority_process(Some(thread)).ok()) == mark
}

/// Returns how long this thread has waited for a processor.
pub(crate) fn waited() -> std::time::Duration {
    wait_in(&fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default())
}

pub(crate) fn wait_in(schedstat: &str) -> std::time::Duration {
    std::time::Duration::from_nanos(schedstat.split(' ').nth(1).map_or(0, |nanos| nanos.parse().unwrap()))
}

/// Returns how often this thread has gone to sleep.
pub(crate) fn sleeps() -> String {
    switches(&fs::read_to_string("/proc/thread-self/status").unwrap())
}

fn switches(status: &str) -> String {
    status.lines().rev().find(|line| line.starts_with("voluntary_ctxt_switches")).unwrap().to_owned()
}
