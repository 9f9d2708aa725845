//! The frames of ClientServer and RouteMesh: records, admissions, batches and fragments. What parses must emit the same
//! bytes again.

use std::time::Duration;

use crate::{accepted, emitted};
use wakeful::internal::parsers::calls::{self, GivenUp};
use wakeful::internal::parsers::credit::{self, Terms};
use wakeful::internal::parsers::streams::More;
use wakeful::internal::parsers::{
    Admission, AdmissionChange, Assembly, KeptAdmission, Pool, Record, batch, limit, reject_reason,
};

const HELLO: &[u8] =
    b"ZM\x01\x01\0\x01\x01\0\x01\x01m\x01r\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\x01s\
    \0\x0ftcp://[::1%2]:7\0\x07ipc://a\0\0\0\0\0\x02\x01a\0\x01\x01b\0\x02\
    \0\0\0\x16\x01\0\0\0\x04\0\0\x40\0\x02\0\0\0\x08\0\x01\0\0\0\x01\0\0";

pub fn seeds() -> Vec<Vec<u8>> {
    let head = |command, body| [&[b'Z', b'M', 1, command, 0], &[1; 32][..body]].concat();
    let batched = emitted(|out| (0..2).for_each(|_| batch::put(out, &head(16, 0), &[b"one", b""])));
    let short =
        emitted(|out| [&head(16, 0)[..], b"", b""].iter().for_each(|it| batch::put(out, it, &[b"one"])));
    let heads = (0..32).flat_map(|command| [0, 2, 4, 8, 9, 10, 14, 16, 32].map(|body| head(command, body)));
    heads.chain([HELLO.into(), batched[batch::FIRST_AT..].into(), batched, short]).collect()
}

pub fn check(frame: &[u8]) {
    for parts in [0, 1, 256] {
        record(frame, parts);
    }
    if batch::is_batch(frame) {
        batched(frame);
    }
    fragments(frame);
}

fn record(head: &[u8], parts: usize) {
    let _ = reject_reason(head, parts);
    let Some(record) = accepted(Record::parse(head, parts)) else { return };
    assert_eq!(emitted(|out| record.emit(out)), head);
    assert_eq!(credit::is_charged(head), record.carries_payload() || record == Record::Fragment);
    assert!(!record.carries_payload() || record.head_bytes() == head.len());
    match record {
        Record::Hello(body) | Record::Admit(body) | Record::Update(body) => admission(body),
        Record::Cancel(body) => {
            assert_eq!(GivenUp::each(body).flat_map(GivenUp::to_bytes).collect::<Vec<_>>(), body)
        }
        Record::More(body) => assert_eq!(More::each(body).flat_map(More::to_bytes).collect::<Vec<_>>(), body),
        Record::ChannelSend { channel } => assert_eq!(Record::channel_of(head), Some(channel)),
        Record::TimedRequest { millis, .. } => {
            assert_eq!(
                calls::time_left(millis).map(Duration::from_nanos).map_or(u32::MAX, calls::millis),
                millis
            );
        }
        _ => {}
    }
}

fn admission(read: Admission<'_>) {
    let kept = KeptAdmission::new(&read);
    assert_eq!(kept.read().updates(&read), Ok(AdmissionChange::Repeated));
    assert_eq!(kept.completion().is_some(), read.completion().is_some());
    assert!(read.channels().is_sorted_by(|one, next| one.0 < next.0));
    assert!(read.extensions().is_sorted_by(|one, next| one.0 < next.0));
    if read.completion().is_some()
        && let Some((id, bytes)) = limit::announce(read.max_message())
    {
        assert!(read.extensions().any(|each| each == (id, &bytes)));
    }
    if let Some(terms) = Terms::announced(read.extensions()) {
        assert!(read.extensions().any(|(_, bytes)| bytes == terms.to_bytes()));
    }
    let Ok(Record::Hello(earlier)) = Record::parse(HELLO, 0) else { panic!("the seed is no hello") };
    if accepted(read.updates(&earlier)).is_some() {
        assert!(read.rid() == earlier.rid() && read.revision() >= earlier.revision());
    }
}

/// A batch must measure what its records take in full, and hold the same records if it is cut in the middle.
fn batched(frame: &[u8]) {
    let Some((_, all)) = accepted(batch::open(frame, 4096)) else { return };
    let full = in_full(frame);
    assert_eq!(batch::open(&full, usize::MAX).unwrap().1, all);
    assert_eq!(all.bytes as usize, full.len() - batch::FIRST_AT);

    let half = all.bytes as usize / 2;
    let (first, next) =
        batch::fitting(frame, batch::Place::of_full(batch::FIRST_AT), half, |_, batched| batched);
    let mut cut = frame.to_vec();
    let at = batch::restore_head(&mut cut, next);
    let rest = in_full(&[&batch::BEGINNING, &cut[at..]].concat());
    assert_eq!(rest[batch::FIRST_AT..], full[batch::FIRST_AT + first.bytes as usize..]);
}

/// Checks each record of a valid batch, and returns that batch without short records.
fn in_full(frame: &[u8]) -> Vec<u8> {
    let (mut again, mut full, mut head) = (batch::BEGINNING.to_vec(), Vec::new(), &[][..]);
    while again.len() < frame.len() {
        let one = batch::cut(frame, again.len()).unwrap();
        let parts: Vec<_> = one.each_part().collect();
        head = if one.head.is_empty() { head } else { one.head };
        record(head, parts.len());
        batch::put(&mut again, one.head, &parts);
        batch::put(&mut full, head, &parts);
    }
    assert_eq!(again, frame);
    full
}

/// Sends the bytes as a preamble and fragments. The assembly must be complete exactly when it holds one record.
fn fragments(bytes: &[u8]) -> Option<()> {
    let &[high, low, parts] = bytes.first_chunk()?;
    let length = batch::batched_bytes(u16::from_be_bytes([high, low]).into(), parts.into());
    assert_eq!(batch::read_preamble(bytes).is_some(), length == bytes.len());
    let (preamble, rest) = bytes.split_at_checked(length)?;
    let pool = &mut Pool::default();
    let mut assembly = Assembly::begin(preamble, batch::read_preamble(preamble).unwrap().2, false, pool);
    let is_whole = rest.split_inclusive(|byte| *byte == 0).all(|fragment| assembly.add(fragment, pool))
        && assembly.is_complete();
    assert_eq!(is_whole, batch::cut(bytes, 0).is_some_and(|one| one.end == bytes.len()));
    assert!(!is_whole || assembly.into_bytes(pool) == bytes);
    Some(())
}
