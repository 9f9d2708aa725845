//! The host's view of a publisher.

use std::fmt;
use std::sync::Arc;

use crate::endpoint::Endpoint;
use crate::name::{ChannelName, Generation, Rid};
use crate::tls::PeerCertificate;

/// A publisher, as its subscriber knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublisherInfo {
    pub(crate) channel: ChannelName,
    pub(crate) endpoint: Endpoint,
    pub(crate) rid: Option<Rid>,
    pub(crate) generation: Option<Generation>,
    pub(crate) certificate: Option<Arc<PeerCertificate>>,
    pub(crate) keeps_latest: bool,
    pub(crate) has_backpressure: bool,
}

impl fmt::Display for PublisherInfo {
    /// Writes the channel and the endpoint: `ticks at tcp://127.0.0.1:5556`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.channel, self.endpoint)
    }
}

impl PublisherInfo {
    /// Returns the channel that the publisher publishes on.
    pub fn channel(&self) -> &ChannelName {
        &self.channel
    }

    /// Returns the endpoint at which the publisher publishes.
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Returns the publisher's verified certificate; `None` without TLS. **Needs the feature `tls`.**
    #[cfg(feature = "tls")]
    pub fn certificate(&self) -> Option<&PeerCertificate> {
        self.certificate.as_deref()
    }

    /// Returns whether the subscriber wants only [the newest record](crate::Subscriber::keep_latest) of each topic. A queue of the
    /// host should then do the same, and call [`note_skipped`](crate::Outbox::note_skipped).
    pub fn keeps_latest(&self) -> bool {
        self.keeps_latest
    }

    /// Returns whether the subscriber has [`backpressure`](crate::Subscriber::backpressure). A full queue of the host should then
    /// pause the subscriber, and discard nothing.
    pub fn has_backpressure(&self) -> bool {
        self.has_backpressure
    }

    /// Returns the publisher's RID, if a descriptor named it.
    pub fn rid(&self) -> Option<&Rid> {
        self.rid.as_ref()
    }

    /// Returns the publisher's lifecycle generation, if a descriptor named it.
    pub fn generation(&self) -> Option<Generation> {
        self.generation
    }
}
