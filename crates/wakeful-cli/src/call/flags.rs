//! The flags that say whom a command calls.

use std::time::Duration;

use clap::{ArgGroup, Args, ValueEnum};
use wakeful::{ChannelName, Codec, MeshName, Rid, ServerDescriptor};

use crate::call::caller::Remote;
use crate::call::timeout::Timeout;
use crate::connection::ConnectionFlags;
use crate::hosting::names::name;
use crate::hosting::registry::RegistryFlags;
use crate::input;
use crate::output::say;

/// Where the peers are, and how to meet them.
#[derive(Args)]
#[command(group = ArgGroup::new("peers").args(["connect", "registry", "registry_file"]).required(true))]
pub struct DialFlags {
    /// The address or host name of a peer. Repeat the flag for more. A WebSocket URL may have a path.
    #[arg(long, value_name = "EP", value_parser = url)]
    pub connect: Vec<Url>,
    #[command(flatten)]
    pub registry: RegistryFlags,
    /// A JSON file with the servers of the channel.
    ///
    /// Numbers may be quoted, field names are case-insensitive, and unknown fields are ignored.
    ///
    /// If a field occurs twice, the last one counts, with a warning.
    ///
    /// An invalid `key` or `security` is ignored, with a warning. But an invalid `key` of 38 to 42 characters is
    /// probably a typing mistake, so it is an error.
    #[arg(long, value_name = "FILE", conflicts_with = "mesh", value_parser = servers)]
    pub registry_file: Option<Box<[ServerDescriptor]>>,
    /// The caller's routing id [default: cli- and a random number].
    #[arg(long)]
    pub rid: Option<Rid>,
    /// The longest wait for the connection and the answer together, in milliseconds or with a unit, as in 2s.
    #[arg(long, value_name = "MS", default_value = "5000")]
    pub timeout: Timeout,
    #[command(flatten)]
    pub connection: ConnectionFlags,
}

impl DialFlags {
    pub fn timeout(&self) -> Duration {
        self.timeout.time
    }
}

/// An endpoint or a host name, and the path and query of a WebSocket.
#[derive(Clone)]
pub struct Url {
    pub name: String,
    pub path: Option<String>,
}

fn url(text: &str) -> Result<Url, String> {
    let host = text.strip_prefix("ws://").or(text.strip_prefix("wss://"));
    let path = host.and_then(|host| host.find(['/', '?']).map(|at| &host[at..]));
    let name = name(&text[..text.len() - path.map_or(0, str::len)]).map_err(|error| error.to_string())?;
    Ok(Url { name, path: path.map(|path| format!("/{}", path.strip_prefix('/').unwrap_or(path))) })
}

fn servers(file: &str) -> Result<Box<[ServerDescriptor]>, input::Fault> {
    let registry = input::read(file, input::registry)?;
    registry.warning.inspect(|warning| say!("warning: {file}, {warning}"));
    Ok(registry.servers.into())
}

/// The flags that a listener of sessions has no use for.
pub const NOT_WITH_SESSION: [&str; 6] = ["mesh", "registry", "registry_file", "rid", "keys", "secret_file"];

/// Who answers a request.
#[derive(Args)]
pub struct ResponderFlags {
    /// The name of the channel.
    #[arg(long, required_unless_present = "session")]
    channel: Option<ChannelName>,
    /// Call the channel in this mesh.
    #[arg(long)]
    mesh: Option<MeshName>,
    /// Call a listener of sessions. A request has one part then, the payload.
    #[arg(long, conflicts_with_all = NOT_WITH_SESSION)]
    pub session: bool,
    /// The name of a session's packet.
    #[arg(long, value_name = "NAME", default_value = "request", requires = "session")]
    packet: String,
    /// The codec that a session's packet states. The payload is sent as it is.
    #[arg(long, value_enum, default_value = "raw", requires = "session")]
    codec: CodecName,
}

#[derive(Clone, Copy, ValueEnum)]
enum CodecName {
    Raw,
    Json,
    Messagepack,
    Protobuf,
}

impl ResponderFlags {
    pub fn remote(&self) -> Remote<'_> {
        let codec = match self.codec {
            CodecName::Raw => Codec::Raw,
            CodecName::Json => Codec::Json,
            CodecName::Messagepack => Codec::MessagePack,
            CodecName::Protobuf => Codec::Protobuf,
        };
        match (self.channel.as_ref().filter(|_| !self.session), &self.mesh) {
            (None, _) => Remote::Sessions(&self.packet, codec),
            (Some(channel), None) => Remote::Server(channel),
            (Some(channel), Some(mesh)) => Remote::Node(mesh, Some(channel)),
        }
    }
}
