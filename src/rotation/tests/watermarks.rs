//! Tests when a peer's input is read up to a watermark.

use proptest::prelude::*;

use super::world::World;
use super::{CAPS, SLOW, shared};
use crate::rotation::watermark::RECORDS_MAX;
use crate::rotation::*;

fn readable() -> (Rotation<u32>, SocketKey, AccountKey) {
    let mut rotation = Rotation::new(CAPS);
    let (socket, peer) = rotation.add_dedicated(0, 0);
    rotation.note_readable(socket);
    (rotation, socket, peer)
}

/// Begins to read ahead, sets a watermark if one is wanted, and returns the owner of the socket.
fn begin(rotation: &mut Rotation<u32>, counts_bytes: bool) -> Option<u32> {
    let pass = rotation.begin_ahead(RealTime::START, RealTime::START.plus_nanos(1), PassScope::All);
    let owner = rotation.next_ahead(&pass, || RealTime::START);
    if rotation.wants_watermark() {
        rotation.note_watermark(counts_bytes);
    }
    owner
}

#[test]
fn a_socket_without_input_needs_no_watermark_unless_the_poll_was_cut_short() {
    let mut rotation = Rotation::<u32>::new(CAPS);
    let (_, peer) = rotation.add_dedicated(0, 0);
    assert!(rotation.has_read(peer, &mut None) && !rotation.has_unread());
    rotation.end_poll(false);
    let mut watermark = None;
    assert!(!rotation.has_read(peer, &mut watermark));
    assert_eq!(begin(&mut rotation, true), Some(0));
    assert!(rotation.emptied() && rotation.has_read(peer, &mut watermark));
}

#[test]
fn a_watermark_stays_reached_and_its_socket_is_read_again() {
    let ((mut rotation, socket, peer), mut watermark) = (readable(), None);
    assert!(!rotation.has_read(peer, &mut watermark));
    begin(&mut rotation, true);
    assert!(rotation.emptied(), "the caller must clear the mark");
    assert!(rotation.work_left() && !rotation.has_unread());
    rotation.note_readable(socket);
    assert!(rotation.has_read(peer, &mut watermark));
}

/// The socket may only have remembered that it was empty.
#[test]
fn a_socket_that_is_empty_before_its_watermark_is_set_has_not_reached_it() {
    let ((mut rotation, _, peer), mut watermark) = (readable(), None);
    assert!(!rotation.has_read(peer, &mut watermark));
    let running = rotation.begin(RealTime::START);
    let _served = rotation.next_socket(&running).unwrap();
    rotation.emptied();
    assert!(!rotation.has_read(peer, &mut watermark) && rotation.has_unread());
}

#[test]
fn a_later_watermark_waits_for_the_earlier_and_does_not_move_it() {
    let ((mut rotation, _, peer), mut watermarks) = (readable(), [None; 2]);
    assert!(!rotation.has_read(peer, &mut watermarks[0]));
    begin(&mut rotation, true);
    assert!(!rotation.has_read(peer, &mut watermarks[1]) && !rotation.wants_watermark());
    for expected in [[true, false], [true, true]] {
        begin(&mut rotation, true);
        rotation.emptied();
        assert_eq!(watermarks.each_mut().map(|watermark| rotation.has_read(peer, watermark)), expected);
    }
}

#[test]
fn a_socket_with_a_watermark_is_read_ahead_before_the_others() {
    let mut rotation = Rotation::<u32>::new(CAPS);
    let peers = [0, 1, 2].map(|owner| {
        let (socket, peer) = rotation.add_dedicated(owner, owner);
        rotation.set_credit(peer, true);
        rotation.note_readable(socket);
        peer
    });
    assert!(!rotation.has_read(peers[1], &mut None));
    assert_eq!(begin(&mut rotation, true), Some(1));
}

#[test]
fn a_pass_that_leaves_out_an_ended_connection_reaches_no_watermark() {
    let ((mut rotation, _, peer), mut watermark) = (readable(), None);
    rotation.note_ending(peer);
    assert!(!rotation.has_read(peer, &mut watermark));
    let pass = rotation.begin_ahead(RealTime::START, RealTime::START.plus_nanos(1), PassScope::SkipEnded);
    assert_eq!(rotation.next_ahead(&pass, || RealTime::START), None);
    assert!(!rotation.has_read(peer, &mut watermark));
}

#[test]
fn a_pass_that_skips_thousands_of_ended_connections_ends_in_time_and_the_next_goes_on() {
    let mut rotation = Rotation::<u32>::new(CAPS);
    for owner in 0..=5_000 {
        let (socket, peer) = rotation.add_dedicated(owner, owner);
        rotation.set_credit(peer, true);
        rotation.note_readable(socket);
        if owner < 5_000 {
            rotation.note_ending(peer);
        }
    }
    // Each pass has no time left at its first clock reading.
    let found = (0..100).find_map(|passes| {
        let (now, end) = (RealTime::START.plus_nanos(passes), RealTime::START.plus_nanos(passes + 1));
        let pass = rotation.begin_ahead(now, end, PassScope::SkipEnded);
        rotation.next_ahead(&pass, || end).map(|owner| (owner, passes))
    });
    assert_eq!(found, Some((5_000, 5_000 / 128)));
}

#[test]
fn only_a_socket_that_counts_no_bytes_reaches_a_watermark_by_its_records() {
    for counts_bytes in [false, true] {
        let (mut rotation, _, peer) = readable();
        let watermarks =
            [(rotation.reply_watermark(peer, 6), 1_030), (rotation.reply_watermark(peer, 7), 1_031)];
        let mut plain = None;
        rotation.has_read(peer, &mut plain);
        begin(&mut rotation, counts_bytes);
        for records in 1..=RECORDS_MAX {
            rotation.offer_control(peer, 1);
            rotation.done(|| RealTime::START);
            for (watermark, bound) in watermarks.into_iter().chain([(plain.unwrap(), RECORDS_MAX)]) {
                assert_eq!(rotation.has_reached(peer, watermark), !counts_bytes && records >= bound);
            }
        }
    }
}

#[test]
fn records_of_unknown_senders_end_a_round() {
    let (mut rotation, mut watermark) = (Rotation::<u32>::new(CAPS), None);
    let socket = rotation.add_shared(0);
    let peer = rotation.add_peer(socket, 1).unwrap();
    rotation.note_readable(socket);
    assert!(!rotation.has_read(peer, &mut watermark));
    begin(&mut rotation, false);
    let reads = (1..2 * RECORDS_MAX).find(|_| {
        rotation.note_uncharged_step();
        rotation.done(|| RealTime::START);
        rotation.has_read(peer, &mut watermark)
    });
    assert_eq!(reads, Some(RECORDS_MAX));
}

proptest! {
    /// The flooders keep the socket from being empty, and a turn reads only a few records.
    #[test]
    fn a_watermark_on_a_shared_socket_is_reached_behind_all_earlier_records(
        flooders in 0..30_usize,
        earlier in 0..100_u64,
        cost in SLOW..50 * SLOW,
        turns_between_questions in 1..5,
    ) {
        let (mut world, mut watermark) = (World::new(CAPS), None);
        let (_, peer) = shared(&mut world, 1 + flooders);
        world.send(peer, earlier, 10, cost);
        let is_reached = (0..10_000).any(|_| {
            for _ in 0..turns_between_questions {
                world.turn();
                for flooder in (1..=flooders).map(|number| peer + number) {
                    world.send(flooder, 100 - world.unread(flooder) as u64, 10, cost);
                }
            }
            world.has_read(peer, &mut watermark)
        });
        prop_assert!(is_reached);
        prop_assert_eq!(world.unread(peer), 0);
    }
}
