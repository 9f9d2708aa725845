//! sessions: requests, replies and pushes over TCP or WebSocket, with a heartbeat of their own. They share the
//! poller, the rotation and the host's state with the other connections, but no protocol.
//!
//! A *link* is one TCP connection, and a *group* is its listener or dialler. `state/sessions` has their data, and
//! `turn/sessions.rs` reads the sockets.
//!
//! | part of a link's life | files |
//! |---|---|
//! | connecting | `accepting`, `dialling` |
//! | becoming a session | `handshake`, `securing` (TLS), `opening` |
//! | receiving | `input` (how much to read), `frames` (what a frame does) |
//! | sending | `calls` (from the host), `output` (queueing and writing) |
//! | heartbeats and time limits | `timers` |
//! | ending | `closing`, `draining`, `scan` (many links at once) |

pub(crate) mod accepting;
mod broadcast;
pub(crate) mod calls;
pub(crate) mod closing;
mod dialling;
mod displacing;
pub(crate) mod draining;
pub(crate) mod frames;
pub(crate) mod handshake;
pub(crate) mod input;
mod opening;
pub(crate) mod output;
pub(crate) mod scan;
pub(crate) mod securing;
pub(crate) mod timers;
