//! Events are a task like any other: however many wait, a turn keeps its budget and other peers go on.

use std::io::Read;
use std::net::TcpStream;
use std::time::Duration;

use wakeful::{
    Client, Completion, Event, Outbox, Packet, RequestId, SessionDialler, SessionEvent, SessionOutcome,
    Unanswered, host_fn,
};
use wakeful_testkit::mesh::{listening, mesh, named};
use wakeful_testkit::raw::{ACK, Raw, probe, reply};
use wakeful_testkit::{
    Config, Node, Watchdog, arrive, channel, ms, rid, s, seeded, settle, spend, transport, wait_until,
};

use super::{builder, crowded, hasty};
use crate::sessions::kit::{HI, Rig, endpoint, listener, message, unless_blocked};

pub(super) const MANY: usize = 1_000;

/// Runs a turn whose handler uses up the budget of `hasty` with each call. Returns the number of calls.
pub(super) fn slow_turn(node: &mut Node, mut handler: impl FnMut(Event<'_>, &mut Outbox<'_>)) -> usize {
    let mut calls = 0;
    let mut slow = host_fn(|event, outbox| {
        calls += 1;
        handler(event, outbox);
        spend(Duration::from_micros(150));
    });
    let _ = node.engine.turn_at(node.now, &mut slow);
    calls
}

/// Gives a node a server that never answers, and asks that so many times.
pub(super) fn unanswered(node: &mut Node, count: usize, timeout: Duration) -> (Raw, Vec<RequestId>) {
    let mut server = Raw::server("mute");
    (server.admission.name, server.admission.channels[0].0) = ("back".into(), "back".into());
    node.engine.connect(Client::new(named("back"), rid("gateway")).server(server.endpoint.clone())).unwrap();
    server.hello(node);
    server.admit(node);
    let mut requests = Vec::new();
    wait_until("all requests are accepted", || {
        let mut outbox = node.engine.outbox();
        let asked = std::iter::from_fn(|| outbox.request(&named("back"), &[b"?"], timeout).ok());
        requests.extend(asked.take(count - requests.len()));
        drop(outbox);
        let _ = node.turn();
        server.poll();
        requests.len() == count
    });
    settle(&mut [node]);
    node.events();
    (server, requests)
}

/// Turns until `MANY` requests have ended. A message of the `client` must pass the most of them, and no turn may call the
/// handler more than once for each task.
#[track_caller]
fn ends_beside(node: &mut Node, is_strict: bool, client: &mut Raw) {
    let (watchdog, mut ended, mut message_at) = (Watchdog::new(), 0, None);
    client.message("between");
    client.send(&probe(77), &[]);
    arrive();
    while ended < MANY {
        let calls = slow_turn(node, |event, _| match event {
            Event::Completed { outcome: Completion::Unanswered(_), .. }
            | Event::Session(SessionEvent::Completed { outcome: SessionOutcome::Unanswered(_), .. }) => {
                ended += 1;
            }
            Event::Session(SessionEvent::Closed { .. }) => {
                panic!("the end of a session has passed its requests")
            }
            Event::Message { .. } => message_at = Some(ended),
            _ => {}
        });
        assert!(calls <= if is_strict { 1 } else { 2 }, "{calls} calls in one turn, strict: {is_strict}");
        watchdog.check("all requests end");
    }
    assert!(message_at.is_some_and(|at| at < 20), "{message_at:?}, strict: {is_strict}");
    wait_until("the answer to its probe", || {
        client.poll();
        client.taken(ACK).iter().any(|ack| ack.number() == 77)
    });
}

#[test]
fn many_time_outs_for_a_slow_handler_keep_the_budget() {
    for is_strict in [false, true] {
        let (mut node, mut clients) = crowded(hasty(is_strict), 1);
        let _server = unanswered(&mut node, MANY, ms(500));
        node.now += ms(500);
        ends_beside(&mut node, is_strict, &mut clients[0]);
    }
}

#[test]
fn under_a_strict_budget_events_come_in_every_other_turn_however_long_the_lap_is() {
    let (mut node, clients) = crowded(hasty(true), 1);
    node.engine.join(listening("a")).unwrap();
    let _server = unanswered(&mut node, MANY, ms(500));
    for _ in 0..50 {
        clients[0].message("from a client");
        node.engine.send((&mesh(), &rid("a")), &[b"from itself"]).unwrap();
    }
    arrive();
    node.now += ms(500);
    let mut calls = String::new();
    wait_until("all messages", || {
        slow_turn(&mut node, |event, _| {
            calls.push(if let Event::Message { .. } = event { 'm' } else { 'e' });
        });
        calls.matches('m').count() == 100
    });
    let beside_events = calls.trim_matches('m');
    assert!(beside_events.len() > 150 && !beside_events.contains("mm"), "{calls}");
}

#[test]
fn many_cancellations_for_a_slow_handler_keep_the_budget() {
    for is_strict in [false, true] {
        let (mut node, mut clients) = crowded(hasty(is_strict), 2);
        // The turn of the cancellations may deliver the first.
        let (_server, requests) = unanswered(&mut node, MANY + 1, s(60));
        clients[1].message("cancel");
        let mut has_cancelled = false;
        wait_until("the cancellations", || {
            slow_turn(&mut node, |_, outbox| {
                has_cancelled = requests.iter().all(|it| outbox.cancel(*it)) || has_cancelled;
            });
            has_cancelled
        });
        ends_beside(&mut node, is_strict, &mut clients[0]);
    }
}

#[test]
fn the_requests_of_a_broken_session_keep_the_budget_and_end_before_it() {
    for is_strict in [false, true] {
        let ((mut node, mut clients), mut server) = (crowded(hasty(is_strict), 1), Rig::new());
        node.engine.dial_session(SessionDialler::new(channel(), endpoint(server.address))).unwrap();
        let mut rig = Rig { node, address: server.address };
        let (id, _) = (rig.opened(), server.opened());
        let requests: Vec<_> =
            (0..MANY).map(|_| rig.outbox().session_request(id, HI, ms(50)).unwrap()).collect();
        assert!(rig.node.engine.reset_session(id));
        assert!(!rig.node.engine.cancel(requests[MANY - 1]), "it has ended with its session");
        // Their time-outs are due, too.
        rig.node.now += ms(50);
        ends_beside(&mut rig.node, is_strict, &mut clients[0]);
    }
}

#[test]
fn sessions_that_are_refilled_at_each_writable_starve_no_record_and_no_time_out() {
    for is_strict in [false, true] {
        let ((mut node, clients), watchdog) = (crowded(builder(is_strict), 1), Watchdog::new());
        let _server = unanswered(&mut node, 1, ms(500));
        let mut rig = Rig::on(node, listener().queue_bytes_max(64 << 10).unsent_bytes_max(16 << 10));
        let sessions: Vec<_> = (0..65).map(|_| rig.open()).collect();
        let fill =
            |id, outbox: &mut Outbox<'_>| while outbox.push(id, Packet::new("m", &[7; 8_000])).is_ok() {};
        for (_, id) in &sessions {
            fill(*id, &mut rig.outbox());
        }
        let (mut writable, mut came, due) = (0, Vec::new(), rig.node.now + ms(500));
        // Each session is refilled at most three times between the cause and the two events.
        while writable < 6 * sessions.len() && came.len() < 2 {
            for (socket, _) in &sessions {
                while unless_blocked((&*socket).read(&mut [0; 16 << 10])).is_some() {}
            }
            if writable >= 2 * sessions.len() && rig.node.now < due {
                clients[0].message("between");
                (rig.node.now, writable) = (due, 3 * sessions.len());
                arrive();
            }
            let mut host = host_fn(|event, outbox| match event {
                Event::Session(SessionEvent::Writable { session, .. }) => {
                    writable += 1;
                    fill(session.id(), outbox);
                }
                Event::Message { .. } => came.push("message"),
                Event::Completed { outcome: Completion::Unanswered(Unanswered::TimedOut), .. } => {
                    came.push("time-out");
                }
                _ => {}
            });
            let _ = rig.node.engine.turn_at(rig.node.now, &mut host);
            watchdog.check("the sessions are refilled");
        }
        came.sort_unstable();
        assert_eq!(came, ["message", "time-out"], "strict: {is_strict}");
    }
}

#[test]
fn a_record_waits_for_the_event_that_explains_it_and_other_records_do_not() {
    let mut rig = Rig::on(Node::of(hasty(true).build().unwrap()), listener());
    let (known, _) = rig.open();
    let (_server, requests) = unanswered(&mut rig.node, 100, s(60));
    assert!(requests.iter().all(|it| rig.node.engine.cancel(*it)));
    let newcomer: TcpStream = rig.connect();
    rig.write(&newcomer, &message(b"new"));
    rig.write(&known, &message(b"old"));
    arrive();
    let mut story = Vec::new();
    wait_until("all events", || {
        slow_turn(&mut rig.node, |event, _| match event {
            Event::Completed { .. } if story.last() != Some(&"cancelled".into()) => {
                story.push("cancelled".into());
            }
            Event::Session(SessionEvent::Opened { .. }) => story.push("opened".into()),
            Event::Session(SessionEvent::Message { packet, .. }) => {
                story.push(String::from_utf8_lossy(packet.payload()).into_owned());
            }
            _ => {}
        });
        story.contains(&"new".into())
    });
    assert!(story.ends_with(&["old", "cancelled", "opened", "new"].map(String::from)), "{story:?}");
}

#[test]
fn a_peer_whose_records_cause_events_waits_for_them_while_very_many_wait() {
    const COUNT: usize = 2 * MANY;
    let (mut node, clients) = crowded(hasty(true), 1);
    let (_server, mut requests) = unanswered(&mut node, COUNT, s(60));
    (0..COUNT / 10).for_each(|_| clients[0].message("cancel ten"));
    arrive();
    let (mut ended, mut backlog_max) = (0, 0);
    while ended < COUNT {
        slow_turn(&mut node, |event, outbox| match event {
            Event::Message { .. } => requests.drain(..10).for_each(|it| assert!(outbox.cancel(it))),
            _ => ended += 1,
        });
        backlog_max = backlog_max.max(COUNT - requests.len() - ended);
    }
    assert!((1_024..1_070).contains(&backlog_max), "{backlog_max}");
}

#[test]
fn time_outs_wait_while_very_many_of_their_events_do() {
    let mut node = Node::of(hasty(true).build().unwrap());
    let _server = unanswered(&mut node, MANY, ms(500));
    node.now += ms(500);
    let (mut ended, mut backlog_max) = (0, 0);
    while ended < MANY {
        ended += slow_turn(&mut node, |_, _| {});
        backlog_max = backlog_max.max(MANY - node.engine.snapshot().requests - ended);
    }
    assert!((200..300).contains(&backlog_max), "{backlog_max}");
}

/// Each of them first waits for a look at the server's input.
#[test]
fn time_outs_wait_in_the_same_way_if_their_server_has_input() {
    let config = Config { receiving_time_max: ms(2), ..seeded() };
    let mut node = Node::of(transport::builder(config).strict_budget(true).build().unwrap());
    let (server, _) = unanswered(&mut node, 2 * MANY, ms(500));
    (0..MANY).for_each(|_| server.send(&reply(u64::MAX, 0), &[]));
    arrive();
    node.now += ms(500);
    let (mut ended, mut backlog_max) = (0, 0);
    while ended < 2 * MANY {
        ended += slow_turn(&mut node, |_, _| {});
        backlog_max = backlog_max.max(2 * MANY - node.engine.snapshot().requests - ended);
    }
    assert!((200..300).contains(&backlog_max), "{backlog_max}");
}
