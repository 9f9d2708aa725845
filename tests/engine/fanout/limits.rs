//! Limits on a publisher's records and on a subscriber's filters. A peer that exceeds a limit loses its
//! connection. No other peer is affected.

use std::io::Write;
use std::net::TcpStream;

use wakeful::{
    Endpoint, FILTER_BYTES_MAX, Failure, LostReason, MESSAGE_BYTES_MIN, OwnedEvent, Publisher, RejectReason,
    Secret, Silence, Subscriber,
};
use wakeful_testkit::fanout::{PAYLOAD, RawPublisher, RawSubscriber, Stage, TOPIC, publisher_node, ticks};
use wakeful_testkit::zmtp::{Trap, beside, connect, is_closed, large, record, shake_hands_with};
use wakeful_testkit::{Node, any, ms, s, settle, transport, until};

const LIMIT: usize = MESSAGE_BYTES_MIN as usize;

/// Creates a subscriber with the smallest size limit and two publishers. An empty filter lets all their
/// records through.
fn limited() -> Stage {
    let raws = vec![RawPublisher::new(), RawPublisher::new()];
    let options = Subscriber::new(ticks()).filter(b"").message_bytes_max(MESSAGE_BYTES_MIN);
    let options = raws.iter().fold(options, |options, raw| options.publisher(raw.endpoint.clone()));
    Stage::of(raws, options)
}

/// The limit applies to the topic and all parts together. A record with one byte more ends its publisher at
/// once. That publisher can become ready again. The other publisher may still send records up to the limit.
#[test]
fn a_record_above_the_limit_ends_its_publisher_alone_and_is_not_delivered() {
    let shapes: [&[usize]; 5] = [&[LIMIT], &[1, LIMIT - 1], &[LIMIT, 0, 0], &[0, LIMIT], &[LIMIT / 4; 4]];
    for shape in shapes {
        let mut stage = limited();
        let full: Vec<Vec<u8>> = shape.iter().map(|&length| vec![b't'; length]).collect();
        let full: Vec<&[u8]> = full.iter().map(Vec::as_slice).collect();
        stage.publish(0, &full);
        stage.publish(1, &full);
        assert_eq!(stage.published().len(), 2, "{shape:?}");
        stage.raws[0].send(&[&full[..], &[b"t"]].concat());
        stage.raws[0].send(&[b"behind"]);
        stage.until("lost", |stage| !stage.lost().is_empty());
        assert!(matches!(stage.lost()[..], [(_, 0, LostReason::Protocol)]), "{:?}", stage.lost());
        assert_eq!(stage.snapshot().counters.protocol_errors, 1);
        stage.publish(1, &full);
        stage.until_later(ms(5), "another socket", |stage| stage.raws[0].count(1, TOPIC) == 2);
        stage.publish(0, &full);
        assert_eq!(stage.published().len(), 4, "records of exactly the limit are delivered");
        assert_eq!((stage.lost().len(), stage.became_ready().len()), (1, 3));
    }
}

#[test]
fn a_record_above_the_limit_makes_no_publisher_ready() {
    let mut stage = limited();
    stage.raws[0].send(&[&[0; LIMIT + 1]]);
    stage.until("the attempt ended", |stage| !stage.diary.is_empty());
    assert!(matches!(stage.diary[..], [(_, OwnedEvent::Failed { failure: Failure::Protocol, .. })]));
}

#[test]
fn without_a_limit_a_record_and_its_topic_may_be_of_any_size() {
    let mut stage = Stage::ready(1, &[b"long"]);
    let topic = [b"long", &vec![b'g'; 4 << 20][..]].concat();
    let part = vec![7; 16 << 20];
    stage.publish(0, &[&topic, &part]);
    assert_eq!(stage.published(), [(0, vec![topic, part])]);
    assert_eq!(stage.lost(), []);
}

/// Creates a subscriber with a size limit, and a trap that is ready as a publisher. A second publisher sends
/// beacons.
fn heard(subscriber: Subscriber) -> (Stage, Trap, TcpStream) {
    let (trap, neighbour) = (Trap::new(), RawPublisher::new());
    let options = subscriber.filter(b"").message_bytes_max(MESSAGE_BYTES_MIN);
    let options = options.publisher(neighbour.endpoint.clone()).publisher(trap.endpoint.clone());
    let mut stage = Stage::of(vec![neighbour], options);
    stage.beats = vec![true];
    stage.beacon(0);
    let mut stream = trap.met(&mut stage.node);
    stream.write_all(&record(&[TOPIC, PAYLOAD])).unwrap();
    stage.until("ready", |stage| stage.became_ready().len() == 2);
    (stage, trap, stream)
}

/// libzmq closes the connection as soon as it reads such a frame's head. It does not wait for the claimed
/// bytes and allocates no memory for them.
#[test]
fn a_frame_that_claims_more_than_twice_the_limit_ends_its_publisher_at_once() {
    // A subscriber that may agree on numbering must also take a full envelope, which has 32 KiB.
    let default =
        [(32 << 10) + 1, 1 << 32, i64::MAX as u64, u64::MAX].map(|it| (Subscriber::new(ticks()), it));
    for (subscriber, claimed) in
        default.into_iter().chain([(Subscriber::new(ticks()).classic(), 2 * LIMIT as u64 + 1)])
    {
        let (mut stage, _trap, mut stream) = heard(subscriber);
        stream.write_all(&record(&[b"before"])).unwrap();
        stream.write_all(&large(0, claimed)).unwrap();
        stage.until("lost", |stage| !stage.lost().is_empty());
        let reason = if stage.node.is_direct() { LostReason::Protocol } else { LostReason::Transport };
        assert!(matches!(stage.lost()[..], [(_, 1, it)] if it == reason), "{claimed}: {:?}", stage.lost());
        assert_eq!(stage.published(), [(1, vec![b"before".to_vec()])]);
        assert!(is_closed(&mut stream) && stage.is_ready(0));
    }
}

/// A trickle within an unfinished record does not extend the deadline.
#[test]
fn a_record_that_is_never_finished_is_no_sign_of_life() {
    let (mut stage, _trap, mut stream) = heard(Subscriber::new(ticks()));
    let last = stage.elapsed();
    for second in 1..=14 {
        // The record's second part claims 100 bytes, and one byte arrives each second.
        let begin = [record(&[b"topic", b""])[..14].to_vec(), large(0, 100)].concat();
        stream.write_all(if second == 1 { &begin } else { b"x" }).unwrap();
        stage.follow(last + s(second));
    }
    stage.follow(last + s(20));
    assert_eq!(stage.lost(), [(last + s(15), 1, LostReason::Silence(Silence::NoRecord))]);
    assert!(stage.is_ready(0));
    assert_eq!(stage.published(), []);
}

/// A record has 256 frames at most. The engine cannot deliver a longer record whole, so such a record is a
/// protocol error of its publisher alone.
#[test]
fn a_record_of_more_than_256_frames_ends_its_publisher() {
    for frames in [257, 300, 100_000] {
        let mut stage = Stage::ready(2, &[b""]);
        stage.publish(0, &[&b"t"[..]; 256]);
        assert_eq!(stage.published()[0].1.len(), 256);
        stage.raws[0].send(&vec![&b"t"[..]; frames]);
        stage.until("lost", |stage| !stage.lost().is_empty());
        assert!(matches!(stage.lost()[..], [(_, 0, LostReason::Protocol)]), "{frames}");
        assert_eq!(stage.published().len(), 1);
        assert!(stage.is_ready(1));
    }
}

#[test]
fn the_longest_filter_works_like_any_other() {
    let longest = [b'f'; FILTER_BYTES_MAX];
    let mut stage = Stage::ready(1, &[&longest]);
    stage.publish(0, &[&longest, b"part"]);
    stage.publish(0, &[&[b'f'; FILTER_BYTES_MAX + 1]]);
    assert_eq!(stage.published().len(), 2);
    let mut outbox = stage.node.engine.outbox();
    assert_eq!(outbox.remove_filter(&ticks(), &longest), Ok(true));
    drop(outbox);
    stage.until("the publisher gets the removal", |stage| stage.raws[0].count(0, &longest) == 1);
}

/// Encodes a subscription to a filter of this length, as in ZMTP 3.0.
fn subscription(length: usize) -> Vec<u8> {
    record(&[&[&[1][..], &vec![b'f'; length]].concat()])
}

/// A publisher accepts filters of up to 128 bytes (`FILTER_BYTES_MAX`). A longer filter ends the connection
/// of its subscriber. Other subscribers still get their records.
#[test]
fn a_subscriber_with_a_filter_above_the_limit_is_disconnected_alone() {
    let (mut node, endpoint) = publisher_node();
    let healthy = RawSubscriber::new(&endpoint, &[b""], 1_000);
    healthy.join(&mut node, b"join");
    for length in [FILTER_BYTES_MAX + 100, 1 << 20, 16 << 20] {
        let mut stream = connect(&endpoint);
        shake_hands_with(&mut node, &mut stream, "SUB", b"").unwrap();
        // The publisher may close the connection before all bytes are written.
        let _ = beside(&mut node, || stream.write_all(&subscription(length)));
        assert!(beside(&mut node, || is_closed(&mut stream)), "{length}");
        beacon_comes(&mut node, &healthy);
    }
    let mut stream = connect(&endpoint);
    shake_hands_with(&mut node, &mut stream, "SUB", b"").unwrap();
    stream.write_all(&subscription(FILTER_BYTES_MAX)).unwrap();
    let topic = [b'f'; FILTER_BYTES_MAX];
    stream.set_nonblocking(true).unwrap();
    wakeful_testkit::until(&mut [&mut node], "a record for the longest filter", |nodes| {
        nodes[0].engine.outbox().publish(&ticks(), &topic, &[]).unwrap();
        stream.peek(&mut [0]).is_ok()
    });
}

/// Waits until the next beacon reaches the healthy subscriber.
fn beacon_comes(node: &mut Node, healthy: &RawSubscriber) {
    let _ = node.pass(s(5));
    healthy.up_to(&[TOPIC.to_vec(), PAYLOAD.to_vec()]);
}

#[test]
fn a_full_publisher_refuses_each_further_subscriber_until_one_leaves() {
    let pairs = transport::BOTH.into_iter().flat_map(|listens| transport::BOTH.map(|dials| (listens, dials)));
    for (pair, secret) in pairs.flat_map(|pair| [(pair, None), (pair, Secret::new("right").ok())]) {
        transport::pin(pair.0);
        let (mut source, publisher) = (Node::new(), Publisher::new(ticks(), any()).subscribers_max(2));
        let publisher = secret.iter().cloned().fold(publisher, Publisher::secret);
        let at = Endpoint::try_from(&source.engine.bind_publisher(publisher).unwrap()).unwrap();
        transport::pin(pair.1);
        let mut sinks: Vec<Node> = (0..12).map(|_| Node::new()).collect();
        for sink in &mut sinks {
            let subscriber = Subscriber::new(ticks()).filters_later().publisher(at.clone());
            sink.engine.subscribe(secret.iter().cloned().fold(subscriber, Subscriber::secret)).unwrap();
        }
        let is_ready = |node: &Node| node.engine.snapshot().topologies[0].ready == 1;
        let is_refused = |node: &Node| {
            let full = Failure::Refused(RejectReason::ResourceLimit);
            matches!(node.inbox.events[..], [OwnedEvent::Failed { failure, .. }] if failure == full)
        };
        until(&mut [&mut source].into_iter().chain(&mut sinks).collect::<Vec<_>>(), "all answers", |nodes| {
            nodes[0].engine.send_beacon(&ticks()).unwrap();
            nodes[1..].iter().all(|node| is_ready(node) || is_refused(node))
                && nodes[0].engine.snapshot().counters.refused >= 10
        });
        assert_eq!(sinks.iter().filter(|node| is_ready(node)).count(), 2, "{pair:?}");
        let counters = source.engine.snapshot().counters;
        assert_eq!((counters.refused, counters.secrets_refused), (10, 0), "{pair:?}");
        settle(&mut [&mut source].into_iter().chain(&mut sinks).collect::<Vec<_>>());
        assert_eq!(source.engine.snapshot().topologies[0].ready, 2, "{pair:?}");

        sinks.sort_by_key(is_ready);
        drop(sinks.pop().map(Node::into_engine));
        until(&mut [&mut source, &mut sinks[0]], "the free place", |nodes| {
            nodes[0].engine.send_beacon(&ticks()).unwrap();
            nodes[1].now += ms(5);
            is_ready(nodes[1])
        });
    }
}
