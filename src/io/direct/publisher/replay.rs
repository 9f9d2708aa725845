//! Sends a subscriber the retained messages that it lacks: those of its new filters, and those that its full queue has
//! dropped (the *owed* topics).
//!
//! A filter's *replay* is a cursor over the sorted topics, and runs while new messages keep flowing. It takes no
//! snapshot. Instead, filters and retained messages draw *serials* from one counter, which tells what the subscriber
//! has got anyway. Suppose that it adds the filter `EUR/G` at serial 10, and `EUR` at 20. The second replay then finds:
//!
//! | topic | serial | outcome |
//! |---|---|---|
//! | `EUR/CHF` | 15 | sent |
//! | `EUR/GBP` | 5 | skipped, because the older filter has brought it |
//! | `EUR/JPY` | 25 | skipped, because it was published while the filter was in force |
//! | `EUR/USD` | 26, but owed | sent |
//!
//! So a finished replay has covered every topic of its filter, and no message has followed a newer one of its topic.
//! Only then may the *marker* follow, which tells the subscriber that it has caught up (`markers.rs`).
//!
//! A replay enters the queue in *rounds* (`fanout/queue/round.rs`), so that new messages never wait behind much of it.

use std::collections::BTreeMap;

use super::owed::OwedTopics;
use super::retained::Retained;
use super::staging::Form;
use super::{Publisher, Recipient};
use crate::collections::pool::Pool;
use crate::fanout::Pace;
use crate::io::direct::filters::Prefix;
use crate::io::direct::link::Links;
use crate::io::shared::Shared;

/// The most topics and filters that one step visits. Skipped topics fill no round, so only this keeps a step short.
/// With fewer, one step could not fill a round.
const VISITS_MAX: usize = 128;

/// The retained messages that one subscriber still lacks.
#[derive(Default)]
pub(super) struct Replay {
    /// The unfinished replays, by the serial of their filter.
    pub(super) filters: BTreeMap<u64, FilterReplay>,
    pub(super) owed: OwedTopics,
    /// Whether the last step has served `owed`. Steps alternate, so that neither kind of replay starves the other.
    has_served_owed: bool,
    /// Whether the subscriber is in [`Publisher::replays`].
    is_listed: bool,
}

impl Replay {
    pub(super) fn is_over(&self) -> bool {
        self.filters.is_empty() && self.owed.is_empty()
    }

    /// Returns whether a filter up to this serial still has a replay.
    pub(super) fn has_filters_up_to(&self, serial: u64) -> bool {
        self.filters.range(..=serial).next().is_some()
    }
}

/// The rest of the replay for one filter.
pub(super) struct FilterReplay {
    /// The topic at which the replay resumes. Its first `filter_bytes` are the filter.
    next_topic: Prefix,
    filter_bytes: usize,
    /// Whether the replay has no filter of its own, but sends exactly the topics of all older filters again.
    is_repeat: bool,
}

impl FilterReplay {
    pub(super) fn new(filter: &[u8]) -> Self {
        Self { next_topic: filter.into(), filter_bytes: filter.len(), is_repeat: false }
    }

    fn filter(&self) -> &[u8] {
        &self.next_topic[..self.filter_bytes]
    }
}

impl Publisher {
    fn pace(&self) -> Pace {
        if self.is_closing { Pace::AtOnce } else { Pace::InRounds }
    }

    /// Adds a replay of all of a subscriber's filters, which [`Publisher::list_replay`] must then schedule. A
    /// subscriber asks for that when a standby connection takes over, whose messages it has ignored so far.
    pub(super) fn repeat_replays(&mut self, slot: u32) {
        let subscriber = &mut self.subscribers[slot as usize];
        if self.retained.is_some() {
            self.serial += 1;
            // The repeat covers all unfinished replays.
            subscriber.replay.filters.clear();
            let repeat = FilterReplay { is_repeat: true, ..FilterReplay::new(&[]) };
            subscriber.replay.filters.insert(self.serial, repeat);
        }
    }

    /// Schedules a step for a subscriber whose replay or recount can go on, or whose marker is due.
    pub(in crate::io::direct) fn list_replay(&mut self, slot: u32) {
        let pace = self.pace();
        let subscriber = &mut self.subscribers[slot as usize];
        let has_marker = subscriber.due_marker().is_some();
        let replay = &mut subscriber.replay;
        let has_step =
            (!replay.is_over() || subscriber.recount.is_under_way()) && subscriber.queue.takes_replayed(pace);
        if (has_step || has_marker) && !replay.is_listed {
            replay.is_listed = true;
            self.replays.push_back(slot);
        }
    }

    /// Takes a step of the replay that has waited longest. Returns whether more steps can follow.
    pub(in crate::io::direct) fn replay(&mut self, shared: &mut Shared, links: &mut Links) -> bool {
        let Some(slot) = self.replays.pop_front() else { return false };
        // The subscriber may have departed since it was listed, and another may have got its slot.
        let listed = self.subscribers.get(slot as usize).filter(|it| it.replay.is_listed);
        if let Some(link) = listed.and_then(|it| it.link) {
            // Staged messages go first. An older one must not follow the retained message of its topic, and one that
            // is dropped must be owed before the replay skips its topic.
            self.write_staged(shared, links, slot);
            self.queue_next(slot, &mut shared.pool);
            self.limit_kernel_queue(links, slot);
            self.write_queue(shared, links, slot, link);
            self.send_marker(shared, links, slot);
            self.subscribers[slot as usize].replay.is_listed = false;
            self.list_replay(slot);
        }
        !self.replays.is_empty()
    }

    /// Queues the rest of the replays for a subscriber's filters, without pacing. A queue holds only store keys, so no
    /// message is copied. The caller must have written or queued the staged messages.
    pub(super) fn queue_replays_at_once(&mut self, slot: u32, pool: &mut Pool) {
        while !self.subscribers[slot as usize].replay.filters.is_empty() {
            self.queue_for_filters(slot, Pace::AtOnce, pool);
        }
    }

    /// Queues all topics that a subscriber is owed, without pacing. The caller must have written or queued the staged
    /// messages.
    pub(super) fn queue_owed_at_once(&mut self, slot: u32, pool: &mut Pool) {
        while !self.subscribers[slot as usize].replay.owed.is_empty() {
            self.queue_owed(slot, Pace::AtOnce, pool);
        }
    }

    /// Queues the next retained messages, or else counts, for a subscriber, as far as one step and its round allow.
    fn queue_next(&mut self, slot: u32, pool: &mut Pool) {
        let Recipient { replay, markers, recount, .. } = &mut self.subscribers[slot as usize];
        // A drain's marker waits for a full recount, but not for the replays.
        if replay.is_over() || recount.is_full() && !markers.cancelled.is_empty() {
            return self.queue_counts(slot, self.pace(), pool);
        }
        replay.has_served_owed =
            !replay.owed.is_empty() && (replay.filters.is_empty() || !replay.has_served_owed);
        if replay.has_served_owed {
            self.queue_owed(slot, self.pace(), pool);
        } else {
            self.queue_for_filters(slot, self.pace(), pool);
        }
    }

    /// Takes one step over the topics that a subscriber is owed, and queues those that it still wants. The caller must
    /// have written or queued the staged messages.
    pub(super) fn queue_owed(&mut self, slot: u32, pace: Pace, pool: &mut Pool) {
        let Some(Retained { records, .. }) = &mut self.retained else { return };
        let subscriber = &mut self.subscribers[slot as usize];
        for _ in 0..VISITS_MAX {
            if !subscriber.queue.takes_replayed(pace) {
                return;
            }
            let Some(version) = subscriber.replay.owed.take() else { return };
            // A version names one message. A stale one was sent early, forgotten, or replaced by a message that was not
            // dropped: another drop would have updated this entry.
            if records.topic(version, &self.store).is_some_and(|topic| subscriber.wants(topic, &self.filters))
            {
                let stored =
                    records.message(version.slot, Form::of(subscriber.format), &mut self.store, pool);
                subscriber.queue.push_replayed(stored, &mut self.store);
            }
        }
    }

    /// Takes one step over the replays of a subscriber's filters. The oldest goes first, because later ones skip its
    /// topics.
    fn queue_for_filters(&mut self, slot: u32, pace: Pace, pool: &mut Pool) {
        let mut visits = 0;
        while visits < VISITS_MAX {
            let Some(Retained { topics, records, .. }) = &mut self.retained else { return };
            let subscriber = &mut self.subscribers[slot as usize];
            let Some((serial, mut rest)) = subscriber.replay.filters.pop_first() else { return };
            for (topic, topic_slot) in topics.from(&rest.next_topic) {
                if !topic.starts_with(rest.filter()) {
                    break;
                }
                if visits == VISITS_MAX || !subscriber.queue.takes_replayed(pace) {
                    rest.next_topic = topic.into();
                    subscriber.replay.filters.insert(serial, rest);
                    return;
                }
                visits += 1;
                let is_older = |prefix| subscriber.filters.get(prefix).is_some_and(|other| *other < serial);
                let has_older_filter = self.filters.prefixes_of(topic).any(is_older);
                let is_in_scope = if rest.is_repeat { has_older_filter } else { !has_older_filter };
                let version = records.version(topic_slot);
                let predates_filter = version.serial < serial;
                // A marker waits only for the replays of filters, so those must include their owed topics. Unlike
                // `queue_owed`, a repeat sends an owed topic even if its filter has been removed since the drop.
                let is_owed = subscriber.replay.owed.take_early(version);
                if is_owed || (predates_filter && is_in_scope) {
                    let stored =
                        records.message(topic_slot, Form::of(subscriber.format), &mut self.store, pool);
                    subscriber.queue.push_replayed(stored, &mut self.store);
                }
            }
            visits += 1;
        }
    }
}
