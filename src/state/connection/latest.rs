//! The newest record of each topic that one publisher has sent, until the host gets it.

use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasher;
use std::ops::Range;
use std::time::Duration;

use super::backlog::Backlog;
use crate::clock::{ClockTime, Moment, RealTime, STALE_INPUT_GAP, nanos};
use crate::collections::pool::Pool;
use crate::io::{Inbound, Records};

/// After reading for this long, the subscriber delivers, unless it is working off a [`Backlog`]. Watermarks alone would
/// not do, because libzmq, TCP and a full ring hide how much waits behind them. With less, a slow handler would fall behind
/// there. With more, a subscriber that cannot keep up would deliver more rarely.
const READING_MAX: Duration = Duration::from_millis(20);
/// A publisher with a backlog of large records begins the next one within this time.
const NEXT_RECORD: Duration = Duration::from_millis(5);
/// The tables shrink after they have been mostly empty for this long, but keep room for `KEPT_TOPICS`.
const SHRINK_AFTER: Duration = Duration::from_secs(4);
const KEPT_TOPICS: usize = 256;

/// The time after an absence of the host in which a publisher may refill its socket, before the host gets anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CatchUp {
    until: RealTime,
    /// The later limit for a subscriber whose [`Backlog`] is shrinking.
    backlog_until: RealTime,
}

impl CatchUp {
    pub(crate) const NONE: Self = Self { until: RealTime::START, backlog_until: RealTime::START };

    #[inline]
    pub(crate) fn note_turn(&mut self, moment: &Moment, now: RealTime) {
        if moment.gap_nanos >= nanos(STALE_INPUT_GAP) {
            // The records in a full socket are old by now. Catching up may take a quarter of the gap.
            self.until = now.plus(STALE_INPUT_GAP.min(moment.gap() / 4));
            self.backlog_until = now.plus(moment.gap());
        }
    }
}

/// The newest record of a topic.
#[derive(Debug)]
pub(crate) struct Waiting {
    pub(crate) record: Inbound,
    /// How many records it has replaced.
    pub(crate) skipped: u64,
    topic_hash: u64,
}

#[derive(Debug)]
pub(crate) struct Latest {
    /// The longest wait first. A newer record takes the slot of the older one, so no topic starves.
    waiting: VecDeque<Waiting>,
    /// The index in `waiting` plus `delivered`, by the hash of the topic. A key that owned the name would allocate for each record.
    /// If two hashes collide, a record is delivered that could have been skipped.
    positions: HashMap<u64, u64>,
    delivered: u64,
    /// When the records last filled a quarter of `waiting`.
    filled_at: ClockTime,
    topics_max: usize,
    /// When the first record since the last delivery was read.
    read_since: Option<ClockTime>,
    /// Since when records are delivered although the socket has more. That takes no longer than the reading.
    flushing_since: Option<ClockTime>,
    /// What the last absence has left, until the socket is empty.
    backlog: Option<Backlog>,
    /// The last catch-up that it has seen, and whether it still takes part in that.
    catch_up: CatchUp,
    is_behind: bool,
    caught_up_at: RealTime,
}

impl Latest {
    pub(crate) fn new(topics_max: u32) -> Self {
        Self {
            waiting: VecDeque::new(),
            positions: HashMap::new(),
            delivered: 0,
            filled_at: ClockTime::START,
            topics_max: topics_max as usize,
            read_since: None,
            flushing_since: None,
            backlog: None,
            catch_up: CatchUp::NONE,
            is_behind: false,
            caught_up_at: RealTime::START,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the position behind the records that wait now.
    pub(crate) fn end(&self) -> u64 {
        self.delivered + self.waiting.len() as u64
    }

    /// Returns whether all records before a position have been taken.
    pub(crate) fn has_reached(&self, position: u64) -> bool {
        self.delivered >= position
    }

    /// Takes part in a new catch-up if the socket `is_full`, and leaves one that is over. No record waits through two catch-ups,
    /// unless its backlog is shrinking. `unread` returns the stream positions of the input, and may take a system call.
    pub(crate) fn follow(
        &mut self,
        catch_up: CatchUp,
        now: RealTime,
        is_full: impl FnOnce() -> bool,
        unread: impl Fn() -> Option<Range<u64>>,
    ) {
        self.backlog = self.backlog.take().and_then(|backlog| backlog.review(unread()?, now));
        if std::mem::replace(&mut self.catch_up, catch_up) != catch_up {
            self.is_behind = self.read_since.is_none() && is_full();
            if !self.is_backlog_shrinking() {
                // A short absence must not take away the time that a long one has left.
                let earlier = self.backlog.as_ref().map_or(RealTime::START, |backlog| backlog.until);
                self.backlog =
                    unread().map(|unread| Backlog::new(unread, earlier.max(catch_up.backlog_until)));
            }
        }
        self.is_behind &= now < catch_up.until;
    }

    /// Returns whether an empty socket is about to bring newer records, because its publisher is within one or just was.
    pub(crate) fn expects_more(&mut self, is_within_record: bool, now: RealTime) -> bool {
        if is_within_record {
            self.caught_up_at = now.plus(NEXT_RECORD);
        }
        self.is_behind && now < self.caught_up_at
    }

    /// Returns whether the records must go to the host before more is read.
    pub(crate) fn must_flush(&mut self, now: ClockTime) -> bool {
        let is_over = |since: ClockTime| now.since(since) >= READING_MAX;
        let has_read_enough = self.read_since.is_some_and(is_over) && !self.is_backlog_shrinking();
        self.flushing_since =
            self.flushing_since.filter(|since| !is_over(*since)).or(has_read_enough.then_some(now));
        self.flushing_since.is_some() && !self.is_behind || self.waiting.len() > self.topics_max
    }

    fn is_backlog_shrinking(&self) -> bool {
        self.backlog.as_ref().is_some_and(|backlog| backlog.is_shrinking)
    }

    /// Notes that the socket was found empty, or that another socket takes its place.
    pub(crate) fn forget_backlog(&mut self) {
        self.backlog = None;
    }

    /// Takes the record that was just `read`, which is the last of `records` in its frame. Returns how many records that skips.
    pub(crate) fn add(&mut self, read: &mut Records, records: u32, now: ClockTime, pool: &mut Pool) -> u64 {
        self.read_since.get_or_insert(now);
        if self.waiting.len() >= self.waiting.capacity() / 4 {
            self.filled_at = now;
        }
        let topic = read.inbound.content().head;
        let topic_hash = self.positions.hasher().hash_one(topic);
        let end = self.end();
        let position = self.positions.entry(topic_hash).or_insert(end);
        let older = self.waiting.get_mut((*position - self.delivered) as usize);
        if let Some(older) = older.filter(|it| it.record.content().head == topic) {
            // A retained copy of the waiting record changes nothing.
            if read.inbound.ends_like(&older.record) {
                return 0;
            }
            let skipped = u64::from(records) - u64::from(older.record.is_retained_copy());
            older.skipped += skipped;
            read.exchange(&mut older.record, pool);
            return skipped;
        }
        *position = end;
        let skipped = u64::from(records) - 1;
        self.waiting.push_back(Waiting { record: read.take(pool), skipped, topic_hash });
        skipped
    }

    /// Takes the record that has waited longest, and forgets its topic.
    pub(crate) fn next(&mut self) -> Option<Waiting> {
        let first = self.waiting.pop_front()?;
        self.positions.remove(&first.topic_hash);
        self.delivered += 1;
        self.read_since = None;
        self.flushing_since = self.flushing_since.filter(|_| !self.waiting.is_empty());
        self.is_behind = false;
        Some(first)
    }

    /// Puts back the record that was taken last. Its gap has been reported, so no newer one replaces it.
    pub(crate) fn put_back(&mut self, record: Inbound) {
        self.delivered -= 1;
        self.waiting.push_front(Waiting { record, skipped: 0, topic_hash: 0 });
    }

    /// Frees the room that only an earlier burst has needed.
    pub(crate) fn shrink(&mut self, now: ClockTime) {
        if self.waiting.len() <= KEPT_TOPICS && now >= self.filled_at.plus(SHRINK_AFTER) {
            self.waiting.shrink_to(KEPT_TOPICS);
            self.positions.shrink_to(KEPT_TOPICS);
            self.filled_at = now;
        }
    }
}
