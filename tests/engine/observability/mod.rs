//! Tests what an operator sees (contract §9): snapshots, metrics and log lines. Real events cause each state and
//! each reason.

#![allow(clippy::float_cmp, reason = "counts are whole numbers")]

mod manual;
mod many_peers;
mod metrics;
mod reasons;
mod snapshot;
