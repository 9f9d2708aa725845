//! Tests lists of allowed keys. A list decides which keys may connect, and which RID and security identity
//! their owners may use. A new list ends the connections that it does not allow.

use wakeful::{
    AllowedKey, Client, Endpoint, Failure, KeyPair, LastFailure, LostReason, OwnedEvent, Pressure, PublicKey,
    Publisher, RegisterError, Registration, RejectReason, SecurityId, Server, Subscriber,
};
use wakeful_testkit::mesh::{application, listening, mesh, node_descriptor, plain};
use wakeful_testkit::steps::losses;
use wakeful_testkit::{Node, channel, generation, is_busy, ms, rid, settle, until};

use super::{any, pair};

const SERVER: fn() -> Registration = || Registration::Server(channel());
const CLIENT: fn() -> Registration = || Registration::Client(channel());

fn server<K: Into<AllowedKey>>(own: &KeyPair, allowed: impl IntoIterator<Item = K>) -> (Node, Endpoint) {
    let mut node = Node::new();
    let server = Server::new(channel(), rid("server"), any()).keys(own.clone()).allowed_keys(allowed);
    let bound = node.engine.serve(server).unwrap();
    (node, Endpoint::try_from(&bound).unwrap().with_key(own.public))
}

fn client(name: &str, own: &KeyPair, at: &Endpoint) -> Node {
    client_as(Client::new(channel(), rid(name)), own, at)
}

fn client_as(client: Client, own: &KeyPair, at: &Endpoint) -> Node {
    let mut node = Node::new();
    node.engine.connect(client.keys(own.clone()).server(at.clone())).unwrap();
    node
}

fn identity(text: &str) -> SecurityId {
    SecurityId::new(text).unwrap()
}

fn all_ready(nodes: &mut [&mut Node]) {
    until(nodes, "all ready", |nodes| nodes.iter().all(|node| node.ready_peers() > 0));
}

fn last_failure(node: &Node) -> Option<LastFailure> {
    node.engine.snapshot().intents[0].last_failure
}

/// Waits until an attempt of the client has failed with `failure`.
fn is_refused(server: &mut Node, client: &mut Node, failure: Failure) {
    until(&mut [server, client], failure.name(), |nodes| {
        last_failure(nodes[1]) == Some(LastFailure::Failed(failure))
    });
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_client_with_an_allowed_key_connects_and_both_ends_know_the_others_key() {
    let (own, known) = (pair(), pair());
    let (mut server, at) = server(&own, [known.public]);
    let mut client = client("client", &known, &at);
    all_ready(&mut [&mut server, &mut client]);
    let key_of_peer = |node: &Node| node.engine.snapshot().connections[0].peer.key().copied();
    assert_eq!(key_of_peer(&server), Some(known.public));
    assert_eq!(key_of_peer(&client), Some(own.public));
    let (mut open, plain) = Node::server("plain");
    let mut client = Node::client("client", &plain);
    all_ready(&mut [&mut open, &mut client]);
    assert_eq!(key_of_peer(&open), None);
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn an_empty_key_list_refuses_every_client_and_no_list_admits_every_client() {
    let (own, known) = (pair(), pair());
    let (mut server, at) = server::<AllowedKey>(&own, []);
    let mut client = client("client", &known, &at);
    is_refused(&mut server, &mut client, Failure::KeyRefused);
    server.engine.set_allowed_keys(&SERVER(), None).unwrap();
    let _ = client.pass(ms(200));
    all_ready(&mut [&mut server, &mut client]);
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_bound_key_and_its_rid_and_security_identity_are_accepted_only_together() {
    let (own, bound, free) = (pair(), pair(), pair());
    let list = [
        AllowedKey::new(bound.public).rid(rid("bound")).security(identity("ops")),
        AllowedKey::new(free.public),
    ];
    let (mut server, at) = server(&own, list);
    let client_of =
        |name: &str, security: &str| Client::new(channel(), rid(name)).security(identity(security));
    let refused = [
        ("another", "ops", &bound, RejectReason::IdentityMismatch),
        ("bound", "other", &bound, RejectReason::SecurityIdentityMismatch),
        ("bound", "", &bound, RejectReason::SecurityIdentityMismatch),
        ("bound", "", &free, RejectReason::IdentityMismatch),
        ("free", "ops", &free, RejectReason::SecurityIdentityMismatch),
    ];
    for (name, security, key, reason) in refused {
        let mut client = client_as(client_of(name, security), key, &at);
        is_refused(&mut server, &mut client, Failure::Refused(reason));
    }
    assert_eq!(server.ready_peers(), 0);
    let mut one = client_as(client_of("bound", "ops"), &bound, &at);
    let mut other = client_as(client_of("free", "any other"), &free, &at);
    until(&mut [&mut server, &mut one, &mut other], "both", |nodes| nodes[0].ready_peers() == 2);
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_new_key_list_ends_only_the_connections_of_removed_keys_in_the_next_turn() {
    let (own, stays, goes) = (pair(), pair(), pair());
    let (mut server, at) = server(&own, [stays.public, goes.public]);
    let (mut one, mut other) = (client("stays", &stays, &at), client("goes", &goes, &at));
    until(&mut [&mut server, &mut one, &mut other], "both", |nodes| nodes[0].ready_peers() == 2);
    for node in [&mut server, &mut one, &mut other] {
        node.events();
    }
    server.engine.set_allowed_keys(&SERVER(), Some(&[stays.public.into()])).unwrap();
    let _ = server.turn();
    assert_eq!(losses(&mut server), [LostReason::KeyRevoked], "within the next turn");
    assert_eq!(server.ready_peers(), 1);
    let mut told = Vec::new();
    until(&mut [&mut server, &mut other], "the client reports the loss", |nodes| {
        told.extend(losses(nodes[1]));
        !told.is_empty()
    });
    assert_eq!(told, [LostReason::Rejected(RejectReason::NotAdmitted)]);
    let _ = other.pass(ms(200));
    is_refused(&mut server, &mut other, Failure::KeyRefused);
    settle(&mut [&mut server, &mut one]);
    assert!(losses(&mut one).is_empty() && losses(&mut server).is_empty());
    assert_eq!((server.ready_peers(), one.ready_peers()), (1, 1));
}

/// The host is paused, so the client's last message waits when the key is revoked.
#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_lost_peer_whose_key_is_revoked_delivers_no_more_records() {
    let (own, goes) = (pair(), pair());
    let (mut server, at) = server(&own, [goes.public]);
    let mut client = client("goes", &goes, &at);
    all_ready(&mut [&mut server, &mut client]);
    server.events();
    server.engine.set_pressure(Pressure::Paused);
    client.send("last words");
    until(&mut [&mut server, &mut client], "the message is held", |nodes| {
        nodes[0].engine.snapshot().connections[0].held > 0
    });
    drop(client.into_engine());
    until(&mut [&mut server], "the host has heard of the end", |nodes| !nodes[0].inbox.events.is_empty());
    server.engine.set_allowed_keys(&SERVER(), Some(&[own.public.into()])).unwrap();
    server.engine.set_pressure(Pressure::Running);
    settle(&mut [&mut server]);
    assert!(matches!(
        server.events()[..],
        [
            OwnedEvent::Disconnected { unhandled: 1, .. },
            OwnedEvent::Lost { reason: LostReason::KeyRevoked, .. }
        ]
    ));
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn binding_a_key_to_another_rid_ends_the_connection_of_its_owner() {
    let (own, known) = (pair(), pair());
    let (mut server, at) = server(&own, [known.public]);
    let mut client = client("client", &known, &at);
    all_ready(&mut [&mut server, &mut client]);
    server.events();
    let bound_to = |name: &str| AllowedKey::new(known.public).rid(rid(name));
    server.engine.set_allowed_keys(&SERVER(), Some(&[bound_to("client")])).unwrap();
    let _ = server.turn();
    assert!(losses(&mut server).is_empty());
    server.engine.set_allowed_keys(&SERVER(), Some(&[bound_to("another")])).unwrap();
    let _ = server.turn();
    assert_eq!(losses(&mut server), [LostReason::KeyRevoked]);
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_key_bound_to_the_empty_security_identity_reserves_nothing() {
    let (own, bound, free) = (pair(), pair(), pair());
    let nameless = AllowedKey::new(bound.public).security(SecurityId::default());
    let (mut server, at) = server(&own, [nameless, free.public.into()]);
    let mut client = client("free", &free, &at);
    all_ready(&mut [&mut server, &mut client]);
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_client_that_changes_between_two_allowed_keys_is_never_lost_as_revoked() {
    let (own, old, new) = (pair(), pair(), pair());
    let (mut server, at) = server(&own, [old.public]);
    let mut client = client("client", &old, &at);
    all_ready(&mut [&mut server, &mut client]);
    server.engine.set_allowed_keys(&SERVER(), Some(&[old.public.into(), new.public.into()])).unwrap();
    client.engine.set_keys(&CLIENT(), new.clone()).unwrap();
    settle(&mut [&mut server, &mut client]);
    assert!(losses(&mut server).is_empty() && losses(&mut client).is_empty());
    // Only a new connection uses the new key, so the client closes the old one.
    let connection = client.engine.snapshot().connections[0].peer.connection();
    assert!(client.engine.close(connection));
    settle(&mut [&mut server, &mut client]);
    let _ = client.pass(ms(200));
    all_ready(&mut [&mut server, &mut client]);
    until(&mut [&mut server, &mut client], "the old connection is gone", |nodes| {
        nodes[0].engine.snapshot().connections.len() == 1
    });
    server.events();
    server.engine.set_allowed_keys(&SERVER(), Some(&[new.public.into()])).unwrap();
    settle(&mut [&mut server, &mut client]);
    assert!(losses(&mut server).is_empty());
    assert_eq!(server.engine.snapshot().connections[0].peer.key(), Some(&new.public));
}

/// The two lanes of a pair need the same key. So a change of keys must also work between the two dials.
#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_mesh_node_can_change_its_keys_at_any_point_of_a_handshake_without_a_failed_attempt() {
    let (own, old, new) = (pair(), pair(), pair());
    for turns in (0..40).map(Some).chain([None]) {
        let node = listening("a").keys(own.clone()).allowed_keys([old.public, new.public]);
        let (mut node, bound) = Node::join(node);
        let at = application(&bound.unwrap()).with_key(own.public);
        let (mut dialler, _) = Node::join(plain("b").keys(old.clone()).peer(at));
        match turns {
            Some(turns) => {
                for _ in 0..turns {
                    let _ = (node.turn(), dialler.turn());
                    std::thread::yield_now();
                }
            }
            None => until(&mut [&mut node, &mut dialler], "only one lane is admitted", |nodes| {
                nodes[0].engine.snapshot().unadmitted == 1
            }),
        }
        dialler.engine.set_keys(&Registration::MeshNode(mesh()), new.clone()).unwrap();
        until(&mut [&mut node, &mut dialler], "ready", |nodes| {
            nodes[1].now += ms(1);
            nodes.iter().all(|node| node.ready_peers() == 1)
        });
        let events = dialler.events();
        assert!(
            !events.iter().any(|event| matches!(event, OwnedEvent::Failed { .. })),
            "{turns:?}: {events:?}"
        );
    }
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_mesh_nodes_key_list_applies_to_nodes_that_dial_it_and_to_nodes_that_it_dials() {
    let (a, b, c) = (pair(), pair(), pair());
    let list = [AllowedKey::new(b.public).rid(rid("b"))];
    let (mut node, bound) = Node::join(listening("a").keys(a.clone()).allowed_keys(list));
    let at = application(&bound.unwrap()).with_key(a.public);
    let (mut known, _) = Node::join(plain("b").keys(b.clone()).peer(at.clone()));
    let (mut unknown, _) = Node::join(plain("c").keys(c.clone()).peer(at.clone()));
    until(&mut [&mut node, &mut known, &mut unknown], "b is admitted, and c is refused", |nodes| {
        nodes[0].peers() == ["b"]
            && nodes[1].peers() == ["a"]
            && last_failure(nodes[2]) == Some(LastFailure::Failed(Failure::KeyRefused))
    });
    // A peer that the node dials cannot use a RID that is bound to another key either.
    let both = [AllowedKey::new(b.public).rid(rid("b")), c.public.into()];
    node.engine.set_allowed_keys(&Registration::MeshNode(mesh()), Some(&both)).unwrap();
    let (mut thief, at) = Node::join(listening("b").keys(c.clone()));
    let at = application(&at.unwrap()).with_key(c.public);
    let to_thief = [wakeful::NodeEndpoint { endpoint: at, rid: None }];
    node.outbox().set_node_endpoints(&mesh(), 0, &to_thief).unwrap();
    until(&mut [&mut node, &mut thief], "the RID is refused", |nodes| {
        let mismatch = Failure::Unexpected(RejectReason::IdentityMismatch);
        last_failure(nodes[0]) == Some(LastFailure::Failed(mismatch))
    });
    node.events();
    node.engine.set_allowed_keys(&Registration::MeshNode(mesh()), Some(&[])).unwrap();
    let _ = node.turn();
    assert_eq!(losses(&mut node), [LostReason::KeyRevoked]);
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_revoked_key_ends_a_mesh_connection_that_this_node_dialled() {
    let (a, b) = (pair(), pair());
    let (mut peer, bound) = Node::join(listening("b").keys(b.clone()));
    let at = application(&bound.unwrap()).with_key(b.public);
    let (mut node, _) = Node::join(listening("a").keys(a).allowed_keys([b.public]).peer(at));
    all_ready(&mut [&mut node, &mut peer]);
    node.events();
    node.engine.set_allowed_keys(&Registration::MeshNode(mesh()), Some(&[])).unwrap();
    let _ = node.turn();
    assert_eq!(losses(&mut node), [LostReason::KeyRevoked]);
    // The next attempt fails, because the list applies to both directions.
    let _ = node.pass(ms(200));
    until(&mut [&mut node, &mut peer], "the key is refused", |nodes| {
        let mismatch = Failure::Unexpected(RejectReason::SecurityIdentityMismatch);
        last_failure(nodes[0]) == Some(LastFailure::Failed(mismatch))
    });
    assert_eq!(node.ready_peers(), 0);
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_rid_configured_with_an_endpoint_is_accepted_only_with_that_endpoints_key() {
    let (a, b, c) = (pair(), pair(), pair());
    // No node listens at the endpoint of "0". So the first node that uses this RID is the thief.
    let expected = wakeful::NodeEndpoint {
        endpoint: "tcp://127.0.0.1:9".parse::<Endpoint>().unwrap().with_key(b.public),
        rid: Some(rid("0")),
    };
    let (mut node, bound) = Node::join(listening("a").keys(a.clone()));
    node.outbox().set_node_endpoints(&mesh(), 0, std::slice::from_ref(&expected)).unwrap();
    let at = application(&bound.unwrap()).with_key(a.public);
    let (mut thief, _) = Node::join(listening("0").keys(c).peer(at.clone()));
    is_refused(&mut node, &mut thief, Failure::Refused(RejectReason::IdentityMismatch));
    let (mut owner, _) = Node::join(listening("0").keys(b).peer(at));
    all_ready(&mut [&mut node, &mut owner]);
    // A new key at the endpoint ends the connection that the old key has.
    node.events();
    let moved = wakeful::NodeEndpoint { endpoint: expected.endpoint.clone().with_key(a.public), ..expected };
    assert_eq!(node.outbox().set_node_endpoints(&mesh(), 0, &[moved]), Ok(()));
    let _ = node.turn();
    assert_eq!(losses(&mut node), [LostReason::KeyRevoked]);
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_secret_key_given_as_a_public_key_is_refused() {
    let own = pair();
    let shown = PublicKey::from_bytes(*own.secret.expose());
    let mixed_up = KeyPair { public: shown, secret: own.secret.clone() };
    let at = "tcp://127.0.0.1:9".parse::<Endpoint>().unwrap();
    let mut node = Node::new();
    let engine = &mut node.engine;
    let server = || Server::new(channel(), rid("a"), any());
    let client = || Client::new(channel(), rid("a"));
    let refused = [
        engine.serve(server().keys(mixed_up.clone())).err(),
        engine.serve(server().keys(own.clone()).allowed_keys([shown])).err(),
        engine.connect(client().keys(own.clone()).server(at.clone().with_key(shown))).err(),
        engine.connect(client().keys(mixed_up).server(at.with_key(own.public))).err(),
    ];
    assert!(refused.iter().all(|error| *error == Some(RegisterError::SecretAsPublic)), "{refused:?}");
    assert!(engine.snapshot().topologies.is_empty());
}

/// A complete descriptor also applies to a node that dials this one (contract §5). The descriptor's endpoint has
/// the node's key.
#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_described_node_is_accepted_only_with_the_key_in_its_descriptor() {
    let (a, b, c) = (pair(), pair(), pair());
    let (mut node, bound) = Node::join(listening("a").keys(a.clone()));
    let at = application(&bound.unwrap()).with_key(a.public);
    let described =
        node_descriptor("0", 1, Some("tcp://127.0.0.1:9".parse::<Endpoint>().unwrap().with_key(b.public)));
    node.outbox().set_node_descriptors(&mesh(), &[described]).unwrap();
    let (mut thief, _) = Node::join(listening("0").generation(generation(1)).keys(c).peer(at.clone()));
    let mismatch = Failure::Refused(RejectReason::SecurityIdentityMismatch);
    is_refused(&mut node, &mut thief, mismatch);
    let (mut owner, _) = Node::join(listening("0").generation(generation(1)).keys(b).peer(at));
    all_ready(&mut [&mut node, &mut owner]);
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn invalid_key_lists_are_refused_and_change_nothing() {
    let (own, known, other) = (pair(), pair(), pair());
    let mut node = Node::new();
    let twice = RegisterError::KeyTwice { key: known.public };
    let unbound = RegisterError::SubscriberKeyBound { key: known.public };
    let named = || AllowedKey::new(known.public).rid(rid("x"));
    let serve = |allowed: Vec<AllowedKey>| Server::new(channel(), rid("a"), any()).allowed_keys(allowed);
    let listed: AllowedKey = known.public.into();
    let engine = &mut node.engine;
    assert_eq!(engine.serve(serve(vec![listed.clone()])).err(), Some(RegisterError::OwnKeysMissing));
    let doubled = serve(vec![listed.clone(), named()]).keys(own.clone());
    assert_eq!(engine.serve(doubled).err(), Some(twice.clone()));
    let publisher = || Publisher::new("ticks".parse().unwrap(), any()).keys(own.clone());
    assert_eq!(engine.bind_publisher(publisher().allowed_keys([named()])).err(), Some(unbound.clone()));
    let deaf = plain("a").keys(own.clone()).allowed_keys([known.public]);
    assert_eq!(engine.join(deaf).err(), Some(RegisterError::NotListening));
    assert!(engine.snapshot().topologies.is_empty());

    let at = engine.serve(serve(vec![listed.clone()]).keys(own.clone())).unwrap();
    engine.bind_publisher(publisher()).unwrap();
    let at = Endpoint::try_from(&at).unwrap().with_key(own.public);
    engine.connect(Client::new(channel(), rid("b")).server(at.clone())).unwrap();
    let set = |engine: &mut wakeful::Engine, end, list: &[AllowedKey]| {
        engine.set_allowed_keys(&end, Some(list)).err()
    };
    assert_eq!(set(engine, SERVER(), &[listed.clone(), named()]), Some(twice));
    assert_eq!(set(engine, CLIENT(), std::slice::from_ref(&listed)), Some(RegisterError::NotListening));
    let ticks = Registration::Publisher("ticks".parse().unwrap());
    assert_eq!(set(engine, ticks, &[named()]), Some(unbound));
    let nobody = Registration::Server("nobody".parse().unwrap());
    let unknown = RegisterError::UnknownChannel { channel: "nobody".parse().unwrap() };
    assert_eq!(set(engine, nobody, &[]), Some(unknown));
    assert_eq!(engine.set_keys(&SERVER(), other.clone()), Err(RegisterError::ListenerKeysFixed));
    // The old list is still in force.
    let mut client = client("client", &known, &at);
    until(&mut [&mut node, &mut client], "ready", |nodes| nodes[1].ready_peers() == 1);
    let mut stranger = super::admission::client("stranger", &other, &at);
    is_refused(&mut node, &mut stranger, Failure::KeyRefused);

    let (_plain, at) = Node::server("plain");
    let mut open = Node::client("open", &at);
    let missing = RegisterError::PeerKeyMissing { endpoint: at };
    assert_eq!(open.engine.set_keys(&CLIENT(), other), Err(missing));
    open.engine.stop(&mut open.inbox);
    assert_eq!(set(&mut open.engine, SERVER(), &[]), Some(RegisterError::ShuttingDown));
}

/// ZeroMQ cannot close the connection of a single subscriber.
#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_revoked_key_cannot_subscribe_again_but_its_open_subscription_goes_on() {
    let (own, known) = (pair(), pair());
    let ticks: wakeful::ChannelName = "ticks".parse().unwrap();
    let mut publisher = Node::new();
    let bound = Publisher::new(ticks.clone(), any()).keys(own.clone()).allowed_keys([known.public]);
    let bound = publisher.engine.bind_publisher(bound).unwrap();
    let at = Endpoint::try_from(&bound).unwrap().with_key(own.public);
    let subscribe = || {
        let mut node = Node::new();
        let subscriber = Subscriber::new(ticks.clone()).keys(known.clone()).publisher(at.clone());
        node.engine.subscribe(subscriber.filter(b"")).unwrap();
        node
    };
    let heard = |node: &Node| {
        node.inbox.events.iter().filter(|event| matches!(event, OwnedEvent::Published { .. })).count()
    };
    let mut early = subscribe();
    until(&mut [&mut publisher, &mut early], "a record", |nodes| {
        nodes[0].engine.publish(&ticks, b"topic", &[b"x"]).unwrap();
        heard(nodes[1]) > 0
    });
    publisher.engine.set_allowed_keys(&Registration::Publisher(ticks.clone()), Some(&[])).unwrap();
    let mut late = subscribe();
    is_refused(&mut publisher, &mut late, Failure::KeyRefused);
    let before = heard(&early);
    publisher.engine.publish(&ticks, b"topic", &[b"x"]).unwrap();
    until(&mut [&mut publisher, &mut early], "another record", |nodes| heard(nodes[1]) > before);
    assert_eq!(heard(&late), 0);
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn an_authentication_request_wakes_the_host_and_waits_for_its_turn() {
    let (own, known) = (pair(), pair());
    let (mut server, at) = server(&own, [known.public]);
    let _ = server.turn();
    let mut client = client("client", &known, &at);
    for _ in 0..3 {
        settle(&mut [&mut client]);
        let seen = client.engine.snapshot();
        assert!(seen.connections.is_empty() && seen.intents[0].last_failure.is_none());
    }
    assert!(is_busy(&mut server.engine), "the request must wake the host");
    let _ = server.turn();
    all_ready(&mut [&mut server, &mut client]);
}
