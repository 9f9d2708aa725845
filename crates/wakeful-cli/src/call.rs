//! `request` and `ping`: dial, do one thing, and give the result as an exit code.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use clap::{ArgGroup, Args};
use wakeful::{
    CHECK_INTERVAL, ChannelName, Client, Completion, Engine, Event, Failure, HostState, MeshName, MeshNode,
    RejectReason, Rid, SendError, Subscriber, Target, host_fn,
};

use crate::connection::ConnectionFlags;
use crate::input::printable;
use crate::node::flags::millis;
use crate::node::names::{known, name};
use crate::node::registry::{Part, Registry, RegistryFlags};
use crate::node::{RESPONSE_MAX, random_generation};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

#[derive(Args)]
pub struct RequestFlags {
    /// The name of the channel.
    #[arg(long)]
    channel: ChannelName,
    /// The address or host name of a server or mesh node. Repeat the flag for more.
    #[arg(long, value_name = "EP", value_parser = name, required_unless_present = "registry", conflicts_with = "registry")]
    connect: Vec<String>,
    /// Call the channel in this mesh.
    #[arg(long, conflicts_with = "registry")]
    mesh: Option<MeshName>,
    /// The parts of the request.
    #[arg(value_name = "TEXT", required = true)]
    parts: Vec<String>,
    #[command(flatten)]
    registry: RegistryFlags,
    #[command(flatten)]
    caller: CallerFlags,
}

#[derive(Args)]
#[command(group = ArgGroup::new("topology").args(["channel", "mesh", "fanout"]).required(true))]
pub struct PingFlags {
    /// Check a server of this channel.
    #[arg(long)]
    channel: Option<ChannelName>,
    /// Check a node of this mesh.
    #[arg(long)]
    mesh: Option<MeshName>,
    /// Check a publisher of this channel. It answers no probes, so ping waits up to 5 s more for its beacon.
    #[arg(long, value_name = "CHANNEL", conflicts_with = "count")]
    fanout: Option<ChannelName>,
    /// The address or host name to check.
    #[arg(long, value_name = "EP", value_parser = name)]
    connect: String,
    /// The number of round trips. The first probe leaves at once, and the others 5 s apart.
    #[arg(long, short, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u32).range(1..))]
    count: u32,
    #[command(flatten)]
    caller: CallerFlags,
}

#[derive(Args)]
struct CallerFlags {
    /// The caller's routing id [default: cli- and a random number].
    #[arg(long)]
    rid: Option<Rid>,
    /// The longest wait for the connection and the answer together, in milliseconds.
    #[arg(long, value_name = "MS", default_value = "5000", value_parser = millis())]
    timeout: u64,
    #[command(flatten)]
    connection: ConnectionFlags,
}

enum Remote<'a> {
    Server(&'a ChannelName),
    Node(&'a MeshName),
    Publisher(&'a ChannelName),
}

struct Caller {
    engine: Engine,
    end: Instant,
    /// Why each endpoint, or the registry, is of no use so far.
    troubles: BTreeMap<String, String>,
}

impl Caller {
    fn dial(remote: &Remote<'_>, connect: Vec<String>, flags: &CallerFlags) -> Outcome<Self> {
        let end = Instant::now() + Duration::from_millis(flags.timeout);
        let mut engine = flags.connection.engine()?;
        // Process ids repeat among containers, and a peer takes one connection for each RID.
        let rid =
            flags.rid.clone().map_or_else(|| Rid::new(format!("cli-{:x}", random_generation().get())), Ok)?;
        let (endpoints, own) = (known(connect)?.endpoints().into_iter(), &flags.connection.credentials);
        let silent = "no answer in time; the host there may hang, or a firewall may drop the packets";
        let troubles = endpoints.clone().map(|at| (at.as_str().to_owned(), silent.to_owned())).collect();
        match *remote {
            Remote::Server(channel) => {
                let client = own.protect(Client::new(channel.clone(), rid), Client::keys, Client::secret);
                let client = if endpoints.len() == 0 { client.described([]) } else { client };
                engine.connect(endpoints.fold(client, Client::server))?;
            }
            Remote::Node(mesh) => {
                let node = own.protect(MeshNode::new(mesh.clone(), rid), MeshNode::keys, MeshNode::secret);
                engine.join(endpoints.fold(node, MeshNode::peer))?;
            }
            Remote::Publisher(channel) => {
                let subscriber =
                    own.protect(Subscriber::new(channel.clone()), Subscriber::keys, Subscriber::secret);
                engine.subscribe(endpoints.fold(subscriber, Subscriber::publisher))?;
            }
        }
        Ok(Self { engine, end, troubles })
    }

    fn time_left(&self) -> Duration {
        self.end.saturating_duration_since(Instant::now())
    }

    /// Runs one turn. Returns the end of the request, if it came.
    fn turn(&mut self) -> Outcome<Option<Vec<Vec<u8>>>> {
        let mut reply = Ok(None);
        self.engine.wait(Some(RESPONSE_MAX))?;
        let mut host = host_fn(|event, _| {
            let (endpoint, trouble) = match event {
                Event::Failed { endpoint, failure, .. } => (Some(endpoint), in_words(failure)),
                Event::Ready { peer } => (peer.endpoint(), "it is connected".to_owned()),
                Event::StateChanged { peer, state } => (peer.endpoint(), format!("its host is {state}")),
                Event::Lost { peer, reason } => {
                    (peer.endpoint(), format!("the connection was lost: {reason}"))
                }
                Event::Completed { outcome, .. } => {
                    reply = match outcome {
                        Completion::Reply(parts) => Ok(Some(parts.iter().map(<[u8]>::to_vec).collect())),
                        Completion::Declined(why) => Err(format!("the request was declined: {why}")),
                        Completion::Unanswered(why) => Err(format!("the request got no reply: {why}")),
                        other => Err(format!("the request ended as {other:?}")),
                    };
                    return;
                }
                _ => return,
            };
            self.troubles.extend(endpoint.map(|at| (at.as_str().to_owned(), trouble)));
        });
        self.engine.turn(&mut host).polled()?;
        Ok(reply?)
    }

    /// Fails with all that is known, if the time is over.
    fn check_time(&self, what: &str) -> Outcome {
        if !self.time_left().is_zero() {
            return Ok(());
        }
        let troubles = self.troubles.iter().map(|(at, trouble)| format!("{at}: {trouble}"));
        Err([what.to_owned()].into_iter().chain(troubles).collect::<Vec<_>>().join("; ").into())
    }
}

impl Drop for Caller {
    /// Leaves in order, so that the peer counts no failure.
    fn drop(&mut self) {
        self.engine.stop(&mut host_fn(|_, _| {}));
    }
}

fn in_words(failure: Failure) -> String {
    let hint = match failure {
        Failure::Unreachable => "nothing listens there, or another kind of node does",
        Failure::NotZeroMq => "it is another kind of node, or the ends differ in --keys or --secret-file",
        Failure::Refused(RejectReason::ChannelMismatch) => "it serves another channel",
        Failure::Refused(RejectReason::TopologyMismatch) => "it is another kind of node, or in another mesh",
        Failure::Refused(RejectReason::RuntimeNotServing) => "its host is draining, relocating or in error",
        Failure::Refused(RejectReason::IdentityMismatch | RejectReason::DuplicateConnection) => {
            "it wants another --rid"
        }
        _ => return failure.to_string(),
    };
    format!("{failure} ({hint})")
}

/// Sends the request once, as soon as a peer serves its channel. Prints each part of the reply as a line.
pub fn request(flags: &RequestFlags) -> Outcome {
    let (remote, target) = match &flags.mesh {
        Some(mesh) => (Remote::Node(mesh), Target::MeshChannel(mesh, &flags.channel)),
        None => (Remote::Server(&flags.channel), Target::Channel(&flags.channel)),
    };
    let mut caller = Caller::dial(&remote, flags.connect.clone(), &flags.caller)?;
    let mut registry = Registry::start(&flags.registry, &flags.caller.connection.credentials, || {
        Ok(Part::Client(flags.channel.clone()))
    })?;
    let parts: Vec<&[u8]> = flags.parts.iter().map(String::as_bytes).collect();
    while let Err(error) = caller.engine.request(target, &parts, caller.time_left()) {
        let SendError::RouteNotConnected(why) = error else { return Err(error.into()) };
        let hint = if why == wakeful::NoRoute::NotFound { " with a weight above 0" } else { "" };
        caller.check_time(&format!("the request was not sent: {why}{hint}"))?;
        caller.turn()?;
        let notices = registry.apply(&mut caller.engine).into_iter();
        caller.troubles.extend(notices.map(|(_, text)| ("registry".to_owned(), text)));
    }
    let reply = loop {
        if let Some(reply) = caller.turn()? {
            break reply;
        }
    };
    let mut out = io::stdout().lock();
    for mut part in reply {
        if out.is_terminal() {
            let is_unsafe = |char: char| char.is_control() && !matches!(char, '\n' | '\t');
            part = String::from_utf8_lossy(&part).replace(is_unsafe, "·").into_bytes();
        }
        part.push(b'\n');
        out.write_all(&part)?;
    }
    Ok(())
}

/// Waits for answers to the engine's own probes. The peer's loop must turn for them, and no handler runs.
pub fn ping(flags: &PingFlags) -> Outcome {
    let remote = (flags.channel.as_ref().map(Remote::Server))
        .or(flags.mesh.as_ref().map(Remote::Node))
        .or(flags.fanout.as_ref().map(Remote::Publisher))
        .expect("the parser requires one of the three flags");
    let mut caller = Caller::dial(&remote, vec![flags.connect.clone()], &flags.caller)?;
    if flags.fanout.is_some() {
        caller.end += CHECK_INTERVAL;
    }
    let (mut answers, mut last) = (0, None);
    while answers < flags.count {
        caller.check_time(if answers == 0 { "not ready" } else { "a probe got no answer" })?;
        caller.turn()?;
        let seen = caller.engine.snapshot();
        if let Some(status) = seen.sources.first() {
            return Ok(writeln!(io::stdout(), "the publisher at {} is ready", status.source.endpoint())?);
        }
        let Some(status) = seen.connections.first() else { continue };
        let at = status.peer.endpoint().map_or("", |endpoint| endpoint.as_str());
        if status.host_state != HostState::Serving {
            caller.troubles.insert(at.to_owned(), format!("its host is {}", status.host_state));
        } else if let Some(trip) = status.round_trip.filter(|trip| Some(*trip) != last) {
            let (rid, millis) = (printable(&status.peer.rid().to_string()), trip.last.as_secs_f64() * 1e3);
            writeln!(io::stdout(), "{rid} at {at} is ready: round trip {millis:.3} ms")?;
            (answers, last) = (answers + 1, Some(trip));
            caller.end = Instant::now() + CHECK_INTERVAL + Duration::from_millis(flags.caller.timeout);
        }
    }
    Ok(())
}
