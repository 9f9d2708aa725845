//! Closing connections, topologies and the engine, and the drains that come before.
//!
//! A connection passes through the stages of [`Ending`](crate::state::connection::ending::Ending), in the first three
//! files. Thousands of connections can end at once, so the work is split into steps that fit the turn budget.
//!
//! | file | job |
//! |---|---|
//! | `confirmed_close` | waits until the peer has read our last records |
//! | `half_close` | waits until the host has got the peer's last records |
//! | `teardown` | reports the end to the host, and frees the connection |
//! | `last_call` | finds the last call of each peer in a drain or a close |
//! | `notices` | lets one connection follow a change of its topology |
//! | `scan` | applies a change of a topology to each of its connections |
//! | `drain` | drains one registration |
//! | `host_state` | drains and stops the whole engine, and unregisters a topology |

pub(crate) mod confirmed_close;
pub(crate) mod drain;
pub(crate) mod half_close;
pub(crate) mod host_state;
pub(crate) mod last_call;
pub(crate) mod notices;
pub(crate) mod scan;
pub(crate) mod teardown;
