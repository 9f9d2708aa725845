//! Turns the flags of each role into a registration.

use std::error::Error;
use std::time::Duration;

use serde_json::json;
use wakeful::{Client, Engine, Lanes, MeshNode, NameError, Publisher, Rid, Server, SessionListener, Subscriber};

use crate::node::flags::{
    Addressed, ClientFlags, CommonFlags, MeshFlags, ObjectRole, PublisherFlags, Role, ServerFlags, SessionsFlags,
    SubscriberFlags,
};
use crate::node::host::{Node, Sends, Sent};
use crate::node::keys::AllowList;
use crate::node::lines::rid_text;
use crate::node::names::{Dialler, Names, Targets};
use crate::node::pace::Pace;

pub const CLIENT_SERVER: &str = "ClientServer";
pub const FANOUT: &str = "Fanout";
pub const STREAM: &str = "Stream";
const ROUTE_MESH: &str = "RouteMesh";

/// The time that a mesh node waits for a reply.
const REPLY_PATIENCE: Duration = Duration::from_secs(5);

/// Registers the role. Returns its host and the common flags.
pub fn begin(engine: &mut Engine, role: Role) -> Result<(Node, CommonFlags), Box<dyn Error>> {
    match role {
        Role::Server(flags) => serve(engine, flags),
        Role::Client(flags) => connect(engine, flags),
        Role::Mesh(flags) => join(engine, flags),
        Role::Publisher(flags) => broadcast(engine, flags),
        Role::Subscriber(flags) => subscribe(engine, flags),
        Role::Sessions(flags) => accept(engine, flags),
        Role::Keys => unreachable!("`keys` runs no node"),
    }
}

fn serve(engine: &mut Engine, flags: ServerFlags) -> Result<(Node, CommonFlags), Box<dyn Error>> {
    let mut node = Node::new(CLIENT_SERVER, &flags.common);
    node.echo = flags.echo;
    let rid = flags.rid.map_or_else(|| own_rid("server"), Ok)?;
    let mut server = Server::new(flags.channel.clone(), rid.clone(), flags.bind);
    if let Some(generation) = flags.generation {
        server = server.generation(generation);
    }
    if let Some(keys) = flags.common.keys.clone() {
        server = server.keys(keys);
    }
    if let Some(AllowList(allowed)) = flags.door.allow {
        server = server.allowed_keys(allowed);
    }
    let endpoint = engine.serve(server)?;
    listening(&mut node, flags.channel.as_str(), Some(&rid), endpoint.as_str(), None);
    Ok((node, flags.common))
}

fn connect(engine: &mut Engine, flags: ClientFlags) -> Result<(Node, CommonFlags), Box<dyn Error>> {
    let mut node = Node::new(CLIENT_SERVER, &flags.common);
    let rid = flags.rid.map_or_else(|| own_rid("client"), Ok)?;
    let mut client = Client::new(flags.channel.clone(), rid);
    if let Some(keys) = flags.common.keys.clone() {
        client = client.keys(keys);
    }
    let targets = known(flags.connect)?;
    engine.connect(targets.endpoints().into_iter().fold(client, Client::server))?;
    node.names = Names::follow(Dialler::Client(flags.channel.clone()), targets);
    let pace = (!flags.common.flood).then(|| Pace::new(node.lines.began, flags.every));
    let timeout = Duration::from_millis(flags.timeout);
    let send = |text| Sends::new(flags.channel, Sent::Request { text, timeout }, pace);
    node.sends.extend(flags.request.map(send));
    Ok((node, flags.common))
}

fn join(engine: &mut Engine, flags: MeshFlags) -> Result<(Node, CommonFlags), Box<dyn Error>> {
    let mut node = Node::new(ROUTE_MESH, &flags.common);
    node.echo = flags.echo;
    let mut options = MeshNode::new(flags.mesh.clone(), flags.rid.clone()).role(match flags.role {
        ObjectRole::None => wakeful::ObjectRole::None,
        ObjectRole::Client => wakeful::ObjectRole::Client,
        ObjectRole::Server => wakeful::ObjectRole::Server,
    });
    if let Some(generation) = flags.generation {
        options = options.generation(generation);
    }
    if let (Some(application), Some(completion)) = (flags.bind, flags.bind_completion) {
        options = options.listen(Lanes { application, completion });
    }
    if let Some(keys) = flags.common.keys.clone() {
        options = options.keys(keys);
    }
    if let Some(AllowList(allowed)) = flags.door.allow {
        options = options.allowed_keys(allowed);
    }
    options = flags.serve.into_iter().fold(options, |options, each| options.serve(each.channel, each.weight));
    let targets = known(flags.connect)?;
    let bound = engine.join(targets.endpoints().into_iter().fold(options, MeshNode::peer))?;
    node.names = Names::follow(Dialler::Node(flags.mesh.clone()), targets);
    if let Some(bound) = bound {
        let (endpoint, completion) = (bound.application.as_str(), bound.completion.as_str());
        listening(&mut node, flags.mesh.as_str(), Some(&flags.rid), endpoint, Some(completion));
    }
    let message = flags.send.map(|Addressed { channel, text }| (channel, Sent::Message(text)));
    let request = flags
        .request
        .map(|Addressed { channel, text }| (channel, Sent::Request { text, timeout: REPLY_PATIENCE }));
    for (channel, what) in message.into_iter().chain(request) {
        let pace = (!flags.common.flood).then(|| Pace::new(node.lines.began, flags.every));
        node.sends.push(Sends::new(channel, what, pace).across(flags.mesh.clone()));
    }
    Ok((node, flags.common))
}

fn broadcast(engine: &mut Engine, flags: PublisherFlags) -> Result<(Node, CommonFlags), Box<dyn Error>> {
    let mut node = Node::new(FANOUT, &flags.common);
    let mut publisher = Publisher::new(flags.channel.clone(), flags.bind);
    if let Some(keys) = flags.common.keys.clone() {
        publisher = publisher.keys(keys);
    }
    if let Some(AllowList(allowed)) = flags.door.allow {
        publisher = publisher.allowed_keys(allowed);
    }
    let endpoint = engine.broadcast(publisher)?;
    listening(&mut node, flags.channel.as_str(), None, endpoint.as_str(), None);
    let pace = (!flags.common.flood).then(|| Pace::new(node.lines.began, flags.every));
    node.sends.extend(flags.publish.map(|record| Sends::new(flags.channel, Sent::Record(record), pace)));
    Ok((node, flags.common))
}

fn subscribe(engine: &mut Engine, flags: SubscriberFlags) -> Result<(Node, CommonFlags), Box<dyn Error>> {
    let mut node = Node::new(FANOUT, &flags.common);
    let targets = known(flags.connect)?;
    let mut subscriber = Subscriber::new(flags.channel.clone());
    if let Some(keys) = flags.common.keys.clone() {
        subscriber = subscriber.keys(keys);
    }
    let subscriber = targets.endpoints().into_iter().fold(subscriber, Subscriber::publisher);
    node.names = Names::follow(Dialler::Subscriber(flags.channel), targets);
    let wanted = flags.subscribe.iter();
    engine.subscribe(wanted.fold(subscriber, |all, prefix| all.filter(prefix.as_bytes())))?;
    Ok((node, flags.common))
}

fn accept(engine: &mut Engine, flags: SessionsFlags) -> Result<(Node, CommonFlags), Box<dyn Error>> {
    let mut node = Node::new(STREAM, &flags.common);
    node.echo = flags.echo;
    let endpoint = engine.listen_sessions(SessionListener::new(flags.channel.clone(), flags.bind))?;
    listening(&mut node, flags.channel.as_str(), None, endpoint.as_str(), None);
    Ok((node, flags.common))
}

/// Resolves the names at the start. A name that does not resolve is an error only if no other name resolves.
/// Otherwise it is resolved again later.
fn known(texts: Vec<String>) -> Result<Targets, Box<dyn Error>> {
    let mut targets = Targets::new(texts);
    targets.look_up(wakeful::resolve);
    match &targets.failure {
        Some(failure) if targets.endpoints().is_empty() => return Err(failure.as_str().into()),
        Some(failure) => eprintln!("{failure}"),
        None => {}
    }
    Ok(targets)
}

/// Reports where the node listens. Only a mesh node has an endpoint for completion lanes.
fn listening(node: &mut Node, name: &str, rid: Option<&Rid>, endpoint: &str, completion: Option<&str>) {
    let line = json!({
        "topology": node.lines.topology, "name": name, "rid": rid.map(rid_text),
        "endpoint": endpoint, "completion": completion, "key": node.key.map(|key| key.to_string()),
    });
    node.lines.print("listening", line);
}

fn own_rid(role: &str) -> Result<Rid, NameError> {
    Rid::new(format!("{role}-{}", std::process::id()))
}
