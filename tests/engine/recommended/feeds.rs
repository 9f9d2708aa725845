//! A publisher's queues count bytes.

use wakeful::{Endpoint, Event, OwnedEvent, Publisher, SendError, Subscriber, Transport, host_fn};
use wakeful_testkit::{Dice, Node, any_path, channel, ms, settle, transport, until};

use super::{node, node_with};

const MIB: usize = 1 << 20;

fn publisher() -> Publisher {
    Publisher::new(channel(), any_path()).numbered()
}

/// Returns a publisher, and a subscriber of all its topics that is ready.
fn feed(mut source: Node, publisher: Publisher) -> (Node, Node) {
    let at = Endpoint::try_from(&source.engine.bind_publisher(publisher).unwrap()).unwrap();
    let mut sink = node();
    sink.engine.subscribe(Subscriber::new(channel()).numbered().filter(b"").publisher(at)).unwrap();
    until(&mut [&mut sink, &mut source], "the publisher", |nodes| {
        nodes[1].now += ms(15);
        !nodes[0].events().is_empty()
    });
    // A numbered publisher announces itself for some seconds.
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
fn the_queue_to_a_slow_subscriber_holds_64_mib() {
    for (bytes, fitting) in [(MIB, 63), (20 * MIB, 3), (40 * MIB, 1)] {
        let (mut source, _sink) = feed(node(), publisher());
        assert_eq!(flood(&mut source, fitting + 12, bytes), fitting, "{bytes} bytes");
        assert!(dropped(&source) > 0);
    }
}

#[test]
fn an_explicit_bound_replaces_the_64_mib() {
    let cases = [
        (None, publisher().queue_bytes_max(8 << 20, 2 << 20), 100_000, 83),
        (None, publisher().queue_records_max(40), MIB, 80),
        (None, publisher().queue_records_max(40).queue_bytes_max(8 << 20, 2 << 20), 100_000, 4),
        (Some(1_000), publisher(), 10_000, 2_000),
    ];
    for (at, (on_engine, publisher, bytes, fitting)) in cases.into_iter().enumerate() {
        let source = node_with(|builder| {
            on_engine.into_iter().fold(builder, wakeful::EngineBuilder::published_records_max)
        });
        let (mut source, _sink) = feed(source, publisher);
        assert_eq!(flood(&mut source, fitting + 16 * MIB / bytes, bytes), fitting, "case {at}");
    }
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
fn a_record_that_is_larger_than_the_queue_gets_through() {
    let (mut source, mut sink) = feed(node(), publisher());
    let payload = vec![0; 70 * MIB];
    source.engine.publish(&channel(), b"small", &[b"1"]).unwrap();
    source.engine.publish(&channel(), b"large", &[&payload]).unwrap();
    assert_eq!(receive(&mut source, &mut sink, 2), [1, payload.len()]);
    source.engine.try_publish(&channel(), b"large", &[&payload]).unwrap();
    assert_eq!(source.engine.try_publish(&channel(), b"small", &[b"2"]), Err(SendError::WouldBlock));
    assert_eq!(receive(&mut source, &mut sink, 1), [payload.len()]);
}

#[test]
fn try_publish_waits_until_a_large_record_fits() {
    let (mut source, mut sink) = feed(node(), publisher());
    let (first, second) = (vec![0; 15 * MIB], vec![0; 50 * MIB]);
    source.engine.try_publish(&channel(), b"t", &[&first]).unwrap();
    assert_eq!(source.engine.try_publish(&channel(), b"t", &[&second]), Err(SendError::WouldBlock));
    until(&mut [&mut source, &mut sink], "room", |nodes| {
        let is_writable = nodes[0].events().iter().any(|it| matches!(it, OwnedEvent::Writable { .. }));
        is_writable && nodes[0].engine.try_publish(&channel(), b"t", &[&second]).is_ok()
    });
    assert_eq!((queued(&source), dropped(&source)), (1, 0));
}

/// The producer tries again only after `Event::Writable`, and a flood of `publish` joins it in every other run.
#[test]
fn try_publish_loses_no_record_of_any_size_and_stays_within_the_bound() {
    const BOUND: usize = 2 * MIB;
    const RECORDS: usize = 400;
    for seed in 1..=6 {
        let (mut dice, has_flood) = (Dice(seed), seed % 2 == 0);
        let bounded = publisher().queue_bytes_max(BOUND as u64, (BOUND / 4) as u32);
        let (mut source, mut sink) = feed(node(), bounded);
        // A flood leaves room only for what fits the reserve.
        let largest = if has_flood { BOUND / 10 } else { BOUND / 4 - 1 };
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
