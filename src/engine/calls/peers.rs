//! The calls that choose the peers, ask about them, and close their connections.

use crate::endpoint::Endpoint;
use crate::error::RegisterError;
use crate::name::{ChannelName, Generation, MeshName, Rid, TopologyName};
use crate::protocol::lifecycle;
use crate::registration::{self, mesh::NodeEndpoint};
use crate::state::connection::{Connection, Side};
use crate::state::dial::descriptor::{NodeDescriptor, PublisherDescriptor, ServerDescriptor};
use crate::state::peer::{ConnectionId, Evidence};
use crate::state::topology::registry::Descriptors;
use crate::state::topology::selection;

calls!(
    const HEADING: &str = "Peers and filters";

    /// Replaces the servers of a client by a new list of endpoints: at least one, and each once. Servers in
    /// both lists are left alone. A server that is no longer named gets no new call. It is lost as `Retired`
    /// when its pending requests and queued records have finished, or after 15 s. New servers are dialled.
    ///
    /// If the new list has the address of a server from
    /// [`Client::expected_server`](crate::Client::expected_server), that server must still show the expected
    /// identity. This holds even if the list gives the address another key. A new address accepts any server.
    ///
    /// If a removed server has been sending messages to this client, the engine also waits for the last of
    /// them, as long as they keep arriving at most 2 s apart.
    ///
    /// # Errors
    ///
    /// `UnknownChannel`, `MixedSources` where the client has descriptors, `NoEndpoint`, `EndpointTwice` and
    /// `ShuttingDown`. Keys can cause `NoCurve`, `PeerKeyMissing`, `KeysOverIpc` and `SecretAsPublic`.
    pub fn set_server_endpoints(
        &mut self,
        channel: &ChannelName,
        endpoints: &[Endpoint],
    ) -> Result<(), RegisterError> {
        registration::client_server::set_servers(&mut self.lend().core, channel, endpoints)
    }

    /// Gives a new snapshot of the host's service registry to a client that was registered with descriptors.
    /// The snapshot replaces the client's servers. Works like [`set_publisher_descriptors`](Self::set_publisher_descriptors). A server must show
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
        registration::client_server::set_descriptors(&mut self.lend().core, channel, snapshot.into())
    }

    /// Replaces a mesh node's own list of endpoints to dial. Endpoints in both lists are left alone.
    ///
    /// The engine may learn that an endpoint needs no connection (`RejectReason::NotRequired`,
    /// [contract §3](crate::manual::contract#3-routemesh-and-clientserver)). It does not dial that endpoint again while
    /// the endpoint's entry in this list and the `configuration` number stay the same. To have it dialled, change the
    /// endpoint, its expected RID or that number. The `configuration` number is 0 at first.
    ///
    /// The host gets one [`Event::Failed`](crate::Event::Failed) for such an endpoint. A snapshot shows it as
    /// `not_required` instead of `not_connected`, and [`Counters`](crate::Counters) counts it neither as
    /// refused nor as lost. The engine does dial again if it knows that the connection is needed: a
    /// descriptor names the peer, this node serves a channel, or its object role is not `Client`. A client of
    /// ClientServer always dials again, and every other reason for a refusal is always retried.
    ///
    /// # Errors
    ///
    /// `UnknownMesh`, `EndpointTwice`, `OwnRid` and `ShuttingDown`. Keys can cause `NoCurve`,
    /// `PeerKeyMissing`, `KeysOverIpc`, `SecretAsPublic`, and `OwnKeysMissing` if the node listens.
    pub fn set_node_endpoints(
        &mut self,
        mesh: &MeshName,
        configuration: u64,
        endpoints: &[NodeEndpoint],
    ) -> Result<(), RegisterError> {
        registration::mesh::set_endpoints(&mut self.lend().core, mesh, configuration, endpoints)
    }

    /// Replaces all descriptors of a mesh by a new snapshot of the host's service registry.
    ///
    /// * **Who dials.** Of two described nodes that both listen, the node with the smaller RID dials. If only one node
    ///   listens, the other node dials. Two nodes with the role [`ObjectRole::Client`](crate::ObjectRole) that serve no
    ///   channel are not connected ([contract §3](crate::manual::contract#3-routemesh-and-clientserver)).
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
    pub fn set_node_descriptors<'d>(
        &mut self,
        mesh: &MeshName,
        snapshot: impl Into<Descriptors<'d, NodeDescriptor>>,
    ) -> Result<(), RegisterError> {
        registration::mesh::set_descriptors(&mut self.lend().core, mesh, snapshot.into())
    }

    /// Gives a new list of publishers to a subscriber that has fixed endpoints or no publisher yet. Works like
    /// [`set_server_endpoints`](Self::set_server_endpoints).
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
        registration::fanout::set_endpoints(&mut self.lend().core, channel, endpoints)
    }

    /// Replaces the publishers of a subscriber by a new snapshot of the host's service registry. Publishers
    /// in both snapshots are left alone. Publishers that are no longer named are lost as `Retired`.
    ///
    /// If a new publisher has the endpoint or the RID of a retired one, the engine dials the new publisher only after
    /// the old connection is physically closed ([contract §5](crate::manual::contract#5-ready-and-not-ready)).
    ///
    /// # Errors
    ///
    /// `UnknownChannel`, `MixedSources` where the subscriber has fixed endpoints, `EndpointTwice`,
    /// `NodeTwice`, `RevisionOlder`, `RevisionConflicting` and `ShuttingDown`. Keys can cause `NoCurve`,
    /// `PeerKeyMissing`, `KeysOverIpc` and `SecretAsPublic`.
    pub fn set_publisher_descriptors<'d>(
        &mut self,
        channel: &ChannelName,
        snapshot: impl Into<Descriptors<'d, PublisherDescriptor>>,
    ) -> Result<(), RegisterError> {
        registration::fanout::set_publishers(&mut self.lend().core, channel, snapshot.into())
    }

    /// Reports that the host could not read its service registry. `topology` names a mesh, or the channel of
    /// a client or subscriber that was registered with descriptors.
    ///
    /// This changes no connection. The last snapshot stays valid, its intents are still dialled, and checks go on
    /// ([contract §7](crate::manual::contract#7-the-registry-and-the-end-of-a-host)). Until the host passes the next
    /// snapshot of the registry, the engine's own [`Snapshot`](crate::Snapshot) shows the topology as degraded, with
    /// the age of the last registry snapshot.
    ///
    /// # Errors
    ///
    /// `UnknownMesh`, `UnknownChannel`, `MixedSources` where the endpoints are fixed, and `ShuttingDown`.
    pub fn registry_unavailable(&mut self, topology: &TopologyName) -> Result<(), RegisterError> {
        registration::registry::unavailable(&mut self.lend().core, topology)
    }

    /// Adds a filter for all present and future publishers of a channel. Returns whether the filter is new.
    ///
    /// # Errors
    ///
    /// `UnknownChannel` if this engine has no subscriber of that channel. Also `ReservedTopic`,
    /// `FilterTooLong` and `ShuttingDown`.
    #[doc(alias = "ZMQ_SUBSCRIBE")]
    pub fn add_filter(&mut self, channel: &ChannelName, prefix: &[u8]) -> Result<bool, RegisterError> {
        registration::fanout::set_filter(&mut self.lend().core, channel, prefix, true)
    }

    /// Removes a filter. Returns whether the filter existed.
    ///
    /// # Errors
    ///
    /// The errors of [`add_filter`](Self::add_filter).
    #[doc(alias("unsubscribe", "ZMQ_UNSUBSCRIBE"))]
    pub fn remove_filter(&mut self, channel: &ChannelName, prefix: &[u8]) -> Result<bool, RegisterError> {
        registration::fanout::set_filter(&mut self.lend().core, channel, prefix, false)
    }

    /// Returns whether a peer is ready now.
    pub fn is_ready(&self, connection: ConnectionId) -> bool {
        self.core.table.find(connection).is_some_and(Connection::is_in_use)
    }

    /// Returns whether a call to a channel can pick this connection: its peer is ready, and serves that channel with a weight above 0.
    pub fn takes_calls(&self, connection: ConnectionId, channel: &ChannelName) -> bool {
        selection::takes_calls(&self.core.topologies, &self.core.table, connection, channel)
    }

    /// Returns whether a mesh node can be reached, as far as the engine has seen. The answer applies only to the run of
    /// the node's process that `generation` identifies. This is evidence for an [`Authority`](crate::Authority)
    /// ([contract §8](crate::manual::contract#8-a-verdict-changes-no-authority)).
    pub fn evidence(&self, mesh: &MeshName, rid: &Rid, generation: Generation) -> Evidence {
        selection::evidence(&self.core.topologies, &self.core.table, mesh, rid, generation)
    }

    /// Closes a connection now. The peer loses the connection, too. The host gets no further records from
    /// this connection, and one event for its end. A client dials its server again after a back-off. Returns
    /// whether there was a connection to close.
    ///
    /// After [`Event::Disconnected`](crate::Event::Disconnected), this gives up the records that still wait.
    /// [`Peer::unhandled`](crate::Peer::unhandled) counts them.
    ///
    /// Earlier records of this host still leave if the peer reads them within 200 ms. Records that find no
    /// room in the transport are lost, and [`Peer::delivery`](crate::Peer::delivery) counts the unconfirmed
    /// messages. In a mesh, the peer may also drop the last replies, because the notice of the end takes
    /// another lane.
    pub fn close(&mut self, connection: ConnectionId) -> bool {
        let outbox = &mut self.lend();
        let is_open = outbox.core.table.find(connection).is_some_and(|found| {
            !matches!(found.side, Side::Loopback) && (found.stands() || found.may_deliver())
        });
        if is_open {
            lifecycle::close(&mut outbox.core, connection.index());
        }
        is_open
    }
);
