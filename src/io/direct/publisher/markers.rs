//! Markers, by which a numbered publisher acknowledges a subscriber's change of filters (WIRE.md).
//!
//! A marker follows all that the subscriber was owed when the change ended: its part of the batch, its queue, and the replays
//! for its filters. A replay leaves out topics that have changed meanwhile, and the queue may have dropped those changes. So the marker
//! also waits for the topics that are owed at the end of the replays.
//!
//! A full queue does not drop a marker. Instead, a queue holds only one at a time, and a newer change replaces
//! one whose marker is not queued yet. So a subscriber that never reads cannot fill the memory with them.
//!
//! A replay is owed even if the change cancels its filter. Its rest is then queued at once, and the filter ends.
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
    pending: Option<(ChangeId, Awaited)>,
    /// Whether a change has cancelled a filter whose replay is not over.
    pub(super) has_cancelled_replay: bool,
    /// How many messages must leave the queue until it holds neither a marker nor the rest of a cancelled replay.
    pub(super) ahead: usize,
    /// Whether a change has begun and not ended.
    pub(super) is_changing: bool,
    /// Whether the full queue has dropped a message since the last beacon. The counts of that beacon show all earlier drops.
    pub(super) has_dropped: bool,
}

/// What a marker waits for, in this order.
#[derive(Clone, Copy)]
enum Awaited {
    /// The replays for the filters up to this serial.
    Replays(u64),
    /// The owed topics before this position.
    OwedTopics(u64),
}

impl Markers {
    pub(super) fn begin_change(&mut self) {
        self.is_changing = true;
    }

    pub(super) fn end_change(&mut self, change: ChangeId, serial: u64) {
        self.is_changing = false;
        self.pending = Some((change, Awaited::Replays(serial)));
    }
}

impl Subscriber {
    /// Returns whether the pending marker has got what it waits for.
    pub(super) fn is_marker_due(&self) -> bool {
        let Self { markers, replay, .. } = self;
        match markers.pending.filter(|_| markers.ahead == 0) {
            Some((_, Awaited::Replays(serial))) => {
                markers.has_cancelled_replay || !replay.has_filters_up_to(serial)
            }
            Some((_, Awaited::OwedTopics(position))) => replay.owed.has_reached(position),
            None => false,
        }
    }
}

impl Publisher {
    /// Sends a subscriber its marker, if one is due.
    pub(in crate::io::direct) fn send_marker(&mut self, shared: &mut Shared, links: &mut Links, number: u32) {
        while self.subscribers[number as usize].is_marker_due() {
            self.serve(shared, links, number, true);
            let subscriber = &mut self.subscribers[number as usize];
            let (Some((change, awaited)), Some(link)) = (subscriber.markers.pending.take(), subscriber.link)
            else {
                return;
            };
            match awaited {
                Awaited::Replays(serial) => {
                    subscriber.markers.pending =
                        Some((change, Awaited::OwedTopics(subscriber.replay.owed.end())));
                    self.finish_cancelled_replays(links, number, serial);
                }
                Awaited::OwedTopics(_) => self.queue_marker(shared, number, change),
            }
            self.write_queue(shared, links, number, link);
        }
    }

    fn finish_cancelled_replays(&mut self, links: &Links, number: u32, serial: u64) {
        if std::mem::take(&mut self.subscribers[number as usize].markers.has_cancelled_replay) {
            while self.subscribers[number as usize].replay.has_filters_up_to(serial) {
                self.queue_for_filters(number, usize::MAX);
            }
            let Subscriber { markers, queue, replay, .. } = &mut self.subscribers[number as usize];
            // While the marker waits for owed topics, a further change must not queue another whole replay.
            if !replay.owed.is_empty() {
                markers.ahead = queue.len();
            }
            self.limit_kernel_queue(links, number);
        }
    }

    fn queue_marker(&mut self, shared: &mut Shared, number: u32, change: ChangeId) {
        let Some(source) = self.source else { return };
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
        markers.ahead = queue.len();
    }
}
