//! Every record is delivered or reported as missed, and nothing else is reported.

use wakeful::{Event, OwnedEvent, SendError, TOPIC_BYTES_MAX, TOPICS_MAX, host_fn};
use wakeful_testkit::fanout::WithQueue;
use wakeful_testkit::mesh::count;
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::{arrive, channel, ms, s, settle, spend, until, wait_until};

use super::stream_ends::{connect, direct, publish_many};
use super::wire::{STATUS, counts, raw_pair, raw_pair_of, records};
use super::{
    broadcast, expect, hear, numbered_ends, pair, publish, publish_together, publisher, step_until, story,
    subscribe, subscriber,
};

#[test]
fn each_record_of_ten_large_bursts_is_delivered_or_reported_in_its_place() {
    for (publisher, subscriber) in numbered_ends() {
        let (mut source, mut sink) = pair(publisher.with_queue(8, 500), subscriber.with_queue(8, 500));
        for (topic, line) in [("t0", "t0="), ("t1", "t1=")] {
            publish(&mut source, topic, "");
            expect(&mut source, &mut sink, &[line]);
        }
        for number in 0..20_000 {
            publish(&mut source, ["t0", "t1"][number % 2], &format!("{:0500}", number / 2));
            if number % 2_000 == 0 {
                let _ = (source.turn(), sink.turn());
            }
        }
        let (mut next, mut lost) = ([0; 2], 0);
        step_until(&mut source, &mut sink, "the whole account", |sink| {
            for event in sink.events() {
                match event {
                    OwnedEvent::Published { topic, parts, .. } => {
                        let next = &mut next[usize::from(topic == b"t1")];
                        assert_eq!(parts, [format!("{next:0500}").into_bytes()]);
                        *next += 1;
                    }
                    OwnedEvent::Gap { topic, missed, .. } => {
                        next[usize::from(topic == b"t1")] += missed;
                        lost += missed;
                    }
                    other => panic!("{other:?}"),
                }
            }
            next == [10_000; 2]
        });
        assert!(lost > 0);
        assert_eq!(sink.engine.snapshot().counters.published_missed, lost);
    }
}

#[test]
fn a_gap_across_a_reconnect_shows_at_the_next_record_or_within_one_beacon_interval() {
    for (publisher, subscriber) in numbered_ends() {
        let (mut source, at) = broadcast(publisher);
        // The counts of these topics fill more than one envelope.
        (0..5_000).for_each(|topic| publish(&mut source, &format!("other{topic}"), ""));
        let proxy = Proxy::to(&at);
        let mut sink = subscribe(subscriber, &proxy.endpoint);
        publish(&mut source, "t0", "before the subscriber");
        let _ = source.turn();
        expect(&mut source, &mut sink, &["ready"]);
        publish(&mut source, "t0", "a");
        publish(&mut source, "t1", "a");
        expect(&mut source, &mut sink, &["t0=a", "t1=a"]);
        proxy.tear();
        hear(&mut sink, &["transport"]);
        for topic in ["t0", "t0", "t1", "other0"] {
            publish(&mut source, topic, "lost");
        }
        let _ = (source.turn(), sink.pass(ms(500)));
        step_until(&mut source, &mut sink, "ready", |sink| !sink.inbox.events.is_empty());
        publish(&mut source, "t0", "b");
        let _ = source.pass(s(5));
        until(&mut [&mut sink, &mut source], "both gaps", |nodes| nodes[0].inbox.events.len() >= 4);
        let (last, others): (Vec<_>, Vec<_>) =
            story(&mut sink).into_iter().partition(|line| line.starts_with("t1"));
        assert_eq!(others, ["ready", "t0 missed 2", "t0=b"]);
        assert_eq!(last, ["t1 missed 1"]);
    }
}

/// Plays a script for one topic, and returns how many records are reported as missed. A number is a record, `#`
/// precedes a count, `-` removes the filter and `+` adds it.
fn missed_in(script: &str) -> u64 {
    let (raw, mut sink) = raw_pair();
    for (at, step) in (0..).zip(script.split(' ')) {
        match step.split_at(1) {
            ("-", _) => assert!(sink.engine.remove_filter(&channel(), b"t").unwrap()),
            ("+", _) => assert!(sink.engine.add_filter(&channel(), b"t").unwrap()),
            ("#", count) => raw.send(STATUS, &[&counts(&[count.parse().unwrap()])]),
            _ => raw.send(b"t", &[&records(0, step.parse().unwrap(), &["x"])]),
        }
        raw.send(b"mark", &[&records(1, at, &[""])]);
        until(&mut [&mut sink], script, |nodes| story(nodes[0]).contains(&"mark=".into()));
    }
    sink.engine.snapshot().counters.published_missed
}

#[test]
fn changes_of_filters_cause_no_false_gap_and_later_gaps_still_show() {
    let cases = [
        ("0 - + 5", 0),
        ("0 - #3 #4 #5 + 9", 0),
        ("0 - + #3 5", 0),
        // Records and counts from before a change are still on their way.
        ("0 - + 1 5", 0),
        ("0 - + - + 3 7", 0),
        ("0 - + - + #2 3 7", 0),
        ("0 - #1 + #1 5", 0),
        ("- + 0 5", 0),
        ("0 - + 5 8", 2),
        ("0 - #3 #3 #3 + 3 6", 2),
        ("0 - + #1 #1 3", 2),
    ];
    assert_eq!(cases.map(|(script, _)| (script, missed_in(script))), cases);
}

#[test]
fn the_removal_of_one_of_two_overlapping_filters_hides_no_gap() {
    for (removed, is_topic_known) in [("EUR", false), ("EUR", true), ("EUR/USD", false), ("EUR/USD", true)] {
        let (raw, mut sink) = raw_pair_of(subscriber(true).filter(b"EUR").filter(b"EUR/USD"));
        let deliver = |sink: &mut _, number, lines: &[&str]| {
            raw.send(b"EUR/USD", &[&records(0, number, &["x"])]);
            hear(sink, lines);
        };
        if is_topic_known {
            deliver(&mut sink, 0, &["EUR/USD=x"]);
        }
        sink.engine.remove_filter(&channel(), removed.as_bytes()).unwrap();
        deliver(&mut sink, is_topic_known.into(), &["EUR/USD=x"]);
        deliver(&mut sink, 11 + u64::from(is_topic_known), &["EUR/USD missed 10", "EUR/USD=x"]);
    }
}

#[test]
fn once_the_publisher_has_confirmed_a_filter_that_is_back_every_jump_is_a_gap() {
    for is_away in [false, true] {
        let (source, at) = direct(publisher(true).with_queue(2, 500_000));
        let (mut source, mut sink) = connect((source, at.clone()), subscriber(true).with_queue(2, 500_000));
        publish(&mut source, "t", "a");
        expect(&mut source, &mut sink, &["t=a"]);
        if is_away {
            sink.engine.set_publisher_endpoints(&channel(), &[]).unwrap();
            expect(&mut source, &mut sink, &["retired"]);
        }
        sink.engine.remove_filter(&channel(), b"t").unwrap();
        sink.engine.add_filter(&channel(), b"t").unwrap();
        if is_away {
            sink.engine.set_publisher_endpoints(&channel(), &[at]).unwrap();
            expect(&mut source, &mut sink, &["ready"]);
        }
        settle(&mut [&mut sink, &mut source]);
        publish_many(&mut source, 100, 500_000);
        let mut handled = 0;
        step_until(&mut source, &mut sink, "the whole account", |sink| {
            handled += count(&sink.events(), |it| matches!(it, OwnedEvent::Published { .. })) as u64;
            sink.engine.snapshot().counters.published_missed + handled == 100
        });
        assert!(handled < 100);
    }
}

#[test]
fn a_filter_that_returns_before_the_publisher_is_ready_excuses_no_gap() {
    for has_dialled in [false, true] {
        let (mut source, at) = direct(publisher(true).with_queue(2, 500_000));
        let mut sink = super::subscribe(subscriber(true).with_queue(2, 500_000), &at);
        if has_dialled {
            let _ = sink.turn();
        }
        sink.engine.remove_filter(&channel(), b"t").unwrap();
        sink.engine.add_filter(&channel(), b"t").unwrap();
        expect(&mut source, &mut sink, &["ready"]);
        settle(&mut [&mut sink, &mut source]);
        publish_many(&mut source, 100, 500_000);
        settle(&mut [&mut sink, &mut source]);
        publish(&mut source, "t", "next");
        let mut handled = 0;
        step_until(&mut source, &mut sink, "the whole account", |sink| {
            handled += count(&sink.events(), |it| matches!(it, OwnedEvent::Published { .. })) as u64;
            sink.engine.snapshot().counters.published_missed + handled == 101
        });
        assert!(handled < 101);
    }
}

#[test]
fn a_filter_that_a_handler_removes_ends_the_batch() {
    let (mut source, mut sink) = pair(publisher(true), subscriber(true).filter(b"end"));
    publish_together(&mut source, ["t", "t", "t", "end"].map(|topic| (topic, "")));
    let (_, mut topics) = (source.turn(), Vec::new());
    wait_until("the last record", || {
        let mut host = host_fn(|event, outbox| {
            let Event::Published { topic, .. } = event else { panic!("{event:?}") };
            topics.push(topic.to_vec());
            outbox.remove_filter(&channel(), b"t").unwrap();
        });
        let _ = sink.engine.turn_at(sink.now, &mut host);
        topics.len() >= 2
    });
    assert_eq!(topics, [&b"t"[..], b"end"]);
}

#[test]
#[ignore = "computes long"]
fn the_topics_of_a_publisher_with_the_setting_are_bounded_in_length_and_number() {
    let ((mut source, _), channel) = (broadcast(publisher(true).numbered()), channel());
    let mut publish = |topic: &[u8]| source.engine.publish(&channel, topic, &[]);
    assert_eq!(publish(STATUS), Err(SendError::ReservedTopic));
    assert_eq!(publish(&[0; TOPIC_BYTES_MAX + 1]), Err(SendError::TopicLimit));
    assert_eq!(publish(&[0; TOPIC_BYTES_MAX]), Ok(()));
    (1..TOPICS_MAX).for_each(|topic| publish(&topic.to_be_bytes()).unwrap());
    assert_eq!(publish(b"one more"), Err(SendError::TopicLimit));
    assert_eq!(publish(&[0; TOPIC_BYTES_MAX]), Ok(()));
}

/// Turns a subscriber whose handler takes 2 ms, so that one turn takes only a part of a batch. Adds to the
/// numbers of delivered and of missed records, and returns whether the publisher was lost.
fn work_slowly(sink: &mut wakeful_testkit::Node, (delivered, missed): &mut (u64, u64)) -> bool {
    let mut is_lost = false;
    let mut host = host_fn(|event, _| match event {
        Event::Published { .. } => {
            spend(ms(2));
            *delivered += 1;
        }
        Event::Gap { missed: more, .. } => *missed += more,
        Event::PublisherLost { .. } => is_lost = true,
        _ => {}
    });
    sink.engine.turn_at(sink.now, &mut host).polled().unwrap();
    is_lost
}

#[test]
fn a_batch_that_takes_longer_than_the_deadline_brings_no_verdict() {
    let (mut source, mut sink) = pair(publisher(true), subscriber(true));
    publish_together(&mut source, (0..200).map(|_| ("t", [0; 8])));
    let mut counts = (0, 0);
    wait_until("the whole burst", || {
        let before = counts.0;
        assert!(!work_slowly(&mut sink, &mut counts), "{counts:?}");
        let time = ms(200) * (counts.0 - before) as u32;
        sink.now += time;
        let _ = source.pass(time);
        counts == (200, 0)
    });
}

#[test]
fn the_rest_of_a_batch_is_reported_when_its_publisher_leaves_the_list() {
    let (mut source, at) = broadcast(publisher(true));
    let mut sink = subscribe(subscriber(true), &at);
    expect(&mut source, &mut sink, &["ready"]);
    publish_together(&mut source, (0..200).map(|_| ("t", [0; 8])));
    let (mut counts, _) = ((0, 0), source.turn());
    wait_until("the first record", || !work_slowly(&mut sink, &mut counts) && counts.0 > 0);
    sink.engine.set_publisher_endpoints(&channel(), &[]).unwrap();
    wait_until("the end", || work_slowly(&mut sink, &mut counts));
    assert!(counts.0 < 200 && counts.0 + counts.1 == 200, "{counts:?}");

    sink.engine.set_publisher_endpoints(&channel(), &[at]).unwrap();
    expect(&mut source, &mut sink, &["ready"]);
    publish(&mut source, "t", "next");
    expect(&mut source, &mut sink, &["t=next"]);
}

/// Returns a publisher and its subscriber, whose socket has three frames with 30 records each.
fn with_unread_frames() -> (wakeful_testkit::Node, wakeful_testkit::Node) {
    let (mut source, sink) = pair(publisher(true), subscriber(true));
    for topic in ["t0", "t1", "t0"] {
        publish_together(&mut source, (0..30).map(|_| (topic, [0; 8])));
    }
    let _ = source.turn();
    arrive();
    (source, sink)
}

#[test]
fn frames_that_are_unread_when_a_publisher_leaves_the_list_for_good_are_reported() {
    let ((_source, mut sink), mut counts) = (with_unread_frames(), (0, 0));
    sink.engine.set_publisher_endpoints(&channel(), &[]).unwrap();
    wait_until("the end", || work_slowly(&mut sink, &mut counts));
    assert_eq!(counts, (0, 90));
}

#[test]
fn the_frames_of_a_topic_that_a_stop_leaves_unread_make_one_gap() {
    let ((_source, mut sink), mut counts) = (with_unread_frames(), (0, 0));
    wait_until("the first record", || !work_slowly(&mut sink, &mut counts) && counts.0 > 0);
    sink.engine.stop(&mut sink.inbox);
    assert_eq!(story(&mut sink)[..2], [format!("t0 missed {}", 60 - counts.0), "t1 missed 30".into()]);
}

#[test]
fn a_draining_subscriber_works_off_its_backlog() {
    let ((_source, mut sink), mut counts) = (with_unread_frames(), (0, 0));
    sink.engine.drain(sink.now + s(60)).unwrap();
    wait_until("the stop", || {
        sink.now += ms(100);
        work_slowly(&mut sink, &mut counts)
    });
    assert_eq!(counts, (90, 0));
}
