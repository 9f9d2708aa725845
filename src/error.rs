//! The errors of calls on the engine, as values that a host can match on. Each names the cause. A refused
//! call changes nothing.

use thiserror::Error;

use crate::config::{ConfigError, FILTER_BYTES_MAX, MESSAGE_BYTES_MIN, SERVES_MAX};
use crate::endpoint::{BindEndpoint, Endpoint};
use crate::io::IoError;
use crate::keys::PublicKey;
use crate::name::{ChannelName, MeshName, Rid, TopologyName};
use crate::wire::numbered::{TOPIC_BYTES_MAX, TOPICS_MAX};
use crate::wire::session::PacketError;
use crate::wire::{HostState, PARTS_MAX};

/// The reason why an engine could not be created. No resource is left behind.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StartError {
    /// A setting lies outside its bounds.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The system refused to create the poller.
    #[error("cannot create the poller: {0}")]
    Io(#[from] IoError),
    /// A setting applies only to the engine's own sockets, and the transport is libzmq.
    #[error("{setting} needs the direct transport")]
    #[non_exhaustive]
    NeedsDirect {
        /// The name of the method of [`EngineBuilder`](crate::EngineBuilder).
        setting: &'static str,
    },
    /// This build or this platform lacks what a setting asks for.
    #[error("{what} is not available in this build or on this platform")]
    #[non_exhaustive]
    Unavailable {
        /// `"libzmq"`, or `"dscp"` on Windows.
        what: &'static str,
    },
}

/// The reason why a registration, or a change of a registration, was refused. Nothing was changed.
///
/// A registration is a server, client, mesh node, publisher or subscriber.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RegisterError {
    /// This engine already has a server for that channel.
    #[error("channel {channel} already has a server here")]
    SecondServer {
        /// The channel.
        channel: ChannelName,
    },
    /// This engine already has a client for that channel.
    #[error("channel {channel} already has a client here")]
    SecondClient {
        /// The channel.
        channel: ChannelName,
    },
    /// This engine already has a publisher for that channel.
    #[error("channel {channel} already has a publisher here")]
    SecondPublisher {
        /// The channel.
        channel: ChannelName,
    },
    /// This engine already has a subscriber for that channel.
    #[error(
        "channel {channel} already has a subscriber here; to read a feed twice, use another name, and `publisher_channel`"
    )]
    SecondSubscriber {
        /// The channel.
        channel: ChannelName,
    },
    /// The call is for descriptors, but the client or subscriber uses fixed endpoints, or the other way
    /// round. A client or subscriber never uses both.
    #[error("channel {channel} must have either fixed endpoints or descriptors, not both")]
    MixedSources {
        /// The channel.
        channel: ChannelName,
    },
    /// A snapshot of the service registry is older than the last accepted snapshot.
    #[error("the snapshot has revision {revision}, but revision {newest} was accepted before")]
    RevisionOlder {
        /// The revision of the refused snapshot.
        revision: u64,
        /// The revision of the last accepted snapshot.
        newest: u64,
    },
    /// A snapshot of the service registry has the revision of the last accepted snapshot, but other content.
    #[error("revision {revision} was accepted before with other content")]
    RevisionConflicting {
        /// The revision.
        revision: u64,
    },
    /// A peer was given the RID of this node. A node cannot be its own peer.
    #[error("{rid} is the RID of this host itself in {topology}")]
    OwnRid {
        /// The RID.
        rid: Rid,
        /// The mesh or channel.
        topology: TopologyName,
    },
    /// The topic is the topic of the liveness beacon. Applications cannot use it
    /// ([contract §4](crate::manual::contract#4-classic-fanout)).
    #[error("the topic 01 5A 4C 46 31 is reserved for the liveness beacon")]
    ReservedTopic,
    /// The filter is longer than [`FILTER_BYTES_MAX`].
    #[error("the filter has {bytes} bytes; at most {FILTER_BYTES_MAX} are allowed")]
    FilterTooLong {
        /// The length of the filter.
        bytes: usize,
    },
    /// A client has no server endpoint.
    #[error("the client of channel {channel} has no endpoint to connect to")]
    NoEndpoint {
        /// The channel.
        channel: ChannelName,
    },
    /// The same endpoint was given twice.
    #[error("endpoint {endpoint} is named twice for {topology}")]
    EndpointTwice {
        /// The mesh or channel.
        topology: TopologyName,
        /// The endpoint.
        endpoint: Endpoint,
    },
    /// This engine already has a node in that mesh.
    #[error("mesh {mesh} already has a node here")]
    SecondMesh {
        /// The mesh.
        mesh: MeshName,
    },
    /// This engine has no node in that mesh.
    #[error("mesh {mesh} has no node here")]
    UnknownMesh {
        /// The mesh.
        mesh: MeshName,
    },
    /// Keys were given, but the linked ZeroMQ has no CURVE. The engine never sends unencrypted instead.
    #[error(
        "the linked ZeroMQ has no CURVE: to link a ZeroMQ that has it, set `rustc-link-lib = [\"zmq\"]` and `rustc-link-search` \
         under `[target.TRIPLE.zmq]` in .cargo/config.toml"
    )]
    NoCurve,
    /// The topology uses keys, but this endpoint has none.
    #[error("endpoint {endpoint} has no key, but this topology uses keys; add the peer's public key")]
    PeerKeyMissing {
        /// The endpoint.
        endpoint: Endpoint,
    },
    /// Keys of peers were given, but a topology that listens also needs its own keys.
    #[error("keys of peers are given, but a topology that listens also needs its own keys")]
    OwnKeysMissing,
    /// A list of allowed keys was given, but the topology does not listen. So no peer connects to it.
    #[error("allowed keys are given, but the topology does not listen")]
    NotListening,
    /// The list of allowed keys has the same key twice.
    #[error("key {key} is listed twice")]
    KeyTwice {
        /// The key.
        key: PublicKey,
    },
    /// The topology's own secret key was given as a public key.
    #[error(
        "the topology's own secret key was given as a public key: check which key is which, and use a new pair"
    )]
    SecretAsPublic,
    /// A publisher's allowed key is bound to a RID or a security identity. Subscribers send neither, so the
    /// engine cannot check this binding.
    #[error("key {key} is bound to a RID or a security identity, but subscribers send neither")]
    SubscriberKeyBound {
        /// The key.
        key: PublicKey,
    },
    /// The topology listens, and ZeroMQ cannot change the keys of a bound socket. Unregister the topology and
    /// register it again. Its port stays in use for a moment
    /// ([`Engine::unregister`](crate::Engine::unregister)).
    #[error("the keys of a topology that listens cannot change; unregister it, then register it again")]
    ListenerKeysFixed,
    /// A key was given for an `ipc://` path. Keys work only over `tcp://`. File permissions control the
    /// access to a path.
    #[error("{path} cannot have keys: file permissions control the access to it")]
    KeysOverIpc {
        /// The endpoint.
        path: Box<str>,
    },
    /// The channel name belongs to another topology of this engine. Each name belongs to one topology. But
    /// both ends of one channel may share an engine: the server and the client of a ClientServer channel, or
    /// the publisher and the subscriber of a fanout channel.
    #[error("channel {channel} is registered in another topology here: {topology}")]
    ChannelElsewhere {
        /// The channel.
        channel: ChannelName,
        /// The topology that has the channel.
        topology: TopologyName,
    },
    /// A mesh node serves the same channel twice.
    #[error("channel {channel} is served twice by one node")]
    ChannelTwice {
        /// The channel.
        channel: ChannelName,
    },
    /// A mesh node serves more channels than [`SERVES_MAX`](crate::SERVES_MAX).
    #[error("{channels} channels are too many; one node serves at most {SERVES_MAX}")]
    TooManyChannels {
        /// The number of channels.
        channels: usize,
    },
    /// Two descriptors of nodes, servers or publishers have the same RID.
    #[error("node {rid} is described twice")]
    NodeTwice {
        /// The RID.
        rid: Rid,
    },
    /// The address to bind has a wildcard host, and no address to advertise was given. A mesh node tells its
    /// peers where to dial it, and peers cannot dial a wildcard.
    #[error("{endpoint} cannot be dialled; set the endpoints to advertise")]
    NotDialable {
        /// The address to bind.
        endpoint: BindEndpoint,
    },
    /// This engine has no registration of that kind for that channel.
    #[error("channel {channel} has no such registration here")]
    UnknownChannel {
        /// The channel.
        channel: ChannelName,
    },
    /// The limit on record sizes is too small, because the handshake's own records could exceed it.
    #[error("message_bytes_max is {bytes}; it must be 0 (no limit) or at least {MESSAGE_BYTES_MIN}")]
    MessageLimit {
        /// The refused limit.
        bytes: u32,
    },
    /// The host has stopped.
    #[error("the host has stopped")]
    ShuttingDown,
    /// The system refused to listen at an address or to open a socket.
    #[error("{endpoint}: {error}")]
    Io {
        /// The address.
        endpoint: BindEndpoint,
        /// The system's reason.
        error: IoError,
    },
    /// A setting of the registration lies outside its bounds.
    #[error(transparent)]
    Setting(#[from] ConfigError),
    /// The endpoint of sessions can have neither an `ipc://` path nor a key.
    #[error("sessions need an IP address and a port, without a key")]
    NotPlainTcp,
    /// Only sessions have the schemes `ws://`, `tls://` and `wss://`.
    #[error(
        "only sessions have ws://, tls:// and wss://; other registrations need tcp:// or ipc://, also under TLS"
    )]
    SchemeOfSessions,
    /// The path of a session dialler is not valid, or its endpoint is neither `ws://` nor `wss://`.
    #[error(
        "a path needs a WebSocket endpoint, begins with /, and has at most 8 KiB of ASCII without spaces or #"
    )]
    UrlPath,
    /// An allowed origin of a session listener is not valid.
    #[error(
        "an origin is a scheme and a host, and perhaps a port, such as https://game.example; or `null`, or `*` for all"
    )]
    Origin,
    /// A subprotocol of a session listener is not a valid name.
    #[error("a subprotocol has 1 to 128 letters, digits and signs such as . and -, without spaces or commas")]
    Subprotocol,
    /// The library was built without the Cargo feature that the registration needs.
    #[error("this build of wakeful lacks the Cargo feature `{feature}`")]
    #[non_exhaustive]
    FeatureMissing {
        /// The name of the feature.
        feature: &'static str,
    },
    /// Both keys and a secret were given. A registration can have only one of them.
    #[error("a registration can have keys or a secret, but not both")]
    SecretWithKeys,
    /// The registration listens without a secret, and ZeroMQ cannot add one to a bound socket.
    #[error("a listener without a secret cannot get one; unregister it, then register it again")]
    ListenerWithoutSecret,
    /// The call does not apply to this kind of registration. Its documentation names the kinds to which it does.
    #[error("the call does not apply to this kind of registration")]
    NotApplicable,
    /// Keys were given, but the direct transport has no CURVE. The engine never sends unencrypted instead.
    #[error(
        "the direct transport cannot use keys: choose libzmq (`Transport::Libzmq`, `--transport libzmq`) if the build has it, or use a secret or TLS"
    )]
    KeysNeedLibzmq,
    /// TLS was asked for, but libzmq has none. The engine never sends unencrypted instead.
    #[error("libzmq cannot use TLS: choose the direct transport (`Transport::Direct`, `--transport direct`)")]
    TlsNeedsDirect,
    /// The registration listens under TLS, and its settings have no certificate.
    #[error("an end that listens under TLS needs a certificate and its key")]
    TlsCertificateMissing,
    /// The registration dials under TLS or requires RIDs in certificates, and its settings have no certificate
    /// authorities.
    #[error(
        "an end that dials under TLS, or that checks its peers' RIDs, needs the authorities that it trusts"
    )]
    TlsAuthoritiesMissing,
    /// Only the C interface refuses a listener that has TLS, but neither authorities nor a secret.
    #[doc(hidden)]
    #[error(
        "a listener without `authorities` or a secret admits everybody, and an empty file has a null pointer; if that is meant, set \
         WAKEFUL_TLS_ALLOW_ANONYMOUS"
    )]
    TlsAdmitsEverybody,
    /// The engine or the registration began without TLS, so there is nothing to replace.
    #[error("what began without TLS cannot get it; register again with TLS")]
    WithoutTls,
    /// A session listener or dialler has TLS settings, but its endpoint is neither `tls://` nor `wss://`.
    #[error("sessions under TLS need a tls:// or wss:// endpoint")]
    SchemeWithoutTls,
    /// No certificate authority in the registration's TLS settings has a supported kind of key, so no peer could be
    /// verified.
    #[error(
        "the certificate authority uses {key}, which is not supported; use ECDSA on P-256 or P-384, Ed25519, or RSA"
    )]
    #[non_exhaustive]
    TlsAuthoritiesUnsupported {
        /// The kind of key that the first authority has.
        key: &'static str,
    },
    /// [`retain_latest`](crate::Publisher::retain_latest) needs the direct transport, because libzmq cannot send a
    /// record to a single subscriber.
    #[error(
        "libzmq cannot retain records: choose the direct transport (`Transport::Direct`, `--transport direct`)"
    )]
    RetainNeedsDirect,
    /// A subscriber has [`report_caught_up`](crate::Subscriber::report_caught_up), but is
    /// [classic](crate::Subscriber::classic), or on libzmq and not [numbered](crate::Subscriber::numbered).
    #[error("report_caught_up needs sequence numbers: leave out `classic`, and on libzmq set `numbered`")]
    CatchUpNeedsNumbered,
    /// A subscriber has no [`filter`](crate::Subscriber::filter), and so would receive nothing.
    #[error(
        "the subscriber of {channel} has no filter, and would get no record: `filter(b\"\")` takes all topics, and \
         `filters_later()` begins without any"
    )]
    #[non_exhaustive]
    NoFilter {
        /// The subscriber's channel.
        channel: ChannelName,
    },
    /// A publisher or a subscriber on the direct transport has [`queue_records_max`](crate::Publisher::queue_records_max).
    #[error(
        "the queues of the direct transport count bytes: set `queue_bytes_max` instead of `queue_records_max`; a subscriber without `keep_latest` needs neither"
    )]
    QueueRecordsNeedsLibzmq,
    /// A publisher or a subscriber on libzmq has [`queue_bytes_max`](crate::Publisher::queue_bytes_max), but no limit
    /// on a record.
    #[error("the queues of libzmq count records, so `queue_bytes_max` needs `message_bytes_max`")]
    QueueBytesNeedsMessageBytes,
    /// A subscriber has [`backpressure`](crate::Subscriber::backpressure), which keeps every record, and
    /// [`keep_latest`](crate::Subscriber::keep_latest), which discards old ones.
    #[error("backpressure keeps every record and keep_latest discards old ones, so choose one of them")]
    BackpressureWithKeepLatest,
    /// A publisher on libzmq has [`require_subscribers`](crate::Publisher::require_subscribers). That setting is for
    /// `try_publish`, which needs the direct transport.
    #[error("libzmq cannot require subscribers: choose the direct transport (`Transport::Direct`)")]
    RequireNeedsDirect,
}

/// The reason why the host did not change its state. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StateError {
    /// The host is already in that state, and there is no deadline to change.
    #[error("the host is already {state}")]
    Already {
        /// The state.
        state: HostState,
    },
    /// The given deadline is not in the future.
    #[error("the deadline has passed already")]
    DeadlinePassed,
    /// The host has stopped. A stopped host cannot enter another state.
    #[error("the host has stopped")]
    Stopped,
}

/// The reason why nothing was sent. The call began no request and changed nothing.
///
/// Expect two of these in normal operation: [`WouldBlock`](Self::WouldBlock) under backpressure, and
/// [`RouteNotConnected`](Self::RouteNotConnected) while no peer is ready.
///
/// A reply token can be used again, except after `RouteNotConnected` and `RequestGone`. A token of another engine still
/// works on that engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SendError {
    /// No ready connection leads to the target ([contract §6](crate::manual::contract#6-loss-and-reconnect)).
    #[error("route not connected: {0}")]
    #[doc(alias("EHOSTUNREACH", "ZMQ_ROUTER_MANDATORY"))]
    RouteNotConnected(NoRoute),
    /// The queue to the peer is full. For a call by channel, the queues to all its servers or nodes are full. A call by
    /// key also gets this error if the key has moved, and [waits for its old owner](crate::Client::keep_key_order).
    /// A member at its [limit of requests](crate::Client::requests_per_member_max) counts as full.
    /// For `try_publish`, it can also mean that a [required subscriber](crate::Publisher::require_subscribers) is missing.
    /// Nothing was sent. Try again at [`Event::Writable`](crate::Event::Writable).
    #[error(
        "the queue to the peer is full, a pool's workers are busy, or a required subscriber is missing; try again later"
    )]
    #[doc(alias("EAGAIN", "backpressure"))]
    WouldBlock,
    /// This engine has no client or publisher for that channel. A server names a client by `Target::Peer`.
    /// To call a channel of a mesh, name the mesh too: `(&mesh, &channel)`.
    #[error("this engine has no client or publisher of that channel")]
    UnknownChannel,
    /// This engine has no node in that mesh.
    #[error("this engine has no node of that mesh")]
    UnknownMesh,
    /// The topic is the topic of the liveness beacon. Applications cannot use it
    /// ([contract §4](crate::manual::contract#4-classic-fanout)).
    #[error("the topic 01 5A 4C 46 31 is reserved for the liveness beacon")]
    ReservedTopic,
    /// The record has no payload part. A message or request needs at least one.
    #[error("a message or request needs at least one part")]
    NoParts,
    /// The record has too many payload parts.
    #[error("{parts} parts are too many; a message has at most {PARTS_MAX}, a published record one less")]
    TooManyParts {
        /// The number of parts.
        parts: usize,
    },
    /// The record is larger than the peer accepts, or than the publisher's own limit.
    #[error(
        "the record has {bytes} bytes, but the limit is {bytes_max}; raise `message_bytes_max` at the receiver, and in a feed at both ends"
    )]
    TooLarge {
        /// The size of the header and the parts together.
        bytes: usize,
        /// That limit.
        bytes_max: u32,
    },
    /// The process has no memory for the engine's copy of a record of 16 MiB or more.
    #[error("there is no memory for a copy of the record")]
    OutOfMemory,
    /// [`EngineBuilder::requests_max`](crate::EngineBuilder::requests_max) requests already wait for their replies.
    #[error("too many requests wait for their replies")]
    TooManyRequests,
    /// This engine cannot answer the request. Its connection has ended, or the token belongs to another
    /// engine. A piece also gets this once the caller has given up.
    #[error("the request is gone: its caller has left, or the token belongs to another engine")]
    RequestGone,
    /// The host starts no new calls: it relocates, drains, has stopped or is in error. A relocating host may
    /// still call mesh nodes by RID.
    #[error("the host starts no new calls: it relocates, drains, has stopped or is in error")]
    ShuttingDown,
    /// The packet for a session is not valid.
    #[error(transparent)]
    Packet(#[from] PacketError),
    /// The other end cannot take this kind of call. A server cannot send a request to a client. It can send a message
    /// only if the client has announced support for that in its handshake, and a piece only if the request is streamed.
    #[error("the other end does not take this kind of call")]
    Unsupported,
    /// A topic of a [numbered](crate::Publisher::numbered) publisher is longer than [`TOPIC_BYTES_MAX`], or the
    /// publisher already has [`TOPICS_MAX`] other topics.
    #[error("a numbered publisher has at most {TOPICS_MAX} topics, each of at most {TOPIC_BYTES_MAX} bytes")]
    TopicLimit,
    /// The record would exceed the bound of [`retain_latest`](crate::Publisher::retain_latest), and was not published.
    #[error("the retained records have no room for this one; forget some topics, or raise the bound")]
    RetainLimit,
    /// [`try_publish`](crate::Outbox::try_publish) was called on libzmq, which does not show the queues of its subscribers.
    #[error("only a publisher on the direct transport can wait for its subscribers")]
    NeedsDirect,
}

/// The reason why no connection leads to the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum NoRoute {
    /// For a call by channel: no member is known, or all have weight 0 or have left service. For a call by
    /// RID: the node is not known.
    ///
    /// A *member* is a server or mesh node that serves the channel. It has left service if it relocates, drains or is
    /// in error. A node is known while a descriptor names it, while it is connected, and once this host has reached it
    /// by dialling.
    #[error("no such node is known, or no node serves the channel")]
    NotFound,
    /// For a call by channel: members are known, but none is ready and serves. For a call by RID: the node is
    /// known, but is not ready or does not serve; or no such server is ready and serves. [`Event::Ready`](crate::Event) and
    /// [`Event::StateChanged`](crate::Event) say when to try again.
    #[error("no node for this call is ready and serving")]
    Unavailable,
    /// The connection has just ended.
    #[error("the connection has just ended")]
    Lost,
}
