//! The host's view of a peer, and the reasons why a connection or an attempt ended.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use super::ids::ConnectionIx;
use crate::collections::slots::{EngineNumber, Key};
use crate::endpoint::Endpoint;
use crate::flow::{Confirmed, Delivery};
use crate::keys::PublicKey;
use crate::liveness::Silence;
use crate::name::{Generation, Rid, TopologyName};
use crate::tls::{PeerCertificate, TlsFailure};
use crate::wire::{RejectReason, SocketKind};

/// Defines the stable names of an enum's variants: `name`, and `NAMES` with all that come before the semicolon.
macro_rules! stable_names {
    ($($variant:pat => $name:literal,)+ $(; $($other:pat => $other_name:expr,)+)?) => {
        pub(crate) const NAMES: [&'static str; [$($name),+].len()] = [$($name),+];

        /// Returns a stable name for programs. The labels of [`Metrics`](crate::Metrics) use it.
        pub fn name(self) -> &'static str {
            match self {
                $($variant => $name,)+
                $($($other => $other_name,)+)?
            }
        }
    };
}
pub(super) use stable_names;

/// The id of one physical connection of one engine. After the end of that connection, no other connection
/// gets this id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId {
    pub(super) key: Key,
    pub(super) engine: EngineNumber,
}

impl ConnectionId {
    /// Returns the connection's index in the table.
    pub(crate) const fn index(self) -> ConnectionIx {
        ConnectionIx::of_number(self.key.index())
    }

    pub(crate) const fn key(self) -> Key {
        self.key
    }

    pub(crate) const fn to_u64(self) -> u64 {
        self.key.to_u64()
    }
}

/// Where a message went: its connection, and its number among the messages of that connection, from 1.
/// [`Confirmed`] says which numbers the peer has handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct Receipt {
    /// The connection.
    pub connection: ConnectionId,
    /// The number of the message there.
    pub number: u64,
}

/// The duty to confirm one received message, from [`Outbox::defer_confirmation`](crate::Outbox::defer_confirmation).
#[derive(Debug, PartialEq, Eq)]
#[must_use = "if it is dropped, neither its message nor a later one of that connection is ever confirmed"]
pub struct Confirmation {
    pub(crate) connection: ConnectionId,
    pub(crate) number: u64,
}

/// The counts of a connection at its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FinalAccount {
    pub(crate) delivery: Delivery,
    pub(crate) confirmed: Confirmed,
    pub(crate) unhandled: u64,
}

/// The peer at the other end of an admitted connection. This information does not change while the connection
/// lives. A clone is cheap.
#[derive(Clone)]
pub struct Peer(pub(crate) Arc<PeerFacts>);

#[derive(Clone)]
pub(crate) struct PeerFacts {
    pub(crate) connection: ConnectionId,
    pub(crate) topology: TopologyName,
    pub(crate) rid: Rid,
    pub(crate) generation: Generation,
    pub(crate) endpoint: Option<Endpoint>,
    pub(crate) key: Option<PublicKey>,
    pub(crate) certificate: Option<Arc<PeerCertificate>>,
    pub(crate) remote: Option<IpAddr>,
    pub(crate) account: Option<FinalAccount>,
}

impl PeerFacts {
    pub(crate) fn into_peer(self) -> Arc<Peer> {
        Arc::new(Peer(Arc::new(self)))
    }
}

impl fmt::Debug for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PeerFacts { connection, topology, rid, generation, endpoint, key, certificate, remote, account } =
            &*self.0;
        f.debug_struct("Peer")
            .field("connection", connection)
            .field("topology", topology)
            .field("rid", rid)
            .field("generation", generation)
            .field("endpoint", endpoint)
            .field("key", key)
            .field("certificate", certificate)
            .field("remote", remote)
            .field("account", account)
            .finish()
    }
}

impl Eq for Peer {}

impl PartialEq for Peer {
    /// A connection has one peer, which is the same in all its events.
    fn eq(&self, other: &Self) -> bool {
        self.0.connection == other.0.connection
    }
}

impl fmt::Display for Peer {
    /// Writes the RID and the topology: `game-3 of RouteMesh lobby`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.0.rid, self.0.topology)
    }
}

impl Peer {
    /// Returns the id of the connection to this peer. In a RouteMesh the id stands for the pair of lanes,
    /// which end together.
    #[inline]
    pub fn connection(&self) -> ConnectionId {
        self.0.connection
    }

    /// Returns the mesh or channel that connects this peer.
    #[inline]
    pub fn topology(&self) -> &TopologyName {
        &self.0.topology
    }

    /// Returns the peer's RID.
    #[inline]
    pub fn rid(&self) -> &Rid {
        &self.0.rid
    }

    /// Returns the peer's lifecycle generation. Each run of a process has its own.
    pub fn generation(&self) -> Generation {
        self.0.generation
    }

    /// Returns the peer's public key; `None` if the topology has no keys. The peer has proved that it has the
    /// secret key.
    pub fn key(&self) -> Option<&PublicKey> {
        self.0.key.as_ref()
    }

    /// Returns the peer's verified certificate; `None` without TLS, or if this listener did not get one.
    /// **Needs the feature `tls`.**
    #[cfg(feature = "tls")]
    pub fn certificate(&self) -> Option<&PeerCertificate> {
        self.0.certificate.as_deref()
    }

    /// Returns the IP address of the peer, or `None` over `ipc://`. ZeroMQ does not report an accepted peer's port.
    pub fn remote_address(&self) -> Option<IpAddr> {
        self.0.remote.or_else(|| Some(self.0.endpoint.as_ref()?.socket_addr()?.ip()))
    }

    /// Returns the final account of this host's messages on the connection. Only the peer of
    /// [`Event::Lost`](crate::Event::Lost) has one. Before that, ask [`Outbox::delivery_to`](crate::Outbox::delivery_to).
    pub fn delivery(&self) -> Option<Delivery> {
        Some(self.0.account?.delivery)
    }

    /// Returns which of this host's messages the peer has confirmed in the end. Only the peer of
    /// [`Event::Lost`](crate::Event::Lost) has that. Before, ask [`Outbox::confirmed`](crate::Outbox::confirmed).
    pub fn confirmed(&self) -> Option<Confirmed> {
        Some(self.0.account?.confirmed)
    }

    /// Returns how many messages, requests and replies of the peer the host never got, because the connection ended
    /// first. In a drain this includes those that still waited at the peer. Only the peer of
    /// [`Event::Lost`](crate::Event::Lost) has that number.
    pub fn unhandled(&self) -> Option<u64> {
        Some(self.0.account?.unhandled)
    }

    /// Returns the endpoint that we dialled to reach the peer; `None` if the peer dialled us.
    ///
    /// So in ClientServer a peer with an endpoint is a server, and a peer without one is a client.
    pub fn endpoint(&self) -> Option<&Endpoint> {
        self.0.endpoint.as_ref()
    }
}

/// Whether one run of a node can be reached, as far as the engine has seen. The host uses this evidence when it looks
/// up the owner of an object. The engine decides nothing itself
/// ([contract §8](crate::manual::contract#8-a-verdict-changes-no-authority)).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Evidence {
    /// A connection to that run is ready, or that run is this node itself.
    Ready,
    /// No connection to that run is ready. That run may still be alive.
    NotReady,
}

/// Why an admitted connection, or the connection to a ready publisher, ended. The host gets the reason once, in the
/// last event of that connection ([contract §9](crate::manual::contract#9-observability)).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LostReason {
    /// The peer reported that it stops.
    Orderly,
    /// The transport ended without notice. For example, the process was killed, or the system noticed a cut
    /// cable.
    Transport,
    /// The peer's deadline passed. [`Silence`] says what was missing.
    Silence(Silence),
    /// The peer sent something that [the wire format](crate::manual::wire) does not allow. libzmq reports broken ZMTP
    /// and a frame above the limit only as an ended transport.
    Protocol,
    /// The peer first admitted the connection, and refused it later.
    Rejected(RejectReason),
    /// The connection was admitted, but was not ready in time.
    NeverReady,
    /// The host's descriptor of this peer names another lifecycle generation, security identity or key.
    Unverified,
    /// This host no longer allows the peer's key, or binds the key to another RID or security identity.
    KeyRevoked,
    /// Another connection between the same two nodes replaced this one.
    Replaced,
    /// This host closed the connection.
    Closed,
    /// The host's descriptors, or its own list of endpoints, no longer name the peer.
    Retired,
    /// This host unregistered the topology that the connection belonged to.
    Unregistered,
    /// This host stopped.
    Stopped,
    /// This host no longer trusts the peer's certificate.
    Untrusted,
}

/// Why an attempt to connect failed. It says nothing about an earlier connection that was ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Failure {
    /// No peer answers at the endpoint, or the connection ended before it was admitted. A ZeroMQ socket of an
    /// unsuitable kind looks the same on libzmq. The direct transport reports that as `WrongSocket`.
    Unreachable,
    /// ZeroMQ's own handshake failed. The other side speaks another protocol, or closed the connection at
    /// once.
    NotZeroMq,
    /// The other side does not allow this side's key.
    KeyRefused,
    /// The other side does not have the key of the dialled endpoint, and closed the connection during
    /// ZeroMQ's own handshake.
    ///
    /// A program that does not speak ZeroMQ looks the same, and so does a server that ends during the
    /// handshake. libzmq gives no detail.
    WrongKey,
    /// The other side has no keys, and this side requires them.
    ///
    /// Both sides close the connection at once. If the other side is first, the failure is reported as
    /// `WrongKey`.
    NoKeys,
    /// The other side requires keys or a secret, and this side has none.
    ///
    /// Both sides close the connection at once. If the other side is first, the failure is reported as
    /// `NotZeroMq`.
    KeysWanted,
    /// TCP got no answer for 5.5 s, the connection was not admitted within 20 s of watched time, or a publisher sent no
    /// first record.
    ///
    /// A mesh node also reports this if its host takes so long for the last records of the peer's earlier
    /// connection.
    ///
    /// This is also the failure if the other side cuts off ZeroMQ's own handshake after 5 s or more. In that
    /// case the other side's host does not turn.
    TimedOut,
    /// The other side refused the connection.
    Refused(RejectReason),
    /// The other side's admission does not match what this host expects.
    Unexpected(RejectReason),
    /// The other side sent something that [the wire format](crate::manual::wire) does not allow.
    Protocol,
    /// The engine could not open a socket for the attempt.
    NoSocket,
    /// The subscriber is [numbered](crate::Subscriber::numbered), and the publisher sends it no numbers.
    NotNumbered,
    /// The publisher is [numbered](crate::Publisher::numbered), and the subscriber is not and cannot agree with it.
    Numbered,
    /// The other side does not accept this side's secret.
    SecretRefused,
    /// This side has a secret, and the other side takes none. If that side closes first, the failure is `NotZeroMq`.
    NoSecret,
    /// A WebSocket server answered a session dialler with this HTTP status.
    HttpStatus(u16),
    /// The handshake of TLS failed, or only one side uses TLS.
    Tls(TlsFailure),
    /// This process may not write to the socket file of an `ipc://` endpoint, or may not enter one of its directories.
    /// The manual shows [how to let other users in](crate::manual::security#paths).
    PermissionDenied,
    /// The other side is a kind of socket that this side cannot talk to, such as a publisher that a client has dialled.
    ///
    /// libzmq does not tell the kind. A dialler on libzmq reports `Unreachable` or `NotZeroMq` instead, and a dialler on the
    /// direct transport reports `NotZeroMq` if a listener on libzmq closes first.
    WrongSocket(SocketKind),
}

impl LostReason {
    stable_names! {
        Self::Orderly => "orderly",
        Self::Transport => "transport",
        Self::Silence(Silence::NoAnswer) => "noAnswer",
        Self::Silence(Silence::NoAnswerUnread) => "noAnswerUnread",
        Self::Silence(Silence::NoAnswerPaused) => "noAnswerPaused",
        Self::Silence(Silence::NotAskable) => "notAskable",
        Self::Silence(Silence::NoRecord) => "noRecord",
        Self::Protocol => "protocol",
        Self::Rejected(_) => "rejected",
        Self::NeverReady => "neverReady",
        Self::Unverified => "unverified",
        Self::KeyRevoked => "keyRevoked",
        Self::Replaced => "replaced",
        Self::Closed => "closed",
        Self::Retired => "retired",
        Self::Unregistered => "unregistered",
        Self::Stopped => "stopped",
        Self::Untrusted => "untrusted",
        Self::Silence(Silence::NoCompletionLane) => "noCompletionLane",
    }

    /// Returns whether the end was intended, by this host or by the peer.
    pub(crate) fn is_orderly(self) -> bool {
        match self {
            Self::Orderly
            | Self::Replaced
            | Self::Closed
            | Self::Retired
            | Self::Unregistered
            | Self::Stopped => true,
            Self::Transport
            | Self::Silence(_)
            | Self::Protocol
            | Self::Rejected(_)
            | Self::NeverReady
            | Self::Unverified
            | Self::KeyRevoked
            | Self::Untrusted => false,
        }
    }
}

impl std::error::Error for LostReason {}

impl fmt::Display for LostReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Orderly => "the peer stopped",
            Self::Transport => "the transport ended",
            Self::Silence(silence) => return silence.fmt(f),
            Self::Protocol => "the peer broke the protocol, or exceeded `message_bytes_max`",
            Self::Rejected(reason) => return write!(f, "the peer rejected the connection: {reason}"),
            Self::NeverReady => "admitted, but not ready in time",
            Self::Unverified => "the peer does not match this host's descriptor",
            Self::KeyRevoked => "this host no longer allows the peer's key",
            Self::Replaced => "replaced by another connection of the same peer",
            Self::Closed => "closed by this host",
            Self::Retired => "this host's endpoints and descriptors no longer name the peer",
            Self::Unregistered => "unregistered by this host",
            Self::Stopped => "this host stopped",
            Self::Untrusted => "this host no longer trusts the peer's certificate",
        })
    }
}

impl Failure {
    /// Returns the failure without the number of an unknown reason.
    pub(crate) fn kind(self) -> Self {
        let known = |reason| match reason {
            RejectReason::Unknown(_) => RejectReason::from_number(0),
            named => named,
        };
        match self {
            Self::Refused(reason) => Self::Refused(known(reason)),
            Self::Unexpected(reason) => Self::Unexpected(known(reason)),
            other => other,
        }
    }

    stable_names! {
        Self::Unreachable => "unreachable",
        Self::NotZeroMq => "notZeroMq",
        Self::KeyRefused => "keyRefused",
        Self::WrongKey => "wrongKey",
        Self::NoKeys => "noKeys",
        Self::KeysWanted => "keysWanted",
        Self::TimedOut => "timedOut",
        Self::Refused(_) => "refused",
        Self::Unexpected(_) => "unexpected",
        Self::Protocol => "protocol",
        Self::NoSocket => "noSocket",
        Self::NotNumbered => "notNumbered",
        Self::Numbered => "numbered",
        Self::SecretRefused => "secretRefused",
        Self::NoSecret => "noSecret",
        Self::PermissionDenied => "permissionDenied",
        Self::WrongSocket(_) => "wrongSocket",
        ;
        Self::HttpStatus(_) => "httpStatus",
        Self::Tls(failure) => failure.name(),
    }
}

impl std::error::Error for Failure {}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unreachable => "unreachable",
            Self::NotZeroMq => "the other side closed the connection at once: only one side has a secret, keys or TLS, it is another kind of socket, or it does not speak ZeroMQ",
            Self::KeyRefused => "the other side does not allow this side's key",
            Self::WrongKey => "the other side has a different key, or does not speak ZeroMQ",
            Self::NoKeys => "this side requires keys, and the other side has none",
            Self::KeysWanted => "the other side requires keys or a secret, and this side has none",
            Self::TimedOut => "no admission or first record arrived in time",
            Self::Refused(reason) => return write!(f, "refused: {reason}"),
            Self::Unexpected(reason @ RejectReason::ChannelMismatch) => return write!(f, "the other side is not the expected one: {reason}; check the port, and if a publisher's channel is meant to differ, name it with `publisher_channel`"),
            Self::Unexpected(reason) => return write!(f, "the other side is not the expected one: {reason}"),
            Self::Protocol => "the other side broke the protocol",
            Self::NotNumbered => "the publisher does not number its records: set `numbered` at both ends or at neither",
            Self::Numbered => "the publisher is numbered, and cannot agree on that with this subscriber: set `numbered` here too",
            Self::SecretRefused => "the other side does not accept this side's secret",
            Self::NoSecret => "this side has a secret, and the other side takes none",
            Self::HttpStatus(status) => return write!(f, "the other side answered with HTTP status {status}"),
            Self::Tls(failure) => return failure.fmt(f),
            Self::PermissionDenied => "permission denied: this user may not write to the socket file, or enter its directory",
            Self::WrongSocket(kind) => return write!(f, "wrong kind of socket: the other side is {kind}"),
            Self::NoSocket => "no socket could be opened for the attempt",
        })
    }
}
