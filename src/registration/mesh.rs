//! Mesh nodes: their settings, their registration, and changes of their peers.

use super::credentials::{Checked, discard_listener};
use super::keys::ClientKind;
use super::node::{Node, says_of_itself};
use super::policy::{FrameBound, check_policy, makes_calls, sizes_its_queues, takes_calls};
use super::tls::takes_tls;
use super::{client_server, intents, keys, registry, verify};
use crate::config::SERVES_MAX;
use crate::endpoint::{BindEndpoint, Endpoint, Lanes};
use crate::error::RegisterError;
use crate::io::Listen;
use crate::keys::KeyPair;
use crate::name::{ChannelName, Generation, MeshName, Registration, Rid, SecurityId, TopologyName, Weight};
use crate::protocol;
use crate::protocol::handshake::dialling;
use crate::requests::places::Places;
use crate::rotation::AccountKey;
use crate::secret::Secret;
use crate::state::Core;
use crate::state::connection::ending::End;
use crate::state::connection::phase::Phase;
use crate::state::connection::{Connection, Side};
use crate::state::dial::descriptor::{Expected, NodeDescriptor, Serves, Wanted};
use crate::state::dial::intents::{Intent, IntentPhase};
use crate::state::host::HostStatus;
use crate::state::ids::{ConnectionIx, IntentIx, SocketIx, TopologyIx};
use crate::state::peer::{Failure, LostReason, PeerFacts};
use crate::state::table::{Attached, Traffic};
use crate::state::topology::Topologies;
use crate::state::topology::allowed::AllowedKey;
use crate::state::topology::members::Members;
use crate::state::topology::registry::Descriptors;
use crate::state::topology::{Listening, Mesh, Policy, Topology, TopologyEnd};
use crate::wire::{Lane, ObjectRole, RejectReason, Service, limit};

/// Applies new weights of this node's channels to its own entry among the members. A node is a member of its
/// own channels.
pub(crate) fn own_weights_changed(topologies: &mut Topologies, topology: TopologyIx) {
    let Some(body) = &topologies.get(topology).body else { return };
    let (rid, serves) = (body.identity().rid.clone(), body.channels().to_vec());
    if let Some(mesh) = topologies.node_mut(topology) {
        mesh.members.reweighed(&rid, serves);
    }
}

/// Ends the connections that do not fit the mesh's new descriptors.
pub(crate) fn verify_all(core: &mut Core, topology: TopologyIx) {
    verify::end_unfit(core, topology, LostReason::Unverified, |_, topologies, connection, admission| {
        protocol::handshake::mesh::judge_described(topologies, connection, admission)
    });
}

/// A node of a RouteMesh. Register it with [`Engine::join`](crate::Engine::join).
///
/// Each pair of nodes has two lanes. The application lane carries probes, messages and requests. The completion lane
/// carries replies and updates. The peer deadline applies to the application lane
/// ([contract §3](crate::manual::contract#3-routemesh-and-clientserver)). If only the completion lane goes silent for
/// 15 s, the pair is lost as [`NoCompletionLane`](crate::Silence::NoCompletionLane). A foreign node must offer
/// the extensions for flow control and for watching that lane.
///
/// ```
/// use wakeful::{ChannelName, Lanes, MeshName, MeshNode, Rid, Weight};
/// let node = MeshNode::new(MeshName::new("lobby")?, Rid::new("game-3")?)
///     .listen(Lanes { application: "tcp://127.0.0.1:0".parse()?, completion: "tcp://127.0.0.1:0".parse()? })
///     .serve(ChannelName::new("matches")?, Weight::new(100)?)
///     .peer("tcp://127.0.0.1:5555".parse()?);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is registered"]
#[doc(alias("ROUTER", "PAIR", "RouteMesh"))]
pub struct MeshNode {
    mesh: MeshName,
    node: Node,
    role: ObjectRole,
    serves: Serves,
    bind: Option<Lanes<BindEndpoint>>,
    advertised: Option<Lanes<Endpoint>>,
    peers: Vec<NodeEndpoint>,
    policy: Policy,
}

/// An endpoint from the host's own list of nodes to dial.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeEndpoint {
    /// The node's endpoint for application lanes.
    pub endpoint: Endpoint,
    /// The RID that the node must have. `None` accepts any node.
    pub rid: Option<Rid>,
}

impl MeshNode {
    /// Creates a node with a random generation. It does not listen, serves no channel, dials no peer, and has
    /// no object role.
    pub fn new(mesh: MeshName, rid: Rid) -> Self {
        Self {
            mesh,
            node: Node::new(rid),
            role: ObjectRole::None,
            serves: Vec::new(),
            bind: None,
            advertised: None,
            peers: Vec::new(),
            policy: Policy::default(),
        }
    }

    /// Sets the object role. This crate does not implement objects, so keep [`ObjectRole::None`] unless you have
    /// objects of your own. Two Object Clients that serve no channel get no connection to each other
    /// ([contract §3](crate::manual::contract#3-routemesh-and-clientserver)).
    pub fn role(mut self, role: ObjectRole) -> Self {
        self.role = role;
        self
    }

    /// Adds a channel that the node serves, and the weight with which callers pick the node. At most
    /// [`SERVES_MAX`] channels are allowed. Later only the weight can change, with
    /// [`Outbox::set_weight`](crate::Outbox::set_weight).
    pub fn serve(mut self, channel: ChannelName, weight: Weight) -> Self {
        self.serves.push((channel, weight));
        self
    }

    /// Makes the node listen at these endpoints. Other nodes open one lane to each of them.
    pub fn listen(mut self, at: Lanes<BindEndpoint>) -> Self {
        self.bind = Some(at);
        self
    }

    /// Sets the endpoints at which other nodes reach this node, if these endpoints differ from the bound
    /// ones. A node that binds a wildcard host needs this. If the advertised endpoints lead to a proxy, the
    /// proxy must allow at least 15 s of silence.
    pub fn advertised(mut self, at: Lanes<Endpoint>) -> Self {
        self.advertised = Some(at);
        self
    }

    /// Allows connections only with the owners of these keys, whichever node dials. If a key is bound to a
    /// RID or a security identity, its owner must use that name. Without a list, every node that knows this
    /// node's public key may connect. [`Outbox::set_allowed_keys`](crate::Outbox::set_allowed_keys) replaces
    /// the list.
    pub fn allowed_keys<K: Into<AllowedKey>>(mut self, keys: impl IntoIterator<Item = K>) -> Self {
        self.node.credentials.allowed = Some(keys.into_iter().map(Into::into).collect());
        self
    }

    /// Adds a node to dial, whatever its RID. `endpoint` is the `application` endpoint that the other node
    /// gave to [`listen`](Self::listen). The node itself reports its other endpoint.
    /// [`Outbox::set_node_endpoints`](crate::Outbox::set_node_endpoints) replaces all nodes to dial.
    pub fn peer(self, endpoint: Endpoint) -> Self {
        self.dial(NodeEndpoint { endpoint, rid: None })
    }

    /// Adds a node to dial. The node must have this RID.
    pub fn expected_peer(self, endpoint: Endpoint, rid: Rid) -> Self {
        self.dial(NodeEndpoint { endpoint, rid: Some(rid) })
    }

    fn dial(mut self, peer: NodeEndpoint) -> Self {
        self.peers.push(peer);
        self
    }
}

takes_calls!(MeshNode);
makes_calls!(MeshNode);
sizes_its_queues!(MeshNode);
says_of_itself!(MeshNode);
takes_tls!(MeshNode, node.credentials.tls);

/// Registers a mesh node and makes it listen. Its first attempts to connect are due at once.
pub(crate) fn join(core: &mut Core, node: MeshNode) -> Result<Option<Lanes<BindEndpoint>>, RegisterError> {
    check(&core.host, &core.topologies, &node)?;
    let MeshNode { mesh, node, role, serves, bind, advertised, peers, policy } = node;
    let name = TopologyName::RouteMesh(mesh.clone());
    let wanted = wanted_of(&name, &node.rid, &peers)?;
    keys::check_schemes(advertised.iter().flat_map(Lanes::as_array).map(Endpoint::as_str))?;
    let binds: Vec<_> = bind.iter().flat_map(Lanes::as_array).collect();
    let clients = if bind.is_some() { ClientKind::AsPeer } else { ClientKind::Nobody };
    let checked = node.credentials.check(core, (clients, &binds), Some(&wanted))?;
    let index = core.next_topology();
    let frames = FrameBound {
        bytes_max: node.chosen_bytes_max.map(limit::frame_bytes_max),
        has_secret: checked.secret.is_some(),
        policy,
    };
    let listening = bind.map(|bind| listen(core, &bind, index, frames, &checked)).transpose()?;
    let reached = [0, 1].map(|lane: usize| {
        let bound = listening.as_ref()?.bound.as_array()[lane];
        let advertised = advertised.as_ref().map(|advertised| advertised.as_array()[lane].clone());
        advertised.or_else(|| Endpoint::try_from(bound).ok())
    });
    let [endpoint, completion] = reached;
    let body = node.body(core, Service::RouteMesh { mesh, role, completion }, endpoint, serves.clone());
    let bound = listening.as_ref().map(|listening| listening.bound.clone());
    let loopback = loopback_connection(core, index, &name, &node, &policy);
    let mut members = Members::new(core.first_pick);
    members.arrived(&node.rid, loopback, None, serves);
    let end = TopologyEnd::Mesh(Box::new(Mesh { listening, members, loopback, configuration: 0 }));
    let topology = Topology::new(name, Some(body), node.bytes_max(), None, end);
    checked.register(core, index, Topology { policy, ..topology });
    let is_paused = core.is_paused(index);
    core.loopback.add_node(loopback, is_paused, policy.queue_bound());
    core.add_intents(index, wanted, false);
    Ok(bound)
}

fn check(host: &HostStatus, topologies: &Topologies, node: &MeshNode) -> Result<(), RegisterError> {
    host.check_running()?;
    if topologies.mesh(&node.mesh).is_some() {
        return Err(RegisterError::SecondMesh { mesh: node.mesh.clone() });
    }
    client_server::check_limit(node.node.bytes_max())?;
    check_policy(&node.policy)?;
    if node.serves.len() > SERVES_MAX {
        return Err(RegisterError::TooManyChannels { channels: node.serves.len() });
    }
    let topology = TopologyName::RouteMesh(node.mesh.clone());
    for (at, (channel, _)) in node.serves.iter().enumerate() {
        if node.serves[..at].iter().any(|(earlier, _)| earlier == channel) {
            return Err(RegisterError::ChannelTwice { channel: channel.clone() });
        }
        if let Some(there) = topologies.elsewhere(channel, &topology) {
            return Err(RegisterError::ChannelElsewhere {
                channel: channel.clone(),
                topology: there.clone(),
            });
        }
    }
    let mut binds = node.bind.iter().flat_map(Lanes::as_array);
    let open = binds.find(|bind| bind.has_open_host());
    if let (Some(bind), None) = (open, &node.advertised) {
        return Err(RegisterError::NotDialable { endpoint: bind.clone() });
    }
    Ok(())
}

/// Makes a node listen on both lanes, or on none: if the second lane cannot listen, the first is closed.
fn listen(
    core: &mut Core,
    bind: &Lanes<BindEndpoint>,
    topology: TopologyIx,
    frames: FrameBound,
    checked: &Checked,
) -> Result<Listening, RegisterError> {
    let mut opened = Vec::new();
    let mut bound = Vec::new();
    for (lane, endpoint) in [Lane::Application, Lane::Completion].into_iter().zip(bind.as_array()) {
        let kind = Listen::Router { identity: lane.bound_identity() };
        let attached = Attached::Listener { topology, routes: Box::default() };
        let traffic = if lane == Lane::Application { Traffic::Application } else { Traffic::Completion };
        match checked.listen(core, (kind, endpoint), frames.at(endpoint, &core.config), (attached, traffic)) {
            Ok((socket, at)) => {
                opened.push(socket);
                bound.push(at);
            }
            Err(error) => {
                for socket in opened {
                    discard_listener(core, socket);
                }
                return Err(error);
            }
        }
    }
    let sockets = opened.try_into().expect("two sockets were opened");
    let bound = bound.try_into().expect("two sockets were opened");
    Ok(Listening { sockets, bound: Lanes::from_array(bound) })
}

/// Creates the connection by which a node reaches itself.
fn loopback_connection(
    core: &mut Core,
    index: TopologyIx,
    name: &TopologyName,
    node: &Node,
    policy: &Policy,
) -> ConnectionIx {
    let id = core.table.next_id();
    let (topology, rid, generation) = (name.clone(), node.rid.clone(), node.generation);
    let peer = PeerFacts {
        connection: id,
        topology,
        rid,
        generation,
        endpoint: None,
        key: None,
        certificate: None,
        remote: None,
        account: None,
    }
    .into_peer();
    let mut connection =
        Connection::new(id, index, SocketIx::NONE, Side::Loopback, Phase::Ready, AccountKey::NONE);
    (connection.peer, connection.peer_state) = (Some(peer), core.host.state);
    (connection.calls.is_extended, connection.calls.has_streams) = (true, true);
    connection.calls.places = policy.requests_per_member_max.map(Places::new).map(Box::new);
    connection.set_peer_limit(node.bytes_max());
    core.table.insert(connection)
}

/// Replaces the descriptors of a mesh with a new snapshot of the host's service registry. Between two
/// described nodes, only one side dials. If both listen, the node with the smaller RID dials. If one listens,
/// the other node dials.
pub(crate) fn set_descriptors(
    core: &mut Core,
    name: &MeshName,
    snapshot: Descriptors<'_, NodeDescriptor>,
) -> Result<(), RegisterError> {
    let index = core.registered(&Registration::MeshNode(name.clone()))?;
    registry::judge(&core.topologies, index, snapshot)?;
    let descriptors = snapshot.entries;
    intents::check_described_once(descriptors.iter().map(|descriptor| (&descriptor.rid, ())))?;
    let topology = core.topologies.get(index);
    let wanted: Vec<Wanted> = descriptors
        .iter()
        .filter(|descriptor| !topology.is_own(descriptor.rid.as_bytes()))
        .filter(|descriptor| dialler(topology, descriptor) == Dialler::Here)
        .filter_map(|descriptor| {
            let rid = Some(descriptor.rid.clone());
            let (generation, security) = (Some(descriptor.generation), Some(descriptor.security.clone()));
            Some((descriptor.endpoint.clone()?, Expected { rid, generation, security }))
        })
        .collect();
    intents::check_once(&topology.name, &wanted)?;
    keys::settle_again(core, index, &wanted, true)?;
    let topology = core.topologies.get(index);
    let others: Vec<NodeDescriptor> =
        descriptors.iter().filter(|each| !topology.is_own(each.rid.as_bytes())).cloned().collect();
    if let Some(mesh) = core.topologies.node_mut(index) {
        mesh.members.describe(&others);
    }
    verify_all(core, index);
    intents::replace(core, index, wanted, true);
    registry::take(core, index, snapshot);
    Ok(())
}

/// Which node dials, if this node knows the other node from a descriptor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Dialler {
    /// This node dials.
    Here,
    /// The other node dials.
    There,
    /// Neither node dials, because neither listens. They are not connected until one of them listens.
    Nobody,
    /// Neither node dials, because both are Object Clients that serve no channel
    /// ([contract §3](crate::manual::contract#3-routemesh-and-clientserver)).
    NotRequired,
}

/// Returns which node dials. If both listen, the node with the smaller RID dials. Otherwise the node that
/// does not listen dials (contract §3).
pub(crate) fn dialler(topology: &Topology, descriptor: &NodeDescriptor) -> Dialler {
    let Some(body) = &topology.body else { return Dialler::Nobody };
    if body.is_bare_client() && descriptor.is_bare_client() {
        return Dialler::NotRequired;
    }
    match (body.identity().endpoint.is_some(), descriptor.endpoint.is_some()) {
        (true, true) if topology.is_above(descriptor.rid.as_bytes()) => Dialler::There,
        (_, true) => Dialler::Here,
        (true, false) => Dialler::There,
        (false, false) => Dialler::Nobody,
    }
}

/// Replaces the host's own list of nodes to dial. Entries on both lists do not change, with one exception. If
/// an endpoint needed no connection, a new `configuration` number makes the engine dial that endpoint again.
pub(crate) fn set_endpoints(
    core: &mut Core,
    name: &MeshName,
    configuration: u64,
    endpoints: &[NodeEndpoint],
) -> Result<(), RegisterError> {
    let index = core.registered(&Registration::MeshNode(name.clone()))?;
    let Topology { name, body, .. } = core.topologies.get(index);
    let Some(body) = body else { return Ok(()) };
    let wanted = wanted_of(name, &body.identity().rid, endpoints)?;
    keys::settle_again(core, index, &wanted, false)?;
    intents::replace(core, index, wanted, false);
    // The new list may name another key for a RID. Then the owner of the old key may no longer use that RID,
    // and its connection ends.
    verify::end_unfit(core, index, LostReason::KeyRevoked, protocol::handshake::mesh::judge_dialled_rid);
    let Some(mesh) = core.topologies.node_mut(index) else { return Ok(()) };
    if std::mem::replace(&mut mesh.configuration, configuration) == configuration {
        return Ok(());
    }
    let is_not_required = |entry: &Intent| {
        match entry.phase {
        IntentPhase::NotRequired => true,
        // The connection has already ended as `NotRequired`, but the engine has not removed it yet.
        IntentPhase::Connected { connection } => core.table.get(connection).is_some_and(|connection| {
            use Failure::{Refused, Unexpected};
            let not_required = RejectReason::NotRequired;
            matches!(connection.outcome(), Some(End::Failed(Refused(why) | Unexpected(why))) if why == not_required)
        }),
        _ => false,
    }
    };
    let again: Vec<IntentIx> = core
        .table
        .intents()
        .filter(|(_, entry)| entry.topology == index && !entry.is_described && is_not_required(entry))
        .map(|(intent, _)| intent)
        .collect();
    for intent in again {
        dialling::try_again(core, intent);
    }
    Ok(())
}

fn wanted_of(
    topology: &TopologyName,
    own: &Rid,
    endpoints: &[NodeEndpoint],
) -> Result<Vec<Wanted>, RegisterError> {
    let expected = |rid: &Option<Rid>| Expected { rid: rid.clone(), ..Expected::default() };
    let wanted =
        endpoints.iter().map(|each| (each.endpoint.clone(), expected(&each.rid))).collect::<Vec<_>>();
    intents::check_once(topology, &wanted)?;
    intents::check_foreign(topology, own, &wanted)?;
    Ok(wanted)
}
