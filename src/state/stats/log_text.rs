//! The log line for each event of the host: what changed, why, and the figures that go with it. This file also
//! lists the types that a line of `Info` or above may show.

use std::fmt;
use std::time::Duration;

use super::traffic::Measured;
use crate::clock::Watch;
use crate::endpoint::Endpoint;
use crate::error::SendError;
use crate::io::{IoError, Medium};
use crate::logs::{About, Anonymous, Composed, Level, Line, Logs, anonymous};
use crate::name::{ChannelName, Registration, TopologyName};
use crate::state::events::{HostEvent, SessionNews};
use crate::state::peer::{Failure, LostReason, Peer};
use crate::wire::{DeclineReason, HostState};

macro_rules! are_anonymous {
    ($($each:ty),+) => { $(impl Anonymous for $each {})+ };
}

// Numbers, the engine's own words, the names of registrations, and reasons, which hold only these.
are_anonymous!(u8, u32, u64, usize, Duration, &'static str, ChannelName, TopologyName, Registration);
are_anonymous!(HostState, LostReason, Failure, DeclineReason, IoError, SendError, Medium);

impl<T: Anonymous> Anonymous for &T {}
impl<T: Anonymous> Anonymous for &mut T {}

/// A stall is not logged if less than this time has passed since the previous stall.
const STALLS_APART: Duration = Duration::from_secs(60);

const NO_FILTER: &str =
    ", but no record will arrive until this subscriber has a `filter`; an empty prefix takes all topics";

/// Logs an event. For the end of a connection, `carried` is what the connection carried.
pub(in crate::state) fn log(logs: &mut Logs, watch: &Watch, event: &HostEvent, carried: Option<Carried>) {
    let Some((about, level)) = place(event) else { return };
    if is_one_of_many(watch, event) {
        return;
    }
    let (now, text) = (watch.moment().now, LogText { event, carried });
    let told = Composed(|put| text.write(put));
    match (event, whom(event)) {
        (HostEvent::Session(SessionNews::Opened(session)), _) => {
            logs.detail(now, about, format_args!("{session}: open"));
        }
        (HostEvent::Session(SessionNews::Closed(session, end, _)), _) => {
            logs.detail(now, about, format_args!("{session}: {end}"));
        }
        (_, Some(whom)) => logs.change(now, about, level, anonymous!("{}", told), &whom),
        (_, None) => logs.line(now, about, level, anonymous!("{}", told)),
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
        HostEvent::Ready { .. }
        | HostEvent::StateChanged { .. }
        | HostEvent::PublisherReady { .. }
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
        | HostEvent::Abandoned(_)
        | HostEvent::Session(SessionNews::Writable(_) | SessionNews::Ended(..))
        | HostEvent::Gap { .. }
        | HostEvent::CaughtUp { .. }
        | HostEvent::CatchUpUnsupported(_)
        | HostEvent::PeerWritable(_)
        | HostEvent::StreamWritable(..)
        | HostEvent::GivenUp(_)
        | HostEvent::CallerGone(..)
        | HostEvent::ChannelWritable(..) => return None,
        HostEvent::Failed { .. } => (About::Intent, Level::Warn),
        HostEvent::DescriptorsExhausted | HostEvent::DescriptorsFree { .. } | HostEvent::Stalled { .. } => {
            (About::Host, Level::Warn)
        }
        HostEvent::Session(SessionNews::Failed(..)) => (About::Session, Level::Warn),
        HostEvent::Session(_) => (About::Session, Level::Debug),
        HostEvent::Stopped { .. } => (About::Host, Level::Info),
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
        | HostEvent::Ready { peer, .. }
        | HostEvent::StateChanged { peer, .. }
        | HostEvent::Missed { peer, .. }
        | HostEvent::Disconnected { peer, .. }
        | HostEvent::Lost { peer, .. } => Some(Whom::Peer(peer)),
        HostEvent::PublisherReady { source, .. }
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
            Self::Peer(peer) => {
                let (rid, generation, endpoint) = (peer.rid(), peer.generation(), peer.endpoint());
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

impl LogText<'_> {
    fn write(&self, put: &mut dyn FnMut(Line<'_>) -> fmt::Result) -> fmt::Result {
        match self.event {
            HostEvent::Admitted(peer) => put(anonymous!("{}: a peer is admitted", peer.topology())),
            HostEvent::Ready { peer, medium } => {
                put(anonymous!("{}: a peer is ready{}", peer.topology(), remark(*medium)))
            }
            HostEvent::StateChanged { peer, state } => {
                put(anonymous!("{}: the state of a peer's host: {}", peer.topology(), state))
            }
            HostEvent::Missed { peer, asks } => {
                put(anonymous!("{}: a peer left {} of 3 probes unanswered", peer.topology(), asks))
            }
            HostEvent::Lost { peer, reason } => {
                put(anonymous!("{}: a peer is lost: {}", peer.topology(), reason))?;
                self.carried(put)?;
                let Some(records @ 1..) = peer.unhandled() else { return Ok(()) };
                put(anonymous!("; {} of its records were not handled", records))
            }
            HostEvent::Disconnected { peer, reason, unhandled } => put(anonymous!(
                "{}: a peer is gone, and {} of its records wait: {}",
                peer.topology(),
                unhandled,
                reason
            )),
            HostEvent::PublisherDisconnected(source) => {
                put(anonymous!("Fanout {}: a publisher is gone, and its last records wait", source.channel))
            }
            HostEvent::Drained { registration, is_complete } => {
                put(anonymous!("{}: {}", registration, drained(*is_complete)))
            }
            HostEvent::Session(SessionNews::Drained { channel, is_complete }) => {
                put(anonymous!("sessions {}: {}", channel, drained(*is_complete)))
            }
            HostEvent::PublisherReady { source, has_filter, medium } => {
                let advice = if *has_filter { "" } else { NO_FILTER };
                let remark = remark(*medium);
                put(anonymous!("Fanout {}: a publisher is ready{}{}", source.channel, advice, remark))
            }
            HostEvent::PublisherLost { source, reason } => {
                put(anonymous!("Fanout {}: a publisher is lost: {}", source.channel, reason))?;
                self.carried(put)
            }
            HostEvent::Failed { topology, failure, attempt, .. } => {
                put(anonymous!("{}: attempt {} to connect failed: {}", topology, attempt, failure))
            }
            HostEvent::DescriptorsExhausted => {
                put(anonymous!("no file descriptors are left: connections wait to be accepted or dialled"))
            }
            HostEvent::DescriptorsFree { lasted } => {
                put(anonymous!("file descriptors are free again after {:.1?}", lasted))
            }
            HostEvent::Stalled { unwatched } => put(anonymous!(
                "the host turned too late: {:.1?} unwatched, not held against any peer",
                unwatched
            )),
            HostEvent::Subscribers(channel, count) => {
                put(anonymous!("Fanout {}: {} subscribers", channel, count))
            }
            HostEvent::Stopped { unfinished: left, .. } => put(anonymous!(
                "stopped; {} replies and {} requests were left undone",
                left.replies,
                left.requests
            )),
            HostEvent::Session(SessionNews::Failed(channel, failure)) => {
                put(anonymous!("sessions {}: {}", channel, failure))
            }
            // `place` lists the others, which are not logged, or only as details.
            _ => Ok(()),
        }
    }
}

/// Returns the end of the line about a ready peer, which is empty unless the connection could use shared memory.
fn remark(medium: Option<Medium>) -> impl Anonymous + fmt::Display {
    Composed(move |put| medium.map_or(Ok(()), |medium| put(anonymous!("; {}", medium))))
}

fn drained(is_complete: bool) -> &'static str {
    if is_complete { "drained" } else { "not drained at its deadline" }
}

impl LogText<'_> {
    /// Writes what the connection carried.
    fn carried(&self, put: &mut dyn FnMut(Line<'_>) -> fmt::Result) -> fmt::Result {
        let Some(Carried { ready_for, received, sent, round_trip }) = &self.carried else { return Ok(()) };
        put(anonymous!("; ready for {:.1?}, {} records in, {} out", ready_for, received, sent))?;
        let Some(Measured { smoothed, worst, .. }) = round_trip else { return Ok(()) };
        put(anonymous!(", round trip {:.1?} (worst {:.1?})", smoothed, worst))
    }
}

/// The traffic of an ended connection, and how long it was ready.
pub(in crate::state) struct Carried {
    pub(in crate::state) ready_for: Duration,
    pub(in crate::state) received: u64,
    pub(in crate::state) sent: u64,
    pub(in crate::state) round_trip: Option<Measured>,
}
