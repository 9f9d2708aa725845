//! Classic fanout with engines on both ends, over real loopback sockets in virtual time (contract §4).

use wakeful::*;
use wakeful_testkit::fanout::{publisher_node, ticks};
use wakeful_testkit::*;

fn subscriber(endpoints: &[&Endpoint], filters: &[&[u8]]) -> Node {
    let mut node = Node::new();
    let mut options = Subscriber::new(ticks()).filters_later();
    for endpoint in endpoints {
        options = options.publisher((*endpoint).clone());
    }
    for filter in filters {
        options = options.filter(filter);
    }
    node.engine.subscribe(options).unwrap();
    node
}

/// A subscriber's events: readiness by endpoint, losses with their reasons, and records by topic.
#[derive(Debug, Default, PartialEq)]
struct Heard {
    ready: Vec<Endpoint>,
    lost: Vec<(Endpoint, LostReason)>,
    topics: Vec<Vec<u8>>,
    other: Vec<OwnedEvent>,
}

fn heard(node: &mut Node) -> Heard {
    let mut heard = Heard::default();
    for event in node.events() {
        match event {
            OwnedEvent::PublisherReady { publisher } => heard.ready.push(publisher.endpoint().clone()),
            OwnedEvent::PublisherLost { publisher, reason } => {
                heard.lost.push((publisher.endpoint().clone(), reason));
            }
            OwnedEvent::Published { topic, .. } => heard.topics.push(topic),
            other => heard.other.push(other),
        }
    }
    heard
}

fn is_ready(node: &Node) -> bool {
    node.engine.snapshot().intents.iter().all(|intent| intent.state == RouteState::Ready)
}

/// Lets virtual time pass for the publisher until its next beacon makes it ready at the subscriber.
fn ready(publisher: &mut Node, subscriber: &mut Node) {
    until(&mut [subscriber, publisher], "ready", |nodes| {
        nodes[1].now += ms(100);
        is_ready(nodes[0])
    });
}

#[test]
fn the_first_beacon_makes_a_publisher_ready_and_only_topics_that_match_a_filter_arrive() {
    let (mut publisher, endpoint) = publisher_node();
    let mut subscriber = subscriber(&[&endpoint], &[b"EUR"]);
    ready(&mut publisher, &mut subscriber);
    assert_eq!(heard(&mut subscriber), Heard { ready: vec![endpoint], ..Heard::default() });
    for topic in [&b"EURUSD"[..], b"USDJPY", b"EUR", b"\x01ZLF1 longer", b"E"] {
        publisher.engine.outbox().publish(&ticks(), topic, &[b"1.1"]).unwrap();
    }
    let mut topics = Vec::new();
    until(&mut [&mut subscriber, &mut publisher], "two records", |nodes| {
        topics.extend(heard(nodes[0]).topics);
        topics.len() == 2
    });
    settle(&mut [&mut subscriber, &mut publisher]);
    assert_eq!(topics, vec![b"EURUSD".to_vec(), b"EUR".to_vec()]);
    assert_eq!(
        subscriber.engine.snapshot().counters.unsubscribed,
        1,
        "the beacon's filter also matches the longer topic"
    );
}

#[test]
fn a_publisher_that_goes_silent_is_lost_at_15_s_and_the_other_stays() {
    let (mut silent, silent_endpoint) = publisher_node();
    let (mut alive, alive_endpoint) = publisher_node();
    let mut subscriber = subscriber(&[&silent_endpoint, &alive_endpoint], &[]);
    until(&mut [&mut subscriber, &mut silent, &mut alive], "both ready", |nodes| {
        nodes[1].now += ms(100);
        nodes[2].now += ms(100);
        is_ready(nodes[0])
    });
    heard(&mut subscriber);
    let mut story = Vec::new();
    for second in 1..=17 {
        let _ = subscriber.pass(s(1));
        let _ = alive.pass(s(1));
        settle(&mut [&mut subscriber, &mut alive]);
        story.extend(heard(&mut subscriber).lost.into_iter().map(|lost| (second, lost)));
    }
    assert_eq!(story, vec![(16, (silent_endpoint, LostReason::Silence(Silence::NoRecord)))]);
    drop(silent);
}

#[test]
fn a_closed_publisher_is_lost_at_once_and_ready_again_when_it_returns() {
    let (mut publisher, endpoint) = publisher_node();
    let mut subscriber = subscriber(&[&endpoint], &[b""]);
    ready(&mut publisher, &mut subscriber);
    heard(&mut subscriber);
    // Only a subscriber that has agreed on numbering gets the notice of the stop.
    let is_agreed = publisher.is_direct() && subscriber.is_direct();
    drop(publisher);
    let mut lost = Vec::new();
    until(&mut [&mut subscriber], "lost", |nodes| {
        lost.extend(heard(nodes[0]).lost);
        !lost.is_empty()
    });
    assert_eq!(
        lost,
        vec![(endpoint.clone(), if is_agreed { LostReason::Orderly } else { LostReason::Transport })]
    );
    let mut again = Node::new();
    again.engine.bind_publisher(Publisher::new(ticks(), endpoint.as_str().parse().unwrap())).unwrap();
    until(&mut [&mut subscriber, &mut again], "ready again", |nodes| {
        nodes[0].now += ms(100);
        nodes[1].now += ms(100);
        is_ready(nodes[0])
    });
}

#[test]
fn the_only_record_of_a_publisher_arrives_although_its_connection_has_ended_before_the_next_turn() {
    let mut raw = wakeful_testkit::fanout::RawPublisher::new();
    let at = raw.endpoint.clone();
    let mut node = subscriber(&[&at], &[b"t"]);
    raw.subscribed(&mut node, 1, ms(0));
    raw.send(&[b"t", b"only"]);
    raw.close();
    arrive();
    until(&mut [&mut node], "the end", |nodes| nodes[0].engine.snapshot().intents[0].last_failure.is_some());
    let heard = heard(&mut node);
    assert_eq!((heard.topics, heard.lost), (vec![b"t".to_vec()], vec![(at, LostReason::Transport)]));
}
