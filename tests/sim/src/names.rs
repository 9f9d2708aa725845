//! The names, endpoints and registry entries of the nodes of a run.

use wakeful::{
    ChannelName, Endpoint, Generation, MeshName, NodeDescriptor, ObjectRole, PublisherDescriptor,
    Registration, Rid, SecurityId, ServerDescriptor, Weight,
};

use crate::fuzz::FUZZER;

/// The number of an endpoint at which nobody listens.
pub const NOBODY: usize = 90;

/// Returns the number at the beginning of a record.
pub fn number_in(payload: &[u8]) -> Option<u64> {
    payload.first_chunk().map(|bytes| u64::from_be_bytes(*bytes))
}

/// Returns the number in a RID like `n3`. All other RIDs are those of fuzzers.
pub fn number_of(rid: &Rid) -> usize {
    let digits = rid.as_bytes().strip_prefix(b"n").and_then(|digits| std::str::from_utf8(digits).ok());
    digits.and_then(|digits| digits.parse().ok()).unwrap_or(FUZZER)
}

/// Returns the number of the node that listens at an endpoint like `tcp://10.0.0.3:5000`.
pub fn node_at(endpoint: &Endpoint) -> usize {
    let host = endpoint.as_str().rsplit('.').next().unwrap();
    host.split(':').next().unwrap().parse().unwrap()
}

pub fn endpoint(node: usize) -> Endpoint {
    format!("tcp://10.0.0.{node}:5000").parse().unwrap()
}

/// Returns the endpoint of the server that a mesh node has for guests.
pub fn guests_endpoint(node: usize) -> Endpoint {
    format!("tcp://10.0.0.{node}:5002").parse().unwrap()
}

pub fn channel() -> ChannelName {
    ChannelName::new("orders").unwrap()
}

/// Returns the registration at the front of a gateway.
pub fn front() -> Registration {
    Registration::Server(channel())
}

/// Returns the channel behind a gateway.
pub fn stock() -> ChannelName {
    ChannelName::new("stock").unwrap()
}

pub fn mesh() -> MeshName {
    MeshName::new("lobby").unwrap()
}

pub fn work() -> ChannelName {
    ChannelName::new("work").unwrap()
}

pub fn rid(node: usize) -> Rid {
    Rid::new(format!("n{node}")).unwrap()
}

/// An entry of the service registry.
#[derive(Debug, Clone, Copy)]
pub struct Entry {
    pub node: usize,
    pub generation: u64,
}

impl Entry {
    pub fn generation(&self) -> Generation {
        Generation::new(self.generation).unwrap()
    }

    pub fn mesh_node(&self) -> NodeDescriptor {
        NodeDescriptor {
            rid: rid(self.node),
            generation: self.generation(),
            security: SecurityId::default(),
            role: ObjectRole::None,
            serves: vec![(work(), Weight::new(100).unwrap())],
            endpoint: Some(endpoint(self.node)),
        }
    }

    pub fn server(&self) -> ServerDescriptor {
        let (endpoint, rid, generation) = (endpoint(self.node), rid(self.node), self.generation());
        ServerDescriptor { endpoint, rid, generation, security: SecurityId::default() }
    }

    pub fn publisher(&self) -> PublisherDescriptor {
        PublisherDescriptor {
            endpoint: endpoint(self.node),
            rid: rid(self.node),
            generation: self.generation(),
        }
    }
}
