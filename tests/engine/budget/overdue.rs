//! Peers come before the budget.

use std::io::Read;
use std::net::TcpStream;

use wakeful::{
    Endpoint, Event, OwnedEvent, Publisher, Report, SessionDialler, SessionEvent, Transport, host_fn,
};
use wakeful_testkit::fanout::{RawSubscriber, ticks};
use wakeful_testkit::raw::{ACK, ADMIT, Raw, channel_request, probe};
use wakeful_testkit::steps::{lost, next_token};
use wakeful_testkit::{CHANNEL, Node, any, arrive, channel, ms, s, settle, spend, transport, wait_until};

use super::{builder, crowded, hasty};
use crate::sessions::kit::{HI, PING, Rig, endpoint, listener, message, unless_blocked};

const MANY: usize = 100;

/// Checks that a turn leaves work that has just fallen due, and that the turn 450 ms later does it all. `done` counts
/// what was done since the last count.
#[track_caller]
fn catches_up(node: &mut Node, mut done: impl FnMut() -> usize) {
    let mut turn = |gap| {
        let Report { was_overdue, .. } = node.pass(gap);
        arrive();
        (was_overdue, done())
    };
    let [first, second] = [ms(0), ms(450)].map(&mut turn);
    assert!(!first.0 && first.1 < MANY && second.0, "{first:?}, {second:?}");
    assert_eq!(first.1 + second.1, MANY);
    assert_eq!(node.engine.snapshot().counters.turns_overdue, 1);
    assert!(node.engine.metrics().to_string().contains("\nwakeful_turns_overdue_total 1\n"));
}

/// Lets time pass in which only the scan for retransmission caps falls due. The next turn has not come yet.
fn idle(node: &mut Node, seconds: u64) {
    for _ in 1..seconds {
        node.now += s(1);
        wait_until("the end of the scan", || !node.pass(ms(0)).work_left);
    }
    node.now += s(1);
}

#[test]
fn no_probe_waits_500_ms_for_the_budget() {
    let (mut node, mut clients) = crowded(hasty(true), MANY);
    idle(&mut node, 5);
    catches_up(&mut node, || clients.iter_mut().map(|client| client.probes().len()).sum());
}

#[test]
fn the_allowance_begins_after_100_ms_of_waiting_and_a_stall_does_not_count() {
    let (mut node, mut clients) = crowded(hasty(true), MANY);
    idle(&mut node, 5);
    // The stall comes while the probes wait. A turn without time sends a few of them.
    for gap in [ms(0), ms(1), s(6), ms(40)] {
        let report = node.pass(gap);
        assert!(report.work_left && !report.was_overdue, "{gap:?}");
    }
    assert!(node.pass(ms(40)).was_overdue);
    let _ = node.pass(ms(400));
    for client in &mut clients {
        wait_until("a probe, without a further turn", || !client.probes().is_empty());
    }
}

#[test]
fn a_strict_host_that_turns_rarely_stops_in_its_first_turn_after_the_deadline() {
    transport::pin(Transport::Direct);
    let mut node = Node::of(builder(true).build().unwrap());
    let at = node.engine.bind_publisher(Publisher::new(ticks(), any())).unwrap();
    let subscriber = RawSubscriber::new(&(&at).try_into().unwrap(), &[b"t"], 1);
    subscriber.join(&mut node, b"t");
    let mut rig = Rig::on(node, listener());
    let (_socket, session) = rig.open();
    rig.fill(session);
    (0..20).for_each(|_| rig.node.engine.publish(&ticks(), b"t", &[&vec![7; 1_000_000]]).unwrap());
    rig.node.engine.drain(rig.node.now + ms(50)).unwrap();
    let _ = rig.node.pass(ms(2_500));
    assert!(matches!(rig.node.inbox.events.last(), Some(OwnedEvent::Stopped { .. })));
}

#[test]
fn no_probe_waits_500_ms_behind_a_large_record() {
    transport::pin(Transport::Direct);
    let (mut node, mut clients) = crowded(hasty(true), 10);
    let ask = |client: &Raw| {
        client.send(&channel_request(1, CHANNEL), &[b"?"]);
        next_token(&mut [&mut node])
    };
    let tokens: Vec<_> = clients.iter().map(ask).collect();
    idle(&mut node, 5);
    for token in tokens {
        node.engine.reply(token, &[&vec![7; 500_000]]).unwrap();
    }
    for gap in [0, 450] {
        let _ = node.pass(ms(gap));
    }
    for client in &mut clients {
        wait_until("a probe, without a further turn", || !client.probes().is_empty());
    }
}

#[test]
fn no_ping_waits_500_ms_for_the_budget() {
    let mut rig = Rig::on(Node::of(hasty(true).build().unwrap()), listener().heartbeat(s(5), s(60)));
    let clients: Vec<_> = (0..MANY).map(|_| rig.open().0).collect();
    idle(&mut rig.node, 5);
    let read = |mut socket: &TcpStream| unless_blocked(socket.read(&mut [0; 64]));
    catches_up(&mut rig.node, || clients.iter().filter(|socket| read(socket) == Some(PING.len())).count());
}

#[test]
fn no_probe_of_a_peer_with_flow_control_waits_500_ms_to_be_read() {
    let (mut node, at) = super::serving(hasty(true));
    let mut clients: Vec<Raw> = (0..MANY)
        .map(|number| {
            let mut client = Raw::client(&number.to_string(), &at);
            client.admission.extensions = vec![2, 0, 0, 0, 8, 0, 1, 0, 0, 0, 1, 0, 0];
            client.greet(&mut node);
            client
        })
        .collect();
    settle(&mut [&mut node]);
    for client in &mut clients {
        client.taken(ACK);
        client.send(&probe(77), &[]);
    }
    arrive();
    catches_up(&mut node, || clients.iter_mut().filter_map(|client| client.got(ACK)).count());
}

#[test]
fn no_verdict_waits_500_ms_for_the_budget() {
    let (mut node, _clients) = crowded(hasty(true), MANY);
    for _ in 0..149 {
        let _ = node.pass(ms(100));
    }
    settle(&mut [&mut node]);
    assert_eq!(lost(&node.inbox.events), []);
    // A verdict follows the first look, the third probe and the second look, and each may wait.
    for gap in [50, 450].repeat(3) {
        let _ = node.pass(ms(gap));
    }
    assert_eq!(node.ready_peers(), 0);
    settle(&mut [&mut node]);
    assert_eq!(node.events().iter().filter(|event| matches!(event, OwnedEvent::Lost { .. })).count(), MANY);
}

#[test]
fn no_stop_comes_500_ms_after_the_deadline_of_its_drain() {
    let (mut node, clients) = crowded(hasty(true), MANY);
    clients[0].send(&channel_request(1, CHANNEL), &[b"?"]);
    let _owed = next_token(&mut [&mut node]);
    node.engine.drain(node.now + s(1)).unwrap();
    assert!(!node.pass(s(1)).was_overdue && node.pass(ms(450)).was_overdue);
    let events = node.events();
    assert_eq!(lost(&events).len(), MANY);
    assert!(matches!(events.last(), Some(OwnedEvent::Stopped { .. })));
}

#[test]
fn the_last_events_of_a_drain_come_with_its_deadline_or_under_a_strict_budget_within_500_ms() {
    for (is_strict, time) in [(false, ms(0)), (true, ms(450))] {
        let (mut node, mut server) = (Node::of(hasty(is_strict).build().unwrap()), Rig::new());
        node.engine.dial_session(SessionDialler::new(channel(), endpoint(server.address))).unwrap();
        let mut rig = Rig { node, address: server.address };
        let (id, _) = (rig.opened(), server.opened());
        for _ in 0..10 * MANY {
            rig.outbox().session_request(id, HI, s(60)).unwrap();
        }
        rig.node.engine.drain(rig.node.now + ms(50)).unwrap();
        drop(server);
        rig.node.now += ms(50);
        for _ in 0..if is_strict { 20 } else { 0 } {
            let _ = rig.node.turn();
        }
        let _ = rig.node.pass(time);
        let events = rig.node.events();
        assert!(events.len() > 10 * MANY, "{is_strict}: {}", events.len());
        assert!(
            matches!(events.last(), Some(OwnedEvent::Stopped { .. })),
            "{is_strict}: {:?}",
            events.last()
        );
    }
}

/// Returns whether a silent client is lost within two minutes, in which more sessions send before each turn than one poll
/// reports. Their handler uses up the budget.
fn is_lost_beside_a_busy_crowd(is_strict: bool, silent: impl FnOnce(&Endpoint, &mut Node) -> Raw) -> bool {
    let (node, at) = super::serving(hasty(is_strict));
    let mut rig = Rig::on(node, listener());
    let crowd: Vec<_> = (0..MANY).map(|_| rig.open().0).collect();
    let _silent = silent(&at, &mut rig.node);
    (0..1_200).any(|_| {
        for socket in &crowd {
            rig.write(socket, &message(b"busy"));
        }
        let mut is_lost = false;
        let mut slow = host_fn(|event, _| match event {
            Event::Session(SessionEvent::Message { .. }) => spend(ms(1) / 5),
            Event::Lost { .. } => is_lost = true,
            _ => {}
        });
        rig.node.now += ms(100);
        let _ = rig.node.engine.turn_at(rig.node.now, &mut slow);
        is_lost
    })
}

#[test]
fn a_busy_crowd_does_not_put_the_time_out_of_a_handshake_off_for_ever() {
    for is_strict in [false, true] {
        let admitted = |at: &Endpoint, node: &mut Node| {
            let mut raw = Raw::client("silent", at);
            raw.introduce();
            raw.wait(node, ADMIT);
            raw
        };
        assert!(is_lost_beside_a_busy_crowd(is_strict, admitted), "strict: {is_strict}");
    }
}

#[test]
fn a_busy_crowd_does_not_put_a_verdict_off_for_ever() {
    for is_strict in [false, true] {
        let ready = |at: &Endpoint, node: &mut Node| Raw::join("silent", at, node);
        assert!(is_lost_beside_a_busy_crowd(is_strict, ready), "strict: {is_strict}");
    }
}
