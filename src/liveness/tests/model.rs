//! Compares each turn with a model, under random gaps, refusals, missed looks and answers. The model keeps
//! whole histories instead of counters.

use super::*;

#[derive(Debug, Clone)]
enum Reply {
    Nothing,
    Awaited,
    Twice,
    Older,
    Foreign,
}

#[derive(Debug, Clone)]
struct Step {
    gap: Duration,
    takes: u8,
    final_reads: u8,
    prompts: u8,
    replies: [Reply; PEERS],
}

const PEERS: usize = 3;

/// When a check's grid began, and how many of its points have passed. `None` for a remote publisher, which
/// has no grid.
type Grid = Option<(ClockTime, u128)>;

/// The model's memory of one peer since its last evidence, except where a field says otherwise.
struct Peer {
    key: CheckKey,
    /// When the connection began.
    began: ClockTime,
    /// The grid points that have passed since then.
    points: u128,
    last_id: u64,
    outstanding: Option<u64>,
    sent: bool,
    owed: bool,
    /// The grid point of the outstanding probe, if the transport took the probe in the turn of that point.
    at_once: Option<ClockTime>,
    /// Whole watched intervals without an answer.
    missed: u8,
    /// Grid points that were refused in every turn of their interval.
    refused: u32,
    /// Grid points that count as probed: the probe was taken, or refused in every turn of the interval.
    probed: u32,
    evidence: WatchTime,
    /// The looks near the deadline that count. Each is at least [`SECOND_LOOK`] after the one before.
    final_reads: Vec<ClockTime>,
    /// When the last look was, whether it counts or not, or when the wait for the next began again.
    looked_at: Option<ClockTime>,
    judged: bool,
}

impl Peer {
    fn probe(&mut self, id: u64, is_taken: bool) {
        match self.outstanding {
            Some(outstanding) => assert_eq!(id, outstanding, "an unanswered probe repeats its id"),
            None => assert!(id > self.last_id, "an answered probe is followed by a new id"),
        }
        (self.outstanding, self.last_id, self.owed) = (Some(id), id, !is_taken);
        self.sent |= is_taken;
        self.probed += u32::from(is_taken);
    }
}

fn gap() -> impl Strategy<Value = Duration> {
    prop_oneof![
        4 => (0u64..5_000).prop_map(Duration::from_micros),
        8 => (5u64..1_000).prop_map(ms),
        6 => Just(s(1)),
        3 => (1_001u64..20_000).prop_map(ms),
        1 => (1u64..5).prop_map(|points| points as u32 * CHECK_INTERVAL),
        1 => (20u64..20_000).prop_map(s),
    ]
}

fn reply() -> impl Strategy<Value = Reply> {
    prop_oneof![
        12 => Just(Reply::Nothing),
        3 => Just(Reply::Awaited),
        1 => Just(Reply::Twice),
        1 => Just(Reply::Older),
        1 => Just(Reply::Foreign),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let bits = || prop_oneof![4 => Just(0xFFu8), 1 => any::<u8>()];
    let prompts = prop_oneof![9 => Just(0u8), 1 => any::<u8>()];
    let replies = [reply(), reply(), reply()];
    (gap(), bits(), bits(), prompts, replies).prop_map(|(gap, takes, final_reads, prompts, replies)| Step {
        gap,
        takes,
        final_reads,
        prompts,
        replies,
    })
}

fn bit(bits: u8, index: usize) -> bool {
    bits >> index & 1 == 1
}

fn receive(rig: &mut Rig, peers: &mut [Peer], index: usize, reply: &Reply) {
    let foreign = peers[(index + 1) % PEERS].last_id;
    let peer = &mut peers[index];
    let acks: &[u64] = match reply {
        Reply::Nothing => &[],
        Reply::Awaited => &[peer.last_id],
        Reply::Twice => &[peer.last_id, peer.last_id],
        Reply::Older => &[peer.last_id - 1],
        Reply::Foreign => &[foreign],
    };
    for &id in acks {
        let counts = !peer.judged && peer.sent && peer.outstanding == Some(id);
        assert_eq!(rig.answer(peer.key, id), counts, "{reply:?} of peer {index}");
        if counts {
            peer.outstanding = None;
            peer.sent = false;
            peer.owed = false;
            peer.at_once = None;
            peer.missed = 0;
            peer.refused = 0;
            peer.probed = 0;
            peer.evidence = rig.moment.watched;
            peer.final_reads.clear();
            peer.looked_at = None;
        }
    }
}

fn probe_now(rig: &mut Rig, peer: &mut Peer) {
    let id = rig.liveness.probe_now(peer.key);
    if peer.judged {
        assert_eq!(id, None);
        return;
    }
    let id = id.unwrap();
    match peer.outstanding {
        Some(outstanding) => assert_eq!(id, outstanding),
        None => assert!(id > peer.last_id),
    }
    peer.outstanding = Some(id);
    peer.last_id = id;
    peer.sent = true;
}

/// Runs a turn of the model. Checks that the engine's probes, warnings and verdicts are exactly those of the
/// model.
fn check(rig: &Rig, peers: &mut [Peer], step: &Step, did: &Did) {
    for (index, peer) in peers.iter_mut().enumerate().filter(|(_, peer)| !peer.judged) {
        let now = rig.moment.now;
        let points = now.since(peer.began).as_nanos() / CHECK_INTERVAL.as_nanos();
        let probes: Vec<u64> =
            did.probes.iter().filter(|probe| probe.0 == index as u32).map(|probe| probe.1).collect();
        let watched = rig.moment.watched.since(peer.evidence);
        let (mut probes, is_point) = (probes.into_iter(), points > peer.points);
        let missed =
            points > peer.points && peer.at_once.is_some_and(|point| rig.moment.watching_since <= point);
        peer.missed += u8::from(missed);
        let warned: Vec<u8> = did
            .warnings
            .iter()
            .filter(|warning| warning.0 == index as u32)
            .map(|warning| warning.1)
            .collect();
        let due = missed && peer.missed <= 2;
        assert_eq!(warned, if due { vec![peer.missed] } else { vec![] }, "peer {index}");
        if is_point {
            peer.probed += u32::from(peer.owed);
            peer.refused += u32::from(peer.owed);
            let id = probes.next().expect("a peer is probed in the turn of its grid point");
            peer.probe(id, bit(step.takes, index));
            peer.at_once = (!peer.owed).then(|| peer.began.plus(CHECK_INTERVAL * points as u32));
        }
        peer.points = points;

        let last = peer.final_reads.last().copied();
        // The first look need not be complete.
        let looked = (bit(step.final_reads, index) || last.is_none())
            && watched + SECOND_LOOK >= PEER_DEADLINE
            && peer.looked_at.is_none_or(|last| now.since(last) >= SECOND_LOOK);
        // Either all the time since the last look was watched, or there were already two looks.
        let enough =
            last.is_some_and(|last| rig.moment.watching_since <= last || peer.final_reads.len() >= 2);
        let due = looked && watched >= PEER_DEADLINE && peer.probed >= 3 && enough;
        if looked && watched >= PEER_DEADLINE && peer.probed < 3 && !peer.owed {
            peer.probe(probes.next().expect("a look finds too few probes"), bit(step.takes, index));
            peer.at_once = None;
        }
        assert_eq!(probes.next(), None, "peer {index}");
        peer.looked_at = looked.then_some(now).or(peer.looked_at);
        let reason = if peer.refused > 0 { Silence::NotAskable } else { Silence::NoAnswer };
        let judged = did.verdicts.iter().find(|verdict| verdict.0 == index as u32);
        assert!(judged.is_none_or(|verdict| verdict.1 == reason));
        let judged = judged.is_some();
        assert_eq!(
            judged, due,
            "peer {index}: watched {watched:?}, probed {}, looks {:?}",
            peer.probed, peer.final_reads
        );
        peer.judged = judged;
        if looked && last.is_none_or(|last| last < rig.moment.watching_since) {
            peer.final_reads.push(now);
        }
    }
}

fn run(steps: &[Step], mut inspect: impl FnMut(&Rig, &Did)) -> Vec<bool> {
    let mut rig = Rig::new();
    let mut peers: Vec<Peer> = (0..PEERS as u32)
        .map(|owner| {
            rig.pass(ms(137));
            let (key, id) = rig.begin(owner);
            Peer {
                key,
                began: rig.moment.now,
                points: 0,
                last_id: id,
                outstanding: Some(id),
                sent: true,
                owed: false,
                at_once: Some(rig.moment.now),
                missed: 0,
                refused: 0,
                probed: 1,
                evidence: rig.moment.watched,
                final_reads: Vec::new(),
                looked_at: None,
                judged: false,
            }
        })
        .collect();
    for step in steps {
        rig.pass(step.gap);
        for (index, peer) in peers.iter_mut().enumerate() {
            assert_eq!(rig.liveness.owed(peer.key).is_some(), peer.owed && !peer.judged);
            if rig.liveness.owed(peer.key).is_some() && bit(step.takes, index) {
                rig.liveness.taken(peer.key, &rig.moment);
                peer.owed = false;
                peer.sent = true;
                peer.probed += 1;
                if let Some(look) = peer.final_reads.last_mut().filter(|_| peer.probed == 3) {
                    (*look, peer.looked_at) = (rig.moment.now, Some(rig.moment.now));
                }
            }
        }
        for (index, peer) in peers.iter_mut().enumerate().filter(|&(index, _)| bit(step.prompts, index)) {
            probe_now(&mut rig, peer);
            assert_eq!(rig.liveness.owed(peer.key).is_some(), peer.owed && !peer.judged, "{index}");
        }
        for (index, reply) in step.replies.iter().enumerate() {
            receive(&mut rig, &mut peers, index, reply);
        }
        let did = rig.work(
            |owner| bit(step.takes, owner as usize),
            |owner| if bit(step.final_reads, owner as usize) { FinalRead::Empty } else { FinalRead::Begun },
        );
        check(&rig, &mut peers, step, &did);
        inspect(&rig, &did);
    }
    peers.iter().map(|peer| peer.judged).collect()
}

/// How long a host waits for its next turn.
#[derive(Debug, Clone, Copy)]
enum Pace {
    Gap(Duration),
    /// Until the time that `wanted` returns, plus this delay.
    Follow(Duration),
}

/// Returns typical paces of hosts. Each lasts for some turns.
fn schedule() -> impl Strategy<Value = Vec<Pace>> {
    let pace = prop_oneof![
        3 => Just(Pace::Gap(s(5))),
        3 => Just(Pace::Gap(ms(1_500))),
        3 => Just(Pace::Gap(ms(1_001))),
        3 => Just(Pace::Gap(ms(30))),
        2 => Just(Pace::Gap(s(3600))),
        2 => Just(Pace::Gap(ms(3_600_100))),
        3 => Just(Pace::Gap(ms(100))),
        2 => gap().prop_map(Pace::Gap),
        3 => Just(Pace::Follow(Duration::ZERO)),
        1 => (0u64..8_000).prop_map(|late| Pace::Follow(ms(late))),
    ];
    let stretch = (pace, prop_oneof![Just(1usize), 1usize..60]).prop_map(|(pace, turns)| vec![pace; turns]);
    prop::collection::vec(stretch, 1..40).prop_map(|stretches| stretches.concat())
}

impl Rig {
    fn pace(&mut self, pace: Pace) {
        let wanted = self.liveness.wanted(&self.moment).map(|(at, _)| at.since(self.moment.now));
        self.pass(match pace {
            Pace::Gap(gap) => gap,
            Pace::Follow(late) => wanted.unwrap_or(WATCH_STEP) + late,
        });
    }
}

fn plain(gap: Duration) -> Step {
    let replies = [Reply::Nothing, Reply::Nothing, Reply::Nothing];
    Step { gap, takes: 0xFF, final_reads: 0xFF, prompts: 0, replies }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::model::cases(600)))]

    /// Every probe, warning and verdict must be the one that the histories require, and none may be missing.
    /// A verdict needs 15 s watched and three probed points. The first look near the deadline never makes a
    /// verdict.
    #[test]
    fn every_probe_warning_and_verdict_matches_the_model(steps in prop::collection::vec(step(), 1..120)) {
        run(&steps, |_, _| {});
    }

    #[test]
    fn a_peer_that_answers_within_5_s_watched_is_never_judged(
        gaps in prop::collection::vec(gap(), 1..300),
        timeout in 0u64..5_000,
    ) {
        let mut rig = Rig::new();
        let (key, id) = rig.begin(1);
        let mut probed = Some((rig.moment.watched, id));
        for gap in gaps {
            rig.pass(gap);
            if let Some((at, id)) = probed {
                // This is the last turn that is surely within the peer's answer time. The next one may be too
                // late.
                if rig.moment.watched.since(at) + s(1) > ms(timeout) {
                    rig.answer(key, id);
                    probed = None;
                }
            }
            let did = rig.work(|_| true, |_| FinalRead::Empty);
            prop_assert!(did.verdicts.is_empty());
            if let (None, &[(_, id)]) = (probed, &did.probes[..]) {
                probed = Some((rig.moment.watched, id));
            }
        }
    }

    /// Tests contract §2 at any pace of turns: steady, slow, spinning, stopped for hours, or following `wanted`
    /// with lapses.
    #[test]
    fn a_peer_that_answers_before_the_next_turn_is_never_judged_at_any_pace_of_turns(
        schedule in schedule(),
    ) {
        let mut rig = Rig::new();
        let (key, id) = rig.begin(1);
        let publisher = rig.liveness.begin_passive(2, &rig.moment);
        let mut probed = Some(id);
        for pace in schedule {
            rig.pace(pace);
            rig.liveness.heard(publisher, &rig.moment);
            if let Some(id) = probed.take() {
                prop_assert!(rig.answer(key, id));
            }
            let did = rig.work(|_| true, |_| FinalRead::Empty);
            prop_assert!(did.verdicts.is_empty());
            probed = did.probes.first().map(|&(_, id)| id);
        }
    }

    #[test]
    fn a_silent_peer_is_judged_within_15_s_watched_and_four_turns_at_any_pace(
        before in schedule(),
        schedule in schedule(),
        answers in any::<bool>(),
    ) {
        let mut rig = Rig::new();
        let (key, mut id) = rig.begin(1);
        let publisher = rig.liveness.begin_passive(2, &rig.moment);
        // These turns put the grid's points at random offsets before the peers fall silent.
        for pace in before {
            rig.pace(pace);
            rig.liveness.heard(publisher, &rig.moment);
            rig.answer(key, id);
            id = rig.work(|_| true, |_| FinalRead::Empty).probes.first().map_or(id, |&(_, id)| id);
        }
        rig.pace(Pace::Gap(ms(5)));
        rig.liveness.heard(publisher, &rig.moment);
        if answers {
            rig.answer(key, id);
        }
        rig.work(|_| true, |_| FinalRead::Empty);
        let silent_since = rig.moment.watched;
        let (mut judged, mut over, mut last) = (0, 0, rig.moment.now);
        for pace in schedule.iter().cycle() {
            rig.pace(*pace);
            let watched = rig.moment.watched.since(silent_since);
            // Turns less than `SECOND_LOOK` apart count as one.
            if watched >= PEER_DEADLINE && rig.moment.now.since(last) >= SECOND_LOOK {
                over += 1;
                last = rig.moment.now;
            }
            let did = rig.work(|_| true, |_| FinalRead::Empty);
            judged += did.verdicts.len();
            if judged == 2 {
                break;
            }
            prop_assert!(over <= 4, "watched {watched:?}");
        }
    }

    #[test]
    fn a_silent_peer_is_judged_after_15_to_17_s_watched_with_gaps_up_to_1_s(
        gaps in prop::collection::vec(1u64..=1_000, 40..4_000),
    ) {
        let mut rig = Rig::new();
        rig.begin(1);
        let mut judged = None;
        for gap in gaps {
            let did = rig.turn(ms(gap));
            if !did.verdicts.is_empty() {
                judged = Some(rig.moment.watched.since(WatchTime::START));
                break;
            }
            prop_assert!(rig.moment.watched.since(WatchTime::START) < PEER_DEADLINE + 2 * WATCH_STEP);
        }
        if let Some(watched) = judged {
            prop_assert!(watched >= PEER_DEADLINE && watched <= PEER_DEADLINE + 2 * WATCH_STEP);
        }
    }

    #[test]
    fn a_host_that_follows_wanted_judges_at_15_s_plus_at_most_twice_its_lateness(
        offsets in prop::collection::vec((0u64..7_000, 0u8..3), 1..6),
        late_micros in prop_oneof![Just(0), 0u64..40_000],
    ) {
        let mut rig = Rig::new();
        let beacon = rig.liveness.beacon(99, &rig.moment);
        let mut evidence = Vec::new();
        for (owner, &(offset, kind)) in offsets.iter().enumerate() {
            rig.turn(ms(offset).min(WATCH_STEP));
            if kind == 0 {
                rig.liveness.begin_passive(owner as u32, &rig.moment);
            } else {
                rig.begin(owner as u32);
            }
            evidence.push(rig.moment.watched);
        }
        while rig.liveness.len() > 1 {
            let (at, _) = rig.liveness.wanted(&rig.moment).unwrap();
            prop_assert!(at.since(rig.moment.now) <= WATCH_STEP);
            let late = Duration::from_micros(late_micros);
            let did = rig.turn(at.since(rig.moment.now) + late);
            prop_assert!(rig.moment.gap() <= WATCH_STEP, "a host that wakes up slightly late causes no stall");
            for (owner, _) in did.verdicts {
                let watched = rig.moment.watched.since(evidence[owner as usize]);
                prop_assert!(watched >= PEER_DEADLINE);
                prop_assert!(watched <= PEER_DEADLINE + 2 * late, "{watched:?}");
            }
        }
        // No peer is left to judge, so only the beacon sets the time of the next turn.
        let (at, why) = rig.liveness.wanted(&rig.moment).unwrap();
        prop_assert!(why == Why::Probe && at.since(rig.moment.now) <= CHECK_INTERVAL);
        prop_assert!(rig.liveness.end(beacon));
        prop_assert_eq!(rig.liveness.wanted(&rig.moment), None);
    }

    /// Before each step of a sweep, one check ends or begins. It may be the head of the grid.
    #[test]
    fn the_grid_is_kept_while_checks_are_added_and_removed_during_a_sweep(
        turns in prop::collection::vec(
            (gap(), prop::collection::vec((0u8..6, any::<prop::sample::Index>()), 0..8)), 1..40,
        ),
    ) {
        let mut rig = Rig::new();
        let mut owners = 0;
        let mut live: Vec<(CheckKey, u32, Grid)> = Vec::new();
        for (gap, mut deeds) in turns {
            rig.pass(gap);
            let now = rig.moment.now;
            let mut visited = Vec::new();

            loop {
                if let Some((kind, which)) = deeds.pop() {
                    owners += 1;
                    let moment = &rig.moment;
                    match kind {
                        0 if !live.is_empty() => {
                            let (key, ..) = live.swap_remove(which.index(live.len()));
                            prop_assert!(rig.liveness.end(key));
                        }
                        1 => live.push((rig.liveness.begin_passive(owners, moment), owners, None)),
                        2 => live.push((rig.liveness.beacon(owners, moment), owners, Some((now, 0)))),
                        _ => live.push((rig.liveness.begin(owners, moment).0, owners, Some((now, 0)))),
                    }
                    rig.liveness.verify();
                }
                match rig.liveness.next_due(&rig.moment, Duration::ZERO) {
                    Some(Due::Probe { owner, .. } | Due::Beacon { owner }) => visited.push(owner),
                    Some(verdict) => prop_assert!(false, "{verdict:?}"),
                    None if deeds.is_empty() => break,
                    None => {}
                }
                rig.liveness.verify();
            }
            for (_, owner, grid) in &mut live {
                let visits = visited.iter().filter(|&visited| visited == owner).count();
                let mut due = false;
                if let Some((began, points)) = grid {
                    let passed = now.since(*began).as_nanos() / CHECK_INTERVAL.as_nanos();
                    due = passed > *points;
                    *points = passed;
                }
                prop_assert_eq!(visits, usize::from(due));
            }
            rig.judge(|_, _| FinalRead::Begun);
        }
    }

    #[test]
    fn clock_jumps_of_hours_alone_never_cause_a_verdict(jumps in prop::collection::vec(3_600u64..40_000, 1..14)) {
        let judged = run(&jumps.iter().map(|&jump| plain(s(jump))).collect::<Vec<_>>(), |_, did| {
            assert!(did.verdicts.is_empty() && did.warnings.is_empty());
        });
        prop_assert!(judged.iter().all(|judged| !judged));
    }
}
