//! A subscriber that drains cancels its filters and handles all that was queued for it, while its publisher goes on.

use std::mem::ManuallyDrop;
use std::time::Duration;

use wakeful::{
    Endpoint, Event, HostState, OwnedEvent, Registration, SendError, Subscriber, Transport, host_fn,
};
use wakeful_testkit::Config;
use wakeful_testkit::fanout::{Queued, WithQueue};
use wakeful_testkit::{Node, arrive, channel, clock, ms, s, settle, spend, transport, until, wait_until};

use super::{broadcast, expect, publish, publish_together, publisher, story, subscribe, subscriber};

fn slow_pair(is_numbered: bool, subscriber: impl Into<Queued<Subscriber>>) -> (Node, Node) {
    let ((mut source, at), mut sink) = (broadcast(publisher(is_numbered)), Node::with(Config::default()));
    sink.engine.subscribe(subscriber.into().on(sink.engine.transport()).publisher(at)).unwrap();
    expect(&mut source, &mut sink, &["ready"]);
    (source, sink)
}

/// Drains with a handler that is slow from the start, while `each_turn` more records are published in each turn of 15 ms.
/// Returns the numbers that the host has got, and how many turns that took.
fn drain(
    source: &mut Node,
    sink: &mut Node,
    (backlog, each_turn): (u32, u32),
    topics: u32,
) -> (Vec<u32>, u32) {
    let (mut published, mut got, mut has_stopped) = (0..u32::MAX, Vec::new(), false);
    let mut go_on = |count: u32| {
        for number in published.by_ref().take(count as usize) {
            publish(source, &format!("t{}", number % topics), &number.to_string());
            if number % 100 == 0 {
                arrive();
            }
        }
        settle(&mut [source]);
        arrive();
    };
    go_on(backlog);
    sink.engine.drain(sink.now + s(120)).unwrap();
    let turns = (1..2_000).find(|_| {
        go_on(each_turn);
        let mut slow = host_fn(|event, _| match event {
            Event::Published { parts, .. } => {
                got.push(std::str::from_utf8(parts.get(0).unwrap()).unwrap().parse().unwrap());
                spend(if got.len() < 200 { ms(3) } else { ms(0) });
            }
            Event::Stopped { .. } => has_stopped = true,
            _ => {}
        });
        sink.now += ms(15);
        let _ = sink.engine.turn_at(sink.now, &mut slow);
        has_stopped
    });
    (got, turns.unwrap())
}

#[test]
fn a_slow_subscriber_stops_behind_the_records_of_its_first_700_ms() {
    for is_numbered in [false, true] {
        let (mut source, mut sink) = slow_pair(is_numbered, subscriber(is_numbered));
        let (got, turns) = drain(&mut source, &mut sink, (50, 2), 1);
        assert!(got.iter().copied().eq(0..got.len() as u32), "{got:?}");
        assert!((144..166).contains(&got.len()) && turns < 176, "{} records in {turns} turns", got.len());
    }
}

#[test]
fn so_does_one_that_keeps_the_latest_of_many_topics() {
    let (mut source, mut sink) = slow_pair(false, subscriber(false).keep_latest());
    let (got, turns) = drain(&mut source, &mut sink, (50, 2), 30);
    assert!((0..30).all(|topic| got.iter().any(|number| number % 30 == topic)), "{got:?}");
    assert!(turns < 103, "{turns}");
}

#[test]
#[ignore = "computes long"]
fn a_backlog_beyond_the_queue_of_libzmq_has_arrived_too() {
    let (mut source, mut sink) = slow_pair(false, subscriber(false));
    let (got, _) = drain(&mut source, &mut sink, (3_000, 0), 1);
    assert!(got.iter().copied().eq(0..3_000), "{}", got.len());
}

/// Drains in turns that are `gap` apart, in each of which the host takes one record. Returns how many it has got.
fn drain_singly(sink: &mut Node, gap: Duration, mut before_turn: impl FnMut(u32)) -> usize {
    let (mut got, mut has_stopped) = (0, false);
    sink.engine.drain(sink.now + s(120)).unwrap();
    for turn in 0..2_000 {
        before_turn(turn);
        arrive();
        sink.now += gap;
        let mut slow = host_fn(|event, _| {
            got += usize::from(matches!(event, Event::Published { .. }));
            has_stopped |= matches!(event, Event::Stopped { .. });
            spend(ms(3));
        });
        let _ = sink.engine.turn_at(sink.now, &mut slow);
        if has_stopped {
            return got;
        }
    }
    panic!("the drain goes on after {got} records");
}

#[test]
fn so_has_one_that_a_full_socket_has_held_back() {
    let ((mut source, mut sink), large) = (slow_pair(false, subscriber(false)), "x".repeat(100_000));
    (0..80).for_each(|_| publish(&mut source, "t", &large));
    assert_eq!(drain_singly(&mut sink, ms(15), |_| settle(&mut [&mut source])), 80);
}

#[test]
#[ignore = "computes long"]
fn so_has_one_in_the_queue_of_a_publisher_that_turns_every_40_ms() {
    let ((mut source, mut sink), large) = (slow_pair(false, subscriber(false)), "x".repeat(100_000));
    (0..300).for_each(|_| publish(&mut source, "t", &large));
    let got = drain_singly(&mut sink, ms(5), |turn| {
        if turn % 8 == 0 {
            settle(&mut [&mut source]);
        }
    });
    assert_eq!(got, 300);
}

#[test]
fn a_feed_that_is_faster_than_the_handler_ends_at_the_cancel() {
    let ((mut source, mut sink), large) = (slow_pair(false, subscriber(false)), "x".repeat(40_000));
    let got = drain_singly(&mut sink, ms(50), |_| {
        (0..2).for_each(|_| publish(&mut source, "t", &large));
        settle(&mut [&mut source]);
    });
    assert!((28..40).contains(&got) && sink.engine.is_drain_complete(), "{got}");
}

#[test]
#[ignore = "computes long"]
fn an_empty_socket_between_records_or_within_one_does_not_end_the_stream() {
    for (size, count) in [(100_000, 500), (60_000_000, 1)] {
        let (mut source, at) = broadcast(publisher(false));
        let mut sink = subscribe(subscriber(false).message_bytes_max(64 << 20), &at);
        expect(&mut source, &mut sink, &["ready"]);
        let large = "x".repeat(size);
        (0..count).for_each(|_| publish(&mut source, "t", &large));
        sink.engine.drain(sink.now + s(120)).unwrap();
        let has_stopped = |sink: &Node| sink.engine.snapshot().host == HostState::Stopped;
        for _ in 0..100 {
            settle(&mut [&mut source]);
            settle(&mut [&mut sink]);
            sink.now += ms(if has_stopped(&sink) { 0 } else { 40 });
        }
        let got = sink.events().iter().filter(|it| matches!(it, OwnedEvent::Published { .. })).count();
        assert_eq!((got, has_stopped(&sink)), (count, true));
    }
}

#[test]
fn a_steady_feed_behind_a_backlog_ends_at_the_cancel() {
    let ((mut source, mut sink), text) = (slow_pair(false, subscriber(false)), "x".repeat(4_500));
    (0..40).for_each(|_| publish(&mut source, "t", &text));
    let got = drain_singly(&mut sink, ms(15), |_| {
        publish(&mut source, "t", &text);
        settle(&mut [&mut source]);
    });
    assert!((86..113).contains(&got), "{got}");
}

#[test]
#[ignore = "computes long"]
fn no_number_of_records_ends_the_wait_for_a_publisher() {
    const COUNT: usize = 120_000;
    let (mut source, at) = broadcast(publisher(false).with_queue(COUNT as u32, 1));
    let mut sink = subscribe(subscriber(false).with_queue(COUNT as u32, 1), &at);
    expect(&mut source, &mut sink, &["ready"]);
    sink.engine.drain(sink.now + s(120)).unwrap();
    let (mut got, mut has_stopped) = (0, false);
    let mut count = host_fn(|event, _| {
        got += usize::from(matches!(event, Event::Published { .. }));
        has_stopped |= matches!(event, Event::Stopped { .. });
    });
    for batch in 0..120 {
        publish_together(&mut source, (0..COUNT / 120).map(|_| ("t", "")));
        settle(&mut [&mut source]);
        // The last third is left for the time after the cancel.
        if batch < 80 {
            let _ = sink.engine.turn_at(sink.now, &mut count);
        }
    }
    sink.now += ms(700);
    for _ in 0..4_000 {
        arrive();
        sink.now += ms(1);
        let _ = sink.engine.turn_at(sink.now, &mut count);
    }
    assert_eq!((got, has_stopped), (COUNT, true));
}

#[test]
fn a_record_that_takes_several_steps_to_read_counts_in_the_last_gap() {
    let (mut source, at) = broadcast(publisher(true));
    let mut sink = Node::of(transport::builder(Config::default()).strict_budget(true).build().unwrap());
    sink.engine.subscribe(subscriber(true)).unwrap();
    sink.engine.set_publisher_endpoints(&channel(), &[at]).unwrap();
    expect(&mut source, &mut sink, &["ready"]);
    publish(&mut source, "t", "last");
    settle(&mut [&mut source]);
    arrive();
    // The handler uses up its turn, so the next one sweeps before it receives.
    let mut has_left = false;
    wait_until("the first record", || {
        let mut leave = host_fn(|event, outbox| {
            if let Event::Published { .. } = event {
                has_left = outbox.set_publisher_endpoints(&channel(), &[]).is_ok();
                spend(ms(3));
            }
        });
        let _ = sink.engine.turn_at(sink.now, &mut leave);
        has_left
    });
    publish(&mut source, "t", &"x".repeat(66_000));
    settle(&mut [&mut source]);
    arrive();
    settle(&mut [&mut sink]);
    assert_eq!(sink.engine.snapshot().counters.published_missed, 1);
}

#[test]
fn a_short_queue_loses_no_backlog_and_does_not_prolong_the_drain() {
    let (mut source, mut sink) = slow_pair(false, subscriber(false).with_queue(4, 4));
    let (got, turns) = drain(&mut source, &mut sink, (30, 2), 1);
    assert!(got.len() >= 124 && turns < 176, "{} records in {turns} turns", got.len());
}

#[test]
fn a_connection_that_has_just_ended_does_not_hold_up_the_drain() {
    let (mut source, at) = broadcast(publisher(false));
    // The drop of an engine that cannot stop would never return.
    let mut sink = ManuallyDrop::new(Node::new());
    sink.engine.subscribe(subscriber(false)).unwrap();
    sink.engine.set_publisher_endpoints(&channel(), &[at]).unwrap();
    expect(&mut source, &mut sink, &["ready"]);
    sink.engine.set_publisher_endpoints(&channel(), &[]).unwrap();
    assert_eq!(drain_singly(&mut sink, ms(15), |_| {}), 0);
    drop(ManuallyDrop::into_inner(sink));
}

#[test]
fn a_publisher_that_is_dialled_in_the_200_ms_counts_too() {
    let (mut source, at) = broadcast(publisher(false));
    let mut sink = subscribe(subscriber(false), &at);
    let got = drain_singly(&mut sink, ms(5), |turn| {
        if turn == 30 {
            (0..50).for_each(|_| publish(&mut source, "t", ""));
        }
        settle(&mut [&mut source]);
    });
    assert_eq!(got, 50);
}

#[test]
fn the_200_ms_count_from_the_call_and_not_from_the_last_turn() {
    let ((mut source, at), mut sink) = (broadcast(publisher(false)), Node::with(Config::default()));
    (sink.engine, sink.now) = (transport::engine(Config::default()), clock::now());
    sink.engine.subscribe(subscriber(false).publisher(at)).unwrap();
    expect(&mut source, &mut sink, &["ready"]);
    sink.now = clock::now().max(sink.now);
    let _ = sink.turn();
    sink.now += ms(400);
    spend(sink.now.saturating_duration_since(clock::now()));
    let (got, _) = drain(&mut source, &mut sink, (20, 2), 1);
    assert!(got.len() >= 40, "{got:?}");
}

#[test]
fn the_bytes_of_envelopes_that_are_read_ahead_count_once() {
    let (mut source, mut sink) = slow_pair(true, subscriber(true));
    let received = |sink: &Node| sink.engine.snapshot().sources[0].received.bytes;
    settle(&mut [&mut source, &mut sink]);
    let before = received(&sink);
    publish_together(&mut source, std::iter::repeat_n(("t", [7; 100]), 900));
    settle(&mut [&mut source]);
    sink.engine.drain(sink.now + s(60)).unwrap();
    settle(&mut [&mut sink]);
    assert_eq!(received(&sink) - before, 90_000);
}

fn has_stopped(node: &Node) -> bool {
    node.inbox.events.iter().any(|event| matches!(event, OwnedEvent::Stopped { .. }))
}

/// Under a strict budget, the review of a stream can come before the scan that ends its connection.
#[test]
fn a_subscriber_that_is_unregistered_in_its_drain_accounts_for_each_record() {
    for turns in [0, 1, 3, 10, 30] {
        let mut sink = Node::of(transport::builder(Config::default()).strict_budget(true).build().unwrap());
        let (mut sources, endpoints): (Vec<_>, Vec<_>) = (0..12).map(|_| broadcast(publisher(true))).unzip();
        sink.engine.subscribe(endpoints.into_iter().fold(subscriber(true), Subscriber::publisher)).unwrap();
        let mut nodes: Vec<_> = sources.iter_mut().chain([&mut sink]).collect();
        until(&mut nodes, "all publishers", |nodes| {
            nodes[..12].iter_mut().for_each(|source| source.now += ms(16));
            nodes[12].inbox.events.len() == 12
        });
        nodes[..12].iter_mut().for_each(|source| publish(source, "t", "x"));
        settle(&mut nodes);
        sink.engine.drain(sink.now + s(120)).unwrap();
        for _ in 0..turns {
            sink.now += ms(5);
            let _ = sink.least_turn();
        }
        sink.engine.unregister(&Registration::Subscriber(channel())).unwrap();
        sink.now += ms(300);
        let mut nodes: Vec<_> = sources.iter_mut().chain([&mut sink]).collect();
        until(&mut nodes, "the stop", |nodes| {
            nodes[12].now += ms(5);
            has_stopped(nodes[12])
        });
        let counters = sink.engine.snapshot().counters;
        let records = story(&mut sink).iter().filter(|line| *line == "t=x").count();
        assert_eq!((records, counters.published_missed), (12, 0), "after {turns} turns");
    }
}

#[test]
fn a_draining_publisher_refuses_records_before_it_stops_and_delivers_those_that_it_accepted() {
    // libzmq's thread would close the subscriber's end at once, and so could complete the stop within its first turn.
    transport::pin(Transport::Direct);
    let mut source = Node::with(Config::default());
    let at = Endpoint::try_from(&source.engine.bind_publisher(publisher(true)).unwrap()).unwrap();
    let mut sink = subscribe(subscriber(true), &at);
    expect(&mut source, &mut sink, &["ready"]);
    source.engine.drain(source.now + s(120)).unwrap();
    // The subscriber stands still, so the publisher's last records take their time.
    let (accepted, refusal) = (0..1_000)
        .find_map(|accepted| {
            let _ = source.pass(ms(5));
            source.engine.publish(&channel(), b"t", &[b"x"]).err().map(|error| (accepted, error))
        })
        .unwrap();
    assert_eq!((refusal, has_stopped(&source)), (SendError::ShuttingDown, false));
    until(&mut [&mut source, &mut sink], "the stop", |nodes| {
        nodes[0].now += ms(5);
        has_stopped(nodes[0])
    });
    settle(&mut [&mut sink]);
    assert!(accepted > 0);
    assert_eq!(story(&mut sink).iter().filter(|line| *line == "t=x").count(), accepted);
}
