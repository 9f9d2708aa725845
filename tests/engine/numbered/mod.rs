//! Fanout that reports what it loses: queues, counted subscribers, and numbered channels.

mod backpressure;
mod catching_up;
mod collectors;
mod draining;
mod endpoints;
mod gaps;
mod identity;
mod latest;
mod middle_stages;
mod pausing;
mod queues;
mod required;
mod restarts;
mod resuming;
mod retained;
mod retained_copies;
mod retained_drains;
mod sequences;
mod stream_ends;
mod wide_feeds;
mod wire;

use wakeful::{Endpoint, OwnedEvent, Publisher, Subscriber};
use wakeful_testkit::stream::STEP;
use wakeful_testkit::{Node, any, channel, until};

fn publisher(is_numbered: bool) -> Publisher {
    let classic = Publisher::new(channel(), any());
    if is_numbered { classic.numbered() } else { classic }
}

/// Returns a subscriber of the topics that begin with "t".
fn subscriber(is_numbered: bool) -> Subscriber {
    let classic = Subscriber::new(channel()).filter(b"t");
    if is_numbered { classic.numbered() } else { classic }
}

fn broadcast(publisher: Publisher) -> (Node, Endpoint) {
    let mut node = Node::new();
    let at = Endpoint::try_from(&node.engine.bind_publisher(publisher).unwrap()).unwrap();
    wakeful_testkit::claim(at.as_str());
    (node, at)
}

fn subscribe(subscriber: Subscriber, at: &Endpoint) -> Node {
    let mut node = Node::new();
    node.engine.subscribe(subscriber.publisher(at.clone())).unwrap();
    node
}

/// Turns both until `done` is true of the subscriber. The publisher's time passes in steps of 60 Hz.
fn step_until(source: &mut Node, sink: &mut Node, what: &str, mut done: impl FnMut(&mut Node) -> bool) {
    until(&mut [sink, source], what, |nodes| {
        nodes[1].now += STEP;
        done(nodes[0])
    });
}

fn pair(publisher: Publisher, subscriber: Subscriber) -> (Node, Node) {
    let (mut source, at) = broadcast(publisher);
    let mut sink = subscribe(subscriber, &at);
    expect(&mut source, &mut sink, &["ready"]);
    (source, sink)
}

fn publish(source: &mut Node, topic: &str, text: &str) {
    source.engine.publish(&channel(), topic.as_bytes(), &[text.as_bytes()]).unwrap();
}

/// Publishes through one outbox, so that records can share a frame.
fn publish_together<'a>(source: &mut Node, records: impl IntoIterator<Item = (&'a str, impl AsRef<[u8]>)>) {
    let mut outbox = source.engine.outbox();
    for (topic, text) in records {
        outbox.publish(&channel(), topic.as_bytes(), &[text.as_ref()]).unwrap();
    }
}

/// Takes the events, as one line each.
fn story(sink: &mut Node) -> Vec<String> {
    let line = |event| match event {
        OwnedEvent::PublisherReady { .. } => "ready".into(),
        OwnedEvent::PublisherLost { reason, .. } => reason.name().into(),
        OwnedEvent::Failed { failure, .. } => format!("{failure:?}"),
        OwnedEvent::Published { topic, parts, .. } => {
            format!("{}={}", topic.escape_ascii(), parts.join(&b',').escape_ascii())
        }
        OwnedEvent::Gap { topic, missed, .. } => format!("{} missed {missed}", topic.escape_ascii()),
        OwnedEvent::CaughtUp { filter: None, .. } => "caught up".into(),
        OwnedEvent::CaughtUp { filter: Some(filter), .. } => format!("caught up {}", filter.escape_ascii()),
        OwnedEvent::CatchUpUnsupported { .. } => "unsupported".into(),
        other => format!("{other:?}"),
    };
    sink.events().into_iter().map(line).collect()
}

#[track_caller]
fn expect(source: &mut Node, sink: &mut Node, lines: &[&str]) {
    step_until(source, sink, &lines.join("; "), |sink| sink.inbox.events.len() >= lines.len());
    assert_eq!(story(sink), lines);
}

/// Does the same as [`expect`] without turning a publisher.
#[track_caller]
fn hear(sink: &mut Node, lines: &[&str]) {
    until(&mut [sink], &lines.join("; "), |nodes| nodes[0].inbox.events.len() >= lines.len());
    assert_eq!(story(sink), lines);
}
