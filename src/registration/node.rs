//! What a server, a client and a mesh node say of themselves in their admissions.

use super::credentials::Credentials;
use crate::config::MESSAGE_BYTES_DEFAULT;
use crate::endpoint::Endpoint;
use crate::name::{ChannelName, Generation, Rid, SecurityId, Weight};
use crate::protocol::transfer::credit;
use crate::rng::random;
use crate::state::Core;
use crate::wire::{AdmissionBody, Identity, Service};

#[derive(Debug, Clone)]
pub(super) struct Node {
    pub(super) rid: Rid,
    pub(super) generation: Generation,
    pub(super) security: SecurityId,
    /// The host's `message_bytes_max`.
    pub(super) chosen_bytes_max: Option<u32>,
    pub(super) credentials: Credentials,
}

impl Node {
    pub(super) fn new(rid: Rid) -> Self {
        // The draw is zero once in 2^64 times. Zero is not a valid generation, so `FIRST` replaces it.
        let generation = Generation::new(random()).unwrap_or(Generation::FIRST);
        Self {
            rid,
            generation,
            security: SecurityId::default(),
            chosen_bytes_max: None,
            credentials: Credentials::default(),
        }
    }

    /// Returns the limit on records, or 0 for none.
    pub(super) fn bytes_max(&self) -> u32 {
        self.chosen_bytes_max.unwrap_or(MESSAGE_BYTES_DEFAULT)
    }

    pub(super) fn body(
        &self,
        core: &Core,
        service: Service,
        endpoint: Option<Endpoint>,
        channels: Vec<(ChannelName, Weight)>,
    ) -> AdmissionBody {
        let extensions =
            credit::extensions(&core.config, self.bytes_max(), matches!(service, Service::RouteMesh { .. }));
        let (rid, generation, security) = (self.rid.clone(), self.generation, self.security.clone());
        AdmissionBody::new(
            Identity { service, rid, generation, security, endpoint },
            core.host.state,
            channels,
            extensions,
        )
        .expect("at most `SERVES_MAX` channels, each named once, always fit an admission")
    }
}

/// Defines the methods of the builders that have a [`Node`].
macro_rules! says_of_itself {
    ($end:ident) => {
        impl $end {
            /// Sets the generation, by which peers tell a restarted process from its predecessor. It must differ at
            /// each start. Default: random.
            pub fn generation(mut self, generation: Generation) -> Self {
                self.node.generation = generation;
                self
            }

            /// Sets the security identity that this end shows to its peers.
            pub fn security(mut self, security: SecurityId) -> Self {
                self.node.security = security;
                self
            }

            /// Sets this end's own keys. All its connections are then encrypted with CURVE. The linked ZeroMQ
            /// must have CURVE.
            pub fn keys(mut self, keys: KeyPair) -> Self {
                self.node.credentials.keys = Some(keys);
                self
            }

            /// Sets the [`Secret`] that all ends share. It authenticates peers, but encrypts nothing.
            ///
            /// A listener with a secret counts every failed handshake in `secrets_refused`, except for failures of
            /// TLS and, on the direct transport, health checks that close without sending a byte.
            pub fn secret(mut self, secret: Secret) -> Self {
                self.node.credentials.secret = Some(secret);
                self
            }

            /// Sets the largest record that this end accepts, header and parts together, in bytes. Default 256 MiB. 0 means no
            /// limit. Any other limit must be at least [`MESSAGE_BYTES_MIN`](crate::MESSAGE_BYTES_MIN). The peers
            /// learn the limit and refuse to send larger records. A peer that sends one anyway loses its
            /// connection.
            ///
            /// To a peer with flow control, a large record travels in fragments between which probes pass. To
            /// any other peer, it must arrive within 10 s, or the connection ends.
            ///
            /// A foreign mesh node learns the limit only if it reads that extension. A mesh node also limits the
            /// ZeroMQ frames of unauthenticated peers to this size, or to 1 MiB if that is more.
            #[doc(alias = "ZMQ_MAXMSGSIZE")]
            pub fn message_bytes_max(mut self, bytes: u32) -> Self {
                self.node.chosen_bytes_max = Some(bytes);
                self
            }
        }
    };
}
pub(super) use says_of_itself;
