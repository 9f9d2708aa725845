//! A host that queues its events, for programs that prefer to pull.

use std::collections::VecDeque;
use std::time::Duration;

use super::outbox::Outbox;
use super::{Completion, Event, Host, OwnedSessionEvent};
use crate::endpoint::Endpoint;
use crate::fanout::PublisherInfo;
use crate::io::Parts;
use crate::name::{ChannelName, Registration, TopologyName};
use crate::requests::incoming::{ReplyId, ReplyToken};
use crate::requests::outgoing::RequestId;
use crate::state::events::{Unanswered, Unfinished};
use crate::state::peer::{Failure, LostReason, Peer};
use crate::wire::numbered::Sequence;
use crate::wire::{DeclineReason, HostState};

/// A host that queues its events, for a program that prefers to pull.
///
/// The queue holds copies, and grows until the program takes the events. So a program with much traffic
/// should implement [`Host`] itself. Each request is claimed: answer it, decline it, or give its token to
/// [`Outbox::forget`].
///
/// ```
/// use wakeful::{EngineBuilder, Inbox};
///
/// let mut engine = EngineBuilder::new().build()?;
/// let mut inbox = Inbox::default();
/// engine.turn(&mut inbox);
/// assert!(inbox.pop().is_none());
/// # Ok::<(), wakeful::StartError>(())
/// ```
#[derive(Debug, Default)]
pub struct Inbox {
    events: VecDeque<OwnedEvent>,
}

/// An event with copies of everything that it borrowed.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "each has the fields of its event; three stand for `Event::Completed`")]
pub enum OwnedEvent {
    #[non_exhaustive]
    Admitted {
        peer: Peer,
    },
    Ready {
        peer: Peer,
    },
    #[non_exhaustive]
    StateChanged {
        peer: Peer,
        state: HostState,
    },
    Missed {
        peer: Peer,
        asks: u8,
    },
    Lost {
        peer: Peer,
        reason: LostReason,
    },
    #[non_exhaustive]
    Failed {
        topology: TopologyName,
        endpoint: Endpoint,
        failure: Failure,
        attempt: u32,
    },
    #[non_exhaustive]
    Message {
        peer: Peer,
        channel: Option<String>,
        parts: Vec<Vec<u8>>,
    },
    #[non_exhaustive]
    Request {
        peer: Peer,
        channel: Option<String>,
        parts: Vec<Vec<u8>>,
        token: ReplyToken,
    },
    Replied {
        request: RequestId,
        parts: Vec<Vec<u8>>,
    },
    Declined {
        request: RequestId,
        reason: DeclineReason,
    },
    Unanswered {
        request: RequestId,
        why: Unanswered,
    },
    Stalled {
        unwatched: Duration,
    },
    #[non_exhaustive]
    Stopped {
        unfinished: Unfinished,
        is_complete: bool,
    },
    DescriptorsExhausted,
    DescriptorsFree {
        lasted: Duration,
    },
    PublisherReady {
        publisher: PublisherInfo,
    },
    PublisherLost {
        publisher: PublisherInfo,
        reason: LostReason,
    },
    #[non_exhaustive]
    Published {
        publisher: PublisherInfo,
        topic: Vec<u8>,
        parts: Vec<Vec<u8>>,
        sequence: Option<Sequence>,
    },
    #[non_exhaustive]
    Writable {
        topology: TopologyName,
        channel: Option<ChannelName>,
        peer: Option<Peer>,
        reply: Option<ReplyId>,
    },
    #[non_exhaustive]
    Piece {
        request: RequestId,
        parts: Vec<Vec<u8>>,
    },
    #[non_exhaustive]
    GivenUp {
        reply: ReplyId,
    },
    Session(OwnedSessionEvent),
    #[non_exhaustive]
    Gap {
        publisher: PublisherInfo,
        topic: Vec<u8>,
        missed: u64,
    },
    #[non_exhaustive]
    Subscribers {
        channel: ChannelName,
        count: usize,
    },
    #[non_exhaustive]
    Disconnected {
        peer: Peer,
        reason: LostReason,
        unhandled: u64,
    },
    #[non_exhaustive]
    PublisherDisconnected {
        publisher: PublisherInfo,
    },
    #[non_exhaustive]
    Drained {
        registration: Registration,
        is_complete: bool,
    },
    #[non_exhaustive]
    CaughtUp {
        publisher: PublisherInfo,
        filter: Option<Vec<u8>>,
        run: u64,
    },
    #[non_exhaustive]
    CatchUpUnsupported {
        publisher: PublisherInfo,
    },
}

impl OwnedEvent {
    /// Lets `wakeful-tokio` report the records that its own queue has discarded.
    #[doc(hidden)]
    pub fn gap(publisher: PublisherInfo, topic: &[u8], missed: u64) -> Self {
        Self::Gap { publisher, topic: topic.to_vec(), missed }
    }
}

impl Inbox {
    /// Removes the oldest event, and returns it.
    pub fn pop(&mut self) -> Option<OwnedEvent> {
        self.events.pop_front()
    }

    /// Removes all events, and returns them from the oldest to the newest. Dropping the iterator drops the
    /// events that were not taken.
    pub fn drain(&mut self) -> impl Iterator<Item = OwnedEvent> + '_ {
        self.events.drain(..)
    }

    /// Returns how many events wait.
    pub fn len(&self) -> usize {
        self.events.len()
    }

    /// Returns whether no event waits.
    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }
}

impl Host for Inbox {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        self.events.extend(outbox.check_copies(event, 1).map(OwnedEvent::from));
    }
}

impl From<Event<'_>> for OwnedEvent {
    fn from(event: Event<'_>) -> Self {
        let own = |parts: Parts<'_>| parts.iter().map(<[u8]>::to_vec).collect();
        match event {
            Event::Admitted { peer } => Self::Admitted { peer: peer.clone() },
            Event::Ready { peer } => Self::Ready { peer: peer.clone() },
            Event::StateChanged { peer, state } => Self::StateChanged { peer: peer.clone(), state },
            Event::Missed { peer, asks } => Self::Missed { peer: peer.clone(), asks },
            Event::Lost { peer, reason } => Self::Lost { peer: peer.clone(), reason },
            Event::Failed { topology, endpoint, failure, attempt } => {
                Self::Failed { topology: topology.clone(), endpoint: endpoint.clone(), failure, attempt }
            }
            Event::Message { peer, channel, parts } => {
                let channel = channel.map(str::to_owned);
                Self::Message { peer: peer.clone(), channel, parts: own(parts) }
            }
            Event::Request { peer, channel, parts, token } => {
                let channel = channel.map(str::to_owned);
                Self::Request { peer: peer.clone(), channel, parts: own(parts), token: token.claim() }
            }
            Event::Completed { request, outcome } => match outcome {
                Completion::Reply(parts) => Self::Replied { request, parts: own(parts) },
                Completion::Declined(reason) => Self::Declined { request, reason },
                Completion::Unanswered(why) => Self::Unanswered { request, why },
            },
            Event::Piece { request, parts } => Self::Piece { request, parts: own(parts) },
            Event::GivenUp { reply } => Self::GivenUp { reply },
            Event::Writable { topology, channel, peer, reply } => Self::Writable {
                topology: topology.clone(),
                channel: channel.cloned(),
                peer: peer.cloned(),
                reply,
            },
            Event::Gap { publisher, topic, missed } => Self::gap(publisher.clone(), topic, missed),
            Event::CaughtUp { publisher, filter, run } => {
                Self::CaughtUp { publisher: publisher.clone(), filter: filter.map(<[u8]>::to_vec), run }
            }
            Event::CatchUpUnsupported { publisher } => {
                Self::CatchUpUnsupported { publisher: publisher.clone() }
            }
            Event::Subscribers { channel, count } => Self::Subscribers { channel: channel.clone(), count },
            Event::Disconnected { peer, reason, unhandled } => {
                Self::Disconnected { peer: peer.clone(), reason, unhandled }
            }
            Event::PublisherDisconnected { publisher } => {
                Self::PublisherDisconnected { publisher: publisher.clone() }
            }
            Event::Drained { registration, is_complete } => {
                Self::Drained { registration: registration.clone(), is_complete }
            }
            Event::Session(event) => Self::Session(event.into()),
            Event::Stalled { unwatched } => Self::Stalled { unwatched },
            Event::Stopped { unfinished, is_complete } => Self::Stopped { unfinished, is_complete },
            Event::DescriptorsExhausted => Self::DescriptorsExhausted,
            Event::DescriptorsFree { lasted } => Self::DescriptorsFree { lasted },
            Event::PublisherReady { publisher } => Self::PublisherReady { publisher: publisher.clone() },
            Event::PublisherLost { publisher, reason } => {
                Self::PublisherLost { publisher: publisher.clone(), reason }
            }
            Event::Published { publisher, topic, parts, sequence } => Self::Published {
                publisher: publisher.clone(),
                topic: topic.to_vec(),
                parts: own(parts),
                sequence,
            },
        }
    }
}
