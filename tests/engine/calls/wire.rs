//! The bytes of the extension for calls, from raw peers.

use std::time::Duration;

use wakeful::{Balancing, Endpoint};
use wakeful_testkit::mesh::kinds;
use wakeful_testkit::raw::{CHANNEL_REQUEST, PACK, REJECT, Raw, channel_send, head, pack};
use wakeful_testkit::{CHANNEL, Node, ms, s, until_lost};

use super::{Kind, Policy, await_tokens, peer};

const CANCEL: u8 = 12;
const TIMED_REQUEST: u8 = 52;
const CREDIT: &[u8] = &[2, 0, 0, 0, 8, 0, 1, 0, 0, 0, 1, 0, 0];
const CALLS: &[u8] = &[3, 0, 0, 0, 0];

fn timed(correlation: u64, millis: u32) -> Vec<u8> {
    head(TIMED_REQUEST, &[&correlation.to_be_bytes()[..], &millis.to_be_bytes(), b"\x06orders"].concat())
}

fn cancel(entries: &[u64]) -> Vec<u8> {
    head(CANCEL, &entries.iter().flat_map(|entry| entry.to_be_bytes()).collect::<Vec<_>>())
}

fn raw_server(extensions: &[&[u8]]) -> (Raw, Node) {
    let mut raw = Raw::server("raw");
    raw.admission.extensions = extensions.concat();
    let mut node = Kind::ClientServer.dial(
        Node::new(),
        "caller",
        std::slice::from_ref(&raw.endpoint),
        Balancing::default(),
    );
    assert!(raw.hello(&mut node).extensions.ends_with(&[CALLS, &[5, 0, 0, 0, 0]].concat()));
    raw.admit(&mut node);
    node.events();
    (raw, node)
}

fn raw_client(name: &str, extensions: &[&[u8]], at: &Endpoint, node: &mut Node) -> Raw {
    let mut raw = Raw::client(name, at);
    raw.admission.extensions = extensions.concat();
    raw.greet(node);
    node.events();
    raw
}

#[test]
fn a_request_carries_its_milliseconds_and_a_cancel_record_names_records() {
    let (mut raw, mut node) = raw_server(&[CREDIT, CALLS]);
    node.send("record 1");
    raw.wait(&mut node, PACK);
    let [_, endless] =
        [(Duration::from_micros(1_001), 2), (Duration::MAX, u32::MAX)].map(|(time, millis)| {
            let request = Kind::ClientServer.ask(&mut node, time);
            let frames = raw.wait(&mut node, PACK).frames;
            let correlation = u64::from_be_bytes(frames[0][17..25].try_into().unwrap());
            assert_eq!(frames, [pack(&[(timed(correlation, millis), &[b"?"])])]);
            request
        });
    node.engine.cancel(endless);
    let _ = node.pass(ms(2));
    assert_eq!(raw.wait(&mut node, CANCEL).frames, [cancel(&[2 * 2 + 1, 3 * 2])]);
}

#[test]
fn a_server_without_both_extensions_gets_plain_requests_and_may_send_no_message() {
    for extension in [CREDIT, CALLS] {
        let (mut raw, mut node) = raw_server(&[extension]);
        let request = Kind::ClientServer.ask(&mut node, s(1));
        node.flush();
        node.engine.cancel(request);
        raw.wait_for(&mut node, "a plain request", |seen| {
            seen.frames[0][if seen.command() == PACK { 15 } else { 3 }] == CHANNEL_REQUEST
        });
        raw.sync(&mut node);
        assert_eq!(raw.taken(CANCEL), []);
        node.events();
        raw.send(&channel_send(CHANNEL), &[b"!"]);
        until_lost(&mut [&mut node]);
        assert_eq!(kinds(&node.events()), ["protocol"]);
    }
}

#[test]
fn a_server_reads_times_and_cancellations_and_ignores_unknown_entries() {
    let (mut node, at) = Kind::ClientServer.serve(Node::new(), "server", 100, Policy::HandleAll);
    let mut raw = raw_client("raw", &[CREDIT, CALLS], &at, &mut node);
    raw.send(&cancel(&[0, 2 * 2, 2 * 2, 3 * 2 + 1, u64::MAX]), &[]);
    for (correlation, millis) in [(7, 250), (8, u32::MAX), (9, 250), (10, 0)] {
        raw.send(&timed(correlation, millis), &[b"?"]);
    }
    let expected = [(Some(ms(250)), false), (None, true), (Some(ms(0)), false), (Some(ms(0)), false)];
    for (token, expected) in await_tokens(&mut [&mut node], 4).iter().zip(expected) {
        let status = node.engine.request_status(token).unwrap();
        assert_eq!((status.time_left, status.is_cancelled), expected);
    }
    node.engine.send(&peer(&node, "raw"), &[b"!"]).unwrap();
    assert_eq!(raw.wait(&mut node, PACK).frames, [pack(&[(channel_send(CHANNEL), &[b"!"])])]);
}

#[test]
fn a_client_with_a_malformed_or_unagreed_record_is_lost_alone() {
    let (mut node, at) = Kind::ClientServer.serve(Node::new(), "server", 100, Policy::HandleAll);
    let (both, part) = (&[CREDIT, CALLS][..], Some(&b"?"[..]));
    let mut neighbour = raw_client("neighbour", both, &at, &mut node);
    for (name, extensions, record, part) in [
        ("no entry", both, cancel(&[]), None),
        ("a short entry", both, head(CANCEL, &[0; 7]), None),
        ("a byte too many", both, head(CANCEL, &[0; 9]), None),
        ("too many entries", both, cancel(&[2; 257]), None),
        ("a payload", both, cancel(&[2]), part),
        ("unagreed cancel", &[CREDIT], cancel(&[2]), None),
        ("unagreed time", &[CREDIT], timed(1, 1), part),
        ("no correlation", both, timed(0, 1), part),
        ("a short time", both, timed(1, 1)[..16].into(), part),
        ("no channel", both, timed(1, 1)[..17].into(), part),
        ("no payload", both, timed(1, 1), None),
    ] {
        let mut raw = raw_client(name, extensions, &at, &mut node);
        raw.send(&record, part.as_slice());
        raw.wait_for(&mut node, name, |seen| seen.command() == REJECT);
        neighbour.sync(&mut node);
        assert_eq!(kinds(&node.events()), ["protocol"], "{name}");
    }
}
