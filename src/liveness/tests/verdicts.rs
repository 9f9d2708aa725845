//! When a silent peer is looked at and judged.

use super::*;

#[test]
fn a_pass_of_looks_that_has_ended_does_not_begin_again() {
    let mut rig = Rig::new();
    rig.begin(0);
    for _ in 0..14 {
        rig.turn(s(1));
    }
    rig.pass(ms(960));
    assert_eq!(rig.judge(|_, _| FinalRead::Begun), []);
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
fn a_peer_whose_pipe_is_always_full_is_judged_not_askable_without_warnings() {
    let mut rig = Rig::new();
    let (key, _) = rig.liveness.begin(3, &rig.moment);
    rig.liveness.refused(key);
    let mut verdicts = Vec::new();
    for second in 1..=16 {
        rig.pass(s(1));
        let did = rig.work(|_| false, |_| FinalRead::Empty);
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
        let did = rig.work(|_| second < 25, |_| FinalRead::Empty);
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
        let did = rig.work(|_| second < 15, |_| FinalRead::Empty);
        assert_eq!(did.verdicts, vec![], "at {second} s");
    }
    rig.pass(s(1));
    rig.liveness.taken(key, &rig.moment);
    assert_eq!(rig.work(|_| true, |_| FinalRead::Empty).verdicts, vec![]);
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
        !rig.work(|_| false, |_| FinalRead::Empty).verdicts.is_empty()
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
        rig.work(|_| false, |_| FinalRead::Empty);
    }
    rig.pass(ms(50));
    rig.work(|_| false, |_| FinalRead::Begun);
    rig.liveness.taken(key, &rig.moment);
    rig.pass(ms(50));
    let look = |_, has_begun| if has_begun { FinalRead::Empty } else { FinalRead::Begun };
    let verdicts = rig.judge(look);
    assert!(verdicts.is_empty(), "the look began again");
}

#[test]
fn the_reason_of_a_verdict_reports_the_result_of_the_second_look() {
    for (look, silence) in [
        (FinalRead::Empty, Silence::NoAnswer),
        (FinalRead::Unread, Silence::NoAnswerUnread),
        (FinalRead::Paused, Silence::NoAnswerPaused),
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
        let did = rig.work(|_| true, |_| FinalRead::Begun);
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
        assert!(rig.work(|_| true, |_| FinalRead::Begun).verdicts.is_empty());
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
    assert_eq!(rig.liveness.wanted(&rig.moment), Some((ClockTime::START.plus(ms(15_500)), Why::FinalRead)));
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
    assert_eq!(judge(&mut rig, false, FinalRead::Begun), 0, "the first look makes a suspicion");
    assert_eq!(judge(&mut rig, false, FinalRead::Begun), 0, "the second look begins");
    assert_eq!(judge(&mut rig, true, FinalRead::Begun), 0);
    assert!(rig.answer(key, id));
    (0..14).for_each(|_| _ = rig.turn(s(1)));
    assert_eq!(judge(&mut rig, false, FinalRead::Unread), 0, "the answer cancels the look that had begun");
    assert_eq!(judge(&mut rig, false, FinalRead::Unread), 1);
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
fn a_pass_of_looks_goes_on_where_it_stopped_whatever_ends_or_answers_meanwhile() {
    let mut rig = Rig::new();
    let keys: Vec<_> = (0..9).map(|owner| rig.begin(owner)).collect();
    (0..15).for_each(|_| _ = rig.turn(s(1)));
    rig.pass(s(1));
    let mut judged = Vec::new();
    while let Some(Due::Verdict { owner, .. }) = rig.liveness.judge(&rig.moment, |_, _| FinalRead::Empty) {
        judged.push(owner);
        let [(ends, _), (answers, id)] = [1, 2].map(|next| keys[(owner + next) as usize]);
        assert!(rig.liveness.end(ends) && rig.answer(answers, id));
        rig.pass(ms(1));
    }
    assert_eq!((judged, rig.liveness.final_reads.is_in_pass(rig.moment.watched)), (vec![0, 3, 6], false));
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
        let did = rig.work(|_| true, |_| FinalRead::Empty);
        assert!(did.probes.is_empty(), "a publisher is never probed");
        verdicts.extend(did.verdicts.into_iter().map(|verdict| (second, verdict)));
    }
    assert_eq!(verdicts, vec![(16, (1, Silence::NoRecord))]);
    rig.liveness.heard(quiet, &rig.moment);
    assert!(!rig.liveness.end(quiet));
    assert!(rig.liveness.end(loud));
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

#[test]
fn a_silent_completion_lane_is_blamed_only_while_the_probes_are_answered() {
    for (answers_until, lane_until, expected) in [
        (99, 0, (15, (1, Silence::NoCompletionLane))),
        (99, 7, (22, (1, Silence::NoCompletionLane))),
        (5, 5, (20, (0, Silence::NoAnswer))),
        (5, 99, (20, (0, Silence::NoAnswer))),
    ] {
        let mut rig = Rig::new();
        let (probes, _) = rig.begin(0);
        let lane = rig.liveness.begin_lane(1, probes, &rig.moment);
        let first = (1..4_000).map(|step| ms(10) * step).find_map(|time| {
            rig.pass(ms(10));
            let mut did = Did::default();
            while let Some(due) = rig.liveness.next_due(&rig.moment, Duration::ZERO) {
                rig.act(due, |_| true, &mut did);
            }
            for (_, id) in did.probes.iter().filter(|_| time <= s(answers_until)) {
                assert!(rig.answer(probes, *id));
            }
            if time <= s(lane_until) {
                rig.liveness.heard(lane, &rig.moment);
            }
            // The first verdict ends both checks.
            if let Some(due) = (0..2).find_map(|_| rig.liveness.judge(&rig.moment, |_, _| FinalRead::Empty)) {
                rig.act(due, |_| true, &mut did);
            }
            did.verdicts.first().map(|verdict| (time, *verdict))
        });
        assert_eq!(first, Some((s(expected.0), expected.1)));
    }
}
