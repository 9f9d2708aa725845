//! One node of a run: its role, its clock, its engine and its host.

mod clock;
mod leaving;
mod registration;

use std::collections::{BTreeMap, BTreeSet};
use std::simulated;

use wakeful::internal::OfferFlowControl;
use wakeful::{ConnectionId, Engine, HostState, LostReason, Silence};

use crate::budget::Budget;
use crate::host::{Drain, Role, Seen, Style};
use crate::names::{channel, number_of};
use crate::promises::{Promises, UNTIMED_MAX};
use crate::setup::{Bound, Config, Ends, Numbering};
use crate::{ledger, logger, network};
use clock::HostClock;
pub use registration::Sizes;

pub const MILLI: u64 = 1_000_000;
pub const SECOND: u64 = 1_000_000_000;

/// The most records that one connection may bring in one turn.
const SHARE_MAX: u64 = 64;

/// The watched time from the last evidence to a verdict.
pub const PEER_DEADLINE: u64 = 15 * SECOND;

/// A node of a run: its host, and its engine while its process runs.
pub struct Node {
    pub number: usize,
    pub role: Role,
    pub style: Style,
    pub seen: Seen,
    pub engine: Option<Engine>,
    pub promises: Promises,
    pub config: Config,
    /// The number of processes that this node has started.
    pub life: u64,
    generation: u64,
    /// Whether a restarted process keeps the generation of the last one.
    pub keeps_generation: bool,
    /// The endpoints to dial come from a service registry if this is true. Otherwise the host names them.
    pub is_described: bool,
    /// Whether the engine of a mesh node also has a server. Only guests dial that server.
    pub also_serves: bool,
    pub is_numbered: bool,
    pub ends: Ends,
    /// Whether its publisher retains records, if it is on the direct transport.
    pub may_retain: bool,
    /// The length of a subscriber's queues, and the bound of a publisher's.
    pub fanout_queue: u32,
    pub bound: Bound,
    /// The nodes that the host has taken off its list.
    pub unlisted: BTreeSet<usize>,
    pub sizes: Sizes,
    pub defers_flush: bool,
    pub budget: Budget,
    /// How far the node's own clock is behind the world's clock, because its machine was suspended.
    pub behind: u64,
    pub clock: HostClock,
    /// Whether a fault has ever stopped or moved the host's clock.
    pub has_had_wrong_clock: bool,
    /// How long the engine's time stood still, because the host's clock did or went back.
    pub stood: u64,
    /// The time of the next turn. This time and all below are on the world's clock, except `leaves_by`.
    pub wakes_at: u64,
    pub turned_at: u64,
    /// Whether the last turn left work for the next one.
    pub has_work_left: bool,
    /// The last time at which the host was working off slow events. A later event waits behind them.
    pub behind_events_at: u64,
    /// The time when the last turn ends.
    pub busy_until: u64,
    /// The time of the next burst of records.
    pub says_at: u64,
    /// The time of the last burst.
    pub said_at: u64,
    /// The time of the last turn before which the engine's time stood still.
    pub stood_at: u64,
    pub is_stopped: bool,
    /// Since when the node sends nothing, because its process is stopped or its machine is suspended.
    pub silent_since: Option<u64>,
    /// The last time at which a fault disturbed the node, other than a stop or a suspension.
    pub disturbed_at: u64,
    /// The last time at which a process of the node was killed.
    pub killed_at: u64,
    /// Since when the process has no file descriptor left.
    pub scarce_since: Option<u64>,
    /// The last time at which the node continued after a stop or a suspension. That harms no connection.
    pub woke_at: u64,
    /// How long it had stood still then.
    pub slept: u64,
    /// When it last took each peer off its list.
    pub unlisted_at: BTreeMap<usize, u64>,
    pub is_paused: bool,
    /// Whether it was paused in the last turn, or in an earlier one whose events may have waited until then.
    pub was_paused: bool,
    /// Whether the pause is that of the role's registration alone.
    pauses_registration: bool,
    /// The last time at which a gateway had paused its front.
    pub held_front_at: u64,
    /// Whether the host takes no work: it drains, relocates, has failed or prepares.
    pub is_drained: bool,
    pub is_preparing: bool,
    /// The deadline by which the engine must stop, on the host's clock.
    pub leaves_by: Option<u64>,
    pub is_registered: bool,
}

impl Node {
    pub fn new(number: usize, role: Role, style: Style, config: Config) -> Self {
        Self {
            number,
            role,
            style,
            seen: Seen { number, ..Seen::default() },
            engine: None,
            promises: Promises::default(),
            config,
            life: 0,
            generation: 1,
            keeps_generation: false,
            is_described: false,
            also_serves: false,
            is_numbered: false,
            ends: Ends::default(),
            may_retain: false,
            fanout_queue: 1_000,
            bound: Bound::Default,
            unlisted: BTreeSet::new(),
            sizes: Sizes::default(),
            defers_flush: false,
            budget: Budget::default(),
            behind: 0,
            clock: HostClock::default(),
            has_had_wrong_clock: false,
            stood: 0,
            wakes_at: 0,
            turned_at: 0,
            has_work_left: false,
            behind_events_at: 0,
            busy_until: 0,
            says_at: u64::MAX,
            said_at: 0,
            stood_at: 0,
            is_stopped: false,
            silent_since: None,
            disturbed_at: 0,
            killed_at: 0,
            scarce_since: None,
            woke_at: 0,
            slept: 0,
            unlisted_at: BTreeMap::new(),
            is_paused: false,
            was_paused: false,
            pauses_registration: false,
            held_front_at: 0,
            is_drained: false,
            is_preparing: false,
            leaves_by: None,
            is_registered: false,
        }
    }

    /// Converts a time on the world's clock to the node's own clock.
    pub fn own(&self, now: u64) -> u64 {
        now - self.behind
    }

    /// Returns when the deadline of a peer passes, if this node gets no further evidence and does not sleep.
    pub fn deadline_of(&self, peer: usize) -> u64 {
        let evidence = tap::with(|tap| tap.evidence(self.number, peer));
        self.turned_at + PEER_DEADLINE - self.seen.watched.saturating_sub(evidence.watched).min(PEER_DEADLINE)
    }

    /// Makes this node the running one. From now on its clock applies, and new sockets and log lines belong
    /// to it.
    fn enter(&self, now: u64) {
        logger::enter(self.number);
        zmq::world::with(|world| world.enter(self.number));
        tap::with(|tap| tap.watched = self.seen.watched);
        simulated::set_now(self.own(now.max(self.busy_until)));
    }

    /// Starts a new process, and registers its role.
    pub fn start(&mut self, now: u64, is_traced: bool) {
        // If the clock began at the end of the old process's last turn, it would go back.
        self.busy_until = 0;
        self.enter(now);
        self.clock = HostClock::default();
        self.life += 1;
        if !self.keeps_generation {
            self.generation = self.life;
        }
        let (failures, trace) =
            (std::mem::take(&mut self.seen.failures), std::mem::take(&mut self.seen.trace));
        self.seen = Seen {
            number: self.number,
            failures,
            trace,
            is_traced,
            role: self.role.clone(),
            style: self.style,
            sent: self.life << 32,
            share: self.share(),
            is_numbered: self.is_numbered,
            gets_retained_again: self.ends.subscriber != Numbering::Numbered,
            ..Seen::default()
        };
        logger::restart(self.number);
        tap::with(|tap| tap.restart(self.number));
        let engine = self.engine.insert(
            self.config
                .builder()
                .flow_control(has_credit(self.number, self.number))
                .window_budget_bytes(self.sizes.window_budget)
                .transport(network::transport())
                .deferred_flush(self.defers_flush)
                .strict_budget(self.budget.is_strict)
                .build()
                .expect("the config is within its bounds"),
        );
        self.promises = Promises::new(engine, self.budget, self.config.receiving_time_max);
        self.seen.expected = self.promises.expected.clone();
        (self.is_stopped, self.is_paused, self.is_drained, self.is_preparing) = (false, false, false, false);
        (self.silent_since, self.leaves_by) = (None, None);
        self.register(now);
        if self.also_serves {
            self.serve_guests();
        }
        self.wakes_at = now;
        self.says_at = if self.style.every == 0 { u64::MAX } else { now + self.style.every };
    }

    /// Returns the most records and bytes that one connection may bring in one turn (contract §4). The engine can
    /// read the clock once for 16 records, and divides the time among all connections that had a share in it.
    fn share(&self) -> (u64, u64) {
        let in_time = (self.config.share_time_max.as_nanos() as u64).checked_div(self.style.cost);
        let records = in_time.map_or(SHARE_MAX, |records| SHARE_MAX.min(records + 1 + 2 * UNTIMED_MAX));
        (records, self.config.share_bytes_max)
    }

    /// Kills the process. Its engine cannot send a last record.
    pub fn kill(&mut self, now: u64) {
        self.enter(now);
        network::kill(self.number);
        self.engine = None;
        zmq::world::with(|world| world.bury(self.number));
        self.wakes_at = u64::MAX;
        self.says_at = u64::MAX;
        self.scarce_since = None;
        self.killed_at = now;
    }

    /// Drops the engine, which has stopped. It must have no turn due.
    pub fn drop_engine(&mut self, now: u64) {
        self.enter(now);
        if let Some(due) = self.engine.as_mut().and_then(Engine::next_due) {
            self.seen.fail(format!("the engine has stopped, but a turn is due: {due:?}"));
        }
        self.engine = None;
    }

    /// Calls the engine. Returns `None` if the process is stopped or dead.
    pub fn call<T>(&mut self, now: u64, call: impl FnOnce(&mut Engine) -> T) -> Option<T> {
        if self.is_stopped {
            return None;
        }
        self.enter(now);
        let called = self.engine.as_mut().map(call);
        self.wakes_at = self.wakes_at.min(now + self.style.reaction);
        called
    }

    /// Sends one burst of records. In a mesh, its messages by RID go to node `other`.
    pub fn say(&mut self, now: u64, other: usize) {
        let calm = if self.seen.is_calm() { 5 * SECOND } else { 0 };
        let has_events = self.has_work_left || self.turned_at <= self.said_at;
        (self.said_at, self.says_at) = (now, now + self.style.every.max(calm));
        self.enter(now);
        if let Some(engine) = self.engine.as_mut().filter(|_| !self.seen.has_stopped) {
            let reach =
                |topic| engine.reach(&channel(), &[topic as u8]).map_or(0, |it| it.subscribers as u64);
            self.seen.reach = std::array::from_fn(reach);
            if has_events {
                self.seen.unreported.extend(peers(engine));
            }
            self.seen.say(&mut engine.outbox(), other);
        }
    }

    /// Returns whether this process has published a record.
    pub fn has_published(&self) -> bool {
        self.role == Role::Publisher && self.seen.sent > self.life << 32
    }

    /// Returns whether the host's clock has stood still or gone back since the last turn.
    pub fn stands_still(&self, now: u64) -> bool {
        let Some(last) = self.seen.last_turn else { return false };
        let passed = self.clock.at(self.own(now)).saturating_sub(last);
        now - self.turned_at.min(now) > passed + SECOND
    }

    /// Runs one turn, and then sends the replies that are due.
    pub fn turn(&mut self, now: u64) {
        let now = now.max(self.busy_until);
        self.enter(now);
        let own = simulated::now();
        let shown = self.clock.at(own);
        self.leave_behind_front(shown);
        let Self { engine: Some(engine), seen, .. } = self else { return };
        let last = seen.last_turn.unwrap_or(shown);
        let gap = shown.saturating_sub(last);
        let passed = own - seen.turned_at.replace(own).unwrap_or(own);
        // A host whose clock was behind in its last turn sleeps too long, even if that clock leaps ahead meanwhile.
        if passed > gap || self.stood_at == self.turned_at && passed > SECOND && passed < gap {
            (self.stood, self.stood_at) = (self.stood + passed.saturating_sub(gap), now);
        }
        seen.watched += gap.min(SECOND);
        seen.has_slept = gap > SECOND;
        tap::with(|tap| tap.watched = seen.watched);
        seen.last_turn = Some(shown.max(last));
        seen.late_turns += u32::from(seen.due.is_some_and(|due| shown.max(last) > due + 100 * MILLI));
        seen.brought.clear();
        if self.is_drained || !self.is_registered {
            ledger::with(|ledger| ledger.may_refuse(self.number));
        }
        seen.may_echo = self.says_at != u64::MAX;
        let had_stopped = seen.has_stopped;
        seen.expected.stop_at(self.leaves_by.filter(|_| !seen.gateway.is_leaving));
        self.was_paused = self.is_paused || self.was_paused && seen.behind_since.is_some();
        seen.note_deadlines(engine, self.is_paused, self.leaves_by);
        let (report, broken) = self.promises.turn(engine, shown, seen);
        if let Some(broken) = broken {
            seen.fail(broken);
        }
        seen.turned(report.work_left);
        seen.check_shed(engine);
        let behind_at = if report.work_left { shown.max(last) } else { 0 };
        ledger::with(|ledger| ledger.behind_at.insert(self.number, behind_at));
        if seen.has_stopped && !had_stopped {
            seen.check_counters(&engine.snapshot().counters);
        }
        // A publisher that leaves stops before its deadline only if nothing waits for a subscriber.
        let has_left = seen.has_stopped && !had_stopped && self.leaves_by.is_some_and(|by| shown < by);
        if seen.copies > 0 && (has_left || engine.sockets().open == 0) {
            seen.check_copies(engine.snapshot().counters.published_dropped, true);
        }
        let is_cut_short = seen.drain.as_mut().is_some_and(|drain| std::mem::take(&mut drain.is_cut_short));
        // The marker of a publisher may tell a subscriber of drops. `feeds` checks that drain.
        let is_subscriber = matches!(self.role, Role::Subscriber { .. });
        if is_cut_short && !is_subscriber && engine.snapshot().counters.work_refused == 0 {
            seen.fail("a drain was given up before its deadline".into());
        }
        let is_overdue = |drain: Drain| drain.is_complete.is_none() && drain.until <= shown;
        if seen.drain.is_some_and(is_overdue) && !report.work_left && !seen.has_stopped {
            seen.fail("the drain of a registration has not ended at its deadline".into());
        }
        // Under a strict budget, subscribers get time to read the last write.
        let is_closing = || {
            self.budget.is_strict
                && report.next.is_some_and(|next| next.at.nanos() <= shown + 500 * MILLI)
                && engine.snapshot().host == HostState::Stopped
        };
        if self.leaves_by.is_some_and(|by| by <= shown)
            && !(seen.has_stopped || report.work_left || is_closing())
        {
            seen.fail("the engine has not stopped at its deadline".into());
        }
        // The engine checks for file descriptors in a turn, at most twice a second, until it begins to stop.
        let heard_at = self.disturbed_at.max(self.woke_at).max(self.stood_at);
        let is_scarce = self.scarce_since.is_some_and(|since| now > since.max(heard_at) + SECOND);
        if is_scarce && !seen.is_scarce && !report.work_left && engine.snapshot().host != HostState::Stopped {
            seen.fail("the process has no file descriptor left, and the engine has not reported it".into());
        }
        if self.is_paused && !self.role.is_fanout() && !seen.brought.is_empty() {
            seen.fail(format!("a paused host got records: {:?}", seen.brought));
        }
        if !report.work_left {
            (seen.late_turns, seen.has_stale_drain) = (0, false);
            tap::with(|tap| tap.settle(self.number, self.is_paused));
            if seen.early_gaps.values().any(|is_lost| !is_lost) {
                seen.fail("a gap came before the first record of its topic, and neither that nor an end has followed".into());
            }
            seen.check_writable(engine);
        }
        if seen.next_answer().is_some_and(|at| at <= own) {
            seen.answer_due(own, &mut engine.outbox());
        }
        if self.role.is_gateway() {
            if seen.gateway.is_paused {
                self.held_front_at = now;
            }
            seen.forward(&mut engine.outbox());
        }
        if !seen.unbooked.is_empty() {
            seen.unreported.extend(peers(engine));
            seen.book_calls();
        }
        // The engine and the host have moved the simulated clock by the cost of their work.
        let took = simulated::now() - own;
        (self.turned_at, self.busy_until) = (now, now + took);
        let soonest = now + took + self.style.interval.max(1_000);
        let owed = self.seen.next_answer().map(|at| at.saturating_sub(own));
        self.seen.due = report.next.map(|next| next.at.nanos());
        let due = self.seen.due.map(|due| due.saturating_sub(shown));
        let wait = [due, owed].into_iter().flatten().min();
        self.wakes_at = wait.map_or(u64::MAX, |wait| soonest.max(now + wait));
        self.has_work_left = report.work_left;
        // Without a budget, each event takes a whole turn.
        let is_slow = self.budget.toll.is_steady() || self.budget.is_zero() && self.style.interval > 0;
        if is_slow && self.promises.had_event() {
            self.behind_events_at = self.busy_until;
        }
        if report.work_left {
            self.wakes_at = soonest;
        }
    }

    /// Turns until no work is left, but not for ever.
    pub fn work_off(&mut self, now: u64) {
        for _ in 0..100 {
            self.turn(now);
            if !self.has_work_left {
                return;
            }
        }
    }

    /// Stops the engine, and checks that it has no request and no connection left.
    pub fn stop(&mut self, now: u64) {
        self.enter(now);
        let Self { engine: Some(engine), seen, .. } = self else { return };
        seen.may_echo = false;
        if let Some(broken) = self.promises.stop(engine, seen) {
            seen.fail(broken);
        }
        if !seen.has_stopped {
            seen.fail("the engine stopped, but the host was not notified".into());
        }
        if !seen.requests.is_empty() {
            let left = seen.requests.len();
            seen.fail(format!("the engine stopped, but {left} requests have not ended"));
        }
        let snapshot = engine.snapshot();
        seen.check_counters(&snapshot.counters);
        if !snapshot.connections.is_empty() || !snapshot.sources.is_empty() {
            seen.fail("the engine stopped, but its snapshot still has connections".into());
        }
    }

    /// Returns the number of requests that are still pending 2 s after their time-out.
    pub fn overdue(&self, now: u64) -> usize {
        // A turn ends a limited number of requests. After a jump of the clock, more can be due.
        // And a request is overdue from its start if the host's clock is far ahead, but it needs a turn to end.
        if self.has_work_left || self.turned_at <= self.said_at && now < self.said_at + SECOND {
            return 0;
        }
        // After a jump of the clock, the engine gets the new time only with the next turn.
        let since_turn = now.saturating_sub(self.turned_at);
        let time = self.clock.at(self.own(now)).min(self.seen.last_turn.unwrap_or_default() + since_turn);
        self.seen.requests.values().filter(|asked| time > asked.until + 2 * SECOND).count()
    }
}

/// Returns the node behind each connection.
fn peers(engine: &Engine) -> BTreeMap<ConnectionId, usize> {
    engine.snapshot().connections.iter().map(|it| (it.peer.connection(), number_of(it.peer.rid()))).collect()
}

/// Returns whether a verdict has this host's own pause as its reason.
pub fn is_own_doing(name: &str) -> bool {
    let of = |silence: Silence| LostReason::Silence(silence).name();
    name == of(Silence::NoAnswerPaused)
}

/// Returns whether the connections between two nodes have credit.
pub fn has_credit(one: usize, other: usize) -> bool {
    tap::with(|tap| tap.has_credit(one, other))
}
