//! Plays one run of STREAM sessions. Node 0 listens, and the others dial it over simulated TCP.

mod backlog;
mod drain;
mod gateway;
mod host;
mod ledger;
pub mod scene;
mod storm;

use std::panic::{self, AssertUnwindSafe};
use std::simulated;

use mio::tcp;
use wakeful::{Engine, SessionDialler, SessionListener, host_fn};
use zmq::world;

use crate::budget::Budget;
use crate::logger;
use crate::names::{channel, endpoint};
use crate::node::{MILLI, SECOND};
use crate::promises::Promises;
use crate::run::draws::{MICRO, below, between, one_in};
use crate::run::{self, Outcome, STEPS_MAX};
use crate::setup::Config;
use host::Player;
use ledger::Ledger;

/// All faults begin before this time, and have ended before the next one.
const FAULTS_UNTIL: u64 = 25 * SECOND;
/// Hosts send until this time.
const QUIET_AT: u64 = 45 * SECOND;
const ENDS_AT: u64 = 75 * SECOND;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The host does not turn. Its kernel goes on.
    Stall(usize),
    /// Nothing moves from the first node to the second.
    Cut(usize, usize),
    Reset(usize),
    /// The host closes one session.
    Close(usize),
    /// The process has no file descriptor left.
    Scarce(usize),
    /// The listener's host drains, and resumes at the end.
    Drain,
    /// The listener alone drains. At the end, its host removes it and listens anew.
    DrainListener,
}

struct Node {
    engine: Engine,
    host: Player,
    promises: Promises,
    /// The delay from a wake-up to the turn.
    reaction: u64,
    wakes_at: u64,
    busy_until: u64,
}

impl Node {
    fn start(number: usize) -> Self {
        enter(number, 0);
        let mut config = Config::draw_seed();
        if one_in(3) {
            config.share_bytes_max = 4 << 10;
        }
        let (mut budget, time) = (Budget::draw(), config.receiving_time_max);
        let reaction = between(MICRO, if one_in(3) && !budget.is_zero() { 16 * MILLI } else { 50 * MICRO });
        budget.toll.fit(reaction);
        let mut engine = config.builder().strict_budget(budget.is_strict).build().unwrap();
        let promises = Promises::new(&engine, budget, time);
        let buffer_bytes = tcp::with(|network| network.buffer_bytes as u64);
        let queue = between(1 << 10, 4 * buffer_bytes) as u32;
        let mut host = Player::draw(number, buffer_bytes, promises.expected.clone());
        if number == 0 {
            let bind = endpoint(0).as_str().parse().unwrap();
            host.drain.listen(&mut engine, SessionListener::new(channel(), bind).queue_bytes_max(queue));
        } else {
            engine.dial_session(SessionDialler::new(channel(), endpoint(0)).queue_bytes_max(queue)).unwrap();
        }
        Self { engine, host, promises, reaction, wakes_at: 0, busy_until: 0 }
    }

    fn turn(&mut self, now: u64, ledger: &mut Ledger) {
        let Self { engine, host, .. } = self;
        enter(host.number, now);
        host.watch(now, ledger);
        let (report, broken) =
            self.promises.turn(engine, now, &mut host_fn(|event, outbox| host.take(event, outbox, ledger)));
        if let Some(broken) = broken {
            panic!("node {}: {broken}", host.number);
        }
        host.turned(report.work_left, engine, ledger);
        let acts_at = host.act(engine, ledger);
        self.busy_until = simulated::now() + self.reaction;
        self.wakes_at = engine.next_due().map_or(u64::MAX, |due| due.at.nanos()).min(acts_at);
    }
}

fn enter(node: usize, now: u64) {
    logger::enter(node);
    world::with(|world| world.enter(node));
    simulated::set_now(now);
}

/// Plays the run of one seed. A check that fails panics.
pub fn run(seed: u64, is_traced: bool) -> Outcome {
    run::begin(seed);
    tcp::with(|network| {
        network.buffer_bytes = [256, 2 << 10, 24 << 10][below(3) as usize];
        network.latency_max = if one_in(3) { 20 * MILLI } else { 200 * MICRO };
    });
    let (mut nodes, mut ledger) = (Vec::new(), Ledger { is_traced, ..Ledger::default() });
    let played = panic::catch_unwind(AssertUnwindSafe(|| {
        match seed % 20 {
            7 => return gateway::play(),
            17 => return backlog::play(&mut ledger),
            3 | 13 => return storm::play(&mut ledger),
            _ => {}
        }
        nodes.extend((0..between(2, 5) as usize).map(Node::start));
        draw_faults(nodes.len() as u64, &mut ledger);
        play(&mut nodes, &mut ledger);
        finish(&mut nodes, &mut ledger);
    }));
    // An engine that has panicked must not run again, not even to be dropped.
    nodes.into_iter().for_each(std::mem::forget);
    let failure = played.err().map(|_| run::last_panic()).or_else(logger::flood);
    if let Some(failure) = &failure {
        ledger.note(format_args!("FAILED: {failure}"));
    }
    Outcome { failure, trace: ledger.trace, verdicts: ledger.verdicts }
}

fn draw_faults(nodes: u64, ledger: &mut Ledger) {
    for _ in 0..below(6) {
        let (node, dialler) = (below(nodes) as usize, between(1, nodes - 1) as usize);
        let faults: &[Fault] = match below(11) {
            0 | 1 => &[Fault::Stall(node)],
            2 => &[Fault::Stall(0), Fault::Stall(dialler)],
            3 => &[Fault::Cut(0, dialler)],
            4 => &[Fault::Cut(dialler, 0)],
            5 => &[Fault::Cut(0, dialler), Fault::Cut(dialler, 0)],
            6 => &[Fault::Reset(node)],
            7 => &[Fault::Close(node)],
            8 => &[Fault::Scarce(node)],
            9 => &[Fault::Drain],
            _ => &[Fault::DrainListener],
        };
        let (at, lasts) = (below(FAULTS_UNTIL), between(MILLI, if one_in(3) { 3 } else { 15 } * SECOND));
        ledger.faults.extend(faults.iter().map(|fault| (*fault, at..at + lasts)));
    }
}

fn play(nodes: &mut [Node], ledger: &mut Ledger) {
    let mut now = 0;
    for _ in 0..STEPS_MAX {
        world::with(|world| world.advance(now));
        tcp::with(|network| network.advance(now));
        apply_faults(now, nodes, ledger);
        let changes = ledger.faults.iter().flat_map(|(_, time)| [time.start, time.end]);
        let mut next = changes.filter(|at| *at > now).fold(ENDS_AT, u64::min);
        for node in nodes.iter_mut() {
            if ledger.has(Fault::Stall(node.host.number), now) {
                continue;
            }
            if node.wakes_at.max(node.busy_until) <= now {
                node.turn(now, ledger);
            }
            if mio::is_readable(node.promises.poller) {
                node.wakes_at = node.wakes_at.min(now + node.reaction);
            }
            next = next.min(node.wakes_at.max(node.busy_until));
        }
        if now == ENDS_AT {
            return;
        }
        now = tcp::with(|network| network.next_at()).map_or(next, |at| at.min(next));
    }
    panic!("the run has not ended after {STEPS_MAX} steps");
}

/// Begins and ends the faults of this moment. A host does its part after its next turn.
fn apply_faults(now: u64, nodes: &mut [Node], ledger: &mut Ledger) {
    for at in 0..ledger.faults.len() {
        let (fault, time) = ledger.faults[at].clone();
        if time.start != now && time.end != now {
            continue;
        }
        let (begins, holds) = (time.start == now, ledger.has(fault, now));
        ledger.note(format_args!("{fault:?} {}", if begins { "begins" } else { "ends" }));
        match fault {
            Fault::Cut(from, to) => tcp::with(|network| {
                network.cuts.retain(|cut| *cut != (from, to));
                network.cuts.extend(holds.then_some((from, to)));
            }),
            Fault::Reset(node) if begins => tcp::with(|network| network.reset(node, None)),
            Fault::Close(node) => nodes[node].host.wants_close |= begins,
            Fault::Scarce(node) => world::with(|world| world.exhaust(node, holds)),
            Fault::Drain => nodes[0].host.drain.is_wanted_of_host = holds,
            Fault::DrainListener => nodes[0].host.drain.is_wanted_of_listener = holds,
            Fault::Stall(_) | Fault::Reset(_) => {}
        }
        if begins && matches!(fault, Fault::Drain | Fault::DrainListener) {
            for node in nodes.iter_mut() {
                node.host.hurry(now);
                node.wakes_at = node.wakes_at.min(now);
            }
        }
    }
}

/// Checks that the run has healed. Then stops the engines one by one, each with fresh work.
fn finish(nodes: &mut Vec<Node>, ledger: &mut Ledger) {
    for node in nodes.iter() {
        node.host.check_healed(if node.host.number == 0 { nodes.len() - 1 } else { 1 }, ledger);
    }
    while !nodes.is_empty() {
        let at = below(nodes.len() as u64) as usize;
        let Node { engine, host, promises, .. } = &mut nodes[at];
        enter(host.number, ledger::now());
        host.say(&mut engine.outbox(), ledger);
        host.is_stopping = true;
        let broken = promises.stop(engine, &mut host_fn(|event, outbox| host.take(event, outbox, ledger)));
        assert_eq!(broken, None);
        host.check_stopped();
        let is_left = tcp::with(|network| network.is_used_by(host.number));
        assert!(!is_left, "a socket outlives the stop");
        nodes.remove(at);
    }
    assert!(!mio::was_busy(), "an engine polled in a loop without sleeping");
}
