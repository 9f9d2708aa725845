//! Calls that a host makes from within its event handler, and between turns.

use std::os::fd::AsRawFd;

use wakeful::{
    Endpoint, Event, Host, LostReason, Outbox, OwnedEvent, Pressure, Publisher, PublisherDescriptor,
    Subscriber,
};
use wakeful_testkit::fanout::{RawPublisher, RawSubscriber, Stage, TOPIC, WithQueue, publisher_node, ticks};
use wakeful_testkit::{Node, arrive, generation, ms, rid, settle, until};

fn described(raw: &RawPublisher) -> PublisherDescriptor {
    PublisherDescriptor { endpoint: raw.endpoint.clone(), rid: rid("p"), generation: generation(1) }
}

/// Returns whether a host that waits on the engine's file descriptor would wake.
fn would_wake(node: &Node) -> bool {
    let mut items = [zmq::PollItem::from_fd(node.engine.as_raw_fd(), zmq::POLLIN)];
    zmq::poll(&mut items, 0).unwrap() == 1
}

#[test]
fn publishers_named_between_turns_wake_a_waiting_host() {
    let mut node = Node::new();
    node.engine.subscribe(Subscriber::new(ticks()).filters_later()).unwrap();
    wakeful_testkit::until(&mut [&mut node], "no wake-up is pending", |nodes| !would_wake(nodes[0]));
    let mut raw = RawPublisher::new();
    node.engine.outbox().set_publisher_descriptors(&ticks(), &[described(&raw)]).unwrap();
    assert!(would_wake(&node));
    raw.subscribed(&mut node, 1, ms(0));
}

/// A host that removes its publisher, or its filter, as soon as the publisher is ready.
struct Fickle {
    publisher: bool,
    events: Vec<OwnedEvent>,
}

impl Host for Fickle {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        if matches!(event, Event::PublisherReady { .. }) {
            if self.publisher {
                outbox.set_publisher_descriptors(&ticks(), &[]).unwrap();
            } else {
                outbox.remove_filter(&ticks(), b"a").unwrap();
            }
        }
        self.events.push(event.into());
    }
}

#[test]
fn a_publisher_or_filter_removed_in_the_ready_event_delivers_nothing() {
    for publisher in [true, false] {
        let raw = RawPublisher::new();
        let options = Subscriber::new(ticks()).described_publisher(described(&raw)).filter(b"a");
        let Stage { mut node, raws, .. } = Stage::of(vec![raw], options);
        raws[0].send(&[b"a", b"first"]);
        raws[0].send(&[b"a", b"second"]);
        let mut host = Fickle { publisher, events: Vec::new() };
        let begin = node.now;
        while host.events.len() < usize::from(publisher) + 1 {
            node.engine.wait(Some(ms(10))).unwrap();
            node.now += ms(1);
            let _ = node.engine.turn_at(node.now, &mut host);
            assert!(node.now - begin < ms(5_000), "events are missing after 5 s: {:?}", host.events);
        }
        let _ = node.engine.turn_at(node.now, &mut host);
        assert!(matches!(host.events[0], OwnedEvent::PublisherReady { .. }));
        match &host.events[1..] {
            [] if !publisher => {}
            [OwnedEvent::PublisherLost { reason: LostReason::Retired, .. }] if publisher => {}
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_filter_named_twice_is_gone_after_one_removal() {
    let mut stage = Stage::ready(1, &[b"a", b"b", b"a"]);
    assert_eq!(stage.node.engine.outbox().remove_filter(&ticks(), b"a"), Ok(true));
    stage.until("the publisher gets the removal", |stage| stage.raws[0].count(0, b"a") == 1);
    stage.publish(0, &[b"b"]);
    assert_eq!(stage.published(), [(0, vec![b"b".to_vec()])]);
}

/// libzmq drops messages when a queue is full, subscriptions too. The engine still gets every filter through,
/// however small the queue is.
#[test]
fn all_filters_reach_the_publisher_even_if_they_exceed_its_queue() {
    let raw = RawPublisher::new();
    let filters: Vec<[u8; 4]> = (0..3_000_u32).map(u32::to_be_bytes).collect();
    let options = Subscriber::new(ticks()).publisher(raw.endpoint.clone());
    let options = filters.iter().fold(options, |options, filter| options.filter(filter));
    let mut node = Node::new();
    node.engine.subscribe(options.with_queue(2, 0).on(node.engine.transport())).unwrap();
    let mut stage = Stage::with(node, vec![raw]);
    stage.until("all filters arrive", |stage| stage.raws[0].hear().len() == 3_001);
    // The engine subscribes to the beacon last. So a beacon that arrives proves that the filters are in
    // force.
    assert_eq!(stage.raws[0].asked.last().unwrap(), b"\x01\x01ZLF1");
    for number in 3_000..6_000_u32 {
        stage.node.engine.outbox().add_filter(&ticks(), &number.to_be_bytes()).unwrap();
    }
    stage.until("the 3,000 later filters arrive", |stage| stage.raws[0].hear().len() == 6_001);
}

/// A host removes a publisher and names it again before the old socket is closed. The publisher gets one new
/// socket each time.
#[test]
fn a_publisher_removed_and_named_again_at_once_is_dialled_once_more() {
    let raw = RawPublisher::new();
    let descriptor = described(&raw);
    let options = Subscriber::new(ticks()).filters_later().described_publisher(descriptor.clone());
    let mut stage = Stage::of(vec![raw], options);
    stage.beacon(0);
    for turns in [0, 1] {
        let before = stage.raws[0].count(1, TOPIC);
        stage.node.engine.outbox().set_publisher_descriptors(&ticks(), &[]).unwrap();
        (0..turns).for_each(|_| stage.turn());
        stage
            .node
            .engine
            .outbox()
            .set_publisher_descriptors(&ticks(), std::slice::from_ref(&descriptor))
            .unwrap();
        stage.until_later(ms(5), "dialled again", |stage| stage.raws[0].count(1, TOPIC) > before);
        stage.beacon(0);
        assert_eq!(stage.snapshot().intents.len(), 1);
    }
    assert_eq!((stage.lost().len(), stage.became_ready().len()), (2, 3));
}

/// After the stop the publisher gets the unsubscription, and the host gets no further event.
#[test]
fn a_stopped_subscriber_leaves_no_timer_and_no_socket() {
    let mut stage = Stage::ready(1, &[b""]);
    stage.node.engine.stop(&mut stage.node.inbox);
    stage.until("the subscriber's socket is closed", |stage| stage.raws[0].count(0, TOPIC) == 1);
    assert!(stage.node.engine.next_due().is_none());
    assert!(matches!(stage.lost()[..], [(_, 0, LostReason::Stopped)]));
    stage.raws[0].beacon();
    let told = stage.diary.len();
    for _ in 0..60 {
        stage.node.now += wakeful_testkit::s(1);
        stage.turn();
    }
    assert_eq!(stage.diary.len(), told);
}

#[test]
fn a_stopped_publisher_sends_nothing_more_and_is_lost_at_once() {
    let (mut node, endpoint) = publisher_node();
    let subscriber = RawSubscriber::new(&endpoint, &[b""], 1_000);
    subscriber.join(&mut node, b"join");
    let mut hearer = Node::new();
    hearer.engine.subscribe(Subscriber::new(ticks()).filters_later().publisher(endpoint)).unwrap();
    until(&mut [&mut hearer, &mut node], "the publisher is ready", |nodes| {
        nodes[1].now += ms(100);
        !nodes[0].inbox.events.is_empty()
    });
    node.engine.outbox().publish(&ticks(), b"last", &[]).unwrap();
    node.engine.stop(&mut node.inbox);
    // Records that were published before the stop still leave.
    subscriber.up_to(&[b"last".to_vec()]);
    let is_agreed = node.is_direct() && hearer.is_direct();
    until(&mut [&mut hearer], "lost", |nodes| {
        // Only a subscriber that has agreed on numbering gets the notice of the stop.
        let expected = if is_agreed { LostReason::Orderly } else { LostReason::Transport };
        matches!(nodes[0].inbox.events[..], [_, OwnedEvent::PublisherLost { reason, .. }] if reason == expected)
    });
    for _ in 0..60 {
        let _ = node.pass(ms(900));
    }
    assert_eq!(node.engine.next_due(), None);
    assert!(wakeful_testkit::steps::is_clean_stop(&node.events()));
    assert_eq!(subscriber.take(), None);
}

/// Two descriptors with one RID and two generations name two publishers. Each has its own socket and is lost
/// alone.
#[test]
fn two_generations_of_one_rid_are_two_publishers() {
    let raws = vec![RawPublisher::new(), RawPublisher::new()];
    let mut descriptors: Vec<_> = raws.iter().map(described).collect();
    descriptors[1].generation = generation(2);
    let options = descriptors
        .iter()
        .cloned()
        .fold(Subscriber::new(ticks()).filters_later(), Subscriber::described_publisher);
    let mut stage = Stage::of(raws, options);
    stage.beacon(0);
    stage.beacon(1);
    stage.node.engine.outbox().set_publisher_descriptors(&ticks(), &descriptors[1..]).unwrap();
    stage.turn();
    assert!(matches!(stage.lost()[..], [(_, 0, LostReason::Retired)]));
    assert!(stage.is_ready(1));
    assert_eq!(stage.raws[1].count(1, TOPIC), 1);
}

/// The preparation of handlers does not apply to fanout. The publisher becomes ready, and its records are
/// delivered.
#[test]
fn a_preparing_host_still_gets_published_records() {
    let raw = RawPublisher::new();
    let options = Subscriber::new(ticks()).publisher(raw.endpoint.clone()).filter(b"");
    let mut stage = Stage::of(vec![raw], options);
    stage.node.engine.prepare().unwrap();
    stage.publish(0, &[b"early"]);
    assert_eq!(stage.published(), [(0, vec![b"early".to_vec()])]);
    assert!(stage.is_ready(0));
}

/// A pause applies to service records only (contract §9 excludes PUB/SUB). Published records are still delivered,
/// on present and on new sockets. They still count for liveness.
#[test]
fn a_paused_host_still_gets_published_records() {
    let mut stage = Stage::ready(2, &[b""]);
    stage.node.engine.outbox().set_pressure(Pressure::Paused);
    stage.publish(0, &[b"present"]);
    stage.raws[1].send(&[TOPIC]);
    stage.until_later(ms(5), "another socket", |stage| stage.raws[1].count(1, TOPIC) == 2);
    stage.publish(1, &[b"new"]);
    assert_eq!(stage.published(), [(0, vec![b"present".to_vec()]), (1, vec![b"new".to_vec()])]);
    assert!(stage.is_ready(0) && stage.is_ready(1));
}

/// The subscriber's queue holds two records. ZeroMQ sends each record on at once, so the queue is never full.
#[test]
fn a_publisher_with_a_short_queue_drops_no_record_while_the_queue_has_room() {
    let mut publisher = Node::new();
    let any = "tcp://127.0.0.1:0".parse().unwrap();
    let short = Publisher::new(ticks(), any).with_queue(2, 8_192);
    let bound = publisher.engine.bind_publisher(short.on(publisher.engine.transport())).unwrap();
    let mut subscriber = Node::new();
    let options = Subscriber::new(ticks()).publisher(Endpoint::try_from(&bound).unwrap()).filter(b"");
    subscriber.engine.subscribe(options).unwrap();
    let ready = |event: &OwnedEvent| matches!(event, OwnedEvent::PublisherReady { .. });
    until(&mut [&mut publisher, &mut subscriber], "ready", |nodes| {
        nodes[0].now += ms(500);
        nodes[1].inbox.events.iter().any(ready)
    });
    let is_record = |event: &&OwnedEvent| matches!(event, OwnedEvent::Published { .. });
    let mut outbox = publisher.engine.outbox();
    for _ in 0..20 {
        outbox.publish(&ticks(), b"t", &[&[0; 8_192]]).unwrap();
        arrive();
    }
    drop(outbox);
    settle(&mut [&mut publisher, &mut subscriber]);
    assert_eq!(subscriber.events().iter().filter(is_record).count(), 20);
}
