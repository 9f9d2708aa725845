//! The newest record of each topic that one publisher has sent, until the host gets it.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::clock::{ClockTime, Moment, RealTime};
use crate::io::Inbound;

/// The host gets the records although the socket has more, once the reading has taken so long.
const READING_MAX: Duration = Duration::from_millis(20);
/// After so long a gap, the records in a full socket are old. A catch-up takes a quarter of the gap, and this time at most.
const ABSENCE: Duration = Duration::from_millis(100);
/// A publisher with a backlog of large records begins the next one within this time.
const NEXT_RECORD: Duration = Duration::from_millis(5);

/// The time after an absence of the host in which a publisher may refill its socket, before the host gets anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CatchUp {
    until: RealTime,
}

impl CatchUp {
    pub(crate) const NONE: Self = Self { until: RealTime::START };

    pub(crate) fn note_turn(&mut self, moment: &Moment, now: RealTime) {
        if moment.gap() >= ABSENCE {
            self.until = now.plus(ABSENCE.min(moment.gap() / 4));
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Topic {
    pub(crate) record: Inbound,
    /// How many records it has replaced.
    pub(crate) skipped: u64,
    is_waiting: bool,
}

#[derive(Debug)]
pub(crate) struct Latest {
    /// A topic stays after its delivery, so that its next record needs no allocation.
    topics: HashMap<Arc<[u8]>, Topic>,
    /// The topics with a record, the longest wait first. A newer record keeps the place, so no topic starves.
    waiting: VecDeque<Arc<[u8]>>,
    topics_max: usize,
    /// When the first record since the last delivery was read.
    read_since: Option<ClockTime>,
    /// Since when records are delivered although the socket has more. That takes no longer than the reading.
    flushing_since: Option<ClockTime>,
    /// The last catch-up that it has seen, and whether it still takes part in that.
    catch_up: CatchUp,
    is_behind: bool,
    caught_up_at: RealTime,
}

impl Latest {
    pub(crate) fn new(topics_max: u32) -> Self {
        Self {
            topics: HashMap::new(),
            waiting: VecDeque::new(),
            topics_max: topics_max as usize,
            read_since: None,
            flushing_since: None,
            catch_up: CatchUp::NONE,
            is_behind: false,
            caught_up_at: RealTime::START,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Takes part in a new catch-up if the socket `is_full`, and leaves one that is over. No record waits through two catch-ups.
    pub(crate) fn follow(&mut self, catch_up: CatchUp, now: RealTime, is_full: impl FnOnce() -> bool) {
        if std::mem::replace(&mut self.catch_up, catch_up) != catch_up {
            self.is_behind = self.read_since.is_none() && is_full();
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
        self.flushing_since = self
            .flushing_since
            .filter(|since| !is_over(*since))
            .or(self.read_since.filter(|since| is_over(*since)).map(|_| now));
        self.flushing_since.is_some() && !self.is_behind || self.waiting.len() > self.topics_max
    }

    /// Notes so many `records` of a topic. Returns the place for the last of them, and how many records that replaces.
    pub(crate) fn add(
        &mut self,
        name: &[u8],
        new: &Inbound,
        records: u32,
        now: ClockTime,
    ) -> (&mut Inbound, u64) {
        self.read_since.get_or_insert(now);
        let name = self.topics.get_key_value(name).map_or_else(|| name.into(), |(known, _)| known.clone());
        if self.topics.len() > 2 * self.topics_max {
            self.topics.retain(|_, topic| topic.is_waiting);
        }
        let topic = self.topics.entry(name.clone()).or_default();
        let was_waiting = std::mem::replace(&mut topic.is_waiting, true);
        if !was_waiting {
            self.waiting.push_back(name);
        }
        // A retained copy of the waiting record skips nothing.
        let skipped = u64::from(records) - u64::from(!was_waiting || new.ends_like(&topic.record));
        topic.skipped += skipped;
        (&mut topic.record, skipped)
    }

    /// Takes the next topic off the list.
    pub(crate) fn next(&mut self) -> Option<(Arc<[u8]>, &mut Topic)> {
        let name = self.waiting.pop_front()?;
        (self.read_since, self.flushing_since) =
            (None, self.flushing_since.filter(|_| !self.waiting.is_empty()));
        self.is_behind = false;
        let topic = self.topics.get_mut(&name)?;
        topic.is_waiting = false;
        Some((name, topic))
    }
}
