//! The bytes of a numbered channel, from raw peers.

use std::io::Write;
use std::net::TcpStream;

use wakeful::TOPICS_MAX;
use wakeful_testkit::fanout::WithQueue;
use wakeful_testkit::raw::Raw;
use wakeful_testkit::{Node, s, until, zmtp};

use super::{broadcast, hear, publish_together, publisher, subscribe, subscriber};

const BEACON: [&[u8]; 2] = [b"\x01ZLF1", b"ZF\x01\x01"];
pub(super) const STATUS: &[u8] = b"\x01ZLF1N";
/// The low half of the FNV-1a hash of the channel's name.
const CHANNEL_ID: [u8; 4] = [0x50, 0xBE, 0x8B, 0x4C];
const RUN: [u8; 8] = [7; 8];

fn envelope(kind: u8, topic: u32, body: &[u8]) -> Vec<u8> {
    [&[b'Z', b'N', kind][..], &CHANNEL_ID, &RUN, &topic.to_be_bytes(), body].concat()
}

pub(super) fn records(topic: u32, first: u64, texts: &[&str]) -> Vec<u8> {
    let mut bytes = envelope(1, topic, &first.to_be_bytes());
    for text in texts {
        bytes.extend([&[0, 0, 1][..], &(text.len() as u32).to_be_bytes(), text.as_bytes()].concat());
    }
    bytes
}

pub(super) fn counts(counts: &[u64]) -> Vec<u8> {
    envelope(2, 0, &counts.iter().flat_map(|count| count.to_be_bytes()).collect::<Vec<_>>())
}

pub(super) fn marker(change: u32) -> Vec<u8> {
    envelope(2, 2 * change, &[])
}

/// Returns the entry of an envelope of kind 4.
fn dropped(topic: u32, first: u64, name: &str) -> Vec<u8> {
    [&topic.to_be_bytes()[..], &first.to_be_bytes(), &[name.len() as u8], name.as_bytes()].concat()
}

/// A publisher over plain TCP. It ignores filters, so a test decides what is on its way.
pub(super) struct RawPublisher(pub(super) TcpStream);

impl RawPublisher {
    pub(super) fn send(&self, topic: &[u8], parts: &[&[u8]]) {
        (&self.0).write_all(&zmtp::record(&[&[topic], parts].concat())).unwrap();
    }
}

/// Returns a raw publisher, and its ready subscriber of "t" and "mark".
pub(super) fn raw_pair() -> (RawPublisher, Node) {
    raw_pair_of(subscriber(true).filter(b"mark"))
}

pub(super) fn raw_pair_of(subscriber: wakeful::Subscriber) -> (RawPublisher, Node) {
    let (raw, mut sink) = silent_raw_pair(subscriber.numbered());
    raw.send(STATUS, &[&counts(&[])]);
    hear(&mut sink, &["ready"]);
    (raw, sink)
}

/// Returns a raw publisher that has sent only its handshake, and its subscriber.
pub(super) fn silent_raw_pair(subscriber: wakeful::Subscriber) -> (RawPublisher, Node) {
    let (listener, at) = wakeful_testkit::mute();
    listener.set_nonblocking(true).unwrap();
    let (mut sink, mut accepted) = (subscribe(subscriber, &at), None);
    until(&mut [&mut sink], "the dial", |_| {
        accepted = listener.accept().ok();
        accepted.is_some()
    });
    let mut raw = RawPublisher(accepted.unwrap().0);
    raw.0.set_nodelay(true).unwrap();
    zmtp::shake_hands_with(&mut sink, &mut raw.0, "PUB", b"").unwrap();
    (raw, sink)
}

#[test]
fn a_plain_sub_sees_shared_frames_counts_the_usual_beacon_and_the_stop() {
    let (mut source, at) = broadcast(publisher(true).numbered());
    let mut raw = Raw::subscriber(&at);
    until(&mut [&mut source], "a first frame", |nodes| {
        let _ = nodes[0].pass(s(5));
        raw.poll();
        !raw.seen.is_empty()
    });
    // libzmq may report the subscriber only after that frame, and the publisher then greets it.
    wakeful_testkit::pass_all(&mut [&mut source], s(5), s(1));
    publish_together(&mut source, [("t", "a"), ("t", "b"), ("u", "c"), ("t", "d")]);
    let _ = source.pass(s(5));
    source.engine.stop(&mut source.inbox);
    until(&mut [&mut source], "the stop", |_| {
        raw.poll();
        raw.seen.last().unwrap().frames[1][2] == 3
    });
    let mut seen: Vec<_> =
        raw.seen.drain(..).map(|seen| seen.frames).skip_while(|frames| frames[0] != b"t").collect();
    let run = seen[0][1][7..15].to_vec();
    for bytes in seen.iter_mut().filter_map(|frames| frames[1].get_mut(7..15)) {
        assert_eq!(bytes, run);
        bytes.copy_from_slice(&RUN);
    }
    seen.retain(|frames| frames[1] != counts(&[]));
    let expected: [[&[u8]; 2]; 7] = [
        [b"t", &records(0, 0, &["a", "b"])],
        [b"u", &records(1, 0, &["c"])],
        [b"t", &records(0, 2, &["d"])],
        [STATUS, &counts(&[3, 1])],
        BEACON,
        [STATUS, &counts(&[3, 1])],
        [STATUS, &envelope(3, 0, &[])],
    ];
    assert_eq!(seen, expected);
}

#[test]
fn a_subscriber_reports_each_gap_once_and_drops_repeated_records() {
    let (raw, mut sink) = raw_pair();
    for (first, texts) in [(5, &["a", "b"][..]), (5, &["a", "b"]), (10, &["c"])] {
        raw.send(b"t", &[&records(0, first, texts)]);
    }
    for count in [12, 12, 3] {
        raw.send(STATUS, &[&counts(&[count, u64::MAX])]);
    }
    raw.send(BEACON[0], &BEACON[1..]);
    raw.send(STATUS, &[&envelope(3, 0, &[])]);
    hear(&mut sink, &["t=a", "t=b", "t missed 3", "t=c", "t missed 1", "orderly"]);
}

#[test]
fn a_subscriber_counts_the_gaps_of_a_named_topic_from_its_dropped_envelope_on() {
    let (raw, mut sink) = raw_pair();
    raw.send(
        STATUS,
        &[&envelope(4, 0, &[dropped(1, 5, "t1"), dropped(0, 2, "t0"), dropped(2, 0, "unwanted")].concat())],
    );
    raw.send(b"t0", &[&records(0, 3, &["a"])]);
    raw.send(STATUS, &[&counts(&[4, 8, 9])]);
    raw.send(STATUS, &[&envelope(3, 0, &[])]);
    hear(&mut sink, &["t0 missed 1", "t0=a", "t1 missed 3", "orderly"]);
}

/// Such a subscriber need not know envelopes of kind 4, also behind a proxy.
#[test]
fn a_subscriber_that_has_not_asked_for_names_gets_none() {
    let (mut source, at) = super::stream_ends::direct(publisher(true).numbered().with_queue(2, 8 << 20));
    let mut raw = Raw::subscriber(&at);
    until(&mut [&mut source], "a first frame", |nodes| {
        let _ = nodes[0].pass(s(5));
        raw.poll();
        !raw.seen.is_empty()
    });
    // libzmq reads meanwhile, and could keep up with records that fit the socket.
    let large = vec![0; 8 << 20];
    let has_dropped = (0..100_u32).any(|topic| {
        source.engine.publish(&wakeful_testkit::channel(), &topic.to_be_bytes(), &[&large]).unwrap();
        source.engine.snapshot().counters.published_dropped > 0
    });
    assert!(has_dropped);
    source.engine.drain(source.now + s(600)).unwrap();
    until(&mut [&mut source], "the stop", |nodes| {
        nodes[0].now += wakeful_testkit::ms(10);
        raw.poll();
        raw.seen.last().unwrap().frames[1][2] == 3
    });
    assert!(raw.seen.iter().all(|seen| seen.frames[1][2] != 4));
}

#[test]
fn a_malformed_envelope_loses_its_publisher_and_delivers_nothing() {
    let good = records(0, 0, &["a"]);
    let changed = |at: usize| [&good[..at], &[good[at] ^ 8], &good[at + 1..]].concat();
    let mut cases: Vec<(&[u8], _)> = vec![
        (b"t", vec![]),
        (b"t", vec![good.clone(), vec![]]),
        (b"t", vec![[&good[..], &[0]].concat()]),
        (b"t", vec![records(TOPICS_MAX as u32, 0, &["a"])]),
        (b"t", vec![records(0, u64::MAX, &["a"])]),
        (b"t", vec![records(0, 0, &["a"; 5_000])]),
        (b"t", vec![counts(&[1])]),
        (&[b't'; 256], vec![good.clone()]),
        (STATUS, vec![good.clone()]),
        (STATUS, vec![envelope(2, 0, &[0; 7])]),
        (STATUS, vec![counts(&vec![0; 5_000])]),
        (STATUS, vec![envelope(3, 0, &[0])]),
        (STATUS, vec![envelope(4, 0, &[])]),
        (STATUS, vec![envelope(4, 0, &dropped(0, 0, "t")[..13])]),
        (STATUS, vec![envelope(4, 0, &dropped(TOPICS_MAX as u32, 0, "t"))]),
        (STATUS, vec![envelope(4, 0, &dropped(0, u64::MAX, "t"))]),
        (STATUS, vec![envelope(4, 0, &dropped(0, 0, "t").repeat(3_000))]),
        (b"t", vec![envelope(4, 0, &dropped(0, 0, "t"))]),
    ];
    // The magic, the kind, the channel, the run, and the three lengths of a record.
    cases.extend([0, 2, 3, 7, 28, 29, 30].map(|at| (&b"t"[..], vec![changed(at)])));
    cases.extend((0..good.len()).map(|length| (&b"t"[..], vec![good[..length].to_vec()])));
    for (topic, parts) in cases {
        let (raw, mut sink) = raw_pair();
        raw.send(topic, &parts.iter().map(Vec::as_slice).collect::<Vec<_>>());
        hear(&mut sink, &["protocol"]);
        assert_eq!(sink.engine.snapshot().counters.protocol_errors, 1);
    }
}
