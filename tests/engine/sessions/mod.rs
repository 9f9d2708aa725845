//! STREAM sessions.

mod allocations;
mod contract;
mod dialler;
mod drain;
mod fairness;
mod heartbeat;
mod kit;
mod limits;
mod listener;
mod observability;
