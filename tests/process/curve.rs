//! Tests 10,000 refused connection attempts. The clients know the server's public key, but the server does
//! not allow their own key.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, thread};

use wakeful::{Endpoint, KeyPair, OwnedEvent, RouteState, Server};
use wakeful_testkit::{Node, any, channel, keys::pair, rid, s, settle, until, until_ready, wait_until};

use crate::child::{self, descriptors};

const ATTEMPTS: u64 = 10_000;
/// The attempts of the first round. They bring memory and descriptors to the level that refused clients need.
/// The second round must not exceed that level.
const FIRST_ATTEMPTS: u64 = 1_000;
/// The number of clients that connect at the same time.
const AT_ONCE: u64 = 50;

/// Connects clients with a key that is not allowed, until `refused` reaches `attempts`.
fn connect_until_refused(at: &Endpoint, server: &KeyPair, attempts: u64, refused: &AtomicU64) {
    let context = zmq::Context::new();
    let own = pair();
    while refused.load(Ordering::Relaxed) < attempts {
        let before = refused.load(Ordering::Relaxed);
        let sockets: Vec<_> =
            (0..AT_ONCE).map(|_| wakeful_testkit::keys::connect_dealer(&context, at, server, &own)).collect();
        wait_until("the refusals", || refused.load(Ordering::Relaxed) >= before + AT_ONCE);
        drop(sockets);
    }
}

/// Sends a request and waits for its reply.
fn round_trip(server: &mut Node, client: &mut Node) {
    client.engine.request(&channel(), &[b"how are you"], s(600)).unwrap();
    client.events();
    until(&mut [server, client], "an answer", |nodes| {
        nodes[1].inbox.events.iter().any(|event| matches!(event, OwnedEvent::Replied { .. }))
    });
}

/// Returns the resident memory in MiB, or 0 if the system does not report it.
fn memory() -> usize {
    let statm = fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages: usize = statm.split(' ').nth(1).and_then(|pages| pages.parse().ok()).unwrap_or_default();
    pages * 4 / 1024
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn ten_thousand_refused_clients_raise_neither_memory_nor_file_descriptors() {
    child::alone(refuse_a_crowd);
}

fn refuse_a_crowd() {
    let (own, known) = (pair(), pair());
    let mut server = Node::new();
    let bound = Server::new(channel(), rid("server"), any()).keys(own.clone()).allowed_keys([known.public]);
    let bound = server.engine.serve(bound).unwrap();
    let at = Endpoint::try_from(&bound).unwrap();
    server.inbox.echo = true;
    let mut client = Node::new();
    let to = at.clone().with_key(own.public);
    client.engine.connect(wakeful::Client::new(channel(), rid("client")).keys(known).server(to)).unwrap();
    until_ready(&mut [&mut server, &mut client], 1);
    let mut levels = Vec::new();
    let refused = Arc::new(AtomicU64::new(0));
    for attempts in [FIRST_ATTEMPTS, ATTEMPTS] {
        refused.store(0, Ordering::Relaxed);
        let counted = server.engine.snapshot().counters.keys_refused;
        let (at, own, shared) = (at.clone(), own.clone(), refused.clone());
        let crowd = thread::spawn(move || connect_until_refused(&at, &own, attempts, &shared));
        while !crowd.is_finished() {
            round_trip(&mut server, &mut client);
            let now = server.engine.snapshot();
            assert!(now.connections.len() == 1 && now.unadmitted == 0, "refused clients take no place");
            refused.store(now.counters.keys_refused - counted, Ordering::Relaxed);
        }
        crowd.join().unwrap();
        until(&mut [&mut server, &mut client], "all refused clients are gone", |nodes| {
            nodes[0].engine.snapshot().silent == 0
        });
        settle(&mut [&mut server, &mut client]);
        levels.push((descriptors(), memory()));
    }
    round_trip(&mut server, &mut client);
    assert!(levels[1].0 <= levels[0].0, "{levels:?}");
    assert!(levels[1].1 <= levels[0].1 + 8, "{levels:?}");
    let snapshot = server.engine.snapshot();
    assert_eq!(snapshot.connections[0].state, RouteState::Ready);
    assert!(snapshot.losses.is_empty());
}
