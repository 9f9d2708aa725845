//! A copy of the engine's state at one moment (contract §9), for operators and tests. The engine itself never
//! reads a snapshot.

mod display;
mod sessions;
mod subscribers;
mod take;

pub use sessions::{SessionGroupStatus, SessionStatus};
pub use subscribers::{Reach, Sockets, SubscriberStatus};

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::endpoint::{BindEndpoint, Endpoint, Lanes};
use crate::fanout::PublisherInfo;
use crate::flow::Delivery;
use crate::name::{ChannelName, MeshName, Rid, TopologyName};
use crate::registration::Registration;
use crate::registration::mesh::Dialler;
use crate::state::events::{Counters, Pressure, Whom};
use crate::state::ids::TopologyIx;
use crate::state::peer::{Failure, LostReason, Peer};
use crate::wire::HostState;

/// The engine's state at one moment. A snapshot borrows nothing and changes nothing. Its `Display` is for a
/// person.
///
/// The lists `intents`, `nodes`, `connections` and `sources` have at most
/// [`EngineBuilder::snapshot_entries_max`](crate::EngineBuilder::snapshot_entries_max) entries each. Every other list is as long as the host's
/// registrations make it, or has a fixed bound.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Snapshot {
    /// The host's state.
    pub host: HostState,
    /// The clock time that a relocating or draining host has left to finish its accepted work; `None` in
    /// other states, and without a deadline.
    pub leaves_within: Option<Duration>,
    /// Whether the host takes application records.
    pub pressure: Pressure,
    /// The calls of tokio or Python that wait for a peer, for room, or for a place in a pool.
    pub calls_waiting: usize,
    /// The number of late turns. Such a turn came later than the engine wanted, and more than 1 s after the
    /// previous turn.
    pub stalls: u64,
    /// The clock time that late turns left unwatched. It counts against no peer.
    pub unwatched: Duration,
    /// The longest gap between two turns.
    pub longest_gap: Duration,
    /// The last late turns, the newest first: 16 at most.
    pub last_stalls: Vec<StallStatus>,
    /// The registered servers, clients, mesh nodes, publishers and subscribers.
    pub topologies: Vec<TopologyStatus>,
    /// The endpoints that a client, subscriber or mesh node wants, connected or not.
    pub intents: Vec<IntentStatus>,
    /// The servers that listen.
    pub servers: Vec<ListenerStatus>,
    /// The publishers that listen. Each has one entry for each of its endpoints, in the order in which they were given.
    pub publishers: Vec<ListenerStatus>,
    /// The meshes in which this host has a node.
    pub meshes: Vec<MeshStatus>,
    /// The meshes, clients and subscribers that a service registry describes.
    pub registries: Vec<RegistryStatus>,
    /// The connections that are admitted, ready or half-closed.
    pub connections: Vec<ConnectionStatus>,
    /// The publishers that are ready or half-closed.
    pub sources: Vec<SourceStatus>,
    /// The last peers and publishers that were lost, the newest first: 64 at most.
    pub losses: Vec<LossStatus>,
    /// The number of accepted connections that the engine has ended, but whose transport is still up.
    pub fenced_open: usize,
    /// The number of accepted connections that are not admitted yet. A mesh pair with one admitted lane
    /// counts too.
    pub unadmitted: usize,
    /// The number of open connections that servers and mesh nodes accepted, and that have sent no record yet.
    pub silent: usize,
    /// The clock time since the process ran out of file descriptors; `None` while it has some.
    pub descriptors_exhausted_for: Option<Duration>,
    /// The number of requests of this host that wait for their replies.
    pub requests: usize,
    /// The number of requests of peers that wait for this host's replies.
    pub replies: usize,
    /// The number of ZeroMQ contexts. The engine opens them on demand, and each runs two threads.
    pub contexts: usize,
    /// The part of [`EngineBuilder::window_budget_bytes`](crate::EngineBuilder::window_budget_bytes) that no window has.
    pub window_budget_free: u64,
    /// How much of [`shared_memory_bytes_max`](crate::EngineBuilder::shared_memory_bytes_max) is mapped.
    pub shared_memory_bytes: u64,
    /// Totals since the engine was made.
    pub counters: Counters,
    /// The number of entries that each list leaves out.
    pub left_out: LeftOut,
    /// The listeners and diallers of sessions.
    pub session_groups: Vec<SessionGroupStatus>,
    /// The open sessions.
    pub sessions: Vec<SessionStatus>,
    /// The subscribers of this host's publishers. Empty on libzmq, which does not tell them apart.
    pub subscribers: Vec<SubscriberStatus>,
    /// A tally for each entry of `topologies`, in the same order.
    tallies: Vec<Tally>,
}

/// Notes on one topology while the lists are filled.
#[derive(Debug, Clone, Copy)]
struct Tally {
    index: TopologyIx,
    /// Whether an earlier attempt or connection to a wanted endpoint has ended, and that endpoint is not
    /// connected now.
    has_failed: bool,
}

/// The number of entries that each list of a snapshot leaves out, because the list has reached its bound.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeftOut {
    /// Missing entries of [`Snapshot::intents`].
    pub intents: usize,
    /// Missing entries of [`MeshStatus::nodes`], for all meshes together.
    pub nodes: usize,
    /// Missing entries of [`Snapshot::connections`].
    pub connections: usize,
    /// Missing entries of [`Snapshot::sources`].
    pub sources: usize,
    /// Open sessions.
    pub sessions: usize,
    /// Missing entries of [`Snapshot::subscribers`].
    pub subscribers: usize,
}

/// A late turn. The gap before it was longer than 1 s, the most watched time that one turn can add.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct StallStatus {
    /// The clock time since the late turn.
    pub ago: Duration,
    /// The unwatched part of the gap.
    pub unwatched: Duration,
}

/// A peer or a publisher that was lost.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LossStatus {
    /// The peer or publisher.
    pub whom: Whom,
    /// The reason of the loss.
    pub reason: LostReason,
    /// The clock time since the loss.
    pub ago: Duration,
}

/// The state of one registration: a server, client, mesh node, publisher or subscriber.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TopologyStatus {
    /// The registration.
    pub registration: Registration,
    /// The state of the topology.
    pub state: TopologyState,
    /// Its ready peers or publishers. For a publisher, its connected subscribers.
    pub ready: usize,
    /// The number of ready connections that are late: for 6 s of watched time the peer answered no probe, or
    /// the publisher sent no record. If this goes on, the connection is lost 15 s after the last answer or
    /// record.
    pub late: usize,
    /// The number of wanted endpoints that are not connected.
    pub not_connected: usize,
    /// The number of wanted endpoints that need no connection. Either the peer said so, or another ready
    /// connection leads to the same peer.
    pub not_required: usize,
    /// The pressure that the host has set for this registration alone.
    pub pressure: Pressure,
    /// For a publisher, the records that it has dropped for slow subscribers, once for each subscriber. `None` on
    /// libzmq, which does not count them.
    pub dropped: Option<u64>,
}

/// The state of a topology. It is independent of other topologies and does not change the state of the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum TopologyState {
    /// The host prepares its handlers, or an endpoint is not connected yet and no attempt has failed.
    Starting,
    /// All wanted endpoints are connected.
    Ready,
    /// The topology works, but not fully.
    Degraded(Degraded),
    /// The host relocates or drains, or drains this registration.
    Stopping,
    /// The host has stopped.
    Stopped,
}

/// The reason why a topology is degraded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Degraded {
    /// At least one wanted endpoint is not connected: [`TopologyStatus::not_connected`].
    NotConnected,
    /// The service registry cannot be read. Its last snapshot stays valid.
    RegistryUnavailable,
    /// The process has no file descriptor left. It can neither accept nor dial.
    DescriptorsExhausted,
    /// The host has set its state to `Error`.
    HostError,
}

impl fmt::Display for TopologyState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Starting => "starting",
            Self::Ready => "ready",
            Self::Degraded(Degraded::NotConnected) => "degraded: not connected",
            Self::Degraded(Degraded::RegistryUnavailable) => "degraded: the registry cannot be read",
            Self::Degraded(Degraded::DescriptorsExhausted) => "degraded: no file descriptors",
            Self::Degraded(Degraded::HostError) => "degraded: the host is in error",
            Self::Stopping => "stopping",
            Self::Stopped => "stopped",
        })
    }
}

/// The state of one intent: an endpoint to which the host wants a connection.
#[derive(Debug, Clone)]
#[non_exhaustive]
#[doc(alias = "dial target")]
pub struct IntentStatus {
    /// The mesh, or the channel of the client or subscriber.
    pub topology: TopologyName,
    /// The endpoint to dial.
    pub endpoint: Endpoint,
    /// The state of the connection.
    pub state: RouteState,
    /// How the last attempt or the last connection ended.
    pub last_failure: Option<LastFailure>,
    /// The clock time since `last_failure`; `None` without a failure.
    pub last_failure_ago: Option<Duration>,
    /// The number of failed attempts since the connection was last ready, or since the intent began.
    pub attempts_failed: u32,
    /// The clock time since the first failure that `attempts_failed` counts.
    pub failing_for: Option<Duration>,
    /// The clock time until the earliest next attempt; zero if it is due. `None` during an attempt or a
    /// connection, and if no attempt is planned.
    pub next_attempt: Option<Duration>,
    /// Whether ZeroMQ's own handshake is complete, and the connection has not ended. It need not be ready yet.
    pub is_connected: bool,
    /// The state of the peer's host; `None` without an admitted connection, and for a publisher.
    pub host_state: Option<HostState>,
    /// Whether this host's requests await replies on the connection, or its messages their confirmation.
    pub has_open_calls: bool,
}

/// The way in which an attempt or a connection ended. An orderly end and a passed deadline are different reasons
/// ([contract §9](crate::manual::contract#9-observability)).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LastFailure {
    /// The attempt failed.
    Failed(Failure),
    /// The connection was lost.
    Lost(LostReason),
}

impl std::error::Error for LastFailure {}

impl fmt::Display for LastFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(failure) => failure.fmt(f),
            Self::Lost(reason) => reason.fmt(f),
        }
    }
}

/// The state of a wanted connection ([contract §9](crate::manual::contract#9-observability)). The last failure is shown
/// beside it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RouteState {
    /// No attempt was made yet, or no attempt will follow.
    Configured,
    /// The first connection is being made.
    Connecting,
    /// The peer is verified, but not ready yet.
    Admitted,
    /// The connection is in use.
    Ready,
    /// The connection was ready before, and the next one is being made.
    Reconnecting,
    /// The other side said that no connection is needed.
    NotRequired,
}

impl fmt::Display for RouteState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Configured => "configured",
            Self::Connecting => "connecting",
            Self::Admitted => "admitted",
            Self::Ready => "ready",
            Self::Reconnecting => "reconnecting",
            Self::NotRequired => "not required",
        })
    }
}

/// A server or publisher that listens.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ListenerStatus {
    /// The channel.
    pub topology: TopologyName,
    /// The bound endpoint.
    pub bound: BindEndpoint,
}

/// A mesh in which this host has a node.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct MeshStatus {
    /// The name of the mesh.
    pub mesh: MeshName,
    /// The endpoints where this node listens; `None` if it does not listen.
    pub bound: Option<Lanes<BindEndpoint>>,
    /// The other known nodes.
    pub nodes: Vec<NodeStatus>,
    /// The channels that this node serves.
    pub channels: Vec<ChannelName>,
}

/// Another node of a mesh.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct NodeStatus {
    /// The node's RID.
    pub rid: Rid,
    /// Whether the node is ready.
    pub is_ready: bool,
    /// The end that must dial, according to the descriptors; `None` for a node without a descriptor. With
    /// [`Dialler::NotRequired`], a node that is not ready is no failure
    /// ([contract §3](crate::manual::contract#3-routemesh-and-clientserver)).
    pub dialler: Option<Dialler>,
}

/// The state of the host's service registry for one topology.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct RegistryStatus {
    /// The mesh, or the channel of the client or subscriber.
    pub topology: TopologyName,
    /// The revision of the newest accepted snapshot; `None` if no snapshot was accepted or if snapshots have
    /// no revision.
    pub revision: Option<u64>,
    /// The clock time since the last accepted snapshot; `None` if there was none.
    pub age: Option<Duration>,
    /// The clock time since the registry became unreadable; `None` while it can be read. An unreadable
    /// registry makes the topology degraded.
    pub unavailable_for: Option<Duration>,
    /// The number of failed reads in a row.
    pub failed_reads: u32,
}

/// The state of one connection. A connection between mesh nodes has two lanes, and its counters cover both.
#[derive(Debug, Clone)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct ConnectionStatus {
    /// The peer at the other end.
    pub peer: Arc<Peer>,
    /// `Admitted` or `Ready`. A half-closed connection shows as `Reconnecting`.
    pub state: RouteState,
    /// The state of the peer's host. Calls go to a ready peer only while its host is `Serving`.
    pub host_state: HostState,
    /// The clock time since the last record arrived. It is for diagnostics only and extends no deadline.
    pub last_received: Option<Duration>,
    /// The clock time since the connection became ready. It still grows while the connection is half-closed.
    /// `None` before the connection is ready.
    pub ready_for: Option<Duration>,
    /// The watched time until the deadline. `None` if the connection has none. A ready connection has a
    /// deadline. So has a connection whose peer waits until this host has prepared its handlers.
    pub deadline_left: Option<Duration>,
    /// The number of unanswered probes. A verdict needs 3 of them and a passed deadline.
    pub asks: u8,
    /// The clock time since the oldest unanswered probe was first sent; `None` if no sent probe waits for an
    /// answer.
    pub asked_ago: Option<Duration>,
    /// The round trips of the probes, each from its first sending; `None` before the first answer.
    pub round_trip: Option<RoundTrip>,
    /// Records that were handled, including control records.
    pub received: Volume,
    /// Application records that were accepted for sending.
    pub sent: Volume,
    /// The number of records that were refused because the queue was full.
    pub queue_full: u64,
    /// The number of records that were held before they were handled, because the peer had used up its share
    /// or the host was paused.
    pub held: u64,
    /// The number of turns in which a cap ended the peer's share, for each cap.
    pub capped: Capped,
    /// Whether a full queue of tokio or Python has paused this peer.
    pub is_paused: bool,
    /// Whether both ends use flow control. Without it, `flow` shows only what is queued.
    pub has_flow_control: bool,
    /// Windows and queues. Those of a mesh peer are the sums of its two lanes.
    pub flow: FlowStatus,
    /// How long accepted records have waited for credit or for the transport, in all.
    pub blocked: Duration,
    /// What is known of this host's messages.
    pub delivery: Delivery,
    /// The peer's messages, requests and replies that this engine knows of, and that the host has not got.
    pub unhandled: u64,
    /// Whether a new connection of the same peer waits for the end of this one. If this one is half-closed, it waits
    /// for the `unhandled` records. [`Outbox::close`](crate::Outbox::close) gives them up.
    pub has_waiting_successor: bool,
    /// Whether its bytes move through [shared memory](crate::EngineBuilder::shared_memory_bytes_max); in a mesh, on both lanes.
    pub has_shared_memory: bool,
}

/// The windows and queues of a connection, in bytes. Credit counts a small charge for each record, too.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FlowStatus {
    /// How much the peer has promised to hold.
    pub send_window: u64,
    /// What was sent, and is not confirmed as handled or discarded.
    pub in_flight: u64,
    /// What was accepted, and waits for credit or for the transport.
    pub queued: u64,
    /// The window that this host now grants the peer; in a mesh, the sum of both lanes. After it has shrunk, `unhandled` can
    /// exceed it, because earlier grants stay valid.
    pub receive_window: u64,
    /// What was received, and is not handled yet.
    pub unhandled: u64,
    /// The name of the setting of this host that has limited the peer's rate for seconds: `window_bytes_max`. It stays
    /// for the life of the connection.
    pub limited_by: Option<&'static str>,
}

/// A number of records, and their size with their heads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Volume {
    /// The number of records.
    pub records: u64,
    /// The number of bytes.
    pub bytes: u64,
}

/// The round trips of a connection's probes. Their resolution is one turn, because all probes and answers of
/// a turn get the time of that turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct RoundTrip {
    /// The last round trip.
    pub last: Duration,
    /// The moving average. Each new round trip moves it by an eighth of the difference.
    pub smoothed: Duration,
    /// The longest round trip.
    pub worst: Duration,
}

/// The number of turns in which each cap ended a connection's share.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Capped {
    /// Ended by the cap of 64 records.
    pub by_records: u64,
    /// Ended by [`EngineBuilder::share_bytes_max`](crate::EngineBuilder::share_bytes_max).
    pub by_bytes: u64,
    /// Ended by [`EngineBuilder::share_time_max`](crate::EngineBuilder::share_time_max).
    pub by_time: u64,
}

/// The state of a publisher that a subscriber is connected to.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct SourceStatus {
    /// The publisher.
    pub source: Arc<PublisherInfo>,
    /// `Ready`. A half-closed connection shows as `Reconnecting`.
    pub state: RouteState,
    /// The clock time since the last record or beacon arrived.
    pub last_received: Option<Duration>,
    /// The clock time since the publisher became ready. It still grows while the connection is half-closed.
    pub ready_for: Option<Duration>,
    /// The watched time until the deadline; `None` while the connection is half-closed.
    pub deadline_left: Option<Duration>,
    /// Records that were handled, including beacons.
    pub received: Volume,
    /// The number of turns in which a cap ended the publisher's share, for each cap.
    pub capped: Capped,
    /// Whether its bytes move through [shared memory](crate::EngineBuilder::shared_memory_bytes_max).
    pub has_shared_memory: bool,
}

impl Default for Snapshot {
    /// Returns the snapshot of a host that has no registrations and no connections.
    fn default() -> Self {
        Self {
            host: HostState::Preparing,
            leaves_within: None,
            pressure: Pressure::Running,
            calls_waiting: 0,
            stalls: 0,
            unwatched: Duration::ZERO,
            longest_gap: Duration::ZERO,
            last_stalls: Vec::new(),
            topologies: Vec::new(),
            intents: Vec::new(),
            servers: Vec::new(),
            publishers: Vec::new(),
            meshes: Vec::new(),
            registries: Vec::new(),
            connections: Vec::new(),
            sources: Vec::new(),
            losses: Vec::new(),
            fenced_open: 0,
            unadmitted: 0,
            silent: 0,
            descriptors_exhausted_for: None,
            requests: 0,
            replies: 0,
            contexts: 0,
            window_budget_free: 0,
            shared_memory_bytes: 0,
            counters: Counters::default(),
            left_out: LeftOut::default(),
            session_groups: Vec::new(),
            sessions: Vec::new(),
            subscribers: Vec::new(),
            tallies: Vec::new(),
        }
    }
}

impl ConnectionStatus {
    /// Returns true if this host dialled the peer.
    pub fn is_dialled(&self) -> bool {
        self.peer.endpoint().is_some()
    }
}
