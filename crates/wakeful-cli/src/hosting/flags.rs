//! The command-line flags and their checks. The doc comments of the flags are the text of `--help`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use wakeful::{
    AllowedKey, BindEndpoint, ChannelName, Endpoint, Generation, MeshName, RegisterError, Rid, WEIGHT_MAX,
    Weight,
};

use crate::connection::ConnectionFlags;
use crate::credentials::{FromFile, read_allowed};
use crate::hosting::names::name;
use crate::hosting::numbering::NumberingFlags;
use crate::hosting::queue::QueueFlags;
use crate::hosting::registry::RegistryFlags;
use crate::{size, time};

/// The topic of the liveness beacon. Applications cannot use it.
const RESERVED_TOPIC: &[u8] = b"\x01ZLF1";

#[derive(Subcommand)]
pub enum Role {
    /// Run a server of a ClientServer channel.
    Server(ServerFlags),
    /// Run a client of a ClientServer channel.
    Client(ClientFlags),
    /// Run a node of a RouteMesh.
    Mesh(MeshFlags),
    /// Run a publisher of a fanout channel.
    Publisher(PublisherFlags),
    /// Run a subscriber of a fanout channel.
    Subscriber(SubscriberFlags),
    /// Accept sessions of end users' clients over TCP or WebSocket.
    Sessions(SessionsFlags),
}

#[derive(Args)]
pub struct ServerFlags {
    /// The name of the channel.
    #[arg(long)]
    pub channel: ChannelName,
    /// The address to listen at: tcp:// with a literal IP address and a port (0 or * for any), or ipc:// with
    /// a path.
    #[arg(long, value_name = "EP")]
    pub bind: BindEndpoint,
    /// The node's routing id [default: server- and a random number].
    #[arg(long)]
    pub rid: Option<Rid>,
    /// The lifecycle generation, any number except 0. Use a new one for each run [default: random].
    #[arg(long, value_name = "N", value_parser = generation)]
    pub generation: Option<Generation>,
    /// Answer each request with its own parts. Without this flag the node declines requests.
    #[arg(long)]
    pub echo: bool,
    #[command(flatten)]
    pub door: AccessFlags,
    #[command(flatten)]
    pub registry: RegistryFlags,
    #[command(flatten)]
    pub common: CommonFlags,
}

#[derive(Args)]
pub struct ClientFlags {
    /// The name of the channel.
    #[arg(long)]
    pub channel: ChannelName,
    /// The address or host name of a server of the channel. Repeat the flag for more servers. A host name is
    /// resolved at the start, and again every 5 s.
    #[arg(long, value_name = "EP", value_parser = name, required_unless_present = "registry", conflicts_with = "registry")]
    pub connect: Vec<String>,
    /// The node's routing id [default: client- and a random number].
    #[arg(long)]
    pub rid: Option<Rid>,
    /// Only a bridge sets this.
    #[arg(skip)]
    pub requests_per_member: Option<u16>,
    /// The text of a request to send repeatedly.
    #[arg(long, value_name = "TEXT")]
    pub request: Option<String>,
    /// The time between two requests, in milliseconds.
    #[arg(long, value_name = "MS", default_value = "1000", requires = "request", value_parser = time::millis)]
    pub every: Duration,
    /// The longest wait for a reply, in milliseconds.
    #[arg(long, value_name = "MS", default_value = "5000", value_parser = time::millis)]
    pub timeout: Duration,
    #[command(flatten)]
    pub registry: RegistryFlags,
    #[command(flatten)]
    pub common: CommonFlags,
}

#[derive(Args)]
#[command(group = ArgGroup::new("sent").args(["send", "request"]).multiple(true))]
#[command(group = ArgGroup::new("advertised").arg("advertise").requires("advertise_completion"))]
pub struct MeshFlags {
    /// The name of the mesh.
    #[arg(long)]
    pub mesh: MeshName,
    /// The node's routing id.
    #[arg(long)]
    pub rid: Rid,
    /// The lifecycle generation, any number except 0. Use a new one for each run [default: random].
    #[arg(long, value_name = "N", value_parser = generation)]
    pub generation: Option<Generation>,
    /// Only a bridge sets this.
    #[arg(skip)]
    pub requests_per_member: Option<u16>,
    /// The address to accept application lanes at: tcp:// with a literal IP address and a port (0 or * for
    /// any), or ipc:// with a path. Without this flag the node only dials.
    #[arg(long, value_name = "EP", requires = "bind_completion")]
    pub bind: Option<BindEndpoint>,
    /// The address to accept completion lanes at.
    #[arg(long, value_name = "EP", requires = "bind")]
    pub bind_completion: Option<BindEndpoint>,
    /// The address that peers dial for completion lanes, if it is not that of --bind-completion.
    #[arg(long, value_name = "EP", requires = "advertise")]
    pub advertise_completion: Option<Endpoint>,
    /// The address or host name where another node accepts application lanes. Repeat the flag for more nodes.
    /// A host name is resolved at the start, and again every 5 s.
    #[arg(long, value_name = "EP", value_parser = name)]
    pub connect: Vec<String>,
    /// A channel to serve. A weight from 0 to 10000 may follow after the first = (default 100). Repeat the
    /// flag for more channels.
    #[arg(long, value_name = "CHANNEL[=WEIGHT]", value_parser = membership)]
    pub serve: Vec<Membership>,
    /// The object role. Two clients that serve no channel do not connect to each other.
    #[arg(long, value_enum, default_value = "none")]
    pub role: ObjectRole,
    /// A message to send repeatedly to one of the nodes that serve the channel. The channel's name ends at
    /// the first =.
    #[arg(long, value_name = "CHANNEL=TEXT", value_parser = addressed)]
    pub send: Option<Addressed>,
    /// A request to send repeatedly, in the same way. It waits 5 s for its reply.
    #[arg(long, value_name = "CHANNEL=TEXT", value_parser = addressed)]
    pub request: Option<Addressed>,
    /// The time between two messages or requests, in milliseconds.
    #[arg(long, value_name = "MS", default_value = "1000", requires = "sent", value_parser = time::millis)]
    pub every: Duration,
    /// Answer each request with its own parts. Without this flag the node declines requests.
    #[arg(long)]
    pub echo: bool,
    #[command(flatten)]
    pub door: AccessFlags,
    #[command(flatten)]
    pub registry: RegistryFlags,
    #[command(flatten)]
    pub common: CommonFlags,
}

/// The object role of a mesh node.
#[derive(Clone, Copy, ValueEnum)]
pub enum ObjectRole {
    None,
    Client,
    Server,
}

/// A channel that a mesh node serves.
#[derive(Clone)]
pub struct Membership {
    pub channel: ChannelName,
    pub weight: Weight,
}

/// A text to send to a channel of a mesh.
#[derive(Clone)]
pub struct Addressed {
    pub channel: ChannelName,
    pub text: String,
}

#[derive(Args)]
pub struct PublisherFlags {
    /// The name of the channel.
    #[arg(long)]
    pub channel: ChannelName,
    /// The address to publish at: tcp:// with a literal IP address and a port (0 or * for any), or ipc://
    /// with a path. Repeat the flag for more addresses. A registry gets the first.
    #[arg(long, value_name = "EP", required = true)]
    pub bind: Vec<BindEndpoint>,
    /// A record to publish repeatedly. Its topic ends at the first =.
    #[arg(long, value_name = "TOPIC=TEXT", value_parser = publication)]
    pub publish: Option<Publication>,
    /// Keep only the newest record of each topic for a slow subscriber. It needs the direct transport.
    #[arg(long)]
    pub keep_latest: bool,
    /// Send late subscribers the newest record of each topic, and keep at most this much for that, such as 64K. It selects the direct transport.
    #[arg(long, value_name = "BYTES", value_parser = size::any)]
    pub retain_latest: Option<u64>,
    /// The publisher's name in the registry [default: publisher- and a random number].
    #[arg(long, requires = "registry")]
    pub rid: Option<Rid>,
    /// The time between two records, in milliseconds.
    #[arg(long, value_name = "MS", default_value = "1000", requires = "publish", value_parser = time::millis)]
    pub every: Duration,
    #[command(flatten)]
    pub numbering: NumberingFlags,
    #[command(flatten)]
    pub queue: QueueFlags,
    #[command(flatten)]
    pub door: AccessFlags,
    #[command(flatten)]
    pub registry: RegistryFlags,
    #[command(flatten)]
    pub common: CommonFlags,
}

#[derive(Args)]
pub struct SubscriberFlags {
    /// The name of the channel.
    #[arg(long)]
    pub channel: ChannelName,
    /// The address or host name of a publisher of the channel. Repeat the flag for more publishers. A host
    /// name is resolved at the start, and again every 5 s.
    #[arg(long, value_name = "EP", value_parser = name, required_unless_present = "registry", conflicts_with = "registry")]
    pub connect: Vec<String>,
    /// Receive the records whose topic begins with this prefix. Repeat the flag for more prefixes [default: all].
    #[arg(long, value_name = "PREFIX", value_parser = topic, default_value = "", hide_default_value = true)]
    pub subscribe: Vec<String>,
    /// The channel of the publishers, if it is meant to differ from --channel. A publisher of any other channel is refused.
    #[arg(long, value_name = "CHANNEL", conflicts_with = "classic")]
    pub publisher_channel: Option<ChannelName>,
    /// Skip to the newest record of each topic when the output is slower than the publisher.
    ///
    /// If the output is a pipe, the node waits up to 1 s for the reader to take each record.
    #[arg(long)]
    pub keep_latest: bool,
    /// Print the records that the publishers retain, and exit. New records that arrive meanwhile are printed, too.
    ///
    /// The publishers need the direct transport, and no --classic. The command fails if one of them is not ready within 10 s.
    #[arg(long)]
    pub once: bool,
    /// Exit after this many records. The command fails if it is stopped before, as by --for.
    #[arg(long, value_name = "N", conflicts_with = "once", value_parser = clap::value_parser!(u64).range(1..))]
    pub count: Option<u64>,
    /// Print only the payloads, each part as a line, and report gaps on standard error.
    ///
    /// On a terminal, control characters appear as dots. A record without parts, as a plain PUB socket may send it, is printed as its topic.
    #[arg(long, conflicts_with_all = ["quiet", "report"])]
    pub raw: bool,
    #[command(flatten)]
    pub numbering: NumberingFlags,
    #[command(flatten)]
    pub registry: RegistryFlags,
    #[command(flatten)]
    pub common: CommonFlags,
}

#[derive(Args)]
#[command(mut_arg("keys", |flag| flag.hide(true)), mut_arg("secret_file", |flag| flag.hide(true)))]
pub struct SessionsFlags {
    /// The name of the listener.
    #[arg(long, default_value = "sessions")]
    pub channel: ChannelName,
    /// The address to listen at: tcp://, ws://, tls:// or wss:// with a literal IP address and a port (0 or * for any).
    #[arg(long, value_name = "EP")]
    pub bind: BindEndpoint,
    /// Answer each request with its own packet. Without this flag the node fails requests.
    #[arg(long)]
    pub echo: bool,
    /// Require a header of the PROXY protocol (1 or 2), in which a load balancer names the client.
    #[arg(long)]
    pub proxy_protocol: bool,
    /// For a load balancer that checks by connecting: close the port unless the node serves, and count no check as
    /// a session.
    #[arg(long)]
    pub tcp_health_checks: bool,
    /// The most sessions of one IPv4 address or IPv6 /64.
    #[arg(long, value_name = "N")]
    pub sessions_per_address: Option<u32>,
    /// A subprotocol of WebSocket to accept, such as Emscripten's `binary`. Repeat it for more.
    #[arg(long = "subprotocol", value_name = "NAME")]
    pub subprotocols: Vec<String>,
    /// A site whose pages may connect, such as `https://game.example`, or `*` for all. Repeat it for more. Without it, only a listener on
    /// loopback checks, and refuses the pages of other machines.
    #[arg(long = "allow-origin", value_name = "ORIGIN")]
    pub origins: Vec<String>,
    #[command(flatten)]
    pub common: CommonFlags,
}

/// A record to publish.
#[derive(Clone)]
pub struct Publication {
    pub topic: String,
    pub text: String,
}

#[derive(Args)]
pub struct AccessFlags {
    /// A file with the keys that may connect, one public key per line. A RID and a security identity may
    /// follow, and then the owner of the key must have them. Without this flag, every client that knows this
    /// node's public key may connect.
    #[arg(long, value_name = "FILE", requires = "keys", value_parser = |file: &str| read_allowed(file).map(FromFile::at(file)))]
    pub allow: Option<FromFile<Box<[AllowedKey]>>>,
    /// The address that peers dial, if it is not that of --bind.
    #[arg(long, value_name = "EP", requires = "bind")]
    pub advertise: Option<Endpoint>,
}

impl AccessFlags {
    pub fn allowed(&self) -> impl Iterator<Item = Box<[AllowedKey]>> {
        self.allow.iter().map(|file| file.content.clone())
    }
}

#[derive(Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct CommonFlags {
    /// Stop after this number of seconds.
    #[arg(long = "for", value_name = "SECONDS", value_parser = time::seconds)]
    pub seconds: Option<Duration>,
    /// At SIGTERM or SIGINT, and after --for, finish the accepted work for at most this long. A second signal stops at once.
    /// Without this flag, only SIGTERM drains, for at most 8 s.
    #[arg(long, value_name = "SECONDS", value_parser = time::seconds_or_zero)]
    pub drain: Option<Duration>,
    /// Read the files of TLS, the secret and the allow list again when they change. SIGHUP always does that.
    #[arg(long)]
    pub watch_files: bool,
    /// Print a snapshot each time this number of milliseconds has passed.
    #[arg(long, value_name = "MS", value_parser = time::millis)]
    pub report: Option<Duration>,
    /// Replace this file once a second by the metrics, in Prometheus's text format. Each series has the label
    /// wakeful_node, with the file's name without its extension.
    #[arg(long, value_name = "FILE")]
    pub metrics_file: Option<PathBuf>,
    /// Write the engine's log to standard error. It names each refused key.
    #[arg(long, short)]
    pub verbose: bool,
    /// Print no line for a message, request, reply or published record.
    #[arg(long, short)]
    pub quiet: bool,
    /// Send without pauses.
    #[arg(long)]
    pub flood: bool,
    /// Sleep this number of milliseconds for each received record.
    #[arg(long, value_name = "MS", default_value = "0", value_parser = time::any_millis)]
    pub slow: Duration,
    /// Handle every request, however long it has waited. A server or mesh node otherwise declines one that has waited for three quarters of its time-out, or in overload for a quarter.
    #[arg(long)]
    pub no_shed_load: bool,
    #[command(flatten)]
    pub connection: ConnectionFlags,
}

impl Role {
    pub fn common(&self) -> &CommonFlags {
        match self {
            Self::Server(ServerFlags { common, .. })
            | Self::Client(ClientFlags { common, .. })
            | Self::Mesh(MeshFlags { common, .. })
            | Self::Publisher(PublisherFlags { common, .. })
            | Self::Subscriber(SubscriberFlags { common, .. })
            | Self::Sessions(SessionsFlags { common, .. }) => common,
        }
    }
}

pub fn generation(text: &str) -> Result<Generation, String> {
    let number = text.parse().map_err(|_| "it must be a whole number".to_owned())?;
    Generation::new(number).map_err(|error| error.to_string())
}

fn channel(name: &str) -> Result<ChannelName, String> {
    ChannelName::new(name).map_err(|error| error.to_string())
}

fn membership(text: &str) -> Result<Membership, String> {
    let (name, weight) = text.split_once('=').unwrap_or((text, "100"));
    let number =
        weight.parse().map_err(|_| format!("the weight must be a whole number from 0 to {WEIGHT_MAX}"))?;
    let weight = Weight::new(number).map_err(|error| error.to_string())?;
    Ok(Membership { channel: channel(name)?, weight })
}

fn addressed(text: &str) -> Result<Addressed, String> {
    let (name, text) = text.split_once('=').ok_or("it must be a channel, a = and a text")?;
    Ok(Addressed { channel: channel(name)?, text: text.to_owned() })
}

fn publication(text: &str) -> Result<Publication, String> {
    let (name, text) = text.split_once('=').ok_or("it must be a topic, a = and a text")?;
    Ok(Publication { topic: topic(name)?, text: text.to_owned() })
}

pub fn topic(text: &str) -> Result<String, String> {
    if text.as_bytes() == RESERVED_TOPIC {
        return Err(RegisterError::ReservedTopic.to_string());
    }
    Ok(text.to_owned())
}

impl Role {
    pub fn registry(&self) -> Option<&RegistryFlags> {
        match self {
            Self::Server(ServerFlags { registry, .. })
            | Self::Client(ClientFlags { registry, .. })
            | Self::Mesh(MeshFlags { registry, .. })
            | Self::Publisher(PublisherFlags { registry, .. })
            | Self::Subscriber(SubscriberFlags { registry, .. }) => Some(registry),
            Self::Sessions(_) => None,
        }
    }

    pub fn door(&self) -> Option<&AccessFlags> {
        match self {
            Self::Server(ServerFlags { door, .. })
            | Self::Publisher(PublisherFlags { door, .. })
            | Self::Mesh(MeshFlags { door, .. }) => Some(door),
            Self::Client(_) | Self::Subscriber(_) | Self::Sessions(_) => None,
        }
    }

    pub fn protects_sessions(&self) -> bool {
        matches!(self, Self::Sessions(_)) && self.common().connection.credentials.are_given()
    }

    pub fn floods_nothing(&self) -> bool {
        match self {
            Role::Server(server) => server.common.flood,
            Role::Client(client) => client.common.flood && client.request.is_none(),
            Role::Mesh(mesh) => mesh.common.flood && mesh.send.is_none() && mesh.request.is_none(),
            Role::Publisher(publisher) => publisher.common.flood && publisher.publish.is_none(),
            Role::Subscriber(subscriber) => subscriber.common.flood,
            Role::Sessions(sessions) => sessions.common.flood,
        }
    }
}
