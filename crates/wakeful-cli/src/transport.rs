//! The flag that chooses the transport.

use clap::{Args, ValueEnum};
use wakeful::{Config, Engine, StartError, Transport};

#[derive(Args)]
pub struct TransportFlag {
    /// How bytes move. The wire is the same, so each end chooses for itself.
    #[arg(long, value_enum, default_value = "libzmq")]
    transport: Choice,
}

#[derive(Clone, Copy, ValueEnum)]
enum Choice {
    /// The library libzmq, with its own threads. Only it can use keys.
    Libzmq,
    /// The engine's own sockets, without a thread.
    Direct,
}

impl TransportFlag {
    pub fn engine(&self) -> Result<Engine, StartError> {
        let transport = match self.transport {
            Choice::Libzmq => Transport::Libzmq,
            Choice::Direct => Transport::Direct,
        };
        Engine::builder(Config::default()).transport(transport).build()
    }
}
