//! Tests of each rule of selection, and of its evenness under random weights and changes.

use std::cell::Cell;

use proptest::prelude::*;

use super::*;

fn weight(weight: u32) -> Weight {
    Weight::new(weight).unwrap()
}

fn members(weights: &[u32]) -> Selector<u32> {
    let mut members = Selector::default();
    for (number, &each) in (0..).zip(weights) {
        members.set(number, weight(each));
    }
    members
}

fn all_ready(_: u32) -> Fitness {
    Fitness::Ready
}

fn picks(members: &mut Selector<u32>, count: usize) -> String {
    let letter = |selection| match selection {
        Selection::Member(number) => char::from(b'a' + number as u8),
        _ => '-',
    };
    (0..count).map(|_| letter(members.pick(all_ready))).collect()
}

#[test]
fn picks_interleave() {
    assert_eq!(picks(&mut members(&[1, 1, 1]), 6), "abcabc");
    assert_eq!(picks(&mut members(&[5, 1, 1]), 14), "aaabaacaaabaac");
    assert_eq!(picks(&mut members(&[3, 2]), 10), "abaababaab");
    assert_eq!(picks(&mut members(&[2, 0, 1]), 6), "aacaac");
}

#[test]
fn a_pick_without_members_returns_not_found() {
    assert_eq!(Selector::default().pick(all_ready), Selection::NotFound);
}

#[test]
fn members_of_weight_0_or_out_of_service_are_not_found() {
    assert_eq!(members(&[0, 0]).pick(all_ready), Selection::NotFound);
    assert_eq!(members(&[1, 2]).pick(|_| Fitness::NotServing), Selection::NotFound);
    let mixed = |number| if number == 0 { Fitness::NotReady } else { Fitness::NotServing };
    assert_eq!(members(&[0, 2]).pick(mixed), Selection::NotFound);
}

#[test]
fn a_serving_member_without_a_ready_connection_is_unavailable() {
    let mixed = |number| if number == 0 { Fitness::NotReady } else { Fitness::NotServing };
    assert_eq!(members(&[1, 2]).pick(mixed), Selection::Unavailable);
    assert_eq!(members(&[1, 0]).pick(|_| Fitness::NotReady), Selection::Unavailable);
}

#[test]
fn changes_take_effect_with_the_next_pick() {
    let mut members = members(&[10_000, 1]);
    picks(&mut members, 100);
    members.set(0, weight(0));
    assert_eq!(picks(&mut members, 3), "bbb");
    members.set(0, weight(1));
    members.set(2, weight(1));
    assert_eq!(picks(&mut members, 6).matches('c').count(), 2);
    assert!(members.remove(1));
    assert!(!members.remove(1));
    assert_eq!(picks(&mut members, 4).matches('b').count(), 0);
}

#[test]
fn picks_at_earlier_weights_delay_a_member_only_briefly() {
    let mut members = members(&[10_000, 9_999]);
    assert_eq!(picks(&mut members, 1), "a");
    members.set(0, weight(2));
    members.set(1, weight(1));
    assert!(picks(&mut members, 3).contains('a'));
    assert_eq!(picks(&mut members, 30).matches('a').count(), 20);
}

#[test]
fn a_returning_member_does_not_make_up_for_missed_picks() {
    let mut members = members(&[1, 1, 1]);
    for _ in 0..100 {
        members.pick(|number| if number == 2 { Fitness::NotReady } else { Fitness::Ready });
    }
    assert_eq!(picks(&mut members, 6).matches('c').count(), 2);
}

fn any_weights() -> impl Strategy<Value = Vec<u32>> {
    prop_oneof![
        prop::collection::vec(0..8_u32, 1..8),
        prop::collection::vec(prop_oneof![Just(0), 1..4_u32, 50..200_u32], 1..8),
        prop::collection::vec(0..10_001_u32, 1..4),
    ]
}

/// A step of a random history: a member, its new weight or `None` to remove it, the ready members as bits,
/// and how many picks follow.
type Change = (u32, Option<u32>, u8, usize);

fn any_change() -> impl Strategy<Value = Change> {
    (0..6_u32, prop::option::of(prop_oneof![0..5_u32, 0..10_001_u32]), any::<u8>(), 0..40_usize)
}

/// Makes a step, and checks each of its picks. Returns the ready members as bits.
fn live(members: &mut Selector<u32>, (number, change, ready, count): Change) -> u8 {
    match change {
        Some(each) => members.set(number, weight(each)),
        None => drop(members.remove(number)),
    }
    let eligible = |member: &Candidate<u32>| member.weight() > 0;
    let is_ready = |number: u32| ready & (1 << number) != 0;
    let fitness = |number| if is_ready(number) { Fitness::Ready } else { Fitness::NotReady };
    for _ in 0..count {
        let expected_some = members.members.iter().any(|member| eligible(member) && is_ready(member.number));
        match members.pick(fitness) {
            Selection::Member(number) => {
                let at = members.find(number).unwrap();
                assert!(eligible(&members.members[at]) && is_ready(number));
            }
            Selection::Unavailable => assert!(!expected_some && members.members.iter().any(eligible)),
            Selection::NotFound => assert!(!members.members.iter().any(eligible)),
        }
    }
    ready
}

proptest! {
    /// At every moment each member is within one pick of its share. After as many picks as the sum of all
    /// weights, each member has been picked exactly as often as its weight says. A series of picks of the
    /// same member is at most one pick longer than in the most even order.
    #[test]
    fn each_member_stays_within_one_pick_of_its_share(weights in any_weights()) {
        let mut members = members(&weights);
        let sum: u32 = weights.iter().sum();
        let round = i64::from(sum);
        let mut counts = vec![0_i64; weights.len()];
        let (mut last, mut run) = (u32::MAX, 0_u32);
        for pick in 1..=2 * round {
            let Selection::Member(number) = members.pick(all_ready) else { panic!("all members are ready") };
            counts[number as usize] += 1;
            run = if last == number { run + 1 } else { 1 };
            last = number;
            let own = weights[number as usize];
            let others = sum - own;
            prop_assert!(others == 0 || run <= own.div_ceil(others) + 1, "{run} picks in a row at weight {own} of {sum}");
            for (&count, &weight) in counts.iter().zip(&weights) {
                let ahead = count * round - pick * i64::from(weight);
                prop_assert!(ahead == 0 || ahead.abs() < round, "{ahead}/{round} picks ahead after {pick}");
            }
            if pick % round == 0 {
                let expected: Vec<i64> = weights.iter().map(|&weight| i64::from(weight) * pick / round).collect();
                prop_assert_eq!(&counts, &expected);
            }
        }
        if round == 0 {
            prop_assert_eq!(members.pick(all_ready), Selection::NotFound);
        }
    }

    /// After any history, each member gets its share of the next picks, give or take two.
    #[test]
    fn after_any_history_each_member_stays_within_two_picks_of_its_share(
        weights in prop::collection::vec(0..10_001_u32, 0..6),
        changes in prop::collection::vec(any_change(), 0..30),
    ) {
        let mut members = members(&weights);
        let mut ready = u8::MAX;
        for change in changes {
            ready = live(&mut members, change);
        }
        let fitness = |number: u32| if ready & (1 << number) != 0 { Fitness::Ready } else { Fitness::NotReady };
        let mut counts = [0_i64; 6];
        let shares: Vec<(u32, i64)> = members.members.iter()
            .filter(|member| ready & (1 << member.number) != 0)
            .map(|member| (member.number, i64::from(member.weight()))).collect();
        let round: i64 = shares.iter().map(|(_, weight)| weight).sum();
        for pick in 1..=500 {
            let Selection::Member(number) = members.pick(fitness) else { break };
            counts[number as usize] += 1;
            for &(number, weight) in &shares {
                let ahead = counts[number as usize] * round - pick * weight;
                prop_assert!(ahead.abs() <= 2 * round, "member {number}: {ahead}/{round} picks ahead after {pick}");
            }
        }
    }

    #[test]
    fn the_same_changes_lead_to_the_same_picks(changes in prop::collection::vec(any_change(), 0..30)) {
        let [one, other] = [(); 2].map(|()| {
            let mut members = Selector::default();
            for &change in &changes {
                live(&mut members, change);
            }
            picks(&mut members, 50)
        });
        prop_assert_eq!(one, other);
    }
}

#[test]
fn a_pick_allocates_nothing() {
    let mut members = members(&[1, 20, 300, 4_000]);
    let heap = allocation_counter::measure(|| {
        for _ in 0..1_000 {
            members.pick(all_ready);
        }
    });
    assert_eq!(heap.count_total, 0);
}

#[test]
fn picks_that_find_no_member_change_no_turn() {
    let mut members = members(&[5, 1, 1]);
    let interrupted: String = (0..14)
        .map(|_| {
            assert_eq!(members.pick(|_| Fitness::NotReady), Selection::Unavailable);
            picks(&mut members, 1)
        })
        .collect();
    assert_eq!(interrupted, "aaabaacaaabaac");
}

#[test]
fn a_light_member_gets_its_share_although_a_weight_changes_before_each_pick() {
    let mut members = members(&[900, 100, 10]);
    let all: String = (0..10_000)
        .map(|pick| {
            members.set(0, weight(889 + 2 * (pick % 2)));
            picks(&mut members, 1)
        })
        .collect();
    assert!((98..=102).contains(&all.matches('c').count()), "{}", all.matches('c').count());
}

#[test]
fn a_pick_among_a_thousand_weights_asks_one_member() {
    let mut members = members(&(1..=1_000).collect::<Vec<_>>());
    members.pick(all_ready);
    let asked = Cell::new(0);
    for _ in 0..2_000 {
        members.pick(|_| {
            asked.update(|count| count + 1);
            Fitness::Ready
        });
    }
    assert_eq!(asked.get(), 2_000);
}

/// Members whose connections have their numbers.
#[derive(Default)]
struct Model {
    loads: Vec<Option<u64>>,
    reliefs: Reliefs,
    asked: Cell<usize>,
    is_for_message: bool,
}

impl Loads<u32> for Model {
    fn kind(&self) -> usize {
        (!self.is_for_message).into()
    }

    fn of(&self, member: u32) -> Option<u64> {
        self.asked.update(|count| count + 1);
        self.loads[member as usize]
    }

    fn reliefs(&self) -> &Reliefs {
        &self.reliefs
    }

    fn without_reliefs(&self) -> Option<u32> {
        None
    }

    fn member_on(&self, connection: ConnectionIx) -> Option<u32> {
        Some(connection.number())
    }
}

impl Model {
    fn set(&mut self, member: u32, load: u64) {
        if self.loads[member as usize].replace(load).is_some_and(|before| load < before) {
            self.reliefs.push(ConnectionIx::of_number(member));
        }
    }
}

#[test]
fn the_least_load_is_found_by_asking_few_of_a_thousand_members() {
    let (mut members, mut model) =
        (members(&[1; 1_000]), Model { loads: vec![Some(3); 1_000], ..Model::default() });
    members.pick_fewest(&model, |number| number);
    model.asked.set(0);
    for member in (0..2_000).map(|pick| pick * 7 % 1_000) {
        model.set(member, 2);
        assert_eq!(members.pick_fewest(&model, |number| number), Some(member));
        model.set(member, 3);
    }
    assert!(model.asked.get() <= 3 * 2_000, "{}", model.asked.get());
}

#[test]
fn full_members_are_neither_picked_nor_asked_before_their_relief() {
    let (mut members, mut model) =
        (members(&[1; 100]), Model { loads: vec![Some(FULL); 100], ..Model::default() });
    let maybe_free = |members: &Selector<u32>, model: &Model| {
        Vec::from_iter(members.maybe_free(&model.reliefs, |it| model.member_on(it)))
    };
    assert_eq!(maybe_free(&members, &model).len(), 100);
    assert_eq!(members.pick_fewest(&model, |number| number), None);
    model.asked.set(0);
    for member in [7, 93, 7] {
        assert_eq!(maybe_free(&members, &model), [0; 0]);
        model.set(member, 0);
        assert_eq!(maybe_free(&members, &model), [member]);
        assert_eq!(members.pick_fewest(&model, |number| number), Some(member));
        model.set(member, FULL);
        assert_eq!(maybe_free(&members, &model), [member]);
        assert_eq!(members.pick_fewest(&model, |number| number), None);
    }
    assert!(model.asked.get() <= 3 * 4, "{}", model.asked.get());
}

#[test]
fn equal_loads_take_turns_by_weight() {
    let picks = ties(&mut members(&[3, 1, 0, 2]), &idle(4), 600);
    assert_eq!([0, 1, 2, 3].map(|member| count_of(member, &picks)), [300, 100, 0, 200]);
}

/// Returns the picks among members whose loads stay as they are.
fn ties(members: &mut Selector<u32>, model: &Model, count: usize) -> Vec<u32> {
    (0..count).map(|_| members.pick_fewest(model, |number| number).unwrap()).collect()
}

fn idle(count: usize) -> Model {
    Model { loads: vec![Some(0); count], ..Model::default() }
}

fn count_of(member: u32, picks: &[u32]) -> usize {
    picks.iter().filter(|it| **it == member).count()
}

#[test]
fn light_members_spread_between_the_turns_of_a_heavy_one_also_after_they_were_busy() {
    let (mut members, mut model) = (members(&[10, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1]), idle(11));
    for _ in 0..3 {
        let picks = ties(&mut members, &model, 200);
        assert!(picks.windows(10).all(|ten| (4..=6).contains(&count_of(0, ten))), "{picks:?}");
        (1..=10).for_each(|light| model.set(light, 1));
        assert_eq!(ties(&mut members, &model, 77), [0; 77]);
        (1..=10).for_each(|light| model.set(light, 0));
        let mut kept = ties(&mut members, &model, 10);
        kept.sort_unstable();
        assert_eq!(kept, Vec::from_iter(1..=10));
    }
}

#[test]
fn a_member_whose_weight_is_often_0_takes_its_turns_in_between() {
    let (mut members, model) = (members(&[30, 20, 11]), idle(3));
    let mut picks = Vec::new();
    for _ in 0..1_000 {
        members.set(2, weight(11));
        picks.extend(ties(&mut members, &model, 2));
        members.set(2, weight(0));
        assert_eq!(count_of(2, &ties(&mut members, &model, 2)), 0);
    }
    // 11 of each 61 of all picks.
    assert!(count_of(2, &picks).abs_diff(721) <= 2, "{}", count_of(2, &picks));
}

#[test]
fn a_member_whose_weight_alternates_gets_its_share_of_the_ties() {
    for (member, calls) in [0, 1, 2].into_iter().flat_map(|member| [(member, 1), (member, 2)]) {
        let (mut members, model, mut picks) = (members(&[100; 3]), idle(3), Vec::new());
        for each in [100, 50].repeat(300 / calls) {
            members.set(member, weight(each));
            picks.extend(ties(&mut members, &model, calls));
        }
        // Its share is 120 at the lower weight, and 200 at the higher one.
        assert!((120..=200).contains(&count_of(member, &picks)), "{}", count_of(member, &picks));
    }
}

#[test]
fn messages_take_no_turn_from_requests() {
    let (mut members, requests, mut picks) = (members(&[300, 100]), idle(2), Vec::new());
    let messages = Model { loads: vec![Some(1), Some(0)], is_for_message: true, ..Model::default() };
    for _ in 0..400 {
        assert_eq!(ties(&mut members, &messages, 1), [1]);
        picks.extend(ties(&mut members, &requests, 1));
    }
    assert_eq!(count_of(0, &picks), 300);
}

#[test]
fn the_first_ties_of_many_selectors_spread_by_weight() {
    let (weights, model, mut draws) = ([10, 5, 2, 2, 1], idle(5), Draws::new(1));
    let mut counts = [[0_u32; 5]; 3];
    for _ in 0..4_000 {
        let mut members = Selector::beginning_at(draws.next());
        (0..).zip(weights).for_each(|(number, each)| members.set(number, weight(each)));
        for (counts, member) in counts.iter_mut().zip(ties(&mut members, &model, 3)) {
            counts[member as usize] += 1;
        }
    }
    let is_near = |(count, weight): (&u32, u32)| count.abs_diff(200 * weight) < 80;
    assert!(counts.iter().all(|counts| counts.iter().zip(weights).all(is_near)), "{counts:?}");
}

proptest! {
    #[test]
    fn idle_members_stay_within_three_picks_of_their_shares_beside_a_busy_one(weights in any_weights()) {
        let mut model = idle(weights.len());
        model.loads.push(Some(1));
        let mut members = members(&[&weights[..], &[50]].concat());
        let round = i64::from(weights.iter().sum::<u32>());
        let mut counts = vec![0; weights.len()];
        for (pick, member) in (1..).zip(ties(&mut members, &model, usize::try_from(round).unwrap().min(500) * 2)) {
            counts[member as usize] += 1;
            for (&count, &weight) in counts.iter().zip(&weights) {
                prop_assert!((count * round - pick * i64::from(weight)).abs() < 3 * round, "{counts:?}");
            }
        }
    }

    #[test]
    fn each_pick_has_the_least_load_of_the_members_that_take_it(
        steps in prop::collection::vec((0..8_u32, 0..5_u64, any::<bool>(), 0..3_usize), 0..200),
    ) {
        let mut members = members(&[1, 2, 3, 0, 1, 1, 1, 9]);
        let mut model = Model { loads: vec![Some(2); 8], ..Model::default() };
        let mut loads = [2; 8];
        for (member, load, is_fit, picks) in steps {
            model.loads[member as usize] = Some(std::mem::replace(&mut loads[member as usize], load));
            model.set(member, load);
            model.loads[member as usize] = is_fit.then_some(load);
            for _ in 0..picks {
                let least = members.members().filter_map(|it| model.of(it)).min();
                prop_assert_eq!(members.pick_fewest(&model, |number| number).and_then(|it| model.of(it)), least);
            }
        }
    }
}
