//! Checks that the host gets what had arrived before a request's time-out and before a subscriber's drain ends, and that later records
//! do not prolong that drain. `sessions/backlog.rs` has the same for time-outs; `ends.rs` and `promises/alive.rs` for verdicts.

use std::collections::BTreeMap;

use mio::tcp;
use wakeful::{Engine, LostReason, Transport};

use super::{Known, Seen};
use crate::ledger::Way;
use crate::network;
use crate::node::SECOND;

/// A drain has its mark within so much watched time and so many turns, and then ends as soon when all before it is handled.
const DRAIN_SPAN: (u64, u64) = (SECOND, 100);
/// A drain takes further marks behind so many bytes or half a socket, and on libzmq behind half a queue.
const FULL_BYTES: usize = 32 << 10;

/// What the host knew when a deadline had passed.
#[derive(Debug, Clone, Default)]
pub struct Passed {
    /// The watched time and the number of the turn.
    since: (u64, u64),
    /// For each end of a connection, the number in the last reply or published record that had arrived.
    arrived: BTreeMap<usize, u64>,
    /// How many bytes of its publisher the subscriber had read.
    read: usize,
    /// The number from which on published records are later than the mark.
    later: Option<u64>,
}

fn is_after(since: (u64, u64), now: (u64, u64)) -> bool {
    now.0 >= since.0 + DRAIN_SPAN.0 && now.1 >= since.1 + DRAIN_SPAN.1
}

impl Seen {
    /// Notes the deadlines that have passed before a turn. A pause holds back replies, and their time-outs wait for nothing.
    pub fn note_deadlines(&mut self, engine: &Engine, is_paused: bool, leaves_by: Option<u64>) {
        self.turns += 1;
        let (at, now) = (self.last_turn.unwrap_or_default(), (self.watched, self.turns));
        let mut arrived = BTreeMap::new();
        for (request, asked) in self.requests.iter_mut().filter(|(_, asked)| asked.until <= at) {
            let Way::Call { to, .. } = asked.way else { continue };
            if asked.passed.is_none() && engine.peer_of_request(*request).is_some() {
                let arrived = arrived.entry(to).or_insert_with(|| network::arrived(self.number, to)).clone();
                asked.passed = Some(Passed { since: now, arrived, ..Passed::default() });
            }
            if let Some(passed) = asked.passed.as_mut().filter(|_| is_paused) {
                passed.arrived.clear();
            }
        }
        let may_wait =
            leaves_by.is_some_and(|by| at < by) && self.unfiltered.is_empty() && self.refiltered.is_empty();
        let is_direct = network::transport() == Transport::Direct;
        let full_bytes = FULL_BYTES.min(tcp::with(|network| network.buffer_bytes) / 2);
        for known in self.publishers.values_mut() {
            known.drain = known.drain.take().filter(|_| may_wait);
            if !may_wait {
                continue;
            }
            let end = tap::with(|tap| tap.evidence(self.number, known.node).end);
            let bytes = tcp::with(|network| {
                network.ends.get(end).map(|it| (it.arrived - it.input.len(), it.arrived))
            });
            let ((read, all), arrived) =
                (bytes.unwrap_or_default(), network::arrived(self.number, known.node));
            let last = arrived.get(&end).copied();
            let drain = known.drain.get_or_insert(Passed { since: now, read, ..Passed::default() });
            if self.drain_takes_until.is_some() {
                drain.arrived = arrived;
            }
            let is_marked = is_direct && is_after(drain.since, now) && all < drain.read + full_bytes;
            drain.later = drain.later.or(last.filter(|_| is_marked).map(|last| last + 1));
        }
        // No mark is set before the first turn after that time.
        self.drain_takes_until.take_if(|until| at >= *until);
        // While one publisher's backlog is handled, the others have their shares.
        let is_done = |known: &Known| {
            known.drain.as_ref().and_then(|it| it.later).is_some_and(|later| known.last_number + 1 >= later)
        };
        if self.publishers.is_empty() || !self.publishers.values().all(is_done) {
            self.drain_needed_at = now;
        } else if is_after(self.drain_needed_at, now) {
            self.fail("the drain goes on, though all that had arrived is handled".into());
        }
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
