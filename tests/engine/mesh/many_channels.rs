//! Peers that serve 1,000 channels or more.

use std::time::Instant;

use wakeful::{Failure, OwnedEvent, RejectReason, SERVES_MAX};
use wakeful_testkit::mesh::{listening, mesh, named, plain};
use wakeful_testkit::raw::{ADMIT, APPLICATION, HELLO, REJECT, RawNode, SERVING, head};
use wakeful_testkit::{Node, Stopwatch, WATCHDOG, arrive, s, settle, until};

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
    let begin = Instant::now();
    while gone < 40 {
        let _ = node.turn();
        let lost = node.events().iter().filter(|event| matches!(event, OwnedEvent::Lost { .. })).count();
        (gone, most) = (gone + lost, most.max(lost));
        assert!(begin.elapsed() < WATCHDOG, "{gone} of 40 gone");
    }
    // Each connection counts towards a limit of 256. A turn closes connections until their total reaches this
    // limit. Each of these peers counts as 63.
    assert!(most <= 5, "{most} in one turn");
}

#[test]
fn ten_weight_updates_of_1000_channels_take_less_than_2_s() {
    let (mut node, at) = Node::listens(listening("node"));
    let mut peer = rich("peer", &at, SERVES_MAX);
    peer.open(&mut node);
    let begin = Stopwatch::start();
    for round in 2..12 {
        for channel in &mut peer.admission.channels {
            channel.1 = round;
        }
        peer.update(SERVING);
        peer.sync_completion(&mut node);
    }
    // Comparing each name with each other would take a millisecond or two for one update, even in a release
    // build.
    assert!(begin.elapsed() < s(2), "{:?} for ten updates", begin.elapsed());
    node.outbox().send((&mesh(), &named("00999")), &[b"still there"]).unwrap();
}
