//! The ends of connections, of topologies and of the engine, and the drains that come before them.
//!
//! A connection passes the stages of [`Ending`](crate::state::connection::ending::Ending), and each has a file:
//! `confirmed_close`, `half_close` and `teardown`. Thousands of connections can end at once, so each file works in steps that
//! the budget of a turn can cut off, and `scan` spreads a call of the host over such steps.

pub(crate) mod confirmed_close;
pub(crate) mod drain;
pub(crate) mod half_close;
pub(crate) mod host_state;
pub(crate) mod scan;
pub(crate) mod teardown;
