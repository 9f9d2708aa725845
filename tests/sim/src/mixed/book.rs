//! What one subscriber of a [mixed feed](super) is owed, and what it has got.
//!
//! Each record has a [`Claim`]. The gaps of a topic must cover the missing records that are owed, and may also cover
//! the optional ones. While a filter stands, no record is optional, so the sum of the gaps is exact.

use std::collections::BTreeMap;
use std::simulated;

use super::{COMMAND_TIME_MAX, LETTERS, Plan, Record, STATUS_TOPIC, Topic};
use crate::setup::Numbering;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Claim {
    /// The subscriber had no filter for it.
    Unwanted,
    /// It has crossed a change of filters, or the manual excuses its silent loss.
    Optional,
    Owed,
    Delivered,
}

#[derive(Debug, Default)]
struct Account {
    /// The claim of each record.
    claims: Vec<Claim>,
    /// How many of them are checked for good.
    settled: usize,
    /// The sum of the gaps since then.
    missed: usize,
    /// The number of the last record that was delivered.
    last: u64,
    /// How often a retained record may come again, and whether it must.
    repeats_left: u32,
    awaits_copy: bool,
    /// Whether a record has come under the present filter. Gaps must then span a reconnect.
    is_followed: bool,
    /// Whether the topic has begun under an initial filter. Its first record must then reveal all earlier ones.
    is_new: bool,
    /// Whether its first records fell into a reconnect or a drain, so that the subscriber may not know its name.
    may_be_unknown: bool,
}

impl Account {
    fn count(&self, claim: Claim, until: usize) -> usize {
        self.claims[self.settled..until.max(self.settled)].iter().filter(|it| **it == claim).count()
    }

    fn change(&mut self, from: Claim, to: Claim) {
        self.claims[self.settled..].iter_mut().filter(|it| **it == from).for_each(|it| *it = to);
    }

    /// Returns the most that the gaps may report of the first records. A retained record can follow the gap that has
    /// counted it.
    fn missed_max(&self, until: usize, retains: bool) -> usize {
        let copies = if retains { self.count(Claim::Delivered, until) } else { 0 };
        self.count(Claim::Owed, until) + self.count(Claim::Optional, until) + copies
    }

    /// Describes the unsettled records as runs of equal claims.
    fn describe(&self) -> String {
        let runs: Vec<_> = self.claims[self.settled..]
            .chunk_by(PartialEq::eq)
            .map(|it| (it[0], it.len()))
            .take(20)
            .collect();
        format!("{} are in gaps; behind record {} come {runs:?}", self.missed, self.settled)
    }
}

#[derive(Debug, Clone, Copy)]
enum Filter {
    /// Records are unwanted from this time on.
    Absent {
        from: u64,
    },
    Set {
        is_initial: bool,
        is_confirmed: bool,
    },
}

#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(super) struct Book {
    node: usize,
    numbering: Numbering,
    pub(super) reports_gaps: bool,
    /// Whether it cannot read this publisher.
    pub(super) must_fail: bool,
    retains: bool,
    /// Whether either end has `keep_latest`, under which a gap can come before an earlier record or behind a later one.
    is_conflated: bool,
    /// Whether the publisher replaces records without naming them. The first record of a topic under a filter may then
    /// show no gap.
    replaces_silently: bool,
    /// Whether the publisher's counts name no topic.
    lacks_names: bool,
    filters: BTreeMap<u8, Filter>,
    /// How often the filter of each letter was cancelled. A topic's first record can cross that, and is then replayed.
    cancels: BTreeMap<u8, u32>,
    accounts: BTreeMap<Topic, Account>,
    /// The sum of the gaps of records without a number, and how many retained ones a replay may have added to it.
    unnumbered_missed: usize,
    unnumbered_replays: usize,
    /// Whether the publisher may lack all filters, because of a reconnect or a drain.
    is_away: bool,
    /// For how many acts of its host it has had no publisher.
    pub(super) acts_alone: u32,
}

impl Book {
    pub(super) fn new(plan: &Plan, node: usize, numbering: Numbering, keeps_latest: bool) -> Self {
        Self {
            node,
            numbering,
            reports_gaps: numbering != Numbering::Classic && plan.publisher != Numbering::Classic,
            must_fail: numbering == Numbering::Classic && plan.publisher == Numbering::Numbered,
            retains: plan.retains,
            is_conflated: plan.keeps_latest || keeps_latest,
            replaces_silently: plan.keeps_latest && plan.publisher == Numbering::Numbered,
            lacks_names: plan.publisher == Numbering::Numbered,
            filters: LETTERS.map(|letter| (letter, Filter::Absent { from: 0 })).into(),
            cancels: BTreeMap::new(),
            accounts: BTreeMap::new(),
            unnumbered_missed: 0,
            unnumbered_replays: 0,
            is_away: true,
            acts_alone: 0,
        }
    }

    pub(super) fn has_filter(&self, letter: u8) -> bool {
        matches!(self.filters[&letter], Filter::Set { .. })
    }

    fn of_letter(&mut self, letter: u8) -> impl Iterator<Item = (&Topic, &mut Account)> {
        self.accounts.iter_mut().filter(move |(topic, _)| topic.letter == letter)
    }

    pub(super) fn note_published(&mut self, topic: Topic) {
        let repeats_left = self.cancels.get(&topic.letter).copied().unwrap_or(0);
        let account =
            self.accounts.entry(topic).or_insert_with(|| Account { repeats_left, ..Account::default() });
        let claim = match self.filters[&topic.letter] {
            // The beacon's filter brings the status topic to every engine.
            Filter::Absent { from } if simulated::now() >= from && topic.letter != STATUS_TOPIC[0] => {
                Claim::Unwanted
            }
            Filter::Absent { .. } | Filter::Set { is_confirmed: false, .. } => Claim::Optional,
            Filter::Set { .. } if self.replaces_silently && !account.is_followed => Claim::Optional,
            Filter::Set { is_initial, .. } => {
                account.is_new |= is_initial && account.claims.is_empty();
                account.may_be_unknown |= self.is_away && account.is_new && account.last == 0;
                let spans = !topic.is_long && (account.is_followed || account.is_new);
                if !self.is_away || spans { Claim::Owed } else { Claim::Optional }
            }
        };
        account.claims.push(claim);
    }

    /// Notes that the publisher has restarted.
    pub(super) fn begin_run(&mut self) {
        self.accounts.clear();
        (self.unnumbered_missed, self.unnumbered_replays, self.is_away) = (0, 0, true);
        for filter in self.filters.values_mut() {
            if let Filter::Set { is_confirmed, .. } = filter {
                *is_confirmed = false;
            }
        }
    }

    /// Notes a new subscriber, which knows nothing of the earlier one.
    pub(super) fn subscribe(&mut self, letters: &[u8]) {
        for account in self.accounts.values_mut() {
            *account = Account { claims: vec![Claim::Unwanted; account.claims.len()], ..Account::default() };
        }
        (self.unnumbered_missed, self.unnumbered_replays, self.is_away) = (0, 0, true);
        self.filters.values_mut().for_each(|filter| *filter = Filter::Absent { from: 0 });
        letters.iter().for_each(|letter| self.add_filter(*letter, true));
    }

    pub(super) fn add_filter(&mut self, letter: u8, is_initial: bool) {
        self.filters.insert(letter, Filter::Set { is_initial, is_confirmed: false });
        self.expect_replay(letter);
    }

    /// Notes that the retained records of a letter will be sent, which a queue can drop like new ones.
    fn expect_replay(&mut self, letter: u8) {
        for (topic, account) in self.accounts.iter_mut().filter(|(it, _)| self.retains && it.letter == letter)
        {
            self.unnumbered_replays += usize::from(topic.is_long);
            if let Some(last @ Claim::Unwanted) = account.claims.last_mut() {
                *last = Claim::Optional;
            }
        }
    }

    pub(super) fn remove_filter(&mut self, letter: u8) {
        self.filters.insert(letter, Filter::Absent { from: simulated::now() + COMMAND_TIME_MAX });
        *self.cancels.entry(letter).or_default() += 1;
        for (_, account) in self.of_letter(letter) {
            account.change(Claim::Owed, Claim::Optional);
            (account.is_followed, account.is_new, account.may_be_unknown) = (false, false, false);
            (account.repeats_left, account.awaits_copy) = (account.repeats_left + 1, true);
        }
    }

    /// Notes `CaughtUp`. Without a letter, it stands for the connection and its initial filters.
    pub(super) fn confirm(&mut self, letter: Option<u8>, has_drained: bool) {
        self.is_away &= letter.is_some() || has_drained;
        for (own, filter) in &mut self.filters {
            if let Filter::Set { is_initial, is_confirmed } = filter {
                *is_confirmed |= letter.map_or(*is_initial, |letter| letter == *own);
            }
        }
    }

    /// Notes the start of a drain, and returns how many records each topic has had.
    pub(super) fn begin_drain(&mut self) -> BTreeMap<Topic, usize> {
        self.is_away = true;
        self.counts()
    }

    pub(super) fn counts(&self) -> BTreeMap<Topic, usize> {
        self.accounts.iter().map(|(topic, account)| (*topic, account.claims.len())).collect()
    }

    /// Notes that the filters are set again after a drain.
    pub(super) fn resume(&mut self) {
        LETTERS.into_iter().for_each(|letter| *self.cancels.entry(letter).or_default() += 1);
        for (topic, account) in &mut self.accounts {
            account.repeats_left += u32::from(topic.is_long || !self.reports_gaps);
        }
        LETTERS.into_iter().for_each(|letter| self.expect_replay(letter));
    }

    /// Notes the end of a connection. Only the numbers of a topic that the subscriber follows can reveal what that has lost.
    pub(super) fn lose_publisher(&mut self) {
        self.is_away = true;
        for (topic, account) in &mut self.accounts {
            if topic.is_long || !account.is_followed && !account.is_new {
                account.change(Claim::Owed, Claim::Optional);
            }
            // The name of a topic's first record follows the record that has replaced it, and can be lost with the connection.
            if self.is_conflated && !account.is_new {
                let first = account.claims.iter_mut().take_while(|claim| **claim != Claim::Delivered);
                first.filter(|claim| **claim == Claim::Owed).for_each(|claim| *claim = Claim::Optional);
            }
            account.may_be_unknown |= account.is_new && account.last == 0;
            if topic.is_long || self.numbering != Numbering::Numbered {
                (account.repeats_left, account.awaits_copy) = (account.repeats_left + 1, true);
            }
        }
        LETTERS.into_iter().for_each(|letter| self.expect_replay(letter));
    }

    pub(super) fn take_record(&mut self, Record { topic, number, .. }: Record) {
        let what = format_args!("record {number} of {topic:?} at node {}", self.node);
        let Filter::Set { is_initial, is_confirmed } = self.filters[&topic.letter] else {
            panic!("{what} has no filter");
        };
        let (account, until) = (self.accounts.get_mut(&topic).unwrap(), number as usize);
        assert!(number >= account.last, "{what} follows {}", account.last);
        if number == account.last {
            assert!(self.retains && account.repeats_left > 0, "{what} is repeated without a cause");
            account.repeats_left -= 1;
        }
        let claim = std::mem::replace(&mut account.claims[until - 1], Claim::Delivered);
        assert!(claim != Claim::Unwanted, "{what} is older than its filter");
        (account.last, account.awaits_copy, account.may_be_unknown) = (number, false, false);
        account.is_followed |= is_initial || is_confirmed;
        if self.reports_gaps && !self.is_conflated && !topic.is_long {
            let allowed = account.count(Claim::Owed, until)..=account.missed_max(until, self.retains);
            assert!(allowed.contains(&account.missed), "{what} has wrong gaps: {}", account.describe());
            (account.settled, account.missed) = (until, 0);
        }
    }

    /// Takes a gap. One for records without a number may lack its topic.
    pub(super) fn take_gap(&mut self, topic: Option<Topic>, missed: u64) {
        assert!(self.reports_gaps && missed > 0, "node {} has a gap of {missed}", self.node);
        match topic.filter(|it| !it.is_long) {
            Some(topic) => {
                self.accounts.get_mut(&topic).expect("a gap needs a record").missed += missed as usize
            }
            None => self.unnumbered_missed += missed as usize,
        }
    }

    /// Checks that no gap is false, and that the records up to these counts were delivered or reported.
    pub(super) fn check(&self, counts: &BTreeMap<Topic, usize>, when: &str) {
        let (node, mut unnumbered_min, mut unnumbered_max) = (self.node, 0, self.unnumbered_replays);
        for (topic, account) in self.accounts.iter().filter(|_| self.reports_gaps) {
            let least = account.count(Claim::Owed, counts.get(topic).copied().unwrap_or(0));
            let most = account.missed_max(account.claims.len(), self.retains);
            if topic.is_long {
                // Without a number, a retained record that was dropped and sent again counts once more if `keep_latest`
                // replaces it.
                let most = if self.retains && self.is_conflated { 2 * most } else { most };
                (unnumbered_min, unnumbered_max) = (unnumbered_min + least, unnumbered_max + most);
                continue;
            }
            assert!(
                account.missed <= most,
                "{when}, node {node} has a false gap of {topic:?}: {}",
                account.describe()
            );
            assert!(
                account.missed >= least || account.may_be_unknown && self.lacks_names,
                "{when}, node {node} lacks a gap of {topic:?}: {}",
                account.describe()
            );
        }
        let (allowed, missed) = (unnumbered_min..=unnumbered_max, self.unnumbered_missed);
        assert!(
            allowed.contains(&missed),
            "{when}, node {node} has gaps for {missed} of {allowed:?} records without a number"
        );
    }

    /// Checks that it has the newest record of each topic that is retained, or that has had one in the calm.
    pub(super) fn check_newest(&self) {
        for (topic, account) in self.accounts.iter().filter(|(topic, _)| self.has_filter(topic.letter)) {
            let has_newest = account.last as usize == account.claims.len() && !account.awaits_copy;
            let is_due = !self.must_fail && (self.retains || topic.index == 0);
            assert!(
                has_newest || !is_due,
                "node {} lacks the newest record of {topic:?}: {}",
                self.node,
                account.describe()
            );
        }
    }
}
