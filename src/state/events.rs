//! Events that wait for the host, and the counters of the engine.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::peer::{Failure, LostReason, Peer};
use super::session_view::{Session, SessionEnd};
use crate::clock::ClockTime;
use crate::collections::slots::Key;
use crate::endpoint::Endpoint;
use crate::fanout::PublisherInfo;
use crate::io::Medium;
use crate::name::{ChannelName, Registration, TopologyName};
use crate::requests::followed::Caller;
use crate::requests::incoming::ReplyId;
use crate::requests::outgoing::RequestId;
use crate::task::{PendingSet, Task, Tracked};
use crate::wire::HostState;

/// Whether the host takes application records now ([contract §9](crate::manual::contract#9-observability)).
///
/// A pause changes neither readiness nor any deadline. Published records are still delivered, unless the host pauses
/// a subscriber that has [`backpressure`](crate::Subscriber::backpressure).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Pressure {
    /// Application records are delivered.
    #[default]
    Running,
    /// Application records are set aside, in order and within the bounds of [`EngineBuilder`](crate::EngineBuilder). They
    /// are delivered when the host runs again.
    ///
    /// Replies of mesh nodes are still delivered, because they have their own lane.
    Paused,
}

/// The end of an admitted connection, or of a ready publisher.
#[derive(Debug, Clone)]
pub(crate) struct Loss {
    pub(crate) whom: Whom,
    pub(crate) reason: LostReason,
    pub(crate) at: ClockTime,
}

/// How many of the last losses are kept.
pub(crate) const LOSSES_KEPT: usize = 64;

/// The peer or publisher that was lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Whom {
    /// A peer.
    Peer(Arc<Peer>),
    /// A publisher.
    Publisher(Arc<PublisherInfo>),
}

impl fmt::Display for Whom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Peer(peer) => peer.fmt(f),
            Self::Publisher(publisher) => publisher.fmt(f),
        }
    }
}

/// An event for the host. Events are delivered in the order in which they happened.
#[derive(Debug)]
pub(crate) enum HostEvent {
    Admitted(Arc<Peer>),
    Ready { peer: Arc<Peer>, medium: Option<Medium> },
    StateChanged { peer: Arc<Peer>, state: HostState },
    Missed { peer: Arc<Peer>, asks: u8 },
    Lost { peer: Arc<Peer>, reason: LostReason },
    Disconnected { peer: Arc<Peer>, reason: LostReason, unhandled: u64 },
    PublisherDisconnected(Arc<PublisherInfo>),
    Drained { registration: Registration, is_complete: bool },
    Session(SessionNews),
    // Stands for the ends of all requests that a closed session still has.
    Abandoned(Key),
    Gap { source: Arc<PublisherInfo>, topic: Arc<[u8]>, missed: u64 },
    CaughtUp { source: Arc<PublisherInfo>, filter: Option<Arc<[u8]>>, run: u64 },
    CatchUpUnsupported(Arc<PublisherInfo>),
    Subscribers(ChannelName, usize),
    PeerWritable(Arc<Peer>),
    StreamWritable(Arc<Peer>, ReplyId),
    GivenUp(ReplyId),
    // Stands for the two above, for all requests of a caller that has left.
    CallerGone(Caller, Option<Arc<Peer>>),
    ChannelWritable(TopologyName, ChannelName),
    DescriptorsExhausted,
    DescriptorsFree { lasted: Duration },
    Failed { topology: TopologyName, endpoint: Endpoint, failure: Failure, attempt: u32 },
    Ended { request: RequestId, why: Unanswered },
    Stalled { unwatched: Duration },
    Stopped { unfinished: Unfinished, is_complete: bool },
    PublisherReady { source: Arc<PublisherInfo>, has_filter: bool, medium: Option<Medium> },
    PublisherLost { source: Arc<PublisherInfo>, reason: LostReason },
}

/// An event of a session that waits for the host.
#[derive(Debug)]
pub(crate) enum SessionNews {
    Opened(Arc<Session>),
    Writable(Arc<Session>),
    Closed(Arc<Session>, SessionEnd, Cow<'static, str>),
    Ended(RequestId, Unanswered),

    Failed(ChannelName, Failure),
    Drained { channel: ChannelName, is_complete: bool },
}

/// While so many events of one source wait for the host, that source waits, too.
pub(crate) const BACKLOG_MAX: usize = 256;

/// Work that could add events faster than the host takes them. Each kind waits only for its own events, so no other can starve it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Source {
    Accepts,
    Dials,
    TimeOuts,
    SessionTimeOuts,
}

impl HostEvent {
    /// Returns the source whose backlog this is, and for how many events it counts.
    fn backlog(&self) -> Option<(Source, usize)> {
        let opened = |is_dialled| (if is_dialled { Source::Dials } else { Source::Accepts }, 1);
        Some(match self {
            Self::Admitted(peer) => opened(peer.endpoint().is_some()),
            Self::Session(SessionNews::Opened(session)) => opened(session.is_dialled),
            Self::PublisherReady { .. } | Self::Failed { .. } | Self::Session(SessionNews::Failed(..)) => {
                opened(true)
            }
            Self::Ended { why: Unanswered::TimedOut, .. } => (Source::TimeOuts, 1),
            Self::Session(SessionNews::Ended(_, Unanswered::TimedOut)) => (Source::SessionTimeOuts, 1),
            // The time-out of one of these requests would come behind the end of its session.
            Self::Abandoned(_) => (Source::SessionTimeOuts, BACKLOG_MAX),
            _ => return None,
        })
    }
}

/// The events that the host has not received yet. They are numbered from 1.
#[derive(Debug)]
pub(crate) struct Events {
    queue: Tracked<VecDeque<HostEvent>>,
    delivered: u64,
    backlogs: [usize; 4],
}

impl Events {
    pub(super) fn new(pending_set: &PendingSet) -> Self {
        Self { queue: pending_set.list(&[Task::Events]), delivered: 0, backlogs: [0; 4] }
    }

    pub(super) fn reserve(&mut self, count: usize) {
        self.queue.reserve(count);
    }

    pub(crate) fn push(&mut self, event: HostEvent) {
        if let Some((source, count)) = event.backlog() {
            self.backlogs[source as usize] += count;
        }
        self.queue.push_back(event);
    }

    pub(crate) fn first(&self) -> Option<&HostEvent> {
        self.queue.front()
    }

    pub(crate) fn pop(&mut self) -> Option<HostEvent> {
        let event = self.queue.pop_front()?;
        if let Some((source, count)) = event.backlog() {
            self.backlogs[source as usize] -= count;
        }
        self.delivered += 1;
        Some(event)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Returns the number of the newest event.
    pub(crate) fn last(&self) -> u64 {
        self.delivered + self.queue.len() as u64
    }

    pub(crate) fn is_delivered(&self, number: u64) -> bool {
        number <= self.delivered
    }

    pub(crate) fn backlog(&self, source: Source) -> usize {
        self.backlogs[source as usize]
    }

    pub(crate) fn holds_back(&self, source: Source) -> bool {
        self.backlog(source) >= BACKLOG_MAX
    }
}

/// The requests that a host has not finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub struct Unfinished {
    /// Accepted requests of peers that this host has not answered.
    pub replies: usize,
    /// Requests of this host that have no answer yet.
    pub requests: usize,
}

/// Why a request ended without an answer from the peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Unanswered {
    /// The request took longer than the caller allowed.
    TimedOut,
    /// The caller cancelled the request.
    Cancelled,
    /// The connection of the request has ended. The request is not sent again to any peer
    /// ([contract §6](crate::manual::contract#6-loss-and-reconnect)).
    RouteLost,
    /// This host stopped.
    Shutdown,
}

impl Unanswered {
    /// The names of all variants.
    pub(crate) const NAMES: [&'static str; 4] = ["timedOut", "cancelled", "routeLost", "shutdown"];

    /// Returns a stable name for programs. The labels of [`Metrics`](crate::Metrics) use it.
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}

impl std::error::Error for Unanswered {}

impl fmt::Display for Unanswered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TimedOut => "timed out",
            Self::Cancelled => "cancelled",
            Self::RouteLost => "its connection was lost",
            Self::Shutdown => "this host stopped",
        })
    }
}

/// Totals since the engine was made.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// Replies and pieces without a pending request: late, repeated, or from another connection.
    pub late_replies: u64,
    /// Messages that arrived on a connection on which this host does not serve their channel.
    pub misdirected: u64,
    /// Records from connections that are not admitted or have ended.
    pub unadmitted: u64,
    /// Published records that no filter matches. Either their topic begins like the beacon's, or they were
    /// sent before a filter was removed.
    pub unsubscribed: u64,
    /// Records that broke the protocol.
    pub protocol_errors: u64,
    /// Refused connections. A connection that was not needed (`NotRequired`) does not count.
    pub refused: u64,
    /// Requests that the host neither answered nor claimed. The engine declined each as
    /// [`DeclineReason::NotConfigured`](crate::DeclineReason), or as `InternalFailure` if an answer was tried
    /// and failed, or the handler panicked. If the queue to the caller was full, the caller got no answer.
    pub unclaimed: u64,
    /// Requests and messages that arrived while this host took no new work: it was preparing, relocating,
    /// draining or in error. The requests were declined and the messages dropped.
    pub work_refused: u64,
    /// How often the process ran out of file descriptors.
    pub exhaustions: u64,
    /// Accepted connections that did not complete ZeroMQ's own handshake, such as port scans and other
    /// protocols.
    pub failed_handshakes: u64,
    /// Connection attempts with a key that is not allowed. Each ended in ZeroMQ's own handshake, and the
    /// client may try again.
    pub keys_refused: u64,
    /// Admitted connections that ended because the peer reported that it stops.
    pub lost_orderly: u64,
    /// Admitted connections and ready publishers that were lost because the transport ended.
    pub lost_transport: u64,
    /// Admitted connections and ready publishers that were lost because their deadline passed.
    pub lost_silence: u64,
    /// Admitted connections and ready publishers that were lost for any other reason.
    pub lost_otherwise: u64,
    /// Requests that reached no handler, because their caller had given up (`shed_load`, `skip_expired_requests`).
    pub requests_expired: u64,
    /// Requests that were declined, because they had waited too long (`shed_load`, `request_wait_max`).
    pub requests_shed: u64,
    /// Published records that never arrived here, as [gaps](crate::Event::Gap) report them.
    pub published_missed: u64,
    /// Connections to a listener with a secret that showed a wrong one, or none.
    pub secrets_refused: u64,
    /// Messages, requests and replies that the host never got, because their connection ended first: the sum of
    /// [`Peer::unhandled`], the calls of mesh nodes to themselves, and what sessions sent after their close.
    pub unhandled: u64,
    /// Accepted connections whose handshake of TLS failed, or of which only one side used TLS. Those of sessions count,
    /// too. The metrics have the causes.
    pub tls_failures: u64,
    /// Published records that did not leave for a subscriber: its queue was full, or it or the publisher ended while they
    /// waited. A record counts once for each subscriber. Only the direct transport counts this. A retained record counts even if
    /// the subscriber gets it later.
    pub published_dropped: u64,
    /// Accepted connections that were closed in their handshake to make room for newer ones, because their dialler did
    /// not go on. Those of sessions count, too.
    pub evictions: u64,
    /// Turns that went beyond their budget, because a probe, a ping, a verdict or a peer's input had waited.
    pub turns_overdue: u64,
    /// Published records that a newer one of their topic has replaced at a subscriber with `keep_latest`.
    pub published_skipped: u64,
    /// The part of `published_dropped` that newer records have replaced at a publisher with `keep_latest`.
    pub published_replaced: u64,
}

impl Counters {
    pub(crate) fn count(&mut self, reason: LostReason) {
        match reason {
            LostReason::Orderly => self.lost_orderly += 1,
            LostReason::Transport => self.lost_transport += 1,
            LostReason::Silence(_) => self.lost_silence += 1,
            _ => self.lost_otherwise += 1,
        }
    }
}
