//! The log line for each event of the host: what changed, why, and the figures that go with it.

use std::fmt;
use std::time::Duration;

use super::traffic::Measured;
use crate::clock::Watch;
use crate::endpoint::Endpoint;
use crate::logs::{About, Level, Logs};
use crate::state::events::{HostEvent, SessionNews};
use crate::state::peer::{Failure, LostReason, Peer};

/// A stall is not logged if less than this time has passed since the previous stall.
const STALLS_APART: Duration = Duration::from_secs(60);

/// Logs an event. For the end of a connection, `carried` is what the connection carried.
pub(in crate::state) fn log(logs: &mut Logs, watch: &Watch, event: &HostEvent, carried: Option<Carried>) {
    let Some((about, level)) = place(event) else { return };
    if is_one_of_many(watch, event) {
        return;
    }
    let (now, told) = (watch.moment().now, LogText { event, carried });
    match whom(event) {
        Some(whom) => logs.change(now, about, level, format_args!("{told}"), &whom),
        None => logs.line(now, about, level, format_args!("{told}")),
    }
}

/// Returns the log target and the level of an event; `None` if the event is not logged here.
///
/// The end of a request is not logged: it happens once for each request and concerns only the host.
/// `NoSocket` is not logged here either. Its reason has a log line of its own, which is not repeated for each
/// attempt.
fn place(event: &HostEvent) -> Option<(About, Level)> {
    Some(match event {
        HostEvent::Subscribers(..) | HostEvent::Admitted(_) => (About::Connection, Level::Debug),
        HostEvent::Ready(_)
        | HostEvent::StateChanged { .. }
        | HostEvent::PublisherReady(_)
        | HostEvent::Disconnected { .. }
        | HostEvent::PublisherDisconnected(_) => (About::Connection, Level::Info),
        HostEvent::Missed { .. } => (About::Connection, Level::Warn),
        HostEvent::Drained { .. } | HostEvent::Session(SessionNews::Drained { .. }) => {
            (About::Topology, Level::Info)
        }
        HostEvent::Lost { reason, .. } | HostEvent::PublisherLost { reason, .. } => {
            (About::Connection, level_of(*reason))
        }
        HostEvent::Failed { failure: Failure::NoSocket, .. }
        | HostEvent::Ended { .. }
        | HostEvent::Session(SessionNews::Writable(_) | SessionNews::Ended(..))
        | HostEvent::Gap { .. }
        | HostEvent::PeerWritable(_)
        | HostEvent::ChannelWritable(..) => return None,
        HostEvent::Failed { .. } => (About::Intent, Level::Warn),
        HostEvent::DescriptorsExhausted | HostEvent::DescriptorsFree { .. } | HostEvent::Stalled { .. } => {
            (About::Host, Level::Warn)
        }
        HostEvent::Session(SessionNews::Failed(..)) => (About::Session, Level::Warn),
        HostEvent::Session(_) => (About::Session, Level::Debug),
        HostEvent::Stopped(_) => (About::Host, Level::Info),
    })
}

fn level_of(reason: LostReason) -> Level {
    if reason.is_orderly() { Level::Info } else { Level::Warn }
}

/// Returns whether the event is a stall soon after another stall.
fn is_one_of_many(watch: &Watch, event: &HostEvent) -> bool {
    let last = watch.recent_stalls().nth(1).filter(|_| matches!(event, HostEvent::Stalled { .. }));
    last.is_some_and(|last| watch.moment().now.since(last.until) < STALLS_APART)
}

/// Returns the peer or endpoint of an event, for lines that may name it.
fn whom(event: &HostEvent) -> Option<Whom<'_>> {
    match event {
        HostEvent::Admitted(peer)
        | HostEvent::Ready(peer)
        | HostEvent::StateChanged { peer, .. }
        | HostEvent::Missed { peer, .. }
        | HostEvent::Disconnected { peer, .. }
        | HostEvent::Lost { peer, .. } => Some(Whom::Peer(peer)),
        HostEvent::PublisherReady(source)
        | HostEvent::PublisherDisconnected(source)
        | HostEvent::PublisherLost { source, .. } => Some(Whom::At(&source.endpoint)),
        HostEvent::Failed { endpoint, .. } => Some(Whom::At(endpoint)),
        _ => None,
    }
}

enum Whom<'a> {
    Peer(&'a Peer),
    At(&'a Endpoint),
}

impl fmt::Display for Whom<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Peer(Peer { rid, generation, endpoint, .. }) => {
                write!(f, "{rid}, generation {}", generation.get())?;
                endpoint.as_ref().map_or(Ok(()), |endpoint| write!(f, ", at {endpoint}"))
            }
            Self::At(endpoint) => endpoint.fmt(f),
        }
    }
}

/// The text of an event, without the name of its peer or endpoint.
struct LogText<'a> {
    event: &'a HostEvent,
    carried: Option<Carried>,
}

impl fmt::Display for LogText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.event {
            HostEvent::Admitted(peer) => write!(f, "{}: a peer is admitted", peer.topology),
            HostEvent::Ready(peer) => write!(f, "{}: a peer is ready", peer.topology),
            HostEvent::StateChanged { peer, state } => {
                write!(f, "{}: the state of a peer's host: {state}", peer.topology)
            }
            HostEvent::Missed { peer, asks } => {
                write!(f, "{}: a peer left {asks} of 3 probes unanswered", peer.topology)
            }
            HostEvent::Lost { peer, reason } => {
                write!(f, "{}: a peer is lost: {reason}", peer.topology)?;
                self.carried(f)?;
                let unhandled = peer.unhandled().filter(|records| *records > 0);
                unhandled.map_or(Ok(()), |records| write!(f, "; {records} of its records were not handled"))
            }
            HostEvent::Disconnected { peer, reason, unhandled } => {
                write!(f, "{}: a peer is gone, and {unhandled} of its records wait: {reason}", peer.topology)
            }
            HostEvent::PublisherDisconnected(source) => {
                write!(f, "Fanout {}: a publisher is gone, and its last records wait", source.channel)
            }
            HostEvent::Drained { registration, is_complete } => {
                write!(f, "{registration}: {}", drained(*is_complete))
            }
            HostEvent::Session(SessionNews::Drained { channel, is_complete }) => {
                write!(f, "sessions {channel}: {}", drained(*is_complete))
            }
            HostEvent::PublisherReady(source) => write!(f, "Fanout {}: a publisher is ready", source.channel),
            HostEvent::PublisherLost { source, reason } => {
                write!(f, "Fanout {}: a publisher is lost: {reason}", source.channel)?;
                self.carried(f)
            }
            HostEvent::Failed { topology, failure, attempt, .. } => {
                write!(f, "{topology}: attempt {attempt} to connect failed: {failure}")
            }
            HostEvent::DescriptorsExhausted => {
                f.write_str("no file descriptors are left: connections wait to be accepted or dialled")
            }
            HostEvent::DescriptorsFree { lasted } => {
                write!(f, "file descriptors are free again after {lasted:.1?}")
            }
            HostEvent::Stalled { unwatched } => {
                write!(f, "the host turned too late: {unwatched:.1?} unwatched, not held against any peer")
            }
            HostEvent::Gap { missed, .. } => write!(f, "{missed} records are missing"),
            HostEvent::Subscribers(channel, count) => write!(f, "Fanout {channel}: {count} subscribers"),
            HostEvent::Stopped(left) => {
                write!(f, "stopped; {} replies and {} requests were left undone", left.replies, left.requests)
            }
            HostEvent::PeerWritable(_)
            | HostEvent::Session(SessionNews::Writable(_))
            | HostEvent::ChannelWritable(..) => f.write_str("a queue has room"),
            HostEvent::Session(SessionNews::Opened(session)) => write!(f, "{session}: open"),
            HostEvent::Session(SessionNews::Closed(session, end, _)) => write!(f, "{session}: {end}"),
            HostEvent::Session(SessionNews::Failed(channel, failure)) => {
                write!(f, "sessions {channel}: {failure}")
            }
            HostEvent::Session(SessionNews::Ended(_, why)) | HostEvent::Ended { why, .. } => {
                write!(f, "a request ended: {why}")
            }
        }
    }
}

fn drained(is_complete: bool) -> &'static str {
    if is_complete { "drained" } else { "not drained at its deadline" }
}

impl LogText<'_> {
    /// Writes what the connection carried.
    fn carried(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(Carried { ready_for, received, sent, round_trip }) = &self.carried else { return Ok(()) };
        write!(f, "; ready for {ready_for:.1?}, {received} records in, {sent} out")?;
        let Some(Measured { smoothed, worst, .. }) = round_trip else { return Ok(()) };
        write!(f, ", round trip {smoothed:.1?} (worst {worst:.1?})")
    }
}

/// The traffic of an ended connection, and how long it was ready.
pub(in crate::state) struct Carried {
    pub(in crate::state) ready_for: Duration,
    pub(in crate::state) received: u64,
    pub(in crate::state) sent: u64,
    pub(in crate::state) round_trip: Option<Measured>,
}
