//! A host that relocates or drains gets no new work and finishes its accepted work. Then the engine stops
//! (contract §5, §7).

use std::time::Instant;

use wakeful::{
    Client, DueReason, HostState, LostReason, NoRoute, OwnedEvent, Publisher, SendError, StateError,
    Unanswered, Unfinished,
};
use wakeful_testkit::mesh::{listening, mesh, mesh_pair, named, weight};
use wakeful_testkit::raw::{self, REPLY, Raw, channel_request, channel_send};
use wakeful_testkit::{
    CHANNEL, Node, Stopwatch, Watchdog, arrive, channel, ms, pair, pass_all, rid, s, seeded, settle,
    token_in, until,
};

fn unfinished(replies: usize, requests: usize) -> Unfinished {
    let mut counts = Unfinished::default();
    (counts.replies, counts.requests) = (replies, requests);
    counts
}

const SHUTTING_DOWN: u8 = 1 + 8;
const RELOCATING: u8 = 2;

/// Returns the unfinished work of the host's `Stopped` event, if there is one.
fn stopped(events: &[OwnedEvent]) -> Option<Unfinished> {
    let mut stops = events.iter().filter_map(|event| match event {
        OwnedEvent::Stopped { unfinished, .. } => Some(*unfinished),
        _ => None,
    });
    let first = stops.next();
    assert_eq!(stops.next(), None, "the host stops only once");
    first
}

fn requests(node: &Node) -> usize {
    node.inbox.events.iter().filter(|event| matches!(event, OwnedEvent::Request { .. })).count()
}

fn answer_all(node: &mut Node) {
    let mut events: Vec<((), OwnedEvent)> = node.events().into_iter().map(|event| ((), event)).collect();
    while let Some(token) = token_in(&mut events) {
        node.engine.reply(token, &[b"!"]).unwrap();
    }
}

fn replied(events: &[OwnedEvent]) -> usize {
    events.iter().filter(|event| matches!(event, OwnedEvent::Replied { .. })).count()
}

/// Creates a client with two servers. All are ready.
fn two_servers() -> [Node; 3] {
    let (a, at_a) = Node::server("a");
    let (b, at_b) = Node::server("b");
    let mut client = Node::new();
    client.engine.connect(Client::new(channel(), rid("client")).server(at_a).server(at_b)).unwrap();
    let mut nodes = [a, b, client];
    let [a, b, client] = &mut nodes;
    until(&mut [a, b, client], "ready", |nodes| nodes[2].ready_peers() == 2 && nodes[0].ready_peers() == 1);
    settle(&mut [a, b, client]);
    nodes
}

/// Reported in smg-project/smg#1744, #1172.
#[test]
fn a_draining_server_gets_no_new_requests_and_answers_all_accepted_ones() {
    let [mut a, mut b, mut client] = two_servers();
    for _ in 0..100 {
        client.engine.request(&channel(), &[b"?"], s(30)).unwrap();
    }
    until(&mut [&mut a, &mut b, &mut client], "all requests arrive", |nodes| {
        requests(nodes[0]) + requests(nodes[1]) == 100
    });
    let accepted = requests(&a);
    assert!(accepted > 20, "server a got only {accepted} of 100 requests");
    let deadline = a.now + s(10);
    a.engine.drain(deadline).unwrap();
    settle(&mut [&mut a, &mut b, &mut client]);
    for _ in 0..50 {
        client.engine.request(&channel(), &[b"?"], s(30)).unwrap();
    }
    until(&mut [&mut a, &mut b, &mut client], "the other requests arrive", |nodes| {
        requests(nodes[0]) + requests(nodes[1]) == 150
    });
    assert_eq!(requests(&a), accepted, "the draining server gets no new requests");
    let report = a.pass(s(5));
    assert_eq!(report.unfinished, Some(unfinished(accepted, 0)));
    assert_eq!(a.engine.snapshot().leaves_within, Some(s(5)));

    answer_all(&mut a);
    answer_all(&mut b);
    until(&mut [&mut a, &mut b, &mut client], "all replies", |nodes| replied(&nodes[2].inbox.events) == 150);
    // No work is left, and none has arrived for more than 200 ms. So the host does not wait for the deadline.
    until(&mut [&mut a, &mut client], "the close is confirmed", |nodes| {
        stopped(&nodes[0].inbox.events).is_some()
    });
    assert_eq!(stopped(&a.events()), Some(Unfinished::default()));
    assert_eq!(a.engine.snapshot().host, HostState::Stopped);
    assert!(a.engine.is_drain_complete());
    until(&mut [&mut b, &mut client], "server a is lost", |nodes| {
        nodes[1].inbox.events.iter().any(|event| matches!(event, OwnedEvent::Lost { .. }))
    });
    let lost: Vec<OwnedEvent> =
        client.events().into_iter().filter(|event| matches!(event, OwnedEvent::Lost { .. })).collect();
    assert!(matches!(&lost[..], [OwnedEvent::Lost { reason: LostReason::Orderly, .. }]), "{lost:?}");
}

#[test]
fn requests_unanswered_at_the_drain_deadline_end_once_on_both_sides() {
    let (mut server, mut client) = pair();
    let asked: Vec<_> = (0..3).map(|_| client.engine.request(&channel(), &[b"?"], s(60)).unwrap()).collect();
    until(&mut [&mut server, &mut client], "all requests arrive", |nodes| requests(nodes[0]) == 3);
    let deadline = server.now + s(4);
    server.engine.drain(deadline).unwrap();
    // A host that follows `next_due` stops exactly at the deadline.
    let mut reasons = Vec::new();
    while let Some(due) = server.engine.next_due() {
        reasons.push(due.reason);
        server.now = due.at.max(server.now);
        let _ = server.turn();
        assert!(server.now <= deadline, "{reasons:?}");
        settle(&mut [&mut client]);
    }
    assert_eq!(server.now, deadline);
    assert_eq!(reasons.last(), Some(&DueReason::Leaving));
    assert_eq!(stopped(&server.events()), Some(unfinished(3, 0)));
    assert!(!server.engine.is_drain_complete());
    until(&mut [&mut client], "the connection ends", |nodes| nodes[0].ready_peers() == 0);
    let mut ended: Vec<_> = client
        .events()
        .into_iter()
        .filter_map(|event| match event {
            OwnedEvent::Unanswered { request, why: Unanswered::RouteLost } => Some(request),
            _ => None,
        })
        .collect();
    ended.sort_unstable();
    assert_eq!(ended, asked);
}

#[test]
fn a_leaving_host_declines_requests_and_takes_the_messages_on_their_way() {
    for relocates in [false, true] {
        let (mut raw, mut node) = Raw::ready_client("raw");
        node.events();
        let deadline = node.now + s(10);
        if relocates { node.engine.relocate(deadline) } else { node.engine.drain(deadline) }.unwrap();
        let told = raw.wait(&mut node, raw::UPDATE).admission().state;
        assert_eq!(told, if relocates { RELOCATING } else { raw::DRAINING });
        // While new work arrives, the host stays.
        for number in 1..=5 {
            raw.send(&channel_request(number, CHANNEL), &[b"?"]);
            raw.send(&channel_send(CHANNEL), &[b"?"]);
            let answer = raw.wait(&mut node, REPLY);
            assert_eq!((answer.number(), answer.frames[0][13]), (number, SHUTTING_DOWN));
            raw.sync(&mut node);
            let _ = node.pass(ms(150));
        }
        assert_eq!((node.events().len(), node.engine.snapshot().counters.work_refused), (5, 5));
        let _ = node.pass(s(3));
        assert_eq!(raw.wait(&mut node, raw::UPDATE).admission().state, raw::STOPPED);
        assert_eq!(
            stopped(&node.events()),
            None,
            "the close of a peer without credit confirms the last replies"
        );
        raw.kill();
        until(&mut [&mut node], "the stop", |nodes| stopped(&nodes[0].inbox.events).is_some());
    }
}

#[test]
fn a_draining_client_sends_no_new_work_and_gets_its_pending_replies() {
    let (mut server, mut client) = pair();
    client.engine.request(&channel(), &[b"?"], s(30)).unwrap();
    until(&mut [&mut server, &mut client], "the request arrives", |nodes| requests(nodes[0]) == 1);
    let deadline = client.now + s(20);
    client.engine.drain(deadline).unwrap();
    assert_eq!(client.engine.send(&channel(), &[b"?"]), Err(SendError::ShuttingDown));
    pass_all(&mut [&mut server, &mut client], s(5), s(1));
    assert_eq!(stopped(&client.inbox.events), None);
    answer_all(&mut server);
    until(&mut [&mut server, &mut client], "the reply arrives", |nodes| replied(&nodes[1].inbox.events) == 1);
    let _ = client.pass(s(3));
    assert_eq!(stopped(&client.events()), Some(Unfinished::default()));
}

#[test]
fn a_leaving_node_gets_no_calls_and_may_call_by_rid_only_while_it_relocates() {
    let (mut a, mut b) = mesh_pair();
    a.engine.request((&mesh(), &named("work")), &[b"?"], s(30)).unwrap();
    until(&mut [&mut a, &mut b], "the request arrives", |nodes| requests(nodes[1]) == 1);
    b.engine.relocate(b.now + s(20)).unwrap();
    until(&mut [&mut a, &mut b], "a learns that b relocates", |nodes| {
        nodes[0].engine.send((&mesh(), &rid("b")), &[b"?"]).is_err()
    });
    let by_name = a.engine.send((&mesh(), &rid("b")), &[b"?"]);
    assert_eq!(by_name, Err(SendError::RouteNotConnected(NoRoute::Unavailable)));
    let by_channel = a.engine.send((&mesh(), &named("work")), &[b"?"]);
    assert_eq!(by_channel, Err(SendError::RouteNotConnected(NoRoute::NotFound)));
    // A relocating node may still send to a node that it names, to move its work there.
    let moved = b.engine.request((&mesh(), &rid("a")), &[b"take this over"], s(5));
    moved.unwrap();
    assert_eq!(b.engine.send((&mesh(), &named("work")), &[b"?"]), Err(SendError::ShuttingDown));
    a.inbox.echo = true;
    until(&mut [&mut a, &mut b], "the reply to b", |nodes| replied(&nodes[1].inbox.events) == 1);
    b.engine.drain(b.now + s(20)).unwrap();
    assert_eq!(b.engine.send((&mesh(), &rid("a")), &[b"?"]), Err(SendError::ShuttingDown));
    answer_all(&mut b);
    until(&mut [&mut a, &mut b], "the reply arrives", |nodes| replied(&nodes[0].inbox.events) == 1);
    let _ = b.pass(s(3));
    until(&mut [&mut a, &mut b], "the stop", |nodes| stopped(&nodes[1].inbox.events).is_some());
    assert_eq!(stopped(&b.events()), Some(Unfinished::default()));
    until(&mut [&mut a], "the connection ends", |nodes| {
        let told = |event: &OwnedEvent| matches!(event, OwnedEvent::Lost { reason: LostReason::Orderly, .. });
        nodes[0].inbox.events.iter().any(told)
    });
}

#[test]
fn a_draining_node_finishes_its_request_to_itself() {
    let (mut node, _) = Node::join(listening("a").serve(named("work"), weight(100)));
    node.engine.request((&mesh(), &named("work")), &[b"?"], s(30)).unwrap();
    let _ = node.turn();
    node.engine.drain(node.now + s(20)).unwrap();
    assert_eq!(node.turn().unfinished, Some(unfinished(1, 1)));
    answer_all(&mut node);
    let _ = node.turn();
    let _ = node.pass(s(3));
    let events = node.events();
    assert_eq!((replied(&events), stopped(&events)), (1, Some(Unfinished::default())));
}

#[test]
fn a_host_that_drains_without_a_deadline_stays_connected_and_can_resume() {
    let (mut server, mut client) = pair();
    server.engine.drain(None).unwrap();
    pass_all(&mut [&mut server, &mut client], s(60), s(1));
    assert_eq!((server.ready_peers(), stopped(&server.events())), (1, None));
    server.engine.resume().unwrap();
    until(&mut [&mut server, &mut client], "the client learns that the server serves", |nodes| {
        nodes[1].engine.send(&channel(), &[b"!"]).is_ok()
    });
}

#[test]
fn a_draining_host_can_get_a_deadline_another_one_or_none() {
    let (mut server, mut client) = pair();
    client.engine.request(&channel(), &[b"?"], s(60)).unwrap();
    until(&mut [&mut server, &mut client], "the request arrives", |nodes| requests(nodes[0]) == 1);
    server.engine.drain(None).unwrap();
    assert_eq!(server.engine.drain(None), Err(StateError::Already { state: HostState::Draining }));
    for left in [Some(s(60)), Some(s(2)), None, Some(s(5))] {
        server.engine.drain(left.map(|left| server.now + left)).unwrap();
        assert_eq!(server.engine.snapshot().leaves_within, left);
    }
    assert_eq!(server.engine.drain(server.now - ms(1)), Err(StateError::DeadlinePassed));
    let _ = server.pass(s(4));
    assert_eq!(stopped(&server.events()), None);
    let _ = server.pass(s(1));
    assert_eq!(stopped(&server.events()), Some(unfinished(1, 0)));
}

#[test]
fn a_drain_that_a_stop_or_a_frozen_caller_cuts_short_is_incomplete() {
    for is_stopped_early in [false, true] {
        let (mut server, _frozen) = pair();
        server.engine.drain(server.now + s(60)).unwrap();
        if is_stopped_early {
            server.engine.stop(&mut server.inbox);
        }
        pass_all(&mut [&mut server], s(20), s(1));
        assert_eq!(
            (stopped(&server.events()), server.engine.is_drain_complete()),
            (Some(Unfinished::default()), false)
        );
    }
}

#[test]
fn a_host_that_resumes_before_its_drain_deadline_does_not_stop() {
    let (mut server, mut client) = pair();
    let deadline = server.now + s(1);
    server.engine.drain(deadline).unwrap();
    let _ = server.turn();
    server.engine.resume().unwrap();
    pass_all(&mut [&mut server, &mut client], s(5), s(1));
    assert_eq!((server.ready_peers(), stopped(&server.events())), (1, None));
}

/// A finished drain gives the transport the rest of the time until its deadline. So published records that
/// wait for a slow subscriber still arrive after the engine has stopped.
#[test]
fn records_sent_before_a_drain_reach_a_slow_subscriber_after_the_engine_stopped() {
    const RECORDS: usize = 600;
    wakeful_testkit::in_real_time("the host follows the real clock");
    let body = vec![7_u8; 20_000];
    let mut node = Node::with(seeded());
    let ticks = named("ticks");
    let bind = || "tcp://127.0.0.1:0".parse().unwrap();
    let at = node.engine.bind_publisher(Publisher::new(ticks.clone(), bind())).unwrap();
    let slow = wakeful_testkit::context().socket(zmq::SUB).unwrap();
    slow.set_rcvhwm(10).unwrap();
    slow.set_rcvbuf(16_384).unwrap();
    slow.set_subscribe(b"t").unwrap();
    wakeful_testkit::raw::dial(&slow, &(&at).try_into().unwrap());
    let watchdog = Watchdog::new();
    while slow.recv_multipart(zmq::DONTWAIT).is_err() {
        watchdog.check("the subscriber did not join");
        node.engine.publish(&ticks, b"t", &[b"joined?"]).unwrap();
        let _ = node.turn();
        arrive();
    }
    for _ in 0..RECORDS {
        node.engine.publish(&ticks, b"t", &[&body]).unwrap();
    }
    node.engine.drain(Instant::now() + s(3_600)).unwrap();
    while node.engine.snapshot().host != HostState::Stopped {
        watchdog.check("the drain waits for the slow subscriber");
        node.engine.wait(Some(s(1))).unwrap();
        let _ = node.engine.turn(&mut node.inbox);
    }
    // This sleep is longer than the time that an orderly close gives the transport.
    std::thread::sleep(ms(400));
    let mut came = 0;
    let watchdog = Watchdog::new();
    while came < RECORDS {
        assert!(watchdog.has_time(), "only {came} of {RECORDS} records arrived");
        if node.is_direct() {
            // Without a thread, bytes move only in turns, or while the engine is dropped.
            let _ = node.engine.turn(&mut node.inbox);
        }
        if slow.recv_multipart(zmq::DONTWAIT).is_ok_and(|record| record[1].len() == body.len()) {
            came += 1;
        }
    }
}

/// With nothing left to send, neither the engine's state nor its peers can delay the drop by much more than a second.
#[test]
fn dropping_an_engine_takes_little_more_than_a_second_in_any_state() {
    for state in 0..6 {
        let (raw, mut node) = Raw::ready_client("raw");
        raw.send(&channel_request(1, CHANNEL), &[b"?"]);
        until(&mut [&mut node], "the request arrives", |nodes| requests(nodes[0]) == 1);
        match state {
            0 => {}
            1 => node.engine.drain(node.now + s(3_600)).unwrap(),
            2 => node.engine.relocate(node.now + s(3_600)).unwrap(),
            3 => node.engine.prepare().unwrap(),
            4 => node.engine.fail().unwrap(),
            _ => node.engine.stop(&mut node.inbox),
        }
        let begin = Stopwatch::start();
        drop(node.into_engine());
        assert!(begin.elapsed() < ms(1_300), "state {state}: the drop took {:?}", begin.elapsed());
    }
}

#[test]
fn a_drain_takes_a_duration_and_its_stop_says_whether_it_was_complete() {
    for (time, is_answered) in [(s(2), true), (s(2), false), (s(0), false), (std::time::Duration::MAX, true)]
    {
        let (raw, mut node) = Raw::ready_client("raw");
        if !is_answered {
            raw.send(&channel_request(1, CHANNEL), &[b"?"]);
            until(&mut [&mut node], "the request arrives", |nodes| requests(nodes[0]) == 1);
        }
        let begin = node.now;
        node.engine.drain(time).unwrap();
        // A peer of the base protocol confirms a stop by its close.
        let _stays = (!is_answered).then_some(raw);
        until(&mut [&mut node], "the stop", |nodes| {
            nodes[0].now += ms(50);
            stopped(&nodes[0].inbox.events).is_some()
        });
        let Some(&OwnedEvent::Stopped { is_complete, .. }) = node.inbox.events.last() else {
            panic!("not last")
        };
        assert_eq!((is_complete, node.engine.is_drain_complete()), (is_answered, is_answered), "{time:?}");
        assert!(
            is_answered || (time..time + ms(500)).contains(&(node.now - begin)),
            "{:?}",
            node.now - begin
        );
    }
}
