//! Packs (WIRE.md): many application records in one frame, received from raw peers with credit and sent to them.

mod bursts;
mod deferred;
mod received;
mod sent;

use wakeful::{Endpoint, OwnedEvent};
use wakeful_testkit::mesh::plain;
use wakeful_testkit::raw::{PACK, Raw, RawNode, Record, channel_send, credit, host, pack};
use wakeful_testkit::{CHANNEL, Node};

/// The largest pack that the raw peers of these tests accept, in bytes.
const TAKEN: u32 = 16 << 10;

/// Creates an engine's client that is ready at a raw server, which offers these extensions.
fn client_of(extensions: Vec<u8>) -> (Raw, Node) {
    let mut raw = Raw::server("raw");
    raw.admission.extensions = extensions;
    let mut node = Node::client("client", &raw.endpoint);
    raw.hello(&mut node);
    raw.admit(&mut node);
    node.events();
    raw.seen.clear();
    (raw, node)
}

/// Creates a raw client with credit that is ready at an engine's server.
fn join(name: &str, at: &Endpoint, node: &mut Node) -> Raw {
    let mut raw = Raw::client(name, at);
    raw.admission.extensions = credit(TAKEN);
    raw.greet(node);
    node.events();
    raw.seen.clear();
    raw
}

/// Creates an engine's server, and a raw client with credit that is ready there.
fn server_of_raw() -> (Raw, Node) {
    let (mut node, at) = Node::server("server");
    (join("raw", &at, &mut node), node)
}

/// Creates a raw mesh node with credit that has dialled an engine's node.
fn dialling_node() -> (RawNode, Node) {
    let (mut node, at) = Node::listens(host("node"));
    let mut raw = RawNode::dialling("raw", &at);
    raw.admission.extensions = credit(TAKEN);
    raw.open(&mut node);
    node.events();
    (raw, node)
}

/// Creates a raw mesh node with credit that an engine's node has dialled.
fn listening_node() -> (RawNode, Node) {
    let mut raw = RawNode::listening("raw");
    raw.admission.extensions = credit(TAKEN);
    let (mut node, _) = Node::join(plain("node").peer(raw.at()));
    raw.admit(&mut node);
    node.events();
    (raw, node)
}

fn be(bytes: &[u8]) -> usize {
    bytes.iter().fold(0, |number, &byte| number << 8 | usize::from(byte))
}

/// Decodes a pack by hand: the head and the parts of each record.
fn unpack(frame: &[u8]) -> Vec<(Vec<u8>, Vec<Vec<u8>>)> {
    assert_eq!(frame[..5], [0x5A, 0x4D, 1, PACK, 0]);
    let mut left = &frame[5..];
    let mut take = |count: usize| {
        let (taken, rest) = left.split_at(count);
        left = rest;
        taken
    };
    let mut records = Vec::new();
    let mut at = 5;
    while at < frame.len() {
        let (head, parts) = (be(take(2)), be(take(1)));
        let lengths: Vec<usize> = (0..parts).map(|_| be(take(4))).collect();
        let head = take(head).to_vec();
        let parts: Vec<Vec<u8>> = lengths.iter().map(|length| take(*length).to_vec()).collect();
        at += 3 + 4 * parts.len() + head.len() + parts.iter().map(Vec::len).sum::<usize>();
        records.push((head, parts));
    }
    records
}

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
