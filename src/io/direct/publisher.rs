//! A PUB socket of the direct transport: its subscribers, their filters, and the messages on their way to them.
//!
//! One slow subscriber must not delay the others, and a message should cost neither a copy nor a system call for each
//! subscriber. So messages are encoded once, into a common *staging buffer*, and each subscriber only notes which of
//! them match its filters. A flush then makes one gathering write for each subscriber.
//!
//! ```text
//! publish ──> staging buffer ──────────────────────────────> socket
//!                   └─ not written ──> subscriber's queue ──────┘
//!                                            └─ full ──> dropped
//! ```
//!
//! A *message* is a ZeroMQ message, whose payload this module never parses. It carries one of the host's records, or an
//! envelope of several on a numbered channel. A *control message*, such as a beacon, carries none. [`Queue`] decides what
//! a slow subscriber loses.
//!
//! Every record that is staged for a subscriber is either written or counted as dropped, also if the link ends.
//!
//! | module | job |
//! |---|---|
//! | `staging` | holds the encoded messages until all subscribers are served |
//! | `sending` | writes, queues or drops the staged messages |
//! | `subscriptions` | applies the changes of filters, and counts the subscribers |
//! | `departures` | cleans up after subscribers whose link has ended |
//! | `losses` | follows up what a queue drops, and cuts queues beyond their total |
//! | `backpressure` | lets `try_publish` refuse a message instead of dropping it |
//! | `quorum` | lets `try_publish` refuse a message that too few subscribers want |
//! | `retained` | keeps the newest message of each topic |
//! | `owed` | lists the retained topics that one queue has dropped |
//! | `replay` | sends retained messages for new filters and owed topics |
//! | `markers` | acknowledges a change of filters |
//! | `unsent` | limits what waits in the kernel, for replays and `keep_latest` |
//! | `ring_hint` | warns of a ring that is too small for `keep_latest` |
//! | `closing` | orders the last messages |

mod backpressure;
mod closing;
mod departures;
mod losses;
mod markers;
mod owed;
mod quorum;
mod replay;
mod retained;
mod ring_hint;
mod sending;
mod staging;
mod subscriptions;
mod unsent;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use slab::Slab;

use self::markers::Markers;
use self::quorum::{Joining, Quorum};
use self::replay::Replay;
use self::retained::Retained;
use self::staging::{StagedMessage, Staging};
use self::subscriptions::FilterWait;
use super::filters::{Filters, Prefix};
use super::link::Links;
use crate::clock::WatchTime;
use crate::collections::pool::Pool;
use crate::fanout::{Bound, Contents, Names, Queue, Store, TopicTexts, Total, Unit};
use crate::io::error::SendRefused;
use crate::io::socket::SubscriberCounts;
use crate::io::stream::Stream;
use crate::logs::Hint;
use crate::name::ChannelName;
use crate::wire::RESERVED_TOPIC;
use crate::wire::numbered::Source;
use crate::wire::zmtp;

/// A staging buffer of this size is emptied without waiting for a flush. With less, a burst would take more system
/// calls. With more, its first messages would wait longer, and one step of a strict budget could not write it.
const STAGING_BYTES_MAX: usize = 64 << 10;

/// One subscriber, which is known by its slot in [`Publisher::subscribers`].
struct Recipient {
    /// `None` once the subscriber has departed, while its filters are being removed.
    link: Option<u32>,
    /// Each filter with its [serial](Publisher::serial). Filters are not reference-counted, because libzmq's SUB sends
    /// every subscription to a prefix, but only the last cancellation.
    filters: BTreeMap<Prefix, u64>,
    /// Whether the last filter command has added a new filter.
    is_adding_filters: bool,
    /// The subscriber's messages in the staging buffer, as ranges of their indexes. Each range is one slice of a write.
    staged: Vec<Range<u32>>,
    queue: Queue,
    replay: Replay,
    markers: Markers,
    /// Set if the channel is numbered, and the subscriber takes the names of dropped topics.
    names: Option<Names>,
    /// Whether the subscriber is an engine on the direct transport. Only those offer to take names.
    is_direct: bool,
    /// Whether the notice that the publisher has stopped waits for the owed topics.
    is_stop_owed: bool,
    /// Under `keep_latest`, how many bytes the kernel may hold unsent. It is 0 until a limit is set.
    unsent_max: u32,
    /// How many records were dropped or replaced for this subscriber.
    dropped: u64,
    /// Set while the initial filters are awaited. The subscriber is not counted until then.
    filter_wait: Option<FilterWait>,
    joining: Joining,
    /// The last check of the quorum that has counted the subscriber.
    counted_in: u64,
}

impl Recipient {
    /// Returns whether one of the subscriber's filters matches `topic`. `all` tells which lengths are worth a look-up.
    fn wants(&self, topic: &[u8], all: &Filters) -> bool {
        all.prefixes_of(topic).any(|prefix| self.filters.contains_key(prefix))
    }

    /// Returns whether the queue may lack room for the staged messages.
    fn would_overflow(&self, staging: &Staging, store: &Store) -> bool {
        let staged = self.staged.iter().map(|range| staging.weight_of(range, store.unit())).sum();
        self.queue.would_overflow(staged, store)
    }

    fn stream<'a>(&self, links: &'a Links) -> Option<&'a Stream> {
        links.all[self.link?].stream()
    }
}

#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(super) struct Publisher {
    channel: ChannelName,
    overflow_hint: Hint,
    ring_hint: Hint,
    subscribers: Slab<Recipient>,
    filters: Filters,
    staging: Staging,
    store: Store,
    total: Total,
    /// The slot of the subscriber whose queue is being cut.
    cut_slot: Option<u32>,
    texts: TopicTexts,
    retained: Option<Retained>,
    /// The channel and the run that markers and the stop notice name. Only a numbered publisher has one.
    source: Option<Source>,
    /// A logical clock. Each new filter and each retained message takes the next value, so a replay can tell which of
    /// them came first.
    serial: u64,
    /// The slots of the subscribers whose replay can take a step or whose marker is due, the longest wait first. An
    /// entry is stale if its subscriber has departed.
    replays: VecDeque<u32>,
    /// The staging buffer is full at this many messages, or bytes. A host that sees an empty queue is promised room for
    /// a burst of half its bound, so what is staged by then must fit into the other half.
    staged_messages_max: usize,
    staged_bytes_max: usize,
    filters_max: usize,
    subscribers_max: usize,
    keeps_latest: bool,
    /// Whether the last messages are on their way (`closing.rs`).
    is_closing: bool,
    quorum: Quorum,
    /// How many connected subscribers have sent their initial filters.
    count: usize,
    /// Each new value of `count` that the caller has not taken yet.
    pub(super) changes: Vec<usize>,
    /// When [`Publisher::step_upkeep`] must next check the waits for initial filters. It may be too early, but never
    /// too late.
    pub(super) counts_at: Option<WatchTime>,
    /// The slots of the subscribers whose link has ended, until all their filters are removed.
    departed: Vec<u32>,
    /// How many records were dropped or replaced, summed over all subscribers.
    pub(super) dropped: u64,
    /// Whether the publisher is on the transport's list of those that need a flush.
    pub(super) is_listed: bool,
}

impl Publisher {
    /// Each queue takes `queue_max` messages, which is twice the host's `queue_records_max`.
    pub(super) fn new(
        channel: ChannelName,
        queue_max: u32,
        filters_max: u32,
        subscribers_max: Option<u32>,
    ) -> Self {
        Self {
            channel,
            overflow_hint: Hint::default(),
            ring_hint: Hint::default(),
            subscribers: Slab::new(),
            filters: Filters::default(),
            staging: Staging::default(),
            store: Store::new(Bound::messages(queue_max)),
            total: Total::default(),
            cut_slot: None,
            texts: TopicTexts::default(),
            retained: None,
            source: None,
            serial: 0,
            replays: VecDeque::new(),
            staged_messages_max: queue_max as usize / 2,
            staged_bytes_max: STAGING_BYTES_MAX,
            filters_max: filters_max as usize,
            subscribers_max: subscribers_max.map_or(usize::MAX, |most| most as usize),
            keeps_latest: false,
            is_closing: false,
            quorum: Quorum::default(),
            count: 0,
            changes: Vec::new(),
            counts_at: None,
            departed: Vec::new(),
            is_listed: false,
            dropped: 0,
        }
    }

    /// Lets a message replace a queued one of its topic, and sets the bound of the queues for that.
    pub(super) fn keep_latest(mut self, topics_max: u32) -> Self {
        self.store.bound = self.store.bound.for_topics(topics_max);
        Self { keeps_latest: true, ..self }
    }

    /// Bounds the queues in bytes instead of messages.
    pub(super) fn count_bytes(mut self, bytes_max: u64) -> Self {
        self.store.bound = Bound::bytes(bytes_max);
        // The overhead of the staged messages may take a quarter of the bound, and so may their bytes.
        let quarter = self.store.bound.weight_max() / 4;
        let staged_messages_max = self.staged_messages_max.min(quarter / Unit::Bytes.weigh(1, 0));
        Self { staged_messages_max, staged_bytes_max: STAGING_BYTES_MAX.min(quarter), ..self }
    }

    pub(super) fn retain_latest(self, bytes_max: u64) -> Self {
        Self { retained: Some(Retained::new(bytes_max)), ..self }
    }

    pub(super) fn numbered(self, source: Source) -> Self {
        Self { source: Some(source), ..self }
    }

    pub(super) fn require_subscribers(self, subscribers: u32) -> Self {
        Self { quorum: Quorum::of(subscribers), ..self }
    }

    /// Returns whether a subscriber has a filter other than the beacon's. One that drains has cancelled them all.
    pub(super) fn has_own_filters(&self, slot: u32) -> bool {
        self.subscribers[slot as usize].filters.keys().any(|filter| **filter != RESERVED_TOPIC)
    }

    /// Returns whether a further subscriber must be refused.
    pub(super) fn has_all_subscribers(&self) -> bool {
        self.subscribers.len() - self.departed.len() >= self.subscribers_max
    }

    /// Drops the retained message of a topic. Returns whether there was one.
    pub(super) fn forget(&mut self, topic: &[u8], pool: &mut Pool) -> bool {
        self.retained.as_mut().is_some_and(|it| it.forget(topic, &mut self.store, pool))
    }

    /// Returns whether a write has left work for a later step: a replay, a marker, a cut, or telling the host of new room.
    #[inline]
    pub(super) fn needs_step(&self) -> bool {
        !self.replays.is_empty() || self.store.has_new_room || self.cut_slot.is_some()
    }

    /// Adds the subscriber behind a link, and returns its slot.
    pub(super) fn add(&mut self, link: u32, takes_names: bool, now: WatchTime) -> u32 {
        let wait = FilterWait::new(now);
        self.counts_at.get_or_insert(wait.quiet_at);
        self.subscribers.insert(Recipient {
            link: Some(link),
            filters: BTreeMap::new(),
            is_adding_filters: false,
            staged: Vec::new(),
            queue: Queue::new(self.keeps_latest),
            replay: Replay::default(),
            markers: Markers::default(),
            is_direct: takes_names,
            names: (takes_names && self.source.is_some()).then(Names::default),
            is_stop_owed: false,
            unsent_max: 0,
            dropped: 0,
            filter_wait: Some(wait),
            joining: Joining::Done,
            counted_in: 0,
        }) as u32
    }

    pub(super) fn has_links(&self) -> bool {
        self.subscribers.len() > self.departed.len()
    }

    /// Returns the statistics of each connected subscriber. The beacon's filter is the engine's own, and is left out.
    pub(super) fn counts(&self, links: &Links) -> impl Iterator<Item = SubscriberCounts> {
        self.subscribers.iter().filter_map(|(_, subscriber)| {
            let Recipient { link, filters, queue, dropped, .. } = subscriber;
            let filters = filters.len() - usize::from(filters.contains_key(&RESERVED_TOPIC[..]));
            Some(SubscriberCounts {
                certificate: links.all[(*link)?].certificate.clone(),
                remote: links.all[(*link)?].remote,
                filters,
                queued: queue.len(),
                dropped: *dropped,
                is_full: queue.is_full(),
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

    /// Returns the length of the longest filter that matches a topic.
    pub(super) fn longest_filter(&self, topic: &[u8]) -> Option<usize> {
        self.filters.longest(topic)
    }

    /// Returns whether a subscriber has asked for beacons, which a plain SUB socket does not.
    pub(super) fn wants_beacons(&self, slot: u32) -> bool {
        self.subscribers[slot as usize].filters.contains_key(&RESERVED_TOPIC[..])
    }

    pub(super) fn has_queue(&self, slot: u32) -> bool {
        !self.subscribers[slot as usize].queue.is_empty()
    }

    /// Returns how many subscribers wait for a flush of the staging buffer.
    pub(super) fn unserved(&self) -> usize {
        self.staging.unserved.len()
    }

    /// Retains a message if the publisher does that, and stages it if a subscriber wants it. Returns whether the
    /// staging buffer is full, so that the caller must empty it. `WouldBlock` means that the retained messages have no
    /// room.
    #[inline]
    pub(super) fn publish(
        &mut self,
        pool: &mut Pool,
        topic: &[u8],
        parts: &[&[u8]],
        contents: Contents,
    ) -> Result<bool, SendRefused> {
        let is_control = contents.records == 0;
        let version = match &mut self.retained {
            Some(retained) if !is_control => {
                self.serial += 1;
                let version = retained.put(topic, parts, self.serial, &mut self.store, pool);
                Some(version.ok_or(SendRefused::WouldBlock)?)
            }
            _ => None,
        };
        let index = self.staging.messages.len() as u32;
        if self.assign_to_subscribers(topic, index) {
            let payload: usize = parts.iter().map(|part| part.len()).sum();
            if payload >= STAGING_BYTES_MAX {
                let framing = (1 + parts.len()) * zmtp::header_bytes(payload);
                self.staging.make_room_for(topic.len() + payload + framing, pool);
            } else if index == 0 {
                self.staging.bytes = pool.take();
            }
            self.staging.messages.push(StagedMessage {
                offset: self.staging.bytes.len(),
                contents,
                stored: None,
            });
            if self.retained.is_some() {
                self.staging.versions.push(version);
            }
            if is_control && topic == RESERVED_TOPIC {
                self.staging.beacon = Some(index);
            }
            zmtp::put_message(&mut self.staging.bytes, topic, parts);
        }
        Ok(self.staging.bytes.len() >= self.staged_bytes_max
            || self.staging.messages.len() >= self.staged_messages_max)
    }

    /// Adds `index` to the staged messages of each subscriber that wants `topic`. Returns whether there is any.
    #[inline]
    fn assign_to_subscribers(&mut self, topic: &[u8], index: u32) -> bool {
        let mut is_wanted = false;
        self.filters.find(topic, |slot| {
            // A departed subscriber still matches until all its filters are removed.
            let Recipient { link: Some(_), staged, .. } = &mut self.subscribers[slot as usize] else {
                return;
            };
            is_wanted = true;
            match staged.last_mut() {
                // The range is adjacent, or includes the message already because another filter has matched too.
                Some(range) if range.end >= index => range.end = index + 1,
                Some(_) => staged.push(index..index + 1),
                None => {
                    staged.push(index..index + 1);
                    self.staging.unserved.push_back(slot);
                }
            }
        });
        is_wanted
    }
}
