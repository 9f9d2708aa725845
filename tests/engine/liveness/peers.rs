//! A raw peer behind the shared socket of the engine under test. It works the same for a server and for a
//! mesh node.

use wakeful::{Config, Endpoint};
use wakeful_testkit::mesh::application;
use wakeful_testkit::raw::{Raw, ack, channel_send};
use wakeful_testkit::raw_mesh::{APPLICATION, RawNode, host, node_send};
use wakeful_testkit::{CHANNEL, Node, ms};

/// The owner of the shared socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Server,
    Mesh,
}

/// Creates a node that listens and returns its endpoint.
pub fn listening(kind: Kind, config: Config) -> (Node, Endpoint) {
    match kind {
        Kind::Server => Node::server_with(config, "node"),
        Kind::Mesh => {
            let (node, bound) = Node::join_with(config, host("node"));
            (node, application(&bound.unwrap()))
        }
    }
}

pub enum Peer {
    Client(Raw),
    Node(RawNode),
}

impl Peer {
    /// Creates a peer that is ready. It has not yet answered the engine's first probe.
    pub fn join(kind: Kind, name: &str, at: &Endpoint, node: &mut Node) -> Self {
        match kind {
            Kind::Server => Self::Client(Raw::join(name, at, node)),
            Kind::Mesh => Self::Node(RawNode::enter(name, at, node)),
        }
    }

    pub fn message(&self, payload: &[u8]) -> bool {
        match self {
            Self::Client(raw) => raw.try_send(&channel_send(CHANNEL), &[payload]),
            Self::Node(raw) => {
                raw.lanes[APPLICATION].as_ref().is_some_and(|lane| lane.try_send(&node_send(), &[payload]))
            }
        }
    }

    /// Returns the ids of the probes received since the last call.
    pub fn probes(&mut self) -> Vec<u64> {
        match self {
            Self::Client(raw) => {
                raw.poll();
                raw.probes()
            }
            Self::Node(raw) => {
                raw.poll();
                raw.probes()
            }
        }
    }

    pub fn ack(&self, id: u64) {
        match self {
            Self::Client(raw) => raw.send(&ack(id), &[]),
            Self::Node(raw) => raw.send(APPLICATION, &ack(id), &[]),
        }
    }

    /// Closes the transport without an orderly close.
    pub fn kill(&mut self) {
        match self {
            Self::Client(raw) => raw.kill(),
            Self::Node(raw) => raw.kill(),
        }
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
        let begin = std::time::Instant::now();
        while !self.answer() {
            assert!(begin.elapsed() < ms(5_000), "no probe in 5 s");
            std::thread::yield_now();
        }
    }
}
