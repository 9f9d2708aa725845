//! Tests what the rotation counts, which storage it keeps, and the calls that batches and pauses need.

use std::time::Duration;

use super::world::{Deed, World};
use super::{CAPS, shared};
use crate::rotation::*;

const PAUSE: HoldLimits = HoldLimits { records: 10, bytes: 1 << 20 };

fn now(micros: u64) -> RealTime {
    RealTime::START.plus(Duration::from_micros(micros))
}

/// Begins a rotation at 0 µs that reads a shared socket with two peers. A turn has 200 µs for receiving.
fn reading() -> (Rotation<u32>, SocketKey, [AccountKey; 2]) {
    let mut rotation = Rotation::new(Caps { turn_time: Duration::from_micros(200), ..CAPS });
    let socket = rotation.add_shared(0);
    let peers = [1, 2].map(|owner| rotation.add_peer(socket, owner).unwrap());
    rotation.note_readable(socket);
    let running = rotation.begin(now(0));
    let served = rotation.next_socket(&running).unwrap();
    assert!(rotation.next_held(&served).is_none() && rotation.may_read());
    (rotation, socket, peers)
}

/// Offers a record of 7 bytes that the host cannot take.
fn must_wait(rotation: &mut Rotation<u32>, peer: AccountKey) -> Offered {
    let Offer::Hold(offered) = rotation.offer(peer, 7, false) else { panic!("the record must be held") };
    offered
}

/// Holds a batch of ten records, and handles the first in the next rotation. That rotation begins at 0 µs, and
/// each record takes 40 µs.
fn lent_batch() -> (Rotation<u32>, SocketKey, Loan) {
    let (mut rotation, socket, [peer, _]) = reading();
    rotation.pause(socket, PAUSE);
    let offered = must_wait(&mut rotation, peer);
    rotation.hold_entry(offered, 0, Load { records: 10, bytes: 70 }).unwrap();
    rotation.done(|| now(0));
    rotation.resume(socket);
    let running = rotation.begin(now(0));
    let served = rotation.next_socket(&running).unwrap();
    let held = rotation.next_held(&served).unwrap();
    assert_eq!(rotation.counters(peer).unwrap().bytes, 7);
    rotation.done(|| now(40));
    (rotation, socket, held.loan)
}

/// The host pauses after the first socket of a rotation. So the second socket is served during the pause only.
#[test]
fn after_a_pause_the_socket_that_was_served_only_during_the_pause_comes_first() {
    let mut rotation = Rotation::<u32>::new(CAPS);
    let [first, second] = [1, 2].map(|owner| rotation.add_shared(owner));
    rotation.note_readable(first);
    rotation.note_readable(second);
    let running = rotation.begin(now(0));
    assert_eq!(rotation.next_socket(&running).unwrap().socket, first);
    rotation.pause(first, PAUSE);
    rotation.pause(second, PAUSE);
    assert_eq!(rotation.next_socket(&running).unwrap().socket, second);
    rotation.resume(first);
    rotation.resume(second);
    let running = rotation.begin(now(0));
    assert_eq!(rotation.next_socket(&running).unwrap().socket, second);
}

#[test]
fn a_peer_has_held_records_until_they_are_handled_or_dropped() {
    let (mut rotation, _, [peer, other]) = reading();
    assert!(!rotation.has_held(peer));
    let offered = must_wait(&mut rotation, peer);
    rotation.hold(offered, 0).unwrap();
    assert_eq!([peer, other].map(|peer| rotation.has_held(peer)), [true, false]);
    assert_eq!(rotation.drop_held(peer), Some(1));
    assert!(!rotation.has_held(peer));
}

#[test]
fn the_report_and_the_counters_count_handled_and_held_records() {
    let mut world = World::new(CAPS);
    let (socket, waiting) = shared(&mut world, 1);
    let handled = world.dedicated();
    world.batch_records = 5;
    world.act(Deed::Pause(socket, PAUSE));
    world.send(waiting, 10, 3, 100);
    world.send(handled, 4, 7, 100);
    world.turn();
    let RotationReport { sockets, records, bytes, held, .. } = world.rotation.take_report();
    assert_eq!((sockets, records, bytes, held), (2, 4, 28, 10));
    let expected = AccountCounters { served: 4, bytes: 28, ..AccountCounters::default() };
    assert_eq!(world.counters(handled), expected);
    assert_eq!(world.counters(waiting), AccountCounters { held: 10, ..AccountCounters::default() });
}

#[test]
fn the_sum_of_two_accounts_adds_each_counter() {
    let counters = |first| AccountCounters {
        served: first,
        bytes: first + 1,
        held: first + 2,
        capped_by_records: first + 3,
        capped_by_bytes: first + 4,
        capped_by_time: first + 5,
    };
    let mut sum = counters(10);
    sum.add(&counters(100));
    let expected = AccountCounters {
        served: 110,
        bytes: 112,
        held: 114,
        capped_by_records: 116,
        capped_by_bytes: 118,
        capped_by_time: 120,
    };
    assert_eq!(sum, expected);
}

#[test]
fn the_rotation_keeps_64_emptied_holds_and_no_large_one() {
    let mut rotation: Rotation<u8> = Rotation::new(CAPS);
    let mut filled = |records: u32| {
        let mut hold = Box::<Hold<u8>>::default();
        (0..records).for_each(|_| hold.push(0, 1, Load::of_one(1)));
        rotation.recycle(hold);
        assert!(rotation.spares.iter().all(|spare| spare.load() == Load::default()));
        rotation.spares.len()
    };
    assert_eq!(filled(SPARE_ENTRIES_MAX as u32 + 1), 0);
    assert_eq!(filled(u32::from(COUNT_CAP) + 1), 1);
    assert_eq!((2..=70).map(|_| filled(1)).max(), Some(SPARES_MAX));
}

#[test]
fn a_pause_holds_back_the_peers_with_held_records_and_then_all_peers_of_a_full_socket() {
    let (mut rotation, socket, [holding, other]) = reading();
    let held_back = |rotation: &Rotation<u32>| [holding, other].map(|peer| rotation.is_held_back(peer));
    rotation.pause(socket, PAUSE);
    assert_eq!(held_back(&rotation), [false, false]);
    for number in 1..=PAUSE.records {
        let offered = must_wait(&mut rotation, holding);
        rotation.hold(offered, number).unwrap();
        rotation.done(|| now(1));
        assert_eq!(held_back(&rotation), [true, number == PAUSE.records]);
    }
    rotation.resume(socket);
    assert_eq!(held_back(&rotation), [false, false]);
}

#[test]
fn an_empty_socket_is_read_although_its_last_held_record_used_up_the_turn() {
    let (mut rotation, socket, [peer, _]) = reading();
    rotation.pause(socket, PAUSE);
    let offered = must_wait(&mut rotation, peer);
    rotation.hold(offered, 1).unwrap();
    rotation.done(|| now(0));
    rotation.emptied();
    rotation.done(|| now(0));
    rotation.resume(socket);
    let running = rotation.begin(now(0));
    let served = rotation.next_socket(&running).unwrap();
    let held = rotation.next_held(&served).unwrap();
    rotation.finish(held.loan);
    rotation.done(|| now(200));
    assert!(rotation.next_held(&served).is_none() && !rotation.may_read());
    assert_eq!(rotation.stopped(socket), Some(Stop::TurnTime));
    assert!(rotation.has_read(peer, &mut None));
}

#[test]
fn time_between_two_rotations_is_charged_to_no_peer() {
    let mut world = World::new(CAPS);
    let peer = world.dedicated();
    for _ in 0..3 {
        world.clock += 1_000_000_000;
        world.send(peer, 64, 10, 100);
        assert_eq!(super::total(&world.turn(), peer), 64);
        assert_eq!(world.counters(peer).capped_by_time, 0);
    }
}

#[test]
fn records_that_go_into_a_hold_share_clock_readings() {
    let mut world = World::new(CAPS);
    let (socket, peer) = shared(&mut world, 1);
    world.act(Deed::Pause(socket, HoldLimits { records: 200, bytes: 1 << 20 }));
    world.send(peer, 64, 10, 100);
    world.turn();
    assert_eq!(world.holding(peer).records, 64);
    assert_eq!(world.readings, 64 / u64::from(STRIDE_MAX), "the end of the only socket needs none");
}

#[test]
fn the_fast_peers_of_one_socket_share_clock_readings() {
    let mut world = World::new(CAPS);
    let (_, first) = shared(&mut world, 4);
    for peer in first..first + 4 {
        world.send(peer, 60, 10, 100);
    }
    assert_eq!(world.turn()[0].handled.len(), 240);
    assert!(world.readings <= 30, "{} readings for 240 records", world.readings);
}

#[test]
fn a_held_batch_is_handled_until_the_time_for_holds_is_over_or_the_host_pauses() {
    let (mut rotation, _, loan) = lent_batch();
    for micros in [80, 120] {
        assert!(rotation.may_go_on(&loan, 7));
        rotation.done(|| now(micros));
    }
    assert!(!rotation.may_go_on(&loan, 7), "the holds of a shared socket get half of the turn's 200 µs");

    let (mut rotation, socket, loan) = lent_batch();
    assert!(rotation.may_go_on(&loan, 7));
    rotation.done(|| now(80));
    rotation.pause(socket, PAUSE);
    assert!(!rotation.may_go_on(&loan, 7), "the host is paused");
}

#[test]
fn the_rest_of_a_batch_waits_if_the_host_is_paused_or_the_sockets_service_has_ended() {
    let (mut rotation, _, [peer, _]) = reading();
    assert_eq!(rotation.offer(peer, 7, true), Offer::Deliver);
    rotation.done(|| now(1));
    assert_eq!(rotation.offer_more(peer, 7, true), Offer::Deliver);
    rotation.done(|| now(2));
    assert!(matches!(rotation.offer_more(peer, 7, false), Offer::Hold(_)));

    let (mut rotation, _, [peer, _]) = reading();
    assert_eq!(rotation.offer(peer, 7, true), Offer::Deliver);
    rotation.done(|| now(200));
    assert!(!rotation.may_read(), "the turn's time for receiving is used up");
    assert!(matches!(rotation.offer_more(peer, 7, true), Offer::Hold(_)));
}

#[test]
fn a_record_that_is_dropped_or_has_too_many_frames_ends_the_sockets_service() {
    let (mut rotation, socket, [peer, _]) = reading();
    rotation.pause(socket, PAUSE);
    let offered = must_wait(&mut rotation, peer);
    rotation.drop_offered(offered);
    assert_eq!((rotation.may_read(), rotation.stopped(socket)), (false, Some(Stop::HoldFull)));

    let (mut rotation, socket, _) = reading();
    rotation.passed_over();
    assert_eq!((rotation.may_read(), rotation.stopped(socket)), (false, Some(Stop::PassedOver)));
}

#[test]
fn after_a_pause_the_backlog_of_a_slow_flooder_delays_no_other_peer() {
    let mut world = World::new(CAPS);
    let (socket, flooder) = shared(&mut world, 2);
    world.act(Deed::Pause(socket, HoldLimits { records: 1_000, bytes: 1 << 20 }));
    world.send(flooder, 900, 10, 400_000);
    (0..15).for_each(|_| drop(world.turn()));
    assert_eq!(world.holding(flooder).records, 900);
    world.act(Deed::Resume(socket));
    for _ in 0..100 {
        world.send(flooder, 5, 10, 400_000);
        world.send(flooder + 1, 1, 10, 100);
        let turns = (1..=3).find(|_| super::total(&world.turn(), flooder + 1) == 1);
        assert!(turns.is_some(), "{} records are held", world.holding(flooder).records);
    }
    assert!(world.holding(flooder).records <= 1_000);
}

#[test]
fn if_held_records_use_up_a_turn_the_next_turn_reads_the_socket() {
    let mut world = World::new(CAPS);
    let (socket, slow) = shared(&mut world, 2);
    world.act(Deed::Pause(socket, PAUSE));
    world.send(slow, 10, 10, 10 * CAPS.turn_time.as_nanos() as u64);
    world.turn();
    world.act(Deed::Resume(socket));
    for _ in 0..4 {
        world.send(slow + 1, 1, 10, 100);
        let served =
            [world.turn(), world.turn()].map(|turn| [slow, slow + 1].map(|peer| super::total(&turn, peer)));
        assert_eq!(served, [[1, 0], [0, 1]]);
    }
}

#[test]
fn no_peer_is_charged_for_the_held_records_of_the_previous_socket() {
    let mut world = World::new(CAPS);
    let (socket, turned_slow) = shared(&mut world, 1);
    let quick = world.dedicated();
    world.send(turned_slow, 63, 10, 100);
    world.turn();
    world.act(Deed::Pause(socket, PAUSE));
    world.send(turned_slow, 3, 10, 300_000);
    world.turn();
    world.act(Deed::Resume(socket));
    world.send(quick, 60, 10, 100);
    assert_eq!(super::total(&world.turn(), quick), 60);
    assert_eq!(world.counters(quick).capped_by_time, 0);
}

#[test]
fn a_peer_whose_held_records_were_dropped_leaves_room_for_others() {
    let (mut rotation, socket, [gone, other]) = reading();
    rotation.pause(socket, PAUSE);
    for number in 0..PAUSE.records {
        let offered = must_wait(&mut rotation, gone);
        rotation.hold(offered, number).unwrap();
        rotation.done(|| now(1));
    }
    assert!(rotation.is_held_back(other));
    assert_eq!(rotation.drop_held(gone), Some(PAUSE.records));
    assert_eq!(rotation.drop_held(gone), Some(0));
    assert!(!rotation.is_held_back(other));
    assert_eq!(rotation.socket_holding(socket), Some(Load::default()));
}

/// In every turn, the host pauses after one record, and ends the pause before the next turn. The first peer
/// sends in every turn. Each other peer sends one record only.
fn pauses_in_each_turn(world: &mut World, peers: &[usize]) {
    world.act(Deed::PauseHost(PAUSE));
    world.send(peers[0], 5, 10, 100);
    peers[1..].iter().for_each(|&peer| world.send(peer, 1, 10, 100));
    world.turn();
    for _ in peers {
        world.act(Deed::ResumeHost);
        world.send(peers[0], 1, 10, 100);
        world.turn_with(&mut super::deed(0, Deed::PauseHost(PAUSE)));
    }
    let handled: Vec<_> = peers.iter().map(|&peer| world.peers[peer].handled).collect();
    assert_eq!(handled, vec![1; peers.len()]);
}

#[test]
fn a_host_that_pauses_in_each_turn_gets_the_records_of_all_peers_of_a_socket() {
    let mut world = World::new(CAPS);
    let (_, first) = shared(&mut world, 3);
    pauses_in_each_turn(&mut world, &[first, first + 1, first + 2]);
}

#[test]
fn a_host_that_pauses_in_each_turn_gets_the_records_of_all_sockets() {
    let mut world = World::new(CAPS);
    let peers = [(); 3].map(|()| world.dedicated());
    pauses_in_each_turn(&mut world, &peers);
}

/// One held record uses up the turn. So every other turn leaves out the holds, and reads a record of the peer
/// whose hold is full.
#[test]
fn a_turn_that_leaves_out_the_holds_does_not_change_their_order() {
    let mut world = World::new(CAPS);
    let (socket, backlog) = shared(&mut world, 3);
    let (quiet, flooder) = (backlog + 1, backlog + 2);
    let slow = CAPS.turn_time.as_nanos() as u64;
    world.act(Deed::Pause(socket, HoldLimits { records: 1_000, bytes: 1 << 20 }));
    for (peer, records) in [(backlog, 300), (quiet, 1), (flooder, 100)] {
        world.send(peer, records, 10, slow);
    }
    (0..10).for_each(|_| drop(world.turn()));
    world.act(Deed::Resume(socket));
    for _ in 0..6 {
        world.send(flooder, 1, 10, slow);
        world.turn();
    }
    assert_eq!(world.peers[quiet].handled, 1);
}

#[test]
fn a_quiet_peer_is_read_although_slow_held_records_of_another_peer_are_left() {
    let mut world = World::new(CAPS);
    let (socket, slow) = shared(&mut world, 2);
    world.act(Deed::Pause(socket, PAUSE));
    world.send(slow, 5, 10, CAPS.turn_time.as_nanos() as u64);
    world.turn();
    world.act(Deed::Resume(socket));
    world.turn();
    assert!(world.has_read(slow + 1, &mut None));
}

#[test]
fn a_turn_handles_one_record_even_if_other_work_used_up_its_time() {
    let mut world = World::new(CAPS);
    let peer = world.dedicated();
    world.send(peer, 2, 10, 100);
    let rotation = &mut world.rotation;
    let running = rotation.begin_until(now(5_000), now(0));
    let served = rotation.next_socket(&running).unwrap();
    assert!(rotation.next_held(&served).is_none() && rotation.may_read());
    assert_eq!(rotation.offer(world.peers[peer].key, 10, true), Offer::Deliver);
    rotation.done(|| now(5_001));
    assert!(!rotation.may_read());
    assert_eq!(rotation.counters(world.peers[peer].key).unwrap().capped_by_time, 0);
}

/// The host ends the pause while it handles the second socket's record. The first socket was already served in
/// this rotation, so the third socket must be next.
#[test]
fn a_pause_that_ends_within_a_rotation_does_not_end_the_rotation() {
    let mut world = World::new(CAPS);
    let [first, second, third] = [(); 3].map(|()| world.dedicated());
    let socket = |peer: usize| world.peers[peer].socket;
    let (first_socket, last_socket) = (socket(first), socket(third));
    world.act(Deed::Pause(first_socket, PAUSE));
    world.act(Deed::Pause(last_socket, PAUSE));
    world.send(first, 100, 10, 100);
    world.send(second, 1, 10, 100);
    world.send(third, 1, 10, 100);
    let turn = world.turn_with(&mut super::deed(0, Deed::ResumeHost));
    assert_eq!(super::sockets(&turn).len(), 3);
    assert_eq!(super::total(&turn, third), 1);
}
