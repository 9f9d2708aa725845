//! The receiver's account of a peer's one-way messages. The *disposition* of a message is whether it was handled or
//! discarded.
//!
//! A grant confirms messages by two counts, as a cumulative acknowledgement: together, they cover the first messages of
//! the connection without a hole. But the host may *defer* a disposition, and *settle* it later in any order. Until
//! then the message is *open*, and holds back all later ones. For example, if 1 and 4 were handled, 2 was discarded and
//! 3 is open, a grant reports one handled and one discarded. Once 3 is settled as handled, it reports three and one.
//! The reported counts must never fall, because the peer takes that for a protocol error.
//!
//! A backlog can have hundreds of thousands of open messages, so there are two representations:
//!
//! * The newest consecutive open messages are one range. A backlog that is settled in order needs nothing else.
//! * All earlier ones are bits in a sparse bitmap, in groups of 64. Settling one takes a binary search. A list of
//!   ranges would have to split a range, and move all those behind it.

use std::collections::VecDeque;
use std::ops::Range;

/// The messages in one word of the bitmap.
const GROUP_SIZE: u64 = u64::BITS as u64;
/// The capacity that an empty bitmap keeps: 8 KiB, for 16,384 messages. More would stay allocated on each connection
/// that once had a backlog. With less, smaller backlogs would allocate each time.
const GROUPS_KEPT: usize = 256;

/// The dispositions of the messages on one connection. They are numbered from 1.
#[derive(Debug, Default)]
pub(crate) struct Dispositions {
    /// The number of the last message.
    count: u64,
    /// The messages that the host never got.
    refused: u64,
    /// The discarded messages that no group counts. They all precede the first open message.
    discarded: u64,
    /// No message up to this number can be deferred any more.
    sealed: u64,
    /// The newest open messages, which are consecutive.
    newest: Range<u64>,
    /// The bitmap of the open messages before `newest`, in ascending order. The first group always has an open message.
    groups: VecDeque<Group>,
    /// How often a group behind the first has lost its last open message since the last compaction.
    emptied: usize,
}

/// The 64 messages from number `index * GROUP_SIZE` on, as one bit each. A message with neither bit set was handled,
/// unless it is in `newest` or has not arrived.
#[derive(Debug, Default)]
struct Group {
    index: u64,
    open: u64,
    discarded: u64,
    /// The discarded messages of the groups that were removed between this group and the next one.
    discarded_behind: u64,
}

impl Group {
    fn discards(&self) -> u64 {
        u64::from(self.discarded.count_ones()) + self.discarded_behind
    }
}

impl Dispositions {
    /// Counts a message that goes to the host. It counts as handled, unless it is deferred.
    #[inline]
    pub(crate) fn add_handled(&mut self) {
        self.count += 1;
    }

    /// Counts a message that the engine discards without passing it to the host.
    #[inline]
    pub(crate) fn add_refused(&mut self) {
        self.count += 1;
        self.refused += 1;
        // The discard must not be reported ahead of an earlier open message, so it takes the path of a deferred one.
        self.defer();
        self.settle(self.count, false);
    }

    /// Seals the last message: it can no longer be deferred, because its sender may have seen it confirmed.
    pub(crate) fn seal_last(&mut self) {
        self.sealed = self.count;
    }

    /// Opens the last message, and returns its number. Returns `None` if it is sealed, or was deferred before.
    #[inline]
    pub(crate) fn defer(&mut self) -> Option<u64> {
        let number = self.count;
        if self.sealed >= number {
            return None;
        }
        self.sealed = number;
        let extends_newest = self.newest.end == number;
        if !extends_newest {
            self.group_until(self.newest.end);
            self.newest.start = number;
        }
        self.newest.end = number + 1;
        Some(number)
    }

    /// Sets the disposition of a message, if it is open. Returns whether it was the oldest open message, so that a
    /// grant can now confirm more.
    #[inline]
    pub(crate) fn settle(&mut self, number: u64, is_handled: bool) -> bool {
        if self.newest.contains(&number) {
            let is_in_order = self.groups.is_empty() && number == self.newest.start;
            if is_in_order {
                self.newest.start += 1;
                self.discarded += u64::from(!is_handled);
                return true;
            }
            self.group_until(number + 1);
        }
        let Ok(at) = self.groups.binary_search_by_key(&(number / GROUP_SIZE), |group| group.index) else {
            return false;
        };
        let group = &mut self.groups[at];
        let bit = 1 << (number % GROUP_SIZE);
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

    /// Moves the messages below the number `end` from `newest` into the bitmap.
    fn group_until(&mut self, end: u64) {
        while self.newest.start < end {
            let index = self.newest.start / GROUP_SIZE;
            let first_bit = self.newest.start % GROUP_SIZE;
            let count = (end - self.newest.start).min(GROUP_SIZE - first_bit);
            let open = (u64::MAX >> (GROUP_SIZE - count)) << first_bit;
            match self.groups.back_mut().filter(|last| last.index == index) {
                Some(last) => last.open |= open,
                None => self.groups.push_back(Group { index, open, ..Group::default() }),
            }
            self.newest.start += count;
        }
    }

    /// Removes groups without an open message. Those at the front go at once. Removing the others takes a pass over all
    /// groups, so it waits until they may be half of them, which keeps the amortised cost constant.
    fn remove_settled(&mut self) {
        while let Some(first) = self.groups.front().filter(|first| first.open == 0) {
            self.discarded += first.discards();
            self.groups.pop_front();
        }
        if self.emptied > self.groups.len() / 2 {
            self.compact();
        }
        if self.groups.is_empty() {
            self.groups.shrink_to(GROUPS_KEPT);
        }
    }

    /// Removes all groups without an open message, and adds their discards to the nearest remaining group before them.
    /// Otherwise one message that stays open would keep every later group in memory.
    fn compact(&mut self) {
        let mut carry = 0;
        for group in self.groups.iter_mut().rev() {
            group.discarded_behind += carry;
            carry = if group.open == 0 { group.discards() } else { 0 };
        }
        self.groups.retain(|group| group.open != 0);
        self.emptied = 0;
    }

    /// Returns the counts `(handled, discarded)` of the messages before the first open one.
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

    /// Returns the counts `(handled, discarded)` for a grant. A grant cannot be taken back, so this seals the last
    /// message if the counts include it.
    pub(crate) fn report(&mut self) -> (u64, u64) {
        if !self.has_deferred() {
            self.seal_last();
        }
        self.known()
    }

    /// Returns the counts `(handled, discarded)` for a grant that is sent while the last message is in its handler.
    /// They leave that message out unless it is sealed, because the handler may still defer it or panic.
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
            dispositions.add_handled();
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
            dispositions.add_refused();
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
                        if is_handled || step > 0 {
                            dispositions.add_handled();
                        } else {
                            dispositions.add_refused();
                        }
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
