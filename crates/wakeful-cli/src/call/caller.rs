//! Dials the peers of a command, and keeps the reason why each of them is of no use so far.

use std::collections::BTreeMap;
use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

use serde_json::Value;
use wakeful::{
    ChannelName, Client, Codec, Completion, DeclineReason, Endpoint, Engine, Event, Failure, LastFailure,
    MeshName, MeshNode, NoRoute, NodeDescriptor, ObjectRole, Outbox, Packet, RejectReason, RequestId, Rid,
    RouteState, SecurityId, SendError, SessionDialler, SessionEvent, SessionId, SessionOutcome, Subscriber,
    Target, TlsFailure, Unanswered, host_fn,
};
use wakeful_dns::Follower;

use crate::call::flags::DialFlags;
use crate::call::records::Record;
use crate::call::timeout::Timeout;
use crate::call::{Outcome, wait};
use crate::errors::usage;
use crate::hosting::names::{known, of_sessions};
use crate::hosting::registry::{Part, Registry};
use crate::identity::random_generation;
use crate::signals;

/// The most peers that one error names.
const TROUBLES_MAX: usize = 8;
/// The time from the beginning of a session to its first ping, whose answer shows that the listener is there.
const SESSION_PING: Duration = Duration::from_millis(100);
const SILENT: &str = "no answer in time; the host there may hang, or a firewall may drop the packets";
const PLAIN: &str = "if it is a plain ZeroMQ socket, see docs/zeromq.md";

#[derive(Clone, Copy)]
pub enum Remote<'a> {
    Server(&'a ChannelName),
    /// A mesh, and the channel to call in it.
    Node(&'a MeshName, Option<&'a ChannelName>),
    Publisher(&'a ChannelName),
    /// A listener of sessions, with the name and the codec of the packets.
    Sessions(&'a str, Codec),
}

/// Where calls go.
pub struct Route<'a> {
    remote: Remote<'a>,
    /// The open sessions. The first takes the calls.
    sessions: Vec<SessionId>,
}

impl Route<'_> {
    pub fn target(&self) -> Result<Target<'_>, SendError> {
        match self.remote {
            Remote::Server(channel) => Ok(Target::Channel(channel)),
            Remote::Node(mesh, Some(channel)) => Ok(Target::MeshChannel(mesh, channel)),
            _ => Err(SendError::Unsupported),
        }
    }

    pub fn request(
        &self,
        outbox: &mut Outbox<'_>,
        parts: &[&[u8]],
        time: Duration,
        takes_pieces: bool,
    ) -> Result<RequestId, SendError> {
        match (self.remote, self.sessions.first().copied(), parts) {
            (Remote::Sessions(name, codec), Some(session), [payload]) => {
                outbox.session_request(session, Packet::new(name, payload).with_codec(codec), time)
            }
            (Remote::Sessions(..), None, _) => Err(SendError::RouteNotConnected(NoRoute::Unavailable)),
            _ if takes_pieces => outbox.request_stream(self.target()?, parts, time),
            _ => outbox.request(self.target()?, parts, time),
        }
    }
}

pub struct Caller<'a> {
    pub engine: Engine,
    pub route: Route<'a>,
    registry: Registry,
    /// The lines of a command can outlast the addresses of its names.
    names: Option<Follower>,
    /// Why each endpoint, or the registry, is of no use so far.
    pub troubles: BTreeMap<String, String>,
    /// Whether a request has ended with its connection, and the event with the reason is still to come.
    awaits_reason: bool,
    /// How many copies the command makes of an event's record.
    pub copies: fn(&Event<'_>) -> usize,
    timeout: Timeout,
    /// The first wait takes this off its time-out.
    pub look_up_time: Duration,
}

impl<'a> Caller<'a> {
    pub fn dial(remote: Remote<'a>, flags: &DialFlags) -> Outcome<Self> {
        let (texts, begun) = (flags.connect.iter().map(|url| url.name.clone()).collect(), Instant::now());
        let names = match remote {
            Remote::Sessions(..) => of_sessions(texts, flags.timeout()),
            _ => known(texts, false, Some(flags.timeout())),
        };
        let names = names.map_err(|error| {
            if begun.elapsed() < flags.timeout() {
                error
            } else {
                format!("{error}{}", flags.timeout.advice()).into()
            }
        })?;
        let (mut endpoints, look_up_time) = (names.endpoints(), begun.elapsed());
        signals::catch()?;
        let (mut engine, own) = (flags.connection.engine()?, &flags.connection.credentials);
        let (rid, generation) =
            (flags.rid.clone().map_or_else(|| Rid::unique("cli"), Ok)?, random_generation());
        let part = match remote {
            Remote::Server(channel) => {
                let client = flags.connection.configure(Client::new(channel.clone(), rid));
                let listed = flags.registry_file.iter().flatten();
                if endpoints.is_empty() {
                    engine.connect(client.described(listed.clone().cloned()))?;
                    endpoints.extend(listed.map(|server| server.endpoint.clone()));
                } else {
                    engine.connect(endpoints.iter().cloned().fold(client, Client::server))?;
                }
                Some(Part::Client(channel.clone()))
            }
            Remote::Node(mesh, _) => {
                let node = MeshNode::new(mesh.clone(), rid.clone()).generation(generation);
                let node = flags.connection.configure(node);
                engine.join(endpoints.iter().cloned().fold(node, MeshNode::peer))?;
                Some(Part::Node(mesh.clone(), dialling_node(rid, generation)))
            }
            Remote::Publisher(channel) => {
                // Only a numbered subscriber learns the channel of a numbered publisher that cannot agree.
                let subscriber = Subscriber::new(channel.clone()).numbered().filters_later();
                let subscriber = flags.connection.configure(subscriber);
                engine.subscribe(endpoints.iter().cloned().fold(subscriber, Subscriber::publisher))?;
                Some(Part::Subscriber(channel.clone()))
            }
            Remote::Sessions(..) => {
                for endpoint in &endpoints {
                    engine.dial_session(session_dialler(endpoint, flags)?)?;
                }
                None
            }
        };
        let registry = part.map(|part| Registry::start(&flags.registry, own, || Ok(part))).transpose()?;
        let names = match remote {
            Remote::Server(channel) => Some(Follower::client(&engine, channel.clone(), names)?),
            Remote::Node(mesh, _) => Some(Follower::mesh(&engine, mesh.clone(), names)?),
            Remote::Publisher(channel) => Some(Follower::subscriber(&engine, channel.clone(), names)?),
            Remote::Sessions(..) => None,
        };
        let troubles = endpoints.iter().map(|at| (at.as_str().to_owned(), silence(flags.timeout))).collect();
        Ok(Self {
            engine,
            route: Route { remote, sessions: Vec::new() },
            names,
            registry: registry.unwrap_or_default(),
            troubles,
            awaits_reason: false,
            copies: |_| 0,
            timeout: flags.timeout,
            look_up_time,
        })
    }

    /// Waits for the engine or for `input`, and runs one turn. Fails after a signal.
    pub fn step(&mut self, input: Option<BorrowedFd<'_>>, handler: impl FnMut(&Event<'_>)) -> Outcome {
        signals::check()?;
        wait(&mut self.engine, input)?;
        self.turn(handler)
    }

    pub fn turn(&mut self, mut handler: impl FnMut(&Event<'_>)) -> Outcome {
        let Self { engine, route, registry, names, troubles, awaits_reason, copies, .. } = self;
        if let Some(names) = names {
            names.apply(engine);
        }
        troubles.extend(registry.apply(engine).into_iter().map(|(_, text)| ("registry".to_owned(), text)));
        let mut host = host_fn(|event, outbox| {
            let copies = copies(&event);
            let Some(event) = outbox.check_copies(event, copies) else { return };
            match event {
                Event::Session(SessionEvent::Opened { session, .. }) => {
                    route.sessions.push(session.id());
                }
                Event::Session(SessionEvent::Closed { session, .. }) => {
                    route.sessions.retain(|own| *own != session.id());
                    *awaits_reason = false;
                }
                Event::Lost { .. } => *awaits_reason = false,
                Event::Completed { outcome: Completion::Unanswered(Unanswered::RouteLost), .. }
                | Event::Session(SessionEvent::Completed {
                    outcome: SessionOutcome::Unanswered(Unanswered::RouteLost),
                    ..
                }) => *awaits_reason = true,
                _ => {}
            }
            troubles.extend(trouble(&event).map(|(at, words)| (at.to_owned(), words)));
            handler(&event);
        });
        engine.turn(&mut host).polled()?;
        Ok(())
    }

    /// Adds all that is known of the peers to the words of a failure.
    pub fn explain(&self, what: &str) -> String {
        let mut troubles = self.troubles.clone();
        for intent in self.engine.snapshot().intents {
            let trouble =
                troubles.entry(intent.endpoint.as_str().to_owned()).or_insert_with(|| silence(self.timeout));
            let is_foreign = matches!(
                intent.last_failure,
                Some(LastFailure::Failed(Failure::NotZeroMq | Failure::Protocol))
            );
            let is_mute = intent.is_connected && !self.timeout.is_short();
            if intent.state == RouteState::Connecting && (is_mute || is_foreign) {
                *trouble = format!("{trouble} ({PLAIN})");
            }
        }
        let mut words = vec![what.to_owned()];
        words.extend(troubles.iter().take(TROUBLES_MAX).map(|(at, trouble)| format!("{at}: {trouble}")));
        if troubles.len() > TROUBLES_MAX {
            words.push(format!("and {} more", troubles.len() - TROUBLES_MAX));
        } else if troubles.keys().all(|at| at == "registry") {
            words.push("the registry has named no peer".to_owned());
        }
        words.join("; ")
    }

    /// Does the same as [`explain`](Self::explain) for a failure that the time-out has caused.
    pub fn explain_time_out(&self, what: &str) -> String {
        self.explain(what) + &self.timeout.advice()
    }

    /// Says why a call was refused until its time was over.
    pub fn explain_refusal(&self, what: &str, error: SendError) -> String {
        self.explain_time_out(&match (error, self.route.remote) {
            (SendError::RouteNotConnected(_), Remote::Sessions(..)) => format!("{what}: no session is open"),
            (SendError::RouteNotConnected(why @ NoRoute::NotFound), _) => {
                format!("{what}: {why} with a weight above 0")
            }
            (SendError::RouteNotConnected(why), _) => format!("{what}: {why}"),
            _ => format!("{what}: the peer takes nothing"),
        })
    }
}

impl Drop for Caller<'_> {
    /// Leaves in order, so that the peer counts no failure.
    fn drop(&mut self) {
        self.engine.stop(&mut host_fn(|_, _| {}));
    }
}

/// Describes a peer of which nothing is known at the time-out.
fn silence(timeout: Timeout) -> String {
    if timeout.is_short() { "not connected yet" } else { SILENT }.to_owned()
}

fn dialling_node(rid: Rid, generation: wakeful::Generation) -> NodeDescriptor {
    let (security, role) = (SecurityId::default(), ObjectRole::None);
    NodeDescriptor { rid, generation, security, role, serves: Vec::new(), endpoint: None }
}

/// The dialler has the name of its endpoint, because its events have only the name.
fn session_dialler(endpoint: &Endpoint, flags: &DialFlags) -> Outcome<SessionDialler> {
    let silence = flags.timeout().clamp(Duration::from_secs(5), Duration::from_hours(24));
    let path = flags.connect.first().and_then(|url| url.path.as_ref());
    if flags.connect.iter().any(|url| url.path.as_ref() != path) {
        return Err(usage("all addresses of --connect must have the same path"));
    }
    let dialler = SessionDialler::new(endpoint.as_str().parse()?, endpoint.clone());
    let dialler = path.into_iter().fold(dialler, |dialler, path| dialler.path(path));
    let dialler = flags.connection.tls.settings()?.into_iter().fold(dialler, SessionDialler::tls);
    Ok(dialler
        .payload_bytes_max(flags.connection.message_bytes.unwrap_or(16 << 20))
        .heartbeat(SESSION_PING, silence)
        .frame_time_max(silence)
        .write_time_max(silence))
}

/// Why a request has no reply.
pub enum NoReply {
    /// The peer has said so.
    Refused(String),
    TimedOut,
    Unanswered(String),
}

impl From<Unanswered> for NoReply {
    fn from(why: Unanswered) -> Self {
        if why == Unanswered::TimedOut { Self::TimedOut } else { Self::Unanswered(why.to_string()) }
    }
}

impl NoReply {
    /// Returns the words of the failure. The requests of a connection end before the event that says why, which may take
    /// further turns. Their other events are dropped, so the command must end afterwards.
    pub fn explain(&self, caller: &mut Caller<'_>) -> String {
        match self {
            Self::Refused(words) => words.clone(),
            Self::TimedOut => {
                caller.explain_time_out(&format!("the request got no reply: {}", Unanswered::TimedOut))
            }
            Self::Unanswered(why) => {
                while caller.awaits_reason && caller.step(None, |_| {}).is_ok() {}
                caller.explain(&format!("the request got no reply: {why}"))
            }
        }
    }
}

/// Returns the request that an event ends, and its reply.
pub fn ended<'a>(event: &Event<'a>) -> Option<(RequestId, Result<Record<'a>, NoReply>)> {
    Some(match *event {
        Event::Completed { request, outcome } => match outcome {
            Completion::Reply(parts) => (request, Ok(parts.iter().collect())),
            Completion::Declined(why) => {
                (request, Err(NoReply::Refused(format!("the request was declined: {why}"))))
            }
            Completion::Unanswered(why) => (request, Err(why.into())),
            other => (request, Err(NoReply::Unanswered(format!("{other:?}")))),
        },
        Event::Session(SessionEvent::Completed { request, outcome, .. }) => match outcome {
            SessionOutcome::Response(packet) => (request, Ok([packet.payload()].into_iter().collect())),
            SessionOutcome::Error(packet) => {
                (request, Err(NoReply::Refused(format!("the request failed: {}", error_text(packet)))))
            }
            SessionOutcome::Unanswered(why) => (request, Err(why.into())),
            other => (request, Err(NoReply::Unanswered(format!("{other:?}")))),
        },
        _ => return None,
    })
}

/// Returns whether an event ends a request that reached no handler, because its peer is leaving.
pub fn is_shutting_down(event: &Event<'_>) -> bool {
    match event {
        Event::Completed { outcome: Completion::Declined(DeclineReason::ShuttingDown), .. } => true,
        Event::Session(SessionEvent::Completed { outcome: SessionOutcome::Error(packet), .. }) => {
            error_text(*packet).starts_with("ShuttingDown: ")
        }
        _ => false,
    }
}

fn error_text(packet: Packet<'_>) -> String {
    let payload = &packet.payload()[..packet.payload().len().min(8 << 10)];
    let error: Value = serde_json::from_slice(payload).unwrap_or_default();
    match (error["code"].as_str(), error["message"].as_str()) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        _ => String::from_utf8_lossy(payload).into_owned(),
    }
}

/// Returns the endpoint that an event is about, and its state in words.
fn trouble<'a>(event: &Event<'a>) -> Option<(&'a str, String)> {
    Some(match *event {
        Event::Failed { endpoint, failure, .. } => (endpoint.as_str(), in_words(failure)),
        Event::Ready { peer } => (peer.endpoint()?.as_str(), "it is connected".to_owned()),
        Event::StateChanged { peer, state, .. } => {
            (peer.endpoint()?.as_str(), format!("its host is {state}"))
        }
        Event::Lost { peer, reason } => {
            (peer.endpoint()?.as_str(), format!("the connection was lost: {reason}"))
        }
        Event::Session(SessionEvent::Failed { channel, failure, .. }) => {
            (channel.as_str(), in_words(failure))
        }
        Event::Session(SessionEvent::Closed { session, end, text, .. }) => {
            let text = if text.is_empty() { String::new() } else { format!(" ({text})") };
            (session.channel().as_str(), format!("the session ended: {end}{text}"))
        }
        _ => return None,
    })
}

fn in_words(failure: Failure) -> String {
    let hint = match failure {
        Failure::Unreachable => "nothing listens there, or another kind of node does",
        Failure::NotZeroMq => "check the port, and whether the ends differ in --keys, --secret-file or TLS",
        Failure::Tls(TlsFailure::TlsWanted) => "give --tls-ca; sessions also need tls:// or wss://",
        Failure::Tls(TlsFailure::NoCertificate) => "give --tls-cert and --tls-key",
        Failure::Tls(TlsFailure::WrongName) => "--tls-name sets the name to expect",
        Failure::Refused(RejectReason::ChannelMismatch) => "it serves another channel",
        // The engine's own words name a setting that these commands do not have.
        Failure::Unexpected(reason @ RejectReason::ChannelMismatch) => {
            return format!("the other side is not the expected one: {reason} (it serves another channel)");
        }
        Failure::Refused(RejectReason::TopologyMismatch) => "it is another kind of node, or in another mesh",
        Failure::Refused(RejectReason::RuntimeNotServing) => "its host is draining, relocating or in error",
        Failure::Refused(RejectReason::IdentityMismatch | RejectReason::DuplicateConnection) => {
            "it wants another --rid"
        }
        _ => return failure.to_string(),
    };
    format!("{failure} ({hint})")
}
