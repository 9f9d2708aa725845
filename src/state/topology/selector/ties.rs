//! Decides between members with equal loads: in turn, by weight.
//!
//! The turns of a member of weight w lie 1 / w apart in a virtual time. The earliest turn wins a tie, and the time moves there. A member
//! that was busy, or had the weight 0, keeps one of the turns that have passed, and loses the others.
//!
//! Each member's turns have a phase of their own, so that those of many light members spread between those of a heavy one. The schedule
//! of [`weighted`](super::weighted) is more even still, but needs the sum of the weights that take part, which changes with each load.

use super::weighted::{ONE, period};

/// 2^32 divided by the golden ratio. Any number of its first multiples spread evenly over a period.
const GOLDEN: u32 = 0x9E37_79B9;

/// The turns of one member.
#[derive(Debug, Clone, Copy)]
pub(super) struct Tie {
    next: u128,
    period: u64,
    /// Where the turns lie in a period, in units of 2^-32.
    phase: u32,
}

impl Tie {
    /// Returns the time of the next turn.
    #[inline]
    pub(super) fn next(&self) -> u128 {
        self.next
    }

    /// Moves to the first turn after this time.
    fn skip(&mut self, time: u128) {
        let period = u128::from(self.period);
        let offset = (period * u128::from(self.phase)) >> 32;
        self.next = time + period - (time - offset).checked_rem(period).unwrap_or(0);
    }
}

#[derive(Debug)]
pub(super) struct Ties {
    /// The time of the latest turn that was taken.
    now: u128,
    /// The phase of the member that has joined last.
    phase: u32,
}

impl Default for Ties {
    fn default() -> Self {
        Self { now: ONE.into(), phase: 0 }
    }
}

impl Ties {
    pub(super) fn join(&mut self, weight: u32) -> Tie {
        self.phase = self.phase.wrapping_add(GOLDEN);
        // A new member begins as one of the weight 0 that has missed no turn.
        let mut tie = Tie { next: u128::MAX, period: 0, phase: self.phase };
        self.reweigh(&mut tie, weight);
        tie
    }

    /// Changes the weight of a member. Its next turn stays the same part of a period away, so that frequent changes starve nobody.
    pub(super) fn reweigh(&self, tie: &mut Tie, weight: u32) {
        let before = std::mem::replace(&mut tie.period, period(weight));
        if weight == 0 || tie.next <= self.now {
            return;
        }
        if before == 0 {
            tie.skip(self.now);
        } else {
            tie.next = self.now + (tie.next - self.now) * u128::from(tie.period) / u128::from(before);
        }
    }

    /// Lets `first` win the next tie: skips so many of its `turns`, and moves all members to the time just before the following one.
    pub(super) fn begin_with<'t>(&mut self, first: Tie, turns: u32, all: impl Iterator<Item = &'t mut Tie>) {
        self.now = first.next + u128::from(first.period) * u128::from(turns) - 1;
        all.for_each(|tie| tie.skip(self.now));
    }

    /// Takes the turn of a member that was picked.
    #[inline]
    pub(super) fn take(&mut self, tie: &mut Tie) {
        self.now = self.now.max(tie.next);
        tie.next += u128::from(tie.period);
        if tie.next <= self.now {
            tie.skip(self.now);
        }
    }
}
