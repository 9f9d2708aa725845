//! The bytes of a default feed: plain sockets see the classic format (contract §4), and an agreed connection carries only the
//! counts that it needs (WIRE.md).

use wakeful::{Endpoint, Publisher, Registration, Subscriber};
use wakeful_testkit::fanout::{PAYLOAD, RawPublisher, TOPIC};
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::zmtp::{Trap, greeting, ready, record};
use wakeful_testkit::{Node, any, channel, claim, fill_by, ms, pass_all, s, seeded, settle};

use super::{Wire, node_with};
use crate::numbered::{expect, hear, publish, story};

const STATUS: &[u8] = b"\x01ZLF1N";
const BEACON: &[u8] = b"\x01\x05\x01ZLF1\x00\x04ZF\x01\x01";

fn bind(with: impl FnOnce(Publisher) -> Publisher) -> (Node, Endpoint) {
    let mut node = node_with(seeded());
    let bound = node.engine.bind_publisher(with(Publisher::new(channel(), any()))).unwrap();
    claim(bound.as_str());
    (node, Endpoint::try_from(&bound).unwrap())
}

fn dial(subscriber: Subscriber, at: &Endpoint) -> Node {
    let mut node = node_with(seeded());
    claim(at.as_str());
    node.engine.subscribe(subscriber.publisher(at.clone())).unwrap();
    node
}

fn filter(prefix: &[u8]) -> Vec<u8> {
    record(&[&[&[1], prefix].concat()])
}

/// Returns a handshake that offers to agree on numbering.
fn agreeing(kind: &str) -> Vec<u8> {
    let mut ready = [&ready(kind, b"")[..], b"\x13X-Wakeful-Numbering\0\0\0\x011"].concat();
    ready[1] = ready.len() as u8 - 2;
    [greeting(), ready].concat()
}

/// Takes all bytes that the engine has for this peer, if its socket has room for them.
fn take(wire: &mut Wire, node: &mut Node) -> Vec<u8> {
    settle(&mut [node]);
    std::mem::take(&mut wire.read().input)
}

/// A retained record is stored in the form that most subscribers read, so both majorities are tried.
#[test]
fn a_plain_sub_gets_exactly_the_classic_bytes_beside_agreed_subscribers() {
    let long = "x".repeat(300);
    let long_frame = [&b"\0\0\0\0\0\0\x01\x2c"[..], long.as_bytes()].concat();
    for has_early_plain in [false, true] {
        let (mut source, at) = bind(|it| it.retain_latest(1 << 20));
        let plain = |source: &mut Node| {
            let mut wire = Wire::met(source, &at, "SUB");
            wire.write(source, &filter(b""));
            settle(&mut [source]);
            wire
        };
        let _early = has_early_plain.then(|| plain(&mut source));
        source.engine.publish(&channel(), b"a", &[]).unwrap();
        source.engine.publish(&channel(), b"b", &[b"1", b"", long.as_bytes()]).unwrap();
        publish(&mut source, &long, "2");
        let mut sink = dial(Subscriber::new(channel()).filter(b""), &at);
        expect(&mut source, &mut sink, &["ready", "a=", &format!("b=1,,{long}"), &format!("{long}=2")]);
        let mut wire = plain(&mut source);
        let retained =
            [&b"\0\x01a\x01\x01b\x01\x011\x01\0\x02"[..], &long_frame, b"\x03", &long_frame, b"\0\x012"];
        assert_eq!(take(&mut wire, &mut source), retained.concat());

        publish(&mut source, "t", "3");
        source.engine.publish(&channel(), STATUS, &[b"4"]).unwrap();
        assert_eq!(take(&mut wire, &mut source), b"\x01\x01t\0\x013\x01\x06\x01ZLF1N\0\x014");
        hear(&mut sink, &["t=3", "\\x01ZLF1N=4"]);
    }
}

#[test]
fn a_plain_sub_gets_no_shared_frame_no_count_and_no_notice_of_the_stop() {
    let (mut source, at) = bind(|it| it);
    let mut sink = dial(Subscriber::new(channel()).filter(b""), &at);
    expect(&mut source, &mut sink, &["ready"]);
    let mut wire = Wire::met(&mut source, &at, "SUB");
    wire.write(&mut source, &[filter(b""), filter(TOPIC)].concat());
    assert_eq!(take(&mut wire, &mut source), b"");
    for (topic, text) in [("t", "1"), ("t", "2"), ("u", "3")] {
        publish(&mut source, topic, text);
    }
    source.engine.send_beacon(&channel()).unwrap();
    source.engine.stop(&mut source.inbox);
    wire.await_end(&mut source);
    assert_eq!(wire.input, [b"\x01\x01t\0\x011\x01\x01t\0\x012\x01\x01u\0\x013", BEACON].concat());
    hear(&mut sink, &["t=1", "t=2", "u=3", "orderly"]);
}

#[test]
fn a_plain_xpub_sees_only_the_filters_of_the_host_and_of_the_beacon() {
    let mut raw = RawPublisher::new();
    let mut sink = dial(Subscriber::new(channel()).filter(b"a").report_caught_up(), &raw.endpoint);
    raw.subscribed(&mut sink, 1, ms(0));
    raw.send(&[b"a", b"1"]);
    hear(&mut sink, &["ready", "unsupported", "a=1"]);
    sink.engine.add_filter(&channel(), b"b").unwrap();
    sink.engine.remove_filter(&channel(), b"a").unwrap();
    settle(&mut [&mut sink]);
    assert_eq!(raw.hear(), [&b"\x01a"[..], b"\x01\x01ZLF1", b"\x01b", b"\0a"]);

    // A drain brackets its cancel with a filter that the beacon's covers, as that of a classic subscriber does.
    sink.engine.drain_registration(&Registration::Subscriber(channel()), None).unwrap();
    pass_all(&mut [&mut sink], s(2), ms(100));
    assert_eq!(raw.hear()[4..], [&b"\x01\x01ZLF1N\0\x01"[..], b"\0b", b"\0\x01ZLF1N\0\x01"]);
}

#[test]
fn a_default_subscriber_writes_nothing_else_to_a_plain_pub_also_after_a_reconnect() {
    let trap = Trap::new();
    let mut sink = dial(Subscriber::new(channel()).filter(b"a"), &trap.endpoint);
    for _ in 0..2 {
        let mut wire = Wire::of(trap.met(&mut sink));
        wire.write(&mut sink, &[BEACON, &record(&[b"a", b"1", b"2"])].concat());
        hear(&mut sink, &["ready", "a=1,2"]);
        assert_eq!(take(&mut wire, &mut sink), b"\0\x02\x01a\0\x06\x01\x01ZLF1");
        drop(wire);
        hear(&mut sink, &["transport"]);
    }
}

#[test]
fn only_an_end_that_is_not_classic_names_the_agreement_in_its_handshake() {
    let names_it = |wire: &mut Wire, node: &mut Node| {
        take(wire, node).windows(19).any(|bytes| bytes == b"X-Wakeful-Numbering")
    };
    for is_classic in [false, true] {
        let (mut source, at) = bind(|it| if is_classic { it.classic() } else { it });
        let mut wire = Wire::connect(&at);
        wire.write(&mut source, &agreeing("SUB"));
        assert_eq!(names_it(&mut wire, &mut source), !is_classic);

        let (trap, subscriber) = (Trap::new(), Subscriber::new(channel()).filter(b""));
        let mut sink = dial(if is_classic { subscriber.classic() } else { subscriber }, &trap.endpoint);
        let mut wire = Wire::of(trap.caught(&mut sink));
        wire.write(&mut sink, &agreeing("PUB"));
        assert_eq!(names_it(&mut wire, &mut sink), !is_classic);
    }
}

#[test]
fn the_idle_connection_of_a_subscriber_of_many_topics_carries_no_envelope() {
    let (mut source, at) = bind(|it| it);
    let proxy = Proxy::to(&at);
    let mut sink = dial(Subscriber::new(channel()).filter(b""), &proxy.endpoint);
    expect(&mut source, &mut sink, &["ready"]);
    (0..5_000).for_each(|topic| publish(&mut source, &format!("t{topic}"), "x"));
    settle(&mut [&mut source, &mut sink]);
    assert_eq!(story(&mut sink).len(), 5_000);
    proxy.record();
    pass_all(&mut [&mut source, &mut sink], s(30), s(1));
    assert!(proxy.has_recorded(BEACON) && !proxy.has_recorded(STATUS));
    assert_eq!(story(&mut sink), [""; 0]);
}

/// Reads all that the publisher has. Returns each count with the index of its topic.
fn counts(wire: &mut Wire, source: &mut Node) -> Vec<(u32, u64)> {
    fill_by(|| {
        let before = wire.input.len();
        usize::from(source.turn().work_left) + wire.read().input.len() - before
    });
    let changed = wire.messages(usize::MAX).into_iter().filter(|it| it[0] == STATUS && it[1][2] == 6);
    // Each name has two bytes.
    let entry = |[a, b, c, d, count @ .., length, t, digit]: [u8; 15]| {
        assert_eq!([length, t, digit], [2, b't', b'0' + d]);
        (u32::from_be_bytes([a, b, c, d]), u64::from_be_bytes(count))
    };
    changed.flat_map(|it| it[1][19..].as_chunks().0.to_vec()).map(entry).collect()
}

#[test]
fn an_agreed_connection_carries_only_the_counts_of_dropped_topics_and_on_request_those_that_it_matches() {
    let (mut source, at) = bind(|it| it.queue_bytes_max(1 << 20));
    let mut wire = Wire::connect(&at);
    wire.write(&mut source, &[agreeing("SUB"), filter(b"t"), filter(TOPIC)].concat());
    wire.pass_handshake(&mut source);
    assert_eq!(wire.next(&mut source)[0], STATUS);
    for topic in ["t0", "u1", "t2", "t3"] {
        publish(&mut source, topic, "x");
    }
    assert_eq!(counts(&mut wire, &mut source), []);

    let large = "x".repeat(100_000);
    let has_dropped = |_: &u64| {
        publish(&mut source, "t3", &large);
        source.engine.snapshot().counters.published_dropped > 0
    };
    let flooded = (2..1_000).find(has_dropped).unwrap();
    for topic in ["t0", "u1"] {
        publish(&mut source, topic, "x");
    }
    source.engine.flush();
    // TCP's timers can make room in a full socket at any time, and the queue may then take the small record.
    let has_dropped_small = source.engine.snapshot().counters.published_dropped == 2;
    assert_eq!(counts(&mut wire, &mut source), [(0, 2), (3, flooded)][usize::from(!has_dropped_small)..]);

    pass_all(&mut [&mut source], s(15), s(1));
    assert_eq!(take(&mut wire, &mut source), BEACON.repeat(3));

    let recount = [1, 0].map(|kind| record(&[&[&[kind], STATUS, b"\xff\xfe"].concat()]));
    wire.write(&mut source, &recount.concat());
    assert_eq!(counts(&mut wire, &mut source), [(0, 2), (2, 1), (3, flooded)]);
}

/// Returns the bytes of an envelope of the usual channel.
fn envelope(kind: u8, body: &[u8]) -> Vec<u8> {
    [&[b'Z', b'N', kind][..], &[0x50, 0xBE, 0x8B, 0x4C], &[7; 8], &[0; 4], body].concat()
}

/// The number of earlier records, and a record with the part "x".
const ONE_RECORD: &[u8] = b"\0\0\0\0\0\0\0\0\0\0\x01\0\0\0\x01x";

fn count(topic: u32, records: u64, name: &str) -> Vec<u8> {
    [&topic.to_be_bytes()[..], &records.to_be_bytes(), &[name.len() as u8], name.as_bytes()].concat()
}

/// Returns a raw publisher that agrees, and its subscriber, which has had the first record of "t".
fn raw_agreed_pair() -> (Wire, Node) {
    let trap = Trap::new();
    let mut sink = dial(Subscriber::new(channel()).filter(b"t"), &trap.endpoint);
    let mut wire = Wire::of(trap.caught(&mut sink));
    wire.write(&mut sink, &[agreeing("PUB"), record(&[b"t", &envelope(1, ONE_RECORD)])].concat());
    hear(&mut sink, &["ready", "t=x"]);
    (wire, sink)
}

#[test]
fn a_subscriber_reads_records_without_numbers_their_drops_and_single_counts() {
    let (mut wire, mut sink) = raw_agreed_pair();
    let messages: [[&[u8]; 2]; 6] = [
        [b"t-long", &envelope(5, ONE_RECORD)],
        [STATUS, &envelope(7, &4_u64.to_be_bytes())],
        // Counts of older topics that are unknown, and repeated ones, report nothing.
        [STATUS, &envelope(6, &[count(0, 3, "t"), count(9, 5, "t9")].concat())],
        [STATUS, &envelope(6, &count(0, 3, "t"))],
        [TOPIC, PAYLOAD],
        [STATUS, &envelope(3, &[])],
    ];
    wire.write(&mut sink, &messages.map(|it| record(&it)).concat());
    hear(&mut sink, &["t-long=x", " missed 4", "t missed 2", "orderly"]);
}

#[test]
fn a_malformed_envelope_of_an_agreed_connection_loses_its_publisher() {
    let cases: [(&[u8], _); 9] = [
        (b"t", b"plain".to_vec()),
        (b"t", envelope(5, &ONE_RECORD[..8])),
        (b"t", envelope(5, &ONE_RECORD[..15])),
        (b"t", envelope(6, &count(0, 3, "t"))),
        (b"t", envelope(7, &[0; 8])),
        (STATUS, envelope(6, &count(0, 3, "t")[..11])),
        (STATUS, envelope(6, &count(u32::MAX, 3, "t"))),
        (STATUS, envelope(7, &[0; 7])),
        (STATUS, envelope(8, &[])),
    ];
    for (topic, envelope) in cases {
        let (mut wire, mut sink) = raw_agreed_pair();
        wire.write(&mut sink, &record(&[topic, &envelope]));
        hear(&mut sink, &["protocol"]);
    }
}
