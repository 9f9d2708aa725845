//! STREAM sessions: requests, replies and pushes over plain TCP, with a heartbeat of their own. They share the
//! poller, the rotation and the host's state with the other connections, and nothing else.

pub(crate) mod calls;
pub(crate) mod closing;
pub(crate) mod frames;
mod opening;
pub(crate) mod output;
pub(crate) mod timers;
