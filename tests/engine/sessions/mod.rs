//! STREAM sessions.

mod allocations;
mod backpressure;
mod broadcasts;
pub(crate) mod client;
mod contract;
mod dialler;
mod drain;
mod fairness;
mod gateway;
mod heartbeat;
mod input_budget;
pub(crate) mod kit;
mod limits;
mod listener;
mod observability;
mod open_port;
mod players;
mod slow_links;
mod streams;
mod websocket;
