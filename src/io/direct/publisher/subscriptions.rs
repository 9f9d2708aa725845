//! Applies the SUBSCRIBE and CANCEL commands of subscribers, and decides when a new subscriber is counted.
//!
//! A host waits for `Event::Subscribers` before it publishes. If that event came before a subscriber's filters, the
//! first records would be lost (ZeroMQ's "slow joiner"). ZMTP does not mark the end of the initial filters, so a
//! subscriber without unread input is counted at the first of these times:
//!
//! * when its latest filter is the beacon's, which wakeful's subscribers set last, or the empty one, which matches all;
//! * [`FILTERS_QUIET`] after its latest filter command;
//! * [`FILTERS_TIMEOUT`] after its handshake.

use std::time::Duration;

use super::Publisher;
use super::replay::FilterReplay;
use super::staging::Form;
use crate::clock::WatchTime;
use crate::collections::pool::Pool;
use crate::io::direct::link::Links;
use crate::wire::RESERVED_TOPIC;
use crate::wire::agreement::Format;
use crate::wire::numbered::{ChangeId, JOINING_FILTER};
use crate::wire::zmtp::{Command, Fault};

/// A pause of this length ends the initial filters. With less, a delay in the network would pass for their end. With
/// more, the host would wait longer for each plain SUB socket.
const FILTERS_QUIET: Duration = Duration::from_millis(100);
/// A generous bound on the wait for initial filters. With less, a subscriber that turns rarely would be counted before
/// its first filter. With more, one that sets no filter, or never stops changing them, would stay uncounted longer.
const FILTERS_TIMEOUT: Duration = Duration::from_secs(2);
/// How many filters of departed subscribers each new filter removes. It exceeds 1, so that subscribers that come and go
/// cannot add filters faster than they are removed.
const REMOVALS_PER_NEW_FILTER: usize = 2;

/// The wait for the initial filters of a new subscriber.
#[derive(Clone, Copy)]
pub(super) struct FilterWait {
    /// When the wait ends, unless another filter command comes.
    pub(super) quiet_at: WatchTime,
    /// Further commands cannot postpone `quiet_at` beyond this.
    timeout_at: WatchTime,
}

impl FilterWait {
    pub(super) fn new(now: WatchTime) -> Self {
        let timeout_at = now.plus(FILTERS_TIMEOUT);
        Self { quiet_at: timeout_at, timeout_at }
    }
}

impl Publisher {
    /// Applies a SUBSCRIBE or a CANCEL, and ignores other commands. Fails if the subscriber has too many filters.
    pub(in crate::io::direct) fn filter(
        &mut self,
        slot: u32,
        command: Command<'_>,
        now: WatchTime,
    ) -> Result<(), Fault> {
        let (Command::Subscribe(prefix) | Command::Cancel(prefix)) = command else { return Ok(()) };
        self.stagings[Form::Enveloped as usize].close_envelope();
        let is_subscribe = matches!(command, Command::Subscribe(_));
        if let Some(change) = ChangeId::of_filter(prefix) {
            self.follow_change(slot, change, is_subscribe);
            return Ok(());
        }
        if prefix == JOINING_FILTER {
            self.begin_joining(slot);
            return Ok(());
        }
        let subscriber = &mut self.subscribers[slot as usize];
        if let Some(wait) = &mut subscriber.filter_wait {
            let is_last = is_subscribe && (prefix.is_empty() || prefix == RESERVED_TOPIC);
            wait.quiet_at = if is_last { now } else { now.plus(FILTERS_QUIET).min(wait.timeout_at) };
            bring_forward(&mut self.counts_at, wait.quiet_at);
        }
        let exists = subscriber.filters.contains_key(prefix);
        subscriber.is_adding_filters = is_subscribe && !exists;
        match (is_subscribe, exists) {
            (true, false) => self.add_filter(slot, prefix)?,
            (true, true) => _ = subscriber.markers.cancelled.remove(prefix),
            (false, false) => {}
            // The marker of this change promises the retained messages and the counts of the filter (`markers.rs`).
            (false, true)
                if subscriber.markers.is_changing
                    && (self.retained.is_some() || subscriber.format == Format::Agreed) =>
            {
                subscriber.markers.cancelled.insert(prefix.into());
            }
            (false, true) => self.remove_filter(slot, prefix),
        }
        Ok(())
    }

    /// Handles a reserved prefix, which is no filter, but begins or ends a change (`markers.rs`).
    fn follow_change(&mut self, slot: u32, change: ChangeId, is_begin: bool) {
        let subscriber = &mut self.subscribers[slot as usize];
        subscriber.is_adding_filters = false;
        match change {
            ChangeId::REPEAT if is_begin => {}
            ChangeId::REPEAT => self.repeat_replays(slot),
            ChangeId::RECOUNT if subscriber.format == Format::Agreed => {
                if !is_begin {
                    subscriber.recount.begin_full();
                }
            }
            _ if is_begin => subscriber.markers.begin_change(),
            _ => {
                subscriber.markers.end_change(change, self.serial);
                self.end_joining(slot);
            }
        }
    }

    /// Adds a filter that the subscriber does not have, and begins the replay of its retained messages.
    fn add_filter(&mut self, slot: u32, prefix: &[u8]) -> Result<(), Fault> {
        let subscriber = &mut self.subscribers[slot as usize];
        // One more than the limit is allowed, for the beacon's filter.
        if subscriber.filters.len() > self.filters_max {
            return Err(Fault::TooLarge);
        }
        self.serial += 1;
        subscriber.filters.insert(prefix.into(), self.serial);
        subscriber.knows_since = self.serial;
        if self.retained.is_some() {
            subscriber.replay.filters.insert(self.serial, FilterReplay::new(prefix));
            self.list_replay(slot);
        }
        self.filters.add(prefix, slot);
        if prefix == RESERVED_TOPIC {
            self.note_beacon_filter(slot);
        }
        self.note_interest(slot, prefix);
        self.clean_up_departed(REMOVALS_PER_NEW_FILTER);
        Ok(())
    }

    /// Removes a filter of a subscriber, with the rest of its replay.
    pub(super) fn remove_filter(&mut self, slot: u32, prefix: &[u8]) {
        let subscriber = &mut self.subscribers[slot as usize];
        if let Some(serial) = subscriber.filters.remove(prefix) {
            subscriber.replay.filters.remove(&serial);
            subscriber.markers.cancelled.remove(prefix);
            self.filters.remove(prefix, slot);
            subscriber.queue.end_wait(&mut self.store);
        }
    }

    /// Takes one step of upkeep: counts new subscribers, cleans up after departed ones, and continues a cut. Returns whether
    /// more is left to do.
    pub(in crate::io::direct) fn step_upkeep(
        &mut self,
        links: &Links,
        pool: &mut Pool,
        now: WatchTime,
    ) -> bool {
        if self.counts_at.is_some_and(|at| at <= now) {
            self.count_new_subscribers(links, now);
        }
        self.step_departures(pool) | self.step_cut(pool)
    }

    /// Counts each subscriber whose wait for initial filters is over, and sets the timer for the others.
    fn count_new_subscribers(&mut self, links: &Links, now: WatchTime) {
        self.counts_at = None;
        for (_, subscriber) in &mut self.subscribers {
            let Some(wait) = subscriber.filter_wait else { continue };
            let has_unread_input = subscriber.link.is_some_and(|link| links.all[link].is_step_queued);
            let is_over = if has_unread_input {
                // The engine is behind, so a pause proves nothing. Even the time-out yields to a run of new filters,
                // which `filters_max` bounds.
                wait.timeout_at <= now && !subscriber.is_adding_filters
            } else {
                wait.quiet_at <= now
            };
            if is_over {
                subscriber.filter_wait = None;
                self.count += 1;
                self.changes.push(self.count);
            } else {
                bring_forward(&mut self.counts_at, wait.quiet_at);
            }
        }
    }
}

/// Sets a timer to `at`, unless it is due earlier.
fn bring_forward(timer: &mut Option<WatchTime>, at: WatchTime) {
    *timer = Some(timer.map_or(at, |earlier| earlier.min(at)));
}
