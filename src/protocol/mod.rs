//! The transport protocol. Each folder has one subject, and each file in it one step.
//!
//! `tests/source_rules/main.rs` keeps the files in an order: a file imports only from files before it.

mod accepting;
pub(crate) mod calls;
pub(crate) mod certificates;
pub(crate) mod closing;
pub(crate) mod deadlines;
pub(crate) mod fanout;
pub(crate) mod flushing;
pub(crate) mod handshake;
pub(crate) mod hints;
pub(crate) mod last_call;
pub(crate) mod lifecycle;
pub(crate) mod notices;
mod plain;
pub(crate) mod receiving;
pub(crate) mod retransmission;
pub(crate) mod session;
pub(crate) mod tasks;
mod time_outs;
pub(crate) mod timers;
pub(crate) mod transfer;
