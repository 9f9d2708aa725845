//! Plays one drain in the middle of a backlog, and checks its rule: it takes everything that was accepted before it. Only its
//! deadline may cut that short, and the drain is then incomplete. A live feed must not prolong it.
//!
//! Where the protocol has an exact end, the source may turn only once a second, and a round trip may take most of a second.
//! Elsewhere 200 ms of quiet end a stream, so the source and the path are faster than that.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::simulated;
use std::time::Instant;

use mio::tcp;
use wakeful::{Client, Engine, Event, Host, LostReason, Outbox, Publisher, Server, Subscriber, Transport};

use crate::budget::{Budget, Toll};
use crate::names::{channel, endpoint, rid};
use crate::node::{MILLI, SECOND};
use crate::promises::Expected;
use crate::run::draws::{MICRO, below, between, one_in};
use crate::run::{Outcome, last_panic};
use crate::sessions::scene::roles::Role;
use crate::sessions::scene::{Scene, bind};
use crate::setup::Ends;

const SOURCE: usize = 0;
const SINK: usize = 1;
/// A deadline that leaves time for any backlog.
const AMPLE: u64 = 600 * SECOND;
/// The time between two records of a live feed.
const FEED_INTERVAL: u64 = 50 * MILLI;

/// Who drains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Case {
    Subscriber,
    /// A publisher, while it replays retained records.
    Replay,
    /// A server, whose client has no flow control.
    Server,
}

#[derive(Debug)]
struct Plan {
    case: Case,
    ends: Ends,
    has_exact_end: bool,
    has_live_feed: bool,
    records: u32,
    record_bytes: usize,
    /// The shortest time between two turns of the source.
    source_pace: u64,
    latency: u64,
    handler_time: u64,
    drain_time: u64,
}

impl Plan {
    fn draw(transport: Transport) -> Self {
        let is_direct = transport == Transport::Direct;
        let case = match below(5) {
            0 => Case::Server,
            1 if is_direct => Case::Replay,
            _ => Case::Subscriber,
        };
        let is_numbered = case != Case::Server && !one_in(3);
        let has_exact_end = case == Case::Replay || is_numbered && is_direct;
        let (pace_max, latency_max) =
            if has_exact_end { (SECOND, 400 * MILLI) } else { (40 * MILLI, 20 * MILLI) };
        Self {
            case,
            ends: Ends::draw(transport, is_numbered),
            has_exact_end,
            has_live_feed: case == Case::Subscriber && one_in(2),
            records: if one_in(2) { 300 } else { between(1, 300) as u32 },
            record_bytes: [8, 4_000, 4_000, 16_000][below(4) as usize],
            source_pace: if one_in(3) { 0 } else { below(pace_max) },
            latency: if one_in(3) { 200 * MICRO } else { between(MILLI, latency_max) },
            handler_time: if one_in(3) { 0 } else { between(5 * MILLI, 25 * MILLI) },
            drain_time: if one_in(4) { between(MILLI, 3 * SECOND) } else { AMPLE },
        }
    }
}

/// What the two hosts have seen.
#[derive(Debug, Default)]
struct Tally {
    is_sink_ready: Cell<bool>,
    accepted: Cell<u32>,
    handled: Cell<u32>,
    /// How many records were accepted when the drain began.
    owed: Cell<Option<u32>>,
    /// What the engine that drains has said at its stop.
    is_complete: Cell<Option<bool>>,
    dropped: Cell<u64>,
}

impl Tally {
    fn begin_drain(&self, engine: &mut Engine, plan: &Plan, expected: &Expected) {
        if self.owed.get().is_none() {
            self.owed.set(Some(self.accepted.get()));
            let deadline = simulated::now() + plan.drain_time;
            engine.drain(Instant::at(deadline)).unwrap();
            expected.stop_at(Some(deadline));
        }
    }
}

/// Plays the run of the present seed.
pub fn run(transport: Transport) -> Outcome {
    let plan = Plan::draw(transport);
    let tally = Tally::default();
    let failure =
        catch_unwind(AssertUnwindSafe(|| play(transport, &plan, &tally))).err().map(|_| last_panic());
    Outcome { failure, trace: vec![format!("{plan:?}"), format!("{tally:?}")], verdicts: 0 }
}

fn play(transport: Transport, plan: &Plan, tally: &Tally) {
    tcp::with(|network| {
        network.buffer_bytes = 64 << 10;
        network.latency_max = plan.latency;
    });
    let mut scene = Scene::on(transport);
    scene.has_flow_control = false;
    let mut source = Source { plan, tally, expected: Expected::default(), is_ready: false, feeds_at: 0 };
    source.start(&mut scene);
    let mut sink = Sink { plan, tally, expected: Expected::default(), has_lost_source: false };
    sink.start(&mut scene);
    scene.play(&mut [&mut source, &mut sink], AMPLE);

    let owed = tally.owed.get().expect("the drain has begun");
    let missing = owed.saturating_sub(tally.handled.get());
    let is_complete = tally.is_complete.get() == Some(true);
    assert!(missing == 0 || !is_complete, "the drain is complete without {missing} of {owed} records");
    assert!(is_complete || plan.drain_time < AMPLE, "the drain is incomplete, though there was time");
    if plan.case == Case::Replay {
        assert_eq!(tally.dropped.get(), missing.into(), "a cut replay is counted");
    }
}

/// Draws a budget that lets a host with rare turns make progress.
pub fn draw_budget() -> Budget {
    let budget = std::iter::repeat_with(Budget::draw).find(|budget| !budget.is_zero()).unwrap();
    Budget { toll: Toll::default(), ..budget }
}

struct Source<'a> {
    plan: &'a Plan,
    tally: &'a Tally,
    expected: Expected,
    /// Whether this client may send.
    is_ready: bool,
    feeds_at: u64,
}

impl Source<'_> {
    fn start(&mut self, scene: &mut Scene) {
        let node = scene.start(draw_budget());
        self.expected = node.promises.expected.clone();
        node.pace = (self.plan.source_pace, 0..u64::MAX);
        let publisher = self.plan.ends.publisher.publisher(Publisher::new(channel(), bind(SOURCE, 5000)));
        match self.plan.case {
            Case::Server => {
                node.engine.connect(Client::new(channel(), rid(SOURCE)).server(endpoint(SINK))).unwrap()
            }
            Case::Subscriber => _ = node.engine.bind_publisher(publisher).unwrap(),
            Case::Replay => {
                node.engine.bind_publisher(publisher.retain_latest(1 << 30)).unwrap();
                self.send(&mut node.engine, self.plan.records);
            }
        }
    }

    /// Sends records that begin with their numbers, as far as the queue takes them.
    fn send(&self, engine: &mut Engine, records: u32) {
        for _ in 0..records {
            let number = self.tally.accepted.get().to_be_bytes();
            let mut payload = number.to_vec();
            payload.resize(self.plan.record_bytes, 0);
            let sent = match self.plan.case {
                Case::Server => engine.send(&channel(), &[&payload]),
                Case::Subscriber => engine.publish(&channel(), b"t", &[&payload]),
                Case::Replay => engine.publish(&channel(), &number, &[&payload]),
            };
            self.tally.accepted.set(self.tally.accepted.get() + u32::from(sent.is_ok()));
        }
    }
}

impl Host for Source<'_> {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Ready { .. } => self.is_ready = true,
            Event::Stopped { .. } => self.tally.is_complete.set(Some(outbox.is_drain_complete())),
            _ => {}
        }
    }
}

impl Role for Source<'_> {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        let now = simulated::now();
        match self.plan.case {
            _ if !self.tally.is_sink_ready.get() => {}
            Case::Server if !self.is_ready => {}
            Case::Replay => {
                self.tally.begin_drain(engine, self.plan, &self.expected);
                self.tally.dropped.set(engine.snapshot().counters.published_dropped);
            }
            _ if self.tally.accepted.get() == 0 => self.send(engine, self.plan.records),
            _ if self.plan.has_live_feed && now >= self.feeds_at => {
                self.send(engine, 1);
                self.feeds_at = now + FEED_INTERVAL;
            }
            _ => {}
        }
        Some(Instant::at(now + FEED_INTERVAL))
    }

    fn is_done(&self) -> bool {
        self.tally.is_complete.get().is_some()
    }
}

struct Sink<'a> {
    plan: &'a Plan,
    tally: &'a Tally,
    expected: Expected,
    has_lost_source: bool,
}

impl Sink<'_> {
    fn start(&mut self, scene: &mut Scene) {
        let node = scene.start(draw_budget());
        self.expected = node.promises.expected.clone();
        let engine = &mut node.engine;
        let subscriber = Subscriber::new(channel()).publisher(endpoint(SOURCE)).filter(b"");
        match self.plan.case {
            Case::Server => _ = engine.serve(Server::new(channel(), rid(SINK), bind(SINK, 5000))).unwrap(),
            _ => engine.subscribe(self.plan.ends.subscriber.subscriber(subscriber)).unwrap(),
        }
    }
}

impl Host for Sink<'_> {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Ready { .. } | Event::PublisherReady { .. } => self.tally.is_sink_ready.set(true),
            Event::Message { parts, .. } | Event::Published { parts, .. } => {
                let number = self.tally.handled.replace(self.tally.handled.get() + 1);
                assert!(
                    parts.get(0).unwrap().starts_with(&number.to_be_bytes()),
                    "record {number} is not next"
                );
                simulated::set_now(simulated::now() + self.plan.handler_time);
            }
            Event::Gap { missed, .. } => {
                // Without a marker, a beacon can show the records from after the cancel. They follow all that is owed.
                let has_all_owed = self.tally.owed.get().is_some_and(|owed| self.tally.handled.get() >= owed);
                let is_after_cancel = self.plan.has_live_feed && !self.plan.has_exact_end && has_all_owed;
                assert!(
                    self.plan.drain_time < AMPLE || is_after_cancel,
                    "a gap of {missed}, though there was time"
                );
            }
            Event::Lost { reason, .. } | Event::PublisherLost { reason, .. } => {
                assert!(!matches!(reason, LostReason::Silence(_)), "a healthy source is declared dead");
                self.has_lost_source = true;
            }
            Event::Stopped { .. } => self.tally.is_complete.set(Some(outbox.is_drain_complete())),
            _ => {}
        }
    }
}

impl Role for Sink<'_> {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        if self.plan.case != Case::Replay && self.tally.accepted.get() > 0 {
            self.tally.begin_drain(engine, self.plan, &self.expected);
        }
        // The drain must also begin while the whole backlog is still on its way.
        Some(Instant::at(simulated::now() + FEED_INTERVAL))
    }

    fn is_done(&self) -> bool {
        self.has_lost_source
    }
}
