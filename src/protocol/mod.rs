//! The transport protocol. Each file handles one step, from the first dial to the end of a connection.
//!
//! `tests/source_rules/main.rs` keeps the files in an order: a file imports only from files before it.

pub(crate) mod authentication;
pub(crate) mod calls;
pub(crate) mod client_server;
pub(crate) mod credit;
pub(crate) mod deadlines;
pub(crate) mod dialling;
pub(crate) mod drain;
pub(crate) mod flushing;
pub(crate) mod intake;
pub(crate) mod notice;
pub(crate) mod parting;
pub(crate) mod pressure;
pub(crate) mod reclaim;

pub(crate) mod egress;
pub(crate) mod fanout;
pub(crate) mod half_close;
pub(crate) mod host_state;
pub(crate) mod lifecycle;
pub(crate) mod mesh;
pub(crate) mod monitor;
pub(crate) mod newcomers;
pub(crate) mod publishing;
pub(crate) mod records;
pub(crate) mod replacement;
pub(crate) mod session;
pub(crate) mod teardown;
pub(crate) mod writable;
