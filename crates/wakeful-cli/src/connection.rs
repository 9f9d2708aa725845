//! The flags that say how a connection is made. Every command that listens or dials takes them.

use std::error::Error;

use clap::builder::ArgPredicate;
use clap::{Arg, Args, ValueEnum};
use wakeful::{Config, Engine, EngineBuilder, Transport};

use crate::credentials::Credentials;
use crate::logger::{CERTIFICATES, Logger};
use crate::tls::{BadFiles, TlsFlags};

#[derive(Args)]
pub struct ConnectionFlags {
    #[command(flatten)]
    pub credentials: Credentials,
    #[command(flatten)]
    pub tls: TlsFlags,
    /// How bytes move. The wire is the same, so each end chooses for itself [default: libzmq; under TLS, direct]
    #[arg(long, value_enum)]
    transport: Option<Choice>,
}

/// Makes the direct transport the default of `--transport`, except under keys.
pub fn prefer_direct(flag: Arg) -> Arg {
    let flag = flag
        .help("How bytes move. The wire is the same, so each end chooses for itself. --keys needs libzmq");
    flag.default_value("direct").default_value_if("keys", ArgPredicate::IsPresent, "libzmq")
}

#[derive(Clone, Copy, ValueEnum)]
enum Choice {
    /// The library libzmq, with its own threads. Only it can use keys.
    Libzmq,
    /// The engine's own sockets, without a thread. Only they can use TLS.
    Direct,
}

impl ConnectionFlags {
    pub fn builder(&self) -> Result<EngineBuilder, BadFiles> {
        // A node has installed its own logger by now.
        Logger::Warnings(&[CERTIFICATES]).install();
        let tls = self.tls.settings()?;
        let transport = match (self.transport, &tls) {
            (Some(Choice::Libzmq), _) | (None, None) => Transport::Libzmq,
            (Some(Choice::Direct), _) | (None, Some(_)) => Transport::Direct,
        };
        Ok(tls.into_iter().fold(Engine::builder(Config::default()).transport(transport), EngineBuilder::tls))
    }

    pub fn engine(&self) -> Result<Engine, Box<dyn Error>> {
        Ok(self.builder()?.build()?)
    }
}
