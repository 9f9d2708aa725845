//! Tests the rules of the rotation one by one.

mod accounts;
mod properties;
mod watermarks;
mod world;

use std::collections::VecDeque;
use std::time::Duration;

use super::*;
use world::{Deed, RECEIVE, Served, World};

const CAPS: Caps =
    Caps { bytes: 100_000, time: Duration::from_micros(500), turn_time: Duration::from_millis(2) };
/// Nanoseconds for a slow record: more than a sixteenth of the time cap, so each is measured.
const SLOW: u64 = 40_000;

fn sockets(turn: &[Served]) -> Vec<usize> {
    turn.iter().map(|served| served.socket).collect()
}

fn total(turn: &[Served], peer: usize) -> usize {
    turn.iter().map(|served| served.count(peer)).sum()
}

/// Returns the peers whose held records were served, in order. Consecutive records of one peer count once.
fn from_holds(served: &Served) -> Vec<usize> {
    let mut peers: Vec<_> = served
        .handled
        .iter()
        .filter(|handled| handled.from_hold)
        .map(|handled| handled.record.peer)
        .collect();
    peers.dedup();
    peers
}

fn deed(wait: u32, deed: Deed) -> VecDeque<(u32, Deed)> {
    VecDeque::from([(wait, deed)])
}

/// Adds a shared socket with this many peers. Returns the socket and its first peer.
fn shared(world: &mut World, peers: usize) -> (usize, usize) {
    let socket = world.shared();
    let first = world.peer(socket);
    for _ in 1..peers {
        world.peer(socket);
    }
    (socket, first)
}

#[test]
fn a_flooder_registered_first_does_not_starve_later_peers() {
    let mut world = World::new(CAPS);
    let (a, b, c) = (world.dedicated(), world.dedicated(), world.dedicated());
    for _ in 0..30 {
        world.send(a, 200, 100, 20_000);
        world.send(b, 1, 100, 1_000);
        world.send(c, 1, 100, 1_000);
        let began = world.clock;
        let turn = world.turn();
        assert_eq!((total(&turn, b), total(&turn, c)), (1, 1));
        assert!(total(&turn, a) > 0);
        assert!(
            world.clock - began < 500_000 + 3 * 20_000,
            "no socket waits longer than the other sockets' caps"
        );
    }
    let mut tight = World::new(Caps { turn_time: Duration::from_micros(100), ..CAPS });
    for peer in 0..3 {
        tight.dedicated();
        tight.send(peer, 500, 100, SLOW);
    }
    let starts: Vec<_> = (0..6).map(|_| tight.turn()[0].socket).collect();
    assert_eq!(starts, [0, 1, 2, 0, 1, 2], "each rotation starts at the next socket");
}

// Contract §4: the count cap is fixed at 64 per rotation.
#[test]
fn a_dedicated_socket_stops_after_64_records() {
    let mut world = World::new(CAPS);
    let peer = world.dedicated();
    world.send(peer, 100, 10, 100);
    assert_eq!(total(&world.turn(), peer), 64);
    assert_eq!((world.stopped(0), world.is_empty(peer)), (Some(Stop::Capped(Cap::Records)), false));
    assert_eq!(world.rotation.end(), RotationEnd::Round);
    assert!(world.rotation.work_left());
    assert_eq!(total(&world.turn(), peer), 36);
    assert_eq!((world.stopped(0), world.is_empty(peer)), (Some(Stop::Empty), true));
    assert_eq!(world.rotation.end(), RotationEnd::Empty);
    assert!(!world.rotation.work_left());
    let counters =
        AccountCounters { served: 100, bytes: 1_000, capped_by_records: 1, ..AccountCounters::default() };
    assert_eq!(world.counters(peer), counters);
}

#[test]
fn the_record_that_crosses_the_byte_cap_is_still_served() {
    let mut world = World::new(CAPS);
    let peer = world.dedicated();
    world.send(peer, 10, 30_000, 100);
    assert_eq!(total(&world.turn(), peer), 4);
    assert_eq!(world.stopped(0), Some(Stop::Capped(Cap::Bytes)));
    assert_eq!(world.counters(peer).capped_by_bytes, 1);

    let exact = world.dedicated();
    world.send(exact, 10, 25_000, 100);
    assert_eq!(total(&world.turn(), exact), 4, "the fourth record reaches the cap exactly");
}

#[test]
fn a_slow_consumer_reduces_only_its_own_share() {
    let mut world = World::new(CAPS);
    let (slow, quick) = (world.dedicated(), world.dedicated());
    world.send(slow, 64, 10, 100_000);
    world.send(quick, 64, 10, 100);
    let turn = world.turn();
    assert_eq!((total(&turn, slow), total(&turn, quick)), (5, 64));
    assert_eq!(world.stopped(0), Some(Stop::Capped(Cap::Time)));
    assert_eq!((world.counters(slow).capped_by_time, world.counters(quick).capped_by_time), (1, 0));
}

#[test]
fn a_slow_consumer_on_a_shared_socket_reduces_only_its_own_share() {
    let mut world = World::new(CAPS);
    let (_, slow) = shared(&mut world, 2);
    let quick = slow + 1;
    world.send(slow, 30, 10, 100_000);
    world.send(quick, 60, 10, 100);
    let turn = world.turn();
    assert_eq!((total(&turn, slow), total(&turn, quick)), (5, 60));
    assert_eq!((world.counters(slow).capped_by_time, world.counters(quick).capped_by_time), (1, 0));
    assert_eq!(world.holding(slow).records, 25);
}

#[test]
fn the_next_rotation_starts_right_after_the_socket_where_time_ran_out() {
    let mut world = World::new(CAPS);
    for peer in 0..6 {
        world.dedicated();
        world.send(peer, 40, 10, 100_000);
    }
    assert_eq!(sockets(&world.turn()), [0, 1, 2, 3]);
    assert_eq!((world.stopped(3), world.stopped(4)), (Some(Stop::Capped(Cap::Time)), None));
    assert_eq!(world.rotation.end(), RotationEnd::TurnTime);
    assert_eq!(sockets(&world.turn()), [4, 5, 0, 1]);
    assert_eq!(sockets(&world.turn()), [2, 3, 4, 5]);
}

#[test]
fn a_socket_that_becomes_ready_is_served_last() {
    let mut world = World::new(CAPS);
    for peer in 0..3 {
        world.dedicated();
        world.send(peer, 100, 10, 100);
    }
    world.turn();
    let late = world.dedicated();
    world.send(late, 1, 10, 100);
    assert_eq!(sockets(&world.turn()), [0, 1, 2, late]);
}

#[test]
fn a_socket_gets_one_service_per_rotation_even_if_a_callback_adds_input() {
    let mut world = World::new(CAPS);
    let (a, b) = (world.dedicated(), world.dedicated());
    world.send(a, 1, 10, 100);
    world.send(b, 1, 10, 100);
    let more = Deed::Send { peer: a, count: 5, bytes: 10, cost: 100 };
    assert_eq!(sockets(&world.turn_with(&mut deed(1, more))), [0, 1]);
    assert!(world.rotation.work_left());
    assert_eq!(sockets(&world.turn()), [0]);
}

#[test]
fn ten_thousand_records_are_served_after_a_single_wake_up() {
    let mut world = World::new(CAPS);
    let (flooder, other) = (world.dedicated(), world.dedicated());
    world.send(flooder, 10_000, 10, 100);
    let mut turns = 0;
    while world.rotation.work_left() {
        world.send(other, 1, 10, 100);
        assert_eq!(total(&world.turn(), other), 1);
        turns += 1;
    }
    assert_eq!((world.counters(flooder).served, turns), (10_000, 10_000_u32.div_ceil(64)));
}

/// Sends one record of another peer. If another peer on the socket has input, too, the engine keeps reading
/// after the flooder has had its share. The flooder's further records go into its hold.
fn add_reader(world: &mut World, other: usize) {
    world.send(other, 1, 10, 100);
}

#[test]
fn a_flooder_alone_on_a_shared_socket_is_capped_as_on_a_dedicated_socket() {
    let mut world = World::new(CAPS);
    let (socket, flooder) = shared(&mut world, 2);
    world.send(flooder, 1_000, 10, 1_000_000);
    assert_eq!(total(&world.turn(), flooder), 1);
    let held = world.holding(flooder).records;
    assert_eq!(
        (held, world.stopped(socket)),
        (1, Some(Stop::Capped(Cap::Time))),
        "the second record in a row shows that the peer is alone"
    );
    while world.rotation.work_left() {
        world.turn();
        assert!(world.holding(flooder).records <= 64);
    }
    assert_eq!(world.counters(flooder).served, 1_000);
}

#[test]
fn serving_one_peers_hold_does_not_stop_reading_another() {
    let mut world = World::new(CAPS);
    let (socket, reader) = shared(&mut world, 2);
    let held = reader + 1;
    // Both peers are known to be fast. Then ten slow records stay in the hold.
    world.send(reader, 20, 10, 100);
    world.send(held, 64, 10, 100);
    world.send(held, 10, 10, 100_000);
    world.turn();
    assert_eq!(world.holding(held).records, 10);
    // These ten records share one reading of the clock with the first six records of `reader`. The held peer
    // is charged for ten of these sixteen records.
    world.send(reader, 60, 10, 100);
    assert_eq!(total(&world.turn(), reader), 60);
    assert_eq!((world.counters(held).capped_by_time, world.counters(reader).capped_by_time), (1, 0));
    assert_eq!(world.stopped(socket), Some(Stop::Empty));
}

#[test]
fn a_quiet_peer_gets_its_full_64_records_while_another_floods() {
    let mut world = World::new(CAPS);
    let (socket, flooder) = shared(&mut world, 2);
    let quiet = flooder + 1;
    for _ in 0..20 {
        world.send(flooder, 1000, 10, 100);
        let turn = world.turn();
        assert_eq!(total(&turn, flooder), 64);
        let stop = Some(Stop::Capped(Cap::Records));
        assert_eq!(
            (world.holding(flooder).records, world.stopped(socket)),
            (0, stop),
            "a flooder that is alone fills no hold"
        );
        assert!(!world.has_read(quiet, &mut None), "a mark after the rotation is not reached");
    }
    let mut watermark = None;
    assert!(!world.has_read(quiet, &mut watermark));
    world.turn();
    assert!(world.has_read(quiet, &mut watermark), "the turn read more than three records of the flooder");
    for _ in 0..20 {
        world.send(quiet, 64, 10, 100);
        assert_eq!(total(&world.turn(), quiet), 64);
        assert!(world.holding(flooder).records <= 65);
    }
}

#[test]
fn a_65th_held_record_delays_one_record_of_a_quiet_peer_by_one_rotation() {
    let mut world = World::new(CAPS);
    let (_, flooder) = shared(&mut world, 3);
    let quiet = flooder + 1;
    world.send(flooder, 1000, 10, 100);
    add_reader(&mut world, flooder + 2);
    world.turn();
    // The quiet peer becomes empty in the last round, so the flooder is read again before any other peer.
    world.send(quiet, 63, 10, 100);
    assert_eq!(total(&world.turn(), quiet), 63);
    assert_eq!(world.holding(flooder).records, 65);

    world.send(quiet, 64, 10, 100);
    let turn = world.turn();
    assert_eq!((total(&turn, quiet), total(&turn, flooder)), (63, 64));
    assert_eq!(world.holding(flooder).records, 64, "the hold does not grow");

    world.send(quiet, 64, 10, 100);
    let turn = world.turn();
    assert_eq!((total(&turn, quiet), total(&turn, flooder)), (64, 64));
    assert_eq!(turn[0].of(quiet).next().unwrap().number, 126, "the record that was delayed");
}

#[test]
fn a_hold_is_full_when_it_reaches_the_byte_cap() {
    let mut world = World::new(CAPS);
    let (socket, flooder) = shared(&mut world, 2);
    world.send(flooder, 20, 30_000, 100);
    add_reader(&mut world, flooder + 1);
    assert_eq!(total(&world.turn(), flooder), 4);
    assert_eq!(world.holding(flooder), Load { records: 4, bytes: 120_000 });
    assert_eq!(world.stopped(socket), Some(Stop::HoldFull));
}

/// Adds a shared socket with five peers, four of them with this many records of 100 µs each. The first turn
/// serves five records of each and holds the others that it reads. Half of a turn's time is enough for the
/// shares of two peers and one record of a third.
fn four_slow_peers(records: u64) -> (World, usize, usize) {
    let mut world = World::new(Caps { turn_time: Duration::from_micros(2_200), ..CAPS });
    let (socket, first) = shared(&mut world, 5);
    for peer in first..first + 4 {
        world.send(peer, records, 10, 100_000);
    }
    let turn = world.turn();
    assert!((first..first + 4).all(|peer| total(&turn, peer) == 5));
    (world, socket, first)
}

#[test]
fn held_records_are_served_starting_after_the_peer_that_stopped() {
    let (mut world, socket, first) = four_slow_peers(60);
    assert!((first..first + 4).all(|peer| world.holding(peer).records == 55));
    let order: Vec<_> = (0..4).map(|_| from_holds(&world.turn()[0])).collect();
    assert_eq!(order, [[0, 1, 2], [3, 0, 1], [2, 3, 0], [1, 2, 3]]);
    assert_eq!(world.stopped(socket), Some(Stop::Empty));
}

#[test]
fn a_full_hold_does_not_change_which_peer_is_next_if_the_time_for_holds_ran_out() {
    let (mut world, socket, first) = four_slow_peers(60);
    world.send(first, 20, 10, 100_000);
    add_reader(&mut world, first + 4);
    assert_eq!(from_holds(&world.turn()[0]), [0, 1, 2]);
    assert_eq!((world.holding(first).records, world.stopped(socket)), (64, Some(Stop::HoldFull)));
    assert_eq!(from_holds(&world.turn()[0]), [3, 0, 1]);
}

#[test]
fn held_records_get_half_of_a_shared_sockets_time() {
    let (mut world, socket, first) = four_slow_peers(60);
    let quiet = first + 4;
    world.send(quiet, 10, 10, 100);
    let turn = world.turn();
    assert_eq!((from_holds(&turn[0]).len(), total(&turn, quiet)), (3, 10));
    assert_eq!(world.stopped(socket), Some(Stop::Empty));
    assert!(world.rotation.work_left(), "a socket with held records is ready");
    assert!((first..=quiet).all(|peer| world.has_read(peer, &mut None)));
}

#[test]
fn a_round_goes_on_if_the_fair_queue_serves_one_peer_twice_before_another() {
    let mut world = World::new(Caps { turn_time: Duration::from_micros(400), ..CAPS });
    let (_, empty) = shared(&mut world, 4);
    let (quiet, third, last) = (empty + 1, empty + 2, empty + 3);
    for (peer, records, cost) in
        [(empty, 1, 200_000), (quiet, 1, 300_000), (third, 1, 500_000), (last, 3, 500_000)]
    {
        world.send(peer, records, 10, cost);
    }
    // The turn ends after the only records of the first two peers were read. Both keep their places in the
    // fair queue until libzmq finds them empty.
    assert_eq!((total(&world.turn(), quiet), world.unread(last)), (1, 3));
    let mut watermark = None;
    assert!(!world.has_read(quiet, &mut watermark));
    world.send(quiet, 1, 10, 100);
    for peer in [third, last, last] {
        assert_eq!(
            total(&world.turn(), peer),
            1,
            "the last peer takes the place of the empty one, out of turn"
        );
        assert!(!world.has_read(quiet, &mut watermark));
    }
    assert_eq!(total(&world.turn(), quiet), 1);
}

#[test]
fn a_socket_whose_hold_is_still_full_is_not_read() {
    let (mut world, socket, first) = four_slow_peers(200);
    assert_eq!((world.holding(first + 3).records, world.stopped(socket)), (64, Some(Stop::HoldFull)));
    let unread = world.unread(first);
    let turn = world.turn();
    assert_eq!(from_holds(&turn[0]).len(), 3);
    assert_eq!((world.stopped(socket), world.is_empty(first + 4)), (Some(Stop::StillFull), false));
    assert_eq!(world.unread(first), unread);
    world.turn();
    assert!(world.unread(first) < unread, "the peer with the full hold was served");
}

#[test]
fn removing_a_socket_or_peer_during_its_service_ends_that_service() {
    for removal in [Deed::RemoveSocket(0), Deed::RemovePeer(0)] {
        let mut world = World::new(CAPS);
        let (gone, other) = (world.dedicated(), world.dedicated());
        world.send(gone, 10, 10, 100);
        world.send(other, 10, 10, 100);
        let turn = world.turn_with(&mut deed(3, removal));
        assert_eq!((total(&turn, gone), total(&turn, other)), (4, 10));
        assert!(!world.rotation.work_left());
    }
    let mut world = World::new(CAPS);
    let (_, gone) = shared(&mut world, 2);
    world.send(gone, 200, 10, 100);
    world.send(gone + 1, 200, 10, 100);
    world.turn();
    assert_eq!(world.holding(gone).records, 64);
    let turn = world.turn_with(&mut deed(3, Deed::RemovePeer(gone)));
    assert_eq!((total(&turn, gone) + total(&turn, gone + 1)), 4 + 64);
}

#[test]
fn calls_with_a_stale_key_do_nothing() {
    let mut rotation = Rotation::<()>::new(CAPS);
    let (socket, peer) = rotation.add_dedicated(1, 2);
    assert_eq!(rotation.remove_peer(peer), Some(0));
    let (_, second) = rotation.add_dedicated(3, 4);
    assert_ne!(peer, second);
    assert_eq!((rotation.remove_socket(socket), rotation.remove_peer(peer)), (None, None));
    assert_eq!((rotation.add_peer(socket, 0), rotation.counters(peer)), (None, None));
    assert_eq!((rotation.stopped(socket), rotation.has_read(peer, &mut None)), (None, true));
    rotation.note_readable(socket);
    rotation.pause(socket, HoldLimits { records: 1, bytes: 1 });
    assert!(!rotation.work_left());
    assert_eq!(rotation.offer(peer, 1, true), Offer::Gone);
}

#[test]
fn a_paused_socket_is_read_into_holds_up_to_the_pause_limits() {
    for dedicated in [true, false] {
        let mut world = World::new(CAPS);
        let peer = if dedicated { world.dedicated() } else { shared(&mut world, 1).1 };
        world.act(Deed::Pause(0, HoldLimits { records: 100, bytes: 1 << 20 }));
        assert!(
            !world.rotation.is_held_back(world.peers[peer].key),
            "the socket is read, and nothing is held"
        );
        world.send(peer, 150, 10, 100);
        let mut turns = 0;
        while world.rotation.work_left() {
            assert_eq!(total(&world.turn(), peer), 0);
            turns += 1;
        }
        assert_eq!((world.holding(peer).records, world.unread(peer)), (100, 50));
        assert_eq!(world.stopped(0), Some(Stop::PauseFull));
        assert!(world.rotation.is_held_back(world.peers[peer].key));
        assert_eq!(turns, if dedicated { 2 } else { 1 });
        world.act(Deed::Resume(0));
        assert!(!world.rotation.is_held_back(world.peers[peer].key));
        let served: Vec<_> = (0..3).map(|_| total(&world.turn(), peer)).collect();
        assert_eq!(served, [64, 64, 22]);
        assert!(!world.rotation.work_left());
    }
}

#[test]
fn a_dedicated_socket_serves_its_held_records_before_it_reads_more() {
    let mut world = World::new(Caps { turn_time: Duration::from_micros(200), ..CAPS });
    let peer = world.dedicated();
    world.act(Deed::Pause(0, HoldLimits { records: 100, bytes: 1 << 20 }));
    world.send(peer, 50, 10, 20_000);
    while world.rotation.work_left() {
        world.turn();
    }
    world.act(Deed::Resume(0));
    world.send(peer, 50, 10, 20_000);
    assert_eq!(total(&world.turn(), peer), 10);
    assert_eq!((world.holding(peer).records, world.unread(peer)), (40, 50));
}

#[test]
fn fast_records_share_clock_readings_and_slow_or_large_records_do_not() {
    for (bytes, cost, at_most, at_least) in
        [(10, 10, 8, 5), (10, SLOW, 64, 12), (6_250, 10, 64, 16), (10, 10_000, 40, 20)]
    {
        let mut world = World::new(CAPS);
        let peer = world.dedicated();
        world.send(peer, 64, bytes, cost);
        let served = total(&world.turn(), peer) as u64;
        assert!(served > 0 && (at_least..=at_most).contains(&world.readings), "{cost}: {}", world.readings);
        if at_most == 64 {
            assert_eq!(world.readings, served);
        }
    }
}

#[test]
fn single_records_are_enough_to_detect_a_slow_peer() {
    let mut world = World::new(CAPS);
    let peer = world.dedicated();
    for _ in 0..5 {
        world.send(peer, 1, 10, 20_000);
        world.turn();
    }
    world.send(peer, 64, 10, 20_000);
    let before = world.readings;
    let served = total(&world.turn(), peer);
    assert!(served <= 26, "at most one record more than fits in the time cap");
    assert!(world.readings - before > served as u64 / 2, "at most two records share a reading");
}

#[test]
fn no_peer_is_charged_for_the_time_of_the_previous_socket() {
    let mut world = World::new(CAPS);
    let (turned_slow, quick) = (world.dedicated(), world.dedicated());
    world.send(turned_slow, 63, 10, 100);
    world.turn();
    world.send(turned_slow, 3, 10, 300_000);
    world.send(quick, 60, 10, 100);
    assert_eq!(total(&world.turn(), quick), 60);
    assert_eq!((world.counters(turned_slow).capped_by_time, world.counters(quick).capped_by_time), (1, 0));
}

#[test]
fn a_turn_exceeds_its_time_by_one_slow_record_or_one_stride() {
    let turn_time = CAPS.turn_time.as_nanos() as u64;
    let mut world = World::new(CAPS);
    for peer in 0..10 {
        world.dedicated();
        world.send(peer, 20, 10, 300_000);
    }
    world.turn();
    assert!(world.clock <= turn_time + 300_000 + RECEIVE);

    let mut world = World::new(CAPS);
    let peer = world.dedicated();
    world.send(peer, 31, 10, 10);
    world.send(peer, 33, 10, 1_000_000);
    world.turn();
    let fast = 31 * (10 + RECEIVE);
    assert_eq!(world.clock, fast + u64::from(STRIDE_MAX) * (1_000_000 + RECEIVE));
}

#[test]
fn each_peer_that_becomes_slow_exceeds_a_turn_at_most_once() {
    const SLOW: u64 = 2_000_000;
    let mut world = World::new(CAPS);
    shared(&mut world, 3);
    (0..3).for_each(|peer| world.send(peer, 40, 10, 10));
    while world.turn().iter().any(|served| !served.handled.is_empty()) {}
    // The first peer is known to be slow before the others become slow.
    world.send(0, 1, 10, SLOW);
    world.turn();
    (0..3).for_each(|peer| world.send(peer, 20, 10, SLOW));
    let counts: Vec<usize> = (0..60)
        .map(|_| world.turn().iter().map(|served| served.handled.len()).sum())
        .take_while(|&count| count > 0)
        .collect();
    assert_eq!(counts.iter().sum::<usize>(), 60, "{counts:?}");
    let beyond = counts.iter().filter(|&&count| count > 1).count();
    assert!(beyond <= 3, "each peer exceeds a turn at most once: {counts:?}");
}

#[test]
fn a_peer_that_is_capped_in_every_rotation_reuses_its_storage() {
    let mut world = World::new(CAPS);
    let (_, flooder) = shared(&mut world, 2);
    world.send(flooder, 64_000, 10, 100);
    add_reader(&mut world, flooder + 1);
    world.turn();
    let storage = std::ptr::from_ref(world.rotation.peers[0].hold.as_deref().unwrap());
    let capacity = world.rotation.peers[0].hold.as_deref().unwrap().capacity();
    for _ in 0..100 {
        add_reader(&mut world, flooder + 1);
        world.turn();
        let hold = world.rotation.peers[0].hold.as_deref().unwrap();
        assert_eq!((std::ptr::from_ref(hold), hold.capacity()), (storage, capacity));
    }
}

/// A pause delays only records for the host. A probe must be handled even after its peer's share is spent. In
/// a hold it would wait until the pause ends.
#[test]
fn a_paused_socket_handles_a_probe_even_if_its_peer_has_had_its_share() {
    let now = |micros| RealTime::START.plus(Duration::from_micros(micros));
    let mut rotation: Rotation<u32> = Rotation::new(Caps::default());
    let socket = rotation.add_shared(0);
    let [slow, other] = [1, 2].map(|owner| rotation.add_peer(socket, owner).unwrap());
    rotation.pause(socket, HoldLimits { records: 10, bytes: 1 << 20 });
    rotation.note_readable(socket);
    let running = rotation.begin(now(0));
    let served = rotation.next_socket(&running).unwrap();
    assert!(rotation.next_held(&served).is_none());
    for (peer, at) in [(slow, 1_000), (other, 1_001)] {
        assert!(rotation.may_read());
        assert_eq!(rotation.offer(peer, 13, true), Offer::Deliver);
        rotation.done(|| now(at));
    }
    assert!(rotation.may_read(), "other peers may still be read");
    assert_eq!(rotation.offer(slow, 13, true), Offer::Deliver);
    rotation.done(|| now(1_002));
    assert!(!rotation.may_read(), "the socket stops after one record beyond the share");
    assert_eq!((rotation.holding(slow).unwrap().records, rotation.take_report().records), (0, 3));
    assert!(rotation.work_left());
}
