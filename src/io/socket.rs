//! The terms in which the engine speaks of sockets, on either transport: their kinds, their events and their ends.
//! This module must not know a socket.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::medium::Medium;
use crate::collections::slots::Key;
use crate::fanout::Bound;
use crate::keys::{KeyPair, PublicKey};
use crate::name::ChannelName;
use crate::secret::Secret;
use crate::tls::{PeerCertificate, TlsFailure};
use crate::wire::SocketKind;
use crate::wire::agreement::Numbering;
use crate::wire::numbered::Source;

/// The time limit of a handshake. It holds for a dial until the connection is ready, for an accepted connection until its first
/// record, and for libzmq's own part. With less, a link with a round trip of several seconds could not connect. With more, a peer
/// that never answers would keep its slot longer.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);
/// The time that a graceful close gives the last records to leave.
pub(crate) const CLOSE_LINGER: Duration = Duration::from_millis(200);
/// Idle time, probe interval and probe count of TCP keep-alive.
pub(super) type KeepAlive = (Duration, Duration, i32);
/// These free the file descriptor of a half-open
/// connection, unless libzmq lacks keep-alive. The engine bases no decision on them. While sent data is
/// not acknowledged, Linux retransmits it and sends no keep-alive probes. Without a cap on its retransmission
/// time-out, it gives up only after some 15 minutes.
pub(super) const KEEP_ALIVE: KeepAlive = (Duration::from_secs(15), Duration::from_secs(5), 3);
/// A subscriber sends nothing else that would show that another machine has taken its publisher's address.
pub(super) const SUBSCRIBER_KEEP_ALIVE: KeepAlive = (Duration::from_secs(1), Duration::from_secs(1), 29);
/// How long keep-alive takes to end an idle connection whose peer is gone.
pub(crate) const KEEP_ALIVE_TIMEOUT: Duration =
    KEEP_ALIVE.0.saturating_add(KEEP_ALIVE.1.saturating_mul(KEEP_ALIVE.2.unsigned_abs()));
/// How long a dial waits for TCP's answer.
///
/// From version 6.5 on, Linux repeats a SYN each second for 5 s, then after 7, 11 and 19 s. No SYN leaves between
/// the fifth second and the next attempt. So a longer time-out would break the promise that peers reconnect within
/// `retry_wait_max` plus 1 s on a local network, and a shorter one would shut out more slow paths.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_millis(5_500);

/// Identifies a socket, open or closed. The id of a closed socket never means another socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SocketId(pub(crate) Key);

/// High-water marks: how many records each connection of a socket may queue in each direction. A batch counts as
/// one record. ZeroMQ frees the slots of a queue in batches of half this number. Zero would mean no bound.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// For every socket but those of fanout.
    pub(crate) hwm: u16,
}

/// The kind of socket that dials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dial {
    /// A client's socket to one server.
    Dealer,
    /// A mesh node's socket to one bound ROUTER. After `Connected`, the socket addresses that ROUTER by its
    /// identity.
    Router,
    /// A subscriber's socket to one publisher.
    Sub {
        /// How many frames libzmq queues.
        frames: u32,
        numbering: Numbering,
    },
}

/// A socket that had this many bytes may have been full, and have held back what its peer had sent.
pub(crate) const FULL_BYTES: usize = 32 << 10;

/// What a socket is opened with, whether it dials or listens.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Options<'k> {
    /// The caller's number for it.
    pub(crate) owner: u32,
    /// A larger frame ends the connection that it arrives on. 0 means no limit.
    pub(crate) frame_bytes_max: u32,
    pub(crate) mechanism: Mechanism<'k>,
}

/// The security mechanism of a socket.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Mechanism<'k> {
    /// The socket admits everybody.
    Null,
    /// The socket listens, and accepts only connections whose secret authentication admits.
    PlainListener,
    /// The socket dials, and presents this secret.
    PlainDialler(&'k Secret),
    /// The socket listens under this key pair. It accepts only encrypted connections that authentication
    /// admits.
    CurveListener(&'k KeyPair),
    /// The socket dials under this key pair. It accepts only a listener that owns the given public key.
    CurveDialler(&'k KeyPair, &'k PublicKey),
}

/// The kind of socket that listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Listen {
    /// A socket that many peers share.
    Router {
        /// The identity by which a dialling ROUTER addresses this one: one byte, not zero (WIRE.md).
        identity: u8,
    },
    /// A publisher's socket.
    Pub {
        /// The name for the log.
        channel: ChannelName,
        /// How many frames libzmq queues to each subscriber.
        frames: u32,
        /// The bound of those queues on the direct transport.
        bound: Bound,
        /// How many changes of filters libzmq queues from each subscriber.
        filters_queued: u32,
        /// How many filters a subscriber may have on the direct transport.
        filters_max: u32,
        /// How many subscribers it takes, if that is limited.
        subscribers_max: Option<u32>,
        /// How many subscribers must want the topic of a message that must not be dropped.
        subscribers_required: u32,
        /// Whether a message replaces a waiting one of its topic.
        keeps_latest: bool,
        /// How many bytes of the newest messages the direct transport retains for later filters.
        retained_bytes: Option<u64>,
        numbering: Numbering,
        /// What its envelopes name.
        source: Source,
    },
}

/// A message of a publisher's engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    Beacon,
    /// Makes a numbered publisher ready at its new subscribers.
    Announcement,
    /// The publisher has stopped.
    Stop,
}

/// What becomes of records that were sent but have not left when a socket is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Linger {
    /// They are dropped.
    None,
    /// They have 200 ms to leave.
    Orderly,
    /// They have this long to leave, and at least 200 ms.
    For(Duration),
    /// The last one is a reject to a peer that was never ready. That peer has a second to close first. If it saw the end
    /// sooner, a peer on libzmq would report the end and not read the reason.
    Refusal,
}

impl Linger {
    pub(super) fn time(self) -> Duration {
        match self {
            Self::None => Duration::ZERO,
            Self::Orderly => CLOSE_LINGER,
            Self::Refusal => Duration::from_secs(1),
            Self::For(time) => time.max(CLOSE_LINGER),
        }
    }
}

/// An event of a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SocketEvent {
    /// The connection of a dialled socket is up, and ZeroMQ's own handshake is complete. A ROUTER can now be
    /// addressed.
    Connected,
    /// A listening socket of libzmq accepted a connection. ZeroMQ's own handshake is still to come. A monitor also names the
    /// descriptor of a dial in this way, but `libzmq` does not pass that on.
    Accepted {
        /// The connection's file descriptor. The kernel may reuse the number as soon as the connection is
        /// closed.
        fd: i32,
    },
    /// The attempt to connect failed: nothing answers at the endpoint. The dialled socket is useless now.
    Unreachable,
    /// The attempt to connect failed, because this process has no permission for the socket file.
    Forbidden,
    /// The other side did not complete ZeroMQ's own handshake. A dialled socket is useless now. A listening
    /// socket continues. `Disconnected` or `Departed` follows.
    HandshakeFailed(Handshake),
    /// The one connection of a socket is gone. Records that arrived before may still be readable, or become readable only now.
    Disconnected,
    /// The same for a connection that a listening socket of libzmq has [accepted](Self::Accepted).
    Departed {
        /// The file descriptor that the connection had.
        fd: i32,
    },
    /// The connection is gone, because its peer has corrupted the counters of their shared memory.
    Corrupted,
    /// The closed socket's connections are physically gone, and its id is no longer valid. Its endpoint can be
    /// dialled again.
    Stopped,
    /// A listener of the direct transport has found no file descriptor beyond the host's reserve.
    NoDescriptor,
    /// A listener closes a connection because the peer has stalled in its handshake.
    Stalled,
    /// A publisher now has this many subscribers. If it can know that, their filters have arrived.
    Subscribers(usize),
    /// A publisher on the direct transport has a new subscriber at an `ipc://` endpoint.
    LocalSubscriber(Medium),
    /// A publisher that had no room for a message may have room now.
    Writable,
    /// A publisher has closed a subscriber that broke the protocol or a bound.
    BadSubscriber,
    /// A closed publisher has dropped this many records in its whole life. `Stopped` follows.
    Dropped(u64),
    /// The peer has closed, and records are still unread. `Disconnected` follows the last one.
    Ending,
}

/// The way in which ZeroMQ's own handshake failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum Handshake {
    /// Authentication refused the key: on a dialled socket the other side refused our key, on a listening socket
    /// we refused theirs.
    KeyRefused,
    /// The publisher has as many subscribers as it takes.
    Full,
    /// The two sides use different security mechanisms: one uses keys, and the other does not.
    Mechanism,
    /// The other side closed the connection, or the handshake of a dial timed out. A wrong key looks the same.
    CutOff,
    /// A listener has closed the connection, and has reported [`SocketEvent::Stalled`].
    Stalled,
    /// An accepted connection has closed without a byte, as a health check does. libzmq reports that as `CutOff`.
    NotBegun,
    /// The other side is a ZeroMQ socket of a type that does not fit. libzmq reports this only as a disconnect, as it does
    /// for a foreign protocol, and so without the kind.
    WrongType(Option<SocketKind>),
    /// The other side sent something that is not a ZeroMQ handshake.
    Broken,
    /// The handshake of TLS failed, which comes first, or only one side uses TLS.
    Tls(TlsFailure),
}

/// A connection that a listener has accepted, with a socket of its own. Its first record has arrived, or the beginning
/// of a large one.
#[derive(Debug)]
#[must_use = "its socket stays open until it is adopted or closed"]
pub(crate) struct Arrival {
    pub(crate) socket: SocketId,
    /// The owner of the listener.
    pub(crate) listener: u32,
    pub(crate) remote: Option<IpAddr>,
}

/// What a publisher knows of one subscriber.
#[derive(Debug, Clone)]
pub(crate) struct SubscriberCounts {
    pub(crate) certificate: Option<Arc<PeerCertificate>>,
    pub(crate) remote: Option<IpAddr>,
    pub(crate) filters: usize,
    pub(crate) queued: usize,
    pub(crate) dropped: u64,
    pub(crate) is_full: bool,
    pub(crate) has_rings: bool,
}

/// What a client has shown.
#[derive(Clone, Copy)]
pub(crate) enum Credential<'a> {
    /// The client has proved that it has the secret key for this one.
    Key(PublicKey),
    Secret(&'a [u8]),
    /// The socket is open to all. libzmq asks only because another socket of its context needs authentication.
    Nothing,
}

/// The statuses of ZeroMQ's authentication that refuse credentials, and a subscriber of a full publisher.
pub(super) const REFUSED_STATUS: &[u8] = b"400";
pub(super) const FULL_STATUS: &[u8] = b"500";

/// The result of an authentication request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Answered {
    Allowed,
    /// The client with this key was refused.
    Refused(PublicKey),
    /// The client has shown a wrong secret.
    WrongSecret,
    /// The socket was open to all but has closed, or it is full.
    Closed,
    /// The client was refused, because libzmq's request had an unexpected form.
    Malformed,
}
