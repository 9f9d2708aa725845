//! Faults that a code review and attacks from outside found. Each test checks the correct behaviour.

use std::time::{Duration, Instant};

use wakeful::{
    Failure, LostReason, NoRoute, NodeEndpoint, OwnedEvent, RejectReason, RouteState, SERVES_MAX, SendError,
};
use wakeful_testkit::mesh::{count, listening, mesh, named, plain, weight};
use wakeful_testkit::raw::{ADMIT, HELLO, PROBE, REJECT, SERVING, STOPPED, UPDATE, ack, head, probe, reject};
use wakeful_testkit::raw_mesh::{APPLICATION, COMPLETION, RawNode, node_send};
use wakeful_testkit::{Node, ms, rid, s, settle, until};

use super::cables::described_as;
use super::replacement::{second, served};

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
    let mut longest = [Duration::ZERO; 2];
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
    let timed = |node: &mut Node| {
        let begin = Instant::now();
        let _ = node.turn();
        begin.elapsed()
    };
    let begin = Instant::now();
    while begin.elapsed() < ms(500) {
        longest[0] = longest[0].max(timed(&mut node));
    }
    node.events();
    peers.iter_mut().for_each(RawNode::kill);
    let (mut gone, mut most) = (0, 0);
    let begin = Instant::now();
    while gone < 40 {
        longest[1] = longest[1].max(timed(&mut node));
        let lost = node.events().iter().filter(|event| matches!(event, OwnedEvent::Lost { .. })).count();
        (gone, most) = (gone + lost, most.max(lost));
        assert!(begin.elapsed() < s(10), "{gone} of 40 gone");
    }
    println!("longest turn with their updates {:?}, with their ends {:?}", longest[0], longest[1]);
    // Each connection counts towards a limit of 256. A turn closes connections until their total reaches this
    // limit. Each of these peers counts as 63.
    assert!(most <= 5, "{most} in one turn");
}

#[test]
fn ten_weight_updates_of_1000_channels_take_less_than_2_s() {
    let (mut node, at) = Node::listens(listening("node"));
    let mut peer = rich("peer", &at, SERVES_MAX);
    peer.open(&mut node);
    let begin = Instant::now();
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

#[test]
fn a_stopped_engine_has_no_retry_due_for_a_covered_endpoint() {
    let (mut b, at) = Node::listens(listening("b"));
    let (mut a, at_a) = Node::listens(listening("a"));
    b.outbox().set_endpoints(&mesh(), 0, &[NodeEndpoint { endpoint: at_a, rid: None }]).unwrap();
    until(&mut [&mut a, &mut b], "ready", |nodes| nodes.iter().all(|node| node.ready_peers() == 1));
    settle(&mut [&mut a, &mut b]);
    a.outbox().set_endpoints(&mesh(), 0, &[NodeEndpoint { endpoint: at, rid: Some(rid("b")) }]).unwrap();
    until(&mut [&mut a, &mut b], "the other connection covers the endpoint", |nodes| {
        nodes[0].engine.snapshot().intents[0].state == RouteState::Ready
    });
    a.engine.stop(&mut a.inbox);
    assert_eq!(a.engine.next_due().filter(|due| due.reason != wakeful::DueReason::WorkLeft), None);
}

/// The peer dials in, and its connection covers this node's endpoint. After its end, this node begins afresh, as
/// after a connection that it had dialled itself.
#[test]
fn an_endpoint_is_retried_as_in_a_new_outage_after_the_loss_of_a_peer_that_had_dialled_in() {
    let (mut b, at) = Node::listens(listening("b"));
    b.engine.stop(&mut b.inbox);
    drop(b);
    let (mut a, at_a) = Node::listens(listening("a"));
    let there = NodeEndpoint { endpoint: at, rid: Some(rid("b")) };
    a.outbox().set_endpoints(&mesh(), 0, &[there]).unwrap();
    let failures =
        |node: &mut Node| count(&node.events(), |event| matches!(event, OwnedEvent::Failed { .. }));
    let fail = |node: &mut Node, attempts: u32| {
        until(&mut [node], "the attempts fail", |nodes| {
            nodes[0].now += ms(20);
            nodes[0].engine.snapshot().intents[0].attempts_failed >= attempts
        });
    };
    fail(&mut a, 3);
    assert_eq!(failures(&mut a), 1);
    let (mut b, _) = Node::join(listening("b").peer(at_a));
    until(&mut [&mut a, &mut b], "ready", |nodes| nodes.iter().all(|node| node.ready_peers() == 1));
    until(&mut [&mut a, &mut b], "the connection covers the endpoint", |nodes| {
        nodes[0].now += ms(20);
        let intent = nodes[0].engine.snapshot().intents[0].clone();
        intent.state == RouteState::Ready && (intent.attempts_failed, intent.failing_for) == (0, None)
    });
    b.engine.stop(&mut b.inbox);
    drop(b);
    until(&mut [&mut a], "the loss", |nodes| count(&nodes[0].inbox.events, is_lost) == 1);
    let next = a.engine.snapshot().intents[0].next_attempt;
    assert!(next.is_none_or(|next| next <= ms(200)), "{next:?}");
    a.events();
    fail(&mut a, 2);
    assert_eq!(failures(&mut a), 1, "the host is notified of the new outage");
}

/// Two nodes advertise the same endpoint, and only one of them listens there. After that one has gone, its next run
/// may be at the endpoint. The other node's connection must not stop the dial.
#[test]
fn an_endpoint_is_dialled_again_after_its_owner_has_gone_although_another_node_advertises_it() {
    let (mut node, at) = Node::listens(listening("node"));
    let mut there = RawNode::listening("owner");
    let [_other, mut owner] = ["other", "owner"].map(|name| {
        let mut peer = RawNode::dialling(name, &at);
        peer.admission.endpoint.clone_from(&there.admission.endpoint);
        peer.admission.completion.clone_from(&there.admission.completion);
        peer.open(&mut node);
        peer
    });
    node.outbox().set_endpoints(&mesh(), 0, &[NodeEndpoint { endpoint: there.at(), rid: None }]).unwrap();
    there.hello(&mut node, APPLICATION);
    there.send(APPLICATION, &reject(10), &[]);
    until(&mut [&mut node], "a connection covers the endpoint", |nodes| {
        nodes[0].now += ms(1);
        nodes[0].engine.snapshot().intents[0].state == RouteState::Ready
    });
    owner.kill();
    until(&mut [&mut node], "the endpoint is dialled again", |nodes| {
        nodes[0].now += ms(1);
        there.lane(APPLICATION).take(|seen| seen.command() == HELLO).is_some()
    });
    assert_eq!(node.peers(), ["other"]);
}

/// A peer that dials a second address of this node gets a refusal each time. Its connection stays, so this node needs
/// no dial of its own.
#[test]
fn a_covered_endpoint_stays_covered_while_its_peer_dials_a_second_address() {
    let (mut node, at) = Node::listens(listening("node"));
    let mut there = RawNode::listening("peer");
    let mut first = RawNode::dialling("peer", &at);
    first.admission = there.admission.clone();
    first.open(&mut node);
    node.outbox().set_endpoints(&mesh(), 0, &[NodeEndpoint { endpoint: there.at(), rid: None }]).unwrap();
    there.hello(&mut node, APPLICATION);
    there.send(APPLICATION, &reject(10), &[]);
    let is_covered = |node: &Node| node.engine.snapshot().intents[0].state == RouteState::Ready;
    until(&mut [&mut node], "the peer's connection covers the endpoint", |nodes| {
        nodes[0].now += ms(1);
        is_covered(nodes[0])
    });
    first.probes();
    let mut again = second(&at, &first, 1);
    again.send(APPLICATION, &head(HELLO, &again.body(APPLICATION)), &[]);
    let asked = first.wait(&mut node, APPLICATION, PROBE).number();
    first.send(APPLICATION, &ack(asked), &[]);
    assert_eq!(again.wait(&mut node, APPLICATION, REJECT).reason(), 10);
    assert!(is_covered(&node), "{:?}", node.engine.snapshot().intents);
}

/// A dialler closes in order during the opening or right after it. Its transport ends before the acceptor
/// reads its last records. These records must not count as protocol errors.
#[test]
fn an_orderly_close_read_after_the_transport_ended_is_not_a_protocol_error() {
    for opened in [false, true] {
        let (mut node, at) = Node::listens(listening("node"));
        let mut peer = RawNode::dialling("peer", &at);
        peer.open_application(&mut node);
        peer.open_completion();
        peer.wait(&mut node, COMPLETION, ADMIT);
        node.events();
        if opened {
            peer.send(APPLICATION, &probe(1), &[]);
            peer.send(APPLICATION, &node_send(), &[b"last words"]);
            peer.update(STOPPED);
        } else {
            peer.admission.revision += 1;
            peer.admission.state = STOPPED;
            peer.send(APPLICATION, &head(UPDATE, &peer.body(APPLICATION)), &[]);
        }
        // The records and the transport's end both wait for the engine's next turn.
        peer.kill();
        until(&mut [&mut node], "the end", |nodes| {
            !nodes[0].inbox.events.is_empty() && nodes[0].peers().is_empty()
        });
        until(&mut [&mut node], "the lost event", |nodes| count(&nodes[0].inbox.events, is_lost) == 1);
        let events = node.events();
        assert_eq!(node.engine.snapshot().counters.protocol_errors, 0, "{events:?}");
        let messages = count(&events, |event| matches!(event, OwnedEvent::Message { .. }));
        assert_eq!(messages, usize::from(opened), "the last words: {events:?}");
        assert!(matches!(
            events.last(),
            Some(OwnedEvent::Lost { reason: LostReason::Orderly | LostReason::Transport, .. })
        ));
    }
}

fn is_lost(event: &OwnedEvent) -> bool {
    matches!(event, OwnedEvent::Lost { .. })
}

#[test]
fn a_lost_peer_that_the_endpoint_list_names_stays_known() {
    let (mut a, at_a) = Node::listens(listening("a"));
    let (mut b, at_b) = Node::listens(listening("b").serve(named("work"), weight(1)).peer(at_a));
    until(&mut [&mut a, &mut b], "ready", |nodes| nodes.iter().all(|node| node.ready_peers() == 1));
    let options = [NodeEndpoint { endpoint: at_b, rid: Some(rid("b")) }];
    a.outbox().set_endpoints(&mesh(), 0, &options).unwrap();
    settle(&mut [&mut a, &mut b]);
    drop(b);
    until(&mut [&mut a], "the lost event", |nodes| count(&nodes[0].inbox.events, is_lost) == 1);
    let unavailable = Err(SendError::RouteNotConnected(NoRoute::Unavailable));
    assert_eq!(a.outbox().send((&mesh(), &named("work")), &[b"?"]), unavailable);
    assert_eq!(a.outbox().send((&mesh(), &rid("b")), &[b"?"]), unavailable);
    a.outbox().set_endpoints(&mesh(), 1, &[]).unwrap();
    let not_found = Err(SendError::RouteNotConnected(NoRoute::NotFound));
    assert_eq!(a.outbox().send((&mesh(), &named("work")), &[b"?"]), not_found);
}

/// Contract §5: an endpoint is dialled again only after its earlier connection is physically closed, even if
/// another list names it.
#[test]
fn an_endpoint_that_moves_from_the_list_to_a_descriptor_never_has_two_connections() {
    let (mut b, at) = Node::listens(listening("b"));
    let (mut a, _) = Node::join(plain("a").peer(at.clone()));
    until(&mut [&mut a, &mut b], "ready", |nodes| nodes.iter().all(|node| node.ready_peers() == 1));
    let generation = a.engine.snapshot().connections[0].peer.generation();
    let described = wakeful::NodeDescriptor { generation, ..described_as("b", 1, &at) };
    a.outbox().set_endpoints(&mesh(), 1, &[]).unwrap();
    a.outbox().set_descriptors(&mesh(), &[described]).unwrap();
    // The new attempt is due in this turn, but the old connection is not closed yet.
    let _ = a.turn();
    let intents = a.engine.snapshot().intents;
    assert!(
        intents.len() == 1 && intents[0].state == wakeful::RouteState::Reconnecting,
        "the attempt must wait: {intents:?}"
    );
    for _ in 0..2_000 {
        let _ = a.turn();
        let _ = b.turn();
        let seen = b.engine.snapshot();
        assert!(seen.connections.len() + seen.unadmitted <= 1, "{seen:?}");
        if b.ready_peers() == 1 && count(&b.inbox.events, is_lost) == 1 {
            break;
        }
        a.engine.wait(Some(ms(1))).unwrap();
        a.now += ms(1);
        b.now += ms(1);
    }
    assert_eq!((a.ready_peers(), b.ready_peers()), (1, 1));
}

#[test]
fn not_required_does_not_count_as_refused() {
    let (mut node, at) = Node::listens(listening("node").role(wakeful::ObjectRole::Client));
    let (mut other, _) = Node::join(plain("other").role(wakeful::ObjectRole::Client).peer(at));
    until(&mut [&mut node, &mut other], "the dialler knows that no connection is required", |nodes| {
        nodes[1].engine.snapshot().intents[0].state == RouteState::NotRequired
    });
    assert_eq!(node.engine.snapshot().counters.refused, 0);
}

#[test]
fn a_hello_or_an_admit_with_state_stopped_opens_no_connection() {
    let (mut node, at) = Node::listens(listening("node"));
    let mut peer = RawNode::dialling("peer", &at);
    peer.admission.state = STOPPED;
    peer.send(APPLICATION, &head(HELLO, &peer.body(APPLICATION)), &[]);
    assert_eq!(peer.wait(&mut node, APPLICATION, REJECT).reason(), 9);
    let mut acceptor = RawNode::listening("acceptor");
    acceptor.admission.state = STOPPED;
    let (mut dialler, _) = Node::join(plain("dialler").peer(acceptor.at()));
    acceptor.hello(&mut dialler, APPLICATION);
    acceptor.send(APPLICATION, &head(ADMIT, &acceptor.body(APPLICATION)), &[]);
    until(&mut [&mut dialler], "the failed attempt", |nodes| !nodes[0].inbox.events.is_empty());
    assert!(matches!(&dialler.events()[..], [OwnedEvent::Failed { .. }]));
}

#[test]
fn a_draining_host_refuses_a_held_hello() {
    let (mut node, at, mut first) = served();
    let mut newer = second(&at, &first, 2);
    newer.send(APPLICATION, &head(HELLO, &newer.body(APPLICATION)), &[]);
    first.wait(&mut node, APPLICATION, PROBE);
    node.engine.drain(None).unwrap();
    first.kill();
    assert_eq!(newer.wait(&mut node, APPLICATION, REJECT).reason(), 9);
}
