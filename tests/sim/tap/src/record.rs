//! Reads the records of docs/WIRE.md, as far as the checks need them.

use crate::{ENGINES_MAX, Process};

pub(crate) const HELLO: u8 = 1;
pub(crate) const ADMIT: u8 = 2;
pub(crate) const PROBE: u8 = 5;
pub(crate) const ACK: u8 = 6;
pub(crate) const PACK: u8 = 7;
pub(crate) const PIECE: u8 = 9;
pub(crate) const LAST_CALL: u8 = 11;
const REPLY: u8 = 20;
const MESSAGES: [u8; 2] = [16, 18];
const REQUESTS: [u8; 4] = [17, 19, 52, 53];
/// The first record of a pack follows this many bytes, and that of a numbered envelope the second.
const FIRST_AT: usize = 5;
const NUMBERED_AT: usize = 27;

/// What a record means to its reader.
#[derive(Debug, Clone, Copy, Default)]
pub struct Gist {
    pub(crate) is_published: bool,
    pub(crate) is_probe: bool,
    /// Whether it is the hello or admit of a completion lane.
    pub(crate) opens_completion: bool,
    pub(crate) ack: Option<u64>,
    /// How many messages and requests of an engine it has, or begins.
    pub(crate) calls: u64,
    /// The number at the start of its last reply or published record.
    pub number: Option<u64>,
}

impl Gist {
    pub fn of(from: Process, record: &[impl AsRef<[u8]>], is_published: bool) -> Self {
        let head = record[0].as_ref();
        let calls = match command(head) {
            _ if from >= ENGINES_MAX => 0,
            Some(PACK) => unpack(head).filter(|(head, _)| is_call(head)).count(),
            Some(PIECE) => cut(record[1].as_ref()).is_some_and(|(head, ..)| is_call(head)).into(),
            _ => is_call(head).into(),
        };
        let number_in = |payload: &[u8]| payload.first_chunk().copied().map(u64::from_be_bytes);
        let payload = record.get(1).map_or(&[][..], AsRef::as_ref);
        let number = match (head, payload) {
            _ if from >= ENGINES_MAX => None,
            ([_], [0x5A, 0x4E, 1, ..]) => records_in(payload.get(NUMBERED_AT..).unwrap_or_default())
                .filter_map(|it| number_in(it.1))
                .last(),
            _ if command(head) == Some(PACK) => {
                unpack(head).filter(|it| command(it.0) == Some(REPLY)).filter_map(|it| number_in(it.1)).last()
            }
            _ => {
                number_in(payload).filter(|_| is_published && head.len() == 1 || command(head) == Some(REPLY))
            }
        };
        Self {
            number,
            is_published,
            is_probe: command(head) == Some(PROBE),
            opens_completion: matches!(command(head), Some(HELLO | ADMIT)) && head.get(6) == Some(&2),
            ack: id_in(record, ACK),
            calls: calls as u64,
        }
    }
}

pub(crate) fn command(frame: &[u8]) -> Option<u8> {
    frame.strip_prefix(&[0x5A, 0x4D, 1])?.first().copied()
}

/// Returns the id in a record, if the record has this command.
pub(crate) fn id_in(record: &[impl AsRef<[u8]>], command: u8) -> Option<u64> {
    let [frame] = record else { return None };
    let id = frame.as_ref().strip_prefix(&[0x5A, 0x4D, 1, command])?.get(1..9)?;
    Some(u64::from_be_bytes(id.try_into().ok()?))
}

/// Returns the head of a packed record, the size of its parts, and the bytes after the head.
pub(crate) fn cut(bytes: &[u8]) -> Option<(&[u8], usize, &[u8])> {
    let (&[high, low, parts], rest) = bytes.split_first_chunk()?;
    let (lengths, rest) = rest.split_at_checked(4 * usize::from(parts))?;
    let (head, rest) = rest.split_at_checked(u16::from_be_bytes([high, low]).into())?;
    let length = |bytes: &[u8]| bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
    Some((head, lengths.chunks(4).map(length).sum(), rest))
}

/// Returns the head of each packed record, and the bytes of its parts.
pub(crate) fn records_in(mut rest: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    std::iter::from_fn(move || {
        let (head, bytes, parts) = cut(rest)?;
        rest = &parts[bytes..];
        Some((head, &parts[..bytes]))
    })
}

pub(crate) fn unpack(pack: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    records_in(&pack[FIRST_AT..])
}

/// Returns how many application records a message of a publisher has. The hosts' topics have one byte, and none of
/// their payloads begins like an envelope.
pub(crate) fn published_in(message: &[&[u8]]) -> u64 {
    match message {
        // A fuzzer may have cut the envelope short.
        [[_], envelope @ [0x5A, 0x4E, 1, ..]] => {
            records_in(envelope.get(NUMBERED_AT..).unwrap_or_default()).count() as u64
        }
        [[_], ..] => 1,
        _ => 0,
    }
}

fn is_call(head: &[u8]) -> bool {
    is_request(head) || command(head).is_some_and(|command| MESSAGES.contains(&command))
}

pub(crate) fn is_request(head: &[u8]) -> bool {
    command(head).is_some_and(|command| REQUESTS.contains(&command))
}
