//! Contract §9, pressure: a pause of the host changes no readiness and no deadline, and a new socket has the present
//! pressure from its first record. Contract §10 lists these clauses under "Failure isolation".

use wakeful::{Client, Event, HostState, LostReason, Outbox, OwnedEvent, Pressure, Server, Subscriber};
use wakeful_testkit::fanout::{RawPublisher, ticks};
use wakeful_testkit::mesh::mesh;
use wakeful_testkit::raw::{
    self, ACK, ADMIT, APPLICATION, COMPLETION, HELLO, Raw, RawNode, channel_send, credit, head, host,
    node_send, pack, probe, reply,
};
use wakeful_testkit::scene::{MeshScene, Probed, Scene};
use wakeful_testkit::{
    CHANNEL, Config, Node, arrive, channel, ms, rid, s, seeded, settle, spend, transport, until,
};

const BOTH: [Pressure; 2] = [Pressure::Running, Pressure::Paused];

/// Creates a node with this pressure before anything is registered.
fn under(pressure: Pressure) -> Node {
    let mut node = Node::new();
    node.engine.set_pressure(pressure);
    node
}

fn is_for_the_host(event: &OwnedEvent) -> bool {
    matches!(event, OwnedEvent::Message { .. } | OwnedEvent::Replied { .. } | OwnedEvent::Published { .. })
}

/// Asserts that one record arrives: at once if the host is running, and otherwise after the pause.
#[track_caller]
fn comes_as_the_host_runs(mut node: Node, pressure: Pressure, what: &str) {
    settle(&mut [&mut node]);
    let came = node.events().iter().filter(|event| is_for_the_host(event)).count();
    assert_eq!(came, usize::from(pressure == Pressure::Running), "{what} under {pressure:?}");
    assert_eq!(node.ready_peers(), 1, "{what}: the peer is ready during a pause, too");
    node.engine.set_pressure(Pressure::Running);
    settle(&mut [&mut node]);
    let came = came + node.events().iter().filter(|event| is_for_the_host(event)).count();
    assert_eq!(came, 1, "{what}");
}

/// A server's socket opens under either pressure. The client sends its first message together with the probe
/// that makes it ready. A paused host gets that message only after the pause. (Failure isolation 1; contract §9)
#[test]
fn a_new_listening_lane_has_the_hosts_present_pressure() {
    for pressure in BOTH {
        let mut node = under(pressure);
        let bind = "tcp://127.0.0.1:0".parse().unwrap();
        let bound = node.engine.serve(Server::new(channel(), rid("server"), bind)).unwrap();
        let mut raw = Raw::client("raw", &bound.as_str().parse().unwrap());
        raw.send(&head(HELLO, &raw.admission.bytes()), &[]);
        raw.wait(&mut node, ADMIT);
        raw.send(&probe(1), &[]);
        raw.send(&channel_send(CHANNEL), &[b"first"]);
        comes_as_the_host_runs(node, pressure, "a server's lane");
    }
}

/// A client's socket opens under either pressure. A paused host gets the reply to its first request only after
/// the pause. (Failure isolation 1; contract §9)
#[test]
fn a_new_dialled_lane_has_the_hosts_present_pressure() {
    for pressure in BOTH {
        let mut raw = Raw::server("raw");
        let mut node = under(pressure);
        node.engine.connect(Client::new(channel(), rid("client")).server(raw.endpoint.clone())).unwrap();
        raw.hello(&mut node);
        raw.admit(&mut node);
        node.engine.request(&channel(), &[b"?"], s(60)).unwrap();
        let asked = raw.wait(&mut node, raw::CHANNEL_REQUEST);
        raw.send(&reply(asked.number(), 0), &[b"!"]);
        comes_as_the_host_runs(node, pressure, "a client's lane");
    }
}

/// A new socket of a running host is not paused. So records that the engine has held reach the host in later
/// turns. Here the engine holds the end of a pack, because a connection's share of a turn is 64
/// records. This holds for a server, a client, and a mesh node that listens or dials.
/// (Failure isolation 1; contract §9)
#[test]
fn a_new_lane_of_a_running_host_is_not_paused() {
    let all_come = |mut node: Node, what: &str| {
        settle(&mut [&mut node]);
        let came = node.events().iter().filter(|event| is_for_the_host(event)).count();
        assert_eq!(came, 100, "{what}");
    };
    let packed = |head: Vec<u8>| pack(&vec![(head, &[&b"x"[..]][..]); 100]);
    // The extension for calls lets a server send messages.
    let extensions = [credit(1_024), vec![3, 0, 0, 0, 0]].concat();

    let mut raw = Raw::server("raw");
    raw.admission.extensions.clone_from(&extensions);
    let mut node = Node::client("client", &raw.endpoint);
    raw.hello(&mut node);
    raw.admit(&mut node);
    raw.send(&packed(channel_send(CHANNEL)), &[]);
    all_come(node, "a client's lane");

    let (mut node, at) = Node::server("server");
    let mut raw = Raw::client("raw", &at);
    raw.admission.extensions.clone_from(&extensions);
    raw.greet(&mut node);
    raw.send(&packed(channel_send(CHANNEL)), &[]);
    all_come(node, "a server's lane");

    let (mut node, at) = Node::listens(host("node"));
    let mut raw = RawNode::dialling("raw", &at);
    raw.admission.extensions.clone_from(&extensions);
    raw.open(&mut node);
    raw.send(APPLICATION, &packed(node_send()), &[]);
    all_come(node, "a listening node");

    let mut raw = RawNode::listening("raw");
    raw.admission.extensions = extensions;
    let (mut node, _) = Node::join(wakeful::MeshNode::new(mesh(), rid("node")).peer(raw.at()));
    raw.admit(&mut node);
    raw.send(APPLICATION, &packed(node_send()), &[]);
    all_come(node, "a node that dials");
}

/// A pause holds back the first message on an application lane, for a listener and for a dialler. It does not
/// hold back a reply on a completion lane. (Failure isolation 1; contract §9)
#[test]
fn a_pause_holds_back_only_the_application_lanes_of_a_mesh() {
    for pressure in BOTH {
        let mut node = under(pressure);
        let bound = node.engine.join(host("node")).unwrap().unwrap();
        let mut raw = RawNode::dialling("raw", &bound.application.as_str().parse().unwrap());
        raw.open_application(&mut node);
        raw.open_completion();
        raw.wait(&mut node, COMPLETION, ADMIT);
        raw.send(APPLICATION, &probe(1), &[]);
        raw.send(APPLICATION, &node_send(), &[b"first"]);
        comes_as_the_host_runs(node, pressure, "a listening node");

        let mut raw = RawNode::listening("raw");
        let mut node = under(pressure);
        node.engine.join(wakeful::MeshNode::new(mesh(), rid("node")).peer(raw.at())).unwrap();
        raw.admit(&mut node);
        raw.send(APPLICATION, &node_send(), &[b"first"]);
        comes_as_the_host_runs(node, pressure, "a node that dials");

        let mut raw = RawNode::listening("raw");
        let mut node = under(pressure);
        node.engine.join(wakeful::MeshNode::new(mesh(), rid("node")).peer(raw.at())).unwrap();
        raw.admit(&mut node);
        node.engine.request((&mesh(), &rid("raw")), &[b"?"], s(60)).unwrap();
        let asked = raw.wait(&mut node, APPLICATION, raw::NODE_REQUEST);
        raw.send(COMPLETION, &reply(asked.number(), 0), &[b"!"]);
        comes_as_the_host_runs(node, Pressure::Running, "a completion lane");
    }
}

/// A paused host gets published records at once. (Failure isolation 1; contract §9)
#[test]
fn a_pause_never_holds_back_published_records() {
    let mut node = under(Pressure::Paused);
    let mut raw = RawPublisher::new();
    let subscriber = Subscriber::new(ticks()).publisher(raw.endpoint.clone()).filter(b"");
    node.engine.subscribe(subscriber).unwrap();
    raw.subscribed(&mut node, 1, s(0));
    raw.send(&[b"t", b"1"]);
    settle(&mut [&mut node]);
    assert_eq!(node.events().iter().filter(|event| is_for_the_host(event)).count(), 1);
}

/// Under either pressure, peers that answer stay ready and are probed every 5 s, in ClientServer and in a
/// mesh. The host's state does not change. (Failure isolation 1; contract §9)
#[test]
fn a_pause_changes_no_readiness_host_state_or_deadline() {
    fn stays<P: Probed>(mut scene: Scene<P>, pressure: Pressure) {
        scene.node.engine.set_pressure(pressure);
        scene.answers = vec![true];
        scene.ack(0, scene.asked(0));
        scene.follow(s(61));
        assert!(scene.is_ready(0) && scene.missed().is_empty() && scene.lost().is_empty(), "{pressure:?}");
        assert_eq!(scene.probes[0].len(), 13, "{pressure:?}");
        assert_eq!(scene.node.engine.snapshot().host, HostState::Serving);
    }
    for pressure in BOTH {
        for scene in Scene::at_either_end(1) {
            stays(scene, pressure);
        }
        for scene in MeshScene::either(1) {
            stays(scene, pressure);
        }
    }
}

/// Pauses the host, and waits until the engine holds this many messages of a client.
fn hold(client: &Raw, node: &mut Node, count: u64) {
    node.engine.set_pressure(Pressure::Paused);
    (0..count).for_each(|_| client.send(&channel_send(CHANNEL), &[b"word"]));
    until(&mut [node], "the messages are held", |nodes| {
        nodes[0].engine.snapshot().connections.iter().any(|each| each.held == count)
    });
}

/// The host has not got the last message of a lost peer. The old connection still ends after 15 s, so that the
/// peer's next run can connect. (Failure isolation 1; contract §9)
#[test]
fn a_lost_peer_can_connect_again_during_a_pause() {
    let (mut old, mut node) = Raw::ready_client("raw");
    hold(&old, &mut node, 1);
    old.kill();
    until(&mut [&mut node], "the peer is half-closed", |nodes| nodes[0].ready_peers() == 0);
    let mut new = Raw::client("raw", &old.endpoint);
    new.admission.generation += 1;
    new.send(&head(HELLO, &new.admission.bytes()), &[]);
    settle(&mut [&mut node]);
    node.events();
    for _ in 0..15 {
        assert_eq!(node.events(), []);
        let _ = node.pass(s(1));
    }
    new.wait(&mut node, ADMIT);
    new.sync(&mut node);
    assert!(matches!(node.events()[0], OwnedEvent::Lost { reason: LostReason::Transport, .. }));
    assert_eq!(node.ready_peers(), 1);
}

/// During the pause, one client has sent more than its share of several turns. The host then needs 2 ms for each
/// message. (Failure isolation 1; contract §9)
#[test]
fn after_a_pause_one_peers_held_messages_delay_no_ack_to_another() {
    let (flooder, mut node) = Raw::ready_client("flooder");
    let mut quiet = Raw::join("quiet", &flooder.endpoint, &mut node);
    hold(&flooder, &mut node, 500);
    node.engine.set_pressure(Pressure::Running);
    flooder.send(&channel_send(CHANNEL), &[b"word"]);
    quiet.send(&probe(7), &[]);
    arrive();
    let mut slow = |event: Event<'_>, _: &mut Outbox<'_>| {
        if let Event::Message { .. } = event {
            spend(ms(2));
        }
    };
    for _ in 0..50 {
        let _ = node.engine.turn_at(node.now, &mut slow);
        arrive();
        quiet.poll();
        if !quiet.taken(ACK).is_empty() {
            return;
        }
    }
    panic!("no ACK in 50 turns");
}

/// The host pauses after each message, and ends the pause before the next turn. So every turn ends with a pause,
/// also long after the peer's end. (Failure isolation 1; contract §9)
#[test]
fn a_host_that_pauses_in_each_turn_gets_all_messages_of_a_lost_peer() {
    const MESSAGES: u64 = 40;
    let (mut raw, mut node) = Raw::ready_client("raw");
    hold(&raw, &mut node, MESSAGES);
    raw.kill();
    until(&mut [&mut node], "the peer is half-closed", |nodes| nodes[0].ready_peers() == 0);
    let mut heard = 0;
    for _ in 0..MESSAGES {
        node.engine.set_pressure(Pressure::Running);
        node.now += s(1);
        let _ = node.engine.turn_at(node.now, &mut |event: Event<'_>, outbox: &mut Outbox<'_>| {
            heard += u64::from(matches!(event, Event::Message { .. }));
            outbox.set_pressure(Pressure::Paused);
        });
    }
    assert_eq!(heard, MESSAGES);
}

/// The host takes one message in each turn. The peer's next run has to wait for at most 15 s, although more messages
/// of the old run are left. (Failure isolation 1; contract §9)
#[test]
fn a_lost_peer_can_connect_again_during_short_pauses() {
    let (mut old, mut node) = Raw::ready_client("raw");
    hold(&old, &mut node, 100);
    old.kill();
    until(&mut [&mut node], "the peer is half-closed", |nodes| nodes[0].ready_peers() == 0);
    let mut new = Raw::client("raw", &old.endpoint);
    new.admission.generation += 1;
    new.send(&head(HELLO, &new.admission.bytes()), &[]);
    until(&mut [&mut node], "the hello is held", |nodes| nodes[0].engine.snapshot().unadmitted == 1);
    for _ in 0..16 {
        node.engine.set_pressure(Pressure::Running);
        node.now += s(1);
        let _ = node.engine.turn_at(node.now, &mut |event: Event<'_>, outbox: &mut Outbox<'_>| {
            if let Event::Message { .. } = event {
                outbox.set_pressure(Pressure::Paused);
            }
        });
    }
    new.wait(&mut node, ADMIT);
}

/// The hello uses up the client's share, so the first probe is held. Then the pause begins.
/// (Failure isolation 1; contract §9)
#[test]
fn a_pause_that_begins_before_the_first_probe_is_handled_loses_no_message() {
    transport::only_libzmq("only a shared lane is read beyond a share");
    let config = Config { share_bytes_max: 4 << 10, ..seeded() };
    let (mut node, at) = Node::server_with(config, "server");
    let mut raw = Raw::client("raw", &at);
    raw.admission.extensions = [&[200, 0, 0, 0x20, 0][..], &vec![0; 0x2000]].concat();
    raw.send(&head(HELLO, &raw.admission.bytes()), &[]);
    raw.send(&probe(1), &[]);
    arrive();
    until(&mut [&mut node], "admitted", |nodes| nodes[0].engine.snapshot().connections.len() == 1);
    assert_eq!(node.engine.snapshot().connections[0].held, 1, "the first probe is held");
    node.engine.set_pressure(Pressure::Paused);
    raw.send(&channel_send(CHANNEL), &[b"word"]);
    settle(&mut [&mut node]);
    node.engine.set_pressure(Pressure::Running);
    until(&mut [&mut node], "the message", |nodes| {
        nodes[0].events().iter().any(|event| matches!(event, OwnedEvent::Message { .. }))
    });
}

/// Without flow control, a pause holds an ACK behind the records of its peer. (contract §9)
#[test]
fn an_ack_that_a_pause_has_held_counts_although_its_backlog_outlasts_the_deadline() {
    let (mut node, at) = Node::server("server");
    let mut client = Raw::join("client", &at, &mut node);
    node.engine.set_pressure(Pressure::Paused);
    (0..50).for_each(|_| client.message("slow"));
    for _ in 0..149 {
        client.answer();
        node.now += ms(100);
        settle(&mut [&mut node]);
    }
    node.engine.set_pressure(Pressure::Running);
    for _ in 0..60 {
        node.now += ms(20);
        let _ = node.engine.turn_at(node.now, &mut wakeful::host_fn(|_, _| spend(ms(20))));
    }
    assert_eq!(node.ready_peers(), 1);
}
