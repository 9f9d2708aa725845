//! Turns the flags of each role into a registration.

use std::error::Error;
use std::time::Duration;

use wakeful::{
    BindEndpoint, ChannelName, Client, Endpoint, Engine, Generation, Lanes, MeshNode, NodeDescriptor,
    PublicKey, Publisher, PublisherDescriptor, RegisterError, Rid, SecurityId, Server, ServerDescriptor,
    SessionListener, Subscriber,
};
use wakeful_dns::Follower;

use crate::hosting::flags::{
    Addressed, ClientFlags, CommonFlags, MeshFlags, ObjectRole, PublisherFlags, Role, ServerFlags,
    SessionsFlags, SubscriberFlags,
};
use crate::hosting::names::{known, resolved, with_key};
use crate::hosting::pace::Pace;
use crate::hosting::registry::{Part, Registry};
use crate::identity::random_generation;
use crate::lines::objects::{CLIENT_SERVER, FANOUT, ROUTE_MESH, STREAM};
use crate::lines::{Form, Line};
use crate::node::host::{Node, Sends, Sent};
use crate::node::once::Once;

/// The time that a mesh node waits for a reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Registers the role. Returns its host and the common flags.
pub fn begin(
    engine: &mut Engine,
    role: Role,
    is_bridge: bool,
) -> Result<(Node, CommonFlags), Box<dyn Error>> {
    match role {
        Role::Server(flags) => serve(engine, flags),
        Role::Client(flags) => connect(engine, flags, is_bridge),
        Role::Mesh(flags) => join(engine, flags, is_bridge),
        Role::Publisher(flags) => broadcast(engine, flags),
        Role::Subscriber(flags) => subscribe(engine, flags, is_bridge),
        Role::Sessions(flags) => accept(engine, flags),
    }
}

fn serve(engine: &mut Engine, flags: ServerFlags) -> Result<(Node, CommonFlags), Box<dyn Error>> {
    let (mut node, own) = (Node::new(CLIENT_SERVER, &flags.common), &flags.common.connection.credentials);
    node.echo = flags.echo;
    let rid = flags.rid.map_or_else(|| Rid::unique("server"), Ok)?;
    let generation = flags.generation.unwrap_or_else(random_generation);
    let mut server = Server::new(flags.channel.clone(), rid.clone(), flags.bind).generation(generation);
    if flags.common.no_shed_load {
        server = server.shed_load(false);
    }
    server = flags.common.connection.configure(server);
    server = flags.door.allowed().fold(server, Server::allowed_keys);
    server = flags.door.advertise.clone().into_iter().fold(server, Server::advertised);
    let (bound, key) = (engine.serve(server)?, own.public());
    node.registry = Registry::start(&flags.registry, own, || {
        let endpoint = dialable(&bound, flags.door.advertise, key)?;
        let (rid, security) = (rid.clone(), SecurityId::default());
        Ok(Part::Server(flags.channel.clone(), ServerDescriptor { endpoint, rid, generation, security }))
    })?;
    listening(&mut node, flags.channel.as_str(), Some((&rid, generation)), &bound, None, key);
    Ok((node, flags.common))
}

fn connect(
    engine: &mut Engine,
    flags: ClientFlags,
    is_bridge: bool,
) -> Result<(Node, CommonFlags), Box<dyn Error>> {
    let (mut node, own) = (Node::new(CLIENT_SERVER, &flags.common), &flags.common.connection.credentials);
    let rid = flags.rid.map_or_else(|| Rid::unique("client"), Ok)?;
    let mut client = Client::new(flags.channel.clone(), rid);
    client = flags.common.connection.configure(client);
    client =
        flags.requests_per_member.map(u32::from).into_iter().fold(client, Client::requests_per_member_max);
    let targets = known(flags.connect, is_bridge, flags.common.seconds)?;
    if flags.registry.is_given() {
        client = client.described([]);
    } else if targets.endpoints().is_empty() {
        client = client.servers_later();
    }
    engine.connect(targets.endpoints().into_iter().fold(client, Client::server))?;
    node.registry = Registry::start(&flags.registry, own, || Ok(Part::Client(flags.channel.clone())))?;
    node.names = Some(Follower::client(engine, flags.channel.clone(), targets)?);
    let pace = (!flags.common.flood).then(|| Pace::new(node.lines.began, flags.every));
    let timeout = flags.timeout;
    let send = |text| Sends::new(flags.channel, Sent::Request { text, timeout }, pace);
    node.sends.extend(flags.request.map(send));
    Ok((node, flags.common))
}

fn join(
    engine: &mut Engine,
    flags: MeshFlags,
    is_bridge: bool,
) -> Result<(Node, CommonFlags), Box<dyn Error>> {
    let (mut node, own) = (Node::new(ROUTE_MESH, &flags.common), &flags.common.connection.credentials);
    node.echo = flags.echo;
    let role = match flags.role {
        ObjectRole::None => wakeful::ObjectRole::None,
        ObjectRole::Client => wakeful::ObjectRole::Client,
        ObjectRole::Server => wakeful::ObjectRole::Server,
    };
    let generation = flags.generation.unwrap_or_else(random_generation);
    let mut options = MeshNode::new(flags.mesh.clone(), flags.rid.clone()).role(role).generation(generation);
    let listens = flags.bind.is_some();
    if let (Some(application), Some(completion)) = (flags.bind, flags.bind_completion) {
        options = options.listen(Lanes { application, completion });
    }
    if flags.common.no_shed_load {
        options = options.shed_load(false);
    }
    options = flags.common.connection.configure(options);
    options =
        flags.requests_per_member.map(u32::from).into_iter().fold(options, MeshNode::requests_per_member_max);
    options = flags.door.allowed().fold(options, MeshNode::allowed_keys);
    if let (Some(application), Some(completion)) = (flags.door.advertise.clone(), flags.advertise_completion)
    {
        options = options.advertised(Lanes { application, completion });
    }
    let serves: Vec<_> = flags.serve.into_iter().map(|each| (each.channel, each.weight)).collect();
    options =
        serves.iter().fold(options, |options, (channel, weight)| options.serve(channel.clone(), *weight));
    let targets = known(flags.connect, listens || is_bridge, flags.common.seconds)?;
    let bound = engine.join(targets.endpoints().into_iter().fold(options, MeshNode::peer))?;
    node.names = Some(Follower::mesh(engine, flags.mesh.clone(), targets)?);
    let key = own.public();
    node.registry = Registry::start(&flags.registry, own, || {
        let endpoint =
            bound.as_ref().map(|at| dialable(&at.application, flags.door.advertise, key)).transpose()?;
        let (rid, security) = (flags.rid.clone(), SecurityId::default());
        Ok(Part::Node(
            flags.mesh.clone(),
            NodeDescriptor { rid, generation, security, role, serves, endpoint },
        ))
    })?;
    if let Some(Lanes { application, completion }) = &bound {
        let identity = Some((&flags.rid, generation));
        listening(&mut node, flags.mesh.as_str(), identity, application, Some(completion), key);
    }
    let message = flags.send.map(|Addressed { channel, text }| (channel, Sent::Message(text)));
    let request = flags
        .request
        .map(|Addressed { channel, text }| (channel, Sent::Request { text, timeout: REPLY_TIMEOUT }));
    for (channel, what) in message.into_iter().chain(request) {
        let pace = (!flags.common.flood).then(|| Pace::new(node.lines.began, flags.every));
        node.sends.push(Sends::new(channel, what, pace).across(flags.mesh.clone()));
    }
    Ok((node, flags.common))
}

fn broadcast(engine: &mut Engine, flags: PublisherFlags) -> Result<(Node, CommonFlags), Box<dyn Error>> {
    let (mut node, own) = (Node::new(FANOUT, &flags.common), &flags.common.connection.credentials);
    let mut publisher = publisher_at(&flags.channel, &flags.bind);
    publisher = flags.common.connection.configure(publisher);
    publisher = flags.numbering.apply(publisher, Publisher::numbered, Publisher::classic);
    if flags.keep_latest {
        publisher = publisher.keep_latest();
    }
    publisher = flags.retain_latest.into_iter().fold(publisher, Publisher::retain_latest);
    publisher = flags.queue.bound(publisher, engine)?;
    publisher = flags.door.allowed().fold(publisher, Publisher::allowed_keys);
    let (bound, key) = (engine.bind_publisher(publisher)?, own.public());
    let (rid, generation) = (flags.rid.map_or_else(|| Rid::unique("publisher"), Ok)?, random_generation());
    node.registry = Registry::start(&flags.registry, own, || {
        let endpoint = dialable(&bound, flags.door.advertise, key)?;
        Ok(Part::Publisher(
            flags.channel.clone(),
            PublisherDescriptor { endpoint, rid: rid.clone(), generation },
        ))
    })?;
    let identity = flags.registry.is_given().then_some((&rid, generation));
    for each in engine.snapshot().publishers {
        listening(&mut node, flags.channel.as_str(), identity, &each.bound, None, key);
    }
    let pace = (!flags.common.flood).then(|| Pace::new(node.lines.began, flags.every));
    node.sends.extend(flags.publish.map(|record| Sends::new(flags.channel, Sent::Record(record), pace)));
    Ok((node, flags.common))
}

fn subscribe(
    engine: &mut Engine,
    flags: SubscriberFlags,
    is_bridge: bool,
) -> Result<(Node, CommonFlags), Box<dyn Error>> {
    let (mut node, own) = (Node::new(FANOUT, &flags.common), &flags.common.connection.credentials);
    node.records_left = flags.count;
    if flags.raw {
        node.lines.form = Form::payloads();
    }
    node.once = flags.once.then(|| Once::new(flags.connect.len()));
    let targets = resolved(flags.connect, is_bridge, flags.common.seconds)?;
    // Classic connections to two addresses of one publisher would bring each record twice. Only these flags refuse them.
    let targets =
        if flags.numbering.numbered || flags.once { targets.sticky() } else { targets.one_family() };
    let mut subscriber = Subscriber::new(flags.channel.clone());
    subscriber = flags.common.connection.configure(subscriber);
    subscriber = flags.numbering.apply(subscriber, Subscriber::numbered, Subscriber::classic);
    subscriber = flags.publisher_channel.into_iter().fold(subscriber, Subscriber::publisher_channel);
    if flags.keep_latest {
        subscriber = subscriber.keep_latest();
    }
    if flags.once {
        subscriber = subscriber.report_caught_up();
    }
    let subscriber = targets.endpoints().into_iter().fold(subscriber, Subscriber::publisher);
    node.registry = Registry::start(&flags.registry, own, || Ok(Part::Subscriber(flags.channel.clone())))?;
    node.names = Some(Follower::subscriber(engine, flags.channel, targets)?);
    let wanted = flags.subscribe.iter();
    engine.subscribe(wanted.fold(subscriber, |all, prefix| all.filter(prefix.as_bytes())))?;
    Ok((node, flags.common))
}

fn accept(engine: &mut Engine, flags: SessionsFlags) -> Result<(Node, CommonFlags), Box<dyn Error>> {
    let mut node = Node::new(STREAM, &flags.common);
    node.echo = flags.echo;
    let listener = SessionListener::new(flags.channel.clone(), flags.bind)
        .proxy_protocol(flags.proxy_protocol)
        .tcp_health_checks(flags.tcp_health_checks);
    let listener =
        flags.sessions_per_address.into_iter().fold(listener, SessionListener::sessions_per_address_max);
    let listener = flags.subprotocols.iter().fold(listener, |listener, name| listener.subprotocol(name));
    let listener =
        flags.common.connection.message_bytes.into_iter().fold(listener, SessionListener::payload_bytes_max);
    let listener = flags.origins.iter().fold(listener, |listener, origin| listener.allow_origin(origin));
    let listener = node.tls.settings()?.into_iter().fold(listener, SessionListener::tls);
    let endpoint = engine.listen_sessions(listener)?;
    listening(&mut node, flags.channel.as_str(), None, &endpoint, None, None);
    Ok((node, flags.common))
}

/// Reports where the node listens. Only a mesh node has an endpoint for completion lanes.
fn listening(
    node: &mut Node,
    name: &str,
    identity: Option<(&Rid, Generation)>,
    endpoint: &BindEndpoint,
    completion: Option<&BindEndpoint>,
    key: Option<PublicKey>,
) {
    let (rid, generation) = identity.unzip();
    let (generation, key) = (generation.map(Generation::get), key.map(|key| key.to_string()));
    let line = Line::Listening { generation, completion: completion.map(BindEndpoint::as_str), key };
    node.lines.endpoint(name, endpoint.as_str(), rid, line);
}

/// Returns a publisher that listens at all of `binds`, which must not be empty.
pub fn publisher_at(channel: &ChannelName, binds: &[BindEndpoint]) -> Publisher {
    let first = Publisher::new(channel.clone(), binds[0].clone());
    binds[1..].iter().cloned().fold(first, Publisher::also_bind)
}

/// Returns the endpoint to register.
pub fn dialable(
    bound: &BindEndpoint,
    advertised: Option<Endpoint>,
    key: Option<PublicKey>,
) -> Result<Endpoint, RegisterError> {
    let endpoint = advertised.or_else(|| Endpoint::try_from(bound).ok());
    Ok(with_key(endpoint.ok_or_else(|| RegisterError::NotDialable { endpoint: bound.clone() })?, key))
}
