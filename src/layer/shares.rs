//! Bounds one queue by pausing the sources that fill it, and no others.
//!
//! A source's *share* is the queue's bound, divided by the number of sources that have records there. A source is paused when it adds a
//! record, and
//!
//! * has its share, while the queue is full or another source is paused; or
//! * finds the queue at one and a half times its bound.
//!
//! It resumes when enough of its own records have left. So a lone source can use the whole bound, a newcomer always gets a record in, and the
//! queue holds at most one and a half bounds, and one record of each source.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use slab::Slab;

use super::source::Source;
use crate::collections::route_hash::RouteHashes;
use crate::host::Outbox;
use crate::liveness::PEER_DEADLINE;

/// A paused source resumes this far below its share, or at half of a smaller one. With less, a pause would cost more for each record. With
/// more, a sender would see a slow program make no progress for longer, and could give up.
const STEP: Load = Load { records: 64, bytes: 256 << 10 };

/// An amount of records. It has reached a bound if either number has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    /// Their number.
    pub records: usize,
    /// Their payload.
    pub bytes: usize,
}

impl Load {
    /// Returns whether either number is at least that of `bound`.
    #[inline]
    pub fn reaches(self, bound: Self) -> bool {
        self.records >= bound.records || self.bytes >= bound.bytes
    }

    /// Returns the bound for a source that [holds the host's own calls](Source::holds_own_calls).
    #[must_use]
    pub fn with_reserve(self) -> Self {
        Self { records: self.records.saturating_mul(64), bytes: self.bytes.saturating_mul(16) }
    }

    fn map(self, other: Self, change: impl Fn(usize, usize) -> usize) -> Self {
        Self { records: change(self.records, other.records), bytes: change(self.bytes, other.bytes) }
    }
}

/// Names the account of a source, while a record of it is in the queue.
#[derive(Debug, Clone, Copy)]
pub struct Share(u32);

struct Account<S> {
    source: S,
    load: Load,
    /// If it is paused, the bound from which its share follows.
    paused_at: Option<Load>,
}

/// The accounts of one queue. After a change, [`apply`](Shares::apply) them.
pub struct Shares<S = Source> {
    accounts: Slab<Account<S>>,
    keys: HashMap<S, Share, RouteHashes>,
    /// The source of the last record. Its account stays when it is empty, which spares most records the map.
    last: Option<(S, Share)>,
    total: Load,
    /// How many accounts have records, and how many are paused.
    active: usize,
    paused: usize,
    /// The pauses and resumptions that the engine has not been told yet.
    changes: Vec<(S, bool)>,
}

impl<S> Default for Shares<S> {
    fn default() -> Self {
        let (accounts, keys, changes) = Default::default();
        Self { accounts, keys, last: None, total: Load::default(), active: 0, paused: 0, changes }
    }
}

impl<S: Copy + Eq + std::hash::Hash> Shares<S> {
    /// Returns the load of all sources.
    #[inline]
    pub fn total(&self) -> Load {
        self.total
    }

    /// Returns whether any source is paused.
    #[inline]
    pub fn has_paused(&self) -> bool {
        self.paused > 0
    }

    /// Counts a record that enters the queue.
    #[inline]
    pub fn add(&mut self, source: S, bytes: usize) -> Share {
        let share = match self.last {
            Some((last, share)) if last == source => share,
            _ => self.switch_to(source),
        };
        let load = &mut self.accounts[share.0 as usize].load;
        self.active += usize::from(load.records == 0);
        for load in [load, &mut self.total] {
            (load.records, load.bytes) = (load.records + 1, load.bytes + bytes);
        }
        share
    }

    fn switch_to(&mut self, source: S) -> Share {
        if let Some((_, last)) = self.last.filter(|(_, it)| self.accounts[it.0 as usize].load.records == 0) {
            self.remove(last);
        }
        let new =
            || Share(self.accounts.insert(Account { source, load: Load::default(), paused_at: None }) as u32);
        let share = *self.keys.entry(source).or_insert_with(new);
        self.last = Some((source, share));
        share
    }

    fn remove(&mut self, share: Share) {
        self.keys.remove(&self.accounts.remove(share.0 as usize).source);
    }

    /// Returns whether a source that has just added a record must be paused under this bound.
    #[inline]
    pub fn is_over(&self, share: Share, bound: Load) -> bool {
        (self.total.reaches(bound) || self.has_paused())
            && (self.accounts[share.0 as usize].load.reaches(self.share_of(bound))
                || self.total.reaches(bound.map(bound, |it, _| it.saturating_add(it / 2))))
    }

    /// Pauses such a source, if it [is over](Self::is_over) this bound. Returns whether it is.
    pub fn limit(&mut self, share: Share, bound: Load) -> bool {
        let is_over = self.is_over(share, bound);
        if is_over {
            self.set_pause(share, Some(bound));
        }
        is_over
    }

    /// Counts a record that leaves the queue.
    #[inline]
    pub fn take(&mut self, share: Share, bytes: usize) {
        let Account { load, paused_at, .. } = &mut self.accounts[share.0 as usize];
        for load in [&mut *load, &mut self.total] {
            (load.records, load.bytes) = (load.records - 1, load.bytes - bytes);
        }
        let (is_empty, paused_at) = (load.records == 0, *paused_at);
        if paused_at.is_some_and(|bound| self.may_resume(share, bound)) {
            self.set_pause(share, None);
        }
        if is_empty {
            self.active -= 1;
            if self.last.is_none_or(|(_, last)| last.0 != share.0) {
                self.remove(share);
            }
        }
    }

    /// Asks for the bound of one paused source again, or with `None` for that of each. A source without a bound resumes.
    pub fn review(&mut self, only: Option<S>, mut bound_of: impl FnMut(S) -> Option<Load>) {
        if !self.has_paused() {
            return;
        }
        let shares: smallvec::SmallVec<Share, 8> = match only {
            Some(source) => self.keys.get(&source).copied().into_iter().collect(),
            None => self.accounts.iter().map(|(key, _)| Share(key as u32)).collect(),
        };
        for share in shares {
            let Account { source, paused_at: Some(before), .. } = self.accounts[share.0 as usize] else {
                continue;
            };
            // Under the same bound, a source that has found the queue overfull must stay paused, however few records it has.
            let bound = bound_of(source).filter(|bound| *bound == before || !self.may_resume(share, *bound));
            self.set_pause(share, bound);
        }
    }

    fn share_of(&self, bound: Load) -> Load {
        bound.map(bound, |it, _| it / self.active.max(1))
    }

    fn may_resume(&self, share: Share, bound: Load) -> bool {
        let low = self.share_of(bound).map(STEP, |share, step| share - step.min(share.div_ceil(2)));
        let load = self.accounts[share.0 as usize].load;
        load.records <= low.records && load.bytes <= low.bytes
    }

    fn set_pause(&mut self, share: Share, bound: Option<Load>) {
        let account = &mut self.accounts[share.0 as usize];
        let was_paused = std::mem::replace(&mut account.paused_at, bound).is_some();
        if was_paused != bound.is_some() {
            self.paused = self.paused + usize::from(!was_paused) - usize::from(was_paused);
            self.changes.push((account.source, !was_paused));
        }
    }

    /// Returns whether [`apply`](Shares::apply) has work.
    #[inline]
    pub fn has_changes(&self) -> bool {
        !self.changes.is_empty()
    }
}

impl Shares {
    /// Pauses and resumes the sources in the engine.
    pub fn apply(&mut self, outbox: &mut Outbox<'_>) {
        for (source, is_paused) in self.changes.drain(..) {
            source.set_paused(&mut outbox.core, is_paused);
        }
    }
}

/// Limits how long a program that takes nothing may hold up a publisher, if only that publisher has asked for the wait.
#[derive(Debug, Default)]
pub struct Patience {
    idle_since: Option<Instant>,
    is_over: bool,
}

impl Patience {
    /// Notes that the program has taken a record.
    #[inline]
    pub fn renew(&mut self) {
        *self = Self::default();
    }

    /// Returns whether the queue must discard instead of pausing.
    #[inline]
    pub fn is_over(&self) -> bool {
        self.is_over
    }

    /// The longest time between two calls of [`look`](Self::look), while a source is paused.
    pub const INTERVAL: Duration = Duration::from_secs(1);

    /// Resumes all sources if the program has taken no record for 15 s. Returns whether it has done that now.
    pub fn look<S: Copy + Eq + std::hash::Hash>(&mut self, shares: &mut Shares<S>, now: Instant) -> bool {
        let ends = shares.has_paused() && now >= *self.idle_since.get_or_insert(now) + PEER_DEADLINE;
        if ends {
            self.is_over = true;
            shares.review(None, |_| None);
        }
        ends
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::model::with_seeds;

    /// A queue whose sources obey their pauses.
    #[derive(Default)]
    struct Model {
        shares: Shares<usize>,
        records: VecDeque<(usize, Share, usize)>,
        paused: [bool; 32],
    }

    impl Model {
        fn follow(&mut self) {
            for (source, is_paused) in self.shares.changes.drain(..) {
                assert_ne!(std::mem::replace(&mut self.paused[source], is_paused), is_paused);
            }
        }

        fn add(&mut self, source: usize, bytes: usize, bound: Load) {
            if !self.paused[source] {
                let share = self.shares.add(source, bytes);
                self.records.push_back((source, share, bytes));
                self.shares.limit(share, bound);
                self.follow();
            }
        }

        fn take(&mut self, at: usize) -> Option<usize> {
            let (source, share, bytes) = self.records.remove(at)?;
            self.shares.take(share, bytes);
            self.follow();
            Some(source)
        }
    }

    #[test]
    fn a_queue_stays_bounded_and_only_sources_with_records_are_paused() {
        with_seeds(200, |dice, _| {
            let (mut model, sources, adds) = (Model::default(), 1 + dice.below(32), 4 + dice.below(6));
            let bound =
                Load { records: dice.pick(&[1, 2, 7, 200]), bytes: dice.pick(&[1, 1_000, usize::MAX]) };
            for _ in 0..1_000 {
                match dice.below(11) {
                    draw if draw < adds => model.add(dice.below(sources), dice.below(100), bound),
                    10 => model.shares.review(None, |_| Some(bound)),
                    _ => _ = model.take(dice.below(3)),
                }
                model.follow();
                let total =
                    Load { records: model.records.len(), bytes: model.records.iter().map(|it| it.2).sum() };
                assert_eq!(model.shares.total(), total);
                assert!(total.records <= bound.records * 3 / 2 + sources, "{total:?} of {bound:?}");
                assert!(total.bytes <= bound.bytes.saturating_add(bound.bytes / 2 + 100 * sources));
                assert!((0..sources).all(|it| !model.paused[it] || model.records.iter().any(|r| r.0 == it)));
            }
            while model.take(0).is_some() {}
            assert!(!model.shares.has_paused() && model.shares.accounts.len() <= 1);
        });
    }

    #[test]
    fn busy_sources_get_equal_shares_and_a_quiet_one_is_never_paused() {
        let (mut model, bound, mut taken) =
            (Model::default(), Load { records: 1_024, bytes: 1 << 20 }, [0; 32]);
        for step in 0..40_000 {
            (1..32).for_each(|source| (0..300).for_each(|_| model.add(source, 1, bound)));
            if step >= 10_000 && step % 200 == 0 {
                model.add(0, 1, bound);
                assert!(!model.paused[0]);
            }
            taken[model.take(0).unwrap()] += usize::from(step >= 10_000);
        }
        assert!(taken[1..].iter().all(|it| (800..1_150).contains(it)), "{taken:?}");
    }

    #[test]
    fn a_larger_bound_resumes_a_source_and_patience_ends_after_15_idle_seconds() {
        let (mut model, bound) = (Model::default(), Load { records: 4, bytes: 1_000 });
        (0..10).for_each(|_| model.add(0, 1, bound));
        model.shares.review(Some(0), |_| Some(bound.with_reserve()));
        model.follow();
        (0..1_000).for_each(|_| model.add(0, 1, bound.with_reserve()));
        assert_eq!((model.records.len(), model.paused[0]), (256, true));

        let (mut patience, start) = (Patience::default(), crate::clock::Clock::start());
        let at = |seconds| start.instant(crate::clock::ClockTime::START.plus(Duration::from_secs(seconds)));
        assert!(!patience.look(&mut model.shares, at(0)));
        patience.renew();
        assert_eq!([1, 15, 16].map(|it| patience.look(&mut model.shares, at(it))), [false, false, true]);
        assert!(patience.is_over() && !model.shares.has_paused());
    }
}
