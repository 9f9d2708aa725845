//! A draining subscriber gets the retained records that it lacks. Any other cancel ends a replay at once.

use wakeful::OwnedEvent;
use wakeful_testkit::fanout::WithQueue;
use wakeful_testkit::mesh::count;
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::{Node, channel, context, ms, s, settle, until};

use super::stream_ends::{Drained, connect, direct, drain, replaying};
use super::{publish, publish_together, publisher, subscribe, subscriber};

fn take_records(sink: &mut Node) -> u64 {
    count(&sink.events(), |it| matches!(it, OwnedEvent::Published { .. })) as u64
}

#[test]
#[ignore = "computes long"]
fn a_replay_over_a_slow_link_outlasts_the_cancel() {
    /// What 10 Mbit/s carry in one turn of 10 ms.
    const BYTES_PER_TURN: usize = 12_500;
    for is_numbered in [false, true] {
        let (mut source, at) = direct(publisher(is_numbered).retain_latest(1 << 30));
        (0..2_000).for_each(|topic| publish(&mut source, &format!("t{topic}"), &"x".repeat(1_000)));
        let link = Proxy::to(&at);
        link.throttle();
        let mut sink = subscribe(subscriber(is_numbered), &link.endpoint);
        until(&mut [&mut sink, &mut source], "ready", |nodes| {
            if link.is_spent() {
                link.allow(1_000);
            }
            !nodes[0].inbox.events.is_empty()
        });
        let early = take_records(&mut sink);
        let drained = drain(&mut sink, ms(10), ms(2), |_| {
            link.allow(BYTES_PER_TURN);
            settle(&mut [&mut source]);
        });
        assert_eq!(drained, Drained::whole(2_000 - early));
    }
}

#[test]
fn the_topics_that_a_burst_has_dropped_all_arrive_from_a_publisher_that_turns_at_10_hz() {
    const TOPICS: u64 = 100_000;
    // The burst overflows this queue, in which the counts of all topics still leave room for a beacon.
    for is_numbered in [false, true] {
        let source = direct(publisher(is_numbered).retain_latest(1 << 30).with_queue(5_000, 200));
        let (mut source, mut sink) = connect(source, subscriber(is_numbered));
        let topics: Vec<_> = (0..TOPICS).map(|topic| format!("t{topic}")).collect();
        let text = "x".repeat(200);
        publish_together(&mut source, topics.iter().map(|topic| (topic.as_str(), &text)));
        let mut early = 0;
        // The beacon after 5 s lets the publisher forget that it has dropped records.
        for second in 0..7 {
            let _ = (source.pass(s(1)), sink.pass(s(1)));
            if second % 3 == 0 {
                settle(&mut [&mut sink]);
            }
            early += take_records(&mut sink);
        }
        assert!(early < TOPICS);
        let drained = drain(&mut sink, ms(10), ms(0), |turn| {
            if turn % 10 == 0 {
                let _ = source.pass(ms(100));
            }
        });
        // The counts before that beacon may have found room in the queue. They report the dropped records that they have overtaken.
        let missed = drained.missed.min(if is_numbered { TOPICS - early } else { 0 });
        assert_eq!(drained, Drained { missed, ..Drained::whole(TOPICS - early) });
    }
}

#[test]
fn remove_filter_ends_a_replay_at_once() {
    for is_numbered in [false, true] {
        let (mut source, mut sink) = replaying(is_numbered);
        sink.engine.remove_filter(&channel(), b"t").unwrap();
        sink.flush();
        settle(&mut [&mut source]);
        let subscriber = &source.engine.snapshot().subscribers[0];
        assert!(subscriber.filters == 0 && subscriber.queued < 100, "{subscriber:?}");
        settle(&mut [&mut source, &mut sink]);
        assert!(sink.engine.snapshot().counters.unsubscribed < 2_500);
    }
}

#[test]
fn so_does_the_cancel_of_a_plain_socket() {
    let (mut source, at) = direct(publisher(false).retain_latest(1 << 30));
    (0..5_000).for_each(|topic| publish(&mut source, &format!("t{topic}"), &"x".repeat(3_000)));
    let plain = context().socket(zmq::XSUB).unwrap();
    plain.set_rcvhwm(10).unwrap();
    plain.connect(wakeful_testkit::tls::through(&at).as_str()).unwrap();
    for message in [b"\x01t", b"\x00t"] {
        plain.send(&message[..], 0).unwrap();
        settle(&mut [&mut source]);
    }
    let mut records = 0;
    wakeful_testkit::fill_by(|| {
        let _ = source.turn();
        let more = std::iter::from_fn(|| plain.recv_multipart(zmq::DONTWAIT).ok()).count();
        records += more;
        more
    });
    assert!((1..2_500).contains(&records), "{records}");
}

#[test]
fn a_classic_subscriber_with_all_allowed_filters_can_drain() {
    let source = direct(publisher(false).filters_max(1).retain_latest(1 << 20));
    let (mut source, mut sink) = connect(source, subscriber(false));
    publish(&mut source, "t", "a");
    assert_eq!(drain(&mut sink, ms(50), ms(0), |_| settle(&mut [&mut source])), Drained::whole(1));
    assert_eq!(source.engine.snapshot().counters.protocol_errors, 0);
}
