//! Plays shares with a pacing, in which the socket always has input unless a test says otherwise.

use super::Action::{Deliver, Read, Wait};
use super::*;

const NO_POSITIONS: Option<(u64, u64)> = None;

fn at(millis: u64) -> RealTime {
    RealTime::START.plus(Duration::from_millis(millis))
}

/// The host is back at 1,000 ms, from an absence of 400 ms. So a refill lasts until 1,100 ms, and a backlog until 1,400 ms.
fn absence() -> Absence {
    Absence::of(Duration::from_millis(400), at(1_000))
}

/// Plays one step of a share in which a record waits, and returns what it did.
fn step(pacing: &mut Pacing, millis: u64) -> Action {
    let action = pacing.advance(Fill::Some, at(millis).as_clock());
    match action {
        Read => pacing.note_record(at(millis).as_clock()),
        Deliver => pacing.note_delivery(false),
        Wait => {}
    }
    action
}

fn share(pacing: &mut Pacing, millis: u64, is_full: bool, unread: Option<(u64, u64)>) -> Action {
    pacing.begin_share(absence(), at(millis), || is_full, || unread.map(|(start, end)| start..end));
    step(pacing, millis)
}

#[test]
fn an_empty_socket_delivers_all_that_waits_but_only_within_its_share() {
    let mut pacing = Pacing::default();
    assert_eq!(step(&mut pacing, 0), Read);
    pacing.note_empty_socket(true, at(0));
    assert_eq!([0, 0].map(|now| step(&mut pacing, now)), [Deliver; 2]);
    assert_eq!(pacing.advance(Fill::Empty, at(0).as_clock()), Read);
    pacing.begin_share(Absence::default(), at(1), || false, || None);
    assert_eq!(step(&mut pacing, 1), Read);
}

#[test]
fn endless_input_is_read_and_flushed_by_turns() {
    let mut pacing = Pacing::default();
    let actions = [0, 19, 20, 39, 40, 59, 60].map(|now| step(&mut pacing, now));
    assert_eq!(actions, [Read, Read, Deliver, Deliver, Read, Read, Deliver]);
    pacing.note_delivery(true);
    assert_eq!(step(&mut pacing, 61), Read);
}

#[test]
fn too_many_topics_are_delivered_in_any_state() {
    let mut pacing = Pacing::default();
    assert_eq!([1_000, 1_050].map(|now| share(&mut pacing, now, true, NO_POSITIONS)), [Read; 2]);
    assert_eq!(pacing.advance(Fill::Overfull, at(1_050).as_clock()), Deliver);
}

#[test]
fn only_a_full_socket_puts_the_flush_off_for_a_refill() {
    for (is_full, expected) in [(true, [Read, Read, Read, Deliver]), (false, [Read, Deliver, Read, Read])] {
        let mut pacing = Pacing::default();
        assert_eq!(
            [1_000, 1_020, 1_099, 1_100].map(|now| share(&mut pacing, now, is_full, NO_POSITIONS)),
            expected
        );
    }
}

#[test]
fn in_a_refill_an_empty_socket_is_awaited_until_5_ms_after_a_part_of_a_record() {
    let mut pacing = Pacing::default();
    let actions = [(1_000, true), (1_004, false), (1_005, false), (1_006, true)].map(|(now, is_arriving)| {
        share(&mut pacing, now, true, NO_POSITIONS);
        pacing.note_empty_socket(is_arriving, at(now));
        step(&mut pacing, now)
    });
    // The first delivery ends the refill.
    assert_eq!(actions, [Wait, Wait, Deliver, Deliver]);
}

#[test]
fn a_record_that_was_read_before_an_absence_waits_for_no_refill() {
    let mut pacing = Pacing::default();
    assert_eq!(step(&mut pacing, 600), Read);
    assert_eq!(share(&mut pacing, 1_000, true, NO_POSITIONS), Deliver);
}

#[test]
fn a_backlog_is_worked_off_while_it_shrinks_but_no_longer_than_the_absence() {
    for (now, unread, expected) in
        [(1_399, (400, 1_200), Read), (1_399, (399, 1_200), Deliver), (1_400, (900, 1_000), Deliver)]
    {
        let mut pacing = Pacing::default();
        assert_eq!(share(&mut pacing, 1_000, false, Some((0, 1_000))), Read);
        assert_eq!(share(&mut pacing, 1_050, false, Some((100, 1_010))), Read);
        assert_eq!(pacing.state, State::WorkingOff);
        assert_eq!(share(&mut pacing, now, false, Some(unread)), expected);
    }
}

#[test]
fn a_short_absence_leaves_a_backlog_the_time_of_a_long_one() {
    let mut pacing = Pacing::default();
    share(&mut pacing, 1_000, false, Some((0, 1_000)));
    pacing.begin_share(Absence::of(STALE_INPUT_GAP, at(1_100)), at(1_100), || false, || Some(0..2_000));
    assert_eq!(pacing.backlog.map(|it| (it.found, it.until)), Some((0..2_000, at(1_400))));
}

#[test]
fn the_backlog_of_another_socket_puts_no_flush_off() {
    let mut pacing = Pacing::default();
    share(&mut pacing, 1_000, false, Some((0, 1_000)));
    assert_eq!(share(&mut pacing, 1_050, false, Some((100, 1_000))), Read);
    pacing.forget_socket();
    assert_eq!(step(&mut pacing, 1_050), Deliver);
}
