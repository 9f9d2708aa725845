//! Peers that serve 1,000 channels or more.

use std::time::Duration;

use wakeful::{Failure, OwnedEvent, RejectReason, SERVES_MAX};
use wakeful_testkit::mesh::{listening, mesh, named, plain};
use wakeful_testkit::raw::{ADMIT, APPLICATION, HELLO, REJECT, RawNode, SERVING, head};
use wakeful_testkit::{Node, Watchdog, arrive, processor_time, settle, until};

/// Returns a raw node that serves this many channels.
fn rich(name: &str, at: &wakeful::Endpoint, channels: usize) -> RawNode {
    let mut peer = RawNode::dialling(name, at);
    peer.admission.channels = (0..channels).map(|number| (format!("{number:05}"), 1)).collect();
    peer
}

#[test]
fn a_peer_that_serves_more_than_1000_channels_is_refused() {
    let (mut node, at) = Node::listens(listening("node"));
    for channels in [SERVES_MAX + 1, 65_535] {
        let mut peer = rich("peer", &at, channels);
        peer.send(APPLICATION, &head(HELLO, &peer.body(APPLICATION)), &[]);
        assert_eq!(peer.wait(&mut node, APPLICATION, REJECT).reason(), 12);
    }
    let mut peer = RawNode::listening("peer");
    peer.admission.channels = rich("peer", &at, SERVES_MAX + 1).admission.channels;
    let (mut dialler, _) = Node::join(plain("dialler").peer(peer.at()));
    peer.hello(&mut dialler, APPLICATION);
    peer.send(APPLICATION, &head(ADMIT, &peer.body(APPLICATION)), &[]);
    until(&mut [&mut dialler], "refused", |nodes| {
        let why = Failure::Unexpected(RejectReason::ResourceLimit);
        nodes[0]
            .inbox
            .events
            .iter()
            .any(|event| matches!(event, OwnedEvent::Failed { failure, .. } if *failure == why))
    });
}

#[test]
fn forty_lost_peers_with_1000_channels_each_are_closed_a_few_a_turn() {
    let (mut node, at) = Node::listens(listening("node"));
    let mut peers: Vec<RawNode> = (0..40)
        .map(|number| {
            let mut peer = rich(&format!("peer-{number}"), &at, SERVES_MAX);
            peer.open(&mut node);
            peer
        })
        .collect();
    for peer in &mut peers {
        peer.admission.channels.iter_mut().for_each(|channel| channel.1 = 7);
        peer.update(SERVING);
    }
    settle(&mut [&mut node]);
    node.events();
    peers.iter_mut().for_each(RawNode::kill);
    arrive();
    let (mut gone, mut most) = (0, 0);
    let watchdog = Watchdog::new();
    while gone < 40 {
        let _ = node.least_turn();
        let lost = node.events().iter().filter(|event| matches!(event, OwnedEvent::Lost { .. })).count();
        (gone, most) = (gone + lost, most.max(lost));
        assert!(watchdog.has_time(), "{gone} of 40 gone");
    }
    // A turn without time frees eight connections, and each peer has two.
    assert!(most <= 5, "{most} in one turn");
}

/// Returns the least processor time that the engine takes for a new weight of each channel.
fn cost_of_an_update(channels: usize) -> Duration {
    let (mut node, at) = Node::listens(listening("node"));
    let mut peer = rich("peer", &at, channels);
    peer.open(&mut node);
    let update = |round| {
        peer.admission.channels.iter_mut().for_each(|channel| channel.1 = round);
        peer.update(SERVING);
        arrive();
        processor_time(|| assert!(node.turn().records > 0))
    };
    let least = (2..12).map(update).min().unwrap();
    node.outbox().send((&mesh(), &named(&format!("{:05}", channels - 1))), &[b"still there"]).unwrap();
    least
}

/// Comparing each name with each other would make twenty times the channels up to 400 times as dear.
#[test]
fn the_cost_of_a_weight_update_does_not_grow_with_the_square_of_its_channels() {
    let [few, many] = [SERVES_MAX / 20, SERVES_MAX].map(cost_of_an_update);
    assert!(many < 100 * few, "{few:?} for 50 channels, {many:?} for 1,000");
}
