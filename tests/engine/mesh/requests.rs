//! Tests of calls on a mesh: requests and replies, how each request ends, and what a stop leaves. The case
//! numbers are those of `tests/cases.md`.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use wakeful::{
    Config, DeclineReason, Endpoint, Event, Host, LostReason, NoRoute, Outbox, OwnedEvent, Pressure,
    ReplyToken, RequestId, SendError, Unanswered,
};
use wakeful_testkit::mesh::{application, listening, mesh, named, plain, weight};
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::raw::{self, reply};
use wakeful_testkit::raw_mesh::{APPLICATION, COMPLETION, RawLane, RawNode, host, node_request, node_send};
use wakeful_testkit::{Node, ms, rid, s, settle, until};

fn request(node: &mut Node, text: &[u8], timeout: Duration) -> Result<RequestId, SendError> {
    node.outbox().request((&mesh(), &rid("raw")), &[text], timeout)
}

fn replied(request: RequestId, part: &[u8]) -> OwnedEvent {
    OwnedEvent::Replied { request, parts: vec![part.to_vec()] }
}

/// Returns the correlation of the next request that the raw node gets.
fn asked(raw: &mut RawNode, node: &mut Node) -> u64 {
    raw.wait(node, APPLICATION, raw::NODE_REQUEST).number()
}

#[test]
fn case_46_two_requests_with_swapped_and_repeated_replies_each_get_their_own_reply_once() {
    let mut raw = RawNode::listening("raw");
    let (mut node, _) = Node::join(plain("node").peer(raw.at()));
    let _ = node.turn();
    // Before a peer is ready, the call itself fails. So no request can wait and get another request's reply.
    let early = request(&mut node, b"early", s(5));
    assert_eq!(early, Err(SendError::RouteNotConnected(NoRoute::NotFound)));
    raw.hello(&mut node, APPLICATION);
    raw.send(APPLICATION, &raw::head(raw::ADMIT, &raw.body(APPLICATION)), &[]);
    raw.hello(&mut node, COMPLETION);
    assert!(request(&mut node, b"early", s(5)).is_err(), "a pair needs both lanes");
    raw.send(COMPLETION, &raw::head(raw::ADMIT, &raw.body(COMPLETION)), &[]);
    raw.sync(&mut node);
    node.events();

    let first = request(&mut node, b"first", s(5)).unwrap();
    let second = request(&mut node, b"second", s(5)).unwrap();
    let correlations = [asked(&mut raw, &mut node), asked(&mut raw, &mut node)];
    assert_ne!(correlations[0], correlations[1]);
    for _ in 0..2 {
        raw.send(COMPLETION, &reply(correlations[1], 0), &[b"to the second"]);
        raw.send(COMPLETION, &reply(correlations[0], 0), &[b"to the first"]);
    }
    until(&mut [&mut node], "the repeated replies", |nodes| {
        nodes[0].engine.snapshot().counters.late_replies == 2
    });
    assert_eq!(node.events(), [replied(second, b"to the second"), replied(first, b"to the first")]);
}

#[test]
fn case_47_a_reply_after_the_time_out_is_counted_and_completes_nothing() {
    for (mut raw, mut node) in [RawNode::ready_dialler("raw"), RawNode::ready_listener("raw")] {
        node.events();
        let slow = request(&mut node, b"slow", ms(500)).unwrap();
        let correlation = asked(&mut raw, &mut node);
        // The time-out started on the real clock, which may be ahead of the virtual one.
        until(&mut [&mut node], "the time-out", |nodes| {
            let _ = nodes[0].pass(ms(500));
            !nodes[0].inbox.events.is_empty()
        });
        assert_eq!(node.events(), [OwnedEvent::Unanswered { request: slow, why: Unanswered::TimedOut }]);
        raw.send(COMPLETION, &reply(correlation, 0), &[b"late"]);
        let mut calls = Calls::default();
        until(&mut [&mut node], "the late reply", |nodes| {
            let _ = calls.time(|| nodes[0].turn());
            nodes[0].engine.snapshot().counters.late_replies == 1
        });
        calls.assert_quick();
        assert_eq!((node.events(), node.engine.snapshot().requests), (vec![], 0));

        let next = request(&mut node, b"next", s(5)).unwrap();
        let correlation = asked(&mut raw, &mut node);
        raw.send(COMPLETION, &reply(correlation, 0), &[b"in time"]);
        until(&mut [&mut node], "the reply", |nodes| !nodes[0].inbox.events.is_empty());
        assert_eq!(node.events(), [replied(next, b"in time")]);
    }
}

#[test]
fn case_49_a_verdict_ends_1000_queued_requests_once_each_and_none_is_sent_later() {
    const QUEUED: usize = 1_000;
    let mut raw = RawNode::listening("raw");
    let cable = Proxy::to(&raw.at());
    let options = plain("node").peer(cable.endpoint.clone());
    let (mut node, _) =
        Node::join_with(Config { queue_frames_max: 2_000, seed: Some(7), ..Config::default() }, options);
    raw.admit(&mut node);
    node.events();

    cable.freeze();
    let mut requests = HashSet::new();
    // The requests are large, so that the transport's own buffers fill, too.
    let stale = b"stale".repeat(4_000);
    while requests.len() < QUEUED {
        requests.insert(request(&mut node, &stale, s(600)).unwrap());
    }
    for _ in 0..17 {
        let _ = node.pass(s(1));
        settle(&mut [&mut node]);
    }
    let events = node.events();
    let is_verdict =
        |event: &OwnedEvent| matches!(event, OwnedEvent::Lost { reason: LostReason::Silence(_), .. });
    assert_eq!(events.iter().filter(|event| is_verdict(event)).count(), 1);
    let ended: Vec<RequestId> = events
        .iter()
        .filter_map(|event| match event {
            OwnedEvent::Unanswered { request, why: Unanswered::RouteLost } => Some(*request),
            _ => None,
        })
        .collect();
    assert_eq!(ended.len(), QUEUED);
    assert_eq!(ended.into_iter().collect::<HashSet<_>>(), requests, "each ended once");
    assert_eq!(node.engine.snapshot().requests, 0);

    raw.poll();
    raw.lanes.iter_mut().flatten().for_each(|lane| lane.seen.retain(|seen| seen.command() == raw::HELLO));
    let _ = node.pass(ms(300));
    raw.admit(&mut node);
    let fresh = request(&mut node, b"fresh", s(5)).unwrap();
    let came = raw.wait(&mut node, APPLICATION, raw::NODE_REQUEST);
    assert_eq!(came.frames[1], b"fresh");
    raw.send(COMPLETION, &reply(came.number(), 0), &[b"done"]);
    until(&mut [&mut node], "the reply", |nodes| nodes[0].inbox.events.contains(&replied(fresh, b"done")));
    raw.sync(&mut node);
    assert_eq!(raw.lane(APPLICATION).taken(raw::NODE_REQUEST), [], "no stale request arrives");
}

/// Repeats `call` until it fails, and returns the error.
fn fill(
    node: &mut Node,
    calls: &mut Calls,
    call: &mut dyn FnMut(&mut Node) -> Result<(), SendError>,
) -> SendError {
    loop {
        if let Err(refused) = calls.time(|| call(node)) {
            return refused;
        }
    }
}

/// Freezes the cable, fills the queue with `call`, then kills the peer. Returns the first error other than
/// `WouldBlock`.
fn full_then_gone(
    node: &mut Node,
    cable: &Proxy,
    call: &mut dyn FnMut(&mut Node) -> Result<(), SendError>,
) -> SendError {
    cable.freeze();
    let mut calls = Calls::default();
    assert_eq!(fill(node, &mut calls, call), SendError::WouldBlock);
    for _ in 0..10 {
        let _ = calls.time(|| node.pass(ms(100)));
        assert_eq!(fill(node, &mut calls, call), SendError::WouldBlock);
    }
    cable.tear();
    let begin = Instant::now();
    let gone = loop {
        let _ = calls.time(|| node.turn());
        let refused = fill(node, &mut calls, call);
        if refused != SendError::WouldBlock {
            break refused;
        }
        assert!(begin.elapsed() < s(10), "the node did not notice the loss in 10 s");
    };
    until(&mut [node], "the end", |nodes| {
        nodes[0].inbox.events.iter().any(|event| matches!(event, OwnedEvent::Lost { .. }))
    });
    calls.assert_quick();
    gone
}

/// The public report of case 50 had one peer with a full queue. So has this test.
#[test]
fn case_50_a_send_to_a_killed_node_with_a_full_queue_returns_at_once() {
    let mut raw = RawNode::listening("raw");
    let cable = Proxy::to(&raw.at());
    let (mut node, _) = Node::join(plain("node").peer(cable.endpoint.clone()));
    raw.admit(&mut node);
    let large = vec![7; 20_000];
    let gone =
        full_then_gone(&mut node, &cable, &mut |node| node.outbox().send((&mesh(), &rid("raw")), &[&large]));
    assert!(matches!(gone, SendError::RouteNotConnected(_)), "{gone:?}");
}

/// The public report of case 50 had one peer with a full queue. So has this test.
#[test]
fn case_50_a_reply_to_a_killed_node_with_a_full_completion_lane_returns_at_once() {
    let (mut node, bound) = Node::join(host("node"));
    let bound = bound.unwrap();
    let completion = Proxy::to(&Endpoint::try_from(&bound.completion).unwrap());
    let mut raw = RawNode::dialling("raw", &Endpoint::try_from(&bound.application).unwrap());
    raw.open_application(&mut node);
    raw.lanes[COMPLETION] = Some(RawLane::dial(COMPLETION, &completion.endpoint));
    raw.open_completion();
    raw.wait(&mut node, COMPLETION, raw::ADMIT);
    raw.sync(&mut node);
    node.events();
    for correlation in 1..=2_000 {
        raw.send(APPLICATION, &node_request(correlation), &[b"?"]);
    }
    until(&mut [&mut node], "the requests", |nodes| nodes[0].inbox.events.len() == 2_000);
    let mut tokens = node.events().into_iter().filter_map(|event| match event {
        OwnedEvent::Request { token, .. } => Some(token),
        _ => None,
    });
    let large = vec![7; 20_000];
    // A reply that fails returns its token, so the next call uses the same token again.
    let mut token = tokens.next();
    let gone = full_then_gone(&mut node, &completion, &mut |node| {
        match node.outbox().reply(token.take().unwrap(), &[&large]) {
            Ok(()) => token = tokens.next(),
            Err(refused) => {
                token = Some(refused.token);
                return Err(refused.error);
            }
        }
        Ok(())
    });
    assert!(matches!(gone, SendError::RouteNotConnected(_) | SendError::RequestGone), "{gone:?}");
}

/// The durations of calls that must not wait for a peer.
#[derive(Default)]
struct Calls(Vec<Duration>);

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

// ---- Answers ----

const KINDS: [DeclineReason; 13] = [
    DeclineReason::NotFound,
    DeclineReason::AlreadyExists,
    DeclineReason::TypeMismatch,
    DeclineReason::NotConfigured,
    DeclineReason::Rejected,
    DeclineReason::Unavailable,
    DeclineReason::CapacityExceeded,
    DeclineReason::DeadlineExceeded,
    DeclineReason::ShuttingDown,
    DeclineReason::ProtocolError,
    DeclineReason::InvalidOperation,
    DeclineReason::DataLost,
    DeclineReason::InternalFailure,
];

/// Waits for the next request at the node, and returns its token.
fn token(node: &mut Node) -> ReplyToken {
    let mut token = None;
    until(&mut [node], "the request", |nodes| {
        token = nodes[0].events().into_iter().find_map(|event| match event {
            OwnedEvent::Request { token, .. } => Some(token),
            _ => None,
        });
        token.is_some()
    });
    token.unwrap()
}

#[test]
fn every_decline_reason_reaches_the_caller_unchanged_in_both_directions() {
    for (mut raw, mut node) in [RawNode::ready_dialler("raw"), RawNode::ready_listener("raw")] {
        node.events();
        for (kind, outcome) in KINDS.into_iter().zip(1..) {
            raw.send(APPLICATION, &node_request(u64::from(outcome)), &[b"?"]);
            let token = token(&mut node);
            node.outbox().decline(token, kind).unwrap();
            let declined = raw.wait(&mut node, COMPLETION, raw::REPLY);
            assert_eq!(declined.frames, [reply(outcome.into(), outcome)]);

            let asking = request(&mut node, b"?", s(5)).unwrap();
            let correlation = asked(&mut raw, &mut node);
            raw.send(COMPLETION, &reply(correlation, outcome), &[]);
            until(&mut [&mut node], "the answer", |nodes| !nodes[0].inbox.events.is_empty());
            assert_eq!(node.events(), [OwnedEvent::Declined { request: asking, reason: kind }]);
        }
    }
}

#[test]
fn the_engine_declines_a_request_beyond_replies_max_or_for_an_unserved_channel() {
    let (mut node, bound) =
        Node::join_with(Config { replies_max: 4, seed: Some(7), ..Config::default() }, host("node"));
    let mut raw = RawNode::enter("raw", &application(&bound.unwrap()), &mut node);
    node.events();
    // A node may hold a quarter of the places: one of four.
    for correlation in [1, 2] {
        raw.send(APPLICATION, &raw::channel_request(correlation, "work"), &[b"?"]);
    }
    let refused = raw.wait(&mut node, COMPLETION, raw::REPLY);
    assert_eq!(refused.frames, [reply(2, 7)]);
    let first = token(&mut node);
    node.outbox().reply(first, &[b"!"]).unwrap();
    assert_eq!(raw.wait(&mut node, COMPLETION, raw::REPLY).frames, [reply(1, 0), b"!".to_vec()]);
    raw.send(APPLICATION, &raw::channel_request(3, "play"), &[b"?"]);
    assert_eq!(raw.wait(&mut node, COMPLETION, raw::REPLY).frames, [reply(3, 1)]);
    raw.send(APPLICATION, &raw::channel_send("play"), &[b"misdirected"]);
    raw.sync(&mut node);
    assert_eq!((node.events(), node.engine.snapshot().counters.misdirected), (vec![], 1));
    assert_eq!(node.engine.snapshot().replies, 0);
}

/// A reply completes a request only if it comes from the pair that carried the request.
#[test]
fn a_reply_from_another_pair_completes_no_request() {
    let mut raws = ["raw", "other"].map(RawNode::listening);
    let (mut node, _) = Node::join(plain("node").peer(raws[0].at()).peer(raws[1].at()));
    for raw in &mut raws {
        raw.admit(&mut node);
    }
    node.events();
    let asking = request(&mut node, b"?", s(5)).unwrap();
    let correlation = asked(&mut raws[0], &mut node);
    raws[1].send(COMPLETION, &reply(correlation, 0), &[b"forged"]);
    raws[1].sync_completion(&mut node);
    assert_eq!((node.events(), node.engine.snapshot().counters.late_replies), (vec![], 2));
    raws[0].send(COMPLETION, &reply(correlation, 0), &[b"genuine"]);
    until(&mut [&mut node], "the reply", |nodes| !nodes[0].inbox.events.is_empty());
    assert_eq!(node.events(), [replied(asking, b"genuine")]);
}

/// A node calls itself. Its requests are answered, declined, cancelled or timed out at random, and a stop
/// ends the rest. Each request must end once, and the node must get no event about itself as a peer.
#[test]
fn a_request_of_a_node_to_itself_ends_exactly_once() {
    for seed in 0..20_u64 {
        let (mut node, _) = Node::join(plain("node").serve(named("work"), weight(1)));
        let mut state = seed;
        let mut roll = |sides: u64| {
            state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            (state >> 33) % sides
        };
        let (mut begun, mut tokens, mut ends) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..200 {
            match roll(8) {
                0..3 => {
                    let timeout = ms(roll(300));
                    let to_channel = roll(2) == 0;
                    let (mesh, me, work) = (mesh(), rid("node"), named("work"));
                    let mut outbox = node.outbox();
                    begun.extend(if to_channel {
                        outbox.request((&mesh, &work), &[b"?"], timeout)
                    } else {
                        outbox.request((&mesh, &me), &[b"?"], timeout)
                    });
                }
                3 if !tokens.is_empty() => {
                    let token = tokens.swap_remove(roll(tokens.len() as u64) as usize);
                    let _ = match roll(2) {
                        0 => node.outbox().reply(token, &[b"!"]),
                        _ => node.outbox().decline(token, DeclineReason::Rejected),
                    };
                }
                4 if !begun.is_empty() => {
                    let request = begun[roll(begun.len() as u64) as usize];
                    node.outbox().cancel(request);
                }
                5 => {
                    let pressure = [Pressure::Running, Pressure::Paused][roll(2) as usize];
                    node.outbox().set_pressure(pressure);
                }
                _ => {
                    let _ = node.pass(ms(roll(100)));
                }
            }
            for event in node.events() {
                match event {
                    OwnedEvent::Request { token, .. } => tokens.push(token),
                    OwnedEvent::Replied { request, .. }
                    | OwnedEvent::Declined { request, .. }
                    | OwnedEvent::Unanswered { request, .. } => ends.push(request),
                    other => panic!("{other:?}"),
                }
            }
        }
        node.engine.stop(&mut node.inbox);
        let _ = node.turn();
        ends.extend(node.events().into_iter().filter_map(|event| match event {
            OwnedEvent::Unanswered { request, .. } => Some(request),
            OwnedEvent::Stopped { .. } => None,
            other => panic!("{other:?}"),
        }));
        let (unique, all): (HashSet<_>, HashSet<_>) = (ends.iter().collect(), begun.iter().collect());
        assert!(begun.len() > 30 && unique.len() == ends.len() && unique == all, "seed {seed}");
    }
}

/// A host that closes a pair while it handles a message from it, as a handler may.
struct Closing {
    log: Vec<OwnedEvent>,
}

impl Host for Closing {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        if let Event::Message { peer, .. } = &event {
            assert!(outbox.close(peer.connection()));
            let gone = outbox.send((&mesh(), peer.rid()), &[b"too late"]);
            assert!(matches!(gone, Err(SendError::RouteNotConnected(_))), "{gone:?}");
        }
        self.log.push(event.into());
    }
}

#[test]
fn a_pair_that_a_handler_closes_delivers_nothing_more_on_either_lane() {
    for (mut raw, mut node) in [RawNode::ready_dialler("raw"), RawNode::ready_listener("raw")] {
        let asking = request(&mut node, b"?", s(5)).unwrap();
        let correlation = asked(&mut raw, &mut node);
        let mut host = Closing { log: Vec::new() };
        for _ in 0..10 {
            raw.send(APPLICATION, &node_send(), &[b"x"]);
        }
        let begin = Instant::now();
        let mut is_answered = false;
        while !host.log.iter().any(|event| matches!(event, OwnedEvent::Lost { .. })) {
            assert!(begin.elapsed() < s(10), "not in 10 s: the end");
            let _ = node.engine.turn_at(node.now, &mut host);
            if !host.log.is_empty() && !is_answered {
                is_answered = true;
                raw.lanes[COMPLETION].as_ref().unwrap().try_send(&reply(correlation, 0), &[b"late"]);
            }
        }
        let ended = OwnedEvent::Unanswered { request: asking, why: Unanswered::RouteLost };
        let [OwnedEvent::Message { .. }, told, OwnedEvent::Lost { reason: LostReason::Closed, .. }] =
            &host.log[..]
        else {
            panic!("{:?}", host.log);
        };
        assert_eq!(*told, ended);
        settle(&mut [&mut node]);
        let late = node.events();
        assert!(
            !late
                .iter()
                .any(|event| matches!(event, OwnedEvent::Message { .. } | OwnedEvent::Replied { .. })),
            "{late:?}"
        );
    }
}

// ---- After a stop ----

#[test]
fn a_lone_node_that_stops_gets_only_the_stopped_event() {
    let (mut a, _) = Node::join(listening("a").serve(named("work"), weight(1)));
    let _ = a.turn();
    a.engine.stop(&mut a.inbox);
    assert_eq!(a.events(), [OwnedEvent::Stopped { unfinished: wakeful::Unfinished::default() }]);
}

#[test]
fn a_half_closed_node_is_not_a_target_for_calls() {
    for (mut raw, mut node) in [RawNode::ready_dialler("raw"), RawNode::ready_listener("raw")] {
        node.events();
        raw.update(raw::STOPPED);
        until(&mut [&mut node], "not ready", |nodes| nodes[0].ready_peers() == 0);
        let sent = node.outbox().send((&mesh(), &rid("raw")), &[b"x"]);
        assert_eq!(sent, Err(SendError::RouteNotConnected(NoRoute::Unavailable)));
        assert!(!node.engine.snapshot().meshes[0].nodes.iter().any(|node| node.is_ready));
    }
}

#[test]
fn a_stopped_peer_gets_at_most_one_reject_on_each_lane() {
    let (mut raw, mut node) = RawNode::ready_dialler("raw");
    node.events();
    raw.update(raw::STOPPED);
    until(&mut [&mut node], "not ready", |nodes| !nodes[0].inbox.events.is_empty());
    raw.poll();
    let told = [0, 1].map(|leg| raw.lane(leg).taken(raw::REJECT).len());
    assert!(told.iter().all(|times| *times <= 1), "{told:?}");
}

/// The engine delivers what a peer sent before the peer stopped. But a peer that keeps sending must not delay
/// the end of its connection for ever.
#[test]
fn a_peer_that_keeps_sending_after_its_stop_is_lost_after_15_s_of_watched_time() {
    for (mut raw, mut node) in [RawNode::ready_dialler("raw"), RawNode::ready_listener("raw")] {
        node.events();
        let lost = |node: &Node| {
            let is =
                |event: &OwnedEvent| matches!(event, OwnedEvent::Lost { reason: LostReason::Orderly, .. });
            node.inbox.events.iter().any(is)
        };
        let talk = |raw: &RawNode| {
            (0..1_000).for_each(|_| raw.send(APPLICATION, &node_send(), &[b"still here"]));
        };
        raw.update(raw::STOPPED);
        talk(&raw);
        until(&mut [&mut node], "not ready", |nodes| nodes[0].ready_peers() == 0);
        let begin = Instant::now();
        for second in 0..15 {
            assert!(!lost(&node), "lost after {second} s and {:?}", begin.elapsed());
            talk(&raw);
            let _ = node.pass(s(1));
        }
        let _ = node.turn();
        assert!(lost(&node), "a peer that still sends after 15 s must be lost");
    }
}
