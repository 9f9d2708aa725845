//! A publisher whose subscribers want different topics, and a subscriber that keeps only the latest records.

use std::time::Instant;

use wakeful::{Engine, Event, Publisher, Subscriber};
use wakeful_benchkit::engine::{PATIENCE, any_port, channel, engine};
use wakeful_benchkit::options::full_or;
use wakeful_benchkit::table::whole;

use crate::{RECORD, compare, nanos_each, settle};

/// A publisher, with subscribers that are ready.
struct Feed {
    publisher: Engine,
    subscribers: Vec<Engine>,
    topics: Vec<String>,
}

impl Feed {
    /// `subscribers` gets the topics.
    fn new(topics: usize, subscribers: impl FnOnce(&[String]) -> Vec<Subscriber>) -> Self {
        let (mut publisher, topics) =
            (engine(), Vec::from_iter((0..topics).map(|it| format!("SYM.{it:04}"))));
        let bound = publisher.bind_publisher(Publisher::new(channel(), any_port())).unwrap();
        let subscribe = |subscriber: Subscriber| {
            let mut engine = engine();
            engine.subscribe(subscriber.publisher((&bound).try_into().unwrap())).unwrap();
            engine
        };
        let mut subscribers: Vec<_> = subscribers(&topics).into_iter().map(subscribe).collect();
        let (mut ready, begin) = (0, Instant::now());
        while ready < subscribers.len() {
            settle(&mut publisher, |_, _| {});
            for subscriber in &mut subscribers {
                settle(subscriber, |event, _| {
                    ready += usize::from(matches!(event, Event::PublisherReady { .. }));
                });
            }
            assert!(begin.elapsed() < PATIENCE, "only {ready} subscribers are ready in time");
        }
        Self { publisher, subscribers, topics }
    }

    /// Publishes on each topic in turn.
    fn publish(&mut self, count: usize) {
        let (mut outbox, channel) = (self.publisher.outbox(), channel());
        for topic in self.topics.iter().cycle().take(count) {
            outbox.publish(&channel, topic.as_bytes(), &[RECORD]).unwrap();
        }
        outbox.flush();
    }

    /// Lets the subscribers take or skip so many records in all. Returns their nanoseconds for each.
    fn receive(&mut self, count: usize) -> f64 {
        let (mut taken, mut nanos, begin) = (0, 0.0, Instant::now());
        while taken < count as u64 {
            nanos += nanos_each(count, || {
                for subscriber in &mut self.subscribers {
                    settle(subscriber, |event, _| match event {
                        Event::Published { .. } => taken += 1,
                        Event::Gap { missed, .. } => taken += missed,
                        _ => {}
                    });
                }
            });
            settle(&mut self.publisher, |_, _| {});
            assert!(begin.elapsed() < PATIENCE, "only {taken} of {count} records came in time");
        }
        nanos
    }
}

pub fn print_topics(few: usize, many: usize) {
    let one_each = |topics: &[String]| {
        topics.iter().map(|it| Subscriber::new(channel()).filter(it.as_bytes())).collect()
    };
    let (mut feeds, count) = ([few, many].map(|count| Feed::new(count, one_each)), full_or(50_000, 50));
    compare(&format!("`publish` for one of {} subscribers; for one of {few}", whole(many)), |has_many| {
        let feed = &mut feeds[usize::from(has_many)];
        let nanos = nanos_each(count, || feed.publish(count));
        feed.receive(count);
        nanos
    });
}

pub fn print_latest(topics: usize) {
    let all = || Subscriber::new(channel()).filter(b"");
    let mut feeds = [all(), all().keep_latest()].map(|subscriber| Feed::new(topics, |_| vec![subscriber]));
    for (each, what) in [(1, "no record is replaced"), (10, "nine of ten are replaced")] {
        let label = format!("a subscriber of {} topics: `keep_latest`, and {what}; without", whole(topics));
        compare(&label, |keeps_latest| {
            let (feed, bursts) = (&mut feeds[usize::from(keeps_latest)], 20 / each);
            let nanos = (0..bursts).map(|_| {
                feed.publish(each * topics);
                feed.receive(each * topics)
            });
            nanos.sum::<f64>() / bursts as f64
        });
    }
}
