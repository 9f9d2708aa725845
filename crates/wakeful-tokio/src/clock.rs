//! The real clock, which the engine follows. A test can pause or advance that of tokio.

use std::time::Instant;

#[allow(clippy::disallowed_methods, reason = "this is the one place where the layer reads the real clock")]
pub(crate) fn now() -> Instant {
    Instant::now()
}
