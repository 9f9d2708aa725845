//! Ends that keep only the newest record of each topic.

use std::io::Write;
use std::ops::Range;

use allocation_counter::AllocationInfo;
use wakeful::{Event, OwnedEvent, Registration, Transport, host_fn};
use wakeful_testkit::fanout::WithQueue;
use wakeful_testkit::{Dice, Node, arrive, channel, clock, ms, settle, transport, until, zmtp};

use super::wire::{raw_pair_of, records};
use super::{hear, pair, publish, publish_together, publisher, story, subscriber};
use crate::heap;

/// libzmq's thread reads what a publisher on the direct transport would have to queue.
fn direct_pair(is_numbered: bool, keeps_latest: bool) -> (Node, Node) {
    transport::pin(Transport::Direct);
    let sink = if keeps_latest { subscriber(is_numbered).keep_latest() } else { subscriber(is_numbered) };
    pair(publisher(is_numbered).keep_latest(), sink)
}

#[test]
fn a_subscriber_skips_to_the_newest_record_of_each_topic_and_reports_the_others() {
    for is_numbered in [false, true] {
        let (mut source, mut sink) = pair(publisher(is_numbered), subscriber(is_numbered).keep_latest());
        (0..300).for_each(|number| publish(&mut source, ["t0", "t1"][number % 2], &number.to_string()));
        publish_together(&mut source, [("t2", "a"), ("t2", "b"), ("t3", "c")]);
        source.flush();
        arrive();
        let all = ["t0 missed 149", "t0=298", "t1 missed 149", "t1=299", "t2 missed 1", "t2=b", "t3=c"];
        let lines: Vec<_> = all.into_iter().filter(|line| is_numbered || line.contains('=')).collect();
        hear(&mut sink, &lines);
        let counters = sink.engine.snapshot().counters;
        assert_eq!(
            (counters.published_skipped, counters.published_missed),
            (299, 299 * u64::from(is_numbered))
        );
        let metrics = sink.engine.metrics().to_string();
        assert!(
            metrics.lines().any(|it| it.starts_with("wakeful_published_skipped") && it.ends_with(" 299"))
        );
        publish(&mut source, "t0", "next");
        source.flush();
        hear(&mut sink, &["t0=next"]);
    }
}

#[test]
fn the_newest_record_of_each_topic_is_whole_whatever_the_sizes_of_those_that_it_has_replaced() {
    let (mut source, mut sink) = pair(publisher(true), subscriber(true).keep_latest());
    let (mut dice, mut newest) = (Dice(7), [const { String::new() }; 10]);
    for number in 0..200 {
        let most = dice.pick(&[3, 3, 100, 100, 1_500]).unwrap();
        newest[number % 10] = format!("{number}{}", "x".repeat(dice.index(most)));
        publish(&mut source, &format!("t{}", number % 10), &newest[number % 10]);
    }
    source.flush();
    arrive();
    let lines = (0..)
        .zip(newest)
        .flat_map(|(topic, text)| [format!("t{topic} missed 19"), format!("t{topic}={text}")]);
    hear(&mut sink, &Vec::from_iter(lines).iter().map(String::as_str).collect::<Vec<_>>());
}

#[test]
fn with_more_topics_than_its_bound_a_subscriber_loses_none() {
    let (mut source, mut sink) = pair(publisher(false), subscriber(false).keep_latest().with_queue(8, 1));
    let lines: Vec<_> = (0..100).map(|number| format!("t{number}=x")).collect();
    (0..100).for_each(|number| publish(&mut source, &format!("t{number}"), "x"));
    source.flush();
    hear(&mut sink, &lines.iter().map(String::as_str).collect::<Vec<_>>());
}

#[test]
fn the_newest_records_come_before_the_loss_of_their_publisher_also_in_the_least_turns() {
    for is_numbered in [false, true] {
        let (mut source, mut sink) = pair(publisher(is_numbered), subscriber(is_numbered).keep_latest());
        (0..400).for_each(|number| publish(&mut source, &format!("t{}", number % 200), "x"));
        drop(source);
        arrive();
        until(&mut [&mut sink], "the loss", |nodes| {
            let _ = nodes[0].least_turn();
            nodes[0].inbox.events.iter().any(|event| matches!(event, OwnedEvent::PublisherLost { .. }))
        });
        let events = sink.events();
        let before = events.iter().take_while(|event| !matches!(event, OwnedEvent::PublisherLost { .. }));
        let records = before.filter(|event| matches!(event, OwnedEvent::Published { .. })).count() as u64;
        let skipped = sink.engine.snapshot().counters.published_skipped;
        assert!(records >= 200 && records + skipped == 400, "{records} {skipped}");
    }
}

#[test]
fn the_removal_of_a_numbered_subscriber_reports_the_records_that_it_still_keeps() {
    let (mut source, mut sink) = pair(publisher(true), subscriber(true).keep_latest());
    (0..400).for_each(|number| publish(&mut source, &format!("t{}", number % 200), "x"));
    source.flush();
    arrive();
    until(&mut [&mut sink], "a record", |nodes| !nodes[0].inbox.events.is_empty());
    sink.engine.unregister(&Registration::Subscriber(channel())).unwrap();
    settle(&mut [&mut sink]);
    let records = story(&mut sink).iter().filter(|line| line.ends_with("=x")).count() as u64;
    assert!(records < 200 && records + sink.engine.snapshot().counters.published_missed == 400, "{records}");
}

#[test]
fn a_publisher_that_is_always_ahead_does_not_keep_its_records_from_the_host() {
    let (mut source, mut sink) = direct_pair(false, true);
    for _ in 0..4 {
        publish_together(&mut source, (0..30_000).map(|_| ("t", "x")));
        let _ = (source.turn(), sink.pass(ms(10)));
    }
    assert!(story(&mut sink).contains(&"t=x".into()));
}

#[test]
fn a_publisher_keeps_one_record_of_each_topic_for_a_subscriber_that_stands_still() {
    for is_numbered in [false, true] {
        let (mut source, mut sink) = direct_pair(is_numbered, false);
        let (mut dice, mut last) = (Dice(3), [0; 5]);
        for number in 1..=2_000_u32 {
            let (topic, filler) = (dice.index(5), vec![7; 1 << dice.index(18)]);
            last[topic] = number;
            source
                .engine
                .publish(&channel(), &[b't', topic as u8], &[&number.to_be_bytes(), &filler])
                .unwrap();
            if number % 500 == 0 {
                source.engine.send_beacon(&channel()).unwrap();
            }
        }
        // One record may have begun to leave. Each beacon stays.
        let beacons = 4;
        let queued = source.engine.snapshot().subscribers[0].queued;
        assert!((beacons..=beacons + 6).contains(&queued), "{queued}");
        let (mut seen, mut records) = ([0; 5], 0);
        until(&mut [&mut sink, &mut source], "the last records", |nodes| {
            for event in nodes[0].events() {
                let OwnedEvent::Published { topic, parts, .. } = event else { continue };
                let number = u32::from_be_bytes(parts[0][..].try_into().unwrap());
                assert!(number > std::mem::replace(&mut seen[topic[1] as usize], number));
                records += 1;
            }
            seen == last
        });
        let dropped = source.engine.snapshot().counters.published_dropped;
        assert_eq!(source.engine.snapshot().counters.published_replaced, dropped);
        assert!(dropped > 1_000 && records + dropped == 2_000, "{records} {dropped}");
        assert_eq!(sink.engine.snapshot().counters.published_missed, dropped * u64::from(is_numbered));
    }
}

#[test]
fn a_viewer_that_handles_a_sixth_of_a_cameras_frames_gets_the_newest() {
    let (mut source, mut sink) = direct_pair(true, true);
    let frame = vec![7; 2_700_000];
    for number in 1..=36_u8 {
        source.engine.publish(&channel(), b"t", &[&[number], &frame]).unwrap();
        assert!(source.engine.snapshot().subscribers[0].queued <= 2);
        if number % 6 == 0 {
            settle(&mut [&mut sink, &mut source]);
            let shown = sink.events().into_iter().filter_map(|event| match event {
                OwnedEvent::Published { parts, .. } => Some(parts[0][0]),
                _ => None,
            });
            assert_eq!(shown.max(), Some(number));
        }
    }
}

#[test]
fn a_queue_of_the_host_can_report_what_it_skips() {
    for is_numbered in [false, true] {
        let (mut source, mut sink) = pair(publisher(is_numbered), subscriber(is_numbered).keep_latest());
        publish(&mut source, "t", "x");
        source.flush();
        until(&mut [&mut sink], "the record", |nodes| !nodes[0].inbox.events.is_empty());
        let Some(OwnedEvent::Published { publisher, .. }) = sink.events().pop() else { panic!() };
        assert!(publisher.keeps_latest());
        sink.engine.note_skipped(&publisher, b"t", 3);
        hear(&mut sink, if is_numbered { &["t missed 3"] } else { &[] });
        assert_eq!(sink.engine.snapshot().counters.published_skipped, 3);
    }
}

#[test]
fn as_many_topics_as_the_bound_are_still_skipped() {
    // The bound would also be that of libzmq's queue.
    transport::pin(Transport::Direct);
    for is_numbered in [false, true] {
        let bounded = subscriber(is_numbered).keep_latest().queue_bytes_max(3 * 6_400);
        let (mut source, mut sink) = pair(publisher(is_numbered), bounded);
        (0..6)
            .for_each(|number| publish(&mut source, &format!("t{}", number % 3), &format!("{number:<6000}")));
        source.flush();
        arrive();
        settle(&mut [&mut sink]);
        let lines = story(&mut sink);
        let records: Vec<_> =
            lines.iter().filter(|line| line.contains('=')).map(|it| it.trim_end()).collect();
        assert_eq!(records, ["t0=3", "t1=4", "t2=5"]);
    }
}

#[test]
fn without_a_bound_of_the_host_each_of_many_topics_gets_its_last_record_through() {
    let (mut source, mut sink) = direct_pair(false, true);
    let topics: Vec<_> = (0..3_000).map(|number| format!("t{number}")).collect();
    for round in 0..6 {
        publish_together(&mut source, topics.iter().map(|topic| (&**topic, [round; 200])));
    }
    let mut newest = 0;
    until(&mut [&mut sink, &mut source], "the last records", |nodes| {
        let is_newest = |event: &&_| matches!(event, OwnedEvent::Published { parts, .. } if parts[0][0] == 5);
        newest += nodes[0].events().iter().filter(is_newest).count();
        newest == topics.len()
    });
    // These fit into the sockets, so it is the subscriber that must skip them.
    for text in ["old", "new"] {
        publish_together(&mut source, topics[..1_500].iter().map(|topic| (&**topic, text)));
    }
    settle(&mut [&mut source]);
    settle(&mut [&mut sink]);
    assert_eq!(
        story(&mut sink),
        topics[..1_500].iter().map(|topic| format!("{topic}=new")).collect::<Vec<_>>()
    );
}

#[test]
fn beacons_for_a_subscriber_that_stands_still_take_no_room_of_the_topics() {
    transport::pin(Transport::Direct);
    // Beacons may take a quarter of the bound. Each has 13 bytes, and counts as 256 more.
    let bounded = publisher(true).keep_latest().queue_bytes_max(4 * 2_000 * (13 + 256));
    let (mut source, _sink) = pair(bounded, subscriber(true).keep_latest());
    publish_together(&mut source, [("t", vec![0; 16 << 20])]);
    (0..2_500).for_each(|_| source.engine.send_beacon(&channel()).unwrap());
    publish(&mut source, "t2", "x");
    settle(&mut [&mut source]);
    assert_eq!(source.engine.snapshot().subscribers[0].queued, 2_002);
}

#[test]
fn after_an_absence_a_viewer_gives_the_frame_that_is_under_way_a_little_time() {
    transport::pin(Transport::Direct);
    let (mut raw, mut sink) = raw_pair_of(subscriber(true).keep_latest());
    for (first, gap, waits) in [(0, 20, false), (2, 500, true)] {
        raw.send(b"t", &[&records(0, first, &["old"])]);
        let next = zmtp::record(&[b"t", &records(0, first + 1, &[&"x".repeat(50_000)])]);
        raw.0.write_all(&next[..40_000]).unwrap();
        arrive();
        let began = clock::now();
        let mut report = sink.pass(ms(gap));
        while sink.inbox.events.is_empty() {
            assert!(report.work_left);
            report = sink.turn();
        }
        assert!(!waits || clock::now() - began >= ms(100));
        assert_eq!(story(&mut sink), ["t=old"]);
        raw.0.write_all(&next[40_000..]).unwrap();
        hear(&mut sink, &[&format!("t={}", "x".repeat(50_000))]);
    }
}

/// Lets the subscriber take one record of each topic, and returns what that allocates.
fn take_topics(source: &mut Node, sink: &mut Node, numbers: Range<u32>, copies: usize) -> AllocationInfo {
    let topics: Vec<_> = numbers.map(|number| format!("t{number:06}")).collect();
    for _ in 0..copies {
        publish_together(source, topics.iter().map(|topic| (&**topic, "x")));
    }
    settle(&mut [source]);
    let mut records = 0;
    let mut host = host_fn(|event, _| records += usize::from(matches!(event, Event::Published { .. })));
    let allocated = heap::measure(|| while sink.engine.turn_at(sink.now, &mut host).work_left {});
    assert_eq!(records, topics.len());
    allocated
}

#[test]
fn topics_that_come_and_go_allocate_nothing() {
    let (mut source, mut sink) = pair(publisher(false), subscriber(false).keep_latest());
    for round in 0..20 {
        let allocated = take_topics(&mut source, &mut sink, round * 400..(round + 1) * 400, 1);
        assert!(round < 5 || allocated.count_total <= 1, "round {round}: {allocated:?}");
    }
}

#[test]
fn skipped_records_and_their_gaps_allocate_nothing() {
    let (mut source, mut sink) = direct_pair(true, true);
    for round in 0..10 {
        let allocated = take_topics(&mut source, &mut sink, 0..300, 2);
        assert!(round < 5 || allocated.count_total <= 1, "round {round}: {allocated:?}");
    }
}

#[test]
fn the_memory_for_a_burst_of_topics_is_freed_within_seconds() {
    let (mut source, mut sink) = direct_pair(false, true);
    take_topics(&mut source, &mut sink, 0..300, 1);
    let burst = take_topics(&mut source, &mut sink, 0..4_000, 1).bytes_current;
    let mut kept = burst;
    for _ in 0..6 {
        sink.now += ms(1_000);
        kept += take_topics(&mut source, &mut sink, 0..1, 1).bytes_current;
    }
    assert!(kept < burst / 10, "{kept} of {burst} bytes");
}
