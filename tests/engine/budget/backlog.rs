//! What goes on while very many events wait for a slow handler.

use std::io::Read;

use wakeful::{
    CloseReason, Event, Pressure, SessionDialler, SessionEvent, SessionId, SessionOutcome, Unanswered,
};
use wakeful_testkit::raw::Raw;
use wakeful_testkit::{Node, arrive, channel, ms, s, settle, until_ready, wait_until};

use super::events::{MANY, slow_turn, unanswered};
use super::{hasty, serving};
use crate::sessions::client::{UPGRADE, Wire};
use crate::sessions::kit::{HI, Rig, endpoint, listener, unless_blocked};

fn strict() -> Node {
    Node::of(hasty(true).build().unwrap())
}

/// Makes `MANY` events wait.
fn cancel_many(node: &mut Node) -> Raw {
    let (server, requests) = unanswered(node, MANY, s(60));
    assert!(requests.iter().all(|it| node.engine.cancel(*it)));
    server
}

/// Returns a gateway with a listener and a dialled session, and the server of that.
fn gateway() -> (Rig, SessionId, Rig) {
    let (mut rig, mut server) = (Rig::on(strict(), listener()), Rig::new());
    let dialler = SessionDialler::new("dialled".parse().unwrap(), endpoint(server.address));
    rig.node.engine.dial_session(dialler).unwrap();
    let (id, _) = (rig.opened(), server.opened());
    (rig, id, server)
}

#[test]
fn the_time_outs_of_peers_do_not_starve_those_of_sessions() {
    let (mut rig, id, _server) = gateway();
    let _mute = unanswered(&mut rig.node, MANY, ms(500));
    rig.outbox().session_request(id, HI, ms(600)).unwrap();
    rig.node.now += ms(500);
    let (mut before, mut has_ended) = (0, false);
    while !has_ended && before < MANY {
        slow_turn(&mut rig.node, |event, _| match event {
            Event::Completed { .. } => before += 1,
            Event::Session(SessionEvent::Completed { .. }) => has_ended = true,
            _ => {}
        });
        rig.node.now += ms(1);
    }
    assert!(before < MANY / 2, "{before}");
}

#[test]
fn the_requests_of_a_session_end_before_it_although_another_has_its_slot() {
    let (mut rig, id, _server) = gateway();
    let requests: Vec<_> = (0..MANY).map(|_| rig.outbox().session_request(id, HI, s(60)).unwrap()).collect();
    assert!(rig.node.engine.reset_session(id));
    let (mut newcomer, mut ended, mut is_closed) = (Some(rig.connect()), 0, false);
    arrive();
    while !is_closed {
        slow_turn(&mut rig.node, |event, _| match event {
            Event::Session(SessionEvent::Completed { .. }) => ended += 1,
            Event::Session(SessionEvent::Closed { .. }) => is_closed = true,
            _ => {}
        });
        if ended >= 100 && newcomer.is_some() {
            assert_eq!(rig.node.engine.snapshot().sessions.len(), 1);
            assert!(!rig.node.engine.cancel(requests[MANY - 1]));
            newcomer = None;
            arrive();
        }
    }
    assert_eq!(ended, MANY);
}

#[test]
fn responses_that_wait_for_events_do_not_time_out() {
    let (mut rig, id, mut server) = gateway();
    let (_mute, mut twins) = unanswered(&mut rig.node, 410, s(60));
    for _ in 0..10 {
        rig.outbox().session_request(id, HI, ms(100)).unwrap();
        rig.node.engine.flush();
        let token = server.token();
        server.outbox().session_reply(token, HI).unwrap();
    }
    server.node.engine.flush();
    arrive();
    assert!(twins.drain(10..).all(|it| rig.node.engine.cancel(it)));
    rig.node.now += ms(100);
    wait_until("ten responses", || {
        slow_turn(&mut rig.node, |event, outbox| {
            if let Event::Session(SessionEvent::Completed { outcome, .. }) = event {
                assert!(!matches!(outcome, SessionOutcome::Unanswered(Unanswered::TimedOut)));
                assert!(outbox.cancel(twins.pop().unwrap()));
            }
        });
        twins.is_empty()
    });
}

#[test]
fn an_upgrade_that_waits_for_events_can_still_be_refused_or_drained() {
    for (is_refused, wanted) in [(true, "HTTP/1.1 403"), (false, "closing")] {
        let mut rig = Rig::on(strict(), Wire::WebSocket.listener());
        let (_mute, socket) = (cancel_many(&mut rig.node), rig.connect());
        std::io::Write::write_all(&mut &socket, UPGRADE.as_bytes()).unwrap();
        arrive();
        let (mut turns, mut got) = (0, Vec::new());
        wait_until(wanted, || {
            slow_turn(&mut rig.node, |event, outbox| match event {
                Event::Session(SessionEvent::Opened { session, .. }) if is_refused => {
                    assert!(outbox.close_session(session.id(), CloseReason::ClientClose, "no"));
                }
                _ => {}
            });
            turns += 1;
            match turns {
                // A ping falls due.
                100..106 => rig.node.now += s(1),
                200 if !is_refused => rig.node.engine.drain_sessions(&channel(), None).unwrap(),
                _ => {}
            }
            let mut bytes = [0; 999];
            let count = unless_blocked((&socket).read(&mut bytes)).unwrap_or(0);
            got.extend_from_slice(&bytes[..count]);
            String::from_utf8_lossy(&got).contains(wanted)
        });
    }
}

#[test]
fn the_end_of_a_peer_that_a_pause_has_held_back_makes_a_turn_due() {
    let (mut node, at) = serving(hasty(true));
    let mut client = Node::client("client", &at);
    until_ready(&mut [&mut node, &mut client], 1);
    node.engine.set_pressure(Pressure::Paused);
    client.send("held");
    settle(&mut [&mut node, &mut client]);
    // The drop waits for a confirmation, which the pause holds back.
    drop(client);
    arrive();
    settle(&mut [&mut node]);
    node.engine.set_pressure(Pressure::Running);
    let mut is_lost = false;
    wait_until("the end", || {
        node.now = node.now.max(node.engine.next_due().expect("the end has no time").at);
        slow_turn(&mut node, |event, _| is_lost |= matches!(event, Event::Lost { .. }));
        is_lost
    });
}
