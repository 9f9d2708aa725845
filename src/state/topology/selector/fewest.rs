//! Finds the member with the least load, for `Balancing::FewestPending` and for the requests of a pool.
//!
//! A heap holds a lower bound of each member's load. A load that has risen shows when its member comes to the top, so calls report
//! nothing. Whatever lowers a load must report a *relief*, and the next pick then reads that load again.

use std::collections::VecDeque;

use super::ties::Ties;
use super::{Candidate, Loads, Ranks, find};
use crate::collections::timer_heap::TimerHeap;
use crate::state::ids::ConnectionIx;

/// How many reliefs are kept. A ranking that has missed more reads all loads again. With fewer, it would do so more often, and more take
/// more memory.
const RELIEFS_MAX: usize = 1_024;

/// The load of a member that takes no call before a relief. Unlike a parked one, it is not asked meanwhile.
pub(crate) const FULL: u64 = u64::MAX;

/// The last connections of a topology whose load has fallen. Each channel of a mesh reads them at its own pace.
#[derive(Debug, Default)]
pub(crate) struct Reliefs {
    last: VecDeque<ConnectionIx>,
    count: u64,
}

impl Reliefs {
    pub(crate) fn push(&mut self, connection: ConnectionIx) {
        if self.last.len() == RELIEFS_MAX {
            self.last.pop_front();
        }
        self.last.push_back(connection);
        self.count += 1;
    }

    /// Returns those that followed the first `seen`, unless they are more than `most` or than are kept.
    fn since(&self, seen: u64, most: usize) -> Option<impl Iterator<Item = ConnectionIx>> {
        let count = usize::try_from(self.count - seen).ok().filter(|count| *count <= most)?;
        Some(self.last.range(self.last.len().checked_sub(count)?..).copied())
    }
}

/// The members of a channel by one kind of load.
#[derive(Debug, Default)]
pub(super) struct Ranking {
    /// How many reliefs it has seen; `None` if it must read all loads again.
    seen: Option<u64>,
    /// For the rank of each member that is not parked: at most its load, and the time of its turn.
    bounds: TimerHeap<(u64, u128)>,
    /// The ranks of the members that could not take a call.
    parked: Vec<u32>,
    pub(super) ties: Ties,
}

impl Ranking {
    pub(super) fn forget(&mut self) {
        self.seen = None;
    }

    /// If the last pick has left at most one member that is neither parked nor [`FULL`], returns those that may take a call now.
    pub(super) fn doubtful<K: Copy>(
        &self,
        members: &[Candidate<K>],
        start: usize,
        reliefs: &Reliefs,
        member_on: impl Fn(ConnectionIx) -> Option<K>,
    ) -> Option<impl Iterator<Item = K>> {
        let is_full = self.bounds.second().is_none_or(|(load, _)| load == FULL);
        let first = self.bounds.first().filter(|((load, _), _)| *load < FULL).map(|(_, rank)| rank);
        let relieved = reliefs.since(self.seen.filter(|_| is_full)?, members.len())?;
        let ranks = Ranks { start, count: members.len() };
        let others =
            self.parked.iter().copied().chain(first).map(move |rank| members[ranks.place(rank)].number);
        Some(relieved.filter_map(member_on).chain(others))
    }

    /// Returns the place of the member with the least load, and among equals of the one whose turn for this kind of call comes first.
    pub(super) fn first<K: Copy + Ord>(
        &mut self,
        members: &[Candidate<K>],
        start: usize,
        loads: &impl Loads<K>,
    ) -> Option<usize> {
        let (ranks, kind) = (Ranks { start, count: members.len() }, loads.kind());
        let key = |rank| {
            let member = &members[ranks.place(rank)];
            Some((loads.of(member.number)?, member.ties[kind].next()))
        };
        let reliefs = loads.reliefs();
        if let Some(relieved) = self.seen.and_then(|seen| reliefs.since(seen, members.len())) {
            for number in relieved.filter_map(|it| loads.member_on(it)).chain(loads.without_reliefs()) {
                let Some(rank) = find(members, number).ok().map(|at| ranks.of(at)) else { continue };
                // A member that cannot take a call now must come to the top, to be parked.
                if self.bounds.get(rank).is_some() {
                    self.bounds.set(rank, key(rank).unwrap_or_default());
                }
            }
        } else {
            self.bounds.clear();
            self.parked.clear();
            let weighted = members.iter().enumerate().filter(|(_, member)| member.weight() > 0);
            self.parked.extend(weighted.map(|(at, _)| ranks.of(at)));
        }
        self.seen = Some(reliefs.count);
        self.parked.retain(|&rank| key(rank).map(|key| self.bounds.set(rank, key)).is_none());
        loop {
            let (bound, rank) = self.bounds.first()?;
            match key(rank) {
                Some(key) if key == bound => return (key.0 < FULL).then(|| ranks.place(rank)),
                Some(key) => self.bounds.set(rank, key),
                None => {
                    self.bounds.remove(rank);
                    self.parked.push(rank);
                }
            }
        }
    }
}
