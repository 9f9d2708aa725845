//! [`probes`] and [`verdicts`] test the rules of liveness one by one. [`model`] tests all of them together, with random turns, losses
//! and answers.

mod model;
mod probes;
mod verdicts;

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
    FinalRead,
    Watch,
}

impl Liveness {
    /// Returns when the next turn is due at the latest, and why.
    fn wanted(&self, moment: &Moment) -> Option<(ClockTime, Why)> {
        let look = self.final_reads.due_at(moment.watched, SECOND_LOOK).map(|until| {
            (
                moment.watches(until),
                if until.since(moment.watched) > WATCH_AGAIN { Why::Watch } else { Why::FinalRead },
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
        let count = |has: fn(Duty) -> bool| self.checks.iter().filter(|(_, check)| has(check.duty)).count();
        assert_eq!(self.grid.len(), count(|duty| !duty.is_passive()));
        assert_eq!(self.final_reads.len(), count(|duty| duty != Duty::Beacon));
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
    fn work(&mut self, takes: impl Fn(u32) -> bool, look: impl Fn(u32) -> FinalRead) -> Did {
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
    fn judge(&mut self, look: impl Fn(u32, bool) -> FinalRead) -> Vec<Due> {
        let mut due = Vec::from_iter(self.liveness.judge(&self.moment, &look));
        while self.liveness.final_reads.is_in_pass(self.moment.watched) {
            due.extend(self.liveness.judge(&self.moment, &look));
        }
        due
    }

    /// Runs a turn after `gap` in which the transport takes every probe and every socket is read until empty.
    fn turn(&mut self, gap: Duration) -> Did {
        self.pass(gap);
        self.work(|_| true, |_| FinalRead::Empty)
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
