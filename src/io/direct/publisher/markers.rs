//! Markers, by which a numbered publisher acknowledges a subscriber's change of filters (WIRE.md).
//!
//! A marker follows all that the subscriber was owed when the change ended: its part of the batch, its queue, and the replays
//! for its filters. A full queue does not drop a marker. Instead, a queue holds only one at a time, and a newer change replaces
//! one whose marker is not queued yet. So a subscriber that never reads cannot fill the memory with them.
//!
//! A replay is owed even if the change cancels its filter. Its rest is queued at once before the marker, and the filter ends then.
//! At the usual pace of a replay, new records would keep coming and could delay the marker without bound.

use super::{Publisher, Subscriber};
use crate::io::direct::link::Links;
use crate::io::shared::Shared;
use crate::wire::numbered::{ChangeId, Marker, STATUS_TOPIC};
use crate::wire::zmtp;

/// What a publisher keeps for the markers of one subscriber.
#[derive(Default)]
pub(super) struct Markers {
    /// The change whose marker is not queued yet.
    owed: Option<ChangeId>,
    /// The serial of the newest filter at the end of that change.
    serial: u64,
    /// How many messages must leave the queue until it holds no marker.
    pub(super) ahead: usize,
    /// Whether a change has begun and not ended.
    pub(super) is_changing: bool,
    /// Whether the full queue has dropped a message since the last beacon. The counts of that beacon show all earlier drops.
    pub(super) has_dropped: bool,
}

impl Markers {
    pub(super) fn begin_change(&mut self) {
        self.is_changing = true;
    }

    pub(super) fn end_change(&mut self, change: ChangeId, serial: u64) {
        self.is_changing = false;
        self.owed = Some(change);
        self.serial = serial;
    }
}

impl Subscriber {
    /// Returns the change whose marker can be queued now.
    pub(super) fn due_marker(&self) -> Option<ChangeId> {
        self.markers.owed.filter(|_| self.markers.ahead == 0)
    }
}

impl Publisher {
    /// Sends a subscriber its marker, if one is due.
    pub(in crate::io::direct) fn send_marker(&mut self, shared: &mut Shared, links: &mut Links, number: u32) {
        let subscriber = &self.subscribers[number as usize];
        let (Some(change), Some(link), Some(source)) =
            (subscriber.due_marker(), subscriber.link, self.source)
        else {
            return;
        };
        self.serve(shared, links, number, true);
        self.queue_replays(links, number, self.subscribers[number as usize].markers.serial);

        let Subscriber { queue, controls, latest, markers, .. } = &mut self.subscribers[number as usize];
        let mut envelope = shared.pool.take();
        source.emit_marker(Marker { change, has_loss: markers.has_dropped }, &mut envelope);
        let mut message = shared.pool.take();
        zmtp::put_message(&mut message, &STATUS_TOPIC, &[&envelope]);
        shared.pool.give_back(envelope);

        if let Some(latest) = latest {
            latest.add(&message, queue.len());
        }
        queue.push_back(self.store.adopt(message, 0));
        *controls += 1;
        markers.owed = None;
        markers.ahead = queue.len();
        self.write_queue(shared, links, number, link);
    }
}
