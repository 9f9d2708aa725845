//! Finds the message of a topic in a subscriber's queue, so that a newer one can take its place.

use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasher;

use super::store::Store;
use crate::wire::{RESERVED_TOPIC, numbered::STATUS_TOPIC, zmtp};

#[derive(Default)]
pub(super) struct Latest {
    /// The number of each topic's last message, by the hash of the topic. It may have left.
    numbers: HashMap<u64, u64>,
    /// How many messages were ever queued.
    queued: u64,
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
        let behind = self.queued - self.numbers.get(&self.numbers.hasher().hash_one(topic))?;
        let place = queue.len().checked_sub(usize::try_from(behind).ok()?)?;
        let mut before = 0;
        let is_untouched = written == 0
            || queue.range(..place).any(|message| {
                before += store.get(*message).len();
                before >= written
            });
        (is_untouched && zmtp::head_of(store.get(queue[place])) == topic).then_some(place)
    }

    /// Notes that a message goes behind the `waiting` ones.
    pub(super) fn add(&mut self, new: &[u8], waiting: usize) {
        if self.numbers.len() > 2 * waiting + 16 {
            self.numbers.retain(|_, number| *number >= self.queued - waiting as u64);
        }
        let topic = zmtp::head_of(new);
        if topic != RESERVED_TOPIC && topic != STATUS_TOPIC {
            self.numbers.insert(self.numbers.hasher().hash_one(topic), self.queued);
        }
        self.queued += 1;
    }
}
