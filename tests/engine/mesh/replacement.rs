//! Tests of a second connection with the RID of a connected peer (contract §5). A descriptor decides which run is
//! admitted. Without one, the new connection waits for the end of the first.

use wakeful::{
    Endpoint, Event, Failure, LostReason, NodeDescriptor, NodeEndpoint, Outbox, OwnedEvent, Pressure,
    RejectReason, RouteState, SecurityId, Silence,
};
use wakeful_testkit::mesh::{application, kinds, listening, mesh};
use wakeful_testkit::raw::{
    ACK, ADMIT, APPLICATION, COMPLETION, HELLO, NODE_REQUEST, PROBE, REJECT, Raw, RawNode, STOPPED, Seen,
    ack, head, node_send, probe, reject, reply,
};
use wakeful_testkit::steps::losses;
use wakeful_testkit::{
    Config, Node, arrive, generation, ms, pass_all, rid, s, seeded, settle, until, wait_until,
};

use super::cables::described_as;

/// Returns a node, its endpoint, and a raw peer that dialled it. The peer is ready and has answered every
/// probe.
pub fn served() -> (Node, Endpoint, RawNode) {
    let (mut node, at) = Node::listens(listening("node"));
    let mut first = RawNode::enter("peer", &at, &mut node);
    answer(&mut first, &mut node);
    node.events();
    (node, at, first)
}

/// Returns the same for a raw peer that the node dialled.
pub fn dialled() -> (Node, Endpoint, RawNode) {
    let mut first = RawNode::listening("peer");
    let (mut node, at) = Node::listens(listening("node").peer(first.at()));
    first.admit(&mut node);
    answer(&mut first, &mut node);
    node.events();
    (node, at, first)
}

/// Answers the last probe, and waits until the node has read the answer.
fn answer(peer: &mut RawNode, node: &mut Node) {
    if let Some(id) = peer.probes().last() {
        peer.send(APPLICATION, &ack(*id), &[]);
    }
    peer.sync(node);
}

/// Returns a second dialler with the first peer's admission, another pair and this generation.
pub fn second(at: &Endpoint, first: &RawNode, run: u64) -> RawNode {
    let mut second = RawNode::dialling("peer", at);
    second.admission = first.admission.clone();
    second.admission.pair += 1;
    second.admission.generation = run;
    second
}

fn say_hello(peer: &RawNode) {
    peer.send(APPLICATION, &head(HELLO, &peer.body(APPLICATION)), &[]);
}

/// Returns the raw peer's descriptor. It has no endpoint, so the node does not dial the peer.
fn descriptor(run: u64) -> NodeDescriptor {
    NodeDescriptor { endpoint: None, ..described_as("peer", run, &"tcp://127.0.0.1:9".parse().unwrap()) }
}

fn describe(node: &mut Node, run: u64) {
    node.outbox().set_node_descriptors(&mesh(), &[descriptor(run)]).unwrap();
}

/// Dials the node's completion lane.
fn dial_completion(peer: &mut RawNode, node: &Node) {
    let bound = node.engine.snapshot().meshes[0].bound.clone().unwrap();
    let lane = Raw::lane(COMPLETION, &Endpoint::try_from(&bound.completion).unwrap());
    peer.lanes[COMPLETION] = Some(lane);
}

/// Completes the handshake of a held peer after its admission.
fn finish_handshake(peer: &mut RawNode, node: &mut Node) {
    peer.wait(node, APPLICATION, ADMIT);
    dial_completion(peer, node);
    peer.open_completion();
    peer.wait(node, COMPLETION, ADMIT);
    peer.sync(node);
}

fn is_refused(peer: &mut RawNode, node: &mut Node, reason: u32) {
    assert_eq!(peer.wait(node, APPLICATION, REJECT).reason(), reason);
}

/// Checks that the first peer is still connected and got no reject, and that the host got no event.
fn nobody_was_disturbed(node: &mut Node, first: &mut RawNode) {
    first.sync(node);
    assert!(node.events().is_empty());
    assert_eq!(node.peers(), ["peer"]);
    assert!(
        first.lane(APPLICATION).taken(REJECT).is_empty() && first.lane(COMPLETION).taken(REJECT).is_empty()
    );
}

#[test]
fn a_peer_that_answers_its_probe_keeps_its_connection_against_a_newer_one() {
    for first_is in [served, dialled] {
        let (mut node, at, mut first) = first_is();
        let mut newer = second(&at, &first, 1);
        say_hello(&newer);
        // The node probes the older connection at once, outside the grid: no virtual time passes.
        let asked = first.wait(&mut node, APPLICATION, PROBE).number();
        assert!(newer.lane(APPLICATION).take(|_| true).is_none(), "the newer connection waits");
        first.send(APPLICATION, &ack(asked + 1), &[]);
        first.sync(&mut node);
        assert!(newer.lane(APPLICATION).take(|_| true).is_none(), "an ACK with another id decides nothing");
        first.send(APPLICATION, &ack(asked), &[]);
        is_refused(&mut newer, &mut node, 10);
        nobody_was_disturbed(&mut node, &mut first);
    }
}

#[test]
fn a_held_hello_is_admitted_as_soon_as_the_older_transport_ends() {
    for first_is in [served, dialled] {
        let (mut node, at, mut first) = first_is();
        let mut newer = second(&at, &first, 1);
        say_hello(&newer);
        first.wait(&mut node, APPLICATION, PROBE);
        first.kill();
        finish_handshake(&mut newer, &mut node);
        let events = node.events();
        let [
            OwnedEvent::Lost { reason: LostReason::Transport, .. },
            OwnedEvent::Admitted { .. },
            OwnedEvent::Ready { peer },
        ] = &events[..]
        else {
            panic!("{events:?}");
        };
        assert!(node.outbox().is_ready(peer.connection()));
    }
}

#[test]
fn a_held_hello_is_admitted_after_the_verdict_on_a_silent_older_connection() {
    for first_is in [served, dialled] {
        let (mut node, at, mut first) = first_is();
        let mut newer = second(&at, &first, 1);
        say_hello(&newer);
        first.wait(&mut node, APPLICATION, PROBE);
        for _ in 0..14 {
            let _ = node.pass(s(1));
        }
        assert!(newer.lane(APPLICATION).take(|_| true).is_none());
        let _ = node.pass(s(1));
        let _ = node.pass(ms(50));
        assert_eq!(losses(&mut node), [LostReason::Silence(Silence::NoAnswer)]);
        finish_handshake(&mut newer, &mut node);
        assert_eq!(node.peers(), ["peer"]);
        drop(first);
    }
}

#[test]
fn only_the_newest_held_hello_is_admitted() {
    for first_is in [served, dialled] {
        let (mut node, at, mut first) = first_is();
        let mut waiting: Vec<RawNode> = (0..3).map(|_| second(&at, &first, 1)).collect();
        for number in 0..3 {
            waiting[number].admission.pair += number as u64;
            say_hello(&waiting[number]);
            if number > 0 {
                is_refused(&mut waiting[number - 1], &mut node, 10);
            } else {
                first.wait(&mut node, APPLICATION, PROBE);
            }
        }
        until(&mut [&mut node], "the newest waits", |nodes| nodes[0].engine.snapshot().unadmitted == 1);
        first.kill();
        finish_handshake(&mut waiting[2], &mut node);
        assert_eq!(losses(&mut node), [LostReason::Transport]);
        assert_eq!(node.peers(), ["peer"]);
    }
}

#[test]
fn a_held_connection_that_disconnects_leaves_no_trace() {
    let (mut node, at, mut first) = served();
    let mut newer = second(&at, &first, 1);
    say_hello(&newer);
    first.wait(&mut node, APPLICATION, PROBE);
    newer.kill();
    until(&mut [&mut node], "the held hello is gone", |nodes| nodes[0].engine.snapshot().unadmitted == 0);
    first.kill();
    until(&mut [&mut node], "the first's end", |nodes| nodes[0].engine.snapshot().connections.is_empty());
    assert_eq!(losses(&mut node), [LostReason::Transport]);
    assert_eq!(node.engine.snapshot().fenced_open, 0);
    let mut third = second(&at, &first, 1);
    third.open(&mut node);
    assert_eq!(node.peers(), ["peer"]);
}

#[test]
fn a_descriptor_of_a_new_run_ends_the_old_connection_and_admits_the_new_run() {
    for first_is in [served, dialled] {
        let (mut node, at, mut first) = first_is();
        describe(&mut node, 1);
        first.sync(&mut node);
        // The new run connects before its descriptor arrives, and again afterwards.
        let mut newer = second(&at, &first, 2);
        say_hello(&newer);
        is_refused(&mut newer, &mut node, 6);
        nobody_was_disturbed(&mut node, &mut first);
        describe(&mut node, 2);
        assert!(node.peers().is_empty(), "readiness is withdrawn at once");
        let _ = node.turn();
        assert_eq!(losses(&mut node), [LostReason::Unverified]);
        let mut newer = second(&at, &first, 2);
        newer.open(&mut node);
        let events = node.events();
        assert!(matches!(&events[..], [OwnedEvent::Admitted { .. }, OwnedEvent::Ready { .. }]), "{events:?}");
        // A connection of the old generation is refused now.
        let mut late = second(&at, &first, 1);
        say_hello(&late);
        is_refused(&mut late, &mut node, 6);
        assert_eq!(node.peers(), ["peer"]);
        drop(first);
    }
}

#[test]
fn a_held_hello_is_admitted_when_a_new_descriptor_names_its_run() {
    for first_is in [served, dialled] {
        let (mut node, at, mut first) = first_is();
        let mut newer = second(&at, &first, 2);
        say_hello(&newer);
        first.wait(&mut node, APPLICATION, PROBE);
        describe(&mut node, 2);
        finish_handshake(&mut newer, &mut node);
        let events = node.events();
        let [
            OwnedEvent::Lost { reason: LostReason::Unverified, .. },
            OwnedEvent::Admitted { .. },
            OwnedEvent::Ready { peer },
        ] = &events[..]
        else {
            panic!("{events:?}");
        };
        assert_eq!(peer.generation(), generation(2));
    }
}

#[test]
fn a_replacement_waits_for_the_observed_close_of_a_dialled_connection() {
    let (mut node, at, mut first) = dialled();
    let mut newer = second(&at, &first, 2);
    say_hello(&newer);
    first.wait(&mut node, APPLICATION, PROBE);
    describe(&mut node, 2);
    let _ = node.turn();
    // Both lanes are closed, but the engine has not run a turn since.
    wait_until("both lanes end", || first.disconnected() == 2);
    for _ in 0..10 {
        node.pause();
        assert!(newer.lane(APPLICATION).take(|_| true).is_none());
    }
    finish_handshake(&mut newer, &mut node);
}

/// Closes the node's connection in one turn and lets 5 s pass in the next. Hardly any real time passes, so
/// libzmq has not reported the close. The engine must admit the held hello without that report.
fn is_admitted_5_s_after_the_close(node: &mut Node, newer: &mut RawNode) {
    let _ = node.turn();
    let _ = node.pass(s(5));
    // The engine runs no further turn, so the admit must be on its way.
    wait_until("the held hello is admitted", || {
        newer.lane(APPLICATION).take(|seen| seen.command() == ADMIT).is_some()
    });
}

#[test]
fn a_held_hello_waits_at_most_5_s_for_the_close_of_a_connection_that_the_host_gave_up() {
    let mut first = RawNode::listening("peer");
    let (mut node, at) = Node::listens(listening("node"));
    let to = NodeEndpoint { endpoint: first.at(), rid: Some(rid("peer")) };
    node.outbox().set_node_endpoints(&mesh(), 0, &[to]).unwrap();
    first.admit(&mut node);
    answer(&mut first, &mut node);
    let mut newer = second(&at, &first, 2);
    say_hello(&newer);
    first.wait(&mut node, APPLICATION, PROBE);
    node.outbox().set_node_endpoints(&mesh(), 0, &[]).unwrap();
    is_admitted_5_s_after_the_close(&mut node, &mut newer);
}

/// The host prepares its handlers, so no connection becomes ready, and the retry wait stays long after the
/// earlier failures. The held hello must not wait for it.
#[test]
fn a_held_hello_does_not_wait_for_the_next_attempt_to_connect() {
    let mut first = RawNode::listening("peer");
    let config = Config { retry_wait_max: s(60), ..seeded() };
    let (mut node, bound) = Node::join_with(config, listening("node").peer(first.at()));
    node.engine.prepare().unwrap();
    for failed in 1..=7 {
        first.hello(&mut node, APPLICATION);
        first.send(APPLICATION, &reject(9), &[]);
        until(&mut [&mut node], "the attempt fails", |nodes| {
            nodes[0].engine.snapshot().intents[0].attempts_failed == failed
        });
        let _ = node.pass(s(60));
    }
    for leg in [APPLICATION, COMPLETION] {
        first.hello(&mut node, leg);
        first.send(leg, &head(ADMIT, &first.body(leg)), &[]);
    }
    until(&mut [&mut node], "admitted", |nodes| {
        nodes[0].engine.snapshot().connections.iter().any(|each| each.state == RouteState::Admitted)
    });
    let mut newer = second(&application(&bound.unwrap()), &first, 2);
    say_hello(&newer);
    until(&mut [&mut node], "the hello is held", |nodes| nodes[0].engine.snapshot().unadmitted == 1);
    let older = node.engine.snapshot().connections[0].peer.connection();
    assert!(node.outbox().close(older));
    is_admitted_5_s_after_the_close(&mut node, &mut newer);
    let next = node.engine.snapshot().intents[0].next_attempt;
    assert!(next.is_none_or(|wait| wait > s(5)), "the next attempt is not due: {next:?}");
}

#[test]
fn a_held_hello_is_refused_when_a_new_descriptor_names_the_first_run() {
    let (mut node, at, mut first) = served();
    let mut newer = second(&at, &first, 2);
    say_hello(&newer);
    first.wait(&mut node, APPLICATION, PROBE);
    describe(&mut node, 1);
    is_refused(&mut newer, &mut node, 6);
    nobody_was_disturbed(&mut node, &mut first);
    first.kill();
    until(&mut [&mut node], "the end", |nodes| nodes[0].engine.snapshot().connections.is_empty());
    settle(&mut [&mut node]);
    assert!(newer.lane(APPLICATION).taken(ADMIT).is_empty());
}

#[test]
fn a_hello_with_another_security_identity_is_refused_without_probing_the_first_peer() {
    for first_is in [served, dialled] {
        for described in [false, true] {
            let (mut node, at, mut first) = first_is();
            if described {
                describe(&mut node, 1);
            }
            for run in [1, 2] {
                let mut impostor = second(&at, &first, run);
                impostor.admission.security = "mallory".to_owned();
                say_hello(&impostor);
                is_refused(&mut impostor, &mut node, 4);
                assert!(first.probes().is_empty(), "a hello with a wrong security identity causes no probe");
                // A completion lane with the first peer's pair number does not help the impostor either.
                impostor.admission.pair = first.admission.pair;
                dial_completion(&mut impostor, &node);
                impostor.open_completion();
                let reason = impostor.wait(&mut node, COMPLETION, REJECT).reason();
                assert!([4, 10, 14].contains(&reason), "{reason}");
            }
            nobody_was_disturbed(&mut node, &mut first);
        }
    }
}

#[test]
fn a_descriptor_with_another_security_identity_ends_the_connection() {
    let (mut node, at, mut first) = served();
    let mallory = SecurityId::new("mallory").unwrap();
    let other = NodeDescriptor { security: mallory, ..descriptor(1) };
    node.outbox().set_node_descriptors(&mesh(), &[other]).unwrap();
    let _ = node.turn();
    assert_eq!(losses(&mut node), [LostReason::Unverified]);
    is_refused(&mut first, &mut node, 14);
    let mut again = second(&at, &first, 1);
    say_hello(&again);
    is_refused(&mut again, &mut node, 4);
}

#[test]
fn late_records_of_the_old_connection_change_nothing() {
    let (mut node, at, mut first) = served();
    let mut newer = second(&at, &first, 2);
    say_hello(&newer);
    let asked = first.wait(&mut node, APPLICATION, PROBE).number();
    describe(&mut node, 2);
    finish_handshake(&mut newer, &mut node);
    let request = node.outbox().request((&mesh(), &rid("peer")), &[b"?"], s(60)).unwrap();
    node.events();
    let correlation = newer.wait(&mut node, APPLICATION, NODE_REQUEST).number();
    for record in [node_send(), probe(7), ack(asked), head(HELLO, &first.body(APPLICATION))] {
        let parts: &[&[u8]] = if record == node_send() { &[b"late"] } else { &[] };
        first.send(APPLICATION, &record, parts);
    }
    first.send(COMPLETION, &reply(correlation, 0), &[b"late"]);
    first.update(STOPPED);
    for _ in 0..3 {
        settle(&mut [&mut node]);
        newer.sync(&mut node);
    }
    assert!(node.events().is_empty(), "records of the old connection cause no event");
    assert_eq!(node.engine.snapshot().requests, 1, "the old connection cannot answer the request");
    for leg in [APPLICATION, COMPLETION] {
        first.poll();
        let told: Vec<u32> =
            first.lane(leg).seen.iter().filter(|seen| seen.command() == REJECT).map(Seen::reason).collect();
        assert!(told.len() <= 1 && told.iter().all(|reason| *reason == 14), "{told:?}");
        assert!(first.lane(leg).taken(ACK).len() <= 2, "its late probe gets no ACK");
    }
    newer.send(COMPLETION, &reply(correlation, 0), &[b"mine"]);
    until(&mut [&mut node], "the reply", |nodes| !nodes[0].inbox.events.is_empty());
    let events = node.events();
    assert!(
        matches!(&events[..], [OwnedEvent::Replied { request: of, parts }] if *of == request && parts == &[b"mine".to_vec()]),
        "{events:?}"
    );
    first.kill();
    until(&mut [&mut node], "the old lanes are gone", |nodes| nodes[0].engine.snapshot().fenced_open == 0);
    assert_eq!(node.peers(), ["peer"]);
    assert!(node.events().is_empty());
}

#[test]
fn a_lower_or_conflicting_revision_is_refused_without_probing_the_first_peer() {
    let (mut node, at) = Node::listens(listening("node"));
    let mut first = RawNode::dialling("peer", &at);
    first.admission.revision = 5;
    first.open(&mut node);
    answer(&mut first, &mut node);
    node.events();
    let mut older = second(&at, &first, 1);
    older.admission.revision = 4;
    say_hello(&older);
    is_refused(&mut older, &mut node, 7);
    let mut other = second(&at, &first, 1);
    other.admission.revision = 5;
    other.admission.channels = vec![("work".to_owned(), 1)];
    say_hello(&other);
    is_refused(&mut other, &mut node, 11);
    assert!(first.probes().is_empty(), "neither hello causes a probe");
    nobody_was_disturbed(&mut node, &mut first);
    // Another generation has its own revisions, and a higher revision is valid. So these hellos are held.
    for (run, revision) in [(2, 1), (1, 6)] {
        let mut newer = second(&at, &first, run);
        newer.admission.revision = revision;
        say_hello(&newer);
        let asked = first.wait(&mut node, APPLICATION, PROBE).number();
        first.send(APPLICATION, &ack(asked), &[]);
        is_refused(&mut newer, &mut node, 10);
    }
    nobody_was_disturbed(&mut node, &mut first);
}

/// Returns a paused node that has lost a peer. The engine still holds this many messages of the peer.
fn paused_with_a_lost_peer(messages: u64) -> Node {
    let (mut node, _, first) = served();
    node.engine.set_pressure(Pressure::Paused);
    (0..messages).for_each(|_| first.send(APPLICATION, &node_send(), &[b"word"]));
    until(&mut [&mut node], "the messages are held", |nodes| {
        nodes[0].engine.snapshot().connections[0].held == messages
    });
    drop(first);
    until(&mut [&mut node], "the peer is half-closed", |nodes| nodes[0].ready_peers() == 0);
    node
}

/// The host is paused and has not got the peer's last message, so the host's `Lost` event waits. Meanwhile
/// the node learns where the peer's next run listens.
#[test]
#[ignore = "takes long in real time"]
fn the_host_gets_the_loss_of_a_peer_before_the_node_connects_to_its_next_run() {
    for expected in [None, Some(rid("peer"))] {
        let mut node = paused_with_a_lost_peer(1);
        let (mut next, at) = Node::listens(listening("peer"));
        node.outbox()
            .set_node_endpoints(&mesh(), 0, &[NodeEndpoint { endpoint: at, rid: expected }])
            .unwrap();
        settle(&mut [&mut node, &mut next]);
        pass_all(&mut [&mut node, &mut next], s(5), ms(100));
        assert_eq!((kinds(&node.events()), next.events()), (vec!["disconnected"], vec![]));
        let mesh = &node.engine.snapshot().topologies[0];
        assert_eq!((mesh.not_connected, mesh.not_required), (1, 0));
        node.engine.set_pressure(Pressure::Running);
        pass_all(&mut [&mut node, &mut next], s(1), ms(100));
        assert_eq!(kinds(&node.events()), ["message", "transport", "admitted", "ready"]);
    }
}

/// The host takes one message in each turn. The node's dial to the peer's next run has to wait for at most 15
/// s, although more messages of the old run are left.
#[test]
fn a_node_connects_to_the_next_run_of_a_lost_peer_during_short_pauses() {
    let mut node = paused_with_a_lost_peer(100);
    let (mut next, at) = Node::listens(listening("peer"));
    node.outbox().set_node_endpoints(&mesh(), 0, &[NodeEndpoint { endpoint: at, rid: None }]).unwrap();
    settle(&mut [&mut node, &mut next]);
    for _ in 0..18 {
        node.engine.set_pressure(Pressure::Running);
        node.now += s(1);
        let _ = node.engine.turn_at(node.now, &mut |event: Event<'_>, outbox: &mut Outbox<'_>| {
            if let Event::Message { .. } = event {
                outbox.set_pressure(Pressure::Paused);
            }
        });
        let _ = next.pass(s(1));
    }
    until(&mut [&mut node, &mut next], "connected", |nodes| nodes[0].ready_peers() == 1);
}

/// While the peer's first connection is half-closed, a hello of the peer is held, and the node dials the
/// peer, too. Only one of the two becomes a connection, and only after the end of the first one.
#[test]
fn a_held_hello_replaces_a_half_closed_connection_although_the_node_dials_the_peer_itself() {
    for name in ["node", "zebra"] {
        let (mut node, at) = Node::listens(listening(name));
        let mut first = RawNode::enter("peer", &at, &mut node);
        answer(&mut first, &mut node);
        let mut newer = second(&at, &first, 1);
        say_hello(&newer);
        first.wait(&mut node, APPLICATION, PROBE);
        first.update(STOPPED);
        // The first connection stays half-closed while its peer still sends.
        let mut talk = |node: &mut Node| {
            first.send(APPLICATION, &node_send(), &[b"and another thing"]);
            arrive();
            let _ = node.turn();
        };
        until_so(&mut node, &mut talk, |node| node.ready_peers() == 0);
        let mut third = RawNode::listening("peer");
        let to = NodeEndpoint { endpoint: third.at(), rid: None };
        node.outbox().set_node_endpoints(&mesh(), 0, &[to]).unwrap();
        until_so(&mut node, &mut talk, |_| {
            third.lane(APPLICATION).poll();
            third.lane(APPLICATION).seen.iter().any(|seen| seen.command() == HELLO)
        });
        third.hello(&mut node, APPLICATION);
        third.send(APPLICATION, &head(ADMIT, &third.body(APPLICATION)), &[]);
        (0..20).for_each(|_| talk(&mut node));
        assert!(third.lane(COMPLETION).take(|_| true).is_none(), "{name}: the node's own dial waits");
        first.answer_last_probe(&mut node);
        finish_handshake(&mut newer, &mut node);
        assert_eq!(node.peers(), ["peer"]);
        let mut told = kinds(&node.events());
        told.retain(|kind| *kind != "message");
        assert_eq!(told, ["admitted", "ready", "orderly", "admitted", "ready"], "{name}");
    }
}

/// The peer has said that it stops, and goes on sending.
#[test]
fn a_host_can_close_a_half_closed_connection() {
    let (mut node, _, mut first) = served();
    first.update(STOPPED);
    let mut talk = |node: &mut Node| {
        first.send(APPLICATION, &node_send(), &[b"and another thing"]);
        arrive();
        let _ = node.turn();
    };
    let id = node.engine.snapshot().connections[0].peer.connection();
    until_so(&mut node, &mut talk, |node| node.ready_peers() == 0);
    assert!(node.engine.close(id));
    node.events();
    (0..20).for_each(|_| talk(&mut node));
    assert!(matches!(node.events()[..], [OwnedEvent::Lost { reason: LostReason::Closed, .. }]));
    assert!(!node.engine.close(id));
}

fn until_so(node: &mut Node, turn: &mut impl FnMut(&mut Node), mut done: impl FnMut(&mut Node) -> bool) {
    for _ in 0..5_000 {
        if done(node) {
            return;
        }
        turn(node);
    }
    panic!("not in 5,000 turns: {:?}", node.inbox.events);
}

#[test]
fn a_dialled_node_with_another_security_identity_does_not_disturb_the_first_peer() {
    for name in ["node", "zebra"] {
        for is_ready in [true, false] {
            let (mut node, at) = Node::listens(listening(name));
            let mut first = RawNode::dialling("peer", &at);
            if is_ready {
                first.open(&mut node);
                answer(&mut first, &mut node);
            } else {
                first.open_application(&mut node);
            }
            node.events();
            let mut impostor = RawNode::listening("peer");
            impostor.admission.security = "mallory".to_owned();
            let to = NodeEndpoint { endpoint: impostor.at(), rid: None };
            node.outbox().set_node_endpoints(&mesh(), 0, &[to]).unwrap();
            impostor.hello(&mut node, APPLICATION);
            impostor.send(APPLICATION, &head(ADMIT, &impostor.body(APPLICATION)), &[]);
            until(&mut [&mut node], "the impostor is refused", |nodes| !nodes[0].inbox.events.is_empty());
            let why = Failure::Unexpected(RejectReason::SecurityIdentityMismatch);
            let events = node.events();
            assert!(
                matches!(&events[..], [OwnedEvent::Failed { failure, .. }] if *failure == why),
                "{events:?}"
            );
            if !is_ready {
                first.open_completion();
                first.wait(&mut node, COMPLETION, ADMIT);
                first.sync(&mut node);
                node.events();
            }
            nobody_was_disturbed(&mut node, &mut first);
        }
    }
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
