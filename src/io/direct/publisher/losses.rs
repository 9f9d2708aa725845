//! What follows from a message that a queue drops, and the cuts that keep all queues within their total
//! (`fanout/total.rs`).

use super::{Publisher, Recipient};
use crate::collections::pool::Pool;
use crate::fanout::{Contents, Loss, Version};
use crate::io::direct::filters::Filters;
use crate::io::shared::Shared;
use crate::wire::agreement::Format;
use crate::wire::{RESERVED_TOPIC, numbered, zmtp};

/// The least weight that one step of a cut drops. More would lengthen the step. With less, a cut would take more turns.
const CUT_STEP_WEIGHT: usize = 256 << 10;
/// A cut is this many times as fast as the holes grow, because a host may publish much without a turn. With less, the
/// queues would exceed their total further before a cut frees anything. With more, single calls of `publish` would take longer.
const CUT_PACE: usize = 8;

impl Recipient {
    /// Notes that the queue has dropped a message of the host, and returns the loss that must take its place.
    #[inline]
    pub(super) fn note_drop(
        &mut self,
        message: &[u8],
        contents: Contents,
        version: Option<Version>,
        all: &Filters,
    ) -> Option<Loss> {
        self.markers.has_dropped = true;
        if let Some(version) = version {
            self.replay.owed.add(version);
        }
        if self.format == Format::Agreed
            && let Some(place) =
                zmtp::split_pair(message).and_then(|([_, envelope], _)| numbered::place_of(envelope))
        {
            self.recount.note_drop(place.topic);
        }
        self.loss_of(message, contents, all)
    }

    /// Returns the loss for a message that the subscriber does not get, unless a later number or count will reveal that.
    #[inline]
    pub(super) fn loss_of(&self, message: &[u8], contents: Contents, all: &Filters) -> Option<Loss> {
        let ([name, envelope], _) = zmtp::split_pair(message).filter(|_| self.takes_losses())?;
        let Some(place) = numbered::place_of(envelope) else {
            // The beacon's filter alone brings records that the subscriber's host does not want.
            let is_own = |prefix: &[u8]| prefix != RESERVED_TOPIC && self.filters.contains_key(prefix);
            let is_wanted = !name.starts_with(&RESERVED_TOPIC) || all.prefixes_of(name).any(is_own);
            return is_wanted.then_some(Loss::Unnumbered { records: contents.records });
        };
        (!self.knows(name, contents.previous, all)).then_some(Loss::Name { place, name_bytes: name.len() })
    }

    fn takes_losses(&self) -> bool {
        self.format == Format::Agreed || self.format == Format::Numbered && self.is_direct
    }

    /// Returns whether the subscriber gets a topic's message with the serial `previous`, or else its name, or that of
    /// an earlier one.
    ///
    /// Only messages behind the last marker count. That may confirm a filter that has come back. The subscriber then
    /// takes the first jump behind it for the effect of the removal, so a name must show where that jump ends.
    #[inline]
    fn knows(&self, topic: &[u8], previous: u64, all: &Filters) -> bool {
        let is_older = |prefix| self.filters.get(prefix).is_some_and(|serial| *serial < previous);
        previous > self.knows_since
            || previous > self.markers.last_serial && all.prefixes_of(topic).any(is_older)
    }

    /// Returns whether a cut could hide a loss from a numbered subscriber, because it takes no names. The cut might drop the only
    /// record of a topic that has found room. A plain SUB socket asks for no beacons, and reports no gaps anyway.
    fn would_miss_cut(&self) -> bool {
        self.format == Format::Numbered && !self.is_direct && self.filters.contains_key(&RESERVED_TOPIC[..])
    }
}

impl Publisher {
    /// Empties the staging buffers, once all subscribers are served. Cuts queues if their messages have made that necessary.
    #[inline]
    pub(super) fn clear_staging(&mut self, shared: &mut Shared) {
        let missed = if self.stagings.iter().all(|it| it.drops.is_empty()) { 0 } else { self.widen_holes() };
        for staging in &mut self.stagings {
            staging.clear(&mut self.store, &mut shared.pool);
        }
        if missed > 0 {
            self.keep_total(CUT_STEP_WEIGHT.max(CUT_PACE * missed), shared);
        }
    }

    /// Tells each queue how much of what it has dropped is held by another that has stalled. Returns the sum of that.
    fn widen_holes(&mut self) -> usize {
        let mut sum = 0;
        for (slot, weight) in self.stagings.iter().flat_map(|staging| staging.missed_weights(&self.store)) {
            let subscriber = self.subscribers.get_mut(slot as usize);
            if let Some(subscriber) = subscriber.filter(|it| weight > 0 && !it.would_miss_cut()) {
                subscriber.queue.widen_hole(weight, &self.store);
                sum += weight;
            }
        }
        sum
    }

    /// Cuts one queue after another, until the total holds or the weight in `allowance` is dropped.
    #[cold]
    fn keep_total(&mut self, mut allowance: usize, shared: &mut Shared) {
        while allowance > 0 {
            if self.cut_slot.is_none() {
                let queues = self.subscribers.iter_mut().map(|(slot, it)| (slot, &mut it.queue));
                let Some(slot) = self.total.choose(queues, &self.store, shared.watched) else { return };
                self.subscribers[slot].queue.begin_cut();
                self.cut_slot = Some(slot as u32);
            }
            self.continue_cut(&mut allowance, &mut shared.pool);
        }
    }

    /// Takes one step of the cut that is under way. Returns whether more is left.
    pub(super) fn step_cut(&mut self, pool: &mut Pool) -> bool {
        self.continue_cut(&mut { CUT_STEP_WEIGHT }, pool);
        self.cut_slot.is_some()
    }

    fn continue_cut(&mut self, allowance: &mut usize, pool: &mut Pool) {
        // A marker, the close or the subscriber's departure may have ended the cut.
        let is_being_cut =
            |slot: &u32| self.subscribers.get(*slot as usize).is_some_and(|it| it.queue.is_being_cut());
        let Some(slot) = self.cut_slot.take().filter(is_being_cut) else { return };
        let subscriber = &mut self.subscribers[slot as usize];
        let (mut queue, mut dropped) = (std::mem::take(&mut subscriber.queue), 0);
        queue.cut_some(allowance, &mut self.store, pool, |key, store| {
            dropped += u64::from(store.records(key));
            // An older version would take the place of the newest, if that is owed already.
            let is_newest = |version: &Version| {
                self.retained.as_ref().is_some_and(|it| it.records.topic(*version, store).is_some())
            };
            let version = store.version(key).filter(is_newest);
            subscriber.note_drop(store.get(key), store.contents(key), version, &self.filters)
        });
        self.cut_slot = queue.is_being_cut().then_some(slot);
        subscriber.queue = queue;
        // A replay has skipped the topics whose newest message was queued. So no marker may promise those before they are sent.
        subscriber.replay.owed.put_before_marker();
        subscriber.dropped += dropped;
        self.dropped += dropped;
        self.list_replay(slot);
    }
}
