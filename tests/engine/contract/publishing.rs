//! Contract §4 and contract §10, "Fanout": the bytes that a publisher sends, as a plain SUB socket receives them.

use std::time::Duration;

use wakeful::{Endpoint, OwnedEvent, RegisterError, SendError, Subscriber};
use wakeful_testkit::fanout::{PAYLOAD, RawSubscriber, Record, TOPIC, publisher_node, ticks};
use wakeful_testkit::{Node, ms, s};

/// Creates a publisher and a plain subscriber to everything, whose subscription has taken effect.
fn publisher() -> (Node, Endpoint, RawSubscriber) {
    let (mut node, endpoint) = publisher_node();
    let subscriber = RawSubscriber::new(&endpoint, &[b""], 1_000);
    subscriber.join(&mut node, b"join");
    (node, endpoint, subscriber)
}

/// Publishes an end mark and returns every record that was sent before it.
fn sent(node: &mut Node, subscriber: &RawSubscriber) -> Vec<Record> {
    node.engine.outbox().publish(&ticks(), b"end", &[]).unwrap();
    node.flush();
    subscriber.up_to(&[b"end".to_vec()])
}

fn beacon() -> Record {
    vec![TOPIC.to_vec(), PAYLOAD.to_vec()]
}

/// The beacon has exactly two frames. The publisher sends it in the turn at each grid point of 5 s, although
/// the application publishes all the time. (Fanout 2)
#[test]
fn a_beacon_of_exactly_two_frames_goes_out_every_5_s_during_traffic() {
    let (mut node, _, subscriber) = publisher();
    let began = node.now;
    let mut story: Vec<(Duration, Record)> = Vec::new();
    for step in 1..=170 {
        // The engine is turned every 97 ms, and whenever it is due in between.
        let end = began + ms(97) * step;
        while node.now < end {
            node.now = node.engine.next_due().unwrap().at.min(end);
            let _ = node.turn();
            let at = node.now - began;
            story.extend(sent(&mut node, &subscriber).into_iter().map(|record| (at, record)));
        }
    }
    assert_eq!(story, [5, 10, 15].map(|second| (s(second), beacon())));
}

/// Without application traffic, a beacon goes out every 5 s, too. (Fanout 2; contract §4)
#[test]
fn a_beacon_goes_out_every_5_s_without_any_traffic() {
    let (mut node, _, subscriber) = publisher();
    let end = node.now + s(60);
    while let Some(due) = node.engine.next_due().map(|due| due.at).filter(|at| *at <= end) {
        node.now = due;
        let _ = node.turn();
    }
    assert_eq!(sent(&mut node, &subscriber), vec![beacon(); 12]);
}

#[test]
fn a_beacon_that_the_host_asks_for_leaves_at_once_and_does_not_move_the_grid() {
    let (mut node, _, subscriber) = publisher();
    let _ = node.pass(s(2));
    node.engine.send_beacon(&ticks()).unwrap();
    assert_eq!(sent(&mut node, &subscriber), [beacon()]);
    let _ = node.pass(s(3));
    assert_eq!(sent(&mut node, &subscriber), [beacon()]);
    assert_eq!(node.engine.send_beacon(&"other".parse().unwrap()), Err(SendError::UnknownChannel));
    node.engine.stop(&mut node.inbox);
    assert_eq!(node.engine.send_beacon(&ticks()), Err(SendError::ShuttingDown));
}

/// A grid point that passed without a turn is skipped. The grid does not move (contract §2). (Fanout 2; contract §2)
#[test]
fn missed_beacons_are_not_sent_later() {
    let (mut node, _, subscriber) = publisher();
    let _ = node.pass(s(17));
    assert_eq!(sent(&mut node, &subscriber), [beacon()]);
    let _ = node.pass(ms(2_999));
    assert_eq!(sent(&mut node, &subscriber), Vec::<Record>::new());
    let _ = node.pass(ms(1));
    assert_eq!(sent(&mut node, &subscriber), [beacon()]);
}

/// Publishing, adding a filter and registering refuse exactly the reserved topic. A refused call changes
/// nothing. (Fanout 3; contract §4)
#[test]
fn calls_refuse_the_reserved_topic_as_an_argument() {
    let (mut node, _, subscriber) = publisher();
    for parts in [&[][..], &[PAYLOAD], &[b"x", b"y"]] {
        assert_eq!(node.engine.outbox().publish(&ticks(), TOPIC, parts), Err(SendError::ReservedTopic));
    }
    assert_eq!(sent(&mut node, &subscriber), Vec::<Record>::new());

    let refused = node.engine.subscribe(Subscriber::new(ticks()).filter(b"a").filter(TOPIC));
    assert_eq!(refused, Err(RegisterError::ReservedTopic));
    node.engine.subscribe(Subscriber::new(ticks()).filters_later()).unwrap();
    let mut outbox = node.engine.outbox();
    assert_eq!(outbox.add_filter(&ticks(), TOPIC), Err(RegisterError::ReservedTopic));
    assert_eq!(outbox.remove_filter(&ticks(), TOPIC), Err(RegisterError::ReservedTopic));
}

/// Every other topic is free: the empty one, and any that only begins with the reserved bytes. (Fanout 3; contract §4)
#[test]
fn every_other_topic_can_be_published() {
    let (mut node, _, subscriber) = publisher();
    let topics = [&b""[..], &TOPIC[..4], b"\x01ZLF1 ", b"\x01ZLF1\x00", b"\x01ZLF2", b"\x01ZLF1ZF\x01\x01"];
    for topic in topics {
        node.engine.outbox().publish(&ticks(), topic, &[PAYLOAD]).unwrap();
    }
    let expected = topics.map(|topic| vec![topic.to_vec(), PAYLOAD.to_vec()]);
    assert_eq!(sent(&mut node, &subscriber), expected);
}

/// A record can have 0 to 254 parts after its topic. A call with more is refused. (Fanout 3)
#[test]
fn a_record_carries_0_to_254_parts() {
    let (mut node, _, subscriber) = publisher();
    for count in [0, 1, 254] {
        node.engine.outbox().publish(&ticks(), b"t", &vec![&b"p"[..]; count]).unwrap();
        assert_eq!(sent(&mut node, &subscriber)[0].len(), 1 + count);
    }
    let refused = node.engine.outbox().publish(&ticks(), b"t", &[&b"p"[..]; 255]);
    assert_eq!(refused, Err(SendError::TooManyParts { parts: 255 }));
    assert_eq!(sent(&mut node, &subscriber), Vec::<Record>::new());
}

/// A publisher ignores everything that a subscriber sends. The host gets no event. (Fanout 2)
#[test]
fn a_publisher_ignores_what_its_subscribers_send() {
    let (mut node, endpoint, subscriber) = publisher();
    let chatter = wakeful_testkit::context().socket(zmq::XSUB).unwrap();
    chatter.set_linger(0).unwrap();
    wakeful_testkit::raw::dial(&chatter, &endpoint);
    for said in [&b"\x01"[..], b"\x02hello", b"ZM\x01\x05\x00", b""] {
        chatter.send(said, 0).unwrap();
    }
    // A record that comes back shows that the publisher has read the subscription. So the publisher has also
    // read everything that was sent before the subscription.
    let mut number = 0_u32;
    wakeful_testkit::until(&mut [&mut node], "the chatter gets a record", |nodes| {
        number += 1;
        nodes[0].engine.outbox().publish(&ticks(), b"t", &[&number.to_be_bytes()]).unwrap();
        chatter.poll(zmq::POLLIN, 0) == Ok(1)
    });
    assert!(node.events().is_empty());
    assert_eq!(sent(&mut node, &subscriber).len() as u32, number);
    assert_eq!(node.engine.snapshot().counters, wakeful::Counters::default());
}

/// Neither an absent subscriber nor one with full queues blocks the publisher. The other subscribers lose no
/// record. (Fanout 2; contract §4)
#[test]
fn a_full_or_absent_subscriber_never_blocks_a_publish() {
    let (mut node, endpoint) = publisher_node();
    for _ in 0..3_000 {
        node.engine.outbox().publish(&ticks(), b"nobody", &[b"hears"]).unwrap();
    }
    let full = RawSubscriber::new(&endpoint, &[b"f"], 1);
    let healthy = RawSubscriber::new(&endpoint, &[b""], 1_000);
    full.join(&mut node, b"full");
    healthy.join(&mut node, b"join");
    let body = vec![0; 16_384];
    for round in 0..100 {
        for _ in 0..20 {
            node.engine.outbox().publish(&ticks(), b"flood", &[&body]).unwrap();
        }
        let _ = node.pass(ms(50));
        assert_eq!(
            sent(&mut node, &healthy).iter().filter(|record| record[0] == b"flood").count(),
            20,
            "round {round}"
        );
    }
    let mut kept = 0;
    while full.take().is_some() {
        kept += 1;
    }
    assert!(kept < 2_000, "the full subscriber must lose records, but has {kept}");
    assert!(node.events().iter().all(|event| !matches!(event, OwnedEvent::PublisherLost { .. })));
}
