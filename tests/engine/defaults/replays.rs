//! Retained records reach a slow subscriber although a flood keeps its long queue full.

use std::collections::HashSet;
use std::time::Duration;

use wakeful::{BindEndpoint, Endpoint, Event, Publisher, Subscriber, host_fn};
use wakeful_testkit::{Node, any, any_path, channel, ms, s};

use super::node;

const TICK: Duration = ms(20);
const TICKS_PER_SECOND: usize = 50;

/// A flood, and a subscriber that takes a part of it.
struct Flood {
    source: Node,
    sink: Node,
    at: Endpoint,
    payload: Vec<u8>,
    topics: usize,
    published_per_second: usize,
    taken_per_second: usize,
    published: usize,
    /// How many records the subscriber may still take.
    credit: isize,
    /// The quiet topics whose new value it has got.
    known: HashSet<Vec<u8>>,
    has_caught_up: bool,
}

impl Flood {
    fn new(bytes: usize, topics: usize, rates: [usize; 2]) -> Self {
        Self::bounded(any(), 64 << 20, bytes, topics, rates)
    }

    fn bounded(
        at: BindEndpoint,
        bound: u64,
        bytes: usize,
        topics: usize,
        [published_per_second, taken_per_second]: [usize; 2],
    ) -> Self {
        let mut source = node();
        let publisher = Publisher::new(channel(), at).retain_latest(64 << 20).queue_bytes_max(bound);
        let at = Endpoint::try_from(&source.engine.bind_publisher(publisher).unwrap()).unwrap();
        Self {
            source,
            sink: node(),
            at,
            payload: vec![0; bytes],
            topics,
            published_per_second,
            taken_per_second,
            published: 0,
            credit: 0,
            known: HashSet::new(),
            has_caught_up: false,
        }
    }

    fn subscribe(&mut self) {
        let subscriber = Subscriber::new(channel()).filter(b"").report_caught_up();
        self.sink.engine.subscribe(subscriber.publisher(self.at.clone())).unwrap();
    }

    fn set_quiet_topics(&mut self, topics: usize, mark: u8) {
        let mut value = self.payload.clone();
        value[0] = mark;
        for topic in 0..topics {
            self.source.engine.publish(&channel(), format!("quiet/{topic}").as_bytes(), &[&value]).unwrap();
        }
    }

    fn burst(&mut self, records: usize) {
        (0..records)
            .for_each(|_| self.source.engine.publish(&channel(), b"burst", &[&self.payload]).unwrap());
    }

    fn queued(&self) -> usize {
        self.source.engine.snapshot().subscribers[0].queued
    }

    fn tick(&mut self) {
        for _ in 0..self.published_per_second / TICKS_PER_SECOND {
            self.published += 1;
            let topic = format!("flood/{}", self.published % self.topics);
            self.source.engine.publish(&channel(), topic.as_bytes(), &[&self.payload]).unwrap();
        }
        let _ = self.source.pass(TICK);
        self.sink.now += TICK;
        self.credit = self.credit.min(0) + isize::try_from(self.taken_per_second / TICKS_PER_SECOND).unwrap();
        while self.credit > 0 {
            let mut host = host_fn(|event, _| match event {
                Event::Published { topic, parts, .. } => {
                    self.credit -= 1;
                    if parts[0][0] == 1 {
                        self.known.insert(topic.to_vec());
                    }
                }
                Event::CaughtUp { .. } => self.has_caught_up = true,
                Event::PublisherLost { reason, .. } => panic!("{reason:?}"),
                _ => {}
            });
            let has_more = self.sink.engine.turn_at(self.sink.now, &mut host).work_left;
            if !(self.source.turn().work_left || has_more) {
                break;
            }
        }
    }

    /// Returns how long it takes until `is_done`, up to a minute.
    fn time_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Duration {
        let mut time = Duration::ZERO;
        while !is_done(self) && time < s(60) {
            self.tick();
            time += TICK;
        }
        time
    }
}

#[test]
#[ignore = "computes long"]
fn quiet_topics_that_change_once_beside_a_flood_are_known_within_20_s() {
    for (flood_topics, changes_after) in [(1, 4), (100, 9)] {
        let mut flood = Flood::new(1_000, flood_topics, [20_000, 5_000]);
        flood.set_quiet_topics(3_000, 0);
        flood.subscribe();
        (0..changes_after * TICKS_PER_SECOND).for_each(|_| flood.tick());
        flood.set_quiet_topics(3_000, 1);
        let time = flood.time_until(|it| it.known.len() == 3_000);
        assert!(time <= s(20), "{time:?}");
    }
}

#[test]
fn a_late_subscriber_of_20_000_topics_catches_up_beside_a_flood_within_20_s() {
    let mut flood = Flood::new(200, 100, [20_000, 10_000]);
    flood.set_quiet_topics(20_000, 1);
    flood.subscribe();
    let time = flood.time_until(|it| it.has_caught_up);
    assert!(time <= s(20) && flood.known.len() == 20_000, "{time:?}");
}

#[test]
fn a_long_replay_costs_a_subscriber_that_keeps_up_with_the_feed_no_record() {
    let mut flood = Flood::bounded(any(), 4 << 20, 1_000, 1, [4_600, 5_000]);
    flood.set_quiet_topics(10_000, 1);
    flood.subscribe();
    (0..5).for_each(|_| flood.tick());
    for _ in 0..1_000 {
        flood.source.engine.publish(&channel(), b"burst", &[&flood.payload]).unwrap();
    }
    flood.time_until(|it| it.has_caught_up);
    assert!(flood.has_caught_up);
    assert_eq!(flood.source.engine.snapshot().counters.published_dropped, 0);
}

#[test]
fn a_burst_that_fits_its_queue_does_so_during_a_replay() {
    // The buffers of TCP could grow, and take the burst.
    let mut flood = Flood::bounded(any_path(), 32 << 20, 1_000, 1, [0, 50_000]);
    flood.set_quiet_topics(40_000, 1);
    flood.subscribe();
    flood.time_until(|it| !it.known.is_empty());
    // The queue grows until a large round begins.
    let has_round = (8_000..12_000).any(|level: usize| {
        flood.burst(level.saturating_sub(flood.queued()));
        let _ = (flood.sink.turn(), flood.source.turn());
        flood.sink.events();
        flood.queued() > level + 1_000
    });
    assert!(has_round);
    // The bound holds 26,000 records, and the round has 3,200.
    for _ in 0..400 {
        flood.burst(28_000_usize.saturating_sub(flood.queued()).min(100));
    }
    flood.time_until(|it| it.has_caught_up);
    assert!(flood.has_caught_up);
    assert_eq!(flood.source.engine.snapshot().counters.published_dropped, 0);
}
