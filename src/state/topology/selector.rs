//! The members of one channel, and which of them gets a call: the next in turn, the least loaded, the owner of a key, or one by its
//! name. This module knows members by number only, and gets their fitness from the caller.
//!
//! A channel can have thousands of members, so a member is asked only when it would be picked. One that is not ready then is
//! *parked*, and asked again at each pick. So nobody has to report that a member has become ready.

mod fewest;
mod ties;
mod weighted;

use std::hint::select_unpredictable;

use self::fewest::Ranking;
pub(crate) use self::fewest::{FULL, Reliefs};
use self::ties::Tie;
use self::weighted::{Schedule, Turn};
use super::routing::{Fitness, Selection};
use crate::name::{Rid, Weight};
use crate::rng::{Draws, fnv1a};
use crate::state::ids::ConnectionIx;

/// The weight of a server until another weight is known.
pub(crate) const WEIGHT_DEFAULT: Weight = match Weight::new(100) {
    Ok(weight) => weight,
    Err(_) => unreachable!(),
};

/// The members of one channel.
#[derive(Debug)]
pub(crate) struct Selector<K> {
    /// Sorted by number.
    members: Vec<Candidate<K>>,
    /// The hash of the RID of each member that has had one, sorted.
    hashes: Vec<(u64, K)>,
    /// A random number that decides the first pick, until that is made.
    first_pick: Option<u64>,
    /// The place of the member that wins a tie.
    start: usize,
    /// The place of the next member in turn, under equal weights.
    next: usize,
    /// Whether all weights above 0 are equal. The members then take turns, which needs no schedule.
    is_even: bool,
    schedule: Schedule,
    /// The members by their load for a message, and for a request. Each has turns of its own, or a fixed pattern of calls would skew the shares.
    rankings: Box<[Ranking; 2]>,
}

#[derive(Debug, Clone, Copy)]
struct Candidate<K> {
    number: K,
    rid_hash: Option<u64>,
    turn: Turn,
    /// Its turns among equal loads, in each ranking.
    ties: [Tie; 2],
}

impl<K> Candidate<K> {
    fn weight(&self) -> u32 {
        self.turn.weight()
    }
}

impl<K> Default for Selector<K> {
    fn default() -> Self {
        Self {
            members: Vec::new(),
            hashes: Vec::new(),
            first_pick: None,
            start: 0,
            next: 0,
            is_even: true,
            schedule: Schedule::default(),
            rankings: Box::default(),
        }
    }
}

impl<K: Copy + Ord> Selector<K> {
    pub(crate) fn beginning_at(random: u64) -> Self {
        Self { first_pick: Some(random), ..Self::default() }
    }

    /// Adds a member, or changes the weight of a member. The next pick uses the new weight.
    pub(crate) fn set(&mut self, number: K, weight: Weight) {
        let weight = u32::from(weight.get());
        match self.find(number) {
            Ok(at) if self.members[at].weight() == weight => return,
            Ok(at) => {
                self.schedule.time.reweigh(&mut self.members[at].turn, weight);
                for (ranking, tie) in self.rankings.iter().zip(&mut self.members[at].ties) {
                    ranking.ties.reweigh(tie, weight);
                }
                self.compare_weights();
            }
            Err(at) => {
                // One comparison is enough, so a long list of new members takes linear time.
                let first = self.members.iter().map(Candidate::weight).find(|first| *first > 0);
                self.is_even = first.is_none_or(|first| self.is_even && (weight == 0 || weight == first));
                let turn = self.schedule.time.join(weight);
                let ties = self.rankings.each_mut().map(|ranking| ranking.ties.join(weight));
                self.members.insert(at, Candidate { number, rid_hash: None, turn, ties });
                for place in [&mut self.start, &mut self.next] {
                    *place += usize::from(at < *place);
                }
            }
        }
        self.note_change();
    }

    /// Notes that a member is connected, and has this RID. Call this for each new connection, whose load may be lower than the last one's.
    pub(crate) fn identify(&mut self, number: K, rid_hash: u64) {
        let Ok(at) = self.find(number) else { return };
        self.rankings.iter_mut().for_each(Ranking::forget);
        if self.members[at].rid_hash != Some(rid_hash) {
            self.forget_hash(at);
            self.members[at].rid_hash = Some(rid_hash);
            self.hashes
                .insert(self.hashes.partition_point(|it| *it < (rid_hash, number)), (rid_hash, number));
        }
    }

    fn forget_hash(&mut self, at: usize) {
        let Candidate { number, rid_hash, .. } = self.members[at];
        if let Some(Ok(place)) = rid_hash.map(|hash| self.hashes.binary_search(&(hash, number))) {
            self.hashes.remove(place);
        }
    }

    /// Removes a member. Returns false if there was none with this number.
    pub(crate) fn remove(&mut self, number: K) -> bool {
        let Ok(at) = self.find(number) else { return false };
        self.forget_hash(at);
        self.members.remove(at);
        for place in [&mut self.start, &mut self.next] {
            *place -= usize::from(at < *place);
        }
        self.compare_weights();
        self.note_change();
        true
    }

    /// Removes all members for which `is_kept` is false, in one pass.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(K) -> bool) {
        for place in [&mut self.start, &mut self.next] {
            *place -= self.members[..*place].iter().filter(|member| !is_kept(member.number)).count();
        }
        self.members.retain(|member| is_kept(member.number));
        self.hashes.retain(|(_, number)| is_kept(*number));
        self.compare_weights();
        self.note_change();
    }

    fn compare_weights(&mut self) {
        let mut weights = self.members.iter().map(Candidate::weight).filter(|weight| *weight > 0);
        self.is_even = weights.next().is_none_or(|first| weights.all(|weight| weight == first));
    }

    /// Lets the next pick sort the members again.
    fn note_change(&mut self) {
        self.schedule.forget(if self.is_even { 0 } else { self.members.len() });
        self.rankings.iter_mut().for_each(Ranking::forget);
    }

    pub(crate) fn contains(&self, number: K) -> bool {
        self.find(number).is_ok()
    }

    /// Returns the members that can be picked at all.
    pub(crate) fn members(&self) -> impl Iterator<Item = K> {
        self.members.iter().filter(|member| member.weight() > 0).map(|member| member.number)
    }

    #[inline]
    pub(crate) fn only(&self) -> Option<K> {
        match &self.members[..] {
            [only] if only.weight() > 0 => Some(only.number),
            _ => None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns the members whose RID may be this one, whatever their weights.
    pub(crate) fn named(&self, rid: &Rid) -> impl Iterator<Item = K> {
        let hash = rid_hash(rid.as_bytes());
        let from = &self.hashes[self.hashes.partition_point(|it| it.0 < hash)..];
        from.iter().take_while(move |it| it.0 == hash).map(|it| it.1)
    }

    /// Returns what `serving` says of the member that owns the key with this hash. It returns `None` for a member that takes no calls.
    #[inline]
    pub(crate) fn owner<T>(&self, key: u64, serving: impl Fn(K) -> Option<T>) -> Option<T> {
        let owns = |number| serving(number).filter(|_| self.is_weighted(number));
        // Nearly always the best of all takes calls.
        let at = place_of_best(self.hashes.iter().map(|it| it.0), key);
        owns(self.hashes.get(at)?.1).or_else(|| self.owner_among_all(key, owns))
    }

    /// Asks each member that beats all owners before it: about 7 of 1,000, if most take calls.
    #[inline(never)]
    fn owner_among_all<T>(&self, key: u64, owns: impl Fn(K) -> Option<T>) -> Option<T> {
        let (mut best, mut owner, mut rest) = (0, None, self.hashes.iter());
        while let Some(&(hash, number)) = rest.find(|(hash, _)| score(key, *hash) >= best) {
            if let Some(member) = owns(number) {
                (best, owner) = (score(key, hash), Some(member));
            }
        }
        owner
    }

    fn is_weighted(&self, number: K) -> bool {
        self.find(number).is_ok_and(|at| self.members[at].weight() > 0)
    }

    /// Picks the next member in turn, by weight. If none is ready, `fitness` has been asked about each.
    ///
    /// `rank` orders the members for the first pick, so that a seed repeats it.
    #[inline]
    pub(crate) fn pick_ranked<R: Ord>(
        &mut self,
        fitness: impl Fn(K) -> Fitness,
        rank: impl Fn(K) -> R,
    ) -> Selection<K> {
        if self.first_pick.is_some() {
            self.draw_start(|number| fitness(number) == Fitness::Ready, rank);
        }
        let mut none = Selection::NotFound;
        let mut is_ready = |number| match fitness(number) {
            Fitness::Ready => true,
            Fitness::NotReady => {
                none = Selection::Unavailable;
                false
            }
            Fitness::NotServing => false,
        };
        let picked = if self.is_even {
            self.pick_next(&mut is_ready)
        } else {
            self.schedule.pick(&mut self.members, self.start, is_ready)
        };
        picked.map_or(none, Selection::Member)
    }

    /// Picks among members of equal weights.
    #[inline]
    fn pick_next(&mut self, is_ready: &mut impl FnMut(K) -> bool) -> Option<K> {
        let mut at = self.next;
        for _ in 0..self.members.len() {
            at = if at < self.members.len() { at } else { 0 };
            let member = &self.members[at];
            at += 1;
            if member.weight() > 0 && is_ready(member.number) {
                self.next = at;
                return Some(member.number);
            }
        }
        None
    }

    /// Picks a member with the least load, and among equals the next in turn, unless that load is [`FULL`].
    pub(crate) fn pick_fewest<R: Ord>(&mut self, loads: &impl Loads<K>, rank: impl Fn(K) -> R) -> Option<K> {
        if self.first_pick.is_some() {
            self.draw_start(|number| loads.of(number).is_some(), rank);
        }
        let kind = loads.kind();
        let ranking = &mut self.rankings[kind];
        let at = ranking.first(&self.members, self.start, loads)?;
        ranking.ties.take(&mut self.members[at].ties[kind]);
        Some(self.members[at].number)
    }

    /// Returns all members whose load for a request may be below [`FULL`], and perhaps others. That is cheap while nearly all are full.
    pub(crate) fn maybe_free(
        &self,
        reliefs: &Reliefs,
        member_on: impl Fn(ConnectionIx) -> Option<K>,
    ) -> impl Iterator<Item = K> {
        let doubtful = self.rankings[1].doubtful(&self.members, self.start, reliefs, member_on);
        let all = doubtful.is_none().then(|| self.members());
        doubtful
            .into_iter()
            .flatten()
            .filter(|number| self.is_weighted(*number))
            .chain(all.into_iter().flatten())
    }

    #[cfg(test)]
    fn pick(&mut self, fitness: impl Fn(K) -> Fitness) -> Selection<K> {
        self.pick_ranked(fitness, |number| number)
    }

    /// Draws the first member by weight, if any is ready, so that many short-lived clients spread like one.
    #[cold]
    fn draw_start<R: Ord>(&mut self, is_ready: impl Fn(K) -> bool, rank: impl Fn(K) -> R) {
        let members = self.members.iter().enumerate();
        let mut ready: Vec<_> = members.filter(|(_, it)| it.weight() > 0 && is_ready(it.number)).collect();
        let Some(random) = self.first_pick.take_if(|_| !ready.is_empty()) else { return };
        let mut left =
            i64::from(random as u32) % ready.iter().map(|(_, it)| i64::from(it.weight())).sum::<i64>();
        ready.sort_by_key(|(_, member)| rank(member.number));
        let drawn = ready.into_iter().find(|(_, member)| {
            left -= i64::from(member.weight());
            left < 0
        });
        self.start = drawn.map_or(0, |(at, _)| at);
        self.next = self.start;
        let first = &mut self.members[self.start];
        self.schedule.time.put_first(&mut first.turn);
        // Any of its turns in a round, so that the following picks are spread as well.
        let (first, turns) = (first.ties, (random >> 32) as u32 % first.weight());
        for (kind, ranking) in self.rankings.iter_mut().enumerate() {
            ranking.ties.begin_with(first[kind], turns, self.members.iter_mut().map(|it| &mut it.ties[kind]));
        }
        self.note_change();
    }

    fn find(&self, number: K) -> Result<usize, usize> {
        find(&self.members, number)
    }
}

/// Tells a selector the loads of its members.
pub(crate) trait Loads<K> {
    /// Returns which kind of load these are: 0 for a message, and 1 for a request.
    fn kind(&self) -> usize;

    /// Returns `None` for a member that cannot take the call.
    fn of(&self, member: K) -> Option<u64>;

    /// Returns the connections whose load has fallen lately.
    fn reliefs(&self) -> &Reliefs;

    /// Returns a member whose load can fall without a relief.
    fn without_reliefs(&self) -> Option<K>;

    fn member_on(&self, connection: ConnectionIx) -> Option<K>;
}

fn find<K: Copy + Ord>(members: &[Candidate<K>], number: K) -> Result<usize, usize> {
    members.binary_search_by_key(&number, |member| member.number)
}

/// Returns how much a member wants a key, from the hashes of both. The highest score owns the key.
#[inline]
pub(crate) fn score(key: u64, rid_hash: u64) -> u64 {
    mix(key ^ rid_hash)
}

/// Returns which of the hashes of some RIDs has the highest score, and of equals the last. It has no branch to mispredict.
#[inline]
pub(super) fn place_of_best(rid_hashes: impl Iterator<Item = u64>, key: u64) -> usize {
    let scores = rid_hashes.map(|hash| score(key, hash)).enumerate();
    scores.fold((0, 0), |best, each| select_unpredictable(each.1 >= best.1, each, best)).0
}

pub(crate) fn rid_hash(rid: &[u8]) -> u64 {
    mix(fnv1a(rid))
}

#[inline]
pub(super) fn mix(number: u64) -> u64 {
    Draws::new(number).next()
}

/// The places of a list, counted from `start` on, and around its end. Of two members that tie, the one with the lower rank wins.
#[derive(Debug, Clone, Copy)]
struct Ranks {
    start: usize,
    count: usize,
}

impl Ranks {
    #[inline]
    fn of(self, at: usize) -> u32 {
        (if at >= self.start { at - self.start } else { at + self.count - self.start }) as u32
    }

    #[inline]
    fn place(self, rank: u32) -> usize {
        let at = self.start + rank as usize;
        if at < self.count { at } else { at - self.count }
    }
}

#[cfg(test)]
mod tests;
