//! Checks that the host gets what had arrived before a request's time-out and before a subscriber's drain ends.
//! `drains.rs` checks that drain against all that was queued. `sessions/backlog.rs` has the same for time-outs; `ends.rs` and `promises/alive.rs` for verdicts.

use std::collections::BTreeMap;

use wakeful::{Engine, LostReason};

use super::{Known, Seen};
use crate::ledger::Way;
use crate::network;

/// What the host knew when a deadline had passed.
#[derive(Debug, Clone, Default)]
pub struct Passed {
    /// For each end of a connection, the number in the last reply or published record that had arrived.
    arrived: BTreeMap<usize, u64>,
}

impl Seen {
    /// Notes the deadlines that have passed before a turn. A pause holds back replies, and their time-outs wait for nothing.
    pub fn note_deadlines(&mut self, engine: &Engine, is_paused: bool, leaves_by: Option<u64>) {
        let at = self.last_turn.unwrap_or_default();
        let mut arrived = BTreeMap::new();
        for (request, asked) in self.requests.iter_mut().filter(|(_, asked)| asked.until <= at) {
            let Way::Call { to, .. } = asked.way else { continue };
            if asked.passed.is_none() && engine.peer_of_request(*request).is_some() {
                let arrived = arrived.entry(to).or_insert_with(|| network::arrived(self.number, to)).clone();
                asked.passed = Some(Passed { arrived });
            }
            if let Some(passed) = asked.passed.as_mut().filter(|_| is_paused) {
                passed.arrived.clear();
            }
        }
        let may_wait =
            leaves_by.is_some_and(|by| at < by) && self.unfiltered.is_empty() && self.refiltered.is_empty();
        for known in self.publishers.values_mut() {
            if !may_wait {
                known.drain = None;
            } else if self.drain_takes_until.is_some() {
                known.drain = Some(Passed { arrived: network::arrived(self.number, known.node) });
            }
        }
        // No filter is cancelled before the first turn after that time.
        self.drain_takes_until.take_if(|until| at >= *until);
    }

    /// Checks that a request has timed out behind the replies that had arrived.
    pub(super) fn timed_out(&mut self, number: u64, passed: Option<&Passed>) {
        let waits = |reply: u64| self.requests.values().any(|it| it.number == reply && !it.is_cancelled);
        let mut arrived = passed.into_iter().flat_map(|it| it.arrived.values().copied());
        if let Some(reply) = arrived.find(|reply| *reply == number || waits(*reply)) {
            self.fail(format!("request {number} timed out, though the reply to {reply} had arrived before"));
        }
    }

    /// Checks that a subscriber that has stopped before its deadline has got what had arrived.
    pub(super) fn publisher_lost(&mut self, known: &Known, reason: LostReason) {
        let Some(drain) = known.drain.as_ref().filter(|_| reason == LostReason::Stopped) else { return };
        let end = tap::with(|tap| tap.evidence(self.number, known.node).end);
        if let Some(last) = drain.arrived.get(&end).filter(|last| known.last_number < **last) {
            self.fail(format!("the drain has ended without record {last}, which had arrived before it"));
        }
    }
}
