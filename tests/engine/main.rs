//! The engine on real sockets, by subject.
//!
//! A test is ignored if it takes long or needs more than Rust. It fails if it runs without what it needs. In
//! every test binary, `curve::` selects the tests that need CURVE, and `without_curve` those that need its absence.
#![allow(clippy::disallowed_methods, reason = "a test on real sockets bounds its waits in real time")]

mod backpressure;
mod budget;
mod calls;
mod client_server;
mod contract;
mod curve;
mod defaults;
mod direct;
mod fanout;
mod heap;
mod hostile;
mod invalid_calls;
mod layer;
mod lifecycle;
mod lines;
mod liveness;
mod mesh;
mod numbered;
mod observability;
mod other_transport;
mod packs;
mod requests;
mod secret;
mod sessions;
#[cfg(target_os = "linux")]
mod shared_memory;
mod tls;
mod wakeups;
