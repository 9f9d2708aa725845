//! From the first dial, or the first record of a stranger, to a connection that is ready.

pub(crate) mod authentication;
pub(crate) mod client_server;
pub(crate) mod dialling;
pub(crate) mod mesh;
pub(crate) mod monitor;
pub(crate) mod replacement;
pub(crate) mod routes;
pub(crate) mod unidentified;
