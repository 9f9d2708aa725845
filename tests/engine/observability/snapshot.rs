//! Tests the snapshot: the states of connections, intents and topologies, the host's own stalls, and the
//! bounds of its lists.

use wakeful::{
    ChannelName, Client, Degraded, Endpoint, HostState, LastFailure, LostReason, MeshNode, Publisher,
    RouteState, SendError, Silence, Snapshot, Subscriber, TopologyState, TopologyStatus,
};
use wakeful_testkit::mesh::{mesh, node_descriptor, plain};
use wakeful_testkit::raw::{self, Raw, channel_send};
use wakeful_testkit::{CHANNEL, Config, Node, channel, ms, mute, pair, rid, s, seeded, settle, until};

fn topology(node: &Node) -> TopologyStatus {
    node.engine.snapshot().topologies[0].clone()
}

#[test]
fn a_connection_status_shows_probes_deadline_and_traffic_in_both_directions() {
    let (mut raw, mut node) = Raw::ready_client("raw");
    settle(&mut [&mut node]);
    let asked = |node: &Node| node.engine.snapshot().connections[0].clone();
    let before = asked(&node);
    assert_eq!((before.state, before.asks, before.round_trip), (RouteState::Ready, 1, None));
    assert_eq!((before.deadline_left, before.asked_ago), (Some(s(15)), Some(ms(0))));
    // The engine's first probe stays unanswered for 900 ms.
    let _ = node.pass(ms(900));
    let waiting = asked(&node);
    assert_eq!((waiting.deadline_left, waiting.asked_ago), (Some(ms(14_100)), Some(ms(900))));
    let id = raw.probes()[0];
    raw.send(&raw::ack(id), &[]);
    raw.sync(&mut node);
    let answered = asked(&node);
    assert_eq!((answered.deadline_left, answered.asks, answered.asked_ago), (Some(s(15)), 0, None));
    let trip = answered.round_trip.unwrap();
    assert_eq!((trip.last, trip.smoothed, trip.worst), (ms(900), ms(900), ms(900)));
    // The message has 12 bytes of head and 3 bytes of payload. `sync` adds a probe of 13 bytes.
    raw.send(&channel_send(CHANNEL), &[b"abc"]);
    raw.sync(&mut node);
    let after = asked(&node);
    let head = channel_send(CHANNEL).len() as u64;
    assert_eq!(after.received.records - answered.received.records, 2, "the message and a probe");
    assert_eq!(after.received.bytes - answered.received.bytes, head + 3 + 13);
    assert_eq!(after.sent.records, 0);
}

#[test]
fn a_connection_status_counts_sent_records_and_sends_that_found_a_full_queue() {
    let (_server, mut client) = pair();
    let record = vec![7; 1 << 16];
    let mut taken = 0_u64;
    loop {
        match client.engine.send(&channel(), &[&record]) {
            Ok(()) => taken += 1,
            Err(error) => break assert_eq!(error, SendError::WouldBlock),
        }
    }
    let to = client.engine.snapshot().connections[0].clone();
    assert_eq!((to.sent.records, to.queue_full), (taken, 1));
    assert!(to.sent.bytes > taken << 16);
}

#[test]
fn a_client_topology_is_starting_then_ready_degraded_stopping_and_stopped() {
    let mut server = Raw::server("raw");
    let mut node = Node::client("client", &server.endpoint);
    assert_eq!(topology(&node).state, TopologyState::Starting);
    assert_eq!((topology(&node).ready, topology(&node).not_connected), (0, 1));
    server.hello(&mut node);
    server.admit(&mut node);
    assert_eq!((topology(&node).state, topology(&node).ready), (TopologyState::Ready, 1));
    server.kill();
    until(&mut [&mut node], "the loss", |nodes| nodes[0].ready_peers() == 0);
    settle(&mut [&mut node]);
    let lost = topology(&node);
    assert_eq!(lost.state, TopologyState::Degraded(Degraded::NotConnected));
    assert_eq!((lost.ready, lost.not_connected, lost.not_required), (0, 1, 0));
    let _ = node.pass(ms(700));
    let intent = node.engine.snapshot().intents[0].clone();
    assert_eq!(intent.last_failure, Some(LastFailure::Lost(LostReason::Transport)));
    assert!(intent.last_failure_ago.is_some_and(|ago| ago >= ms(700)), "{intent:?}");
    node.engine.fail().unwrap();
    assert_eq!(topology(&node).state, TopologyState::Degraded(Degraded::HostError));
    node.engine.drain(None).unwrap();
    assert_eq!(topology(&node).state, TopologyState::Stopping);
    node.engine.stop(&mut node.inbox);
    assert_eq!(topology(&node).state, TopologyState::Stopped);
}

#[test]
fn a_topology_is_starting_while_its_host_prepares_and_degraded_without_its_registry() {
    let mut node = Node::new();
    node.engine.prepare().unwrap();
    node.engine.connect(Client::new(channel(), rid("client")).described([])).unwrap();
    assert_eq!(topology(&node).state, TopologyState::Starting);
    node.engine.resume().unwrap();
    assert_eq!(topology(&node).state, TopologyState::Ready, "no endpoint is wanted");
    let name = node.engine.snapshot().registries[0].topology.clone();
    node.engine.registry_unavailable(&name).unwrap();
    assert_eq!(topology(&node).state, TopologyState::Degraded(Degraded::RegistryUnavailable));
    assert_eq!(node.engine.snapshot().host, HostState::Serving);
}

#[test]
fn a_snapshot_lists_the_last_16_stalls_of_the_host_newest_first() {
    // While a handshake runs, the engine wants a turn within 1 s.
    let (_mute, at) = mute();
    let mut node = Node::client("client", &at);
    let _ = node.turn();
    let _ = node.pass(s(3));
    let _ = node.pass(ms(500));
    let _ = node.pass(s(5));
    let snapshot = node.engine.snapshot();
    let ledger: Vec<_> = snapshot.last_stalls.iter().map(|stall| (stall.ago, stall.unwatched)).collect();
    assert_eq!(ledger, [(s(0), s(4)), (ms(5_500), s(2))]);
    for _ in 0..40 {
        let _ = node.pass(s(2));
    }
    let snapshot = node.engine.snapshot();
    assert_eq!((snapshot.stalls, snapshot.last_stalls.len()), (42, 16));
    assert_eq!(snapshot.last_stalls[15].ago, s(30));
}

/// The bound is `snapshot_entries_max` (contract §9).
#[test]
fn each_list_of_a_snapshot_ends_at_its_bound_and_the_rest_is_counted() {
    let config = Config { snapshot_entries_max: 2, ..seeded() };
    let (mut node, at) = Node::server_with(config.clone(), "server");
    let raws: Vec<Raw> = (0..5).map(|number| Raw::join(&format!("raw-{number}"), &at, &mut node)).collect();
    let snapshot = node.engine.snapshot();
    assert_eq!((snapshot.connections.len(), snapshot.left_out.connections), (2, 3));
    assert_eq!(snapshot.topologies[0].ready, 5, "counts have no bound");
    drop(raws);

    let mut client = Node::with(config);
    let many = (1..=5).map(|port| format!("tcp://127.0.0.1:{port}").parse().unwrap());
    let options = many.fold(Client::new(channel(), rid("client")), Client::server);
    client.engine.connect(options).unwrap();
    let snapshot = client.engine.snapshot();
    assert_eq!((snapshot.intents.len(), snapshot.left_out.intents), (2, 3));
    assert_eq!(snapshot.topologies[0].not_connected, 5);
    assert!(snapshot.to_string().contains("3 more endpoints"), "{snapshot}");

    let ticks: ChannelName = "ticks".parse().unwrap();
    let mut subscriber = Subscriber::new(ticks.clone()).filters_later();
    let mut publishers = Vec::new();
    for _ in 0..5 {
        let mut node = Node::new();
        let bound =
            node.engine.bind_publisher(Publisher::new(ticks.clone(), "tcp://127.0.0.1:0".parse().unwrap()));
        subscriber = subscriber.publisher(Endpoint::try_from(&bound.unwrap()).unwrap());
        publishers.push(node);
    }
    client.engine.subscribe(subscriber.filter(b"")).unwrap();
    until(&mut [&mut client], "all publishers are ready", |nodes| {
        for publisher in &mut publishers {
            let _ = publisher.turn();
            publisher.engine.publish(&ticks, b"topic", &[b"x"]).unwrap();
        }
        let snapshot = nodes[0].engine.snapshot();
        (snapshot.sources.len(), snapshot.left_out.sources) == (2, 3)
    });
    let peers = (1..=5).map(|port| format!("tcp://127.0.0.1:{port}").parse().unwrap());
    client.engine.join(peers.fold(plain("node"), MeshNode::peer)).unwrap();
    let described = |number: u32| node_descriptor(&format!("node-{number}"), 1, None);
    client.outbox().set_node_descriptors(&mesh(), &[1, 2, 3, 4, 5].map(described)).unwrap();
    let snapshot = client.engine.snapshot();
    let nodes: usize = snapshot.meshes.iter().map(|mesh| mesh.nodes.len()).sum();
    assert_eq!((nodes, snapshot.left_out.nodes), (2, 3));
}

#[test]
fn a_reused_snapshot_keeps_no_old_entries() {
    let (mut server, client) = pair();
    let mut snapshot = Snapshot::default();
    server.engine.snapshot_into(&mut snapshot);
    assert_eq!((snapshot.connections.len(), snapshot.topologies.len()), (1, 1));
    drop(client);
    until(&mut [&mut server], "the loss", |nodes| nodes[0].ready_peers() == 0);
    settle(&mut [&mut server]);
    server.engine.snapshot_into(&mut snapshot);
    assert_eq!((snapshot.connections.len(), snapshot.topologies[0].ready), (0, 0));
    Node::new().engine.snapshot_into(&mut snapshot);
    assert!(snapshot.topologies.is_empty() && snapshot.servers.is_empty());
}

#[test]
fn the_text_of_a_snapshot_shows_unanswered_probes_and_the_reason_of_a_loss() {
    let (_raw, mut node) = Raw::ready_client("frozen");
    for _ in 0..12 {
        let _ = node.pass(s(1));
        settle(&mut [&mut node]);
    }
    let text = node.engine.snapshot().to_string();
    assert!(text.contains("server of orders: ready, 1 ready"), "{text}");
    assert!(
        text.contains(
            "frozen of ClientServer orders: ready, 3.0s to its deadline, 3 probes unanswered for 12.0s"
        ),
        "{text}"
    );

    let mut server = Raw::server("raw");
    let mut client = Node::client("client", &server.endpoint);
    server.hello(&mut client);
    server.admit(&mut client);
    for _ in 0..17 {
        let _ = client.pass(s(1));
        settle(&mut [&mut client]);
    }
    let intent = client.engine.snapshot().intents[0].clone();
    assert_eq!(intent.last_failure, Some(LastFailure::Lost(LostReason::Silence(Silence::NoAnswer))));
    assert!(client.engine.snapshot().to_string().contains("no answer for 15 s"));
}
