//! Clocks, processors and memory. What is read from `/proc` is zero on a system without it.

use std::fs;
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};

/// Reads the monotonic clock in a form that another process can compare.
pub fn monotonic() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap()
}

/// Returns the processor time of this process, with libzmq's threads.
pub fn processor_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap()
}

/// Returns the processor time of this thread.
pub fn thread_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}

/// Keeps the processor busy, as a handler with this cost does.
pub fn spin(cost: Duration) {
    let begin = Instant::now();
    while begin.elapsed() < cost {
        std::hint::spin_loop();
    }
}

/// The memory of a game, which is larger than the processor's caches.
pub struct World {
    bytes: Vec<u8>,
    at: usize,
    step: Duration,
}

impl World {
    pub fn new(step: Duration) -> Self {
        Self { bytes: vec![1; 128 << 20], at: 0, step }
    }

    /// Changes one cache line after another, for the time of a step.
    pub fn advance(&mut self) {
        const CHUNK: usize = 64 << 10;
        let begin = Instant::now();
        while begin.elapsed() < self.step {
            self.bytes[self.at..][..CHUNK].iter_mut().step_by(64).for_each(|byte| *byte ^= 1);
            self.at = (self.at + CHUNK) % std::hint::black_box(&self.bytes).len();
        }
    }
}

/// Confines this thread, and those that it starts, to one of the allowed processors. Only Linux does so.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "nothing is pinned"))]
pub fn pin(number: usize) {
    #[cfg(target_os = "linux")]
    {
        use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
        let (allowed, mut one) = (sched_getaffinity(None).unwrap(), CpuSet::new());
        let processors = (0..CpuSet::MAX_CPU).filter(|&processor| allowed.is_set(processor));
        one.set(processors.cycle().nth(number).unwrap());
        sched_setaffinity(None, &one).unwrap();
    }
}

/// Gives this thread, and those that it starts, the lowest priority. A flooder stands for another machine, which
/// takes no processor from its victim.
pub fn give_way() {
    rustix::process::setpriority_process(None, 19).unwrap();
}

/// Raises the soft limit of file descriptors to the hard limit, where the system permits that.
pub fn allow_many_descriptors() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}

/// Returns the resident memory of a process, named by its id or as `self`.
pub fn resident_kib(process: &str) -> u64 {
    status_kib(process, "VmRSS:")
}

/// Returns the most resident memory that a process has had.
pub fn peak_resident_kib(process: u32) -> u64 {
    status_kib(&process.to_string(), "VmHWM:")
}

fn status_kib(process: &str, field: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}
