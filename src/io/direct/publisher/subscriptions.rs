//! Follows the filters of each subscriber, and counts a subscriber once its filters have arrived.

use std::time::Duration;

use super::Publisher;
use super::replay::FilterReplay;
use crate::clock::WatchTime;
use crate::io::direct::link::Links;
use crate::wire::RESERVED_TOPIC;
use crate::wire::numbered::ChangeId;
use crate::wire::zmtp::{Command, Fault};

/// wakeful's subscriber sets the beacon's filter last, and counts at once. After any other filter, a subscriber counts
/// when none has come for the first time. Before its first filter, and in all, it gets the second time, unless new
/// filters still wait to be read.
const FILTERS_QUIET: Duration = Duration::from_millis(100);
pub(super) const FILTERS_TIMEOUT: Duration = Duration::from_secs(2);
/// One step removes so many filters.
const REMOVALS_PER_STEP: usize = 64;

impl Publisher {
    /// Sets or removes a filter. Fails if the subscriber has too many.
    pub(in crate::io::direct) fn filter(
        &mut self,
        slot: u32,
        command: Command<'_>,
        now: WatchTime,
    ) -> Result<(), Fault> {
        let (Command::Subscribe(prefix) | Command::Cancel(prefix)) = command else { return Ok(()) };
        let is_wanted = matches!(command, Command::Subscribe(_));
        let subscriber = &mut self.subscribers[slot as usize];
        if let Some(change) = self.source.and_then(|_| ChangeId::of_filter(prefix)) {
            subscriber.is_adding_filters = false;
            match (change, is_wanted) {
                (ChangeId::REPEAT, true) => {}
                (ChangeId::REPEAT, false) => self.repeat_replays(slot),
                (_, true) => subscriber.markers.begin_change(),
                (_, false) => subscriber.markers.end_change(change, self.serial),
            }
            return Ok(());
        }
        subscriber.is_adding_filters = is_wanted && !subscriber.filters.contains_key(prefix);
        if let Some((quiet, latest)) = &mut subscriber.counts_at {
            let is_last = is_wanted && (prefix.is_empty() || prefix == RESERVED_TOPIC);
            *quiet = if is_last { now } else { now.plus(FILTERS_QUIET).min(*latest) };
            self.counts_at = Some(self.counts_at.map_or(*quiet, |earlier| earlier.min(*quiet)));
        }
        if subscriber.is_adding_filters {
            // The beacon's filter comes on top of the limit.
            if subscriber.filters.len() > self.filters_max {
                return Err(Fault::TooLarge);
            }
            self.serial += 1;
            subscriber.filters.insert(prefix.into(), self.serial);
            if self.retained.is_some() {
                subscriber.replay.filters.insert(self.serial, FilterReplay::new(prefix));
                self.list_replay(slot);
            }
            self.filters.add(prefix, slot);
            // Subscribers that come and go must not add filters faster than they are removed.
            self.clean_up_departed(2);
        } else if let Some(&serial) = subscriber.filters.get(prefix) {
            match subscriber.replay.filters.get_mut(&serial) {
                Some(replay) if is_wanted => replay.is_cancelled = false,
                Some(replay) if subscriber.markers.is_changing => {
                    replay.is_cancelled = true;
                    subscriber.markers.has_cancelled_replay = true;
                }
                _ if is_wanted => {}
                _ => self.remove_filter(slot, prefix),
            }
        }
        Ok(())
    }

    /// Removes a filter of a subscriber, with the rest of its replay.
    pub(super) fn remove_filter(&mut self, slot: u32, prefix: &[u8]) {
        let subscriber = &mut self.subscribers[slot as usize];
        if let Some(serial) = subscriber.filters.remove(prefix) {
            subscriber.replay.filters.remove(&serial);
            self.filters.remove(prefix, slot);
            self.invite_retry(slot);
        }
    }

    /// Counts the subscribers whose time has come, and removes some filters of those that have gone. Returns whether
    /// more are left.
    pub(in crate::io::direct) fn tidy(&mut self, links: &Links, now: WatchTime) -> bool {
        if self.counts_at.take_if(|at| *at <= now).is_some() {
            for (_, subscriber) in &mut self.subscribers {
                let Some((quiet, latest)) = subscriber.counts_at else { continue };
                let has_unread = subscriber.link.is_some_and(|link| links.all[link].is_busy);
                let counts =
                    if has_unread { latest <= now && !subscriber.is_adding_filters } else { quiet <= now };
                if counts {
                    subscriber.counts_at = None;
                    self.count += 1;
                    self.changes.push(self.count);
                } else {
                    self.counts_at = Some(self.counts_at.map_or(quiet, |earlier| earlier.min(quiet)));
                }
            }
        }
        self.clean_up_departed(REMOVALS_PER_STEP);
        !self.departed.is_empty()
    }

    fn clean_up_departed(&mut self, most: usize) {
        for _ in 0..most {
            let Some(&slot) = self.departed.last() else { return };
            if let Some((prefix, _)) = self.subscribers[slot as usize].filters.pop_first() {
                self.filters.remove(&prefix, slot);
            } else {
                self.subscribers.remove(slot as usize);
                self.departed.pop();
            }
        }
    }
}
