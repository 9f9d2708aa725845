//! Sends answers, and keeps those that meet a full send queue, so that an answer never makes the program wait.
//!
//! While it [holds](Answers::holds) one for a caller, the layer must hand out no further request of that caller. That is the bound: only the
//! requests that the program has already taken can add answers. A caller that cannot be paused alone is never held, because its waiting
//! requests would stop all others.

use std::collections::{BTreeMap, VecDeque};

use smallvec::SmallVec;

use super::source::Source;
use crate::error::SendError;
use crate::host::{Event, Outbox, SessionEvent};
use crate::requests::{ReplyError, ReplyToken};
use crate::wire::DeclineReason;
use crate::wire::session::{OwnedPacket, Packet};

/// An answer to the request of a peer or a session.
#[derive(Clone, Copy)]
pub enum Answer<'a> {
    /// A reply to a peer.
    Parts(&'a [&'a [u8]]),
    /// A decline, for either.
    Decline(DeclineReason),
    /// A reply to a session.
    Packet(Packet<'a>),
    /// An error code and a message for a session.
    Fail(&'a str, &'a str),
}

enum Kept {
    Parts(SmallVec<Box<[u8]>, 1>),
    Decline(DeclineReason),
    Packet(OwnedPacket),
    Fail(Box<str>, Box<str>),
}

impl Answer<'_> {
    #[inline]
    fn offer(self, outbox: &mut Outbox<'_>, token: ReplyToken) -> Result<(), ReplyError> {
        match self {
            Self::Parts(parts) => outbox.reply(token, parts),
            Self::Decline(reason) => outbox.decline(token, reason),
            Self::Packet(packet) => outbox.session_reply(token, packet),
            Self::Fail(code, message) => outbox.session_fail(token, code, message),
        }
    }

    fn keep(self) -> Kept {
        match self {
            Self::Parts(parts) => Kept::Parts(parts.iter().map(|part| (*part).into()).collect()),
            Self::Decline(reason) => Kept::Decline(reason),
            Self::Packet(packet) => Kept::Packet(OwnedPacket::of(packet)),
            Self::Fail(code, message) => Kept::Fail(code.into(), message.into()),
        }
    }
}

impl Kept {
    fn offer(&self, outbox: &mut Outbox<'_>, token: ReplyToken) -> Result<(), ReplyError> {
        match self {
            Self::Parts(parts) => {
                outbox.reply(token, &parts.iter().map(|part| &**part).collect::<SmallVec<_, 8>>())
            }
            Self::Decline(reason) => Answer::Decline(*reason).offer(outbox, token),
            Self::Packet(packet) => Answer::Packet(packet.as_packet()).offer(outbox, token),
            Self::Fail(code, message) => Answer::Fail(code, message).offer(outbox, token),
        }
    }
}

/// The answers that wait for room at one caller, in their order.
#[derive(Default)]
struct Backlog {
    answers: VecDeque<(ReplyToken, Kept)>,
    holds_requests: bool,
}

/// The answers that wait for room.
#[derive(Default)]
pub struct Answers(BTreeMap<Source, Backlog>);

impl Answers {
    /// Returns how many answers wait.
    pub fn len(&self) -> usize {
        self.0.values().map(|it| it.answers.len()).sum()
    }

    /// Returns whether none waits.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the requests of this caller must wait for its answers to leave.
    #[inline]
    pub fn holds(&self, caller: Source) -> bool {
        !self.is_empty() && self.0.get(&caller).is_some_and(|it| it.holds_requests)
    }

    /// Sends an answer, now or later.
    ///
    /// # Errors
    ///
    /// Any error of the engine but `WouldBlock`. The request is then still open.
    #[inline]
    pub fn send(
        &mut self,
        outbox: &mut Outbox<'_>,
        token: ReplyToken,
        answer: Answer<'_>,
    ) -> Result<(), ReplyError> {
        let Err(refused) = answer.offer(outbox, token) else { return Ok(()) };
        let caller = Source::of_caller(&outbox.core, &refused.token);
        let Some(caller) = caller.filter(|_| refused.error == SendError::WouldBlock) else {
            return Err(refused);
        };
        let backlog = self.0.entry(caller).or_default();
        backlog.holds_requests = caller.set_held(&mut outbox.core, true);
        backlog.answers.push_back((refused.token, answer.keep()));
        Ok(())
    }

    /// Ends a request that the program will not answer.
    pub fn decline(&mut self, outbox: &mut Outbox<'_>, token: ReplyToken, reason: DeclineReason) {
        if let Err(refused) = self.send(outbox, token, Answer::Decline(reason)) {
            outbox.forget(refused.token);
        }
    }

    /// Sends the answers for which an event has made room, and ends those to a caller that is gone. Returns whether a caller is no longer held.
    pub fn note(&mut self, event: &Event<'_>, outbox: &mut Outbox<'_>) -> bool {
        let caller = match event {
            _ if self.is_empty() => return false,
            Event::Writable { peer: Some(peer), .. }
            | Event::Disconnected { peer, .. }
            | Event::Lost { peer, .. } => Source::Connection(peer.connection()),
            Event::Session(SessionEvent::Writable { session, .. } | SessionEvent::Closed { session, .. }) => {
                Source::Session(session.id())
            }
            _ => return false,
        };
        while let Some((token, answer)) = self.0.get_mut(&caller).and_then(|it| it.answers.pop_front()) {
            match answer.offer(outbox, token) {
                Ok(()) => {}
                Err(ReplyError { error: SendError::WouldBlock, token }) => {
                    self.0.entry(caller).or_default().answers.push_front((token, answer));
                    return false;
                }
                Err(refused) => self.decline(outbox, refused.token, DeclineReason::InternalFailure),
            }
        }
        let was_held = self.0.remove(&caller).is_some_and(|it| it.holds_requests);
        if was_held {
            caller.set_held(&mut outbox.core, false);
        }
        was_held
    }
}
