//! Publishers that retain the newest record of each topic.

use std::collections::BTreeMap;

use wakeful::{Endpoint, EngineBuilder, OwnedEvent, Publisher, RegisterError, SendError, Transport};
use wakeful_testkit::fanout::{Queued, WithQueue};
use wakeful_testkit::{Dice, Node, channel, context, ms, settle, transport, until};

use super::stream_ends::connect;
use super::{bind, expect, publish, publish_together, publisher, story, subscribe, subscriber};

/// The subscribers keep the transport of the run.
pub(super) fn retaining(publisher: impl Into<Queued<Publisher>>, bytes_max: u64) -> (Node, Endpoint) {
    let node = Node::of(
        transport::builder_on(Transport::Direct, wakeful_testkit::Config::default()).build().unwrap(),
    );
    bind(node, publisher.into().on(Transport::Direct).retain_latest(bytes_max).into())
}

#[test]
fn only_a_late_subscriber_gets_the_newest_record_of_each_of_its_topics_and_once() {
    for is_numbered in [false, true] {
        let (mut source, at) = retaining(publisher(is_numbered), 1 << 20);
        publish_together(&mut source, [("t1", "old"), ("t1", "a"), ("t2", "b"), ("u", "c")]);
        let mut sinks = [(); 2].map(|()| {
            let mut sink = subscribe(subscriber(is_numbered).filter(b"t2"), &at);
            expect(&mut source, &mut sink, &["ready", "t1=a", "t2=b"]);
            sink
        });
        sinks[0].engine.add_filter(&channel(), b"").unwrap();
        expect(&mut source, &mut sinks[0], &["u=c"]);
        publish(&mut source, "t1", "new");
        for sink in &mut sinks {
            expect(&mut source, sink, &["t1=new"]);
        }
    }
}

#[test]
fn a_filter_that_comes_back_brings_the_retained_record_again() {
    for is_numbered in [false, true] {
        let (mut source, at) = retaining(publisher(is_numbered), 1 << 20);
        publish(&mut source, "t", "a");
        let mut sink = subscribe(subscriber(is_numbered), &at);
        expect(&mut source, &mut sink, &["ready", "t=a"]);
        // The path changes while both are up.
        let second = wakeful_testkit::proxy::Proxy::to(&at);
        sink.engine.set_publisher_endpoints(&channel(), &[at, second.endpoint.clone()]).unwrap();
        expect(&mut source, &mut sink, if is_numbered { &["ready"] } else { &["ready", "t=a"] });
        source.engine.send_beacon(&channel()).unwrap();
        settle(&mut [&mut sink, &mut source]);
        sink.engine.set_publisher_endpoints(&channel(), std::slice::from_ref(&second.endpoint)).unwrap();
        settle(&mut [&mut sink, &mut source]);
        story(&mut sink);
        for (meanwhile, line) in [(None, "t=a"), (Some("b"), "t=b")] {
            sink.engine.remove_filter(&channel(), b"t").unwrap();
            meanwhile.inspect(|text| publish(&mut source, "t", text));
            settle(&mut [&mut sink, &mut source]);
            sink.engine.add_filter(&channel(), b"t").unwrap();
            expect(&mut source, &mut sink, &[line]);
        }
    }
}

#[test]
fn a_reconnect_brings_the_present_state_and_to_a_subscriber_with_the_setting_only_its_changes() {
    let mut cases = vec![
        (false, subscriber(false), &["ready", "t1=a", "t2=d"][..]),
        (true, subscriber(true).numbered(), &["ready", "t2 missed 1", "t2=d"]),
    ];
    if transport::is_all_direct() {
        cases.push((true, subscriber(true), &["ready", "t1=a", "t2 missed 1", "t2=d"]));
    }
    for (is_numbered, subscriber, lines) in cases {
        let (mut source, at) = retaining(publisher(is_numbered), 1 << 20);
        publish_together(&mut source, [("t1", "a"), ("t2", "b")]);
        let mut sink = subscribe(subscriber, &at);
        expect(&mut source, &mut sink, &["ready", "t1=a", "t2=b"]);
        sink.engine.set_publisher_endpoints(&channel(), &[]).unwrap();
        settle(&mut [&mut sink, &mut source]);
        story(&mut sink);
        publish_together(&mut source, [("t2", "c"), ("t2", "d")]);
        sink.engine.set_publisher_endpoints(&channel(), &[at]).unwrap();
        expect(&mut source, &mut sink, lines);
    }
}

#[test]
fn a_plain_sub_gets_the_retained_record() {
    let (mut source, at) = retaining(publisher(false), 1 << 20);
    publish(&mut source, "t", "a");
    let socket = context().socket(zmq::SUB).unwrap();
    socket.set_subscribe(b"t").unwrap();
    socket.connect(at.as_str()).unwrap();
    until(&mut [&mut source], "a record", |_| socket.poll(zmq::POLLIN, 0) == Ok(1));
    assert_eq!([(); 2].map(|()| socket.recv_bytes(0).unwrap()), [b"t", b"a"]);
}

#[test]
fn a_record_beyond_the_bound_is_refused_and_takes_no_number_until_a_topic_is_forgotten() {
    let (mut source, at) = retaining(publisher(true), 4 << 10);
    publish(&mut source, "t2", "small");
    (0..3).for_each(|_| publish(&mut source, "t1", &"x".repeat(3_000)));
    assert_eq!(source.engine.publish(&channel(), b"t2", &[&[0; 1_000]]), Err(SendError::RetainLimit));
    assert_eq!([(); 2].map(|()| source.engine.forget_retained(&channel(), b"t1")), [Ok(true), Ok(false)]);
    let mut sink = subscribe(subscriber(true), &at);
    expect(&mut source, &mut sink, &["ready", "t2=small"]);
    publish(&mut source, "t2", &"y".repeat(1_000));
    expect(&mut source, &mut sink, &[&format!("t2={}", "y".repeat(1_000))]);
}

#[test]
fn a_publisher_on_libzmq_refuses_to_retain() {
    let refused = EngineBuilder::new()
        .transport(wakeful::Transport::Libzmq)
        .build()
        .unwrap()
        .bind_publisher(publisher(false).retain_latest(1 << 20));
    assert_eq!(refused, Err(RegisterError::RetainNeedsDirect));
}

#[test]
fn a_replay_far_beyond_the_queue_drops_nothing_and_never_follows_a_newer_record() {
    for (seed, is_numbered, keeps_latest) in [(1, false, false), (2, true, false), (3, true, true)] {
        let end = publisher(is_numbered).with_queue(100, 4_000).on(Transport::Direct);
        let (mut source, at) = retaining(if keeps_latest { end.keep_latest() } else { end }, 1 << 30);
        let (mut dice, mut state, mut seen, mut versions) =
            (Dice(seed), BTreeMap::new(), BTreeMap::new(), 0..3_080_u32);
        let mut change = |source: &mut Node, state: &mut BTreeMap<_, _>| {
            let Some(version) = versions.next() else { return };
            let topic =
                format!("t{}", if version < 3_000 { version.into() } else { dice.roll(3_000) }).into_bytes();
            source
                .engine
                .publish(&channel(), &topic, &[&version.to_be_bytes(), &vec![7; 1 << dice.index(16)]])
                .unwrap();
            state.insert(topic, version.to_be_bytes().to_vec());
        };
        (0..3_000).for_each(|_| change(&mut source, &mut state));
        let mut sink = subscribe(subscriber(is_numbered), &at);
        until(&mut [&mut sink, &mut source], "ready", |nodes| !nodes[0].inbox.events.is_empty());
        settle(&mut [&mut source]);
        source.engine.send_beacon(&channel()).unwrap();
        until(&mut [&mut sink, &mut source], "the whole state", |nodes| {
            change(nodes[1], &mut state);
            assert!(nodes[1].engine.snapshot().subscribers[0].queued <= 200);
            for event in nodes[0].events() {
                let OwnedEvent::Published { topic, parts, .. } = event else { continue };
                assert!(seen.insert(topic, parts[0].clone()).is_none_or(|before| before < parts[0]));
            }
            seen == state
        });
        let counters = source.engine.snapshot().counters;
        assert_eq!(counters.published_dropped, counters.published_replaced);
    }
}

#[test]
fn a_retained_copy_of_a_record_that_still_waits_is_no_gap() {
    let (mut source, at) = retaining(publisher(true), 1 << 20);
    (0..500).for_each(|topic| publish(&mut source, &format!("t{topic}"), "x"));
    let mut sink = subscribe(subscriber(true).keep_latest(), &at);
    until(&mut [&mut sink, &mut source], "a record", |nodes| nodes[0].inbox.events.len() > 1);
    sink.engine.remove_filter(&channel(), b"t").unwrap();
    sink.engine.add_filter(&channel(), b"t").unwrap();
    settle(&mut [&mut source]);
    settle(&mut [&mut sink, &mut source]);
    assert!(story(&mut sink).len() > 500);
    assert_eq!(sink.engine.snapshot().counters.published_missed, 0);
}

#[test]
fn new_records_behind_a_stalled_replay_may_still_fill_the_socket() {
    wakeful_testkit::transport::pin(Transport::Direct);
    let (mut source, at) = retaining(publisher(true).with_queue(100, 3), 1 << 30);
    (0..2_000).for_each(|topic| publish(&mut source, &format!("t{topic}"), &"x".repeat(4_000)));
    let mut sink = subscribe(subscriber(true), &at);
    until(&mut [&mut sink, &mut source], "ready", |nodes| !nodes[0].inbox.events.is_empty());
    settle(&mut [&mut source]);
    (0..1_000).for_each(|_| publish(&mut source, "t", "new"));
    settle(&mut [&mut source]);
    assert_eq!(source.engine.snapshot().counters.published_dropped, 0);
}

/// The cancel cuts a classic replay, so all of it must be read ahead before that.
#[test]
fn a_drain_holds_a_classic_replay_of_more_records_than_a_pause_would() {
    transport::pin(Transport::Direct);
    let (mut source, at) = retaining(publisher(false), 64 << 20);
    (0..30_000).for_each(|number| publish(&mut source, &format!("t{number}"), &"x".repeat(200)));
    let mut sink = subscribe(subscriber(false), &at);
    until(&mut [&mut sink, &mut source], "a record", |nodes| !nodes[0].inbox.events.is_empty());
    sink.engine.drain(sink.now + ms(60_000)).unwrap();
    let mut slow_records = 0;
    let mut held = 0;
    for _ in 0..400 {
        let mut slow = wakeful::host_fn(|event, _| {
            slow_records += usize::from(matches!(event, wakeful::Event::Published { .. }));
            wakeful_testkit::spend(ms(1));
        });
        sink.now += ms(2);
        held += sink.engine.turn_at(sink.now, &mut slow).held;
        settle(&mut [&mut source]);
    }
    assert!(held > 29_000, "{held} records were read ahead");
    settle(&mut [&mut sink, &mut source]);
    assert_eq!(slow_records + story(&mut sink).iter().filter(|line| line.ends_with('x')).count(), 30_000);
}

/// Adds the records that a subscriber has got to `state`: the first byte of each, by its topic.
pub(super) fn collect(sink: &mut Node, state: &mut BTreeMap<Vec<u8>, u8>) {
    for event in sink.events() {
        if let OwnedEvent::Published { topic, parts, .. } = event {
            assert!(state.insert(topic, parts[0][0]) <= Some(parts[0][0]));
        }
    }
}

#[test]
fn topics_that_change_while_a_busy_subscriber_gets_its_replay_all_arrive() {
    // The changes overflow a queue of 1,000.
    for is_numbered in [false, true] {
        let (mut source, at) = retaining(publisher(is_numbered).with_queue(1_000, 1_000), 1 << 30);
        (0..20_000).for_each(|topic| publish(&mut source, &format!("t{topic}"), &"a".repeat(1_000)));
        // With a longer queue, the thread of libzmq and the kernel can take all changes.
        let mut sink = subscribe(subscriber(is_numbered).with_queue(10, 1_000), &at);
        until(&mut [&mut sink, &mut source], "ready", |nodes| !nodes[0].inbox.events.is_empty());
        (0..10_000).for_each(|half| publish(&mut source, &format!("t{}", 2 * half), &"b".repeat(1_000)));
        assert!(source.engine.snapshot().counters.published_dropped > 0);
        let mut state = BTreeMap::new();
        until(&mut [&mut sink, &mut source], "the newest of each topic", |nodes| {
            collect(nodes[0], &mut state);
            state.len() == 20_000 && state.values().filter(|it| **it == b'b').count() == 10_000
        });
    }
}

/// Returns a publisher and its subscriber, whose full queue has dropped 20 quiet topics.
fn with_dropped_topics() -> (Node, Node) {
    let source = retaining(publisher(true).with_queue(10, 100_000), 1 << 30);
    let (mut source, sink) = connect(source, subscriber(true).with_queue(2, 100_000));
    for topic in 0..20 {
        overflow(&mut source);
        publish(&mut source, &format!("t{topic}"), "quiet");
    }
    (source, sink)
}

/// Publishes large records until one is dropped.
fn overflow(source: &mut Node) {
    let dropped = |source: &Node| source.engine.snapshot().counters.published_dropped;
    let before = dropped(source);
    assert!((0..2_000).any(|_| {
        publish(source, "t-camera", &"x".repeat(100_000));
        dropped(source) > before
    }));
}

#[test]
fn dropped_topics_arrive_even_if_a_feed_keeps_the_queue_full() {
    let (mut source, mut sink) = with_dropped_topics();
    let mut state = BTreeMap::new();
    until(&mut [&mut source], "the quiet topics", |nodes| {
        let _ = sink.pass(ms(0));
        collect(&mut sink, &mut state);
        overflow(nodes[0]);
        // The bound holds 20 large records. Beyond it, each topic comes once, and so do the counts. In overload, their
        // round raises the bound by an eighth and one record, which is room for 3 more.
        let queued = nodes[0].engine.snapshot().subscribers[0].queued;
        assert!(queued <= 20 + 21 + 1 + 3, "{queued}");
        state.len() == 21
    });
}

#[test]
fn a_publisher_that_drains_sends_its_counts_and_then_the_topics_that_it_owes() {
    let (mut source, mut sink) = with_dropped_topics();
    source.engine.drain(source.now + ms(60_000)).unwrap();
    wakeful_testkit::pass_all(&mut [&mut source], ms(1_000), ms(500));
    until(&mut [&mut sink, &mut source], "the end", |nodes| {
        matches!(nodes[0].inbox.events.last(), Some(OwnedEvent::PublisherLost { .. }))
    });
    let lines = story(&mut sink);
    let quiet = |line: &String| line.ends_with("=quiet");
    assert_eq!(lines.iter().filter(|line| quiet(line)).count(), 20);
    assert!(
        lines.iter().rposition(|line| line.contains("missed")).unwrap()
            < lines.iter().rposition(quiet).unwrap()
    );
    assert_eq!(lines.last().unwrap(), "orderly");
}

#[test]
fn the_owed_topics_of_a_removed_filter_are_not_sent() {
    let source = retaining(publisher(true).with_queue(10, 100_000), 1 << 30);
    let (mut source, mut sink) = connect(source, subscriber(true).with_queue(2, 100_000));
    (0..500).for_each(|topic| publish(&mut source, &format!("t{topic}"), &"x".repeat(100_000)));
    sink.engine.remove_filter(&channel(), b"t").unwrap();
    sink.flush();
    until(&mut [&mut source], "the cancel", |nodes| nodes[0].engine.snapshot().subscribers[0].filters == 0);
    settle(&mut [&mut sink, &mut source]);
    assert!((1..250).contains(&sink.engine.snapshot().counters.unsubscribed));
}

#[test]
fn the_replays_of_many_filters_wait_for_a_full_link_together() {
    let (mut source, at) = retaining(publisher(true).keep_latest(), 1 << 30);
    (0..100).for_each(|topic| publish(&mut source, &format!("u{topic:02}"), &"x".repeat(100)));
    let (mut source, mut sink) = connect((source, at), subscriber(true).with_queue(2, 100_000));
    for _ in 0..10 {
        overflow(&mut source);
        settle(&mut [&mut source]);
    }
    (0..100)
        .for_each(|topic| _ = sink.engine.add_filter(&channel(), format!("u{topic:02}").as_bytes()).unwrap());
    sink.engine.flush();
    until(&mut [&mut source], "all replays in the queue", |nodes| {
        nodes[0].engine.snapshot().subscribers[0].queued > 100
    });
}
