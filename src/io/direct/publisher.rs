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
//! Each subscriber has agreed on a [`Format`] in its handshake. Classic ones get plain records, and the others
//! envelopes, so there is a staging buffer for each of these two *forms*.
//!
//! A *message* is a ZeroMQ message. It carries one of the host's records, or an envelope of several. A *control
//! message*, such as a beacon, carries none. [`Queue`] decides what a slow subscriber loses.
//!
//! Every record that is staged for a subscriber is either written or counted as dropped, also if the link ends.
//!
//! | module | job |
//! |---|---|
//! | `publishing` | numbers, retains and stages each record |
//! | `staging` | holds the encoded messages until all subscribers are served |
//! | `sending` | writes, queues or drops the staged messages |
//! | `subscriptions` | applies the changes of filters, and counts the subscribers |
//! | `departures` | cleans up after subscribers whose link has ended |
//! | `losses` | follows up what a queue drops, and cuts queues beyond their total |
//! | `counts` | sends an agreed subscriber the counts that reveal its losses |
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
mod counts;
mod departures;
mod losses;
mod markers;
mod owed;
mod publishing;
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

use self::counts::Announcement;
use self::markers::Markers;
use self::quorum::{Joining, Quorum};
use self::replay::Replay;
use self::retained::Retained;
pub(crate) use self::staging::Record;
use self::staging::{Form, SEGMENTS_MAX, STAGING_BYTES_MAX, Staging};
use self::subscriptions::FilterWait;
use super::filters::{Filters, Prefix};
use super::handshake::PeerInfo;
use super::link::Links;
use crate::clock::WatchTime;
use crate::collections::pool::Pool;
use crate::fanout::{Queue, Recount, Store, TopicTable, Total, weigh};
use crate::io::socket::{Listen, SubscriberCounts};
use crate::io::stream::Stream;
use crate::logs::Hint;
use crate::name::ChannelName;
use crate::wire::RESERVED_TOPIC;
use crate::wire::agreement::{Format, Numbering, Terms};

/// The most messages in a segment of a staging buffer. With more, one step would queue more for each subscriber.
const STAGING_MESSAGES_MAX: usize = 1_000;

/// One subscriber, which is known by its slot in [`Publisher::subscribers`].
struct Recipient {
    /// `None` once the subscriber has departed, while its filters are being removed.
    link: Option<u32>,
    format: Format,
    /// Each filter with its [serial](Publisher::serial). Filters are not reference-counted, because libzmq's SUB sends
    /// every subscription to a prefix, but only the last cancellation.
    filters: BTreeMap<Prefix, u64>,
    /// The serial of the newest filter or marker. The subscriber knows each topic that it wants and that has had a
    /// message since.
    knows_since: u64,
    /// Whether the last filter command has added a new filter.
    is_adding_filters: bool,
    /// The subscriber's messages in its staging buffer, as ranges of their indexes. Each range is one slice of a write.
    staged: Vec<Range<u32>>,
    /// The size of those that precede the buffer's last segment.
    staged_bytes: usize,
    queue: Queue,
    replay: Replay,
    markers: Markers,
    recount: Recount,
    announcement: Announcement,
    /// Whether the subscriber is an engine on the direct transport. Only those offer to take names.
    is_direct: bool,
    /// Whether the notice that the publisher has stopped waits for owed topics or counts.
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

    /// Returns the index of its staging buffer.
    #[inline]
    fn form(&self) -> usize {
        Form::of(self.format) as usize
    }

    /// Returns whether the queue may lack room for the staged messages.
    fn would_overflow(&self, stagings: &[Staging; 2], store: &Store) -> bool {
        let staged = self.staged.iter().map(|range| stagings[self.form()].weight_of(range)).sum();
        self.queue.would_overflow(staged, store)
    }

    fn stream<'a>(&self, links: &'a Links) -> Option<&'a Stream> {
        links.all[self.link?].stream()
    }
}

pub(in crate::io) struct Publisher {
    channel: ChannelName,
    overflow_hint: Hint,
    ring_hint: Hint,
    subscribers: Slab<Recipient>,
    filters: Filters,
    /// How many subscribers of each form are connected.
    connected: [usize; 2],
    stagings: [Staging; 2],
    /// The slots of the subscribers with staged messages, the longest wait first. An entry is stale if its subscriber
    /// has departed or was served out of turn.
    unserved: VecDeque<u32>,
    store: Store,
    total: Total,
    /// The slot of the subscriber whose queue is being cut.
    cut_slot: Option<u32>,
    numbering: Numbering,
    /// It stays empty if the publisher is classic.
    topics: TopicTable,
    retained: Option<Retained>,
    /// A logical clock. Each new filter and each message of the host takes the next value, which tells their order.
    serial: u64,
    /// The slots of the subscribers whose replay can take a step or whose marker is due, the longest wait first. An
    /// entry is stale if its subscriber has departed.
    replays: VecDeque<u32>,
    /// A staging buffer is full at this many messages, or bytes. A host that sees an empty queue is promised room for
    /// a burst of half its bound, so what is staged by then must fit into the other half.
    staged_messages_max: usize,
    staged_bytes_max: usize,
    /// How many segments of that size keep that promise. Under `keep_latest` there is one, because the buffer's size sets how much the
    /// kernel may hold.
    segments_max: usize,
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
    /// Creates the publisher of a listener, or returns `None` for a ROUTER.
    pub(super) fn of(kind: Listen) -> Option<Self> {
        let Listen::Pub {
            channel,
            bound,
            filters_max,
            subscribers_max,
            subscribers_required,
            keeps_latest,
            retained_bytes,
            numbering,
            source,
            ..
        } = kind
        else {
            return None;
        };
        // The overhead of the staged messages may take a quarter of the bound, and so may their bytes.
        let quarter = bound.weight_max() / 4;
        let room = (quarter / STAGING_BYTES_MAX).min(quarter / weigh(STAGING_MESSAGES_MAX, 0));
        Some(Self {
            channel,
            overflow_hint: Hint::default(),
            ring_hint: Hint::default(),
            subscribers: Slab::new(),
            filters: Filters::default(),
            connected: [0; 2],
            stagings: Default::default(),
            unserved: VecDeque::new(),
            store: Store::new(bound),
            total: Total::default(),
            cut_slot: None,
            numbering,
            topics: TopicTable::new(source),
            retained: retained_bytes.map(|bytes_max| Retained::new(bytes_max, source)),
            serial: 0,
            replays: VecDeque::new(),
            staged_messages_max: STAGING_MESSAGES_MAX.min(quarter / weigh(1, 0)),
            staged_bytes_max: STAGING_BYTES_MAX.min(quarter),
            segments_max: if keeps_latest { 1 } else { room.min(SEGMENTS_MAX) },
            filters_max: filters_max as usize,
            subscribers_max: subscribers_max.map_or(usize::MAX, |most| most as usize),
            keeps_latest,
            is_closing: false,
            quorum: Quorum::of(subscribers_required),
            count: 0,
            changes: Vec::new(),
            counts_at: None,
            departed: Vec::new(),
            is_listed: false,
            dropped: 0,
        })
    }

    pub(super) fn terms(&self) -> Terms {
        Terms { numbering: self.numbering, retains: self.retained.is_some() }
    }

    /// Returns its topics, unless it is classic.
    pub(super) fn topics(&self) -> Option<&TopicTable> {
        (self.numbering != Numbering::Off).then_some(&self.topics)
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
    pub(super) fn add(&mut self, link: u32, peer: PeerInfo, now: WatchTime) -> u32 {
        let format = Format::sent(self.numbering, peer.terms.numbering);
        self.connected[Form::of(format) as usize] += 1;
        let wait = FilterWait::new(now);
        self.counts_at.get_or_insert(wait.quiet_at);
        self.subscribers.insert(Recipient {
            link: Some(link),
            format,
            knows_since: 0,
            filters: BTreeMap::new(),
            is_adding_filters: false,
            staged: Vec::new(),
            staged_bytes: 0,
            queue: Queue::new(self.keeps_latest),
            replay: Replay::default(),
            markers: Markers::default(),
            recount: Recount::default(),
            announcement: Announcement::NotDue,
            is_direct: peer.takes_names,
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
                queued: queue.waiting(),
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
        wanting
            .fold((0, 0), |(count, queued), subscriber| (count + 1, queued.max(subscriber.queue.waiting())))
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
        self.unserved.len()
    }
}
