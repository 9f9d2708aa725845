//! Shared parts of the RouteMesh tests: nodes of one mesh on loopback, driven in virtual time.

use crate::Config;
use wakeful::{
    BindEndpoint, ChannelName, Endpoint, Engine, Lanes, MeshName, MeshNode, NodeDescriptor, ObjectRole,
    Outbox, OwnedEvent, SecurityId, Weight,
};

use super::{Node, generation, rid, seeded, tcp, until};

pub const MESH: &str = "lobby";

pub fn mesh() -> MeshName {
    MeshName::new(MESH).unwrap()
}

pub fn weight(weight: u32) -> Weight {
    Weight::new(weight).unwrap()
}

pub fn named(channel: &str) -> ChannelName {
    ChannelName::new(channel).unwrap()
}

/// Creates a node of the usual mesh that neither listens, dials nor serves.
pub fn plain(name: &str) -> MeshNode {
    MeshNode::new(mesh(), rid(name))
}

/// Creates a node of the usual mesh that listens on loopback.
pub fn listening(name: &str) -> MeshNode {
    let any = || "tcp://127.0.0.1:0".parse().unwrap();
    plain(name).listen(Lanes { application: any(), completion: any() })
}

/// Returns the endpoint where a node accepts application lanes.
pub fn application(bound: &Lanes<BindEndpoint>) -> Endpoint {
    Endpoint::try_from(&bound.application).unwrap()
}

impl Node {
    /// Creates an engine with this mesh node. Returns the endpoints where the node listens, if it does.
    pub fn join(node: MeshNode) -> (Self, Option<Lanes<BindEndpoint>>) {
        Self::join_with(seeded(), node)
    }

    pub fn join_with(config: Config, node: MeshNode) -> (Self, Option<Lanes<BindEndpoint>>) {
        let mut engine = Self::with(config);
        let bound = engine.engine.join(node).unwrap();
        for lane in bound.iter().flat_map(|lanes| [&lanes.application, &lanes.completion]) {
            tcp::claim(lane.as_str());
        }
        (engine, bound)
    }

    /// Creates an engine with a node that listens. Returns its application endpoint.
    pub fn listens(node: MeshNode) -> (Self, Endpoint) {
        let (node, bound) = Self::join(node);
        (node, application(&bound.unwrap()))
    }

    pub fn outbox(&mut self) -> Outbox<'_> {
        self.engine.outbox()
    }

    /// Returns the RIDs of the ready peers, sorted.
    pub fn peers(&self) -> Vec<String> {
        let snapshot = self.engine.snapshot();
        let ready = snapshot.connections.iter().filter(|each| each.state == wakeful::RouteState::Ready);
        let mut rids: Vec<String> = ready.map(|each| each.peer.rid().to_string()).collect();
        rids.sort();
        rids
    }
}

/// Creates two ready nodes: "a" dials "b", which listens and serves "work". Their events so far are
/// discarded.
pub fn mesh_pair() -> (Node, Node) {
    mesh_pair_with(Node::new())
}

/// Does the same as [`mesh_pair`], with this node as `a`.
pub fn mesh_pair_with(mut a: Node) -> (Node, Node) {
    let (mut b, at) = Node::listens(listening("b").serve(named("work"), weight(100)));
    a.engine.join(plain("a").peer(at)).unwrap();
    until(&mut [&mut a, &mut b], "both ready", |nodes| nodes.iter().all(|node| node.ready_peers() == 1));
    super::settle(&mut [&mut a, &mut b]);
    a.events();
    b.events();
    (a, b)
}

/// Counts the events that `wanted` accepts.
pub fn count(events: &[OwnedEvent], wanted: impl Fn(&OwnedEvent) -> bool) -> usize {
    events.iter().filter(|event| wanted(event)).count()
}

/// Returns the kinds of these events in order. A lost peer has its reason.
pub fn kinds(events: &[OwnedEvent]) -> Vec<&'static str> {
    let kind = |event: &OwnedEvent| match event {
        OwnedEvent::Admitted { .. } => "admitted",
        OwnedEvent::Ready { .. } => "ready",
        OwnedEvent::Lost { reason, .. } => reason.name(),
        OwnedEvent::Message { .. } => "message",
        OwnedEvent::Disconnected { .. } => "disconnected",
        _ => "other",
    };
    events.iter().map(kind).collect()
}

/// Puts a host into the state with this number, if the host's current state allows that. `Stopped` has no
/// number. Every number above 3 means serving.
pub fn enter_state(engine: &mut Engine, number: usize) {
    let _ = match number {
        0 => engine.drain(None),
        1 => engine.relocate(None),
        2 => engine.prepare(),
        3 => engine.fail(),
        _ => engine.resume(),
    };
}

/// Describes a node that has no security identity and no role, and serves nothing.
pub fn node_descriptor(name: &str, run: u64, endpoint: Option<Endpoint>) -> NodeDescriptor {
    let (security, role, serves) = (SecurityId::default(), ObjectRole::None, Vec::new());
    NodeDescriptor { rid: rid(name), generation: generation(run), security, role, serves, endpoint }
}
