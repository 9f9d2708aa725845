//! STREAM sessions: requests, replies and pushes over TCP or WebSocket, with a heartbeat of their own. They share the
//! poller, the rotation and the host's state with the other connections, and nothing else.

pub(crate) mod accepting;
pub(crate) mod calls;
pub(crate) mod closing;
mod dialling;
pub(crate) mod draining;
pub(crate) mod frames;
pub(crate) mod handshake;
pub(crate) mod input;
mod opening;
pub(crate) mod output;
pub(crate) mod scan;
pub(crate) mod securing;
pub(crate) mod timers;
