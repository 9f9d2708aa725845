//! A client follows its service registry, as meshes and subscribers do. A registry that fails changes nothing
//! (contract §5, §7).

use std::slice::from_ref;

use wakeful::{
    Client, Descriptors, Endpoint, Failure, LostReason, NoRoute, OwnedEvent, RegisterError, RejectReason,
    Rid, SecurityId, SendError, Server, ServerDescriptor, TopologyName,
};
use wakeful_testkit::mesh::{listening, mesh, named, weight};
use wakeful_testkit::{Node, channel, generation, ms, pass_all, rid, s, settle, until};

fn server(name: &str, run: u64) -> (Node, ServerDescriptor) {
    let mut node = Node::new();
    let bind = "tcp://127.0.0.1:0".parse().unwrap();
    let server = Server::new(channel(), rid(name), bind).generation(generation(run));
    let bound = node.engine.serve(server).unwrap();
    (node, described(name, run, Endpoint::try_from(&bound).unwrap()))
}

fn described(name: &str, run: u64, endpoint: Endpoint) -> ServerDescriptor {
    let security = SecurityId::default();
    ServerDescriptor { endpoint, rid: rid(name), generation: generation(run), security }
}

/// Creates a client whose registry has not named any server yet.
fn client() -> Node {
    let mut node = Node::new();
    node.engine.connect(Client::new(channel(), rid("client")).described([])).unwrap();
    node
}

fn topology() -> TopologyName {
    TopologyName::ClientServer(channel())
}

#[test]
fn a_client_follows_servers_that_the_registry_adds_and_removes() {
    let (mut a, of_a) = server("a", 1);
    let (mut b, of_b) = server("b", 1);
    let mut client = client();
    client.engine.set_server_descriptors(&channel(), Descriptors::at(1, from_ref(&of_a))).unwrap();
    until(&mut [&mut a, &mut b, &mut client], "a", |nodes| nodes[2].peers() == ["a"]);
    client.engine.set_server_descriptors(&channel(), Descriptors::at(2, &[of_b.clone(), of_a])).unwrap();
    until(&mut [&mut a, &mut b, &mut client], "a and b", |nodes| nodes[2].peers() == ["a", "b"]);
    assert!(
        !client.events().iter().any(|event| matches!(event, OwnedEvent::Lost { .. })),
        "the connection to a stays"
    );
    client.engine.set_server_descriptors(&channel(), Descriptors::at(3, &[of_b])).unwrap();
    until(&mut [&mut a, &mut b, &mut client], "b", |nodes| {
        nodes[2].peers() == ["b"] && nodes[0].ready_peers() == 0
    });
    for _ in 0..10 {
        client.engine.send(&channel(), &[b"to b"]).unwrap();
    }
    let lost = client.events();
    assert!(lost.iter().any(|event| matches!(event, OwnedEvent::Lost { reason: LostReason::Retired, .. })));
    client.engine.set_server_descriptors(&channel(), &[]).unwrap();
    until(&mut [&mut b, &mut client], "no connection is left", |nodes| nodes[1].peers().is_empty());
}

#[test]
fn a_client_follows_a_restarted_server_to_its_new_run_and_address() {
    let (mut old, of_old) = server("a", 7);
    let mut client = client();
    client.engine.set_server_descriptors(&channel(), &[of_old]).unwrap();
    until(&mut [&mut old, &mut client], "ready", |nodes| nodes[1].ready_peers() == 1);
    let (mut new, of_new) = server("a", 3);
    client.engine.set_server_descriptors(&channel(), from_ref(&of_new)).unwrap();
    pass_all(&mut [&mut old, &mut new, &mut client], s(2), ms(100));
    assert_eq!((old.ready_peers(), new.ready_peers()), (0, 1));
    let snapshot = client.engine.snapshot();
    assert_eq!(snapshot.connections[0].peer.generation(), generation(3), "generations have no order");
    assert_eq!((snapshot.connections.len(), snapshot.intents.len()), (1, 1), "only one connection is left");
}

/// Contract §5: a call fails as `NotFound` if all members have weight 0. The weight of a new server is unknown
/// until its handshake. That also holds for a new run of the same server.
#[test]
fn a_new_server_does_not_inherit_the_weight_of_the_server_that_it_replaces() {
    let nowhere: Endpoint = "tcp://127.0.0.1:9".parse().unwrap();
    let call = |client: &mut Node| client.engine.send(&channel(), &[b"?"]);
    for is_described in [false, true] {
        let (mut old, of_old) = server("a", 1);
        assert!(old.engine.set_weight(&channel(), weight(0)));
        let mut client = if is_described { client() } else { Node::client("client", &of_old.endpoint) };
        if is_described {
            client.engine.set_server_descriptors(&channel(), &[of_old]).unwrap();
        }
        until(&mut [&mut old, &mut client], "ready", |nodes| nodes[1].ready_peers() == 1);
        old.engine.stop(&mut old.inbox);
        until(&mut [&mut client], "lost", |nodes| nodes[0].ready_peers() == 0);
        // The old socket closes. A new server can then take the place of the old one in the engine's table.
        settle(&mut [&mut client]);
        assert_eq!(call(&mut client), Err(SendError::RouteNotConnected(NoRoute::NotFound)));
        if is_described {
            let new = described("a", 2, nowhere.clone());
            client.engine.set_server_descriptors(&channel(), &[new]).unwrap();
        } else {
            client.engine.set_server_endpoints(&channel(), from_ref(&nowhere)).unwrap();
        }
        let unavailable = Err(SendError::RouteNotConnected(NoRoute::Unavailable));
        assert_eq!(call(&mut client), unavailable, "described: {is_described}");
    }
}

/// Contract §5: a server must match the RID, generation and security identity of its descriptor.
#[test]
fn a_server_that_contradicts_its_descriptor_is_refused_with_the_reason() {
    let (mut node, right) = server("a", 1);
    let security = SecurityId::new("vault").unwrap();
    for (wrong, reason) in [
        (ServerDescriptor { rid: rid("b"), ..right.clone() }, RejectReason::IdentityMismatch),
        (
            ServerDescriptor { generation: generation(2), ..right.clone() },
            RejectReason::LifecycleGenerationStale,
        ),
        (ServerDescriptor { security, ..right.clone() }, RejectReason::SecurityIdentityMismatch),
    ] {
        let mut client = client();
        client.engine.set_server_descriptors(&channel(), &[wrong]).unwrap();
        until(&mut [&mut node, &mut client], "the failure event", |nodes| {
            nodes[1].inbox.events.iter().any(|event| {
                matches!(event, OwnedEvent::Failed { failure: Failure::Unexpected(why), .. } if *why == reason)
            })
        });
        assert_eq!(client.ready_peers(), 0);
    }
}

#[test]
fn an_older_or_conflicting_registry_revision_is_refused() {
    let (mut a, of_a) = server("a", 1);
    let mut client = client();
    client.engine.set_server_descriptors(&channel(), Descriptors::at(5, from_ref(&of_a))).unwrap();
    until(&mut [&mut a, &mut client], "a", |nodes| nodes[1].ready_peers() == 1);
    let older = client.engine.set_server_descriptors(&channel(), Descriptors::at(4, &[]));
    assert_eq!(older, Err(RegisterError::RevisionOlder { revision: 4, newest: 5 }));
    let conflicting = client.engine.set_server_descriptors(&channel(), Descriptors::at(5, &[]));
    assert_eq!(conflicting, Err(RegisterError::RevisionConflicting { revision: 5 }));
    client.engine.set_server_descriptors(&channel(), Descriptors::at(5, from_ref(&of_a))).unwrap();
    settle(&mut [&mut a, &mut client]);
    assert_eq!((client.ready_peers(), client.engine.snapshot().registries[0].revision), (1, Some(5)));

    let (mut node, _) = Node::join(listening("a"));
    node.engine.set_node_descriptors(&mesh(), Descriptors::at(5, &[])).unwrap();
    let older = node.engine.set_node_descriptors(&mesh(), Descriptors::at(4, &[]));
    assert_eq!(older, Err(RegisterError::RevisionOlder { revision: 4, newest: 5 }));
    node.engine.set_node_descriptors(&mesh(), &[]).unwrap();
    node.engine.set_node_descriptors(&mesh(), Descriptors::at(1, &[])).unwrap();
}

/// Contract §7: a registry that fails changes no connection and stops no check. The engine still dials the servers
/// of the last list.
#[test]
fn a_registry_that_cannot_be_read_changes_no_connection_and_shows_its_age() {
    let (mut a, of_a) = server("a", 1);
    let (b, of_b) = server("b", 1);
    drop(b);
    let mut client = client();
    client
        .engine
        .set_server_descriptors(&channel(), Descriptors::at(5, &[of_a.clone(), of_b.clone()]))
        .unwrap();
    until(&mut [&mut a, &mut client], "a", |nodes| nodes[1].ready_peers() == 1);
    client.events();
    for _ in 0..30 {
        client.engine.registry_unavailable(&topology()).unwrap();
        pass_all(&mut [&mut a, &mut client], s(1), s(1));
    }
    let snapshot = client.engine.snapshot();
    let [registry] = &snapshot.registries[..] else { panic!("{snapshot:?}") };
    assert_eq!((registry.revision, registry.failed_reads), (Some(5), 30));
    let since = registry.unavailable_for.unwrap();
    assert!(since > s(29) && since < s(31) && registry.age.unwrap() >= since, "{registry:?}");
    assert_eq!(client.ready_peers(), 1);
    assert!(
        !client
            .events()
            .iter()
            .any(|event| matches!(event, OwnedEvent::Missed { .. } | OwnedEvent::Lost { .. }))
    );
    let away = snapshot.intents.iter().find(|intent| intent.endpoint == of_b.endpoint).unwrap();
    assert!(away.attempts_failed > 3, "the engine keeps dialling b: {away:?}");
    // A revision from before the failure is refused.
    let older = client.engine.set_server_descriptors(&channel(), Descriptors::at(4, &[]));
    assert!(older.is_err() && client.engine.snapshot().registries[0].unavailable_for.is_some());
    client.engine.set_server_descriptors(&channel(), Descriptors::at(6, &[of_a])).unwrap();
    let registries = client.engine.snapshot().registries;
    assert_eq!((registries[0].unavailable_for, registries[0].failed_reads), (None, 0));
    settle(&mut [&mut a, &mut client]);
    assert_eq!(client.ready_peers(), 1, "the connection to a server in both lists stays");
}

#[test]
fn an_invalid_list_of_server_descriptors_changes_nothing() {
    let (mut a, of_a) = server("a", 1);
    let mut client = client();
    client.engine.set_server_descriptors(&channel(), from_ref(&of_a)).unwrap();
    until(&mut [&mut a, &mut client], "a", |nodes| nodes[1].ready_peers() == 1);
    let elsewhere: Endpoint = "tcp://127.0.0.1:9".parse().unwrap();
    let same_rid = ServerDescriptor { endpoint: elsewhere.clone(), ..of_a.clone() };
    let same_place = ServerDescriptor { rid: rid("b"), ..of_a.clone() };
    let own = described("client", 1, elsewhere);
    let set =
        |client: &mut Node, list: &[ServerDescriptor]| client.engine.set_server_descriptors(&channel(), list);
    assert_eq!(set(&mut client, &[of_a.clone(), same_rid]), Err(RegisterError::NodeTwice { rid: rid("a") }));
    let twice = RegisterError::EndpointTwice { topology: topology(), endpoint: of_a.endpoint.clone() };
    assert_eq!(set(&mut client, &[of_a.clone(), same_place]), Err(twice));
    let own_rid = RegisterError::OwnRid { rid: rid("client"), topology: topology() };
    assert_eq!(set(&mut client, &[own]), Err(own_rid));
    settle(&mut [&mut a, &mut client]);
    assert_eq!(client.peers(), ["a"], "a refused list changes nothing");

    let unknown = RegisterError::UnknownChannel { channel: named("other") };
    assert_eq!(client.engine.set_server_descriptors(&named("other"), &[]), Err(unknown.clone()));
    assert_eq!(client.engine.registry_unavailable(&TopologyName::Fanout(named("other"))), Err(unknown));
    let unknown = RegisterError::UnknownMesh { mesh: mesh() };
    assert_eq!(client.engine.registry_unavailable(&TopologyName::RouteMesh(mesh())), Err(unknown));
    client.engine.stop(&mut client.inbox);
    assert_eq!(set(&mut client, &[of_a]), Err(RegisterError::ShuttingDown));
    assert_eq!(client.engine.registry_unavailable(&topology()), Err(RegisterError::ShuttingDown));
}

#[test]
fn a_client_has_fixed_endpoints_or_descriptors_and_never_both() {
    let (_a, of_a) = server("a", 1);
    let mixed = || Err(RegisterError::MixedSources { channel: channel() });
    let both = Client::new(channel(), rid("client")).server(of_a.endpoint.clone()).described([of_a.clone()]);
    let mut node = Node::new();
    assert_eq!(node.engine.connect(both), mixed());
    let own = Client::new(channel(), rid("a")).described([of_a.clone()]);
    assert_eq!(node.engine.connect(own), Err(RegisterError::OwnRid { rid: rid("a"), topology: topology() }));
    let own: Rid = rid("a");
    let expected =
        Client::new(channel(), own.clone()).expected_server(of_a.endpoint.clone(), own, None, None);
    assert!(matches!(node.engine.connect(expected), Err(RegisterError::OwnRid { .. })));
    node.engine.connect(Client::new(channel(), rid("client")).server(of_a.endpoint.clone())).unwrap();
    assert_eq!(node.engine.set_server_descriptors(&channel(), &[]), mixed());
    assert_eq!(node.engine.registry_unavailable(&topology()), mixed());
    let mut described = client();
    assert_eq!(described.engine.set_server_endpoints(&channel(), &[of_a.endpoint]), mixed());
}
