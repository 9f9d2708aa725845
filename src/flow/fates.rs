//! What has become of a peer's one-way messages, and how much of that the peer may be told.
//!
//! A grant confirms the first messages of a connection, without a hole. So a message whose fate the host has deferred
//! holds back the fates of all later ones.

use std::collections::VecDeque;
use std::ops::Range;

/// The fates of the messages on one lane. They are numbered from 1.
#[derive(Debug, Default)]
pub(crate) struct Fates {
    count: u64,
    /// The messages that the host never got.
    refused: u64,
    /// The discards that no deferred message holds back.
    discarded: u64,
    /// No message up to this number can be deferred any more.
    fixed: u64,
    /// By ascending number. A backlog that is settled in order takes one entry, however long it is.
    deferred: VecDeque<Run>,
}

/// Deferred messages that follow each other.
#[derive(Debug)]
struct Run {
    numbers: Range<u64>,
    /// The discards between these messages and the next deferred one.
    discarded_behind: u64,
}

impl Fates {
    /// Counts the next message.
    #[inline]
    pub(crate) fn add(&mut self, is_handled: bool) {
        self.count += 1;
        if !is_handled {
            self.refused += 1;
            self.fix();
            self.add_discards(self.deferred.len(), 1);
        }
    }

    /// Makes it too late to defer the last message.
    #[inline]
    pub(crate) fn fix(&mut self) {
        self.fixed = self.count;
    }

    /// Leaves the fate of the last message open, and returns its number. Returns `None` if it is too late for that.
    #[inline]
    pub(crate) fn defer(&mut self) -> Option<u64> {
        let number = self.count;
        (std::mem::replace(&mut self.fixed, number) < number).then(|| {
            match self.deferred.back_mut().filter(|last| last.numbers.end == number) {
                Some(last) => last.numbers.end += 1,
                None => self.deferred.push_back(Run { numbers: number..number + 1, discarded_behind: 0 }),
            }
            number
        })
    }

    /// Decides the fate of a deferred message. Returns whether there is more to tell now.
    #[inline]
    pub(crate) fn settle(&mut self, number: u64, is_handled: bool) -> bool {
        let at = self.deferred.partition_point(|run| run.numbers.end <= number);
        let Some(run) = self.deferred.get_mut(at).filter(|run| run.numbers.contains(&number)) else {
            return false;
        };
        let (later, mut discards) = (number + 1..run.numbers.end, u64::from(!is_handled));
        if later.is_empty() {
            discards += std::mem::take(&mut run.discarded_behind);
        }
        if number > run.numbers.start {
            run.numbers.end = number;
            let discarded_behind = std::mem::replace(&mut run.discarded_behind, discards);
            if !later.is_empty() {
                self.deferred.insert(at + 1, Run { numbers: later, discarded_behind });
            }
            return false;
        }
        if later.is_empty() {
            self.deferred.remove(at);
        } else {
            run.numbers = later;
        }
        self.add_discards(at, discards);
        at == 0
    }

    /// Counts discards that lie behind so many runs.
    fn add_discards(&mut self, behind: usize, discards: u64) {
        let holder = behind.checked_sub(1).and_then(|at| self.deferred.get_mut(at));
        *holder.map_or(&mut self.discarded, |it| &mut it.discarded_behind) += discards;
    }

    /// Returns how many of the messages before the first deferred one were handled, and how many were discarded.
    pub(crate) fn known(&self) -> (u64, u64) {
        let count = self.deferred.front().map_or(self.count, |first| first.numbers.start - 1);
        (count - self.discarded, self.discarded)
    }

    /// Returns the same for a grant, which cannot be taken back.
    pub(crate) fn tell(&mut self) -> (u64, u64) {
        if self.deferred.is_empty() {
            self.fix();
        }
        self.known()
    }

    /// Returns whether the host has got any message.
    pub(crate) fn has_any(&self) -> bool {
        self.count > self.refused
    }

    pub(crate) fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_backlog_leaves_no_memory_behind() {
        let mut fates = Fates::default();
        for number in 1..=10_000 {
            fates.add(true);
            assert_eq!(fates.defer(), Some(number));
        }
        assert!((1..=10_000).all(|number| fates.settle(number, true)));
        assert_eq!(fates.known(), (10_000, 0));
        assert!(fates.deferred.capacity() <= 4);
    }

    proptest! {
        /// The model has a fate for each message: handled, discarded, or none yet.
        #[test]
        fn a_grant_tells_exactly_the_fates_before_the_first_open_one(
            steps in prop::collection::vec((0..5_u8, any::<bool>(), any::<prop::sample::Index>()), 0..60),
        ) {
            let (mut fates, mut model, mut told) = (Fates::default(), Vec::<Option<bool>>::new(), (0, 0));
            for (step, is_handled, pick) in steps {
                let open: Vec<usize> = (0..model.len()).filter(|at| model[*at].is_none()).collect();
                match step {
                    0 => {
                        fates.add(is_handled);
                        model.push(Some(is_handled));
                    }
                    1 => {
                        fates.add(true);
                        model.push(None);
                        prop_assert_eq!(fates.defer(), Some(model.len() as u64));
                    }
                    2 => {
                        if let Some(number) = fates.defer() {
                            prop_assert_eq!(model[number as usize - 1].take(), Some(true));
                        }
                    }
                    3 if !open.is_empty() => {
                        let at = *pick.get(&open);
                        model[at] = Some(is_handled);
                        prop_assert_eq!(fates.settle(at as u64 + 1, is_handled), at == open[0]);
                        prop_assert!(!fates.settle(at as u64 + 1, false));
                    }
                    _ => told = fates.tell(),
                }
                let known = |fate| model.iter().map_while(|it| *it).filter(|it| *it == fate).count() as u64;
                prop_assert_eq!(fates.known(), (known(true), known(false)));
                prop_assert!(known(true) >= told.0 && known(false) >= told.1);
                prop_assert_eq!(fates.has_deferred(), model.contains(&None));
            }
        }
    }
}
