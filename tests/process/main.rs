//! Tests how an engine and its process affect each other. The tests cover file descriptors that run out, the
//! number of descriptors for each topology, a fork, a wall clock that is set back, and a poller that fails.
//!
//! Each test runs its engine in a child process, because a limit of descriptors and an abort affect a whole process.
//! The child is this test program. It runs the same test alone, or a named scene with which the test talks.
#![allow(clippy::disallowed_methods, reason = "a test on real sockets bounds its waits in real time")]

mod aborts;
mod child;
mod curve;
mod descriptor_counts;
mod direct;
mod exhaustion;
mod failing_poller;
mod fork;
mod hints;
mod leaks;
mod listening;
mod log_volume;
mod logs;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod memory;
mod metrics_example;
mod no_buffers;
mod node;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod out_of_memory;
mod resend_example;
mod scarcity;
mod secret;
mod sessions;
mod shared_memory;
mod socket_files;
#[cfg(target_os = "linux")]
mod starved;
mod strangers;
mod tutorial;
mod wall_clock;
