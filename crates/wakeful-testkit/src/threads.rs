//! The threads that carry a test's bytes: those of libzmq, of proxies and of terminators.
//!
//! On loopback, a write wakes its reader before it returns. So while all these threads sleep, only what [TCP holds
//! back](crate::tcp) is on its way. Linux shows their sleep in `/proc`, however busy the machine is.
//!
//! Several tests run in one process, and each must wait only for its own threads. A thread inherits the name that the kernel
//! has for its creator. So each test takes a unique name, and knows its threads by it.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::process::{Pid, getpriority_process};

/// The beginning of each test's name for its threads.
const TEST_PREFIX: &str = "test#";
/// A system's libzmq may rename its threads, unlike the one that Cargo builds. Then every test waits for all of them.
const LIBZMQ_PREFIX: &str = "ZMQbg/";

/// The threads that drive engines. No test waits for them.
static DRIVERS: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

thread_local! {
    static DRIVER: Option<Driver> = Driver::new();
}

struct Driver {
    thread: Pid,
    test: TestName,
    /// Whether each thread of the last listing belongs to this test. Reading all names again would triple the cost of a scan.
    members: RefCell<HashMap<Pid, bool>>,
}

/// The name that all threads of one test have.
pub(crate) struct TestName(String);

impl TestName {
    /// Returns the name of this thread, if it has taken or inherited that of a test.
    pub(crate) fn of_this_thread() -> Option<Self> {
        name_of(Path::new("/proc/thread-self")).filter(|name| name.starts_with(TEST_PREFIX)).map(Self)
    }

    fn take() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let name = format!("{TEST_PREFIX}{}", NEXT.fetch_add(1, Ordering::Relaxed));
        fs::write("/proc/thread-self/comm", &name).unwrap();
        Self(name)
    }

    /// Returns whether the thread with this folder in `/proc` works for the test. Returns `None` if the thread has ended.
    pub(crate) fn covers(&self, thread: &Path) -> Option<bool> {
        name_of(thread).map(|name| name == self.0 || name.starts_with(LIBZMQ_PREFIX))
    }
}

fn name_of(thread: &Path) -> Option<String> {
    let mut name = [0; 16];
    let bytes = File::open(thread.join("comm")).ok()?.read(&mut name).ok()?;
    Some(String::from_utf8_lossy(&name[..bytes]).trim_end().to_owned())
}

impl Driver {
    fn new() -> Option<Self> {
        let thread = thread_at(&fs::read_link("/proc/thread-self").ok()?)?;
        let test = TestName::of_this_thread().unwrap_or_else(TestName::take);
        DRIVERS.lock().unwrap().push(thread);
        Some(Self { thread, test, members: RefCell::default() })
    }

    /// Lists the threads of this test that drive no engine.
    fn carriers(&self) -> Option<Vec<Pid>> {
        let mut members = self.members.borrow_mut();
        let mut listed = HashMap::with_capacity(members.len());
        // Some tests leave only one file descriptor free, or none.
        let entries: Vec<_> =
            fs::read_dir("/proc/self/task").ok()?.map(|entry| entry.map(|it| it.path())).collect();
        for entry in entries {
            let path = entry.ok()?;
            let thread = thread_at(&path)?;
            listed.insert(thread, members.get(&thread).copied().or_else(|| self.test.covers(&path))?);
        }
        *members = listed;
        // A thread that ends during a listing can hide another, so such a listing shows nothing.
        if !members.keys().all(|thread| getpriority_process(Some(*thread)).is_ok()) {
            return None;
        }
        let drivers = DRIVERS.lock().unwrap();
        let is_carrier = |thread: &Pid| members[thread] && !drivers.contains(thread);
        let mut carriers: Vec<Pid> = members.keys().copied().filter(is_carrier).collect();
        carriers.sort_by_key(|thread| thread.as_raw_nonzero());
        Some(carriers)
    }

    fn scan(&self) -> Option<Rest> {
        let (mut rest, mut buffer) = (Vec::new(), [0; 8192]);
        for thread in self.carriers()? {
            let path = format!("/proc/self/task/{}/status", thread.as_raw_nonzero());
            let bytes = File::open(path).ok()?.read(&mut buffer).ok()?;
            let status = std::str::from_utf8(&buffer[..bytes]).ok()?;
            status.lines().find_map(|line| line.strip_prefix("State:\t"))?.strip_prefix('S')?;
            if awaits_lock(thread) {
                return None;
            }
            rest.push((thread, switches(status)));
        }
        Some(Rest(rest))
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        DRIVERS.lock().unwrap().retain(|thread| *thread != self.thread);
    }
}

/// Returns whether a sleeping thread waits for a lock of the C library. It then has work, and goes on by itself. The threads of
/// different tests share the locks of `malloc`, and a busy machine can keep the holder of one waiting for many milliseconds.
fn awaits_lock(thread: Pid) -> bool {
    /// The operation and the value of such a call of `futex`. Rust's locks and channels use another operation.
    const WAIT_WHILE_CONTENDED: [&str; 2] = ["0x80", "0x2"];
    let call = fs::read_to_string(format!("/proc/self/task/{}/syscall", thread.as_raw_nonzero()));
    call.is_ok_and(|call| call.split(' ').skip(2).take(2).eq(WAIT_WHILE_CONTENDED))
}

fn thread_at(path: &Path) -> Option<Pid> {
    Pid::from_raw(path.file_name()?.to_str()?.parse().ok()?)
}

/// Sleeping threads, and how often each has gone to sleep. If two are equal, no thread ran between them.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Rest(Vec<(Pid, String)>);

impl Rest {
    /// Returns how long these threads have waited for a processor so far, in sum.
    pub(crate) fn waited(&self) -> std::time::Duration {
        let times_of = |thread: Pid| {
            fs::read_to_string(format!("/proc/self/task/{}/schedstat", thread.as_raw_nonzero()))
        };
        self.0.iter().map(|(thread, _)| wait_in(&times_of(*thread).unwrap_or_default())).sum()
    }
}

/// Makes this test the owner of all threads that it starts from now on.
pub(crate) fn own() {
    DRIVER.with(|_| ());
}

/// Returns the other threads of this test, if each of them sleeps for want of work.
pub(crate) fn rest() -> Option<Rest> {
    DRIVER.with(|driver| driver.as_ref().expect("this test needs the /proc of Linux").scan())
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
