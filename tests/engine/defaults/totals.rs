//! Subscribers that stall share the memory of their queues, and a queue is cut only where that saves memory.

use std::collections::BTreeSet;

use wakeful::{Endpoint, Event, Publisher, Subscriber, Transport, host_fn};
use wakeful_testkit::{Node, any_path, channel, ms, s, settle, until};

use super::{node, node_with};

const MIB: usize = 1 << 20;

struct Scene {
    source: Node,
    at: Endpoint,
    payload: Vec<u8>,
    /// How many records fill a queue.
    fitting: usize,
}

/// A subscriber, and what it has seen.
struct Reader {
    node: Node,
    numbers: BTreeSet<(Vec<u8>, u64)>,
    missed: usize,
    has_caught_up: bool,
}

impl Reader {
    /// Returns whether it has had any work.
    fn read(&mut self) -> bool {
        let mut host = host_fn(|event, _| match event {
            Event::Published { topic, sequence, .. } => {
                self.numbers.insert((topic.to_vec(), sequence.unwrap().number));
            }
            Event::Gap { missed, .. } => self.missed += missed as usize,
            Event::CaughtUp { .. } => self.has_caught_up = true,
            _ => {}
        });
        self.node.engine.turn_at(self.node.now, &mut host).work_left
    }

    fn count_of(&self, topic: &[u8]) -> usize {
        self.numbers.iter().filter(|it| it.0 == topic).count()
    }
}

impl Scene {
    fn new(bound: usize, record_bytes: usize, retains: bool) -> Self {
        let publisher = Publisher::new(channel(), any_path());
        Self::of(if retains { publisher.retain_latest(8 << 20) } else { publisher }, bound, record_bytes)
    }

    fn of(publisher: Publisher, bound: usize, record_bytes: usize) -> Self {
        let mut source = node();
        let at = Endpoint::try_from(
            &source.engine.bind_publisher(publisher.queue_bytes_max(bound as u64)).unwrap(),
        )
        .unwrap();
        Self { source, at, payload: vec![0; record_bytes], fitting: bound / record_bytes }
    }

    fn join(&mut self, filter: &[u8]) -> Reader {
        self.join_with(node(), Subscriber::new(channel()).filter(filter))
    }

    fn join_with(&mut self, node: Node, subscriber: Subscriber) -> Reader {
        let mut reader = Reader { node, numbers: BTreeSet::new(), missed: 0, has_caught_up: false };
        reader.node.engine.subscribe(subscriber.report_caught_up().publisher(self.at.clone())).unwrap();
        until(&mut [&mut self.source], "the filter is in force", |nodes| {
            nodes[0].now += ms(15);
            reader.read();
            reader.has_caught_up
        });
        reader
    }

    fn publish(&mut self, topic: &[u8], records: usize) {
        (0..records).for_each(|_| self.source.engine.publish(&channel(), topic, &[&self.payload]).unwrap());
    }

    /// Publishes on these topics until each socket is full and its queue has begun. Returns how many records each topic got.
    fn fill_sockets(&mut self, topics: &[&[u8]]) -> usize {
        let mut rounds = 0;
        while self.source.engine.snapshot().subscribers.iter().any(|it| it.queued < 10) {
            for topic in topics {
                self.publish(topic, 1);
            }
            // A strict budget leaves writes to the turns.
            while self.source.turn().work_left {}
            rounds += 1;
        }
        rounds
    }

    /// Makes three subscribers stall one after another, so that the queue of the first is cut.
    fn stall_others(&mut self) -> [Reader; 3] {
        [(); 3].map(|()| {
            let _ = self.source.pass(s(1));
            self.publish(b"flood", self.fitting * 3);
            self.join(b"flood")
        })
    }

    /// Lets a reader take its backlog, and the heartbeat behind it.
    fn finish(&mut self, reader: &mut Reader) {
        for _ in 0..2 {
            let mut idle_rounds = 0;
            while idle_rounds < 10 {
                let before = reader.numbers.len();
                let has_work = self.source.turn().work_left | reader.read();
                idle_rounds = if has_work || reader.numbers.len() > before { 0 } else { idle_rounds + 1 };
            }
            let _ = self.source.pass(s(5));
        }
    }
}

#[test]
fn a_subscriber_whose_backlog_is_cut_gets_a_gap_for_it_and_a_healthy_one_loses_nothing() {
    let mut scene = Scene::new(4 * MIB, 50_000, false);
    let mut first = scene.join(b"");
    let earlier = scene.fill_sockets(&[b"flood"]) + 1;
    scene.publish(b"quiet", 1);
    let (mut healthy, mut others, mut published) = (scene.join(b""), Vec::new(), 0);
    for _ in 0..4 {
        let _ = scene.source.pass(s(1));
        for _ in 0..scene.fitting * 3 {
            published += 1;
            scene.publish(b"flood", 1);
            while scene.source.turn().work_left | healthy.read() {}
        }
        others.push(scene.join(b""));
    }
    scene.finish(&mut healthy);
    assert_eq!((healthy.numbers.len(), healthy.missed), (published, 0));
    scene.finish(&mut first);
    assert_eq!(first.count_of(b"quiet"), 0, "the first backlog was not cut");
    assert_eq!(first.numbers.len() + first.missed, earlier + published);
}

#[test]
fn a_cut_keeps_the_records_of_try_publish() {
    let mut scene = Scene::new(4 * MIB, 50_000, false);
    let mut first = scene.join(b"");
    scene.fill_sockets(&[b"flood"]);
    scene.publish(b"quiet", 1);
    scene.source.engine.try_publish(&channel(), b"order", &[b"1"]).unwrap();
    let _others = scene.stall_others();
    scene.publish(b"flood", scene.fitting);
    scene.finish(&mut first);
    assert_eq!([first.count_of(b"quiet"), first.count_of(b"order")], [0, 1]);
}

#[test]
fn a_retained_topic_that_a_cut_has_dropped_comes_again_before_caught_up() {
    let mut scene = Scene::new(4 * MIB, 50_000, true);
    let mut first = scene.join(b"");
    let queued_number = scene.fill_sockets(&[b"flood"]) as u64;
    for topic in 0..40_u8 {
        scene.publish(&[b'q', topic], 1);
    }
    let _others = scene.stall_others();
    scene.publish(b"flood", scene.fitting);
    first.has_caught_up = false;
    first.node.engine.add_filter(&channel(), b"other").unwrap();
    until(&mut [&mut scene.source], "the marker", |_| {
        first.read();
        first.has_caught_up
    });
    assert!((0..40).all(|topic| first.count_of(&[b'q', topic]) == 1));
    assert!(!first.numbers.contains(&(b"flood".to_vec(), queued_number)), "the first backlog was not cut");
}

#[test]
fn a_numbered_subscriber_that_takes_no_names_keeps_its_backlog() {
    let mut scene = Scene::of(Publisher::new(channel(), any_path()).numbered(), 4 * MIB, 50_000);
    let subscriber = Subscriber::new(channel()).numbered().filter(b"").queue_records_max(2);
    let mut first = scene.join_with(node_with(|it| it.transport(Transport::Libzmq)), subscriber);
    // libzmq's thread takes a few more records out of the socket.
    for _ in 0..2 {
        scene.fill_sockets(&[b"flood"]);
        settle(&mut [&mut scene.source]);
    }
    scene.publish(b"flood", 20);
    scene.publish(b"quiet", 1);
    let _others = scene.stall_others();
    scene.publish(b"flood", scene.fitting);
    until(&mut [&mut scene.source], "the quiet topic", |_| {
        first.read();
        first.count_of(b"quiet") == 1
    });
}

#[test]
fn a_quick_burst_cuts_no_subscriber_that_has_read_within_a_second() {
    // The time before a turn says nothing about a socket that has filled only just before that turn.
    for (pauses, is_cut) in [(&[ms(300); 2][..], false), (&[s(1)], false), (&[s(1); 3], true)] {
        let mut scene = Scene::new(16 * MIB, 50_000, false);
        let mut first = scene.join(b"a");
        let _others = [&b"ab"[..], b"c"].map(|filter| scene.join(filter));
        let backlog = scene.fitting * 98 / 100;
        for (topic, records) in [(&b"c"[..], backlog), (b"aa", backlog), (b"ab", 2 * backlog)] {
            scene.publish(topic, records);
            while scene.source.turn().work_left {}
            for pause in pauses {
                let _ = scene.source.pass(*pause);
                scene.publish(topic, 1);
            }
        }
        scene.finish(&mut first);
        assert_eq!(first.count_of(b"aa") < backlog, is_cut, "{pauses:?}");
    }
}

#[test]
fn a_reader_that_is_far_behind_the_same_bursts_causes_no_cut() {
    let mut scene = Scene::new(8 * MIB, 50_000, false);
    let mut readers = [b"a", b"b", b"c"].map(|topic| (topic, scene.join(topic)));
    let (earlier, mut monitor) = (scene.fill_sockets(&[b"a", b"b", b"c"]), scene.join(b""));
    for round in 1..=700 {
        scene.source.now += ms(10);
        for (topic, _) in &readers {
            scene.publish(&topic[..], 1);
        }
        until(&mut [&mut scene.source], "three fifths of the feed", |_| {
            let has_enough = monitor.numbers.len() >= round * 9 / 5;
            if !has_enough {
                monitor.read();
            }
            has_enough
        });
    }
    for (topic, reader) in &mut readers {
        scene.finish(reader);
        assert!(reader.numbers.contains(&(topic.to_vec(), (earlier + scene.fitting / 2) as u64)));
    }
}

/// Publishes three simultaneous bursts, and checks that each subscriber gets the beginning of its own.
fn check_bursts(mut scene: Scene, records: usize, beside: impl FnOnce(&mut Scene) -> Vec<(Reader, bool)>) {
    let mut readers = [b"a", b"b", b"c"].map(|topic| (topic, scene.join(topic)));
    let earlier = scene.fill_sockets(&[b"a", b"b", b"c"]);
    let mut others = beside(&mut scene);
    for number in 0..records {
        let _ = scene.source.pass(ms(10));
        for (topic, _) in &readers {
            scene.publish(&topic[..], 1);
        }
        // A healthy subscriber has a short queue again and again.
        for (reader, _) in others.iter_mut().filter(|(_, is_healthy)| *is_healthy && number % 6 == 0) {
            (0..10).for_each(|_| _ = (scene.source.turn(), reader.read()));
        }
    }
    for (topic, reader) in &mut readers {
        scene.finish(reader);
        let first_missing = (1..u64::MAX).find(|number| !reader.numbers.contains(&(topic.to_vec(), *number)));
        assert!(first_missing > Some(scene.fitting as u64), "record {first_missing:?} is missing");
    }
    for (reader, _) in &mut others {
        scene.finish(reader);
        assert!(
            (1..scene.fitting / 4)
                .all(|number| reader.numbers.contains(&(b"a".to_vec(), (earlier + number) as u64)))
        );
    }
}

#[test]
fn three_simultaneous_bursts_of_140_mb_on_different_topics_are_not_cut() {
    check_bursts(Scene::new(64 * MIB, 200_000, false), 700, |_| Vec::new());
}

#[test]
fn neither_a_slow_nor_a_healthy_subscriber_of_the_same_bursts_causes_a_cut() {
    check_bursts(Scene::new(8 * MIB, 50_000, false), 500, |scene| {
        vec![(scene.join(b""), false), (scene.join(b"a"), true)]
    });
}
