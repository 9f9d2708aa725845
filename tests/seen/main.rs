//! Tests what an operator sees (contract §9): snapshots, metrics and log lines. Real events cause each state and
//! each reason.

#![allow(clippy::disallowed_methods, reason = "a test on real sockets bounds its waits in real time")]
#![allow(clippy::float_cmp, reason = "counts are whole numbers")]

mod cost;
#[path = "../support/example.rs"]
mod example;
#[path = "../support/fanout.rs"]
mod fanout;
mod logs;
mod metrics;
mod openmetrics;
mod reasons;
mod scene;
mod scrape;
mod snapshot;
#[path = "../support/mod.rs"]
mod support;
#[path = "../support/zmtp.rs"]
mod zmtp;
