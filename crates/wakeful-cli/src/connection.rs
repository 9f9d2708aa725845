//! The flags that say how a connection is made. Every command that listens or dials takes them.

use clap::{Args, ValueEnum};
use wakeful::{Config, Engine, EngineBuilder, StartError, Transport};

use crate::credentials::Credentials;

#[derive(Args)]
pub struct ConnectionFlags {
    #[command(flatten)]
    pub credentials: Credentials,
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

impl ConnectionFlags {
    pub fn builder(&self) -> EngineBuilder {
        let transport = match self.transport {
            Choice::Libzmq => Transport::Libzmq,
            Choice::Direct => Transport::Direct,
        };
        Engine::builder(Config::default()).transport(transport)
    }

    pub fn engine(&self) -> Result<Engine, StartError> {
        self.builder().build()
    }
}
