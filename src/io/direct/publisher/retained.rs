//! The newest message of each topic, and its replay for a subscriber's new filters.
//!
//! Each filter gets a serial, and each message notes the last one. The replay for a filter leaves out the messages that have met
//! that filter already, and the topics of the subscriber's older filters. So no message follows a newer one, or comes twice.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use super::{BATCH_BYTES, Publisher, Subscriber};
use crate::collections::pool::Pool;
use crate::io::direct::filters::Prefix;
use crate::io::direct::link::Links;
use crate::io::direct::store::Store;
use crate::io::shared::Shared;
use crate::wire::zmtp;

/// What a topic costs besides its name and its message.
const ENTRY_BYTES: usize = 128;
/// One step of a replay visits so many topics.
const VISITED_MAX: usize = 128;

struct Entry {
    /// Its number in the store.
    stored: u32,
    serial: u64,
}

pub(super) struct Retained {
    topics: BTreeMap<Box<[u8]>, Entry>,
    bytes_free: u64,
}

/// What a subscriber is still owed.
#[derive(Default)]
pub(super) struct Replay {
    /// By the serial of each filter.
    pub(super) filters: BTreeMap<u64, FilterReplay>,
    /// How many messages must leave its queue before the next step.
    pub(super) ahead: usize,
    is_listed: bool,
}

/// The rest of the replay for one filter.
pub(super) struct FilterReplay {
    /// The topic at which it goes on. Its first `filter_bytes` are the filter.
    next_topic: Prefix,
    filter_bytes: usize,
    /// Whether the filter ends with this replay.
    pub(super) is_cancelled: bool,
}

impl FilterReplay {
    pub(super) fn new(filter: &[u8]) -> Self {
        Self { next_topic: filter.into(), filter_bytes: filter.len(), is_cancelled: false }
    }

    fn filter(&self) -> &[u8] {
        &self.next_topic[..self.filter_bytes]
    }
}

fn cost(topic: &[u8], message_bytes: usize) -> u64 {
    (ENTRY_BYTES + topic.len() + message_bytes) as u64
}

impl Retained {
    pub(super) fn new(bytes_max: u64) -> Self {
        Self { topics: BTreeMap::new(), bytes_free: bytes_max }
    }

    /// Makes a message of one record the newest of its topic. Returns false, and changes nothing, if it has no room.
    #[inline(never)]
    pub(super) fn put(
        &mut self,
        topic: &[u8],
        parts: &[&[u8]],
        serial: u64,
        store: &mut Store,
        pool: &mut Pool,
    ) -> bool {
        let bytes = parts.iter().chain([&topic]).map(|it| zmtp::header_bytes(it.len()) + it.len()).sum();
        let old = self.topics.get_mut(topic);
        let freed = old.as_ref().map_or(0, |old| cost(topic, store.get(old.stored).len()));
        let Some(free) = (self.bytes_free + freed).checked_sub(cost(topic, bytes)) else { return false };
        self.bytes_free = free;
        if let Some(old) = &old {
            store.release(old.stored, pool);
        }
        let mut message = pool.take_exact(bytes);
        zmtp::put_message(&mut message, topic, parts);
        let new = Entry { stored: store.adopt(message, 1), serial };
        match old {
            Some(old) => *old = new,
            None => _ = self.topics.insert(topic.into(), new),
        }
        true
    }
}

impl Publisher {
    /// Drops the retained message of a topic. Returns whether there was one.
    pub(in crate::io::direct) fn forget(&mut self, topic: &[u8], pool: &mut Pool) -> bool {
        let Some(retained) = &mut self.retained else { return false };
        let Some(Entry { stored, .. }) = retained.topics.remove(topic) else { return false };
        retained.bytes_free += cost(topic, self.store.get(stored).len());
        self.store.release(stored, pool);
        true
    }

    /// Lists a subscriber whose replay can take a step, or whose marker is due. Returns whether it has.
    pub(in crate::io::direct) fn list_replay(&mut self, number: u32) -> bool {
        let subscriber = &mut self.subscribers[number as usize];
        let has_marker = subscriber.due_marker().is_some();
        let replay = &mut subscriber.replay;
        let has_step = !replay.filters.is_empty() && replay.ahead == 0;
        let is_due = (has_step || has_marker) && !replay.is_listed;
        if is_due {
            replay.is_listed = true;
            self.replays.push_back(number);
        }
        is_due
    }

    /// Takes a step of the replay that has waited longest. Returns whether more steps can follow.
    pub(in crate::io::direct) fn replay(&mut self, shared: &mut Shared, links: &mut Links) -> bool {
        let Some(number) = self.replays.pop_front() else { return false };
        if let Some(link) =
            self.subscribers.get(number as usize).filter(|it| it.replay.is_listed).and_then(|it| it.link)
        {
            // The batch may have an older message for it, from a filter that is gone.
            self.serve(shared, links, number, true);
            self.queue_retained(number, self.frames_max);
            // New records must not wait behind megabytes of a replay in the kernel. A queue of the latest has such a limit anyway.
            if let Some(stream) = links.all[link].stream().filter(|_| !self.keeps_latest) {
                let is_over = self.subscribers[number as usize].replay.filters.is_empty();
                stream.limit_unsent(if is_over { 0 } else { BATCH_BYTES as u32 });
            }
            self.write_queue(shared, links, number, link);
            self.send_marker(shared, links, number);
            self.subscribers[number as usize].replay.is_listed = false;
            self.list_replay(number);
        }
        !self.replays.is_empty()
    }

    /// Queues the rest of all replays. Like any queued message, each retained one then leaves before the close, or is counted as
    /// dropped.
    pub(super) fn finish_replays(&mut self, shared: &mut Shared, links: &mut Links) {
        let replaying = self.subscribers.iter().filter(|(_, it)| !it.replay.filters.is_empty());
        let numbers: Vec<usize> = replaying.map(|(number, _)| number).collect();
        for number in numbers {
            let Some(link) = self.subscribers[number].link else { continue };
            self.serve(shared, links, number as u32, false);
            self.queue_replays(links, number as u32, u64::MAX);
            links.list_writer(link);
        }
    }

    /// Queues the rest of a subscriber's replays for the filters up to `serial`, beyond the bound of its queue. A queue holds only
    /// the numbers of its messages, so nothing is copied.
    pub(super) fn queue_replays(&mut self, links: &Links, number: u32, serial: u64) {
        let has_rest = |it: &Subscriber| it.replay.filters.range(..=serial).next().is_some();
        if !has_rest(&self.subscribers[number as usize]) {
            return;
        }
        while has_rest(&self.subscribers[number as usize]) {
            self.queue_retained(number, usize::MAX);
        }
        let link = self.subscribers[number as usize].link.filter(|_| !self.keeps_latest);
        if let Some(stream) = link.and_then(|link| links.all[link].stream()) {
            stream.limit_unsent(0);
        }
    }

    /// Queues the next messages of a subscriber's oldest replay. They leave half of the queue to new ones.
    fn queue_retained(&mut self, number: u32, frames_max: usize) {
        let Subscriber { filters, queue, latest, replay, .. } = &mut self.subscribers[number as usize];
        let (Some(retained), Some(mut first)) = (&self.retained, replay.filters.first_entry()) else {
            return;
        };
        let serial = *first.key();
        let rest = first.get();
        let topics = retained.topics.range::<[u8], _>((Included(&rest.next_topic[..]), Unbounded));
        let mut topics = topics.take_while(|(topic, _)| topic.starts_with(rest.filter()));
        let (room, mut bytes) = (frames_max.saturating_sub(queue.len()).min(frames_max / 2), 0);
        for (topic, entry) in topics.by_ref().take(room.min(VISITED_MAX)) {
            let is_older = |prefix| filters.get(prefix).is_some_and(|other| *other < serial);
            if entry.serial < serial && !self.filters.prefixes_of(topic).any(is_older) {
                self.store.retain(entry.stored);
                if let Some(latest) = latest {
                    latest.add(self.store.get(entry.stored), queue.len());
                }
                queue.push_back(entry.stored);
                bytes += self.store.get(entry.stored).len();
            }
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        replay.ahead = if bytes > 0 { queue.len() } else { usize::from(room == 0) };
        if let Some((topic, _)) = topics.next() {
            first.get_mut().next_topic = topic[..].into();
            return;
        }
        let finished = first.remove();
        if finished.is_cancelled {
            self.remove_filter(number, finished.filter());
        }
    }
}
