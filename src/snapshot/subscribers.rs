//! What the publishers of this host know of their subscribers. Only the direct transport knows anything.

use std::fmt;
use std::net::IpAddr;

use super::Snapshot;
use crate::io::SubscriberCounts;
use crate::name::TopologyName;
use crate::state::Core;
use crate::state::topology::TopologyEnd;

/// A subscriber of one of this host's publishers. On a numbered channel, the counts are of batches.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SubscriberStatus {
    /// The channel.
    pub topology: TopologyName,
    /// The address that its connection comes from; `None` on an `ipc://` path.
    pub remote: Option<IpAddr>,
    /// The number of its filters, without the one for the beacon.
    pub filters: usize,
    /// The records that wait, because its socket is full.
    pub queued: usize,
    /// The records that the publisher has dropped for it, because its queue was full, too.
    pub dropped: u64,
}

impl Snapshot {
    pub(super) fn take_subscribers(&mut self, core: &Core, limit: usize) {
        self.subscribers.clear();
        for (index, topology) in core.topologies.iter() {
            let TopologyEnd::Publisher { lane, .. } = topology.end else { continue };
            let Some((dropped, all)) = core.table.lane(lane).and_then(|lane| core.io.subscribers(lane.id))
            else {
                continue;
            };
            if let Some(place) = self.place_of(index) {
                self.topologies[place].dropped = Some(dropped);
            }
            for SubscriberCounts { remote, filters, queued, dropped } in all {
                if self.subscribers.len() == limit {
                    self.left_out.subscribers += 1;
                } else {
                    let topology = topology.name.clone();
                    self.subscribers.push(SubscriberStatus { topology, remote, filters, queued, dropped });
                }
            }
        }
    }
}

impl fmt::Display for SubscriberStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topology, remote, filters, queued, dropped } = self;
        write!(f, "{topology}: subscriber")?;
        remote.map_or(Ok(()), |remote| write!(f, " at {remote}"))?;
        write!(f, ": {filters} filters, {queued} queued, {dropped} dropped")
    }
}
