//! The flags that say how a connection is made. Every command that listens or dials takes them.

use std::error::Error;
use std::net::IpAddr;

use clap::builder::ArgPredicate;
use clap::{Arg, Args, ValueEnum};
use wakeful::{Engine, EngineBuilder, Transport};

use crate::credentials::Credentials;
use crate::logger::{CERTIFICATES, HINTS, Logger};
use crate::size;
use crate::tls::{BadFiles, TlsFlags};

#[derive(Args)]
pub struct ConnectionFlags {
    #[command(flatten)]
    pub credentials: Credentials,
    #[command(flatten)]
    pub tls: TlsFlags,
    /// Use the recommended set-up: the direct transport unless --keys needs libzmq, batched writes, queues that are bounded in bytes, and load shedding. Other flags win over it.
    #[arg(long)]
    pub recommended: bool,
    /// How bytes move. The wire is the same, so each end chooses for itself [default: libzmq; direct with --recommended, if another flag needs it, or the build has no libzmq]
    #[arg(long, value_enum)]
    transport: Option<Choice>,
    /// Dial from this address of the machine. Needs the direct transport.
    #[arg(long, value_name = "IP", conflicts_with = "keys")]
    source_address: Option<IpAddr>,
    /// Mark all packets with this class of service, 0 to 63. Needs the direct transport.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(..=63), conflicts_with = "keys")]
    dscp: Option<u8>,
    /// Let TCP wait longer than 2 s between retransmissions, for a link with a longer round trip.
    #[arg(long)]
    uncapped_retransmission: bool,
    /// Move the bytes of ipc:// connections through shared memory, up to 256M or =BYTES in all. A connection usually takes just over 8M. Both ends need this flag, which selects the direct transport.
    #[arg(long, value_name = "BYTES", num_args = 0..=1, require_equals = true, default_missing_value = "256M", conflicts_with = "keys")]
    #[arg(value_parser = |text: &str| size::within(text, 1 << 20..=1 << 40))]
    shared_memory: Option<u64>,
}

/// Makes the direct transport the default of `--transport`, except under keys.
pub fn prefer_direct(flag: Arg) -> Arg {
    let flag = flag
        .help("How bytes move. The wire is the same, so each end chooses for itself. --keys needs libzmq");
    flag.default_value("direct").default_value_if("keys", ArgPredicate::IsPresent, "libzmq")
}

/// Makes the direct transport the default of a publisher with `--retain-latest`, except under keys.
pub fn direct_for_latest(flag: Arg) -> Arg {
    flag.default_value_if("keys", ArgPredicate::IsPresent, None).default_value_if(
        "retain_latest",
        ArgPredicate::IsPresent,
        "direct",
    )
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
        Logger::Warnings(&[CERTIFICATES, HINTS]).install();
        let tls = self.tls.settings()?;
        let needs_direct = tls.is_some()
            || self.source_address.is_some()
            || self.dscp.is_some()
            || self.shared_memory.is_some();
        let prefers_direct = self.recommended && self.credentials.public().is_none();
        let transport = match (self.transport, needs_direct || prefers_direct) {
            (None, false) => Transport::default(),
            (Some(Choice::Libzmq), _) => Transport::Libzmq,
            (Some(Choice::Direct), _) | (None, true) => Transport::Direct,
        };
        let builder = if self.recommended { EngineBuilder::recommended() } else { EngineBuilder::new() };
        let builder = builder
            .transport(transport)
            .shared_memory_bytes_max(self.shared_memory.unwrap_or(0))
            .cap_retransmission(!self.uncapped_retransmission);
        let builder = self.source_address.into_iter().fold(builder, EngineBuilder::source_address);
        let builder = self.dscp.into_iter().fold(builder, EngineBuilder::dscp);
        Ok(tls.into_iter().fold(builder, EngineBuilder::tls))
    }

    pub fn engine(&self) -> Result<Engine, Box<dyn Error>> {
        Ok(self.builder()?.build()?)
    }
}
