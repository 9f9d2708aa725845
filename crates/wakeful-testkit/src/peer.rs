//! A raw peer of ClientServer or of a mesh, for tests that run the same in both.

use std::time::Duration;

use wakeful::{Client, Endpoint, RequestId, SendError};

use crate::mesh::{application, mesh};
use crate::raw::{
    self, APPLICATION, Admission, COMPLETION, Raw, RawNode, Seen, ack, channel_request, channel_send, head,
    host, node_request, node_send,
};
use crate::{CHANNEL, Config, Node, channel, rid};

/// The topology.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    ClientServer,
    Mesh,
}

pub const KINDS: [Kind; 2] = [Kind::ClientServer, Kind::Mesh];

impl Kind {
    /// Returns the value that holds for this topology.
    pub fn choose<T>(self, client_server: T, mesh: T) -> T {
        if self == Self::Mesh { mesh } else { client_server }
    }
}

/// Creates a node that listens and returns its endpoint.
pub fn listening(kind: Kind, config: Config) -> (Node, Endpoint) {
    match kind {
        Kind::ClientServer => Node::server_with(config, "node"),
        Kind::Mesh => {
            let (node, bound) = Node::join_with(config, host("node"));
            (node, application(&bound.unwrap()))
        }
    }
}

/// Creates a node that dials these endpoints.
pub fn dialling(kind: Kind, config: Config, peers: impl IntoIterator<Item = Endpoint>) -> Node {
    let peers = peers.into_iter();
    if kind == Kind::Mesh {
        return Node::join_with(config, peers.fold(host("node"), wakeful::MeshNode::peer)).0;
    }
    let mut node = Node::with(config);
    node.engine.connect(peers.fold(Client::new(channel(), rid("node")), Client::server)).unwrap();
    node
}

/// Its methods are those of [`Raw`]. In a mesh, each record uses the lane that its command belongs on.
#[allow(clippy::large_enum_variant, reason = "a test has few peers")]
pub enum Peer {
    ClientServer(Raw),
    Mesh(RawNode),
}

/// Evaluates the first expression for ClientServer, and the last for a mesh.
macro_rules! either {
    ($peer:expr, $raw:ident => $both:expr) => {
        either!($peer, $raw => $both, $both)
    };
    ($peer:expr, $raw:ident => $client_server:expr, $mesh:expr) => {
        match $peer {
            Peer::ClientServer($raw) => $client_server,
            Peer::Mesh($raw) => $mesh,
        }
    };
}

fn leg(command: u8) -> usize {
    if matches!(command, raw::REPLY | raw::UPDATE) { COMPLETION } else { APPLICATION }
}

impl Peer {
    /// Creates a peer that is ready. It has not yet answered the engine's first probe.
    pub fn join(kind: Kind, name: &str, at: &Endpoint, node: &mut Node) -> Self {
        match kind {
            Kind::ClientServer => Self::ClientServer(Raw::join(name, at, node)),
            Kind::Mesh => Self::Mesh(RawNode::enter(name, at, node)),
        }
    }

    /// Creates a peer that dials and has sent only its first hello.
    pub fn greeting(kind: Kind, name: &str, at: &Endpoint) -> Self {
        let peer = match kind {
            Kind::ClientServer => Self::ClientServer(Raw::client(name, at)),
            Kind::Mesh => Self::Mesh(RawNode::dialling(name, at)),
        };
        peer.introduce(raw::HELLO);
        peer
    }

    pub fn listening(kind: Kind, name: &str) -> Self {
        match kind {
            Kind::ClientServer => Self::ClientServer(Raw::server(name)),
            Kind::Mesh => Self::Mesh(RawNode::listening(name)),
        }
    }

    pub fn kind(&self) -> Kind {
        either!(self, _raw => Kind::ClientServer, Kind::Mesh)
    }

    /// Returns the endpoint where this peer listens, or that it dialled.
    pub fn endpoint(&self) -> Endpoint {
        either!(self, raw => &raw.endpoint, &raw.lanes[APPLICATION].as_ref().unwrap().endpoint).clone()
    }

    pub fn admission(&mut self) -> &mut Admission {
        either!(self, raw => &mut raw.admission)
    }

    /// Sends this peer's admission in a first hello or admit.
    pub fn introduce(&self, command: u8) {
        self.send(&head(command, &either!(self, raw => raw.admission.bytes(), raw.body(APPLICATION))), &[]);
    }

    pub fn hello(&mut self, node: &mut Node) -> Admission {
        either!(self, raw => raw.hello(node), raw.hello(node, APPLICATION))
    }

    /// Waits for the engine's next connection, admits it, and waits until it is ready.
    pub fn accept(&mut self, node: &mut Node) {
        if let Self::ClientServer(raw) = self {
            raw.hello(node);
        }
        either!(self, raw => raw.admit(node));
    }

    pub fn send(&self, head: &[u8], parts: &[&[u8]]) {
        either!(self, raw => raw.send(head, parts), raw.send(leg(head[3]), head, parts));
    }

    pub fn try_send(&self, head: &[u8], parts: &[&[u8]]) -> bool {
        match self {
            Self::ClientServer(raw) => raw.try_send(head, parts),
            Self::Mesh(raw) => {
                raw.lanes[leg(head[3])].as_ref().is_some_and(|lane| lane.try_send(head, parts))
            }
        }
    }

    pub fn message(&self, payload: &[u8]) -> bool {
        self.try_send(&either!(self, _raw => channel_send(CHANNEL), node_send()), &[payload])
    }

    pub fn request(&self, number: u64) {
        self.send(&self.kind().choose(channel_request(number, CHANNEL), node_request(number)), &[b"?"]);
    }

    /// Makes `node` send a request: to this node in a mesh, and otherwise to the usual channel.
    pub fn ask(&self, node: &mut Node, text: &[u8], timeout: Duration) -> Result<RequestId, SendError> {
        match self {
            Self::ClientServer(_) => node.outbox().request(&channel(), &[text], timeout),
            Self::Mesh(raw) => node.outbox().request((&mesh(), &rid(&raw.admission.rid)), &[text], timeout),
        }
    }

    /// Waits for the next request of [`Peer::ask`].
    pub fn asked(&mut self, node: &mut Node) -> Seen {
        self.wait(node, self.kind().choose(raw::CHANNEL_REQUEST, raw::NODE_REQUEST))
    }

    /// Takes the correlations of all received requests of [`Peer::ask`].
    pub fn requests(&mut self) -> Vec<u64> {
        self.taken(self.kind().choose(raw::CHANNEL_REQUEST, raw::NODE_REQUEST))
            .iter()
            .map(Seen::number)
            .collect()
    }

    pub fn wait(&mut self, node: &mut Node, command: u8) -> Seen {
        either!(self, raw => raw.wait(node, command), raw.wait(node, leg(command), command))
    }

    pub fn taken(&mut self, command: u8) -> Vec<Seen> {
        either!(self, raw => raw.poll());
        either!(self, raw => raw.taken(command), raw.lane(leg(command)).taken(command))
    }

    pub fn sync(&mut self, node: &mut Node) {
        either!(self, raw => raw.sync(node));
    }

    /// Waits until all replies of either end have arrived. In a mesh, the engine counts one more late reply.
    pub fn sync_replies(&mut self, node: &mut Node) {
        either!(self, raw => raw.sync(node), raw.sync_completion(node));
    }

    pub fn update(&mut self, state: u8) {
        either!(self, raw => raw.update(state));
    }

    /// Says that this peer stops. A mesh node also answers the engine's last probe.
    pub fn stop(&mut self, node: &mut Node) {
        match self {
            Self::ClientServer(raw) => raw.update(raw::STOPPED),
            Self::Mesh(raw) => raw.stop(node),
        }
    }

    /// Returns the ids of the probes received since the last call.
    pub fn probes(&mut self) -> Vec<u64> {
        self.taken(raw::PROBE).iter().map(Seen::number).collect()
    }

    pub fn ack(&self, id: u64) {
        self.send(&ack(id), &[]);
    }

    /// Closes the transport without an orderly close.
    pub fn kill(&mut self) {
        either!(self, raw => raw.kill());
    }

    /// Answers every received probe. Returns whether there was one.
    pub fn answer(&mut self) -> bool {
        let probes = self.probes();
        for &id in &probes {
            self.ack(id);
        }
        !probes.is_empty()
    }

    /// Waits in real time until a probe arrives, and answers it.
    pub fn answer_next(&mut self) {
        crate::wait_until("a probe", || self.answer());
    }
}
