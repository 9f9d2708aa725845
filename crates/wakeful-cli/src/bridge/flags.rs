//! The flags of a bridge, and the node that they make on wakeful's side.

use std::error::Error;
use std::time::Duration;

use clap::{ArgGroup, Args, ValueEnum};
use wakeful::{BindEndpoint, ChannelName, Endpoint, Generation, MeshName, Rid, Weight};

use crate::errors::usage;
use crate::hosting::flags::{
    AccessFlags, ClientFlags, CommonFlags, Membership, MeshFlags, ObjectRole, PublisherFlags, Role,
    ServerFlags, SubscriberFlags, generation, topic,
};
use crate::hosting::names::name;
use crate::hosting::numbering::NumberingFlags;
use crate::hosting::queue::QueueFlags;
use crate::hosting::registry::RegistryFlags;
use crate::time;

/// One read can bring thousands of small records, which must fit the queue of a subscriber that keeps up. On the direct
/// transport, the default bound in bytes has room for them.
const PUBLISHED_RECORDS_MAX: u32 = 10_000;

#[derive(Args)]
#[command(group = ArgGroup::new("direction").args(["from", "to"]).required(true))]
#[command(group = ArgGroup::new("plain").args(["plain_bind", "plain_connect"]).required(true))]
#[command(mut_arg("drain", |flag| {
    let help = "At SIGTERM or SIGINT, and after --for, finish the accepted work for at most this long. A second signal stops at once";
    flag.default_value("10").help(help)
}))]
#[command(mut_arg("flood", |flag| flag.hide(true)), mut_arg("slow", |flag| flag.hide(true)), mut_arg("quiet", |flag| flag.hide(true)))]
pub struct Flags {
    /// The type of the plain sockets that send to wakeful.
    #[arg(long, value_enum, value_name = "TYPE", ignore_case = true)]
    pub from: Option<Sender>,
    /// The type of the plain sockets that wakeful sends to.
    #[arg(long, value_enum, value_name = "TYPE", ignore_case = true)]
    pub to: Option<Receiver>,
    /// The address that the plain sockets connect to.
    #[arg(long, value_name = "EP")]
    pub plain_bind: Option<BindEndpoint>,
    /// The address or host name that a plain socket has bound. Repeat the flag for more.
    #[arg(long, value_name = "EP", value_parser = |text: &str| wakeful::check_name(text).map(|()| text.trim().to_owned()))]
    pub plain_connect: Vec<String>,
    /// The name of wakeful's channel.
    #[arg(long)]
    pub channel: ChannelName,
    /// The address or host name of a server, mesh node or publisher of wakeful. Repeat the flag for more.
    #[arg(long, value_name = "EP", value_parser = name)]
    connect: Vec<String>,
    /// The address that wakeful's clients, mesh nodes or subscribers dial. With --from pub, repeat the flag for more
    /// addresses.
    #[arg(long, value_name = "EP")]
    bind: Vec<BindEndpoint>,
    /// Call or serve the channel in this mesh.
    #[arg(long)]
    pub mesh: Option<MeshName>,
    /// In a mesh, the address to accept completion lanes at.
    #[arg(long, value_name = "EP", requires = "bind", requires = "mesh")]
    bind_completion: Option<BindEndpoint>,
    /// The address that peers dial for them, if it is another.
    #[arg(long, value_name = "EP", requires = "advertise", requires = "mesh")]
    advertise_completion: Option<Endpoint>,
    /// The bridge's routing id. If it is given, a plain ROUTER can call it by that, too [default: bridge- and a random number].
    #[arg(long)]
    pub rid: Option<Rid>,
    /// The lifecycle generation of a server or mesh node [default: random].
    #[arg(long, value_name = "N", value_parser = generation)]
    generation: Option<Generation>,
    /// The longest wait for a reply, in milliseconds. With --from and --plain-connect, also the time without a server after
    /// which the bridge hangs up [default: that of a wakeful caller, or else 5000].
    #[arg(long, value_name = "MS", value_parser = time::millis)]
    pub timeout: Option<Duration>,
    /// The one part that a plain caller gets if its request fails. The reason replaces {reason} [default: "wakeful-error: {reason}"].
    #[arg(long, value_name = "TEXT")]
    pub error_reply: Option<String>,
    /// Leave a failed request unanswered, for plain callers with a time-out of their own.
    #[arg(long, conflicts_with = "error_reply")]
    pub no_error_reply: bool,
    /// With --from dealer: make messages, and no requests.
    #[arg(long)]
    pub one_way: bool,
    /// With --to router: put an empty part in front, as a REQ socket does.
    #[arg(long)]
    pub delimiter: bool,
    /// The most requests that one plain peer has open at once. With --to router, only 1 keeps the order of a caller's requests [default: 32; at a REP socket 4].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub concurrency: Option<u16>,
    /// With --from req or dealer: the most requests that each server or node has at once. With 1, no job waits behind a long one
    /// while a worker is idle. A request that has waited for half of --timeout fails as CapacityExceeded [default: no limit].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub requests_per_member: Option<u16>,
    /// For fanout: carry only the topics that begin with this prefix. Repeat the flag for more [default: all].
    #[arg(long, value_name = "PREFIX", value_parser = topic)]
    subscribe: Vec<String>,
    /// With --to sub: the channel of the publishers, if it is meant to differ from --channel.
    #[arg(long, value_name = "CHANNEL", conflicts_with = "classic")]
    publisher_channel: Option<ChannelName>,
    #[command(flatten)]
    pub numbering: NumberingFlags,
    #[command(flatten)]
    queue: QueueFlags,
    #[command(flatten)]
    door: AccessFlags,
    #[command(flatten)]
    registry: RegistryFlags,
    #[command(flatten)]
    common: CommonFlags,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub enum Sender {
    /// Requests behind an empty part, as REQ sends them, and a DEALER that calls a REP. Needs --connect.
    Req,
    /// Requests without that part. Needs --connect.
    Dealer,
    /// One-way messages. Needs --connect.
    Push,
    /// Published records, whose first part is the topic. Needs --bind.
    Pub,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub enum Receiver {
    /// A REP socket, or a proxy in front of some. Needs --bind.
    Rep,
    /// A ROUTER socket that gives each request one reply. Needs --bind.
    Router,
    /// One-way messages. Needs --bind.
    Pull,
    /// Published records, without the beacons. Needs --connect.
    Sub,
}

impl Flags {
    fn is_fanout(&self) -> bool {
        self.from == Some(Sender::Pub) || self.to == Some(Receiver::Sub)
    }

    pub fn takes_requests(&self) -> bool {
        matches!(self.from, Some(Sender::Req | Sender::Dealer)) && !self.one_way
    }

    pub fn prefixes(&self) -> Vec<String> {
        if self.subscribe.is_empty() { vec![String::new()] } else { self.subscribe.clone() }
    }

    /// Refuses flags that do not fit the type of the plain sockets.
    pub fn check(&self) -> Result<(), Box<dyn Error>> {
        let (is_mesh, binds, connects) =
            (self.mesh.is_some(), !self.bind.is_empty(), !self.connect.is_empty());
        let listens = self.to.is_some() != self.is_fanout();
        let makes_requests = matches!(self.to, Some(Receiver::Rep | Receiver::Router));
        let may_hang_up = self.from.is_some() && !self.is_fanout() && !self.plain_connect.is_empty();
        let mut plain = self
            .plain_connect
            .iter()
            .map(String::as_str)
            .chain(self.plain_bind.as_ref().map(BindEndpoint::as_str));
        let has_half = binds != self.bind_completion.is_some()
            || self.door.advertise.is_some() != self.advertise_completion.is_some();
        let faults = [
            (
                plain.any(|at| !at.starts_with("tcp:") && !at.starts_with("ipc:")),
                "a plain socket is at tcp:// or ipc://",
            ),
            (is_mesh && self.is_fanout(), "fanout has no --mesh"),
            (self.bind.len() > 1 && !self.is_fanout(), "only a publisher takes --bind more than once"),
            (
                is_mesh && has_half,
                "in a mesh, --bind needs --bind-completion, and --advertise needs --advertise-completion",
            ),
            (
                is_mesh && !binds && !connects && !self.registry.is_given(),
                "a mesh needs --bind, --connect or --registry",
            ),
            (
                !is_mesh && listens && (!binds || connects),
                "wakeful's peers dial this bridge: give --bind, and no --connect",
            ),
            (
                !is_mesh
                    && !listens
                    && (binds || self.door.allow.is_some() || connects == self.registry.is_given()),
                "this bridge dials wakeful's peers: give either --connect or --registry, and no --bind or --allow",
            ),
            (
                self.to == Some(Receiver::Router) && self.plain_bind.is_some(),
                "--to router needs --plain-connect",
            ),
            (self.one_way && self.from != Some(Sender::Dealer), "--one-way needs --from dealer"),
            (self.delimiter && self.to != Some(Receiver::Router), "--delimiter needs --to router"),
            (
                self.concurrency.is_some() && !makes_requests && !self.takes_requests(),
                "only requests have a --concurrency",
            ),
            (
                self.requests_per_member.is_some() && !self.takes_requests(),
                "--requests-per-member needs --from req or --from dealer, and no --one-way",
            ),
            (
                self.timeout.is_some() && !makes_requests && !self.takes_requests() && !may_hang_up,
                "only requests have a --timeout, and messages with --from and --plain-connect",
            ),
            (
                (self.error_reply.is_some() || self.no_error_reply) && !self.takes_requests(),
                "only a plain caller gets an error reply",
            ),
            (
                (self.numbering.numbered || self.numbering.classic || !self.subscribe.is_empty())
                    && !self.is_fanout(),
                "--numbered, --classic and --subscribe need --from pub or --to sub",
            ),
            (
                self.publisher_channel.is_some() && self.to != Some(Receiver::Sub),
                "--publisher-channel needs --to sub",
            ),
            (
                self.queue.are_given() && self.from != Some(Sender::Pub),
                "--queue-bytes and --queue-records need --from pub",
            ),
            (self.common.flood || !self.common.slow.is_zero(), "a bridge takes neither --flood nor --slow"),
        ];
        faults.into_iter().find(|(is_so, _)| *is_so).map_or(Ok(()), |(_, words)| Err(usage(words)))
    }

    /// Returns the node on wakeful's side. It sends and answers nothing by itself.
    pub fn into_role(self) -> Result<Role, Box<dyn Error>> {
        let (subscribe, is_fanout) = (self.prefixes(), self.is_fanout());
        let Self {
            channel,
            connect,
            bind_completion,
            advertise_completion,
            generation,
            numbering,
            requests_per_member,
            mut queue,
            door,
            registry,
            common,
            ..
        } = self;
        queue.default_records = Some(PUBLISHED_RECORDS_MAX);
        let own = self.rid.map_or_else(|| Rid::unique("bridge"), Ok)?;
        let (rid, every, echo, keep_latest) = (Some(own.clone()), Duration::ZERO, false, false);
        Ok(match (self.mesh, self.bind.first().cloned()) {
            (Some(mesh), bind) => {
                let weight = Weight::new(100)?;
                let serve = Vec::from_iter(self.to.map(|_| Membership { channel, weight }));
                Role::Mesh(MeshFlags {
                    mesh,
                    rid: own,
                    requests_per_member,
                    generation,
                    bind,
                    bind_completion,
                    advertise_completion,
                    connect,
                    serve,
                    role: ObjectRole::None,
                    send: None,
                    request: None,
                    every,
                    echo,
                    door,
                    registry,
                    common,
                })
            }
            (None, Some(_)) if is_fanout => Role::Publisher(PublisherFlags {
                channel,
                bind: self.bind,
                publish: None,
                retain_latest: None,
                numbering,
                keep_latest,
                rid,
                every,
                queue,
                door,
                registry,
                common,
            }),
            (None, Some(bind)) => {
                Role::Server(ServerFlags { channel, bind, rid, generation, echo, door, registry, common })
            }
            (None, None) if is_fanout => Role::Subscriber(SubscriberFlags {
                once: false,
                count: None,
                raw: false,
                channel,
                connect,
                subscribe,
                publisher_channel: self.publisher_channel,
                numbering,
                keep_latest,
                registry,
                common,
            }),
            (None, None) => Role::Client(ClientFlags {
                channel,
                connect,
                rid,
                requests_per_member,
                request: None,
                every,
                timeout: every,
                registry,
                common,
            }),
        })
    }
}
