//! The lines of records. They are frequent, so each is written without a copy or a sort, with its fields in the order of their names.

use std::net::SocketAddr;

use wakeful::{Completion, Event, Packet, Rid};

use super::json::Object;

/// Who has sent a record, and in which channel or mesh.
#[derive(Clone, Copy)]
pub struct Sender<'a> {
    pub name: &'a str,
    pub rid: Option<&'a Rid>,
}

#[derive(Clone, Copy)]
#[rustfmt::skip]
pub enum Record<'a> {
    /// A `message` or a `request`.
    Call { event: &'static str, from: Sender<'a>, channel: Option<&'a str>, parts: &'a [&'a [u8]] },
    Completed { outcome: &'a str, parts: &'a [&'a [u8]] },
    Published { from: Sender<'a>, endpoint: &'a str, topic: &'a [u8], number: Option<u64>, parts: &'a [&'a [u8]] },
    /// A `session_message` or a `session_request`.
    Packet { event: &'static str, name: &'a str, remote: SocketAddr, packet: Packet<'a> },
}

impl Record<'_> {
    pub fn append_to(self, out: &mut Vec<u8>, at_ms: u64, topology: &str) {
        let mut line = Object::begin(out);
        line.value("at_ms", &at_ms);
        match self {
            Self::Call { event, from, channel, parts } => {
                line.text("channel", channel);
                line.text("event", Some(event));
                line.text("name", Some(from.name));
                line.texts("parts", parts);
                line.text("rid", from.rid.map(Rid::as_bytes));
            }
            Self::Completed { outcome, parts } => {
                line.text("event", Some("completed"));
                line.text("outcome", Some(outcome));
                line.texts("parts", parts);
                return line.end();
            }
            Self::Published { from, endpoint, topic, number, parts } => {
                line.text("endpoint", Some(endpoint));
                line.text("event", Some("published"));
                line.text("name", Some(from.name));
                number.inspect(|number| line.value("number", number));
                line.texts("parts", parts);
                line.text("rid", from.rid.map(Rid::as_bytes));
                line.text("topic", Some(topic));
            }
            Self::Packet { event, name, remote, packet } => {
                line.text("event", Some(event));
                line.text("name", Some(name));
                line.text("packet", Some(packet.name()));
                line.text("payload", Some(packet.payload()));
                line.value("remote", &remote);
            }
        }
        line.text("topology", Some(topology));
        line.end();
    }
}

/// Returns how many copies of the event's record it can take to build its line. The line grows by doubling, beside its old buffer
/// and the text of a part that is no UTF-8.
pub fn copies_for_line(event: &Event<'_>) -> usize {
    /// The most that a small record can need. It is not worth a closer look.
    const SMALL: (usize, usize) = (64 << 10, 4 * 8);
    let (Event::Message { parts, .. }
    | Event::Request { parts, .. }
    | Event::Published { parts, .. }
    | Event::Piece { parts, .. }
    | Event::Completed { outcome: Completion::Reply(parts), .. }) = event
    else {
        return 0;
    };
    let bytes: usize = parts.iter().map(<[u8]>::len).sum();
    if bytes <= SMALL.0 {
        return SMALL.1;
    }
    let escaped_bytes = |byte: &u8| match byte {
        b'"' | b'\\' | b'\n' => 2,
        b' '..=b'~' => 1,
        0x80.. => 3,
        _ => 6,
    };
    let text_bytes: usize = parts.iter().flatten().map(escaped_bytes).sum();
    let base64_bytes = if parts.iter().all(|part| str::from_utf8(part).is_ok()) { 0 } else { bytes / 3 * 4 };
    (4 * (text_bytes + base64_bytes)).div_ceil(bytes)
}
