//! What must hold in every run. `tests/sim/README.md` lists it.

use std::collections::BTreeSet;

use super::draws::LAG_MAX;
use super::draws::Theme;
use super::{HEALING, Run};
use crate::fuzz::FUZZER;
use crate::guest::{HONEST, LIAR};
use crate::host::{Known, Role};
use crate::node::{MILLI, Node, SECOND, has_credit, is_own_doing};
use crate::plain_server::PLAIN_SERVER;
use crate::{logger, network};

/// The time after a disturbance in which a healthy observer may still judge a healthy peer. The disturbance
/// can leave a connection half-open, which ends after one deadline. A replacement that waited for this end
/// can be half-open too, and ends after a second deadline.
const CALM: u64 = 40 * SECOND;
/// The same time for a subscriber in a flooded run. It must first read both queues of each publisher, and all
/// records between them.
pub(super) const BACKLOG: u64 = 200 * SECOND;
/// The same time after a stop or a suspension. The peer that continues must only answer the last probe.
const WAKING: u64 = SECOND;
/// The longest time that a healthy observer needs to judge a mute peer. It covers the deadline, the delay of
/// the first probe, and the looks.
const VERDICT_MAX: u64 = 17 * SECOND + 500 * MILLI;
/// The same time for a peer whose queue was full. The queue may refuse each of three probes for a whole check
/// interval.
const UNASKABLE_MAX: u64 = 23 * SECOND;
/// The same time for a mesh node without credit that leaves. Its notice can pass on the completion lane just before the
/// verdict, and the wait for the last records of the other lane then takes another 15 s.
const LAST_PROBE_MAX: u64 = VERDICT_MAX + 15 * SECOND;
/// The longest time until a host hears of the end of a transport.
const NOTICE_MAX: u64 = SECOND;
/// The longest time until a record arrives over a connection that still stands, once no fault disturbs the
/// two nodes. In this time, a connection that is half-open ends.
pub(super) const ARRIVAL_MAX: u64 = 20 * SECOND;

impl Run {
    /// Checks the verdicts of a turn or a step, and takes over the failures that the host found.
    pub(super) fn judge(&mut self, at: usize) {
        let now = self.now;
        let verdicts = std::mem::take(&mut self.nodes[at].seen.verdicts);
        for (on, name, was_full) in verdicts {
            self.verdicts += 1;
            if self.late.remove(&(at, on)) && !was_full {
                self.fail(format!("node {at} judged node {on} too late ({name})"));
            }
            if on == LIAR || on == FUZZER {
                continue;
            }
            let quiet_since = self.disturbed_at(at, on);
            self.note(format_args!(
                "node {at} judged node {on} ({name}), undisturbed for {:.3} s",
                (now - quiet_since.min(now)) as f64 / 1e9
            ));
            if is_own_doing(name) && !self.nodes[at].was_paused {
                self.fail(format!("node {at} judged node {on} ({name}), but its host is not paused"));
            }
            if matches!(self.theme, Theme::Pauses | Theme::Changes) && on < self.nodes.len() {
                self.fail(format!("node {at} judged node {on} ({name}) because of a pause or a change"));
            }
            // Without credit, an ACK waits behind all the records that have piled up in a row of naps.
            let may_pile_up =
                self.has_napped && !has_credit(at, on) && matches!(name, "noAnswerUnread" | "notAskable");
            if !self.has_faults && !may_pile_up && !is_own_doing(name) {
                self.fail(format!("node {at} judged node {on} ({name}) in a run without faults"));
            }
            // A publisher that continues sends its next beacon within 5 s.
            let beacon = if name == "noRecord" { 5 * SECOND } else { 0 };
            let woke_at = self.woke_at(at, on);
            // If a node wakes while an I/O thread stands still, it can answer only afterwards.
            let is_lagging = woke_at + LAG_MAX > self.lagged_until;
            let woke_at = if is_lagging { woke_at.max(self.lagged_until) } else { woke_at } + beacon;
            if now > (quiet_since + self.calm(at, on)).max(woke_at + WAKING) && !is_own_doing(name) {
                self.fail(format!(
                    "node {at} judged node {on} ({name}), though no fault had disturbed them for {:.3} s",
                    (now - quiet_since) as f64 / 1e9
                ));
            }
        }
        for (on, name) in std::mem::take(&mut self.nodes[at].seen.ends) {
            // The end of a connection waits for the I/O threads of both nodes, and for earlier records.
            let woke_at = self.woke_at(at, on).max(self.lagged_until);
            let calm_at = (self.disturbed_at(at, on) + self.calm(at, on)).max(woke_at + ARRIVAL_MAX);
            let leaves = |node: usize| self.nodes[node].leaves_by.is_some();
            // A classic publisher has no record that says that it stops (contract §7).
            let is_classic = |node: &Node| node.role == Role::Publisher && !node.is_numbered;
            if on < self.nodes.len()
                && !(leaves(at) && name == "stopped")
                && !(leaves(on) && name == if is_classic(&self.nodes[on]) { "transport" } else { "orderly" })
                && !(leaves(on) && name == "disconnected")
                && now > calm_at
                && now < self.ends_at
            {
                self.fail(format!("node {at} lost node {on} ({name}), though no fault had disturbed them"));
            }
        }
        self.judge_accounts(at);
        for failure in std::mem::take(&mut self.nodes[at].seen.failures) {
            self.fail(failure);
        }
        if let Some(flood) = logger::flood() {
            self.fail(flood);
        }
    }

    /// Returns whether a node is a subscriber whose publishers may send more than it can read, or any host
    /// with too little time. While it reads its backlog, it still gets records of dead publishers.
    pub(super) fn is_flooded(&self, at: usize) -> bool {
        self.nodes
            .get(at)
            .is_some_and(|node| node.style.cost > MILLI || node.budget.is_zero() && node.style.interval > 0)
    }

    /// Returns the last time at which a fault disturbed two nodes or the path between them. That is now if a
    /// fault still lasts. A stop or a suspension is no such fault, because it harms no connection.
    pub(super) fn disturbed_at(&self, one: usize, other: usize) -> u64 {
        let of = |at: usize| {
            let Some(node) = self.nodes.get(at) else { return 0 };
            let is_disturbed =
                node.engine.is_none() || node.seen.has_stopped || node.is_paused || node.is_preparing;
            // The beacons of a publisher follow its clock.
            let beacons_at = if node.role == Role::Publisher { node.stood_at } else { 0 };
            if is_disturbed { self.now } else { node.disturbed_at.max(beacons_at) }
        };
        let pair = |one, other| {
            let is_up = self.walls.contains_key(&(one, other))
                || self.nodes.get(one).is_some_and(|node| node.unlisted.contains(&other));
            if is_up { self.now } else { self.disturbed.get(&(one, other)).copied().unwrap_or_default() }
        };
        [of(one), of(other), pair(one, other), pair(other, one)].into_iter().max().unwrap_or_default()
    }

    /// Returns the last time at which one of two nodes continued after a stop or a suspension. That is now if
    /// the stop or the suspension still lasts.
    pub(super) fn woke_at(&self, one: usize, other: usize) -> u64 {
        let of = |at: usize| {
            let Some(node) = self.nodes.get(at) else { return 0 };
            if node.silent_since.is_some() { self.now } else { node.woke_at }
        };
        of(one).max(of(other))
    }

    /// A node continues after a stop or a suspension. If a fault had disturbed its connections shortly
    /// before, the time to notice that begins again.
    pub(super) fn wake(&mut self, node: usize, slept_since: u64) {
        for other in 0..self.nodes.len() {
            let calm = self.calm(node, other).max(self.calm(other, node));
            if self.disturbed_at(node, other) + calm > slept_since {
                self.disturbed.insert((node, other), self.now);
            }
        }
    }

    /// Returns the time after a disturbance in which node `at` may still judge a healthy node `on`.
    fn calm(&self, at: usize, on: usize) -> u64 {
        // While a host's clock stood still, its node noticed no half-open connection.
        let stood = |node: usize| self.nodes.get(node).map_or(0, |node| node.stood);
        stood(at) + stood(on) + if self.is_flooded(at) { BACKLOG } else { CALM }
    }

    /// Returns since when node `to` gets no evidence from node `from`. `None` means that evidence can still
    /// arrive.
    fn mute_since(&self, from: usize, to: usize) -> Option<u64> {
        let node = &self.nodes[from];
        // An ACK needs a probe from the other direction. A record of a publisher does not.
        let asks = !matches!(node.role, Role::Publisher);
        let walls = [Some((from, to)), asks.then_some((to, from))];
        let walls = walls.into_iter().flatten().filter_map(|wall| self.walls.get(&wall).copied());
        // After a stop, a node still answers the probes that arrived before the path was blocked.
        let walls = walls.map(|since| since.max(node.disturbed_at).max(node.woke_at));
        node.silent_since.into_iter().chain(walls).min()
    }

    /// Returns since when no connection brings node `to` evidence from node `from`. A connection that came up
    /// after `until`, on the clock of node `to`, cannot be the one that is ready.
    fn apart_since(&mut self, from: usize, to: usize, until: u64) -> Option<u64> {
        let has_probes = !matches!(self.nodes[from].role, Role::Publisher);
        let until = until + self.nodes[to].behind;
        if network::is_linked(from, to, has_probes, until) {
            self.apart.remove(&(to, from));
            return None;
        }
        // After a stop or a pause, a node still answers the probes that arrived before.
        let node = &self.nodes[from];
        let since = *self.apart.entry((to, from)).or_insert(self.now);
        Some(since.max(node.disturbed_at).max(node.woke_at))
    }

    /// Checks that each mute peer is judged in time, and that each request ends in time.
    pub(super) fn check(&mut self) {
        let now = self.now;
        let mut late = BTreeSet::new();
        for at in 0..self.nodes.len() {
            let node = &self.nodes[at];
            let is_idle = node.engine.is_none() || node.is_stopped || node.silent_since.is_some();
            if is_idle || node.is_paused || node.stands_still(now) {
                continue;
            }
            let known = node.seen.connections.values().chain(node.seen.publishers.values());
            // A published record is evidence when the host gets it. A slow host gets it long after it was
            // sent.
            let ready: Vec<(usize, u64)> = known
                .filter(|known| known.is_ready && !known.is_gone)
                .map(|known| (known.node, known.ready_at.max(known.published_at)))
                .collect();
            let overdue = node.overdue(now);
            let disturbed_at = node.disturbed_at.max(node.woke_at).max(node.stood_at).max(self.lagged_until);
            for (on, evidence_at) in ready {
                let mute_since = match on {
                    LIAR => Some(0),
                    HONEST | PLAIN_SERVER | FUZZER => None,
                    _ => {
                        self.mute_since(on, at).into_iter().chain(self.apart_since(on, at, evidence_at)).min()
                    }
                };
                let Some(mute_since) = mute_since else { continue };
                // When a path reopens, the records that it held back arrive.
                let fell = |pair| self.disturbed.get(&pair).copied().unwrap_or_default();
                let fell_at = fell((on, at)).max(fell((at, on)));
                let since =
                    mute_since.max(fell_at).max(disturbed_at).max(evidence_at + self.nodes[at].behind);
                let since = since.max((self.nodes[at].behind_events_at + SECOND).saturating_sub(VERDICT_MAX));
                if self.is_flooded(at) {
                    continue;
                }
                if now > since + VERDICT_MAX {
                    late.insert((at, on));
                }
                let is_leaving_node =
                    |it: &Node| matches!(it.role, Role::Mesh { .. }) && it.leaves_by.is_some();
                let gets_last_probe = self.nodes.get(on).is_some_and(is_leaving_node) && !has_credit(at, on);
                if now > since + if gets_last_probe { LAST_PROBE_MAX } else { UNASKABLE_MAX } {
                    let mute_for = (now - mute_since) as f64 / 1e9;
                    self.fail(format!(
                        "node {at} has not judged node {on}, which has been mute for {mute_for:.3} s"
                    ));
                }
            }
            if overdue > 0 && now > disturbed_at + 2 * SECOND {
                self.fail(format!("{overdue} requests of node {at} did not end at their time-out"));
            }
        }
        self.late = late;
    }

    /// Checks that each host hears at once that a peer with credit was killed, even in a pause or behind a backlog.
    pub(super) fn check_kills(&mut self) {
        let is_unheard = |node: &Node, known: &Known| {
            let (at, on) = (node.number, known.node);
            let Some(peer) = self.nodes.get(on).filter(|_| !known.is_gone && has_credit(at, on)) else {
                return false;
            };
            // A blocked path can lose the end of a connection.
            let was_blocked = |path| self.walls.contains_key(&path) || self.disturbed.contains_key(&path);
            let since = peer
                .killed_at
                .max(node.woke_at)
                .max(node.stood_at)
                .max(self.lagged_until)
                .max(node.behind_events_at);
            known.is_ready
                && known.ready_at + node.behind < peer.killed_at
                && !(was_blocked((at, on)) || was_blocked((on, at)))
                && self.now > since + NOTICE_MAX
        };
        let running =
            |node: &&Node| node.engine.is_some() && !node.is_stopped && !node.stands_still(self.now);
        let unheard = self.nodes.iter().filter(running).find_map(|node| {
            Some((node.number, node.seen.connections.values().find(|known| is_unheard(node, known))?.node))
        });
        if let Some((at, on)) = unheard {
            self.fail(format!("node {at} has not heard that node {on} was killed"));
        }
    }

    /// Checks that each node is connected to all nodes that its role names.
    pub(super) fn check_healed(&mut self) {
        for at in 0..self.nodes.len() {
            let node = &self.nodes[at];
            // A node notices the end of a connection only after it has read its backlog, and only while its
            // clock goes on.
            let is_late = node.stood_at + HEALING > self.now;
            if node.engine.is_none() || (self.is_flooded(at) && self.has_faults) || is_late {
                continue;
            }
            if node.seen.is_scarce {
                self.fail(format!(
                    "node {at} has file descriptors again, and its engine has not reported it"
                ));
                return;
            }
            let is_ready = |wanted: &usize| {
                node.seen
                    .connections
                    .values()
                    .any(|known| known.node == *wanted && known.is_ready && !known.is_gone)
                    || node.seen.publishers.contains_key(wanted)
            };
            let wanted = node.role.wanted();
            let has_published = |from: &usize| self.nodes.get(*from).is_some_and(Node::has_published);
            let unheard = |from: &usize| {
                node.seen.publishers.get(from).is_some_and(|known| {
                    known.published_at == 0 && known.ready_at + self.quiet + 10 * SECOND < node.own(self.now)
                })
            };
            if let Some(from) = wanted.iter().find(|from| has_published(from) && unheard(from)) {
                self.fail(format!("node {at} got no published record of node {from}"));
                return;
            }
            let missing: Vec<usize> = wanted.iter().filter(|wanted| !is_ready(wanted)).copied().collect();
            if !missing.is_empty() {
                let snapshot =
                    self.nodes[at].engine.as_ref().map(|engine| format!("{:?}", engine.snapshot().intents));
                self.fail(format!(
                    "node {at} is not connected to nodes {missing:?} at the end; its intents: {snapshot:?}"
                ));
                return;
            }
        }
    }

    /// Checks that no node has a socket left after its stop.
    pub(super) fn check_sockets(&mut self) {
        for at in 0..self.nodes.len() {
            let left = network::sockets_of(at);
            if !left.is_empty() {
                self.fail(format!("node {at} has stopped and still has sockets: {left:?}"));
            }
        }
    }
}
