//! Requests and messages: each request ends once, and nothing old is sent again.

use std::collections::HashSet;
use std::time::Instant;

use wakeful::{Client, Config, LostReason, NoRoute, OwnedEvent, RequestId, SendError, Unanswered};
use wakeful_testkit::bare::{RawClient, RawServer};
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::raw::{channel_request, reply};
use wakeful_testkit::steps::*;
use wakeful_testkit::*;

#[test]
fn case_46_two_requests_with_swapped_and_repeated_replies_each_get_their_own_reply_once() {
    let context = zmq::Context::new();
    let mut server = RawServer::listen(&context);
    let mut client = Node::client("client", &server.endpoint);
    let _ = client.turn();
    // Before a peer is ready, the call itself fails. So no request can wait and get another request's reply.
    for _ in 0..2 {
        let refused = client.engine.outbox().request(&channel(), &[b"early"], s(5));
        assert_eq!(refused, Err(SendError::RouteNotConnected(NoRoute::Unavailable)));
    }
    assert_eq!(client.engine.snapshot().requests, 0);
    server.admit(&mut client);
    client.events();

    let first = client.engine.outbox().request(&channel(), &[b"first"], s(5)).unwrap();
    let second = client.engine.outbox().request(&channel(), &[b"second"], s(5)).unwrap();
    let correlations = [server.request(&mut client), server.request(&mut client)];
    assert_ne!(correlations[0], correlations[1]);
    for _ in 0..2 {
        server.send(&[&reply(correlations[1], 0), b"to the second"]);
        server.send(&[&reply(correlations[0], 0), b"to the first"]);
    }
    until(&mut [&mut client], "the repeated replies", |nodes| {
        nodes[0].engine.snapshot().counters.late_replies == 2
    });
    assert_eq!(client.events(), [replied(second, b"to the second"), replied(first, b"to the first")]);
}

fn replied(request: RequestId, part: &[u8]) -> OwnedEvent {
    OwnedEvent::Replied { request, parts: vec![part.to_vec()] }
}

#[test]
fn case_47_a_reply_after_the_time_out_is_counted_and_completes_nothing() {
    let context = zmq::Context::new();
    let mut server = RawServer::listen(&context);
    let mut client = Node::client("client", &server.endpoint);
    server.admit(&mut client);
    client.events();

    let request = client.engine.outbox().request(&channel(), &[b"slow"], ms(500)).unwrap();
    let correlation = server.request(&mut client);
    let _ = client.pass(s(1));
    assert_eq!(client.events(), [OwnedEvent::Unanswered { request, why: Unanswered::TimedOut }]);

    server.send(&[&reply(correlation, 0), b"late"]);
    let mut slowest = ms(0);
    until(&mut [&mut client], "the late reply", |nodes| {
        let begin = Instant::now();
        let _ = nodes[0].turn();
        slowest = slowest.max(begin.elapsed());
        nodes[0].engine.snapshot().counters.late_replies == 1
    });
    assert!(slowest < s(1), "a turn that reads only a late reply must not block: {slowest:?}");
    assert_eq!(client.events(), [], "no second completion");
    assert_eq!(client.engine.snapshot().requests, 0);

    let next = client.engine.outbox().request(&channel(), &[b"next"], s(5)).unwrap();
    let correlation = server.request(&mut client);
    server.send(&[&reply(correlation, 0), b"in time"]);
    until(&mut [&mut client], "the reply", |nodes| !nodes[0].inbox.events.is_empty());
    assert_eq!(client.events(), [replied(next, b"in time")]);
}

#[test]
fn case_49_a_verdict_ends_1000_queued_requests_once_each_and_none_is_sent_later() {
    const QUEUED: usize = 1_000;
    let context = zmq::Context::new();
    let mut server = RawServer::listen(&context);
    let cable = Proxy::to(&server.endpoint);
    let mut client = Node::with(Config { queue_frames_max: 2_000, seed: Some(7), ..Config::default() });
    client.engine.connect(Client::new(channel(), rid("client")).server(cable.endpoint.clone())).unwrap();
    server.admit(&mut client);
    client.events();

    cable.freeze();
    let mut requests = HashSet::new();
    // The requests are large, so that the transport's own buffers fill, too.
    let stale = b"stale".repeat(4_000);
    while requests.len() < QUEUED {
        requests.insert(client.engine.outbox().request(&channel(), &[&stale], s(600)).unwrap());
    }
    for _ in 0..17 {
        let _ = client.pass(s(1));
        arrive(&mut client, || ());
    }
    let events = client.events();
    assert!(matches!(lost(&events)[..], [(_, LostReason::Silence(_))]), "{:?}", lost(&events));
    let ended: Vec<RequestId> = events
        .iter()
        .filter_map(|event| match event {
            OwnedEvent::Unanswered { request, why: Unanswered::RouteLost } => Some(*request),
            _ => None,
        })
        .collect();
    assert_eq!(ended.len(), QUEUED);
    assert_eq!(ended.into_iter().collect::<HashSet<_>>(), requests, "each ended once");
    assert_eq!(client.engine.snapshot().requests, 0);

    let _ = client.pass(ms(300));
    server.admit(&mut client);
    let fresh = client.engine.outbox().request(&channel(), &[b"fresh"], s(5)).unwrap();
    let mut came = Vec::new();
    until(&mut [&mut client], "the fresh request", |_| {
        came.extend(std::iter::from_fn(|| server.receive()).filter(|record| record.len() > 1));
        !came.is_empty()
    });
    arrive(&mut client, || {
        came.extend(std::iter::from_fn(|| server.receive()).filter(|record| record.len() > 1));
    });
    assert_eq!(came.len(), 1, "no stale request arrives");
    assert_eq!(came[0][1], b"fresh");
    server.send(&[&reply(wakeful_testkit::bare::number(&came[0]), 0), b"done"]);
    until(&mut [&mut client], "the reply", |nodes| nodes[0].inbox.events.contains(&replied(fresh, b"done")));
}

/// The report had one peer with a full queue. So has this test.
#[test]
fn case_50_a_reply_to_a_killed_peer_with_a_full_queue_returns_at_once() {
    let (mut server, endpoint) = Node::server("server");
    let cable = Proxy::to(&endpoint);
    let context = zmq::Context::new();
    let peer = RawClient::enter(&context, &cable.endpoint, &mut server, "peer");
    server.events();
    for correlation in 1..=2_000 {
        peer.send(&[&channel_request(correlation, CHANNEL), b"?"]);
    }
    until(&mut [&mut server], "the requests", |nodes| nodes[0].inbox.events.len() == 2_000);
    let mut tokens = server.events().into_iter().filter_map(|event| match event {
        OwnedEvent::Request { token, .. } => Some(token),
        _ => None,
    });

    cable.freeze();
    let mut calls = Calls::default();
    let large = vec![7; 20_000];
    // A reply that fails returns its token, so the next call uses the same token again.
    let mut token = tokens.next();
    let mut answer = |server: &mut Node, calls: &mut Calls| {
        loop {
            let next = token.take().unwrap();
            match calls.time(|| server.engine.reply(next, &[&large])) {
                Ok(()) => token = tokens.next(),
                Err(refused) => {
                    token = Some(refused.token);
                    return refused.error;
                }
            }
        }
    };
    assert_eq!(answer(&mut server, &mut calls), SendError::WouldBlock);
    for _ in 0..10 {
        let _ = calls.time(|| server.pass(ms(100)));
        assert_eq!(answer(&mut server, &mut calls), SendError::WouldBlock);
    }
    drop(peer);
    cable.tear();
    let begin = Instant::now();
    let gone = loop {
        let _ = calls.time(|| server.turn());
        let refused = answer(&mut server, &mut calls);
        if refused != SendError::WouldBlock {
            break refused;
        }
        assert!(begin.elapsed() < s(10), "the server did not notice the loss in 10 s");
    };
    assert!(matches!(gone, SendError::RouteNotConnected(_) | SendError::RequestGone), "{gone:?}");
    until(&mut [&mut server], "the end", |nodes| !lost(&nodes[0].inbox.events).is_empty());
    calls.assert_quick();
}

/// The report had one peer with a full queue. So has this test.
#[test]
fn case_50_a_send_to_a_killed_server_with_a_full_queue_returns_at_once() {
    let (mut server, endpoint) = Node::server("server");
    let cable = Proxy::to(&endpoint);
    let mut client = Node::client("client", &cable.endpoint);
    until(&mut [&mut server, &mut client], "ready", |nodes| nodes[1].ready_peers() == 1);
    cable.freeze();
    let mut calls = Calls::default();
    let large = vec![7; 20_000];
    let fill = |client: &mut Node, calls: &mut Calls| {
        loop {
            if let Err(refused) = calls.time(|| client.engine.outbox().send(&channel(), &[&large])) {
                return refused;
            }
        }
    };
    assert_eq!(fill(&mut client, &mut calls), SendError::WouldBlock);
    for _ in 0..10 {
        let _ = calls.time(|| client.pass(ms(100)));
        assert_eq!(fill(&mut client, &mut calls), SendError::WouldBlock);
    }
    cable.tear();
    let begin = Instant::now();
    let gone = loop {
        let _ = calls.time(|| client.turn());
        let refused = fill(&mut client, &mut calls);
        if refused != SendError::WouldBlock {
            break refused;
        }
        assert!(begin.elapsed() < s(10), "the client did not notice the loss in 10 s");
    };
    assert!(matches!(gone, SendError::RouteNotConnected(_)), "{gone:?}");
    calls.assert_quick();
}

/// The durations of calls that must not wait for a peer.
#[derive(Default)]
struct Calls(Vec<std::time::Duration>);

impl Calls {
    fn time<T>(&mut self, call: impl FnOnce() -> T) -> T {
        let begin = Instant::now();
        let result = call();
        self.0.push(begin.elapsed());
        result
    }

    /// Checks that no call waited for a peer. Nine of ten calls take less than 10 ms. On a loaded machine a
    /// few may take longer, but less than 1 s.
    fn assert_quick(mut self) {
        self.0.sort_unstable();
        let (usual, slowest) = (self.0[self.0.len() * 9 / 10], *self.0.last().unwrap());
        assert!(usual < ms(10) && slowest < s(1), "{usual:?}, {slowest:?}");
    }
}
