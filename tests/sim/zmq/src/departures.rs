//! Watches the payload between engines (docs/WIRE.md). The driver learns from it when a request began to leave, since
//! when a connection is idle, and how many calls an engine has read.

use std::collections::BTreeMap;

use crate::plain::{ENGINES_MAX, command};
use crate::world::{LinkIx, Process, Record, World};

const PACK: u8 = 7;
const PIECE: u8 = 9;
const LAST_CALL: u8 = 11;
const MESSAGES: [u8; 2] = [16, 18];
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
    /// How many messages and requests of engines each process has read, or begun to read.
    pub calls_read: BTreeMap<Process, u64>,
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

/// Returns the head of each record in a pack, and the bytes from its first part on.
fn unpack(pack: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut rest = &pack[FIRST_AT..];
    std::iter::from_fn(move || {
        let (head, bytes, parts) = cut(rest)?;
        rest = &parts[bytes..];
        Some((head, parts))
    })
}

fn is_call(head: &[u8]) -> bool {
    is_request(head) || command(head).is_some_and(|command| MESSAGES.contains(&command))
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
                let requests = unpack(&record[0]).filter(|(head, _)| is_request(head));
                requests.for_each(|(_, parts)| left.note_request(from, parts, tick));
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

    pub(crate) fn note_arrival(&mut self, link: LinkIx, end: usize, record: &Record) {
        let Some(ends) = self.links.get(&link).map(|it| &it.ends) else { return };
        let calls = match command(&record[0]) {
            _ if ends[1 - end].process >= ENGINES_MAX => return,
            Some(PACK) => unpack(&record[0]).filter(|(head, _)| is_call(head)).count(),
            Some(PIECE) => cut(&record[1]).is_some_and(|(head, ..)| is_call(head)).into(),
            _ => is_call(&record[0]).into(),
        };
        *self.departures.calls_read.entry(ends[end].process).or_default() += calls as u64;
    }
}
