//! The calls that send, answer and publish, and those that tell what has become of a record.

use std::time::Duration;

use crate::error::{NoRoute, SendError};
use crate::fanout::PublisherInfo;
use crate::flow::{Confirmed, Delivery};
use crate::host::Answerable;
use crate::name::ChannelName;
use crate::protocol::calls::Picked;
use crate::protocol::closing::scan;
use crate::protocol::fanout::publishing::WhenFull;
use crate::protocol::fanout::{publishing, subscribing};
use crate::protocol::transfer::confirmation;
use crate::protocol::{calls, deadlines, flushing, session};
use crate::requests::{ReplyError, ReplyToken, RequestId};
use crate::state::events::Unanswered;
use crate::state::peer::{Confirmation, ConnectionId, Peer, Receipt};
use crate::state::topology::routing::Target;
use crate::wire::numbered::Sequence;
use crate::wire::{DeclineReason, Outcome};

calls!(
    const HEADING: &str = "Sending, answering and publishing";

    /// Sends a message of 1 to 255 parts to one peer. The message is sent once, and never again to any peer
    /// ([contract §6](crate::manual::contract#6-loss-and-reconnect)). The manual says how to send
    /// [many small messages](crate::manual::tuning#many-small-messages) fast.
    ///
    /// ```
    /// # use wakeful::{EngineBuilder, Inbox, MeshName, MeshNode, Rid, SendError};
    /// # let (mut engine, mut host) = (EngineBuilder::new().build()?, Inbox::default());
    /// # let (mesh, node) = (MeshName::new("lobby")?, Rid::new("game-3")?);
    /// # engine.join(MeshNode::new(mesh.clone(), node.clone()))?;
    /// # let mut was_full = false;
    /// let mut sent = 0;
    /// while sent < 10_000 {
    ///     match engine.send((&mesh, &node), &[b"an order"]) {
    ///         Ok(()) => sent += 1,
    ///         // `wait` returns when room has come. A handler waits for `Event::Writable` instead.
    ///         Err(SendError::WouldBlock) => {
    /// #           was_full = true;
    ///             engine.wait(None)?;
    ///             engine.turn(&mut host).polled()?;
    ///         }
    ///         Err(error) => return Err(error.into()),
    ///     }
    /// }
    /// # assert!(was_full);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// * `RouteNotConnected` if no peer that takes the message is ready.
    /// * `WouldBlock` if the queue to the peer is full.
    /// * `TooLarge`, `NoParts` or `TooManyParts` if the message has the wrong size.
    /// * `UnknownChannel` or `UnknownMesh` if this engine has no such client or node.
    /// * `ShuttingDown` while this host drains or is in error, and after it has stopped. A relocating host
    ///   gets this error for calls by channel only.
    #[doc(alias = "zmq_send")]
    #[inline]
    pub fn send<'t>(&mut self, to: impl Into<Target<'t>>, parts: &[&[u8]]) -> Result<(), SendError> {
        let to = to.into();
        if self.core.continue_burst(to, parts) { Ok(()) } else { self.send_message(to, parts) }
    }

    /// Sends a message that continues no burst.
    #[inline(never)]
    fn send_message(&mut self, to: Target<'_>, parts: &[&[u8]]) -> Result<(), SendError> {
        let picked = match self.may_join().then(|| self.core.join_message(to, parts)) {
            Some(Ok(Picked::Joined(_))) => return Ok(()),
            picked => picked,
        };
        let outbox = &mut self.lend();
        let sent = match picked {
            Some(Ok(Picked::NotJoined(index))) => calls::send_message_on(&mut outbox.core, index, to, parts),
            Some(Err(error)) => Err(error),
            _ => calls::send_message(&mut outbox.core, to, parts).map(drop),
        };
        sent.inspect_err(|error| outbox.note_refusal(*error))
    }

    /// Sends a message as [`send`](Self::send) does, and returns where it went. Compare the receipt with
    /// [`confirmed`](Self::confirmed), and at the end of its connection with [`Peer::confirmed`]. The receipt
    /// needs no allocation.
    ///
    /// # Errors
    ///
    /// The errors of [`send`](Self::send).
    pub fn send_with_receipt<'t>(
        &mut self,
        to: impl Into<Target<'t>>,
        parts: &[&[u8]],
    ) -> Result<Receipt, SendError> {
        let outbox = &mut self.lend();
        let index = calls::send_message(&mut outbox.core, to.into(), parts)
            .inspect_err(|error| outbox.note_refusal(*error))?;
        let connection = outbox.core.table.get(index).ok_or(SendError::RouteNotConnected(NoRoute::Lost))?;
        Ok(Receipt { connection: connection.id, number: connection.ledger.messages })
    }

    /// Sends a request of 1 to 255 parts to one peer. The request ends exactly once, with
    /// [`Event::Completed`](crate::Event::Completed). It times out after `timeout` of clock time, in the first turn
    /// whose budget allows. [The front page](crate#request-and-reply) has an example.
    ///
    /// # Time-outs at a busy host
    ///
    /// A reply that has arrived is not late, even if this host has not read it yet. So before a request times out, the
    /// engine reads what has arrived on its connection, and delivers the replies among it, with the messages ahead of
    /// them. Three things do not postpone the time-out: messages with no reply behind them, replies to requests that
    /// have already timed out, and input that arrives later. The exception is a peer without flow control, whose late
    /// replies the host must handle to get to the rest.
    ///
    /// The time-outs of one connection come in order. If a pause holds the replies back, the time-out does not wait for
    /// them. At most one window of replies can arrive between two turns. A strict budget can leave a time-out to a
    /// later turn, and replies that arrive until then still count.
    ///
    /// libzmq does not count what has arrived. There the engine reads until the connection has no more, or at most
    /// 131,072 records. From a peer without flow control, it reads one record for each pending request plus 1,024 more.
    /// Replies behind libzmq's full queue may come too late. If the host can stall, raise `queue_frames_max` to at
    /// least twice the replies and messages that one connection can bring meanwhile.
    ///
    /// A request that times out or is ended by a stop while it is still queued is not sent, with the
    /// exceptions of [`cancel`](Self::cancel). It would only delay the requests that are still wanted.
    ///
    /// A reply behind many messages can be delivered long after `timeout`. A reply that still waits for credit, or for
    /// room in this host's socket, has not arrived, and its request times out.
    ///
    /// # Errors
    ///
    /// The errors of [`send`](Self::send), and `TooManyRequests`. After an error no request exists, and no event
    /// follows.
    ///
    /// `WouldBlock` also comes while a member is at its [limit of requests](crate::Client::requests_per_member_max). After that
    /// error, try again at [`Event::Writable`](crate::Event::Writable). After `TooManyRequests`, try again when a request has ended.
    #[doc(alias = "rpc")]
    pub fn request<'t>(
        &mut self,
        to: impl Into<Target<'t>>,
        parts: &[&[u8]],
        timeout: Duration,
    ) -> Result<RequestId, SendError> {
        let outbox = &mut self.lend();
        calls::send_request(&mut outbox.core, to.into(), parts, timeout, outbox.called_at)
            .inspect_err(|error| outbox.note_refusal(*error))
    }

    /// Answers a request with 0 to 255 parts. An error gives the token back, and [`ReplyError`] says what to do with
    /// it.
    ///
    /// Within the request's own handler, a reply to a caller with flow control never meets `WouldBlock`.
    ///
    /// Success does not mean that the caller still waits. [`request_status`](Self::request_status) tells that.
    /// The caller's engine drops a late answer. This call, [`decline`](Self::decline), [`forget`](Self::forget) and
    /// [`cancel`](Self::cancel) work for the requests of sessions, too.
    ///
    /// In a handler, the error borrows from the event. Convert it to a [`SendError`] to pass it up:
    ///
    /// ```
    /// use wakeful::{Outbox, SendError, Unclaimed};
    ///
    /// fn answer(outbox: &mut Outbox<'_>, token: Unclaimed<'_>) -> Result<(), SendError> {
    ///     Ok(outbox.reply(token, &[b"done"])?)
    /// }
    ///
    /// fn answer_with_any_error(outbox: &mut Outbox<'_>, token: Unclaimed<'_>) -> Result<(), Box<dyn std::error::Error>> {
    ///     Ok(outbox.reply(token, &[b"done"]).map_err(SendError::from)?)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// `WouldBlock`, `TooLarge`, `TooManyParts`, `RouteNotConnected` and `RequestGone` of [`SendError`].
    #[inline]
    pub fn reply<T: Answerable>(&mut self, token: T, parts: &[&[u8]]) -> Result<(), ReplyError<T>> {
        self.lend().answer(token, Outcome::Reply, parts)
    }

    /// Declines a request, and tells the caller the reason. An error gives the token back, as in
    /// [`reply`](Self::reply).
    ///
    /// # Errors
    ///
    /// `WouldBlock`, `RouteNotConnected` and `RequestGone` of [`SendError`].
    pub fn decline<T: Answerable>(&mut self, token: T, reason: DeclineReason) -> Result<(), ReplyError<T>> {
        self.lend().answer(token, Outcome::Failed(reason), &[])
    }

    /// Checks a claimed request that has waited in a queue of the host, as the engine checks one that arrives. Returns the token if
    /// the request should be handled now. Otherwise the engine has declined it: in a drain, or by
    /// [`shed_load`](crate::Server::shed_load) and the settings that it names.
    ///
    /// Call it when a worker takes the request. Call it for all queued requests when a drain begins, and regularly while
    /// all workers are busy, so that their callers need not wait.
    pub fn check_request(&mut self, token: ReplyToken) -> Option<ReplyToken> {
        let outbox = &mut self.lend();
        let core = &mut *outbox.core;
        let is_wanted = deadlines::check(core, &token)
            .or_else(|| session::calls::check(core, &token))
            .unwrap_or_else(|| {
                // Its caller is gone, so there is nobody to tell.
                let is_refused = core.host.state.is_shutting_down();
                core.stats.counters.work_refused += u64::from(is_refused);
                core.stats.counters.requests_expired += u64::from(token.skips_expired && !is_refused);
                !(is_refused || token.skips_expired)
            });
        is_wanted.then_some(token)
    }

    /// Gives up answering a request. This frees the request's slot among those that wait for an answer. The caller
    /// waits for its own time-out. Call this method if the queue to the caller stays full and the host will not wait.
    /// Returns whether the token was still valid.
    ///
    /// If the caller has already given up, the engine declines the request, which returns its place under
    /// [`requests_per_member_max`](crate::Client::requests_per_member_max). Otherwise that place stays taken for at least 15 s beyond the
    /// time-out, so in a pool prefer [`decline`](Self::decline).
    pub fn forget(&mut self, token: impl Into<ReplyToken>) -> bool {
        let outbox = &mut self.lend();
        let token = token.into();
        deadlines::forget(&mut outbox.core, &token) || session::calls::forget(&mut outbox.core, &token)
    }

    /// Cancels a request. The request ends now, and a late reply is dropped. Returns whether the request was
    /// still pending.
    ///
    /// A request that is still in the send queue is taken out, unless part of it has left or a draining peer
    /// was already told to expect it. In all other cases, the next turn tells the peer of the cancellation.
    pub fn cancel(&mut self, request: RequestId) -> bool {
        let outbox = &mut self.lend();
        session::calls::give_up(&mut outbox.core, request, Unanswered::Cancelled)
            || deadlines::give_up(&mut outbox.core, request, Unanswered::Cancelled)
    }

    /// Publishes a record: a topic and 0 to 254 parts. Every topic is allowed except exactly the five bytes
    /// `01 5A 4C 46 31`. The call never blocks. If the queue to a subscriber is full, or the subscriber is
    /// not connected, its record is dropped. The subscriber learns that by an [`Event::Gap`](crate::Event::Gap), and
    /// the direct transport counts each drop for a connected subscriber in [`Counters`](crate::Counters).
    ///
    /// # Errors
    ///
    /// `ReservedTopic`, `TooManyParts` and `UnknownChannel` of [`SendError`], and `ShuttingDown` after a stop, or near the end of a drain.
    /// `TooLarge` above the limit of the publisher, `TopicLimit` if it is [numbered](crate::Publisher::numbered), and
    /// `RetainLimit`.
    pub fn publish(&mut self, channel: &ChannelName, topic: &[u8], parts: &[&[u8]]) -> Result<(), SendError> {
        publishing::publish(&mut self.lend().core, channel, topic, parts, WhenFull::Drop)
    }

    /// Publishes a record only if every subscriber of its topic has room for it, like `ZMQ_XPUB_NODROP`. No queue drops the record
    /// afterwards, unless its connection ends or [`keep_latest`](crate::Publisher::keep_latest) replaces it. Without any subscriber,
    /// the call succeeds, unless the publisher [requires some](crate::Publisher::require_subscribers).
    ///
    /// For this call, a queue is full from half of its [bytes](crate::Publisher::queue_bytes_max) on.
    /// It stays full until half of that has left.
    /// So the slowest subscriber sets the pace, and one that stops reading holds up its topics for as long as it is connected.
    /// [`SubscriberStatus::is_full`](crate::SubscriberStatus::is_full) shows which one that is. To go on without it, call
    /// [`publish`](Self::publish).
    ///
    /// A flood of `publish` cannot starve this call. Once the call has found a queue full, that queue keeps an eighth of its
    /// room for the call's records.
    ///
    /// # Errors
    ///
    /// `WouldBlock` if a queue is full, or a required subscriber is missing. No subscriber gets the record then, it takes no sequence number, and it is not retained.
    /// [`Event::Writable`](crate::Event::Writable) follows when such a queue has room, its subscriber leaves or removes a filter, or a
    /// missing one may be back.
    /// It does not follow if the host itself ends the publisher, as by a drain.
    ///
    /// `NeedsDirect` on libzmq, and the errors of [`publish`](Self::publish).
    #[doc(alias = "ZMQ_XPUB_NODROP", alias = "offer")]
    pub fn try_publish(
        &mut self,
        channel: &ChannelName,
        topic: &[u8],
        parts: &[&[u8]],
    ) -> Result<(), SendError> {
        publishing::publish(&mut self.lend().core, channel, topic, parts, WhenFull::Refuse)
    }

    /// Returns the sequence number of the last record that this host has published on a topic; before the first, that is 0. Send it
    /// with a snapshot, so that a subscriber can compare it with those of
    /// [`Event::Published`](crate::Event::Published). Returns `None` if this host does not publish on the channel, or
    /// [gives the topic no numbers](crate::manual::fanout#gaps).
    pub fn last_sequence(&self, channel: &ChannelName, topic: &[u8]) -> Option<Sequence> {
        publishing::topics(&self.core, channel)?.last_sequence(topic)
    }

    /// Drops the [retained](crate::Publisher::retain_latest) record of exactly this topic, and returns whether there was one.
    /// Subscribers are not told, and still get it if it is in their queue. The topic keeps its sequence number.
    ///
    /// # Errors
    ///
    /// `UnknownChannel` of [`SendError`].
    pub fn forget_retained(&mut self, channel: &ChannelName, topic: &[u8]) -> Result<bool, SendError> {
        publishing::forget_retained(&mut self.lend().core, channel, topic)
    }

    /// Reports the number of `records` of a topic that your own queue has replaced by a newer one, for a subscriber
    /// that [keeps the latest](PublisherInfo::keeps_latest). The engine counts them with those that it skips itself.
    /// [`Event::Gap`](crate::Event::Gap) follows, unless the publisher sends no numbers.
    pub fn note_skipped(&mut self, publisher: &PublisherInfo, topic: &[u8], records: u64) {
        subscribing::note_skipped(&mut self.lend().core, publisher, topic, records);
    }

    /// Sends a publisher's beacon (its heartbeat) now, in addition to those every 5 s. A new subscriber is ready at its
    /// first beacon, or hangs up if it refuses the publisher. So a host can learn which subscribers stay, before it
    /// publishes.
    ///
    /// # Errors
    ///
    /// `UnknownChannel` of [`SendError`], and `ShuttingDown` after a stop.
    #[doc(alias = "heartbeat")]
    pub fn send_beacon(&mut self, channel: &ChannelName) -> Result<(), SendError> {
        publishing::send_beacon(&mut self.lend().core, channel)
    }

    /// Writes the records that wait in unfinished batches, as far as flow control allows. Without this call, that
    /// happens soon in a turn, when an outbox is dropped between turns, or as
    /// [`EngineBuilder::deferred_flush`](crate::EngineBuilder::deferred_flush) says. Under a
    /// [strict budget](crate::EngineBuilder::strict_budget), this also writes all that earlier calls have left to the
    /// turns.
    pub fn flush(&mut self) {
        self.lend().core.unbudgeted(|core| {
            scan::after_call(core);
            flushing::flush_waiting(core);
            core.sessions.end_frame();
        });
    }

    /// Returns what is known of the messages that this host has sent on all its present connections. This walks
    /// them all. For a connection that has ended, see [`Peer::delivery`].
    pub fn delivery(&self) -> Delivery {
        self.core.delivery()
    }

    /// Returns what is known of the messages that this host has sent on one connection; `None` after its end.
    pub fn delivery_to(&self, connection: ConnectionId) -> Option<Delivery> {
        Some(self.core.ledger(connection)?.delivery())
    }

    /// Returns which messages the peer of a connection has confirmed; `None` after its end. A peer without flow control
    /// confirms nothing.
    pub fn confirmed(&self, connection: ConnectionId) -> Option<Confirmed> {
        Some(self.core.ledger(connection)?.confirmed)
    }

    /// Confirms a message as handled, after [`Outbox::defer_confirmation`](crate::Outbox::defer_confirmation). Its sender
    /// learns that within 50 ms, if no earlier message is still deferred. Does nothing after the end of the connection.
    #[inline]
    pub fn confirm(&mut self, message: Confirmation) {
        self.settle(message, true);
    }

    /// Ends a deferred confirmation like [`confirm`](Self::confirm), but tells the sender that the message was
    /// [discarded](Delivery::discarded).
    pub fn confirm_discarded(&mut self, message: Confirmation) {
        self.settle(message, false);
    }

    #[inline]
    #[allow(clippy::needless_pass_by_value, reason = "a message is confirmed only once")]
    #[allow(clippy::needless_borrow, reason = "the engine owns its core")]
    fn settle(&mut self, message: Confirmation, is_handled: bool) {
        // Most calls join a confirmation that is due already. They need no outbox, and so no system call.
        if confirmation::settle(&mut self.core, &message, is_handled) {
            self.lend();
        }
    }

    /// Returns the peer that a request went to; `None` once the request has ended.
    pub fn peer_of_request(&self, request: RequestId) -> Option<&Peer> {
        self.core.peer_of_request(request)
    }
);
