//! What the publishers of this host know of their subscribers. Only the direct transport knows anything.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use super::Snapshot;
use crate::io::SubscriberCounts;
use crate::name::{ChannelName, TopologyName};
use crate::protocol::fanout::publishing;
use crate::state::Core;
use crate::state::topology::TopologyEnd;
use crate::tls::PeerCertificate;

/// A subscriber of one of this host's publishers.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SubscriberStatus {
    /// The channel.
    pub topology: TopologyName,
    /// The address that its connection comes from; `None` on an `ipc://` path.
    pub remote: Option<IpAddr>,
    /// The number of its filters, without the one for the beacon.
    pub filters: usize,
    /// The records and heartbeats that wait, because its socket is full.
    pub queued: usize,
    /// The records that the publisher has dropped for it, because its queue was full, too.
    pub dropped: u64,
    /// Whether its queue makes [`try_publish`](crate::Outbox::try_publish) refuse the topics of its filters.
    pub is_full: bool,
    /// Whether its bytes move through [shared memory](crate::EngineBuilder::shared_memory_bytes_max).
    pub has_shared_memory: bool,
    certificate: Option<Arc<PeerCertificate>>,
}

#[cfg(feature = "tls")]
impl SubscriberStatus {
    /// Returns its verified certificate; `None` without TLS, or if the publisher did not get one.
    /// **Needs the feature `tls`.**
    pub fn certificate(&self) -> Option<&PeerCertificate> {
        self.certificate.as_deref()
    }
}

/// Whom a record of one topic would reach now. To lose nothing to a slow subscriber, use
/// [`try_publish`](crate::Outbox::try_publish).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reach {
    /// The subscribers with a filter that matches the topic.
    pub subscribers: usize,
    /// The most records that wait for one of them, because its socket is full.
    pub queued: usize,
}

impl Reach {
    pub(crate) fn of(core: &Core, channel: &ChannelName, topic: &[u8]) -> Option<Self> {
        let (subscribers, queued) = core.io.reach(publishing::socket_id(core, channel)?, topic)?;
        Some(Self { subscribers, queued })
    }
}

/// The sockets of an engine's transport, without those of sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sockets {
    /// How many are open, or still send their last records.
    pub open: usize,
    /// How many connections of subscribers were reset, as when a subscriber ends with unread records. Only the direct
    /// transport counts this.
    pub reset: u64,
}

impl Sockets {
    pub(crate) fn of(core: &Core) -> Self {
        Self { open: core.io.sockets(), reset: core.io.resets() }
    }
}

impl Snapshot {
    pub(super) fn take_subscribers(&mut self, core: &Core, limit: usize) {
        self.subscribers.clear();
        for (index, topology) in core.topologies.iter() {
            let TopologyEnd::Publisher { socket, state, .. } = &topology.end else { continue };
            let (dropped, all) =
                core.table.socket(*socket).and_then(|socket| core.io.subscribers(socket.id)).unzip();
            if let Some(place) = self.place_of(index) {
                self.topologies[place].dropped = dropped.or(state.dropped);
            }
            for SubscriberCounts { remote, filters, queued, dropped, is_full, has_rings, certificate } in
                all.into_iter().flatten()
            {
                if self.subscribers.len() == limit {
                    self.left_out.subscribers += 1;
                } else {
                    let topology = topology.name.clone();
                    self.subscribers.push(SubscriberStatus {
                        topology,
                        remote,
                        filters,
                        queued,
                        dropped,
                        is_full,
                        has_shared_memory: has_rings,
                        certificate,
                    });
                }
            }
        }
    }
}

impl fmt::Display for SubscriberStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topology, remote, filters, queued, dropped, is_full, .. } = self;
        write!(f, "{topology}: subscriber")?;
        remote.map_or(Ok(()), |remote| write!(f, " at {remote}"))?;
        write!(f, ": {filters} filters, {queued} queued, {dropped} dropped")?;
        f.write_str(super::display::medium(self.has_shared_memory))?;
        f.write_str(if *is_full { ", full" } else { "" })
    }
}
