//! Batches: several application records in one frame (WIRE.md). This file writes a batch, checks it as a whole,
//! and reads its records in place.

use super::bytes::{DecodeError, Fault};
use super::record::head_of;
use super::record::{BODY_AT, PARTS_MAX, Record};

/// The first bytes of a batch: the head of a record with the batch's own command.
pub const BEGINNING: [u8; BODY_AT] = [0x5A, 0x4D, 1, 7, 0];
/// The bytes before each record: the length of its head, and the number of its parts. The length of each part
/// follows.
const PREFIX: usize = 3;
const PART_LENGTH: usize = 4;
/// The position of the command in a head.
const COMMAND_AT: usize = 3;
/// The lowest command of an application record. Only application records may be batched.
const FIRST_APPLICATION_COMMAND: u8 = 16;

const _: () = assert!(PARTS_MAX <= u8::MAX as usize);

/// A record inside a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Batched<'a> {
    /// The bytes that a plain record has in frame 0.
    pub head: &'a [u8],
    /// The lengths of the parts, four bytes each.
    pub lengths: &'a [u8],
    /// The parts, one after the other.
    pub parts: &'a [u8],
    /// The position of the next record, or the end of the frame after the last one.
    pub end: usize,
}

impl<'a> Batched<'a> {
    pub fn each_part(self) -> impl Iterator<Item = &'a [u8]> {
        let mut rest = self.parts;
        each_length(self.lengths).map(move |length| {
            let (part, others) = rest.split_at(length);
            rest = others;
            part
        })
    }
}

/// Returns whether a frame begins like a batch.
pub fn is_batch(frame: &[u8]) -> bool {
    frame.starts_with(&BEGINNING)
}

/// Returns how many records a frame has. A malformed batch counts as one.
pub(crate) fn records_in(head: &[u8]) -> u32 {
    is_batch(head).then(|| open(head, usize::MAX).ok()).flatten().map_or(1, |(_, records)| records)
}

/// Returns whether a head has the command of an application record.
#[inline]
pub(crate) fn is_application(head: &[u8]) -> bool {
    head.get(COMMAND_AT).is_some_and(|&command| command >= FIRST_APPLICATION_COMMAND)
}

/// The position of the first record in a batch.
pub const FIRST_AT: usize = BODY_AT;

/// Checks every length of a batch, and that it holds one or more application records. Returns the first, and
/// their number. The engine handles no record of a batch that fails this check.
#[inline]
pub fn open(frame: &[u8], bytes_max: usize) -> Result<(Batched<'_>, u32), DecodeError> {
    if frame.len() > bytes_max {
        return Err(Fault::HeadTooLong { bytes: frame.len() }.at(0));
    }
    if frame.len() == FIRST_AT {
        return Err(Fault::Empty { what: "pack" }.at(FIRST_AT));
    }
    let first = checked(frame, FIRST_AT)?;
    Ok((first, if first.end < frame.len() { count(frame)? } else { 1 }))
}

fn count(frame: &[u8]) -> Result<u32, DecodeError> {
    let (mut at, mut records) = (FIRST_AT, 0);
    while at < frame.len() {
        let length = checked(frame, at)?.end - at;
        let alike = count_alike(&frame[at..], length);
        (at, records) = (at + alike * length, records + alike as u32);
    }
    Ok(records)
}

/// Returns the bytes and the number of the first `records` that fit into `room`, if each takes `extra` beyond its bytes.
pub(crate) fn fitting(records: &[u8], mut room: usize, extra: usize) -> (usize, u32) {
    let (mut at, mut count) = (0, 0);
    while let Some(length) = cut(records, at).map(|it| it.end - at).filter(|length| length + extra <= room) {
        let mut alike = count_alike(&records[at..][..room.min(records.len() - at)], length);
        if alike * (length + extra) > room {
            alike = room / (length + extra);
        }
        room -= alike * (length + extra);
        (at, count) = (at + alike * length, count + alike as u32);
    }
    (at, count)
}

/// Returns how many `records` in a row have the lengths and the command of the first, which takes `length` bytes. Those of
/// one part often do, and need not be parsed.
#[inline]
fn count_alike(records: &[u8], length: usize) -> usize {
    let Some(usual @ [_, _, 1, ..]) =
        records[..length].first_chunk::<{ PREFIX + PART_LENGTH + COMMAND_AT + 1 }>()
    else {
        return 1;
    };
    let is_alike = |next: &&[u8]| next[..8] == usual[..8] && next[usual.len() - 1] == usual[usual.len() - 1];
    1 + records[length..].chunks_exact(length).take_while(is_alike).count()
}

/// Returns the application record that begins at `at`.
#[inline]
fn checked(frame: &[u8], at: usize) -> Result<Batched<'_>, DecodeError> {
    let record = cut(frame, at).ok_or_else(|| Fault::Truncated { what: "packed record" }.at(at))?;
    match record.head.get(COMMAND_AT) {
        None => Err(Fault::Truncated { what: "packed head" }.at(at)),
        Some(&command) if command < FIRST_APPLICATION_COMMAND => Err(Fault::Command { command }.at(at)),
        Some(_) => Ok(record),
    }
}

/// Returns the record that begins at `at`, or `None` if the frame ends before the record does.
#[inline]
pub fn cut(frame: &[u8], at: usize) -> Option<Batched<'_>> {
    let (&[head_high, head_low, parts], rest) = frame.get(at..)?.split_first_chunk::<PREFIX>()?;
    let head_length = usize::from(u16::from_be_bytes([head_high, head_low]));
    let (lengths, rest) = rest.split_at_checked(PART_LENGTH * usize::from(parts))?;
    let (head, rest) = rest.split_at_checked(head_length)?;
    let bytes = match <[u8; PART_LENGTH]>::try_from(lengths) {
        Ok(length) => u32::from_be_bytes(length) as usize,
        Err(_) => each_length(lengths).try_fold(0, usize::checked_add)?,
    };
    let (parts, rest) = rest.split_at_checked(bytes)?;
    Some(Batched { head, lengths, parts, end: frame.len() - rest.len() })
}

/// Returns the first record of `records` and the bytes behind it, if it has one part and a head of this length.
#[inline]
pub(crate) fn cut_single(records: &[u8], head_length: usize) -> Option<(Batched<'_>, &[u8])> {
    let (front @ &[high, low, 1, a, b, c, d], rest) =
        records.split_first_chunk::<{ PREFIX + PART_LENGTH }>()?
    else {
        return None;
    };
    let (head, rest) =
        rest.split_at_checked(head_length).filter(|_| [high, low] == (head_length as u16).to_be_bytes())?;
    let (parts, rest) = rest.split_at_checked(u32::from_be_bytes([a, b, c, d]) as usize)?;
    Some((Batched { head, lengths: &front[PREFIX..], parts, end: records.len() - rest.len() }, rest))
}

/// Returns the lengths of a batched record's parts.
#[inline]
pub(crate) fn each_length(lengths: &[u8]) -> impl ExactSizeIterator<Item = usize> + '_ {
    lengths.as_chunks::<PART_LENGTH>().0.iter().map(|&length| u32::from_be_bytes(length) as usize)
}

/// Returns the length of a batched record's first part, and the bytes with the lengths of the other parts.
#[inline]
pub(crate) fn split_length(lengths: &[u8]) -> Option<(usize, &[u8])> {
    let (length, others) = lengths.split_first_chunk::<PART_LENGTH>()?;
    Some((u32::from_be_bytes(*length) as usize, others))
}

/// Returns how many bytes a record takes in a batch. `bytes` is the size of its head and parts together.
pub const fn batched_bytes(bytes: usize, parts: usize) -> usize {
    PREFIX + PART_LENGTH * parts + bytes
}

/// Appends a record to a batch. An empty buffer becomes a new batch. The caller has checked that the record
/// fits and may be batched.
#[inline]
pub fn put(batch: &mut Vec<u8>, head: &[u8], parts: &[&[u8]]) {
    debug_assert!(u16::try_from(head.len()).is_ok() && parts.len() <= PARTS_MAX);
    if batch.is_empty() {
        batch.extend_from_slice(&BEGINNING);
    }
    put_lengths(batch, head.len(), parts);
    batch.extend_from_slice(head);
    for part in parts {
        batch.extend_from_slice(part);
    }
}

/// Appends a record without a head, as an envelope has them.
#[inline(always)]
pub(crate) fn put_headless(envelope: &mut Vec<u8>, parts: &[&[u8]]) {
    put_lengths(envelope, 0, parts);
    for part in parts {
        envelope.extend_from_slice(part);
    }
}

/// Appends a record to a batch that has begun. Unlike [`put`], it writes the head in place.
#[inline(always)]
pub(crate) fn put_record(batch: &mut Vec<u8>, record: &Record<'_>, parts: &[&[u8]]) {
    if let (Record::ChannelSend { channel }, [part]) = (record, parts) {
        // Each append checks the capacity, and bursts consist of this record.
        let mut front = [channel.as_bytes().len() as u8; PREFIX + PART_LENGTH + BODY_AT + 1];
        front[..PREFIX + PART_LENGTH].copy_from_slice(&single_lengths(record.head_bytes(), part));
        front[PREFIX + PART_LENGTH..][..BODY_AT].copy_from_slice(&head_of(record.command()));
        batch.extend_from_slice(&front);
        batch.extend_from_slice(channel.as_bytes());
    } else {
        put_lengths(batch, record.head_bytes(), parts);
        record.emit(batch);
    }
    for part in parts {
        batch.extend_from_slice(part);
    }
}

/// The bytes before the part of a batched message of one part, for a series of messages with the same head.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Preamble {
    /// A copy of a fixed size needs no call of `memcpy`.
    padded: [u8; PREAMBLE_BYTES_MAX],
    len: u8,
}

/// Leaves 35 bytes for the name of a channel.
const PREAMBLE_BYTES_MAX: usize = 48;

impl Preamble {
    /// Returns `None` if the record is no message, or its head is too long.
    pub(crate) fn of(message: &Record<'_>) -> Option<Self> {
        let mut padded = [0; PREAMBLE_BYTES_MAX];
        let len = batched_bytes(message.head_bytes(), 1);
        let (lengths, head) = padded.get_mut(..len)?.split_at_mut(PREFIX + PART_LENGTH);
        lengths.copy_from_slice(&single_lengths(head.len(), &[]));
        head[..BODY_AT].copy_from_slice(&head_of(message.command()));
        match message {
            Record::NodeSend => {}
            Record::ChannelSend { channel } => {
                head[BODY_AT] = channel.as_bytes().len() as u8;
                head[BODY_AT + 1..].copy_from_slice(channel.as_bytes());
            }
            _ => return None,
        }
        Some(Self { padded, len: len as u8 })
    }

    #[inline(always)]
    pub(crate) fn len(&self) -> usize {
        self.len.into()
    }

    /// Appends the message with this part to a batch that has begun.
    #[inline(always)]
    pub(crate) fn put_with(&self, batch: &mut Vec<u8>, part: &[u8]) {
        let at = batch.len();
        batch.extend_from_slice(&self.padded);
        if let Some(preamble) = batch.last_chunk_mut::<PREAMBLE_BYTES_MAX>() {
            preamble[PREFIX..][..PART_LENGTH].copy_from_slice(&(part.len() as u32).to_be_bytes());
        }
        batch.truncate(at + self.len());
        batch.extend_from_slice(part);
    }
}

#[inline(always)]
fn put_lengths(batch: &mut Vec<u8>, head: usize, parts: &[&[u8]]) {
    if let [part] = parts {
        return batch.extend_from_slice(&single_lengths(head, part));
    }
    let [high, low] = (head as u16).to_be_bytes();
    batch.extend_from_slice(&[high, low, parts.len() as u8]);
    for part in parts {
        batch.extend_from_slice(&(part.len() as u32).to_be_bytes());
    }
}

#[inline]
fn single_lengths(head: usize, part: &[u8]) -> [u8; PREFIX + PART_LENGTH] {
    let ([high, low], [a, b, c, d]) = ((head as u16).to_be_bytes(), (part.len() as u32).to_be_bytes());
    [high, low, 1, a, b, c, d]
}

/// Reads the preamble of a batched record: exactly the bytes before its parts. Returns the head,
/// the number of parts, and their size together.
pub fn read_preamble(bytes: &[u8]) -> Option<(&[u8], usize, usize)> {
    let (&[high, low, parts], rest) = bytes.split_first_chunk::<PREFIX>()?;
    let (lengths, head) = rest.split_at_checked(PART_LENGTH * usize::from(parts))?;
    let size = each_length(lengths).try_fold(0, usize::checked_add)?;
    (head.len() == usize::from(u16::from_be_bytes([high, low]))).then_some((head, parts.into(), size))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn check(frame: &[u8], bytes_max: usize) -> Result<u32, DecodeError> {
        open(frame, bytes_max).map(|(_, records)| records)
    }
    use crate::wire::Record;

    type Written = (Vec<u8>, Vec<Vec<u8>>);

    fn batch_of(records: &[Written]) -> Vec<u8> {
        let mut batch = Vec::new();
        for (head, parts) in records {
            let parts: Vec<&[u8]> = parts.iter().map(Vec::as_slice).collect();
            let before = batch.len().max(FIRST_AT);
            put(&mut batch, head, &parts);
            let bytes = head.len() + parts.iter().map(|part| part.len()).sum::<usize>();
            assert_eq!(batch.len() - before, batched_bytes(bytes, parts.len()));
        }
        batch
    }

    fn read(frame: &[u8]) -> Vec<Written> {
        let (mut at, mut records) = (FIRST_AT, Vec::new());
        while at < frame.len() {
            let record = cut(frame, at).unwrap();
            let mut rest = record.parts;
            let parts = each_length(record.lengths).map(|length| {
                let (part, left) = rest.split_at(length);
                rest = left;
                part.to_vec()
            });
            records.push((record.head.to_vec(), parts.collect()));
            assert!(record.end > at && rest.is_empty());
            at = record.end;
        }
        records
    }

    fn message(parts: &[&[u8]]) -> Written {
        (vec![0x5A, 0x4D, 1, 16, 0], parts.iter().map(|part| part.to_vec()).collect())
    }

    /// The example of WIRE.md.
    #[test]
    fn a_batch_has_the_bytes_of_the_example_in_the_wire_format() {
        let batch = batch_of(&[message(&[b"hi"]), message(&[b"", b"yo"])]);
        let expected = [
            &[0x5A, 0x4D, 1, 7, 0][..],
            &[0, 5, 1, 0, 0, 0, 2, 0x5A, 0x4D, 1, 16, 0, b'h', b'i'],
            &[0, 5, 2, 0, 0, 0, 0, 0, 0, 0, 2, 0x5A, 0x4D, 1, 16, 0, b'y', b'o'],
        ];
        assert_eq!(batch, expected.concat());
    }

    #[test]
    fn only_a_frame_with_the_batches_own_command_is_a_batch() {
        let batch = batch_of(&[message(&[b"hi"])]);
        assert!(is_batch(&batch) && is_batch(&batch[..FIRST_AT]));
        assert!(!is_batch(&batch[..FIRST_AT - 1]) && !is_batch(&message(&[]).0));
    }

    #[test]
    fn invalid_batches_are_refused() {
        let batch = batch_of(&[message(&[b"hi"]), message(&[b"yo"])]);
        let max = usize::MAX;
        assert_eq!(check(&batch, batch.len()), Ok(2));
        assert!(check(&batch, batch.len() - 1).is_err(), "the pack is larger than announced");
        assert!(check(&batch[..FIRST_AT], max).is_err(), "the pack is empty");
        for end in FIRST_AT + 1..batch.len() {
            let whole = end == FIRST_AT + batched_bytes(7, 1);
            assert_eq!(check(&batch[..end], max).is_ok(), whole, "cut at {end}");
        }
        for command in 0..16 {
            let control = (vec![0x5A, 0x4D, 1, command, 0], vec![]);
            assert!(
                check(&batch_of(&[message(&[b"hi"]), control]), max).is_err(),
                "command {command} in a pack"
            );
        }
        assert_eq!(check(&batch_of(&vec![message(&[b"hi"]); 1_000]), max), Ok(1_000));
        let short = (vec![0x5A, 0x4D, 1], vec![]);
        assert!(check(&batch_of(&[short]), max).is_err(), "the head has no command");
        let mut lying = batch_of(&[message(&[b"hi"])]);
        lying[FIRST_AT + 3..FIRST_AT + 7].fill(0xFF);
        assert!(check(&lying, max).is_err(), "the part claims to have 4 GiB");
        assert!(Record::parse(&batch, 0).is_err(), "a pack must not parse as a record");
    }

    #[test]
    fn the_length_of_a_part_has_four_bytes() {
        let lengths = [0, 1, 2, 3, 0, 0, 0, 7];
        assert_eq!(each_length(&lengths).collect::<Vec<_>>(), [0x0001_0203, 7]);
        assert_eq!(split_length(&lengths), Some((0x0001_0203, &lengths[4..])));
        assert_eq!(split_length(&[]), None);
    }

    proptest! {
        #[test]
        fn the_records_that_fit_are_those_that_a_sum_of_their_sizes_finds(
            runs in prop::collection::vec((1..20_usize, 0..3_usize, 0..40_usize), 1..6),
            room in 0..3_000_usize,
            extra in prop::sample::select(&[0, 32][..]),
        ) {
            let run = |&(count, parts, bytes): &_| vec![(vec![0x5A, 0x4D, 1, 16, 0], vec![vec![1; bytes]; parts]); count];
            let records: Vec<Written> = runs.iter().flat_map(run).collect();
            let mut expected = (0, 0);
            for (count, record) in (1..).zip(records.chunks(1)) {
                let bytes = expected.0 + batch_of(record).len() - FIRST_AT;
                if bytes + count * extra > room {
                    break;
                }
                expected = (bytes, count as u32);
            }
            prop_assert_eq!(fitting(&batch_of(&records)[FIRST_AT..], room, extra), expected);
        }

        #[test]
        fn batched_records_are_read_back_unchanged(
            records in prop::collection::vec(
                (
                    prop::collection::vec(any::<u8>(), 0..300),
                    prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 0..5),
                ),
                1..20,
            ),
        ) {
            let records: Vec<Written> = records
                .into_iter()
                .map(|(body, parts)| ([&[0x5A, 0x4D, 1, 18, 0][..], &body].concat(), parts))
                .collect();
            let batch = batch_of(&records);
            prop_assert_eq!(check(&batch, batch.len()), Ok(records.len() as u32));
            prop_assert_eq!(read(&batch), records);
        }

        #[test]
        fn any_bytes_fail_the_batch_check_or_can_be_read(
            bytes in prop::collection::vec(prop_oneof![3 => Just(0_u8), 1 => 0..20_u8, 1 => any::<u8>()], 0..200),
        ) {
            let frame = [&BEGINNING[..], &bytes].concat();
            if check(&frame, frame.len()).is_ok() {
                prop_assert!(!read(&frame).is_empty());
            }
        }
    }
}
