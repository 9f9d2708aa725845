//! Tests of the layer over a wire in memory, which takes and gives bytes in pieces of any size.

use std::io::IoSlice;

use proptest::prelude::*;

use super::{Layer, Side, Tls, TlsFailure, Wire, pem};
use crate::model::{self, Dice, Memory, with_seeds};

/// The sizes of a header, a record, a batch with and without its margin, and the largest read.
const SIZES: [usize; 8] = [1, 5, 22, 16 << 10, (16 << 10) + 22, 32 << 10, 34 << 10, (64 << 10) + 88];

struct End(Layer, Memory);

impl End {
    fn write(&mut self, bytes: &[u8]) -> usize {
        let (first, second) = bytes.split_at(bytes.len() / 3);
        self.0.write(&mut self.1, &[first, &[], second].map(IoSlice::new)).unwrap()
    }

    fn read(&mut self, most: usize) -> Option<Vec<u8>> {
        let mut into = vec![0; most];
        let bytes = self.0.read(&mut self.1, &mut into)?;
        Some(into[..bytes].to_vec())
    }
}

/// Returns a dialler and a listener after their handshake. In each step, each may write as many bytes as `room` says.
fn pair_with(mut room: impl FnMut() -> usize) -> [End; 2] {
    let (tls, [up, down]) = (model::tls(), Memory::pair());
    let mut ends = [(Side::Dialler { host: None, address: None }, up), (Side::Listener, down)]
        .map(|(side, wire)| End(tls.layer(side, 32 << 10).unwrap(), wire));
    let mut step_handshake = |End(layer, wire): &mut End| {
        wire.output().room = room();
        layer.step_handshake(wire).unwrap()
    };
    while ends.each_mut().map(&mut step_handshake) != [true; 2] {}
    ends
}

fn pair() -> [End; 2] {
    pair_with(|| usize::MAX)
}

/// Offers the next bytes of `rest` in slices of any size. Returns how many count as written.
fn offer(dice: &mut Dice, End(layer, wire): &mut End, mut rest: &[u8]) -> usize {
    let count = dice.pick(&[1, 1, 3, 70]);
    let mut take = |bytes: usize| {
        let taken;
        (taken, rest) = rest.split_at(bytes.min(rest.len()));
        taken
    };
    let slice = |_| IoSlice::new(take(dice.size(&SIZES)));
    let slices = (0..count).map(slice).collect::<Vec<_>>();
    let offered: usize = slices.iter().map(|slice| slice.len()).sum();
    let written = layer.write(wire, &slices).unwrap();
    assert!(written == offered || written < offered && wire.output().room == 0, "only a full socket refuses");
    assert!(offered == 0 || written < offered || !layer.has_output(), "nothing would write the rest");
    written
}

#[test]
fn what_counts_as_written_arrives_and_a_short_read_leaves_nothing() {
    with_seeds(30, |dice, _| {
        let mut ends = pair_with(|| dice.size(&[9, 2000]));
        // For each direction: its bytes, and how many of them were written and read.
        let mut streams = [(); 2].map(|()| (dice.text(300_000), 0, 0));
        for step in 0.. {
            let way = dice.below(2);
            let (text, written, read) = &mut streams[way];
            if dice.below(2) == 0 {
                ends[way].1.output().room = dice.size(&SIZES);
                *written += offer(dice, &mut ends[way], &text[*written..]);
            } else {
                let (to, asked) = (&mut ends[1 - way], dice.size(&SIZES).max(1));
                let bytes = to.read(asked).unwrap();
                assert!(text[*read..].starts_with(&bytes));
                assert!(bytes.len() == asked || to.0.holds_input() || to.read(1) == Some(vec![]));
                *read += bytes.len();
            }
            assert!(step < 10_000, "the stream makes no progress");
            if streams.iter().all(|(text, written, read)| [*written, *read] == [text.len(); 2]) {
                break;
            }
        }
    });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn no_content_of_a_block_panics(label in "(CERTIFICATE|EC PRIVATE KEY)", body in "M[A-Za-z0-9+/=\\\\\n -]{0,200}") {
        let text = format!("-----BEGIN {label}-----{body}-----END {label}-----");
        prop_assert!(Tls::new().certificate(&text, &text).is_err());
        prop_assert!(pem::read(&text.as_bytes()[..text.len() / 2], "key").is_err() || body.len() < 40);
    }
}

#[test]
fn plain_text_that_a_read_had_no_room_for_counts_as_input() {
    let [mut from, mut to] = pair();
    from.write(b"two words");
    assert_eq!((to.read(4), to.1.peek(), to.0.holds_input()), (Some(b"two ".to_vec()), Some(0), true));
    assert_eq!((to.read(9), to.0.holds_input()), (Some(b"words".to_vec()), false));
}

#[test]
fn a_read_of_tiny_records_stops_early_and_says_so() {
    let [mut from, mut to] = pair();
    for _ in 0..10_000 {
        from.write(b"x");
    }
    let mut received = to.read(1 << 18).unwrap().len();
    assert!(received < 3000);
    while to.0.holds_input() {
        received += to.read(1 << 18).unwrap().len();
    }
    assert_eq!(received, 10_000);
}

#[test]
fn the_text_before_an_end_or_a_changed_record_is_read_and_the_end_counts_as_input() {
    for failure in [None, Some(TlsFailure::Protocol)] {
        let [mut from, mut to] = pair();
        from.write(b"last");
        if failure.is_some() {
            from.write(b"changed");
            *to.1.input().bytes.back_mut().unwrap() ^= 1;
        } else {
            from.0.end_writing(&mut from.1);
        }
        assert_eq!((to.read(99), to.0.holds_input()), (Some(b"last".to_vec()), true));
        assert_eq!((to.read(99), to.0.failure()), (None, failure));
    }
}
