//! The host's view of a session, and the reasons of its end.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::collections::slots::{EngineNumber, Key};
use crate::name::ChannelName;
use crate::state::peer::stable_names;
use crate::tls::PeerCertificate;
use crate::wire::session::CloseReason;

/// Identifies one session of one engine. After its end, the id never means another session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId {
    pub(crate) key: Key,
    pub(crate) engine: EngineNumber,
}

/// A session: one TCP or WebSocket connection to or from an end user's client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    pub(crate) id: SessionId,
    pub(crate) channel: ChannelName,
    pub(crate) remote: SocketAddr,
    pub(crate) is_dialled: bool,
    pub(crate) request: Option<Arc<HttpRequest>>,
    pub(crate) certificate: Option<Arc<PeerCertificate>>,
    pub(crate) round_trip: SharedTime,
}

/// A time in microseconds that all clones see; 0 without a sample. It has no part in a comparison.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedTime(Arc<AtomicU32>);

impl SharedTime {
    pub(crate) fn set(&self, micros: u32) {
        self.0.store(micros, Relaxed);
    }

    fn get(&self) -> Option<Duration> {
        Some(Duration::from_micros(self.0.load(Relaxed).into())).filter(|time| !time.is_zero())
    }
}

impl PartialEq for SharedTime {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for SharedTime {}

/// What a WebSocket client has asked for.
#[derive(PartialEq, Eq)]
pub(crate) struct HttpRequest {
    /// The path and the query.
    pub(crate) target: Box<str>,
    pub(crate) origin: Option<Box<str>>,
    pub(crate) subprotocol: Option<Box<str>>,
}

impl HttpRequest {
    fn split(&self) -> (&str, Option<&str>) {
        self.target.split_once('?').map_or((&self.target, None), |(path, query)| (path, Some(query)))
    }
}

/// A query often carries a login's token, so it is left out.
impl fmt::Debug for HttpRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = f.debug_struct("HttpRequest");
        text.field("path", &self.split().0).field("origin", &self.origin).finish_non_exhaustive()
    }
}

impl Session {
    /// Returns the id that calls on this session take.
    pub fn id(&self) -> SessionId {
        self.id
    }

    /// Returns the name of its listener or dialler.
    pub fn channel(&self) -> &ChannelName {
        &self.channel
    }

    /// Returns the address of the other end, or that of the client whom a PROXY header names. An IPv4 client has an
    /// IPv4 address on every listener.
    pub fn remote_address(&self) -> SocketAddr {
        self.remote
    }

    /// Returns the smoothed round trip of the heartbeat; `None` until a ping is answered. A clone of the session stays up to date.
    ///
    /// It is the median of the last five, and includes the wait for a turn at both ends. A wait of 1 s or more counts as a stall and is
    /// left out, so the value is wrong on a link that is always as slow. With pings less than 1 s apart, a client must answer every one.
    pub fn round_trip(&self) -> Option<Duration> {
        self.round_trip.get()
    }

    /// Returns whether this engine has dialled.
    pub fn is_dialled(&self) -> bool {
        self.is_dialled
    }

    /// Returns the other end's verified certificate; `None` without TLS, or if this listener did not get one.
    /// **Needs the feature `tls`.**
    #[cfg(feature = "tls")]
    pub fn certificate(&self) -> Option<&PeerCertificate> {
        self.certificate.as_deref()
    }

    /// Returns the path of a WebSocket session's URL, as the client wrote it: `/game`. Other sessions have none.
    pub fn path(&self) -> Option<&str> {
        Some(self.request.as_ref()?.split().0)
    }

    /// Returns what follows the `?` of a WebSocket session's URL. Nothing in it is decoded.
    pub fn query(&self) -> Option<&str> {
        self.request.as_ref()?.split().1
    }

    /// Returns the `Origin` field of a WebSocket client: in a browser, the site whose page has connected. Other
    /// programs send none, or what they like.
    pub fn origin(&self) -> Option<&str> {
        self.request.as_ref()?.origin.as_deref()
    }

    /// Returns the one of the listener's [subprotocols](crate::SessionListener::subprotocol) that a WebSocket client has got.
    pub fn subprotocol(&self) -> Option<&str> {
        self.request.as_ref()?.subprotocol.as_deref()
    }
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of sessions {}", self.remote, self.channel)
    }
}

/// Why a session has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SessionEnd {
    /// This host closed it, with this reason.
    Closed(CloseReason),
    /// The other end sent a closing notice, with this reason.
    PeerClosed(CloseReason),
    /// The connection ended without a notice. Most clients leave in this way.
    ///
    /// This is final: the session has no further events. It is unrelated to
    /// [`Event::Disconnected`](crate::Event::Disconnected), after which a peer's last records and `Event::Lost`
    /// still follow.
    Disconnected,
    /// Nothing arrived, although pings were sent.
    Silent,
    /// The other end sent bytes that are no valid frame, or a frame above the limit.
    Protocol,
    /// A frame stayed unfinished for too long.
    UnfinishedFrame,
    /// The other end took none of its queued bytes for too long.
    NotReading,
    /// This host drains or relocates, and the session has no open request.
    Drained,
    /// This host stopped, or removed the listener or dialler.
    Stopped,
    /// The host did not mark it as logged in within `login_time_max`.
    NotLoggedIn,
    /// It sent no packet for `idle_time_max`.
    Idle,
    /// This host no longer trusts the other end's certificate.
    Untrusted,
    /// File descriptors have run out, its address holds over half of all sessions, and a client of another address takes its place.
    Displaced,
}

impl SessionEnd {
    stable_names! {
        Self::Closed(_) => "closed",
        Self::PeerClosed(_) => "peerClosed",
        Self::Disconnected => "disconnected",
        Self::Silent => "silent",
        Self::Protocol => "protocol",
        Self::UnfinishedFrame => "unfinishedFrame",
        Self::NotReading => "notReading",
        Self::Drained => "drained",
        Self::Stopped => "stopped",
        Self::NotLoggedIn => "notLoggedIn",
        Self::Idle => "idle",
        Self::Untrusted => "untrusted",
        Self::Displaced => "displaced",
    }
}

impl fmt::Display for SessionEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Closed(reason) => return write!(f, "closed by this host: {reason:?}"),
            Self::PeerClosed(reason) => return write!(f, "closed by the other end: {reason:?}"),
            Self::Disconnected => "the connection ended",
            Self::Silent => "pings stayed unanswered",
            Self::Protocol => "the other end broke the protocol",
            Self::UnfinishedFrame => "a frame stayed unfinished",
            Self::NotReading => "the other end does not read",
            Self::Drained => "this host leaves",
            Self::Stopped => "this host stopped",
            Self::NotLoggedIn => "it did not log in",
            Self::Idle => "it was not used",
            Self::Untrusted => "this host no longer trusts its certificate",
            Self::Displaced => "its address holds too many of the file descriptors",
        })
    }
}
