//! Contract §10, "Fanout", lines 1 to 3, and the clause of "Failure isolation" about a publisher's silence.

use wakeful::{
    Counters, Endpoint, HostState, LostReason, OwnedEvent, Publisher, RouteState, SendError, Silence,
    Subscriber,
};
use wakeful_testkit::raw::Raw;
use wakeful_testkit::scene::{receive, turn_when_due};
use wakeful_testkit::{Node, channel, s, until};

const TOPIC: [u8; 5] = [0x01, 0x5A, 0x4C, 0x46, 0x31];
const PAYLOAD: [u8; 4] = [0x5A, 0x46, 0x01, 0x01];

/// Creates an engine that subscribes to all of these publishers. Each publisher has received the filters and
/// sent nothing yet.
fn subscriber(publishers: &mut [Raw]) -> Node {
    let options = Subscriber::new(channel()).filter(b"news");
    let options = publishers.iter().fold(options, |options, raw| options.publisher(raw.endpoint.clone()));
    let mut node = Node::new();
    node.engine.subscribe(options).unwrap();
    until(&mut [&mut node], "both filters at each publisher", |_| {
        publishers.iter_mut().all(|raw| {
            raw.poll();
            raw.seen.len() == 2
        })
    });
    for raw in publishers {
        raw.seen.clear();
    }
    node
}

/// Creates two publishers that a first beacon has made ready.
fn two_publishers() -> ([Raw; 2], Node) {
    let mut publishers = [Raw::publisher(), Raw::publisher()];
    let mut node = subscriber(&mut publishers);
    for raw in &publishers {
        raw.send(&TOPIC, &[&PAYLOAD]);
    }
    until(&mut [&mut node], "both ready", |nodes| states(nodes[0]) == [RouteState::Ready; 2]);
    node.events();
    (publishers, node)
}

fn states(node: &Node) -> Vec<RouteState> {
    node.engine.snapshot().intents.iter().map(|intent| intent.state).collect()
}

/// Lists the publishers lost since the last call, with the reasons. Panics on any other event.
#[track_caller]
fn lost(node: &mut Node) -> Vec<(Endpoint, LostReason)> {
    let lost = node.events().into_iter().map(|event| match event {
        OwnedEvent::PublisherLost { publisher, reason } => (publisher.endpoint().clone(), reason),
        other => panic!("{other:?}"),
    });
    lost.collect()
}

/// Each publisher has its own connection. The end of one closes only that connection. (Fanout 1)
#[test]
fn the_end_of_one_publisher_closes_no_other_connection() {
    let (mut publishers, mut node) = two_publishers();
    publishers[0].send(&TOPIC, &[b"wrong"]);
    until(&mut [&mut node], "the first publisher's transport closes", |_| {
        publishers.iter_mut().for_each(Raw::poll);
        publishers[0].disconnected == 1
    });
    assert_eq!((publishers[1].accepted, publishers[1].disconnected), (1, 0));
}

/// A connected publisher is not ready. Its first record makes it ready: an application record, a beacon, or a
/// record that no filter matches. (Fanout 1)
#[test]
fn a_publisher_is_ready_with_its_first_record() {
    let longer = [&TOPIC[..], b"!"].concat();
    let firsts: [(&[u8], &[u8]); 3] = [(b"news", b"of today"), (&TOPIC, &PAYLOAD), (&longer, b"")];
    for (topic, payload) in firsts {
        let mut publishers = [Raw::publisher()];
        let mut node = subscriber(&mut publishers);
        for _ in 0..19 {
            let _ = node.pass(s(1));
        }
        assert_eq!(states(&node), [RouteState::Connecting], "connected, without a record yet");
        assert_eq!(node.events(), []);
        publishers[0].send(topic, &[payload]);
        until(&mut [&mut node], "ready", |nodes| states(nodes[0]) == [RouteState::Ready]);
        assert!(matches!(node.events()[0], OwnedEvent::PublisherReady { .. }));
    }
}

/// A publisher's beacon has exactly two frames, `01 5A 4C 46 31` and `5A 46 01 01`. The publisher sends it
/// every 5 s, with application traffic or without. (Fanout 2)
#[test]
fn the_beacon_has_two_frames_of_fixed_bytes_every_5_s() {
    let mut node = Node::new();
    let bind = "tcp://127.0.0.1:0".parse().unwrap();
    let bound = node.engine.bind_publisher(Publisher::new(channel(), bind)).unwrap();
    let mut raw = Raw::subscriber(&Endpoint::try_from(&bound).unwrap());
    // libzmq drops records until the subscription has arrived. The first record shows that it has.
    until(&mut [&mut node], "the subscription", |nodes| {
        nodes[0].engine.outbox().publish(&channel(), b"first", &[]).unwrap();
        raw.poll();
        !raw.seen.is_empty()
    });
    let began = node.now;
    for second in 1..=17 {
        node.now = began + s(second);
        let _ = node.turn();
        for _ in 0..3 {
            node.engine.outbox().publish(&channel(), b"news", &[b"of today"]).unwrap();
        }
        // The grid points are 5, 10 and 15 s.
        assert_eq!(beacons_until_a_mark(&mut raw, &mut node), usize::from(second % 5 == 0), "{second} s");
    }
    for second in 18..=32 {
        node.now = began + s(second);
        let _ = node.turn();
    }
    assert_eq!(beacons_until_a_mark(&mut raw, &mut node), 3, "at 20, 25 and 30 s, with nothing published");
}

/// Publishes a mark and counts the beacons that the subscriber received before it.
fn beacons_until_a_mark(raw: &mut Raw, node: &mut Node) -> usize {
    node.engine.outbox().publish(&channel(), b"mark", &[]).unwrap();
    until(&mut [node], "the mark", |_| {
        raw.poll();
        raw.seen.last().is_some_and(|seen| seen.frames == [b"mark"])
    });
    let mut beacons: Vec<_> = raw.seen.drain(..).map(|seen| seen.frames).collect();
    beacons.retain(|frames| frames[0] == TOPIC);
    assert!(beacons.iter().all(|frames| *frames == [TOPIC.to_vec(), PAYLOAD.to_vec()]), "{beacons:?}");
    beacons.len()
}

/// A beacon causes no answer, no event and no count. It only moves the deadline. (Fanout 2)
#[test]
fn a_beacon_is_neither_answered_nor_delivered_nor_counted() {
    let (mut publishers, mut node) = two_publishers();
    for _ in 0..20 {
        // Without beacons, both publishers would be lost at 15 s.
        let _ = node.pass(s(1));
        for raw in &publishers {
            raw.send(&TOPIC, &[&PAYLOAD]);
        }
        receive(&mut node, 2);
    }
    assert_eq!(states(&node), [RouteState::Ready; 2]);
    assert_eq!(node.events(), []);
    let snapshot = node.engine.snapshot();
    assert_eq!((snapshot.counters, snapshot.connections.len()), (Counters::default(), 0));
    for raw in &mut publishers {
        raw.poll();
        assert_eq!(raw.seen, []);
    }
}

/// An application cannot publish exactly the reserved topic. Shorter and longer topics with the same bytes
/// are free. (Fanout 3; contract §4)
#[test]
fn no_application_can_publish_the_reserved_topic() {
    let mut node = Node::new();
    let bind = "tcp://127.0.0.1:0".parse().unwrap();
    node.engine.bind_publisher(Publisher::new(channel(), bind)).unwrap();
    let mut publish = |topic: &[u8]| node.engine.outbox().publish(&channel(), topic, &[&PAYLOAD]);
    assert_eq!(publish(&TOPIC), Err(SendError::ReservedTopic));
    assert_eq!(publish(&[&TOPIC[..], b"!"].concat()), Ok(()));
    assert_eq!(publish(&TOPIC[..4]), Ok(()));
}

/// The reserved topic with another payload or frame count ends only that publisher, at once. The host gets no
/// record. (Fanout 3)
#[test]
fn a_malformed_beacon_ends_only_its_publisher() {
    let malformed: [&[&[u8]]; 4] = [&[], &[b"\x5A\x46\x01\x02"], &[b""], &[&PAYLOAD, b"more"]];
    for parts in malformed {
        let (publishers, mut node) = two_publishers();
        publishers[0].send(&TOPIC, parts);
        let mut ends = Vec::new();
        until(&mut [&mut node], "the publisher is lost", |nodes| {
            ends.extend(lost(nodes[0]));
            !ends.is_empty()
        });
        assert_eq!(ends, [(publishers[0].endpoint.clone(), LostReason::Protocol)]);
        assert_eq!(states(&node), [RouteState::Reconnecting, RouteState::Ready]);
    }
}

/// A silent publisher is lost after exactly 15 s. The other publisher stays ready, and the host's state does
/// not change. (Failure isolation 1)
#[test]
fn one_publishers_silence_does_not_affect_the_other() {
    let (publishers, mut node) = two_publishers();
    let began = node.now;
    for second in 1..=16 {
        publishers[1].send(b"news", &[b"of today"]);
        until(&mut [&mut node], "the record", |nodes| {
            let events = nodes[0].events();
            assert!(events.iter().all(|event| matches!(event, OwnedEvent::Published { .. })), "{events:?}");
            !events.is_empty()
        });
        let end = began + s(second);
        while !turn_when_due(&mut node, end) {
            for (endpoint, reason) in lost(&mut node) {
                let silent = LostReason::Silence(Silence::NoRecord);
                assert_eq!((endpoint, reason), (publishers[0].endpoint.clone(), silent));
                assert_eq!((second, node.now - began), (15, s(15)));
            }
        }
    }
    assert_eq!(states(&node), [RouteState::Reconnecting, RouteState::Ready]);
    assert_eq!(node.engine.snapshot().host, HostState::Serving);
}
