//! The engine on real sockets, by subject.
#![allow(clippy::disallowed_methods, reason = "a test on real sockets bounds its waits in real time")]

#[path = "../cases/proxy.rs"]
#[allow(dead_code, reason = "no test file uses all of it")]
mod proxy;
#[path = "../support/mod.rs"]
mod support;

mod confirmed_close;
mod credit;
mod credit_wire;
mod stream;
