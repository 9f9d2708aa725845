//! Tests CURVE: encryption, and authentication by public keys. Clients with allowed keys are admitted, and a
//! topology with keys never connects without encryption.

mod admission;
mod failures;
mod foreign;

use std::net::TcpListener;

use wakeful::{
    ChannelName, Client, Endpoint, Lanes, LostReason, NodeEndpoint, Publisher, RegisterError, Server,
    Subscriber,
};
use wakeful_testkit::keys::{connect_dealer, pair};
use wakeful_testkit::mesh::{listening, mesh, node_descriptor, plain};
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::{Node, Stopwatch, any, arrive, channel, ms, rid, s, until, until_ready};

const SECRET_WORDS: &[u8] = b"no wire shall show these words";

/// Starts a proxy in front of `to` that records all bytes. Returns its endpoint, too.
fn tap(to: &Endpoint) -> (Endpoint, Proxy) {
    let proxy = Proxy::to(to);
    proxy.record();
    (proxy.endpoint.clone(), proxy)
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_proxy_between_a_client_and_a_server_with_keys_sees_no_plain_text() {
    let own = pair();
    let mut server = Node::new();
    let bound = server.engine.serve(Server::new(channel(), rid("server"), any()).keys(own.clone())).unwrap();
    let (at, heard) = tap(&Endpoint::try_from(&bound).unwrap());
    let mut client = Node::new();
    client.engine.connect(Client::new(channel(), rid("client")).server(at.with_key(own.public))).unwrap();
    until_ready(&mut [&mut server, &mut client], 1);
    client.engine.send(&channel(), &[SECRET_WORDS]).unwrap();
    until(&mut [&mut server, &mut client], "the message", |nodes| {
        nodes[0].inbox.events.iter().any(|event| matches!(event, wakeful::OwnedEvent::Message { .. }))
    });
    assert!(heard.has_recorded(b"CURVE"), "the proxy sees the handshake");
    assert!(
        !heard.has_recorded(SECRET_WORDS) && !heard.has_recorded(b"orders") && !heard.has_recorded(b"client")
    );
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn all_endpoints_of_a_topology_have_keys_or_none_has() {
    let own = pair();
    let at: Endpoint = "tcp://127.0.0.1:9".parse().unwrap();
    let keyed = "tcp://127.0.0.1:10".parse::<Endpoint>().unwrap().with_key(own.public);
    let mut node = Node::new();
    let missing = RegisterError::PeerKeyMissing { endpoint: at.clone() };
    let engine = &mut node.engine;
    let client = || Client::new(channel(), rid("client"));
    assert_eq!(engine.connect(client().server(keyed.clone()).server(at.clone())), Err(missing.clone()));
    assert_eq!(engine.connect(client().keys(own.clone()).server(at.clone())), Err(missing.clone()));
    assert_eq!(engine.join(listening("a").peer(keyed.clone())), Err(RegisterError::OwnKeysMissing));
    let over_ipc = "ipc:///tmp/wakeful-keys".parse::<Endpoint>().unwrap().with_key(own.public);
    let refused = engine.connect(client().server(over_ipc));
    assert!(matches!(refused, Err(RegisterError::KeysOverIpc { .. })), "{refused:?}");
    let bind = "ipc:///tmp/wakeful-keys".parse().unwrap();
    let refused = engine.serve(Server::new(channel(), rid("server"), bind).keys(own.clone()));
    assert!(matches!(refused, Err(RegisterError::KeysOverIpc { .. })), "{refused:?}");
    assert!(engine.snapshot().topologies.is_empty(), "nothing was changed");
    engine.connect(client().server(keyed.clone())).unwrap();
    assert_eq!(engine.set_server_endpoints(&channel(), &[at]), Err(missing));
    assert_eq!(engine.snapshot().intents.len(), 1);
    engine.set_server_endpoints(&channel(), &[keyed]).unwrap();
}

/// After a node has joined, the host names further peers by descriptors or by a list of endpoints. The engine
/// must check both.
#[test]
#[ignore = "needs a libzmq with CURVE"]
fn peers_added_to_a_mesh_node_later_must_have_keys_if_and_only_if_the_node_has() {
    let (own, other) = (pair(), pair());
    let at = |port: u16| format!("tcp://127.0.0.1:{port}").parse::<Endpoint>().unwrap();
    let described = |endpoint: Endpoint| node_descriptor("z", 1, Some(endpoint));
    let missing = |port| Err(RegisterError::PeerKeyMissing { endpoint: at(port) });
    // A node with keys dials no endpoint that has no key.
    let (mut keyed, _) = Node::join(listening("a").keys(own));
    assert_eq!(keyed.outbox().set_node_descriptors(&mesh(), &[described(at(9))]), missing(9));
    let plain_peer = NodeEndpoint { endpoint: at(9), rid: None };
    assert_eq!(keyed.outbox().set_node_endpoints(&mesh(), 0, &[plain_peer]), missing(9));
    keyed.outbox().set_node_descriptors(&mesh(), &[described(at(9).with_key(other.public))]).unwrap();
    // A node that already dials without a key accepts no descriptor with a key.
    let (mut open, _) = Node::join(plain("a").peer(at(9)));
    let refused = open.outbox().set_node_descriptors(&mesh(), &[described(at(10).with_key(other.public))]);
    assert_eq!(refused, missing(9));
    assert_eq!(open.engine.snapshot().intents.len(), 1, "nothing was changed");
}

/// A request takes the application lane, and its reply the completion lane. A proxy listens on both.
#[test]
#[ignore = "needs a libzmq with CURVE"]
fn proxies_on_both_lanes_of_a_mesh_pair_see_no_plain_text() {
    let (a, b) = (pair(), pair());
    let bound = [0; 2].map(|_| {
        let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        format!("tcp://{free}")
    });
    let [application, completion] = [&bound[0], &bound[1]].map(|at| tap(&at.parse().unwrap()));
    let [bind_application, bind_completion] = bound.map(|at| at.parse().unwrap());
    let node = plain("a")
        .keys(a.clone())
        .listen(Lanes { application: bind_application, completion: bind_completion })
        .advertised(Lanes { application: application.0.clone(), completion: completion.0 });
    let (mut first, _) = Node::join(node);
    first.inbox.echo = true;
    let (mut second, _) = Node::join(plain("b").keys(b).peer(application.0.with_key(a.public)));
    until(&mut [&mut first, &mut second], "ready", |nodes| nodes.iter().all(|node| !node.peers().is_empty()));
    second.engine.request((&mesh(), &rid("a")), &[SECRET_WORDS], s(5)).unwrap();
    until(&mut [&mut first, &mut second], "the reply", |nodes| {
        nodes[1].inbox.events.iter().any(|event| matches!(event, wakeful::OwnedEvent::Replied { .. }))
    });
    for heard in [application.1, completion.1] {
        assert!(
            heard.has_recorded(b"CURVE")
                && !heard.has_recorded(SECRET_WORDS)
                && !heard.has_recorded(b"lobby")
        );
    }
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_proxy_between_a_publisher_and_a_subscriber_with_keys_sees_no_plain_text() {
    let a = pair();
    let ticks = ChannelName::new("ticks").unwrap();
    let (mut publisher, mut subscriber) = (Node::new(), Node::new());
    let bound =
        publisher.engine.bind_publisher(Publisher::new(ticks.clone(), any()).keys(a.clone())).unwrap();
    let (at, heard) = tap(&Endpoint::try_from(&bound).unwrap());
    subscriber
        .engine
        .subscribe(Subscriber::new(ticks.clone()).publisher(at.with_key(a.public)).filter(b""))
        .unwrap();
    until(&mut [&mut publisher, &mut subscriber], "a record", |nodes| {
        nodes[0].engine.publish(&ticks, b"topic", &[SECRET_WORDS]).unwrap();
        nodes[1].inbox.events.iter().any(|event| matches!(event, wakeful::OwnedEvent::Published { .. }))
    });
    assert!(heard.has_recorded(b"CURVE") && !heard.has_recorded(SECRET_WORDS));
}

/// libzmq closes a connection under keys only after the engine has read the end of its authentication.
#[test]
#[ignore = "needs a libzmq with CURVE"]
fn dropping_an_engine_with_keys_closes_its_connections_at_once() {
    let own = pair();
    let ticks = ChannelName::new("ticks").unwrap();
    let (mut publisher, mut subscriber) = (Node::new(), Node::new());
    let bound =
        publisher.engine.bind_publisher(Publisher::new(ticks.clone(), any()).keys(own.clone())).unwrap();
    let at = Endpoint::try_from(&bound).unwrap().with_key(own.public);
    subscriber.engine.subscribe(Subscriber::new(ticks).filters_later().publisher(at)).unwrap();
    until(&mut [&mut publisher, &mut subscriber], "ready", |nodes| {
        let _ = nodes[0].pass(s(5));
        !nodes[1].engine.snapshot().sources.is_empty()
    });
    // This client still waits for its authentication.
    let bound =
        publisher.engine.serve(Server::new(channel(), rid("server"), any()).keys(own.clone())).unwrap();
    let context = wakeful_testkit::context();
    let _waiting = connect_dealer(&context, &Endpoint::try_from(&bound).unwrap(), &own, &own);
    arrive();

    let begin = Stopwatch::start();
    drop(publisher.into_engine());
    assert!(begin.elapsed() < ms(900), "the sockets did not close: {:?}", begin.elapsed());
    until(&mut [&mut subscriber], "the publisher is lost", |nodes| {
        nodes[0].inbox.events.iter().any(|event| {
            matches!(event, wakeful::OwnedEvent::PublisherLost { reason: LostReason::Transport, .. })
        })
    });
}

/// Encryption makes each frame longer. The first messages fill a pack, and the last one has the largest size.
#[test]
#[ignore = "needs a libzmq with CURVE"]
fn records_and_packs_up_to_the_size_limit_arrive_under_keys() {
    const LIMIT: u32 = 4_096;
    /// The size of a message's head on this channel.
    const HEAD: usize = 12;
    let own = pair();
    for (count, bytes) in [(16, 236), (1, LIMIT as usize - HEAD)] {
        let mut server = Node::new();
        let wanted = Server::new(channel(), rid("server"), any()).keys(own.clone()).message_bytes_max(LIMIT);
        let at = Endpoint::try_from(&server.engine.serve(wanted).unwrap()).unwrap().with_key(own.public);
        let mut client = Node::new();
        client.engine.connect(Client::new(channel(), rid("client")).server(at)).unwrap();
        until_ready(&mut [&mut server, &mut client], 1);
        let mut outbox = client.engine.outbox();
        (0..count).for_each(|_| outbox.send(&channel(), &[&vec![0; bytes]]).unwrap());
        drop(outbox);
        until(&mut [&mut server, &mut client], "all messages", |nodes| {
            let is_message =
                |event: &&wakeful::OwnedEvent| matches!(event, wakeful::OwnedEvent::Message { .. });
            nodes[0].inbox.events.iter().filter(is_message).count() == count
        });
    }
}
