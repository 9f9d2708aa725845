//! A drain finds the end of each stream of published records, or says that it is incomplete.

use std::io::{ErrorKind, Read, Write};
use std::time::Duration;

use wakeful::{Endpoint, Event, OwnedEvent, Publisher, Subscriber, Transport, host_fn};
use wakeful_testkit::fanout::{Queued, WithQueue};
use wakeful_testkit::mesh::{count, mesh, mesh_pair, named};
use wakeful_testkit::steps::next_token;
use wakeful_testkit::{
    Node, any_path, arrive, channel, claim, context, ms, pass_all, s, seeded, settle, spend, transport,
    until, zmtp,
};

use super::wire::{STATUS, marker, raw_pair, records, silent_raw_pair};
use super::{
    bind, broadcast, expect, hear, numbered_ends, publish, publisher, publisher_at, step_until, subscribe,
    subscriber, unfiltered,
};

/// Starts a publisher on the direct transport, which has markers. Subscribers keep the transport of the run.
pub(super) fn direct(publisher: impl Into<Queued<Publisher>>) -> (Node, Endpoint) {
    on(Transport::Direct, publisher)
}

pub(super) fn on(transport: Transport, publisher: impl Into<Queued<Publisher>>) -> (Node, Endpoint) {
    bind(Node::of(transport::builder_on(transport, seeded()).build().unwrap()), publisher.into())
}

pub(super) fn connect(
    (mut source, at): (Node, Endpoint),
    subscriber: impl Into<Queued<Subscriber>>,
) -> (Node, Node) {
    let mut sink = subscribe(subscriber, &at);
    expect(&mut source, &mut sink, &["ready"]);
    (source, sink)
}

pub(super) fn publish_many(source: &mut Node, records: u64, bytes: usize) {
    let text = "x".repeat(bytes);
    (0..records).for_each(|_| publish(source, "t", &text));
}

/// What a subscriber has seen of its drain.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Drained {
    pub(super) handled: u64,
    pub(super) missed: u64,
    pub(super) is_complete: bool,
}

impl Drained {
    pub(super) fn whole(handled: u64) -> Self {
        Self { handled, missed: 0, is_complete: true }
    }
}

/// Drains for up to 40 s, in turns that are `step` apart. `beside` runs before each turn, with its number.
pub(super) fn drain(
    sink: &mut Node,
    step: Duration,
    handler_time: Duration,
    mut beside: impl FnMut(u32),
) -> Drained {
    sink.engine.drain(sink.now + s(40)).unwrap();
    let mut drained = Drained::default();
    for turn in 0..5_000 {
        beside(turn);
        arrive();
        sink.now += step;
        let mut has_stopped = false;
        let mut host = host_fn(|event, outbox| match event {
            Event::Published { .. } => {
                drained.handled += 1;
                spend(handler_time);
            }
            Event::Gap { missed, .. } => drained.missed += missed,
            Event::Stopped { .. } => {
                has_stopped = true;
                drained.is_complete = outbox.is_drain_complete();
            }
            _ => {}
        });
        let _ = sink.engine.turn_at(sink.now, &mut host);
        if has_stopped {
            return drained;
        }
    }
    panic!("the drain goes on: {drained:?}");
}

#[test]
#[ignore = "computes long"]
fn a_slow_subscriber_with_a_short_queue_handles_all_that_its_publisher_has_queued() {
    // The publisher queues more than 64 MiB.
    for is_numbered in [false, true] {
        let (mut source, mut sink) = connect(
            broadcast(publisher(is_numbered).with_queue(1_000, 200_000)),
            subscriber(is_numbered).with_queue(10, 200_000),
        );
        publish_many(&mut source, 1_000, 200_000);
        assert_eq!(drain(&mut sink, ms(10), ms(10), |_| _ = source.pass(ms(10))), Drained::whole(1_000));
    }
}

#[test]
fn the_marker_ends_the_stream_of_a_publisher_that_turns_rarely() {
    for (steps_per_turn, records) in [(2, 900), (20, 200)] {
        let (mut source, mut sink) = connect(direct(publisher(true)), subscriber(true));
        publish_many(&mut source, records, 50_000);
        let drained = drain(&mut sink, ms(50), ms(0), |turn| {
            if (turn + 1) % steps_per_turn == 0 {
                let _ = source.pass(ms(50) * steps_per_turn);
            }
        });
        assert_eq!(drained, Drained::whole(records));
    }
}

#[test]
fn beside_a_live_feed_a_drain_ends_within_a_second_and_without_a_gap() {
    for is_numbered in [false, true] {
        for is_direct in [false, true] {
            let start = if is_direct { direct } else { broadcast as fn(_) -> _ };
            let (mut source, mut sink) = connect(start(publisher(is_numbered)), subscriber(is_numbered));
            let began = sink.now;
            let drained = drain(&mut sink, ms(20), ms(0), |_| {
                publish_many(&mut source, 5, 10_000);
                // Without a marker, the counts of a beacon would show the records from after the cancel.
                if is_direct || !is_numbered {
                    source.engine.send_beacon(&channel()).unwrap();
                }
                settle(&mut [&mut source]);
            });
            assert!(drained.handled >= 50 && drained.missed == 0 && drained.is_complete, "{drained:?}");
            assert!(sink.now - began < s(1));
        }
    }
}

#[test]
fn without_a_marker_the_counts_that_come_after_the_cancel_still_show_earlier_drops() {
    let source = on(Transport::Libzmq, publisher(true).numbered().with_queue(2, 500_000));
    let (mut source, mut sink) = connect(source, subscriber(true).numbered().with_queue(2, 500_000));
    publish_many(&mut source, 100, 500_000);
    let drained = drain(&mut sink, ms(10), ms(0), |turn| {
        if turn % 15 == 0 && (15..=60).contains(&turn) {
            publish(&mut source, "tail", "keeps the stream from being quiet");
        }
        if turn > 75 {
            source.engine.send_beacon(&channel()).unwrap();
        }
        source.flush();
    });
    assert!(drained.missed > 0 && drained.handled + drained.missed == 104, "{drained:?}");
}

#[test]
fn a_slow_subscriber_that_drains_lets_its_publisher_finish_early() {
    for (publisher, subscriber) in numbered_ends() {
        let (mut source, mut sink) = connect(direct(publisher), subscriber);
        publish_many(&mut source, 400, 50_000);
        source.engine.drain(source.now + s(2)).unwrap();
        let drained = drain(&mut sink, ms(10), ms(10), |turn| {
            if turn > 30 {
                let _ = source.pass(ms(10));
            }
        });
        assert_eq!(drained, Drained::whole(400));
    }
}

#[test]
fn a_plain_publisher_that_the_cancel_has_silenced_gets_no_verdict() {
    let plain = context().socket(zmq::PUB).unwrap();
    plain.bind("tcp://127.0.0.1:*").unwrap();
    let at: Endpoint = plain.get_last_endpoint().unwrap().unwrap().parse().unwrap();
    claim(at.as_str());
    let (mut source, mut sink) = connect(direct(publisher(false)), subscriber(false).publisher(at));
    until(&mut [&mut sink], "ready", |nodes| {
        plain.send_multipart(["t", "x"], 0).unwrap();
        !nodes[0].inbox.events.is_empty()
    });
    // A second publisher has a backlog that keeps the drain going for 20 s.
    publish_many(&mut source, 200, 8);
    settle(&mut [&mut source]);
    let began = sink.now;
    let drained = drain(&mut sink, ms(100), ms(100), |_| _ = source.pass(ms(100)));
    assert!(drained.is_complete && sink.now - began > s(19), "{drained:?}");
    assert_eq!(sink.engine.snapshot().counters.lost_silence, 0);
}

#[test]
fn a_subscriber_that_leaves_its_queue_behind_makes_the_drain_of_the_publisher_incomplete() {
    let (mut source, sink) = connect(direct(publisher(true)), subscriber(true).with_queue(2, 500_000));
    publish_many(&mut source, 100, 500_000);
    source.engine.drain(source.now + s(40)).unwrap();
    drop(sink);
    pass_all(&mut [&mut source], s(1), ms(100));
    until(&mut [&mut source], "the stop", |nodes| !nodes[0].inbox.events.is_empty());
    assert!(source.engine.snapshot().counters.published_dropped > 0 && !source.engine.is_drain_complete());
}

#[test]
fn a_subscriber_without_filters_may_leave_ahead_of_the_output() {
    for has_cancelled in [false, true] {
        let (mut source, at) = direct(publisher(false));
        let mut raw = std::net::TcpStream::connect(wakeful_testkit::tls::address(&at)).unwrap();
        zmtp::shake_hands_with(&mut source, &mut raw, "SUB", b"").unwrap();
        raw.write_all(b"\x00\x02\x01t").unwrap();
        settle(&mut [&mut source]);
        // These are more than its socket takes, and fewer than the publisher's does.
        publish_many(&mut source, 30, 10_000);
        if has_cancelled {
            raw.write_all(b"\x00\x02\x00t").unwrap();
        }
        settle(&mut [&mut source]);
        source.engine.drain(source.now + s(40)).unwrap();
        raw.shutdown(std::net::Shutdown::Write).unwrap();
        settle(&mut [&mut source]);
        pass_all(&mut [&mut source], s(1), ms(100));
        assert_eq!(source.engine.is_drain_complete(), has_cancelled);
    }
}

/// The publisher may have closed by then. Any write would make its kernel discard what it still holds.
#[test]
fn a_subscriber_writes_nothing_when_it_becomes_ready() {
    let (raw, mut sink) = silent_raw_pair(subscriber(true).numbered());
    raw.0.set_nonblocking(true).unwrap();
    let written = |sink: &mut Node| {
        settle(&mut [sink]);
        let mut bytes = Vec::new();
        assert_eq!((&raw.0).read_to_end(&mut bytes).unwrap_err().kind(), ErrorKind::WouldBlock);
        bytes
    };
    assert!(!written(&mut sink).is_empty(), "the filters");
    raw.send(STATUS, &[&marker(1)]);
    raw.send(b"t", &[&records(0, 0, &["a"])]);
    hear(&mut sink, &["ready", "t=a"]);
    assert_eq!(written(&mut sink), b"");
}

#[test]
fn a_subscriber_that_dies_makes_the_drain_incomplete_unless_it_has_read_all_records() {
    for (is_numbered, has_read) in [(false, false), (true, false), (false, true), (true, true)] {
        let (mut source, at) =
            direct(if is_numbered { publisher(true).numbered() } else { publisher(false) });
        let mut raw = std::net::TcpStream::connect(wakeful_testkit::tls::address(&at)).unwrap();
        zmtp::shake_hands_with(&mut source, &mut raw, "SUB", b"").unwrap();
        raw.write_all(b"\x00\x02\x01t").unwrap();
        settle(&mut [&mut source]);
        publish_many(&mut source, 100, 10);
        source.engine.drain(source.now + s(40)).unwrap();
        pass_all(&mut [&mut source], s(1), ms(100));
        if has_read {
            raw.set_nonblocking(false).unwrap();
            assert!(raw.read_to_end(&mut Vec::new()).unwrap() > 1_000);
        }
        drop(raw);
        until(&mut [&mut source], "the stop", |nodes| !nodes[0].inbox.events.is_empty());
        assert_eq!(source.engine.is_drain_complete(), has_read);
    }
}

/// The cancel would make the kernel of that publisher discard what it still holds.
#[test]
fn the_last_records_of_a_publisher_that_has_gone_are_read_before_the_cancel() {
    let (mut source, mut sink) = connect(direct(publisher(false)), subscriber(false).with_queue(10, 2_000));
    publish_many(&mut source, 400, 2_000);
    drop(source.into_engine());
    assert_eq!(drain(&mut sink, ms(10), ms(10), |_| {}), Drained::whole(400));
}

#[test]
fn a_quiet_stream_ends_after_200_ms() {
    let (_source, mut sink) = connect(broadcast(publisher(false)), subscriber(false));
    let began = sink.now;
    assert_eq!(drain(&mut sink, ms(10), ms(0), |_| {}), Drained::whole(0));
    assert!(sink.now - began < ms(300));
}

#[test]
fn beside_a_live_feed_a_drain_with_a_short_deadline_is_complete() {
    let (mut source, mut sink) = connect(broadcast(publisher(false)), subscriber(false));
    sink.engine.drain(sink.now + ms(600)).unwrap();
    for _ in 0..30 {
        publish(&mut source, "t", "live");
        pass_all(&mut [&mut source, &mut sink], ms(20), ms(20));
    }
    assert!(sink.engine.is_drain_complete());
}

#[test]
fn a_full_queue_keeps_the_marker_which_tells_of_the_drops_before_it() {
    let (mut source, mut sink) = connect(
        direct(publisher(true).numbered().with_queue(2, 500_000)),
        subscriber(true).with_queue(2, 500_000),
    );
    publish_many(&mut source, 100, 500_000);
    let began = sink.now;
    let drained = drain(&mut sink, ms(50), ms(0), |turn| {
        if turn > 10 {
            settle(&mut [&mut source]);
        }
    });
    assert_eq!(drained.handled + source.engine.snapshot().counters.published_dropped, 100);
    assert!(!drained.is_complete && sink.now - began < s(5), "{drained:?}");
}

#[test]
fn on_an_agreed_connection_the_counts_of_those_drops_come_before_the_marker() {
    transport::pin(Transport::Direct);
    let (mut source, mut sink) = connect(direct(publisher(true).with_queue(2, 500_000)), subscriber(true));
    publish_many(&mut source, 100, 500_000);
    let drained = drain(&mut sink, ms(50), ms(0), |turn| {
        if turn > 10 {
            settle(&mut [&mut source]);
        }
    });
    let missed = source.engine.snapshot().counters.published_dropped;
    assert!(missed > 0);
    assert_eq!(drained, Drained { handled: 100 - missed, missed, is_complete: true });
}

#[test]
fn a_dropped_beacon_that_still_waits_for_other_subscribers_hides_no_drop_from_the_marker() {
    transport::pin(Transport::Direct);
    let builder = transport::builder_on(Transport::Direct, seeded()).strict_budget(true);
    let mut source = Node::of(builder.build().unwrap());
    let bound = source.engine.bind_publisher(publisher(true).numbered().queue_bytes_max(2 << 20)).unwrap();
    let at = Endpoint::try_from(&bound).unwrap();
    claim(at.as_str());
    let (mut source, mut sink) = connect((source, at.clone()), subscriber(true));
    // One strict step cannot write the beacon to all of these.
    let _others = [(); 8].map(|()| {
        let mut other = subscribe(unfiltered(true).filters_later(), &at);
        expect(&mut source, &mut other, &["ready"]);
        other
    });
    for _ in 0..3 {
        publish_many(&mut source, 40, 500_000);
        settle(&mut [&mut source]);
    }
    // Beacons and their counts may take a quarter of the queue. No count that it has taken reveals the drops behind these.
    (0..1_000).for_each(|_| source.engine.send_beacon(&channel()).unwrap());
    settle(&mut [&mut source]);
    publish_many(&mut source, 40, 500_000);
    settle(&mut [&mut source]);
    source.engine.send_beacon(&channel()).unwrap();
    source.flush();
    let drained = drain(&mut sink, ms(50), ms(0), |turn| {
        if turn == 10 {
            publish(&mut source, "tail", "finds room");
        }
        if turn >= 10 {
            settle(&mut [&mut source]);
        }
    });
    assert_eq!(drained.handled + source.engine.snapshot().counters.published_dropped, 161);
    assert!(!drained.is_complete, "{drained:?}");
}

#[test]
fn a_publisher_that_never_sends_its_marker_gets_a_verdict_and_the_drain_is_incomplete() {
    let (_frozen, mut sink) = connect(direct(publisher(true)), subscriber(true));
    assert_eq!(drain(&mut sink, ms(500), ms(0), |_| {}), Drained::default());
    assert_eq!(sink.engine.snapshot().counters.lost_silence, 1);
}

#[test]
fn a_subscriber_that_resumes_has_its_filters_again_and_learns_what_it_has_missed() {
    for (publisher, subscriber) in numbered_ends() {
        let (mut source, mut sink) = connect(direct(publisher), subscriber);
        publish(&mut source, "t", "before");
        expect(&mut source, &mut sink, &["t=before"]);
        sink.engine.drain(sink.now + s(40)).unwrap();
        pass_all(&mut [&mut sink], ms(300), ms(100));
        sink.engine.add_filter(&channel(), b"u").unwrap();
        settle(&mut [&mut source]);
        assert_eq!(source.engine.snapshot().subscribers[0].filters, 0);
        publish(&mut source, "t", "meanwhile");
        sink.engine.resume().unwrap();
        settle(&mut [&mut sink, &mut source]);
        publish(&mut source, "t", "after");
        publish(&mut source, "u", "new");
        expect(&mut source, &mut sink, &["t missed 1", "t=after", "u=new"]);
        assert_eq!(drain(&mut sink, ms(50), ms(0), |_| settle(&mut [&mut source])), Drained::whole(0));
    }
}

#[test]
fn the_filters_stay_without_a_deadline_and_while_a_request_is_open() {
    let (mut source, at) = direct(publisher(true));
    let (mut client, mut sink) = mesh_pair();
    sink.engine.subscribe(subscriber(true).publisher(at)).unwrap();
    expect(&mut source, &mut sink, &["ready"]);
    client.engine.request((&mesh(), &named("work")), &[b"?"], s(60)).unwrap();
    let token = next_token(&mut [&mut sink, &mut client]);
    for deadline in [None, Some(sink.now + s(40))] {
        sink.engine.drain(deadline).unwrap();
        pass_all(&mut [&mut sink, &mut source, &mut client], s(1), ms(250));
        publish(&mut source, "t", "still");
        expect(&mut source, &mut sink, &["t=still"]);
    }
    sink.engine.reply(token, &[b"!"]).unwrap();
    pass_all(&mut [&mut sink, &mut source, &mut client], s(1), ms(100));
    assert!(sink.engine.is_drain_complete());
}

const RETAINED: u64 = 5_000;

/// Returns a publisher and its subscriber, early in a replay over TCP.
pub(super) fn replaying(is_numbered: bool) -> (Node, Node) {
    replaying_from(publisher(is_numbered), subscriber(is_numbered))
}

/// Starts both ends, and returns them early in a replay that is larger than their new sockets.
fn replaying_from(publisher: Publisher, subscriber: Subscriber) -> (Node, Node) {
    let (mut source, at) = direct(publisher.retain_latest(1 << 30));
    let text = "x".repeat(3_000);
    (0..RETAINED).for_each(|topic| publish(&mut source, &format!("t{topic}"), &text));
    let mut sink = subscribe(subscriber.with_queue(10, 3_000), &at);
    step_until(&mut source, &mut sink, "ready", |sink| !sink.inbox.events.is_empty());
    (source, sink)
}

#[test]
fn a_publisher_that_drains_finishes_its_replay_or_counts_the_rest() {
    for is_numbered in [false, true] {
        for is_read_in_time in [false, true] {
            let (mut source, mut sink) = replaying(is_numbered);
            source.engine.drain(source.now + s(30)).unwrap();
            pass_all(&mut [&mut source], s(if is_read_in_time { 1 } else { 31 }), s(1));
            until(&mut [&mut sink, &mut source], "the end", |nodes| {
                matches!(nodes[0].inbox.events.last(), Some(OwnedEvent::PublisherLost { .. }))
                    && !nodes[1].inbox.events.is_empty()
            });
            let handled = count(&sink.events(), |it| matches!(it, OwnedEvent::Published { .. })) as u64;
            assert_eq!(handled + source.engine.snapshot().counters.published_dropped, RETAINED);
            assert_eq!(
                (handled == RETAINED, source.engine.is_drain_complete()),
                (is_read_in_time, is_read_in_time)
            );
        }
    }
}

#[test]
fn a_drain_gets_the_rest_of_a_replay() {
    // With markers, that also holds if the replay goes on only after the cancel.
    for (is_numbered, stalled_turns) in [(false, 0), (true, 0), (true, 1_000)] {
        let (mut source, mut sink) = replaying(is_numbered);
        let early = count(&sink.events(), |it| matches!(it, OwnedEvent::Published { .. })) as u64;
        let drained = drain(&mut sink, ms(1), ms(0), |turn| {
            if turn >= stalled_turns {
                settle(&mut [&mut source]);
            }
        });
        assert_eq!(drained, Drained::whole(RETAINED - early));
    }
}

#[test]
fn a_replay_does_not_keep_the_live_feed_of_a_draining_subscriber_going() {
    // A drain reads so quickly that a TCP buffer can grow to hold the whole replay. The buffer of a path cannot grow.
    let on_path = publisher_at(any_path(), true);
    let (mut source, mut sink) = replaying_from(on_path, subscriber(true));
    sink.engine.drain(sink.now + s(40)).unwrap();
    pass_all(&mut [&mut sink], s(1), ms(100));
    settle(&mut [&mut source]);
    let subscriber = &source.engine.snapshot().subscribers[0];
    assert!(subscriber.queued > 0 && subscriber.filters == 0, "{subscriber:?}");
}

#[test]
fn a_filter_that_a_drain_has_cancelled_ends_with_its_replay_unless_it_is_set_again() {
    for is_resumed in [false, true] {
        let (mut source, at) = direct(publisher(true).numbered().retain_latest(1 << 20));
        (0..300).for_each(|topic| publish(&mut source, &format!("t{topic}"), ""));
        let mut changes = vec![&b"\x01t"[..], b"\x01\x01ZLF1N\x00\x01", b"\x00t", b"\x00\x01ZLF1N\x00\x01"];
        changes.extend(is_resumed.then_some(&b"\x01t"[..]));
        let (_raw, seen) = read_to_marker(&mut source, &at, &changes);
        settle(&mut [&mut source]);
        assert_eq!(seen.len(), 301);
        assert_eq!(source.engine.snapshot().subscribers[0].filters, usize::from(is_resumed));
    }
}

/// Sends subscriptions from a plain socket. Returns it, with all messages up to the first marker.
fn read_to_marker(source: &mut Node, at: &Endpoint, changes: &[&[u8]]) -> (zmq::Socket, Vec<Vec<Vec<u8>>>) {
    let raw = context().socket(zmq::XSUB).unwrap();
    raw.connect(at.as_str()).unwrap();
    for message in changes {
        raw.send(*message, 0).unwrap();
    }
    let mut seen = Vec::new();
    until(&mut [source], "the marker", |_| {
        std::iter::from_fn(|| raw.recv_multipart(zmq::DONTWAIT).ok()).any(|frames| {
            let is_marker = frames[0] == STATUS;
            seen.push(frames);
            is_marker
        })
    });
    (raw, seen)
}

/// WIRE.md, "Markers".
#[test]
fn a_marker_names_its_change_and_follows_the_replay_for_it() {
    let (mut source, at) = direct(publisher(true).numbered().retain_latest(1 << 20).filters_max(1));
    (0..300).for_each(|topic| publish(&mut source, &format!("t{topic}"), ""));
    let changes = [&b"\x01\x01ZLF1N\x01\x02"[..], b"\x01t", b"\x00\x01ZLF1N\x01\x02"];
    let (_raw, seen) = read_to_marker(&mut source, &at, &changes);
    assert_eq!(seen.len(), 301);
    let envelope = &seen[300][1];
    assert_eq!((&envelope[..3], &envelope[15..]), (&b"ZN\x02"[..], &[0, 0, 2, 4][..]));
}

#[test]
fn a_drain_waits_for_a_publisher_that_has_sent_only_its_first_marker() {
    let (raw, mut sink) = silent_raw_pair(subscriber(true).numbered());
    raw.send(STATUS, &[&marker(1)]);
    let drained = drain(&mut sink, ms(100), ms(0), |turn| match turn {
        20 => raw.send(b"t", &[&records(0, 0, &["slow"])]),
        30 => raw.send(STATUS, &[&marker(2)]),
        _ => {}
    });
    assert_eq!(drained, Drained::whole(1));
}

/// A proxy passes each marker on to all its subscribers.
#[test]
fn the_marker_of_another_subscriber_does_not_make_a_drain_wait_for_one() {
    let (raw, mut sink) = raw_pair();
    raw.send(STATUS, &[&marker(1)]);
    assert_eq!(drain(&mut sink, ms(100), ms(0), |_| {}), Drained::whole(0));
}

#[test]
fn a_publisher_that_dies_after_its_marker_leaves_the_drain_complete() {
    let (raw, mut sink) = silent_raw_pair(subscriber(true).numbered());
    raw.send(STATUS, &[&marker(1)]);
    raw.send(b"t", &[&records(0, 0, &["slow"; 100])]);
    let drained = drain(&mut sink, ms(20), ms(20), |turn| match turn {
        60 => raw.send(STATUS, &[&marker(2)]),
        70 => raw.0.shutdown(std::net::Shutdown::Write).unwrap(),
        _ => {}
    });
    assert_eq!(drained, Drained::whole(100));
}
