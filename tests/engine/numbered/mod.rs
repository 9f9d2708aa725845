//! Fanout that reports what it loses: queues, counted subscribers, and numbered channels.
//!
//! Two ends on the direct transport agree on numbering with nothing set, and others need `numbered()`. Most tests take the way
//! that their run's transport calls for. [`numbered_ends`] gives both, and a raw peer always needs the setting.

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
mod standbys;
mod stream_ends;
mod wide_feeds;
mod wire;

use wakeful::{BindEndpoint, Endpoint, OwnedEvent, Publisher, Subscriber};
use wakeful_testkit::fanout::Queued;
use wakeful_testkit::stream::STEP;
use wakeful_testkit::{Node, any, channel, transport, until};

/// Returns a publisher that can serve a subscriber of [`subscriber`] with the same argument.
fn publisher(is_numbered: bool) -> Publisher {
    publisher_at(any(), is_numbered)
}

fn publisher_at(bind: BindEndpoint, is_numbered: bool) -> Publisher {
    let default = Publisher::new(channel(), bind);
    if is_numbered && !transport::is_all_direct() { default.numbered() } else { default }
}

/// Returns a subscriber of the topics that begin with "t".
fn subscriber(is_numbered: bool) -> Subscriber {
    unfiltered(is_numbered).filter(b"t")
}

fn unfiltered(is_numbered: bool) -> Subscriber {
    let default = Subscriber::new(channel());
    match is_numbered {
        false => default.classic(),
        true if transport::is_all_direct() => default,
        true => default.numbered(),
    }
}

/// Returns the ends of a feed that is numbered by its setting, and of one that agrees if the run's transport can.
fn numbered_ends() -> impl Iterator<Item = (Publisher, Subscriber)> {
    let agreed = transport::is_all_direct().then(|| (publisher(true), subscriber(true)));
    agreed.into_iter().chain([(publisher(true).numbered(), subscriber(true).numbered())])
}

fn broadcast(publisher: impl Into<Queued<Publisher>>) -> (Node, Endpoint) {
    bind(Node::new(), publisher.into())
}

fn bind(mut node: Node, publisher: Queued<Publisher>) -> (Node, Endpoint) {
    let bound = node.engine.bind_publisher(publisher.on(node.engine.transport())).unwrap();
    wakeful_testkit::claim(bound.as_str());
    (node, Endpoint::try_from(&bound).unwrap())
}

fn subscribe(subscriber: impl Into<Queued<Subscriber>>, at: &Endpoint) -> Node {
    let mut node = Node::new();
    node.engine.subscribe(subscriber.into().on(node.engine.transport()).publisher(at.clone())).unwrap();
    node
}

/// Turns both until `done` is true of the subscriber. The publisher's time passes in steps of 60 Hz.
fn step_until(source: &mut Node, sink: &mut Node, what: &str, mut done: impl FnMut(&mut Node) -> bool) {
    until(&mut [sink, source], what, |nodes| {
        nodes[1].now += STEP;
        done(nodes[0])
    });
}

fn pair(publisher: impl Into<Queued<Publisher>>, subscriber: impl Into<Queued<Subscriber>>) -> (Node, Node) {
    let (mut source, at) = broadcast(publisher);
    let mut sink = subscribe(subscriber, &at);
    expect(&mut source, &mut sink, &["ready"]);
    (source, sink)
}

pub(crate) fn publish(source: &mut Node, topic: &str, text: &str) {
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
pub(crate) fn story(sink: &mut Node) -> Vec<String> {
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
pub(crate) fn expect(source: &mut Node, sink: &mut Node, lines: &[&str]) {
    step_until(source, sink, &lines.join("; "), |sink| sink.inbox.events.len() >= lines.len());
    assert_eq!(story(sink), lines);
}

/// Does the same as [`expect`] without turning a publisher.
#[track_caller]
pub(crate) fn hear(sink: &mut Node, lines: &[&str]) {
    until(&mut [sink], &lines.join("; "), |nodes| nodes[0].inbox.events.len() >= lines.len());
    assert_eq!(story(sink), lines);
}
