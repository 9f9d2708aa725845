//! Plays one run of a hub with more events than time. It refills a stream to many readers at each `Writable`, and thousands of its
//! requests end together. Meanwhile a neighbour calls it, and nobody may be lost.

use std::collections::BTreeSet;
use std::simulated;
use std::time::{Duration, Instant};

use mio::tcp;
use wakeful::{
    ChannelName, Client, Completion, Endpoint, Engine, Event, Host, Outbox, Packet, RequestId, SendError,
    Server, SessionDialler, SessionEvent, SessionId, SessionListener, SessionOutcome, Unanswered,
};

use super::ledger::Ledger;
use super::scene::roles::Role;
use super::scene::{Scene, bind};
use crate::budget::{Budget, Toll, draw_cost};
use crate::names::{channel, endpoint, rid, stock};
use crate::node::{MILLI, SECOND};
use crate::promises::Expected;
use crate::run::draws::{MICRO, below, between, one_in};

const HUB: usize = 0;
const NEIGHBOUR: usize = 1;
const ENDS_AT: u64 = 300 * SECOND;
/// The events of a run take the hub at most about so long, which is more than the deadline of a peer.
const EVENTS_TIME: u64 = 20 * SECOND;
/// Longer than a run.
const PATIENCE: u64 = 3_600 * SECOND;
const FRAME: &[u8] = &[7; 700];
/// Tells the neighbour to break the connection.
const LAST: &[u8] = b"last";

/// How the requests of the hub end. None is answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// After this time.
    TimeOut(u64),
    /// The neighbour breaks their connection.
    Break,
    /// One call of the handler cancels them all.
    Cancel,
}

#[derive(Debug, Clone, Copy)]
struct Plan {
    readers: usize,
    /// The storm begins when all are connected, and not before this time. By then the hub has accepted them.
    begins_at: u64,
    /// How often the hub fills the queue of a reader, in all.
    refills: u64,
    /// The packets that each of the first readers sends back at once.
    chatter: u64,
    requests: u64,
    is_on_session: bool,
    fate: Fate,
    /// So many of the ends cause a new request.
    retries: u64,
    /// The neighbour's requests, and the time between them.
    orders: u64,
    orders_apart: u64,
}

impl Plan {
    fn draw(cost: u64) -> Self {
        let (is_stream, most) = (one_in(2), EVENTS_TIME / cost);
        let is_flood = !is_stream || one_in(4);
        let time_out = Fate::TimeOut(between(MILLI, 300 * MILLI));
        let readers = if is_stream { between(30, 120) } else { between(1, 4) };
        Self {
            readers: readers as usize,
            begins_at: 500 * MILLI + readers * cost,
            refills: if is_stream { between(300, 1_500).min(most) } else { below(20) },
            chatter: if one_in(3) { between(100, 1_000) } else { 0 },
            requests: if is_flood { between(300, 3_000).min(most) } else { between(1, 8) },
            is_on_session: one_in(2),
            fate: if is_flood { [time_out, Fate::Break, Fate::Cancel][below(3) as usize] } else { time_out },
            retries: if one_in(2) { below(100) } else { 0 },
            orders: between(5, 60),
            orders_apart: between(MILLI, 10 * cost.max(MILLI)),
        }
    }
}

fn named(text: &str) -> ChannelName {
    text.parse().unwrap()
}

fn sessions_of(node: usize) -> Endpoint {
    (&bind(node, 5001)).try_into().unwrap()
}

pub(super) fn play(ledger: &mut Ledger) {
    tcp::with(|network| (network.buffer_bytes, network.latency_max) = (24 << 10, 200 * MICRO));
    let mut budget = Budget { toll: Toll::steady(draw_cost()), ..Budget::draw() };
    budget.toll.record = if one_in(3) { draw_cost() / 4 } else { 0 };
    budget.given = budget.given.or(one_in(4).then(|| between(200 * MICRO, 4 * MILLI)));
    let (plan, mut scene) = (Plan::draw(budget.toll.event), Scene::draw());

    let node = scene.start(budget);
    let pace = [0, 0, 0, MILLI, 16 * MILLI, between(50 * MILLI, 600 * MILLI)][below(6) as usize];
    node.pace = (pace, plan.begins_at..plan.begins_at + between(SECOND, 8 * SECOND));
    ledger.note(format_args!("{plan:?}, {budget:?}, a pace of {:?}", node.pace));
    let mut hub = Hub::start(plan, &mut node.engine, node.promises.expected.clone());
    let mut neighbour = Neighbour::start(plan, &mut scene.start(Budget::draw()).engine);
    let mut readers = Readers::start(plan, &mut scene.start(Budget::draw()).engine);
    scene.play(&mut [&mut hub, &mut neighbour, &mut readers], ENDS_AT);
}

/// Fails at the end of any connection that the plan does not break. The channel "stock" leads from the hub to its neighbour.
fn check_end(plan: Plan, event: &Event<'_>) {
    let (is_session, is_stock) = match event {
        Event::Lost { peer, .. } => (false, *peer.topology() == wakeful::TopologyName::ClientServer(stock())),
        Event::Session(SessionEvent::Closed { session, .. }) => (true, *session.channel() == stock()),
        _ => return,
    };
    let is_planned = plan.fate == Fate::Break && is_stock && is_session == plan.is_on_session;
    assert!(is_planned, "not alive: a healthy peer is lost: {event:?}, in {plan:?}");
}

struct Hub {
    /// Its counts are what is left to do.
    plan: Plan,
    expected: Expected,
    readers: Vec<SessionId>,
    /// Its session and its connection to the neighbour.
    session: Option<SessionId>,
    is_ready: bool,
    has_begun: bool,
    /// Whether it has done what ends its requests.
    has_ended: bool,
    pending: BTreeSet<RequestId>,
}

impl Hub {
    fn start(plan: Plan, engine: &mut Engine, expected: Expected) -> Self {
        let feed = SessionListener::new(named("feed"), bind(HUB, 5001)).queue_bytes_max(1 << 10);
        engine.listen_sessions(feed).unwrap();
        engine.serve(Server::new(channel(), rid(HUB), bind(HUB, 5000))).unwrap();
        engine.connect(Client::new(stock(), rid(HUB)).server(endpoint(NEIGHBOUR))).unwrap();
        engine.dial_session(SessionDialler::new(stock(), sessions_of(NEIGHBOUR))).unwrap();
        expected.no_answers();
        let (readers, pending, has_ended) =
            (Vec::new(), BTreeSet::new(), matches!(plan.fate, Fate::TimeOut(_)));
        Self { plan, expected, readers, session: None, is_ready: false, has_begun: false, has_ended, pending }
    }

    fn refill(&mut self, reader: SessionId, outbox: &mut Outbox<'_>) {
        if self.plan.refills > 0 {
            self.plan.refills -= 1;
            while outbox.push(reader, Packet::new("frame", FRAME)).is_ok() {}
        }
    }

    fn ask(&mut self, patience: u64, outbox: &mut Outbox<'_>) -> Result<(), SendError> {
        let time = Duration::from_nanos(patience);
        let request = match self.session.filter(|_| self.plan.is_on_session) {
            Some(session) => outbox.session_request(session, Packet::new("ask", b""), time),
            None => outbox.request(&stock(), &[b"ask"], time),
        }?;
        self.expected.request(request, simulated::now() + patience);
        self.pending.insert(request);
        Ok(())
    }

    fn ended(&mut self, request: RequestId, why: Unanswered, outbox: &mut Outbox<'_>) {
        assert!(self.pending.remove(&request), "a request ends once");
        let is_right = match why {
            Unanswered::Cancelled => self.plan.fate == Fate::Cancel,
            Unanswered::RouteLost => self.plan.fate == Fate::Break,
            why => why == Unanswered::TimedOut,
        };
        assert!(is_right, "a request has ended as {why:?}, in {:?}", self.plan);
        if self.plan.retries > 0 {
            self.plan.retries -= 1;
            let _ = self.ask(between(MICRO, 10 * MILLI), outbox);
        }
    }
}

impl Host for Hub {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        check_end(self.plan, &event);
        match event {
            Event::Ready { peer } => self.is_ready |= peer.endpoint().is_some(),
            Event::Request { token, .. } => outbox.reply(token, &[]).unwrap(),
            Event::Session(SessionEvent::Opened { session, .. }) if session.is_dialled() => {
                self.session = Some(session.id());
            }
            Event::Session(SessionEvent::Opened { session, .. }) => self.readers.push(session.id()),
            Event::Session(SessionEvent::Writable { session, .. }) if !session.is_dialled() => {
                self.refill(session.id(), outbox);
            }
            Event::Completed { request, outcome: Completion::Unanswered(why) }
            | Event::Session(SessionEvent::Completed {
                request,
                outcome: SessionOutcome::Unanswered(why),
                ..
            }) => {
                self.ended(request, why, outbox);
                if self.plan.fate == Fate::Cancel && !std::mem::replace(&mut self.has_ended, true) {
                    self.pending.iter().for_each(|request| _ = self.expected.cancel(outbox, *request));
                }
            }
            _ => {}
        }
    }
}

impl Role for Hub {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        let outbox = &mut engine.outbox();
        if !self.has_begun {
            let session =
                self.session.filter(|_| self.is_ready && self.readers.len() == self.plan.readers)?;
            if simulated::now() < self.plan.begins_at {
                return Some(Instant::at(self.plan.begins_at));
            }
            self.has_begun = true;
            outbox.push(session, Packet::new("begin", b"")).unwrap();
            self.readers.clone().into_iter().for_each(|reader| self.refill(reader, outbox));
        }
        // A refused call is repeated after the next turn.
        while self.plan.requests > 0 {
            let patience = match self.plan.fate {
                Fate::TimeOut(patience) => patience,
                // The end of the last one makes the handler cancel the others.
                Fate::Cancel if self.plan.requests == 1 => 10 * MILLI,
                _ => PATIENCE,
            };
            self.ask(patience, outbox).ok()?;
            self.plan.requests -= 1;
        }
        if self.plan.fate == Fate::Break && !self.has_ended {
            let told = match self.session.filter(|_| self.plan.is_on_session) {
                Some(session) => outbox.push(session, Packet::new("ask", LAST)),
                None => outbox.send(&stock(), &[LAST]),
            };
            self.has_ended = told.is_ok();
        }
        None
    }

    fn is_done(&self) -> bool {
        self.plan.refills + self.plan.requests == 0 && self.pending.is_empty()
    }
}

/// It answers no request, and sends its own from the beginning of the storm on.
struct Neighbour {
    plan: Plan,
    orders_at: Option<u64>,
    pending: u64,
}

impl Neighbour {
    fn start(plan: Plan, engine: &mut Engine) -> Self {
        engine.listen_sessions(SessionListener::new(stock(), bind(NEIGHBOUR, 5001))).unwrap();
        // A decline would be an answer.
        let server = Server::new(stock(), rid(NEIGHBOUR), bind(NEIGHBOUR, 5000)).shed_load(false);
        engine.serve(server).unwrap();
        engine.connect(Client::new(channel(), rid(NEIGHBOUR)).server(endpoint(HUB))).unwrap();
        Self { plan, orders_at: None, pending: 0 }
    }
}

impl Host for Neighbour {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        check_end(self.plan, &event);
        match event {
            Event::Request { token, .. } | Event::Session(SessionEvent::Request { token, .. }) => {
                // To forget an expired request would decline it.
                let token = token.claim();
                if outbox.request_status(&token).is_some_and(|status| !status.is_expired()) {
                    outbox.forget(token);
                }
            }
            Event::Message { peer, .. } => _ = outbox.close(peer.connection()),
            Event::Session(SessionEvent::Message { session, packet, .. }) if packet.payload() == LAST => {
                outbox.reset_session(session.id());
            }
            Event::Session(SessionEvent::Message { .. }) => self.orders_at = Some(simulated::now()),
            Event::Completed { outcome, .. } => {
                assert!(matches!(outcome, Completion::Reply(_)), "an order has ended as {outcome:?}");
                self.pending -= 1;
            }
            _ => {}
        }
    }
}

impl Role for Neighbour {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        let (at, now) = (self.orders_at.as_mut().filter(|_| self.plan.orders > 0)?, simulated::now());
        if *at <= now {
            let is_sent = engine.request(&channel(), &[b"order"], Duration::from_nanos(PATIENCE)).is_ok();
            self.plan.orders -= u64::from(is_sent);
            self.pending += u64::from(is_sent);
            *at = now + self.plan.orders_apart;
        }
        Some(Instant::at(*at))
    }

    fn is_done(&self) -> bool {
        self.plan.orders + self.pending == 0
    }
}

/// The diallers of all readers.
struct Readers {
    plan: Plan,
    chatted: BTreeSet<SessionId>,
}

impl Readers {
    fn start(plan: Plan, engine: &mut Engine) -> Self {
        for number in 0..plan.readers {
            engine.dial_session(SessionDialler::new(named(&number.to_string()), sessions_of(HUB))).unwrap();
        }
        Self { plan, chatted: BTreeSet::new() }
    }
}

impl Host for Readers {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        check_end(self.plan, &event);
        if let Event::Session(SessionEvent::Message { session, .. }) = event
            && self.chatted.len() < 3
            && self.chatted.insert(session.id())
        {
            (0..self.plan.chatter).for_each(|_| _ = outbox.push(session.id(), Packet::new("chat", b"")));
        }
    }
}

impl Role for Readers {
    fn is_done(&self) -> bool {
        true
    }
}
