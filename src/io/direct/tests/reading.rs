//! The read buffer, and the records that share it.

use std::collections::VecDeque;

use super::{connection, frame, frames};
use crate::collections::pool::Pool;
use crate::io::direct::input::{Filled, Input, ReadSizes, Unread};
use crate::io::stream::Stream;
use crate::io::{Inbound, Records};
use crate::model::{Dice, Memory, with_seeds};
use crate::wire::zmtp::Decoded;

const SIZES: [usize; 10] =
    [0, 255, 1040, 4 << 10, 16 << 10, 65 << 10, 260 << 10, 400_000, 700_000, 1040 << 10];
/// The buffers for handshakes, for records, and for the read after a gap.
const SIZES_MIN: [usize; 3] = [8 << 10, 256 << 10, 1 << 20];
const PING: &[u8] = b"\x04PING\0\0";

/// The head and the parts.
type Record = Vec<&'static [u8]>;

struct Reader {
    input: Input,
    pool: Pool,
    stream: Stream,
    wire: Memory,
    /// The whole stream, and how much of it is used up.
    bytes: Vec<u8>,
    used: usize,
    coming: VecDeque<Record>,
    pings: usize,
    /// The most bytes of one read.
    most: usize,
    records: Records,
    held: VecDeque<(Inbound, Record)>,
}

fn assert_is(inbound: &Inbound, record: &Record) {
    let received = inbound.content();
    assert!(std::iter::once(received.head).chain(received.parts).eq(record.iter().copied()));
}

impl Reader {
    /// Writes a stream of records with commands between their frames. None of it has arrived.
    fn new(dice: &mut Dice, seed: u64) -> Self {
        let [(mut peer, _), (stream, wire)] = connection(seed);
        let (mut bytes, mut coming, mut pings) = (Vec::new(), VecDeque::new(), 0);
        let sizes = &SIZES[..dice.pick(&[4, 6, 10, 10, 10])];
        while bytes.len() < 4 << 20 && coming.len() < 30 {
            let (head, parts) = (dice.text(5), dice.parts(sizes));
            for each in frames(head, &parts) {
                if dice.below(20) == 0 {
                    bytes.extend(frame(4, PING));
                    pings += 1;
                }
                bytes.extend(each);
            }
            coming.push_back([vec![head], parts].concat());
        }
        assert_eq!(peer.write(&bytes), Some(bytes.len()));
        let written = wire.input().bytes.len();
        wire.input().under_way = written;
        let (input, pool, records, held) = Default::default();
        Self {
            input,
            pool,
            stream,
            wire,
            bytes,
            used: 0,
            coming,
            pings,
            most: dice.pick(&[64 << 10, 1 << 20]),
            records,
            held,
        }
    }

    fn arrive(&mut self, bytes: usize) {
        let mut pipe = self.wire.input();
        if bytes.min(pipe.under_way) > 0 {
            pipe.under_way -= bytes.min(pipe.under_way);
            self.input.unread = Unread::Maybe;
        }
    }

    fn read(&mut self, needed: usize, size_min: usize) {
        if self.input.unread == Unread::Nothing {
            return;
        }
        let before = self.input.bytes().len();
        let sizes = ReadSizes { buffer_min: size_min, read_max: self.most };
        let filled = self.input.read(&mut self.stream, needed, sizes, &mut self.pool);
        assert_ne!(filled, Filled::Ended);
        // A message that has outgrown its buffer moves to a larger one before more is read.
        let may_move = before > 128 << 10 && needed > before && filled != Filled::Empty;
        assert!(may_move || (filled == Filled::Empty) == (self.input.bytes().len() == before));
        let is_emptied = self.wire.input().arrived() == 0 && !self.stream.holds_input();
        assert!(is_emptied || self.input.unread == Unread::Maybe, "the poller will not report this input");
    }

    /// Takes the next record or command, or reads for it. The last record stays, or is held, or is dropped.
    fn receive(&mut self, dice: &mut Dice) {
        match self.input.decode(u32::MAX).unwrap() {
            Decoded::Needs(needed) => {
                assert!(needed > self.input.bytes().len());
                self.read(needed, dice.pick(&SIZES_MIN[..2]));
            }
            Decoded::Command { body, used } => {
                assert_eq!(&self.input.bytes()[body], PING);
                self.input.consume(used, &mut self.pool);
                (self.used, self.pings) = (self.used + used, self.pings - 1);
            }
            Decoded::Message(message) => {
                let record = self.coming.pop_front().unwrap();
                self.input.hand_over(message, self.records.inbound.begin_framed(), &mut self.pool);
                self.used += message.encoded;
                assert_is(&self.records.inbound, &record);
                match dice.below(4) {
                    0 => self.held.push_back((self.records.take(&mut self.pool), record)),
                    1 => {}
                    _ => self.records.inbound.release(&mut self.pool),
                }
            }
        }
    }

    fn handle_held(&mut self) {
        if let Some((inbound, record)) = self.held.pop_front() {
            assert_is(&inbound, &record);
            self.records.give_back(inbound, &mut self.pool);
        }
    }
}

#[test]
fn the_read_buffer_has_the_unused_bytes_of_the_stream_under_any_cuts_sizes_and_calls() {
    with_seeds(60, |dice, seed| {
        let mut reader = Reader::new(dice, seed);
        for step in 0.. {
            match dice.below(24) {
                0..=2 => reader.arrive(dice.size(&SIZES)),
                // After a gap, a link reads ahead whether or not it has a whole record.
                3 | 4 => reader.read(1, SIZES_MIN[2]),
                5 => reader.read(dice.size(&SIZES), dice.pick(&SIZES_MIN)),
                6 => reader.input.shrink(&mut reader.pool),
                7 => reader.pool.trim(),
                8 => reader.handle_held(),
                _ => reader.receive(dice),
            }
            let unused = reader.input.bytes();
            assert!(reader.bytes[reader.used..].starts_with(unused));
            assert_eq!(reader.input.is_empty(), unused.is_empty(), "an idle link keeps no buffer");
            assert!(step < 10_000, "the input makes no progress");
            if reader.coming.is_empty() && reader.held.is_empty() {
                break;
            }
        }
        assert_eq!((reader.used, reader.pings), (reader.bytes.len(), 0));
        reader.wire.input().is_closed = true;
        let sizes = ReadSizes { buffer_min: SIZES_MIN[0], read_max: usize::MAX };
        assert_eq!(reader.input.read(&mut reader.stream, 1, sizes, &mut reader.pool), Filled::Ended);
    });
}
