//! The engine on real sockets, by subject.
#![allow(clippy::disallowed_methods, reason = "a test on real sockets bounds its waits in real time")]

mod backpressure;
mod client_server;
mod contract;
mod curve;
mod fanout;
mod hostile;
mod invalid_calls;
mod lifecycle;
mod liveness;
mod mesh;
mod observability;
mod packs;
mod requests;
mod wakeups;
