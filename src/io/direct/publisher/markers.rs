//! Markers, by which a numbered publisher acknowledges a subscriber's change of filters (WIRE.md).
//!
//! A marker follows all that the subscriber was owed when the change ended: its part of the batch, its queue, and the replays
//! for its filters. A full queue does not drop a marker. Instead, a queue holds only one at a time, and a newer change replaces
//! one whose marker is not queued yet. So a subscriber that never reads cannot fill the memory with them.
//!
//! A replay is owed even if the change cancels its filter. Its rest is then queued at once, and the filter ends.
//! At the usual pace of a replay, new records would keep coming and could delay the marker without bound.

use super::{Publisher, Subscriber};
use crate::io::direct::link::Links;
use crate::io::shared::Shared;
use crate::wire::numbered::{ChangeId, Marker, STATUS_TOPIC, Source};
use crate::wire::zmtp;

/// What a publisher keeps for the markers of one subscriber.
#[derive(Default)]
pub(super) struct Markers {
    /// The change whose marker is not queued yet, and the last serial at its end.
    pending: Option<(ChangeId, u64)>,
    /// Whether a change has cancelled a filter whose replay is not over.
    pub(super) has_cancelled_replay: bool,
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
        self.pending = Some((change, serial));
    }
}

impl Subscriber {
    /// Returns the pending marker, if it can be queued now.
    pub(super) fn due_marker(&self) -> Option<(ChangeId, u64)> {
        let Self { markers, replay, .. } = self;
        markers.pending.filter(|(_, serial)| {
            markers.ahead == 0 && (markers.has_cancelled_replay || !replay.has_filters_up_to(*serial))
        })
    }
}

impl Publisher {
    /// Sends a subscriber its marker, if one is due.
    pub(in crate::io::direct) fn send_marker(&mut self, shared: &mut Shared, links: &mut Links, slot: u32) {
        let subscriber = &mut self.subscribers[slot as usize];
        let (Some((change, serial)), Some(link)) = (subscriber.due_marker(), subscriber.link) else { return };
        subscriber.markers.pending = None;
        let has_cancelled_replay = std::mem::take(&mut subscriber.markers.has_cancelled_replay);
        self.serve(shared, links, slot, true);
        if has_cancelled_replay {
            self.queue_replays_at_once(links, slot, serial);
        }
        let marker = Marker { change, has_loss: self.subscribers[slot as usize].markers.has_dropped };
        self.queue_status(shared, slot, |source, envelope| source.emit_marker(marker, envelope));
        let Subscriber { markers, queue, .. } = &mut self.subscribers[slot as usize];
        markers.ahead = queue.len();
        self.write_queue(shared, links, slot, link);
    }

    /// Queues an envelope of the engine for one subscriber, whatever the bound of its queue.
    pub(super) fn queue_status(
        &mut self,
        shared: &mut Shared,
        slot: u32,
        emit: impl FnOnce(Source, &mut Vec<u8>),
    ) {
        let Some(source) = self.source else { return };
        let Subscriber { queue, controls, latest, .. } = &mut self.subscribers[slot as usize];
        let mut envelope = shared.pool.take();
        emit(source, &mut envelope);
        let mut message = shared.pool.take();
        zmtp::put_message(&mut message, &STATUS_TOPIC, &[&envelope]);
        shared.pool.give_back(envelope);

        if let Some(latest) = latest {
            latest.add(&message, queue.len());
        }
        queue.push_back(self.store.adopt(message, 0));
        *controls += 1;
    }
}
