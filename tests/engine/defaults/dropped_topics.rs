//! A gap reports each record that a queue drops, also of a topic that the subscriber has never seen.

use std::collections::BTreeMap;

use wakeful::{Endpoint, Event, OwnedEvent, Publisher, Subscriber, host_fn};
use wakeful_testkit::{Node, any_path, channel, ms, pass_all, s, settle, until};

use super::node;

const FLOOD_BYTES: usize = 100_000;

/// A publisher with a short queue, and a subscriber that counts what it gets and misses.
struct Feed {
    source: Node,
    sink: Node,
    /// How many records of each topic were delivered or reported.
    accounted: BTreeMap<String, u64>,
}

/// Returns a publisher that agrees on numbering, and one with the setting.
fn publishers() -> [Publisher; 2] {
    let publisher = || Publisher::new(channel(), any_path()).queue_bytes_max(1 << 20);
    [publisher(), publisher().numbered()]
}

impl Feed {
    fn new(publisher: Publisher, filters: &[&str]) -> Self {
        let (mut source, mut sink) = (node(), node());
        let at = Endpoint::try_from(&source.engine.bind_publisher(publisher).unwrap()).unwrap();
        let subscriber = Subscriber::new(channel()).report_caught_up().publisher(at);
        sink.engine
            .subscribe(filters.iter().fold(subscriber, |it, filter| it.filter(filter.as_bytes())))
            .unwrap();
        let mut feed = Self { source, sink, accounted: BTreeMap::new() };
        feed.await_confirmation();
        pass_all(&mut [&mut feed.source, &mut feed.sink], s(4), s(1));
        feed
    }

    fn await_confirmation(&mut self) {
        until(&mut [&mut self.sink, &mut self.source], "the filters are in force", |nodes| {
            nodes[1].now += ms(15);
            nodes[0].events().iter().any(|it| matches!(it, OwnedEvent::CaughtUp { .. }))
        });
    }

    fn publish(&mut self, topic: &str) {
        self.source.engine.publish(&channel(), topic.as_bytes(), &[b"1"]).unwrap();
        self.source.engine.flush();
    }

    fn dropped(&self) -> u64 {
        self.source.engine.snapshot().counters.published_dropped
    }

    /// Publishes until the queue drops.
    fn fill(&mut self) {
        let (before, payload) = (self.dropped(), vec![0; FLOOD_BYTES]);
        while self.dropped() == before {
            self.source.engine.publish(&channel(), b"flood", &[&payload]).unwrap();
        }
    }

    /// Gives the subscriber one turn, and returns whether it has lost its publisher or stopped.
    fn read(&mut self) -> bool {
        let mut has_ended = false;
        let mut host = host_fn(|event, _| {
            let (topic, records) = match event {
                Event::Published { topic, .. } => (topic, 1),
                Event::Gap { topic, missed, .. } => (topic, missed),
                other => {
                    return has_ended |= matches!(other, Event::PublisherLost { .. } | Event::Stopped { .. });
                }
            };
            *self.accounted.entry(String::from_utf8_lossy(topic).into()).or_default() += records;
        });
        let _ = self.sink.engine.turn_at(self.sink.now, &mut host);
        has_ended
    }

    /// Lets both ends work for some seconds.
    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds * 50 {
            let _ = self.source.pass(ms(20));
            self.sink.now += ms(20);
            self.read();
        }
    }

    fn of(&self, topic: &str) -> u64 {
        self.accounted.get(topic).copied().unwrap_or(0)
    }
}

#[test]
fn alarms_on_new_topics_behind_a_burst_are_reported() {
    for publisher in publishers() {
        let mut feed = Feed::new(publisher, &[""]);
        feed.fill();
        let before = feed.dropped();
        for alarm in 0..10 {
            (0..=alarm).for_each(|_| feed.publish(&format!("alarm/{alarm}")));
        }
        assert_eq!(feed.dropped() - before, 55);
        feed.pass(6);
        assert!((0..10).all(|alarm| feed.of(&format!("alarm/{alarm}")) == alarm + 1), "{:?}", feed.accounted);
    }
}

#[test]
fn an_alarm_is_reported_while_the_overload_lasts() {
    for publisher in publishers() {
        let mut feed = Feed::new(publisher, &[""]);
        feed.fill();
        feed.publish("alarm");
        for _ in 0..8 * 50 {
            feed.fill();
            let _ = feed.source.pass(ms(20));
            feed.read();
        }
        assert_eq!(feed.of("alarm"), 1);
    }
}

#[test]
fn any_number_of_topics_is_reported_before_the_stop_notice() {
    const TOPICS: usize = 30_000;
    for publisher in publishers() {
        let mut feed = Feed::new(publisher, &[""]);
        feed.fill();
        for topic in 0..TOPICS {
            let name = format!("{topic:0width$}", width = 1 + topic % 255);
            feed.source.engine.publish(&channel(), name.as_bytes(), &[b"1"]).unwrap();
        }
        feed.source.engine.drain(feed.source.now + s(60)).unwrap();
        let has_ended = (0..50_000).any(|_| {
            let _ = feed.source.pass(ms(1));
            feed.read()
        });
        feed.accounted.remove("flood");
        assert!(has_ended && feed.accounted.values().all(|records| *records == 1));
        assert_eq!(feed.accounted.len(), TOPICS);
    }
}

#[test]
fn a_subscriber_whose_drain_is_complete_has_heard_of_each_drop() {
    for publisher in publishers() {
        let mut feed = Feed::new(publisher, &[""]);
        feed.fill();
        feed.publish("alarm");
        feed.source.engine.send_beacon(&channel()).unwrap();
        feed.sink.engine.drain(feed.sink.now + s(10)).unwrap();
        feed.pass(2);
        assert!(feed.sink.engine.is_drain_complete());
        assert_eq!(feed.of("alarm"), 1);
    }
}

#[test]
fn only_the_records_since_a_late_filter_are_a_gap() {
    for publisher in publishers() {
        let mut feed = Feed::new(publisher, &["flood"]);
        for round in 1..=3 {
            // The filter is new in the first round, and comes back in the others. The second has no jump.
            (0..if round == 2 { 0 } else { 7 }).for_each(|_| feed.publish("alarm"));
            feed.sink.engine.add_filter(&channel(), b"alarm").unwrap();
            feed.await_confirmation();
            feed.fill();
            feed.publish("alarm");
            feed.publish("alarm");
            feed.pass(6);
            assert_eq!(feed.of("alarm"), 2 * round);
            feed.sink.engine.remove_filter(&channel(), b"alarm").unwrap();
            settle(&mut [&mut feed.sink, &mut feed.source]);
        }
    }
}

#[test]
fn a_filter_that_comes_back_is_covered_although_a_later_marker_supersedes_its_own() {
    for publisher in publishers() {
        let (mut source, mut sink) = (node(), node());
        let at = Endpoint::try_from(&source.engine.bind_publisher(publisher).unwrap()).unwrap();
        sink.engine
            .subscribe(Subscriber::new(channel()).filter(b"flood").filter(b"alarm").publisher(at))
            .unwrap();
        let mut feed = Feed { source, sink, accounted: BTreeMap::new() };
        feed.pass(4);
        feed.publish("alarm");
        feed.pass(1);
        feed.fill();
        feed.sink.engine.remove_filter(&channel(), b"alarm").unwrap();
        for filter in [&b"alarm"[..], b"other"] {
            feed.sink.engine.add_filter(&channel(), filter).unwrap();
            feed.sink.engine.flush();
            settle(&mut [&mut feed.source]);
            if filter == b"alarm" {
                feed.publish("alarm");
            }
        }
        while feed.source.engine.snapshot().subscribers[0].queued > 0 {
            feed.read();
            settle(&mut [&mut feed.source]);
        }
        feed.fill();
        (0..5).for_each(|_| feed.publish("alarm"));
        feed.pass(6);
        assert!(feed.of("alarm") >= 6, "{:?}", feed.accounted);
    }
}

#[test]
fn a_retained_record_that_is_dropped_and_forgotten_is_in_a_gap() {
    for publisher in publishers() {
        let mut feed = Feed::new(publisher.retain_latest(8 << 20), &[""]);
        feed.fill();
        feed.publish("forgotten");
        feed.publish("forgotten");
        feed.source.engine.publish(&channel(), b"staged", &[b"1"]).unwrap();
        for topic in [&b"forgotten"[..], b"staged"] {
            assert!(feed.source.engine.forget_retained(&channel(), topic).unwrap());
        }
        feed.source.engine.send_beacon(&channel()).unwrap();
        feed.source.engine.flush();
        feed.pass(6);
        assert_eq!(["forgotten", "staged"].map(|topic| feed.of(topic)), [2, 1]);
    }
}
