//! Contract §5: a connection is ready once the handshake is complete and the host has prepared its handlers.

use wakeful::{
    Client, HostState, LostReason, NoRoute, OwnedEvent, Registration, RouteState, SendError, StateError,
};
use wakeful_testkit::mesh::{application, mesh, plain};
use wakeful_testkit::raw::{
    self, ADMIT, APPLICATION, COMPLETION, HELLO, PROBE, REPLY, Raw, RawNode, channel_request, channel_send,
    head, host,
};
use wakeful_testkit::{CHANNEL, Node, channel, ms, pass_all, rid, s, settle, until, until_ready};

const PREPARING: u8 = 0;
const UNAVAILABLE: u8 = 1 + 5;
const DUPLICATE: u32 = 10;

fn is_ready(event: &OwnedEvent) -> bool {
    matches!(event, OwnedEvent::Ready { .. })
}

fn states(node: &Node) -> Vec<RouteState> {
    node.engine.snapshot().connections.iter().map(|each| each.state).collect()
}

/// Creates a preparing client that a raw server has admitted.
fn preparing_client() -> (Raw, Node) {
    let mut raw = Raw::server("server");
    let mut node = Node::new();
    node.engine.prepare().unwrap();
    node.engine.connect(Client::new(channel(), rid("client")).server(raw.endpoint.clone())).unwrap();
    assert_eq!(raw.hello(&mut node).state, PREPARING);
    raw.send(&head(ADMIT, &raw.admission.bytes()), &[]);
    until(&mut [&mut node], "admitted", |nodes| states(nodes[0]) == [RouteState::Admitted]);
    (raw, node)
}

#[test]
fn a_preparing_client_is_admitted_but_sends_no_probe_until_it_resumes() {
    let (mut raw, mut node) = preparing_client();
    for _ in 0..90 {
        let _ = node.pass(s(1));
    }
    settle(&mut [&mut node]);
    raw.poll();
    assert_eq!(
        (raw.probes(), raw.taken(raw::UPDATE)),
        (vec![], vec![]),
        "the client sends nothing before its first probe"
    );
    assert_eq!(states(&node), [RouteState::Admitted], "a preparing host has no time limit");
    assert_eq!(node.engine.snapshot().intents[0].state, RouteState::Admitted);
    let call = node.engine.send(&channel(), &[b"?"]);
    assert_eq!(call, Err(SendError::RouteNotConnected(NoRoute::Unavailable)));
    assert!(!node.events().iter().any(is_ready));

    node.engine.resume().unwrap();
    let first = raw.wait_for(&mut node, "the first record", |_| true);
    assert_eq!(first.command(), PROBE, "the probe opens the connection");
    let told = raw.wait(&mut node, raw::UPDATE);
    assert_eq!(told.admission().state, raw::SERVING);
    let _ = node.turn();
    assert!(node.events().iter().any(is_ready));
    node.engine.send(&channel(), &[b"!"]).unwrap();
}

/// A call fails as `NotFound` if the only server has left service, and as `Unavailable` if that server is not
/// ready yet. A server can leave service before the client has prepared its handlers.
#[test]
fn a_preparing_clients_call_fails_as_not_found_once_its_server_drains() {
    let (mut raw, mut node) = preparing_client();
    for (state, why) in [(raw::DRAINING, NoRoute::NotFound), (raw::SERVING, NoRoute::Unavailable)] {
        raw.update(state);
        until(&mut [&mut node], "the call fails for the right reason", |nodes| {
            nodes[0].engine.send(&channel(), &[b"?"]) == Err(SendError::RouteNotConnected(why))
        });
        assert_eq!(states(&node), [RouteState::Admitted]);
    }
}

#[test]
fn a_preparing_server_answers_probes_but_has_no_ready_peer_until_it_resumes() {
    let mut node = Node::new();
    node.engine.prepare().unwrap();
    let bound = node.engine.serve(wakeful::Server::new(
        channel(),
        rid("server"),
        "tcp://127.0.0.1:0".parse().unwrap(),
    ));
    let mut raw = Raw::client("raw", &bound.unwrap().as_str().parse().unwrap());
    raw.send(&head(HELLO, &raw.admission.bytes()), &[]);
    assert_eq!(raw.wait(&mut node, ADMIT).admission().state, PREPARING);
    // The server answers each probe, so the peer never takes it for dead.
    for _ in 0..30 {
        let _ = node.pass(s(1));
        raw.sync(&mut node);
    }
    raw.send(&channel_request(7, CHANNEL), &[b"?"]);
    raw.send(&channel_send(CHANNEL), &[b"?"]);
    let answer = raw.wait(&mut node, REPLY);
    assert_eq!((answer.number(), answer.frames[0][13]), (7, UNAVAILABLE));
    raw.sync(&mut node);
    assert_eq!((states(&node), raw.probes()), (vec![RouteState::Admitted], vec![]));
    assert_eq!(node.engine.snapshot().counters.work_refused, 2);
    assert!(node.events().iter().all(|event| matches!(event, OwnedEvent::Admitted { .. })));

    node.engine.resume().unwrap();
    raw.wait(&mut node, PROBE);
    raw.send(&channel_request(8, CHANNEL), &[b"?"]);
    until(&mut [&mut node], "the request arrives", |nodes| {
        nodes[0].inbox.events.iter().any(|event| matches!(event, OwnedEvent::Request { .. }))
    });
}

#[test]
fn a_preparing_mesh_node_has_no_ready_peer_until_it_resumes() {
    // The node dials.
    let mut raw = RawNode::listening("raw");
    let mut node = Node::new();
    node.engine.prepare().unwrap();
    node.engine.join(plain("node").peer(raw.at())).unwrap();
    for leg in [APPLICATION, COMPLETION] {
        assert_eq!(raw.hello(&mut node, leg).state, PREPARING);
        raw.send(leg, &head(ADMIT, &raw.body(leg)), &[]);
    }
    until(&mut [&mut node], "admitted", |nodes| states(nodes[0]) == [RouteState::Admitted]);
    for _ in 0..60 {
        let _ = node.pass(s(1));
    }
    settle(&mut [&mut node]);
    raw.poll();
    assert_eq!((raw.probes(), states(&node)), (vec![], vec![RouteState::Admitted]));
    node.engine.resume().unwrap();
    raw.wait(&mut node, APPLICATION, PROBE);
    assert_eq!(raw.wait(&mut node, COMPLETION, raw::UPDATE).admission().state, raw::SERVING);
    let _ = node.turn();
    assert!(node.events().iter().any(is_ready));
    node.engine.send((&mesh(), &rid("raw")), &[b"!"]).unwrap();

    // The node listens.
    let mut node = Node::new();
    node.engine.prepare().unwrap();
    let bound = node.engine.join(host("node")).unwrap().unwrap();
    let mut raw = RawNode::dialling("raw", &bound.application.as_str().parse().unwrap());
    raw.open(&mut node);
    assert_eq!((raw.probes(), states(&node)), (vec![], vec![RouteState::Admitted]));
    assert!(!node.events().iter().any(is_ready));
    node.engine.resume().unwrap();
    raw.wait(&mut node, APPLICATION, PROBE);
    let _ = node.turn();
    assert!(node.events().iter().any(is_ready));
}

/// The peer begins to prepare after its first probe, while this host still prepares.
#[test]
fn a_host_that_resumes_makes_no_call_to_a_peer_that_prepares() {
    let mut node = Node::new();
    node.engine.prepare().unwrap();
    let bound = node.engine.join(host("node")).unwrap().unwrap();
    let mut raw = RawNode::dialling("raw", &application(&bound));
    raw.open(&mut node);
    raw.update(PREPARING);
    raw.send(COMPLETION, &raw::reply(1, 0), &[]);
    until(&mut [&mut node], "the update was read", |nodes| {
        nodes[0].engine.snapshot().counters.late_replies == 1
    });
    node.events();
    node.engine.resume().unwrap();
    until(&mut [&mut node], "ready", |nodes| nodes[0].inbox.events.iter().any(is_ready));
    let is_preparing =
        |event: &OwnedEvent| matches!(event, OwnedEvent::StateChanged { state: HostState::Preparing, .. });
    assert!(node.events().iter().any(is_preparing));
    assert!(node.engine.send((&mesh(), &rid("raw")), &[b"!"]).is_err());
}

/// The peer begins to prepare right after its first probe. The update takes the other lane, and arrives
/// first.
#[test]
fn an_update_that_overtakes_the_first_probe_still_counts() {
    let mut node = Node::new();
    let bound = node.engine.join(host("node")).unwrap().unwrap();
    let mut raw = RawNode::dialling("raw", &application(&bound));
    raw.open_application(&mut node);
    raw.open_completion();
    raw.wait(&mut node, COMPLETION, ADMIT);
    raw.update(PREPARING);
    raw.send(COMPLETION, &raw::reply(1, 0), &[]);
    until(&mut [&mut node], "the update was read", |nodes| {
        nodes[0].engine.snapshot().counters.late_replies == 1
    });
    raw.sync(&mut node);
    let is_preparing =
        |event: &OwnedEvent| matches!(event, OwnedEvent::StateChanged { state: HostState::Preparing, .. });
    assert!(node.events().iter().any(is_preparing));
    assert!(node.engine.send((&mesh(), &rid("raw")), &[b"!"]).is_err());
}

/// A peer says `serving` first. Only its next turn sends the first probe. The time limit of the handshake may
/// end between the two.
#[test]
fn a_peer_that_has_just_prepared_has_another_20_s_for_its_first_probe() {
    for probes in [true, false] {
        let mut node = Node::new();
        let bound = node.engine.join(host("node")).unwrap().unwrap();
        let mut raw = RawNode::dialling("raw", &application(&bound));
        raw.admission.state = PREPARING;
        raw.open_application(&mut node);
        raw.open_completion();
        raw.wait(&mut node, COMPLETION, ADMIT);
        for _ in 0..19 {
            let _ = node.pass(s(1));
        }
        raw.update(raw::SERVING);
        raw.send(COMPLETION, &raw::reply(1, 0), &[]);
        until(&mut [&mut node], "the update was read", |nodes| {
            nodes[0].engine.snapshot().counters.late_replies == 1
        });
        for _ in 0..2 {
            let _ = node.pass(s(1));
        }
        assert_eq!(states(&node), [RouteState::Admitted]);
        if probes {
            raw.sync(&mut node);
            assert_eq!(states(&node), [RouteState::Ready]);
            continue;
        }
        for _ in 0..20 {
            let _ = node.pass(s(1));
        }
        let lost =
            |event: &OwnedEvent| matches!(event, OwnedEvent::Lost { reason: LostReason::NeverReady, .. });
        assert!(node.events().iter().any(lost), "the time limit is extended only once");
    }
}

#[test]
fn two_preparing_engines_keep_their_connection_and_are_ready_once_both_have_resumed() {
    let mut server = Node::new();
    server.engine.prepare().unwrap();
    let bind = "tcp://127.0.0.1:0".parse().unwrap();
    let bound = server.engine.serve(wakeful::Server::new(channel(), rid("server"), bind)).unwrap();
    let mut client = Node::new();
    client.engine.prepare().unwrap();
    let to = bound.as_str().parse().unwrap();
    client.engine.connect(Client::new(channel(), rid("client")).server(to)).unwrap();
    until(&mut [&mut server, &mut client], "admitted", |nodes| {
        nodes.iter().all(|node| states(node) == [RouteState::Admitted])
    });
    pass_all(&mut [&mut server, &mut client], s(120), s(2));
    client.engine.resume().unwrap();
    until(&mut [&mut server, &mut client], "client ready", |nodes| states(nodes[1]) == [RouteState::Ready]);
    assert_eq!(states(&server), [RouteState::Admitted]);
    assert_eq!(
        client.engine.send(&channel(), &[b"?"]),
        Err(SendError::RouteNotConnected(NoRoute::Unavailable)),
        "the preparing server is connected, but takes no work yet"
    );
    server.engine.resume().unwrap();
    until(&mut [&mut server, &mut client], "ready", |nodes| states(nodes[0]) == [RouteState::Ready]);
    settle(&mut [&mut server, &mut client]);
    client.engine.send(&channel(), &[b"!"]).unwrap();
    for node in [&mut server, &mut client] {
        let events = node.events();
        assert!(!events.iter().any(|event| matches!(event, OwnedEvent::Lost { .. })), "{events:?}");
        assert_eq!(events.iter().filter(|event| matches!(event, OwnedEvent::Admitted { .. })).count(), 1);
        assert_eq!(events.iter().filter(|event| is_ready(event)).count(), 1);
    }
}

#[test]
fn a_server_drops_the_connection_of_a_preparing_client_that_exits() {
    let (mut server, at) = Node::server("server");
    let mut client = Node::new();
    client.engine.prepare().unwrap();
    client.engine.connect(Client::new(channel(), rid("client")).server(at)).unwrap();
    until(&mut [&mut server, &mut client], "admitted", |nodes| states(nodes[0]) == [RouteState::Admitted]);
    drop(client);
    until(&mut [&mut server], "the connection ends", |nodes| states(nodes[0]).is_empty());
}

/// The old client's machine is gone, so its transport reports no end. The old connection delays the next run
/// by 20 s at most, the time limit of any handshake.
#[test]
fn a_new_run_replaces_a_preparing_client_that_fell_silent() {
    let (mut node, at) = Node::server("server");
    let mut silent = Raw::client("raw", &at);
    silent.admission.state = PREPARING;
    silent.send(&head(HELLO, &silent.admission.bytes()), &[]);
    silent.wait(&mut node, ADMIT);
    for _ in 0..50 {
        let _ = node.pass(s(1));
    }
    assert_eq!(states(&node), [RouteState::Admitted], "a preparing client has no time limit");
    let mut next = Raw::client("raw", &at);
    next.admission.generation += 1;
    next.send(&head(HELLO, &next.admission.bytes()), &[]);
    settle(&mut [&mut node]);
    for _ in 0..21 {
        let _ = node.pass(s(1));
    }
    next.wait(&mut node, ADMIT);
    next.sync(&mut node);
    assert_eq!(states(&node), [RouteState::Ready]);
}

/// The repeated update shows whether the transport still works. TCP keep-alive would find a dead peer sooner,
/// but it rests while sent data is not acknowledged. So the update is rare.
#[test]
fn a_server_repeats_its_update_to_a_preparing_client_every_5_minutes() {
    let (mut raw, mut node) = server_of_a_preparing_client();
    for _ in 0..2 {
        for _ in 0..295 {
            let _ = node.pass(s(1));
        }
        settle(&mut [&mut node]);
        raw.poll();
        assert_eq!(raw.taken(raw::UPDATE), []);
        for _ in 0..5 {
            let _ = node.pass(s(1));
        }
        raw.wait(&mut node, raw::UPDATE);
    }
    assert_eq!(states(&node), [RouteState::Admitted]);
}

/// Creates a preparing server and a raw client that has sent its first probe.
fn preparing_server() -> (Raw, Node) {
    let mut node = Node::new();
    node.engine.prepare().unwrap();
    let server = wakeful::Server::new(channel(), rid("server"), "tcp://127.0.0.1:0".parse().unwrap());
    let at = node.serve(server);
    let raw = Raw::join("raw", &at, &mut node);
    assert_eq!(states(&node), [RouteState::Admitted]);
    (raw, node)
}

/// Creates a server and a raw client that is admitted and still prepares.
fn server_of_a_preparing_client() -> (Raw, Node) {
    let (mut node, at) = Node::server("server");
    let mut raw = Raw::client("raw", &at);
    raw.admission.state = PREPARING;
    raw.send(&head(HELLO, &raw.admission.bytes()), &[]);
    raw.wait(&mut node, ADMIT);
    (raw, node)
}

/// Says hello on a second connection of the same peer, and waits until the engine holds that hello.
fn second_hello(first: &Raw, node: &mut Node, generation: u64) -> Raw {
    let mut second = Raw::client("raw", &first.endpoint);
    second.admission = raw::Admission { generation, ..first.admission.clone() };
    second.send(&head(HELLO, &second.admission.bytes()), &[]);
    until(&mut [node], "the hello is held", |nodes| nodes[0].engine.snapshot().unadmitted == 1);
    second
}

/// The host may call `resume` long after its last turn. That time counts neither against the peer nor as its
/// round trip.
#[test]
fn a_connection_that_waited_for_its_host_is_ready_from_the_turn_after_resume() {
    let (mut raw, mut node) = preparing_server();
    node.engine.resume().unwrap();
    let _ = node.pass(s(5));
    let probe = raw.wait(&mut node, PROBE).number();
    raw.send(&raw::ack(probe), &[]);
    raw.sync(&mut node);
    assert_eq!(raw.probes(), [0; 0], "the second probe is due 5 s after the first");
    let status = node.engine.snapshot().connections[0].clone();
    assert_eq!((status.state, status.round_trip.unwrap().last), (RouteState::Ready, s(0)));
}

#[test]
fn a_preparing_server_ends_a_silent_connection_and_admits_the_next_run() {
    let (silent, mut node) = preparing_server();
    let mut next = second_hello(&silent, &mut node, 2);
    for _ in 0..16 {
        let _ = node.pass(s(1));
    }
    next.wait(&mut node, ADMIT);
    let lost = |event: &OwnedEvent| matches!(event, OwnedEvent::Lost { reason: LostReason::NeverReady, .. });
    assert!(node.events().iter().any(lost));
}

#[test]
fn a_preparing_server_refuses_a_second_connection_while_the_first_one_probes() {
    let (mut first, mut node) = preparing_server();
    let mut second = second_hello(&first, &mut node, 2);
    first.sync(&mut node);
    assert_eq!(second.wait(&mut node, raw::REJECT).reason(), DUPLICATE);
    for _ in 0..10 {
        for _ in 0..5 {
            let _ = node.pass(s(1));
        }
        first.sync(&mut node);
    }
    assert_eq!(states(&node), [RouteState::Admitted]);
}

#[test]
fn a_second_hello_that_has_gone_does_not_end_the_connection_of_a_preparing_client() {
    let (first, mut node) = server_of_a_preparing_client();
    let mut second = second_hello(&first, &mut node, 2);
    second.kill();
    until(&mut [&mut node], "it is gone", |nodes| nodes[0].engine.snapshot().unadmitted == 0);
    for _ in 0..45 {
        let _ = node.pass(s(1));
    }
    assert_eq!(states(&node), [RouteState::Admitted]);
    assert!(!node.events().iter().any(|event| matches!(event, OwnedEvent::Lost { .. })));
}

/// A client may name two addresses of one server.
#[test]
fn a_second_hello_of_the_same_run_does_not_end_the_connection_of_a_preparing_client() {
    let (first, mut node) = server_of_a_preparing_client();
    let mut second = second_hello(&first, &mut node, 1);
    for _ in 0..21 {
        let _ = node.pass(s(1));
    }
    assert_eq!(second.wait(&mut node, raw::REJECT).reason(), DUPLICATE);
    assert_eq!(states(&node), [RouteState::Admitted]);
}

/// The client's path was cut without a sign while it prepared. It serves now. On a living connection it would
/// have sent its first probe.
#[test]
fn a_second_hello_that_says_serving_ends_the_silent_connection_of_a_preparing_client() {
    let (first, mut node) = server_of_a_preparing_client();
    let mut second = Raw::client("raw", &first.endpoint);
    second.admission = raw::Admission { state: raw::SERVING, revision: 2, ..first.admission.clone() };
    second.send(&head(HELLO, &second.admission.bytes()), &[]);
    until(&mut [&mut node], "the hello is held", |nodes| nodes[0].engine.snapshot().unadmitted == 1);
    for _ in 0..21 {
        let _ = node.pass(s(1));
    }
    let answer = second.wait_for(&mut node, "an answer", |_| true);
    assert_eq!(answer.command(), ADMIT);
    second.sync(&mut node);
    assert_eq!(states(&node), [RouteState::Ready]);
}

/// The node has dialled the old run, so neither side sends a probe before the node is prepared.
#[test]
fn a_new_run_replaces_a_silent_peer_that_a_preparing_node_has_dialled() {
    let mut old = RawNode::listening("raw");
    let mut node = Node::new();
    node.engine.prepare().unwrap();
    let bound = node.engine.join(host("node").peer(old.at())).unwrap().unwrap();
    for leg in [APPLICATION, COMPLETION] {
        old.hello(&mut node, leg);
        old.send(leg, &head(ADMIT, &old.body(leg)), &[]);
    }
    until(&mut [&mut node], "admitted", |nodes| states(nodes[0]) == [RouteState::Admitted]);
    for _ in 0..50 {
        let _ = node.pass(s(1));
    }
    let mut new = RawNode::dialling("raw", &application(&bound));
    new.admission = raw::Admission { generation: 2, ..old.admission.clone() };
    new.send(APPLICATION, &head(HELLO, &new.body(APPLICATION)), &[]);
    until(&mut [&mut node], "the hello is held", |nodes| nodes[0].engine.snapshot().unadmitted == 1);
    for _ in 0..20 {
        let _ = node.pass(s(1));
    }
    new.wait(&mut node, APPLICATION, ADMIT);
}

#[test]
fn a_host_that_drains_before_it_is_prepared_still_notices_a_silent_peer() {
    let (_silent, mut node) = preparing_server();
    node.engine.drain(None).unwrap();
    for _ in 0..17 {
        let _ = node.pass(s(1));
    }
    assert_eq!(states(&node), []);
}

/// The server waits for this client, as it waits for a client that prepares.
#[test]
fn a_client_that_failed_before_it_was_prepared_is_not_ready_until_it_resumes() {
    let (mut server, at) = Node::server("server");
    let mut client = Node::new();
    client.engine.prepare().unwrap();
    client.engine.fail().unwrap();
    client.engine.connect(Client::new(channel(), rid("client")).server(at)).unwrap();
    until(&mut [&mut server, &mut client], "admitted", |nodes| {
        nodes.iter().all(|node| !states(node).is_empty())
    });
    pass_all(&mut [&mut server, &mut client], s(50), s(1));
    for node in [&mut server, &mut client] {
        assert_eq!(states(node), [RouteState::Admitted]);
        assert!(!node.events().iter().any(|event| matches!(event, OwnedEvent::Lost { .. })));
    }
    client.engine.resume().unwrap();
    until_ready(&mut [&mut server, &mut client], 1);
}

#[test]
fn a_preparing_client_that_fails_sends_nothing() {
    let (mut raw, mut node) = preparing_client();
    node.engine.fail().unwrap();
    settle(&mut [&mut node]);
    raw.poll();
    assert_eq!(raw.seen, []);
}

#[test]
fn a_preparing_client_that_ends_announces_only_its_stop() {
    for unregisters in [false, true] {
        let (mut raw, mut node) = preparing_client();
        if unregisters {
            node.engine.unregister(&Registration::Client(channel())).unwrap();
        } else {
            node.engine.stop(&mut node.inbox);
        }
        let first = raw.wait_for(&mut node, "the first record", |_| true);
        assert_eq!((first.command(), first.admission().state), (raw::UPDATE, raw::STOPPED));
        settle(&mut [&mut node]);
        raw.poll();
        assert_eq!(raw.seen, []);
    }
}

#[test]
fn a_serving_host_that_prepares_again_keeps_its_connections_but_gets_no_work() {
    let (mut server, mut client) = wakeful_testkit::pair();
    server.engine.prepare().unwrap();
    until(&mut [&mut server, &mut client], "the client learns that the server prepares", |nodes| {
        nodes[1].engine.send(&channel(), &[b"?"]).is_err()
    });
    pass_all(&mut [&mut server, &mut client], s(20), s(1));
    assert_eq!((server.ready_peers(), client.ready_peers()), (1, 1));
    server.engine.resume().unwrap();
    until(&mut [&mut server, &mut client], "the client learns that the server serves", |nodes| {
        nodes[1].engine.request(&channel(), &[b"?"], s(5)).is_ok()
    });
}

#[test]
fn a_host_refuses_its_current_state_and_every_state_after_stopped() {
    let mut node = Node::new();
    assert_eq!(node.engine.resume(), Err(StateError::Already { state: HostState::Serving }));
    node.engine.prepare().unwrap();
    assert_eq!(node.engine.prepare(), Err(StateError::Already { state: HostState::Preparing }));
    node.engine.fail().unwrap();
    assert_eq!(node.engine.fail(), Err(StateError::Already { state: HostState::Error }));
    assert_eq!(node.engine.drain(node.now - ms(1)), Err(StateError::DeadlinePassed));
    assert_eq!(node.engine.snapshot().host, HostState::Error, "a refused call changes nothing");
    node.engine.drain(None).unwrap();
    assert_eq!(node.engine.drain(None), Err(StateError::Already { state: HostState::Draining }));
    node.engine.relocate(node.now + s(500)).unwrap();
    assert!(node.engine.snapshot().leaves_within.is_some_and(|left| left > s(400)));
    node.engine.resume().unwrap();
    assert_eq!(node.engine.snapshot().leaves_within, None);
    node.engine.stop(&mut node.inbox);
    let refused = [
        node.engine.prepare(),
        node.engine.resume(),
        node.engine.fail(),
        node.engine.drain(None),
        node.engine.relocate(node.now - s(1)),
    ];
    assert_eq!(refused, [Err(StateError::Stopped); 5]);
    assert!(wakeful_testkit::steps::is_clean_stop(&node.events()));
}

/// A client is ready with a server that still prepares. Its host must learn when calls may begin, and when they must
/// end.
#[test]
fn a_client_is_notified_when_its_server_begins_and_ceases_to_take_calls() {
    let mut server = Node::new();
    server.engine.prepare().unwrap();
    let at =
        server.serve(wakeful::Server::new(channel(), rid("server"), "tcp://127.0.0.1:0".parse().unwrap()));
    let mut client = Node::client("client", &at);
    let states = |server: &mut Node, client: &mut Node, count: usize| {
        let mut states = Vec::new();
        until(&mut [server, client], "the states", |nodes| {
            states.extend(nodes[1].events().into_iter().filter_map(|event| match event {
                OwnedEvent::Ready { .. } => Some(None),
                OwnedEvent::StateChanged { state, .. } => Some(Some(state)),
                _ => None,
            }));
            states.len() >= count
        });
        states
    };
    assert_eq!(states(&mut server, &mut client, 2), [None, Some(HostState::Preparing)]);
    let unavailable = Err(SendError::RouteNotConnected(NoRoute::Unavailable));
    assert_eq!(client.engine.send(&channel(), &[b"?"]), unavailable);
    assert_eq!(client.engine.snapshot().connections[0].host_state, HostState::Preparing);
    server.engine.resume().unwrap();
    assert_eq!(states(&mut server, &mut client, 1), [Some(HostState::Serving)]);
    client.engine.send(&channel(), &[b"!"]).unwrap();
    server.engine.drain(None).unwrap();
    assert_eq!(states(&mut server, &mut client, 1), [Some(HostState::Draining)]);
    server.engine.resume().unwrap();
    assert_eq!(states(&mut server, &mut client, 1), [Some(HostState::Serving)]);
}

/// A dialler sends its first probe only when it is prepared. So its acceptor need not wait for the update.
#[test]
fn a_client_that_prepared_is_ready_and_serving_at_once() {
    let (mut raw, mut node) = server_of_a_preparing_client();
    raw.sync(&mut node);
    let events = node.events();
    assert!(events.iter().any(is_ready));
    assert!(!events.iter().any(|event| matches!(event, OwnedEvent::StateChanged { .. })));
}
