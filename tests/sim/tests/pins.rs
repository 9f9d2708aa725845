//! Runs the tests of `tests/libzmq` against the stand-in for libzmq, which must behave like the real
//! one. Three files are not included: `curve`, `options` and `strangers`. Most of their tests need
//! encryption, raw TCP connections, or properties of the linked library.
#![allow(dead_code, unused_imports)]

#[path = "../../libzmq/descriptors.rs"]
mod descriptors;
#[path = "../../libzmq/dialling.rs"]
mod dialling;
#[path = "../../libzmq/endings.rs"]
mod endings;
#[path = "../../libzmq/fanout.rs"]
mod fanout;
#[path = "../../libzmq/kit.rs"]
mod kit;
#[path = "../../libzmq/monitors.rs"]
mod monitors;
#[path = "../../libzmq/pressure.rs"]
mod pressure;
#[path = "../../libzmq/reading.rs"]
mod reading;
#[path = "../../libzmq/routing.rs"]
mod routing;
#[path = "../../libzmq/wakeups.rs"]
mod wakeups;
