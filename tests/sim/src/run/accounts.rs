//! Says when the ledger's records are due, and checks what the engines owe for them: answers, confirmations,
//! cancellations and credit.

use wakeful::{ConnectionStatus, Engine, RouteState};

use super::checks::{ARRIVAL_MAX, BACKLOG};
use super::draws::Theme;
use super::{BEACONS, Run};
use crate::host::Role;
use crate::ledger::{self, Source, Way};
use crate::network;
use crate::node::{Node, SECOND, has_credit};
use crate::setup::Bound;

/// A request that a host answers within this time must get its reply.
const ANSWER_MAX: u64 = 10 * SECOND;
/// The longest time until the receiver of a request knows that it is cancelled.
const CANCEL_MAX: u64 = 5 * SECOND;
/// The longest time until a publisher knows a filter.
const FILTER_MAX: u64 = 5 * SECOND;
/// The longest time for which an idle lane keeps more than its first window.
const IDLE_MAX: u64 = 20 * SECOND;
/// The most bytes that a record has in a queue beside its payload.
const HEAD_MAX: u64 = 64 + 4 * 255;
/// The first window of a lane.
const WINDOW_MIN: u64 = 64 << 10;

/// Returns the number of lanes to each peer of a node.
fn lanes(node: &Node) -> u64 {
    if matches!(node.role, Role::Mesh { .. }) { 2 } else { 1 }
}

impl Run {
    /// Checks what a host has noted about its records in a turn or a step.
    pub(super) fn judge_accounts(&mut self, at: usize) {
        let Node { slept, woke_at, .. } = self.nodes[at];
        for on in std::mem::take(&mut self.nodes[at].seen.unconfirmed) {
            // A host that retires a peer, for up to 15 s, waits only 2 s for that peer's own last calls.
            let unlisted_at = self.nodes.get(on).and_then(|peer| peer.unlisted_at.get(&at));
            let has_overslept = slept >= 2 * SECOND
                && self.now < woke_at + SECOND
                && unlisted_at.is_some_and(|since| since + 15 * SECOND + slept >= woke_at);
            // A retirement first waits for the requests of both ends, and a slow answer can use up its 15 s.
            let is_used_up = |host: usize, peer: usize| {
                self.nodes.get(host).zip(self.nodes.get(peer)).is_some_and(|(one, other)| {
                    one.style.answers_after.max(other.style.answers_after) >= ANSWER_MAX
                        && one.unlisted_at.get(&peer).is_some_and(|since| {
                            (15 * SECOND..16 * SECOND + slept).contains(&(self.now - since))
                        })
                })
            };
            if matches!(self.theme, Theme::Rollout | Theme::Pauses | Theme::Changes)
                && !(is_used_up(at, on) || is_used_up(on, at))
                // The time of an orderly end runs on while a gateway holds back its front (contract §5).
                && self.nodes.get(on).is_some_and(|peer| self.now > peer.held_front_at + 2 * SECOND)
                && self.now < self.ends_at
                && !has_overslept
            {
                self.fail(format!(
                    "messages of node {at} to node {on} stayed unconfirmed, though there was time"
                ));
            }
        }
        let seen = &self.nodes[at].seen;
        if self.theme == Theme::Rollout
            && seen.has_stopped
            && !seen.gateway.waiting.is_empty()
            && self.now < self.ends_at
        {
            self.fail(format!(
                "node {at} has left with orders that it did not forward, though there was time"
            ));
        }
        for (number, source) in std::mem::take(&mut self.nodes[at].seen.unanswered) {
            if self.must_answer(source) {
                self.fail(format!(
                    "request {number} of node {at} timed out, though nothing had disturbed it"
                ));
            }
        }
        for (number, to) in std::mem::take(&mut self.nodes[at].seen.shed_early) {
            // A clock that leaps ahead makes a wait seem longer, or a time-out shorter.
            if !self.nodes[at].has_had_wrong_clock && !self.nodes[to].has_had_wrong_clock {
                self.fail(format!(
                    "node {to} has shed request {number} of node {at}, which had hardly waited"
                ));
            }
        }
        for (number, source, since) in std::mem::take(&mut self.nodes[at].seen.uninformed) {
            if self.now > since + CANCEL_MAX && has_credit(source.from, at) && self.is_prompt(source) {
                self.fail(format!(
                    "node {at} has not learned that request {number} is cancelled: {source:?}"
                ));
            }
        }
    }

    /// Checks that each record that is due is handled or counted.
    pub(super) fn check_ledger(&mut self) {
        let due_until = |source: Source, to| match source.way {
            Way::Call { .. } => {
                let time = if self.theme.has_backlogs() || self.is_flooded(source.from) || self.is_flooded(to)
                {
                    BACKLOG
                } else {
                    ARRIVAL_MAX
                };
                // Replies on a half-open completion lane fill their queue, and the calls then wait (contract §3).
                let may_wait =
                    || lanes(&self.nodes[source.from]) > 1 && network::has_half_open(source.from, to);
                (self.is_sound(source, time) && !may_wait()).then(|| self.now.saturating_sub(time))
            }
            Way::Topic { .. } => self.has_counts(source, to).then_some(self.now),
        };
        if let Some(overdue) = ledger::with(|ledger| ledger.overdue(due_until)) {
            self.fail(overdue);
        }
    }

    /// Returns whether a subscriber must have got the last counts of a stream. They come with a beacon, behind the
    /// records.
    fn has_counts(&self, source: Source, to: usize) -> bool {
        let (publisher, subscriber) = (&self.nodes[source.from], &self.nodes[to]);
        let Some(known) = subscriber.seen.publishers.get(&source.from) else { return false };
        let is_running = publisher.life == source.life
            && matches!(source.way, Way::Topic { run, .. } if run == publisher.seen.registrations)
            && publisher.is_registered
            && subscriber.is_registered;
        let disturbed_at = self.disturbed_at(source.from, to).max(self.woke_at(source.from, to));
        let heard_at = subscriber.seen.publishers.values().map(|known| known.published_at).max();
        // Behind a backlog, a half-open connection ends only 15 s after its last record (contract §4).
        is_running
            && !network::has_half_open(source.from, to)
            && self.now > disturbed_at.max(self.lagged_until) + 2 * ARRIVAL_MAX
            && self.now > publisher.said_at.max(subscriber.stood_at) + BEACONS
            && subscriber.own(self.now) > known.ready_at.max(heard_at.unwrap_or_default()) + BEACONS
    }

    /// Checks that a subscriber has the last retained record of each of its topics.
    pub(super) fn check_retained(&mut self) {
        let lacks = |node: &Node, topic: u8, source: Source, has_last: bool| {
            let is_owed = match node.seen.refiltered.get(&topic) {
                Some(since) => self.now > since + BEACONS,
                None => !has_last && !node.seen.unfiltered.contains(&topic),
            };
            is_owed
                && matches!(source.way, Way::Topic { is_retained: true, .. })
                && self.has_counts(source, node.number)
        };
        let is_stale = |node: &&Node| {
            ledger::with(|ledger| {
                (0..ledger::TOPICS).any(|topic| {
                    ledger
                        .last_of_topic(topic)
                        .any(|(source, _)| lacks(node, topic, source, ledger.has_last(source, node.number)))
                })
            })
        };
        if let Some(node) = self.nodes.iter().filter(|node| !self.is_flooded(node.number)).find(is_stale) {
            self.fail(format!("node {} lacks a retained record", node.number));
        }
    }

    /// Checks that a filter that is back has brought a record. Gaps alone would satisfy the ledger.
    pub(super) fn check_filters(&mut self) {
        let is_owed = |node: &Node, since: u64, (source, at): (Source, u64)| {
            let ready_at = node.seen.publishers.get(&source.from).map(|known| known.ready_at + node.behind);
            let calm_at =
                self.disturbed_at(source.from, node.number).max(self.woke_at(source.from, node.number));
            // A short queue can lose every record of a topic, unless that is retained. `check_retained` covers those.
            self.nodes[source.from].bound == Bound::Default
                && self.has_counts(source, node.number)
                && ready_at.is_some_and(|ready_at| {
                    at > ready_at.max(since).max(calm_at).max(self.lagged_until) + FILTER_MAX
                })
        };
        let is_starved = |node: &&Node| {
            let mut topics = node.seen.refiltered.iter();
            topics.any(|(topic, since)| {
                ledger::with(|ledger| ledger.last_of_topic(*topic).any(|last| is_owed(node, *since, last)))
            })
        };
        if let Some(node) = self.nodes.iter().filter(|node| !self.is_flooded(node.number)).find(is_starved) {
            self.fail(format!("node {} gets no record of a topic whose filter is back", node.number));
        }
    }

    /// Returns whether a request of this stream must get its reply in time.
    fn must_answer(&self, source: Source) -> bool {
        let Way::Call { to, .. } = source.way else { return false };
        let is_fast = |node: &Node| node.style.answers_after < ANSWER_MAX && !node.role.is_gateway();
        self.nodes.get(to).is_none_or(is_fast) && self.is_prompt(source)
    }

    /// Returns whether nothing delays the calls of a stream, or their answers. A path that was blocked can leave a
    /// completion lane half-open until its verdict, and without credit for ever.
    fn is_prompt(&self, source: Source) -> bool {
        let (from, Way::Call { to, .. }) = (source.from, source.way) else { return false };
        let was_blocked = [(from, to), (to, from)].iter().any(|path| self.disturbed.contains_key(path));
        !self.is_flooded(to)
            && !self.is_flooded(from)
            && !was_blocked
            && self.is_sound(source, 2 * ARRIVAL_MAX)
    }

    /// Returns whether the connection of a stream stands, and nothing has disturbed its two nodes for this time.
    fn is_sound(&self, Source { from, life, way }: Source, time: u64) -> bool {
        let (sender, Way::Call { to, connection }) = (&self.nodes[from], way) else { return false };
        let held_at = self.nodes.get(to).map_or(0, |node| node.held_front_at);
        let disturbed_at = self.disturbed_at(from, to).max(self.woke_at(from, to)).max(held_at);
        sender.life == life
            && (to == from || sender.seen.connections.get(&connection).is_some_and(|known| !known.is_gone))
            && self.now > disturbed_at.max(self.lagged_until) + time + sender.stood
    }

    /// Checks the drops of each publisher that counts them. It is done with all its records if none waits anywhere.
    pub(super) fn check_publishers(&mut self) {
        for node in self.nodes.iter_mut().filter(|node| node.seen.copies > 0) {
            let Some(engine) = &mut node.engine else { continue };
            let snapshot = engine.snapshot();
            let is_done = node.turned_at > node.said_at
                && !node.has_work_left
                && engine.sockets().open == 1 + snapshot.subscribers.len()
                && snapshot.subscribers.iter().all(|subscriber| subscriber.queued == 0);
            node.seen.check_copies(snapshot.counters.published_dropped, is_done && node.is_registered);
        }
    }

    /// Checks that windows and queues keep to their ceilings, and unhandled records to the budget.
    pub(super) fn check_ceilings(&mut self) {
        if !matches!(self.theme, Theme::Crowded | Theme::LargeRecords) {
            return;
        }
        let is_over = |node: &&Node| {
            let Some(snapshot) = node.engine.as_ref().map(Engine::snapshot) else { return false };
            let flows = || snapshot.connections.iter().map(|status| status.flow);
            let beyond = flows().map(|flow| flow.unhandled.saturating_sub(lanes(node) * WINDOW_MIN));
            // Small records and large ones each have the bound, and one more record.
            let queued_max = |bound| 2 * (bound + node.seen.largest as u64 + HEAD_MAX) * lanes(node);
            beyond.sum::<u64>() + snapshot.window_budget_free > node.sizes.window_budget
                || flows().any(|flow| flow.receive_window > lanes(node) * u64::from(node.sizes.window_max))
                || flows().any(|flow| flow.queued > queued_max(node.sizes.queue_bound()))
        };
        if let Some(node) = self.nodes.iter().find(is_over) {
            self.fail(format!("node {} holds or promises more than {:?}", node.number, node.sizes));
        }
    }

    /// Checks the connections that stand at the end of a run: their accounts, and that the idle ones have confirmed
    /// all messages and given their credit back.
    pub(super) fn check_standing(&mut self) {
        for at in 0..self.nodes.len() {
            let Some(snapshot) = self.nodes[at].engine.as_ref().map(Engine::snapshot) else {
                continue;
            };
            let ready = snapshot.connections.iter().filter(|status| status.state == RouteState::Ready);
            match ready.map(|status| self.check_connection(at, status)).collect::<Result<Vec<_>, _>>() {
                Err(wrong) => self.fail(format!("node {at} at the end: {wrong}")),
                Ok(idle) => {
                    let taken = self.nodes[at].sizes.window_budget - snapshot.window_budget_free;
                    if taken > 0 && idle.len() == snapshot.connections.len() && !idle.contains(&false) {
                        self.fail(format!(
                            "the peers of node {at} are idle, and keep {taken} bytes of its budget"
                        ));
                    }
                }
            }
        }
    }

    /// Returns whether the peer is idle, or what is wrong.
    fn check_connection(&self, at: usize, status: &ConnectionStatus) -> Result<bool, String> {
        let (node, ConnectionStatus { peer, flow, delivery, .. }) = (&self.nodes[at], status);
        let Some(to) = node.seen.connections.get(&peer.connection()).map(|known| known.node) else {
            return Ok(false);
        };
        let source = node.seen.source(peer);
        let confirmed = node.engine.as_ref().and_then(|engine| engine.confirmed(peer.connection()));
        ledger::with(|ledger| ledger.check_delivery(source, *delivery, confirmed.unwrap_or_default()))?;
        if !status.has_flow_control || to >= self.nodes.len() || !self.is_prompt(source) {
            return Ok(false);
        }
        let idle_from = |from: usize, to: usize| {
            let sent_at = tap::with(|tap| tap.departures.payload_at.get(&(from, to)).copied());
            let stood_at = self.nodes[from].stood_at.max(self.nodes[to].stood_at);
            sent_at.unwrap_or_default().max(self.nodes[from].seen.called_at).max(stood_at) + IDLE_MAX
        };
        // A deferred confirmation is timed by the node's own clock, and a host's clock may be behind that.
        if self.now > idle_from(at, to) && delivery.pending > 0 {
            return Err(format!("{peer} is idle, and has not confirmed {} messages", delivery.pending));
        }
        let is_idle = self.now > idle_from(to, at);
        if is_idle && flow.receive_window > lanes(node) * WINDOW_MIN {
            return Err(format!("{peer} is idle, and keeps a window of {} bytes", flow.receive_window));
        }
        Ok(is_idle)
    }
}
