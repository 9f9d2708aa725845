//! Conflation (`keep_latest`) at a publisher: finds the queued message of a topic, so that a newer one can replace it.
//!
//! Positions in a queue shift whenever a message leaves. So the index keeps *ordinals*, which count all messages that
//! were ever appended, and a write need not update it. If 100 messages were appended and 10 are still queued, ordinal
//! 93 is at position 3, and ordinal 80 has left.

use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasher;

use super::store::Store;
use crate::wire::zmtp;

/// How many entries the index may have beyond twice the length of its queue. With none, the index of a short queue
/// would be pruned at almost every message. More would only cost memory.
const PRUNE_SLACK: usize = 16;

/// The index of one subscriber's queue by topic.
#[derive(Default)]
pub(super) struct TopicIndex {
    /// The ordinal of each topic's last message, which may have left. The key is the hash of the topic, because owning
    /// the name would allocate. After a collision, a message is appended that could have replaced another.
    ordinals: HashMap<u64, u64>,
    /// How many messages were ever appended to the queue.
    appended: u64,
}

impl TopicIndex {
    /// Returns the position of the message that `new` replaces. A message that begins within the first `written` bytes
    /// of the queue must stay, because the link has taken a part of it.
    pub(super) fn find(
        &self,
        new: &[u8],
        queue: &VecDeque<u32>,
        store: &Store,
        written: usize,
    ) -> Option<usize> {
        let topic = zmtp::head_of(new);
        let position = self.position_of(topic, queue.len())?;
        let is_replaceable = is_unwritten(position, queue, store, written)
            && zmtp::head_of(store.get(queue[position])) == topic;
        is_replaceable.then_some(position)
    }

    /// Returns the position of the last message whose topic has the same hash, if that is still queued.
    pub(super) fn position_of(&self, topic: &[u8], queue_len: usize) -> Option<usize> {
        let from_end = self.appended - self.ordinals.get(&self.ordinals.hasher().hash_one(topic))?;
        queue_len.checked_sub(usize::try_from(from_end).ok()?)
    }

    /// Notes that an entry is about to be appended to a queue of `queue_len` entries. Only records have a `topic`. Control
    /// messages are never replaced: counts, markers and the stop notice share a topic, but not a meaning.
    pub(super) fn add(&mut self, topic: Option<&[u8]>, queue_len: usize) {
        // Pruning waits until most entries are stale, so that many messages share its cost.
        if self.ordinals.len() > 2 * queue_len + PRUNE_SLACK {
            self.ordinals.retain(|_, ordinal| *ordinal >= self.appended - queue_len as u64);
        }
        if let Some(topic) = topic {
            self.ordinals.insert(self.ordinals.hasher().hash_one(topic), self.appended);
        }
        self.appended += 1;
    }
}

/// Returns whether the first `written` bytes of the queue all lie before the message at `position`.
#[inline]
fn is_unwritten(position: usize, queue: &VecDeque<u32>, store: &Store, written: usize) -> bool {
    let mut earlier = queue.range(..position);
    let mut offset = 0;
    while offset < written {
        let Some(&message) = earlier.next() else { return false };
        offset += store.bytes(message);
    }
    true
}
