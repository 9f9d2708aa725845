//! A retained record can follow the gap that has counted it. If it then fails to reach the host, no second gap counts it.

use std::time::Duration;

use wakeful::{Event, Pressure, Registration, Subscriber, host_fn};
use wakeful_testkit::{Node, arrive, channel, settle, until};

use super::wire::{RawPublisher, STATUS, counts, raw_pair_of, records};
use super::{hear, story, subscriber};

/// Returns a publisher, and its subscriber that has got the first record of "t" and a gap for the second.
fn with_a_gap(subscriber: Subscriber) -> (RawPublisher, Node) {
    let (raw, mut sink) = raw_pair_of(subscriber);
    raw.send(b"t", &[&records(0, 0, &["first"])]);
    hear(&mut sink, &["t=first"]);
    raw.send(STATUS, &[&counts(&[2])]);
    hear(&mut sink, &["t missed 1"]);
    (raw, sink)
}

/// Ends the subscription, and returns how many records all its gaps have counted.
fn missed_at_the_end(sink: &mut Node) -> u64 {
    sink.engine.unregister(&Registration::Subscriber(channel())).unwrap();
    settle(&mut [sink]);
    sink.engine.snapshot().counters.published_missed
}

#[test]
fn a_copy_that_is_unread_at_the_end_is_not_counted_again() {
    let (raw, mut sink) = with_a_gap(subscriber(true));
    raw.send(b"t", &[&records(0, 1, &["second"])]);
    raw.send(b"t", &[&records(0, 2, &["third"])]);
    arrive();
    sink.engine.wait(Some(Duration::ZERO)).unwrap();
    assert_eq!(missed_at_the_end(&mut sink), 2);
}

#[test]
fn a_copy_that_is_held_at_the_end_is_not_counted_again() {
    let (raw, mut sink) = raw_pair_of(subscriber(true).backpressure());
    raw.send(b"t", &[&records(0, 0, &["first"])]);
    hear(&mut sink, &["t=first"]);
    raw.send(STATUS, &[&counts(&[2])]);
    raw.send(b"t", &[&records(0, 1, &["second"])]);
    arrive();
    // The copy is read, and waits for the event of its gap. That event's handler pauses the subscriber.
    let own = Registration::Subscriber(channel());
    let mut host = host_fn(|event, outbox| {
        assert!(matches!(event, Event::Gap { missed: 1, .. }), "{event:?}");
        outbox.set_registration_pressure(&own, Pressure::Paused).unwrap();
    });
    let _ = sink.engine.turn_at(sink.now, &mut host);
    assert_eq!(missed_at_the_end(&mut sink), 1);
}

#[test]
fn a_copy_that_a_newer_record_replaces_is_not_counted_again() {
    let (raw, mut sink) = with_a_gap(subscriber(true).keep_latest());
    raw.send(b"t", &[&records(0, 1, &["second"])]);
    raw.send(b"t", &[&records(0, 2, &["third"])]);
    arrive();
    settle(&mut [&mut sink]);
    assert_eq!(story(&mut sink), ["t=third"]);
}

#[test]
fn a_waiting_record_is_still_counted_if_its_copy_and_a_newer_record_follow() {
    let (raw, mut sink) = raw_pair_of(subscriber(true).keep_latest());
    // One turn delivers a share of these, so the last one waits.
    (0..500).for_each(|topic| raw.send(format!("t{topic}").as_bytes(), &[&records(topic, 0, &["first"])]));
    arrive();
    until(&mut [&mut sink], "a record", |nodes| !nodes[0].inbox.events.is_empty());
    sink.engine.remove_filter(&channel(), b"t").unwrap();
    sink.engine.add_filter(&channel(), b"t").unwrap();
    raw.send(b"t499", &[&records(499, 0, &["first"])]);
    raw.send(b"t499", &[&records(499, 1, &["second"])]);
    arrive();
    settle(&mut [&mut sink]);
    assert_eq!(story(&mut sink)[499..], ["t499 missed 1", "t499=second"]);
}
