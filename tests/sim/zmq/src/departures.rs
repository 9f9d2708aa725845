//! Watches the payload that engines give to their sockets (docs/WIRE.md). The driver learns from it when a request
//! began to leave, and since when a connection is idle.

use std::collections::BTreeMap;

use crate::plain::{ENGINES_MAX, command};
use crate::world::{LinkIx, Process, Record, World};

const PACK: u8 = 7;
const PIECE: u8 = 9;
const LAST_CALL: u8 = 11;
const REQUESTS: [u8; 3] = [17, 19, 52];
/// The first record of a pack follows this many bytes.
const FIRST_AT: usize = 5;

/// What has left the engines. Frames leave in one order, and a *tick* is a place in that order.
#[derive(Debug, Default)]
pub struct Departures {
    /// The tick of the last frame.
    pub tick: u64,
    /// The tick at which each request began to leave, by its sender and the number at the start of its payload.
    pub requests: BTreeMap<(Process, u64), u64>,
    /// The tick of the last `lastCall` from one process to another.
    pub last_calls: BTreeMap<(Process, Process), u64>,
    /// The time of the last payload from one process to another.
    pub payload_at: BTreeMap<(Process, Process), u64>,
    /// The tick of the first piece of a request whose number follows in the next piece, by the end of its link.
    begun: BTreeMap<(LinkIx, usize), u64>,
}

/// Returns the head of a packed record, the size of its parts, and the bytes after the head.
fn cut(bytes: &[u8]) -> Option<(&[u8], usize, &[u8])> {
    let (&[high, low, parts], rest) = bytes.split_first_chunk()?;
    let (lengths, rest) = rest.split_at_checked(4 * usize::from(parts))?;
    let (head, rest) = rest.split_at_checked(u16::from_be_bytes([high, low]).into())?;
    let length = |bytes: &[u8]| bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
    Some((head, lengths.chunks(4).map(length).sum(), rest))
}

fn is_request(head: &[u8]) -> bool {
    command(head).is_some_and(|command| REQUESTS.contains(&command))
}

impl Departures {
    fn note_request(&mut self, from: Process, payload: &[u8], tick: u64) {
        self.requests.extend(payload.first_chunk().map(|number| ((from, u64::from_be_bytes(*number)), tick)));
    }
}

impl World {
    pub(crate) fn note_departure(&mut self, link: LinkIx, end: usize, record: &Record) {
        let (Some(ends), Some(kind)) = (self.links.get(&link).map(|it| &it.ends), command(&record[0])) else {
            return;
        };
        let (from, to, now) = (ends[end].process, ends[1 - end].process, self.now());
        if from >= ENGINES_MAX {
            return;
        }
        let left = &mut self.departures;
        left.tick += 1;
        let (tick, payload) = (left.tick, record.get(1).map_or(&[][..], Vec::as_slice));
        match kind {
            LAST_CALL => return left.last_calls.extend([((from, to), tick)]),
            PACK => {
                let mut rest = &record[0][FIRST_AT..];
                while let Some((head, bytes, parts)) = cut(rest) {
                    if is_request(head) {
                        left.note_request(from, parts, tick);
                    }
                    rest = &parts[bytes..];
                }
            }
            PIECE => match left.begun.remove(&(link, end)) {
                Some(began) => left.note_request(from, payload, began),
                None if cut(payload).is_some_and(|(head, ..)| is_request(head)) => {
                    left.begun.insert((link, end), tick);
                }
                None => {}
            },
            _ if is_request(&record[0]) => left.note_request(from, payload, tick),
            _ if record.len() == 1 => return,
            _ => {}
        }
        left.payload_at.insert((from, to), now);
    }
}
