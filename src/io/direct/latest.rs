//! Finds the message of a topic in a subscriber's queue, so that a newer one can take its place.

use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasher;

use super::store::Store;
use crate::wire::{RESERVED_TOPIC, numbered::STATUS_TOPIC, zmtp};

#[derive(Default)]
pub(super) struct Latest {
    /// The number of each topic's last message, by the hash of the topic. It may have left.
    ordinals: HashMap<u64, u64>,
    /// How many messages were ever queued.
    appended: u64,
    /// How many bytes the kernel may hold unsent, if that is limited yet.
    pub(super) unsent_max: u32,
}

impl Latest {
    /// Returns the place of the message that `new` replaces. So many bytes of the queue are `written`, and must stay.
    pub(super) fn find(
        &self,
        new: &[u8],
        queue: &VecDeque<u32>,
        store: &Store,
        written: usize,
    ) -> Option<usize> {
        let topic = zmtp::head_of(new);
        let behind = self.appended - self.ordinals.get(&self.ordinals.hasher().hash_one(topic))?;
        let position = queue.len().checked_sub(usize::try_from(behind).ok()?)?;
        let mut before = 0;
        let is_untouched = written == 0
            || queue.range(..position).any(|message| {
                before += store.get(*message).len();
                before >= written
            });
        (is_untouched && zmtp::head_of(store.get(queue[position])) == topic).then_some(position)
    }

    /// Notes that a message goes behind the `waiting` ones.
    pub(super) fn add(&mut self, new: &[u8], queue_len: usize) {
        if self.ordinals.len() > 2 * queue_len + 16 {
            self.ordinals.retain(|_, ordinal| *ordinal >= self.appended - queue_len as u64);
        }
        let topic = zmtp::head_of(new);
        if topic != RESERVED_TOPIC && topic != STATUS_TOPIC {
            self.ordinals.insert(self.ordinals.hasher().hash_one(topic), self.appended);
        }
        self.appended += 1;
    }
}
