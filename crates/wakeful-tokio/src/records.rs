//! What the streams yield: requests, messages and published records.

use wakeful::{
    ConnectionId, DeclineReason, Engine, Peer, PublisherInfo, ReplyToken, RequestStatus, SendError, Sequence,
};

use crate::handle::Handle;
use crate::parts::OwnedParts;

/// A one-way message of a peer.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Message {
    /// The sender. It is also a target for calls.
    pub peer: Peer,
    /// The 1 to 255 parts.
    pub parts: OwnedParts,
}

/// A record of a publisher.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Published {
    /// The publisher.
    pub publisher: PublisherInfo,
    /// The parts after the topic. There may be none.
    pub parts: OwnedParts,
    /// Its place in its topic, unless the publisher gives it no number. After a reconnect, a
    /// [retained](wakeful::Publisher::retain_latest) record comes again with the same sequence.
    pub sequence: Option<Sequence>,
}

impl Published {
    /// Returns the topic of the record.
    pub fn topic(&self) -> &[u8] {
        self.parts.topic()
    }
}

/// A request of a peer.
#[derive(Debug)]
#[non_exhaustive]
pub struct Request {
    /// The caller.
    pub peer: Peer,
    /// The 1 to 255 parts.
    pub parts: OwnedParts,
    /// The right to answer.
    pub responder: Responder,
}

/// The right to answer one request, from any task or thread. If it is dropped unused, also by a panic, the request is
/// declined as [`DeclineReason::InternalFailure`].
///
/// An answer never waits, so a caller that reads slowly holds up no other. If the queue to the caller is full, a copy
/// of the answer leaves later. No stream yields a further request of that caller meanwhile.
#[derive(Debug)]
pub struct Responder {
    pub(crate) caller: ConnectionId,
    /// `None` once the request is answered.
    pub(crate) token: Option<ReplyToken>,
    /// `None` while the request is in its queue, where a handle would keep the engine alive for ever.
    pub(crate) handle: Option<Handle>,
}

impl Responder {
    /// Answers with 0 to 255 parts. Success does not mean that the caller still waits.
    ///
    /// # Errors
    ///
    /// `RouteNotConnected` and `RequestGone` if the caller's connection has ended. After `TooLarge` and `TooManyParts`,
    /// the request is declined as `InternalFailure`. Within [`Handle::with`] or a handler of sessions, the reply leaves
    /// afterwards, and its error is not returned.
    pub fn reply(mut self, parts: &[&[u8]]) -> Result<(), SendError> {
        self.answer(Ok(parts))
    }

    /// Declines the request, and tells the caller the reason if it is still connected.
    pub fn decline(mut self, reason: DeclineReason) {
        let _ = self.answer(Err(reason));
    }

    /// Returns the time left, and whether the caller has cancelled. Returns `None` after the end of its connection.
    pub fn status(&self) -> Option<RequestStatus> {
        self.handle.as_ref()?.lock().engine.request_status(self.token.as_ref()?)
    }

    /// Returns whether a request in its queue may still be handled. Otherwise the engine has declined it.
    #[inline]
    pub(crate) fn check(&mut self, engine: &mut Engine) -> bool {
        self.token = self.token.take().and_then(|token| engine.check_request(token));
        self.token.is_some()
    }

    fn answer(&mut self, answer: Result<&[&[u8]], DeclineReason>) -> Result<(), SendError> {
        let (Some(handle), Some(token)) = (&self.handle, self.token.take()) else { return Ok(()) };
        if let Some(mut state) = handle.state().lock_unless_lent() {
            return state.answer(token, answer);
        }
        let copy = answer.map(|parts| OwnedParts::copy(&[], parts.iter().copied()));
        handle.state().run_soon(move |state| {
            let _ = match &copy {
                Ok(parts) => state.answer(token, Ok(&parts.slices())),
                Err(reason) => state.answer(token, Err(*reason)),
            };
        });
        Ok(())
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        let _ = self.answer(Err(DeclineReason::InternalFailure));
    }
}
