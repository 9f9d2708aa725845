//! Turns by weight, as even in time as whole picks allow: worst-case fair weighted fair queueing (WF²Q+, by Bennett and Zhang).
//!
//! Each pick advances a *virtual time* by 1 / W, where W is the sum of the weights that take part. The next turn of a member of weight
//! w is a window of the length 1 / w in that time, and the one after it follows without a gap. Two rules keep the picks even:
//!
//! * Only a member whose window has begun may be picked. So no member runs a whole pick ahead of its share.
//! * Among these, the pick goes to the window that ends first. So no member falls a whole pick behind.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::{Candidate, Ranks};

/// The unit of virtual time. Many usual weights divide it, so their ties are exact. 128 bits then last for 2^76 picks.
pub(super) const ONE: u64 = 720_720 << 32;

/// Returns the time from one turn of a member to its next; 0 for the weight 0.
pub(super) fn period(weight: u32) -> u64 {
    if weight == 0 { 0 } else { ONE.div_ceil(weight.into()) }
}

/// The window of a member's next turn.
#[derive(Debug, Clone, Copy)]
pub(super) struct Turn {
    start: u128,
    /// The length of each window; 0 for the weight 0. It is rounded up, and the virtual time down, so no window begins early.
    length: u64,
    weight: u32,
    /// Whether it goes before all other turns.
    is_first: bool,
}

impl Turn {
    pub(super) fn weight(&self) -> u32 {
        self.weight
    }

    #[inline]
    fn end(&self) -> u128 {
        if self.is_first { 0 } else { self.start + u128::from(self.length) }
    }

    #[inline]
    fn take(&mut self) {
        self.start += u128::from(self.length);
        self.is_first = false;
    }
}

#[derive(Debug)]
pub(super) struct VirtualTime {
    now: u128,
}

impl Default for VirtualTime {
    fn default() -> Self {
        // A window may begin before the present.
        Self { now: ONE.into() }
    }
}

impl VirtualTime {
    /// Returns the first turn of a new member.
    pub(super) fn join(&self, weight: u32) -> Turn {
        Turn { start: self.now, length: period(weight), weight, is_first: false }
    }

    /// Changes the weight of a member. It stays ahead or behind by the same part of a pick, so that frequent changes starve nobody.
    pub(super) fn reweigh(&self, turn: &mut Turn, weight: u32) {
        let mut changed = self.join(weight);
        let distance = turn.start.abs_diff(self.now).min(turn.length.into());
        let distance = (distance * u128::from(changed.length)).checked_div(turn.length.into()).unwrap_or(0);
        changed.start = if turn.start < self.now { self.now - distance } else { self.now + distance };
        *turn = changed;
    }

    pub(super) fn put_first(&self, turn: &mut Turn) {
        (turn.start, turn.is_first) = (self.now, true);
    }
}

/// Members by a time, and then by their ranks, the lowest first.
type Queue = BinaryHeap<Reverse<(u128, u32)>>;

#[derive(Debug, Default)]
pub(super) struct Schedule {
    pub(super) time: VirtualTime,
    /// Whether each member with a weight is in one of the three lists.
    is_sorted: bool,
    /// The members whose windows have begun, by their ends.
    eligible: Queue,
    /// The other members that take part, by their starts.
    waiting: Queue,
    /// The sum of the weights in both queues.
    weight: u64,
    /// The ranks of the members that were not ready.
    parked: Vec<u32>,
}

impl Schedule {
    /// Lets the next pick sort so many members again, without an allocation.
    pub(super) fn forget(&mut self, members: usize) {
        self.is_sorted = false;
        self.parked.clear();
        self.parked.reserve(members);
        for queue in [&mut self.eligible, &mut self.waiting] {
            queue.clear();
            queue.reserve(members);
        }
    }

    #[inline(never)]
    pub(super) fn pick<K: Copy>(
        &mut self,
        members: &mut [Candidate<K>],
        start: usize,
        mut is_ready: impl FnMut(K) -> bool,
    ) -> Option<K> {
        let ranks = Ranks { start, count: members.len() };
        if !std::mem::replace(&mut self.is_sorted, true) {
            self.park_all(members, ranks);
        }
        self.parked.retain(|&rank| {
            let Candidate { number, turn, .. } = members[ranks.place(rank)];
            let returns = is_ready(number);
            if returns {
                self.waiting.push(Reverse((turn.start, rank)));
                self.weight += u64::from(turn.weight);
            }
            !returns
        });
        // Until a member is found ready, the time stands still. So a pick without any changes no turn.
        let (rank, after) = loop {
            let after = self.time.now + u128::from(ONE.checked_div(self.weight)?);
            while let Some(&Reverse((_, rank))) = self.waiting.peek().filter(|first| first.0.0 < after) {
                self.waiting.pop();
                self.eligible.push(Reverse((members[ranks.place(rank)].turn.end(), rank)));
            }
            let Reverse((_, rank)) = self.eligible.pop().or_else(|| self.waiting.pop())?;
            let Candidate { number, turn, .. } = members[ranks.place(rank)];
            if is_ready(number) {
                break (rank, after);
            }
            self.weight -= u64::from(turn.weight);
            self.parked.push(rank);
        };
        let Candidate { number, turn, .. } = &mut members[ranks.place(rank)];
        // If no window had begun, the time skips to this one.
        self.time.now = after + turn.start.saturating_sub(self.time.now) * u128::from(turn.start >= after);
        turn.take();
        self.waiting.push(Reverse((turn.start, rank)));
        let picked = *number;
        // A parked member does not make up for the picks that it misses.
        for &rank in &self.parked {
            members[ranks.place(rank)].turn.start = self.time.now;
        }
        Some(picked)
    }

    /// Parks all members, so that the pick asks each. None stays more than one pick ahead or behind.
    #[cold]
    fn park_all<K>(&mut self, members: &mut [Candidate<K>], ranks: Ranks) {
        self.weight = 0;
        for (at, Candidate { turn, .. }) in members.iter_mut().enumerate().filter(|(_, it)| it.weight() > 0) {
            turn.start = turn
                .start
                .clamp(self.time.now - u128::from(turn.length), self.time.now + u128::from(turn.length));
            self.parked.push(ranks.of(at));
        }
    }
}
