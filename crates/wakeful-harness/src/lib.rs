//! What tests and benches share, and what knows nothing of the engine: child processes, and a relay for TCP.
#![expect(
    clippy::disallowed_methods,
    clippy::missing_panics_doc,
    reason = "it follows the real clock, and panics at any failure"
)]

mod process;
mod relay;

pub use process::{Process, lines};
pub use relay::{Acceptor, Relay, Way};
