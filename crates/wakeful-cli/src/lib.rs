//! The `wakeful` command.
#![allow(clippy::disallowed_methods, reason = "a host has its own clock")]
mod node;
mod watch;
pub use node::main;
pub use watch::main as watch_main;
