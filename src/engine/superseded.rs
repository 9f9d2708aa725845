//! The earlier names of calls. They are not `#[deprecated]`, which would break a build that denies warnings.

use super::Engine;
use crate::endpoint::{BindEndpoint, Endpoint};
use crate::error::RegisterError;
use crate::name::{ChannelName, MeshName, TopologyName};
use crate::registration::fanout::Publisher;
use crate::registration::mesh::NodeEndpoint;
use crate::state::dial::descriptor::{NodeDescriptor, PublisherDescriptor};
use crate::state::topology::registry::Descriptors;

calls!(
    const HEADING: &str = "Superseded names";

    /// The earlier name of [`set_server_endpoints`](Self::set_server_endpoints).
    #[allow(clippy::missing_errors_doc)]
    pub fn set_servers(
        &mut self,
        channel: &ChannelName,
        endpoints: &[Endpoint],
    ) -> Result<(), RegisterError> {
        self.set_server_endpoints(channel, endpoints)
    }

    /// The earlier name of [`set_publisher_descriptors`](Self::set_publisher_descriptors).
    #[allow(clippy::missing_errors_doc)]
    pub fn set_publishers<'d>(
        &mut self,
        channel: &ChannelName,
        snapshot: impl Into<Descriptors<'d, PublisherDescriptor>>,
    ) -> Result<(), RegisterError> {
        self.set_publisher_descriptors(channel, snapshot)
    }

    /// The earlier name of [`set_node_endpoints`](Self::set_node_endpoints).
    #[allow(clippy::missing_errors_doc)]
    pub fn set_endpoints(
        &mut self,
        mesh: &MeshName,
        configuration: u64,
        endpoints: &[NodeEndpoint],
    ) -> Result<(), RegisterError> {
        self.set_node_endpoints(mesh, configuration, endpoints)
    }

    /// The earlier name of [`set_node_descriptors`](Self::set_node_descriptors).
    #[allow(clippy::missing_errors_doc)]
    pub fn set_descriptors<'d>(
        &mut self,
        mesh: &MeshName,
        snapshot: impl Into<Descriptors<'d, NodeDescriptor>>,
    ) -> Result<(), RegisterError> {
        self.set_node_descriptors(mesh, snapshot)
    }

    /// The earlier name of [`registry_unavailable`](Self::registry_unavailable).
    #[allow(clippy::missing_errors_doc)]
    pub fn store_unavailable(&mut self, topology: &TopologyName) -> Result<(), RegisterError> {
        self.registry_unavailable(topology)
    }
);

impl Engine {
    /// The earlier name of [`Engine::bind_publisher`]. It sends nothing.
    #[allow(clippy::missing_errors_doc)]
    pub fn broadcast(&mut self, publisher: Publisher) -> Result<BindEndpoint, RegisterError> {
        self.bind_publisher(publisher)
    }
}
