//! Runs the turns of all modes, and checks the five promises of docs/loop.md in each. Each promise has its own file.

mod alive;
mod bounded;
mod expected;
mod fair;
mod ordered;
mod quiet;

use std::os::fd::AsRawFd;
use std::simulated::{self, Tally};
use std::time::{Duration, Instant};

use wakeful::{
    Completion, ConnectionId, Engine, Event, Host, Report, RequestId, SessionEvent, SessionId,
    SessionOutcome, host_fn,
};

use crate::budget::Budget;
use crate::names::node_at;
use crate::node::MILLI;
pub use bounded::UNTIMED_MAX;
pub use expected::Expected;

/// Work for peers is completed after this wait, whatever the budget.
const WAIT_MAX: u64 = 450 * MILLI;

/// Where a record comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Peer(ConnectionId),
    Session(SessionId),
    /// By the number of its node.
    Publisher(usize),
}

/// Why the handler was called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Record(Source),
    /// A record that ends a request. Its event does not name its connection.
    Answer(RequestId),
    /// A piece of a streamed reply.
    Piece,
    /// An event that ends a request.
    Unanswered(RequestId),
    /// An event of a task that makes no turn due.
    Incidental,
    Event,
}

impl Kind {
    fn of(event: &Event<'_>) -> Self {
        match event {
            Event::Message { peer, .. } | Event::Request { peer, .. } => {
                Self::Record(Source::Peer(peer.connection()))
            }
            Event::Published { publisher, .. } => {
                Self::Record(Source::Publisher(node_at(publisher.endpoint())))
            }
            Event::Session(
                SessionEvent::Message { session, .. }
                | SessionEvent::Request { session, .. }
                | SessionEvent::Error { session, .. },
            ) => Self::Record(Source::Session(session.id())),
            Event::Completed { request, outcome: Completion::Unanswered(_) }
            | Event::Session(SessionEvent::Completed {
                request,
                outcome: SessionOutcome::Unanswered(_),
                ..
            }) => Self::Unanswered(*request),
            Event::Completed { request, .. } | Event::Session(SessionEvent::Completed { request, .. }) => {
                Self::Answer(*request)
            }
            Event::Piece { .. } => Self::Piece,
            Event::DescriptorsExhausted | Event::Stalled { .. } => Self::Incidental,
            _ => Self::Event,
        }
    }

    fn is_record(self) -> bool {
        matches!(self, Self::Record(_) | Self::Answer(_) | Self::Piece)
    }
}

/// One call of the handler. Its times count from the beginning of its turn.
#[derive(Debug, Clone, Copy)]
struct Call {
    kind: Kind,
    begun: u64,
    ended: u64,
}

/// What was seen of one turn. All times are in nanoseconds.
struct Turn<'a> {
    budget: Budget,
    /// Whether the host has chosen no budget, so that events have an allowance.
    is_unbudgeted: bool,
    /// The time that it was given, and the time that it took.
    time: u64,
    took: u64,
    /// The engine's time at its beginning and in its last round, and how far that is from the turn before.
    at: u64,
    last_at: u64,
    gap: u64,
    calls: &'a [Call],
    /// The engine's calls of the system.
    tally: Tally,
    report: Report,
    /// What the host knew before it.
    known: ordered::Census,
}

impl Turn<'_> {
    fn events(&self) -> impl Iterator<Item = Kind> {
        self.calls.iter().map(|call| call.kind).filter(|kind| !kind.is_record())
    }
}

/// Watches the turns of one engine.
#[derive(Debug, Default)]
pub struct Promises {
    /// The number of the engine's poller.
    pub poller: u64,
    /// The host has a copy, and notes there what its calls must bring about.
    pub expected: Expected,
    budget: Budget,
    /// The engine's `receiving_time_max`.
    time: u64,
    /// The engine's time in the last turn.
    at: Option<u64>,
    calls: Vec<Call>,
    bounded: bounded::Bounded,
    fair: fair::Fair,
    ordered: ordered::Ordered,
    alive: alive::Alive,
    quiet: quiet::Quiet,
}

impl Promises {
    /// Begins to watch the engine that was built last. `time` is its `receiving_time_max`.
    pub fn new(engine: &Engine, budget: Budget, time: Duration) -> Self {
        // The host watches the descriptor, so it must ask for it.
        engine.as_raw_fd();
        Self { poller: mio::last_made(), budget, time: time.as_nanos() as u64, ..Self::default() }
    }

    pub fn note_keep_latest(&mut self) {
        self.quiet.keeps_latest = true;
    }

    /// Runs one turn at the time `shown`. Also returns the first promise that it has broken.
    pub fn turn(
        &mut self,
        engine: &mut Engine,
        shown: u64,
        host: &mut impl Host,
    ) -> (Report, Option<String>) {
        let Self { expected, budget, calls, ordered, poller, .. } = self;
        let (begun, owed) = (simulated::now(), expected.owed());
        let at = shown.max(self.at.unwrap_or_default());
        // Only `turn_at` takes the time of a clock that goes wrong.
        let is_right = at == begun && shown == begun;
        let given = budget.given.filter(|_| is_right);
        let is_idle = is_right && self.quiet.is_idle(engine, *poller, at);
        let known = ordered.census();
        calls.clear();
        simulated::take_tally();
        simulated::set_cost(budget.call);
        let host = &mut host_fn(|event, outbox| {
            // The calls of a handler are no work of the turn.
            simulated::set_cost(0);
            let (kind, called) = (Kind::of(&event), simulated::now());
            ordered.see(&event, kind, outbox, expected);
            budget.toll.pay(kind.is_record());
            host.on_event(event, outbox);
            calls.push(Call { kind, begun: called - begun, ended: simulated::now() - begun });
            simulated::set_cost(budget.call);
        });
        let report = match given {
            Some(time) => engine.turn_for(Duration::from_nanos(time), host),
            None => engine.turn_at(Instant::at(shown), host),
        };
        simulated::set_cost(0);
        let (took, tally) = (simulated::now() - begun, simulated::take_tally());
        let (time, gap) = (given.unwrap_or(self.time), at - self.at.replace(at).unwrap_or(at));
        let last_at = at + given.unwrap_or_default().min(took);
        let is_default = Duration::from_nanos(time) == crate::setup::RECEIVING_TIME;
        let is_unbudgeted = given.is_none() && is_default && !budget.is_strict;
        let turn = &Turn {
            budget: *budget,
            is_unbudgeted,
            time,
            took,
            at,
            last_at,
            gap,
            calls,
            tally,
            report,
            known,
        };
        let checks = [
            ("bounded", self.bounded.check(turn, engine, owed.stop_at)),
            ("fair", self.fair.check(turn, engine, owed, ordered)),
            ("ordered", ordered.check(engine)),
            ("alive", self.alive.check(turn, engine, owed.stop_at, ordered)),
            ("quiet", self.quiet.check(turn, *poller, is_idle, expected.owed(), ordered)),
        ];
        let broken = checks.into_iter().find_map(|(promise, kept)| {
            let Budget { is_strict, call, .. } = budget;
            let terms = || format!("a budget of {time} ns, strict: {is_strict}, {call} ns a call");
            kept.err().map(|wrong| format!("not {promise}: {wrong} ({})", terms()))
        });
        (report, broken)
    }

    /// Returns whether the last turn has passed the host an event that is no record.
    pub fn had_event(&self) -> bool {
        self.calls.iter().any(|call| !call.kind.is_record())
    }

    /// Stops the engine, which has no budget for that, and no strict one afterwards. Returns what was out of order.
    pub fn stop(&mut self, engine: &mut Engine, host: &mut impl Host) -> Option<String> {
        self.budget.is_strict = false;
        engine.stop(&mut host_fn(|event, outbox| {
            self.ordered.see(&event, Kind::of(&event), outbox, &self.expected);
            host.on_event(event, outbox);
        }));
        self.ordered.check(engine).err().map(|wrong| format!("not ordered: {wrong}"))
    }
}

/// Returns what is `wrong` unless a promise `holds`.
fn require(holds: bool, wrong: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(wrong()) }
}

/// Returns the number of the running process.
fn process() -> usize {
    zmq::world::with(|world| world.process)
}
