//! The state of a subscriber: its filters, and on a numbered channel the next number of each topic.

use std::sync::Arc;
use std::time::Duration;

use super::filters::Filters;
use crate::clock::WatchTime;
use crate::state::peer::ConnectionId;

/// The most runs without a connection whose numbers are kept for a reconnect.
const ABSENT_RUNS_MAX: usize = 64;
/// A second path to a publisher takes over if the first has brought nothing for this watched time.
const PATH_PATIENCE: Duration = Duration::from_secs(6);
/// After this many counts, a change of filters has reached the publisher.
const COUNTS_IN_DOUBT: u8 = 2;

#[derive(Debug)]
pub(crate) struct Subscribing {
    pub(crate) filters: Filters,
    /// How many frames each connection queues.
    pub(crate) frames_max: u32,
    /// The number that stands for the channel, if it is numbered.
    pub(crate) channel: Option<u32>,
    /// By ascending id.
    pub(crate) runs: Vec<Run>,
    /// How many filters were removed.
    pub(crate) removals: u64,
}

/// One run of a publisher.
#[derive(Debug)]
pub(crate) struct Run {
    id: u64,
    /// The connection whose records count, and when it brought the last. Paths differ in their delay, so the
    /// numbers of two would show false gaps.
    path: ConnectionId,
    heard_at: WatchTime,
    topics: Vec<Option<Topic>>,
}

#[derive(Debug)]
struct Topic {
    name: Arc<[u8]>,
    next: u64,
    /// Above 0 while a removed filter may explain the next jump of the numbers.
    doubt: u8,
}

/// Records of a topic that never arrived.
pub(crate) type Gap = (Arc<[u8]>, u64);

impl Subscribing {
    /// Returns the place of a run, unless its records count on another connection.
    #[inline]
    pub(crate) fn run_on(
        &mut self,
        id: u64,
        path: ConnectionId,
        now: WatchTime,
        is_up: impl Fn(ConnectionId) -> bool,
    ) -> Option<usize> {
        let at = self.runs.binary_search_by_key(&id, |run| run.id).unwrap_or_else(|_| {
            let absent = || self.runs.iter().enumerate().filter(|(_, run)| !is_up(run.path));
            if let Some((at, _)) =
                absent().min_by_key(|(_, run)| run.heard_at).filter(|_| absent().count() >= ABSENT_RUNS_MAX)
            {
                self.runs.remove(at);
            }
            let at = self.runs.partition_point(|run| run.id < id);
            self.runs.insert(at, Run { id, path, heard_at: now, topics: Vec::new() });
            at
        });
        let run = &mut self.runs[at];
        if run.path != path && is_up(run.path) && now.since(run.heard_at) < PATH_PATIENCE {
            return None;
        }
        (run.path, run.heard_at) = (path, now);
        Some(at)
    }

    /// Removes a filter. Returns whether it existed.
    pub(crate) fn remove_filter(&mut self, prefix: &[u8]) -> bool {
        if !self.filters.remove(prefix) {
            return false;
        }
        self.removals += 1;
        for topic in self.runs.iter_mut().flat_map(|run| run.topics.iter_mut().flatten()) {
            if topic.name.starts_with(prefix) && !self.filters.fit(&topic.name) {
                topic.doubt = COUNTS_IN_DOUBT;
            }
        }
        true
    }
}

impl Run {
    /// Notes the records of one envelope. Returns whether they are new, and the gap before them.
    #[inline]
    pub(crate) fn records(
        &mut self,
        index: u32,
        name: &[u8],
        numbers: std::ops::Range<u64>,
        is_wanted: bool,
    ) -> (bool, Option<Gap>) {
        if self.topics.len() <= index as usize {
            self.topics.resize_with(index as usize + 1, || None);
        }
        let topic = self.topics[index as usize].get_or_insert_with(|| Topic {
            name: name.into(),
            next: numbers.start,
            doubt: 0,
        });
        let Some(missed) = numbers.start.checked_sub(topic.next) else { return (false, None) };
        topic.next = numbers.end;
        let is_gap = missed > 0 && std::mem::take(&mut topic.doubt) == 0 && is_wanted;
        if !is_wanted {
            topic.doubt = COUNTS_IN_DOUBT;
        }
        (true, is_gap.then(|| (topic.name.clone(), missed)))
    }

    /// Notes how many records were published on a topic. Returns the gap that this shows.
    pub(crate) fn count(&mut self, index: usize, count: u64, filters: &Filters) -> Option<Gap> {
        let place = self.topics.get_mut(index)?;
        let topic = place.as_mut()?;
        let missed = count.saturating_sub(topic.next);
        topic.next += missed;
        if topic.doubt == 0 {
            return (missed > 0).then(|| (topic.name.clone(), missed));
        }
        topic.doubt -= 1;
        if missed > 0 || topic.doubt == 0 && !filters.fit(&topic.name) {
            *place = None;
        }
        None
    }
}
