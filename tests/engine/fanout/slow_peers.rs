//! Faults of other projects that concern fanout.

use std::time::Duration;

use wakeful::{OwnedEvent, Publisher, RouteState, Subscriber, host_fn};
use wakeful_testkit::fanout::{
    PAYLOAD, RawPublisher, RawSubscriber, Record, Stage, TOPIC, WithQueue, published, publisher_node, ticks,
};
use wakeful_testkit::steps::reasons;
use wakeful_testkit::{Config, Node, Sleeps, any, arrive, ms, s, settle, spend, transport, until};

/// A raw publisher fills the queue of a subscriber that is not turned for 60 s. No publisher is lost, and
/// records of both publishers arrive when the host turns again. Reported in zeromq/libzmq#4767.
#[test]
fn a_full_queue_and_60_s_without_a_turn_end_no_publisher() {
    let mut stage = Stage::ready(2, &[b""]);
    for number in 0..20_000_u32 {
        stage.raws[0].send(&[&number.to_be_bytes(), &[0; 100]]);
        if number % 2_000 == 0 {
            stage.raws[1].beacon();
            stage.raws[0].beacon();
        }
    }
    stage.node.now += s(60);
    stage.until("queue is read", |stage| !stage.node.turn().work_left && stage.published().len() >= 1_000);
    stage.beats = vec![true, true];
    stage.follow(s(120));
    assert!(stage.is_ready(0) && stage.is_ready(1));
    assert_eq!((stage.lost(), stage.became_ready()), (vec![], vec![]));
    assert_eq!(stage.snapshot().stalls, 1);
}

/// Returns the largest number of records that one publisher has among these events.
fn most_of_one(events: &[OwnedEvent]) -> usize {
    let mut counts = std::collections::HashMap::new();
    for event in events {
        if let OwnedEvent::Published { publisher, .. } = event {
            *counts.entry(publisher.endpoint().clone()).or_insert(0) += 1;
        }
    }
    counts.into_values().max().unwrap_or(0)
}

/// Four fifths of the publishers flood. A beacon of a quiet publisher waits for two shares of each flooder at
/// most, and no publisher is lost. No flooder gets more than 64 records into one turn. The case has 500 publishers for 5
/// minutes. This test has 100. Reported in gattaca-com/flux#67.
#[test]
fn the_beacons_of_quiet_publishers_are_seen_beside_many_floods() {
    let context = wakeful_testkit::context();
    let raws: Vec<_> = (0..100).map(|_| RawPublisher::among(&context)).collect();
    let options =
        raws.iter().fold(Subscriber::new(ticks()), |options, raw| options.publisher(raw.endpoint.clone()));
    let Stage { mut node, raws, .. } = Stage::of(raws, options.filter(b"flood"));
    settle(&mut [&mut node]);
    let (hot, quiet) = raws.split_at(80);
    for round in 0..5 {
        for raw in hot {
            (0..if round == 0 { 300 } else { 64 }).for_each(|_| raw.send(&[b"flood", &[0; 64]]));
        }
        // Under a burst, the kernel may deliver later than `arrive` can see.
        arrive();
        quiet.iter().for_each(RawPublisher::beacon);
        arrive();
        let mut records = 0;
        node.now += s(1);
        until(&mut [&mut node], "the beacons", |nodes| {
            let events = nodes[0].events();
            assert!(most_of_one(&events) <= 64 && reasons(&events).is_empty(), "{:?}", reasons(&events));
            records += published(&events).len();
            let sources = nodes[0].engine.snapshot().sources;
            let heard = sources.iter().filter(|each| each.last_received == Some(Duration::ZERO));
            heard.filter(|each| quiet.iter().any(|raw| raw.endpoint == *each.source.endpoint())).count()
                == quiet.len()
        });
        assert!(
            records <= 2 * 64 * hot.len(),
            "in round {round}, the beacons have waited for {records} records"
        );
    }
    assert!(node.engine.snapshot().intents.iter().all(|intent| intent.state == RouteState::Ready));
}

/// The queue to a slow subscriber is full all the time. The fast subscriber still gets every beacon. The slow
/// subscriber loses records, and the numbers in the records show which. The case has one slow and one fast
/// subscriber. So has this test. Reported in zeromq/libzmq#4538.
#[test]
fn a_slow_subscriber_costs_the_fast_one_no_beacon() {
    let (mut node, endpoint) = publisher_node();
    let slow = RawSubscriber::new(&endpoint, &[b"flood"], 1);
    let fast = RawSubscriber::new(&endpoint, &[TOPIC, b"end", b"join"], 1_000);
    fast.join(&mut node, b"join");
    slow.join(&mut node, b"flood");
    let (body, mut sent) = (vec![0; 8_192], 0_u32);
    let mut beacons = 0;
    for _ in 0..120 {
        for _ in 0..30 {
            sent += 1;
            node.engine.outbox().publish(&ticks(), b"flood", &[&sent.to_be_bytes(), &body]).unwrap();
        }
        let _ = node.pass(ms(500));
        node.engine.outbox().publish(&ticks(), b"end", &[]).unwrap();
        node.flush();
        let got = fast.up_to(&[b"end".to_vec()]);
        assert!(got.iter().all(|record| *record == [TOPIC, PAYLOAD]));
        beacons += got.len();
    }
    assert_eq!(beacons, 12);
    let mut got = 0;
    while let Some(record) = slow.take() {
        assert_eq!(record.len(), 3);
        got += 1;
    }
    assert!(0 < got && got < sent, "the slow subscriber got {got} of {sent} records");
}

/// Each record reaches the healthy subscriber without a turn, and no call waits for the frozen one. Its queues hold far
/// less than these 16 MB. The case has one frozen and one healthy subscriber. So has this test.
/// Reported in eclipse-zenoh/zenoh#2585.
#[test]
fn a_frozen_subscriber_does_not_delay_a_healthy_one() {
    let mut node = Node::new();
    let publisher = Publisher::new(ticks(), any()).with_queue(50, 8_192);
    let bound = node.engine.bind_publisher(publisher.on(node.engine.transport())).unwrap();
    let [_frozen, healthy] = [1, 1_000].map(|queue| {
        let subscriber = RawSubscriber::new(&(&bound).try_into().unwrap(), &[b""], queue);
        subscriber.join(&mut node, b"join");
        subscriber
    });
    let mut calls = Sleeps::default();
    for number in 0..2_000_u32 {
        let record = [b"t".to_vec(), number.to_be_bytes().to_vec(), vec![0; 8_192]];
        calls.watch(|| {
            node.engine.publish(&ticks(), &record[0], &[&record[1], &record[2]]).unwrap();
            node.flush();
        });
        if transport::is_strict() {
            // The step of the call may have gone to the other subscriber.
            node.engine.flush();
        }
        assert_eq!(healthy.up_to(&record), Vec::<Record>::new());
    }
    calls.assert_seldom();
}

/// Returns the numbers of the published records in the diary.
fn numbers(stage: &Stage) -> Vec<u32> {
    stage
        .published()
        .iter()
        .map(|(_, record)| u32::from_be_bytes(record[1][..].try_into().unwrap()))
        .collect()
}

/// A late subscriber is ready with its first record, not before. From there on it gets every record in order.
/// If its host sleeps too long, records are lost, and the publisher's numbers show the gap.
/// Reported in zeromq/libzmq#2267, #4656.
#[test]
fn a_late_subscriber_is_ready_with_a_record_and_misses_none_after_it() {
    let raw = RawPublisher::new();
    let mut number = 0_u32;
    let mut publish = move |raw: &RawPublisher| {
        number += 1;
        raw.send(&[b"t", &number.to_be_bytes(), &[0; 8_192]]);
    };
    for _ in 0..100 {
        publish(&raw);
    }
    let options = Subscriber::new(ticks()).publisher(raw.endpoint.clone()).filter(b"t");
    let mut node = Node::new();
    node.engine.subscribe(options.with_queue(500, 8_192).on(node.engine.transport())).unwrap();
    let mut stage = Stage::with(node, vec![raw]);
    assert!(!stage.is_ready(0));
    stage.until("400 records arrive", |stage| {
        publish(&stage.raws[0]);
        stage.diary.len() > 400
    });
    assert!(matches!(stage.diary[0].1, OwnedEvent::PublisherReady { .. }));
    assert_eq!(stage.became_ready().len(), 1);
    let first = numbers(&stage);
    assert!(first[0] > 100, "records from before the subscription do not arrive");

    for _ in 0..5_000 {
        publish(&stage.raws[0]);
    }
    stage.until("the engine reads the queue and later records", |stage| {
        publish(&stage.raws[0]);
        matches!(stage.diary.last(), Some((_, OwnedEvent::Published { parts, .. })) if parts[0][..] > (first[0] + 5_000).to_be_bytes()[..])
    });
    let all = numbers(&stage);
    let gaps = all.windows(2).filter(|pair| pair[1] != pair[0] + 1).count();
    assert!(all.is_sorted() && gaps >= 1, "{gaps} gaps");
    let until_gap = all.windows(2).position(|pair| pair[1] != pair[0] + 1).unwrap();
    assert!(until_gap >= 400, "a gap before the sleep, after {until_gap} records");
    assert_eq!((stage.lost(), stage.became_ready().len()), (vec![], 1));
}

/// Each turn has time for one publisher, so the last first record waits 30 s for its share (contract §4).
#[test]
fn a_first_record_that_waits_for_its_share_prevents_the_time_out() {
    let context = wakeful_testkit::context();
    let raws: Vec<_> = (0..30).map(|_| RawPublisher::among(&context)).collect();
    let options =
        raws.iter().fold(Subscriber::new(ticks()), |options, raw| options.publisher(raw.endpoint.clone()));
    let mut node = Node::with(Config::default());
    node.engine.subscribe(options.filter(b"")).unwrap();
    let Stage { mut node, raws, .. } = Stage::with(node, raws);
    settle(&mut [&mut node]);
    for raw in &raws {
        raw.send(&[b"first", b""]);
    }
    arrive();
    let (mut heard, mut failures) = (Vec::new(), Vec::new());
    let mut slow = host_fn(|event, _| match event.into() {
        OwnedEvent::Published { publisher, .. } => {
            heard.push(publisher.endpoint().clone());
            spend(ms(3));
        }
        // The first ones fall silent and are dialled again, which can time out within this test.
        OwnedEvent::Failed { endpoint, failure, .. } if !heard.contains(&endpoint) => failures.push(failure),
        _ => {}
    });
    for _ in 0..40 {
        node.now += s(1);
        let _ = node.engine.turn_at(node.now, &mut slow);
    }
    assert_eq!((heard.len(), failures), (raws.len(), vec![]));
}
