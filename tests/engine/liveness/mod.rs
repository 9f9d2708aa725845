//! Verdicts: which peers are judged, and when, at any pace of the host's turns and under any flood. The tests
//! use real sockets, and virtual time where the system's clock does not matter.
//!
//! `src/liveness` and `src/rotation` decide the verdicts and have their own property tests. The tests here
//! check that the whole engine behaves the same.

mod evidence;
mod flood;
mod pace;
mod stalls;
mod watchdog;
