//! The JSON lines that a node writes and `watch` reads. The form of a line is a contract.

pub mod counts;
pub mod json;
pub mod objects;
pub mod records;
#[cfg(test)]
mod tests;
pub mod words;

use std::io::{self, IsTerminal};
use std::time::Instant;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use wakeful::{Peer, PublisherInfo, Session};

use crate::output::{self, say};
use crate::text::{append_parts, printable};
use counts::Counts;
use objects::{Certificate, Rid, Snapshot, Topic, Upgrade, ms};
use records::{Record, Sender};

/// The lines of records are written when so many bytes wait, or else at the end of the turn. That mostly fits one page of a pipe.
/// With more, a slow reader would keep the node from its turns for longer.
const WAITING_BYTES_MAX: usize = 3 << 10;
/// The memory of a longer line is freed.
const KEPT_BYTES_MAX: usize = 1 << 20;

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
    Refused { reason: String, attempt: u32 },
    Denied { keys_refused: u64, secrets_refused: u64, tls_failures: u64 },
    PublisherReady { #[serde(flatten)] tls: Option<Certificate> },
    PublisherLost { reason: String },
    Gap { #[serde(flatten)] topic: Topic, missed: u64 },
    SessionOpened { #[serde(flatten)] tls: Option<Certificate>, #[serde(flatten)] upgrade: Option<Upgrade> },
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

impl Line<'_> {
    /// Returns whether it tells why records do not come. `Stopped` is the node's own stop.
    fn is_trouble(&self) -> bool {
        match self {
            Self::PublisherLost { reason } => reason != "Stopped",
            _ => matches!(self, Self::Refused { .. } | Self::Names { .. } | Self::Registry { .. }),
        }
    }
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

/// What the output shows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Form {
    All,
    NoRecords,
    /// Only the parts of published records. A terminal gets them printable.
    Payloads {
        is_terminal: bool,
    },
}

impl Form {
    pub fn payloads() -> Self {
        Self::Payloads { is_terminal: io::stdout().is_terminal() }
    }
}

/// Writes to standard output: one JSON object per line. Those of records wait for the end of the turn, and the others leave at once.
pub struct Lines {
    /// The kind of topology that the node belongs to.
    pub topology: &'static str,
    pub began: Instant,
    pub form: Form,
    /// Why standard output takes no more lines.
    pub failure: Option<output::Failed>,
    waiting: Vec<u8>,
    /// Whether this turn has answered a request.
    has_answered: bool,
}

impl Lines {
    pub fn new(topology: &'static str, form: Form) -> Self {
        Self {
            topology,
            began: Instant::now(),
            form,
            failure: None,
            waiting: Vec::new(),
            has_answered: false,
        }
    }

    /// Adds the line of a record, if records get any.
    pub fn record(&mut self, record: Record<'_>) {
        if self.form == Form::All {
            record.append_to(&mut self.waiting, ms(self.began.elapsed()), self.topology);
            self.flush_if_full();
        }
    }

    /// Adds a published record. One of a plain socket may have only a single frame, which is then its payload.
    pub fn published(&mut self, source: &PublisherInfo, topic: &[u8], parts: &[&[u8]], number: Option<u64>) {
        if let Form::Payloads { is_terminal } = self.form {
            let only = [topic];
            append_parts(&mut self.waiting, if parts.is_empty() { &only } else { parts }, b"\n", is_terminal);
            return self.flush_if_full();
        }
        let from = Sender { name: source.channel().as_str(), rid: source.rid() };
        self.record(Record::Published { from, endpoint: source.endpoint().as_str(), topic, number, parts });
    }

    pub fn gap(&mut self, source: &PublisherInfo, topic: &[u8], missed: u64) {
        if matches!(self.form, Form::Payloads { .. }) {
            self.flush();
            say!(
                "gap: {missed} missed in the topic \"{}\" from {}",
                String::from_utf8_lossy(topic),
                source.endpoint()
            );
        } else {
            self.publisher(source, Line::Gap { topic: Topic::of(topic), missed });
        }
    }

    fn flush_if_full(&mut self) {
        if self.waiting.len() >= WAITING_BYTES_MAX {
            self.flush();
        }
    }

    /// Writes the line of a turn's first request, so that a caller which has its reply finds that line. In a burst, lines share writes.
    pub fn flush_before_answer(&mut self) {
        if !std::mem::replace(&mut self.has_answered, true) {
            self.flush();
        }
    }

    pub fn end_turn(&mut self) {
        self.has_answered = false;
        self.flush();
    }

    pub fn flush(&mut self) {
        if self.failure.is_none() {
            self.failure = output::print(&self.waiting).err();
        }
        self.waiting.clear();
        self.waiting.shrink_to(KEPT_BYTES_MAX);
    }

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
        if !matches!(self.form, Form::Payloads { .. }) {
            Stamped { at_ms: ms(self.began.elapsed()), about, line }.append_to(&mut self.waiting);
            self.flush();
        } else if line.is_trouble() {
            let mut trouble = Vec::new();
            Stamped { at_ms: ms(self.began.elapsed()), about, line }.append_to(&mut trouble);
            self.flush();
            output::print_error(&trouble);
        }
    }
}

#[derive(Serialize)]
#[rustfmt::skip]
struct Stamped<'a> { at_ms: u64, #[serde(flatten)] about: Option<About<'a>>, #[serde(flatten)] line: Line<'a> }

impl Stamped<'_> {
    /// A `Value` sorts the keys.
    fn append_to(&self, out: &mut Vec<u8>) {
        json::append(out, &json!(self));
    }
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
