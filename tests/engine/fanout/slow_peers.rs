//! Faults of other projects that concern fanout.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use wakeful::{Config, OwnedEvent, RouteState, Subscriber};
use wakeful_testkit::fanout::{
    PAYLOAD, RawPublisher, RawSubscriber, Record, Stage, TOPIC, publisher_node, ticks,
};
use wakeful_testkit::{Node, WATCHDOG, ms, s};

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

/// Starts a thread that sends on all sockets without a pause. Returns the flag that stops the thread, and its
/// handle. The thread returns the number of records sent.
fn flood(raws: Vec<RawPublisher>) -> (Arc<AtomicBool>, std::thread::JoinHandle<u64>) {
    let stop = Arc::new(AtomicBool::new(false));
    let told = stop.clone();
    let flooding = std::thread::spawn(move || {
        let mut sent = 0;
        while !told.load(Ordering::Relaxed) {
            for raw in &raws {
                raw.send(&[b"flood", &[0; 64]]);
                sent += 1;
            }
        }
        sent
    });
    (stop, flooding)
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

/// Four fifths of the publishers flood. The beacons of the quiet publishers still arrive in time, and no
/// publisher is lost. No flooder gets more than 64 records into one turn. The case has 500 publishers for 5
/// minutes. This test has 100 for 1 s. `WAKEFUL_FLOODS="500 300"` runs the whole case. Reported in gattaca-com/flux#67.
#[test]
fn the_beacons_of_quiet_publishers_are_seen_beside_many_floods() {
    wakeful_testkit::in_real_time("the host follows the real clock");
    let whole = std::env::var("WAKEFUL_FLOODS").unwrap_or_else(|_| "100 1".to_owned());
    let (publishers, seconds) = whole.split_once(' ').expect("publishers and seconds");
    let (publishers, span): (usize, _) = (publishers.parse().unwrap(), s(seconds.parse().unwrap()));
    let hot = publishers / 5 * 4;
    let context = wakeful_testkit::context();
    let mut raws: Vec<_> = (0..publishers).map(|_| RawPublisher::among(&context)).collect();
    let options =
        raws.iter().fold(Subscriber::new(ticks()), |options, raw| options.publisher(raw.endpoint.clone()));
    let mut node = Node::new();
    node.engine.subscribe(options.filter(b"flood")).unwrap();
    for raw in &mut raws {
        raw.subscribed(&mut node, 1, ms(0));
    }
    let quiet = raws.split_off(hot);
    let (stop, flooding) = flood(raws);

    let began = Instant::now();
    let (mut longest, mut beacons, mut records) = (Duration::ZERO, 0, 0);
    while began.elapsed() < span {
        let sent = Instant::now();
        quiet.iter().for_each(RawPublisher::beacon);
        let (mut seen, mut turns) = (0, 0);
        while seen < quiet.len() || sent.elapsed() < ms(250) {
            node.now = Instant::now();
            let _ = node.turn();
            let events = node.events();
            records += events.len();
            assert!(most_of_one(&events) <= 64);
            assert!(
                !events.iter().any(|event| matches!(event, OwnedEvent::PublisherLost { .. })),
                "{events:?}"
            );
            assert!(sent.elapsed() < WATCHDOG, "only {seen} of {} beacons arrived", quiet.len());
            turns += 1;
            if turns % 16 != 0 {
                continue;
            }
            let since = |age: Option<Duration>| node.now.checked_sub(age?)?.checked_duration_since(sent);
            let of_quiet: Vec<Duration> = node
                .engine
                .snapshot()
                .sources
                .iter()
                .filter(|each| quiet.iter().any(|raw| raw.endpoint == *each.source.endpoint()))
                .filter_map(|each| since(each.last_received))
                .collect();
            seen = of_quiet.len();
            longest = longest.max(of_quiet.into_iter().max().unwrap_or_default());
        }
        beacons += seen;
    }
    stop.store(true, Ordering::Relaxed);
    let sent = flooding.join().unwrap();
    let snapshot = node.engine.snapshot();
    println!(
        "{publishers} publishers, {hot} of them flood: {beacons} beacons of the quiet ones arrived, \
         the slowest after {longest:?}; {records} of {sent} flooded records arrived, {} contexts",
        snapshot.contexts
    );
    assert!(snapshot.intents.iter().all(|intent| intent.state == RouteState::Ready));
    // A beacon must arrive before the next one is due. On an idle machine it takes far less.
    assert!(longest < s(5), "a beacon took {longest:?}");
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

/// Publishes 1,000 records. Returns the times from each publish to its receipt, sorted.
fn round(node: &mut Node, healthy: &RawSubscriber) -> Vec<Duration> {
    let body = [0; 1_024];
    let mut times: Vec<Duration> = (0..1_000_u32)
        .map(|number| {
            let began = Instant::now();
            node.engine.outbox().publish(&ticks(), b"t", &[&number.to_be_bytes(), &body]).unwrap();
            let last = [b"t".to_vec(), number.to_be_bytes().to_vec(), body.to_vec()];
            assert_eq!(healthy.up_to(&last), Vec::<Record>::new());
            began.elapsed()
        })
        .collect();
    times.sort();
    times
}

/// A frozen subscriber does not delay a healthy one. The p99 latency of the healthy subscriber rises by 20 %
/// at most. A busy machine can only make a measurement worse, so one good measurement out of 20 is enough.
/// The case has one frozen and one healthy subscriber. So has this test. Reported in eclipse-zenoh/zenoh#2585.
#[test]
fn a_frozen_subscriber_does_not_delay_a_healthy_one() {
    let (mut alone, of_alone) = publisher_node();
    let (mut beside, of_beside) = publisher_node();
    let frozen = RawSubscriber::new(&of_beside, &[b""], 1);
    frozen.join(&mut beside, b"join");
    let healthy = [&of_alone, &of_beside].map(|endpoint| RawSubscriber::new(endpoint, &[b""], 1_000));
    healthy[0].join(&mut alone, b"join");
    healthy[1].join(&mut beside, b"join");
    // From here on the queues to the frozen subscriber are full.
    round(&mut beside, &healthy[1]);
    let mut ratios = Vec::new();
    for _ in 0..20 {
        let [alone, beside] = [round(&mut alone, &healthy[0]), round(&mut beside, &healthy[1])];
        ratios.push(beside[990].as_secs_f64() / alone[990].as_secs_f64());
        if ratios.last().is_some_and(|ratio| *ratio <= 1.2) {
            return;
        }
    }
    panic!("p99 latency beside a frozen subscriber, divided by the p99 without it: {ratios:?}");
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
    let mut node = Node::with(Config { published_records_max: 500, ..wakeful_testkit::seeded() });
    node.engine.subscribe(options).unwrap();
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
