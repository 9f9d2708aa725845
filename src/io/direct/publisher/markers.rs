//! Markers, by which a publisher acknowledges a subscriber's change of filters (WIRE.md).
//!
//! ZeroMQ acknowledges no subscription. So a subscriber cannot tell when it has all retained messages of a new filter,
//! or the last message of a cancelled one. To find out, it brackets its commands as a *change*, by setting and
//! cancelling a reserved filter. The publisher answers with a barrier in the stream, the *marker*.
//!
//! A marker follows all that was pending for the subscriber when the change ended: its staged messages, its queue, and
//! the replays for its filters. A full queue does not drop a marker. Instead, a queue holds only one at a time, and a
//! newer change replaces one whose marker is not queued yet. So a subscriber that never reads cannot fill the memory.
//!
//! A draining subscriber cancels its filters in a change, and must still get the retained messages and the counts that it
//! lacks. So where there can be any, the cancels of a change take effect only with its marker. The rest of the replays,
//! all owed topics and the counts are then queued at once. A paced replay would keep the filters in force, and new
//! records could delay the marker without bound.
//!
//! A classic connection has changes too, but no envelope in which to send the marker.

use std::collections::BTreeSet;

use super::{Publisher, Recipient};
use crate::fanout::TopicTable;
use crate::io::direct::filters::Prefix;
use crate::io::direct::link::Links;
use crate::io::shared::Shared;
use crate::wire::agreement::Format;
use crate::wire::numbered::{ChangeId, Marker, STATUS_TOPIC};
use crate::wire::zmtp;

/// A change that has ended, and whose marker is not queued yet.
#[derive(Clone, Copy)]
pub(super) struct PendingMarker {
    change: ChangeId,
    /// The publisher's serial at the end of the change. The marker waits for the replays of the filters up to it.
    serial: u64,
}

/// What a publisher keeps for the markers of one subscriber.
#[derive(Default)]
pub(super) struct Markers {
    pending: Option<PendingMarker>,
    /// The publisher's serial when the last marker was queued.
    pub(super) last_serial: u64,
    /// The filters that changes have cancelled, and that stay in force until the next marker.
    pub(super) cancelled: BTreeSet<Prefix>,
    /// Whether a change has begun and not ended.
    pub(super) is_changing: bool,
    /// Whether the full queue has dropped a record since the last beacon, whose counts reveal earlier drops. The
    /// marker reports this, because a draining subscriber does not wait for the next counts. `serve` clears it when it
    /// offers a beacon, and `enqueue` sets it again if the queue drops that.
    pub(super) has_dropped: bool,
}

impl Markers {
    pub(super) fn begin_change(&mut self) {
        self.is_changing = true;
    }

    pub(super) fn end_change(&mut self, change: ChangeId, serial: u64) {
        self.is_changing = false;
        self.pending = Some(PendingMarker { change, serial });
    }
}

impl Recipient {
    /// Returns the pending marker, if it can be queued now.
    pub(super) fn due_marker(&self) -> Option<PendingMarker> {
        let pending = self.markers.pending?;
        if self.queue.holds_marker() {
            return None;
        }
        // After a cancel, `send_marker` completes the replays and the counts itself. Only a pass over all topics is too
        // long for that.
        if !self.markers.cancelled.is_empty() && self.recount.is_full() {
            return None;
        }
        let awaits_replay = self.markers.cancelled.is_empty()
            && (self.replay.has_filters_up_to(pending.serial) || self.replay.owed.holds_up_marker());
        (!awaits_replay).then_some(pending)
    }
}

impl Publisher {
    /// Sends a subscriber its marker, if one is due.
    pub(in crate::io::direct) fn send_marker(&mut self, shared: &mut Shared, links: &mut Links, slot: u32) {
        let subscriber = &mut self.subscribers[slot as usize];
        let Some(PendingMarker { change, .. }) = subscriber.due_marker() else { return };
        let Some(link) = subscriber.link else { return };
        subscriber.markers.pending = None;
        let cancelled = std::mem::take(&mut subscriber.markers.cancelled);
        self.write_staged(shared, links, slot);
        if !cancelled.is_empty() {
            self.queue_replays_at_once(slot, &mut shared.pool);
            self.queue_owed_at_once(slot, &mut shared.pool);
            self.queue_counts_at_once(slot, &mut shared.pool);
            self.limit_kernel_queue(links, slot);
        }
        for filter in cancelled {
            self.remove_filter(slot, &filter);
        }
        let Recipient { format, markers, recount, .. } = &self.subscribers[slot as usize];
        let has_loss = if *format == Format::Agreed { recount.is_owed() } else { markers.has_dropped };
        let marker = if self.asks_to_confirm(slot) && change == ChangeId::FIRST {
            Marker::PleaseConfirm
        } else {
            Marker::Change { change, has_loss }
        };
        self.queue_status(shared, slot, |topics, envelope| topics.source.emit_marker(marker, envelope));
        let Recipient { queue, markers, knows_since, .. } = &mut self.subscribers[slot as usize];
        queue.note_marker();
        (markers.last_serial, *knows_since) = (self.serial, self.serial);
        self.write_queue(shared, links, slot, link);
    }

    /// Returns whether a subscriber has had drops, and a beacon is staged for it. The counts before a beacon reveal
    /// earlier drops on the topics that the subscriber knows, so no marker needs to report those. A beacon stays in the
    /// buffer until all are served, so this subscriber may have had it, or dropped it, before.
    #[inline]
    pub(super) fn take_drops_that_counts_reveal(&mut self, slot: u32) -> bool {
        let subscriber = &mut self.subscribers[slot as usize];
        let has_beacon = |beacon| subscriber.staged.iter().any(|range| range.contains(&beacon));
        self.stagings[subscriber.form()].beacon.is_some_and(has_beacon)
            && std::mem::take(&mut subscriber.markers.has_dropped)
    }

    /// Queues a control message for one subscriber, even if its queue is full. `emit` writes the envelope.
    pub(super) fn queue_status(
        &mut self,
        shared: &mut Shared,
        slot: u32,
        emit: impl FnOnce(&TopicTable, &mut Vec<u8>),
    ) {
        if self.subscribers[slot as usize].format == Format::Classic {
            return;
        }
        let mut envelope = shared.pool.take();
        emit(&self.topics, &mut envelope);
        let mut message = shared.pool.take();
        zmtp::put_message(&mut message, &STATUS_TOPIC, &[&envelope]);
        shared.pool.give_back(envelope);
        self.subscribers[slot as usize].queue.push_control(message, &mut self.store);
    }
}
