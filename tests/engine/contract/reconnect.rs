//! Contract §10, "Reconnect and termination", for ClientServer: a new connection repeats the whole opening and
//! takes over nothing from the old one. The tests of termination are in [`super::termination`].

use wakeful::{
    Client, Failure, LostReason, NoRoute, OwnedEvent, RejectReason, RouteState, SecurityId, SendError,
    Silence, Unanswered,
};
use wakeful_testkit::raw::{self, Admission, Raw, channel_request, channel_send, head, reply};
use wakeful_testkit::{CHANNEL, Node, channel, generation, rid, s, token_in, until};

use super::scene::{Scene, name};

/// Creates a client that has lost its server. The server has announced its stop, but still listens.
fn client_after_a_loss() -> Scene {
    let mut scene = Scene::at_client(1);
    lose(&mut scene);
    scene
}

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
fn second_hello(scene: &mut Scene) -> (Raw, u64) {
    scene.ack(0, scene.asked(0));
    scene.follow(s(2));
    let newer = Raw::client(&name(0), &scene.raws[0].endpoint);
    newer.send(&head(raw::HELLO, &newer.admission.bytes()), &[]);
    let asked = scene.raws[0].wait(&mut scene.node, raw::PROBE).number();
    scene.probes[0].push((s(2), asked));
    (newer, asked)
}

fn send(scene: &mut Scene) -> Result<(), SendError> {
    scene.node.engine.outbox().send(&channel(), &[b"anyone?"])
}

// ---- The new connection repeats the whole opening ----

/// A client that lost its server opens another physical connection and sends a complete hello.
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
/// expected, and then accepts the right one.
#[test]
fn a_reconnect_redoes_the_verification_of_identity() {
    let mut scene = client_with_expectations();
    verifies_again(&mut scene);
}

/// If the new list of `set_servers` names a server again, the server is left alone. The connection stays, and
/// the client still expects the same identity.
#[test]
fn a_server_that_is_named_again_stays_connected_and_is_still_verified() {
    let mut scene = client_with_expectations();
    let another = Raw::server(&name(1));
    let servers = [scene.raws[0].endpoint.clone(), another.endpoint.clone()];
    scene.node.engine.set_servers(&channel(), &servers).unwrap();
    scene.hear();
    assert!(scene.is_ready(0) && scene.events.is_empty(), "{:?}", scene.events);
    verifies_again(&mut scene);
}

/// Creates a client that expects its server to have a certain RID, generation and security identity.
fn client_with_expectations() -> Scene {
    let mut raw = Raw::server(&name(0));
    raw.admission.generation = 5;
    "alice".clone_into(&mut raw.admission.security);
    let security = Some(SecurityId::new("alice").unwrap());
    let mut node = Node::new();
    let client = Client::new(channel(), rid("client"));
    let client = client.expected_server(raw.endpoint.clone(), rid(&name(0)), Some(generation(5)), security);
    node.engine.connect(client).unwrap();
    raw.hello(&mut node);
    raw.admit(&mut node);
    let mut scene = Scene::begin(node, vec![raw]);
    scene.events.clear();
    scene
}

/// Ends the connection several times. Each time the server comes back with one wrong value first.
fn verifies_again(scene: &mut Scene) {
    type Change = (fn(&mut Admission), RejectReason);
    let changes: [Change; 4] = [
        (|admission| "someone-else".clone_into(&mut admission.rid), RejectReason::IdentityMismatch),
        (|admission| admission.generation = 4, RejectReason::LifecycleGenerationStale),
        (|admission| admission.generation = 6, RejectReason::LifecycleGenerationStale),
        (|admission| "mallory".clone_into(&mut admission.security), RejectReason::SecurityIdentityMismatch),
    ];
    for (change, reason) in changes {
        lose(scene);
        next_hello(scene);
        let right = scene.raws[0].admission.clone();
        change(&mut scene.raws[0].admission);
        scene.events.clear();
        scene.raws[0].send(&head(raw::ADMIT, &scene.raws[0].admission.bytes()), &[]);
        scene.until("the client refuses the server", |events| {
            events.iter().any(|(_, event)| matches!(event, OwnedEvent::Failed { .. }))
        });
        let [(_, OwnedEvent::Failed { failure, .. })] = &scene.events[..] else {
            panic!("{:?}", scene.events)
        };
        assert_eq!(*failure, Failure::Unexpected(reason));
        assert!(!scene.is_ready(0));

        scene.raws[0].admission = right;
        next_hello(scene);
        scene.raws[0].admit(&mut scene.node);
        assert!(scene.is_ready(0));
    }
}

/// The server verifies a returning client, too. A hello for another channel, in another role, or with the
/// server's own RID is refused, although the same client is ready.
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

/// After a loss there is no ready peer, and calls fail at once, until the new connection is admitted.
#[test]
fn the_ready_state_does_not_pass_to_the_next_connection() {
    let mut scene = client_after_a_loss();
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

/// The new connection has a new deadline. An ACK with the old connection's id does not extend it.
#[test]
fn the_pending_probe_does_not_pass_to_the_next_connection() {
    let mut scene = client_after_a_loss();
    let old = scene.asked(0);
    next_hello(&mut scene);
    let ready = scene.elapsed();
    scene.raws[0].admit(&mut scene.node);
    scene.hear();
    assert_ne!(scene.asked(0), old);
    scene.ack(0, old);
    scene.follow(ready + s(16));
    let silent = LostReason::Silence(Silence::NoAnswer);
    assert_eq!(scene.lost()[1..], [(ready + s(15), name(0), silent)]);
}

/// A pending request ends with its connection. A reply on the new connection is counted and dropped.
#[test]
fn a_pending_request_does_not_pass_to_the_next_connection() {
    let mut scene = Scene::at_client(1);
    let request = scene.node.engine.outbox().request(&channel(), &[b"?"], s(60)).unwrap();
    let asked = scene.raws[0].wait(&mut scene.node, raw::CHANNEL_REQUEST);
    lose(&mut scene);
    let ended = OwnedEvent::Unanswered { request, why: Unanswered::RouteLost };
    assert!(scene.events.iter().any(|(_, event)| *event == ended));
    next_hello(&mut scene);
    scene.raws[0].admit(&mut scene.node);
    scene.hear();
    scene.events.clear();
    scene.raws[0].send(&reply(asked.number(), 0), &[b"late"]);
    scene.hear();
    assert_eq!(scene.events, []);
    assert_eq!(scene.node.engine.snapshot().counters.late_replies, 1);
}

/// A reply token is void once its request's connection has ended. The peer's next connection gets no reply.
#[test]
fn a_reply_token_does_not_pass_to_the_next_connection() {
    let mut scene = Scene::at_server(1);
    scene.raws[0].send(&channel_request(77, CHANNEL), &[b"?"]);
    scene.hear();
    let token = token_in(&mut scene.events);
    scene.raws[0].kill();
    scene.until_lost(1);
    scene.raws[0] = Raw::join(&name(0), &scene.raws[0].endpoint.clone(), &mut scene.node);
    let sent = scene.node.engine.outbox().reply(token.unwrap(), &[b"!"]);
    assert_eq!(sent.unwrap_err().error, SendError::RequestGone);
    scene.hear();
    assert_eq!(scene.raws[0].taken(raw::REPLY), []);
}

/// ACKs, probes, messages and requests on a judged connection are dropped. They do not affect the peer's next
/// connection.
#[test]
fn records_of_an_ended_connection_do_not_affect_its_successor() {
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
/// only pending id. The second is admitted in the same turn in which the first ends.
#[test]
fn a_newer_connection_waits_for_the_end_of_the_older_one() {
    let mut scene = Scene::at_server(1);
    let (mut newer, asked) = second_hello(&mut scene);
    scene.follow(s(15));
    let times: Vec<_> = scene.probes[0][1..].iter().map(|&(at, id)| (at, id == asked)).collect();
    assert_eq!(times, [2, 5, 10].map(|at| (s(at), true)));
    assert_eq!(scene.lost(), [(s(15), name(0), LostReason::Silence(Silence::NoAnswer))]);
    newer.wait(&mut scene.node, raw::ADMIT);
    newer.sync(&mut scene.node);
    assert!(scene.is_ready(0));
    assert_eq!(scene.elapsed(), s(15));
}

/// If the older connection answers, it stays, and the newer one is refused.
#[test]
fn an_older_connection_that_answers_stays() {
    const DUPLICATE: u32 = 10;
    let mut scene = Scene::at_server(1);
    let (mut newer, asked) = second_hello(&mut scene);
    scene.ack(0, asked);
    assert_eq!(newer.wait(&mut scene.node, raw::REJECT).reason(), DUPLICATE);
    scene.follow(s(16));
    assert!(scene.is_ready(0) && scene.lost().is_empty());
}

// ---- Nothing is sent again ----

/// Messages and requests that were sent on a lost connection are not sent again on the next one.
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
#[test]
fn nothing_is_sent_again_to_another_server() {
    let mut scene = Scene::at_client(2);
    scene.answers = vec![false, true];
    scene.ack(1, scene.asked(1));
    for _ in 0..10 {
        scene.node.engine.outbox().request(&channel(), &[b"once"], s(60)).unwrap();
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
