//! # wakeful
//!
//! A single-threaded ZeroMQ engine for latency-critical programs. It runs inside the host program, on the
//! thread that calls it, and reports which peers are alive.
//!
//! > **Only watched time counts against a peer.** Each call of [`Engine::turn`] increases the watched time by
//! > the time since the last call, but by at most 1 s. The deadlines of peers and publishers run in watched
//! > time. Probes, beacons, retries and request time-outs follow the monotonic clock.
//!
//! ## The loop
//!
//! ```
//! use std::time::Duration;
//! use wakeful::{ChannelName, EngineBuilder, Event, Rid, Server, Transport, host_fn};
//!
//! let mut engine = EngineBuilder::new().transport(Transport::Direct).deferred_flush(true).build()?;
//! let server = Server::new(ChannelName::new("orders")?, Rid::new("gateway-1")?, "tcp://127.0.0.1:0".parse()?);
//! println!("listening at {}", engine.serve(server)?);
//! let mut host = host_fn(|event, outbox| {
//!     if let Event::Request { token, parts, .. } = event {
//!         if let Err(refused) = outbox.reply(token, &parts.slices()) {
//!             // For example, the reply is too large. The engine now tries to decline the request.
//!             // If that finds no room either, the caller waits for its time-out. To answer later instead,
//!             // keep `refused.token.claim()`.
//!             eprintln!("the reply was not sent: {refused}");
//!         }
//!     }
//! });
//! # let mut frames = 0;
//! loop {
//!     engine.wait(Some(Duration::from_millis(16)))?;
//!     engine.turn(&mut host).polled()?;
//! #   frames += 1;
//! #   if frames == 3 { break; }
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Call [`Engine::turn`] when the engine's file descriptor is readable, and at the time that
//! [`Engine::next_due`] returns. Read `next_due` again after each turn, and after calls between turns.
//! [`Engine::wait`] waits until the file descriptor is readable or the next turn is due. The engine needs
//! nothing else from a host. A host with a fixed step calls [`Engine::turn_for`] once in each step.
//!
//! A turn never waits for input. It works in this order, and if its budget runs out, the next turn continues there:
//!
//! 1. It reads the time of the turn from the clock, and polls the sockets once.
//! 2. It handles the connections that have opened or ended.
//! 3. It sends records that waited for a slot in a full queue.
//! 4. It receives records. Each connection gets at most its share. Then its own sockets accept new connections.
//! 5. It sends the probes and beacons that are due.
//! 6. It gives the verdicts that are due.
//! 7. It handles time-outs, and starts the connection attempts that are due.
//! 8. It frees ended connections.
//!
//! * **Late turns.** A late host judges no healthy peer, because only watched time counts. But its peers
//!   judge it, if it leaves their probe unanswered for 10 s.
//! * **Calls.** Within [`Host::on_event`] a host may use everything that an [`Outbox`] offers, but not the
//!   engine itself.
//! * **Panics.** A panic in [`Host::on_event`] reaches the caller of the turn, and the engine stays usable. The engine itself
//!   catches panics of the `zmq` crate and of your logger. So it needs `panic = "unwind"`, and a panic hook
//!   that does not end the process.
//!
//! ## The types, by task
//!
//! A first program needs ten. [`EngineBuilder`] makes the [`Engine`]. It registers a [`Server`] or a [`Client`] with a
//! [`ChannelName`], a [`Rid`] and an [`Endpoint`]. In each turn its [`Host`] gets every [`Event`], and acts through an
//! [`Outbox`]. Between turns, the engine has the same calls as an outbox.
//!
//! | task | types |
//! |---|---|
//! | build and turn an engine | [`Engine`], [`EngineBuilder`], [`Transport`], [`Config`], [`Report`], [`StopReason`], [`NextDue`], [`DueReason`], [`Waker`] |
//! | take events | [`Host`], [`host_fn`], [`Event`], [`Outbox`], [`Parts`], [`PartsIter`], [`Slices`], [`Inbox`], [`OwnedEvent`] |
//! | register a topology | [`Server`], [`Client`], [`MeshNode`], [`Publisher`], [`Subscriber`], [`Registration`], [`Lanes`], [`Dialler`], [`ObjectRole`] |
//! | name things | [`ChannelName`], [`MeshName`], [`TopologyName`], [`Rid`], [`Generation`], [`SecurityId`], [`Weight`], [`Endpoint`], [`BindEndpoint`], [`NodeEndpoint`] |
//! | send, ask and answer | [`Target`], [`Balancing`], [`RequestId`], [`Completion`], [`Unanswered`], [`Unclaimed`], [`ReplyToken`], [`Answerable`], [`RequestStatus`], [`DeclineReason`] |
//! | know what has arrived | [`Receipt`], [`Confirmed`], [`Delivery`], [`Reach`], [`Confirmation`] |
//! | know who is alive | [`Peer`], [`PublisherInfo`], [`ConnectionId`], [`LostReason`], [`Silence`], [`Failure`], [`RejectReason`] |
//! | pause, drain and stop | [`Pressure`], [`HostState`], [`Unfinished`], [`Sockets`] |
//! | follow a registry or a host name | [`Descriptors`], [`ServerDescriptor`], [`NodeDescriptor`], [`PublisherDescriptor`], [`resolve()`], [`check_name`] |
//! | serve end users | [`SessionListener`], [`SessionDialler`], [`SessionEvent`], [`OwnedSessionEvent`], [`Session`], [`SessionId`], [`SessionOutcome`], [`SessionEnd`], [`CloseReason`], [`Packet`], [`OwnedPacket`], [`Codec`] |
//! | control access | [`Secret`], [`KeyPair`], [`PublicKey`], [`SecretKey`], [`AllowedKey`], [`TlsFailure`]; with the feature `tls`, `Tls` and `PeerCertificate` |
//! | keep the owners of objects | [`Authority`], [`Owner`], [`Lease`], [`Lookup`], [`Evidence`], [`Unavailability`] |
//! | watch an engine | [`Snapshot`], [`Counters`], [`Metrics`], [`Metric`], [`MetricKind`], [`MetricValue`], [`Sample`]; a snapshot links to its parts, such as [`TopologyStatus`] |
//! | handle an error | [`StartError`], [`RegisterError`], [`SendError`], [`ReplyError`], [`StateError`], [`NoRoute`], [`IoError`]; each other error belongs to one constructor, such as [`NameError`] |
//!
//! ## When a silent peer is judged
//!
//! A ready peer stays ready until its connection ends. Silence ends a connection by these rules, at any pace
//! of turns:
//!
//! * **A peer that answers each probe before the host's next turn is never judged.** It does not matter which
//!   processes are suspended and resumed in between.
//! * **If the host follows [`Engine::next_due`], the engine judges a silent peer 15.0 s after its last
//!   answer.** At any other pace, the verdict comes after 15 s of watched time and at most four more turns.
//!   A turn that comes less than 50 ms ([`SECOND_LOOK`]) after the last counted turn is not counted among
//!   these four. For example, a host turns every 2 s. A turn adds at most [`WATCH_STEP`] of watched time,
//!   which is 1 s. So the 15th turn after the last answer completes 15 s, and the verdict comes two turns
//!   later, at 34 s.
//! * **A flood from other peers hides no answer.** Before a verdict, the engine looks twice for an unread
//!   answer on the peer's socket. If unwatched time lies between the two looks, it looks a third time. The last
//!   look reads all that had arrived when it began, and may take many turns. It runs no handler. So of a peer
//!   without flow control it reads only one share beyond what the host has handled.
//! * **A flood keeps no dead peer alive.** Input that arrives during a look does not prolong it. libzmq does not
//!   count what has arrived, so there a look ends when the peer has no more input, or after 131,072 of its records.
//! * **Watched time shows that the host's thread ran, not that libzmq's I/O thread ran.** libzmq's I/O thread
//!   carries the probes and answers. If that thread gets no processor time for 15 s while the host turns, the
//!   engine can judge a healthy peer. The direct [`Transport`] has no such thread.
//!
//! The same rules apply to publishers. Their records take the place of answers.
//!
//! ## Coming from `zmq`
//!
//! | in `zmq` | in wakeful |
//! |---|---|
//! | a DEALER that is connected to several ROUTERs and picks one itself | [`Client`] and [`Server`]: the client picks among the ready servers, by weight |
//! | PUB and SUB | [`Publisher`] and [`Subscriber`]: the subscriber checks each publisher separately |
//! | two ROUTERs that know each other's identity | [`MeshNode`]: calls by [`Rid`] or by channel |
//! | REQ and REP, or your own correlation of replies | [`Outbox::request`], which leads to exactly one [`Event::Completed`], and [`Outbox::reply`], now or later |
//! | `zmq::poll`, or `ZMQ_FD` and its traps | [`Engine::wait`], or the engine's file descriptor in your own poller |
//! | high-water marks of 1,000 in each direction | [`EngineBuilder::queue_frames_max`] and [`EngineBuilder::published_records_max`] |
//! | `EAGAIN`, `EHOSTUNREACH`, or a record that is dropped silently | [`SendError::WouldBlock`], [`SendError::RouteNotConnected`] |
//! | monitor sockets, heartbeats, reconnect options | [`Event::Ready`], [`Event::Lost`] with its reason, [`Event::Failed`]; they need no settings |
//! | linger | [`Engine::stop`] and [`Engine::drain`] |
//!
//! ## What an operator sees
//!
//! * [`Engine::snapshot`] shows the present state: which peers are ready, how much watched time each has
//!   until its verdict, why the last peers were lost, and when the host itself was late. `Display` prints it
//!   for a person.
//! * [`Engine::metrics`] has counters, gauges and histograms for the engine and each topology, never for a
//!   peer. The `Display` of [`Metrics`] is OpenMetrics text.
//! * The `log` crate gets one line for each change of state, under the targets below. Lines of `Info` and
//!   above name no peer. `Debug` lines can name peers. Each target has at most ten lines a second. To see them, install a logger, for
//!   example with `env_logger::init()` and `RUST_LOG=wakeful=info`.
//!
//! | target | lines |
//! |---|---|
//! | `wakeful::connection` | a peer or publisher is ready (`Info`) or lost (`Warn`; `Info` after an orderly end); the state of a peer's host has changed (`Info`); a peer left a probe unanswered, or the ceiling of its window limits it (`Warn`); a connection is admitted or refused (`Debug`); the name of the peer (`Debug`) |
//! | `wakeful::intent` | an attempt to connect failed, once for each kind of failure in an outage (`Warn`); its endpoint (`Debug`) |
//! | `wakeful::topology` | a topology is registered or unregistered (`Info`); a service registry cannot be read (`Warn`), or can be read again (`Info`) |
//! | `wakeful::host` | the host's state (`Info`) and pressure (`Debug`); late turns, requests that the host neither answered nor claimed, no free file descriptors (`Warn`); a failed poller or waker, a beacon that could not be sent, a copy of the engine in a forked child (`Error`) |
//! | `wakeful::session` | a session opens, ends or fails in its handshake (`Debug`); a dialler cannot connect (`Warn`); a listener cannot listen again (`Error`) |
//! | `wakeful::record` | malformed records (`Debug`) |
//! | `wakeful::plain` | a peer looks like a plain ZeroMQ socket, once for each registration and symptom (`Warn`) |
//! | `wakeful::hint` | a mistake of this host has done harm, with its remedy; once for each registration or engine (`Warn`) |
//! | `wakeful::tls` | this host's certificate expires soon or has expired, or its files use an unsupported algorithm (`Warn`) |
//!
//! ## Further documents
//!
//! * `docs/guide.md` begins the manual, and explains the words of these pages.
//! * `docs/tuning.md` shows how to lower latency.
//! * `docs/contract.md` states what the engine promises, and why. In these pages, `contract §n` names a section of
//!   it.
//! * `docs/WIRE.md` describes the protocol byte for byte. These pages call it `WIRE.md`.
//! * `docs/architecture.md` shows how the code is built.
#![deny(unsafe_code)]
#![deny(missing_docs, unreachable_pub)]
#![warn(clippy::todo, clippy::unimplemented, clippy::dbg_macro)]
#![cfg_attr(not(test), warn(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr))]
#![allow(clippy::inline_always, reason = "on the path of a record, a call costs as much as the body")]

mod authority;
mod clock;
mod collections;
mod config;
mod endpoint;
mod engine;
mod error;
mod flow;
mod host;
#[doc(hidden)]
pub mod internal;
mod io;
mod keys;
mod liveness;
mod logs;
mod metrics;
#[cfg(test)]
mod model;
mod name;
mod protocol;
mod registration;
mod requests;
mod resolve;
mod rng;
mod rotation;
mod secret;
mod snapshot;
mod state;
mod task;
mod tls;
mod turn;
mod wire;

pub use authority::{Authority, AuthorityError, Lease, Lookup, Owner, Unavailability};
pub use clock::WATCH_STEP;
pub use config::{Config, ConfigError, FILTER_BYTES_MAX, MESSAGE_BYTES_MIN, SERVES_MAX, Transport};
pub use endpoint::{BindEndpoint, Endpoint, EndpointError, IPC_PATH_BYTES_MAX, Lanes};
pub use engine::{Engine, EngineBuilder};
pub use error::{NoRoute, RegisterError, SendError, StartError, StateError};
pub use flow::{Confirmed, Delivery};
pub use host::{Answerable, Completion, Event, Host, Inbox, Outbox, OwnedEvent, Unclaimed, host_fn};
pub use host::{OwnedSessionEvent, SessionEvent, SessionOutcome};
pub use io::{IoError, Parts, PartsIter, Slices, Waker};
pub use keys::{KEY_BYTES, KEY_CHARS, KeyError, KeyPair, PublicKey, SecretKey};
pub use liveness::{CHECK_INTERVAL, PEER_DEADLINE, SECOND_LOOK, Silence};
pub use metrics::{Metric, MetricKind, MetricValue, Metrics, Sample, UnknownMetric};
pub use name::{
    ChannelName, Generation, MeshName, NAME_BYTES_MAX, NameError, Rid, SecurityId, TopologyName, WEIGHT_MAX,
    Weight,
};
pub use registration::Registration;
pub use registration::client_server::{Client, Server};
pub use registration::fanout::{Publisher, Subscriber};
pub use registration::mesh::{Dialler, MeshNode, NodeEndpoint};
pub use registration::session::{SessionDialler, SessionListener};
pub use requests::deadlines::RequestStatus;
pub use requests::{ReplyError, ReplyToken, RequestId};
pub use resolve::{ADDRESSES_MAX, HOST_BYTES_MAX, ResolveError, check_name, resolve};
pub use secret::{SECRET_BYTES_MAX, Secret, SecretError};
pub use snapshot::{
    Capped, ConnectionStatus, Degraded, FlowStatus, IntentStatus, LastFailure, LeftOut, ListenerStatus,
    LossStatus, MeshStatus, NodeStatus, RegistryStatus, RoundTrip, RouteState, Snapshot, SourceStatus,
    StallStatus, TopologyState, TopologyStatus, Volume,
};
pub use snapshot::{Reach, SessionGroupStatus, SessionStatus, Sockets, SubscriberStatus};
pub use state::dial::descriptor::{NodeDescriptor, PublisherDescriptor, ServerDescriptor};
pub use state::events::{Counters, Pressure, Unanswered, Unfinished, Whom};
pub use state::peer::{
    Confirmation, ConnectionId, Evidence, Failure, LostReason, Peer, PublisherInfo, Receipt,
};
pub use state::session_view::{Session, SessionEnd, SessionId};
pub use state::topology::allowed::AllowedKey;
pub use state::topology::registry::Descriptors;
pub use state::topology::routing::{Balancing, Target};
pub use tls::TlsFailure;
#[cfg(feature = "tls")]
pub use tls::{PeerCertificate, Tls, TlsError};
pub use turn::{DueReason, NextDue, Report, StopReason};
pub use wire::numbered::{Sequence, TOPIC_BYTES_MAX, TOPICS_MAX};
pub use wire::session::{CloseReason, Codec, OwnedPacket, Packet, PacketError};
pub use wire::{DeclineReason, HostState, ObjectRole, RejectReason, UnknownReason};

#[cfg(doctest)]
mod manual {
    #[doc = include_str!("../README.md")]
    struct Readme;
    #[doc = include_str!("../docs/calls.md")]
    struct Calls;
    #[doc = include_str!("../docs/discovery.md")]
    struct Discovery;
    #[doc = include_str!("../docs/fanout.md")]
    struct Fanout;
    #[doc = include_str!("../docs/flow.md")]
    struct Flow;
    #[doc = include_str!("../docs/guide.md")]
    struct Guide;
    #[doc = include_str!("../docs/lifecycle.md")]
    struct Lifecycle;
    #[doc = include_str!("../docs/liveness.md")]
    struct Liveness;
    #[doc = include_str!("../docs/loop.md")]
    struct Loop;
    #[doc = include_str!("../docs/observability.md")]
    struct Observability;
    #[doc = include_str!("../docs/security.md")]
    struct Security;
    #[doc = include_str!("../docs/transports.md")]
    struct Transports;
    #[doc = include_str!("../docs/tuning.md")]
    struct Tuning;
    #[doc = include_str!("../docs/sessions.md")]
    struct Sessions;
    #[doc = include_str!("../docs/settings.md")]
    struct Settings;
}

/// Code that must not compile.
///
/// A token can answer only once:
///
/// ```compile_fail,E0382
/// fn twice(outbox: &mut wakeful::Outbox<'_>, token: wakeful::ReplyToken) {
///     let _ = outbox.reply(token, &[]);
///     let _ = outbox.reply(token, &[]);
/// }
/// ```
///
/// A token cannot be cloned:
///
/// ```compile_fail,E0599
/// fn copy(token: &wakeful::ReplyToken) -> wakeful::ReplyToken {
///     token.clone()
/// }
/// ```
///
/// The endpoints of a mesh node's two lanes have names, so that a host cannot swap them:
///
/// ```compile_fail,E0061
/// fn swapped(node: wakeful::MeshNode, one: wakeful::BindEndpoint, other: wakeful::BindEndpoint) -> wakeful::MeshNode {
///     node.listen(one, other)
/// }
/// ```
///
/// A bound endpoint may be a wildcard, and no client can dial a wildcard. So `Client` does not accept a
/// `BindEndpoint`:
///
/// ```compile_fail,E0308
/// fn dial(client: wakeful::Client, bound: wakeful::BindEndpoint) -> wakeful::Client {
///     client.server(bound)
/// }
/// ```
///
/// A host cannot keep a borrowed event after `on_event` returns:
///
/// ```compile_fail
/// fn keep<'a>(kept: &mut Vec<wakeful::Event<'a>>) -> impl wakeful::Host {
///     wakeful::host_fn(|event, _| kept.push(event))
/// }
/// ```
///
/// Two threads cannot share an engine:
///
/// ```compile_fail,E0277
/// fn shared<T: Sync>() {}
/// shared::<wakeful::Engine>();
/// ```
///
/// The compiler warns if a host ignores the report of a turn:
///
/// ```compile_fail
/// #![deny(unused_must_use)]
/// fn turn(engine: &mut wakeful::Engine, host: &mut wakeful::Inbox) {
///     engine.turn(host);
/// }
/// ```
#[cfg(doctest)]
struct MustNotCompile;
