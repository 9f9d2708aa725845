//! Work in steps: what a turn without time does, and that no kind of work starves another.

use std::net::TcpStream;

use wakeful::{Event, LostReason, Outbox, OwnedEvent, Transport, host_fn};
use wakeful_testkit::steps::{lost, texts};
use wakeful_testkit::{Node, Watchdog, arrive, ms, s, settle, spend, transport, until};

use super::events::slow_turn;
use super::{CROWD, besieged, builder, crowded, hasty};
use crate::sessions::kit::{Rig, listener};

fn silent(node: &Node) -> usize {
    node.engine.snapshot().silent
}

#[test]
fn a_turn_without_time_accepts_one_connection() {
    transport::pin(Transport::Direct);
    for is_strict in [false, true] {
        let (mut node, _strangers) = besieged(builder(is_strict), CROWD);
        let mut rig = Rig::on(Node::of(builder(is_strict).build().unwrap()), listener());
        rig.is_quiet();
        let _clients: Vec<TcpStream> = (0..CROWD).map(|_| rig.connect()).collect();
        arrive();
        assert!(node.least_turn().work_left && rig.node.least_turn().work_left);
        assert_eq!((silent(&node), rig.node.engine.snapshot().sessions.len()), (1, 1));
        until(&mut [&mut node, &mut rig.node], "all are accepted", |nodes| {
            silent(nodes[0]) == CROWD && nodes[1].engine.snapshot().sessions.len() == CROWD
        });
    }
}

#[test]
fn a_host_that_turns_rarely_accepts_a_crowd_beyond_its_budget() {
    transport::pin(Transport::Direct);
    let (mut node, _strangers) = besieged(hasty(false), 120);
    arrive();
    for _ in 0..2 {
        let _ = node.pass(ms(500));
    }
    assert_eq!(silent(&node), 120);
}

#[test]
#[ignore = "needs 900 file descriptors"]
fn newcomers_are_accepted_while_the_events_of_many_earlier_ones_wait() {
    let (mut rig, mut clients) = (Rig::on(Node::of(hasty(false).build().unwrap()), listener()), Vec::new());
    let mut opened = 0;
    for count in [350, 50] {
        clients.extend((0..count).map(|_| rig.connect()));
        arrive();
        for _ in 0..2 {
            rig.node.now += ms(500);
            opened += slow_turn(&mut rig.node, |_, _| {});
        }
        assert_eq!(rig.node.engine.snapshot().sessions.len(), clients.len());
    }
    assert!(opened < 350 - 256, "enough events have waited");
}

#[test]
fn accepts_wait_while_the_events_of_many_newcomers_that_have_gone_do() {
    let mut rig = Rig::on(Node::of(hasty(false).build().unwrap()), listener());
    let mut accepted = 0;
    for _ in 0..5 {
        let _clients: Vec<_> = (0..100).map(|_| rig.connect()).collect();
        arrive();
        for _ in 0..2 {
            rig.node.now += ms(500);
            slow_turn(&mut rig.node, |_, _| {});
        }
        for status in rig.node.engine.snapshot().sessions {
            accepted += usize::from(rig.node.engine.reset_session(status.session.id()));
        }
    }
    assert_eq!(accepted, 300);
    let _last = rig.connect();
    rig.until("the accepts go on", |rig| !rig.node.engine.snapshot().sessions.is_empty());
}

#[test]
fn a_handler_that_turns_slow_overruns_the_budget_for_one_peer_only() {
    let (mut node, clients) = crowded(builder(true), 3);
    let send = |count| clients.iter().for_each(|client| (0..count).for_each(|_| client.message("m")));
    send(100);
    settle(&mut [&mut node]);
    send(16);
    arrive();
    let mut calls = Vec::new();
    while calls.iter().sum::<u32>() < 48 {
        let mut slow = host_fn(|_, _| spend(ms(2)));
        calls.push(node.engine.turn_for(ms(1), &mut slow).records);
        assert!(calls.len() < 1_000, "{calls:?}");
    }
    assert!(calls.iter().filter(|records| **records > 1).count() <= 1, "{calls:?}");
}

#[test]
fn a_flood_that_uses_up_each_budget_starves_no_probe_and_no_end() {
    let (mut node, mut clients) = crowded(hasty(true), 3);
    let peers = node.engine.snapshot().connections;

    assert!(node.engine.close(peers[2].peer.connection()));
    node.now += s(5);
    let mut is_lost = false;
    for _ in 0..30 {
        clients[0].message("flood");
        arrive();
        let _ = node.engine.turn_at(node.now, &mut |event: Event<'_>, _: &mut Outbox<'_>| match event {
            Event::Message { .. } => spend(ms(1)),

            Event::Lost { reason, .. } => is_lost = reason == LostReason::Closed,
            _ => {}
        });
    }
    assert!(is_lost && clients[1].probes().len() == 1);
    assert_eq!(node.engine.snapshot().counters.turns_overdue, 0);
}

#[test]
fn turns_without_time_deliver_the_last_messages_of_a_crowd_before_its_ends() {
    for is_strict in [false, true] {
        let (mut node, mut clients) = crowded(builder(is_strict), CROWD);
        for client in &clients {
            client.message("last");
        }
        arrive();
        clients.iter_mut().for_each(wakeful_testkit::raw::Raw::kill);
        let watchdog = Watchdog::new();
        while lost(&node.inbox.events).len() < CROWD {
            let _ = node.least_turn();
            watchdog.check("all ends");
        }
        let events = node.events();
        assert_eq!(texts(&events).len(), CROWD);
        for (at, event) in events.iter().enumerate() {
            if let OwnedEvent::Lost { peer: gone, .. } = event {
                let is_its = |it: &OwnedEvent| matches!(it, OwnedEvent::Message { peer, .. } if peer.rid() == gone.rid());
                assert!(events[..at].iter().any(is_its));
            }
        }
    }
}
