//! The receive path of ClientServer and RouteMesh. `intake` reads frames and decides whether to handle or hold them,
//! `records` applies each record to its connection, and `ahead` reads without running the host's handler.

pub(super) mod acks;
pub(crate) mod ahead;
pub(crate) mod intake;
pub(crate) mod out_of_memory;
pub(crate) mod pieces;
pub(crate) mod records;
