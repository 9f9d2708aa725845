//! Shows that the engine works on a platform, through its public API and in real time.
//!
//! Each engine has a thread of its own, and turns only when `wait` has returned. So a wake-up that the platform loses stalls a test.
#![expect(clippy::disallowed_methods, reason = "a host has its own clock")]

mod kit;
mod liveness;
mod refusals;
mod sessions;
mod topologies;
mod waiting;
