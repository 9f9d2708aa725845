//! Tests how attempts to connect fail if a key is wrong, missing or not allowed. Each cause has its own
//! failure, as far as libzmq distinguishes the causes. The host is notified once, and each further attempt
//! waits for its back-off.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::thread::JoinHandle;

use wakeful::{
    AllowedKey, Client, Endpoint, Failure, KeyPair, LastFailure, OwnedEvent, RejectReason, Server, Subscriber,
};
use wakeful_testkit::{Node, channel, ms, rid, settle, until};

use super::{any, pair};

/// Starts a server with the keys `own`. It admits only clients with `allowed` keys, or all clients if that is
/// `None`.
fn server(own: &KeyPair, allowed: Option<Vec<AllowedKey>>) -> (Node, Endpoint) {
    let mut node = Node::new();
    let mut server = Server::new(channel(), rid("server"), any()).keys(own.clone());
    if let Some(allowed) = allowed {
        server = server.allowed_keys(allowed);
    }
    let bound = node.engine.serve(server).unwrap();
    (node, Endpoint::try_from(&bound).unwrap())
}

/// Checks that three attempts of the client fail with `expected`, and that each waits for its back-off. The
/// host must be notified only once.
fn fails(server: &mut Node, client: &mut Node, expected: Failure) {
    let failure = |event: &OwnedEvent| match event {
        OwnedEvent::Failed { failure, .. } => Some(*failure),
        _ => None,
    };
    for attempt in 1..=3 {
        until(&mut [&mut *server, &mut *client], expected.name(), |nodes| {
            nodes[1].engine.snapshot().intents[0].attempts_failed == attempt
        });
        let intent = client.engine.snapshot().intents[0].clone();
        assert_eq!(intent.last_failure, Some(LastFailure::Failed(expected)), "attempt {attempt}");
        assert!(intent.next_attempt.unwrap() >= ms(100), "{intent:?}");
        let told: Vec<Failure> = client.inbox.events.iter().filter_map(failure).collect();
        assert_eq!(told, [expected], "attempt {attempt}");
        settle(&mut [&mut *server, &mut *client]);
        assert_eq!(client.engine.snapshot().intents[0].attempts_failed, attempt, "the next attempt waits");
        let _ = client.pass(intent.next_attempt.unwrap());
    }
    assert!(server.engine.snapshot().connections.is_empty());
}

fn client(own: Option<KeyPair>, at: Endpoint) -> Node {
    let mut node = Node::new();
    let mut client = Client::new(channel(), rid("client")).server(at);
    if let Some(own) = own {
        client = client.keys(own);
    }
    node.engine.connect(client).unwrap();
    node
}

/// Reported in zeromq/libzmq#882, #883, #990.
#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_client_whose_key_is_not_allowed_reports_key_refused() {
    let (own, known, other) = (pair(), pair(), pair());
    let (mut server, at) = server(&own, Some(vec![known.public.into()]));
    let mut client = client(Some(other), at.with_key(own.public));
    fails(&mut server, &mut client, Failure::KeyRefused);
    let counters = server.engine.snapshot().counters;
    assert!(counters.keys_refused >= 3 && counters.failed_handshakes == 0, "{counters:?}");
}

/// Reported in zeromq/libzmq#2227.
#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_client_with_a_wrong_key_for_its_server_reports_wrong_key() {
    let (own, other) = (pair(), pair());
    let (mut server, at) = server(&own, None);
    let mut client = client(None, at.with_key(other.public));
    fails(&mut server, &mut client, Failure::WrongKey);
    let counters = server.engine.snapshot().counters;
    assert!(counters.failed_handshakes >= 3 && counters.keys_refused == 0, "{counters:?}");
}

/// A new list with another key for the same address does not change which server is expected there.
#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_server_whose_key_has_changed_must_still_have_the_expected_rid() {
    let (own, before) = (pair(), pair());
    let (mut server, at) = server(&own, None);
    let mut client = Node::new();
    let expects = Client::new(channel(), rid("client"));
    let expects = expects.expected_server(at.clone().with_key(before.public), rid("another"), None, None);
    client.engine.connect(expects).unwrap();
    client.engine.set_server_endpoints(&channel(), &[at.with_key(own.public)]).unwrap();
    fails(&mut server, &mut client, Failure::Unexpected(RejectReason::IdentityMismatch));
}

/// Checks that five attempts fail, each with one of the `expected` failures. Both sides close the connection
/// when they read the other side's greeting. If the server closes first, the client cannot find the exact
/// cause.
fn fails_as_one_of(server: &mut Node, client: &mut Node, expected: [Failure; 2]) {
    for attempt in 1..=5 {
        until(&mut [&mut *server, &mut *client], expected[0].name(), |nodes| {
            nodes[1].engine.snapshot().intents[0].attempts_failed == attempt
        });
        let intent = client.engine.snapshot().intents[0].clone();
        let last = intent.last_failure;
        assert!(expected.iter().any(|each| last == Some(LastFailure::Failed(*each))), "{last:?}");
        let _ = client.pass(intent.next_attempt.unwrap());
    }
    assert!(server.engine.snapshot().connections.is_empty());
}

/// Starts a listener whose ZMTP greeting names the security mechanism `mechanism`. It accepts three
/// connections. It waits until the client closes each of them, so the client always finds the exact cause.
fn patient(mechanism: &[u8]) -> (JoinHandle<()>, Endpoint) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let at = format!("tcp://{}", listener.local_addr().unwrap()).parse().unwrap();
    let mut greeting = [0; 64];
    (greeting[0], greeting[9], greeting[10]) = (0xff, 0x7f, 3);
    greeting[12..][..mechanism.len()].copy_from_slice(mechanism);
    let play = move || {
        for _ in 0..3 {
            let (mut stream, _) = listener.accept().unwrap();
            stream.write_all(&greeting).unwrap();
            // Read until the client closes the connection.
            while let Ok(1..) = stream.read(&mut [0; 64]) {}
        }
    };
    (std::thread::spawn(play), at)
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_client_with_keys_reports_that_its_server_has_none() {
    let own = pair();
    let (patient, at) = patient(b"NULL");
    fails(&mut Node::new(), &mut client(None, at.with_key(own.public)), Failure::NoKeys);
    patient.join().unwrap();
    let (mut server, at) = Node::server("server");
    let mut client = client(None, at.with_key(own.public));
    fails_as_one_of(&mut server, &mut client, [Failure::NoKeys, Failure::WrongKey]);
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_client_without_keys_reports_that_its_server_requires_them() {
    let own = pair();
    let (patient, at) = patient(b"CURVE");
    fails(&mut Node::new(), &mut client(None, at), Failure::KeysWanted);
    patient.join().unwrap();
    let (mut server, at) = server(&own, None);
    let mut client = client(None, at);
    fails_as_one_of(&mut server, &mut client, [Failure::KeysWanted, Failure::NotZeroMq]);
}

/// The listener closes each connection before it sends a greeting. libzmq reports this exactly like a wrong
/// key.
#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_connection_closed_before_the_greeting_is_reported_as_wrong_key() {
    let own = pair();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let at: Endpoint = format!("tcp://{}", listener.local_addr().unwrap()).parse().unwrap();
    let cutter = std::thread::spawn(move || {
        for _ in 0..3 {
            let (mut stream, _) = listener.accept().unwrap();
            let _ = stream.read(&mut [0; 10]);
        }
    });
    let mut client = client(None, at.with_key(own.public));
    let mut nobody = Node::new();
    fails(&mut nobody, &mut client, Failure::WrongKey);
    cutter.join().unwrap();
}

/// A server whose host does not turn answers no authentication request. In the end its libzmq closes the
/// connection. The listener here does the same after 10 s of virtual time.
#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_connection_closed_after_a_long_silence_is_reported_as_timed_out() {
    let own = pair();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let at: Endpoint = format!("tcp://{}", listener.local_addr().unwrap()).parse().unwrap();
    let mut client = client(None, at.with_key(own.public));
    let _ = client.turn();
    let (stream, _) = listener.accept().unwrap();
    for _ in 0..10 {
        let _ = client.pass(ms(1_000));
    }
    drop(stream);
    until(&mut [&mut client], "a failed attempt", |nodes| {
        nodes[0].engine.snapshot().intents[0].attempts_failed == 1
    });
    let last_failure = client.engine.snapshot().intents[0].last_failure;
    assert_eq!(last_failure, Some(LastFailure::Failed(Failure::TimedOut)));
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_subscriber_whose_key_is_not_allowed_reports_key_refused() {
    let (own, known) = (pair(), pair());
    let mut publisher = Node::new();
    let ticks: wakeful::ChannelName = "ticks".parse().unwrap();
    let bound = publisher
        .engine
        .bind_publisher(
            wakeful::Publisher::new(ticks.clone(), any()).keys(own.clone()).allowed_keys([known.public]),
        )
        .unwrap();
    let at = Endpoint::try_from(&bound).unwrap().with_key(own.public);
    let mut refused = Node::new();
    refused.engine.subscribe(Subscriber::new(ticks.clone()).publisher(at.clone()).filter(b"")).unwrap();
    fails(&mut publisher, &mut refused, Failure::KeyRefused);
    let mut subscriber = Node::new();
    let known = Subscriber::new(ticks.clone()).keys(known).publisher(at).filter(b"");
    subscriber.engine.subscribe(known).unwrap();
    until(&mut [&mut publisher, &mut subscriber], "a record", |nodes| {
        nodes[0].engine.publish(&ticks, b"topic", &[b"x"]).unwrap();
        nodes[1].inbox.events.iter().any(|event| matches!(event, OwnedEvent::Published { .. }))
    });
}
