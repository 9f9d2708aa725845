//! What all feeds of a subscriber share: its filters, and the *runs* (lifetimes) of its publishers that number their
//! records. `gaps.rs` follows the topics of each run.
//!
//! Dials, added filters and removed filters get *stamps* from one logical clock, which tell their order.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Included};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::conflation::LatestBound;
use super::filters::Filters;
use super::gaps::{Interest, Topics};
use crate::clock::WatchTime;
use crate::collections::slots::Key;
use crate::collections::worklist::ScanEnd;
use crate::wire::agreement::Numbering;

/// The most runs without a connection whose numbers are kept for a reconnect.
const ABSENT_RUNS_MAX: usize = 64;
/// The most memory of those runs together. With more, a publisher with unique topics would cost more after its
/// restarts. With less, the restart of one publisher would sooner hide the gaps of others that are away.
const ABSENT_BYTES_MAX: usize = 8 << 20;
/// A second path to a publisher takes over if the first has brought nothing for this watched time. A working path brings
/// a beacon every 5 s, so with less, the paths of a quiet channel would keep changing roles. With more, records would be
/// ignored for longer.
const PATH_TIMEOUT: Duration = Duration::from_secs(6);
/// How many removed filters are remembered.
const REMOVED_MAX: usize = 256;
/// How long a removed filter is remembered, for topics whose first record was on its way at the removal. With less, such
/// a record behind a long backlog could lead to a false gap. With more, new topics would expect a jump for longer.
const REMOVED_TIMEOUT: Duration = Duration::from_secs(10);

/// What the host has chosen at the registration.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Settings {
    pub(crate) numbering: Numbering,
    /// The number that stands for the publishers' channel.
    pub(crate) channel: u32,
    /// The largest record with its topic, or 0 for no limit.
    pub(crate) bytes_max: usize,
    /// How many frames libzmq queues for each connection.
    pub(crate) frames_max: u32,
    /// Set under `keep_latest`.
    pub(crate) latest: Option<LatestBound>,
    /// Whether the host may pause the subscriber.
    pub(crate) has_backpressure: bool,
    pub(crate) reports_caught_up: bool,
}

impl Settings {
    pub(crate) fn keeps_latest(&self) -> bool {
        self.latest.is_some()
    }
}

/// Names a feed among those of its subscriber.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Path {
    pub(crate) connection: Key,
    /// The stamp of its dial. The feed has had all older filters from its start.
    pub(super) stamp: u64,
}

/// Stands for a run until the next one is added.
#[derive(Clone, Copy)]
pub(crate) struct RunIx(usize);

#[derive(Debug)]
pub(crate) struct Subscription {
    settings: Settings,
    filters: Filters,
    /// The last stamp that was given.
    stamp: u64,
    /// The stamp of the newest filter that needs a marker: for `CaughtUp`, or because it may bring removed topics back.
    newest_to_confirm: u64,
    /// If the host has asked for `CaughtUp`: the filters that it has added since the registration, by their stamps.
    added: BTreeMap<u64, Arc<[u8]>>,
    /// By ascending id.
    runs: Vec<Run>,
    /// How many filters were removed.
    removals: u64,
    /// The last of them, the oldest first.
    removed: VecDeque<RemovedFilter>,
    /// Set while the subscriber drains. Once the scan has reached this place, each feed has begun its own drain.
    drain: Option<ScanEnd>,
}

#[derive(Debug)]
struct RemovedFilter {
    prefix: Box<[u8]>,
    /// The stamps of its addition and its removal.
    in_force: Range<u64>,
    removed_at: WatchTime,
}

/// One run of a publisher.
#[derive(Debug)]
struct Run {
    id: u64,
    /// The active feed, and when that brought its last envelope.
    path: Path,
    heard_at: WatchTime,
    /// The stamp of its first feed. The publisher knew all older filters before it sent any count.
    first_stamp: u64,
    topics: Topics,
}

impl Subscription {
    pub(crate) fn new(settings: Settings, filters: Vec<Vec<u8>>) -> Self {
        Self {
            settings,
            filters: Filters::new(filters),
            stamp: 0,
            newest_to_confirm: 0,
            added: BTreeMap::new(),
            runs: Vec::new(),
            removals: 0,
            removed: VecDeque::new(),
            drain: None,
        }
    }

    #[inline]
    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    pub(crate) fn drain(&self) -> Option<ScanEnd> {
        self.drain
    }

    pub(crate) fn set_drain(&mut self, scan: Option<ScanEnd>) {
        self.drain = scan;
    }

    pub(super) fn stamp(&self) -> u64 {
        self.stamp
    }

    fn next_stamp(&mut self) -> u64 {
        self.stamp += 1;
        self.stamp
    }

    // ---- Runs ----

    /// Returns the name of a feed that is dialled now.
    pub(crate) fn new_path(&mut self, connection: Key) -> Path {
        Path { connection, stamp: self.next_stamp() }
    }

    /// Notes that a feed has brought an envelope. Returns its run, if it is the active feed of that run.
    #[inline]
    pub(super) fn hear(&mut self, run: u64, path: Path, now: WatchTime) -> Option<RunIx> {
        self.index_on(run, path).inspect(|RunIx(at)| self.runs[*at].heard_at = now)
    }

    /// Makes a feed the active one of its run, unless another one is up and was heard lately. Returns the active one until now.
    pub(super) fn claim_run(
        &mut self,
        id: u64,
        path: Path,
        now: WatchTime,
        is_up: impl Fn(Path) -> bool,
    ) -> Option<Path> {
        let at = self.index_of(id).unwrap_or_else(|| {
            self.add_run(
                Run { id, path, heard_at: now, first_stamp: path.stamp, topics: Topics::default() },
                &is_up,
            )
        });
        let run = &mut self.runs[at];
        if run.path != path && is_up(run.path) && now.since(run.heard_at) < PATH_TIMEOUT {
            return None;
        }
        run.heard_at = now;
        run.topics.note_confirmed(path.stamp);
        Some(std::mem::replace(&mut run.path, path))
    }

    /// Finds a run, if this is its active feed.
    #[inline]
    pub(super) fn index_on(&self, run: u64, path: Path) -> Option<RunIx> {
        self.index_of(run).filter(|at| self.runs[*at].path.stamp == path.stamp).map(RunIx)
    }

    #[inline]
    fn index_of(&self, run: u64) -> Option<usize> {
        self.runs.binary_search_by_key(&run, |it| it.id).ok()
    }

    /// Adds a run, and returns its index. While the runs without a connection are too many or too large, forgets the
    /// longest silent one.
    #[cold]
    fn add_run(&mut self, run: Run, is_up: &dyn Fn(Path) -> bool) -> usize {
        loop {
            let absent = || self.runs.iter().enumerate().filter(|(_, it)| !is_up(it.path));
            let bytes: usize = absent().map(|(_, it)| it.topics.bytes()).sum();
            let oldest = absent().min_by_key(|(_, it)| it.heard_at);
            let Some((oldest, _)) =
                oldest.filter(|_| absent().count() >= ABSENT_RUNS_MAX || bytes > ABSENT_BYTES_MAX)
            else {
                break;
            };
            self.runs.remove(oldest);
        }
        let at = self.runs.partition_point(|it| it.id < run.id);
        self.runs.insert(at, run);
        at
    }

    /// Returns the active feed of a run.
    pub(super) fn path_of(&self, run: u64) -> Option<Path> {
        self.index_of(run).map(|at| self.runs[at].path)
    }

    /// Returns when the active feed of a run has brought its last envelope.
    pub(super) fn heard_at(&self, run: u64) -> Option<WatchTime> {
        self.index_of(run).map(|at| self.runs[at].heard_at)
    }

    /// Returns whether the first `count` records of a topic were delivered, reported or not wanted.
    pub(super) fn has_reached(&self, run: u64, topic: u32, count: u64) -> bool {
        self.index_of(run).is_some_and(|at| self.runs[at].topics.has_reached(topic, count))
    }

    /// Notes the time of a pause, in which a feed was not read. That time is no silence of this feed.
    pub(super) fn excuse(&mut self, run: u64, path: Path, pause: Range<WatchTime>) {
        if let Some(run) = self.index_on(run, path).map(|RunIx(at)| &mut self.runs[at]) {
            run.heard_at = run.heard_at.plus(pause.end.since(pause.start.max(run.heard_at)));
        }
    }

    // ---- Filters ----

    #[inline]
    pub(crate) fn filters(&self) -> &Filters {
        &self.filters
    }

    /// Returns how many filters were removed. While that stays the same, a topic that has matched still matches.
    #[inline]
    pub(crate) fn removals(&self) -> u64 {
        self.removals
    }

    pub(super) fn newest_to_confirm(&self) -> u64 {
        self.newest_to_confirm
    }

    /// Returns the filters that need a `CaughtUp`, from behind one stamp up to another.
    pub(super) fn filters_to_report(&self, after: u64, last: u64) -> impl Iterator<Item = &Arc<[u8]>> {
        self.added.range((Excluded(after), Included(last))).map(|(_, filter)| filter)
    }

    /// Adds a filter. Returns whether it is new.
    pub(crate) fn add_filter(&mut self, prefix: &[u8]) -> bool {
        let stamp = self.next_stamp();
        if !self.filters.add(prefix, stamp) {
            return false;
        }
        if self.settings.reports_caught_up || self.removals > 0 {
            self.newest_to_confirm = stamp;
        }
        if self.settings.reports_caught_up {
            self.added.insert(stamp, prefix.into());
        }
        for run in &mut self.runs {
            run.topics.note_addition(prefix, stamp);
        }
        true
    }

    /// Removes a filter. Returns whether it existed.
    pub(crate) fn remove_filter(&mut self, prefix: &[u8], now: WatchTime) -> bool {
        let Some(stamp) = self.filters.remove(prefix) else { return false };
        self.added.remove(&stamp);
        self.removals += 1;
        if self.settings.numbering == Numbering::Off {
            return true;
        }
        if self.removed.len() == REMOVED_MAX {
            self.removed.pop_front();
        }
        let in_force = stamp..self.next_stamp();
        self.removed.push_back(RemovedFilter { prefix: prefix.into(), in_force, removed_at: now });
        for run in &mut self.runs {
            run.topics.note_removal(prefix, &self.filters);
        }
        true
    }

    // ---- Topics ----

    /// Notes that the host has not got the last record of a topic. After a reconnect, its retained copy is then no duplicate.
    pub(super) fn want_copy(&mut self, run: u64, topic: u32) {
        if let Some(at) = self.index_of(run) {
            self.runs[at].topics.note_dropped(topic);
        }
    }

    /// Returns the name of a topic for an event. That allocates only if the run does not know the topic.
    pub(super) fn shared_name(&mut self, run: u64, topic: Option<u32>, name: &[u8]) -> Arc<[u8]> {
        self.index_of(run).and_then(|at| self.runs[at].topics.name(topic?)).unwrap_or_else(|| name.into())
    }

    #[inline]
    pub(crate) fn topics(&mut self, RunIx(at): RunIx) -> &mut Topics {
        &mut self.runs[at].topics
    }

    /// Returns the topics of a run, among them one whose envelope has arrived behind `before` records.
    #[inline(always)]
    pub(crate) fn topics_with(&mut self, run: RunIx, topic: u32, name: &[u8], before: u64) -> &mut Topics {
        if !self.topics(run).knows(topic) {
            self.learn_topic(run, topic, name, before);
        }
        self.topics(run)
    }

    /// Adds a topic to a run at its first record. Changes of filters could not mark the topic while its name was
    /// unknown, so its state follows from the recent ones.
    #[cold]
    fn learn_topic(&mut self, RunIx(at): RunIx, topic: u32, name: &[u8], before: u64) {
        let Run { heard_at, first_stamp, .. } = self.runs[at];
        let (filter, filter_bytes) = self.filters.oldest_match(name).unzip();
        let interest = Interest::at_first_record(
            filter,
            self.interruptions(name, filter, self.runs[at].topics.confirmed(), heard_at),
        );
        let was_always_wanted = filter.is_some_and(|stamp| stamp < first_stamp);
        self.runs[at].topics.learn((topic, name), before, (filter_bytes, interest), was_always_wanted);
    }

    /// Returns how often a recent removal has left a topic without any filter. `filter` is the stamp of the oldest one
    /// that matches now. With the filters `EUR` and `EUR/USD`, removing the first is no interruption for `EUR/USD`.
    fn interruptions(&self, name: &[u8], filter: Option<u64>, confirmed: u64, now: WatchTime) -> u32 {
        let recent = self.removed.iter().rev().take_while(|it| now.since(it.removed_at) < REMOVED_TIMEOUT);
        // Going back in time, this is when the oldest of the filters was added that have outlasted the removal at hand.
        let mut matched_since = filter.unwrap_or(u64::MAX);
        let mut interruptions = 0;
        // After more removals than are remembered, any filter that is newer than the oldest of them may have come back.
        let oldest = self
            .removed
            .front()
            .filter(|it| self.removed.len() == REMOVED_MAX && now.since(it.removed_at) < REMOVED_TIMEOUT);
        let may_be_back =
            oldest.zip(filter).is_some_and(|(oldest, stamp)| stamp > oldest.in_force.end.max(confirmed));
        for removed in recent.filter(|it| name.starts_with(&it.prefix)) {
            interruptions += u32::from(removed.in_force.end < matched_since);
            matched_since = matched_since.min(removed.in_force.start);
        }
        interruptions.max(may_be_back.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> WatchTime {
        WatchTime::START.plus(Duration::from_secs(seconds))
    }

    fn numbered(filters: &[&str]) -> Subscription {
        let filters = filters.iter().map(|it| it.as_bytes().to_vec()).collect();
        Subscription::new(Settings { numbering: Numbering::Always, ..Settings::default() }, filters)
    }

    #[test]
    fn a_run_changes_its_feed_only_after_an_end_or_six_seconds_of_silence_outside_a_pause() {
        let mut subscriber = numbered(&[]);
        let [first, second] = [(); 2].map(|()| subscriber.new_path(Key::NOTHING));
        assert_eq!(subscriber.claim_run(9, first, at(0), |_| true), Some(first));
        assert!(subscriber.hear(9, first, at(1)).is_some() && subscriber.hear(9, second, at(2)).is_none());
        subscriber.excuse(9, first, at(2)..at(12));
        assert_eq!(subscriber.claim_run(9, second, at(16), |_| true), None);
        assert_eq!(subscriber.claim_run(9, second, at(17), |_| true), Some(first));
        assert_eq!(subscriber.claim_run(9, first, at(17), |_| true), None);
        assert_eq!(subscriber.claim_run(9, first, at(17), |_| false), Some(second));
    }

    #[test]
    fn of_too_many_runs_without_a_feed_the_longest_silent_is_forgotten() {
        let mut subscriber = numbered(&[]);
        let [up, down] = [(); 2].map(|()| subscriber.new_path(Key::NOTHING));
        for run in 0..=ABSENT_RUNS_MAX as u64 + 1 {
            subscriber.claim_run(run, if run == 0 { up } else { down }, at(run), |path| path == up);
        }
        assert_eq!([0, 1, 2].map(|run| subscriber.path_of(run)), [Some(up), None, Some(down)]);
    }

    #[test]
    fn only_a_recent_removal_that_has_left_a_topic_without_a_filter_interrupts_it() {
        let mut subscriber = numbered(&["EUR", "EUR/USD"]);
        assert!(subscriber.remove_filter(b"EUR", at(0)) && subscriber.add_filter(b"EUR"));
        let interruptions = |name, now| {
            subscriber.interruptions(name, subscriber.filters.oldest_match(name).unzip().0, 0, at(now))
        };
        assert_eq!(
            [interruptions(b"EUR/USD", 1), interruptions(b"EUR/GBP", 9), interruptions(b"EUR/GBP", 10)],
            [0, 1, 0]
        );
    }
}
