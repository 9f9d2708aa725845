//! The events of sessions, borrowed and owned.

#[cfg(doc)]
use super::Outbox;
use super::Unclaimed;
use crate::name::ChannelName;
use crate::requests::{ReplyToken, RequestId};
use crate::state::events::{SessionNews, Unanswered};
use crate::state::peer::Failure;
use crate::state::session_view::{Session, SessionEnd};
use crate::wire::session::{OwnedPacket, Packet};

/// An event of a session. The host gets none for pings and pongs, and a pause holds none back.
#[derive(Debug)]
#[non_exhaustive]
pub enum SessionEvent<'a> {
    /// A session has opened. To refuse it, [close](Outbox::close_session) it now: the host then gets none of its frames.
    #[non_exhaustive]
    Opened {
        /// The session.
        session: &'a Session,
    },
    /// A client's message, or a server's push.
    #[non_exhaustive]
    Message {
        /// The session.
        session: &'a Session,
        /// The content.
        packet: Packet<'a>,
    },
    /// A request arrived. Answer it with [`Outbox::session_reply`] or [`Outbox::session_fail`], now or after a
    /// [claim](Unclaimed::claim). Otherwise the engine fails it as `NotConfigured`.
    ///
    /// All sessions together may have [`replies_max`](crate::EngineBuilder::replies_max) unanswered requests,
    /// counted separately from those of other peers, and one session at most a quarter of that. Further requests
    /// fail as `CapacityExceeded`. Once the session has ended, using its token returns an error and never reaches
    /// another session.
    #[non_exhaustive]
    Request {
        /// The session.
        session: &'a Session,
        /// The content.
        packet: Packet<'a>,
        /// The right to answer, once.
        token: Unclaimed<'a>,
    },
    /// A request of a dialled session has ended. Each ends exactly once.
    #[non_exhaustive]
    Completed {
        /// The request.
        request: RequestId,
        /// How it ended.
        outcome: SessionOutcome<Packet<'a>>,
    },
    /// The server reports an error that belongs to no request. The payload is JSON with `code` and `message`.
    #[non_exhaustive]
    Error {
        /// The session.
        session: &'a Session,
        /// The content.
        packet: Packet<'a>,
    },
    /// A call met `WouldBlock`, and the queue is now at most half full.
    ///
    /// Send again, or give up on the slow client with [`Outbox::reset_session`].
    #[non_exhaustive]
    Writable {
        /// The session.
        session: &'a Session,
    },
    /// A session has ended. This is its last event, and it comes once. A dialler dials again after a back-off.
    #[non_exhaustive]
    Closed {
        /// The session.
        session: &'a Session,
        /// Why it ended.
        end: SessionEnd,
        /// The text of the closing notice, which may come from the other end.
        text: &'a str,
    },
    /// A dialler cannot connect. It goes on trying, and this event comes once in each outage.
    #[non_exhaustive]
    Failed {
        /// The name of the dialler.
        channel: &'a ChannelName,
        /// Why the attempt failed.
        failure: Failure,
    },
    /// The [drain of a listener](Outbox::drain_sessions) is done, or its deadline has come.
    #[non_exhaustive]
    Drained {
        /// The name of the listener.
        channel: &'a ChannelName,
        /// Whether all its sessions are closed, and the engine has given up no client before that client's own close.
        is_complete: bool,
    },
}

/// How the request of a session has ended. `P` is [`Packet`] or [`OwnedPacket`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SessionOutcome<P> {
    /// The server has answered.
    Response(P),
    /// The server has failed the request. The payload is JSON with the strings `code` and `message`.
    Error(P),
    /// No answer arrived.
    Unanswered(Unanswered),
}

impl SessionOutcome<Packet<'_>> {
    fn copied(self) -> SessionOutcome<OwnedPacket> {
        match self {
            Self::Response(packet) => SessionOutcome::Response(OwnedPacket::of(packet)),
            Self::Error(packet) => SessionOutcome::Error(OwnedPacket::of(packet)),
            Self::Unanswered(why) => SessionOutcome::Unanswered(why),
        }
    }
}

impl<'a> SessionEvent<'a> {
    pub(crate) fn of(news: &'a SessionNews) -> Self {
        match news {
            SessionNews::Opened(session) => Self::Opened { session },
            SessionNews::Writable(session) => Self::Writable { session },
            SessionNews::Closed(session, end, text) => Self::Closed { session, end: *end, text },
            SessionNews::Ended(request, why) => {
                Self::Completed { request: *request, outcome: SessionOutcome::Unanswered(*why) }
            }
            SessionNews::Failed(channel, failure) => Self::Failed { channel, failure: *failure },
            SessionNews::Drained { channel, is_complete } => {
                Self::Drained { channel, is_complete: *is_complete }
            }
        }
    }
}

/// A [`SessionEvent`] with copies of everything that it borrowed.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "each has the fields of its event")]
pub enum OwnedSessionEvent {
    #[non_exhaustive]
    Opened { session: Session },
    #[non_exhaustive]
    Message { session: Session, packet: OwnedPacket },
    #[non_exhaustive]
    Request { session: Session, packet: OwnedPacket, token: ReplyToken },
    #[non_exhaustive]
    Completed { request: RequestId, outcome: SessionOutcome<OwnedPacket> },
    #[non_exhaustive]
    Error { session: Session, packet: OwnedPacket },
    #[non_exhaustive]
    Writable { session: Session },
    #[non_exhaustive]
    Closed { session: Session, end: SessionEnd, text: String },
    #[non_exhaustive]
    Failed { channel: ChannelName, failure: Failure },
    #[non_exhaustive]
    Drained { channel: ChannelName, is_complete: bool },
}

impl From<SessionEvent<'_>> for OwnedSessionEvent {
    fn from(event: SessionEvent<'_>) -> Self {
        match event {
            SessionEvent::Opened { session } => Self::Opened { session: session.clone() },
            SessionEvent::Message { session, packet } => {
                Self::Message { session: session.clone(), packet: OwnedPacket::of(packet) }
            }
            SessionEvent::Request { session, packet, token } => Self::Request {
                session: session.clone(),
                packet: OwnedPacket::of(packet),
                token: token.claim(),
            },
            SessionEvent::Completed { request, outcome } => {
                Self::Completed { request, outcome: outcome.copied() }
            }
            SessionEvent::Error { session, packet } => {
                Self::Error { session: session.clone(), packet: OwnedPacket::of(packet) }
            }
            SessionEvent::Writable { session } => Self::Writable { session: session.clone() },
            SessionEvent::Closed { session, end, text } => {
                Self::Closed { session: session.clone(), end, text: text.into() }
            }
            SessionEvent::Failed { channel, failure } => Self::Failed { channel: channel.clone(), failure },
            SessionEvent::Drained { channel, is_complete } => {
                Self::Drained { channel: channel.clone(), is_complete }
            }
        }
    }
}
