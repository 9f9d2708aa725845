//! The protocol logic: how records, sends and timers change the engine's state. The data is in `state`, and the sockets
//! are in `io`.
//!
//! To follow a connection, read `handshake`, `lifecycle` and `closing`. To follow a record, read `calls` and `transfer`
//! for the way out, and `receiving` for the way in. `tasks` lists all work that a turn schedules.
//!
//! `tests/source_rules/main.rs` keeps the files in an order: a file imports only from files before it.

pub(crate) mod absence;
mod accepting;
pub(crate) mod calls;
pub(crate) mod certificates;
pub(crate) mod closing;
pub(crate) mod deadlines;
pub(crate) mod fanout;
pub(crate) mod flushing;
pub(crate) mod handshake;
pub(crate) mod hints;
pub(crate) mod lifecycle;
mod plain;
pub(crate) mod receiving;
pub(crate) mod retransmission;
pub(crate) mod session;
mod shedding;
mod strangers;
pub(crate) mod streams;
pub(crate) mod tasks;
mod time_outs;
pub(crate) mod timers;
pub(crate) mod transfer;
pub(crate) mod watching;
