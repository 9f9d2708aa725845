//! Descriptors: what a host or its service registry says of a node, a server or a publisher. The handshake
//! checks an admission against them.

use std::hash::{DefaultHasher, Hash, Hasher};

use crate::endpoint::Endpoint;
use crate::name::{ChannelName, Generation, Rid, SecurityId, Weight};
use crate::wire::{Admission, ObjectRole, RejectReason};

/// The channels that a node serves, each with its weight.
pub(crate) type Serves = Vec<(ChannelName, Weight)>;

/// A service registry's entry for one mesh node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeDescriptor {
    /// The node's RID.
    pub rid: Rid,
    /// The node's lifecycle generation: one particular run of its process.
    pub generation: Generation,
    /// The security identity that the node must show. If this is empty, the node must show an empty one.
    pub security: SecurityId,
    /// The node's object role.
    pub role: ObjectRole,
    /// The channels that the node serves, each with its weight.
    pub serves: Vec<(ChannelName, Weight)>,
    /// The endpoint at which the node accepts application lanes; `None` if the node does not listen.
    pub endpoint: Option<Endpoint>,
}

impl Hash for NodeDescriptor {
    /// The order of the channels does not matter. So a registry may list them in any order.
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self { rid, generation, security, role, serves, endpoint } = self;
        (rid, generation, security, role, digest(serves), endpoint).hash(state);
    }
}

impl NodeDescriptor {
    /// Returns whether this node has the role [`ObjectRole::Client`] and serves no channel. Two such nodes
    /// need no connection (contract §3).
    pub(crate) fn is_bare_client(&self) -> bool {
        self.role == ObjectRole::Client && self.serves.is_empty()
    }
}

/// A service registry's entry for one server of a ClientServer channel.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ServerDescriptor {
    /// The endpoint at which the server accepts clients.
    pub endpoint: Endpoint,
    /// The server's RID.
    pub rid: Rid,
    /// The server's lifecycle generation: one particular run of its process.
    pub generation: Generation,
    /// The security identity that the server must show. An empty identity must match, too.
    pub security: SecurityId,
}

/// A service registry's entry for one publisher.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PublisherDescriptor {
    /// The endpoint at which the publisher publishes.
    pub endpoint: Endpoint,
    /// The publisher's RID.
    pub rid: Rid,
    /// The publisher's lifecycle generation.
    pub generation: Generation,
}

/// An endpoint to dial, and what the peer there must show.
pub(crate) type Wanted = (Endpoint, Expected);

/// The values that the peer must show in the handshake. `None` accepts any value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Expected {
    pub(crate) rid: Option<Rid>,
    pub(crate) generation: Option<Generation>,
    pub(crate) security: Option<SecurityId>,
}

impl Expected {
    /// Checks whether an admission is the expected one. The error is the reason for the reject.
    pub(crate) fn judge(&self, admission: &Admission<'_>) -> Result<(), RejectReason> {
        if self.rid.as_ref().is_some_and(|expected| expected.as_bytes() != admission.rid()) {
            return Err(RejectReason::IdentityMismatch);
        }
        if self.generation.is_some_and(|expected| expected != admission.generation()) {
            return Err(RejectReason::LifecycleGenerationStale);
        }
        if self.security.as_ref().is_some_and(|expected| expected.as_str() != admission.security()) {
            return Err(RejectReason::SecurityIdentityMismatch);
        }
        Ok(())
    }
}

/// Returns a hash of the entries that does not depend on their order. It is long enough that two lists of one
/// registry do not get the same hash by chance.
pub(in crate::state) fn digest<T: Hash>(entries: &[T]) -> u64 {
    let one = |entry: &T| {
        let mut hasher = DefaultHasher::new();
        entry.hash(&mut hasher);
        hasher.finish()
    };
    entries.iter().map(one).fold(entries.len() as u64, u64::wrapping_add)
}
