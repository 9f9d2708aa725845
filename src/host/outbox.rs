//! The calls of a host: to send, to answer, and to change its state and registrations. Most calls only
//! delegate.

use std::time::{Duration, Instant};

use super::Answerable;
use crate::endpoint::Endpoint;
use crate::error::{NoRoute, RegisterError, SendError, StateError};
use crate::flow::{Confirmed, Delivery};
use crate::keys::KeyPair;
use crate::name::{ChannelName, Generation, MeshName, Rid, TopologyName, Weight};
use crate::protocol::half_close;
use crate::protocol::{
    self, calls, deadlines, drain, flushing, host_state, intake, lifecycle, parting, pressure, session,
    writable,
};
use crate::registration::mesh::NodeEndpoint;
use crate::registration::{self, Registration};
use crate::requests::deadlines::RequestStatus;
use crate::requests::incoming::{ReplyError, ReplyToken};
use crate::requests::outgoing::RequestId;
use crate::secret::Secret;
use crate::state::Core;
use crate::state::connection::{Connection, Side};
use crate::state::dial::descriptor::{NodeDescriptor, PublisherDescriptor, ServerDescriptor};
use crate::state::events::{HostEvent, Pressure, SessionNews, Unanswered};
use crate::state::ids::ConnectionIx;
use crate::state::peer::{ConnectionId, Evidence, Peer, Receipt};
use crate::state::topology::allowed::AllowedKey;
use crate::state::topology::registry::Descriptors;
use crate::state::topology::routing::Target;
use crate::state::topology::selection;
use crate::wire::{DeclineReason, HostState, Outcome};

/// Sends records, answers requests, and changes the host's state and registrations. Every call returns its
/// result at once. [`Host::on_event`](crate::Host::on_event) gets an outbox. Outside a turn,
/// [`Engine::outbox`](crate::Engine::outbox) lends one.
#[derive(Debug)]
pub struct Outbox<'a> {
    pub(super) core: &'a mut Core,
    /// Whether the outbox was lent between turns.
    between_turns: bool,
}

impl<'a> Outbox<'a> {
    pub(crate) fn in_turn(core: &'a mut Core) -> Self {
        Self { core, between_turns: false }
    }

    pub(crate) fn between_turns(core: &'a mut Core) -> Self {
        Self { core, between_turns: true }
    }

    /// Sends a message of 1 to 255 parts to one peer. The message is sent once, and never again to any peer
    /// (contract §6).
    ///
    /// ```
    /// use wakeful::{ChannelName, Config, Engine, MeshName, MeshNode, NoRoute, Rid, SendError};
    /// let (mesh, matches) = (MeshName::new("lobby")?, ChannelName::new("matches")?);
    /// let mut engine = Engine::new(Config::default())?;
    /// engine.join(MeshNode::new(mesh.clone(), Rid::new("game-3")?))?;
    /// let sent = engine.outbox().send((&mesh, &matches), &[b"who plays?"]);
    /// assert_eq!(sent, Err(SendError::RouteNotConnected(NoRoute::NotFound)));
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
    pub fn send<'t>(&mut self, to: impl Into<Target<'t>>, parts: &[&[u8]]) -> Result<(), SendError> {
        calls::send_message(self.core, to.into(), parts)
            .map(drop)
            .inspect_err(|error| self.note_refusal(*error))
    }

    /// Sends a message as [`Outbox::send`] does, and returns where it went. Compare the receipt with
    /// [`Outbox::confirmed`], and at the end of its connection with [`Peer::confirmed`].
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::send`].
    pub fn send_with_receipt<'t>(
        &mut self,
        to: impl Into<Target<'t>>,
        parts: &[&[u8]],
    ) -> Result<Receipt, SendError> {
        let index = calls::send_message(self.core, to.into(), parts)
            .inspect_err(|error| self.note_refusal(*error))?;
        let connection = self.core.table.get(index).ok_or(SendError::RouteNotConnected(NoRoute::Lost))?;
        Ok(Receipt { connection: connection.id, number: connection.ledger.messages })
    }

    /// Sends a request of 1 to 255 parts to one peer. The request ends exactly once, with
    /// [`Event::Completed`](crate::Event::Completed), at the latest after `timeout` of clock time.
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::send`], and `TooManyRequests`. After an error no request exists, and no event
    /// follows.
    ///
    /// After `WouldBlock`, try again at [`Event::Writable`](crate::Event::Writable). After `TooManyRequests`,
    /// try again when a request has ended.
    pub fn request<'t>(
        &mut self,
        to: impl Into<Target<'t>>,
        parts: &[&[u8]],
        timeout: Duration,
    ) -> Result<RequestId, SendError> {
        calls::send_request(self.core, to.into(), parts, timeout)
            .inspect_err(|error| self.note_refusal(*error))
    }

    /// Answers a request with 0 to 255 parts. An error returns the right to answer, and [`ReplyError`] says
    /// what to do with it.
    ///
    /// Within the request's own handler, a reply to a caller with flow control never meets `WouldBlock`.
    ///
    /// Success does not mean that the caller still waits. [`Outbox::request_status`] tells that.
    /// The caller's engine drops a late answer.
    ///
    /// # Errors
    ///
    /// `WouldBlock`, `TooLarge`, `TooManyParts`, `RouteNotConnected` and `RequestGone` of [`SendError`].
    pub fn reply<T: Answerable>(&mut self, token: T, parts: &[&[u8]]) -> Result<(), ReplyError<T>> {
        self.answer(token, Outcome::Reply, parts)
    }

    /// Declines a request, and tells the caller the reason. An error returns the right to answer, as in
    /// [`Outbox::reply`].
    ///
    /// # Errors
    ///
    /// `WouldBlock`, `RouteNotConnected` and `RequestGone` of [`SendError`].
    pub fn decline<T: Answerable>(&mut self, token: T, reason: DeclineReason) -> Result<(), ReplyError<T>> {
        self.answer(token, Outcome::Failed(reason), &[])
    }

    fn answer<T: Answerable>(
        &mut self,
        token: T,
        outcome: Outcome,
        parts: &[&[u8]],
    ) -> Result<(), ReplyError<T>> {
        let answered = token.answer(|token| {
            if self.core.sessions.replies.has_issued(token) {
                session::calls::answer(self.core, token, outcome, parts)
            } else {
                calls::send_reply(self.core, token, outcome, parts)
            }
        });
        answered.inspect_err(|error| self.note_refusal(*error)).map_err(|error| ReplyError { error, token })
    }

    fn note_refusal(&mut self, error: SendError) {
        if self.between_turns && error == SendError::WouldBlock {
            intake::catch_up(self.core);
        }
    }

    /// Gives up answering a request. This frees the request's place among those that wait for an answer. The
    /// caller waits for its own time-out. Call this method if the queue to the caller stays full and the host
    /// will not wait. Returns whether the token was still valid.
    pub fn forget(&mut self, token: impl Into<ReplyToken>) -> bool {
        let token = token.into();
        calls::forget(self.core, &token) || session::calls::forget(self.core, &token)
    }

    /// Cancels a request. The request ends now, and a late reply is dropped. If it has not begun to leave, it
    /// never does. Otherwise the next turn tells the peer. Returns whether the request was still pending.
    pub fn cancel(&mut self, request: RequestId) -> bool {
        if self.core.sessions.requests.cancel(request).is_some() {
            self.core.tell(HostEvent::Session(SessionNews::Ended(request, Unanswered::Cancelled)));
            return true;
        }
        deadlines::give_up(self.core, request, Unanswered::Cancelled)
    }

    /// Returns the time left of a claimed request, and whether its caller has cancelled. Returns `None` if the
    /// request is gone.
    pub fn request_status(&self, token: &ReplyToken) -> Option<RequestStatus> {
        deadlines::status(self.core, token, self.core.clock_now())
    }

    /// Enters the state `Preparing`: the host prepares its handlers (contract §5). To prepare them at the start,
    /// call this before you register anything.
    ///
    /// The engine notifies the peers. It still dials and admits connections, but none becomes ready before
    /// [`Outbox::resume`]. Ready connections stay ready, but their peers make no new calls to this host. New
    /// requests that still arrive are declined as `Unavailable`, and new messages are dropped.
    /// [`Counters::work_refused`](crate::Counters) counts both.
    ///
    /// This does not apply to publishers. They become ready, and published records are delivered, in every
    /// host state but `Stopped`. So subscribe only when the handler of these records is prepared.
    ///
    /// A client of this host that is in a handshake with a server cannot notify that server. The server ends
    /// the connection after 20 s, and the client dials again.
    ///
    /// # Errors
    ///
    /// `Already` and `Stopped` of [`StateError`].
    pub fn prepare(&mut self) -> Result<(), StateError> {
        host_state::enter(self.core, HostState::Preparing, None)
    }

    /// Enters the state `Serving`. Call this when the handlers are prepared, or to end the state
    /// `Relocating`, `Draining` or `Error`.
    ///
    /// The connections that waited for the handlers become ready now, or in the next turn if no turn is
    /// running.
    ///
    /// # Errors
    ///
    /// `Already` and `Stopped` of [`StateError`].
    pub fn resume(&mut self) -> Result<(), StateError> {
        host_state::enter(self.core, HostState::Serving, None)?;
        if !self.between_turns {
            host_state::open_prepared(self.core);
        }
        Ok(())
    }

    /// Enters the state `Draining`: the host finishes its accepted work and takes no new work.
    ///
    /// The engine notifies the peers at once, and they make no new calls to this host. New requests that
    /// still arrive are declined as `ShuttingDown`. Messages that were sent before their sender learned of
    /// the drain are delivered, and later ones are dropped. [`Counters::work_refused`](crate::Counters)
    /// counts what was refused. New peers are refused, and so are the host's own new calls. The host can
    /// still answer requests that it has accepted, and requests that it has sent still get their replies.
    /// [`Report::unfinished`](crate::Report) says how many requests of both kinds are left.
    ///
    /// With a deadline, the engine stops by itself, in the same way as [`Engine::stop`](crate::Engine::stop).
    /// It stops when nothing is left, no new work has arrived for 200 ms, and the peers have taken all
    /// records. It stops at the deadline in any case. The host then gets [`Event::Stopped`](crate::Event).
    /// ZeroMQ still sends published records until the deadline, but dropping the engine waits 1 s at most.
    ///
    /// Without a deadline, the host stays in this state until [`Outbox::resume`]. To set, change or remove
    /// the deadline later, call this method again.
    ///
    /// While the host is paused, it gets no replies to the requests that it sent as a client. So end the
    /// pause before you drain the host. [`Peer::unhandled`] counts what the deadline has cut off. A host that must
    /// forward its accepted work first [drains its front](Outbox::drain_registration).
    ///
    /// # Errors
    ///
    /// `Already`, `DeadlinePassed` and `Stopped` of [`StateError`].
    pub fn drain(&mut self, deadline: impl Into<Option<Instant>>) -> Result<(), StateError> {
        self.leave(HostState::Draining, deadline.into())
    }

    /// Enters the state `Relocating`. Works like [`Outbox::drain`], for a host that first moves its stateful
    /// work elsewhere. The host may still call mesh nodes by RID, but no channel.
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::drain`].
    pub fn relocate(&mut self, deadline: impl Into<Option<Instant>>) -> Result<(), StateError> {
        self.leave(HostState::Relocating, deadline.into())
    }

    /// Drains one server or mesh node. Its peers see the state `Draining`, with the effects of [`Outbox::drain`]. But
    /// the host serves on, and may make calls, also in that mesh. So a gateway can forward what it has accepted.
    ///
    /// [`Event::Drained`](crate::Event::Drained) comes once: when the host has got all earlier messages, has answered
    /// each request that it got, and 200 ms were quiet; or at the deadline. The connections stay, and the registration drains until it
    /// is resumed, unregistered or stopped. A second call sets another deadline, and gets an event of its own.
    ///
    /// # Errors
    ///
    /// `UnknownChannel`, `UnknownMesh`, `ShuttingDown`, and `NotApplicable` for any other kind of registration.
    pub fn drain_registration(
        &mut self,
        end: &Registration,
        deadline: impl Into<Option<Instant>>,
    ) -> Result<(), RegisterError> {
        let until = deadline.into().map(|deadline| self.core.clock.at(deadline));
        registration::drain(self.core, end, until)
    }

    /// Ends the drain of one registration. Its peers see the state of the host again.
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::drain_registration`].
    pub fn resume_registration(&mut self, end: &Registration) -> Result<(), RegisterError> {
        registration::resume(self.core, end)
    }

    /// Drains one listener of sessions, as [`Outbox::drain`] would: it refuses new sessions and requests, and closes each
    /// session when its requests are answered. The host may still make calls.
    /// [`SessionEvent::Drained`](crate::SessionEvent::Drained) comes once: after the last session, or at the deadline.
    /// The listener drains until it is unregistered or stopped.
    ///
    /// # Errors
    ///
    /// `UnknownChannel` and `ShuttingDown`.
    pub fn drain_sessions(
        &mut self,
        channel: &ChannelName,
        deadline: impl Into<Option<Instant>>,
    ) -> Result<(), RegisterError> {
        let until = deadline.into().map(|deadline| self.core.clock.at(deadline));
        registration::session::drain(self.core, channel, until)
    }

    fn leave(&mut self, state: HostState, deadline: Option<Instant>) -> Result<(), StateError> {
        let until = deadline.map(|deadline| self.core.clock.at(deadline));
        host_state::enter(self.core, state, until)
    }

    /// Enters the state `Error`. Only the host's own call leads to this state. A failure of a peer never
    /// does.
    ///
    /// The peers make no new calls to this host, the host makes none, and new peers are refused. New requests
    /// that still arrive are declined as `Unavailable`, and new messages are dropped.
    ///
    /// # Errors
    ///
    /// `Already` and `Stopped` of [`StateError`].
    pub fn fail(&mut self) -> Result<(), StateError> {
        host_state::enter(self.core, HostState::Error, None)
    }

    /// Sets the weight of a channel that is served here, and notifies the peers. A weight is 0 to 10,000.
    /// Returns whether the channel is served here.
    pub fn set_weight(&mut self, channel: &ChannelName, weight: Weight) -> bool {
        let Some(index) = self.core.topologies.serving(channel) else { return false };
        let body = self.core.topologies.get_mut(index).body.as_mut();
        if body.and_then(|body| body.set_weight(channel, weight)) == Some(true) {
            registration::mesh::own_weights_changed(self.core, index);
            drain::announce(self.core, index);
        }
        true
    }

    /// Closes a connection now. The peer loses the connection, too. The host gets no further records from
    /// this connection, and one event for its end. A client dials its server again after a back-off. Returns
    /// whether there was a connection to close.
    ///
    /// After [`Event::Disconnected`](crate::Event::Disconnected), this gives up the records that still wait.
    /// [`Peer::unhandled`] counts them.
    ///
    /// Earlier records of this host still leave if the peer reads them within 200 ms. Records that find no
    /// room in the transport are lost, and [`Peer::delivery`] counts the unconfirmed
    /// messages. In a mesh, the peer may also drop the last replies, because the notice of the end takes
    /// another lane.
    pub fn close(&mut self, connection: ConnectionId) -> bool {
        let is_open = self.core.table.find(connection).is_some_and(|found| {
            !matches!(found.side, Side::Loopback) && (found.stands() || found.may_deliver())
        });
        if is_open {
            lifecycle::close(self.core, connection.index());
        }
        is_open
    }

    /// Publishes a record: a topic and 0 to 254 parts. Every topic is allowed except exactly the five bytes
    /// `01 5A 4C 46 31`. The call never blocks. If the queue to a subscriber is full, or the subscriber is
    /// not connected, its record is dropped. Only the subscriber of a numbered channel learns that.
    ///
    /// # Errors
    ///
    /// `ReservedTopic`, `TooManyParts` and `UnknownChannel` of [`SendError`], and `ShuttingDown` after a stop.
    /// `TooLarge` above the limit of the publisher, and `TopicLimit` on a numbered channel.
    pub fn publish(&mut self, channel: &ChannelName, topic: &[u8], parts: &[&[u8]]) -> Result<(), SendError> {
        protocol::publishing::publish(self.core, channel, topic, parts)
    }

    /// Adds a filter for all present and future publishers of a channel. Returns whether the filter is new.
    ///
    /// # Errors
    ///
    /// `UnknownChannel` if this engine has no subscriber of that channel. Also `ReservedTopic`,
    /// `FilterTooLong` and `ShuttingDown`.
    pub fn add_filter(&mut self, channel: &ChannelName, prefix: &[u8]) -> Result<bool, RegisterError> {
        registration::fanout::set_filter(self.core, channel, prefix, true)
    }

    /// Removes a filter. Returns whether the filter existed.
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::add_filter`].
    pub fn remove_filter(&mut self, channel: &ChannelName, prefix: &[u8]) -> Result<bool, RegisterError> {
        registration::fanout::set_filter(self.core, channel, prefix, false)
    }

    /// Replaces the publishers of a subscriber by a new snapshot of the host's service registry. Publishers
    /// in both snapshots are left alone. Publishers that are no longer named are lost as `Retired`.
    ///
    /// If a new publisher has the endpoint or the RID of a retired one, the engine dials the new publisher
    /// only after the old connection is physically closed (contract §5).
    ///
    /// # Errors
    ///
    /// `UnknownChannel`, `MixedSources` where the subscriber has fixed endpoints, `EndpointTwice`,
    /// `NodeTwice`, `RevisionOlder`, `RevisionConflicting` and `ShuttingDown`. Keys can cause `NoCurve`,
    /// `PeerKeyMissing`, `KeysOverIpc` and `SecretAsPublic`.
    pub fn set_publishers<'d>(
        &mut self,
        channel: &ChannelName,
        snapshot: impl Into<Descriptors<'d, PublisherDescriptor>>,
    ) -> Result<(), RegisterError> {
        registration::fanout::set_publishers(self.core, channel, snapshot.into())
    }

    /// Gives a new snapshot of the host's service registry to a client that was registered with descriptors.
    /// The snapshot replaces the client's servers. Works like [`Outbox::set_publishers`]. A server must show
    /// the RID, the generation and the security identity of its descriptor.
    ///
    /// # Errors
    ///
    /// `UnknownChannel`, `MixedSources` where the client has fixed endpoints, `EndpointTwice`, `NodeTwice`,
    /// `OwnRid`, `RevisionOlder`, `RevisionConflicting` and `ShuttingDown`. Keys can cause `NoCurve`,
    /// `PeerKeyMissing`, `KeysOverIpc` and `SecretAsPublic`.
    pub fn set_server_descriptors<'d>(
        &mut self,
        channel: &ChannelName,
        snapshot: impl Into<Descriptors<'d, ServerDescriptor>>,
    ) -> Result<(), RegisterError> {
        registration::client_server::set_descriptors(self.core, channel, snapshot.into())
    }

    /// Reports that the host could not read its service registry. `topology` names a mesh, or the channel of
    /// a client or subscriber that was registered with descriptors.
    ///
    /// This changes no connection. The last snapshot stays valid, its intents are still dialled, and checks
    /// go on (contract §7). Until the host passes the next snapshot of the registry, the engine's own
    /// [`Snapshot`](crate::Snapshot) shows the topology as degraded, with the age of the last registry
    /// snapshot.
    ///
    /// # Errors
    ///
    /// `UnknownMesh`, `UnknownChannel`, `MixedSources` where the endpoints are fixed, and `ShuttingDown`.
    pub fn store_unavailable(&mut self, topology: &TopologyName) -> Result<(), RegisterError> {
        registration::registry::unavailable(self.core, topology)
    }

    /// Replaces the servers of a client by a new list of endpoints: at least one, and each once. Servers in
    /// both lists are left alone. A server that is no longer named gets no new call. It is lost as `Retired`
    /// when its pending requests and queued records have finished, or after 15 s. New servers are dialled.
    ///
    /// If the new list has the address of a server from
    /// [`Client::expected_server`](crate::Client::expected_server), that server must still show the expected
    /// identity. This holds even if the list gives the address another key. A new address accepts any server.
    ///
    /// # Errors
    ///
    /// `UnknownChannel`, `MixedSources` where the client has descriptors, `NoEndpoint`, `EndpointTwice` and
    /// `ShuttingDown`. Keys can cause `NoCurve`, `PeerKeyMissing`, `KeysOverIpc` and `SecretAsPublic`.
    pub fn set_servers(
        &mut self,
        channel: &ChannelName,
        endpoints: &[Endpoint],
    ) -> Result<(), RegisterError> {
        registration::client_server::set_servers(self.core, channel, endpoints)
    }

    /// Gives a new list of publishers to a subscriber that has fixed endpoints or no publisher yet. Works like
    /// [`Outbox::set_servers`].
    ///
    /// # Errors
    ///
    /// `UnknownChannel`, `MixedSources` where the subscriber has descriptors, `EndpointTwice` and
    /// `ShuttingDown`. Keys can cause `NoCurve`, `PeerKeyMissing`, `KeysOverIpc` and `SecretAsPublic`.
    pub fn set_publisher_endpoints(
        &mut self,
        channel: &ChannelName,
        endpoints: &[Endpoint],
    ) -> Result<(), RegisterError> {
        registration::fanout::set_endpoints(self.core, channel, endpoints)
    }

    /// Replaces all descriptors of a mesh by a new snapshot of the host's service registry.
    ///
    /// * **Who dials.** Of two described nodes that both listen, the node with the smaller RID dials. If only
    ///   one node listens, the other node dials. Two nodes with the role
    ///   [`ObjectRole::Client`](crate::ObjectRole) that serve no channel are not connected (contract §3).
    /// * **A described node** must match its descriptor on every connection, whichever side dialled. Another
    ///   lifecycle generation or security identity is refused. An existing connection that does not match is
    ///   lost as `Unverified`.
    /// * **A node that the snapshot no longer names** keeps a connection that it dialled itself. A connection
    ///   that this engine dialled is lost as `Retired`.
    ///
    /// # Errors
    ///
    /// `UnknownMesh`, `NodeTwice`, `EndpointTwice`, `RevisionOlder`, `RevisionConflicting` and
    /// `ShuttingDown`. Keys can cause `NoCurve`, `PeerKeyMissing`, `KeysOverIpc`, `SecretAsPublic`, and
    /// `OwnKeysMissing` if the node listens.
    pub fn set_descriptors<'d>(
        &mut self,
        mesh: &MeshName,
        snapshot: impl Into<Descriptors<'d, NodeDescriptor>>,
    ) -> Result<(), RegisterError> {
        registration::mesh::set_descriptors(self.core, mesh, snapshot.into())
    }

    /// Replaces a mesh node's own list of endpoints to dial. Endpoints in both lists are left alone.
    ///
    /// The engine may learn that an endpoint needs no connection (`RejectReason::NotRequired`, contract §3). It
    /// does not dial that endpoint again while the endpoint's entry in this list and the `configuration`
    /// number stay the same. To have it dialled, change the endpoint, its expected RID or that number. The
    /// `configuration` number is 0 at first.
    ///
    /// # Errors
    ///
    /// `UnknownMesh`, `EndpointTwice`, `OwnRid` and `ShuttingDown`. Keys can cause `NoCurve`,
    /// `PeerKeyMissing`, `KeysOverIpc`, `SecretAsPublic`, and `OwnKeysMissing` if the node listens.
    pub fn set_endpoints(
        &mut self,
        mesh: &MeshName,
        configuration: u64,
        endpoints: &[NodeEndpoint],
    ) -> Result<(), RegisterError> {
        registration::mesh::set_endpoints(self.core, mesh, configuration, endpoints)
    }

    /// Replaces the list of keys that may connect to a server, a listening mesh node or a publisher. Without
    /// a list, every client that knows the public key of that server, node or publisher may connect.
    ///
    /// A connection that the new list does not allow is lost at once, as
    /// [`LostReason::KeyRevoked`](crate::LostReason). All other connections stay, whatever else has changed
    /// in the list.
    ///
    /// Publishers are an exception. A subscriber that the new list does not allow stays until its connection
    /// ends, because ZeroMQ cannot close a publisher's connections one by one. To remove a subscriber,
    /// unregister the publisher and register it again. Its port stays in use for a moment
    /// ([`Engine::unregister`](crate::Engine::unregister)).
    ///
    /// # Errors
    ///
    /// `KeyTwice`, `SecretAsPublic`, `SubscriberKeyBound` for a publisher, `OwnKeysMissing` if the given
    /// registration has no keys, `NotListening` if it does not listen, `UnknownChannel`, `UnknownMesh` and
    /// `ShuttingDown`.
    pub fn set_allowed_keys(
        &mut self,
        end: &Registration,
        keys: Option<&[AllowedKey]>,
    ) -> Result<(), RegisterError> {
        registration::set_allowed_keys(self.core, end, keys)
    }

    /// Replaces the keys of a client, a subscriber or a mesh node that does not listen. Existing connections
    /// stay. Every later dial uses the new keys. A mesh node dials again if only the first lane of a pair is
    /// connected.
    ///
    /// # Errors
    ///
    /// `ListenerKeysFixed`, `PeerKeyMissing` if an endpoint to dial has no key, `NoCurve`, `SecretAsPublic`,
    /// `UnknownChannel`, `UnknownMesh` and `ShuttingDown`.
    pub fn set_keys(&mut self, end: &Registration, keys: KeyPair) -> Result<(), RegisterError> {
        registration::set_keys(self.core, end, keys)
    }

    /// Replaces the secret of a registration, for all later connections. Existing connections stay.
    ///
    /// # Errors
    ///
    /// `ListenerWithoutSecret`, `SecretWithKeys`, `UnknownChannel`, `UnknownMesh` and `ShuttingDown`.
    pub fn set_secret(&mut self, end: &Registration, secret: Secret) -> Result<(), RegisterError> {
        registration::set_secret(self.core, end, secret)
    }

    /// Sets whether the host takes application records now (contract §9). The last call counts, for every present
    /// and future connection of a server, a client or a mesh node. Published records are still delivered.
    /// Replies of mesh nodes are still delivered, too, because they have a lane of their own. The replies
    /// of servers are held back, so a host that also calls should [pause only its front](Self::set_registration_pressure).
    ///
    /// A pause withholds credit. Between peers with flow control it costs no connection and no record.
    ///
    /// A peer without flow control is lost as `NoAnswerPaused` if its answers lie behind its own held records
    /// for 15 s. If it fills `pause_records_max` or `pause_bytes_max` of [`Config`](crate::Config), the
    /// engine stops reading that listening endpoint, and loses all peers there.
    /// [`Server::require_flow_control`](crate::Server::require_flow_control) refuses such peers.
    pub fn set_pressure(&mut self, pressure: Pressure) {
        pressure::set(self.core, None, pressure);
    }

    /// Sets the pressure of one server, client or mesh node. So a gateway can pause its front, and still get the
    /// replies of its back. A registration is paused while this pressure or that of [`Outbox::set_pressure`] says so.
    ///
    /// # Errors
    ///
    /// `UnknownChannel`, `UnknownMesh`, `ShuttingDown`, and `NotApplicable` for a publisher or a subscriber.
    pub fn set_registration_pressure(
        &mut self,
        end: &Registration,
        pressure: Pressure,
    ) -> Result<(), RegisterError> {
        registration::set_pressure(self.core, end, pressure)
    }

    /// Returns whether a mesh node can be reached, as far as the engine has seen. The answer applies only to
    /// the run of the node's process that `generation` identifies. This is evidence for an
    /// [`Authority`](crate::Authority) (contract §8).
    pub fn evidence(&self, mesh: &MeshName, rid: &Rid, generation: Generation) -> Evidence {
        selection::evidence(&self.core.topologies, &self.core.table, mesh, rid, generation)
    }

    /// Returns whether a peer is ready now.
    pub fn is_ready(&self, connection: ConnectionId) -> bool {
        self.core.table.find(connection).is_some_and(Connection::is_in_use)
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

    /// Returns the peer that a request went to; `None` once the request has ended.
    pub fn peer_of_request(&self, request: RequestId) -> Option<&Peer> {
        self.core.peer_of_request(request)
    }
}

impl Drop for Outbox<'_> {
    /// Makes the engine's file descriptor readable if the calls through this outbox have left work for a
    /// turn. ZeroMQ signals waiting input only once, and a call between turns can consume that signal. Such a
    /// call can also queue an event, or make the next turn due earlier than the host knows.
    #[inline]
    fn drop(&mut self) {
        if self.between_turns {
            self.finish();
        }
    }
}

impl Outbox<'_> {
    /// Sends what the calls so far have left in unfinished packs, as far as flow control allows. Without this call, that
    /// happens soon in a turn, when an outbox is dropped between turns, or as
    /// [`EngineBuilder::deferred_flush`](crate::EngineBuilder::deferred_flush) says.
    pub fn flush(&mut self) {
        flushing::flush_open(self.core);
    }

    /// Completes a send that [`calls::join_message`] has begun.
    pub(crate) fn send_picked(
        &mut self,
        picked: Result<ConnectionIx, SendError>,
        to: Target<'_>,
        parts: &[&[u8]],
    ) -> Result<(), SendError> {
        let sent = picked.and_then(|connection| calls::send_message_on(self.core, connection, to, parts));
        sent.inspect_err(|error| self.note_refusal(*error))
    }

    fn finish(&mut self) {
        if self.core.tuning.deferred_flush {
            self.core.sending.is_deferred = flushing::has_open(self.core);
        } else {
            flushing::flush_open(self.core);
        }
        if self.core.sending.is_starved {
            intake::catch_up(self.core);
        }
        writable::emit_channels(self.core);
        // A wake-up that nobody watches is free, and the check for input is a system call.
        if !self.core.io.is_watched()
            || self.core.has_pending_work()
            || self.core.io.has_work()
            || is_due_sooner(self.core)
        {
            self.core.io.wake();
        }
    }
}

/// Returns whether a call between turns has made the next turn due earlier than the host knows.
fn is_due_sooner(core: &Core) -> bool {
    let due = [
        core.requests.earliest(),
        core.timers.retry_at(),
        half_close::look_at(core),
        flushing::retry_at(core),
        host_state::leaves_at(core),
        parting::due_at(core),
        drain::due_at(core),
        session::timers::due_at(core),
    ];
    let due = due.into_iter().flatten().min();
    due.is_some_and(|due| core.reported_due.is_none_or(|told| due < told))
}
