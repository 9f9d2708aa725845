//! The state of a subscriber: its filters, and on a numbered channel the next number of each topic.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;
use std::time::Duration;

use super::filters::Filters;
use crate::clock::WatchTime;
use crate::collections::worklist::ScanEnd;
use crate::state::peer::ConnectionId;
use crate::wire::numbered::COUNTS_MAX;

/// The most runs without a connection whose numbers are kept for a reconnect.
const ABSENT_RUNS_MAX: usize = 64;
/// A second path to a publisher takes over if the first has brought nothing for this watched time.
const PATH_TIMEOUT: Duration = Duration::from_secs(6);
/// After this many counts, a change of filters has reached the publisher.
const COUNTS_IN_DOUBT: u8 = 2;
/// How many removed filters are remembered, and for how long, for topics whose first record is still on its way.
const REMOVED_MAX: usize = 256;
const REMOVED_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Subscribing {
    pub(crate) filters: Filters,
    /// How many frames each connection queues.
    pub(crate) frames_max: u32,
    /// If the host gets only the newest record of each topic: how many may wait.
    pub(crate) latest_frames: Option<u32>,
    /// Counts dials and added filters, to tell their order.
    pub(crate) serial: u64,
    /// If the host has asked for `CaughtUp`: the filters that it has added since the registration, by their serials.
    pub(crate) added_filters: Option<BTreeMap<u64, Arc<[u8]>>>,
    /// The number that stands for the channel, if it is numbered.
    pub(crate) channel: Option<u32>,
    /// By ascending id.
    pub(crate) runs: Vec<Run>,
    /// How many filters were removed.
    pub(crate) removals: u64,
    /// The last of them, the oldest first.
    pub(crate) removed: VecDeque<(WatchTime, Box<[u8]>)>,
    /// Set while the subscriber drains: where the scan has begun that on all connections.
    pub(crate) drain: Option<ScanEnd>,
}

/// One run of a publisher.
#[derive(Debug)]
pub(crate) struct Run {
    id: u64,
    /// The connection whose records count, and when it brought the last. Paths differ in their delay, so the
    /// numbers of two would show false gaps.
    path: ConnectionId,
    heard_at: WatchTime,
    /// The serial of its first connection. The publisher knew all older filters before it sent any count.
    first_serial: u64,
    /// The first count of each topic, or `u64::MAX`. If the list `is_whole`, all further topics have begun since.
    starts: Vec<u64>,
    is_whole: bool,
    topics: Vec<Option<Topic>>,
    /// The index of each topic that has arrived, so that a filter finds its topics.
    indexes: BTreeMap<Arc<[u8]>, u32>,
}

#[derive(Debug)]
struct Topic {
    name: Arc<[u8]>,
    next: u64,
    /// How many jumps of the numbers removed filters may still explain: one for each removal.
    allowed_jumps: u32,
    /// For how many more counts they may, once a filter matches again.
    doubt: u8,
    /// Whether the host has missed the last record, or has removed its filter since. It then wants a retained copy.
    lacks_last: bool,
}

/// Records of a topic that never arrived.
pub(crate) type Gap = (Arc<[u8]>, u64);

impl Subscribing {
    pub(crate) fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// Returns the place of a run, unless its records count on another connection. Also returns the connection on
    /// which they have counted until now.
    #[inline]
    pub(crate) fn run_on(
        &mut self,
        id: u64,
        (path, serial): (ConnectionId, u64),
        now: WatchTime,
        is_up: impl Fn(ConnectionId) -> bool,
    ) -> Option<(usize, ConnectionId)> {
        let at = self.runs.binary_search_by_key(&id, |run| run.id).unwrap_or_else(|_| {
            let absent = || self.runs.iter().enumerate().filter(|(_, run)| !is_up(run.path));
            if let Some((at, _)) =
                absent().min_by_key(|(_, run)| run.heard_at).filter(|_| absent().count() >= ABSENT_RUNS_MAX)
            {
                self.runs.remove(at);
            }
            let at = self.runs.partition_point(|run| run.id < id);
            self.runs.insert(at, Run::new(id, (path, serial), now));
            at
        });
        let run = &mut self.runs[at];
        if run.path != path && is_up(run.path) && now.since(run.heard_at) < PATH_TIMEOUT {
            return None;
        }
        run.heard_at = now;
        Some((at, std::mem::replace(&mut run.path, path)))
    }

    /// Returns the connection on which the records of a run count.
    pub(crate) fn path_of(&self, run: u64) -> Option<ConnectionId> {
        self.runs.binary_search_by_key(&run, |it| it.id).ok().map(|at| self.runs[at].path)
    }

    /// Adds a filter. Returns whether it is new.
    pub(crate) fn add_filter(&mut self, prefix: &[u8]) -> bool {
        let serial = self.next_serial();
        let is_new = self.filters.add(prefix, serial);
        if let Some(added) = self.added_filters.as_mut().filter(|_| is_new) {
            added.insert(serial, prefix.into());
        }
        is_new
    }

    /// Notes that the last records of a topic were read, and did not reach the host.
    pub(crate) fn note_dropped(&mut self, run: Option<u64>, name: &[u8]) {
        let run = self.runs.iter_mut().find(|it| Some(it.id) == run);
        if let Some(topic) = run.and_then(|run| run.topics[*run.indexes.get(name)? as usize].as_mut()) {
            topic.lacks_last = true;
        }
    }

    /// Returns the name of a topic for an event. That allocates only if the run does not know the topic.
    pub(crate) fn shared_name(&self, run: u64, name: &[u8]) -> Arc<[u8]> {
        let at = self.runs.binary_search_by_key(&run, |it| it.id).ok();
        let known = at.and_then(|at| self.runs[at].indexes.get_key_value(name));
        known.map_or_else(|| name.into(), |(known, _)| known.clone())
    }

    /// Removes a filter. Returns whether it existed.
    pub(crate) fn remove_filter(&mut self, prefix: &[u8], now: WatchTime) -> bool {
        let Some(serial) = self.filters.remove(prefix) else { return false };
        if let Some(added) = &mut self.added_filters {
            added.remove(&serial);
        }
        self.removals += 1;
        if self.channel.is_none() || self.filters.fit(prefix) {
            return true;
        }
        if self.removed.len() == REMOVED_MAX {
            self.removed.pop_front();
        }
        self.removed.push_back((now, prefix.into()));
        for Run { topics, indexes, .. } in &mut self.runs {
            let named = indexes
                .range::<[u8], _>((Included(prefix), Unbounded))
                .take_while(|it| it.0.starts_with(prefix));
            for (_, &index) in named.filter(|(name, _)| !self.filters.fit(name)) {
                if let Some(topic) = &mut topics[index as usize] {
                    (topic.allowed_jumps, topic.doubt) =
                        (topic.allowed_jumps.saturating_add(1), COUNTS_IN_DOUBT);
                    topic.lacks_last = true;
                }
            }
        }
        true
    }

    /// Notes the records of one envelope of the run at this place. Returns whether they are new, and the gap before them.
    #[inline]
    pub(crate) fn records(
        &mut self,
        at: usize,
        index: u32,
        name: &[u8],
        numbers: std::ops::Range<u64>,
    ) -> (bool, Option<Gap>) {
        let Run { topics, indexes, heard_at, first_serial, starts, is_whole, .. } = &mut self.runs[at];
        if topics.len() <= index as usize {
            topics.resize_with(index as usize + 1, || None);
        }
        let topic = topics[index as usize].get_or_insert_with(|| {
            let recent =
                self.removed.iter().rev().take_while(|(at, _)| heard_at.since(*at) < REMOVED_TIMEOUT);
            let removals = recent.filter(|(_, prefix)| name.starts_with(prefix)).count() as u32;
            let allowed_jumps = removals.max((!self.filters.fit(name)).into());
            let start = starts.get(index as usize).copied().or(is_whole.then_some(0));
            let start =
                start.filter(|start| *start < numbers.start && self.filters.fit_before(name, *first_serial));
            let name = Arc::<[u8]>::from(name);
            indexes.insert(name.clone(), index);
            Topic {
                name,
                next: start.unwrap_or(numbers.start),
                allowed_jumps,
                doubt: COUNTS_IN_DOUBT,
                lacks_last: true,
            }
        });
        let is_retained = || topic.lacks_last && (numbers.start + 1, numbers.end) == (topic.next, topic.next);
        let Some(missed) = numbers.start.checked_sub(topic.next).or_else(|| is_retained().then_some(0))
        else {
            return (false, None);
        };
        (topic.next, topic.lacks_last) = (numbers.end, topic.lacks_last && !self.filters.fit(name));
        if missed == 0 || !self.filters.fit(name) {
            return (true, None);
        }
        let gap = (topic.allowed_jumps == 0).then(|| (topic.name.clone(), missed));
        topic.allowed_jumps = topic.allowed_jumps.saturating_sub(1);
        (true, gap)
    }
}

impl Run {
    fn new(id: u64, (path, serial): (ConnectionId, u64), now: WatchTime) -> Self {
        Self {
            id,
            path,
            heard_at: now,
            first_serial: serial,
            starts: Vec::new(),
            is_whole: false,
            topics: Vec::new(),
            indexes: BTreeMap::new(),
        }
    }

    /// Keeps the first counts of the topics from this index on. Their names come only with their records.
    pub(crate) fn note_starts(&mut self, first: usize, counts: impl Iterator<Item = u64> + Clone) {
        if !self.is_whole {
            let length = counts.clone().count();
            self.starts.resize(self.starts.len().max(first + length), u64::MAX);
            self.is_whole = (1..COUNTS_MAX).contains(&length);
        }
        self.starts.iter_mut().skip(first).zip(counts).for_each(|(start, count)| *start = count.min(*start));
    }

    /// Notes how many records were published on a topic. Returns the gap that this shows.
    pub(crate) fn count(&mut self, index: usize, count: u64, filters: &Filters) -> Option<Gap> {
        let topic = self.topics.get_mut(index)?.as_mut()?;
        let missed = count.saturating_sub(topic.next);
        topic.lacks_last |= missed > 0;
        if topic.allowed_jumps == 0 {
            topic.next += missed;
            return (missed > 0).then(|| (topic.name.clone(), missed));
        }
        // The jump may still grow, so it is left to the next record until the doubt ends.
        topic.doubt -= u8::from(filters.fit(&topic.name));
        if topic.doubt == 0 {
            (topic.allowed_jumps, topic.next) = (0, topic.next + missed);
        }
        None
    }
}
