//! Packs (WIRE.md): many application records in one frame, received from raw peers and sent to them.

mod bursts;
mod deferred;
mod received;
mod sent;

use wakeful::OwnedEvent;
use wakeful_testkit::CHANNEL;
use wakeful_testkit::raw::{Record, channel_send, pack};

/// The largest pack that an engine accepts, in bytes.
const TAKEN: usize = 16 << 10;

/// Builds a pack of `count` messages to the usual channel, numbered from `first`.
fn numbered(first: usize, count: usize) -> Vec<u8> {
    let texts: Vec<String> = (first..first + count).map(|number| number.to_string()).collect();
    let parts: Vec<[&[u8]; 1]> = texts.iter().map(|text| [text.as_bytes()]).collect();
    let records: Vec<Record<'_>> = parts.iter().map(|parts| (channel_send(CHANNEL), &parts[..])).collect();
    pack(&records)
}

/// Returns the application records among the events, as text.
fn heard(events: &[OwnedEvent]) -> Vec<String> {
    let text = |parts: &[Vec<u8>]| String::from_utf8_lossy(&parts.join(&b'|')).into_owned();
    let text = |event: &OwnedEvent| match event {
        OwnedEvent::Message { parts, .. } => Some(text(parts)),
        OwnedEvent::Request { parts, .. } => Some(format!("? {}", text(parts))),
        OwnedEvent::Replied { parts, .. } => Some(format!("! {}", text(parts))),
        OwnedEvent::Declined { reason, .. } => Some(format!("declined: {reason:?}")),
        _ => None,
    };
    events.iter().filter_map(text).collect()
}

fn numbers(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}
