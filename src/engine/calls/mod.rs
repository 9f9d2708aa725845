//! The calls that a host makes in a handler or between turns. Each is written once, and is a method of both [`Engine`]
//! and [`Outbox`]. An engine lends itself an outbox for the one call.

/// Makes each function a method of [`Engine`] and of [`Outbox`]. In it, `self.lend()` is an outbox.
///
/// The heading is for the API docs. It has the form of an item, so that rustfmt still formats the functions.
macro_rules! calls {
    (const HEADING: &str = $heading:literal; $($call:item)*) => {
        #[doc = concat!("# ", $heading)]
        impl crate::engine::Engine { $($call)* }
        #[doc = concat!("# ", $heading)]
        #[allow(clippy::mut_mut, reason = "the same body borrows an outbox of the engine")]
        impl crate::host::Outbox<'_> { $($call)* }
    };
}

// The API docs list the methods in the order of these modules. The blank lines keep rustfmt from sorting them.
mod records;

mod streams;

mod state;

mod peers;

mod sessions;

mod access;

use super::Engine;
use crate::error::SendError;
use crate::host::Outbox;
use crate::protocol::calls::Picked;
use crate::protocol::transfer::confirmation;
use crate::protocol::{calls, deadlines};
use crate::requests::ReplyToken;
use crate::requests::deadlines::RequestStatus;
use crate::state::peer::{Confirmation, ConnectionId};
use crate::state::topology::routing::Target;
use crate::wire::numbered::Sequence;

/// # Between turns
impl Engine {
    /// Lends an outbox, to send and answer between turns. If its calls leave work for a turn, the engine's
    /// file descriptor becomes readable. The engine checks for such work when the outbox is dropped. So one
    /// outbox for a burst of calls costs less than one for each call.
    pub fn outbox(&mut self) -> Outbox<'_> {
        self.check_process();
        Outbox::between_turns(&mut self.core, None)
    }

    /// Returns whether a caller still waits, as [`Outbox::request_status`].
    pub fn request_status(&mut self, token: &ReplyToken) -> Option<RequestStatus> {
        self.outbox().request_status(token)
    }

    #[inline]
    fn lend(&mut self) -> Outbox<'_> {
        let now = self.check_process();
        Outbox::between_turns(&mut self.core, Some(now))
    }

    /// While a turn is due for earlier calls, a message that only joins a batch needs no outbox, and no system call to
    /// check for a fork. Only such a message begins a burst.
    #[inline(always)]
    fn send_message(&mut self, to: Target<'_>, parts: &[&[u8]]) -> Result<(), SendError> {
        if self.core.continue_burst(to, parts) {
            return Ok(());
        }
        match (to, self.core.sending.is_deferred) {
            (Target::Channel(channel), true) if self.core.join_only_server(channel, parts) => Ok(()),
            _ => self.send_any_message(to, parts),
        }
    }

    fn send_any_message(&mut self, to: Target<'_>, parts: &[&[u8]]) -> Result<(), SendError> {
        if !self.core.sending.is_deferred {
            // `Outbox::send_message` would first try to join an open batch, which a single call seldom finds.
            return self.outbox().send_any_message(to, parts);
        }
        match self.core.join_message(to, parts) {
            Ok(Picked::Joined(_)) => Ok(()),
            Ok(Picked::NotJoined(index)) => {
                let mut outbox = self.outbox();
                calls::send_message_on(&mut outbox.core, index, to, parts)
                    .inspect_err(|error| outbox.note_refusal(*error))
            }
            Err(error) => Err(error).inspect_err(|error| self.outbox().note_refusal(*error)),
        }
    }
}

/// # The record being handled
impl Outbox<'_> {
    /// Keeps the message that this handler has got on `connection` unconfirmed, until [`confirm`](Self::confirm) or
    /// [`confirm_discarded`](Self::confirm_discarded). For a host that only queues messages: if it dies, their senders
    /// know that they may be lost. A drain waits for deferred confirmations, on both ends, also after a panic of the
    /// handler. The receiver's `stop` and `unregister` do not wait.
    ///
    /// Call it first in the handler of [`Event::Message`](crate::Event). Returns `None` if there is nothing to defer:
    /// the peer has gone or has no flow control, or the message is deferred or confirmed already.
    #[inline]
    pub fn defer_confirmation(&mut self, connection: ConnectionId) -> Option<Confirmation> {
        confirmation::defer(&mut self.core, connection)
    }

    /// Returns the `sequence` of the [`Event::Published`](crate::Event::Published) that this handler has got, for code
    /// that does not see the event. It is `None` for any other event.
    #[inline]
    pub fn sequence(&self) -> Option<Sequence> {
        let (connection, number) = self.core.receiving.published?;
        self.core.table.get(connection)?.source()?.sequence(number)
    }

    /// Returns the time left of a claimed request, and whether its caller has cancelled. Returns `None` if the
    /// request is gone.
    pub fn request_status(&self, token: &ReplyToken) -> Option<RequestStatus> {
        deadlines::status(&self.core, token, self.core.clock_now())
    }

    #[inline]
    fn lend(&mut self) -> &mut Self {
        self
    }

    #[inline(always)]
    fn send_message(&mut self, to: Target<'_>, parts: &[&[u8]]) -> Result<(), SendError> {
        let has_joined = self.core.continue_burst(to, parts)
            || matches!(to, Target::Channel(channel) if self.core.join_only_server(channel, parts));
        if has_joined { Ok(()) } else { self.send_any_message(to, parts) }
    }

    fn send_any_message(&mut self, to: Target<'_>, parts: &[&[u8]]) -> Result<(), SendError> {
        self.core.send_message(to, parts).inspect_err(|error| self.note_refusal(*error))
    }
}
