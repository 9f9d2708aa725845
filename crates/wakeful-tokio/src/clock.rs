//! The real clock, which the engine follows. A test can pause or advance that of tokio.

use std::time::Instant;

use rustix::time::{ClockId, clock_gettime};

#[allow(clippy::disallowed_methods, reason = "this is the one place where the layer reads the real clock")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Returns nanoseconds since some start. They may be a tick of the kernel behind, but cost far less than [`now`].
#[inline]
#[allow(clippy::useless_conversion, reason = "the type differs between platforms")]
pub(crate) fn coarse_nanos() -> i64 {
    #[cfg(target_os = "linux")]
    let time = clock_gettime(ClockId::MonotonicCoarse);
    #[cfg(not(target_os = "linux"))]
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec * 1_000_000_000 + i64::from(time.tv_nsec)
}
