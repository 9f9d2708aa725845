//! SIGINT and SIGTERM, for commands that end in order.

use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::Duration;

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::{flag, low_level};

/// The time from a signal to the end of a process that is stuck in a system call.
const END_TIME_MAX: Duration = Duration::from_secs(20);
/// A drain begins a moment after its signal, and ends by itself unless the output is stuck.
const DRAIN_MARGIN: Duration = Duration::from_millis(500);

static CAUGHT: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);
static WANTS_DRAIN: AtomicBool = AtomicBool::new(false);

/// From now on a signal only shows in [`caught`].
pub fn catch() -> io::Result<()> {
    catch_after_drain(Duration::ZERO)
}

/// The first signal shows only in [`wants_drain`], unless `drain` is zero. It shows in [`caught`] when the drain should have
/// ended, or with the next signal.
pub fn catch_after_drain(drain: Duration) -> io::Result<()> {
    let (mut woken, waker) = UnixStream::pair()?;
    let last = if drain.is_zero() { Arc::clone(&CAUGHT) } else { Arc::default() };
    for signal in [SIGINT, SIGTERM] {
        flag::register_usize(signal, Arc::clone(&last), signal.unsigned_abs() as usize)?;
        low_level::pipe::register(signal, waker.try_clone()?)?;
    }
    thread::Builder::new().spawn(move || -> io::Result<()> {
        woken.read_exact(&mut [0])?;
        if !drain.is_zero() {
            WANTS_DRAIN.store(true, Ordering::Relaxed);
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

pub fn wants_drain() -> bool {
    WANTS_DRAIN.load(Ordering::Relaxed)
}

pub fn caught() -> Option<i32> {
    i32::try_from(CAUGHT.load(Ordering::Relaxed)).ok().filter(|signal| *signal != 0)
}

/// Fails after a signal.
pub fn check() -> Result<(), &'static str> {
    caught().map_or(Ok(()), |_| Err("interrupted"))
}
