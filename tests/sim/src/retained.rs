//! Plays a publisher that retains hundreds of topics, and two subscribers that fall behind, change their filters and reconnect.
//! Whatever the queues drop, each subscriber must end up with the newest record of every topic that it matches.
//!
//! A topic is two bytes: its group, and its index in that group. A record begins with its version, which counts up from 1.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::simulated;
use std::time::Instant;

use mio::tcp;
use wakeful::{
    Endpoint, Engine, Event, Host, LostReason, Outbox, Publisher, SendError, Subscriber, Transport,
};

use crate::drains::draw_budget;
use crate::names::channel;
use crate::network;
use crate::node::{MILLI, SECOND};
use crate::run::Outcome;
use crate::run::draws::{MICRO, below, between, one_in};
use crate::sessions::scene::roles::Role;
use crate::sessions::scene::{Scene, bind};
use crate::setup::{Bound, Ends, Numbering, QUEUE_BYTES_MIN};

const SOURCE: usize = 0;
const GROUPS: u8 = 4;
/// The topic of a feed that never ends, and can keep a queue full.
const FEED: Topic = [GROUPS, 0];
const FEED_INTERVAL: u64 = 50 * MILLI;
/// The publisher's address, and a second one that leads there too.
const ADDRESSES: [&str; 2] = ["10.0.0.0:5000", "10.0.0.9:5000"];
const ENDS_AT: u64 = 300 * SECOND;

type Topic = [u8; 2];
type Versions = BTreeMap<Topic, u32>;

#[derive(Debug)]
struct Plan {
    is_numbered: bool,
    ends: Ends,
    /// Whether the publisher uses `try_publish`. It must then drop nothing.
    is_lossless: bool,
    has_feed: bool,
    has_resets: bool,
    /// Whether the subscribers dial both addresses. Single connections then stall and break.
    has_standbys: bool,
    keeps_latest: bool,
    topics_per_group: u8,
    bound: Bound,
    record_bytes_max: u64,
    latency: u64,
}

impl Plan {
    fn draw() -> Self {
        let is_lossless = one_in(5);
        let is_numbered = !one_in(4);
        Self {
            is_numbered,
            ends: Ends::draw(Transport::Direct, is_numbered),
            has_standbys: is_numbered && !is_lossless && one_in(3),
            is_lossless,
            has_feed: !is_lossless && one_in(4),
            has_resets: !is_lossless && one_in(4),
            keeps_latest: !is_lossless && one_in(3),
            topics_per_group: between(25, 100) as u8,
            bound: Bound::draw_short(),
            record_bytes_max: [100, 1_500, 4_000][below(3) as usize],
            latency: if one_in(2) { 200 * MICRO } else { between(MILLI, 30 * MILLI) },
        }
    }

    fn endpoints(&self) -> impl Iterator<Item = Endpoint> + use<> {
        let addresses = &ADDRESSES[..=usize::from(self.has_standbys)];
        addresses.iter().map(|address| format!("tcp://{address}").parse().unwrap())
    }

    /// Returns the time until which topics and filters change. A standby needs 6 s to take over.
    fn calm_at(&self) -> u64 {
        if self.has_standbys { 25 * SECOND } else { 7 * SECOND }
    }

    fn draw_next_change(&self) -> u64 {
        let now = simulated::now();
        if now < self.calm_at() {
            now + below(if one_in(2) { 20 * MILLI } else { 3 * SECOND })
        } else {
            ENDS_AT
        }
    }

    fn draw_topic(&self) -> Topic {
        [below(GROUPS.into()) as u8, below(self.topics_per_group.into()) as u8]
    }

    /// Draws a filter for all topics, for a group, or for one topic.
    fn draw_filter(&self) -> Vec<u8> {
        self.draw_topic()[..[0, 1, 1, 1, 2][below(5) as usize]].to_vec()
    }
}

/// Plays the run of the present seed.
pub fn run() -> Outcome {
    Outcome::of_scene(&Plan::draw(), play)
}

fn play(plan: &Plan) {
    tcp::with(|network| {
        network.buffer_bytes = 16 << 10;
        network.latency_max = plan.latency;
        network.aliases.insert(ADDRESSES[1].parse().unwrap(), ADDRESSES[0].parse().unwrap());
    });
    let published = RefCell::default();
    let mut scene = Scene::on(Transport::Direct);
    let mut source = Source::start(&mut scene, plan, &published);
    let [mut one, mut other] = [1, 2].map(|node| Sink::start(&mut scene, node, plan, &published));
    scene.play(&mut [&mut source, &mut one, &mut other], ENDS_AT);
}

struct Source<'a> {
    plan: &'a Plan,
    published: &'a RefCell<Versions>,
    bursts_at: u64,
    feeds_at: u64,
    /// The rest of a burst.
    unsent: u64,
    awaits_room: bool,
}

impl<'a> Source<'a> {
    fn start(scene: &mut Scene, plan: &'a Plan, published: &'a RefCell<Versions>) -> Self {
        let mut publisher =
            plan.bound.apply(Publisher::new(channel(), bind(SOURCE, 5000)).retain_latest(1 << 30));
        publisher = plan.ends.publisher.publisher(publisher);
        if plan.keeps_latest {
            publisher = publisher.keep_latest();
        }
        scene.start(draw_budget()).engine.bind_publisher(publisher).unwrap();
        let feeds_at = if plan.has_feed { 0 } else { ENDS_AT };
        Self { plan, published, bursts_at: 0, feeds_at, unsent: 300, awaits_room: false }
    }

    /// Returns whether the record was accepted.
    fn publish(&self, outbox: &mut Outbox<'_>, topic: Topic) -> bool {
        let version = self.published.borrow().get(&topic).map_or(1, |last| last + 1);
        let mut payload = version.to_be_bytes().to_vec();
        payload.resize(between(4, self.plan.record_bytes_max) as usize, 0);
        let call = if self.plan.is_lossless { Outbox::try_publish } else { Outbox::publish };
        let result = call(outbox, &channel(), &topic, &[&payload]);
        match result {
            Ok(()) => _ = self.published.borrow_mut().insert(topic, version),
            Err(error) => assert!(self.plan.is_lossless && error == SendError::WouldBlock, "{error}"),
        }
        result.is_ok()
    }
}

impl Host for Source<'_> {
    fn on_event(&mut self, event: Event<'_>, _: &mut Outbox<'_>) {
        self.awaits_room &= !matches!(event, Event::Writable { .. });
    }
}

impl Role for Source<'_> {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        let now = simulated::now();
        if self.plan.is_lossless {
            let snapshot = engine.snapshot();
            assert_eq!(snapshot.counters.published_dropped, 0, "an accepted record was dropped");
            // Each of these can have the stated length: the queue, the batch, the room of a round that has partly left, and the next round.
            let queued_max = 4 * self.plan.bound.length() + 2;
            assert!(snapshot.subscribers.iter().all(|it| it.queued <= queued_max), "{snapshot}");
        }
        let outbox = &mut engine.outbox();
        if now >= self.feeds_at {
            (0..20).for_each(|_| _ = self.publish(outbox, FEED));
            self.feeds_at = now + FEED_INTERVAL;
        }
        if now >= self.bursts_at {
            self.unsent += below(200);
            self.bursts_at = self.plan.draw_next_change();
        }
        while self.unsent > 0 && !self.awaits_room {
            self.awaits_room = !self.publish(outbox, self.plan.draw_topic());
            self.unsent -= u64::from(!self.awaits_room);
        }
        Some(Instant::at(self.bursts_at.min(self.feeds_at)))
    }

    fn is_done(&self) -> bool {
        self.bursts_at == ENDS_AT && self.unsent == 0
    }
}

struct Sink<'a> {
    node: usize,
    plan: &'a Plan,
    published: &'a RefCell<Versions>,
    handler_time: u64,
    filters: BTreeSet<Vec<u8>>,
    /// What it has got. It forgets a topic when no filter matches that any more.
    state: Versions,
    /// How many copies of a record it may still get: one for each removed filter or lost connection.
    repeats_left: BTreeMap<Topic, u32>,
    /// The `CaughtUp` events that must come, and the versions that it must have by then.
    awaited: BTreeMap<Option<Vec<u8>>, Versions>,
    changes_at: u64,
}

impl<'a> Sink<'a> {
    fn start(scene: &mut Scene, node: usize, plan: &'a Plan, published: &'a RefCell<Versions>) -> Self {
        let filters = BTreeSet::from([FEED.to_vec(), plan.draw_filter(), plan.draw_filter()]);
        let mut subscriber = plan
            .endpoints()
            .fold(plan.ends.subscriber.subscriber(Subscriber::new(channel())), Subscriber::publisher);
        subscriber = filters.iter().fold(subscriber, |subscriber, filter| subscriber.filter(filter));
        if plan.is_numbered {
            subscriber = subscriber.report_caught_up();
        }
        let started = scene.start(draw_budget());
        if one_in(3) {
            started.promises.note_keep_latest();
            subscriber = subscriber.keep_latest().queue_bytes_max(QUEUE_BYTES_MIN << (8 * below(2)));
        }
        started.engine.subscribe(subscriber).unwrap();
        let rests_at = between(SECOND, plan.calm_at());
        started.pace = (below(4 * SECOND), rests_at..rests_at + SECOND);
        Self {
            node,
            plan,
            published,
            handler_time: if one_in(3) { 0 } else { below(5 * MILLI) },
            filters,
            state: Versions::new(),
            repeats_left: BTreeMap::new(),
            awaited: BTreeMap::new(),
            changes_at: 0,
        }
    }

    fn matches(&self, topic: &Topic) -> bool {
        self.filters.iter().any(|filter| topic.starts_with(filter))
    }

    /// Notes that `CaughtUp` must come for a filter, and only after the versions that are published now.
    fn await_caught_up(&mut self, filter: Option<Vec<u8>>) {
        if self.plan.is_numbered {
            let mut versions = self.published.borrow().clone();
            versions
                .retain(|topic, _| filter.as_ref().map_or(self.matches(topic), |it| topic.starts_with(it)));
            self.awaited.insert(filter, versions);
        }
    }

    fn allow_repeats(&mut self, filter: &[u8]) {
        let topics =
            (0..=GROUPS).flat_map(|group| (0..self.plan.topics_per_group).map(move |it| [group, it]));
        for topic in topics.filter(|topic| topic.starts_with(filter)) {
            *self.repeats_left.entry(topic).or_default() += 1;
        }
    }

    fn toggle_filter(&mut self, engine: &mut Engine, filter: Vec<u8>) {
        if self.filters.insert(filter.clone()) {
            engine.add_filter(&channel(), &filter).unwrap();
            return self.await_caught_up(Some(filter));
        }
        engine.remove_filter(&channel(), &filter).unwrap();
        self.filters.remove(&filter);
        self.allow_repeats(&filter);
        self.state.retain(|topic, _| self.filters.iter().any(|it| topic.starts_with(it)));
        if let Some(versions) = self.awaited.get_mut(&None) {
            versions.retain(|topic, _| !topic.starts_with(&filter));
        }
        self.awaited.remove(&Some(filter));
    }

    fn take_record(&mut self, topic: Topic, version: u32) {
        let before = self.state.insert(topic, version);
        assert!(before <= Some(version), "version {version} of {topic:?} has followed {before:?}");
        if before == Some(version) {
            let left = self.repeats_left.entry(topic).or_default();
            *left = left.checked_sub(1).expect("a record is repeated only for a new filter or connection");
        }
        simulated::set_now(simulated::now() + self.handler_time);
    }
}

impl Host for Sink<'_> {
    fn on_event(&mut self, event: Event<'_>, _: &mut Outbox<'_>) {
        match event {
            Event::Published { topic, parts, .. } => {
                let version = u32::from_be_bytes(*parts.get(0).unwrap().first_chunk().unwrap());
                self.take_record(topic.try_into().unwrap(), version);
            }
            Event::CaughtUp { filter, .. } => {
                for (topic, version) in self.awaited.remove(&filter.map(<[u8]>::to_vec)).unwrap_or_default() {
                    let own = self.state.get(&topic);
                    assert!(
                        own >= Some(&version),
                        "{filter:?} has caught up with {own:?} of {topic:?}, not {version}"
                    );
                }
            }
            // The other connection may keep the state complete, so the next `CaughtUp` need not wait for anything.
            Event::PublisherLost { .. } if self.plan.has_standbys => {
                self.allow_repeats(&[]);
                self.awaited.entry(None).or_default();
            }
            Event::PublisherLost { reason, .. } => {
                assert!(self.plan.has_resets && reason == LostReason::Transport, "lost as {reason:?}");
                self.allow_repeats(&[]);
                self.await_caught_up(None);
            }
            Event::CatchUpUnsupported { .. } => panic!("the publisher's markers were not recognised"),
            _ => {}
        }
    }
}

impl Role for Sink<'_> {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        if self.changes_at == 0 {
            self.await_caught_up(None);
        }
        if simulated::now() >= self.changes_at {
            self.changes_at = self.plan.draw_next_change();
            if self.plan.has_resets && one_in(4) {
                network::reset(SOURCE, self.node);
            }
            if self.plan.has_standbys && one_in(5) {
                let until = (!one_in(4)).then(|| simulated::now() + below(12 * SECOND));
                tcp::with(|network| network.disturb_one(SOURCE, self.node, until));
                // The other connection may take over without any event.
                if self.plan.ends.subscriber == Numbering::Unset {
                    self.allow_repeats(&[]);
                }
            }
            (0..below(4)).for_each(|_| self.toggle_filter(engine, self.plan.draw_filter()));
        }
        Some(Instant::at(self.changes_at))
    }

    fn is_done(&self) -> bool {
        let is_current = |(topic, version): (&Topic, &u32)| {
            self.state.get(topic) == Some(version) || *topic == FEED || !self.matches(topic)
        };
        self.changes_at == ENDS_AT
            && self.awaited.is_empty()
            && self.published.borrow().iter().all(is_current)
    }
}
