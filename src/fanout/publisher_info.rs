//! The host's view of a publisher.

use std::fmt;
use std::sync::Arc;

use super::feed::Batch;
use crate::endpoint::Endpoint;
use crate::name::{ChannelName, Generation, Rid};
use crate::tls::PeerCertificate;
use crate::wire::numbered::Sequence;

/// A publisher, as its subscriber knows it. It equals that of an earlier run at the same endpoint.
#[derive(Debug, Clone, Eq)]
pub struct PublisherInfo {
    pub(crate) channel: ChannelName,
    pub(crate) endpoint: Endpoint,
    pub(crate) rid: Option<Rid>,
    pub(crate) generation: Option<Generation>,
    pub(crate) certificate: Option<Arc<PeerCertificate>>,
    pub(crate) keeps_latest: bool,
    pub(crate) has_backpressure: bool,
    /// Set if the connection is numbered.
    pub(crate) run: Option<u64>,
}

impl PartialEq for PublisherInfo {
    fn eq(&self, other: &Self) -> bool {
        let Self { channel, endpoint, rid, generation, certificate, keeps_latest, has_backpressure, run: _ } =
            self;
        (channel, endpoint, rid, generation)
            == (&other.channel, &other.endpoint, &other.rid, &other.generation)
            && (certificate, *keeps_latest, *has_backpressure)
                == (&other.certificate, other.keeps_latest, other.has_backpressure)
    }
}

impl fmt::Display for PublisherInfo {
    /// Writes the channel and the endpoint: `ticks at tcp://127.0.0.1:5556`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.channel, self.endpoint)
    }
}

impl PublisherInfo {
    /// Returns the sequence of its record with this number.
    #[inline]
    pub(crate) fn sequence(&self, number: u64) -> Option<Sequence> {
        self.run.filter(|_| number != Batch::UNNUMBERED).map(|run| Sequence { run, number })
    }

    /// Returns whether the connection carries sequence numbers, so that the subscriber reports [gaps](crate::Event::Gap). That
    /// takes two ends on the direct transport, or [`numbered`](crate::Subscriber::numbered).
    pub fn reports_gaps(&self) -> bool {
        self.run.is_some()
    }

    /// Returns the subscriber's channel. That is also the publisher's, unless
    /// [`publisher_channel`](crate::Subscriber::publisher_channel) names another.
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
