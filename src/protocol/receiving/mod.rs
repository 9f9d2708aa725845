//! What a frame of ClientServer or RouteMesh causes once it is read.

mod acks;
pub(crate) mod ahead;
pub(crate) mod intake;
pub(crate) mod records;
