//! One bound for the input of all sessions.

use std::io::Write;

use wakeful::{Event, SessionEnd, SessionEvent, SessionId, host_fn};
use wakeful_testkit::Config;
use wakeful_testkit::{Dice, Node, arrive, channel, ms, s, settle, spend};

use super::client::*;
use super::kit::*;

const BUDGET: u64 = 256 << 10;

fn memory(rig: &mut Rig) -> u64 {
    let memory = rig.node.engine.snapshot().session_groups[0].input_memory;
    assert!(memory <= BUDGET, "{memory}");
    memory
}

/// Opens sessions that each stop within a large frame.
fn stopping(rig: &mut Rig, wire: Wire, count: usize) -> Vec<(Client, SessionId)> {
    let mut clients: Vec<_> = (0..count).map(|_| rig.join(wire)).collect();
    for (client, _) in &mut clients {
        client.send(&message(&LARGEST[..60_000])[..30_000]);
        settle(&mut [&mut rig.node]);
    }
    clients
}

#[test]
fn under_the_default_budget_no_client_can_hold_up_a_frame_of_16_kib() {
    const FRAME_BYTES: u32 = 4 << 20;
    let mut rig = Rig::with(listener().payload_bytes_max(FRAME_BYTES));
    let (player, _) = rig.open();
    let mut start = message(b"");
    let payload_bytes = FRAME_BYTES - start.len() as u32;
    start[2..6].copy_from_slice(&payload_bytes.to_be_bytes());
    let others: Vec<_> = (0..70).map(|_| rig.open().0).collect();
    for other in &others {
        rig.write(other, &start);
    }
    settle(&mut [&mut rig.node]);
    assert_eq!(rig.node.engine.snapshot().session_groups[0].input_memory, 256 << 20);
    rig.write(&player, &message(&LARGEST[..16_000]));
    assert_eq!(rig.payload().len(), 16_000);
}

#[test]
fn a_frame_waits_for_its_reservation_without_a_time_limit_and_small_ones_do_not_wait() {
    for wire in WIRES {
        let mut rig = Rig::with(wire.listener().input_budget_bytes(BUDGET).heartbeat(s(1), s(12)));
        let (mut small, mut large) = (rig.join(wire).0, rig.join(wire).0);
        let stopped = stopping(&mut rig, wire, 12);
        assert_eq!(memory(&mut rig), 4 * 60_012);
        large.send(&message(LARGEST));
        for four in stopped.chunks(4) {
            for bytes in [1_000, 5_000] {
                small.send(&message(&LARGEST[..bytes]));
                assert_eq!(rig.payload().len(), bytes);
            }
            for (_, id) in four {
                rig.until("the end of a frame's time", |rig| {
                    small.send(PONG);
                    rig.node.inbox.events.is_empty().then(|| rig.pass(s(1))).is_none()
                });
                let (closed, end) = rig.closed();
                assert!(
                    four.iter().any(|it| it.1 == closed) && end == SessionEnd::UnfinishedFrame,
                    "{id:?}: {end}"
                );
            }
        }
        assert_eq!((rig.payload().len(), memory(&mut rig)), (LARGEST.len(), 0));
    }
}

#[test]
fn with_nothing_set_unfinished_frames_get_256_mib() {
    let mut rig = Rig::with(listener().payload_bytes_max(4 << 20));
    let start = message(&vec![0; 4 << 20])[..2_000].to_vec();
    let clients: Vec<_> = (0..70).map(|_| rig.open().0).collect();
    for client in &clients {
        rig.write(client, &start);
    }
    rig.is_quiet();
    let memory = rig.node.engine.snapshot().session_groups[0].input_memory;
    assert!((252 << 20..=256 << 20).contains(&memory), "{memory}");
}

#[test]
fn a_login_that_waits_for_memory_is_not_late() {
    let mut rig = Rig::with(listener().input_budget_bytes(BUDGET).login_time_max(s(3)));
    let stopped = stopping(&mut rig, Wire::Tcp, 4);
    assert!(stopped.iter().all(|(_, id)| rig.outbox().mark_logged_in(*id)));
    let (mut client, _) = rig.join(Wire::Tcp);
    client.send(&message(LARGEST));
    settle(&mut [&mut rig.node]);
    rig.pass(s(4));
    rig.is_quiet();
    drop(stopped);
    while !matches!(rig.next(), Told::Message { .. }) {}
}

#[test]
fn only_the_wait_of_the_first_packet_for_memory_begins_the_time_for_the_login_anew() {
    let unknown_control = frame(&[b"\xF2\x05\0\0\x02$x"], b"");
    let firsts = [(PONG.to_vec(), false), (message(b"first"), true), (unknown_control, true)];
    for (wire, (first, is_late)) in WIRES.into_iter().flat_map(|wire| firsts.clone().map(|it| (wire, it))) {
        let mut rig = Rig::with(wire.listener().input_budget_bytes(BUDGET).login_time_max(s(3)));
        let (mut client, _) = rig.join(wire);
        rig.pass(ms(500));
        client.send(&first);
        settle(&mut [&mut rig.node]);
        rig.node.events();
        let stopped = stopping(&mut rig, wire, 4);
        assert!(stopped.iter().all(|(_, id)| rig.outbox().mark_logged_in(*id)));
        client.send(&message(LARGEST));
        settle(&mut [&mut rig.node]);
        rig.pass(ms(4_500));
        rig.is_quiet();
        drop(stopped);
        while !matches!(rig.next(), Told::Message { .. }) {}
        rig.pass(ms(1_500));
        let mut told = std::iter::from_fn(|| rig.told());
        assert_eq!(told.any(|it| matches!(it, Told::Closed { end: SessionEnd::NotLoggedIn, .. })), is_late);
    }
}

/// The drain finds the socket readable, because the other sessions have used up the last turn.
#[test]
fn a_drain_leaves_no_work_for_a_session_that_waits_for_memory() {
    let mut rig = Rig::on(Node::with(Config::default()), listener().input_budget_bytes(BUDGET));
    let _stopped = stopping(&mut rig, Wire::Tcp, 4);
    let (waiting, crowd) = (rig.open().0, [(); 5].map(|()| rig.open().0));
    let large = message(LARGEST);
    rig.write(&waiting, &large[..20_000]);
    settle(&mut [&mut rig.node]);
    for other in &crowd {
        (&*other).write_all(&message(b"move").repeat(3)).unwrap();
    }
    let mut slow = host_fn(|_, _| spend(ms(3)));
    arrive();
    let _ = rig.node.engine.turn_at(rig.node.now, &mut slow);
    (&waiting).write_all(&large[20_000..20_100]).unwrap();
    arrive();
    let _ = rig.node.engine.turn_at(rig.node.now, &mut slow);
    rig.node.engine.drain_sessions(&channel(), None).unwrap();
    assert!((0..200).any(|_| !rig.node.engine.turn_at(rig.node.now, &mut slow).work_left));
}

/// The packet arrives at 1.8 s. Its read stops for memory after the deadline, and has gone on at the next ping.
#[test]
fn a_read_that_stops_for_memory_does_not_make_a_packet_late() {
    let limits = [listener().login_time_max(s(2)), listener().idle_time_max(s(2))];
    for (limit, crowd) in limits.iter().flat_map(|limit| (3..9).map(move |crowd| (limit, crowd))) {
        let node = Node::with(Config { share_bytes_max: 4 << 10, ..Config::default() });
        let mut rig = Rig::on(node, limit.clone().input_budget_bytes(BUDGET));
        let (client, id) = rig.open();
        rig.answers_ping(&client);
        let stopped = stopping(&mut rig, Wire::Tcp, 4);
        let crowd: Vec<_> = (0..crowd).map(|_| rig.open()).collect();
        assert!(stopped.iter().all(|(_, id)| rig.outbox().mark_logged_in(*id)));
        for (other, id) in &crowd {
            assert!(rig.outbox().mark_logged_in(*id));
            rig.write(other, &message(b"move").repeat(200));
        }
        // Each turn has time for one packet.
        let mut first = None;
        for turn in 1..200 {
            rig.node.now += ms(100);
            let mut slow = host_fn(|event, _| match event {
                Event::Session(SessionEvent::Message { session, .. }) if session.id() == id => {
                    first = Some(Ok(()));
                }
                Event::Session(SessionEvent::Closed { session, end, .. }) if session.id() == id => {
                    first = first.or(Some(Err(end)));
                }
                Event::Session(SessionEvent::Message { .. }) => spend(ms(3)),
                _ => {}
            });
            let _ = rig.node.engine.turn_at(rig.node.now, &mut slow);
            match turn {
                18 => (&client).write_all(&message(&LARGEST[..60_000])).unwrap(),
                23 => assert!(stopped.iter().all(|(_, id)| rig.outbox().reset_session(*id))),
                _ if first.is_some() => break,
                _ => {}
            }
        }
        assert_eq!(first, Some(Ok(())), "beside {}", crowd.len());
    }
}

#[test]
fn the_next_frame_of_an_upload_waits_behind_a_smaller_one() {
    let mut rig = Rig::with(listener().input_budget_bytes(BUDGET));
    let mut uploads = stopping(&mut rig, Wire::Tcp, 4);
    let (mut other, _) = rig.join(Wire::Tcp);
    other.send(&message(&LARGEST[..30_000]));
    settle(&mut [&mut rig.node]);
    let frame = message(&LARGEST[..60_000]);
    uploads[0].0.send(&[&frame[30_000..], &frame[..30_000]].concat());
    assert_eq!([(); 2].map(|()| rig.payload().len()), [60_000, 30_000]);
}

#[test]
fn a_session_that_waits_keeps_nothing_of_what_its_held_requests_had_reserved() {
    let mut rig = Rig::with(listener().input_budget_bytes(BUDGET).unsent_bytes_max(16 << 10));
    let (mut client, id) = rig.join_slowly(Wire::Tcp);
    rig.fill(id);
    client.send(&(1..=500).flat_map(|sequence| request(sequence, b"")).collect::<Vec<_>>());
    settle(&mut [&mut rig.node]);
    let mut asked = std::iter::from_fn(|| rig.told()).count();
    let _stopped = stopping(&mut rig, Wire::Tcp, 4);
    let before = memory(&mut rig);
    client.send(&message(LARGEST));

    rig.until("all requests", |rig| {
        client.read(usize::MAX);
        asked +=
            std::iter::from_fn(|| rig.told()).filter(|told| matches!(told, Told::Request { .. })).count();
        asked == 500
    });
    settle(&mut [&mut rig.node]);
    assert!(!before.is_multiple_of(60_012) && memory(&mut rig) == 4 * 60_012, "{before}");
}

#[test]
fn all_ends_of_a_session_give_its_reservation_back() {
    let mut rig = Rig::with(listener().input_budget_bytes(BUDGET));
    let mut clients = stopping(&mut rig, Wire::Tcp, 12);
    for (_, id) in clients.iter().step_by(3) {
        assert!(rig.outbox().reset_session(*id));
    }
    for (_, id) in clients.iter().skip(1).step_by(3) {
        assert!(rig.outbox().close_session(*id, wakeful::CloseReason::Idle, ""));
    }
    clients.clear();
    rig.until("all is back", |rig| memory(rig) == 0 && rig.node.engine.snapshot().sessions.is_empty());
}

#[test]
#[ignore = "computes long"]
fn a_crowd_gets_frames_of_all_sizes_through_a_small_budget() {
    let mut dice = Dice(7);
    for wire in WIRES {
        let mut rig = Rig::with(wire.listener().input_budget_bytes(BUDGET));
        let (mut senders, mut sizes) = (Vec::new(), Vec::new());
        for _ in 0..24 {
            let (client, id) = rig.join(wire);
            let own: Vec<usize> =
                (0..12).map(|_| [0, 1_005, 4_090, 16_380, 65_520][dice.index(5)] + dice.index(16)).collect();
            let frames: Vec<u8> = own.iter().flat_map(|bytes| message(&LARGEST[..*bytes])).collect();
            sizes.extend(own.into_iter().map(|bytes| (id, bytes)));
            senders.push((client, if wire == Wire::Tcp { frames } else { masked(0x82, &frames) }));
        }
        let mut got = Vec::new();
        rig.until("all frames", |rig| {
            for (client, rest) in senders.iter_mut().filter(|it| !it.1.is_empty()) {
                let piece = &rest[..rest.len().min(1 + dice.index(40_000))];
                rest.drain(..unless_blocked(client.socket.write(piece)).unwrap_or(0));
            }
            while let Some(told) = rig.told() {
                let Told::Message { session, packet, .. } = told else { panic!("{told:?}") };
                got.push((session.id(), packet.as_packet().payload().len()));
            }
            memory(rig) == 0 && got.len() == sizes.len()
        });
        got.sort_by_key(|(id, _)| *id);
        assert_eq!(got, sizes);
    }
}

#[test]
fn a_client_that_ends_while_its_frame_waits_keeps_no_smaller_frame_waiting() {
    let mut rig = Rig::with(listener().input_budget_bytes(BUDGET));
    let mut clients = stopping(&mut rig, Wire::Tcp, 5);
    let id = clients.pop().unwrap().1;
    assert_eq!(rig.closed(), (id, SessionEnd::Disconnected));
    let (mut small, _) = rig.join(Wire::Tcp);
    small.send(&message(&LARGEST[..2_000]));
    assert_eq!((rig.payload().len(), memory(&mut rig)), (2_000, 4 * 60_012));
}

#[test]
fn smaller_frames_overtake_a_large_one_only_for_a_while() {
    let mut rig = Rig::with(listener().input_budget_bytes(BUDGET));
    let (frame, (large, _)) = (message(&LARGEST[..40_000]), rig.open());
    let others: Vec<_> = (0..12).map(|_| rig.open().0).collect();
    for other in &others {
        rig.write(other, &frame[..100]);
        settle(&mut [&mut rig.node]);
    }
    rig.write(&large, &message(LARGEST));
    settle(&mut [&mut rig.node]);
    let mut passed = 0;
    let has_come = others.iter().cycle().take(100).any(|other| {
        rig.write(other, &frame[100..]);
        settle(&mut [&mut rig.node]);
        rig.write(other, &frame[..100]);
        settle(&mut [&mut rig.node]);
        std::iter::from_fn(|| (!rig.node.inbox.events.is_empty()).then(|| rig.payload().len()))
            .inspect(|_| passed += 1)
            .any(|bytes| bytes == LARGEST.len())
    });
    assert!(has_come && (13..30).contains(&passed), "{passed}");
}

/// The reads of each session stop and go on many times, and a stopped read says nothing about its socket.
#[test]
fn a_drain_waits_for_backlogs_that_take_turns_at_the_budget() {
    let mut rig = Rig::on(Node::with(Config::default()), listener().input_budget_bytes(BUDGET));
    let clients: Vec<_> = (0..40).map(|_| rig.open().0).collect();
    let backlog = [8_000, 100, 8_000, 20_000].map(|bytes| message(&LARGEST[..bytes])).concat().repeat(2);
    for client in &clients {
        rig.write(client, &backlog);
    }
    arrive();
    rig.node.engine.drain_sessions(&channel(), None).unwrap();
    // Each turn has time for one message.
    let (mut messages, mut closed) = (0, 0);
    let mut slow = host_fn(|event, _| match event {
        Event::Session(SessionEvent::Message { .. }) => {
            messages += 1;
            spend(ms(3));
        }
        Event::Session(SessionEvent::Closed { .. }) => closed += 1,
        _ => {}
    });
    for _ in 0..2_000 {
        rig.node.now += ms(200);
        let _ = rig.node.engine.turn_at(rig.node.now, &mut slow);
    }
    assert_eq!((messages, closed), (8 * clients.len(), clients.len()));
}
