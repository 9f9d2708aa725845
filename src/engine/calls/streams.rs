//! The calls for streamed replies, and for learning that a caller has given up.

use std::time::Duration;

use crate::error::SendError;
use crate::host::Answerable;
use crate::protocol::{calls, streams, watching};
use crate::requests::{ReplyToken, RequestId};
use crate::state::events::Pressure;
use crate::state::topology::routing::Target;

calls!(
    const HEADING: &str = "Streamed replies";

    /// Sends a request whose reply can be [streamed](crate::manual::calls#streamed-replies). Any number of
    /// [`Event::Piece`](crate::Event::Piece) come in order, and then its one [`Event::Completed`](crate::Event::Completed). Only the outcome
    /// `Reply` says that the pieces are complete. `timeout` covers the whole stream.
    ///
    /// In all else, this is [`request`](Self::request). A server may answer without a piece, and one of an older release always does.
    ///
    /// # Errors
    ///
    /// The errors of [`request`](Self::request).
    #[doc(alias = "server streaming")]
    pub fn request_stream<'t>(
        &mut self,
        to: impl Into<Target<'t>>,
        parts: &[&[u8]],
        timeout: Duration,
    ) -> Result<RequestId, SendError> {
        let outbox = &mut self.lend();
        calls::send_stream_request(&mut outbox.core, to.into(), parts, timeout, outbox.called_at)
            .inspect_err(|error| outbox.note_refusal(*error))
    }

    /// Pauses or resumes one stream of this host. In a pause, its producer soon has to wait, and all other calls go on. The pieces that it may
    /// already send still come, which is at most a [window](crate::manual::calls#streamed-replies) and a piece. The time-out keeps running.
    ///
    /// Returns whether the request is a pending stream.
    pub fn set_stream_pressure(&mut self, request: RequestId, pressure: Pressure) -> bool {
        streams::set_pressure(&mut self.lend().core, request, pressure)
    }

    /// Sends the next piece of a streamed reply, with 1 to 255 parts. End the stream with [`reply`](Self::reply) or [`decline`](Self::decline).
    ///
    /// # Errors
    ///
    /// * `WouldBlock` if the caller is behind. Keep the token, and try again at the [`Event::Writable`](crate::Event::Writable) that names the request.
    /// * `RequestGone` if the caller has given up or is gone. The request has then ended, so drop the token.
    /// * `Unsupported` unless the request [is streamed](crate::RequestStatus::is_streamed). You can still answer it.
    /// * `TooLarge`, `NoParts`, `TooManyParts`, `OutOfMemory` and `RouteNotConnected`.
    #[inline]
    pub fn send_piece(&mut self, token: &impl Answerable, parts: &[&[u8]]) -> Result<(), SendError> {
        let outbox = &mut self.lend();
        token
            .lend(|token| streams::send_piece(&mut outbox.core, token, parts))
            .inspect_err(|error| outbox.note_refusal(*error))
    }

    /// Asks for [`Event::GivenUp`](crate::Event::GivenUp) if the caller of a claimed request gives up before its answer. If it has done so
    /// already, the event comes in the next turn. A gateway then [cancels](Self::cancel) the request that it has passed on.
    ///
    /// A session, or a peer that speaks only the base protocol, tells of no cancellation or time-out. Only its end causes the event.
    #[doc(alias = "cancellation")]
    pub fn watch_request(&mut self, token: &ReplyToken) {
        watching::watch(&mut self.lend().core, token);
    }
);
