//! Sends a subscriber the retained messages that it lacks: those of its new filters, and those that its queue has dropped.
//!
//! The replay for a filter leaves out messages that are newer than the filter, and the topics of the subscriber's older filters, unless
//! the queue has dropped them. So at its end the subscriber has every topic of the filter, and no message has followed a newer one.
//!
//! Retained messages enter the queue in *rounds* of up to 128 messages or 64 KiB, and the next round begins when the last has left.
//! So new messages never wait behind much of a replay. A round enters even a full queue, or a fast feed would starve it.

use std::collections::BTreeMap;

use super::owed::OwedTopics;
use super::{Publisher, STAGING_BYTES_MAX, Subscriber};
use crate::io::direct::filters::Prefix;
use crate::io::direct::link::Links;
use crate::io::direct::store::Store;
use crate::io::shared::Shared;
use crate::wire::zmtp;

const ROUND_MESSAGES_MAX: usize = 128;
/// One step visits at most this many topics and filters.
const VISITS_MAX: usize = 128;

/// The retained messages that one subscriber still lacks.
#[derive(Default)]
pub(super) struct Replay {
    /// By the serial of each filter.
    pub(super) filters: BTreeMap<u64, FilterReplay>,
    pub(super) owed: OwedTopics,
    pub(super) round: Round,
    /// Whether the last step has served `owed`. Steps alternate, so that neither kind of replay starves the other.
    has_served_owed: bool,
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

/// The retained messages that have entered a queue since it last held none.
#[derive(Default)]
pub(super) struct Round {
    pub(super) messages: usize,
    bytes: usize,
    /// How many messages of any kind must leave the queue until the round is over.
    ahead: usize,
}

impl Round {
    /// A round leaves at least half of a queue to new messages. A queue without a bound takes a whole replay.
    fn has_room(&self, queue_max: usize) -> bool {
        queue_max == usize::MAX
            || self.messages < ROUND_MESSAGES_MAX.min(queue_max / 2) && self.bytes < STAGING_BYTES_MAX
    }

    /// Notes that the first message of the queue has left.
    pub(super) fn advance(&mut self) {
        self.ahead = self.ahead.saturating_sub(1);
        if self.ahead == 0 {
            *self = Self::default();
        }
    }
}

/// The rest of the replay for one filter.
pub(super) struct FilterReplay {
    /// The topic at which it goes on. Its first `filter_bytes` are the filter.
    next_topic: Prefix,
    filter_bytes: usize,
    /// Whether the filter ends with this replay.
    pub(super) is_cancelled: bool,
    /// Whether it repeats the topics of all older filters, instead of leaving them out.
    is_repeat: bool,
}

impl FilterReplay {
    pub(super) fn new(filter: &[u8]) -> Self {
        Self { next_topic: filter.into(), filter_bytes: filter.len(), is_cancelled: false, is_repeat: false }
    }

    fn filter(&self) -> &[u8] {
        &self.next_topic[..self.filter_bytes]
    }
}

impl Subscriber {
    fn queue_retained(&mut self, stored: u32, store: &mut Store) {
        store.add_reference(stored);
        if let Some(latest) = &mut self.latest {
            latest.add(store.get(stored), self.queue.len());
        }
        self.queue.push_back(stored);
        let round = &mut self.replay.round;
        round.messages += 1;
        round.bytes += store.get(stored).len();
        round.ahead = self.queue.len();
    }
}

impl Publisher {
    /// Begins to send a subscriber the retained messages of all its filters again. That replaces its other replays of filters.
    pub(super) fn repeat_replays(&mut self, slot: u32) {
        let subscriber = &mut self.subscribers[slot as usize];
        if self.retained.is_some() {
            self.serial += 1;
            subscriber.replay.filters.retain(|_, it| it.is_cancelled);
            let repeat = FilterReplay { is_repeat: true, ..FilterReplay::new(&[]) };
            subscriber.replay.filters.insert(self.serial, repeat);
        }
    }

    /// Lists a subscriber if its replay can take a step, or its marker is due.
    pub(in crate::io::direct) fn list_replay(&mut self, slot: u32) {
        let subscriber = &mut self.subscribers[slot as usize];
        let has_marker = subscriber.due_marker().is_some();
        let replay = &mut subscriber.replay;
        let has_step = !replay.is_over() && replay.round.has_room(self.queue_max);
        if (has_step || has_marker) && !replay.is_listed {
            replay.is_listed = true;
            self.replays.push_back(slot);
        }
    }

    /// Takes a step of the replay that has waited longest. Returns whether more steps can follow.
    pub(in crate::io::direct) fn replay(&mut self, shared: &mut Shared, links: &mut Links) -> bool {
        let Some(slot) = self.replays.pop_front() else { return false };
        if let Some(link) =
            self.subscribers.get(slot as usize).filter(|it| it.replay.is_listed).and_then(|it| it.link)
        {
            // The batch may have an older message of a topic, or a newer one that will be dropped.
            self.serve(shared, links, slot, true);
            self.queue_next(slot);
            self.limit_kernel_queue(links, slot);
            self.write_queue(shared, links, slot, link);
            self.send_marker(shared, links, slot);
            self.subscribers[slot as usize].replay.is_listed = false;
            self.list_replay(slot);
        }
        !self.replays.is_empty()
    }

    /// Keeps new records from waiting behind megabytes of a replay in the kernel. With `keep_latest`, there is always such a limit.
    fn limit_kernel_queue(&self, links: &Links, slot: u32) {
        let Subscriber { link, replay, .. } = &self.subscribers[slot as usize];
        if let Some(stream) = link.filter(|_| !self.keeps_latest).and_then(|link| links.all[link].stream()) {
            stream.limit_unsent(if replay.is_over() || self.is_closing() {
                0
            } else {
                STAGING_BYTES_MAX as u32
            });
        }
    }

    /// Queues the rest of the replays for the filters up to `serial`. A queue holds only the numbers of its messages, so nothing is copied.
    pub(super) fn queue_replays_at_once(&mut self, links: &Links, slot: u32, serial: u64) {
        while self.subscribers[slot as usize].replay.has_filters_up_to(serial) {
            self.queue_for_filters(slot, usize::MAX);
        }
        self.limit_kernel_queue(links, slot);
    }

    /// Queues the next retained messages for a subscriber, as far as one step and its round allow.
    fn queue_next(&mut self, slot: u32) {
        let replay = &mut self.subscribers[slot as usize].replay;
        replay.has_served_owed =
            !replay.owed.is_empty() && (replay.filters.is_empty() || !replay.has_served_owed);
        if replay.has_served_owed {
            self.queue_owed(slot);
        } else {
            self.queue_for_filters(slot, self.queue_max);
        }
    }

    /// Takes one step over the topics that a subscriber is owed, and queues those that it still wants.
    pub(super) fn queue_owed(&mut self, slot: u32) {
        let Some(retained) = &self.retained else { return };
        let subscriber = &mut self.subscribers[slot as usize];
        for _ in 0..VISITS_MAX {
            if !subscriber.replay.round.has_room(self.queue_max) {
                return;
            }
            let Some(version) = subscriber.replay.owed.take() else { return };
            let Some(stored) = retained.get(version) else { continue };
            if subscriber.wants(zmtp::head_of(self.store.get(stored)), &self.filters) {
                subscriber.queue_retained(stored, &mut self.store);
            }
        }
    }

    /// Takes one step over a subscriber's replays of filters, the oldest first.
    fn queue_for_filters(&mut self, slot: u32, queue_max: usize) {
        let mut visits = 0;
        while visits < VISITS_MAX {
            let Some(retained) = &self.retained else { return };
            let subscriber = &mut self.subscribers[slot as usize];
            let Some((serial, mut rest)) = subscriber.replay.filters.pop_first() else { return };
            for (topic, version, stored) in retained.topics_from(&rest.next_topic) {
                if !topic.starts_with(rest.filter()) {
                    break;
                }
                if visits == VISITS_MAX || !subscriber.replay.round.has_room(queue_max) {
                    rest.next_topic = topic.into();
                    subscriber.replay.filters.insert(serial, rest);
                    return;
                }
                visits += 1;
                let is_older = |prefix| subscriber.filters.get(prefix).is_some_and(|other| *other < serial);
                let has_older_filter = self.filters.prefixes_of(topic).any(is_older);
                let is_owed = subscriber.replay.owed.take_early(version);
                if is_owed || version.serial < serial && has_older_filter == rest.is_repeat {
                    subscriber.queue_retained(stored, &mut self.store);
                }
            }
            visits += 1;
            if rest.is_cancelled {
                self.remove_filter(slot, rest.filter());
            }
        }
    }
}
