//! The one place where this crate reads the clock.

use std::time::Instant;

#[expect(clippy::disallowed_methods, reason = "all other code calls this")]
#[inline]
pub(crate) fn now() -> Instant {
    Instant::now()
}
