//! The host's side of the engine: the events that the host gets, and the outbox that it acts through. An
//! event borrows the received record and does not copy it. Only [`Inbox`] copies the records.

mod copies;
mod inbox;
mod outbox;
mod session_events;

use std::cell::Cell;
use std::fmt;
use std::time::Duration;

use crate::endpoint::Endpoint;
use crate::error::SendError;
use crate::fanout::PublisherInfo;
use crate::io::Parts;
use crate::name::{ChannelName, Registration, TopologyName};
use crate::requests::ReplyError;
use crate::requests::deadlines::RequestStatus;
use crate::requests::deadlines::StatusNanos;
use crate::requests::incoming::{ReplyId, ReplyToken};
use crate::requests::outgoing::RequestId;
use crate::state::events::{Unanswered, Unfinished};
use crate::state::host::HandlerCall;
use crate::state::peer::{Failure, LostReason, Peer};
use crate::wire::numbered::Sequence;
use crate::wire::{DeclineReason, HostState};

pub use inbox::{Inbox, OwnedEvent};
pub use outbox::Outbox;
pub use session_events::{OwnedSessionEvent, SessionEvent, SessionOutcome};

/// Your application's event handler. These docs also call the application itself the *host*.
///
/// The engine calls the handler with one event at a time, and only within a turn or
/// [`Engine::stop`](crate::Engine::stop). During the call the host may use the [`Outbox`].
///
/// A panic of the handler reaches the caller of the turn. You may catch it and keep turning, and the next turn delivers the
/// remaining events. A request that was being handled is declined. A message shows at its sender as `discarded`, or as
/// `pending` if your process ends. The exception is a handler that closes the connection and then panics, because the close
/// has already confirmed the message.
///
/// ```
/// use wakeful::{Event, Host, Outbox};
///
/// struct Echo;
///
/// impl Host for Echo {
///     fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
///         if let Event::Request { token, parts, .. } = event {
///             let answer: Vec<&[u8]> = parts.iter().collect();
///             let _ = outbox.reply(token, &answer);
///         }
///     }
/// }
/// ```
#[doc(alias("application", "handler", "callback"))]
pub trait Host {
    /// Handles one event. The parts of the event are borrowed for this call only.
    ///
    /// If this panics, the turn calls it no more, and passes the panic on when it ends. You may catch the panic there and keep
    /// turning: only this event is lost. A message is then not confirmed as handled, and a request is declined as
    /// `InternalFailure`. But a token that the handler has claimed, or a confirmation that it has deferred, is still yours to use.
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>);
}

impl<F: FnMut(Event<'_>, &mut Outbox<'_>) + ?Sized> Host for F {
    // The closure alone then decides whether it is inlined into the loop over a batch.
    #[inline(always)]
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        self(event, outbox);
    }
}

/// Turns a closure into a host, without type annotations on its arguments.
///
/// ```
/// let mut ready = 0;
/// let mut host = wakeful::host_fn(|event, _| ready += i32::from(matches!(event, wakeful::Event::Ready { .. })));
/// # let _: &mut dyn wakeful::Host = &mut host;
/// ```
pub fn host_fn<F: FnMut(Event<'_>, &mut Outbox<'_>)>(handler: F) -> F {
    handler
}

/// Something that the engine reports to your [`Host`] during a turn.
///
/// Most programs handle a few events, and ignore the rest:
///
/// | role | events to begin with |
/// |---|---|
/// | server | [`Request`](Self::Request), [`Message`](Self::Message) |
/// | client | [`Ready`](Self::Ready), [`StateChanged`](Self::StateChanged), [`Completed`](Self::Completed), [`Writable`](Self::Writable), [`Lost`](Self::Lost), [`Failed`](Self::Failed) |
/// | mesh node | those of both a server and a client |
/// | subscriber | [`Published`](Self::Published), [`Gap`](Self::Gap), [`PublisherReady`](Self::PublisherReady), [`PublisherLost`](Self::PublisherLost) |
/// | session listener or dialler | [`Session`](Self::Session) |
/// | any program that drains | [`Stopped`](Self::Stopped) |
///
/// An event borrows its bytes from the engine, so copy what you need after the handler returns, or use an [`Inbox`].
/// Heartbeats and their answers are not events ([contract §3](crate::manual::contract#3-routemesh-and-clientserver)).
#[derive(Debug)]
#[non_exhaustive]
#[doc(alias = "zmq_socket_monitor")]
pub enum Event<'a> {
    /// A peer was admitted: its identity is verified. It is not ready yet.
    #[non_exhaustive]
    Admitted {
        /// The peer.
        peer: &'a Peer,
    },
    /// A peer is ready: it is connected and verified, and heartbeats watch it from now on. You can call it while its
    /// state is [`HostState::Serving`]. If the peer is not serving yet, [`Event::StateChanged`] follows at once, and
    /// again when it serves. Until then, calls fail as [`SendError::RouteNotConnected`].
    Ready {
        /// The peer.
        peer: &'a Peer,
    },
    /// The host of a ready peer has entered another state. Calls go to the peer only while the state is
    /// [`HostState::Serving`](crate::HostState). Otherwise the engine picks another peer of the channel. If
    /// there is none, the call fails as [`SendError::RouteNotConnected`].
    #[non_exhaustive]
    StateChanged {
        /// The peer.
        peer: &'a Peer,
        /// The new state.
        state: HostState,
    },
    /// A warning that a peer may be dead: 1 or 2 probes (heartbeats) have each gone unanswered for 5 s of
    /// [watched time](crate::manual::liveness#watched-time). The peer is still connected.
    Missed {
        /// The peer that has not answered.
        peer: &'a Peer,
        /// The number of unanswered probes.
        asks: u8,
    },
    /// An admitted peer is gone. This is the last event of its connection, and it comes once.
    ///
    /// A server or a mesh node gets this event before [`Event::Admitted`] for the next connection of the same
    /// peer. The two events can come in the other order if the host has registered anew between the connections, or is a
    /// client that dials several endpoints of one server. So compare [`Peer::connection`], not the name.
    Lost {
        /// The peer.
        peer: &'a Peer,
        /// Why the connection ended.
        reason: LostReason,
    },
    /// An attempt to connect has failed. The next attempt follows after a back-off. No attempt follows if the reason is
    /// [`RejectReason::NotRequired`](crate::RejectReason) and this host does not need the connection either
    /// ([contract §3](crate::manual::contract#3-routemesh-and-clientserver)). For each endpoint, the host gets one
    /// event for each kind of failure until the connection is ready again. [`IntentStatus`](crate::IntentStatus) counts
    /// all attempts.
    #[non_exhaustive]
    Failed {
        /// The mesh, or the channel of the client or subscriber.
        topology: &'a TopologyName,
        /// The endpoint that was dialled.
        endpoint: &'a Endpoint,
        /// Why the attempt failed.
        failure: Failure,
        /// The number of this attempt since the connection was last ready, from 1 on.
        attempt: u32,
    },
    /// A message arrived.
    #[non_exhaustive]
    Message {
        /// The sender.
        peer: &'a Peer,
        /// The channel that the message was sent to. `None` if it was sent to this mesh node itself.
        channel: Option<&'a str>,
        /// The 1 to 255 parts of the message.
        parts: Parts<'a>,
    },
    /// A request arrived. Answer it with [`Outbox::reply`] or [`Outbox::decline`], now or later. To answer
    /// later, [claim](Unclaimed::claim) the token. If the host does none of this during the call, the engine
    /// declines the request as `DeclineReason::NotConfigured`.
    ///
    /// The [status](Unclaimed::status) of the token says whether the caller still waits.
    #[non_exhaustive]
    Request {
        /// The caller.
        peer: &'a Peer,
        /// The channel that the request was sent to. `None` if it was sent to this mesh node itself.
        channel: Option<&'a str>,
        /// The 1 to 255 parts of the request.
        parts: Parts<'a>,
        /// The right to answer the request, once.
        token: Unclaimed<'a>,
    },
    /// A request of this host has ended. Each request ends exactly once
    /// ([contract §6](crate::manual::contract#6-loss-and-reconnect)).
    Completed {
        /// The request.
        request: RequestId,
        /// How the request ended.
        outcome: Completion<'a>,
    },
    /// Your own loop has stalled: this turn came over 1 s after the previous one, and later than
    /// [`Engine::next_due`](crate::Engine::next_due) asked for. The time beyond that second is *unwatched*, and counts
    /// against no peer. If a host sleeps while no turn is due, it does not get this event.
    Stalled {
        /// The clock time that passed unwatched.
        unwatched: Duration,
    },
    /// The process has no file descriptor left to accept a connection, or too few to dial one. New
    /// connections are neither accepted nor dialled until file descriptors are free. Existing connections go
    /// on. This event does not come again before [`Event::DescriptorsFree`].
    ///
    /// On libzmq, its I/O thread keeps one CPU busy while a connection waits to be accepted. Raise the
    /// limit, or close what the host can spare.
    DescriptorsExhausted,
    /// The process has free file descriptors again. Waiting connections are accepted at once.
    DescriptorsFree {
        /// How long there was no free file descriptor, in clock time. The engine checks every half second,
        /// and two checks in a row must find enough free descriptors. So this time can be up to 1 s too long.
        lasted: Duration,
    },
    /// This host has stopped. Either it called [`Engine::stop`](crate::Engine::stop), or it was relocating or draining
    /// with a deadline, and has finished its work or reached that deadline. This event comes once, as the last of all.
    #[non_exhaustive]
    Stopped {
        /// The work that was left undone. The callers of unanswered requests see their connection end.
        unfinished: Unfinished,
        /// Whether this is the end of a drain or relocation that nothing has cut short. [`Outbox::is_drain_complete`] has the
        /// details.
        is_complete: bool,
    },
    /// A publisher is ready: its first valid record arrived. On a quiet classic connection this record is the next beacon
    /// (heartbeat), up to 5 s after connecting ([`CHECK_INTERVAL`](crate::CHECK_INTERVAL)).
    ///
    /// The publisher sends a record only if it already knows a filter that matches. It knows all filters when
    /// its first beacon arrives. If another record arrives before the first beacon, the publisher may not
    /// know all filters yet. Until that beacon, records that match only the missing filters are lost. Later,
    /// a record is still lost if the queue to this subscriber is full.
    PublisherReady {
        /// The publisher.
        publisher: &'a PublisherInfo,
    },
    /// A ready publisher is gone. This says nothing about any other publisher.
    PublisherLost {
        /// The publisher.
        publisher: &'a PublisherInfo,
        /// Why the connection ended.
        reason: LostReason,
    },
    /// A published record arrived.
    #[non_exhaustive]
    Published {
        /// The publisher.
        publisher: &'a PublisherInfo,
        /// The topic of the record.
        topic: &'a [u8],
        /// The parts after the topic. There may be none.
        parts: Parts<'a>,
        /// The place of the record in its topic, unless it [has no number](crate::manual::fanout#gaps).
        sequence: Option<Sequence>,
    },
    /// A call met [`SendError::WouldBlock`], and is worth trying again: the queue is at most half full, a member is below its
    /// [limit of requests](crate::Client::requests_per_member_max) again, or the call would now fail for another reason, or [required subscribers](crate::Publisher::require_subscribers) may be
    /// back. The event comes once, however many calls were refused.
    #[non_exhaustive]
    Writable {
        /// The mesh, or the channel of the client, server or publisher.
        topology: &'a TopologyName,
        /// The channel, if a call by channel was refused.
        channel: Option<&'a ChannelName>,
        /// The peer, if a reply or a call to this one peer was refused.
        peer: Option<&'a Peer>,
        /// The request, if one of its [pieces](Outbox::send_piece) was refused. Each such request gets an event of its own.
        reply: Option<ReplyId>,
    },
    /// The next piece of a [streamed reply](Outbox::request_stream) has arrived. All pieces come in order, before [`Event::Completed`].
    #[non_exhaustive]
    Piece {
        /// The request.
        request: RequestId,
        /// The 1 to 255 parts of the piece.
        parts: Parts<'a>,
    },
    /// The caller of a [watched](Outbox::watch_request) request has cancelled it, has timed out, or is gone. Stop its work, and give its token to
    /// [`Outbox::forget`]. This comes before the caller's [`Event::Lost`], and in place of the `Writable` for a refused piece.
    #[non_exhaustive]
    GivenUp {
        /// The [id](ReplyToken::id) of the request's token. You may have ended that request just before, so ignore an id that you do not know.
        reply: ReplyId,
    },
    /// An event of a session.
    Session(SessionEvent<'a>),
    /// Published records never arrived. The event comes before the next record of the topic, or soon after the records
    /// that were queued before them. [The manual](crate::manual::fanout#gaps) says which losses it reports.
    #[non_exhaustive]
    Gap {
        /// The publisher.
        publisher: &'a PublisherInfo,
        /// The topic. It is also empty for records without a sequence number, of which the publisher keeps no topics.
        topic: &'a [u8],
        /// The number of records.
        missed: u64,
    },
    /// A subscriber has come or gone. Only a publisher that [asks](crate::Publisher::report_subscribers) gets this.
    #[non_exhaustive]
    Subscribers {
        /// The channel.
        channel: &'a ChannelName,
        /// The new number.
        count: usize,
    },
    /// A peer is gone, but records of it still wait for the host, which is slow or paused. The host gets them, and then
    /// [`Event::Lost`]. Requests among them show as expired. [`Outbox::close`] gives them all up, so that the restarted
    /// peer is admitted at once.
    ///
    /// If nothing waits, only [`Event::Lost`] comes.
    ///
    /// While a restarted peer waits for this backlog, the snapshot of the old connection shows
    /// `has_waiting_successor`. Unlike [`SessionEnd::Disconnected`](crate::SessionEnd::Disconnected), this
    /// event is not the last of its connection.
    #[non_exhaustive]
    Disconnected {
        /// The peer.
        peer: &'a Peer,
        /// Why the connection ended, as far as is known now.
        reason: LostReason,
        /// How many records wait. More may be unread.
        unhandled: u64,
    },
    /// A ready publisher is gone, but records of it still wait. [`Event::PublisherLost`] follows them. This event can be
    /// seconds late, because the disconnect may wait behind a full socket.
    ///
    /// The subscriber dials again only after this backlog. To discard the backlog, remove the publisher from
    /// the subscriber's list and add it again.
    #[non_exhaustive]
    PublisherDisconnected {
        /// The publisher.
        publisher: &'a PublisherInfo,
    },
    /// The [drain of one registration](Outbox::drain_registration) is done, or its deadline has come.
    #[non_exhaustive]
    Drained {
        /// The server, mesh node or subscriber.
        registration: &'a Registration,
        /// Whether the host has got all earlier messages, and has answered every request that it got. It is also false if the
        /// engine cannot tell, because a verdict on a peer without flow control may have left input unread.
        /// For a subscriber, it says whether the host has got each stream to its end, without a loss that no `Gap` reports.
        is_complete: bool,
    },
    /// The host has got a publisher's present state: a record of each topic that it [retains](crate::Publisher::retain_latest) for the
    /// filter. The filter is also in force there. Only a subscriber that [asks](crate::Subscriber::report_caught_up) gets this.
    #[non_exhaustive]
    CaughtUp {
        /// The publisher.
        publisher: &'a PublisherInfo,
        /// A filter from [`Outbox::add_filter`]. `None` stands for all filters that the subscriber had when the publisher became ready.
        filter: Option<&'a [u8]>,
        /// The publisher's [run](crate::Sequence::run). Drop any state that you have from another run at this endpoint.
        run: u64,
    },
    /// A publisher will never cause [`Event::CaughtUp`], because its connection is classic, uses libzmq or passes a
    /// ZeroMQ proxy. Its records arrive as usual. This follows [`Event::PublisherReady`] for a subscriber that
    /// [asks](crate::Subscriber::report_caught_up).
    #[non_exhaustive]
    CatchUpUnsupported {
        /// The publisher.
        publisher: &'a PublisherInfo,
    },
}

/// The right to answer the request in the current [`Event::Request`]. Pass it to [`Outbox::reply`] or
/// [`Outbox::decline`], which return it if they fail. To answer later, [claim](Unclaimed::claim) the token.
///
/// If the right was neither used nor claimed when [`Host::on_event`] returns, the engine declines the
/// request. The reason is `NotConfigured` if the host tried no answer, and `InternalFailure` if an answer was
/// tried and refused. Such a request does not count towards the limit on unanswered requests.
///
/// A caller with flow control always has room for this answer. Any other caller's queue can be full. It then learns
/// nothing and waits for its own time-out. So after `WouldBlock`, claim the token, and try again at
/// [`Event::Writable`].
pub struct Unclaimed<'a> {
    slot: &'a Slot,
}

/// Drops the borrowed token, so that the error can leave the handler. The engine then declines the request.
impl From<ReplyError<Unclaimed<'_>>> for SendError {
    fn from(refused: ReplyError<Unclaimed<'_>>) -> Self {
        refused.error
    }
}

/// Holds the token of the current request until the host uses or claims it.
pub(crate) struct Slot {
    token: Cell<Option<ReplyToken>>,
    was_refused: Cell<bool>,
    status: StatusNanos,
}

impl Slot {
    pub(crate) const fn new(status: StatusNanos, token: ReplyToken) -> Self {
        Self { token: Cell::new(Some(token)), was_refused: Cell::new(false), status }
    }

    /// Returns the token if the host has neither used nor claimed it, with the reason to decline the request.
    #[inline]
    pub(crate) fn left(self, call: &HandlerCall) -> Option<(ReplyToken, DeclineReason)> {
        let has_failed = self.was_refused.get() || call.has_panicked();
        let reason = if has_failed { DeclineReason::InternalFailure } else { DeclineReason::NotConfigured };
        self.token.into_inner().map(|token| (token, reason))
    }
}

/// A right to answer a request, for [`Outbox::reply`] and [`Outbox::decline`]. It is either the [`Unclaimed`]
/// of [`Event::Request`], or a [`ReplyToken`] that was claimed before.
pub trait Answerable: answerable::Sealed {}

impl Answerable for ReplyToken {}

impl Answerable for Unclaimed<'_> {}

pub(crate) mod answerable {
    use super::{ReplyToken, SendError, Unclaimed};

    pub trait Sealed {
        /// Calls `answer` with the token. If that succeeds, the token is used up.
        fn answer(&self, answer: impl FnOnce(&ReplyToken) -> Result<(), SendError>) -> Result<(), SendError>;

        /// Calls `send` with the token, and keeps it.
        fn lend(&self, send: impl FnOnce(&ReplyToken) -> Result<(), SendError>) -> Result<(), SendError>;
    }

    impl Sealed for ReplyToken {
        fn lend(&self, send: impl FnOnce(&ReplyToken) -> Result<(), SendError>) -> Result<(), SendError> {
            send(self)
        }

        fn answer(&self, answer: impl FnOnce(&ReplyToken) -> Result<(), SendError>) -> Result<(), SendError> {
            answer(self)
        }
    }

    impl Sealed for Unclaimed<'_> {
        fn lend(&self, send: impl FnOnce(&ReplyToken) -> Result<(), SendError>) -> Result<(), SendError> {
            let Some(token) = self.slot.token.take() else { return Err(SendError::RequestGone) };
            let result = send(&token);
            self.slot.token.set(Some(token));
            // An answer has begun or was tried, so the request must not pass for one that has found no handler.
            self.slot.was_refused.set(true);
            result
        }

        fn answer(&self, answer: impl FnOnce(&ReplyToken) -> Result<(), SendError>) -> Result<(), SendError> {
            let Some(token) = self.slot.token.take() else { return Err(SendError::RequestGone) };
            let answered = answer(&token);
            if answered.is_err() {
                self.slot.was_refused.set(true);
                self.slot.token.set(Some(token));
            }
            answered
        }
    }
}

impl<'a> Unclaimed<'a> {
    pub(crate) const fn new(slot: &'a Slot) -> Self {
        Self { slot }
    }

    /// Takes the token, so that the host can answer later.
    #[expect(
        clippy::missing_panics_doc,
        reason = "`claim` consumes the `Unclaimed`, so the token is still there"
    )]
    pub fn claim(self) -> ReplyToken {
        self.slot
            .token
            .take()
            .expect("the token is taken only once, because `claim` consumes the `Unclaimed`")
    }

    /// Returns the time left and whether the caller has cancelled. After a claim, ask [`Outbox::request_status`].
    pub fn status(&self) -> RequestStatus {
        self.slot.status.status()
    }
}

impl fmt::Debug for Unclaimed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Unclaimed")
    }
}

impl From<Unclaimed<'_>> for ReplyToken {
    fn from(unclaimed: Unclaimed<'_>) -> Self {
        unclaimed.claim()
    }
}

/// How a request ended.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Completion<'a> {
    /// The peer answered, with 0 to 255 parts.
    Reply(Parts<'a>),
    /// The peer declined the request.
    Declined(DeclineReason),
    /// No answer arrived.
    Unanswered(Unanswered),
}
