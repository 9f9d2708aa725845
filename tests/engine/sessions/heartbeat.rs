//! Pings, pongs and silence.

use std::os::fd::OwnedFd;
use std::process::Command;

use wakeful::{DueReason, OwnedEvent, SessionEnd, host_fn};
use wakeful_testkit::mesh::mesh_pair;
use wakeful_testkit::{Config, Node, ms, s, spend};

use super::kit::*;

#[test]
fn a_silent_client_is_closed_after_5_s_while_a_silent_mesh_peer_stays() {
    let (_peer, node) = mesh_pair();
    let mut rig = Rig::on(node, listener());
    let (client, id) = rig.open();
    rig.pass(ms(4_900));
    rig.is_quiet();
    rig.pass(ms(100));
    assert_eq!(rig.closed(), (id, SessionEnd::Silent));
    rig.ends_with(&client, &[PING.repeat(4), closing(3, "")].concat());
    assert_eq!(rig.node.ready_peers(), 1);
}

#[test]
fn a_host_that_turns_only_when_due_keeps_the_times_of_its_listener() {
    let mut rig = Rig::with(listener().heartbeat(s(10), s(30)));
    let ((client, _), begun) = (rig.open(), rig.node.now);
    rig.until("the close", |rig| {
        rig.told().is_some() || {
            let due = rig.node.engine.next_due().unwrap();
            assert!(matches!(due.reason, DueReason::Session | DueReason::WorkLeft));
            rig.node.now = due.at;
            false
        }
    });
    assert_eq!(rig.node.now - begun, s(30));
    rig.ends_with(&client, &[PING.repeat(2), closing(3, "")].concat());
}

#[test]
fn any_frame_keeps_a_session_and_the_host_sees_no_control() {
    for answer in [PONG.to_vec(), frame(&[b"\xF2\x05\0\0\x03new"], b"?")] {
        let mut rig = Rig::new();
        let (client, _) = rig.open();
        for _ in 0..20 {
            rig.pass(s(1));
            rig.sends(&client, PING);
            rig.write(&client, &answer);
        }
        rig.is_quiet();
    }
}

#[test]
fn a_host_that_was_stopped_drops_no_session() {
    // With the short times, one late turn is watched for longer than the limit. Only the count of pings helps.
    for listener in [listener(), listener().heartbeat(ms(20), ms(100))] {
        let mut rig = Rig::with(listener);
        let (client, _) = rig.open();
        for _ in 0..3 {
            let _ = rig.node.pass(s(600));
            rig.sends(&client, PING);
        }
        rig.answers_ping(&client);
        rig.is_quiet();
    }
}

#[test]
fn unread_input_is_never_silence() {
    let config = Config { receiving_time_max: ms(1), ..Config::default() };
    let mut rig = Rig::on(Node::with(config), listener());
    let clients: Vec<_> = (0..12).map(|_| rig.open().0).collect();
    for client in &clients {
        rig.write(client, &message(b"x").repeat(50));
    }
    // Each turn has time for one session, so each session waits 12 s for its share.
    let mut slow = host_fn(|event, _| {
        assert!(!matches!(event.into(), OwnedEvent::Session(Told::Closed { .. })));
        spend(ms(2));
    });
    for _ in 0..30 {
        rig.node.now += s(1);
        let _ = rig.node.engine.turn_at(rig.node.now, &mut slow);
    }
    assert!(rig.node.engine.snapshot().sessions.iter().any(|session| session.silent_for > s(10)));
}

/// A read stops short at TCP's urgent mark, and no wake-up follows for the bytes behind it.
#[test]
#[ignore = "needs python3"]
fn bytes_behind_an_urgent_mark_do_not_keep_a_silent_session_for_ever() {
    let mut rig = Rig::new();
    let (client, id) = rig.open();
    rig.write(&client, PONG);
    let urgent = Command::new("python3")
        .args(["-c", "import socket; socket.socket(fileno=0).send(b'!', socket.MSG_OOB)"])
        .stdin(OwnedFd::from(client.try_clone().unwrap()))
        .status();
    assert!(urgent.unwrap().success());
    rig.write(&client, PONG);
    rig.pass(s(12));
    assert_eq!(rig.closed(), (id, SessionEnd::Silent));
}
