//! Servers and clients of ClientServer channels: their settings, their registration, and changes of them.

use super::keys::ClientKind;
use super::node::{Node, says_of_itself};
use super::policy::{FrameBound, check_policy, makes_calls, sizes_its_queues, takes_calls};
use super::tls::takes_tls;
use super::{intents, keys, registry};
use crate::config::MESSAGE_BYTES_MIN;
use crate::endpoint::{BindEndpoint, Endpoint};
use crate::error::RegisterError;
use crate::io::Listen;
use crate::keys::KeyPair;
use crate::name::{ChannelName, Generation, Registration, Rid, SecurityId, Weight};
use crate::secret::Secret;
use crate::state::Core;
use crate::state::dial::descriptor::{Expected, ServerDescriptor, Wanted};
use crate::state::dial::intents::{Intent, IntentPhase};
use crate::state::host::HostStatus;
use crate::state::ids::TopologyIx;
use crate::state::table::{Attached, Traffic};
use crate::state::topology::allowed::AllowedKey;
use crate::state::topology::registry::{Descriptors, Registry};
use crate::state::topology::selector::{Selector, WEIGHT_DEFAULT};
use crate::state::topology::{Policy, Topology, TopologyEnd};
use crate::wire::{Lane, Service};
use std::collections::HashMap;

/// The settings of a server, which takes the messages and requests that [`Client`]s send to one channel.
///
/// Register it with [`Engine::serve`](crate::Engine::serve), and handle [`Event::Request`](crate::Event::Request) and
/// [`Event::Message`](crate::Event::Message). [The front page](crate#request-and-reply) shows both ends, and the manual
/// covers [balancing, deadlines and overload](crate::manual::calls).
///
/// ```
/// use wakeful::{ChannelName, Rid, Server};
/// let server = Server::new(ChannelName::new("orders")?, Rid::new("gateway-1")?, "tcp://127.0.0.1:0".parse()?)
///     .message_bytes_max(1 << 20);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is registered"]
#[doc(alias("ROUTER", "REP", "PULL"))]
pub struct Server {
    channel: ChannelName,
    node: Node,
    bind: BindEndpoint,
    advertised: Option<Endpoint>,
    weight: Weight,
    policy: Policy,
}

/// The settings of a client, which spreads its messages and requests over the [`Server`]s of one channel.
///
/// Register it with [`Engine::connect`](crate::Engine::connect). The engine then dials each server, and reconnects by
/// itself. Wait for [`Event::Ready`](crate::Event::Ready) before you [`send`](crate::Engine::send) or
/// [`request`](crate::Engine::request), because a call without a ready server fails.
/// [The front page](crate#request-and-reply) shows both ends.
///
/// ```
/// use wakeful::{ChannelName, Client, Rid};
/// let client = Client::new(ChannelName::new("orders")?, Rid::new("trader-7")?)
///     .server("tcp://127.0.0.1:5555".parse()?)
///     .server("tcp://127.0.0.1:5556".parse()?);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is registered"]
#[doc(alias("DEALER", "REQ", "PUSH"))]
pub struct Client {
    channel: ChannelName,
    node: Node,
    servers: Vec<Wanted>,
    /// The servers from a service registry. `None` if the client has fixed endpoints.
    descriptors: Option<Vec<ServerDescriptor>>,
    may_begin_empty: bool,
    policy: Policy,
}

impl Server {
    /// Creates a server that listens at `bind`. It has weight 100, a random [`Generation`], and no limit on the size of
    /// records.
    pub fn new(channel: ChannelName, rid: Rid, bind: BindEndpoint) -> Self {
        let node = Node::new(rid);
        Self { channel, node, bind, advertised: None, weight: WEIGHT_DEFAULT, policy: Policy::default() }
    }

    /// Sets the endpoint at which clients reach the server, if this endpoint differs from the bound one.
    /// Without this setting, a server that binds a wildcard host advertises no endpoint.
    pub fn advertised(mut self, endpoint: Endpoint) -> Self {
        self.advertised = Some(endpoint);
        self
    }

    /// Lets only the owners of these keys connect. If a key is bound to a RID or a security identity, its
    /// owner must use that name. Without a list, every client that knows the server's public key may connect.
    /// [`Outbox::set_allowed_keys`](crate::Outbox::set_allowed_keys) replaces the list.
    ///
    /// ```
    /// # use wakeful::{AllowedKey, BindEndpoint, ChannelName, KeyPair, PublicKey, Rid, Server};
    /// # fn server(channel: ChannelName, rid: Rid, bind: BindEndpoint, own: KeyPair, trader: PublicKey, watcher: PublicKey) -> Server {
    /// Server::new(channel, rid, bind)
    ///     .keys(own)
    ///     .allowed_keys([AllowedKey::new(trader).rid("trader-7".parse().unwrap()), watcher.into()])
    /// # }
    /// ```
    pub fn allowed_keys<K: Into<AllowedKey>>(mut self, keys: impl IntoIterator<Item = K>) -> Self {
        self.node.credentials.allowed = Some(keys.into_iter().map(Into::into).collect());
        self
    }

    /// Sets the weight with which clients pick this server, 0 to 10,000.
    pub fn weight(mut self, weight: Weight) -> Self {
        self.weight = weight;
        self
    }
}

impl Client {
    /// Creates a client without servers. It has a random [`Generation`], and no limit on the size of records. `rid`
    /// must be unique within the channel; [`Rid::unique`] makes such a name.
    pub fn new(channel: ChannelName, rid: Rid) -> Self {
        Self {
            channel,
            node: Node::new(rid),
            servers: Vec::new(),
            descriptors: None,
            may_begin_empty: false,
            policy: Policy::default(),
        }
    }

    /// Adds a server to dial. The client accepts any [`Rid`] at that endpoint.
    pub fn server(mut self, endpoint: Endpoint) -> Self {
        self.servers.push((endpoint, Expected::default()));
        self
    }

    /// Adds a server that must have this RID. If a generation or a security identity is given, the server
    /// must have that, too. This holds until [`Outbox::set_server_endpoints`](crate::Outbox::set_server_endpoints) leaves the
    /// endpoint out.
    pub fn expected_server(
        mut self,
        endpoint: Endpoint,
        rid: Rid,
        generation: Option<Generation>,
        security: Option<SecurityId>,
    ) -> Self {
        self.servers.push((endpoint, Expected { rid: Some(rid), generation, security }));
        self
    }

    /// Lets the client register without a server, for example because its host names have not resolved yet.
    /// [`Outbox::set_server_endpoints`](crate::Outbox::set_server_endpoints) gives it the first ones.
    pub fn servers_later(mut self) -> Self {
        self.may_begin_empty = true;
        self
    }

    /// Makes the client take its servers from a service registry instead of fixed endpoints. `servers` are
    /// the first ones, and may be empty.
    /// [`Outbox::set_server_descriptors`](crate::Outbox::set_server_descriptors) replaces them.
    pub fn described(mut self, servers: impl IntoIterator<Item = ServerDescriptor>) -> Self {
        self.descriptors.get_or_insert_default().extend(servers);
        self
    }
}

takes_calls!(Server);
makes_calls!(Client);
sizes_its_queues!(Server);
sizes_its_queues!(Client);
says_of_itself!(Server);
says_of_itself!(Client);
takes_tls!(Server, node.credentials.tls);
takes_tls!(Client, node.credentials.tls);

/// Registers a server and makes it listen.
pub(crate) fn serve(core: &mut Core, server: Server) -> Result<BindEndpoint, RegisterError> {
    let Server { channel, node, bind, advertised, weight, policy } = server;
    check(&core.host, &node, &policy)?;
    if core.topologies.is_server(&channel) {
        return Err(RegisterError::SecondServer { channel });
    }
    let topology = core.topologies.client_server(&channel)?;
    keys::check_schemes(advertised.iter().map(Endpoint::as_str))?;
    let checked = node.credentials.check(core, (ClientKind::AsPeer, &[&bind]), None)?;
    let (index, kind) =
        (core.next_topology(), Listen::Router { identity: Lane::Application.bound_identity() });
    let frames =
        FrameBound { bytes_max: node.chosen_bytes_max, has_secret: checked.secret.is_some(), policy };
    let attached = Attached::Listener { topology: index, routes: Box::default() };
    let (socket, bound) = checked.listen(
        core,
        (kind, &bind),
        frames.at(&bind, &core.config),
        (attached, Traffic::Application),
    )?;
    let endpoint = advertised.or_else(|| Endpoint::try_from(&bound).ok());
    let service = Service::Server { channel: channel.clone(), max_message: node.bytes_max() };
    let body = node.body(core, service, endpoint, vec![(channel, weight)]);
    let end = TopologyEnd::Server { socket, bound: bound.clone() };
    let topology = Topology::new(topology, Some(body), node.bytes_max(), None, end);
    checked.register(core, index, Topology { policy, ..topology });
    Ok(bound)
}

/// Registers a client. Its first attempts to connect are due at once.
pub(crate) fn connect(core: &mut Core, client: Client) -> Result<(), RegisterError> {
    let Client { channel, node, servers, descriptors, may_begin_empty, policy } = client;
    check(&core.host, &node, &policy)?;
    if core.topologies.client(&channel).is_some() {
        return Err(RegisterError::SecondClient { channel });
    }
    let topology = core.topologies.client_server(&channel)?;
    let registry = descriptors.as_ref().map(|_| Registry::default());
    let wanted = match descriptors {
        Some(_) if !servers.is_empty() => return Err(RegisterError::MixedSources { channel }),
        Some(descriptors) => wanted_of(&descriptors)?,
        None if servers.is_empty() && !may_begin_empty => return Err(RegisterError::NoEndpoint { channel }),
        None => servers,
    };
    intents::check_once(&topology, &wanted)?;
    intents::check_foreign(&topology, &node.rid, &wanted)?;
    let checked = node.credentials.check(core, (ClientKind::Nobody, &[]), Some(&wanted))?;
    let body = node.body(core, Service::Client { channel, max_message: node.bytes_max() }, None, Vec::new());
    let end = TopologyEnd::Client { selector: Selector::beginning_at(core.first_pick) };
    let (index, is_described) = (core.next_topology(), registry.is_some());
    let topology = Topology::new(topology, Some(body), node.bytes_max(), registry, end);
    checked.register(core, index, Topology { policy, ..topology });
    replace_servers(core, index, wanted, is_described);
    Ok(())
}

/// Replaces the servers of a client that has fixed endpoints. A server that the new list names again must show
/// the same identity as before.
pub(crate) fn set_servers(
    core: &mut Core,
    channel: &ChannelName,
    endpoints: &[Endpoint],
) -> Result<(), RegisterError> {
    let index = core.registered(&Registration::Client(channel.clone()))?;
    if core.topologies.get(index).registry.is_some() {
        return Err(RegisterError::MixedSources { channel: channel.clone() });
    }
    if endpoints.is_empty() {
        return Err(RegisterError::NoEndpoint { channel: channel.clone() });
    }
    let before = core.table.intents().map(|(_, intent)| intent).filter(|intent| is_wanted_by(index, intent));
    let before: HashMap<&str, &Expected> = before
        .filter(|it| it.expected != Expected::default())
        .map(|it| (it.endpoint.as_str(), &it.expected))
        .collect();
    let expected = |endpoint: &Endpoint| before.get(endpoint.as_str()).copied().cloned().unwrap_or_default();
    let wanted: Vec<Wanted> =
        endpoints.iter().map(|endpoint| (endpoint.clone(), expected(endpoint))).collect();
    intents::check_once(&core.topologies.get(index).name, &wanted)?;
    keys::settle_again(core, index, &wanted, false)?;
    replace_servers(core, index, wanted, false);
    Ok(())
}

/// Replaces the servers of a client that has descriptors. The new servers come from `snapshot`. Servers on
/// both lists do not change.
pub(crate) fn set_descriptors(
    core: &mut Core,
    channel: &ChannelName,
    snapshot: Descriptors<'_, ServerDescriptor>,
) -> Result<(), RegisterError> {
    let index = core.registered(&Registration::Client(channel.clone()))?;
    registry::judge(&core.topologies, index, snapshot)?;
    let Topology { name, body, .. } = core.topologies.get(index);
    let wanted = wanted_of(snapshot.entries)?;
    intents::check_once(name, &wanted)?;
    if let Some(body) = body {
        intents::check_foreign(name, &body.identity().rid, &wanted)?;
    }
    keys::settle_again(core, index, &wanted, true)?;
    replace_servers(core, index, wanted, true);
    registry::take(core, index, snapshot);
    Ok(())
}

fn wanted_of(descriptors: &[ServerDescriptor]) -> Result<Vec<Wanted>, RegisterError> {
    intents::check_described_once(descriptors.iter().map(|descriptor| (&descriptor.rid, ())))?;
    let wanted = |ServerDescriptor { endpoint, rid, generation, security }: ServerDescriptor| {
        let expected = Expected { rid: Some(rid), generation: Some(generation), security: Some(security) };
        (endpoint, expected)
    };
    Ok(descriptors.iter().cloned().map(wanted).collect())
}

/// Replaces the intents of a client, and adds the new servers to the selector that picks among them.
fn replace_servers(core: &mut Core, index: TopologyIx, wanted: Vec<Wanted>, is_described: bool) {
    intents::replace(core, index, wanted, is_described);
    let Core { topologies, table, .. } = core;
    let Some(selector) = topologies.selector_mut(index) else { return };
    for (number, _) in table.intents().filter(|(_, intent)| is_wanted_by(index, intent)) {
        if !selector.contains(number) {
            // The server reports its real weight in the handshake.
            selector.set(number, WEIGHT_DEFAULT);
        }
    }
}

/// Returns whether an intent leads to a server that the client still wants.
fn is_wanted_by(client: TopologyIx, intent: &Intent) -> bool {
    intent.topology == client && intent.phase != IntentPhase::Retired
}

/// Checks that the host has not stopped, and that the limits are valid.
fn check(host: &HostStatus, node: &Node, policy: &Policy) -> Result<(), RegisterError> {
    host.check_running()?;
    check_policy(policy)?;
    check_limit(node.bytes_max())
}

/// Refuses a limit on records that is too small.
pub(crate) fn check_limit(bytes: u32) -> Result<(), RegisterError> {
    if (1..MESSAGE_BYTES_MIN).contains(&bytes) {
        return Err(RegisterError::MessageLimit { bytes });
    }
    Ok(())
}
