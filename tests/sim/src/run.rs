//! Plays one run. The seed determines its nodes, their load and their faults.

mod accounts;
mod checks;
pub mod draws;
mod faults;
mod handshakes;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{self, AssertUnwindSafe};
use std::simulated;

use wakeful::Transport;
use zmq::world::{self, Habits};

use crate::fuzz::Fuzzer;
use crate::guest::{Guest, HONEST, LIAR};
use crate::host::Role;
use crate::names::{Entry, endpoint, guests_endpoint};
use crate::node::{Node, SECOND};
use crate::plain_server::{PLAIN_SERVER, PlainServer};
use crate::{ledger, logger, network};
use draws::{Theme, below, between, draw_faults, draw_fuzzers, draw_naps, draw_network, draw_nodes, one_in};
use faults::{Fault, Step};
use handshakes::{Act, draw_acts};

/// The time without faults at the end of a run, in which all nodes must reconnect. It covers the longest wait
/// between two attempts, a handshake, and the end of old connections.
const HEALING: u64 = 45 * SECOND;
/// In half of the runs and in all numbered ones, the hosts send nothing for this time at the end. Only beacons can
/// then show the last losses, and credit must return.
const QUIET: u64 = 30 * SECOND;
/// In this time a subscriber gets two beacons.
const BEACONS: u64 = 12 * SECOND;
/// The calls of the system in a second that a host needs for its fuzzers.
const FUZZED_CALLS: u64 = 10_000;
/// The most steps of a run. No run needs as many.
pub const STEPS_MAX: u64 = 3_000_000;

/// What the engines of a run meet.
#[derive(Debug, Clone, Copy)]
pub struct Mode {
    pub transport: Transport,
    /// Whether every run has damaged records.
    pub is_fuzzing: bool,
}

/// The result of a run.
#[derive(Debug, Default)]
pub struct Outcome {
    pub failure: Option<String>,
    pub trace: Vec<String>,
    pub verdicts: u64,
}

impl Outcome {
    /// Plays a scene whose checks panic. Its trace is its plan, whose type names the scene.
    pub fn of_scene<Plan: std::fmt::Debug>(plan: &Plan, play: fn(&Plan)) -> Self {
        let failure = panic::catch_unwind(AssertUnwindSafe(|| play(plan))).err().map(|_| last_panic());
        Self { failure, trace: vec![format!("{}: {plan:?}", std::any::type_name::<Plan>())], verdicts: 0 }
    }
}

struct Run {
    theme: Theme,
    now: u64,
    nodes: Vec<Node>,
    guests: Vec<Guest>,
    server: Option<PlainServer>,
    fuzzers: Vec<Fuzzer>,
    is_fuzzing: bool,
    store_revision: u64,
    /// The entries of the revision before.
    last_entries: Vec<Entry>,
    is_store_down: bool,
    /// The planned steps, by time and by order of planning.
    steps: BTreeMap<(u64, u64), Step>,
    acts: Vec<Act>,
    /// The number of steps planned so far.
    planned: u64,
    is_traced: bool,
    trace: Vec<String>,
    /// When the path from one node to another was last reopened, or its connections reset. Or when one of the
    /// two woke soon after another fault.
    disturbed: BTreeMap<(usize, usize), u64>,
    /// The blocked paths from one node to another, and since when.
    walls: BTreeMap<(usize, usize), u64>,
    /// Pairs of an observer and a peer without a connection that could bring evidence, and since when. The
    /// peer was killed, or the connection is half-open.
    apart: BTreeMap<(usize, usize), u64>,
    /// Pairs of an observer and a peer whose verdict is overdue. From now on, a verdict is in time only if
    /// the queue to the peer was full.
    late: BTreeSet<(usize, usize)>,
    has_faults: bool,
    /// Whether a nap has begun. The first renews what each host may spend on large records.
    has_napped: bool,
    failure: Option<String>,
    verdicts: u64,
    /// When the last I/O thread that stood still went on, or will go on.
    lagged_until: u64,
    ends_at: u64,
    /// For how long the hosts send nothing at the end.
    quiet: u64,
    /// The time when the last fault ends and the fuzzers stop, before the nodes must reconnect.
    faults_until: u64,
}

std::thread_local! {
    /// The message and the place of the last panic.
    static PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Keeps the text of each panic. A panic fails its run, and the run's trace ends with the text.
pub fn catch_panics() {
    panic::set_hook(Box::new(|panic| PANIC.set(panic.to_string().replace('\n', " "))));
}

/// Returns the text of the last panic.
pub fn last_panic() -> String {
    PANIC.take()
}

/// Forgets the last run, and sets the seed.
pub fn begin(seed: u64) {
    // A thread's first world draws a random number. So it must exist before the seed is set.
    world::begin(Habits::default());
    mio::begin();
    logger::begin();
    simulated::seed(seed);
}

/// Plays one of the scenes of feeds on the direct transport.
pub fn run_feed(seed: u64, is_traced: bool) -> Outcome {
    begin(seed);
    match seed % 10 {
        0..5 => crate::mixed::run(is_traced),
        5 => crate::feeds::run(),
        6 => crate::losses::run(),
        7 => crate::retained::run(),
        8 => crate::overflow::run(),
        _ => crate::drains::run(Transport::Direct),
    }
}

/// Plays the run of one seed.
pub fn run(seed: u64, is_traced: bool, Mode { transport, is_fuzzing }: Mode) -> Outcome {
    begin(seed);
    if seed % 20 == 1 && !is_fuzzing && transport == Transport::Direct {
        return crate::overload::run();
    }
    if seed % 20 == 13 && !is_fuzzing && transport == Transport::Direct {
        return crate::losses::run();
    }
    if seed % 20 == 3 && !is_fuzzing && transport == Transport::Direct {
        return crate::overflow::run();
    }
    if seed % 20 == 11 && !is_fuzzing && transport == Transport::Direct {
        return crate::mixed::run(is_traced);
    }
    if seed % 10 == 9 && !is_fuzzing {
        return crate::drains::run(transport);
    }
    if seed % 10 == 7 && !is_fuzzing && transport == Transport::Direct {
        return crate::retained::run();
    }
    if seed % 10 == 5 && !is_fuzzing && transport == Transport::Direct {
        return crate::feeds::run();
    }
    if seed % 20 == 6 && !is_fuzzing {
        return crate::pools::run(transport);
    }
    if seed % 50 == 48 && !is_fuzzing {
        return crate::late_turns::run(transport);
    }
    let theme = Theme::draw(is_fuzzing);
    let mut nodes = draw_nodes(theme, transport);
    let (habits, tcp_buffer) = draw_network(theme, &nodes);
    network::begin(transport, habits, tcp_buffer);
    let (has_strangers, acts) = (theme.has_strangers(), draw_acts(theme, nodes.len()));
    nodes[0].also_serves = matches!(nodes[0].role, Role::Mesh { .. }) && one_in(3);
    let served_at = match nodes[0].role {
        Role::Server => Some(endpoint(0)),
        _ => nodes[0].also_serves.then(|| guests_endpoint(0)),
    };
    let mut guests = Vec::new();
    for number in [HONEST, LIAR] {
        guests.extend(
            served_at
                .clone()
                .filter(|_| has_strangers && one_in(2))
                .map(|at| Guest::new(number, at, 3 * SECOND)),
        );
    }
    let is_wanted =
        |node: &Node| matches!(&node.role, Role::Client { servers } if servers.contains(&PLAIN_SERVER));
    let server = nodes.iter().any(is_wanted).then(|| PlainServer::new(SECOND));
    let has_fuzzers = has_strangers && !nodes[0].role.is_gateway();
    let fuzzers = if has_fuzzers { draw_fuzzers(&nodes[0].role, is_fuzzing) } else { Vec::new() };
    if is_fuzzing {
        // Peers without credit do not survive a host that has too few steps for the fuzzers' records.
        let Node { budget, config, style, .. } = &mut nodes[0];
        let time = config.receiving_time_max.as_nanos() as u64 * (SECOND / style.interval.max(1));
        budget.call = budget.call.min((time / FUZZED_CALLS).max(100));
    }
    for node in 0..nodes.len() {
        let lacks_credit = below(3) < 2 && matches!(theme, Theme::Mixed);
        if !lacks_credit {
            tap::with(|tap| tap.offer_credit(node));
        }
    }
    let quiet = if nodes[0].is_numbered || one_in(2) { QUIET } else { 0 };
    ledger::begin();
    let mut run = Run {
        theme,
        now: SECOND,
        nodes,
        guests,
        server,
        fuzzers,
        is_fuzzing,
        store_revision: 0,
        last_entries: Vec::new(),
        is_store_down: false,
        steps: BTreeMap::new(),
        acts,
        planned: 0,
        is_traced,
        trace: Vec::new(),
        disturbed: BTreeMap::new(),
        walls: BTreeMap::new(),
        apart: BTreeMap::new(),
        late: BTreeSet::new(),
        has_faults: false,
        has_napped: false,
        failure: None,
        verdicts: 0,
        lagged_until: 0,
        ends_at: 0,
        quiet,
        faults_until: 0,
    };
    if panic::catch_unwind(AssertUnwindSafe(|| run.play())).is_err() {
        run.fail(last_panic());
        // An engine that has panicked must not run again, not even to be dropped.
        run.nodes.iter_mut().for_each(|node| std::mem::forget(node.engine.take()));
    }
    let mut trace = std::mem::take(&mut run.trace);
    for node in &mut run.nodes {
        trace.append(&mut node.seen.trace);
    }
    trace.sort_by(|one, other| time_of(one).total_cmp(&time_of(other)));
    Outcome { failure: run.failure.take(), trace, verdicts: run.verdicts }
}

fn time_of(line: &str) -> f64 {
    line.split(' ').next().and_then(|time| time.parse().ok()).unwrap_or_default()
}

impl Run {
    fn note(&mut self, what: std::fmt::Arguments<'_>) {
        if self.is_traced {
            self.trace.push(format!("{:.6} {what}", self.now as f64 / 1e9));
        }
    }

    fn fail(&mut self, what: String) {
        self.note(format_args!("FAILED: {what}"));
        self.failure.get_or_insert(what);
    }

    /// Begins the trace with what was drawn.
    fn describe(&mut self) {
        let theme = self.theme;
        self.note(format_args!("{theme:?}"));
        for at in 0..self.nodes.len() {
            let Node { role, style, config, sizes, bound, budget, .. } = &self.nodes[at];
            let line = format!(
                "{role:?}, queues of {} frames, {sizes:?}, {bound:?}, {budget:?}, {style:?}",
                config.queue_frames_max
            );
            self.note(format_args!("node {at}: {line}"));
        }
    }

    fn play(&mut self) {
        // Under --fuzz a run is short, because the fuzzers send many records.
        let span = if self.is_fuzzing { between(3, 20) } else { between(30, 120) } * SECOND;
        let faults = if self.is_fuzzing {
            below(2)
        } else if self.theme == Theme::Rollout {
            1
        } else if matches!(self.theme, Theme::Surge | Theme::Storm)
            || self.is_flooded(self.nodes.len() - 1) && one_in(2)
        {
            // Behind a backlog, some checks hold only in a run without faults.
            below(3)
        } else {
            below(7)
        };
        self.has_faults = faults > 0;
        let mut last = self.now + span;
        let mut faults: Vec<_> =
            (0..faults).flat_map(|_| draw_faults(self.theme, &self.nodes, span)).collect();
        faults.extend(draw_naps(self.theme, &self.nodes, span));
        for (after, fault) in faults {
            let at = self.now + after;
            let lasts = fault.lasts();
            self.plan(at, Step::Begin(fault));
            self.plan(at + lasts, Step::End(fault));
            last = last.max(at + lasts);
        }
        self.ends_at = last + HEALING;
        self.faults_until = last;
        for at in 0..self.nodes.len() {
            let later = if one_in(2) { 0 } else { between(0, 2 * SECOND) };
            self.nodes[at].wakes_at = u64::MAX;
            self.nodes[at].disturbed_at = self.now + later;
            self.plan(self.now + later, Step::End(Fault::Kill { node: at, lasts: 0 }));
        }
        if self.nodes[0].is_described {
            self.plan(self.now + SECOND, Step::ReadStore);
        }
        self.describe();
        let mut checked_at = self.now;
        for _ in 0..STEPS_MAX {
            let next = self.next();
            if next > self.ends_at || self.failure.is_some() {
                break;
            }
            self.now = self.now.max(next);
            let now = self.now;
            network::advance(now);
            while let Some((&key, &step)) = self.steps.first_key_value() {
                if key.0 > now {
                    break;
                }
                self.steps.remove(&key);
                self.step(step);
            }
            self.guests.iter_mut().filter(|guest| guest.looks_at <= now).for_each(|guest| guest.look(now));
            self.server
                .iter_mut()
                .filter(|server| server.looks_at <= now)
                .for_each(|server| server.look(now));
            let wrong = self.guests.iter_mut().filter_map(|guest| guest.failure.take()).next();
            if let Some(wrong) = wrong.or_else(|| self.server.as_mut()?.failure.take()) {
                self.fail(wrong);
            }
            self.fuzzers.iter_mut().filter(|each| each.looks_at <= now).for_each(|each| each.look(now));
            if now > self.faults_until {
                self.fuzzers.clear();
            }
            self.wake_hosts();
            self.turn_hosts();
            // A call after a turn can make the descriptor readable.
            self.wake_hosts();
            if now >= checked_at + SECOND {
                checked_at = now;
                self.check();
                self.check_kills();
                self.check_ledger();
                self.check_ceilings();
                self.check_publishers();
            }
        }
        if self.failure.is_none() && self.next() <= self.ends_at {
            self.fail(format!("the run has not ended after {STEPS_MAX} steps"));
        }
        if self.failure.is_none() {
            self.check_healed();
            self.check_standing();
            self.check_filters();
            self.check_retained();
        }
        if self.failure.is_none() {
            self.finish();
        }
    }

    /// Plans a step. Steps of the same time happen in the order in which they were planned. Returns its key.
    fn plan(&mut self, at: u64, step: Step) -> (u64, u64) {
        self.planned += 1;
        self.steps.insert((at, self.planned), step);
        (at, self.planned)
    }

    /// Returns the time when something happens next.
    fn next(&self) -> u64 {
        let world = network::next_at();
        let step = self.steps.first_key_value().map_or(u64::MAX, |((at, _), _)| *at);
        let nodes = self.nodes.iter().filter(|node| node.engine.is_some() && !node.is_stopped);
        let node =
            nodes.map(|node| node.wakes_at.min(node.says_at).max(node.busy_until)).min().unwrap_or(u64::MAX);
        let guest = self.guests.iter().map(|guest| guest.looks_at).min().unwrap_or(u64::MAX);
        let server = self.server.as_ref().map_or(u64::MAX, |server| server.looks_at);
        let fuzzer = self.fuzzers.iter().map(|fuzzer| fuzzer.looks_at).min().unwrap_or(u64::MAX);
        world.min(step).min(node).min(guest).min(server).min(fuzzer)
    }

    /// Wakes each host whose file descriptor is readable. It turns after its reaction time.
    fn wake_hosts(&mut self) {
        let now = self.now;
        for node in &mut self.nodes {
            if node.engine.is_some() && !node.is_stopped && mio::is_readable(node.promises.poller) {
                let soonest = (now + node.style.reaction).max(node.turned_at + node.style.interval);
                node.wakes_at = node.wakes_at.min(soonest);
            }
        }
    }

    /// Runs the turns and sends the records that are due.
    fn turn_hosts(&mut self) {
        let now = self.now;
        for at in 0..self.nodes.len() {
            let count = self.nodes.len();
            let node = &mut self.nodes[at];
            if node.engine.is_none() || node.is_stopped || node.busy_until > now {
                continue;
            }
            if now + self.quiet > self.ends_at {
                node.says_at = u64::MAX;
            }
            if node.says_at <= now {
                let to = (at + 1 + below(count as u64 - 1) as usize) % count;
                node.say(now, to);
                node.wakes_at = node.wakes_at.min(now + node.style.reaction);
            }
            if node.wakes_at <= now {
                node.turn(now);
                self.judge(at);
                self.act(at);
            }
        }
    }

    /// Stops all nodes, checks that no socket is left, and drops all engines.
    fn finish(&mut self) {
        let now = self.now;
        self.ends_at = now;
        self.guests.clear();
        self.server = None;
        self.fuzzers.clear();
        for at in 0..self.nodes.len() {
            self.nodes[at].stop(now);
            self.judge(at);
        }
        self.pass_a_second();
        // The direct transport closes its sockets in turns: each end waits for the other.
        for _ in 0..if network::transport() == Transport::Direct { 3 } else { 1 } {
            for at in 0..self.nodes.len() {
                self.nodes[at].work_off(self.now);
                self.judge(at);
            }
            self.pass_a_second();
        }
        self.check_sockets();
        for at in 0..self.nodes.len() {
            self.nodes[at].drop_engine(self.now);
            self.judge(at);
        }
        self.pass_a_second();
        self.check_sockets();
        if mio::was_busy() {
            self.fail("an engine polled in a loop without sleeping".to_owned());
        }
    }

    fn pass_a_second(&mut self) {
        self.now = world::with(|world| world.now()) + SECOND;
        let now = self.now;
        network::advance(now);
    }
}
