//! Contract §10, "Reconnect and termination": a new connection repeats the whole opening and
//! takes over nothing from the old one. The tests of termination are in [`super::termination`].

use wakeful::{
    Client, Failure, LostReason, NoRoute, NodeDescriptor, ObjectRole, OwnedEvent, RejectReason, RouteState,
    SecurityId, SendError, Silence, Target, Unanswered,
};
use wakeful_testkit::mesh::mesh;
use wakeful_testkit::peer::{KINDS, Kind, Peer, dialling};
use wakeful_testkit::raw::{
    self, ADMIT, APPLICATION, Admission, COMPLETION, HELLO, Raw, RawNode, Seen, ack, channel_request,
    channel_send, head, host, node_request, node_send, probe, reply,
};
use wakeful_testkit::scene::{MeshScene, Scene, name};
use wakeful_testkit::{CHANNEL, Node, channel, generation, ms, rid, s, seeded, token_in, transport, until};

fn lose(scene: &mut Scene) {
    let ends = scene.lost().len();
    scene.raws[0].update(raw::STOPPED);
    scene.raws[0].admission.state = raw::SERVING;
    scene.until_lost(ends + 1);
}

/// Lets the retry wait pass and waits for the next connection's hello.
fn next_hello(scene: &mut Scene) -> Admission {
    scene.follow(scene.elapsed() + s(1));
    scene.raws[0].hello(&mut scene.node)
}

/// Answers the first probe, and at 2 s sends a hello for peer 0 on a second connection. The engine then
/// probes the first connection at once. Returns the second connection and the id of that probe.
fn second_hello(scene: &mut Scene<Peer>) -> (Peer, u64) {
    scene.ack(0, scene.asked(0));
    scene.follow(s(2));
    let newer = Peer::greeting(scene.raws[0].kind(), &name(0), &scene.raws[0].endpoint());
    let asked = scene.raws[0].wait(&mut scene.node, raw::PROBE).number();
    scene.probes[0].push((s(2), asked));
    (newer, asked)
}

fn send(scene: &mut Scene) -> Result<(), SendError> {
    scene.node.engine.outbox().send(&channel(), &[b"anyone?"])
}

// ---- The new connection repeats the whole opening ----

/// A client that lost its server opens another physical connection and sends a complete hello. (Reconnect 1)
#[test]
fn a_reconnect_redoes_the_handshake_on_a_new_connection() {
    let mut scene = Scene::at_client(1);
    let (old_route, old_pair) = (scene.raws[0].route.clone(), scene.raws[0].admission.pair);
    for again in 1..=3 {
        lose(&mut scene);
        let hello = next_hello(&mut scene);
        assert_eq!((hello.rid.as_str(), hello.name.as_str()), ("client", CHANNEL));
        assert_ne!(hello.pair, old_pair, "each attempt has a new pair number");
        assert_ne!(scene.raws[0].route, old_route);
        assert_eq!(scene.raws[0].accepted, 1 + again);
        scene.raws[0].admit(&mut scene.node);
        assert!(scene.is_ready(0));
    }
}

/// The client verifies its server again. It refuses another RID, generation or security identity than
/// expected, and then accepts the right one. (Reconnect 1)
#[test]
fn a_reconnect_redoes_the_verification_of_identity() {
    let mut scene = client_with_expectations();
    verifies_again(&mut scene);
}

/// If the new list of `set_server_endpoints` names a server again, the server is left alone. The connection stays, and
/// the client still expects the same identity. (Reconnect 1)
#[test]
fn a_server_that_is_named_again_stays_connected_and_is_still_verified() {
    let mut scene = client_with_expectations();
    let another = Raw::server(&name(1));
    let servers = [scene.raws[0].endpoint(), another.endpoint.clone()];
    scene.node.engine.set_server_endpoints(&channel(), &servers).unwrap();
    scene.hear();
    assert!(scene.is_ready(0) && scene.events.is_empty(), "{:?}", scene.events);
    verifies_again(&mut scene);
}

/// Creates a client that expects its server to have a certain RID, generation and security identity.
fn client_with_expectations() -> Scene<Peer> {
    let mut raw = Raw::server(&name(0));
    raw.admission.generation = 5;
    "alice".clone_into(&mut raw.admission.security);
    let security = Some(SecurityId::new("alice").unwrap());
    let mut node = Node::new();
    let client = Client::new(channel(), rid("client"));
    let client = client.expected_server(raw.endpoint.clone(), rid(&name(0)), Some(generation(5)), security);
    node.engine.connect(client).unwrap();
    let mut scene = Scene::accepted(node, vec![Peer::ClientServer(raw)]);
    scene.events.clear();
    scene
}

/// Ends the connection several times. Each time the server comes back with one wrong value first.
fn verifies_again(scene: &mut Scene<Peer>) {
    type Change = (fn(&mut Admission), RejectReason);
    let changes: [Change; 4] = [
        (|admission| "someone-else".clone_into(&mut admission.rid), RejectReason::IdentityMismatch),
        (|admission| admission.generation = 4, RejectReason::LifecycleGenerationStale),
        (|admission| admission.generation = 6, RejectReason::LifecycleGenerationStale),
        (|admission| "mallory".clone_into(&mut admission.security), RejectReason::SecurityIdentityMismatch),
    ];
    let kind = scene.raws[0].kind();
    let another_mesh: Change =
        (|admission| "hall".clone_into(&mut admission.name), RejectReason::TopologyMismatch);
    for (change, reason) in changes.into_iter().chain(kind.choose(None, Some(another_mesh))) {
        scene.lose(kind == Kind::ClientServer);
        scene.raws[0].hello(&mut scene.node);
        let right = scene.raws[0].admission().clone();
        change(scene.raws[0].admission());
        scene.events.clear();
        scene.raws[0].introduce(ADMIT);
        scene.until("the client refuses the server", |events| {
            events.iter().any(|(_, event)| matches!(event, OwnedEvent::Failed { .. }))
        });
        let [(_, OwnedEvent::Failed { failure, .. })] = &scene.events[..] else {
            panic!("{:?}", scene.events)
        };
        assert_eq!(*failure, Failure::Unexpected(reason));
        assert!(!scene.is_ready(0));

        *scene.raws[0].admission() = right;
        scene.follow(scene.elapsed() + s(1));
        scene.raws[0].accept(&mut scene.node);
        assert!(scene.is_ready(0));
    }
}

/// The server verifies a returning client, too. A hello for another channel, in another role, or with the
/// server's own RID is refused, although the same client is ready. (Reconnect 1)
#[test]
fn a_server_verifies_a_client_that_comes_back() {
    type Change = (fn(&mut Admission), u32);
    let changes: [Change; 4] = [
        (|hello| hello.topology = 1, 2),
        (|hello| hello.role = 2, 2),
        (|hello| hello.rid = "server".to_owned(), 3),
        (|hello| hello.name = "another".to_owned(), 5),
    ];
    let mut scene = Scene::at_server(1);
    for (change, reason) in changes {
        let mut raw = Raw::client(&name(0), &scene.raws[0].endpoint);
        change(&mut raw.admission);
        raw.send(&head(raw::HELLO, &raw.admission.bytes()), &[]);
        assert_eq!(raw.wait(&mut scene.node, raw::REJECT).reason(), reason);
        scene.hear();
        assert!(scene.is_ready(0) && scene.lost().is_empty());
    }
}

// ---- The new connection takes over nothing ----

/// After a loss there is no ready peer, and calls fail at once, until the new connection is admitted. (Reconnect 1)
#[test]
fn the_ready_state_does_not_pass_to_the_next_connection() {
    let mut scene = Scene::at_client(1);
    lose(&mut scene);
    next_hello(&mut scene);
    assert!(!scene.is_ready(0));
    assert_eq!(scene.node.engine.snapshot().intents[0].state, RouteState::Reconnecting);
    assert_eq!(send(&mut scene), Err(SendError::RouteNotConnected(NoRoute::Unavailable)));
    scene.raws[0].admit(&mut scene.node);
    assert_eq!(send(&mut scene), Ok(()));

    let mut scene = Scene::at_server(1);
    scene.raws[0].kill();
    scene.until_lost(1);
    let mut raw = Raw::client(&name(0), &scene.raws[0].endpoint);
    raw.send(&head(raw::HELLO, &raw.admission.bytes()), &[]);
    raw.wait(&mut scene.node, raw::ADMIT);
    assert!(!scene.is_ready(0), "a client needs another first probe to be ready");
    raw.sync(&mut scene.node);
    assert!(scene.is_ready(0));
}

/// The new connection has a new deadline. An ACK with the old connection's id does not extend it. (Reconnect 1)
#[test]
fn the_pending_probe_does_not_pass_to_the_next_connection() {
    for kind in KINDS {
        let mut scene = Scene::dialler(kind, 1);
        let old = scene.asked(0);
        scene.lose(kind == Kind::ClientServer);
        let ready = scene.elapsed();
        scene.raws[0].accept(&mut scene.node);
        scene.hear();
        assert_ne!(scene.asked(0), old);
        scene.ack(0, old);
        scene.follow(ready + s(16));
        let silent = LostReason::Silence(Silence::NoAnswer);
        assert_eq!(scene.lost()[1..], [(ready + s(15), name(0), silent)]);
    }
}

/// A pending request ends with its connection. A reply on the new connection is counted and dropped. (Reconnect 1)
#[test]
fn a_pending_request_does_not_pass_to_the_next_connection() {
    for kind in KINDS {
        let mut scene = Scene::dialler(kind, 1);
        let request = scene.raws[0].ask(&mut scene.node, b"?", s(60)).unwrap();
        let asked = scene.raws[0].asked(&mut scene.node);
        scene.lose(kind == Kind::ClientServer);
        let ended = OwnedEvent::Unanswered { request, why: Unanswered::RouteLost };
        assert!(scene.events.contains(&(s(0), ended)));
        scene.raws[0].accept(&mut scene.node);
        scene.hear();
        scene.events.clear();
        scene.raws[0].send(&reply(asked.number(), 0), &[b"late"]);
        scene.raws[0].sync_replies(&mut scene.node);
        scene.hear();
        assert_eq!(scene.events, []);
        assert_eq!(scene.node.engine.snapshot().counters.late_replies, kind.choose(1, 2));
    }
}

/// A reply token is void once its request's connection has ended. The peer's next connection gets no reply.
/// (Reconnect 1)
#[test]
fn a_reply_token_does_not_pass_to_the_next_connection() {
    for kind in KINDS {
        let mut scene = Scene::listener(kind, 1);
        scene.raws[0].request(77);
        scene.hear();
        let token = token_in(&mut scene.events);
        let at = scene.raws[0].endpoint();
        scene.raws[0].kill();
        scene.until_lost(1);
        scene.raws[0] = Peer::join(kind, &name(0), &at, &mut scene.node);
        let sent = scene.node.engine.outbox().reply(token.unwrap(), &[b"!"]);
        assert_eq!(sent.unwrap_err().error, SendError::RequestGone);
        scene.raws[0].sync_replies(&mut scene.node);
        assert_eq!(scene.raws[0].taken(raw::REPLY), []);
    }
}

/// ACKs, probes, messages and requests on a judged connection are dropped. They do not affect the peer's next
/// connection. (Reconnect 1)
#[test]
fn records_of_an_ended_connection_do_not_affect_its_successor() {
    transport::only_libzmq("a fenced connection exists only there");
    let mut scene = Scene::at_server(1);
    scene.follow(s(15));
    assert_eq!(scene.lost().len(), 1);
    let new = Raw::join(&name(0), &scene.raws[0].endpoint.clone(), &mut scene.node);
    let old = std::mem::replace(&mut scene.raws[0], new);
    scene.hear();
    scene.events.clear();
    let before = scene.node.engine.snapshot().counters.unadmitted;
    old.send(&raw::ack(scene.asked(0)), &[]);
    old.send(&raw::probe(1), &[]);
    old.send(&channel_send(CHANNEL), &[b"a ghost"]);
    old.send(&channel_request(1, CHANNEL), &[b"a ghost"]);
    until(&mut [&mut scene.node], "all four dropped", |nodes| {
        nodes[0].engine.snapshot().counters.unadmitted == before + 4
    });
    scene.follow(s(31));
    assert_eq!(scene.lost(), [(s(30), name(0), LostReason::Silence(Silence::NoAnswer))]);
    let delivered =
        |event: &OwnedEvent| matches!(event, OwnedEvent::Message { .. } | OwnedEvent::Request { .. });
    assert!(!scene.events.iter().any(|(_, event)| delivered(event)));
}

/// A peer's second connection waits for the end of the first. The engine probes the first at once, with its
/// only pending id. The second is admitted in the same turn in which the first ends. (Reconnect 1; contract §5)
#[test]
fn a_newer_connection_waits_for_the_end_of_the_older_one() {
    for kind in KINDS {
        let mut scene = Scene::listener(kind, 1);
        let (mut newer, asked) = second_hello(&mut scene);
        scene.follow(ms(14_999));
        assert_eq!([ADMIT, raw::REJECT].map(|command| newer.taken(command)), [[], []]);
        scene.follow(s(15));
        let times: Vec<_> = scene.probes[0][1..].iter().map(|&(at, id)| (at, id == asked)).collect();
        assert_eq!(times, [2, 5, 10].map(|at| (s(at), true)));
        assert_eq!(scene.lost(), [(s(15), name(0), LostReason::Silence(Silence::NoAnswer))]);
        let admit = newer.wait(&mut scene.node, ADMIT).admission();
        if let Peer::Mesh(newer) = &mut newer {
            newer.lanes[COMPLETION] = Some(Raw::lane(COMPLETION, &admit.completion.parse().unwrap()));
            newer.open_completion();
            newer.wait(&mut scene.node, COMPLETION, ADMIT);
        }
        newer.sync(&mut scene.node);
        assert!(scene.is_ready(0));
        assert_eq!(scene.elapsed(), s(15));
    }
}

/// If the older connection answers, it stays, and the newer one is refused. (Reconnect 1)
#[test]
fn an_older_connection_that_answers_stays() {
    for kind in KINDS {
        const DUPLICATE: u32 = 10;
        let mut scene = Scene::listener(kind, 1);
        let (mut newer, asked) = second_hello(&mut scene);
        scene.ack(0, asked);
        assert_eq!(newer.wait(&mut scene.node, raw::REJECT).reason(), DUPLICATE);
        scene.follow(s(16));
        assert!(scene.is_ready(0) && scene.lost().is_empty());
    }
}

// ---- Nothing is sent again ----

/// Messages and requests that were sent on a lost connection are not sent again on the next one. (Reconnect 3)
#[test]
fn nothing_is_sent_again_on_the_next_connection() {
    let mut scene = Scene::at_client(1);
    scene.raws[0].sync(&mut scene.node);
    for _ in 0..20 {
        send(&mut scene).unwrap();
        scene.node.engine.outbox().request(&channel(), &[b"once"], s(60)).unwrap();
    }
    scene.raws[0].kill();
    scene.until_lost(1);
    scene.raws[0] = Raw::server_at(&name(0), scene.raws[0].endpoint.as_str());
    next_hello(&mut scene);
    scene.raws[0].admit(&mut scene.node);
    scene.hear();
    assert!(scene.is_ready(0));
    assert_eq!(
        [raw::CHANNEL_SEND, raw::CHANNEL_REQUEST].map(|command| scene.raws[0].taken(command)),
        [[], []]
    );
}

/// Requests on a lost connection are not sent to another server of the channel either, although one is ready.
/// (Reconnect 3)
#[test]
fn nothing_is_sent_again_to_another_server() {
    for kind in KINDS {
        let mut raws = [0, 1].map(|peer| Peer::listening(kind, &name(peer)));
        for raw in &mut raws {
            raw.admission().channels = vec![(CHANNEL.into(), 100)];
        }
        let mut scene =
            Scene::accepted(dialling(kind, seeded(), raws.iter().map(Peer::endpoint)), raws.into());
        let (mesh, channel) = (mesh(), channel());
        scene.answers = vec![false, true];
        scene.ack(1, scene.asked(1));
        for _ in 0..10 {
            let to: Target<'_> = kind.choose((&channel).into(), (&mesh, &channel).into());
            scene.node.outbox().request(to, &[b"once"], s(60)).unwrap();
        }
        scene.hear();
        let asked = [0, 1].map(|peer| scene.raws[peer].taken(raw::CHANNEL_REQUEST).len());
        assert_eq!(asked, [5, 5]);
        scene.follow(s(20));
        assert_eq!(scene.lost().len(), 1);
        let lost =
            |event: &OwnedEvent| matches!(event, OwnedEvent::Unanswered { why: Unanswered::RouteLost, .. });
        assert_eq!(scene.events.iter().filter(|(_, event)| lost(event)).count(), 5);
        assert_eq!(scene.raws[1].taken(raw::CHANNEL_REQUEST), []);
    }
}

/// Breaks a pair that the engine has dialled, by a protocol error.
fn break_pair(scene: &mut MeshScene) {
    let ends = scene.lost().len();
    scene.raws[0].send(APPLICATION, &head(7, &[]), &[]);
    scene.until_lost(ends + 1);
}

/// Lets the retry wait pass and waits for the hello of the next application lane.
fn next_pair_hello(scene: &mut MeshScene) -> Admission {
    scene.follow(scene.elapsed() + s(1));
    scene.raws[0].hello(&mut scene.node, APPLICATION)
}

fn send_to_node(scene: &mut MeshScene) -> Result<(), SendError> {
    scene.node.outbox().send((&mesh(), &rid(&name(0))), &[b"anyone?"])
}

// ---- The new pair repeats the whole opening ----

/// A node that lost a pair opens two new physical connections. It sends a complete hello on each, with a new
/// pair number. (Reconnect 1)
#[test]
fn a_lost_pair_redoes_both_handshakes_on_new_lanes() {
    let mut scene = MeshScene::dialling(1);
    for again in 1..=3 {
        let old = scene.raws[0].admission.pair;
        let routes = [APPLICATION, COMPLETION].map(|leg| scene.raws[0].lane(leg).route.clone());
        break_pair(&mut scene);
        let first = next_pair_hello(&mut scene);
        assert_eq!((first.rid.as_str(), first.lane, first.channels.len()), ("node", 1, 1));
        assert_ne!(first.pair, old, "each attempt has a new pair number");
        let (raw, node) = (&mut scene.raws[0], &mut scene.node);
        raw.send(APPLICATION, &head(ADMIT, &raw.body(APPLICATION)), &[]);
        let second = raw.hello(node, COMPLETION);
        assert_eq!(second, Admission { lane: 2, ..first });
        assert_eq!(node.ready_peers(), 0, "a pair needs both lanes");
        raw.send(COMPLETION, &head(ADMIT, &raw.body(COMPLETION)), &[]);
        raw.sync(node);
        assert!(scene.is_ready(0));
        for (leg, route) in [APPLICATION, COMPLETION].into_iter().zip(routes) {
            let lane = scene.raws[0].lane(leg);
            lane.poll();
            assert_ne!(lane.route, route);
            assert_eq!((lane.accepted, lane.disconnected), (1 + again, again));
        }
    }
}

/// The dialler verifies its peer again, by the descriptor. It refuses another RID, generation, security
/// identity or mesh, and then accepts the right node. (Reconnect 1)
#[test]
fn a_reconnect_of_a_pair_redoes_the_verification_of_identity() {
    let mut raw = RawNode::listening(&name(0));
    raw.admission.generation = 5;
    raw.admission.security = "alice".to_owned();
    let (mut node, _) = Node::join(host("node"));
    let (endpoint, security) = (Some(raw.at()), SecurityId::new("alice").unwrap());
    let (role, serves) = (ObjectRole::None, Vec::new());
    let described =
        NodeDescriptor { rid: rid(&name(0)), generation: generation(5), security, role, serves, endpoint };
    node.outbox().set_node_descriptors(&mesh(), &[described]).unwrap();
    verifies_again(&mut Scene::accepted(node, vec![Peer::Mesh(raw)]));
}

/// The listener verifies a returning node, too, although the same node was ready before. (Reconnect 1)
#[test]
fn a_node_that_comes_back_is_verified_by_the_listener() {
    type Change = (fn(&mut Admission), u32);
    let changes: [Change; 4] = [
        (|hello| hello.name = "hall".to_owned(), 2),
        (|hello| hello.rid = "node".to_owned(), 3),
        (|hello| hello.security = "mallory".to_owned(), 4),
        (|hello| hello.generation = 2, 6),
    ];
    let mut scene = MeshScene::listening(1);
    let at = scene.raws[0].lane(APPLICATION).endpoint.clone();
    let (security, role, serves) = (SecurityId::default(), ObjectRole::None, Vec::new());
    let described = NodeDescriptor {
        rid: rid(&name(0)),
        generation: generation(1),
        security,
        role,
        serves,
        endpoint: None,
    };
    scene.node.outbox().set_node_descriptors(&mesh(), &[described]).unwrap();
    scene.raws[0].kill();
    scene.until_lost(1);
    for (change, reason) in changes {
        let mut raw = RawNode::dialling(&name(0), &at);
        change(&mut raw.admission);
        raw.send(APPLICATION, &head(HELLO, &raw.body(APPLICATION)), &[]);
        assert_eq!(raw.wait(&mut scene.node, APPLICATION, raw::REJECT).reason(), reason);
    }
    scene.raws[0] = RawNode::enter(&name(0), &at, &mut scene.node);
    assert!(scene.is_ready(0));
}

// ---- The new pair takes over nothing ----

/// After a loss there is no ready peer, and calls fail at once, until both lanes of the new pair are
/// admitted. (Reconnect 1)
#[test]
fn the_ready_state_does_not_pass_to_the_next_pair() {
    let mut scene = MeshScene::dialling(1);
    break_pair(&mut scene);
    next_pair_hello(&mut scene);
    assert_eq!(scene.node.engine.snapshot().intents[0].state, RouteState::Reconnecting);
    assert_eq!(send_to_node(&mut scene), Err(SendError::RouteNotConnected(NoRoute::Unavailable)));
    let (raw, node) = (&mut scene.raws[0], &mut scene.node);
    raw.send(APPLICATION, &head(ADMIT, &raw.body(APPLICATION)), &[]);
    raw.hello(node, COMPLETION);
    assert_eq!(send_to_node(&mut scene), Err(SendError::RouteNotConnected(NoRoute::Unavailable)));
    let (raw, node) = (&mut scene.raws[0], &mut scene.node);
    raw.send(COMPLETION, &head(ADMIT, &raw.body(COMPLETION)), &[]);
    raw.sync(node);
    assert_eq!(send_to_node(&mut scene), Ok(()));

    let mut scene = MeshScene::listening(1);
    let at = scene.raws[0].lane(APPLICATION).endpoint.clone();
    scene.raws[0].kill();
    scene.until_lost(1);
    let mut raw = RawNode::dialling(&name(0), &at);
    raw.open_application(&mut scene.node);
    raw.open_completion();
    raw.wait(&mut scene.node, COMPLETION, ADMIT);
    assert!(!scene.is_ready(0), "a node needs another first probe to be ready");
    raw.sync(&mut scene.node);
    assert!(scene.is_ready(0));
}

/// ACKs, probes, messages, requests, replies and updates on either lane of a judged pair are dropped. They do
/// not affect the node's next pair. (Reconnect 1)
#[test]
fn records_of_an_ended_pair_do_not_affect_its_successor() {
    transport::only_libzmq("a fenced connection exists only there");
    let mut scene = MeshScene::listening(1);
    scene.follow(s(15));
    assert_eq!(scene.lost().len(), 1);
    let at = scene.raws[0].lane(APPLICATION).endpoint.clone();
    let new = RawNode::enter(&name(0), &at, &mut scene.node);
    let mut old = std::mem::replace(&mut scene.raws[0], new);
    scene.hear();
    scene.events.clear();
    let request = scene.node.outbox().request((&mesh(), &rid(&name(0))), &[b"?"], s(60)).unwrap();
    let asked = scene.raws[0].wait(&mut scene.node, APPLICATION, raw::NODE_REQUEST).number();
    let before = scene.node.engine.snapshot().counters.unadmitted;
    for record in [ack(scene.asked(0)), probe(1)] {
        old.send(APPLICATION, &record, &[]);
    }
    for record in [node_send(), node_request(1), channel_send("work"), channel_request(1, "work")] {
        old.send(APPLICATION, &record, &[b"a ghost"]);
    }
    old.send(COMPLETION, &reply(asked, 0), &[b"a ghost"]);
    old.update(raw::STOPPED);
    until(&mut [&mut scene.node], "all eight records are dropped", |nodes| {
        nodes[0].engine.snapshot().counters.unadmitted == before + 8
    });
    assert_eq!(scene.node.engine.snapshot().requests, 1);
    scene.follow(s(31));
    assert_eq!(scene.lost(), [(s(30), name(0), LostReason::Silence(Silence::NoAnswer))]);
    let ends: Vec<&OwnedEvent> = scene
        .events
        .iter()
        .map(|(_, event)| event)
        .filter(|event| !matches!(event, OwnedEvent::Missed { .. } | OwnedEvent::Lost { .. }))
        .collect();
    assert_eq!(ends, [&OwnedEvent::Unanswered { request, why: Unanswered::RouteLost }]);
}

/// Messages and requests that were sent on a lost pair are not sent again on the next one. (Reconnect 3)
#[test]
fn nothing_is_sent_again_on_the_next_pair() {
    let mut scene = MeshScene::dialling(1);
    let to = rid(&name(0));
    for _ in 0..20 {
        scene.node.outbox().send((&mesh(), &to), &[b"once"]).unwrap();
        scene.node.outbox().request((&mesh(), &to), &[b"?"], s(60)).unwrap();
    }
    break_pair(&mut scene);
    next_pair_hello(&mut scene);
    let (raw, node) = (&mut scene.raws[0], &mut scene.node);
    raw.send(APPLICATION, &head(ADMIT, &raw.body(APPLICATION)), &[]);
    raw.hello(node, COMPLETION);
    raw.send(COMPLETION, &head(ADMIT, &raw.body(COMPLETION)), &[]);
    raw.sync(node);
    // Records of the lost pair may still arrive by the route of that pair.
    let lane = raw.lane(APPLICATION);
    let is_application = |seen: &&Seen| [raw::NODE_SEND, raw::NODE_REQUEST].contains(&seen.command());
    let again = lane.seen.iter().filter(is_application).find(|seen| seen.route == lane.route);
    assert_eq!(again, None);
}
