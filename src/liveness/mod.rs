//! Decides when to probe a peer, when its silence counts, and when silence becomes a verdict (contract §2).
//! Clients and servers, mesh nodes, publishers and subscribers all use this module. It knows no socket, no
//! record and no host. Its caller sends the probes and reports whether the transport took them. The caller
//! also looks at the sockets and reports the results.
//!
//! A [`Check`] is for one of three things:
//!
//! * a connection that the engine probes and judges,
//! * a remote publisher that the engine judges by its records,
//! * a publisher of this engine that sends beacons.
//!
//! Sending follows clock time. A check that sends probes or beacons sends one every 5 s from its start. These
//! times are its grid points. All such checks are in a heap, the grid, by their next grid point.
//!
//! Judging follows watched time. Every deadline is "watched + 15 s", so checks expire in the order in which
//! they were armed. The ring `armed` has that order, so it is a queue of deadlines.
//!
//! Shortly before a check's deadline, the engine looks for unread evidence. If this first look brings none,
//! the check moves to the ring `suspects`. Only a second look in a later turn makes a verdict. If some of the
//! time between the two looks was unwatched, a verdict needs a third look.
//!
//! These rules guarantee the following to a host, at any pace of its turns:
//!
//! * A peer that answers each probe before the host's next turn is never judged.
//! * If the host turns when [`Liveness::probes_at`] and [`Liveness::looks_at`] say, a silent peer is judged at 15.0 s. Otherwise the
//!   verdict comes after 15 s of watched time and at most four more turns. A turn that comes less than 50 ms
//!   ([`SECOND_LOOK`]) after the last counted turn is not counted.
//!
//! In both guarantees, "turn" means a turn in which the engine completes a look at the peer's socket. A look
//! may take several turns.

mod check;
mod ring;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use slab::Slab;

use crate::clock::{ClockTime, Moment, WATCH_AGAIN, WATCH_STEP, nanos};
use crate::collections::timer_heap::TimerHeap;
use check::{Check, Duty, PROBES_BEFORE_VERDICT, Probe};
use ring::{CheckRing, Neighbours};

/// The interval of probes on every connection, and of beacons from every publisher: 5 s of clock time. No
/// setting changes it (contract §2).
pub const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a connection is kept without evidence: 15 s of watched time. No setting changes it (contract §2).
pub const PEER_DEADLINE: Duration = Duration::from_secs(15);
/// The shortest clock time between the suspicion of a peer and the verdict: 50 ms. When a stopped process
/// resumes, input may already wait in the kernel. libzmq's I/O thread reads that input in this time.
pub const SECOND_LOOK: Duration = Duration::from_millis(50);
/// A connection is late when at most this much watched time is left until its deadline. Its last evidence is
/// then at least 6 s old: an interval and a watch step. So an answer or a beacon is missing.
const LATE: Duration = Duration::from_secs(9);

/// To find the time of the next look, so many checks whose looks could not be completed are passed over.
const PASSED_MAX: usize = 16;
/// How many looks a verdict needs if some of the time between them was unwatched.
const LOOKS_ACROSS_GAPS: u8 = 3;
/// The highest generation of a check. It is not the generation of a peer's process. This limit keeps every
/// probe id below 2^63.
const GENERATION_MAX: u32 = (1 << 31) - 1;

const _: () = {
    assert!(PROBES_BEFORE_VERDICT == 3);
    assert!(PEER_DEADLINE.as_nanos() == PROBES_BEFORE_VERDICT as u128 * CHECK_INTERVAL.as_nanos());
    assert!(LATE.as_secs() + CHECK_INTERVAL.as_secs() + WATCH_STEP.as_secs() == PEER_DEADLINE.as_secs());
    assert!(SECOND_LOOK.as_nanos() < WATCH_STEP.as_nanos());
    assert!(WATCH_STEP.as_nanos() <= CHECK_INTERVAL.as_nanos());
};

/// A check's key. After the check has ended, every call ignores its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct CheckKey {
    index: u32,
    generation: u32,
}

/// A probe or beacon that must be sent now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Due {
    /// Send this probe on the owner's connection, then call [`Liveness::taken`] or [`Liveness::refused`].
    Probe {
        key: CheckKey,
        owner: u32,
        id: u64,
        /// How many probes have stayed unanswered for a whole watched interval. Set to 1 or 2 if the host
        /// must be warned now, otherwise `None`.
        missed: Option<u8>,
    },
    /// Send the beacon on the owner's publisher.
    Beacon { owner: u32 },
}

/// This turn's look at the socket that would bring a check's evidence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Look {
    /// The look needs more turns.
    Begun,
    /// All that had arrived when it began was read.
    Empty,
    /// The peer's own backlog keeps the socket from being read.
    Unread,
    /// The host's pause does so.
    Paused,
}

/// The reason for a verdict. It says what this engine did not receive, not that the peer is dead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Silence {
    /// No probe was answered within 15 s of watched time. At least three probes went out in that time. The
    /// last of them usually went out just before the verdict.
    NoAnswer,
    /// Like `NoAnswer`, but the socket was not read until empty. The answer may be behind the peer's own
    /// backlog.
    NoAnswerUnread,
    /// Like `NoAnswer`, but the host's own pause kept the socket unread.
    NoAnswerPaused,
    /// Since the last answer, at least one probe could not be sent before the next one was due, because the
    /// queue to the peer stayed full.
    NotAskable,
    /// The publisher sent no record for 15 s of watched time.
    NoRecord,
}

impl std::error::Error for Silence {}

impl fmt::Display for Silence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoAnswer => "no answer for 15 s",
            Self::NoAnswerUnread => "no answer for 15 s, and its lane was not read until empty",
            Self::NoAnswerPaused => "no answer for 15 s while this host was paused",
            Self::NotAskable => "no room for a probe in the queue to the peer",
            Self::NoRecord => "no record from the publisher for 15 s",
        })
    }
}

/// A check's progress towards its deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Standing {
    /// Watched time until its deadline.
    pub(crate) left: Duration,
    /// Unanswered probes: at least 1 while a probe is outstanding.
    pub(crate) asks: u8,
}

impl Standing {
    /// Returns whether expected evidence is missing. That is not a verdict.
    pub(crate) fn is_late(self) -> bool {
        self.left <= LATE
    }
}

/// A check that ended at its deadline. It is already removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) owner: u32,
    pub(crate) silence: Silence,
}

/// The reason for the next turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Why {
    /// A probe or a beacon is due.
    #[cfg(test)]
    Probe,
    /// A first or second look is due.
    Look,
    /// A deadline is running. A turn adds at most 1 s of watched time, so the next turn must come before 1 s
    /// has passed.
    Watch,
}

/// All checks of one engine.
#[derive(Debug)]
pub(crate) struct Liveness {
    checks: Slab<Check>,
    generation: u32,
    /// The next grid point of each check that sends probes or beacons, and its generation, which puts older checks first.
    grid: TimerHeap<(ClockTime, u32)>,
    /// Checks with a deadline that are not suspects, in the order of `deadline`.
    armed: CheckRing,
    /// Suspects, in the order of `suspected`.
    suspects: CheckRing,
    /// The check that the pass of looks comes to next: first the suspects, then the others.
    cursor: Option<u32>,
    /// Checks that had too few probes at their deadline. Each gets an extra probe outside the grid.
    lacking: Vec<CheckKey>,
}

impl Liveness {
    pub(crate) fn new() -> Self {
        Self {
            checks: Slab::new(),
            generation: 0,
            grid: TimerHeap::new(),
            armed: CheckRing::EMPTY,
            suspects: CheckRing::EMPTY,
            cursor: None,
            lacking: Vec::new(),
        }
    }

    pub(crate) fn reserve(&mut self, count: usize) {
        self.checks.reserve(count);
        self.grid.reserve(count);
    }

    /// Returns how many checks exist.
    #[cfg(test)]
    fn len(&self) -> usize {
        self.checks.len()
    }

    /// Adds a check for a connection that became ready. The check's deadline and its grid points count from
    /// now. The caller must send the returned probe at once.
    pub(crate) fn begin(&mut self, owner: u32, moment: &Moment) -> (CheckKey, u64) {
        let key = self.insert(owner, Duty::Probe(Probe::Answered), moment);
        let id = self.checks[key.index as usize].probe();
        self.armed.join(&mut self.checks, key.index);
        (key, id)
    }

    /// Adds a check for a remote publisher whose first valid record arrived. The check's deadline starts now.
    pub(crate) fn begin_passive(&mut self, owner: u32, moment: &Moment) -> CheckKey {
        let key = self.insert(owner, Duty::Hear, moment);
        self.armed.join(&mut self.checks, key.index);
        key
    }

    /// Adds a check for a publisher that this engine opened. The check's grid points count from now. The
    /// caller must send the first beacon at once.
    pub(crate) fn beacon(&mut self, owner: u32, moment: &Moment) -> CheckKey {
        self.insert(owner, Duty::Beacon, moment)
    }

    /// Ends a check. Returns whether it still existed.
    pub(crate) fn end(&mut self, key: CheckKey) -> bool {
        let live = self.find(key).is_some();
        if live {
            self.remove(key.index);
        }
        live
    }

    /// Notes that the transport took the probe. If this is the third probe, and it was queued until now, the
    /// wait for the next look starts again. So the peer has time to answer.
    pub(crate) fn taken(&mut self, key: CheckKey, moment: &Moment) {
        let Some(check) = self.find_mut(key) else { return };
        let Duty::Probe(probe @ (Probe::Handed { .. } | Probe::Owed { .. })) = check.duty else { return };
        let at_once = matches!(probe, Probe::Handed { .. });
        check.probed = check.probed.saturating_add(1);
        check.duty = Duty::Probe(Probe::Taken { at_once });
        if check.suspected.is_some() && !at_once && check.probed == PROBES_BEFORE_VERDICT {
            check.is_looking = false;
            self.suspect(key.index, moment);
        }
    }

    /// Notes that the transport refused the probe. The probe stays queued. In every turn, the caller retries
    /// the probe before receiving records.
    pub(crate) fn refused(&mut self, key: CheckKey) {
        if let Some(check) = self.find_mut(key) {
            if let Duty::Probe(Probe::Handed { sent }) = check.duty {
                check.duty = Duty::Probe(Probe::Owed { sent });
            }
        }
    }

    /// Returns the id of a queued probe.
    #[cfg(test)]
    pub(crate) fn owed(&self, key: CheckKey) -> Option<u64> {
        let check = self.find(key)?;
        matches!(check.duty, Duty::Probe(Probe::Owed { .. })).then(|| check.id())
    }

    /// Returns the id for an extra probe between two grid points. Use this if an answer is needed now. The id
    /// is that of the unanswered probe, or a new one.
    ///
    /// From now on an ACK with this id counts, even if the transport refuses the probe. The extra probe does
    /// not count towards the three probes before a verdict.
    pub(crate) fn probe_now(&mut self, key: CheckKey) -> Option<u64> {
        let check = self.find_mut(key)?;
        match &mut check.duty {
            Duty::Beacon | Duty::Hear => return None,
            Duty::Probe(Probe::Answered) => {
                check.probe();
                check.duty = Duty::Probe(Probe::Taken { at_once: false });
            }
            Duty::Probe(Probe::Handed { sent } | Probe::Owed { sent }) => *sent = true,
            Duty::Probe(Probe::Taken { .. }) => {}
        }
        Some(check.id())
    }

    /// Handles an ACK on this connection. Returns whether the ACK counts as evidence. Only the first ACK with
    /// the awaited id counts (contract §3). The transport must have taken a probe with that id, or
    /// [`Liveness::probe_now`] must have returned the id.
    pub(crate) fn answer(&mut self, key: CheckKey, id: u64, moment: &Moment) -> bool {
        let Some(check) = self.find_mut(key) else { return false };
        let awaited = matches!(
            check.duty,
            Duty::Probe(Probe::Taken { .. } | Probe::Owed { sent: true } | Probe::Handed { sent: true })
        );
        if !awaited || check.id() != id {
            return false;
        }
        check.duty = Duty::Probe(Probe::Answered);
        check.probed = 0;
        check.missed = 0;
        check.refused = false;
        check.delay = Duration::ZERO;
        self.rearm(key.index, moment);
        true
    }

    /// Handles a valid record of a remote publisher.
    pub(crate) fn heard(&mut self, key: CheckKey, moment: &Moment) {
        if self.find(key).is_some_and(|check| check.duty == Duty::Hear) {
            self.rearm(key.index, moment);
        }
    }

    /// Returns the earliest grid point.
    pub(crate) fn probes_at(&self) -> Option<ClockTime> {
        self.grid.first().map(|((at, _), _)| at)
    }

    /// Returns whether a check may need an extra probe.
    pub(crate) fn lacks_probes(&self) -> bool {
        !self.lacking.is_empty()
    }

    /// Returns the next probe or beacon to send. The earliest grid point has `waited` so long since the first turn that
    /// could have sent its probe.
    pub(crate) fn next_due(&mut self, moment: &Moment, waited: Duration) -> Option<Due> {
        let Some(((point, generation), index)) = self.grid.first().filter(|((at, _), _)| *at <= moment.now)
        else {
            return self.next_lacking(moment);
        };
        self.grid.set(index, (next_point(point, moment.now), generation));
        let check = &mut self.checks[index as usize];
        let (missed, owner) = (check.close_point(point, moment.watching_since), check.owner);
        if check.duty == Duty::Beacon {
            return Some(Due::Beacon { owner });
        }
        if check.probed == 0 {
            check.delay = waited.min(WATCH_STEP);
        }
        Some(Due::Probe { key: CheckKey { index, generation }, owner, id: check.probe(), missed })
    }

    /// Returns the next extra probe outside the grid. The wait for the next look starts again, so the peer
    /// has time to answer.
    fn next_lacking(&mut self, moment: &Moment) -> Option<Due> {
        while let Some(key) = self.lacking.pop() {
            let Some(check) = self.find_mut(key) else { continue };
            if !check.lacks_probe(moment) {
                continue;
            }
            let (owner, id) = (check.owner, check.probe());
            if let Duty::Probe(Probe::Handed { sent }) = check.duty {
                // This probe counts towards the verdict once the transport takes it. It never counts as
                // missed.
                check.duty = Duty::Probe(Probe::Owed { sent });
            }
            if check.suspected.is_some() {
                self.suspect(key.index, moment);
            }
            return Some(Due::Probe { key, owner, id, missed: None });
        }
        None
    }

    /// Begins a pass of looks at the sockets of all checks whose evidence is missing, unless one is under way. Call this once
    /// in each turn, after the probes.
    pub(crate) fn begin_looks(&mut self, moment: &Moment) {
        if self.cursor.is_none() {
            self.go_to(self.suspects.head(), moment);
        }
    }

    /// Returns whether a pass that begins now may have a look to take.
    pub(crate) fn may_look(&self, moment: &Moment) -> bool {
        self.suspects.head().is_some()
            || self.armed.head().is_some_and(|first| self.checks[first as usize].is_near_deadline(moment))
    }

    pub(crate) fn is_looking(&self) -> bool {
        self.cursor.is_some()
    }

    /// Takes the next look of the pass. A first look makes a suspect, a second look a verdict.
    ///
    /// `look` gets the owner, and whether it goes on with a look that has [begun](Look::Begun).
    pub(crate) fn judge(&mut self, moment: &Moment, look: impl FnOnce(u32, bool) -> Look) -> Option<Verdict> {
        // Answers and ends may have moved the cursor to a check that needs no look.
        self.go_to(Some(self.cursor?), moment);
        let index = self.cursor?;
        self.cursor = self.behind(index);
        let check = &mut self.checks[index as usize];
        let seen = check.look(look);
        if let Some(suspected) = check.suspected {
            return self.look_again(index, seen?, suspected, moment);
        }
        // The second look covers all that the first would, so this one need not be complete.
        (check.looks, check.is_looking) = (1, false);
        self.suspect(index, moment);
        self.note_lacking(index, moment);
        None
    }

    /// Sets the cursor to a check. Each ring is in the order of time, so the first check that needs no look ends it.
    fn go_to(&mut self, index: Option<u32>, moment: &Moment) {
        let is_recent = |index: &u32| {
            self.checks[*index as usize].suspected.is_some_and(|at| moment.now.since(at) < SECOND_LOOK)
        };
        let index = index.filter(|index| !is_recent(index)).or(self.armed.head());
        self.cursor = index.filter(|index| self.checks[*index as usize].is_near_deadline(moment));
    }

    /// Returns the check that a pass comes to after this one.
    fn behind(&self, index: u32) -> Option<u32> {
        match self.checks[index as usize].suspected {
            Some(_) => self.suspects.after(&self.checks, index).or(self.armed.head()),
            None => self.armed.after(&self.checks, index),
        }
    }

    fn leave_ring(&mut self, index: u32) {
        if self.cursor == Some(index) {
            self.cursor = self.behind(index);
        }
        ring::leave([&mut self.armed, &mut self.suspects], &mut self.checks, index);
    }

    /// Returns when the deadlines need the next turn, and why.
    pub(crate) fn looks_at(&self, moment: &Moment) -> Option<(ClockTime, Why)> {
        let wait = match (self.armed.head(), self.suspects.head()) {
            (None, None) => return None,
            (Some(first), None) if !self.checks[first as usize].is_near_deadline(moment) => {
                self.checks[first as usize].until_first_look(moment)
            }
            _ => self.until_next_look(moment),
        };
        let (wait, why) =
            if wait <= nanos(WATCH_AGAIN) { (wait, Why::Look) } else { (nanos(WATCH_AGAIN), Why::Watch) };
        Some((moment.now.plus_nanos(wait), why))
    }

    /// Draws the conclusion from a complete look at a suspect.
    fn look_again(
        &mut self,
        index: u32,
        seen: Look,
        suspected: ClockTime,
        moment: &Moment,
    ) -> Option<Verdict> {
        let (check, unwatched) = (&self.checks[index as usize], suspected < moment.watching_since);
        let looks = if unwatched { check.looks + 1 } else { LOOKS_ACROSS_GAPS };
        if looks >= LOOKS_ACROSS_GAPS && check.may_be_judged(moment.watched) {
            let verdict = Verdict { owner: check.owner, silence: check.silence(seen) };
            self.remove(index);
            return Some(verdict);
        }
        self.note_lacking(index, moment);
        if unwatched {
            // Unwatched time lies between the two looks. The whole process may have been stopped then,
            // and libzmq's I/O thread may still have the answer. So the wait for the next look starts
            // again. This happens a limited number of times, so that a host with only slow turns gets its
            // verdicts, too.
            self.checks[index as usize].looks = looks.min(LOOKS_ACROSS_GAPS);
            self.suspect(index, moment);
        }
        None
    }

    fn note_lacking(&mut self, index: u32, moment: &Moment) {
        let check = &self.checks[index as usize];
        if check.lacks_probe(moment) {
            self.lacking.push(CheckKey { index, generation: check.generation });
        }
    }

    /// Makes a check a suspect after a look without evidence. The wait for the next look starts now.
    fn suspect(&mut self, index: u32, moment: &Moment) {
        self.leave_ring(index);
        self.checks[index as usize].suspected = Some(moment.now);
        self.suspects.join(&mut self.checks, index);
    }

    /// Returns the nanoseconds until the next look is possible, if all that time is watched.
    #[cold]
    fn until_next_look(&self, moment: &Moment) -> u64 {
        // When this wait ends, the deadline has passed, too, because a first look comes at most `SECOND_LOOK` before it.
        let second =
            |check: &Check| check.suspected.unwrap_or(moment.now).plus(SECOND_LOOK).nanos_since(moment.now);
        self.until_look(&self.armed, |check| check.until_first_look(moment))
            .min(self.until_look(&self.suspects, second))
    }

    /// Returns the same for the checks of a ring. `until` returns how long that is for one check.
    fn until_look(&self, ring: &CheckRing, until: impl Fn(&Check) -> u64) -> u64 {
        let checks = std::iter::successors(ring.head(), |index| ring.after(&self.checks, *index));
        let mut waits = checks.take(PASSED_MAX).map(|index| until(&self.checks[index as usize]));
        match waits.next() {
            None => u64::MAX,
            // Its look is not complete, or its third probe has not left yet: try again soon.
            Some(0) => waits.find(|wait| *wait > 0).unwrap_or(u64::MAX).min(nanos(SECOND_LOOK)),
            Some(wait) => wait,
        }
    }

    fn insert(&mut self, owner: u32, duty: Duty, moment: &Moment) -> CheckKey {
        self.generation = if self.generation == GENERATION_MAX { 1 } else { self.generation + 1 };
        let index = self.checks.insert(Check {
            deadline: moment.watched.plus(PEER_DEADLINE),
            suspected: None,
            is_looking: false,
            links: Neighbours::LOOSE,
            delay: Duration::ZERO,
            generation: self.generation,
            sequence: 0,
            owner,
            duty,
            probed: 0,
            missed: 0,
            refused: false,
            looks: 0,
        });
        if duty != Duty::Hear {
            self.grid.set(index as u32, (moment.now.plus(CHECK_INTERVAL), self.generation));
        }
        CheckKey { index: index as u32, generation: self.generation }
    }

    /// Returns a check's progress, for snapshots.
    pub(crate) fn standing(&self, key: CheckKey, moment: &Moment) -> Option<Standing> {
        let check = self.find(key)?;
        let asks = match check.duty {
            Duty::Probe(Probe::Answered) | Duty::Beacon | Duty::Hear => 0,
            Duty::Probe(_) => check.probed.max(1),
        };
        Some(Standing { left: check.deadline.since(moment.watched), asks })
    }

    fn find(&self, key: CheckKey) -> Option<&Check> {
        self.checks.get(key.index as usize).filter(|check| check.generation == key.generation)
    }

    fn find_mut(&mut self, key: CheckKey) -> Option<&mut Check> {
        self.checks.get_mut(key.index as usize).filter(|check| check.generation == key.generation)
    }

    /// Checks the order of every ring, and that each check is in the rings that its duty needs. Only for
    /// tests, because it visits every check.
    #[cfg(test)]
    pub(crate) fn verify(&self) {
        let walk = |ring: &CheckRing| {
            std::iter::successors(ring.head(), |&index| ring.after(&self.checks, index))
                .map(|index| &self.checks[index as usize])
                .collect::<Vec<_>>()
        };

        let (armed, suspects) = (walk(&self.armed), walk(&self.suspects));

        assert!(armed.is_sorted_by_key(|check| check.deadline));
        assert!(suspects.is_sorted_by_key(|check| check.suspected));
        assert!(armed.iter().all(|check| check.suspected.is_none()));
        assert!(suspects.iter().all(|check| check.suspected.is_some()));
        let count =
            |wants: fn(Duty) -> bool| self.checks.iter().filter(|(_, check)| wants(check.duty)).count();
        assert_eq!(self.grid.len(), count(|duty| duty != Duty::Hear));
        assert_eq!(armed.len() + suspects.len(), count(|duty| duty != Duty::Beacon));
    }

    /// Handles evidence: restarts the deadline and clears a suspicion.
    fn rearm(&mut self, index: u32, moment: &Moment) {
        self.leave_ring(index);
        let check = &mut self.checks[index as usize];
        check.deadline = moment.watched.plus(PEER_DEADLINE);
        check.suspected = None;
        check.is_looking = false;
        check.looks = 0;
        self.armed.join(&mut self.checks, index);
    }

    fn remove(&mut self, index: u32) {
        self.grid.remove(index);
        self.leave_ring(index);
        self.checks.remove(index as usize);
    }
}

/// Returns the first grid point after `now`. `due` is a grid point of the same check. Missed points are
/// skipped, not sent later.
fn next_point(due: ClockTime, now: ClockTime) -> ClockTime {
    let late = now.since(due);
    if late < CHECK_INTERVAL {
        return due.plus(CHECK_INTERVAL);
    }
    due.plus(
        late + CHECK_INTERVAL - Duration::from_nanos((late.as_nanos() % CHECK_INTERVAL.as_nanos()) as u64),
    )
}
