//! Tests of calls on a mesh: requests and replies, how each request ends, and what a stop leaves.

use std::collections::HashSet;
use std::time::Duration;

use wakeful::{
    DeclineReason, Event, Host, LostReason, NoRoute, Outbox, OwnedEvent, Pressure, RequestId, SendError,
    Unanswered,
};
use wakeful_testkit::mesh::{application, listening, mesh, named, plain, weight};
use wakeful_testkit::raw::{self, APPLICATION, COMPLETION, RawNode, host, node_request, node_send, reply};
use wakeful_testkit::steps::{next_token, replied};
use wakeful_testkit::{Config, Dice, Node, Watchdog, arrive, ms, rid, s, seeded, settle, until};

fn request(node: &mut Node, text: &[u8], timeout: Duration) -> Result<RequestId, SendError> {
    node.outbox().request((&mesh(), &rid("raw")), &[text], timeout)
}

/// Returns the correlation of the next request that the raw node gets.
fn asked(raw: &mut RawNode, node: &mut Node) -> u64 {
    raw.wait(node, APPLICATION, raw::NODE_REQUEST).number()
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

#[test]
fn every_decline_reason_reaches_the_caller_unchanged_in_both_directions() {
    for (mut raw, mut node) in [RawNode::ready_dialler("raw"), RawNode::ready_listener("raw")] {
        node.events();
        for (kind, outcome) in KINDS.into_iter().zip(1..) {
            raw.send(APPLICATION, &node_request(u64::from(outcome)), &[b"?"]);
            let token = next_token(&mut [&mut node]);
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
    let (mut node, bound) = Node::join_with(Config { replies_max: 4, ..seeded() }, host("node"));
    let mut raw = RawNode::enter("raw", &application(&bound.unwrap()), &mut node);
    node.events();
    // A node may hold a quarter of the places: one of four.
    for correlation in [1, 2] {
        raw.send(APPLICATION, &raw::channel_request(correlation, "work"), &[b"?"]);
    }
    let refused = raw.wait(&mut node, COMPLETION, raw::REPLY);
    assert_eq!(refused.frames, [reply(2, 7)]);
    let first = next_token(&mut [&mut node]);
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
        let mut dice = Dice(seed);
        let (mut begun, mut tokens, mut ends) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..200 {
            match dice.roll(8) {
                0..3 => {
                    let timeout = ms(dice.roll(300));
                    let to_channel = dice.roll(2) == 0;
                    let (mesh, me, work) = (mesh(), rid("node"), named("work"));
                    let mut outbox = node.outbox();
                    begun.extend(if to_channel {
                        outbox.request((&mesh, &work), &[b"?"], timeout)
                    } else {
                        outbox.request((&mesh, &me), &[b"?"], timeout)
                    });
                }
                3 if !tokens.is_empty() => {
                    let token = tokens.swap_remove(dice.roll(tokens.len() as u64) as usize);
                    let _ = match dice.roll(2) {
                        0 => node.outbox().reply(token, &[b"!"]),
                        _ => node.outbox().decline(token, DeclineReason::Rejected),
                    };
                }
                4 if !begun.is_empty() => {
                    let request = begun[dice.roll(begun.len() as u64) as usize];
                    node.outbox().cancel(request);
                }
                5 => {
                    let pressure = [Pressure::Running, Pressure::Paused][dice.roll(2) as usize];
                    node.outbox().set_pressure(pressure);
                }
                _ => {
                    let _ = node.pass(ms(dice.roll(100)));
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
        let watchdog = Watchdog::new();
        let mut is_answered = false;
        while !host.log.iter().any(|event| matches!(event, OwnedEvent::Lost { .. })) {
            watchdog.check("hangs: the end");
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
    assert!(wakeful_testkit::steps::is_clean_stop(&a.events()));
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
    raw.stop(&mut node);
    until(&mut [&mut node], "not ready", |nodes| !nodes[0].inbox.events.is_empty());
    raw.poll();
    let told = [0, 1].map(|leg| raw.lane(leg).taken(raw::REJECT).len());
    assert!(told.iter().all(|times| *times <= 1), "{told:?}");
}

/// The engine delivers what a peer sent before the peer stopped. But a peer that keeps sending must not delay
/// the end of its connection for ever. Records are cut off then, so that end is not graceful.
#[test]
fn a_peer_that_keeps_sending_after_its_stop_is_lost_after_15_s_of_watched_time() {
    for (mut raw, mut node) in [RawNode::ready_dialler("raw"), RawNode::ready_listener("raw")] {
        node.events();
        let lost = |node: &Node| {
            let is =
                |event: &OwnedEvent| matches!(event, OwnedEvent::Lost { reason: LostReason::Transport, .. });
            node.inbox.events.iter().any(is)
        };
        let talk = |raw: &RawNode| {
            (0..1_000).for_each(|_| raw.send(APPLICATION, &node_send(), &[b"still here"]));
            arrive();
        };
        raw.update(raw::STOPPED);
        talk(&raw);
        until(&mut [&mut node], "not ready", |nodes| nodes[0].ready_peers() == 0);
        for second in 0..15 {
            assert!(!lost(&node), "lost after {second} s");
            talk(&raw);
            let _ = node.pass(s(1));
        }
        // The time caps can spread the last look over some turns. These are too few to empty the backlog.
        for _ in 0..50 {
            let _ = node.turn();
        }
        assert!(lost(&node), "a peer that still sends after 15 s must be lost");
    }
}
