//! The state of a single check, and the rules that need only that state. A check is for a connection, a
//! remote publisher or a beacon.

use super::{CHECK_INTERVAL, FinalRead, PEER_DEADLINE, SECOND_LOOK, Silence};
use crate::clock::{ClockTime, Moment, WatchTime};
use std::time::Duration;

/// A verdict needs this many probes without an answer (contract §2). `Check::lacking_probe` sends an extra probe
/// for a skipped grid point. That probe counts, too. An extra probe of `Liveness::probe_now` does not count.
pub(super) const PROBES_BEFORE_VERDICT: u8 = (PEER_DEADLINE.as_secs() / CHECK_INTERVAL.as_secs()) as u8;
// A check fits one cache line.
const _: () = assert!(size_of::<Check>() <= 64);

/// The state of a connection's outstanding probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Probe {
    /// No probe is outstanding.
    Answered,
    /// The caller has the probe and has not yet reported whether the transport took it. `sent`: the same id
    /// was sent before.
    Handed { sent: bool },
    /// The transport has not taken the probe yet. It refused the probe in every turn so far, or has not been
    /// asked. `sent`: the same id was sent before.
    Owed { sent: bool },
    /// The transport took the probe. `Liveness::probe_now` also sets this state for a new probe, before the
    /// transport is asked. The transport may have refused such a probe. `at_once`: the transport took the
    /// probe in the turn of the grid point.
    Taken { at_once: bool },
}

/// A check's task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Duty {
    /// Sends a beacon at each grid point.
    Beacon,
    /// Waits for a publisher's records.
    Hear,
    /// Waits for records on a completion lane. The probes of the check at this index cause them, and both checks end
    /// together.
    Lane(u32),
    /// Probes a connection at each grid point and waits for the answers.
    Probe(Probe),
}

impl Duty {
    pub(super) fn is_passive(self) -> bool {
        matches!(self, Self::Hear | Self::Lane(_))
    }
}

/// The state of a check.
#[derive(Debug)]
pub(super) struct Check {
    /// The earliest watched time at which this check can get a verdict.
    pub(super) deadline: WatchTime,
    /// The time at which the wait for the next final read started. Set after a final read that found no evidence. The
    /// check is a suspect exactly while this is set.
    pub(super) suspected: Option<ClockTime>,
    /// How long the first unanswered probe waited for this engine's budget. The peer gets that much more time.
    pub(super) delay: Duration,
    pub(super) generation: u32,
    /// The number of this check's newest probe id. Each new id gets the next number.
    pub(super) sequence: u32,
    pub(super) owner: u32,
    pub(super) duty: Duty,
    /// Since the last evidence: the number of probes that count towards a verdict. Saturates.
    pub(super) probed: u8,
    /// Since the last evidence: the number of probes that stayed unanswered for a whole watched interval.
    /// Saturates.
    pub(super) missed: u8,
    /// Since the last evidence: whether some probe was still unsent at the next grid point, because the
    /// transport had refused it.
    pub(super) refused: bool,
    /// Since the last evidence: the number of final reads that count. The first counts. A later one counts only if
    /// unwatched time lies between it and the one before. Without unwatched time, the second is enough for a verdict
    /// and needs no count.
    pub(super) final_reads: u8,
}

impl Check {
    /// Returns the id of the outstanding probe. The id contains the generation of this check, and no two
    /// checks have the same generation. So ids of different connections never match.
    pub(super) fn id(&self) -> u64 {
        u64::from(self.generation) << 32 | u64::from(self.sequence)
    }

    /// Hands out the probe of a grid point. Returns the id of the unanswered probe, or a new one.
    pub(super) fn probe(&mut self) -> u64 {
        let sent = match self.duty {
            Duty::Probe(Probe::Taken { .. } | Probe::Owed { sent: true } | Probe::Handed { sent: true }) => {
                true
            }
            Duty::Probe(Probe::Owed { sent: false } | Probe::Handed { sent: false }) => false,
            Duty::Probe(Probe::Answered) | Duty::Beacon | Duty::Hear | Duty::Lane(_) => {
                self.sequence = self.sequence.wrapping_add(1).max(1);
                false
            }
        };
        self.duty = Duty::Probe(Probe::Handed { sent });
        self.id()
    }

    /// Closes the interval that ends at the grid point `point`, and counts what happened to its probe. If
    /// the host must be warned, returns how many probes were missed.
    pub(super) fn close_point(&mut self, point: ClockTime, watching_since: ClockTime) -> Option<u8> {
        match self.duty {
            Duty::Probe(Probe::Owed { .. } | Probe::Handed { .. }) => {
                self.probed = self.probed.saturating_add(1);
                self.refused = true;
                None
            }
            Duty::Probe(Probe::Taken { at_once: true })
                if watching_since.plus(CHECK_INTERVAL) <= point
                    && (self.probed > 1 || self.delay < SECOND_LOOK) =>
            {
                self.missed = self.missed.saturating_add(1);
                (self.missed < PROBES_BEFORE_VERDICT).then_some(self.missed)
            }
            _ => None,
        }
    }

    /// Hands out an extra probe if the deadline has passed with too few. Long gaps between turns skip grid points and
    /// cause this. It counts towards the verdict once the transport takes it, and never counts as missed.
    pub(super) fn lacking_probe(&mut self, moment: &Moment) -> Option<u64> {
        let Duty::Probe(last @ (Probe::Answered | Probe::Taken { .. })) = self.duty else { return None };
        (moment.watched >= self.deadline && self.probed < PROBES_BEFORE_VERDICT).then(|| {
            let id = self.probe();
            self.duty = Duty::Probe(Probe::Owed { sent: last != Probe::Answered });
            id
        })
    }

    pub(super) fn may_be_judged(&self, watched: WatchTime) -> bool {
        watched >= self.deadline.plus(self.delay)
            && (self.duty.is_passive() || self.probed >= PROBES_BEFORE_VERDICT)
    }

    pub(super) fn silence(&self, final_read: FinalRead) -> Silence {
        match final_read {
            _ if self.duty == Duty::Hear => Silence::NoRecord,
            _ if self.duty.is_passive() => Silence::NoCompletionLane,
            _ if self.refused => Silence::NotAskable,
            FinalRead::Paused => Silence::NoAnswerPaused,
            FinalRead::Unread => Silence::NoAnswerUnread,
            FinalRead::Empty | FinalRead::Begun | FinalRead::Unwatched => Silence::NoAnswer,
        }
    }
}
