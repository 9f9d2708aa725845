//! The bytes of the extension for calls, from raw peers.

use std::time::Duration;

use wakeful::{Balancing, Endpoint, OwnedEvent, Pressure, RequestId};
use wakeful_testkit::mesh::{count, kinds};
use wakeful_testkit::raw::{CHANNEL_REQUEST, PACK, REJECT, Raw, channel_send, head, pack};
use wakeful_testkit::{CHANNEL, Node, channel, ms, s, until_lost};

use super::{Kind, Policy, await_tokens, peer};

const CANCEL: u8 = 12;
const TIMED_REQUEST: u8 = 52;
const MORE: u8 = 15;
const STREAM_REQUEST: u8 = 53;
const PIECE: u8 = 54;
const STREAMS: &[u8] = &[8, 0, 0, 0, 0];
const CREDIT: &[u8] = &[2, 0, 0, 0, 8, 0, 1, 0, 0, 0, 1, 0, 0];
const CALLS: &[u8] = &[3, 0, 0, 0, 0];

fn timed(correlation: u64, millis: u32) -> Vec<u8> {
    head(TIMED_REQUEST, &[&correlation.to_be_bytes()[..], &millis.to_be_bytes(), b"\x06orders"].concat())
}

fn streamed(correlation: u64, millis: u32) -> Vec<u8> {
    head(STREAM_REQUEST, &timed(correlation, millis)[5..])
}

fn piece(correlation: u64) -> Vec<u8> {
    head(PIECE, &correlation.to_be_bytes())
}

fn more(position: u64, limit: u64) -> Vec<u8> {
    head(MORE, &[position.to_be_bytes(), limit.to_be_bytes()].concat())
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
    assert!(
        raw.hello(&mut node)
            .extensions
            .ends_with(&[CALLS, &[5, 0, 0, 0, 0], STREAMS, &[9, 0, 0, 0, 0]].concat())
    );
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
    let all = &[CREDIT, CALLS, STREAMS][..];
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
        ("unagreed stream", both, streamed(1, 1), part),
        ("unagreed limit", both, more(1, 1), None),
        ("no limit", all, head(MORE, &[]), None),
        ("a short limit", all, head(MORE, &[0; 15]), None),
        ("too many limits", all, head(MORE, &[0; 129 * 16]), None),
        ("a piece of a client", all, piece(1), part),
    ] {
        let mut raw = raw_client(name, extensions, &at, &mut node);
        raw.send(&record, part.as_slice());
        raw.wait_for(&mut node, name, |seen| seen.command() == REJECT);
        neighbour.sync(&mut node);
        assert_eq!(kinds(&node.events()), ["protocol"], "{name}");
    }
}

/// Makes a request, and returns its correlation.
fn correlation_of(raw: &mut Raw, node: &mut Node, is_streamed: bool) -> (RequestId, u64) {
    let request = if is_streamed {
        node.engine.request_stream(&channel(), &[b"?"], s(1)).unwrap()
    } else {
        Kind::ClientServer.ask(node, s(1))
    };
    let frames = raw.wait(node, PACK).frames;
    let correlation = u64::from_be_bytes(frames[0][17..25].try_into().unwrap());
    let expected = if is_streamed { streamed(correlation, 1_000) } else { timed(correlation, 1_000) };
    assert_eq!(frames, [pack(&[(expected, &[b"?"])])]);
    (request, correlation)
}

#[test]
fn a_caller_raises_the_limit_of_a_stream_and_loses_a_server_that_exceeds_it() {
    let (mut raw, mut node) = raw_server(&[CREDIT, CALLS, STREAMS]);
    let (request, correlation) = correlation_of(&mut raw, &mut node, true);
    let send = |raw: &mut Raw, node: &mut Node, pieces: usize| {
        for _ in 0..pieces {
            // With its head of 13 bytes, the 7 of a batch's entry and the charge of 32, it costs 16 KiB.
            raw.send(&piece(correlation), &[&[0; (16 << 10) - 52]]);
            raw.sync(node);
        }
    };
    send(&mut raw, &mut node, 2);
    assert_eq!(raw.wait(&mut node, MORE).frames, [more(1, (32 + 256) << 10)]);
    node.engine.set_stream_pressure(request, Pressure::Paused);
    send(&mut raw, &mut node, 16);
    raw.send(&piece(correlation), &[b"!"]);
    until_lost(&mut [&mut node]);
    let events = node.events();
    assert_eq!(count(&events, |event| matches!(event, OwnedEvent::Piece { .. })), 18);
    assert_eq!(kinds(&events).last(), Some(&"protocol"));
}

#[test]
fn a_piece_for_no_request_is_dropped_and_one_for_a_plain_request_is_an_error() {
    let (mut raw, mut node) = raw_server(&[CREDIT, CALLS, STREAMS]);
    let (_, correlation) = correlation_of(&mut raw, &mut node, false);
    raw.send(&piece(correlation + 1), &[b"!"]);
    raw.sync(&mut node);
    assert_eq!((node.events(), node.engine.snapshot().counters.late_replies), (vec![], 1));
    raw.send(&piece(correlation), &[b"!"]);
    until_lost(&mut [&mut node]);
    assert_eq!(count(&node.events(), |event| matches!(event, OwnedEvent::Piece { .. })), 0);
}
