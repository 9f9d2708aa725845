//! Checks the ends that a host hears of: of a connection, of a drain, and of its engine.

use std::mem::take;

use tap::Evidence;
use wakeful::{Counters, Engine, LostReason, Outbox, Peer, Silence};

use super::{Known, Seen};
use crate::fuzz::FUZZER;
use crate::ledger;
use crate::names::number_of;
use crate::network;
use crate::node::{MILLI, PEER_DEADLINE, SECOND, has_credit};
use crate::plain_server::PLAIN_SERVER;

/// The watched time from the last evidence to a verdict, with some tolerance.
const DEADLINE: u64 = PEER_DEADLINE - 100 * MILLI;

/// The drain of one registration.
#[derive(Debug, Clone, Copy)]
pub struct Drain {
    /// Its deadline, on the host's clock.
    pub until: u64,
    /// What its event said, once that has come.
    pub is_complete: Option<bool>,
    /// Whether a connection has ended since it began, with unhandled records or with a verdict that may have left some unread.
    pub has_lost: bool,
    /// Whether it has just ended as incomplete, early and without such a loss. Only a refused message explains that.
    pub is_cut_short: bool,
}

/// What a host could know of a silent peer in one turn.
#[derive(Debug, Clone, Copy)]
pub struct Moment {
    evidence: Evidence,
    completion_read: Option<u64>,
    is_unread: bool,
    watched: u64,
    has_slept: bool,
}

impl Known {
    /// Notes that the peer is gone. Returns what was known before.
    pub(super) fn go(&mut self) -> Self {
        let before = self.clone();
        self.is_gone = true;
        before
    }
}

impl Seen {
    /// Notes a verdict, and checks it against the evidence that really passed (contract §2). The check of the
    /// 15 s tolerates 0.1 s less.
    pub fn lost(&mut self, known: &Known, reason: LostReason) {
        if reason == LostReason::Protocol && known.is_ready && known.node < PLAIN_SERVER {
            self.fail(format!("node {} has broken the protocol", known.node));
        }
        let LostReason::Silence(silence) = reason else {
            self.ends.extend((known.is_ready && !known.is_gone).then_some((known.node, reason.name())));
            return;
        };
        if let Some(drain) = &mut self.drain {
            drain.has_lost |= silence != Silence::NoAnswer && !has_credit(self.number, known.node);
        }
        let now = self.moment_of(known);
        let is_right = |moment: &&Moment| self.objection(known, silence, **moment).is_none();
        let moment = known.past_deadline.iter().find(is_right).copied().unwrap_or(now);
        self.verdicts.push((known.node, reason.name(), moment.evidence.was_full || now.evidence.was_full));
        if let Some(wrong) = self.objection(known, silence, moment) {
            self.fail(format!("the verdict {silence:?} on node {} came {wrong}: {moment:?}", known.node));
        }
    }

    fn moment_of(&self, known: &Known) -> Moment {
        // The next connection can begin in the turn of a verdict. No verdict comes so soon after a beginning.
        let since = self.watched.max(known.watched_at_ready + DEADLINE);
        let evidence = tap::with(|tap| {
            let earlier = tap.earlier_evidence(self.number, known.node, since);
            earlier.unwrap_or(tap.evidence(self.number, known.node))
        });
        Moment {
            evidence,
            completion_read: tap::with(|tap| tap.completion_read(self.number, known.node, &evidence)),
            is_unread: network::has_unread(&evidence),
            watched: self.watched,
            has_slept: self.has_slept,
        }
    }

    /// Notes whether a turn has left work. If so, it may have come to a verdict whose event still waits.
    pub fn turned(&mut self, has_work_left: bool) {
        self.behind_since = has_work_left.then(|| self.watched_at_event());
        let (mut connections, mut publishers) = (take(&mut self.connections), take(&mut self.publishers));
        for known in connections.values_mut().chain(publishers.values_mut()) {
            if !has_work_left {
                // A verdict may rest on a recent look, and input that has arrived since then does not postpone it.
                known.past_deadline.retain(|moment| moment.watched + 50 * MILLI > self.watched);
            } else if self.watched >= known.watched_at_ready + DEADLINE {
                let moment = self.moment_of(known);
                let oldest = moment.evidence.watched.min(moment.completion_read.unwrap_or(u64::MAX));
                let is_past = moment.watched >= oldest + DEADLINE;
                known.past_deadline.extend(is_past.then_some(moment));
            }
        }
        (self.connections, self.publishers) = (connections, publishers);
    }

    /// Returns what would be wrong with a verdict at this moment.
    fn objection(&self, known: &Known, silence: Silence, moment: Moment) -> Option<&'static str> {
        let Moment { evidence, completion_read, is_unread, watched, has_slept } = moment;
        // A pause or the peer's own backlog can hold back an ACK that has arrived (contract §3). Then only the
        // time since the connection became ready counts.
        let is_held_back = matches!(silence, Silence::NoAnswerPaused | Silence::NoAnswerUnread)
            && !has_credit(self.number, known.node);
        let evidence_at = match silence {
            Silence::NoCompletionLane => completion_read.unwrap_or(watched),
            _ if is_held_back => 0,
            _ => evidence.watched,
        };
        let watched = watched - known.watched_at_ready.max(evidence_at);
        let wrong = match silence {
            _ if known.node == FUZZER => return None,
            _ if watched < DEADLINE => "less than 15 s of watched time after the last evidence",
            // A sleep adds at most 1 s of watched time. So this much takes two sleeps after the first look.
            _ if has_slept && watched < DEADLINE + 2 * SECOND => "in the first turn after a sleep",
            Silence::NoAnswer | Silence::NoRecord if is_unread => "though evidence was unread",
            Silence::NoAnswerPaused if !is_held_back => "though the peer has credit",
            Silence::NoAnswerUnread if !is_held_back && is_unread => {
                "though the ACK of a peer with credit was unread"
            }
            Silence::NoAnswer if evidence.probes < 3 => "after fewer than 3 probes",
            Silence::NoCompletionLane if !has_credit(self.number, known.node) => {
                "though the peer has no credit"
            }
            Silence::NotAskable if !evidence.was_full => "though the queue was never full",
            _ => return None,
        };
        Some(wrong)
    }

    /// Checks the early event at the end of a transport. `known` is its peer before the event. That of a publisher gives no
    /// reason, which may still lie behind its records.
    pub(super) fn disconnected(&mut self, known: Option<Known>, reason: Option<LostReason>) {
        match (known.filter(|known| !known.is_gone), reason) {
            (Some(known), Some(reason)) => self.lost(&known, reason),
            (Some(known), None) => self.ends.extend(known.is_ready.then_some((known.node, "disconnected"))),
            _ => self.fail("a peer was disconnected twice, or outside its connection".into()),
        }
    }

    /// Checks the last account of a connection.
    pub(super) fn check_delivery(&mut self, peer: &Peer) {
        let (source, delivery) = (self.source(peer), peer.delivery().expect("a lost peer has its account"));
        let confirmed = peer.confirmed().expect("a lost peer has its account");
        self.book(|ledger, _| ledger.check_delivery(source, delivery, confirmed));
        if let Some(drain) = &mut self.drain {
            drain.has_lost |= peer.unhandled() > Some(0);
        }
        self.unconfirmed.extend((!delivery.is_confirmed()).then(|| number_of(peer.rid())));
    }

    /// Checks the event at the end of a registration's drain.
    pub(super) fn drained(&mut self, is_complete: bool, outbox: &Outbox<'_>) {
        self.note(format_args!("drained, complete: {is_complete}"));
        let Some(drain) = self.drain.as_mut().filter(|drain| drain.is_complete.is_none()) else {
            if !std::mem::take(&mut self.has_stale_drain) {
                self.fail("a drain ended twice, or had not begun".into());
            }
            return;
        };
        drain.is_complete = Some(is_complete);
        drain.is_cut_short =
            !is_complete && !drain.has_lost && self.last_turn.unwrap_or_default() < drain.until;
        // A peer whose transport has ended waits for nothing, although the host may hear of that only later.
        if is_complete && self.deferred.iter().any(|it| outbox.is_ready(it.connection)) {
            self.fail("a drain is complete, but a confirmation is still deferred".into());
        }
    }

    /// Checks that each record that a publisher has accepted for a subscriber has reached that subscriber's socket whole,
    /// or is counted as dropped, and none is both. Unless `is_done`, some may still wait.
    ///
    /// A publisher that retains may also write a record that it has counted as dropped, and one for each topic of each subscription.
    pub fn check_copies(&mut self, dropped: u64, is_done: bool) {
        let written =
            tap::with(|tap| tap.departures.published.get(&self.number).copied()).unwrap_or_default();
        let subscribed =
            tap::with(|tap| tap.departures.subscribed.get(&self.number).copied()).unwrap_or_default();
        let is_too_many = if self.is_retaining {
            written > self.copies + subscribed
        } else {
            written + dropped > self.copies
        };
        if is_too_many || is_done && written + dropped < self.copies {
            let copies = self.copies;
            self.fail(format!(
                "of {copies} records for subscribers, {written} were written and {dropped} count as dropped"
            ));
        }
    }

    /// Checks that the counters cover each request that the last turn has passed over without another reason.
    pub fn check_shed(&mut self, engine: &Engine) {
        let passed = ledger::with(|ledger| std::mem::take(&mut ledger.presumed_shed));
        self.presumed_shed += passed;
        if passed > 0 {
            let (presumed, counters) = (self.presumed_shed, engine.snapshot().counters);
            if presumed > counters.requests_shed + counters.requests_expired {
                self.fail(format!("{presumed} requests were passed over, but the engine has {counters:?}"));
            }
        }
    }

    /// Checks that the counters of a stopped engine cover each call that it has read, and that its host has not got.
    pub fn check_counters(&mut self, counters: &Counters) {
        let read = tap::with(|tap| tap.departures.calls_read.get(&self.number).copied());
        let missing = (read.unwrap_or_default() + self.calls_to_itself).saturating_sub(self.calls_got);
        let shed = counters.requests_shed + counters.requests_expired;
        if missing > counters.unhandled + counters.work_refused + counters.unadmitted + shed {
            self.fail(format!("{missing} calls were read and not handled, but the engine has {counters:?}"));
        }
    }
}
