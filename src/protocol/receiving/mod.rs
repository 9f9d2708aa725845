//! What a frame of ClientServer or RouteMesh causes once it is read.

pub(super) mod acks;
pub(crate) mod ahead;
pub(crate) mod intake;
pub(crate) mod records;
