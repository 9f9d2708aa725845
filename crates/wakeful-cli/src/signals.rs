//! SIGINT and SIGTERM, for commands that end in order.

use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::thread;
use std::time::Duration;

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::{flag, low_level};

/// The time from a signal to the end of a process that is stuck in a system call.
const END_TIME_MAX: Duration = Duration::from_secs(20);
/// How long SIGTERM drains by default. Docker kills a process after 10 s.
const DEFAULT_DRAIN: Duration = Duration::from_secs(8);
/// A drain begins a moment after its signal, and ends by itself unless the output is stuck.
const DRAIN_MARGIN: Duration = Duration::from_millis(500);

static CAUGHT: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);
static DRAIN: OnceLock<Duration> = OnceLock::new();

/// From now on a signal only shows in [`caught`].
pub fn catch() -> io::Result<()> {
    catch_after_drain(Some(Duration::ZERO))
}

/// If the first signal drains, it shows only in [`wanted_drain`]. It shows in [`caught`] when the drain should have ended, or with the
/// next signal. Without a `drain`, only SIGTERM drains.
pub fn catch_after_drain(drain: Option<Duration>) -> io::Result<()> {
    let (mut woken, waker) = UnixStream::pair()?;
    let last = Arc::new(AtomicUsize::new(0));
    for (signal, default) in [(SIGINT, Duration::ZERO), (SIGTERM, DEFAULT_DRAIN)] {
        let shown_in = if drain.unwrap_or(default).is_zero() { &*CAUGHT } else { &last };
        flag::register_usize(signal, Arc::clone(shown_in), signal.unsigned_abs() as usize)?;
        low_level::pipe::register(signal, waker.try_clone()?)?;
    }
    thread::Builder::new().spawn(move || -> io::Result<()> {
        woken.read_exact(&mut [0])?;
        if caught().is_none() {
            let drain = *DRAIN.get_or_init(|| drain.unwrap_or(DEFAULT_DRAIN));
            let _ =
                woken.set_read_timeout(Some(drain + DRAIN_MARGIN)).and_then(|()| woken.read_exact(&mut [0]));
            CAUGHT.store(last.load(Ordering::Relaxed), Ordering::Relaxed);
        }
        // A write can block although a poll has found room, if another process writes to the same pipe.
        thread::sleep(END_TIME_MAX);
        low_level::exit(1)
    })?;
    Ok(())
}

/// Returns the time for a drain, once a signal has asked for one.
pub fn wanted_drain() -> Option<Duration> {
    DRAIN.get().copied()
}

/// Ends the process as the default action of a signal does. Process 1 ignores that, and exits with the code that a shell would show.
pub fn die_from(signal: i32) -> io::Result<()> {
    if rustix::process::getpid().is_init() {
        low_level::exit(128 + signal);
    }
    low_level::emulate_default_handler(signal)
}

pub fn caught() -> Option<i32> {
    i32::try_from(CAUGHT.load(Ordering::Relaxed)).ok().filter(|signal| *signal != 0)
}

/// Fails after a signal.
pub fn check() -> Result<(), &'static str> {
    caught().map_or(Ok(()), |_| Err("interrupted"))
}
