//! The frames of sessions and of fanout.

use std::num::NonZeroU64;

use crate::emitted;
use wakeful::internal::parsers::numbered::{self, Content, STATUS_TOPIC, Source};
use wakeful::internal::parsers::session::{self, CloseReason, Kind, Packet};
use wakeful::internal::parsers::{
    BEACON_PAYLOAD, FanoutRecord, RESERVED_TOPIC, batch, classify, owned_packet,
};

const BYTES_MAX: u32 = 1024;
/// Where an envelope has its kind, and the mark in it.
const KIND_AT: usize = 2;
const AWAITED: u8 = 0x80;

pub fn seeds() -> Vec<Vec<u8>> {
    let source = Source { channel: 1, run: 2 };
    let packet = Packet::new("move", b"north").with_metadata(&[("a", b"1"), ("b", b"")]);
    vec![
        emitted(|out| session::emit(Kind::Request(NonZeroU64::MIN), &packet, out)),
        emitted(|out| session::emit(Kind::Response(NonZeroU64::MIN), &packet, out)),
        emitted(|out| session::emit(Kind::Control, &Packet::new(session::PING, b""), out)),
        // We never emit a correlation or a flow id.
        [&b"\0\x2d\0\0\0\0\xf2\x01\0\x18\x01n\x01c"[..], &[b'f'; 36], &[1]].concat(),
        emitted(|out| session::emit_closing(CloseReason::Drain, "bye", out)),
        emitted(|out| source.emit_counts(0, &[1, 2], out)),
        emitted(|out| source.emit_stopped(out)),
        emitted(|out| source.emit_missed(3, out)),
        emitted(|out| {
            source.begin_changed(out);
            out.extend_from_slice(b"\0\0\0\x04\0\0\0\0\0\0\0\x05\x01t");
        }),
        emitted(|out| {
            source.begin_at(None, out);
            batch::put(out, b"", &[b"one", b"two"]);
        }),
        emitted(|out| {
            source.begin_records(0, 1, out);
            batch::put(out, b"", &[b"one", b"two"]);
        }),
    ]
}

pub fn check(bytes: &[u8]) {
    frame(bytes);
    if let Some((reason, text)) = session::parse_closing(bytes) {
        assert_eq!(emitted(|out| session::emit_closing(reason, text, out)), bytes);
        let error = emitted(|out| session::emit_error("code", text, out));
        let message = if text.trim().is_empty() { "code" } else { text };
        assert_eq!(serde_json::from_slice::<serde_json::Value>(&error).unwrap()["message"], message);
    }
    envelope(b"topic", bytes);
    envelope(&[7; 256], bytes);
    envelope(&STATUS_TOPIC, bytes);
    assert_eq!(classify(&RESERVED_TOPIC, 2, Some(bytes)) == FanoutRecord::Beacon, bytes == BEACON_PAYLOAD);
}

fn frame(bytes: &[u8]) {
    let Ok(Some(frame)) = session::parse(bytes, BYTES_MAX) else { return };
    // TCP may cut a frame anywhere.
    for end in [6, frame.bytes / 2, frame.bytes - 1] {
        assert!(matches!(session::parse(&bytes[..end], BYTES_MAX), Ok(None)));
    }
    let bytes = emitted(|out| session::emit(frame.kind, &owned_packet(frame.packet).as_packet(), out));
    for packet in [frame.packet, owned_packet(frame.packet).as_packet()] {
        assert_eq!(session::frame_bytes(frame.kind, &packet), bytes.len());
        assert_eq!(emitted(|out| session::emit(frame.kind, &packet, out)), bytes);
    }
    let again = session::parse(&bytes, BYTES_MAX).unwrap().unwrap();
    let [before, after] = [frame, again].map(|session::Frame { kind, packet, .. }| {
        let metadata: Vec<_> = packet.metadata().collect();
        (kind, packet.name(), packet.payload(), packet.codec(), packet.is_compressed(), metadata)
    });
    assert_eq!(before, after);
}

fn envelope(name: &[u8], bytes: &[u8]) {
    let Ok((source, content)) = numbered::parse(name, bytes, BYTES_MAX as usize) else { return };
    let mut again = Vec::new();
    let copy_records = |count, again: &mut Vec<u8>| {
        let from = again.len();
        for _ in 0..count {
            let parts: Vec<_> = batch::cut(bytes, again.len()).unwrap().each_part().collect();
            batch::put(again, b"", &parts);
        }
        assert_eq!(again[from..], bytes[from..]);
    };
    match content {
        Content::Records { topic, first, count } => {
            assert!(first.checked_add(count.into()).is_some() && name.len() <= numbered::TOPIC_BYTES_MAX);
            source.begin_records(topic, first, &mut again);
            // The mark of a publisher that waits is no part of the content.
            again[KIND_AT] |= bytes[KIND_AT] & AWAITED;
            copy_records(count, &mut again);
        }
        Content::Unnumbered { count } => {
            source.begin_at(None, &mut again);
            copy_records(count, &mut again);
        }
        Content::Counts { topic, counts } => {
            let counts: Vec<_> =
                counts.chunks(8).map(|it| u64::from_be_bytes(it.try_into().unwrap())).collect();
            source.emit_counts(topic, &counts, &mut again);
        }
        Content::Changed(counts) => {
            source.begin_changed(&mut again);
            counts.for_each(|count| count.emit(&mut again));
        }
        Content::Missed(records) => source.emit_missed(records, &mut again),
        Content::Marker(marker) => source.emit_marker(marker, &mut again),
        Content::Dropped(list) => {
            source.begin_dropped(&mut again);
            list.for_each(|dropped| dropped.emit(&mut again));
        }
        Content::Stopped => source.emit_stopped(&mut again),
    }
    assert_eq!((numbered::parse(name, &again, 0), again.len()), (Ok((source, content)), bytes.len()));
    // A reader ignores the topic's index in the other kinds.
    if matches!(content, Content::Records { .. } | Content::Counts { .. } | Content::Marker(_)) {
        assert_eq!(again, bytes);
    }
}
