//! Tests when the engine has caught up with a peer.

use proptest::prelude::*;

use super::world::{Deed, World};
use super::{CAPS, SLOW, shared};
use crate::rotation::*;

const RECORDS_MAX: u64 = 1_000;

fn is_behind(world: &mut World, peer: usize, progress: &mut Option<CatchUp>) -> bool {
    world.rotation.is_behind(world.peers[peer].key, progress, RECORDS_MAX, || false)
}

/// Returns how many turns catching up takes, if the peer sends so many records between each turn and the next question.
fn turns_to_catch_up(world: &mut World, peer: usize, records: u64) -> Option<usize> {
    let mut progress = None;
    (0..100).position(|_| {
        world.send(peer, records, 10, 100);
        let is_done = !is_behind(world, peer, &mut progress);
        world.turn();
        is_done
    })
}

fn both_kinds() -> [(World, usize); 2] {
    let (mut one, mut other) = (World::new(CAPS), World::new(CAPS));
    let peers = (one.dedicated(), shared(&mut other, 1).1);
    [(one, peers.0), (other, peers.1)]
}

#[test]
fn catching_up_with_a_steady_sender_ends_when_the_socket_was_empty_twice() {
    for (mut world, peer) in both_kinds() {
        assert_eq!(turns_to_catch_up(&mut world, peer, 0), Some(0));
        assert_eq!(turns_to_catch_up(&mut world, peer, 3), Some(2));
    }
}

#[test]
fn catching_up_with_a_flood_ends_at_the_bound() {
    for (mut world, peer) in both_kinds() {
        assert_eq!(turns_to_catch_up(&mut world, peer, 100), Some(RECORDS_MAX.div_ceil(64) as usize));
    }
}

/// That is how a flood of ZMTP commands looks.
#[test]
fn catching_up_with_input_that_brings_no_record_ends_at_the_bound() {
    let (mut world, mut progress) = (World::new(CAPS), None);
    let peer = world.dedicated();
    world.send(peer, 1, 10, 100);
    let turns = (0..2 * RECORDS_MAX).position(|_| {
        let running = world.rotation.begin(world.rotation.now());
        let _served = world.rotation.next_socket(&running).unwrap();
        world.rotation.passed_over();
        !is_behind(&mut world, peer, &mut progress)
    });
    assert_eq!(turns, Some(RECORDS_MAX as usize));
}

#[test]
fn held_records_keep_the_engine_behind_although_the_socket_is_empty() {
    for (mut world, peer) in both_kinds() {
        world.act(Deed::PauseHost(HoldLimits { records: 1_000, bytes: 1 << 20 }));
        assert_eq!(turns_to_catch_up(&mut world, peer, 1), None);
    }
}

#[test]
fn a_socket_that_was_empty_while_records_were_held_has_shown_no_gap() {
    for (mut world, peer) in both_kinds() {
        let mut progress = None;
        world.act(Deed::PauseHost(HoldLimits { records: 1_000, bytes: 1 << 20 }));
        for _ in 0..5 {
            world.send(peer, 1, 10, 100);
            world.turn();
            assert!(is_behind(&mut world, peer, &mut progress));
        }
        world.act(Deed::ResumeHost);
        world.turn();
        world.send(peer, 1, 10, 100);
        assert!(is_behind(&mut world, peer, &mut progress));
    }
}

#[test]
fn held_records_outlast_the_bound_only_under_credit() {
    for (mut world, peer) in both_kinds() {
        world.act(Deed::PauseHost(HoldLimits { records: 1_000, bytes: 1 << 20 }));
        world.send(peer, 1, 10, 100);
        world.turn();
        for has_credit in [false, true] {
            world.rotation.set_credit(world.peers[peer].key, has_credit);
            assert_eq!(world.rotation.is_behind(world.peers[peer].key, &mut None, 0, || false), has_credit);
        }
    }
}

#[test]
fn catching_up_asks_the_socket_if_the_poll_was_cut_short() {
    for (mut world, peer) in both_kinds() {
        world.rotation.polled(false);
        assert!(world.rotation.is_behind(world.peers[peer].key, &mut None, RECORDS_MAX, || true));
    }
}

proptest! {
    /// The flooders keep the socket from being empty, and a turn reads only a few records.
    #[test]
    fn catching_up_on_a_shared_socket_handles_all_earlier_records_and_ends(
        flooders in 0..30_usize,
        earlier in 0..100_u64,
        cost in SLOW..50 * SLOW,
        turns_between_questions in 1..5,
    ) {
        let mut world = World::new(CAPS);
        let (_, peer) = shared(&mut world, 1 + flooders);
        let mut progress = None;
        world.send(peer, earlier, 10, cost);
        let has_ended = (0..10_000).any(|_| {
            for _ in 0..turns_between_questions {
                world.turn();
                for flooder in (1..=flooders).map(|number| peer + number) {
                    world.send(flooder, 100 - world.unread(flooder) as u64, 10, cost);
                }
            }
            !is_behind(&mut world, peer, &mut progress)
        });
        prop_assert!(has_ended);
        prop_assert_eq!(world.peers[peer].handled, earlier);
    }
}
