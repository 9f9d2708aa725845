//! Batches and plain records that are handled in part, held, or copied together.

use std::collections::VecDeque;
use std::sync::Arc;

use super::frames;
use crate::collections::pool::Pool;
use crate::io::Walk;
use crate::io::{Inbound, Records};
use crate::model::{Dice, with_seeds};
use crate::wire::batch;
use crate::wire::zmtp::{Decoded, Decoder};

const HEAD: &[u8] = &[0x5A, 0x4D, 1, 16, 0];
const SIZES: [usize; 6] = [0, 20, 20, 255, 4 << 10, 8 << 10];

type Parts = Vec<&'static [u8]>;

/// Puts a plain record or a batch into a read buffer, and returns its records.
fn receive(dice: &mut Dice, pool: &mut Pool, into: &mut Inbound) -> Vec<Parts> {
    let batched = dice.pick(&[0, 0, 1, 2, 9]);
    let records = (0..batched.max(1)).map(|_| dice.parts(&SIZES)).collect::<Vec<_>>();
    let mut frame = Vec::new();
    for parts in &records {
        let is_short = !frame.is_empty() && dice.below(3) > 0;
        batch::put(&mut frame, if is_short { &[] } else { HEAD }, parts);
    }
    let bytes = if batched == 0 { frames(HEAD, &records[0]) } else { frames(&frame, &[]) }.concat();
    let at = dice.size(&SIZES);
    let mut buffer = pool.take_read(at + bytes.len()).unwrap();
    Arc::get_mut(&mut buffer).unwrap()[at..][..bytes.len()].copy_from_slice(&bytes);
    let Ok(Decoded::Message(message)) = Decoder::default().next(&bytes, u32::MAX) else { panic!() };
    into.begin_framed().share(&buffer, at, message, pool);
    pool.give_back_read(buffer);
    let rest = into.as_batch().and_then(|frame| Walk::of_batch(frame, usize::MAX)).map(|walk| walk.rest());
    assert_eq!(rest.map(|rest| into.keep(rest)).is_some(), batched > 0);
    records
}

/// Handles at most this many records, and keeps the rest. Returns whether there is one.
fn handle(inbound: &mut Inbound, most: usize, expected: &mut VecDeque<Parts>) -> bool {
    let left = inbound.left();
    let size = |parts: &Parts| {
        batch::batched_bytes(HEAD.len() + parts.iter().map(|it| it.len()).sum::<usize>(), parts.len())
    };
    assert_eq!(left.bytes as usize, expected.iter().take(left.records as usize).map(size).sum::<usize>());
    let mut walk = inbound.walk();
    for handled in 1..=most {
        let (record, parts) = (walk.record(), expected.pop_front().unwrap());
        assert!(
            record.head == HEAD
                && *record.parts.slices() == parts
                && record.parts.get(0) == parts.first().copied()
        );
        if !walk.go_on() {
            assert_eq!(handled, left.records as usize);
            return false;
        }
    }
    if most > 0 {
        inbound.keep(walk.rest());
    }
    true
}

/// A buffer of its own would stay as a spare for each sender, which no later copy fits.
#[test]
fn of_the_large_batches_that_begin_a_hold_only_one_stays_whole() {
    with_seeds(5, |dice, _| {
        let mut pool = Pool::default();
        let mut batches = [(); 3].map(|()| Inbound::default());
        for batch in &mut batches {
            while receive(dice, &mut pool, batch).len() < 2
                || !(8 << 10..120 << 10).contains(&batch.left().bytes)
            {}
        }
        assert_eq!(
            batches.each_ref().map(|batch| batch.is_worth_copying(true, &mut pool)),
            [false, true, true]
        );
    });
}

#[test]
fn held_records_stay_whole_and_in_order_wherever_a_batch_is_left_or_copied() {
    with_seeds(20, |dice, _| {
        let (mut pool, mut records) = (Pool::default(), Records::default());
        let (mut held, mut expected) = (VecDeque::<Inbound>::new(), VecDeque::new());
        for step in 0..200 {
            if step < 100 && dice.below(2) == 0 {
                expected.extend(receive(dice, &mut pool, &mut records.inbound));
                if held.is_empty() && !handle(&mut records.inbound, dice.below(3), &mut expected) {
                    continue;
                }
                if dice.below(4) == 0 || !records.inbound.is_worth_copying(held.is_empty(), &mut pool) {
                    held.push_back(records.take(&mut pool));
                    continue;
                }
                let mut left = records.inbound.left().records;
                left -=
                    held.back_mut().map_or(0, |last| last.append(&mut records.inbound, &mut pool).records);
                while left > 0 {
                    held.push_back(records.copy(&mut pool));
                    left -= held.back().unwrap().left().records;
                }
            } else if let Some(first) = held.front_mut()
                && !handle(first, if step < 100 { dice.below(12) } else { usize::MAX }, &mut expected)
            {
                records.give_back(held.pop_front().unwrap(), &mut pool);
            }
        }
        assert!(held.is_empty() && expected.is_empty());
    });
}
