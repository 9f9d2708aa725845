//! The names that earlier releases had.

use wakeful::{
    Client, Endpoint, MeshName, MeshNode, NodeEndpoint, Publisher, PublisherDescriptor, Subscriber,
    TopologyName,
};
use wakeful_testkit::fanout::ticks;
use wakeful_testkit::mesh::{mesh, named, node_descriptor, plain};
use wakeful_testkit::{Node, any, channel, generation, mute, rid, until_ready};

#[test]
fn each_earlier_name_still_makes_its_call() {
    let (mut node, ports) = (Node::new(), [(); 4].map(|()| mute()));
    let [server, publisher, listed, described]: [Endpoint; 4] = ports.each_ref().map(|port| port.1.clone());
    let engine = &mut node.engine;
    engine.broadcast(Publisher::new(named("news"), any())).unwrap();
    engine.connect(Client::new(channel(), rid("a")).server(listed.clone())).unwrap();
    engine.subscribe(Subscriber::new(ticks())).unwrap();
    engine.join(plain("a")).unwrap();
    engine.set_servers(&channel(), &[server]).unwrap();
    let publishers = [PublisherDescriptor { endpoint: publisher, rid: rid("b"), generation: generation(1) }];
    engine.set_publishers(&ticks(), &publishers).unwrap();
    engine.set_endpoints(&mesh(), 0, &[NodeEndpoint { endpoint: listed, rid: None }]).unwrap();
    let other = MeshName::new("other").unwrap();
    engine.join(MeshNode::new(other.clone(), rid("a"))).unwrap();
    engine.set_descriptors(&other, &[node_descriptor("b", 1, Some(described))]).unwrap();
    engine.store_unavailable(&TopologyName::RouteMesh(other)).unwrap();
    let snapshot = engine.snapshot();
    assert_eq!((snapshot.publishers.len(), snapshot.intents.len()), (1, 4));
    assert!(ports.iter().all(|(_, at)| snapshot.intents.iter().any(|intent| intent.endpoint == *at)));
}

#[test]
fn a_peer_prints_under_its_own_name() {
    let (mut server, at) = Node::server("server");
    until_ready(&mut [&mut server, &mut Node::new().dialling("client", &at)], 1);
    let text = format!("{:?}", server.engine.snapshot().connections[0].peer);
    assert!(text.starts_with("Peer { connection: ") && text.contains(" rid: "), "{text}");
}
