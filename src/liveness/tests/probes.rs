//! When probes and beacons are sent, and which answers count.

use super::*;

#[test]
fn only_the_first_ack_with_the_awaited_id_counts() {
    let mut rig = Rig::new();
    let (key, first) = rig.begin(1);
    let (other, foreign) = rig.begin(2);
    assert_ne!(first, foreign);
    assert!(!rig.answer(key, foreign), "an id of another connection");
    assert!(!rig.answer(key, first + 1), "an id that was never sent");
    rig.pass(s(1));
    assert!(rig.answer(key, first));
    assert!(!rig.answer(key, first), "a duplicate");
    rig.turn(ms(400));
    assert!(rig.answer(other, foreign));
    let second = rig.turn(ms(3600)).probes[0].1;
    assert_ne!(second, first, "a new id once the old one was answered");
    assert!(!rig.answer(key, first), "an older id");
    assert!(rig.answer(key, second));
    rig.liveness.end(key);
    assert!(!rig.answer(key, second), "the id of an ended connection");
}

#[test]
fn an_ack_for_a_probe_that_was_never_sent_does_not_count() {
    let mut rig = Rig::new();
    let (key, id) = rig.liveness.begin(1, &rig.moment);
    rig.liveness.refused(key);
    assert_eq!(rig.liveness.owed(key), Some(id));
    assert!(!rig.answer(key, id));
    rig.liveness.taken(key, &rig.moment);
    assert_eq!(rig.liveness.owed(key), None);
    assert!(rig.answer(key, id));
}

#[test]
fn an_ack_cancels_a_queued_repeat_of_the_same_probe() {
    let mut rig = Rig::new();
    let (key, id) = rig.begin(1);
    rig.pass(s(5));
    rig.work(|_| false, |_| FinalRead::Empty);
    assert_eq!(rig.liveness.owed(key), Some(id));
    assert!(rig.answer(key, id));
    assert_eq!(rig.liveness.owed(key), None);
}

#[test]
fn an_extra_probe_can_be_answered_and_does_not_change_the_grid() {
    let mut rig = Rig::new();
    let (key, first) = rig.begin(1);
    assert_eq!(rig.liveness.probe_now(key), Some(first), "the id of the unanswered probe again");
    assert!(rig.answer(key, first));
    rig.pass(s(1));
    let second = rig.liveness.probe_now(key).unwrap();
    assert_ne!(second, first);
    assert_eq!(rig.liveness.probe_now(key), Some(second));
    for _ in 0..3 {
        assert_eq!(rig.turn(s(1)), Did::default());
    }
    let did = rig.turn(s(1));
    assert_eq!(
        (did.probes, did.warnings),
        (vec![(1, second)], vec![]),
        "the probe had waited for less than a whole interval"
    );
    assert!(rig.answer(key, second));

    rig.turn(s(1));
    let publisher = rig.liveness.begin_passive(2, &rig.moment);
    let beacon = rig.liveness.beacon(3, &rig.moment);
    rig.liveness.end(key);
    for key in [publisher, beacon, key] {
        assert_eq!(rig.liveness.probe_now(key), None);
    }
}

#[test]
fn a_queued_probe_that_was_sent_as_an_extra_probe_can_be_answered() {
    let mut rig = Rig::new();
    let (key, id) = rig.liveness.begin(1, &rig.moment);
    rig.liveness.refused(key);
    assert_eq!(rig.liveness.probe_now(key), Some(id));
    assert!(rig.answer(key, id));
    assert_eq!(rig.liveness.owed(key), None);
}

#[test]
fn refused_probes_come_once_per_grid_point_and_the_oldest_check_first() {
    let mut rig = Rig::new();
    let keys: Vec<_> = (0..200).map(|owner| rig.begin(owner).0).collect();
    (0..4).for_each(|_| _ = rig.turn(s(1)));
    rig.pass(s(1));
    let [first, second] = [(); 2].map(|()| rig.work(|_| false, |_| FinalRead::Empty).probes);
    assert!(first.iter().map(|&(owner, _)| owner).eq(0..200) && second.is_empty());
    assert!(keys.iter().all(|&key| rig.liveness.owed(key).is_some()));
}

#[test]
fn probe_ids_stay_valid_and_distinct_when_their_counters_wrap() {
    let mut rig = Rig::new();
    rig.liveness.generation = GENERATION_MAX - 1;
    let (last, last_id) = rig.begin(1);
    let (first, first_id) = rig.begin(2);
    assert_eq!((last.generation, first.generation), (GENERATION_MAX, 1));
    assert!(i64::try_from(last_id).is_ok() && first_id > 0 && first_id != last_id);

    rig.liveness.checks[first.index as usize].sequence = u32::MAX;
    assert!(rig.answer(first, first.id_of(u32::MAX)));
    let (_, again) = rig.turn(s(5)).probes.into_iter().find(|(owner, _)| *owner == 2).unwrap();
    assert_eq!(again, first.id_of(1), "a sequence is never zero");
}

#[test]
fn a_connection_added_in_a_late_turn_delays_no_other_probe() {
    let mut rig = Rig::new();
    rig.begin(1);
    rig.turn(s(5) - ms(100));
    rig.pass(ms(400));
    rig.begin(2);
    assert_eq!(
        rig.work(|_| true, |_| FinalRead::Empty).probes.len(),
        1,
        "the first connection's probe is 300 ms late"
    );
    rig.turn(ms(4_600));
    assert_eq!(
        rig.turn(ms(100)).probes[0].0,
        1,
        "the first connection is probed at 10.0 s, not at 10.3 s with the second"
    );
    assert!(rig.turn(ms(200)).probes.is_empty());
    assert_eq!(rig.turn(ms(100)).probes[0].0, 2);
}

#[test]
fn the_first_turn_after_a_clock_jump_probes_each_of_200_peers_once() {
    let mut rig = Rig::new();
    let keys: Vec<_> = (0..200)
        .map(|owner| {
            rig.turn(ms(21));
            rig.begin(owner)
        })
        .collect();
    for &(key, id) in &keys {
        rig.liveness.answer(key, id, &rig.moment);
    }
    let did = rig.turn(s(600));
    let mut owners: Vec<_> = did.probes.iter().map(|&(owner, _)| owner).collect();
    owners.sort_unstable();
    assert_eq!(owners, (0..200).collect::<Vec<_>>());
    assert!(did.verdicts.is_empty() && did.warnings.is_empty());
    assert!(rig.turn(ms(0)).probes.is_empty());
}

/// Runs turns until a peer's deadline is near. The peer has got only two probes since its last answer.
/// Returns what each turn did, and the watched time.
fn two_probes_in_15_s(rig: &mut Rig) -> Vec<(Duration, Did)> {
    // Each round has 5.9 s of watched time and a gap of an hour. Only one of its many grid points gets a
    // probe.
    let mut story = Vec::new();
    for gap in [4_900, 3_600_100, 4_900, 3_600_100].map(ms) {
        let steps = if gap > WATCH_STEP * 10 { 1 } else { 49 };
        for _ in 0..steps {
            let did = rig.turn(gap / steps);
            story.push((rig.moment.watched.since(WatchTime::START), did));
        }
    }
    story
}

#[test]
fn a_peer_that_answers_just_before_its_extra_probe_gets_none() {
    let mut rig = Rig::new();
    let (key, id) = rig.begin(1);
    assert!(rig.answer(key, id));
    let story = two_probes_in_15_s(&mut rig);
    let (_, last) = story.iter().rev().find_map(|(_, did)| did.probes.first().copied()).unwrap();
    while rig.moment.watched.since(WatchTime::START) < ms(14_900) {
        assert_eq!(rig.turn(ms(100)), Did::default());
    }
    assert!(rig.answer(key, last));
    assert_eq!(rig.turn(ms(100)), Did::default());
}

#[test]
fn a_peer_with_only_two_probes_at_its_deadline_gets_an_extra_probe() {
    let mut rig = Rig::new();
    let (key, id) = rig.begin(1);
    assert!(rig.answer(key, id));
    let mut story = two_probes_in_15_s(&mut rig);
    for _ in 0..40 {
        let did = rig.turn(ms(100));
        story.push((rig.moment.watched.since(WatchTime::START), did));
    }
    let probed: Vec<_> = story.iter().filter(|(_, did)| !did.probes.is_empty()).map(|(at, _)| *at).collect();
    assert_eq!(probed, [ms(5_900), ms(11_800), ms(15_000)]);
    let judged: Vec<_> =
        story.iter().filter(|(_, did)| !did.verdicts.is_empty()).map(|(at, _)| *at).collect();
    assert_eq!(judged, [ms(15_100)], "the verdict does not come in the turn of the third probe");
}

#[test]
fn an_unanswered_probe_repeats_its_id_and_a_new_connection_gets_a_new_id() {
    let mut rig = Rig::new();
    let (key, id) = rig.begin(1);
    for _ in 0..2 {
        for _ in 0..4 {
            assert!(rig.turn(s(1)).probes.is_empty());
        }
        assert_eq!(rig.turn(s(1)).probes, vec![(1, id)]);
    }
    rig.liveness.end(key);
    let (again, new) = rig.begin(1);
    assert_ne!(new, id);
    assert!(!rig.answer(again, id));
}

#[test]
fn beacons_follow_a_5_s_grid_and_are_never_judged() {
    let mut rig = Rig::new();
    let key = rig.liveness.beacon(9, &rig.moment);
    assert_eq!(rig.liveness.wanted(&rig.moment), Some((rig.moment.now.plus(s(5)), Why::Probe)));
    let mut at = Vec::new();
    for step in 1..=60 {
        if !rig.turn(ms(700)).beacons.is_empty() {
            at.push(step * 700);
        }
    }
    assert_eq!(at, vec![5600, 10_500, 15_400, 20_300, 25_200, 30_100, 35_000, 40_600]);
    assert!(rig.turn(s(60)).beacons == vec![9], "one beacon after 60 s, not twelve");
    assert!(rig.liveness.end(key));
    assert_eq!(rig.liveness.wanted(&rig.moment), None);
}
