//! Lets a published record take the place of a waiting one of its publisher and topic.

use std::collections::HashMap;
use std::hash::BuildHasher;

use wakeful::{Outbox, TOPICS_MAX};

use crate::queue::{Bounds, Entry, Queue, Wakeups};
use crate::records::Published;

/// The number of each topic's last record in its queue, by a hash of publisher and topic. It may have left.
#[derive(Default)]
pub(crate) struct Latest(HashMap<u64, u64>);

impl Queue<Published> {
    pub(crate) fn push_latest(
        &mut self,
        new: Entry<Published>,
        outbox: &mut Outbox<'_>,
        wakeups: &mut Wakeups,
    ) {
        let Published { publisher, parts, .. } = &new.record;
        let key = self.latest.0.hasher().hash_one((publisher.endpoint().as_str(), parts.topic()));
        let is_alike = |old: &Published| old.topic() == parts.topic() && old.publisher == *publisher;
        let number =
            self.latest.0.get(&key).copied().filter(|number| self.get(*number).is_some_and(is_alike));
        if let Some(number) = number {
            return self.replace(number, new, outbox);
        }
        let records = if self.is_bounded_by_host { self.bounds.records } else { TOPICS_MAX };
        self.make_room(Bounds { records, ..self.bounds }, outbox);
        if self.latest.0.len() > 2 * self.len() + 16 {
            let first = self.popped;
            self.latest.0.retain(|_, number| *number >= first);
        }
        let number = self.popped + self.len() as u64;
        self.latest.0.insert(key, number);
        self.push(new, wakeups);
    }
}
