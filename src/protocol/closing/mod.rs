//! The ends of connections, of topologies and of the engine, and the drains that come before them.

pub(crate) mod confirmed_close;
pub(crate) mod drain;
pub(crate) mod half_close;
pub(crate) mod host_state;
pub(crate) mod scan;
pub(crate) mod teardown;
