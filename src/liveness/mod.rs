//! Decides when to probe a peer, when its silence counts, and when silence becomes a verdict (contract §2).
//! Clients and servers, mesh nodes, publishers and subscribers all use this module. It knows no socket, no
//! record and no host. Its caller sends the probes and reports whether the transport took them. The caller
//! also reads the sockets and reports the results.
//!
//! A [`Check`] is for one of four things:
//!
//! * a connection that the engine probes and judges,
//! * a remote publisher that the engine judges by its records,
//! * the completion lane of a mesh pair, which it judges in the same way while the peer answers probes,
//! * a publisher of this engine that sends beacons.
//!
//! Sending follows clock time. A check that sends probes or beacons sends one every 5 s from its start. These
//! times are its grid points. All such checks are in a heap, the grid, by their next grid point.
//!
//! Judging follows watched time. Shortly before a check's deadline, the engine does a *final read*: it reads all that
//! has arrived from the peer, in case evidence lies unread. If that brings none, the check is a suspect. Only a second
//! final read in a later turn makes a verdict. The public name for that is the "second look", and [`SECOND_LOOK`] is
//! the least time between the two. If some of that time was unwatched, a verdict needs a third.
//!
//! These rules guarantee the following to a host, at any pace of its turns:
//!
//! * A peer that answers each probe before the host's next turn is never judged.
//! * If the host turns when [`Liveness::probes_at`] and [`Liveness::final_reads`] say, a silent peer is judged at
//!   15.0 s. Otherwise the verdict comes after 15 s of watched time and at most four more turns. A turn that comes less
//!   than 50 ms ([`SECOND_LOOK`]) after the last counted turn is not counted.
//!
//! In both guarantees, "turn" means a turn in which the engine completes a final read of the peer's socket. A final
//! read may take several turns.

mod check;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use slab::Slab;

use crate::clock::{ClockTime, Moment, WATCH_STEP};
use crate::collections::deadline_queue::DeadlineQueue;
use crate::collections::timer_heap::TimerHeap;
use check::{Check, Duty, PROBES_BEFORE_VERDICT, Probe};

/// The interval of probes on every connection, and of beacons from every publisher: 5 s of clock time. No setting
/// changes it ([contract §2](crate::manual::contract#2-fixed-times)).
#[doc(alias("heartbeat", "keepalive", "probe", "beacon", "ZMQ_HEARTBEAT_IVL"))]
pub const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a connection is kept without evidence: 15 s of watched time. No setting changes it
/// ([contract §2](crate::manual::contract#2-fixed-times)).
#[doc(alias = "ZMQ_HEARTBEAT_TIMEOUT")]
pub const PEER_DEADLINE: Duration = Duration::from_secs(15);
/// The shortest clock time between the suspicion of a peer and the verdict: 50 ms. When a stopped process
/// resumes, input may already wait in the kernel. libzmq's I/O thread reads that input in this time.
pub const SECOND_LOOK: Duration = Duration::from_millis(50);
/// A connection is late when at most this much watched time is left until its deadline. Its last evidence is
/// then at least 6 s old: an interval and a watch step. So an answer or a beacon is missing.
const LATE: Duration = Duration::from_secs(9);

/// How many final reads a verdict needs if some of the time between them was unwatched.
const FINAL_READS_ACROSS_GAPS: u8 = 3;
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

/// What the caller must do now.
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
    /// End the owner's connection. Its check is already removed.
    Verdict { owner: u32, silence: Silence },
}

/// This turn's final read of the socket that would bring a check's evidence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FinalRead {
    /// The final read needs more turns.
    Begun,
    /// All that had arrived when it began was read.
    Empty,
    /// The peer's own backlog keeps the socket from being read.
    Unread,
    /// The host's pause keeps the socket from being read.
    Paused,
    /// The host has paused a subscriber for so long that the time is not watched. The deadline starts again, until the
    /// end of the pause [sets it](Liveness::set_time_left).
    Unwatched,
}

/// The reason for a *verdict*: the decision to give up a silent peer. It says what this engine did not receive, and
/// does not prove that the peer is dead.
///
/// # When a silent peer is declared dead
///
/// A ready peer stays ready until its connection ends. The engine sends it a *probe* (a heartbeat) every 5 s, and
/// measures its silence in [watched time](crate::manual::liveness#watched-time). These rules hold however often the host
/// turns:
///
/// * **A peer that answers each probe before the host's next turn is never declared dead,** whichever processes are
///   suspended and resumed in between.
/// * **The verdict comes 15.0 s after the last answer,** if the host follows [`next_due`](crate::Engine::next_due).
///   Otherwise it takes 15 s of watched time, and at most four more turns that are 50 ms ([`SECOND_LOOK`]) or more
///   apart. For example, a host that turns every 2 s gains 1 s ([`WATCH_STEP`](crate::WATCH_STEP)) of watched time in
///   each turn. Its 15th turn completes the 15 s, and the verdict comes two turns later, at 34 s.
/// * **A flood from other peers hides no answer.** Before a verdict, the engine checks the peer's socket twice for an
///   unread answer, and a third time if unwatched time passed in between. The final read takes all that had arrived when
///   it began, and may need many turns. It runs no handler, so from a peer without flow control it reads only one
///   [share](crate::manual::contract#fairness) beyond what the host has handled.
/// * **A flood keeps no dead peer alive.** Input that arrives during the final read does not prolong that read. libzmq
///   does not count what has arrived, so there the read ends when the peer has no more input, or after 131,072 of its
///   records.
/// * **Watched time does not cover libzmq's I/O thread,** which carries the probes and answers. If that thread gets no
///   processor time for 15 s while the host turns, the engine can declare a healthy peer dead. The direct
///   [`Transport`](crate::Transport) has no such thread.
///
/// The same rules apply to publishers, whose records take the place of answers.
/// [Contract §2](crate::manual::contract#2-fixed-times) lists what can delay a verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[doc(alias("verdict", "declared dead", "failure detector"))]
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
    /// A mesh node answers probes, but its completion lane, which carries the replies, brought nothing for 15 s of
    /// watched time.
    NoCompletionLane,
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
            Self::NoCompletionLane => "no record on the completion lane for 15 s",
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

/// All checks of one engine.
#[derive(Debug, Default)]
pub(crate) struct Liveness {
    checks: Slab<Check>,
    generation: u32,
    /// The next grid point of each check that sends probes or beacons, and its generation, which puts older checks
    /// first.
    grid: TimerHeap<(ClockTime, u32)>,
    /// The next final read of each check with a deadline.
    final_reads: DeadlineQueue,
}

impl Liveness {
    pub(crate) fn reserve(&mut self, count: usize) {
        self.checks.reserve(count);
        self.grid.reserve(count);
        self.final_reads.reserve(count);
    }

    /// Adds a check for a connection that became ready. The check's deadline and its grid points count from
    /// now. The caller must send the returned probe at once.
    pub(crate) fn begin(&mut self, owner: u32, moment: &Moment) -> (CheckKey, u64) {
        let key = self.insert(owner, Duty::Probe(Probe::Answered), moment);
        (key, self.checks[key.index as usize].probe())
    }

    /// Adds a check for a remote publisher whose first valid record arrived. The check's deadline starts now.
    pub(crate) fn begin_passive(&mut self, owner: u32, moment: &Moment) -> CheckKey {
        self.insert(owner, Duty::Hear, moment)
    }

    /// Adds a check for the completion lane of a pair that became ready. The caller must end it with that of the
    /// `probes`.
    pub(crate) fn begin_lane(&mut self, owner: u32, probes: CheckKey, moment: &Moment) -> CheckKey {
        self.insert(owner, Duty::Lane(probes.index), moment)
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
    /// wait for the next final read starts again. So the peer has time to answer.
    pub(crate) fn taken(&mut self, key: CheckKey, moment: &Moment) {
        let Some(check) = self.find_mut(key) else { return };
        let Duty::Probe(probe @ (Probe::Handed { .. } | Probe::Owed { .. })) = check.duty else { return };
        let at_once = matches!(probe, Probe::Handed { .. });
        check.probed = check.probed.saturating_add(1);
        check.duty = Duty::Probe(Probe::Taken { at_once });
        if check.suspected.is_some() && !at_once && check.probed == PROBES_BEFORE_VERDICT {
            self.suspect(key.index, moment);
        }
    }

    /// Notes that the transport refused the probe. The probe stays queued. In every turn, the caller retries
    /// the probe before receiving records.
    pub(crate) fn refused(&mut self, key: CheckKey) {
        if let Some(check) = self.find_mut(key)
            && let Duty::Probe(Probe::Handed { sent }) = check.duty
        {
            check.duty = Duty::Probe(Probe::Owed { sent });
        }
    }

    /// Returns the id for an extra probe between two grid points. Use this if an answer is needed now. The id
    /// is that of the unanswered probe, or a new one.
    ///
    /// From now on an ACK with this id counts, even if the transport refuses the probe. The extra probe does
    /// not count towards the three probes before a verdict.
    pub(crate) fn probe_now(&mut self, key: CheckKey) -> Option<u64> {
        let check = self.find_mut(key)?;
        match &mut check.duty {
            Duty::Beacon | Duty::Hear | Duty::Lane(_) => return None,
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

    /// Handles a sign of life of a remote publisher or a completion lane.
    pub(crate) fn heard(&mut self, key: CheckKey, moment: &Moment) {
        let deadline = moment.watched.plus(PEER_DEADLINE);
        if self.find(key).is_some_and(|check| check.duty.is_passive() && check.deadline < deadline) {
            self.rearm(key.index, moment);
        }
    }

    /// Gives a remote publisher this much time until its deadline, after a time in which its socket was not read.
    pub(crate) fn set_time_left(&mut self, key: CheckKey, left: Duration, moment: &Moment) {
        if self.find(key).is_some() {
            self.arm(key.index, left, moment);
        }
    }

    /// Returns the earliest grid point.
    pub(crate) fn probes_at(&self) -> Option<ClockTime> {
        self.grid.first().map(|((at, _), _)| at)
    }

    /// Returns the next probe or beacon to send. The earliest grid point has `waited` so long since the first turn that
    /// could have sent its probe.
    pub(crate) fn next_due(&mut self, moment: &Moment, waited: Duration) -> Option<Due> {
        let ((point, generation), index) = self.grid.first().filter(|((at, _), _)| *at <= moment.now)?;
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

    pub(crate) fn final_reads(&self) -> &DeadlineQueue {
        &self.final_reads
    }

    /// Takes the next final read that is due, after the probes of the turn. The first makes a suspect, the second a
    /// verdict.
    ///
    /// `final_read` gets the owner, and whether it goes on with a final read that has [begun](FinalRead::Begun).
    pub(crate) fn judge(
        &mut self,
        moment: &Moment,
        final_read: impl FnOnce(u32, bool) -> FinalRead,
    ) -> Option<Due> {
        let (index, has_begun) = self.final_reads.next(moment.watched)?;
        // A lane is silent, too, if no probe reaches the peer. Then only the probes may decide.
        let is_late = |probes: u32| self.checks[probes as usize].deadline.since(moment.watched) <= LATE;
        if matches!(self.checks[index as usize].duty, Duty::Lane(probes) if is_late(probes)) {
            self.rearm(index, moment);
            return None;
        }
        let check = &mut self.checks[index as usize];
        let (owner, seen) = (check.owner, final_read(check.owner, has_begun));
        if seen == FinalRead::Unwatched {
            self.rearm(index, moment);
            return None;
        }
        // The second final read covers all that the first would, so only the first need not be complete.
        if seen == FinalRead::Begun && check.suspected.is_some() {
            return None;
        }
        // If unwatched time lies between two final reads, the whole process may have been stopped, and libzmq's I/O
        // thread may still have the answer. So the final read is repeated, but only a limited number of times, so that
        // a host with only slow turns gets its verdicts, too.
        let is_watched = check.suspected.is_some_and(|at| at >= moment.watching_since);
        check.final_reads = check.final_reads.saturating_add(u8::from(!is_watched));
        if (is_watched || check.final_reads >= FINAL_READS_ACROSS_GAPS) && check.may_be_judged(moment.watched)
        {
            let silence = check.silence(seen);
            self.remove(index);
            return Some(Due::Verdict { owner, silence });
        }
        let key = CheckKey { index, generation: check.generation };
        let probe = check.lacking_probe(moment).map(|id| Due::Probe { key, owner, id, missed: None });
        self.suspect(index, moment);
        probe
    }

    /// Makes a check a suspect after a final read without evidence. The wait for the next final read starts now.
    fn suspect(&mut self, index: u32, moment: &Moment) {
        self.checks[index as usize].suspected = Some(moment.now);
        self.final_reads.set(index, moment.watched.plus(SECOND_LOOK));
    }

    fn insert(&mut self, owner: u32, duty: Duty, moment: &Moment) -> CheckKey {
        self.generation = if self.generation == GENERATION_MAX { 1 } else { self.generation + 1 };
        let index = self.checks.insert(Check {
            deadline: moment.watched.plus(PEER_DEADLINE),
            suspected: None,
            delay: Duration::ZERO,
            generation: self.generation,
            sequence: 0,
            owner,
            duty,
            probed: 0,
            missed: 0,
            refused: false,
            final_reads: 0,
        });
        if !duty.is_passive() {
            self.grid.set(index as u32, (moment.now.plus(CHECK_INTERVAL), self.generation));
        }
        if duty != Duty::Beacon {
            self.rearm(index as u32, moment);
        }
        CheckKey { index: index as u32, generation: self.generation }
    }

    /// Returns a check's progress, for snapshots.
    pub(crate) fn standing(&self, key: CheckKey, moment: &Moment) -> Option<Standing> {
        let check = self.find(key)?;
        let asks = match check.duty {
            Duty::Probe(Probe::Answered) | Duty::Beacon | Duty::Hear | Duty::Lane(_) => 0,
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

    /// Handles evidence: restarts the deadline and clears a suspicion.
    fn rearm(&mut self, index: u32, moment: &Moment) {
        self.arm(index, PEER_DEADLINE, moment);
    }

    /// Sets the deadline, and the first final read just before it.
    #[inline]
    fn arm(&mut self, index: u32, left: Duration, moment: &Moment) {
        let check = &mut self.checks[index as usize];
        check.deadline = moment.watched.plus(left);
        check.suspected = None;
        check.final_reads = 0;
        self.final_reads.set(index, moment.watched.plus(left.saturating_sub(SECOND_LOOK)));
    }

    fn remove(&mut self, index: u32) {
        self.grid.remove(index);
        self.final_reads.remove(index);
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
