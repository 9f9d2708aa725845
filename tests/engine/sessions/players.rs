//! What a game does with its players: downloads beside broadcasts, long pauses, and round trips.

use wakeful::{CloseReason, Packet, SendError, SessionEnd};
use wakeful_testkit::{ms, s, settle};

use super::client::*;
use super::kit::*;

#[test]
fn a_download_leaves_room_for_small_packets_up_to_their_own_bound() {
    for wire in WIRES {
        let mut rig = Rig::with(wire.listener().unsent_bytes_max(16 << 10));
        let ((mut client, id), state, mut states) =
            (rig.join_slowly(wire), Packet::new("m", &LARGEST[..300]), 0);
        for _ in 0..40 {
            rig.fill(id);
            assert_eq!(rig.outbox().push_many([id], state), Ok(1));
            rig.carry(&mut client, 20_000);
            states += client.play().iter().filter(|frame| **frame == message(state.payload())).count();
        }
        assert!(states > 0);
        let accepted =
            (0..5_000).take_while(|_| rig.outbox().push(id, state) != Err(SendError::WouldBlock)).count();
        assert!((800..1_000).contains(&accepted), "{accepted}");
    }
}

#[test]
fn a_player_may_stop_reading_for_as_long_as_it_may_be_silent_unless_the_host_says_otherwise() {
    let patient = || listener().heartbeat(s(1), s(60)).unsent_bytes_max(16 << 10);
    for (listener, seconds) in [(patient(), 60), (patient().write_time_max(s(10)), 10)] {
        let mut rig = Rig::with(listener);
        let (_client, id) = rig.join_slowly(Wire::Tcp);
        wakeful_testkit::fill_by(|| rig.fill(id));
        rig.pass(s(seconds - 1));
        rig.is_quiet();
        rig.pass(s(3));
        assert_eq!(rig.closed(), (id, SessionEnd::NotReading));
    }
}

#[test]
fn a_player_that_pauses_within_its_time_out_gets_all_packets_and_the_reason_of_a_kick_or_a_drain() {
    for (wire, is_drain) in WIRES.into_iter().flat_map(|wire| [(wire, false), (wire, true)]) {
        let mut rig = Rig::with(wire.listener().heartbeat(s(1), s(60)));
        let (mut client, id) = rig.join_slowly(wire);
        (0..20).for_each(|_| rig.outbox().push(id, Packet::new("m", &LARGEST[..10_000])).unwrap());
        if is_drain {
            rig.node.engine.drain(rig.node.now + s(100)).unwrap();
        } else {
            rig.outbox().close_session(id, CloseReason::Drain, "");
        }
        rig.pass(s(55));
        client.send(PONG);
        (0..20).for_each(|_| assert!(rig.frame_for(&mut client) == message(&LARGEST[..10_000])));
        assert_eq!(rig.frame_for(&mut client), closing(4, ""));
    }
}

#[test]
fn a_session_and_the_snapshot_have_the_smoothed_round_trip() {
    let mut rig = Rig::new();
    let socket = rig.connect();
    let Told::Opened { session, .. } = rig.next() else { panic!() };
    assert_eq!(session.round_trip(), None);
    rig.pass(s(1));
    for (delay, expected) in [(800, 800), (100, 100), (100, 100), (300, 100), (300, 300)] {
        rig.sends(&socket, PING);
        rig.pass(ms(delay));
        rig.write(&socket, PONG);
        settle(&mut [&mut rig.node]);
        assert_eq!(
            [session.round_trip(), rig.node.engine.snapshot().sessions[0].round_trip],
            [Some(ms(expected)); 2]
        );
        rig.pass(ms(1_000 - delay));
    }
}

#[test]
fn downloads_that_use_up_the_budget_of_their_listener_leave_room_for_a_broadcast() {
    let mut rig = Rig::with(listener().unsent_bytes_max(16 << 10).queue_budget_bytes(1 << 20));
    let (_clients, ids): (Vec<_>, Vec<_>) = (0..8).map(|_| rig.join_slowly(Wire::Tcp)).unzip();
    for _ in 0..20 {
        wakeful_testkit::fill_by(|| ids.iter().map(|id| rig.fill(*id)).sum());
        assert_eq!(rig.outbox().push_many(ids.clone(), HI), Ok(8));
    }
}
