//! Each record of a publisher either leaves for a subscriber or is counted, also when one of the two ends.

use std::sync::mpsc;
use std::thread;
use std::time::Instant;

use wakeful::{Endpoint, LostReason, OwnedEvent, Publisher, Registration, Subscriber, Transport};
use wakeful_testkit::fanout::{published, ticks};
use wakeful_testkit::{Node, WATCHDOG, any_path, ms, s, seeded, settle, transport, until, wait_until};

use super::node_with;

const RECORDS: u64 = 900;

/// Returns a publisher, and a subscriber that it knows. A path has buffers of a fixed size.
fn joined(mut source: Node, publisher: Publisher, subscriber: Subscriber) -> [Node; 2] {
    let at = Endpoint::try_from(&source.engine.bind_publisher(publisher).unwrap()).unwrap();
    let mut sink = node_with(seeded());
    sink.engine.subscribe(subscriber.filter(b"t").publisher(at)).unwrap();
    until(&mut [&mut source, &mut sink], "a first record", |nodes| {
        nodes[0].engine.publish(&ticks(), b"t", &[]).unwrap();
        !published(&nodes[1].events()).is_empty()
    });
    settle(&mut [&mut source, &mut sink]);
    sink.events();
    [source, sink]
}

fn default_ends(source: Node) -> [Node; 2] {
    joined(source, Publisher::new(ticks(), any_path()), Subscriber::new(ticks()))
}

/// Returns a publisher with more records than the sockets take, and its subscriber, which has read none.
fn with_backlog(source: Node) -> [Node; 2] {
    let [mut source, sink] = default_ends(source);
    (0..RECORDS).for_each(|_| source.engine.publish(&ticks(), b"t", &[&[7; 20_000]]).unwrap());
    [source, sink]
}

fn dropped(node: &Node) -> u64 {
    node.engine.snapshot().counters.published_dropped
}

fn metric(node: &Node) -> u64 {
    let text = node.engine.metrics().to_string();
    let line = text.lines().find(|line| line.starts_with("wakeful_published_dropped_total{")).unwrap();
    line.rsplit(' ').next().unwrap().parse().unwrap()
}

fn has_stopped(node: &Node) -> bool {
    matches!(node.inbox.events.last(), Some(OwnedEvent::Stopped { .. }))
}

/// Turns until the subscriber has lost its publisher. Returns why, and how many records it has got.
fn read_to_the_end(nodes: &mut [&mut Node]) -> (LostReason, u64) {
    let (mut reason, mut records) = (None, 0);
    until(nodes, "the end", |nodes| {
        for event in nodes[0].events() {
            match event {
                OwnedEvent::Published { .. } => records += 1,
                OwnedEvent::PublisherLost { reason: why, .. } => reason = Some(why),
                _ => {}
            }
        }
        reason.is_some()
    });
    (reason.unwrap(), records)
}

#[test]
fn a_drain_stops_only_when_a_slow_subscriber_has_all_records() {
    for transport in transport::BOTH {
        transport::pin(transport);
        let [mut source, mut sink] = with_backlog(Node::new());
        source.engine.drain(source.now + s(60)).unwrap();
        for _ in 0..10 {
            let _ = source.pass(s(1));
            settle(&mut [&mut source]);
        }
        assert!(!has_stopped(&source), "{transport:?}");
        assert_eq!(read_to_the_end(&mut [&mut sink, &mut source]).1, RECORDS);
        until(&mut [&mut source, &mut sink], "the stop", |nodes| has_stopped(nodes[0]));
        assert_eq!((source.engine.sockets().open, dropped(&source)), (0, 0));
    }
}

#[test]
fn what_a_subscriber_has_not_taken_at_the_end_of_its_publisher_is_counted() {
    for end in ["drain", "stop", "unregister"] {
        let [mut source, mut sink] = with_backlog(node_with(seeded()));
        match end {
            "drain" => source.engine.drain(source.now + s(2)).unwrap(),
            "stop" => source.engine.stop(&mut source.inbox),
            _ => source.engine.unregister(&Registration::Publisher(ticks())).unwrap(),
        }
        if end == "drain" {
            let _ = source.pass(ms(1_999));
            assert_eq!((has_stopped(&source), dropped(&source)), (false, 0));
        }
        let _ = source.pass(if end == "drain" { ms(1) } else { ms(200) });
        if transport::is_strict() {
            // The subscriber's last write is a step of its own.
            settle(&mut [&mut source]);
        }
        let counted = dropped(&source);
        assert!(counted > 0 && has_stopped(&source) == (end != "unregister"), "{end}");
        assert_eq!(read_to_the_end(&mut [&mut sink]).1 + counted, RECORDS, "{end}");
        until(&mut [&mut source, &mut sink], "the last close", |nodes| nodes[0].engine.sockets().open == 0);
        assert_eq!(dropped(&source), counted, "{end}");
        assert!(end == "unregister" || metric(&source) == counted, "{end}");
    }
}

#[test]
fn an_unregistered_publisher_does_not_hold_a_drain_beyond_its_newest_deadline() {
    for transport in transport::BOTH {
        transport::pin(transport);
        let [mut source, mut sink] = with_backlog(Node::new());
        source.engine.drain(source.now + s(60)).unwrap();
        source.engine.unregister(&Registration::Publisher(ticks())).unwrap();
        source.engine.drain(source.now + s(1)).unwrap();
        let _ = source.pass(if transport::is_strict() { ms(1_500) } else { s(1) });
        assert!(has_stopped(&source), "{transport:?}");
        assert_eq!(read_to_the_end(&mut [&mut sink]).1 + dropped(&source), RECORDS, "{transport:?}");
    }
}

#[test]
fn the_queue_of_a_subscriber_that_leaves_is_counted() {
    for publishes in [false, true] {
        let [mut source, sink] = with_backlog(node_with(seeded()));
        let queued = source.engine.reach(&ticks(), b"t").unwrap().queued as u64;
        drop(sink.into_engine());
        if publishes {
            source.engine.publish(&ticks(), b"t", &[]).unwrap();
        }
        until(&mut [&mut source], "its end", |nodes| nodes[0].engine.snapshot().subscribers.is_empty());
        assert!(queued > 0);
        assert_eq!([dropped(&source), metric(&source)], [queued + u64::from(publishes); 2]);
    }
}

/// Its filters are removed in steps.
#[test]
fn a_subscriber_that_has_left_counts_no_further_drop() {
    let builder = transport::builder_on(Transport::Direct, seeded()).strict_budget(true);
    let subscriber = (0..200).fold(Subscriber::new(ticks()), |it, number| it.filter(&[b'a', number]));
    let [mut source, sink] =
        joined(Node::of(builder.build().unwrap()), Publisher::new(ticks(), any_path()), subscriber);
    drop(sink.into_engine());
    wait_until("its end", || {
        let _ = source.least_turn();
        source.engine.snapshot().subscribers.is_empty()
    });
    source.engine.publish(&ticks(), b"t", &[]).unwrap();
    settle(&mut [&mut source]);
    assert_eq!(dropped(&source), 0);
}

/// A waker ends a wait that would hang.
#[test]
fn a_host_that_waits_without_a_time_out_wakes_for_the_deadline_and_for_the_last_socket() {
    wakeful_testkit::in_real_time("a wait sleeps in real time");
    for stops_early in [false, true] {
        let [mut source, _sink] = with_backlog(node_with(seeded()));
        let (waker, (alive, end)) = (source.engine.waker(), mpsc::channel::<()>());
        let guard = thread::spawn(move || {
            let has_hung = end.recv_timeout(WATCHDOG) == Err(mpsc::RecvTimeoutError::Timeout);
            waker.wake();
            has_hung
        });
        let deadline = Instant::now() + ms(500);
        source.engine.drain(deadline).unwrap();
        if stops_early {
            source.engine.stop(&mut source.inbox);
        }
        while !has_stopped(&source) || source.engine.sockets().open > 0 {
            source.engine.wait(None).unwrap();
            source.engine.turn(&mut source.inbox).polled().unwrap();
        }
        drop(alive);
        assert!(!guard.join().unwrap(), "the wait has hung");
        assert!(Instant::now() >= deadline && dropped(&source) > 0);
    }
}

#[test]
fn a_publisher_counts_records_and_its_last_counts_pass_a_full_queue() {
    let agreeing = || Publisher::new(ticks(), any_path()).queue_bytes_max(128 << 10);
    for publisher in [agreeing(), agreeing().numbered()] {
        let [mut source, mut sink] = joined(node_with(seeded()), publisher, Subscriber::new(ticks()));
        let mut total = 0;
        while dropped(&source) < 1_000 {
            let mut outbox = source.engine.outbox();
            (0..100).for_each(|_| outbox.publish(&ticks(), b"t", &[&[7; 1_000]]).unwrap());
            drop(outbox);
            source.engine.send_beacon(&ticks()).unwrap();
            total += 100;
        }
        source.engine.flush();
        let counted = dropped(&source);
        assert_eq!([metric(&source), source.engine.snapshot().subscribers[0].dropped], [counted; 2]);
        source.engine.drain(source.now + s(60)).unwrap();
        let _ = source.pass(s(1));
        assert_eq!(read_to_the_end(&mut [&mut sink, &mut source]), (LostReason::Orderly, total - counted));
        assert_eq!((sink.engine.snapshot().counters.published_missed, dropped(&source)), (counted, counted));
    }
}

/// The host makes no turn, so nothing but a full batch is ever written.
#[test]
#[ignore = "computes long"]
fn bursts_that_wait_for_an_empty_queue_lose_nothing_under_deferred_flushing() {
    let builder = transport::builder_on(Transport::Direct, seeded());
    let source = Node::of(builder.deferred_flush(true).build().unwrap());
    let [mut source, _sink] = default_ends(source);
    while source.engine.reach(&ticks(), b"t").unwrap().queued == 0 {
        let mut outbox = source.engine.outbox();
        (0..1_000).for_each(|_| outbox.publish(&ticks(), b"t", &[&[7; 8]]).unwrap());
    }
    source.engine.flush();
    assert_eq!(dropped(&source), 0);
}
