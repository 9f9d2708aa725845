//! Methods of [`Engine`] that do the same as the methods of an outbox. Each borrows the engine for one call
//! only. So a host can `match` on the result and call [`Engine::turn`] in one of the arms.

use std::time::{Duration, Instant};

use super::Engine;
use crate::endpoint::Endpoint;
use crate::error::{RegisterError, SendError, StateError};
use crate::flow::{Confirmed, Delivery};
use crate::host::Answerable;
use crate::keys::KeyPair;
use crate::name::{ChannelName, MeshName, TopologyName, Weight};
use crate::protocol::calls;
use crate::registration::Registration;
use crate::registration::mesh::NodeEndpoint;
use crate::requests::deadlines::RequestStatus;
use crate::requests::{ReplyError, ReplyToken, RequestId};
use crate::secret::Secret;
use crate::state::dial::descriptor::{NodeDescriptor, PublisherDescriptor, ServerDescriptor};
use crate::state::events::Pressure;
use crate::state::peer::{ConnectionId, Peer, Receipt};
use crate::state::topology::allowed::AllowedKey;
use crate::state::topology::registry::Descriptors;
use crate::state::topology::routing::Target;
use crate::wire::DeclineReason;

/// The calls of an [`Outbox`](crate::Outbox), for single calls between turns. For a burst of calls,
/// [`Engine::outbox`] costs less.
impl Engine {
    /// Sends a message to one peer, as [`Outbox::send`](crate::Outbox::send).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::send`](crate::Outbox::send).
    ///
    /// ```
    /// # use wakeful::{ChannelName, Config, Engine, Inbox, SendError};
    /// # let (mut engine, mut host, orders) = (Engine::new(Config::default())?, Inbox::default(), ChannelName::new("orders")?);
    /// loop {
    ///     match engine.send(&orders, &[b"an order"]) {
    ///         Ok(()) => break,
    ///         // `wait` returns when room has come.
    ///         Err(SendError::WouldBlock) => {
    ///             engine.wait(None)?;
    ///             engine.turn(&mut host).polled()?;
    ///         }
    ///         Err(error) => break println!("not sent: {error}"),
    ///     }
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn send<'t>(&mut self, to: impl Into<Target<'t>>, parts: &[&[u8]]) -> Result<(), SendError> {
        let to = to.into();
        if self.core.sending.is_deferred {
            self.send_deferred(to, parts)
        } else {
            self.outbox().send(to, parts)
        }
    }

    /// Sends while a turn is due for earlier calls. A message that only joins a pack then needs no outbox, and no
    /// system call to check for a fork.
    #[inline]
    fn send_deferred(&mut self, to: Target<'_>, parts: &[&[u8]]) -> Result<(), SendError> {
        let Some(picked) = calls::join_message(&mut self.core, to, parts).transpose() else { return Ok(()) };
        self.outbox().send_picked(picked, to, parts)
    }

    /// Does the same as [`Outbox::flush`](crate::Outbox::flush): sends the calls that were deferred.
    pub fn flush(&mut self) {
        self.outbox().flush();
    }

    /// Sends a message and returns where it went, as [`Outbox::send_with_receipt`](crate::Outbox::send_with_receipt).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::send_with_receipt`](crate::Outbox::send_with_receipt).
    pub fn send_with_receipt<'t>(
        &mut self,
        to: impl Into<Target<'t>>,
        parts: &[&[u8]],
    ) -> Result<Receipt, SendError> {
        self.outbox().send_with_receipt(to, parts)
    }

    /// Sends a request to one peer, as [`Outbox::request`](crate::Outbox::request).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::request`](crate::Outbox::request).
    pub fn request<'t>(
        &mut self,
        to: impl Into<Target<'t>>,
        parts: &[&[u8]],
        timeout: Duration,
    ) -> Result<RequestId, SendError> {
        self.outbox().request(to, parts, timeout)
    }

    /// Answers a request, as [`Outbox::reply`](crate::Outbox::reply).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::reply`](crate::Outbox::reply).
    pub fn reply<T: Answerable>(&mut self, token: T, parts: &[&[u8]]) -> Result<(), ReplyError<T>> {
        self.outbox().reply(token, parts)
    }

    /// Declines a request with a reason, as [`Outbox::decline`](crate::Outbox::decline).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::decline`](crate::Outbox::decline).
    pub fn decline<T: Answerable>(&mut self, token: T, reason: DeclineReason) -> Result<(), ReplyError<T>> {
        self.outbox().decline(token, reason)
    }

    /// Gives up answering a request, as [`Outbox::forget`](crate::Outbox::forget).
    pub fn forget(&mut self, token: impl Into<ReplyToken>) -> bool {
        self.outbox().forget(token)
    }

    /// Cancels a request, as [`Outbox::cancel`](crate::Outbox::cancel).
    pub fn cancel(&mut self, request: RequestId) -> bool {
        self.outbox().cancel(request)
    }

    /// Returns whether a caller still waits, as [`Outbox::request_status`](crate::Outbox::request_status).
    pub fn request_status(&mut self, token: &ReplyToken) -> Option<RequestStatus> {
        self.outbox().request_status(token)
    }

    /// Publishes a record, as [`Outbox::publish`](crate::Outbox::publish).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::publish`](crate::Outbox::publish).
    pub fn publish(&mut self, channel: &ChannelName, topic: &[u8], parts: &[&[u8]]) -> Result<(), SendError> {
        self.outbox().publish(channel, topic, parts)
    }

    /// Enters the state `Preparing`, as [`Outbox::prepare`](crate::Outbox::prepare).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::prepare`](crate::Outbox::prepare).
    pub fn prepare(&mut self) -> Result<(), StateError> {
        self.outbox().prepare()
    }

    /// Enters the state `Serving`, as [`Outbox::resume`](crate::Outbox::resume).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::resume`](crate::Outbox::resume).
    pub fn resume(&mut self) -> Result<(), StateError> {
        self.outbox().resume()
    }

    /// Enters the state `Draining`, as [`Outbox::drain`](crate::Outbox::drain).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::drain`](crate::Outbox::drain).
    pub fn drain(&mut self, deadline: impl Into<Option<Instant>>) -> Result<(), StateError> {
        self.outbox().drain(deadline)
    }

    /// Enters the state `Relocating`, as [`Outbox::relocate`](crate::Outbox::relocate).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::relocate`](crate::Outbox::relocate).
    pub fn relocate(&mut self, deadline: impl Into<Option<Instant>>) -> Result<(), StateError> {
        self.outbox().relocate(deadline)
    }

    /// Drains one server or mesh node, as [`Outbox::drain_registration`](crate::Outbox::drain_registration).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::drain_registration`](crate::Outbox::drain_registration).
    pub fn drain_registration(
        &mut self,
        end: &Registration,
        deadline: impl Into<Option<Instant>>,
    ) -> Result<(), RegisterError> {
        self.outbox().drain_registration(end, deadline)
    }

    /// Ends the drain of one registration, as [`Outbox::resume_registration`](crate::Outbox::resume_registration).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::resume_registration`](crate::Outbox::resume_registration).
    pub fn resume_registration(&mut self, end: &Registration) -> Result<(), RegisterError> {
        self.outbox().resume_registration(end)
    }

    /// Drains one listener of sessions, as [`Outbox::drain_sessions`](crate::Outbox::drain_sessions).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::drain_sessions`](crate::Outbox::drain_sessions).
    pub fn drain_sessions(
        &mut self,
        channel: &ChannelName,
        deadline: impl Into<Option<Instant>>,
    ) -> Result<(), RegisterError> {
        self.outbox().drain_sessions(channel, deadline)
    }

    /// Enters the state `Error`, as [`Outbox::fail`](crate::Outbox::fail).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::fail`](crate::Outbox::fail).
    pub fn fail(&mut self) -> Result<(), StateError> {
        self.outbox().fail()
    }

    /// Changes the weight of a channel, as [`Outbox::set_weight`](crate::Outbox::set_weight).
    pub fn set_weight(&mut self, channel: &ChannelName, weight: Weight) -> bool {
        self.outbox().set_weight(channel, weight)
    }

    /// Closes a connection, as [`Outbox::close`](crate::Outbox::close).
    pub fn close(&mut self, connection: ConnectionId) -> bool {
        self.outbox().close(connection)
    }

    /// Adds a filter to a subscriber, as [`Outbox::add_filter`](crate::Outbox::add_filter).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::add_filter`](crate::Outbox::add_filter).
    pub fn add_filter(&mut self, channel: &ChannelName, prefix: &[u8]) -> Result<bool, RegisterError> {
        self.outbox().add_filter(channel, prefix)
    }

    /// Removes a filter from a subscriber, as [`Outbox::remove_filter`](crate::Outbox::remove_filter).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::remove_filter`](crate::Outbox::remove_filter).
    pub fn remove_filter(&mut self, channel: &ChannelName, prefix: &[u8]) -> Result<bool, RegisterError> {
        self.outbox().remove_filter(channel, prefix)
    }

    /// Replaces the servers of a client, as [`Outbox::set_servers`](crate::Outbox::set_servers).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::set_servers`](crate::Outbox::set_servers).
    pub fn set_servers(
        &mut self,
        channel: &ChannelName,
        endpoints: &[Endpoint],
    ) -> Result<(), RegisterError> {
        self.outbox().set_servers(channel, endpoints)
    }

    /// Replaces the publishers of a subscriber that was registered with descriptors, as
    /// [`Outbox::set_publishers`](crate::Outbox::set_publishers).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::set_publishers`](crate::Outbox::set_publishers).
    pub fn set_publishers<'d>(
        &mut self,
        channel: &ChannelName,
        snapshot: impl Into<Descriptors<'d, PublisherDescriptor>>,
    ) -> Result<(), RegisterError> {
        self.outbox().set_publishers(channel, snapshot)
    }

    /// Replaces the servers of a client that was registered with descriptors, as
    /// [`Outbox::set_server_descriptors`](crate::Outbox::set_server_descriptors).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::set_server_descriptors`](crate::Outbox::set_server_descriptors).
    pub fn set_server_descriptors<'d>(
        &mut self,
        channel: &ChannelName,
        snapshot: impl Into<Descriptors<'d, ServerDescriptor>>,
    ) -> Result<(), RegisterError> {
        self.outbox().set_server_descriptors(channel, snapshot)
    }

    /// Reports that the service registry could not be read, as
    /// [`Outbox::store_unavailable`](crate::Outbox::store_unavailable).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::store_unavailable`](crate::Outbox::store_unavailable).
    pub fn store_unavailable(&mut self, topology: &TopologyName) -> Result<(), RegisterError> {
        self.outbox().store_unavailable(topology)
    }

    /// Replaces the fixed endpoints of a subscriber, as
    /// [`Outbox::set_publisher_endpoints`](crate::Outbox::set_publisher_endpoints).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::set_publisher_endpoints`](crate::Outbox::set_publisher_endpoints).
    pub fn set_publisher_endpoints(
        &mut self,
        channel: &ChannelName,
        endpoints: &[Endpoint],
    ) -> Result<(), RegisterError> {
        self.outbox().set_publisher_endpoints(channel, endpoints)
    }

    /// Replaces the descriptors of a mesh, as [`Outbox::set_descriptors`](crate::Outbox::set_descriptors).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::set_descriptors`](crate::Outbox::set_descriptors).
    pub fn set_descriptors<'d>(
        &mut self,
        mesh: &MeshName,
        snapshot: impl Into<Descriptors<'d, NodeDescriptor>>,
    ) -> Result<(), RegisterError> {
        self.outbox().set_descriptors(mesh, snapshot)
    }

    /// Replaces a mesh node's own list of endpoints, as
    /// [`Outbox::set_endpoints`](crate::Outbox::set_endpoints).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::set_endpoints`](crate::Outbox::set_endpoints).
    pub fn set_endpoints(
        &mut self,
        mesh: &MeshName,
        configuration: u64,
        endpoints: &[NodeEndpoint],
    ) -> Result<(), RegisterError> {
        self.outbox().set_endpoints(mesh, configuration, endpoints)
    }

    /// Replaces the list of keys that may connect, as
    /// [`Outbox::set_allowed_keys`](crate::Outbox::set_allowed_keys).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::set_allowed_keys`](crate::Outbox::set_allowed_keys).
    pub fn set_allowed_keys(
        &mut self,
        end: &Registration,
        keys: Option<&[AllowedKey]>,
    ) -> Result<(), RegisterError> {
        self.outbox().set_allowed_keys(end, keys)
    }

    /// Replaces the keys of a client, a subscriber or a mesh node that does not listen, as
    /// [`Outbox::set_keys`](crate::Outbox::set_keys).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::set_keys`](crate::Outbox::set_keys).
    pub fn set_keys(&mut self, end: &Registration, keys: KeyPair) -> Result<(), RegisterError> {
        self.outbox().set_keys(end, keys)
    }

    /// Replaces the secret of a registration, as [`Outbox::set_secret`](crate::Outbox::set_secret).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::set_secret`](crate::Outbox::set_secret).
    pub fn set_secret(&mut self, end: &Registration, secret: Secret) -> Result<(), RegisterError> {
        self.outbox().set_secret(end, secret)
    }

    /// Sets whether the host takes application records, as
    /// [`Outbox::set_pressure`](crate::Outbox::set_pressure).
    pub fn set_pressure(&mut self, pressure: Pressure) {
        self.outbox().set_pressure(pressure);
    }

    /// Sets the pressure of one registration, as
    /// [`Outbox::set_registration_pressure`](crate::Outbox::set_registration_pressure).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::set_registration_pressure`](crate::Outbox::set_registration_pressure).
    pub fn set_registration_pressure(
        &mut self,
        end: &Registration,
        pressure: Pressure,
    ) -> Result<(), RegisterError> {
        self.outbox().set_registration_pressure(end, pressure)
    }

    /// Returns what is known of all sent messages, as [`Outbox::delivery`](crate::Outbox::delivery).
    pub fn delivery(&self) -> Delivery {
        self.core.delivery()
    }

    /// Returns what is known of the messages to one peer, as [`Outbox::delivery_to`](crate::Outbox::delivery_to).
    pub fn delivery_to(&self, connection: ConnectionId) -> Option<Delivery> {
        Some(self.core.ledger(connection)?.delivery())
    }

    /// Returns which messages a peer has confirmed, as [`Outbox::confirmed`](crate::Outbox::confirmed).
    pub fn confirmed(&self, connection: ConnectionId) -> Option<Confirmed> {
        Some(self.core.ledger(connection)?.confirmed)
    }

    /// Returns the peer of a pending request, as [`Outbox::peer_of_request`](crate::Outbox::peer_of_request).
    pub fn peer_of_request(&self, request: RequestId) -> Option<&Peer> {
        self.core.peer_of_request(request)
    }
}
