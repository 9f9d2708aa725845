//! The flags that say how a connection is made. Every command that listens or dials takes them.

use std::error::Error;
use std::net::IpAddr;

use clap::{Args, ValueEnum};
use wakeful::{Engine, EngineBuilder, Transport};

use crate::credentials::Credentials;
use crate::end::End;
use crate::logger::{CERTIFICATES, HINTS, Logger};
use crate::size;
use crate::tls::{BadFiles, TlsFlags};

#[derive(Args)]
pub struct ConnectionFlags {
    #[command(flatten)]
    pub credentials: Credentials,
    #[command(flatten)]
    pub tls: TlsFlags,
    /// This chooses nothing.
    #[arg(long = "recommended", hide = true)]
    _recommended: bool,
    /// How bytes move. The wire is the same, so each end chooses for itself [default: direct; libzmq with --keys]
    #[arg(long, value_enum)]
    transport: Option<Choice>,
    /// The largest record to accept or publish, or 0 for no limit [default: 256M]. For sessions, the largest payload [default: 64K].
    #[arg(long, value_name = "BYTES", value_parser = |text: &str| size::within(text, 0..=u32::MAX.into()).map(|bytes| bytes as u32))]
    pub message_bytes: Option<u32>,
    /// Dial from this address of the machine. Needs the direct transport.
    #[arg(long, value_name = "IP", conflicts_with = "keys")]
    source_address: Option<IpAddr>,
    /// Mark all packets with this class of service, 0 to 63. Needs the direct transport.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(..=63), conflicts_with = "keys")]
    dscp: Option<u8>,
    /// Let TCP wait longer than 2 s between retransmissions, for a link with a longer round trip.
    #[arg(long)]
    uncapped_retransmission: bool,
    /// Move the bytes of ipc:// connections through shared memory, up to 256M or =BYTES in all. A connection usually takes just over 8M. Both ends need this flag and the direct transport.
    #[arg(long, value_name = "BYTES", num_args = 0..=1, require_equals = true, default_missing_value = "256M", conflicts_with = "keys")]
    #[arg(value_parser = |text: &str| size::within(text, 1 << 20..=1 << 40))]
    shared_memory: Option<u64>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Choice {
    /// The library libzmq, with its own threads. Only it can use keys.
    Libzmq,
    /// The engine's own sockets, without a thread. Only they can use TLS.
    Direct,
}

impl ConnectionFlags {
    /// Gives a registration the credentials and the limit on records.
    pub fn configure<T: End>(&self, end: T) -> T {
        self.message_bytes.into_iter().fold(self.credentials.protect(end), T::message_bytes_max)
    }

    pub fn builder(&self) -> Result<EngineBuilder, BadFiles> {
        // A node has installed its own logger by now.
        Logger::Warnings(&[CERTIFICATES, HINTS]).install();
        let tls = self.tls.settings()?;
        let transport = match self.transport {
            Some(Choice::Libzmq) => Transport::Libzmq,
            None if self.credentials.public().is_some() => Transport::Libzmq,
            Some(Choice::Direct) | None => Transport::Direct,
        };
        let builder = EngineBuilder::new()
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
