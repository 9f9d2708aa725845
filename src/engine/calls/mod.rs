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
use crate::host::Outbox;
use crate::protocol::deadlines;
use crate::protocol::transfer::confirmation;
use crate::requests::ReplyToken;
use crate::requests::deadlines::RequestStatus;
use crate::state::peer::{Confirmation, ConnectionId};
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

    /// Returns whether a message may join a batch without an outbox, and so without a system call to check for a fork. It may while a
    /// turn is due for earlier calls.
    #[inline]
    fn may_join(&self) -> bool {
        self.core.sending.is_deferred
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

    #[inline]
    #[expect(clippy::unused_self, reason = "the calls ask an engine the same")]
    fn may_join(&self) -> bool {
        true
    }
}
