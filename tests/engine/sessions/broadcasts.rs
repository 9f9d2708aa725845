//! When the broadcasts of one frame leave.

use std::time::Duration;

use wakeful::{Packet, SessionId};
use wakeful_testkit::{Node, transport, wait_until};

use super::client::*;
use super::kit::*;

fn rig(wire: Wire, is_deferred: bool) -> Rig {
    let builder = transport::direct().strict_budget(false).deferred_flush(is_deferred);
    Rig::on(Node::of(builder.build().unwrap()), wire.listener())
}

fn broadcast(rig: &mut Rig, session: SessionId, payload: &[u8]) {
    assert_eq!(rig.node.engine.push_many([session], Packet::new("m", payload)), Ok(1));
}

fn queued(rig: &Rig) -> usize {
    rig.node.engine.snapshot().sessions.iter().map(|session| session.queued_bytes).sum()
}

/// Reads these pushes, without a turn of the engine.
#[track_caller]
fn gets(client: &mut Client, payloads: &[&[u8]]) {
    let mut frames = Vec::new();
    wait_until("the pushes", || {
        client.read(usize::MAX);
        frames.extend(std::iter::from_fn(|| client.frame()));
        frames.len() >= payloads.len()
    });
    assert_eq!(frames, Vec::from_iter(payloads.iter().map(|payload| message(payload))));
}

#[test]
fn the_first_broadcast_to_each_session_leaves_at_once_and_further_ones_with_the_next_turn() {
    for wire in WIRES {
        let mut rig = rig(wire, true);
        let [(mut one, one_id), (mut other, other_id)] = [(); 2].map(|()| rig.join(wire));
        for _frame in 0..3 {
            broadcast(&mut rig, one_id, b"first");
            broadcast(&mut rig, other_id, b"another room");
            assert_eq!(queued(&rig), 0);
            gets(&mut one, &[b"first"]);
            gets(&mut other, &[b"another room"]);

            broadcast(&mut rig, one_id, b"second");
            broadcast(&mut rig, one_id, b"third");
            assert_eq!(one.read(usize::MAX), 0);
            assert!(rig.node.engine.next_due().is_some() && queued(&rig) > 0);
            let _ = rig.node.turn();
            gets(&mut one, &[b"second", b"third"]);
        }
    }
}

#[test]
fn a_flush_and_a_wait_each_begin_a_frame() {
    let mut rig = rig(Wire::Tcp, true);
    let (mut client, id) = rig.join(Wire::Tcp);
    broadcast(&mut rig, id, b"first");
    rig.node.engine.flush();
    broadcast(&mut rig, id, b"flushed");
    gets(&mut client, &[b"first", b"flushed"]);
    rig.node.engine.wait(Some(Duration::ZERO)).unwrap();
    broadcast(&mut rig, id, b"waited");
    gets(&mut client, &[b"waited"]);
}

#[test]
fn gathered_broadcasts_take_nothing_from_the_budget_of_slow_sessions() {
    let mut rig = rig(Wire::Tcp, true);
    let (_client, id) = rig.join(Wire::Tcp);
    for _ in 0..5 {
        broadcast(&mut rig, id, b"small");
    }
    assert!(queued(&rig) > 0);
    assert_eq!(rig.node.engine.snapshot().session_groups[0].queue_memory, 0);
}

#[test]
fn a_session_gathers_about_4_kib_and_loses_none_of_a_long_frame() {
    for wire in WIRES {
        let mut rig = rig(wire, true);
        let (mut client, id) = rig.join(wire);
        let payloads = Vec::from_iter((0..200).map(|number| [number; 100]));
        let queues = payloads.iter().map(|payload| {
            broadcast(&mut rig, id, payload);
            queued(&rig)
        });
        assert!(matches!(queues.max(), Some(3_900..4_200)));
        rig.node.engine.flush();
        gets(&mut client, &Vec::from_iter(payloads.iter().map(|payload| &payload[..])));
    }
}

#[test]
fn a_large_broadcast_or_a_newest_state_leaves_at_once_behind_those_that_wait() {
    for wire in WIRES {
        let mut rig = rig(wire, true);
        let (mut client, id) = rig.join(wire);
        for payload in [&b"first"[..], b"second", &LARGEST[..5_000], b"third"] {
            broadcast(&mut rig, id, payload);
        }
        gets(&mut client, &[b"first", b"second", &LARGEST[..5_000]]);
        for state in [b"old", b"new"] {
            assert_eq!(rig.node.engine.push_latest_many([id], Packet::new("m", state)), Ok(1));
        }
        gets(&mut client, &[b"third", b"old", b"new"]);
    }
}

#[test]
fn without_deferred_flushing_each_broadcast_leaves_at_once() {
    let mut rig = rig(Wire::Tcp, false);
    let (mut client, id) = rig.join(Wire::Tcp);
    for payload in [b"one", b"two"] {
        broadcast(&mut rig, id, payload);
        gets(&mut client, &[payload]);
    }
}
