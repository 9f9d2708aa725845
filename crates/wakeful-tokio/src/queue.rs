//! The bounded queues between the engine and the streams: one for each kind of record and each address.

use std::collections::{BTreeMap, VecDeque};
use std::task::Waker;
use std::time::Instant;

use slab::Slab;
use smallvec::SmallVec;
use wakeful::internal::{Deferrable, FairQueue};
use wakeful::{
    ChannelName, Confirmation, ConnectionId, MeshName, Outbox, OwnedEvent, Peer, Rid, TOPICS_MAX,
    TopologyName,
};

use crate::clock;
use crate::fanout::TopicIndex;

/// The log names a queue from which nothing was taken between so many looks.
const IDLE_LOOKS_MAX: u8 = 3;

/// The tasks to wake when the lock is free again.
pub(crate) type Wakeups = SmallVec<Waker, 8>;

/// What callers have addressed. A `&ChannelName` and a `&MeshName` convert into it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Address<'a> {
    /// A channel of ClientServer, or one that a mesh node of this engine serves.
    Channel(&'a ChannelName),
    /// This engine's node of a mesh, called by its RID or as a peer.
    Node(&'a MeshName),
}

impl<'a> From<&'a ChannelName> for Address<'a> {
    fn from(channel: &'a ChannelName) -> Self {
        Self::Channel(channel)
    }
}

impl<'a> From<&'a MeshName> for Address<'a> {
    fn from(mesh: &'a MeshName) -> Self {
        Self::Node(mesh)
    }
}

/// A queue is full when it has reached either number. So it always takes one record, of any size.
#[derive(Clone, Copy)]
pub(crate) struct Bounds {
    pub(crate) records: usize,
    pub(crate) bytes: usize,
}

impl Bounds {
    /// Returns the bounds that hold while a pause would do harm.
    pub(crate) fn with_reserve(self) -> Self {
        Self { records: self.records.saturating_mul(64), bytes: self.bytes.saturating_mul(16) }
    }
}

/// What decides on a pause.
pub(crate) struct Level {
    pub(crate) is_half_empty: bool,
    pub(crate) has_reserve: bool,
    pub(crate) has_stream: bool,
}

/// A record in a queue. A message is confirmed to its sender only when it leaves.
pub(crate) struct Entry<T> {
    pub(crate) record: T,
    pub(crate) bytes: usize,
    pub(crate) confirmation: Option<Confirmation>,
    /// How many published records it has replaced.
    pub(crate) skipped: u64,
    /// Whether it is a gap. Each topic has at most one, and gaps must not displace other events.
    pub(crate) is_gap: bool,
}

impl<T> Entry<T> {
    pub(crate) fn new(record: T, bytes: usize) -> Self {
        Self { record, bytes, confirmation: None, skipped: 0, is_gap: false }
    }
}

#[allow(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(crate) struct Queue<T> {
    /// Its channel, or its mesh if it `is_node`.
    pub(crate) name: Box<str>,
    pub(crate) is_node: bool,
    /// What the queue holds, for the log. `None` if a program need not take it.
    pub(crate) label: Option<String>,
    /// A queue uses only one of these two: requests leave by turns of their callers, and other records in order.
    records: VecDeque<Entry<T>>,
    by_caller: FairQueue<Entry<T>>,
    /// How many records have left, which is the number of the first.
    pub(crate) popped: u64,
    pub(crate) topics: TopicIndex,
    /// Events that are due when `popped` reaches their number.
    pub(crate) held_events: VecDeque<(u64, OwnedEvent)>,
    /// How many entries are gaps.
    gaps: usize,
    /// How many records a stream has last asked for at once, and the end of the queue when the driver last looked.
    pub(crate) batch_limit: usize,
    seen_end: u64,
    bytes: usize,
    /// How many records have a confirmation.
    unconfirmed: usize,
    /// Since when they wait without a stream.
    unread_since: Option<Instant>,
    pub(crate) bounds: Bounds,
    pub(crate) is_bounded_by_host: bool,
    /// The open streams. Only those that have found the queue empty have a waker.
    pub(crate) streams: Slab<Option<Waker>>,
    /// Whether no stream is expected any more.
    pub(crate) is_abandoned: bool,
    /// Whether its streams end when it is empty, although the engine runs.
    pub(crate) is_ended: bool,
    /// Whether it has had a stream, and whether a look has checked that something fills it.
    has_had_stream: bool,
    is_checked: bool,
    /// `popped` at the last look, and for how many looks records have waited since that changed.
    looked: (u64, u8),
    has_warned: bool,
    pub(crate) discarded: u64,
}

impl<T> Queue<T> {
    pub(crate) fn len(&self) -> usize {
        self.records.len() + self.by_caller.len()
    }

    /// Returns the number that the next record gets.
    pub(crate) fn end(&self) -> u64 {
        self.popped + self.len() as u64
    }

    #[inline]
    pub(crate) fn has_due_event(&self) -> bool {
        self.held_events.front().is_some_and(|(number, _)| *number <= self.popped)
    }

    /// Returns whether it has got records since the last call, and still has less than a stream takes at once.
    fn is_filling_batch(&mut self) -> bool {
        let end = self.end();
        let has_grown = std::mem::replace(&mut self.seen_end, end) != end;
        has_grown && self.len() < self.batch_limit && !self.is_full()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.has_reached(self.bounds)
    }

    /// Returns whether the queue is full once it has taken a record of this size.
    #[inline]
    pub(crate) fn is_filled_by(&self, bytes: usize) -> bool {
        self.has_reached(Bounds {
            records: self.bounds.records - 1,
            bytes: self.bounds.bytes.saturating_sub(bytes),
        })
    }

    fn has_reached(&self, bounds: Bounds) -> bool {
        self.len() - self.gaps.min(TOPICS_MAX) >= bounds.records || self.bytes >= bounds.bytes
    }

    #[inline]
    pub(crate) fn level(&self) -> Level {
        Level {
            is_half_empty: self.len() <= self.bounds.records / 2 && self.bytes <= self.bounds.bytes / 2,
            has_reserve: !self.has_reached(self.bounds.with_reserve()),
            has_stream: !self.streams.is_empty(),
        }
    }

    /// Says once why the senders wait, if that is because no stream is open.
    pub(crate) fn warn_if_streamless(&mut self) {
        let is_news = self.streams.is_empty() && !self.has_warned;
        if let Some(label) = self.label.as_ref().filter(|_| is_news) {
            self.has_warned = true;
            log::warn!(
                logger: Deferrable,
                "{label} have filled their queue, so their senders wait until a stream takes them"
            );
        }
    }

    /// Says once that nobody takes the records. Returns whether a later look could find that.
    pub(crate) fn look(&mut self, is_explained: bool) -> bool {
        let (is_waiting, (popped, looks)) = (self.len() > 0, self.looked);
        self.looked =
            (self.popped, if is_waiting && popped == self.popped { looks.saturating_add(1) } else { 0 });
        if let Some(label) =
            self.label.as_ref().filter(|_| self.looked.1 >= IDLE_LOOKS_MAX && !self.has_warned)
        {
            self.has_warned = true;
            if !self.streams.is_empty() {
                log::warn!(
                    logger: Deferrable,
                    "{label} wait, because their stream is not read: read it in a task of its own"
                );
            } else if !is_explained {
                log::warn!(
                    logger: Deferrable,
                    "{label} wait, because they have no stream: open one through the `Handle`"
                );
            }
        }
        is_waiting && !self.has_warned
    }

    pub(crate) fn end_if(&mut self, is_ended: Option<bool>, wakeups: &mut Wakeups) {
        self.is_ended = is_ended.unwrap_or(self.is_ended);
        if self.is_ended {
            self.wake(wakeups);
        }
    }

    /// Returns the key of a new stream.
    pub(crate) fn add_stream(&mut self) -> usize {
        (self.is_abandoned, self.unread_since, self.has_had_stream) = (false, None, true);
        self.streams.insert(None)
    }

    #[inline]
    pub(crate) fn push(&mut self, entry: Entry<T>, wakeups: &mut Wakeups) {
        if self.records.is_empty() {
            self.wake(wakeups);
        }
        self.bytes += entry.bytes;
        self.gaps += usize::from(entry.is_gap);
        self.unconfirmed += usize::from(entry.confirmation.is_some());
        self.records.push_back(entry);
    }

    /// Adds a request. Its RID stands for its caller, so that the order holds across a reconnect.
    #[inline]
    pub(crate) fn push_request(&mut self, caller: &Rid, entry: Entry<T>, wakeups: &mut Wakeups) {
        if self.by_caller.is_empty() {
            self.wake(wakeups);
        }
        self.bytes += entry.bytes;
        self.by_caller.push(self.by_caller.flow(caller.as_bytes()), entry);
    }

    #[inline]
    pub(crate) fn pop(&mut self) -> Option<Entry<T>> {
        let entry = self.records.pop_front().or_else(|| self.by_caller.pop())?;
        self.popped += 1;
        self.bytes -= entry.bytes;
        self.gaps -= usize::from(entry.is_gap);
        self.unconfirmed -= usize::from(entry.confirmation.is_some());
        Some(entry)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.records.iter().map(|entry| &entry.record)
    }

    pub(crate) fn get_mut(&mut self, number: u64) -> Option<&mut T> {
        self.records
            .get_mut(usize::try_from(number.checked_sub(self.popped)?).ok()?)
            .map(|entry| &mut entry.record)
    }

    /// Puts a record in the place of the one with this number.
    pub(crate) fn replace(&mut self, number: u64, new: Entry<T>) {
        let old = &mut self.records[(number - self.popped) as usize];
        let (before, bytes) = (old.bytes, new.bytes);
        *old = Entry { skipped: old.skipped + 1, ..new };
        self.bytes = self.bytes - before + bytes;
    }

    /// Returns the request whose turn it is.
    pub(crate) fn next_request(&mut self) -> Option<&mut T> {
        self.by_caller.peek_mut().map(|entry| &mut entry.record)
    }

    /// Keeps the requests that `is_kept` accepts.
    pub(crate) fn retain_requests(&mut self, mut is_kept: impl FnMut(&mut T) -> bool) {
        self.by_caller.retain(|entry| {
            let is_kept = is_kept(&mut entry.record);
            self.bytes -= if is_kept { 0 } else { entry.bytes };
            is_kept
        });
    }

    /// Returns since when senders wait for confirmations that no stream will bring about.
    pub(crate) fn unread_since(&mut self) -> Option<Instant> {
        (self.unconfirmed > 0 && self.streams.is_empty())
            .then(|| *self.unread_since.get_or_insert_with(clock::now))
    }

    /// Takes all confirmations, and leaves the records.
    pub(crate) fn take_confirmations(&mut self) -> impl Iterator<Item = Confirmation> {
        let count = std::mem::take(&mut self.unconfirmed);
        self.records.iter_mut().rev().filter_map(|entry| entry.confirmation.take()).take(count)
    }

    /// Discards the oldest records until there is room for another.
    pub(crate) fn make_room(&mut self, bounds: Bounds, outbox: &mut Outbox<'_>) {
        while self.discard_if_full(bounds, outbox).is_some() {}
    }

    /// Discards the oldest record if the queue has reached `bounds`, and returns that record.
    pub(crate) fn discard_if_full(&mut self, bounds: Bounds, outbox: &mut Outbox<'_>) -> Option<Entry<T>> {
        if !self.has_reached(bounds) {
            return None;
        }
        let mut entry = self.pop()?;
        if let Some(message) = entry.confirmation.take() {
            outbox.confirm_discarded(message);
        }
        let before = self.discarded;
        self.discarded += 1 + entry.skipped;
        if let Some(label) =
            self.label.as_ref().filter(|_| before.checked_ilog2() < self.discarded.checked_ilog2())
        {
            let why =
                if self.streams.is_empty() { "no stream takes them" } else { "their stream is too slow" };
            log::warn!(logger: Deferrable, "{label} are discarded, because {why}: {} so far", self.discarded);
        }
        Some(entry)
    }

    pub(crate) fn wake(&mut self, wakeups: &mut Wakeups) {
        wakeups.extend(self.streams.iter_mut().filter_map(|(_, waker)| waker.take()));
    }
}

impl<T> Drop for Queue<T> {
    fn drop(&mut self) {
        if let Some(label) = self.label.as_ref().filter(|_| self.len() > 0) {
            log::warn!(
                logger: Deferrable,
                "{label} were never taken from their queue: {}", self.len()
            );
        }
    }
}

/// The queues of one kind of record. The engine delivers only for names that its host has registered, so no peer can
/// add a queue.
pub(crate) struct Queues<T> {
    kind: Option<&'static str>,
    bounds: Bounds,
    pub(crate) all: Vec<Queue<T>>,
    channels: BTreeMap<Box<str>, usize>,
    nodes: BTreeMap<Box<str>, usize>,
    /// The last connection of ClientServer that brought a call, and its queue.
    last: Option<(ConnectionId, usize)>,
}

impl<T> Queues<T> {
    pub(crate) fn new(kind: Option<&'static str>, bounds: Bounds) -> Self {
        Self { kind, bounds, all: Vec::new(), channels: BTreeMap::new(), nodes: BTreeMap::new(), last: None }
    }

    /// Returns the place of a queue in `all`, and adds the queue if it is new.
    pub(crate) fn index(&mut self, name: &str, is_node: bool) -> usize {
        let names = if is_node { &mut self.nodes } else { &mut self.channels };
        if let Some(&index) = names.get(name) {
            return index;
        }
        names.insert(name.into(), self.all.len());
        self.all.push(Queue {
            name: name.into(),
            is_node,
            label: self.kind.map(|kind| format!("{kind} of {name:?}")),
            records: VecDeque::new(),
            by_caller: FairQueue::default(),
            popped: 0,
            topics: TopicIndex::default(),
            held_events: VecDeque::new(),
            gaps: 0,
            batch_limit: 1,
            seen_end: 0,
            bytes: 0,
            unconfirmed: 0,
            unread_since: None,
            bounds: self.bounds,
            is_bounded_by_host: false,
            streams: Slab::new(),
            is_abandoned: false,
            is_ended: false,
            has_had_stream: false,
            is_checked: false,
            looked: (0, 0),
            has_warned: false,
            discarded: 0,
        });
        self.all.len() - 1
    }

    pub(crate) fn named(&mut self, name: &str, is_node: bool) -> &mut Queue<T> {
        let index = self.index(name, is_node);
        &mut self.all[index]
    }

    /// Returns the place of the queue for a call of a peer.
    #[inline]
    pub(crate) fn of(&mut self, peer: &Peer, channel: Option<&str>) -> usize {
        if let Some((_, index)) = self.last.filter(|(connection, _)| *connection == peer.connection()) {
            return index;
        }
        let index = self.index(channel.unwrap_or_else(|| peer.topology().as_str()), channel.is_none());
        self.last =
            matches!(peer.topology(), TopologyName::ClientServer(_)).then(|| (peer.connection(), index));
        index
    }

    pub(crate) fn has_stream(&self, channel: &str) -> bool {
        self.channels.get(channel).is_some_and(|index| !self.all[*index].streams.is_empty())
    }

    pub(crate) fn is_filling_batch(&mut self) -> bool {
        self.all.iter_mut().any(Queue::is_filling_batch)
    }

    pub(crate) fn has_new_stream(&self) -> bool {
        self.all.iter().any(|queue| queue.has_had_stream && !queue.is_checked)
    }

    /// Returns the queues whose first stream has come since the last call, and still is open.
    pub(crate) fn take_new_streams(&mut self) -> impl Iterator<Item = &Queue<T>> {
        self.all.iter_mut().filter(|queue| queue.has_had_stream).filter_map(|queue| {
            (!std::mem::replace(&mut queue.is_checked, true) && !queue.streams.is_empty()).then_some(&*queue)
        })
    }

    pub(crate) fn discarded(&self) -> u64 {
        self.all.iter().map(|queue| queue.discarded).sum()
    }

    pub(crate) fn has_any_stream(&self) -> bool {
        self.all.iter().any(|queue| !queue.streams.is_empty())
    }

    pub(crate) fn wake(&mut self, wakeups: &mut Wakeups) {
        self.all.iter_mut().for_each(|queue| queue.wake(wakeups));
    }
}
