//! The queue of a feed under `keep_latest`: the newest record of each topic, until the host gets it. `pacing.rs` decides when that is.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use super::bound::weigh;
use super::pacing::{Action, Fill, Pacing};
use crate::clock::ClockTime;
use crate::collections::bytes::are_equal;
use crate::collections::route_hash::RouteHashes;

/// The tables shrink after they have been mostly empty for this long, but keep room for `KEPT_TOPICS`.
const SHRINK_AFTER: Duration = Duration::from_secs(4);
const KEPT_TOPICS: usize = 256;

/// How much may wait, before it is delivered whatever else has arrived.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LatestBound {
    pub(crate) topics_max: u32,
    pub(crate) weight_max: usize,
}

/// What a feed must know of a record that it keeps.
pub(crate) trait Record: Default {
    fn topic(&self) -> &[u8];
    /// Returns the index of its topic, if it is an envelope whose records have numbers.
    fn topic_index(&self) -> Option<u32>;
    /// Returns whether it is a publisher's retained copy of a record that is accounted for.
    fn is_retained_copy(&self) -> bool;
    /// Returns whether two records of one topic are numbered, and have the same number.
    fn has_number_of(&self, other: &Self) -> bool;
}

/// Where the caller must put a new record.
pub(crate) enum Place<'a, R> {
    /// In place of this older one.
    Older(&'a mut R),
    /// Into this empty slot.
    Vacant(&'a mut R),
    /// Nowhere, because it is a retained copy of the waiting record.
    None,
}

/// The newest record of a topic.
#[derive(Debug)]
struct Waiting<R> {
    record: R,
    /// How many records it has replaced.
    skipped: u64,
    topic_hash: u64,
    weight: usize,
}

#[derive(Debug)]
pub(crate) struct Conflation<R> {
    /// The longest wait first. A newer record takes the slot of the older one, so no topic starves.
    waiting: VecDeque<Waiting<R>>,
    /// The index in `waiting` plus `delivered`, by the hash of the topic. A key that owned the name would allocate for each record.
    /// If two hashes collide, a record is delivered that could have been skipped.
    positions: HashMap<u64, u64, RouteHashes>,
    delivered: u64,
    /// When the records last filled a quarter of `waiting`.
    filled_at: ClockTime,
    /// The weight of the waiting records.
    weight: usize,
    bound: LatestBound,
    pacing: Pacing,
}

impl<R: Record> Conflation<R> {
    pub(super) fn new(bound: LatestBound) -> Self {
        Self {
            waiting: VecDeque::new(),
            positions: HashMap::default(),
            delivered: 0,
            filled_at: ClockTime::START,
            weight: 0,
            bound,
            pacing: Pacing::default(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the position behind the records that wait now.
    pub(super) fn end(&self) -> u64 {
        self.delivered + self.waiting.len() as u64
    }

    /// Returns whether all records before a position have been taken.
    pub(super) fn has_reached(&self, position: u64) -> bool {
        self.delivered >= position
    }

    pub(crate) fn pacing(&mut self) -> &mut Pacing {
        &mut self.pacing
    }

    /// Advances the pacing, and returns what to do next in a turn that began at `now`.
    #[inline]
    pub(crate) fn advance(&mut self, now: ClockTime) -> Action {
        let fill = match self.waiting.len() {
            0 => Fill::Empty,
            topics if topics <= self.bound.topics_max as usize && self.weight <= self.bound.weight_max => {
                Fill::Some
            }
            _ => Fill::Overfull,
        };
        self.pacing.advance(fill, now)
    }

    /// Finds the place for a record of this topic, which is the last of `records` in a frame of `bytes`. Also returns how many records
    /// that skips. `is_copy_of` tells whether it has the number of a waiting record.
    #[inline]
    pub(crate) fn add(
        &mut self,
        topic: &[u8],
        (records, bytes): (u32, usize),
        is_copy_of: impl FnOnce(&R) -> bool,
        now: ClockTime,
    ) -> (Place<'_, R>, u64) {
        self.pacing.note_record(now);
        if self.waiting.len() >= self.waiting.capacity() / 4 {
            self.filled_at = now;
        }
        let (topic_hash, end) = (self.positions.hasher().of_bytes(topic), self.end());
        let weight = weigh(1, bytes);
        let position = self.positions.entry(topic_hash).or_insert(end);
        let at = (*position - self.delivered) as usize;
        if self.waiting.get(at).is_none_or(|it| !are_equal(it.record.topic(), topic)) {
            *position = end;
            let (at, skipped) = (self.waiting.len(), u64::from(records) - 1);
            self.waiting.push_back(Waiting { record: R::default(), skipped, topic_hash, weight });
            self.weight += weight;
            return (Place::Vacant(&mut self.waiting[at].record), skipped);
        }
        let older = &mut self.waiting[at];
        if is_copy_of(&older.record) {
            return (Place::None, 0);
        }
        let skipped = u64::from(records) - u64::from(older.record.is_retained_copy());
        older.skipped += skipped;
        self.weight = self.weight + weight - std::mem::replace(&mut older.weight, weight);
        (Place::Older(&mut older.record), skipped)
    }

    /// Takes the record that has waited longest, and forgets its topic. Also returns how many records it has replaced.
    pub(super) fn take(&mut self) -> Option<(R, u64)> {
        let Waiting { record, skipped, topic_hash, weight } = self.waiting.pop_front()?;
        self.weight -= weight;
        self.positions.remove(&topic_hash);
        self.delivered += 1;
        self.pacing.note_delivery(self.waiting.is_empty());
        Some((record, skipped))
    }

    /// Moves all records out, for another feed. `held` is the record that was taken last, if the host has not got it. Its gap has been
    /// reported, so no newer one replaces it.
    pub(super) fn hand_over(&mut self, held: Option<R>) -> Self {
        if let Some(record) = held {
            // This keeps the positions of the other records valid. The held one gets no entry there.
            self.delivered -= 1;
            self.waiting.push_front(Waiting { record, skipped: 0, topic_hash: 0, weight: 0 });
        }
        self.pacing.forget_socket();
        std::mem::replace(self, Self::new(self.bound))
    }

    /// Frees the room that only an earlier burst has needed.
    pub(crate) fn shrink(&mut self, now: ClockTime) {
        if self.waiting.len() <= KEPT_TOPICS && now >= self.filled_at.plus(SHRINK_AFTER) {
            self.waiting.shrink_to(KEPT_TOPICS);
            self.positions.shrink_to(KEPT_TOPICS);
            self.filled_at = now;
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::clock::RealTime;
    use crate::model::with_seeds;

    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
    pub(in crate::fanout) struct Quote {
        pub(in crate::fanout) topic: [u8; 1],
        pub(in crate::fanout) number: u64,
        pub(in crate::fanout) is_copy: bool,
    }

    impl Record for Quote {
        fn topic(&self) -> &[u8] {
            &self.topic
        }

        fn topic_index(&self) -> Option<u32> {
            None
        }

        fn is_retained_copy(&self) -> bool {
            self.is_copy
        }

        fn has_number_of(&self, other: &Self) -> bool {
            self.number == other.number
        }
    }

    pub(in crate::fanout) const fn topics(topics_max: u32) -> LatestBound {
        LatestBound { topics_max, weight_max: usize::MAX }
    }

    /// Adds a quote that ends a frame of `records`, and returns how many that skips.
    pub(in crate::fanout) fn add(queue: &mut Conflation<Quote>, topic: u8, number: u64, records: u32) -> u64 {
        put(queue, Quote { topic: [topic], number, is_copy: false }, records)
    }

    fn put(queue: &mut Conflation<Quote>, quote: Quote, records: u32) -> u64 {
        let (place, skipped) =
            queue.add(&quote.topic, (records, 100), |it| quote.has_number_of(it), ClockTime::START);
        if let Place::Older(place) | Place::Vacant(place) = place {
            *place = quote;
        }
        skipped
    }

    #[test]
    fn topics_leave_in_the_order_of_their_first_record_and_account_for_all_that_they_skip() {
        with_seeds(50, |dice, _| {
            let (mut queue, mut order) = (Conflation::new(topics(100)), VecDeque::new());
            let (mut published, mut delivered) = ([0; 8], [0; 8]);
            for _ in 0..300 {
                let (topic, records) = (dice.below(8), 1 + dice.below(3) as u32);
                published[topic] += u64::from(records);
                add(&mut queue, topic as u8, published[topic], records);
                order.extend((!order.contains(&topic)).then_some(topic));
                if dice.below(2) == 0 {
                    let ((quote, skipped), topic) = (queue.take().unwrap(), order.pop_front().unwrap());
                    delivered[topic] += skipped + 1;
                    assert_eq!((quote.topic, quote.number), ([topic as u8], published[topic]));
                    assert_eq!(delivered[topic], published[topic]);
                }
            }
        });
    }

    #[test]
    fn a_retained_copy_replaces_nothing_and_is_never_skipped() {
        let (mut queue, copy) =
            (Conflation::new(topics(100)), Quote { topic: [1], number: 7, is_copy: true });
        assert_eq!([add(&mut queue, 1, 7, 1), put(&mut queue, copy, 1)], [0, 0]);
        assert_eq!(queue.take(), Some((Quote { is_copy: false, ..copy }, 0)));
        assert_eq!([put(&mut queue, copy, 1), add(&mut queue, 1, 8, 1), add(&mut queue, 1, 9, 1)], [0, 0, 1]);
    }

    #[test]
    fn a_successor_reads_its_own_socket_before_it_delivers() {
        let mut queue = Conflation::new(topics(100));
        add(&mut queue, 1, 1, 1);
        queue.pacing().note_empty_socket(false, RealTime::START);
        assert_eq!(queue.advance(ClockTime::START), Action::Deliver);
        assert_eq!(queue.hand_over(None).advance(ClockTime::START), Action::Read);
    }

    #[test]
    fn more_topics_or_bytes_than_the_limit_are_delivered_at_once() {
        for bound in [topics(2), LatestBound { weight_max: weigh(2, 200), ..topics(100) }] {
            let mut queue = Conflation::new(bound);
            let actions = [(1, 1), (2, 1), (2, 2), (3, 1)].map(|(topic, number)| {
                add(&mut queue, topic, number, 1);
                queue.advance(ClockTime::START)
            });
            assert_eq!(actions, [Action::Read, Action::Read, Action::Read, Action::Deliver]);
        }
    }

    #[test]
    fn a_record_that_was_put_back_goes_first_and_stays() {
        let mut queue = Conflation::new(topics(100));
        add(&mut queue, 1, 1, 1);
        add(&mut queue, 2, 1, 1);
        let held = queue.take().map(|(quote, _)| quote);
        let mut moved = queue.hand_over(held);
        add(&mut moved, 1, 2, 1);
        let left = std::iter::from_fn(|| moved.take()).map(|(quote, _)| (quote.topic[0], quote.number));
        assert!(queue.is_empty() && left.eq([(1, 1), (2, 1), (1, 2)]));
    }
}
