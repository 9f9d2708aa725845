//! What has become of a peer's one-way messages, and how much of that the peer may be told.
//!
//! A grant confirms the first messages of a connection, without a hole. So a message whose disposition the host has deferred
//! holds back the dispositions of all later ones.

use std::collections::VecDeque;
use std::ops::Range;

/// How many messages a group has.
const GROUP_SIZE: u64 = u64::BITS as u64;
/// Room for so many groups stays when no message is deferred.
const GROUPS_KEPT: usize = 256;

/// The dispositions of the messages on one connection. They are numbered from 1.
#[derive(Debug, Default)]
pub(crate) struct Dispositions {
    count: u64,
    /// The messages that the host never got.
    refused: u64,
    /// The discards that no deferred message holds back.
    discarded: u64,
    /// No message up to this number can be deferred any more.
    sealed: u64,
    /// The last deferred messages, which follow each other. A backlog that is settled in order needs no more, however
    /// long it is.
    newest: Range<u64>,
    /// The earlier ones, by ascending number. The first group has an open message.
    groups: VecDeque<Group>,
    /// How often a later group has lost its last open message since such groups were removed.
    emptied: usize,
}

/// The messages with the numbers from `index * GROUP` on, as one bit each.
#[derive(Debug, Default)]
struct Group {
    index: u64,
    open: u64,
    discarded: u64,
    /// The discards between this group and the next one.
    discarded_behind: u64,
}

impl Group {
    fn discards(&self) -> u64 {
        u64::from(self.discarded.count_ones()) + self.discarded_behind
    }
}

impl Dispositions {
    /// Counts the next message.
    #[inline]
    pub(crate) fn add(&mut self, is_handled: bool) {
        self.count += 1;
        if !is_handled {
            self.refused += 1;
            self.defer();
            self.settle(self.count, false);
        }
    }

    /// Makes it too late to defer the last message.
    pub(crate) fn fix(&mut self) {
        self.sealed = self.count;
    }

    /// Leaves the disposition of the last message open, and returns its number. Returns `None` if it is too late for that.
    #[inline]
    pub(crate) fn defer(&mut self) -> Option<u64> {
        let number = self.count;
        (std::mem::replace(&mut self.sealed, number) < number).then(|| {
            if self.newest.end != number {
                self.group_until(self.newest.end);
                self.newest.start = number;
            }
            self.newest.end = number + 1;
            number
        })
    }

    /// Decides the disposition of a deferred message. Returns whether there is more to tell now.
    #[inline]
    pub(crate) fn settle(&mut self, number: u64, is_handled: bool) -> bool {
        if self.newest.contains(&number) {
            if self.groups.is_empty() && number == self.newest.start {
                self.newest.start += 1;
                self.discarded += u64::from(!is_handled);
                return true;
            }
            self.group_until(number + 1);
        }
        let Ok(at) = self.groups.binary_search_by_key(&(number / GROUP_SIZE), |group| group.index) else {
            return false;
        };
        let (group, bit) = (&mut self.groups[at], 1 << (number % GROUP_SIZE));
        if group.open & bit == 0 {
            return false;
        }
        let is_first = at == 0 && group.open & (bit - 1) == 0;
        group.open ^= bit;
        group.discarded |= if is_handled { 0 } else { bit };
        if group.open == 0 {
            self.emptied += usize::from(at > 0);
            self.remove_settled();
        }
        is_first
    }

    /// Moves the newest messages below this number into groups.
    fn group_until(&mut self, end: u64) {
        while self.newest.start < end {
            let (index, from) = (self.newest.start / GROUP_SIZE, self.newest.start % GROUP_SIZE);
            let count = (end - self.newest.start).min(GROUP_SIZE - from);
            let open = u64::MAX >> (GROUP_SIZE - count) << from;
            match self.groups.back_mut().filter(|last| last.index == index) {
                Some(last) => last.open |= open,
                None => self.groups.push_back(Group { index, open, ..Group::default() }),
            }
            self.newest.start += count;
        }
    }

    /// Removes groups without an open message. Those in the middle go when they may be half of all, so that each costs
    /// the same in a backlog of any length.
    fn remove_settled(&mut self) {
        while let Some(first) = self.groups.front().filter(|first| first.open == 0) {
            self.discarded += first.discards();
            self.groups.pop_front();
        }
        if self.emptied > self.groups.len() / 2 {
            // From the back, each group passes its discards on to the one before it.
            let mut passed = 0;
            for group in self.groups.iter_mut().rev() {
                group.discarded_behind += passed;
                passed = if group.open == 0 { group.discards() } else { 0 };
            }
            self.groups.retain(|group| group.open != 0);
            self.emptied = 0;
        }
        if self.groups.is_empty() {
            self.groups.shrink_to(GROUPS_KEPT);
        }
    }

    /// Returns how many of the messages before the first deferred one were handled, and how many were discarded.
    pub(crate) fn known(&self) -> (u64, u64) {
        let (count, discarded) = match self.groups.front() {
            Some(first) => {
                let before = first.open.trailing_zeros();
                let discards = (first.discarded & ((1 << before) - 1)).count_ones();
                (first.index * GROUP_SIZE + u64::from(before) - 1, self.discarded + u64::from(discards))
            }
            None if self.newest.is_empty() => (self.count, self.discarded),
            None => (self.newest.start - 1, self.discarded),
        };
        (count - discarded, discarded)
    }

    /// Returns the same for a grant, which cannot be taken back.
    pub(crate) fn report(&mut self) -> (u64, u64) {
        if !self.has_deferred() {
            self.fix();
        }
        self.known()
    }

    /// Returns the counts for a grant that leaves while the last message is still in its handler, which may yet fail.
    pub(crate) fn report_before_last(&self) -> (u64, u64) {
        let (handled, discarded) = self.known();
        let includes_last = !self.has_deferred() && self.sealed < self.count;
        (handled - u64::from(includes_last), discarded)
    }

    /// Returns whether the host has got any message.
    pub(crate) fn has_any(&self) -> bool {
        self.count > self.refused
    }

    pub(crate) fn has_deferred(&self) -> bool {
        !(self.groups.is_empty() && self.newest.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use wakeful_testkit::processor_time;

    use super::*;
    use crate::model::with_seeds;

    fn backlog(count: u64) -> Dispositions {
        let mut dispositions = Dispositions::default();
        for number in 1..=count {
            dispositions.add(true);
            assert_eq!(dispositions.defer(), Some(number));
        }
        dispositions
    }

    #[test]
    fn a_backlog_leaves_no_memory_behind() {
        let mut dispositions = backlog(10_000);
        assert!((1..=10_000).all(|number| dispositions.settle(number, true)));
        assert_eq!(dispositions.known(), (10_000, 0));
        assert_eq!(dispositions.groups.capacity(), 0);
    }

    #[test]
    fn one_open_message_keeps_no_memory_for_the_settled_ones_behind_it() {
        let mut dispositions = backlog(1);
        for _ in 0..10_000 {
            dispositions.add(false);
        }
        assert!(dispositions.groups.capacity() <= 4 && dispositions.settle(1, true));
        assert_eq!(dispositions.known(), (1, 10_000));
    }

    #[test]
    fn a_confirmation_out_of_order_costs_about_the_same_among_500_000_as_among_50_000() {
        let [few, many] = [50_000, 500_000].map(|count| {
            let mut dispositions = backlog(count);
            // Steps by a prime near the golden section reach each number once, and scatter them evenly.
            let scattered = (0..count).map(|step| 1 + step * 309_011 % count);
            let time = processor_time(|| scattered.for_each(|number| _ = dispositions.settle(number, true)));
            assert!(dispositions.known() == (count, 0) && dispositions.groups.capacity() <= GROUPS_KEPT);
            time / count as u32
        });
        assert!(many < 3 * few, "{many:?} and {few:?}");
    }

    /// The model has a disposition for each message, and the numbers of those that are open.
    #[test]
    fn a_grant_tells_exactly_the_dispositions_before_the_first_open_one() {
        with_seeds(100, |dice, _| {
            let (mut dispositions, mut told) = (Dispositions::default(), (0, 0));
            let (mut handled, mut open) = (Vec::new(), BTreeSet::new());
            for _ in 0..60 {
                let (step, is_handled) = (dice.below(7), dice.below(2) == 0);
                for _ in 0..dice.pick(&[1, 1, 1, 2, 30, 64, 150]) {
                    if step < 3 {
                        dispositions.add(is_handled || step > 0);
                        handled.push(is_handled || step > 0);
                    }
                    match step {
                        1 | 2 => {
                            assert_eq!(dispositions.defer(), Some(handled.len() as u64));
                            open.insert(handled.len() as u64);
                        }
                        3 => dispositions
                            .defer()
                            .into_iter()
                            .for_each(|it| assert!(handled[it as usize - 1] && open.insert(it))),
                        4 | 5 => {
                            let from = if step == 4 { 0 } else { dice.below(handled.len() + 1) as u64 };
                            let Some(&number) = open.range(from..).next() else { break };
                            assert_eq!(
                                dispositions.settle(number, is_handled),
                                open.first() == Some(&number)
                            );
                            assert!(!dispositions.settle(number, false) && open.remove(&number));
                            handled[number as usize - 1] = is_handled;
                        }
                        6 => told = dispositions.report(),
                        _ => {}
                    }
                }
                let known = &handled[..open.first().map_or(handled.len(), |first| *first as usize - 1)];
                let count = |disposition| known.iter().filter(|it| **it == disposition).count() as u64;
                assert_eq!(dispositions.known(), (count(true), count(false)));
                assert!(count(true) >= told.0 && count(false) >= told.1);
                assert_eq!(dispositions.has_deferred(), !open.is_empty());
            }
        });
    }
}
