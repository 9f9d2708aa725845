//! Facts about libzmq that the engine relies on.
//!
//! These tests check libzmq through the public API of the `zmq` crate, and not `wakeful`. Each test pins one
//! fact and is named after it. The comment above a test names the part of the engine that relies on the fact.
//! If a test fails, the linked libzmq behaves differently. Then review that part of the engine before you
//! change the test.

// These tests bound their waits in real time.
#![allow(clippy::disallowed_methods)]

mod curve;
mod descriptors;
mod dialling;
mod endings;
mod fanout;
mod kit;
mod monitors;
mod options;
mod pressure;
mod reading;
mod routing;
mod strangers;
mod wakeups;
