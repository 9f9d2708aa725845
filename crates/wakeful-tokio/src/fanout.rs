//! Queues published records: pauses a publisher that must lose none, lets a newer record replace a waiting one, reports
//! discards as gaps, and keeps `CaughtUp` behind its records.

use std::collections::HashMap;
use std::hash::BuildHasher;

use wakeful::internal::{Deferrable, Load, Source};
use wakeful::{Engine, Outbox, OwnedEvent, PublisherInfo, TOPIC_BYTES_MAX};

use crate::clock;
use crate::pauses::Place;
use crate::queue::{Entry, Queue};
use crate::records::Published;
use crate::state::{Dispatcher, MESSAGES, PUBLISHED};

/// The length to which a queue shrinks while it keeps overflowing.
const OVERLOADED_RECORDS_MAX: usize = 16_384;

/// The number of each topic's last entry in its queue, by a hash of publisher and topic. That entry may have left.
#[derive(Default)]
pub(crate) struct TopicIndex(HashMap<u64, u64>);

impl<T> Queue<T> {
    fn key_of(&self, publisher: &PublisherInfo, topic: &[u8]) -> u64 {
        self.topics.0.hasher().hash_one((publisher.endpoint().as_str(), topic))
    }

    /// Records with a number are keyed by their run. So no record overtakes an older one that has come on another connection.
    fn key_of_record(&self, record: &Published) -> u64 {
        match record.sequence {
            Some(sequence) => self.topics.0.hasher().hash_one((sequence.run, record.topic())),
            None => self.key_of(&record.publisher, record.topic()),
        }
    }

    /// Lowers the default bound by one record at each overflow, and restores it when the reader has caught up.
    /// The large bound is for bursts. For a reader that is always too slow, it would only make the records older.
    #[inline]
    fn adapt_bound(&mut self, keeps_latest: bool) {
        if keeps_latest || self.len() == 0 {
            self.bounds.records = PUBLISHED.records;
        } else if self.overflows(self.bounds) {
            self.bounds.records = (self.len().min(self.bounds.records) - 1).max(OVERLOADED_RECORDS_MAX);
        }
    }

    /// Notes that the next entry belongs to the topic with this key.
    fn index_next(&mut self, key: u64) {
        if self.topics.0.len() > 2 * self.len() + 16 {
            let first = self.popped;
            self.topics.0.retain(|_, number| *number >= first);
        }
        let number = self.end();
        self.topics.0.insert(key, number);
    }
}

impl Dispatcher {
    #[inline]
    pub(crate) fn queue_published(&mut self, record: Published, outbox: &mut Outbox<'_>) {
        let index = self.published.index(record.publisher.channel().as_str(), false);
        let queue = &mut self.published.all[index];
        queue.has_backpressure = record.publisher.has_backpressure();
        let source = if queue.has_backpressure {
            queue.bounds = if queue.is_bounded_by_host { queue.bounds } else { MESSAGES };
            Source::of_published(outbox)
        } else if queue.is_bounded_by_host {
            None
        } else {
            queue.adapt_bound(record.publisher.keeps_latest());
            let may_hold_up =
                !(record.publisher.keeps_latest() || queue.streams.is_empty() || queue.patience.is_over());
            Source::of_awaited(outbox).filter(|_| may_hold_up)
        };
        if let Some(source) = source {
            return self.queue_without_loss(index, source, record, outbox);
        }
        let (bounds, bytes) = (queue.bounds, record.parts.size());
        if record.publisher.keeps_latest() {
            let key = queue.key_of_record(&record);
            let is_alike =
                |old: &mut Published| old.topic() == record.topic() && old.publisher == record.publisher;
            let number = queue.topics.0.get(&key).copied();
            if let Some(number) = number.filter(|number| queue.get_mut(*number).is_some_and(is_alike)) {
                // A retained record can come again, and then nothing is skipped.
                let is_repeat =
                    |old: &mut Published| old.sequence.is_some() && old.sequence == record.sequence;
                if queue.get_mut(number).is_some_and(is_repeat) {
                    return;
                }
                queue.replace(number, Entry::new(record, bytes));
                let bounds = Load { records: usize::MAX, bytes: bounds.bytes.saturating_add(bytes) };
                return self.discard_published(index, bounds, outbox);
            }
            queue.index_next(key);
        }
        self.discard_published(index, bounds, outbox);
        let queue = &mut self.published.all[index];
        if queue.overflows(bounds) {
            queue.count_discarded(1);
            return self.report_discard(&record, 1, outbox);
        }
        queue.push(Entry::new(record, bytes), &mut self.wakeups);
    }

    /// Queues a record, and pauses its publisher beyond its share. Only a drain without a stream forbids the pause, and the queue then
    /// discards beyond its reserve.
    #[inline]
    fn queue_without_loss(
        &mut self,
        index: usize,
        source: Source,
        record: Published,
        outbox: &mut Outbox<'_>,
    ) {
        let (queue, bytes) = (&mut self.published.all[index], record.parts.size());
        let (bounds, (share, is_over)) = (queue.bounds, queue.charge(source, bytes));
        if is_over {
            self.feeds.watch();
            if !self.pause(Place::Published(index), (source, share), outbox) {
                self.discard_published(index, bounds.with_reserve(), outbox);
            }
        }
        self.published.all[index].push(Entry::shared(record, bytes, share), &mut self.wakeups);
    }

    /// Lets the publishers go on that a stream has held up for too long without taking a record. Returns whether any is still held up.
    pub(crate) fn look_at_publishers(&mut self, engine: &mut Engine) -> bool {
        let mut goes_on = false;
        for queue in self.published.all.iter_mut().filter(|queue| !queue.has_backpressure) {
            if queue.patience.look(&mut queue.shares, clock::now()) {
                queue.shares.apply(&mut engine.outbox());
                log::warn!(
                    logger: Deferrable,
                    "the stream of {:?} has held up a publisher for 15 s without taking a record, so its queue discards now", queue.name
                );
            }
            goes_on |= queue.shares.has_paused();
        }
        goes_on
    }

    /// Discards the oldest records of a queue until it is below `bounds`.
    #[inline]
    fn discard_published(&mut self, index: usize, bounds: Load, outbox: &mut Outbox<'_>) {
        while let Some(Entry { record, skipped, .. }) =
            self.published.all[index].discard_if_full(bounds, outbox)
        {
            self.report_discard(&record, 1 + skipped, outbox);
            self.release_caught_up(index, outbox);
        }
    }

    fn report_discard(&mut self, record: &Published, count: u64, outbox: &mut Outbox<'_>) {
        if record.publisher.reports_gaps() {
            // As in the engine, all records without a number share one gap, because their topics have no bound.
            let topic = if record.sequence.is_some() { record.topic() } else { b"" };
            self.report_gap(&record.publisher, topic, count, outbox);
        }
    }

    /// Adds missed records to the `Gap` that waits for their topic, or queues one.
    #[cold]
    pub(crate) fn report_gap(
        &mut self,
        from: &PublisherInfo,
        name: &[u8],
        count: u64,
        outbox: &mut Outbox<'_>,
    ) {
        // The queue does not count the bytes of a gap, and the topic of a skipped record can have any length.
        let name = if name.len() > TOPIC_BYTES_MAX { b"" } else { name };
        let events = self.events.named("", false);
        let key = events.key_of(from, name);
        match events.topics.0.get(&key).copied().and_then(|number| events.get_mut(number)) {
            Some(OwnedEvent::Gap { publisher, topic, missed, .. }) if publisher == from && topic == name => {
                *missed = missed.saturating_add(count);
            }
            _ => {
                events.index_next(key);
                let gap = OwnedEvent::gap(from.clone(), name, count);
                self.queue_event(Entry { is_gap: true, ..Entry::new(gap, 0) }, outbox);
            }
        }
    }

    /// Holds a `CaughtUp` until the records before it have left their queue.
    pub(crate) fn hold_caught_up(
        &mut self,
        publisher: &PublisherInfo,
        event: OwnedEvent,
        outbox: &mut Outbox<'_>,
    ) {
        let index = self.published.index(publisher.channel().as_str(), false);
        let queue = &mut self.published.all[index];
        queue.held_events.push_back((queue.end(), event));
        self.release_caught_up(index, outbox);
    }

    /// Passes on the held events of a queue whose records have left.
    pub(crate) fn release_caught_up(&mut self, index: usize, outbox: &mut Outbox<'_>) {
        while self.published.all[index].has_due_event() {
            let event = self.published.all[index].held_events.pop_front();
            // No event may follow `Stopped`.
            if let Some((_, event)) = event.filter(|_| self.stopped.is_none()) {
                self.queue_event(Entry::new(event, 0), outbox);
            }
        }
    }

    /// Drops the held events of a lost publisher. The program would take them for those of its next connection.
    pub(crate) fn drop_caught_up(&mut self, lost: &PublisherInfo) {
        let queue = self.published.named(lost.channel().as_str(), false);
        queue
            .held_events
            .retain(|(_, it)| !matches!(it, OwnedEvent::CaughtUp { publisher, .. } if publisher == lost));
    }
}
