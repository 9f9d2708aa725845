//! The JSON lines that a node writes and `watch` reads. The form of a line is a contract.

pub mod counts;
pub mod objects;
#[cfg(test)]
mod tests;
pub mod words;

use std::fmt::Write;
use std::time::Instant;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use wakeful::{Completion, Event, Peer, PublisherInfo, Session};

use crate::output;
use crate::text::{is_unsafe, printable};
use counts::Counts;
use objects::{Certificate, Parts, Payload, Rid, Snapshot, Topic, Upgrade, ms};

#[derive(Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
#[rustfmt::skip]
pub enum Line<'a> {
    Listening { generation: Option<u64>, completion: Option<&'a str>, key: Option<String> },
    Admitted { #[serde(flatten)] tls: Option<Certificate> },
    Ready { #[serde(flatten)] tls: Option<Certificate> },
    State { state: String },
    Missed { asks: u8 },
    Lost { reason: String },
    Disconnected { reason: String, unhandled: u64 },
    Message { channel: Option<&'a str>, #[serde(flatten)] parts: Parts },
    Request { channel: Option<&'a str>, #[serde(flatten)] parts: Parts },
    Completed { outcome: String, #[serde(flatten)] parts: Parts },
    Refused { reason: String, attempt: u32 },
    Denied { keys_refused: u64, secrets_refused: u64, tls_failures: u64 },
    PublisherReady { #[serde(flatten)] tls: Option<Certificate> },
    PublisherLost { reason: String },
    Published { #[serde(flatten)] topic: Topic, #[serde(flatten)] parts: Parts, #[serde(skip_serializing_if = "Option::is_none")] number: Option<u64> },
    Gap { #[serde(flatten)] topic: Topic, missed: u64 },
    SessionOpened { #[serde(flatten)] tls: Option<Certificate>, #[serde(flatten)] upgrade: Option<Upgrade> },
    SessionMessage(Payload),
    SessionRequest(Payload),
    SessionClosed { reason: &'a str, text: &'a str },
    Names { notice: &'a str, text: String },
    Registry { notice: &'a str, text: String },
    PlainListening { endpoint: String },
    PlainService { connected: bool },
    PlainHungUp { endpoint: &'a str },
    Bridged(Counts),
    Reloaded,
    Untrusted { closed: usize },
    Stall { unwatched_ms: u64 },
    Snapshot(&'a Snapshot),
    Stopped { replies: usize, requests: usize, drain_complete: bool },
}

/// Whom a line is about.
#[derive(Serialize)]
#[serde(untagged)]
#[rustfmt::skip]
enum About<'a> {
    Peer { topology: &'a str, name: &'a str, #[serde(flatten)] rid: Rid },
    Endpoint { topology: &'a str, name: &'a str, endpoint: &'a str, #[serde(flatten)] rid: Rid },
    Session { topology: &'a str, name: &'a str, remote: String },
}

/// Writes to standard output: one JSON object per line, at once.
pub struct Lines {
    /// The kind of topology that the node belongs to.
    pub topology: &'static str,
    pub began: Instant,
    /// Whether records get no lines.
    pub is_quiet: bool,
    /// Why standard output takes no more lines.
    pub failure: Option<output::Failed>,
}

impl Lines {
    pub fn print(&mut self, line: Line<'_>) {
        self.write(None, line);
    }

    pub fn peer(&mut self, peer: &Peer, line: Line<'_>) {
        let (topology, name) = (self.topology, peer.topology().as_str());
        self.write(Some(About::Peer { topology, name, rid: Rid::of(Some(peer.rid())) }), line);
    }

    pub fn endpoint(&mut self, name: &str, endpoint: &str, rid: Option<&wakeful::Rid>, line: Line<'_>) {
        let (topology, rid) = (self.topology, Rid::of(rid));
        self.write(Some(About::Endpoint { topology, name, endpoint, rid }), line);
    }

    /// Writes a line about a publisher. It always has an endpoint. It has a RID only if a descriptor named
    /// it.
    pub fn publisher(&mut self, source: &PublisherInfo, line: Line<'_>) {
        self.endpoint(source.channel().as_str(), source.endpoint().as_str(), source.rid(), line);
    }

    pub fn session(&mut self, session: &Session, line: Line<'_>) {
        let (name, remote) = (session.channel().as_str(), session.remote_address().to_string());
        self.write(Some(About::Session { topology: self.topology, name, remote }), line);
    }

    fn write(&mut self, about: Option<About<'_>>, line: Line<'_>) {
        // A quiet host does not even build the lines of the other records.
        let is_record =
            matches!(line, Line::Completed { .. } | Line::SessionMessage(_) | Line::SessionRequest(_));
        if self.failure.is_none() && !(self.is_quiet && is_record) {
            let stamped = Stamped { at_ms: ms(self.began.elapsed()), about, line };
            self.failure = output::print(written(&stamped).as_bytes()).err();
        }
    }
}

#[derive(Serialize)]
#[rustfmt::skip]
struct Stamped<'a> { at_ms: u64, #[serde(flatten)] about: Option<About<'a>>, #[serde(flatten)] line: Line<'a> }

/// Returns how many copies of the event's record it can take to build its line. Four texts exist at once, and one of them grows by doubling.
pub fn copies_for_line(event: &Event<'_>) -> usize {
    let (Event::Message { parts, .. }
    | Event::Request { parts, .. }
    | Event::Published { parts, .. }
    | Event::Completed { outcome: Completion::Reply(parts), .. }) = event
    else {
        return 0;
    };
    let escaped_bytes = |byte: &u8| match byte {
        b'"' | b'\\' | b'\n' => 2,
        b' '..=b'~' => 1,
        0x80.. => 3,
        _ => 6,
    };
    let bytes: usize = parts.iter().map(<[u8]>::len).sum();
    let text_bytes: usize = parts.iter().flatten().map(escaped_bytes).sum();
    let base64_bytes = if parts.iter().all(|part| str::from_utf8(part).is_ok()) { 0 } else { bytes / 3 * 4 };
    (5 * (text_bytes + base64_bytes)).div_ceil(bytes.max(1))
}

/// Returns the value as a line with sorted keys. JSON itself escapes only the characters below U+0020.
pub fn written(value: &impl Serialize) -> String {
    let text = json!(value).to_string();
    let (mut line, mut done) = (String::with_capacity(text.len() + 1), 0);
    for (at, found) in text.match_indices(is_unsafe) {
        line.push_str(&text[done..at]);
        for unit in found.encode_utf16() {
            let _ = write!(line, "\\u{unit:04x}");
        }
        done = at + found.len();
    }
    line + &text[done..] + "\n"
}

/// What `watch` takes from a line of any version.
#[derive(Default, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
#[rustfmt::skip]
pub enum Heard {
    Listening { endpoint: String },
    Snapshot(Box<Snapshot>),
    Stopped,
    #[default] #[serde(other)] Other,
}

/// Reads a line that may be damaged. Returns its time, too.
pub fn read(mut line: Value) -> (Option<u64>, Heard) {
    tame(&mut line);
    (line["at_ms"].as_u64(), Heard::deserialize(line).unwrap_or_default())
}

/// Makes all texts printable. The bound keeps the arithmetic on a damaged line from overflowing.
fn tame(value: &mut Value) {
    match value {
        Value::String(text) => *text = printable(text),
        Value::Array(all) => {
            // One damaged entry must not spoil a list of objects.
            if all.iter().any(Value::is_object) {
                all.retain(Value::is_object);
            }
            all.iter_mut().for_each(tame);
        }
        Value::Object(all) => all.values_mut().for_each(tame),
        Value::Number(number) if number.as_u64() > Some(1 << 44) => *number = (1_u64 << 44).into(),
        _ => {}
    }
}
