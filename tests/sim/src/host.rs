//! The host of a node. It checks every event that it gets.

mod answers;
mod calls;
mod deadlines;
mod deferring;
mod echoes;
mod ends;
mod gateway;
mod style;
mod writable;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::simulated;

use wakeful::{Completion, ConnectionId, Event, Host, Outbox, Parts, Peer, RequestId};

use crate::fuzz::FUZZER;
use crate::guest::HONEST;
use crate::ledger::{self, Ledger, Source, TOPICS, Way};
use crate::names::{node_at, number_of};
use crate::node::SECOND;
use crate::payload;
use crate::promises::Expected;
use answers::Owed;
use calls::{Asked, Call, Keyed, To, Unbooked};
use deadlines::Passed;
use deferring::Deferred;
pub use ends::Drain;
use ends::Moment;
use gateway::Gateway;
pub use style::{Role, Style};

/// The most events that a host may get in one second. Records, gaps and completed requests do not count, and
/// neither do the admissions and losses of fuzzers.
const EVENTS_MAX: u32 = 60;

/// A connection or a publisher, from the view of the host.
#[derive(Debug, Clone)]
pub struct Known {
    pub node: usize,
    /// The number of the host's registration that has it.
    registration: u64,
    pub is_ready: bool,
    /// Whether the host has heard of its end, and still gets its records.
    pub is_gone: bool,
    /// The time when it became ready, on the clock of the host's node.
    pub ready_at: u64,
    /// The time when the host got its last published record, on the same clock.
    pub published_at: u64,
    /// The host's watched time when it became ready.
    watched_at_ready: u64,
    /// The number in its last message or published record.
    last_number: u64,
    /// The turns after its deadline whose events may still wait.
    past_deadline: Vec<Moment>,
    /// What a drain must get of this publisher.
    drain: Option<Passed>,
}

/// The host of a node. It remembers earlier events, and checks each new event against them.
#[derive(Debug, Default)]
pub struct Seen {
    pub number: usize,
    pub role: Role,
    pub style: Style,
    /// How often this process has registered its role.
    pub registrations: u64,
    pub connections: BTreeMap<ConnectionId, Known>,
    /// The ready publishers, by the number of their node.
    pub publishers: BTreeMap<usize, Known>,
    pub is_numbered: bool,
    /// Whether a reconnect brings this subscriber the retained records that it has already.
    pub gets_retained_again: bool,
    pub is_retaining: bool,
    /// How many subscribers want each topic, if the engine tells.
    pub reach: [u64; TOPICS as usize],
    /// The published records, each counted once for each of those subscribers.
    pub copies: u64,
    /// The last time at which the host made a call or answered one, on the world's clock.
    pub called_at: u64,
    /// The topics whose filters are removed.
    pub unfiltered: BTreeSet<u8>,
    /// Since when the filter of a topic is back, on the world's clock, until a record of that topic has come.
    pub refiltered: BTreeMap<u8, u64>,
    /// The publishers and topics with a gap before their first record, and whether the publisher was lost since.
    pub early_gaps: BTreeMap<(usize, u8), bool>,
    pub ended: BTreeSet<ConnectionId>,
    pub requests: BTreeMap<RequestId, Asked>,
    pub expected: Expected,
    /// Whether the host may answer events with calls. It does not while the run is quiet, or while it stops.
    pub may_echo: bool,
    /// The requests to answer.
    pub owed: Vec<Owed>,
    pub deferred: Vec<Deferred>,
    /// The first call to each target that met `WouldBlock` and waits for `Writable`, and its time.
    pub refused: BTreeMap<To, (u64, Call)>,
    pub gateway: Gateway,
    /// The present owner of each key, if keys stay in order.
    pub keyed: BTreeMap<u8, Keyed>,
    /// How many messages and requests of nodes the host has got, and how many it has sent to its own node.
    pub calls_got: u64,
    pub calls_to_itself: u64,
    /// How many requests its engine must have shed, because later records have passed them.
    pub presumed_shed: u64,
    /// The nodes behind connections whose first event may still wait.
    pub unreported: BTreeMap<ConnectionId, usize>,
    /// The calls of this turn on connections that are not even among those.
    pub unbooked: Vec<Unbooked>,
    /// The drain of the role's registration alone.
    pub drain: Option<Drain>,
    /// Whether the host has ended such a drain while its event may have been waiting.
    pub has_stale_drain: bool,
    /// The number of the last record. The upper half is the number of the process.
    pub sent: u64,
    /// The size of its largest record or reply.
    pub largest: usize,
    /// The watched time so far, in nanoseconds.
    pub watched: u64,
    /// A subscriber that drains must get what arrives until this time, on the host's clock.
    pub drain_takes_until: Option<u64>,
    /// The watched time since which each turn has left work. No event has waited longer.
    pub behind_since: Option<u64>,
    /// The engine's time in the last turn: the latest time that the host's clock has shown.
    pub last_turn: Option<u64>,
    /// The time of the last turn, on the node's own clock.
    pub turned_at: Option<u64>,
    /// Whether more than 1 s has passed between the last two turns.
    pub has_slept: bool,
    /// The time at which the next turn is due, on the host's clock. The last turn reported it.
    pub due: Option<u64>,
    /// How many turns came much later than that, since a turn last left no event waiting.
    pub late_turns: u32,
    pub has_stopped: bool,
    /// Whether the engine's last report on file descriptors was that none is left.
    pub is_scarce: bool,
    pub failures: Vec<String>,
    /// The verdicts of this turn: the number of the judged node, the name of the reason, and whether the
    /// queue to that node was full.
    pub verdicts: Vec<(usize, &'static str, bool)>,
    /// The requests that reached their long time-out in this turn.
    pub unanswered: Vec<(u64, Source)>,
    /// The requests with the long time-out that were shed in this turn before they can have waited too long, and their receivers.
    pub shed_early: Vec<(u64, usize)>,
    /// The requests that did not show as cancelled in this turn, and when their callers cancelled them.
    pub uninformed: Vec<(u64, Source, u64)>,
    /// The ready connections that ended in this turn without a verdict: the number of the node, and the name
    /// of the reason.
    pub ends: Vec<(usize, &'static str)>,
    pub trace: Vec<String>,
    /// The nodes whose connections have ended with unconfirmed messages.
    pub unconfirmed: Vec<usize>,
    pub is_traced: bool,
    /// The number of records in this turn and their bytes, by the number of the sender and by its connection.
    /// A peer has two connections while records of its previous connection still wait.
    pub brought: BTreeMap<(usize, Option<ConnectionId>), (u64, u64)>,
    /// The most records and bytes that one connection may bring in one turn.
    pub share: (u64, u64),
    /// The start of the current second, and the number of events since then.
    pub counted: (u64, u32),
}

impl Seen {
    pub fn count(&mut self, event: &Event<'_>) {
        let (from, parts) = match event {
            Event::Message { peer, parts, .. } | Event::Request { peer, parts, .. } => {
                ((number_of(peer.rid()), Some(peer.connection())), parts)
            }
            Event::Published { publisher, parts, .. } => ((node_at(publisher.endpoint()), None), parts),
            Event::Completed { .. } | Event::Writable { .. } | Event::Gap { .. } => return,
            // An unauthenticated peer may connect any number of times. Each time causes these events.
            Event::Admitted { peer, .. } | Event::Disconnected { peer, .. } | Event::Lost { peer, .. }
                if number_of(peer.rid()) == FUZZER =>
            {
                return;
            }
            _ => {
                let now = simulated::now();
                if now >= self.counted.0 + SECOND {
                    self.counted = (now, 0);
                }
                self.counted.1 += 1;
                if self.counted.1 > EVENTS_MAX {
                    self.fail(format!("more than {EVENTS_MAX} events in a second, the last: {event:?}"));
                }
                return;
            }
        };
        let (records, bytes) = self.brought.entry(from).or_default();
        // A share ends with the record that reaches the cap.
        let is_over = *records >= self.share.0 || *bytes >= self.share.1;
        *records += 1;
        *bytes += size_of(*parts) as u64;
        if is_over {
            self.fail(format!("node {} brought more than its share in one turn: {:?}", from.0, self.brought));
        }
    }

    pub fn fail(&mut self, what: String) {
        self.failures.push(format!("node {}: {what}", self.number));
    }

    pub fn note(&mut self, what: std::fmt::Arguments<'_>) {
        if self.is_traced {
            let mut line = String::new();
            let now = zmq::world::with(|world| world.now());
            let _ = write!(line, "{:.6} node {}: {what}", now as f64 / 1e9, self.number);
            self.trace.push(line);
        }
    }

    /// Returns the earliest watched time at which the present event can have happened.
    fn watched_at_event(&self) -> u64 {
        self.behind_since.unwrap_or(self.watched)
    }

    pub fn known(&self, node: usize, ready_at: u64) -> Known {
        Known {
            node,
            registration: self.registrations,
            is_ready: false,
            is_gone: false,
            ready_at,
            published_at: 0,
            watched_at_ready: self.watched_at_event(),
            last_number: 0,
            past_deadline: Vec::new(),
            drain: None,
        }
    }

    /// Makes an entry in the ledger, and fails if the ledger objects. `entry` gets the number of this node.
    fn book(&mut self, entry: impl FnOnce(&mut Ledger, usize) -> Result<(), String>) {
        ledger::with(|ledger| entry(ledger, self.number)).unwrap_or_else(|wrong| self.fail(wrong));
    }

    /// Returns the stream of this host's calls to a peer.
    pub fn source(&self, peer: &Peer) -> Source {
        let way = Way::Call { to: number_of(peer.rid()), connection: peer.connection() };
        Source::of(self.number, self.sent, way)
    }

    /// Enters a gap in the ledger. On libzmq, one that comes before a topic's first record must be followed by that record, or by the end of the connection.
    fn missed(&mut self, from: usize, topic: u8, missed: u64) {
        match ledger::with(|ledger| ledger.miss(from, topic, missed, self.number)) {
            Ok(true) => {}
            Ok(false) => _ = self.early_gaps.entry((from, topic)).or_default(),
            Err(wrong) => self.fail(wrong),
        }
    }

    /// Returns the number of a record, and fails if it is damaged.
    fn number_in(&mut self, from: usize, parts: Parts<'_>) -> Option<u64> {
        payload::check(from, parts.iter()).map_err(|wrong| self.fail(wrong)).ok()
    }

    /// Checks a message or a request that arrived. Returns its number, unless a fuzzer has sent it.
    fn record(&mut self, peer: &Peer, parts: Parts<'_>) -> Option<u64> {
        simulated::set_now(simulated::now() + self.style.cost);
        let from = Some(number_of(peer.rid())).filter(|from| *from != FUZZER)?;
        let number = self.number_in(from, parts)?;
        // A node has no connection to itself.
        if from != self.number {
            let known = self.connections.get_mut(&peer.connection());
            match known.map(|known| std::mem::replace(&mut known.last_number, number)) {
                None => self.fail(format!("a record came from {peer}, which is not admitted")),
                Some(last) if number <= last => {
                    self.fail(format!("record {number} of {peer} came after record {last}"))
                }
                Some(_) => {}
            }
        }
        if from != HONEST {
            self.calls_got += 1;
            self.book(|ledger, own| ledger.handle(from, number, own));
            if self.drain.is_some_and(|drain| drain.is_complete == Some(true)) {
                self.fail(format!("record {number} of {peer} came after the drain was complete"));
            }
        }
        Some(number)
    }
}

fn size_of(parts: Parts<'_>) -> usize {
    parts.iter().map(<[u8]>::len).sum()
}

impl Host for Seen {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        self.count(&event);
        match event {
            Event::Admitted { peer, .. } => {
                self.note(format_args!("admitted {peer}"));
                let known = self.known(number_of(peer.rid()), 0);
                let is_same = |it: &Known| (it.node, it.registration) == (known.node, known.registration);
                let is_known = self.connections.values().any(is_same);
                if is_known && known.node != FUZZER {
                    self.fail(format!("{peer} was admitted before its earlier connection was lost"));
                }
                if self.ended.contains(&peer.connection())
                    || self.connections.insert(peer.connection(), known).is_some()
                {
                    self.fail(format!("{peer} was admitted twice on one connection"));
                }
                ledger::with(|ledger| ledger.admit(self.source(peer)));
                self.book_calls();
            }
            Event::Ready { peer } => {
                self.note(format_args!("ready {peer}"));
                let (watched, at) = (self.watched_at_event(), simulated::now());
                match self.connections.get_mut(&peer.connection()) {
                    Some(known) if !known.is_ready => {
                        (known.is_ready, known.watched_at_ready, known.ready_at) = (true, watched, at);
                    }
                    _ => self.fail(format!("{peer} became ready twice, or without an admission")),
                }
            }
            Event::Missed { peer, asks } => {
                self.note(format_args!("missed {peer} {asks}"));
                if !self.connections.contains_key(&peer.connection()) || !(1..=2).contains(&asks) {
                    self.fail(format!(
                        "{peer} missed {asks} probes, but is not admitted, or the number is not 1 or 2"
                    ));
                }
            }
            Event::Lost { peer, reason } => {
                self.note(format_args!("lost {peer}: {reason}"));
                match self.connections.remove(&peer.connection()) {
                    Some(known) => self.lost(&known, reason),
                    None => self.fail(format!("{peer} was lost twice, or without an admission")),
                }
                self.ended.insert(peer.connection());
                tap::with(|tap| tap.ended(self.number, number_of(peer.rid())));
                self.check_delivery(peer);
                self.release_answers(peer.connection());
            }
            Event::Disconnected { peer, reason, unhandled, .. } => {
                self.note(format_args!("disconnected {peer}: {reason}, {unhandled} records wait"));
                let known = self.connections.get_mut(&peer.connection()).map(Known::go);
                self.disconnected(known, Some(reason));
                if self.style.closes_early {
                    outbox.close(peer.connection());
                }
            }
            Event::PublisherDisconnected { publisher, .. } => {
                self.note(format_args!("publisher disconnected {publisher}"));
                let known = self.publishers.get_mut(&node_at(publisher.endpoint())).map(Known::go);
                self.disconnected(known, None);
            }
            Event::Drained { is_complete, .. } => self.drained(is_complete, outbox),
            Event::Failed { endpoint, failure, .. } => {
                self.note(format_args!("failed {endpoint}: {failure}"))
            }
            Event::Message { peer, parts, .. } => {
                let from = number_of(peer.rid());
                if let Some(number) = self.record(peer, parts) {
                    self.defer(peer.connection(), from, number, outbox);
                }
                if self.role.is_gateway() {
                    self.gateway.waiting.push_back((size_of(parts), None));
                    self.forward(outbox);
                }
            }
            Event::Request { peer, parts, token, .. } => {
                let number = self.record(peer, parts);
                if self.role.is_gateway() {
                    let owed = self.claim(peer, number, token);
                    self.gateway.waiting.push_back((size_of(parts), Some(owed)));
                    self.forward(outbox);
                } else {
                    self.answer(peer, number, token, outbox);
                }
            }
            Event::Completed { request, outcome } => {
                self.completed(request, outcome, outbox);
                self.pass_back(request, matches!(outcome, Completion::Reply(_)));
                self.ask_again(outbox);
            }
            Event::Writable { peer, .. } => {
                let refused = self.writable(peer);
                self.refill(refused, outbox);
            }
            Event::PublisherReady { publisher } => {
                self.note(format_args!("publisher ready {publisher}"));
                let node = node_at(publisher.endpoint());
                let mut known = self.known(node, simulated::now());
                known.is_ready = true;
                if self.publishers.insert(node, known).is_some() {
                    self.fail(format!("{publisher} became ready twice"));
                }
            }
            Event::PublisherLost { publisher, reason } => {
                self.note(format_args!("publisher lost {publisher}: {reason}"));
                let from = node_at(publisher.endpoint());
                self.early_gaps.range_mut((from, 0)..(from + 1, 0)).for_each(|(_, is_lost)| *is_lost = true);
                if self.gets_retained_again {
                    ledger::with(|ledger| ledger.lose_publisher(self.number, from));
                }
                match self.publishers.remove(&from) {
                    Some(known) => {
                        self.publisher_lost(&known, reason);
                        self.lost(&known, reason);
                    }
                    None => self.fail(format!("{publisher} was lost, but was not ready")),
                }
            }
            Event::Gap { publisher, topic, missed, .. } => {
                self.note(format_args!("missed {missed} on topic {} of {publisher}", topic[0]));
                self.missed(node_at(publisher.endpoint()), topic[0], missed);
            }
            Event::Published { publisher, topic, parts, sequence: got, .. } => {
                simulated::set_now(simulated::now() + self.style.cost);
                self.refiltered.remove(&topic[0]);
                if self.unfiltered.contains(&topic[0]) {
                    self.fail(format!("a record came on topic {}, whose filter is removed", topic[0]));
                }
                let from = node_at(publisher.endpoint());
                let number = self.number_in(from, parts);
                self.book(|ledger, own| ledger.handle(from, number.unwrap_or_default(), own));
                self.early_gaps.remove(&(from, topic[0]));
                let (sequence, is_retained) =
                    ledger::with(|ledger| ledger.published(from, number?)).unwrap_or_default();
                if got.map(|it| it.number) != sequence || got != outbox.sequence() {
                    self.fail(format!("record {sequence:?} of its topic has {got:?}"));
                }
                match (self.publishers.get_mut(&from), number) {
                    (Some(known), Some(number)) if is_retained || number > known.last_number => {
                        (known.last_number, known.published_at) = (number, simulated::now());
                    }
                    (Some(known), _) => {
                        let last = known.last_number;
                        self.fail(format!("record {number:?} came after record {last}"));
                    }
                    (None, _) => self.fail(format!("a record came from {publisher}, which is not ready")),
                }
            }
            Event::Stopped { .. } => {
                self.note(format_args!("stopped"));
                if std::mem::replace(&mut self.has_stopped, true) {
                    self.fail("the engine stopped twice".into());
                }
                let (requests, connections) = (self.requests.len(), self.connections.len());
                if requests + connections > 0 {
                    self.fail(format!("{requests} requests and {connections} connections outlive the stop"));
                }
            }
            Event::DescriptorsExhausted | Event::DescriptorsFree { .. } => {
                self.note(format_args!("{event:?}"));
                let is_scarce = matches!(event, Event::DescriptorsExhausted);
                if std::mem::replace(&mut self.is_scarce, is_scarce) == is_scarce {
                    self.fail(format!("{event:?} came twice"));
                }
            }
            Event::Stalled { unwatched } => {
                self.note(format_args!("stalled {unwatched:?}"));
                if self.late_turns == 0 {
                    self.fail("the engine reported a stall, but the turn was not late".into());
                }
                self.late_turns = self.late_turns.saturating_sub(1);
            }
            _ => {}
        }
    }
}
