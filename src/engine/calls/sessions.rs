//! The calls on sessions.

use std::time::Duration;

use crate::deadline::Deadline;
use crate::error::{RegisterError, SendError};
use crate::host::Answerable;
use crate::name::ChannelName;
use crate::protocol::session::calls::Earlier;
use crate::protocol::session::{calls, closing};
use crate::registration;
use crate::requests::{ReplyError, RequestId};
use crate::state::session_view::{SessionEnd, SessionId};
use crate::wire::session::{CloseReason, Packet};

calls!(
    const HEADING: &str = "Sessions";

    /// Sends a one-way packet: a push to a client, or a message of a dialled session.
    ///
    /// # Errors
    ///
    /// `RouteNotConnected` after the end of the session, `WouldBlock`, `TooLarge` and `Packet` of [`SendError`].
    pub fn push(&mut self, session: SessionId, packet: Packet<'_>) -> Result<(), SendError> {
        calls::push(&mut self.lend().core, session, &packet)
    }

    /// Pushes one packet to many sessions. Returns how many have accepted it. A session whose queue is full is
    /// passed over, and its [`Writable`](crate::SessionEvent::Writable) tells the host that it has missed a packet.
    ///
    /// With [`deferred_flush`](crate::EngineBuilder::deferred_flush), which is the default, a session's second and further small
    /// broadcasts of a frame share a write. [A frame loop](crate::manual::loop#a-frame-loop) says when each one leaves.
    ///
    /// # Errors
    ///
    /// `Packet` of [`SendError`], and `TooLarge` if no session takes the size. Nothing was sent then.
    pub fn push_many(
        &mut self,
        sessions: impl IntoIterator<Item = SessionId>,
        packet: Packet<'_>,
    ) -> Result<usize, SendError> {
        calls::push_many(&mut self.lend().core, sessions.into_iter(), &packet, Earlier::Stays)
    }

    /// Pushes a state of which only the newest matters. If the last packet of this name from this call or from
    /// [`push_latest_many`](Self::push_latest_many) is still queued and none of it has been written, the new one takes
    /// its place in the queue. So a slow client gets fewer states, and no old ones. The packet can overtake pushes that
    /// were made in between.
    ///
    /// The first call limits the unsent bytes in the kernel to 16 KiB, unless `unsent_bytes_max` is set.
    ///
    /// Data that has left the engine cannot be replaced. A client can therefore still see stale state after a lost
    /// TCP segment, behind a router or proxy with large buffers, or if it handles packets slowly. On systems other
    /// than Linux, the kernel's buffer holds stale state too.
    ///
    /// # Errors
    ///
    /// The errors of [`push`](Self::push). A packet that replaces one of at least its size never meets a full queue.
    #[doc(alias = "conflation")]
    pub fn push_latest(&mut self, session: SessionId, packet: Packet<'_>) -> Result<(), SendError> {
        calls::push_latest(&mut self.lend().core, session, &packet)
    }

    /// Pushes the newest state to many sessions. It combines [`push_latest`](Self::push_latest) and
    /// [`push_many`](Self::push_many).
    ///
    /// # Errors
    ///
    /// The errors of [`push_many`](Self::push_many).
    pub fn push_latest_many(
        &mut self,
        sessions: impl IntoIterator<Item = SessionId>,
        packet: Packet<'_>,
    ) -> Result<usize, SendError> {
        calls::push_many(&mut self.lend().core, sessions.into_iter(), &packet, Earlier::IsReplaced)
    }

    /// Exempts a session from its listener's [`login_time_max`](crate::SessionListener::login_time_max). Returns
    /// whether the session is open.
    pub fn mark_logged_in(&mut self, session: SessionId) -> bool {
        calls::mark_logged_in(&mut self.lend().core.sessions, session)
    }

    /// Sends a request on a dialled session. It ends exactly once, with
    /// [`Completed`](crate::SessionEvent::Completed), and is never sent again.
    ///
    /// Its time-out waits for the responses that have arrived, as that of [`request`](Self::request) does. To find them,
    /// the engine reads past at most 4 MiB of messages, and keeps those for the host.
    ///
    /// # Errors
    ///
    /// The errors of [`push`](Self::push), `TooManyRequests`, `ShuttingDown`, and `Unsupported` for an accepted session.
    pub fn session_request(
        &mut self,
        session: SessionId,
        packet: Packet<'_>,
        timeout: Duration,
    ) -> Result<RequestId, SendError> {
        let outbox = &mut self.lend();
        calls::request(&mut outbox.core, session, &packet, timeout, outbox.called_at)
    }

    /// Answers the request of a session. The name of the packet is not sent. Within the request's own handler, an answer to a
    /// listener's session always finds room.
    ///
    /// # Errors
    ///
    /// `RequestGone`, `WouldBlock`, `TooLarge` and `Packet` of [`SendError`], with the right to answer.
    pub fn session_reply<T: Answerable>(
        &mut self,
        token: T,
        packet: Packet<'_>,
    ) -> Result<(), ReplyError<T>> {
        token
            .answer(|token| calls::reply(&mut self.lend().core, token, &packet))
            .map_err(|error| ReplyError { error, token })
    }

    /// Fails the request of a session. The client gets the first 512 bytes of the code and of the message. The code
    /// stands in for a blank message, which zlink's Java client would refuse.
    ///
    /// # Errors
    ///
    /// The errors of [`session_reply`](Self::session_reply).
    pub fn session_fail<T: Answerable>(
        &mut self,
        token: T,
        code: &str,
        message: &str,
    ) -> Result<(), ReplyError<T>> {
        token
            .answer(|token| calls::fail(&mut self.lend().core, token, code, message))
            .map_err(|error| ReplyError { error, token })
    }

    /// Closes a session. The other end gets the earlier packets, and then the reason and the first 512 bytes of the
    /// text. Returns whether the session was open.
    ///
    /// Within the handler of [`Opened`](crate::SessionEvent::Opened), and before any push, this refuses the upgrade of a
    /// WebSocket client: with the HTTP status 503 for [`CloseReason::Drain`], and otherwise 403.
    ///
    /// So that the last packets arrive, the engine keeps the socket until the other end closes it. It waits for 2 s, or for the silence of a
    /// [heartbeat](crate::SessionListener::heartbeat) that exceeds the default,
    /// plus the time that the outstanding data takes at
    /// [`bytes_per_second_min`](crate::SessionListener::bytes_per_second_min), or less if the other end falls
    /// silent or stops reading. If much data may still be buffered after that, it resets the connection.
    /// [`Engine::stop`](crate::Engine::stop) waits only 200 ms. A drain that stops the engine waits at most until its deadline.
    ///
    /// Packets that arrive after the close are counted in [`Counters::unhandled`](crate::Counters::unhandled). The
    /// engine reads up to 4 MiB to count them. While it stops, it reads all that comes. If the other end has more than
    /// 4 MiB to send, it may stop reading at a request whose reply has no room. It then misses the notice, and ends the
    /// session as `NotReading`.
    pub fn close_session(&mut self, session: SessionId, reason: CloseReason, text: &str) -> bool {
        let key = self.core.sessions.key(session);
        closing::close(&mut self.lend().core, key, SessionEnd::Closed(reason), text.to_owned().into())
    }

    /// Resets the connection of a session at once, also after its close. The other end gets no reason, and what has not arrived is
    /// lost in both directions. An open session ends as closed with [`CloseReason::TransportError`]. Returns whether there was a connection.
    pub fn reset_session(&mut self, session: SessionId) -> bool {
        let key = self.core.sessions.key(session);
        closing::reset(&mut self.lend().core, key)
    }

    /// Drains one listener of sessions, as [`drain`](Self::drain) would: it refuses new sessions and requests, and closes each
    /// session when its requests are answered. The host may still make calls.
    /// [`SessionEvent::Drained`](crate::SessionEvent::Drained) comes once: after the last session, or at the deadline.
    /// The listener drains until it is unregistered or stopped.
    ///
    /// Unlike the deadline of `drain`, this deadline closes no session. If a client's input must wait, its closing
    /// notice leaves one ping later.
    ///
    /// In both kinds of drain, a client may keep sending until the closing notice reaches it. Its session therefore
    /// stays open until the client closes, and `Closed` follows its last message. Pushes fail with `WouldBlock`
    /// meanwhile. The engine gives up on the client after the sum of these times:
    ///
    /// * the wait that [`close_session`](Self::close_session) describes;
    /// * the time that the data which the client still sends takes at `bytes_per_second_min`, counting at most 16
    ///   MiB. At the default rate, each MiB adds 32 s;
    /// * the time that the host needs to handle that data, and up to 2 s more.
    ///
    /// The drain is then incomplete. Packets that have arrived but are unread count in
    /// [`Counters::unhandled`](crate::Counters::unhandled). Packets still in flight are not counted.
    ///
    /// # Errors
    ///
    /// `UnknownChannel` and `ShuttingDown`.
    pub fn drain_sessions(
        &mut self,
        channel: &ChannelName,
        deadline: impl Into<Deadline>,
    ) -> Result<(), RegisterError> {
        let until = deadline.into().on(&self.core.clock, self.core.clock_now());
        registration::session::drain(&mut self.lend().core, channel, until)
    }
);
