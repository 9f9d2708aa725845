//! Classic fanout beyond the clauses of its contract: engines on both ends, faults of other projects,
//! sleeping hosts, foreign publishers, and every wrong call.

mod engines;
mod filter_storm;
mod floods;
mod foreign;
mod frozen;
mod host_calls;
mod limits;
mod slow_peers;
mod strangers;
mod swaps;
