//! A probe, a ping, a verdict or the stop at a deadline is at most 500 ms late, counted from the first turn that could have done
//! it. Each mode checks that no healthy peer is lost.

use std::collections::BTreeMap;
use std::time::Duration;

use mio::tcp;
use wakeful::{ConnectionStatus, Engine, HostState, RouteState};

use super::ordered::Ordered;
use super::{Source, Turn, WAIT_MAX, process, require};
use crate::node::{MILLI, PEER_DEADLINE, SECOND};

const LATE_MAX: u64 = 500 * MILLI;
/// The time between two probes, and between two pings.
const PROBES_APART: u64 = 5 * SECOND;
const PINGS_APART: u64 = SECOND;
/// The time between two looks at the connections while work is left.
const LOOKS_APART: u64 = 50 * MILLI;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Duty {
    /// With the number of earlier probes that are not answered.
    Probe(u8),
    Verdict,
    Ping,
}

#[derive(Debug, Default)]
pub(super) struct Alive {
    looked_at: u64,
    /// Whether a write has found no room since then.
    was_refused: bool,
    /// Since when each turn has left work.
    left_since: Option<u64>,
    /// The longest time for which that can have delayed a probe. It postpones the verdict equally.
    delay_max: u64,
    /// What was due and not done at that look, and the time of the first look that found it so.
    late: BTreeMap<(Source, Duty), u64>,
    /// How many bytes each session has written, and the time of the first look that found as many.
    written: BTreeMap<Source, (usize, u64)>,
}

impl Alive {
    pub(super) fn check(
        &mut self,
        turn: &Turn<'_>,
        engine: &Engine,
        stop_at: Option<u64>,
        known: &Ordered,
    ) -> Result<(), String> {
        let at = turn.at;
        if let Some(until) = stop_at.filter(|_| !known.has_stopped) {
            let latest = until + if turn.budget.is_strict { WAIT_MAX } else { 0 };
            // Subscribers get time to read the last write.
            let is_closing = || at < until + LATE_MAX && engine.snapshot().host == HostState::Stopped;
            require(at < latest || turn.budget.is_strict && is_closing(), || {
                format!("the engine has not stopped {} ns after its deadline", at - until)
            })?;
        }
        let left_since = self.left_since.unwrap_or(at);
        self.delay_max = self.delay_max.max((at - left_since).min(LATE_MAX + turn.gap));
        self.left_since = turn.report.work_left.then_some(left_since);
        self.was_refused |= turn.tally.refused > 0;
        // The work of a stall falls due all at once, and its wait begins anew.
        if turn.gap > SECOND {
            self.late.clear();
        }
        if at < self.looked_at + if turn.report.work_left { LOOKS_APART } else { SECOND / 2 } {
            return Ok(());
        }
        self.looked_at = at;
        let due: Vec<_> = self.peers(engine).into_iter().chain(self.sessions(turn, known)).collect();
        self.late = due
            .into_iter()
            .map(|duty| (duty, self.late.get(&duty).copied().unwrap_or(turn.last_at)))
            .collect();
        let most = |duty| LATE_MAX + if duty == Duty::Verdict { self.delay_max } else { 0 };
        match self.late.iter().find(|((_, duty), since)| at >= **since + most(*duty)) {
            Some(((source, duty), since)) => {
                Err(format!("{duty:?} of {source:?} has waited {} ns", at - since))
            }
            None => Ok(()),
        }
    }

    /// Returns the probes and verdicts that are due.
    fn peers(&mut self, engine: &Engine) -> Vec<(Source, Duty)> {
        let is_full = |end: &tcp::End| end.process == process() && end.is_held && !end.output.is_empty();
        let is_blocked = std::mem::take(&mut self.was_refused) || tcp::with(|it| it.ends.iter().any(is_full));
        let duty = |status: &ConnectionStatus| {
            let nanos = |time: Option<Duration>| time.map(|time| time.as_nanos() as u64);
            let left = nanos(status.deadline_left).filter(|_| status.state == RouteState::Ready)?;
            let duty = match status.asks {
                0 if left + PROBES_APART <= PEER_DEADLINE && !is_blocked => Duty::Probe(0),
                1 if nanos(status.asked_ago)? >= PROBES_APART && !is_blocked => Duty::Probe(1),
                // Without credit, an answer can lie behind a backlog. And the third probe may wait for room.
                3.. if left == 0 && status.has_flow_control && !is_blocked => Duty::Verdict,
                _ => return None,
            };
            Some((Source::Peer(status.peer.connection()), duty))
        };
        engine.snapshot().connections.iter().filter_map(duty).collect()
    }

    /// Returns the pings that are due: those of the accepted sessions that have room, and have written nothing for their time.
    fn sessions(&mut self, turn: &Turn<'_>, known: &Ordered) -> Vec<(Source, Duty)> {
        let written = |(source, socket): (Source, usize)| {
            let bytes = tcp::with(|network| {
                let (own, peer) = (&network.ends[socket], &network.ends[socket ^ 1]);
                (own.is_open() && own.output.is_empty()).then_some(peer.arrived)
            })?;
            let same = self.written.get(&source).filter(|(before, _)| *before == bytes);
            Some((source, same.copied().unwrap_or((bytes, turn.last_at))))
        };
        self.written = known.accepted().filter_map(written).collect();
        let silent = self.written.iter().filter(|(_, (_, since))| turn.at >= since + PINGS_APART);
        silent.map(|(source, _)| (*source, Duty::Ping)).collect()
    }
}
