//! Tests of the layer over a wire in memory, which takes and gives bytes in pieces of any size.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::{IoSlice, Read};
use std::rc::Rc;

use proptest::prelude::*;

use super::{Layer, Side, Tls, TlsFailure, Wire, pem};

type Pipe = Rc<RefCell<VecDeque<u8>>>;

struct Memory {
    input: Pipe,
    output: Pipe,
    room: usize,
    is_ended: Cell<bool>,
}

impl Wire for Memory {
    fn read(&mut self, into: &mut [u8]) -> Option<usize> {
        let mut input = self.input.borrow_mut();
        input.make_contiguous();
        input.read(into).ok()
    }

    fn write_slices(&mut self, slices: &[IoSlice<'_>]) -> Option<usize> {
        let mut output = self.output.borrow_mut();
        let before = output.len();
        for slice in slices {
            let bytes = slice.len().min(self.room.saturating_sub(output.len()));
            output.extend(&slice[..bytes]);
        }
        Some(output.len() - before)
    }

    fn peek(&self) -> Option<usize> {
        Some(self.input.borrow().len().min(1))
    }

    fn end_reading(&self) {
        self.is_ended.set(true);
    }
}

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

/// Returns a dialler and a listener after their handshake, on a wire that holds `room` bytes in each direction.
fn pair(room: usize) -> [End; 2] {
    let own = rcgen::generate_simple_self_signed(["localhost".into()]).unwrap();
    let (chain, key) = (own.cert.pem(), own.signing_key.serialize_pem());
    let tls = Tls::new().certificate(&chain, key).unwrap().authorities(chain).unwrap();
    let (up, down) = (Pipe::default(), Pipe::default());
    let mut ends = [(Side::Dialler { host: None, address: None }, &down, &up), (Side::Listener, &up, &down)]
        .map(|(side, input, output)| {
            let wire =
                Memory { input: input.clone(), output: output.clone(), room, is_ended: Cell::new(false) };
            End(tls.layer(side, 32 << 10).unwrap(), wire)
        });
    while ends.each_mut().map(|End(layer, wire)| layer.shake(wire).unwrap()) != [true; 2] {}
    ends
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn what_counts_as_written_arrives_and_a_short_read_leaves_nothing(
        room in prop_oneof![100..2000_usize, 10_000..200_000_usize],
        steps in prop::collection::vec((1..70_000_usize, 1..40_000_usize), 1..12),
    ) {
        let [mut from, mut to] = pair(room);
        let text: Vec<u8> = (0..150_000_u32).map(|at| (at % 251) as u8).collect();
        let (mut written, mut received) = (0, Vec::new());
        for &(offered, asked) in steps.iter().cycle() {
            written += from.write(&text[written..text.len().min(written + offered)]);
            prop_assert!(written < text.len() || !from.0.has_output());
            let read = to.read(asked).unwrap();
            prop_assert!(read.len() == asked || to.0.holds_input() || to.read(1) == Some(vec![]));
            received.extend(read);
            if received.len() == text.len() {
                break;
            }
        }
        prop_assert!(received == text);
    }

    #[test]
    fn no_content_of_a_block_panics(label in "(CERTIFICATE|EC PRIVATE KEY)", body in "M[A-Za-z0-9+/=\\\\\n -]{0,200}") {
        let text = format!("-----BEGIN {label}-----{body}-----END {label}-----");
        prop_assert!(Tls::new().certificate(&text, &text).is_err());
        prop_assert!(pem::read(&text.as_bytes()[..text.len() / 2], "key").is_err() || body.len() < 40);
    }
}

#[test]
fn plain_text_that_a_read_had_no_room_for_counts_as_input() {
    let [mut from, mut to] = pair(1 << 20);
    from.write(b"two words");
    assert_eq!((to.read(4), to.1.peek(), to.0.holds_input()), (Some(b"two ".to_vec()), Some(0), true));
    assert_eq!((to.read(9), to.0.holds_input()), (Some(b"words".to_vec()), false));
}

#[test]
fn a_read_of_tiny_records_stops_early_and_says_so() {
    let [mut from, mut to] = pair(1 << 20);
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
fn the_text_before_an_end_or_a_changed_record_is_read_and_the_poller_hears_of_the_end() {
    for failure in [None, Some(TlsFailure::Protocol)] {
        let [mut from, mut to] = pair(1 << 20);
        from.write(b"last");
        if failure.is_some() {
            from.write(b"changed");
            *to.1.input.borrow_mut().back_mut().unwrap() ^= 1;
        } else {
            from.0.end_writing(&mut from.1);
        }
        assert_eq!((to.read(99), to.1.is_ended.get()), (Some(b"last".to_vec()), true));
        assert_eq!((to.read(99), to.0.failure()), (None, failure));
    }
}
