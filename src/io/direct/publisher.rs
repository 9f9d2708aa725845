//! The subscribers of one publisher: their filters, and the messages on their way to them. This module must not know
//! what a message means.
//!
//! Messages gather in one batch, and a flush writes each subscriber's part of it. Only what a socket refuses is
//! queued. What a queue refuses is dropped, and so is the queue of a link that ends. Each dropped record is counted.
//! If it is retained, the subscriber is owed its topic, and gets the newest message later.

mod backpressure;
mod closing;
mod markers;
mod owed;
mod replay;
mod retained;
mod subscriptions;

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::ops::Range;

use crate::collections::pool::Pool;
use crate::io::shared::{Quota, Shared};
use slab::Slab;

use self::backpressure::Room;
use self::markers::Markers;
use self::replay::Replay;
use self::retained::{Retained, Version};
use self::subscriptions::FILTERS_TIMEOUT;
use super::filters::{Filters, Prefix};
use super::latest::Latest;
use super::link::Links;
use super::store::Store;
use crate::clock::WatchTime;
use crate::io::error::SendRefused;
use crate::io::socket::{Contents, SubscriberCounts};
use crate::logs::{Hint, anonymous};
use crate::name::ChannelName;
use crate::wire::RESERVED_TOPIC;
use crate::wire::numbered::Source;
use crate::wire::zmtp;

/// What a write to a link returns if its socket is broken.
const BROKEN: usize = usize::MAX;
/// A batch of this size leaves at once.
const STAGING_BYTES_MAX: usize = 64 << 10;
/// Queueing a message for a subscriber takes as long as writing so many bytes.
const QUEUEING_BYTES: usize = 64;
/// Nothing can be replaced in the kernel. So it gets about one batch ahead of the link, or this much.
const LATEST_UNSENT_BYTES_MIN: usize = 16 << 10;

struct Subscriber {
    /// `None` once it has gone, while its filters are being removed.
    link: Option<u32>,
    /// With their serials. No counts, because libzmq's subscriber sends each subscription to a prefix, but only its last cancellation.
    filters: BTreeMap<Prefix, u64>,
    /// Whether its last change added a filter.
    is_adding_filters: bool,
    /// Its messages in the batch, by their numbers.
    staged: Vec<Range<u32>>,
    /// Its messages in the store, and how many of their bytes were written. Under TLS, written ones stay until they have left.
    queue: VecDeque<u32>,
    at: usize,
    /// How many messages of the queue have no records.
    controls: usize,
    replay: Replay,
    markers: Markers,
    room: Room,
    /// Whether the notice that the publisher has stopped waits for the owed topics.
    is_stop_owed: bool,
    latest: Option<Box<Latest>>,
    dropped: u64,
    /// Until it counts: when it will if no further filter comes, and at the latest.
    counts_at: Option<(WatchTime, WatchTime)>,
}

impl Subscriber {
    fn wants(&self, topic: &[u8], all: &Filters) -> bool {
        all.prefixes_of(topic).any(|prefix| self.filters.contains_key(prefix))
    }

    /// Returns how many of its messages are in its queue or in the batch.
    fn waiting(&self) -> usize {
        self.queue.len() + self.staged.iter().map(Range::len).sum::<usize>()
    }
}

#[derive(Clone, Copy)]
struct StagedMessage {
    /// Where it begins in the bytes of the batch.
    at: usize,
    contents: Contents,
    /// Its number in the store, if a subscriber has had to queue it.
    stored: Option<u32>,
}

#[derive(Default)]
struct Staging {
    bytes: Vec<u8>,
    messages: Vec<StagedMessage>,
    /// For each message, its version among the retained ones. It is empty unless the publisher retains.
    versions: Vec<Option<Version>>,
    has_stored: bool,
    /// Whether a beacon is among them.
    has_beacon: bool,
    /// The subscribers that have messages in it, the longest wait first. A number may be out of date.
    readers: VecDeque<u32>,
}

impl Staging {
    fn bytes_of(&self, range: &Range<u32>) -> &[u8] {
        let end = self.messages.get(range.end as usize).map_or(self.bytes.len(), |next| next.at);
        &self.bytes[self.messages[range.start as usize].at..end]
    }
}

pub(super) struct Publisher {
    channel: ChannelName,
    overflow_hint: Hint,
    subscribers: Slab<Subscriber>,
    filters: Filters,
    staging: Staging,
    store: Store,
    retained: Option<Retained>,
    /// The channel and the run that its markers name. Only a numbered publisher has markers.
    source: Option<Source>,
    /// The serial of the last filter or retained message.
    serial: u64,
    /// The subscribers whose replay can take a step or whose marker is due, the longest wait first. A number may be out of date.
    replays: VecDeque<u32>,
    /// The bounds of a queue: for all messages, and for those without records, which nothing replaces.
    queue_max: usize,
    controls_max: usize,
    filters_max: usize,
    subscribers_max: usize,
    keeps_latest: bool,
    /// How many subscribers have no [`Room`], and whether a refused call is worth another attempt.
    full_queues: usize,
    pub(super) has_new_room: bool,
    /// How many subscribers count, and each change of that number which the caller has not taken.
    count: usize,
    pub(super) changes: Vec<usize>,
    /// No subscriber begins to count by time before this.
    pub(super) counts_at: Option<WatchTime>,
    /// Subscribers that have gone and still have filters.
    departed: Vec<u32>,
    /// The records that were dropped, once for each subscriber.
    pub(super) dropped: u64,
    /// Whether it is on the list of publishers with a batch.
    pub(super) is_listed: bool,
}

impl Publisher {
    pub(super) fn new(
        channel: ChannelName,
        queue_max: u32,
        filters_max: u32,
        subscribers_max: Option<u32>,
    ) -> Self {
        Self {
            channel,
            overflow_hint: Hint::default(),
            subscribers: Slab::new(),
            filters: Filters::default(),
            staging: Staging::default(),
            store: Store::default(),
            retained: None,
            source: None,
            serial: 0,
            replays: VecDeque::new(),
            queue_max: queue_max as usize,
            controls_max: queue_max as usize,
            filters_max: filters_max as usize,
            subscribers_max: subscribers_max.map_or(usize::MAX, |most| most as usize),
            keeps_latest: false,
            full_queues: 0,
            has_new_room: false,
            count: 0,
            changes: Vec::new(),
            counts_at: None,
            departed: Vec::new(),
            is_listed: false,
            dropped: 0,
        }
    }

    /// Lets a message replace a waiting one of its topic, in queues of this length.
    pub(super) fn keep_latest(self, queue_max: u32) -> Self {
        Self { keeps_latest: true, queue_max: queue_max as usize, ..self }
    }

    pub(super) fn retain_latest(self, bytes_max: u64) -> Self {
        Self { retained: Some(Retained::new(bytes_max)), ..self }
    }

    pub(super) fn numbered(self, source: Source) -> Self {
        Self { source: Some(source), ..self }
    }

    pub(super) fn is_full(&self) -> bool {
        self.subscribers.len() - self.departed.len() >= self.subscribers_max
    }

    /// Drops the retained message of a topic. Returns whether there was one.
    pub(super) fn forget(&mut self, topic: &[u8], pool: &mut Pool) -> bool {
        self.retained.as_mut().is_some_and(|it| it.forget(topic, &mut self.store, pool))
    }

    /// Returns whether a write has left work for a later step: a replay, a marker, or the news of room.
    #[inline]
    pub(super) fn needs_step(&self) -> bool {
        !self.replays.is_empty() || self.has_new_room
    }

    /// Adds the subscriber behind a link, and returns its number.
    pub(super) fn add(&mut self, link: u32, now: WatchTime) -> u32 {
        let latest = now.plus(FILTERS_TIMEOUT);
        self.counts_at.get_or_insert(latest);
        self.subscribers.insert(Subscriber {
            link: Some(link),
            filters: BTreeMap::new(),
            is_adding_filters: false,
            staged: Vec::new(),
            queue: VecDeque::new(),
            at: 0,
            controls: 0,
            replay: Replay::default(),
            markers: Markers::default(),
            room: Room::Free,
            is_stop_owed: false,
            latest: self.keeps_latest.then(Box::default),
            dropped: 0,
            counts_at: Some((latest, latest)),
        }) as u32
    }

    /// Removes a subscriber whose link has ended. [`Publisher::tidy`] removes its filters.
    pub(super) fn remove(&mut self, slot: u32, pool: &mut Pool) {
        let subscriber = &mut self.subscribers[slot as usize];
        subscriber.link = None;
        if subscriber.counts_at.take().is_none() {
            self.count -= 1;
            self.changes.push(self.count);
        }
        self.drop_queue(slot, pool);
        self.drop_staged(slot);
        self.departed.push(slot);
    }

    /// Drops what waits for a subscriber whose link can carry nothing more.
    fn drop_queue(&mut self, slot: u32, pool: &mut Pool) {
        let subscriber = &mut self.subscribers[slot as usize];
        (subscriber.at, subscriber.controls) = (0, 0);
        subscriber.replay = Replay::default();
        subscriber.markers = Markers::default();
        for message in mem::take(&mut subscriber.queue) {
            let records = u64::from(self.store.records(message));
            subscriber.dropped += records;
            self.dropped += records;
            self.store.release(message, pool);
        }
        self.update_room(slot);
    }

    pub(super) fn has_links(&self) -> bool {
        self.subscribers.len() > self.departed.len()
    }

    pub(super) fn counts(&self, links: &Links) -> impl Iterator<Item = SubscriberCounts> {
        self.subscribers.iter().filter_map(|(_, subscriber)| {
            let Subscriber { link, filters, queue, dropped, room, .. } = subscriber;
            let filters = filters.len() - usize::from(filters.contains_key(&RESERVED_TOPIC[..]));
            Some(SubscriberCounts {
                certificate: links.all[(*link)?].certificate.clone(),
                remote: links.all[(*link)?].remote,
                filters,
                queued: queue.len(),
                dropped: *dropped,
                is_full: *room != Room::Free,
                has_rings: links.all[(*link)?].has_rings(),
            })
        })
    }

    /// Returns how many subscribers want a topic, and the longest of their queues.
    pub(super) fn reach(&self, topic: &[u8]) -> (usize, usize) {
        let wanting = self
            .subscribers
            .iter()
            .map(|(_, subscriber)| subscriber)
            .filter(|subscriber| subscriber.link.is_some() && subscriber.wants(topic, &self.filters));
        wanting.fold((0, 0), |(count, queued), subscriber| (count + 1, queued.max(subscriber.queue.len())))
    }

    /// Returns whether a subscriber has asked for beacons, which a plain SUB socket does not.
    pub(super) fn wants_beacons(&self, slot: u32) -> bool {
        self.subscribers[slot as usize].filters.contains_key(&RESERVED_TOPIC[..])
    }

    pub(super) fn has_queue(&self, slot: u32) -> bool {
        !self.subscribers[slot as usize].queue.is_empty()
    }

    /// Returns how many subscribers wait for their part of the batch.
    pub(super) fn readers(&self) -> usize {
        self.staging.readers.len()
    }

    /// Adds a message to the batch, if a subscriber wants it. Returns whether the batch is full. Refuses one that it cannot retain.
    #[inline]
    pub(super) fn publish(
        &mut self,
        pool: &mut Pool,
        topic: &[u8],
        parts: &[&[u8]],
        contents: Contents,
    ) -> Result<bool, SendRefused> {
        let mut version = None;
        if let Some(retained) = self.retained.as_mut().filter(|_| contents.records > 0) {
            self.serial += 1;
            let put = retained.put(topic, parts, self.serial, &mut self.store, pool);
            version = Some(put.ok_or(SendRefused::WouldBlock)?);
        }
        let (slot, mut is_wanted) = (self.staging.messages.len() as u32, false);
        self.filters.find(topic, |reader| {
            // The filters of a subscriber that has gone are removed in steps.
            let Subscriber { link: Some(_), staged, .. } = &mut self.subscribers[reader as usize] else {
                return;
            };
            is_wanted = true;
            match staged.last_mut() {
                Some(range) if range.end >= slot => range.end = slot + 1,
                Some(_) => staged.push(slot..slot + 1),
                None => {
                    staged.push(slot..slot + 1);
                    self.staging.readers.push_back(reader);
                }
            }
        });
        if is_wanted {
            if slot == 0 {
                self.staging.bytes = pool.take_for(parts.iter().map(|part| part.len()).sum());
            }
            self.staging.messages.push(StagedMessage {
                at: self.staging.bytes.len(),
                contents,
                stored: None,
            });
            if self.retained.is_some() {
                self.staging.versions.push(version);
            }
            self.staging.has_beacon |= contents.records == 0 && topic == RESERVED_TOPIC;
            zmtp::put_message(&mut self.staging.bytes, topic, parts);
        }
        // Half of a queue is sure to be free for a burst. So the batch must fit into the other half.
        Ok(self.staging.bytes.len() >= STAGING_BYTES_MAX
            || self.staging.messages.len() >= self.controls_max / 2)
    }

    /// Writes the batch to its subscribers, as far as `quota` allows.
    pub(super) fn flush(&mut self, shared: &mut Shared, links: &mut Links, quota: Quota) {
        while let Some(slot) = shared.allows(quota).then(|| self.staging.readers.pop_front()).flatten() {
            self.serve(shared, links, slot, true);
        }
        if self.staging.readers.is_empty() {
            if mem::take(&mut self.staging.has_stored) {
                for stored in self.staging.messages.iter().filter_map(|message| message.stored) {
                    self.store.release(stored, &mut shared.pool);
                }
            }
            self.staging.messages.clear();
            self.staging.versions.clear();
            self.staging.has_beacon = false;
            shared.pool.give_back(mem::take(&mut self.staging.bytes));
        }
    }

    /// Writes a full batch for one step, and queues the rest.
    pub(super) fn empty_batch(&mut self, shared: &mut Shared, links: &mut Links) {
        let quota = shared.quota();
        while let Some(slot) = self.staging.readers.pop_front() {
            self.serve(shared, links, slot, shared.allows(quota));
        }
        self.flush(shared, links, quota);
    }

    /// Writes a subscriber's queue until that has room for its part of the batch, or the socket is full. So it loses nothing
    /// to the budget.
    #[cold]
    fn make_room(&mut self, shared: &mut Shared, links: &mut Links, slot: u32) {
        // The limit of a replay must cost no record.
        let link =
            self.subscribers[slot as usize].link.filter(|_| self.retained.is_some() && !self.keeps_latest);
        link.and_then(|link| links.all[link].stream()).inspect(|stream| stream.limit_unsent(0));
        loop {
            let position = |it: &Subscriber| (it.queue.len(), it.at);
            let before = position(&self.subscribers[slot as usize]);
            let is_drained = self.drain(shared, links, slot);
            let subscriber = &self.subscribers[slot as usize];
            if is_drained || subscriber.waiting() <= self.queue_max || position(subscriber) == before {
                return;
            }
        }
    }

    /// Takes a subscriber's messages out of the batch. Queues them, unless it `may_write` and the socket takes them.
    pub(super) fn serve(&mut self, shared: &mut Shared, links: &mut Links, slot: u32, may_write: bool) {
        let Some(subscriber) = self.subscribers.get(slot as usize).filter(|it| !it.staged.is_empty()) else {
            return;
        };
        let Some(link) = subscriber.link else { return };
        // A socket that has refused bytes is tried again when it has room, or before a drop.
        if subscriber.waiting() > self.queue_max && (may_write || !links.all[link].is_full()) {
            self.make_room(shared, links, slot);
        }
        if self.staging.has_beacon {
            self.subscribers[slot as usize].markers.has_dropped = false;
        }
        if let Some(latest) = &mut self.subscribers[slot as usize].latest {
            let bytes =
                self.staging.bytes.len().clamp(LATEST_UNSENT_BYTES_MIN, 1 << 30).next_power_of_two() as u32;
            if let Some(stream) = links.all[link].stream().filter(|_| bytes > latest.unsent_max) {
                stream.limit_unsent(bytes);
                latest.unsent_max = bytes;
            }
        }
        let holds_back = self.is_closing() && !self.subscribers[slot as usize].replay.owed.is_empty();
        let is_clear = may_write && !holds_back && !self.has_queue(slot) && !links.all[link].has_rest();
        let slices = self.subscribers[slot as usize].staged.iter().map(|range| self.staging.bytes_of(range));
        let written = if is_clear { links.write(shared, link, slices.clone()) } else { 0 };
        if written == BROKEN {
            return self.drop_staged(slot);
        }
        if written == slices.map(<[u8]>::len).sum::<usize>() {
            return self.subscribers[slot as usize].staged.clear();
        }
        let unsent = links.all[link].unsent().min(written);
        self.subscribers[slot as usize].at += unsent;
        self.enqueue(shared, slot, written - unsent);
        if is_clear {
            links.want_room(shared, link, true);
        } else if !links.all[link].wants_room() {
            links.list_writer(link);
        }
    }

    /// Queues a subscriber's messages of the batch beyond the `written` bytes, and drops those that find no room.
    #[cold]
    fn enqueue(&mut self, shared: &mut Shared, slot: u32, mut written: usize) {
        let subscriber = &mut self.subscribers[slot as usize];
        let mut has_overflowed = false;
        for message in subscriber.staged.drain(..).flatten() {
            shared.count_work(QUEUEING_BYTES);
            let bytes = self.staging.bytes_of(&(message..message + 1));
            let StagedMessage { contents: Contents { records, is_lossless, is_stop }, stored, .. } =
                self.staging.messages[message as usize];
            if written >= bytes.len() {
                written -= bytes.len();
                continue;
            }
            if is_stop && !subscriber.replay.owed.is_empty() {
                subscriber.is_stop_owed = true;
                continue;
            }
            let Subscriber { latest, queue, at, controls, markers, replay, .. } = subscriber;
            let position = latest.as_ref().and_then(|it| it.find(bytes, queue, &self.store, *at));
            let mut dropped = records;
            if position.is_some()
                || is_lossless
                || queue.len() < self.queue_max && (records > 0 || *controls < self.controls_max)
            {
                let stored = stored.unwrap_or_else(|| self.store.insert(bytes, records, &mut shared.pool));
                (self.staging.messages[message as usize].stored, self.staging.has_stored) =
                    (Some(stored), true);
                self.store.add_reference(stored);
                if let Some(position) = position {
                    let old = mem::replace(&mut queue[position], stored);
                    dropped = self.store.records(old);
                    shared.replaced += u64::from(dropped);
                    self.store.release(old, &mut shared.pool);
                } else {
                    if let Some(latest) = latest {
                        latest.add(self.store.get(stored), queue.len());
                    }
                    // Bytes were written only if the queue was empty. It then has room for the whole batch.
                    (*at, dropped) = (*at + mem::take(&mut written), 0);
                    *controls += usize::from(records == 0);
                    queue.push_back(stored);
                }
            } else {
                has_overflowed |= records > 0;
                markers.has_dropped = true;
                if let Some(&Some(version)) = self.staging.versions.get(message as usize) {
                    replay.owed.add(version);
                }
            }
            subscriber.dropped += u64::from(dropped);
            self.dropped += u64::from(dropped);
        }
        if has_overflowed {
            self.overflow_hint.give(anonymous!(
                "Fanout {}: records are dropped, because the queue to a subscriber is full; raise `queue_records_max` \
                 for bursts, or wait for room with `try_publish` (`publish_wait` in tokio and Python)",
                self.channel
            ));
        }
        self.update_room(slot);
    }

    /// Drops a subscriber's messages of the batch, because its link has ended.
    #[cold]
    fn drop_staged(&mut self, slot: u32) {
        let subscriber = &mut self.subscribers[slot as usize];
        let messages =
            subscriber.staged.drain(..).flatten().map(|message| self.staging.messages[message as usize]);
        let records: u64 = messages.map(|message| u64::from(message.contents.records)).sum();
        subscriber.dropped += records;
        self.dropped += records;
    }

    /// Begins to write a queue that has just got messages, unless its socket is waiting for room.
    fn write_queue(&mut self, shared: &mut Shared, links: &mut Links, slot: u32, link: u32) {
        if !links.all[link].wants_room() {
            let is_drained = self.drain(shared, links, slot);
            links.want_room(shared, link, !is_drained);
        }
    }

    /// Writes what is queued for a subscriber. Returns whether nothing is left.
    pub(super) fn drain(&mut self, shared: &mut Shared, links: &mut Links, slot: u32) -> bool {
        let Subscriber { link: Some(link), queue, at, controls, replay, markers, .. } =
            &mut self.subscribers[slot as usize]
        else {
            return true;
        };
        if !links.flush(shared, *link) {
            return false;
        }
        let mut skipped = *at;
        let slices = queue.iter().map(|message| {
            let bytes = self.store.get(*message);
            let from = skipped.min(bytes.len());
            skipped -= from;
            &bytes[from..]
        });
        let first =
            queue.front().filter(|_| shared.has_beacon).map_or(0, |first| self.store.get(*first).len());
        let written =
            shared.with_steps_of(first.saturating_sub(*at), |shared| links.write(shared, *link, slices));
        if written == BROKEN {
            self.drop_queue(slot, &mut shared.pool);
            return true;
        }
        *at += written;
        let unsent = links.all[*link].unsent();
        while let Some(&first) = queue.front() {
            let bytes = self.store.get(first).len();
            if *at < bytes + unsent {
                break;
            }
            *at -= bytes;
            *controls -= usize::from(self.store.records(first) == 0);
            replay.round.advance();
            markers.ahead = markers.ahead.saturating_sub(1);
            queue.pop_front();
            self.store.release(first, &mut shared.pool);
        }
        let is_drained = queue.is_empty();
        if is_drained {
            *at = 0;
        }
        let link = *link;
        self.update_room(slot);
        if !self.is_closing() {
            self.list_replay(slot);
        } else if is_drained && self.refill_closing_queue(shared, slot) {
            links.list_writer(link);
            return false;
        }
        is_drained
    }
}
