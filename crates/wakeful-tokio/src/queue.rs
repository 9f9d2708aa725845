//! The bounded queues between the engine and the streams: one for each kind of record and each address.

use std::collections::{BTreeMap, VecDeque};
use std::task::Waker;
use std::time::Instant;

use slab::Slab;
use smallvec::SmallVec;
use wakeful::internal::{Deferrable, FairQueue, Load, Patience, Share, Shares, Source};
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

/// A record in a queue. A message is confirmed to its sender only when it leaves.
pub(crate) struct Entry<T> {
    pub(crate) record: T,
    pub(crate) bytes: usize,
    pub(crate) confirmation: Option<Confirmation>,
    /// The account of its source, if the queue pauses that rather than discard this record.
    pub(crate) share: Option<Share>,
    /// How many published records it has replaced.
    pub(crate) skipped: u64,
    /// Whether it is a gap. Each topic has at most one, and gaps must not displace other events.
    pub(crate) is_gap: bool,
}

impl<T> Entry<T> {
    pub(crate) fn new(record: T, bytes: usize) -> Self {
        Self { record, bytes, confirmation: None, share: None, skipped: 0, is_gap: false }
    }

    #[inline(always)]
    pub(crate) fn shared(record: T, bytes: usize, share: Share) -> Self {
        Self { record, bytes, confirmation: None, share: Some(share), skipped: 0, is_gap: false }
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
    /// A queue is full when it has reached either number. So it always takes one record, of any size.
    pub(crate) bounds: Load,
    pub(crate) shares: Shares,
    /// For published records: whether their subscriber has `backpressure`, and otherwise whether a publisher may still be held up.
    pub(crate) has_backpressure: bool,
    pub(crate) patience: Patience,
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

    fn has_reached(&self, bounds: Load) -> bool {
        Load { records: self.len() - self.gaps.min(TOPICS_MAX), bytes: self.bytes }.reaches(bounds)
    }

    /// Returns whether the records that have a share must stay, and count only towards that.
    fn keeps_shared(&self) -> bool {
        !(self.streams.is_empty() || self.patience.is_over())
    }

    /// Returns whether the other records have reached these bounds.
    #[inline]
    pub(crate) fn overflows(&self, bounds: Load) -> bool {
        let kept = if self.keeps_shared() { self.shares.total() } else { Load::default() };
        self.has_reached(Load {
            records: bounds.records.saturating_add(kept.records),
            bytes: bounds.bytes.saturating_add(kept.bytes),
        })
    }

    /// Counts a record towards the share of its source. Also returns whether the source may have gone beyond it.
    #[inline(always)]
    pub(crate) fn charge(&mut self, source: Source, bytes: usize) -> (Share, bool) {
        let share = self.shares.add(source, bytes);
        (share, self.shares.is_over(share, self.bounds))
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

    /// Adds an entry, and returns its record in its place.
    #[inline(always)]
    pub(crate) fn push(&mut self, entry: Entry<T>, wakeups: &mut Wakeups) -> &mut T {
        if self.records.is_empty() {
            self.wake(wakeups);
        }
        self.bytes += entry.bytes;
        self.gaps += usize::from(entry.is_gap);
        self.unconfirmed += usize::from(entry.confirmation.is_some());
        &mut self.records.push_back_mut(entry).record
    }

    /// Adds a request. Its RID stands for its caller, so that the order holds across a reconnect.
    #[inline]
    pub(crate) fn push_request(&mut self, caller: &Rid, entry: Entry<T>, wakeups: &mut Wakeups) {
        if self.by_caller.available() == 0 {
            self.wake(wakeups);
        }
        self.bytes += entry.bytes;
        self.by_caller.push(self.by_caller.flow(caller.as_bytes()), entry);
    }

    pub(crate) fn pop(&mut self) -> Option<Entry<T>> {
        self.account_for_next()?;
        self.records.pop_front().or_else(|| self.by_caller.pop())
    }

    /// Removes the next record, and passes it to `take` if `finish` accepts it. The entry stays in place until then, because a copy of it costs
    /// as much as all else. Returns what `finish` has.
    #[inline(always)]
    pub(crate) fn take_next(
        &mut self,
        finish: impl FnOnce(&mut Entry<T>) -> bool,
        take: &mut impl FnMut(T),
    ) -> Option<bool> {
        let is_taken = finish(self.account_for_next()?);
        let record = match self.records.pop_front() {
            Some(entry) => entry.record,
            None => self.by_caller.pop()?.record,
        };
        if is_taken {
            take(record);
        }
        Some(is_taken)
    }

    /// Counts the next entry as gone. The caller must remove it.
    #[inline(always)]
    fn account_for_next(&mut self) -> Option<&mut Entry<T>> {
        let entry = self.records.front_mut().or_else(|| self.by_caller.peek_mut())?;
        self.popped += 1;
        self.bytes -= entry.bytes;
        entry.share.inspect(|share| self.shares.take(*share, entry.bytes));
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

    /// Passes over the callers whose next request `must_wait`, until [`Self::unpark`].
    #[inline]
    pub(crate) fn park_while(&mut self, must_wait: impl Fn(&T) -> bool) {
        self.by_caller.park_while(|entry| must_wait(&entry.record));
    }

    pub(crate) fn unpark(&mut self, wakeups: &mut Wakeups) {
        if self.by_caller.available() < self.by_caller.len() {
            self.by_caller.unpark();
            self.wake(wakeups);
        }
    }

    /// Keeps the requests that `is_kept` accepts.
    pub(crate) fn retain_requests(&mut self, mut is_kept: impl FnMut(&mut T) -> bool) {
        self.by_caller.retain(|entry| {
            let is_kept = is_kept(&mut entry.record);
            if !is_kept {
                self.bytes -= entry.bytes;
                entry.share.inspect(|share| self.shares.take(*share, entry.bytes));
            }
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
    pub(crate) fn make_room(&mut self, bounds: Load, outbox: &mut Outbox<'_>) {
        while self.discard_if_full(bounds, outbox).is_some() {}
    }

    /// Discards the oldest record if the queue overflows `bounds`, and returns that record. If that one must stay, the queue still overflows,
    /// and the caller discards its new record instead.
    pub(crate) fn discard_if_full(&mut self, bounds: Load, outbox: &mut Outbox<'_>) -> Option<Entry<T>> {
        if !self.overflows(bounds) || self.keeps_shared() && self.records.front()?.share.is_some() {
            return None;
        }
        let mut entry = self.pop()?;
        if let Some(message) = entry.confirmation.take() {
            outbox.confirm_discarded(message);
        }
        self.shares.apply(outbox);
        self.count_discarded(1 + entry.skipped);
        Some(entry)
    }

    pub(crate) fn count_discarded(&mut self, records: u64) {
        let before = self.discarded;
        self.discarded += records;
        if let Some(label) =
            self.label.as_ref().filter(|_| before.checked_ilog2() < self.discarded.checked_ilog2())
        {
            let why =
                if self.streams.is_empty() { "no stream takes them" } else { "their stream is too slow" };
            log::warn!(logger: Deferrable, "{label} are discarded, because {why}: {} so far", self.discarded);
        }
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
    bounds: Load,
    pub(crate) all: Vec<Queue<T>>,
    channels: BTreeMap<Box<str>, usize>,
    nodes: BTreeMap<Box<str>, usize>,
    /// The last connection of ClientServer that brought a call, and its queue.
    last: Option<(ConnectionId, usize)>,
}

impl<T> Queues<T> {
    pub(crate) fn new(kind: Option<&'static str>, bounds: Load) -> Self {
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
            shares: Shares::default(),
            has_backpressure: false,
            patience: Patience::default(),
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

    #[inline]
    pub(crate) fn has_paused(&self) -> bool {
        self.all.iter().any(|queue| queue.shares.has_paused())
    }

    pub(crate) fn has_any_stream(&self) -> bool {
        self.all.iter().any(|queue| !queue.streams.is_empty())
    }

    pub(crate) fn wake(&mut self, wakeups: &mut Wakeups) {
        self.all.iter_mut().for_each(|queue| queue.wake(wakeups));
    }
}
