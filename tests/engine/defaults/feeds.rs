//! A publisher's queues count bytes.

use wakeful::{Endpoint, Event, OwnedEvent, Publisher, SendError, Subscriber, Transport, host_fn};
use wakeful_testkit::{Dice, Node, any_path, channel, ms, settle, transport, until};

use super::{node, node_with};

const MIB: usize = 1 << 20;

fn publisher() -> Publisher {
    Publisher::new(channel(), any_path())
}

/// Returns a publisher, and a subscriber of all its topics that is ready.
fn feed(mut source: Node, publisher: Publisher) -> (Node, Node) {
    let at = Endpoint::try_from(&source.engine.bind_publisher(publisher).unwrap()).unwrap();
    let mut sink = node();
    sink.engine.subscribe(Subscriber::new(channel()).filter(b"").publisher(at)).unwrap();
    until(&mut [&mut sink, &mut source], "the publisher", |nodes| {
        nodes[1].now += ms(15);
        !nodes[0].events().is_empty()
    });
    // A publisher with `numbered()` announces itself for some seconds.
    for _ in 0..4 {
        let _ = source.pass(ms(1_000));
        settle(&mut [&mut source, &mut sink]);
    }
    (source, sink)
}

fn queued(source: &Node) -> usize {
    source.engine.snapshot().subscribers[0].queued
}

fn dropped(source: &Node) -> u64 {
    source.engine.snapshot().counters.published_dropped
}

/// Turns both until the subscriber has this many records, and returns the size of each.
fn receive(source: &mut Node, sink: &mut Node, records: usize) -> Vec<usize> {
    let mut sizes = Vec::new();
    until(&mut [source], "the records", |_| {
        let mut host = host_fn(|event, _| match event {
            Event::Published { parts, .. } => sizes.push(parts[0].len()),
            other => panic!("{other:?}"),
        });
        while sink.engine.turn_at(sink.now, &mut host).work_left {}
        sizes.len() >= records
    });
    sizes
}

/// Publishes records on different topics to a subscriber that does not turn. Returns how many of them wait in the queue.
fn flood(source: &mut Node, records: usize, bytes: usize) -> usize {
    let payload = vec![0; bytes];
    for topic in 0..records {
        source.engine.publish(&channel(), &topic.to_be_bytes(), &[&payload]).unwrap();
    }
    source.engine.flush();
    queued(source)
}

const TOPICS: u32 = 40;

/// Returns a publisher, a subscriber for each of the topics, and one for each further filter.
fn topic_each(publisher: Publisher, further: &[&[u8]]) -> (Node, Vec<Node>) {
    transport::pin(Transport::Direct);
    transport::without_strict_budget("one step could not write so much");
    let mut source = node();
    let at = Endpoint::try_from(&source.engine.bind_publisher(publisher).unwrap()).unwrap();
    let subscribe = |filter: Vec<u8>| {
        let (mut sink, subscriber) = (node(), Subscriber::new(channel()).filter(&filter));
        sink.engine.subscribe(subscriber.publisher(at.clone())).unwrap();
        until(&mut [&mut sink, &mut source], "the publisher", |nodes| !nodes[0].events().is_empty());
        sink
    };
    let own = (0..TOPICS).map(|topic| topic.to_be_bytes().to_vec());
    let sinks = own.chain(further.iter().map(|filter| filter.to_vec())).map(subscribe).collect();
    (source, sinks)
}

/// Publishes on the topics in turn, without a flush. 1,600 records take 100 KiB.
fn publish_in_turn(source: &mut Node, numbers: std::ops::Range<u32>) {
    for number in numbers {
        let payload = vec![0; (number / TOPICS % 100) as usize];
        source.engine.publish(&channel(), &(number % TOPICS).to_be_bytes(), &[&payload]).unwrap();
    }
}

fn has_got_anything(sink: &mut Node) -> bool {
    settle(&mut [&mut *sink]);
    !sink.events().is_empty()
}

#[test]
fn subscribers_with_a_topic_each_share_few_writes_and_get_all_their_records_in_order() {
    let (mut source, mut sinks) = topic_each(publisher(), &[]);
    publish_in_turn(&mut source, 0..1_600);
    assert!(!has_got_anything(&mut sinks[0]));
    publish_in_turn(&mut source, 1_600..20_000);
    source.engine.flush();
    let sizes: Vec<_> = (0..500).map(|record| record % 100).collect();
    for sink in &mut sinks {
        assert_eq!(receive(&mut source, sink, 500), sizes);
    }
}

#[test]
fn a_subscriber_of_all_topics_does_not_wait_for_those_with_a_topic_each() {
    let (mut source, mut sinks) = topic_each(publisher(), &[b""]);
    publish_in_turn(&mut source, 0..1_600);
    assert!(has_got_anything(sinks.last_mut().unwrap()));
}

#[test]
fn a_burst_under_keep_latest_leaves_in_small_writes() {
    let (mut source, mut sinks) = topic_each(publisher().keep_latest(), &[]);
    publish_in_turn(&mut source, 0..1_600);
    assert!(has_got_anything(&mut sinks[0]));
}

#[test]
fn a_burst_of_50_000_small_records_arrives_in_full() {
    for (topics, bytes) in [(1, 64), (1_000, 64), (1_000, 1_000)] {
        let (mut source, mut sink) = feed(node(), publisher());
        let payload = vec![0; bytes];
        for number in 0..50_000_u32 {
            source.engine.publish(&channel(), &(number % topics).to_be_bytes(), &[&payload]).unwrap();
        }
        assert_eq!(receive(&mut source, &mut sink, 50_000).len(), 50_000);
        assert_eq!(dropped(&source), 0);
    }
}

#[test]
fn the_queue_to_a_slow_subscriber_is_full_at_64_mib() {
    for (bytes, fitting) in [(MIB, 64), (20 * MIB, 4), (40 * MIB, 2)] {
        let (mut source, _sink) = feed(node(), publisher());
        assert_eq!(flood(&mut source, fitting + 12, bytes), fitting, "{bytes} bytes");
        assert!(dropped(&source) > 0);
    }
}

#[test]
fn an_explicit_bound_replaces_the_64_mib() {
    for (bound, bytes, fitting) in [(8 << 20, 100_000, 84), (80 << 20, MIB, 80), (16 << 10, 10_000, 2)] {
        let (mut source, _sink) = feed(node(), publisher().queue_bytes_max(bound));
        assert_eq!(flood(&mut source, fitting + 16 * MIB / bytes, bytes), fitting, "{bound} bytes");
    }
}

#[test]
fn a_large_limit_on_records_does_not_make_small_ones_leave_singly() {
    let (mut source, mut sink) =
        feed(node(), publisher().queue_bytes_max(256 << 20).message_bytes_max(64 << 20));
    for topic in 0..100_u32 {
        source.engine.publish(&channel(), &topic.to_be_bytes(), &[b"1"]).unwrap();
    }
    settle(&mut [&mut sink]);
    assert!(sink.events().is_empty());
    assert_eq!(receive(&mut source, &mut sink, 100).len(), 100);
}

#[test]
fn a_small_queue_drops_nothing_for_an_idle_subscriber_whose_write_the_budget_defers() {
    let mut source = node_with(|builder| builder.strict_budget(true));
    let bound = source.engine.bind_publisher(publisher().queue_bytes_max(128 << 10)).unwrap();
    let mut sinks = [(); 8].map(|()| node());
    for sink in &mut sinks {
        let subscriber = Subscriber::new(channel()).filter(b"");
        sink.engine.subscribe(subscriber.publisher(Endpoint::try_from(&bound).unwrap())).unwrap();
        until(&mut [sink, &mut source], "the publisher", |nodes| {
            nodes[1].now += ms(15);
            !nodes[0].events().is_empty()
        });
    }
    flood(&mut source, 1_500, 16);
    assert_eq!(dropped(&source), 0);
}

#[test]
fn under_keep_latest_each_topic_has_its_place() {
    let (mut source, _sink) = feed(node(), publisher().keep_latest());
    assert!(flood(&mut source, 80, MIB) > 64);
    assert_eq!(dropped(&source), 0);
}

#[test]
fn on_libzmq_a_publisher_keeps_its_bound_in_records() {
    transport::only_libzmq("its queues cannot count bytes");
    let (mut source, mut sink) = feed(node_with(|builder| builder.transport(Transport::Libzmq)), publisher());
    let payload = vec![0; 10_000];
    for topic in 0..6_000_u32 {
        source.engine.publish(&channel(), &topic.to_be_bytes(), &[&payload]).unwrap();
    }
    settle(&mut [&mut source, &mut sink]);
    let records = sink.events().iter().filter(|it| matches!(it, OwnedEvent::Published { .. })).count();
    assert!((1_000..3_000).contains(&records), "{records} records");
}

#[test]
fn a_record_that_is_larger_than_the_queue_gets_through_and_shuts_out_no_other() {
    let (mut source, mut sink) = feed(node(), publisher());
    let payload = vec![0; 70 * MIB];
    source.engine.publish(&channel(), b"small", &[b"1"]).unwrap();
    source.engine.publish(&channel(), b"large", &[&payload]).unwrap();
    source.engine.publish(&channel(), b"small", &[b"22"]).unwrap();
    assert_eq!(receive(&mut source, &mut sink, 3), [1, payload.len(), 2]);
    source.engine.try_publish(&channel(), b"large", &[&payload]).unwrap();
    assert_eq!(source.engine.try_publish(&channel(), b"small", &[b"2"]), Err(SendError::WouldBlock));
    assert_eq!(receive(&mut source, &mut sink, 1), [payload.len()]);
}

/// The subscriber reads about half of what is published.
#[test]
fn a_slow_subscriber_gets_records_of_each_size() {
    let payload = vec![0; MIB];
    for round in [&[MIB, 50][..], &[MIB, 20_000], &[60_000, 60_000, 60_000, 60_000, 60_000, MIB]] {
        let (mut source, mut sink) = feed(node(), publisher().queue_bytes_max(8 << 20));
        let (mut late, mut read, mut published) = (vec![0; round.len()], 0, 0);
        for number in 0..200 {
            for (topic, bytes) in (0..).zip(round) {
                source.engine.publish(&channel(), &[topic], &[&payload[..*bytes]]).unwrap();
                published += bytes;
            }
            until(&mut [&mut source], "half of the records", |_| {
                let is_behind = 2 * read < published;
                let mut host = host_fn(|event, _| {
                    if let Event::Published { topic, parts, .. } = event {
                        read += parts[0].len();
                        late[usize::from(topic[0])] += usize::from(number >= 100);
                    }
                });
                if is_behind {
                    let _ = sink.engine.turn_at(sink.now, &mut host);
                }
                2 * read >= published
            });
        }
        assert!(dropped(&source) > 0 && late.iter().all(|count| *count >= 25), "{round:?}: {late:?}");
    }
}

#[test]
fn a_queue_that_has_overflowed_drops_until_it_is_half_empty() {
    let (mut source, mut sink) = feed(node(), publisher());
    flood(&mut source, 80, MIB);
    for (queued_max, expected_drops) in [(56, 1), (24, 0)] {
        until(&mut [&mut source, &mut sink], "room", |nodes| queued(nodes[0]) <= queued_max);
        let before = dropped(&source);
        flood(&mut source, 1, 64);
        assert_eq!(dropped(&source) - before, expected_drops, "behind {queued_max} MiB");
    }
}

#[test]
fn a_large_record_needs_no_more_room_than_a_small_one() {
    let (mut source, _sink) = feed(node(), publisher());
    flood(&mut source, 60, MIB);
    flood(&mut source, 1, 20 * MIB);
    assert_eq!(dropped(&source), 0);
}

#[test]
fn a_flood_of_publish_does_not_starve_a_large_record_of_try_publish() {
    for flood_bytes in [60_000, 20 * MIB] {
        let (mut source, _sink) = feed(node(), publisher());
        flood(&mut source, 120 * MIB / flood_bytes, flood_bytes);
        let (payload, before) = (vec![0; 9 * MIB], dropped(&source));
        source.engine.try_publish(&channel(), b"t", &[&payload]).unwrap();
        assert_eq!(source.engine.try_publish(&channel(), b"t", &[&payload]), Err(SendError::WouldBlock));
        assert_eq!(dropped(&source), before);
    }
}

/// The producer tries again only after `Event::Writable`, and a flood of `publish` joins it in every other run.
#[test]
fn try_publish_loses_no_record_of_any_size_and_stays_within_the_bound() {
    const BOUND: usize = 2 * MIB;
    const RECORDS: usize = 400;
    for seed in 1..=6 {
        let (mut dice, has_flood) = (Dice(seed), seed % 2 == 0);
        let bounded = publisher().queue_bytes_max(BOUND as u64);
        let (mut source, mut sink) = feed(node(), bounded);
        let largest = BOUND / 4 - 1;
        let sizes = (0..RECORDS).map(|_| dice.index(largest) >> (dice.index(3) * 6)).collect::<Vec<_>>();
        let (payload, mut sent, mut received, mut is_blocked) = (vec![0; BOUND], 0, Vec::new(), false);
        until(&mut [&mut source], "all records", |nodes| {
            is_blocked &= !nodes[0].events().iter().any(|it| matches!(it, OwnedEvent::Writable { .. }));
            while !is_blocked && sent < RECORDS {
                is_blocked =
                    nodes[0].engine.try_publish(&channel(), b"t", &[&payload[..sizes[sent]]]).is_err();
                sent += usize::from(!is_blocked);
            }
            if has_flood {
                flood(nodes[0], 10, 30_000);
            }
            let mut host = host_fn(|event, _| {
                if let Event::Published { topic: b"t", parts, .. } = event {
                    received.push(parts[0].len());
                }
            });
            (0..dice.index(3)).for_each(|_| _ = sink.engine.turn_at(sink.now, &mut host));
            // Without a flood, the queue has the newest records, and each takes at most one place in it.
            let least_queued: usize = sizes[..sent].iter().rev().take(queued(nodes[0])).sum();
            assert!(has_flood || least_queued <= BOUND + (128 << 10), "seed {seed}: {least_queued} bytes");
            received.len() == RECORDS
        });
        assert_eq!(received, sizes, "seed {seed}");
    }
}

#[test]
fn between_turns_a_queue_is_written_to_a_subscriber_that_reads_again() {
    // The second backlog has overflowed the queue.
    for backlog_mib in [12, 24] {
        let (mut source, mut sink) = feed(node(), publisher().queue_bytes_max(16 << 20));
        assert!(flood(&mut source, backlog_mib * 16, 64 << 10) > 0);
        for _ in 0..200 {
            settle(&mut [&mut sink]);
            flood(&mut source, 1, 64);
        }
        assert_eq!(queued(&source), 0, "after {backlog_mib} MiB");
    }
}

/// Lets the subscriber read until the queue has at most this many messages.
fn shorten_to(source: &mut Node, sink: &mut Node, messages: usize) {
    until(&mut [source, sink], "a shorter queue", |nodes| queued(nodes[0]) <= messages);
}

fn beat(source: &mut Node) {
    source.engine.send_beacon(&channel()).unwrap();
    source.engine.flush();
}

#[test]
fn a_queue_that_drops_records_still_takes_the_heartbeat_that_reveals_the_loss() {
    for (has_shrunk, is_numbered) in [(false, false), (true, false), (false, true), (true, true)] {
        let (mut source, mut sink) =
            feed(node(), if is_numbered { publisher().numbered() } else { publisher() });
        source.engine.publish(&channel(), b"quiet", &[b"1"]).unwrap();
        flood(&mut source, 80, MIB);
        if has_shrunk {
            shorten_to(&mut source, &mut sink, 56);
        }
        source.engine.publish(&channel(), b"quiet", &[b"2"]).unwrap();
        beat(&mut source);
        settle(&mut [&mut source, &mut sink]);
        let is_its_gap =
            |it: &OwnedEvent| matches!(it, OwnedEvent::Gap { topic, .. } if topic[..] == *b"quiet");
        assert!(sink.events().iter().any(is_its_gap), "has shrunk: {has_shrunk}, is numbered: {is_numbered}");
    }
}

#[test]
fn heartbeats_cannot_keep_a_queue_dropping() {
    let (mut source, mut sink) = feed(node(), publisher().numbered().queue_bytes_max(16 << 20));
    flood(&mut source, 50_000, 1);
    settle(&mut [&mut source, &mut sink]);
    flood(&mut source, 48, MIB / 2);
    // Each round publishes more bytes of counts than the subscriber's socket holds.
    let is_taken = (0..100).any(|_| {
        settle(&mut [&mut sink]);
        (0..16).for_each(|_| beat(&mut source));
        let before = dropped(&source);
        flood(&mut source, 1, 64);
        dropped(&source) == before
    });
    assert!(is_taken);
}

#[test]
fn a_queue_that_drops_is_written_within_a_strict_budget() {
    const RECORD_BYTES: usize = 4 << 10;
    let (mut source, mut sink) = feed(node_with(|builder| builder.strict_budget(true)), publisher());
    flood(&mut source, 80 * MIB / RECORD_BYTES, RECORD_BYTES);
    assert!(dropped(&source) > 0);
    // The queue is below its bound again, and its socket is empty.
    let full = queued(&source);
    shorten_to(&mut source, &mut sink, full - 100);
    settle(&mut [&mut sink]);
    let before = queued(&source);
    source.engine.publish(&channel(), b"large", &[&vec![0; 64 << 10]]).unwrap();
    assert!((before - queued(&source)) * RECORD_BYTES <= 128 << 10);
}

#[test]
fn a_gap_is_reported_although_the_counts_of_all_topics_exceed_the_queue() {
    const TOPICS: u32 = 50_000;
    for publisher in [publisher(), publisher().numbered()] {
        let publisher = publisher.queue_bytes_max(128 << 10);
        let (mut source, mut sink) = feed(node_with(|builder| builder.strict_budget(true)), publisher);
        for topic in 0..TOPICS {
            source.engine.publish(&channel(), &topic.to_be_bytes(), &[b"1"]).unwrap();
            if topic % 1_000 == 0 || topic == TOPICS - 2 {
                settle(&mut [&mut source, &mut sink]);
            }
        }
        settle(&mut [&mut source, &mut sink]);
        sink.events();
        let (last, before) = ((TOPICS - 1).to_be_bytes(), dropped(&source));
        let has_dropped = (0..10_000).any(|_| {
            source.engine.publish(&channel(), &last, &[&[0; 4_000]]).unwrap();
            dropped(&source) > before
        });
        assert!(has_dropped);
        for _ in 0..12 {
            let _ = source.pass(ms(1_000));
            settle(&mut [&mut source, &mut sink]);
        }
        let is_its_gap = |it: &OwnedEvent| matches!(it, OwnedEvent::Gap { topic, .. } if topic[..] == last);
        assert!(sink.events().iter().any(is_its_gap));
    }
}
