//! Tests the rules of liveness one by one. [`model`] tests all of them together, with random turns, losses
//! and answers.

mod model;

use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::clock::{WATCH_AGAIN, Watch, WatchTime};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// The reason for the next turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Why {
    Probe,
    Look,
    Watch,
}

impl Liveness {
    /// Returns when the next turn is due at the latest, and why.
    fn wanted(&self, moment: &Moment) -> Option<(ClockTime, Why)> {
        let look = self.looks.due_at(moment.watched, SECOND_LOOK).map(|until| {
            (
                moment.watches(until),
                if until.since(moment.watched) > WATCH_AGAIN { Why::Watch } else { Why::Look },
            )
        });
        self.probes_at().map(|at| (at, Why::Probe)).into_iter().chain(look).min_by_key(|(at, _)| *at)
    }

    fn len(&self) -> usize {
        self.checks.len()
    }

    /// Returns the id of a queued probe.
    fn owed(&self, key: CheckKey) -> Option<u64> {
        let check = self.find(key)?;
        matches!(check.duty, Duty::Probe(Probe::Owed { .. })).then(|| check.id())
    }

    /// Checks that each check has the times that its duty needs.
    fn verify(&self) {
        let count = |other| self.checks.iter().filter(|(_, check)| check.duty != other).count();
        assert_eq!((self.grid.len(), self.looks.len()), (count(Duty::Hear), count(Duty::Beacon)));
    }
}

impl CheckKey {
    fn id_of(self, sequence: u32) -> u64 {
        u64::from(self.generation) << 32 | u64::from(sequence)
    }
}

/// A [`Liveness`] with its watch, and methods that run turns.
struct Rig {
    liveness: Liveness,
    watch: Watch,
    moment: Moment,
}

/// The results of one turn.
#[derive(Default, Debug, PartialEq)]
struct Did {
    probes: Vec<(u32, u64)>,
    warnings: Vec<(u32, u8)>,
    beacons: Vec<u32>,
    verdicts: Vec<(u32, Silence)>,
}

impl Rig {
    fn new() -> Self {
        let watch = Watch::start(ClockTime::START);
        let moment = watch.moment();
        Self { liveness: Liveness::default(), watch, moment }
    }

    fn pass(&mut self, gap: Duration) {
        self.moment = self.watch.advance(self.moment.now.plus(gap));
    }

    /// Begins a connection whose first probe the transport takes.
    fn begin(&mut self, owner: u32) -> (CheckKey, u64) {
        let (key, id) = self.liveness.begin(owner, &self.moment);
        self.liveness.taken(key, &self.moment);
        (key, id)
    }

    fn answer(&mut self, key: CheckKey, id: u64) -> bool {
        self.liveness.answer(key, id, &self.moment)
    }

    /// Does the due work of a turn at the current moment.
    fn work(&mut self, takes: impl Fn(u32) -> bool, look: impl Fn(u32) -> Look) -> Did {
        let mut did = Did::default();
        while let Some(due) = self.liveness.next_due(&self.moment, Duration::ZERO) {
            self.act(due, &takes, &mut did);
        }
        for due in self.judge(|owner, _| look(owner)) {
            self.act(due, &takes, &mut did);
        }
        self.liveness.verify();
        did
    }

    fn act(&mut self, due: Due, takes: impl Fn(u32) -> bool, did: &mut Did) {
        match due {
            Due::Beacon { owner } => did.beacons.push(owner),
            Due::Verdict { owner, silence } => did.verdicts.push((owner, silence)),
            Due::Probe { key, owner, id, missed } => {
                did.probes.push((owner, id));
                did.warnings.extend(missed.map(|missed| (owner, missed)));
                if takes(owner) {
                    self.liveness.taken(key, &self.moment);
                } else {
                    self.liveness.refused(key);
                }
            }
        }
    }

    /// Takes a whole pass of looks.
    fn judge(&mut self, look: impl Fn(u32, bool) -> Look) -> Vec<Due> {
        let mut due = Vec::from_iter(self.liveness.judge(&self.moment, &look));
        while self.liveness.looks.is_in_pass(self.moment.watched) {
            due.extend(self.liveness.judge(&self.moment, &look));
        }
        due
    }

    /// Runs a turn after `gap` in which the transport takes every probe and every socket is read until empty.
    fn turn(&mut self, gap: Duration) -> Did {
        self.pass(gap);
        self.work(|_| true, |_| Look::Empty)
    }

    /// Runs turns for `span` like a host that follows `wanted`. Returns what each turn did, and when.
    fn follow(&mut self, span: Duration) -> Vec<(Duration, Did)> {
        let begin = self.moment.now;
        let mut story = Vec::new();
        while let Some((at, _)) = self.liveness.wanted(&self.moment) {
            if at.since(begin) > span {
                break;
            }
            let did = self.turn(at.since(self.moment.now));
            if did != Did::default() {
                story.push((self.moment.now.since(begin), did));
            }
        }
        story
    }
}

#[test]
fn a_pass_of_looks_that_has_ended_does_not_begin_again() {
    let mut rig = Rig::new();
    rig.begin(0);
    for _ in 0..14 {
        rig.turn(s(1));
    }
    rig.pass(ms(960));
    assert_eq!(rig.judge(|_, _| Look::Begun), []);
    assert_eq!(rig.liveness.judge(&rig.moment, |_, _| panic!("a second look")), None);
}

#[test]
fn a_silent_peer_causes_two_warnings_and_a_verdict_at_exactly_15_s() {
    let mut rig = Rig::new();
    let (_, id) = rig.begin(7);
    let story = rig.follow(s(60));
    let probes = |did: &Did| did.probes.clone();
    assert_eq!(story.len(), 3, "{story:?}");
    assert_eq!((story[0].0, probes(&story[0].1)), (s(5), vec![(7, id)]));
    assert_eq!(story[0].1.warnings, vec![(7, 1)]);
    assert_eq!((story[1].0, probes(&story[1].1)), (s(10), vec![(7, id)]));
    assert_eq!(story[1].1.warnings, vec![(7, 2)]);
    assert_eq!((story[2].0, probes(&story[2].1)), (s(15), vec![(7, id)]));
    assert_eq!(story[2].1.verdicts, vec![(7, Silence::NoAnswer)]);
    assert_eq!(rig.liveness.len(), 0);
}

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
    rig.work(|_| false, |_| Look::Empty);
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
    let [first, second] = [(); 2].map(|()| rig.work(|_| false, |_| Look::Empty).probes);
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
fn a_peer_whose_pipe_is_always_full_is_judged_not_askable_without_warnings() {
    let mut rig = Rig::new();
    let (key, _) = rig.liveness.begin(3, &rig.moment);
    rig.liveness.refused(key);
    let mut verdicts = Vec::new();
    for second in 1..=16 {
        rig.pass(s(1));
        let did = rig.work(|_| false, |_| Look::Empty);
        assert_eq!(did.probes.len(), usize::from(second % 5 == 0), "at {second} s");
        assert!(did.warnings.is_empty(), "a probe that was never sent does not count as unanswered");
        verdicts.extend(did.verdicts.into_iter().map(|verdict| (second, verdict)));
    }
    assert_eq!(verdicts, vec![(16, (3, Silence::NotAskable))]);
}

#[test]
fn a_queued_third_probe_delays_the_verdict_until_its_interval_ends() {
    let mut rig = Rig::new();
    let (key, id) = rig.begin(1);
    (0..10).for_each(|_| _ = rig.turn(s(1)));
    assert!(rig.answer(key, id), "evidence at 10 s: the three earlier probes no longer count");
    let mut verdicts = Vec::new();
    for second in 11..=31 {
        rig.pass(s(1));
        let did = rig.work(|_| second < 25, |_| Look::Empty);
        verdicts.extend(did.verdicts.into_iter().map(|verdict| (second, verdict)));
    }
    assert_eq!(verdicts, vec![(30, (1, Silence::NotAskable))]);
}

#[test]
fn a_peer_gets_50_ms_to_answer_a_probe_that_its_full_queue_took_late() {
    let mut rig = Rig::new();
    let (key, id) = rig.begin(1);
    rig.turn(s(1));
    assert!(rig.answer(key, id), "the grid points at 5 s, 10 s and 15 s follow");
    for second in 2..=16 {
        rig.pass(s(1));
        let did = rig.work(|_| second < 15, |_| Look::Empty);
        assert_eq!(did.verdicts, vec![], "at {second} s");
    }
    rig.pass(s(1));
    rig.liveness.taken(key, &rig.moment);
    assert_eq!(rig.work(|_| true, |_| Look::Empty).verdicts, vec![]);
    assert_eq!(rig.turn(ms(49)).verdicts, vec![]);
    assert_eq!(rig.turn(ms(1)).verdicts, vec![(1, Silence::NoAnswer)]);
}

/// In every turn, the full queue takes the waiting probe and refuses the next one. Each turn passes a grid
/// point.
#[test]
fn a_silent_peer_is_judged_although_its_queue_takes_each_probe_late() {
    let mut rig = Rig::new();
    let (key, _) = rig.begin(1);
    let judged = (1..=18).find(|_| {
        rig.pass(s(6));
        rig.liveness.taken(key, &rig.moment);
        !rig.work(|_| false, |_| Look::Empty).verdicts.is_empty()
    });
    assert!(judged.is_some_and(|turn| turn > 15), "{judged:?}: each turn adds 1 s of watched time");
}

/// The look has begun before the third probe leaves. So it cannot show that the answer to this probe is
/// missing.
#[test]
fn a_look_that_began_before_a_late_third_probe_is_no_evidence() {
    let mut rig = Rig::new();
    let (key, id) = rig.begin(1);
    rig.turn(s(1));
    assert!(rig.answer(key, id));
    (2..=14).for_each(|_| _ = rig.turn(s(1)));
    for _ in 15..=16 {
        rig.pass(s(1));
        rig.work(|_| false, |_| Look::Empty);
    }
    rig.pass(ms(50));
    rig.work(|_| false, |_| Look::Begun);
    rig.liveness.taken(key, &rig.moment);
    rig.pass(ms(50));
    let look = |_, has_begun| if has_begun { Look::Empty } else { Look::Begun };
    let verdicts = rig.judge(look);
    assert!(verdicts.is_empty(), "the look began again");
}

#[test]
fn a_connection_added_in_a_late_turn_delays_no_other_probe() {
    let mut rig = Rig::new();
    rig.begin(1);
    rig.turn(s(5) - ms(100));
    rig.pass(ms(400));
    rig.begin(2);
    assert_eq!(
        rig.work(|_| true, |_| Look::Empty).probes.len(),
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
fn the_reason_of_a_verdict_reports_the_result_of_the_second_look() {
    for (look, silence) in [
        (Look::Empty, Silence::NoAnswer),
        (Look::Unread, Silence::NoAnswerUnread),
        (Look::Paused, Silence::NoAnswerPaused),
    ] {
        let mut rig = Rig::new();
        rig.begin(1);
        let mut verdicts = Vec::new();
        for _ in 0..17 {
            rig.pass(s(1));
            verdicts.extend(rig.work(|_| true, |_| look).verdicts);
        }
        assert_eq!(verdicts, vec![(1, silence)]);
    }
}

#[test]
fn a_silent_peer_is_late_after_6_s_and_an_answering_peer_is_never_late() {
    let mut rig = Rig::new();
    let [(silent, _), (answering, id)] = [1, 2].map(|owner| rig.begin(owner));
    assert!(rig.answer(answering, id));
    for second in 1..=14 {
        let did = rig.turn(s(1));
        let standing = |rig: &Rig, key| rig.liveness.standing(key, &rig.moment).unwrap();
        let asks = 1 + u8::try_from(second / 5).unwrap();
        assert_eq!(standing(&rig, silent), Standing { left: s(15 - second), asks });
        assert_eq!(standing(&rig, silent).is_late(), second >= 6);
        if let Some((_, id)) = did.probes.iter().find(|(owner, _)| *owner == 2) {
            assert_eq!(standing(&rig, answering).asks, 1);
            assert!(rig.answer(answering, *id));
        }
        assert_eq!((standing(&rig, answering).is_late(), standing(&rig, answering).asks), (false, 0));
    }
}

#[test]
fn a_peer_whose_verdict_must_wait_gets_two_warnings_and_no_extra_probe() {
    let mut rig = Rig::new();
    rig.begin(1);
    let (mut probes, mut warnings) = (0, Vec::new());
    for _ in 0..400 {
        rig.pass(ms(100));
        // Without a look at the socket there is no verdict.
        let did = rig.work(|_| true, |_| Look::Begun);
        probes += did.probes.len();
        warnings.extend(did.warnings);
    }
    assert_eq!((probes, warnings), (8, vec![(1, 1), (1, 2)]));
}

#[test]
fn each_reason_of_a_verdict_has_its_own_text() {
    use Silence::{NoAnswer, NoAnswerPaused, NoAnswerUnread, NoRecord, NotAskable};
    let texts =
        [NoAnswer, NoAnswerUnread, NoAnswerPaused, NotAskable, NoRecord].map(|reason| reason.to_string());
    for (text, names) in texts.iter().zip(["no answer", "until empty", "paused", "no room", "no record"]) {
        assert!(text.contains(names), "{text}");
    }
    assert_eq!(texts.iter().collect::<std::collections::HashSet<_>>().len(), 5);
}

#[test]
fn a_peer_is_not_judged_while_its_socket_is_not_looked_at() {
    let mut rig = Rig::new();
    let (key, id) = rig.begin(1);
    for _ in 0..100 {
        rig.pass(s(1));
        assert!(rig.work(|_| true, |_| Look::Begun).verdicts.is_empty());
        let (at, _) = rig.liveness.wanted(&rig.moment).unwrap();
        assert!(at > rig.moment.now, "a socket that was not looked at does not make the next turn due now");
    }
    assert!(rig.answer(key, id));
}

#[test]
fn a_clock_jump_of_three_hours_judges_no_peer_before_15_s_watched() {
    let mut rig = Rig::new();
    let (key, id) = rig.begin(1);
    rig.turn(s(1));
    assert!(rig.answer(key, id));
    let did = rig.turn(s(3 * 3600));
    assert!(did.verdicts.is_empty() && did.warnings.is_empty());
    assert_eq!(did.probes.len(), 1, "missed grid points are skipped, not sent later");
    let watched = rig.moment.watched;
    let story = rig.follow(s(60));
    let (_, did) = story.last().unwrap();
    assert_eq!(did.verdicts, vec![(1, Silence::NoAnswer)]);
    assert_eq!(rig.moment.watched.since(watched), s(14), "one second of the jump counted as watched");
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

#[test]
fn an_ack_that_arrived_while_the_process_was_stopped_counts() {
    let mut rig = Rig::new();
    let (key, id) = rig.begin(1);
    for _ in 0..14 {
        rig.turn(s(1));
    }
    // In the first turn after the stall, the timers run before input is read. That may cause a suspicion, but
    // no verdict.
    assert!(rig.turn(s(40)).verdicts.is_empty());
    assert!(rig.answer(key, id));
    assert!(rig.follow(s(14)).iter().all(|(_, did)| did.verdicts.is_empty()));
}

#[test]
fn a_stall_between_two_looks_restarts_the_suspicion() {
    let mut rig = Rig::new();
    rig.begin(1);
    for _ in 0..15 {
        rig.turn(s(1));
    }
    assert!(rig.turn(s(2)).verdicts.is_empty(), "the turn after the stall restarts the suspicion");
    assert!(rig.turn(ms(49)).verdicts.is_empty());
    assert_eq!(rig.turn(ms(1)).verdicts, vec![(1, Silence::NoAnswer)]);
}

/// Unwatched time before the first look does not matter.
#[test]
fn a_first_look_in_the_turn_after_a_stall_is_followed_by_one_more() {
    let mut rig = Rig::new();
    rig.begin(1);
    for gap in [ms(1_000); 13].into_iter().chain([ms(950), s(2)]) {
        assert!(rig.turn(gap).verdicts.is_empty());
    }
    assert_eq!(rig.turn(SECOND_LOOK).verdicts, vec![(1, Silence::NoAnswer)]);
}

#[test]
fn a_turn_between_two_looks_does_not_delay_the_second_look() {
    let mut rig = Rig::new();
    let (key, id) = rig.begin(1);
    rig.turn(ms(500));
    assert!(rig.answer(key, id));
    rig.follow(ms(14_950));
    rig.turn(ms(20));
    assert_eq!(rig.liveness.wanted(&rig.moment), Some((ClockTime::START.plus(ms(15_500)), Why::Look)));
}

#[test]
fn a_host_that_turns_every_5_s_judges_a_silent_peer_at_the_third_look() {
    let mut rig = Rig::new();
    rig.begin(1);
    let turns: Vec<_> = (1..=20).filter(|_| !rig.turn(s(5)).verdicts.is_empty()).collect();
    assert_eq!(turns, [17], "the first look is at 15 s watched, and each turn adds one second");
}

#[test]
fn an_answer_between_the_looks_of_a_slow_host_clears_the_suspicion() {
    let mut rig = Rig::new();
    let (key, id) = rig.begin(1);
    (0..16).for_each(|_| assert!(rig.turn(s(5)).verdicts.is_empty()));
    assert!(rig.answer(key, id), "the answer comes after two looks");
    (0..16).for_each(|_| assert!(rig.turn(s(5)).verdicts.is_empty()));
    assert_eq!(rig.turn(s(5)).verdicts, vec![(1, Silence::NoAnswer)]);
}

#[test]
fn turns_less_than_50_ms_apart_count_as_one_look() {
    let mut rig = Rig::new();
    rig.begin(1);
    (0..15).for_each(|_| assert!(rig.turn(s(5)).verdicts.is_empty()));
    for gap in [ms(10), ms(10), s(5), ms(10), ms(10)] {
        assert!(rig.turn(gap).verdicts.is_empty(), "only the turn after the gap is another look");
    }
    assert_eq!(rig.turn(s(5)).verdicts, vec![(1, Silence::NoAnswer)]);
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
fn a_look_over_many_turns_goes_on_until_an_ack_resets_it() {
    let mut rig = Rig::new();
    let (key, id) = rig.begin(1);
    (0..14).for_each(|_| _ = rig.turn(s(1)));
    let judge = |rig: &mut Rig, expected, look| {
        rig.pass(ms(980));
        rig.judge(|_, begun| {
            assert_eq!(begun, expected);
            look
        })
        .len()
    };
    assert_eq!(judge(&mut rig, false, Look::Begun), 0, "the first look makes a suspicion");
    assert_eq!(judge(&mut rig, false, Look::Begun), 0, "the second look begins");
    assert_eq!(judge(&mut rig, true, Look::Begun), 0);
    assert!(rig.answer(key, id));
    (0..14).for_each(|_| _ = rig.turn(s(1)));
    assert_eq!(judge(&mut rig, false, Look::Unread), 0, "the answer cancels the look that had begun");
    assert_eq!(judge(&mut rig, false, Look::Unread), 1);
}

#[test]
fn all_due_peers_are_judged_in_the_same_turn() {
    let mut rig = Rig::new();
    rig.begin(1);
    let (alive, id) = rig.begin(2);
    rig.begin(3);
    for _ in 0..4 {
        rig.turn(s(1));
    }
    assert!(rig.answer(alive, id));
    let story = rig.follow(ms(11_000));
    let (at, did) = story.last().unwrap();
    assert_eq!(*at, s(11));
    assert_eq!(did.verdicts, vec![(1, Silence::NoAnswer), (3, Silence::NoAnswer)]);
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
fn a_pass_of_looks_goes_on_where_it_stopped_whatever_ends_or_answers_meanwhile() {
    let mut rig = Rig::new();
    let keys: Vec<_> = (0..9).map(|owner| rig.begin(owner)).collect();
    (0..15).for_each(|_| _ = rig.turn(s(1)));
    rig.pass(s(1));
    let mut judged = Vec::new();
    while let Some(Due::Verdict { owner, .. }) = rig.liveness.judge(&rig.moment, |_, _| Look::Empty) {
        judged.push(owner);
        let [(ends, _), (answers, id)] = [1, 2].map(|next| keys[(owner + next) as usize]);
        assert!(rig.liveness.end(ends) && rig.answer(answers, id));
        rig.pass(ms(1));
    }
    assert_eq!((judged, rig.liveness.looks.is_in_pass(rig.moment.watched)), (vec![0, 3, 6], false));
}

#[test]
fn a_peer_gets_the_time_back_that_its_probe_has_waited_for_the_budget() {
    let mut rig = Rig::new();
    let (key, id) = rig.begin(1);
    rig.answer(key, id);
    rig.follow(ms(4_999));
    rig.pass(ms(5_400).saturating_sub(rig.moment.now.since(ClockTime::START)) - ms(500));
    rig.pass(ms(500));
    assert!(matches!(rig.liveness.next_due(&rig.moment, ms(400)), Some(Due::Probe { .. })));
    rig.liveness.taken(key, &rig.moment);
    let story = rig.follow(s(60));
    assert!(story[0].1.warnings.is_empty(), "that probe has not had a whole interval");
    let (after, last) = story.last().unwrap();
    assert_eq!((*after, last.verdicts.len()), (s(10), 1));
}

#[test]
fn a_silent_publisher_is_judged_and_any_record_of_it_is_evidence() {
    let mut rig = Rig::new();
    let quiet = rig.liveness.begin_passive(1, &rig.moment);
    let loud = rig.liveness.begin_passive(2, &rig.moment);
    let mut verdicts = Vec::new();
    for second in 1..=40 {
        rig.pass(s(1));
        rig.liveness.heard(loud, &rig.moment);
        let did = rig.work(|_| true, |_| Look::Empty);
        assert!(did.probes.is_empty(), "a publisher is never probed");
        verdicts.extend(did.verdicts.into_iter().map(|verdict| (second, verdict)));
    }
    assert_eq!(verdicts, vec![(16, (1, Silence::NoRecord))]);
    rig.liveness.heard(quiet, &rig.moment);
    assert!(!rig.liveness.end(quiet));
    assert!(rig.liveness.end(loud));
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

#[test]
fn a_host_that_turns_when_due_never_sleeps_longer_than_a_step_while_a_deadline_runs() {
    let mut rig = Rig::new();
    rig.begin(1);
    for _ in 0..100 {
        let Some((at, why)) = rig.liveness.wanted(&rig.moment) else { break };
        let sleep = at.since(rig.moment.now);
        assert!(sleep <= WATCH_STEP && !sleep.is_zero(), "{sleep:?} {why:?}");
        rig.turn(sleep);
    }
    assert_eq!(rig.liveness.len(), 0);
}
