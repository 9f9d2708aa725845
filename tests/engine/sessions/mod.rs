//! STREAM sessions.

mod allocations;
mod client;
mod contract;
mod dialler;
mod drain;
mod fairness;
mod heartbeat;
pub(crate) mod kit;
mod limits;
mod listener;
mod observability;
mod open_port;
mod slow_links;
mod streams;
mod websocket;
