//! Wrong calls on a mesh. Each must return a typed error that says what was wrong, and change nothing.

use std::net::TcpListener;
use std::time::Duration;

use wakeful::{
    BindEndpoint, Client, Engine, IoError, Lanes, MeshName, MeshNode, NoRoute, NodeDescriptor, NodeEndpoint,
    ObjectRole, OwnedEvent, Publisher, RegisterError, SERVES_MAX, SecurityId, SendError, Server, Subscriber,
    TopologyName,
};
use wakeful_testkit::mesh::{application, listening, mesh, mesh_pair, named, plain, weight};
use wakeful_testkit::raw::RawNode;
use wakeful_testkit::steps::next_token;
use wakeful_testkit::{Node, generation, rid, s, settle, until, until_lost};

use super::{endpoint, refused, says, state};

const ANY: &str = "tcp://127.0.0.1:0";

fn hall() -> MeshName {
    MeshName::new("hall").unwrap()
}

/// Returns a node of a mesh other than the usual one.
fn elsewhere() -> MeshNode {
    MeshNode::new(hall(), rid("x"))
}

/// Returns a lone node of the usual mesh that serves "work".
fn alone() -> Node {
    Node::join(listening("a").serve(named("work"), weight(1))).0
}

// ---- Registration ----

#[test]
fn an_engine_takes_one_node_for_each_mesh() {
    let mut node = alone();
    for second in [plain("a"), plain("b"), listening("b").serve(named("play"), weight(1))] {
        let error = refused(&mut node, &["lobby", "already has a node"], |engine| engine.join(second));
        assert_eq!(error, RegisterError::SecondMesh { mesh: mesh() });
    }
    node.engine.join(elsewhere().serve(named("play"), weight(1))).unwrap();
    assert_eq!(node.engine.snapshot().meshes.len(), 2);
}

#[test]
fn a_channel_belongs_to_one_topology_and_one_mesh() {
    let mut node = alone();
    let there = TopologyName::RouteMesh(mesh());
    let error = RegisterError::ChannelElsewhere { channel: named("work"), topology: there };
    let words = ["work", "another topology", "lobby"];
    let any = || ANY.parse::<BindEndpoint>().unwrap();
    let server = Server::new(named("work"), rid("x"), any());
    assert_eq!(refused(&mut node, &words, |engine| engine.serve(server)), error);
    let client = Client::new(named("work"), rid("x")).server(endpoint(7));
    assert_eq!(refused(&mut node, &words, |engine| engine.connect(client)), error);
    let publisher = Publisher::new(named("work"), any());
    assert_eq!(refused(&mut node, &words, |engine| engine.bind_publisher(publisher)), error);
    assert_eq!(
        refused(&mut node, &words, |engine| engine.subscribe(Subscriber::new(named("work")).filters_later())),
        error
    );
    let other = elsewhere().serve(named("other"), weight(1)).serve(named("work"), weight(1));
    assert_eq!(refused(&mut node, &words, |engine| engine.join(other)), error);

    // In the reverse order, too, the topology that registers a channel first keeps it.
    node.engine.serve(Server::new(named("served"), rid("x"), any())).unwrap();
    node.engine.connect(Client::new(named("called"), rid("x")).server(endpoint(7))).unwrap();
    node.engine.bind_publisher(Publisher::new(named("told"), any())).unwrap();
    node.engine.subscribe(Subscriber::new(named("heard")).filters_later()).unwrap();
    node.events();
    for channel in ["served", "called", "told", "heard"] {
        let topology = match channel {
            "served" | "called" => TopologyName::ClientServer(named(channel)),
            _ => TopologyName::Fanout(named(channel)),
        };
        let options = elsewhere()
            .listen(Lanes { application: any(), completion: any() })
            .serve(named(channel), weight(1));
        let before = node.engine.snapshot().meshes.len();
        let error = says(node.engine.join(options), &[channel, "another topology"]);
        assert_eq!(error, RegisterError::ChannelElsewhere { channel: named(channel), topology });
        assert_eq!(node.engine.snapshot().meshes.len(), before);
    }
    node.engine.join(elsewhere().serve(named("free"), weight(1))).unwrap();
}

#[test]
fn a_node_serves_each_channel_once_and_at_most_1000_channels() {
    let mut node = alone();
    let twice =
        elsewhere().serve(named("a"), weight(1)).serve(named("b"), weight(1)).serve(named("a"), weight(2));
    let error = refused(&mut node, &["channel a", "twice"], |engine| engine.join(twice));
    assert_eq!(error, RegisterError::ChannelTwice { channel: named("a") });
    let many = |count: usize| {
        let long = "x".repeat(240);
        (0..count).fold(elsewhere(), |node, at| node.serve(named(&format!("{long}{at}")), weight(1)))
    };
    let error =
        refused(&mut node, &["1001 channels", "at most 1000"], |engine| engine.join(many(SERVES_MAX + 1)));
    assert_eq!(error, RegisterError::TooManyChannels { channels: SERVES_MAX + 1 });
    node.engine.join(many(SERVES_MAX)).unwrap();
}

#[test]
fn a_node_with_an_undialable_wildcard_endpoint_is_refused() {
    let mut node = alone();
    let bind = |text: &str| text.parse::<BindEndpoint>().unwrap();
    for (application, completion, open) in [
        ("tcp://*:0", ANY, "tcp://*:0"),
        (ANY, "tcp://0.0.0.0:0", "tcp://0.0.0.0:0"),
        ("tcp://[::]:0", ANY, "tcp://[::]:0"),
    ] {
        let options =
            elsewhere().listen(Lanes { application: bind(application), completion: bind(completion) });
        let error = refused(&mut node, &["cannot be dialled", "advertise"], |engine| engine.join(options));
        assert_eq!(error, RegisterError::NotDialable { endpoint: bind(open) });
    }
    let options = elsewhere()
        .listen(Lanes { application: bind("tcp://*:0"), completion: bind("tcp://*:0") })
        .advertised(Lanes { application: endpoint(7), completion: endpoint(8) });
    node.engine.join(options).unwrap();
}

/// The address of either lane may be in use. The engine then closes the other lane, so that its address is
/// free again.
#[test]
fn a_bind_failure_names_the_endpoint_and_the_reason_and_leaves_neither_lane_bound() {
    let mut node = alone();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let in_use = taken.local_addr().unwrap().to_string();
    let free = {
        let free = TcpListener::bind("127.0.0.1:0").unwrap();
        format!("tcp://{}", free.local_addr().unwrap())
    };
    let cases = [
        (format!("tcp://{in_use}"), IoError::AddressInUse, "in use"),
        ("tcp://192.0.2.1:0".into(), IoError::AddressUnavailable, "no such address"),
        ("ipc:///no-such-directory/at-all".into(), IoError::NoSuchPath, "no such directory"),
    ];
    for (bind, io, why) in &cases {
        for lanes in [[bind.as_str(), ANY], [ANY, bind.as_str()]] {
            let [application, completion] = lanes.map(|lane| lane.parse().unwrap());
            let options = elsewhere().listen(Lanes { application, completion }).peer(endpoint(7));
            let error = refused(&mut node, &[bind, why], |engine| engine.join(options));
            assert_eq!(error, RegisterError::Io { endpoint: bind.parse().unwrap(), error: *io });
        }
    }
    // Both lanes name the same free address. The first lane takes it, so the second fails.
    let both =
        elsewhere().listen(Lanes { application: free.parse().unwrap(), completion: free.parse().unwrap() });
    let error = refused(&mut node, &[&free, "in use"], |engine| engine.join(both));
    assert_eq!(error, RegisterError::Io { endpoint: free.parse().unwrap(), error: IoError::AddressInUse });
    let mut bound = None;
    until(&mut [&mut node], "the address is free again", |nodes| {
        let options = elsewhere()
            .listen(Lanes { application: free.parse().unwrap(), completion: ANY.parse().unwrap() });
        bound = nodes[0].engine.join(options).ok();
        bound.is_some()
    });
    assert_eq!(application(&bound.flatten().unwrap()).as_str(), free);
}

#[test]
fn a_list_that_names_an_endpoint_or_a_node_twice_changes_nothing() {
    let mut node = alone();
    let twice = elsewhere().peer(endpoint(7)).peer(endpoint(8)).expected_peer(endpoint(7), rid("b"));
    let words = ["tcp://127.0.0.1:7", "twice", "hall"];
    let error = refused(&mut node, &words, |engine| engine.join(twice));
    assert_eq!(
        error,
        RegisterError::EndpointTwice { topology: TopologyName::RouteMesh(hall()), endpoint: endpoint(7) }
    );
    let options = |port: u16| NodeEndpoint { endpoint: endpoint(port), rid: None };
    let words = ["tcp://127.0.0.1:7", "twice", "lobby"];
    refused(&mut node, &words, |engine| {
        engine.outbox().set_node_endpoints(&mesh(), 9, &[options(7), options(8), options(7)])
    });

    let described = |name: &str, port: Option<u16>| NodeDescriptor {
        rid: rid(name),
        generation: generation(1),
        security: SecurityId::default(),
        role: ObjectRole::None,
        serves: vec![(named("play"), weight(1))],
        endpoint: port.map(endpoint),
    };
    let (b, c) = (described("b", Some(7)), described("c", Some(8)));
    let again = [b.clone(), c.clone(), described("b", None)];
    let error = refused(&mut node, &["node b", "twice"], |engine| {
        engine.outbox().set_node_descriptors(&mesh(), &again)
    });
    assert_eq!(error, RegisterError::NodeTwice { rid: rid("b") });
    let same_place = [b, described("c", Some(7))];
    let words = ["tcp://127.0.0.1:7", "twice"];
    refused(&mut node, &words, |engine| engine.outbox().set_node_descriptors(&mesh(), &same_place));
    let nobody = node.outbox().send((&mesh(), &named("play")), &[b"x"]);
    assert_eq!(
        nobody,
        Err(SendError::RouteNotConnected(NoRoute::NotFound)),
        "the refused list described no node"
    );
}

/// Endpoints that were removed do not block later ones, however often the list changes.
#[test]
fn a_list_of_endpoints_that_was_emptied_can_be_filled_again() {
    let (mut node, _) = Node::join(plain("node"));
    for _ in 0..4 {
        let mut raw = RawNode::listening("raw");
        let options = [NodeEndpoint { endpoint: raw.at(), rid: None }];
        node.outbox().set_node_endpoints(&mesh(), 0, &options).unwrap();
        raw.admit(&mut node);
        assert_eq!(node.peers(), ["raw"]);
        node.outbox().set_node_endpoints(&mesh(), 0, &[]).unwrap();
        assert_eq!(node.engine.snapshot().intents.len(), 0);
        until(&mut [&mut node], "both lanes' ends", |_| raw.disconnected() == 2);
        settle(&mut [&mut node]);
    }
}

// ---- Calls ----

type Call<'a> = &'a dyn Fn(&mut Engine) -> Result<(), SendError>;

#[test]
fn a_call_on_a_mesh_that_this_engine_has_not_joined_is_refused() {
    let (mut a, mut b) = mesh_pair();
    for node in [&mut a, &mut b] {
        let words = ["no node of that mesh"];
        let (hall, work, b) = (hall(), named("work"), rid("b"));
        let calls: [Call<'_>; 4] = [
            &|engine| engine.outbox().send((&hall, &work), &[b"x"]),
            &|engine| engine.outbox().send((&hall, &b), &[b"x"]),
            &|engine| engine.outbox().request((&hall, &work), &[b"x"], s(1)).map(drop),
            &|engine| engine.outbox().request((&hall, &b), &[b"x"], s(1)).map(drop),
        ];
        for call in calls {
            assert_eq!(refused(node, &words, call), SendError::UnknownMesh);
        }
        let words = ["mesh hall", "no node here"];
        let unknown = RegisterError::UnknownMesh { mesh: hall.clone() };
        let called = |engine: &mut Engine| engine.outbox().set_node_descriptors(&hall, &[]);
        assert_eq!(refused(node, &words, called), unknown);
        let called = |engine: &mut Engine| engine.outbox().set_node_endpoints(&hall, 1, &[]);
        assert_eq!(refused(node, &words, called), unknown);
        // The mesh serves a channel of this name. But a call that names only the channel needs a ClientServer
        // client.
        let call = |engine: &mut Engine| engine.outbox().send(&work, &[b"x"]);
        assert_eq!(refused(node, &["no client"], call), SendError::UnknownChannel);
        let before = state(&mut node.engine);
        assert!(!node.outbox().set_weight(&named("nobody's"), weight(3)));
        assert_eq!(before, state(&mut node.engine));
    }
    assert!(
        !a.outbox().set_weight(&named("work"), weight(3)),
        "only a node that serves a channel can set its weight"
    );
    assert!(b.outbox().set_weight(&named("work"), weight(3)));
}

#[test]
fn a_call_without_a_reachable_target_fails_and_creates_no_request() {
    let (mut a, b) = mesh_pair();
    let (mesh, work) = (mesh(), named("work"));
    for (to, channel) in [(rid("nobody"), named("other")), (rid("ghost"), named("play"))] {
        let not_found = SendError::RouteNotConnected(NoRoute::NotFound);
        let words = ["route not connected", "no node serves"];
        assert_eq!(refused(&mut a, &words, |engine| engine.outbox().send((&mesh, &to), &[b"x"])), not_found);
        let call = |engine: &mut Engine| engine.outbox().send((&mesh, &channel), &[b"x"]);
        assert_eq!(refused(&mut a, &words, call), not_found);
        let call = |engine: &mut Engine| engine.outbox().request((&mesh, &to), &[b"x"], s(1));
        assert_eq!(refused(&mut a, &words, call), not_found);
    }
    drop(b);
    until_lost(&mut [&mut a]);
    let unavailable = SendError::RouteNotConnected(NoRoute::Unavailable);
    let call = |engine: &mut Engine| engine.outbox().send((&mesh, &rid("b")), &[b"x"]);
    assert_eq!(refused(&mut a, &["route not connected"], call), unavailable);
    let call = |engine: &mut Engine| engine.outbox().request((&mesh, &work), &[b"x"], s(1));
    assert_eq!(refused(&mut a, &["route not connected"], call), unavailable);
}

#[test]
fn a_record_of_a_mesh_takes_1_to_255_parts_and_a_reply_0_to_255() {
    let (mut a, mut b) = mesh_pair();
    let parts = |count: usize| vec![&b"x"[..]; count];
    let (mesh, work, to) = (mesh(), named("work"), rid("b"));
    for (count, error, words) in [
        (0, SendError::NoParts, ["at least one part", "part"]),
        (256, SendError::TooManyParts { parts: 256 }, ["256", "255"]),
    ] {
        let parts = parts(count);
        let calls: [Call<'_>; 6] = [
            &|engine| engine.outbox().send((&mesh, &work), &parts),
            &|engine| engine.outbox().send((&mesh, &to), &parts),
            // The engine checks the parts before the target. So a call to the node itself or to an unknown
            // node fails alike.
            &|engine| engine.outbox().send((&mesh, &rid("a")), &parts),
            &|engine| engine.outbox().send((&mesh, &rid("nobody")), &parts),
            &|engine| engine.outbox().request((&mesh, &work), &parts, s(1)).map(drop),
            &|engine| engine.outbox().request((&mesh, &to), &parts, s(1)).map(drop),
        ];
        for call in calls {
            assert_eq!(refused(&mut a, &words, call), error);
        }
    }
    for to_itself in [false, true] {
        let (to, from) = if to_itself { (rid("a"), &mut a) } else { (rid("b"), &mut a) };
        from.outbox().request((&mesh, &to), &parts(255), s(60)).unwrap();
        let token = if to_itself { next_token(&mut [&mut a]) } else { next_token(&mut [&mut b, &mut a]) };
        let answering = if to_itself { &mut a } else { &mut b };
        let before = state(&mut answering.engine);
        let too_many = SendError::TooManyParts { parts: 256 };
        let refused = says(answering.outbox().reply(token, &parts(256)), &["256", "255"]);
        assert_eq!(refused.error, too_many);
        assert_eq!(before, state(&mut answering.engine), "a reply that fails changes nothing");
        answering.outbox().reply(refused.token, &parts(255)).unwrap();
        until(&mut [&mut a, &mut b], "the reply", |nodes| {
            let is =
                |event: &OwnedEvent| matches!(event, OwnedEvent::Replied { parts, .. } if parts.len() == 255);
            nodes[0].inbox.events.iter().any(is)
        });
        a.events();
    }
}

#[test]
fn every_mesh_call_fails_after_the_engine_has_stopped() {
    let (mut a, mut b) = mesh_pair();
    a.outbox().request((&mesh(), &rid("b")), &[b"x"], s(60)).unwrap();
    let mut token = next_token(&mut [&mut b, &mut a]);
    for node in [&mut a, &mut b] {
        node.engine.stop(&mut node.inbox);
        let _ = node.turn();
        let words = ["has stopped"];
        let joined = refused(node, &words, |engine| engine.join(elsewhere()));
        assert_eq!(joined, RegisterError::ShuttingDown);
        let options = [NodeEndpoint { endpoint: endpoint(7), rid: None }];
        refused(node, &words, |engine| engine.outbox().set_node_endpoints(&mesh(), 1, &options));
        refused(node, &words, |engine| engine.outbox().set_node_descriptors(&mesh(), &[]));
        for to in ["a", "b"] {
            let to = rid(to);
            let call = |engine: &mut Engine| engine.outbox().send((&mesh(), &to), &[b"x"]);
            assert_eq!(refused(node, &words, call), SendError::ShuttingDown);
            let call = |engine: &mut Engine| engine.outbox().request((&mesh(), &to), &[b"x"], s(1));
            assert_eq!(refused(node, &words, call), SendError::ShuttingDown);
        }
        let gone = says(node.outbox().reply(token, &[]), &["gone"]);
        assert_eq!(gone.error, SendError::RequestGone);
        token = gone.token;
        assert!(node.engine.next_due().is_none());
    }
}

#[test]
fn closing_a_gone_connection_or_the_loopback_does_nothing() {
    let (mut a, mut b) = mesh_pair();
    a.outbox().send((&mesh(), &rid("a")), &[b"to myself"]).unwrap();
    let _ = a.turn();
    let events = a.events();
    let [OwnedEvent::Message { peer, .. }] = &events[..] else { panic!("{events:?}") };
    let (own, before) = (peer.connection(), state(&mut a.engine));
    assert!(!a.outbox().close(own), "a node cannot close its loopback connection");
    assert_eq!(before, state(&mut a.engine));

    let pair = a.engine.snapshot().connections[0].peer.connection();
    assert!(a.outbox().is_ready(pair) && a.outbox().close(pair));
    let before = state(&mut a.engine);
    assert!(!a.outbox().close(pair) && !a.outbox().is_ready(pair));
    assert_eq!(before, state(&mut a.engine));
    // The node dials again. The old handle does not refer to the new pair.
    until(&mut [&mut a, &mut b], "another pair", |nodes| {
        nodes[0].now += Duration::from_millis(10);
        nodes[1].now += Duration::from_millis(10);
        nodes[0].ready_peers() == 1
    });
    assert!(!a.outbox().close(pair) && !a.outbox().is_ready(pair));
    assert_eq!(a.ready_peers(), 1);
}
